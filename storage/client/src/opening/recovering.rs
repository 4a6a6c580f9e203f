//! Sends and receives the messages of `RecoveryCore`: on the thread that opens the volume, or on a background thread
//! once early reads have begun.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use redoubt_page::{PgId, VolumeEpoch};
use redoubt_protocol::{
    Message, NodeId, OpeningCore, OpeningState, RequestId, SegmentId, StoredLayout, Undecided,
};

use super::headway::Headway;
use super::{OpenOptions, Receiver};
use crate::core::Core;
use crate::error::{OpenError, VolumeError};
use crate::growth::read_groups;
use crate::layout::resend_after;
use crate::membership::{self, Changes};
use crate::metadata::{MetadataStore, VolumeRecord};
use crate::transport::Transport;

/// If recovery takes longer than this, reads are allowed to begin early.
const READ_AFTER: Duration = Duration::from_secs(4);
/// How long recovery waits without progress before it reports the volume as unavailable.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// One attempt to open a volume, under one epoch.
pub(super) struct Recovery {
    pub(super) opening: OpeningCore,
    epoch: VolumeEpoch,
    metadata: Arc<dyn MetadataStore>,
    transport: Arc<dyn Transport>,
    receiver: Receiver,
    nodes: HashMap<SegmentId, NodeId>,
    headway: Headway,
    tick: Duration,
    next_tick: Instant,
}

impl Recovery {
    pub(super) fn begin(
        record: &VolumeRecord,
        options: &OpenOptions,
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: Receiver,
    ) -> Result<Self, OpenError> {
        let groups: Vec<_> = read_groups(&*metadata, record.groups)?.into_iter().map(Some).collect();
        if groups.is_empty() {
            return Err(OpenError::Absent);
        }
        let stored = StoredLayout { counters: record.counters(), active: record.nodes.clone(), groups };
        // Leave the highest bits clear, because they identify the component that owns a request ID.
        let claim = RequestId::new(RandomState::new().hash_one(0) >> 10 | 1);
        let opening = OpeningCore::start_checked(claim, record.allocation_limit, &options.nodes, stored);
        let (nodes, now, epoch) = (nodes_of(&opening), Instant::now(), record.volume_epoch);
        Ok(Self {
            opening,
            epoch,
            metadata,
            transport,
            receiver,
            nodes,
            headway: Headway::new(now),
            tick: resend_after(record.groups),
            next_tick: now + resend_after(record.groups),
        })
    }

    /// Runs until the volume is open. With `reads_early`, a slow recovery returns as soon as pages can be read.
    pub(super) fn run(&mut self, changes: &Changes, reads_early: bool) -> Result<(), OpenError> {
        let begun = Instant::now();
        while !self.opening.is_readable() {
            if reads_early && begun.elapsed() >= READ_AFTER {
                self.opening.want_early_reads();
            }
            self.step(changes)?;
        }
        Ok(())
    }

    /// Whether the attempt failed because the metadata store's contents were stale.
    pub(super) fn was_misled(&self) -> bool {
        [OpeningState::Fenced(self.epoch), OpeningState::Stuck(Undecided::OtherGroups)]
            .contains(self.opening.state())
    }

    pub(super) fn is_done(&self) -> bool {
        *self.opening.state() == OpeningState::Open
    }

    /// Continues recovery on a background thread while the volume serves reads, and enables writes at the end.
    pub(super) fn finish_behind(mut self, core: Arc<Core>, read_lease: Duration) -> Result<(), OpenError> {
        tracing::warn!("the volume serves reads, and commits wait: {}", describe_standstill(&self.opening));
        let (tell, told) = mpsc::channel::<()>();
        let finish = move || {
            let _no_growth = core.growing.lock();
            drop(tell);
            match self.finish(&core, read_lease) {
                Ok(()) => self.let_write(&core),
                Err(OpenError::Overtaken { by }) => core.end(VolumeError::Fenced { by }),
                Err(error) => core.end(VolumeError::Unavailable(error.to_string())),
            }
        };
        let spawned = std::thread::Builder::new().name("redoubt-opening".into()).spawn(finish);
        spawned.map_err(|error| OpenError::Unavailable(format!("no thread for the recovery: {error}")))?;
        let _has_locked = told.recv();
        Ok(())
    }

