//! The space of a page file, in extents: each is filled from its start, and free again when no blob in it is needed.
//!
//! None of this is stored. It follows from a walk of the index.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use redoubt_io::IO_ALIGNMENT;

use super::blob::{BlobRef, Encoding};

/// Free extents that new pages leave to the index and the cleaner, so that a full disk can be emptied.
pub(super) const SPARE_EXTENTS: usize = 8;
/// The most extents that are taken from the file system, or given back, in one call.
const MAX_RUN_EXTENTS: usize = 64;

/// Blobs of a kind live about equally long, so each kind fills extents of its own.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stream {
    Images,
    Deltas,
    Index,
}

#[derive(Clone, Copy, Default)]
struct Extent {
    /// Of blobs that are current, staged, or still visible to a reader.
    live_bytes: u32,
    has_slots: bool,
    /// The cleaner is emptying it.
    is_victim: bool,
}

/// Extent 0 begins with the superblocks, and is never free.
#[derive(Default)]
pub(super) struct Extents {
    pub extent_bytes: u64,
    all: Vec<Extent>,
    /// Empty, and with space on the disk.
    free: BTreeSet<usize>,
    /// Empty, and given back to the file system.
    holes: BTreeSet<usize>,
    /// Free when the store opened, and so perhaps holes.
    pub doubtful: BTreeSet<usize>,
    /// Per stream, the extent that is being filled and the bytes taken of it.
    open: [Option<(usize, u64)>; 3],
    /// The oldest first: a switch, and the blobs it made superfluous. They belong to readers that began before it.
    retired: VecDeque<(u64, Vec<BlobRef>)>,
    pub live_bytes: u64,
    /// The part of that in slots of version 1.
    pub slot_bytes: u64,
}

impl Extents {
    /// Nothing is free before [`Self::free_unmarked`].
    pub fn new(extent_bytes: u64, file_bytes: u64) -> Self {
        let all = vec![Extent::default(); file_bytes.div_ceil(extent_bytes).max(1) as usize];
        Self { extent_bytes, all, ..Self::default() }
    }

    pub fn free_unmarked(&mut self) {
        (0..self.all.len()).for_each(|extent| self.free_if_empty(extent));
        self.doubtful = self.free.clone();
    }

    /// An extent that may be a hole, and is in use or among those taken next. The lowest are taken first.
    pub fn next_doubtful(&self) -> Option<usize> {
        let is_near = |extent: &usize| self.free.range(..extent).nth(2 * SPARE_EXTENTS).is_none();
        self.doubtful.first().copied().filter(|extent| !self.free.contains(extent) || is_near(extent))
    }

    pub fn file_bytes(&self) -> u64 {
        self.all.len() as u64 * self.extent_bytes
    }

    pub fn free_count(&self) -> usize {
        self.free.len()
    }

    /// Bytes that only the cleaner can free, at least.
    pub fn garbage_bytes(&self) -> u64 {
        let closed = self.used_count().saturating_sub(1 + self.open.len());
        (closed as u64 * self.extent_bytes).saturating_sub(self.live_bytes)
    }

    /// Counts a blob, which lies within the file, as live.
    pub fn mark(&mut self, blob: BlobRef) {
        let is_slot = blob.encoding == Encoding::Slot;
        for (extent, bytes) in self.parts(blob) {
            self.all[extent].live_bytes += bytes;
            self.all[extent].has_slots |= is_slot;
        }
        self.live_bytes += u64::from(blob.len);
        self.slot_bytes += u64::from(blob.len) * u64::from(is_slot);
    }

    /// Frees blobs that nobody can look at.
    pub fn release(&mut self, blobs: impl IntoIterator<Item = BlobRef>) {
        for blob in blobs {
            for (extent, bytes) in self.parts(blob) {
                let live_bytes = &mut self.all[extent].live_bytes;
                *live_bytes = live_bytes.checked_sub(bytes).expect("a blob is freed once");
                self.free_if_empty(extent);
            }
            self.live_bytes -= u64::from(blob.len);
            self.slot_bytes -= u64::from(blob.len) * u64::from(blob.encoding == Encoding::Slot);
        }
    }

    pub fn retire(&mut self, sequence: u64, blobs: Vec<BlobRef>) {
        self.retired.push_back((sequence, blobs));
    }

    /// Frees what the switches up to `sequence` have retired.
    pub fn release_retired(&mut self, sequence: u64) {
        while self.retired.front().is_some_and(|(switch, _)| *switch <= sequence) {
            let (_, blobs) = self.retired.pop_front().expect("the queue has a front");
            self.release(blobs);
        }
    }

