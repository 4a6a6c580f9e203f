//! The pages of the change log: a circular list that grows when its oldest page is still needed
//! (`storage/page/FORMAT.md`). Pages that nothing needs any more are emptied, so that they take almost no space in
//! storage until they are reused.

use std::sync::Arc;

use redoubt_buffer::fields::{u32_at, u64_at};
use redoubt_buffer::{
    AccessHint, BlockNo, CHANGE_LOG_NODE, Lsn, Mtr, PinnedPage, RelKey, Relation, Space, kinds,
};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Op, Page, PatchTarget, SLOT_BYTES};
use serde::{Deserialize, Serialize};

use crate::xid::Xid;

pub(super) const RELATION_KEY: RelKey = RelKey::main(CHANGE_LOG_NODE);
/// The size of a change log page's special area, which holds the page's sequence number and the number of the next
/// block.
const SPECIAL_BYTES: usize = 12;
const NEXT_BLOCK_OFFSET: u16 = 8;
/// The flag in the sequence number of a page that was emptied. It tells a reader that the page is gone.
const EMPTIED_FLAG: u64 = 1 << 63;
/// The number of pages that one mini-transaction empties.
const PAGES_EMPTIED_PER_MTR: u64 = 32;
/// The size of a change log item's header, which holds the item's kind and the position of the same transaction's
/// previous item.
const ITEM_HEADER_BYTES: usize = 15;
const COMMIT_INFO_BYTES: usize = 36;

/// The position of an item in the change log. Pages are numbered from 1 as they are started, so a reused block gets a
/// new page number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ChangeLogPosition {
    pub(super) page: u64,
    pub(super) block: BlockNo,
    pub(super) slot: u16,
}

/// A commit in the change log.
#[derive(Clone, Copy, Debug)]
pub struct LoggedCommit {
    /// The committed transaction, or [`Xid::INVALID`] for a non-transactional change.
    pub xid: Xid,
    /// The LSN that is reported to replication clients for this commit. It is above the LSNs of earlier commits, and
    /// below the LSN of the commit record.
    pub lsn: Lsn,
    /// The commit time, in microseconds since 2000-01-01.
    pub time_us: i64,
    pub(super) database: u32,
    /// The first page of the change log that may hold changes of transactions that commit after this one.
    pub(super) oldest_needed_page: u64,
}

impl LoggedCommit {
    /// Returns the LSN that a replication client confirms once it has received this transaction.
    pub fn end_lsn(&self) -> Lsn {
        self.lsn.next()
    }
}

pub(super) struct PageRing {
    relation: Arc<Relation>,
    /// Block 0 of the change log. Its next-block link points to the change log's newest page. In place of a sequence
    /// number it has the block of the first page that was not emptied, or 0 for the oldest page.
    head_page: PinnedPage,
    tail: PinnedPage,
    tail_page_number: u64,
    pub(super) oldest_page_number: u64,
    /// The first page that was neither reused nor emptied.
    pub(super) first_kept_page_number: u64,
}

/// An encoded item to append to the last page of the change log, which must have space for it.
pub(crate) struct PendingLogItem<'a> {
    ring: &'a PageRing,
    pub(crate) bytes: Vec<u8>,
}

/// A decoded item of the change log.
pub(super) struct DecodedItem<'a> {
    pub(super) previous_fragment: Option<ChangeLogPosition>,
    pub(super) commit: Option<LoggedCommit>,
    pub(super) changes: &'a [u8],
}

impl PageRing {
    pub(super) fn open(space: &Space) -> PgResult<Option<PageRing>> {
        let Some(relation) = space.relation(RELATION_KEY)?.filter(|relation| relation.nblocks() > 1) else {
            return Ok(None);
        };
        let head = space.pin(&relation, 0)?;
        let (kept_block, tail_block) = read_page_links(&head.read())?;
        let tail = space.pin(&relation, tail_block)?;
        let (tail_page_number, oldest_block) = read_page_links(&tail.read())?;
        let page_number = |block| read_page_links(&space.pin(&relation, block)?.read()).map(|links| links.0);
        let oldest_page_number = page_number(oldest_block)? & !EMPTIED_FLAG;
        let first_kept_page_number = match BlockNo::try_from(kept_block).map_err(|_| corrupt_log_error())? {
            0 => oldest_page_number,
            block => page_number(block)?,
        };
        Ok(Some(PageRing {
            relation,
            head_page: head,
            tail,
            tail_page_number,
            oldest_page_number,
            first_kept_page_number,
        }))
    }

