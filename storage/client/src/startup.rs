//! Creates and opens volumes, by driving the protocol's `RecoveryCore`.

mod progress;
mod recovery;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{
    CopyCount, Message, NodeId, TruncatedRange, TruncationHistory, VolumeCounters, VolumeGeometry, VolumeId,
    VolumeLayout, WriterCore, Zone,
};

use crate::core::VolumeCore;
use crate::error::{MetadataError, OpenError, VolumeError};
use crate::growth::{AddGroupDriver, read_volume_record};
use crate::image_support::ImageSupport;
use crate::membership::{self, MembershipDriver};
use crate::metadata::{MetadataStore, VOLUME_KEY, VolumeRecord};
use crate::notices::is_notice;
use crate::placement::SegmentPlacement;
use crate::read_only::ReadOnlyVolume;
use crate::transport::{DrainOptions, Transport};
use crate::volume::Volume;
use recovery::Recovery;

/// The maximum number of times that recovery restarts after it was given stale metadata.
const MAX_RECOVERY_RESTARTS: usize = 4;

/// The parameters with which a volume is created. They never change.
#[derive(Clone, Debug)]
pub struct VolumeParameters {
    /// The volume's random, unique ID.
    pub volume: VolumeId,
    /// The number of pages in each segment.
    pub segment_pages: u64,
    /// The maximum number of LSNs that a writer may allocate beyond the durable end of the log.
    pub lsn_allocation_limit: u64,
    /// For a clone or a restore, the last LSN of the source volume that supplies the new volume's pages. The new
    /// volume's LSNs start far above this LSN. It is zero for a volume that starts empty.
    pub base_lsn: Lsn,
    /// The nodes on which every protection group has a segment, and their zones.
    pub nodes: Vec<(NodeId, Zone)>,
    /// Whether to use tail segments, which store only records, so that only one segment per zone stores page images.
    /// Requires that nodes do not share shards.
    pub has_tail_segments: bool,
    /// The number of segments in each group. `nodes` must span exactly the zones that this requires.
    pub copies: CopyCount,
}

/// Limits on the records that a writer keeps in memory.
#[derive(Clone, Copy, Debug)]
pub struct WriterOptions {
    /// The maximum number of bytes of records above VDL.
    pub max_unacked_bytes: u64,
    /// The maximum number of bytes of records that are retained for slower segments after a write quorum has
    /// acknowledged them.
    pub max_straggler_bytes: u64,
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self { max_unacked_bytes: 32 << 20, max_straggler_bytes: 64 << 20 }
    }
}

/// Options for opening a volume.
#[derive(Clone, Debug, Default)]
pub struct OpenOptions {
    /// The writer's limits.
    pub writer: WriterOptions,
    /// The nodes that have joined the cluster. This need not include the nodes listed in the volume record.
    pub nodes: Vec<(NodeId, Zone)>,
    /// Enables reads before a slow recovery has finished. If set, `open` returns as soon as pages can be read, and
    /// recovery continues in the background.
    ///
    /// The value is the length of the read lease that unreachable segments may have granted to the previous writer.
    /// Commits wait both for recovery to finish and for that lease to expire.
    pub early_read_lease: Option<Duration>,
}

impl From<WriterOptions> for OpenOptions {
    fn from(writer: WriterOptions) -> Self {
        Self { writer, ..Self::default() }
    }
}

/// The handle through which a transport delivers messages from the nodes. Its clones share one state. It is created
/// before the volume, because nodes already respond during recovery.
#[derive(Clone, Default)]
pub struct NodeMessageReceiver {
    shared: Arc<MessageReceiverState>,
}

#[derive(Default)]
struct MessageReceiverState {
    /// The open volume's shared state. Once it is set, messages are delivered to it.
    core: OnceLock<Arc<VolumeCore>>,
    /// The read-only volume of a reader instance. It receives the responses to its page reads, even after the instance
    /// is promoted.
    reader: OnceLock<Arc<ReadOnlyVolume>>,
    startup_messages: Mutex<VecDeque<Message>>,
    message_arrived: Condvar,
    failure: Mutex<Option<String>>,
    /// Nodes that the transport has no connection to.
    unreachable_nodes: Arc<Mutex<HashSet<NodeId>>>,
    image_support: ImageSupport,
}

