//! Tests, by counts, that indexes are built and searched without needless work, and that they find what a scan finds.

use crate::plans::blocks_accessed;
use redoubt_conformance::{Server, scratch_dir};

const BY_INDEX: &str = "SET enable_seqscan = off;";
const BY_TABLE: &str =
    "SET enable_indexscan = off; SET enable_indexonlyscan = off; SET enable_bitmapscan = off;";

fn start(name: &str) -> Server {
    Server::start(&scratch_dir(name).join("data"))
}

fn assert_index_agrees_with_table(server: &Server, settings: &str, query: &str) {
    let [found, expected] =
        [BY_INDEX, BY_TABLE].map(|plan| server.psql(&format!("{plan} {settings} {query}")));
    assert_eq!(found, expected, "{settings} {query}");
}

#[test]
fn sorted_gist_builds_fill_their_leaves_and_keep_large_values_apart() {
    let server = start("index-costs-gist");
    server.psql(
        "CREATE EXTENSION btree_gist;
         CREATE TABLE t WITH (autovacuum_enabled = off) AS
         SELECT k % 20 room, md5(k::text) name, inet '10.0.0.0' + k address,
             CASE WHEN k % 99 = 0 THEN NULL WHEN k % 99 = 1 THEN 'empty' WHEN k % 99 = 2 THEN int4range(k, NULL)
                 ELSE int4range(k, k + 1 + k % 3) END span,
             box(corner, corner + CASE WHEN k % 99 = 2 THEN point(900, 900) ELSE point(0.5, 0.5) END) area,
             corner + point(1e12, 1e12) far
         FROM generate_series(1, 6000) g, LATERAL (SELECT g * 7919 % 6007 k) k, point(k % 80, k / 80) corner",
    );
    // Halves of split leaves would make each index about a third larger than this.
    for (columns, max_pages, condition) in [
        ("span", 45, "span && '[3000,3003)'"),
        ("room, span", 64, "room = 3 AND span @> 3003"),
        ("area", 82, "area && '(40,40),(41,41)'"),
        ("far", 72, "far <@ box '(1000000000040,1000000000040),(1000000000041,1000000000041)'"),
        ("address inet_ops", 32, "address << '10.0.9.0/29'"),
        ("name", 74, "name = md5('77')"),
    ] {
        server.psql(&format!("DROP INDEX IF EXISTS i; CREATE INDEX i ON t USING gist ({columns})"));
        let pages: u64 = server.psql("SELECT pg_relation_size('i') / 8192").parse().unwrap();
        assert!(pages <= max_pages, "{columns}: {pages} pages");
        let query = format!("SELECT count(*), sum(room) FROM t WHERE {condition}");
        assert_index_agrees_with_table(&server, "", &query);
        let plan = server.psql(&format!(
            "{BY_INDEX} SET enable_indexscan = off; EXPLAIN (ANALYZE, BUFFERS, FORMAT json) {query}"
        ));
        let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
        let read = plan[0]["Plan"]["Plans"][0]["Plans"][0]["Shared Hit Blocks"].as_u64().unwrap();
        assert!(read <= 10, "{columns}: a search reads {read} pages");
    }
}

