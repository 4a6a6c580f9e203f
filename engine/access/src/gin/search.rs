//! Searches an inverted index by merging the TID lists of the keys in TID order. A short list lets the search skip over
//! parts of a long one.

use super::{KEY_TERMINATOR, write_prefix};
use crate::btree::{BTree, BTreeScan, KeyRange};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_error::PgResult;
use redoubt_functions::{GinQuery, interrupts};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::Arc;

/// The maximum number of keys in one search whose TID lists are read incrementally, since the scan for each such key
/// holds a copy of a leaf. The TID lists of further keys are read into memory.
const MAX_OPEN_SCANS: usize = 256;

/// A search that returns, in TID order, the rows that may satisfy a set of queries. The caller must hold a snapshot.
pub struct GinSearch {
    rows: TidStream,
    resume_tid: Tid,
    /// Whether the search evaluates the queries in full: no part of them was omitted, and no key was truncated.
    pub covers_whole_query: bool,
}

impl GinSearch {
    /// Starts a search for the rows that match all `queries`, each on one column. It reads at most `memory_bytes` of
    /// TIDs into memory, and omits the parts of a query that would need more. Returns `None` if the remaining parts
    /// exclude no row.
    ///
    /// # Errors
    /// Same as [`BTreeScan::next`], or an interrupt.
    pub fn new(
        tree: Arc<BTree>,
        queries: &[(usize, GinQuery)],
        memory_bytes: usize,
    ) -> PgResult<Option<Self>> {
        let mut opener = TidStreamBuilder {
            tree,
            scans_left: MAX_OPEN_SCANS,
            remaining_tid_budget: memory_bytes / size_of::<Tid>(),
            covers_entire_query: true,
        };
        let rows = opener.open_threshold_merge(
            queries.len(),
            &mut queries.iter().map(|(column, query)| (*column, query)),
        )?;
        Ok(rows.map(|rows| GinSearch {
            rows,
            resume_tid: Tid::new(0, 0),
            covers_whole_query: opener.covers_entire_query,
        }))
    }

    /// Returns the TID of the next candidate row.
    ///
    /// # Errors
    /// Same as [`GinSearch::new`].
    pub fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        let found = self.rows.seek(self.resume_tid)?;
        self.resume_tid = found.map_or(self.resume_tid, tid_after);
        Ok(found)
    }
}

fn tid_after(tid: Tid) -> Tid {
    let (slot, carry) = tid.slot.overflowing_add(1);
    Tid::new(tid.block.saturating_add(carry.into()), slot)
}

/// Calls `visit` for each range of B-tree keys that a query reads.
pub fn visit_gin_key_ranges(column: usize, query: &GinQuery, visit: &mut dyn FnMut(KeyRange)) {
    match query {
        GinQuery::All => (),
        GinQuery::AtLeast(_, parts) => {
            parts.iter().for_each(|part| visit_gin_key_ranges(column, part, visit))
        }
        // Any row that starts to match is a new version, with entries for the keys that it has.
        GinQuery::Except(parts) => visit_gin_key_ranges(column, &parts[0], visit),
        _ => visit(query_key_range(column, query)),
    }
}

/// Returns one range that contains all B-tree keys that a query reads.
fn query_key_range(column: usize, query: &GinQuery) -> KeyRange {
    match query {
        GinQuery::Key(key) => KeyRange::prefix(&encode_key(column, key, &KEY_TERMINATOR)),
        GinQuery::Prefix(prefix) => KeyRange::prefix(&encode_key(column, prefix, &[])),
        GinQuery::Between(low, high) => {
            let [low, high] = [low, high].map(|bound| match bound {
                Some(key) => encode_key(column, key, &KEY_TERMINATOR),
                None => encode_key(column, &[], &[]),
            });
            KeyRange::new(Bound::Included(&low), Bound::Included(&high))
        }
        GinQuery::All | GinQuery::AtLeast(..) | GinQuery::Except(_) => KeyRange::all(),
    }
}

fn encode_key(column: usize, key: &[u8], end: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_prefix(column, key, &mut bytes);
    bytes.extend(end);
    bytes
}

/// A source of TIDs in ascending order.
enum TidStream {
    /// The TIDs of one key, read on demand.
    Scan(Box<BTreeScan>, Vec<u8>),
    /// The TIDs of a range of keys, read into memory and sorted.
    Collected(std::vec::IntoIter<Tid>),
    Merged(TidMerge),
    Except(Box<TidDifference>),
}

impl TidStream {
    /// Returns the first TID at or after `from`. `from` must be greater than the TID that the previous call returned.
    fn seek(&mut self, from: Tid) -> PgResult<Option<Tid>> {
        match self {
            TidStream::Scan(scan, key) => scan.skip_to(key, from),
            TidStream::Collected(places) => Ok(places.find(|tid| *tid >= from)),
            TidStream::Merged(merge) => merge.seek(from),
            TidStream::Except(difference) => difference.seek(from),
        }
    }
}

/// The TIDs of one stream that another does not have.
struct TidDifference {
    required: TidStream,
    excluded: TidStream,
    /// The current TID of `excluded`, or `None` once it is exhausted.
    next_excluded: Option<Tid>,
}

impl TidDifference {
    fn seek(&mut self, mut from: Tid) -> PgResult<Option<Tid>> {
        while let Some(tid) = self.required.seek(from)? {
            if self.next_excluded.is_some_and(|excluded| excluded < tid) {
                self.next_excluded = self.excluded.seek(tid)?;
            }
            if self.next_excluded != Some(tid) {
                return Ok(Some(tid));
            }
            interrupts::check_periodically()?;
            from = tid_after(tid);
        }
        Ok(None)
    }
}

