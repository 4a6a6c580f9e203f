//! Tests which data clones share with their parent, and that they do not depend on it.

use crate::{
    DataDir, archive_folder, count_backup_entries, create_clone, query_clone, query_restored, run_redoubt,
    start, verify_archive, wait_until,
};
use redoubt_conformance::{Server, unused_port};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const CREATE_TABLE_SQL: &str =
    "CREATE TABLE t (n int PRIMARY KEY, p point, filler text); CREATE INDEX ON t USING gist (p)";
const ROWS_QUERY: &str =
    "SELECT count(*) FROM t; SET enable_seqscan = off; SELECT count(*) FROM t WHERE p <@ box '0,0,99999,9'";

fn insert_sql(range: &str) -> String {
    format!("INSERT INTO t SELECT n, point(n, n % 7), repeat('x', 1800) FROM generate_series({range}) n")
}

fn image_object_paths(within: &Path) -> Vec<PathBuf> {
    let objects = fs::read_dir(within.join("images")).expect("a folder");
    let mut paths: Vec<_> = objects.map(|entry| entry.expect("an object").path()).collect();
    paths.sort();
    paths
}

fn head_objects(heads: &Path, kind: &str) -> Vec<PathBuf> {
    let within =
        |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    within(heads.into()).flat_map(|head| within(head.join(kind))).collect()
}

fn set_and_reload(server: &Server, assignment: &str) {
    server.psql(&format!("ALTER SYSTEM SET {assignment}"));
    server.psql("SELECT pg_reload_conf()");
}

#[test]
fn parent_and_clone_change_independently() {
    let home = DataDir::new("parent");
    let parent = start(&home.0, &["--segment-pages=1024"]);
    parent.psql(&format!("{CREATE_TABLE_SQL}; {}", insert_sql("1, 1000")));
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    parent.psql(&insert_sql("1001, 1500"));
    let child = create_clone(&home.0, &[]);
    parent.psql("DELETE FROM t WHERE n > 100");
    parent.psql("VACUUM t");

    let server = start(&child.0, &["shared_buffers=1MB", "redoubt.file_cache_size=0", "autovacuum=off"]);
    assert_eq!(server.psql(ROWS_QUERY), "1500\n1500");
    server.psql("SELECT pg_switch_wal()");
    let before_its_first_commit = server.psql("SELECT now()");
    for sql in ["DELETE FROM t WHERE n BETWEEN 51 AND 550", "VACUUM t", &insert_sql("2001, 2700")] {
        server.psql(sql);
    }
    let server = start(&server.kill(), &[]);
    assert_eq!((&*server.psql(ROWS_QUERY), &*parent.psql(ROWS_QUERY)), ("1700\n1700", "100\n100"));
    assert_eq!(query_clone(&child.0, &["--processes"], ROWS_QUERY), "1700\n1700");
    assert_eq!(query_restored(&child.0, &["--time", &before_its_first_commit], ROWS_QUERY), "1500\n1500");

    run_redoubt(&["ctl", "detach"], &child.0).expect("detached");
    assert!(!child.0.join("origin").exists());
    assert_eq!(start(&server.kill(), &[]).psql(ROWS_QUERY), "1700\n1700");
    verify_archive(&child.0).expect("its own archive is sound");
}

