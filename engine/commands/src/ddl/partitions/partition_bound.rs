//! FOR VALUES: resolves a new partition's bound and checks it against the existing ones (PostgreSQL's
//! `transformPartitionBound` and `check_new_partition_bound`).

use crate::ddl::tables::rewrite::evaluate_constant;
use redoubt_analyze::analyze_partition_value;
use redoubt_analyze::query::{ColumnType, Expr};
use redoubt_analyze::stored::{RangeBoundValue, StoredBound};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{Datum, io, quote_literal, types};
use redoubt_plan::Partitions;
use redoubt_plan::partition::*;
use redoubt_sql::tree::{self as ast, PartitionBoundKind as Kind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use std::borrow::Cow;

/// Evaluates a partition's bound according to its parent's partition key.
///
/// # Errors
/// `42P16` for a bound of the wrong strategy or length, `42804` for values of the wrong type.
pub(crate) fn resolve_bound(
    scope: &StatementScope<'_>,
    key: &PartitionKey,
    raw: &ast::PartitionBound,
) -> PgResult<PartitionBound> {
    let refuse = |message: String| PgError::new(code::INVALID_TABLE_DEFINITION, message);
    let mismatch = || {
        let message = format!("invalid bound specification for a {} partition", key.strategy.name());
        refuse(message).at(Some(raw.pos))
    };
    match (&raw.kind, key.strategy) {
        (Kind::Default, PartitionStrategy::Hash) => {
            Err(refuse("a hash-partitioned table may not have a default partition".into()))
        }
        (Kind::Default, _) => Ok(PartitionBound::Default),
        (Kind::Hash { modulus, remainder }, PartitionStrategy::Hash) => {
            if *modulus <= 0 {
                let message = "modulus for hash partition must be an integer value greater than zero";
                return Err(refuse(message.into()));
            }
            if *remainder < 0 {
                let message =
                    "remainder for hash partition must be an integer value greater than or equal to zero";
                return Err(refuse(message.into()));
            }
            if remainder >= modulus {
                return Err(refuse("remainder for hash partition must be less than modulus".into()));
            }
            Ok(PartitionBound::Hash { modulus: *modulus, remainder: *remainder })
        }
        (Kind::In(values), PartitionStrategy::List) => {
            let mut list: Vec<Datum> = Vec::with_capacity(values.len());
            for value in values {
                let value = evaluate_bound_value(scope, &key.columns[0], value)?;
                let known = |other: &Datum| match (other, &value) {
                    (Datum::Null, Datum::Null) => true,
                    (Datum::Null, _) | (_, Datum::Null) => false,
                    // A user-defined comparison function may distinguish values that the built-in equality does not.
                    _ if key.columns[0].user_defined_order.is_some() => false,
                    _ => redoubt_functions::compare::eq(key.columns[0].type_oid, other, &value),
                };
                if !list.iter().any(known) {
                    list.push(value);
                }
            }
            Ok(PartitionBound::List(list))
        }
        (Kind::Range { from, to }, PartitionStrategy::Range) => {
            for (word, values) in [("FROM", from), ("TO", to)] {
                if values.len() != key.columns.len() {
                    let message = format!("{word} must specify exactly one value per partitioning column");
                    return Err(refuse(message));
                }
            }
            Ok(PartitionBound::Range {
                from: resolve_range_bound(scope, key, from)?,
                to: resolve_range_bound(scope, key, to)?,
            })
        }
        _ => Err(mismatch()),
    }
}

fn resolve_range_bound(
    scope: &StatementScope<'_>,
    key: &PartitionKey,
    raw: &[ast::Expr],
) -> PgResult<Vec<RangeDatum>> {
    let mut end: Vec<RangeDatum> = Vec::with_capacity(raw.len());
    for (column, raw) in key.columns.iter().zip(raw) {
        let word = match raw {
            ast::Expr::Column(name) if name.parts.len() == 1 && !name.star => name.parts[0].as_str(),
            _ => "",
        };
        let next = match word {
            "minvalue" => RangeDatum::Min,
            "maxvalue" => RangeDatum::Max,
            _ => match evaluate_bound_value(scope, column, raw)? {
                Datum::Null => {
                    let message = "cannot specify NULL in range bound";
                    return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
                }
                value => RangeDatum::Value(value),
            },
        };
        let unbounded = match (end.last(), &next) {
            (Some(RangeDatum::Min), RangeDatum::Value(_) | RangeDatum::Max) => Some("MINVALUE"),
            (Some(RangeDatum::Max), RangeDatum::Value(_) | RangeDatum::Min) => Some("MAXVALUE"),
            _ => None,
        };
        if let Some(word) = unbounded {
            let message = format!("every bound following {word} must also be {word}");
            return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(raw.location())));
        }
        end.push(next);
    }
    Ok(end)
}

