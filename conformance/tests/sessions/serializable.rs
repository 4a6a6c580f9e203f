//! Tests SERIALIZABLE beyond PostgreSQL's isolation specs: every kind of read and write, limits, and races.

use super::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;

const BEGIN_SQL: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";
const CREATE_TABLES_SQL: &str = "DROP TABLE IF EXISTS t, other; CREATE TABLE other (a int);
    CREATE TABLE t (a int, b int); INSERT INTO t SELECT 2 * i, 0 FROM generate_series(1, 500) i";
const FORCE_INDEX_SCAN_SQL: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;";
const FORCE_BITMAP_SCAN_SQL: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_indexscan = off;";

#[track_caller]
fn run(client: &mut RawClient, sql: &str) {
    let answer = client.query(sql);
    assert_eq!(
        answer.iter().find(|message| message.kind == b'E').map(|error| error.error_text()),
        None,
        "{sql}"
    );
}

/// Returns whether `write` has a serialization conflict with `read`, and asserts that the outcome is the same in either
/// order. Accesses to the table `other` add the opposite dependency, which turns a conflict into a cycle.
fn write_conflicts_with_read([reader, writer]: &mut [RawClient; 2], read: &str, write: &str) -> bool {
    let outcomes = [true, false].map(|reads_first| {
        run(writer, "VACUUM t");
        run(reader, &format!("{BEGIN_SQL}; INSERT INTO other VALUES (1)"));
        run(writer, &format!("{BEGIN_SQL}; TABLE other"));
        for reads in [reads_first, !reads_first] {
            if reads { run(reader, read) } else { run(writer, write) }
        }
        run(reader, "COMMIT");
        let has_failed = query_summary(writer, "SELECT count(*) FROM other") == "40001";
        run(writer, "ROLLBACK");
        has_failed
    });
    assert_eq!(outcomes[0], outcomes[1], "{read} and {write}");
    outcomes[0]
}

#[test]
fn index_searches_conflict_with_writes_of_matching_rows() {
    let server = start("ssi-indexes", &[]);
    let pair = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    for (index, scans, condition) in [
        ("btree (a)", &[FORCE_INDEX_SCAN_SQL, FORCE_BITMAP_SCAN_SQL][..], "a BETWEEN 9 AND 11"),
        ("btree (a DESC)", &[FORCE_INDEX_SCAN_SQL], "a IN (3, 10, 700)"),
        ("hash (a)", &[FORCE_INDEX_SCAN_SQL, FORCE_BITMAP_SCAN_SQL], "a = 10"),
        (
            "gist (point(a, a))",
            &[FORCE_INDEX_SCAN_SQL, FORCE_BITMAP_SCAN_SQL],
            "point(a, a) <@ box '9,9,11,11'",
        ),
        ("spgist (point(a, a))", &[FORCE_INDEX_SCAN_SQL], "point(a, a) <@ box '9,9,11,11'"),
        ("gin ((ARRAY[a]))", &[FORCE_BITMAP_SCAN_SQL], "ARRAY[a] && '{9,10}'"),
    ] {
        server.psql(&format!("{CREATE_TABLES_SQL}; CREATE INDEX ON t USING {index}"));
        for scan in scans {
            let read = format!("{scan} SELECT a FROM t WHERE {condition}");
            for (write, expected) in [
                ("INSERT INTO t VALUES (10)", true),
                ("SAVEPOINT s; DELETE FROM t WHERE a = 10; RELEASE s", true),
                ("UPDATE t SET a = 10 WHERE a = 990", true),
                ("INSERT INTO t VALUES (12)", false),
            ] {
                assert_eq!(
                    write_conflicts_with_read(pair, &read, write),
                    expected,
                    "{index}: {read} and {write}"
                );
            }
        }
    }
}

#[test]
fn each_scan_type_conflicts_with_concurrent_writes() {
    let server = start("ssi-scans", &[]);
    let pair = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    server.psql(&format!(
        "{CREATE_TABLES_SQL}; CREATE EXTENSION vector; ALTER TABLE t ADD v vector(1); UPDATE t SET v = ARRAY[a] WHERE a > 990;
         CREATE INDEX ON t USING brin (a); CREATE INDEX ON t USING hnsw (v vector_l2_ops)"
    ));
    let file = server.dir.with_file_name("row").display().to_string();
    std::fs::write(&file, "5000\t0\t[0]\n").expect("written");
    for read in [
        "TABLE t",
        "COPY t TO STDOUT",
        "SET LOCAL redoubt.executor = datafusion; SELECT sum(a) FROM t",
        &format!("{FORCE_BITMAP_SCAN_SQL} SELECT FROM t WHERE a > 4000"),
        &format!("{FORCE_INDEX_SCAN_SQL} SELECT a FROM t ORDER BY v <-> '[0]' LIMIT 1"),
    ] {
        assert!(write_conflicts_with_read(pair, read, "INSERT INTO t VALUES (5000, 0, '[0]')"), "{read}");
        assert!(write_conflicts_with_read(pair, read, &format!("COPY t FROM '{file}'")), "{read}");
    }
    let by_place = format!("{FORCE_INDEX_SCAN_SQL} SELECT b FROM t WHERE ctid = '(0,1)'");
    assert!(write_conflicts_with_read(pair, &by_place, "UPDATE t SET b = 1 WHERE a = 2"));
    assert!(!write_conflicts_with_read(pair, &by_place, "UPDATE t SET b = 1 WHERE a = 4"));
    assert!(!write_conflicts_with_read(pair, "ANALYZE t", "DELETE FROM t"));
}

