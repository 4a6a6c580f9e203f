//! What sessions know of the other instances on their volume, and what they may not do on a reader.

mod cpu;

use crate::CancelSecret;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, io, types};
use redoubt_page::Lsn;
use redoubt_sql::tree::{LockMode, UtilityStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub use cpu::cpu_percent;
pub use redoubt_functions::timestamp::now_us;
pub use redoubt_statement::executor::Readers;

/// How long an interrupt may go unnoticed by a session that waits for another instance.
const LOOK: Duration = Duration::from_millis(20);
/// News of a sound instance on another machine may be so old.
const NEWS_US: u64 = 2_000_000;

/// What an instance does at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It serves nobody yet.
    #[default]
    Starting,
    /// It follows the writer.
    Reader,
    /// It has opened the volume.
    Writer,
}

/// An instance, as it last described itself. Times here are microseconds since 2000-01-01 UTC.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// The number in its name, which never changes.
    pub id: u16,
    /// Another number each time it starts.
    pub run: u64,
    /// Its process.
    pub pid: u32,
    /// Its own port.
    pub port: u16,
    /// Its role.
    pub role: Role,
    /// What its snapshots see.
    pub lsn: u64,
    /// How long the writer's last frame took to become visible, or has been waiting to.
    pub lag_us: u64,
    /// Its sessions.
    pub connections: usize,
    /// When a scheduled job needs a writer next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_job_us: Option<i64>,
    /// See [`cpu_percent`]. Earlier releases do not report it.
    pub cpu_percent: Option<f32>,
    /// When it said so.
    pub at_us: i64,
}

impl Member {
    /// `instance-N`.
    pub fn name(&self) -> String {
        format!("instance-{}", self.id)
    }

    /// The lag that can be vouched for now. A reader that has fallen silent is not known to have applied anything since.
    pub fn checked_lag_us(&self) -> u64 {
        let silence_us = u64::try_from(now_us().saturating_sub(self.at_us)).unwrap_or(0);
        let is_silent = self.role == Role::Reader && self.at_us > 0 && silence_us > NEWS_US;
        self.lag_us.saturating_add(if is_silent { silence_us } else { 0 })
    }
}

/// The writer's end of a stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sender {
    /// When it began.
    pub started_us: i64,
    /// What the reader's snapshots see; 0 until it has reported.
    pub applied_lsn: u64,
    /// What it holds vacuum at.
    pub xmin: u64,
    /// When it last reported.
    pub replied_us: i64,
}

/// A reader's end.
#[derive(Clone, Copy, Debug)]
pub struct Receiver {
    /// Where it began.
    pub start_lsn: u64,
    /// The end of the last frame.
    pub received_lsn: u64,
    /// When that was sent.
    pub sent_us: i64,
    /// When it arrived.
    pub received_us: i64,
}

/// The cluster as one instance sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterStatus {
    /// This instance.
    pub own: Member,
    /// All, as of their last heartbeats.
    pub members: Vec<Member>,
    /// On the writer: the streams, by their readers' runs.
    pub senders: BTreeMap<u64, Sender>,
    /// How far they go.
    pub sent_lsn: u64,
    /// On a reader that has a writer.
    pub receiver: Option<Receiver>,
    /// When the last transaction that it has replayed committed.
    pub last_commit_us: Option<i64>,
    /// On a reader.
    pub pause: Pause,
}

/// What has become of `pg_wal_replay_pause()`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pause {
    /// Replay goes on.
    #[default]
    Off,
    /// It may still apply what it is at.
    Requested,
    /// It applies nothing.
    Paused,
}

impl Pause {
    /// For who pauses or resumes.
    pub fn wish(&mut self, is_wanted: bool) {
        if is_wanted == (*self == Self::Off) {
            *self = if is_wanted { Self::Requested } else { Self::Off };
        }
    }

    /// For replay, between two steps. Returns whether it must wait.
    pub fn take_effect(&mut self) -> bool {
        if *self == Self::Requested {
            *self = Self::Paused;
        }
        *self == Self::Paused
    }
}

/// What a session may wait for.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    /// Snapshots here see this position.
    Visible(Lsn),
    /// Those of every reader do.
    AppliedByReaders(Lsn),
    /// See [`Cluster::ask_writer`].
    Answered(u64),
    /// This instance is the writer.
    Promoted,
}

/// An instance's way to the others.
pub trait Cluster: Send + Sync {
    /// Where everything stands.
    fn status(&self) -> ClusterStatus;
    /// Begins a switchover to this instance.
    fn ask_for_promotion(&self);
    /// Passes a cancel request to all instances.
    fn forward_cancel(&self, pid: i32, secret: CancelSecret);
    /// The goal is reached when snapshots here see every commit that was acknowledged before the call. A standby has
    /// no way to ask.
    fn ask_writer(&self) -> Option<Goal>;
    /// Pauses or resumes replay.
    fn pause_replay(&self, is_wanted: bool);
    /// Blocks. Returns whether the goal is reached.
    fn wait(&self, goal: Goal, patience: Duration) -> bool;
}

