//! Forward and backward range scans.
//!
//! A scan copies a leaf's entries in the range under one latch, and then returns them one by one. A forward scan
//! continues at the right sibling. A backward scan searches from the root for the leaf with the last entry below the
//! current leaf's lower bound. So nodes need no left links, and a scan may stop or change direction anywhere.

mod batch;
mod long;
mod skip;

pub use skip::{ColumnFilter, ColumnLengthSource, SkipAction};

use std::ops::Bound;
use std::sync::Arc;

use redoubt_buffer::{AccessHint, BlockNo, ReadAhead};
use redoubt_error::PgResult;
use redoubt_txn::IndexKeySet;

use crate::btree::cleanup::MIN_DEAD_CANDIDATES;
use crate::btree::descend::{FoundNode, right_sibling};
use crate::btree::leaf_hint::LeafHint;
use crate::btree::long_keys::{AUXILIARY_KEY_PREFIX, LONG_KEY_PREFIX_BYTES, truncated_key_prefix};
use crate::btree::node::{FIRST_SLOT, NO_SIBLING, Node, is_key_less};
use crate::btree::{BTree, MAX_ENTRY_BYTES, tid_bytes, write_full_key};
use crate::cycle_detector::CycleDetector;
use crate::heap::{Direction, Heap};
use crate::tuple::Tid;
use batch::Batch;

/// The number of entries at which a scan stops copying items from a leaf into its batch. Only a leaf with posting lists
/// can have more entries than this.
const BATCH_ENTRY_LIMIT: usize = 640;

/// A range of keys, from `low` (inclusive) to `high` (exclusive). `None` means unbounded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    low: Option<Vec<u8>>,
    high: Option<Vec<u8>>,
    is_empty: bool,
    /// The range originally requested, if this one was widened because its bounds were long keys.
    range_before_widening: Option<Box<KeyRange>>,
}

impl KeyRange {
    /// Returns the range of all keys.
    pub fn all() -> Self {
        Self::default()
    }

    /// Returns the range of all keys that start with `prefix`, for equality on an index's leading columns.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self::new(Bound::Included(prefix), Bound::Included(prefix))
    }

    /// Returns the range between two bounds. A bound may be a key prefix (an index's leading columns), in which case
    /// all keys with that prefix are included or excluded together.
    pub fn new(low: Bound<&[u8]>, high: Bound<&[u8]>) -> Self {
        let mut range = Self::default();
        range.set(low, high);
        range
    }

    /// Like [`KeyRange::new`], but reuses this range's allocations.
    pub fn set(&mut self, low: Bound<&[u8]>, high: Bound<&[u8]>) {
        match low {
            Bound::Unbounded => self.low = None,
            Bound::Included(low) => set_bound(&mut self.low, low),
            Bound::Excluded(low) => set_to_prefix_successor(&mut self.low, low),
        }
        match high {
            Bound::Unbounded => self.high = None,
            Bound::Excluded(high) => set_bound(&mut self.high, high),
            Bound::Included(high) => set_to_prefix_successor(&mut self.high, high),
        }
        self.is_empty = match (&self.low, &self.high) {
            (Some(low), Some(high)) => !is_key_less(low, high),
            (Some(_), None) => false,
            (None, _) => matches!(low, Bound::Excluded(_)),
        };
        self.range_before_widening = None;
        if self.lower_bound().len() > LONG_KEY_PREFIX_BYTES
            || self.upper_bound().len() > LONG_KEY_PREFIX_BYTES
        {
            *self = std::mem::take(self).widen_long_bounds();
        }
    }

    /// Whether a bound is so long that the range was widened, so that a scan may find more than was requested.
    #[inline]
    pub fn has_widened_bounds(&self) -> bool {
        self.range_before_widening.is_some()
    }

    /// Returns the memory allocated for the bounds, in bytes.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        let KeyRange { low, high, .. } = self.requested_range();
        low.as_ref().map_or(0, Vec::capacity) + high.as_ref().map_or(0, Vec::capacity)
    }

    /// Returns the range in the form used by predicate locks.
    pub fn to_key_set(&self) -> IndexKeySet<'_> {
        IndexKeySet::Range(
            self.requested_range().low.as_deref().unwrap_or_default(),
            self.requested_range().high.as_deref(),
        )
    }

    /// Returns the inclusive lower bound, or an empty slice if the range has none.
    pub(super) fn lower_bound(&self) -> &[u8] {
        self.low.as_deref().unwrap_or_default()
    }

    /// Whether the range cannot contain any key.
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }
}

