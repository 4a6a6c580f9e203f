//! Runs the suite's files and specs, individually or in groups, with the suite's own pg_regress and through a recording
//! proxy.

use crate::proxy::RecordingProxy;
use crate::recording::{Exchange, ExchangeEnd};
use crate::suite::{Suite, path_arg};
use crate::target::{TestServer, create_shared_dir};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A statement without a response for this long is considered hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for a whole file.
const FILE_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of running one test file.
pub struct FileRun {
    /// The file's name in the schedule.
    pub name: String,
    /// Whether the output matched one of pg_regress's expected files.
    pub passed: bool,
    /// The recorded requests and responses, in order.
    pub exchanges: Vec<Exchange>,
    /// The elapsed time.
    pub elapsed: Duration,
    /// Whether the server process died.
    pub crashed: bool,
    /// Whether a statement, or the whole file, exceeded its time limit.
    pub hung: bool,
    /// The last lines of the server's log, if it died.
    pub crash_log: String,
}

/// The result of running one isolation spec.
pub type SpecRun = FileRun;

/// A run of the suite against one server.
pub struct SuiteRun {
    suite: Suite,
    /// The server under test.
    pub target: TestServer,
    /// The port that the recording proxies connect to.
    upstream_port: u16,
    /// One proxy and output directory for each file that can run concurrently. There is always at least one.
    slots: Vec<TestFileWorkspace>,
    bypasses_proxy: bool,
    database: String,
    /// The requested name of the run's first database.
    first_database: String,
    database_count: usize,
    regression_diffs: String,
    /// The set-up statements that the server rejected.
    pub failed_set_up_statements: Vec<String>,
}

/// The proxy and output directory for one regression test file. Files that run concurrently each use their own.
struct TestFileWorkspace {
    proxy: RecordingProxy,
    /// pg_regress's output directory.
    output_dir: PathBuf,
}

impl TestFileWorkspace {
    fn open(upstream_port: u16, output_dir: PathBuf) -> Result<TestFileWorkspace, String> {
        create_shared_dir(&output_dir)?;
        create_shared_dir(&output_dir.join("results"))?;
        let proxy = RecordingProxy::start(upstream_port, HANG_TIMEOUT)
            .map_err(|error| format!("the proxy: {error}"))?;
        Ok(TestFileWorkspace { proxy, output_dir })
    }

    /// Returns the path of `regression.diffs`, which pg_regress overwrites on each run.
    fn regression_diffs_path(&self) -> PathBuf {
        self.output_dir.join("regression.diffs")
    }
}

impl SuiteRun {
    /// Starts a fresh server and sets the database up as pg_regress would.
    pub fn start(
        suite: &Suite,
        target: TestServer,
        output: PathBuf,
        first_database: &str,
    ) -> Result<SuiteRun, String> {
        SuiteRun::start_with_proxy(suite, target, output, first_database, Ok)
    }

    /// Like [`SuiteRun::start`], but with another proxy between the recording proxy and the server. `between` receives
    /// the server's port and returns the port to connect to instead.
    pub fn start_with_proxy(
        suite: &Suite,
        mut target: TestServer,
        output: PathBuf,
        first_database: &str,
        between: impl FnOnce(u16) -> Result<u16, String>,
    ) -> Result<SuiteRun, String> {
        target.start_fresh()?;
        let (database, failed_set_up_statements) = target.set_up_database(first_database);
        let upstream_port = between(target.port)?;
        let first_database = first_database.to_string();
        Ok(SuiteRun {
            suite: suite.clone(),
            target,
            upstream_port,
            slots: vec![TestFileWorkspace::open(upstream_port, output)?],
            bypasses_proxy: false,
            database,
            first_database,
            database_count: 0,
            regression_diffs: String::new(),
            failed_set_up_statements,
        })
    }

    /// Runs one file of the regression suite.
    pub fn run_file(&mut self, name: &str) -> Result<FileRun, String> {
        self.run_single_file(self.pg_regress_command(), name)
    }

    /// Runs several files of the regression suite concurrently, as pg_regress runs a line of its schedule.
    pub fn run_group(&mut self, names: &[String]) -> Result<Vec<FileRun>, String> {
        self.run_concurrently(names.iter().map(|name| (self.pg_regress_command(), name.as_str())).collect())
    }

