//! The most recently appended records of all groups, in LSN order, retained in memory for log followers. They are
//! not encoded: a follower does that as it reads them, without the volume's lock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use redoubt_page::{Lsn, PgId, RecordFlags, RecordHeader, encode_record};
use redoubt_protocol::{HeldLog, Pressure};

use crate::follower::{MAX_RECORD_RANGE_BYTES, RecordRange};
use crate::staging::StagedMtr;
use crate::throttle::FollowerBackpressure;

/// The approximate size of a chunk of retained records. Records are read and freed one chunk at a time.
const CHUNK_BYTES: usize = 60 << 10;

/// The state of one log follower: which records and page versions must be retained for it.
pub(crate) struct FollowerState {
    /// The LSN up to which the log follower no longer needs records. Later records must be retained for it.
    pub(crate) released_lsn: Lsn,
    /// The maximum number of bytes to retain for the follower.
    pub(crate) limit_bytes: usize,
    /// The log follower prevents the read floor from rising above this LSN.
    pub(crate) pinned_read_floor: Lsn,
    /// The slowdown that this log follower imposes on writing sessions while it lags, and the time at which the
    /// slowdown expires.
    pub(crate) backpressure: Option<(FollowerBackpressure, Instant)>,
    pub(crate) waker: Box<dyn Fn() + Send>,
}

/// The recently appended records that are retained in memory for log followers. It is empty while there are no
/// followers.
#[derive(Default)]
pub(crate) struct LogTail {
    pub(crate) followers: BTreeMap<u64, FollowerState>,
    /// The read points of the page comparisons in progress. The read floor must not rise above any of them.
    pub(crate) comparison_read_points: Vec<Lsn>,
    /// How much of their logs the nodes keep for a follower that pins the read floor.
    pub(crate) held_log: HeldLog,
    chunks: VecDeque<Arc<Chunk>>,
    retained_bytes: usize,
    /// The total number of bytes ever appended.
    appended_bytes: u64,
    bytes_since_wakeup: usize,
}

/// Consecutive mini-transactions. A chunk does not change while a follower has a reference to it.
pub(crate) struct Chunk {
    previous_lsn: Lsn,
    /// The total number of bytes appended before this chunk.
    offset_bytes: u64,
    len_bytes: usize,
    /// Each mini-transaction, with the LSN of its last record.
    mtrs: Vec<(Lsn, StagedMtr)>,
}

/// Chunks that were removed from the log tail.
#[must_use = "freeing takes time for each record, so drop them after releasing the volume's lock"]
#[derive(Default)]
pub(crate) struct TrimmedChunks(Vec<Arc<Chunk>>);

impl Chunk {
    fn last_lsn(&self) -> Lsn {
        self.mtrs.last().map_or(self.previous_lsn, |(lsn, _)| *lsn)
    }

    /// The last LSN of the last mini-transaction that ends at or below `lsn`, and the number of mini-transactions up to
    /// there.
    fn last_mtr_end(&self, lsn: Lsn) -> (Lsn, usize) {
        let count = self.mtrs.partition_point(|(end, _)| *end <= lsn);
        (self.mtrs[..count].last().map_or(self.previous_lsn, |(end, _)| *end), count)
    }

    /// Encodes this chunk's records that continue a range, up to the LSN `upto`. Returns whether there were any.
    pub(crate) fn extend_range(&self, stretch: &mut RecordRange, upto: Lsn, segment_pages: u64) -> bool {
        let ((after, start), (upto, end)) = (self.last_mtr_end(stretch.last_lsn), self.last_mtr_end(upto));
        if after != stretch.last_lsn || upto <= after {
            return false;
        }
        let mtrs = &self.mtrs[start..end];
        stretch.records.reserve(mtrs.iter().map(|(_, mtr)| mtr.len_bytes()).sum());
        for (cpl, mtr) in mtrs {
            for (record, records_left) in mtr.clone().zip((0..mtr.len() as u64).rev()) {
                let header = RecordHeader {
                    lsn: Lsn::new(cpl.get() - records_left),
                    page_id: record.page,
                    pg: PgId::new((record.page.get() / segment_pages) as u32),
                    prev_pg_lsn: stretch.last_lsn,
                    prev_page_lsn: record.prev_page_lsn,
                    prev_volume_lsn: stretch.last_lsn,
                    flags: if records_left == 0 { RecordFlags::CPL } else { RecordFlags::NONE },
                };
                encode_record(&header, &record.ops, &mut stretch.records);
                stretch.last_lsn = header.lsn;
            }
        }
        true
    }
}

