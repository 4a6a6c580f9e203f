//! A portal's parameters, result columns and formats, including those of utility statements and cursors.

use crate::cursor::Cursor;
use crate::extended::{BindValues, PreparedStatement};
use crate::session::Session;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, io, types};
use redoubt_routines::routine::{self, output_columns};
use redoubt_sql::tree::{
    CreateTableAs, CreateTableAsSource, DmlStatement, FuncCall, Statement, StatementKind, UtilityStatement,
};
use redoubt_statement::client::{Client, Format, OutputColumn};
use redoubt_statement::run::BoundParams;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use std::sync::Arc;

/// Returns the plannable statement that `statement` is or contains.
pub(crate) fn plannable_statement(statement: &StatementKind) -> Option<DmlStatement> {
    let StatementKind::Utility(utility) = statement else { return statement.as_dml() };
    match &**utility {
        UtilityStatement::Explain(explain) if !crate::explain::is_generic_plan(explain) => {
            plannable_statement(&explain.statement.kind)
        }
        UtilityStatement::DeclareCursor(declare) => Some(DmlStatement::Select(declare.query.clone())),
        UtilityStatement::CreateTableAs(CreateTableAs {
            source: CreateTableAsSource::Query(query), ..
        }) => Some(DmlStatement::Select(query.clone())),
        _ => None,
    }
}

impl Session {
    /// Decodes the parameter values of a Bind message and appends them to `params`.
    pub(crate) fn read_params(
        &self,
        scope: &StatementScope<'_>,
        types: &[Oid],
        formats: &[i16],
        values: BindValues<'_, '_>,
        params: &mut Vec<Datum>,
    ) -> PgResult<()> {
        let env = scope.env();
        params.reserve(types.len());
        for (index, (type_oid, value)) in types.iter().zip(values).enumerate() {
            let format = read_format(format_code_at(formats, index))?;
            params.push(match value {
                None => io::domain_checked_null(*type_oid, &env)?,
                Some(bytes) => match format {
                    Format::Binary => io::recv(*type_oid, -1, bytes, &env)?,
                    Format::Text => io::input(*type_oid, -1, &self.client_encoding().decode(bytes)?, &env)?,
                },
            });
        }
        Ok(())
    }

    /// Returns the parameter types of a utility statement, inferring those that the client has not declared.
    pub(crate) fn parameters_of_utility(
        &self,
        statement: &StatementKind,
        declared: &[Oid],
    ) -> PgResult<Arc<[Oid]>> {
        let params = Params::with_inferred_types(declared.to_vec());
        let begin =
            || self.transaction_block.check_not_failed().and_then(|()| self.tx().ensure_transaction());
        if let StatementKind::Utility(utility) = statement
            && let UtilityStatement::Call(call) = &**utility
        {
            begin()?;
            return Ok(routine::call_parameter_types(self.tx(), call, params)?.into());
        }
        if let Some(dml) = plannable_statement(statement) {
            begin()?;
            let scope = StatementScope::current(self.tx())?;
            let env = scope.env();
            let context =
                AnalyzeContext { params, ..redoubt_statement::scope::analyze_context(&scope, &env) };
            return Ok(analyze_statement(&dml, context)?.1.types().into());
        }
        Ok(declared.into())
    }

    /// Returns a statement's result columns, if it returns rows. For a statement that runs another, such as EXECUTE,
    /// they are only determined now.
    pub(crate) fn result_columns(
        &self,
        prepared: &PreparedStatement,
    ) -> PgResult<Option<Arc<[OutputColumn]>>> {
        let Some(Statement { kind: StatementKind::Utility(utility), .. }) = prepared.utility.as_deref()
        else {
            return Ok(prepared.returns_rows().then(|| prepared.columns.clone()));
        };
        match &**utility {
            UtilityStatement::Execute(execute) => self.execute_result_columns(execute),
            UtilityStatement::Fetch(fetch) => Ok(self.fetch_result_columns(fetch)),
            UtilityStatement::Call(call) => {
                self.transaction_block.check_not_failed()?;
                routine::call_result_columns(
                    self.tx(),
                    call,
                    &redoubt_analyze::Params::with_fixed_types(prepared.param_types.to_vec()),
                )
            }
            UtilityStatement::Show { name } => Ok(Some(crate::show::result_columns(name.as_deref()).into())),
            UtilityStatement::Explain(explain) => Ok(Some(crate::explain::result_columns(explain).into())),
            _ => Ok(None),
        }
    }

