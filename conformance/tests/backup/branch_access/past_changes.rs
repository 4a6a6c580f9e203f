//! Tests that changes of privileges on the parent reach the open sessions in the past.

use super::Parent;
use crate::wait_until;
use redoubt_conformance::raw_client::{Message, RawClient, encode_startup};

const SETUP: &str = "
    CREATE USER reader IN ROLE pg_read_past; CREATE ROLE staff ROLE reader; CREATE USER boss SUPERUSER;
    CREATE TABLE t (a, b) AS SELECT n, n FROM generate_series(1, 1000) n; GRANT SELECT ON t TO reader;
    CREATE TABLE columns AS TABLE t; GRANT SELECT (a) ON columns TO reader;
    CREATE TABLE of_staff AS TABLE t; GRANT SELECT ON of_staff TO staff; CREATE TABLE other AS TABLE t;
    CREATE SCHEMA s; CREATE TABLE s.inside AS TABLE t; GRANT USAGE ON SCHEMA s TO reader; GRANT SELECT ON s.inside TO reader;
    CREATE VIEW v AS TABLE t; GRANT SELECT ON v TO reader; CREATE SEQUENCE counter; GRANT SELECT ON counter TO reader;
    CREATE FUNCTION inlined() RETURNS int LANGUAGE sql RETURN 1;
    CREATE FUNCTION caller() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN inlined(); END';
    CREATE FUNCTION total() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(a) FROM t); END';
    SELECT lo_from_bytea(1234, 'secret')";

/// A change that takes a privilege away, the one that gives it back, and the queries that need it.
const CHANGES: &[(&str, &str, &[&str])] = &[
    (
        "REVOKE SELECT ON t FROM reader",
        "GRANT SELECT ON t TO reader",
        &["SELECT sum(a) FROM t", "SELECT sum(a) FROM t JOIN columns USING (a)", "TABLE v", "SELECT total()"],
    ),
    (
        "REVOKE SELECT (a) ON columns FROM reader",
        "GRANT SELECT (a) ON columns TO reader",
        &["SELECT sum(a) FROM columns"],
    ),
    ("REVOKE staff FROM reader", "GRANT staff TO reader", &["SELECT sum(a) FROM of_staff"]),
    (
        "ALTER ROLE staff RENAME TO crew; DROP OWNED BY crew",
        "GRANT SELECT ON of_staff TO crew",
        &["TABLE of_staff"],
    ),
    (
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
        "ALTER ROLE reader BYPASSRLS",
        &["SELECT sum(a) FROM t", "SELECT sum(a) FROM v", "SELECT total()"],
    ),
    ("ALTER ROLE reader NOBYPASSRLS", "ALTER TABLE t DISABLE ROW LEVEL SECURITY", &["SELECT sum(a) FROM t"]),
    (
        "REVOKE USAGE ON SCHEMA s FROM reader",
        "GRANT USAGE ON SCHEMA s TO reader",
        &["SELECT sum(a) FROM s.inside"],
    ),
    ("REVOKE SELECT ON counter FROM reader", "GRANT SELECT ON counter TO reader", &["TABLE counter"]),
    (
        "REVOKE EXECUTE ON FUNCTION inlined FROM PUBLIC",
        "GRANT EXECUTE ON FUNCTION inlined TO reader",
        &["SELECT inlined()", "SELECT caller()"],
    ),
];

struct PastSession(RawClient);

impl PastSession {
    fn open(parent: &Parent, role: &str, database: &str, moment: &str) -> Self {
        let mut client = RawClient::connect(parent.server.port);
        client.send_bytes(&encode_startup(
            format!("user\0{role}@{moment}\0database\0{database}\0\0").as_bytes(),
        ));
        assert_eq!(outcome(&client.read_until_ready()), Ok(()));
        Self(client)
    }

    #[track_caller]
    fn run(&mut self, sql: &str) -> Vec<Message> {
        let response = self.0.query(sql);
        assert_eq!(outcome(&response), Ok(()), "{sql}");
        response
    }

    #[track_caller]
    fn expect_denial(&mut self, sql: &str) {
        let error = outcome(&self.0.query(sql)).expect_err(sql);
        assert!(error.starts_with("ERROR 42501"), "{sql}: {error}");
    }

    #[track_caller]
    fn expect_end(mut self, detail: &str) {
        self.0.send(b'Q', b"SELECT 1\0");
        let response = self.0.read_until_closed();
        let error = outcome(&response).expect_err("the session has ended");
        assert!(response.len() == 1 && error.starts_with("FATAL 42501") && error.contains(detail), "{error}");
    }
}

/// Returns the severity, code and detail of a response's error.
fn outcome(response: &[Message]) -> Result<(), String> {
    match response.iter().find(|message| message.kind == b'E') {
        Some(error) => Err(b"SCMD".map(|field| error.error_field(field).unwrap_or_default()).join(" ")),
        None if response.last().is_some_and(|last| last.kind == b'Z') => Ok(()),
        None => Err("closed".into()),
    }
}

