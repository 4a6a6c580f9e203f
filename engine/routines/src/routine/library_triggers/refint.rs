//! `refint`: referential integrity enforced by triggers. The other tables and their columns are given as SQL text.

use super::TriggerCall;
use crate::routine::run_nested_call;
use redoubt_analyze::Params;
use redoubt_analyze::equal::datums_identical;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, RecordValue};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::run::BoundParams;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// `check_primary_key(column, ..., table, column, ...)`: checks that the row's key exists in the referenced table,
/// unless the key contains a NULL.
pub(super) fn check_primary_key(fired: &TriggerCall<'_, '_>, row: RecordValue) -> PgResult<Datum> {
    let arguments = fired.trigger_data.trigger.arguments();
    if arguments.len() < 3 || arguments.len().is_multiple_of(2) || fired.trigger_data.new.is_null() {
        return Err(
            fired.usage_error("a new row, its columns, a table and as many of its columns were expected")
        );
    }
    let (own, other) = arguments.split_at(arguments.len() / 2);
    let (key, table) = (RowKey::from_row(fired, &row, own)?, &other[0]);
    if !key.has_null()
        && key.run_on_matching_rows(fired, &format!("select 1 from {table}"), &other[1..])? == 0
    {
        let name = &fired.trigger_data.trigger.tgname;
        return Err(PgError::new(code::TRIGGERED_ACTION_EXCEPTION, "tuple references non-existent key")
            .detail(format!("Trigger \"{name}\" found tuple referencing non-existent key in \"{table}\".")));
    }
    Ok(Datum::Record(row.into()))
}

/// `check_foreign_key(tables, action, column, ..., table, column, ..., ...)`: handles the referencing rows when a key
/// is deleted or updated. The action either rejects the change (`restrict`), applies it to those rows too (`cascade`),
/// or sets their keys to NULL (`setnull`).
pub(super) fn check_foreign_key(fired: &TriggerCall<'_, '_>, row: RecordValue) -> PgResult<Datum> {
    let (arguments, name) = (fired.trigger_data.trigger.arguments(), &fired.trigger_data.trigger.tgname);
    let misfit =
        || fired.usage_error("an old row, a number of tables, an action and their keys were expected");
    let ([tables, action, keys @ ..], Datum::Record(old)) = (&arguments[..], &fired.trigger_data.old) else {
        return Err(misfit());
    };
    let tables = usize::from(tables.parse::<u16>().map_err(|_| misfit())?);
    let width = keys.len().saturating_sub(tables) / (tables + 1);
    if tables == 0 || width == 0 || keys.len() != width + tables * (width + 1) {
        return Err(misfit());
    }
    let (own, others) = keys.split_at(width);
    let (key, new_key) = (RowKey::from_row(fired, old, own)?, RowKey::from_row(fired, &row, own)?);
    let stays = !fired.trigger_data.new.is_null()
        && (0..width).all(|at| datums_identical(key.types[at], &key.values[at], &new_key.values[at]));
    let deletes = !key.has_null() && should_cascade_delete(fired);
    if stays || key.has_null() {
        return Ok(Datum::Record(row.into()));
    }
    for (table, columns) in others.chunks(width + 1).filter_map(<[String]>::split_first) {
        let mut bound = key.clone();
        let (command, outcome) = match action.to_ascii_lowercase().as_str() {
            "restrict" => (format!("select 1 from {table}"), None),
            "cascade" if deletes => (format!("delete from {table}"), Some("deleted")),
            "cascade" => {
                (format!("update {table} set {}", bound.build_set_list(columns, &new_key)), Some("updated"))
            }
            "setnull" => {
                (format!("update {table} set {} = null", columns.join(" = null, ")), Some("set to null"))
            }
            _ => return Err(fired.usage_error(&format!("invalid action {action}"))),
        };
        let count = bound.run_on_matching_rows(fired, &command, columns)?;
        if let Some(outcome) = outcome {
            let message = format!("{name}: {count} tuple(s) of {table} are {outcome}");
            fired.caller.tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
        } else if count > 0 {
            let message = format!("\"{name}\": tuple is referenced in \"{table}\"");
            return Err(PgError::new(code::TRIGGERED_ACTION_EXCEPTION, message));
        }
    }
    Ok(Datum::Record(row.into()))
}