impl Session {
    /// Whether this is a reader. The session learns of a promotion with its next message.
    pub(crate) fn in_recovery(&self) -> bool {
        self.settings.bool(Parameter::InHotStandby)
    }

    /// Fails with `25006` on a reader.
    pub(crate) fn check_not_in_recovery(&self, command: &str) -> PgResult<()> {
        let refusal = || {
            PgError::new(code::READ_ONLY_SQL_TRANSACTION, format!("cannot execute {command} during recovery"))
        };
        if self.in_recovery() { Err(refusal()) } else { Ok(()) }
    }

    /// Refuses on a reader what a read-only transaction on the writer may do.
    pub(crate) fn check_utility_in_recovery(&self, utility: &UtilityStatement) -> PgResult<()> {
        use UtilityStatement as U;
        match utility {
            U::Lock { mode, .. } if *mode <= LockMode::RowExclusive => Ok(()),
            U::Lock { .. }
            | U::Vacuum(_)
            | U::Cluster { .. }
            | U::Reindex { .. }
            | U::Listen { .. }
            | U::Notify { .. } => self.check_not_in_recovery(&utility.tag()),
            _ => Ok(()),
        }
    }

    /// Fails if the transaction is to write, and is on a reader or has read as SERIALIZABLE READ ONLY.
    pub(crate) fn check_access_mode(&self, read_only: bool) -> PgResult<()> {
        if !read_only && self.txn.get().is_some_and(|txn| txn.is_bound_to_read_only()) {
            return Err(redoubt_statement::settings::too_late_for_read_write());
        }
        if !read_only && self.in_recovery() {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "cannot set transaction read-write mode during recovery",
            ));
        }
        Ok(())
    }

    /// Returns whether the goal was reached within the limit.
    pub(crate) fn wait_for_goal(&self, goal: Goal, limit: Duration) -> PgResult<bool> {
        let begun = Instant::now();
        let look = |patience| match (self.instance.cluster(), goal) {
            (Some(cluster), _) => cluster.wait(goal, patience),
            (None, Goal::Visible(lsn)) => {
                let is_visible = || self.instance.durable_end() >= lsn;
                self.facts.backend.interrupts().wait(Some(Instant::now() + patience), is_visible)
            }
            (None, _) => true,
        };
        redoubt_buffer::Wait::SyncRep.blocking(|| {
            while !look(LOOK.min(limit.saturating_sub(begun.elapsed()))) {
                self.facts.backend.check_for_interrupts()?;
                if begun.elapsed() >= limit {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// WAIT FOR LSN. A timeout of 0 is none.
    pub(crate) fn wait_for_lsn(&self, text: &str, timeout_ms: u32) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        let lsn = io::input(types::PG_LSN, -1, text, &StatementScope::current(self.tx())?.env())?;
        let Datum::Lsn(lsn) = lsn else { return Err(lsn.mismatch("pg_lsn")) };
        let limit = if timeout_ms == 0 { Duration::MAX } else { Duration::from_millis(timeout_ms.into()) };
        if self.wait_for_goal(Goal::Visible(Lsn::new(lsn)), limit)? {
            return Ok(());
        }
        Err(PgError::new(code::QUERY_CANCELED, format!("timed out while waiting for LSN {text}")))
    }

    /// `redoubt.read_consistency = session`: before a transaction on a reader, waits for all commits acknowledged so far.
    pub(crate) fn catch_up(&self) -> PgResult<()> {
        let is_wanted = |_: &_| &*self.settings.text(Parameter::ReadConsistency) == "session";
        let Some(cluster) = self.instance.cluster().filter(is_wanted) else { return Ok(()) };
        let limit = Duration::from_secs(self.settings.int(Parameter::FailoverWait) as u64);
        let goal = cluster
            .ask_writer()
            .ok_or_else(|| PgError::unsupported("redoubt.read_consistency = session on a standby"))?;
        if self.wait_for_goal(goal, limit)? {
            return Ok(());
        }
        Err(PgError::new(
            code::QUERY_CANCELED,
            "this reader has not caught up within redoubt.failover_wait_s",
        ))
    }

    /// `synchronous_commit = remote_apply`. The commit stands, however the wait ends.
    pub(crate) fn wait_for_readers(&self, commit: Lsn) {
        if self.instance.cluster().is_none() {
            return;
        }
        let durable = self.facts.shared.engine.pool().wait_durable(commit);
        if durable.is_ok() && self.wait_for_goal(Goal::AppliedByReaders(commit), Duration::MAX).is_err() {
            let warning = PgError::report(Severity::Warning, code::WARNING, "canceling wait for readers");
            self.notice(warning.detail("The transaction has committed, but readers may not show it yet."));
        }
    }
}
