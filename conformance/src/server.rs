//! Runs a Redoubt server as a user would: as a process with a data directory and a port.

pub use crate::ports::unused_port;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The time that a server may take to become ready before the test fails.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the binary under test: `REDOUBT_BIN`, or the one that cargo built along with this test.
pub fn redoubt_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("REDOUBT_BIN") {
        return path.into();
    }
    let test = std::env::current_exe().expect("the test has a path");
    let profile = test.ancestors().find(|path| path.ends_with("build")).and_then(Path::parent);
    let binary = profile.expect("test binaries live in <profile>/build").join("redoubt");
    assert!(binary.exists(), "{} is not built; run `make test`, or cargo build first", binary.display());
    binary
}

/// Creates a fresh directory for one test. It is left behind for inspection; `make test` removes the directories of
/// passing tests.
pub fn scratch_dir(name: &str) -> PathBuf {
    static NEXT_DIR_NUMBER: AtomicU32 = AtomicU32::new(0);
    let unique =
        format!("redoubt-{name}-{}-{}", std::process::id(), NEXT_DIR_NUMBER.fetch_add(1, Ordering::Relaxed));
    let path = std::env::temp_dir().join(unique);
    fs::create_dir_all(&path).expect("a scratch directory");
    path
}

/// Returns the output of `psql --version`.
pub fn psql_version() -> String {
    let output =
        Command::new("psql").arg("--version").output().expect("psql is installed (make test installs it)");
    String::from_utf8_lossy(&output.stdout).trim().to_string()
}

/// Returns the path of pgbench, from a privately unpacked PostgreSQL server package.
pub fn pgbench_path() -> PathBuf {
    fetch_package("").join("pgbench")
}

/// Options of `openssl s_client` for each cipher suite that a server with an ECDSA key offers. The first three are for
/// TLS 1.3.
pub const CIPHER_SUITES: [&str; 6] = [
    "-ciphersuites TLS_AES_128_GCM_SHA256",
    "-ciphersuites TLS_AES_256_GCM_SHA384",
    "-ciphersuites TLS_CHACHA20_POLY1305_SHA256",
    "-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256",
    "-tls1_2 -cipher ECDHE-ECDSA-AES256-GCM-SHA384",
    "-tls1_2 -cipher ECDHE-ECDSA-CHACHA20-POLY1305",
];

/// Returns the path of Debian 12's openssl, which can still create X.509 version 1 certificates.
pub fn openssl_path() -> PathBuf {
    fetch_package("openssl").join("usr/bin/openssl")
}

/// Returns the path of Debian's etcd, which is unpacked privately.
pub fn etcd_path() -> PathBuf {
    static PATH: std::sync::LazyLock<PathBuf> =
        std::sync::LazyLock::new(|| fetch_package("etcd").join("usr/bin/etcd"));
    PATH.clone()
}

