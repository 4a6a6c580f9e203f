//! A model compute process. It rebuilds the volume's layout from the nodes, and recovers, writes, extends and repairs
//! the volume, driving the state machines in the same order as `storage/client`.

use redoubt_page::{Op, OpsBuf, PageKind};
use redoubt_protocol::{
    AddGroupCore, AddGroupError, DecisionError, LayoutResponse, LayoutSurveyCore, MIN_UNACKED_LIMIT_BYTES,
    MembershipCore, MembershipOutput, NewRecord, NewSegmentParams, NodePool, RecoveryCore, RecoveryState,
    VolumeGeometry, VolumeLayout, WriterCore,
};

use super::store::{VOLUME_KEY, stored_counters, stored_membership};
use super::*;

const LSN_ALLOCATION_LIMIT: u64 = 100;
const MEMBERSHIP_TIMEOUT_TICKS: u64 = 100;
const EARLY_READS_AFTER_TICKS: u64 = 40;
const RECOVERY_TIMEOUT_TICKS: u64 = 500;
/// The milliseconds per tick on the clock of the state machine that adds protection groups. That clock runs faster than
/// the metadata store's, so that its timeouts expire within a run.
const GROWTH_MS_PER_TICK: u64 = 100;

#[derive(Default)]
pub(super) struct Process {
    pub(super) id: u32,
    pub(super) paused_until_tick: u64,
    pub(super) inbox: Vec<Message>,
    pub(super) store_response: Option<(AddGroupStep, StoreResponse<StoredValue>)>,
    pub(super) frozen_until_and_store: Option<(u64, StoreBackup<StoredValue>)>,
    /// The epoch of the newest writer that had opened the volume when this process started, and the number of
    /// protection groups under that writer.
    previous_epoch_and_group_count: (VolumeEpoch, usize),
    recovery_start_tick: u64,
    /// The running survey that asks the nodes for the volume's protection groups and memberships, with the volume's
    /// counters as they were when it started.
    layout_survey: Option<(LayoutSurveyCore, VolumeCounters)>,
    pub(super) recovery: Option<RecoveryCore>,
    membership_core: Option<MembershipCore>,
    pub(super) writer: Option<WriterCore>,
    pub(super) add_group_core: Option<AddGroupCore>,
    is_awaiting_store: bool,
    volume_record_revision: Option<u64>,
    group_revision: Option<u64>,
    unacknowledged_records: BTreeMap<Lsn, PgId>,
    pub(super) has_ended: bool,
}

pub(super) fn writer_groups(writer: &WriterCore) -> Vec<Arc<Membership>> {
    (0..).map_while(|pg| writer.membership(PgId::new(pg)).cloned()).collect()
}

fn writer_layout(writer: &WriterCore) -> VolumeLayout {
    let groups = writer_groups(writer);
    let next_segment_id = groups.iter().map(|group| group.max_segment_id()).max().unwrap_or(0) + 1;
    let counters = VolumeCounters {
        volume_epoch: writer.volume_epoch(),
        next_segment_id,
        group_count: groups.len() as u32,
    };
    VolumeLayout { volume: VOLUME, segment_pages: 1, counters, groups }
}

fn connect_group_segments(writer: &mut WriterCore, pg: PgId) {
    for view in Vec::from_iter(writer.segments(pg)) {
        writer.on_connected(Address { pg, segment: view.segment });
    }
}

