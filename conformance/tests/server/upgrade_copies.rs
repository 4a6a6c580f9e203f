//! Tests that snapshots, clones and standbys created by an earlier release (`upgrade/make-copies`) open with all their
//! data.

use crate::caches::wait_until;
use crate::upgrade::{kill_while_starting, unpack_old_directory};
use redoubt_conformance::{Server, redoubt_binary, unused_port};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const FIXTURES: [&str; 2] = ["format-3-copies", "format-3-encrypted-copies"];

/// An unpacked fixture: the directories `data`, `clone` and `standby`, and their `key` if they are encrypted.
struct CopiesFixture(PathBuf);

impl CopiesFixture {
    fn from_fixture(fixture: &str) -> CopiesFixture {
        CopiesFixture(unpack_old_directory(fixture).parent().expect("a scratch directory").into())
    }

    fn with_key_file(&self, mut command: Command) -> Command {
        command.envs(Some(("REDOUBT_KEY_FILE", self.0.join("key"))).filter(|(_, key)| key.exists()));
        command
    }

    fn start(&self, name: &str, arguments: &[&str]) -> Server {
        let (dir, port) = (self.0.join(name), unused_port());
        Server::start_from_command(self.with_key_file(Server::command(&dir, port, arguments)), &dir, port)
    }

    fn run_redoubt(&self, words: &str) {
        let mut command = self.with_key_file(Command::new(redoubt_binary()));
        let output = command.current_dir(&self.0).args(words.split(' ')).output().expect("the binary starts");
        assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Checks that all tables reflect exactly the given steps, a space-separated list of the names in the table `steps`.
#[track_caller]
fn check_applied_steps(server: &Server, steps: &str) {
    let all = "SELECT string_agg(name, ' ' ORDER BY name), (SELECT sum(n) FROM filler), (SELECT sum(n) FROM untouched)
               FROM steps";
    assert_eq!(server.psql(all), format!("{steps}|{}|50005000", 100 * steps.split(' ').count()));
}

fn run_step(server: &Server, name: &str) {
    server.psql(&format!("INSERT INTO steps VALUES ('{name}'); UPDATE filler SET n = n + 1"));
}

#[test]
fn snapshots_and_archives_from_old_releases_can_be_restored_and_cloned() {
    for copies in FIXTURES.map(CopiesFixture::from_fixture) {
        copies.run_redoubt("ctl backup verify -D data/archive");
        for (name, command, steps) in [
            ("a", "restore --from data/archive --snapshot kept -D", "snapshot"),
            ("b", "ctl clone -D data/archive --snapshot kept", "snapshot"),
            ("c", "ctl clone -D data/archive", "parent snapshot standby"),
        ] {
            copies.run_redoubt(&format!("{command} {name}"));
            check_applied_steps(&copies.start(name, &[]), steps);
        }
    }
}

#[test]
fn an_upgraded_cluster_keeps_archiving_and_can_backtrack_to_an_old_snapshot() {
    let copies = CopiesFixture::from_fixture(FIXTURES[0]);
    // The fixture's archive must not expire, however late this test runs.
    let settings = ["-c", "archive_mode=on", "-c", "redoubt.archive_retention=20000d"];
    let server = copies.start("data", &settings);
    run_step(&server, "upgraded");
    copies.run_redoubt("ctl clone new -D data");
    check_applied_steps(&copies.start("new", &[]), "parent snapshot standby upgraded");
    let folder = fs::read_to_string(server.dir.join("archive_location")).expect("it archives");
    let moved = server.dir.join(folder.trim());
    fs::write(copies.0.join("standby/primary_archive"), format!("{}\n", moved.display())).expect("written");
    let standby = copies.start("standby", &[]);
    wait_until("its standby follows", || {
        standby.try_psql("SELECT count(*) FROM steps").as_deref() == Ok("4")
    });
    check_applied_steps(&standby, "parent snapshot standby upgraded");
    standby.kill();
    copies.run_redoubt("backtrack --snapshot kept -D data");
    check_applied_steps(&server, "snapshot");
    copies.run_redoubt("ctl backup verify -D data");
}

#[test]
fn a_clone_is_migrated_despite_kills_and_then_detached() {
    for copies in FIXTURES.map(CopiesFixture::from_fixture) {
        let dir = copies.0.join("clone");
        kill_while_starting(|| copies.with_key_file(Server::command(&dir, unused_port(), &[])));
        let server = copies.start("clone", &[]);
        check_applied_steps(&server, "clone1 clone2 clone3 parent snapshot");
        run_step(&server, "upgraded");
        copies.run_redoubt("ctl detach -D clone");
        wait_until("the origin is gone", || !dir.join("origin").exists());
        server.kill();
        check_applied_steps(&copies.start("clone", &[]), "clone1 clone2 clone3 parent snapshot upgraded");
    }
}

#[test]
fn a_standby_from_an_old_release_serves_queries_and_can_be_promoted() {
    for copies in FIXTURES.map(CopiesFixture::from_fixture) {
        let server = copies.start("standby", &[]);
        let version = fs::read_to_string(copies.0.join("standby/REDOUBT_VERSION")).expect("a cluster");
        assert_eq!(version, "8\nembedded\n");
        wait_until("its own log is replayed", || server.psql("SELECT count(*) FROM steps") == "3");
        check_applied_steps(&server, "parent snapshot standby");
        copies.run_redoubt("ctl promote --allow-data-loss -D standby");
        run_step(&server, "upgraded");
        server.kill();
        check_applied_steps(&copies.start("standby", &[]), "parent snapshot standby upgraded");
    }
}
