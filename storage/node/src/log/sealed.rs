//! The index of a full log chunk: sorted entries on disk, with fence keys and a Bloom filter in memory.
//!
//! The index is stored at the end of its chunk: blocks of entries, a summary, and a footer in the last sector. Because
//! it can be derived from the records, it is written once rather than once per node, and any unreadable part is rebuilt
//! by scanning the chunk.

use redoubt_page::{Lsn, PageId, PgId};

use super::active::LsnRanges;
use super::block::{MAX_NODES_PER_LOG, SECTOR_BYTES};
use super::bytes::{u32_at, u64_at};
use super::entry::{ENTRY_BYTES, IndexEntry};
use super::page_hash::hash_page_id;
use super::position::{LogGeneration, LogId};
use crate::time_slice::yield_if_time_slice_used;

/// The size of an index block, which is what one lookup reads.
pub const INDEX_BLOCK_BYTES: usize = 4096;
/// The number of entries that fit in one block of a log chunk's index, after the block's header.
const ENTRIES_PER_INDEX_BLOCK: usize = (INDEX_BLOCK_BYTES - 32) / ENTRY_BYTES;
/// The number of Bloom filter bits per page, subject to `FILTER_MAX_BYTES`.
const FILTER_BITS_PER_PAGE: usize = 10;
const FILTER_MAX_BYTES: usize = 32 * 1024;
const FILTER_PROBES: u32 = 6;
const SUMMARY_MAGIC: u32 = u32::from_le_bytes(*b"RdSm");
const FOOTER_MAGIC: u32 = u32::from_le_bytes(*b"RdFt");

/// The footer in a chunk's last sector, written together with the chunk's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footer {
    /// The log's ID.
    pub log_id: LogId,
    /// The chunk's generation: its number in the order in which chunks were started.
    pub generation: LogGeneration,
    /// Where the log chunk's last block ends, in bytes from the chunk's start.
    pub data_end: u32,
    /// Where the index begins, in bytes from the chunk's start.
    pub index_offset_bytes: u32,
    /// How many index blocks there are.
    pub index_block_count: u32,
    /// The size of the index summary, which follows the index blocks.
    pub summary_bytes: u32,
    /// How many log blocks each of the shard's storage nodes has in the log chunk.
    pub blocks_per_node: [u32; MAX_NODES_PER_LOG],
}

/// The in-memory summary of a full log chunk's on-disk index.
#[derive(Debug)]
pub struct SealedIndex {
    index_offset: u32,
    /// The ID of the first page that each block of the log chunk's on-disk index covers.
    first_page_per_index_block: Vec<PageId>,
    bloom_filter: Vec<u64>,
    lsn_ranges: LsnRanges,
}

/// Returns the maximum size of a log chunk's index, including the footer, for this many entries and protection groups.
pub fn max_index_bytes(entries: usize, groups: usize) -> usize {
    let blocks = entries.div_ceil(ENTRIES_PER_INDEX_BLOCK);
    let filter = bloom_filter_bytes(entries);
    let summary = (32 + blocks * 8 + filter + groups * 20).div_ceil(SECTOR_BYTES) * SECTOR_BYTES;
    blocks * INDEX_BLOCK_BYTES + summary + SECTOR_BYTES + INDEX_BLOCK_BYTES
}

/// Computes the checksum of part of a chunk's index. The checksum also covers the log ID and the chunk's generation
/// number. Chunk files are reused, so a torn write can leave intact parts of an older index among the new parts.
fn checksum(log_id: LogId, generation: LogGeneration, part: &[u8]) -> u32 {
    let whose = [log_id.get().to_le_bytes(), generation.get().to_le_bytes()];
    crc32c::crc32c_append(crc32c::crc32c(whose.as_flattened()), part)
}

fn bloom_filter_bytes(pages: usize) -> usize {
    (pages * FILTER_BITS_PER_PAGE).div_ceil(64).max(1).next_power_of_two().min(FILTER_MAX_BYTES / 8) * 8
}

