//! The dead relations that cannot be freed yet, because a page of their map is unreadable.
//!
//! The periodic sweep reads that page again at growing intervals, without holding a lock. Other sweeps skip the relation.
//! The extents that the page lists are given up only after every copy has been reported damaged several times in a row,
//! because all copies may be on one disk with a passing fault.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::PageId;

use crate::latch::PinnedPage;
use crate::pool::BufferPool;
use crate::space::RelKey;

/// A page counts as lost after this many reads in a row that found all copies damaged. They span 31 periodic sweeps.
const READS_UNTIL_LOST: u32 = 6;
/// The interval between two reads doubles this often.
const MAX_INTERVAL_DOUBLINGS: u32 = 6;

/// The postponed relation forks.
#[derive(Default)]
pub(super) struct PostponedRelations(Mutex<BTreeMap<RelKey, UnreadablePage>>);

#[derive(Clone, Copy)]
struct UnreadablePage {
    id: PageId,
    failure_count: u32,
    /// How many of the last reads found all copies damaged.
    corrupt_count: u32,
    sweeps_until_read: u32,
}

impl UnreadablePage {
    fn is_lost(&self) -> bool {
        self.corrupt_count >= READS_UNTIL_LOST
    }

    fn after_failure(self, error: &PgError) -> Self {
        Self {
            id: self.id,
            failure_count: self.failure_count.saturating_add(1),
            corrupt_count: if error.code() == code::DATA_CORRUPTED { self.corrupt_count + 1 } else { 0 },
            sweeps_until_read: 1 << self.failure_count.min(MAX_INTERVAL_DOUBLINGS),
        }
    }
}

/// Whether a read has failed for a reason that concerns only its page.
fn is_unreadable(error: &PgError) -> bool {
    [code::DATA_CORRUPTED, code::IO_ERROR].contains(&error.code())
}

impl PostponedRelations {
    /// Whether a fork must not be freed now.
    pub(super) fn contains(&self, key: RelKey) -> bool {
        self.0.lock().get(&key).is_some_and(|page| !page.is_lost())
    }

    /// Forgets a fork that has been freed.
    pub(super) fn remove(&self, key: RelKey) {
        self.0.lock().remove(&key);
    }

    /// Pins a page of a dead fork's map. Returns `None` if the page is given up. If it is merely unreadable, this postpones
    /// the fork and fails.
    pub(super) fn pin_map_page(
        &self,
        pool: &BufferPool,
        key: RelKey,
        id: PageId,
    ) -> PgResult<Option<PinnedPage>> {
        let error = match pool.pin(id) {
            Err(error) if is_unreadable(&error) => error,
            pinned => return pinned.map(Some),
        };
        let mut forks = self.0.lock();
        let (storage, page, problem) = (key.node.0, id.get(), error.message());
        if error.code() == code::DATA_CORRUPTED && forks.get(&key).is_some_and(UnreadablePage::is_lost) {
            tracing::error!(
                storage,
                page,
                problem,
                "a dropped relation's map is lost; its space cannot be reused"
            );
            return Ok(None);
        }
        tracing::warn!(storage, page, problem, "could not free a dropped relation's space; retrying");
        let unreadable = UnreadablePage { id, failure_count: 0, corrupt_count: 0, sweeps_until_read: 0 };
        forks.insert(key, unreadable.after_failure(&error));
        Err(error)
    }

    /// Counts a periodic sweep, and reads the pages that are due.
    pub(super) fn retry(&self, pool: &BufferPool) -> PgResult<()> {
        let mut due = Vec::new();
        for (key, page) in self.0.lock().iter_mut().filter(|(_, page)| !page.is_lost()) {
            page.sweeps_until_read = page.sweeps_until_read.saturating_sub(1);
            due.extend((page.sweeps_until_read == 0).then_some((*key, *page)));
        }
        for (key, page) in due {
            match pool.pin(page.id) {
                Ok(_) => self.remove(key),
                Err(error) if is_unreadable(&error) => {
                    self.0.lock().entry(key).and_modify(|entry| *entry = page.after_failure(&error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
