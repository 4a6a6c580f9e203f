//! Stores the summaries of truncated commit status pages, in a second fork of the status relation.
//!
//! The special area of each summary page holds the block number of a status page. The summary page's items are the
//! summaries of that block and the following ones.

use std::collections::BTreeMap;

use parking_lot::{Mutex, RwLock};
use redoubt_buffer::{
    AccessHint, BlockNo, Fork, PageId, RelKey, Relation, Space, TRANSACTION_STATUS_NODE, kinds,
};
use redoubt_error::PgResult;
use redoubt_page::{Op, Page};

use super::summary::StatusSummary;
use super::{block_for_xid, status_access_error, status_bits};
use crate::manager::TxnManager;

const RELATION_KEY: RelKey = RelKey { node: TRANSACTION_STATUS_NODE, fork: Fork::Overflow };
/// The number of completed status pages that are left untruncated, so that salvaging a damaged volume can still find
/// the time of the volume's last commit.
const RETAINED_STATUS_BLOCKS: BlockNo = 2;
/// The maximum number of status pages that one call truncates.
const TRUNCATE_BATCH_BLOCKS: BlockNo = 256;

#[derive(Default)]
pub(super) struct StatusHistory {
    /// The pages with summaries of old transaction status that have been looked up so far. The key is the first
    /// transaction status block that a page summarizes.
    pages: RwLock<BTreeMap<BlockNo, PageId>>,
    truncation_lock: Mutex<()>,
}

impl TxnManager {
    /// Replaces a batch of status pages whose transactions have all ended with summaries. Returns whether more remain.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn truncate_status_pages(&self) -> PgResult<bool> {
        let (space, status) = (&*self.inner.space, &self.inner.status_log);
        let _turn = status.history.truncation_lock.lock();
        self.inner.advance_watermark_fully();
        let watermark = block_for_xid(self.advance_settled_xid_watermark())
            .min(status.relation.nblocks())
            .saturating_sub(RETAINED_STATUS_BLOCKS);
        let end = watermark.min(status.relation.first_block().saturating_add(TRUNCATE_BATCH_BLOCKS));
        if end <= status.relation.first_block() {
            return Ok(false);
        }
        let history =
            space.relation(RELATION_KEY)?.map_or_else(|| space.create_relation(RELATION_KEY, 0), Ok)?;
        // A crash may have left summaries of pages that are not truncated yet.
        let blocks = first_unsummarized_block(space, &history)?..end;
        space.read_ahead(&status.relation, blocks.clone(), AccessHint::Once);
        for block in blocks {
            let pin = space.pin_with_hint(&status.relation, block, AccessHint::Once)?;
            let summary = status_bits(&pin.read(), block).map(StatusSummary::from_bits);
            append_summary(space, &history, block, &summary.ok_or_else(|| status_access_error(block))?)?;
        }
        space.truncate_leading_blocks(&status.relation, end)?;
        Ok(end < watermark)
    }
}

impl StatusHistory {
    /// Returns the summary of a status block, if its page is in memory. Never blocks.
    pub(super) fn cached_summary(&self, space: &Space, block: BlockNo) -> Option<StatusSummary> {
        let id = *self.pages.read().range(..=block).next_back()?.1;
        read_summary(&space.pool().pin_cached(id, AccessHint::Normal)?.read(), block)
    }

    /// Finds and loads the page with the summary of `block`, by binary search. May block.
    pub(super) fn load_summary_page(&self, space: &Space, block: BlockNo) -> PgResult<()> {
        let Some(history) = space.relation(RELATION_KEY)? else {
            // A read replica's relation directory briefly lags behind its pages, and the caller will retry.
            return if space.pool().is_replaying() { Ok(()) } else { Err(status_access_error(block)) };
        };
        space.reload_relation_bounds(&history)?;
        let (mut low, mut high) = (0, history.nblocks());
        while low < high {
            let middle = low.midpoint(high);
            let pin = space.pin(&history, middle)?;
            let page = pin.read();
            let first = first_summarized_block(&page).ok_or_else(|| status_access_error(block))?;
            if read_summary(&page, block).is_some() {
                self.pages.write().insert(first, pin.id());
                return Ok(());
            }
            (low, high) = if block < first { (low, middle) } else { (middle + 1, high) };
        }
        Err(status_access_error(block))
    }
}

fn first_summarized_block(page: &Page) -> Option<BlockNo> {
    page.special().try_into().ok().map(BlockNo::from_le_bytes)
}

fn read_summary(page: &Page, block: BlockNo) -> Option<StatusSummary> {
    let slot = block.checked_sub(first_summarized_block(page)?)?.try_into().ok()?;
    Some(StatusSummary(page.item(slot)?.into()))
}

/// Returns the first transaction status block that has no summary yet.
fn first_unsummarized_block(space: &Space, history: &Relation) -> PgResult<BlockNo> {
    let Some(last) = history.nblocks().checked_sub(1) else { return Ok(0) };
    let pin = space.pin(history, last)?;
    let page = pin.read();
    first_summarized_block(&page)
        .and_then(|first| first.checked_add(page.slot_count().into()))
        .ok_or_else(|| status_access_error(0))
}

fn append_summary(
    space: &Space,
    history: &Relation,
    block: BlockNo,
    StatusSummary(bytes): &StatusSummary,
) -> PgResult<()> {
    let last = history.nblocks().checked_sub(1).map(|last| space.pin(history, last)).transpose()?;
    let pin = match last.filter(|pin| pin.read().fits(bytes.len())) {
        Some(pin) => pin,
        None => space.extend(history, kinds::STATUS_SUMMARY, &block.to_le_bytes())?.1,
    };
    let mut mtr = space.pool().begin_mtr(1, bytes.len() + 16)?;
    let page = mtr.latch(&pin);
    let slot = mtr.page(page).slot_count();
    mtr.change(page, &Op::InsertItem { slot, bytes, shifts_slots: false });
    mtr.commit();
    Ok(())
}
