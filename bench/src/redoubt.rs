//! Runs Redoubt as a server under test, either in one process or in seven.

use crate::peer::command_output;
use crate::processes::{OwnedProcess, kill_on_parent_exit_command};
use redoubt_conformance::{read_metrics, redoubt_binary, unused_metrics_port, unused_port_range};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The number of ports reserved for a cluster: the cluster address, the reader address and one for each instance.
const CLUSTER_PORT_COUNT: u16 = 18;

/// Returns Redoubt's default `shared_buffers` on this machine, in pages of 8 KiB.
pub fn default_shared_buffers(home: &Path) -> Result<String, String> {
    let mut redoubt = Command::new(redoubt_binary());
    command_output(redoubt.arg("start").arg("-D").arg(home.join("none")).args(["-C", "shared_buffers"]))
}

/// A running cluster.
pub struct Redoubt {
    home: PathBuf,
    port: u16,
    metrics_port: u16,
    is_multi_process: bool,
    extra_settings: Vec<String>,
    server: Option<OwnedProcess>,
}

impl Redoubt {
    /// Initialises and starts a cluster under `home`. `extra_settings` may contain settings, `--flags` and `REDOUBT_*`
    /// environment variables.
    pub fn start(home: &Path, is_multi_process: bool, extra_settings: &[String]) -> Result<Redoubt, String> {
        std::fs::create_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))?;
        let port = unused_port_range(if is_multi_process { CLUSTER_PORT_COUNT } else { 1 });
        let metrics_port = unused_metrics_port();
        let mut server = Redoubt {
            home: home.to_path_buf(),
            port,
            metrics_port,
            is_multi_process,
            extra_settings: extra_settings.to_vec(),
            server: None,
        };
        server.spawn()?;
        Ok(server)
    }

    /// Returns the port that the cluster listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the ID of the top-level process.
    pub fn root_pid(&self) -> u32 {
        self.server.as_ref().map_or(0, OwnedProcess::pid)
    }

    /// Returns the non-default settings.
    pub fn settings(&self) -> Vec<String> {
        let mut settings = vec![
            "max_connections=5200".to_string(),
            format!("redoubt.metrics_address=127.0.0.1:{}", self.metrics_port),
            format!("unix_socket_directories={}", self.home.display()),
        ];
        settings.extend_from_slice(&self.extra_settings);
        if self.is_multi_process {
            settings.push("--processes".into());
        }
        settings
    }

    /// Adds a setting that takes effect at the next start.
    pub fn add_setting(&mut self, setting: String) {
        self.extra_settings.push(setting);
    }

    /// Kills all processes with `kill -9` and restarts the cluster.
    pub fn kill_and_start(&mut self) -> Result<(), String> {
        self.server.take();
        self.spawn()
    }

    fn spawn(&mut self) -> Result<(), String> {
        let mut command = kill_on_parent_exit_command();
        command
            .arg(redoubt_binary())
            .arg("start")
            .arg("-D")
            .arg(self.home.join("data"))
            .args(["-p", &self.port.to_string()]);
        for setting in self.settings() {
            match setting.split_once('=') {
                Some((name, value)) if name.starts_with("REDOUBT_") => command.env(name, value),
                _ if setting.starts_with("--") => command.arg(&setting),
                _ => command.args(["-c", &setting]),
            };
        }
        self.server = Some(OwnedProcess::start(command, &self.home.join("server.log"))?);
        Ok(())
    }

    /// Returns the bytes of redo generated so far, not multiplied by the number of copies.
    pub fn redo_bytes(&self) -> Result<u64, String> {
        read_metrics(self.metrics_port, ["redoubt_redo_bytes_total"]).map(|[bytes]| bytes as u64)
    }
}
