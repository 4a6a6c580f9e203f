//! The entries that a scan has copied from one leaf.

use super::IndexEntry;
use crate::btree::cleanup::VacuumCycle;
use crate::btree::item::{LeafItem, single_tid};
use crate::btree::node::Node;
use crate::btree::{MAX_ENTRY_BYTES, TID_BYTES, tid_bytes};
use crate::heap::Direction;
use crate::tuple::Tid;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) tids: Vec<Tid>,
    pub(super) bytes: Vec<u8>,
    /// The location of each entry's key and payload in `bytes`.
    pub(super) spans: Vec<EntrySpan>,
    /// Whether the batch omits the entries' keys. If so, only the first entry's key is stored, because the scan needs
    /// it to find the leaf again.
    pub(super) omits_keys: bool,
    /// The number of times the batch has been refilled.
    pub(super) refill_count: u64,
    /// The TIDs for which the caller found no visible row, and which have not yet been checked for being dead.
    pub(super) invisible_tids: Vec<Tid>,
    /// The number of TIDs in this batch that have been checked for being dead.
    pub(super) dead_checked_tid_count: usize,
    pub(super) vacuum_cycle: VacuumCycle,
}

#[derive(Clone)]
pub(super) struct EntrySpan {
    pub(super) key: std::ops::Range<usize>,
    pub(super) payload: std::ops::Range<usize>,
}

/// An inclusive lower bound and an optional exclusive upper bound.
type KeyBounds<'a> = (&'a [u8], Option<&'a [u8]>);

impl Batch {
    #[inline]
    pub(super) fn clear(&mut self) {
        self.tids.clear();
        self.bytes.clear();
        self.spans.clear();
        self.refill_count += 1;
        self.invisible_tids.clear();
        self.dead_checked_tid_count = 0;
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        (self.tids.capacity() + self.invisible_tids.capacity()) * size_of::<Tid>()
            + self.bytes.capacity()
            + self.spans.capacity() * size_of::<EntrySpan>()
    }

    /// Adds the entries of the leaf items in `slots` to the batch. Items with one entry must be within `bounds`, but a
    /// posting list may cross them. Stops early if the batch is full or an item has a long key, and then returns the
    /// first slot that was not added.
    #[inline]
    pub(super) fn fill(
        &mut self,
        node: Node<'_>,
        mut slots: impl ExactSizeIterator<Item = u16> + Clone,
        bounds: KeyBounds<'_>,
        direction: Direction,
        max_entries: usize,
    ) -> Option<u16> {
        self.tids.reserve(slots.len().min(max_entries));
        while let Some(slot) = slots.next() {
            if self.tids.len() >= max_entries {
                return Some(slot);
            }
            let item = node.item(slot);
            match single_tid(item) {
                Some(tid) if self.omits_keys && !self.tids.is_empty() => {
                    self.tids.push(tid);
                    slots = push_single_entry_tids(&mut self.tids, node, slots, max_entries);
                }
                Some(tid) => self.push_single_entry(item, tid),
                None if node.leaf_key(slot).len() > MAX_ENTRY_BYTES => return Some(slot),
                None => self.push_posting_list(item, bounds, direction),
            }
        }
        None
    }

    #[inline(never)]
    fn push_single_entry(&mut self, item: &[u8], tid: Tid) {
        let [low, high, entry @ ..] = item else { return };
        let start = self.bytes.len();
        let payload = start + usize::from(u16::from_le_bytes([*low, *high]));
        self.bytes.extend_from_slice(entry);
        self.spans.push(EntrySpan { key: start..payload - TID_BYTES, payload: payload..self.bytes.len() });
        self.tids.push(tid);
    }

    #[inline(never)]
    fn push_posting_list(&mut self, item: &[u8], (low, high): KeyBounds<'_>, direction: Direction) {
        let Some(item) = LeafItem::parse(item) else { return };
        let before = self.tids.len();
        item.append_tids(&mut self.tids);
        self.tids
            .truncate(before.saturating_add(high.map_or(usize::MAX, |high| item.count_entries_below(high))));
        self.tids.drain(before..before.saturating_add(item.count_entries_below(low)).min(self.tids.len()));
        if direction == Direction::Backward {
            self.tids[before..].reverse();
        }
        let spans = if self.omits_keys { self.tids.len().min(1) } else { self.tids.len() };
        self.assign_key_to_new_entries(spans, item.key, item.payload);
    }

    /// Assigns `key` and `payload` to those of the batch's first `entries` entries that have no key yet.
    pub(super) fn assign_key_to_new_entries(&mut self, entries: usize, key: &[u8], payload: &[u8]) {
        if entries > self.spans.len() {
            let (start, key_end) = (self.bytes.len(), self.bytes.len() + key.len());
            self.bytes.extend_from_slice(key);
            self.bytes.extend_from_slice(payload);
            self.spans.resize(entries, EntrySpan { key: start..key_end, payload: key_end..self.bytes.len() });
        }
    }

    pub(super) fn full_key(&self, at: usize) -> Vec<u8> {
        let entry = self.entry(at);
        [entry.key, &tid_bytes(entry.tid)].concat()
    }

    #[inline]
    pub(super) fn entry(&self, at: usize) -> IndexEntry<'_> {
        let EntrySpan { key, payload } = self.spans[at].clone();
        IndexEntry { tid: self.tids[at], key: &self.bytes[key], payload: &self.bytes[payload] }
    }
}

/// Appends the TIDs of consecutive items that each hold a single entry, up to `max_entries`, and returns the slots that
/// were not consumed.
#[inline(never)]
fn push_single_entry_tids<Slots>(
    tids: &mut Vec<Tid>,
    node: Node<'_>,
    mut slots: Slots,
    max_entries: usize,
) -> Slots
where
    Slots: Iterator<Item = u16> + Clone,
{
    while tids.len() < max_entries.min(tids.capacity())
        && let Some(tid) = slots.clone().next().and_then(|slot| single_tid(node.item(slot)))
    {
        tids.push(tid);
        slots.next();
    }
    slots
}
