//! Compact summaries of transaction status pages, and their in-memory cache.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::RwLock;
use redoubt_buffer::BlockNo;

use super::{STATUS_BITS_BYTES, STATUS_COMMITTED, XIDS_PER_PAGE, is_committed};

const BITMAP_BYTES: usize = STATUS_BITS_BYTES / 2;
/// The number of status page summaries that the cache holds, which covers half a billion transactions. The cache takes
/// 512 KiB if all of those transactions have committed, and 64 MiB at worst.
const CACHE_ENTRIES: usize = 16384;
/// The number of accesses to a status page after which a summary of it is built. Building one costs as much as many
/// accesses, so it is not done on every access.
const ACCESSES_BEFORE_SUMMARY_BUILD: u8 = 32;

/// A run-length encoding of a status page. It lists, in ascending order, the transaction indexes (`u16`) at which the
/// status switches between committed and not committed. The initial status is committed. If this list would not be
/// shorter than a bitmap, the summary is one bit per transaction instead.
pub(super) struct StatusSummary(pub(super) Box<[u8]>);

impl StatusSummary {
    pub(super) fn from_bits(bits: &[u8]) -> Self {
        let (mut changes, mut has_committed) = (Vec::new(), true);
        for (first, word) in (0..XIDS_PER_PAGE as u16).step_by(32).zip(bits.as_chunks::<8>().0) {
            if *word == [u8::from(has_committed) * STATUS_COMMITTED * 0b0101_0101; 8] {
                continue;
            }
            for index in first..first + 32 {
                if is_committed(bits, index) != has_committed {
                    has_committed = !has_committed;
                    changes.extend(index.to_le_bytes());
                }
            }
        }
        if changes.len() < BITMAP_BYTES {
            return Self(changes.into());
        }
        let byte = |pair| (0..8).map(|index| u8::from(is_committed(pair, index)) << index).sum::<u8>();
        Self(bits.chunks(2).map(byte).collect())
    }

    pub(super) fn has_committed(&self, index: u16) -> bool {
        if self.0.len() == BITMAP_BYTES {
            return self.0[usize::from(index / 8)] >> (index % 8) & 1 == 1;
        }
        self.0.as_chunks().0.partition_point(|change| u16::from_le_bytes(*change) <= index).is_multiple_of(2)
    }
}

/// A cache of summaries, direct-mapped by status block.
#[derive(Default)]
pub(super) struct SummaryCache(OnceLock<Box<[CacheSlot]>>);

#[derive(Default)]
struct CacheSlot {
    entry: RwLock<Option<CachedSummary>>,
    access_count: AtomicU8,
}

struct CachedSummary {
    block: BlockNo,
    summary: StatusSummary,
    /// Whether the summary is final, because its status page has been truncated. Until then, more of the page's
    /// transactions may commit.
    is_final: bool,
}

impl SummaryCache {
    pub(super) fn has_committed(&self, block: BlockNo, index: u16) -> Option<bool> {
        let entry = self.slot(block).entry.read();
        let entry = entry.as_ref().filter(|entry| entry.block == block)?;
        Some(entry.summary.has_committed(index)).filter(|has_committed| *has_committed || entry.is_final)
    }

    /// Counts a read of a transaction status page that a cached summary of the page would have avoided. Returns whether
    /// to build that summary now.
    pub(super) fn should_build_summary(&self, block: BlockNo) -> bool {
        self.slot(block)
            .access_count
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(ACCESSES_BEFORE_SUMMARY_BUILD)
    }

    pub(super) fn put(&self, block: BlockNo, summary: StatusSummary, is_final: bool) {
        *self.slot(block).entry.write() = Some(CachedSummary { block, summary, is_final });
    }

    fn slot(&self, block: BlockNo) -> &CacheSlot {
        &self.0.get_or_init(|| (0..CACHE_ENTRIES).map(|_| CacheSlot::default()).collect())
            [block as usize % CACHE_ENTRIES]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_matches_its_status_page() {
        for (fails_one_in, bytes) in [(1, 2), (2, 4000), (31, 4000), (32, 3998), (1000, 126), (40_000, 0)] {
            let commits = |index: u16| !(index + 1).is_multiple_of(fails_one_in);
            let mut bits = [0; STATUS_BITS_BYTES];
            for index in (0..XIDS_PER_PAGE as u16).filter(|index| commits(*index)) {
                bits[usize::from(index / 4)] |= STATUS_COMMITTED << (index % 4 * 2);
            }
            let summary = StatusSummary::from_bits(&bits);
            assert_eq!(summary.0.len(), bytes);
            assert!((0..XIDS_PER_PAGE as u16).all(|index| summary.has_committed(index) == commits(index)));
        }
    }
}
