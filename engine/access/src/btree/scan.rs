//! Range scans, in both directions.
//!
//! The entries of one leaf that lie in the range are copied under one latch and then handed out. Going forward, the
//! next leaf is the right sibling; going backward, it is looked for from the root, as the leaf with the last entry
//! below this one's lower bound. So nodes need no left siblings, and a scan may stop, or turn round, anywhere.

mod batch;
mod long;
mod skip;

pub use skip::{ColumnEnd, ColumnFilter, Skip};

use std::ops::Bound;
use std::sync::Arc;

use redoubt_buffer::{Access, BlockNo, ReadAhead};
use redoubt_error::PgResult;
use redoubt_txn::Keys;

use crate::btree::cleanup::WORTH_JUDGING;
use crate::btree::descend::{Found, right_of};
use crate::btree::long_keys::{AUXILIARY, HEAD_BYTES, head_of};
use crate::btree::node::{FIRST, NONE, Node, is_below};
use crate::btree::{BTree, MAX_ENTRY_BYTES, full_key, tid_bytes};
use crate::heap::{Direction, Heap};
use crate::link_steps::LinkSteps;
use crate::tuple::Tid;
use batch::Batch;

/// A batch takes no further item when it has so many entries. Only a leaf with posting lists has more.
const BATCH_ENTRIES: usize = 640;

/// A range of keys: at or above `low`, below `high`; nothing means no bound.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    low: Option<Vec<u8>>,
    high: Option<Vec<u8>>,
    is_empty: bool,
    /// The range that was asked for, if this one is wider because of long bounds.
    exact: Option<Box<KeyRange>>,
}

impl KeyRange {
    /// All keys.
    pub fn all() -> Self {
        Self::default()
    }

    /// All keys that begin with `prefix`: equality on an index's first columns.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self::new(Bound::Included(prefix), Bound::Included(prefix))
    }

    /// Between two bounds. A bound may be the beginning of a key (of an index's first columns); it then stands for all
    /// keys that begin so: all of them are included, or all excluded.
    pub fn new(low: Bound<&[u8]>, high: Bound<&[u8]>) -> Self {
        let mut range = Self::default();
        range.set(low, high);
        range
    }

    /// As [`KeyRange::new`], in the memory that this one has.
    pub fn set(&mut self, low: Bound<&[u8]>, high: Bound<&[u8]>) {
        match low {
            Bound::Unbounded => self.low = None,
            Bound::Included(low) => set_bound(&mut self.low, low),
            Bound::Excluded(low) => set_behind(&mut self.low, low),
        }
        match high {
            Bound::Unbounded => self.high = None,
            Bound::Excluded(high) => set_bound(&mut self.high, high),
            Bound::Included(high) => set_behind(&mut self.high, high),
        }
        self.is_empty = match (&self.low, &self.high) {
            (Some(low), Some(high)) => !is_below(low, high),
            (Some(_), None) => false,
            (None, _) => matches!(low, Bound::Excluded(_)),
        };
        self.exact = None;
        if self.start().len() > HEAD_BYTES || self.end().len() > HEAD_BYTES {
            *self = std::mem::take(self).widened();
        }
    }

    /// Whether it has a bound so long that a scan may find more than was asked for.
    #[inline]
    pub fn is_widened(&self) -> bool {
        self.exact.is_some()
    }

    /// Bytes of memory that its bounds take.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        let KeyRange { low, high, .. } = self.exact();
        low.as_ref().map_or(0, Vec::capacity) + high.as_ref().map_or(0, Vec::capacity)
    }

    /// The range for a predicate lock.
    pub fn keys(&self) -> Keys<'_> {
        Keys::Range(self.exact().low.as_deref().unwrap_or_default(), self.exact().high.as_deref())
    }

    /// No key of it is below these bytes.
    pub(super) fn start(&self) -> &[u8] {
        self.low.as_deref().unwrap_or_default()
    }

    /// Whether no key can lie in it.
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }
}

/// The first bytes behind everything that begins with `prefix`; nothing when that is the end of all.
fn behind(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = None;
    set_behind(&mut end, prefix);
    end
}

#[inline]
fn set_behind(bound: &mut Option<Vec<u8>>, prefix: &[u8]) {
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

/// An entry handed out by a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry<'a> {
    /// The row.
    pub tid: Tid,
    /// Its key.
    pub key: &'a [u8],
    /// What was stored along.
    pub payload: &'a [u8],
}

