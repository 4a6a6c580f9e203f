//! Tests that SQL accepted by earlier releases keeps working, although PostgreSQL 15 rejects it.

use super::{query_summary, start};
use redoubt_conformance::raw_client::RawClient;

#[test]
fn definitions_accepted_by_earlier_releases_still_work() {
    let server = start("released-sql", &[]);
    let client = &mut RawClient::open_session(server.port);
    for sql in [
        "CREATE TABLE g (a int, b int GENERATED ALWAYS AS (a * 3) STORED)",
        "COPY g FROM '/dev/null' WHERE to_jsonb(g) ->> 'a' = '1'",
        "CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'",
        "CREATE TRIGGER early BEFORE INSERT ON g FOR EACH ROW WHEN (new.a < 0 OR new.b < 0) EXECUTE FUNCTION pass()",
        "CREATE TABLE other (a int, b int GENERATED ALWAYS AS (a * 4) STORED)",
        "CREATE TRIGGER late AFTER INSERT ON other REFERENCING NEW TABLE added FOR EACH ROW EXECUTE FUNCTION pass()",
        "CREATE TABLE parts (LIKE g INCLUDING GENERATED) PARTITION BY LIST (a)",
        "ALTER TABLE parts ATTACH PARTITION other DEFAULT; ALTER TABLE parts DETACH PARTITION other",
        "ALTER TABLE other INHERIT g",
        "CREATE TABLE child () INHERITS (g); ALTER TABLE child ALTER b DROP EXPRESSION",
        "INSERT INTO other VALUES (1); INSERT INTO child VALUES (1, 1); UPDATE g SET a = 2",
    ] {
        assert_eq!(query_summary(client, sql), "", "{sql}");
    }
    assert_eq!(query_summary(client, "SELECT b FROM g ORDER BY b"), "1 8");
    // Earlier releases accepted this too, but chose the partition before `b` was computed, so queries missed the row.
    assert_eq!(
        query_summary(client, "CREATE TABLE k (LIKE g INCLUDING GENERATED) PARTITION BY LIST ((k))"),
        "42P17"
    );
}

#[test]
fn strict_mode_applies_to_cached_plans_but_not_to_stored_definitions() {
    let server = start("strict", &[]);
    let client = &mut RawClient::open_session(server.port);
    let definitions = r#"
        CREATE TYPE mood AS ENUM ('calm');
        CREATE TABLE t (c text COLLATE "C", p text COLLATE "POSIX", m mood DEFAULT 'calm',
                        g text GENERATED ALWAYS AS (m::text) STORED, CHECK (c < p)) PARTITION BY LIST ((m::text));
        CREATE INDEX ON t ((c || p), (m::text)); CREATE VIEW v AS SELECT c || p AS cp FROM t WHERE c < p ORDER BY 1;
        PREPARE q AS SELECT count(c COLLATE "C" < p COLLATE "POSIX") FROM t;
        CREATE FUNCTION mixes() RETURNS int LANGUAGE plpgsql AS $$BEGIN RETURN ('b' COLLATE "C" < 'a' COLLATE "POSIX")::int; END$$;
        CREATE FUNCTION asks() RETURNS int LANGUAGE plpgsql AS 'DECLARE r t; BEGIN RETURN 0; GET DIAGNOSTICS r = ROW_COUNT; END'"#;
    assert_eq!(query_summary(client, definitions), "");
    for is_strict in [false, true, false, true] {
        assert_eq!(query_summary(client, &format!("SET redoubt.strict = {is_strict}")), "");
        for (sql, refusal) in [
            ("EXECUTE q", "42P21"),
            (r#"SELECT count(*) FROM t WHERE c COLLATE "C" < p COLLATE "POSIX""#, "42P21"),
            ("SELECT mixes()", "42P21"),
            ("SELECT asks()", "42601"),
        ] {
            // The plan for a query text is cached from its second run on.
            for _ in 0..3 {
                assert_eq!(query_summary(client, sql), if is_strict { refusal } else { "0" }, "{sql}");
            }
        }
    }
    for sql in [
        "CREATE TABLE t1 PARTITION OF t DEFAULT; INSERT INTO t VALUES ('a', 'b')",
        "REINDEX TABLE CONCURRENTLY t1",
        "VACUUM FULL ANALYZE t",
        "CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u VALUES ('a', 'b')",
        r#"ALTER TABLE u ALTER c TYPE varchar(5) COLLATE "C""#,
    ] {
        assert_eq!(query_summary(client, sql), "", "{sql}");
    }
    assert_eq!(query_summary(client, "TABLE v; INSERT INTO u VALUES ('b', 'a')"), "ab 23514");
}

#[test]
fn an_owner_can_enable_but_not_disable_a_deferrable_key_check() {
    let server = start("owner-triggers", &[]);
    let client = &mut RawClient::open_session(server.port);
    let definitions = "CREATE TABLE t (n int UNIQUE DEFERRABLE); ALTER TABLE t OWNER TO pg_monitor;
                       ALTER TABLE t DISABLE TRIGGER ALL; SET ROLE pg_monitor";
    assert_eq!(query_summary(client, definitions), "");
    for verb in ["ENABLE", "DISABLE"] {
        assert_eq!(query_summary(client, &format!("ALTER TABLE t {verb} TRIGGER ALL")), "");
        assert_eq!(query_summary(client, "INSERT INTO t VALUES (1), (1)"), "23505", "{verb}");
    }
}
