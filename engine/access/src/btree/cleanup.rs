//! Making room on leaves between vacuums: deletion of dead entries, and deduplication.

use std::sync::atomic::Ordering;

use redoubt_buffer::{Latched, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Op, PAGE_BYTES};

use crate::btree::BTree;
use crate::btree::descend::Found;
use crate::btree::item::{LeafItem, ListBuilder};
use crate::btree::node::{FIRST, Node};
use crate::heap::Heap;
use crate::tuple::Tid;

/// Room in an MTR for replacing or deleting every item of a leaf.
pub(super) const EDIT_BYTES: usize = 2 * PAGE_BYTES;
/// So many entries that may be dead are worth judging and a change of their leaf.
pub(super) const WORTH_JUDGING: usize = 8;
/// A full leaf that cannot gain this much is split: it would soon be full again.
const SPARE_BYTES: usize = 256;
/// Rows that are judged to decide whether all of a leaf's are.
const SAMPLES: usize = 8;

/// The kinds of a leaf's items, whose rows are sampled and judged apart.
#[derive(Clone, Copy, PartialEq)]
enum Class {
    /// Single entries that share their key. Updates and rollbacks leave these behind.
    Duplicates,
    Unique,
    ShortLists,
    /// A leaf has thousands of rows in them, which a dead row elsewhere says nothing about.
    LongLists,
}

impl Class {
    /// In the order in which they are tried.
    const ALL: [Class; 4] = [Class::Duplicates, Class::ShortLists, Class::LongLists, Class::Unique];

    fn is_of_lists(self) -> bool {
        matches!(self, Class::ShortLists | Class::LongLists)
    }
}

/// How many passes of vacuum had ended before some entries were read. While it is the tree's, the places in these
/// entries have not been given to other rows; README, rule 8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct VacuumCycle(u64);

/// New bytes for items of a leaf, by ascending slot; nothing deletes the item.
pub(super) type Edits = Vec<(u16, Option<Vec<u8>>)>;

impl BTree {
    /// Whether new posting lists are made: the index's `deduplicate_items`.
    pub fn set_deduplication(&self, is_on: bool) {
        if self.deduplicates.load(Ordering::Relaxed) != is_on {
            self.deduplicates.store(is_on, Ordering::Relaxed);
        }
    }

    pub(super) fn vacuum_cycle(&self) -> VacuumCycle {
        VacuumCycle(self.vacuum_cycles.load(Ordering::SeqCst))
    }

    pub(crate) fn end_vacuum_cycle(&self) {
        self.vacuum_cycles.fetch_add(1, Ordering::SeqCst);
    }

    /// Makes room for `bytes` on the full leaf of `key`, by a split if nothing else helps. The caller looks again.
    pub(super) fn make_room(
        &self,
        leaf: &Found,
        heap: Option<&Heap>,
        key: &[u8],
        bytes: usize,
    ) -> PgResult<()> {
        let wanted = bytes + SPARE_BYTES;
        let has_room = || leaf.pin.read().fits(wanted);
        let mut samples = sample_rows(leaf)?;
        let has_duplicates =
            Class::ALL.iter().any(|class| *class != Class::Unique && !samples[*class as usize].is_empty());
        for class in Class::ALL {
            let sample = std::mem::take(&mut samples[class as usize]);
            if let Some(heap) = heap.filter(|_| !sample.is_empty() && !has_room())
                && self.delete_bottom_up(leaf, heap, class, sample)?
                && !has_room()
            {
                // What is left may be of another class now.
                samples = sample_rows(leaf)?;
            }
        }
        if has_duplicates && !has_room() && self.deduplicates.load(Ordering::Relaxed) {
            self.edit(leaf, deduplicated)?;
        }
        if has_room() { Ok(()) } else { self.split(leaf.block, key, wanted) }
    }

    /// Deletes the dead ones among a leaf's entries of one class, if a sample has any. So the
    /// work is in proportion to what it gains. False if the sample has none.
    fn delete_bottom_up(
        &self,
        leaf: &Found,
        heap: &Heap,
        class: Class,
        mut sample: Vec<Tid>,
    ) -> PgResult<bool> {
        let horizon = self.txns.horizon();
        heap.keep_dead(&mut sample, &horizon);
        if sample.is_empty() {
            return Ok(false);
        }
        let cycle = self.vacuum_cycle();
        let mut rows: Vec<Tid> =
            items_of_class(Node::new(&leaf.pin.read())?, class).flat_map(LeafItem::tids).collect();
        heap.keep_dead(&mut rows, &horizon);
        self.delete_rows(leaf, &rows, cycle, |item| class.is_of_lists() || !item.is_list())?;
        Ok(true)
    }

