//! Block range indexes (BRIN) on the B-tree: an entry for each range of a table's blocks, with the least and the
//! greatest value of each column there. See `brin/README.md`.

use crate::btree::{BTree, BTreeScan, KeyRange};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_buffer::BlockNo;
use redoubt_error::{PgError, PgResult, code};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// The place in every entry. It is no row's, so vacuum leaves the entries alone.
const NO_ROW: Tid = Tid { block: BlockNo::MAX, slot: 0 };
/// An insertion moves a bound beyond its value by this share of the width, so that growing values seldom move it.
const SLACK_DIVISOR: u128 = 16;
const BOUND_BYTES: usize = 16;
const SUMMARY_BYTES: usize = 1 + 2 * BOUND_BYTES;

/// What one column holds in some rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrinSummary {
    has_nulls: bool,
    /// Above `max` if there is no value.
    min: u128,
    max: u128,
}

impl BrinSummary {
    /// A NULL.
    pub const NULL: BrinSummary = BrinSummary { has_nulls: true, min: u128::MAX, max: 0 };

    /// Values between two bounds.
    pub fn between(bounds: RangeInclusive<u128>) -> Self {
        BrinSummary { has_nulls: false, min: *bounds.start(), max: *bounds.end() }
    }

    /// The bound that stands for a memory-comparable key: its first bytes. Different values may share one.
    pub fn bound(key: &[u8]) -> u128 {
        u128::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
    }

    /// Appends its stored form. Those of all columns, one after the other, are the summary of a row or a range.
    pub fn write(self, out: &mut Vec<u8>) {
        out.push(u8::from(self.has_nulls));
        out.extend(self.min.to_be_bytes());
        out.extend(self.max.to_be_bytes());
    }

    fn read(bytes: &[u8; SUMMARY_BYTES]) -> Self {
        BrinSummary {
            has_nulls: bytes[0] != 0,
            min: Self::bound(&bytes[1..]),
            max: Self::bound(&bytes[1 + BOUND_BYTES..]),
        }
    }

    fn overlaps(self, other: Self) -> bool {
        self.has_nulls && other.has_nulls || self.min.max(other.min) <= self.max.min(other.max)
    }

    fn united(self, other: Self) -> Self {
        BrinSummary {
            has_nulls: self.has_nulls || other.has_nulls,
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }

    fn widened(self, other: Self) -> Self {
        let mut both = self.united(other);
        let slack = both.max.saturating_sub(both.min) / SLACK_DIVISOR;
        if both.min < self.min {
            both.min = both.min.saturating_sub(slack);
        }
        if both.max > self.max {
            both.max = both.max.saturating_add(slack);
        }
        both
    }
}

/// An open index.
pub struct Brin {
    /// Its entries.
    pub tree: Arc<BTree>,
    /// The size of the ranges that new rows are summarized in.
    pub pages_per_range: u32,
}

impl Brin {
    /// The summary of the rows of two summaries.
    ///
    /// # Errors
    /// `XX002` when they are not of one index.
    pub fn unite(one: &[u8], other: &[u8]) -> PgResult<Vec<u8>> {
        combine(one, other, BrinSummary::united)
    }

    /// Makes the range that a row lies in cover a summary.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn add(&self, row: Tid, summary: &[u8]) -> PgResult<()> {
        let first = row.block - row.block % self.pages_per_range;
        let mut key = [first, first.saturating_add(self.pages_per_range)].map(u32::to_be_bytes).concat();
        let mut scan = BTreeScan::new(self.tree.clone(), KeyRange::prefix(&key));
        let (mut wider, mut replaced, mut version) = (summary.to_vec(), Vec::new(), 0);
        while let Some(entry) = scan.next(Direction::Forward)? {
            if Brin::unite(entry.payload, summary)? == entry.payload {
                return Ok(());
            }
            let how = if replaced.is_empty() { BrinSummary::widened } else { BrinSummary::united };
            wider = combine(entry.payload, &wider, how)?;
            version = read_key(entry.key)?.1.checked_add(1).ok_or_else(damaged)?;
            replaced.push(entry.key.to_vec());
        }
        key.extend([version, row.block].map(u32::to_be_bytes).as_flattened());
        key.extend(row.slot.to_be_bytes());
        self.tree.insert(&key, NO_ROW, &wider)?;
        replaced.iter().try_for_each(|key| self.tree.remove(key, NO_ROW))
    }

    /// Tells of the ranges in which each of the columns may have a value that is `wanted`.
    ///
    /// # Errors
    /// As [`Brin::add`]; those of `found`.
    pub fn search(
        &self,
        wanted: &[(usize, BrinSummary)],
        mut found: impl FnMut(Range<BlockNo>) -> PgResult<()>,
    ) -> PgResult<()> {
        let mut scan = BTreeScan::new(self.tree.clone(), KeyRange::all());
        while let Some(entry) = scan.next(Direction::Forward)? {
            let mut matches = true;
            for (column, values) in wanted {
                let stored = entry.payload.as_chunks().0.get(*column).ok_or_else(damaged)?;
                matches &= BrinSummary::read(stored).overlaps(*values);
            }
            if matches {
                found(read_key(entry.key)?.0)?;
            }
        }
        Ok(())
    }
}

fn combine(one: &[u8], other: &[u8], how: fn(BrinSummary, BrinSummary) -> BrinSummary) -> PgResult<Vec<u8>> {
    if one.len() != other.len() {
        return Err(damaged());
    }
    let mut out = Vec::with_capacity(one.len());
    for (one, other) in one.as_chunks().0.iter().zip(other.as_chunks().0) {
        how(BrinSummary::read(one), BrinSummary::read(other)).write(&mut out);
    }
    Ok(out)
}

/// An entry's blocks and version.
fn read_key(key: &[u8]) -> PgResult<(Range<BlockNo>, u32)> {
    let [first, end, version] = key.as_chunks().0.first_chunk().ok_or_else(damaged)?.map(u32::from_be_bytes);
    Ok((first..end, version))
}

fn damaged() -> PgError {
    PgError::new(code::INDEX_CORRUPTED, "an entry of a BRIN index is damaged")
}
