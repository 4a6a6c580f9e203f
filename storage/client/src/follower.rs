//! Lets code in the writer's process follow the log: it returns durable records in LSN order, from memory or else from
//! the nodes.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_page::{Lsn, MAX_MTR_BYTES, Page, PageId, PgId, records};
use redoubt_protocol::{
    Address, FetchRecords, HeldLog, Message, NodeId, RecordBatch, Records, RejectReason, Rejected, RequestId,
};

use crate::core::{RECORD_FETCH_REQUEST_BIT, VolumeCore, WriteState};
use crate::error::VolumeError;
use crate::log_tail::FollowerState;
use crate::metadata::MetadataStore;
use crate::ranges;
use crate::throttle::{FollowerBackpressure, unlock_and_notify};

/// The approximate maximum size of a [`RecordRange`]. A range always ends at a mini-transaction boundary.
pub const MAX_RECORD_RANGE_BYTES: usize = 4 << 20;
/// The number of bytes of records that a log follower requests from a protection group at a time. It is enough for the
/// group's share of any one mini-transaction.
const FETCH_BATCH_BYTES: u32 = 2 * MAX_MTR_BYTES as u32;
/// The initial timeout for a request to one segment. It doubles after each expiry, and after a response it becomes
/// twice the response time.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_FETCH_TIMEOUT: Duration = Duration::from_secs(320);
/// How often a log follower that is waiting for a response checks whether one can still arrive.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The next ID to assign to a log follower or to one of its requests.
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// The outstanding requests for records or for page copies to compare, each with the channel for its response.
pub(crate) type PendingFetches = Mutex<HashMap<RequestId, mpsc::Sender<Message>>>;

/// Returns a new request ID for fetching log records from a segment. The response is delivered through
/// [`PendingFetches`].
pub(crate) fn next_fetch_request() -> RequestId {
    RequestId::new(RECORD_FETCH_REQUEST_BIT | NEXT_ID.fetch_add(1, Ordering::Relaxed))
}

/// The records of consecutive, complete mini-transactions.
#[derive(Debug)]
pub struct RecordRange {
    /// The LSN of the last record.
    pub last_lsn: Lsn,
    /// The encoded records. Their `prev_pg_lsn` is not meaningful.
    pub records: Vec<u8>,
}

/// A consumer of the volume's durable records, in LSN order. Created by [`crate::Volume::follow_log`].
pub struct LogFollower {
    core: Arc<VolumeCore>,
    id: u64,
    timeout: Mutex<Duration>,
}

impl LogFollower {
    pub(crate) fn new(core: Arc<VolumeCore>, limit_bytes: usize, waker: Box<dyn Fn() + Send>) -> Self {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        core.write_state.lock().log_tail.followers.insert(
            id,
            FollowerState {
                released_lsn: Lsn::ZERO,
                limit_bytes,
                pinned_read_floor: Lsn::MAX,
                backpressure: None,
                waker,
            },
        );
        Self { core, id, timeout: Mutex::new(INITIAL_TIMEOUT) }
    }

    /// Returns the records between two consistency points, or a prefix of them. Returns `None` if the nodes no longer
    /// have them. Blocks if they are not in memory.
    ///
    /// # Errors
    /// Fails if this writer has terminated, or no segment of some group responds.
    ///
    /// # Panics
    /// Panics if `upto` is not durable.
    pub fn read_records(&self, after: Lsn, upto: Lsn) -> Result<Option<RecordRange>, VolumeError> {
        assert!(upto <= self.core.waiters.vdl(), "record {upto} may yet be voided");
        let mut stretch = RecordRange { last_lsn: after, records: Vec::new() };
        while stretch.last_lsn < upto && stretch.records.len() < MAX_RECORD_RANGE_BYTES {
            let Some(chunk) = self.core.write_state.lock().log_tail.chunk_above(stretch.last_lsn) else {
                break;
            };
            let (len, spare) = (stretch.records.len(), stretch.records.spare_capacity_mut().len());
            if spare < len.min(MAX_MTR_BYTES) {
                // Doubling would reach a size for which the allocator creates a new mapping every time.
                stretch.records.reserve_exact((3 * len).min(MAX_RECORD_RANGE_BYTES + MAX_MTR_BYTES - len));
            }
            if !chunk.extend_range(&mut stretch, upto, self.core.segment_pages) {
                break;
            }
        }
        if after < upto && stretch.records.is_empty() {
            self.fetch_records(after, upto)
        } else {
            Ok(Some(stretch))
        }
    }

