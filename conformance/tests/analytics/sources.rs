//! Tests DataFusion with rows that do not come from a table, and with columns of types that have no vectorized kernels.

use crate::{assert_same, read_script, run_queries, run_script};
use redoubt_conformance::{Server, scratch_dir};

/// The test table. Some of its documents are stored out of line.
const CREATE_TABLE_SQL: &str = "CREATE TABLE t (id int PRIMARY KEY, day date, doc jsonb, raw json, tags text[], amounts numeric[],
        host inet, span int4range, place point);
    INSERT INTO t SELECT g, date '2000-01-01' + g % 40 * 2,
        CASE WHEN g % 9 > 0 THEN jsonb_build_object('kind', g % 4, 'price', g / 8.0, 'more', jsonb_build_array(g % 3, null),
            'text', (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 900) i WHERE g % 5000 = 1)) END,
        json_build_object('a', g % 3), ARRAY['t' || g % 5, nullif('u' || g % 3, 'u0')], ARRAY[round(g % 2, g % 3)],
        inet '10.0.0.0' + g % 700, int4range(g % 50, 49 + g % 7), point(g % 100, g / 100)
    FROM generate_series(1, 20000) g; CREATE INDEX ON t USING gin (doc); ANALYZE t";

const QUERIES: &[&str] = &[
    "SELECT * FROM t WHERE id % 1000 = 1",
    "SELECT doc ->> 'kind', sum((doc -> 'price')::numeric), max(length(doc ->> 'text')) FROM t GROUP BY 1",
    "SELECT doc -> 'more', count(*) FROM t WHERE doc @> '{\"kind\": 1}' OR doc @? '$.price ? (@ > 2000)' GROUP BY 1",
    "SELECT raw ->> 'a', count(*), jsonb_agg(doc #> '{more,0}') FILTER (WHERE id < 20) FROM t GROUP BY 1",
    "SELECT sum((doc ->> 'text')::int) FROM t",
    "SELECT tags, count(*) FROM t WHERE 'u1' = ANY (tags) OR NOT 't2' <> ALL (tags) GROUP BY 1",
    // These arrays are equal but have different bytes.
    "SELECT amounts, count(*), min(tags), array_agg(id) FILTER (WHERE id < 9) FROM t GROUP BY 1",
    "SELECT count(*) FROM t a JOIN t b ON a.amounts = b.amounts AND b.id < 4",
    "SELECT id, span FROM t ORDER BY span DESC, tags, id LIMIT 5",
    "SELECT network(set_masklen(host, 24)), max(host), count(DISTINCT span) FROM t WHERE span @> 49 GROUP BY 1",
    "SELECT max(to_date(id % 28 + 1 || '.3.99', 'DD.MM.YY')), min(to_timestamp(day::text, 'YYYY-MM-DD')),
        sum(to_number(id || ',5', '99999,9')), max(make_timestamptz(2000, 1, 1, id % 24, 0, 0, 'Asia/Tokyo')) FROM t",
    "SELECT count(*) FROM t WHERE place <@ circle '<(50,50),20>'",
    "SELECT d, count(id) FROM generate_series(timestamp '2000-01-01', '2000-01-09', '1 day') d LEFT JOIN t ON day = d::date GROUP BY 1",
    "SELECT n, word, count(*) FROM unnest('{t1,NULL,t3}'::text[]) WITH ORDINALITY u (word, n) JOIN t ON id % 7 = n GROUP BY 1, 2",
    "SELECT b, n, sum(g) FROM ROWS FROM (generate_series(1, 20000), json_each_text('{\"x\": 1}')) WITH ORDINALITY f (g, a, b, n)
        WHERE n % 9000 = 1 GROUP BY 1, 2",
    "SELECT count(*) FROM generate_series(1, 9000) a, generate_series(1, 3) b",
    "SELECT name, count(*) FROM t JOIN (VALUES (1, 'one'), (2, NULL), (3, now()::date::text)) v (n, name) ON id % 5 = n GROUP BY 1",
    "SELECT sum(id) FROM (SELECT id FROM t UNION ALL SELECT 7 UNION ALL SELECT 9 WHERE now() < '2000-01-01') u",
    "WITH w AS MATERIALIZED (SELECT day, count(*) n FROM t GROUP BY 1) SELECT sum(a.n * id) FROM w a JOIN w USING (day) JOIN t USING (day)",
    "SELECT g, count(*) FROM generate_series(1, 3) g JOIN t ON id % 7 = g GROUP BY ROLLUP (g)",
    "SELECT sum(id) FROM t WHERE (SELECT max(id) FROM t) > 9 UNION ALL SELECT sum(id / 0) FROM t WHERE (SELECT min(id) FROM t) > 9",
    "SELECT count(*) FROM t JOIN generate_series(1, 2, 0) g ON id = g",
];

