//! TPC-B on io_uring against the portable device. Both servers run and take turns, so a change of the machine's speed meets both.

use crate::cell::{Cell, Load, Protocol};
use crate::measurement::Measurement;
use crate::peer::{Peer, PeerName};
use crate::pgbench;
use redoubt_conformance::Suite;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

const METHODS: [&str; 2] = ["io_uring", "portable"];
const CELL: Cell = Cell { load: Load::Tpcb, protocol: Protocol::Prepared, clients: 8, idle: 0 };
const TURN_SECONDS: u32 = 5;

/// The rates of one kind of peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IoMethods {
    peer: String,
    /// For each turn, in the order of `METHODS`.
    tps: Vec<[f64; 2]>,
}

impl fmt::Display for IoMethods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let turns = self.tps.len();
        let [uring, portable] =
            [0, 1].map(|at| self.tps.iter().map(|tps| tps[at]).sum::<f64>() / turns as f64);
        let ahead = self.tps.iter().filter(|tps| tps[0] > tps[1]).count();
        write!(f, "{}: io_uring {uring:.0} tps, portable {portable:.0} tps", self.peer)?;
        write!(f, " ({:.2}; ahead in {ahead} of {turns} turns)", uring / portable)
    }
}

/// Gives each of two servers below `home` so many seconds of load, after a warm-up of half as many.
pub fn measure(
    suite: &Suite,
    name: PeerName,
    home: &Path,
    scale: u32,
    seconds: u32,
) -> Result<IoMethods, String> {
    let start = |method: &str| {
        let peer = Peer::start(name, suite, &home.join(method), &[format!("redoubt.io_method={method}")])?;
        pgbench::load(suite, &peer, scale).map(|_| peer)
    };
    let peers = [start(METHODS[0])?, start(METHODS[1])?];
    let take = |peer, seconds| Measurement::without_failures(suite, peer, &CELL, seconds).map(|one| one.tps);
    peers.iter().try_for_each(|peer| take(peer, seconds / 2).map(drop))?;
    let turn = |_| Ok([take(&peers[0], TURN_SECONDS)?, take(&peers[1], TURN_SECONDS)?]);
    let tps = (0..seconds.div_ceil(TURN_SECONDS).max(1)).map(turn).collect::<Result<_, String>>()?;
    drop(peers);
    std::fs::remove_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))?;
    Ok(IoMethods { peer: name.to_string(), tps })
}
