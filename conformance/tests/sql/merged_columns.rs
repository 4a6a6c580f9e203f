//! Tests columns merged by USING, in the cases where no expected output can be recorded on PostgreSQL: it prints
//! a definition with a different meaning. `scripts/merged_columns.sql` has the other cases.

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
/// definition, and checks their rows.
fn check_view(server: &Server, query: &str, expected: &str) {
    let rows = |query: &str| format!("SELECT string_agg(q::text, ' ' ORDER BY q::text) FROM ({query}) q");
    assert_eq!(server.psql(&rows(query)), expected, "{query}");
    assert_eq!(server.psql(&format!("CREATE VIEW v AS {query}; {}", rows("TABLE v"))), expected, "{query}");
    for pretty in [false, true] {
        let definition = server.psql(&format!("SELECT rtrim(pg_get_viewdef('v', {pretty}), ';')"));
        let again = server.psql(&rows(&definition));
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
