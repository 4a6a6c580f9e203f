//! Commits wait a moment for one another when many have lately been waiting together.
//!
//! A flush on a quorum costs more processor time than a short transaction. Where processors are the limit, flushes are
//! over before many commits have gathered, so each carries one or two. The size of a group follows the number of commits
//! that a new one finds waiting: one that finds nobody, as with a single client, is never held. Nor is any
//! when the nodes are distant: many wait then although processors are idle.

use redoubt_client::Volume;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_session::Durability;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long the first of a group waits for the others; the timer rounds it up to the next millisecond.
const HOLD: Duration = Duration::from_millis(1);
/// The weight of one commit in the moving average.
const WEIGHT: f32 = 1.0 / 16.0;

/// The volume's end, as sessions' answers wait for it.
pub(crate) struct GroupCommit {
    volume: Volume,
    groups: Mutex<Groups>,
}

#[derive(Default)]
struct Groups {
    /// Commits that are not durable yet, sent or held.
    waiting: u32,
    /// A moving average of that number as new commits find it, themselves included.
    usual: f32,
    /// The group that is filling: its number, its size and its highest LSN.
    filling: u64,
    held: u32,
    highest: Lsn,
}

impl Groups {
    /// A commit joins the group that is filling. Returns whether that is full now.
    fn join(&mut self, lsn: Lsn) -> bool {
        self.waiting += 1;
        self.usual += (self.waiting as f32 - self.usual) * WEIGHT;
        (self.held, self.highest) = (self.held + 1, self.highest.max(lsn));
        self.held >= self.usual as u32
    }

    /// Ends a group, unless it has ended. Returns how far the log has to be sent for it.
    fn release(&mut self, group: u64) -> Option<Lsn> {
        (group == self.filling).then(|| {
            (self.filling, self.held) = (group + 1, 0);
            self.highest
        })
    }
}

/// A waiting commit. However its wait ends, its group is not left without the one who keeps the time.
struct Member<'a> {
    commits: &'a GroupCommit,
    group: u64,
}

impl Member<'_> {
    fn release(&self) {
        self.release_under(self.commits.groups());
    }

    fn release_under(&self, mut groups: MutexGuard<'_, Groups>) {
        let highest = groups.release(self.group);
        drop(groups);
        highest.into_iter().for_each(|lsn| self.commits.volume.send_up_to(lsn));
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        let mut groups = self.commits.groups();
        groups.waiting -= 1;
        self.release_under(groups);
    }
}

impl GroupCommit {
    pub(crate) fn new(volume: Volume) -> Self {
        Self { volume, groups: Mutex::default() }
    }

    fn groups(&self) -> MutexGuard<'_, Groups> {
        // It is held for arithmetic only.
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn wait_in_group(&self, lsn: Lsn) -> PgResult<()> {
        let (is_full, is_first, member) = {
            let mut groups = self.groups();
            (groups.join(lsn), groups.held == 1, Member { commits: self, group: groups.filling })
        };
        if is_full && redoubt_wire::is_lone_turn() {
            // Embedded nodes then write the log on this thread.
            redoubt_io::lend_thread(|| member.release());
        } else if is_full
            || self.volume.is_distant()
            || is_first && tokio::time::timeout(HOLD, self.volume.watch_durable(lsn)).await.is_err()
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

    fn hasten(&self, lsn: Lsn) {
        self.volume.send_up_to(lsn);
    }

    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(self.wait_in_group(lsn))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets commits come while so many others are being flushed, until a group is full; returns its size.
    fn fill(groups: &mut Groups, flushing: u32) -> u32 {
        groups.waiting = flushing;
        while !groups.join(groups.highest.next()) {}
        let (group, size) = (groups.filling, groups.held);
        assert_eq!([groups.release(group), groups.release(group)], [Some(groups.highest), None]);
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
