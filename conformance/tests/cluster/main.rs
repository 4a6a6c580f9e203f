//! Tests a writer and readers on one volume: the data that readers see, failover, and the cluster's addresses.

mod addresses;
mod archive;
mod aurora_drivers;
mod commit_timestamps;
mod configuration;
mod connection_limits;
mod ddl_guarantees;
mod distributed_queries;
mod extensions;
mod failover;
mod health;
mod held_readers;
mod histories;
mod horizons;
mod import;
mod index_maintenance;
mod long_repairs;
mod machines;
mod maintenance;
mod migrations;
mod moved_sessions;
mod network;
mod online_rewrite;
mod outdated_copies;
mod patching;
mod pgbench;
mod pgbouncer;
mod procedure_commits;
mod readers;
mod regression;
mod releases;
mod replication;
mod replication_18;
mod returning;
mod routers;
mod row_queues;
mod serverless;
mod space;
mod supervision;
mod toast_vacuum;
mod two_phase;
mod warm_readers;
mod without_quorum;

use redoubt_conformance::raw_client::{Message, RawClient, encode_startup};
use redoubt_conformance::{Server, members, redoubt_binary, scratch_dir};
use serde_json::Value;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

/// The number of ports per test cluster: those that the cluster listens on, those that tests use for endpoints and
/// metrics, and one that is bound to reserve the range.
const PORTS_PER_CLUSTER: u16 = 60;

/// A lock that lets one test run alone. Tests hold this lock for reading. The three-machine test with etcd holds it for
/// writing, to have all CPUs to itself.
static MACHINE_LOCK: RwLock<()> = RwLock::new(());

#[track_caller]
fn wait(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(90), "not in time: {what}");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

fn loopback_address(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

struct Cluster {
    server: Server,
    reader_count: usize,
    _port_reservation: TcpListener,
    _machine_lock: RwLockReadGuard<'static, ()>,
}

/// Reserves a range of consecutive ports below the kernel's ephemeral ports.
fn reserve_ports() -> (u16, TcpListener) {
    let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok();
    let reserve = |first: u16| {
        let reserved = bind(first + PORTS_PER_CLUSTER - 1)?;
        (first..first + PORTS_PER_CLUSTER - 1).all(|port| bind(port).is_some()).then_some((first, reserved))
    };
    (20_000..30_000).step_by(PORTS_PER_CLUSTER.into()).find_map(reserve).expect("free ports")
}

impl Cluster {
    fn start(readers: usize, settings: &[&str]) -> Self {
        Self::start_with(readers, |_| settings.iter().map(|setting| format!("-c{setting}")).collect())
    }

    /// Starts a cluster. Unless the test overrides them, the timeouts are so long that no member is evicted for being
    /// slow.
    fn start_with(readers: usize, arguments: impl FnOnce(u16) -> Vec<String>) -> Self {
        Self::start_at(&redoubt_binary(), scratch_dir("cluster").join("data"), readers, arguments)
    }

    fn start_at(
        binary: &Path,
        dir: PathBuf,
        reader_count: usize,
        arguments: impl FnOnce(u16) -> Vec<String>,
    ) -> Self {
        let _machine_lock = MACHINE_LOCK.read().expect("no panic");
        let ((port, _port_reservation), mut command) = (reserve_ports(), Command::new(binary));
        command.args(
            Server::command(&dir, port, &["--processes", "--readers", &reader_count.to_string()]).get_args(),
        );
        command.args([
            "-credoubt.writer_lease_ms=60s",
            "-credoubt.reader_timeout_s=120",
            "-credoubt.switchover_wait_ms=60s",
        ]);
        command.args(arguments(port));
        let cluster = Self {
            server: Server::start_from_command(command, &dir, port),
            reader_count,
            _port_reservation,
            _machine_lock,
        };
        cluster.wait_for_readers();
        cluster
    }

    fn connect_writer(&self) -> Client {
        Client::connect(self.server.port)
    }

    /// Opens a session at the reader address. Each of its transactions sees every commit made before it began.
    fn connect_reader(&self) -> Client {
        Client::connect(self.server.port + 1).with_setup_sql("SET redoubt.read_consistency = session")
    }

    fn connect_instance(&self, id: u16) -> Client {
        Client::connect(self.server.port + 1 + id)
    }

    fn instances_with_role(&self, role: &str) -> Vec<Value> {
        let status = members::cluster_status(&self.server.dir);
        status["instances"]
            .as_array()
            .expect("a list")
            .iter()
            .filter(|instance| instance["role"] == role)
            .cloned()
            .collect()
    }

    fn wait_for_readers(&self) {
        let streams =
            "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND usename IS NULL";
        wait("all readers follow", || self.server.try_psql(streams) == Ok(self.reader_count.to_string()));
    }

    fn kill(&self, member: &str) {
        members::kill_with_sigkill(&self.server.dir, member);
    }

    /// Suspends the process of a cluster member until the returned guard is dropped.
    fn pause(&self, member: &str) -> PauseGuard {
        let paused = PauseGuard(members::member_pid(&self.server.dir, member));
        members::send_signal(&self.server.dir, member, "-STOP");
        paused
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(redoubt_binary());
        command.args(words.split(' ')).arg("-D").arg(&self.server.dir);
        command
    }

    /// Returns the output of `redoubt WORDS -D DIR`, without the lines about moved or ended sessions.
    fn run(&self, words: &str) -> String {
        Vec::from_iter(self.run_and_capture_output(words).lines().filter(|line| !line.starts_with("session")))
            .join("\n")
    }

    fn run_and_capture_output(&self, words: &str) -> String {
        let output = self.command(words).output().expect("the binary starts");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ended = Command::new("kill").arg(self.server.pid().to_string()).status();
        if std::thread::panicking() {
            return eprintln!("{}", self.server.log_tail());
        }
        wait("it stops", || !members::is_running(self.server.pid()));
        let log = Server::read_log(&self.server.dir);
        assert!(
            !["panicked", "did not stop in time", "cannot be applied"].iter().any(|bad| log.contains(bad)),
            "{log}"
        );
        std::fs::remove_dir_all(&self.server.dir).expect("removed");
    }
}

struct PauseGuard(String);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        let _ended = Command::new("kill").args(["-CONT", &self.0]).status();
    }
}

