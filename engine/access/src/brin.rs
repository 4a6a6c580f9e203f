//! Block range indexes (BRIN) on the B-tree: an entry for each range of a table's blocks, with a summary of its rows.
//! See `brin/README.md`.

use crate::btree::{BTree, BTreeScan, KeyRange};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_buffer::BlockNo;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::brin::{BrinLayout, BrinTest};
use std::ops::Range;
use std::sync::Arc;

/// The place in every entry. It is no row's, so vacuum passes it by.
const NO_ROW: Tid = Tid { block: BlockNo::MAX, slot: 0 };
/// The key of a provisional entry has one more.
const KEY_BYTES: usize = 18;

/// An open index.
pub struct Brin {
    /// Its entries.
    pub tree: Arc<BTree>,
    /// What they hold.
    pub layout: Arc<BrinLayout>,
}

struct Entry {
    key: Vec<u8>,
    /// An empty one matches every search.
    summary: Vec<u8>,
}

/// A pass over all summaries, beside writers.
pub struct BrinSummaries {
    layout: Arc<BrinLayout>,
    /// Nothing at its end.
    scan: Option<BTreeScan>,
    /// Those of the last block that was asked for, and one beyond. Ranges overlap once `pages_per_range` was altered.
    current: Vec<(Range<BlockNo>, Vec<u8>)>,
}

impl BrinSummaries {
    /// Whether searches find a row that has this summary. Blocks must be asked for in ascending order.
    ///
    /// # Errors
    /// As [`Brin::add`].
    pub fn cover(&mut self, block: BlockNo, row: &[u8]) -> PgResult<bool> {
        while self.current.last().is_none_or(|(blocks, _)| blocks.start <= block)
            && let Some(scan) = &mut self.scan
        {
            self.current.retain(|(blocks, _)| blocks.end > block);
            match scan.next(Direction::Forward)? {
                Some(entry) => self.current.push((read_key(entry.key)?.0, entry.payload.to_vec())),
                None => self.scan = None,
            }
        }
        for (_, summary) in self.current.iter().filter(|(blocks, _)| blocks.contains(&block)) {
            if summary.is_empty() || self.layout.unite(summary, row, false)? == *summary {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Brin {
    /// For checking the index against its table.
    pub fn summaries(self) -> BrinSummaries {
        let scan = Some(BTreeScan::new(self.tree, KeyRange::all()));
        BrinSummaries { layout: self.layout, scan, current: Vec::new() }
    }

    /// The range that a new row in this block counts to.
    pub fn range_of(&self, block: BlockNo) -> Range<BlockNo> {
        let first = block - block % self.layout.pages_per_range;
        first..first.saturating_add(self.layout.pages_per_range)
    }

    /// Makes the range of a new row cover it.
    ///
    /// # Errors
    /// Those of the tree; `XX002` for a damaged entry.
    pub fn add(&self, row: Tid, summary: &[u8]) -> PgResult<()> {
        let blocks = self.range_of(row.block);
        let (mut entries, version) = self.entries(&blocks)?;
        entries.retain(|entry| !entry.summary.is_empty());
        let mut wider = summary.to_vec();
        for (at, entry) in entries.iter().enumerate() {
            if self.layout.unite(&entry.summary, summary, false)? == entry.summary {
                return Ok(());
            }
            wider = self.layout.unite(&entry.summary, &wider, at == 0)?;
        }
        let is_provisional = entries.iter().all(|entry| entry.key.len() > KEY_BYTES);
        self.replace(&entries, &key_of(&blocks, version, row, is_provisional), &wider)
    }

    /// Drops what is known of a range: every search reads it until it is settled. The caller keeps others from
    /// forgetting and settling.
    ///
    /// # Errors
    /// As [`Brin::add`].
    pub fn forget(&self, blocks: &Range<BlockNo>) -> PgResult<()> {
        let (entries, version) = self.entries(blocks)?;
        if entries.is_empty() {
            Ok(())
        } else {
            self.replace(&entries, &key_of(blocks, version, NO_ROW, true), &[])
        }
    }

    /// Enters the summary of a scan of the range that began after it was last forgotten.
    ///
    /// # Errors
    /// As [`Brin::add`].
    pub fn settle(&self, blocks: &Range<BlockNo>, summary: &[u8]) -> PgResult<()> {
        let (entries, version) = self.entries(blocks)?;
        let mut known = entries.iter().filter(|entry| !entry.summary.is_empty());
        let all =
            known.try_fold(summary.to_vec(), |all, entry| self.layout.unite(&entry.summary, &all, false))?;
        self.replace(&entries, &key_of(blocks, version, NO_ROW, false), &all)
    }

    /// The ranges that were forgotten, or that only insertions have summarized.
    ///
    /// # Errors
    /// As [`Brin::add`].
    pub fn provisional(&self) -> PgResult<Vec<Range<BlockNo>>> {
        let (mut scan, mut found) = (BTreeScan::new(self.tree.clone(), KeyRange::all()), Vec::new());
        while let Some(entry) = scan.next(Direction::Forward)? {
            found.extend((entry.key.len() > KEY_BYTES).then_some(read_key(entry.key)?.0));
        }
        found.dedup();
        Ok(found)
    }

    /// Finds the ranges that may have a row which passes all tests.
    ///
    /// # Errors
    /// As [`Brin::add`], and those of `found`.
    pub fn search(
        &self,
        tests: &[(usize, BrinTest)],
        mut found: impl FnMut(Range<BlockNo>) -> PgResult<()>,
    ) -> PgResult<()> {
        let mut scan = BTreeScan::new(self.tree.clone(), KeyRange::all());
        while let Some(entry) = scan.next(Direction::Forward)? {
            if entry.payload.is_empty() || self.layout.may_match(entry.payload, tests)? {
                found(read_key(entry.key)?.0)?;
            }
        }
        Ok(())
    }

    /// The entries of a range, and a version above theirs.
    fn entries(&self, blocks: &Range<BlockNo>) -> PgResult<(Vec<Entry>, u32)> {
        let prefix = [blocks.start, blocks.end].map(u32::to_be_bytes);
        let mut scan = BTreeScan::new(self.tree.clone(), KeyRange::prefix(prefix.as_flattened()));
        let (mut entries, mut version) = (Vec::new(), 0);
        while let Some(entry) = scan.next(Direction::Forward)? {
            version = read_key(entry.key)?.1.checked_add(1).ok_or_else(damaged)?;
            entries.push(Entry { key: entry.key.to_vec(), summary: entry.payload.to_vec() });
        }
        Ok((entries, version))
    }

    fn replace(&self, old: &[Entry], key: &[u8], summary: &[u8]) -> PgResult<()> {
        self.tree.insert(key, NO_ROW, summary)?;
        old.iter().try_for_each(|entry| self.tree.remove(&entry.key, NO_ROW))
    }
}

fn key_of(blocks: &Range<BlockNo>, version: u32, row: Tid, is_provisional: bool) -> Vec<u8> {
    let mut key = [blocks.start, blocks.end, version, row.block].map(u32::to_be_bytes).concat();
    key.extend(row.slot.to_be_bytes().into_iter().chain(is_provisional.then_some(0)));
    key
}

fn read_key(key: &[u8]) -> PgResult<(Range<BlockNo>, u32)> {
    let [first, end, version] = key.as_chunks().0.first_chunk().ok_or_else(damaged)?.map(u32::from_be_bytes);
    Ok((first..end, version))
}

fn damaged() -> PgError {
    PgError::damaged_index("an entry of a BRIN index is damaged")
}