impl NodeMessageReceiver {
    /// Creates a receiver for a volume that is about to be opened.
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn attach_reader(
        &self,
        make: impl FnOnce(Arc<Mutex<HashSet<NodeId>>>) -> ReadOnlyVolume,
    ) -> Arc<ReadOnlyVolume> {
        Arc::clone(
            self.shared.reader.get_or_init(|| Arc::new(make(Arc::clone(&self.shared.unreachable_nodes)))),
        )
    }

    /// Delivers received messages and leaves the vector empty. Does not block for long.
    pub fn deliver(&self, messages: &mut Vec<Message>) {
        if let Some(reader) = self.shared.reader.get() {
            messages.retain(|message| !reader.handle_response(message));
        }
        if let Some(core) = self.shared.core.get() {
            if !core.is_recovering.load(Ordering::Acquire) {
                core.handle_messages(messages);
                messages.clear();
                return;
            }
            messages.retain(|message| !core.handle_during_recovery(message));
        }
        // Drop these notices. They are not responses to the recovery, and the nodes repeat them.
        messages.retain(|message| !is_notice(message));
        self.shared.startup_messages.lock().extend(messages.drain(..));
        self.shared.message_arrived.notify_all();
    }

    /// Passes the writer's outgoing messages to `send`. Their records are encoded on this thread, after the volume's lock
    /// is released. Returns whether some were held back by the limit `load.max_bytes`.
    ///
    /// Calls for the same protection group must not overlap, or its batches may be passed on out of order.
    pub fn drain_outgoing(&self, load: DrainOptions<'_>, send: &mut dyn FnMut(NodeId, Message)) -> bool {
        self.shared.core.get().is_some_and(|core| {
            !core.is_recovering.load(Ordering::Acquire) && core.drain_outgoing(load, send)
        })
    }

    /// The lowest read point that may still be requested.
    pub fn read_floor(&self) -> Lsn {
        self.shared.core.get().map_or(Lsn::ZERO, |core| core.read_floor())
    }

    /// Arranges for VDL and the read floor to be sent to the nodes once both have reached `lsn`. The nodes cannot free
    /// space until then.
    pub fn request_lsn_announcement(&self, lsn: Lsn) {
        if let Some(core) = self.shared.core.get() {
            core.request_position_announcement(lsn);
        }
    }

    /// Reports that a connection to a node is established. It may be a new one, so messages in flight on an earlier
    /// connection count as lost.
    pub fn on_connected(&self, node: NodeId, accepts_compressed_images: bool) {
        self.shared.image_support.on_connected(node, accepts_compressed_images);
        self.shared.unreachable_nodes.lock().remove(&node);
        if let Some(core) = self.shared.core.get() {
            self.shared.image_support.update(core);
            core.set_reachable(node, true);
        }
    }

    /// Returns whether the messages are those of a writer that has opened its volume.
    pub fn has_writer(&self) -> bool {
        self.shared.core.get().is_some()
    }

    /// Reports that there is no connection to a node.
    pub fn on_disconnected(&self, node: NodeId) {
        self.shared.image_support.on_disconnected(node);
        self.shared.unreachable_nodes.lock().insert(node);
        if let Some(core) = self.shared.core.get() {
            core.set_reachable(node, false);
        }
    }

    /// Does the volume's periodic work. It sends VDL and the read floor to the nodes if they have advanced, and checks
    /// whether this writer is fenced. With `resend`, it also resends unacknowledged messages.
    ///
    /// A transport must call this every few round trips if it can lose messages, or if its nodes learn VDL and the read
    /// floor only from messages.
    pub fn tick(&self, resend: bool) {
        if let Some(core) = self.shared.core.get() {
            core.tick(resend);
            self.shared.image_support.update(core);
        }
    }

    /// Reports that the nodes are permanently gone. All threads that wait for the volume get an error.
    pub fn fail(&self, reason: String) {
        *self.shared.failure.lock() = Some(reason.clone());
        self.shared.message_arrived.notify_all();
        if let Some(core) = self.shared.core.get() {
            core.terminate(VolumeError::Unavailable(reason));
        }
    }

