//! Space management for a page file. Each extent is filled from its start, and becomes free again when none of the
//! blobs (stored byte ranges, such as page images) in it is needed.
//!
//! A start gets the extents' usage from the usage table, or by walking the index (`usage_load.rs`).

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use redoubt_io::IO_ALIGNMENT;

use super::blob::{BlobRef, Encoding};

/// The number of free extents that are reserved for the index and for garbage collection, so that space can still be
/// freed on a full disk.
pub(super) const RESERVED_FREE_EXTENTS: usize = 8;
/// The maximum number of extents allocated from or returned to the file system in one call.
const MAX_EXTENTS_PER_FS_CALL: usize = 64;

/// The kind of a blob (a byte string in the page file). Blobs of one kind have similar lifetimes, so each kind fills
/// its own extents.
#[derive(Clone, Copy, Debug)]
pub(super) enum BlobKind {
    Images,
    Deltas,
    Index,
}

#[derive(Clone, Copy, Default)]
struct Extent {
    /// The total size of the extent's blobs that are current, written but not yet committed, or still visible to a
    /// reader.
    live_bytes: u32,
    /// The part of `live_bytes` that the last commit refers to.
    committed_bytes: u32,
    has_version_1_slots: bool,
    /// Whether garbage collection is emptying this extent.
    is_gc_victim: bool,
}

/// The extent allocator of a page file. Extent 0 starts with the superblocks, and is never free.
#[derive(Default)]
pub(super) struct ExtentAllocator {
    pub extent_bytes: u64,
    extents: Vec<Extent>,
    /// Empty extents whose disk space is allocated.
    free_extents: BTreeSet<usize>,
    /// Empty extents whose disk space has been returned to the file system.
    hole_punched_extents: BTreeSet<usize>,
    /// The page file's extents that were free when the store was opened, and so may have no disk space allocated.
    pub possibly_sparse_extents: BTreeSet<usize>,
    /// The extents below this one may contain blobs that only a dropped index node lists (`dropped_nodes.rs`).
    held_end: usize,
    /// Those of them that would otherwise be free.
    held_extents: BTreeSet<usize>,
    /// For each kind of blob in the page store, the extent that is being filled and the number of bytes used in it.
    open_extents: [Option<(usize, u64)>; 3],
    /// For each commit of the page store, oldest first: its sequence number and the stored blobs that it made obsolete.
    /// Reads that started before the commit may still use those blobs.
    obsolete_blobs: VecDeque<(u64, Vec<BlobRef>)>,
    pub live_bytes: u64,
    /// The part of `live_bytes` that is still in the uncompressed 8 KiB slots of format version 1.
    pub version_1_slot_bytes: u64,
}

impl ExtentAllocator {
    /// Creates the allocator. No extent is free until [`Self::finish_count`] or [`Self::restore_usage`] is called.
    pub fn new(extent_bytes: u64, file_bytes: u64) -> Self {
        let extents = vec![Extent::default(); file_bytes.div_ceil(extent_bytes).max(1) as usize];
        Self { extent_bytes, extents, ..Self::default() }
    }

    /// Takes the blobs marked so far as those of the last commit, and frees the empty extents. The blobs that are staged
    /// or obsolete in `previous`, the allocator that this one replaces, stay live.
    pub fn finish_count(&mut self, previous: Self) {
        self.extents.iter_mut().for_each(|extent| extent.committed_bytes = extent.live_bytes);
        for (extent, old) in self.extents.iter_mut().zip(previous.extents) {
            let uncommitted_bytes = old.live_bytes.saturating_sub(old.committed_bytes);
            extent.live_bytes += uncommitted_bytes;
            self.live_bytes += u64::from(uncommitted_bytes);
        }
        self.obsolete_blobs = previous.obsolete_blobs;
        (0..self.extents.len()).for_each(|extent| self.free_if_empty(extent));
        self.possibly_sparse_extents = self.free_extents.clone();
    }

    /// Enters the stored usage of an extent that has not been used since the store was opened.
    pub fn restore_usage(&mut self, extent: usize, bytes: u32) {
        self.extents[extent] = Extent { live_bytes: bytes, committed_bytes: bytes, ..Extent::default() };
        self.live_bytes += u64::from(bytes);
        self.free_if_empty(extent);
        self.possibly_sparse_extents.extend(self.free_extents.get(&extent));
    }

    /// Returns the bytes of an extent that the last commit refers to, or zero beyond the end of the file.
    pub fn committed_bytes(&self, extent: usize) -> u32 {
        self.extents.get(extent).map_or(0, |extent| extent.committed_bytes)
    }

    pub fn set_committed_bytes(&mut self, extent: usize, bytes: u32) {
        self.extents[extent].committed_bytes = bytes;
    }