/// A scan over a range. It takes no snapshot; whoever runs it holds one while it lasts, which keeps the blocks it
/// will go to from being used for something else.
pub struct BTreeScan {
    tree: Arc<BTree>,
    range: KeyRange,
    /// Entries of one leaf, in the order in which they are handed out.
    batch: Batch,
    /// The entry handed out last is before this one.
    at: usize,
    state: State,
    /// In place of [`BATCH_ENTRIES`], for the next batch only.
    next_batch_entries: usize,
    /// How many entries without a row are passed before the next look for dead ones.
    unjudged: usize,
    /// Looks in a row that found too few.
    vain_looks: u32,
    /// The head of the last long keys since the scan began to go forward.
    last_head: Vec<u8>,
    /// The right links that it has followed since then.
    steps: LinkSteps,
    ahead: ReadAhead,
}

enum State {
    /// Before the range (forward) and behind it (backward) at once: nothing has been handed out yet.
    Fresh,
    /// The batch is from going this way; this is where it goes on.
    Going(Next),
    /// Between entries: behind (forward) or before (backward) this key and place.
    At(Vec<u8>),
    /// Everything has been handed out this way.
    End(Direction),
}

enum Next {
    /// This block, if any.
    Forward(BlockNo),
    /// Forward from this key and place, in the middle of a leaf.
    From(Vec<u8>),
    /// Before this bound, if any.
    Backward(Option<Vec<u8>>),
    /// With the long keys that have this head.
    Long(Vec<u8>, Direction),
}

impl Next {
    fn direction(&self) -> Direction {
        match self {
            Next::Forward(_) | Next::From(_) => Direction::Forward,
            Next::Backward(_) => Direction::Backward,
            Next::Long(_, direction) => *direction,
        }
    }
}

impl BTreeScan {
    /// A scan over `range`, before its first and behind its last entry.
    pub fn new(tree: Arc<BTree>, range: KeyRange) -> Self {
        Self {
            tree,
            range,
            batch: Batch::default(),
            at: 0,
            state: State::Fresh,
            next_batch_entries: BATCH_ENTRIES,
            unjudged: 0,
            vain_looks: 0,
            last_head: Vec::new(),
            steps: LinkSteps::default(),
            ahead: ReadAhead::default(),
        }
    }

    /// A number that changes whenever entries of another leaf, or of the same one at another time, are handed out.
    pub fn leaf_read(&self) -> u64 {
        self.batch.fills
    }

    /// Starts over with another range, keeping the allocations: for the inner side of a join.
    pub fn rescan(&mut self, mut range: KeyRange) {
        self.rescan_swapping(&mut range);
    }

    /// The same, leaving the old range to the caller for its memory.
    #[inline]
    pub fn rescan_swapping(&mut self, range: &mut KeyRange) {
        std::mem::swap(&mut self.range, range);
        self.batch.clear();
        (self.state, self.ahead) = (State::Fresh, ReadAhead::default());
    }

    /// Before a range's first entry. A scan that omits keys gives only [`BTreeScan::tids`]: it cannot skip, mark or turn round.
    #[inline]
    pub fn omit_keys(&mut self, omits: bool) {
        self.batch.omits_keys = omits;
    }

    /// Copies only about so many entries at first. Whoever wants more pays for another descent.
    #[inline]
    pub fn expect_few(&mut self, entries: usize) {
        self.next_batch_entries = entries.clamp(1, BATCH_ENTRIES);
    }

    /// Forgets what it has learnt of dead rows, and frees buffers of more than `kept_bytes`. A rescan has to follow.
    #[inline]
    pub fn reset(&mut self, kept_bytes: usize) {
        (self.unjudged, self.vain_looks) = (0, 0);
        if self.batch.held_bytes() + self.range.held_bytes() > kept_bytes {
            *self = Self::new(self.tree.clone(), KeyRange::all());
        }
    }

