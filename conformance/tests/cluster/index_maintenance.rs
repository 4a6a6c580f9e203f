//! Tests the removal of dead index entries while readers run, and autovacuum across restarts and failovers.

use crate::{Client, Cluster, wait};
use redoubt_conformance::{Server, members, scratch_dir, unused_port};

const TABLE_WITH_DEAD_ROWS_SQL: &str = "
    CREATE TABLE t (n int) WITH (autovacuum_enabled = off);
    INSERT INTO t SELECT generate_series(1, 300);
    DELETE FROM t WHERE n > 100";
const SLOW_VACUUM_TABLE_SQL: &str = "
    CREATE TABLE slow WITH (fillfactor = 10, autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1)
    AS SELECT repeat('x', 500) FROM generate_series(1, 1500)";
const COUNTERS_QUERY: &str =
    "SELECT n_tup_ins, n_live_tup, n_dead_tup FROM pg_stat_user_tables WHERE relname = 't'";
const FORCE_INDEX_SCAN_SQL: &str = "SET enable_seqscan = off; SET enable_bitmapscan = off";

fn start(arguments: &[&str]) -> (Server, Client) {
    let server = Server::start_with(&scratch_dir("index-upkeep").join("data"), unused_port(), arguments);
    let client = Client::connect(server.port);
    (server, client)
}

#[test]
fn index_entries_are_kept_while_a_reader_snapshot_needs_them() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql(FORCE_INDEX_SCAN_SQL)
        .with_setup_sql("SET synchronous_commit = remote_apply")
        .with_setup_sql(
            "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX ON t (n);
         INSERT INTO t SELECT generate_series(1, 1000), 0",
        );
    let both = "SELECT count(*), sum(n) FROM t WHERE id > 0; SELECT count(*), sum(n) FROM t WHERE n >= 0";
    let mut reader = cluster
        .connect_reader()
        .with_setup_sql(FORCE_INDEX_SCAN_SQL)
        .with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .with_setup_sql(both);
    for round in 1..=5 {
        writer.run("UPDATE t SET n = n + 1");
        writer.assert_result(both, &format!("1000|{round}000\n1000|{round}000"));
        reader.assert_result(both, "1000|0\n1000|0");
    }
    reader.with_setup_sql("COMMIT").assert_result(both, "1000|5000\n1000|5000");
}

