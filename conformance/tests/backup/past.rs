//! Tests `table FOR SYSTEM_TIME AS OF moment`.

mod checksums;
mod parameters;
mod privacy;
mod values;

use crate::{DataDir, run_redoubt, start, wait_until};
use redoubt_conformance::raw_client::{Message, RawClient};
use redoubt_conformance::{Server, unused_port};

/// A session in which `THEN_` stands for the clause with the moment that was marked last.
struct Session {
    client: RawClient,
    moment: String,
}

impl Session {
    fn open(port: u16) -> Session {
        Session { client: RawClient::open_session(port), moment: String::new() }
    }

    /// Makes the present the moment of `THEN_`, and returns it.
    fn mark(&mut self) -> String {
        self.moment = self.run("SELECT clock_timestamp()");
        self.moment.clone()
    }

    /// Returns the rows as psql prints them unaligned, or the error's SQLSTATE, message, detail and hint.
    fn try_run(&mut self, sql: &str) -> Result<String, String> {
        let clause = format!("FOR SYSTEM_TIME AS OF '{}'", self.moment);
        outcome(&self.client.query(&sql.replace("THEN_", &clause)))
    }

    #[track_caller]
    fn run(&mut self, sql: &str) -> String {
        self.try_run(sql).unwrap_or_else(|error| panic!("{sql}\n{error}"))
    }

    #[track_caller]
    fn expect(&mut self, sql: &str, rows: &str) {
        assert_eq!(self.try_run(sql).as_deref(), Ok(rows), "{sql}");
    }

    #[track_caller]
    fn expect_error(&mut self, sql: &str, part: &str) {
        let result = self.try_run(sql);
        assert!(result.as_ref().is_err_and(|error| error.contains(part)), "{sql}\n{result:?}");
    }
}

fn outcome(messages: &[Message]) -> Result<String, String> {
    if let Some(error) = messages.iter().find(|message| message.kind == b'E') {
        let fields = "CMDH".bytes().filter_map(|name| error.error_field(name));
        return Err(Vec::from_iter(fields).join(" "));
    }
    if messages.last().is_none_or(|message| message.kind != b'Z') {
        return Err("the connection was lost".into());
    }
    let rows = messages.iter().filter(|message| message.kind == b'D').map(|row| {
        let values =
            row.row_values().into_iter().map(|value| String::from_utf8_lossy(value.unwrap_or_default()));
        Vec::from_iter(values).join("|")
    });
    Ok(Vec::from_iter(rows).join("\n"))
}

/// Starts a server whose past can be read from now on.
fn start_with_past(home: &DataDir, words: &[&str]) -> (Server, Session) {
    let server = start(&home.0, words);
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    let session = Session::open(server.port);
    (server, session)
}

#[test]
fn the_past_is_read_beside_the_present_in_every_kind_of_statement() {
    let home = DataDir::new("past");
    let (_server, mut db) = start_with_past(&home, &[]);
    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, gone text, v int); INSERT INTO t SELECT n, 'g' || n, n FROM generate_series(1, 2500) n;
         CREATE SCHEMA s; CREATE TABLE s.dropped AS SELECT 1 AS a; CREATE TABLE emptied AS SELECT 2 AS a;
         CREATE TABLE p (k int) PARTITION BY LIST (k); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
         CREATE TABLE p2 PARTITION OF p DEFAULT; INSERT INTO p VALUES (1), (2);
         CREATE MATERIALIZED VIEW m AS SELECT count(*) FROM t; CREATE VIEW v AS TABLE t; CREATE SEQUENCE q;
         CREATE EXTENSION postgres_fdw; CREATE SERVER nowhere FOREIGN DATA WRAPPER postgres_fdw;
         CREATE FOREIGN TABLE f (a int) SERVER nowhere; CREATE TABLE mixed (a int);
         CREATE FOREIGN TABLE child () INHERITS (mixed) SERVER nowhere",
    );
    let first = db.mark();
    db.run(
        "DROP VIEW v; DROP SCHEMA s CASCADE; TRUNCATE emptied; DROP TABLE p1; DELETE FROM t WHERE id > 2;
         UPDATE t SET v = -v; ALTER TABLE t DROP gone, ADD new int; REFRESH MATERIALIZED VIEW m; CREATE TABLE young ()",
    );
    db.run("VACUUM");
    check_names_and_columns(&mut db);
    check_changes(&mut db);
    check_refusals(&mut db);
    let second = db.mark();
    db.run("UPDATE t SET v = 0");
    parameters::check_parameters(&mut db, &first, &second);
    parameters::check_descriptions(&mut db, &first, &second);
}

