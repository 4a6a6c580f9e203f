//! Tests file-based extensions (in the cases that a comparison script cannot cover), `amcheck` during concurrent
//! writes, `auto_explain`, and `pg_cron` on a single server.

use super::extensions::{client_command, dump, run_ok};
use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};
use std::fs;
use std::time::{Duration, Instant};

fn start(name: &str, settings: &[&str]) -> Server {
    Server::start_with(&scratch_dir(name).join("data"), unused_port(), settings)
}

#[track_caller]
fn assert_fails_with(server: &Server, sql: &str, words: &str) {
    let error = server.try_psql(sql).expect_err(sql);
    assert!(error.contains(words), "{error}");
}

#[track_caller]
fn wait_for_result(server: &Server, sql: &str, expect: &str) {
    let begun = Instant::now();
    while server.psql(sql) != expect {
        assert!(begun.elapsed() < Duration::from_secs(90), "{sql}: {}", server.psql(sql));
        std::thread::park_timeout(Duration::from_millis(100));
    }
}

#[test]
fn a_dump_includes_user_additions_to_an_extension() {
    let path =
        format!("-credoubt.extension_path={}", project_path("conformance/scripts/extension_files").display());
    let server = start("extension-dump", &[&path]);
    server.psql("CREATE EXTENSION shop CASCADE; INSERT INTO shop.rates (weight) VALUES (100)");
    server.psql("GRANT INSERT ON shop.rates TO pg_monitor");
    // An installed extension no longer needs its files.
    let dumped = dump(&Server::start(&server.kill()));
    assert_eq!(
        ["\nGRANT ", "\nREVOKE ", "\nCREATE TABLE"].map(|it| dumped.matches(it).count()),
        [1, 0, 0],
        "{dumped}"
    );
    let restored = start("extension-restore", &[&path]);
    let file = restored.dir.with_extension("sql");
    fs::write(&file, &dumped).expect("writable");
    run_ok(restored.psql_command().args(["-v", "ON_ERROR_STOP=1", "-f"]).arg(file));
    assert_eq!(dump(&restored), dumped);
    assert_eq!(restored.psql("SELECT shop.total(), nextval('shop.rates_id_seq')"), "120|3");
}

#[test]
fn invalid_extension_files_are_reported_and_not_listed() {
    let server = start("extension-faults", &["-credoubt.extension_path=absent:own"]);
    let home = server.dir.join("own");
    fs::create_dir(&home).expect("writable");
    let cases: [(&str, &[u8], &str); 7] = [
        ("colour = red", b"", "unrecognized parameter \"colour\""),
        ("trusted = perhaps", b"", "requires a Boolean value"),
        ("comment = 'open", b"", "line 2"),
        ("include 'absent'", b"", "could not open configuration file"),
        ("include 'x.control'", b"", "maximum nesting depth"),
        ("", b"SELECT '\xff'", "invalid byte sequence"),
        (
            "module_pathname = '$libdir/x'",
            b"CREATE FUNCTION f() RETURNS int AS 'MODULE_PATHNAME'",
            "shared library",
        ),
    ];
    let write = |control: &str, script: &[u8]| {
        fs::write(home.join("x.control"), format!("default_version = 1\n{control}")).expect("writable");
        fs::write(home.join("x--1.sql"), script).expect("writable");
    };
    for (control, script, words) in cases {
        write(control, script);
        assert_fails_with(&server, "CREATE EXTENSION x", words);
        assert_eq!(
            server.psql("SELECT name FROM pg_available_extensions WHERE name IN ('x', 'ltree')"),
            "ltree"
        );
    }
    write("", b"SELECT 1;\nSELECT\nnothing;");
    assert_fails_with(&server, "CREATE EXTENSION x", "\"x--1.sql\", near line 3");
    fs::write(home.join("common.conf"), "encoding = latin1").expect("writable");
    write(
        "include_if_exists 'absent'\ninclude_dir '.'",
        b"CREATE VIEW v AS SELECT '\xe9', '@extschema@' s; CREATE TEMP TABLE t ()",
    );
    assert_fails_with(
        &server,
        "CREATE SCHEMA \"a'b\"; CREATE EXTENSION x SCHEMA \"a'b\"",
        "invalid character",
    );
    server.psql("CREATE EXTENSION x; DISCARD TEMP");
    assert_eq!(server.psql("TABLE v"), "é|public");
}