#[test]
fn exact_gin_searches_do_not_evaluate_the_indexed_expression() {
    let server = start("index-costs-recheck");
    server.psql(
        "CREATE SEQUENCE calls;
         CREATE FUNCTION counted(x anyelement) RETURNS anyelement IMMUTABLE LANGUAGE plpgsql
             AS 'BEGIN PERFORM nextval(''calls''); RETURN x; END';
         CREATE TABLE t WITH (autovacuum_enabled = off) AS
         SELECT g, format('a%s b%s', g % 5, g % 7)::tsvector v, ARRAY[g % 5, 10 + g % 7] a FROM generate_series(1, 350) g;
         CREATE INDEX ON t USING gin (counted(v)); CREATE INDEX ON t USING gin (counted(a)); CREATE INDEX ON t (g)",
    );
    for (condition, rows) in [
        ("counted(v) @@ 'a1 & !b2'", 60),
        ("counted(v) @@ 'a:* & !(b1 | b2)'", 250),
        ("counted(v) @@ 'a1 & (b1 | !b:*)'", 10),
        ("counted(v) @@ ANY ('{a1,a2}')", 140),
        ("counted(a) @> '{1,12}'", 10),
        ("counted(a) && '{1,12}'", 110),
        ("counted(v) @@ 'a1' OR counted(a) @> '{2}' OR g = 3", 141),
    ] {
        let counts = server.psql(&format!(
            "{BY_INDEX} SELECT FROM setval('calls', 1) WHERE false OR setval = 0;
             SELECT count(*) FROM t WHERE {condition}; SELECT last_value FROM calls"
        ));
        assert_eq!(counts.trim(), format!("{rows}\n1"), "{condition}");
    }
}

