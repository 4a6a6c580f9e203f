//! Tests keys under many concurrent clients: upserts lose no updates, duplicates are never inserted, and foreign keys
//! never dangle.

use redoubt_conformance::{PsqlSession, Server, pgbench_path, scratch_dir};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

const CLIENT_COUNT: u32 = 16;
const TRANSACTIONS: u32 = 200;

/// Runs a pgbench script with all clients, and returns their errors as text.
fn run_pgbench_script(server: &Server, dir: &Path, script: &str) -> String {
    let file = dir.join("script");
    fs::write(&file, script).expect("the scratch directory is writable");
    let output = Command::new(pgbench_path())
        .args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres", "-n"])
        .args(["-c", &CLIENT_COUNT.to_string(), "-t", &TRANSACTIONS.to_string(), "-f"])
        .arg(&file)
        .arg("postgres")
        .output()
        .expect("pgbench starts");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn key_constraints_hold_under_many_clients() {
    let dir = scratch_dir("concurrency");
    let server = Server::start(&dir.join("data"));
    server.psql("CREATE TABLE u (k int PRIMARY KEY, n int NOT NULL)");

    // Every upsert takes effect, even when other clients target the same key.
    let errors = run_pgbench_script(
        &server,
        &dir,
        "\\set k random(1, 40)\nINSERT INTO u VALUES (:k, 1) ON CONFLICT (k) DO UPDATE SET n = u.n + 1;\n",
    );
    assert!(!errors.contains("ERROR"), "{errors}");
    let expected = format!("{}|40", CLIENT_COUNT * TRANSACTIONS);
    assert_eq!(server.psql("SELECT sum(n), count(*) FROM u"), expected);

    // A client stops at its first duplicate, and every client hits one.
    let errors =
        run_pgbench_script(&server, &dir, "\\set k random(1, 2000)\nINSERT INTO u VALUES (:k + 1000, 0);\n");
    assert!(errors.contains("duplicate key value violates unique constraint \"u_pkey\""), "{errors}");
    let by_table =
        "SET enable_indexscan = off; SET enable_bitmapscan = off; SET enable_indexonlyscan = off; ";
    let counts = "SELECT count(*) = count(DISTINCT k) FROM u";
    assert_eq!(server.psql(&format!("{by_table}{counts}")), "t");
    let found = "SELECT count(*) FROM u a WHERE NOT EXISTS (SELECT 1 FROM u b WHERE b.k = a.k)";
    assert_eq!(server.psql(found), "0", "rows that the index does not find");

    // Parent rows are inserted and deleted while child rows are inserted, in transactions that stay open for a while.
    server.psql("CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (p int REFERENCES parent)");
    let errors = run_pgbench_script(
        &server,
        &dir,
        "\\set k random(1, 30)\n\\set what random(1, 3)\n\\if :what = 1\n\
         INSERT INTO parent VALUES (:k) ON CONFLICT DO NOTHING;\n\\elif :what = 2\n\
         DELETE FROM parent WHERE id = :k AND NOT EXISTS (SELECT 1 FROM child WHERE p = :k);\n\\else\n\
         BEGIN;\nINSERT INTO child SELECT id FROM parent WHERE id = :k;\nSELECT sum(n) FROM u;\n\
         SELECT count(*) FROM child;\nEND;\n\\endif\n",
    );
    // Losing a race must cause a foreign key violation, and no other error.
    for line in errors.lines().filter(|line| line.contains("ERROR")) {
        assert!(line.contains("violates foreign key constraint"), "{errors}");
    }
    let dangling = "SELECT count(*) FROM child WHERE NOT EXISTS (SELECT 1 FROM parent WHERE id = p)";
    assert_eq!(server.psql(dangling), "0");
    assert_ne!(server.psql("SELECT count(*) FROM child"), "0");
}

/// A guard that stops a writer when dropped, so that a failing test reports its failure instead of hanging.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Creates and drops indexes while rows are inserted, updated and deleted. A valid index must return exactly the
/// table's rows.
#[test]
fn indexes_are_built_during_concurrent_writes() {
    const ROUNDS: u32 = 6;
    let dir = scratch_dir("concurrent-indexes");
    let server = Server::start(&dir.join("data"));
    server.psql(
        "CREATE TABLE t (id int PRIMARY KEY, k int NOT NULL, n int NOT NULL);
         INSERT INTO t SELECT i, i % 97, 0 FROM generate_series(1, 20000) i",
    );
    // The script updates the indexed column and other columns, and deletes and inserts rows.
    let script = "\\set id random(1, 20000)\n\\set k random(1, 97)\n\\set what random(1, 4)\n\\if :what = 1\n\
        UPDATE t SET k = :k WHERE id = :id;\n\\elif :what = 2\nUPDATE t SET n = n + 1 WHERE id = :id;\n\\elif :what = 3\n\
        DELETE FROM t WHERE id = :id;\n\\else\nINSERT INTO t VALUES (:id, :k, 0) ON CONFLICT DO NOTHING;\n\\endif\n";
    let writes_on = AtomicBool::new(true);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut errors = String::new();
            while writes_on.load(Ordering::Relaxed) {
                errors += &run_pgbench_script(&server, &dir, script);
            }
            errors
        });
        let end = StopGuard(&writes_on);
        for round in 0..ROUNDS {
            server.psql("CREATE INDEX CONCURRENTLY t_k ON t (k)");
            server.psql("CREATE UNIQUE INDEX CONCURRENTLY t_id_k ON t (id, k)");
            // Use the same snapshot for the index scan and the table scan.
            let differs = server.psql(
                "BEGIN ISOLATION LEVEL REPEATABLE READ;
                 SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off;
                 CREATE TEMPORARY TABLE by_index AS SELECT k, id FROM t WHERE k >= 0 ORDER BY k;
                 SET LOCAL enable_seqscan = on; SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off;
                 SET LOCAL enable_indexonlyscan = off;
                 SELECT count(*) FROM (SELECT k, id FROM t EXCEPT ALL SELECT k, id FROM by_index) lacks;
                 SELECT count(*) FROM (SELECT k, id FROM by_index EXCEPT ALL SELECT k, id FROM t) has;
                 COMMIT",
            );
            assert_eq!(differs, "0\n0", "round {round}: rows that the index lacks, or has and should not");
            server.psql("DROP INDEX CONCURRENTLY t_k");
            server.psql("DROP INDEX CONCURRENTLY t_id_k");
        }
        drop(end);
        let errors = writer.join().expect("the writers end");
        assert!(!errors.contains("ERROR"), "{errors}");
    });
}

