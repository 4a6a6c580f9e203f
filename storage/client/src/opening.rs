//! Making and opening a volume: the driver of the protocol's opening machine.

mod headway;
mod recovering;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{
    Copies, History, Message, NodeId, VoidedRange, VolumeCounters, VolumeGeometry, VolumeId, VolumeLayout,
    WriterCore, Zone,
};

use crate::core::Core;
use crate::error::{MetadataError, OpenError, VolumeError};
use crate::growth::{Growth, read_volume};
use crate::membership::{self, Changes};
use crate::metadata::{MetadataStore, VOLUME_KEY, VolumeRecord};
use crate::placement::Placement;
use crate::read_only::ReadOnlyVolume;
use crate::transport::{Load, Transport};
use crate::volume::Volume;
use recovering::Recovery;

/// An opening that the metadata store has misled begins again at most so often.
const RETRIES: usize = 4;

/// What a volume is made with; fixed for good.
#[derive(Clone, Debug)]
pub struct VolumeShape {
    /// Random, unique.
    pub volume: VolumeId,
    /// Pages in each segment.
    pub segment_pages: u64,
    /// How many LSNs may be above the allocation base.
    pub allocation_limit: u64,
    /// Zero, unless it is to be given another volume's pages. Then its records are numbered far above this.
    pub base_lsn: Lsn,
    /// The nodes that every protection group has a segment on, and their zones.
    pub nodes: Vec<(NodeId, Zone)>,
    /// Whether only one segment in each zone keeps page images. It needs nodes with shards of their own.
    pub has_tails: bool,
    /// Segments in each group. `nodes` must be in as many zones as that takes, and no others.
    pub copies: Copies,
}

/// How a volume is written.
#[derive(Clone, Copy, Debug)]
pub struct WriterOptions {
    /// The cap on bytes of records above VDL.
    pub max_unacked_bytes: u64,
    /// How many bytes that a write quorum holds are kept for slower segments.
    pub max_straggler_bytes: u64,
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self { max_unacked_bytes: 32 << 20, max_straggler_bytes: 64 << 20 }
    }
}

/// How a volume is opened.
#[derive(Clone, Debug, Default)]
pub struct OpenOptions {
    /// How it is written.
    pub writer: WriterOptions,
    /// The nodes that have joined the cluster. Those that the volume's record names need not be among them.
    pub nodes: Vec<(NodeId, Zone)>,
    /// An opening that takes long returns as soon as pages can be read, and goes on in the background. Commits wait for it, and
    /// for this time more: the read lease that silent segments may have given to the writer before.
    pub early_reads: Option<Duration>,
}

impl From<WriterOptions> for OpenOptions {
    fn from(writer: WriterOptions) -> Self {
        Self { writer, ..Self::default() }
    }
}

/// Where a transport hands in what nodes send. Clones share it. Made before the volume, because nodes answer
/// while it is being opened.
#[derive(Clone, Default)]
pub struct Receiver {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Set once the volume is open; from then on messages go there.
    core: OnceLock<Arc<Core>>,
    /// On a reader: who gets the answers to its reads, also once it is promoted.
    reader: OnceLock<Arc<ReadOnlyVolume>>,
    early: Mutex<VecDeque<Message>>,
    arrived: Condvar,
    failed: Mutex<Option<String>>,
    /// Nodes that the transport has no connection to.
    unreachable: Arc<Mutex<HashSet<NodeId>>>,
}

impl Receiver {
    /// A receiver for a volume that is about to be opened.
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn serve_reader(
        &self,
        make: impl FnOnce(Arc<Mutex<HashSet<NodeId>>>) -> ReadOnlyVolume,
    ) -> Arc<ReadOnlyVolume> {
        Arc::clone(self.shared.reader.get_or_init(|| Arc::new(make(Arc::clone(&self.shared.unreachable)))))
    }

    /// Takes messages in, and leaves the vector empty. Does not block for long.
    pub fn deliver(&self, messages: &mut Vec<Message>) {
        if let Some(reader) = self.shared.reader.get() {
            messages.retain(|message| !reader.take(message));
        }
        if let Some(core) = self.shared.core.get() {
            if !core.is_recovering.load(Ordering::Acquire) {
                core.take(messages);
                messages.clear();
                return;
            }
            messages.retain(|message| !core.take_while_recovering(message));
        }
        // These notices answer nothing that an opening has asked, and are repeated.
        messages.retain(|message| {
            !crate::disk_full::is_low_notice(message) && redoubt_protocol::log_fill_of(message).is_none()
        });
        self.shared.early.lock().extend(messages.drain(..));
        self.shared.arrived.notify_all();
    }