    /// Cancels an `open` that has not returned yet, and every later one.
    pub fn cancel_open(&self) {
        if self.shared.core.get().is_none() {
            self.fail("opening the volume was cancelled".into());
        }
    }

    /// Tells `core` which nodes are unreachable right now. Call this after attaching `core` to this receiver, because
    /// from then on it is only told of changes.
    fn sync_unreachable_nodes(&self, core: &VolumeCore) {
        self.shared.unreachable_nodes.lock().iter().for_each(|node| core.set_reachable(*node, false));
    }

    /// Waits for a message until the deadline.
    pub(crate) fn recv_until(&self, deadline: Instant) -> Option<Message> {
        let mut early = self.shared.startup_messages.lock();
        loop {
            if let Some(message) = early.pop_front() {
                return Some(message);
            }
            if self.shared.failure.lock().is_some() {
                return None;
            }
            if self.shared.message_arrived.wait_until(&mut early, deadline).timed_out() {
                return early.pop_front();
            }
        }
    }

    pub(crate) fn failure_message(&self) -> Option<String> {
        self.shared.failure.lock().clone()
    }
}

impl Volume {
    /// Creates a volume with one protection group, and opens it.
    ///
    /// # Errors
    /// Returns `AlreadyExists` if there is a volume already. Also fails if the nodes or the metadata store do not
    /// respond.
    pub fn create(
        shape: &VolumeParameters,
        options: WriterOptions,
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: &NodeMessageReceiver,
    ) -> Result<Self, OpenError> {
        let record = VolumeRecord {
            volume: shape.volume,
            segment_pages: shape.segment_pages,
            lsn_allocation_limit: shape.lsn_allocation_limit,
            volume_epoch: VolumeEpoch::new(1),
            next_segment_id: 1,
            group_count: 0,
            nodes: shape.nodes.clone(),
        };
        match metadata.compare_and_set(VOLUME_KEY, None, &record.encode()) {
            Ok(_) => {}
            // An earlier attempt that failed before creating its first group has left only this record.
            Err(MetadataError::Conflict) => {
                let (left, _) = read_volume_record(&*metadata).map_err(into_open_error)?;
                if left.group_count > 0 || left.nodes != record.nodes {
                    return Err(OpenError::AlreadyExists);
                }
            }
            Err(error) => return Err(error.into()),
        }
        create_first_group(shape, &*metadata, &*transport, receiver)?;
        Self::open(options, metadata, transport, receiver)
    }

    /// Whether recovery is still running in the background, in which case nothing can become durable yet.
    pub fn is_recovering(&self) -> bool {
        self.core.is_recovering.load(Ordering::Acquire)
    }

    /// Opens a volume: acquires the next epoch, seals the segments, finds the end of the log and truncates the rest.
    /// There is no redo replay.
    ///
    /// # Errors
    /// Fails if there is no volume, another writer opens it with a newer epoch, or too few segments respond.
    pub fn open(
        options: impl Into<OpenOptions>,
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: &NodeMessageReceiver,
    ) -> Result<Self, OpenError> {
        let (options, mut retries): (OpenOptions, _) = (options.into(), 0..MAX_RECOVERY_RESTARTS);
        let (record, changes, recovery) = loop {
            let record = acquire_next_epoch(&*metadata)?;
            let changes = MembershipDriver::new(&record);
            let mut recovery =
                Recovery::begin(&record, &options, metadata.clone(), transport.clone(), receiver.clone())?;
            match recovery.run(&changes, options.early_read_lease.is_some()) {
                Ok(()) => break (record, changes, recovery),
                Err(error) if recovery.may_be_retried() && retries.next().is_some() => {
                    tracing::warn!(%error, "retrying to open the volume");
                    Self::verify_layout(&options.nodes, &*metadata, &*transport, receiver)?;
                }
                Err(error) => return Err(error),
            }
        };
        let WriterOptions { max_unacked_bytes, max_straggler_bytes } = options.writer;
        let geometry = VolumeGeometry::new(record.segment_pages)
            .ok_or_else(|| MetadataError::Damaged("the volume's segments have no pages".into()))?;
        let start = recovery.state_machine.writer_start(geometry, max_unacked_bytes, max_straggler_bytes);
        let writer = WriterCore::open(start.expect("the volume is readable"));
        let core = Arc::new(VolumeCore::new(writer, &record, transport, metadata, changes));
        core.is_recovering.store(!recovery.is_done(), Ordering::SeqCst);
        if receiver.shared.core.set(Arc::clone(&core)).is_err() {
            panic!("a receiver serves one volume");
        }
        receiver.sync_unreachable_nodes(&core);
        receiver.shared.image_support.update(&core);
        if let Some(reason) = receiver.failure_message() {
            core.terminate(VolumeError::Unavailable(reason));
        }
        core.notify_transport();
        match recovery.is_done() {
            true => membership::start_membership_thread(&core),
            false => recovery
                .finish_in_background(Arc::clone(&core), options.early_read_lease.unwrap_or_default())?,
        }
        Ok(Self::new(core))
    }
}