/// Returns the smallest byte string above all strings that start with `prefix`, or `None` if there is none.
fn prefix_successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = None;
    set_to_prefix_successor(&mut end, prefix);
    end
}

#[inline]
fn set_to_prefix_successor(bound: &mut Option<Vec<u8>>, prefix: &[u8]) {
    let Some(last) = prefix.iter().rposition(|&byte| byte != 0xff) else {
        *bound = None;
        return;
    };
    set_bound(bound, &prefix[..=last]);
    bound.iter_mut().for_each(|end| end[last] += 1);
}

#[inline]
fn set_bound(bound: &mut Option<Vec<u8>>, bytes: &[u8]) {
    let bound = bound.get_or_insert_with(|| Vec::with_capacity(bytes.len()));
    bound.clear();
    bound.extend_from_slice(bytes);
}

/// An entry returned by a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry<'a> {
    /// The TID of the row.
    pub tid: Tid,
    /// The index key.
    pub key: &'a [u8],
    /// Extra data stored with the entry.
    pub payload: &'a [u8],
}

/// A scan over a key range. The caller must hold a snapshot for the duration of the scan, which prevents the blocks
/// that it will visit from being reused.
pub struct BTreeScan {
    tree: Arc<BTree>,
    range: KeyRange,
    /// The entries copied from one leaf, in the order in which they are returned.
    batch: Batch,
    /// The index in `batch` of the next entry to return.
    next_in_batch: usize,
    state: ScanState,
    /// Overrides [`BATCH_ENTRY_LIMIT`] for the next batch only.
    next_batch_entries: usize,
    /// How many more entries without a visible row the scan ignores before it resumes checking whether such rows are
    /// dead.
    dead_checks_to_skip: usize,
    /// The number of consecutive checks for dead rows that found too few to delete their index entries.
    unproductive_dead_row_checks: u32,
    /// The head (the prefix stored in the tree) of the last group of long keys that the scan has read. Only keys read
    /// since the scan started moving forward count.
    last_long_key_head: Vec<u8>,
    /// Counts the right links followed since the scan started moving forward, to detect a cycle in a corrupt index.
    cycle_detector: CycleDetector,
    /// The leaf at which the last range started. The values of a list, and often the keys of a join, come in order.
    first_leaf_hint: LeafHint,
    read_ahead: ReadAhead,
}

enum ScanState {
    /// Nothing has been returned yet. The scan can start at either end of the range.
    NotStarted,
    /// The scan is returning the entries copied from one leaf. The value gives the direction and where to continue
    /// afterwards.
    InBatch(ScanContinuation),
    /// The scan is positioned at this key and TID, and continues after it (forward) or before it (backward).
    AtKey(Vec<u8>),
    /// All entries in this direction have been returned.
    End(Direction),
}

enum ScanContinuation {
    /// Continue forward at this block, unless it is [`NO_SIBLING`].
    Forward(BlockNo),
    /// Continue forward from this key and TID, in the middle of a leaf.
    ForwardFrom(Vec<u8>),
    /// Continue backward below this bound, if there is one.
    Backward(Option<Vec<u8>>),
    /// Continue in the given direction with the long keys that have this head (stored prefix).
    LongKeys(Vec<u8>, Direction),
}

impl ScanContinuation {
    fn direction(&self) -> Direction {
        match self {
            ScanContinuation::Forward(_) | ScanContinuation::ForwardFrom(_) => Direction::Forward,
            ScanContinuation::Backward(_) => Direction::Backward,
            ScanContinuation::LongKeys(_, direction) => *direction,
        }
    }
}

impl BTreeScan {
    /// Creates a scan over `range`. The scan can start at either end of the range.
    pub fn new(tree: Arc<BTree>, range: KeyRange) -> Self {
        Self {
            tree,
            range,
            batch: Batch::default(),
            next_in_batch: 0,
            state: ScanState::NotStarted,
            next_batch_entries: BATCH_ENTRY_LIMIT,
            dead_checks_to_skip: 0,
            unproductive_dead_row_checks: 0,
            last_long_key_head: Vec::new(),
            cycle_detector: CycleDetector::default(),
            first_leaf_hint: LeafHint::default(),
            read_ahead: ReadAhead::default(),
        }
    }

