//! Tests a cluster of real processes from the clients' point of view: a zone is lost, then a third node, and then a
//! node returns.

mod damage;
mod pushdown;
mod tails;

use redoubt_conformance::acked_writes::{CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist};
use redoubt_conformance::members::{MemberProcess, cluster_status, kill_with_sigkill};
use redoubt_conformance::{Server, redoubt_binary, scratch_dir};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The timeout for anything that must eventually happen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a counter's value on each running node.
fn node_counters(server: &Server, name: &str) -> Vec<u64> {
    cluster_status(&server.dir)["nodes"]
        .as_array()
        .expect("nodes")
        .iter()
        .filter_map(|node| node[name].as_u64())
        .collect()
}

#[test]
fn the_cluster_survives_losing_a_zone_and_a_third_node() {
    let dir = scratch_dir("processes").join("data");
    let server = Server::start_with(
        &dir,
        redoubt_conformance::unused_port(),
        &["--processes", "-crestart_after_crash=off"],
    );
    server.psql(CREATE_ACKED_TABLE_SQL);
    let clients = WriteClients::start(&server, 4, 0);
    clients.wait_for_acks(40, &server);
    let refused = Command::new(redoubt_binary())
        .args(["start", "--processes", "--node", "4", "-D"])
        .arg(&dir)
        .output()
        .expect("the binary starts");
    assert!(!refused.status.success(), "a second node 4 was started beside a living one");

    // Zone a is lost, and clients are unaffected.
    kill_with_sigkill(&dir, "node-1");
    kill_with_sigkill(&dir, "node-2");
    let before = clients.acked_count();
    clients.wait_for_acks(before + 200, &server);
    let noted = clients.finish();
    assert_acked_writes_exist(&server, &noted, "after zone a was lost");
    assert_eq!(noted.iter().map(|(client, _)| client).collect::<std::collections::BTreeSet<_>>().len(), 4);

    // A third node is lost: writes block, and reads continue.
    kill_with_sigkill(&dir, "node-3");
    let mut write = server
        .psql_command()
        .args(["-c", "INSERT INTO kept VALUES (9, 9, 'a'), (9, 9, 'b')"])
        .stdout(Stdio::null())
        .spawn()
        .expect("psql starts");
    for _ in 0..20 {
        assert_acked_writes_exist(&server, &noted, "while writes wait");
        assert!(write.try_wait().expect("psql can be asked").is_none(), "a write did not wait for a quorum");
    }

    // A node returns: writes resume, and it fetches the records that it missed from its peers.
    let back = MemberProcess::start(&dir, &["--node", "1"]);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let ended = loop {
        if let Some(ended) = write.try_wait().expect("psql can be asked") {
            break ended;
        }
        assert!(Instant::now() < deadline, "the write still waits:\n{}", server.log_tail());
        std::thread::yield_now();
    };
    assert!(ended.success(), "the write failed in the end:\n{}", server.log_tail());
    let nodes = cluster_status(&dir)["nodes"].as_array().expect("nodes").clone();
    let node = nodes.iter().find(|node| node["node"] == 1).expect("node 1 is shown");
    let bytes = |name: &str| node[name].as_u64().unwrap_or_else(|| panic!("{name} in {node}"));
    assert!(bytes("peer_record_bytes") > bytes("writer_record_bytes"), "{node}");
    assert_acked_writes_exist(&server, &noted, "after node 1 came back");

    // After a restart of the whole cluster, the rows are the same.
    assert_eq!(server.stop(), Some(0));
    drop(back);
    let server = Server::start_with(&dir, redoubt_conformance::unused_port(), &["--processes"]);
    assert_acked_writes_exist(&server, &noted, "after a restart");
    assert_eq!(server.psql("SELECT count(*) FROM kept WHERE client = 9"), "2");
    server.assert_integrity();
    assert_eq!(server.stop(), Some(0));
    let exit = Server::start_expecting_failure(&dir, redoubt_conformance::unused_port(), &[]);
    assert!(exit.code.is_some_and(|code| code != 0), "{}", exit.stderr);
    assert_eq!(exit.stderr.trim().lines().count(), 1, "{}", exit.stderr);
}