    pub(super) fn create(space: &Space) -> PgResult<PageRing> {
        let relation =
            space.relation(RELATION_KEY)?.map_or_else(|| space.create_relation(RELATION_KEY, 0), Ok)?;
        for block in relation.nblocks()..2 {
            space.extend(&relation, kinds::CHANGE_LOG, &encode_special_space(block.into(), 1))?;
        }
        PageRing::open(space)?.ok_or_else(corrupt_log_error)
    }

    pub(super) fn page_count(&self) -> u64 {
        self.tail_page_number.saturating_sub(self.oldest_page_number) + 1
    }

    /// Returns the position at which the next item will be stored.
    pub(super) fn end_position(&self) -> ChangeLogPosition {
        let block = next_block(&self.head_page);
        ChangeLogPosition { page: self.tail_page_number, block, slot: self.tail.read().slot_count() }
    }

    pub(super) fn free_bytes(&self) -> usize {
        self.tail.read().free_bytes().saturating_sub(SLOT_BYTES + ITEM_HEADER_BYTES + COMMIT_INFO_BYTES)
    }

    /// Starts a new page at the end of the change log. It reuses the oldest page if `reuse_oldest` allows, and
    /// otherwise adds a block to the ring.
    pub(super) fn start_new_page(&mut self, space: &Space, reuse_oldest: bool) -> PgResult<()> {
        let (oldest, reuses) = (next_block(&self.tail), reuse_oldest && self.page_count() > 1);
        let (block, pin) = match reuses {
            true => (oldest, space.pin(&self.relation, oldest)?),
            false => space.extend(&self.relation, kinds::CHANGE_LOG, &[])?,
        };
        let next = if reuses { read_page_links(&pin.read())?.1 } else { oldest };
        // Prefetch the next page to be reused, since commits would otherwise wait for that read.
        space.read_ahead(&self.relation, [next].into_iter().filter(|_| reuses), AccessHint::Normal);
        let reuses_first_kept = u64::from(block) == u64_at(self.head_page.read().special(), 0);
        let mut mtr = space.pool().begin_mtr(4, 256)?;
        if reuses_first_kept {
            set_first_kept_block(&mut mtr, &self.head_page, 0);
        }
        set_next_block(&mut mtr, &self.head_page, block);
        set_next_block(&mut mtr, &self.tail, block);
        let page = mtr.latch(&pin);
        mtr.change(
            page,
            &Op::Initialise {
                kind: kinds::CHANGE_LOG,
                special: &encode_special_space(self.tail_page_number + 1, next),
            },
        );
        mtr.commit();
        (self.tail, self.tail_page_number) = (pin, self.tail_page_number + 1);
        self.oldest_page_number += u64::from(reuses);
        self.first_kept_page_number = self.first_kept_page_number.max(self.oldest_page_number);
        Ok(())
    }

    /// Returns the block of the first page that was neither reused nor emptied.
    pub(super) fn first_kept_block(&self) -> BlockNo {
        let block = u32_at(self.head_page.read().special(), 0);
        if block == 0 { next_block(&self.tail) } else { block }
    }

    /// Empties, in one mini-transaction, the first kept pages whose numbers are below `end`. The newest page stays.
    pub(super) fn empty_pages_before(&mut self, space: &Space, end: u64) -> PgResult<Lsn> {
        let first = self.first_kept_page_number;
        let end = end.min(self.tail_page_number).min(first + PAGES_EMPTIED_PER_MTR);
        let mut block = self.first_kept_block();
        let mut pages = Vec::new();
        for expected in first..end {
            let pin = space.pin_with_hint(&self.relation, block, AccessHint::Once)?;
            let (number, next) = read_page_links(&pin.read())?;
            if number != expected {
                return Err(corrupt_log_error());
            }
            pages.push((pin, encode_special_space(number | EMPTIED_FLAG, next)));
            block = next;
        }
        let mut mtr = space.pool().begin_mtr(pages.len() + 1, 64 * (pages.len() + 1))?;
        set_first_kept_block(&mut mtr, &self.head_page, block);
        for (pin, special) in &pages {
            let page = mtr.latch(pin);
            mtr.change(page, &Op::Initialise { kind: kinds::CHANGE_LOG, special });
        }
        self.first_kept_page_number += pages.len() as u64;
        Ok(mtr.commit())
    }

