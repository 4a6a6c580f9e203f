//! Tests the limits that settings and notifications must not evade, and what EXPLAIN ANALYZE reports of their use.

use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, scratch_dir, unused_port};

fn start(settings: &[&str]) -> Server {
    Server::start_with(
        &scratch_dir("limits").join("data"),
        unused_port(),
        &[&["--copies=1"], settings].concat(),
    )
}

#[test]
fn unread_notifications_take_at_most_a_quarter_of_the_memory_limit() {
    let server = start(&["-cshared_buffers=16MB", "-credoubt.memory_limit=400MB"]);
    let mut listener = RawClient::open_session(server.port);
    listener.query("LISTEN events");
    listener.query("BEGIN");
    // Each batch has 7 MB.
    let batch = "SELECT count(pg_notify('events', n || repeat('x', 7000))) FROM generate_series(1, 1000) n";
    let accepted = (0..20).take_while(|_| server.try_psql(batch).is_ok()).count();
    assert!((14..=15).contains(&accepted), "{accepted}");
    assert!(server.try_psql(batch).is_err_and(|error| error.contains("too many notifications")));
}

#[test]
fn a_role_cannot_pass_its_memory_limit_by_raising_another_setting() {
    let server = start(&[]);
    server.psql(
        "CREATE ROLE analyst; CREATE TABLE t AS SELECT n, repeat(md5(n::text), 20) s FROM generate_series(1, 15000) n;
         ALTER TABLE t OWNER TO analyst; ANALYZE t",
    );
    let run = |executor: &str, query: &str| {
        let output = server.try_psql(&format!(
            "SET redoubt.statement_memory = '2MB'; SET ROLE analyst; SET redoubt.executor = {executor};
             SET redoubt.datafusion_mem = '8GB'; SET work_mem = '8GB'; SET hash_mem_multiplier = 1000; {query}"
        ));
        output.unwrap_or_else(|error| error)
    };
    for executor in ["row", "datafusion"] {
        for (query, expected) in [
            ("SELECT length(string_agg(s, '')) FROM t", "out of memory"),
            ("EXPLAIN ANALYZE SELECT * FROM t ORDER BY s", "Sort Method: external merge  Disk: "),
        ] {
            let output = run(executor, query);
            assert!(output.contains(expected), "{executor}: {query}: {output}");
        }
    }
}

#[test]
fn sorts_and_hash_tables_spill_before_they_reach_the_sessions_limit() {
    const HASH_JOINS: &str = "SET enable_mergejoin = off; SET enable_nestloop = off";
    const MERGE_JOINS: &str = "SET enable_hashjoin = off; SET enable_nestloop = off";
    let server = start(&[]);
    server.psql(
        "CREATE TABLE t AS SELECT n, repeat(md5(n::text), 20) s FROM generate_series(1, 15000) n; ANALYZE t",
    );
    let join = "SELECT count(*) FROM t a JOIN t b USING (s) JOIN t c USING (s) JOIN t d ON d.s = a.s || ''";
    for executor in ["row", "datafusion"] {
        for query in [
            &*format!("{HASH_JOINS}; {join}"),
            &format!("{MERGE_JOINS}; {join}"),
            "SELECT count(*) FROM (SELECT DISTINCT s FROM t) x",
            "SELECT count(*) FROM (SELECT s, count(*) FROM t GROUP BY s ORDER BY 2, 1 OFFSET 0) x",
            "SET maintenance_work_mem = '8GB'; CREATE INDEX i ON t (s); DROP INDEX i; SELECT count(*) FROM t",
        ] {
            let output = server.try_psql(&format!(
                "SET redoubt.statement_memory = '8MB'; SET redoubt.executor = {executor}; SET work_mem = '8GB'; {query}"
            ));
            assert_eq!(output.as_deref(), Ok("15000"), "{executor}: {query}");
        }
    }
}

#[test]
fn both_executors_explain_removed_rows_and_sort_methods() {
    let server = start(&[]);
    server.psql("CREATE TABLE t AS SELECT n, n % 100 AS k FROM generate_series(1, 3000) n; ANALYZE t");
    for (query, expected) in [
        ("SELECT * FROM t WHERE k = 7 ORDER BY n DESC LIMIT 3", "Rows Removed by Filter: 2970"),
        ("SELECT * FROM t WHERE k < 70 ORDER BY n DESC LIMIT 3", "Sort Method: top-N heapsort  Memory: "),
        ("SELECT * FROM t ORDER BY k", "Sort Method: quicksort  Memory: "),
        ("SELECT k FROM t GROUP BY k HAVING min(n) > 10", "Rows Removed by Filter: 10\n"),
        (
            "SELECT count(*) FROM t a JOIN t b ON a.n = b.n AND a.k + b.k > 0",
            "Rows Removed by Join Filter: 30\n",
        ),
    ] {
        for executor in ["row", "datafusion"] {
            let plan = server.psql(&format!("SET redoubt.executor = {executor}; EXPLAIN ANALYZE {query}"));
            assert!(plan.contains(expected), "{plan}");
            assert!(plan.matches("Sort Method").count() <= 1, "{plan}");
        }
    }
}
