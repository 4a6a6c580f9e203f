//! Lets the log grow beyond its size while its oldest chunk is *held*, that is, cannot be freed until something outside
//! the shard happens (README, rule 22).
//!
//! The size limit exists to slow writers down to the speed of coalescing. That is of no use while coalescing waits for a
//! reader, a peer or a recovery. The held chunks are then *set aside*: they stay in the log, but do not count against
//! the limit.

use std::cell::Cell;

use redoubt_io::Storage;

use super::{RESERVED_CHUNKS, Shard};

/// A tail segment substitutes for an absent full segment once the shard has set aside this many times the log's size.
const LOG_SIZES_BEFORE_SUBSTITUTION: usize = 8;
/// The same for a full segment that answers but lags. It is probably fetching pages, which a substitute would only delay.
const LOG_SIZES_BEFORE_LAG_IS_EXCESSIVE: usize = 2 * LOG_SIZES_BEFORE_SUBSTITUTION;
/// The number of free chunks with which a shard accepts records without waiting: the reserve, the next chunk, and a
/// spare one.
const MIN_FREE_CHUNKS: usize = RESERVED_CHUNKS + 2;

/// What the shard remembers about the chunks that it has set aside. The log has their number.
#[derive(Default)]
pub(super) struct SetAsideState {
    /// The number of chunks that were recycled since the last one that lowered the log's limit.
    recycled_chunks: Cell<usize>,
    /// Whether the lack of file descriptors has been logged.
    has_logged_descriptor_limit: Cell<bool>,
}

impl<S: Storage> Shard<S> {
    /// Makes room for new records, given that the oldest chunk is held. Does nothing until the log is nearly full.
    pub(super) fn set_held_chunks_aside(&self) {
        #[cfg(feature = "injected-bugs")]
        if self.injected_bug.get() == redoubt_protocol::InjectedBug::HeldChunksNotSetAside {
            return;
        }
        let before = self.log.set_aside_chunk_count();
        if before == 0 && self.log.available_chunk_count() >= MIN_FREE_CHUNKS {
            return;
        }
        let wanted = self.backlog_chunk_count();
        if wanted > before {
            self.update_set_aside_chunk_count(wanted);
            self.writes.wake();
        }
    }

    /// Lowers the log's limit after `count` chunks have been recycled. Half of the freed space goes to new records, so
    /// that commits continue while the log shrinks to its size.
    pub(super) fn release_set_aside_chunks(&self, count: usize) {
        let recycled = self.set_aside.recycled_chunks.get() + count;
        self.set_aside.recycled_chunks.set(recycled % 2);
        let left = self.log.set_aside_chunk_count().saturating_sub(recycled / 2);
        self.update_set_aside_chunk_count(left.min(self.backlog_chunk_count()));
    }

    /// Whether a log that has outgrown its size must stop growing, although the disk has some space. Coalescing the
    /// chunks later needs space too, and every chunk has an open file.
    pub(super) fn lacks_room_to_set_more_aside(&self) -> bool {
        let excess_bytes = self.log.bytes_beyond_size();
        let Some(reserve) = self.storage.disk_reserve().filter(|_| excess_bytes > 0) else { return false };
        let lacks_descriptors = !reserve.has_spare_file_descriptors();
        if !self.set_aside.has_logged_descriptor_limit.replace(lacks_descriptors) && lacks_descriptors {
            tracing::error!("the log cannot grow, because the limit on open files is too low");
        }
        lacks_descriptors || reserve.is_space_low() && reserve.free_bytes() < Some(excess_bytes)
    }

    /// Whether tail segments should stop waiting for their absent full segments, and fetch the pages themselves.
    pub(super) fn has_set_aside_too_much(&self) -> bool {
        self.is_beyond_patience(LOG_SIZES_BEFORE_SUBSTITUTION)
    }

    /// Whether tail segments should stop waiting for the full segments that lag, too.
    pub(super) fn is_lag_excessive(&self) -> bool {
        self.is_beyond_patience(LOG_SIZES_BEFORE_LAG_IS_EXCESSIVE)
    }

    fn is_beyond_patience(&self, log_sizes: usize) -> bool {
        let excess_bytes = self.log.bytes_beyond_size();
        let free_bytes = self.storage.disk_reserve().and_then(|reserve| reserve.free_bytes());
        self.is_log_full()
            || excess_bytes >= log_sizes as u64 * self.options.log_bytes
            || free_bytes.is_some_and(|free_bytes| free_bytes < excess_bytes)
    }

    /// Returns how many chunks must be set aside for the log to have as much room as when coalescing keeps up.
    fn backlog_chunk_count(&self) -> usize {
        let size = self.log.size_in_chunks();
        let usual_room = size.saturating_sub(self.coalesce_threshold_in_chunks() + 1).max(MIN_FREE_CHUNKS);
        (self.log.used_chunk_count() + usual_room).saturating_sub(size)
    }

    fn update_set_aside_chunk_count(&self, count: usize) {
        match (self.log.set_aside_chunk_count(), count) {
            (0, 1..) => {
                tracing::warn!("the oldest records of the log are still needed; it may grow beyond its size")
            }
            (1.., 0) => tracing::info!("the log is within its size again"),
            _ => {}
        }
        self.log.set_aside_chunks(count);
        self.update_counters(|counters| counters.chunks_set_aside = count as u64);
    }
}
