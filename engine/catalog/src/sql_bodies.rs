//! Redoubt's own bodies for the built-in SQL-language functions, one statement each.
//!
//! A body is analyzed with only `pg_catalog` in the search path, so names in it need no schema.

use redoubt_functions::Oid;

/// The body of the built-in SQL function with this OID.
pub fn sql_body(function: Oid) -> Option<&'static str> {
    let at = FUNCTION_BODIES.binary_search_by_key(&function, |(oid, _)| *oid).ok()?;
    Some(FUNCTION_BODIES[at].1)
}

/// The body of `timetz + date`, `interval + time` and similar operators, which call the same operator with swapped
/// operands.
const SWAPPED_OPERANDS_ADDITION_SQL: &str = "SELECT $2 + $1";
const OVERLAPS_INTERVAL_INTERVAL_SQL: &str = "SELECT ($1, $1 + $2) OVERLAPS ($3, $3 + $4)";
const OVERLAPS_END_INTERVAL_SQL: &str = "SELECT ($1, $2) OVERLAPS ($3, $3 + $4)";
const OVERLAPS_INTERVAL_END_SQL: &str = "SELECT ($1, $1 + $2) OVERLAPS ($3, $4)";

/// The function bodies, sorted by function OID.
pub(crate) static FUNCTION_BODIES: &[(Oid, &str)] = &[
    (879, "SELECT lpad($1, $2, ' ')"),
    (880, "SELECT rpad($1, $2, ' ')"),
    (1176, "SELECT CAST($1 + $2 AS timestamptz)"),
    (
        1215,
        "SELECT d.description FROM pg_description d JOIN pg_class c ON c.oid = d.classoid \
         WHERE d.objoid = $1 AND d.objsubid = 0 AND c.relname = $2 AND c.relnamespace = 11",
    ),
    (1216, "SELECT description FROM pg_description WHERE objoid = $1 AND classoid = 1259 AND objsubid = $2"),
    (1285, "SELECT quote_literal(CAST($1 AS text))"),
    (1290, "SELECT quote_nullable(CAST($1 AS text))"),
    (1296, SWAPPED_OPERANDS_ADDITION_SQL),
    (1298, SWAPPED_OPERANDS_ADDITION_SQL),
    (1305, OVERLAPS_INTERVAL_INTERVAL_SQL),
    (1306, OVERLAPS_END_INTERVAL_SQL),
    (1307, OVERLAPS_INTERVAL_END_SQL),
    (1309, OVERLAPS_INTERVAL_INTERVAL_SQL),
    (1310, OVERLAPS_END_INTERVAL_SQL),
    (1311, OVERLAPS_INTERVAL_END_SQL),
    (1348, "SELECT description FROM pg_description WHERE objoid = $1 AND objsubid = 0"),
    (1384, "SELECT date_part($1, CAST($2 AS timestamp))"),
    (1386, "SELECT age(CAST(current_date AS timestamptz), $1)"),
    (1426, "SELECT on_ppath($2, $1)"),
    (1481, "SELECT log(CAST(10 AS numeric), $1)"),
    (1544, "SELECT polygon(12, $1)"),
    (1708, "SELECT round($1, 0)"),
    (1710, "SELECT trunc($1, 0)"),
    (1741, "SELECT log(CAST(10 AS numeric), $1)"),
    (1810, "SELECT 8 * octet_length($1)"),
    (1811, "SELECT 8 * octet_length($1)"),
    (1812, "SELECT length($1)"),
    (1848, SWAPPED_OPERANDS_ADDITION_SQL),
    (
        1993,
        "SELECT d.description FROM pg_shdescription d JOIN pg_class c ON c.oid = d.classoid \
         WHERE d.objoid = $1 AND c.relname = $2 AND c.relnamespace = 11",
    ),
    (2003, "SELECT $1 || CAST($2 AS text)"),
    (2004, "SELECT CAST($1 AS text) || $2"),
    (2042, OVERLAPS_INTERVAL_INTERVAL_SQL),
    (2043, OVERLAPS_END_INTERVAL_SQL),
    (2044, OVERLAPS_INTERVAL_END_SQL),
    (2059, "SELECT age(CAST(current_date AS timestamp), $1)"),
    (2074, "SELECT \"substring\"($1, similar_to_escape($2, $3))"),
    (2325, "SELECT pg_relation_size($1, 'main')"),
    (2546, SWAPPED_OPERANDS_ADDITION_SQL),
    (2547, SWAPPED_OPERANDS_ADDITION_SQL),
    (2548, SWAPPED_OPERANDS_ADDITION_SQL),
    (2549, SWAPPED_OPERANDS_ADDITION_SQL),
    (2550, SWAPPED_OPERANDS_ADDITION_SQL),
    (2631, SWAPPED_OPERANDS_ADDITION_SQL),
    (2932, "SELECT xpath($1, $2, CAST('{}' AS text[]))"),
    (3050, "SELECT xpath_exists($1, $2, CAST('{}' AS text[]))"),
    (3935, "SELECT pg_sleep(CAST(extract(epoch FROM $1 + clock_timestamp() - clock_timestamp()) AS float8))"),
    (3936, "SELECT pg_sleep(CAST(extract(epoch FROM $1) - extract(epoch FROM clock_timestamp()) AS float8))"),
    (5023, SWAPPED_OPERANDS_ADDITION_SQL),
    (6183, TS_DEBUG_SQL),
    (6184, "SELECT * FROM ts_debug(get_current_ts_config(), $1)"),
    // `aurora_replica_status`.
    (
        8902,
        "SELECT r.server_id, r.session_id, r.durable_lsn, pg_catalog.redoubt_received_lsn(r.server_id), r.durable_lsn, \
         NULL::int8, NULL::int8, NULL::bool, NULL::int4, NULL::timestamptz, r.last_update_timestamp, r.feedback_xmin, \
         NULL::int4, r.replica_lag_in_msec, NULL::float8, NULL::int8, NULL::int8, NULL::int8, NULL::int8, NULL::int8, \
         NULL::int8, r.cpu FROM pg_catalog.redoubt_instance_status() r",
    ),
    // Aurora compatibility functions, starting with `aurora_version`. Values that are not measured are NULL
    // (`docs/sql.md`).
    (8960, "SELECT split_part(current_setting('server_version'), ' ', 1) || '.0'"),
    (
        8961,
        "SELECT r.server_id, r.session_id, NULL::text, r.durable_lsn, pg_catalog.redoubt_received_lsn(r.server_id), NULL::int4, \
         r.feedback_xmin, NULL::int8, r.replica_lag_in_msec::int8 FROM aurora_replica_status() r",
    ),
    (
        8962,
        "SELECT NULL::text, lsn, lag, lag, CASE lag WHEN -1 THEN to_timestamp(0) END, NULL::int4, NULL::xid FROM \
         (SELECT max(durable_lsn), max(CASE session_id WHEN 'MASTER_SESSION_ID' THEN -1 END)::int8 FROM \
         aurora_replica_status()) own (lsn, lag)",
    ),
    (8963, "SELECT *, NULL::int8 FROM pg_catalog.pg_stat_activity"),
    (
        8964,
        "SELECT datid, datname, numbackends, xact_commit, xact_rollback, blks_read, blks_hit, tup_returned, \
         tup_fetched, tup_inserted, tup_updated, tup_deleted, conflicts, temp_files, temp_bytes, deadlocks, \
         checksum_failures, checksum_last_failure, blk_read_time, blk_write_time, session_time, active_time, \
         idle_in_transaction_time, sessions, sessions_abandoned, sessions_fatal, sessions_killed, stats_reset, \
         NULL::int8, NULL::int8, NULL::int8, NULL::float8, NULL::float8, NULL::float8 FROM \
         pg_catalog.pg_stat_database",
    ),
    (
        8965,
        "SELECT NULL::int8, NULL::int8, NULL::int8, NULL::int8, NULL::int8, NULL::int8, NULL::int8, NULL::int8 FROM \
         pg_catalog.pg_database WHERE oid = $1",
    ),
    (8966, "SELECT NULL::int8"),
    (
        8967,
        "SELECT s.slot_name::text, s.active_pid, NULL::int8, NULL::int8, NULL::int8, NULL::text, NULL::timestamptz \
         FROM pg_catalog.pg_replication_slots s WHERE slot_type = 'logical'",
    ),
    (8972, AURORA_BUILTINS_SQL),
    (
        8973,
        "SELECT CASE WHEN pg_is_in_recovery() AND $1 = aurora_db_instance_identifier() \
         THEN (pg_last_wal_receive_lsn() - '0/0'::pg_lsn)::int8 END",
    ),
    // Helper functions of `information_schema`: an array's elements with their positions, a column's position in an
    // index, and a column's type and type modifier in the SQL standard's terms.
    (13208, "SELECT $1[at], at - array_lower($1, 1) + 1 FROM generate_subscripts($1, 1) at"),
    (13209, "SELECT array_position(CAST(indkey AS int2[]), $2) + 1 FROM pg_index WHERE indexrelid = $1"),
    (13210, "SELECT CASE ($2).typtype WHEN 'd' THEN ($2).typbasetype ELSE ($1).atttypid END"),
    (13211, "SELECT CASE ($2).typtype WHEN 'd' THEN ($2).typtypmod ELSE ($1).atttypmod END"),
    (
        13212,
        "SELECT CASE WHEN $2 = -1 THEN NULL WHEN $1 IN (1042, 1043) THEN $2 - 4 WHEN $1 IN (1560, 1562) THEN $2 END",
    ),
    (
        13213,
        "SELECT CASE WHEN $1 NOT IN (25, 1042, 1043) THEN NULL WHEN $2 = -1 THEN 1 << 30 \
         ELSE ($2 - 4) * pg_encoding_max_length(pg_char_to_encoding(getdatabaseencoding())) END",
    ),
    (
        13215,
        "SELECT CASE $1 WHEN 21 THEN 16 WHEN 23 THEN 32 WHEN 20 THEN 64 WHEN 700 THEN 24 WHEN 701 THEN 53 \
         WHEN 1700 THEN CASE WHEN $2 <> -1 THEN ($2 - 4) >> 16 & 65535 END END",
    ),
    (13216, "SELECT CASE WHEN $1 IN (20, 21, 23, 700, 701) THEN 2 WHEN $1 = 1700 THEN 10 END"),
    (13217, "SELECT CASE WHEN $1 IN (20, 21, 23) THEN 0 WHEN $1 = 1700 AND $2 <> -1 THEN $2 - 4 & 65535 END"),
    (
        13218,
        "SELECT CASE WHEN $1 = 1082 THEN 0 \
         WHEN $1 IN (1083, 1114, 1184, 1266) THEN CASE WHEN $2 < 0 THEN 6 ELSE $2 END \
         WHEN $1 = 1186 THEN CASE WHEN $2 < 0 OR $2 & 65535 = 65535 THEN 6 ELSE $2 & 65535 END END",
    ),
    (
        13219,
        r"SELECT CASE $1 WHEN 1186 THEN upper(substring(format_type($1, $2) FROM '^interval\S* (.*)$')) END",
    ),
];