    fn pg_regress_command(&self) -> Command {
        // Clear the umask: PostgreSQL's server may run as another user, and overwrites files that psql has created.
        let mut command = Command::new("sh");
        self.suite.clean_environment(&mut command);
        command.args(["-c", r#"umask 0; exec "$0" "$@""#]).arg(self.suite.bin_dir().join("pg_regress"));
        command.arg(format!("--inputdir={}", path_arg(&self.suite.regress_dir())));
        command
    }

    /// Runs one file of an extension's suite from that suite's directory, where its data files are.
    pub fn run_file_in(&mut self, directory: &Path, name: &str) -> Result<FileRun, String> {
        let mut command = self.suite.program_command("pg_regress");
        command.arg(format!("--inputdir={}", path_arg(directory))).current_dir(directory);
        self.run_single_file(command, name)
    }

    /// Makes clients connect directly to the server instead of through the recording proxy. The proxy can deliver one
    /// connection's response before an earlier notice on another connection. Without the proxy, only pg_regress's
    /// output is compared.
    pub fn without_proxy(mut self) -> SuiteRun {
        self.bypasses_proxy = true;
        self
    }

    /// Runs one spec of the isolation suite.
    pub fn run_spec(&mut self, name: &str) -> Result<SpecRun, String> {
        self.run_extension_isolation_spec(&self.suite.isolation_dir(), name)
    }

    /// Runs one spec of an extension's suite.
    pub fn run_extension_isolation_spec(&mut self, directory: &Path, name: &str) -> Result<SpecRun, String> {
        let mut command = self.suite.program_command("pg_isolation_regress");
        command.arg(format!("--inputdir={}", path_arg(directory)));
        // The tester's timeout for a step, in seconds, is set above this harness's own hang limit.
        command.env("PGISOLATIONTIMEOUT", (HANG_TIMEOUT.as_secs() + 10).to_string());
        let run = self.run_single_file(command, name)?;
        if !run.passed {
            self.switch_to_new_database()?;
        }
        Ok(run)
    }

    /// Switches to a new database, so that leftovers of one isolation spec cannot affect the next. A spec that fails
    /// during its set-up is not torn down.
    fn switch_to_new_database(&mut self) -> Result<(), String> {
        if !self.target.is_alive() {
            self.restart()?;
        }
        self.database_count += 1;
        let wanted = format!("{}_{}", self.first_database, self.database_count);
        (self.database, _) = self.target.set_up_database(&wanted);
        Ok(())
    }

    fn run_single_file(&mut self, command: Command, name: &str) -> Result<FileRun, String> {
        self.run_concurrently(vec![(command, name)]).map(|mut runs| runs.remove(0))
    }

    fn run_concurrently(&mut self, files: Vec<(Command, &str)>) -> Result<Vec<FileRun>, String> {
        if !self.target.is_alive() {
            self.restart()?;
        }
        for number in self.slots.len()..files.len() {
            let output = self.slots[0].output_dir.join(number.to_string());
            self.slots.push(TestFileWorkspace::open(self.upstream_port, output)?);
        }
        let run = &*self;
        let mut runs = std::thread::scope(|scope| {
            let threads = files
                .into_iter()
                .zip(&run.slots)
                .map(|((command, name), lane)| scope.spawn(move || run.run_and_record(lane, command, name)));
            let ended =
                Vec::from_iter(threads).into_iter().map(|thread| thread.join().expect("a recording ends"));
            ended.collect::<Result<Vec<FileRun>, String>>()
        })?;
        for (run, lane) in runs.iter_mut().zip(&self.slots) {
            self.regression_diffs +=
                &String::from_utf8_lossy(&fs::read(lane.regression_diffs_path()).unwrap_or_default());
            run.crashed |= !self.target.is_alive();
            if run.crashed {
                run.crash_log = self.target.log_tail(12);
            }
        }
        let diffs = self.slots[0].regression_diffs_path();
        fs::write(&diffs, &self.regression_diffs).map_err(|error| format!("{}: {error}", diffs.display()))?;
        if runs.iter().any(|run| run.hung) {
            // A hung statement may hold locks that the next file needs.
            self.target.kill();
        }
        Ok(runs)
    }

    fn run_and_record(
        &self,
        lane: &TestFileWorkspace,
        mut command: Command,
        name: &str,
    ) -> Result<FileRun, String> {
        command.args(["--use-existing", "--host=127.0.0.1", "--user=postgres"]);
        let port = if self.bypasses_proxy { self.target.port } else { lane.proxy.port };
        command.arg(format!("--port={port}")).arg(format!("--dbname={}", self.database));
        command.arg(format!("--bindir={}", path_arg(&self.suite.bin_dir())));
        command.arg(format!("--dlpath={}", path_arg(&self.suite.library_dir())));
        command.arg(format!("--outputdir={}", path_arg(&lane.output_dir))).arg(name);
        let started = Instant::now();
        let passed = self.run_with_timeout(command)?;
        let elapsed = started.elapsed();
        let mut exchanges = lane.proxy.take_exchanges();
        let names = self.path_placeholders(lane);
        for exchange in &mut exchanges {
            exchange.replace_paths_with_placeholders(&names);
        }
        Ok(FileRun {
            name: name.to_string(),
            passed: passed == Some(true),
            elapsed,
            crashed: exchanges.iter().any(|exchange| exchange.ended == ExchangeEnd::Lost),
            hung: passed.is_none() || exchanges.iter().any(|exchange| exchange.ended == ExchangeEnd::Hung),
            crash_log: String::new(),
            exchanges,
        })
    }

    /// Runs a psql script until it ends or the connection is lost.
    pub fn run_script(&mut self, path: &Path) -> Result<Vec<Exchange>, String> {
        if !self.target.is_alive() {
            self.restart()?;
        }
        let mut command = self.suite.program_command("psql");
        command.args(["-X", "-q", "-h", "127.0.0.1", "-U", "postgres", "-d", &self.database, "-p"]);
        command.arg(self.slots[0].proxy.port.to_string()).arg("-f").arg(path);
        if self.run_with_timeout(command)?.is_none() {
            self.target.kill();
        }
        Ok(self.slots[0].proxy.take_exchanges())
    }

    /// Runs statements in the run's database without recording them.
    pub fn run_sql(&self, sql: &str) -> Result<String, String> {
        self.target.run_sql(&self.database, sql)
    }

    /// Returns the server's port and the database name, for clients that bypass the recording proxy.
    pub fn address(&self) -> (u16, &str) {
        (self.target.port, &self.database)
    }

    /// Runs pg_regress and returns whether it succeeded, or `None` if it timed out and was killed along with its psql.
    fn run_with_timeout(&self, mut command: Command) -> Result<Option<bool>, String> {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if command.get_current_dir().is_none() {
            command.current_dir(&self.slots[0].output_dir);
        }
        let mut child = command.process_group(0).spawn().map_err(|error| format!("pg_regress: {error}"))?;
        let group = format!("-{}", child.id());
        let (send, receive) = mpsc::channel();
        let waiter = std::thread::spawn(move || {
            // The receiver may have timed out, so a failed send is ignored.
            let _heard = send.send(child.wait());
        });
        let ended = receive.recv_timeout(FILE_TIMEOUT);
        if ended.is_err() {
            let killed = Command::new("kill").args(["-KILL", "--", &group]).status();
            killed.map_err(|error| format!("kill: {error}"))?;
        }
        waiter.join().map_err(|_panic| "waiting for pg_regress failed".to_string())?;
        match ended {
            Ok(status) => Ok(Some(status.map_err(|error| format!("pg_regress: {error}"))?.success())),
            Err(_) => Ok(None),
        }
    }

    /// Restarts a dead server on its data directory, or on a fresh one if that fails.
    fn restart(&mut self) -> Result<(), String> {
        if let Err(error) = self.target.start() {
            eprintln!("the server does not start again on its data:\n{error}");
            self.target.start_fresh()?;
            self.target.set_up_database(&self.database);
        }
        Ok(())
    }

    /// Returns this run's directories with the placeholders that replace them in recordings.
    fn path_placeholders(&self, lane: &TestFileWorkspace) -> Vec<(String, &'static str)> {
        vec![
            (path_arg(&lane.output_dir), "@outputdir@"),
            (path_arg(&self.suite.regress_dir()), "@inputdir@"),
            (path_arg(&self.suite.isolation_dir()), "@inputdir@"),
            (path_arg(&self.suite.library_dir()), "@libdir@"),
            (path_arg(&self.suite.plpgsql_dir()), "@inputdir@"),
            (path_arg(&self.suite.contrib_dir()), "@inputdir@"),
        ]
    }

    /// Returns the differences that pg_regress has found since the run began.
    pub fn regression_diffs(&self) -> String {
        self.regression_diffs.clone()
    }
}
