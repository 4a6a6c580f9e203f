//! Tests that commands check their preconditions before they stop a server, and succeed only if the resulting cluster
//! can start.

use crate::regions::start_standby;
use crate::{DataDir, archive_folder, create_clone, query_clone, restore, run_redoubt, start, wait_until};
use redoubt_conformance::{PsqlSession, Server, members};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

const ONE_COPY_ARG: &str = "--copies=1";
const AUTO_PAUSE_ARGS: [&str; 3] = [ONE_COPY_ARG, "--processes", "redoubt.pause_after_s=1"];
const BACKTRACK_ARGS: &[&str] = &["backtrack", "--name", "p"];
const UPGRADE_TO_18_ARGS: &[&str] = &["upgrade-postgres", "--to", "18"];

#[track_caller]
fn assert_rejected_without_stop(server: &Server, command: &[&str], reason: &str) {
    let mut session = PsqlSession::start(server);
    assert_eq!(session.run("BEGIN;"), "00000");
    let said = run_redoubt(command, &server.dir).expect_err(reason);
    assert!(said.contains(reason), "{command:?}: {said}");
    assert_eq!(session.run("SELECT;"), "00000", "{command:?}");
}

fn with_appended_line(file: &Path, line: &str, then: impl FnOnce()) {
    let sound = fs::read_to_string(file).expect("readable");
    fs::write(file, format!("{sound}{line}\n")).expect("written");
    then();
    fs::write(file, sound).expect("written");
}

fn wait_until_paused(dir: &Path) {
    wait_until("it pauses", || members::cluster_status(dir)["instances"] == serde_json::json!([]));
}

/// Damages an object near the end of the volume, which contains rows but no catalogs.
fn damage_object_with_rows(folder: &Path) {
    let listed = fs::read_dir(folder.join("images")).expect("a folder");
    let mut objects: Vec<_> = listed.map(|entry| entry.expect("listed").path()).collect();
    objects.sort_by_key(|path: &PathBuf| path.file_name()?.to_str()?.split('-').nth(4)?.parse::<u32>().ok());
    fs::write(&objects[objects.len() - 2], "damaged").expect("written");
}

