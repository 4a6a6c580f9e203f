//! Tests sessions in the past of roles that are not superusers.

use super::Parent;
use crate::{run_redoubt, wait_until};
use redoubt_conformance::PsqlSession;

const DENIED: &str = "42501: permission denied";
const RESTRICTED: &str = "42501: query would be affected by row-level security";

/// Every table has the row `1|2`, and `reader` may read it at the moment. `former` is a superuser then.
const BEFORE: &str = "
    CREATE USER owner; CREATE USER reader; CREATE USER former SUPERUSER; CREATE ROLE staff ROLE reader;
    GRANT CREATE ON SCHEMA public TO PUBLIC; CREATE SCHEMA closed AUTHORIZATION owner;
    GRANT USAGE ON SCHEMA closed TO reader; SET ROLE owner;
    DO $$ DECLARE name text; BEGIN
        FOREACH name IN ARRAY '{open, revoked, granted, by_group, dropped, renamed, moved, closed.inside, columns,
                                was_secured, is_secured, forced}'::text[] LOOP
            EXECUTE format('CREATE TABLE %s (a, b) AS VALUES (1, 2); GRANT SELECT ON %1$s TO reader', name);
        END LOOP; END $$;
    REVOKE ALL ON granted, by_group FROM reader; GRANT SELECT ON by_group TO staff; GRANT SELECT ON revoked TO PUBLIC;
    ALTER TABLE was_secured ENABLE ROW LEVEL SECURITY; CREATE POLICY everybody ON was_secured USING (true);
    ALTER TABLE forced ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    ALTER TABLE dropped ADD id serial PRIMARY KEY, ADD long text; CREATE SEQUENCE counter; SELECT nextval('counter');
    CREATE MATERIALIZED VIEW stored AS TABLE open; GRANT SELECT ON counter, stored TO reader; RESET ROLE;
    CREATE VIEW of_open AS TABLE open; CREATE VIEW of_revoked AS TABLE revoked; CREATE VIEW of_secured AS TABLE was_secured;
    CREATE VIEW hashes AS SELECT passwd FROM pg_shadow; CREATE VIEW withdrawn AS TABLE open;
    GRANT SELECT ON of_open, of_revoked, of_secured, hashes, withdrawn TO reader;
    CREATE RULE leak AS ON DELETE TO open DO INSTEAD SELECT * FROM revoked; GRANT DELETE ON open TO reader;
    CREATE FUNCTION definer(name text) RETURNS SETOF int SECURITY DEFINER LANGUAGE plpgsql
        AS $$ BEGIN RETURN QUERY EXECUTE 'SELECT a FROM ' || name; END $$;
    CREATE FUNCTION inlined() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT a FROM of_revoked';
    CREATE FUNCTION withdrawn() RETURNS int LANGUAGE sql RETURN 1;
    CREATE FUNCTION opened() RETURNS int LANGUAGE sql RETURN 1; REVOKE ALL ON FUNCTION opened FROM PUBLIC;
    CREATE EXTENSION amcheck; CREATE EXTENSION pg_prewarm;
    GRANT EXECUTE ON FUNCTION verify_heapam TO reader; GRANT pg_monitor TO reader; ALTER ROLE reader REPLICATION BYPASSRLS;
    GRANT SET ON PARAMETER lo_compat_privileges TO reader; ALTER ROLE reader SET lo_compat_privileges = on;
    SELECT lo_from_bytea(1234, 'secret'); GRANT SELECT ON LARGE OBJECT 1234 TO PUBLIC; ANALYZE revoked;
    CREATE FOREIGN DATA WRAPPER wrapper; CREATE SERVER far FOREIGN DATA WRAPPER wrapper;
    CREATE USER MAPPING FOR postgres SERVER far OPTIONS (password 'secret')";

const AFTER: &str = "
    CREATE USER newcomer; GRANT pg_read_past TO owner, reader, former, newcomer; ALTER ROLE former NOSUPERUSER;
    REVOKE staff FROM reader; GRANT staff TO newcomer; ALTER ROLE reader NOBYPASSRLS;
    ALTER ROLE reader RESET ALL; ALTER ROLE reader SET work_mem = '7MB';
    REVOKE ALL ON revoked, renamed, columns, counter, stored, withdrawn FROM reader, PUBLIC; GRANT SELECT ON granted TO reader;
    REVOKE ALL ON SCHEMA closed FROM reader; REVOKE ALL ON FUNCTION withdrawn FROM PUBLIC; GRANT ALL ON FUNCTION opened TO reader;
    DROP TABLE dropped; ALTER TABLE renamed RENAME TO secret; ALTER TABLE moved SET SCHEMA closed;
    ALTER TABLE columns DROP b; ALTER TABLE columns ADD b int; GRANT SELECT (a, b) ON columns TO reader;
    ALTER TABLE was_secured DISABLE ROW LEVEL SECURITY; ALTER TABLE forced DISABLE ROW LEVEL SECURITY;
    ALTER TABLE is_secured ENABLE ROW LEVEL SECURITY;
    SET ROLE reader; CREATE TABLE dropped (a int); CREATE TABLE renamed (a int)";