    /// Returns a counter that changes whenever the scan moves to another leaf or reads the same leaf again.
    pub fn batch_generation(&self) -> u64 {
        self.batch.refill_count
    }

    /// Restarts the scan with another range, reusing its allocations. Used for the inner side of a join.
    pub fn rescan(&mut self, mut range: KeyRange) {
        self.rescan_with_swapped_range(&mut range);
    }

    /// Like [`BTreeScan::rescan`], but leaves the old range in `range` so that the caller can reuse its memory.
    #[inline]
    pub fn rescan_with_swapped_range(&mut self, range: &mut KeyRange) {
        std::mem::swap(&mut self.range, range);
        self.batch.clear();
        (self.state, self.read_ahead) = (ScanState::NotStarted, ReadAhead::default());
    }

    /// Sets whether to skip copying keys; call this before reading the first entry of a range. A scan that omits keys
    /// provides only [`BTreeScan::tids`], and cannot skip entries, mark its position or change direction.
    #[inline]
    pub fn set_omit_keys(&mut self, omits: bool) {
        self.batch.omits_keys = omits;
    }

    /// Limits the scan's next batch (the entries that it copies from one leaf) to about `entries` entries. Reading more
    /// than that costs another descent from the root.
    #[inline]
    pub fn limit_next_batch(&mut self, entries: usize) {
        self.next_batch_entries = entries.clamp(1, BATCH_ENTRY_LIMIT);
    }

    /// Prepares the scan for reuse: resets the backoff between checks for dead rows, and frees the buffers if they
    /// exceed `max_retained_bytes`. The caller must rescan afterwards.
    #[inline]
    pub fn reset(&mut self, max_retained_bytes: usize) {
        (self.dead_checks_to_skip, self.unproductive_dead_row_checks) = (0, 0);
        self.first_leaf_hint = LeafHint::default();
        if self.batch.allocated_bytes() + self.range.allocated_bytes() > max_retained_bytes {
            *self = Self::new(self.tree.clone(), KeyRange::all());
        }
    }

