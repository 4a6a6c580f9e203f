//! Tests what is removed from a branch before it opens, and its init script.

use super::Parent;

fn create_with_script(name: &str, script: &str) -> String {
    format!("SELECT redoubt_create_branch('{name}', init => $script${script}$script$)")
}

#[test]
fn a_masked_branch_keeps_no_copy_of_the_values() {
    let parent = Parent::start(&["wal_level=logical", "max_prepared_transactions=2"]);
    parent.run(
        "CREATE TABLE people AS SELECT 'secret' || i % 3 AS name, i % 3 AS kind FROM generate_series(1, 300) i;
         CREATE STATISTICS both_columns (mcv) ON name, kind FROM people; CREATE TABLE emptied AS TABLE people;
         ANALYZE people, emptied",
    );
    parent.run("SELECT pg_create_logical_replication_slot('changes', 'test_decoding')");
    parent.run("BEGIN; LOCK people; INSERT INTO people VALUES ('secret', 0); PREPARE TRANSACTION 'held'");
    parent
        .run(&create_with_script("b", "UPDATE people SET name = 'masked'; TRUNCATE emptied; VACUUM people"));
    let leftovers =
        "SELECT (SELECT count(*) FROM pg_replication_slots), (SELECT count(*) FROM pg_prepared_xacts),
        (SELECT count(*) FROM pg_stats WHERE attname = 'name' AND most_common_vals::text ~ 'secret'),
        (SELECT count(*) FROM pg_stats_ext WHERE most_common_vals::text ~ 'secret')";
    parent.expect("postgres@b", leftovers, "0|0|0|0");
    parent.expect("postgres@b", "SELECT name, count(*) FROM people GROUP BY 1", "masked|300");
    let common = "SELECT most_common_vals FROM pg_stats WHERE tablename = 'people' AND attname = 'name'";
    parent.expect("postgres@b", common, "{masked}");
    parent.expect_error(
        "postgres@b",
        "SELECT * FROM people FOR SYSTEM_TIME AS OF now() - interval '1 hour'",
        "22023",
    );

    parent.expect(
        "postgres",
        "SELECT gid, slot_name FROM pg_prepared_xacts, pg_replication_slots",
        "held|changes",
    );
    parent.run("COMMIT PREPARED 'held'");
    parent.expect("postgres", leftovers, "1|0|2|1");
    parent.run("SELECT redoubt_reset_branch('b')");
    parent.expect("postgres@b", "SELECT name, count(*) FROM people GROUP BY 1", "masked|301");
}

#[test]
fn an_init_script_has_the_current_rights_of_its_caller() {
    let parent = Parent::start(&[]);
    parent.run(
        "CREATE ROLE maskers; CREATE USER ci IN ROLE pg_manage_branches, maskers;
         CREATE TABLE people AS SELECT 'secret' AS name; GRANT SELECT, UPDATE ON people TO maskers;
         CREATE TABLE guarded AS TABLE people; GRANT UPDATE ON guarded TO ci;
         ALTER TABLE guarded ENABLE ROW LEVEL SECURITY",
    );
    for (script, error) in [
        ("SELECT 1;\nSELECT 1 / 0", "line 2 of the init script"),
        ("SELEC 1", "syntax error"),
        ("RESET ROLE; RESET SESSION AUTHORIZATION; ALTER ROLE ci SUPERUSER", "must be superuser"),
        ("UPDATE guarded SET name = 'masked'", "row-level security"),
        ("BEGIN; UPDATE people SET name = 'masked'", "left a transaction open"),
        ("COPY people TO STDOUT", "0A000"),
    ] {
        parent.expect_error("ci", &create_with_script("b", script), error);
        parent.expect_refusal("postgres@b", "branch \"b\" does not exist");
    }
    parent.run_as("ci", &create_with_script("b", "UPDATE people SET name = current_user"));
    parent.expect("ci@b", "TABLE people", "ci");

    parent.run("REVOKE maskers FROM ci");
    parent.expect_error(
        "postgres",
        "SELECT redoubt_reset_branch('b', to_start => true)",
        "permission denied for table",
    );
    parent.run("DROP OWNED BY ci; DROP ROLE ci");
    parent.expect_error("postgres", "SELECT redoubt_reset_branch('b', to_start => true)", "has been dropped");
    parent.expect("postgres@b", "TABLE people", "ci");
}

#[test]
fn a_table_that_cannot_be_analyzed_only_loses_its_statistics() {
    let parent = Parent::start(&[]);
    parent.run(&format!(
        "CREATE EXTENSION postgres_fdw; CREATE TABLE old AS SELECT 'secret' AS name, 0 AS year;
         CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{}', dbname 'postgres');
         CREATE USER MAPPING FOR postgres SERVER own;
         CREATE TABLE people (name text, year int) PARTITION BY LIST (year);
         CREATE FOREIGN TABLE far PARTITION OF people FOR VALUES IN (0) SERVER own OPTIONS (table_name 'old');
         CREATE TABLE \"Near\" PARTITION OF people DEFAULT;
         INSERT INTO people VALUES ('secret', 1), ('secret', 1)",
        parent.server.port
    ));
    parent.run("ANALYZE people");
    parent.run(&create_with_script("b", "UPDATE \"Near\" SET name = 'masked'; TRUNCATE old"));
    let common =
        "SELECT tablename, most_common_vals FROM pg_stats WHERE schemaname = 'public' AND attname = 'name'";
    parent.expect("postgres@b", common, "Near|{masked}");
}

#[test]
fn an_init_script_can_close_the_databases_that_it_does_not_mask() {
    let parent = Parent::start(&[]);
    parent.run("CREATE DATABASE payroll");
    parent.run("CREATE DATABASE shop");
    let script = "DROP DATABASE payroll; ALTER DATABASE shop ALLOW_CONNECTIONS false";
    parent.run(&create_with_script("b", script));
    parent.expect_refusal("postgres@b dbname=payroll", "database \"payroll\" does not exist");
    parent.expect_refusal("postgres@b dbname=shop", "is not currently accepting connections");
    parent.expect("postgres dbname=payroll", "SELECT 1", "1");
}
