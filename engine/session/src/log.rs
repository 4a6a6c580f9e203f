//! The server log: sessions' reports, in PostgreSQL's formats and controlled by its `log_*` settings. The server's own
//! events go to standard error through `tracing`, and are copied to the log files.

mod connections;
mod entry;
pub(crate) mod files;
mod lock_waits;
mod pieces;
mod statements;

use crate::activity::{ActivityState, SharedActivity};
use crate::session::Session;
pub use connections::ConnectionLog;
use entry::{LogEntry, LogLineCounters, LoggedClient, ProcessInfo};
use parking_lot::Mutex;
use redoubt_error::{PgError, Severity, code};
use redoubt_functions::timestamp;
use redoubt_statement::settings::{Parameter, Settings};
use redoubt_txn::Backend;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

/// The information about a session that its log entries need.
#[derive(Default)]
pub(crate) struct LogContext {
    backend: Weak<Backend>,
    activity: SharedActivity,
    user: Arc<str>,
    database: Arc<str>,
    line_numbers: LogLineCounters,
    statement_log_state: statements::StatementLogState,
    logs_lock_waits: AtomicBool,
    /// The full query text, if `log_lock_waits` is on and the activity row has only a truncated copy.
    full_query_text: Mutex<String>,
    /// A label that temporarily replaces the statement's command tag in log entries.
    phase: Mutex<Option<&'static str>>,
}

/// Copies one of the server's own events to the log files, if there are any.
pub fn copy_server_event_to_files(level: tracing::Level, message: impl FnOnce() -> String) {
    static SERVER_LINE_NUMBERS: LogLineCounters = LogLineCounters::new();
    let Some((settings, started_us)) = files::settings_and_start_time() else { return };
    let report = match level {
        tracing::Level::ERROR => PgError::internal(message()),
        tracing::Level::WARN => PgError::report(Severity::Warning, code::WARNING, message()),
        _ => make_log_report(message()),
    };
    let pid = std::process::id().cast_signed();
    let origin = ProcessInfo { pid, backend_type: "postmaster", started_us, ..ProcessInfo::default() };
    if let Some(entry) = LogEntry::new(&settings, &report, "", &SERVER_LINE_NUMBERS, || origin) {
        entry.write_to_files();
    }
}

fn make_log_report(message: String) -> PgError {
    PgError::report(Severity::Log, code::SUCCESSFUL_COMPLETION, message)
}

fn host_and_port(peer: Option<(IpAddr, u16)>) -> String {
    peer.map_or("host=[local]".into(), |(host, port)| format!("host={host} port={port}"))
}

impl LogContext {
    /// Returns the last log line number, which the session continues from after a move.
    pub(crate) fn export_for_move(&self) -> u64 {
        let LogContext {
            line_numbers,
            // These fields are derived from the login and the settings.
            backend: _,
            activity: _,
            user: _,
            database: _,
            logs_lock_waits: _,
            // These fields only matter during a statement or a transaction.
            statement_log_state: _,
            full_query_text: _,
            phase: _,
        } = self;
        line_numbers.last_line_number()
    }

    pub(crate) fn restore_line_number(&self, lines: u64) {
        self.line_numbers.continue_from(lines);
    }

    pub(crate) fn new(
        backend: &Arc<Backend>,
        activity: SharedActivity,
        user: Arc<str>,
        database: Arc<str>,
    ) -> Arc<LogContext> {
        Arc::new(LogContext {
            backend: Arc::downgrade(backend),
            activity,
            user,
            database,
            ..LogContext::default()
        })
    }

    /// Writes a report to the log if the settings require it. `statement` is the related statement, or empty if there
    /// is none.
    fn write(&self, settings: &Settings, report: &PgError, statement: &str) {
        if let Some(entry) =
            LogEntry::new(settings, report, statement, &self.line_numbers, || self.process_info())
        {
            entry.write();
        }
    }

