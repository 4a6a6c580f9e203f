//! Tests that a snapshot keeps the rows of its own database and of the shared catalogs, and no others.

use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, loopback_address, wait};
use redoubt_conformance::{Server, scratch_dir, unused_port};

const TABLE_SQL: &str = "CREATE TABLE t AS SELECT n, repeat('x', 100) FROM generate_series(1, 500) n";
const BEGIN_SQL: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";

fn connect(port: u16, database: &str) -> Client {
    Client::connect_at(loopback_address(port), database).expect("a session")
}

/// Vacuums the table `t`, and returns whether that has left it without pages.
fn vacuum_empties(client: &mut Client) -> bool {
    client.run("VACUUM t");
    client.run("SELECT pg_relation_size('t')") == "0"
}

#[test]
fn every_kind_of_snapshot_holds_back_only_its_own_database() {
    let settings = ["--copies=1", "-cautovacuum=off", "-cmax_prepared_transactions=1"];
    let server = Server::start_with(&scratch_dir("horizons").join("data"), unused_port(), &settings);
    let mut main = Client::connect(server.port).with_setup_sql("CREATE DATABASE other");
    let mut other = connect(server.port, "other");
    let mut holder = connect(server.port, "other");
    let count = "SELECT count(*) FROM t";
    let prepare = "BEGIN; SELECT FROM locked FOR KEY SHARE; PREPARE TRANSACTION 'p'";
    other.run("CREATE TABLE locked AS SELECT 1");
    for (hold, read, rows, release) in [
        (BEGIN_SQL, count, "500", "COMMIT"),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1", count, "500", "COMMIT"),
        (&format!("BEGIN; DECLARE c CURSOR FOR {count}"), "FETCH c", "500", "COMMIT"),
        ("IMPORT", count, "500", "COMMIT"),
        (prepare, count, "0", "COMMIT PREPARED 'p'"),
    ] {
        main.run(TABLE_SQL);
        other.run(TABLE_SQL);
        if hold == "IMPORT" {
            other.run(BEGIN_SQL);
            let name = other.run("SELECT pg_export_snapshot()");
            holder.run(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'"));
            other.run("COMMIT");
        } else {
            holder.run(hold);
        }
        main.run("DELETE FROM t");
        other.run("DELETE FROM t");
        assert!(vacuum_empties(&mut main), "{hold}");
        assert!(!vacuum_empties(&mut other), "{hold}");
        holder.assert_result(read, rows);
        holder.run(release);
        assert!(vacuum_empties(&mut other), "{hold}");
        main.run("DROP TABLE t");
        other.run("DROP TABLE t");
    }

    main.run("CREATE ROLE gone");
    holder.run(BEGIN_SQL);
    main.run("DROP ROLE gone");
    main.run("VACUUM pg_authid");
    holder.assert_result("SELECT count(*) FROM pg_authid WHERE rolname = 'gone'", "1");
}

#[test]
fn a_snapshot_on_a_reader_holds_back_only_its_own_database_across_a_failover() {
    let cluster = Cluster::start(2, &["autovacuum=off"]);
    let port = cluster.server.port;
    cluster.connect_writer().with_setup_sql("CREATE DATABASE other").run(TABLE_SQL);
    connect(port, "other").with_setup_sql("SET synchronous_commit = remote_apply").run(TABLE_SQL);
    // One reader is promoted, and the other follows it.
    let mut reports = [2, 3].map(|instance| connect(port + 1 + instance, "other").with_setup_sql(BEGIN_SQL));
    connect(port, "other").run("DELETE FROM t");
    for has_failed_over in [false, true] {
        if has_failed_over {
            // A reader that has missed a commit with locks cannot follow the next writer.
            cluster
                .connect_writer()
                .with_setup_sql("SET synchronous_commit = remote_apply")
                .run("DROP TABLE t");
            cluster.kill("writer");
            assert_ne!(cluster.connect_writer().run(INSTANCE_AND_ROLE_QUERY), "instance-1|f");
            cluster.connect_writer().run(TABLE_SQL);
        }
        let mut main = cluster.connect_writer().with_setup_sql("DELETE FROM t");
        wait("the rows of the main database are removed", || vacuum_empties(&mut main));
        assert!(!vacuum_empties(&mut connect(port, "other")));
        reports.iter_mut().for_each(|report| report.assert_result("SELECT count(*) FROM t", "500"));
    }
    drop(reports);
    let mut other = connect(port, "other");
    wait("the reports' rows are removed", || vacuum_empties(&mut other));
}

/// Runs SQL that drops over 250 pages, and waits until they are discarded, with a record for each.
fn drop_and_wait_for_discards(writer: &mut Client, sql: &str) {
    writer.run(sql);
    let dropped_at = writer.run("SELECT pg_current_wal_lsn()");
    wait(sql, || writer.run(&format!("SELECT pg_current_wal_lsn() - '{dropped_at}' > 250")) == "t");
}

#[test]
fn an_open_transaction_keeps_no_dropped_storage_on_the_writer_or_a_reader() {
    let cluster = Cluster::start_with(1, |_| ["--copies=1", "-cautovacuum=off"].map(String::from).into());
    let mut writer = cluster.connect_writer().with_setup_sql("SET synchronous_commit = remote_apply");
    writer.run(
        "CREATE TABLE dropped AS SELECT n, repeat('x', 500) FROM generate_series(1, 5000) n;
         CREATE TABLE rewritten AS TABLE dropped",
    );
    let mut reports =
        [cluster.connect_writer(), cluster.connect_reader()].map(|one| one.with_setup_sql(BEGIN_SQL));
    writer.run("DELETE FROM rewritten");
    drop_and_wait_for_discards(&mut writer, "DROP TABLE dropped");
    drop_and_wait_for_discards(&mut writer, "VACUUM FULL rewritten");
    reports.iter_mut().for_each(|report| report.assert_result("SELECT count(*) FROM rewritten", "5000"));
}
