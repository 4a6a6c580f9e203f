//! SQL that releases have accepted keeps working, although PostgreSQL 15 refuses it.

use super::{ask, start};
use redoubt_conformance::raw_client::RawClient;

#[test]
fn definitions_that_releases_accepted_still_work() {
    let server = start("released-sql", &[]);
    let client = &mut RawClient::session(server.port);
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
        assert_eq!(ask(client, sql), "", "{sql}");
    }
    assert_eq!(ask(client, "SELECT b FROM g ORDER BY b"), "1 8");
    // Releases accepted this too, but chose the partition before `b` was computed, and queries missed the row.
    assert_eq!(ask(client, "CREATE TABLE k (LIKE g INCLUDING GENERATED) PARTITION BY LIST ((k))"), "42P17");
}
