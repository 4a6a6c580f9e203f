//! Trigger functions that PostgreSQL provides in loadable libraries: `autoinc`, `lo_manage`, `moddatetime`, and those
//! in `refint` and in the regression suite's `regress` library.

mod refint;

use super::builtin_triggers::trigger_protocol_error;
use crate::caller::Caller;
use redoubt_catalog::names::quote_qualified;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Env, Oid, RecordValue, io, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::triggers::TriggerData;

type TriggerFn = fn(&TriggerCall<'_, '_>, RecordValue) -> PgResult<Datum>;

const TRIGGER_FUNCTIONS: &[(&str, TriggerFn)] = &[
    ("autoinc", autoinc),
    ("check_foreign_key", refint::check_foreign_key),
    ("check_primary_key", refint::check_primary_key),
    ("lo_manage", lo_manage),
    ("moddatetime", moddatetime),
    ("trigger_return_old", |fired, row| {
        Ok(if fired.trigger_data.old.is_null() {
            Datum::Record(row.into())
        } else {
            fired.trigger_data.old.clone()
        })
    }),
    ("ttdummy", ttdummy),
];

/// Whether `symbol` names a trigger function that PostgreSQL provides in a loadable library, such as `autoinc` or
/// `moddatetime`.
pub fn is_library_trigger(symbol: &str) -> bool {
    TRIGGER_FUNCTIONS.iter().any(|(name, _)| *name == symbol)
}

pub(super) fn call(
    caller: Caller<'_>,
    scope: &StatementScope<'_>,
    symbol: &str,
    trigger_data: &TriggerData<'_>,
) -> Option<PgResult<Datum>> {
    // The symbol of an extension's function starts with the extension's name.
    let (name, function) =
        TRIGGER_FUNCTIONS.iter().find(|(name, _)| Some(*name) == symbol.split(':').next())?;
    Some(match (&trigger_data.new, &trigger_data.old) {
        _ if *name != "lo_manage"
            && trigger_data.trigger.timing() != redoubt_catalog::TriggerTiming::Before =>
        {
            Err(trigger_protocol_error(format!("{name}: must be fired before event")))
        }
        (Datum::Record(row), _) | (_, Datum::Record(row)) => {
            function(&TriggerCall { caller, scope, trigger_data, name }, (**row).clone())
        }
        _ => Err(trigger_protocol_error(format!("{name}: must be fired for row"))),
    })
}

struct TriggerCall<'a, 's> {
    caller: Caller<'a>,
    scope: &'a StatementScope<'s>,
    trigger_data: &'a TriggerData<'a>,
    name: &'a str,
}

impl TriggerCall<'_, '_> {
    fn usage_error(&self, what: &str) -> PgError {
        trigger_protocol_error(format!("{} ({}): {what}", self.name, self.trigger_data.table.name))
    }

    fn find_column(&self, name: &str, of_types: &[Oid]) -> PgResult<usize> {
        let table = self.trigger_data.table;
        let message = match table.desc.position(name) {
            Some(at) if of_types.contains(&table.desc.attrs[at].type_oid) => return Ok(at),
            Some(_) => format!(
                "attribute \"{name}\" of \"{}\" must be type {}",
                table.name,
                self.scope.env().type_name(of_types[0], -1)?
            ),
            None => format!("\"{}\" has no attribute \"{name}\"", table.name),
        };
        Err(PgError::new(code::TRIGGERED_ACTION_EXCEPTION, message))
    }

    fn call_builtin(&self, symbol: &str, argument: Datum) -> PgResult<Datum> {
        let function = self
            .scope
            .tx
            .host
            .find_scalar_function(symbol)
            .ok_or_else(|| PgError::internal(format!("{symbol} is missing")))?;
        function(&CallContext::new(&self.scope.env()), &[argument])
    }

    fn nextval(&self, sequence: &str) -> PgResult<Datum> {
        self.call_builtin(
            "int84",
            self.call_builtin("nextval_oid", io::input(types::REGCLASS, -1, sequence, &self.scope.env())?)?,
        )
    }
}

/// `autoinc(column, sequence, ...)`: sets each column that is NULL or 0 to its sequence's next nonzero value.
fn autoinc(fired: &TriggerCall<'_, '_>, mut row: RecordValue) -> PgResult<Datum> {
    for pair in fired.trigger_data.trigger.arguments().chunks(2) {
        let [column, sequence] = pair else {
            return Err(fired.usage_error("arguments must be pairs of a column and a sequence"));
        };
        let value = &mut row.fields[fired.find_column(column, &[types::INT4])?];
        for _ in 0..2 {
            if matches!(value, Datum::Null | Datum::Int4(0)) {
                *value = fired.nextval(sequence)?;
            }
        }
    }
    Ok(Datum::Record(row.into()))
}

