//! An index from hashes to row numbers, stored in a temporary file.
//!
//! The high bits of a hash select its bucket, so doubling the file reads and writes it sequentially. An entry whose
//! bucket is full goes to the next one. Only one bucket is kept in memory, plus one byte for each of the others.

use super::work::{TempFile, WorkLimits};
use redoubt_buffer::{UsageCounter, WaitEvent};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

const ENTRIES_PER_BUCKET: u8 = 64;
/// The file doubles in size when its buckets have this many entries on average.
const MAX_MEAN_BUCKET_ENTRIES: usize = 48;
const BUCKET_BYTES: usize = ENTRIES_PER_BUCKET as usize * size_of::<HashFileEntry>();
/// An odd number by which hashes are multiplied, so that every bit of a hash affects the high bits, which select the
/// bucket.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// An entry of the file: a hash multiplied by [`HASH_MULTIPLIER`], and a row number, both big-endian.
type HashFileEntry = [[u8; 8]; 2];

pub(super) struct HashFile {
    file: TempFile,
    /// The number of entries in each bucket.
    entry_count_by_bucket: Vec<u8>,
    total_entries: usize,
    /// The bucket that is currently loaded in `entries`.
    loaded_bucket: usize,
    entries: Vec<HashFileEntry>,
    is_dirty: bool,
}

impl HashFile {
    pub(super) fn new(work: &WorkLimits, buckets: usize) -> PgResult<HashFile> {
        UsageCounter::TempFiles.record(1);
        let mut file = work.make_file(BUCKET_BYTES)?;
        file.account_for_growth((buckets * BUCKET_BYTES) as u64)?;
        Ok(HashFile {
            file,
            entry_count_by_bucket: vec![0; buckets],
            total_entries: 0,
            loaded_bucket: 0,
            entries: Vec::new(),
            is_dirty: false,
        })
    }

    /// Whether any row number stored under this hash passes `test`.
    pub(super) fn any_row_matches(
        &mut self,
        hash: u64,
        test: &mut dyn FnMut(u64) -> PgResult<bool>,
    ) -> PgResult<bool> {
        let key = hash.wrapping_mul(HASH_MULTIPLIER).to_be_bytes();
        let mut bucket = self.bucket_for_key(key);
        loop {
            self.load_bucket(bucket)?;
            for [known, number] in &self.entries {
                if *known == key && test(u64::from_be_bytes(*number))? {
                    return Ok(true);
                }
            }
            if self.entry_count_by_bucket[bucket] < ENTRIES_PER_BUCKET {
                return Ok(false);
            }
            bucket = (bucket + 1) % self.entry_count_by_bucket.len();
        }
    }

    pub(super) fn insert(&mut self, work: &WorkLimits, hash: u64, row_number: u64) -> PgResult<()> {
        if self.total_entries >= self.entry_count_by_bucket.len() * MAX_MEAN_BUCKET_ENTRIES {
            let mut larger = HashFile::new(work, 2 * self.entry_count_by_bucket.len())?;
            for bucket in 0..self.entry_count_by_bucket.len() {
                self.load_bucket(bucket)?;
                self.entries.sort_unstable_by_key(|[key, _]| u64::from_be_bytes(*key));
                self.entries.iter().try_for_each(|entry| larger.add(*entry))?;
            }
            *self = larger;
        }
        self.add([hash.wrapping_mul(HASH_MULTIPLIER), row_number].map(u64::to_be_bytes))
    }

    fn add(&mut self, entry: HashFileEntry) -> PgResult<()> {
        let mut bucket = self.bucket_for_key(entry[0]);
        while self.entry_count_by_bucket[bucket] == ENTRIES_PER_BUCKET {
            bucket = (bucket + 1) % self.entry_count_by_bucket.len();
        }
        self.load_bucket(bucket)?;
        self.entries.push(entry);
        self.entry_count_by_bucket[bucket] += 1;
        self.total_entries += 1;
        self.is_dirty = true;
        Ok(())
    }

    fn bucket_for_key(&self, key: [u8; 8]) -> usize {
        ((u128::from(u64::from_be_bytes(key)) * self.entry_count_by_bucket.len() as u128) >> 64) as usize
    }

    /// Loads a bucket into memory, writing back the current one if it is dirty.
    fn load_bucket(&mut self, bucket: usize) -> PgResult<()> {
        if bucket == self.loaded_bucket {
            return Ok(());
        }
        interrupts::check_periodically()?;
        if self.is_dirty {
            let bytes = self.entries.as_flattened().as_flattened();
            UsageCounter::TempWrittenBytes.record(bytes.len() as u64);
            WaitEvent::BufFileWrite.report_during(|| self.file.write(self.loaded_bucket as u64, bytes))?;
        }
        (self.loaded_bucket, self.is_dirty) = (bucket, false);
        self.entries.resize(self.entry_count_by_bucket[bucket].into(), HashFileEntry::default());
        let bytes = self.entries.as_flattened_mut().as_flattened_mut();
        if bytes.is_empty() {
            return Ok(());
        }
        UsageCounter::TempReadBytes.record(bytes.len() as u64);
        WaitEvent::BufFileRead.report_during(|| self.file.read(bucket as u64, bytes))
    }
}
