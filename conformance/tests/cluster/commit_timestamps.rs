//! Tests commit timestamps on readers, and across a failover.

use crate::{Cluster, INSTANCE_AND_ROLE};

const TIMES: &str = "SELECT n, pg_xact_commit_timestamp(xmin) FROM t ORDER BY n";
const COUNT: &str = "SELECT count(pg_xact_commit_timestamp(xmin)) FROM t";
const LAST: &str = "SELECT n FROM t, pg_last_committed_xact() l WHERE t.xmin = l.xid";

#[test]
fn commit_timestamps_are_visible_on_readers_and_after_a_failover() {
    let arguments =
        ["--copies=1", "-ctrack_commit_timestamp=on", "-cmax_prepared_transactions=1", "-cautovacuum=off"];
    let cluster = Cluster::start_with(1, |_| arguments.map(String::from).into());
    let mut writer = cluster.writer().with_sql("CREATE TABLE t (n int)");
    writer.run(
        "BEGIN; INSERT INTO t VALUES (1); SAVEPOINT s; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'p'",
    );
    writer.run("BEGIN; INSERT INTO t VALUES (3); SAVEPOINT s; INSERT INTO t VALUES (4); COMMIT");
    let (before, mut reader) = (writer.run(TIMES), cluster.reader());
    reader.check(TIMES, &before);
    reader.check(COUNT, "2");
    reader.check(LAST, "3");

    cluster.kill("writer");
    let mut writer = cluster.writer();
    assert_ne!(writer.run(INSTANCE_AND_ROLE), "instance-1|f");
    writer.check(TIMES, &before);
    writer.check(LAST, "3");
    writer.run("INSERT INTO t VALUES (5)");
    writer.run("COMMIT PREPARED 'p'");
    let after = writer.run(TIMES);
    cluster.wait_for_readers();
    for mut client in [writer, cluster.reader()] {
        client.check(TIMES, &after);
        client.check(COUNT, "5");
        client.check(LAST, "1");
    }
}
