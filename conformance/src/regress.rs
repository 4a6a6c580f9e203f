//! Runs the suite's files and specs, alone or in groups, each by the suite's own
//! pg_regress through a recording proxy.

use crate::proxy::Proxy;
use crate::recording::{Ended, Exchange};
use crate::suite::{Suite, shown};
use crate::target::{Target, open_directory};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A statement without an answer for this long hangs.
const HANG_LIMIT: Duration = Duration::from_secs(60);
/// A whole file may not take longer than this.
const FILE_LIMIT: Duration = Duration::from_secs(600);

/// One file's run.
pub struct FileRun {
    /// Its name in the schedule.
    pub name: String,
    /// Whether pg_regress found one of the expected outputs.
    pub passed: bool,
    /// What was said, in order.
    pub exchanges: Vec<Exchange>,
    /// How long it took.
    pub took: Duration,
    /// The server process died.
    pub crashed: bool,
    /// A statement, or the whole file, took too long.
    pub hung: bool,
    /// The last lines of the log of a server that died.
    pub log: String,
}

/// One spec's run.
pub type SpecRun = FileRun;

/// Everything that one server's run needs.
pub struct Run {
    suite: Suite,
    /// The server.
    pub target: Target,
    /// Where the proxies connect.
    upstream_port: u16,
    /// At least one.
    lanes: Vec<Lane>,
    is_direct: bool,
    database: String,
    /// What the run's first database was to be called, and how many came after it.
    first_database: String,
    databases: usize,
    differences: String,
    /// Set-up statements that the server refused.
    pub refused: Vec<String>,
}

/// What each of the files that run at once has to itself.
struct Lane {
    proxy: Proxy,
    /// pg_regress's output directory.
    output: PathBuf,
}

impl Lane {
    fn open(upstream_port: u16, output: PathBuf) -> Result<Lane, String> {
        open_directory(&output)?;
        open_directory(&output.join("results"))?;
        let proxy = Proxy::start(upstream_port, HANG_LIMIT).map_err(|error| format!("the proxy: {error}"))?;
        Ok(Lane { proxy, output })
    }

    /// pg_regress begins this file anew each time.
    fn diffs(&self) -> PathBuf {
        self.output.join("regression.diffs")
    }
}

impl Run {
    /// Starts a fresh server and sets the database up as pg_regress would.
    pub fn start(
        suite: &Suite,
        target: Target,
        output: PathBuf,
        first_database: &str,
    ) -> Result<Run, String> {
        Run::start_behind(suite, target, output, first_database, Ok)
    }

    /// As [`Run::start`], with something between the recording proxy and the server: `between` is told the server's
    /// port and says where to connect in its place.
    pub fn start_behind(
        suite: &Suite,
        mut target: Target,
        output: PathBuf,
        first_database: &str,
        between: impl FnOnce(u16) -> Result<u16, String>,
    ) -> Result<Run, String> {
        target.start_fresh()?;
        let (database, refused) = target.set_up(first_database);
        let upstream_port = between(target.port)?;
        let first_database = first_database.to_string();
        Ok(Run {
            suite: suite.clone(),
            target,
            upstream_port,
            lanes: vec![Lane::open(upstream_port, output)?],
            is_direct: false,
            database,
            first_database,
            databases: 0,
            differences: String::new(),
            refused,
        })
    }

    /// Runs one file of the regression suite.
    pub fn file(&mut self, name: &str) -> Result<FileRun, String> {
        self.one(self.pg_regress(), name)
    }

    /// Runs files of the regression suite at once, as pg_regress runs a line of its schedule.
    pub fn group(&mut self, names: &[String]) -> Result<Vec<FileRun>, String> {
        self.at_once(names.iter().map(|name| (self.pg_regress(), name.as_str())).collect())
    }

