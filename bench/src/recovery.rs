//! Measures the time from a server's restart after kill -9 to its first query result.

use crate::cell::{BenchmarkCase, Protocol, Workload};
use crate::peer::TestedServer;
use redoubt_conformance::Suite;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// How often to check that the load is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Kills the server after `seconds` of full load. Returns the seconds until it is ready again.
pub fn measure_recovery(
    suite: &Suite,
    peer: &mut TestedServer,
    seconds: u32,
    clients: u32,
) -> Result<f64, String> {
    let cell =
        BenchmarkCase { load: Workload::Tpcb, protocol: Protocol::Prepared, clients, idle_sessions: 0 };
    let mut load = suite.program_command("pgbench");
    load.args(["-n", "-b", cell.load.script(), "-M", cell.protocol.as_str(), "-c", &clients.to_string()]);
    // The duration is longer than needed, because the load ends when the server is killed.
    load.args(["-j", "2", "-T", &(seconds * 10 + 60).to_string(), "-h", "127.0.0.1"]);
    load.args(["-p", &peer.port().to_string(), "-U", "postgres", "postgres"]);
    load.stdout(Stdio::null()).stderr(Stdio::null());
    let mut load = load.spawn().map_err(|error| format!("pgbench: {error}"))?;
    let until = Instant::now() + Duration::from_secs(u64::from(seconds));
    while let Some(left) = until.checked_duration_since(Instant::now()) {
        if let Some(status) = load.try_wait().map_err(|error| error.to_string())? {
            return Err(format!("the load on {} ended by itself: {status}", peer.name));
        }
        std::thread::park_timeout(left.min(POLL_INTERVAL));
    }
    let started = Instant::now();
    peer.kill_and_start()?;
    peer.wait_until_ready(suite)?;
    let ready = started.elapsed().as_secs_f64();
    let _ended = load.kill();
    load.wait().map_err(|error| error.to_string())?;
    Ok(ready)
}
