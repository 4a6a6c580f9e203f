//! Notices, warnings and the other reports that end nothing: they go to the client as they arise, as PostgreSQL's do
//! (`elog.c`), so that a long statement can tell how far it is, and one that waits for a lock what came before.

use crate::session::Session;
use redoubt_error::{PgError, Severity};
use redoubt_statement::settings::Parameter;
use std::cell::{OnceCell, RefCell};

/// Takes a report and the statement in which its position counts.
type Outlet = Box<dyn Fn(&PgError, &str) + Send>;

/// The way that reports take, beside a statement's answers. Sessions of the server's own have none, and nobody to tell.
#[derive(Default)]
pub(crate) struct Notices {
    outlet: OnceCell<Outlet>,
    /// What the start of the session had to say before there was a client to hear it.
    early: RefCell<Vec<PgError>>,
    /// Notices still join those.
    pub is_starting: bool,
}

impl Notices {
    pub fn beginning_with(early: Vec<PgError>) -> Notices {
        Notices { early: RefCell::new(early), is_starting: true, ..Notices::default() }
    }
}

impl Session {
    /// Names the way for notices, once, when the client can take them. It is called in the middle of statements.
    pub fn on_notice(&self, outlet: impl Fn(&PgError, &str) + Send + 'static) {
        let is_first = self.notices.outlet.set(Box::new(outlet)).is_ok();
        assert!(is_first, "a session has one client");
        self.notices.early.take().into_iter().for_each(|report| self.notice(report));
    }

    /// Logs something and tells the client, if `client_min_messages` lets it hear that.
    pub(crate) fn notice(&self, report: PgError) {
        match report.fields().position {
            _ if self.notices.is_starting => self.notices.early.borrow_mut().push(report),
            Some(_) => self.notice_in(&report, &self.sent_text()),
            None => self.notice_in(&report, ""),
        }
    }

    /// The same of a report whose position counts in `statement`.
    pub(crate) fn notice_in(&self, report: &PgError, statement: &str) {
        self.log(report, statement);
        let Some(outlet) = self.notices.outlet.get() else { return };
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
