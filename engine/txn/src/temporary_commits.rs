//! Commits that changed only temporary tables. Only their own session reads those tables, and that session does not
//! survive a crash. So the session's snapshots see such commits immediately, and no response waits for them to be
//! durable.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::Lsn;

use crate::backend::Backend;

/// A list of commit LSNs, in ascending order.
#[derive(Clone, Default)]
pub(crate) struct CommitLsns(Option<Arc<VecDeque<Lsn>>>);

impl CommitLsns {
    pub(crate) fn contains(&self, lsn: Lsn) -> bool {
        self.0.as_ref().is_some_and(|positions| positions.binary_search(&lsn).is_ok())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

/// One session's commits that changed only temporary tables and may not be durable yet.
#[derive(Default)]
pub(crate) struct TempTableCommits {
    last_lsn: AtomicU64,
    commit_lsns: Mutex<Arc<VecDeque<Lsn>>>,
}

impl TempTableCommits {
    pub(crate) fn add(&self, lsn: Lsn, vdl: Lsn) {
        let mut shared = self.commit_lsns.lock();
        let positions = Arc::make_mut(&mut shared);
        positions.drain(..positions.partition_point(|earlier| *earlier <= vdl));
        positions.push_back(lsn);
        self.last_lsn.store(lsn.get(), Ordering::Relaxed);
    }

    /// Returns the LSNs of commits that changed only temporary tables. The list has at least all such commits above
    /// `vdl`.
    #[inline]
    pub(crate) fn commits_above_lsn(&self, vdl: Lsn) -> CommitLsns {
        CommitLsns(
            (self.last_lsn.load(Ordering::Relaxed) > vdl.get()).then(|| self.commit_lsns.lock().clone()),
        )
    }
}

impl Backend {
    /// Returns the LSN of the backend's last commit that changed only temporary tables. [`Backend::dependency_lsn`]
    /// excludes such commits.
    pub fn last_temporary_commit_lsn(&self) -> Lsn {
        Lsn::new(self.temporary_commits.last_lsn.load(Ordering::Relaxed))
    }
}
