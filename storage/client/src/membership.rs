//! Drives the protocol's `MembershipCore`, both during recovery and while the writer runs.
//!
//! A running writer uses a separate thread for this, because its requests block on the metadata store and the data path
//! must not.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_page::PgId;
use redoubt_protocol::{
    Address, ChangeReason, ChangeStatus, LayoutRequest, LayoutResponse, MembershipCore, MembershipOutput,
    Message, NewSegmentParams, NodeId, NodePool, RecoveryCore, RequestId, Zone,
};

use crate::core::VolumeCore;
use crate::error::{MetadataError, VolumeError};
use crate::growth::{read_group, read_volume_record, update_volume_record, write_group};
use crate::metadata::{MetadataStore, VolumeRecord};
use crate::placement::SegmentPlacement;
use crate::transport::Transport;
use crate::volume::Volume;

/// The interval between ticks of the membership state machine.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may take to create a segment.
const SEGMENT_CREATION_TIMEOUT_MS: u64 = 10_000;

/// Nodes to which there is no connection.
pub(crate) type UnreachableNodes = HashSet<NodeId>;

/// The state machine that changes protection group memberships, together with the state of the code that runs it.
#[derive(Debug)]
pub(crate) struct MembershipDriver {
    /// The membership state machine. This lock is never held during I/O.
    pub(crate) state_machine: Mutex<MembershipCore>,
    /// The state used for requests to the metadata store. It is locked for the duration of those requests.
    metadata_store_state: Mutex<MetadataStoreState>,
    started_at: Instant,
}

#[derive(Debug, Default)]
struct MetadataStoreState {
    /// Whether a metadata store failure was logged and no request has succeeded since.
    has_logged_failure: bool,
    joined_nodes: BTreeMap<NodeId, Zone>,
    unreachable_replacement_delay: Option<Duration>,
}

impl MembershipDriver {
    /// Creates the component that runs the membership state machine, for the writer that has acquired the volume epoch
    /// in `record`.
    pub(crate) fn new(record: &VolumeRecord) -> Self {
        let new = NewSegmentParams {
            volume: record.volume,
            segment_pages: record.segment_pages,
            request: RequestId::new(0),
        };
        let state_machine =
            Mutex::new(MembershipCore::new(record.volume_epoch, new, SEGMENT_CREATION_TIMEOUT_MS));
        state_machine.lock().reserve_segment_ids(record.next_segment_id);
        Self { state_machine, metadata_store_state: Mutex::default(), started_at: Instant::now() }
    }

    /// The status of the group's membership change, if one is in progress.
    pub(crate) fn change_status(&self, pg: PgId) -> Option<ChangeStatus> {
        self.state_machine.lock().change_status(pg)
    }

    pub(crate) fn on_message(&self, message: &Message) {
        if MembershipCore::needs_message(message) {
            self.state_machine.lock().on_message(message);
        }
    }

    /// Runs one tick of the membership state machine during recovery. Returns whether any group's membership has
    /// changed.
    pub(crate) fn tick_recovery(
        &self,
        opening: &mut RecoveryCore,
        unreachable: &UnreachableNodes,
        metadata: &dyn MetadataStore,
        transport: &dyn Transport,
    ) -> bool {
        if opening.is_sealed() {
            let mut machine = self.state_machine.lock();
            machine.update_reachability(self.now_ms(), unreachable.iter().copied());
            machine.assist_stalled_recovery(opening);
            return false;
        }
        let active = read_volume_record(metadata).ok().map(|(record, _)| record.nodes.into_iter().collect());
        let mut machine = self.state_machine.lock();
        machine.set_node_pool(active.map(|active_nodes| NodePool { active_nodes, ..NodePool::default() }));
        machine.update_reachability(self.now_ms(), unreachable.iter().copied());
        machine.assist_stalled_recovery(opening);
        // A running writer moves segments between nodes only after `reload_placement` has been called.
        machine.set_node_pool(None);
        let outputs: Vec<_> = std::iter::from_fn(|| machine.poll_output()).collect();
        drop(machine);
        let has_changed =
            outputs.iter().any(|output| matches!(output, MembershipOutput::SendPendingMessages(..)));
        outputs.into_iter().for_each(|output| handle_output(output, transport));
        self.run_store_requests(metadata);
        has_changed
    }

