//! Tests that members survive changes in their environment: etcd's space, certificates and passwords, their own
//! addresses and clocks, and spare nodes.

use super::joining::make_certificates;
use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{loopback_address, wait};
use redoubt_conformance::{ShiftedClock, read_metrics, unused_port};

/// Starts etcd, a node and a writer. Returns a function that takes whether etcd should be writable, and waits until the
/// writer's metric reports that state.
fn start_etcd_and_members(site: &mut LoopbackCluster) -> impl Fn(bool) + use<> {
    site.zones = "a";
    site.start("etcd");
    let url =
        format!("{}://{}", if site.has_tls { "etcds" } else { "etcd" }, loopback_address(site.etcd_port()));
    let token = site.run(&format!("cluster init --copies 1 --segment-pages 1024 --metadata {url}"));
    site.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    let port = unused_port();
    site.start("n1");
    site.extra_arguments = format!("-credoubt.metrics_address={}", loopback_address(port));
    site.start("i1");
    site.extra_arguments.clear();
    site.run_sql("CREATE TABLE IF NOT EXISTS t ()");
    move |is_writable| {
        wait("the metric", || read_metrics(port, ["redoubt_metadata_writable"]) == Ok([is_writable.into()]))
    }
}

fn add_reader(site: &mut LoopbackCluster) {
    site.start("i2");
    wait("it follows", || site.run_sql("SELECT count(*) FROM pg_stat_replication") == "1");
}

fn switch_over(site: &LoopbackCluster) {
    wait("a switchover", || site.run("ctl failover -D i1").is_ok());
    site.run_sql("INSERT INTO t DEFAULT VALUES");
}

#[test]
fn a_router_tells_another_machine_whether_its_client_is_the_owner() {
    let mut site = LoopbackCluster::new();
    let _metric = start_etcd_and_members(&mut site);
    add_reader(&mut site);
    let log_in = |user: &str| {
        let psql = format!(
            "psql -XAtw -h 127.0.0.1 -p {} -U postgres -c 'SHOW transaction_read_only'",
            site.port(2)
        );
        site.run_shell(&format!("cd /; {user} {psql}"))
    };
    assert_eq!(log_in("").as_deref(), Ok("off"));
    let other_user = "setpriv --reuid 1 --regid 1 --clear-groups";
    if site.run_shell(&format!("{other_user} true")).is_err() {
        return redoubt_conformance::report_skipped("clients of other users", "changing the user needs root");
    }
    assert_fails_with(log_in(other_user), "password authentication failed");
}

#[test]
fn a_full_etcd_is_reported_and_the_writer_keeps_running() {
    let mut site = LoopbackCluster::new();
    let wait_for_metric = start_etcd_and_members(&mut site);
    add_reader(&mut site);
    let alarm = |action| {
        let request = format!(r#"{{"action": "{action}", "alarm": "NOSPACE", "memberID": "1"}}"#);
        site.etcd_request("maintenance/alarm", &request).expect(action)
    };
    alarm("ACTIVATE");
    for command in ["ctl failover -D i1", "ctl upgrade -D i1"] {
        assert_fails_with(site.run(command), "space exceeded");
    }
    site.try_sql(1, "INSERT INTO t DEFAULT VALUES").expect("the writer stays");
    wait_for_metric(false);
    alarm("DEACTIVATE");
    wait_for_metric(true);
    switch_over(&site);
}

#[test]
fn renewed_etcd_certificates_are_reloaded() {
    let mut site = LoopbackCluster::new();
    make_certificates(&site);
    site.has_tls = true;
    let files = [
        ("REDOUBT_ETCD_CACERT", "ca.pem"),
        ("REDOUBT_ETCD_CERT", "client.pem"),
        ("REDOUBT_ETCD_KEY", "client.key"),
    ];
    site.environment.extend(files.map(|(variable, file)| (variable, file.into())));
    let wait_for_metric = start_etcd_and_members(&mut site);
    add_reader(&mut site);
    site.stop("etcd");
    wait_for_metric(false);
    make_certificates(&site);
    site.start("etcd");
    wait_for_metric(true);
    switch_over(&site);
}

#[test]
fn etcd_passwords_can_be_set_before_etcd_requires_them_and_changed_later() {
    let mut site = LoopbackCluster::new();
    site.environment.insert("REDOUBT_ETCD_USER", "root:old".into());
    let wait_for_metric = start_etcd_and_members(&mut site);
    for (method, request) in [
        ("user/add", r#"{"name": "root", "password": "new"}"#),
        ("user/grant", r#"{"user": "root", "role": "root"}"#),
        ("enable", "{}"),
    ] {
        site.etcd_request(&format!("auth/{method}"), request).expect(method);
    }
    wait_for_metric(false);
    site.environment.insert("REDOUBT_ETCD_USER", "root:new".into());
    site.run("cluster rebuild -D i1").and(site.run("cluster rebuild -D n1")).expect("stored");
    wait_for_metric(true);
    add_reader(&mut site);
    switch_over(&site);
}

#[test]
fn members_restart_at_other_addresses() {
    let mut site = LoopbackCluster::new();
    let _metric = start_etcd_and_members(&mut site);
    site.environment.clear();
    for (arguments, address) in [
        ("", "127.0.0.1"),
        ("--advertise 127.0.0.2", "127.0.0.2"),
        ("--advertise localhost", "127.0.0.1"),
        ("", "127.0.0.1"),
    ] {
        site.stop("i1 n1");
        // Pretend that the members last ran at an address that this machine does not have.
        site.run_shell(r#"sed -i 's/"address": "[^"]*"/"address": "192.0.2.77"/' */machine.json"#)
            .expect("edited");
        site.extra_arguments = arguments.into();
        site.start("n1 i1");
        site.run_sql("INSERT INTO t DEFAULT VALUES");
        assert!(site.read_log("n1").rsplit("listen=").next().is_some_and(|last| last.starts_with(address)));
    }
    site.stop("i1 n1");
    assert_fails_with(site.run("node -D n1 --advertise 192.0.2.77"), "does not have the address");
}

#[test]
fn a_stopped_spare_node_does_not_block_a_single_copy_volume() {
    let mut site = LoopbackCluster::new();
    let _metric = start_etcd_and_members(&mut site);
    site.start("n2");
    site.stop("n2 i1");
    site.start("i1");
    site.run_sql("CREATE TABLE IF NOT EXISTS grown WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 1100)");
    site.start("n2");
    for command in ["add 2", "drain 1", "remove 1"] {
        site.run(&format!("ctl node {command} -D i1")).expect(command);
    }
    site.stop("i1");
    site.start("i1");
    assert_eq!(site.run_sql("SELECT count(*) FROM grown"), "1100");
}

#[test]
fn a_member_whose_clock_is_ahead_revokes_no_join_token() {
    let mut site = LoopbackCluster::new_initialized();
    site.start("n1");
    site.stop("n1");
    site.clock.insert(ShiftedClock::unshifted()).shift(30 * 86_400);
    site.start("n1");
    site.clock = None;
    site.start("n2");
}
