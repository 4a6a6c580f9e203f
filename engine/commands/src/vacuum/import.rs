//! Sets statistics directly instead of by sampling: `pg_restore_relation_stats`, `pg_restore_attribute_stats` and
//! `pg_clear_*`.
//!
//! Naming an invalid object is an error. An invalid statistic only causes a warning and the others are still stored, so
//! that a restore can continue.

mod arguments;

use crate::ddl::objects::lookup::check_may_maintain;
use arguments::{Arguments, invalid_parameter_error};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::{CatalogRow, PgAttribute, PgStatistic};
use redoubt_catalog::{RelKind, Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{self, BOOL, FLOAT4, FLOAT4_ARRAY, INT2, INT4, TEXT};
use redoubt_functions::{CallContext, Datum, Oid};
use redoubt_sql::tree::{Ident, ObjectName};
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::LockMode;
use std::sync::Arc;

const RELATION_ARGUMENTS: &[(&str, Oid)] = &[
    ("schemaname", TEXT),
    ("relname", TEXT),
    ("relpages", INT4),
    ("reltuples", FLOAT4),
    ("relallvisible", INT4),
    ("relallfrozen", INT4),
];
const ATTRIBUTE_ARGUMENTS: &[(&str, Oid)] = &[
    ("schemaname", TEXT),
    ("relname", TEXT),
    ("attname", TEXT),
    ("inherited", BOOL),
    ("attnum", INT2),
    ("null_frac", FLOAT4),
    ("avg_width", INT4),
    ("n_distinct", FLOAT4),
    ("most_common_vals", TEXT),
    ("most_common_freqs", FLOAT4_ARRAY),
    ("histogram_bounds", TEXT),
    ("correlation", FLOAT4),
    ("most_common_elems", TEXT),
    ("most_common_elem_freqs", FLOAT4_ARRAY),
    ("elem_count_histogram", FLOAT4_ARRAY),
    ("range_length_histogram", TEXT),
    ("range_empty_frac", FLOAT4),
    ("range_bounds_histogram", TEXT),
];

/// Each `stakind`, with the names of the function arguments that supply its `stavalues` and `stanumbers`. The order is
/// that in which ANALYZE fills the slots.
const SLOT_KIND_ARGUMENTS: [(i16, Option<&str>, Option<&str>); 7] = [
    (1, Some("most_common_vals"), Some("most_common_freqs")),
    (2, Some("histogram_bounds"), None),
    (3, None, Some("correlation")),
    (4, Some("most_common_elems"), Some("most_common_elem_freqs")),
    (5, None, Some("elem_count_histogram")),
    (7, Some("range_bounds_histogram"), None),
    (6, Some("range_length_histogram"), Some("range_empty_frac")),
];
/// The index of the first slot column in `pg_statistic`. The slots' kinds, operators, collations, numbers and values
/// follow in that order.
const FIRST_SLOT_COLUMN: usize = 6;
const SLOT_COUNT: usize = 5;

/// Implements `pg_restore_relation_stats`.
pub fn restore_relation_stats(env: &Env<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    set_relation_sizes(env, &Arguments::from_pairs(env, context, RELATION_ARGUMENTS, args)?)
}

/// Implements `pg_clear_relation_stats`.
pub fn clear_relation_stats(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let unknown = [Datum::Int4(0), Datum::Float4(-1.0), Datum::Int4(0), Datum::Int4(0)];
    set_relation_sizes(env, &Arguments::from_positional(env, RELATION_ARGUMENTS, &[args, &unknown].concat()))
        .map(|_| Datum::Void)
}

/// Implements `pg_restore_attribute_stats`.
pub fn restore_attribute_stats(env: &Env<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let given = Arguments::from_pairs(env, context, ATTRIBUTE_ARGUMENTS, args)?;
    let relation = lock_named_relation(env, &given)?;
    let scope = StatementScope::current(env.tx)?;
    let (mut column, key) = find_column_and_statistic_key(&scope, &relation, &given, "modify")?;
    // For an index expression, statistics have the expression's type, not the type that the index stores.
    if let Some(index) = scope.catalog().index_by_oid(relation.oid)?
        && let Some(text) = &index.columns[column.attnum as usize - 1].expression
    {
        let table = scope.relation(index.table)?;
        column.atttypid =
            redoubt_statement::stored_text::read_expression(&scope, text, &table)?.ty().type_oid;
    }
    let known = scope.catalog().probe::<PgStatistic>(index_oids::STATISTIC_RELID, &key)?.pop();
    let mut row = known.map_or_else(|| empty_statistics_row(&key), |row| row.to_datums());
    for (field, name) in row[key.len()..].iter_mut().zip(["null_frac", "avg_width", "n_distinct"]) {
        if let Some(value) = given.get(name) {
            *field = value.clone();
        }
    }
    for (kind, values, numbers) in SLOT_KIND_ARGUMENTS {
        if !given.has_both_paired_arguments(values, numbers) {
            continue;
        }
        let Some(slot) = read_statistics_slot(&scope, &given, &column, (kind, values, numbers))? else {
            continue;
        };
        let place = |wanted| {
            (FIRST_SLOT_COLUMN..FIRST_SLOT_COLUMN + SLOT_COUNT)
                .find(|at| matches!(row[*at], Datum::Int2(own) if own == wanted))
        };
        let at = place(kind).or_else(|| place(0)).ok_or_else(|| {
            invalid_parameter_error(format!(
                "maximum number of statistics slots exceeded: {}",
                SLOT_COUNT + 1
            ))
        })?;
        row[at..].iter_mut().step_by(SLOT_COUNT).zip(slot).for_each(|(field, value)| *field = value);
    }
    Ddl::new(scope.store(), &scope.search_path).replace_statistics(&PgStatistic::from_datums(&row)?)?;
    env.tx.txn().advance_command().map(|()| given.all_accepted_as_datum())
}

/// Implements `pg_clear_attribute_stats`.
pub fn clear_attribute_stats(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let given = Arguments::from_positional(env, ATTRIBUTE_ARGUMENTS, args);
    let relation = lock_named_relation(env, &given)?;
    given.required("attname")?;
    let scope = StatementScope::current(env.tx)?;
    let (_, key) = find_column_and_statistic_key(&scope, &relation, &given, "clear")?;
    Ddl::new(scope.store(), &scope.search_path)
        .remove_all::<PgStatistic>(index_oids::STATISTIC_RELID, &key)?;
    env.tx.txn().advance_command().map(|()| Datum::Void)
}

fn set_relation_sizes(env: &Env<'_>, given: &Arguments<'_>) -> PgResult<Datum> {
    let relation = lock_named_relation(env, given)?;
    let rows = match given.get("reltuples") {
        Some(Datum::Float4(rows)) if !rows.is_finite() => given
            .ignore_with_warning(invalid_parameter_error("argument \"reltuples\" must be a finite value")),
        Some(Datum::Float4(rows)) if *rows < -1.0 => given.ignore_with_warning(invalid_parameter_error(
            "argument \"reltuples\" must not be less than -1.0",
        )),
        Some(Datum::Float4(rows)) => Some(*rows),
        _ => None,
    };
    let scope = StatementScope::current(env.tx)?;
    Ddl::new(scope.store(), &scope.search_path).change_relation(relation.oid, |row| {
        row.reltuples = rows.unwrap_or(row.reltuples);
        for (name, field) in [
            ("relpages", &mut row.relpages),
            ("relallvisible", &mut row.relallvisible),
            ("relallfrozen", &mut row.relallfrozen),
        ] {
            if let Some(Datum::Int4(pages)) = given.get(name) {
                *field = *pages;
            }
        }
    })?;
    env.tx.txn().advance_command().map(|()| given.all_accepted_as_datum())
}

/// Locks the named relation in the same mode as ANALYZE. For an index, locks its table first.
fn lock_named_relation(env: &Env<'_>, given: &Arguments<'_>) -> PgResult<Arc<Relation>> {
    let part = |name| given.required(name)?.as_str().map(|name| Ident { name: name.into(), pos: 0 });
    let name = ObjectName { parts: vec![part("schemaname")?, part("relname")?] };
    if env.tx.settings.bool(Parameter::InHotStandby) {
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is in progress"));
    }
    let mut locked = 0;
    loop {
        let scope = StatementScope::current(env.tx)?;
        let (catalog, found) = (
            scope.catalog(),
            scope.require_relation_by_name(&name).map_err(redoubt_analyze::without_position)?,
        );
        let table =
            scope.relation(catalog.index_by_oid(found.oid)?.map_or(found.oid, |index| index.table))?;
        if !matches!(
            table.kind,
            RelKind::Table | RelKind::MatView | RelKind::ForeignTable | RelKind::PartitionedTable
        ) {
            let message = format!("cannot modify statistics for relation \"{}\"", table.name);
            return Err(
                PgError::new(code::WRONG_OBJECT_TYPE, message).detail(table.kind.unsupported_detail())
            );
        }
        if table.class.relisshared {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "cannot modify statistics for shared relation",
            ));
        }
        let database_owner = catalog.database_by_oid(env.session_info.database)?.map_or(0, |row| row.datdba);
        if !catalog.has_privileges_of(env.session_info.user_oid(), database_owner)? {
            check_may_maintain(&scope, &table)?;
        }
        if std::mem::replace(&mut locked, found.oid) == found.oid {
            return Ok(found);
        }
        env.tx.lock_relation(&scope, table.oid, LockMode::ShareUpdateExclusive)?;
        env.tx.lock_relation(&scope, found.oid, LockMode::ShareUpdateExclusive)?;
    }
}