fn check_names_and_columns(db: &mut Session) {
    db.expect("SELECT * FROM t THEN_ WHERE id = 7", "7|g7|7");
    db.expect(
        "SELECT o, (o).gone, to_json(o) FROM t THEN_ AS o WHERE id = 7",
        r#"(7,g7,7)|g7|{"id":7,"gone":"g7","v":7}"#,
    );
    db.expect(
        "SELECT count(*), sum(b) FROM (SELECT b FROM t THEN_ o(a, x, b) WHERE random() < 2) all_rows",
        "2500|3126250",
    );
    db.expect(
        "SELECT id, o.v, t.v FROM t THEN_ o LEFT JOIN t USING (id) WHERE id IN (2, 3) ORDER BY 1",
        "2|2|-2\n3|3|",
    );
    db.expect("SELECT id, (SELECT gone FROM t THEN_ o WHERE o.id = t.id) FROM t ORDER BY 1", "1|g1\n2|g2");
    db.expect("SELECT (SELECT public.t.v FROM t THEN_ WHERE id = 7), public.t.v FROM t WHERE id = 1", "7|-1");
    db.expect("SELECT s.dropped.* FROM s.dropped THEN_", "1");
    db.expect_error("SELECT public.t.v FROM t THEN_ o", "42P01");
    db.expect("SELECT * FROM s.dropped THEN_, emptied THEN_ e, m THEN_", "1|2|2500");
    db.expect("SET search_path = s; SELECT a FROM dropped THEN_; RESET search_path", "1");
    db.expect("SELECT k FROM p THEN_ ORDER BY k; SELECT count(*) FROM ONLY p THEN_", "1\n2\n0");
    db.expect("SELECT relname FROM pg_class THEN_ WHERE relname IN ('p1', 'young')", "p1");
    db.expect("SELECT count(c) > 0 FROM pg_class THEN_ c", "t");
    db.expect(
        "BEGIN; DECLARE c SCROLL CURSOR WITH HOLD FOR SELECT id FROM t THEN_ ORDER BY id; FETCH c; COMMIT",
        "1",
    );
    db.expect("FETCH LAST c; FETCH PRIOR c; CLOSE c", "2500\n2499");
    let body = format!("SELECT a FROM s.dropped FOR SYSTEM_TIME AS OF '{}'", db.moment);
    for result in ["int", "SETOF int"] {
        db.run(&format!("CREATE FUNCTION old() RETURNS {result} STABLE LANGUAGE sql AS $${body}$$"));
        db.expect("SELECT old(); SELECT * FROM old(); DROP FUNCTION old", "1\n1");
    }
    db.run("CREATE FUNCTION ancient() RETURNS int LANGUAGE sql AS $$SELECT 1 FROM t FOR SYSTEM_TIME AS OF '2001-01-01'$$");
    db.expect("SELECT count(CASE WHEN id < 0 THEN ancient() END) FROM t", "0");
    db.expect_error("SELECT FROM young THEN_", "42P01 relation \"young\" did not exist at 2");
    db.expect_error("SELECT new FROM t THEN_", "42703");
}

fn check_changes(db: &mut Session) {
    db.expect("CREATE TABLE back AS SELECT * FROM t THEN_; SELECT count(gone) FROM back", "2500");
    db.expect(
        "INSERT INTO t SELECT id, v FROM t THEN_ WHERE id <= 3 ON CONFLICT (id) DO NOTHING RETURNING id",
        "3",
    );
    db.expect("UPDATE t SET v = o.v FROM t THEN_ o WHERE o.id = t.id AND t.id = 2 RETURNING t.v", "2");
    db.run("MERGE INTO t USING t THEN_ o ON o.id = t.id WHEN NOT MATCHED AND o.id = 4 THEN INSERT VALUES (o.id, o.v)");
    db.expect("DELETE FROM t USING t THEN_ o WHERE o.id = t.id AND o.gone = 'g3' RETURNING t.id", "3");
    db.expect("SELECT id, t.v FROM t JOIN t THEN_ o USING (id) ORDER BY id FOR UPDATE", "1|-1\n2|2\n4|4");
}

