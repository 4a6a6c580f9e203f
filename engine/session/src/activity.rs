//! What a session is doing, as other sessions see it (`pg_stat_activity`).

use crate::session::Session;
use parking_lot::Mutex;
use redoubt_buffer::{Count, Wait};
use redoubt_error::{PgError, code};
use redoubt_functions::{Oid, timestamp};
use redoubt_plan::Plan;
use redoubt_statement::facts::EncryptionFacts;
use redoubt_statement::settings::Parameter;
use redoubt_version::Behavior;
use std::net::IpAddr;
use std::sync::Arc;

/// How much of a statement's text is shown (`track_activity_query_size`).
pub(crate) const QUERY_BYTES: usize = 1023;

/// A session's state, in the words of `pg_stat_activity.state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doing {
    /// Runs a statement.
    Active,
    /// Waits for its client outside a transaction.
    Idle,
    /// Waits for its client inside one.
    IdleInTransaction,
    /// Waits for its client in a transaction that has failed.
    IdleInFailedTransaction,
}

impl Doing {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Doing::Active => "active",
            Doing::Idle => "idle",
            Doing::IdleInTransaction => "idle in transaction",
            Doing::IdleInFailedTransaction => "idle in transaction (aborted)",
        }
    }
}

/// One session's row. Times are microseconds since 2000-01-01 UTC, 0 for none.
#[derive(Clone)]
pub(crate) struct Activity {
    pub database: Oid,
    pub user: Oid,
    /// It is no client's, but looks after tables.
    pub automatic: bool,
    /// It is a subscription's worker.
    pub applies: bool,
    /// It is the console's.
    pub is_observer: bool,
    /// Its `track_activities`.
    pub is_tracked: bool,
    /// If it is a replication connection.
    pub sender: Option<crate::replication::Progress>,
    pub application_name: String,
    pub client_address: Option<(IpAddr, u16)>,
    pub encryption: Option<EncryptionFacts>,
    pub session_start_us: i64,
    pub transaction_start_us: i64,
    pub query_start_us: i64,
    pub state_change_us: i64,
    pub doing: Doing,
    pub query: String,
    /// If the query has several statements, the one that runs. Otherwise empty.
    part: String,
    part_start_us: i64,
    /// The plan that the query runs by.
    pub plan: Option<Arc<Plan>>,
    /// `wait_event_type` and `wait_event`; filled in when others look.
    pub wait: Option<(&'static str, &'static str)>,
}

/// What moves of an idle session's row.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct MovedActivity {
    session_start_us: i64,
    query_start_us: i64,
    state_change_us: i64,
    query: String,
}

impl Activity {
    pub(crate) fn describe_for_move(&self) -> MovedActivity {
        let Activity {
            session_start_us,
            query_start_us,
            state_change_us,
            query,
            // These follow from the login and the settings.
            database: _,
            user: _,
            is_tracked: _,
            application_name: _,
            client_address: _,
            encryption: _,
            // Sessions of these kinds do not move.
            automatic: _,
            applies: _,
            is_observer: _,
            sender: _,
            // These end with a statement or a transaction.
            transaction_start_us: _,
            doing: _,
            part: _,
            part_start_us: _,
            plan: _,
            wait: _,
        } = self.clone();
        MovedActivity { session_start_us, query_start_us, state_change_us, query }
    }

    pub(crate) fn restore_moved(&mut self, moved: MovedActivity) {
        let MovedActivity { session_start_us, query_start_us, state_change_us, query } = moved;
        (self.session_start_us, self.query_start_us) = (session_start_us, query_start_us);
        (self.state_change_us, self.query) = (state_change_us, query);
    }

    /// The statement of the query that runs.
    pub(crate) fn statement(&self) -> &str {
        if self.part.is_empty() { &self.query } else { &self.part }
    }

    pub(crate) fn statement_start_us(&self) -> i64 {
        if self.part.is_empty() { self.query_start_us } else { self.part_start_us }
    }

    /// The row for `pg_stat_activity`, which shows no statement of a session that is not tracked.
    pub(crate) fn shown(self) -> Activity {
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

    /// Counts the time in the state that ends now.
    fn change_state(&mut self, doing: Doing, now_us: i64) {
        let spent_us = (now_us - self.state_change_us).max(0).cast_unsigned();
        Count::SessionUs.note(spent_us);
        match self.doing {
            Doing::Active => Count::ActiveUs.note(spent_us),
            Doing::Idle => {}
            _ => Count::IdleInTransactionUs.note(spent_us),
        }
        (self.doing, self.state_change_us) = (doing, now_us);
    }

    /// The row for others. To its client, a statement runs until its answer has left.
    pub(crate) fn seen(&self, wait: Option<Wait>, lock: Option<&'static str>) -> Activity {
        let doing = if wait.is_some() { Doing::Active } else { self.doing };
        let wait = wait.or((doing != Doing::Active).then_some(Wait::ClientRead)).map(wait_names);
        Activity { doing, wait: lock.map(|kind| ("Lock", kind)).or(wait), ..self.clone() }
    }
}

/// `wait_event_type` and `wait_event`, as the cluster's version spells them.
pub(crate) fn wait_names(wait: Wait) -> (&'static str, &'static str) {
    let (kind, name) = wait.names();
    let revised = match wait {
        Wait::BufferIo => "BufferIo",
        Wait::WalWrite => "WalWrite",
        Wait::BufFileRead => "BuffileRead",
        Wait::BufFileWrite => "BuffileWrite",
        _ => name,
    };
    (kind, Behavior::CamelCaseWaitEvents.choose(revised, name))
}

impl Default for Activity {
    fn default() -> Self {
        Activity {
            database: 0,
            user: 0,
            automatic: false,
            applies: false,
            is_observer: false,
            is_tracked: true,
            sender: None,
            application_name: String::new(),
            client_address: None,
            encryption: None,
            session_start_us: 0,
            transaction_start_us: 0,
            query_start_us: 0,
            state_change_us: 0,
            doing: Doing::Idle,
            query: String::new(),
            part: String::new(),
            part_start_us: 0,
            plan: None,
            wait: None,
        }
    }
}

/// A row that its session writes and others read.
pub(crate) type SharedActivity = Arc<Mutex<Activity>>;

impl Session {
    /// The session exists.
    pub(crate) fn report_start(&self, encryption: Option<EncryptionFacts>) {
        let mut row = self.registration.activity.lock();
        row.database = self.facts.database;
        row.user = self.facts.user_oid();
        row.client_address = self.facts.client_address;
        row.encryption = encryption;
        row.is_tracked = self.settings.bool(Parameter::TrackActivities);
        row.session_start_us = self.facts.statement_timestamp_us;
        row.state_change_us = self.facts.statement_timestamp_us;
        row.application_name.push_str(&self.settings.text(Parameter::ApplicationName));
    }

