//! Sends and receives the messages of the `RecoveryCore` state machine. This runs on the thread that opens the volume,
//! or on a background thread once reads are being served before the recovery has finished.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use redoubt_page::{PgId, VolumeEpoch};
use redoubt_protocol::{
    DecisionError, Message, NodeId, RecoveryCore, RecoveryState, RequestId, SegmentId, StoredLayout,
};

use super::progress::ProgressTracker;
use super::{NodeMessageReceiver, OpenOptions};
use crate::core::VolumeCore;
use crate::error::{OpenError, VolumeError};
use crate::growth::read_groups;
use crate::layout::resend_interval;
use crate::membership::{self, MembershipDriver};
use crate::metadata::{MetadataStore, VolumeRecord};
use crate::transport::Transport;

/// How long recovery must have run before page reads are allowed without waiting for it to finish.
const EARLY_READS_DELAY: Duration = Duration::from_secs(4);
/// How long recovery waits without progress before it reports the volume as unavailable.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// One attempt to open a volume, under one epoch.
pub(super) struct Recovery {
    pub(super) state_machine: RecoveryCore,
    epoch: VolumeEpoch,
    metadata: Arc<dyn MetadataStore>,
    transport: Arc<dyn Transport>,
    receiver: NodeMessageReceiver,
    node_by_segment: HashMap<SegmentId, NodeId>,
    progress: ProgressTracker,
    tick_interval: Duration,
    next_tick: Instant,
}

impl Recovery {
    pub(super) fn begin(
        record: &VolumeRecord,
        options: &OpenOptions,
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: NodeMessageReceiver,
    ) -> Result<Self, OpenError> {
        let groups: Vec<_> = read_groups(&*metadata, record.group_count)?.into_iter().map(Some).collect();
        if groups.is_empty() {
            return Err(OpenError::NotFound);
        }
        let stored = StoredLayout { counters: record.counters(), active_nodes: record.nodes.clone(), groups };
        // Leave the highest bits clear, because they identify the component that owns a request ID.
        let claim = RequestId::new(RandomState::new().hash_one(0) >> 10 | 1);
        let state_machine =
            RecoveryCore::start_with_verification(claim, record.lsn_allocation_limit, &options.nodes, stored);
        let (nodes, now, epoch) = (segment_nodes(&state_machine), Instant::now(), record.volume_epoch);
        Ok(Self {
            state_machine,
            epoch,
            metadata,
            transport,
            receiver,
            node_by_segment: nodes,
            progress: ProgressTracker::new(now),
            tick_interval: resend_interval(record.group_count),
            next_tick: now + resend_interval(record.group_count),
        })
    }

    /// Runs the recovery until the volume is open. If `reads_early` is true and the recovery is slow, this returns as
    /// soon as pages can be read.
    pub(super) fn run(&mut self, changes: &MembershipDriver, reads_early: bool) -> Result<(), OpenError> {
        let begun = Instant::now();
        while !self.state_machine.can_read_at_recovered_vdl() {
            if reads_early && begun.elapsed() >= EARLY_READS_DELAY {
                self.state_machine.request_early_reads();
            }
            self.step(changes)?;
        }
        Ok(())
    }

    /// Whether this attempt failed because the metadata store's contents or the segments' reports were stale.
    pub(super) fn may_be_retried(&self) -> bool {
        [RecoveryState::Fenced(self.epoch), RecoveryState::Undecidable(DecisionError::LayoutChanged)]
            .contains(self.state_machine.state())
    }

    pub(super) fn is_done(&self) -> bool {
        *self.state_machine.state() == RecoveryState::Open
    }

    /// Continues recovery on a background thread while the volume serves reads, and enables writes at the end.
    pub(super) fn finish_in_background(
        mut self,
        core: Arc<VolumeCore>,
        read_lease: Duration,
    ) -> Result<(), OpenError> {
        tracing::warn!(
            "the volume serves reads, and commits wait: {}",
            describe_recovery_stall(&self.state_machine)
        );
        let (tell, told) = mpsc::channel::<()>();
        let finish = move || {
            let _no_growth = core.interrupted_group_creation.lock();
            drop(tell);
            match self.finish(&core, read_lease) {
                Ok(()) => self.enable_writes(&core),
                Err(OpenError::Superseded { newer_epoch }) => {
                    core.terminate(VolumeError::Fenced { newer_epoch })
                }
                Err(error) => core.terminate(VolumeError::Unavailable(error.to_string())),
            }
        };
        let spawned = std::thread::Builder::new().name("redoubt-opening".into()).spawn(finish);
        spawned.map_err(|error| {
            OpenError::Unavailable(format!("could not start the recovery thread: {error}"))
        })?;
        let _has_locked = told.recv();
        Ok(())
    }

    fn finish(&mut self, core: &VolumeCore, read_lease: Duration) -> Result<(), OpenError> {
        let mut sealed_at = Instant::now();
        self.state_machine.set_truncation_write_deferred(true);
        while !self.is_done() {
            let was_sealed = self.state_machine.is_sealed();
            if let Some(error) = core.waiters.terminal_error() {
                return Err(super::into_open_error(error));
            } else if !was_sealed {
                // Do not time out, because another attempt would wait for the same nodes.
                self.progress.last_progress_at = Instant::now();
            }
            self.step(&core.membership_driver)?;
            match was_sealed {
                true => self.state_machine.set_truncation_write_deferred(sealed_at.elapsed() < read_lease),
                false => sealed_at = Instant::now(),
            }
        }
        Ok(())
    }