fn check_refusals(db: &mut Session) {
    for (table, kind) in
        [("v", "views"), ("f", "foreign tables"), ("q", "sequences"), ("pg_temp.t", "temporary tables")]
    {
        db.expect_error(&format!("SELECT FROM {table} THEN_"), &format!("not supported for {kind}"));
    }
    db.expect_error("SELECT FROM mixed THEN_", "0A000 FOR SYSTEM_TIME AS OF with a foreign partition");
    db.expect_error("SELECT (SELECT xmin FROM emptied THEN_) FROM t", "0A000 system column \"xmin\"");
    let tables = (0..5).map(|n| format!("t THEN_::timestamptz + '{n} us' t{n}"));
    db.expect_error(
        &format!("SELECT FROM {}", Vec::from_iter(tables).join(", ")),
        "53400 a statement can read at most 4",
    );
    db.expect_error("CREATE TEMP TABLE t (); SELECT FROM t THEN_", "temporary tables");
    db.expect_error("WITH t AS (SELECT) SELECT FROM t THEN_", "WITH queries");
    db.expect_error("SELECT FROM t THEN_ o FOR UPDATE OF o", "0A000");
    db.expect_error("SELECT FROM t THEN_ TABLESAMPLE system (1)", "0A000");
    for definition in [
        "CREATE VIEW d AS SELECT FROM t THEN_",
        "CREATE MATERIALIZED VIEW d AS SELECT FROM t THEN_",
        "CREATE POLICY d ON t USING (EXISTS (SELECT FROM t THEN_))",
        "CREATE RULE d AS ON DELETE TO t DO ALSO SELECT FROM emptied THEN_",
        "CREATE FUNCTION d() RETURNS int RETURN (SELECT a FROM emptied THEN_)",
    ] {
        db.expect_error(definition, "0A000 FOR SYSTEM_TIME AS OF is not allowed in a stored definition");
    }
    for (moment, error) in [
        ("NULL", "22004"),
        ("'infinity'", "22008"),
        ("7", "42804"),
        ("(SELECT now())", "0A000"),
        ("max(now())", "42803"),
        ("generate_series(now(), now(), '1s')", "0A000"),
        ("other.time", "cannot refer to a column"),
        ("'2001-01-01'", "22023 2001-01-01 00:00:00.000000+00 cannot be restored; the archive covers 2"),
        ("now() + '1 day'", "22023"),
        ("now() + '1 day'", "the archive covers 2"),
    ] {
        db.expect_error(
            &format!("SELECT FROM (SELECT now() AS time) other, t FOR SYSTEM_TIME AS OF {moment}"),
            error,
        );
    }
    // PostgreSQL's statements with the same words keep their meanings.
    db.expect("SELECT substring('abc' FROM v FOR system_time) FROM t system_time, (SELECT 1) s(system_time) WHERE id = 2", "b");
    db.expect_error("SELECT FROM t FOR system_time", "42601 syntax error at or near \"system_time\"");
}