    fn with_phase_label(&self, phase: Option<&'static str>, write: impl FnOnce()) {
        *self.phase.lock() = phase;
        write();
        *self.phase.lock() = None;
    }

    fn process_info(&self) -> ProcessInfo {
        let (phase, backend) = (*self.phase.lock(), self.backend.upgrade());
        let is_waiting = backend.as_ref().is_some_and(|backend| backend.awaited_lock_tag().is_some());
        let activity = self.activity.lock();
        let backend_type =
            match (activity.is_background, activity.is_apply_worker, &activity.wal_sender_progress) {
                (_, true, _) => "logical replication worker",
                (true, ..) => "autovacuum worker",
                (.., Some(_)) => "walsender",
                _ => "client backend",
            };
        let client = (!activity.is_background).then(|| LoggedClient {
            user: self.user.clone(),
            database: self.database.clone(),
            application: activity.application_name.clone(),
            address: activity.client_address,
        });
        let is_active = activity.state == ActivityState::Active;
        let in_transaction = activity.state != ActivityState::Idle;
        ProcessInfo {
            pid: backend.as_ref().map_or(0, |backend| backend.pid()),
            backend_type,
            started_us: activity.session_start_us,
            client,
            virtual_xid: (backend.as_ref())
                .map(|backend| (backend.id().get(), if in_transaction { backend.local_xid() } else { 0 })),
            xid: backend.as_ref().and_then(|backend| backend.top_xid()).map_or(0, |xid| xid.get() as u32),
            phase: phase.or((!is_active).then(|| activity.state.as_str())),
            running_statement: if is_active {
                activity.running_statement_text().to_string()
            } else {
                String::new()
            },
            is_waiting,
        }
    }
}

impl Session {
    /// Logs a report.
    pub fn log(&self, report: &PgError, statement: &str) {
        self.log_context.write(&self.settings.borrow(), report, statement);
    }

    /// Whether the log would have the statement with a report.
    pub(crate) fn logs_statement_with(&self, report: &PgError) -> bool {
        let level = self.settings.text(Parameter::LogMinErrorStatement);
        self.has_client
            && entry::meets_log_level(report.fields().severity, &level)
            && self.log_context.activity.lock().state == ActivityState::Active
    }

    /// Logs that the client has vanished, if that rolls back a transaction.
    pub fn log_lost_connection(&self) {
        if self.transaction_status() == b'T' {
            let message = "unexpected EOF on client connection with an open transaction";
            self.log(&PgError::report(Severity::Log, code::CONNECTION_FAILURE, message), "");
        }
    }

    /// Logs that the connection has been authorized.
    pub fn log_connection(&self) {
        if self.settings.borrow().list_includes(Parameter::LogConnections, "authorization") {
            let LogContext { user, database, .. } = &*self.log_context;
            let application = match &*self.settings.text(Parameter::ApplicationName) {
                "" => String::new(),
                name => format!(" application_name={name}"),
            };
            let report = make_log_report(format!(
                "connection authorized: user={user} database={database}{application}"
            ));
            self.log_context.with_phase_label(Some("authentication"), || self.log(&report, ""));
        }
    }

    /// Logs the end of the connection.
    pub fn log_disconnection(&self) {
        if self.settings.bool(Parameter::LogDisconnections) {
            let LogContext { user, database, activity, .. } = &*self.log_context;
            let ms = (timestamp::now_us() - activity.lock().session_start_us) / 1000;
            let time =
                format!("{}:{:02}:{:02}.{:03}", ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000);
            let peer = host_and_port(self.info.client_address);
            self.log(
                &make_log_report(format!(
                    "disconnection: session time: {time} user={user} database={database} {peer}"
                )),
                "",
            );
        }
    }

    /// Propagates the session's logging settings to the components that cannot read them directly.
    pub(crate) fn apply_log_settings(&self) {
        self.apply_log_lock_waits();
        self.apply_statement_logging();
    }
}