impl LogTail {
    /// Appends a mini-transaction. `previous_lsn` is the LSN of the record before it, and `cpl` that of its last record.
    pub(crate) fn push(&mut self, previous_lsn: Lsn, cpl: Lsn, mtr: StagedMtr) -> TrimmedChunks {
        let (bytes, mut trimmed) = (mtr.len_bytes(), TrimmedChunks::default());
        match self.chunks.back_mut().and_then(Arc::get_mut).filter(|chunk| chunk.len_bytes < CHUNK_BYTES) {
            Some(chunk) => {
                chunk.mtrs.push((cpl, mtr));
                chunk.len_bytes += bytes;
            }
            None => {
                trimmed = self.trim();
                // With some room to spare, a chunk like the last one does not double its vector.
                let last_count = self.chunks.back().map_or(1, |chunk| chunk.mtrs.len());
                let mut mtrs = Vec::with_capacity(last_count + last_count / 8);
                mtrs.push((cpl, mtr));
                let offset_bytes = self.appended_bytes;
                self.chunks.push_back(Arc::new(Chunk { previous_lsn, offset_bytes, len_bytes: bytes, mtrs }));
            }
        }
        self.retained_bytes += bytes;
        self.appended_bytes += bytes as u64;
        self.bytes_since_wakeup += bytes;
        if self.bytes_since_wakeup >= MAX_RECORD_RANGE_BYTES {
            self.bytes_since_wakeup = 0;
            self.followers.values().for_each(|wants| (wants.waker)());
        }
        trimmed
    }

    /// The limit on the write rate that each lagging log follower imposes.
    pub(crate) fn follower_pressures(&self, now: Instant) -> impl Iterator<Item = Pressure> {
        self.followers.values().filter_map(move |wants| {
            match wants.backpressure.filter(|(_, expires)| now < *expires)?.0 {
                FollowerBackpressure::ArchiveLag(rate) => Pressure::from_archive_lag(
                    self.bytes_above(wants.released_lsn) as u64,
                    wants.limit_bytes as u64,
                    rate,
                ),
                FollowerBackpressure::MeasuredLag(pressure) => Some(pressure),
            }
        })
    }

    /// Removes the in-memory chunks of log records that no log follower needs. The chunk being filled is kept as long as
    /// there are followers.
    pub(crate) fn trim(&mut self) -> TrimmedChunks {
        let mut trimmed = TrimmedChunks::default();
        while self.chunks.len() > usize::from(!self.followers.is_empty()) {
            let oldest = &self.chunks[0];
            if self.followers.values().any(|wants| {
                wants.released_lsn < oldest.last_lsn() && self.retained_bytes <= wants.limit_bytes
            }) {
                break;
            }
            self.retained_bytes -= oldest.len_bytes;
            trimmed.0.extend(self.chunks.pop_front());
        }
        trimmed
    }

    /// The approximate number of bytes retained above `after`.
    pub(crate) fn bytes_above(&self, after: Lsn) -> usize {
        let first = self.chunks.partition_point(|chunk| chunk.last_lsn() <= after);
        self.chunks.get(first).map_or(0, |chunk| (self.appended_bytes - chunk.offset_bytes) as usize)
    }

    /// The oldest chunk that has a record above `after`.
    pub(crate) fn chunk_above(&self, after: Lsn) -> Option<Arc<Chunk>> {
        self.chunks.get(self.chunks.partition_point(|chunk| chunk.last_lsn() <= after)).cloned()
    }
}
