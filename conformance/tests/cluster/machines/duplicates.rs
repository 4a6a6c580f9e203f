//! Tests what happens when a copy is made of a running member's data directory.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{loopback_address, wait};
use redoubt_conformance::{Server, members, redoubt_binary};

#[test]
fn a_copy_of_a_cluster_does_not_connect_to_the_nodes_of_the_original() {
    let (site, words) = (LoopbackCluster::new(), ["--processes", "--copies=1"]);
    let original = Server::start_with(&site.root_dir.join("original"), site.port(1), &words);
    original.psql("CREATE TABLE t AS SELECT generate_series(1, 100)");
    let pids = ["writer", "node-1"].map(|member| members::member_pid(&original.dir, member));
    site.run_shell(&format!("kill -STOP {}", pids.join(" "))).expect("signalled");
    pids.iter().for_each(|pid| members::wait_until_stopped(pid));
    site.run_shell(&format!("cp -a original copy; kill -CONT {}", pids.join(" "))).expect("signalled");

    // Start the writer first, so that it looks up its node before the copy's node is running.
    let (dir, port) = (site.root_dir.join("copy"), site.port(2));
    let _writer =
        members::MemberProcess::run(&dir, &["writer", "-p", &port.to_string(), "-cunix_socket_directories="]);
    wait("the copy's store is used", || site.run_shell("diff -r original/meta copy/meta").is_err());
    let _node = members::MemberProcess::run(&dir, &["node", "--id", "1"]);
    wait("the copy serves", || site.try_sql(2, "DELETE FROM t").is_ok());
    assert_eq!(original.psql("INSERT INTO t VALUES (0); SELECT count(*) FROM t"), "101");
    assert_eq!(members::member_pid(&original.dir, "writer"), pids[0]);
    assert_eq!(original.stop(), Some(0));
}

#[test]
fn a_second_copy_of_a_running_node_or_instance_cannot_start() {
    let mut site = LoopbackCluster::new();
    site.start("etcd");
    let token = site
        .run(&format!("cluster init --copies 1 --metadata etcd://{}", loopback_address(site.etcd_port())));
    site.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    site.start("n1 i1");
    site.run_sql("CREATE TABLE t AS SELECT 1");
    wait("copies", || site.run_shell("cp -aT n1 n2 && cp -aT i1 i2").is_ok());
    let start = |words: &str| site.run_shell(&format!("timeout 30 {} {words}", redoubt_binary().display()));
    assert_fails_with(start("node -D n2"), "node-1 is running already at");
    assert_fails_with(
        start(&format!("start -D i2 -p {} -cunix_socket_directories=", site.port(2))),
        "instance-1 is running already at",
    );
    site.run_sql("INSERT INTO t VALUES (2)");

    // A node that is moved while it is suspended exits when it resumes, instead of running alongside its successor.
    let first = site.root_dir.join("n1");
    members::send_signal(&first, "node-1", "-STOP");
    site.run_shell("rm -r n2; cp -a n1 n2").expect("copied");
    site.start("n2");
    site.run_sql("INSERT INTO t VALUES (3)");
    members::send_signal(&first, "node-1", "-CONT");
    site.wait_for_exit("n1");
    assert_eq!(site.run_sql("SELECT count(*) FROM t"), "3");
}
