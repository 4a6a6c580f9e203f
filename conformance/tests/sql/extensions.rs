//! Tests extension behaviour that a script recorded on PostgreSQL cannot cover: dumps, restarts, binary formats,
//! `pg_stat_statements` and unimplemented features.

use redoubt_conformance::{Server, pgbench_path, scratch_dir, unused_port};
use std::process::Command;

const INSTALL_ALL_SQL: &str = "SET redoubt.extension_path = '';
    DO $$ DECLARE e name; BEGIN FOR e IN SELECT name FROM pg_available_extensions WHERE name <> 'pg_cron' LOOP
    EXECUTE format('CREATE EXTENSION IF NOT EXISTS %I CASCADE', e); END LOOP; END $$";

const SCHEMA_SQL: &str = "
    CREATE TABLE t (id uuid DEFAULT uuid_generate_v4(), name citext UNIQUE, facts hstore, path ltree, pattern lquery,
        words ltxtquery, v vector(2), h halfvec(2), s sparsevec(9), c cube, e earth, EXCLUDE USING gist (id WITH =));
    CREATE INDEX ON t USING gin (id, facts, name gin_trgm_ops);
    CREATE INDEX ON t USING gist (path);
    CREATE INDEX ON t USING hnsw (v vector_cosine_ops);
    CREATE VIEW found AS SELECT name, v FROM t WHERE name = 'änn' AND facts ? 'a' AND path <@ 'top';
    GRANT EXECUTE ON FUNCTION pg_stat_statements_reset TO pg_monitor;
    INSERT INTO t VALUES (DEFAULT, 'Änn', 'a=>NULL, b=>ü', 'top.x', '*.x@', 'a & !b', '[-0,1.5]',
        '[-0,0.1]', '{2:-1,9:0.5}/9', '(3,-0),(1,2)', ll_to_earth(1, 2))";

