//! Tests `redoubt status`, `reload` and `stop` in the directories of individual members.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{loopback_address, wait};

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