    /// Hands `send` what is to be sent, under the volume's lock. Returns whether `max_bytes` kept something back.
    pub fn load(&self, load: Load<'_>, send: &mut dyn FnMut(NodeId, Message)) -> bool {
        self.shared
            .core
            .get()
            .is_some_and(|core| !core.is_recovering.load(Ordering::Acquire) && core.load(load, send))
    }

    /// The lowest read point that may still be asked for.
    pub fn read_floor(&self) -> Lsn {
        self.shared.core.get().map_or(Lsn::ZERO, |core| core.read_floor())
    }

    /// The nodes cannot free space before they know that VDL and read floor have reached `lsn`.
    pub fn positions_wanted(&self, lsn: Lsn) {
        if let Some(core) = self.shared.core.get() {
            core.positions_wanted(lsn);
        }
    }

    /// A connection to a node stands, a new one perhaps: whatever was under way on an earlier one is lost.
    pub fn connected(&self, node: NodeId) {
        self.shared.unreachable.lock().remove(&node);
        if let Some(core) = self.shared.core.get() {
            core.set_reachable(node, true);
        }
    }

    /// There is no connection to a node.
    pub fn disconnected(&self, node: NodeId) {
        self.shared.unreachable.lock().insert(node);
        if let Some(core) = self.shared.core.get() {
            core.set_reachable(node, false);
        }
    }

    /// To be called at an interval of some round trips by a transport that can lose messages, or whose nodes
    /// hear of positions only when they are told: announces positions that moved, asks whether this writer is
    /// fenced, and with `resend` sends again what made no progress.
    pub fn tick(&self, resend: bool) {
        if let Some(core) = self.shared.core.get() {
            core.tick(resend);
        }
    }

    /// The nodes are gone for good: whoever waits for the volume is told so.
    pub fn fail(&self, reason: String) {
        *self.shared.failed.lock() = Some(reason.clone());
        self.shared.arrived.notify_all();
        if let Some(core) = self.shared.core.get() {
            core.end(VolumeError::Unavailable(reason));
        }
    }

    /// Ends an opening that has not returned, and every later one.
    pub fn cancel_opening(&self) {
        if self.shared.core.get().is_none() {
            self.fail("the opening was cancelled".into());
        }
    }

    /// For when the core can be found: who comes or goes from here on tells it.
    fn tell_unreachable(&self, core: &Core) {
        self.shared.unreachable.lock().iter().for_each(|node| core.set_reachable(*node, false));
    }

    /// Waits for a message until the deadline.
    pub(crate) fn next(&self, deadline: Instant) -> Option<Message> {
        let mut early = self.shared.early.lock();
        loop {
            if let Some(message) = early.pop_front() {
                return Some(message);
            }
            if self.shared.failed.lock().is_some() {
                return None;
            }
            if self.shared.arrived.wait_until(&mut early, deadline).timed_out() {
                return early.pop_front();
            }
        }
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.shared.failed.lock().clone()
    }
}

impl Volume {
    /// Makes a volume with one protection group, and opens it.
    ///
    /// # Errors
    /// `Exists`, or when the nodes or the metadata store do not answer.
    pub fn create(
        shape: &VolumeShape,
        options: WriterOptions,
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: &Receiver,
    ) -> Result<Self, OpenError> {
        let record = VolumeRecord {
            volume: shape.volume,
            segment_pages: shape.segment_pages,
            allocation_limit: shape.allocation_limit,
            volume_epoch: VolumeEpoch::new(1),
            next_segment: 1,
            groups: 0,
            nodes: shape.nodes.clone(),
        };
        match metadata.compare_and_set(VOLUME_KEY, None, &record.encode()) {
            Ok(_) => {}
            // An attempt that did not get as far as its first group left nothing but this.
            Err(MetadataError::Conflict) => {
                let (left, _) = read_volume(&*metadata).map_err(into_open_error)?;
                if left.groups > 0 || left.nodes != record.nodes {
                    return Err(OpenError::Exists);
                }
            }
            Err(error) => return Err(error.into()),
        }
        create_first_group(shape, &*metadata, &*transport, receiver)?;
        Self::open(options, metadata, transport, receiver)
    }

    /// Whether the opening goes on in the background, so that nothing becomes durable yet.
    pub fn is_recovering(&self) -> bool {
        self.core.is_recovering.load(Ordering::Acquire)
    }