impl Process {
    fn handle_messages(&mut self) {
        for message in self.inbox.drain(..) {
            self.membership_core.iter_mut().for_each(|members| members.on_message(&message));
            self.add_group_core.iter_mut().for_each(|growth| growth.on_message(&message));
            match (&mut self.layout_survey, &mut self.recovery, &mut self.writer, message) {
                (Some((survey, _)), .., Message::SegmentLookupReply(held)) => survey.on_lookup_reply(*held),
                (_, Some(opening), _, message) => opening.on_message(&message),
                (.., Some(writer), message) => _ = writer.on_message(&message),
                _ => {}
            }
        }
        let Some((answer, growth)) = self.store_response.take().zip(self.add_group_core.as_mut()) else {
            return;
        };
        self.is_awaiting_store = false;
        match answer {
            (AddGroupStep::ReadVolume, StoreResponse::Read(found)) => {
                self.volume_record_revision = found.as_ref().map(|(revision, _)| *revision);
                growth.on_volume_read(stored_counters(found.as_ref().map(|(_, value)| value)));
            }
            (AddGroupStep::ReadGroup, StoreResponse::Read(found)) => {
                self.group_revision = found.as_ref().map(|(revision, _)| *revision);
                growth.on_group_read(stored_membership(found.as_ref().map(|(_, value)| value)).as_deref());
            }
            (AddGroupStep::ReadVolume | AddGroupStep::ReadGroup, _) => {}
            (_, answer) => growth.on_write_result(matches!(answer, StoreResponse::Written(_))),
        }
    }
}

impl World {
    pub(super) fn start_process(&mut self) {
        let stored = self.stored_layout();
        let counters = stored.counters;
        let survey = with_injected_bug!(
            LayoutSurveyCore::new(RequestId::new(1), &self.joined_nodes, stored),
            self.bugs
        );
        self.last_process_id += 1;
        self.simulated_processes.push(Process {
            id: self.last_process_id,
            previous_epoch_and_group_count: self
                .group_count_by_epoch
                .last_key_value()
                .map_or_else(Default::default, |(epoch, count)| (*epoch, *count)),
            layout_survey: Some((survey, counters)),
            ..Process::default()
        });
    }

    pub(super) fn step_process(&mut self, process: &mut Process) -> Result<(), String> {
        process.handle_messages();
        if self.is_tick_due() {
            self.tick_membership(process)?;
        }
        match (&process.layout_survey, &process.recovery) {
            (Some(_), _) => self.step_survey(process)?,
            (_, Some(_)) => self.step_recovery(process)?,
            _ => {
                self.step_writer(process)?;
                self.step_growth(process)?;
            }
        }
        Ok(())
    }

    fn is_tick_due(&self) -> bool {
        self.now_tick.is_multiple_of(12)
    }

    fn step_survey(&mut self, process: &mut Process) -> Result<(), String> {
        let Some((survey, began_from)) =
            process.layout_survey.as_mut().filter(|_| self.now_tick.is_multiple_of(3))
        else {
            return Ok(());
        };
        if self.is_tick_due() {
            survey.on_tick();
        }
        survey
            .take_unsent_lookups()
            .into_iter()
            .for_each(|ask| self.send_to_node(process.id, ask.node, Message::SegmentLookup(ask)));
        // Accept tentative results immediately, because safety must not depend on waiting.
        let Some(outcome) = survey.outcome() else { return Ok(()) };
        process.has_ended = true;
        let Some(layout) = outcome.layout.filter(|_| self.stored_volume_counters() == *began_from) else {
            return Ok(());
        };
        let before = self.store.backup();
        self.correct_stored_layout(layout.corrected_counters(*began_from), &layout.groups);
        self.set_counters(self.stored_volume_counters().for_next_writer());
        let stored = self.stored_layout();
        self.trace(format_args!("process {} opens with {:?}", process.id, stored.counters));
        self.check_discovered_layout(&stored, process.previous_epoch_and_group_count)?;
        let new = NewSegmentParams { volume: VOLUME, segment_pages: 1, request: RequestId::new(0) };
        let mut members = with_injected_bug!(
            MembershipCore::new(stored.counters.volume_epoch, new, MEMBERSHIP_TIMEOUT_TICKS),
            self.bugs
        );
        members.reserve_segment_ids(stored.counters.next_segment_id);
        process.has_ended = stored.groups.contains(&None);
        process.frozen_until_and_store =
            self.maybe_freeze_process(if stored.groups.len() > process.previous_epoch_and_group_count.1 {
                900
            } else {
                250
            });
        if let Some((until, _)) = process.frozen_until_and_store {
            self.fast_growth_until_tick = until;
            self.metadata_store_backups.push(self.store.backup());
            self.store.restore(before);
        }
        let claim = RequestId::new(self.rng.next() | 1);
        let opening = with_injected_bug!(
            RecoveryCore::start_with_verification(claim, LSN_ALLOCATION_LIMIT, &self.joined_nodes, stored),
            self.bugs
        );
        (process.layout_survey, process.recovery, process.membership_core, process.recovery_start_tick) =
            (None, Some(opening), Some(members), self.now_tick);
        Ok(())
    }