/// A rewritten table keeps the row versions that older snapshots can see.
#[test]
fn a_table_rewrite_preserves_rows_for_an_older_snapshot() {
    let dir = scratch_dir("moving");
    let server = Server::start(&dir.join("data"));
    server.psql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'old'), (2, 'gone')");
    for rewrite in ["VACUUM FULL t", "CLUSTER t USING t_pkey"] {
        let mut reader = PsqlSession::start(&server);
        // Take the snapshot without touching the table, so that no lock prevents other sessions from rewriting it.
        assert_eq!(reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1;"), "00000");
        server.psql("UPDATE t SET v = 'new' WHERE id = 1; DELETE FROM t WHERE id = 2");
        server.psql(rewrite);
        assert_eq!(server.psql("SELECT id, v FROM t ORDER BY id"), "1|new", "{rewrite}");
        // These queries fail with a division by zero if no rows match.
        let seen = "SELECT 1 / count(*) FROM t WHERE v = 'old'; SELECT 1 / count(*) FROM t WHERE id = 2;";
        assert_eq!(reader.run(seen), "00000", "{rewrite}: the reader has lost what it saw");
        assert_eq!(reader.run("SELECT 1 / (count(*) - 1) FROM t;"), "00000", "{rewrite}");
        assert_eq!(reader.run("COMMIT;"), "00000");
        server.psql("TRUNCATE t; INSERT INTO t VALUES (1, 'old'), (2, 'gone')");
    }
}

/// Returns whether a statement has to wait for a lock. The lock's holder keeps it until this function returns, so only
/// a timeout can end the wait.
fn would_wait(server: &Server, sql: &str) -> bool {
    match server.try_psql(&format!("SET lock_timeout = '100ms'; {sql}")) {
        Ok(_) => false,
        Err(error) => {
            assert!(error.contains("canceling statement due to lock timeout"), "{sql}: {error}");
            true
        }
    }
}

#[test]
fn foreign_key_checks_lock_the_referenced_rows() {
    let dir = scratch_dir("references");
    let server = Server::start(&dir.join("data"));
    server.psql(
        "CREATE TABLE parent (id int PRIMARY KEY, note text); CREATE TABLE child (p int REFERENCES parent)",
    );
    const PARENT_COUNT: u32 = 5;
    const CHILD_COUNT: usize = 6;
    for parent in 1..=PARENT_COUNT {
        server.psql(&format!("INSERT INTO parent VALUES ({parent})"));
        // Insert children in open transactions. Their rows are invisible to others, but their locks on the parent take
        // effect.
        let mut makers: Vec<PsqlSession> = (0..CHILD_COUNT).map(|_| PsqlSession::start(&server)).collect();
        for maker in &mut makers {
            assert_eq!(maker.run(&format!("BEGIN; INSERT INTO child VALUES ({parent});")), "00000");
        }
        let delete = format!("DELETE FROM parent WHERE id = {parent}");
        assert!(would_wait(&server, &delete), "a parent went while its children were made");
        assert!(would_wait(&server, &format!("UPDATE parent SET id = -id WHERE id = {parent}")));
        // An update that leaves the key unchanged does not conflict with them.
        server.psql(&format!("UPDATE parent SET note = 'x' WHERE id = {parent}"));
        let last = makers.pop().expect("there are several");
        for (number, mut maker) in makers.into_iter().enumerate() {
            let end = if number % 2 == 0 { "COMMIT;" } else { "ROLLBACK;" };
            assert_eq!(maker.run(end), "00000");
            assert!(would_wait(&server, &delete), "one child is still being made");
        }
        assert_eq!({ last }.run("COMMIT;"), "00000");
        let error = server.try_psql(&delete).expect_err("children refer to it");
        assert!(error.contains("violates foreign key constraint"), "{error}");

        // The reverse case: an insert waits for a parent that is being deleted.
        server.psql(&format!("DELETE FROM child WHERE p = {parent}"));
        let mut deleter = PsqlSession::start(&server);
        assert_eq!(deleter.run(&format!("BEGIN; {delete};")), "00000");
        let insert = format!("INSERT INTO child VALUES ({parent})");
        assert!(would_wait(&server, &insert), "a child found a parent that is going");
        let keep = parent % 2 == 0;
        assert_eq!(deleter.run(if keep { "ROLLBACK;" } else { "COMMIT;" }), "00000");
        assert_eq!(server.try_psql(&insert).is_ok(), keep);
    }
    let dangling = "SELECT count(*) FROM child WHERE NOT EXISTS (SELECT 1 FROM parent WHERE id = p)";
    assert_eq!(server.psql(dangling), "0");
}