    /// Opens a volume: takes the next epoch, seals, recovers, voids. There is no redo replay.
    ///
    /// # Errors
    /// When there is no volume, another opener is faster, or too few segments answer.
    pub fn open(
        options: impl Into<OpenOptions>,
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: &Receiver,
    ) -> Result<Self, OpenError> {
        let (options, mut retries): (OpenOptions, _) = (options.into(), 0..RETRIES);
        let (record, changes, recovery) = loop {
            let record = take_epoch(&*metadata)?;
            let changes = Changes::new(&record);
            let mut recovery =
                Recovery::begin(&record, &options, metadata.clone(), transport.clone(), receiver.clone())?;
            match recovery.run(&changes, options.early_reads.is_some()) {
                Ok(()) => break (record, changes, recovery),
                Err(error) if recovery.was_misled() && retries.next().is_some() => {
                    tracing::warn!(%error, "the opening begins again");
                    Self::verify_layout(&options.nodes, &*metadata, &*transport, receiver)?;
                }
                Err(error) => return Err(error),
            }
        };
        let WriterOptions { max_unacked_bytes, max_straggler_bytes } = options.writer;
        let geometry = VolumeGeometry::new(record.segment_pages)
            .ok_or_else(|| MetadataError::Damaged("the volume's segments have no pages".into()))?;
        let start = recovery.opening.writer_start(geometry, max_unacked_bytes, max_straggler_bytes);
        let writer = WriterCore::open(start.expect("the volume is readable"));
        let core = Arc::new(Core::new(writer, &record, transport, metadata, changes));
        core.is_recovering.store(!recovery.is_done(), Ordering::SeqCst);
        if receiver.shared.core.set(Arc::clone(&core)).is_err() {
            panic!("a receiver serves one volume");
        }
        receiver.tell_unreachable(&core);
        if let Some(reason) = receiver.failure() {
            core.end(VolumeError::Unavailable(reason));
        }
        core.ring();
        match recovery.is_done() {
            true => membership::start(&core),
            false => recovery.finish_behind(Arc::clone(&core), options.early_reads.unwrap_or_default())?,
        }
        Ok(Self::new(core))
    }
}

/// A volume that branches off another one leaves so many LSNs to that one, so that a position tells whose it is.
const BRANCH_GAP_LSNS: u64 = 1 << 40;

/// Makes the segments of group 0 and names it.
fn create_first_group(
    &VolumeShape { base_lsn, has_tails, copies, .. }: &VolumeShape,
    metadata: &dyn MetadataStore,
    transport: &dyn Transport,
    receiver: &Receiver,
) -> Result<(), OpenError> {
    let (record, _) = read_volume(metadata).map_err(into_open_error)?;
    let skipped = (base_lsn > Lsn::ZERO).then_some(VoidedRange {
        after: Lsn::ZERO,
        upto: Lsn::new(base_lsn.get().saturating_add(BRANCH_GAP_LSNS)),
        epoch: VolumeEpoch::ZERO,
    });
    let history = History::from_ranges(VolumeEpoch::ZERO, Vec::from_iter(skipped));
    let history = Arc::new(history.expect("one range is in order"));
    let counters = VolumeCounters { groups: 0, ..record.counters() };
    let layout = VolumeLayout {
        volume: record.volume,
        segment_pages: record.segment_pages,
        counters,
        groups: Vec::new(),
    };
    let wait = |deadline| match (receiver.next(deadline), receiver.failure()) {
        (Some(Message::Refused(refused)), _) => Err(VolumeError::Unavailable(refused.reason.to_string())),
        (_, Some(reason)) => Err(VolumeError::Unavailable(reason)),
        (message, None) => Ok(Vec::from_iter(message)),
    };
    let grow =
        || {
            Ok(Growth::begin(metadata, &layout, history, &mut Placement::default(), copies, has_tails)?
                .run(metadata, transport, &layout, |_| (), wait)??)
        };
    grow().map(drop).map_err(into_open_error)
}

/// Takes the next volume epoch, durably, before it is used.
fn take_epoch(metadata: &dyn MetadataStore) -> Result<VolumeRecord, OpenError> {
    let stored = metadata.read(VOLUME_KEY)?.ok_or(OpenError::Absent)?;
    let mut record = VolumeRecord::decode(&stored.value)?;
    VolumeCounters { volume_epoch: record.volume_epoch, next_segment: record.next_segment, .. } =
        record.counters().for_next_writer();
    metadata.compare_and_set(VOLUME_KEY, Some(stored.revision), &record.encode())?;
    Ok(record)
}

fn into_open_error(error: VolumeError) -> OpenError {
    match error {
        VolumeError::Metadata(error) => error.into(),
        VolumeError::Fenced { by } => OpenError::Overtaken { by },
        VolumeError::Unavailable(reason) => OpenError::Unavailable(reason),
        error => OpenError::Unavailable(error.to_string()),
    }
}
