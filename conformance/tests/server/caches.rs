//! More data than `shared_buffers`: the file cache spares storage, and a server that starts warms itself.

use redoubt_conformance::{Server, metrics, scratch_dir, unused_port};
use std::path::Path;
use std::time::{Duration, Instant};

/// The table has more pages than this, and `shared_buffers` a quarter as many.
const PAGES: f64 = 2000.0;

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
    (Server::start_with(dir, unused_port(), &arguments), port)
}

/// Scans the table, and checks the answer and where its pages came from.
fn check((server, port): &(Server, u16), sum: &str, is_from_storage: bool, why: &str) {
    let reads = || metrics(*port, ["redoubt_page_reads_total"]).expect("the server counts")[0];
    let before = reads();
    assert_eq!(server.psql("SELECT sum(n) FROM t"), sum, "{why}");
    let read = reads() - before;
    assert!(
        if is_from_storage { read > PAGES / 2.0 } else { read < PAGES / 10.0 },
        "{why}: {read} pages read"
    );
}

#[test]
fn pages_come_from_the_file_cache_and_return_to_it_after_a_start() {
    let dir = scratch_dir("caches").join("data");
    let running = start(&dir, "redoubt.file_cache_size=-1");
    running.0.psql("CREATE TABLE t AS SELECT g AS k, 1 AS n, repeat('x', 900) AS filler FROM generate_series(1, 20000) g");
    check(&running, "20000", false, "as they were written");
    running.0.psql("UPDATE t SET n = 2 WHERE k % 10 = 0");
    check(&running, "22000", false, "changed");
    assert_eq!(running.0.stop(), Some(0));

    let running = start(&dir, "redoubt.prewarm=on");
    let deadline = Instant::now() + Duration::from_secs(60);
    while !Server::log(&dir).contains("caches are warm") {
        assert!(Instant::now() < deadline, "{}", running.0.log_tail());
        std::thread::yield_now();
    }
    check(&running, "22000", false, "warmed");
    running.0.kill();

    let running = start(&dir, "redoubt.prewarm=off");
    check(&running, "22000", true, "nothing of the file outlives its server");
    check(&running, "22000", false, "read before");
    running.0.kill();

    let running = start(&dir, "redoubt.file_cache_size=0");
    (0..2).for_each(|_| check(&running, "22000", true, "without the file cache"));
}