    fn now_ms(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }

    /// Executes the state machine's metadata requests until one fails. Returns whether there was at least one and all
    /// succeeded.
    fn run_store_requests(&self, metadata: &dyn MetadataStore) -> bool {
        let (mut turn, mut has_asked) = (self.metadata_store_state.lock(), false);
        loop {
            let Some(request) = self.state_machine.lock().poll_request() else { return has_asked };
            let answer = execute_layout_request(request, metadata);
            self.state_machine.lock().on_response(answer.clone().unwrap_or(LayoutResponse::Failed));
            match answer {
                Ok(_) => (turn.has_logged_failure, has_asked) = (false, true),
                Err(VolumeError::Metadata(MetadataError::Conflict)) => return false,
                Err(error) => {
                    if !std::mem::replace(&mut turn.has_logged_failure, true) {
                        tracing::warn!(%error, "membership changes are delayed");
                    }
                    return false;
                }
            }
        }
    }
}

fn execute_layout_request(
    request: LayoutRequest,
    metadata: &dyn MetadataStore,
) -> Result<LayoutResponse, VolumeError> {
    match request {
        LayoutRequest::AllocateSegmentIds { count, min_id } => {
            let record = update_volume_record(metadata, |record| {
                record.next_segment_id = record.next_segment_id.max(min_id).saturating_add(count);
                Ok(())
            })?;
            return Ok(LayoutResponse::SegmentIds(record.next_segment_id - count..record.next_segment_id));
        }
        LayoutRequest::ReadGroup(pg) => {
            let stored = read_group(metadata, pg.get())?;
            return Ok(LayoutResponse::Group(stored.revision, stored.membership));
        }
        LayoutRequest::ReadEpoch => {
            return Ok(LayoutResponse::Epoch(read_volume_record(metadata)?.0.volume_epoch));
        }
        LayoutRequest::WriteGroup(pg, revision, next) => write_group(metadata, pg, revision, &next)?,
        LayoutRequest::ActivateNode(node, zone) => {
            SegmentPlacement::add_node(metadata, node, zone)?;
            tracing::warn!(target: "event::repair", %node, "a spare storage node becomes active");
        }
        LayoutRequest::DeactivateNode(node) => {
            SegmentPlacement::drain_node(metadata, node)?;
            tracing::warn!(target: "event::repair", %node, "an unreachable storage node has been replaced; it becomes a spare if it returns");
        }
    }
    Ok(LayoutResponse::Written)
}

fn handle_output(output: MembershipOutput, transport: &dyn Transport) {
    match output {
        MembershipOutput::CreateSegment(node, create) => transport.send(node, Message::CreateSegment(create)),
        MembershipOutput::SendPendingMessages(..) => {}
        MembershipOutput::ReplacementStarted(pg, old, new, ChangeReason::SegmentLost) => tracing::warn!(
            target: "event::repair", %pg, node = %old.node, leaving = %old.segment, joining = %new.segment,
            "a storage node has lost its segment; a new one takes its place"
        ),
        MembershipOutput::ReplacementStarted(pg, old, new, reason) => {
            tracing::info!(target: "event::repair", %pg, from = %old.node, to = %new.node, ?reason, "moving a segment");
        }
        MembershipOutput::RepairStarted(pg, new) => {
            let new_on_nodes: Vec<u16> = new.iter().map(|member| member.node.get()).collect();
            tracing::warn!(target: "event::repair", %pg, ?new_on_nodes, "repairing a protection group from its read quorum");
        }
        MembershipOutput::SubstitutionStarted(pg, previous, next) => {
            tracing::info!(target: "event::repair", %pg, from = %previous.node, to = %next.node, "another node takes over as a full segment");
        }
        MembershipOutput::ChangeFinished(pg, membership) => {
            tracing::info!(target: "event::repair", %pg, membership_epoch = membership.epoch().get(), "a change of membership is complete");
        }
    }
}

