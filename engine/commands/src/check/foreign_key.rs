//! Checks a foreign key with one anti-join of its two tables. The join uses no index and ignores row-level security.

use super::{
    Finding, MAX_EXAMPLES, MAX_REPAIRED_ROWS, REASON_DROPPED, REASON_NOT_VALID, format_with_examples, repair,
};
use crate::ddl::tables::row_check::parse_internal_query;
use redoubt_analyze::analyze_statement;
use redoubt_catalog::Relation;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgConstraint;
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, Datum, Oid, io, types};
use redoubt_plan::metadata::{ConstraintExclusion, PlannerSettings};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::stored_text::with_analyze_context_in_path;

/// Returns the tables that the anti-join for checking a foreign key reads.
pub(super) fn tables_read_by_check(scope: &StatementScope<'_>, key: Oid) -> PgResult<Vec<Oid>> {
    let mut all = Vec::new();
    for table in scope.catalog().constraint_by_oid(key)?.iter().flat_map(|key| [key.conrelid, key.confrelid])
    {
        all.extend(scope.catalog().all_inheritors(table)?.into_iter().map(|(oid, _)| oid));
    }
    Ok(all)
}

pub(super) fn check_foreign_key(
    scope: &StatementScope<'_>,
    table: &Relation,
    key: Oid,
    findings: &mut Vec<Finding>,
) -> PgResult<()> {
    let key = match table.foreign_keys().find(|row| row.oid == key) {
        Some(key) if key.convalidated => key,
        other => {
            findings.push(Finding::Skipped(other.map_or(REASON_DROPPED, |_| REASON_NOT_VALID)));
            return Ok(());
        }
    };
    let (referenced, own) = (scope.relation(key.confrelid)?, columns_by_attnum(table, key.conkey.as_deref()));
    let (from, is_orphan) =
        (repair::from_item_sql(scope, table)?, orphan_condition(scope, key, table, &referenced)?);
    let query = format!(
        "SELECT {}, {} FROM {from} fk WHERE {is_orphan}",
        format_column_list(&own, ""),
        repair::ROW_IDENTITY_SQL
    );
    let OrphanRows { count, example_keys, row_identities } = find_orphans(scope, table, &query, &own)?;
    if count == 0 {
        return Ok(());
    }
    let name = scope.catalog().quote_in_schema(Some(referenced.namespace), &referenced.name)?;
    let label = format!("({}) =", format_column_list(&own, ""));
    let problem =
        format_with_examples(&format!("rows whose key is not in {name}"), count, &label, &example_keys);
    // The repair applies the key's ON DELETE action. If it has none, the orphans are deleted.
    let set = columns_by_attnum(table, key.confdelsetcols.as_deref().or(key.conkey.as_deref()));
    let action = match key.confdeltype {
        'n' => format!("UPDATE {from} fk SET {}", format_column_list(&set, " = NULL")),
        'd' => format!("UPDATE {from} fk SET {}", format_column_list(&set, " = DEFAULT")),
        _ => format!("{}DELETE FROM {from} fk", repair::disable_cascades_sql(scope, table)?),
    };
    let repair = Some(repair::wrap_in_transaction(&format!(
        "{action} WHERE {is_orphan} AND {}",
        repair::row_identity_condition(&row_identities)
    )));
    findings.push(Finding::Damaged { problem, repair });
    Ok(())
}

#[derive(Default)]
struct OrphanRows {
    count: u64,
    /// The keys of the first few rows that have no referenced row, as text.
    example_keys: Vec<String>,
    /// The values of `repair::ROW_IDENTITY_SQL` for the first few rows that have no referenced row.
    row_identities: Vec<String>,
}