fn start() -> Server {
    let server = Server::start(&scratch_dir("analytics-sources").join("data"));
    server.psql(CREATE_TABLE_SQL);
    server
}

#[test]
fn both_executors_give_the_same_results() {
    let (server, queries) = (start(), Vec::from_iter(QUERIES.iter().map(ToString::to_string)));
    let [by_rows, by_columns] =
        ["row", "datafusion"].map(|executor| run_queries(&server, executor, &queries));
    assert_eq!(by_rows.iter().flatten().filter(|line| line.starts_with("ERROR")).count(), 2);
    for ((query, rows), columns) in queries.iter().zip(by_rows).zip(by_columns) {
        assert_eq!(rows, columns, "{query}");
    }
}

#[test]
fn datafusion_is_chosen_when_it_is_cheaper() {
    let server = start();
    for (query, top) in [
        ("SELECT doc ->> 'kind', count(*) FROM t GROUP BY 1", "Custom Scan"),
        (
            "SELECT g, count(id) FROM generate_series(1, 9) g LEFT JOIN t ON id % 7 = g GROUP BY 1",
            "Custom Scan",
        ),
        ("SELECT sum(g) FROM generate_series(1, 100000) g, (SELECT max(id) FROM t) m", "Aggregate"),
        ("SELECT jsonb_agg(doc) FROM t", "Aggregate"),
        ("SELECT percentile_disc(ARRAY[0.5, 0.9]) WITHIN GROUP (ORDER BY id) FROM t", "Custom Scan"),
        // These queries still use their indexes.
        ("SELECT count(*) FROM t WHERE doc @> '{\"price\": 1}'", "Aggregate"),
        ("SELECT max(day) FROM t JOIN generate_series(1, 20) g ON id = g", "Aggregate"),
    ] {
        let plan = server.psql(&format!("SET redoubt.datafusion_above_cost = 0; EXPLAIN {query}"));
        assert!(plan.starts_with(top), "{query}\n{plan}");
    }
}

#[test]
fn a_function_that_no_row_needs_is_not_called() {
    let query = "SELECT count(*) FROM t WHERE id > 0 OR id > (SELECT max(g) FROM generate_series(1, 2, 0) g)";
    assert_eq!(start().psql(&format!("SET redoubt.datafusion_above_cost = 0; {query}")), "20000");
}

/// Checks that an error in the rows that the row executor supplies to DataFusion ends the statement. Otherwise a second
/// reader of the WITH query would continue after the row that failed.
#[test]
fn an_error_in_rows_supplied_to_datafusion_ends_the_statement() {
    let server = start();
    server.psql(
        "CREATE FUNCTION fails(n int) RETURNS int LANGUAGE plpgsql
         AS 'BEGIN IF n = 2 THEN RAISE out_of_memory; END IF; RETURN n; END'",
    );
    let query = "WITH w AS (SELECT fails(g) n FROM generate_series(1, 3) g) SELECT count(*) FROM t JOIN w ON id % 7 = n";
    let settings = "SET redoubt.datafusion_above_cost = 0;";
    assert!(server.psql(&format!("{settings} EXPLAIN {query}")).starts_with("Custom Scan"));
    assert!(
        server.try_psql(&format!("{settings} {query}")).is_err_and(|error| error.contains("out_of_memory"))
    );
}

#[test]
fn function_scans_that_exceed_datafusion_memory_fall_back_to_the_row_executor() {
    let server = start();
    server.psql(
        "CREATE FUNCTION many() RETURNS SETOF int8 STABLE ROWS 1 LANGUAGE plpgsql
         AS 'BEGIN RETURN QUERY SELECT generate_series(1::int8, 500000); END'",
    );
    let query = "SELECT count(*) FROM t JOIN many() g ON id + 0 = g";
    let little = "SET redoubt.datafusion_mem = '1MB'; SET redoubt.datafusion_above_cost = 0;";
    assert!(server.psql(&format!("{little} EXPLAIN {query}")).starts_with("Custom Scan"));
    assert_eq!(server.psql(&format!("{little} {query}")), "20000");
    let forced =
        server.try_psql(&format!("{little} SET redoubt.executor = datafusion; SELECT max(g) FROM many() g"));
    assert!(forced.is_err_and(|error| error.contains("out of memory")));
}

#[test]
fn documents_arrays_and_set_returning_functions_match_postgresql() {
    let server = Server::start(&scratch_dir("analytics-documents").join("data"));
    run_script(&server, &[], "document_tables.sql");
    for setting in ["redoubt.executor=row", "redoubt.executor=datafusion"] {
        assert_same(
            &run_script(&server, &[setting], "documents.sql"),
            &read_script("documents.out"),
            setting,
        );
    }
}
