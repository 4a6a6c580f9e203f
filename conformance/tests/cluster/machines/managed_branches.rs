//! Tests branches of a multi-machine cluster. Each lives on one machine, and is reached through all of them.

use super::loopback::{LoopbackCluster, NODE_NAMES, assert_fails_with};
use crate::{Client, loopback_address, wait};

const ROWS: &str = "SELECT string_agg(n::text, ',' ORDER BY n) FROM t";

fn query_branch(site: &LoopbackCluster, instance: u16, sql: &str) -> Result<String, String> {
    Client::connect_at(loopback_address(site.port(instance)), "postgres@b")?.try_run(sql)
}

#[test]
fn a_branch_stays_on_its_machine_after_a_failover() {
    let mut site = LoopbackCluster::new_initialized();
    site.start(NODE_NAMES);
    site.extra_arguments =
        format!("-carchive_mode=on -credoubt.archive_location={}/archive", site.root_dir.display());
    site.start("i1");
    site.run_sql("CREATE TABLE t AS SELECT 1 n");
    site.start("i2");
    wait("the second machine answers", || site.try_sql(2, "SELECT").is_ok());
    site.run("branch create b -D i2").expect("created");
    assert_eq!(query_branch(&site, 2, "INSERT INTO t VALUES (10) RETURNING n"), Ok("10".into()));

    wait("the second machine takes over", || site.run("ctl failover -D i1").is_ok());
    wait("the branch answers", || query_branch(&site, 2, ROWS) == Ok("1,10".into()));
    assert!(site.run("branch list -D i2").expect("a list").contains("elsewhere"));
    let moment = site.try_sql(2, "SELECT now()").expect("a time");
    site.run_sql("INSERT INTO t VALUES (2)");
    for instance in [1, 2] {
        let past = format!("{ROWS} FOR SYSTEM_TIME AS OF '{moment}'");
        wait("the machine reads the past", || site.try_sql(instance, &past) == Ok("1".into()));
        let session =
            Client::connect_at(loopback_address(site.port(instance)), &format!("postgres@{moment}"));
        assert_eq!(session.and_then(|mut session| session.try_run(ROWS)), Ok("1".into()));
    }
    site.run("branch reset b -D i2").expect("reset");
    assert_eq!(query_branch(&site, 1, ROWS), Ok("1,2".into()));

    site.stop("i1");
    assert_fails_with(query_branch(&site, 2, ROWS), "08006");
    site.run("branch drop b -D i2").expect("dropped");
    site.start("i1");
    let folders = || std::fs::read_dir(site.root_dir.join("i1/branches")).expect("listed").flatten();
    wait("its machine deletes it", || !folders().any(|entry| entry.path().is_dir()));
}