    /// The next entry in this direction, or nothing at the end; then the other direction starts from that end.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    #[inline]
    pub fn next(&mut self, direction: Direction) -> PgResult<Option<IndexEntry<'_>>> {
        Ok(if self.advance(direction)? { Some(self.entry()) } else { None })
    }

    /// Goes to the next entry in this direction; false at the end.
    ///
    /// # Errors
    /// As [`BTreeScan::next`].
    #[inline]
    pub fn advance(&mut self, direction: Direction) -> PgResult<bool> {
        let goes_on = matches!(&self.state, State::Going(next) if next.direction() == direction);
        let in_batch = goes_on && self.at < self.batch.tids.len();
        if !in_batch && !self.load(direction)? {
            return Ok(false);
        }
        self.at += 1;
        Ok(true)
    }

    /// In a forward scan of one key: goes to the next entry at or behind a place. If that is not on this leaf, it is
    /// looked for from the root, so that the leaves in between are not read.
    pub(crate) fn skip_to(&mut self, key: &[u8], from: Tid) -> PgResult<Option<Tid>> {
        let last = self.batch.tids.last().copied();
        let goes_on = matches!(&self.state, State::Going(next) if !matches!(next, Next::Forward(NONE)));
        if goes_on && last.is_some_and(|last| last < from) {
            full_key(key, from, self.range.low.get_or_insert_default());
            self.state = State::Fresh;
        }
        while let Some(entry) = self.next(Direction::Forward)? {
            if entry.tid >= from {
                return Ok(Some(entry.tid));
            }
        }
        Ok(None)
    }

    /// The entry that [`BTreeScan::advance`] went to.
    ///
    /// # Panics
    /// When it has not, or there was none.
    #[inline]
    pub fn entry(&self) -> IndexEntry<'_> {
        self.batch.entry(self.at - 1)
    }

    /// The places of the current entry and of those that follow it in its batch.
    #[inline]
    pub fn tids(&self) -> &[Tid] {
        &self.batch.tids[self.at - 1..]
    }

    /// Advances by so many of those.
    #[inline]
    pub fn pass(&mut self, entries: usize) {
        self.at += entries;
    }

    /// The table's blocks that the rest of the current leaf's entries point to, up to one that fails `filter`.
    pub fn next_blocks(&self, filter: &[ColumnFilter]) -> impl Iterator<Item = BlockNo> {
        let passes = move |at: &usize| {
            filter.is_empty() || skip::mismatch(filter, self.batch.entry(*at).key, true).is_none()
        };
        (self.at..self.batch.tids.len()).take_while(passes).map(|at| self.batch.tids[at].block)
    }

    /// The reader sees no row for the current entry. Such entries are removed, some at a time, if their rows are dead, so that
    /// the next scan need not step over them: the head of a queue would otherwise get slower until the next vacuum.
    ///
    /// # Errors
    /// As [`BTreeScan::next`].
    pub fn row_missing(&mut self, heap: &Heap) -> PgResult<()> {
        self.earlier_row_missing(heap, 0)
    }

    /// The same for an entry that was [passed](BTreeScan::pass), so many before the current one.
    ///
    /// # Errors
    /// As [`BTreeScan::next`].
    pub fn earlier_row_missing(&mut self, heap: &Heap, before: usize) -> PgResult<()> {
        if self.unjudged > 0 {
            self.unjudged -= 1;
            return Ok(());
        }
        let (batch, at) = (&mut self.batch, self.at - 1 - before);
        batch.missing.push(batch.tids[at]);
        let is_last = matches!(self.state, State::Going(Next::Forward(NONE) | Next::Backward(None)));
        let is_whole_leaf = batch.judged + batch.missing.len() == batch.tids.len() && !is_last;
        // The reader may stop at any entry, so this cannot wait for the leaf's end. Doubling keeps the records few.
        if batch.missing.len() >= batch.judged.max(WORTH_JUDGING) || is_whole_leaf {
            let rows = std::mem::take(&mut batch.missing);
            batch.judged += rows.len();
            let entry = batch.entry(at.min(batch.spans.len() - 1));
            let stored = [head_of(entry.key), &tid_bytes(entry.tid)].concat();
            if self.tree.delete_dead(heap, &stored, rows, batch.cycle)? {
                self.vain_looks = 0;
            } else {
                self.vain_looks = (self.vain_looks + 1).min(8);
                self.unjudged = WORTH_JUDGING << (2 * self.vain_looks);
            }
        }
        Ok(())
    }

    /// Remembers where the scan is, for [`BTreeScan::restore`].
    pub fn mark(&self) -> ScanMark {
        ScanMark(match &self.state {
            State::Going(_) if self.at > 0 => Some(self.batch.full_key(self.at - 1)),
            State::At(key) => Some(key.clone()),
            _ => None,
        })
    }

    /// Goes back to where the scan was when the mark was made: the next entry forward is the one behind the marked one.
    pub fn restore(&mut self, mark: &ScanMark) {
        self.state = mark.0.clone().map_or(State::Fresh, State::At);
        self.batch.clear();
    }

    /// Fills the batch with the next entries in this direction; false when there are none.
    fn load(&mut self, direction: Direction) -> PgResult<bool> {
        if self.range.is_empty {
            return Ok(false);
        }
        match (&self.state, direction) {
            (State::End(ended), _) if *ended == direction => return Ok(false),
            (State::Going(Next::Forward(NONE)), Direction::Forward)
            | (State::Going(Next::Backward(None)), Direction::Backward) => {
                self.batch.clear();
                (self.state, self.at) = (State::End(direction), 0);
                return Ok(false);
            }
            _ => {}
        }
        let mut next = self.start(direction)?;
        loop {
            self.at = 0;
            if !self.batch.tids.is_empty() {
                self.state = State::Going(next);
                return Ok(true);
            }
            next = match next {
                Next::Forward(block) if block != NONE => {
                    let found = self.tree.step_right(block, &mut self.steps)?;
                    if let window @ 1.. = self.ahead.step(self.tree.pool()) {
                        let high = Node::new(&found.pin.read())?.high().map(<[u8]>::to_vec);
                        high.inspect(|high| self.read_ahead(high, direction, window));
                    }
                    self.load_forward(found, None)?
                }
                Next::From(from) => self.load_forward(self.tree.find(&from, 0)?, Some(&from))?,
                Next::Backward(Some(bound)) => {
                    if let window @ 1.. = self.ahead.step(self.tree.pool()) {
                        // The first is the leaf that was just read.
                        self.read_ahead(&bound, direction, window + 1);
                    }
                    self.load_backward(Some(&bound))?
                }
                Next::Long(head, _) => self.load_long(&head, direction, None)?,
                Next::Forward(_) | Next::Backward(None) => {
                    self.state = State::End(direction);
                    return Ok(false);
                }
            };
        }
    }

    #[cold]
    fn read_ahead(&mut self, key: &[u8], direction: Direction, window: usize) {
        let leaves = self.tree.leaves_from(key, &self.range, direction);
        self.ahead.end_window_after(
            leaves.len() - usize::from(direction == Direction::Backward && !leaves.is_empty()),
        );
        self.tree.space.read_ahead(&self.tree.main, leaves.into_iter().take(window), Access::Normal);
    }

    /// The first leaf to look at from where the scan is.
    fn start(&mut self, direction: Direction) -> PgResult<Next> {
        let state = std::mem::replace(&mut self.state, State::Fresh);
        let position = match state {
            State::Going(next) if next.direction() == direction => {
                self.batch.clear();
                return Ok(next);
            }
            State::Going(_) if self.at > 0 => Some(self.batch.full_key(self.at - 1)),
            State::At(key) => Some(key),
            State::Going(_) | State::Fresh | State::End(_) => None,
        };
        self.last_head.clear();
        self.steps = LinkSteps::default();
        match (direction, position) {
            (_, Some(long)) if long.len() > MAX_ENTRY_BYTES => {
                self.load_long(head_of(&long), direction, Some(&long))
            }
            (Direction::Forward, Some(mut after)) => {
                // The least bytes above the entry.
                after.push(0);
                self.load_forward(self.tree.find(&after, 0)?, Some(&after))
            }
            (Direction::Forward, None) => {
                let found = self.tree.find(self.range.low.as_deref().unwrap_or(&[]), 0)?;
                self.load_forward(found, None)
            }
            (Direction::Backward, Some(before)) => self.load_backward(Some(&before)),
            (Direction::Backward, None) => {
                let high = self.range.high.clone();
                self.load_backward(high.as_deref().or(Some(AUXILIARY)))
            }
        }
    }

    /// Copies what a leaf has in the range, at or above `from` if given.
    fn load_forward(&mut self, mut found: Found, from: Option<&[u8]>) -> PgResult<Next> {
        self.batch.clear();
        self.batch.cycle = self.tree.vacuum_cycle();
        let mut page = found.pin.read();
        // The leaf may have been split since it was found, and entries below `from` moved right.
        while Node::new(&page)?.is_left_of(from.unwrap_or(&[])) {
            let block = right_of(Node::new(&page)?, &page)?;
            drop(page);
            found = self.tree.step_right(block, &mut self.steps)?;
            page = found.pin.read();
        }
        let node = Node::new(&page)?;
        let low = from.or(self.range.low.as_deref()).unwrap_or(&[]);
        // Nothing further right is in the range if what is there starts above it.
        let high = Some(self.range.end()).filter(|end| node.high().is_none_or(|bound| !is_below(bound, end)));
        let first = node.seek(low);
        let end = high.map_or(node.end(), |high| node.lower_bound_from(first, high));
        let max_entries = std::mem::replace(&mut self.next_batch_entries, BATCH_ENTRIES);
        let stop = self.batch.fill(node, first..end, (low, high), Direction::Forward, max_entries);
        Ok(match stop.map(|slot| node.leaf_key(slot)) {
            Some(full) if full.len() > MAX_ENTRY_BYTES => {
                Next::Long(full[..HEAD_BYTES].to_vec(), Direction::Forward)
            }
            Some(full) => Next::From(full.to_vec()),
            None => Next::Forward(if high.is_some() { NONE } else { node.right() }),
        })
    }

    /// Copies what the leaf with the last entry below `before` has in the range, last first.
    fn load_backward(&mut self, before: Option<&[u8]>) -> PgResult<Next> {
        self.batch.clear();
        self.batch.cycle = self.tree.vacuum_cycle();
        let (mut found, mut bound) = self.tree.find_before(before)?;
        let mut page = found.pin.read();
        // Between finding the leaf and latching it again it may have been split, and what is wanted moved
        // right, or it may have been deleted: then it is looked for anew.
        while Node::new(&page)?.is_passed_by(before) {
            drop(page);
            (found, bound) = self.tree.find_before(before)?;
            page = found.pin.read();
        }
        let node = Node::new(&page)?;
        let low = self.range.low.as_deref();
        let end = match before {
            Some(before) => node.lower_bound(before),
            None => node.end(),
        };
        let first = low.map_or(FIRST, |low| node.seek(low));
        let max_entries = std::mem::replace(&mut self.next_batch_entries, BATCH_ENTRIES);
        let bounds = (low.unwrap_or(&[]), before);
        if let Some(slot) =
            self.batch.fill(node, (first..end).rev(), bounds, Direction::Backward, max_entries)
        {
            return Ok(match node.leaf_key(slot) {
                full if full.len() > MAX_ENTRY_BYTES => {
                    Next::Long(full[..HEAD_BYTES].to_vec(), Direction::Backward)
                }
                _ => Next::Backward(Some(node.leaf_key(slot + 1).to_vec())),
            });
        }
        if first > FIRST {
            return Ok(Next::Backward(None));
        }
        let ends = low.is_some_and(|low| bound.as_deref().is_none_or(|bound| bound <= low));
        Ok(Next::Backward(if ends { None } else { bound }))
    }
}

