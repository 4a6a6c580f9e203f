//! Runs PostgreSQL as a server under test, either alone or with streaming standbys and quorum commit.

use crate::peer::command_output;
use crate::processes::{OwnedProcess, kill_on_parent_exit_command};
use redoubt_conformance::{Suite, path_arg, unused_port};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The ID of the user `nobody`. PostgreSQL refuses to run as root, so it runs as this user when the benchmark is root.
const UNPRIVILEGED_UID: &str = "65534";

/// A running PostgreSQL primary and its standbys.
pub struct Postgres {
    suite: Suite,
    home: PathBuf,
    port: u16,
    standbys: Vec<OwnedProcess>,
    primary: Option<OwnedProcess>,
    settings: Vec<String>,
}

impl Postgres {
    /// Initialises and starts a cluster under `home`. Each address in `standbys` adds a standby that connects to the
    /// primary at that address. A commit waits for a majority of all copies: four of six, or two of three.
    pub fn start(
        suite: &Suite,
        home: &Path,
        standbys: &[Ipv4Addr],
        extra_settings: &[String],
    ) -> Result<Postgres, String> {
        std::fs::create_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))?;
        if is_root() {
            command_output(Command::new("chown").args([UNPRIVILEGED_UID, &path_arg(home)]))?;
        }
        let mut settings: Vec<String> =
            ["listen_addresses=127.0.0.1", "max_connections=2200"].map(str::to_string).to_vec();
        settings.push(format!("shared_buffers={}", crate::redoubt::default_shared_buffers(home)?));
        settings.push(format!("unix_socket_directories={}", path_arg(home)));
        settings.extend_from_slice(extra_settings);
        let mut server = Postgres {
            suite: suite.clone(),
            home: home.to_path_buf(),
            port: unused_port(),
            standbys: Vec::new(),
            primary: None,
            settings,
        };
        let data = path_arg(&home.join("primary"));
        let initialise = ["-D", &data, "-U", "postgres", "-A", "trust", "--locale=C.UTF-8", "-E", "UTF8"];
        command_output(server.program_command("initdb").args(initialise))?;
        let rules = "local all all trust\nhost all,replication all samehost trust\n";
        std::fs::write(home.join("primary/pg_hba.conf"), rules).map_err(|error| error.to_string())?;
        server.start_primary()?;
        for (number, host) in (1..).zip(standbys) {
            let standby = server.start_standby(number, *host)?;
            server.standbys.push(standby);
        }
        if !standbys.is_empty() {
            let names: Vec<String> = (1..=standbys.len()).map(|number| format!("s{number}")).collect();
            let quorum =
                format!("synchronous_standby_names=ANY {} ({})", names.len().div_ceil(2), names.join(","));
            server.settings.push(quorum);
            server.primary.take();
            server.start_primary()?;
        }
        Ok(server)
    }

    /// Returns the port that the primary listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the process IDs of the postmasters.
    pub fn root_pids(&self) -> Vec<u32> {
        self.primary.iter().chain(&self.standbys).map(OwnedProcess::pid).collect()
    }

    /// Returns the non-default settings.
    pub fn settings(&self) -> Vec<String> {
        self.settings.clone()
    }

    /// Adds a setting that takes effect at the next start.
    pub fn add_setting(&mut self, setting: String) {
        self.settings.push(setting);
    }

    /// Kills the primary with `kill -9` and restarts it.
    pub fn kill_and_start(&mut self) -> Result<(), String> {
        self.primary.take();
        self.start_primary()
    }

    fn start_primary(&mut self) -> Result<(), String> {
        let command = self.postmaster_command("primary", self.port, &[]);
        self.primary = Some(OwnedProcess::start(command, &self.home.join("primary.log"))?);
        self.wait_until_ready(self.port)
    }

    fn start_standby(&self, number: u32, host: Ipv4Addr) -> Result<OwnedProcess, String> {
        let name = format!("s{number}");
        let data = path_arg(&self.home.join(&name));
        let primary = self.port.to_string();
        command_output(
            self.program_command("pg_basebackup")
                .args(["-D", &data, "-h", "127.0.0.1", "-p", &primary])
                .args(["-U", "postgres", "-X", "stream", "-c", "fast", "-R"]),
        )?;
        let port = unused_port();
        let from =
            format!("primary_conninfo=host={host} port={} user=postgres application_name={name}", self.port);
        let log = self.home.join(format!("{name}.log"));
        let standby = OwnedProcess::start(self.postmaster_command(&name, port, &[&from]), &log)?;
        self.wait_until_ready(port)?;
        Ok(standby)
    }

    fn postmaster_command(&self, directory: &str, port: u16, more: &[&str]) -> Command {
        let mut command = self.program_command("postgres");
        command.arg("-D").arg(self.home.join(directory)).args(["-p", &port.to_string()]);
        let settings = self.settings.iter().map(String::as_str).chain(more.iter().copied());
        command.args(settings.flat_map(|setting| ["-c", setting]));
        command
    }

    /// Waits until the server on `port` accepts connections.
    fn wait_until_ready(&self, port: u16) -> Result<(), String> {
        let started = std::time::Instant::now();
        loop {
            let mut ask = self.suite.program_command("psql");
            ask.args(["-XAtq", "-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres"]);
            match command_output(ask.args(["-d", "postgres", "-c", "SELECT 1"])) {
                Ok(_) => return Ok(()),
                Err(error) if started.elapsed().as_secs() > 60 => return Err(error),
                Err(_) => std::thread::yield_now(),
            }
        }
    }

    /// Returns a command for a PostgreSQL server program. It runs as the user `nobody` if the benchmark is root.
    fn program_command(&self, name: &str) -> Command {
        let mut command = unprivileged_command();
        command.arg(self.suite.bin_dir().join(name));
        self.suite.clean_environment(&mut command);
        command.current_dir(&self.home);
        command
    }
}

/// Makes the PostgreSQL programs accessible to the server's user. If the benchmark is root, they may be in root's home
/// directory, which that user cannot read, so they are copied into `home`.
pub fn make_programs_accessible(suite: Suite, home: &Path) -> Result<Suite, String> {
    if !is_root() {
        return Ok(suite);
    }
    let copy = home.join("suite");
    command_output(Command::new("cp").arg("-R").arg(&suite.root).arg(&copy))?;
    Ok(suite.with_root(copy))
}

/// Returns a command prefix like `kill_on_parent_exit_command`, which also changes to the user `nobody` if the
/// benchmark is root.
pub fn unprivileged_command() -> Command {
    let mut command = kill_on_parent_exit_command();
    if is_root() {
        command.args(["--reuid", UNPRIVILEGED_UID, "--regid", UNPRIVILEGED_UID, "--clear-groups"]);
    }
    command
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}
