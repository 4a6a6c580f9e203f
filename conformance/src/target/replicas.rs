//! Starts Redoubt with a reader, and with either a standby or a switchover proxy.

use super::{ServerKind, TestServer, run_to_success};
use crate::SwitchoverProxy;
use crate::generators::ReplicaPorts;
use crate::ports::unused_port;
use std::process::Command;

/// The arguments of a cluster with one reader. The timeouts are long, so that a busy machine causes no failover.
const WRITER_ARGUMENTS: &str = "--processes --readers=1 --copies=1 -carchive_mode=on \
    -credoubt.writer_lease_ms=120000 -credoubt.reader_timeout_s=600";

impl TestServer {
    /// The number of ports that [`TestServer::start_with_replicas`] needs: one each for the cluster address, the reader
    /// address and two instances.
    pub const PORT_COUNT_WITH_READER: u16 = 4;

    /// Starts the server on a fresh directory, with a reader. Returns a proxy that triggers a switchover about once
    /// every `interval` requests.
    pub fn start_with_switchovers(&mut self, seed: u64, interval: usize) -> Result<SwitchoverProxy, String> {
        let ServerKind::Redoubt(binary) = &self.kind else { return Err("only Redoubt switches over".into()) };
        let binary = binary.clone();
        let data = self.kill_and_remove_data_dir()?;
        std::fs::create_dir_all(&self.work_dir)
            .map_err(|error| format!("{}: {error}", self.work_dir.display()))?;
        self.has_member_processes = true;
        self.start_with(&format!("{WRITER_ARGUMENTS} -credoubt.switchover_wait_ms=60000"))?;
        SwitchoverProxy::start(binary, data, self.port, seed, interval)
            .map_err(|error| format!("the proxy: {error}"))
    }

    /// Starts the server on a fresh directory, with a reader and a standby. Returns the standby, which stops on drop,
    /// and the ports of both.
    pub fn start_with_replicas(&mut self) -> Result<(TestServer, ReplicaPorts), String> {
        let ServerKind::Redoubt(binary) = &self.kind else { return Err("only Redoubt gets replicas".into()) };
        let (binary, home) = (binary.clone(), self.work_dir.join("standby"));
        self.kill_and_remove_data_dir()?;
        std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
        self.has_member_processes = true;
        self.start_with(WRITER_ARGUMENTS)?;
        self.run_sql("postgres", "SELECT pg_switch_wal()")?;

        let mut standby = TestServer::redoubt(&self.suite, binary.clone(), home, unused_port());
        standby.settings = self.settings;
        let mut restore = Command::new(binary);
        run_to_success(
            restore
                .args(["restore", "--standby", "--from"])
                .arg(self.data_dir())
                .arg("-D")
                .arg(standby.kill_and_remove_data_dir()?),
        )?;
        standby.start()?;

        let ports =
            ReplicaPorts { reader: self.port + Self::PORT_COUNT_WITH_READER - 1, standby: standby.port };
        self.wait_until_ready(ports.reader)?;
        Ok((standby, ports))
    }
}
