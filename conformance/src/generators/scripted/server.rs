//! The sessions of a script on one server.

use crate::generators::session::Session;
use crate::raw_client::{Message, RawClient};
use crate::side_by_side::{first_error, query_rows};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A statement that neither finishes nor blocks on a lock within this time is considered hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// SQL that configures every session. Deadlock detection is effectively off: the test cancels a statement that would
/// deadlock, so that no server has to choose a victim.
const SESSION_SETTINGS_SQL: &str = "SET search_path = app, public; SET deadlock_timeout = '1h'";

/// The sessions that block a statement. Prepared transactions are not included.
pub(super) type BlockingSessions = BTreeSet<&'static str>;

pub(super) struct ScriptServer {
    pub name: &'static str,
    port: u16,
    /// The session that queries lock waits and reads the tables.
    pub observer: RawClient,
    /// The script's sessions by name. Each is opened by its first step.
    sessions: BTreeMap<&'static str, Session>,
    /// The sessions whose responses have not been consumed.
    busy_sessions: BTreeSet<&'static str>,
}

impl ScriptServer {
    pub(super) fn new(name: &'static str, port: u16) -> ScriptServer {
        let (observer, sessions) = (RawClient::open_session(port), BTreeMap::new());
        ScriptServer { name, port, observer, sessions, busy_sessions: BTreeSet::new() }
    }

    fn session(&mut self, name: &str) -> &mut Session {
        self.sessions.get_mut(name).expect("a request has opened the session")
    }

    pub(super) fn send(&mut self, name: &'static str, messages: &[u8]) -> Result<(), String> {
        if !self.sessions.contains_key(name) {
            let mut session = Session::open(self.port);
            session.send(SESSION_SETTINGS_SQL)?;
            if let Some(error) = first_error(&session.wait_for_response()?) {
                return Err(format!("{} refuses the settings of a session: {error}", self.name));
            }
            self.sessions.insert(name, session);
        }
        self.busy_sessions.insert(name);
        self.session(name).send_messages(messages.to_vec())
    }

    /// Waits until the session's request has finished or blocked. Returns its blockers, or `None` if it has finished.
    pub(super) fn wait_until_done_or_blocked(
        &mut self,
        name: &str,
    ) -> Result<Option<BlockingSessions>, String> {
        let question = format!("SELECT unnest(pg_blocking_pids({}))", self.session(name).pid);
        let (started, mut earlier) = (Instant::now(), Vec::new());
        while started.elapsed() < HANG_TIMEOUT {
            // Polling costs the server time, so a long statement is polled less often.
            let patience =
                if earlier.is_empty() { POLL_INTERVAL + started.elapsed() / 2 } else { Duration::ZERO };
            if self.request_finishes_within(name, patience)? {
                return Ok(None);
            }
            let pids = query_rows(&mut self.observer, &question)?;
            if !pids.is_empty() && pids == earlier {
                let blockers = self.sessions.iter().filter(|(_, session)| pids.contains(&session.pid));
                return Ok(Some(blockers.map(|(name, _)| *name).collect()));
            }
            earlier = pids;
        }
        Err(format!("in {}, session {name} has neither ended nor waited for {HANG_TIMEOUT:?}", self.name))
    }

    pub(super) fn request_finishes_within(&mut self, name: &str, limit: Duration) -> Result<bool, String> {
        self.session(name).finishes_within(limit)
    }

    pub(super) fn wait_for_response(&mut self, name: &str) -> Result<Vec<Message>, String> {
        self.busy_sessions.remove(name);
        self.session(name)
            .wait_for_response()
            .map_err(|_| format!("{} has closed the connection of {name}", self.name))
    }

    /// Cancels the session's request, unless it has already finished.
    pub(super) fn cancel(&mut self, name: &str) -> Result<(), String> {
        if !self.request_finishes_within(name, Duration::ZERO)? {
            let request = format!("SELECT pg_cancel_backend({})", self.session(name).pid);
            query_rows(&mut self.observer, &request)?;
        }
        if self.request_finishes_within(name, HANG_TIMEOUT)? {
            Ok(())
        } else {
            Err(format!("in {}, session {name} ignores a cancel", self.name))
        }
    }

    /// Closes the sessions, and rolls back their open and prepared transactions.
    pub(super) fn close_sessions(&mut self) -> Result<(), String> {
        for name in std::mem::take(&mut self.busy_sessions) {
            self.cancel(name)?;
        }
        self.sessions.clear();
        for name in query_rows(&mut self.observer, "SELECT gid FROM pg_prepared_xacts")? {
            query_rows(&mut self.observer, &format!("ROLLBACK PREPARED '{name}'"))?;
        }
        Ok(())
    }
}