/// Statements of `reader`, each with its rows or a part of its error.
const READER: &[(&str, Result<&str, &str>)] = &[
    ("SELECT current_user, open.a, granted.b FROM open, granted", Ok("reader|1|2")),
    ("COPY open TO STDOUT", Ok("1\t2")),
    ("SELECT a FROM columns", Ok("1")),
    ("SELECT * FROM of_open, definer('open'), opened()", Ok("1|2|1|1")),
    ("SELECT count(*) FROM pg_roles JOIN pg_user ON usename = rolname WHERE rolname = 'owner'", Ok("1")),
    (
        "SELECT has_table_privilege('granted', 'SELECT'), has_column_privilege('revoked', 'a', 'SELECT')",
        Ok("t|f"),
    ),
    ("SELECT current_setting('work_mem'), current_setting('lo_compat_privileges')", Ok("7MB|off")),
    ("TABLE revoked", Err(DENIED)),
    ("TABLE by_group", Err(DENIED)),
    ("TABLE dropped", Err("The table has been dropped")),
    ("TABLE renamed", Err(DENIED)),
    ("TABLE moved", Err("permission denied for schema closed")),
    ("TABLE closed.inside", Err("permission denied for schema closed")),
    ("SELECT b FROM columns", Err("Column \"b\" has been dropped")),
    ("SELECT c FROM columns c", Err(DENIED)),
    ("SELECT xmin FROM columns", Err(DENIED)),
    ("COPY columns TO STDOUT", Err(DENIED)),
    ("COPY revoked TO STDOUT", Err(DENIED)),
    ("EXPLAIN SELECT FROM open WHERE EXISTS (TABLE revoked)", Err(DENIED)),
    ("SELECT query_to_xml('TABLE revoked', true, true, '')", Err(DENIED)),
    ("DO 'BEGIN PERFORM FROM revoked; END'", Err(DENIED)),
    ("TABLE was_secured", Err(RESTRICTED)),
    ("TABLE is_secured", Err(RESTRICTED)),
    ("TABLE of_secured", Err(RESTRICTED)),
    ("TABLE of_revoked", Err(DENIED)),
    ("TABLE withdrawn", Err("permission denied for view withdrawn")),
    ("SELECT definer('revoked')", Err(DENIED)),
    ("SELECT * FROM inlined()", Err(DENIED)),
    ("SELECT withdrawn()", Err("permission denied for function withdrawn")),
    ("DELETE FROM open", Err("permission denied for table revoked")),
    ("UPDATE granted SET a = 0", Err("25006")),
    ("TABLE stored", Err(DENIED)),
    ("TABLE counter", Err(DENIED)),
    ("SELECT last_value IS NULL FROM pg_sequences WHERE sequencename = 'counter'", Ok("t")),
    ("TABLE hashes", Err(DENIED)),
    ("TABLE pg_shadow", Err(DENIED)),
    ("TABLE pg_authid", Err(DENIED)),
    ("TABLE pg_stats", Err(DENIED)),
    ("TABLE pg_stats_ext", Err(DENIED)),
    ("TABLE pg_user_mappings", Err(DENIED)),
    ("TABLE information_schema.user_mapping_options", Err(DENIED)),
    ("SELECT subconninfo FROM pg_subscription", Err(DENIED)),
    ("TABLE pg_largeobject", Err(DENIED)),
    ("SELECT lo_get(1234)", Err("0A000")),
    ("SELECT verify_heapam('revoked')", Err(DENIED)),
    ("SELECT pg_prewarm('revoked')", Err(DENIED)),
    ("SET lo_compat_privileges = on", Err(DENIED)),
    ("SET ROLE staff", Err("only superusers may change their role")),
    ("SET SESSION AUTHORIZATION owner", Err(DENIED)),
];

/// Returns the login of a role to a moment. `role` may be followed by more keywords of a connection string.
fn login(role: &str, moment: &str) -> String {
    let (role, rest) = role.split_once(' ').unwrap_or((role, ""));
    format!("'{role}@{moment}' {rest}")
}

fn check_reader(parent: &Parent, moment: &str) {
    let mut session = PsqlSession::start_from_command(&mut parent.psql_as(&login("postgres", moment)));
    assert_eq!(session.run("SELECT FROM revoked, of_revoked;"), "00000");
    for (sql, expected) in READER {
        match expected {
            Ok(rows) => parent.expect(&login("reader", moment), sql, rows),
            Err(part) => parent.expect_error(&login("reader", moment), sql, part),
        }
    }
    // The sessions share the moment's caches.
    assert_eq!(session.run("SELECT FROM closed.inside, of_revoked, withdrawn();"), "00000");
    for (keywords, error) in [
        ("options=-clo_compat_privileges=on", "permission denied to set parameter"),
        ("options=-crole=staff", "permission denied to set role"),
        ("replication=database", "sender"),
    ] {
        parent.expect_refusal(&login(&format!("reader {keywords}"), moment), error);
    }
}

