//! The transaction information that the writer sends to read replicas along with the redo records. Also tracks the
//! replicas' snapshots, whose row versions the writer must retain.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use redoubt_buffer::Lsn;
use serde::{Deserialize, Serialize};

use crate::horizon::OpenSnapshots;
use crate::locks::LockTag;
use crate::manager::TxnManager;
use crate::table::XidState;
use crate::xid::Xid;

/// The effects of a commit on the sessions of read replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCommitEffects {
    /// The objects that the transaction had locked in ACCESS EXCLUSIVE mode.
    pub locks: Vec<LockTag>,
    /// The relations that an online rewrite had locked. They are not in `locks`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub swapped: Vec<LockTag>,
    /// Whether the transaction changed a system catalog.
    pub changes_catalog: bool,
}

/// The outcomes of the transactions that ended between two LSNs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnOutcomes {
    /// The committed transactions, with their commit LSNs.
    pub commits: Vec<(Xid, u64)>,
    /// All transactions below this ID have ended. One that is not in `commits` either aborted, or committed before the
    /// LSN range that these outcomes cover.
    pub settled: u64,
    /// The next transaction ID to be assigned. No transaction with this ID or a higher one has committed.
    pub next_xid: u64,
    /// The time of the last commit in `commits`, in microseconds since 2000-01-01.
    pub commit_time_us: Option<i64>,
    /// The combined effects of all the commits.
    pub effects: ReplicaCommitEffects,
}

/// A commit that has not been sent to the read replicas yet.
pub(crate) struct UnstreamedCommit {
    pub(crate) lsn: Lsn,
    pub(crate) time_us: i64,
    pub(crate) xids: Vec<Xid>,
    pub(crate) effects: ReplicaCommitEffects,
}

/// The state that the writer keeps for its read replicas: the commits not yet sent to them, and their snapshots.
/// It exists only if the writer can have replicas.
pub(crate) struct ReplicaJournal {
    /// The commits not yet sent to the read replicas. They are in log order, since each is added while its record is
    /// appended to the log.
    pub(crate) commits: Mutex<VecDeque<UnstreamedCommit>>,
    pub(crate) replica_snapshots: Mutex<OpenSnapshots>,
}

impl TxnManager {
    /// Starts recording commits for read replicas. No row version is removed until [`TxnManager::set_replica_snapshots`]
    /// allows it.
    pub fn start_replica_journal(&self) {
        let replica_snapshots = Mutex::new(OpenSnapshots::since(Lsn::ZERO, Xid::INVALID));
        self.inner
            .replica_journal
            .get_or_init(|| ReplicaJournal { commits: Mutex::default(), replica_snapshots });
    }

    fn journal(&self) -> &ReplicaJournal {
        self.inner.replica_journal.get().expect("the journal was begun")
    }

    /// Records the snapshots that the read replicas have or will have.
    pub fn set_replica_snapshots(&self, snapshots: OpenSnapshots) {
        *self.journal().replica_snapshots.lock() = snapshots;
    }

    /// Advances and returns the transaction ID below which all transactions have ended. Each of them has aborted, or
    /// has committed at or below any volume durable LSN (VDL) that is read after this call.
    pub fn advance_settled_xid_watermark(&self) -> Xid {
        self.inner.advance_watermark_fully();
        Xid::new(self.inner.settled_watermark.load(Ordering::Acquire))
    }

    /// Removes and returns the commits up to `vdl` that have not been sent to the read replicas. `settled`, the ID
    /// below which all transactions have ended, must come from [`TxnManager::advance_settled_xid_watermark`]. `vdl`
    /// must have been read after that call.
    pub fn take_unstreamed_outcomes(&self, settled: Xid, vdl: Lsn) -> TxnOutcomes {
        let mut outcomes =
            TxnOutcomes { settled: settled.get(), next_xid: self.next_xid().get(), ..TxnOutcomes::default() };
        let mut commits = self.journal().commits.lock();
        while let Some(commit) = commits.pop_front_if(|commit| commit.lsn <= vdl) {
            outcomes.commits.extend(commit.xids.iter().map(|xid| (*xid, commit.lsn.get())));
            outcomes.commit_time_us = Some(commit.time_us);
            outcomes.effects.locks.extend(commit.effects.locks);
            outcomes.effects.swapped.extend(commit.effects.swapped);
            outcomes.effects.changes_catalog |= commit.effects.changes_catalog;
        }
        outcomes
    }

    /// Returns the recent transaction outcomes for a read replica that starts at `vdl`. The replica cannot read them
    /// from the status pages, because those will be ahead of its snapshots.
    pub fn outcomes_for_new_replica(&self, settled: Xid, vdl: Lsn) -> TxnOutcomes {
        let (settled, next_xid) = (settled.get(), self.next_xid().get());
        let directory = self.inner.commit_table.directory();
        let commits = (settled..next_xid).map(Xid::new).filter_map(|xid| match directory.state(xid) {
            Some(XidState::Committed(lsn)) if lsn <= vdl => Some((xid, lsn.get())),
            _ => None,
        });
        TxnOutcomes { commits: commits.collect(), settled, next_xid, ..TxnOutcomes::default() }
    }
}
