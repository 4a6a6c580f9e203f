//! Tests the preconditions of upgrades, and what they wait for.

use crate::{DataDir, location_setting, run_redoubt, start, start_with_env, wait_until};
use std::fs;

const UPGRADE_TO_18_ARGS: &[&str] = &["upgrade-postgres", "--to", "18"];
const MAJOR_VERSION_QUERY: &str = "SELECT left(current_setting('server_version'), 2)";

#[test]
fn an_upgrade_does_not_need_an_abandoned_archive() {
    let home = DataDir::new("given-up");
    let archive = home.0.with_file_name("archive");
    let server = start(&home.0, &["--copies=1", &location_setting(&archive)]);
    server.psql("SELECT pg_switch_wal()");
    assert_eq!(server.stop(), Some(0));
    // Simulate a failure of the archive's disk.
    fs::remove_dir_all(&archive).and_then(|()| fs::write(&archive, "")).expect("replaced");
    assert!(
        run_redoubt(UPGRADE_TO_18_ARGS, &home.0)
            .expect_err("it may have standbys")
            .contains("the archive is needed")
    );
    let server = start(&home.0, &["archive_mode=off"]);
    let said = run_redoubt(UPGRADE_TO_18_ARGS, &home.0).expect("upgraded");
    assert!(!said.contains("undo it"), "{said}");
    assert_eq!(server.psql(MAJOR_VERSION_QUERY), "18");
}

#[test]
fn an_upgrade_does_not_need_a_deleted_archive() {
    let home = DataDir::new("deleted");
    let server = start(&home.0, &["--copies=1"]);
    server.psql("SELECT pg_switch_wal()");
    assert_eq!(server.stop(), Some(0));
    fs::remove_dir_all(home.0.join("archive")).expect("removed");
    let still_on = run_redoubt(&[UPGRADE_TO_18_ARGS, &["-c", "archive_mode=on"]].concat(), &home.0);
    assert!(still_on.expect_err("its disk may be away").contains("the archive is needed"));
    assert!(run_redoubt(UPGRADE_TO_18_ARGS, &home.0).expect("upgraded").contains("no backtrack can undo"));
    assert_eq!(start(&home.0, &["archive_mode=off"]).psql(MAJOR_VERSION_QUERY), "18");
}

#[test]
fn an_unmounted_archive_is_not_treated_as_deleted() {
    let home = DataDir::new("unmounted");
    let [archive, disk] = ["archive", "disk"].map(|name| home.0.with_file_name(name));
    let server = start(&home.0, &["--copies=1", &location_setting(&archive)]);
    server.psql("SELECT pg_switch_wal()");
    assert_eq!(server.stop(), Some(0));
    let check_refusal = |what| {
        assert!(run_redoubt(UPGRADE_TO_18_ARGS, &home.0).expect_err(what).contains("the archive is needed"))
    };
    fs::rename(&archive, &disk).expect("moved");
    check_refusal("it may be below a mount point");
    fs::create_dir(&archive).expect("made");
    check_refusal("it may be a mount point");
    // The archive's standbys must find out that the server started again after its clean stop.
    let server = start(&home.0, &["archive_mode=off"]);
    wait_until("it misses the archive", || server.log_tail().contains("could not mark the former archive"));
    fs::rename(&disk, &archive).expect("moved");
    wait_until("the archive says so", || {
        run_redoubt(&["ctl", "backup", "list"], &archive)
            .expect("a list")
            .contains("continued without this archive")
    });
}

#[test]
fn an_upgrade_waits_for_a_slow_dry_run() {
    let home = DataDir::new("slow");
    let slow = home.0.with_file_name("slow");
    let key_command = format!("rm '{}' 2>/dev/null && sleep 32; printf '%064d' 7", slow.display());
    let server =
        start_with_env(&home.0, &["--copies=1"], |command| command.env("REDOUBT_KEY_COMMAND", &key_command));
    fs::write(&slow, "").expect("written");
    run_redoubt(&["ctl", "upgrade"], &home.0).expect("upgraded");
    assert!(!slow.exists());
    assert_eq!(server.psql("SELECT 1"), "1");
}