/// The index of a full chunk, ready to be written.
#[derive(Debug)]
pub struct BuiltIndex {
    /// The part of the index to keep in memory.
    pub index: SealedIndex,
    /// The encoded index, to be written at the very end of the log chunk.
    pub bytes: Vec<u8>,
    /// The pages with at least [`HOT_PAGE_MIN_RECORDS`] records in the chunk, and their record counts.
    pub hot_pages: Vec<(PageId, u32)>,
}

/// A page with at least this many records in a chunk counts as hot.
pub const HOT_PAGE_MIN_RECORDS: u32 = 8;

/// Builds the on-disk index of a full chunk from its sorted entries. Returns `None` if the index does not fit in the
/// space after the chunk's blocks.
pub async fn build(
    entries: Vec<IndexEntry>,
    lsn_ranges: LsnRanges,
    chunk_bytes: usize,
    footer: &Footer,
) -> Option<BuiltIndex> {
    let (mut pages, mut hot_pages) = (0, Vec::new());
    for records in entries.chunk_by(|a, b| a.page == b.page) {
        pages += 1;
        if pages % ENTRIES_PER_INDEX_BLOCK == 0 {
            yield_if_time_slice_used().await;
        }
        if records.len() >= HOT_PAGE_MIN_RECORDS as usize {
            hot_pages.push((records[0].page, records.len() as u32));
        }
    }
    let mut bloom_filter = vec![0_u64; bloom_filter_bytes(pages) / 8];
    let mut fence_keys = Vec::with_capacity(entries.len().div_ceil(ENTRIES_PER_INDEX_BLOCK));
    let mut bytes = Vec::with_capacity(max_index_bytes(entries.len(), lsn_ranges.len()));
    for block in entries.chunks(ENTRIES_PER_INDEX_BLOCK) {
        yield_if_time_slice_used().await;
        fence_keys.push(block[0].page);
        for records in block.chunk_by(|a, b| a.page == b.page) {
            add_page_to_bloom_filter(&mut bloom_filter, records[0].page);
        }
        push_index_block(&mut bytes, block, footer);
    }
    let sealed =
        SealedIndex { index_offset: 0, first_page_per_index_block: fence_keys, bloom_filter, lsn_ranges };
    let summary = sealed.encode_summary(footer);
    let used = bytes.len() + summary.len() + SECTOR_BYTES;
    let index_at = chunk_bytes.checked_sub(used)?;
    let footer = Footer {
        index_offset_bytes: u32::try_from(index_at).expect("a chunk is smaller than 4 GiB"),
        index_block_count: sealed.first_page_per_index_block.len() as u32,
        summary_bytes: summary.len() as u32,
        ..*footer
    };
    if footer.data_end > footer.index_offset_bytes {
        return None;
    }
    bytes.extend_from_slice(&summary);
    bytes.extend_from_slice(&footer.encode());
    Some(BuiltIndex {
        index: SealedIndex { index_offset: footer.index_offset_bytes, ..sealed },
        bytes,
        hot_pages,
    })
}

fn push_index_block(bytes: &mut Vec<u8>, entries: &[IndexEntry], footer: &Footer) {
    let start = bytes.len();
    bytes.resize(start + INDEX_BLOCK_BYTES, 0);
    let block = &mut bytes[start..];
    block[4..8].copy_from_slice(&(entries.len() as u32).to_le_bytes());
    block[8..12].copy_from_slice(&((start / INDEX_BLOCK_BYTES + 1) as u32).to_le_bytes());
    for (at, entry) in entries.iter().enumerate() {
        let at = 32 + at * ENTRY_BYTES;
        block[at..at + ENTRY_BYTES].copy_from_slice(&entry.encode());
    }
    let crc = checksum(footer.log_id, footer.generation, &block[4..]);
    block[0..4].copy_from_slice(&crc.to_le_bytes());
}

