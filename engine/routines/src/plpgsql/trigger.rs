//! Calls trigger functions.

use super::compile::TRIGGER_VARIABLES;
use super::machine::Machine;
use super::program::CompiledFunction;
use super::{get_or_compile, run_body};
use crate::caller::Caller;
use crate::routine::{CallSignature, run_nested_call};
use redoubt_catalog::rows::PgProc;
use redoubt_catalog::{TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, Datum, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::triggers::{TriggerData, system_column_records};
use std::sync::Arc;

/// Calls a trigger's function, and returns the row that it returns, or NULL.
///
/// # Errors
/// `0A000` if the function's language does not support triggers, and any error that the function raises.
pub fn call_trigger(caller: Caller<'_>, mut trigger_data: TriggerData<'_>) -> PgResult<Datum> {
    let (scope, key) = (trigger_data.scope, (trigger_data.trigger.tgfoid, trigger_data.table.oid));
    let (env, version) = (scope.env(), scope.catalog().version());
    if let Some(function) = version.and_then(|version| caller.routines.find_trigger_function(key, version))
        && let Some(row) = &function.proc_row
    {
        flush_deferred_work_before_trigger(row, &trigger_data)?;
        return run_nested_call(caller.tx, row, || run_trigger(caller, &function, &env, &mut trigger_data));
    }
    let row = scope.catalog().proc_by_oid(trigger_data.trigger.tgfoid)?;
    let row = row.ok_or_else(|| PgError::internal("a trigger has a function"))?;
    let language = scope.catalog().language_by_oid(row.prolang)?;
    if language.as_ref().is_none_or(|language| !language.lanispl) {
        trigger_data.store_pending_rows()?;
        let scope = redoubt_statement::scope::StatementScope::current(caller.tx)?;
        if let Some(result) =
            crate::routine::builtin_triggers::call(caller, &scope, &row.prosrc, &trigger_data)
        {
            return result;
        }
        let name = language.map_or_else(String::new, |language| language.lanname.to_string());
        let message = format!("trigger functions in language {name}, as {} is,", row.proname);
        return Err(PgError::unsupported(message));
    }
    flush_deferred_work_before_trigger(&row, &trigger_data)?;
    run_nested_call(caller.tx, &row, || {
        let shape = CallSignature {
            function: row.oid,
            argument_types: Vec::new(),
            result_type: types::TRIGGER,
            collation: 0,
            trigger_table: caller.routines.table_oid_for_cache_key(key),
        };
        let function = get_or_compile(caller, Some(&env), &row, shape)?;
        if let Some(version) = version {
            caller.routines.record_trigger_function(key, version, &function);
        }
        run_trigger(caller, &function, &env, &mut trigger_data)
    })
}

/// Stores the calling statement's buffered rows, if that would otherwise happen under the function's role or settings.
#[inline]
fn flush_deferred_work_before_trigger(row: &PgProc, trigger_data: &TriggerData<'_>) -> PgResult<()> {
    if row.prosecdef || row.proconfig.is_some() {
        trigger_data.store_pending_rows()?;
    }
    Ok(())
}

fn run_trigger(
    caller: Caller<'_>,
    function: &Arc<CompiledFunction>,
    env: &StatementEnv<'_>,
    trigger_data: &mut TriggerData<'_>,
) -> PgResult<Datum> {
    let is_stable = function.proc_row.as_ref().is_some_and(|row| !row.is_volatile());
    let mut machine = Machine::new(caller, function, is_stable.then(|| trigger_data.snapshot.clone()), true);
    machine.caller_env = Some(env);
    machine.pending_rows = trigger_data.pending_rows;
    if !trigger_data.transition_tables.is_empty() {
        machine.transition_tables = std::mem::take(&mut trigger_data.transition_tables);
    }
    if function.reads_system_columns {
        let scope = machine.cached_scope()?;
        let rows = [&trigger_data.old, &trigger_data.new];
        machine.trigger_system_columns =
            system_column_records(&scope, trigger_data.table.oid, rows, trigger_data.row_tids)?;
    }
    machine.set_trigger_variables(trigger_data)?;
    run_body(machine, |machine, returned| machine.trigger_result(returned, trigger_data))
}

/// Runs an event trigger's function.
pub fn call_event_trigger(
    caller: Caller<'_>,
    function: redoubt_functions::Oid,
    event: &str,
    tag: &str,
) -> PgResult<()> {
    let scope = redoubt_statement::scope::StatementScope::current(caller.tx)?;
    let Some(row) = scope.catalog().proc_by_oid(function)? else { return Ok(()) };
    if scope.catalog().language_by_oid(row.prolang)?.is_none_or(|language| !language.lanispl) {
        return Err(PgError::unsupported("an event trigger function in a language other than plpgsql"));
    }
    drop(scope);
    run_nested_call(caller.tx, &row, || {
        let shape = CallSignature {
            collation: 0,
            function,
            argument_types: Vec::new(),
            result_type: types::EVENT_TRIGGER,
            trigger_table: 0,
        };
        let function = get_or_compile(caller, None, &row, shape)?;
        let mut machine = Machine::new(caller, &function, None, true);
        if let Some(slots) = machine.function.trigger_row_slots {
            (machine.values[slots.0], machine.values[slots.1]) = (Datum::text(event), Datum::text(tag));
        }
        run_body(machine, |_, _| Ok(()))
    })
}

impl Machine<'_> {
    /// Sets the predefined variables of a trigger function. The rows are moved, so that assigning to a field of NEW
    /// does not copy the row.
    fn set_trigger_variables(&mut self, trigger_data: &mut TriggerData<'_>) -> PgResult<()> {
        let Some((new, old)) = self.function.trigger_row_slots else {
            return Err(PgError::internal("a trigger calls a function that is none for triggers"));
        };
        let (trigger, table) = (trigger_data.trigger, trigger_data.table);
        // In a statement-level trigger, NEW and OLD are NULL, and so are their fields.
        self.trigger_table_row_type = Some((table.class.reltype, table.desc.clone()));
        std::mem::swap(&mut self.values[new], &mut trigger_data.new);
        std::mem::swap(&mut self.values[old], &mut trigger_data.old);
        for &at in &self.function.used_trigger_variables {
            // These variables were declared consecutively, right after NEW and OLD.
            self.values[old + 1 + at].set(match TRIGGER_VARIABLES[at].0 {
                "tg_name" => Datum::Text(trigger.tgname.clone()),
                "tg_when" => Datum::text(trigger.timing().as_str()),
                "tg_level" => Datum::text(if trigger.is_row_level() { "ROW" } else { "STATEMENT" }),
                "tg_op" => Datum::text(trigger_data.event.as_str()),
                "tg_relid" => Datum::Oid(table.oid),
                "tg_relname" | "tg_table_name" => Datum::Text(table.name.clone()),
                "tg_table_schema" => Datum::Text(trigger_data.table_schema_name()?),
                "tg_nargs" => Datum::Int4(trigger.arguments().len() as i32),
                // The subscripts of TG_ARGV start at 0.
                "tg_argv" => match Vec::from_iter(trigger.arguments().into_iter().map(Datum::text)) {
                    none if none.is_empty() => Datum::Null,
                    arguments => {
                        Datum::Array(Arc::new(ArrayValue::with_lower_bound(types::TEXT, arguments, 0)))
                    }
                },
                other => unreachable!("{other} has no value"),
            });
        }
        Ok(())
    }

    /// Returns the row that the trigger function returned, converted to the table's columns, or NULL.
    fn trigger_result(&mut self, has_returned: bool, trigger_data: &TriggerData<'_>) -> PgResult<Datum> {
        let Some(value) = self.return_value.take().filter(|_| has_returned) else {
            (self.line, self.error_context_activity) = (0, "");
            let message = "control reached end of trigger procedure without RETURN";
            return Err(PgError::new(code::S_R_E_FUNCTION_EXECUTED_NO_RETURN_STATEMENT, message));
        };
        let trigger = trigger_data.trigger;
        // The result of statement-level and AFTER triggers is ignored.
        if !trigger.is_row_level() || trigger.timing() == TriggerTiming::After {
            return Ok(Datum::Null);
        }
        let record = match value.datum {
            Datum::Record(record) => record,
            Datum::Null => return Ok(Datum::Null),
            _ => {
                let message = "cannot return non-composite value from function returning composite type";
                return Err(PgError::new(code::DATATYPE_MISMATCH, message));
            }
        };
        if trigger_data.event == TriggerEvent::Delete
            || record.type_oid == trigger_data.table.class.reltype
                && record.matches_tuple_desc(&trigger_data.table.desc)
        {
            return Ok(Datum::Record(record));
        }
        let message = "returned row structure does not match the structure of the triggering table";
        let table = trigger_data.table;
        super::returns::convert_row_by_position(self, &record, table.class.reltype, &table.desc, message)
    }
}
