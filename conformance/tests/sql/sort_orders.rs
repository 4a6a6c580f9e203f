//! Tests sort order behaviour that cannot be compared with PostgreSQL: libc locales, collation versions, the DataFusion
//! executor, unsupported orders, and the extent of vector searches.

use redoubt_conformance::{Server, scratch_dir};

fn run_in_database(server: &Server, database: &str, sql: &str) -> String {
    let output = server.psql_command().args(["-qAt", "-d", database, "-c", sql]).output().unwrap();
    String::from_utf8([output.stderr, output.stdout].concat()).unwrap().trim().into()
}

#[test]
fn a_linguistic_collation_sorts_the_same_in_both_executors_and_after_a_crash() {
    let server = Server::start(&scratch_dir("language").join("data"));
    server.psql("CREATE DATABASE shop TEMPLATE template0 LOCALE 'en_US.UTF-8'");
    let setup = "CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
        CREATE TABLE t (w text PRIMARY KEY); INSERT INTO t VALUES ('Z'), ('é'), ('E'), ('a')";
    assert_eq!(run_in_database(&server, "shop", setup), "");
    let server = Server::start(&server.kill());
    for (query, expected) in [
        ("SELECT w FROM t GROUP BY w ORDER BY w", "a\nE\né\nZ"),
        ("SELECT min(w), max(w) FROM t", "a|Z"),
        ("SELECT count(*) FROM t WHERE w < 'f' AND w::char(2) < 'f' AND w < ANY ('{b,f}')", "3"),
        ("SELECT count(*) FROM t WHERE greatest(w, 'f') = 'f'", "3"),
        ("SELECT count(*) FROM t WHERE w COLLATE blind IN ('e', 'z')", "3"),
        ("SELECT count(DISTINCT w COLLATE blind) FROM t", "3"),
        ("SELECT count(*) FROM (SELECT FROM t GROUP BY w COLLATE blind) s", "3"),
        ("SELECT count(*) FROM t a JOIN t b ON a.w = b.w COLLATE blind", "6"),
    ] {
        let under = |setting| run_in_database(&server, "shop", &format!("SET {setting}; {query}"));
        assert_eq!(under("enable_seqscan = off"), expected, "{query}");
        assert_eq!(under("redoubt.datafusion_above_cost = 0"), expected, "{query}");
        let forced = under("redoubt.executor = datafusion");
        assert!(forced == expected || forced.contains("in DataFusion is not supported"), "{query}: {forced}");
    }
}

#[test]
fn an_index_with_another_collation_version_is_not_used() {
    let server = Server::start(&scratch_dir("version").join("data"));
    server.psql("CREATE COLLATION old (provider = icu, locale = 'de', version = '1')");
    server.psql("CREATE TABLE t (w text COLLATE old PRIMARY KEY)");
    let plan = || run_in_database(&server, "postgres", "EXPLAIN SELECT * FROM t WHERE w = 'a'");
    assert!(plan().contains("has version mismatch") && plan().contains("Seq Scan"), "{}", plan());
    server.psql("REINDEX TABLE t; ALTER COLLATION old REFRESH VERSION");
    assert!(plan().starts_with("Index"), "{}", plan());
}

#[test]
fn sort_orders_that_index_keys_cannot_represent_are_rejected() {
    let server = Server::start(&scratch_dir("refused").join("data"));
    server.psql(
        "CREATE FUNCTION back(int, int) RETURNS int RETURN $2 - $1;
        CREATE FUNCTION one(json) RETURNS int RETURN 1;
        CREATE OPERATOR CLASS back_ops FOR TYPE int USING btree AS OPERATOR 1 >, FUNCTION 1 back;
        CREATE TABLE t (n int)",
    );
    for sql in [
        "CREATE INDEX ON t (n back_ops)",
        "CREATE TYPE back_span AS RANGE (subtype = int, subtype_opclass = back_ops)",
        "CREATE OPERATOR CLASS one_ops DEFAULT FOR TYPE json USING hash AS FUNCTION 1 one",
        "CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
         CREATE TYPE span AS RANGE (subtype = text, collation = blind)",
        "CREATE COLLATION greek_first (provider = icu, locale = 'und-u-kr-grek')",
    ] {
        assert!(server.try_psql(sql).is_err_and(|error| error.contains("is not supported")), "{sql}");
    }
}

#[test]
fn a_vector_search_widens_up_to_its_limit() {
    let server = Server::start(&scratch_dir("widening").join("data"));
    server.psql("CREATE EXTENSION vector; CREATE TABLE t AS SELECT array[n]::vector(1) v FROM generate_series(1, 300) n");
    for (method, options, limit) in
        [("hnsw", "m = 8", "max_scan_tuples = 100"), ("ivfflat", "lists = 10", "max_probes = 3")]
    {
        server.psql(&format!(
            "DROP INDEX IF EXISTS i; CREATE INDEX i ON t USING {method} (v vector_l2_ops) WITH ({options})"
        ));
        let [off, limited, all] =
            ["iterative_scan = off", limit, "iterative_scan = default"].map(|setting| {
                let query = "SELECT count(*) FROM (SELECT FROM t ORDER BY v <-> '[0]' LIMIT 250) s";
                run_in_database(
                    &server,
                    "postgres",
                    &format!("SET enable_sort = off; SET {method}.{setting}; {query}"),
                )
                .parse::<u32>()
                .unwrap()
            });
        assert!(0 < off && off < limited && limited < all && all == 250, "{method}: {off} {limited} {all}");
    }
}

#[test]
fn a_cancel_in_a_comparison_function_aborts_planning() {
    let server = Server::start(&scratch_dir("cancelled-comparison").join("data"));
    server.psql(
        "CREATE FUNCTION stop(int, int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RAISE query_canceled; END';
        CREATE OPERATOR <<< (FUNCTION = int4gt, LEFTARG = int, RIGHTARG = int);
        CREATE OPERATOR CLASS stop_ops FOR TYPE int USING btree AS OPERATOR 1 <<<, FUNCTION 1 stop;
        CREATE TABLE t (n int CHECK (n <<< 5))",
    );
    let answer = server.try_psql("SET constraint_exclusion = on; SELECT FROM t WHERE n <<< 3");
    assert!(answer.is_err_and(|error| error.contains("query_canceled")));
}
