//! Tests who may manage a branch or connect to it, and the roles that a branch takes from its parent.

use super::Parent;
use crate::{DataDir, start};
use redoubt_conformance::{old_directory, unpack};

#[test]
fn only_managers_manage_branches_and_say_who_connects() {
    let parent = Parent::start(&[]);
    parent.run("CREATE USER ci IN ROLE pg_manage_branches; CREATE ROLE team; CREATE USER dev IN ROLE team");
    parent.run_as("ci", "SELECT redoubt_create_branch('b')");
    for call in [
        "create_branch('c')",
        "reset_branch('b')",
        "drop_branch('b')",
        "grant_branch('b', 'dev')",
        "revoke_branch('b', 'dev')",
    ] {
        parent.expect_error("dev", &format!("SELECT redoubt_{call}"), "permission denied to manage branches");
    }
    parent.expect_error("ci", "SELECT redoubt_set_branch_outside_access('b', true)", "SUPERUSER");
    parent.expect_error("postgres@b", "SELECT redoubt_create_branch('c')", "0A000");

    let list = "SELECT name, owner, allowed_roles FROM redoubt_branches()";
    parent.expect("ci@b", "SELECT current_user", "ci");
    parent.expect_refusal("dev@b", "permission denied for branch \"b\"");
    parent.expect("dev", list, "");
    parent.run_as("ci", "SELECT redoubt_grant_branch('b', 'team')");
    parent.expect("dev@b", "SELECT current_user", "dev");
    parent.expect("dev", list, "b|ci|{team}");
    parent.run("REVOKE team FROM dev");
    parent.expect_refusal("dev@b", "permission denied for branch");
    parent.run("GRANT team TO dev; SELECT redoubt_revoke_branch('b', 'team')");
    parent.expect_refusal("dev@b", "permission denied for branch");

    parent.run("SELECT pg_create_restore_point('then')");
    let of_the_past = "SELECT redoubt_create_branch('past', restore_point => 'then')";
    parent.expect_error("ci", of_the_past, "pg_read_past");
    parent.run("GRANT pg_read_past TO ci");
    parent.run_as("ci", of_the_past);
    parent.expect_error("ci", "SELECT redoubt_create_branch('c', now(), snapshot => 's')", "22023");
    parent.expect_error("ci", "SELECT redoubt_create_branch(NULL)", "22004");
    parent.run_as("ci", "SELECT redoubt_drop_branch('past')");
    parent.run("REVOKE pg_manage_branches FROM ci");
    parent.expect_refusal("ci@b", "permission denied for branch");
}

fn check_roles_follow_the_parent(parent: &Parent) {
    parent.run(
        "CREATE ROLE payroll; CREATE USER ann SUPERUSER; CREATE USER bob IN ROLE payroll; CREATE USER eve;
         CREATE TABLE salaries AS SELECT 100 AS pay; GRANT SELECT ON salaries TO payroll, eve;
         CREATE FUNCTION total() RETURNS int SECURITY DEFINER RETURN (SELECT pay FROM salaries);
         ALTER FUNCTION total OWNER TO ann",
    );
    parent.create_open_branch("b");
    let (read, denied) = ("TABLE salaries", "permission denied for table salaries");
    for user in ["ann@b", "bob@b", "eve@b"] {
        parent.expect(user, read, "100");
    }

    parent.run("ALTER ROLE ann NOSUPERUSER; REVOKE payroll FROM bob");
    parent.expect_error("bob@b", "SELECT total()", denied);
    parent.expect_error("ann@b", read, denied);
    parent.expect_error("bob@b", read, denied);
    parent.expect_error("bob@b", "SET ROLE payroll", "permission denied");
    parent.run("GRANT payroll TO bob WITH INHERIT FALSE");
    parent.expect_error("bob@b", read, denied);
    parent.expect("bob@b", "SET ROLE payroll; TABLE salaries", "100");
    parent.run("GRANT payroll TO bob WITH INHERIT TRUE, SET FALSE");
    parent.expect("bob@b", read, "100");
    parent.expect_error("bob@b", "SET ROLE payroll", "permission denied");

    // Privileges follow the role, and not its name.
    parent.run("ALTER ROLE eve RENAME TO x; ALTER ROLE ann RENAME TO eve; ALTER ROLE x RENAME TO ann");
    parent.expect("ann@b", "SELECT current_user, pay FROM salaries", "ann|100");
    parent.expect_error("eve@b", read, denied);
    parent.run("DROP OWNED BY ann; DROP ROLE ann");
    parent.expect_refusal("ann@b", "role \"ann\" does not exist");
    parent.run("CREATE USER ann; CREATE USER newcomer IN ROLE payroll");
    parent.expect_error("ann@b", read, denied);
    parent.expect("newcomer@b", read, "100");
}

#[test]
fn a_branch_takes_the_current_roles_of_its_parent() {
    check_roles_follow_the_parent(&Parent::start(&[]));
}

#[test]
fn a_branch_of_postgres_18_takes_the_current_roles_of_its_parent() {
    check_roles_follow_the_parent(&Parent::start(&["--postgres-version=18"]));
}

