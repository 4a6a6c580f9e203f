//! Block range indexes (BRIN), stored in a B-tree. Each range of a table's blocks has an entry that summarizes its
//! rows. See `brin/README.md`.

use crate::btree::{BTree, BTreeScan, KeyRange};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_buffer::BlockNo;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::brin::{BrinLayout, BrinTest};
use std::ops::Range;
use std::sync::Arc;

/// The TID stored in every entry. It matches no row, so vacuum never removes these entries.
const DUMMY_TID: Tid = Tid { block: BlockNo::MAX, slot: 0 };
/// The length of an entry's key. The key is one byte longer in a provisional entry, whose summary does not come from a
/// scan of its block range.
const KEY_BYTES: usize = 18;

/// An open BRIN index.
pub struct Brin {
    /// The B-tree that stores the entries.
    pub tree: Arc<BTree>,
    /// The format of the summaries in the entries.
    pub layout: Arc<BrinLayout>,
}

struct RangeSummaryEntry {
    key: Vec<u8>,
    /// The summary of the range's rows. An empty summary matches every search.
    summary: Vec<u8>,
}

/// A sequential pass over all summaries of an index. It may run concurrently with writers.
pub struct BrinSummaries {
    layout: Arc<BrinLayout>,
    /// The scan of the B-tree, or `None` once it is exhausted.
    scan: Option<BTreeScan>,
    /// The block ranges that contain the most recently requested block, followed by the next range in the index, each
    /// with its summary. Several ranges can contain one block, because ranges overlap after `pages_per_range` has been
    /// altered.
    current_summaries: Vec<(Range<BlockNo>, Vec<u8>)>,
}

