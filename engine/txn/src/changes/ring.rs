//! The pages of the change log: a circular list that grows when its oldest page is still needed
//! (`storage/page/FORMAT.md`). Pages that nothing needs any more leave the ring and are discarded, and a list of free
//! blocks keeps them for its later growth.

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
/// The number of pages that one mini-transaction removes from the ring.
const PAGES_FREED_PER_MTR: u64 = 48;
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
    /// number it has the block of the first [`FreeListPage`], or 0.
    head_page: PinnedPage,
    tail: PinnedPage,
    tail_page_number: u64,
    pub(super) oldest_page_number: u64,
}

/// A free block that lists other free blocks.
struct FreeListPage {
    /// The next such page, or 0.
    next: BlockNo,
    blocks: Vec<BlockNo>,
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
        let (_, tail_block) = read_page_links(&head.read())?;
        let tail = space.pin(&relation, tail_block)?;
        let (tail_page_number, oldest_block) = read_page_links(&tail.read())?;
        let (oldest_page_number, _) = read_page_links(&space.pin(&relation, oldest_block)?.read())?;
        Ok(Some(PageRing { relation, head_page: head, tail, tail_page_number, oldest_page_number }))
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
    /// otherwise adds a free or a new block to the ring.
    pub(super) fn start_new_page(&mut self, space: &Space, reuse_oldest: bool) -> PgResult<()> {
        let (oldest, reuses) = (self.oldest_block(), reuse_oldest && self.page_count() > 1);
        let list_block = self.free_list_block();
        let mut list = None;
        let (block, pin) = if reuses {
            (oldest, space.pin(&self.relation, oldest)?)
        } else if list_block == 0 {
            space.extend(&self.relation, kinds::CHANGE_LOG, &[])?
        } else {
            let list_pin = space.pin(&self.relation, list_block)?;
            let mut rest = FreeListPage::read(&list_pin.read())?;
            let block = rest.blocks.pop().unwrap_or(list_block);
            space.read_ahead(&self.relation, rest.blocks.iter().copied().chain([block]), AccessHint::Normal);
            list = Some((list_pin, rest));
            (block, space.pin(&self.relation, block)?)
        };
        let next = if reuses { read_page_links(&pin.read())?.1 } else { oldest };
        // Prefetch the next page to be reused, since commits would otherwise wait for that read.
        space.read_ahead(&self.relation, [next].into_iter().filter(|_| reuses), AccessHint::Normal);
        let mut mtr = space.pool().begin_mtr(4, 768)?;
        set_next_block(&mut mtr, &self.head_page, block);
        set_next_block(&mut mtr, &self.tail, block);
        let page = match &list {
            None => mtr.latch(&pin),
            Some((_, rest)) if block == list_block => {
                set_free_list_block(&mut mtr, &self.head_page, rest.next);
                mtr.latch(&pin)
            }
            Some((list_pin, rest)) => {
                rest.write(&mut mtr, list_pin);
                mtr.discard(&pin)
            }
        };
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
        Ok(())
    }

    pub(super) fn oldest_block(&self) -> BlockNo {
        next_block(&self.tail)
    }

    fn free_list_block(&self) -> BlockNo {
        u32_at(self.head_page.read().special(), 0)
    }

    /// Frees, in one mini-transaction, some of the oldest pages whose numbers are below `end`. The newest page stays.
    pub(super) fn free_pages_before(&mut self, space: &Space, end: u64) -> PgResult<Lsn> {
        let first = self.oldest_page_number;
        let end = end.min(self.tail_page_number).min(first + PAGES_FREED_PER_MTR);
        let mut block = self.oldest_block();
        let mut pages = Vec::new();
        for expected in first..end {
            let pin = space.pin_with_hint(&self.relation, block, AccessHint::Once)?;
            let (number, next) = read_page_links(&pin.read())?;
            if number != expected {
                return Err(corrupt_log_error());
            }
            pages.push((block, pin));
            block = next;
        }
        let Some(((list_block, list_pin), others)) = pages.split_last() else { return Ok(Lsn::ZERO) };
        let blocks = others.iter().rev().map(|(block, _)| *block).collect();
        let list = FreeListPage { next: self.free_list_block(), blocks };
        let mut mtr = space.pool().begin_mtr(pages.len() + 2, 1024)?;
        set_free_list_block(&mut mtr, &self.head_page, *list_block);
        set_next_block(&mut mtr, &self.tail, block);
        list.write(&mut mtr, list_pin);
        for (_, pin) in others {
            mtr.discard(pin);
        }
        self.oldest_page_number = end;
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

impl FreeListPage {
    fn read(page: &Page) -> PgResult<FreeListPage> {
        let special = page.special();
        if page.kind() != kinds::CHANGE_LOG || special.len() < SPECIAL_BYTES || u64_at(special, 0) != 0 {
            return Err(corrupt_log_error());
        }
        let blocks =
            (0..(special.len() - SPECIAL_BYTES) / 4).map(|at| u32_at(special, SPECIAL_BYTES + 4 * at));
        Ok(FreeListPage { next: u32_at(special, NEXT_BLOCK_OFFSET.into()), blocks: blocks.collect() })
    }

    fn write(&self, mtr: &mut Mtr<'_>, pin: &PinnedPage) {
        let mut special = encode_special_space(0, self.next);
        special.extend(self.blocks.iter().flat_map(|block| block.to_le_bytes()));
        let page = mtr.latch(pin);
        mtr.change(page, &Op::Initialise { kind: kinds::CHANGE_LOG, special: &special });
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

/// Whether a block of the change log is free: either discarded, or a [`FreeListPage`].
pub(super) fn is_free_page(page: &Page) -> bool {
    page.is_blank() || FreeListPage::read(page).is_ok()
}

pub(super) fn corrupt_log_error() -> PgError {
    PgError::data_corrupted("the change log of logical replication is damaged")
}

fn next_block(page: &PinnedPage) -> BlockNo {
    u32_at(page.read().special(), NEXT_BLOCK_OFFSET.into())
}

fn set_next_block(mtr: &mut Mtr<'_>, from: &PinnedPage, to: BlockNo) {
    let page = mtr.latch(from);
    mtr.change(
        page,
        &Op::PatchBytes { target: PatchTarget::Special, offset: NEXT_BLOCK_OFFSET, bytes: &to.to_le_bytes() },
    );
}

fn set_free_list_block(mtr: &mut Mtr<'_>, head: &PinnedPage, block: BlockNo) {
    let page = mtr.get_or_latch(head);
    mtr.change(
        page,
        &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &block.to_le_bytes() },
    );
}

fn encode_special_space(page: u64, next: BlockNo) -> Vec<u8> {
    [&page.to_le_bytes()[..], &next.to_le_bytes()].concat()
}