    fn step_recovery(&mut self, process: &mut Process) -> Result<(), String> {
        let Some(opening) = &mut process.recovery else { return Ok(()) };
        if self.now_tick >= process.recovery_start_tick + EARLY_READS_AFTER_TICKS {
            opening.request_early_reads();
        }
        if self.is_tick_due() {
            opening.on_tick();
        }
        opening
            .poll_segment_lookups()
            .into_iter()
            .for_each(|ask| self.send_to_node(process.id, ask.node, Message::SegmentLookup(ask)));
        while let Some((to, message)) = opening.poll_output() {
            if let Some(member) = opening.reports()[to.pg.get() as usize].membership.member(to.segment) {
                self.send_to_node(process.id, member.node, message);
            }
        }
        if process.writer.is_none() {
            let start =
                opening.writer_start(VolumeGeometry::new(1).expect("a page"), MIN_UNACKED_LIMIT_BYTES, 0);
            process.writer = start.map(WriterCore::open);
            process.writer.iter().try_for_each(|writer| self.check_read_quorums(writer))?;
        }
        match (opening.state(), &mut process.writer) {
            (RecoveryState::Open, Some(writer)) => {
                opening.update_writer_memberships(writer);
                (0..writer.group_count() as u32).for_each(|pg| connect_group_segments(writer, PgId::new(pg)));
                process.recovery = None;
                self.check_opened_volume(writer)?;
            }
            (RecoveryState::Undecidable(DecisionError::NewerMembership(_)), _) => {}
            (RecoveryState::Fenced(_) | RecoveryState::Undecidable(_), _) => process.has_ended = true,
            _ => process.has_ended = self.now_tick > process.recovery_start_tick + RECOVERY_TIMEOUT_TICKS,
        }
        Ok(())
    }

    fn tick_membership(&mut self, process: &mut Process) -> Result<(), String> {
        let Some(members) = &mut process.membership_core else { return Ok(()) };
        let active_nodes: BTreeMap<_, _> = self.active_nodes().into_iter().collect();
        let spares =
            self.joined_nodes.iter().copied().filter(|(node, _)| !active_nodes.contains_key(node)).collect();
        members.set_node_pool(Some(NodePool {
            active_nodes,
            spares,
            replace_after_ms: process.recovery.is_none().then_some(200),
        }));
        let nodes = self.joined_nodes.iter().map(|(node, _)| *node);
        members.update_reachability(
            self.now_tick - process.recovery_start_tick,
            nodes.filter(|node| !self.is_up(*node)),
        );
        match (&mut process.recovery, &mut process.writer) {
            (Some(opening), _) => members.assist_stalled_recovery(opening),
            (_, writer) => writer.iter_mut().for_each(|writer| members.advance_membership_changes(writer)),
        }
        while let Some(output) = members.poll_output() {
            match output {
                MembershipOutput::CreateSegment(node, create) => {
                    self.send_to_node(process.id, node, Message::CreateSegment(create))
                }
                MembershipOutput::SendPendingMessages(..) | MembershipOutput::ChangeFinished(..) => {}
                begun => self.trace(format_args!("process {}: {begun:?}", process.id)),
            }
        }
        while let Some(request) = members.poll_request() {
            let answer = self.execute_layout_request(request);
            let reserved = members.reserve_segment_ids(0);
            members.on_response(answer.clone());
            // A store that was rolled back may hand out any segment IDs. Only the IDs that the state machine keeps are
            // checked.
            if let (LayoutResponse::SegmentIds(_), Some(growth)) = (&answer, &process.add_group_core) {
                let is_reserving =
                    process.is_awaiting_store || growth.known_counters().next_segment_id > reserved;
                ensure(
                    is_reserving
                        || members
                            .assignable_segment_ids()
                            .all(|kept| kept >= growth.known_counters().next_segment_id),
                    "a repair takes the numbers of a new group",
                )?;
            }
            if answer == LayoutResponse::Failed {
                break;
            }
        }
        Ok(())
    }

