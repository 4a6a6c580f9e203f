//! Holds of clones on demand that were killed or deleted.

use crate::paused::Paused;
use crate::{Home, ask_new, clone, count, folder, list, redoubt, start, wait_until};
use std::fs;
use std::path::{Path, PathBuf};

fn only_file(folder: &Path) -> PathBuf {
    fs::read_dir(folder).expect("a folder").flatten().next().expect("a file").path()
}

#[test]
fn only_the_hold_of_an_unfinished_clone_expires() {
    let home = Home::new("holds");
    let server = start(&home.0, &["autovacuum=off"]);
    server.psql("SELECT pg_switch_wal()");
    let (_child, archive) = (clone(&home.0, &["--on-demand"]), folder(&home.0));
    let images = only_file(&archive.join("images"));
    // Its hold is from 1970, and so is one without a clone. Another clone is being made.
    let [hold, confirmation] = ["holds", "clones"].map(|kind| only_file(&archive.join(kind)));
    let at =
        |path: &Path, time| format!("{}-{time}", path.to_string_lossy().rsplit_once('-').expect("a name").0);
    fs::rename(&confirmation, at(&confirmation, 1)).expect("moved");
    for time in [1, 2] {
        fs::copy(&hold, at(&hold, time)).expect("copied");
    }
    redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    server.psql("ALTER SYSTEM SET redoubt.archive_retention = '1s'");
    server.psql("SELECT pg_reload_conf()");
    wait_until("one expires", || count(&home.0, "holds") == 2);
    for id in [&*list(&home.0)["holds"][1]["id"].to_string(), "1"] {
        assert!(images.exists());
        redoubt(&["ctl", "backup", "release", id], &home.0).expect("released");
    }
    wait_until("what they held goes", || !images.exists());
}

#[test]
fn a_snapshot_is_held_until_its_clone_is_released() {
    let home = Home::new("held");
    let _server = start(&home.0, &[]);
    let snapshot = |verb| redoubt(&["ctl", "snapshot", verb, "s"], &home.0);
    snapshot("create").expect("a snapshot");
    let child = clone(&home.0, &["--on-demand", "--snapshot", "s"]);
    let shown = redoubt(&["ctl", "backup", "list"], &home.0).expect("a list");
    assert!(shown.contains(&*child.0.to_string_lossy()), "{shown}");
    let id = list(&home.0)["holds"][0]["id"].to_string();
    assert!(snapshot("drop").expect_err("held").contains(&format!("backup release {id}")));
    let release = || redoubt(&["ctl", "backup", "release", &id], &home.0);
    release().expect("released");
    assert!(release().expect_err("twice").contains("does not exist"));
    snapshot("drop").expect("dropped");
}

#[test]
fn a_clone_that_failed_or_is_repeated_leaves_no_other_hold() {
    let (home, child) = (Home::new("parent"), Home::new("killed"));
    let server = start(&home.0, &["--copies=1"]);
    server.psql("CREATE TABLE t AS SELECT 42; COMMIT; SELECT pg_switch_wal()");
    let words = ["ctl", "clone", child.0.to_str().expect("UTF-8"), "--on-demand", "--copies=1"];
    for step in ["origin-made", "directory-finished", "directory-partly-moved"] {
        drop(Paused::at(step, &words, &home.0));
        assert_eq!(count(&home.0, "holds"), 1, "{step}");
    }
    let failing = Paused::at("origin-made", &words, &home.0);
    fs::remove_dir_all(child.0.join("unfinished-restore/origin/index")).expect("removed");
    failing.finish().expect_err("its origin has no index");
    assert_eq!(count(&home.0, "holds"), 0);
    redoubt(&words, &home.0).expect("a clone");
    redoubt(&words, &home.0).expect_err("it is there");
    assert_eq!(count(&home.0, "holds"), 1);
    assert_eq!(ask_new(&child, &[], "TABLE t"), "42");
}
