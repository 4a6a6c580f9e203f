//! Measures how fast a lost segment is rebuilt under load, compared with copying its file under the same load.

use crate::peer::{ServerKind, TestedServer, command_output};
use crate::pgbench;
use crate::processes::{OwnedProcess, kill_on_parent_exit_command};
use redoubt_conformance::Suite;
use redoubt_conformance::members::{
    MemberProcess, cluster_status, is_caught_up, kill_with_sigkill, segment_numbers,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The data size per unit of pgbench's scale factor.
const MIB_PER_SCALE_FACTOR: u32 = 15;
/// The TPC-B rate, chosen to leave spare CPU capacity on two cores.
const TRANSACTIONS_PER_SECOND: u32 = 500;
/// The node whose directory is deleted. It stores full segments.
const LOST_NODE_ID: u64 = 1;
/// A node's log counts as coalesced (applied to page images) once it has at most this many chunks of 16 MiB. `measure`
/// sets `redoubt.log_lazy_size` so that four chunks are retained, and this limit allows two more.
const MAX_COALESCED_LOG_CHUNKS: u64 = 6;
/// How often to poll the cluster status. More frequent polling would take CPU time from the repair.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(900);

/// The measurements of one repair.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RepairMeasurement {
    /// The size of the lost file of page images.
    mib: f64,
    /// The time to copy that file with direct I/O and flush it.
    copy_seconds: f64,
    /// The time from the start of the empty node until its new segments count in quorums.
    repair_seconds: f64,
    /// Commits per second during the repair.
    tps: f64,
}

impl fmt::Display for RepairMeasurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RepairMeasurement { mib, copy_seconds, repair_seconds, tps } = self;
        writeln!(f, "a lost segment of {mib:.0} MiB, with {TRANSACTIONS_PER_SECOND} tps offered")?;
        writeln!(f, "  copy of its file  {copy_seconds:6.1} s  {:4.0} MiB/s", mib / copy_seconds)?;
        write!(f, "  repair            {repair_seconds:6.1} s  {:4.0} MiB/s", mib / repair_seconds)?;
        write!(f, "  ({:.2} of the copy's rate, {tps:.0} tps meanwhile)", copy_seconds / repair_seconds)
    }
}

/// Loads `mib` MiB into a multi-process cluster under `home`, deletes one node's data, and measures the repair.
pub fn measure(suite: &Suite, home: &Path, mib: u32) -> Result<RepairMeasurement, String> {
    // With little log retained, nearly all data is in page images, as in a segment that has grown over time.
    let lazy = "redoubt.log_lazy_size=64MB";
    let peer = TestedServer::start(
        ServerKind::MultiProcess,
        suite,
        home,
        &[lazy.into(), "restart_after_crash=off".into()],
    )?;
    let dir = home.join("data");
    pgbench::load_realistic_rows(suite, peer.port(), mib.div_ceil(MIB_PER_SCALE_FACTOR))?;
    wait_for(&dir, |status| {
        (1..=6).all(|node| is_caught_up(status, node)) && is_log_mostly_coalesced(status)
    })?;
    let mut load = kill_on_parent_exit_command();
    suite.clean_environment(load.arg(suite.program_command("pgbench").get_program()));
    load.args(["-n", "-M", "prepared", "-c", "8", "-T", "86400", "-R", &TRANSACTIONS_PER_SECOND.to_string()]);
    // The latency limit keeps pgbench from catching up, during the repair, on transactions that the copy delayed.
    load.arg("--latency-limit=1000").args(pgbench::connection_arguments(&peer));
    let _load = OwnedProcess::start(load, &home.join("load.log"))?;

    let (images, bytes) = largest_file(&dir.join(format!("node-{LOST_NODE_ID}")))?;
    let copy_seconds = time_copy(&images, &home.join("copy"))?;
    let lost = wipe_node(&dir)?;
    let commits = || -> Result<f64, String> {
        let count = peer.run_sql(suite, "SELECT count(*) FROM pgbench_history")?;
        count.parse().map_err(|_| format!("not a count: {count}"))
    };
    let (before, started) = (commits()?, Instant::now());
    let _node = refill_node(&dir, &lost, &["-c", lazy])?;
    let repair_seconds = started.elapsed().as_secs_f64();
    let tps = (commits()? - before) / repair_seconds;
    Ok(RepairMeasurement { mib: bytes as f64 / f64::from(1 << 20), copy_seconds, repair_seconds, tps })
}

/// Kills node 1 and deletes its directory. Returns the IDs of its segments.
pub fn wipe_node(dir: &Path) -> Result<Vec<u64>, String> {
    let (name, lost) = (format!("node-{LOST_NODE_ID}"), segment_numbers(&cluster_status(dir), LOST_NODE_ID));
    kill_with_sigkill(dir, &name);
    std::fs::remove_dir_all(dir.join(&name)).map_err(|error| format!("{name}: {error}"))?;
    command_output(&mut Command::new("sync")).map(|_| lost)
}

/// Starts the wiped node and waits until its new segments count in quorums.
pub fn refill_node(dir: &Path, lost: &[u64], arguments: &[&str]) -> Result<MemberProcess, String> {
    let node = MemberProcess::start(dir, &[&["--node", &LOST_NODE_ID.to_string()], arguments].concat());
    wait_for(dir, |status| {
        is_caught_up(status, LOST_NODE_ID)
            && segment_numbers(status, LOST_NODE_ID).iter().all(|s| !lost.contains(s))
    })?;
    Ok(node)
}

fn wait_for(dir: &Path, condition: impl Fn(&Value) -> bool) -> Result<(), String> {
    let started = Instant::now();
    loop {
        let now = cluster_status(dir);
        if condition(&now) {
            return Ok(());
        }
        if started.elapsed() > TIMEOUT {
            return Err(format!("the segments do not become complete: {now:#}"));
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

/// Whether the nodes have applied most of the log from the data load to their page images. Until they have, that work
/// would slow down both the repair and the file copy that it is compared with.
fn is_log_mostly_coalesced(status: &Value) -> bool {
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    nodes.all(|node| node["chunks_in_use"].as_u64().is_some_and(|chunks| chunks <= MAX_COALESCED_LOG_CHUNKS))
}

fn largest_file(dir: &Path) -> Result<(PathBuf, u64), String> {
    let found = command_output(Command::new("find").arg(dir).args(["-type", "f", "-printf", "%s %p\n"]))?;
    let files = found.lines().filter_map(|line| {
        let (bytes, path) = line.split_once(' ')?;
        Some((PathBuf::from(path), bytes.parse().ok()?))
    });
    files.max_by_key(|(_, bytes)| *bytes).ok_or_else(|| format!("{} is empty", dir.display()))
}

fn time_copy(from: &Path, to: &Path) -> Result<f64, String> {
    let mut dd = Command::new("dd");
    dd.args([format!("if={}", from.display()), format!("of={}", to.display())]);
    let started = Instant::now();
    command_output(dd.args(["bs=1M", "iflag=direct", "oflag=direct", "conv=fsync"]))?;
    let seconds = started.elapsed().as_secs_f64();
    std::fs::remove_file(to).map_err(|error| format!("{}: {error}", to.display()))?;
    Ok(seconds)
}
