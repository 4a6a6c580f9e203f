//! The contents of a heap page's slots.
//!
//! A tuple is at least as long as its header. Two shorter kinds of item can replace a tuple: a redirect to the first
//! live version of a HOT chain (3 bytes), and the stub of a dead row whose index entries have not been removed yet (1
//! byte).

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{LatchHandle, Mtr};
use redoubt_page::{Op, Page, PatchTarget, SLOT_BYTES};
use redoubt_txn::Xid;

use crate::tuple::TupleRef;

/// The size of the special area: flags (1 byte), then the prune hint (7 bytes).
pub(super) const SPECIAL_BYTES: usize = 8;
const PRUNE_HINT_OFFSET: u16 = 1;

const REDIRECT_TAG: u8 = 1;
const DEAD_TAG: u8 = 2;

/// The item that replaces a dead row until its index entries are removed (PostgreSQL's `LP_DEAD`).
pub(super) const DEAD_ITEM: &[u8] = &[DEAD_TAG];

/// Encodes a redirect to a one-based slot.
pub(super) fn encode_redirect_item(slot: u16) -> [u8; 3] {
    let [low, high] = slot.to_le_bytes();
    [REDIRECT_TAG, low, high]
}

/// The content of a slot.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    /// The slot is empty, or holds bytes that are not a valid item.
    Unused,
    /// The row's HOT chain continues in this one-based slot.
    Redirect(u16),
    /// The row is dead, but index entries may still point here.
    Dead,
    /// A row version.
    Tuple(TupleRef<'a>),
}

/// Returns the content of a one-based slot.
#[inline]
pub(super) fn item(page: &Page, slot: u16) -> Item<'_> {
    page.item(slot.wrapping_sub(1)).map_or(Item::Unused, parse_item)
}

/// Iterates over the used slots, with their one-based numbers and contents.
#[inline]
pub(super) fn items(page: &Page) -> impl Iterator<Item = (u16, Item<'_>)> {
    page.items().map(|(index, bytes)| (index.wrapping_add(1), parse_item(bytes)))
}

#[inline]
fn parse_item(bytes: &[u8]) -> Item<'_> {
    match (TupleRef::new(bytes), bytes) {
        (Some(tuple), _) => Item::Tuple(tuple),
        (None, [REDIRECT_TAG, low, high]) => Item::Redirect(u16::from_le_bytes([*low, *high])),
        (None, [DEAD_TAG]) => Item::Dead,
        _ => Item::Unused,
    }
}

/// Returns the row version in a one-based slot, if it holds one.
#[inline]
pub(super) fn tuple(page: &Page, slot: u16) -> Option<TupleRef<'_>> {
    match item(page, slot) {
        Item::Tuple(tuple) => Some(tuple),
        _ => None,
    }
}

/// Returns the oldest transaction whose deletion or update may have left a prunable version on this page, or `None` if
/// there is certainly none (PostgreSQL's `pd_prune_xid`).
#[inline]
pub(super) fn prune_hint(page: &Page) -> Option<Xid> {
    let hint = Xid::new(u64_at(page.special(), 0) >> 8);
    hint.is_valid().then_some(hint)
}

/// Lowers the prune hint to at most `xid`, which has deleted or updated a row version on this page.
pub(super) fn mark_prunable(mtr: &mut Mtr<'_>, page: LatchHandle, xid: Xid) {
    if prune_hint(mtr.page(page)).is_none_or(|hint| hint > xid) {
        set_prune_hint(mtr, page, Some(xid));
    }
}

/// Sets the page's prune hint.
pub(super) fn set_prune_hint(mtr: &mut Mtr<'_>, page: LatchHandle, hint: Option<Xid>) {
    if prune_hint(mtr.page(page)) == hint {
        return;
    }
    // Transaction IDs stay below 2^46 (a limit of redoubt_txn's status pages), so they fit in seven bytes.
    let bytes = hint.unwrap_or(Xid::INVALID).get().to_le_bytes();
    mtr.change(
        page,
        &Op::PatchBytes { target: PatchTarget::Special, offset: PRUNE_HINT_OFFSET, bytes: &bytes[..7] },
    );
}

/// Returns the lowest one-based slot that is available for a new item.
pub(super) fn first_free_slot(page: &Page) -> u16 {
    page.first_unused_slot().unwrap_or(page.slot_count()) + 1
}

/// Whether an item of `len` bytes fits with `reserve` bytes left free. An empty page ignores `reserve`.
#[inline]
pub(super) fn has_free_space(page: &Page, len: usize, reserve: usize) -> bool {
    let slot_bytes = if page.unused_slot_count() > 0 { 0 } else { SLOT_BYTES };
    let needed = len + slot_bytes;
    let free = page.reclaimable_free_bytes();
    needed + reserve <= free || page.slot_count() == 0 && needed <= free
}
