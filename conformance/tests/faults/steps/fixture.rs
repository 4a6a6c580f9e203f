//! The directories and servers for one test case. The directory that the operation under test changes is on a small
//! file system that the test can fill up. The others are not.

use crate::{TestFileSystem, wait_until};
use redoubt_conformance::members::is_running;
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port_range};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SETTINGS: &str = "-cshared_buffers=16MB -credoubt.file_cache_size=0 -credoubt.shards=1 -cautovacuum=off \
    -cwal_consistency_checking= -credoubt.archive_interval_ms=100";
const STEPS_ENV_VAR: &str = "REDOUBT_TEST_STEPS";
/// Creates an incompressible table with more pages than a backtrack writes at once.
const CREATE_TABLE_SQL: &str =
    "CREATE TABLE t AS SELECT n, string_agg(sha512((n * 99 + m)::text::bytea), '') bytes
    FROM generate_series(1, 5000) n, generate_series(1, 28) m GROUP BY n; CREATE UNIQUE INDEX ON t (n)";

/// The state that all cases share.
pub struct SharedSetup {
    pub disk: TestFileSystem,
    cluster_layout: &'static str,
    /// The directory of an archived cluster that was stopped cleanly.
    source_dir: PathBuf,
}

impl SharedSetup {
    pub fn new(disk: TestFileSystem, cluster_layout: &'static str) -> Self {
        let source_dir = scratch_dir("source").join("data");
        let server = start(&source_dir, &format!("{cluster_layout} --init-archive"), None);
        for sql in [
            "SELECT pg_switch_wal()",
            CREATE_TABLE_SQL,
            "SELECT pg_create_restore_point('p')",
            "DELETE FROM t WHERE n % 2 = 0",
        ] {
            server.psql(sql);
        }
        let backup = Command::new(redoubt_binary())
            .args(["ctl", "backup", "create", "--full", "-D"])
            .arg(&source_dir)
            .output();
        assert!(backup.expect("the binary starts").status.success());
        assert_eq!(server.stop(), Some(0));
        Self { disk, cluster_layout, source_dir }
    }

    pub fn fixture(&self, prepare: fn(&mut Fixture)) -> Fixture {
        let (home, on_disk) = (scratch_dir("case"), self.disk.0.join("data"));
        let (target_dir, steps_dir) = (home.join("data"), home.join("steps"));
        let _of_the_last_case = fs::remove_dir_all(&on_disk);
        // The target is a symbolic link to the small disk, so that the logs next to it have enough space.
        fs::create_dir(&on_disk)
            .and_then(|()| std::os::unix::fs::symlink(&on_disk, &target_dir))
            .expect("made");
        fs::create_dir(&steps_dir).expect("made");
        let mut stage = Fixture {
            source_dir: self.source_dir.clone(),
            layout_args: self.cluster_layout,
            port: unused_port_range(5),
            root_dir: home,
            target_dir,
            steps_dir,
            server: None,
            standby: None,
            lsn_before_operation: String::new(),
        };
        prepare(&mut stage);
        stage
    }

    /// Fills the disk, leaving `spare_mb` megabytes free in addition to the server's reserve, which is 1/16 of the
    /// disk.
    pub fn fill_disk(&self, spare_mb: i64) -> File {
        let space = rustix::fs::statvfs(&self.disk.0).expect("a file system");
        self.disk
            .fill_leaving_free((space.f_blocks * space.f_frsize / 16).saturating_add_signed(spare_mb << 20))
    }
}

pub struct Fixture {
    root_dir: PathBuf,
    source_dir: PathBuf,
    pub target_dir: PathBuf,
    /// The directory in which the steps are reported.
    steps_dir: PathBuf,
    layout_args: &'static str,
    /// The port for a command that starts a server.
    port: u16,
    /// The server that runs in the target directory, if any.
    server: Option<Server>,
    standby: Option<Server>,
    pub lsn_before_operation: String,
}

fn start(dir: &Path, arguments: &str, steps: Option<&Path>) -> Server {
    let (port, arguments) = (unused_port_range(5), format!("{arguments} {SETTINGS}"));
    let mut command = Server::command(dir, port, &Vec::from_iter(arguments.split_whitespace()));
    command.envs(steps.map(|steps| (STEPS_ENV_VAR, steps)));
    Server::start_from_command(command, dir, port)
}

/// Waits until `condition` holds, sleeping between checks to leave CPU time for the servers.
fn poll_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_until(what, || {
        let has_come = condition();
        if !has_come {
            std::thread::park_timeout(Duration::from_millis(30));
        }
        has_come
    });
}

impl Fixture {
    pub fn start_primary_and_standby(&mut self) {
        let copied = Command::new("cp")
            .arg("-a")
            .args([self.source_dir.join("."), self.target_dir.join(".")])
            .status();
        assert!(copied.expect("cp runs").success());
        self.lsn_before_operation = self.server().psql("SELECT pg_switch_wal()");
        let there = self.root_dir.join("standby");
        self.run(&format!("restore --standby --from TARGET -D {}", there.display())).expect("a standby");
        self.standby = Some(start(&there, "", None));
    }

    pub fn start_standby_in_target(&mut self) {
        self.run("restore --standby --from SOURCE -D TARGET LAYOUT").expect("a standby");
        self.server = Some(start(&self.target_dir, self.layout_args, Some(&self.steps_dir)));
    }

    /// Waits until the server in the target directory accepts queries, and returns it. Returns `None` if it has exited.
    pub fn server_if_alive(&mut self) -> Option<&Server> {
        let (server, mut answers) = (self.server.as_ref()?, false);
        poll_until("the server answers or ends", || {
            answers = server.is_ready() && server.try_psql("SELECT").is_ok();
            answers || !is_running(server.pid())
        });
        if !answers {
            self.server = None;
        }
        self.server.as_ref()
    }