    /// Goes on to the next block of the device: no write touches one that holds something durable.
    pub fn align(&mut self, stream: Stream) {
        if let Some((_, taken)) = &mut self.open[stream as usize] {
            *taken = taken.next_multiple_of(IO_ALIGNMENT as u64);
        }
    }

    /// The offset of the stream's next blob, unless fewer than `spare` extents would stay free.
    pub fn take(&mut self, stream: Stream, len: u64, spare: usize) -> Option<u64> {
        let open = self.open[stream as usize];
        let (extent, taken) = match open.filter(|(_, taken)| taken + len <= self.extent_bytes) {
            Some(open) => open,
            None => {
                self.open[stream as usize] = None;
                open.into_iter().for_each(|(full, _)| self.free_if_empty(full));
                if self.free.len() <= spare {
                    return None;
                }
                (self.free.pop_first()?, 0)
            }
        };
        self.open[stream as usize] = Some((extent, taken + len));
        Some(extent as u64 * self.extent_bytes + taken)
    }

    /// How many extents are taken from the file system at a time.
    pub fn growth(&self) -> usize {
        (self.used_count() / 8).clamp(4, MAX_RUN_EXTENTS)
    }

    /// Up to `most` extents to ask the file system for: the first hole, or more at the end.
    pub fn next_to_allocate(&self, most: usize) -> Range<usize> {
        let Some(&first) = self.holes.first() else { return self.all.len()..self.all.len() + most };
        first..first + (first..first + most).take_while(|extent| self.holes.contains(extent)).count()
    }

    pub fn note_allocated(&mut self, run: Range<usize>) {
        self.all.resize(self.all.len().max(run.end), Extent::default());
        for extent in run {
            self.holes.remove(&extent);
            self.free.insert(extent);
        }
    }

    /// Free extents beyond those that will soon be wanted again.
    pub fn surplus(&self) -> usize {
        self.free.len().saturating_sub(SPARE_EXTENTS + 2 * self.growth())
    }

    /// The last run of surplus extents, which count as a hole from now on.
    pub fn take_surplus(&mut self) -> Option<Range<usize>> {
        let (end, most) = (self.free.last()? + 1, self.surplus().min(MAX_RUN_EXTENTS));
        let start = (0..end).rev().take(most).take_while(|extent| self.free.contains(extent)).last()?;
        for extent in self.free.split_off(&start) {
            self.doubtful.remove(&extent);
            self.holes.insert(extent);
        }
        Some(start..end)
    }

    pub fn forget_victims(&mut self) {
        self.all.iter_mut().for_each(|extent| extent.is_victim = false);
    }

    /// Chooses the emptiest extents, with up to `budget_bytes` to move. Returns the bytes to move.
    pub fn choose_victims(&mut self, budget_bytes: u64) -> u64 {
        self.forget_victims();
        let is_worthwhile = |(at, extent): &(usize, &Extent)| {
            let is_sparse = (1..self.extent_bytes / 4 * 3).contains(&extent.live_bytes.into());
            (is_sparse || extent.has_slots) && !self.is_open(*at)
        };
        let worthwhile = self.all.iter().enumerate().filter(is_worthwhile);
        let mut candidates: Vec<_> = worthwhile.map(|(at, extent)| (extent.live_bytes, at)).collect();
        candidates.sort_unstable();
        let mut moving_bytes = 0;
        for (live_bytes, at) in candidates {
            if moving_bytes + u64::from(live_bytes) > budget_bytes {
                break;
            }
            moving_bytes += u64::from(live_bytes);
            self.all[at].is_victim = true;
        }
        moving_bytes
    }

    pub fn is_in_victim(&self, blob: BlobRef) -> bool {
        self.parts(blob).any(|(extent, _)| self.all[extent].is_victim)
    }

    fn used_count(&self) -> usize {
        self.all.len() - self.free.len() - self.holes.len()
    }

    fn is_open(&self, extent: usize) -> bool {
        self.open.iter().flatten().any(|(open, _)| *open == extent)
    }

    fn free_if_empty(&mut self, extent: usize) {
        if self.all[extent].live_bytes == 0 && !self.is_open(extent) {
            self.all[extent] = Extent::default();
            self.free.extend(Some(extent).filter(|extent| *extent > 0));
        }
    }

    /// The extents of a blob, with its bytes in each. An encrypted slot may lie in two.
    fn parts(&self, blob: BlobRef) -> impl Iterator<Item = (usize, u32)> + use<> {
        let size = self.extent_bytes;
        let bytes = move |at: u64| blob.end().min((at + 1) * size) - blob.offset.max(at * size);
        (blob.offset / size..blob.end().div_ceil(size)).map(move |at| (at as usize, bytes(at) as u32))
    }
}
