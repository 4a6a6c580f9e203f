//! The summaries that a BRIN index stores for each block range. `engine/access/src/brin/README.md` describes the
//! format.

use crate::GistClass;
use crate::key::leading_u128;
use md5::{Digest, Md5};
use redoubt_error::{PgError, PgResult};
use std::ops::RangeInclusive;

/// A BRIN summary's range is widened with some slack. When its minimum or maximum moves to cover a new value, that
/// bound moves an extra `(max - min)` divided by this number.
const BOUND_WIDENING_DIVISOR: u128 = 16;
const BOUND_BYTES: usize = 16;
const HEADER_BYTES: usize = 1 + 2 * BOUND_BYTES;
/// The maximum combined size of the BRIN summaries of all columns for one block range. They are stored together in one
/// B-tree entry.
const MAX_SUMMARY_BYTES: usize = 2600;

/// The kind of BRIN operator class, which determines what a column's summary stores in addition to its minimum and
/// maximum.
#[derive(Clone, Copy, Debug)]
pub enum BrinClass {
    /// The summary stores only the minimum and maximum.
    MinMax,
    /// The BRIN summary stores the values as a list of at most this many intervals.
    Intervals(usize),
    /// A Bloom filter with the given number of bytes and of hash functions.
    Bloom(usize, usize),
    /// The summary stores a GiST key that covers all values in the block range. Used for types that have no ordering.
    Inclusion(&'static dyn GistClass),
}

/// A BRIN scan condition on one column. Its values are encoded as keys whose byte order matches the order of the
/// values.
pub enum BrinTest {
    /// Matches NULL values (`IS NULL`).
    IsNull,
    /// Matches values whose key prefix, as computed by [`key_to_bound`], lies in this range.
    Between(RangeInclusive<u128>),
    /// Matches the value with this key.
    Equal(Vec<u8>),
    /// A test for a BRIN inclusion operator class: the operator's strategy number and its encoded operand.
    Operator(i16, Vec<u8>),
}

/// The summary layout of a BRIN index.
#[derive(Debug)]
pub struct BrinLayout {
    /// The number of blocks in a new range.
    pub pages_per_range: u32,
    /// The summary class of each column.
    pub classes: Vec<BrinClass>,
}

/// Returns the first 16 bytes of an index key, zero-padded, as a number. BRIN summaries store their minimum and maximum
/// in this form.
pub fn key_to_bound(key: &[u8]) -> u128 {
    leading_u128(key)
}

#[derive(Clone, Copy)]
struct ColumnSummary<'a> {
    has_nulls: bool,
    min: u128,
    max: u128,
    /// The part of a column's summary that is specific to its operator class, such as a Bloom filter. If it is empty,
    /// it rules out no values.
    class_data: &'a [u8],
}

const EMPTY_SUMMARY: ColumnSummary<'_> =
    ColumnSummary { has_nulls: false, min: u128::MAX, max: 0, class_data: &[] };

impl<'a> ColumnSummary<'a> {
    /// Reads a column's summary from the start of `bytes`, and advances past it.
    fn read(class: BrinClass, bytes: &mut &'a [u8]) -> PgResult<Self> {
        let damaged = || PgError::index_corrupted("a summary of a BRIN index is damaged");
        let mut take = |count: usize| bytes.split_off(..count).ok_or_else(damaged);
        let head = take(HEADER_BYTES)?;
        let len = match class {
            BrinClass::MinMax => 0,
            _ => take(2).map(|len| u16::from_be_bytes([len[0], len[1]]))?,
        };
        Ok(ColumnSummary {
            has_nulls: head[0] != 0,
            min: key_to_bound(&head[1..]),
            max: key_to_bound(&head[1 + BOUND_BYTES..]),
            class_data: take(len.into())?,
        })
    }

    fn write(self, class: BrinClass, out: &mut Vec<u8>) {
        out.push(u8::from(self.has_nulls));
        out.extend([self.min, self.max].map(u128::to_be_bytes).as_flattened());
        if !matches!(class, BrinClass::MinMax) {
            out.extend((self.class_data.len() as u16).to_be_bytes());
            out.extend(self.class_data);
        }
    }

    fn may_contain(self, class: BrinClass, test: &BrinTest) -> bool {
        match (test, if self.class_data.is_empty() { BrinClass::MinMax } else { class }) {
            (BrinTest::IsNull, _) => self.has_nulls,
            (BrinTest::Equal(key), BrinClass::Bloom(_, hashes)) => {
                bloom_bits(key, hashes, self.class_data.len()).all(|(at, bit)| self.class_data[at] & bit != 0)
            }
            (BrinTest::Equal(key), _) => {
                self.may_contain(class, &BrinTest::Between(key_to_bound(key)..=key_to_bound(key)))
            }
            (BrinTest::Between(wanted), BrinClass::Intervals(_)) => decode_intervals(self.class_data)
                .any(|[low, high]| low <= *wanted.end() && *wanted.start() <= high),
            (BrinTest::Between(wanted), _) => self.min.max(*wanted.start()) <= self.max.min(*wanted.end()),
            (BrinTest::Operator(strategy, query), BrinClass::Inclusion(class)) => {
                class.consistent(self.class_data, *strategy, query, false)
            }
            (BrinTest::Operator(..), _) => self.min <= self.max,
        }
    }
}

impl BrinLayout {
    /// Returns the summary of a range that has no rows.
    pub fn empty_summary(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.classes.iter().for_each(|class| EMPTY_SUMMARY.write(*class, &mut out));
        out
    }