#[test]
fn roles_of_the_branch_give_nobody_what_the_parent_has_taken() {
    let parent = Parent::start(&[]);
    parent.run(
        "CREATE ROLE payroll; CREATE USER app CREATEDB IN ROLE payroll; CREATE TABLE t AS SELECT 1 AS v",
    );
    parent.create_open_branch("b");
    parent.run_as(
        "postgres@b",
        "CREATE ROLE reader ROLE app; GRANT SELECT ON t TO reader; CREATE USER local;
         CREATE ROLE boss CREATEDB ROLE app; CREATE ROLE bridge IN ROLE payroll ROLE app",
    );
    let roles = "SELECT string_agg(rolname, ' ' ORDER BY rolname), bool_or(rolcreatedb)
        FROM pg_roles WHERE pg_has_role(oid, 'USAGE')";
    parent.expect("app@b", roles, "app boss bridge payroll reader|t");
    parent.run("ALTER ROLE app NOCREATEDB; GRANT payroll TO app WITH INHERIT FALSE, SET FALSE");
    parent.expect("app@b", roles, "app reader|f");
    parent.expect("app@b", "TABLE t", "1");
    parent.expect_refusal("local@b", "role \"local\" does not exist");

    // The parent's counter passes all OIDs that the branch has used, and none of its new roles becomes `reader`.
    parent.run("DO $$ BEGIN FOR i IN 1..9000 LOOP EXECUTE format('CREATE ROLE r%s', i); END LOOP; END $$");
    let readers = "SELECT string_agg(rolname, ' ' ORDER BY rolname) FROM pg_roles
        WHERE rolname ~ '^r' AND has_table_privilege(oid, 't', 'SELECT')";
    parent.expect("postgres@b", readers, "reader");
}

fn check_changes_last_or_fail(parent: &Parent) {
    parent.run("CREATE ROLE payroll; CREATE ROLE team; CREATE USER app IN ROLE team; CREATE ROLE gone");
    parent.create_open_branch("b");
    parent.run("DROP ROLE gone");
    let lasting = "CREATE ROLE reader ROLE app; ALTER ROLE reader RENAME TO viewer; GRANT team TO viewer;
        GRANT team TO app; ALTER ROLE app LOGIN; ALTER ROLE app SET work_mem = '7MB'; DROP ROLE gone";
    parent.run_as("postgres@b", lasting);
    parent.expect("app@b", "SELECT pg_has_role('viewer', 'USAGE'), current_setting('work_mem')", "t|7MB");
    let refusal = "0A000: cannot change role \"app\" on a branch";
    for undone in [
        "ALTER ROLE app CREATEDB",
        "ALTER ROLE app PASSWORD 'other'",
        "ALTER ROLE app RENAME TO other",
        "DROP ROLE app",
        "GRANT payroll TO app",
        "REVOKE team FROM app",
        "ALTER GROUP payroll ADD USER app",
        "CREATE ROLE boss SUPERUSER ROLE app",
        "ALTER ROLE viewer SUPERUSER",
        "GRANT payroll TO viewer",
        "DO $$ BEGIN GRANT payroll TO app; END $$",
    ] {
        parent.expect_error("postgres@b", undone, refusal);
    }
    parent.expect_error(
        "postgres",
        "SELECT redoubt_create_branch('c', init => 'REVOKE team FROM app')",
        refusal,
    );
}

#[test]
fn a_branch_refuses_changes_to_roles_that_a_login_would_undo() {
    check_changes_last_or_fail(&Parent::start(&[]));
}

#[test]
fn a_branch_of_postgres_18_refuses_changes_to_roles_that_a_login_would_undo() {
    let parent = Parent::start(&["--postgres-version=18"]);
    check_changes_last_or_fail(&parent);
    parent.run("CREATE USER ci CREATEROLE IN ROLE pg_manage_branches, pg_read_past");
    parent.run_as("ci@b", "CREATE ROLE own; GRANT own TO app, ci");
}

#[test]
fn a_branch_follows_the_roles_of_rds() {
    let parent = Parent::start(&[]);
    parent.run("CREATE USER admin");
    parent.create_open_branch("b");
    parent.run("GRANT rds_superuser TO admin");
    parent.expect_error("admin@b", "TABLE pg_user_mapping", "permission denied");
    parent.run_as("admin@b", "SELECT pg_stat_reset()");
    parent.run("ALTER ROLE rds_superuser RESET ALL");
    parent.expect_error("admin@b", "SELECT pg_stat_reset()", "permission denied");
}

#[test]
fn an_old_directory_gets_the_predefined_roles() {
    let home = DataDir::new("old-roles");
    unpack(&old_directory("format-7-embedded"), home.0.parent().expect("a parent"), &[]).expect("unpacked");
    let server = start(&home.0, &[]);
    server.psql("CREATE USER ci IN ROLE pg_manage_branches, pg_read_past");
    let sql = "SELECT string_agg(roleid::regrole::text, ' ' ORDER BY roleid) FROM pg_auth_members WHERE member = 'ci'::regrole";
    assert_eq!(server.psql(sql), "pg_manage_branches pg_read_past");
    assert_eq!(server.psql("SELECT count(*) FROM redoubt_branches()"), "0");
}