    fn pg_regress(&self) -> Command {
        // PostgreSQL's server, which may be another user, overwrites files that psql has made.
        let mut command = Command::new("sh");
        self.suite.clean_environment(&mut command);
        command.args(["-c", r#"umask 0; exec "$0" "$@""#]).arg(self.suite.bin().join("pg_regress"));
        command.arg(format!("--inputdir={}", shown(&self.suite.regress())));
        command
    }

    /// Runs one file of an extension's suite, which reads its data from where it lies.
    pub fn file_in(&mut self, directory: &Path, name: &str) -> Result<FileRun, String> {
        let mut command = self.suite.program("pg_regress");
        command.arg(format!("--inputdir={}", shown(directory))).current_dir(directory);
        self.one(command, name)
    }

    /// Without the proxy, in which one connection's answer can overtake another's notice. Only the output is judged.
    pub fn direct(mut self) -> Run {
        self.is_direct = true;
        self
    }

    /// Runs one spec of the isolation suite.
    pub fn spec(&mut self, name: &str) -> Result<SpecRun, String> {
        self.spec_in(&self.suite.isolation(), name)
    }

    /// Runs one spec of an extension's suite.
    pub fn spec_in(&mut self, directory: &Path, name: &str) -> Result<SpecRun, String> {
        let mut command = self.suite.program("pg_isolation_regress");
        command.arg(format!("--inputdir={}", shown(directory)));
        // Seconds after which the tester calls a step stuck: beyond our own limit.
        command.env("PGISOLATIONTIMEOUT", (HANG_LIMIT.as_secs() + 10).to_string());
        let run = self.one(command, name)?;
        if !run.passed {
            self.leave_database()?;
        }
        Ok(run)
    }

    /// A spec that fails while it is set up is not torn down: what it has left is none of the next one's business.
    fn leave_database(&mut self) -> Result<(), String> {
        if !self.target.is_alive() {
            self.revive()?;
        }
        self.databases += 1;
        let wanted = format!("{}_{}", self.first_database, self.databases);
        (self.database, _) = self.target.set_up(&wanted);
        Ok(())
    }

    fn one(&mut self, command: Command, name: &str) -> Result<FileRun, String> {
        self.at_once(vec![(command, name)]).map(|mut runs| runs.remove(0))
    }

    fn at_once(&mut self, files: Vec<(Command, &str)>) -> Result<Vec<FileRun>, String> {
        if !self.target.is_alive() {
            self.revive()?;
        }
        for number in self.lanes.len()..files.len() {
            let output = self.lanes[0].output.join(number.to_string());
            self.lanes.push(Lane::open(self.upstream_port, output)?);
        }
        let run = &*self;
        let mut runs = std::thread::scope(|scope| {
            let threads = files
                .into_iter()
                .zip(&run.lanes)
                .map(|((command, name), lane)| scope.spawn(move || run.record(lane, command, name)));
            let ended =
                Vec::from_iter(threads).into_iter().map(|thread| thread.join().expect("a recording ends"));
            ended.collect::<Result<Vec<FileRun>, String>>()
        })?;
        for (run, lane) in runs.iter_mut().zip(&self.lanes) {
            self.differences += &String::from_utf8_lossy(&fs::read(lane.diffs()).unwrap_or_default());
            run.crashed |= !self.target.is_alive();
            if run.crashed {
                run.log = self.target.log_tail(12);
            }
        }
        let diffs = self.lanes[0].diffs();
        fs::write(&diffs, &self.differences).map_err(|error| format!("{}: {error}", diffs.display()))?;
        if runs.iter().any(|run| run.hung) {
            // What hangs may hold locks that the next file needs.
            self.target.kill();
        }
        Ok(runs)
    }

    fn record(&self, lane: &Lane, mut command: Command, name: &str) -> Result<FileRun, String> {
        command.args(["--use-existing", "--host=127.0.0.1", "--user=postgres"]);
        let port = if self.is_direct { self.target.port } else { lane.proxy.port };
        command.arg(format!("--port={port}")).arg(format!("--dbname={}", self.database));
        command.arg(format!("--bindir={}", shown(&self.suite.bin())));
        command.arg(format!("--dlpath={}", shown(&self.suite.libraries())));
        command.arg(format!("--outputdir={}", shown(&lane.output))).arg(name);
        let started = Instant::now();
        let passed = self.finish(command)?;
        let took = started.elapsed();
        let mut exchanges = lane.proxy.take();
        let names = self.path_names(lane);
        for exchange in &mut exchanges {
            exchange.rename_paths(&names);
        }
        Ok(FileRun {
            name: name.to_string(),
            passed: passed == Some(true),
            took,
            crashed: exchanges.iter().any(|exchange| exchange.ended == Ended::Lost),
            hung: passed.is_none() || exchanges.iter().any(|exchange| exchange.ended == Ended::Hung),
            log: String::new(),
            exchanges,
        })
    }

    /// Runs a script of psql's, to its end or until the connection is lost.
    pub fn script(&mut self, path: &Path) -> Result<Vec<Exchange>, String> {
        if !self.target.is_alive() {
            self.revive()?;
        }
        let mut command = self.suite.program("psql");
        command.args(["-X", "-q", "-h", "127.0.0.1", "-U", "postgres", "-d", &self.database, "-p"]);
        command.arg(self.lanes[0].proxy.port.to_string()).arg("-f").arg(path);
        if self.finish(command)?.is_none() {
            self.target.kill();
        }
        Ok(self.lanes[0].proxy.take())
    }

    /// Runs statements in the run's database, unrecorded.
    pub fn sql(&self, sql: &str) -> Result<String, String> {
        self.target.sql(&self.database, sql)
    }

    /// The server's port and database, for clients that are not recorded.
    pub fn address(&self) -> (u16, &str) {
        (self.target.port, &self.database)
    }

    /// Waits for pg_regress; `None` if it took too long and was killed with its psql.
    fn finish(&self, mut command: Command) -> Result<Option<bool>, String> {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if command.get_current_dir().is_none() {
            command.current_dir(&self.lanes[0].output);
        }
        let mut child = command.process_group(0).spawn().map_err(|error| format!("pg_regress: {error}"))?;
        let group = format!("-{}", child.id());
        let (send, receive) = mpsc::channel();
        let waiter = std::thread::spawn(move || {
            // The receiver may have given up on us, which needs no answer.
            let _heard = send.send(child.wait());
        });
        let ended = receive.recv_timeout(FILE_LIMIT);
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

    /// Starts a dead server again on its data, or on fresh data if it cannot.
    fn revive(&mut self) -> Result<(), String> {
        if let Err(error) = self.target.start() {
            eprintln!("the server does not start again on its data:\n{error}");
            self.target.start_fresh()?;
            self.target.set_up(&self.database);
        }
        Ok(())
    }

    /// What directories of this run are called in recordings.
    fn path_names(&self, lane: &Lane) -> Vec<(String, &'static str)> {
        vec![
            (shown(&lane.output), "@outputdir@"),
            (shown(&self.suite.regress()), "@inputdir@"),
            (shown(&self.suite.isolation()), "@inputdir@"),
            (shown(&self.suite.libraries()), "@libdir@"),
            (shown(&self.suite.plpgsql()), "@inputdir@"),
            (shown(&self.suite.contrib()), "@inputdir@"),
        ]
    }

    /// The differences pg_regress found since the run began.
    pub fn differences(&self) -> String {
        self.differences.clone()
    }
}