    /// Runs the writer for one tick. Most records go to the last protection group, so that a writer that has been
    /// replaced may remain unaware of the new writer.
    fn step_writer(&mut self, process: &mut Process) -> Result<(), String> {
        let Some(writer) = &mut process.writer else { return Ok(()) };
        for (lsn, pg) in process.unacknowledged_records.extract_if(..=writer.vdl(), |_, _| true) {
            self.check_acknowledged(writer.volume_epoch(), lsn, pg)?;
        }
        process.has_ended = writer.fencing_epoch().is_some();
        let count = writer.group_count();
        if let Some(budget) =
            self.rng.chance_permille(25).then(|| writer.reserve_append_budget(1, 64)).flatten()
        {
            let (pg, mut ops) = (
                if self.rng.chance_permille(700) { count - 1 } else { self.rng.next_below(count) },
                OpsBuf::new(),
            );
            ops.push(&Op::Initialise { kind: PageKind::new(7), special: &[] });
            let record =
                NewRecord { page: PageId::new(pg as u64), prev_page_lsn: Lsn::ZERO, ops: ops.as_bytes() };
            process
                .unacknowledged_records
                .insert(writer.append(budget, [record].into_iter(), |_, _| ()).cpl, PgId::new(pg as u32));
        }
        if self.is_tick_due() {
            writer.on_tick();
            self.check_reads(writer)?;
            self.record_used_segments(writer);
        }
        if self.rng.chance_permille(if self.are_faults_enabled() { 4 } else { 50 }) {
            connect_group_segments(writer, PgId::new(self.rng.next_below(count) as u32));
            let layout = writer_layout(writer);
            process.has_ended |= !self.correct_store_if_behind(layout.counters, &layout.groups);
        }
        for pg in (0..count as u32).map(PgId::new) {
            let (old, new) = (writer.membership(pg).cloned(), writer.newest_membership(pg).cloned());
            for member in old.iter().chain(&new).flat_map(|group| group.members()) {
                while let Some(message) = writer.poll_send(Address { pg, segment: member.segment }) {
                    self.send_to_node(process.id, member.node, message);
                }
            }
        }
        Ok(())
    }

    /// Corrects the metadata store if its volume counters are behind the writer's. Returns false if the store already
    /// has the epoch of a newer writer.
    fn correct_store_if_behind(&mut self, known: VolumeCounters, groups: &[Arc<Membership>]) -> bool {
        let stored = self.stored_volume_counters();
        if stored.volume_epoch <= known.volume_epoch && stored.is_behind(known) {
            self.correct_stored_layout(Some(stored.corrected_to_at_least(known)), groups);
        }
        stored.volume_epoch <= known.volume_epoch
    }

