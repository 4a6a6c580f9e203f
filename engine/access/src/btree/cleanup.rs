//! Frees space on leaves between vacuums, by deleting dead entries and by deduplication.

use std::sync::atomic::Ordering;

use redoubt_buffer::{LatchHandle, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Op, PAGE_BYTES};

use crate::btree::BTree;
use crate::btree::descend::FoundNode;
use crate::btree::item::{LeafItem, PostingListBuilder};
use crate::btree::node::{FIRST_SLOT, Node};
use crate::heap::Heap;
use crate::tuple::Tid;

/// The mini-transaction (MTR) space needed to replace or delete every item of a leaf.
pub(super) const LEAF_EDIT_MTR_BYTES: usize = 2 * PAGE_BYTES;
/// The minimum number of possibly dead index entries for which it is worth checking their heap rows and modifying their
/// leaf.
pub(super) const MIN_DEAD_CANDIDATES: usize = 8;
/// The free space that a full leaf must have after dead entries are deleted and duplicates merged, beyond the space for
/// the new entry. With less, the leaf is split, since it would soon be full again.
const MIN_FREE_BYTES_TO_AVOID_SPLIT: usize = 256;
/// The number of rows to sample when deciding whether to check all rows of an [`LeafItemClass`] on a leaf.
const SAMPLE_ROWS_PER_ITEM_CLASS: usize = 8;

/// The classes of leaf items. To find dead entries, the rows of each class are sampled and checked for liveness
/// separately.
#[derive(Clone, Copy, PartialEq)]
enum LeafItemClass {
    /// Items with one TID whose key equals that of an adjacent item. Updates and rollbacks leave such duplicates
    /// behind.
    Duplicates,
    Unique,
    ShortPostingLists,
    /// Long posting lists. Their rows are sampled separately, because they can reference thousands of rows per leaf,
    /// and a dead row in another kind of item does not suggest that any of those rows is dead.
    LongPostingLists,
}

impl LeafItemClass {
    /// All classes, in the order in which cleanup tries them.
    const ALL: [LeafItemClass; 4] = [
        LeafItemClass::Duplicates,
        LeafItemClass::ShortPostingLists,
        LeafItemClass::LongPostingLists,
        LeafItemClass::Unique,
    ];

    fn is_posting_list(self) -> bool {
        matches!(self, LeafItemClass::ShortPostingLists | LeafItemClass::LongPostingLists)
    }
}

/// The number of vacuum passes that had completed when some index entries were read. Until another pass completes, the
/// TIDs in those entries cannot be reused for other rows (`btree/README.md`, rule 8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct VacuumCycle(u64);

/// Changes to a leaf's items, in ascending slot order: the new bytes of each item, or `None` to delete it.
pub(super) type LeafEdits = Vec<(u16, Option<Vec<u8>>)>;

impl BTree {
    /// Sets whether new posting lists are created (the index's `deduplicate_items` option).
    pub fn set_deduplication(&self, is_on: bool) {
        if self.is_deduplication_on.load(Ordering::Relaxed) != is_on {
            self.is_deduplication_on.store(is_on, Ordering::Relaxed);
        }
    }

    pub(super) fn current_vacuum_cycle(&self) -> VacuumCycle {
        VacuumCycle(self.completed_vacuum_cycles.load(Ordering::SeqCst))
    }

    pub(crate) fn end_vacuum_cycle(&self) {
        self.completed_vacuum_cycles.fetch_add(1, Ordering::SeqCst);
    }

    /// Makes `bytes` of space available on the full leaf that `key` belongs to, by deleting dead entries, by
    /// deduplication, or as a last resort by splitting it. The caller must then retry its insertion.
    pub(super) fn free_space_or_split(
        &self,
        leaf: &FoundNode,
        heap: Option<&Heap>,
        key: &[u8],
        bytes: usize,
    ) -> PgResult<()> {
        let wanted = bytes + MIN_FREE_BYTES_TO_AVOID_SPLIT;
        let has_room = || leaf.pin.read().fits(wanted);
        let mut samples = sample_tids_by_class(leaf)?;
        let has_duplicates = LeafItemClass::ALL
            .iter()
            .any(|class| *class != LeafItemClass::Unique && !samples[*class as usize].is_empty());
        for class in LeafItemClass::ALL {
            let sample = std::mem::take(&mut samples[class as usize]);
            if let Some(heap) = heap.filter(|_| !sample.is_empty() && !has_room())
                && self.delete_bottom_up(leaf, heap, class, sample)?
                && !has_room()
            {
                // The remaining items may belong to a different class now.
                samples = sample_tids_by_class(leaf)?;
            }
        }
        if has_duplicates && !has_room() && self.is_deduplication_on.load(Ordering::Relaxed) {
            self.edit_leaf(leaf, deduplication_edits)?;
        }
        if has_room() { Ok(()) } else { self.split(leaf.block, key, wanted) }
    }

