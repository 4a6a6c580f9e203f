//! A test cluster of joined members and its etcd, all on the loopback interface. Members are named after their
//! directories: `n1` is node 1, and `i2` is instance 2.

use crate::{Client, MACHINE_LOCK, loopback_address, reserve_ports, wait};
use redoubt_conformance::{ShiftedClock, etcd_path, redoubt_binary, scratch_dir};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::RwLockReadGuard;

pub const NODE_NAMES: &str = "n1 n2 n3 n4 n5 n6";
const INSTANCE_SETTINGS: &str = "-cunix_socket_directories= -cshared_buffers=8MB -credoubt.file_cache_size=0";

pub struct LoopbackCluster {
    pub root_dir: PathBuf,
    pub environment: BTreeMap<&'static str, String>,
    /// Whether etcd uses TLS. It then reads `ca.pem`, `etcd.pem` and `etcd.key` from `home`, and requires client
    /// certificates.
    pub has_tls: bool,
    /// The nodes' zones, one letter each, assigned cyclically.
    pub zones: &'static str,
    /// Extra command-line arguments for the cluster members that are started from now on.
    pub extra_arguments: String,
    pub clock: Option<ShiftedClock>,
    processes: BTreeMap<String, Child>,
    first_port: u16,
    _port_reservation: TcpListener,
    _machine_lock: RwLockReadGuard<'static, ()>,
}

impl LoopbackCluster {
    pub fn new() -> Self {
        let (_machine_lock, (first_port, _port_reservation)) =
            (MACHINE_LOCK.read().expect("no panic"), reserve_ports());
        let (environment, processes) = Default::default();
        Self {
            root_dir: scratch_dir("site"),
            environment,
            has_tls: false,
            zones: "aabbcc",
            extra_arguments: String::new(),
            clock: None,
            processes,
            first_port,
            _port_reservation,
            _machine_lock,
        }
    }

    /// Starts etcd and initializes the cluster, without starting any member.
    pub fn new_initialized() -> Self {
        let mut site = Self::new();
        site.start("etcd");
        site.init_cluster(site.etcd_port());
        site
    }

    pub fn init_cluster(&mut self, port: u16) {
        let token = self
            .run(&format!("cluster init --segment-pages 1024 --metadata etcd://{}", loopback_address(port)));
        self.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    }

    pub fn etcd_port(&self) -> u16 {
        self.first_port
    }

    /// Returns the port of an instance's cluster address. The port of the instance's Data API is this port plus five.
    pub fn port(&self, instance: u16) -> u16 {
        self.first_port + 6 * instance
    }

    fn etcd_url(&self) -> String {
        format!("{}://{}", if self.has_tls { "https" } else { "http" }, loopback_address(self.etcd_port()))
    }

