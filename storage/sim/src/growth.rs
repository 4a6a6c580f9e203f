//! Simulates adding protection groups to a volume (growth), repair, rebuilding the layout from the nodes (a survey) and
//! recovery for one seed, using the protocol's real state machines. The metadata store fails and may be restored from
//! any backup at any time. Nodes go down and lose their disks, messages are lost or delayed, and replaced writers keep
//! running.

/// Returns the given state machine with the run's bug injected.
macro_rules! with_injected_bug {
    ($machine:expr, $wrong:expr) => {{
        let (machine, _bugs) = ($machine, $wrong);
        #[cfg(feature = "injected-bugs")]
        let mut machine = machine;
        #[cfg(feature = "injected-bugs")]
        machine.inject_bug(_bugs.protocol);
        machine
    }};
}

mod checks;
mod nodes;
mod process;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{
    AddGroupStep, Address, CreateSegment, GroupMember, Membership, Message, NodeId, RequestId, SegmentId,
    SenderId, TruncationHistory, VolumeCounters, VolumeId, Zone,
};

use crate::metadata_store::{SimulatedStore, StoreBackup, StoreFaults, StoreResponse};
use crate::readers::ensure;
use crate::rng::Rng;
use crate::run::InjectedBugs;
use nodes::{Node, Segment};
use process::Process;
use store::StoredValue;

const VOLUME: VolumeId = VolumeId::new([1; 16]);
/// The zones of the simulated nodes: first the six initial nodes, then three spare nodes that exist in half of the
/// runs.
const NODE_ZONES: [u8; 9] = [0, 0, 1, 1, 2, 2, 0, 0, 1];
/// Process IDs are above this value, and node IDs are below it.
const PROCESS_ID_BASE: u32 = 100;
const FAULT_INJECTION_TICKS: u64 = 2000;
const FAULT_FREE_TICKS: u64 = 4000;

struct World {
    now_tick: u64,
    rng: Rng,
    bugs: InjectedBugs,
    is_traced: bool,
    wipes_disks: bool,
    /// A scripted step that runs at each tick in place of random faults, until it finishes.
    scripted_start: Option<fn(&mut World)>,
    /// Until this tick, writers add protection groups more often. A recovering process is frozen meanwhile, and so
    /// misses those changes.
    fast_growth_until_tick: u64,
    /// Every segment that has been in a writer's membership.
    used_segments: BTreeSet<SegmentId>,
    store: SimulatedStore<(u32, AddGroupStep), StoredValue>,
    metadata_store_backups: Vec<StoreBackup<StoredValue>>,
    joined_nodes: Vec<(NodeId, Zone)>,
    nodes: Vec<Node>,
    /// The messages in flight, as (sender, receiver, message), keyed by arrival time.
    messages_in_flight: BTreeMap<u64, Vec<(u32, u32, Message)>>,
    simulated_processes: Vec<Process>,
    last_process_id: u32,
    recovered_state_by_epoch: BTreeMap<VolumeEpoch, checks::RecoveredState>,
    group_count_by_epoch: BTreeMap<VolumeEpoch, usize>,
    acknowledged_records: BTreeMap<Lsn, (VolumeEpoch, PgId)>,
    last_open_tick: u64,
    last_growth_tick: u64,
    last_commit_tick: u64,
}

/// Runs the simulation of adding protection groups to a volume for one seed. Prints a trace if `REDOUBT_TRACE` is set.
///
/// # Errors
/// Fails if a commit or a group is lost, an epoch is used twice, a read is wrong, or the volume does not recover in the
/// end.
pub fn run_growth(seed: u64, bugs: InjectedBugs) -> Result<(), String> {
    let mut world = World::new(seed, bugs);
    world.create_volume();
    let outcome = world.run();
    for (node, segment) in
        world.nodes.iter().enumerate().flat_map(|(at, node)| node.segments.values().map(move |s| (at, s)))
    {
        let (control, scl) = (segment.core.control_state(), segment.core.scl());
        let members: Vec<_> =
            control.membership.members().iter().map(|member| member.segment.get()).collect();
        let (Address { pg, segment }, epochs, history) =
            (control.address, control.epochs(), control.history.epoch());
        let (volume, membership, joined) = (epochs.volume, epochs.membership, control.has_caught_up_once);
        world.trace(format_args!("g{pg} node {node} s{segment} e{volume} h{history} scl {scl} joined {joined} m{membership} {members:?}"));
    }
    outcome
}

