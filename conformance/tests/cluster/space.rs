//! Tests readers while the writer discards pages and truncates the commit status log.

use crate::{Cluster, INSTANCE_AND_ROLE_QUERY, wait};

#[test]
fn a_lagging_reader_can_still_read_dropped_tables_and_old_commit_statuses() {
    let cluster = Cluster::start(1, &["autovacuum=off"]);
    let mut writer = cluster.connect_writer().with_setup_sql(
        "CREATE TABLE t (n int); CREATE TABLE doomed AS SELECT repeat('x', 1000) FROM generate_series(1, 2000)",
    );
    let mut reader = cluster
        .connect_reader()
        .with_setup_sql("TABLE t")
        .with_setup_sql("RESET redoubt.read_consistency; SELECT pg_wal_replay_pause()");
    wait("it pauses", || reader.run("SELECT pg_get_wal_replay_pause_state()") == "paused");
    writer.run("DROP TABLE doomed");
    writer.run(
        "DO 'BEGIN FOR n IN 1..100000 LOOP
           BEGIN INSERT INTO t VALUES (n); ASSERT n % 100 > 0; EXCEPTION WHEN assert_failure THEN END;
         END LOOP; END'",
    );
    let committed = writer.run("SELECT pg_current_wal_lsn()");
    reader.assert_result("SELECT count(*) FROM doomed", "2000");
    reader.run("SELECT pg_wal_replay_resume()");
    let is_discarded = format!("SELECT pg_last_wal_replay_lsn() - '{committed}' > 290");
    wait("the reader has the discards", || reader.run(&is_discarded) == "t");
    let count = "SELECT count(*), min(n % 100) FROM t";
    reader.assert_result(count, "99000|1");
    // A newly started instance gets the commit statuses from pages alone.
    cluster.kill("writer");
    cluster.connect_writer().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    cluster.wait_for_readers();
    cluster.connect_reader().assert_result(count, "99000|1");
    let refill = "CREATE TABLE again AS TABLE t; SELECT count(*) FROM again";
    cluster.connect_writer().assert_result(refill, "99000");
}
