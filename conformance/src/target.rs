//! A server under test: Redoubt, or PostgreSQL itself as the reference.

mod replicas;

use crate::suite::{Suite, path_arg};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The time that a server may take from its start to its first successful query.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Limits a server's address space to 4 GiB. A query that would exhaust the machine's memory then fails to allocate,
/// which affects only its own server.
const MEMORY_LIMIT_ARG: &str = "--as=4294967296";
/// The UID of `nobody`. PostgreSQL cannot run as root, so it runs as this user when the tests run as root.
const NOBODY_UID: &str = "65534";
/// The settings that pg_regress applies to its database (`create_database` in pg_regress.c).
const REGRESS_DATABASE_SETTINGS: &[(&str, &str)] = &[
    ("lc_messages", "C"),
    ("lc_monetary", "C"),
    ("lc_numeric", "C"),
    ("lc_time", "C"),
    ("bytea_output", "hex"),
    ("timezone_abbreviations", "Default"),
];

enum ServerKind {
    Redoubt(PathBuf),
    /// PostgreSQL, with `pg_resetwal` options that give this cluster different OIDs and transaction IDs than another.
    Postgres(&'static [&'static str]),
}

/// A server process with its directory and port.
pub struct TestServer {
    kind: ServerKind,
    suite: Suite,
    /// The directory that contains the data directory and the log.
    work_dir: PathBuf,
    /// The server's port.
    pub port: u16,
    /// Whether PostgreSQL flushes its log, as Redoubt always does.
    pub fsync: bool,
    /// Extra settings for the server's command line.
    pub settings: &'static [&'static str],
    /// A directory in which PostgreSQL finds locales that the system lacks.
    pub locale_dir: Option<PathBuf>,
    child: Option<Child>,
    /// Whether the server's process supervises member processes.
    has_member_processes: bool,
}

impl TestServer {
    /// Describes a Redoubt server that runs `binary`. It is not started yet.
    pub fn redoubt(suite: &Suite, binary: PathBuf, work_dir: PathBuf, port: u16) -> TestServer {
        TestServer {
            kind: ServerKind::Redoubt(binary),
            suite: suite.clone(),
            work_dir,
            port,
            fsync: false,
            settings: &[],
            locale_dir: None,
            child: None,
            has_member_processes: false,
        }
    }

