//! Compares the indexes of `cube`, `bloom` and the `vector` types with sequential scans, and tests updating the
//! `vector` extension.

use redoubt_conformance::{Server, scratch_dir};

const FORCE_INDEX_SCAN_SQL: &str = "SET enable_seqscan = off; SET enable_sort = off";
const FORCE_SEQ_SCAN_SQL: &str = "SET enable_indexscan = off; SET enable_bitmapscan = off";

/// Compares the queries' results with and without indexes: after the indexes are built, and after changes, a vacuum and
/// a crash. `setup` creates a table `t` with its indexes, and a function `row_for(id)`.
pub(crate) fn check_indexes_match_scan(name: &str, setup: &str, columns: &str, queries: &[String]) -> Server {
    let compare = |server: &Server| {
        let all = |settings: &str, prefix: &str| {
            let statements =
                Vec::from_iter(queries.iter().map(|query| format!("SELECT 'next'; {prefix} {query}")));
            let output = server.psql(&format!("{settings}; {}", statements.join(";")));
            Vec::from_iter(output.split("next").skip(1).map(str::to_owned))
        };
        let (plans, found, expected) = (
            all(FORCE_INDEX_SCAN_SQL, "EXPLAIN"),
            all(FORCE_INDEX_SCAN_SQL, ""),
            all(FORCE_SEQ_SCAN_SQL, ""),
        );
        for (at, query) in queries.iter().enumerate() {
            assert!(
                plans[at].contains("Index Cond") || plans[at].contains("Order By"),
                "{query}: {}",
                plans[at]
            );
            assert_eq!(found[at], expected[at], "{query}");
        }
    };
    let server = Server::start(&scratch_dir(name).join("data"));
    server.psql(setup);
    compare(&server);
    server
        .psql(&format!("UPDATE t SET ({columns}) = (SELECT {columns} FROM row_for(-t.id)) WHERE id % 5 = 0"));
    server.psql("DELETE FROM t WHERE id % 3 = 0");
    server.psql("VACUUM t");
    server.psql("INSERT INTO t SELECT new.* FROM t, row_for(t.id + 100000) new WHERE t.id % 4 = 0");
    let server = Server::start(&server.kill());
    compare(&server);
    server
}

#[test]
fn cube_indexes_match_a_scan_with_mixed_dimensions() {
    let setup = "CREATE EXTENSION cube; CREATE TABLE t (id int, c cube);
        CREATE FUNCTION row_for(id int) RETURNS t LANGUAGE sql AS $$
            SELECT id, cube(array_agg(at), array_agg(at + id % 2 * hashint4(at) % 9))
            FROM generate_series(1, CASE WHEN id % 97 = 0 THEN 100 ELSE abs(id) % 7 END) d,
                 int4mod(hashint4(id * 100 + d), 50) at $$;
        INSERT INTO t SELECT new.* FROM generate_series(1, 1500) i, row_for(i) new;
        INSERT INTO t VALUES (1, '()'), (2, 'NaN, 3'), (7, '(NaN),(4)'), (11, '(-inf, 1),(inf, 2)'), (13, 'inf');
        CREATE INDEX ON t USING gist (c)";
    let mut queries = Vec::new();
    for cube in ["()", "7", "NaN, 3", "(30, 5),(-20, 40)", "(-40, 9, 9, 9),(40, 50, 50, 50)", "inf"] {
        queries.extend(
            ["&&", "=", "@>", "<@"]
                .map(|operator| format!("SELECT count(*), sum(id) FROM t WHERE c {operator} '{cube}'")),
        );
        queries.extend(
            ["<->", "<#>", "<=>"]
                .map(|operator| format!("SELECT c {operator} '{cube}' FROM t ORDER BY 1 LIMIT 200")),
        );
    }
    queries.extend(
        [1, -1, 4, -4].map(|bound| format!("SELECT (c ~> ({bound})) + 0 FROM t ORDER BY c ~> ({bound})")),
    );
    let server = check_indexes_match_scan("indexes-cube", setup, "c", &queries);

    // Each row fits in an index entry, but the bounding box of all rows does not fit in a page.
    let columns = [0, 1, 2, 3, 4, 5]
        .map(|at| format!("cube(array_fill(hashint4(id + {at}), ARRAY[1 + 99 * (id % 6 = {at})::int]))"));
    let refused = server.try_psql(&format!("CREATE INDEX ON t USING gist ({})", columns.join(", ")));
    assert!(refused.as_ref().is_err_and(|error| error.contains("too large")), "{refused:?}");
}

