//! Tests that dropped data takes no space, but can still be restored from an earlier point in time.

use crate::regions::{SHORT_ARCHIVE_INTERVAL, start_standby, wait_for_catch_up};
use crate::{
    DataDir, create_clone, list_backups, query_restored, run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::PsqlSession;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Creates a table with twelve megabytes of incompressible data.
const CREATE_BIG_TABLE_SQL: &str =
    "CREATE TABLE big AS SELECT n, string_agg(sha512((n * 99 + m)::text::bytea), '') bytes
                   FROM generate_series(1, 4000) n, generate_series(1, 47) m GROUP BY n";
const CHECKSUM_QUERY: &str = "SELECT count(*), sum(hashtext(md5(bytes))) FROM big";

fn full_backup_bytes(dir: &Path) -> u64 {
    run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    list_backups(dir)["base_backups"]
        .as_array()
        .and_then(|all| all.last()?["bytes"].as_u64())
        .expect("a size")
}

fn wait_until_discarded(dir: &Path) {
    wait_until("a backup leaves the table out", || full_backup_bytes(dir) < 3 << 20);
}

#[test]
fn a_dropped_table_is_omitted_from_backups_but_can_be_restored() {
    let home = DataDir::new("dropped");
    let server = start(&home.0, &[SHORT_ARCHIVE_INTERVAL, "--segment-pages=1024"]);
    // Wait for the first backup: `backup create` would otherwise attach to it, and it lacks the table.
    server.psql("SELECT pg_switch_wal()");
    let refill = format!("{CREATE_BIG_TABLE_SQL}; {CHECKSUM_QUERY}");
    let sum = server.psql(&refill);
    assert!(full_backup_bytes(&home.0) > 10 << 20);
    let before = server.psql("SELECT pg_switch_wal()");
    let (child, (_there, standby)) = (create_clone(&home.0, &[]), start_standby(&home.0, &[]));
    server.psql("DROP TABLE big");
    let server = start(&server.kill(), &[SHORT_ARCHIVE_INTERVAL]);
    wait_until_discarded(&home.0);
    // The last protection group of the restored volume has only free pages.
    assert_eq!(query_restored(&home.0, &[], &refill), sum);
    server.psql("CREATE TABLE other AS SELECT repeat('x', 1000) FROM generate_series(1, 2000)");
    wait_for_catch_up(&server, &standby);
    assert_eq!(standby.psql("SELECT count(*) FROM other"), "2000");
    drop(standby);
    run_redoubt(&["backtrack", "--lsn", &before], &home.0).expect("backtracked");
    assert_eq!(server.psql(CHECKSUM_QUERY), sum);
    verify_archive(&home.0).expect("a sound archive");

    // The clone discards pages that it has only inherited.
    let server = start(&child.0, &[]);
    assert_eq!(server.psql(&format!("{CHECKSUM_QUERY}; DROP TABLE big")), sum);
    wait_until_discarded(&child.0);
    server.psql(CREATE_BIG_TABLE_SQL);
    assert_eq!(start(&server.kill(), &[]).psql(CHECKSUM_QUERY), sum);
}

#[test]
fn an_update_logs_only_the_changed_bytes() {
    let home = DataDir::new("updated");
    let server = start(&home.0, &[]);
    server.psql("CREATE TABLE t AS SELECT 1 a, repeat('x', 900) b, 'y' c");
    let plan = server.psql("EXPLAIN (ANALYZE, WAL, FORMAT JSON) UPDATE t SET a = 1000000, c = 'z'");
    let plan: serde_json::Value = serde_json::from_str(&plan).expect("JSON");
    assert!(plan[0]["Plan"]["WAL Bytes"].as_u64().is_some_and(|bytes| (1..120).contains(&bytes)), "{plan}");
    let server = start(&server.kill(), &[]);
    assert_eq!(server.psql("SELECT a, b = repeat('x', 900), c FROM t"), "1000000|t|z");
}

#[test]
fn the_data_directory_shrinks_after_drop_table() {
    let home = DataDir::new("shrinking");
    let server = start(&home.0, &["archive_mode=off", "redoubt.shards=1", "wal_consistency_checking="]);
    server.psql(&format!(
        "{CREATE_BIG_TABLE_SQL}; INSERT INTO big SELECT big.* FROM big, generate_series(1, 7)"
    ));
    let before = allocated_bytes(&home.0);
    server.psql("DROP TABLE big");
    wait_until("a third is left", || {
        server.psql("SELECT pg_sleep(0.2)");
        allocated_bytes(&home.0) < before / 3
    });
    println!("{before} bytes, then {}", allocated_bytes(&home.0));
}

#[test]
fn the_copy_of_an_online_rewrite_is_freed_after_a_cancel_or_a_crash() {
    const SETTINGS: [&str; 3] = ["archive_mode=off", "redoubt.shards=1", "wal_consistency_checking="];
    let home = DataDir::new("abandoned-copy");
    let mut server = start(&home.0, &SETTINGS);
    server.psql(&format!(
        "{CREATE_BIG_TABLE_SQL}; INSERT INTO big SELECT big.* FROM big, generate_series(1, 15)"
    ));
    let sum = server.psql(CHECKSUM_QUERY);
    for crashes in [false, true] {
        let mut user = PsqlSession::start(&server);
        assert_eq!(user.run("BEGIN; LOCK big IN ACCESS SHARE MODE;"), "00000");
        let mut repack =
            server.psql_command().args(["-c", "REPACK (CONCURRENTLY) big"]).spawn().expect("psql");
        wait_until("it catches up", || {
            server.psql("SELECT phase FROM pg_stat_progress_repack") == "catch-up"
        });
        let before = allocated_bytes(&home.0);
        if crashes {
            server = start(&server.kill(), &SETTINGS);
        } else {
            server.psql("SELECT pg_cancel_backend(pid) FROM pg_stat_progress_repack");
        }
        assert!(!repack.wait().expect("psql ends").success());
        wait_until("the copy is freed", || {
            server.psql("SELECT pg_sleep(0.2)");
            allocated_bytes(&home.0) < before * 2 / 3
        });
        assert_eq!(server.psql(CHECKSUM_QUERY), sum);
    }
}

/// Returns the disk space allocated below a path. Files may disappear while it counts.
fn allocated_bytes(path: &Path) -> u64 {
    let within = path.read_dir().into_iter().flatten().flatten().map(|entry| allocated_bytes(&entry.path()));
    within.sum::<u64>() + path.metadata().map_or(0, |file| file.blocks() * 512)
}
