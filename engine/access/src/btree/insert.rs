//! Inserts entries without checking uniqueness.

use redoubt_buffer::{LatchHandle, Mtr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, SLOT_BYTES};

use crate::btree::descend::right_sibling;
use crate::btree::item::{LeafItem, MAX_LIST_BYTES, first_full_key};
use crate::btree::long_keys::{LONG_KEY_PREFIX_BYTES, LongKey, equality_lookup_key};
use crate::btree::node::Node;
use crate::btree::{BTree, LeafHint, MAX_ENTRY_BYTES, corruption_error, write_full_key};
use crate::cycle_detector::CycleDetector;
use crate::heap::Heap;
use crate::tuple::Tid;

/// The result of inserting an index entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexInsertResult {
    /// The entry was inserted.
    Done,
    /// The entry was not inserted, because the row with this TID has the same key.
    Conflict(Tid),
    /// The entry was inserted, but another may have the same key, so a deferred uniqueness check is needed.
    PossibleDuplicate,
}

/// An index entry to insert for a row version.
#[derive(Clone, Copy, Debug)]
pub struct NewEntry<'a> {
    /// The index key.
    pub key: &'a [u8],
    /// The TID of the row version.
    pub tid: Tid,
    /// Extra data stored with the entry.
    pub payload: &'a [u8],
    /// The TID of the old row version that the caller has just replaced with the new one, or [`Tid::INVALID`]. A
    /// uniqueness check can skip the old version.
    pub replaced_tid: Tid,
}

impl<'a> NewEntry<'a> {
    /// Creates an index entry for a row version that does not replace an older version.
    #[inline]
    pub fn new(key: &'a [u8], tid: Tid, payload: &'a [u8]) -> Self {
        Self { key, tid, payload, replaced_tid: Tid::INVALID }
    }
}

/// An encoded entry, ready to be inserted.
pub(super) struct Entry {
    /// The bytes of the leaf item.
    pub(super) item: Vec<u8>,
}

