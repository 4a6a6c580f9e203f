//! Soak test with TPC-B: memory stays below `shared_buffers` plus a fixed allowance, and the data directory stops
//! growing except for the added rows.
//!
//! `make test-all` runs enough transactions for a small log to wrap around twice. `make soak` runs for thirty minutes
//! at scale 10 with ordinary user settings, beside the load of `soak/mixed.rs`.

mod mixed;

use redoubt_conformance::{Server, pgbench_path, read_metrics, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

/// The memory that the server may use in addition to `shared_buffers`. It covers the page caches and log indexes of six
/// storage nodes, and also plans and sessions.
const NON_BUFFER_MEMORY_BYTES: u64 = 256 << 20;
/// The number of copies of each log record: one per storage node.
const LOG_COPIES: u64 = 6;
const PAGE_COPIES: u64 = 3;
/// The number of samples taken during the run.
const SAMPLE_COUNT: u64 = 12;
/// The directory size is measured as the minimum over this many consecutive samples.
const SAMPLES_PER_SIZE: usize = 3;
const CLIENT_COUNT: u64 = 8;
/// The number of transactions between two samples of the directory size, when no duration is given. It is chosen so
/// that the nodes' page stores reach their final size well within the first half of the run. That takes about 80,000
/// transactions, by which time a store has rewritten all pages of the accounts table at once.
const TRANSACTIONS_PER_SAMPLE: u64 = 16_000;

/// The duration, data size and settings of a run.
struct SoakConfig {
    /// The pgbench arguments that limit how long pgbench runs between two samples.
    run_limit_args: [String; 2],
    scale: &'static str,
    shared_buffers_bytes: u64,
    settings: &'static [&'static str],
    /// The value of `redoubt.log_size`, in bytes.
    log_bytes: u64,
}

impl SoakConfig {
    fn new() -> SoakConfig {
        match std::env::var("SOAK_MINUTES") {
            Ok(minutes) => SoakConfig {
                run_limit_args: [
                    "-T".into(),
                    (60 * minutes.parse::<u64>().expect("a number") / SAMPLE_COUNT).to_string(),
                ],
                scale: "10",
                shared_buffers_bytes: 128 << 20,
                settings: &["-c", "shared_buffers=128MB"],
                log_bytes: 2 << 30,
            },
            Err(_) => SoakConfig {
                run_limit_args: ["-t".into(), (TRANSACTIONS_PER_SAMPLE / CLIENT_COUNT).to_string()],
                scale: "1",
                shared_buffers_bytes: 32 << 20,
                settings: &[
                    "-c",
                    "shared_buffers=32MB",
                    "-c",
                    "redoubt.log_size=128MB",
                    "-c",
                    "redoubt.log_lazy_size=16MB",
                    // Make vacuums happen in both halves of the run, as they do in a long run.
                    "-c",
                    "autovacuum_naptime=2s",
                ],
                log_bytes: 128 << 20,
            },
        }
    }
}

/// Measurements taken at one point in time.
struct Sample {
    transactions: u64,
    memory_bytes: u64,
    directory_bytes: u64,
    /// The size of the storage nodes' log in the data directory. It grows to what the peak load needed, up to the log
    /// size limit.
    log_bytes: u64,
    /// The size of `pgbench_history`, which grows by one row per transaction.
    history_bytes: u64,
}

impl Sample {
    fn take(server: &Server) -> Sample {
        let answer =
            server.psql("SELECT count(*), pg_total_relation_size('pgbench_history') FROM pgbench_history");
        let (count, bytes) = answer.split_once('|').expect("two columns");
        Sample {
            transactions: count.parse().expect("a number"),
            memory_bytes: resident_bytes(server.pid()),
            directory_bytes: bytes_on_disk(&server.dir),
            log_bytes: bytes_on_disk(&server.dir.join("volume/log")),
            history_bytes: bytes.parse().expect("a number"),
        }
    }

    /// Returns the size of the data directory, excluding the nodes' log and the rows added to `pgbench_history`.
    fn steady_state_bytes(&self) -> u64 {
        self.directory_bytes.saturating_sub(self.log_bytes + PAGE_COPIES * self.history_bytes)
    }
}

