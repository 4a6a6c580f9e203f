//! Insertion of entries that need not be unique.

use redoubt_buffer::{Latched, Mtr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, SLOT_BYTES};

use crate::btree::descend::right_of;
use crate::btree::item::{LeafItem, MAX_LIST_BYTES, first_full_key};
use crate::btree::long_keys::{HEAD_BYTES, LongKey, identity};
use crate::btree::node::Node;
use crate::btree::{BTree, LeafHint, MAX_ENTRY_BYTES, corrupted, full_key};
use crate::heap::Heap;
use crate::link_steps::LinkSteps;
use crate::tuple::Tid;

/// What came of an insertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inserted {
    /// The entry is in.
    Done,
    /// It is not: this row has the same key.
    Conflict(Tid),
    /// It is in, and there may be another with the same key: to be checked again at the end.
    PerhapsDuplicate,
}

/// A row version's entry.
#[derive(Clone, Copy, Debug)]
pub struct NewEntry<'a> {
    /// What it is found by.
    pub key: &'a [u8],
    /// The version's place.
    pub tid: Tid,
    /// What is stored along.
    pub payload: &'a [u8],
    /// The version that the caller has just replaced by this one, or [`Tid::INVALID`]. A unique check need not judge it.
    pub replaced: Tid,
}

impl<'a> NewEntry<'a> {
    /// For a version that replaces none.
    #[inline]
    pub fn new(key: &'a [u8], tid: Tid, payload: &'a [u8]) -> Self {
        Self { key, tid, payload, replaced: Tid::INVALID }
    }
}

/// An entry on its way in.
pub(super) struct Entry {
    /// The leaf's item.
    pub(super) item: Vec<u8>,
}