    fn finish(&mut self, core: &Core, read_lease: Duration) -> Result<(), OpenError> {
        let mut sealed_at = Instant::now();
        self.opening.hold_history(true);
        while !self.is_done() {
            let was_sealed = self.opening.is_sealed();
            if let Some(error) = core.waiters.ended() {
                return Err(super::into_open_error(error));
            } else if !was_sealed {
                // Do not time out, because another attempt would wait for the same nodes.
                self.headway.moved_at = Instant::now();
            }
            self.step(&core.changes)?;
            match was_sealed {
                true => self.opening.hold_history(sealed_at.elapsed() < read_lease),
                false => sealed_at = Instant::now(),
            }
        }
        Ok(())
    }

    fn let_write(&self, core: &Arc<Core>) {
        let mut writing = core.writing.lock();
        self.opening.hand_over(&mut writing.writer);
        (0..writing.writer.group_count() as u32).for_each(|pg| writing.connect_group(PgId::new(pg)));
        drop(writing);
        core.is_recovering.store(false, Ordering::SeqCst);
        self.receiver.tell_unreachable(core);
        self.transport.ring();
        membership::start(core);
        tracing::info!("the volume has its write quorum");
    }

    /// Sends the pending messages, then processes either the received messages or a tick.
    fn step(&mut self, changes: &Changes) -> Result<(), OpenError> {
        let Self { opening, transport, receiver, .. } = self;
        let outputs = std::iter::from_fn(|| opening.poll_output());
        transport.send_all(
            outputs.filter_map(|(to, message)| Some((*self.nodes.get(&to.segment)?, message))).collect(),
        );
        opening.questions().into_iter().for_each(|ask| transport.send(ask.node, Message::AskHeld(ask)));
        match opening.state() {
            OpeningState::Fenced(by) => return Err(OpenError::Overtaken { by: *by }),
            // The next tick adopts the newer membership.
            OpeningState::Stuck(Undecided::NewerMembership(_)) => {}
            OpeningState::Stuck(undecided) => return Err(undecided.clone().into()),
            _ => {}
        }
        let is_late = self.headway.moved_at.elapsed() >= GIVE_UP_AFTER;
        if let Some(reason) = receiver.failure().or_else(|| is_late.then(|| describe_standstill(opening))) {
            return Err(OpenError::Unavailable(reason));
        }
        match receiver.next(self.next_tick) {
            Some(message) => {
                let messages =
                    Vec::from_iter([message].into_iter().chain(receiver.shared.early.lock().drain(..)));
                for message in &messages {
                    self.headway.note(message, Instant::now());
                    changes.on_message(message);
                }
                opening.on_messages(&messages);
            }
            None => {
                opening.on_tick();
                let unreachable = receiver.shared.unreachable.lock().clone();
                if changes.tick_opening(opening, &unreachable, &*self.metadata, &**transport) {
                    (self.nodes, self.headway.moved_at) = (nodes_of(opening), Instant::now());
                }
                self.next_tick = Instant::now() + self.tick;
            }
        }
        Ok(())
    }
}

impl Core {
    /// Handles the messages that concern reads while recovery continues. Returns whether the recovery does not need the
    /// message.
    pub(super) fn take_while_recovering(&self, message: &Message) -> bool {
        if let Message::Status(status) = message {
            let writing = self.writing.lock();
            self.confirmation.note(status, &writing.writer);
            if status.volume_epoch > writing.writer.volume_epoch() {
                drop(writing);
                self.end(VolumeError::Fenced { by: status.volume_epoch });
            }
        }
        self.take_answer(message) || self.waiters.ended().is_some()
    }
}

fn nodes_of(opening: &OpeningCore) -> HashMap<SegmentId, NodeId> {
    let members = opening.reports().into_iter().flat_map(|group| group.membership.members());
    members.map(|member| (member.segment, member.node)).collect()
}

/// Describes what a stalled recovery is waiting for, and what the operator can do about it.
fn describe_standstill(opening: &OpeningCore) -> String {
    let Some((pg, group)) = opening.short_groups().next() else {
        return format!("recovery stands at {:?}", opening.state());
    };
    let votes = |segment| group.reports.iter().any(|r| r.from.segment == segment && r.joined && r.is_sound());
    let missing = group.membership.members().iter().filter(|member| !votes(member.segment));
    let missing: Vec<String> = missing.map(|member| member.node.to_string()).collect();
    let remedy = match group.membership.read().is_met(votes) {
        true => "start them with empty disks, or add other nodes and drain these (redoubt ctl node)",
        false => "restore a backup, or see redoubt salvage",
    };
    format!(
        "recovery stands at Sealing: protection group {pg} lacks its segments on nodes {}; if they are lost for good, {remedy}",
        missing.join(", ")
    )
}
