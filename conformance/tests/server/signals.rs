//! Tests signals that arrive during startup.

use redoubt_conformance::{Server, members, scratch_dir, unused_port_range};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// A server whose first start is paused after it has read its settings and populated its directory.
struct StartingServer {
    child: Child,
    dir: PathBuf,
    port: u16,
    /// Startup continues when this file is removed.
    pause_file: PathBuf,
}

impl StartingServer {
    fn new(arguments: &[&str]) -> Self {
        Self::start_with_log_file(arguments, "data.log")
    }

    fn start_with_log_file(arguments: &[&str], log: &str) -> Self {
        let (steps, port) = (scratch_dir("signals"), unused_port_range(6));
        let (dir, pause_file) = (steps.join("data"), steps.join("waiting"));
        fs::write(steps.join("directory-filled"), "").expect("written");
        let mut command = Server::command(&dir, port, arguments);
        command.arg("--copies=1").env("REDOUBT_TEST_STEPS", &steps);
        command.stderr(fs::File::create(steps.join(log)).expect("a log file"));
        let mut starting = Self { child: command.spawn().expect("the binary starts"), dir, port, pause_file };
        starting.wait_until("the start waits", |starting| starting.pause_file.exists());
        starting
    }

    fn signal(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.child.id().to_string()]).status();
        assert!(sent.expect("kill runs").success());
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        while !condition(self) {
            // The condition may have become true just before the process exited.
            let may_get_there = self.child.try_wait().expect("a child").is_none() || condition(self);
            assert!(
                may_get_there && begun.elapsed() < Duration::from_secs(120),
                "never: {what}\n{}",
                Server::read_log(&self.dir)
            );
            std::thread::park_timeout(Duration::from_millis(20));
        }
    }

    fn work_mem(&self) -> String {
        let address = format!("postgres://postgres@127.0.0.1:{}/postgres?connect_timeout=10", self.port);
        let output = Command::new("psql").args(["-XAt", "-c", "SHOW work_mem", &address]).output();
        String::from_utf8_lossy(&output.expect("psql runs").stdout).trim().into()
    }
}

impl Drop for StartingServer {
    fn drop(&mut self) {
        let _absent = fs::remove_file(&self.pause_file);
        let _has_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[test]
fn a_reload_during_the_start_takes_effect_afterwards() {
    for (arguments, others) in [
        (&[][..], &[][..]),
        (&["--processes"][..], &["node-1"][..]),
        (&["--processes", "--readers=1", "-credoubt.writer_lease_ms=60s"][..], &["node-1", "instance-1"][..]),
    ] {
        let mut server = StartingServer::new(arguments);
        fs::write(server.dir.join("postgresql.conf"), "work_mem = 7MB\n").expect("written");
        server.signal("-HUP");
        others.iter().for_each(|member| members::send_signal(&server.dir, member, "-HUP"));
        fs::remove_file(&server.pause_file).expect("removed");
        server.wait_until("the reload", |server| {
            Server::read_log(&server.dir).contains("reloaded the configuration") && server.work_mem() == "7MB"
        });
        let log = Server::read_log(&server.dir);
        assert!(!log.contains("has ended"), "{log}");
    }
}

/// Checks that the server keeps running when it cannot write its log. This happens when its terminal is closed: after
/// the SIGHUP, every write to the log fails.
#[test]
fn a_server_runs_although_its_log_cannot_be_written() {
    let mut server = StartingServer::start_with_log_file(&[], "/dev/full");
    fs::write(server.dir.join("postgresql.conf"), "work_mem = 7MB\n").expect("written");
    server.signal("-HUP");
    fs::remove_file(&server.pause_file).expect("removed");
    server.wait_until("the reload", |server| server.work_mem() == "7MB");
    server.signal("-TERM");
    assert_eq!(server.child.wait().expect("it ends").code(), Some(0));
}

#[test]
fn a_stop_during_the_start_succeeds() {
    for signal in ["-TERM", "-INT"] {
        let mut server = StartingServer::new(&[]);
        server.signal(signal);
        assert_eq!(server.child.wait().expect("it ends").code(), Some(0), "{signal}");
    }
}

#[test]
fn a_supervisor_exits_when_its_writer_is_stopped_during_cluster_creation() {
    for (arguments, writer) in
        [(&["--processes"][..], "writer"), (&["--processes", "--readers=1"][..], "instance-1")]
    {
        let mut server = StartingServer::new(arguments);
        members::send_signal(&server.dir, writer, "-TERM");
        server.wait_until("the stop", |server| {
            Server::read_log(&server.dir).contains("was stopped while the cluster")
        });
        assert_eq!(server.child.wait().expect("it ends").code(), Some(0), "{writer}");
    }
}

#[test]
fn a_supervisor_survives_the_exit_of_a_writer_that_it_never_saw_ready() {
    let mut server = StartingServer::new(&["--processes"]);
    server.signal("-STOP");
    members::wait_until_stopped(&server.child.id().to_string());
    fs::remove_file(&server.pause_file).expect("removed");
    server.wait_until("the writer serves", |server| !server.work_mem().is_empty());
    let writer = members::member_pid(&server.dir, "writer");
    members::send_signal(&server.dir, "writer", "-TERM");
    let is_zombie =
        || fs::read_to_string(format!("/proc/{writer}/stat")).is_ok_and(|stat| stat.contains(") Z "));
    server.wait_until("the writer ends", |_| is_zombie());
    server.signal("-CONT");
    server.wait_until("the supervisor notices", |server| {
        Server::read_log(&server.dir).contains("writer has ended")
    });

    members::kill_with_sigkill(&server.dir, "node-1");
    server.wait_until("the node is restarted", |server| {
        Server::read_log(&server.dir).matches("node-1: ").count() >= 2
    });
    server.signal("-TERM");
    assert_eq!(server.child.wait().expect("it ends").code(), Some(0));
}