    /// Describes a server that runs the suite's PostgreSQL programs. `reset` holds the options that are passed to
    /// pg_resetwal after initdb.
    pub fn postgres(
        suite: &Suite,
        reset: &'static [&'static str],
        work_dir: PathBuf,
        port: u16,
    ) -> TestServer {
        TestServer {
            kind: ServerKind::Postgres(reset),
            suite: suite.clone(),
            work_dir,
            port,
            fsync: false,
            settings: &[],
            locale_dir: None,
            child: None,
            has_member_processes: false,
        }
    }

    /// Creates a fresh data directory and starts the server on it.
    pub fn start_fresh(&mut self) -> Result<(), String> {
        let data = self.kill_and_remove_data_dir()?;
        fs::create_dir_all(&self.work_dir)
            .map_err(|error| format!("{}: {error}", self.work_dir.display()))?;
        if let ServerKind::Postgres(reset) = self.kind {
            if is_root() {
                run_to_success(Command::new("chown").args([NOBODY_UID, &path_arg(&self.work_dir)]))?;
            }
            let data = path_arg(&data);
            run_to_success(
                self.server_command("initdb").args(["-D", &data, "-U", "postgres", "-A", "trust"]).args([
                    "--no-locale",
                    "-E",
                    "UTF8",
                    "--no-sync",
                ]),
            )?;
            if !reset.is_empty() {
                run_to_success(self.server_command("pg_resetwal").args(["-D", &data]).args(reset))?;
            }
        }
        self.start()
    }

    /// Starts the server on a copy of an archived data directory.
    pub fn start_from_archived_dir(&mut self, packed: &Path) -> Result<(), String> {
        crate::unpack(packed, &self.kill_and_remove_data_dir()?, &["--strip-components=1"])
            .map_err(|error| format!("{}: {error}", packed.display()))?;
        self.start()
    }

    fn kill_and_remove_data_dir(&mut self) -> Result<PathBuf, String> {
        self.kill();
        let data = self.data_dir();
        if data.exists() {
            fs::remove_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
        }
        Ok(data)
    }

    /// Starts the server on its existing data directory.
    pub fn start(&mut self) -> Result<(), String> {
        self.start_with("")
    }

    fn start_with(&mut self, arguments: &str) -> Result<(), String> {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log_path());
        let log = log.map_err(|error| format!("{}: {error}", self.log_path().display()))?;
        let data = path_arg(&self.data_dir());
        let (port, sockets) =
            (self.port.to_string(), format!("unix_socket_directories={}", path_arg(&self.work_dir)));
        let mut command = match &self.kind {
            ServerKind::Redoubt(binary) => {
                let mut command = Command::new("prlimit");
                command.arg(MEMORY_LIMIT_ARG).arg(binary).args([
                    "start",
                    "-c",
                    "max_prepared_transactions=2",
                ]);
                command.args([
                    "-c",
                    &format!("redoubt.tsearch_data={}", path_arg(&self.suite.dictionary_dir())),
                ]);
                command.args(["-c", "redoubt.verify_plans=on"]).args(self.suite.postgres_version_argument());
                command.args(self.settings.iter().flat_map(|setting| ["-c", setting]));
                command
            }
            ServerKind::Postgres(_) => {
                let mut command = self.server_command("postgres");
                // Use the settings of pg_regress's own instance, and disable JIT, which would need an extra library.
                let fsync = if self.fsync { "fsync=on" } else { "fsync=off" };
                let own = ["max_prepared_transactions=2", "listen_addresses=127.0.0.1", fsync, "jit=off"];
                command.args(own.iter().chain(self.settings).flat_map(|setting| ["-c", setting]));
                command
            }
        };
        command.args(["-D", &data, "-p", &port, "-c", &sockets]).args(arguments.split_whitespace());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.child = Some(command.spawn().map_err(|error| format!("the server: {error}"))?);
        self.wait_until_ready(self.port)
    }

    fn wait_until_ready(&mut self, port: u16) -> Result<(), String> {
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            if !self.is_alive() {
                return Err(format!("the server ended while starting:\n{}", self.log_tail(20)));
            }
            if self.run_sql_on_port(port, "postgres", "SELECT 1").is_ok() {
                return Ok(());
            }
            std::thread::park_timeout(Duration::from_millis(50));
        }
        self.kill();
        Err(format!("the server was not ready within {START_TIMEOUT:?}:\n{}", self.log_tail(20)))
    }

    /// Creates `database` and sets it up as pg_regress does. Returns the database to use, which is `postgres` if the
    /// creation failed, and the statements that failed.
    pub fn set_up_database(&self, database: &str) -> (String, Vec<String>) {
        let mut failed = Vec::new();
        let mut attempt = |sql: String| {
            let result = self.run_sql("postgres", &sql);
            if let Err(error) = &result {
                failed.push(format!("{sql}: {}", error.lines().next().unwrap_or_default()));
            }
            result.is_ok()
        };
        let made = attempt(format!("CREATE DATABASE \"{database}\" TEMPLATE=template0 LOCALE='C'"));
        let used = if made { database } else { "postgres" };
        for (name, value) in REGRESS_DATABASE_SETTINGS {
            attempt(format!("ALTER DATABASE \"{used}\" SET {name} TO '{value}'"));
        }
        (used.to_string(), failed)
    }

    /// Runs one statement through psql.
    pub fn run_sql(&self, database: &str, sql: &str) -> Result<String, String> {
        self.run_sql_on_port(self.port, database, sql)
    }

    fn run_sql_on_port(&self, port: u16, database: &str, sql: &str) -> Result<String, String> {
        let mut psql = self.suite.program_command("psql");
        psql.args(["-X", "-A", "-t", "-q", "-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres"]);
        let output = psql.args(["-d", database, "-c", sql]).output().map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_string();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Calls [`crate::check_integrity`] on the server's data directory.
    pub fn check_integrity(&self, options: &[String]) -> Result<(), String> {
        let ServerKind::Redoubt(binary) = &self.kind else {
            return Err("PostgreSQL has no ctl check".into());
        };
        crate::check_integrity(binary, &self.data_dir(), options)
    }

    /// Whether the server's process is still running.
    pub fn is_alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Kills the server abruptly, as in a power failure. PostgreSQL's child processes exit when they notice that their
    /// parent is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // A supervisor is stopped with SIGINT instead, because otherwise its members would still hold the directory
            // and the ports at the next start.
            let is_stopping = std::mem::take(&mut self.has_member_processes)
                && matches!(child.try_wait(), Ok(None))
                && run_to_success(Command::new("kill").args(["-INT", &child.id().to_string()])).is_ok();
            if !is_stopping {
                // An error means that the process has already exited.
                let _gone = child.kill();
            }
            let _reaped = child.wait();
        }
    }

    /// Returns the last lines of the server's log.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = fs::read(self.log_path()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    fn data_dir(&self) -> PathBuf {
        self.work_dir.join("data")
    }

    fn log_path(&self) -> PathBuf {
        self.work_dir.join("server.log")
    }

    /// Returns a command for one of PostgreSQL's server programs, which runs as `nobody` if the tests run as root.
    /// `prlimit` and `setpriv` exec, so the child process is the server itself.
    fn server_command(&self, name: &str) -> Command {
        let program = self.suite.bin_dir().join(name);
        let mut command = Command::new("prlimit");
        command.arg(MEMORY_LIMIT_ARG);
        if is_root() {
            command.args(["setpriv", "--reuid", NOBODY_UID, "--regid", NOBODY_UID, "--clear-groups"]);
        }
        command.arg(program);
        self.suite.clean_environment(&mut command);
        command.envs(self.locale_dir.iter().map(|path| ("LOCPATH", path))).current_dir(&self.work_dir);
        command
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.kill();
    }
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Runs a program that must succeed.
pub(crate) fn run_to_success(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?} failed:\n{}", String::from_utf8_lossy(&output.stderr).trim_end()))
}

/// Creates a world-writable directory, because the server and the client may run as different users.
pub(crate) fn create_shared_dir(path: &Path) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    let explain = |error: std::io::Error| format!("{}: {error}", path.display());
    fs::create_dir_all(path).map_err(explain)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o777)).map_err(explain)
}
