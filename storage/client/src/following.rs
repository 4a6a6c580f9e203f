//! Lets code in the writer's process follow the log: it returns durable records in LSN order, from memory or else from
//! the nodes.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_page::{Lsn, MAX_MTR_BYTES, Page, PageId, PgId, records};
use redoubt_protocol::{
    Address, FetchRecords, Message, NodeId, RecordBatch, Records, Refusal, Refused, RequestId,
};

use crate::core::{Core, FETCH_REQUEST, Writing};
use crate::error::VolumeError;
use crate::metadata::MetadataStore;
use crate::ranges;
use crate::tail::Wants;
use crate::throttle::{Backpressure, unlock_and_notify};

/// The approximate maximum size of a [`RecordRange`]. A range always ends at a mini-transaction boundary.
pub const STRETCH_BYTES: usize = 4 << 20;
/// The number of bytes requested from a group at a time. The group's part of any one mini-transaction fits.
const FETCH_BYTES: u32 = 2 * MAX_MTR_BYTES as u32;
/// The initial timeout for a request to one segment. A timeout doubles it, and a response sets it to twice the response
/// time.
const PATIENCE: Duration = Duration::from_secs(10);
const MAX_PATIENCE: Duration = Duration::from_secs(320);
/// How often a waiting follower checks whether a response can still arrive.
const LOOK: Duration = Duration::from_millis(250);

/// The next ID for a follower or one of its requests.
static NEXT: AtomicU64 = AtomicU64::new(1);

/// The outstanding requests for records or for page copies to compare, each with the channel for its response.
pub(crate) type Fetches = Mutex<HashMap<RequestId, mpsc::Sender<Message>>>;

/// Returns a new request ID whose response is routed through [`PendingFetches`].
pub(crate) fn next_fetch_request() -> RequestId {
    RequestId::new(FETCH_REQUEST | NEXT.fetch_add(1, Ordering::Relaxed))
}

/// The records of consecutive, complete mini-transactions.
#[derive(Debug)]
pub struct Stretch {
    /// The LSN of the last record.
    pub upto: Lsn,
    /// The encoded records. Their `prev_pg_lsn` is not meaningful.
    pub records: Vec<u8>,
}

/// A consumer of the volume's durable records, in LSN order. Created by [`crate::Volume::follow`].
pub struct Follower {
    core: Arc<Core>,
    id: u64,
    patience: Mutex<Duration>,
}

impl Follower {
    pub(crate) fn new(core: Arc<Core>, limit_bytes: usize, bell: Box<dyn Fn() + Send>) -> Self {
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        core.writing
            .lock()
            .tail
            .followers
            .insert(id, Wants { after: Lsn::ZERO, limit_bytes, floor: Lsn::MAX, backpressure: None, bell });
        Self { core, id, patience: Mutex::new(PATIENCE) }
    }

    /// Returns the records between two consistency points, or a prefix of them. Returns `None` if the nodes no longer
    /// have them. Blocks if they are not in memory.
    ///
    /// # Errors
    /// Fails if this writer has terminated, or no segment of some group responds.
    ///
    /// # Panics
    /// Panics if `upto` is not durable.
    pub fn records(&self, after: Lsn, upto: Lsn) -> Result<Option<Stretch>, VolumeError> {
        assert!(upto <= self.core.waiters.vdl(), "record {upto} may yet be voided");
        let mut stretch = Stretch { upto: after, records: Vec::new() };
        while stretch.upto < upto && stretch.records.len() < STRETCH_BYTES {
            // Grow the buffer here rather than under the lock.
            let (len, spare) = (stretch.records.len(), stretch.records.spare_capacity_mut().len());
            if spare < len.min(MAX_MTR_BYTES) {
                // Doubling would reach a size for which the allocator creates a new mapping every time.
                stretch.records.reserve_exact((3 * len).min(STRETCH_BYTES + MAX_MTR_BYTES - len));
            }
            if !self.core.writing.lock().tail.extend(&mut stretch, upto) {
                break;
            }
        }
        if after < upto && stretch.records.is_empty() { self.fetch(after, upto) } else { Ok(Some(stretch)) }
    }

    /// Allows the records up to `upto` to be dropped from memory, because this follower no longer needs them.
    pub fn forget(&self, upto: Lsn) {
        let tail = &mut self.core.writing.lock().tail;
        tail.followers.entry(self.id).and_modify(|wants| wants.after = upto);
        tail.trim();
    }

    /// Sets how this follower slows down writers. The setting expires after `lease`, so that a hung follower does not
    /// slow them forever.
    pub fn set_backpressure(&self, backpressure: Option<Backpressure>, lease: Duration) {
        let backpressure = backpressure.map(|backpressure| (backpressure, Instant::now() + lease));
        let mut writing = self.core.writing.lock();
        writing.tail.followers.entry(self.id).and_modify(|wants| wants.backpressure = backpressure);
        unlock_and_notify(writing);
    }

    /// The approximate number of bytes retained in memory for this follower.
    pub fn kept_bytes(&self) -> usize {
        let tail = &self.core.writing.lock().tail;
        tail.bytes_above(tail.followers[&self.id].after)
    }

    /// Prevents the read floor from rising above `lsn` until the next call. `Lsn::MAX` releases the pin. The floor may
    /// already be higher, so a new pin only protects read points from the returned VDL on.
    pub fn hold_read_floor(&self, lsn: Lsn) -> Lsn {
        let mut writing = self.core.writing.lock();
        writing.tail.followers.entry(self.id).and_modify(|wants| wants.floor = lsn);
        self.core.note_holds(&mut writing);
        writing.writer.vdl()
    }