/// Whether `cascade` deletes the referencing rows rather than updating them to the new key. In PostgreSQL 15, a trigger
/// that first fired for a DELETE also deletes on later UPDATEs for the rest of the session, and the regression suite
/// expects that.
fn should_cascade_delete(fired: &TriggerCall<'_, '_>) -> bool {
    let (trigger, is_delete) = (&fired.trigger_data.trigger, fired.trigger_data.new.is_null());
    let mut began_with_delete = fired.caller.routines.refint_first_fired_for_delete.borrow_mut();
    let began = *began_with_delete.entry((trigger.tgrelid, trigger.tgname.to_string())).or_insert(is_delete);
    is_delete || began && !Behavior::RefintCascadesByEvent.is_enabled()
}

/// The types and values of the key columns of a trigger's row.
#[derive(Clone)]
struct RowKey {
    types: Vec<Oid>,
    values: Vec<Datum>,
}

impl RowKey {
    fn from_row(fired: &TriggerCall<'_, '_>, row: &RecordValue, columns: &[String]) -> PgResult<RowKey> {
        let (table, mut key) = (fired.trigger_data.table, RowKey { types: Vec::new(), values: Vec::new() });
        for name in columns {
            let Some(at) = table.desc.position(name) else {
                let message = format!("there is no attribute \"{name}\" in relation \"{}\"", table.name);
                return Err(PgError::new(code::UNDEFINED_COLUMN, message));
            };
            key.types.push(table.desc.attrs[at].type_oid);
            key.values.push(row.fields[at].clone());
        }
        Ok(key)
    }

    /// Appends the values of `new` as additional query parameters, and returns the SET list that assigns them to
    /// `columns`.
    fn build_set_list(&mut self, columns: &[String], new: &RowKey) -> String {
        let numbered = columns.iter().zip(self.values.len() + 1..);
        self.types.extend_from_slice(&new.types);
        self.values.extend_from_slice(&new.values);
        Vec::from_iter(numbered.map(|(column, number)| format!("{column} = ${number}"))).join(", ")
    }

    fn has_null(&self) -> bool {
        self.values.iter().any(Datum::is_null)
    }

    /// Runs `command` on the rows whose `columns` equal this key, and returns their number. A SELECT stops at the first
    /// row.
    fn run_on_matching_rows(
        &self,
        fired: &TriggerCall<'_, '_>,
        command: &str,
        columns: &[String],
    ) -> PgResult<u64> {
        let tests = columns.iter().zip(1..).map(|(column, number)| format!("{column} = ${number} "));
        let (tx, text) = (fired.caller.tx, format!("{command} where {}", Vec::from_iter(tests).join("and ")));
        let function = fired.scope.catalog().row_by_oid(fired.trigger_data.trigger.tgfoid)?;
        run_nested_call(tx, &function, || self.execute(tx, &text)).map_err(|error| {
            match error.fields().position {
                Some(_) => error.in_internal_query(&text),
                None => error.context(format!("SQL statement \"{text}\"")),
            }
        })
    }

    fn execute(&self, tx: Transaction<'_>, text: &str) -> PgResult<u64> {
        let statements = redoubt_sql::parse(text)?;
        let dml = statements.first().filter(|_| statements.len() == 1).and_then(|only| only.kind.as_dml());
        let dml = dml.ok_or_else(|| PgError::new(code::SYNTAX_ERROR, "invalid name of a table or column"))?;
        tx.txn().advance_command()?;
        let params = Params::with_fixed_types(self.types.clone());
        let planned = tx.plan_with(&dml, &params, &PlanOptions::for_routine(None))?;
        let mut audit = tx.audit_plan(
            &planned.plan,
            Some(text),
            BoundParams::from_numbered(&planned.param_types, &self.values),
        )?;
        let count = StatementScope::current(tx)?.run_plan_with_callback(
            &planned.plan,
            &self.values,
            StatementCallerKind::Nested,
            1,
            &mut |_| Ok(()),
        )?;
        audit.finish(count);
        Ok(count)
    }
}