#[test]
fn parent_clone_and_snapshot_can_be_deleted_in_any_order() {
    let seed = DataDir::new("seed");
    let server = start(&seed.0, &[]);
    server.psql("CREATE TABLE t AS SELECT 7 n; SELECT pg_switch_wal()");
    for order in ["pcs", "psc", "cps", "csp", "spc", "scp"] {
        let parent = create_clone(&seed.0, &[]);
        let location = format!("redoubt.archive_location={}", parent.0.with_file_name("archive").display());
        let server = start(&parent.0, &[&location]);
        run_redoubt(&["ctl", "snapshot", "create", "s"], &parent.0).expect("a snapshot");
        let (archive, child) = (archive_folder(&parent.0), create_clone(&parent.0, &["--snapshot", "s"]));
        assert_eq!(server.stop(), Some(0));
        let shared: Vec<_> =
            image_object_paths(&archive).iter().map(|path| File::open(path).expect("an object")).collect();
        for (at, gone) in order.char_indices() {
            match gone {
                // Delete the parent along with its whole archive.
                'p' => ["bases", "images", "log", "files"]
                    .map(|kind| archive.join(kind))
                    .iter()
                    .chain([&parent.0])
                    .for_each(|folder| fs::remove_dir_all(folder).expect("removed")),
                'c' => fs::remove_dir_all(&child.0).expect("removed"),
                _ => drop(run_redoubt(&["ctl", "snapshot", "drop", "s"], &archive).expect("dropped")),
            }
            let left = &order[at + 1..];
            // All that remain share one copy, and its disk space is freed when the last one is deleted.
            assert!(
                shared.iter().all(|file| file.metadata().expect("open").nlink() == left.len() as u64),
                "{order}"
            );
            let answer = match left {
                "p" => query_clone(&parent.0, &[], "TABLE t"),
                "c" => Server::start(&child.0).psql("TABLE t"),
                "s" => query_clone(&archive, &["--snapshot", "s"], "TABLE t"),
                _ => continue,
            };
            assert_eq!(answer, "7", "{order}");
        }
    }
}

#[test]
fn a_damaged_clone_origin_gives_no_wrong_results() {
    let home = DataDir::new("origin");
    let parent = start(&home.0, &["autovacuum=off"]);
    parent.psql(
        "SELECT pg_switch_wal(); CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 6000)",
    );
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    let child = create_clone(&home.0, &[]);
    let (origin, away) = (child.0.join("origin"), child.0.join("away"));
    fs::rename(&origin, &away).expect("moved");
    assert!(
        Server::start_expecting_failure(&child.0, unused_port(), &[])
            .stderr
            .contains("its origin is required")
    );
    fs::rename(&away, &origin).expect("moved");
    let part = |path: &PathBuf| path.file_name()?.to_str()?.split('-').nth(4)?.parse::<u32>().ok();
    let mut objects = image_object_paths(&origin);
    objects.sort_by_key(part);
    let object = &objects[objects.len() - 2];
    fs::rename(object, &away).expect("moved");
    let (server, rows) = (Server::start(&child.0), "SELECT count(*) FROM t");
    let damage = format!("{}\" is damaged", object.file_name().expect("a name").display());
    assert!(server.try_psql(rows).expect_err("no pages").contains(&damage));
    assert!(Server::read_log(&child.0).contains(&damage));
    assert!(run_redoubt(&["ctl", "detach"], &child.0).expect_err("no pages").contains("is damaged"));
    fs::rename(&away, object).expect("moved");
    assert_eq!(server.psql(rows), "6000");
}

#[test]
fn a_clone_does_not_read_log_objects_covered_by_the_page_sorted_log() {
    let home = DataDir::new("head");
    let parent = start(&home.0, &["redoubt.archive_head_lag=1MB", "archive_timeout=1h", "autovacuum=off"]);
    parent.psql(&format!("{CREATE_TABLE_SQL}; COMMIT; SELECT pg_switch_wal()"));
    let head = archive_folder(&home.0).join("head");
    let add = |range: &str| {
        parent.psql(&format!("{}; COMMIT; SELECT pg_switch_wal()", insert_sql(range)));
        archive_folder(&home.0).join(parent.psql("SELECT last_archived_wal FROM pg_stat_archiver"))
    };
    let first = add("1, 100");
    let moment = parent.psql("SELECT now(), pg_current_wal_lsn()");
    let (time, lsn) = moment.split_once('|').expect("two values");
    add("101, 1000");
    let files = |kind| head_objects(&head, kind).into_iter();
    wait_until("there is a head", || files("index").count() >= 1);
    add("1001, 1010");
    for target in [["--time", time], ["--lsn", lsn]] {
        assert_eq!(query_clone(&home.0, &target, ROWS_QUERY), "100\n100", "{target:?}");
    }
    let sound = fs::read(&first).expect("an object");
    fs::write(&first, "unreadable").expect("written");
    let child = create_clone(&home.0, &[]);
    fs::write(&first, sound).expect("written");

    let changes = files("changes").next().expect("an object");
    fs::remove_file(&changes).and_then(|()| fs::write(&changes, "damaged")).expect("written");
    assert!(
        verify_archive(&home.0)
            .expect_err("damage")
            .contains(&*changes.file_name().expect("a name").to_string_lossy())
    );
    fs::remove_file(&changes).expect("removed");
    assert_eq!(query_clone(&home.0, &[], ROWS_QUERY), "1010\n1010");
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    set_and_reload(&parent, "redoubt.archive_retention = '1s'");
    wait_until("the head is gone", || files("index").chain(files("changes")).count() == 0);
    assert_eq!(Server::start(&child.0).psql(ROWS_QUERY), "1010\n1010");
}

