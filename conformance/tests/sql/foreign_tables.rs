//! Where `postgres_fdw` sends less than PostgreSQL's does, so that no script recorded there can show it.

use redoubt_conformance::{Server, scratch_dir};

const SCHEMA: &str = "
    CREATE EXTENSION postgres_fdw;
    CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '$port', dbname 'postgres');
    CREATE USER MAPPING FOR public SERVER far OPTIONS (user 'postgres', password_required 'false');
    CREATE TYPE mood AS ENUM ('low', 'high');
    CREATE TABLE stored (id int, name text COLLATE \"en-x-icu\", mood mood);
    INSERT INTO stored VALUES (1, 'a', 'low'), (2, 'B', 'high'), (3, 'c', 'low');
    CREATE TABLE guarded (id int);
    CREATE FOREIGN TABLE t (name text, mood text) INHERITS (guarded) SERVER far OPTIONS (table_name 'stored');
    ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
    CREATE POLICY p ON guarded USING (id::text <> '2')";

#[test]
fn remote_work_changes_no_answer() {
    let server = Server::start(&scratch_dir("foreign").join("data"));
    server.psql(&SCHEMA.replace("$port", &server.port.to_string()));
    for (sql, expected) in [
        // The local declaration decides the order, whatever the remote column's collation or type is.
        ("SELECT name FROM t ORDER BY name LIMIT 1", "B"),
        ("SELECT min(name), min(mood), count(*) FILTER (WHERE name < 'a') FROM t", "B|high|1"),
        ("UPDATE t SET mood = 'low' WHERE mood = 'high' RETURNING id", "2"),
        // A condition that can fail does not see the rows that a policy hides.
        ("SET ROLE pg_read_all_data; SELECT id FROM guarded WHERE 1 / (id - 2) = 1", "3"),
        // Nor does it see those that a cheaper local condition removes.
        ("SELECT id FROM t WHERE name COLLATE \"en-x-icu\" >= 'c' AND 1 / (id - 2) = 1", "3"),
        // A subquery does not see its own statement's changes.
        ("UPDATE t SET name = (SELECT name FROM t u WHERE u.id = t.id % 3 + 1)", ""),
        ("SELECT string_agg(name, '' ORDER BY id) FROM stored", "Bca"),
    ] {
        assert_eq!(server.psql(sql), expected, "{sql}");
    }
}