/// The query that lists the Aurora compatibility functions, with the same columns as psql's `\df+`.
const AURORA_BUILTINS_SQL: &str = "SELECT p.proname::text, pg_get_function_result(p.oid), pg_get_function_arguments(p.oid), 'func', \
     CASE p.provolatile WHEN 'i' THEN 'immutable' WHEN 's' THEN 'stable' ELSE 'volatile' END, \
     CASE p.proparallel WHEN 's' THEN 'safe' WHEN 'r' THEN 'restricted' ELSE 'unsafe' END, 'invoker', own.purpose \
     FROM pg_catalog.pg_proc p JOIN (VALUES \
         (8900, 'Name of this instance'), (8902, 'Role and lag of each instance'), (8960, 'Version of PostgreSQL'), \
         (8961, 'Position and lag of each instance'), (8962, 'Position of the cluster'), \
         (8963, 'Sessions'), (8964, 'Statistics of each database'), (8965, 'Statements of a database by kind; not measured'), \
         (8966, 'Time spent in commits; not measured'), (8967, 'Logical replication slots'), \
         (8968, 'Statistics of each statement'), (8969, 'Count and time of each wait event'), \
         (8970, 'Names of wait events'), (8971, 'Names of the types of wait events'), (8972, 'This list') \
     ) own (number, purpose) ON p.oid = own.number::oid ORDER BY p.proname";

