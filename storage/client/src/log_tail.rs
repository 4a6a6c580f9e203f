//! The most recently appended records of all groups, in LSN order, retained in memory for log followers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use redoubt_page::{Lsn, PgId, RecordFlags, RecordHeader, encode_record};
use redoubt_protocol::{HeldLog, Pressure};

use crate::follower::{MAX_RECORD_RANGE_BYTES, RecordRange};
use crate::throttle::FollowerBackpressure;
use crate::volume::PendingRecord;

/// The approximate size of a chunk of retained records. Records are allocated, copied under the volume's lock, and
/// freed one chunk at a time.
const CHUNK_BYTES: usize = 64 << 10;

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
    chunks: VecDeque<Chunk>,
    retained_bytes: usize,
    /// The total number of bytes ever appended.
    appended_bytes: u64,
    bytes_since_wakeup: usize,
}

/// A buffer of recent log records that holds only complete mini-transactions.
struct Chunk {
    previous_lsn: Lsn,
    /// The total number of bytes appended before this chunk.
    offset_bytes: u64,
    records: Vec<u8>,
    /// For each mini-transaction, the LSN of its last record and its end offset in `records`.
    mtr_ends: Vec<(Lsn, usize)>,
}

impl Chunk {
    fn last_lsn(&self) -> Lsn {
        self.mtr_ends.last().map_or(self.previous_lsn, |(lsn, _)| *lsn)
    }

    /// The last mini-transaction that ends at or below `lsn`: its last LSN, and its end offset in `records`.
    fn last_mtr_end(&self, lsn: Lsn) -> (Lsn, usize) {
        let count = self.mtr_ends.partition_point(|(end, _)| *end <= lsn);
        self.mtr_ends[..count].last().copied().unwrap_or((self.previous_lsn, 0))
    }
}

impl LogTail {
    /// Appends a mini-transaction's records. `first` is the LSN of its first record, and `last` is the LSN of the
    /// record before that.
    pub(crate) fn push(&mut self, mut last: Lsn, first: Lsn, records: &[PendingRecord], segment_pages: u64) {
        if self.chunks.back().is_none_or(|chunk| chunk.records.len() >= CHUNK_BYTES - CHUNK_BYTES / 16) {
            self.trim();
            let (records, mtr_ends) =
                (Vec::with_capacity(CHUNK_BYTES), Vec::with_capacity(CHUNK_BYTES / 128));
            self.chunks.push_back(Chunk {
                previous_lsn: last,
                offset_bytes: self.appended_bytes,
                records,
                mtr_ends,
            });
        }
        let chunk = self.chunks.back_mut().expect("there is one now");
        let (before_bytes, mut lsn) = (chunk.records.len(), first);
        for (at, record) in records.iter().enumerate() {
            let header = RecordHeader {
                lsn,
                page_id: record.page,
                pg: PgId::new((record.page.get() / segment_pages) as u32),
                prev_pg_lsn: last,
                prev_page_lsn: record.prev_page_lsn,
                prev_volume_lsn: last,
                flags: if at + 1 == records.len() { RecordFlags::CPL } else { RecordFlags::NONE },
            };
            encode_record(&header, record.ops.as_bytes(), &mut chunk.records);
            (last, lsn) = (lsn, lsn.next());
        }
        chunk.mtr_ends.push((last, chunk.records.len()));
        let bytes = chunk.records.len() - before_bytes;
        self.retained_bytes += bytes;
        self.appended_bytes += bytes as u64;
        self.bytes_since_wakeup += bytes;
        if self.bytes_since_wakeup >= MAX_RECORD_RANGE_BYTES {
            self.bytes_since_wakeup = 0;
            self.followers.values().for_each(|wants| (wants.waker)());
        }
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

    /// Drops the in-memory chunks of log records that no log follower needs. The chunk being filled is kept as long as
    /// there are followers.
    pub(crate) fn trim(&mut self) {
        while self.chunks.len() > usize::from(!self.followers.is_empty()) {
            let oldest = &self.chunks[0];
            if self.followers.values().any(|wants| {
                wants.released_lsn < oldest.last_lsn() && self.retained_bytes <= wants.limit_bytes
            }) {
                break;
            }
            self.retained_bytes -= oldest.records.len();
            self.chunks.pop_front();
        }
    }

    /// The approximate number of bytes retained above `after`.
    pub(crate) fn bytes_above(&self, after: Lsn) -> usize {
        let first = self.chunks.partition_point(|chunk| chunk.last_lsn() <= after);
        self.chunks.get(first).map_or(0, |chunk| (self.appended_bytes - chunk.offset_bytes) as usize)
    }

    /// Extends a range of log records with the following ones from a single in-memory chunk of the log tail, up to the
    /// LSN `upto`. Returns whether any were added.
    pub(crate) fn extend_range(&self, stretch: &mut RecordRange, upto: Lsn) -> bool {
        let at = self.chunks.partition_point(|chunk| chunk.last_lsn() <= stretch.last_lsn);
        let Some(chunk) = self.chunks.get(at) else { return false };
        let ((after, start), (upto, end)) = (chunk.last_mtr_end(stretch.last_lsn), chunk.last_mtr_end(upto));
        let goes_on = after == stretch.last_lsn && upto > after;
        if goes_on {
            stretch.records.extend_from_slice(&chunk.records[start..end]);
            stretch.last_lsn = upto;
        }
        goes_on
    }
}
