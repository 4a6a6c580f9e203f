//! The encoding of the Secret's content: a format byte, followed by a zstd frame. Numbers in the frame are 64-bit
//! little-endian.
//!
//! ```text
//! revision | count | write ID ... | (length, key, revision, length, value) ...
//! ```
//!
//! The store counts its own revisions, because a `resourceVersion` is opaque and applies to the whole object.

use redoubt_client::{MetadataError, ValueWithRevision};
use std::collections::BTreeMap;
use std::io::Read;

const FORMAT_VERSION: u8 = 1;
const MAX_WRITE_IDS: usize = 32;
/// Kubernetes' size limit for a Secret.
const MAX_COMPRESSED_BYTES: usize = 1 << 20;
const MAX_UNCOMPRESSED_BYTES: usize = 32 << 20;
/// When the store is nearly full, an existing value can still be updated if it has at most this many bytes. That keeps
/// elections working. The store has limits on its compressed and uncompressed size, and reserves the last eighth of
/// each for such updates.
const SMALL_VALUE_BYTES: usize = 1024;

#[derive(Clone, Default)]
pub(super) struct StoredKeyValues {
    /// The revision of the last write.
    last_revision: u64,
    /// The random IDs of the most recent writes, newest first. A writer whose response was lost looks for its ID here.
    /// The value cannot identify the write, because two processes may write the same value.
    recent_write_ids: Vec<u64>,
    values: BTreeMap<String, ValueWithRevision>,
}

impl StoredKeyValues {
    pub(super) fn get(&self, key: &str) -> Option<&ValueWithRevision> {
        self.values.get(key)
    }

    pub(super) fn last_write_id(&self) -> Option<u64> {
        self.recent_write_ids.first().copied()
    }

    pub(super) fn revision_of_write(&self, receipt: u64) -> Option<u64> {
        self.last_revision.checked_sub(self.recent_write_ids.iter().position(|kept| *kept == receipt)? as u64)
    }

    pub(super) fn has_write_ids_since(&self, revision: u64) -> bool {
        self.last_revision.saturating_sub(self.recent_write_ids.len() as u64) < revision
    }

    /// Encodes the records as they would be after writing `value` to `key`. Returns the revision of that write and the
    /// encoded bytes.
    pub(super) fn encode_with_write(
        &self,
        key: &str,
        value: &[u8],
        receipt: u64,
    ) -> Result<(u64, Vec<u8>), MetadataError> {
        let mut next = Self { last_revision: self.last_revision + 1, ..self.clone() };
        next.recent_write_ids.insert(0, receipt);
        next.recent_write_ids.truncate(MAX_WRITE_IDS);
        let before = next
            .values
            .insert(key.into(), ValueWithRevision { revision: next.last_revision, value: value.into() });
        let (plain, mut packed) = (next.encode_uncompressed(), vec![FORMAT_VERSION]);
        packed.extend(
            zstd::bulk::compress(&plain, 0).map_err(|error| MetadataError::Failed(error.to_string()))?,
        );
        let may_use_reserve =
            before.is_some_and(|before| value.len() <= before.value.len().max(SMALL_VALUE_BYTES));
        let allowed = |limit: usize| if may_use_reserve { limit } else { limit - limit / 8 };
        if packed.len() > allowed(MAX_COMPRESSED_BYTES) || plain.len() > allowed(MAX_UNCOMPRESSED_BYTES) {
            return Err(MetadataError::Failed(format!("{key} does not fit: a Secret holds at most 1 MiB")));
        }
        Ok((next.last_revision, packed))
    }

    /// Decodes the records. Returns `None` if the bytes are corrupt. Empty input is a new store.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::default());
        }
        let (frame, mut plain) =
            (zstd::Decoder::new(bytes.strip_prefix(&[FORMAT_VERSION])?).ok()?, Vec::new());
        frame
            .take(MAX_UNCOMPRESSED_BYTES as u64 + 1)
            .read_to_end(&mut plain)
            .ok()
            .filter(|read| *read <= MAX_UNCOMPRESSED_BYTES)?;
        let rest = &mut plain.as_slice();
        let last_revision = take_number(rest).filter(|revision| *revision < u64::MAX)?;
        let recent_write_ids = (0..take_number(rest)?).map(|_| take_number(rest)).collect::<Option<_>>()?;
        let mut values = BTreeMap::new();
        while !rest.is_empty() {
            let key = String::from_utf8(take_bytes(rest)?).ok()?;
            values.insert(key, ValueWithRevision { revision: take_number(rest)?, value: take_bytes(rest)? });
        }
        Some(Self { last_revision, recent_write_ids, values })
    }

    fn encode_uncompressed(&self) -> Vec<u8> {
        let head = [self.last_revision, self.recent_write_ids.len() as u64];
        let mut out: Vec<u8> =
            head.iter().chain(&self.recent_write_ids).flat_map(|number| number.to_le_bytes()).collect();
        for (key, ValueWithRevision { revision, value }) in &self.values {
            out.extend_from_slice(&(key.len() as u64).to_le_bytes());
            out.extend_from_slice(key.as_bytes());
            out.extend_from_slice(&revision.to_le_bytes());
            out.extend_from_slice(&(value.len() as u64).to_le_bytes());
            out.extend_from_slice(value);
        }
        out
    }
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?))
}

fn take_bytes(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let length = usize::try_from(take_number(rest)?).ok()?;
    Some(rest.split_off(..length)?.to_vec())
}
