//! Reads the change log in commit order, and each commit's changes in the order in which they were made.

use std::sync::Arc;

use redoubt_buffer::fields::{u32_at, u64_at};
use redoubt_buffer::{AccessHint, Lsn, Relation};
use redoubt_error::PgResult;
use redoubt_page::Page;

use super::ring::{self, ChangeLogPosition, DecodedItem, LoggedCommit, corrupt_log_error, read_page_links};
use super::{CHANGE_HEADER_BYTES, ChangeLogCursor, SlotDefinition, slots};
use crate::{TxnManager, Xid, XidState};

/// The end of the change log at some point in time. All commits before this end are durable.
#[derive(Clone, Copy)]
pub struct ChangeLogEnd {
    pub(super) cursor: ChangeLogCursor,
    /// The LSN of the end of the change log. Every commit before `cursor` ends at or below this LSN, and every other
    /// commit starts above it.
    pub lsn: Lsn,
}

/// One change of a committed transaction.
pub struct LoggedChange<'a> {
    /// The LSN of the change.
    pub lsn: Lsn,
    /// The bytes passed to [`crate::Txn::log_change`].
    pub bytes: &'a [u8],
}

/// Reads one database's commits. It takes no lock, and holds only one change in memory.
pub struct ChangeReader {
    txns: TxnManager,
    relation: Arc<Relation>,
    slot: SlotDefinition,
    pub(super) cursor: ChangeLogCursor,
}

impl ChangeReader {
    pub(super) fn new(txns: TxnManager, slot: SlotDefinition, cursor: ChangeLogCursor) -> PgResult<Self> {
        Ok(Self { relation: txns.space().existing_relation(ring::RELATION_KEY)?, txns, slot, cursor })
    }

    /// Returns the next commit before `end`, or `None` if that commit ends after `up_to`.
    ///
    /// # Errors
    /// `55000` if that part of the change log has been overwritten, or an error from the volume.
    pub fn next_commit(&mut self, end: &ChangeLogEnd, up_to: Lsn) -> PgResult<Option<LoggedCommit>> {
        let mut place = self.cursor.place;
        while place < end.cursor.place {
            let commit;
            (commit, place) = self.with_page(place, |page| {
                Ok(match place.slot < page.slot_count() {
                    true => (
                        DecodedItem::read(page, place.slot)?.commit,
                        ChangeLogPosition { slot: place.slot + 1, ..place },
                    ),
                    false => (
                        None,
                        ChangeLogPosition { page: place.page + 1, block: read_page_links(page)?.1, slot: 0 },
                    ),
                })
            })?;
            let Some(commit) = commit else { continue };
            if commit.end_lsn() > up_to {
                return Ok(None);
            }
            self.cursor = ChangeLogCursor { place, first_page: commit.oldest_needed_page };
            if commit.database == self.slot.database {
                return Ok(Some(commit));
            }
        }
        self.cursor = end.cursor;
        Ok(None)
    }

    /// Calls `visit` for each change of the commit that [`ChangeReader::next_commit`] just returned, except those of
    /// aborted subtransactions.
    ///
    /// # Errors
    /// Same as [`ChangeReader::next_commit`], or an error from `visit`.
    pub fn read_changes(&self, mut visit: impl FnMut(LoggedChange<'_>) -> PgResult<()>) -> PgResult<()> {
        let mut place = ChangeLogPosition { slot: self.cursor.place.slot - 1, ..self.cursor.place };
        let mut pieces = vec![place];
        while let Some(previous) =
            self.with_page(place, |page| Ok(DecodedItem::read(page, place.slot)?.previous_fragment))?
        {
            if previous >= place {
                return Err(corrupt_log_error());
            }
            place = previous;
            pieces.push(place);
        }
        let (mut buffer, mut fate, mut total_bytes) = (Vec::new(), (Xid::INVALID, true), 0);
        for place in pieces.into_iter().rev() {
            self.with_page(place, |page| {
                DecodedItem::read(page, place.slot).map(|item| buffer.extend_from_slice(item.changes))
            })?;
            let mut done = 0;
            while let Some((frame, rest)) = buffer[done..].split_at_checked(CHANGE_HEADER_BYTES)
                && let Some(bytes) = rest.get(..u32_at(frame, 0) as usize)
            {
                let by = Xid::new(u64_at(frame, 4));
                if by != fate.0 {
                    fate = (by, matches!(self.txns.xid_state_blocking(by)?, XidState::Committed(_)));
                }
                if fate.1 {
                    visit(LoggedChange { lsn: Lsn::new(u64_at(frame, 12)), bytes })?;
                }
                done += CHANGE_HEADER_BYTES + bytes.len();
            }
            buffer.drain(..done);
            total_bytes += done as u64;
        }
        if !buffer.is_empty() {
            return Err(corrupt_log_error());
        }
        self.txns.update_slot_statistics(&self.slot.name, |counted| {
            counted.transaction_count += 1;
            counted.change_bytes += total_bytes;
        })
    }

    fn with_page<T>(
        &self,
        position: ChangeLogPosition,
        read: impl FnOnce(&Page) -> PgResult<T>,
    ) -> PgResult<T> {
        const READ_AHEAD_BLOCKS: u32 = 32;
        let space = self.txns.space();
        if space.pin_cached(&self.relation, position.block).is_none() {
            // Pages that are adjacent in the ring are usually adjacent in the relation, and fragments are also followed
            // backwards.
            let first = position.block - position.block % READ_AHEAD_BLOCKS;
            let blocks = first..first.saturating_add(READ_AHEAD_BLOCKS).min(self.relation.nblocks());
            space.read_ahead(&self.relation, blocks, AccessHint::Once);
        }
        let pin = space.pin_with_hint(&self.relation, position.block, AccessHint::Once)?;
        let page = pin.read();
        if !ring::is_free_page(&page) && read_page_links(&page)?.0 == position.page {
            read(&page)
        } else {
            Err(slots::slot_invalidated_error(&self.slot.name))
        }
    }
}
