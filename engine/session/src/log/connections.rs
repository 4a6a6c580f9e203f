//! Log entries about a client that has no session yet.

use super::entry::{LogEntry, LogLineCounters, LoggedClient, ProcessInfo};
use super::{host_and_port, make_log_report};
use crate::instance::Instance;
use crate::session::SessionStart;
use redoubt_error::PgError;
use redoubt_functions::timestamp;
use redoubt_statement::settings::Parameter;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// Writes the log entries of one connection until its session starts.
pub struct ConnectionLog<'a> {
    instance: &'a Instance,
    address: Option<(IpAddr, u16)>,
    /// The user and the database, once the client has named them.
    names: Option<(Arc<str>, Arc<str>)>,
    /// The process ID, which is allocated for the first entry.
    pid: OnceLock<i32>,
    started_us: i64,
    line_numbers: LogLineCounters,
}

impl<'a> ConnectionLog<'a> {
    /// Begins the log of a client with this address, or of one on a Unix-domain socket.
    pub fn new(instance: &'a Instance, address: Option<(IpAddr, u16)>) -> Self {
        ConnectionLog {
            instance,
            address,
            names: None,
            pid: OnceLock::new(),
            started_us: timestamp::now_us(),
            line_numbers: LogLineCounters::new(),
        }
    }

    /// Logs the new connection, if `log_connections` requires it.
    pub fn log_receipt(&self) {
        if self.instance.settings().list_includes(Parameter::LogConnections, "receipt") {
            self.log(None, &make_log_report(format!("connection received: {}", host_and_port(self.address))));
        }
    }

    /// Gives the following entries the names that the client has asked for.
    pub fn set_names(&mut self, user: &str, database: &str) {
        self.names = Some((user.into(), database.into()));
    }

    /// Logs how the client has authenticated, if `log_connections` requires it.
    pub fn log_authentication(&self, describe: impl FnOnce() -> String) {
        if self.instance.settings().list_includes(Parameter::LogConnections, "authentication") {
            let report = make_log_report(format!("connection authenticated: {}", describe()));
            self.log(Some("authentication"), &report);
        }
    }

    /// Logs a report. `phase` takes the place of a command tag.
    pub fn log(&self, phase: Option<&'static str>, report: &PgError) {
        let origin = || {
            let (user, database) = self.names.clone().unwrap_or_default();
            ProcessInfo {
                pid: *self.pid.get_or_init(|| self.instance.allocate_process_id()),
                backend_type: if self.names.is_some() { "client backend" } else { "not initialized" },
                started_us: self.started_us,
                client: Some(LoggedClient {
                    user,
                    database,
                    application: String::new(),
                    address: self.address,
                }),
                phase,
                ..ProcessInfo::default()
            }
        };
        let settings = self.instance.settings();
        if let Some(entry) = LogEntry::new(&settings, report, "", &self.line_numbers, origin) {
            entry.write();
        }
    }

    /// Makes a session continue these entries' process ID and line numbers, by which tools group them.
    pub fn continue_in(&self, start: &mut SessionStart) {
        start.logged_pid = self.pid.get().copied();
        start.logged_lines = self.line_numbers.last_line_number();
    }
}
