//! The archive goes on under whichever instance is the writer.

use crate::Cluster;
use redoubt_conformance::{Server, redoubt_binary};
use std::process::Command;

#[test]
fn one_window_reaches_across_changes_of_the_writer() {
    let cluster = Cluster::start(1, &["archive_mode=on", "archive_timeout=1h"]);
    cluster.writer().run("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT 1 AS n");
    cluster.kill("writer");
    cluster.writer().run("INSERT INTO t VALUES (2)");
    cluster.wait_until_whole();
    cluster.reader().check("SELECT pg_promote()", "t");
    cluster.writer().run("INSERT INTO t VALUES (4)");
    let list = cluster.run("ctl backup list");
    assert!(list.matches("base backup").count() == 1 && list.contains("0 failed attempts"), "{list}");
    let (new, mut restore) = (cluster.server.dir.with_file_name("new"), Command::new(redoubt_binary()));
    restore.args(["restore", "--from"]).arg(&cluster.server.dir).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    assert_eq!(Server::start(&new).psql("SELECT sum(n) FROM t"), "7");
}
