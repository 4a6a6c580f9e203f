//! Tests that crash recovery replays no log: a server that was killed under load accepts queries quickly, however much
//! of its log has not been coalesced into page images.
//!
//! `make test-all` uses a log of a few chunks and checks counters, which are the same on any machine. `make crash-start`
//! writes 2 GiB of log and reports how long each start took.

use redoubt_conformance::{Server, pgbench_path, read_metrics, scratch_dir, unused_port};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const LOG_CHUNK_MIB: u64 = 16;
/// How often the log's length is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A query over the constantly updated tables. When it is the first query after a start, it forces their pages to be
/// reconstructed from the log.
const HOT_TABLES_QUERY: &str =
    "SELECT sum(bbalance) = (SELECT sum(tbalance) FROM pgbench_tellers) FROM pgbench_branches";

/// Starts a server whose log grows without being coalesced into page images. Returns it with its metrics port.
fn start(dir: &Path, log_mib: u64) -> (Server, u16) {
    let metrics_port = unused_port();
    let settings = [
        format!("redoubt.log_size={}MB", 4 * log_mib),
        format!("redoubt.log_lazy_size={}MB", 2 * log_mib),
        format!("redoubt.metrics_address=127.0.0.1:{metrics_port}"),
    ];
    let arguments: Vec<&str> = settings.iter().flat_map(|setting| ["-c", setting.as_str()]).collect();
    (Server::start_with(dir, unused_port(), &arguments), metrics_port)
}

fn spawn_pgbench(server: &Server, arguments: &[&str]) -> Child {
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
    command.args(arguments).arg("postgres").stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().expect("pgbench starts")
}

/// Runs TPC-B until the log uses at least `chunks` chunks, and has grown by at least one chunk during this call. Then
/// kills the server under load.
fn run_load_then_kill_server((server, metrics_port): (Server, u16), chunks: u64) {
    let in_use = || -> u64 {
        let [in_use] = read_metrics(metrics_port, ["redoubt_log_chunks"]).expect("the server counts");
        in_use as u64
    };
    let enough = chunks.max(in_use() + 1);
    let mut load = spawn_pgbench(&server, &["-n", "-M", "prepared", "-c", "8", "-T", "3600"]);
    while in_use() < enough {
        assert!(load.try_wait().expect("pgbench can be asked").is_none(), "pgbench gave up");
        // Polling without a pause would take CPU time from the load.
        std::thread::park_timeout(POLL_INTERVAL);
    }
    server.kill();
    load.wait().expect("pgbench ends when its server is gone");
}

#[test]
fn a_crash_restart_does_not_replay_the_whole_log() {
    let full = std::env::var("REDOUBT_OPENING_MIB").ok();
    let log_mib = full.as_ref().map_or(14 * LOG_CHUNK_MIB, |mib| mib.parse().expect("a number of MiB"));
    let chunks = log_mib / LOG_CHUNK_MIB;
    // Loading writes up to 30 MiB of log per scale unit. TPC-B writes the rest.
    let scale = (log_mib / 128).to_string();
    let dir = scratch_dir("opening").join("data");
    let mut running = start(&dir, log_mib);
    let filled = spawn_pgbench(&running.0, &["-i", "-q", "-s", &scale]).wait().expect("pgbench ends");
    assert!(filled.success(), "pgbench -i\n{}", running.0.log_tail());
    let mut ready_after = Vec::new();
    for _ in 0..if full.is_some() { 5 } else { 1 } {
        run_load_then_kill_server(running, chunks);
        running = start(&dir, log_mib);
        let (server, metrics_port) = &running;
        assert_eq!(server.psql(HOT_TABLES_QUERY), "t");
        let counts = ["redoubt_log_chunks", "redoubt_records_applied_total", "redoubt_page_reads_total"];
        let [in_use, applied, pages] = read_metrics(*metrics_port, counts).expect("the server counts");
        println!(
            "ready after {:.2} s: {} MiB of log, {pages} pages read, {applied} records applied for them",
            server.startup_duration.as_secs_f64(),
            in_use as u64 * LOG_CHUNK_MIB
        );
        assert!(in_use as u64 >= chunks, "the log was made into images");
        // Each transaction wrote about a dozen records for pages that startup or the query reads. Measured: 1.1 records
        // are applied per transaction, and 11.5 if hot pages get no images until the log is full.
        let transactions: f64 =
            server.psql("SELECT count(*) FROM pgbench_history").parse().expect("a number");
        assert!(
            applied < 4.0 * transactions,
            "{applied} records were applied, of {transactions} transactions"
        );
        ready_after.push(server.startup_duration);
    }
    ready_after.sort_unstable();
    println!(
        "median {:?}, worst {:?}",
        ready_after[ready_after.len() / 2],
        ready_after[ready_after.len() - 1]
    );
    drop(running);
    std::fs::remove_dir_all(dir.parent().expect("a scratch directory")).expect("it can be removed");
}