pub(super) fn run_ok(command: &mut Command) -> String {
    let output = command.output().expect("the client is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("clients print UTF-8")
}

pub(super) fn client_command(program: impl AsRef<std::ffi::OsStr>, server: &Server) -> Command {
    let mut command = Command::new(program);
    command
        .args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"])
        .env("PGDATABASE", "postgres");
    command
}

/// Returns pg_dump's output, without the lines that contain a random key.
pub(super) fn dump(server: &Server) -> String {
    let dump = run_ok(&mut client_command("pg_dump", server));
    dump.split_inclusive('\n').filter(|line| !line.contains("restrict ")).collect()
}

/// Statements that create test objects. Each is written as `pg_dump` prints it, except for white space.
const OBJECT_DEFINITIONS: &[&str] = &[
    "CREATE EXTENSION IF NOT EXISTS file_fdw WITH SCHEMA public",
    "CREATE TYPE public.pair AS ( a integer, b text )",
    "CREATE TABLE public.t OF public.pair ( a NOT NULL )",
    "ALTER TABLE ONLY public.t ALTER COLUMN b SET STORAGE MAIN",
    "ALTER TABLE ONLY public.t ALTER COLUMN b SET COMPRESSION lz4",
    "CREATE RULE r AS ON DELETE TO public.t WHERE (old.a > 0) DO INSTEAD UPDATE public.t SET b = old.b",
    "ALTER TABLE public.t DISABLE RULE r",
    "CREATE STATISTICS public.s (ndistinct) ON a, lower(b) FROM public.t",
    "CREATE PUBLICATION p WITH (publish = 'insert')",
    "ALTER PUBLICATION p ADD TABLE ONLY public.t (a) WHERE ((a > 0))",
    "CREATE SERVER files FOREIGN DATA WRAPPER file_fdw",
    "GRANT ALL ON FOREIGN SERVER files TO pg_monitor",
    "CREATE USER MAPPING FOR public SERVER files",
    "CREATE FOREIGN TABLE public.f ( a text ) SERVER files OPTIONS ( filename 'f' )",
    "SELECT pg_catalog.lo_create('7')",
    "ALTER LARGE OBJECT 7 OWNER TO pg_monitor",
    "CREATE FUNCTION public.e() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN END$$",
    "CREATE EVENT TRIGGER e ON sql_drop WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION public.e()",
];

#[test]
fn foreign_tables_and_other_objects_survive_a_crash_and_a_dump() {
    let dir = scratch_dir("objects-dump");
    let server = Server::start(&dir.join("first"));
    server.psql("CREATE OR REPLACE PROCEDURAL LANGUAGE plpgsql");
    server.psql(&OBJECT_DEFINITIONS.join(";"));
    server.psql("SELECT lo_put(7, 3000, repeat('large', 9000)::bytea)");
    let content = server.psql("SELECT md5(lo_get(7))");
    let dumped = dump(&Server::start(&server.kill()));
    let words = dumped.split_whitespace().collect::<Vec<_>>().join(" ");
    for statement in OBJECT_DEFINITIONS {
        assert!(words.contains(&format!("{statement};")), "the dump lacks {statement}");
    }
    let (second, file) = (Server::start(&dir.join("second")), dir.join("dump.sql"));
    std::fs::write(&file, &dumped).expect("the scratch directory is writable");
    run_ok(second.psql_command().args(["-v", "ON_ERROR_STOP=1", "-f"]).arg(file));
    assert_eq!((dump(&second), second.psql("SELECT md5(lo_get(7))")), (dumped, content));
}

#[test]
fn extension_values_survive_a_crash_a_dump_and_binary_copy() {
    let dir = scratch_dir("extensions-dump");
    let server = Server::start(&dir.join("first"));
    server.psql(INSTALL_ALL_SQL);
    server.psql(SCHEMA_SQL);
    let server = Server::start(&server.kill());
    let dumped = dump(&server);
    assert_eq!(
        dumped.matches("\nCREATE ").count() - dumped.matches("\nCREATE EXTENSION").count(),
        6,
        "{dumped}"
    );
    assert_eq!(dumped.matches("\nGRANT ").count(), 1, "{dumped}");

    let restored = Server::start(&dir.join("second"));
    std::fs::write(dir.join("dump"), &dumped).expect("the scratch directory is writable");
    run_ok(restored.psql_command().args(["-v", "ON_ERROR_STOP=1", "-f"]).arg(dir.join("dump")));
    let file = dir.join("binary");
    restored.psql(&format!("\\copy t to '{}' binary", file.display()));
    restored.psql("TRUNCATE t");
    restored.psql(&format!("\\copy t from '{}' binary", file.display()));
    assert_eq!(dump(&restored), dumped);
    for server in [server, restored] {
        assert_eq!(server.psql("TABLE found"), "Änn|[-0,1.5]");
    }
}

/// Checks Blowfish against its all-zeros test vector. PostgreSQL with OpenSSL 3 lacks Blowfish, so no script recorded
/// on PostgreSQL covers it.
#[test]
fn blowfish_matches_its_test_vector() {
    let server = Server::start(&scratch_dir("extensions-blowfish").join("data"));
    server.psql("CREATE EXTENSION pgcrypto");
    assert_eq!(
        server.psql("SELECT encrypt(int8send(0), int8send(0), 'bf-ecb/pad:none')"),
        "\\x4ef997456198dd78"
    );
    assert_eq!(server.psql("SELECT pgp_sym_decrypt(pgp_sym_encrypt('a', 'k', 'cipher-algo=bf'), 'k')"), "a");
}

#[test]
fn vector_indexes_keep_the_rows_of_concurrent_writers_through_a_crash() {
    let server = Server::start(&scratch_dir("extensions-vectors").join("data"));
    server.psql("CREATE EXTENSION vector; CREATE TABLE t (id int, v vector(2))");
    let insert = |id: i32| {
        format!("INSERT INTO t SELECT i, ARRAY[i % 20, i / 20] FROM generate_series({id}, 400, 20) i")
    };
    std::thread::scope(|scope| {
        for writer in 1..=2 {
            let server = &server;
            scope.spawn(move || (writer..=20).step_by(2).for_each(|id| drop(server.psql(&insert(id)))));
        }
        server.psql("CREATE INDEX CONCURRENTLY ON t USING hnsw (v vector_l1_ops)");
        server.psql("CREATE INDEX CONCURRENTLY ON t USING ivfflat (v) WITH (lists = 4)");
    });
    let server = Server::start(&server.kill());
    for operator in ["<+>", "<->"] {
        let settings = "SET enable_sort = off; SET ivfflat.probes = 4; SET hnsw.ef_search = 500";
        let nearest = format!("SELECT id FROM t ORDER BY v {operator} '[3,3]' LIMIT 999");
        assert!(server.psql(&format!("{settings}; EXPLAIN {nearest}")).contains("Order By"));
        let counts =
            server.psql(&format!("{settings}; SELECT count(*), count(DISTINCT id) FROM ({nearest}) s"));
        assert_eq!(counts.lines().last(), Some("400|400"), "{operator}");
    }
}

#[test]
fn unimplemented_features_are_named_in_errors() {
    let server = Server::start(&scratch_dir("extensions-missing").join("data"));
    // Simulate migrations that start at the same time.
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| server.psql(INSTALL_ALL_SQL));
        }
    });
    server.psql("DROP EXTENSION citext");
    for (statement, named) in [
        ("CREATE EXTENSION postgis_raster", "postgis_raster"),
        ("COPY (SELECT) TO stdout (FORMAT parquet)", "parquet"),
        ("CREATE EXTENSION citext VERSION '1.0'", "1.0"),
        ("SELECT digest('a', 'sha3-256')", "sha3-256"),
    ] {
        let output = server.psql_command().args(["-v", "VERBOSITY=verbose", "-c", statement]).output();
        let error = String::from_utf8(output.expect("psql runs").stderr).expect("psql prints UTF-8");
        let first = error.lines().next().unwrap_or_default();
        assert!(first.contains("0A000") && first.contains(named), "{statement}: {error}");
    }
}

