//! Tests `wal2json` by decoding random changes with random options.

use super::{assert_same_lines, script_output, start_postgres, start_redoubt};
use redoubt_conformance::raw_client::{RawClient, encode_startup};
use redoubt_conformance::{SeededRng, Server};

const SET_UP_SQL: &str = r#"CREATE SCHEMA "o s"; CREATE TYPE "Mood" AS ENUM ('low', 'high'); CREATE SCHEMA lib; CREATE TYPE lib.pair AS (a int, b text);
    CREATE DOMAIN price AS numeric(6, 2); CREATE DOMAIN fee AS price; CREATE DOMAIN flag AS bool; CREATE DOMAIN key AS int;
    CREATE TABLE keyed (id serial PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED);
    CREATE TABLE "o s"."a.b,*" (k varchar(5) DEFAULT 'k', id key, PRIMARY KEY (id, k));
    CREATE TABLE whole (id int PRIMARY KEY); ALTER TABLE whole REPLICA IDENTITY FULL;
    CREATE TABLE indexed (id int PRIMARY KEY, u serial UNIQUE); ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_u_key;
    CREATE TABLE silent (id int PRIMARY KEY); ALTER TABLE silent REPLICA IDENTITY NOTHING;
    CREATE TABLE keyless (id int);
    CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE negative PARTITION OF parted FOR VALUES FROM (MINVALUE) TO (0); CREATE TABLE rest PARTITION OF parted DEFAULT;
    SELECT pg_replication_origin_create('o1'), pg_replication_origin_create('o2');
    SELECT FROM pg_create_logical_replication_slot('s', 'wal2json');
    SELECT FROM pg_logical_emit_message(false, 'p', 'at once');