    /// Starts the named members. Waits until each one serves or, for an instance, until it has joined.
    pub fn start(&mut self, names: &str) {
        for name in names.split(' ') {
            let (id, url) = (name[1..].parse::<u16>().unwrap_or(0), self.etcd_url());
            let (program, words) = match &name[..1] {
                "n" => {
                    let zone = self.zones.chars().cycle().nth(usize::from(id - 1)).expect("a zone");
                    (
                        redoubt_binary(),
                        format!("node -D {name} --zone {zone} -credoubt.shards=1 {}", self.extra_arguments),
                    )
                }
                "i" => {
                    let ports = format!("-p {} -credoubt.data_api_port={}", self.port(id), self.port(id) + 5);
                    (
                        redoubt_binary(),
                        format!("start -D {name} {ports} {INSTANCE_SETTINGS} {}", self.extra_arguments),
                    )
                }
                _ => {
                    let tls = "--cert-file etcd.pem --key-file etcd.key --trusted-ca-file ca.pem --client-cert-auth";
                    let (tls, peer) =
                        (if self.has_tls { tls } else { "" }, loopback_address(self.first_port + 1));
                    let words = format!(
                        "--data-dir etcd --listen-client-urls {url} --advertise-client-urls {url} {tls} --bcrypt-cost 4
                         --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer}
                         --initial-cluster default=http://{peer} --heartbeat-interval 20 --election-timeout 200"
                    );
                    (etcd_path(), words)
                }
            };
            let starts = |site: &Self| site.read_log(name).matches("storage node is ready").count();
            let before = starts(self);
            let log =
                File::options().create(true).append(true).open(self.root_dir.join(format!("{name}.log")));
            let child = self.command(program, &words).stderr(log.expect("a log")).process_group(0).spawn();
            self.processes.insert(name.into(), child.expect("it starts"));
            wait(name, || match name {
                "etcd" => self.etcd_request("cluster/member/list", "{}").is_ok(),
                _ if name.starts_with('n') => starts(self) > before,
                _ => self.root_dir.join(name).join("REDOUBT_VERSION").exists(),
            });
        }
    }

    pub fn stop(&mut self, names: &str) {
        for name in names.split(' ') {
            self.begin_stop(name);
            self.wait_for_exit(name);
        }
    }

    pub fn begin_stop(&self, name: &str) {
        self.run_shell(&format!("kill {}", self.processes[name].id())).expect("signalled");
    }

    /// Kills a member with all its processes.
    pub fn kill(&mut self, name: &str) {
        self.run_shell(&format!("kill -9 -- -{}", self.processes[name].id())).expect("signalled");
        self.wait_for_exit(name);
    }

    pub fn wait_for_exit(&mut self, name: &str) {
        let child = self.processes.get_mut(name).expect("it was started");
        wait("a member ends", || child.try_wait().expect("it is a child").is_some());
        self.processes.remove(name);
    }

    pub fn command(&self, program: PathBuf, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split_whitespace()).envs(&self.environment).current_dir(&self.root_dir);
        if let Some(clock) = &self.clock {
            clock.apply_to(&mut command);
        }
        command
    }

    /// Runs a `redoubt` command, and returns its output or its error message.
    pub fn run(&self, words: &str) -> Result<String, String> {
        command_output(&mut self.command(redoubt_binary(), words))
    }

    pub fn run_shell(&self, line: &str) -> Result<String, String> {
        command_output(self.command("bash".into(), "-c").arg(line))
    }

    pub fn etcd_request(&self, method: &str, request: &str) -> Result<String, String> {
        let tls = if self.has_tls { "--cacert ca.pem --cert client.pem --key client.key" } else { "" };
        self.run_shell(&format!(
            "curl -sSf --noproxy '*' {tls} {}/v3/{method} -d '{request}'",
            self.etcd_url()
        ))
    }

    pub fn try_sql(&self, instance: u16, sql: &str) -> Result<String, String> {
        Client::connect_at(loopback_address(self.port(instance)), "postgres")?.try_run(sql)
    }

    /// Runs SQL through instance 1, retrying until it succeeds.
    #[track_caller]
    pub fn run_sql(&self, sql: &str) -> String {
        let mut rows = String::new();
        wait(sql, || self.try_sql(1, sql).map(|found| rows = found).is_ok());
        rows
    }

    pub fn read_log(&self, name: &str) -> String {
        fs::read_to_string(self.root_dir.join(format!("{name}.log"))).unwrap_or_default()
    }
}

impl Drop for LoopbackCluster {
    fn drop(&mut self) {
        for (name, mut child) in std::mem::take(&mut self.processes) {
            let _ended = (self.run_shell(&format!("kill -9 -- -{}", child.id())), child.wait());
            assert!(
                std::thread::panicking() || !self.read_log(&name).contains("panicked"),
                "{}",
                self.read_log(&name)
            );
        }
        if std::thread::panicking() {
            eprintln!("{}", self.read_log("i1"));
        } else {
            let _still_written = fs::remove_dir_all(&self.root_dir);
        }
    }
}

fn command_output(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("it starts");
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[track_caller]
pub fn assert_fails_with(outcome: Result<String, String>, reason: &str) {
    assert!(
        outcome.as_ref().is_err_and(|error| error.contains(reason)),
        "expected \"{reason}\": {outcome:?}"
    );
}
