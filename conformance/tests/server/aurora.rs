//! Tests the functions, settings and roles that tools for Aurora and RDS expect (`docs/migrating.md`).

mod roles;

use redoubt_conformance::{Server, scratch_dir, unused_port};

const MAJOR_VERSIONS: [u32; 2] = [15, 18];

fn start(version: u32, settings: &[&str]) -> Server {
    let version = format!("--postgres-version={version}");
    Server::start_with(&scratch_dir("aurora").join("data"), unused_port(), &[&[&*version], settings].concat())
}

/// Runs statements in one session. Each comes with its expected output, or with the SQLSTATE of its expected error.
#[track_caller]
fn check_statements(server: &Server, user: &str, cases: &[(&str, &str)]) {
    let mut psql = server.psql_command();
    psql.args(["-Atq", "-U", user]);
    for (sql, _) in cases {
        psql.args(["-c", sql, "-c", "\\echo :SQLSTATE END"]);
    }
    let output = psql.output().expect("psql is installed");
    let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let answers = Vec::from_iter(
        printed.split_terminator(" END\n").map(|answer| answer.trim_end_matches("00000").trim()),
    );
    let wrong =
        Vec::from_iter(cases.iter().zip(&answers).filter(|((_, expected), answer)| expected != *answer));
    assert!(wrong.is_empty() && answers.len() == cases.len(), "{wrong:#?}\n{errors}");
}

