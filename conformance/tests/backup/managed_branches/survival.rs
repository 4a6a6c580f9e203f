//! Tests that a branch outlives whatever happens to its parent, and that its process does not.

use super::{
    ROWS, branch, folder_count, list, open_session, process_ids, query, start_parent, try_branch, try_query,
    write_script,
};
use crate::{
    DataDir, archive_folder, archive_objects, run_redoubt, s3, set_and_reload, start, start_with_env,
    wait_until,
};
use redoubt_conformance::{Server, redoubt_binary};
use std::fs;
use std::process::Command;

fn wait_for_rows(server: &Server, rows: &str) {
    wait_until("the branch answers", || try_query(server, "b", ROWS).as_deref() == Ok(rows));
}

#[test]
fn a_branch_survives_a_kill_a_backtrack_and_an_upgrade_of_its_parent() {
    let home = DataDir::new("survival");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    server.psql("SELECT pg_create_restore_point('before')");
    let role = server.psql("INSERT INTO t VALUES (2); CREATE ROLE r; SELECT 'r'::regrole::oid");
    branch(dir, &["create", "b"]);
    let created = server.psql("SELECT clock_timestamp()");
    let mut session = open_session(&server, "b");
    assert_eq!(session.run("INSERT INTO t VALUES (10);"), "00000");
    query(&server, &server.psql("SELECT pg_switch_wal()"), ROWS);
    server.kill();
    wait_until("the processes end with their parent", || process_ids(dir).is_empty());
    let server = start(dir, &[]);
    assert_eq!(query(&server, "b", ROWS), "1,2,10");
    wait_until("the moment goes", || folder_count(dir) == 1);

    run_redoubt(&["backtrack", "--name", "before"], dir).expect("backtracked");
    wait_for_rows(&server, "1,2,10");
    assert_eq!(server.psql(&format!("CREATE ROLE s; SELECT 's'::regrole::oid > {role}; {ROWS}")), "t\n1");
    assert_eq!(server.psql(&format!("{ROWS} FOR SYSTEM_TIME AS OF '{created}'")), "1,2");
    assert_eq!(server.psql(&format!("{ROWS} FOR SYSTEM_TIME AS OF now()")), "1");

    run_redoubt(&["upgrade-postgres", "--to", "18"], dir).expect("upgraded");
    wait_for_rows(&server, "1,2,10");
    let major = || query(&server, "b", "SELECT current_setting('server_version_num')::int / 10000");
    assert_eq!(major(), "15");
    assert_eq!(query(&server, "b", &format!("{ROWS} FOR SYSTEM_TIME AS OF '{created}'")), "1,2");
    branch(dir, &["reset", "b", "--to-start"]);
    assert_eq!((major(), query(&server, "b", ROWS)), ("15".into(), "1,2".into()));
    branch(dir, &["reset", "b"]);
    assert_eq!((major(), query(&server, "b", ROWS)), ("18".into(), "1".into()));

    let restored = DataDir::new("restored");
    crate::restore(dir, &[], &restored.0).expect("restored");
    assert_eq!(list(&restored.0).len(), 0);
}

#[test]
fn the_list_survives_a_rollback_and_the_loss_of_the_metadata() {
    let home = DataDir::new("list");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    let stored = dir.join("meta/metadata/branches");
    // This copy is from the middle of the create, when the branch's folder still counted as unused.
    let script = write_script(&home, "SELECT pg_sleep(1)");
    let old_list = std::thread::scope(|scope| {
        scope.spawn(|| branch(dir, &["create", "b", "--init", &script]));
        wait_until("the folder is listed", || stored.exists());
        fs::read(&stored).expect("read")
    });
    query(&server, "b", "INSERT INTO t VALUES (10)");
    assert_eq!(server.stop(), Some(0));
    fs::write(&stored, old_list).expect("written");
    let listed = try_branch(dir, &["list"]).expect("a list");
    assert!(listed.contains(" idle ") && listed.contains("was restored"), "{listed}");
    fs::remove_dir_all(dir.join("meta")).expect("removed");
    assert_eq!(query(&start(dir, &[]), "b", ROWS), "1,10");
}

