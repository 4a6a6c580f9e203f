//! Generates SQL that repairs damage. The SQL lists the row versions that the check found, so it touches no other row,
//! even if its expressions evaluate differently in another session or later. It also retests each row, in case the row
//! has been repaired since.

use super::{FaultyRows, VisibleRows};
use redoubt_access::FetchBuf;
use redoubt_analyze::query::Expr;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{ErrorClass, PgResult};
use redoubt_functions::{Attribute, Oid};
use redoubt_plan::metadata::IndexInfo;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{canonical_sql, expression_table_info, read_standalone_expression};

/// SET commands that prevent a damaged index, a constraint or a policy from affecting which rows a repair statement
/// changes.
const FULL_SCAN_SETTINGS_SQL: &str = "SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off; \
                              SET LOCAL constraint_exclusion = off; SET LOCAL row_security = off;";
/// A SET command that prevents a DELETE from cascading to referencing rows.
const DISABLE_CASCADES_SQL: &str = "SET LOCAL session_replication_role = replica;";
/// SET commands for the settings that the names and constants in a deparsed expression depend on.
const DEPARSE_SETTINGS_SQL: &str =
    "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL array_nulls = on; SET LOCAL xmloption = content;";
/// The settings that casts depend on. A repair statement runs with the values that these settings had when the damaged
/// rows were found.
const CAST_SETTING_NAMES: [&str; 7] = [
    "TimeZone",
    "DateStyle",
    "IntervalStyle",
    "extra_float_digits",
    "bytea_output",
    "lc_monetary",
    "default_text_search_config",
];
/// An SQL expression that identifies one version of one row. The ctid alone is not enough: it can be reused, and a
/// table rewrite puts other rows at the same ctids.
pub(super) const ROW_IDENTITY_SQL: &str =
    "pg_catalog.concat(pg_catalog.pg_relation_filenode(tableoid), ctid, xmin)";
/// The B-tree strategy number for equality.
const BT_EQUAL_STRATEGY: i16 = 3;

pub(super) fn wrap_in_transaction(statement: &str) -> String {
    format!("BEGIN; {FULL_SCAN_SETTINGS_SQL}\n{};\nCOMMIT;", escape_literals(statement))
}

/// Wraps a statement that contains a table's expressions in a transaction that first applies the settings which those
/// expressions depend on.
fn wrap_with_expression_settings(rows: &VisibleRows<'_>, statement: &str) -> PgResult<String> {
    let mut settings = Vec::new();
    for name in CAST_SETTING_NAMES {
        let value = rows.scope.tx.settings.show(name)?;
        settings.push(format!("SET LOCAL {name} = '{}';", value.replace('\'', "''")));
    }
    Ok(wrap_in_transaction(&format!("{DEPARSE_SETTINGS_SQL}\n{}\n{statement}", settings.join(" "))))
}

/// Returns a FROM item that selects the table's own rows, without those of inheritance children.
pub(super) fn from_item_sql(scope: &StatementScope<'_>, table: &Relation) -> PgResult<String> {
    let name = scope.catalog().quote_in_schema(Some(table.namespace), &table.name)?;
    Ok(if table.kind == RelKind::Table { format!("ONLY {name}") } else { name })
}

/// Returns the SQL condition that selects the row versions in `identities`, which are values of [`ROW_IDENTITY_SQL`].
pub(super) fn row_identity_condition(identities: &[String]) -> String {
    let list = Vec::from_iter(identities.iter().map(|identity| format!("\"{identity}\""))).join(",");
    format!("{ROW_IDENTITY_SQL} OPERATOR(pg_catalog.=) ANY ('{{{list}}}'::pg_catalog.text[])")
}

fn faulty_rows_condition(rows: &VisibleRows<'_>, found: &FaultyRows) -> PgResult<String> {
    let (mut buf, mut identities, class) = (FetchBuf::default(), Vec::new(), &rows.table.class);
    let filenode = if class.relfilenode == 0 { class.oid } else { class.relfilenode };
    for root in &found.first_tids {
        if let Some(place) = rows.heap.fetch_from_index(*root, &rows.scope.snapshot, &mut buf)? {
            // The `xmin` system column shows the low 32 bits of the transaction ID.
            identities.push(format!("{filenode}{place}{}", buf.tuple().xmin().get() as u32));
        }
    }
    Ok(row_identity_condition(&identities))
}

fn violation_condition(rows: &VisibleRows<'_>, condition: &Expr, found: &FaultyRows) -> PgResult<String> {
    let was_found = faulty_rows_condition(rows, found)?;
    Ok(match round_trips_through_sql(rows, condition)? {
        true => format!("({}) IS FALSE AND {was_found}", deparse(rows, condition)?),
        false => was_found,
    })
}