/// Returns the named column and its key in `pg_statistic`.
fn find_column_and_statistic_key(
    scope: &StatementScope<'_>,
    relation: &Relation,
    given: &Arguments<'_>,
    verb: &str,
) -> PgResult<(PgAttribute, [Datum; 3])> {
    let system = scope.catalog().system_columns(relation.oid)?;
    let mut columns = system.iter().chain(&relation.attributes).filter(|row| !row.attisdropped);
    let found = match (given.get("attname"), given.get("attnum")) {
        (Some(name), None) => {
            let name = name.as_str()?;
            columns.find(|row| *row.attname == *name).ok_or_else(|| format!("\"{name}\""))
        }
        (None, Some(Datum::Int2(number))) => {
            columns.find(|row| row.attnum == *number).ok_or_else(|| number.to_string())
        }
        (None, _) => return Err(invalid_parameter_error("must specify either \"attname\" or \"attnum\"")),
        _ => return Err(invalid_parameter_error("cannot specify both \"attname\" and \"attnum\"")),
    };
    let column = found.map_err(|name| {
        PgError::new(
            code::UNDEFINED_COLUMN,
            format!("column {name} of relation \"{}\" does not exist", relation.name),
        )
    })?;
    if column.attnum < 0 {
        let message = format!("cannot {verb} statistics on system column \"{}\"", column.attname);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    Ok((
        column.clone(),
        [Datum::Oid(relation.oid), Datum::Int2(column.attnum), given.required("inherited")?.clone()],
    ))
}

fn empty_statistics_row(key: &[Datum]) -> Vec<Datum> {
    let mut row = [key, &[Datum::Float4(0.0), Datum::Int4(0), Datum::Float4(0.0)]].concat();
    for field in [Datum::Int2(0), Datum::Oid(0), Datum::Oid(0), Datum::Null, Datum::Null] {
        row.extend(std::iter::repeat_n(field, SLOT_COUNT));
    }
    row
}

/// Returns the fields of one statistics slot, or `None` if its arguments are invalid and a warning was sent.
fn read_statistics_slot(
    scope: &StatementScope<'_>,
    given: &Arguments<'_>,
    column: &PgAttribute,
    (kind, values, numbers): (i16, Option<&str>, Option<&str>),
) -> PgResult<Option<[Datum; 5]>> {
    const FLOAT8_LT_OPERATOR: Oid = 672;
    const DEFAULT_COLLATION: Oid = 100;
    let (catalog, name, own) = (scope.catalog(), &column.attname, column.atttypid);
    let unfit = |message: String, [one, other]: [&str; 2]| {
        Ok(given.ignore_with_warning(
            invalid_parameter_error(message)
                .detail(format!("Cannot set STATISTIC_KIND_{one} or STATISTIC_KIND_{other}.")),
        ))
    };
    let base = catalog.base_type(own, -1)?.0;
    let collation = if base == types::TSVECTOR { DEFAULT_COLLATION } else { column.attcollation };
    let (value_type, operator, collation) = match kind {
        1 => (own, catalog.sort_operators(own)?.equal, collation),
        2 | 3 => match catalog.sort_operators(own)?.less {
            0 => {
                return unfit(
                    format!("could not determine less-than operator for column \"{name}\""),
                    ["HISTOGRAM", "CORRELATION"],
                );
            }
            less => (own, less, collation),
        },
        4 | 5 => match catalog.array_element(base)?.or((base == types::TSVECTOR).then_some(TEXT)) {
            None => {
                return unfit(
                    format!("could not determine element type of column \"{name}\""),
                    ["MCELEM", "DECHIST"],
                );
            }
            Some(element) => (element, catalog.sort_operators(element)?.equal, collation),
        },
        _ => match catalog.range_row(base)?.or(catalog.range_of_multirange(base)?) {
            None => {
                return unfit(
                    format!("column \"{name}\" is not a range type"),
                    ["RANGE_LENGTH_HISTOGRAM", "BOUNDS_HISTOGRAM"],
                );
            }
            Some(_) if kind == 6 => (types::FLOAT8, FLOAT8_LT_OPERATOR, 0),
            Some(range) => (range.rngtypid, 0, 0),
        },
    };
    let Some(numbers) = numbers.map_or(Some(Datum::Null), |name| given.to_stanumbers(name)) else {
        return Ok(None);
    };
    let values = values.map_or(Ok(Some(Datum::Null)), |name| {
        given.to_stavalues(scope, name, value_type, column.atttypmod)
    })?;
    let Some(values) = values else { return Ok(None) };
    if kind == 1 && values.as_array()?.elems.len() != numbers.as_array()?.elems.len() {
        let reason = "incorrect number of elements (same as \"most_common_freqs\" required)";
        return Ok(given.ignore_with_warning(invalid_parameter_error(format!(
            "could not parse \"most_common_vals\": {reason}"
        ))));
    }
    Ok(Some([Datum::Int2(kind), Datum::Oid(operator), Datum::Oid(collation), numbers, values]))
}