#[test]
fn a_clone_of_any_point_in_time_starts_from_the_preceding_checkpoint() {
    let home = DataDir::new("checkpoints");
    let parent = start(&home.0, &["redoubt.archive_head_lag=64kB", "archive_timeout=1h", "autovacuum=off"]);
    parent.psql(&format!("SELECT pg_switch_wal(); {CREATE_TABLE_SQL}"));
    let archive = archive_folder(&home.0);
    let checkpoints = || head_objects(&archive.join("head"), "index").len();
    let step = |n: usize| {
        let before = checkpoints();
        parent.psql(&format!("{}; COMMIT; SELECT pg_switch_wal()", insert_sql(&format!("{n}000, {n}249"))));
        wait_until("there is a checkpoint", || checkpoints() > before);
        (
            parent.psql("SELECT now()"),
            archive.join(parent.psql("SELECT last_archived_wal FROM pg_stat_archiver")),
        )
    };
    let steps: Vec<_> = (1..=20).map(step).collect();
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    fs::write(&steps[0].1, "unreadable").expect("written");
    assert_eq!(query_clone(&home.0, &["--time", &steps[2].0], ROWS_QUERY), "750\n750");
    run_redoubt(&["backtrack", "--time", &steps[18].0], &home.0).expect("backtracked");
    assert_eq!(parent.psql(ROWS_QUERY), "4750\n4750");

    let child = create_clone(&home.0, &["--on-demand", "--time", &steps[17].0]);
    assert!(!child.0.join("origin/images").exists());
    set_and_reload(&parent, "redoubt.archive_retention = '1s'");
    wait_until("its base backup expires", || count_backup_entries(&home.0, "base_backups") == 1);
    let server = Server::start(&child.0);
    assert_eq!(server.psql(ROWS_QUERY), "4500\n4500");
    wait_until("it has all", || Server::read_log(&child.0).contains("no longer needs"));
    assert_eq!(fs::read_dir(archive.join("holds")).expect("a folder").count(), 0);
    fs::remove_dir_all(parent.kill()).expect("removed");
    assert_eq!(Server::start(&server.kill()).psql(ROWS_QUERY), "4500\n4500");
}

#[test]
fn checkpoints_are_thinned_out_when_they_use_too_much_space() {
    let home = DataDir::new("thinned");
    let settings = [
        "redoubt.archive_head_lag=64kB",
        "redoubt.archive_size=16MB",
        "archive_timeout=1h",
        "autovacuum=off",
    ];
    let parent = start(&home.0, &settings);
    parent.psql("SELECT pg_switch_wal(); CREATE TABLE t (bytes bytea)");
    let (heads, mut seen, mut moments) = (archive_folder(&home.0).join("head"), Vec::new(), Vec::new());
    wait_until("a checkpoint goes", || {
        moments.push(parent.psql(
            "INSERT INTO t SELECT string_agg(sha512(random()::text::bytea), '')
             FROM generate_series(1, 200) n, generate_series(1, 25) GROUP BY n; COMMIT; SELECT pg_switch_wal()",
        ));
        seen.extend(head_objects(&heads, "index"));
        seen.iter().any(|index| !index.exists())
    });
    for steps in [moments.len() - 2, moments.len() - 1] {
        let rows = query_clone(&home.0, &["--lsn", &moments[steps - 1]], "SELECT count(*) FROM t");
        assert_eq!(rows, (steps * 200).to_string());
    }
}