/// Runs a query for the rows that have no referenced row. The query must return their `columns` and their row identity.
fn find_orphans(
    scope: &StatementScope<'_>,
    table: &Relation,
    query: &str,
    columns: &[&Attribute],
) -> PgResult<OrphanRows> {
    // Analyze as the current user, because the owner may no longer have the privileges to look up the names. Analysis
    // runs no user code, but casts and operators do, so the query runs as the owner.
    let statement = parse_internal_query(query)?;
    let (query, _) =
        with_analyze_context_in_path(scope, &[PG_CATALOG], |context| analyze_statement(&statement, context))?;
    let settings = PlannerSettings {
        enable_indexscan: false,
        enable_indexonlyscan: false,
        enable_bitmapscan: false,
        enable_nestloop: false,
        constraint_exclusion: ConstraintExclusion::Off,
        work_mem_kb: scope.tx.planner_settings().work_mem_kb,
        ..PlannerSettings::default()
    };
    scope.tx.run_as_table_owner(table.oid, || {
        let plan = scope.tx.with_planner(scope, &settings, |context| redoubt_plan::plan(query, context))?;
        let (env, mut found) = (scope.env(), OrphanRows::default());
        scope.run_plan_with_callback(
            &plan.into(),
            &[],
            StatementCallerKind::Nested,
            ALL_ROWS,
            &mut |row| {
                found.count += 1;
                if found.row_identities.len() < MAX_REPAIRED_ROWS {
                    found.row_identities.push(io::output_string(&row[columns.len()], types::TEXT, &env)?);
                }
                if found.example_keys.len() < MAX_EXAMPLES {
                    let texts = row.iter().zip(columns).map(|(value, column)| match value {
                        Datum::Null => Ok("null".to_owned()),
                        value => io::output_string(value, column.type_oid, &env),
                    });
                    found.example_keys.push(format!("({})", texts.collect::<PgResult<Vec<_>>>()?.join(", ")));
                }
                Ok(())
            },
        )?;
        Ok(found)
    })
}

/// Returns the SQL condition that is true if the referencing row, aliased as `fk`, has no matching referenced row.
fn orphan_condition(
    scope: &StatementScope<'_>,
    key: &PgConstraint,
    table: &Relation,
    referenced: &Relation,
) -> PgResult<String> {
    let (own, other) = (
        columns_by_attnum(table, key.conkey.as_deref()),
        columns_by_attnum(referenced, key.confkey.as_deref()),
    );
    let (mut from, mut tests) = (repair::from_item_sql(scope, referenced)?, Vec::new());
    for (at, ((fk, pk), operator)) in own.iter().zip(&other).zip(key.conpfeqop.iter().flatten()).enumerate() {
        let name = quote_identifier(&pk.name);
        let (left, right) = (format!("pk.{name}"), format!("fk.{}", quote_identifier(&fk.name)));
        if key.conperiod && at + 1 == own.len() {
            // Several rows may cover a period together.
            let keys = format_column_list(&other[..at], "");
            from = format!(
                "(SELECT {keys}, pg_catalog.range_agg({name}) AS {name} FROM {from} GROUP BY {keys})"
            );
            tests.push(format!("{right} <@ {left} AND {right} && {left}"));
        } else {
            tests.push(scope.catalog().key_comparison_sql(*operator, (&left, pk), (&right, fk))?);
        }
    }
    // Unlike IS NULL, this does not look into a composite value.
    let too_many_nulls = if key.confmatchtype == 'f' { own.len() } else { 1 };
    let is_set = format!("pg_catalog.num_nulls({}) < {too_many_nulls}", format_column_list(&own, ""));
    Ok(format!("{is_set} AND NOT EXISTS (SELECT FROM {from} pk WHERE {})", tests.join(" AND ")))
}

fn columns_by_attnum<'a>(table: &'a Relation, attnums: Option<&[i16]>) -> Vec<&'a Attribute> {
    attnums.unwrap_or_default().iter().map(|attnum| &table.desc.attrs[*attnum as usize - 1]).collect()
}

fn format_column_list(columns: &[&Attribute], suffix: &str) -> String {
    Vec::from_iter(columns.iter().map(|column| quote_identifier(&column.name) + suffix)).join(", ")
}
