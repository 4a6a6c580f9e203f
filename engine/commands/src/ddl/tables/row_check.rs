//! Validates a table's existing rows by running queries that search for a violation.

use super::pending_rows::{defer_row_check, is_unverified};
use crate::ddl::online;
use redoubt_analyze::query::Expr as Analyzed;
use redoubt_analyze::{Params, equal};
use redoubt_catalog::names::{quote_identifier, quote_qualified};
use redoubt_catalog::rows::PgProc;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{DmlStatement, Expr, QueryBody, TableRef};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::modes::RowCheck;
use redoubt_statement::pipeline::{PlanOptions, StatementOrigin};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Runs an internal query against the latest snapshot and returns up to `limit` rows. Names in the text must be
/// qualified unless they are in `pg_catalog`.
pub(crate) fn query_with_latest_snapshot(
    tx: Transaction<'_>,
    text: &str,
    limit: usize,
) -> PgResult<Vec<Vec<Datum>>> {
    run_with_latest_snapshot(tx, &|_| parse_internal_query(text), limit)
}

/// Calls a function with arguments of exactly its declared types. The function's name is formatted and resolved under
/// one snapshot, because the schema's owner could give that name to another function at any time.
pub(crate) fn call_function(tx: Transaction<'_>, function: Oid, arguments: &str) -> PgResult<()> {
    let call = |scope: &StatementScope<'_>| {
        let row: PgProc = scope.catalog().row_by_oid(function)?;
        let name = scope.catalog().quote_in_schema(Some(row.pronamespace), &row.proname)?;
        parse_internal_query(&format!("SELECT {name}({arguments})"))
    };
    run_with_latest_snapshot(tx, &call, 1).map(drop)
}

/// Whether a condition, given in its stored form, is false for any current row of the FROM item `from`.
pub(crate) fn any_row_fails(tx: Transaction<'_>, from: &str, condition: &str) -> PgResult<bool> {
    any_row_matches(tx, from, negated(condition)?)
}

fn negated(stored_condition: &str) -> PgResult<Expr> {
    Ok(Expr::Not { arg: Box::new(redoubt_sql::parse_expression(stored_condition)?), pos: 0 })
}

fn any_row_matches(tx: Transaction<'_>, from: &str, condition: Expr) -> PgResult<bool> {
    let mut dml = parse_internal_query(&format!("SELECT 1 FROM {from}"))?;
    if let DmlStatement::Select(query) = &mut dml
        && let QueryBody::Select(select) = &mut query.body
    {
        select.where_clause = Some(condition);
    }
    Ok(!run_with_latest_snapshot(tx, &|_| Ok(dml.clone()), 1)?.is_empty())
}

/// Scans `from` until one of the conditions holds for a row, and returns that condition's index.
fn first_match(tx: Transaction<'_>, from: &str, mut conditions: Vec<Expr>) -> PgResult<Option<usize>> {
    // A lone condition can use an index.
    if conditions.len() == 1 {
        return Ok(any_row_matches(tx, from, conditions.remove(0))?.then_some(0));
    }
    let whens = String::from_iter((0..conditions.len()).map(|at| format!(" WHEN true THEN {at}")));
    let text =
        format!("SELECT n FROM (SELECT CASE{whens} END FROM {from} OFFSET 0) s (n) WHERE n IS NOT NULL");
    let mut dml = parse_internal_query(&text)?;
    if let DmlStatement::Select(query) = &mut dml
        && let QueryBody::Select(outer) = &mut query.body
        && let [TableRef::Subquery { query, .. }] = &mut outer.from[..]
        && let QueryBody::Select(inner) = &mut query.body
        && let Expr::Case(case) = &mut inner.targets[0].expr
    {
        case.whens.iter_mut().zip(conditions).for_each(|(when, condition)| when.condition = condition);
    }
    let rows = run_with_latest_snapshot(tx, &|_| Ok(dml.clone()), 1)?;
    rows.first().map(|row| Ok(row[0].as_int4()? as usize)).transpose()
}

pub(crate) fn parse_internal_query(text: &str) -> PgResult<DmlStatement> {
    let statements = redoubt_sql::parse(text)?;
    let [statement] = statements.as_slice() else {
        return Err(PgError::internal("an internal query is one statement"));
    };
    statement.kind.as_dml().ok_or_else(|| PgError::internal("an internal query reads rows"))
}