    /// Keeps the extents that exist now from becoming free.
    pub fn hold_extents(&mut self) {
        self.held_end = self.extents.len();
    }

    /// Ends the effect of [`Self::hold_extents`]. Returns whether that has freed any extent.
    pub fn release_held_extents(&mut self) -> bool {
        let has_any = !self.held_extents.is_empty();
        self.held_end = 0;
        self.possibly_sparse_extents.extend(&self.held_extents);
        self.free_extents.append(&mut self.held_extents);
        has_any
    }

    /// Returns the next extent of the page file to allocate disk space for: one that may be a hole in the file, and is
    /// in use or will be soon. Extents are used lowest first.
    pub fn next_extent_to_preallocate(&self) -> Option<usize> {
        let is_near =
            |extent: &usize| self.free_extents.range(..extent).nth(2 * RESERVED_FREE_EXTENTS).is_none();
        self.possibly_sparse_extents
            .first()
            .copied()
            .filter(|extent| !self.free_extents.contains(extent) || is_near(extent))
    }

    pub fn file_bytes(&self) -> u64 {
        self.extents.len() as u64 * self.extent_bytes
    }

    pub fn extent_count(&self) -> usize {
        self.extents.len()
    }

    pub fn first_free_extent(&self) -> Option<usize> {
        self.free_extents.first().copied()
    }

    pub fn free_extent_count(&self) -> usize {
        self.free_extents.len()
    }

    /// Returns a lower bound on the bytes that only garbage collection can free.
    pub fn garbage_bytes(&self) -> u64 {
        let closed = self.used_count().saturating_sub(1 + self.open_extents.len());
        (closed as u64 * self.extent_bytes).saturating_sub(self.live_bytes)
    }

    /// Marks a blob as live. It must lie within the file.
    pub fn mark_live(&mut self, blob: BlobRef) {
        let is_slot = blob.encoding == Encoding::Version1Slot;
        for (extent, bytes) in self.extents_of_blob(blob) {
            self.extents[extent].live_bytes += bytes;
            self.extents[extent].has_version_1_slots |= is_slot;
        }
        self.live_bytes += blob.span_bytes();
        self.version_1_slot_bytes += u64::from(blob.len) * u64::from(is_slot);
    }

    /// Frees blobs that no reader can access any more.
    pub fn release(&mut self, blobs: impl IntoIterator<Item = BlobRef>) {
        for blob in blobs {
            for (extent, bytes) in self.extents_of_blob(blob) {
                let live_bytes = &mut self.extents[extent].live_bytes;
                *live_bytes = live_bytes.checked_sub(bytes).expect("a blob is freed once");
                self.free_if_empty(extent);
            }
            self.live_bytes -= blob.span_bytes();
            if blob.encoding == Encoding::Version1Slot {
                self.version_1_slot_bytes = self.version_1_slot_bytes.saturating_sub(blob.len.into());
            }
        }
    }

    pub fn mark_blobs_obsolete(&mut self, sequence: u64, blobs: Vec<BlobRef>) {
        self.obsolete_blobs.push_back((sequence, blobs));
    }

    /// Frees the blobs that were made obsolete by the page store's commits up to number `sequence`.
    pub fn free_obsolete_blobs(&mut self, sequence: u64) {
        while self.obsolete_blobs.front().is_some_and(|(switch, _)| *switch <= sequence) {
            let (_, blobs) = self.obsolete_blobs.pop_front().expect("the queue has a front");
            self.release(blobs);
        }
    }

    /// Advances the write position for one kind of blob to the next device block, so that no write touches a block that
    /// holds durable data.
    pub fn align_write_position(&mut self, stream: BlobKind) {
        if let Some((_, taken)) = &mut self.open_extents[stream as usize] {
            *taken = taken.next_multiple_of(IO_ALIGNMENT as u64);
        }
    }

    /// Allocates `len` bytes for a blob of the given kind and returns their offset, or `None` if fewer than `spare`
    /// extents would stay free.
    pub fn allocate(&mut self, stream: BlobKind, len: u64, spare: usize) -> Option<u64> {
        let open = self.open_extents[stream as usize];
        let (extent, taken) = match open.filter(|(_, taken)| taken + len <= self.extent_bytes) {
            Some(open) => open,
            None => {
                self.open_extents[stream as usize] = None;
                open.into_iter().for_each(|(full, _)| self.free_if_empty(full));
                if self.free_extents.len() <= spare {
                    return None;
                }
                (self.free_extents.pop_first()?, 0)
            }
        };
        self.open_extents[stream as usize] = Some((extent, taken + len));
        Some(extent as u64 * self.extent_bytes + taken)
    }

