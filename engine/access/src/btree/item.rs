//! The format of leaf items. An item is either one entry, or a posting list of entries that differ only in their TIDs.
//!
//! ```text
//! entry         u16 length,          key and TID,       payload
//! posting list  u16 length | 0x8000, key and first TID, varint length, payload, a delta for each further TID
//! delta         in the same block: varint (slots ahead * 2); else: varint (blocks ahead * 2 + 1), varint slot
//! ```
//!
//! Removing a TID never makes an item longer.

use redoubt_page::put_varint;
use std::cmp::Ordering;

use crate::btree::{MAX_ENTRY_BYTES, TID_BYTES, tid_bytes, tid_from_full_key};
use crate::tuple::Tid;

/// The maximum size of a posting list. It is chosen so that, when a list is split in two, both parts together fit in
/// the space of a maximum-size entry.
pub(super) const MAX_LIST_BYTES: usize = MAX_ENTRY_BYTES / 2 - 8;
/// The size limit for the delta-encoded TIDs of a posting list with a short key. An insertion into a list logs the
/// whole list, so lists are kept short.
const MAX_TID_DELTA_BYTES: usize = 256;
/// The maximum number of bytes by which an item grows when a TID is appended: one delta-encoded TID, plus the encoded
/// payload length if the item becomes a posting list.
const MAX_BYTES_PER_ADDED_TID: usize = 8 + 2;
const POSTING_LIST_FLAG: u16 = 0x8000;

/// A parsed leaf item.
#[derive(Clone, Copy)]
pub(super) struct LeafItem<'a> {
    pub(super) key: &'a [u8],
    pub(super) first_tid: Tid,
    pub(super) payload: &'a [u8],
    tid_deltas: &'a [u8],
}

impl<'a> LeafItem<'a> {
    pub(super) fn single_entry(key: &'a [u8], first_tid: Tid, payload: &'a [u8]) -> Self {
        Self { key, first_tid, payload, tid_deltas: &[] }
    }

    /// Parses an item. Corrupt bytes yield an item with an invalid TID.
    #[inline]
    pub(super) fn new(item: &'a [u8]) -> Self {
        Self::parse(item).unwrap_or(Self::single_entry(&[], Tid::INVALID, &[]))
    }

    #[inline]
    pub(super) fn parse(item: &'a [u8]) -> Option<Self> {
        let (header, rest) = item.split_first_chunk()?;
        let header = u16::from_le_bytes(*header);
        let (full, mut rest) = rest.split_at_checked(usize::from(header & !POSTING_LIST_FLAG))?;
        let key = &full[..full.len().checked_sub(TID_BYTES)?];
        let payload_bytes =
            if header & POSTING_LIST_FLAG == 0 { rest.len() } else { take_varint(&mut rest)? as usize };
        let (payload, tid_deltas) = rest.split_at_checked(payload_bytes)?;
        Some(Self { key, first_tid: tid_from_full_key(full), payload, tid_deltas })
    }

    pub(super) fn is_posting_list(self) -> bool {
        !self.tid_deltas.is_empty()
    }

    /// Whether the item has more than about a dozen TIDs, estimated without decoding them.
    pub(super) fn has_long_posting_list(self) -> bool {
        const SHORT_POSTING_LIST_BYTES: usize = 24;
        self.tid_deltas.len() > SHORT_POSTING_LIST_BYTES
    }

    /// Returns the item's TIDs in ascending order.
    #[inline]
    pub(super) fn tids(self) -> impl Iterator<Item = Tid> {
        let mut deltas = self.tid_deltas;
        std::iter::successors(Some(self.first_tid), move |last| decode_next_tid(&mut deltas, *last))
    }

    /// Appends the item's TIDs in ascending order.
    pub(super) fn append_tids(self, out: &mut Vec<Tid>) {
        let (mut deltas, mut tid) = (self.tid_deltas, self.first_tid);
        out.reserve(1 + deltas.len());
        out.push(tid);
        while let Some(next) = decode_next_tid(&mut deltas, tid) {
            out.push(next);
            tid = next;
        }
    }

    pub(super) fn last_tid(self) -> Tid {
        self.tids().last().unwrap_or(self.first_tid)
    }

    /// Returns the key and TID of the item's last entry.
    pub(super) fn last_full_key(self) -> Vec<u8> {
        [self.key, &tid_bytes(self.last_tid())].concat()
    }

    /// Returns how many of the item's entries are below `bound`. May return [`usize::MAX`] if all are.
    pub(super) fn count_entries_below(self, bound: &[u8]) -> usize {
        match (bound.strip_prefix(self.key), self.key.cmp(bound)) {
            (Some(place), _) => self.tids().take_while(|tid| &tid_bytes(*tid)[..] < place).count(),
            (None, Ordering::Less) => usize::MAX,
            (None, _) => 0,
        }
    }

    /// Whether this item and `next` can be merged into one posting list.
    pub(super) fn can_merge(self, next: LeafItem<'_>) -> bool {
        let (shared, deltas) =
            (self.key.len() + self.payload.len(), self.tid_deltas.len() + next.tid_deltas.len());
        self.key == next.key
            && self.payload == next.payload
            && deltas < MAX_TID_DELTA_BYTES + 2 * shared
            && 2 + shared + TID_BYTES + deltas + MAX_BYTES_PER_ADDED_TID <= MAX_LIST_BYTES
    }

