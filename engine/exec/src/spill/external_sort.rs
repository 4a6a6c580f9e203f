//! External merge sort. Runs are sorted in memory, then merged until one merge remains, which is done as rows are
//! fetched.
//!
//! Knuth, volume 3, 5.4.1 (balanced merging), as in PostgreSQL's tuplesort.c since version 15.

use super::binary_heap;
use super::block_file::{BLOCK_BYTES, BlockFile, RecordStream, StreamCursor};
use super::work::{Reservation, WorkLimits};
use crate::quicksort;
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use std::cmp::Ordering;

/// The minimum and maximum number of runs merged at a time.
const MERGE_FAN_IN_LIMITS: (usize, usize) = (6, 500);

/// An item that can be sorted externally, which requires serialising it to a temporary file.
pub trait Sortable: Sized {
    /// The state that an item's serialisation and deserialisation share, such as its record descriptors.
    type Format: Default;

    /// Appends the serialised item to `out`.
    ///
    /// # Errors
    /// Fails if one of the item's values cannot be encoded.
    fn write(&self, format: &mut Self::Format, out: &mut Vec<u8>) -> PgResult<()>;

    /// Deserialises an item.
    ///
    /// # Errors
    /// `XX001` for bytes that `write` did not produce.
    fn read(format: &Self::Format, bytes: &[u8]) -> PgResult<Self>;

    /// Returns the memory used, in bytes.
    fn memory_bytes(&self) -> usize;
}

/// An external sort. Add items with [`push`](ExternalSort::push), call [`finish`](ExternalSort::finish), then read them
/// in order with [`next`](ExternalSort::next).
pub struct ExternalSort<T: Sortable> {
    work_limits: WorkLimits,
    limit_bytes: usize,
    reservation: Reservation,
    items: Vec<T>,
    format: T::Format,
    file: Option<BlockFile>,
    runs: Vec<RecordStream>,
    merge: Option<RunMerge<T>>,
    /// The index of the next in-memory item to return.
    next_item_index: usize,
    peak_bytes: usize,
    scratch: Vec<u8>,
    run_sorter: Option<RunSorter<T>>,
}

type RunSorter<T> = Box<dyn Fn(&mut [T]) -> PgResult<()> + Send + Sync>;

/// The state of a merge of sorted runs.
struct RunMerge<T> {
    cursors: Vec<StreamCursor>,
    /// A min-heap of the first remaining item of each run.
    run_heads: Vec<SortedRunHead<T>>,
    /// Whether the smallest item of the merge has already been returned, so that it must be replaced by the next item
    /// of its run before the next read.
    is_smallest_item_returned: bool,
}

struct SortedRunHead<T> {
    item: T,
    run_index: usize,
}

impl<T: Sortable> ExternalSort<T> {
    /// Creates an empty sort that may use `limit_bytes` of memory.
    pub fn new(work: &WorkLimits, limit_bytes: usize) -> Self {
        ExternalSort {
            work_limits: work.clone(),
            limit_bytes,
            reservation: work.new_reservation(),
            items: Vec::new(),
            format: T::Format::default(),
            file: None,
            runs: Vec::new(),
            merge: None,
            next_item_index: 0,
            peak_bytes: 0,
            scratch: Vec::new(),
            run_sorter: None,
        }
    }

    /// Like [`ExternalSort::new`], for a sort whose limit is `maintenance_work_mem`. It does not count against the
    /// session's limit.
    pub fn for_maintenance(work: &WorkLimits, limit_bytes: usize) -> Self {
        ExternalSort { reservation: work.new_exempt_reservation(), ..Self::new(work, limit_bytes) }
    }

    /// Sets a custom function for sorting runs in memory. It must agree with the comparison function, and no two items
    /// may be equal.
    pub fn set_run_sorter(&mut self, sorter: RunSorter<T>) {
        self.run_sorter = Some(sorter);
    }