    /// Reads pages as of VDL, and pins the read floor during the call. Blocks.
    ///
    /// # Errors
    /// Same as [`crate::Volume::read_page`].
    pub fn read_pages(&self, pages: &[PageId]) -> Result<Vec<Page>, VolumeError> {
        let read = ranges::read(&*self.core, pages, self.hold_read_floor(self.core.waiters.vdl()), None);
        self.hold_read_floor(Lsn::MAX);
        read.into_iter().collect()
    }

    /// Waits until all records appended so far are durable.
    ///
    /// # Errors
    /// Fails if this writer has terminated.
    pub fn wait_for_appended(&self) -> Result<(), VolumeError> {
        let writing = self.core.writing.lock();
        let last = writing.before(writing.writer.next_lsn());
        drop(writing);
        self.core.send_for(last);
        self.core.waiters.wait_blocking(last)
    }

    /// Whether `lsn` is permanently part of the volume: neither truncated nor above VDL.
    pub fn is_durable(&self, lsn: Lsn) -> bool {
        let writer = &self.core.writing.lock().writer;
        lsn <= writer.vdl() && !writer.history().is_voided(lsn)
    }

    /// Whether a node's disk is full or nearly full. Pages discarded above the read floor free no space.
    pub fn is_disk_short(&self) -> bool {
        self.core.writing.lock().disk_full.is_short()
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
    fn fetch(&self, after: Lsn, upto: Lsn) -> Result<Option<Stretch>, VolumeError> {
        let mut batches = Vec::new();
        let groups = self.core.writing.lock().writer.group_count() as u32;
        for pg in (0..groups).map(PgId::new) {
            batches.extend(self.fetch_group(pg, after)?);
        }
        let mut all: Vec<_> = batches.iter().flat_map(|batch| records(batch.bytes()).flatten()).collect();
        all.sort_by_key(|record| record.lsn());
        let (mut stretch, mut last, mut whole_bytes) =
            (Stretch { upto: after, records: Vec::new() }, after, 0);
        for record in all {
            if record.header().prev_volume_lsn != last || record.lsn() > upto || whole_bytes >= STRETCH_BYTES
            {
                break;
            }
            stretch.records.extend_from_slice(record.bytes());
            last = record.lsn();
            if record.header().flags.is_cpl() {
                (stretch.upto, whole_bytes) = (last, stretch.records.len());
            }
        }
        stretch.records.truncate(whole_bytes);
        Ok((whole_bytes > 0).then_some(stretch))
    }

    /// Fetches a group's first records above `after`. Returns `None` if there are none, or the nodes no longer have
    /// them.
    fn fetch_group(&self, pg: PgId, after: Lsn) -> Result<Option<RecordBatch>, VolumeError> {
        let writing = self.core.writing.lock();
        let Some(upto) = writing.writer.pg_tail(pg).filter(|tail| *tail > after) else { return Ok(None) };
        let volume_epoch = writing.writer.volume_epoch();
        let placed =
            writing.writer.segments(pg).filter_map(|view| Some((*writing.nodes.get(&view.segment)?, view)));
        let mut sources: Vec<_> = placed.filter(|(node, _)| !writing.unreachable.contains(node)).collect();
        drop(writing);
        sources.sort_by_key(|(_, view)| !(view.ready && view.scl >= upto));
        let mut outcome =
            Err(VolumeError::Unavailable(format!("no segment of group {pg} gives its records")));
        for (node, view) in sources {
            let to = Address { pg, segment: view.segment };
            let request = next_fetch_request();
            match self
                .ask(node, FetchRecords { to, request, volume_epoch, after, upto, max_bytes: FETCH_BYTES })?
            {
                Some(Message::Records(Records { batch: Some(batch), .. })) => return Ok(Some(batch)),
                Some(Message::Refused(Refused {
                    reason: Refusal::RecordsCollected { .. } | Refusal::Damaged,
                    ..
                })) => {
                    outcome = Ok(None);
                }
                _ => {}
            }
        }
        outcome
    }

    fn ask(&self, node: NodeId, fetch: FetchRecords) -> Result<Option<Message>, VolumeError> {
        let (answer, answered) = mpsc::channel();
        self.core.fetches.lock().insert(fetch.request, answer);
        self.core.transport.send(node, Message::FetchRecords(fetch));
        let (begun, patience) = (Instant::now(), *self.patience.lock());
        let may_come =
            || self.core.waiters.ended().is_none() && !self.core.writing.lock().unreachable.contains(&node);
        let answer = loop {
            match answered.recv_timeout(LOOK) {
                Err(mpsc::RecvTimeoutError::Timeout) if begun.elapsed() < patience && may_come() => {}
                answer => break answer.ok(),
            }
        };
        if begun.elapsed() >= patience
            || matches!(answer, Some(Message::Records(Records { batch: Some(_), .. })))
        {
            *self.patience.lock() = (2 * begun.elapsed()).clamp(PATIENCE, MAX_PATIENCE);
        }
        self.core.fetches.lock().remove(&fetch.request);
        self.core.waiters.ended().map_or(Ok(answer), Err)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut writing = self.core.writing.lock();
        writing.tail.followers.remove(&self.id);
        writing.tail.trim();
        self.core.note_holds(&mut writing);
    }
}

impl Writing {
    /// The LSN of the record that precedes `lsn` in the volume, skipping truncated ranges.
    pub(crate) fn before(&self, lsn: Lsn) -> Lsn {
        self.writer.history().clipped(lsn.checked_sub(1).unwrap_or_default())
    }
}
