//! Storage parameters (`WITH (...)`) of tables and indexes, and their allowed values (PostgreSQL's reloptions.c).
//!
//! A parameter is accepted only if it is honored, or if it controls something that the engine never does. The engine
//! never freezes rows (transaction IDs have 64 bits) and never runs a statement in parallel workers. No output plugin
//! reads a user's table.

use redoubt_catalog::{BLOOM, BRIN, GIN, GIST, HASH, HNSW, IVFFLAT, SPGIST};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, parse_bool};
use redoubt_sql::tree::DefElem;
use redoubt_version::Behavior;
use std::sync::Arc;

/// The type and allowed range of a parameter's value.
#[derive(Clone, Copy)]
enum ValueKind {
    Bool,
    Int(i64, i64),
    Real(f64, f64),
    OneOf(&'static [&'static str]),
}

const INDEX_CLEANUP_VALUES: ValueKind =
    ValueKind::OneOf(&["auto", "on", "off", "true", "false", "yes", "no", "1", "0"]);

const TABLE_OPTIONS: &[(&str, ValueKind)] = &[
    ("fillfactor", ValueKind::Int(10, 100)),
    ("toast_tuple_target", ValueKind::Int(128, 8160)),
    ("parallel_workers", ValueKind::Int(0, 1024)),
    ("user_catalog_table", ValueKind::Bool),
    ("vacuum_index_cleanup", INDEX_CLEANUP_VALUES),
    ("vacuum_truncate", ValueKind::Bool),
    ("autovacuum_enabled", ValueKind::Bool),
    ("autovacuum_vacuum_threshold", ValueKind::Int(0, i32::MAX as i64)),
    ("autovacuum_vacuum_insert_threshold", ValueKind::Int(-1, i32::MAX as i64)),
    ("autovacuum_analyze_threshold", ValueKind::Int(0, i32::MAX as i64)),
    ("autovacuum_vacuum_cost_limit", ValueKind::Int(1, 10000)),
    ("autovacuum_vacuum_cost_delay", ValueKind::Real(0.0, 100.0)),
    ("autovacuum_vacuum_scale_factor", ValueKind::Real(0.0, 100.0)),
    ("autovacuum_vacuum_insert_scale_factor", ValueKind::Real(0.0, 100.0)),
    ("autovacuum_analyze_scale_factor", ValueKind::Real(0.0, 100.0)),
    ("autovacuum_freeze_min_age", ValueKind::Int(0, 1_000_000_000)),
    ("autovacuum_freeze_max_age", ValueKind::Int(100_000, 2_000_000_000)),
    ("autovacuum_freeze_table_age", ValueKind::Int(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", ValueKind::Int(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", ValueKind::Int(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", ValueKind::Int(0, 2_000_000_000)),
    ("log_autovacuum_min_duration", ValueKind::Int(-1, i32::MAX as i64)),
];

const VERSION_DEPENDENT_TABLE_OPTIONS: &[(&str, ValueKind)] = &[
    ("autovacuum_vacuum_max_threshold", ValueKind::Int(-1, i32::MAX as i64)),
    ("vacuum_max_eager_freeze_failure_rate", ValueKind::Real(0.0, 1.0)),
];

/// The storage parameters of a B-tree. `vacuum_cleanup_index_scale_factor` is accepted for old dumps and has no effect,
/// as in PostgreSQL.
const BTREE_OPTIONS: &[(&str, ValueKind)] = &[
    ("fillfactor", ValueKind::Int(10, 100)),
    ("deduplicate_items", ValueKind::Bool),
    ("vacuum_cleanup_index_scale_factor", ValueKind::Real(0.0, 1e10)),
];
/// GiST parameters. `buffering` affects only how the index is built, not the result.
const GIST_OPTIONS: &[(&str, ValueKind)] =
    &[("fillfactor", ValueKind::Int(10, 100)), ("buffering", ValueKind::OneOf(&["on", "off", "auto"]))];
/// The storage parameters of a GIN index. Entries go directly into the tree, so the pending list is always empty and
/// its limit has no effect.
const GIN_OPTIONS: &[(&str, ValueKind)] =
    &[("fastupdate", ValueKind::Bool), ("gin_pending_list_limit", ValueKind::Int(64, i32::MAX as i64))];
/// BRIN parameters. Every range is always summarized, regardless of `autosummarize`.
const BRIN_OPTIONS: &[(&str, ValueKind)] =
    &[("pages_per_range", ValueKind::Int(1, 131_072)), ("autosummarize", ValueKind::Bool)];
const FILLFACTOR_ONLY_OPTIONS: &[(&str, ValueKind)] = &[("fillfactor", ValueKind::Int(10, 100))];

/// Whether a table parameter also applies to TOAST tables.
fn is_toast_option(name: &str) -> bool {
    name.starts_with("autovacuum_") && !name.contains("analyze")
        || Behavior::VacuumCapParameters.is_enabled()
            && VERSION_DEPENDENT_TABLE_OPTIONS.iter().any(|(known, _)| *known == name)
        || matches!(name, "vacuum_index_cleanup" | "vacuum_truncate" | "log_autovacuum_min_duration")
}

/// Returns a table's `reloptions`: the existing ones, overridden by the new ones.
///
/// # Errors
/// `22023` for an unknown parameter or an invalid value.
pub(crate) fn table_options(
    before: Option<&[Arc<str>]>,
    options: &[DefElem],
) -> PgResult<Option<Vec<Arc<str>>>> {
    merge_options(
        before,
        options,
        &[
            TABLE_OPTIONS,
            Behavior::VacuumCapParameters.select_if_enabled(VERSION_DEPENDENT_TABLE_OPTIONS, &[]),
        ]
        .concat(),
    )
}

/// Rejects storage parameters on a partitioned table, which has no storage.
pub(crate) fn check_partitioned_table_options(options: &[DefElem]) -> PgResult<()> {
    if !Behavior::NoPartitionedStorageParameters.is_enabled() {
        return merge_options(None, options, &[]).map(drop);
    }
    if table_options(None, options)?.is_none() {
        return Ok(());
    }
    Err(PgError::new(code::WRONG_OBJECT_TYPE, "cannot specify storage parameters for a partitioned table")
        .hint("Specify storage parameters for its leaf partitions instead."))
}

/// Returns the `reloptions` of an index with this access method.
///
/// # Errors
/// As for [`table_options`].
pub(crate) fn index_options(
    method: Oid,
    before: Option<&[Arc<str>]>,
    options: &[DefElem],
) -> PgResult<Option<Vec<Arc<str>>>> {
    let known = match redoubt_catalog::IndexMethod::implementation_oid(method) {
        HASH | SPGIST => FILLFACTOR_ONLY_OPTIONS,
        BRIN => BRIN_OPTIONS,
        HNSW => &[("m", ValueKind::Int(2, 100)), ("ef_construction", ValueKind::Int(4, 1000))],
        IVFFLAT => &[("lists", ValueKind::Int(1, 32768))],
        BLOOM => {
            let names = Vec::from_iter((1..=32).map(|column| format!("col{column}")));
            let columns = names.iter().map(|name| (name.as_str(), ValueKind::Int(1, 4095)));
            return merge_options(
                before,
                options,
                &Vec::from_iter(columns.chain([("length", ValueKind::Int(1, 4096))])),
            );
        }
        GIN => GIN_OPTIONS,
        GIST => GIST_OPTIONS,
        _ => BTREE_OPTIONS,
    };
    merge_options(before, options, known)
}

/// Returns a column's `attoptions`.
///
/// # Errors
/// As for [`table_options`].
pub(crate) fn column_options(
    before: Option<&[Arc<str>]>,
    options: &[DefElem],
) -> PgResult<Option<Vec<Arc<str>>>> {
    const N_DISTINCT_RANGE: ValueKind = ValueKind::Real(-1.0, f64::MAX);
    merge_options(
        before,
        options,
        &[("n_distinct", N_DISTINCT_RANGE), ("n_distinct_inherited", N_DISTINCT_RANGE)],
    )
}

/// Returns `reloptions` with the given parameters removed.
pub(crate) fn remove_options(before: Option<&[Arc<str>]>, options: &[DefElem]) -> Option<Vec<Arc<str>>> {
    let gone = |option: &str| {
        options.iter().any(|reset| reset.namespace.is_none() && has_name(option, reset.name.as_str()))
    };
    let left: Vec<Arc<str>> =
        before.unwrap_or_default().iter().filter(|option| !gone(option)).cloned().collect();
    (!left.is_empty()).then_some(left)
}

fn has_name(option: &str, name: &str) -> bool {
    option.strip_prefix(name).is_some_and(|rest| rest.starts_with('='))
}

fn merge_options(
    before: Option<&[Arc<str>]>,
    options: &[DefElem],
    known: &[(&str, ValueKind)],
) -> PgResult<Option<Vec<Arc<str>>>> {
    let mut all = remove_options(before, options).unwrap_or_default();
    let mut given: Vec<&str> = Vec::new();
    for option in options {
        let name = option.name.as_str();
        if let Some(space) = &option.namespace {
            check_toast_option(space.as_str(), name)?;

            continue;
        }
        if given.contains(&name) {
            let message = format!("parameter \"{name}\" specified more than once");
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        given.push(name);
        if name == "oids" {
            if option.value_text().is_some_and(|value| value == "false") {
                continue;
            }
            let message = "tables declared WITH OIDS are not supported";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let Some((_, kind)) = known.iter().find(|(known, _)| *known == name) else {
            return Err(unrecognized_parameter_error(name));
        };
        let value = option.value_text().unwrap_or_else(|| "true".into());
        check_value(name, &value, *kind)?;
        all.push(format!("{name}={value}").into());
    }
    Ok((!all.is_empty()).then_some(all))
}

fn check_toast_option(space: &str, name: &str) -> PgResult<()> {
    if space != "toast" {
        let message = format!("unrecognized parameter namespace \"{space}\"");
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    if is_toast_option(name) { Ok(()) } else { Err(unrecognized_parameter_error(name)) }
}

fn unrecognized_parameter_error(name: &str) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, format!("unrecognized parameter \"{name}\""))
}

fn check_value(name: &str, value: &str, kind: ValueKind) -> PgResult<()> {
    let invalid = |what: &str| {
        let message = format!("invalid value for {what} option \"{name}\": {value}");
        PgError::new(code::INVALID_PARAMETER_VALUE, message)
    };
    let out_of_range = |detail: String| {
        let message = format!("value {value} out of bounds for option \"{name}\"");
        PgError::new(code::INVALID_PARAMETER_VALUE, message).detail(detail)
    };
    match kind {
        ValueKind::Bool if parse_bool(value).is_some() => Ok(()),
        ValueKind::Bool => Err(invalid("boolean")),
        ValueKind::Int(low, high) => {
            let number = value
                .parse()
                .ok()
                .filter(|number: &f64| number.fract() == 0.0 || *number < low as f64 - 1.0)
                .ok_or_else(|| invalid("integer"))? as i64;
            if (low..=high).contains(&number) {
                return Ok(());
            }
            Err(out_of_range(format!("Valid values are between \"{low}\" and \"{high}\".")))
        }
        ValueKind::Real(low, high) => {
            let number: f64 = value.parse().map_err(|_| invalid("floating point"))?;
            if (low..=high).contains(&number) {
                return Ok(());
            }
            Err(out_of_range(format!("Valid values are between \"{low:.6}\" and \"{high:.6}\".")))
        }
        ValueKind::OneOf(values) if values.contains(&value.to_lowercase().as_str()) => Ok(()),
        // PostgreSQL's message lists only the canonical values of an enum parameter.
        ValueKind::OneOf(_) => Err(invalid("enum").detail("Valid values are \"on\", \"off\", and \"auto\".")),
    }
}

/// Returns a tablespace's parameters: the existing ones, overridden by the new ones.
pub(crate) fn tablespace_options(
    before: Option<&[Arc<str>]>,
    options: &[DefElem],
) -> PgResult<Option<Vec<Arc<str>>>> {
    const PAGE_COST_RANGE: ValueKind = ValueKind::Real(0.0, f64::MAX);
    const IO_CONCURRENCY_RANGE: ValueKind = ValueKind::Int(0, 1000);
    merge_options(
        before,
        options,
        &[
            ("seq_page_cost", PAGE_COST_RANGE),
            ("random_page_cost", PAGE_COST_RANGE),
            ("effective_io_concurrency", IO_CONCURRENCY_RANGE),
            ("maintenance_io_concurrency", IO_CONCURRENCY_RANGE),
        ],
    )
}

/// Applies a statement's `toast.` options to the TOAST table's `reloptions`. Their names must already have been
/// validated.
pub(crate) fn toast_options(
    before: Option<&[Arc<str>]>,
    options: &[DefElem],
    reset: bool,
) -> Option<Vec<Arc<str>>> {
    let own: Vec<_> = options
        .iter()
        .filter(|option| option.namespace.is_some())
        .map(|option| DefElem { namespace: None, ..option.clone() })
        .collect();
    let set = own.iter().filter(|_| !reset).map(|option| {
        format!("{}={}", option.name.name, option.value_text().as_deref().unwrap_or("true")).into()
    });
    Some(Vec::from_iter(remove_options(before, &own).into_iter().flatten().chain(set)))
        .filter(|all| !all.is_empty())
}

/// Returns the `attoptions` of an index column: the parameters of its operator class.
pub(crate) fn opclass_options(
    class: &redoubt_catalog::rows::PgOpclass,
    options: &[DefElem],
) -> PgResult<Option<Vec<Arc<str>>>> {
    let known: &[_] = match class.opcmethod {
        _ if options.is_empty() => &[],
        GIST if &*class.opcname == "gist__int_ops" => &[("numranges", ValueKind::Int(1, 252))],
        GIST if &*class.opcname == "gist_ltree_ops" => &[("siglen", ValueKind::Int(4, 2024))],
        GIST => &[("siglen", ValueKind::Int(1, 2024))],
        BRIN if class.opcname.ends_with("_multi_ops") => &[("values_per_range", ValueKind::Int(8, 256))],
        BRIN if class.opcname.ends_with("_bloom_ops") => &[
            ("n_distinct_per_range", ValueKind::Real(-1.0, i32::MAX as f64)),
            ("false_positive_rate", ValueKind::Real(0.0001, 0.25)),
        ],
        _ => {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("operator class {} has no options", class.opcname),
            ));
        }
    };
    let all = merge_options(None, options, known)?;
    let is_odd = |option: &DefElem| {
        option.value_text().and_then(|text| text.parse::<u32>().ok()).is_some_and(|bytes| bytes % 4 != 0)
    };
    if &*class.opcname == "gist_ltree_ops" && options.iter().any(is_odd) {
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "siglen value must be a multiple of 4"));
    }
    Ok(all)
}