fn resident_bytes(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the server runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a process has memory");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
}

/// Returns the disk space allocated to a directory's files, as opposed to their apparent size.
fn bytes_on_disk(path: &Path) -> u64 {
    // Files are created and deleted while the server runs.
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    if !metadata.is_dir() {
        return metadata.blocks() * 512;
    }
    let Ok(entries) = fs::read_dir(path) else { return 0 };
    entries.filter_map(Result::ok).map(|entry| bytes_on_disk(&entry.path())).sum()
}

fn pgbench_command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
    command.args(arguments).arg("postgres").stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs pgbench until the next sample is due, and asserts that it succeeds.
fn run_pgbench(server: &Server, until: &[String; 2]) {
    let clients = CLIENT_COUNT.to_string();
    let arguments = ["-n", "-M", "prepared", "-c", &clients, &until[0], &until[1]];
    let output = pgbench_command(server, &arguments).output().expect("pgbench starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let is_good = output.status.success() && text.contains("number of failed transactions: 0 ");
    assert!(is_good, "{text}{}\n{}", String::from_utf8_lossy(&output.stderr), server.log_tail());
}

#[test]
fn memory_use_and_directory_size_level_off() {
    let plan = SoakConfig::new();
    let dir = scratch_dir("soak").join("data");
    let metrics_port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{metrics_port}");
    let arguments = [&["-c", &address], plan.settings].concat();
    let server = Server::start_with(&dir, unused_port(), &arguments);
    let loaded = pgbench_command(&server, &["-i", "-q", "-s", plan.scale]).output().expect("pgbench starts");
    assert!(loaded.status.success(), "{}", server.log_tail());
    println!(
        "{:>8} {:>12} {:>10} {:>13} {:>11}",
        "seconds", "transactions", "memory MiB", "directory MiB", "history MiB"
    );
    let started = Instant::now();
    let looks: Vec<Sample> = (0..SAMPLE_COUNT)
        .map(|_| {
            run_pgbench(&server, &plan.run_limit_args);
            let look = Sample::take(&server);
            let Sample { transactions, memory_bytes, directory_bytes, history_bytes, .. } = look;
            let [memory, directory, history] = [memory_bytes, directory_bytes, history_bytes].map(to_mib);
            println!(
                "{:>8} {transactions:>12} {memory:>10} {directory:>13} {history:>11}",
                started.elapsed().as_secs()
            );
            look
        })
        .collect();
    let bound = plan.shared_buffers_bytes + NON_BUFFER_MEMORY_BYTES;
    let most = looks.iter().map(|look| look.memory_bytes).max().expect("there were looks");
    assert!(most <= bound, "{} MiB of memory, more than {}", to_mib(most), to_mib(bound));
    // The directory's size shows whether space is reused only if the log has wrapped around.
    let [redo_bytes] = read_metrics(metrics_port, ["redoubt_redo_bytes_total"]).expect("the server counts");
    let written = redo_bytes as u64 * LOG_COPIES;
    assert!(written > 2 * plan.log_bytes, "only {} MiB of log were written", to_mib(written));
    let log = looks.iter().map(|look| look.log_bytes).max().expect("there were looks");
    assert!(
        log > 0 && log <= plan.log_bytes,
        "{} MiB of log, more than {}",
        to_mib(log),
        to_mib(plan.log_bytes)
    );
    // Page files grow until the cleaner compacts them, which happens at unpredictable times. A leak raises the size
    // that they shrink back to.
    let [half, end] = [SAMPLE_COUNT / 2, SAMPLE_COUNT - 1].map(|last| {
        looks[..=last as usize]
            .iter()
            .rev()
            .take(SAMPLES_PER_SIZE)
            .map(Sample::steady_state_bytes)
            .min()
            .expect("there were looks")
    });
    assert!(
        end <= half + half / 8,
        "besides the log, the directory went from {} MiB to {}",
        to_mib(half),
        to_mib(end)
    );
}

fn to_mib(bytes: u64) -> u64 {
    bytes >> 20
}
