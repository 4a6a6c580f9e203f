//! Tests prepared and serializable transactions in a cluster with readers.

use crate::{Cluster, INSTANCE_AND_ROLE_QUERY};

#[test]
fn prepared_transactions_pass_to_the_next_writer() {
    let cluster = Cluster::start(2, &["max_prepared_transactions=2"]);
    let mut writer =
        cluster.connect_writer().with_setup_sql("CREATE TABLE t (a int PRIMARY KEY); CREATE TABLE u ()");
    writer.run("BEGIN; INSERT INTO t VALUES (1); ALTER TABLE u ADD b int; PREPARE TRANSACTION 'kept'");
    writer.run("BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'undone'");
    let _open = cluster.connect_writer().with_setup_sql("BEGIN; INSERT INTO t VALUES (3)");
    writer.run("INSERT INTO t VALUES (4)");
    let mut reader = cluster.connect_reader();
    reader.assert_result("COMMIT PREPARED 'kept'", "25006 cannot execute COMMIT PREPARED during recovery");
    reader.assert_result(
        "BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE t",
        "0A000 cannot use serializable mode in a hot standby",
    );
    // Neither of these sessions may be lost: one stays on a reader, and the other's instance is promoted.
    let consistent =
        |id| cluster.connect_instance(id).with_setup_sql("SET redoubt.read_consistency = session");
    let [second, third] = [2, 3].map(|id| consistent(id).with_setup_sql("TABLE u"));
    cluster.kill("writer");
    let mut writer = cluster.connect_writer().with_setup_sql("SET lock_timeout = 20");
    assert_ne!(writer.run(INSTANCE_AND_ROLE_QUERY), "instance-1|f");
    writer.assert_result("SELECT gid FROM pg_prepared_xacts", "kept\nundone");
    for blocked in ["INSERT INTO t VALUES (1)", "TABLE u"] {
        writer.assert_result(blocked, "55P03 canceling statement due to lock timeout");
    }
    writer.run("INSERT INTO t VALUES (3)");
    cluster.wait_for_readers();
    let mut all = [consistent(1), second, third];
    all.iter_mut().for_each(|client| client.assert_result("TABLE t ORDER BY a", "3\n4"));
    writer.run("COMMIT PREPARED 'kept'");
    writer.run("ROLLBACK PREPARED 'undone'");
    all.iter_mut().for_each(|client| client.assert_result("TABLE t ORDER BY a; SELECT b FROM u", "1\n3\n4"));
}