    /// Deletes a leaf's dead entries of one [`LeafItemClass`]. Checks the rows in `sample` first, and returns false
    /// without deleting if none of them is dead. That avoids checking many rows for little gain.
    fn delete_bottom_up(
        &self,
        leaf: &FoundNode,
        heap: &Heap,
        class: LeafItemClass,
        mut sample: Vec<Tid>,
    ) -> PgResult<bool> {
        let horizon = heap.horizon();
        heap.retain_dead_roots(&mut sample, &horizon);
        if sample.is_empty() {
            return Ok(false);
        }
        let cycle = self.current_vacuum_cycle();
        let mut rows: Vec<Tid> =
            items_of_class(Node::new(&leaf.pin.read())?, class).flat_map(LeafItem::tids).collect();
        heap.retain_dead_roots(&mut rows, &horizon);
        self.delete_dead_tids(leaf, &rows, cycle, |item| class.is_posting_list() || !item.is_posting_list())?;
        Ok(true)
    }

    /// Checks which of `rows` are dead, and deletes their entries from the leaf that `key` belongs to. Deletes the leaf
    /// if it becomes empty. Returns false, without deleting, if too few rows are dead or redo cannot be written now.
    pub(super) fn delete_dead_entries(
        &self,
        heap: &Heap,
        key: &[u8],
        mut rows: Vec<Tid>,
        cycle: VacuumCycle,
    ) -> PgResult<bool> {
        if self.pool().is_replaying() {
            return Ok(false);
        }
        let enough = rows.len().min(MIN_DEAD_CANDIDATES / 2);
        heap.retain_dead_roots(&mut rows, &heap.horizon());
        // Read-only queries also get here, and must not block when the log is full.
        if rows.len() < enough
            || self.pool().is_throttled()
            || !matches!(self.pool().volume().try_reserve(4, 2 * LEAF_EDIT_MTR_BYTES as u32), Ok(Some(_)))
        {
            return Ok(false);
        }
        let _deferred = redoubt_buffer::DeferThrottleGuard::begin();
        let leaf = self.find_node(key, 0)?;
        self.delete_dead_tids(&leaf, &rows, cycle, |_| true)?;
        let is_empty = Node::new(&leaf.pin.read())?.len() == 0;
        if is_empty && let Some(alone) = self.leaf_deletion_lock.try_lock() {
            self.delete_leaf(&leaf, &alone)?;
        }
        Ok(true)
    }