#[rustfmt::skip]
const MONITORING_CASES: &[(&str, &str)] = &[
    ("SELECT name FROM pg_available_extension_versions WHERE name ~ 'aurora'", "aurora_stat_utils"),
    ("SELECT aurora_version() = n / 10000 || '.' || n % 100 || '.0', version() ~ 'Redoubt'
      FROM CAST(current_setting('server_version_num') AS int) n", "t|t"),
    ("SELECT server_id, session_id, aws_region, durable_lsn > 0, visibility_lag_in_msec FROM aurora_global_db_instance_status()",
     "instance-1|MASTER_SESSION_ID||t|"),
    ("SELECT highest_lsn_written > 0, rpo_lag_in_msec, last_lag_calculation_time = 'epoch' FROM aurora_global_db_status()", "t|-1|t"),
    (r#"SELECT "Result data type", "Type", "Volatility" FROM aurora_list_builtins() WHERE "Name" = 'aurora_version'"#, "text|func|stable"),
    (r#"SELECT proname FROM pg_proc WHERE proname ~ '^aurora_' AND oid < 16384 EXCEPT SELECT "Name" FROM aurora_list_builtins()"#, ""),
    ("SELECT count(*) FROM pg_database, pg_control_checkpoint() WHERE datname = 'postgres' AND datminmxid = next_multixact_id", "1"),
    ("SELECT current_read_lsn = durable_lsn, pending_read_ios FROM aurora_replica_status()", "t|"),
    ("SELECT usename, state, plan_id FROM aurora_stat_activity() WHERE pid = pg_backend_pid()", "agent|active|"),
    ("SELECT xact_commit > 0, storage_blks_read FROM aurora_stat_database() WHERE datname = 'postgres'", "t|"),
    ("SELECT aurora_stat_dml_activity(1), aurora_stat_get_db_commit_latency(1)", "(,,,,,,,)|"),
    ("SELECT name, cache_hit FROM aurora_stat_logical_wal_cache()", "changes|"),
    ("SELECT pg_sleep(0.01) FROM generate_series(1, 2)", ""),
    ("SELECT calls, rows, max_exec_peakmem FROM aurora_stat_statements(true) WHERE query ~ '^SELECT pg_sleep'", "1|2|"),
    ("SELECT DISTINCT query FROM aurora_stat_statements(true) WHERE userid = 10", "<insufficient privilege>"),
    ("SET lock_timeout = 30; SELECT pg_advisory_lock(1)", "55P03"),
    ("SELECT type_name, waits, wait_time > 10000
      FROM aurora_stat_system_waits() NATURAL JOIN aurora_stat_wait_event() NATURAL JOIN aurora_stat_wait_type()
      WHERE event_name IN ('advisory', 'PgSleep', 'QuorumCommit') ORDER BY 1", "IO||\nLock|1|t\nTimeout|2|t"),
    ("SELECT waits, wait_time > 900 FROM aurora_wait_report(1) WHERE event_name = 'PgSleep'", "1|t"),
    ("SHOW wal_level; SELECT setting FROM pg_settings WHERE name = 'rds.logical_replication'", "logical\non"),
];

#[rustfmt::skip]
const USER_FUNCTION_CASES: &[(&str, &str)] = &[
    ("CREATE VIEW built_in AS SELECT aurora_version() ~ '^1'", ""),
    ("DROP FUNCTION IF EXISTS aurora_version(); CREATE FUNCTION aurora_version() RETURNS text RETURN 'own'", ""),
    ("SELECT aurora_version(), pg_catalog.aurora_version() ~ '^1', 'aurora_version'::regproc::oid > 16383", "own|t|t"),
    ("SELECT pg_get_viewdef('built_in') ~ 'pg_catalog.aurora_version'", "t"),
    ("DROP FUNCTION aurora_version; SELECT aurora_version() ~ '^1'", "t"),
    ("CREATE EXTENSION own SCHEMA pg_catalog; SELECT aurora_version(), * FROM built_in", "7|t"),
];

const USER_EXTENSION_CASES: [(&str, &str); 2] = [
    ("own.control", "default_version = 1"),
    ("own--1.sql", "CREATE FUNCTION aurora_version() RETURNS int RETURN 7"),
];

#[test]
fn monitoring_functions_return_values_or_null_and_user_functions_take_precedence() {
    for (version, logical) in
        MAJOR_VERSIONS.into_iter().zip(["-crds.logical_replication=1", "-cwal_level=logical"])
    {
        let server = start(
            version,
            &[logical, "-cshared_preload_libraries=pg_stat_statements", "-cmax_prepared_transactions=1"],
        );
        server.psql("SELECT pg_create_logical_replication_slot('changes', 'pgoutput')");
        server.psql("CREATE USER agent; CREATE EXTENSION aurora_stat_utils");
        server.psql("BEGIN; SELECT pg_advisory_xact_lock(1); PREPARE TRANSACTION 'holder'");
        check_statements(&server, "agent", MONITORING_CASES);
        let files = scratch_dir("extension");
        for (name, text) in USER_EXTENSION_CASES {
            std::fs::write(files.join(name), text).expect("written");
        }
        server.psql(&format!("ALTER ROLE postgres SET redoubt.extension_path = '{}'", files.display()));
        check_statements(&server, "postgres", USER_FUNCTION_CASES);
    }
}

#[rustfmt::skip]
const REPLICA_STATUS_CASES: &[(&str, &str)] = &[
    ("CREATE TABLE seen AS SELECT * FROM aurora_replica_status()", ""),
    ("SELECT count(*), min(key) FILTER (WHERE n = 4), min(key) FILTER (WHERE n = 22)
      FROM seen, json_each(to_json(seen)) WITH ORDINALITY e (key, value, n)", "22|highest_lsn_rcvd|cpu"),
    ("CREATE VIEW lags AS SELECT durable_lsn, r.current_read_lsn, highest_lsn_rcvd, max(cur_replay_latency_in_usec)
      FROM abs(7) LEFT JOIN aurora_replica_status() r ON true GROUP BY 1, current_read_lsn, highest_lsn_rcvd", ""),
    ("DO $$ BEGIN EXECUTE 'CREATE VIEW dumped AS ' || pg_get_viewdef('lags'); END $$", ""),
    ("SELECT current_read_lsn = durable_lsn, highest_lsn_rcvd, max FROM dumped", "t||"),
    ("SELECT num_nulls(active_txns, NOT is_current, last_transport_error + 1, now() - last_error_timestamp, feedback_epoch, iops, read_ios,
      log_stream_speed_in_kib_per_second, log_buffer_sequence_number, oldest_read_view_trx_id, oldest_read_view_lsn)
      FROM aurora_replica_status()", "11"),
    ("SELECT (SELECT current_read_lsn) = durable_lsn FROM aurora_replica_status()", "t"),
    ("SELECT current_read_lsn FROM aurora_replica_status() a, aurora_replica_status() b", "42702"),
];

#[test]
fn the_replica_status_has_the_columns_of_aurora() {
    check_statements(&start(15, &[]), "postgres", REPLICA_STATUS_CASES);
}

#[test]
fn setting_rds_parameters_in_a_session_has_no_effect() {
    let server = start(15, &["-crds.restrict_password_commands=on"]);
    server.psql("CREATE USER app IN ROLE rds_replication");
    let show = "SHOW rds.logical_replication; SHOW rds.restrict_password_commands";
    let unchanged = [
        ("ALTER ROLE app PASSWORD 'new'", "42501"),
        ("SELECT pg_create_logical_replication_slot('s', 'pgoutput')", "55000"),
        ("SELECT setting FROM pg_settings WHERE name ~ '^rds.(log|res)' ORDER BY name", "off\non"),
    ];
    let set = [
        ("BEGIN; SET LOCAL rds.logical_replication = anything; COMMIT", ""),
        (show, "off\non"),
        (
            "CREATE PROCEDURE pg_temp.p() SET rds.restrict_password_commands = 0 LANGUAGE sql AS 'ALTER ROLE app PASSWORD NULL'",
            "",
        ),
        ("CALL pg_temp.p()", "42501"),
        (
            "SET rds.logical_replication = 1; SELECT set_config('rds.restrict_password_commands', '0', false)",
            "0",
        ),
        (show, "1\n0"),
        (
            "ALTER ROLE app SET rds.logical_replication = yes; ALTER ROLE app SET rds.restrict_password_commands = no",
            "",
        ),
    ];
    check_statements(
        &server,
        "app",
        &[&set[..], &unchanged, &[("RESET ALL", ""), (show, "off\non")]].concat(),
    );
    check_statements(&server, "app", &[&[(show, "yes\nno")], &unchanged[..]].concat());
    let mut psql = server.psql_command();
    psql.env("PGOPTIONS", "-crds.restrict_password_commands=off").args(["-Uapp", "-c", unchanged[0].0]);
    assert!(
        String::from_utf8_lossy(&psql.output().expect("it starts").stderr).contains("member of rds_password")
    );
    check_statements(
        &server,
        "postgres",
        &[("ALTER SYSTEM SET rds.logical_replication = anything", "22023")],
    );
}
