//! Records in a slot the oldest commit at which each page store may be opened (README, rule 11). A store at an older
//! commit lacks records that have been recycled, so startup treats it as lost.

use redoubt_io::Storage;

use super::{Node, Shard};
use crate::log::position::LogGeneration;

/// The commit required of a lost store once the log has dropped records without it. No store reaches this commit.
const ABANDONED_SEQUENCE: u64 = u64::MAX;
/// The commit that fills a rebuilt store. Before it, the store is empty.
const REBUILD_SEQUENCE: u64 = 1;

/// Returns the commit that a page store must have reached, given the store IDs and commits that its nodes have saved.
pub(super) fn required_sequence(store_id: u64, logged: &[(u64, u64)]) -> u64 {
    let own = logged.iter().filter(|(id, _)| *id == store_id).map(|(_, sequence)| *sequence).max();
    // A rebuilt store gets a new ID, which reaches a slot only later.
    own.unwrap_or(if logged.is_empty() { 0 } else { REBUILD_SEQUENCE })
}

impl<S: Storage> Node<S> {
    /// Returns the store ID and the commit that this node saves in its state.
    pub(super) fn store_commit_to_save(&self) -> (u64, u64) {
        let store = self.store.borrow();
        (store.store_id(), store.commit_sequence().max(self.lost_store_sequence.get()))
    }
}

impl<S: Storage> Shard<S> {
    /// Writes the sequence number of each page store's latest commit to a slot, and waits until that is durable. This
    /// must precede recycling a log chunk. If a store later falls back to an older superblock, the saved number
    /// reveals that it lacks that chunk's records.
    pub(super) async fn log_page_store_commit_numbers(&self) {
        if self.is_closed.get() {
            // The next startup will record them.
            return;
        }
        self.writes.pending_writes.borrow_mut().push_store_commits();
        self.writes.wake();
        self.writes.wait_for_store_commits().await;
    }

    /// Saves what a restart must know about these chunks, and then retires them. Returns whether that was possible.
    ///
    /// That makes the loss of any page store permanent. Otherwise a store that is readable again after a
    /// restart would serve outdated pages.
    pub(super) async fn retire_chunks(&self, generations: &[LogGeneration]) -> bool {
        // If every store is lost, the log has the only copy of its records, and a store may become readable again.
        if self.are_all_stores_lost() {
            return false;
        }
        let lost = self.nodes.iter().filter(|node| node.needs_rebuild.get());
        lost.for_each(|node| node.lost_store_sequence.set(ABANDONED_SEQUENCE));
        generations.iter().for_each(|generation| self.log.begin_retiring(*generation));
        self.log_page_store_commit_numbers().await;
        if self.is_closed.get() {
            return false;
        }
        generations.iter().for_each(|generation| self.log.retire(*generation));
        true
    }

    /// Whether the log holds the shard's only copy of its records. A peer that lags may need any of them.
    pub(super) fn are_all_stores_lost(&self) -> bool {
        self.nodes.iter().all(|node| node.needs_rebuild.get())
    }
}
