//! Tests commit timestamps on readers, and across a failover.

use crate::{Cluster, INSTANCE_AND_ROLE_QUERY};

const COMMIT_TIMES_QUERY: &str = "SELECT n, pg_xact_commit_timestamp(xmin) FROM t ORDER BY n";
const TIMESTAMP_COUNT_QUERY: &str = "SELECT count(pg_xact_commit_timestamp(xmin)) FROM t";
const LAST_COMMIT_QUERY: &str = "SELECT n FROM t, pg_last_committed_xact() l WHERE t.xmin = l.xid";

#[test]
fn commit_timestamps_are_visible_on_readers_and_after_a_failover() {
    let arguments =
        ["--copies=1", "-ctrack_commit_timestamp=on", "-cmax_prepared_transactions=1", "-cautovacuum=off"];
    let cluster = Cluster::start_with(1, |_| arguments.map(String::from).into());
    let mut writer = cluster.connect_writer().with_setup_sql("CREATE TABLE t (n int)");
    writer.run(
        "BEGIN; INSERT INTO t VALUES (1); SAVEPOINT s; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'p'",
    );
    writer.run("BEGIN; INSERT INTO t VALUES (3); SAVEPOINT s; INSERT INTO t VALUES (4); COMMIT");
    let (before, mut reader) = (writer.run(COMMIT_TIMES_QUERY), cluster.connect_reader());
    reader.assert_result(COMMIT_TIMES_QUERY, &before);
    reader.assert_result(TIMESTAMP_COUNT_QUERY, "2");
    reader.assert_result(LAST_COMMIT_QUERY, "3");

    cluster.kill("writer");
    let mut writer = cluster.connect_writer();
    assert_ne!(writer.run(INSTANCE_AND_ROLE_QUERY), "instance-1|f");
    writer.assert_result(COMMIT_TIMES_QUERY, &before);
    writer.assert_result(LAST_COMMIT_QUERY, "3");
    writer.run("INSERT INTO t VALUES (5)");
    writer.run("COMMIT PREPARED 'p'");
    let after = writer.run(COMMIT_TIMES_QUERY);
    cluster.wait_for_readers();
    for mut client in [writer, cluster.connect_reader()] {
        client.assert_result(COMMIT_TIMES_QUERY, &after);
        client.assert_result(TIMESTAMP_COUNT_QUERY, "5");
        client.assert_result(LAST_COMMIT_QUERY, "1");
    }
}
