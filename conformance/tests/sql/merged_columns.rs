//! Tests columns merged by USING, in the cases where no expected output can be recorded on PostgreSQL: it rejects the
//! query, or prints a definition with a different meaning. `scripts/merged_columns.sql` has the other cases.

use redoubt_conformance::{Server, scratch_dir, unused_port};

const CREATE_TABLES_SQL: &str =
    "CREATE TABLE i (k int); CREATE TABLE b (k bigint); CREATE TABLE fixed (k numeric(5, 2));
    INSERT INTO i VALUES (1), (2); INSERT INTO b VALUES (1), (3); INSERT INTO fixed VALUES (1)";

fn start_servers(name: &str) -> impl Iterator<Item = Server> {
    ["15", "18"].into_iter().map(move |version| {
        let data = scratch_dir(&format!("{name}-{version}")).join("data");
        let server = Server::start_with(&data, unused_port(), &["--postgres-version", version]);
        server.psql(CREATE_TABLES_SQL);
        server
    })
}

/// Checks the rows of a query, and of a view defined by that query. Also runs both printed forms of the view's
/// definition in strict mode, and checks their rows.
fn check_view(server: &Server, query: &str, expected: &str) {
    let rows = |query: &str| format!("SELECT string_agg(q::text, ' ' ORDER BY q::text) FROM ({query}) q");
    assert_eq!(server.psql(&rows(query)), expected, "{query}");
    assert_eq!(server.psql(&format!("CREATE VIEW v AS {query}; {}", rows("TABLE v"))), expected, "{query}");
    for pretty in [false, true] {
        let definition = server.psql(&format!("SELECT rtrim(pg_get_viewdef('v', {pretty}), ';')"));
        let again = server.psql(&format!("SET redoubt.strict = on; {}", rows(&definition)));
        assert_eq!(again, expected, "{definition}");
    }
    server.psql("DROP VIEW v");
}

#[test]
fn a_view_definition_avoids_an_unqualified_name_that_would_mean_another_column() {
    for server in start_servers("merged-names") {
        for (query, expected) in [
            (
                "SELECT (SELECT u.k * 10 + o.k FROM i o WHERE o.k = 2) FROM i FULL JOIN b USING (k) AS u",
                "(12) (22) (32)",
            ),
            ("SELECT DISTINCT k AS x, -k AS k FROM i FULL JOIN b USING (k) ORDER BY 1 LIMIT 1", "(1,-1)"),
            ("SELECT -k AS k FROM i LEFT JOIN b USING (k) AS u ORDER BY u.k LIMIT 1", "(-1)"),
            (
                "SELECT l.* FROM i LEFT JOIN b USING (k) AS u, LATERAL (SELECT count(*) AS k FROM (SELECT 1) o GROUP BY u.k) l",
                "(1) (1)",
            ),
        ] {
            check_view(&server, query, expected);
        }
        let definition = server.psql(
            "CREATE FUNCTION f() RETURNS bigint LANGUAGE sql BEGIN ATOMIC
                 UPDATE fixed SET k = 7 FROM i FULL JOIN b USING (k) AS u WHERE fixed.k = u.k - 2 RETURNING u.k;
             END; SELECT pg_get_functiondef('f'::regproc)",
        );
        assert_eq!(server.psql(&format!("{definition}; SELECT f()")), "3");
    }
}

/// Checks that, outside strict mode, a join's input column is accepted in place of the column that USING merges from
/// it. The views contain the same query trees that releases up to 0.5.0 stored for these queries.
#[test]
fn a_join_input_column_matches_its_merged_column_except_in_strict_mode() {
    for server in start_servers("merged-sides") {
        for (query, expected) in [
            ("SELECT DISTINCT k FROM i LEFT JOIN b USING (k) ORDER BY i.k", "(1) (2)"),
            ("SELECT DISTINCT ON (i.k) k FROM i LEFT JOIN b USING (k) ORDER BY k", "(1) (2)"),
            ("SELECT k, rank() OVER (ORDER BY i.k) FROM i LEFT JOIN b USING (k) GROUP BY k", "(1,1) (2,2)"),
            ("SELECT k, grouping(k) FROM i JOIN fixed f USING (k) GROUP BY ROLLUP (f.k)", "(,1) (1.00,0)"),
            (
                "SELECT array_agg(DISTINCT k ORDER BY i.k DESC)::text FROM i LEFT JOIN b USING (k)",
                "(\"{2,1}\")",
            ),
            ("SELECT k, k + 1 AS next FROM i JOIN fixed USING (k) GROUP BY fixed.k", "(1.00,2.00)"),
        ] {
            check_view(&server, query, expected);
            assert!(server.try_psql(&format!("SET redoubt.strict = on; {query}")).is_err(), "{query}");
        }
        server.psql(
            "CREATE POLICY p ON b USING (k IN (SELECT k FROM i JOIN fixed USING (k) GROUP BY fixed.k))",
        );
        // If the rules of earlier releases also reject a query, the error is the same as PostgreSQL's.
        let error = server.try_psql("SELECT k, fixed.ctid FROM i JOIN fixed USING (k) GROUP BY fixed.k");
        assert!(error.is_err_and(|error| error.contains("column \"i.k\" must appear")));
    }
}
