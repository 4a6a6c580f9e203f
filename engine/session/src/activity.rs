//! What a session is doing, as other sessions see it (`pg_stat_activity`).

use crate::session::Session;
use parking_lot::Mutex;
use redoubt_buffer::{UsageCounter, WaitEvent};
use redoubt_error::{PgError, code};
use redoubt_functions::{Oid, timestamp};
use redoubt_plan::Plan;
use redoubt_statement::session_info::EncryptionInfo;
use redoubt_statement::settings::Parameter;
use redoubt_version::Behavior;
use std::net::IpAddr;
use std::sync::Arc;

/// How much of a statement's text is shown (`track_activity_query_size`).
pub(crate) const MAX_QUERY_TEXT_BYTES: usize = 1023;

/// A session's state, as shown in `pg_stat_activity.state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ActivityState {
    /// Executing a statement.
    Active,
    /// Waiting for the client outside a transaction.
    Idle,
    /// Waiting for the client inside a transaction.
    IdleInTransaction,
    /// Waiting for the client inside an aborted transaction.
    IdleInFailedTransaction,
}

impl ActivityState {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ActivityState::Active => "active",
            ActivityState::Idle => "idle",
            ActivityState::IdleInTransaction => "idle in transaction",
            ActivityState::IdleInFailedTransaction => "idle in transaction (aborted)",
        }
    }
}

/// One session's row of `pg_stat_activity`. Times are microseconds since 2000-01-01 UTC, or 0 if not set.
#[derive(Clone)]
pub(crate) struct Activity {
    pub database: Oid,
    pub user: Oid,
    /// Whether this is a background worker, such as autovacuum, rather than a client session.
    pub is_background: bool,
    /// Whether this is a subscription's apply worker.
    pub is_apply_worker: bool,
    /// Whether this is the parent's record of a client whose session runs on a branch.
    pub is_forwarded: bool,
    /// Whether this is the console's monitoring session.
    pub is_console_monitor: bool,
    /// The session's `track_activities` setting.
    pub is_tracked: bool,
    /// The WAL sender's progress, if this is a replication connection.
    pub wal_sender_progress: Option<crate::replication::WalSenderProgress>,
    pub application_name: String,
    pub client_address: Option<(IpAddr, u16)>,
    pub encryption: Option<EncryptionInfo>,
    pub session_start_us: i64,
    pub transaction_start_us: i64,
    pub query_start_us: i64,
    pub state_change_us: i64,
    pub state: ActivityState,
    pub query: String,
    /// The running statement if the query string has several statements, otherwise empty.
    substatement: String,
    substatement_start_us: i64,
    /// The plan of the running query.
    pub plan: Option<Arc<Plan>>,
    /// `wait_event_type` and `wait_event`. Filled in only when another session reads the row.
    pub wait_event: Option<(&'static str, &'static str)>,
}

/// The fields of an idle session's row that are preserved when the session moves to another instance.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct MovedActivity {
    session_start_us: i64,
    query_start_us: i64,
    state_change_us: i64,
    query: String,
}

impl Activity {
    pub(crate) fn export_for_move(&self) -> MovedActivity {
        let Activity {
            session_start_us,
            query_start_us,
            state_change_us,
            query,
            // These fields are derived from the login and the settings.
            database: _,
            user: _,
            is_tracked: _,
            application_name: _,
            client_address: _,
            encryption: _,
            // Sessions of these kinds never move to another instance.
            is_background: _,
            is_apply_worker: _,
            is_forwarded: _,
            is_console_monitor: _,
            wal_sender_progress: _,
            // These fields only matter during a statement or a transaction.
            transaction_start_us: _,
            state: _,
            substatement: _,
            substatement_start_us: _,
            plan: _,
            wait_event: _,
        } = self.clone();
        MovedActivity { session_start_us, query_start_us, state_change_us, query }
    }

    pub(crate) fn restore_after_session_move(&mut self, moved: MovedActivity) {
        let MovedActivity { session_start_us, query_start_us, state_change_us, query } = moved;
        (self.session_start_us, self.query_start_us) = (session_start_us, query_start_us);
        (self.state_change_us, self.query) = (state_change_us, query);
    }

    /// Returns the text of the running statement within the query string.
    pub(crate) fn running_statement_text(&self) -> &str {
        if self.substatement.is_empty() { &self.query } else { &self.substatement }
    }