    /// Deletes the entries of the dead ones among `rows` from the leaf of `key`, and the leaf if that empties it.
    /// False if too few are dead.
    pub(super) fn delete_dead(
        &self,
        heap: &Heap,
        key: &[u8],
        mut rows: Vec<Tid>,
        cycle: VacuumCycle,
    ) -> PgResult<bool> {
        if self.pool().is_replaying() {
            return Ok(false);
        }
        let enough = rows.len().min(WORTH_JUDGING / 2);
        heap.keep_dead(&mut rows, &self.txns.horizon());
        // Queries come here too, and must go on while the log has no room.
        if rows.len() < enough
            || self.pool().is_throttled()
            || !matches!(self.pool().volume().try_reserve(4, 2 * EDIT_BYTES as u32), Ok(Some(_)))
        {
            return Ok(false);
        }
        let _deferred = redoubt_buffer::DeferredThrottle::begin();
        let leaf = self.find(key, 0)?;
        self.delete_rows(&leaf, &rows, cycle, |_| true)?;
        let is_empty = Node::new(&leaf.pin.read())?.len() == 0;
        if is_empty && let Some(alone) = self.leaf_deletion.try_lock() {
            self.delete_leaf(&leaf, &alone)?;
        }
        Ok(true)
    }

    /// From the items that `is_concerned`. `dead` ascends.
    fn delete_rows(
        &self,
        leaf: &Found,
        dead: &[Tid],
        cycle: VacuumCycle,
        is_concerned: impl Fn(LeafItem<'_>) -> bool,
    ) -> PgResult<()> {
        let Some(first) = dead.first() else { return Ok(()) };
        self.edit(leaf, |node| match self.vacuum_cycle() == cycle {
            true => without(node, is_concerned, &mut |tid| tid >= *first && dead.binary_search(&tid).is_ok()),
            false => Edits::new(),
        })
    }

    /// Plans and makes changes under one latch. Together they must not take more room than the old items.
    pub(super) fn edit(&self, leaf: &Found, plan: impl FnOnce(Node<'_>) -> Edits) -> PgResult<()> {
        let mut mtr = self.pool().begin_mtr(1, EDIT_BYTES)?;
        let page = mtr.latch(&leaf.pin);
        let edits = plan(Node::new(mtr.page(page))?);
        apply(&mut mtr, page, &edits);
        mtr.commit();
        Ok(())
    }
}

/// What removes the entries of some rows from some items of a leaf. `is_dead` is asked once for each of their entries.
pub(super) fn without(
    node: Node<'_>,
    is_concerned: impl Fn(LeafItem<'_>) -> bool,
    is_dead: &mut dyn FnMut(Tid) -> bool,
) -> Edits {
    let (mut edits, mut tids) = (Edits::new(), Vec::new());
    for (slot, item) in (FIRST..).zip(node.leaf_items(FIRST)).filter(|(_, item)| is_concerned(*item)) {
        if !item.is_list() {
            if is_dead(item.first) {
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

/// What merges neighbouring items into posting lists.
fn deduplicated(node: Node<'_>) -> Edits {
    let (mut edits, mut slot) = (Edits::new(), FIRST);
    while slot + 1 < node.end() {
        let (item, mut end) = (node.leaf_item(slot), slot + 1);
        if item.can_take(node.leaf_item(end)) {
            let mut list = ListBuilder::new(item);
            while end < node.end() && list.take(node.leaf_item(end)) {
                end += 1;
            }
            edits.push((slot, Some(list.bytes)));
            edits.extend((slot + 1..end).map(|merged| (merged, None)));
        }
        slot = end;
    }
    edits
}

/// Deletions come first, which make the room for items that grow.
fn apply(mtr: &mut Mtr<'_>, page: Latched, edits: &Edits) {
    for (slot, _) in edits.iter().rev().filter(|(_, bytes)| bytes.is_none()) {
        mtr.change(page, &Op::DeleteItem { slot: *slot, shift: true });
    }
    let mut deleted = 0;
    for (slot, bytes) in edits {
        match bytes {
            Some(bytes) => mtr.change(page, &Op::ReplaceItem { slot: slot - deleted, bytes }),
            None => deleted += 1,
        }
    }
}

/// For each class, up to [`SAMPLES`] rows that are spread over its items.
fn sample_rows(leaf: &Found) -> PgResult<[Vec<Tid>; Class::ALL.len()]> {
    let page = leaf.pin.read();
    let node = Node::new(&page)?;
    let mut slots = Class::ALL.map(|_| Vec::with_capacity(usize::from(node.end())));
    (FIRST..).zip(classified(node)).for_each(|(slot, (class, _))| slots[class as usize].push(slot));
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
        slots.chunks(slots.len().div_ceil(SAMPLES).max(1)).filter_map(pick).collect()
    }))
}

fn items_of_class(node: Node<'_>, class: Class) -> impl Iterator<Item = LeafItem<'_>> {
    classified(node).filter(move |(own, _)| *own == class).map(|(_, item)| item)
}

fn classified(node: Node<'_>) -> impl Iterator<Item = (Class, LeafItem<'_>)> {
    let (mut items, mut equals_last) = (node.leaf_items(FIRST).peekable(), false);
    std::iter::from_fn(move || {
        let item = items.next()?;
        let equals_next = items.peek().is_some_and(|next| next.key == item.key);
        let shares_key = std::mem::replace(&mut equals_last, equals_next) || equals_next;
        let class = match item.is_list() {
            true if item.is_long_list() => Class::LongLists,
            true => Class::ShortLists,
            false if !shares_key => Class::Unique,
            false => Class::Duplicates,
        };
        Some((class, item))
    })
}