/// Starts the thread that ticks the membership state machine for as long as the volume is in use.
pub(crate) fn start_membership_thread(core: &Arc<VolumeCore>) {
    let watched = Arc::downgrade(core);
    let spawned =
        std::thread::Builder::new().name("redoubt-members".into()).spawn(move || run_tick_loop(&watched));
    if let Err(error) = spawned {
        tracing::error!(%error, "could not start the membership thread: lost segments will not be replaced");
    }
}

fn run_tick_loop(watched: &Weak<VolumeCore>) {
    loop {
        match watched.upgrade() {
            Some(core) if core.waiters.terminal_error().is_none() => {
                core.send_buffered_records();
                core.tick_membership();
                if core.membership_driver.run_store_requests(&*core.metadata) {
                    core.tick_membership();
                }
            }
            _ => return,
        }
        std::thread::park_timeout(TICK_INTERVAL);
    }
}

impl Volume {
    /// Sets the list of all nodes that have joined the cluster. The nodes that the volume does not use serve as spares,
    /// and a spare replaces any node that has been unreachable for `replace_after`. Takes effect at the next
    /// `reload_placement`.
    pub fn set_joined_nodes(&self, joined: BTreeMap<NodeId, Zone>, replace_after: Option<Duration>) {
        let mut turn = self.core.membership_driver.metadata_store_state.lock();
        (turn.joined_nodes, turn.unreachable_replacement_delay) = (joined, replace_after);
    }
}

impl VolumeCore {
    fn tick_membership(&self) {
        let mut machine = self.membership_driver.state_machine.lock();
        let mut writing = self.write_state.lock();
        machine
            .update_reachability(self.membership_driver.now_ms(), writing.unreachable_nodes.iter().copied());
        machine.advance_membership_changes(&mut writing.writer);
        let outputs: Vec<_> = std::iter::from_fn(|| machine.poll_output()).collect();
        for output in &outputs {
            if let MembershipOutput::SendPendingMessages(pg, membership)
            | MembershipOutput::ChangeFinished(pg, membership) = output
            {
                writing
                    .nodes_by_segment
                    .extend(membership.members().iter().map(|member| (member.segment, member.node)));
                writing.mark_group_dirty(*pg, true);
            }
            if let MembershipOutput::ChangeFinished(pg, membership) = output {
                let has_left = |of: &Address| membership.member(of.segment).is_none();
                writing
                    .failed_segments
                    .extract_if(Address::all_in_group(*pg), |of, _| has_left(of))
                    .for_each(drop);
            }
        }
        writing.publish_read_routes();
        drop((writing, machine));
        if !outputs.is_empty() {
            outputs.into_iter().for_each(|output| handle_output(output, &*self.transport));
            self.notify_transport();
        }
    }

    pub(crate) fn reload_placement(&self) -> Result<(), VolumeError> {
        let turn = self.membership_driver.metadata_store_state.lock();
        let (record, _) = read_volume_record(&*self.metadata)?;
        if record.volume_epoch > self.write_state.lock().writer.volume_epoch() {
            return Err(VolumeError::Fenced { newer_epoch: record.volume_epoch });
        }
        let active_nodes: BTreeMap<NodeId, Zone> = record.nodes.into_iter().collect();
        let mut leaving = self.nodes_in_quorums();
        leaving.retain(|node| !active_nodes.contains_key(node));
        SegmentPlacement::store_leaving_nodes(&*self.metadata, &leaving)?;
        let mut spares = turn.joined_nodes.clone();
        spares.retain(|node, _| !active_nodes.contains_key(node) && !leaving.contains(node));
        let replace_after_ms = turn.unreachable_replacement_delay.map(|after| after.as_millis() as u64);
        self.membership_driver.state_machine.lock().set_node_pool(Some(NodePool {
            active_nodes,
            spares,
            replace_after_ms,
        }));
        Ok(())
    }

    /// The nodes that have a segment in any membership that is currently in effect.
    fn nodes_in_quorums(&self) -> BTreeSet<NodeId> {
        self.layout()
            .groups
            .iter()
            .flat_map(|membership| membership.members())
            .map(|member| member.node)
            .collect()
    }
}
