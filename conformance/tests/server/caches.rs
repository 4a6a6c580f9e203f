//! Tests data larger than `shared_buffers`: the file cache avoids reads from storage, and a server prewarms at startup.

use redoubt_conformance::{Server, read_metrics, redoubt_binary, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// A lower bound on the table's size in pages. `shared_buffers` holds about a quarter of this.
const MIN_TABLE_PAGES: f64 = 2000.0;
/// The size of a page patch in the file cache, in the 512-byte blocks that `stat` counts.
const STAT_BLOCKS_PER_PAGE_PATCH: u64 = 2;
const CREATE_TABLE_SQL: &str = "CREATE TABLE t AS SELECT g AS k, 1 AS n, rpad('secret', 900, 'x') AS filler FROM generate_series(1, 20000) g";

fn start(dir: &Path, setting: &str) -> (Server, u16) {
    let port = unused_port();
    let settings = [
        "shared_buffers=4MB",
        "autovacuum=off",
        "redoubt.executor=row",
        setting,
        &format!("redoubt.metrics_address=127.0.0.1:{port}"),
    ];
    let arguments: Vec<&str> = settings.into_iter().flat_map(|setting| ["-c", setting]).collect();
    let sql_port = unused_port();
    let mut command = Server::command(dir, sql_port, &arguments);
    command.envs(
        Some(dir.with_file_name("key")).filter(|key| key.exists()).map(|key| ("REDOUBT_KEY_FILE", key)),
    );
    (Server::start_from_command(command, dir, sql_port), port)
}

pub(crate) fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::yield_now();
    }
}

