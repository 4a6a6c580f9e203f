//! The protocol's FunctionCall message, which libpq and JDBC use to access large objects. The call is planned as a
//! query, so privileges and strictness work as in any other query.

use crate::portal::{format_code_at, read_format};
use crate::session::Session;
use redoubt_analyze::Params;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, io};
use redoubt_statement::client::{Client, Format};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

/// A FunctionCall message.
pub struct FunctionCall<'a> {
    /// The OID of the function to call.
    pub function: Oid,
    /// Format codes of the arguments: none, one for all, or one each.
    pub formats: Vec<i16>,
    /// The arguments' values as sent by the client, with `None` for NULL.
    pub args: Vec<Option<&'a [u8]>>,
    /// Format code of the result.
    pub result_format: i16,
}

impl Session {
    /// Calls a function and returns its result, which may be NULL. Returns `None` if an error was sent to the client.
    ///
    /// # Errors
    /// Returns only errors that end the connection.
    pub fn function_call(
        &mut self,
        call: &FunctionCall<'_>,
        client: &mut dyn Client,
    ) -> PgResult<Option<Option<Vec<u8>>>> {
        self.begin_message();
        self.report_running("fastpath function call");
        let mut answer = None;
        let result = self.start_statement_timer().and_then(|()| {
            let value = self.call_function(call)?;
            self.commit_implicit_transaction().map(|()| answer = Some(value))
        });
        self.stop_statement_timer();
        let settled = self.finish_command(result, "", client);
        self.report_idle();
        settled.map(|()| answer)
    }

    fn call_function(&self, call: &FunctionCall<'_>) -> PgResult<Option<Vec<u8>>> {
        self.transaction_block.check_not_failed()?;
        let tx = self.tx();
        tx.ensure_transaction()?;
        self.save_portals_before_statement()?;
        let scope = StatementScope::current(tx)?;
        let (function, env) = (look_up_called_function(&scope, call)?, scope.env());
        let mut values = Vec::new();
        for (at, (bytes, type_oid)) in call.args.iter().zip(&function.proargtypes).enumerate() {
            values.push(match (bytes, read_format(format_code_at(&call.formats, at))?) {
                (None, _) => io::domain_checked_null(*type_oid, &env)?,
                (Some(bytes), Format::Binary) => io::recv(*type_oid, -1, bytes, &env)?,
                (Some(bytes), Format::Text) => {
                    io::input(*type_oid, -1, &self.client_encoding().decode(bytes)?, &env)?
                }
            });
        }
        let name = scope.catalog().quote_in_schema(Some(function.pronamespace), &function.proname)?;
        let marker =
            |number| if function.provariadic != 0 && number == values.len() { "VARIADIC " } else { "" };
        let list: Vec<_> = (1..=values.len()).map(|number| format!("{}${number}", marker(number))).collect();
        let query = redoubt_sql::parse(&format!("SELECT {name}({})", list.join(",")))?
            .pop()
            .and_then(|only| only.kind.as_dml());
        let query = query.ok_or_else(|| PgError::internal("a call is a query"))?;
        let planned = tx.plan(&query, &Params::with_fixed_types(function.proargtypes.clone()))?;
        let mut value = Datum::Null;
        scope.run_plan_with_callback(&planned.plan, &values, StatementCallerKind::Client, 1, &mut |row| {
            value = row[0].clone();
            Ok(())
        })?;
        tx.txn().advance_command()?;
        let (value, type_oid, mut bytes) = (&value, planned.columns[0].type_oid, Vec::new());
        match read_format(call.result_format)? {
            _ if value.is_null() => return Ok(None),
            Format::Binary => io::send(value, type_oid, &env, &mut bytes)?,
            Format::Text => {
                io::output(value, type_oid, &env, &mut bytes)?;
                self.client_encoding().encode_tail_in_place(&mut bytes, 0)?;
            }
        }
        Ok(Some(bytes))
    }
}

fn look_up_called_function(scope: &StatementScope<'_>, call: &FunctionCall<'_>) -> PgResult<Arc<PgProc>> {
    let missing = || {
        PgError::new(code::UNDEFINED_FUNCTION, format!("function with OID {} does not exist", call.function))
    };
    let function = scope.catalog().proc_by_oid(call.function)?.ok_or_else(missing)?;
    if function.prokind != 'f' || function.proretset {
        let message = format!("cannot call function \"{}\" via fastpath interface", function.proname);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let wrong = match (call.args.len(), function.proargtypes.len(), call.formats.len()) {
        (given, needed, _) if given != needed => format!("{given} arguments but function requires {needed}"),
        (given, _, formats) if formats > 1 && formats != given => {
            format!("{formats} argument formats but {given} arguments")
        }
        _ => return Ok(function),
    };
    Err(PgError::new(code::PROTOCOL_VIOLATION, format!("function call message contains {wrong}")))
}
