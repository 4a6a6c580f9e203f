//! Tests maintenance operations on a running cluster: installing a new binary, pausing a reader, cloning and
//! backtracking.

use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, reserve_ports, wait};
use redoubt_conformance::{Server, members, redoubt_binary, scratch_dir};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

/// Replaces a binary as a package manager does. It uses another process, because a file cannot be executed while any
/// child of this process has it open for writing.
pub fn install_binary(from: &Path, to: &Path) {
    assert!(
        Command::new("cp").arg("--remove-destination").args([from, to]).status().expect("cp runs").success()
    );
}

pub fn process_runs_binary(pid: &str, binary: &Path) -> bool {
    let inode = |path: &Path| fs::metadata(path).expect("a file").ino();
    inode(format!("/proc/{pid}/exe").as_ref()) == inode(binary)
}

fn parent_pid(pid: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    status.lines().find_map(|line| line.strip_prefix("PPid:")).expect("a parent").trim().into()
}

/// Checks that no statement fails in a writing session or a reading session while `upgrade` runs. Returns the writing
/// session.
pub fn upgrade_under_load(writers: u16, readers: u16, upgrade: impl FnOnce() -> String) -> Client {
    let mut writer = Client::connect(writers)
        .with_setup_sql("CREATE TABLE t (n int); PREPARE put AS INSERT INTO t VALUES (1)");
    let reader = Client::connect(readers).with_setup_sql("SET redoubt.read_consistency = session");
    let (mut reader, is_done) =
        (reader.with_setup_sql("PREPARE rows AS SELECT count(*) FROM t"), AtomicBool::new(false));
    let said = std::thread::scope(|scope| {
        scope.spawn(|| {
            for rows in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                writer.run("EXECUTE put");
                reader.assert_result("EXECUTE rows", &rows.to_string());
            }
        });
        let said = upgrade();
        is_done.store(true, Ordering::Relaxed);
        said
    });
    assert!(said.contains("all members run redoubt"), "{said}");
    writer
}

#[test]
fn a_server_without_readers_is_upgraded_under_load() {
    for mode in
        [&[][..], &["--processes", "--segment-pages=1024"], &["--processes", "-credoubt.pause_after_s=600"]]
    {
        let (home, (port, _reserved)) = (scratch_dir("upgrade"), reserve_ports());
        let (binary, dir) = (home.join("redoubt"), home.join("data"));
        install_binary(&redoubt_binary(), &binary);
        let mut command = Command::new(&binary);
        command.args(Server::command(&dir, port, mode).get_args()).arg("-credoubt.switchover_wait_ms=60s");
        let server = Server::start_from_command(command, &dir, port);
        install_binary(&redoubt_binary(), &binary);
        let upgrade = || {
            let mut upgrade = Command::new(&binary);
            crate::network::command_output(upgrade.args(["ctl", "upgrade", "-D"]).arg(&dir))
                .unwrap_or_else(|error| error)
        };
        fs::write(dir.join("postgresql.conf"), "work_mem = plenty").expect("written");
        assert!(upgrade().contains("it could not start again"));
        fs::write(dir.join("postgresql.conf"), "").expect("written");
        upgrade_under_load(port, port, upgrade);
        assert!(process_runs_binary(&members::cluster_status(&dir)["writer"]["pid"].to_string(), &binary));
        assert!(
            mode.is_empty()
                || process_runs_binary(&parent_pid(&members::member_pid(&dir, "node-1")), &binary)
        );
        std::os::unix::net::UnixStream::connect(home.join(format!(".s.PGSQL.{port}")))
            .expect("it still listens");
        assert_eq!(server.stop(), Some(0));
        assert!(!Server::read_log(&dir).contains("did not stop in time"));
        fs::remove_dir_all(home).expect("removed");
    }
}

#[test]
fn the_binary_is_replaced_under_load() {
    let home = scratch_dir("upgrade");
    let (binary, other) = (home.join("redoubt"), home.join("other"));
    install_binary(&redoubt_binary(), &binary);
    let cluster =
        Cluster::start_at(&binary, home.join("data"), 1, |_| vec!["-crestart_after_crash=off".into()]);
    fs::write(&other, "#!/bin/sh\necho directory 99\n").expect("written");
    fs::set_permissions(&other, fs::Permissions::from_mode(0o755)).expect("changed");
    install_binary(&other, &binary);
    assert!(cluster.run("ctl upgrade").contains("the new binary has directory 99"));

    install_binary(&redoubt_binary(), &binary);
    let port = cluster.server.port;
    upgrade_under_load(port, port + 1, || cluster.run("ctl upgrade"))
        .assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    for member in (1..=6).map(|n| format!("node-{n}")).chain((1..=2).map(|n| format!("instance-{n}"))) {
        assert!(process_runs_binary(&members::member_pid(&cluster.server.dir, &member), &binary), "{member}");
    }
    assert!(process_runs_binary(&parent_pid(&members::member_pid(&cluster.server.dir, "node-1")), &binary));
    cluster.kill("instance-2");
    cluster.connect_writer().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-1|f");
    cluster.kill("node-3");
    assert!(cluster.run("ctl upgrade").contains("node-3 is not running"));
    fs::remove_file(binary).expect("removed");
}