    /// Looks up the SQL cursor that a protocol message names as its portal, and returns the result of calling `take` on
    /// it.
    pub(crate) fn with_cursor_for_portal<T>(
        &self,
        name: &str,
        take: impl FnOnce(&Cursor) -> T,
    ) -> PgResult<T> {
        if self.cursors.borrow().contains_key(name)
            || self.failed_portals.borrow().iter().any(|failed| failed == name)
        {
            self.transaction_block.check_not_failed()?;
        }
        let missing = || PgError::new(code::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"));
        self.cursors.borrow().get(name).map(take).ok_or_else(missing)
    }

    /// Handles an Execute message for a cursor.
    pub(crate) fn run_cursor(
        &mut self,
        name: &str,
        text: &str,
        limit: u64,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        self.transaction_block.begin_implicit();
        self.tx().ensure_transaction()?;
        let began = self.capture_baseline();
        let rows = self.execute_cursor(name, limit, client)?;
        self.count_fetch(began, text, rows, rows != limit);
        self.tx().txn().advance_command()?;
        match rows == limit {
            true => client.portal_suspended(),
            false => {
                let tag = self.with_cursor_for_portal(name, |cursor| cursor.execute_tag(rows))?;
                self.complete_command(&tag, client);
            }
        }
        Ok(())
    }

    /// Formats the parameter values for the log. Returns `None` if there are none or they are not to be logged.
    pub(crate) fn format_parameters_for_log(&self, bound: BoundParams<'_>) -> PgResult<Option<String>> {
        let most_bytes =
            usize::try_from(self.settings.int(Parameter::LogParameterMaxLength)).unwrap_or(usize::MAX);
        if bound.values.is_empty() || most_bytes == 0 {
            return Ok(None);
        }
        let scope = StatementScope::current(self.tx())?;
        let mut shown = Vec::new();
        for (number, (value, type_oid)) in (1..).zip(bound.values.iter().zip(bound.types)) {
            if value.is_null() {
                shown.push(format!("${number} = NULL"));
                continue;
            }
            let text = io::output_string(value, *type_oid, &scope.env())?;
            let (kept, cut) = text.split_at(text.floor_char_boundary(most_bytes));
            let more = if cut.is_empty() { "" } else { "..." };
            shown.push(format!("${number} = '{}{more}'", kept.replace('\'', "''")));
        }
        Ok(Some(format!("parameters: {}", shown.join(", "))))
    }

    /// Executes a client's CALL. Output parameters are sent as one row.
    pub(crate) fn call_procedure(
        &self,
        call: &FuncCall,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        let found = routine::resolve_call(self.tx(), call, bound.to_analyzer_params(), bound.values)?;
        let Datum::Record(record) =
            routine::run_call(self.routine_caller(), &found, !self.tx().may_end_transactions())?
        else {
            return Ok(());
        };
        let scope = StatementScope::current(self.tx())?;
        let columns = self.begin_result_rows(&output_columns(&scope, &record.desc)?, client)?;
        client.data_row(&columns, &record.fields, &scope.env())
    }
}

/// Checks that every parameter's type has been declared or could be inferred.
pub(crate) fn check_types_known(found: &[Oid]) -> PgResult<()> {
    match found.iter().position(|oid| matches!(*oid, 0 | types::UNKNOWN)) {
        Some(at) => {
            let message = format!("could not determine data type of parameter ${}", at + 1);
            Err(PgError::new(code::INDETERMINATE_DATATYPE, message))
        }
        None => Ok(()),
    }
}

/// Checks that a Bind message has the number of formats and values that its statement requires.
pub(crate) fn check_bind_counts(
    statement: &str,
    formats: usize,
    values: usize,
    required: usize,
) -> PgResult<()> {
    if formats > 1 && formats != values {
        let message = format!("bind message has {formats} parameter formats but {values} parameters");
        return Err(PgError::new(code::PROTOCOL_VIOLATION, message));
    }
    if values != required {
        let message = format!(
            "bind message supplies {values} parameters, but prepared statement \"{statement}\" requires {required}"
        );
        return Err(PgError::new(code::PROTOCOL_VIOLATION, message));
    }
    Ok(())
}

/// Returns the format code for the value at `index`. The list has one code for all values, one per value, or none,
/// which means text.
pub(crate) fn format_code_at(formats: &[i16], index: usize) -> i16 {
    match formats {
        [] => 0,
        [all] => *all,
        each => each.get(index).copied().unwrap_or(0),
    }
}

#[inline]
pub(crate) fn read_format(format: i16) -> PgResult<Format> {
    match format {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        other => {
            Err(PgError::new(code::INVALID_PARAMETER_VALUE, format!("unsupported format code: {other}")))
        }
    }
}

/// Whether the columns already have the formats that a Bind requests.
pub(crate) fn columns_have_formats(columns: &[OutputColumn], formats: &[i16]) -> bool {
    (formats.len() <= 1 || formats.len() == columns.len())
        && columns
            .iter()
            .enumerate()
            .all(|(index, column)| column.format as i16 == format_code_at(formats, index))
}

pub(crate) fn with_formats(columns: &Arc<[OutputColumn]>, formats: &[i16]) -> PgResult<Arc<[OutputColumn]>> {
    if formats.is_empty() || columns_have_formats(columns, formats) {
        return Ok(columns.clone());
    }
    if formats.len() > 1 && formats.len() != columns.len() && !columns.is_empty() {
        let message = format!(
            "bind message has {} result formats but query has {} columns",
            formats.len(),
            columns.len()
        );
        return Err(PgError::new(code::PROTOCOL_VIOLATION, message));
    }
    columns
        .iter()
        .enumerate()
        .map(|(index, column)| {
            Ok(OutputColumn { format: read_format(format_code_at(formats, index))?, ..column.clone() })
        })
        .collect::<PgResult<Vec<_>>>()
        .map(Arc::from)
}
