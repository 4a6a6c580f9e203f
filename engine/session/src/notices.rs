//! Notices, warnings and other non-error reports. As in PostgreSQL (`elog.c`), they are sent to the client immediately,
//! so that a long statement can report its progress, and notices raised before a lock wait are not delayed by it.

use crate::session::Session;
use redoubt_error::{PgError, PgResult, Severity};
use redoubt_statement::settings::Parameter;
use std::cell::{OnceCell, RefCell};

/// A callback that receives a report, and the statement that its position refers to.
type NoticeSink = Box<dyn Fn(&PgError, &str) + Send>;

/// The route by which notices reach the client, separately from statement results. Internal sessions have no client,
/// and therefore no callback to send notices to.
#[derive(Default)]
pub(crate) struct NoticeDelivery {
    sink: OnceCell<NoticeSink>,
    /// Notices raised during session startup, before the client could receive them.
    startup_notices: RefCell<Vec<PgError>>,
    /// Whether the session is still starting, so that notices are queued in `startup_notices`.
    pub is_session_starting: bool,
}

impl NoticeDelivery {
    pub fn with_startup_notices(early: Vec<PgError>) -> NoticeDelivery {
        NoticeDelivery {
            startup_notices: RefCell::new(early),
            is_session_starting: true,
            ..NoticeDelivery::default()
        }
    }
}

impl Session {
    /// Sets the callback for notices. Call this once, when the client can receive them. The callback runs in the middle
    /// of statements.
    pub fn set_notice_callback(&self, outlet: impl Fn(&PgError, &str) + Send + 'static) {
        let is_first = self.notices.sink.set(Box::new(outlet)).is_ok();
        assert!(is_first, "a session has one client");
        self.notices.startup_notices.take().into_iter().for_each(|report| self.emit_notice(report));
    }

    /// Logs a report, and sends it to the client if `client_min_messages` allows.
    pub(crate) fn emit_notice(&self, report: PgError) {
        match report.fields().position {
            _ if self.notices.is_session_starting => self.notices.startup_notices.borrow_mut().push(report),
            Some(_) => self.emit_notice_for_statement(&report, &self.last_query_text()),
            None if self.logs_statement_with(&report) => {
                self.emit_notice_for_statement(&report, &self.last_query_text())
            }
            None => self.emit_notice_for_statement(&report, ""),
        }
    }

    /// Waits until a running procedure's commits are durable, because its next report may mention them.
    pub(crate) fn wait_for_passed_commit(&self) -> PgResult<()> {
        self.txn.get().map_or(Ok(()), redoubt_txn::Txn::wait_for_passed_commit)
    }

    /// Like [`Session::emit_notice`], for a report whose position refers to `statement`.
    pub(crate) fn emit_notice_for_statement(&self, report: &PgError, statement: &str) {
        // If the wait fails, so does the statement's response.
        if self.wait_for_passed_commit().is_err() {
            return;
        }
        self.log(report, statement);
        let Some(outlet) = self.notices.sink.get() else { return };
        let least = match &*self.settings.text(Parameter::ClientMinMessages) {
            "warning" => Severity::Warning,
            "error" | "fatal" | "panic" => Severity::Error,
            "notice" | "info" => Severity::Notice,
            "log" => Severity::Log,
            _ => Severity::Debug,
        };
        let severity = report.fields().severity;
        if severity >= least || severity == Severity::Info {
            outlet(report, statement);
        }
    }
}