#[test]
fn commands_refuse_to_stop_a_server_that_could_not_restart() {
    let (home, taken) = (DataDir::new("slip"), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let server = start(&home.0, &[ONE_COPY_ARG]);
    server.psql("SELECT pg_create_restore_point('p')");
    let (_there, standby) = start_standby(&home.0, &[ONE_COPY_ARG]);
    let metrics = format!("redoubt.metrics_address = '{}'", taken.local_addr().expect("bound"));
    for (file, line, reason) in [
        ("pg_hba.conf", "host all all 10.0.0.0/8 scram", "pg_hba.conf"),
        ("postgresql.conf", "ssl = on", "server certificate"),
        ("postgresql.conf", &metrics, "could not bind"),
    ] {
        for (server, command) in [
            (&server, BACKTRACK_ARGS),
            (&server, &["ctl", "upgrade"]),
            (&standby, &["ctl", "promote", "--allow-data-loss"]),
        ] {
            with_appended_line(&server.dir.join(file), line, || {
                assert_rejected_without_stop(server, command, reason)
            });
        }
    }
    with_appended_line(&home.0.join("pg_hba.conf"), "slip", || {
        assert_rejected_without_stop(&server, UPGRADE_TO_18_ARGS, "pg_hba.conf")
    });
}

#[test]
fn a_backtrack_reads_the_archive_before_it_stops_the_server() {
    let home = DataDir::new("unreadable");
    let server = start(&home.0, &[ONE_COPY_ARG]);
    server.psql("SELECT pg_create_restore_point('p'); CREATE TABLE t (); COMMIT; SELECT pg_switch_wal()");
    for object in fs::read_dir(archive_folder(&home.0).join("log")).expect("a folder") {
        fs::write(object.expect("listed").path(), "damaged").expect("written");
    }
    assert_rejected_without_stop(&server, BACKTRACK_ARGS, "damaged");
}

#[test]
fn a_copy_whose_configuration_does_not_load_is_reported_as_failed() {
    let [home, new] = ["slip", "restored"].map(DataDir::new);
    let server = start(&home.0, &[ONE_COPY_ARG]);
    server.psql("CREATE TABLE t AS SELECT 7");
    with_appended_line(&home.0.join("pg_hba.conf"), "slip", || {
        run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
        assert!(
            restore(&home.0, &[ONE_COPY_ARG], &new.0).expect_err("a slip").contains("server cannot start")
        );
    });
    fs::copy(home.0.join("pg_hba.conf"), new.0.join("pg_hba.conf")).expect("copied");
    assert_eq!(Server::start(&new.0).psql("TABLE t"), "7");
}

#[test]
fn a_damaged_base_backup_is_skipped_or_reported_as_unverified() {
    const ROW_COUNT_QUERY: &str = "SELECT count(*) FROM t";
    let [home, unread] = ["primary", "unread"].map(DataDir::new);
    let server = start(&home.0, &[ONE_COPY_ARG, "autovacuum=off"]);
    server.psql(
        "SELECT pg_switch_wal(); CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 6000)",
    );
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    // This standby shares its objects with the archive.
    let (_early_home, early) = start_standby(&home.0, &[ONE_COPY_ARG]);
    assert_eq!(server.stop(), Some(0));
    damage_object_with_rows(&archive_folder(&home.0));
    assert_rejected_without_stop(&early, &["ctl", "promote"], "is missing pages");

    let (_late_home, late) = start_standby(&home.0, &[ONE_COPY_ARG]);
    assert!(run_redoubt(&["ctl", "promote"], &late.dir).expect("promoted").contains("nothing is lost"));
    assert_eq!(
        [late.psql(ROW_COUNT_QUERY), query_clone(&home.0, &[ONE_COPY_ARG, "--verify"], ROW_COUNT_QUERY)],
        ["6000"; 2]
    );
    let said = run_redoubt(&["ctl", "clone", ONE_COPY_ARG, unread.0.to_str().expect("UTF-8")], &home.0);
    assert!(said.expect("cloned").contains("unverified"));
}

#[test]
fn commands_work_on_a_paused_cluster() {
    let home = DataDir::new("paused");
    let server = start(&home.0, &AUTO_PAUSE_ARGS);
    server.psql("CREATE TABLE t AS SELECT 7; COMMIT; SELECT pg_create_restore_point('p'); DELETE FROM t");
    for command in [
        &["ctl", "snapshot", "create", "s"],
        &["ctl", "check"][..],
        BACKTRACK_ARGS,
        &[UPGRADE_TO_18_ARGS, &["--check"]].concat(),
        UPGRADE_TO_18_ARGS,
    ] {
        wait_until_paused(&home.0);
        run_redoubt(command, &home.0).unwrap_or_else(|error| panic!("{command:?}: {error}"));
    }
    let cloned = create_clone(&home.0, &AUTO_PAUSE_ARGS[..2]);
    let child = start(&cloned.0, &AUTO_PAUSE_ARGS);
    wait_until_paused(&cloned.0);
    run_redoubt(&["ctl", "detach"], &cloned.0).expect("detached");

    let (there, standby) = start_standby(&home.0, &[ONE_COPY_ARG]);
    wait_until_paused(&home.0);
    assert_eq!([server.stop(), child.stop()], [Some(0); 2]);
    assert!(run_redoubt(&["ctl", "promote"], &there.0).expect("promoted").contains("nothing is lost"));
    assert_eq!(standby.psql("TABLE t"), "7");
}

#[test]
fn a_paused_cluster_wakes_for_its_jobs_after_an_upgrade() {
    let home = DataDir::new("jobs");
    let server = start(&home.0, &[&AUTO_PAUSE_ARGS[..], &["shared_preload_libraries=pg_cron"]].concat());
    server.psql("CREATE EXTENSION pg_cron; SELECT cron.schedule('15 seconds', 'SELECT 1')");
    wait_until_paused(&home.0);
    run_redoubt(&["ctl", "upgrade"], &home.0).expect("upgraded");
    let runs = || Server::read_log(&home.0).matches("cron job starting").count();
    let before = runs();
    wait_until("the job runs", || runs() > before);
    assert_eq!(server.stop(), Some(0));
}
