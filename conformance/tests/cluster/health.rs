//! Tests that the status, health probes and metrics report only what was actually checked.

use crate::{Cluster, loopback_address, wait};
use redoubt_conformance::{members, read_metrics};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;

fn probe_passes(port: u16, path: &str) -> bool {
    let (mut stream, mut answer) =
        (TcpStream::connect(loopback_address(port)).expect("it listens"), String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).expect("sent");
    stream.read_to_string(&mut answer).expect("an answer");
    answer.contains(" 200 OK")
}

#[test]
fn a_hung_reader_shows_lag_and_health_probes_fail_without_storage() {
    let cluster = Cluster::start_with(1, |port| {
        vec![format!("-credoubt.metrics_address={}", loopback_address(port + 30)), "-carchive_mode=on".into()]
    });
    let (writer, reader) = (cluster.server.port + 30, cluster.server.port + 31);
    let rules = include_str!("../../../packaging/prometheus/alerts.yml");
    let words = rules.split(|c: char| !c.is_alphanumeric() && c != '_');
    let only_with_etcd = "redoubt_metadata_writable";
    for name in words.filter(|word| word.starts_with("redoubt_") && *word != only_with_etcd) {
        wait(name, || read_metrics(writer, [name]).is_ok());
    }

    let hung = cluster.pause("instance-2");
    wait("its lag grows", || {
        cluster.instances_with_role("reader").iter().any(|one| one["lag_us"].as_u64() > Some(2_000_000))
    });
    let lags = "SELECT replay_lag > '2 s' FROM pg_stat_replication";
    wait("also in SQL", || cluster.server.psql(lags) == "t");
    drop(hung);

    let probes = || {
        [(writer, "/readyz"), (writer, "/primary"), (reader, "/readyz"), (reader, "/replica")]
            .map(|(port, path)| probe_passes(port, path))
    };
    let tolerates = |writes: i32, data: i32| {
        wait("the tolerance", || {
            members::cluster_status(&cluster.server.dir)["writer"]["tolerates"]
                == json!({ "writes": writes, "data": data })
        });
    };
    tolerates(2, 2);
    wait("the probes pass", || probes() == [true; 4]);
    // These nodes have the full segments.
    for (node, left) in [(1, 1), (3, 0), (5, -1)] {
        let pid =
            members::member_pid(&cluster.server.dir, &format!("node-{node}")).parse().expect("a number");
        members::send_signal(&cluster.server.dir, &format!("node-{node}"), "-TERM");
        wait("it stops", || !members::is_running(pid));
        tolerates(left, left);
    }
    wait("the probes fail", || probes() == [false; 4]);
    assert_eq!(read_metrics(writer, ["redoubt_write_failures_tolerated"]), Ok([-1.0]));
    assert!(probe_passes(writer, "/healthz"));
    let back = members::MemberProcess::start(&cluster.server.dir, &["--node", "5"]);
    wait("the probes pass again", || probes() == [true; 4]);
    drop((cluster, back));
}
