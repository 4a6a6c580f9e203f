//! Group commit: a commit waits briefly for others if many commits have recently been waiting at the same time.
//!
//! A quorum flush costs more CPU time than a short transaction. When CPU is the bottleneck, flushes finish before many
//! commits have accumulated, so each flush carries only one or two. The group size follows the number of commits that a
//! new commit finds waiting. A commit that finds none, as with a single client, is never delayed. No commit is delayed
//! when the storage nodes are distant either: many commits are then waiting because of latency, while the CPUs are
//! idle.

use redoubt_client::Volume;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_session::Durability;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long the first commit of a group waits for the others. The timer rounds this up to the next millisecond.
const GROUP_COMMIT_DELAY: Duration = Duration::from_millis(1);
/// The weight of the newest sample in the moving average of the number of waiting commits.
const MOVING_AVERAGE_WEIGHT: f32 = 1.0 / 16.0;

/// The [`Durability`] of a writer: sessions wait here, in groups, until their commits are durable.
pub(crate) struct GroupCommit {
    volume: Volume,
    group_state: Mutex<GroupState>,
}

#[derive(Default)]
struct GroupState {
    /// The number of commits that are not durable yet, whether sent or still delayed.
    waiting_commits: u32,
    /// A moving average of the number of waiting commits, sampled whenever a commit arrives and including that commit.
    average_waiting_commits: f32,
    /// The sequence number of the commit group that is currently filling. `current_group_size` and `highest_lsn`
    /// describe that group.
    current_group_id: u64,
    current_group_size: u32,
    highest_lsn: Lsn,
}

impl GroupState {
    /// Adds a commit to the current group. Returns whether the group is now full.
    fn add_commit(&mut self, lsn: Lsn) -> bool {
        self.waiting_commits += 1;
        self.average_waiting_commits +=
            (self.waiting_commits as f32 - self.average_waiting_commits) * MOVING_AVERAGE_WEIGHT;
        (self.current_group_size, self.highest_lsn) =
            (self.current_group_size + 1, self.highest_lsn.max(lsn));
        self.current_group_size >= self.average_waiting_commits as u32
    }

    /// Closes a commit group, unless it is already closed. Returns the LSN up to which the log must be sent to make the
    /// group's commits durable.
    fn close_group(&mut self, group: u64) -> Option<Lsn> {
        (group == self.current_group_id).then(|| {
            (self.current_group_id, self.current_group_size) = (group + 1, 0);
            self.highest_lsn
        })
    }
}

/// A commit that is waiting for a group commit. Dropping it closes the group to new commits, however the wait ended.
/// Otherwise the group could be left with no commit to run its timer.
struct WaitingCommit<'a> {
    group_commit_state: &'a GroupCommit,
    group_id: u64,
}

impl WaitingCommit<'_> {
    fn close_group(&self) {
        self.close_group_locked(self.group_commit_state.lock_state());
    }

    fn close_group_locked(&self, mut groups: MutexGuard<'_, GroupState>) {
        let highest = groups.close_group(self.group_id);
        drop(groups);
        highest.into_iter().for_each(|lsn| self.group_commit_state.volume.send_up_to(lsn));
    }
}

impl Drop for WaitingCommit<'_> {
    fn drop(&mut self) {
        let mut groups = self.group_commit_state.lock_state();
        groups.waiting_commits -= 1;
        self.close_group_locked(groups);
    }
}

impl GroupCommit {
    pub(crate) fn new(volume: Volume) -> Self {
        Self { volume, group_state: Mutex::default() }
    }

    fn lock_state(&self) -> MutexGuard<'_, GroupState> {
        // The lock is held only for arithmetic, so poisoning is harmless.
        self.group_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn wait_in_group(&self, lsn: Lsn) -> PgResult<()> {
        let (is_full, is_first, member) = {
            let mut groups = self.lock_state();
            (
                groups.add_commit(lsn),
                groups.current_group_size == 1,
                WaitingCommit { group_commit_state: self, group_id: groups.current_group_id },
            )
        };
        if is_full && redoubt_wire::is_only_active_connection() {
            // Embedded storage nodes then write the log on this thread.
            redoubt_io::wake_and_poll_inline(|| member.close_group());
        } else if is_full
            || self.volume.is_high_latency()
            || is_first
                && tokio::time::timeout(GROUP_COMMIT_DELAY, self.volume.wait_durable_without_sending(lsn))
                    .await
                    .is_err()
        {
            member.close_group();
        }
        self.volume.wait_commit_without_sending(lsn).await.map_err(redoubt_buffer::report_volume_error)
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

    /// Simulates a load: with `flushing` earlier commits still being flushed, adds commits until a group is full.
    /// Returns the group's size.
    fn fill_group(groups: &mut GroupState, flushing: u32) -> u32 {
        groups.waiting_commits = flushing;
        while !groups.add_commit(groups.highest_lsn.next()) {}
        let (group, size) = (groups.current_group_id, groups.current_group_size);
        assert_eq!([groups.close_group(group), groups.close_group(group)], [Some(groups.highest_lsn), None]);
        size
    }

    #[test]
    fn commit_groups_grow_with_the_load_and_shrink_again() {
        let mut groups = GroupState::default();
        let mut check = |flushing: u32, expect: u32| {
            assert_eq!(
                (0..100).map(|_| fill_group(&mut groups, flushing)).last(),
                Some(expect),
                "{flushing}"
            );
        };
        check(0, 1);
        check(2, 4);
        check(0, 1);
    }
}