#[test]
fn a_branch_survives_a_failover() {
    let home = DataDir::new("failover");
    let (server, dir) = (start_parent(&home, &["--processes", "--readers=1"]), &home.0);
    branch(dir, &["create", "b"]);
    query(&server, "b", "INSERT INTO t VALUES (10)");
    wait_until("a reader takes over", || run_redoubt(&["ctl", "failover"], dir).is_ok());
    wait_for_rows(&server, "1,10");
    server.psql("INSERT INTO t VALUES (2)");
    branch(dir, &["reset", "b"]);
    assert_eq!(query(&server, "b", ROWS), "1,2");
    assert_eq!(server.stop(), Some(0));
    assert_eq!(process_ids(dir), [""; 0]);
}

#[test]
fn a_branch_outlives_the_archives_window_and_a_move_of_the_directory() {
    let home = DataDir::new("window");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    branch(dir, &["create", "b"]);
    let (images, size) =
        (archive_objects(&archive_folder(dir), "images"), |kind: &str| list(dir)[0][kind].as_u64());
    let own_bytes = size("own_bytes");
    assert!(size("shared_bytes") > Some(0));
    server.psql("INSERT INTO t VALUES (2)");
    run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    set_and_reload(&server, "redoubt.archive_retention", "1s");
    wait_until("the first base backup expires", || !images.iter().any(|object| object.exists()));
    assert!(size("own_bytes") > own_bytes);
    assert_eq!(server.stop(), Some(0));
    let moved = dir.with_file_name("moved");
    fs::rename(dir, &moved).expect("renamed");
    let server = start(&moved, &[]);
    assert_eq!(query(&server, "b", &format!("INSERT INTO t VALUES (10); {ROWS}")), "1,10");
    branch(&moved, &["reset", "b", "--to-start"]);
    assert_eq!(query(&server, "b", ROWS), "1");
}