/// Whether deparsing and reparsing the expression gives the same expression. The result can differ, because SQL has no
/// syntax to specify the operator in IS DISTINCT FROM, NULLIF or a simple CASE.
fn round_trips_through_sql(rows: &VisibleRows<'_>, expr: &Expr) -> PgResult<bool> {
    match read_standalone_expression(
        rows.scope,
        &deparse(rows, expr)?,
        Some(&expression_table_info(rows.table)),
    ) {
        Err(error) if matches!(error.class(), ErrorClass::DataException | ErrorClass::SyntaxOrAccessRule) => {
            Ok(false)
        }
        read => read.map(|read| read == *expr),
    }
}

/// Returns the SQL that must precede a repair's DELETE to keep foreign keys from cascading the deletion. No SQL is
/// needed if no foreign key would cascade. The next check then reports the rows that referenced the deleted ones.
pub(super) fn disable_cascades_sql(scope: &StatementScope<'_>, table: &Relation) -> PgResult<String> {
    let mut family =
        Vec::from_iter(scope.catalog().all_inheritors(table.oid)?.into_iter().map(|(oid, _)| oid));
    let mut member = scope.relation(table.oid)?;
    while let Some(parent) = member.parents.first().copied().filter(|_| member.class.relispartition) {
        family.push(parent);
        member = scope.relation(parent)?;
    }
    let cascades =
        |key: &PgConstraint| key.contype == 'f' && key.confdeltype == 'c' && family.contains(&key.confrelid);
    Ok(if scope.catalog().scan::<PgConstraint>()?.iter().any(cascades) {
        format!("{DISABLE_CASCADES_SQL}\n")
    } else {
        String::new()
    })
}

pub(super) fn delete_nulls_sql(
    rows: &VisibleRows<'_>,
    column: &str,
    found: &FaultyRows,
) -> PgResult<Option<String>> {
    let condition = format!(
        "pg_catalog.num_nulls({column}) OPERATOR(pg_catalog.=) 1 AND {}",
        faulty_rows_condition(rows, found)?
    );
    Ok(delete_sql(rows, &condition)?.as_deref().map(wrap_in_transaction))
}

pub(super) fn delete_violations_sql(
    rows: &VisibleRows<'_>,
    condition: &Expr,
    found: &FaultyRows,
) -> PgResult<Option<String>> {
    delete_sql(rows, &violation_condition(rows, condition, found)?)?
        .map(|statement| wrap_with_expression_settings(rows, &statement))
        .transpose()
}

/// Returns a DELETE statement that repairs the table. Returns `None` for a system catalog, because deleting catalog
/// rows is never suggested as a repair.
fn delete_sql(rows: &VisibleRows<'_>, condition: &str) -> PgResult<Option<String>> {
    let (first, table) =
        (disable_cascades_sql(rows.scope, rows.table)?, from_item_sql(rows.scope, rows.table)?);
    let statement = format!("{first}DELETE FROM {table} WHERE {condition}");
    Ok((!rows.table.is_built_in()).then_some(statement))
}

/// Returns SQL that deletes the rows outside a partition's bounds and reinserts them through the root partitioned
/// table.
pub(super) fn move_rows_sql(rows: &VisibleRows<'_>, bounds: &Expr, found: &FaultyRows) -> PgResult<String> {
    let (scope, mut root) = (rows.scope, rows.scope.relation(rows.table.oid)?);
    while let Some(parent) = root.parents.first() {
        root = scope.relation(*parent)?;
    }
    let stored = rows.table.desc.attrs.iter().filter(|column| !column.dropped && column.generated == 0);
    let columns = Vec::from_iter(stored.map(|column| quote_identifier(&column.name))).join(", ");
    wrap_with_expression_settings(
        rows,
        &format!(
            "{DISABLE_CASCADES_SQL}\nWITH moved AS (DELETE FROM {} WHERE {} RETURNING {columns})\n\
         INSERT INTO {} ({columns}) OVERRIDING SYSTEM VALUE SELECT * FROM moved",
            from_item_sql(scope, rows.table)?,
            violation_condition(rows, bounds, found)?,
            from_item_sql(scope, &root)?
        ),
    )
}

pub(super) fn reindex_sql(rows: &VisibleRows<'_>, index: &IndexInfo) -> PgResult<String> {
    let how =
        if rows.table.is_built_in() || !index.exclusion_operators.is_empty() { "" } else { "CONCURRENTLY " };
    let name = rows.scope.catalog().quote_in_schema(Some(rows.table.namespace), &index.name)?;
    Ok(format!("REINDEX INDEX {how}{name};"))
}

