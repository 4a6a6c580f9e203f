//! Measures one round of one benchmark case on one server.

use crate::accounting::{ResourceUsage, loopback_bytes, memory_kb, resource_usage};
use crate::cell::{BenchmarkCase, Workload};
use crate::idle;
use crate::peer::TestedServer;
use crate::pgbench;
use crate::sysbench::Sysbench;
use redoubt_conformance::Suite;
use redoubt_conformance::disk::device_flushes;
use serde::{Deserialize, Serialize};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// How often memory usage is sampled during a round.
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The results that the load generator (pgbench or sysbench) reports for a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadReport {
    /// The number of completed transactions.
    pub transactions: u64,
    /// The number of failed transactions.
    pub failed_transactions: u64,
    /// Transactions per second, excluding connection time.
    pub tps: f64,
    /// The median, 95th and 99th percentile of latency, in milliseconds.
    pub latency_percentiles_ms: [f64; 3],
}

/// The measured results of one round.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Measurement {
    /// The number of completed transactions.
    pub transactions: u64,
    /// The number of failed transactions.
    pub failed: u64,
    /// Transactions per second.
    pub tps: f64,
    /// Median, 95th and 99th percentile of latency, in milliseconds.
    pub latency_ms: [f64; 3],
    /// CPU time of all server processes per transaction, in microseconds.
    pub cpu_us_per_transaction: f64,
    /// Bytes of log generated per transaction, not multiplied by the number of copies.
    pub log_bytes_per_transaction: f64,
    /// Bytes that all server processes wrote to the storage device, per transaction.
    pub written_bytes_per_transaction: f64,
    /// Bytes sent over the loopback device per transaction, including both client and replication traffic.
    #[serde(default)]
    pub wire_bytes_per_transaction: f64,
    /// Disk cache flushes per transaction, summed over all copies. `None` if the kernel does not count them.
    #[serde(default)]
    pub flushes_per_transaction: Option<f64>,
    /// The highest sampled memory usage, in KiB.
    pub peak_memory_kb: u64,
    /// The error, if the run did not complete successfully.
    #[serde(default)]
    pub trouble: Option<String>,
}

impl Measurement {
    /// Runs a pgbench case for at least one second. Returns an error if any transaction fails.
    pub fn run_without_failures(
        suite: &Suite,
        peer: &TestedServer,
        cell: &BenchmarkCase,
        seconds: u32,
    ) -> Result<Measurement, String> {
        let measured = Measurement::run(suite, None, peer, cell, seconds.max(1))?;
        match measured.failed {
            0 => Ok(measured),
            failed => Err(format!(
                "{cell} on {}: {failed} failed. {}",
                peer.name,
                measured.trouble.unwrap_or_default()
            )),
        }
    }

    /// Runs a benchmark case and collects the measurements. If the load fails, the failure is recorded in the
    /// measurement rather than returned as an error.
    pub fn run(
        suite: &Suite,
        sysbench: Option<&Sysbench>,
        peer: &TestedServer,
        cell: &BenchmarkCase,
        seconds: u32,
    ) -> Result<Measurement, String> {
        let roots = peer.root_pids();
        let idle = idle::open(peer.port(), cell.idle_sessions)?;
        let prepared = match (cell.load, sysbench) {
            (Workload::Sysbench(script), Some(sysbench)) => sysbench.prepare(peer, script, cell.clients),
            _ => Ok(()),
        };
        let log_before = peer.log_bytes(suite)?;
        let before = KernelCounters::now(peer, &roots);
        let (stop, stopped) = channel::<()>();
        let watched = roots.clone();
        let watcher = std::thread::spawn(move || {
            let mut peak = memory_kb(&watched);
            while stopped.recv_timeout(MEMORY_SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(memory_kb(&watched));
            }
            peak
        });
        let run = prepared.and_then(|()| match (cell.load, sysbench) {
            (Workload::Sysbench(script), Some(sysbench)) => sysbench.run(peer, script, cell.clients, seconds),
            (Workload::Sysbench(_), None) => Err("sysbench is not there".into()),
            _ => pgbench::run(suite, peer, cell, seconds),
        });
        let after = KernelCounters::now(peer, &roots);
        drop(stop);
        let peak_memory_kb = watcher.join().map_err(|_| "the watcher of memory died".to_string())?;
        drop(idle);
        let log_after = peer.log_bytes(suite)?;
        let run = run.and_then(|run| match cell.load {
            Workload::Scripted(load) => crate::scripted::check_consistency(suite, peer, load).map(|()| run),
            _ => Ok(run),
        });
        let (run, trouble) = match run {
            Ok(run) => (run, None),
            Err(trouble) => (LoadReport { failed_transactions: 1, ..LoadReport::default() }, Some(trouble)),
        };
        let each =
            |after: u64, before: u64| after.saturating_sub(before) as f64 / run.transactions.max(1) as f64;
        Ok(Measurement {
            transactions: run.transactions,
            failed: run.failed_transactions,
            tps: run.tps,
            latency_ms: run.latency_percentiles_ms,
            cpu_us_per_transaction: each(after.usage.cpu_us, before.usage.cpu_us),
            log_bytes_per_transaction: each(log_after, log_before),
            written_bytes_per_transaction: each(after.usage.written_bytes, before.usage.written_bytes),
            wire_bytes_per_transaction: each(after.loopback_bytes, before.loopback_bytes),
            flushes_per_transaction: after
                .flushes
                .zip(before.flushes)
                .map(|(after, before)| each(after, before)),
            peak_memory_kb,
            trouble,
        })
    }
}

/// A snapshot of the kernel's resource counters.
struct KernelCounters {
    usage: ResourceUsage,
    loopback_bytes: u64,
    flushes: Option<u64>,
}

impl KernelCounters {
    fn now(peer: &TestedServer, roots: &[u32]) -> KernelCounters {
        KernelCounters {
            usage: resource_usage(roots),
            loopback_bytes: loopback_bytes(),
            flushes: device_flushes(&peer.data_directory),
        }
    }
}
