//! Tests where the pages of temporary tables are: in memory and in a temporary file, but not on the volume.

use redoubt_conformance::{PsqlSession, Server, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

/// Creates a table of 8 MB, eight times the memory that temporary tables have here.
const CREATE_LARGE_SQL: &str =
    "CREATE TEMP TABLE large AS SELECT n, repeat(md5(n::text), 30) AS pad FROM generate_series(1, 8000) n;";
const SUCCESS: &str = "00000";

fn start(name: &str) -> Server {
    let arguments = ["-c", "shared_buffers=4MB", "-c", "autovacuum=off", "-c", "temp_file_limit=0"];
    Server::start_with(&scratch_dir(name).join("data"), unused_port(), &arguments)
}

fn query(session: &mut PsqlSession, sql: &str) -> String {
    assert_eq!(session.run(sql), SUCCESS, "{sql}");
    session.last_output.join("\n")
}

/// Returns a path to the file that holds the pages of temporary tables, if the server has one.
fn page_file(server: &Server) -> Option<PathBuf> {
    let open = fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("it runs").flatten();
    open.map(|file| file.path()).find(|path| {
        fs::read_link(path).is_ok_and(|name| name.to_string_lossy().contains("pgsql_tmp/tables"))
    })
}

fn file_megabytes(server: &Server) -> u64 {
    page_file(server).and_then(|path| fs::metadata(path).ok()).map_or(0, |file| (file.blocks() * 512) >> 20)
}

#[test]
fn temp_buffers_enlarges_the_pool_within_the_memory_limit_of_statements() {
    for (settings, has_file) in [
        ("SET temp_buffers = '32MB'", false),
        ("SET temp_buffers = '32MB'; SET redoubt.statement_memory = '4MB'", true),
    ] {
        let server = start("temporary-buffers");
        let mut session = PsqlSession::start(&server);
        query(&mut session, &format!("{settings}; {CREATE_LARGE_SQL}"));
        assert_eq!(file_megabytes(&server) > 0, has_file, "{settings}");
    }
}

#[test]
fn rows_and_index_entries_write_no_redo() {
    let server = start("temporary-redo");
    let mut session = PsqlSession::start(&server);
    query(
        &mut session,
        "CREATE EXTENSION vector; CREATE EXTENSION amcheck;
         CREATE TEMP TABLE t (id serial PRIMARY KEY, p point, tags int[], v vector(2), doc text);
         ALTER TABLE t ALTER doc SET STORAGE EXTERNAL;
         CREATE INDEX ON t USING hash (id); CREATE INDEX ON t USING brin (id); CREATE INDEX ON t USING gin (tags);
         CREATE INDEX ON t USING gist (p); CREATE INDEX ON t USING spgist (p);
         CREATE INDEX ON t USING hnsw (v vector_l2_ops) WITH (m = 4, ef_construction = 8);
         CREATE INDEX ON t USING ivfflat (v vector_cosine_ops) WITH (lists = 2);",
    );
    for statement in [
        "INSERT INTO t (p, tags, v, doc) SELECT point(n, n), ARRAY[n], ARRAY[n, 1], repeat('x', 9000)
         FROM generate_series(1, 400) n",
        "UPDATE t SET tags = tags || 0, doc = doc || 'y' WHERE id % 2 = 0",
        "DELETE FROM t WHERE id > 300",
    ] {
        // The first transaction ID of a range is logged, so take one beforehand.
        let explain =
            format!("BEGIN; SELECT txid_current(); EXPLAIN (ANALYZE, WAL, FORMAT JSON) {statement}; END;");
        let plan = query(&mut session, &explain);
        let mut counts = plan.lines().filter(|line| line.contains("WAL Records")).peekable();
        assert!(counts.peek().is_some() && counts.all(|line| line.ends_with(": 0,")), "{plan}");
    }
    let checks = "VACUUM t; SET enable_seqscan = off; SELECT bt_index_parent_check('t_pkey', true);
        SELECT count(*) FROM verify_heapam('t', check_toast => true);
        SELECT id FROM t ORDER BY v <-> '[298.9, 1]' LIMIT 1; SELECT id FROM t ORDER BY v <=> '[1, 1]' LIMIT 1;";
    assert_eq!(query(&mut session, checks), "\n0\n299\n1");
}

#[test]
fn space_returns_at_once_beside_an_old_snapshot() {
    let server = start("temporary-space");
    let [session, other] = &mut [(); 2].map(|()| PsqlSession::start(&server));
    query(other, &CREATE_LARGE_SQL.replace("8000", "2000"));
    query(other, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT txid_current();");
    for (before, freeing) in [
        ("", "DROP TABLE large;"),
        ("", "TRUNCATE large;"),
        ("", "DISCARD TEMP;"),
        ("BEGIN;", "ROLLBACK;"),
        ("BEGIN;", "TRUNCATE large;"),
        ("BEGIN; SAVEPOINT a;", "ROLLBACK TO a;"),
    ] {
        query(session, &format!("{before} {CREATE_LARGE_SQL}"));
        assert!(file_megabytes(&server) >= 8, "{freeing}");
        query(session, freeing);
        assert!(file_megabytes(&server) <= 2, "{freeing}");
        query(session, "ROLLBACK; DISCARD TEMP;");
    }
    assert_eq!(query(other, "SELECT sum(n) FROM large; END; DROP TABLE large;"), "2001000");
    assert_eq!(page_file(&server), None);
}

#[test]
fn only_the_own_sessions_snapshots_keep_dead_rows() {
    let server = start("temporary-horizon");
    let [session, other] = &mut [(); 2].map(|()| PsqlSession::start(&server));
    query(other, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT txid_current();");
    query(
        session,
        "CREATE TEMP TABLE t (n int PRIMARY KEY, doc text); ALTER TABLE t ALTER doc SET STORAGE EXTERNAL;",
    );
    let fill = "INSERT INTO t SELECT n, CASE WHEN n <= 20 THEN repeat('x', 9000) END FROM generate_series(1, 2000) n;";
    let sizes = "SELECT pg_table_size('t');";
    for vacuum in ["VACUUM t;", "VACUUM FULL t;"] {
        assert_eq!(query(session, &format!("{fill} DELETE FROM t; {vacuum} {sizes}")), "0", "{vacuum}");
    }
    // Updates prune pages and delete index entries, but not those that the session's cursor needs.
    query(
        session,
        &format!("{fill} SET enable_seqscan = off; BEGIN; DECLARE c CURSOR FOR SELECT n FROM t ORDER BY n;"),
    );
    query(session, &"UPDATE t SET n = -n WHERE n % 2 = 0;".repeat(3));
    assert_eq!(query(session, "MOVE 1997 c; FETCH ALL c; END;"), "1998\n1999\n2000");
}

#[test]
fn every_executor_reads_the_current_rows() {
    let server = start("temporary-executors");
    let mut session = PsqlSession::start(&server);
    query(&mut session, &format!("{CREATE_LARGE_SQL} SET redoubt.storage_pushdown = on;"));
    for (change, sum) in [
        ("VACUUM large;", "5050"),
        ("UPDATE large SET n = 0 WHERE n = 100;", "4950"),
        ("DELETE FROM large WHERE n > 10; VACUUM large;", "55"),
        ("INSERT INTO large SELECT n + 99, repeat('y', 960) FROM generate_series(1, 8000) n;", "155"),
        (&format!("DROP TABLE large; {CREATE_LARGE_SQL}"), "5050"),
    ] {
        query(&mut session, &format!("RESET redoubt.executor; {change}"));
        // The second run in DataFusion reads the column cache.
        for executor in ["row", "datafusion", "datafusion"] {
            let sql = format!("SET redoubt.executor = {executor}; SELECT sum(n) FROM large WHERE n <= 100;");
            assert_eq!(query(&mut session, &sql), sum, "{executor} after {change}");
        }
    }
}

#[test]
fn a_damaged_file_fails_only_the_statements_that_read_it() {
    let server = start("temporary-damage");
    let mut session = PsqlSession::start(&server);
    let damages: [fn(&fs::File) -> std::io::Result<()>; 2] =
        [|file| file.write_all_at(&[0xff; 100], 100 * 8192 + 4000), |file| file.set_len(0)];
    for damage in damages {
        query(&mut session, CREATE_LARGE_SQL);
        let file = fs::File::options().write(true).open(page_file(&server).expect("a file"));
        file.and_then(|file| damage(&file)).expect("damaged");
        assert_eq!(session.run("SELECT sum(n) FROM large;"), "XX001");
        assert_eq!(server.psql("CREATE TEMP TABLE t AS SELECT 1; TABLE t"), "1");
        query(&mut session, "DROP TABLE large;");
    }
    assert_eq!(query(&mut session, &format!("{CREATE_LARGE_SQL} SELECT count(*) FROM large;")), "8000");
}

#[test]
fn other_sessions_can_only_measure_and_drop_a_temporary_table() {
    let server = start("temporary-others");
    let mut owner = PsqlSession::start(&server);
    query(
        &mut owner,
        "CREATE TABLE parent (n int); CREATE TEMP TABLE t (id serial PRIMARY KEY) INHERITS (parent);",
    );
    query(&mut owner, "INSERT INTO t VALUES (1);");
    for (statement, action) in [
        ("EXPLAIN TABLE pg_temp_1.t", "access"),
        ("SELECT redoubt_prewarm('pg_temp_1.t')", "access"),
        ("SELECT nextval('pg_temp_1.t_id_seq')", "access"),
        ("ALTER SEQUENCE pg_temp_1.t_id_seq RESTART", "access"),
        ("ALTER TABLE pg_temp_1.t ADD more int", "alter"),
        ("ALTER TABLE parent ALTER n TYPE bigint", "alter"),
        ("CREATE INDEX ON pg_temp_1.t (n)", "create indexes on"),
        ("REINDEX TABLE pg_temp_1.t", "reindex"),
        ("CLUSTER pg_temp_1.t USING t_pkey", "cluster"),
    ] {
        let error = server.try_psql(statement).expect_err(statement);
        assert!(error.contains(&format!("cannot {action} temporary tables of other sessions")), "{error}");
    }
    assert_eq!(server.psql("SELECT pg_relation_size('pg_temp_1.t')"), "8192");

    // The copy of a database has the table's catalog rows, but no session of it may inherit them.
    query(&mut owner, "CREATE DATABASE copy TEMPLATE postgres;");
    server.psql("DROP TABLE pg_temp_1.t");
    assert_eq!(owner.run("TABLE t;"), "42P01");
    let in_copy =
        "\\c copy\nSELECT pg_total_relation_size('pg_temp_1.t'); CREATE TEMP TABLE t AS SELECT 7; TABLE t;";
    for _ in 0..3 {
        assert_eq!(query(&mut owner, in_copy), "0\n7");
    }
}