"#;
const TABLE_NAMES: [&str; 7] =
    ["keyed", r#""o s"."a.b,*""#, "whole", "indexed", "silent", "keyless", "parted"];
const TYPES: &[(&str, &[&str])] = &[
    ("int8", &["-9223372036854775808", "0"]),
    ("float8", &["1e300", "NaN", "-Infinity"]),
    ("float4", &["0.1", "-0"]),
    ("numeric", &["1.50", "NaN", "Infinity"]),
    ("oid", &["7"]),
    ("bool", &["t", "f"]),
    ("bytea", &["", "\\x00ff"]),
    ("text", &["", "\"é/\\\t\n\u{1}\u{7f}😀"]),
    ("char(3)", &["a"]),
    ("\"char\"", &["c"]),
    ("bit(2)", &["10"]),
    ("timestamptz(3)", &["2020-02-03 04:05:06.789+02", "infinity"]),
    ("interval day", &["3 days"]),
    ("jsonb", &["{\"a\": [1, null]}"]),
    ("varchar(4)[]", &["{a,NULL,\"b c\"}"]),
    ("int4range", &["[1,5)"]),
    ("\"Mood\"", &["low"]),
    ("\"Mood\"[]", &["{high}"]),
    ("lib.pair", &["(1,x y)"]),
    ("price", &["1.5"]),
    ("fee", &["2"]),
    ("flag", &["t"]),
];
const BOOLEAN_OPTIONS: &str = "include-column-positions include-default include-domain-data-type include-lsn include-not-null \
    include-origin include-pk include-schemas include-timestamp include-transaction include-type-oids include-types \
    include-typmod include-xids pretty-print write-in-chunks";
const TABLE_LISTS: &[&str] = &["public.*", "*.whole , public.keyed", r"o\ s.a\.b\,\*", r"*.\*,*.rest", ""];
const LIST_OPTIONS: &[(&str, &[&str])] = &[
    ("actions", &["insert", "update, delete", "truncate,insert"]),
    ("add-tables", TABLE_LISTS),
    ("filter-tables", TABLE_LISTS),
    ("add-msg-prefixes", &["p", "q,r"]),
    ("filter-msg-prefixes", &["p", "q, r"]),
    ("filter-origins", &["1", "2,1"]),
];
const INVALID_OPTIONS: &[&str] = &[
    "'actions', 'x'",
    "'add-tables', 'x'",
    "'add-tables', 'a.b c'",
    "'format-version', '3'",
    "'format-version', '0'",
    "'format-version', 'x'",
    "'include-unchanged-toast', '1'",
    "'include-pk', 'x'",
    "'x', 'y'",
];
/// A pattern for the values that differ between servers: transaction IDs, commit times, LSNs and the OIDs of
/// user-defined types.
const VARYING_VALUES_PATTERN: &str =
    r#"(?<="xid": ?)\d+|(?<="timestamp": ?")[-\d :.+]+|(?<=lsn": ?")[\dA-F]+/[\dA-F]+|\m\d{5}\M"#;

#[test]
fn random_changes_decode_the_same_as_with_debians_plugin() {
    let Some(postgres) = start_postgres() else { return };
    let mut rng = SeededRng::new(std::env::var("SEED").map_or(1, |seed| seed.parse().expect("a number")));
    let mut script = SET_UP_SQL.to_owned() + &random_changes(&mut rng);
    for options in
        (0..40).map(|_| random_options(&mut rng)).chain(INVALID_OPTIONS.iter().map(ToString::to_string))
    {
        script += &format!(
            "SELECT regexp_replace(data, '{VARYING_VALUES_PATTERN}', '_', 'g') FROM pg_logical_slot_peek_changes('s', NULL, NULL, {options});\n"
        );
    }
    let theirs = script_output(postgres.port, &script);
    assert_eq!(theirs.matches("ERROR").count(), INVALID_OPTIONS.len(), "{theirs:.2000}");
    for major in [15, 18] {
        assert_same_lines(&script_output(start_redoubt(major).port, &script), &theirs);
    }
}

/// Generates a script of random changes. Every transaction inserts a row, because Redoubt does not send empty
/// transactions.
fn random_changes(rng: &mut SeededRng) -> String {
    let mut script = String::new();
    for (id, (type_name, values)) in TYPES.iter().cycle().take(TYPES.len() * 2).enumerate() {
        let (table, origin) = (rng.pick(&TABLE_NAMES), rng.next_below(8));
        let has_origin = matches!(origin, 1 | 2);
        script
            .extend(has_origin.then(|| format!("SELECT pg_replication_origin_session_setup('o{origin}');")));
        script += &format!(
            "BEGIN; ALTER TABLE {table} ADD c{id} {type_name}; INSERT INTO {table} (id, c{id}) VALUES ({id}, '{}');",
            rng.pick(values)
        );
        let row = format!("WHERE id = (SELECT max(id) FROM {table})");
        for _ in 0..rng.next_below(4) {
            script += &match rng.next_below(8) {
                0 | 1 => format!("UPDATE {table} SET c{id} = '{}' {row};", rng.pick(values)),
                2 | 3 => format!("UPDATE {table} SET id = -id {row};"),
                4 => format!("DELETE FROM {table} {row};"),
                5 => format!("SAVEPOINT p; DELETE FROM {table}; ROLLBACK TO p;"),
                6 => format!("TRUNCATE {table}, keyless;"),
                _ => {
                    format!("SELECT FROM pg_logical_emit_message(true, '{}', 'a\"b');", rng.pick(&["p", "q"]))
                }
            };
        }
        script.extend(rng.chance(50).then(|| format!("ALTER TABLE {table} DROP c{id};")));
        script += if rng.chance(10) { "ROLLBACK;\n" } else { "COMMIT;\n" };
        script.extend(has_origin.then_some("SELECT pg_replication_origin_session_reset();\n"));
    }
    script
}

fn random_options(rng: &mut SeededRng) -> String {
    let mut options = format!("'format-version', '{}'", 1 + rng.next_below(2));
    for name in BOOLEAN_OPTIONS.split(' ') {
        options.extend(rng.chance(70).then(|| format!(", '{name}', '{}'", rng.chance(65))));
    }
    for (name, values) in LIST_OPTIONS {
        options.extend(rng.chance(20).then(|| format!(", '{name}', '{}'", rng.pick(values))));
    }
    options
}

#[test]
fn a_replication_client_gets_valid_json_of_a_dropped_table_after_a_crash() {
    let server = start_redoubt(15);
    // The session has already decoded this table for another plugin.
    let script = r#"CREATE TABLE t (n float8 PRIMARY KEY, v text DEFAULT '"');
        SELECT FROM pg_create_logical_replication_slot('other', 'test_decoding'); INSERT INTO t VALUES (1);
        SELECT FROM pg_create_logical_replication_slot('s', 'wal2json'); INSERT INTO t VALUES ('NaN'); DROP TABLE t;"#;
    assert_eq!(script_output(server.port, script).trim(), "");
    let server =
        Server::start_with(&server.kill(), redoubt_conformance::unused_port(), &["-cwal_level=logical"]);
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_startup(b"user\0postgres\0replication\0database\0\0"));
    client.read_until_ready();
    client.send(b'Q', b"START_REPLICATION SLOT s LOGICAL 0/0 (\"include-default\", \"numeric-data-types-as-string\" 'on')\0");
    let mut messages = std::iter::from_fn(|| client.receive()).take_while(|message| message.kind != b'E');
    let data = messages.find(|message| message.kind == b'd' && message.body[0] == b'w').expect("a change");
    let json: serde_json::Value = serde_json::from_slice(&data.body[25..]).expect("JSON");
    assert_eq!(json["change"][0]["columnvalues"], serde_json::json!(["NaN", "\""]));
    assert_eq!(json["change"][0]["columndefaults"], serde_json::json!([null, "'\"'::text"]));
}

