//! Index entries in the form used for sorting during an index build. They spill to temporary files if they do not fit
//! in memory.

use redoubt_access::{BTree, LongKey, Tid};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExternalSort, Sortable};
use smallvec::SmallVec;
use std::cmp::Ordering;

/// An index entry being sorted: a row's key, payload and TID.
#[derive(Clone)]
pub(crate) struct BuildEntry {
    /// The key's first eight bytes as a big-endian number, which decides most comparisons.
    key_prefix: u64,
    key_and_payload: SmallVec<u8, 16>,
    key_len: u32,
    pub tid: Tid,
    pub is_live: bool,
    /// Whether any key column is NULL.
    pub has_null_key: bool,
}

/// The size of an entry's header in a temporary file: the TID, two flags and the key's length.
const HEADER_BYTES: usize = 12;

impl BuildEntry {
    pub(crate) fn new(key: &[u8], payload: &[u8], tid: Tid, (live, has_null): (bool, bool)) -> Self {
        let mut bytes = SmallVec::with_capacity(key.len() + payload.len());
        bytes.extend_from_slice_copy(key);
        bytes.extend_from_slice_copy(payload);
        Self::from_bytes(bytes, key.len(), tid, (live, has_null))
    }

    /// Adds this entry to a sort. A B-tree stores a long key as several entries, one of which holds the key's digest.
    /// With `as_stored`, a long key is added as those entries, and only the digest entry is later checked for
    /// duplicates.
    pub(crate) fn add_to_sort(self, sort: &mut ExternalSort<BuildEntry>, as_stored: bool) -> PgResult<()> {
        let Some(long) = LongKey::new(self.key()).filter(|_| as_stored) else {
            return sort.push(self, &mut BuildEntry::try_compare);
        };
        for (key, payload) in long.chunk_and_head_entries(self.tid) {
            sort.push(
                BuildEntry::new(&key, &payload, self.tid, (false, false)),
                &mut BuildEntry::try_compare,
            )?;
        }
        sort.push(
            BuildEntry::new(&long.digest_key(), &[], self.tid, (self.is_live, self.has_null_key)),
            &mut BuildEntry::try_compare,
        )
    }

    /// Creates the posting list for one key of an inverted index. The TIDs after the first are stored as the payload.
    pub(crate) fn posting_list(key: &[u8], first: Tid, rest: &[Tid]) -> Self {
        let mut places = Vec::with_capacity(6 * rest.len());
        for tid in rest {
            places.extend(tid.block.to_le_bytes());
            places.extend(tid.slot.to_le_bytes());
        }
        Self::new(key, &places, first, (true, false))
    }

    /// Returns the TID and payload of each index entry that this sort entry stands for. `is_list` says whether it is a
    /// posting list, created by [`BuildEntry::posting_list`].
    pub(crate) fn tids_and_payloads(&self, is_list: bool) -> impl Iterator<Item = (Tid, &[u8])> {
        let (places, payload) = self.payload().split_at(if is_list { self.payload().len() } else { 0 });
        let tid = |&[a, b, c, d, e, f]: &[u8; 6]| {
            Tid::new(u32::from_le_bytes([a, b, c, d]), u16::from_le_bytes([e, f]))
        };
        std::iter::once(self.tid).chain(places.as_chunks().0.iter().map(tid)).map(move |tid| (tid, payload))
    }

    fn from_bytes(
        key_and_payload: SmallVec<u8, 16>,
        key_bytes: usize,
        tid: Tid,
        (is_live, has_null): (bool, bool),
    ) -> Self {
        let mut first = [0; 8];
        let shared = key_bytes.min(8);
        first[..shared].copy_from_slice(&key_and_payload[..shared]);
        // Longer keys have already been rejected, so the cast cannot truncate.
        BuildEntry {
            key_prefix: u64::from_be_bytes(first),
            key_and_payload,
            key_len: key_bytes as u32,
            tid,
            is_live,
            has_null_key: has_null,
        }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key_and_payload[..self.key_len as usize]
    }

