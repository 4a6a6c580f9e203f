//! The peers, which are the server configurations under test: a single PostgreSQL, PostgreSQL with as many synchronous
//! copies as Redoubt keeps, and Redoubt in one process or in several.

use crate::postgres::Postgres;
use crate::redoubt::Redoubt;
use redoubt_conformance::Suite;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Identifies one of the server configurations under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerKind {
    /// One PostgreSQL server.
    PgSingle,
    /// A PostgreSQL primary that waits for any three of five streaming standbys, so that a commit is on four of six
    /// copies.
    PgQuorum,
    /// Redoubt in one process, as started by `redoubt start`.
    Embedded,
    /// Redoubt with separate storage node processes, as started by `redoubt start --processes`.
    MultiProcess,
}

impl ServerKind {
    /// All server configurations, in the order in which a round runs them.
    pub const ALL: [ServerKind; 4] =
        [ServerKind::PgSingle, ServerKind::PgQuorum, ServerKind::Embedded, ServerKind::MultiProcess];

    /// Returns the configuration's name in the results and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            ServerKind::PgSingle => "pg-single",
            ServerKind::PgQuorum => "pg-4-of-6",
            ServerKind::Embedded => "redoubt-embedded",
            ServerKind::MultiProcess => "redoubt-processes",
        }
    }

    /// Whether this is a Redoubt configuration.
    pub fn is_redoubt(self) -> bool {
        matches!(self, ServerKind::Embedded | ServerKind::MultiProcess)
    }

    /// Returns the server configuration with the given name.
    pub fn by_name(name: &str) -> Option<ServerKind> {
        ServerKind::ALL.into_iter().find(|peer| peer.as_str() == name)
    }

    /// Returns the server configurations named in `words`, or all if none is named.
    pub fn selected_by_words(words: &[String]) -> Vec<ServerKind> {
        let named: Vec<ServerKind> = ServerKind::ALL
            .into_iter()
            .filter(|peer| words.iter().any(|word| word == peer.as_str()))
            .collect();
        if named.is_empty() { ServerKind::ALL.to_vec() } else { named }
    }
}

impl fmt::Display for ServerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

enum Server {
    Postgres(Postgres),
    Redoubt(Redoubt),
}

/// A running server under test.
pub struct TestedServer {
    /// The server's configuration.
    pub name: ServerKind,
    /// The directory that contains the server's data.
    pub data_directory: PathBuf,
    server: Server,
}

impl TestedServer {
    /// Initialises a server under `data_directory` and starts it. `extra_settings` override the benchmark's default
    /// settings.
    pub fn start(
        name: ServerKind,
        suite: &Suite,
        home: &Path,
        extra_settings: &[String],
    ) -> Result<TestedServer, String> {
        let server = match name {
            ServerKind::PgSingle => Server::Postgres(Postgres::start(suite, home, &[], extra_settings)?),
            ServerKind::PgQuorum => Server::Postgres(Postgres::start(
                suite,
                home,
                &[std::net::Ipv4Addr::LOCALHOST; 5],
                extra_settings,
            )?),
            ServerKind::Embedded | ServerKind::MultiProcess => {
                let settings =
                    Vec::from_iter(extra_settings.iter().cloned().chain(suite.postgres_version_argument()));
                Server::Redoubt(Redoubt::start(home, name == ServerKind::MultiProcess, &settings)?)
            }
        };
        let peer = TestedServer { name, data_directory: home.to_path_buf(), server };
        peer.wait_until_ready(suite)?;
        Ok(peer)
    }

    /// Returns the port that the server listens on.
    pub fn port(&self) -> u16 {
        match &self.server {
            Server::Postgres(server) => server.port(),
            Server::Redoubt(server) => server.port(),
        }
    }

    /// Returns the IDs of the server's top-level processes. All its other processes descend from them.
    pub fn root_pids(&self) -> Vec<u32> {
        match &self.server {
            Server::Postgres(server) => server.root_pids(),
            Server::Redoubt(server) => vec![server.root_pid()],
        }
    }

    /// Returns the server's startup settings, as they are recorded in the results.
    pub fn settings(&self) -> Vec<String> {
        match &self.server {
            Server::Postgres(server) => server.settings(),
            Server::Redoubt(server) => server.settings(),
        }
    }

    /// Adds a setting that takes effect at the next start.
    pub fn add_setting(&mut self, setting: String) {
        match &mut self.server {
            Server::Postgres(server) => server.add_setting(setting),
            Server::Redoubt(server) => server.add_setting(setting),
        }
    }

    /// Returns the bytes of log generated so far (WAL for PostgreSQL, redo for Redoubt), not multiplied by the number
    /// of copies.
    pub fn log_bytes(&self, suite: &Suite) -> Result<u64, String> {
        match &self.server {
            Server::Postgres(_) => {
                let text =
                    self.run_sql(suite, "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')")?;
                text.parse().map_err(|_| format!("not a number of bytes: {text}"))
            }
            Server::Redoubt(server) => server.redo_bytes(),
        }
    }

    /// Kills the server's processes without a clean shutdown and restarts it. PostgreSQL standbys keep running.
    pub fn kill_and_start(&mut self) -> Result<(), String> {
        match &mut self.server {
            Server::Postgres(server) => server.kill_and_start(),
            Server::Redoubt(server) => server.kill_and_start(),
        }
    }

    /// Waits until the server responds to a query.
    pub fn wait_until_ready(&self, suite: &Suite) -> Result<(), String> {
        let started = std::time::Instant::now();
        loop {
            let answer = self.run_sql(suite, "SELECT 1");
            match answer {
                Ok(_) => return Ok(()),
                Err(error) if started.elapsed().as_secs() > 120 => {
                    return Err(format!("{} was not ready within two minutes: {error}", self.name));
                }
                Err(_) => std::thread::yield_now(),
            }
        }
    }

    /// Runs one statement through psql and returns its output.
    pub fn run_sql(&self, suite: &Suite, sql: &str) -> Result<String, String> {
        let mut psql = suite.program_command("psql");
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-c", sql]).args(self.psql_arguments());
        command_output(&mut psql)
    }

    /// Returns the psql arguments for connecting to the server.
    pub fn psql_arguments(&self) -> Vec<String> {
        ["-h", "127.0.0.1", "-p", &self.port().to_string(), "-U", "postgres", "-d", "postgres"]
            .map(str::to_string)
            .to_vec()
    }
}

/// Runs a command and returns its standard output, or an error if the command fails.
pub fn command_output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_string();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{command:?}: {}", text(&output.stderr)))
    }
}
