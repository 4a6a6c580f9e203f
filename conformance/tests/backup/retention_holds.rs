//! Tests the retention holds of on-demand clones that were killed or deleted. A hold keeps the parent's archive from
//! expiring data that the clone still reads.

use crate::paused::PausedCommand;
use crate::{
    DataDir, archive_folder, archive_objects, count_backup_entries, create_clone, list_backups, restore,
    restore_error, run_redoubt, start, start_and_query, wait_until,
};
use std::fs;
use std::path::{Path, PathBuf};

fn only_file_in_folder(folder: &Path) -> PathBuf {
    fs::read_dir(folder).expect("a folder").flatten().next().expect("a file").path()
}

#[test]
fn a_retention_hold_expires_only_if_its_clone_is_unfinished() {
    let home = DataDir::new("holds");
    let server = start(&home.0, &["autovacuum=off"]);
    server.psql("SELECT pg_switch_wal()");
    let (_child, archive) = (create_clone(&home.0, &["--on-demand"]), archive_folder(&home.0));
    let images = only_file_in_folder(&archive.join("images"));
    // Backdate the clone's hold to 1970, and add an equally old hold without a clone. A third hold stands for a clone
    // that is still being created.
    let [hold, confirmation] = ["holds", "clones"].map(|kind| only_file_in_folder(&archive.join(kind)));
    let at =
        |path: &Path, time| format!("{}-{time}", path.to_string_lossy().rsplit_once('-').expect("a name").0);
    fs::rename(&confirmation, at(&confirmation, 1)).expect("moved");
    for time in [1, 2] {
        fs::copy(&hold, at(&hold, time)).expect("copied");
    }
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    server.psql("ALTER SYSTEM SET redoubt.archive_retention = '1s'");
    server.psql("SELECT pg_reload_conf()");
    wait_until("one expires", || count_backup_entries(&home.0, "holds") == 2);
    for id in [&*list_backups(&home.0)["holds"][1]["id"].to_string(), "1"] {
        assert!(images.exists());
        run_redoubt(&["ctl", "backup", "release", id], &home.0).expect("released");
    }
    wait_until("what they held goes", || !images.exists());
}

#[test]
fn a_snapshot_is_retained_until_its_clone_is_released() {
    let home = DataDir::new("held");
    let _server = start(&home.0, &[]);
    let snapshot = |verb| run_redoubt(&["ctl", "snapshot", verb, "s"], &home.0);
    snapshot("create").expect("a snapshot");
    let child = create_clone(&home.0, &["--on-demand", "--snapshot", "s"]);
    let shown = run_redoubt(&["ctl", "backup", "list"], &home.0).expect("a list");
    assert!(shown.contains(&*child.0.to_string_lossy()), "{shown}");
    let id = list_backups(&home.0)["holds"][0]["id"].to_string();
    assert!(snapshot("drop").expect_err("held").contains(&format!("backup release {id}")));
    let release = || run_redoubt(&["ctl", "backup", "release", &id], &home.0);
    release().expect("released");
    assert!(release().expect_err("twice").contains("does not exist"));
    snapshot("drop").expect("dropped");
}

#[test]
fn a_failed_or_repeated_clone_leaves_no_extra_retention_hold() {
    let (home, child) = (DataDir::new("parent"), DataDir::new("killed"));
    let server = start(&home.0, &["--copies=1"]);
    server.psql("CREATE TABLE t AS SELECT 42; COMMIT; SELECT pg_switch_wal()");
    let words = ["ctl", "clone", child.0.to_str().expect("UTF-8"), "--on-demand", "--copies=1"];
    for step in ["origin-made", "directory-finished", "directory-partly-moved"] {
        drop(PausedCommand::start_and_pause_at(step, &words, &home.0));
        assert_eq!(count_backup_entries(&home.0, "holds"), 1, "{step}");
    }
    let failing = PausedCommand::start_and_pause_at("origin-made", &words, &home.0);
    fs::remove_dir_all(child.0.join("unfinished-restore/origin/index")).expect("removed");
    failing.finish().expect_err("its origin has no index");
    assert_eq!(count_backup_entries(&home.0, "holds"), 0);
    run_redoubt(&words, &home.0).expect("a clone");
    run_redoubt(&words, &home.0).expect_err("it is there");
    assert_eq!(count_backup_entries(&home.0, "holds"), 1);
    assert_eq!(start_and_query(&child, &[], "TABLE t"), "42");
}

#[test]
fn an_incomplete_base_backup_is_not_read_on_demand() {
    const ON_DEMAND_ARGS: [&str; 2] = ["--on-demand", "--copies=1"];
    const ROW_COUNT_QUERY: &str = "SELECT count(*) FROM t";
    let (home, restored) = (DataDir::new("parent"), DataDir::new("restored"));
    let server = start(&home.0, &["--copies=1", "autovacuum=off", "redoubt.archive_head_lag=0"]);
    server.psql(
        "CREATE TABLE t WITH (fillfactor = 10) AS SELECT repeat('x', 900) FROM generate_series(1, 1500)",
    );
    // Each time, the second-to-last object is removed, which lies in the middle of the table.
    let back_up = || {
        run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
        let all = archive_objects(&archive_folder(&home.0), "images");
        // Two backups may start at the same LSN, so they are ordered by their serial numbers.
        let split = |path: &PathBuf| {
            let mut fields = path.to_str().expect("UTF-8").rsplit('-').skip(1);
            let mut number = || fields.next().and_then(|field| field.parse::<u64>().ok()).expect("a number");
            let (part, serial) = (number(), number());
            (serial, part)
        };
        let mut sorted = Vec::from_iter(all.into_iter().map(|path| (split(&path), path)));
        sorted.sort();
        sorted.swap_remove(sorted.len() - 2).1
    };
    let older = back_up();
    server.psql("CREATE TABLE later ()");
    let (newer, archive) = (back_up(), archive_folder(&home.0));
    let holds = || archive_objects(&archive, "holds").len();
    assert_eq!(server.stop(), Some(0));

    fs::remove_file(&newer).expect("removed");
    let said = restore(&home.0, &ON_DEMAND_ARGS, &restored.0).expect("restored");
    assert!(said.contains("it is missing"), "{said}");
    assert_eq!(holds(), 1);
    assert_eq!(start_and_query(&restored, &[], ROW_COUNT_QUERY), "1500");
    assert_eq!(start_and_query(&create_clone(&home.0, &ON_DEMAND_ARGS), &[], ROW_COUNT_QUERY), "1500");

    // The base backup from the first start is removed too.
    let (bases, holds_before) = (archive_objects(&archive, "bases"), holds());
    bases[..bases.len() - 2].iter().chain([&older]).for_each(|path| fs::remove_file(path).expect("removed"));
    assert!(restore_error(&home.0, &ON_DEMAND_ARGS).contains("it is missing"));
    assert_eq!(holds(), holds_before);
}