/// A place in a scan; see [`BTreeScan::mark`].
#[derive(Clone, Debug)]
pub struct ScanMark(Option<Vec<u8>>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_stand_for_all_that_begins_so() {
        let within = |range: &KeyRange, key: &[u8]| {
            !range.is_empty()
                && range.low.as_deref().is_none_or(|low| key >= low)
                && range.high.as_deref().is_none_or(|high| key < high)
        };
        let keys: [&[u8]; 7] = [b"a", b"ab", b"ab\xff", b"ab\xff\xff1", b"ac", b"\xff", b"\xff\xff"];
        let bounds: [&[u8]; 5] = [b"a", b"ab", b"ab\xff", b"\xff", b"b"];
        for bound in bounds {
            for key in keys {
                let (begins, less) = (key.starts_with(bound), key < bound);
                let check = |low, high, expect: bool| {
                    let range = KeyRange::new(low, high);
                    assert_eq!(within(&range, key), expect, "{key:?} in {range:?}");
                };
                check(Bound::Included(bound), Bound::Unbounded, !less);
                check(Bound::Excluded(bound), Bound::Unbounded, !less && !begins);
                check(Bound::Unbounded, Bound::Included(bound), less || begins);
                check(Bound::Unbounded, Bound::Excluded(bound), less);
                assert_eq!(within(&KeyRange::prefix(bound), key), begins);
            }
        }
    }
}
