//! Tests that the supervisor restarts members that crash.

use crate::{Cluster, wait};
use redoubt_conformance::{Server, members};
use std::process::Stdio;

fn wait_for_log(cluster: &Cluster, line: &str) {
    wait(line, || Server::read_log(&cluster.server.dir).contains(line));
}

#[test]
fn killed_members_are_restarted_and_stopped_ones_are_not() {
    let cluster = Cluster::start_with(0, |_| vec!["--segment-pages=1024".into()]);
    cluster.connect_writer().run("CREATE TABLE t AS SELECT 1 n");
    members::send_signal(&cluster.server.dir, "node-6", "-TERM");
    wait_for_log(&cluster, "node-6 has ended: exit code 0; not restarting it");
    ["node-1", "node-3", "node-5", "writer"].iter().for_each(|member| cluster.kill(member));
    cluster.wait_for_readers();
    let mut writer = cluster.connect_writer().with_setup_sql("INSERT INTO t VALUES (2)");
    writer.assert_result("SELECT sum(n) FROM t", "3");
    writer.run("ALTER SYSTEM SET restart_after_crash = off");
    cluster.kill("node-2");
    wait_for_log(&cluster, "node-2 has ended: signal 9; not restarting it");
}

#[test]
fn a_writer_started_by_hand_is_left_alone_while_it_lives() {
    let cluster = Cluster::start(0, &[]);
    let port = cluster.server.port + 20;
    let mut second = cluster.command(&format!("writer --owned -p {port} -cunix_socket_directories="));
    let mut second = second.stdin(Stdio::piped()).spawn().expect("the binary starts");
    wait_for_log(&cluster, "writer has ended: exit code 1");
    // Once the supervisor has restarted a node that died later, it has also had the chance to restart the writer.
    cluster.kill("node-1");
    let starts =
        |member: &str| Server::read_log(&cluster.server.dir).matches(&format!("INFO {member}: ")).count();
    wait("the node is back", || starts("node-1") == 2);
    assert_eq!(starts("writer"), 1);
    crate::Client::connect(port).run("CREATE TABLE t AS SELECT 1");
    second.kill().and_then(|()| second.wait()).expect("it ends");
    cluster.wait_for_readers();
    cluster.connect_writer().assert_result("TABLE t", "1");
}