#[test]
fn pg_stat_statements_groups_statements_that_differ_only_in_constants() {
    let dir = scratch_dir("extensions-statements");
    let settings = ["-c", "shared_preload_libraries=pg_stat_statements", "-c", "pg_stat_statements.max=100"];
    let server = Server::start_with(&dir.join("data"), unused_port(), &settings);
    server
        .psql("CREATE EXTENSION pg_stat_statements; CREATE TABLE t (a int); CREATE ROLE r PASSWORD 'secret'");
    server.psql("INSERT INTO t VALUES (1), (2); insert into T values(NULL),('4') -- again");
    std::fs::write(dir.join("script"), "SELECT a FROM t WHERE a > 1 ORDER BY 1").expect("it is writable");
    for mode in ["simple", "extended", "prepared"] {
        run_ok(
            client_command(pgbench_path(), &server)
                .args(["-n", "-t", "5", "-M", mode, "-f"])
                .arg(dir.join("script")),
        );
    }
    assert_eq!(
        server.psql("SELECT query, calls, rows FROM pg_stat_statements WHERE query ~ ' [tr] .*[$]' AND min_exec_time > 0 ORDER BY 1"),
        "CREATE ROLE r PASSWORD $1|1|0\nINSERT INTO t VALUES ($1), ($2)|2|4\nSELECT a FROM t WHERE a > $1 ORDER BY 1|15|30"
    );
    let others = server.psql("SET ROLE r; SELECT queryid, query FROM pg_stat_statements WHERE calls = 15");
    assert!(others.ends_with("|<insufficient privilege>"), "{others}");
    let refused =
        server.try_psql("SET ROLE r; SELECT pg_stat_statements_reset()").expect_err("it is not public");
    assert!(refused.contains("permission denied"), "{refused}");

    server.psql(&(0..150).map(|n| format!("SELECT 1 AS c{n}")).collect::<Vec<_>>().join(";"));
    let summary = "SELECT count(*) <= 100, max(calls), max(dealloc) > 0 FROM pg_stat_statements, pg_stat_statements_info";
    assert_eq!(server.psql(summary), "t|15|t");
    server.psql("SELECT pg_stat_statements_reset()");
    assert_eq!(server.psql(summary), "t|1|f");
}

