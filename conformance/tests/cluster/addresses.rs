//! Tests which instance each port leads to, and how clients and load balancers find an instance by role.

use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, wait};
use redoubt_conformance::members;
use redoubt_conformance::raw_client::{RawClient, encode_packet};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

fn http_status(port: u16, path: &str) -> String {
    let (mut stream, mut text) =
        (std::net::TcpStream::connect(("127.0.0.1", port)).expect("it listens"), String::new());
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n")
        .and_then(|()| stream.read_to_string(&mut text))
        .expect("an answer");
    text.split(' ').nth(1).expect("a status").to_owned()
}

fn query_instance_and_role(conninfo: &str) -> String {
    let output = Command::new("psql")
        .args(["-XAt", "-U", "postgres", "-c", INSTANCE_AND_ROLE_QUERY, conninfo])
        .output()
        .expect("psql runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
}

#[test]
fn clients_reach_the_writer_and_readers_before_and_after_a_failover() {
    let cluster =
        Cluster::start_with(1, |port| vec![format!("-credoubt.metrics_address=127.0.0.1:{}", port + 21)]);
    let (port, sockets) = (cluster.server.port, cluster.server.dir.parent().expect("a parent").display());
    for (writer, reader) in [(1, 2), (2, 1)] {
        let both = format!("host=127.0.0.1,127.0.0.1 port={},{} target_session_attrs", port + 2, port + 3);
        for conninfo in
            [format!("{both}=read-write"), format!("{both}=primary"), format!("host={sockets} port={port}")]
        {
            assert_eq!(query_instance_and_role(&conninfo), format!("instance-{writer}|f"), "{conninfo}");
        }
        for conninfo in [
            format!("{both}=read-only"),
            format!("{both}=standby"),
            format!("host={sockets} port={}", port + 1),
        ] {
            assert_eq!(query_instance_and_role(&conninfo), format!("instance-{reader}|t"), "{conninfo}");
        }
        for (path, expect) in [
            ("/primary", ["200", "503"]),
            ("/replica", ["503", "200"]),
            ("/replica?lag=60000", ["503", "200"]),
            ("/replica?lag=0", ["503", "503"]),
            ("/replica?lag=1MB", ["400", "400"]),
            ("/health", ["200", "200"]),
            ("/metrics", ["200", "200"]),
        ] {
            assert_eq!([writer, reader].map(|id| http_status(port + 20 + id, path)), expect, "{path}");
        }
        cluster.run("ctl failover");
        cluster.wait_for_readers();
    }
    cluster.connect_writer().run("ALTER SYSTEM SET work_mem = '9MB'");
    Command::new("kill").args(["-HUP", &cluster.server.pid().to_string()]).status().expect("kill runs");
    wait("all have reloaded", || {
        [1, 2].map(|id| cluster.connect_instance(id).run("SHOW work_mem")) == ["9MB"; 2]
    });
}

#[test]
fn fifteen_readers_share_the_reader_address() {
    let mut cluster = Cluster::start(14, &[]);
    let mut added =
        cluster.command("reader --owned").stdin(Stdio::piped()).spawn().expect("the binary starts");
    cluster.reader_count = 15;
    cluster.wait_for_readers();
    assert_eq!(cluster.run("reader"), "redoubt: a cluster has at most 15 readers");
    let alone: u64 = cluster.run("start --processes -C shared_buffers").parse().expect("pages");
    let share = format!(
        "SELECT setting::bigint <= greatest({alone} / 15, 16384) FROM pg_settings WHERE name = 'shared_buffers'"
    );
    cluster.connect_reader().assert_result(&share, "t");
    cluster.connect_writer().run("CREATE TABLE t AS SELECT 7 AS n");
    let answers: BTreeSet<_> = (0..15)
        .map(|_| cluster.connect_reader().run(&format!("{INSTANCE_AND_ROLE_QUERY}, n FROM t")))
        .collect();
    assert_eq!(answers, (2..=16).map(|id| format!("instance-{id}|t|7")).collect());
    // The cancel request is routed to the next reader in round-robin order.
    let mut sleeper = cluster.connect_reader();
    sleeper.send_query("DO 'BEGIN RAISE NOTICE ''begun''; PERFORM pg_sleep(100); END'");
    sleeper.raw.receive();
    RawClient::connect(cluster.server.port + 1).send_bytes(&encode_packet(80_877_102, &sleeper.cancel_key));
    assert_eq!(sleeper.read_result(), Err("57014 canceling statement due to user request".into()));
    assert!(added.wait().expect("it stops with its standard input").success());
}

#[test]
fn a_custom_endpoint_routes_only_to_its_instances() {
    let cluster = Cluster::start_with(2, |port| {
        vec![format!("--endpoint=reports:{}=instance-3", port + 20), "-credoubt.failover_wait_s=1".into()]
    });
    let port = cluster.server.port + 20;
    (0..3).for_each(|_| Client::connect(port).assert_result(INSTANCE_AND_ROLE_QUERY, "instance-3|t"));
    members::send_signal(&cluster.server.dir, "instance-3", "-TERM");
    wait("it has stopped", || cluster.instances_with_role("reader").len() == 1);
    assert_eq!(
        Client::connect_at(crate::loopback_address(port), "postgres").err().as_deref(),
        Some("57P03 no instance is available at the reports address")
    );
}
