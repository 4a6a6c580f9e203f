//! Tests `redoubt status`, `reload` and `stop` in the directories of individual members.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{Client, INSTANCE_AND_ROLE_QUERY, loopback_address, wait};

#[test]
fn each_member_stops_individually_and_the_others_report_it_missing() {
    let mut site = LoopbackCluster::new();
    site.start("etcd");
    let token = site
        .run(&format!("cluster init --copies 1 --metadata etcd://{}", loopback_address(site.etcd_port())));
    site.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    site.start("n1 i1 i2");
    let wait_for = |site: &LoopbackCluster, name: &str, text: &str| {
        wait(text, || site.run(&format!("ctl status -D {name}")).is_ok_and(|said| said.contains(text)));
    };
    let stop = |site: &mut LoopbackCluster, name: &str| {
        wait(name, || site.run(&format!("stop -D {name}")).is_ok());
        site.wait_for_exit(name);
    };
    ["n1", "i1", "i2"].iter().for_each(|name| wait_for(&site, name, "healthy"));

    assert_fails_with(site.run("reload -D n1"), "only storage nodes run here");
    site.run_shell("echo work_mem=7MB >>i2/postgresql.conf")
        .and_then(|_| site.run("reload -D i2"))
        .expect("reloaded");
    wait("the setting", || site.run_sql("SHOW work_mem") == "7MB");

    stop(&mut site, "i2");
    wait_for(&site, "n1", "instance-2 does not answer");
    wait_for(&site, "i2", "redoubt start -D i2");
    site.run("status -D i2").expect_err("nothing runs there");
    site.stop("etcd");
    wait_for(&site, "i1", "the metadata store cannot be read");

    // At this point the instance has no lock or socket yet.
    site.start("i2");
    wait("it waits", || site.read_log("i2").contains("waiting for the metadata store"));
    // The command may also report that it cannot read the shared configuration.
    let (Ok(said) | Err(said)) = site.run("reload -D i2");
    assert!(!said.contains("still starting") && !said.contains("no server is running"), "{said}");
    ["i2", "i1", "n1"].iter().for_each(|name| stop(&mut site, name));
}

#[test]
fn machines_are_named_and_keep_their_tiers_sessions_and_statistics() {
    let mut site = LoopbackCluster::new();
    site.start("etcd");
    let token = site
        .run(&format!("cluster init --copies 1 --metadata etcd://{}", loopback_address(site.etcd_port())));
    site.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    site.extra_arguments = "-credoubt.writer_lease_ms=8s -credoubt.switchover_wait_ms=60s".into();
    site.start("n1 i1");
    site.run_sql("CREATE TABLE t AS SELECT 1");
    site.extra_arguments += " -credoubt.promotion_tier=15";
    site.start("i2");
    site.extra_arguments += " -credoubt.promotion_tier=2 --advertise 127.0.0.3";
    site.start("i3");
    let status = |site: &LoopbackCluster| site.run("status -D i2").unwrap_or_else(|said| said);
    wait("all follow", || status(&site).matches(" reader ").count() == 2);
    let said = status(&site);
    for (name, end) in [
        ("instance-1 ", "1 127.0.0.1 a"),
        ("instance-2 ", "15 127.0.0.1 a"),
        ("instance-3 ", "2 127.0.0.3 -"),
    ] {
        let row = said.lines().find(|line| line.starts_with(name)).expect(name);
        assert!(Vec::from_iter(row.split_whitespace()).join(" ").ends_with(end), "{said}");
    }

    let mut pool = [1, 1, 2, 2].map(|id| Client::connect(site.port(id) + 1));
    site.run_sql("TABLE t");
    assert_eq!(site.run("ctl failover -D n1").as_deref(), Ok("instance-3 is the writer"));
    assert_eq!(site.run_sql("SELECT seq_scan FROM pg_stat_user_tables"), "1");
    for client in &mut pool {
        wait("it is on a reader", || client.run("SELECT pg_is_in_recovery()") == "t");
    }
    wait("all follow", || status(&site).matches(" reader ").count() == 2);
    site.kill("i3");
    assert_eq!(site.run_sql(INSTANCE_AND_ROLE_QUERY), "instance-1|f");
}