/// The number of LSNs that a clone or restored volume skips after those of its source volume, so that any LSN shows
/// whether it belongs to the source or to the new volume.
const CLONE_SKIPPED_LSNS: u64 = 1 << 40;

/// Creates the segments of group 0 and records the group in the metadata store.
fn create_first_group(
    &VolumeParameters { base_lsn, has_tail_segments, copies, .. }: &VolumeParameters,
    metadata: &dyn MetadataStore,
    transport: &dyn Transport,
    receiver: &NodeMessageReceiver,
) -> Result<(), OpenError> {
    let (record, _) = read_volume_record(metadata).map_err(into_open_error)?;
    let skipped = (base_lsn > Lsn::ZERO).then_some(TruncatedRange {
        start_lsn: Lsn::ZERO,
        end_lsn: Lsn::new(base_lsn.get().saturating_add(CLONE_SKIPPED_LSNS)),
        epoch: VolumeEpoch::ZERO,
    });
    let history = TruncationHistory::from_ranges(VolumeEpoch::ZERO, Vec::from_iter(skipped));
    let history = Arc::new(history.expect("one range is in order"));
    let counters = VolumeCounters { group_count: 0, ..record.counters() };
    let layout = VolumeLayout {
        volume: record.volume,
        segment_pages: record.segment_pages,
        counters,
        groups: Vec::new(),
    };
    let wait = |deadline| match (receiver.recv_until(deadline), receiver.failure_message()) {
        (Some(Message::Rejected(refused)), _) => Err(VolumeError::Unavailable(refused.reason.to_string())),
        (_, Some(reason)) => Err(VolumeError::Unavailable(reason)),
        (message, None) => Ok(Vec::from_iter(message)),
    };
    let grow = || {
        Ok(AddGroupDriver::begin(
            metadata,
            &layout,
            history,
            &mut SegmentPlacement::default(),
            copies,
            has_tail_segments,
        )?
        .run(metadata, transport, &layout, |_| (), wait)??)
    };
    grow().map(drop).map_err(into_open_error)
}

/// Durably acquires the next volume epoch. This must happen before the epoch is used.
fn acquire_next_epoch(metadata: &dyn MetadataStore) -> Result<VolumeRecord, OpenError> {
    let stored = metadata.read(VOLUME_KEY)?.ok_or(OpenError::NotFound)?;
    let mut record = VolumeRecord::decode(&stored.value)?;
    VolumeCounters { volume_epoch: record.volume_epoch, next_segment_id: record.next_segment_id, .. } =
        record.counters().for_next_writer();
    metadata.compare_and_set(VOLUME_KEY, Some(stored.revision), &record.encode())?;
    Ok(record)
}

fn into_open_error(error: VolumeError) -> OpenError {
    match error {
        VolumeError::Metadata(error) => error.into(),
        VolumeError::Fenced { newer_epoch } => OpenError::Superseded { newer_epoch },
        VolumeError::Unavailable(reason) => OpenError::Unavailable(reason),
        error => OpenError::Unavailable(error.to_string()),
    }
}