fn run_with_latest_snapshot(
    tx: Transaction<'_>,
    statement: &dyn Fn(&StatementScope<'_>) -> PgResult<DmlStatement>,
    limit: usize,
) -> PgResult<Vec<Vec<Datum>>> {
    const PG_CATALOG: Oid = 11;
    online::check_not_online(tx, "query other tables")?;
    let options = PlanOptions { origin: StatementOrigin::Validation, ..PlanOptions::default() };
    let (scope, planned) = loop {
        let mut scope = StatementScope::with_latest_snapshot(tx)?;
        scope.search_path = vec![PG_CATALOG];
        let analyzed = scope.analyze(&statement(&scope)?, Params::with_fixed_types(Vec::new()), &options)?;
        let planned = scope.rewrite_and_plan(analyzed, &options)?;
        // Partitions of a referenced table may not be locked yet.
        if !scope.lock_remaining_plan_tables(&planned.plan)? {
            break (scope, planned);
        }
    };
    scope.check_may_call(&planned.functions_needing_acl_check)?;
    let mut rows = Vec::new();
    redoubt_buffer::run_blocking(|| {
        scope.run_plan_with_callback(
            &planned.plan,
            &[],
            StatementCallerKind::Nested,
            limit as u64,
            &mut |row| {
                rows.push(row.to_vec());
                Ok(())
            },
        )
    })?;
    Ok(rows)
}

/// Checks that a column contains no NULLs.
///
/// # Errors
/// `23502` if it does.
pub(crate) fn check_no_nulls(tx: Transaction<'_>, table: &Relation, column: &str) -> PgResult<()> {
    let check = RowCheck::NotNull(column.into());
    // Constraints on a foreign table are assumed to hold.
    if table.kind == RelKind::ForeignTable
        || is_not_null_by_check_constraint(tx, table, column)?
        || defer_row_check(tx, table.oid, &check)
    {
        return Ok(());
    }
    verify_rows(tx, table, &[check])
}

/// Verifies constraints of a table in one scan.
///
/// # Errors
/// `23502` or `23514` for the first row that violates one.
pub(crate) fn verify_rows(tx: Transaction<'_>, table: &Relation, checks: &[RowCheck]) -> PgResult<()> {
    if online::is_noting_work(tx) {
        if table.has_storage() {
            online::note_work(tx, table.oid, |work| work.checks.extend_from_slice(checks));
        }
        return Ok(());
    }
    let violations = checks.iter().map(|check| violation_condition(table, check));
    let from = format!("ONLY {}", qualified_table_name(tx, table)?);
    let Some(at) = first_match(tx, &from, violations.collect::<PgResult<_>>()?)? else { return Ok(()) };
    Err(violation_error(tx, table, &checks[at])?)
}

/// Returns the condition under which a row violates a constraint.
pub(crate) fn violation_condition(table: &Relation, check: &RowCheck) -> PgResult<Expr> {
    match check {
        RowCheck::NotNull(column) => {
            redoubt_sql::parse_expression(&format!("{} IS NOT DISTINCT FROM NULL", quote_identifier(column)))
        }
        RowCheck::Constraint(name) => {
            let row = table.constraints.iter().find(|row| *row.conname == **name);
            let missing = || PgError::internal(format!("cache lookup failed for constraint {name}"));
            negated(row.and_then(|row| row.conbin.as_deref()).ok_or_else(missing)?)
        }
    }
}

/// Builds the error for an existing row that violates a constraint.
pub(crate) fn violation_error(tx: Transaction<'_>, table: &Relation, check: &RowCheck) -> PgResult<PgError> {
    let error = match check {
        RowCheck::NotNull(column) => {
            let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
            PgError::new(code::NOT_NULL_VIOLATION, message).column(column.as_str())
        }
        RowCheck::Constraint(name) => {
            let message =
                format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", table.name);
            PgError::new(code::CHECK_VIOLATION, message).constraint(name.as_str())
        }
    };
    Ok(error.table(schema_name(tx, table)?, &*table.name))
}

/// Whether a validated CHECK constraint proves that the column has no NULLs. The column's own NOT NULL flag is ignored,
/// because it may already have been set.
fn is_not_null_by_check_constraint(tx: Transaction<'_>, table: &Relation, column: &str) -> PgResult<bool> {
    let scope = StatementScope::current(tx)?;
    let is_column = |expr: &Analyzed| matches!(expr, Analyzed::Var(var) if table.desc.position(column).is_some_and(|at| at as i16 + 1 == var.attno));
    Ok(validated_check_conjuncts(&scope, table)?
        .iter()
        .any(|known| matches!(known, Analyzed::IsNull { arg, negated: true, .. } if is_column(arg))))
}

/// Returns the conjuncts of a table's validated CHECK constraints. None of them is false for any row.
fn validated_check_conjuncts(scope: &StatementScope<'_>, table: &Relation) -> PgResult<Vec<Analyzed>> {
    let mut known = Vec::new();
    for row in table
        .check_constraints()
        .filter(|row| row.convalidated && !is_unverified(scope.tx, table.oid, &row.conname))
    {
        let rules = scope.tx.with_planner(scope, &scope.tx.planner_settings(), |context| {
            context.catalog.table_write_info(table.oid)
        })?;
        for (_, check) in rules.check_constraints.iter().filter(|(name, _)| **name == *row.conname) {
            add_conjuncts(check.clone(), &mut known);
        }
    }
    Ok(known)
}

fn add_conjuncts(condition: Analyzed, to: &mut Vec<Analyzed>) {
    match condition {
        Analyzed::And(parts) => parts.into_iter().for_each(|part| add_conjuncts(part, to)),
        other => to.push(other),
    }
}

/// Whether a table's constraints prove that none of its rows violates a partition bound.
pub(crate) fn constraints_imply(
    scope: &StatementScope<'_>,
    table: &Relation,
    bound: &[Analyzed],
) -> PgResult<bool> {
    let (known, mut parts) = (validated_check_conjuncts(scope, table)?, Vec::new());
    add_conjuncts(Analyzed::And(bound.to_vec()), &mut parts);
    let is_never_null = |expr: &Analyzed| {
        matches!(expr, Analyzed::Var(var) if table.is_never_null(var.attno))
            || known.iter().any(|known| {
                matches!(known, Analyzed::IsNull { arg, negated: true, .. } if equal::exprs_equal(arg, expr))
            })
    };
    let conditions = Vec::from_iter(&known);
    scope.tx.with_planner(scope, &scope.tx.planner_settings(), |context| {
        parts.iter().try_fold(true, |all, part| {
            Ok(all
                && match part {
                    // A CHECK passes when a comparison yields NULL, so no comparison proves IS NOT NULL.
                    Analyzed::IsNull { arg, negated: true, .. } => is_never_null(arg),
                    _ => redoubt_plan::is_predicate_implied(&conditions, part, context)?,
                })
        })
    })
}

/// Checks that all rows satisfy a CHECK constraint. ALTER TABLE does so at its end.
///
/// # Errors
/// `23514` if a row does not.
pub(crate) fn check_rows_satisfy(tx: Transaction<'_>, table: &Relation, constraint: &str) -> PgResult<()> {
    let check = RowCheck::Constraint(constraint.into());
    if table.kind == RelKind::ForeignTable || defer_row_check(tx, table.oid, &check) {
        return Ok(());
    }
    // The constraint may be newer than `table`.
    verify_rows(tx, &*super::alter_table::load_relation(tx, table.oid)?, &[check])
}

/// Returns a table's quoted, schema-qualified name.
pub(crate) fn qualified_table_name(tx: Transaction<'_>, table: &Relation) -> PgResult<String> {
    Ok(quote_qualified(Some(&schema_name(tx, table)?), &table.name))
}

/// Returns the name of a table's schema.
pub(crate) fn schema_name(tx: Transaction<'_>, table: &Relation) -> PgResult<String> {
    let scope = StatementScope::current(tx)?;
    let schema = scope.catalog().namespace_by_oid(table.namespace)?;
    Ok(schema.map_or_else(String::new, |schema| schema.nspname.to_string()))
}