#[test]
fn bloom_indexes_match_a_scan_as_their_parameters_change() {
    let setup = "CREATE EXTENSION bloom; CREATE TABLE t (id int, a int, b text);
        CREATE FUNCTION row_for(id int) RETURNS t LANGUAGE sql
            AS 'SELECT id, nullif(hashint4(id) % 50, 0), nullif(id % 13, 0)::text';
        INSERT INTO t SELECT new.* FROM generate_series(1, 3000) i, row_for(i) new;
        CREATE INDEX i ON t USING bloom (a, b); ALTER INDEX i SET (length = 130, col2 = 7)";
    let queries = ["a = 7", "b = '-3'", "b = '3' AND a = -1", "a = 1 OR b = '1'"]
        .map(|condition| format!("SELECT count(*), sum(id) FROM t WHERE {condition}"));
    let server = check_indexes_match_scan("indexes-bloom", setup, "a, b", &queries);
    let plan = server
        .psql(&format!("{FORCE_INDEX_SCAN_SQL}; EXPLAIN ANALYZE SELECT FROM t WHERE a = 99 AND b = 'x'"));
    assert!(!plan.contains("Rows Removed"), "the signatures rule out every row: {plan}");
}

/// Checks that vector indexes return the same rows as a table scan, for each vector type. The search parameters are
/// large enough for the results to be exact.
#[test]
fn vector_indexes_match_a_scan_for_each_type() {
    let mut setup = "CREATE EXTENSION vector; ALTER ROLE postgres SET hnsw.ef_search = 1000;
        ALTER ROLE postgres SET ivfflat.probes = 4;
        CREATE TABLE t (id int, h halfvec(20), s sparsevec(20), b bit(77), listed_h halfvec(20), listed_b bit(77));
        CREATE FUNCTION row_for(id int) RETURNS t LANGUAGE sql STABLE AS $$
            SELECT id, v[:20], v[:20], binary_quantize(v::vector), v[:20], binary_quantize(v::vector)
            FROM CAST(ARRAY(SELECT hashint4(id * 100 + d) % 3 * 0.37 FROM generate_series(1, 77) d) AS real[]) v $$;
        INSERT INTO t SELECT new.* FROM generate_series(1, 120) i, row_for(i) new".to_owned();
    let numbers = [("l2", "<->"), ("ip", "<#>"), ("cosine", "<=>"), ("l1", "<+>")];
    let bits = [("hamming", "<~>"), ("jaccard", "<%>")];
    let (graph, lists) = (("hnsw", "m = 8, ef_construction = 16"), ("ivfflat", "lists = 4"));
    let mut queries = Vec::new();
    for (column, name, (method, options), classes) in [
        ("h", "halfvec", graph, &numbers[..]),
        ("s", "sparsevec", graph, &numbers[..]),
        ("b", "bit", graph, &bits[..]),
        ("listed_h", "halfvec", lists, &numbers[..3]),
        ("listed_b", "bit", lists, &bits[..1]),
    ] {
        for (class, operator) in classes {
            setup +=
                &format!("; CREATE INDEX ON t USING {method} ({column} {name}_{class}_ops) WITH ({options})");
            queries.push(format!(
                "SELECT {column} {operator} (SELECT {column} FROM row_for(0)) FROM t ORDER BY 1 LIMIT 999"
            ));
        }
    }
    let server = check_indexes_match_scan("indexes-vectors", &setup, "h, s, b, listed_h, listed_b", &queries);
    for query in queries.iter().filter(|query| query.contains("listed")) {
        let one_list = "SET ivfflat.probes = 1; SET ivfflat.iterative_scan = off";
        let divided = server.psql(&format!(
            "{FORCE_INDEX_SCAN_SQL}; {one_list}; SELECT count(*) BETWEEN 1 AND 80 FROM ({query}) s"
        ));
        assert_eq!(divided.lines().last(), Some("t"), "{query}");
    }
}