/// Returns SQL that deletes the rows in `found` that violate a unique index or an exclusion constraint. A row is
/// deleted if it conflicts with an earlier row, or with a row that is not in `found`.
pub(super) fn delete_conflicts_sql(
    rows: &VisibleRows<'_>,
    index: &IndexInfo,
    found: &FaultyRows,
) -> PgResult<Option<String>> {
    let (catalog, table) = (rows.scope.catalog(), from_item_sql(rows.scope, rows.table)?);
    if rows.table.kind == RelKind::MatView || rows.table.is_built_in() {
        return Ok(
            (rows.table.kind == RelKind::MatView).then(|| format!("REFRESH MATERIALIZED VIEW {table};"))
        );
    }
    let was_found = faulty_rows_condition(rows, found)?;
    let mut exprs = index.columns[..index.key_column_count]
        .iter()
        .flat_map(|column| &column.expr)
        .chain(&index.predicate);
    // For each duplicated key, `found` has all rows but one.
    if index.unique
        && !exprs.try_fold(true, |all, expr| PgResult::Ok(all && round_trips_through_sql(rows, expr)?))?
    {
        return Ok(Some(wrap_in_transaction(&format!(
            "{DISABLE_CASCADES_SQL}\nDELETE FROM {table} WHERE {was_found}"
        ))));
    }
    let (mut keys, mut tests) = (Vec::new(), Vec::new());
    for (at, column) in index.columns[..index.key_column_count].iter().enumerate() {
        let (value, collation): (String, Oid) = match &column.expr {
            Some(expr) => (format!("({})", deparse(rows, expr)?), expr.ty().collation),
            None => {
                let plain = &rows.table.desc.attrs[column.attno as usize - 1];
                (quote_identifier(&plain.name), plain.collation)
            }
        };
        keys.push(format!("{value}{} AS key{at}", catalog.collate_clause(collation, column.collation)?));
        let operator = match rows.table.exclusion_operators(index.oid).and_then(|all| all.get(at)) {
            Some(operator) => *operator,
            None => catalog.family_operator(
                column.family,
                column.opclass_input_type,
                column.opclass_input_type,
                BT_EQUAL_STRATEGY,
            )?,
        };
        let key = Attribute::new("", redoubt_exec::value_type(column, &rows.table.desc));
        let (earlier, later) = (format!("earlier.key{at}"), format!("later.key{at}"));
        let test = catalog.key_comparison_sql(operator, (&earlier, &key), (&later, &key))?;
        tests.push(match index.nulls_not_distinct {
            true => format!("({test} OR pg_catalog.num_nulls({earlier}, {later}) = 2)"),
            false => test,
        });
    }
    let predicate = index.predicate.as_ref().map(|predicate| deparse(rows, predicate)).transpose()?;
    wrap_with_expression_settings(
        rows,
        &format!(
            "{DISABLE_CASCADES_SQL}\nWITH keys AS MATERIALIZED (SELECT ctid AS place, {was_found} AS was_found, {} FROM {table}{})\n\
         DELETE FROM {table} WHERE ctid IN (SELECT later.place FROM keys earlier, keys later \
         WHERE later.was_found AND (earlier.place < later.place OR NOT earlier.was_found) AND {})",
            keys.join(", "),
            predicate.map_or_else(String::new, |predicate| format!(" WHERE {predicate}")),
            tests.join(" AND ")
        ),
    )
    .map(Some)
}

fn deparse(rows: &VisibleRows<'_>, expr: &Expr) -> PgResult<std::sync::Arc<str>> {
    canonical_sql(rows.scope, expr, Some(&expression_table_info(rows.table)))
}

/// Rewrites the string literals of deparsed SQL in printable ASCII, as `E'...'` where they need escapes. The literals
/// then mean the same under any `standard_conforming_strings` and `client_encoding`. Setting those two parameters in
/// the same query string would not work, because the SET would take effect too late.
fn escape_literals(sql: &str) -> String {
    let (mut out, mut chars) = (String::new(), sql.chars().peekable());
    let mut is_in_name = false;
    while let Some(c) = chars.next() {
        is_in_name ^= c == '"';
        if is_in_name || c != '\'' {
            out.push(c);
            continue;
        }
        let mut body = String::new();
        while let Some(c) = chars.next() {
            match c {
                '\'' if chars.next_if_eq(&'\'').is_none() => break,
                '\'' | '\\' => body.extend([c, c]),
                ' '..='~' => body.push(c),
                '\u{10000}'.. => body += &format!("\\U{:08X}", u32::from(c)),
                _ => body += &format!("\\u{:04X}", u32::from(c)),
            }
        }
        out.extend([if body.contains('\\') { "E'" } else { "'" }, &body, "'"]);
    }
    out
}
