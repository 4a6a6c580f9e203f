//! Tests the field `routine` of errors, which applications compare with the names of PostgreSQL's functions.

use super::{query_summary, start};
use redoubt_conformance::raw_client::RawClient;

/// Each line has the routine that PostgreSQL 15 reports, that of 18 if it differs, and the failing statements.
const CASES: &str = include_str!("error_routines.txt");
const SETUP_SQL: &str = "
    CREATE TYPE mood AS ENUM ('ok');
    CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
    CREATE TABLE parent (id int PRIMARY KEY, code varchar(2), flag char(2), amount numeric(3, 1), n int NOT NULL DEFAULT 1 CHECK (n > 0));
    CREATE TABLE child (id int REFERENCES parent, serial int GENERATED ALWAYS AS IDENTITY);
    CREATE TABLE kept (id int REFERENCES parent ON DELETE RESTRICT);
    INSERT INTO parent VALUES (1), (2), (3);
    INSERT INTO child VALUES (1), (1);
    INSERT INTO kept VALUES (2);
    CREATE TABLE booking (during int4range, EXCLUDE USING gist (during WITH &&));
    INSERT INTO booking VALUES ('[1,5)');
    CREATE TABLE late (id int UNIQUE DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE parted (n int) PARTITION BY LIST (n);
    CREATE TABLE part PARTITION OF parted FOR VALUES IN (1);
    CREATE VIEW small AS SELECT * FROM parent WHERE id < 9 WITH CHECK OPTION;
    CREATE SEQUENCE counter MAXVALUE 2 START 2;
    CREATE TABLE secret (n int);
    ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
    GRANT INSERT ON secret TO pg_monitor;
    CREATE FUNCTION one() RETURNS int RETURN 1";

#[test]
fn errors_name_the_routine_that_postgresql_names() {
    for version in ["15", "18"] {
        let server = start("routines", &["--copies=1", "--postgres-version", version]);
        assert_eq!(query_summary(&mut RawClient::open_session(server.port), SETUP_SQL), "");
        let mut differences = Vec::new();
        for (routines, sql) in CASES.lines().map(|line| line.split_once(" | ").expect("two parts")) {
            let (old, new) = routines.split_once(' ').unwrap_or((routines, routines));
            let answer = RawClient::open_session(server.port).query(sql);
            let error = answer.iter().find(|message| message.kind == b'E');
            let routine = error.and_then(|error| error.error_field(b'R'));
            if routine.as_deref() != Some(if version == "15" { old } else { new }) {
                differences.push((sql, routine));
            }
        }
        assert_eq!(differences, [], "{version}");
    }
}