#[test]
fn statements_inside_routines_are_counted_separately() {
    let settings = ["-c", "shared_preload_libraries=pg_stat_statements"];
    let server = Server::start_with(&scratch_dir("extensions-nested").join("data"), unused_port(), &settings);
    server.psql(
        "CREATE EXTENSION pg_stat_statements; CREATE TABLE t (a int);
         CREATE FUNCTION two() RETURNS int8 LANGUAGE sql AS 'INSERT INTO t VALUES (1), (2); SELECT count(*) FROM t';
         CREATE FUNCTION atomic() RETURNS int LANGUAGE sql BEGIN ATOMIC SELECT 1; SELECT min(a) FROM t; END;
         CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN
             FOR n IN SELECT a FROM t LOOP UPDATE t SET a = n + 1; END LOOP;
             n := (SELECT max(a) FROM t); n := n + 1; PERFORM two(); EXECUTE 'ANALYZE t';
         END $$",
    );
    let nested =
        "SELECT query, calls, rows FROM pg_stat_statements WHERE NOT toplevel ORDER BY query COLLATE \"C\"";
    server.psql("SELECT two()");
    assert_eq!(server.psql(nested), "");
    server.psql(
        "SET pg_stat_statements.track = 'all'; CALL p(); SELECT two(), atomic(); SELECT count(*) FROM t",
    );
    let expected = [
        "ANALYZE t|1|0",
        "INSERT INTO t VALUES ($1), ($2)|2|4",
        "SELECT $1|1|1",
        "SELECT (SELECT max(a) FROM t)|1|1",
        "SELECT a FROM t|1|2",
        "SELECT count(*) FROM t|2|2",
        "SELECT min(t.a) AS min\n    FROM public.t|1|1",
        "SELECT two()|1|1",
        "UPDATE t SET a = n + $1|2|4",
    ];
    assert_eq!(server.psql(nested), expected.join("\n"));
}

/// Checks that ordering by distance through an index gives the same order as a sort. PostgreSQL's index gets both of
/// the tested cases wrong: it compares distances as `float8`, and loses NaN.
#[test]
fn index_ordering_by_distance_matches_a_sort() {
    let server = Server::start(&scratch_dir("extensions-distance").join("data"));
    server.psql(
        "CREATE EXTENSION btree_gist;
         CREATE TABLE t AS SELECT 4000000000000000000 + i * 7919 % 10007 AS big, i * 0.25::float8 AS f FROM generate_series(1, 5000) i;
         INSERT INTO t (f) VALUES ('NaN'), ('infinity'), ('-infinity'), (NULL);
         CREATE INDEX ON t USING gist (big); CREATE INDEX ON t USING gist (f)",
    );
    for distance in ["big <-> '1'", "big <-> '4000000000000005000'", "f <-> '600.1'"] {
        let query = format!("SELECT {distance} FROM t ORDER BY 1");
        let plan = server.psql(&format!("SET enable_sort = off; EXPLAIN {query}"));
        assert!(plan.contains("Order By"), "{plan}");
        let sorted = server.psql(&format!("SET enable_indexscan = off; {query}"));
        assert!(server.psql(&format!("SET enable_sort = off; {query}")) == sorted, "{query}");
    }
}

#[test]
fn pg_stat_statements_counts_plans_once_and_execute_as_its_prepared_statement() {
    let settings = ["-c", "shared_preload_libraries=pg_stat_statements"];
    let server = Server::start_with(&scratch_dir("extensions-plans").join("data"), unused_port(), &settings);
    server.psql("CREATE EXTENSION pg_stat_statements; CREATE TABLE t AS SELECT 1 AS a");
    server.psql("SELECT a - 1 FROM t WHERE a > -5");
    server.psql("SELECT a - 2 FROM t WHERE a > 5");
    server.psql(
        "SET pg_stat_statements.track_planning = on; SET pg_stat_statements.track = 'all';
         PREPARE p AS SELECT max(a) FROM t; EXECUTE p; EXECUTE p; DEALLOCATE p;
         DO 'BEGIN FOR i IN 1..3 LOOP DELETE FROM t WHERE a = 7; END LOOP; END'",
    );
    let counted = "SELECT query, plans, calls, min_plan_time > 0 FROM pg_stat_statements
                   WHERE query ~ '^(SELECT [am]|DEL|DEA|PRE|EXE)' ORDER BY query COLLATE \"C\"";
    let expected = [
        "DELETE FROM t WHERE a = $1|1|3|t",
        "SELECT a - $1 FROM t WHERE a > $2|0|2|f",
        "SELECT max(a) FROM t|1|2|t",
    ];
    assert_eq!(server.psql(counted), expected.join("\n"));
}
