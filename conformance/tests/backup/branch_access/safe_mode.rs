//! Tests that a branch reaches no files and no other servers, and runs no jobs or subscriptions.

use super::Parent;
use crate::wait_until;

const BRANCH: &str = "postgres@b";

#[test]
fn a_branch_reaches_no_files_and_no_servers() {
    let parent = Parent::start(&[]);
    let (file, port) = (parent.server.dir.with_file_name("rows.txt"), parent.server.port);
    std::fs::write(&file, "1\n").expect("written");
    let (file, loopback) =
        (file.display(), format!("host=127.0.0.1 port={port} dbname=postgres user=postgres"));
    parent.run(&format!(
        "CREATE TABLE t AS SELECT 7 AS v; SELECT lo_create(1234);
         CREATE EXTENSION file_fdw; CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
         CREATE FOREIGN TABLE from_file (v int) SERVER files OPTIONS (filename '{file}');
         CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw; CREATE EXTENSION aws_s3 CASCADE;
         CREATE SERVER parent FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'postgres');
         CREATE USER MAPPING FOR postgres SERVER parent;
         CREATE FOREIGN TABLE remote (v int) SERVER parent OPTIONS (table_name 't')"
    ));
    parent.create_open_branch("b");
    let with_files = [
        format!("COPY t FROM '{file}'"),
        format!("COPY t TO '{file}'"),
        format!("SELECT pg_read_file('{file}')"),
        "SELECT pg_read_binary_file('postgresql.conf')".into(),
        "SELECT pg_stat_file('.')".into(),
        "SELECT pg_ls_dir('.')".into(),
        "SELECT pg_ls_logdir()".into(),
        format!("SELECT lo_import('{file}')"),
        format!("SELECT lo_export(1234, '{file}')"),
        "TABLE from_file".into(),
    ];
    let check_confinement = || {
        for sql in &with_files {
            parent.expect_error(BRANCH, sql, "42501: cannot access the server's files on a branch");
        }
        parent.expect_error(BRANCH, "COPY t TO PROGRAM 'true'", "0A000");
        parent.expect_error(
            BRANCH,
            "ALTER SYSTEM SET log_directory = 'x'",
            "cannot execute ALTER SYSTEM on a branch",
        );
        parent.expect_error(BRANCH, "SET redoubt.extension_path = '..'; CREATE EXTENSION x", "42501");
        parent.expect_error(BRANCH, "SET redoubt.branch = ''", "55P02");
        let subscribe = format!("CREATE SUBSCRIPTION s CONNECTION '{loopback}' PUBLICATION p");
        parent.expect_error(BRANCH, &subscribe, "cannot connect to a publisher on a branch");
        parent.expect(BRANCH, "SELECT count(*) FROM pg_file_settings", "0");
    };
    let dblink = format!("SELECT * FROM dblink('{loopback}', 'TABLE t') AS (v int)");
    let s3 = "SELECT aws_s3.table_import_from_s3('t', '', '', 'bucket', 'file', 'region')";
    let check_isolation = || {
        for sql in ["TABLE remote", "UPDATE remote SET v = 0", &dblink, s3] {
            parent.expect_error(BRANCH, sql, "42501: cannot connect to other servers on a branch");
        }
    };
    check_confinement();
    check_isolation();
    parent.expect_error(BRANCH, "SELECT redoubt_set_branch_outside_access('b', true)", "0A000");

    parent.run("SELECT redoubt_set_branch_outside_access('b', true)");
    parent.expect(BRANCH, "TABLE remote", "7");
    parent.expect(BRANCH, &dblink, "7");
    parent.expect_error(BRANCH, s3, "no S3 endpoint is set");
    check_confinement();
    parent.run("SELECT redoubt_set_branch_outside_access('b', false)");
    check_isolation();
    parent.expect("postgres", "TABLE from_file", "1");
}

#[test]
fn a_branch_runs_no_jobs_and_no_subscriptions() {
    let parent = Parent::start(&["shared_preload_libraries=pg_cron", "wal_level=logical"]);
    parent.run("CREATE DATABASE source");
    let source = "postgres dbname=source";
    parent.run_as(source, "CREATE TABLE t (v int); CREATE PUBLICATION p FOR TABLE t");
    parent.run_as(source, "SELECT pg_create_logical_replication_slot('s', 'pgoutput')");
    parent.run("CREATE TABLE t (v int); CREATE TABLE ticks (); CREATE EXTENSION pg_cron");
    parent.run(&format!(
        "CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1 port={} dbname=source user=postgres' PUBLICATION p
         WITH (create_slot = false, copy_data = false)",
        parent.server.port
    ));
    parent.run("SELECT cron.schedule('1 seconds', 'INSERT INTO ticks DEFAULT VALUES')");
    parent.create_open_branch("b");
    parent.run("SELECT redoubt_set_branch_outside_access('b', true)");
    let ticks = |user| parent.run_as(user, "SELECT count(*) FROM ticks").parse::<u32>().expect("a number");
    let (on_branch, on_parent) = (ticks(BRANCH), ticks("postgres"));
    parent.run_as(source, "INSERT INTO t VALUES (1)");
    wait_until("the parent has run its job and its subscription", || {
        ticks("postgres") > on_parent + 2 && parent.run("TABLE t") == "1"
    });
    assert_eq!(ticks(BRANCH), on_branch);
    parent.expect(BRANCH, "TABLE t", "");
    parent.expect(BRANCH, "SELECT subenabled, subslotname IS NULL FROM pg_subscription", "f|t");
    parent.run_as(BRANCH, "DROP SUBSCRIPTION s");
    parent.expect("postgres", "SELECT slot_name FROM pg_replication_slots", "s");
}