/// Decodes the entries of the index block at position `at` in the index. Returns `None` if it is damaged, or from
/// another log, generation or position.
pub fn read_index_block(
    log_id: LogId,
    generation: LogGeneration,
    at: usize,
    block: &[u8],
) -> Option<impl Iterator<Item = IndexEntry>> {
    if block.len() != INDEX_BLOCK_BYTES || checksum(log_id, generation, &block[4..]) != u32_at(block, 0) {
        return None;
    }
    if ![0, at + 1].contains(&(u32_at(block, 8) as usize)) {
        return None;
    }
    let count = (u32_at(block, 4) as usize).min(ENTRIES_PER_INDEX_BLOCK);
    let (entries, _) = block[32..32 + count * ENTRY_BYTES].as_chunks::<ENTRY_BYTES>();
    Some(entries.iter().map(IndexEntry::decode))
}

fn filter_bit_positions(page: PageId, bits: usize) -> impl Iterator<Item = usize> {
    let hash = hash_page_id(page);
    let (first, step) = (hash as u32 as usize, (hash >> 32) as usize | 1);
    (0..FILTER_PROBES as usize).map(move |probe| first.wrapping_add(probe.wrapping_mul(step)) % bits)
}

fn add_page_to_bloom_filter(filter: &mut [u64], page: PageId) {
    for place in filter_bit_positions(page, filter.len() * 64) {
        filter[place / 64] |= 1 << (place % 64);
    }
}

impl SealedIndex {
    /// Returns the lowest and highest LSN of each protection group in the chunk.
    pub fn lsn_ranges(&self) -> &LsnRanges {
        &self.lsn_ranges
    }

    /// Returns the index blocks that may contain entries for this range of pages.
    pub fn blocks_for_range(&self, pages: &std::ops::Range<u64>) -> std::ops::Range<usize> {
        let below = |page: u64| self.first_page_per_index_block.partition_point(|fence| fence.get() < page);
        // A page's entries may start in the last block whose first page is lower.
        below(pages.start).saturating_sub(1)..below(pages.end)
    }

    /// Where index block `block` begins, in bytes from the chunk's start.
    pub fn block_offset(&self, block: usize) -> usize {
        self.index_offset as usize + block * INDEX_BLOCK_BYTES
    }

    /// Returns the page of the first entry in index block `block`.
    pub fn first_page_of_block(&self, block: usize) -> PageId {
        self.first_page_per_index_block[block]
    }

    /// Returns the index blocks that may contain the page's entries. Empty if the Bloom filter rules the page out.
    pub fn blocks_for_page(&self, page: PageId) -> std::ops::Range<usize> {
        let places = filter_bit_positions(page, self.bloom_filter.len() * 64);
        if places.into_iter().any(|place| self.bloom_filter[place / 64] & (1 << (place % 64)) == 0) {
            return 0..0;
        }
        self.blocks_for_range(&(page.get()..page.get().saturating_add(1)))
    }

