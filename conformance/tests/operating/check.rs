//! Tests that `redoubt ctl check` finds each kind of corruption, that its suggested statements repair it, and that a
//! healthy database under load passes.

use super::{assert_contains, run_ctl, start, wait, wait_for_rows};
use redoubt_conformance::{PsqlSession, Server, redoubt_binary, scratch_dir, unused_port};
use serde_json::Value;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

/// The name and definition of each index on `t`.
const INDEXES: [(&str, &str); 10] = [
    ("btree", "btree (f(n)) INCLUDE (id)"),
    ("long", "btree ((repeat('k', CASE WHEN id < 9 THEN 3000 ELSE 1 END) || f(n)))"),
    ("hash", "hash (f(n))"),
    ("gin", "gin ((ARRAY[f(n), -1]))"),
    ("gist", "gist (point(f(n), 0)) INCLUDE (id)"),
    ("spgist", "spgist (int4range(f(n), f(n) + 1))"),
    ("brin", "brin (f(n)) WITH (pages_per_range = 1)"),
    ("bloom", "bloom (f(n))"),
    (
        "hnsw",
        "hnsw ((nullif(ARRAY[f(n)], '{NULL}')::vector(1)) vector_l2_ops) WITH (m = 2, ef_construction = 4)",
    ),
    ("ivfflat", "ivfflat ((nullif(ARRAY[f(n)], '{NULL}')::vector(1)) vector_l2_ops) WITH (lists = 3)"),
];

fn start_version(version: &str) -> Server {
    Server::start_with(&scratch_dir("check").join("data"), unused_port(), &["--postgres-version", version])
}

/// Defines the SQL function `f` and declares it immutable. Redefining it with another `result` corrupts the objects
/// that are built on it.
fn define_immutable_function(server: &Server, result: &str) {
    server.psql(&format!(
        "CREATE OR REPLACE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN {result}; END$$"
    ));
}

fn create_indexed_table(server: &Server, predicate: &str) {
    define_immutable_function(server, "n");
    server.psql(
        "CREATE EXTENSION vector; CREATE EXTENSION bloom; CREATE TABLE t (id int PRIMARY KEY, n int, other int);
         INSERT INTO t SELECT n, nullif(n, 300) FROM generate_series(1, 300) n",
    );
    server.psql(
        &INDEXES.map(|(name, how)| format!("CREATE INDEX {name} ON t USING {how} {predicate};")).concat(),
    );
}

fn check_command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(redoubt_binary());
    command.args(["--detailed-exit-codes", "ctl", "check", "--json", "-d", "postgres", "-D"]);
    command.arg(&server.dir).args(arguments);
    command
}