    pub(crate) fn statement_start_us(&self) -> i64 {
        if self.substatement.is_empty() { self.query_start_us } else { self.substatement_start_us }
    }

    /// Returns the row as `pg_stat_activity` shows it, without the query and its times if `track_activities` is off.
    pub(crate) fn for_display(self) -> Activity {
        if self.is_tracked {
            return self;
        }
        Activity {
            query: String::new(),
            transaction_start_us: 0,
            query_start_us: 0,
            state_change_us: 0,
            ..self
        }
    }

    /// Switches to a new state, and adds the time spent in the previous state to the statistics.
    fn change_state(&mut self, doing: ActivityState, now_us: i64) {
        let spent_us = (now_us - self.state_change_us).max(0).cast_unsigned();
        UsageCounter::SessionUs.record(spent_us);
        match self.state {
            ActivityState::Active => UsageCounter::StatementTimeUs.record(spent_us),
            ActivityState::Idle => {}
            _ => UsageCounter::IdleInTransactionUs.record(spent_us),
        }
        (self.state, self.state_change_us) = (doing, now_us);
    }

    /// Returns a copy of the row for other sessions, with the wait event filled in. A statement counts as active until
    /// its response has been sent.
    pub(crate) fn with_wait_event(&self, wait: Option<WaitEvent>, lock: Option<&'static str>) -> Activity {
        let state = if wait.is_some() { ActivityState::Active } else { self.state };
        let wait =
            wait.or((state != ActivityState::Active).then_some(WaitEvent::ClientRead)).map(wait_event_names);
        Activity { state, wait_event: lock.map(|kind| ("Lock", kind)).or(wait), ..self.clone() }
    }
}

/// Returns `wait_event_type` and `wait_event`, spelled as in the cluster's PostgreSQL version.
pub(crate) fn wait_event_names(wait: WaitEvent) -> (&'static str, &'static str) {
    let (kind, name) = wait.type_and_name();
    let revised = match wait {
        WaitEvent::BufferIo => "BufferIo",
        WaitEvent::WalWrite => "WalWrite",
        WaitEvent::BufFileRead => "BuffileRead",
        WaitEvent::BufFileWrite => "BuffileWrite",
        _ => name,
    };
    (kind, Behavior::CamelCaseWaitEvents.select_if_enabled(revised, name))
}

impl Default for Activity {
    fn default() -> Self {
        Activity {
            database: 0,
            user: 0,
            is_background: false,
            is_apply_worker: false,
            is_forwarded: false,
            is_console_monitor: false,
            is_tracked: true,
            wal_sender_progress: None,
            application_name: String::new(),
            client_address: None,
            encryption: None,
            session_start_us: 0,
            transaction_start_us: 0,
            query_start_us: 0,
            state_change_us: 0,
            state: ActivityState::Idle,
            query: String::new(),
            substatement: String::new(),
            substatement_start_us: 0,
            plan: None,
            wait_event: None,
        }
    }
}

/// An activity row that its session writes and other sessions read.
pub(crate) type SharedActivity = Arc<Mutex<Activity>>;

impl Session {
    /// Initializes the activity row when the session starts.
    pub(crate) fn report_session_start(&self, encryption: Option<EncryptionInfo>) {
        let mut row = self.registration.activity.lock();
        row.database = self.info.database;
        row.user = self.info.user_oid();
        row.client_address = self.info.client_address;
        row.encryption = encryption;
        row.is_tracked = self.settings.bool(Parameter::TrackActivities);
        row.session_start_us = self.info.statement_timestamp_us;
        row.state_change_us = self.info.statement_timestamp_us;
        row.application_name.push_str(&self.settings.text(Parameter::ApplicationName));
    }

    /// Updates the activity row after the session has moved to this instance and its settings have been restored.
    pub(crate) fn report_resumed(&self) {
        let mut row = self.registration.activity.lock();
        row.is_tracked = self.settings.bool(Parameter::TrackActivities);
        row.application_name = self.settings.text(Parameter::ApplicationName).to_string();
    }