fn copy_files(from: &Path, to: &Path) {
    let _absent = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// Scans the table, and checks the result and whether the pages were read from storage.
fn check_scan((server, port): &(Server, u16), sum: &str, is_from_storage: bool, why: &str) {
    let reads = || read_metrics(*port, ["redoubt_page_reads_total"]).expect("the server counts")[0];
    let before = reads();
    assert_eq!(server.psql("SELECT sum(n) FROM t"), sum, "{why}");
    let read = reads() - before;
    assert!(
        if is_from_storage { read > MIN_TABLE_PAGES / 2.0 } else { read < MIN_TABLE_PAGES / 10.0 },
        "{why}: {read} pages read"
    );
}

#[test]
fn pages_are_read_from_the_file_cache_and_prewarmed_after_a_restart() {
    let dir = scratch_dir("caches").join("data");
    let running = start(&dir, "redoubt.file_cache_size=-1");
    running.0.psql(CREATE_TABLE_SQL);
    check_scan(&running, "20000", false, "as they were written");
    running.0.psql("UPDATE t SET n = 2 WHERE k % 10 = 0");
    check_scan(&running, "22000", false, "changed");
    assert_eq!(running.0.stop(), Some(0));

    fs::remove_dir_all(dir.join("file_cache")).expect("removed");
    let running = start(&dir, "redoubt.prewarm=on");
    wait_until("it is warm", || Server::read_log(&dir).contains("caches are warm"));
    check_scan(&running, "22000", false, "warmed");
    running.0.kill();

    fs::write(dir.join("file_cache/index"), "torn").expect("written");
    let running = start(&dir, "redoubt.prewarm=off");
    check_scan(&running, "22000", true, "without its index");
    check_scan(&running, "22000", false, "read before");
    running.0.kill();

    let warm_starts = || Server::read_log(&dir).matches("caches are warm").count();
    let (before, running) = (warm_starts(), start(&dir, "redoubt.file_cache_size=10MB"));
    wait_until("it is warm again", || warm_starts() > before);
    running.0.psql("SELECT count(*) FROM t");
    check_scan(&running, "22000", false, "twice its size, compressed");
    running.0.kill();

    let running = start(&dir, "redoubt.file_cache_size=0");
    (0..2).for_each(|_| check_scan(&running, "22000", true, "without the file cache"));
}

/// Starts a server that reuses the file cache of the previous run.
fn start_with_warm_file_cache(dir: &Path) -> (Server, u16) {
    let _absent = fs::remove_file(dir.join("prewarm"));
    let running = start(dir, "archive_mode=on");
    // The old cache index has been deleted by now, and the new one is written after the cache is verified.
    wait_until("it is verified", || dir.join("file_cache/index").exists());
    running
}

#[test]
fn the_file_cache_survives_a_stop_and_a_power_loss() {
    for is_encrypted in [false, true] {
        let dir = scratch_dir("warm").join("data");
        let cache = dir.join("file_cache");
        if is_encrypted {
            fs::write(dir.with_file_name("key"), "5a".repeat(32)).expect("written");
            fs::set_permissions(
                dir.with_file_name("key"),
                std::os::unix::fs::PermissionsExt::from_mode(0o600),
            )
            .expect("private");
        }
        let running = start(&dir, "archive_mode=on");
        // Records that are not yet archived stay in the nodes' log.
        running.0.psql("ALTER SYSTEM SET archive_timeout = '1h'");
        running.0.psql(&format!("SELECT pg_switch_wal(); {CREATE_TABLE_SQL}"));
        running.0.psql("CREATE TABLE pushes_it_out AS TABLE t LIMIT 9000");
        // Change a page that stays in memory, so that the file cache has an outdated version of it.
        running.0.psql("DELETE FROM t WHERE ctid = '(5,1)'");
        assert_eq!(running.0.stop(), Some(0));
        let running = start_with_warm_file_cache(&dir);
        // Save the cache index, to simulate a power loss in which the next change never reaches the cache on disk.
        fs::copy(cache.join("index"), dir.with_file_name("index")).expect("copied");
        check_scan(&running, "19999", false, "after a stop");
        running.0.psql("DELETE FROM t WHERE ctid = '(900,1)'");
        running.0.kill();
        fs::rename(dir.with_file_name("index"), cache.join("index")).expect("moved");
        let running = start_with_warm_file_cache(&dir);
        check_scan(&running, "19998", false, "after a power loss");
        running.0.kill();
        let found = Command::new("grep").args(["-rq", "secretx"]).arg(&cache).status().expect("grep runs");
        assert_eq!(found.success(), !is_encrypted);
    }
}

#[test]
fn a_file_cache_from_a_diverged_copy_of_the_volume_is_not_used() {
    let (dir, cold) = (scratch_dir("histories").join("data"), "redoubt.prewarm=off");
    let (twin, running) = (dir.with_file_name("twin"), start(&dir, "archive_mode=on"));
    running.0.psql(&format!(
        "SELECT pg_switch_wal(); {CREATE_TABLE_SQL}; COMMIT; SELECT pg_create_restore_point('p')"
    ));
    running.0.psql("DELETE FROM t WHERE k % 100 = 0");
    assert_eq!(running.0.stop(), Some(0));
    let backtrack =
        Command::new(redoubt_binary()).args(["backtrack", "--name", "p", "-D"]).arg(&dir).output();
    assert!(backtrack.expect("the binary starts").status.success());
    copy_files(&dir, &twin);
    // Both histories assign the same LSNs to the same pages.
    for (dir, n, sum) in [(&dir, 2, "20200"), (&twin, 3, "20400")] {
        let running = start(dir, cold);
        running.0.psql(&format!("UPDATE t SET n = {n} WHERE k % 100 = 1"));
        check_scan(&running, sum, false, "after a backtrack");
        assert_eq!(running.0.stop(), Some(0));
    }
    copy_files(&twin.join("file_cache"), &dir.join("file_cache"));
    check_scan(&start(&dir, cold), "20200", true, "with its twin's cache");
}

#[test]
fn dropped_tables_are_removed_from_the_file_cache() {
    let dir = scratch_dir("holes").join("data");
    let (server, _) = start(&dir, "redoubt.prewarm=off");
    let blocks = |prefix: &str| -> u64 {
        let files = fs::read_dir(dir.join("file_cache")).expect("a folder").flatten();
        let files = files.filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
        files.flat_map(|file| file.metadata()).map(|file| file.blocks()).sum()
    };
    // The table is incompressible, so the catalogs are only a small part of the cache.
    server.psql(
        "CREATE TABLE t AS SELECT k, (SELECT string_agg(sha512(int4send(k * 14 + i)), '') FROM generate_series(1, 14) i)
         FROM generate_series(1, 20000) k",
    );
    // A page is evicted from memory only when it is durable and another page is loaded, so one pass may write few
    // patches.
    wait_until("most pages have a patch", || {
        server.psql("SELECT max(prosrc) FROM pg_proc; BEGIN; DELETE FROM t WHERE k % 8 = 0; ROLLBACK");
        blocks("patches") > MIN_TABLE_PAGES as u64 * STAT_BLOCKS_PER_PAGE_PATCH
    });
    let before = ["pages", "patches"].map(|file| (file, blocks(file)));
    server.psql("DROP TABLE t");
    wait_until("the space is back", || before.iter().all(|(file, before)| blocks(file) <= before / 3));
}
