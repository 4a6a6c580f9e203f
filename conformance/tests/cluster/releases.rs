//! Tests that a cluster of the last release keeps serving while its members are upgraded. `make test-upgrade` runs
//! these tests.

use crate::maintenance::{install_binary, process_runs_binary, upgrade_under_load};
use crate::network::command_output;
use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, reserve_ports, wait};
use redoubt_conformance::{Server, members, redoubt_binary, scratch_dir, unused_port};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A hash-partitioned table, whose keys must hash alike in both releases.
const CREATE_DOCUMENTS_SQL: &str = "CREATE TABLE d (j jsonb) PARTITION BY HASH (j);
    CREATE TABLE d0 PARTITION OF d FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE d1 PARTITION OF d FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    INSERT INTO d SELECT jsonb_build_array(n) FROM generate_series(1, 20) n; CREATE VIEW v AS TABLE d";

/// SQL changes to make after an upgrade. One of them writes no commit record, so its timestamp goes into a separate log
/// record.
const POST_UPGRADE_CHANGES_SQL: &str =
    "CREATE SEQUENCE s; COMMIT; SELECT setval('s', 7); COMMIT; CREATE TABLE later AS SELECT 1";
const READ_CHANGES_QUERY: &str = "SELECT last_value FROM s, later";

/// Whether the log shows that an older release rejected the volume as too new.
fn log_reports_volume_too_new(log: &str) -> bool {
    ["which this program does not support", "the catalogs are of version"]
        .iter()
        .any(|words| log.contains(words))
}

pub fn last_release_binary() -> Option<PathBuf> {
    let binary = std::env::var_os("REDOUBT_LAST_RELEASE");
    if binary.is_none() {
        eprintln!("SKIPPED: upgrades from the last release, which make test-upgrade runs");
    }
    binary.map(PathBuf::from)
}

/// Returns the data directory format that a binary writes.
pub fn storage_format(binary: &Path) -> String {
    let formats = command_output(Command::new(binary).args(["formats", "--all"])).expect("its formats");
    formats.split([' ', ',']).nth(1).expect("a number").into()
}

/// Whether an old binary has the current storage format. If so, cluster members that run the old binary can run
/// alongside or after members of this release.
fn has_current_format(old: &Path) -> bool {
    storage_format(old) == storage_format(&redoubt_binary())
}

/// Returns the checksum and name of every file in a data directory, except the server's log and its locks.
fn digest_of_files(dir: &Path) -> String {
    let script = "find . -type f ! -path './log/*' ! -name '*.lock' ! -name '*.pid' -exec cksum {} + | sort";
    command_output(Command::new("sh").args(["-c", script]).current_dir(dir)).expect("the files are readable")
}

fn check_documents(mut client: Client) {
    (1..=20).for_each(|n| client.assert_result(&format!("SELECT count(*) FROM v WHERE j = '[{n}]'"), "1"));
}