    pub(crate) fn payload(&self) -> &[u8] {
        &self.key_and_payload[self.key_len as usize..]
    }

    /// Compares in B-tree order: by key, then by TID.
    pub(crate) fn try_compare(a: &BuildEntry, b: &BuildEntry) -> PgResult<Ordering> {
        Ok(BuildEntry::compare(a, b))
    }

    #[inline]
    pub(crate) fn compare(a: &BuildEntry, b: &BuildEntry) -> Ordering {
        // Short keys with equal prefixes differ at most in trailing zeros.
        let rest = || {
            if a.key_len.max(b.key_len) <= 8 { a.key_len.cmp(&b.key_len) } else { a.key().cmp(b.key()) }
        };
        a.key_prefix.cmp(&b.key_prefix).then_with(|| rest().then(a.tid.cmp(&b.tid)))
    }

    pub(crate) fn compare_keys(a: &BuildEntry, b: &BuildEntry) -> PgResult<Ordering> {
        Ok(a.key_prefix.cmp(&b.key_prefix).then_with(|| a.key().cmp(b.key())))
    }
}

impl super::index_build::SortedIndexEntries {
    /// Returns the first row whose key duplicates an earlier row's.
    pub(crate) fn first_duplicate(&mut self, nulls_not_distinct: bool) -> PgResult<Option<Tid>> {
        let mut seen = super::index_build::DuplicateDetector::new(nulls_not_distinct);
        while let Some(pair) = self.entries.next(&mut BuildEntry::try_compare)? {
            redoubt_functions::interrupts::check()?;
            if seen.is_duplicate(pair) {
                return Ok(Some(pair.tid));
            }
        }
        Ok(None)
    }

    /// Returns the first row whose entry is missing from a B-tree.
    pub(crate) fn first_missing_from_tree(&mut self, tree: &BTree) -> PgResult<Option<Tid>> {
        while let Some(pair) = self.entries.next(&mut BuildEntry::try_compare)? {
            redoubt_functions::interrupts::check()?;
            if !tree.contains(pair.key(), pair.tid)? {
                return Ok(Some(pair.tid));
            }
        }
        Ok(None)
    }
}

impl Sortable for BuildEntry {
    type Format = ();

    fn write(&self, (): &mut (), out: &mut Vec<u8>) -> PgResult<()> {
        out.extend(self.tid.block.to_le_bytes());
        out.extend(self.tid.slot.to_le_bytes());
        out.extend([u8::from(self.is_live), u8::from(self.has_null_key)]);
        out.extend(self.key_len.to_le_bytes());
        out.extend_from_slice(&self.key_and_payload);
        Ok(())
    }

    fn read((): &(), bytes: &[u8]) -> PgResult<Self> {
        let damaged = || PgError::new(code::DATA_CORRUPTED, "an index entry in a temporary file is damaged");
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or_else(damaged)?;
        let [b0, b1, b2, b3, s0, s1, live, has_null, k0, k1, k2, k3] = *header;
        let tid = Tid::new(u32::from_le_bytes([b0, b1, b2, b3]), u16::from_le_bytes([s0, s1]));
        let key_bytes = u32::from_le_bytes([k0, k1, k2, k3]) as usize;
        if key_bytes > rest.len() {
            return Err(damaged());
        }
        Ok(Self::from_bytes(SmallVec::from(rest), key_bytes, tid, (live != 0, has_null != 0)))
    }

    fn memory_bytes(&self) -> usize {
        /// The allocator's overhead per allocation.
        const ALLOCATION_OVERHEAD_BYTES: usize = 16;
        if self.key_and_payload.spilled() {
            ALLOCATION_OVERHEAD_BYTES + self.key_and_payload.len()
        } else {
            0
        }
    }
}
