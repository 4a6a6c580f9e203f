//! An index from hashes to row numbers, stored in a temporary file.
//!
//! The high bits of a hash select its bucket, so doubling the file reads and writes it sequentially. An entry whose
//! bucket is full goes to the next one. Only one bucket is kept in memory, plus one byte for each of the others.

use super::work::{TempFile, Work};
use redoubt_buffer::{Count, Wait};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

const BUCKET_ENTRIES: u8 = 64;
/// The file doubles in size when its buckets have this many entries on average.
const MAX_MEAN_ENTRIES: usize = 48;
const BUCKET_BYTES: usize = BUCKET_ENTRIES as usize * size_of::<Entry>();
/// Multiplying by this odd number lets every bit of a hash affect the high ones.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A mixed hash and a row number, both big-endian.
type Entry = [[u8; 8]; 2];

pub(super) struct HashFile {
    file: TempFile,
    /// The number of entries in each bucket.
    counts: Vec<u8>,
    total: usize,
    /// The bucket that is currently loaded in `entries`.
    current: usize,
    entries: Vec<Entry>,
    is_dirty: bool,
}

impl HashFile {
    pub(super) fn new(work: &Work, buckets: usize) -> PgResult<HashFile> {
        Count::TempFiles.note(1);
        let mut file = work.make_file(BUCKET_BYTES)?;
        work.result_file_bytes.into_iter().for_each(|limit| file.count_apart(limit));
        file.extend((buckets * BUCKET_BYTES) as u64)?;
        Ok(HashFile {
            file,
            counts: vec![0; buckets],
            total: 0,
            current: 0,
            entries: Vec::new(),
            is_dirty: false,
        })
    }

    /// Whether any row number stored under this hash passes `test`.
    pub(super) fn any(&mut self, hash: u64, test: &mut dyn FnMut(u64) -> PgResult<bool>) -> PgResult<bool> {
        let key = hash.wrapping_mul(MIXER).to_be_bytes();
        let mut bucket = self.bucket_of(key);
        loop {
            self.load(bucket)?;
            for [known, number] in &self.entries {
                if *known == key && test(u64::from_be_bytes(*number))? {
                    return Ok(true);
                }
            }
            if self.counts[bucket] < BUCKET_ENTRIES {
                return Ok(false);
            }
            bucket = (bucket + 1) % self.counts.len();
        }
    }

    pub(super) fn insert(&mut self, work: &Work, hash: u64, number: u64) -> PgResult<()> {
        if self.total >= self.counts.len() * MAX_MEAN_ENTRIES {
            let mut larger = HashFile::new(work, 2 * self.counts.len())?;
            for bucket in 0..self.counts.len() {
                self.load(bucket)?;
                self.entries.sort_unstable_by_key(|[key, _]| u64::from_be_bytes(*key));
                self.entries.iter().try_for_each(|entry| larger.add(*entry))?;
            }
            *self = larger;
        }
        self.add([hash.wrapping_mul(MIXER), number].map(u64::to_be_bytes))
    }

    fn add(&mut self, entry: Entry) -> PgResult<()> {
        let mut bucket = self.bucket_of(entry[0]);
        while self.counts[bucket] == BUCKET_ENTRIES {
            bucket = (bucket + 1) % self.counts.len();
        }
        self.load(bucket)?;
        self.entries.push(entry);
        self.counts[bucket] += 1;
        self.total += 1;
        self.is_dirty = true;
        Ok(())
    }

    fn bucket_of(&self, key: [u8; 8]) -> usize {
        ((u128::from(u64::from_be_bytes(key)) * self.counts.len() as u128) >> 64) as usize
    }

    /// Loads a bucket into memory, writing back the current one if it is dirty.
    fn load(&mut self, bucket: usize) -> PgResult<()> {
        if bucket == self.current {
            return Ok(());
        }
        interrupts::check_periodically()?;
        if self.is_dirty {
            let bytes = self.entries.as_flattened().as_flattened();
            Count::TempWrittenBytes.note(bytes.len() as u64);
            Wait::BufFileWrite.during(|| self.file.write(self.current as u64, bytes))?;
        }
        (self.current, self.is_dirty) = (bucket, false);
        self.entries.resize(self.counts[bucket].into(), Entry::default());
        let bytes = self.entries.as_flattened_mut().as_flattened_mut();
        if bytes.is_empty() {
            return Ok(());
        }
        Count::TempReadBytes.note(bytes.len() as u64);
        Wait::BufFileRead.during(|| self.file.read(bucket as u64, bytes))
    }
}
