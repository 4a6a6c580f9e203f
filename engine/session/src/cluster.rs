//! The sessions' view of the other instances on the same volume, and the restrictions that apply on a reader.

mod cpu;

use crate::CancelSecret;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, io, types};
use redoubt_page::Lsn;
use redoubt_sql::tree::{LockMode, UtilityStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::{Parameter, SessionSettings};
use redoubt_txn::Isolation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

pub use cpu::cpu_percent;
pub use redoubt_exec::columnar::ReadReplicaDirectory;
pub use redoubt_functions::timestamp::now_us;

/// How often a session that waits for another instance checks for interrupts.
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum expected age of the last heartbeat from a healthy instance on another machine.
const MAX_HEARTBEAT_AGE_US: u64 = 2_000_000;

/// The current role of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The instance does not serve clients yet.
    #[default]
    Starting,
    /// The instance replays the writer's log and serves read-only queries.
    Reader,
    /// The instance has opened the volume for writing.
    Writer,
}

/// Why a reader does not apply the records that it has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplayHold {
    /// `pg_wal_replay_pause()` was called.
    Paused,
    /// Replay waits for a lock that a transaction on the reader holds.
    Conflict,
}

impl ReplayHold {
    /// Describes the cause, as a clause about the reader.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Paused => "its replay is paused",
            Self::Conflict => "its replay waits for a lock that one of its transactions holds",
        }
    }
}

/// An instance's state as of its last heartbeat. Times are microseconds since 2000-01-01 UTC.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// The instance's ID: the number `N` in its name, `instance-N`. It never changes.
    pub id: u16,
    /// The run ID: a random identifier that changes each time the instance starts.
    pub run: u64,
    /// The instance's process ID.
    pub pid: u32,
    /// The port on which clients can connect directly to this instance.
    pub port: u16,
    /// The address of the instance's machine. Release 0.6.0 does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The zone of the storage nodes on the instance's machine. The status command fills this in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<char>,
    /// The instance's `redoubt.promotion_tier`, once it has read its settings. See [`Member::promotion_tier`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion_tier: Option<u8>,
    /// The instance's current role.
    pub role: Role,
    /// What holds up replay on a reader, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay_hold: Option<ReplayHold>,
    /// The process ID of a session whose lock replay is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay_blocker_pid: Option<i32>,
    /// The LSN up to which commits are visible to the instance's snapshots.
    pub lsn: u64,
    /// The replication lag: how long the last batch of log records from the writer took to become visible, or has been
    /// waiting so far.
    pub lag_us: u64,
    /// The number of sessions on the instance.
    pub connections: usize,
    /// The next time at which a scheduled `pg_cron` job needs a writer to be running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_job_us: Option<i64>,
    /// CPU usage; see [`cpu_percent`].
    pub cpu_percent: Option<f32>,
    /// When the instance reported this state.
    pub at_us: i64,
}

impl Member {
    /// Returns the instance's name, `instance-N`.
    pub fn name(&self) -> String {
        format!("instance-{}", self.id)
    }

    /// Returns the instance's rank as the next writer: the lowest tier comes first. An instance that reports none has
    /// the default of the setting.
    pub fn promotion_tier(&self) -> u8 {
        self.promotion_tier.unwrap_or(1)
    }

    /// Returns the replication lag. If a reader's heartbeats have stopped, the time since its last heartbeat is added,
    /// because the reader is not known to have applied anything since.
    pub fn effective_lag_us(&self) -> u64 {
        let silence_us = u64::try_from(now_us().saturating_sub(self.at_us)).unwrap_or(0);
        let is_silent = self.role == Role::Reader && self.at_us > 0 && silence_us > MAX_HEARTBEAT_AGE_US;
        self.lag_us.saturating_add(if is_silent { silence_us } else { 0 })
    }
}

/// The writer's view of its log stream to one reader.
#[derive(Clone, Copy, Debug, Default)]
pub struct WalSenderState {
    /// When the stream started.
    pub started_us: i64,
    /// The LSN up to which commits are visible to the reader's snapshots, or 0 before the reader's first report.
    pub applied_lsn: u64,
    /// The LSN up to which the reader has received the log, or 0 before its first report.
    pub received_lsn: u64,
    /// How long the last batch of log records that the reader received took to reach it.
    pub receive_lag_us: u64,
    /// The reader's xmin, which holds back vacuum.
    pub xmin: u64,
    /// When the reader last reported its progress to the writer.
    pub last_reply_us: i64,
}

/// A reader's view of its log stream from the writer.
#[derive(Clone, Copy, Debug)]
pub struct WalReceiverState {
    /// The LSN at which the stream started.
    pub start_lsn: u64,
    /// The end LSN of the last batch of log records received.
    pub received_lsn: u64,
    /// When the writer sent the last batch of log records.
    pub sent_us: i64,
    /// When the last batch of log records arrived.
    pub received_us: i64,
}