impl World {
    fn new(seed: u64, bugs: InjectedBugs) -> Self {
        let zones = &NODE_ZONES[..if seed.is_multiple_of(2) { 6 } else { NODE_ZONES.len() }];
        Self {
            now_tick: 0,
            rng: Rng::new(seed, 0),
            bugs,
            fast_growth_until_tick: 0,
            wipes_disks: seed.is_multiple_of(3),
            scripted_start: match seed % 16 {
                1 | 9 => Some(Self::grow_onto_spares_then_roll_back),
                2 => Some(Self::advance_abandoned_group_script),
                _ => None,
            },
            used_segments: BTreeSet::new(),
            is_traced: std::env::var_os("REDOUBT_TRACE").is_some(),
            store: SimulatedStore::new(seed, StoreFaults::UNRELIABLE),
            metadata_store_backups: vec![StoreBackup::default()],
            joined_nodes: (0..)
                .zip(zones)
                .map(|(node, zone)| (NodeId::new(node), Zone::new(*zone)))
                .collect(),
            nodes: zones.iter().map(|_| Node::default()).collect(),
            messages_in_flight: BTreeMap::new(),
            simulated_processes: Vec::new(),
            last_process_id: PROCESS_ID_BASE,
            recovered_state_by_epoch: BTreeMap::new(),
            group_count_by_epoch: BTreeMap::new(),
            acknowledged_records: BTreeMap::new(),
            last_open_tick: 0,
            last_growth_tick: 0,
            last_commit_tick: 0,
        }
    }

    fn create_volume(&mut self) {
        let member = |(segment, (node, zone))| GroupMember {
            segment: SegmentId::new(segment),
            node,
            zone,
            join_lsn: Lsn::ZERO,
        };
        let group = Membership::with_default_quorums(
            MembershipEpoch::new(1),
            (1..).zip(self.active_nodes()).map(member).collect(),
        );
        let (group, volume_epoch) = (Arc::new(group.expect("six members")), VolumeEpoch::new(1));
        for (member, node) in group.members().iter().zip(&mut self.nodes) {
            let create = CreateSegment {
                to: Address { pg: PgId::new(0), segment: member.segment },
                request: RequestId::new(0),
                volume: VOLUME,
                segment_pages: 1,
                volume_epoch,
                history: Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
                membership: Arc::clone(&group),
            };
            node.handle_message(SenderId::new(0), Message::CreateSegment(Box::new(create)), self.bugs);
        }
        self.correct_stored_layout(
            Some(VolumeCounters { volume_epoch, next_segment_id: 7, group_count: 1 }),
            &[group],
        );
    }

    fn run(&mut self) -> Result<(), String> {
        while self.last_open_tick < FAULT_INJECTION_TICKS
            || self.last_growth_tick < self.last_open_tick
            || self.last_commit_tick < self.last_growth_tick
        {
            ensure(
                self.now_tick < FAULT_INJECTION_TICKS + FAULT_FREE_TICKS,
                "the volume does not open, grow and commit in the end",
            )?;
            self.now_tick += 1;
            if self.now_tick == FAULT_INJECTION_TICKS {
                self.store.faults = StoreFaults::default();
                self.simulated_processes.clear();
            } else if self.are_faults_enabled() && !self.recovered_state_by_epoch.is_empty() {
                self.scripted_start.unwrap_or(Self::inject_fault)(self);
            }
            if self.simulated_processes.iter().all(|process| {
                process.paused_until_tick > self.now_tick || process.frozen_until_and_store.is_some()
            }) {
                self.start_process();
            }
            self.deliver_messages();
            for mut process in std::mem::take(&mut self.simulated_processes) {
                if let Some((_, backup)) =
                    process.frozen_until_and_store.take_if(|(until, _)| self.now_tick >= *until)
                {
                    self.metadata_store_backups.push(self.store.backup());
                    self.store.restore(backup);
                    if process.recovery.is_some() && self.rng.chance_permille(500) {
                        self.start_process();
                    }
                    self.trace(format_args!(
                        "process {} goes on with {:?}",
                        process.id,
                        self.stored_volume_counters()
                    ));
                }
                if self.now_tick >= process.paused_until_tick && process.frozen_until_and_store.is_none() {
                    self.step_process(&mut process)?;
                }
                self.simulated_processes.extend(Some(process).filter(|process| !process.has_ended));
            }
        }
        Ok(())
    }