#[test]
fn a_branch_of_an_encrypted_cluster_is_encrypted_and_its_keys_are_listed() {
    const SECRET: &str = "Qz7-not-for-the-disk";
    let home = DataDir::new("encrypted");
    let (dir, keys) = (&home.0, home.0.with_extension("keys"));
    let run = |words: &[&str]| {
        let mut command = Command::new(redoubt_binary());
        let output = s3::set_credentials(&mut command)
            .args(words)
            .env("PGDATA", dir)
            .env("REDOUBT_KEY_FILE", &keys)
            .output();
        let output = output.expect("the binary starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    };
    let (old, new) = (run(&["ctl", "key", "new"]), run(&["ctl", "key", "new"]));
    fs::write(&keys, &old).expect("written");
    let server = start_with_env(dir, &["--copies=1"], |command| command.env("REDOUBT_KEY_FILE", &keys));
    branch(
        dir,
        &[
            "create",
            "b",
            "--init",
            &write_script(&home, &format!("CREATE TABLE salt AS SELECT '{SECRET}' s")),
        ],
    );
    query(&server, "b", &format!("CREATE TABLE secrets AS SELECT '{SECRET}'::text"));
    assert_eq!(query(&server, "b", "SELECT * FROM secrets FOR SYSTEM_TIME AS OF now()"), SECRET);
    let moment =
        server.psql(&format!("CREATE TABLE gone AS SELECT '{SECRET}' s; COMMIT; SELECT clock_timestamp()"));
    let past = format!("DROP TABLE gone; SELECT s FROM gone FOR SYSTEM_TIME AS OF '{moment}'");
    assert_eq!(server.psql(&past), SECRET);
    let found = Command::new("grep").args(["-rlaF", SECRET]).arg(dir).output().expect("grep runs").stdout;
    assert_eq!(String::from_utf8_lossy(&found), "");

    fs::write(&keys, [&*new, &old].concat()).expect("written");
    assert!(run(&["ctl", "key", "rotate"]).contains("its branch b also needs master key"));
    server.psql("SELECT pg_reload_conf()");
    assert_eq!(query(&server, "b", "SELECT * FROM secrets FOR SYSTEM_TIME AS OF now()"), SECRET);
    run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    branch(dir, &["reset", "b"]);
    assert!(!run(&["ctl", "key", "status"]).contains("its branch"));
    fs::write(&keys, &new).expect("written");
    assert_eq!(query(&server, "b", "SELECT s FROM salt WHERE to_regclass('secrets') IS NULL"), SECRET);
}

#[test]
fn a_large_branch_starts_under_a_hold_and_gets_its_links_later() {
    const COUNT: &str = "SELECT count(*) FROM large";
    let home = DataDir::new("large");
    let (dir, steps) = (&home.0, home.0.with_file_name("steps"));
    fs::create_dir(&steps).expect("made");
    fs::write(steps.join("branch-linked"), "").expect("written");
    let server = start_with_env(dir, &["--copies=1"], |command| command.env("REDOUBT_TEST_STEPS", &steps));
    // Each row takes a page.
    server.psql(
        "CREATE TABLE large WITH (fillfactor = 10) AS SELECT repeat('x', 900) FROM generate_series(1, 36000)",
    );
    for _ in 0..2 {
        run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    }
    let lsn = server.psql("CREATE TABLE t AS SELECT 1 n; COMMIT; SELECT pg_switch_wal()");
    let hold_count = |dir| archive_objects(&archive_folder(dir), "holds").len();
    branch(dir, &["create", "b"]);
    assert_eq!(query(&server, "b", &format!("INSERT INTO t VALUES (10); {ROWS}")), "1,10");
    assert_eq!(query(&server, "b", "SELECT sum(n) FROM t FOR SYSTEM_TIME AS OF now()"), "11");
    wait_until("the links are made", || steps.join("waiting").exists());
    assert_eq!(hold_count(dir), 1);
    server.kill();

    let server = start(dir, &[]);
    branch(dir, &["reset", "b", "--to-start"]);
    wait_until("the hold is released", || hold_count(dir) == 0);
    assert!(list(dir)[0]["shared_bytes"].as_u64() > Some(0));
    let mut past = open_session(&server, &lsn);
    wait_until("the moment's hold is released", || hold_count(dir) == 0);
    assert_eq!(past.run(&format!("{COUNT};")), "00000");
    // The stop links what the maintenance has not.
    branch(dir, &["create", "late"]);
    assert_eq!(server.stop(), Some(0));
    let moved = dir.with_file_name("moved");
    fs::rename(dir, &moved).expect("renamed");
    let server = start(&moved, &[]);
    for name in ["b", "late"] {
        assert_eq!(query(&server, name, &format!("{ROWS}; {COUNT}")), "1\n36000");
    }
    wait_until("the moment is deleted", || folder_count(&moved) == 2);
}

#[test]
fn a_volume_that_has_grown_since_its_base_backup_counts_as_large() {
    let home = DataDir::new("grown");
    let (server, dir) = (start_parent(&home, &["redoubt.archive_head_lag=1MB"]), &home.0);
    run_redoubt(&["ctl", "backup", "create"], dir).expect("a base backup");
    server.psql(
        "CREATE TABLE large WITH (fillfactor = 10) AS SELECT repeat('x', 900) FROM generate_series(1, 40000)",
    );
    // The writer sorts the log in the background, and a branch is small until it has.
    let mut count = 0;
    wait_until("a branch starts under a hold", || {
        count += 1;
        branch(dir, &["create", &format!("b{count}")]);
        fs::read_dir(archive_folder(dir).join("holds")).is_ok_and(|holds| holds.count() > 0)
    });
    assert_eq!(query(&server, &format!("b{count}"), "SELECT count(*) FROM large"), "40000");
}
