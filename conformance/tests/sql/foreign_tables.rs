//! Tests cases where Redoubt's `postgres_fdw` pushes down less than PostgreSQL's, so that no script recorded on
//! PostgreSQL can cover them.

use redoubt_conformance::{Server, scratch_dir};

const SCHEMA_SQL: &str = "
    CREATE EXTENSION postgres_fdw;
    CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '$port', dbname 'postgres');
    CREATE USER MAPPING FOR public SERVER far OPTIONS (user 'postgres', password_required 'false');
    CREATE TYPE mood AS ENUM ('low', 'high');
    CREATE TABLE stored (id int, name text COLLATE \"en-x-icu\", mood mood);
    INSERT INTO stored VALUES (1, 'a', 'low'), (2, 'B', 'high'), (3, 'c', 'low');
    CREATE TABLE guarded (id int);
    CREATE FOREIGN TABLE t (name text, mood text) INHERITS (guarded) SERVER far OPTIONS (table_name 'stored');
    CREATE VIEW typed (digits, doc, flag, n, big) AS
        VALUES ('10', '[1]'::json, true, 1.26, 2000000000), ('9', '[2]', NULL, 1.34, 1);
    CREATE FOREIGN TABLE retyped (digits int, doc jsonb, flag text, n numeric(5,1), big int8)
        SERVER far OPTIONS (table_name 'typed', fetch_size '1');
    CREATE VIEW narrow (r, f, flag) AS VALUES (1.1::real, 0.1::float8 + 0.2, 1::int2), (0.5, 0, 0);
    CREATE FOREIGN TABLE widened (r float8, f numeric, flag bool) SERVER far OPTIONS (table_name 'narrow');
    ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
    CREATE POLICY p ON guarded USING (id::text <> '2')";

#[test]
fn remote_pushdown_does_not_change_results() {
    let server = Server::start(&scratch_dir("foreign").join("data"));
    server.psql(&SCHEMA_SQL.replace("$port", &server.port.to_string()));
    for (sql, expected) in [
        // The local column definition determines the order, regardless of the remote column's collation or type.
        ("SELECT name FROM t ORDER BY name LIMIT 1", "B"),
        ("SELECT min(name), min(mood), count(*) FILTER (WHERE name < 'a') FROM t", "B|high|1"),
        ("UPDATE t SET mood = 'low' WHERE mood = 'high' RETURNING id", "2"),
        ("UPDATE t SET mood = CASE id WHEN 1 THEN 'high' END WHERE id = 1 RETURNING mood", "high"),
        ("SELECT digits FROM retyped ORDER BY 1 LIMIT 1", "9"),
        ("SELECT digits FROM retyped WHERE doc @> '1'", "10"),
        ("SELECT n, sum(digits), sum(big * 2), min(flag) FROM retyped GROUP BY n", "1.3|19|4000000002|t"),
        ("SELECT flag FROM retyped GROUP BY 1 ORDER BY 1 LIMIT 1", "t"),
        ("SELECT max(r), max(f), bool_or(flag) FROM widened", "1.1|0.30000000000000004|t"),
        ("SELECT flag FROM widened ORDER BY flag LIMIT 1", "f"),
        ("SELECT count(DISTINCT name ORDER BY name) FROM t", "3"),
        // A rollback closes the remote cursor that the subquery left unfinished.
        (
            "BEGIN; DECLARE c CURSOR FOR SELECT EXISTS (SELECT FROM retyped WHERE big > id AND random() < 2) FROM stored;
             MOVE c; SAVEPOINT s; MOVE c; ROLLBACK TO s; FETCH c; COMMIT",
            "t",
        ),
        // Sorted rows survive a rollback of the savepoint in which they were first fetched.
        (
            "BEGIN; DECLARE c CURSOR FOR SELECT digits FROM retyped ORDER BY 1;
             SAVEPOINT s; MOVE c; ROLLBACK TO s; FETCH c; COMMIT",
            "10",
        ),
        // A condition that can fail is not evaluated on rows that a policy hides.
        ("SET ROLE pg_read_all_data; SELECT id FROM guarded WHERE 1 / (id - 2) = 1", "3"),
        // Such a condition is also not evaluated on rows that a cheaper local condition removes.
        ("SELECT id FROM t WHERE name COLLATE \"en-x-icu\" >= 'c' AND 1 / (id - 2) = 1", "3"),
        ("SELECT id FROM t GROUP BY id HAVING min(id)::text <> '2' AND 1 / (min(id) - 2) + 1 = 2", "3"),
        (
            "SELECT t.id FROM t JOIN t u ON t.id = u.id AND (t.id + u.id)::text <> '4' AND 2 / (t.id + u.id - 4) + 1 = 2",
            "3",
        ),
        // A subquery does not see its own statement's changes.
        ("UPDATE t SET name = (SELECT name FROM t u WHERE u.id = t.id % 3 + 1)", ""),
        ("SELECT string_agg(name, '' ORDER BY id) FROM stored", "Bca"),
    ] {
        assert_eq!(server.psql(sql), expected, "{sql}");
    }
}
