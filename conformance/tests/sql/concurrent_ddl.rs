//! Tests sessions that randomly create, alter, use and drop the same few objects. Many statements fail, but none with
//! an internal error, and no object is left depending on a dropped one.

use redoubt_conformance::{PsqlSession, Server, scratch_dir};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const SESSION_COUNT: u64 = 4;
const STATEMENTS_PER_SESSION: u64 = 400;

/// Templates of the random statements. `#` and `@` are each replaced with one of three numbers.
const STATEMENT_TEMPLATES: &[&str] = &[
    "CREATE TABLE t# (id serial PRIMARY KEY, a int)",
    "CREATE TABLE t# (id int PRIMARY KEY DEFAULT 1, a int REFERENCES t@ INITIALLY DEFERRED)",
    "CREATE VIEW v# AS SELECT x.id, y.a FROM t# x, t@ y",
    "CREATE VIEW w# AS SELECT x.id FROM v# x, t@ y",
    "CREATE INDEX i# ON t@ (a)",
    "CREATE TYPE e# AS ENUM ('x')",
    "CREATE FUNCTION f#() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    "ALTER TABLE t# ADD c e@",
    "ALTER TABLE t# ALTER a SET DEFAULT f@()",
    "ALTER TABLE t# ADD CONSTRAINT k FOREIGN KEY (a) REFERENCES t@",
    "ALTER TABLE t# ALTER CONSTRAINT k DEFERRABLE",
    "ALTER TABLE t# DROP CONSTRAINT k",
    "ALTER TABLE t# DROP c CASCADE",
    "ALTER TABLE t# RENAME TO t@",
    "INSERT INTO t# DEFAULT VALUES",
    "DELETE FROM t#",
    "SELECT FROM v# WHERE id < 0",
    "TRUNCATE t# CASCADE",
    "DROP TABLE t# CASCADE",
    "DROP VIEW v# CASCADE",
    "DROP INDEX i#",
    "DROP TYPE e# CASCADE",
    "DROP FUNCTION f# CASCADE",
];

/// Runs one session's statements, and returns each with its SQLSTATE.
fn run_session(server: &Server, seed: u64) -> Vec<(String, String)> {
    let mut session = PsqlSession::start(server);
    session.run("SET deadlock_timeout = '20ms'; SET client_min_messages = error;");
    let one = |step| {
        let drawn = BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, step)) as usize;
        let text = STATEMENT_TEMPLATES[drawn / 9 % STATEMENT_TEMPLATES.len()];
        let text = text.replace('#', &(drawn % 3).to_string()).replace('@', &(drawn / 3 % 3).to_string());
        (session.run(&format!("{text};")), text)
    };
    (0..STATEMENTS_PER_SESSION).map(one).collect()
}

#[test]
fn random_ddl_causes_no_internal_error() {
    let server = &Server::start(&scratch_dir("concurrent-ddl").join("data"));
    let outcomes: Vec<(String, String)> = std::thread::scope(|scope| {
        let sessions: Vec<_> =
            (0..SESSION_COUNT).map(|seed| scope.spawn(move || run_session(server, seed))).collect();
        sessions.into_iter().flat_map(|session| session.join().expect("the session ends")).collect()
    });
    let internal: Vec<_> = outcomes.iter().filter(|(state, _)| state.starts_with("XX")).collect();
    assert!(internal.is_empty(), "{internal:?}");
    assert!(outcomes.iter().any(|(state, text)| state == "00000" && text.starts_with("DROP TABLE")));
    for catalog in ["pg_class", "pg_type", "pg_proc", "pg_constraint"] {
        let dangling = format!(
            "SELECT count(*) FROM pg_depend WHERE refclassid = '{catalog}'::regclass AND refobjid NOT IN (SELECT oid FROM {catalog})"
        );
        assert_eq!(server.psql(&dangling), "0", "{catalog}");
    }
}