    /// Removes the TIDs in `dead`, which must be sorted, from the leaf items that pass `item_filter`.
    fn delete_dead_tids(
        &self,
        leaf: &FoundNode,
        dead: &[Tid],
        cycle: VacuumCycle,
        item_filter: impl Fn(LeafItem<'_>) -> bool,
    ) -> PgResult<()> {
        let Some(first) = dead.first() else { return Ok(()) };
        self.edit_leaf(leaf, |node| match self.current_vacuum_cycle() == cycle {
            true => {
                removal_edits(node, item_filter, &mut |tid| tid >= *first && dead.binary_search(&tid).is_ok())
            }
            false => LeafEdits::new(),
        })
    }

    /// Latches a leaf, calls `plan` to compute edits to its items, and applies them under the same latch. In total, the
    /// new items must not be larger than the old ones.
    pub(super) fn edit_leaf(
        &self,
        leaf: &FoundNode,
        plan: impl FnOnce(Node<'_>) -> LeafEdits,
    ) -> PgResult<()> {
        let mut mtr = self.pool().begin_mtr(1, LEAF_EDIT_MTR_BYTES)?;
        let page = mtr.latch(&leaf.pin);
        let edits = plan(Node::new(mtr.page(page))?);
        apply_edits(&mut mtr, page, &edits);
        mtr.commit();
        Ok(())
    }
}

/// Returns the edits that remove the entries of dead rows from the leaf items that pass `item_filter`. Calls `is_dead`
/// once for each entry of those items.
pub(super) fn removal_edits(
    node: Node<'_>,
    item_filter: impl Fn(LeafItem<'_>) -> bool,
    is_dead: &mut dyn FnMut(Tid) -> bool,
) -> LeafEdits {
    let (mut edits, mut tids) = (LeafEdits::new(), Vec::new());
    for (slot, item) in (FIRST_SLOT..).zip(node.leaf_items(FIRST_SLOT)).filter(|(_, item)| item_filter(*item))
    {
        if !item.is_posting_list() {
            if is_dead(item.first_tid) {
                edits.push((slot, None));
            }
            continue;
        }
        tids.clear();
        tids.extend(item.tids());
        let before = tids.len();
        tids.retain(|tid| !is_dead(*tid));
        if tids.len() < before {
            edits.push((slot, item.with_tids(&tids)));
        }
    }
    edits
}

/// Returns the edits that merge adjacent items into posting lists.
fn deduplication_edits(node: Node<'_>) -> LeafEdits {
    let (mut edits, mut slot) = (LeafEdits::new(), FIRST_SLOT);
    while slot + 1 < node.end_slot() {
        let (item, mut end) = (node.leaf_item(slot), slot + 1);
        if item.can_merge(node.leaf_item(end)) {
            let mut list = PostingListBuilder::new(item);
            while end < node.end_slot() && list.try_merge(node.leaf_item(end)) {
                end += 1;
            }
            edits.push((slot, Some(list.bytes)));
            edits.extend((slot + 1..end).map(|merged| (merged, None)));
        }
        slot = end;
    }
    edits
}

/// Applies edits to a leaf. Deletions come first, to free space for the items that grow.
fn apply_edits(mtr: &mut Mtr<'_>, page: LatchHandle, edits: &LeafEdits) {
    for (slot, _) in edits.iter().rev().filter(|(_, bytes)| bytes.is_none()) {
        mtr.change(page, &Op::DeleteItem { slot: *slot, shifts_slots: true });
    }
    let mut deleted = 0;
    for (slot, bytes) in edits {
        match bytes {
            Some(bytes) => mtr.change(page, &Op::ReplaceItem { slot: slot - deleted, bytes }),
            None => deleted += 1,
        }
    }
}

/// Returns a sample of up to [`SAMPLE_ROWS_PER_ITEM_CLASS`] TIDs for each [`LeafItemClass`], spread over the leaf's
/// items of that class.
fn sample_tids_by_class(leaf: &FoundNode) -> PgResult<[Vec<Tid>; LeafItemClass::ALL.len()]> {
    let page = leaf.pin.read();
    let node = Node::new(&page)?;
    let mut slots = LeafItemClass::ALL.map(|_| Vec::with_capacity(usize::from(node.end_slot())));
    (FIRST_SLOT..).zip(classify_items(node)).for_each(|(slot, (class, _))| slots[class as usize].push(slot));
    Ok(slots.map(|slots| {
        let mut random = page.lsn().get();
        let mut below = |count: usize| {
            random = random.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
            (random >> 33) as usize % count
        };
        let pick = |part: &[u16]| {
            let item = node.leaf_item(part[below(part.len())]);
            item.tids().nth(below(item.tids().count()))
        };
        slots.chunks(slots.len().div_ceil(SAMPLE_ROWS_PER_ITEM_CLASS).max(1)).filter_map(pick).collect()
    }))
}

fn items_of_class(node: Node<'_>, class: LeafItemClass) -> impl Iterator<Item = LeafItem<'_>> {
    classify_items(node).filter(move |(own, _)| *own == class).map(|(_, item)| item)
}

fn classify_items(node: Node<'_>) -> impl Iterator<Item = (LeafItemClass, LeafItem<'_>)> {
    let (mut items, mut equals_last) = (node.leaf_items(FIRST_SLOT).peekable(), false);
    std::iter::from_fn(move || {
        let item = items.next()?;
        let equals_next = items.peek().is_some_and(|next| next.key == item.key);
        let shares_key = std::mem::replace(&mut equals_last, equals_next) || equals_next;
        let class = match item.is_posting_list() {
            true if item.has_long_posting_list() => LeafItemClass::LongPostingLists,
            true => LeafItemClass::ShortPostingLists,
            false if !shares_key => LeafItemClass::Unique,
            false => LeafItemClass::Duplicates,
        };
        Some((class, item))
    })
}
