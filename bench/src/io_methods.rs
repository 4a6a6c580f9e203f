//! Compares TPC-B on io_uring and on the portable I/O method. Both servers stay up and are loaded alternately, so that
//! a change in the machine's speed affects both.

use crate::cell::{BenchmarkCase, Protocol, Workload};
use crate::measurement::Measurement;
use crate::peer::{ServerKind, TestedServer};
use crate::pgbench;
use redoubt_conformance::Suite;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

const METHODS: [&str; 2] = ["io_uring", "portable"];
const BENCHMARK_CASE: BenchmarkCase =
    BenchmarkCase { load: Workload::Tpcb, protocol: Protocol::Prepared, clients: 8, idle_sessions: 0 };
const ROUND_SECONDS: u32 = 5;

/// The throughput of one server configuration under each I/O method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IoMethodComparison {
    peer: String,
    /// Transactions per second in each round, in the order of `METHODS`.
    tps: Vec<[f64; 2]>,
}

impl fmt::Display for IoMethodComparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let turns = self.tps.len();
        let [uring, portable] =
            [0, 1].map(|at| self.tps.iter().map(|tps| tps[at]).sum::<f64>() / turns as f64);
        let ahead = self.tps.iter().filter(|tps| tps[0] > tps[1]).count();
        write!(f, "{}: io_uring {uring:.0} tps, portable {portable:.0} tps", self.peer)?;
        write!(f, " ({:.2}; ahead in {ahead} of {turns} turns)", uring / portable)
    }
}

/// Starts one server per I/O method under `home` and loads each for `seconds`, after a warm-up of half that time.
pub fn measure(
    suite: &Suite,
    name: ServerKind,
    home: &Path,
    scale: u32,
    seconds: u32,
) -> Result<IoMethodComparison, String> {
    let start = |method: &str| {
        let peer =
            TestedServer::start(name, suite, &home.join(method), &[format!("redoubt.io_method={method}")])?;
        pgbench::load_tables(suite, &peer, scale).map(|_| peer)
    };
    let peers = [start(METHODS[0])?, start(METHODS[1])?];
    let take = |peer, seconds| {
        Measurement::run_without_failures(suite, peer, &BENCHMARK_CASE, seconds).map(|one| one.tps)
    };
    peers.iter().try_for_each(|peer| take(peer, seconds / 2).map(drop))?;
    let turn = |_| Ok([take(&peers[0], ROUND_SECONDS)?, take(&peers[1], ROUND_SECONDS)?]);
    let tps = (0..seconds.div_ceil(ROUND_SECONDS).max(1)).map(turn).collect::<Result<_, String>>()?;
    drop(peers);
    std::fs::remove_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))?;
    Ok(IoMethodComparison { peer: name.to_string(), tps })
}
