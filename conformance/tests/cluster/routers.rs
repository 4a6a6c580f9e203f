//! Tests two routers that run as processes on the loopback interface, with one etcd.

use crate::maintenance::{install_binary, process_runs_binary, upgrade_under_load};
use crate::network::command_output;
use crate::{Client, INSTANCE_AND_ROLE_QUERY, PauseGuard, loopback_address, reserve_ports, wait};
use redoubt_conformance::{etcd_path, members, redoubt_binary, scratch_dir};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

const CREATE_TABLE_SQL: &str = "CREATE TABLE t AS SELECT generate_series(1, 2000) n";
const LONG_TIMEOUT_SETTINGS: &str =
    "-credoubt.writer_lease_ms=60s -credoubt.reader_timeout_s=120 -credoubt.switchover_wait_ms=60s";

struct Machines {
    home: PathBuf,
    first_port: u16,
    _port_reservation: TcpListener,
    join_token: String,
    processes: BTreeMap<String, Child>,
}

impl Machines {
    /// Starts the cluster: first the writer, then the nodes, and etcd last. The second machine has the reader.
    fn start(settings: &str) -> Self {
        Self::start_from_binary(&redoubt_binary(), settings)
    }

    fn start_from_binary(binary: &Path, settings: &str) -> Self {
        let ((first_port, _port_reservation), home) = (reserve_ports(), scratch_dir("routers"));
        install_binary(binary, &home.join("redoubt"));
        let mut all = Self {
            home,
            first_port,
            _port_reservation,
            join_token: String::new(),
            processes: BTreeMap::new(),
        };
        all.start_etcd();
        let init = format!("cluster init --metadata etcd://{}", loopback_address(first_port));
        wait("etcd serves", || all.run(&init).map(|token| all.join_token = token).is_ok());
        all.kill("etcd");
        all.start_instance(1, settings);
        for (id, zone) in (1..).zip("aabbcc".chars()) {
            all.spawn(
                &format!("n{id}"),
                all.command(&format!("node -D n{id} --zone {zone} -credoubt.shards=1")),
            );
        }
        wait("all wait", || {
            all.processes.keys().all(|name| all.read_log(name).contains("waiting for the metadata store"))
        });
        all.start_etcd();
        wait("there is a writer", || Client::connect_at(loopback_address(all.port(1)), "postgres").is_ok());
        all.start_instance(2, settings);
        all.wait_for_instance_and_role(all.port(1) + 1, "instance-2|t");
        all
    }

    fn port(&self, id: u16) -> u16 {
        self.first_port + 5 * id
    }

    fn wait_for_instance_and_role(&self, port: u16, who: &str) {
        wait(who, || {
            Client::connect_at(loopback_address(port), "postgres")
                .and_then(|mut to| to.try_run(INSTANCE_AND_ROLE_QUERY))
                .as_deref()
                == Ok(who)
        });
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(self.home.join("redoubt"));
        command.args(words.split_whitespace()).current_dir(&self.home).env("REDOUBT_JOIN", &self.join_token);
        command
    }

    fn run(&self, words: &str) -> Result<String, String> {
        command_output(&mut self.command(words))
    }

    fn spawn(&mut self, name: &str, mut command: Command) {
        let log = File::options().create(true).append(true).open(self.home.join(format!("{name}.log")));
        let child = command.current_dir(&self.home).stderr(log.expect("a log")).spawn();
        self.processes.insert(name.into(), child.expect("it starts"));
    }

    fn start_etcd(&mut self) {
        let [clients, peers] =
            [0, 1].map(|offset| format!("http://{}", loopback_address(self.first_port + offset)));
        let words = format!(
            "--listen-client-urls {clients} --advertise-client-urls {clients} --listen-peer-urls {peers}
             --initial-advertise-peer-urls {peers} --initial-cluster default={peers} --heartbeat-interval 20 --election-timeout 100"
        );
        let mut command = Command::new(etcd_path());
        command.args(words.split_whitespace());
        self.spawn("etcd", command);
    }

    fn start_instance(&mut self, id: u16, settings: &str) {
        let small = "-cunix_socket_directories= -credoubt.file_cache_size=0";
        let words = format!("start -D i{id} -p {} {small} {LONG_TIMEOUT_SETTINGS} {settings}", self.port(id));
        self.spawn(&format!("i{id}"), self.command(&words));
    }

    fn kill(&mut self, name: &str) {
        let _ended = self.processes.remove(name).map(|mut child| child.kill().and_then(|()| child.wait()));
    }

    fn pause(&self, name: &str) -> PauseGuard {
        let paused = PauseGuard(self.processes[name].id().to_string());
        command_output(Command::new("kill").args(["-STOP", &paused.0])).expect("stopped");
        members::wait_until_stopped(&paused.0);
        paused
    }

    fn read_log(&self, name: &str) -> String {
        fs::read_to_string(self.home.join(format!("{name}.log"))).unwrap_or_default()
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        Vec::from_iter(self.processes.keys().cloned()).iter().for_each(|name| self.kill(name));
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.read_log("i1"), self.read_log("i2"));
        }
        let _absent = fs::remove_file(self.home.join("redoubt"));
    }
}

fn delete_and_wait_for_vacuum(writer: &mut Client) {
    writer.run("DELETE FROM t");
    wait("the rows go", || writer.run("VACUUM t") + &writer.run("SELECT pg_relation_size('t')") == "0");
}

/// Whether a connection accepted on `port` has a TCP keepalive timer of at most `seconds`.
fn has_keepalive(port: u16, seconds: u64) -> bool {
    fs::read_to_string("/proc/thread-self/net/tcp").expect("read").lines().any(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let ticks = fields[5].strip_prefix("02:").and_then(|ticks| u64::from_str_radix(ticks, 16).ok());
        fields[1].ends_with(&format!(":{port:04X}")) && ticks.is_some_and(|ticks| ticks <= seconds * 100)
    })
}