pub(crate) fn fetch_package(what: &str) -> PathBuf {
    let tool = crate::project_path("tools/fetch-postgresql");
    let output = Command::new(tool).arg(what).output().expect("bash runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().into()
}

/// A running Redoubt server. If it is a separate process, that is killed on drop.
pub struct Server {
    /// The server's process, or `None` if it runs inside the test's process.
    child: Option<Child>,
    /// The server's data directory.
    pub dir: PathBuf,
    /// The server's port.
    pub port: u16,
    password: Option<&'static str>,
    /// The time from the start to the first successful query.
    pub startup_duration: Duration,
}

/// The exit status of a server that was expected to fail.
#[derive(Debug)]
pub struct ExitReport {
    /// The exit code.
    pub code: Option<i32>,
    /// The output on standard error.
    pub stderr: String,
}

impl Server {
    /// Runs `redoubt start` and waits until the server accepts queries.
    pub fn start(dir: &Path) -> Server {
        Server::start_with(dir, unused_port(), &[])
    }

    /// Runs `redoubt start` with the given port and extra arguments, and waits until the server accepts queries.
    pub fn start_with(dir: &Path, port: u16, arguments: &[&str]) -> Server {
        Server::start_from_command(Server::command(dir, port, arguments), dir, port)
    }

    /// Starts a server with a command that runs `redoubt start` on this directory and port, and waits until it accepts
    /// queries.
    pub fn start_from_command(command: Command, dir: &Path, port: u16) -> Server {
        Server::start_with_password(command, dir, port, None)
    }

    /// Like [`Server::start_from_command`], for a server that may ask the role `postgres` for this password.
    pub fn start_with_password(
        mut command: Command,
        dir: &Path,
        port: u16,
        password: Option<&'static str>,
    ) -> Server {
        let started = Instant::now();
        let child = command.stdout(Stdio::null()).stderr(log_file(dir)).spawn().expect("the binary starts");
        let child = Some(child);
        let mut server =
            Server { child, dir: dir.to_path_buf(), port, password, startup_duration: Duration::ZERO };
        server.wait_until_ready();
        server.startup_duration = started.elapsed();
        server
    }

    /// Wraps a server that runs inside this process and listens on `port`; `dir` is for its sockets. The caller is
    /// responsible for stopping it.
    pub fn in_this_process(dir: &Path, port: u16) -> Server {
        let mut server = Server {
            child: None,
            dir: dir.to_path_buf(),
            port,
            password: None,
            startup_duration: Duration::ZERO,
        };
        server.wait_until_ready();
        server
    }

    /// Returns the command line that starts a server on `dir`.
    pub fn command(dir: &Path, port: u16, arguments: &[&str]) -> Command {
        let mut command = Command::new(redoubt_binary());
        command.arg("start").arg("-D").arg(dir).arg("-p").arg(port.to_string());
        command.args(["-c", "wal_consistency_checking=all", "-c", "redoubt.verify_plans=on"]);
        command.args(["-c", &format!("unix_socket_directories={}", dir.parent().unwrap_or(dir).display())]);
        command.args(arguments);
        command
    }

    /// Runs a `redoubt start` that is expected to fail, and waits for it to exit.
    pub fn start_expecting_failure(dir: &Path, port: u16, arguments: &[&str]) -> ExitReport {
        let output = Server::command(dir, port, arguments).output().expect("the binary starts");
        ExitReport {
            code: output.status.code(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + START_TIMEOUT;
        // pg_isready cannot wait, so it is polled. The pause leaves CPU time for the server.
        while Instant::now() < deadline {
            let ended =
                self.child.as_mut().map(|child| child.try_wait().expect("the child can be waited for"));
            if let Some(Some(status)) = ended {
                panic!("the server ended while starting ({status}):\n{}", self.log_tail());
            }
            if self.is_ready() && self.try_psql("SELECT 1").is_ok() {
                return;
            }
            std::thread::park_timeout(Duration::from_millis(20));
        }
        panic!("the server was not ready within {START_TIMEOUT:?}:\n{}", self.log_tail());
    }

    /// Whether `pg_isready` reports the server as ready.
    pub fn is_ready(&self) -> bool {
        let port = self.port.to_string();
        let status = Command::new("pg_isready").args(["-q", "-h", "127.0.0.1", "-p", &port]).status();
        status.expect("pg_isready is installed").success()
    }

    /// Returns a psql command for this server that reads no start-up file.
    pub fn psql_command(&self) -> Command {
        let mut command = Command::new("psql");
        command.args([
            "-X",
            "-h",
            "127.0.0.1",
            "-p",
            &self.port.to_string(),
            "-U",
            "postgres",
            "-d",
            "postgres",
        ]);
        command.env("PGCONNECT_TIMEOUT", "10").env_remove("PGOPTIONS");
        command.envs(self.password.map(|password| ("PGPASSWORD", password)));
        command
    }

    /// Runs SQL through psql. Returns the unaligned rows, or the error text.
    pub fn try_psql(&self, sql: &str) -> Result<String, String> {
        let output = self.psql_command().args(["-Atq", "-v", "ON_ERROR_STOP=1", "-c", sql]).output();
        output_or_error(output.expect("psql is installed"))
    }

    /// Runs SQL that must succeed.
    pub fn psql(&self, sql: &str) -> String {
        self.try_psql(sql).unwrap_or_else(|error| panic!("{sql}\n{error}\n{}", self.log_tail()))
    }

    /// Kills the server with SIGKILL, and returns its data directory.
    pub fn kill(mut self) -> PathBuf {
        self.process().kill().expect("the server can be killed");
        self.process().wait().expect("the server ends");
        self.dir.clone()
    }

    /// Stops the server with SIGTERM, and returns its exit code.
    pub fn stop(mut self) -> Option<i32> {
        let pid = self.pid().to_string();
        let sent = Command::new("kill").args(["-TERM", &pid]).status().expect("kill runs");
        assert!(sent.success(), "the server was gone before it was stopped:\n{}", self.log_tail());
        let status = self.process().wait().expect("the server ends");
        status.code().or(status.signal().map(|signal| 128 + signal))
    }

    /// Returns the server's process ID.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the server is a process of its own").id()
    }

    fn process(&mut self) -> &mut Child {
        self.child.as_mut().expect("the server is a process of its own")
    }

    /// Returns everything that servers on this directory have written to standard error so far.
    pub fn read_log(dir: &Path) -> String {
        fs::read_to_string(log_path(dir)).unwrap_or_default()
    }

    /// Returns the last lines of the server's log.
    pub fn log_tail(&self) -> String {
        let Ok(file) = fs::File::open(log_path(&self.dir)) else { return String::new() };
        let lines: Vec<String> = BufReader::new(file).lines().map_while(Result::ok).collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may already have exited, because `kill` and `stop` also end here.
        if let Some(child) = &mut self.child {
            let _gone = child.kill();
            let _reaped = child.wait();
        }
    }
}

fn log_path(dir: &Path) -> PathBuf {
    dir.with_extension("log")
}

fn log_file(dir: &Path) -> fs::File {
    fs::OpenOptions::new().create(true).append(true).open(log_path(dir)).expect("a log file")
}

fn output_or_error(output: Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_string();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