    /// Decides at random whether the writer starts to add a protection group, and returns the state machine if so.
    fn maybe_start_growth(&mut self, writer: &WriterCore) -> Option<AddGroupCore> {
        let permille = match self.are_faults_enabled() {
            true if self.now_tick < self.fast_growth_until_tick => 100,
            true => 8,
            false => 50 * u64::from(self.last_growth_tick < self.last_open_tick),
        };
        if !self.rng.chance_permille(permille) {
            return None;
        }
        let (nodes, request) = (self.newest_nodes_per_zone(), RequestId::new(self.rng.next()));
        let growth =
            AddGroupCore::new(&writer_layout(writer), Arc::clone(writer.history()), request, nodes, false);
        Some(with_injected_bug!(growth, self.bugs))
    }

    fn step_growth(&mut self, process: &mut Process) -> Result<(), String> {
        let Some((writer, members)) = process.writer.as_mut().zip(process.membership_core.as_mut()) else {
            return Ok(());
        };
        if process.add_group_core.is_none() {
            process.add_group_core = self.maybe_start_growth(writer);
        }
        let Some(growth) = process.add_group_core.as_mut().filter(|_| !process.is_awaiting_store) else {
            return Ok(());
        };
        growth.sync_with_writer(writer, members);
        let (now, step) = (self.now_tick, growth.next_step(self.now_tick * GROWTH_MS_PER_TICK));
        let (tag, key, store) =
            ((process.id, step.clone()), writer.group_count().to_string(), &mut self.store);
        process.is_awaiting_store = !matches!(
            step,
            AddGroupStep::Wait(_)
                | AddGroupStep::Send(_)
                | AddGroupStep::RestoreLayout
                | AddGroupStep::Done(_)
        );
        match step {
            AddGroupStep::ReadVolume => store.read(now, tag, VOLUME_KEY),
            AddGroupStep::ReadGroup => store.read(now, tag, &key),
            AddGroupStep::WriteVolume(counters) => {
                ensure(
                    counters.volume_epoch <= writer.volume_epoch(),
                    "a deposed writer changes the volume's record",
                )?;
                ensure(
                    counters.volume_epoch == writer.volume_epoch()
                        && counters.group_count as usize >= writer.group_count(),
                    "growth builds on a record that has gone back",
                )?;
                let value = StoredValue::Volume(counters);
                store.compare_and_set(now, tag, VOLUME_KEY, process.volume_record_revision, value);
            }
            AddGroupStep::WriteGroup(group) => {
                store.compare_and_set(now, tag, &key, process.group_revision, StoredValue::Group(group))
            }
            AddGroupStep::Wait(_) => {}
            AddGroupStep::Send(messages) => {
                process.frozen_until_and_store = self.maybe_freeze_process(60);
                messages.into_iter().for_each(|(node, message)| self.send_to_node(process.id, node, message))
            }
            AddGroupStep::RestoreLayout => {
                process.has_ended |=
                    !self.correct_store_if_behind(growth.known_counters(), &writer_groups(writer))
            }
            AddGroupStep::Done(Ok(group)) => {
                let is_used = |other: &Arc<Membership>| {
                    group.members().iter().any(|m| other.member(m.segment).is_some())
                };
                ensure(!writer_groups(writer).iter().any(is_used), "a segment number is used twice")?;
                let pg = writer.add_group(group);
                connect_group_segments(writer, pg);
                process.add_group_core = None;
                self.check_added_groups(writer)?;
            }
            AddGroupStep::Done(Err(error)) => {
                ensure(
                    error != AddGroupError::Conflict || store.rollback_count() > 0,
                    "the newest writer cannot grow",
                )?;
                process.add_group_core = None;
                process.has_ended |= error != AddGroupError::TooFewNodes;
                if self.are_faults_enabled() {
                    self.start_process();
                }
            }
        }
        Ok(())
    }

    /// Returns the two newest nodes of each zone.
    fn newest_nodes_per_zone(&self) -> Vec<(NodeId, Zone)> {
        let active = self.active_nodes();
        let is_chosen =
            |n: &(NodeId, Zone)| active.iter().filter(|other| other.1 == n.1 && other.0 > n.0).count() < 2;
        active.iter().copied().filter(is_chosen).collect()
    }
}
