//! The SQL that mends damage. It names rows by what is wrong with them, never by place, so it may be run at any later time.

use super::Rows;
use redoubt_analyze::query::Expr;
use redoubt_catalog::Relation;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, Oid};
use redoubt_plan::facts::IndexFacts;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{canonical, shape_of};

/// A damaged index, a constraint or a policy must not decide which rows are changed.
const READS_ALL_ROWS: &str = "SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off; \
                              SET LOCAL constraint_exclusion = off; SET LOCAL row_security = off;";
/// For rows whose key stays in the table: what refers to it must not be deleted with them.
const NO_CASCADES: &str = "SET LOCAL session_replication_role = replica;";
/// What the names and constants of a printed expression take for granted.
const READS_AS_PRINTED: &str =
    "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL array_nulls = on; SET LOCAL xmloption = content;";
/// The settings that casts depend on. A repair has those of the check that found the rows.
const CAST_SETTINGS: [&str; 6] = [
    "TimeZone",
    "DateStyle",
    "IntervalStyle",
    "extra_float_digits",
    "bytea_output",
    "default_text_search_config",
];
/// The strategy of equality in a B-tree.
const EQUAL: i16 = 3;

pub(super) fn transaction(statement: &str) -> String {
    format!("BEGIN; {READS_ALL_ROWS}\n{};\nCOMMIT;", escape_literals(statement))
}

/// A transaction whose statement has a table's expressions.
fn evaluating(rows: &Rows<'_>, statement: &str) -> PgResult<String> {
    let mut settings = Vec::new();
    for name in CAST_SETTINGS {
        let value = rows.scope.tx.settings.show(name)?;
        settings.push(format!("SET LOCAL {name} = '{}';", value.replace('\'', "''")));
    }
    Ok(transaction(&format!("{READS_AS_PRINTED}\n{}\n{statement}", settings.join(" "))))
}

/// A table's own rows, as an item of FROM.
pub(super) fn rows_of(scope: &StatementScope<'_>, table: &Relation) -> PgResult<String> {
    let name = scope.catalog().quote_in_schema(Some(table.namespace), &table.name)?;
    Ok(if table.kind == 'r' { format!("ONLY {name}") } else { name })
}

fn is_false(rows: &Rows<'_>, condition: &Expr) -> PgResult<String> {
    Ok(format!("({}) IS FALSE", sql(rows, condition)?))
}

pub(super) fn delete_nulls(rows: &Rows<'_>, column: &str) -> PgResult<Option<String>> {
    Ok(delete(rows, &format!("pg_catalog.num_nulls({column}) OPERATOR(pg_catalog.=) 1"))?
        .as_deref()
        .map(transaction))
}

pub(super) fn delete_violations(rows: &Rows<'_>, condition: &Expr) -> PgResult<Option<String>> {
    delete(rows, &is_false(rows, condition)?)?.map(|statement| evaluating(rows, &statement)).transpose()
}

/// Nobody is told to delete from a system catalog.
fn delete(rows: &Rows<'_>, condition: &str) -> PgResult<Option<String>> {
    let statement = format!("DELETE FROM {} WHERE {condition}", rows_of(rows.scope, rows.table)?);
    Ok((!rows.table.is_built_in()).then_some(statement))
}

/// Sends the rows outside a partition's bounds through the root of its tree.
pub(super) fn move_rows(rows: &Rows<'_>, bounds: &Expr) -> PgResult<String> {
    let (scope, mut root) = (rows.scope, rows.scope.relation(rows.table.oid)?);
    while let Some(parent) = root.parents.first() {
        root = scope.relation(*parent)?;
    }
    let stored = rows.table.desc.attrs.iter().filter(|column| !column.dropped && column.generated == 0);
    let columns = Vec::from_iter(stored.map(|column| quote_identifier(&column.name))).join(", ");
    evaluating(
        rows,
        &format!(
            "{NO_CASCADES}\nWITH moved AS (DELETE FROM {} WHERE {} RETURNING {columns})\n\
         INSERT INTO {} ({columns}) OVERRIDING SYSTEM VALUE SELECT * FROM moved",
            rows_of(scope, rows.table)?,
            is_false(rows, bounds)?,
            rows_of(scope, &root)?
        ),
    )
}

pub(super) fn reindex(rows: &Rows<'_>, index: &IndexFacts) -> PgResult<String> {
    let how = if rows.table.is_built_in() || !index.exclusion.is_empty() { "" } else { "CONCURRENTLY " };
    let name = rows.scope.catalog().quote_in_schema(Some(rows.table.namespace), &index.name)?;
    Ok(format!("REINDEX INDEX {how}{name};"))
}

/// Deletes each row that conflicts with an earlier one under a unique index or an exclusion constraint.
pub(super) fn delete_conflicts(rows: &Rows<'_>, index: &IndexFacts) -> PgResult<Option<String>> {
    let (catalog, table) = (rows.scope.catalog(), rows_of(rows.scope, rows.table)?);
    if rows.table.kind == 'm' || rows.table.is_built_in() {
        return Ok((rows.table.kind == 'm').then(|| format!("REFRESH MATERIALIZED VIEW {table};")));
    }
    let (mut keys, mut tests) = (Vec::new(), Vec::new());
    for (at, column) in index.columns[..index.key_columns].iter().enumerate() {
        let (value, collation): (String, Oid) = match &column.expr {
            Some(expr) => (format!("({})", sql(rows, expr)?), expr.ty().collation),
            None => {
                let plain = &rows.table.desc.attrs[column.attno as usize - 1];
                (quote_identifier(&plain.name), plain.collation)
            }
        };
        keys.push(format!("{value}{} AS key{at}", catalog.collate_clause(collation, column.collation)?));
        let operator = match rows.table.exclusion_operators(index.oid).and_then(|all| all.get(at)) {
            Some(operator) => *operator,
            None => catalog.family_operator(column.family, column.class_type, column.class_type, EQUAL)?,
        };
        let key = Attribute::new("", redoubt_exec::value_type(column, &rows.table.desc));
        let (earlier, later) = (format!("earlier.key{at}"), format!("later.key{at}"));
        let test = catalog.key_comparison(operator, (&earlier, &key), (&later, &key))?;
        tests.push(match index.nulls_not_distinct {
            true => format!("({test} OR pg_catalog.num_nulls({earlier}, {later}) = 2)"),
            false => test,
        });
    }
    let predicate = index.predicate.as_ref().map(|predicate| sql(rows, predicate)).transpose()?;
    evaluating(
        rows,
        &format!(
            "{NO_CASCADES}\nWITH keys AS MATERIALIZED (SELECT ctid AS place, {} FROM {table}{})\n\
         DELETE FROM {table} WHERE ctid IN (SELECT later.place FROM keys earlier, keys later \
         WHERE earlier.place < later.place AND {})",
            keys.join(", "),
            predicate.map_or_else(String::new, |predicate| format!(" WHERE {predicate}")),
            tests.join(" AND ")
        ),
    )
    .map(Some)
}

fn sql(rows: &Rows<'_>, expr: &Expr) -> PgResult<std::sync::Arc<str>> {
    canonical(rows.scope, expr, Some(&shape_of(rows.table)))
}

/// Writes the literals of printed SQL in printable ASCII, with `E` where they need escapes. They then mean the same under any
/// `standard_conforming_strings` and `client_encoding`, which a SET in the same query string would change too late.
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
