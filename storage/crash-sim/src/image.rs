//! The state of one simulated file: its visible contents, its durable contents, and the unflushed versions in between.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The size of a sector, which a device writes atomically unless the write is torn.
const SECTOR_BYTES: usize = 512;

type Sector = [u8; SECTOR_BYTES];

/// A simulated file. Its current and durable contents are both padded to whole sectors, so the last sector needs no
/// special case.
#[derive(Debug)]
pub(super) struct SimulatedFile {
    name: String,
    len_bytes: u64,
    durable_len_bytes: u64,
    /// The file contents that reads return.
    current_contents: Vec<u8>,
    /// The contents that are guaranteed to be on the medium.
    durable_contents: Vec<u8>,
    /// The successive versions of each unflushed sector, with their times, oldest first.
    unflushed_versions: BTreeMap<usize, Vec<(u64, Box<Sector>)>>,
    /// The lengths that the file has grown to since the last flush, with their times.
    unflushed_lengths: Vec<(u64, u64)>,
    /// The sectors that have been deallocated.
    hole_sectors: BTreeSet<u64>,
}

impl SimulatedFile {
    pub(super) fn new(name: &str, len_bytes: u64) -> Self {
        let blank = vec![0; round_up_to_sectors(len_bytes)];
        Self {
            name: name.to_owned(),
            len_bytes,
            durable_len_bytes: len_bytes,
            current_contents: blank.clone(),
            durable_contents: blank,
            unflushed_versions: BTreeMap::new(),
            unflushed_lengths: Vec::new(),
            hole_sectors: BTreeSet::new(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    pub(super) fn contains(&self, offset: u64, len: usize) -> bool {
        offset.checked_add(len as u64).is_some_and(|end| end <= self.len_bytes)
    }

    pub(super) fn read(&self, offset: u64, len: usize) -> Option<&[u8]> {
        // The range is within an in-memory buffer, so its offset fits in a `usize`.
        self.contains(offset, len).then(|| &self.current_contents[offset as usize..][..len])
    }

    /// Writes bytes to a range that must lie within the file.
    pub(super) fn write(&mut self, time: u64, offset: u64, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let (start, end) = (offset as usize, offset as usize + bytes.len());
        self.current_contents[start..end].copy_from_slice(bytes);
        for sector in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let contents = Box::new(read_sector(&self.current_contents, sector));
            self.unflushed_versions.entry(sector).or_default().push((time, contents));
        }
    }

    /// Deallocates a range. Until the next flush, a kill may restore its old contents.
    pub(super) fn punch_hole(&mut self, time: u64, offset: u64, len: u64) {
        self.write(time, offset, &vec![0; len as usize]);
        self.hole_sectors.extend(sector_range(offset, len));
    }

    pub(super) fn fill_hole(&mut self, offset: u64, len: u64) {
        while let Some(&sector) = self.hole_sectors.range(sector_range(offset, len)).next() {
            self.hole_sectors.remove(&sector);
        }
    }

    pub(super) fn hole_bytes(&self, offset: u64, len: u64) -> u64 {
        (self.hole_sectors.range(sector_range(offset, len)).count() * SECTOR_BYTES) as u64
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.len_bytes.saturating_sub((self.hole_sectors.len() * SECTOR_BYTES) as u64)
    }

    pub(super) fn grow(&mut self, time: u64, len_bytes: u64) {
        self.len_bytes = len_bytes;
        self.current_contents.resize(round_up_to_sectors(len_bytes), 0);
        self.unflushed_lengths.push((time, len_bytes));
    }

    /// Makes the writes up to time `up_to` durable, and no later ones.
    pub(super) fn flush(&mut self, up_to: u64) {
        self.update_and_check(|image| {
            if let Some((_, len_bytes)) = take_last_up_to(&mut image.unflushed_lengths, up_to) {
                image.set_durable_len(len_bytes);
            }
            image.unflushed_versions.retain(|&sector, versions| {
                if let Some((_, contents)) = take_last_up_to(versions, up_to) {
                    put_sector(&mut image.durable_contents, sector, &contents);
                }
                !versions.is_empty()
            });
        });
    }

    /// Marks all unflushed data as clean without making it durable, as the kernel does when write-back fails.
    pub(super) fn lose_unflushed(&mut self) {
        self.unflushed_versions.clear();
        // The length is in the file system's journal, and not lost with the data.
        if let Some((_, len_bytes)) = std::mem::take(&mut self.unflushed_lengths).pop() {
            self.set_durable_len(len_bytes);
        }
    }

    pub(super) fn damage(&mut self, offset: u64, bytes: &[u8]) {
        assert!(self.contains(offset, bytes.len()), "damage beyond the end of {:?}", self.name);
        let start = offset as usize;
        self.current_contents[start..start + bytes.len()].copy_from_slice(bytes);
        // The file may have grown since its last flush.
        self.durable_contents.iter_mut().skip(start).zip(bytes).for_each(|(stored, byte)| *stored = *byte);
    }

    pub(super) fn copy_durable_contents(&self) -> Vec<u8> {
        self.durable_contents[..self.durable_len_bytes as usize].to_vec()
    }

    /// Simulates a crash at time `now`, randomly choosing which unflushed data survives.
    pub(super) fn simulate_crash(&mut self, random: &mut SplitMix64, now: u64) {
        // Choose one loss mode for the whole file. With an independent choice per sector, whole batches would almost
        // never be lost or kept together, and those are the cases that a log must distinguish.
        let fate =
            [LossMode::AllLost, LossMode::NothingLost, LossMode::PrefixKept, LossMode::Mixed, LossMode::Torn]
                [random.next_below(5)];
        let first = self
            .unflushed_versions
            .values()
            .filter_map(|versions| Some(versions.first()?.0))
            .min()
            .unwrap_or(now);
        let cut = first + random.next_below((now - first) as usize + 1) as u64;
        self.update_and_check(|image| {
            let mut growths = std::mem::take(&mut image.unflushed_lengths);
            let kept = match fate {
                LossMode::AllLost => None,
                LossMode::NothingLost => growths.pop(),
                LossMode::PrefixKept => take_last_up_to(&mut growths, cut),
                LossMode::Mixed | LossMode::Torn => growths.into_iter().nth(random.next_below(4)),
            };
            if let Some((_, len_bytes)) = kept {
                image.set_durable_len(len_bytes);
            }
            for (sector, mut versions) in std::mem::take(&mut image.unflushed_versions) {
                if (sector + 1) * SECTOR_BYTES > image.durable_contents.len() {
                    break;
                }
                let old = read_sector(&image.durable_contents, sector);
                let contents = match fate {
                    LossMode::AllLost => None,
                    LossMode::NothingLost => versions.pop().map(|(_, contents)| *contents),
                    LossMode::PrefixKept => {
                        take_last_up_to(&mut versions, cut).map(|(_, contents)| *contents)
                    }
                    LossMode::Mixed => pick_sector_version(random, &versions, old),
                    LossMode::Torn => {
                        let (one, other) = (
                            pick_sector_version(random, &versions, old),
                            pick_sector_version(random, &versions, old),
                        );
                        Some(tear_sector(random, one.unwrap_or(old), other.unwrap_or(old)))
                    }
                };
                if let Some(contents) = contents {
                    put_sector(&mut image.durable_contents, sector, &contents);
                }
            }
        });
        self.len_bytes = self.durable_len_bytes;
        self.fill_hole(self.len_bytes, u64::MAX);
        self.current_contents.clone_from(&self.durable_contents);
    }

    /// Runs `step`, and then checks the invariants between the current and durable contents.
    fn update_and_check(&mut self, step: impl FnOnce(&mut Self)) {
        step(self);
        assert!(
            self.durable_len_bytes <= self.len_bytes,
            "the durable part of {:?} is no longer than it",
            self.name
        );
        assert_eq!(self.durable_contents.len(), round_up_to_sectors(self.durable_len_bytes));
    }

    fn set_durable_len(&mut self, len_bytes: u64) {
        self.durable_len_bytes = len_bytes;
        self.durable_contents.resize(round_up_to_sectors(len_bytes), 0);
    }
}

#[derive(Clone, Copy)]
enum LossMode {
    AllLost,
    NothingLost,
    /// All writes up to some point in time survive, and no later ones.
    PrefixKept,
    /// After the simulated crash, each sector independently holds one of the versions that were written to it.
    Mixed,
    /// Each sector independently keeps one of its versions, or is torn between two of them.
    Torn,
}

/// Removes all entries at or before time `up_to`, and returns the last of them.
fn take_last_up_to<T>(entries: &mut Vec<(u64, T)>, up_to: u64) -> Option<(u64, T)> {
    let count = entries.partition_point(|(time, _)| *time <= up_to);
    entries.drain(..count).next_back()
}

fn pick_sector_version(
    random: &mut SplitMix64,
    versions: &[(u64, Box<Sector>)],
    old: Sector,
) -> Option<Sector> {
    Some(versions.get(random.next_below(versions.len() + 1)).map_or(old, |(_, contents)| **contents))
}

fn tear_sector(random: &mut SplitMix64, one: Sector, other: Sector) -> Sector {
    let mut torn = one;
    let at = random.next_below(SECTOR_BYTES);
    torn[at..].copy_from_slice(&other[at..]);
    torn
}

fn sector_range(offset: u64, len: u64) -> Range<u64> {
    offset / SECTOR_BYTES as u64..offset.saturating_add(len).div_ceil(SECTOR_BYTES as u64)
}

fn read_sector(bytes: &[u8], sector: usize) -> Sector {
    let mut contents = [0; SECTOR_BYTES];
    contents.copy_from_slice(&bytes[sector * SECTOR_BYTES..][..SECTOR_BYTES]);
    contents
}

fn put_sector(bytes: &mut [u8], sector: usize, contents: &Sector) {
    bytes[sector * SECTOR_BYTES..][..SECTOR_BYTES].copy_from_slice(contents);
}

/// Rounds a length up to whole sectors.
fn round_up_to_sectors(len_bytes: u64) -> usize {
    usize::try_from(len_bytes).expect("a simulated file fits into memory").next_multiple_of(SECTOR_BYTES)
}

/// A seeded random number generator (SplitMix64, Steele and others, OOPSLA 2014), so that the same seed loses the same
/// data.
pub(super) struct SplitMix64(u64);

impl SplitMix64 {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a random number below `bound`, which must not be zero.
    pub(super) fn next_below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }
}