    /// Allows the records up to `upto` to be dropped from memory, because this follower no longer needs them.
    pub fn release_up_to(&self, upto: Lsn) {
        let mut writing = self.core.write_state.lock();
        writing.log_tail.followers.entry(self.id).and_modify(|wants| wants.released_lsn = upto);
        let trimmed = writing.log_tail.trim();
        drop(writing);
        drop(trimmed);
    }

    /// Sets how this log follower slows down writers. The setting expires after the duration `lease`, so that a hung
    /// follower does not slow writers forever.
    pub fn set_backpressure(&self, backpressure: Option<FollowerBackpressure>, lease: Duration) {
        let backpressure = backpressure.map(|backpressure| (backpressure, Instant::now() + lease));
        let mut writing = self.core.write_state.lock();
        writing.log_tail.followers.entry(self.id).and_modify(|wants| wants.backpressure = backpressure);
        unlock_and_notify(writing);
    }

    /// The approximate number of bytes of records retained in memory for this follower.
    pub fn retained_bytes(&self) -> usize {
        let tail = &self.core.write_state.lock().log_tail;
        tail.bytes_above(tail.followers[&self.id].released_lsn)
    }

    /// Prevents the read floor from rising above `lsn` until the next call. `Lsn::MAX` releases the pin.
    ///
    /// Returns the current VDL. The read floor may already be above `lsn`, so a new pin only guarantees reads at or
    /// above that VDL.
    pub fn pin_read_floor(&self, lsn: Lsn) -> Lsn {
        let mut writing = self.core.write_state.lock();
        writing.log_tail.followers.entry(self.id).and_modify(|wants| wants.pinned_read_floor = lsn);
        self.core.update_pinned_read_floor(&mut writing);
        writing.writer.vdl()
    }

    /// How much of the nodes' logs a pin of the read floor holds. The follower must raise a pin that holds too much.
    pub fn held_log(&self) -> HeldLog {
        self.core.write_state.lock().log_tail.held_log
    }

    /// Whether a node has shown that it reports what [`Self::held_log`] needs. Nodes of release 0.6.0 do not.
    pub fn is_held_log_reported(&self) -> bool {
        self.core.write_state.lock().writer.has_credit()
    }

    /// Whether writes have stopped because the nodes' disks are full.
    pub fn is_disk_full(&self) -> bool {
        self.core.write_state.lock().disk_full.is_quorum_full()
    }

    /// Reads pages as of VDL, and pins the read floor during the call. Blocks.
    ///
    /// # Errors
    /// Same as [`crate::Volume::read_page`].
    pub fn read_pages(&self, pages: &[PageId]) -> Result<Vec<Page>, VolumeError> {
        let read = ranges::read_pages(&*self.core, pages, self.pin_read_floor(self.core.waiters.vdl()), None);
        self.pin_read_floor(Lsn::MAX);
        read.into_iter().collect()
    }

    /// Waits until all records appended so far are durable.
    ///
    /// # Errors
    /// Fails if this writer has terminated.
    pub fn wait_until_all_durable(&self) -> Result<(), VolumeError> {
        let writing = self.core.write_state.lock();
        let last = writing.previous_lsn(writing.writer.next_lsn());
        drop(writing);
        self.core.send_unless_durable(last);
        self.core.waiters.wait_blocking(last)
    }

    /// Whether `lsn` is permanently part of the volume: neither truncated nor above VDL.
    pub fn is_durable(&self, lsn: Lsn) -> bool {
        let writer = &self.core.write_state.lock().writer;
        lsn <= writer.vdl() && !writer.history().is_truncated(lsn)
    }

    /// Whether a storage node's disk is full or nearly full. A log follower can make this worse by holding back the
    /// read floor (the oldest readable LSN), because pages discarded after that LSN free no disk space.
    pub fn is_disk_low(&self) -> bool {
        self.core.write_state.lock().disk_full.is_low_on_space()
    }

    /// The cluster's metadata store, where a follower keeps state that must survive a change of writer.
    pub fn metadata(&self) -> &dyn MetadataStore {
        &*self.core.metadata
    }

    /// The number of pages in each segment.
    pub fn segment_pages(&self) -> u64 {
        self.core.segment_pages
    }