fn start_with_moment(settings: &[&str]) -> (Parent, String) {
    let parent = Parent::start(settings);
    parent.run(SETUP);
    parent.run("CREATE DATABASE doomed");
    let moment = parent.run("SELECT clock_timestamp()");
    (parent, moment)
}

/// Each query runs often enough to keep its plan, as text and as a prepared statement, in both executors. The sessions
/// are in transactions, as that of `pg_dump` is.
fn check_each_change(parent: &Parent, moment: &str) {
    let mut sessions = ["row", "datafusion"].map(|executor| {
        let mut session = PastSession::open(parent, "reader", "postgres", moment);
        session.run(&format!(
            "SET redoubt.executor = {executor}; BEGIN ISOLATION LEVEL REPEATABLE READ; SAVEPOINT s"
        ));
        let plan = session.run("EXPLAIN SELECT sum(a) FROM t");
        let is_offloaded = plan.iter().any(|line| String::from_utf8_lossy(&line.body).contains("DataFusion"));
        assert_eq!(is_offloaded, executor == "datafusion");
        (session, is_offloaded, Vec::new())
    });
    for (take, give, queries) in CHANGES {
        for (session, is_offloaded, statements) in &mut sessions {
            session.run("DEALLOCATE ALL");
            statements.clear();
            // DataFusion cannot call a user's functions.
            let supported = queries.iter().filter(|sql| !*is_offloaded || sql.starts_with("SELECT sum"));
            for (number, sql) in supported.enumerate() {
                session.run(&format!("PREPARE q{number} AS {sql}"));
                statements.extend([sql.to_string(), format!("EXECUTE q{number}")]);
            }
            statements.iter().flat_map(|sql| [sql; 7]).for_each(|sql| drop(session.run(sql)));
        }
        parent.run(take);
        for (session, _, statements) in &mut sessions {
            for sql in statements {
                session.expect_denial(sql);
                session.run("ROLLBACK TO s");
            }
        }
        parent.run(give);
        for (session, _, statements) in &mut sessions {
            statements.iter().for_each(|sql| drop(session.run(sql)));
        }
    }
}

fn check_dropped_objects(parent: &Parent, moment: &str) {
    let mut session = PastSession::open(parent, "reader", "postgres", moment);
    parent.run("DROP TABLE of_staff, other; CREATE TABLE later (); GRANT ALL ON later TO reader; ALTER TABLE t DROP b CASCADE");
    session.run("SELECT a FROM t");
    session.expect_denial("SELECT b FROM t");
    session.expect_denial("TABLE of_staff");

    let mut session = PastSession::open(parent, "reader", "doomed", moment);
    parent.run("ALTER DATABASE doomed RENAME TO renamed");
    session.run("SELECT 1");
    parent.run("DROP DATABASE renamed");
    session.expect_end("may no longer connect");
}

/// The client sends nothing more after the block.
fn check_running_block(parent: &Parent, moment: &str) {
    let mut session = PastSession::open(parent, "reader", "postgres", moment);
    session.0.send(b'Q', b"DO 'BEGIN LOOP PERFORM max(a), pg_sleep(0.01) FROM t; END LOOP; END'\0");
    let running = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query ~ '^DO'";
    wait_until("the block runs", || parent.run_as(&format!("'postgres@{moment}'"), running) == "1");
    parent.run("REVOKE SELECT ON t FROM reader");
    assert!(outcome(&session.0.read_until_ready()).is_err_and(|error| error.contains("denied for table t")));
}

fn check_lost_roles(parent: &Parent, moment: &str) {
    for (role, change, detail) in [
        ("reader", "REVOKE pg_read_past FROM reader", "pg_read_past"),
        ("boss", "ALTER ROLE boss NOSUPERUSER; GRANT pg_read_past TO boss", "no longer a superuser"),
        ("boss", "DROP ROLE boss", "has been dropped"),
    ] {
        let session = PastSession::open(parent, role, "postgres", moment);
        parent.run(change);
        session.expect_end(detail);
    }
}

fn check_all(settings: &[&str]) {
    let (parent, moment) = start_with_moment(settings);
    check_each_change(&parent, &moment);
    check_dropped_objects(&parent, &moment);
    check_running_block(&parent, &moment);
    check_lost_roles(&parent, &moment);
}

#[test]
fn a_change_of_privileges_reaches_the_next_statement() {
    check_all(&[]);
}

#[test]
fn a_change_of_privileges_reaches_the_next_statement_on_postgres_18() {
    check_all(&["--postgres-version=18"]);
}

#[test]
fn a_dump_says_how_to_leave_large_objects_out() {
    let (parent, moment) = start_with_moment(&[]);
    parent.run("GRANT pg_read_all_data TO reader");
    let reader = format!("reader@{moment}");
    let refusal = parent.dump(&reader, &[]).expect_err("large objects are refused");
    assert!(refusal.contains("large object") && refusal.contains("-B"), "{refusal}");
    assert!(parent.dump(&reader, &["-B"]).expect("a dump").contains("\n1000\t1000\n"));
    assert!(parent.dump(&format!("boss@{moment}"), &[]).expect("a dump").contains("736563726574"));
}