    /// Marks the session as active with a newly received query string.
    pub(crate) fn report_running(&self, text: &str) {
        let mut end = text.len().min(MAX_QUERY_TEXT_BYTES);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        if end < text.len() {
            text.clone_into(&mut self.full_query_text.borrow_mut());
            self.sync_full_query_text();
        } else if !self.full_query_text.borrow().is_empty() {
            self.full_query_text.take();
            self.sync_full_query_text();
        }
        let now = self.info.statement_timestamp_us;
        let mut row = self.registration.activity.lock();
        // The buffers are kept, so that this copies and does not allocate.
        row.query.clear();
        row.substatement.clear();
        row.query.push_str(&text[..end]);
        row.query_start_us = now;
        row.change_state(ActivityState::Active, now);
        row.plan = None;
        row.transaction_start_us =
            if self.txn.get().is_some() { self.info.transaction_timestamp_us.get() } else { now };
    }

    /// Reports the start of one statement of a multi-statement query string.
    pub(crate) fn report_substatement(&self, text: &str) {
        let mut row = self.registration.activity.lock();
        text[..text.floor_char_boundary(MAX_QUERY_TEXT_BYTES)].clone_into(&mut row.substatement);
        row.substatement_start_us =
            if self.instance.call_statistics.is_enabled() { timestamp::now_us() } else { row.query_start_us };
        row.plan = None;
    }

    /// Reports the plan run by a top-level EXECUTE. An EXECUTE inside a routine is ignored, since its plan is not that
    /// of the client's statement.
    pub(crate) fn report_executed_plan(&self, plan: &Arc<Plan>) {
        let row = self.registration.activity.lock();
        let word = row.running_statement_text().trim_start().get(.."execute".len());
        if row.plan.is_none() && word.is_some_and(|word| word.eq_ignore_ascii_case("execute")) {
            drop(row);
            self.report_plan(plan);
        }
    }

    /// Reports the plan of the running statement. Skipped if the query text is very long, because the plan may then be
    /// very large.
    pub(crate) fn report_plan(&self, plan: &Arc<Plan>) {
        const MAX_QUERY_BYTES_FOR_PLAN_CAPTURE: usize = 16 << 10;
        if self.full_query_text.borrow().len() <= MAX_QUERY_BYTES_FOR_PLAN_CAPTURE {
            self.registration.activity.lock().plan = Some(plan.clone());
        }
    }

    /// Counts a new client session in the statistics.
    pub fn report_connected(&self) {
        self.handle().run_in_session(|| UsageCounter::Sessions.record(1));
    }

    /// Counts the fatal error that ends the session in the statistics.
    pub fn report_fatal(&self, error: &PgError) {
        let count = match error.code() {
            code::CONNECTION_FAILURE => UsageCounter::SessionsAbandoned,
            code::ADMIN_SHUTDOWN => UsageCounter::SessionsKilled,
            _ => UsageCounter::SessionsFatal,
        };
        self.handle().run_in_session(|| {
            count.record(1);
            UsageCounter::LockConflicts.record((error.code() == code::T_R_SERIALIZATION_FAILURE).into());
            UsageCounter::SnapshotConflicts.record((error.code() == code::SNAPSHOT_TOO_OLD).into());
        });
    }

    /// Updates the statistics when the session ends, counting an open transaction as rolled back.
    pub(crate) fn report_session_end(&self) {
        self.handle().run_in_session(|| {
            UsageCounter::Rollbacks.record(self.txn.get().is_some().into());
            self.tx().publish_changes(0, false);
            self.registration.activity.lock().change_state(ActivityState::Idle, timestamp::now_us());
        });
    }

    /// Returns the full text of the last query that the client sent.
    pub(crate) fn last_query_text(&self) -> String {
        let long = self.full_query_text.borrow();
        if long.is_empty() { self.registration.activity.lock().query.clone() } else { long.clone() }
    }

    /// Marks the session as idle, waiting for its client.
    pub(crate) fn report_idle(&self) {
        let doing = match self.transaction_block.status_byte() {
            b'T' => ActivityState::IdleInTransaction,
            b'E' => ActivityState::IdleInFailedTransaction,
            _ => ActivityState::Idle,
        };
        let mut row = self.registration.activity.lock();
        row.change_state(doing, timestamp::now_us());
        row.transaction_start_us =
            if doing == ActivityState::Idle { 0 } else { self.info.transaction_timestamp_us.get() };
        row.is_tracked = self.settings.bool(Parameter::TrackActivities);
        let name = self.settings.text(Parameter::ApplicationName);
        if row.application_name != *name {
            row.application_name.clear();
            row.application_name.push_str(&name);
        }
    }
}
