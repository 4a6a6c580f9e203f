//! Consistency checks after a case, using queries generated from the catalogs. Unlike `ctl check`, they go through the
//! planner and the scans.

use crate::raw_client::RawClient;
use crate::side_by_side::query_rows;

const LIST_TABLES_SQL: &str = "SELECT format('app.%I', relname) FROM pg_class
    WHERE relnamespace = 'app'::regnamespace AND relkind IN ('r', 'p', 'm') ORDER BY 1";

const LIST_RELATIONS_SQL: &str = "SELECT relname, relkind, relispartition, (SELECT indisvalid FROM pg_index WHERE indexrelid = c.oid) \
    FROM pg_class c WHERE relnamespace = 'app'::regnamespace";

/// SQL that generates one query per index. Each generated query scans the whole index and looks up each row's key.
const GENERATE_INDEX_QUERIES_SQL: &str = "
    SELECT format('SELECT id, key, (SELECT count(*) FROM ONLY %1$s WHERE %2$s %3$s key AND %4$s) '
                  'FROM (SELECT id, %2$s AS key FROM ONLY %1$s WHERE %4$s ORDER BY 2 OFFSET 0) o',
                  indrelid::regclass, pg_get_indexdef(indexrelid, 1, false), CASE amname WHEN 'gin' THEN '@>' ELSE '=' END,
                  coalesce(pg_get_expr(indpred, indrelid), 'true'))
    FROM pg_class c JOIN pg_index ON indexrelid = c.oid JOIN pg_am a ON a.oid = relam
    WHERE relnamespace = 'app'::regnamespace AND relkind = 'i' AND indisvalid";

/// Generates, for each validated foreign key, a query for the rows that violate it.
const GENERATE_ORPHAN_QUERIES_SQL: &str = "
    SELECT format('SELECT id FROM %s %s WHERE %I NOT IN (SELECT id FROM %s UNION ALL SELECT -1)',
                  (SELECT 'ONLY' FROM pg_class WHERE oid = conrelid AND relkind = 'r'), conrelid::regclass,
                  (SELECT attname FROM pg_attribute WHERE attrelid = conrelid AND attnum = conkey[1]), confrelid::regclass)
    FROM pg_constraint WHERE connamespace = 'app'::regnamespace AND contype = 'f' AND convalidated AND conparentid = 0";

const FORCE_SEQ_SCAN: &str = "SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off";
const FORCE_INDEX_SCAN: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off";

/// Returns queries that show the database's contents: one that lists the relations, and one per table that returns all
/// its rows.
pub(in crate::generators) fn content_dump_queries(client: &mut RawClient) -> Result<Vec<String>, String> {
    let rows = list_tables(client)?.into_iter().map(|table| format!("TABLE ONLY {table}"));
    Ok([LIST_RELATIONS_SQL.to_owned()].into_iter().chain(rows).collect())
}

pub(in crate::generators) fn list_tables(client: &mut RawClient) -> Result<Vec<String>, String> {
    query_rows(client, LIST_TABLES_SQL)
}

/// Fails if an index scan returns different rows than a table scan, or if a row's referenced row is missing.
pub(in crate::generators) fn check_indexes_and_foreign_keys(client: &mut RawClient) -> Result<(), String> {
    for query in query_rows(client, GENERATE_INDEX_QUERIES_SQL)? {
        let by_table = query_rows(client, &format!("{FORCE_SEQ_SCAN}; {query}"))?;
        let by_index = query_rows(client, &format!("{FORCE_INDEX_SCAN}; {query}"))?;
        if by_table != by_index {
            return Err(format!(
                "an index differs from its table: {query}: {by_index:?} against {by_table:?}"
            ));
        }
    }
    for query in query_rows(client, GENERATE_ORPHAN_QUERIES_SQL)? {
        let orphans = query_rows(client, &query)?;
        if !orphans.is_empty() {
            return Err(format!("orphans: {query}: {orphans:?}"));
        }
    }
    Ok(())
}
