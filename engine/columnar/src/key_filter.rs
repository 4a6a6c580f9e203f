//! A runtime filter that a hash join passes to the scan on its probe side: the integer keys that its build side may
//! contain.
//!
//! The scan drops non-matching rows before unpacking their other columns. It drops none until the build side is
//! complete.

use crate::repr::widen_to_int64;
use arrow::array::{Array, ArrayRef};
use arrow::buffer::BooleanBuffer;
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The lower bound on the size limit of a join key filter's bitmap. The limit is `BITMAP_BITS_PER_KEY` bits per key,
/// clamped to `MIN_BITMAP_BITS..=MAX_BITMAP_BITS`. If the range of keys is wider than the limit, several keys map to
/// one bit.
const MIN_BITMAP_BITS: u64 = 1 << 24;
const BITMAP_BITS_PER_KEY: u64 = 64;
const MAX_BITMAP_BITS: u64 = 1 << 26;
/// No filter is built for a build side with more keys than this.
const MAX_BUILD_KEYS: usize = 1 << 21;
/// The number of rows that a join filter tests before its usefulness is judged. The filter is disabled if more than
/// three quarters of those rows passed.
const SELECTIVITY_SAMPLE_ROWS: usize = 1 << 16;

#[derive(Debug, Default)]
pub(crate) struct JoinKeyFilter {
    /// Identifies the filter, so that its producer and consumer can be linked after deserialisation in another process.
    pub id: u64,
    keys: Mutex<Vec<i64>>,
    bitmap: OnceLock<KeyBitmap>,
    rows_tested: AtomicUsize,
    rows_passed: AtomicUsize,
}

#[derive(Debug)]
struct KeyBitmap {
    min_key: i64,
    key_span: u64,
    /// The bitmap. Its length is a power of two.
    words: Vec<u64>,
}

/// For `#[serde(with)]`: serialises only a filter's ID, and deserialises to an empty filter with that ID.
pub(crate) mod by_number {
    use super::JoinKeyFilter;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(crate) fn serialize<S: Serializer>(filter: &JoinKeyFilter, output: S) -> Result<S::Ok, S::Error> {
        filter.id.serialize(output)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Arc<JoinKeyFilter>, D::Error> {
        Ok(Arc::new(JoinKeyFilter { id: u64::deserialize(input)?, ..JoinKeyFilter::default() }))
    }
}

impl JoinKeyFilter {
    pub(crate) fn new() -> JoinKeyFilter {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        JoinKeyFilter { id: NEXT_ID.fetch_add(1, Relaxed), ..JoinKeyFilter::default() }
    }

    pub(crate) fn add(&self, keys: &ArrayRef) {
        let mut all = self.keys.lock();
        if all.len() <= MAX_BUILD_KEYS {
            all.extend(widen_to_int64(keys).iter().flatten());
        }
    }

    /// Builds the bitmap after all keys have been added.
    pub(crate) fn finish(&self) {
        // A second run of the join may be adding keys concurrently. The first run to finish has added all of them, and
        // builds the bitmap.
        let mut all = self.keys.lock();
        if all.len() > MAX_BUILD_KEYS {
            return;
        }
        let keys = std::mem::take(&mut *all);
        let min_key = keys.iter().copied().min().unwrap_or(0);
        let key_span = keys.iter().map(|key| key.abs_diff(min_key)).max().unwrap_or(0);
        let count = (keys.len() as u64 * BITMAP_BITS_PER_KEY).clamp(MIN_BITMAP_BITS, MAX_BITMAP_BITS);
        let mut bits = KeyBitmap {
            min_key,
            key_span,
            words: vec![0; (key_span.min(count - 1) as usize / 64 + 1).next_power_of_two()],
        };
        for key in keys {
            let (word, bit) = bits.bit_position(key.abs_diff(min_key));
            bits.words[word] |= bit;
        }
        self.bitmap.get_or_init(|| bits);
    }

    pub(crate) fn is_worth_testing(&self) -> bool {
        let asked = self.rows_tested.load(Relaxed);
        self.bitmap.get().is_some()
            && (asked < SELECTIVITY_SAMPLE_ROWS || self.rows_passed.load(Relaxed) < asked / 4 * 3)
    }

    /// Returns a mask of the keys that may have a match.
    pub(crate) fn may_match(&self, keys: &ArrayRef) -> BooleanBuffer {
        let (Some(bits), keys) = (self.bitmap.get(), widen_to_int64(keys)) else {
            return BooleanBuffer::new_set(keys.len());
        };
        let keys: &[i64] = keys.values();
        let passing = BooleanBuffer::collect_bool(keys.len(), |row| {
            let distance = keys[row].wrapping_sub(bits.min_key) as u64;
            let (word, bit) = bits.bit_position(distance);
            (distance <= bits.key_span) & (bits.words[word] & bit != 0)
        });
        self.rows_tested.fetch_add(keys.len(), Relaxed);
        self.rows_passed.fetch_add(passing.count_set_bits(), Relaxed);
        passing
    }
}

impl KeyBitmap {
    #[inline]
    fn bit_position(&self, key_offset: u64) -> (usize, u64) {
        ((key_offset / 64) as usize & self.words.len().wrapping_sub(1), 1 << (key_offset % 64))
    }
}