    /// Encodes an item with the same key and payload but the given ascending TIDs. Returns `None` if `tids` is empty.
    pub(super) fn with_tids(self, tids: &[Tid]) -> Option<Vec<u8>> {
        let (first, rest) = tids.split_first()?;
        let mut list = PostingListBuilder::new(Self::single_entry(self.key, *first, self.payload));
        rest.iter().for_each(|tid| list.push(*tid));
        Some(list.bytes)
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        let mut bytes =
            Vec::with_capacity(4 + self.key.len() + TID_BYTES + self.payload.len() + self.tid_deltas.len());
        let length = u16::try_from(self.key.len() + TID_BYTES).expect("the length was checked");
        bytes.extend((length | if self.is_posting_list() { POSTING_LIST_FLAG } else { 0 }).to_le_bytes());
        bytes.extend_from_slice(self.key);
        bytes.extend(tid_bytes(self.first_tid));
        if self.is_posting_list() {
            put_varint(&mut bytes, self.payload.len() as u64);
        }
        bytes.extend_from_slice(self.payload);
        bytes.extend_from_slice(self.tid_deltas);
        bytes
    }
}

/// Builds a posting list by appending TIDs to an item.
pub(super) struct PostingListBuilder {
    pub(super) bytes: Vec<u8>,
    pub(super) last_tid: Tid,
}

impl PostingListBuilder {
    pub(super) fn new(item: LeafItem<'_>) -> Self {
        Self { bytes: item.to_bytes(), last_tid: item.last_tid() }
    }

    pub(super) fn item(&self) -> LeafItem<'_> {
        LeafItem::new(&self.bytes)
    }

    /// Appends the entries of `next` if they can be merged into this list, and returns whether it did.
    pub(super) fn try_merge(&mut self, next: LeafItem<'_>) -> bool {
        let takes = self.last_tid < next.first_tid && self.item().can_merge(next);
        if takes {
            next.tids().for_each(|tid| self.push(tid));
        }
        takes
    }

    fn push(&mut self, tid: Tid) {
        if u16::from_le_bytes([self.bytes[0], self.bytes[1]]) & POSTING_LIST_FLAG == 0 {
            let mut deltas = Vec::new();
            put_tid_delta(&mut deltas, self.last_tid, tid);
            self.bytes = LeafItem { tid_deltas: &deltas, ..self.item() }.to_bytes();
        } else {
            put_tid_delta(&mut self.bytes, self.last_tid, tid);
        }
        self.last_tid = tid;
    }
}

/// Returns the key and TID of an item's first entry. Items are sorted by these bytes.
#[inline]
pub(super) fn first_full_key(item: &[u8]) -> &[u8] {
    let Some((header, rest)) = item.split_first_chunk() else { return &[] };
    rest.get(..usize::from(u16::from_le_bytes(*header) & !POSTING_LIST_FLAG)).unwrap_or(rest)
}

/// Returns the item's TID, or `None` if the item is a posting list or holds the first part of a long key (see
/// [`crate::LongKey`]).
#[inline]
pub(super) fn single_tid(item: &[u8]) -> Option<Tid> {
    let (header, rest) = item.split_first_chunk()?;
    let length = usize::from(u16::from_le_bytes(*header));
    rest.get(..length).filter(|_| (TID_BYTES..=MAX_ENTRY_BYTES).contains(&length)).map(tid_from_full_key)
}

fn put_tid_delta(out: &mut Vec<u8>, last: Tid, next: Tid) {
    assert!(last < next, "the places of a list ascend");
    if next.block == last.block {
        put_varint(out, u64::from(next.slot - last.slot) << 1);
    } else {
        put_varint(out, u64::from(next.block - last.block) << 1 | 1);
        put_varint(out, u64::from(next.slot));
    }
}

#[inline(always)]
fn decode_next_tid(bytes: &mut &[u8], last: Tid) -> Option<Tid> {
    let delta = take_varint(bytes).filter(|delta| *delta > 1)?;
    Some(match delta & 1 {
        0 => Tid::new(last.block, last.slot.checked_add((delta >> 1).try_into().ok()?)?),
        _ => Tid::new(
            last.block.checked_add((delta >> 1).try_into().ok()?)?,
            take_varint(bytes)?.try_into().ok()?,
        ),
    })
}

#[inline]
fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extreme_tids() -> Vec<Tid> {
        let slots = |block| [0, 63, 127, 128, 8192, u16::MAX].map(|slot| Tid::new(block, slot));
        [0, 1, 64, 128, 1 << 20, u32::MAX].into_iter().flat_map(slots).collect()
    }

    #[test]
    fn removing_tids_never_lengthens_a_list() {
        let (all, entry) = (extreme_tids(), LeafItem::single_entry(b"key", Tid::INVALID, b"payload"));
        let whole = entry.with_tids(&all).unwrap();
        for (from, to) in (0..all.len()).flat_map(|to| (0..=to).map(move |from| (from, to))) {
            let left = [&all[..from], &all[to..]].concat();
            let bytes = entry.with_tids(&left).unwrap();
            let item = LeafItem::new(&bytes);
            assert_eq!(
                (item.key, item.payload, Vec::from_iter(item.tids())),
                (entry.key, entry.payload, left)
            );
            assert!(bytes.len() <= whole.len());
        }
    }

    #[test]
    fn corrupt_lists_still_decode_to_ascending_tids() {
        let whole = LeafItem::single_entry(b"key", Tid::INVALID, b"p").with_tids(&extreme_tids()).unwrap();
        for (at, byte) in (0..whole.len()).flat_map(|at| [0, 1, 0x7f, 0x80, 0xff].map(|byte| (at, byte))) {
            let mut bytes = whole.clone();
            bytes[at] = byte;
            for bytes in [&bytes[..], &bytes[..at]] {
                assert!(LeafItem::new(bytes).tids().is_sorted_by(|a, b| a < b));
            }
        }
    }
}
