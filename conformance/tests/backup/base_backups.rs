//! Tests incremental base backups.

use crate::{
    DataDir, archive_folder, count_backup_entries, list_backups, query_clone, query_restored, run_redoubt,
    start, verify_archive, wait_until,
};
use std::fs;

#[test]
fn an_incremental_backup_holds_the_changes_and_outlives_the_full_one() {
    let home = DataDir::new("incremental");
    let server = start(&home.0, &["autovacuum=off", "redoubt.archive_scrub_rate=0"]);
    server.psql(
        "SELECT pg_switch_wal(); CREATE TABLE t AS SELECT n, 0 v, string_agg(sha512((n * 99 + m)::text::bytea), '')
         FROM generate_series(1, 3000) n, generate_series(1, 25) m GROUP BY n",
    );
    let create = |options: &[&str]| {
        run_redoubt(&[&["ctl", "backup", "create"], options].concat(), &home.0).expect("a base backup");
        let newest = list_backups(&home.0)["base_backups"]
            .as_array()
            .and_then(|all| all.last().cloned())
            .expect("one");
        (newest["incremental"] == true, newest["bytes"].as_u64().expect("a size"))
    };
    let (full, sum) = (create(&[]), "SELECT count(*), sum(v) FROM t");
    for remainder in [0, 250] {
        server.psql(&format!("UPDATE t SET v = 1 WHERE n % 500 = {remainder}"));
        let next = create(&[]);
        assert!(!full.0 && next.0 && next.1 < full.1 / 10, "{full:?} {next:?}");
    }
    server.psql("SELECT redoubt_snapshot('s'); UPDATE t SET v = 7 WHERE n % 100 = 1");
    run_redoubt(&["backtrack", "--snapshot", "s"], &home.0).expect("backtracked");
    assert_eq!(server.psql(sum), "3000|12");
    assert!(create(&[]).0);
    let set_retention = |retention: &str| {
        server.psql(&format!("ALTER SYSTEM SET redoubt.archive_retention = '{retention}'"));
        server.psql("SELECT pg_reload_conf()");
    };
    set_retention("1s");
    wait_until("the others expire", || count_backup_entries(&home.0, "base_backups") == 1);
    set_retention("1d");
    verify_archive(&home.0).expect("a sound archive");
    assert_eq!(query_clone(&home.0, &[], sum), "3000|12");
    assert_eq!(query_restored(&home.0, &["--snapshot", "s"], sum), "3000|12");

    let images = fs::read_dir(archive_folder(&home.0).join("images")).expect("a folder").flatten();
    let second_parts = images.filter(|file| file.file_name().to_string_lossy().ends_with("-1-0"));
    second_parts.for_each(|file| fs::write(file.path(), "rotten").expect("written"));
    assert!(!create(&[]).0, "nothing builds on damage");
    assert_eq!(query_restored(&home.0, &[], sum), "3000|12");
    assert!(!create(&["--full"]).0);

    let images = fs::read_dir(archive_folder(&home.0).join("images")).expect("a folder").flatten();
    for path in images.map(|file| file.path()).filter(|path| path.to_string_lossy().ends_with("-1-0")) {
        fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).expect("replaced");
    }
    assert!(!create(&[]).0, "nor on a file that cannot be read");
}

#[test]
fn an_incremental_backup_reads_only_the_pages_that_have_changed() {
    let home = DataDir::new("unread");
    let parent = start(&home.0, &["autovacuum=off"]);
    parent.psql(
        "CREATE TABLE u (n int); CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 6000)",
    );
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    // Use a clone, because its pages can be made unreadable.
    let (child, settings) = (crate::create_clone(&home.0, &[]), ["autovacuum=off", "redoubt.prewarm=off"]);
    let server = start(&child.0, &settings);
    server.psql("SELECT pg_switch_wal(); INSERT INTO u VALUES (1)");
    assert_eq!(server.stop(), Some(0));
    let images: Vec<_> = fs::read_dir(child.0.join("origin/images"))
        .expect("a folder")
        .flatten()
        .map(|file| file.path())
        .collect();
    let ending = format!("-{}-0", images.len() - 2);
    fs::remove_file(images.iter().find(|path| path.to_string_lossy().ends_with(&ending)).expect("a part"))
        .expect("removed");
    let server = start(&child.0, &settings);
    server.try_psql("SELECT count(*) FROM t").expect_err("no pages");
    run_redoubt(&["ctl", "backup", "create"], &child.0).expect("a base backup");
    assert_eq!(query_restored(&child.0, &[], "SELECT count(*) FROM t, u"), "6000");
}
