//! What the writer's transactions tell readers beside their records, and what readers hold back here.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use redoubt_buffer::Lsn;
use serde::{Deserialize, Serialize};

use crate::locks::LockTag;
use crate::manager::TxnManager;
use crate::table::XidState;
use crate::xid::Xid;

/// What a commit means for readers' sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effects {
    /// What it had locked in ACCESS EXCLUSIVE mode.
    pub locks: Vec<LockTag>,
    /// Whether it changed a system catalog.
    pub changes_catalog: bool,
}

/// What became of transactions between two positions of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    /// Those that committed, with the LSNs of their commits.
    pub commits: Vec<(Xid, u64)>,
    /// Every other transaction below has failed, or committed before.
    pub settled: u64,
    /// None from here on has committed.
    pub next_xid: u64,
    /// When the last of them committed, in microseconds since 2000-01-01.
    pub commit_time_us: Option<i64>,
    /// Those of all the commits.
    pub effects: Effects,
}

/// A commit that readers have not been told of.
pub(crate) struct Commit {
    pub(crate) lsn: Lsn,
    pub(crate) time_us: i64,
    pub(crate) xids: Vec<Xid>,
    pub(crate) effects: Effects,
}

/// There is one only where there can be readers.
pub(crate) struct Journal {
    /// In the order of the log: they are entered inside the append.
    pub(crate) commits: Mutex<VecDeque<Commit>>,
    /// The oldest snapshot of any reader.
    pub(crate) held: Mutex<(Lsn, Xid)>,
}

impl TxnManager {
    /// Keeps commits for readers from now on. Nothing is removed before [`TxnManager::hold_for_readers`] allows it.
    pub fn begin_journal(&self) {
        let held = Mutex::new((Lsn::ZERO, Xid::INVALID));
        self.inner.journal.get_or_init(|| Journal { commits: Mutex::default(), held });
    }

    fn journal(&self) -> &Journal {
        self.inner.journal.get().expect("the journal was begun")
    }

    /// No reader has or will have a snapshot older than this.
    pub fn hold_for_readers(&self, lsn: Lsn, xmin: Xid) {
        *self.journal().held.lock() = (lsn, xmin);
    }

    /// Every transaction below has failed, or committed at or below any VDL that is read afterwards.
    pub fn settled(&self) -> Xid {
        self.inner.settle_all();
        Xid::new(self.inner.settled.load(Ordering::Acquire))
    }

    /// Takes the commits up to `vdl`, which was read after `settled`.
    pub fn take_outcomes(&self, settled: Xid, vdl: Lsn) -> Outcomes {
        let mut outcomes =
            Outcomes { settled: settled.get(), next_xid: self.next_xid().get(), ..Outcomes::default() };
        let mut commits = self.journal().commits.lock();
        while let Some(commit) = commits.pop_front_if(|commit| commit.lsn <= vdl) {
            outcomes.commits.extend(commit.xids.iter().map(|xid| (*xid, commit.lsn.get())));
            outcomes.commit_time_us = Some(commit.time_us);
            outcomes.effects.locks.extend(commit.effects.locks);
            outcomes.effects.changes_catalog |= commit.effects.changes_catalog;
        }
        outcomes
    }

    /// What a reader that begins at `vdl` cannot learn from the status pages: they will be ahead of its snapshots.
    pub fn outcomes_at(&self, settled: Xid, vdl: Lsn) -> Outcomes {
        let (settled, next_xid) = (settled.get(), self.next_xid().get());
        let directory = self.inner.table.directory();
        let commits = (settled..next_xid).map(Xid::new).filter_map(|xid| match directory.state(xid) {
            Some(XidState::Committed(lsn)) if lsn <= vdl => Some((xid, lsn.get())),
            _ => None,
        });
        Outcomes { commits: commits.collect(), settled, next_xid, ..Outcomes::default() }
    }
}
