//! Deadlock detection, modelled on PostgreSQL's `deadlock.c`.
//!
//! A waiter runs the check, with all shards locked, when its `deadlock_timeout` expires. A waiter waits for every
//! conflicting holder (a hard edge) and for every conflicting waiter ahead of it in the queue (a soft edge). A cycle
//! through the caller that has a soft edge may be broken by moving the later waiter ahead. There may be several cycles,
//! and breaking one may create another. No waiter checks twice, so the caller continues until no cycle is left. If no
//! order achieves that, its statement fails.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::MutexGuard;
use redoubt_error::{PgError, code};
use rustc_hash::FxHashSet;

use crate::backend::{Backend, BackendId};
use crate::locks::manager::Shard;
use crate::locks::shard::Waiter;
use crate::locks::{LockMode, LockTag};

/// An edge in the waits-for graph.
#[derive(Clone)]
struct WaitEdge {
    waiter: Arc<Backend>,
    blocker: Arc<Backend>,
    tag: LockTag,
    mode: LockMode,
    /// Whether the blocker is only ahead in the queue, rather than holding the lock.
    is_soft: bool,
}

/// Searches for a deadlock that involves `start`, and resolves it by reordering queues if possible. Returns the error
/// for `start`, or `None` if it may keep waiting.
pub(super) fn find_deadlock(
    shards: &mut [MutexGuard<'_, Shard>],
    checking_backend: &Arc<Backend>,
) -> Option<PgError> {
    if !has_holder_wait_cycle(shards, checking_backend.awaited_lock_tag()?) {
        return None;
    }
    let cycle = find_cycle(shards, checking_backend)?;
    let mut rearrangement =
        QueueReordering { shards, checking_backend, reversed_edges: Vec::new(), original_queues: Vec::new() };
    if !rearrangement.try_break_cycle(&cycle) {
        return Some(deadlock_error(&cycle));
    }
    rearrangement.wake_reordered_queues();
    None
}

/// Whether a holder of the lock `start` is itself waiting for that same lock, directly or through the holders of other
/// locks. If not, none of the lock's waiters can be in a deadlock. This test is cheap, because it examines no wait
/// queue.
fn has_holder_wait_cycle(shards: &[MutexGuard<'_, Shard>], start: LockTag) -> bool {
    let (mut reached, mut open) = (FxHashSet::default(), vec![start]);
    while let Some(tag) = open.pop() {
        let holders = shards.iter().filter_map(|shard| shard.get(&tag)).flat_map(|lock| lock.holders());
        open.extend(
            holders.filter_map(|(holder, _)| holder.awaited_lock_tag()).filter(|next| reached.insert(*next)),
        );
    }
    reached.contains(&start)
}

/// A tentative reordering of wait queues, while searching for one that resolves the deadlock.
struct QueueReordering<'a, 'b> {
    shards: &'a mut [MutexGuard<'b, Shard>],
    checking_backend: &'a Arc<Backend>,
    /// The soft edges (waits caused only by queue order) whose waiter must be moved ahead of its blocker.
    reversed_edges: Vec<WaitEdge>,
    /// The original order of each modified queue.
    original_queues: Vec<(LockTag, Vec<Waiter>)>,
}

impl QueueReordering<'_, '_> {
    /// Searches for a set of soft edges whose reversal breaks this cycle and any cycles that remain or arise from that.
    /// If there is none, restores the queues and returns false.
    fn try_break_cycle(&mut self, cycle: &[WaitEdge]) -> bool {
        // Like PostgreSQL, try the end of the cycle first, so that the backend running the check proceeds last.
        for edge in cycle.iter().rev().filter(|edge| edge.is_soft) {
            self.reversed_edges.push(edge.clone());
            if self.reorder_queue(edge.tag)
                && self.remaining_cycle().is_none_or(|next| self.try_break_cycle(&next))
            {
                return true;
            }
            self.reversed_edges.pop();
            let arranged = self.reorder_queue(edge.tag);
            assert!(arranged, "the reversals before the last could be satisfied");
        }
        false
    }

    /// Reorders a wait queue, with as little change as possible, so that the waiter of each reversed edge precedes its
    /// blocker. Returns false if the constraints contradict each other.
    ///
    /// The queue is filled from the end, each time with the last waiter that need not precede another.
    fn reorder_queue(&mut self, tag: LockTag) -> bool {
        let queue = wait_queue_mut(self.shards, tag);
        let mut left = match self.original_queues.iter().find(|(touched, _)| *touched == tag) {
            Some((_, original)) => original.clone(),
            None => {
                let original: Vec<_> = queue.iter().cloned().collect();
                self.original_queues.push((tag, original.clone()));
                original
            }
        };
        let mut arranged = VecDeque::with_capacity(left.len());
        while !left.is_empty() {
            let is_left = |backend| left.iter().any(|waiter| Arc::ptr_eq(&waiter.backend, backend));
            let must_go_before = |waiter: &Waiter| {
                let mut reversed = self.reversed_edges.iter().filter(|edge| edge.tag == tag);
                reversed.any(|edge| Arc::ptr_eq(&edge.waiter, &waiter.backend) && is_left(&edge.blocker))
            };
            let Some(last) = left.iter().rposition(|waiter| !must_go_before(waiter)) else { return false };
            arranged.push_front(left.remove(last));
        }
        *queue = arranged;
        true
    }

    /// Returns a cycle of waits that passes through the backend that is running the deadlock check, or through a
    /// backend whose queue position has changed.
    fn remaining_cycle(&self) -> Option<Vec<WaitEdge>> {
        let moved = self.reversed_edges.iter().flat_map(|edge| [&edge.waiter, &edge.blocker]);
        moved.chain([self.checking_backend]).find_map(|backend| find_cycle(self.shards, backend))
    }

    /// Grants the locks that have become grantable now that the wait queues are reordered.
    fn wake_reordered_queues(self) {
        for (tag, _) in self.original_queues {
            let lock = self.shards.iter_mut().find_map(|shard| shard.get_mut(&tag));
            lock.expect("the lock is waited for").grant_to_waiters();
        }
    }
}

fn wait_queue_mut<'a>(shards: &'a mut [MutexGuard<'_, Shard>], tag: LockTag) -> &'a mut VecDeque<Waiter> {
    let lock = shards.iter_mut().find_map(|shard| shard.get_mut(&tag));
    &mut lock.expect("the lock is waited for").queue
}

/// Returns the edges of a cycle through `start`, in order.
fn find_cycle(shards: &[MutexGuard<'_, Shard>], start: &Arc<Backend>) -> Option<Vec<WaitEdge>> {
    let mut visited = FxHashSet::default();
    let mut path = Vec::new();
    if find_path_to_start(shards, start, start, &mut visited, &mut path) { Some(path) } else { None }
}

fn find_path_to_start(
    shards: &[MutexGuard<'_, Shard>],
    from: &Arc<Backend>,
    start: &Arc<Backend>,
    visited: &mut FxHashSet<BackendId>,
    path: &mut Vec<WaitEdge>,
) -> bool {
    for edge in outgoing_edges(shards, from, start) {
        let next = edge.blocker.clone();
        path.push(edge);
        if Arc::ptr_eq(&next, start) {
            return true;
        }
        if visited.insert(next.id()) && find_path_to_start(shards, &next, start, visited, path) {
            return true;
        }
        path.pop();
    }
    false
}

/// Returns the wait-for graph's edges from `waiter` to the backends that block it. Omits edges that are not needed to
/// find a path to `start`, the backend that is checking for a deadlock.
fn outgoing_edges(
    shards: &[MutexGuard<'_, Shard>],
    waiter: &Arc<Backend>,
    start: &Arc<Backend>,
) -> Vec<WaitEdge> {
    // An online rewrite checks for deadlocks again and again, and so resolves those that it is part of.
    let is_followed = !waiter.is_rewriting_online() || Arc::ptr_eq(waiter, start);
    let Some((tag, mode)) = waiter.awaited_lock().filter(|_| is_followed) else { return Vec::new() };
    let Some(lock) = shards.iter().find_map(|shard| shard.get(&tag)) else { return Vec::new() };
    let edge = |blocker: &Arc<Backend>, is_soft| WaitEdge {
        waiter: waiter.clone(),
        blocker: blocker.clone(),
        tag,
        mode,
        is_soft,
    };
    let mut edges: Vec<WaitEdge> =
        lock.conflicting_holders(waiter, mode).map(|blocker| edge(blocker, false)).collect();
    let ahead = lock.queue.iter().take_while(|other| !Arc::ptr_eq(&other.backend, waiter));
    // A waiter ahead with the same mode has no blockers that this waiter lacks, except this waiter itself as a holder.
    let is_holder = !lock.modes_held_by(waiter).is_empty();
    let ahead = ahead.filter(|other| other.mode != mode || is_holder || Arc::ptr_eq(&other.backend, start));
    edges.extend(
        ahead.filter(|other| mode.conflicts_with(other.mode)).map(|other| edge(&other.backend, true)),
    );
    edges
}

fn deadlock_error(cycle: &[WaitEdge]) -> PgError {
    let line = |edge: &WaitEdge| {
        format!(
            "Process {} waits for {} on {}; blocked by process {}.",
            edge.waiter.pid(),
            edge.mode.name(),
            edge.tag,
            edge.blocker.pid()
        )
    };
    PgError::new(code::T_R_DEADLOCK_DETECTED, "deadlock detected")
        .detail(cycle.iter().map(line).collect::<Vec<_>>().join("\n"))
        .hint("See server log for query details.")
}