#[track_caller]
fn run_check(server: &Server, arguments: &[&str], exit_code: i32) -> Value {
    let output = check_command(server, arguments).output().expect("the binary starts");
    assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Returns `name: problem` for each finding, without the examples.
fn summarize_findings(findings: &Value) -> Vec<String> {
    let line = |finding: &Value| {
        let problems = finding["problem"].as_str().expect("a text").split("; ");
        let counts = Vec::from_iter(problems.filter_map(|problem| problem.split(", at ").next())).join("; ");
        format!("{}: {counts}", finding["name"].as_str().or(finding["table"].as_str()).expect("a name"))
    };
    findings.as_array().expect("a list").iter().map(line).collect()
}

/// Checks that exactly the expected corruption is found in `t`, runs the suggested repairs, and checks that none
/// remains.
#[track_caller]
fn find_and_repair(server: &Server, expected: &[impl AsRef<str>]) {
    let found = run_check(server, &["-t", "t"], 16);
    assert_eq!(
        summarize_findings(&found["damaged"]),
        Vec::from_iter(expected.iter().map(AsRef::as_ref)),
        "{found:#}"
    );
    for finding in found["damaged"].as_array().expect("a list") {
        server.psql(finding["repair"].as_str().expect("a statement"));
    }
    run_check(server, &["-t", "t"], 0);
}

#[test]
fn missing_and_wrong_index_entries_are_found_for_every_index_method() {
    let server = start(&[]);
    create_indexed_table(&server, "WHERE f(n) IS DISTINCT FROM 0");
    server.psql(
        "ALTER INDEX bloom SET (length = 160); ALTER INDEX brin SET (pages_per_range = 2);
         UPDATE t SET n = n + 1 WHERE id > 290; UPDATE t SET other = 1 WHERE id > 280",
    );
    assert_eq!(run_check(&server, &["-t", "t"], 0)["checked"]["indexes"], 11);
    let (missing, wrong) = ("rows missing from the index: 1", "rows indexed under a wrong key: 1");
    // A row leaves the index predicate, enters it, and gets another key. A BRIN summary may cover more values than
    // exist.
    for (key, problem, of_brin) in [
        (0, wrong, None),
        (5000, missing, Some(missing)),
        (9000, &format!("{missing}; {wrong}"), Some(missing)),
    ] {
        define_immutable_function(&server, &format!("CASE n WHEN 7 THEN {key} ELSE n END"));
        let line = |name| Some(format!("{name}: {}", if name == "brin" { of_brin? } else { problem }));
        find_and_repair(&server, &Vec::from_iter(INDEXES.iter().filter_map(|(name, _)| line(*name))));
    }
}

#[test]
fn repair_sql_has_the_same_effect_under_any_session_settings() {
    let server = start(&[]);
    server.psql("CREATE SCHEMA other; CREATE FUNCTION other.cardinality(int[]) RETURNS int RETURN 0");
    server.psql(
        "CREATE FUNCTION shown(n int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN to_timestamp(n); END$$",
    );
    for (condition, setting) in [
        (r"n::text ~ '^\d+$'", "standard_conforming_strings=off"),
        (r"length('\x00'::bytea) = 1", "standard_conforming_strings=off"),
        ("length('é''\"\t😀') = 5", "client_encoding=LATIN1"),
        ("('{NULL}'::text[])[1] IS NULL", "array_nulls=off"),
        ("cardinality(ARRAY[n]) = 1", "search_path=other"),
        ("shown(n) LIKE '1970%'", "TimeZone=America/Lima"),
        ("shown(n) LIKE '1970%'", "DateStyle=German"),
    ] {
        define_immutable_function(&server, "n");
        server.psql(&format!(
r#"DROP TABLE IF EXISTS t; CREATE TABLE t (n int, "it's" int, CHECK ("it's" IS NULL AND f(n) > 0 AND {condition}));
            INSERT INTO t SELECT generate_series(1, 5)"#));
        define_immutable_function(&server, "n - 1");
        let found = run_check(&server, &["-t", "t"], 16);
        let repair = found["damaged"][0]["repair"].as_str().expect("a statement");
        let set = format!("SET {}'", setting.replace('=', " = '"));
        let output = server.psql_command().args(["-c", &set, "-c", repair]).output();
        assert_eq!(server.psql("SELECT count(*) FROM t"), "4", "{setting}: {repair}: {output:?}");
    }
}

#[test]
fn the_repair_statement_deletes_only_rows_reported_as_damaged() {
    let server = start(&[]);
    server.psql(
        "CREATE SCHEMA own; CREATE FUNCTION own.near(a int, b int) RETURNS bool IMMUTABLE RETURN abs(a - b) = 100;
         CREATE OPERATOR own.= (LEFTARG = int, RIGHTARG = int, FUNCTION = own.near)",
    );
    let fill = |definition: &str, damaged: &str| {
        define_immutable_function(&server, "n");
        server.psql(&format!(
            "DROP TABLE IF EXISTS t CASCADE; CREATE TABLE t (n int PRIMARY KEY, m int); SET search_path = own, pg_catalog, public;
             INSERT INTO t SELECT n, n FROM generate_series(1, 5) n; {definition}"
        ));
        define_immutable_function(&server, &format!("CASE n WHEN 2 THEN {damaged} ELSE n END"));
    };
    let repair = || {
        run_check(&server, &["-t", "t"], 16)["damaged"][0]["repair"].as_str().expect("a statement").to_owned()
    };
    let left = || server.psql("SELECT array_agg(n ORDER BY n) FROM t");
    for (definition, damaged) in [
        ("ALTER TABLE t ADD CHECK (f(n) IS DISTINCT FROM m)", "102"),
        ("ALTER TABLE t ADD CHECK (nullif(f(n), m) IS NOT NULL)", "102"),
        ("ALTER TABLE t ADD CHECK (CASE f(n) WHEN m THEN false ELSE true END)", "102"),
        ("CREATE UNIQUE INDEX ON t (nullif(f(n), m)) NULLS NOT DISTINCT", "1"),
    ] {
        fill(definition, damaged);
        server.psql(&repair());
        assert_eq!(left(), "{1,3,4,5}", "{definition}");
    }

    // The function changes again, and the rows get new TIDs.
    let positive = "ALTER TABLE t ADD CHECK (f(n) > 0)";
    for (meanwhile, expected) in [("", "{1,3,4,5}"), ("DELETE FROM t WHERE n = 1", "{2,3,4,5}")] {
        fill(positive, "0");
        let statement = repair();
        define_immutable_function(&server, "0");
        if !meanwhile.is_empty() {
            server.psql(meanwhile);
            server.psql("VACUUM FULL t");
        }
        server.psql(&statement);
        assert_eq!(left(), expected);
    }

    fill(
        &format!(
            "{positive}; UPDATE t SET m = 2 WHERE n > 4; RESET search_path; ALTER TABLE t ADD FOREIGN KEY (m) REFERENCES t ON DELETE CASCADE"
        ),
        "0",
    );
    server.psql(&repair());
    assert_eq!(left(), "{1,3,4,5}");
    find_and_repair(&server, &["t_m_fkey: rows whose key is not in public.t: 1"]);
}

#[test]
fn check_finds_stale_index_values_and_not_null_violations() {
    let server = start_version("18");
    define_immutable_function(&server, "1");
    // 2.0 and 2.00 have the same key, so an index entry also stores the value.
    server.psql(
        r#"CREATE TABLE t AS SELECT n, nullif(n, 3) AS "A b" FROM generate_series(1, 5) n;
        CREATE INDEX i ON t (round(n, f(n))); ALTER TABLE t ADD CONSTRAINT given NOT NULL "A b" NOT VALID"#,
    );
    run_check(&server, &["-t", "t"], 0);
    server.psql("UPDATE pg_constraint SET convalidated = true WHERE conname = 'given'");
    define_immutable_function(&server, "CASE n WHEN 2 THEN 2 ELSE 1 END");
    let expected =
        ["i: rows whose entry holds other values: 1", "public.t: rows with NULL in column \"A b\": 1"];
    find_and_repair(&server, &expected);
}

#[test]
fn violated_constraints_are_found_and_repaired() {
    for version in ["15", "18"] {
        let server = start_version(version);
        define_immutable_function(&server, "n");
        server.psql(
            r#"CREATE TABLE t (n int CONSTRAINT positive CHECK (f(n) > 0 AND tableoid <> 0), "A b" text) PARTITION BY RANGE (f(n));
            CREATE TABLE low PARTITION OF t FOR VALUES FROM (MINVALUE) TO (100); CREATE TABLE rest PARTITION OF t DEFAULT;
            CREATE UNIQUE INDEX "Once" ON rest (f(n)) NULLS NOT DISTINCT WHERE n < 200;
            ALTER TABLE rest ADD CONSTRAINT apart EXCLUDE USING gist (int4range(f(n), f(n) + 2) WITH &&) WHERE (n >= 200);
            INSERT INTO t SELECT n, n FROM unnest('{1,2,4,101,102,103,104,200,210,220}'::int[]) n"#,
        );
        // Neither of the two conflicting rows is in the index.
        define_immutable_function(
            &server,
            "CASE n WHEN 1 THEN -1 WHEN 2 THEN 150 WHEN 102 THEN 101 WHEN 103 THEN NULL WHEN 104 THEN NULL
             WHEN 210 THEN 500 WHEN 220 THEN 501 ELSE n END",
        );
        let expected = [
            "\"Once\": rows that repeat a unique key: 2",
            "\"Once\": rows missing from the index: 3; rows indexed under a wrong key: 3",
            "apart: rows that violate its exclusion constraint: 1",
            "apart: rows missing from the index: 2; rows indexed under a wrong key: 2",
            "public.low: rows outside its bounds: 1",
            "positive: rows that violate it: 1",
        ];
        find_and_repair(&server, &expected);
        assert_eq!(server.psql("SELECT array_agg(n ORDER BY n) FROM t"), "{2,4,101,103,200,210}");
        define_immutable_function(
            &server,
            "CASE n WHEN 2 THEN 150 WHEN 103 THEN NULL WHEN 210 THEN 201 ELSE n END",
        );
        find_and_repair(&server, &[expected[2], &expected[3].replace('2', "1")]);
        run_check(&server, &[], 0);
    }
}

#[test]
fn foreign_key_orphans_are_found_regardless_of_the_table_owners_privileges() {
    let server = start_version("18");
    server.psql(
        "CREATE SCHEMA closed; CREATE ROLE keeper; CREATE EXTENSION btree_gist;
         CREATE TABLE closed.p (a int8, b int, PRIMARY KEY (a, b)) PARTITION BY LIST (a);
         CREATE TABLE closed.p1 PARTITION OF closed.p DEFAULT;
         CREATE TABLE spans (a int, during int4range, PRIMARY KEY (a, during WITHOUT OVERLAPS));
         CREATE TABLE t (id int, a int, b int, during int4range, inverse int GENERATED ALWAYS AS (-id) NOT NULL,
             CONSTRAINT pair FOREIGN KEY (a, b) REFERENCES closed.p MATCH FULL ON DELETE SET NULL,
             CONSTRAINT period FOREIGN KEY (a, PERIOD during) REFERENCES spans) PARTITION BY LIST (id);
         CREATE TABLE t1 PARTITION OF t DEFAULT;
         ALTER TABLE t OWNER TO keeper, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
         INSERT INTO closed.p VALUES (1, 1); INSERT INTO spans VALUES (1, '[1,5)'), (1, '[5,9)');
         INSERT INTO t VALUES (1, 1, 1, '[2,8)'), (2, NULL, NULL, NULL);
         SET session_replication_role = replica;
         INSERT INTO t VALUES (3, 1, 2, NULL), (4, 1, NULL, NULL), (5, 1, 1, '[8,10)')",
    );
    assert_contains(
        &run_ctl(&server, "check -d postgres -t t1"),
        "DAMAGED: foreign key pair of public.t1 in database postgres: \
         rows whose key is not in closed.p: 2, at (a, b) = (1, 2), (1, null)\nBEGIN;",
    );
    let expected =
        ["pair: rows whose key is not in closed.p: 2", "period: rows whose key is not in public.spans: 1"];
    find_and_repair(&server, &expected);
    assert_eq!(server.psql("SELECT id, a FROM t ORDER BY 1"), "1|1\n2|\n3|\n4|");
}

#[test]
fn object_owners_can_neither_influence_nor_abort_the_check() {
    let server = start(&[]);
    define_immutable_function(&server, "length(n::text)");
    server.psql(
        "CREATE FUNCTION stop() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN true; END';
         CREATE TABLE t (n int CONSTRAINT a CHECK (stop()) CHECK (f(n) = 1), at timestamptz CONSTRAINT coming CHECK (at >= now()));
         INSERT INTO t VALUES (1, now());
         CREATE OR REPLACE FUNCTION stop() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE query_canceled; END';
         CREATE FUNCTION length(text) RETURNS int RETURN 0; ALTER DATABASE postgres SET search_path = public, pg_catalog",
    );
    let found = run_check(&server, &["-t", "t"], 1);
    assert_eq!(summarize_findings(&found["unchecked"]), ["a: query_canceled"]);
    assert_eq!(
        summarize_findings(&found["skipped"]),
        ["coming: rows violate it now, but it is not immutable"]
    );
}

#[test]
fn unchecked_objects_are_reported() {
    let server = start(&[]);
    define_immutable_function(&server, "n");
    server.psql(
        "CREATE ROLE keeper; CREATE TABLE t AS SELECT 1 AS n; CREATE INDEX i ON t (f(n));
         ALTER TABLE t OWNER TO keeper, ADD CONSTRAINT later CHECK (n < 0) NOT VALID",
    );
    assert_eq!(
        summarize_findings(&run_check(&server, &["-t", "t"], 0)["skipped"]),
        ["later: it is not valid"]
    );
    define_immutable_function(&server, "current_user::text::int");
    let unchecked = |arguments: &[&str]| summarize_findings(&run_check(&server, arguments, 1)["unchecked"]);
    assert_eq!(unchecked(&["-t", "t"]), ["i: invalid input syntax for type integer: \"keeper\""]);
    assert_contains(&run_ctl(&server, "check -d nowhere"), "database \"nowhere\" does not exist");
    assert_contains(&run_ctl(&server, "check -d postgres -t i"), "\"i\" is not a table");

    let mut dropper = PsqlSession::start(&server);
    assert_eq!(dropper.run("BEGIN; DROP TABLE t;"), "00000");
    assert_eq!(
        unchecked(&["-t", "t", "--lock-timeout=1"]),
        ["public.t: canceling statement due to lock timeout"]
    );
    let checks = "pg_stat_activity WHERE application_name = 'redoubt ctl check'";
    let waiting = || {
        let child = check_command(&server, &["-t", "t", "--lock-timeout=0"]).stdout(Stdio::piped()).spawn();
        wait_for_rows(&server, &format!("{checks} AND wait_event_type = 'Lock'"));
        child.expect("the binary starts")
    };
    let mut abandoned = waiting();
    abandoned.kill().and_then(|()| abandoned.wait()).expect("it ends");
    wait(|| server.psql(&format!("SELECT count(*) FROM {checks}")) == "0");
    let mut cancelled = waiting();
    server.psql(&format!("SELECT pg_cancel_backend(pid) FROM {checks}"));
    assert_eq!(cancelled.wait().expect("it ends").code(), Some(1));
    let overtaken = waiting();
    dropper.run("COMMIT;");
    let output = overtaken.wait_with_output().expect("it ends");
    assert!(output.status.success());
    assert_contains(&String::from_utf8_lossy(&output.stdout), "it was dropped or replaced during the check");
}

#[test]
fn concurrent_writes_vacuum_and_migrations_cause_no_false_alarm() {
    const CHANGES: &[&str] = &[
        "UPDATE t SET n = random() * 1000 WHERE id % 30 = (SELECT (random() * 29)::int);",
        "UPDATE t SET other = random() * 1000 WHERE id % 7 = 0;",
        "BEGIN; INSERT INTO t SELECT -n, n FROM generate_series(1, 9) n; ROLLBACK;",
        "BEGIN; DELETE FROM t WHERE id = 5; INSERT INTO t VALUES (5, 5); INSERT INTO child VALUES (5, '[5,6)'); COMMIT;",
    ];
    const MIGRATIONS: [&str; 8] = [
        "VACUUM t;",
        "CREATE UNIQUE INDEX CONCURRENTLY extra ON t (id, other);",
        "REINDEX INDEX CONCURRENTLY gist;",
        "VACUUM FULL child;",
        "DROP INDEX CONCURRENTLY extra;",
        "REINDEX INDEX gin;",
        "ALTER TABLE child ALTER id TYPE int8;",
        "VACUUM FULL t;",
    ];
    let server = start(&["deadlock_timeout=50"]);
    create_indexed_table(&server, "");
    server.psql(
        "CREATE TABLE child (id int REFERENCES t ON DELETE CASCADE, span int4range, EXCLUDE USING gist (span WITH &&));
         INSERT INTO child SELECT id, int4range(id, id + 1) FROM t",
    );
    let is_over = AtomicBool::new(false);
    let run = |session: &mut PsqlSession, sql: &str| {
        let state = session.run(sql);
        // A migration and a writer may deadlock.
        assert!(["00000", "40P01"].contains(&&*state), "{sql}: {state}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut session = PsqlSession::start(&server);
            let changes = CHANGES.iter().cycle().take_while(|_| !is_over.load(Ordering::SeqCst));
            changes.for_each(|sql| run(&mut session, sql));
        });
        let checks = scope.spawn(|| {
            for sql in MIGRATIONS {
                let migration = scope.spawn(|| run(&mut PsqlSession::start(&server), sql));
                run_check(&server, &["-t", "t", "-t", "child"], 0);
                migration.join().expect("the migration succeeds");
            }
        });
        let checked = checks.join();
        is_over.store(true, Ordering::SeqCst);
        checked.expect("no alarm");
    });
}
