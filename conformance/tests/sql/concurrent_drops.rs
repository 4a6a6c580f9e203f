//! Tests that a role or schema is never dropped while an open transaction creates a dependency on it.

use crate::isolation::ExpectedOutcome::{Blocks, FinishesWith};
use crate::isolation::run_scenario;
use redoubt_conformance::{Server, scratch_dir};

const SETUP_SQL: &str = "SET client_min_messages = error; DROP SCHEMA IF EXISTS a, b CASCADE; DROP ROLE IF EXISTS r; \
    CREATE ROLE r; CREATE SCHEMA a; CREATE SCHEMA b; CREATE TABLE a.t (); CREATE FUNCTION a.f() RETURNS int RETURN 1";

#[test]
fn when_a_drop_races_with_a_new_dependency_the_later_one_fails() {
    const ROLE_IN_USE_ERROR: &str = "2BP01: role \"r\" cannot be dropped because some objects depend on it";
    let server = Server::start(&scratch_dir("concurrent-drops").join("data"));
    for (first, second, outcome) in [
        ("ALTER FUNCTION a.f() OWNER TO r", "DROP ROLE r", ROLE_IN_USE_ERROR),
        ("GRANT SELECT ON a.t TO r", "DROP ROLE r", ROLE_IN_USE_ERROR),
        ("DROP ROLE r", "ALTER TABLE a.t OWNER TO r", "42704: role r was concurrently dropped"),
        ("DROP SCHEMA b", "ALTER FUNCTION a.f() SET SCHEMA b", "42704: schema b was concurrently dropped"),
        (
            "ALTER FUNCTION a.f() SET SCHEMA b",
            "DROP SCHEMA b",
            "2BP01: cannot drop schema b because other objects depend on it",
        ),
    ] {
        let steps = [
            (0, "BEGIN", FinishesWith(""), None),
            (0, first, FinishesWith(""), None),
            (1, second, Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, outcome))),
        ];
        run_scenario(first, &server, SETUP_SQL, &steps);
    }
}