    /// It has moved here, and has its settings again.
    pub(crate) fn report_resumed(&self) {
        let mut row = self.registration.activity.lock();
        row.is_tracked = self.settings.bool(Parameter::TrackActivities);
        row.application_name = self.settings.text(Parameter::ApplicationName).to_string();
    }

    /// It runs a statement that has just arrived.
    pub(crate) fn report_running(&self, text: &str) {
        let mut end = text.len().min(QUERY_BYTES);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        if end < text.len() {
            text.clone_into(&mut self.long_text.borrow_mut());
            self.long_text_changed();
        } else if !self.long_text.borrow().is_empty() {
            self.long_text.take();
            self.long_text_changed();
        }
        let now = self.facts.statement_timestamp_us;
        let mut row = self.registration.activity.lock();
        // The buffers are kept, so that this copies and does not allocate.
        row.query.clear();
        row.part.clear();
        row.query.push_str(&text[..end]);
        row.query_start_us = now;
        row.change_state(Doing::Active, now);
        row.plan = None;
        row.transaction_start_us =
            if self.txn.get().is_some() { self.facts.transaction_timestamp_us.get() } else { now };
    }

    /// It goes on to one of the query's several statements.
    pub(crate) fn report_part(&self, text: &str) {
        let mut row = self.registration.activity.lock();
        text[..text.floor_char_boundary(QUERY_BYTES)].clone_into(&mut row.part);
        row.part_start_us =
            if self.instance.calls.is_on() { timestamp::now_us() } else { row.query_start_us };
        row.plan = None;
    }

    /// EXECUTE runs this plan. That of a routine's EXECUTE is not the statement's.
    pub(crate) fn report_executed_plan(&self, plan: &Arc<Plan>) {
        let row = self.registration.activity.lock();
        let word = row.statement().trim_start().get(.."execute".len());
        if row.plan.is_none() && word.is_some_and(|word| word.eq_ignore_ascii_case("execute")) {
            drop(row);
            self.report_plan(plan);
        }
    }

    /// It runs this plan. That of a very long text may be very large, and is not kept.
    pub(crate) fn report_plan(&self, plan: &Arc<Plan>) {
        const LONGEST_BYTES: usize = 16 << 10;
        if self.long_text.borrow().len() <= LONGEST_BYTES {
            self.registration.activity.lock().plan = Some(plan.clone());
        }
    }

    /// Counts it as a client's session.
    pub fn report_connected(&self) {
        self.lifeline().attend(|| Count::Sessions.note(1));
    }

    /// Counts the error that ends it.
    pub fn report_fatal(&self, error: &PgError) {
        let count = match error.code() {
            code::CONNECTION_FAILURE => Count::SessionsAbandoned,
            code::ADMIN_SHUTDOWN => Count::SessionsKilled,
            _ => Count::SessionsFatal,
        };
        self.lifeline().attend(|| {
            count.note(1);
            Count::LockConflicts.note((error.code() == code::T_R_SERIALIZATION_FAILURE).into());
            Count::SnapshotConflicts.note((error.code() == code::SNAPSHOT_TOO_OLD).into());
        });
    }

    /// It ends, and so does its transaction.
    pub(crate) fn report_end(&self) {
        self.lifeline().attend(|| {
            Count::Rollbacks.note(self.txn.get().is_some().into());
            self.tx().publish_changes(0, false);
            self.registration.activity.lock().change_state(Doing::Idle, timestamp::now_us());
        });
    }

    /// What the client has sent last.
    pub(crate) fn sent_text(&self) -> String {
        let long = self.long_text.borrow();
        if long.is_empty() { self.registration.activity.lock().query.clone() } else { long.clone() }
    }

    /// It waits for its client.
    pub(crate) fn report_waiting(&self) {
        let doing = match self.block.status() {
            b'T' => Doing::IdleInTransaction,
            b'E' => Doing::IdleInFailedTransaction,
            _ => Doing::Idle,
        };
        let mut row = self.registration.activity.lock();
        row.change_state(doing, timestamp::now_us());
        row.transaction_start_us =
            if doing == Doing::Idle { 0 } else { self.facts.transaction_timestamp_us.get() };
        row.is_tracked = self.settings.bool(Parameter::TrackActivities);
        let name = self.settings.text(Parameter::ApplicationName);
        if row.application_name != *name {
            row.application_name.clear();
            row.application_name.push_str(&name);
        }
    }
}