/// Goes back to the restore point `before` with the old binary, as the manual describes.
fn check_old_release_restores_its_log(old: &Path, dir: &Path) {
    let (restored, port) = (dir.with_file_name("restored"), unused_port());
    let mut restore = Command::new(old);
    command_output(restore.args(["restore", "--name", "before", "--from"]).arg(dir).arg("-D").arg(&restored))
        .expect("restored");
    let mut command = Command::new(old);
    command.args(Server::command(&restored, port, &[]).get_args());
    let server = Server::start_from_command(command, &restored, port);
    check_documents(Client::connect(port));
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn every_process_layout_upgrades_from_the_last_release_under_load() {
    let Some(old) = last_release_binary() else { return };
    for (mode, readers_offset) in [(&[][..], 0), (&["--processes"], 0), (&["--processes", "--readers=1"], 1)]
    {
        let (home, (port, _reserved)) = (scratch_dir("release"), reserve_ports());
        let (binary, dir) = (home.join("redoubt"), home.join("data"));
        install_binary(&old, &binary);
        let mut command = Command::new(&binary);
        command.args(Server::command(&dir, port, mode).get_args());
        command.args([
            "-credoubt.switchover_wait_ms=60s",
            "-credoubt.writer_lease_ms=60s",
            "-credoubt.failover_wait_s=120",
            "-carchive_mode=on",
        ]);
        let server = Server::start_from_command(command, &dir, port);
        server.psql(CREATE_DOCUMENTS_SQL);
        server.psql("SELECT pg_create_restore_point('before')");
        let ctl = |words: &[&str]| {
            command_output(Command::new(redoubt_binary()).arg("ctl").args(words).arg("-D").arg(&dir))
        };
        install_binary(&redoubt_binary(), &binary);
        check_documents(upgrade_under_load(port, port + readers_offset, || {
            ctl(&["upgrade"]).unwrap_or_else(|error| error)
        }));
        check_documents(Client::connect(port + readers_offset));
        // With separate nodes, this logs compressed page images, which the old release cannot read.
        server.psql("CREATE TABLE loaded AS SELECT md5(n::text) FROM generate_series(1, 50000) n");
        server.psql("SELECT pg_switch_wal()");
        ctl(&["backup", "drill"]).expect("the archive is whole");
        server.assert_integrity();
        check_old_release_restores_its_log(&old, &dir);
        install_binary(&old, &binary);
        if has_current_format(&old) {
            server.psql("DROP TABLE t");
            check_documents(upgrade_under_load(port, port + readers_offset, || {
                ctl(&["upgrade"]).unwrap_or_else(|error| error)
            }));
            server.assert_integrity();
            assert_eq!(server.stop(), Some(0));
            fs::remove_dir_all(home).expect("removed");
            continue;
        }
        assert!(ctl(&["upgrade"]).is_err_and(|error| error.contains("the new binary has directory ")));
        assert_eq!(server.stop(), Some(0));
        let start_old = || {
            command_output(Command::new(&binary).args(Server::command(&dir, port, mode).get_args()))
                .expect_err("refused")
        };
        assert!(start_old().contains("has format version 8"));
        if mode.is_empty() {
            // Simulate a machine that missed the upgrade.
            fs::write(dir.join("REDOUBT_VERSION"), format!("{}\nembedded\n", storage_format(&old)))
                .expect("written");
            let before = digest_of_files(&dir);
            let error = start_old();
            assert!(error.contains("its identity cannot be read"), "{error}");
            assert_eq!(digest_of_files(&dir), before);
        }
        fs::remove_dir_all(home).expect("removed");
    }
}

#[test]
fn only_the_previous_release_can_run_beside_this_one() {
    let formats =
        |binary: &Path| command_output(Command::new(binary).args(["formats", "--all"])).expect("its formats");
    let accepted = formats(&redoubt_binary());
    assert_eq!(accepted.lines().count(), 2, "{accepted}");
    let Some(old) = last_release_binary() else { return };
    assert_eq!(accepted.lines().last(), formats(&old).lines().next());
}

#[test]
fn sessions_survive_an_upgrade_from_the_last_release() {
    let Some(old) = last_release_binary() else { return };
    let home = scratch_dir("release");
    let binary = home.join("redoubt");
    install_binary(&old, &binary);
    let cluster = Cluster::start_at(&binary, home.join("data"), 1, |_| Vec::new());
    let mut listener = cluster.connect_writer().with_setup_sql("LISTEN news");
    let mut session = cluster.connect_writer().with_setup_sql(
        "CREATE SEQUENCE s; SELECT nextval('s'); SET work_mem = '2MB'; SET my.own = 'x'; PREPARE one AS SELECT 1",
    );
    cluster
        .connect_writer()
        .with_setup_sql("ALTER SYSTEM SET lock_timeout = '1h'")
        .run("SELECT pg_reload_conf()");
    install_binary(&redoubt_binary(), &binary);
    cluster.run("ctl upgrade");
    session.assert_result(
        "EXECUTE one; SELECT lastval(); SHOW work_mem; SHOW my.own; SHOW lock_timeout",
        "1\n1\n2MB\nx\n1h",
    );
    session.run("NOTIFY news");
    assert_eq!(listener.raw.receive().map(|message| message.kind), Some(b'A'));
    fs::remove_file(&binary).expect("removed");
}

#[test]
fn an_old_reader_follows_a_new_writer_only_if_the_storage_format_is_unchanged() {
    let Some(old) = last_release_binary() else { return };
    let home = scratch_dir("release");
    let binary = home.join("redoubt");
    install_binary(&old, &binary);
    let cluster = Cluster::start_at(&binary, home.join("data"), 2, |_| Vec::new());
    let is_new = |reader: &serde_json::Value| {
        process_runs_binary(
            &members::member_pid(&cluster.server.dir, &format!("instance-{}", reader["id"])),
            &binary,
        )
    };
    let new_readers = || cluster.instances_with_role("reader").into_iter().filter(is_new).count();
    cluster.connect_writer().run(CREATE_DOCUMENTS_SQL);
    install_binary(&redoubt_binary(), &binary);
    cluster.kill("instance-2");
    wait("it is back", || {
        Client::connect_at(crate::loopback_address(cluster.server.port + 3), "postgres").is_ok()
    });
    wait("it is new", || new_readers() == 1);
    check_documents(cluster.connect_instance(2));
    assert_eq!(cluster.run("ctl failover --to 2"), "instance-2 is the writer");
    let restarted = if has_current_format(&old) { 1 } else { 2 };
    wait("the readers are back", || {
        new_readers() == restarted && cluster.instances_with_role("reader").len() == 2
    });
    cluster.connect_writer().run(POST_UPGRADE_CHANGES_SQL);
    wait("it follows", || cluster.connect_instance(3).try_run(READ_CHANGES_QUERY).as_deref() == Ok("7"));
    check_documents(cluster.connect_instance(3));
    // The cluster's nodes and its router still run the old release.
    cluster
        .connect_writer()
        .with_setup_sql("UPDATE d SET j = j")
        .assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    check_documents(upgrade_under_load(cluster.server.port, cluster.server.port + 1, || {
        cluster.run("ctl upgrade")
    }));
    fs::remove_file(&binary).expect("removed");
}

#[test]
fn an_old_release_standby_follows_a_new_primary_only_while_the_format_is_unchanged() {
    let Some(old) = last_release_binary() else { return };
    let home = scratch_dir("release");
    let [primary_dir, standby_dir] = ["primary", "standby"].map(|name| home.join(name));
    let archived = ["-carchive_mode=on", "-credoubt.archive_location=../archive"];
    let start_old = |dir, arguments: &[&str]| {
        let (mut command, port) = (Command::new(&old), unused_port());
        command.args(Server::command(dir, port, arguments).get_args());
        Server::start_from_command(command, dir, port)
    };
    let primary = start_old(&primary_dir, &archived);
    primary.psql(CREATE_DOCUMENTS_SQL);
    primary.psql("SELECT pg_switch_wal()");
    command_output(
        Command::new(&old)
            .args(["restore", "--standby", "--from", "primary", "-D", "standby"])
            .current_dir(&home),
    )
    .expect("made");
    let standby = start_old(&standby_dir, &[]);
    assert_eq!(primary.stop(), Some(0));
    let primary = Server::start_with(&primary_dir, unused_port(), &archived);
    primary.psql(POST_UPGRADE_CHANGES_SQL);
    primary.psql("SELECT pg_switch_wal()");
    if has_current_format(&old) {
        wait("it follows", || standby.try_psql(READ_CHANGES_QUERY).as_deref() == Ok("7"));
    } else {
        wait("it stops", || !members::is_running(standby.pid()));
        assert!(log_reports_volume_too_new(&Server::read_log(&standby_dir)));
    }
    drop(standby);
    let standby = Server::start(&standby_dir);
    check_documents(Client::connect(standby.port));
}

#[test]
fn nodes_of_both_releases_transfer_pages_to_each_other() {
    const LOAD_SQL: &str = "INSERT INTO t SELECT string_agg(gen_random_uuid()::text, ''), h
        FROM generate_series(1, 40) g, generate_series(1, 4000) h GROUP BY h; DELETE FROM t WHERE random() < 0.01";
    const DIGEST_QUERY: &str = "SELECT count(*), sum(hashtext(v)) FROM t";
    let Some(old) = last_release_binary() else { return };
    let (new, dir, port) = (redoubt_binary(), scratch_dir("release-pages").join("data"), unused_port());
    let small = [
        "--processes",
        "-crestart_after_crash=off",
        "-credoubt.log_size=128MB",
        "-credoubt.log_lazy_size=16MB",
        "-cshared_buffers=8MB",
        "-credoubt.file_cache_size=0",
        "-credoubt.column_cache=0",
    ];
    let mut command = Command::new(&old);
    command.args(Server::command(&dir, port, &small).get_args());
    let server = Server::start_from_command(command, &dir, port);
    let has_counted = |node: u64, name: &str| {
        members::cluster_status(&dir)["nodes"][node as usize - 1][name].as_u64() > Some(0)
    };
    server.psql("CREATE TABLE t (v text, h int)");
    while !(1..=6).all(|node| has_counted(node, "chunks_recycled")) {
        server.psql(LOAD_SQL);
    }
    let (expected, mut restarted) = (server.psql(DIGEST_QUERY), Vec::new());
    // Pages all over the table change during each transfer, so the donor sends some that are newer than its start.
    let page_count = server.psql("SELECT pg_relation_size('t') / 8192");
    let change_sql = format!(
        "WITH changed AS (UPDATE t SET h = h + 1000000 WHERE ctid = ANY (ARRAY(
            SELECT format('(%s,1)', floor(random() * {page_count}))::tid FROM generate_series(1, 20))) RETURNING 1)
        SELECT count(*) FROM changed"
    );
    let change_count = std::cell::Cell::new(0);
    for binary in [&new, &old] {
        // These nodes have the full segments. The first of them only has peers of the other release.
        for node in [1, 3, 5] {
            let name = format!("node-{node}");
            members::kill_with_sigkill(&dir, &name);
            fs::remove_dir_all(dir.join(name)).expect("removed");
            // Simulate a node on a separate machine that has not been upgraded yet.
            fs::write(dir.join("REDOUBT_VERSION"), format!("{} processes\n", storage_format(&old)))
                .expect("written");
            restarted.push(members::MemberProcess::run_binary(
                binary,
                &dir,
                &["start", "--processes", "--node", &node.to_string()],
            ));
            wait("the node has its pages", || {
                let changed: u64 = server.psql(&change_sql).parse().expect("a count");
                change_count.update(|count| count + changed);
                has_counted(node, "peer_images")
                    && members::is_caught_up(&members::cluster_status(&dir), node)
            });
        }
        assert_eq!(server.psql(DIGEST_QUERY), expected);
        assert_eq!(server.psql("SELECT sum(h / 1000000) FROM t"), change_count.get().to_string());
        assert!(change_count.get() > 0);
    }
}
