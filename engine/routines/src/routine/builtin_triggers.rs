//! Trigger functions in language `internal`.

use redoubt_analyze::equal::datums_identical;
use redoubt_catalog::{TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::text_search::texts_to_tsvector;
use redoubt_functions::{CallContext, Datum, Oid, RecordValue, io, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::triggers::TriggerData;

/// Runs the trigger function with the given C symbol. Returns `None` if there is no such function.
pub(crate) fn call(
    caller: crate::caller::Caller<'_>,
    scope: &StatementScope<'_>,
    symbol: &str,
    trigger_data: &TriggerData<'_>,
) -> Option<PgResult<Datum>> {
    match symbol {
        "tsvector_update_trigger_byid" => Some(update_tsvector(scope, trigger_data, false)),
        "tsvector_update_trigger_bycolumn" => Some(update_tsvector(scope, trigger_data, true)),
        "suppress_redundant_updates_trigger" => Some(suppress_redundant_update(trigger_data)),
        _ => super::library_triggers::call(caller, scope, symbol, trigger_data),
    }
}

pub(super) fn trigger_protocol_error(message: String) -> PgError {
    PgError::new(code::E_R_I_E_TRIGGER_PROTOCOL_VIOLATED, message)
}

fn suppress_redundant_update(trigger_data: &TriggerData<'_>) -> PgResult<Datum> {
    let when = match trigger_data.trigger {
        _ if trigger_data.event != TriggerEvent::Update => "on update",
        trigger if trigger.timing() != TriggerTiming::Before => "before update",
        trigger if !trigger.is_row_level() => "for each row",
        _ if is_redundant_update(trigger_data) => return Ok(Datum::Null),
        _ => return Ok(trigger_data.new.clone()),
    };
    Err(trigger_protocol_error(format!("suppress_redundant_updates_trigger: must be called {when}")))
}

/// Whether an update leaves the row unchanged. Generated columns are ignored, because they are computed after the
/// triggers have run.
fn is_redundant_update(trigger_data: &TriggerData<'_>) -> bool {
    let (Datum::Record(old), Datum::Record(new)) = (&trigger_data.old, &trigger_data.new) else {
        return false;
    };
    let mut columns = trigger_data.table.desc.attrs.iter().zip(old.fields.iter().zip(new.fields.iter()));
    columns.all(|(column, (old, new))| {
        column.dropped || column.generated != 0 || datums_identical(column.type_oid, old, new)
    })
}

/// Implements `tsvector_update_trigger`. The trigger's arguments name the `tsvector` column, the text search
/// configuration (or the column that contains it), and the text columns.
fn update_tsvector(
    scope: &StatementScope<'_>,
    trigger_data: &TriggerData<'_>,
    by_column: bool,
) -> PgResult<Datum> {
    let refuse = |what| Err(trigger_protocol_error(format!("tsvector_update_trigger: {what}")));
    let row = match &trigger_data.new {
        _ if !trigger_data.trigger.is_row_level() => return refuse("must be fired for row"),
        _ if trigger_data.trigger.timing() != TriggerTiming::Before => {
            return refuse("must be fired BEFORE event");
        }
        Datum::Record(row) => row,
        _ => return refuse("must be fired for INSERT or UPDATE"),
    };
    let arguments = trigger_data.trigger.arguments();
    let Some(([target, config], sources @ [_, ..])) = arguments.split_first_chunk() else {
        return refuse("arguments must be tsvector_field, ts_config, text_field1, ...)");
    };
    let target = find_column_of_type(scope, row, target, types::TSVECTOR)?;
    let env = scope.env();
    let oid = if by_column {
        row.fields[find_column_of_type(scope, row, config, types::REGCONFIG)?].clone()
    } else if config.contains('.') {
        io::input(types::REGCONFIG, -1, config, &env)?
    } else {
        let message = format!("text search configuration name \"{config}\" must be schema-qualified");
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    };
    if oid.is_null() {
        return Err(PgError::new(
            code::NULL_VALUE_NOT_ALLOWED,
            format!("configuration column \"{config}\" must not be null"),
        ));
    }
    let (mut texts, mut is_stale) = (Vec::new(), trigger_data.event == TriggerEvent::Insert);
    for name in sources {
        let at = find_column_of_type(scope, row, name, types::TEXT)?;
        is_stale |= trigger_data.assigned_columns.contains(&(at as i16 + 1));
        if !row.fields[at].is_null() {
            texts.push(io::output_string(&row.fields[at], row.desc.attrs[at].type_oid, &env)?);
        }
    }
    let mut fields = row.fields.clone();
    if is_stale {
        fields[target] =
            Datum::TsVector(texts_to_tsvector(&CallContext::new(&env), oid.as_oid()?, &texts, false)?.into());
    }
    Ok(Datum::Record(RecordValue { type_oid: row.type_oid, desc: row.desc.clone(), fields }.into()))
}

/// Returns the index of the column `name`, which must be binary-coercible to the type `wanted`.
fn find_column_of_type(
    scope: &StatementScope<'_>,
    row: &RecordValue,
    name: &str,
    wanted: Oid,
) -> PgResult<usize> {
    let (role, type_words) = match wanted {
        types::TSVECTOR => ("tsvector ", "tsvector"),
        types::REGCONFIG => ("configuration ", "regconfig"),
        _ => ("", "a character"),
    };
    let at = row.desc.attrs.iter().position(|column| !column.dropped && *column.name == *name);
    let at = at.ok_or_else(|| {
        PgError::new(code::UNDEFINED_COLUMN, format!("{role}column \"{name}\" does not exist"))
    })?;
    if scope.catalog().is_binary_coercible(row.desc.attrs[at].type_oid, wanted)? {
        return Ok(at);
    }
    Err(PgError::new(code::DATATYPE_MISMATCH, format!("column \"{name}\" is not of {type_words} type")))
}