#[test]
fn predicate_locks_survive_ddl_and_the_commit_of_their_transaction() {
    let server = start("ssi-outlast", &["-csynchronous_commit=off"]);
    let [reader, writer] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    let many_commits = format!("{BEGIN_SQL}; INSERT INTO other VALUES (2); COMMIT;").repeat(600);
    for (between, write) in [
        ("DROP INDEX t_a_idx", "INSERT INTO t VALUES (10)"),
        ("REINDEX TABLE t", "INSERT INTO t VALUES (10)"),
        ("VACUUM FULL t", "DELETE FROM t WHERE a = 10"),
        ("", "TRUNCATE t"),
        ("", "DROP TABLE t"),
        (&many_commits, "DELETE FROM t WHERE a = 10"),
    ] {
        run(writer, &format!("{CREATE_TABLES_SQL}; CREATE INDEX ON t (a)"));
        run(writer, &format!("{BEGIN_SQL}; TABLE other"));
        run(
            reader,
            &format!(
                "{BEGIN_SQL}; {FORCE_INDEX_SCAN_SQL} SELECT b FROM t WHERE a = 10; INSERT INTO other VALUES (1); COMMIT"
            ),
        );
        run(reader, between);
        let summarized =
            query_summary(reader, "SELECT count(*) FROM pg_locks WHERE mode = 'SIReadLock' AND pid IS NULL");
        assert_eq!(summarized == "1", between == many_commits);
        assert_eq!(query_summary(writer, write), "40001", "{between:.20}, {write}");
        run(writer, "ROLLBACK");
    }
}

#[test]
fn predicate_locks_are_promoted_and_the_first_query_fixes_the_transaction_modes() {
    let server = start("ssi-locks", &["-cmax_pred_locks_per_relation=3"]);
    server.psql(&format!(
        "{CREATE_TABLES_SQL}; INSERT INTO t SELECT generate_series(1001, 3000); CREATE INDEX i ON t (a)"
    ));
    let [client, other] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    let locks =
        "SELECT relation::regclass || ':' || locktype FROM pg_locks WHERE mode = 'SIReadLock' ORDER BY 1";
    run(client, &format!("{BEGIN_SQL}; {FORCE_INDEX_SCAN_SQL}"));
    for (condition, expected) in [
        ("a = 2", "i:range t:tuple"),
        ("a <= 6", "i:range t:page"),
        ("a IN (11, 21, 31)", "i:relation t:page"),
        ("a > 0", "t:relation"),
    ] {
        run(client, &format!("SELECT b FROM t WHERE {condition}"));
        assert_eq!(query_summary(other, locks), expected);
    }
    assert_eq!(query_summary(client, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"), "25001");
    run(client, &format!("ROLLBACK; {BEGIN_SQL} READ ONLY; TABLE t"));
    assert_eq!(query_summary(other, locks), "", "with no writer about, the snapshot is safe");
    assert_eq!(query_summary(client, "SET transaction_read_only = off"), "25001");
    // LOCK TABLE does not count as a query.
    run(other, "BEGIN; INSERT INTO other VALUES (7)");
    send_query(client, &format!("ROLLBACK; {BEGIN_SQL}; LOCK other; TABLE other"));
    wait_until("it waits", || query_summary(other, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    run(other, "COMMIT");
    assert_eq!(response_summary(&client.read_until_ready()), "7");
}

/// Checks that concurrent serializable transactions are equivalent to a serial order. Each transaction inserts the
/// number of rows that it counted, so any serial order gives 0, 1, 2 and so on.
#[test]
fn concurrent_serializable_transactions_are_equivalent_to_a_serial_order() {
    let server = start("ssi-race", &["-cmax_prepared_transactions=4"]);
    server.psql("CREATE TABLE t (k int, seen bigint); CREATE INDEX ON t (k)");
    let port = server.port;
    std::thread::scope(|scope| {
        for (number, scan) in
            ["", FORCE_INDEX_SCAN_SQL, FORCE_BITMAP_SCAN_SQL, "SET synchronous_commit = off;"]
                .into_iter()
                .enumerate()
        {
            scope.spawn(move || {
                let client = &mut RawClient::open_session(port);
                for round in 0..60 {
                    let k = round % 3;
                    let add = format!(
                        "{BEGIN_SQL}; {scan} INSERT INTO t SELECT {k}, count(*) FROM t WHERE k = {k}"
                    );
                    let phases =
                        [format!("PREPARE TRANSACTION '{number}'"), format!("COMMIT PREPARED '{number}'")];
                    let steps: &[&str] =
                        if round % 4 == 0 { &[&add, &phases[0], &phases[1]] } else { &[&add, "COMMIT"] };
                    while let Some(error) =
                        steps.iter().map(|step| query_summary(client, step)).find(|said| !said.is_empty())
                    {
                        assert_eq!(error, "40001");
                        run(client, "ROLLBACK");
                    }
                }
                // Wait until this session's last commit is durable.
                run(client, "TABLE t");
            });
        }
    });
    assert_eq!(server.psql("SELECT count(*), count(DISTINCT (k, seen)), max(seen) FROM t"), "240|240|79");
}