#[test]
fn amcheck_finds_no_errors_during_writes_or_in_the_catalogs() {
    const CHECK_QUERY: &str =
        "SELECT bt_index_parent_check('by_key', true, true); SELECT * FROM verify_heapam('t', false, true)";
    let server = start("amcheck", &[]);
    server.psql("CREATE EXTENSION amcheck; CREATE TABLE t (id serial, key text, n int, long text)");
    server.psql("CREATE INDEX by_key ON t (key DESC) INCLUDE (id)");
    let round = [
        "INSERT INTO t (key, long) SELECT lpad(g::text, 900), repeat('x', g / 190 * 9000) FROM generate_series(1, 200) g",
        "UPDATE t SET n = 1 WHERE id % 3 = 0",
        "DELETE FROM t WHERE id % 199 > 0",
        "VACUUM t",
    ];
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            run_ok(server.psql_command().args(round.repeat(10).iter().flat_map(|sql| ["-c", sql])))
        });
        while !writer.is_finished() {
            assert_eq!(server.psql(&[CHECK_QUERY; 5].join(";")).trim(), "");
        }
    });
    server.psql("SELECT bt_index_parent_check(indexrelid, true) FROM pg_index");
    assert_eq!(server.psql("SELECT relname, v FROM pg_class, verify_heapam(oid, false, true) v WHERE relkind IN ('r', 't', 'S')"), "");
}

#[test]
fn slow_statements_have_their_plans_logged() {
    let server = start("auto-explain", &["-cauto_explain.log_min_duration=0"]);
    server.psql("CREATE TABLE t AS SELECT generate_series(1, 3) n");
    server.psql("CREATE FUNCTION s() RETURNS int LANGUAGE sql AS 'SELECT max(n) FROM t'");
    server.psql(
        "CREATE FUNCTION p() RETURNS void LANGUAGE plpgsql AS 'BEGIN UPDATE t SET n = n WHERE n = 1; END'",
    );
    assert!(!Server::read_log(&server.dir).contains("plan:"));
    let unprivileged = "SET ROLE pg_monitor; SET auto_explain.log_analyze = on";
    server.psql(unprivileged);
    assert_fails_with(&server, &format!("LOAD 'auto_explain'; {unprivileged}"), "permission denied");
    let plans = |setting: &str, sql: &str| {
        let (before, set) =
            (Server::read_log(&server.dir).len(), format!("LOAD 'auto_explain'; SET auto_explain.{setting}"));
        run_ok(server.psql_command().args(["-c", &set, "-c", sql]));
        Vec::from_iter(
            Server::read_log(&server.dir)[before..].split(" ms  plan:\n\t").skip(1).map(String::from),
        )
    };
    for (setting, sql, count, words) in [
        ("sample_rate = 1", "TABLE t", 1, "Query Text: TABLE t\n\tSeq Scan on t  (cost="),
        ("sample_rate = 0", "TABLE t", 0, ""),
        ("log_min_duration = '1h'", "TABLE t", 0, ""),
        ("log_min_duration = 5", "SELECT pg_sleep(0.01)", 1, "Result"),
        ("log_analyze = on", "CREATE TABLE u AS TABLE t", 1, "rows=3 loops=1"),
        ("log_verbose = on", "COPY (TABLE t) TO STDOUT", 1, "Output: n"),
        ("log_format = json", "TABLE t", 1, "{\n\t  \"Query Text\": \"TABLE t\",\n\t  \"Plan\": {"),
        ("log_nested_statements = off", "SELECT s(), p()", 1, "Result"),
        ("log_nested_statements = on", "SELECT s(), p()", 3, "Query Text: UPDATE t"),
    ] {
        let found = plans(setting, sql);
        assert!(found.len() == count && found.concat().contains(words), "{setting}: {found:?}");
    }
    server.psql("ALTER ROLE postgres SET session_preload_libraries = auto_explain");
    let file = server.dir.with_extension("sql");
    fs::write(&file, "SELECT n FROM t WHERE n = :client_id;\n").expect("writable");
    run_ok(
        client_command(redoubt_conformance::pgbench_path(), &server)
            .args(["-nt2", "-Mprepared", "-f"])
            .arg(file),
    );
    assert_eq!(Server::read_log(&server.dir).matches("Query Text: SELECT n FROM t WHERE n = $1").count(), 2);
}