    /// Appends a column's BRIN summary of a single value. The value is given as its index key, or as its GiST key if
    /// the column has an inclusion operator class.
    pub fn summarize_value(&self, column: usize, key: Option<&[u8]>, out: &mut Vec<u8>) {
        let class = self.classes[column];
        let Some(key) = key else {
            return ColumnSummary { has_nulls: true, ..EMPTY_SUMMARY }.write(class, out);
        };
        let (at, detail) = match class {
            BrinClass::MinMax => (key_to_bound(key), Vec::new()),
            BrinClass::Intervals(_) => (key_to_bound(key), key_to_bound(key).to_be_bytes().repeat(2)),
            BrinClass::Bloom(bytes, hashes) => {
                let mut filter = vec![0; bytes.clamp(1, self.max_class_data_bytes())];
                bloom_bits(key, hashes, filter.len()).for_each(|(at, bit)| filter[at] |= bit);
                (0, filter)
            }
            BrinClass::Inclusion(_) => (0, key.to_vec()),
        };
        // If a Bloom filter is dropped, only the bounds remain to decide a match, so they must cover all values.
        let max = if matches!(class, BrinClass::Bloom(..)) { u128::MAX } else { at };
        ColumnSummary { has_nulls: false, min: at, max, class_data: self.class_data_or_empty(&detail) }
            .write(class, out);
    }

    /// Returns the union of two summaries. With `with_slack`, each bound of `one` that must move to cover `other` is
    /// moved further than necessary.
    ///
    /// # Errors
    /// `XX002` for a corrupted summary.
    pub fn merge_summaries(&self, one: &[u8], other: &[u8], with_slack: bool) -> PgResult<Vec<u8>> {
        let mut out = Vec::with_capacity(one.len());
        self.write_merged_summaries(one, other, with_slack, &mut out).map(|()| out)
    }

    /// Like [`BrinLayout::merge_summaries`], but appends the union to `out`.
    ///
    /// # Errors
    /// `XX002` for a corrupted summary.
    pub fn write_merged_summaries(
        &self,
        mut one: &[u8],
        mut other: &[u8],
        with_slack: bool,
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        for &class in &self.classes {
            let (a, b) = (ColumnSummary::read(class, &mut one)?, ColumnSummary::read(class, &mut other)?);
            let (min, max) = (a.min.min(b.min), a.max.max(b.max));
            let slack = |moves: bool| {
                if moves && with_slack { max.saturating_sub(min) / BOUND_WIDENING_DIVISOR } else { 0 }
            };
            let (min, max) = (min.saturating_sub(slack(min < a.min)), max.saturating_add(slack(max > a.max)));
            let mut detail = a.class_data.to_vec();
            match class {
                _ if a.min > a.max || b.min > b.max => detail.extend(b.class_data),
                _ if a.class_data.is_empty() || b.class_data.is_empty() => detail.clear(),
                BrinClass::Intervals(most) => {
                    detail = merge_intervals(
                        a.class_data,
                        b.class_data,
                        most.min(self.max_class_data_bytes() / (2 * BOUND_BYTES)),
                    )
                }
                BrinClass::Bloom(..) if detail.len() == b.class_data.len() => {
                    detail.iter_mut().zip(b.class_data).for_each(|(a, b)| *a |= b)
                }
                BrinClass::Inclusion(class) => class.union_with(&mut detail, b.class_data),
                _ => detail.clear(),
            }
            ColumnSummary {
                has_nulls: a.has_nulls || b.has_nulls,
                min,
                max,
                class_data: self.class_data_or_empty(&detail),
            }
            .write(class, out);
        }
        Ok(())
    }

    /// Whether a row in the summarized range may pass all tests. Each test is paired with its column's index.
    ///
    /// # Errors
    /// `XX002` for a corrupted summary.
    pub fn may_match(&self, mut summary: &[u8], tests: &[(usize, BrinTest)]) -> PgResult<bool> {
        for (column, &class) in self.classes.iter().enumerate() {
            let own = ColumnSummary::read(class, &mut summary)?;
            if tests.iter().any(|(at, test)| *at == column && !own.may_contain(class, test)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn max_class_data_bytes(&self) -> usize {
        MAX_SUMMARY_BYTES / self.classes.len() - HEADER_BYTES - 2
    }

    fn class_data_or_empty<'a>(&self, detail: &'a [u8]) -> &'a [u8] {
        if detail.len() <= self.max_class_data_bytes() { detail } else { &[] }
    }
}

/// Returns the Bloom filter bits for a key: a byte index and a bit mask for each hash function. The hashes are derived
/// from one digest by double hashing.
fn bloom_bits(key: &[u8], hashes: usize, bytes: usize) -> impl Iterator<Item = (usize, u8)> + use<> {
    let digest = key_to_bound(&Md5::digest(key));
    let bits = (0..hashes as u128)
        .map(move |turn| ((digest >> 64) + turn * u128::from(digest as u64 | 1)) % (bytes as u128 * 8));
    bits.map(|bit| (bit as usize / 8, 1 << (bit % 8)))
}

fn decode_intervals(detail: &[u8]) -> impl Iterator<Item = [u128; 2]> {
    detail.as_chunks().0.as_chunks().0.iter().map(|ends| ends.map(u128::from_be_bytes))
}

/// Merges two lists of intervals, closing the narrowest gaps until at most `max_intervals` are left.
fn merge_intervals(one: &[u8], other: &[u8], max_intervals: usize) -> Vec<u8> {
    let mut all = Vec::from_iter(decode_intervals(one).chain(decode_intervals(other)));
    all.sort_unstable();
    while let Some((gap, at)) = (1..all.len()).map(|at| (all[at][0].saturating_sub(all[at - 1][1]), at)).min()
        && (gap == 0 || all.len() > max_intervals)
    {
        all[at - 1][1] = all.remove(at)[1].max(all[at - 1][1]);
    }
    all.into_iter().flatten().flat_map(u128::to_be_bytes).collect()
}
