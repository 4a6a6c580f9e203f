//! Runs `REDOUBT_INDEX_BUILDS` concurrent index builds and reindexes under pgbench. Each is verified immediately,
//! because the next update of a row would replace a wrong entry.

use super::{FORCE_INDEX_SCAN_SQL, FORCE_SEQ_SCAN_SQL, number_from_env};
use crate::{Client, wait};
use redoubt_conformance::{Server, pgbench_path, scratch_dir};
use std::process::{Child, Command, Stdio};

const CREATE_TABLE_SQL: &str = "
    CREATE TABLE item (id int PRIMARY KEY, code int, shelf int) WITH (fillfactor = 20);
    CREATE INDEX ON item (shelf);
    INSERT INTO item SELECT i, i * 1000000, 0 FROM generate_series(1, 200) i";

/// The pgbench scripts, each run by one client. Their sleeps make statements and snapshots span the phases of a build,
/// as on a large table.
const PGBENCH_SCRIPTS: &[&str] = &[
    "UPDATE item SET code = code + 1 WHERE CASE WHEN id % 50 = 1 THEN pg_sleep(0.004) IS NOT NULL ELSE true END;",
    "UPDATE item SET code = code + 1 WHERE id = :id;\n\\sleep 2 ms",
    "UPDATE item SET shelf = shelf + 1 WHERE id = (SELECT id FROM item WHERE id = :id FOR UPDATE SKIP LOCKED);\n\\sleep 1 ms",
    "BEGIN ISOLATION LEVEL REPEATABLE READ;\nSET LOCAL enable_seqscan = off;\nSELECT pg_sleep(random() * 0.03);
     SELECT 1 / (count(*) = 200)::int FROM item WHERE id > 0;\nCOMMIT;",
];

const INDEX_BUILDS: &[&str] = &[
    "CREATE INDEX CONCURRENTLY built ON item (code)",
    "REINDEX INDEX CONCURRENTLY built",
    "CREATE UNIQUE INDEX CONCURRENTLY built ON item (code)",
    "REINDEX INDEX CONCURRENTLY item_pkey",
    "CREATE INDEX CONCURRENTLY built ON item (code DESC) INCLUDE (id)",
];

/// A running pgbench process. It exits on its own only if its client fails.
struct Pgbench(Child);

impl Drop for Pgbench {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
    }
}

#[test]
fn indexes_built_under_pgbench_load_match_their_table() {
    let server = Server::start(&scratch_dir("index-builds").join("data"));
    let mut client = Client::connect(server.port).with_setup_sql(CREATE_TABLE_SQL);
    let mut load: Vec<Pgbench> =
        (0..PGBENCH_SCRIPTS.len()).map(|number| start_pgbench(&server, number)).collect();
    for (number, build) in (0..number_from_env("REDOUBT_INDEX_BUILDS", 30)).zip(INDEX_BUILDS.iter().cycle()) {
        if build.starts_with("CREATE") {
            client.run("DROP INDEX CONCURRENTLY IF EXISTS built");
            client.run("VACUUM item");
        }
        let (least, shelves) = ("SELECT min(code % 1000000) FROM item", "SELECT sum(shelf) FROM item");
        for (query, before) in [least, shelves].map(|query| (query, client.run(query))) {
            wait("pgbench goes on", || client.run(query) != before);
        }
        client.run(&format!("/* build {number} */ {build}"));
        client.run("BEGIN ISOLATION LEVEL REPEATABLE READ");
        for column in ["code", "id"] {
            verify_index(&mut client, column, &format!("build {number}, {build}"));
        }
        client.run("COMMIT");
        for (pgbench, script) in load.iter_mut().zip(PGBENCH_SCRIPTS) {
            assert_eq!(pgbench.0.try_wait().expect("a child"), None, "build {number}, {build}: {script}");
        }
    }
    server.assert_integrity();
}

/// Checks that the index has as many visible entries as the table has rows, and finds each row by its key.
fn verify_index(client: &mut Client, column: &str, build: &str) {
    let keys = client
        .run(&format!("{FORCE_SEQ_SCAN_SQL}; SELECT array_agg({column}) FROM item; {FORCE_INDEX_SCAN_SQL}"));
    for condition in ["> 0".to_owned(), format!("= ANY ('{keys}')")] {
        let query =
            format!("SELECT count(shelf), count(DISTINCT id + 0) FROM item WHERE {column} {condition}");
        let plan = client.run(&format!("EXPLAIN {query}"));
        assert!(plan.contains(&format!("Index Cond: ({column} ")), "{build}: {plan}");
        assert_eq!(client.run(&query), "200|200", "{build}: entries and rows by {column}");
    }
}

fn start_pgbench(server: &Server, number: usize) -> Pgbench {
    let script = server.dir.with_extension(format!("{number}.sql"));
    std::fs::write(&script, format!("\\set id random(1, 200)\n{}\n", PGBENCH_SCRIPTS[number]))
        .expect("written");
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &server.port.to_string()]);
    command.args(["-n", "-M", "prepared", "-T", "86400", "-f"]).arg(script).arg("postgres");
    Pgbench(command.stdout(Stdio::null()).spawn().expect("pgbench starts"))
}
