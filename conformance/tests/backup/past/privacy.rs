//! Tests who may read the past.

use super::{Session, start_with_past};
use crate::DataDir;
use redoubt_conformance::raw_client::RawClient;

const DENIED: &str = "42501 permission denied";
const RESTRICTED: &str = "42501 query would be affected by row-level security";

#[test]
fn the_past_needs_its_role_and_todays_privileges() {
    let home = DataDir::new("past-privacy");
    let (server, mut db) = start_with_past(&home, &["shared_preload_libraries=pgaudit"]);
    db.run(
        "CREATE ROLE owner; CREATE ROLE reader; CREATE ROLE outsider; GRANT pg_read_past TO owner, reader;
         GRANT CREATE ON SCHEMA public TO PUBLIC; CREATE SCHEMA closed AUTHORIZATION owner; SET ROLE owner",
    );
    for table in [
        "open",
        "revoked",
        "granted",
        "salaries",
        "renamed",
        "moved",
        "columns",
        "was_secured",
        "is_secured",
        "forced",
    ] {
        db.run(&format!(
            "CREATE TABLE {table} AS SELECT 1 AS a, 2 AS b, 3 AS c; GRANT SELECT ON {table} TO reader"
        ));
    }
    db.run(
        "GRANT SELECT ON open TO outsider; REVOKE ALL ON granted FROM reader; ALTER TABLE was_secured ENABLE ROW LEVEL SECURITY;
         ALTER TABLE forced ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
         CREATE FUNCTION compare(int, int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 - $2; END';
         RESET ROLE; CREATE OPERATOR CLASS own FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 compare;
         SET ROLE owner; CREATE TABLE pruned (a int) PARTITION BY RANGE (a own);
         CREATE TABLE part PARTITION OF pruned FOR VALUES FROM (1) TO (5); RESET ROLE",
    );
    db.mark();
    db.run(
        "REVOKE ALL ON revoked, renamed, columns FROM reader; GRANT SELECT ON granted TO reader; DROP TABLE salaries;
         ALTER TABLE renamed RENAME TO secret; ALTER TABLE moved SET SCHEMA closed;
         ALTER TABLE columns DROP c; ALTER TABLE columns RENAME a TO x; ALTER TABLE columns RENAME b TO a;
         ALTER TABLE columns ADD b int, ADD c int; GRANT SELECT (x, b, c) ON columns TO reader;
         ALTER TABLE was_secured DISABLE ROW LEVEL SECURITY; ALTER TABLE is_secured ENABLE ROW LEVEL SECURITY;
         ALTER TABLE forced DISABLE ROW LEVEL SECURITY",
    );

    check_other_roles(&mut db);
    db.run("SET ROLE owner");
    for table in ["salaries", "renamed", "moved", "columns", "was_secured", "is_secured"] {
        db.expect(&format!("SELECT * FROM {table} THEN_"), "1|2|3");
    }
    db.expect_error("SELECT FROM forced THEN_", RESTRICTED);
    db.expect_error("SELECT FROM pruned THEN_ WHERE a = 1", "0A000 calling function compare");
    db.expect("RESET ROLE; SELECT * FROM forced THEN_, salaries THEN_ s", "1|2|3|1|2|3");

    check_cached_statements(&mut db);
    check_audit(&mut db);
    db.run("SELECT redoubt_create_branch('copy')");
    db.client = RawClient::open_session_in_database(server.port, "postgres@copy");
    db.expect_error("SELECT FROM open THEN_", "A branch has no past from before it was created");
}

fn check_other_roles(db: &mut Session) {
    db.run("SET ROLE outsider");
    db.expect_error("SELECT a FROM open THEN_", "pg_read_past");
    db.expect_error("SELECT a FROM open FOR SYSTEM_TIME AS OF '2001-01-01'", "pg_read_past");

    db.run("SET ROLE reader; CREATE TABLE salaries (a int); CREATE TABLE renamed (a int)");
    db.expect("SELECT open.a, granted.b FROM open THEN_, granted THEN_", "1|2");
    for table in ["revoked", "salaries", "renamed", "moved", "pg_authid"] {
        db.expect_error(&format!("SELECT count(*) FROM {table} THEN_"), DENIED);
        db.expect_error(
            &format!("EXPLAIN SELECT FROM open WHERE EXISTS (SELECT FROM {table} THEN_)"),
            DENIED,
        );
    }
    db.expect("SELECT a FROM columns THEN_", "1");
    for rest in [
        "b FROM columns THEN_",
        "c FROM columns THEN_",
        "o FROM columns THEN_ o",
        "a FROM columns THEN_ ORDER BY b",
    ] {
        db.expect_error(&format!("SELECT {rest}"), DENIED);
    }
    db.expect_error("SELECT count(*) FROM columns THEN_ JOIN open USING (b)", DENIED);
    db.run("CREATE RULE redirect AS ON INSERT TO salaries DO INSTEAD INSERT INTO renamed VALUES (new.a)");
    db.run("INSERT INTO salaries SELECT a FROM columns THEN_");
    db.expect_error("INSERT INTO salaries SELECT b FROM columns THEN_", DENIED);
    db.expect_error("UPDATE salaries SET a = b FROM columns THEN_", DENIED);
    db.expect_error("SELECT FROM was_secured THEN_", RESTRICTED);
    db.expect_error("SELECT FROM is_secured THEN_", RESTRICTED);
}

/// A statement that has often succeeded fails as soon as a privilege is gone.
fn check_cached_statements(db: &mut Session) {
    let query = "SELECT a FROM open THEN_ WHERE b = 2";
    db.run(&format!(
        "PREPARE kept AS {query}; CREATE FUNCTION kept() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN ({query}); END $$"
    ));
    for (right, error) in [("pg_read_past", "pg_read_past"), ("SELECT ON open", DENIED)] {
        let statements = [query, "EXECUTE kept", "SELECT kept()"];
        db.run("SET ROLE reader");
        statements.repeat(3).into_iter().for_each(|statement| db.expect(statement, "1"));
        db.run(&format!("RESET ROLE; REVOKE {right} FROM reader; SET ROLE reader"));
        statements.into_iter().for_each(|statement| db.expect_error(statement, error));
        db.run(&format!("RESET ROLE; GRANT {right} TO reader"));
    }
}

/// pgaudit names a dropped table, and watches a column whose position is not its attribute number.
fn check_audit(db: &mut Session) {
    db.run(
        "CREATE TABLE watched (a int, b int, c int); ALTER TABLE watched DROP a; CREATE TABLE brief ();
         CREATE ROLE auditor; GRANT SELECT (c) ON watched TO auditor",
    );
    let moment = db.mark();
    db.run("DROP TABLE brief; SET pgaudit.log_client = on; SET pgaudit.log_level = notice; SET pgaudit.role = auditor");
    let mut audit = |sql: &str| {
        let messages = db.client.query(&format!("{sql} FOR SYSTEM_TIME AS OF '{moment}'"));
        let notices = messages.iter().filter(|message| message.kind == b'N');
        String::from_iter(notices.filter_map(|notice| notice.error_field(b'M')))
    };
    assert!(audit("SELECT c FROM watched").contains("TABLE,public.watched"));
    assert_eq!(audit("SELECT b FROM watched"), "");
    let dropped = audit("SET pgaudit.log = read; SET pgaudit.log_relation = on; SELECT FROM brief");
    assert!(dropped.contains("TABLE,public.brief"), "{dropped}");
}