    fn encode_summary(&self, footer: &Footer) -> Vec<u8> {
        let mut out = vec![0; 32];
        out[4..8].copy_from_slice(&SUMMARY_MAGIC.to_le_bytes());
        out[8..12].copy_from_slice(&(self.first_page_per_index_block.len() as u32).to_le_bytes());
        out[12..16].copy_from_slice(&(self.bloom_filter.len() as u32).to_le_bytes());
        out[16..20].copy_from_slice(&(self.lsn_ranges.len() as u32).to_le_bytes());
        self.first_page_per_index_block
            .iter()
            .for_each(|fence| out.extend_from_slice(&fence.get().to_le_bytes()));
        self.bloom_filter.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
        for (pg, (low, high)) in &self.lsn_ranges {
            out.extend_from_slice(&pg.get().to_le_bytes());
            out.extend_from_slice(&low.get().to_le_bytes());
            out.extend_from_slice(&high.get().to_le_bytes());
        }
        out.resize(out.len().div_ceil(SECTOR_BYTES) * SECTOR_BYTES, 0);
        let crc = checksum(footer.log_id, footer.generation, &out[4..]);
        out[0..4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the summary of a log chunk's index, which follows the index blocks. Returns `None` if it is damaged or
    /// left over from an earlier use of the chunk file.
    pub fn decode_summary(footer: &Footer, bytes: &[u8]) -> Option<Self> {
        if bytes.len() < 32 || checksum(footer.log_id, footer.generation, &bytes[4..]) != u32_at(bytes, 0) {
            return None;
        }
        if u32_at(bytes, 4) != SUMMARY_MAGIC {
            return None;
        }
        let (fences, words) = (u32_at(bytes, 8) as usize, u32_at(bytes, 12) as usize);
        let groups = u32_at(bytes, 16) as usize;
        if 32 + (fences + words) * 8 + groups * 20 > bytes.len() || words == 0 {
            return None;
        }
        let filter_at = 32 + fences * 8;
        let ranges_at = filter_at + words * 8;
        Some(Self {
            index_offset: footer.index_offset_bytes,
            first_page_per_index_block: (0..fences)
                .map(|at| PageId::new(u64_at(bytes, 32 + at * 8)))
                .collect(),
            bloom_filter: (0..words).map(|at| u64_at(bytes, filter_at + at * 8)).collect(),
            lsn_ranges: (0..groups)
                .map(|at| ranges_at + at * 20)
                .map(|at| {
                    let pg = PgId::new(u32_at(bytes, at));
                    (pg, (Lsn::new(u64_at(bytes, at + 4)), Lsn::new(u64_at(bytes, at + 12))))
                })
                .collect(),
        })
    }
}

impl Footer {
    fn encode(&self) -> [u8; SECTOR_BYTES] {
        let mut out = [0; SECTOR_BYTES];
        out[4..8].copy_from_slice(&FOOTER_MAGIC.to_le_bytes());
        out[8..16].copy_from_slice(&self.log_id.get().to_le_bytes());
        out[16..24].copy_from_slice(&self.generation.get().to_le_bytes());
        let numbers = [self.data_end, self.index_offset_bytes, self.index_block_count, self.summary_bytes];
        for (at, number) in numbers.iter().chain(&self.blocks_per_node).enumerate() {
            out[24 + at * 4..28 + at * 4].copy_from_slice(&number.to_le_bytes());
        }
        let crc = crc32c::crc32c(&out[4..]);
        out[0..4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the last sector of a log chunk. Returns `None` if it is not a valid footer.
    pub fn decode(bytes: &[u8], chunk_bytes: usize) -> Option<Self> {
        if bytes.len() != SECTOR_BYTES || u32_at(bytes, 4) != FOOTER_MAGIC {
            return None;
        }
        if crc32c::crc32c(&bytes[4..]) != u32_at(bytes, 0) {
            return None;
        }
        let mut blocks_per_node = [0; MAX_NODES_PER_LOG];
        for (at, count) in blocks_per_node.iter_mut().enumerate() {
            *count = u32_at(bytes, 40 + at * 4);
        }
        let footer = Self {
            log_id: LogId::new(u64_at(bytes, 8)),
            generation: LogGeneration::new(u64_at(bytes, 16)),
            data_end: u32_at(bytes, 24),
            index_offset_bytes: u32_at(bytes, 28),
            index_block_count: u32_at(bytes, 32),
            summary_bytes: u32_at(bytes, 36),
            blocks_per_node,
        };
        let index = u64::from(footer.index_block_count) * INDEX_BLOCK_BYTES as u64;
        let end = u64::from(footer.index_offset_bytes) + index + u64::from(footer.summary_bytes);
        (end <= (chunk_bytes - SECTOR_BYTES) as u64).then_some(footer)
    }

    /// Where the summary of the log chunk's index begins, in bytes from the chunk's start.
    pub fn summary_offset(&self) -> usize {
        self.index_offset_bytes as usize + self.index_block_count as usize * INDEX_BLOCK_BYTES
    }
}
