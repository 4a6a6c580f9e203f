//! Work on cold pages waits for storage a few times, not once for each page.

use redoubt_conformance::{Server, metrics, scratch_dir, unused_port};
use std::path::Path;

/// Sparse pages make few rows enough.
const SCHEMA: &str = "
    CREATE EXTENSION vector;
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

const BY_INDEX: &str = "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_seqscan = off;";

/// A statement, and the most round trips that it may take on a server that has just started, catalogs included.
const JOBS: &[(&str, u32)] = &[
    ("SELECT * FROM people WHERE id = 7", 30),
    ("SELECT max(note) FROM scattered LEFT JOIN people USING (id)", 70),
    ("SELECT max(n) FROM scattered s, LATERAL (SELECT min(note) AS n FROM people WHERE id = s.id) p", 70),
    ("SET enable_bitmapscan = off; SELECT max(note) FROM people WHERE id = ANY (ARRAY(TABLE scattered))", 70),
    ("SET enable_indexscan = off; SELECT max(note) FROM people WHERE id = ANY (ARRAY(TABLE scattered))", 80),
    ("SELECT code FROM people ORDER BY code OFFSET 9999", 45),
    ("SELECT code FROM people ORDER BY code DESC OFFSET 9999", 45),
    ("SET redoubt.executor = row; SELECT max(note) FROM people", 45),
    ("RESET enable_seqscan; SET redoubt.executor = datafusion; SELECT max(note) FROM people", 45),
    ("SELECT length(body) FROM files WHERE id = 0", 55),
    ("SELECT max(length(body)) FROM files WHERE id > 0", 65),
    ("SELECT count(*) FROM places WHERE at <@ box '(0,0),(100,100)'", 50),
    ("SELECT FROM items ORDER BY v <-> array_fill(1, ARRAY[400])::vector LIMIT 10", 110),
    ("SELECT day FROM events WHERE code = md5('70')", 55),
    ("INSERT INTO events SELECT i % 50, md5(i::text) FROM generate_series(1, 600) i", 80),
    ("INSERT INTO visits TABLE scattered", 65),
    ("SET CONSTRAINTS ALL DEFERRED; INSERT INTO visits TABLE scattered", 65),
    ("INSERT INTO people SELECT id, md5(id::text) FROM scattered ON CONFLICT DO NOTHING", 70),
    ("INSERT INTO people SELECT -id, gen_random_uuid() FROM scattered", 70),
    ("COPY people (id, code) FROM 'ROWS'", 60),
    ("UPDATE people SET code = md5(code) WHERE id < 0", 70),
    ("DELETE FROM files", 55),
    ("VACUUM (DISABLE_PAGE_SKIPPING, INDEX_CLEANUP ON) people", 55),
    ("CREATE DATABASE other", 25),
];

fn start(dir: &Path) -> (Server, u16) {
    let port = unused_port();
    let settings = format!(
        "shared_buffers=128MB autovacuum=off redoubt.prewarm=off redoubt.file_cache_size=0 redoubt.column_cache=0 \
         redoubt.storage_pushdown=off redoubt.metrics_address=127.0.0.1:{port}"
    );
    let arguments: Vec<&str> = settings.split(' ').flat_map(|setting| ["-c", setting]).collect();
    (Server::start_with(dir, unused_port(), &arguments), port)
}

#[test]
fn cold_pages_are_fetched_together() {
    let scratch = scratch_dir("round-trips");
    let (dir, rows) = (scratch.join("data"), scratch.join("rows").display().to_string());
    let (server, _) = start(&dir);
    server.psql(SCHEMA);
    server.psql("VACUUM ANALYZE people");
    server.psql(&format!("COPY (SELECT 20000 + id, md5('c' || id) FROM scattered) TO '{rows}'"));
    assert_eq!(server.stop(), Some(0));
    let mut over: Vec<&str> = Vec::new();
    for (job, ceiling) in JOBS {
        let (server, port) = start(&dir);
        let counts = || {
            metrics(port, ["redoubt_page_read_round_trips_total", "redoubt_page_reads_total"])
                .expect("metrics")
        };
        let before = counts();
        let ran = server
            .psql_command()
            .args(["-c", BY_INDEX, "-c", &job.replace("ROWS", &rows)])
            .output()
            .expect("psql runs");
        assert!(ran.status.success(), "{job}: {ran:?}");
        let after = counts();
        let [trips, pages] = [0, 1].map(|at| after[at] - before[at]);
        println!("{trips:4} round trips for {pages:4} pages: {job}");
        over.extend((trips > f64::from(*ceiling)).then_some(*job));
        assert_eq!(server.stop(), Some(0));
    }
    assert!(over.is_empty(), "too many round trips: {over:#?}");
}