#[test]
fn cron_jobs_run_as_and_belong_to_the_role_that_scheduled_them() {
    let server = start("cron", &["-cshared_preload_libraries=pg_stat_statements, pg_cron"]);
    server.psql("CREATE DATABASE other");
    server.psql(
        "CREATE EXTENSION pg_cron; CREATE USER ann; GRANT USAGE ON SCHEMA cron TO ann; CREATE TABLE t ()",
    );
    server.psql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA cron TO ann");
    server.psql(
        "SELECT cron.schedule('tidy', '1 second', 'VACUUM t'), cron.schedule('1 second', 'SELECT pg_sleep(1000)'),
            cron.schedule_in_database('away', '1 second', 'TABLE t', 'other'),
            cron.schedule_in_database('off', '1 second', 'SELECT', 'other', active => false);
         SET ROLE ann; SELECT cron.schedule('tidy', '0 0 30 2 *', ''), cron.schedule('tidy', '1 second', 'TABLE t')",
    );
    let runs = "SELECT DISTINCT ON (jobid) jobid, status, return_message FROM cron.job_run_details ORDER BY jobid, runid";
    let expect = "1|succeeded|VACUUM\n2|running|\n3|failed|ERROR:  relation \"t\" does not exist\n\
                  5|failed|ERROR:  permission denied for table t";
    wait_for_result(&server, runs, expect);
    assert_eq!(
        server.psql("SET ROLE ann; SELECT jobid FROM cron.job UNION SELECT jobid FROM cron.job_run_details"),
        "5"
    );
    for (sql, words) in [
        ("SELECT cron.unschedule(1)", "could not find valid entry"),
        ("SELECT cron.alter_job(1, command => '')", "you don't own it"),
        ("SELECT cron.alter_job(5, username => 'postgres')", "must be superuser"),
        ("SELECT cron.schedule_in_database('x', '@daily', '', 'other', 'postgres')", "must be superuser"),
        ("UPDATE cron.job SET username = 'postgres'", "permission denied"),
        ("SELECT cron.schedule('soon', '')", "invalid schedule"),
    ] {
        assert_fails_with(&server, &format!("SET ROLE ann; {sql}"), words);
    }
    server.psql("SELECT cron.unschedule(2), cron.unschedule('away'), cron.alter_job(4, active => true)");
    wait_for_result(&server, "SELECT status FROM cron.job_run_details WHERE jobid = 2", "failed");
    wait_for_result(&server, "SELECT min(return_message) FROM cron.job_run_details WHERE jobid = 4", "1 row");
    assert!(dump(&server).contains("1\t1 second\tVACUUM t\tlocalhost"));
}

/// Checks that a new writer skips scheduled job runs that are long overdue. The `cron` tables are set up as a restore
/// to a much earlier point in time would leave them.
#[test]
fn a_new_writer_skips_scheduled_runs_that_are_long_overdue() {
    let server = start("cron-past", &[]);
    server.psql(
        "CREATE EXTENSION pg_cron;
         INSERT INTO cron.job (schedule, command)
            VALUES ('0 0 1 ' || extract(month FROM now() + '6 months') || ' *', 'SELECT'), ('1 second', 'SELECT');
         INSERT INTO cron.job_progress SELECT jobid, schedule, now() - interval '3 years' / jobid ^ 2 FROM cron.job",
    );
    let settings = ["-cshared_preload_libraries=pg_cron", "-ccron.max_running_jobs=1"];
    let server = Server::start_with(&server.kill(), unused_port(), &settings);
    wait_for_result(&server, "SELECT max(jobid) FROM cron.job_run_details", "2");
    assert_eq!(server.psql("SELECT min(jobid) FROM cron.job_run_details"), "2");
}

#[test]
fn reading_machine_settings_requires_a_privilege() {
    let server = start("hidden-settings", &["--postgres-version=18"]);
    server.psql("CREATE ROLE plain; CREATE ROLE monitor IN ROLE pg_read_all_settings");
    for name in ["redoubt.archive_location", "redoubt.tsearch_data", "ssl_tls13_ciphers"] {
        assert_fails_with(&server, &format!("SET ROLE plain; SHOW {name}"), "pg_read_all_settings");
        let listed = |role| {
            server.psql(&format!("SET ROLE {role}; SELECT count(*) FROM pg_settings WHERE name = '{name}'"))
        };
        assert_eq!(["plain", "monitor"].map(listed), ["0", "1"], "{name}");
    }
}
