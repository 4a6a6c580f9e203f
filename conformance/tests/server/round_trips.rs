//! Tests that work on uncached pages needs only a few round trips to storage, not one per page, and sends few bytes.

use redoubt_conformance::members::MemberProcess;
use redoubt_conformance::zones::{Network, host_address};
use redoubt_conformance::{
    Server, pgbench_path, project_path, read_metrics, report_skipped, scratch_dir, unused_port,
};
use serde::Deserialize;
use std::path::Path;
use std::process::Command;

/// SQL that creates the test tables. Their pages are filled sparsely, so that a few rows produce many pages.
const SCHEMA_SQL: &str = "
    CREATE EXTENSION vector;
    CREATE EXTENSION amcheck;
    CREATE TABLE people (id int, code text, note text) WITH (fillfactor = 10);
    INSERT INTO people SELECT i, md5(i::text), 'n' FROM generate_series(1, 10000) i;
    ALTER TABLE people ADD PRIMARY KEY (id) WITH (fillfactor = 10), ADD UNIQUE (code) WITH (fillfactor = 10);
    CREATE TABLE visits (person int REFERENCES people DEFERRABLE);
    CREATE VIEW scattered AS SELECT 1 + i * 7919 % 10000 AS id FROM generate_series(1, 600) i;
    CREATE TABLE files (id int, body text);
    ALTER TABLE files ALTER body SET STORAGE EXTERNAL;
    INSERT INTO files SELECT i, repeat('x', CASE i WHEN 0 THEN 2000000 ELSE 15000 END) FROM generate_series(0, 200) i;
    CREATE TABLE places AS SELECT point(i % 100, i / 100) AS at FROM generate_series(1, 5000) i;
    CREATE INDEX ON places USING gist (at) WITH (fillfactor = 10);
    CREATE TABLE items AS SELECT ARRAY(SELECT sin(i * n * n) FROM generate_series(1, 400) n)::vector(400) AS v FROM generate_series(1, 600) i;
    CREATE INDEX ON items USING hnsw (v vector_l2_ops) WITH (ef_construction = 32);
    CREATE TABLE events (day int, code text) PARTITION BY LIST (day);
    DO $$ BEGIN FOR day IN 0..49 LOOP
        EXECUTE format('CREATE TABLE events_%s PARTITION OF events FOR VALUES IN (%1$s)', day);
    END LOOP; END $$;
    INSERT INTO events SELECT i % 50, md5((i / 50)::text) FROM generate_series(0, 4999) i;
    CREATE INDEX ON events (code) WITH (fillfactor = 10)";

const FORCE_INDEX_SCAN_SQL: &str =
    "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_seqscan = off;";

/// This test's part of `bench/ceilings.json`.
#[derive(Deserialize)]
struct CostLimits {
    cold_round_trips: Vec<ColdCacheStatement>,
    bytes_between_members: NetworkBytes,
}

/// A statement, and the maximum number of round trips to storage that it may take on a newly started server, including
/// catalog reads.
#[derive(Deserialize)]
struct ColdCacheStatement {
    sql: String,
    ceiling: u32,
}

/// Network traffic in bytes, over all packets and including their headers.
#[derive(Debug, Deserialize)]
struct NetworkBytes {
    /// The bytes sent over the network per cache miss on a page of pgbench's tables.
    miss: f64,
    /// Bytes per commit of one short row.
    commit: f64,
}

fn cost_limits() -> CostLimits {
    let text = std::fs::read_to_string(project_path("bench/ceilings.json")).expect("the ceilings");
    serde_json::from_str(&text).expect("they are well formed")
}

fn start_with_metrics(dir: &Path, role: &[&str]) -> (Server, u16) {
    let port = redoubt_conformance::unused_metrics_port();
    let settings = format!(
        "shared_buffers=128MB autovacuum=off redoubt.prewarm=off redoubt.file_cache_size=0 redoubt.column_cache=0 \
         redoubt.storage_pushdown=off redoubt.metrics_address=127.0.0.1:{port}"
    );
    let arguments: Vec<&str> = settings.split(' ').flat_map(|setting| ["-c", setting]).collect();
    (Server::start_with(dir, unused_port(), &[role, &arguments].concat()), port)
}

