//! Runs Debian's PgBouncer in transaction mode in front of a server.

use crate::peer::command_output;
use crate::postgres::unprivileged_command;
use crate::processes::OwnedProcess;
use redoubt_conformance::{project_path, unused_port};
use std::path::{Path, PathBuf};
use std::process::Command;

/// An unpacked copy of Debian's PgBouncer package.
pub struct PgBouncer {
    root: PathBuf,
    /// The program's name and version, such as `PgBouncer 1.18.0`.
    pub version: String,
}

/// A running PgBouncer, which is killed on drop.
pub struct ConnectionPool {
    /// The port for clients.
    pub port: u16,
    _process: OwnedProcess,
}

impl PgBouncer {
    /// Downloads PgBouncer unless it is already present. Like PostgreSQL it refuses to run as root, so it is copied
    /// into `home`, where another user can read it.
    ///
    /// # Errors
    /// Returns the reason why it cannot be downloaded or run, such as a missing network.
    pub fn fetch(home: &Path) -> Result<PgBouncer, String> {
        let package = command_output(Command::new(project_path("tools/fetch-postgresql")).arg("pgbouncer"))?;
        let root = home.join("pgbouncer");
        command_output(Command::new("cp").arg("-R").arg(package).arg(&root))?;
        let printed = command_output(command(&root).arg("--version"))?;
        Ok(PgBouncer { root, version: printed.lines().next().unwrap_or("PgBouncer").into() })
    }

    /// Starts a pool of connections to the server on `server_port`. It may not be listening yet on return.
    pub fn start(&self, server_port: u16) -> Result<ConnectionPool, String> {
        let (port, file) = (unused_port(), self.root.join("pgbouncer.ini"));
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={server_port} user=postgres\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n\
             pool_mode = transaction\ndefault_pool_size = 20\nmax_client_conn = 1000\n\
             log_connections = 0\nlog_disconnections = 0\n"
        );
        std::fs::write(&file, settings).map_err(|error| format!("{}: {error}", file.display()))?;
        let mut command = command(&self.root);
        command.arg(file);
        Ok(ConnectionPool { port, _process: OwnedProcess::start(command, &self.root.join("pgbouncer.log"))? })
    }
}

fn command(root: &Path) -> Command {
    let mut command = unprivileged_command();
    command.arg(root.join("usr/sbin/pgbouncer")).current_dir(root);
    command.env("LD_LIBRARY_PATH", root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH)));
    command
}
