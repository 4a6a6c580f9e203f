//! Tests that an archive has only one owner, and that its standbys report only what the archive shows.

use crate::regions::{start_standby, wait_for_catch_up};
use crate::{
    DataDir, archive_folder, copy_dir, count_backup_entries, location_setting, query_restored, restore,
    run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::members::cluster_status;
use redoubt_conformance::{Server, read_metrics, redoubt_binary, report_skipped, unused_port};
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts a server, runs `sql` and stops it cleanly.
pub(crate) fn run_sql_and_stop(dir: &Path, archive: &Path, sql: &str) {
    let server = start(dir, &[&location_setting(archive)]);
    server.psql(&format!("SELECT pg_switch_wal(); {sql}"));
    assert_eq!(server.stop(), Some(0));
}

/// Creates a stopped primary with an empty table. Returns it and its archive.
fn create_stopped_primary(name: &str) -> (DataDir, PathBuf) {
    let home = DataDir::new(name);
    let archive = home.0.with_file_name("disk").join("archive");
    fs::create_dir_all(&archive).expect("made");
    run_sql_and_stop(&home.0, &archive, "CREATE TABLE t (who text)");
    (home, archive)
}

fn promote(standby: &DataDir) -> Result<String, String> {
    run_redoubt(&["ctl", "promote"], &standby.0)
}

#[test]
fn a_copied_data_directory_does_not_take_over_the_archive_by_starting_first() {
    let (home, archive) = create_stopped_primary("cold-copy");
    let (there, standby) = start_standby(&home.0, &[]);
    let [copied, renamed] = ["copy", "renamed"].map(|name| home.0.with_file_name(name));
    copy_dir(&home.0, &copied);
    run_sql_and_stop(&copied, &archive, "INSERT INTO t VALUES ('staging')");
    // So far this is indistinguishable from a move to another disk.
    assert!(promote(&there).expect_err("in doubt").contains("has continued without this archive"));
    fs::rename(&home.0, &renamed).expect("renamed");
    run_sql_and_stop(&renamed, &archive, "INSERT INTO t VALUES ('production')");
    assert!(promote(&there).expect("promoted").contains("nothing is lost"));
    assert_eq!(standby.psql("TABLE t"), "production");
}

#[test]
fn a_copied_data_directory_keeps_the_archive_stored_inside_it() {
    let home = DataDir::new("inside");
    let copied = home.0.with_file_name("copy");
    run_sql_and_stop(&home.0, "archive".as_ref(), "SELECT pg_create_restore_point('p')");
    copy_dir(&home.0, &copied);
    run_sql_and_stop(&copied, "archive".as_ref(), "");
    assert_eq!(count_backup_entries(&copied, "restore_points"), 1);
}

/// Checks that standbys stop when two disk snapshots of a primary write to the same archive. Real disk snapshots have
/// the same path as the original. To simulate that, the test swaps two volumes in one directory.
#[test]
fn standbys_stop_when_two_snapshots_claim_an_archive() {
    let (home, archive) = create_stopped_primary("twins");
    let (there, standby) = start_standby(&home.0, &[]);
    let [volume, other, spare] = ["data/volume", "other", "spare"].map(|name| home.0.with_file_name(name));
    copy_dir(&volume, &other);
    for who in ["first", "second"] {
        run_sql_and_stop(&home.0, &archive, &format!("INSERT INTO t VALUES ('{who}')"));
        assert_eq!(query_restored(&home.0, &[], "TABLE t"), who);
        for (from, to) in [(&volume, &spare), (&other, &volume), (&spare, &other)] {
            fs::rename(from, to).expect("renamed");
        }
    }
    let first = start(&home.0, &[&location_setting(&archive)]);
    first.psql("INSERT INTO t VALUES ('again'); COMMIT; SELECT pg_switch_wal()");
    assert!(promote(&there).expect_err("in doubt").contains("two copies of the primary"));
    run_redoubt(&["ctl", "backup", "claim"], &home.0).expect("claimed");
    wait_for_catch_up(&first, &standby);
    assert_eq!(standby.psql("TABLE t"), "first\nagain");
}

#[test]
fn a_primary_that_runs_without_its_archive_does_not_look_stopped() {
    let (home, archive) = create_stopped_primary("elsewhere");
    let (there, _standby) = start_standby(&home.0, &[]);
    let is_failing = || cluster_status(&there.0)["standby"]["error"].is_string();
    for setting in ["archive_mode=off", "redoubt.archive_location=elsewhere"] {
        let server = start(&home.0, &[setting]);
        wait_until("the standby is told", is_failing);
        assert_eq!(server.stop(), Some(0));
        assert!(promote(&there).expect_err(setting).contains("has continued without this archive"));
        run_sql_and_stop(&home.0, &archive, "");
        wait_until("it follows again", || !is_failing());
    }
}

#[test]
fn an_archive_that_was_rolled_back_gets_its_missing_log_again() {
    let (home, archive) = create_stopped_primary("rollback");
    let [earlier, lost] = ["earlier", "lost"].map(|name| home.0.with_file_name(name));
    copy_dir(&archive, &earlier);
    let server = start(&home.0, &[&location_setting(&archive)]);
    server.psql("INSERT INTO t VALUES ('forgotten'); COMMIT; SELECT pg_switch_wal()");
    for (from, to) in [(&archive, &lost), (&earlier, &archive)] {
        fs::rename(from, to).expect("renamed");
    }
    server.psql("INSERT INTO t VALUES ('later'); COMMIT; SELECT pg_switch_wal()");
    server.kill();
    fs::write(archive_folder(&archive).join("owner"), "rotten").expect("written");
    assert!(verify_archive(&archive).expect_err("damage").contains("\"owner\" is damaged"));
    assert_eq!(query_restored(&archive, &[], "TABLE t"), "forgotten\nlater");
    run_sql_and_stop(&home.0, &archive, "");
    verify_archive(&archive).expect("sound again");
}

/// Checks that a primary that cannot archive keeps its log, and that the reported lag shows the problem. The primary
/// reaches its archive through a symbolic link, which the test breaks. The standby can still read the archive.
#[test]
fn a_primary_that_cannot_archive_keeps_its_log_and_reports_lag() {
    let ((home, archive), port) = (create_stopped_primary("cut-off"), unused_port());
    let (there, standby) = start_standby(&home.0, &[]);
    let link = home.0.with_file_name("link");
    let connect = || std::os::unix::fs::symlink(home.0.with_file_name("disk"), &link).expect("linked");
    connect();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let settings = [&*location_setting(&link.join("archive")), "redoubt.log_lazy_size=16MB", &address];
    let server = start(&home.0, &settings);
    server.psql("CREATE TABLE noise (bytes bytea)");
    wait_for_catch_up(&server, &standby);
    fs::remove_file(&link).expect("removed");
    // Three copies of this incompressible data are more log than the nodes would retain on their own.
    wait_until("the log is long", || {
        server.psql(
            "INSERT INTO noise SELECT string_agg(sha512(random()::text::bytea), '')
             FROM generate_series(1, 600) n, generate_series(1, 25) GROUP BY n",
        );
        read_metrics(port, ["redoubt_redo_bytes_total"]).expect("metrics")[0] > 24e6
    });
    wait_until("the lag shows it", || {
        std::thread::park_timeout(std::time::Duration::from_millis(200));
        cluster_status(&there.0)["standby"]["lag_ms"].as_u64() > Some(10_000)
    });
    assert_eq!(server.stop(), Some(0));
    connect();
    let said = restore(&home.0, &[], &home.0.with_file_name("new")).expect("restored");
    assert!(said.contains("beyond the archive's end"), "{said}");
    let (server, rows) = (start(&home.0, &settings), "SELECT count(*) FROM noise");
    server.psql("SELECT pg_switch_wal()");
    assert_eq!(count_backup_entries(&archive, "windows"), 1);
    wait_for_catch_up(&server, &standby);
    assert_eq!(standby.psql(rows), server.psql(rows));
}

#[test]
fn commands_run_as_root_leave_no_files_that_the_server_cannot_access() {
    const NOBODY_UID: u32 = 65_534;
    let (home, port) = (DataDir::new("sudo"), unused_port());
    let (scratch, binary) = (home.0.parent().expect("a directory"), home.0.with_file_name("redoubt"));
    let is_open = |dir: &Path| dir.metadata().is_ok_and(|dir| dir.mode() & 1 == 1);
    if !scratch.ancestors().skip(1).all(is_open)
        || chown(scratch, Some(NOBODY_UID), Some(NOBODY_UID)).is_err()
    {
        return report_skipped("commands of root", "it needs root, and a TMPDIR that other users can enter");
    }
    fs::copy(redoubt_binary(), &binary).expect("copied");
    let mut command = Command::new(binary);
    command.args(Server::command(&home.0, port, &["-carchive_mode=on"]).get_args());
    command.uid(NOBODY_UID).gid(NOBODY_UID).current_dir(scratch);
    let server = Server::start_from_command(command, &home.0, port);
    for words in ["ctl snapshot create one", "backtrack --snapshot one", "ctl access-key create postgres"] {
        run_redoubt(&words.split(' ').collect::<Vec<_>>(), &home.0).expect(words);
    }
    server.psql("SELECT redoubt_snapshot('two')");
    let found = Command::new("find").arg(&home.0).args(["-uid", "0"]).output().expect("find runs");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}