impl BrinSummaries {
    /// Whether a summary in the index covers a row in `block`, so that searches find the row. `row` is the summary of
    /// that row alone. Blocks must be passed in ascending order.
    ///
    /// # Errors
    /// Same as [`Brin::add_row_to_summary`].
    pub fn covers_row(&mut self, block: BlockNo, row: &[u8]) -> PgResult<bool> {
        while self.current_summaries.last().is_none_or(|(blocks, _)| blocks.start <= block)
            && let Some(scan) = &mut self.scan
        {
            self.current_summaries.retain(|(blocks, _)| blocks.end > block);
            match scan.next(Direction::Forward)? {
                Some(entry) => {
                    self.current_summaries.push((decode_key(entry.key)?.0, entry.payload.to_vec()))
                }
                None => self.scan = None,
            }
        }
        for (_, summary) in self.current_summaries.iter().filter(|(blocks, _)| blocks.contains(&block)) {
            if summary.is_empty() || self.layout.merge_summaries(summary, row, false)? == *summary {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Brin {
    /// Starts a pass over all summaries, to check the index against its table.
    pub fn scan_summaries(self) -> BrinSummaries {
        let scan = Some(BTreeScan::new(self.tree, KeyRange::all()));
        BrinSummaries { layout: self.layout, scan, current_summaries: Vec::new() }
    }

    /// Returns the block range that a new row in `block` belongs to.
    pub fn range_for_block(&self, block: BlockNo) -> Range<BlockNo> {
        let first = block - block % self.layout.pages_per_range;
        first..first.saturating_add(self.layout.pages_per_range)
    }

    /// Widens the summary of a new row's range so that it covers the row.
    ///
    /// # Errors
    /// Any B-tree error, or `XX002` for a corrupt entry.
    pub fn add_row_to_summary(&self, row: Tid, summary: &[u8]) -> PgResult<()> {
        let blocks = self.range_for_block(row.block);
        let (mut entries, version) = self.range_entries(&blocks)?;
        entries.retain(|entry| !entry.summary.is_empty());
        let mut wider = summary.to_vec();
        for (at, entry) in entries.iter().enumerate() {
            if self.layout.merge_summaries(&entry.summary, summary, false)? == entry.summary {
                return Ok(());
            }
            wider = self.layout.merge_summaries(&entry.summary, &wider, at == 0)?;
        }
        let is_provisional = entries.iter().all(|entry| entry.key.len() > KEY_BYTES);
        self.replace_entries(&entries, &encode_key(&blocks, version, row, is_provisional), &wider)
    }

    /// Discards the summary of a block range, so that every search reads the range until [`Brin::set_summary`] is
    /// called. The caller must prevent concurrent calls of this function or `set_summary`.
    ///
    /// # Errors
    /// Same as [`Brin::add_row_to_summary`].
    pub fn desummarize(&self, blocks: &Range<BlockNo>) -> PgResult<()> {
        let (entries, version) = self.range_entries(blocks)?;
        if entries.is_empty() {
            Ok(())
        } else {
            self.replace_entries(&entries, &encode_key(blocks, version, DUMMY_TID, true), &[])
        }
    }

    /// Stores the summary computed by scanning a range. The scan must have started after the range was last
    /// desummarized.
    ///
    /// # Errors
    /// Same as [`Brin::add_row_to_summary`].
    pub fn set_summary(&self, blocks: &Range<BlockNo>, summary: &[u8]) -> PgResult<()> {
        let (entries, version) = self.range_entries(blocks)?;
        let mut known = entries.iter().filter(|entry| !entry.summary.is_empty());
        let all = known.try_fold(summary.to_vec(), |all, entry| {
            self.layout.merge_summaries(&entry.summary, &all, false)
        })?;
        self.replace_entries(&entries, &encode_key(blocks, version, DUMMY_TID, false), &all)
    }

    /// Returns the ranges that were desummarized, or that were summarized only by insertions and not by a scan.
    ///
    /// # Errors
    /// Same as [`Brin::add_row_to_summary`].
    pub fn ranges_needing_summarization(&self) -> PgResult<Vec<Range<BlockNo>>> {
        let (mut scan, mut found) = (BTreeScan::new(self.tree.clone(), KeyRange::all()), Vec::new());
        while let Some(entry) = scan.next(Direction::Forward)? {
            found.extend((entry.key.len() > KEY_BYTES).then_some(decode_key(entry.key)?.0));
        }
        found.dedup();
        Ok(found)
    }

    /// Calls `found` for each range that may contain a row that passes all `tests`.
    ///
    /// # Errors
    /// Same as [`Brin::add_row_to_summary`], or an error from `found`.
    pub fn search(
        &self,
        tests: &[(usize, BrinTest)],
        mut found: impl FnMut(Range<BlockNo>) -> PgResult<()>,
    ) -> PgResult<()> {
        let mut scan = BTreeScan::new(self.tree.clone(), KeyRange::all());
        while let Some(entry) = scan.next(Direction::Forward)? {
            if entry.payload.is_empty() || self.layout.may_match(entry.payload, tests)? {
                found(decode_key(entry.key)?.0)?;
            }
        }
        Ok(())
    }

    /// Returns the index entries of a block range, and the version number to use for the range's next entry, which is
    /// higher than that of any existing entry.
    fn range_entries(&self, blocks: &Range<BlockNo>) -> PgResult<(Vec<RangeSummaryEntry>, u32)> {
        let prefix = [blocks.start, blocks.end].map(u32::to_be_bytes);
        let mut scan = BTreeScan::new(self.tree.clone(), KeyRange::prefix(prefix.as_flattened()));
        let (mut entries, mut version) = (Vec::new(), 0);
        while let Some(entry) = scan.next(Direction::Forward)? {
            version = decode_key(entry.key)?.1.checked_add(1).ok_or_else(corrupt_entry_error)?;
            entries.push(RangeSummaryEntry { key: entry.key.to_vec(), summary: entry.payload.to_vec() });
        }
        Ok((entries, version))
    }

    fn replace_entries(&self, old: &[RangeSummaryEntry], key: &[u8], summary: &[u8]) -> PgResult<()> {
        self.tree.insert(key, DUMMY_TID, summary)?;
        old.iter().try_for_each(|entry| self.tree.remove(&entry.key, DUMMY_TID))
    }
}

fn encode_key(blocks: &Range<BlockNo>, version: u32, row: Tid, is_provisional: bool) -> Vec<u8> {
    let mut key = [blocks.start, blocks.end, version, row.block].map(u32::to_be_bytes).concat();
    key.extend(row.slot.to_be_bytes().into_iter().chain(is_provisional.then_some(0)));
    key
}

fn decode_key(key: &[u8]) -> PgResult<(Range<BlockNo>, u32)> {
    let [first, end, version] =
        key.as_chunks().0.first_chunk().ok_or_else(corrupt_entry_error)?.map(u32::from_be_bytes);
    Ok((first..end, version))
}

fn corrupt_entry_error() -> PgError {
    PgError::index_corrupted("an entry of a BRIN index is damaged")
}
