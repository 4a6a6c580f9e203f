//! Tests a cluster's PostgreSQL major version, and changing it with `redoubt upgrade-postgres`.

use crate::upgrade::{fixture_path, unpack_old_directory};
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const MAJOR_VERSION_QUERY: &str = "SELECT current_setting('server_version_num')::int / 10000";
const UPGRADE_ARGS: &[&str] = &["upgrade-postgres", "--to", "18"];
const UPGRADE_CHECK_ARGS: &[&str] = &["upgrade-postgres", "--to", "18", "--check"];

fn command(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(redoubt_binary());
    command.args(arguments).arg("-D").arg(dir);
    command
}

/// Runs a command that must succeed, and returns its output.
fn command_output(command: &mut Command) -> String {
    let output = command.output().expect("it starts");
    let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{out}{errors}");
    out.into()
}

fn run_script(server: &Server, name: &str) -> String {
    command_output(
        server.psql_command().args(["-Atq", "-v", "ON_ERROR_STOP=1", "-f"]).arg(fixture_path(name)),
    )
}

fn wait_for_version(server: &Server, port: u16, major: &str) {
    let deadline = Instant::now() + Duration::from_secs(120);
    let ask = || {
        server
            .psql_command()
            .args(["-p", &port.to_string(), "-Atc", MAJOR_VERSION_QUERY])
            .output()
            .expect("psql runs")
    };
    while ask().stdout.trim_ascii() != major.as_bytes() {
        assert!(Instant::now() < deadline, "{}", server.log_tail());
    }
}

#[test]
fn an_upgraded_cluster_equals_a_new_one() {
    let dir = scratch_dir("versions-new");
    let new = Server::start_with(&dir, unused_port(), &["--postgres-version", "18"]);
    run_script(&new, "versions.sql");
    assert!(command_output(&mut command(&dir, &["ctl", "status"])).contains("PostgreSQL  18"));
    new.kill();
    let refusal = Server::start_expecting_failure(&dir, unused_port(), &["--postgres-version", "15"]).stderr;
    assert!(refusal.contains("is at PostgreSQL 18, not 15"), "{refusal}");
    let expected = run_script(&Server::start(&dir), "describe.sql");

    let dir = scratch_dir("versions-upgraded");
    let old =
        Server::start_with(&dir, unused_port(), &["--postgres-version", "15", "-c", "wal_level=logical"]);
    run_script(&old, "versions.sql");
    old.psql("SELECT pg_create_logical_replication_slot('kept', 'test_decoding')");
    old.psql("INSERT INTO log VALUES ('before'); DELETE FROM log");
    command_output(&mut command(&dir, UPGRADE_ARGS));
    assert!(old.psql("SELECT version()").starts_with("PostgreSQL 18."));
    assert!(
        old.psql("SELECT data FROM pg_logical_slot_get_changes('kept', NULL, NULL)").contains("'before'")
    );
    let found = run_script(&old, "describe.sql");
    found.lines().zip(expected.lines()).for_each(|(found, expected)| assert_eq!(found, expected));
    assert_eq!(found.len(), expected.len());
    old.psql("CREATE DATABASE later TEMPLATE template0");
    assert!(command_output(&mut command(&dir, UPGRADE_ARGS)).contains("already"));
}

