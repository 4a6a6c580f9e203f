//! Tests that a bulk writer is throttled, which leaves log capacity for small transactions.

use super::*;
use redoubt_conformance::members;

/// A guard that suspends three nodes, and resumes them on drop, even after a failure.
struct QuorumLossGuard<'a>(&'a Server);

impl<'a> QuorumLossGuard<'a> {
    fn begin(server: &'a Server) -> Self {
        let stopped = Self(server);
        stopped.signal_three_nodes("-STOP");
        stopped
    }

    fn signal_three_nodes(&self, name: &str) {
        ["node-1", "node-2", "node-3"].iter().for_each(|node| members::send_signal(&self.0.dir, node, name));
    }
}

impl Drop for QuorumLossGuard<'_> {
    fn drop(&mut self) {
        self.signal_three_nodes("-CONT");
    }
}

#[test]
fn a_bulk_writer_waits_with_a_short_backlog_and_can_be_cancelled() {
    let server = Server::start_with(
        &scratch_dir("throttle").join("data"),
        unused_port(),
        &["--processes", "-cautovacuum=off"],
    );
    let load = |rows: u32| {
        format!("INSERT INTO bulk SELECT repeat(md5(n::text), 30) FROM generate_series(1, {rows}) n")
    };
    let throttled = "pg_stat_activity WHERE wait_event_type = 'IO' AND wait_event = 'WriteThrottle'";
    let cancel = format!("SELECT pg_cancel_backend(pid) FROM {throttled}");
    // After this, every page that the later statements need is cached.
    server.psql(&format!(
        "CREATE TABLE small AS SELECT 1 AS v; CREATE TABLE bulk (v text); {}; {cancel}",
        load(1)
    ));
    let no_quorum = QuorumLossGuard::begin(&server);
    let mut cancelled = spawn_psql(&server, &load(40_000));
    wait_for_rows(&server, throttled);
    wait(|| members::cluster_status(&server.dir)["writer"]["throttled_by"] == "quorum");
    let writer = members::cluster_status(&server.dir)["writer"].take();
    assert!(writer["unacked_bytes"].as_u64() < Some(16 << 20) && writer["backlog_ms"] != 0, "{writer}");

    let mut small = spawn_psql(&server, "UPDATE small SET v = 2");
    wait_for_rows(&server, "pg_stat_activity WHERE wait_event = 'QuorumCommit' AND query LIKE 'UPDATE%'");
    assert_eq!(server.psql(&cancel), "t");
    assert!(!cancelled.wait().expect("it ends").success());

    // The cancelled session has left the queue.
    let mut finished = spawn_psql(&server, &load(5_000));
    wait_for_rows(&server, throttled);
    drop(no_quorum);
    assert!(small.wait().expect("it ends").success() && finished.wait().expect("it ends").success());
    assert_eq!(server.psql("SELECT count(*), (TABLE small) FROM bulk"), "5001|2");
    server.stop();
}
