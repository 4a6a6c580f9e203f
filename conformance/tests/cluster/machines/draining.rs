//! Tests that a stopping machine ends each session that runs on it or is routed through it, and does so between the
//! session's transactions.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{Client, INSTANCE_AND_ROLE_QUERY, loopback_address, wait};

const DRAINED_ERROR: &str = "57P01 terminating connection because a server is stopping";
const OPEN_TRANSACTION_SQL: &str = "BEGIN; INSERT INTO t DEFAULT VALUES";

/// Starts a cluster in which instance 1 is the writer and instance 2 is its reader.
fn start_two_machines(drain_s: u32) -> LoopbackCluster {
    let mut site = LoopbackCluster::new();
    site.start("etcd");
    let token = site
        .run(&format!("cluster init --copies 1 --metadata etcd://{}", loopback_address(site.etcd_port())));
    site.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    site.environment.insert("REDOUBT_DRAIN_SECONDS", drain_s.to_string());
    site.start("n1");
    site.extra_arguments = "-credoubt.writer_lease_ms=10s -credoubt.switchover_wait_ms=60s".into();
    site.start("i1");
    site.run_sql("CREATE TABLE t ()");
    site.start("i2");
    wait_for_reader(&site, "instance-2|t");
    site
}

fn wait_for_reader(site: &LoopbackCluster, who: &str) {
    for id in [1, 2] {
        wait(who, || {
            let client = Client::connect_at(loopback_address(site.port(id) + 1), "postgres");
            client.and_then(|mut client| client.try_run(INSTANCE_AND_ROLE_QUERY)).as_deref() == Ok(who)
        });
    }
}

#[test]
fn a_stopping_machine_waits_for_open_transactions() {
    let mut site = start_two_machines(600);
    // After the failover, the second session is routed from machine 2 through machine 1 and back.
    let [moved, returned] = [1, 2].map(|id| Client::connect(site.port(id)));
    site.run("ctl failover -D i1").expect("switched");
    wait_for_reader(&site, "instance-1|t");
    let writing = [moved, returned, Client::connect(site.port(1))]
        .map(|client| client.with_setup_sql(OPEN_TRANSACTION_SQL));
    let reading = [2, 1].map(|id| Client::connect(site.port(id) + 1).with_setup_sql("BEGIN; TABLE t"));
    let mut idle = [site.port(1), site.port(1) + 1].map(Client::connect);
    let mut elsewhere = Client::connect(site.port(2));

    site.begin_stop("i1");
    for client in &mut idle {
        assert_eq!(client.read_result(), Err(DRAINED_ERROR.into()));
    }
    assert!(site.try_sql(1, "SELECT").is_err(), "it takes no new clients");
    for mut client in writing.into_iter().chain(reading) {
        client.run("COMMIT");
        client.assert_result("INSERT INTO t DEFAULT VALUES", DRAINED_ERROR);
    }
    // The instance must exit although the idle clients have not closed their sockets.
    site.wait_for_exit("i1");
    elsewhere.assert_result("SELECT count(*) FROM t", "3");
    site.start("i1");
    assert_eq!(site.run_sql("SELECT count(*) FROM t"), "3");
}

#[test]
fn an_open_transaction_delays_a_stop_only_until_the_drain_timeout() {
    let mut site = start_two_machines(1);
    let mut open = Client::connect(site.port(2)).with_setup_sql(OPEN_TRANSACTION_SQL);
    site.stop("i2");
    assert!(site.read_log("i2").contains("still open after --drain-seconds"));
    open.assert_result("COMMIT", "closed");
    assert_eq!(site.run_sql("SELECT count(*) FROM t"), "0");
    site.environment.remove("REDOUBT_JOIN");
    assert_fails_with(site.run(&format!("start -D alone -p {}", site.port(3))), "need --join");
}