#[test]
fn an_upgrade_killed_after_any_member_can_be_rerun() {
    let cluster = Cluster::start_with(1, |_| vec!["--copies=3".into()]);
    upgrade_under_load(cluster.server.port, cluster.server.port + 1, || {
        for members in 1..=5 {
            let mut upgrade =
                cluster.command("ctl upgrade").stdout(Stdio::piped()).spawn().expect("it starts");
            let said = BufReader::new(upgrade.stdout.as_mut().expect("piped")).lines().take(members).count();
            upgrade.kill().and_then(|()| upgrade.wait()).expect("it ends");
            if said < members {
                return format!("it has failed after {said} of {members} members");
            }
        }
        cluster.run("ctl upgrade")
    });
}

#[test]
fn replay_is_paused_and_resumed() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster.connect_writer().with_setup_sql("CREATE TABLE t AS SELECT 1 n");
    writer.assert_result("SELECT pg_wal_replay_pause()", "55000 recovery is not in progress");
    cluster.connect_reader().run("SELECT");
    let state = "SELECT pg_is_wal_replay_paused(), pg_get_wal_replay_pause_state()";
    let mut reader = cluster.connect_instance(2).with_setup_sql("SELECT pg_wal_replay_pause()");
    wait("it pauses", || reader.run(state) == "t|paused");
    writer.run("UPDATE t SET n = 2");
    writer.run("VACUUM t");
    let wait_for = format!("WAIT FOR LSN '{}'", writer.run("SELECT pg_current_wal_lsn()"));
    assert!(reader.try_run(&format!("{wait_for} TIMEOUT 300")).is_err());
    reader.assert_result("TABLE t", "1");
    reader.run(&format!("SELECT pg_wal_replay_resume(); {wait_for}"));
    reader.assert_result(&format!("{state}, n FROM t"), "f|not paused|2");
    reader.run("SELECT pg_wal_replay_pause()");
    writer.run("UPDATE t SET n = 3");
    cluster.kill("writer");
    cluster.connect_writer().assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}, n FROM t"), "instance-2|f|3");
}

#[test]
fn a_clone_with_readers_can_be_backtracked() {
    let (parent, dir) = (Cluster::start(1, &["archive_mode=on"]), scratch_dir("clone").join("data"));
    parent
        .connect_writer()
        .run("CREATE TABLE t AS SELECT generate_series(1, 2000) n; SELECT pg_switch_wal()");
    assert!(parent.run(&format!("ctl clone --processes {}", dir.display())).contains("cloned at"));
    drop(parent);
    let clone = Cluster::start_at(&redoubt_binary(), dir, 1, |_| vec!["-carchive_mode=on".into()]);
    let (mut reader, rows) = (clone.connect_reader(), "SELECT count(*) FROM t");
    reader.assert_result(rows, "2000");
    clone.connect_writer().run("SELECT pg_create_restore_point('p'); DELETE FROM t WHERE n > 1500");
    reader.assert_result(rows, "1500");
    assert_eq!(clone.run("ctl failover"), "instance-2 is the writer");
    clone.connect_writer().assert_result(&format!("DELETE FROM t WHERE n > 1000; {rows}"), "1000");
    assert!(clone.run("backtrack --name p").contains("pages backtracked"));
    clone.wait_for_readers();
    assert_eq!(clone.run("ctl detach"), "the volume has all of its pages");
    clone
        .connect_reader()
        .assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}, count(*) FROM t"), "instance-2|t|2000");
    // The reader fetches pages that the clone never wrote, after their origin has been removed.
    assert_eq!(clone.run("ctl failover"), "instance-2 is the writer");
    assert!(!Server::read_log(&clone.server.dir).contains("an inherited page cannot be read"));
}

#[test]
fn a_paused_primary_is_not_treated_as_stopped() {
    let primary = Cluster::start(
        0,
        &["archive_mode=on", "redoubt.archive_location=../archive", "redoubt.pause_after_s=1"],
    );
    let dir = primary.server.dir.with_file_name("standby");
    let run = |words: &[&str]| {
        Command::new(redoubt_binary()).args(words).arg("-D").arg(&dir).output().expect("it starts")
    };
    primary.connect_writer().run("SELECT pg_switch_wal()");
    run(&["restore", "--standby", "--from", primary.server.dir.to_str().expect("UTF-8")]);
    let standby =
        Server::start_with(&dir, redoubt_conformance::unused_port(), &["-credoubt.switchover_wait_ms=60s"]);
    let mut kept = Client::connect(standby.port).with_setup_sql("PREPARE one AS SELECT 1");
    assert!(run(&["ctl", "upgrade"]).status.success());
    kept.assert_result("EXECUTE one", "1");
    assert_eq!(run(&["--detailed-exit-codes", "ctl", "promote"]).status.code(), Some(15));
    wait("it pauses", || primary.instances_with_role("writer").is_empty());
    assert!(String::from_utf8_lossy(&run(&["ctl", "promote"]).stderr).contains("not been stopped"));
    let _keeps_it_awake = primary.connect_writer().with_setup_sql("CREATE TABLE t AS SELECT 1");
    drop(primary);
    assert!(run(&["ctl", "promote"]).status.success());
    assert_eq!(standby.psql("TABLE t"), "1");
}
