//! Coalesces the other protection groups while some hold the oldest chunk. Their reads then apply no more records than
//! usual, and the chunks without a held group are retired.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::PgId;

use super::Shard;
use super::coalesce::{CoalesceLsnByGroup, OutOfOrderRecords};
use crate::error::ShardError;
use crate::log::position::LogGeneration;
use crate::log::ring::Chunk;

/// How far the groups that are not held have been coalesced. This only saves work: no chunk is retired because of it.
#[derive(Default)]
pub(super) struct HeldGroupsState {
    /// For each group, the newest chunk whose records have been coalesced.
    coalesced_generations: RefCell<BTreeMap<PgId, LogGeneration>>,
    /// The newest chunk and the periodic tick at the time of the last attempt that made no progress.
    stalled_at: Cell<Option<(Option<LogGeneration>, u64)>>,
}

impl<S: Storage> Shard<S> {
    /// Coalesces the groups that are not held, in the oldest chunk in which they are due. Returns whether there was one.
    pub(super) async fn coalesce_beside_held_groups(&self) -> Result<bool, ShardError> {
        let now = Some((self.log.newest_generation(), self.handle.periodic_ticks()));
        if self.held_groups.stalled_at.replace(now) == now {
            return Ok(false);
        }
        let Some((chunk, limits)) = self.next_chunk_beside_held_groups() else { return Ok(false) };
        let generation = chunk.generation;
        if !self.coalesce_groups(chunk, &limits, usize::MAX).await? {
            return Ok(false);
        }
        self.held_groups.coalesced_generations.borrow_mut().extend(limits.keys().map(|pg| (*pg, generation)));
        self.held_groups.stalled_at.set(None);
        Ok(true)
    }

    /// Returns the oldest chunk beyond the coalescing threshold that has such groups, and their coalescing limits. A group
    /// that is held in one chunk is left out of all later ones.
    fn next_chunk_beside_held_groups(&self) -> Option<(Rc<Chunk>, CoalesceLsnByGroup)> {
        let coalesced = self.held_groups.coalesced_generations.borrow();
        let mut chunks = self.log.full_chunks();
        chunks.truncate(chunks.len().saturating_sub(self.coalesce_threshold_in_chunks()));
        let mut held = BTreeSet::new();
        chunks.into_iter().find_map(|chunk| {
            let mut limits = CoalesceLsnByGroup::new();
            for range @ (pg, ..) in chunk.lsn_ranges() {
                if held.contains(&pg) || coalesced.get(&pg).is_some_and(|done| *done >= chunk.generation) {
                    continue;
                }
                match self.coalescible_lsns_by_group(&[range], OutOfOrderRecords::Retained) {
                    Ok(limit) if !self.is_log_only(pg) => limits.extend(limit),
                    _ => drop(held.insert(pg)),
                }
            }
            (!limits.is_empty()).then_some((chunk, limits))
        })
    }
}
