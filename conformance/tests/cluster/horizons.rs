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

#[test]
fn an_open_transaction_keeps_no_dropped_storage_but_its_cursor_does() {
    let cluster = Cluster::start_with(1, |_| ["--copies=1", "-cautovacuum=off"].map(String::from).into());
    let mut writer = cluster.connect_writer().with_setup_sql("SET synchronous_commit = remote_apply");
    writer.run("CREATE EXTENSION pg_buffercache; CREATE EXTENSION pg_prewarm");
    writer.run("CREATE TABLE kept AS SELECT generate_series(1, 20000) n; CREATE INDEX kept_n ON kept (n)");
    let replacements = ["DROP TABLE t0", "TRUNCATE t1", "VACUUM FULL t2"];
    let mut has_storage = Vec::new();
    for name in ["t0", "t1", "t2"] {
        writer.run(&format!("CREATE TABLE {name} AS TABLE kept"));
        has_storage.push(has_pages_query(&mut writer, name));
    }
    let has_index = has_pages_query(&mut writer, "kept_n");
    let mut reports = [cluster.connect_writer(), cluster.connect_reader()];
    reports.iter_mut().for_each(|report| drop(report.run(BEGIN_SQL)));
    writer.run("DELETE FROM t2");
    for (replacement, has_storage) in replacements.into_iter().zip(&has_storage) {
        writer.assert_result(has_storage, "t");
        writer.run(replacement);
        wait(replacement, || writer.run(has_storage) == "f");
    }
    for report in &mut reports {
        report.assert_result("SELECT (SELECT count(*) FROM t1), count(*) FROM t2", "0|20000");
    }

    let [on_writer, mut on_reader] = reports;
    drop(on_writer);
    on_reader.run("SET enable_sort = off; DECLARE c CURSOR FOR SELECT n FROM kept ORDER BY n; MOVE 10 IN c");
    writer.run("DROP INDEX CONCURRENTLY kept_n");
    // The sweep that frees a later table has examined the index too.
    writer.run("CREATE TABLE later AS TABLE kept");
    let has_later = has_pages_query(&mut writer, "later");
    writer.run("DROP TABLE later");
    wait("the later table is freed", || writer.run(&has_later) == "f");
    writer.assert_result(&has_index, "t");
    on_reader.run("MOVE 19989 IN c");
    on_reader.assert_result("FETCH c", "20000");
    on_reader.run("CLOSE c");
    wait("the index is freed", || writer.run(&has_index) == "f");
}

/// Returns a query that tells whether a relation's present storage still has pages in the buffer pool.
fn has_pages_query(writer: &mut Client, relation: &str) -> String {
    let node =
        writer.run(&format!("SELECT pg_relation_filenode('{relation}') FROM pg_prewarm('{relation}')"));
    format!("SELECT count(*) > 0 FROM pg_buffercache WHERE relfilenode = {node}")
}
