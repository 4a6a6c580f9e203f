//! Tests that data directories created by earlier releases (`upgrade/make`) open with all their data and keep working.

use redoubt_conformance::{Server, old_directory, scratch_dir, unused_port};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(crate) fn fixture_path(name: &str) -> PathBuf {
    redoubt_conformance::project_path("conformance/upgrade").join(name)
}

pub(crate) fn unpack_old_directory(name: &str) -> PathBuf {
    let home = scratch_dir(name);
    redoubt_conformance::unpack(&old_directory(name), &home, &[]).expect("it unpacks");
    home.join("data")
}

/// Returns the output of pg_dump, without the lines that depend on its version.
fn dump(server: &Server) -> String {
    dump_with(server, &[])
}

fn dump_with(server: &Server, options: &[&str]) -> String {
    let address = ["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres", "postgres"];
    let output =
        Command::new("pg_dump").args(options).args(address).output().expect("pg_dump comes with psql");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let counts =
        |line: &&str| !["--", "\\restrict", "\\unrestrict", "\n"].iter().any(|start| line.starts_with(start));
    String::from_utf8_lossy(&output.stdout).split_inclusive('\n').filter(counts).collect()
}

fn check_old_directory(name: &str, arguments: &[&str]) {
    let dir = unpack_old_directory(name);
    let server = Server::start_with(&dir, unused_port(), arguments);
    assert_eq!(
        dump(&server),
        fs::read_to_string(fixture_path(&format!("{name}.dump"))).expect("it is committed")
    );
    assert_eq!(server.psql("INSERT INTO shop.customers (name) VALUES (' new ') RETURNING name"), "new");
    assert_eq!(
        server.psql("SELECT aurora_db_instance_identifier()"),
        "instance-1",
        "newer functions are added"
    );
    assert_eq!(server.psql("SELECT cpu >= 0 FROM aurora_replica_status()"), "t", "and newer columns");
    let unindexed =
        "SELECT count(*) FROM pg_class WHERE relkind = 't' AND oid NOT IN (SELECT indrelid FROM pg_index)";
    assert_eq!(server.psql(unindexed), "0", "TOAST tables get their indexes");
    for (sql, error) in [
        ("INSERT INTO shop.customers (name) VALUES ('customer 7')", "violates unique constraint"),
        ("INSERT INTO shop.orders VALUES (0, 999, '2026-05-05', 1)", "violates foreign key constraint"),
        ("DELETE FROM shop.customers WHERE id = 3", "violates foreign key constraint"),
    ] {
        assert!(server.try_psql(sql).expect_err(sql).contains(error), "{sql}");
    }
    server.psql("ALTER TABLE shop.customers RENAME name TO called");
    assert_eq!(server.psql("SELECT count(name) FROM shop.spending"), "40", "the view is bound");
    assert_eq!(server.stop(), Some(0));
    let version = fs::read_to_string(dir.join("REDOUBT_VERSION")).expect("a cluster");
    assert!(version.starts_with("8\n"), "an older server must refuse it now: {version}");
    let more = ["-c", "redoubt.shards=2", "-c", "redoubt.log_lazy_size=16MB"];
    let server = Server::start_with(&dir, unused_port(), &[arguments, &more].concat());
    assert_eq!(server.psql("SELECT count(*) FROM shop.customers"), "41");
    server.assert_integrity();
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn format_2_directories_open() {
    check_old_directory("format-2-embedded", &[]);
    check_old_directory("format-2-processes", &["--processes"]);
}

#[test]
fn data_directories_in_format_3_can_be_opened() {
    check_old_directory("format-3-embedded", &[]);
    check_old_directory("format-3-processes", &["--processes"]);
}

#[test]
fn format_6_directories_open() {
    check_old_directory("format-6-embedded", &[]);
    check_old_directory("format-6-processes", &["--processes"]);
}

#[test]
fn format_7_directories_open() {
    check_old_directory("format-7-embedded", &[]);
    check_old_directory("format-7-processes", &["--processes"]);
}

#[test]
fn the_archive_of_format_7_is_restored_whole_and_writable() {
    let dir = unpack_old_directory("format-7-definitions");
    let new = dir.with_file_name("new");
    let mut restore = Command::new(redoubt_conformance::redoubt_binary());
    restore.args(["restore", "--from"]).arg(&dir).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    let servers = [dir, new].map(|dir| Server::start(&dir));
    assert_eq!(dump(&servers[0]), dump(&servers[1]));
    for server in servers {
        let error = server.try_psql("INSERT INTO lists VALUES ('{2}')").expect_err("the index has its keys");
        assert!(error.contains("one_of_each_length"), "{error}");
        assert_eq!(server.psql("UPDATE lists SET a = '{2}' RETURNING a"), "{2}");
        server.assert_integrity();
    }
}

#[test]
fn views_of_format_6_keep_their_rows_when_they_are_restored() {
    let server = Server::start(&unpack_old_directory("format-6-views"));
    let restored = Server::start(&scratch_dir("restored-views").join("data"));
    restored.psql(&dump_with(&server, &["--inserts"]));
    for server in [server, restored] {
        assert_eq!(
            server.psql("TABLE cast_to_length; TABLE aliased_join; TABLE sorted_by_side"),
            "abc|1\n1\n2\n1"
        );
    }
}

pub(crate) fn kill_while_starting(command: impl Fn() -> Command) {
    // Page files are converted in the background, starting after the first second.
    for life_ms in [10, 20, 35, 60, 100, 170, 300, 550, 1050, 1200] {
        let mut server = command().spawn().expect("the binary starts");
        std::thread::park_timeout(std::time::Duration::from_millis(life_ms));
        server.kill().and_then(|()| server.wait()).expect("it ends");
    }
}

#[test]
fn a_repeatedly_killed_migration_loses_nothing() {
    for name in ["format-2-embedded", "format-3-embedded"] {
        let dir = unpack_old_directory(name);
        kill_while_starting(|| Server::command(&dir, unused_port(), &[]));
        let expected = fs::read_to_string(fixture_path(&format!("{name}.dump"))).expect("it is committed");
        assert_eq!(dump(&Server::start(&dir)), expected);
    }
}

#[test]
fn a_format_2_data_directory_can_be_archived_and_restored() {
    for (name, mode) in [("format-2-embedded", &[][..]), ("format-2-processes", &["--processes"])] {
        let dir = unpack_old_directory(name);
        let server = Server::start_with(&dir, unused_port(), &[mode, &["-c", "archive_mode=on"]].concat());
        server.psql("SELECT pg_create_restore_point('p'); DROP SCHEMA shop CASCADE");
        assert_eq!(server.stop(), Some(0));
        let (new, mut restore) =
            (dir.with_file_name("new"), Command::new(redoubt_conformance::redoubt_binary()));
        restore.args(["restore", "--name", "p", "--from"]).arg(&dir).arg("-D").arg(&new);
        assert!(restore.status().expect("the binary starts").success());
        let expected = fs::read_to_string(fixture_path(&format!("{name}.dump"))).expect("it is committed");
        assert_eq!(dump(&Server::start(&new)), expected);
    }
}

#[test]
fn format_3_sql_definitions_are_upgraded_in_place_and_after_a_restore() {
    let dir = unpack_old_directory("format-3-definitions");
    let (new, mut restore) = (dir.with_file_name("new"), Command::new(redoubt_conformance::redoubt_binary()));
    restore.args(["restore", "--name", "made", "--from"]).arg(&dir).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    for dir in [dir, new] {
        let server = Server::start(&dir);
        server.psql("CREATE DATABASE copy TEMPLATE closed");
        let mut psql = Command::new("psql");
        psql.args([
            "-XAtq",
            "-h",
            "127.0.0.1",
            "-p",
            &server.port.to_string(),
            "-U",
            "postgres",
            "copy",
            "-c",
        ]);
        psql.arg("ALTER FUNCTION f RENAME TO g; CREATE FUNCTION g(int) RETURNS int RETURN 2;
             ALTER TABLE t RENAME a TO z; ALTER TYPE tier RENAME VALUE 'basic' TO 'free';
             INSERT INTO t VALUES (5); DELETE FROM t; ANALYZE t; REFRESH MATERIALIZED VIEW m;
             SELECT t.*, m.*, body(), qual, with_check, rowfilter FROM t, m, pg_policies, pg_publication_tables");
        let output = psql.output().expect("psql runs");
        assert_eq!(
            String::from_utf8_lossy(&[output.stderr, output.stdout].concat()),
            "5|2|1|1|free|1|f|2|(public.g(z) = 1)|(public.g(z) = 1)|(z > 0)\n"
        );
        server.psql("ALTER TABLE lists RENAME a TO items");
        let error =
            server.try_psql("INSERT INTO lists VALUES ('{2}')").expect_err("the index has its old keys");
        assert!(error.contains("one_of_each_length"), "{error}");
        server.psql("INSERT INTO short (items, c) VALUES ('{2}', 'X') ON CONFLICT (nullif(c, '')) DO UPDATE SET items = '{3}'");
        assert_eq!(server.psql("TABLE lists"), "{3}|1|x");
        // Definitions that could not be bound are retried at the next start.
        server.psql("DROP FUNCTION twin(int, int)");
        assert_eq!(server.stop(), Some(0));
        assert_eq!(Server::start(&dir).psql("ALTER FUNCTION twin RENAME TO single; TABLE ambiguous"), "1");
    }
}

#[test]
fn format_3_index_keys_lose_their_padding_and_allow_long_adjacent_keys() {
    let dir = unpack_old_directory("format-3-padded");
    let is_duplicate = |server: &Server, rows: &str| {
        server.try_psql(&format!("INSERT INTO {rows}")).is_err_and(|error| error.contains("duplicate key"))
    };
    let server = Server::start(&dir);
    for rows in ["padded (a) VALUES ('{x}')", "padded (p) VALUES ('(x,1)')", "padded TABLE padded"] {
        assert!(is_duplicate(&server, rows), "{rows}");
    }
    server.psql(
        "INSERT INTO widest SELECT repeat('k', 2693) || n || 'long' FROM generate_series(130, 100, -1) n",
    );
    let in_order = "SET enable_sort = off; SELECT count(*), array_agg(k) = array_agg(k ORDER BY k) FROM (TABLE widest ORDER BY k) w";
    assert_eq!(server.psql(in_order), "42|t");
    // An index with duplicates is retried at the next start.
    assert_eq!(server.psql("DELETE FROM twins WHERE id = 2 RETURNING id"), "2");
    assert_eq!(server.stop(), Some(0));
    assert!(is_duplicate(&Server::start(&dir), "twins VALUES (3, '{x}')"));
}

#[test]
fn a_format_3_standby_updates_its_version_file_and_reads_unbound_definitions() {
    let dir = unpack_old_directory("format-3-definitions");
    let (new, mut restore) = (dir.with_file_name("new"), Command::new(redoubt_conformance::redoubt_binary()));
    restore.args(["restore", "--standby", "--from"]).arg(&dir).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    let version = new.join("REDOUBT_VERSION");
    fs::write(&version, "3\nembedded\n").expect("written");
    let standby = Server::start(&new);
    assert_eq!(standby.psql("SELECT n FROM lists WHERE pg_catalog.cardinality(a) = 1"), "1");
    standby.assert_integrity();
    assert_eq!(fs::read_to_string(version).expect("a cluster"), "8\nembedded\n");
}

/// Checks that marking a format 4 directory as upgraded writes no control file. During an upgrade under load, the nodes
/// may be replacing control files at the same time.
#[test]
fn upgrading_a_format_4_directory_does_not_rewrite_control_files() {
    let dir = scratch_dir("marking").join("data");
    let run = || assert_eq!(Server::start_with(&dir, unused_port(), &["--processes"]).stop(), Some(0));
    run();
    let (unused, version) = (dir.join("meta/unused"), dir.join("REDOUBT_VERSION"));
    fs::copy(dir.join("meta/metadata/volume"), &unused).expect("a control file");
    fs::write(&version, "4\nprocesses\n").expect("written");
    let modified = || fs::metadata(&unused).and_then(|file| file.modified()).expect("it is there");
    let before = modified();
    run();
    assert!(!fs::read_to_string(version).expect("it is there").starts_with('4'));
    assert_eq!(modified(), before);
    fs::remove_dir_all(dir).expect("removed");
}