    /// Adds an item.
    ///
    /// # Errors
    /// Any error from `compare`; `53400`, `53100` and other file system errors.
    #[inline]
    pub fn push(&mut self, item: T, compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<()> {
        self.reservation.add(item.memory_bytes() + size_of::<T>())?;
        self.items.push(item);
        if self.reservation.bytes() > self.reservation.spill_threshold_bytes(self.limit_bytes)
            && self.items.len() > 1
        {
            self.write_run(compare)?;
        }
        Ok(())
    }

    /// Ends the input and sorts the items.
    ///
    /// # Errors
    /// The same as [`ExternalSort::push`].
    pub fn finish(&mut self, compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<()> {
        self.peak_bytes = self.peak_bytes.max(self.reservation.bytes());
        if self.runs.is_empty() {
            return self.sort_run(compare);
        }
        if !self.items.is_empty() {
            self.write_run(compare)?;
        }
        self.items = Vec::new();
        self.reservation.report_and_check_limit()?;
        let merge_bytes = self.reservation.spill_threshold_bytes(self.limit_bytes);
        let order = (merge_bytes / (2 * BLOCK_BYTES)).clamp(MERGE_FAN_IN_LIMITS.0, MERGE_FAN_IN_LIMITS.1);
        while self.runs.len() > order {
            self.merge_pass(order, compare)?;
        }
        self.rewind(compare)
    }

    /// Returns the next item in sort order.
    ///
    /// # Errors
    /// Fails if `compare` fails or the temporary file cannot be read.
    #[inline]
    pub fn next(&mut self, compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<Option<&T>> {
        let Some(merge) = &mut self.merge else {
            self.next_item_index += 1;
            return Ok(self.items.get(self.next_item_index - 1));
        };
        let file = self.file.as_mut().expect("runs are in a file");
        if merge.is_smallest_item_returned {
            merge.advance_top_run(&self.format, file, &self.runs, false, compare)?;
        }
        merge.is_smallest_item_returned = true;
        Ok(merge.run_heads.first().map(|head| &head.item))
    }

    /// Restarts reading from the first item.
    ///
    /// # Errors
    /// The same as [`ExternalSort::next`].
    pub fn rewind(&mut self, compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<()> {
        self.next_item_index = 0;
        if let Some(file) = &mut self.file {
            let merge = RunMerge::start(&self.format, file, &self.runs, false, compare)?;
            self.reservation.set_bytes(self.runs.len() * 2 * BLOCK_BYTES)?;
            self.merge = Some(merge);
        }
        Ok(())
    }

    /// Returns the disk space used in KiB, if the sort has spilled.
    pub fn disk_kib(&self) -> Option<u64> {
        self.file.as_ref().map(BlockFile::disk_kib)
    }

    /// Returns the peak memory use, in KiB.
    pub fn memory_kib(&self) -> u64 {
        (self.peak_bytes.max(self.reservation.bytes()) as u64).div_ceil(1024)
    }

    fn sort_run(&mut self, compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<()> {
        match &self.run_sorter {
            Some(sorter) => sorter(&mut self.items),
            None => quicksort::sort(&mut self.items, compare),
        }
    }

    #[inline(never)]
    fn write_run(&mut self, compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<()> {
        self.peak_bytes = self.peak_bytes.max(self.reservation.bytes());
        self.sort_run(compare)?;
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(BlockFile::new(&self.work_limits)?),
        };
        let mut run = RecordStream::default();
        for item in self.items.drain(..) {
            interrupts::check_periodically()?;
            self.scratch.clear();
            item.write(&mut self.format, &mut self.scratch)?;
            run.append_record(file, &self.scratch)?;
        }
        run.flush_tail(file)?;
        self.runs.push(run);
        self.reservation.set_bytes(0)
    }

    /// Merges all runs, `fan_in` at a time.
    fn merge_pass(
        &mut self,
        fan_in: usize,
        compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
    ) -> PgResult<()> {
        let file = self.file.as_mut().expect("runs are in a file");
        let mut merged = Vec::new();
        let mut rest = std::mem::take(&mut self.runs);
        while !rest.is_empty() {
            let after = rest.split_off(fan_in.min(rest.len()));
            let mut out = RecordStream::default();
            let mut merge = RunMerge::start(&self.format, file, &rest, true, compare)?;
            while let Some(head) = merge.run_heads.first() {
                interrupts::check_periodically()?;
                self.scratch.clear();
                head.item.write(&mut self.format, &mut self.scratch)?;
                out.append_record(file, &self.scratch)?;
                merge.advance_top_run(&self.format, file, &rest, true, compare)?;
            }
            out.flush_tail(file)?;
            merged.push(out);
            rest = after;
        }
        self.runs = merged;
        Ok(())
    }
}

impl<T: Sortable> RunMerge<T> {
    fn start(
        format: &T::Format,
        file: &mut BlockFile,
        runs: &[RecordStream],
        consume: bool,
        compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
    ) -> PgResult<Self> {
        let mut merge = RunMerge {
            cursors: runs.iter().map(|_| StreamCursor::default()).collect(),
            run_heads: Vec::with_capacity(runs.len()),
            is_smallest_item_returned: false,
        };
        for (run, stream) in runs.iter().enumerate() {
            if let Some(bytes) = merge.cursors[run].next(file, stream, consume)? {
                let head = SortedRunHead { item: T::read(format, bytes)?, run_index: run };
                binary_heap::insert(&mut merge.run_heads, head, &mut head_comparator(compare))?;
            }
        }
        Ok(merge)
    }

    /// Replaces the item at the top of the merge heap with the next item of the same sorted run.
    #[inline(never)]
    fn advance_top_run(
        &mut self,
        format: &T::Format,
        file: &mut BlockFile,
        runs: &[RecordStream],
        consume: bool,
        compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
    ) -> PgResult<()> {
        let Some(top) = self.run_heads.first_mut() else { return Ok(()) };
        match self.cursors[top.run_index].next(file, &runs[top.run_index], consume)? {
            Some(bytes) => {
                top.item = T::read(format, bytes)?;
                binary_heap::sift_down(&mut self.run_heads, &mut head_comparator(compare))
            }
            None => binary_heap::pop(&mut self.run_heads, &mut head_comparator(compare)).map(drop),
        }
    }
}

/// Orders the first remaining items of the runs being merged. Among equal items, the one from the earlier run comes
/// first.
fn head_comparator<T>(
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> impl FnMut(&SortedRunHead<T>, &SortedRunHead<T>) -> PgResult<Ordering> {
    move |a, b| Ok(compare(&a.item, &b.item)?.then(a.run_index.cmp(&b.run_index)))
}

/// The N items that sort first, kept in a heap whose top is the one that sorts last. All other items are discarded.
pub(crate) struct TopNHeap<T> {
    heap: Vec<T>,
}

impl<T: Sortable> TopNHeap<T> {
    /// Builds a heap of the first `count` items from a sort, which must have at least that many in memory.
    pub(crate) fn from_sort(
        sort: &mut ExternalSort<T>,
        count: usize,
        compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
    ) -> PgResult<Self> {
        let mut top = TopNHeap { heap: Vec::with_capacity(count) };
        for item in std::mem::take(&mut sort.items) {
            quicksort::check_for_interrupts(count)?;
            if top.heap.len() < count {
                binary_heap::insert(&mut top.heap, item, &mut |a, b| Ok(compare(a, b)?.reverse()))?;
            } else {
                top.push(sort, item, compare)?;
            }
        }
        sort.reservation.set_bytes(top.heap.iter().map(|item| item.memory_bytes() + size_of::<T>()).sum())?;
        Ok(top)
    }

    /// Returns the one of the N items that sorts last. A new item is kept only if it sorts before this one.
    pub(crate) fn greatest_kept_item(&self) -> &T {
        &self.heap[0]
    }

    /// Replaces the heap's item that sorts last with `item`, if `item` sorts before it.
    pub(crate) fn push(
        &mut self,
        sort: &mut ExternalSort<T>,
        item: T,
        compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
    ) -> PgResult<()> {
        if compare(&item, &self.heap[0])?.is_ge() {
            return Ok(());
        }
        let grown =
            (sort.reservation.bytes() + item.memory_bytes()).saturating_sub(self.heap[0].memory_bytes());
        sort.reservation.set_bytes(grown)?;
        self.heap[0] = item;
        binary_heap::sift_down(&mut self.heap, &mut |a, b| Ok(compare(a, b)?.reverse()))
    }

    /// Moves the heap's items into `sort` in sorted order, after which `sort` is finished and can be read.
    pub(crate) fn finish(
        mut self,
        sort: &mut ExternalSort<T>,
        compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
    ) -> PgResult<()> {
        let mut backwards = Vec::with_capacity(self.heap.len());
        while let Some(item) = binary_heap::pop(&mut self.heap, &mut |a, b| Ok(compare(a, b)?.reverse()))? {
            backwards.push(item);
            quicksort::check_for_interrupts(self.heap.len())?;
        }
        backwards.reverse();
        sort.items = backwards;
        sort.peak_bytes = sort.peak_bytes.max(sort.reservation.bytes());
        Ok(())
    }
}

impl<T: Sortable> ExternalSort<T> {
    /// Returns the number of items in memory, or `None` once the sort has spilled.
    pub(crate) fn in_memory_item_count(&self) -> Option<usize> {
        self.runs.is_empty().then_some(self.items.len())
    }

    /// Whether the sort is close to its memory limit.
    pub(crate) fn is_full(&self) -> bool {
        self.reservation.bytes() >= self.limit_bytes - self.limit_bytes / 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spill::WorkSpace;

    impl Sortable for u64 {
        type Format = ();

        fn write(&self, (): &mut (), out: &mut Vec<u8>) -> PgResult<()> {
            // Vary the lengths, so that items cross block boundaries at all offsets.
            out.extend(self.to_le_bytes());
            out.resize(8 + (*self % 23) as usize, 7);
            Ok(())
        }

        fn read((): &(), bytes: &[u8]) -> PgResult<Self> {
            assert!(bytes[8..].iter().all(|byte| *byte == 7));
            Ok(u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes")))
        }

        fn memory_bytes(&self) -> usize {
            24
        }
    }

    fn random_numbers(seed: u64, count: usize) -> Vec<u64> {
        let mut state = seed;
        (0..count)
            .map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                state >> 40
            })
            .collect()
    }

    #[test]
    fn external_sort_is_correct_under_any_memory_limit() {
        let directory = std::env::temp_dir().join(format!("redoubt-sort-{}", std::process::id()));
        let space = WorkSpace::new(directory.clone(), 1);
        let work = WorkLimits::with_defaults(&space);
        let compare = &mut |a: &u64, b: &u64| Ok(a.cmp(b));
        for (seed, count, limit) in [
            (1, 0, 100),
            (2, 1, 0),
            (3, 500, 1 << 20),
            (4, 20_000, 40_000),
            (5, 100_000, 30_000),
            (6, 3000, 64),
        ] {
            let mut expected = random_numbers(seed, count);
            let mut sort = ExternalSort::new(&work, limit);
            for number in &expected {
                sort.push(*number, compare).unwrap();
            }
            sort.finish(compare).unwrap();
            expected.sort_unstable();
            for _ in 0..2 {
                for number in &expected {
                    assert_eq!(sort.next(compare).unwrap(), Some(number), "seed {seed}");
                }
                assert_eq!(sort.next(compare).unwrap(), None);
                sort.rewind(compare).unwrap();
            }
            assert_eq!(sort.disk_kib().is_some(), count * 32 > limit && count > 1, "seed {seed}");
            if limit > 10_000 {
                let input = count as u64 * 40;
                assert!(sort.disk_kib().unwrap_or(0) * 1024 < input * 3 / 2 + (1 << 20), "blocks are reused");
            }
        }
        assert_eq!(space.file_bytes(), 0, "files go with their sorts");
        assert_eq!(space.account().used_bytes(), 0);
        let left = std::fs::read_dir(&directory).unwrap().count();
        assert_eq!(left, 0, "files have no names");
        std::fs::remove_dir(&directory).unwrap();
    }

    #[test]
    fn respects_the_temp_file_limit() {
        let directory = std::env::temp_dir().join(format!("redoubt-limit-{}", std::process::id()));
        let space = WorkSpace::new(directory.clone(), 1);
        let work = WorkLimits { temp_file_limit_bytes: Some(100 << 10), ..WorkLimits::with_defaults(&space) };
        let compare = &mut |a: &u64, b: &u64| Ok(a.cmp(b));
        let mut sort = ExternalSort::new(&work, 10_000);
        let error =
            random_numbers(1, 100_000).into_iter().find_map(|number| sort.push(number, compare).err());
        let error = error.expect("more than 100 kB do not fit");
        assert_eq!(error.message(), "temporary file size exceeds temp_file_limit (100kB)");
        drop(sort);
        assert_eq!(space.file_bytes(), 0);
        std::fs::remove_dir(&directory).unwrap();
    }
}