fn check_other_roles(parent: &Parent, moment: &str) {
    let [owner, former, newcomer] = ["owner", "former", "newcomer"].map(|role| login(role, moment));
    for table in ["dropped", "renamed", "moved", "columns", "was_secured", "is_secured", "stored"] {
        parent.expect(&owner, &format!("SELECT a, b FROM {table}"), "1|2");
    }
    parent.expect_error(&owner, "TABLE forced", RESTRICTED);
    parent.expect(&former, "SHOW is_superuser", "off");
    for sql in
        ["TABLE open", "TABLE pg_user_mappings", "SET ROLE postgres", "SET SESSION AUTHORIZATION postgres"]
    {
        parent.expect_error(&former, sql, DENIED);
    }
    parent.expect(&newcomer, "SELECT current_user::regrole, a FROM by_group", "newcomer|1");

    parent.run("ALTER ROLE newcomer BYPASSRLS; GRANT pg_read_all_data TO newcomer");
    parent.expect(&newcomer, "SELECT count(*) FROM forced, is_secured, closed.inside, of_secured", "1");
    parent.expect_error(&newcomer, "TABLE dropped", DENIED);
    parent.run("REVOKE pg_read_past FROM newcomer");
    parent.expect_refusal(&newcomer, "permission denied to read the past");
    parent.expect_refusal(&login("newcomer", "10 years ago"), "permission denied to read the past");
}

fn check_dump(parent: &Parent, moment: &str) {
    let dump = parent.dump(&format!("owner@{moment}"), &["-t", "dropped"]).expect("a dump");
    for part in ["FROM stdin;\n1\t2\t1\t\\N\n", "dropped_id_seq', 1, true)", "dropped_pkey", "TO reader;"] {
        assert!(dump.contains(part), "{part}\n{dump}");
    }
    let refusal = parent.dump(&format!("reader@{moment}"), &["-t", "dropped"]).expect_err("refused");
    assert!(refusal.contains("permission denied for table dropped"), "{refusal}");
}

/// Runs [`BEFORE`] and [`AFTER`], and returns the moment between them.
fn change_privileges(parent: &Parent) -> String {
    parent.run(BEFORE);
    let moment = parent.run("SELECT clock_timestamp()");
    parent.run(AFTER);
    moment
}

#[test]
fn a_session_in_the_past_has_todays_privileges() {
    let parent = Parent::start(&[]);
    let moment = change_privileges(&parent);
    check_reader(&parent, &moment);
    check_other_roles(&parent, &moment);
    check_dump(&parent, &moment);
}

#[test]
fn a_session_in_the_past_of_postgres_18_has_todays_privileges() {
    let parent = Parent::start(&["--postgres-version=18"]);
    let moment = change_privileges(&parent);
    check_reader(&parent, &moment);
    check_other_roles(&parent, &moment);
}

#[test]
fn a_session_from_before_a_major_upgrade_has_todays_privileges() {
    let parent = Parent::start(&[]);
    let moment = change_privileges(&parent);
    run_redoubt(&["upgrade-postgres", "--to", "18"], &parent.server.dir).expect("upgraded");
    wait_until("the server is back", || parent.try_as("postgres", "SELECT").is_ok());
    check_reader(&parent, &moment);
    check_other_roles(&parent, &moment);
    check_dump(&parent, &moment);
}

#[test]
fn a_database_of_the_past_is_matched_by_identity() {
    let parent = Parent::start(&[]);
    parent.run("CREATE USER owner IN ROLE pg_read_past; CREATE USER other CREATEDB IN ROLE pg_read_past");
    for name in ["closed", "opened", "dropped", "replaced", "renamed"] {
        parent.run(&format!("CREATE DATABASE {name} OWNER owner"));
        parent.run_as(
            &format!("owner dbname={name}"),
            "CREATE TABLE t AS SELECT 1; GRANT SELECT ON t TO other",
        );
    }
    parent.run("REVOKE CONNECT ON DATABASE opened FROM PUBLIC");
    let moment = parent.run("SELECT clock_timestamp()");
    for sql in [
        "REVOKE CONNECT ON DATABASE closed FROM PUBLIC; GRANT CONNECT ON DATABASE opened TO other",
        "ALTER DATABASE renamed RENAME TO current",
        "DROP DATABASE dropped",
        "DROP DATABASE replaced",
        "CREATE DATABASE replaced OWNER other",
        "CREATE DATABASE young",
    ] {
        parent.run(sql);
    }
    let at = |role: &str, database: &str| login(&format!("{role} dbname={database}"), &moment);
    for (role, database) in
        [("other", "opened"), ("other", "current"), ("owner", "dropped"), ("owner", "replaced")]
    {
        parent.expect(&at(role, database), "TABLE t", "1");
    }
    for (database, error) in [
        ("closed", "does not have CONNECT privilege"),
        ("dropped", "has been dropped"),
        ("replaced", "has been dropped"),
        ("renamed", "today's name"),
        ("young", "did not exist at that moment"),
        ("template0", "is not currently accepting connections"),
    ] {
        parent.expect_refusal(&at("other", database), error);
    }
    let dump = parent.dump(&format!("owner@{moment}"), &["-d", "dropped"]).expect("a dump");
    assert!(dump.contains("FROM stdin;\n1\n"), "{dump}");
}