impl Entry {
    /// Makes an entry.
    ///
    /// # Errors
    /// `54000` when it is longer than [`MAX_ENTRY_BYTES`].
    pub(super) fn new(key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<Self> {
        Self::check_size(key, payload)?;
        Ok(Self { item: LeafItem::entry(key, tid, payload).to_bytes() })
    }

    pub(super) fn check_size(key: &[u8], payload: &[u8]) -> PgResult<()> {
        let bytes = key.len() + crate::btree::TID_BYTES + payload.len();
        // A head takes one byte more. Two entries and a high key still fit on a node.
        if bytes > MAX_ENTRY_BYTES && (key.len(), payload.len()) != (HEAD_BYTES, 0) {
            let message = format!("index row size {bytes} exceeds btree version 4 maximum {MAX_ENTRY_BYTES}");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Key and place.
    pub(super) fn full(&self) -> &[u8] {
        first_full_key(&self.item)
    }

    /// Room for the insertion in an MTR. It may cut a posting list in two.
    pub(super) fn mtr_bytes(&self) -> usize {
        self.item.len() + 2 * MAX_LIST_BYTES + 32
    }
}

/// What an attempt at inserting came to.
pub(super) enum Attempt {
    Done,
    /// The node's split has to be finished first.
    FinishSplit,
    /// The leaf lacks room for so many bytes.
    Full(usize),
}

impl BTree {
    /// Inserts an entry. Keys of one index are prefix-free: none begins with all of another, which
    /// `redoubt_functions::key` sees to.
    ///
    /// # Errors
    /// `54000` when the payload is too long, `XX002` when the index is damaged or has the entry already, or what the
    /// volume says.
    pub fn insert(&self, key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<()> {
        self.insert_near(None, NewEntry::new(key, tid, payload), &mut LeafHint::default())
    }

    /// As [`BTree::insert`], where all entries are for rows of `heap`: a full leaf first gives up those of dead rows.
    ///
    /// # Errors
    /// As there.
    pub fn insert_row(&self, heap: &Heap, key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<()> {
        self.insert_near(Some(heap), NewEntry::new(key, tid, payload), &mut LeafHint::default())
    }

    /// Either of the two, for one of a series of insertions.
    ///
    /// # Errors
    /// As [`BTree::insert`].
    pub fn insert_near(&self, heap: Option<&Heap>, new: NewEntry<'_>, hint: &mut LeafHint) -> PgResult<()> {
        match LongKey::new(new.key) {
            Some(long) => self.insert_long(heap, long, new.tid),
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
        let mut steps = LinkSteps::default();
        let mut found = self.find_near(entry.full(), hint)?;
        loop {
            let mut mtr = self.pool().begin_mtr(1, entry.mtr_bytes())?;
            let page = mtr.latch(&found.pin);
            let node = Node::new(mtr.page(page))?;
            if node.is_left_of(entry.full()) {
                let right = right_of(node, mtr.page(page))?;
                drop(mtr);
                found = self.step_right(right, &mut steps)?;
                continue;
            }
            match self.try_insert(&mut mtr, page, entry)? {
                Attempt::Done => {
                    mtr.commit();
                    return Ok(());
                }
                Attempt::FinishSplit => {
                    drop(mtr);
                    self.finish_split(found.block)?;
                }
                Attempt::Full(bytes) => {
                    drop(mtr);
                    self.make_room(&found, heap, entry.full(), bytes)?;
                }
            }
        }
    }

    /// Whether there is an entry of this key for this row.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn contains(&self, key: &[u8], tid: Tid) -> PgResult<bool> {
        let key = &*identity(key);
        let mut full = Vec::with_capacity(key.len() + crate::btree::TID_BYTES);
        full_key(key, tid, &mut full);
        let mut steps = LinkSteps::default();
        let mut pin = self.find(&full, 0)?.pin;
        loop {
            let right = {
                let page = pin.read();
                let node = Node::new(&page)?;
                if !node.is_left_of(&full) {
                    let item = node.leaf_items(node.seek(&full)).next();
                    return Ok(
                        item.is_some_and(|item| item.key == key && item.tids().any(|other| other == tid))
                    );
                }
                right_of(node, &page)?
            };
            pin = self.step_right(right, &mut steps)?.pin;
        }
    }

    /// Puts the entry on a latched leaf to which it belongs, if it fits.
    pub(super) fn try_insert(&self, mtr: &mut Mtr<'_>, page: Latched, entry: &Entry) -> PgResult<Attempt> {
        let slot = Node::new(mtr.page(page))?.seek(entry.full());
        self.try_insert_at(mtr, page, slot, entry)
    }

    /// The same, where `slot` is what [`Node::seek`] says of the entry.
    pub(super) fn try_insert_at(
        &self,
        mtr: &mut Mtr<'_>,
        page: Latched,
        slot: u16,
        entry: &Entry,
    ) -> PgResult<Attempt> {
        let node = Node::new(mtr.page(page))?;
        if node.has_incomplete_split() {
            return Ok(Attempt::FinishSplit);
        }
        if slot < node.end() && node.leaf_key(slot) <= entry.full() {
            return insert_into_list(mtr, page, slot, entry);
        }
        if !mtr.page(page).fits(entry.item.len()) {
            return Ok(Attempt::Full(entry.item.len()));
        }
        mtr.change(page, &Op::InsertItem { slot, bytes: &entry.item, shift: true });
        Ok(Attempt::Done)
    }
}

/// Inserts an entry that lies between the first and the last one of the item in `slot`.
fn insert_into_list(mtr: &mut Mtr<'_>, page: Latched, slot: u16, entry: &Entry) -> PgResult<Attempt> {
    let old = Node::new(mtr.page(page))?.item(slot);
    let (list, new) = (LeafItem::new(old), LeafItem::new(&entry.item));
    let mut tids: Vec<Tid> = list.tids().collect();
    let Err(at) = tids.binary_search(&new.first) else {
        return Err(corrupted(mtr.page(page), "it has an entry for that row already"));
    };
    if list.key != new.key || old.len() > MAX_LIST_BYTES {
        return Err(corrupted(mtr.page(page), "a posting list is malformed"));
    }
    let items = if list.can_take(new) {
        tids.insert(at, new.first);
        [list.with_tids(&tids), None, None]
    } else {
        [list.with_tids(&tids[..at]), Some(entry.item.clone()), list.with_tids(&tids[at..])]
    };
    let bytes: usize = items.iter().flatten().map(|item| item.len() + SLOT_BYTES).sum();
    // The old item has a slot, and `fits` allows for one more.
    let growth = bytes.saturating_sub(old.len() + 2 * SLOT_BYTES);
    if !mtr.page(page).fits(growth) {
        return Ok(Attempt::Full(growth));
    }
    mtr.change(page, &Op::DeleteItem { slot, shift: true });
    for (slot, bytes) in (slot..).zip(items.iter().flatten()) {
        mtr.change(page, &Op::InsertItem { slot, bytes, shift: true });
    }
    Ok(Attempt::Done)
}
