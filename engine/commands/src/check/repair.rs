//! Generates SQL that repairs damage. The SQL lists the row versions that the check found, so it touches no other row,
//! even if its expressions evaluate differently in another session or later. It also retests each row, in case the row
//! has been repaired since.

use super::{Rows, Tally};
use redoubt_access::FetchBuf;
use redoubt_analyze::query::Expr;
use redoubt_catalog::Relation;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgConstraint;
use redoubt_error::{ErrorClass, PgResult};
use redoubt_functions::{Attribute, Oid};
use redoubt_plan::facts::IndexFacts;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{canonical, read_over, shape_of};

/// Settings that prevent a damaged index, a constraint or a policy from affecting which rows are changed.
const READS_ALL_ROWS: &str = "SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off; \
                              SET LOCAL constraint_exclusion = off; SET LOCAL row_security = off;";
/// A setting that prevents a DELETE from cascading to referencing rows.
const NO_CASCADES: &str = "SET LOCAL session_replication_role = replica;";
/// Settings that the names and constants in a deparsed expression depend on.
const READS_AS_PRINTED: &str =
    "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL array_nulls = on; SET LOCAL xmloption = content;";
/// The settings that casts depend on. A repair runs with the same values as the check that found the rows.
const CAST_SETTINGS: [&str; 7] = [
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
pub(super) const IDENTITY: &str = "pg_catalog.concat(pg_catalog.pg_relation_filenode(tableoid), ctid, xmin)";
/// The B-tree strategy number for equality.
const EQUAL: i16 = 3;

pub(super) fn transaction(statement: &str) -> String {
    format!("BEGIN; {READS_ALL_ROWS}\n{};\nCOMMIT;", escape_literals(statement))
}

/// Wraps a statement that contains a table's expressions in a transaction with the settings that they depend on.
fn evaluating(rows: &Rows<'_>, statement: &str) -> PgResult<String> {
    let mut settings = Vec::new();
    for name in CAST_SETTINGS {
        let value = rows.scope.tx.settings.show(name)?;
        settings.push(format!("SET LOCAL {name} = '{}';", value.replace('\'', "''")));
    }
    Ok(transaction(&format!("{READS_AS_PRINTED}\n{}\n{statement}", settings.join(" "))))
}

/// Returns a FROM item that selects the table's own rows, without those of inheritance children.
pub(super) fn rows_of(scope: &StatementScope<'_>, table: &Relation) -> PgResult<String> {
    let name = scope.catalog().quote_in_schema(Some(table.namespace), &table.name)?;
    Ok(if table.kind == 'r' { format!("ONLY {name}") } else { name })
}

/// Returns the SQL condition that a row's [`ROW_IDENTITY`] is one of these values.
pub(super) fn is_one_of(identities: &[String]) -> String {
    let list = Vec::from_iter(identities.iter().map(|identity| format!("\"{identity}\""))).join(",");
    format!("{IDENTITY} OPERATOR(pg_catalog.=) ANY ('{{{list}}}'::pg_catalog.text[])")
}

fn was_found(rows: &Rows<'_>, found: &Tally) -> PgResult<String> {
    let (mut buf, mut identities, class) = (FetchBuf::default(), Vec::new(), &rows.table.class);
    let filenode = if class.relfilenode == 0 { class.oid } else { class.relfilenode };
    for root in &found.first {
        if let Some(place) = rows.heap.fetch_from_index(*root, &rows.scope.snapshot, &mut buf)? {
            // The `xmin` system column shows the low 32 bits of the transaction ID.
            identities.push(format!("{filenode}{place}{}", buf.tuple().xmin().get() as u32));
        }
    }
    Ok(is_one_of(&identities))
}

fn violates(rows: &Rows<'_>, condition: &Expr, found: &Tally) -> PgResult<String> {
    let was_found = was_found(rows, found)?;
    Ok(match reads_back(rows, condition)? {
        true => format!("({}) IS FALSE AND {was_found}", sql(rows, condition)?),
        false => was_found,
    })
}

/// Whether deparsing and reparsing the expression gives the same expression. It may not, because IS DISTINCT FROM,
/// NULLIF and a simple CASE cannot name their operator.
fn reads_back(rows: &Rows<'_>, expr: &Expr) -> PgResult<bool> {
    match read_over(rows.scope, &sql(rows, expr)?, Some(&shape_of(rows.table))) {
        Err(error) if matches!(error.class(), ErrorClass::DataException | ErrorClass::SyntaxOrAccessRule) => {
            Ok(false)
        }
        read => read.map(|read| read == *expr),
    }
}

/// Returns the SQL that must precede a DELETE to stop foreign keys from cascading it, if any would. The next check
/// reports the referencing rows as orphans.
pub(super) fn without_cascades(scope: &StatementScope<'_>, table: &Relation) -> PgResult<String> {
    let mut family = Vec::from_iter(scope.catalog().tree_of(table.oid)?.into_iter().map(|(oid, _)| oid));
    let mut member = scope.relation(table.oid)?;
    while let Some(parent) = member.parents.first().copied().filter(|_| member.class.relispartition) {
        family.push(parent);
        member = scope.relation(parent)?;
    }
    let cascades =
        |key: &PgConstraint| key.contype == 'f' && key.confdeltype == 'c' && family.contains(&key.confrelid);
    Ok(if scope.catalog().scan::<PgConstraint>()?.iter().any(cascades) {
        format!("{NO_CASCADES}\n")
    } else {
        String::new()
    })
}

pub(super) fn delete_nulls(rows: &Rows<'_>, column: &str, found: &Tally) -> PgResult<Option<String>> {
    let condition =
        format!("pg_catalog.num_nulls({column}) OPERATOR(pg_catalog.=) 1 AND {}", was_found(rows, found)?);
    Ok(delete(rows, &condition)?.as_deref().map(transaction))
}

pub(super) fn delete_violations(
    rows: &Rows<'_>,
    condition: &Expr,
    found: &Tally,
) -> PgResult<Option<String>> {
    delete(rows, &violates(rows, condition, found)?)?
        .map(|statement| evaluating(rows, &statement))
        .transpose()
}

/// Returns a DELETE statement, or `None` for a system catalog, where deleting is never suggested.
fn delete(rows: &Rows<'_>, condition: &str) -> PgResult<Option<String>> {
    let (first, table) = (without_cascades(rows.scope, rows.table)?, rows_of(rows.scope, rows.table)?);
    let statement = format!("{first}DELETE FROM {table} WHERE {condition}");
    Ok((!rows.table.is_built_in()).then_some(statement))
}

/// Returns SQL that deletes the rows outside a partition's bounds and reinserts them through the root partitioned
/// table.
pub(super) fn move_rows(rows: &Rows<'_>, bounds: &Expr, found: &Tally) -> PgResult<String> {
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
            violates(rows, bounds, found)?,
            rows_of(scope, &root)?
        ),
    )
}