fn evaluate_bound_value(
    scope: &StatementScope<'_>,
    column: &PartitionColumn,
    raw: &ast::Expr,
) -> PgResult<Datum> {
    let target = (column.type_oid, column.typmod);
    let value = with_analyze_context(scope, |context| analyze_partition_value(raw, target, context))?;
    let Some(value) = value else {
        let name = scope.catalog().format_type(column.type_oid, None, &scope.search_path)?;
        let message =
            format!("specified value cannot be cast to type {name} for column \"{}\"", column.display_name);
        return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(raw.location())));
    };
    evaluate_constant(scope, &value)
}

/// Checks that a new partition's bound is not empty and does not overlap an existing partition.
///
/// # Errors
/// `42P17` if it is empty or overlaps.
pub(crate) fn check_new_bound(
    scope: &StatementScope<'_>,
    name: &str,
    others: &Partitions,
    bound: &PartitionBound,
    raw: &ast::PartitionBound,
) -> PgResult<()> {
    let refuse = |message: String| PgError::new(code::INVALID_OBJECT_DEFINITION, message);
    let mut all: Cow<'_, [PartitionBound]> =
        Cow::Owned([&others.bounds[..], std::slice::from_ref(bound)].concat());
    let count = others.bounds.len();
    let table = PartitionLookup::for_key(&scope.env(), &others.key, &mut all, count)?;
    let (types, comparable) = (table.key_orders(), &all[count]);
    if let PartitionBound::Range { from, to } = bound
        && let PartitionBound::Range { from: low, to: high } = comparable
        && compare_range_bounds(types, low, high).is_ge()
    {
        let shown = |end| format_range_bound(scope, &others.key, end);
        let detail = format!(
            "Specified lower bound {} is greater than or equal to upper bound {}.",
            shown(from)?,
            shown(to)?
        );
        let message = format!("empty range bound specified for partition \"{name}\"");
        return Err(refuse(message).detail(detail).at(bound_value_position(
            raw,
            first_differing_column(types, low, high).unwrap_or(low.len() - 1),
            false,
        )));
    }
    if let PartitionBound::Hash { modulus, .. } = bound {
        check_modulus(others, *modulus)?;
    }
    let Some(other) = table.find_overlapping_partition(comparable) else { return Ok(()) };
    let known = &others.tables[other].name;
    if bound.is_default() {
        let message = format!("partition \"{name}\" conflicts with existing default partition \"{known}\"");
        return Err(refuse(message).at(Some(raw.pos)));
    }
    let at = match (comparable, &all[other]) {
        (PartitionBound::List(values), PartitionBound::List(known)) => {
            let shared = values.iter().position(|value| match value {
                Datum::Null => known.iter().any(Datum::is_null),
                value => {
                    let same = |other: &Datum| !other.is_null() && types[0].compare(other, value).is_eq();
                    known.iter().any(same)
                }
            });
            bound_value_position(raw, shared.unwrap_or(0), false)
        }
        // Point the error at the lower bound if the range starts inside the other one, otherwise at the upper bound.
        (PartitionBound::Range { from, to }, PartitionBound::Range { from: start, .. }) => {
            let is_upper = compare_range_bounds(types, from, start).is_lt();
            let column = first_differing_column(types, if is_upper { to } else { from }, start);
            // If the lower bound equals the preceding range's upper bound, they differ only in inclusiveness, which is
            // compared after the last column.
            let follows = |bound: &PartitionBound| matches!(bound, PartitionBound::Range { to, .. } if compare_range_bounds(types, to, from).is_eq());
            bound_value_position(
                raw,
                column.unwrap_or(if all.iter().any(follows) { from.len() - 1 } else { 0 }),
                is_upper,
            )
        }
        _ => Some(raw.pos),
    };
    Err(refuse(format!("partition \"{name}\" would overlap partition \"{known}\"")).at(at))
}

/// Returns the first column in which two range bounds differ.
fn first_differing_column(types: &[ValueOrder], a: &[RangeDatum], b: &[RangeDatum]) -> Option<usize> {
    (0..types.len()).find(|at| compare_range_bounds(&types[..=*at], a, b).is_ne())
}