impl Entry {
    /// Encodes an entry.
    ///
    /// # Errors
    /// `54000` if it is longer than [`MAX_ENTRY_BYTES`].
    pub(super) fn new(key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<Self> {
        Self::check_size(key, payload)?;
        Ok(Self { item: LeafItem::single_entry(key, tid, payload).to_bytes() })
    }

    pub(super) fn check_size(key: &[u8], payload: &[u8]) -> PgResult<()> {
        let bytes = key.len() + crate::btree::TID_BYTES + payload.len();
        // The head of a long key exceeds the limit by one byte. Two entries and a high key still fit on a node.
        if bytes > MAX_ENTRY_BYTES && (key.len(), payload.len()) != (LONG_KEY_PREFIX_BYTES, 0) {
            let message = format!("index row size {bytes} exceeds btree version 4 maximum {MAX_ENTRY_BYTES}");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Returns the entry's key followed by its TID.
    pub(super) fn key_with_tid(&self) -> &[u8] {
        first_full_key(&self.item)
    }

    /// Returns the mini-transaction (MTR) space needed to insert the entry, allowing for a posting list being split in
    /// two.
    pub(super) fn mtr_bytes_needed(&self) -> usize {
        self.item.len() + 2 * MAX_LIST_BYTES + 32
    }
}

/// The result of trying to insert an entry on one leaf.
pub(super) enum LeafInsertResult {
    Done,
    /// The node has an incomplete split, which must be finished first.
    IncompleteSplit,
    /// The leaf is full. The value is the number of free bytes that the insertion needs.
    NeedsFreeBytes(usize),
}

impl BTree {
    /// Inserts an entry. The keys of an index must be prefix-free (no key is a prefix of another), which
    /// `redoubt_functions::key` guarantees.
    ///
    /// # Errors
    /// `54000` if the payload is too long, `XX002` if the index is corrupt or already has the entry, or an error from
    /// the volume.
    pub fn insert(&self, key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<()> {
        self.insert_with_hint(None, NewEntry::new(key, tid, payload), &mut LeafHint::default())
    }

    /// Like [`BTree::insert`], for an index whose entries all point to rows of `heap`. The entries of dead rows are
    /// removed from a full leaf before it is split.
    ///
    /// # Errors
    /// Same as [`BTree::insert`].
    pub fn insert_row(&self, heap: &Heap, key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<()> {
        self.insert_with_hint(Some(heap), NewEntry::new(key, tid, payload), &mut LeafHint::default())
    }

    /// Like [`BTree::insert_row`], or [`BTree::insert`] if `heap` is `None`, but uses `hint` to speed up a series of
    /// insertions.
    ///
    /// # Errors
    /// Same as [`BTree::insert`].
    pub fn insert_with_hint(
        &self,
        heap: Option<&Heap>,
        new: NewEntry<'_>,
        hint: &mut LeafHint,
    ) -> PgResult<()> {
        match LongKey::new(new.key) {
            Some(long) => self.insert_long_key(heap, long, new.tid),
            None => self.insert_entry(heap, new, hint),
        }
    }

    pub(super) fn insert_entry(
        &self,
        heap: Option<&Heap>,
        new: NewEntry<'_>,
        hint: &mut LeafHint,
    ) -> PgResult<()> {
        self.pool().throttle()?;
        let entry = &Entry::new(new.key, new.tid, new.payload)?;
        let mut steps = CycleDetector::default();
        let mut found = self.find_with_hint(entry.key_with_tid(), hint)?;
        loop {
            let mut mtr = self.pool().begin_mtr(1, entry.mtr_bytes_needed())?;
            let page = mtr.latch(&found.pin);
            let node = Node::new(mtr.page(page))?;
            if node.is_left_of_key(entry.key_with_tid()) {
                let right = right_sibling(node, mtr.page(page))?;
                drop(mtr);
                found = self.step_right(right, &mut steps)?;
                continue;
            }
            match self.try_insert(&mut mtr, page, entry)? {
                LeafInsertResult::Done => {
                    mtr.commit();
                    return Ok(());
                }
                LeafInsertResult::IncompleteSplit => {
                    drop(mtr);
                    self.finish_split(found.block)?;
                }
                LeafInsertResult::NeedsFreeBytes(bytes) => {
                    drop(mtr);
                    self.free_space_or_split(&found, heap, entry.key_with_tid(), bytes)?;
                }
            }
        }
    }

    /// Whether the index has an entry with this key and TID.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn contains(&self, key: &[u8], tid: Tid) -> PgResult<bool> {
        let key = &*equality_lookup_key(key);
        let mut full = Vec::with_capacity(key.len() + crate::btree::TID_BYTES);
        write_full_key(key, tid, &mut full);
        let mut steps = CycleDetector::default();
        let mut pin = self.find_node(&full, 0)?.pin;
        loop {
            let right = {
                let page = pin.read();
                let node = Node::new(&page)?;
                if !node.is_left_of_key(&full) {
                    let item = node.leaf_items(node.seek(&full)).next();
                    return Ok(
                        item.is_some_and(|item| item.key == key && item.tids().any(|other| other == tid))
                    );
                }
                right_sibling(node, &page)?
            };
            pin = self.step_right(right, &mut steps)?.pin;
        }
    }

    /// Inserts the entry on a latched leaf if it fits. The leaf must be the correct one for the entry.
    pub(super) fn try_insert(
        &self,
        mtr: &mut Mtr<'_>,
        page: LatchHandle,
        entry: &Entry,
    ) -> PgResult<LeafInsertResult> {
        let slot = Node::new(mtr.page(page))?.seek(entry.key_with_tid());
        self.try_insert_at_slot(mtr, page, slot, entry)
    }

    /// Like [`BTree::try_insert`], where `slot` is the result of [`Node::seek`] for the entry.
    pub(super) fn try_insert_at_slot(
        &self,
        mtr: &mut Mtr<'_>,
        page: LatchHandle,
        slot: u16,
        entry: &Entry,
    ) -> PgResult<LeafInsertResult> {
        let node = Node::new(mtr.page(page))?;
        if node.has_incomplete_split() {
            return Ok(LeafInsertResult::IncompleteSplit);
        }
        if slot < node.end_slot() && node.leaf_key(slot) <= entry.key_with_tid() {
            return insert_into_posting_list(mtr, page, slot, entry);
        }
        if !mtr.page(page).fits(entry.item.len()) {
            return Ok(LeafInsertResult::NeedsFreeBytes(entry.item.len()));
        }
        mtr.change(page, &Op::InsertItem { slot, bytes: &entry.item, shifts_slots: true });
        Ok(LeafInsertResult::Done)
    }
}

/// Inserts an entry into the posting list in `slot`. The entry must sort between the list's first and last entries.
fn insert_into_posting_list(
    mtr: &mut Mtr<'_>,
    page: LatchHandle,
    slot: u16,
    entry: &Entry,
) -> PgResult<LeafInsertResult> {
    let old = Node::new(mtr.page(page))?.item(slot);
    let (list, new) = (LeafItem::new(old), LeafItem::new(&entry.item));
    let mut tids: Vec<Tid> = list.tids().collect();
    let Err(at) = tids.binary_search(&new.first_tid) else {
        return Err(corruption_error(mtr.page(page), "it has an entry for that row already"));
    };
    if list.key != new.key || old.len() > MAX_LIST_BYTES {
        return Err(corruption_error(mtr.page(page), "a posting list is malformed"));
    }
    let items = if list.can_merge(new) {
        tids.insert(at, new.first_tid);
        [list.with_tids(&tids), None, None]
    } else {
        [list.with_tids(&tids[..at]), Some(entry.item.clone()), list.with_tids(&tids[at..])]
    };
    let bytes: usize = items.iter().flatten().map(|item| item.len() + SLOT_BYTES).sum();
    // The old item already has a slot, and `fits` accounts for one more.
    let growth = bytes.saturating_sub(old.len() + 2 * SLOT_BYTES);
    if !mtr.page(page).fits(growth) {
        return Ok(LeafInsertResult::NeedsFreeBytes(growth));
    }
    mtr.change(page, &Op::DeleteItem { slot, shifts_slots: true });
    for (slot, bytes) in (slot..).zip(items.iter().flatten()) {
        mtr.change(page, &Op::InsertItem { slot, bytes, shifts_slots: true });
    }
    Ok(LeafInsertResult::Done)
}
