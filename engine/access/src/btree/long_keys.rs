//! Keys that are too long for one entry. Each is stored as several entries, all with the row's TID:
//!
//! ```text
//! head     the key's first LONG_KEY_PREFIX_BYTES, one byte more than the longest ordinary key
//! digest   AUXILIARY_KEY_PREFIX, 'd', the key's SHA-256
//! chunks   AUXILIARY_KEY_PREFIX, 'k', TID, u32 number; their payloads together are the SHA-256 and the compressed key
//! ```
//!
//! A head sorts like its key, except among keys with the same head. Scans sort those by reading their chunks. Unique
//! checks search for the digest. These entries are removed like any other entries of a dead row, in any order.

use std::borrow::Cow;
use std::collections::BTreeMap;

use redoubt_error::PgResult;
use redoubt_functions::{interrupts, memory};
use redoubt_txn::Txn;
use sha2::{Digest, Sha256};

use crate::btree::{
    BTree, IndexInsertResult, LeafHint, MAX_ENTRY_BYTES, NewEntry, TID_BYTES, UniqueCheckMode, tid_bytes,
};
use crate::compression::{compress, decompress_if_needed};
use crate::heap::Heap;
use crate::tuple::Tid;

/// The length of a long key's head, the prefix that determines its position in the tree. Keys of at least this length
/// are stored as long keys, in several entries.
pub(super) const LONG_KEY_PREFIX_BYTES: usize = MAX_ENTRY_BYTES - TID_BYTES + 1;
/// The key prefix of the auxiliary entries that store the digest and the chunks of a long key. It sorts above every key
/// of every index method.
pub(super) const AUXILIARY_KEY_PREFIX: &[u8] = &[0xff; 12];
const CHUNK_BYTES: usize = 2000;
const DIGEST_BYTES: usize = 32;

/// A key that is too long for one entry and is stored as several. It cannot have a payload.
#[derive(Clone, Copy)]
pub struct LongKey<'a>(&'a [u8]);

impl<'a> LongKey<'a> {
    /// Wraps `key` as a long key, or returns `None` if it fits in one entry.
    #[inline]
    pub fn new(key: &'a [u8]) -> Option<Self> {
        (key.len() >= LONG_KEY_PREFIX_BYTES).then_some(Self(key))
    }

    /// Whether an entry with this key stores the digest or a chunk of a long key. Such an entry does not count as a row
    /// of the index.
    #[inline]
    pub fn is_digest_or_chunk_entry(key: &[u8]) -> bool {
        key.starts_with(AUXILIARY_KEY_PREFIX)
    }

    /// Returns the key of the entry that stores this long key's SHA-256 digest. Two long keys have the same digest only
    /// if they are equal.
    pub fn digest_key(self) -> Vec<u8> {
        [AUXILIARY_KEY_PREFIX, b"d", &Sha256::digest(self.0)].concat()
    }

    /// Returns the keys and payloads of the entries that store a long key: its chunks, and then its head (the prefix
    /// that scans find). The head comes last, so that a scan finds it only once all chunks are stored.
    pub fn chunk_and_head_entries(self, tid: Tid) -> Vec<(Vec<u8>, Vec<u8>)> {
        // The leading zero prevents an uncompressed key from being mistaken for a compressed one.
        let plain = [&[0], self.0].concat();
        let stored = [&Sha256::digest(self.0), &compress(&plain, 'l').unwrap_or(plain)[..]].concat();
        let chunks = (0_u32..).zip(stored.chunks(CHUNK_BYTES));
        chunks
            .map(|(number, chunk)| {
                ([&chunk_key_prefix(tid), &number.to_be_bytes()[..]].concat(), chunk.to_vec())
            })
            .chain([(truncated_key_prefix(self.0).to_vec(), Vec::new())])
            .collect()
    }
}

/// Returns the key to use for equality lookups: the digest of a long key, otherwise the key itself.
#[inline]
pub(super) fn equality_lookup_key(key: &[u8]) -> Cow<'_, [u8]> {
    LongKey::new(key).map_or(Cow::Borrowed(key), |long| Cow::Owned(long.digest_key()))
}

/// Returns a short key unchanged, or the first [`LONG_KEY_PREFIX_BYTES`] bytes of a long key.
#[inline]
pub(super) fn truncated_key_prefix(key: &[u8]) -> &[u8] {
    &key[..key.len().min(LONG_KEY_PREFIX_BYTES)]
}

fn chunk_key_prefix(tid: Tid) -> Vec<u8> {
    [AUXILIARY_KEY_PREFIX, b"k", &tid_bytes(tid)].concat()
}

impl BTree {
    #[cold]
    pub(super) fn insert_long_key(&self, heap: Option<&Heap>, key: LongKey<'_>, tid: Tid) -> PgResult<()> {
        self.insert_entry(heap, NewEntry::new(&key.digest_key(), tid, &[]), &mut LeafHint::default())?;
        self.insert_chunks_and_head(heap, key, tid)
    }

    #[cold]
    pub(super) fn insert_long_key_unique(
        &self,
        txn: &Txn,
        heap: &Heap,
        key: LongKey<'_>,
        tid: Tid,
        unique: UniqueCheckMode,
    ) -> PgResult<IndexInsertResult> {
        let inserted = self.insert_unique(txn, heap, &key.digest_key(), tid, &[], unique)?;
        if !matches!(inserted, IndexInsertResult::Conflict(_)) {
            self.insert_chunks_and_head(Some(heap), key, tid)?;
        }
        Ok(inserted)
    }

    fn insert_chunks_and_head(&self, heap: Option<&Heap>, key: LongKey<'_>, tid: Tid) -> PgResult<()> {
        let hint = &mut LeafHint::default();
        key.chunk_and_head_entries(tid)
            .iter()
            .try_for_each(|(key, payload)| self.insert_entry(heap, NewEntry::new(key, tid, payload), hint))
    }

    /// Returns the long keys that start with `head` in ascending order, each with those of its TIDs that pass `filter`.
    pub(super) fn long_keys_with_prefix(
        &self,
        head: &[u8],
        filter: impl Fn(&[u8], Tid) -> bool,
    ) -> PgResult<BTreeMap<Vec<u8>, Vec<Tid>>> {
        let mut keys = BTreeMap::<_, Vec<Tid>>::new();
        for tid in self.tids_for_key(head)? {
            interrupts::check()?;
            // The TID may have been reused for another row by now.
            if let Some(key) =
                self.read_long_key(tid)?.filter(|key| key.starts_with(head) && filter(key, tid))
            {
                memory::check_memory_limit()?;
                keys.entry(key).or_default().push(tid);
            }
        }
        Ok(keys)
    }

    /// Reassembles the long key of a row. Returns `None` if chunks are missing, which happens only for a dead row.
    fn read_long_key(&self, tid: Tid) -> PgResult<Option<Vec<u8>>> {
        let mut stored = Vec::new();
        self.visit_items_with_prefix(&chunk_key_prefix(tid), |item| stored.extend_from_slice(item.payload))?;
        let Some((digest, rest)) = stored.split_at_checked(DIGEST_BYTES) else { return Ok(None) };
        let plain =
            redoubt_error::propagate_transient_error(decompress_if_needed(rest.into()))?.unwrap_or_default();
        Ok(plain.get(1..).filter(|key| Sha256::digest(key)[..] == *digest).map(<[u8]>::to_vec))
    }
}