/// A merge of TID streams, which yields the TIDs that occur in at least `required_matches` of them.
struct TidMerge {
    required_matches: usize,
    inputs: Vec<TidStream>,
    /// The current TID of each input stream that is not exhausted, with the stream's index.
    current_tids: BinaryHeap<Reverse<(Tid, usize)>>,
    /// A buffer for the lowest entries of `current_tids`.
    lowest: Vec<(Tid, usize)>,
}

impl TidMerge {
    fn new(required_matches: usize, mut inputs: Vec<TidStream>) -> PgResult<TidMerge> {
        let mut current_tids = BinaryHeap::with_capacity(inputs.len());
        for (at, part) in inputs.iter_mut().enumerate() {
            current_tids.extend(part.seek(Tid::new(0, 0))?.map(|tid| Reverse((tid, at))));
        }
        Ok(TidMerge { required_matches, inputs, current_tids, lowest: Vec::new() })
    }

    fn seek(&mut self, mut from: Tid) -> PgResult<Option<Tid>> {
        let lowest = &mut self.lowest;
        lowest.clear();
        loop {
            interrupts::check_periodically()?;
            while lowest.len() < self.required_matches {
                let Some(Reverse((tid, at))) = self.current_tids.pop() else { return Ok(None) };
                match tid < from {
                    true => {
                        self.current_tids.extend(self.inputs[at].seek(from)?.map(|tid| Reverse((tid, at))))
                    }
                    false => lowest.push((tid, at)),
                }
            }
            // No TID below the highest of these can occur in enough parts.
            from = lowest[self.required_matches - 1].0;
            let agree = lowest[0].0 == from;
            self.current_tids.extend(lowest.drain(..).map(Reverse));
            if agree {
                return Ok(Some(from));
            }
        }
    }
}

/// Opens the TID streams of a search, within its limits on open scans and memory. Its methods return `None` instead of
/// a stream if every row must be treated as a candidate.
struct TidStreamBuilder {
    tree: Arc<BTree>,
    scans_left: usize,
    remaining_tid_budget: usize,
    covers_entire_query: bool,
}

impl TidStreamBuilder {
    fn open(&mut self, column: usize, query: &GinQuery) -> PgResult<Option<TidStream>> {
        self.covers_entire_query &= match query {
            GinQuery::Key(key) | GinQuery::Prefix(key) => key.len() < super::MAX_KEY_BYTES,
            other => matches!(other, GinQuery::AtLeast(..) | GinQuery::Except(_)),
        };
        match query {
            GinQuery::All => Ok(None),
            GinQuery::Key(key) if self.scans_left > 0 => {
                self.scans_left -= 1;
                let key = encode_key(column, key, &KEY_TERMINATOR);
                Ok(Some(TidStream::Scan(Box::new(self.scan_tids(KeyRange::prefix(&key))), key)))
            }
            GinQuery::Key(_) | GinQuery::Prefix(_) | GinQuery::Between(..) => {
                self.collect_tids_in_range(query_key_range(column, query))
            }
            GinQuery::AtLeast(needed, parts) => {
                self.open_threshold_merge(*needed, &mut parts.iter().map(|part| (column, part)))
            }
            GinQuery::Except(parts) => self.open_difference(column, parts),
        }
    }

    fn scan_tids(&self, range: KeyRange) -> BTreeScan {
        let mut scan = BTreeScan::new(self.tree.clone(), range);
        scan.set_omit_keys(true);
        scan
    }

    fn open_difference(&mut self, column: usize, parts: &[GinQuery; 2]) -> PgResult<Option<TidStream>> {
        let Some(required) = self.open(column, &parts[0])? else { return Ok(None) };
        let was_covered = std::mem::replace(&mut self.covers_entire_query, true);
        // A stream with too many rows would exclude some that match.
        let excluded = self.open(column, &parts[1])?.filter(|_| self.covers_entire_query);
        self.covers_entire_query = was_covered && excluded.is_some();
        let Some(mut excluded) = excluded else { return Ok(Some(required)) };
        let next_excluded = excluded.seek(Tid::new(0, 0))?;
        Ok(Some(TidStream::Except(Box::new(TidDifference { required, excluded, next_excluded }))))
    }

    fn open_threshold_merge(
        &mut self,
        mut needed: usize,
        queries: &mut dyn Iterator<Item = (usize, &GinQuery)>,
    ) -> PgResult<Option<TidStream>> {
        let mut parts = Vec::new();
        while needed > 0
            && let Some((column, query)) = queries.next()
        {
            interrupts::check()?;
            match self.open(column, query)? {
                Some(part) => parts.push(part),
                None => (needed, self.covers_entire_query) = (needed - 1, false),
            }
        }
        Ok(match (needed, parts.len()) {
            (0, _) => None,
            (1, 1) => parts.pop(),
            _ => Some(TidStream::Merged(TidMerge::new(needed, parts)?)),
        })
    }

    fn collect_tids_in_range(&mut self, range: KeyRange) -> PgResult<Option<TidStream>> {
        let (mut scan, mut places) = (self.scan_tids(range), Vec::new());
        while scan.advance(Direction::Forward)? {
            interrupts::check()?;
            let count = scan.tids().len();
            if places.len() + count > self.remaining_tid_budget {
                return Ok(None);
            }
            places.extend_from_slice(scan.tids());
            scan.advance_in_batch(count - 1);
        }
        self.remaining_tid_budget -= places.len();
        places.sort_unstable();
        Ok(Some(TidStream::Collected(places.into_iter())))
    }
}