#[test]
fn the_time_of_a_commit_is_in_iso_style_under_any_datestyle() {
    let script = r"CREATE TABLE t (d date);
        SELECT FROM unnest('{wal2json, test_decoding}'::name[]) plugin, pg_create_logical_replication_slot(plugin, plugin);
        INSERT INTO t VALUES ('2020-02-03'); SET datestyle = german; SET timezone = 'Asia/Tokyo';
        SELECT bool_or(data ~ '\d{4}-\d\d-\d\d [\d:.]+\+09'), bool_or(data LIKE '%03.02.2020%')
        FROM pg_replication_slots, pg_logical_slot_get_changes(slot_name, NULL, NULL, 'include-timestamp', 'on') GROUP BY plugin;";
    assert_eq!(script_output(start_redoubt(15).port, script).trim(), "t|t\nt|t");
}

#[test]
fn materialized_views_are_decoded_as_in_postgresql() {
    let script = r"CREATE TABLE t AS SELECT 1 AS id, 'a' AS v UNION ALL SELECT 2, 'b'; CREATE PUBLICATION p FOR ALL TABLES;
        ALTER TABLE t REPLICA IDENTITY FULL; SET client_min_messages = error;
        SELECT FROM unnest('{wal2json, test_decoding, pgoutput}'::name[]) plugin, pg_create_logical_replication_slot(plugin, plugin);
        CREATE MATERIALIZED VIEW m AS TABLE t; CREATE UNIQUE INDEX ON m (id);
        UPDATE t SET v = 'c' WHERE id = 2; REFRESH MATERIALIZED VIEW m;
        UPDATE t SET v = repeat('d', 20000) WHERE id = 2; REFRESH MATERIALIZED VIEW CONCURRENTLY m;
        ALTER TABLE m REPLICA IDENTITY FULL;
        UPDATE t SET v = 'e' WHERE id = 2; REFRESH MATERIALIZED VIEW CONCURRENTLY m;
        REFRESH MATERIALIZED VIEW m WITH NO DATA; REFRESH MATERIALIZED VIEW m;
        SELECT c->>'action', jsonb_path_query_array(c, '$.*[*].value')::varchar(8)
        FROM pg_logical_slot_get_changes('wal2json', NULL, NULL, 'format-version', '2'), CAST(data AS jsonb) c WHERE c->>'table' = 'm';
        SELECT substr(data, 17, 33) FROM pg_logical_slot_get_changes('test_decoding', NULL, NULL) WHERE data LIKE 'table public.m%';
        SELECT string_agg(chr(get_byte(data, 0)), '')
        FROM pg_logical_slot_get_binary_changes('pgoutput', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')
        WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D');";
    let expected = r#"I|[1, "a"]
I|[2, "b"]
I|[2, "ddd
D|[2, "ddd
I|[2, "e"]
INSERT: id[integer]:1 v[text]:'a'
INSERT: id[integer]:2 v[text]:'b'
DELETE: (no-tuple-data)
INSERT: id[integer]:2 v[text]:'dd
DELETE: id[integer]:2 v[text]:'dd
INSERT: id[integer]:2 v[text]:'e'
UUU"#;
    assert_same_lines(script_output(start_redoubt(15).port, script).trim(), expected);
    // From version 17 on, the initial rows of a materialized view are not decoded.
    let refreshed =
        expected.lines().filter(|line| !["\"a\"", "\"b\"", "'a'", "'b'"].iter().any(|v| line.contains(v)));
    assert_same_lines(
        script_output(start_redoubt(18).port, script).trim(),
        &Vec::from_iter(refreshed).join("\n"),
    );
}