#[test]
fn a_blocked_major_upgrade_lists_the_blocking_objects_and_changes_nothing() {
    let dir = scratch_dir("versions-blocked");
    let server = Server::start(&dir);
    server.psql(
        "CREATE SCHEMA s; CREATE VIEW s.gone AS SELECT attcacheoff FROM pg_attribute;
         CREATE VIEW s.narrow AS SELECT attndims FROM pg_attribute; CREATE TABLE s.stored (c pg_class);
         CREATE VIEW s.shifted AS SELECT a FROM pg_auth_members m (a);
         CREATE VIEW s.leaders AS SELECT leader_pid FROM pg_stat_get_activity(NULL);
         CREATE FUNCTION s.bytes(int) RETURNS bytea RETURN int4send($1); CREATE CAST (int AS bytea) WITH FUNCTION s.bytes;
         CREATE TABLE s.parent (nullable int NOT NULL, computed int, span interval);
         CREATE TABLE s.child (computed int GENERATED ALWAYS AS (1) STORED) INHERITS (s.parent);
         ALTER TABLE s.child ALTER nullable DROP NOT NULL; CREATE INDEX quarters ON s.child (extract(quarter FROM span));
         CREATE TABLE s.cubes (counted int NOT NULL, n numeric) PARTITION BY LIST ((n ^ 3));
         CREATE TABLE s.rest PARTITION OF s.cubes DEFAULT; ALTER TABLE s.rest ALTER counted ADD GENERATED ALWAYS AS IDENTITY;
         CREATE FUNCTION s.reading() RETURNS int SET transaction_read_only = on RETURN 1;
         CREATE TABLE harmless (span interval); CREATE INDEX ON harmless (extract(epoch FROM span));
         CREATE FUNCTION s.classes() RETURNS SETOF pg_class BEGIN ATOMIC SELECT * FROM pg_class; END;
         DROP SCHEMA information_schema CASCADE",
    );
    let is_blocked = |arguments| {
        let output = command(&dir, arguments).output().expect("it starts");
        let listed = String::from_utf8_lossy(&output.stdout);
        assert!(!output.status.success());
        for object in [
            "s.gone",
            "s.narrow",
            "s.stored",
            "s.shifted",
            "s.leaders",
            "nullable",
            "computed",
            "counted",
            "s.quarters",
            "s.cubes",
            "s.classes",
            "s.reading",
            "cast from integer to bytea",
        ] {
            assert!(listed.contains(object), "{object}: {output:?}");
        }
    };
    let started = server.psql("SELECT pg_postmaster_start_time()");
    is_blocked(UPGRADE_CHECK_ARGS);
    assert_eq!(server.psql("SELECT pg_postmaster_start_time()"), started);
    server.stop();
    is_blocked(UPGRADE_ARGS);
    let server = Server::start(&dir);
    assert_eq!(server.psql("SELECT DISTINCT * FROM s.gone; DROP SCHEMA s CASCADE"), "-1");
    server.stop();
    command_output(&mut command(&dir, UPGRADE_CHECK_ARGS));
    assert!(command_output(&mut command(&dir, UPGRADE_ARGS)).contains("upgraded from PostgreSQL 15"));
    assert_eq!(Server::start(&dir).psql(MAJOR_VERSION_QUERY), "18");
}

#[test]
fn readers_and_standbys_follow_an_upgrade_and_the_backtrack_that_undoes_it() {
    let (dir, copy) = (scratch_dir("versions-primary"), scratch_dir("versions-standby"));
    let port = redoubt_conformance::unused_port_range(8);
    let primary = Server::start_with(&dir, port, &["--processes", "--readers", "1", "-c", "archive_mode=on"]);
    primary.psql("CREATE TABLE t AS SELECT 1 a");
    command_output(&mut command(&dir, &["ctl", "backup", "create"]));
    command_output(command(&copy, &["restore", "--standby"]).arg("--from").arg(&dir));
    let standby = Server::start(&copy);
    let all_are = |major| {
        for (server, port) in [(&primary, port), (&primary, port + 1), (&standby, standby.port)] {
            wait_for_version(server, port, major);
            assert_eq!(server.psql("TABLE t"), "1");
        }
    };
    let said = command_output(&mut command(&dir, UPGRADE_ARGS));
    all_are("18");
    command_output(&mut command(
        &dir,
        &["backtrack", "--lsn", said.split_whitespace().last().expect("an LSN")],
    ));
    all_are("15");
}

#[test]
fn older_formats_are_upgraded_completely_despite_kills() {
    const CONTENT_QUERY: &str =
        "SELECT md5(string_agg(s::text, '' ORDER BY s::text)), count(*) FROM shop.spending s";
    for (name, mode) in [("format-2-embedded", &[][..]), ("format-3-processes", &["--processes"])] {
        let expected =
            Server::start_with(&unpack_old_directory(name), unused_port(), mode).psql(CONTENT_QUERY);
        let (dir, mut life) = (unpack_old_directory(name), Duration::from_millis(40));
        // Each attempt is killed later than the previous one, until one finishes.
        loop {
            let mut attempt = command(&dir, UPGRADE_ARGS).stdout(Stdio::null()).spawn().expect("it starts");
            std::thread::park_timeout(life);
            match attempt.kill().and_then(|()| attempt.wait()).expect("it ends").code() {
                None => life = life * 3 / 2,
                Some(code) => break assert_eq!(code, 0),
            }
        }
        let server = Server::start_with(&dir, unused_port(), mode);
        assert_eq!((server.psql(MAJOR_VERSION_QUERY), server.psql(CONTENT_QUERY)), ("18".into(), expected));
        assert_eq!(server.psql("INSERT INTO shop.customers (name) VALUES (' new ') RETURNING name"), "new");
    }
}