    /// Fetches each group's first records above `after`, and merges them up to the first gap in the volume's record
    /// chain.
    fn fetch_records(&self, after: Lsn, upto: Lsn) -> Result<Option<RecordRange>, VolumeError> {
        let mut batches = Vec::new();
        let groups = self.core.write_state.lock().writer.group_count() as u32;
        for pg in (0..groups).map(PgId::new) {
            batches.extend(self.fetch_group_records(pg, after)?);
        }
        let mut all: Vec<_> = batches.iter().flat_map(|batch| records(batch.bytes()).flatten()).collect();
        all.sort_by_key(|record| record.lsn());
        let (mut stretch, mut last, mut whole_bytes) =
            (RecordRange { last_lsn: after, records: Vec::new() }, after, 0);
        for record in all {
            if record.header().prev_volume_lsn != last
                || record.lsn() > upto
                || whole_bytes >= MAX_RECORD_RANGE_BYTES
            {
                break;
            }
            stretch.records.extend_from_slice(record.bytes());
            last = record.lsn();
            if record.header().flags.is_cpl() {
                (stretch.last_lsn, whole_bytes) = (last, stretch.records.len());
            }
        }
        stretch.records.truncate(whole_bytes);
        Ok((whole_bytes > 0).then_some(stretch))
    }

    /// Fetches a group's first records above `after`. Returns `None` if there are none, or the nodes no longer have
    /// them.
    fn fetch_group_records(&self, pg: PgId, after_lsn: Lsn) -> Result<Option<RecordBatch>, VolumeError> {
        let writing = self.core.write_state.lock();
        let Some(upto_lsn) = writing.writer.pg_tail(pg).filter(|tail| *tail > after_lsn) else {
            return Ok(None);
        };
        let volume_epoch = writing.writer.volume_epoch();
        let placed = writing
            .writer
            .segments(pg)
            .filter_map(|view| Some((*writing.nodes_by_segment.get(&view.segment)?, view)));
        let mut sources: Vec<_> =
            placed.filter(|(node, _)| !writing.unreachable_nodes.contains(node)).collect();
        drop(writing);
        sources.sort_by_key(|(_, view)| !(view.is_connected_and_current && view.scl >= upto_lsn));
        let mut outcome =
            Err(VolumeError::Unavailable(format!("could not fetch records from any segment of group {pg}")));
        for (node, view) in sources {
            let to = Address { pg, segment: view.segment };
            let request = next_fetch_request();
            match self.request_records(
                node,
                FetchRecords { to, request, volume_epoch, after_lsn, upto_lsn, max_bytes: FETCH_BATCH_BYTES },
            )? {
                Some(Message::Records(Records { batch: Some(batch), .. })) => return Ok(Some(batch)),
                Some(Message::Rejected(Rejected {
                    reason: RejectReason::RecordsGarbageCollected { .. } | RejectReason::Damaged,
                    ..
                })) => {
                    outcome = Ok(None);
                }
                _ => {}
            }
        }
        outcome
    }

    fn request_records(&self, node: NodeId, fetch: FetchRecords) -> Result<Option<Message>, VolumeError> {
        let (answer, answered) = mpsc::channel();
        self.core.pending_fetches.lock().insert(fetch.request, answer);
        self.core.transport.send(node, Message::FetchRecords(fetch));
        let (begun, patience) = (Instant::now(), *self.timeout.lock());
        let may_come = || {
            self.core.waiters.terminal_error().is_none()
                && !self.core.write_state.lock().unreachable_nodes.contains(&node)
        };
        let answer = loop {
            match answered.recv_timeout(POLL_INTERVAL) {
                Err(mpsc::RecvTimeoutError::Timeout) if begun.elapsed() < patience && may_come() => {}
                answer => break answer.ok(),
            }
        };
        if begun.elapsed() >= patience
            || matches!(answer, Some(Message::Records(Records { batch: Some(_), .. })))
        {
            *self.timeout.lock() = (2 * begun.elapsed()).clamp(INITIAL_TIMEOUT, MAX_FETCH_TIMEOUT);
        }
        self.core.pending_fetches.lock().remove(&fetch.request);
        self.core.waiters.terminal_error().map_or(Ok(answer), Err)
    }
}

impl Drop for LogFollower {
    fn drop(&mut self) {
        let mut writing = self.core.write_state.lock();
        writing.log_tail.followers.remove(&self.id);
        let trimmed = writing.log_tail.trim();
        self.core.update_pinned_read_floor(&mut writing);
        drop(writing);
        drop(trimmed);
    }
}

impl WriteState {
    /// The LSN of the record that precedes `lsn` in the volume, skipping truncated ranges.
    pub(crate) fn previous_lsn(&self, lsn: Lsn) -> Lsn {
        self.writer.history().clamp_to_untruncated(lsn.checked_sub(1).unwrap_or_default())
    }
}