    /// Returns how many extents to allocate from the file system at a time.
    pub fn extents_per_allocation(&self) -> usize {
        (self.used_count() / 32).clamp(4, MAX_EXTENTS_PER_FS_CALL)
    }

    /// Returns up to `limit` extents to allocate from the file system next: those of the file's first hole, or else new
    /// extents at its end.
    pub fn next_extents_to_allocate(&self, limit: usize) -> Range<usize> {
        let Some(&first) = self.hole_punched_extents.first() else {
            return self.extents.len()..self.extents.len() + limit;
        };
        first
            ..first
                + (first..first + limit)
                    .take_while(|extent| self.hole_punched_extents.contains(extent))
                    .count()
    }

    pub fn mark_allocated(&mut self, run: Range<usize>) {
        self.extents.resize(self.extents.len().max(run.end), Extent::default());
        for extent in run {
            self.hole_punched_extents.remove(&extent);
            self.free_extents.insert(extent);
        }
    }

    /// Returns the number of free extents in the page file, not counting those kept for upcoming writes.
    pub fn surplus_free_extent_count(&self) -> usize {
        self.free_extents.len().saturating_sub(RESERVED_FREE_EXTENTS + 2 * self.extents_per_allocation())
    }

    /// Takes the last run of free extents in the page file, if they will not be needed soon. From now on they are
    /// treated as a hole in the file.
    pub fn take_surplus_extents(&mut self) -> Option<Range<usize>> {
        let (end, most) =
            (self.free_extents.last()? + 1, self.surplus_free_extent_count().min(MAX_EXTENTS_PER_FS_CALL));
        let start =
            (0..end).rev().take(most).take_while(|extent| self.free_extents.contains(extent)).last()?;
        for extent in self.free_extents.split_off(&start) {
            self.possibly_sparse_extents.remove(&extent);
            self.hole_punched_extents.insert(extent);
        }
        Some(start..end)
    }

    pub fn clear_gc_victims(&mut self) {
        self.extents.iter_mut().for_each(|extent| extent.is_gc_victim = false);
    }

    /// Chooses the emptiest extents for garbage collection, with up to `budget_bytes` of live data to move. Returns the
    /// bytes to move.
    pub fn choose_gc_victims(&mut self, budget_bytes: u64) -> u64 {
        self.clear_gc_victims();
        let is_worthwhile = |(at, extent): &(usize, &Extent)| {
            let is_sparse = (1..self.extent_bytes / 4 * 3).contains(&extent.live_bytes.into());
            (is_sparse || extent.has_version_1_slots) && !self.is_extent_open(*at)
        };
        let worthwhile = self.extents.iter().enumerate().filter(is_worthwhile);
        let mut candidates: Vec<_> = worthwhile.map(|(at, extent)| (extent.live_bytes, at)).collect();
        candidates.sort_unstable();
        let mut moving_bytes = 0;
        for (live_bytes, at) in candidates {
            if moving_bytes + u64::from(live_bytes) > budget_bytes {
                break;
            }
            moving_bytes += u64::from(live_bytes);
            self.extents[at].is_gc_victim = true;
        }
        moving_bytes
    }

    pub fn is_in_victim_extent(&self, blob: BlobRef) -> bool {
        blob.end_offset() <= self.file_bytes()
            && self.extents_of_blob(blob).any(|(extent, _)| self.extents[extent].is_gc_victim)
    }

    fn used_count(&self) -> usize {
        self.extents.len()
            - self.free_extents.len()
            - self.hole_punched_extents.len()
            - self.held_extents.len()
    }

    fn is_extent_open(&self, extent: usize) -> bool {
        self.open_extents.iter().flatten().any(|(open, _)| *open == extent)
    }

    fn free_if_empty(&mut self, extent: usize) {
        if self.extents[extent].live_bytes == 0 && !self.is_extent_open(extent) {
            self.extents[extent] = Extent::default();
            let empty = if extent < self.held_end { &mut self.held_extents } else { &mut self.free_extents };
            empty.extend(Some(extent).filter(|extent| *extent > 0));
        }
    }

    /// Returns the extents of the page file that a stored blob occupies, each with the number of the blob's bytes in
    /// it. An encrypted 8 KiB page of format version 1 may span two extents.
    pub fn extents_of_blob(&self, blob: BlobRef) -> impl Iterator<Item = (usize, u32)> + use<> {
        let size = self.extent_bytes;
        let bytes = move |at: u64| blob.end_offset().min((at + 1) * size) - blob.offset.max(at * size);
        (blob.offset / size..blob.end_offset().div_ceil(size)).map(move |at| (at as usize, bytes(at) as u32))
    }
}