#[test]
fn a_waiting_unique_check_sees_a_conflicting_row_that_reuses_a_dead_tid() {
    let (server, client) = start(&["-cautovacuum=off"]);
    let mut client =
        client.with_setup_sql("CREATE TABLE t (k int UNIQUE); INSERT INTO t VALUES (1); DELETE FROM t");
    let mut first = Client::connect(server.port).with_setup_sql("BEGIN; INSERT INTO t VALUES (1)");
    let mut second = Client::connect(server.port);
    second.send_query("INSERT INTO t VALUES (1)");
    wait("it waits", || client.run("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    client.run("VACUUM t");
    first.assert_result("DELETE FROM t; INSERT INTO t VALUES (1) RETURNING ctid; COMMIT", "(0,1)");
    assert!(second.read_result().is_err_and(|error| error.starts_with("23505")));
}

#[test]
fn table_statistics_survive_a_restart_and_exclude_pruned_versions() {
    let (server, client) = start(&["-cautovacuum=off"]);
    let mut client = client
        .with_setup_sql(TABLE_WITH_DEAD_ROWS_SQL)
        .with_setup_sql("CREATE TABLE hot AS SELECT 0 AS n, repeat('x', 900)");
    for _ in 0..100 {
        client.run("UPDATE hot SET n = n + 1");
    }
    client.assert_result("SELECT pg_stat_get_dead_tuples('hot'::regclass) < 50", "t");
    let dir = server.dir.clone();
    assert_eq!(server.stop(), Some(0));
    assert_eq!(Server::start(&dir).psql(COUNTERS_QUERY), "300|100|200");
}

#[test]
fn table_statistics_survive_a_cluster_pause() {
    let cluster = Cluster::start(0, &["redoubt.pause_after_s=2", "autovacuum_naptime=1h"]);
    cluster.connect_writer().run(TABLE_WITH_DEAD_ROWS_SQL);
    wait("no instance runs", || {
        members::cluster_status(&cluster.server.dir)["instances"] == serde_json::json!([])
    });
    cluster.connect_writer().assert_result(COUNTERS_QUERY, "300|100|200");
}

#[test]
fn write_skew_is_found_in_a_range_whose_entries_were_deleted() {
    let (server, client) = start(&["-cautovacuum=off", "-cenable_seqscan=off", "-cenable_bitmapscan=off"]);
    let _client = client
        .with_setup_sql("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 2000)")
        .with_setup_sql("DELETE FROM t");
    let [mut low, mut high] = ["k <= 1000", "k > 1000"].map(|range| {
        let client = Client::connect(server.port).with_setup_sql("BEGIN ISOLATION LEVEL SERIALIZABLE");
        client.with_setup_sql(&format!("SELECT FROM t WHERE {range}"))
    });
    low.run("INSERT INTO t SELECT generate_series(1001, 2000)");
    high.run("INSERT INTO t SELECT generate_series(1, 1000)");
    low.run("COMMIT");
    assert!(high.try_run("COMMIT").is_err_and(|error| error.starts_with("40001")));
}

#[test]
fn a_slow_autovacuum_blocks_no_other_table_and_statistics_survive_a_failover() {
    let cluster = Cluster::start(1, &["autovacuum_naptime=1"]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql(TABLE_WITH_DEAD_ROWS_SQL)
        .with_setup_sql(SLOW_VACUUM_TABLE_SQL);
    let slow = "SELECT count(*) FROM pg_stat_progress_vacuum WHERE relid = 'slow'::regclass";
    wait("a worker is busy", || writer.run(slow) == "1");
    writer.run("CREATE TABLE other AS SELECT generate_series(1, 1500)");
    // The autovacuum round that finds this table has also saved the counters of the first table.
    wait("another works", || writer.run("SELECT pg_stat_get_autovacuum_count('other'::regclass)") == "1");
    writer.assert_result(slow, "1");
    cluster.kill("writer");
    cluster.connect_writer().assert_result(COUNTERS_QUERY, "300|100|200");
}

#[test]
fn autovacuum_workers_do_not_count_against_max_connections() {
    let (server, client) = start(&["-cautovacuum_naptime=1", "-cmax_connections=5"]);
    let mut client = client.with_setup_sql(SLOW_VACUUM_TABLE_SQL);
    let slow = "SELECT count(*) FROM pg_stat_progress_vacuum WHERE relid = 'slow'::regclass";
    wait("a worker is busy", || client.run(slow) == "1");
    let _others = [(); 4].map(|()| Client::connect(server.port).with_setup_sql("SELECT 1"));
    client.run("CREATE TABLE other AS SELECT generate_series(1, 1500)");
    wait("another works", || client.run("SELECT pg_stat_get_autovacuum_count('other'::regclass)") == "1");
}

#[test]
fn autovacuum_is_logged_for_tables_that_enable_logging() {
    let (server, mut client) = start(&["-cautovacuum_naptime=1", "-cautovacuum_max_workers=1"]);
    client.run(
        "CREATE TABLE quiet AS SELECT generate_series(1, 1500);
         CREATE TABLE loud WITH (log_autovacuum_min_duration = 0) AS TABLE quiet",
    );
    let is_logged = |table: &str| {
        redoubt_conformance::Server::read_log(&server.dir)
            .contains(&format!("automatic vacuum of table \"postgres.public.{table}\""))
    };
    wait("it is logged", || is_logged("loud"));
    assert!(!is_logged("quiet"));
}

#[test]
fn index_sizes_reflect_deduplicate_items_and_builds_larger_than_memory_are_complete() {
    let (_server, client) =
        start(&["-cautovacuum=off", "-cmaintenance_work_mem=1MB", "-cenable_seqscan=off"]);
    let mut client = client.with_setup_sql(
        "CREATE TABLE t (n int, tags int[]);
         CREATE INDEX grown ON t (n); CREATE INDEX grown_off ON t (n) WITH (deduplicate_items = off);
         INSERT INTO t SELECT i % 3, array[-1, i % 7, i + 10] FROM generate_series(1, 21000) i;
         CREATE INDEX built ON t (n); CREATE INDEX built_off ON t (n) WITH (deduplicate_items = off);
         CREATE INDEX ON t USING gin (tags)",
    );
    for index in ["grown", "built"] {
        client.assert_result(
            &format!("SELECT 4 * pg_relation_size('{index}') < pg_relation_size('{index}_off')"),
            "t",
        );
    }
    let counts = "SELECT count(*) FROM t WHERE tags @> '{-1, 3}'; SELECT count(*) FROM t WHERE n = 1;
                  SELECT count(*) FROM generate_series(11, 21010, 100) i, t WHERE tags @> array[-1, i]";
    client.assert_result(counts, "3000\n7000\n210");
    client.run("DELETE FROM t WHERE tags[3] > 10510");
    client.with_setup_sql("VACUUM (PARALLEL 2) t").assert_result(counts, "1500\n3500\n105");
}

#[test]
fn a_vector_graph_larger_than_memory_is_complete_and_vacuum_frees_its_nodes() {
    let (_server, client) =
        start(&["-cautovacuum=off", "-cmaintenance_work_mem=1MB", "-cenable_seqscan=off"]);
    let fill =
        |from| format!("INSERT INTO t SELECT i, point_at(i) FROM generate_series({from}, {from} + 139) i");
    let mut client = client.with_setup_sql(
        "CREATE EXTENSION vector; CREATE TABLE t (n int, v vector(1960));
         CREATE FUNCTION point_at(int) RETURNS vector IMMUTABLE RETURN array_fill($1, '{1960}')::vector",
    );
    client.run(&fill(0));
    client.run("CREATE INDEX graph ON t USING hnsw (v vector_l2_ops) WITH (m = 4, ef_construction = 8)");
    let all = "SELECT count(DISTINCT n) FROM (SELECT n FROM t ORDER BY v <-> point_at(0) LIMIT 200) nearest";
    client.assert_result(all, "140");
    let size = |client: &mut Client| client.run("SELECT pg_relation_size('graph')").parse::<u64>().unwrap();
    let built = size(&mut client);
    // The second vacuum frees the blocks that the first one unlinked from the tree.
    for sql in ["DELETE FROM t WHERE n > 0", "VACUUM t", "DELETE FROM t", "VACUUM t", &fill(1000)] {
        client.run(sql);
    }
    client.assert_result(all, "140");
    assert!(size(&mut client) < built * 7 / 4);
}

#[test]
fn a_graph_search_finds_vectors_where_they_were_or_have_moved() {
    let (_server, client) = start(&["-cautovacuum=off", "-cenable_seqscan=off"]);
    let fill = |from| {
        format!("INSERT INTO t SELECT i, array_fill(i, '{{600}}') FROM generate_series({from}, 120, 2) i")
    };
    let mut client = client
        .with_setup_sql("CREATE EXTENSION vector; CREATE TABLE t (n int, v vector(600))")
        .with_setup_sql(&fill(0))
        .with_setup_sql("CREATE INDEX ON t USING hnsw (v vector_l2_ops) WITH (m = 4, ef_construction = 8)");
    let search = "SELECT n FROM t ORDER BY v <-> array_fill(50.2, '{600}')::vector LIMIT 3";
    let [first, second] = [(); 2].map(|()| {
        let plan = client.run(&format!("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {search}"));
        let plan: serde_json::Value = serde_json::from_str(&plan).expect("JSON");
        plan[0]["Plan"]["Shared Hit Blocks"].as_u64().expect("a count")
    });
    assert!(second + 50 < first, "{first} pages, then {second}");
    client.assert_result(search, "50\n52\n48");
    client.with_setup_sql(&fill(1)).assert_result(search, "50\n51\n49");
}