/// `lo_manage(column)`: unlinks a large object when the column no longer refers to it.
fn lo_manage(fired: &TriggerCall<'_, '_>, row: RecordValue) -> PgResult<Datum> {
    let TriggerData { trigger, table, old, new, .. } = fired.trigger_data;
    let wrong = |what: &str| PgError::internal(format!("{}: {what}", trigger.tgname));
    let arguments = trigger.arguments();
    let column =
        arguments.first().ok_or_else(|| wrong("no column name provided in the trigger definition"))?;
    let at =
        table.desc.position(column).ok_or_else(|| wrong(&format!("column \"{column}\" does not exist")))?;
    let env = fired.scope.env();
    let object = |row: &Datum| match row {
        Datum::Record(row) if !row.fields[at].is_null() => {
            io::output_string(&row.fields[at], table.desc.attrs[at].type_oid, &env).map(Some)
        }
        _ => Ok(None),
    };
    if let Some(before) = object(old)?
        && object(new)?.as_ref() != Some(&before)
    {
        fired.call_builtin("be_lo_unlink", io::input(types::OID, -1, &before, &env)?)?;
    }
    Ok(Datum::Record(row.into()))
}

/// `moddatetime(column)`: sets the column to the transaction's timestamp.
fn moddatetime(fired: &TriggerCall<'_, '_>, mut row: RecordValue) -> PgResult<Datum> {
    let [column] = &fired.trigger_data.trigger.arguments()[..] else {
        return Err(fired.usage_error("a single argument was expected"));
    };
    let at = fired.find_column(column, &[types::TIMESTAMP, types::TIMESTAMPTZ])?;
    let column = &fired.trigger_data.table.desc.attrs[at];
    row.fields[at] = io::input(column.type_oid, column.typmod, "now", &fired.scope.env())?;
    Ok(Datum::Record(row.into()))
}

/// `ttdummy(from, to)`: keeps a copy of each updated or deleted row. The copy's validity period ends at the next value
/// of `ttdummy_seq`.
fn ttdummy(fired: &TriggerCall<'_, '_>, mut row: RecordValue) -> PgResult<Datum> {
    const NO_END_DATE: i32 = 999_999;
    if fired.caller.routines.is_ttdummy_disabled.get() {
        return Ok(Datum::Record(row.into()));
    }
    let ([from, to], Datum::Record(old)) =
        (&fired.trigger_data.trigger.arguments()[..], &fired.trigger_data.old)
    else {
        return Err(fired.usage_error("two arguments and an old row were expected"));
    };
    let [start, end] = [fired.find_column(from, &[types::INT4])?, fired.find_column(to, &[types::INT4])?];
    let period = |row: &RecordValue| [start, end].map(|at| row.fields[at].as_int4().ok());
    if period(old) != period(&row) {
        return Err(
            fired.usage_error(&format!("you cannot change {from} and/or {to} columns (use set_ttdummy)"))
        );
    }
    if period(old)[1] != Some(NO_END_DATE) {
        return Ok(Datum::Null);
    }
    // An update inserts the new row and replaces the old one with its closed version. A delete inserts the closed
    // version.
    let mut closed = (**old).clone();
    closed.fields[end] = fired.nextval("ttdummy_seq")?;
    row.fields[start] = closed.fields[end].clone();
    let closed = Datum::Record(closed.into());
    let added = if fired.trigger_data.new.is_null() { closed.clone() } else { Datum::Record(row.into()) };
    let literal = fired.call_builtin(
        "quote_literal",
        Datum::text(io::output_string(&added, old.type_oid, &fired.scope.env())?),
    )?;
    let table =
        quote_qualified(Some(&fired.trigger_data.table_schema_name()?), &fired.trigger_data.table.name);
    let function = fired.scope.catalog().row_by_oid(fired.trigger_data.trigger.tgfoid)?;
    let body = format!("BEGIN INSERT INTO {table} SELECT ({}::{table}).*; END", literal.as_str()?);
    super::run_nested_call(fired.caller.tx, &function, || {
        crate::plpgsql::run_do_block(fired.caller, &body, true)
    })?;
    Ok(closed)
}