struct Client {
    raw: RawClient,
    cancel_key: Vec<u8>,
}

impl Client {
    fn connect(port: u16) -> Self {
        Self::connect_at(loopback_address(port), "postgres").expect("a session")
    }

    fn connect_at(address: SocketAddr, database: &str) -> Result<Self, String> {
        let mut raw = RawClient::from_stream(TcpStream::connect(address).map_err(|_| "closed")?);
        raw.send_bytes(&encode_startup(format!("user\0postgres\0database\0{database}\0\0").as_bytes()));
        let greeting = raw.read_until_ready();
        response_text(&greeting)?;
        Ok(Self {
            raw,
            cancel_key: greeting.into_iter().find(|message| message.kind == b'K').expect("a key").body,
        })
    }

    fn send_query(&mut self, sql: &str) {
        self.raw.send(b'Q', &[sql.as_bytes(), b"\0"].concat());
    }

    fn read_result(&mut self) -> Result<String, String> {
        response_text(&self.raw.read_until_ready())
    }

    fn try_run(&mut self, sql: &str) -> Result<String, String> {
        self.send_query(sql);
        self.read_result()
    }

    #[track_caller]
    fn run(&mut self, sql: &str) -> String {
        self.try_run(sql).expect(sql)
    }

    #[track_caller]
    fn with_setup_sql(mut self, sql: &str) -> Self {
        self.run(sql);
        self
    }

    /// Runs SQL and asserts that its rows, or its error, equal `expect`.
    #[track_caller]
    fn assert_result(&mut self, sql: &str, expect: &str) {
        assert_eq!(self.try_run(sql).unwrap_or_else(|error| error), expect, "{sql}");
    }
}

/// Returns a response's rows as `psql -At` prints them. The error is the SQLSTATE and message, or `closed`.
fn response_text(messages: &[Message]) -> Result<String, String> {
    if let Some(error) = messages.iter().find(|message| message.kind == b'E') {
        return Err(error.error_text());
    }
    messages.last().filter(|message| message.kind == b'Z').ok_or("closed")?;
    let rows = messages.iter().filter(|message| message.kind == b'D').map(|row| {
        row.row_values()
            .iter()
            .map(|value| String::from_utf8_lossy(value.unwrap_or_default()))
            .collect::<Vec<_>>()
            .join("|")
    });
    Ok(rows.collect::<Vec<_>>().join("\n"))
}

const INSTANCE_AND_ROLE_QUERY: &str = "SELECT aurora_db_instance_identifier(), pg_is_in_recovery()";