/// The body of `ts_debug`: returns each token of the document, the dictionaries that the configuration consults for it,
/// and the first one that recognizes it.
const TS_DEBUG_SQL: &str = "SELECT kind.alias, kind.description, word.token, \
     ARRAY(SELECT CAST(m.mapdict AS regdictionary) FROM pg_ts_config_map m \
           WHERE m.mapcfg = $1 AND m.maptokentype = word.tokid ORDER BY m.mapseqno), \
     first_hit.dictionary, ts_lexize(first_hit.dictionary, word.token) \
     FROM ts_parse((SELECT c.cfgparser FROM pg_ts_config c WHERE c.oid = $1), $2) \
         WITH ORDINALITY AS word(tokid, token, place) \
     JOIN ts_token_type((SELECT c.cfgparser FROM pg_ts_config c WHERE c.oid = $1)) \
         AS kind(tokid, alias, description) ON kind.tokid = word.tokid \
     LEFT JOIN LATERAL (SELECT CAST(m.mapdict AS regdictionary) AS dictionary FROM pg_ts_config_map m \
         WHERE m.mapcfg = $1 AND m.maptokentype = word.tokid \
         ORDER BY ts_lexize(CAST(m.mapdict AS regdictionary), word.token) IS NULL, m.mapseqno \
         LIMIT 1) AS first_hit ON true \
     ORDER BY word.place";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::PgProc;

    #[test]
    fn sql_function_bodies_are_sorted_by_oid_and_cover_every_sql_function() {
        assert!(FUNCTION_BODIES.is_sorted_by_key(|(oid, _)| *oid));
        let functions: Vec<PgProc> = crate::initial_data::typed_rows();
        let in_sql: Vec<_> = functions.iter().filter(|p| p.prolang == 14).map(|p| p.oid).collect();
        assert_eq!(in_sql, FUNCTION_BODIES.iter().map(|(oid, _)| *oid).collect::<Vec<_>>());
    }
}