#[test]
fn updating_the_vector_extension_adds_its_missing_objects() {
    let server = Server::start(&scratch_dir("vector-update").join("data"));
    server.psql("CREATE EXTENSION vector");
    let members = server.psql("\\dx+ vector");
    for member in [
        "OPERATOR CLASS halfvec_l1_ops USING hnsw",
        "OPERATOR FAMILY halfvec_l1_ops USING hnsw",
        "FUNCTION hnsw_halfvec_l1_support",
        "OPERATOR <+> (halfvec, halfvec)",
        "FUNCTION l1_distance(halfvec, halfvec)",
        "AGGREGATE avg(halfvec)",
        "CAST (vector AS halfvec)",
        "FUNCTION vector_to_halfvec",
    ] {
        server.psql(&format!("ALTER EXTENSION vector DROP {member}; DROP {member}"));
    }
    for _ in 0..2 {
        server.psql("ALTER EXTENSION vector UPDATE");
        assert_eq!(server.psql("\\dx+ vector"), members);
    }
}

#[test]
fn untyped_arguments_resolve_to_vector() {
    let server = Server::start(&scratch_dir("vector-untyped").join("data"));
    let output = server.psql(
        "CREATE EXTENSION vector; PREPARE p AS SELECT l2_distance($1, $2);
         SELECT concat_ws(' ', parameter_types, vector_dims('[1]'), '[2049]' <+> '[0]', pg_typeof(subvector('[1]', 1, 1)),
             pg_typeof(coalesce('[1]'::vector, '[1]'::halfvec))) FROM pg_prepared_statements",
    );
    assert_eq!(output.lines().last(), Some("{vector,vector} 1 2049 vector halfvec"));
    let refused = server.try_psql("SELECT l2_norm('[1]')");
    assert!(refused.as_ref().is_err_and(|error| error.contains("not unique")), "{refused:?}");
}

/// Checks that an index is not used for an operator that its access method does not implement. PostgreSQL trusts such
/// operator classes, so it cannot serve as the reference here.
#[test]
fn an_index_is_not_used_for_an_operator_that_it_does_not_implement() {
    let server = Server::start(&scratch_dir("users-classes").join("data"));
    server.psql(
        "CREATE EXTENSION vector; CREATE EXTENSION pg_trgm;
         CREATE OPERATOR CLASS angle_ops FOR TYPE vector USING hnsw AS OPERATOR 1 <=> FOR ORDER BY float_ops, FUNCTION 1 hnsw_l2_support;
         CREATE OPERATOR CLASS copied_ops FOR TYPE vector USING hnsw AS OPERATOR 1 <-> FOR ORDER BY float_ops, FUNCTION 1 hnsw_l2_support;
         ALTER OPERATOR FAMILY gin_trgm_ops USING gin ADD OPERATOR 12 ^@ (text, text);
         CREATE TABLE t (v vector(2), name text); INSERT INTO t VALUES ('[1,1]', 'near'), ('[9,0]', 'aligned');
         CREATE INDEX ON t USING hnsw (v angle_ops); CREATE INDEX ON t USING hnsw (v copied_ops);
         CREATE INDEX ON t USING gin (name gin_trgm_ops)",
    );
    for (rest, name, uses_index) in [
        ("ORDER BY v <=> '[1,0]' LIMIT 1", "aligned", false),
        ("ORDER BY v <-> '[1,0]' LIMIT 1", "near", true),
        ("WHERE name ^@ 'ali'", "aligned", false),
        ("WHERE name LIKE 'ali%'", "aligned", true),
    ] {
        assert_eq!(
            server.psql(&format!("{FORCE_INDEX_SCAN_SQL}; SELECT name FROM t {rest}")),
            name,
            "{rest}"
        );
        let plan = server.psql(&format!("{FORCE_INDEX_SCAN_SQL}; EXPLAIN SELECT name FROM t {rest}"));
        assert_eq!(plan.contains("Index Scan"), uses_index, "{plan}");
    }
    let kept = server.psql(
        "CREATE OPERATOR CLASS area_ops FOR TYPE box USING gist AS OPERATOR 3 =, FUNCTION 1 gist_box_consistent;
         CREATE TABLE plots (b box, EXCLUDE USING gist (b area_ops WITH =));
         INSERT INTO plots VALUES (NULL), ('0,0,1,1'), ('5,5,6,6'), ('0,0,2,2') ON CONFLICT DO NOTHING; SELECT count(b) FROM plots",
    );
    assert_eq!(kept, "2");
}