    /// Returns the server that runs in the target directory, starting it if necessary.
    pub fn server(&mut self) -> &Server {
        self.server_if_alive();
        self.server.get_or_insert_with(|| start(&self.target_dir, self.layout_args, None))
    }

    /// Runs SQL on the standby, with retries: the standby ends its sessions when it replays a backtrack or an upgrade.
    pub fn query_standby(&self, sql: &str) -> String {
        let (standby, mut answer) = (self.standby.as_ref().expect("a standby"), None);
        poll_until("the standby answers", || {
            assert!(is_running(standby.pid()), "{}", standby.log_tail());
            answer = standby.try_psql(sql).ok();
            answer.is_some()
        });
        answer.expect("an answer")
    }

    /// Runs SQL on the server, and on its standby once that has caught up.
    pub fn query_both(&mut self, sql: &str) -> [String; 2] {
        let mut lsn = Err(String::new());
        // The server's archiver may still be failing for lack of space.
        poll_until("the log is archived", || {
            lsn = self.server().try_psql("SELECT pg_switch_wal()");
            lsn.is_ok()
        });
        let is_there = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", lsn.expect("a position"));
        poll_until("the standby catches up", || self.query_standby(&is_there) == "t");
        [self.server().psql(sql), self.query_standby(sql)]
    }

    /// Returns a `redoubt` command with these words. `SOURCE` and `TARGET` stand for directories, and `LAYOUT` and
    /// `SERVING` for options.
    fn command(&self, words: &str) -> Command {
        let serving = format!("-p {} -cunix_socket_directories= {SETTINGS}", self.port);
        let words = words.replace("LAYOUT", self.layout_args).replace("SERVING", &serving);
        let mut command = Command::new(redoubt_binary());
        command.args(words.split_whitespace().map(|word| match word {
            "SOURCE" => &*self.source_dir,
            "TARGET" => &self.target_dir,
            word => Path::new(word),
        }));
        command
    }

    /// Runs a command and returns all its output, as an `Err` if it fails.
    pub fn run(&self, words: &str) -> Result<String, String> {
        let output = self.command(words).output().expect("the binary starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn spawn(&self, words: &str) -> Child {
        let log = File::create(self.root_dir.join("command.log")).expect("a log");
        let mut command = self.command(words);
        command
            .env(STEPS_ENV_VAR, &self.steps_dir)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the binary starts")
    }

    fn command_log(&self) -> String {
        let said = fs::read_to_string(self.root_dir.join("command.log")).expect("a log");
        assert!(!said.contains("panicked"), "{said}");
        said
    }

    /// Whether the command has finished. A command that starts a server counts as finished once the server is ready.
    fn has_ended(&self, running: &mut Child) -> bool {
        let has_exited = running.try_wait().expect("a child").is_some();
        self.command_log().contains("ready to accept connections") || has_exited
    }

    pub fn wait_for_end(&self, running: &mut Child) {
        poll_until("the command ends", || self.has_ended(running));
        println!("    {}", self.command_log().lines().last().unwrap_or_default());
    }

    /// Runs a command without injecting faults, and returns the names of the steps that it went through.
    pub fn run_without_faults(&self, words: &str) -> Vec<String> {
        let _of_a_refusal = fs::remove_file(self.steps_dir.join("passed"));
        let mut running = self.spawn(words);
        self.wait_for_end(&mut running);
        assert!(
            running.try_wait().expect("a child").is_none_or(|status| status.success()),
            "{}",
            self.command_log()
        );
        let passed = fs::read_to_string(self.steps_dir.join("passed")).expect("some steps");
        // A promoted standby detaches itself in the background.
        let mut passed: Vec<_> =
            passed.lines().filter(|step| !step.starts_with("clone-")).map(String::from).collect();
        passed.dedup();
        passed
    }

    /// Starts a command, and returns once it has paused at `step`.
    pub fn run_until_step(&self, words: &str, step: &str) -> Child {
        fs::write(self.steps_dir.join(step), "").expect("written");
        let mut running = self.spawn(words);
        poll_until(step, || {
            assert!(!self.has_ended(&mut running), "it never came to {step}: {}", self.command_log());
            self.steps_dir.join("waiting").exists()
        });
        running
    }

    /// Resumes the paused operation, and waits until it ends or reports that it is waiting.
    pub fn resume_until_blocked(&self, running: &mut Child) {
        fs::remove_file(self.steps_dir.join("waiting")).expect("removed");
        poll_until("it ends or waits", || {
            self.has_ended(running) || self.command_log().contains("the backtrack is waiting")
        });
    }

    /// Kills the servers, members and commands whose command line names the target directory.
    pub fn kill_processes_using_target_dir(&self) {
        let target = self.target_dir.to_str().expect("UTF-8");
        let is_meant = |pid: &u32| {
            fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| line.split('\0').any(|word| word == target))
        };
        // The test has its own PID namespace, so only its processes are listed.
        let all = || {
            fs::read_dir("/proc")
                .expect("processes")
                .flatten()
                .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        };
        let mut killed = Vec::new();
        poll_until("they have ended", || {
            for pid in all().filter(is_meant) {
                let _has_ended = kill_process(Pid::from_raw(pid as i32).expect("a process id"), Signal::KILL);
                killed.push(pid);
            }
            !killed.iter().any(|pid| is_running(*pid))
        });
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.kill_processes_using_target_dir();
            self.standby = None;
            fs::remove_dir_all(&self.root_dir).expect("removed");
        }
    }
}
