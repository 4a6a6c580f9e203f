//! Following the log at its writer: durable records in the volume's order, from memory or else from the nodes.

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

/// A stretch ends with the mini-transactions that bring it to about this size.
pub const STRETCH_BYTES: usize = 4 << 20;
/// Asked of a group at a time: its part of any one mini-transaction fits.
const FETCH_BYTES: u32 = 2 * MAX_MTR_BYTES as u32;
/// How long one segment is waited for at first. A silence doubles it, and an answer sets it to twice the time that it took.
const PATIENCE: Duration = Duration::from_secs(10);
const MAX_PATIENCE: Duration = Duration::from_secs(320);
/// How often a waiting follower looks whether an answer can still come.
const LOOK: Duration = Duration::from_millis(250);

/// Numbers followers and their requests.
static NEXT: AtomicU64 = AtomicU64::new(1);

/// Requests for records, or for copies to compare, that are under way.
pub(crate) type Fetches = Mutex<HashMap<RequestId, mpsc::Sender<Message>>>;

/// A request whose answer goes to its entry in [`Fetches`].
pub(crate) fn next_fetch_request() -> RequestId {
    RequestId::new(FETCH_REQUEST | NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Whole mini-transactions that follow one another.
#[derive(Debug)]
pub struct Stretch {
    /// The last record.
    pub upto: Lsn,
    /// The encoded records. Their `prev_pg_lsn` means nothing.
    pub records: Vec<u8>,
}

/// See the module, and [`crate::Volume::follow`].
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

    /// The records between two consistency points, or the first of them; nothing when the nodes have them no more. Blocks
    /// when they are not in memory.
    ///
    /// # Errors
    /// When this writer is over, or no segment of a group answers.
    ///
    /// # Panics
    /// When `upto` is not durable.
    pub fn records(&self, after: Lsn, upto: Lsn) -> Result<Option<Stretch>, VolumeError> {
        assert!(upto <= self.core.waiters.vdl(), "record {upto} may yet be voided");
        let mut stretch = Stretch { upto: after, records: Vec::new() };
        while stretch.upto < upto && stretch.records.len() < STRETCH_BYTES {
            // It grows here rather than under the lock.
            let (len, spare) = (stretch.records.len(), stretch.records.spare_capacity_mut().len());
            if spare < len.min(MAX_MTR_BYTES) {
                // Doubling would end at a size that the allocator maps anew each time.
                stretch.records.reserve_exact((3 * len).min(STRETCH_BYTES + MAX_MTR_BYTES - len));
            }
            if !self.core.writing.lock().tail.extend(&mut stretch, upto) {
                break;
            }
        }
        if after < upto && stretch.records.is_empty() { self.fetch(after, upto) } else { Ok(Some(stretch)) }
    }

    /// Records up to this one need not be kept in memory for this follower.
    pub fn forget(&self, upto: Lsn) {
        let tail = &mut self.core.writing.lock().tail;
        tail.followers.entry(self.id).and_modify(|wants| wants.after = upto);
        tail.trim();
    }

    /// Says how this follower slows writers. That ends after `lease`, because a follower that hangs must slow nobody.
    pub fn set_backpressure(&self, backpressure: Option<Backpressure>, lease: Duration) {
        let backpressure = backpressure.map(|backpressure| (backpressure, Instant::now() + lease));
        let mut writing = self.core.writing.lock();
        writing.tail.followers.entry(self.id).and_modify(|wants| wants.backpressure = backpressure);
        unlock_and_notify(writing);
    }

    /// About how much is kept for it.
    pub fn kept_bytes(&self) -> usize {
        let tail = &self.core.writing.lock().tail;
        tail.bytes_above(tail.followers[&self.id].after)
    }

    /// Keeps the read floor from rising above `lsn`, until the next call; `Lsn::MAX` lets it go. The floor may be higher
    /// already, so a first hold is good from the VDL on that is returned.
    pub fn hold_read_floor(&self, lsn: Lsn) -> Lsn {
        let mut writing = self.core.writing.lock();
        writing.tail.followers.entry(self.id).and_modify(|wants| wants.floor = lsn);
        self.core.note_holds(&mut writing);
        writing.writer.vdl()
    }

    /// Pages as of the durable end, under a hold that ends with the call. Blocks.
    ///
    /// # Errors
    /// As [`crate::Volume::read_page`].
    pub fn read_pages(&self, pages: &[PageId]) -> Result<Vec<Page>, VolumeError> {
        let read = ranges::read(&*self.core, pages, self.hold_read_floor(self.core.waiters.vdl()), None);
        self.hold_read_floor(Lsn::MAX);
        read.into_iter().collect()
    }

    /// Waits until all that was appended so far is durable.
    ///
    /// # Errors
    /// When this writer is over.
    pub fn wait_for_appended(&self) -> Result<(), VolumeError> {
        let writing = self.core.writing.lock();
        let last = writing.before(writing.writer.next_lsn());
        drop(writing);
        self.core.send_for(last);
        self.core.waiters.wait_blocking(last)
    }

    /// Whether this position is part of the volume for good: neither voided nor above VDL.
    pub fn is_durable(&self, lsn: Lsn) -> bool {
        let writer = &self.core.writing.lock().writer;
        lsn <= writer.vdl() && !writer.history().is_voided(lsn)
    }

    /// Whether a node's disk is full, or nearly so. What is discarded above the read floor frees no space.
    pub fn is_disk_short(&self) -> bool {
        self.core.writing.lock().disk_full.is_short()
    }

    /// The cluster's metadata, for what a follower must know under the next writer.
    pub fn metadata(&self) -> &dyn MetadataStore {
        &*self.core.metadata
    }

    /// Pages in each segment.
    pub fn segment_pages(&self) -> u64 {
        self.core.segment_pages
    }

    /// Merges the first records of every group, as far as the volume's chain is whole.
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

    /// A group's first records above `after`; nothing when there are none, or none any more.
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
    /// The record that the one with this number follows in the volume.
    pub(crate) fn before(&self, lsn: Lsn) -> Lsn {
        self.writer.history().clipped(lsn.checked_sub(1).unwrap_or_default())
    }
}