    fn are_faults_enabled(&self) -> bool {
        self.now_tick < FAULT_INJECTION_TICKS
    }

    fn trace(&self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:5} {what}", self.now_tick);
        }
    }

    /// Injects a random fault. Backups and pauses occur mostly while a protection group is being added or a recovery is
    /// running.
    fn inject_fault(&mut self) {
        let is_busy = |process: &Process| process.add_group_core.is_some() || process.recovery.is_some();
        let busy = self
            .simulated_processes
            .iter()
            .position(|process| is_busy(process) && process.paused_until_tick <= self.now_tick);
        let (node, until) =
            (self.rng.next_below(self.nodes.len()), self.now_tick + self.rng.next_between(1, 300));
        match (self.rng.next_below(1000), busy) {
            (0..4, _) => self.nodes[node].down_until_tick = until,
            // Take one zone down and bring the other nodes back up, as when a partition moves.
            (4..7, _) => {
                let (zone, spares_too) = (NODE_ZONES[node], self.rng.chance_permille(500));
                for (at, node) in self.nodes.iter_mut().enumerate() {
                    node.down_until_tick =
                        if at < 6 && NODE_ZONES[at] == zone || at >= 6 && spares_too { until } else { 0 };
                }
            }
            (7..9, _) => self.set_node_active(NodeId::new(node as u16), true),
            (9..11, _) => self.start_process(),
            (11..15, _) => {
                let back = if self.rng.chance_permille(700) { 3 } else { usize::MAX };
                let chosen = self.metadata_store_backups.len()
                    - 1
                    - self.rng.next_below(self.metadata_store_backups.len().min(back));
                self.store.restore(self.metadata_store_backups[chosen].clone());
                self.trace(format_args!("the store goes back to {:?}", self.stored_volume_counters()));
                if self.rng.chance_permille(500) {
                    self.start_process();
                }
            }
            (60..160, _) if self.wipes_disks => self.wipe_disks(),
            (18..20, _) | (20..45, Some(_)) => self.metadata_store_backups.push(self.store.backup()),
            (45..50, Some(at)) => self.simulated_processes[at].paused_until_tick = until,
            (50..52, _) => {
                self.nodes.iter_mut().skip(node % 4).take(3).for_each(|node| node.down_until_tick = until)
            }
            _ => {}
        }
    }

    /// Randomly decides whether to freeze a process at a critical step. If so, returns the time at which the process
    /// resumes, and the metadata store's current contents. The resumed process acts on those contents, although they
    /// may be stale by then.
    fn maybe_freeze_process(&mut self, permille: u64) -> Option<(u64, StoreBackup<StoredValue>)> {
        let longest = if self.rng.chance_permille(300) { 12 } else { 150 };
        (self.are_faults_enabled()
            && !self.recovered_state_by_epoch.is_empty()
            && self.scripted_start.is_none()
            && self.rng.chance_permille(permille))
        .then(|| (self.now_tick + self.rng.next_between(longest / 3, longest), self.store.backup()))
    }

    /// A fixed sequence of events with which some seeds begin. Two spare nodes become active while a zone is down. Once
    /// a protection group has been added, the zone returns, and those spares and another zone go down. The metadata
    /// store is then rolled back to before all this.
    fn grow_onto_spares_then_roll_back(&mut self) {
        let has_grown = self.last_growth_tick > 0;
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let is_away = if has_grown { matches!(at, 2 | 3 | 6 | 7) } else { NODE_ZONES[at] == 2 };
            node.down_until_tick = if is_away { self.now_tick + 100 } else { 0 };
        }
        if self.metadata_store_backups.len() == 1 {
            self.metadata_store_backups.push(self.store.backup());
            [6, 7].into_iter().for_each(|node| self.set_node_active(NodeId::new(node), true));
        } else if has_grown {
            self.store.restore(self.metadata_store_backups[1].clone());
            self.simulated_processes.clear();
            self.scripted_start = None;
        }
    }

    /// Scripts the start of the run, for some seeds. A new protection group is activated on node 0 only. A process that
    /// rebuilds the layout from the nodes then writes that group to the metadata store. The store is rolled back, and a
    /// writer recreates the group without node 0 and commits to it. Finally, the store is restored to the state that
    /// has the abandoned group.
    fn advance_abandoned_group_script(&mut self) {
        let (pg, stage) = (PgId::new(1), self.metadata_store_backups.len());
        let is_active = |held: &Segment| held.core.control_state().history.epoch() > VolumeEpoch::ZERO;
        let (away, is_over) = match stage {
            1 => (0..0, self.nodes[0].segments.get(&pg).is_some_and(is_active)),
            2 => (3..6, self.stored_volume_counters().group_count > 1),
            _ => (0..1, self.acknowledged_records.values().any(|(_, to)| *to == pg)),
        };
        self.nodes[away].iter_mut().for_each(|node| node.down_until_tick = self.now_tick + 1);
        let activates =
            |message: &Message| matches!(message, Message::WriteHistory(write) if write.to.pg == pg);
        for due in self.messages_in_flight.values_mut().filter(|_| stage == 1) {
            due.retain(|(_, to, message)| *to == 0 || !activates(message));
        }
        if is_over {
            self.metadata_store_backups.push(self.store.backup());
            if stage > 1 {
                self.store.restore(self.metadata_store_backups[stage - 1].clone());
            }
            self.simulated_processes.clear();
            self.scripted_start = self.scripted_start.filter(|_| stage < 3);
        }
    }

    /// Wipes up to three disks, provided that every group keeps a read quorum that has all its records.
    fn wipe_disks(&mut self) {
        let [Process { writer: Some(writer), recovery: None, add_group_core: None, .. }] =
            &self.simulated_processes[..]
        else {
            return;
        };
        let wiped: Vec<usize> =
            (0..self.rng.next_between(1, 3)).map(|_| self.rng.next_below(self.nodes.len())).collect();
        let is_whole = |(pg, group): (PgId, Arc<Membership>)| {
            let is_complete = |Segment { core, .. }: &Segment| {
                let control = core.control_state();
                let is_current =
                    [control.volume_epoch, control.history.epoch()] == [writer.volume_epoch(); 2];
                is_current
                    && control.has_caught_up_once
                    && control.membership == group
                    && Some(core.scl()) >= writer.pg_tail(pg)
            };
            group
                .members()
                .iter()
                .all(|member| self.find_segment(pg, &group, member.segment).is_some_and(is_complete))
        };
        if writer.unacked_bytes() == 0
            && (0..).map(PgId::new).zip(process::writer_groups(writer)).all(is_whole)
        {
            self.trace(format_args!("nodes {wiped:?} lose their disks"));
            wiped.iter().for_each(|node| self.nodes[*node].segments.clear());
            self.messages_in_flight
                .values_mut()
                .for_each(|due| due.retain(|(_, to, _)| !wiped.contains(&(*to as usize))));
        }
    }

    fn find_segment(&self, pg: PgId, group: &Membership, id: SegmentId) -> Option<&Segment> {
        let node = &self.nodes[usize::from(group.member(id)?.node.get())];
        node.segments.get(&pg).filter(|held| held.core.control_state().address.segment == id)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.now_tick >= self.nodes[usize::from(node.get())].down_until_tick
    }

    fn send_to_node(&mut self, from: u32, node: NodeId, message: Message) {
        self.send(from, node.get().into(), message);
    }

    fn send(&mut self, from: u32, to: u32, message: Message) {
        let longest = if self.rng.chance_permille(30) { 400 } else { 3 };
        if !self.rng.chance_permille(30) {
            self.messages_in_flight
                .entry(self.now_tick + self.rng.next_between(1, longest))
                .or_default()
                .push((from, to, message));
        }
    }

    fn deliver_messages(&mut self) {
        for (from, to, message) in self.messages_in_flight.remove(&self.now_tick).unwrap_or_default() {
            if let Some(process) = self.simulated_processes.iter_mut().find(|process| process.id == to) {
                process.inbox.push(message);
            } else if let Some(node) =
                self.nodes.get_mut(to as usize).filter(|node| self.now_tick >= node.down_until_tick)
            {
                for (origin, answer) in node.handle_message(SenderId::new(from.into()), message, self.bugs) {
                    self.send(to, origin.get() as u32, answer);
                }
            }
        }
        while let Some(((id, step), answer)) = self.store.poll(self.now_tick) {
            if let Some(process) = self.simulated_processes.iter_mut().find(|process| process.id == id) {
                process.store_response = Some((step, answer));
            }
        }
        let turn = (self.now_tick % 40) as u32;
        if let Some(node) = self.nodes.get(turn as usize).filter(|node| self.now_tick >= node.down_until_tick)
        {
            node.gossip(&mut self.rng)
                .into_iter()
                .for_each(|(peer, question)| self.send_to_node(turn, peer, question));
        }
    }
}