/// The cluster as one instance sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterStatus {
    /// The state of this instance.
    pub local_member: Member,
    /// All instances, as of their last heartbeats.
    pub members: Vec<Member>,
    /// On the writer: the log streams, keyed by each reader's [`Member::run`].
    pub wal_senders: BTreeMap<u64, WalSenderState>,
    /// The LSN up to which the log has been sent to readers.
    pub sent_lsn: u64,
    /// The incoming log stream, on a reader that is connected to a writer.
    pub receiver: Option<WalReceiverState>,
    /// The commit time of the last transaction that this instance has replayed.
    pub last_commit_us: Option<i64>,
    /// On a writer that was promoted, the LSN at which its replay ended.
    pub replay_end_lsn: Option<u64>,
    /// Whether replay is paused, on a reader.
    pub pause_state: ReplayPauseState,
}

/// The replay pause state, as controlled by `pg_wal_replay_pause()`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplayPauseState {
    /// Replay is not paused.
    #[default]
    NotPaused,
    /// A pause was requested, but replay may still finish its current step.
    Requested,
    /// Replay is paused.
    Paused,
}

impl ReplayPauseState {
    /// Requests a pause if `is_wanted`, and otherwise resumes replay.
    pub fn set_requested(&mut self, is_wanted: bool) {
        if is_wanted == (*self == Self::NotPaused) {
            *self = if is_wanted { Self::Requested } else { Self::NotPaused };
        }
    }

    /// Called by replay between two steps to apply a requested pause. Returns whether replay must wait.
    pub fn apply_pause_request(&mut self) -> bool {
        if *self == Self::Requested {
            *self = Self::Paused;
        }
        *self == Self::Paused
    }
}

/// A cluster condition that a session can wait for.
#[derive(Clone, Copy, Debug)]
pub enum WaitCondition {
    /// The given LSN is visible to snapshots on this instance.
    Visible(Lsn),
    /// The given LSN is visible to snapshots on every reader.
    AppliedByReaders(Lsn),
    /// The request with this sequence number, made by [`Cluster::request_catch_up`], has been satisfied.
    CaughtUp(u64),
    /// This instance is the writer.
    Promoted,
}

/// An instance's interface to the other instances of the cluster.
pub trait Cluster: Send + Sync {
    /// Returns the current status of the cluster.
    fn status(&self) -> ClusterStatus;
    /// Begins a switchover to this instance.
    fn request_promotion(&self);
    /// Passes a cancel request to all instances.
    fn forward_cancel(&self, pid: i32, secret: CancelSecret);
    /// Asks the writer for its latest commit. The returned condition is met once snapshots here see every commit that
    /// was acknowledged before the call. Returns `None` on a standby, which cannot make this request.
    fn request_catch_up(&self) -> Option<WaitCondition>;
    /// Pauses or resumes replay.
    fn pause_replay(&self, is_wanted: bool);
    /// Blocks until the condition is met or the timeout expires. Returns whether it was met.
    fn wait(&self, goal: WaitCondition, timeout: Duration) -> bool;
}

/// Whether a session with these settings runs on a reader.
pub(crate) fn in_recovery(settings: &SessionSettings) -> bool {
    settings.bool(Parameter::InHotStandby)
}

/// Fails with `55000` on a reader. `subject` names the functions that need the writer, for the hint.
pub(crate) fn check_recovery_has_ended(settings: &SessionSettings, subject: &str) -> PgResult<()> {
    if !in_recovery(settings) {
        return Ok(());
    }
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is in progress")
        .hint(format!("{subject} cannot be executed during recovery.")))
}

/// Fails with `55000` on a reader, for a function that reports the end of the log or writes to it.
pub(crate) fn check_may_control_wal(settings: &SessionSettings) -> PgResult<()> {
    check_recovery_has_ended(settings, "WAL control functions")
}

impl Session {
    /// Whether this instance is a reader. After a promotion, the value changes when the session receives its next
    /// message.
    pub(crate) fn in_recovery(&self) -> bool {
        in_recovery(&self.settings)
    }

    /// Fails with `25006` on a reader.
    pub(crate) fn check_not_in_recovery(&self, command: &str) -> PgResult<()> {
        let refusal = || {
            PgError::new(code::READ_ONLY_SQL_TRANSACTION, format!("cannot execute {command} during recovery"))
        };
        if self.in_recovery() { Err(refusal()) } else { Ok(()) }
    }

    /// On a reader, rejects the utility statements that PostgreSQL allows in a read-only transaction but not during
    /// recovery.
    pub(crate) fn check_utility_in_recovery(&self, utility: &UtilityStatement) -> PgResult<()> {
        use UtilityStatement as U;
        match utility {
            U::Lock { mode, .. } if *mode <= LockMode::RowExclusive => Ok(()),
            U::Lock { .. }
            | U::Vacuum(_)
            | U::Cluster { .. }
            | U::Repack(_)
            | U::Reindex { .. }
            | U::Listen { .. }
            | U::Notify { .. } => self.check_not_in_recovery(&utility.command_tag()),
            _ => Ok(()),
        }
    }

