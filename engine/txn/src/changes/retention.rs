//! Decides which pages of the change log are still needed, and returns the space of the others.

use std::sync::atomic::Ordering;
use std::time::Duration;

use redoubt_buffer::{AccessHint, Lsn};
use redoubt_error::PgResult;
use redoubt_page::PAGE_BYTES;

use super::ring::RELATION_KEY;
use super::{ChangeLog, ChangeLogState};
use crate::TxnManager;
use crate::commit_record::log_current_timestamp_record;

/// Fewer unneeded pages than this are left for reuse as they are, so that a slot that keeps up causes no extra writes.
const MIN_PAGES_TO_FREE: u64 = 256;
/// The number of pages that are read ahead and freed between two waits for durability.
const PAGES_PER_ROUND: u32 = 512;
/// A slot that retains less than this is not what fills a disk.
const MIN_BYTES_TO_INVALIDATE: u64 = 16 << 20;
const SUMMARY_LOCK_TIMEOUT: Duration = Duration::from_millis(50);

/// What the replication slots retain and have lost, for the status and the metrics.
#[derive(Clone, Default)]
pub struct ChangeLogSummary {
    /// The size of the part of the change log that is still needed.
    pub retained_bytes: u64,
    /// The names of the invalidated slots.
    pub lost_slots: Vec<String>,
}

impl TxnManager {
    /// Returns the summary of the change log. A commit that waits for storage holds the log's lock, so this returns an
    /// earlier summary rather than wait long.
    pub fn change_log_summary(&self) -> ChangeLogSummary {
        let log = &self.inner.change_log;
        let state = log.state.try_lock_for(SUMMARY_LOCK_TIMEOUT);
        let mut summary = log.last_summary.lock();
        if let Some(state) = state.filter(|state| state.ring.is_some()) {
            let lost = state.slots.values().filter(|slot| state.is_invalidated(slot));
            *summary = ChangeLogSummary {
                retained_bytes: (state.ring().end_position().page - state.first_needed_page())
                    * PAGE_BYTES as u64,
                lost_slots: lost.map(|slot| slot.definition.name.clone()).collect(),
            };
        }
        summary.clone()
    }

    /// Returns the space of some pages of the change log that nothing needs any more. Returns whether more may be left.
    ///
    /// If the disk is about to fill, `spare_bytes` is what remains of it. Unless the change log has a limit of its own,
    /// the slot that is furthest behind is then invalidated if it retains more than that.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn trim_change_log(&self, spare_bytes: Option<u64>) -> PgResult<bool> {
        let log = &self.inner.change_log;
        let has_limit = log.max_pages.load(Ordering::Relaxed) < u64::MAX / PAGE_BYTES as u64;
        let max_pages = spare_bytes
            .filter(|_| !has_limit)
            .map(|bytes| bytes.max(MIN_BYTES_TO_INVALIDATE) / PAGE_BYTES as u64);
        let first_block = {
            let state = log.state.lock();
            if state.ring.is_none() {
                return Ok(false);
            }
            let unneeded = state.first_needed_page().saturating_sub(state.ring().oldest_page_number);
            if unneeded < MIN_PAGES_TO_FREE && state.first_page_over_limit(max_pages).is_none() {
                return Ok(false);
            }
            state.ring().oldest_block()
        };
        // Commits wait for the lock, so read without it. Pages that follow each other are usually adjacent blocks.
        let relation = log.space.existing_relation(RELATION_KEY)?;
        let blocks = first_block..first_block.saturating_add(PAGES_PER_ROUND).min(relation.nblocks());
        log.space.read_ahead(&relation, blocks.clone(), AccessHint::Once);
        for block in blocks {
            log.space.pin_with_hint(&relation, block, AccessHint::Once)?;
        }
        log.space.pool().wait_durable(log.free_pages(max_pages)?)?;
        Ok(true)
    }
}

impl ChangeLog {
    /// Frees one round's pages. A slot is invalidated only when no unneeded page is left.
    fn free_pages(&self, max_pages: Option<u64>) -> PgResult<Lsn> {
        let mut written = Lsn::ZERO;
        let mut freed = 0;
        while freed < u64::from(PAGES_PER_ROUND) {
            let _deferred = self.space.pool().throttle_and_begin_exemption()?;
            let mut state = self.state.lock();
            let first = state.ring().oldest_page_number;
            let end = match (state.first_needed_page(), state.first_page_over_limit(max_pages)) {
                (needed, _) if needed > first => needed,
                (_, Some(page)) => page + 1,
                _ => break,
            };
            let lost = state.slots_needing_pages_before(end);
            if !lost.is_empty() {
                log_current_timestamp_record(&self.space)?;
            }
            written =
                state.ring.as_mut().expect("it has just been read").free_pages_before(&self.space, end)?;
            state.log_lost_slots(&lost, "its changes would fill the disk");
            freed += state.ring().oldest_page_number - first;
        }
        Ok(written)
    }
}

impl ChangeLogState {
    /// Returns the first page that a valid slot or a running transaction needs, or else the newest page.
    pub(super) fn first_needed_page(&self) -> u64 {
        let of_slots = self.slots.values().map(|slot| slot.cursor.first_page);
        let needed = of_slots.chain(self.first_page_by_running_xid.values().copied());
        let oldest = self.ring().oldest_page_number;
        needed.filter(|page| *page >= oldest).fold(self.ring().end_position().page, u64::min)
    }

    /// Returns the first needed page, if `max_pages` or more follow it.
    fn first_page_over_limit(&self, max_pages: Option<u64>) -> Option<u64> {
        let first = self.first_needed_page();
        (self.ring().end_position().page - first >= max_pages?).then_some(first)
    }

    /// Returns the names of the valid slots that need a page before `end`.
    pub(super) fn slots_needing_pages_before(&self, end: u64) -> Vec<String> {
        let slots =
            self.slots.values().filter(|slot| !self.is_invalidated(slot) && slot.cursor.first_page < end);
        slots.map(|slot| slot.definition.name.clone()).collect()
    }

    /// Logs those of the named slots that are invalidated now.
    pub(super) fn log_lost_slots(&self, names: &[String], reason: &str) {
        for name in
            names.iter().filter(|name| self.slots.get(*name).is_some_and(|slot| self.is_invalidated(slot)))
        {
            tracing::warn!("invalidating replication slot \"{name}\" because {reason}");
        }
    }
}