    /// Returns the next entry in `direction`, or `None` at the end. Reversing direction then starts from that end.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    #[inline]
    pub fn next(&mut self, direction: Direction) -> PgResult<Option<IndexEntry<'_>>> {
        Ok(if self.advance(direction)? { Some(self.entry()) } else { None })
    }

    /// Moves to the next entry in `direction`. Returns false at the end.
    ///
    /// # Errors
    /// Same as [`BTreeScan::next`].
    #[inline]
    pub fn advance(&mut self, direction: Direction) -> PgResult<bool> {
        let goes_on = matches!(&self.state, ScanState::InBatch(next) if next.direction() == direction);
        let in_batch = goes_on && self.next_in_batch < self.batch.tids.len();
        if !in_batch && !self.load_batch(direction)? {
            return Ok(false);
        }
        self.next_in_batch += 1;
        Ok(true)
    }

    /// In a forward scan of a single key, moves to the next entry whose TID is at least `from`. If it is not on the
    /// current leaf, searches from the root so that the leaves in between are not read.
    pub(crate) fn skip_to(&mut self, key: &[u8], from: Tid) -> PgResult<Option<Tid>> {
        let last = self.batch.tids.last().copied();
        let goes_on = matches!(&self.state, ScanState::InBatch(next) if !matches!(next, ScanContinuation::Forward(NO_SIBLING)));
        if goes_on && last.is_some_and(|last| last < from) {
            write_full_key(key, from, self.range.low.get_or_insert_default());
            self.state = ScanState::NotStarted;
        }
        while self.advance(Direction::Forward)? {
            let tids = self.tids();
            let at = tids.iter().position(|tid| *tid >= from).unwrap_or(tids.len() - 1);
            let tid = tids[at];
            self.advance_in_batch(at);
            if tid >= from {
                return Ok(Some(tid));
            }
        }
        Ok(None)
    }

    /// Returns the entry that [`BTreeScan::advance`] moved to.
    ///
    /// # Panics
    /// If `advance` has not been called, or found no entry.
    #[inline]
    pub fn entry(&self) -> IndexEntry<'_> {
        self.batch.entry(self.next_in_batch - 1)
    }

    /// Returns the TIDs of the current entry and of the remaining entries in the batch.
    #[inline]
    pub fn tids(&self) -> &[Tid] {
        &self.batch.tids[self.next_in_batch - 1..]
    }

    /// Advances by `entries` entries within the current batch.
    #[inline]
    pub fn advance_in_batch(&mut self, entries: usize) {
        self.next_in_batch += entries;
    }

    /// Returns the heap blocks that the remaining entries of the current leaf point to, stopping at the first entry
    /// that fails `filter`.
    pub fn upcoming_heap_blocks(&self, filter: &[ColumnFilter]) -> impl Iterator<Item = BlockNo> {
        let passes = move |at: &usize| {
            filter.is_empty() || skip::find_failing_column(filter, self.batch.entry(*at).key, true).is_none()
        };
        (self.next_in_batch..self.batch.tids.len()).take_while(passes).map(|at| self.batch.tids[at].block)
    }

    /// Reports that the caller found no visible row for the current entry. Such entries are removed in batches if their
    /// rows are dead, so that later scans need not step over them. Otherwise, reading the head of a queue table would
    /// get slower until the next vacuum.
    ///
    /// # Errors
    /// Same as [`BTreeScan::next`].
    pub fn report_invisible_row(&mut self, heap: &Heap) -> PgResult<()> {
        self.report_earlier_invisible_row(heap, 0)
    }

    /// Like [`BTreeScan::report_invisible_row`], but for an earlier entry that [`BTreeScan::advance_in_batch`] skipped.
    /// `before` is that entry's distance from the current one.
    ///
    /// # Errors
    /// Same as [`BTreeScan::next`].
    pub fn report_earlier_invisible_row(&mut self, heap: &Heap, before: usize) -> PgResult<()> {
        if self.dead_checks_to_skip > 0 {
            self.dead_checks_to_skip -= 1;
            return Ok(());
        }
        let (batch, at) = (&mut self.batch, self.next_in_batch - 1 - before);
        batch.invisible_tids.push(batch.tids[at]);
        let is_last = matches!(
            self.state,
            ScanState::InBatch(ScanContinuation::Forward(NO_SIBLING) | ScanContinuation::Backward(None))
        );
        let is_whole_leaf =
            batch.dead_checked_tid_count + batch.invisible_tids.len() == batch.tids.len() && !is_last;
        // The caller may stop at any entry, so this cannot wait until the end of the leaf. Doubling the threshold keeps
        // the number of redo records low.
        if batch.invisible_tids.len() >= batch.dead_checked_tid_count.max(MIN_DEAD_CANDIDATES)
            || is_whole_leaf
        {
            let rows = std::mem::take(&mut batch.invisible_tids);
            batch.dead_checked_tid_count += rows.len();
            let entry = batch.entry(at.min(batch.spans.len() - 1));
            let stored = [truncated_key_prefix(entry.key), &tid_bytes(entry.tid)].concat();
            if self.tree.delete_dead_entries(heap, &stored, rows, batch.vacuum_cycle)? {
                self.unproductive_dead_row_checks = 0;
            } else {
                self.unproductive_dead_row_checks = (self.unproductive_dead_row_checks + 1).min(8);
                self.dead_checks_to_skip = MIN_DEAD_CANDIDATES << (2 * self.unproductive_dead_row_checks);
            }
        }
        Ok(())
    }

    /// Saves the current position, for [`BTreeScan::restore_position`].
    pub fn mark_position(&self) -> ScanMark {
        ScanMark(match &self.state {
            ScanState::InBatch(_) if self.next_in_batch > 0 => {
                Some(self.batch.full_key(self.next_in_batch - 1))
            }
            ScanState::AtKey(key) => Some(key.clone()),
            _ => None,
        })
    }

    /// Returns to a marked position. The next entry forward is the one after the marked entry.
    pub fn restore_position(&mut self, mark: &ScanMark) {
        self.state = mark.0.clone().map_or(ScanState::NotStarted, ScanState::AtKey);
        self.batch.clear();
    }

    /// Fills the batch with the next entries in `direction`. Returns false if there are none.
    fn load_batch(&mut self, direction: Direction) -> PgResult<bool> {
        if self.range.is_empty {
            return Ok(false);
        }
        match (&self.state, direction) {
            (ScanState::End(ended), _) if *ended == direction => return Ok(false),
            (ScanState::InBatch(ScanContinuation::Forward(NO_SIBLING)), Direction::Forward)
            | (ScanState::InBatch(ScanContinuation::Backward(None)), Direction::Backward) => {
                self.batch.clear();
                (self.state, self.next_in_batch) = (ScanState::End(direction), 0);
                return Ok(false);
            }
            _ => {}
        }
        let mut next = self.start_or_resume(direction)?;
        loop {
            self.next_in_batch = 0;
            if !self.batch.tids.is_empty() {
                self.state = ScanState::InBatch(next);
                return Ok(true);
            }
            next = match next {
                ScanContinuation::Forward(block) if block != NO_SIBLING => {
                    let found = self.tree.step_right(block, &mut self.cycle_detector)?;
                    if let window @ 1.. = self.read_ahead.next_prefetch_count(self.tree.pool()) {
                        let high = Node::new(&found.pin.read())?.high_key().map(<[u8]>::to_vec);
                        high.inspect(|high| self.prefetch_leaves(high, direction, window));
                    }
                    self.load_batch_forward(found, None)?
                }
                ScanContinuation::ForwardFrom(from) => {
                    self.load_batch_forward(self.tree.find_node(&from, 0)?, Some(&from))?
                }
                ScanContinuation::Backward(Some(bound)) => {
                    if let window @ 1.. = self.read_ahead.next_prefetch_count(self.tree.pool()) {
                        // The window includes the leaf that was just read, so extend it by one.
                        self.prefetch_leaves(&bound, direction, window + 1);
                    }
                    self.load_batch_backward(Some(&bound))?
                }
                ScanContinuation::LongKeys(head, _) => self.load_long_keys(&head, direction, None)?,
                ScanContinuation::Forward(_) | ScanContinuation::Backward(None) => {
                    self.state = ScanState::End(direction);
                    return Ok(false);
                }
            };
        }
    }

    #[cold]
    fn prefetch_leaves(&mut self, key: &[u8], direction: Direction, window: usize) {
        let leaves = self.tree.upcoming_leaves(key, &self.range, direction);
        self.read_ahead.shorten_window(
            leaves.len() - usize::from(direction == Direction::Backward && !leaves.is_empty()),
        );
        self.tree.space.read_ahead(&self.tree.main_fork, leaves.into_iter().take(window), AccessHint::Normal);
    }

    /// Starts or resumes the scan from its current position, and returns where to continue.
    fn start_or_resume(&mut self, direction: Direction) -> PgResult<ScanContinuation> {
        let state = std::mem::replace(&mut self.state, ScanState::NotStarted);
        let position = match state {
            ScanState::InBatch(next) if next.direction() == direction => {
                self.batch.clear();
                return Ok(next);
            }
            ScanState::InBatch(_) if self.next_in_batch > 0 => {
                Some(self.batch.full_key(self.next_in_batch - 1))
            }
            ScanState::AtKey(key) => Some(key),
            ScanState::InBatch(_) | ScanState::NotStarted | ScanState::End(_) => None,
        };
        self.last_long_key_head.clear();
        self.cycle_detector = CycleDetector::default();
        match (direction, position) {
            (_, Some(long)) if long.len() > MAX_ENTRY_BYTES => {
                self.load_long_keys(truncated_key_prefix(&long), direction, Some(&long))
            }
            (Direction::Forward, Some(mut after)) => {
                // Appending a zero gives the smallest byte string above the entry.
                after.push(0);
                self.load_batch_forward(self.tree.find_node(&after, 0)?, Some(&after))
            }
            (Direction::Forward, None) => {
                let low = self.range.low.as_deref().unwrap_or(&[]);
                // On a reader, replay may recycle a leaf in spite of the scan's snapshot.
                let found = match self.tree.pool().is_replaying() {
                    true => self.tree.find_node(low, 0)?,
                    false => self.tree.find_with_hint(low, &mut self.first_leaf_hint)?,
                };
                self.load_batch_forward(found, None)
            }
            (Direction::Backward, Some(before)) => self.load_batch_backward(Some(&before)),
            (Direction::Backward, None) => {
                let high = self.range.high.clone();
                self.load_batch_backward(high.as_deref().or(Some(AUXILIARY_KEY_PREFIX)))
            }
        }
    }

    /// Copies a leaf's entries that are in the range and, if `from` is given, at or above it.
    fn load_batch_forward(
        &mut self,
        mut found: FoundNode,
        from: Option<&[u8]>,
    ) -> PgResult<ScanContinuation> {
        self.batch.clear();
        self.batch.vacuum_cycle = self.tree.current_vacuum_cycle();
        let mut page = found.pin.read();
        // The leaf may have been split since it was found, and entries below `from` moved right.
        while Node::new(&page)?.is_left_of_key(from.unwrap_or(&[])) {
            let block = right_sibling(Node::new(&page)?, &page)?;
            drop(page);
            found = self.tree.step_right(block, &mut self.cycle_detector)?;
            page = found.pin.read();
        }
        let node = Node::new(&page)?;
        let low = from.or(self.range.low.as_deref()).unwrap_or(&[]);
        // If the right sibling starts above the range, no leaf further right has entries in it.
        let high = Some(self.range.upper_bound())
            .filter(|end| node.high_key().is_none_or(|bound| !is_key_less(bound, end)));
        let first = node.seek(low);
        let end = high.map_or(node.end_slot(), |high| node.lower_bound_from_slot(first, high));
        let max_entries = std::mem::replace(&mut self.next_batch_entries, BATCH_ENTRY_LIMIT);
        let stop = self.batch.fill(node, first..end, (low, high), Direction::Forward, max_entries);
        Ok(match stop.map(|slot| node.leaf_key(slot)) {
            Some(full) if full.len() > MAX_ENTRY_BYTES => {
                ScanContinuation::LongKeys(full[..LONG_KEY_PREFIX_BYTES].to_vec(), Direction::Forward)
            }
            Some(full) => ScanContinuation::ForwardFrom(full.to_vec()),
            None => ScanContinuation::Forward(if high.is_some() { NO_SIBLING } else { node.right_link() }),
        })
    }

    /// Finds the leaf with the last entry below `before`, and copies those of its entries that are in the scan's range
    /// into the batch, in descending order.
    fn load_batch_backward(&mut self, before: Option<&[u8]>) -> PgResult<ScanContinuation> {
        self.batch.clear();
        self.batch.vacuum_cycle = self.tree.current_vacuum_cycle();
        let (mut found, mut bound) = self.tree.find_leaf_before(before)?;
        let mut page = found.pin.read();
        // Between finding the leaf and latching it again, it may have been deleted, or split so that the requested
        // entries moved right. In that case, search again.
        while Node::new(&page)?.must_move_right_for_previous(before) {
            drop(page);
            (found, bound) = self.tree.find_leaf_before(before)?;
            page = found.pin.read();
        }
        let node = Node::new(&page)?;
        let low = self.range.low.as_deref();
        let end = match before {
            Some(before) => node.lower_bound(before),
            None => node.end_slot(),
        };
        let first = low.map_or(FIRST_SLOT, |low| node.seek(low));
        let max_entries = std::mem::replace(&mut self.next_batch_entries, BATCH_ENTRY_LIMIT);
        let bounds = (low.unwrap_or(&[]), before);
        if let Some(slot) =
            self.batch.fill(node, (first..end).rev(), bounds, Direction::Backward, max_entries)
        {
            return Ok(match node.leaf_key(slot) {
                full if full.len() > MAX_ENTRY_BYTES => {
                    ScanContinuation::LongKeys(full[..LONG_KEY_PREFIX_BYTES].to_vec(), Direction::Backward)
                }
                _ => ScanContinuation::Backward(Some(node.leaf_key(slot + 1).to_vec())),
            });
        }
        if first > FIRST_SLOT {
            return Ok(ScanContinuation::Backward(None));
        }
        let ends = low.is_some_and(|low| bound.as_deref().is_none_or(|bound| bound <= low));
        Ok(ScanContinuation::Backward(if ends { None } else { bound }))
    }
}

/// A saved scan position; see [`BTreeScan::mark_position`].
#[derive(Clone, Debug)]
pub struct ScanMark(Option<Vec<u8>>);

#[cfg(test)]
mod tests;