    /// Checks a change of the transaction's access mode. Making it read-write fails on a reader instance, and also once
    /// the transaction has read data as SERIALIZABLE READ ONLY.
    pub(crate) fn check_access_mode(&self, read_only: bool) -> PgResult<()> {
        if !read_only && self.txn.get().is_some_and(|txn| txn.must_stay_read_only()) {
            return Err(redoubt_statement::settings::read_write_after_query_error());
        }
        if !read_only && self.in_recovery() {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "cannot set transaction read-write mode during recovery",
            ));
        }
        Ok(())
    }

    /// Checks a change of the transaction's isolation level. A reader refuses SERIALIZABLE.
    pub(crate) fn check_isolation_in_recovery(&self, before: Isolation) -> PgResult<()> {
        let level = self.tx().txn().isolation();
        if level == Isolation::Serializable && level != before && self.in_recovery() {
            let message = "cannot use serializable mode in a hot standby";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                .hint("You can use REPEATABLE READ instead."));
        }
        Ok(())
    }

    /// Waits interruptibly for a condition. Returns whether it was met within `limit`.
    pub(crate) fn wait_for_condition(&self, goal: WaitCondition, limit: Duration) -> PgResult<bool> {
        let begun = Instant::now();
        let look = |patience| match (self.instance.cluster(), goal) {
            (Some(cluster), _) => cluster.wait(goal, patience),
            (None, WaitCondition::Visible(lsn)) => {
                let is_visible = || self.instance.durable_lsn() >= lsn;
                self.info.backend.interrupts().wait(Some(Instant::now() + patience), is_visible)
            }
            (None, _) => true,
        };
        redoubt_buffer::WaitEvent::SyncRep.report_while_blocking(|| {
            while !look(INTERRUPT_CHECK_INTERVAL.min(limit.saturating_sub(begun.elapsed()))) {
                self.info.backend.check_for_interrupts()?;
                if begun.elapsed() >= limit {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// Executes WAIT FOR LSN. A timeout of 0 means no timeout.
    pub(crate) fn wait_for_lsn(&self, text: &str, timeout_ms: u32) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        let lsn = io::input(types::PG_LSN, -1, text, &StatementScope::current(self.tx())?.env())?;
        let Datum::Lsn(lsn) = lsn else { return Err(lsn.type_mismatch_error("pg_lsn")) };
        let limit = if timeout_ms == 0 { Duration::MAX } else { Duration::from_millis(timeout_ms.into()) };
        if self.wait_for_condition(WaitCondition::Visible(Lsn::new(lsn)), limit)? {
            return self.info.backend.check_snapshot_not_pinned();
        }
        Err(PgError::new(code::QUERY_CANCELED, format!("timed out while waiting for LSN {text}")))
    }

    /// Called before a client's statement. If a reader has replayed an online rewrite of a table that the transaction
    /// uses, the statement moves on to the new table, unless a cursor or a portal may still read the old one.
    #[inline]
    pub(crate) fn move_past_online_rewrites(&self) {
        if let Some(txn) = self.txn.get() {
            txn.unpin_snapshot(|| self.cursors.borrow().is_empty() && self.portals.are_all_finished());
        }
    }

    /// Implements `redoubt.read_consistency = session`: before a transaction on a reader, waits until all commits
    /// acknowledged so far are visible.
    pub(crate) fn wait_for_acknowledged_commits(&self) -> PgResult<()> {
        let is_wanted = |_: &_| &*self.settings.text(Parameter::ReadConsistency) == "session";
        let Some(cluster) = self.instance.cluster().filter(is_wanted) else { return Ok(()) };
        let limit = Duration::from_secs(self.settings.int(Parameter::FailoverWait) as u64);
        let goal = cluster
            .request_catch_up()
            .ok_or_else(|| PgError::unsupported("redoubt.read_consistency = session on a standby"))?;
        if self.wait_for_condition(goal, limit)? {
            return Ok(());
        }
        Err(PgError::new(
            code::QUERY_CANCELED,
            "this reader has not caught up within redoubt.failover_wait_s",
        ))
    }

    /// Implements `synchronous_commit = remote_apply`: waits until all readers have applied the commit. The transaction
    /// stays committed even if the wait is canceled.
    pub(crate) fn wait_for_readers_to_apply(&self, commit: Lsn) {
        if self.instance.cluster().is_none() {
            return;
        }
        let durable = self.info.shared.engine.pool().wait_durable(commit);
        if durable.is_ok()
            && self.wait_for_condition(WaitCondition::AppliedByReaders(commit), Duration::MAX).is_err()
        {
            let warning = PgError::report(Severity::Warning, code::WARNING, "canceling wait for readers");
            self.emit_notice(
                warning.detail("The transaction has committed, but readers may not show it yet."),
            );
        }
    }
}