pub(super) fn reindex(rows: &Rows<'_>, index: &IndexFacts) -> PgResult<String> {
    let how = if rows.table.is_built_in() || !index.exclusion.is_empty() { "" } else { "CONCURRENTLY " };
    let name = rows.scope.catalog().quote_in_schema(Some(rows.table.namespace), &index.name)?;
    Ok(format!("REINDEX INDEX {how}{name};"))
}

/// Returns SQL that deletes each found row that conflicts, under a unique index or an exclusion constraint, with an
/// earlier row or with a row that was not found.
pub(super) fn delete_conflicts(
    rows: &Rows<'_>,
    index: &IndexFacts,
    found: &Tally,
) -> PgResult<Option<String>> {
    let (catalog, table) = (rows.scope.catalog(), rows_of(rows.scope, rows.table)?);
    if rows.table.kind == 'm' || rows.table.is_built_in() {
        return Ok((rows.table.kind == 'm').then(|| format!("REFRESH MATERIALIZED VIEW {table};")));
    }
    let was_found = was_found(rows, found)?;
    let mut exprs =
        index.columns[..index.key_columns].iter().flat_map(|column| &column.expr).chain(&index.predicate);
    // For each duplicated key, `found` has all rows but one.
    if index.unique && !exprs.try_fold(true, |all, expr| PgResult::Ok(all && reads_back(rows, expr)?))? {
        return Ok(Some(transaction(&format!("{NO_CASCADES}\nDELETE FROM {table} WHERE {was_found}"))));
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
            "{NO_CASCADES}\nWITH keys AS MATERIALIZED (SELECT ctid AS place, {was_found} AS was_found, {} FROM {table}{})\n\
         DELETE FROM {table} WHERE ctid IN (SELECT later.place FROM keys earlier, keys later \
         WHERE later.was_found AND (earlier.place < later.place OR NOT earlier.was_found) AND {})",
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