#[test]
fn cold_cache_statements_stay_within_their_round_trip_limits() {
    let scratch = scratch_dir("round-trips");
    let (dir, rows) = (scratch.join("data"), scratch.join("rows").display().to_string());
    let (server, _) = start_with_metrics(&dir, &[]);
    server.psql(SCHEMA_SQL);
    server.psql("VACUUM ANALYZE people");
    server.psql(&format!("COPY (SELECT 20000 + id, md5('c' || id) FROM scattered) TO '{rows}'"));
    assert_eq!(server.stop(), Some(0));
    let mut over = Vec::new();
    for ColdCacheStatement { sql: job, ceiling } in cost_limits().cold_round_trips {
        let (server, port) = start_with_metrics(&dir, &[]);
        let counts = || {
            read_metrics(port, ["redoubt_page_read_round_trips_total", "redoubt_page_reads_total"])
                .expect("metrics")
        };
        let before = counts();
        let ran = server
            .psql_command()
            .args(["-c", FORCE_INDEX_SCAN_SQL, "-c", &job.replace("ROWS", &rows)])
            .output()
            .expect("psql runs");
        assert!(ran.status.success(), "{job}: {ran:?}");
        let after = counts();
        let [trips, pages] = [0, 1].map(|at| after[at] - before[at]);
        println!("{trips:4} round trips for {pages:4} pages: {job}");
        over.extend((trips > f64::from(ceiling)).then_some(job));
        assert_eq!(server.stop(), Some(0));
    }
    assert!(over.is_empty(), "too many round trips: {over:#?}");
}

#[test]
fn cache_misses_and_commits_stay_within_their_network_byte_limits() {
    let bytes = match Network::run_in_namespace(|network| Ok(measure_network_bytes(network))) {
        Ok(bytes) => bytes,
        Err(reason) => return report_skipped("bytes between members", &reason),
    };
    let most = cost_limits().bytes_between_members;
    println!("{bytes:?}");
    assert!(bytes.miss <= most.miss && bytes.commit <= most.commit, "{bytes:?} is more than {most:?}");
}

/// Measures the bytes per miss and per commit. Takes the minimum of several rounds, because on a busy machine packets
/// are retransmitted and reads are hedged.
fn measure_network_bytes(network: &Network) -> NetworkBytes {
    const COMMIT_COUNT: u32 = 100;
    let dir = scratch_dir("bytes").join("data");
    let run_pgbench = |server: &Server, options: &str| {
        let words = format!("-h 127.0.0.1 -U postgres -p {} {options} postgres", server.port);
        let ran = Command::new(pgbench_path()).args(words.split(' ')).output().expect("pgbench runs");
        assert!(ran.status.success(), "{ran:?}");
    };
    let (server, _) = start_with_metrics(&dir, &["--processes"]);
    run_pgbench(&server, "-iq -s2");
    assert_eq!(server.stop(), Some(0));
    let node = |id: u8| {
        MemberProcess::run(
            &dir,
            &[
                "node",
                "--id",
                &id.to_string(),
                "--listen",
                &format!("{}:0", host_address(id)),
                "-credoubt.shards=1",
            ],
        )
    };
    let _nodes = Vec::from_iter((1..=6).map(node));
    let (server, port) = start_with_metrics(&dir, &["--processes", "--writer"]);
    let sent = || network.bytes_sent().iter().sum::<u64>() as f64;
    let misses = || read_metrics(port, ["redoubt_page_reads_total"]).expect("metrics")[0];
    let mut least = NetworkBytes { miss: f64::MAX, commit: f64::MAX };
    for round in 0..5 {
        let before = (sent(), misses());
        run_pgbench(&server, &format!("-nS -t300 --random-seed={round}"));
        least.miss = least.miss.min((sent() - before.0) / (misses() - before.1));
        let (before, mut psql) = (sent(), server.psql_command());
        psql.args((0..COMMIT_COUNT).flat_map(|_| ["-c", "INSERT INTO pgbench_history (aid) VALUES (1)"]));
        assert!(psql.output().expect("psql runs").status.success());
        least.commit = least.commit.min((sent() - before) / f64::from(COMMIT_COUNT));
    }
    least
}