#[test]
fn conditions_use_the_indexes_of_the_past() {
    let home = DataDir::new("past-indexes");
    let (server, mut db) = start_with_past(&home, &[]);
    db.mark();
    db.run("CREATE DATABASE english TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en'");
    db.client = RawClient::open_session_in_database(server.port, "english");
    db.expect_error("SELECT FROM pg_class THEN_", "3D000 database \"english\" did not exist at 2");
    db.run(
        "CREATE EXTENSION citext; CREATE TYPE state AS ENUM ('new', 'old'); CREATE DOMAIN code AS varchar(9)",
    );
    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, code code UNIQUE, mail citext UNIQUE, state state, price numeric(9, 2) UNIQUE);
         INSERT INTO t SELECT n, 'c' || n, 'M' || n, CASE n WHEN 7 THEN state 'new' ELSE 'old' END, n
         FROM generate_series(1, 5000) n; CREATE INDEX ON t (state); ANALYZE t;
         CREATE TABLE wanted AS SELECT 7 AS id, 7::numeric(9, 2) AS price; ANALYZE wanted",
    );
    let moment = db.mark();
    db.run("DROP TABLE t; ALTER TYPE state ADD VALUE 'later'");
    db.run(
        "SET plan_cache_mode = force_generic_plan; PREPARE by_key AS SELECT id FROM t THEN_ WHERE id = $1",
    );
    let mut queries = vec!["EXECUTE by_key(7)".to_string()];
    queries.extend(
        [
            "WHERE id = 7",
            "WHERE id = (SELECT id FROM wanted)",
            "WHERE code = 'c7'",
            "WHERE code >= 'c7' AND code < 'c70'",
            "WHERE mail = 'm7'",
            "WHERE state = 'new'",
            "JOIN wanted USING (id)",
            "JOIN wanted USING (price)",
        ]
        .map(|rest| format!("SELECT t.id FROM t THEN_ {rest}")),
    );
    for query in &queries {
        db.expect(query, "7");
        let plan = db.run(&format!("EXPLAIN (ANALYZE, VERBOSE) {query}"));
        assert!(plan.contains(&format!("As Of: {moment}")) && plan.contains("WHERE"), "{plan}");
        // The estimate comes from the clone, where a scan of the table costs more than 100.
        let scan = plan.lines().find(|line| line.contains("Foreign Scan on public.t")).expect("a scan");
        let cost = scan.split_once("..").and_then(|(_, rest)| rest.split_once(' ')?.0.parse::<f64>().ok());
        assert!(cost.is_some_and(|cost| cost < 100.0) && scan.contains("rows=1 loops=1"), "{plan}");
    }
    db.expect("SELECT count(*) FROM t THEN_ WHERE state = 'later'", "0");
    db.expect("SELECT count(*) FROM t THEN_ WHERE (state = 'later') IS FALSE", "5000");

    // The clone runs this join. A timeout cancels it there, and the session goes on.
    let endless = "SELECT count(*) FROM t THEN_ a, t THEN_ b, t THEN_ c WHERE a.id + b.id + c.id = 0";
    assert!(db.run(&format!("EXPLAIN {endless}")).starts_with("Foreign Scan"));
    db.expect_error(&format!("SET LOCAL statement_timeout = '200ms'; {endless}"), "57014");
    db.expect(&queries[0], "7");
    let mut past = Session {
        client: RawClient::open_session_in_database(server.port, &format!("english@{moment}")),
        moment,
    };
    wait_until("the clone has no query", || {
        past.run("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'FOR SYSTEM_TIME AS OF'")
            == "0"
    });

    // The end of the clone's session fails the statement, and only the statement.
    db.run("BEGIN; DECLARE c CURSOR FOR SELECT id FROM t THEN_");
    past.run(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'FOR SYSTEM_TIME AS OF'",
    );
    db.expect_error("FETCH c", "08000 the statement's connection to the past was lost");
    db.expect(&format!("ROLLBACK; {}", queries[0]), "7");
}

#[test]
fn a_moment_from_before_a_major_upgrade_is_read_with_todays_functions() {
    let home = DataDir::new("past-upgrade");
    let (server, mut db) = start_with_past(&home, &[]);
    db.run("CREATE TABLE t AS SELECT generate_series(-1, 2) AS a");
    let moment = db.mark();
    db.run("DROP TABLE t");
    assert_eq!(server.stop(), Some(0));
    run_redoubt(&["upgrade-postgres", "--to", "18"], &home.0).expect("upgraded");
    let server = start(&home.0, &[]);
    let mut db = Session { moment, ..Session::open(server.port) };
    db.expect("SELECT a FROM t THEN_ WHERE erf(a) > 0 AND abs(a) = 1", "1");
    db.expect("SELECT any_value(a) FROM t THEN_ WHERE a = 2", "2");
    db.run("CREATE TABLE t (a int, b int GENERATED ALWAYS AS (a * 2) VIRTUAL); INSERT INTO t VALUES (3)");
    db.mark();
    db.expect("DROP TABLE t; SELECT * FROM t THEN_ WHERE b = 6", "3|6");
}

#[test]
fn a_cluster_without_an_archive_names_the_remedy() {
    let home = DataDir::new("past-unarchived");
    let server = Server::start_with(&home.0, unused_port(), &[]);
    Session::open(server.port)
        .expect_error("SELECT FROM pg_class FOR SYSTEM_TIME AS OF now()", "archive_mode");
}