#[test]
fn a_reader_is_evicted_while_etcd_is_down() {
    let mut all = Machines::start("-ctcp_keepalives_idle=50");
    let _carried = Client::connect(all.port(2)).with_setup_sql(CREATE_TABLE_SQL);
    wait("the carried connection has its timer", || has_keepalive(all.port(2), 50));
    all.kill("etcd");
    assert!(all.run("ctl failover -D i2").is_err_and(|error| error.contains("the metadata store failed")));
    members::kill_with_sigkill(&all.home.join("i2"), "instance-2");
    all.kill("i2");
    let mut writer = Client::connect(all.port(1));
    delete_and_wait_for_vacuum(&mut writer);
    let position =
        |name: &str| members::cluster_status(&all.home.join("i1"))["writer"][name].as_u64().expect("an LSN");
    let vdl = position("vdl");
    wait("the log is let go", || position("read_floor") >= vdl);
    all.start_instance(2, "");
    all.start_etcd();
    all.wait_for_instance_and_role(all.port(1) + 1, "instance-2|t");
    writer.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-1|f");
}

#[test]
fn a_reader_evicted_while_paused_does_not_keep_its_snapshots() {
    // The archiver makes the nodes retain the records that the reader has missed.
    let lazy_archive =
        "-carchive_mode=on -credoubt.archive_location=../archive -credoubt.archive_interval_ms=60s";
    let mut all =
        Machines::start(&format!("-credoubt.writer_lease_ms=4s -credoubt.reader_timeout_s=5 {lazy_archive}"));
    let mut writer = Client::connect(all.port(1))
        .with_setup_sql("SET synchronous_commit = remote_apply")
        .with_setup_sql(CREATE_TABLE_SQL);
    let mut old =
        Client::connect(all.port(2) + 2).with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t");
    let paused = all.pause("i2");
    delete_and_wait_for_vacuum(&mut writer);
    all.kill("i1");
    drop(paused);
    all.wait_for_instance_and_role(all.port(2), "instance-2|f");
    old.assert_result("SELECT count(*) FROM t", "72000 snapshot too old");
    Client::connect(all.port(2)).assert_result("SELECT count(*) FROM t", "0");
}

#[test]
fn all_machines_are_upgraded_from_a_node_directory() {
    check_upgrade(Machines::start(""));
}

#[test]
fn all_machines_are_upgraded_from_the_last_release() {
    let Some(old) = crate::releases::last_release_binary() else { return };
    check_upgrade(Machines::start_from_binary(&old, ""));
}

#[test]
fn encrypted_sessions_move_between_machines() {
    let certificates = crate::patching::Certificates::new();
    let all = Machines::start(&certificates.settings().join(" "));
    let run = |words, reader| {
        let said = all.command(words).output().expect("it starts");
        assert!(
            said.status.success() && String::from_utf8_lossy(&said.stderr).contains("5 moved, 0 ended"),
            "{said:?}"
        );
        for id in [1, 2] {
            all.wait_for_instance_and_role(all.port(id) + 1, reader);
        }
    };
    let (there, back) =
        (|| run("ctl failover -D i1", "instance-1|t"), || run("ctl failover -D n1", "instance-2|t"));
    let upgrade = || run("ctl upgrade -D n2", "instance-1|t");
    certificates.check_under_load(all.port(2), "", &[&there, &back, &there, &back, &upgrade]);
}

fn check_upgrade(mut all: Machines) {
    let binary = all.home.join("redoubt");
    install_binary(&redoubt_binary(), &binary);
    let settings = all.home.join("n3/postgresql.local.conf");
    fs::write(&settings, "work_mem = plenty").expect("written");
    assert!(all.run("ctl upgrade -D i2").is_err_and(|error| error.contains("it could not start again")));
    fs::remove_file(settings).expect("removed");
    upgrade_under_load(all.port(2), all.port(1) + 1, || {
        all.run("ctl upgrade -D n2").unwrap_or_else(|error| error)
    });
    let started =
        all.processes.iter().filter(|(name, _)| *name != "etcd").map(|(_, child)| child.id().to_string());
    let instances =
        [1, 2].map(|id| members::member_pid(&all.home.join(format!("i{id}")), &format!("instance-{id}")));
    started.chain(instances).for_each(|pid| assert!(process_runs_binary(&pid, &binary)));
    Client::connect(all.port(1)).assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    for (dir, is_here) in [("i1", false), ("i2", true), ("n1", false)] {
        wait("only the writer's directory shows it as its own", || {
            let status = members::cluster_status(&all.home.join(dir));
            status["writer"].is_object() == is_here && status["remote_writer"].is_object() != is_here
        });
    }
    assert_eq!(all.run("ctl failover -D n1").as_deref(), Ok("instance-1 is the writer"));
    // An error's class is preserved across both a machine and a router.
    for (option, code) in [("", 1), ("--detailed-exit-codes", 10)] {
        let refused =
            all.command(&format!("{option} ctl failover --to 9 -D n1")).output().expect("it starts");
        assert_eq!(refused.status.code(), Some(code), "{refused:?}");
    }
    command_output(Command::new("kill").arg(all.processes["i2"].id().to_string())).expect("signalled");
    all.processes.get_mut("i2").expect("it was started").wait().expect("it ends");
    wait("it is missed", || members::cluster_status(&all.home.join("i1"))["instances"][1].is_null());
    let said = all.run("ctl upgrade -D i2").expect("upgraded from a stopped instance's directory");
    assert!(said.contains("instance-2 does not answer") && said.contains("all other members run"), "{said}");
}