    pub(super) fn encode_fragment_item(
        &self,
        previous: Option<ChangeLogPosition>,
        changes: &[u8],
    ) -> PendingLogItem<'_> {
        self.encode_item(previous, &[], changes)
    }

    pub(super) fn new_commit_item(
        &self,
        previous: Option<ChangeLogPosition>,
        commit: &LoggedCommit,
        changes: &[u8],
    ) -> PendingLogItem<'_> {
        let words =
            [commit.xid.get(), commit.lsn.get(), commit.time_us.cast_unsigned(), commit.oldest_needed_page];
        self.encode_item(
            previous,
            &[words.map(u64::to_le_bytes).as_flattened(), &commit.database.to_le_bytes()].concat(),
            changes,
        )
    }

    fn encode_item(
        &self,
        previous: Option<ChangeLogPosition>,
        commit: &[u8],
        changes: &[u8],
    ) -> PendingLogItem<'_> {
        let ChangeLogPosition { page, block, slot } =
            previous.unwrap_or(ChangeLogPosition { page: 0, block: 0, slot: 0 });
        let kind = [u8::from(!commit.is_empty())];
        let bytes =
            [&kind[..], &page.to_le_bytes(), &block.to_le_bytes(), &slot.to_le_bytes(), commit, changes]
                .concat();
        PendingLogItem { ring: self, bytes }
    }
}

impl PendingLogItem<'_> {
    pub(crate) fn add_to_mtr(&self, mtr: &mut Mtr<'_>) {
        let page = mtr.latch(&self.ring.tail);
        let slot = mtr.page(page).slot_count();
        mtr.change(page, &Op::InsertItem { slot, bytes: &self.bytes, shifts_slots: false });
    }

    pub(super) fn append(&self, space: &Space) -> PgResult<Lsn> {
        let mut mtr = space.pool().begin_mtr(1, 64 + self.bytes.len())?;
        self.add_to_mtr(&mut mtr);
        Ok(mtr.commit())
    }

    /// Appends this change log item together with a redo record that changes nothing. The mini-transaction then uses
    /// two LSNs, which the change log requires of every commit; see `ChangeLog::commit`.
    pub(super) fn append_with_filler(&self, space: &Space) -> PgResult<Lsn> {
        let mut mtr = space.pool().begin_mtr(2, 128 + self.bytes.len())?;
        set_next_block(&mut mtr, &self.ring.head_page, next_block(&self.ring.head_page));
        self.add_to_mtr(&mut mtr);
        Ok(mtr.commit())
    }
}

impl DecodedItem<'_> {
    pub(super) fn read(page: &Page, slot: u16) -> PgResult<DecodedItem<'_>> {
        let (head, changes) = page
            .item(slot)
            .and_then(|item| item.split_at_checked(ITEM_HEADER_BYTES))
            .ok_or_else(corrupt_log_error)?;
        let previous = ChangeLogPosition {
            page: u64_at(head, 1),
            block: u32_at(head, 9),
            slot: u16::from_le_bytes([head[13], head[14]]),
        };
        let previous_fragment = (previous.page != 0).then_some(previous);
        if head[0] == 0 {
            return Ok(DecodedItem { previous_fragment, commit: None, changes });
        }
        let (head, changes) = changes.split_at_checked(COMMIT_INFO_BYTES).ok_or_else(corrupt_log_error)?;
        let [xid, lsn, time_us, oldest_needed_page] = [0, 8, 16, 24].map(|at| u64_at(head, at));
        let (xid, lsn, time_us) = (Xid::new(xid), Lsn::new(lsn), time_us.cast_signed());
        Ok(DecodedItem {
            previous_fragment,
            commit: Some(LoggedCommit { xid, lsn, time_us, oldest_needed_page, database: u32_at(head, 32) }),
            changes,
        })
    }
}

/// Returns a change log page's sequence number, and the block number of the page that follows it.
pub(super) fn read_page_links(page: &Page) -> PgResult<(u64, BlockNo)> {
    let special = page.special();
    if page.kind() != kinds::CHANGE_LOG || special.len() != SPECIAL_BYTES {
        return Err(corrupt_log_error());
    }
    Ok((u64_at(special, 0), u32_at(special, NEXT_BLOCK_OFFSET.into())))
}

pub(super) fn corrupt_log_error() -> PgError {
    PgError::data_corrupted("the change log of logical replication is damaged")
}

fn next_block(page: &PinnedPage) -> BlockNo {
    u32_at(page.read().special(), NEXT_BLOCK_OFFSET.into())
}

fn set_next_block(mtr: &mut Mtr<'_>, from: &PinnedPage, to: BlockNo) {
    let page = mtr.get_or_latch(from);
    mtr.change(
        page,
        &Op::PatchBytes { target: PatchTarget::Special, offset: NEXT_BLOCK_OFFSET, bytes: &to.to_le_bytes() },
    );
}

fn set_first_kept_block(mtr: &mut Mtr<'_>, head: &PinnedPage, block: BlockNo) {
    let page = mtr.latch(head);
    mtr.change(
        page,
        &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &block.to_le_bytes() },
    );
}

fn encode_special_space(page: u64, next: BlockNo) -> Vec<u8> {
    [&page.to_le_bytes()[..], &next.to_le_bytes()].concat()
}