/// Serializes a bound for storage in the catalogs.
pub(crate) fn serialize_bound(
    scope: &StatementScope<'_>,
    key: &PartitionKey,
    bound: &PartitionBound,
) -> PgResult<std::sync::Arc<str>> {
    let constant = |column: &PartitionColumn, value: &Datum| Expr::Const {
        value: value.clone(),
        ty: ColumnType { type_oid: column.type_oid, typmod: column.typmod, collation: 0 },
    };
    let ends = |ends: &[RangeDatum]| -> Vec<RangeBoundValue> {
        let each = key.columns.iter().zip(ends).map(|(column, end)| match end {
            RangeDatum::Min => RangeBoundValue::Min,
            RangeDatum::Max => RangeBoundValue::Max,
            RangeDatum::Value(value) => RangeBoundValue::Value(constant(column, value)),
        });
        each.collect()
    };
    let stored = match bound {
        PartitionBound::Default => StoredBound::Default,
        PartitionBound::Hash { modulus, remainder } => StoredBound::Hash(*modulus, *remainder),
        PartitionBound::List(values) => {
            StoredBound::List(values.iter().map(|value| constant(&key.columns[0], value)).collect())
        }
        PartitionBound::Range { from, to } => StoredBound::Range(ends(from), ends(to)),
    };
    stored.serialize(scope.catalog())
}

fn format_range_bound(
    scope: &StatementScope<'_>,
    key: &PartitionKey,
    end: &[RangeDatum],
) -> PgResult<String> {
    let mut texts = Vec::with_capacity(end.len());
    for (column, end) in key.columns.iter().zip(end) {
        texts.push(match end {
            RangeDatum::Min => "MINVALUE".to_owned(),
            RangeDatum::Max => "MAXVALUE".to_owned(),
            RangeDatum::Value(value) => format_bound_value(scope, column, value)?,
        });
    }
    Ok(format!("({})", texts.join(", ")))
}

/// Formats a constant without a type cast. Numbers and Booleans are unquoted; everything else is quoted.
fn format_bound_value(
    scope: &StatementScope<'_>,
    column: &PartitionColumn,
    value: &Datum,
) -> PgResult<String> {
    if value.is_null() {
        return Ok("NULL".to_owned());
    }
    let mut env = scope.env();
    env.formats = Some(std::sync::Arc::default());
    let text = io::output_string(value, column.type_oid, &env)?;
    let bare = match column.type_oid {
        types::INT4 | types::INT8 | types::INT2 | types::NUMERIC | types::FLOAT4 | types::FLOAT8 => {
            text.starts_with(|first: char| first.is_ascii_digit())
        }
        types::BOOL => return Ok(if matches!(value, Datum::Bool(true)) { "true" } else { "false" }.into()),
        _ => false,
    };
    Ok(if bare { text } else { quote_literal(&text) })
}

/// Returns the position of one of a bound's values in the statement's text.
fn bound_value_position(raw: &ast::PartitionBound, at: usize, upper: bool) -> Option<usize> {
    let list = match &raw.kind {
        Kind::In(values) => values,
        Kind::Range { from, to } => {
            if upper {
                to
            } else {
                from
            }
        }
        _ => return Some(raw.pos),
    };
    list.get(at).map(ast::Expr::location)
}

/// Checks that every hash partition's modulus is a factor of the next larger modulus, so that remainders can be
/// compared.
fn check_modulus(others: &Partitions, modulus: i32) -> PgResult<()> {
    let mut known: Vec<(i32, &str)> = others
        .tables
        .iter()
        .zip(&others.bounds)
        .filter_map(|(table, bound)| match bound {
            PartitionBound::Hash { modulus, .. } => Some((*modulus, &*table.name)),
            _ => None,
        })
        .collect();
    known.sort_by_key(|(modulus, _)| *modulus);
    let refuse = |detail: String| {
        let message = "every hash partition modulus must be a factor of the next larger modulus";
        Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message).detail(detail))
    };
    if let Some((next, name)) = known.iter().find(|(other, _)| *other >= modulus)
        && next % modulus != 0
    {
        return refuse(format!(
            "The new modulus {modulus} is not a factor of {next}, the modulus of existing partition \"{name}\"."
        ));
    }
    if let Some((previous, name)) = known.iter().rev().find(|(other, _)| *other <= modulus)
        && modulus % previous != 0
    {
        return refuse(format!(
            "The new modulus {modulus} is not divisible by {previous}, the modulus of existing partition \"{name}\"."
        ));
    }
    Ok(())
}