    fn enable_writes(&self, core: &Arc<VolumeCore>) {
        let mut writing = core.write_state.lock();
        self.state_machine.update_writer_memberships(&mut writing.writer);
        (0..writing.writer.group_count() as u32).for_each(|pg| writing.connect_group(PgId::new(pg)));
        drop(writing);
        core.is_recovering.store(false, Ordering::SeqCst);
        self.receiver.sync_unreachable_nodes(core);
        self.transport.notify_outgoing();
        membership::start_membership_thread(core);
        tracing::info!("the volume has its write quorum");
    }

    /// Sends the pending messages, then processes either the received messages or a tick.
    fn step(&mut self, changes: &MembershipDriver) -> Result<(), OpenError> {
        let Self { state_machine, transport, receiver, .. } = self;
        let outputs = std::iter::from_fn(|| state_machine.poll_output());
        let mut requests: Vec<_> = outputs
            .filter_map(|(to, message)| Some((*self.node_by_segment.get(&to.segment)?, message)))
            .collect();
        let lookups = state_machine.poll_segment_lookups();
        requests.extend(lookups.into_iter().map(|ask| (ask.node, Message::SegmentLookup(ask))));
        transport.send_all(requests);
        match state_machine.state() {
            RecoveryState::Fenced(by) if *by == self.epoch => {
                let reason =
                    "the nodes' reports to this recovery no longer hold, so the volume needs another";
                return Err(OpenError::Unavailable(reason.into()));
            }
            RecoveryState::Fenced(by) => return Err(OpenError::Superseded { newer_epoch: *by }),
            // The next tick adopts the newer membership.
            RecoveryState::Undecidable(DecisionError::NewerMembership(_)) => {}
            RecoveryState::Undecidable(undecided) => return Err(undecided.clone().into()),
            _ => {}
        }
        let is_late = self.progress.last_progress_at.elapsed() >= STALL_TIMEOUT;
        if let Some(reason) =
            receiver.failure_message().or_else(|| is_late.then(|| describe_recovery_stall(state_machine)))
        {
            return Err(OpenError::Unavailable(reason));
        }
        match receiver.recv_until(self.next_tick) {
            Some(message) => {
                let messages = Vec::from_iter(
                    [message].into_iter().chain(receiver.shared.startup_messages.lock().drain(..)),
                );
                for message in &messages {
                    self.progress.on_message(message, Instant::now());
                    changes.on_message(message);
                }
                state_machine.on_messages(&messages);
            }
            None => {
                state_machine.on_tick();
                let unreachable = receiver.shared.unreachable_nodes.lock().clone();
                if changes.tick_recovery(state_machine, &unreachable, &*self.metadata, &**transport) {
                    (self.node_by_segment, self.progress.last_progress_at) =
                        (segment_nodes(state_machine), Instant::now());
                }
                self.next_tick = Instant::now() + self.tick_interval;
            }
        }
        Ok(())
    }
}

impl VolumeCore {
    /// Handles a message that concerns page reads while recovery continues in the background. Returns true if the
    /// message is consumed, and false if it must be passed on to the recovery.
    pub(super) fn handle_during_recovery(&self, message: &Message) -> bool {
        if let Message::Status(status) = message {
            let writing = self.write_state.lock();
            self.lease_confirmation.on_status(status, &writing.writer);
            if status.volume_epoch > writing.writer.volume_epoch() {
                drop(writing);
                self.terminate(VolumeError::Fenced { newer_epoch: status.volume_epoch });
            }
        }
        self.handle_response(message) || self.waiters.terminal_error().is_some()
    }
}

fn segment_nodes(opening: &RecoveryCore) -> HashMap<SegmentId, NodeId> {
    let members = opening.reports().into_iter().flat_map(|group| group.membership.members());
    members.map(|member| (member.segment, member.node)).collect()
}

/// Describes what a stalled recovery is waiting for, and what the operator can do about it.
fn describe_recovery_stall(opening: &RecoveryCore) -> String {
    let Some((pg, group)) = opening.groups_without_quorum().next() else {
        return format!("recovery is waiting in state {:?}", opening.state());
    };
    let votes = |segment| {
        group.reports.iter().any(|r| r.from.segment == segment && r.has_caught_up_once && r.is_healthy())
    };
    let missing = group.membership.members().iter().filter(|member| !votes(member.segment));
    let missing: Vec<String> = missing.map(|member| member.node.to_string()).collect();
    let remedy = match group.membership.read_quorum().is_satisfied(votes) {
        true => "start them with empty disks, or add other nodes and drain these (redoubt ctl node)",
        false => "restore a backup, or see redoubt salvage",
    };
    let damaged = group.reports.iter().filter(|report| !report.is_undamaged);
    let damaged = damaged.filter_map(|report| group.membership.member(report.from.segment));
    let damaged: Vec<String> = damaged.map(|member| member.node.to_string()).collect();
    let damage = match damaged.as_slice() {
        [] => String::new(),
        nodes => format!(" (damaged on nodes {}, which a restart does not repair)", nodes.join(", ")),
    };
    format!(
        "recovery is waiting in state Sealing: protection group {pg} lacks its segments on nodes {}{damage}; if they are lost for good, {remedy}",
        missing.join(", ")
    )
}
