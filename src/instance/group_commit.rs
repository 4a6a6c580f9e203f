//! Group commit: a commit waits briefly for others if many commits have recently been waiting at the same time.
//!
//! A quorum flush costs more CPU time than a short transaction. When CPU is the bottleneck, flushes finish before many
//! commits have accumulated, so each carries only one or two. The group size follows the number of commits that a new
//! commit finds waiting. A commit that finds none, as with a single client, is never delayed. Nor is any commit delayed
//! when the storage nodes are distant, because many are then waiting even though the CPUs are idle.

use redoubt_client::Volume;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_session::Durability;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long the first commit of a group waits for the others. The timer rounds this up to the next millisecond.
const GROUP_DELAY: Duration = Duration::from_millis(1);
/// The weight of the newest sample in the moving average of the number of waiting commits.
const WEIGHT: f32 = 1.0 / 16.0;

/// The [`Durability`] of a writer: sessions wait here, in groups, until their commits are durable.
pub(crate) struct GroupCommit {
    volume: Volume,
    groups: Mutex<Groups>,
}

#[derive(Default)]
struct Groups {
    /// The number of commits that are not durable yet, whether sent or still delayed.
    waiting: u32,
    /// A moving average of the number of waiting commits, sampled whenever a commit arrives and including that commit.
    average_waiting: f32,
    /// The sequence number of the commit group that is currently filling. `current_size` and `highest_lsn` describe
    /// that group.
    current_group: u64,
    current_size: u32,
    highest_lsn: Lsn,
}

impl Groups {
    /// Adds a commit to the current group. Returns whether the group is now full.
    fn join(&mut self, lsn: Lsn) -> bool {
        self.waiting += 1;
        self.average_waiting += (self.waiting as f32 - self.average_waiting) * WEIGHT;
        (self.current_size, self.highest_lsn) = (self.current_size + 1, self.highest_lsn.max(lsn));
        self.current_size >= self.average_waiting as u32
    }

    /// Closes a group, unless it is already closed. Returns the LSN up to which the log must be sent for it.
    fn release(&mut self, group: u64) -> Option<Lsn> {
        (group == self.current_group).then(|| {
            (self.current_group, self.current_size) = (group + 1, 0);
            self.highest_lsn
        })
    }
}

/// A commit that is waiting in a group. Dropping it closes the group, however the wait ended. Otherwise the group could
/// be left with no commit to run its timer.
struct WaitingCommit<'a> {
    commits: &'a GroupCommit,
    group: u64,
}

impl WaitingCommit<'_> {
    fn release(&self) {
        self.release_locked(self.commits.groups());
    }

    fn release_locked(&self, mut groups: MutexGuard<'_, Groups>) {
        let highest = groups.release(self.group);
        drop(groups);
        highest.into_iter().for_each(|lsn| self.commits.volume.send_up_to(lsn));
    }
}

impl Drop for WaitingCommit<'_> {
    fn drop(&mut self) {
        let mut groups = self.commits.groups();
        groups.waiting -= 1;
        self.release_locked(groups);
    }
}

impl GroupCommit {
    pub(crate) fn new(volume: Volume) -> Self {
        Self { volume, groups: Mutex::default() }
    }

    fn groups(&self) -> MutexGuard<'_, Groups> {
        // The lock is held only for arithmetic, so poisoning is harmless.
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn wait_in_group(&self, lsn: Lsn) -> PgResult<()> {
        let (is_full, is_first, member) = {
            let mut groups = self.groups();
            (
                groups.join(lsn),
                groups.current_size == 1,
                WaitingCommit { commits: self, group: groups.current_group },
            )
        };
        if is_full && redoubt_wire::is_only_active_connection() {
            // Embedded storage nodes then write the log on this thread.
            redoubt_io::lend_thread(|| member.release());
        } else if is_full
            || self.volume.is_high_latency()
            || is_first && tokio::time::timeout(GROUP_DELAY, self.volume.watch_durable(lsn)).await.is_err()
        {
            member.release();
        }
        self.volume.watch_commit(lsn).await.map_err(redoubt_buffer::report_volume_error)
    }
}

impl Durability for GroupCommit {
    fn vdl(&self) -> Lsn {
        self.volume.vdl()
    }

    fn request_flush(&self, lsn: Lsn) {
        self.volume.send_up_to(lsn);
    }

    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(self.wait_in_group(lsn))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds commits, while `flushing` others are being flushed, until a group is full. Returns the group's size.
    fn fill(groups: &mut Groups, flushing: u32) -> u32 {
        groups.waiting = flushing;
        while !groups.join(groups.highest_lsn.next()) {}
        let (group, size) = (groups.current_group, groups.current_size);
        assert_eq!([groups.release(group), groups.release(group)], [Some(groups.highest_lsn), None]);
        size
    }

    #[test]
    fn groups_grow_with_the_load_and_shrink_again() {
        let mut groups = Groups::default();
        let mut check = |flushing: u32, expect: u32| {
            assert_eq!((0..100).map(|_| fill(&mut groups, flushing)).last(), Some(expect), "{flushing}");
        };
        check(0, 1);
        check(2, 4);
        check(0, 1);
    }
}