#[test]
fn gin_searches_with_negations_find_what_a_scan_finds() {
    let server = start("index-costs-negations");
    server.psql(
        "CREATE TABLE t WITH (autovacuum_enabled = off) AS
         SELECT g, array_to_string(ARRAY(
             SELECT word || ':' || 1 + (g + n) % 3 || (ARRAY['A', ''])[1 + g / 64 % 2]
             FROM unnest(ARRAY['a', 'ab', 'b', 'c', repeat('x', 300) || 1, repeat('x', 300) || 2]) WITH ORDINALITY w (word, n)
             WHERE g >> n::int - 1 & 1 = 1), ' ')::tsvector v
         FROM generate_series(0, 127) g;
         CREATE INDEX ON t USING gin (v);
         CREATE FUNCTION random_query(depth int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN
             CASE WHEN random() < 0.3 THEN '!' ELSE '' END || CASE WHEN depth = 0 OR random() < 0.2
             THEN (ARRAY['a', 'a:*', 'ab', 'b', 'b:A', 'c', 'none', repeat('x', 300) || 1])[floor(1 + 8 * random())]
             ELSE '(' || random_query(depth - 1) || (ARRAY['&', '&', '&', '|', '|', '<->'])[floor(1 + 6 * random())]
                 || random_query(depth - 1) || ')' END; END $$;
         SELECT setseed(0.5);
         CREATE TABLE queries AS SELECT random_query(1 + g % 3)::tsquery q FROM generate_series(1, 600) g",
    );
    let query = "SELECT q, (SELECT sum(g * g + 1) FROM t WHERE v @@ q) FROM queries";
    assert!(server.psql(&format!("{BY_INDEX} EXPLAIN {query}")).contains("Bitmap Index Scan"));
    assert_index_agrees_with_table(&server, "", query);
}

#[test]
fn searches_that_exceed_work_mem_are_rechecked() {
    let server = start("index-costs-lossy");
    server.psql(
        "CREATE TABLE t WITH (autovacuum_enabled = off, fillfactor = 10) AS
         SELECT g, g % 3 k, format('a%s b%s c1 c2 c3 c4', g % 2, g % 5)::tsvector v, repeat('x', 150) pad
         FROM generate_series(1, 3000) g;
         CREATE INDEX ON t USING gin (v); CREATE INDEX ON t (k); CREATE INDEX ON t (g); ANALYZE t",
    );
    for condition in [
        "v @@ 'a1 & !c:*'",
        "v @@ 'a1 & !b1'",
        "v @@ 'b1' AND k = 1",
        "v @@ 'b1' OR k = 1",
        "k = 1 AND g > 9",
    ] {
        let settings = "SET work_mem = 64; SET enable_indexscan = off;";
        assert_index_agrees_with_table(&server, settings, &format!("SELECT sum(g) FROM t WHERE {condition}"));
    }
    assert!(blocks_accessed(&server, BY_INDEX, "SELECT FROM t WHERE v @@ 'a1 & !a1'") < 50);
}

#[test]
fn a_build_reads_only_the_out_of_line_values_that_it_indexes() {
    let server = start("index-costs-toast");
    server.psql(
        "CREATE TABLE t (a text, k int, b text) WITH (autovacuum_enabled = off);
         ALTER TABLE t ALTER a SET STORAGE external, ALTER b SET STORAGE external;
         INSERT INTO t SELECT repeat('a', 50000), g, repeat('b', 3000 + g) FROM generate_series(1, 50) g",
    );
    let blocks_read_by = |statement: &str| {
        server.psql(&format!(
            "CREATE OR REPLACE FUNCTION run() RETURNS void LANGUAGE plpgsql AS 'BEGIN {statement}; END'"
        ));
        blocks_accessed(&server, "", "SELECT run()")
    };
    blocks_read_by("CREATE INDEX ON t (k)");
    let [without, with] =
        ["CREATE INDEX ON t (length(b), k)", "CREATE INDEX ON t (length(a), k)"].map(blocks_read_by);
    assert!(without + 200 < with, "{without} and {with} blocks");
    assert_index_agrees_with_table(&server, "", "SELECT k FROM t WHERE length(b) = 3007");
}

#[test]
fn half_a_tree_left_by_a_concurrent_build_is_not_in_the_way() {
    let server = start("index-costs-half-tree");
    server.psql(
        "CREATE EXTENSION amcheck; CREATE TABLE t AS SELECT least(g, 4999) k FROM generate_series(1, 5000) g",
    );
    let error = server.try_psql("CREATE UNIQUE INDEX CONCURRENTLY i ON t (k)").unwrap_err();
    assert!(error.contains("Key (k)=(4999) is duplicated"), "{error}");
    assert_eq!(server.psql("SELECT pg_relation_size('i') / 8192 > 5"), "t");
    server.psql("DELETE FROM t WHERE k % 10 = 9; INSERT INTO t VALUES (6000)");
    server.psql("VACUUM ANALYZE t");
    server.psql("REINDEX INDEX CONCURRENTLY i");
    server.psql("SELECT bt_index_check('i', true)");
    assert_index_agrees_with_table(&server, "", "SELECT count(*), sum(k) FROM t WHERE k > 0");
}

#[test]
fn datafusion_replaces_an_expensive_index_scan_that_only_picks_rows() {
    let server = start("index-costs-replaced");
    server.psql(
        "CREATE TABLE t WITH (autovacuum_enabled = off) AS SELECT g, md5(g::text) s FROM generate_series(1, 30000) g;
         CREATE INDEX ON t (g); ANALYZE t",
    );
    for (setting, node) in [("executor = row", "Index Scan"), ("datafusion_above_cost = 100", "DataFusion")] {
        let plan = server.psql(&format!(
            "SET redoubt.{setting}; EXPLAIN SELECT g FROM t WHERE g < 12000 AND s LIKE '%abc%'"
        ));
        assert!(plan.contains(node), "{plan}");
    }
}

#[test]
fn the_work_of_adding_a_partition_does_not_grow_with_their_number() {
    let server = start("index-costs-partitions");
    for (strategy, bound) in [
        ("range", "FROM (%1$s) TO (%1$s + 1)"),
        ("list", "IN (%1$s)"),
        ("hash", "WITH (MODULUS 100, REMAINDER %1$s)"),
    ] {
        server.psql(&format!(
            "CREATE TABLE by_{strategy} (k int PRIMARY KEY) PARTITION BY {strategy} (k);
             CREATE OR REPLACE FUNCTION add(k int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
                 EXECUTE format('CREATE TABLE {strategy}%1$s PARTITION OF by_{strategy} FOR VALUES {bound}', k);
             END $$;
             CREATE OR REPLACE FUNCTION move(k int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
                 PERFORM add(k);
                 EXECUTE format('ALTER TABLE by_{strategy} DETACH PARTITION {strategy}%s', k);
                 EXECUTE format('ALTER TABLE by_{strategy} ATTACH PARTITION {strategy}%1$s FOR VALUES {bound}', k);
                 EXECUTE format('DROP TABLE {strategy}%s', k);
             END $$"
        ));
        if strategy == "range" {
            server.psql("CREATE TABLE rest PARTITION OF by_range DEFAULT");
        }
        let [few, many] = [(1, 2), (3, 40)].map(|(first, last)| {
            server.psql(&format!("SELECT add(k) FROM generate_series({first}, {last}) k"));
            server.psql("VACUUM pg_class, pg_inherits, pg_depend");
            blocks_accessed(&server, "", &format!("SELECT move({})", 50 + first))
        });
        assert!(many < few + few / 10, "{strategy}: {few} blocks, then {many}");
    }
}

#[test]
fn brin_is_chosen_over_a_later_column_of_a_btree_only_if_it_is_correlated() {
    let server = start("index-costs-brin");
    server.psql(
        "CREATE TABLE t AS SELECT g * 7 % 5000 k, g rising, g * 7919 % 20011 scattered, repeat('x', 200) filler
         FROM generate_series(1, 20000) g;
         CREATE INDEX by_tree ON t (k, rising, scattered);
         CREATE INDEX by_ranges ON t USING brin (rising, scattered) WITH (pages_per_range = 32)",
    );
    server.psql("VACUUM ANALYZE t");
    for (column, index) in [("rising", "by_ranges"), ("scattered", "by_tree")] {
        let plan = server.psql(&format!(
            "SET redoubt.executor = row; EXPLAIN SELECT count(*) FROM t WHERE {column} BETWEEN 100 AND 200"
        ));
        assert!(plan.contains(index), "{plan}");
    }
}

#[test]
fn a_btree_is_chosen_over_brin_if_most_block_ranges_would_match() {
    let server = start("index-costs-brin-ranges");
    server.psql(
        "CREATE TABLE t AS SELECT g rising, g * 7919 % 211 scattered, repeat('x', 200) filler,
                CASE g % 15 WHEN 0 THEN g * 7919 % 20011 ELSE g END mostly_rising
         FROM generate_series(1, 20000) g;
         CREATE INDEX ON t (rising);
         CREATE INDEX ON t (scattered);
         CREATE INDEX ON t (mostly_rising);
         CREATE INDEX by_ranges ON t USING brin (rising, scattered, mostly_rising) WITH (pages_per_range = 8)",
    );
    server.psql("VACUUM ANALYZE t");
    let list = Vec::from_iter((1..=200).map(|at| (at * 97).to_string())).join(",");
    let conditions = [
        "rising > 0 AND scattered = 5",
        &format!("rising IN ({list})"),
        "mostly_rising BETWEEN 10000 AND 11000",
    ];
    for condition in conditions {
        let plan = server.psql(&format!(
            "SET redoubt.executor = row; EXPLAIN SELECT max(filler) FROM t WHERE {condition}"
        ));
        assert!(plan.contains("_idx") && !plan.contains("by_ranges"), "{plan}");
    }
}

#[test]
fn a_long_list_uses_the_index_and_descends_about_once_for_each_leaf() {
    let server = start("index-costs-list");
    server.psql("CREATE TABLE t AS SELECT generate_series(1, 20000) id; CREATE INDEX ON t (id)");
    server.psql("VACUUM ANALYZE t");
    let list = Vec::from_iter((1..=1000).map(|at| (at * 13).to_string())).join(",");
    let query = format!("SELECT count(*), sum(id) FROM t WHERE id IN ({list})");
    let plan = server.psql(&format!("SET redoubt.executor = row; EXPLAIN {query}"));
    assert!(plan.contains("t_id_idx"), "{plan}");
    assert_index_agrees_with_table(&server, "", &query);
    let blocks = blocks_accessed(&server, BY_INDEX, &query);
    assert!(blocks < 1300, "{blocks} blocks");
}
