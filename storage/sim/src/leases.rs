//! Simulates the writer election and leases for one seed, on one machine or three. Instances and routers pause and
//! exit. Machines are cut off from each other, from nodes and from the metadata store. Messages are delayed, and clocks
//! run at different rates. The store loses responses, hangs and rolls back. The volume is modelled only as the epochs
//! of the first group's segments.

use std::collections::{BTreeMap, VecDeque};

use redoubt_page::{Lsn, MembershipEpoch, VolumeEpoch};
use redoubt_protocol::{
    Election, ElectionRecord, ElectionRequest, GroupMember, LeaseRenewal, Membership, NodeId, ReadLease,
    RoleChange, RouterElectionState, SegmentId, WriterTakeover, Zone, heartbeat_interval_ms, usable_lease_ms,
};

use crate::metadata_store::{SimulatedStore, StoreBackup, StoreFaults, StoreResponse};
use crate::readers::ensure;
use crate::rng::Rng;
use crate::run::InjectedBugs;

const ELECTION_KEY: &str = "election";
const LEASE_MS: u64 = 160;
const READ_LEASE_MS: u64 = 112;
const SEGMENT_COUNT: usize = 6;
const WRITE_QUORUM: usize = 4;
/// The time at which the first of a simulation run's four phases ends. Anything may fail during that phase.
const FAULTS_END_MS: u64 = 6000;
/// The time at which the run's second phase, which has no faults, ends. From then on, one writer must serve without
/// interruption.
const HEALING_PHASE_END_MS: u64 = 8000;
/// The time at which faults stop being injected into the metadata store, in the simulation's third phase. No faults
/// follow until `PARTITION_START_MS`.
const STORE_FAULTS_END_MS: u64 = 9000;
const PARTITION_START_MS: u64 = 10_000;
/// The time at which the run ends. It is also the end of the fourth phase, in which the routers are cut off from each
/// other.
const END_MS: u64 = 11_000;

#[derive(Default)]
enum InstanceStage {
    #[default]
    Reading,
    Appointed,
    TakingOver(WriterTakeover),
    Writing,
}

enum RouterMessage {
    Renewed(LeaseRenewal),
    Role(RoleChange),
}

#[derive(Default)]
struct Instance {
    machine: usize,
    run_id: u64,
    stage: InstanceStage,
    epoch: VolumeEpoch,
    paused_until_ms: u64,
    /// Set if the instance has failed and is still closing its sessions: the time at which it exits.
    exits_at_ms: Option<u64>,
    lease_renewal: Option<LeaseRenewal>,
    read_lease: ReadLease,
    /// The heartbeats in flight, each with its send time and the epoch that it reports.
    heartbeats: VecDeque<(u64, u64)>,
    router_messages: VecDeque<RouterMessage>,
    /// The segment responses in flight, each with the segment, the time of the request and the segment's epoch.
    segment_responses: VecDeque<(usize, u64, VolumeEpoch)>,
}

#[derive(Default)]
struct Machine {
    election: Election,
    /// Identifies this run of the router, so that the store's responses to an earlier run are ignored.
    run_id: u64,
    clock_rate_percent: u64,
    paused_until_ms: u64,
    peers_unreachable_until_ms: u64,
    store_unreachable_until_ms: u64,
    segment_unreachable_until_ms: [u64; SEGMENT_COUNT],
    announcements: Vec<(u16, RouterElectionState)>,
    store_response: Option<(ElectionRequest, StoreResponse<ElectionRecord>)>,
}

struct World {
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "bug only"))]
    bugs: InjectedBugs,
    rng: Rng,
    now_ms: u64,
    store: SimulatedStore<(u64, ElectionRequest), ElectionRecord>,
    machines: Vec<Machine>,
    instances: [Instance; 3],
    last_run_id: u64,
    membership: Membership,
    sealed_epochs: [VolumeEpoch; SEGMENT_COUNT],
    /// The newest epoch in which a commit may have happened.
    last_write_epoch: VolumeEpoch,
    leaders_by_term: BTreeMap<u64, u64>,
}

fn segment_id(index: usize) -> SegmentId {
    SegmentId::new(index as u64 + 1)
}

impl World {
    fn new(seed: u64, bugs: InjectedBugs) -> Self {
        let member = |index: usize| GroupMember {
            segment: segment_id(index),
            node: NodeId::new(index as u16),
            zone: Zone::new(index as u8 / 2),
            join_lsn: Lsn::ZERO,
        };
        let members = (0..SEGMENT_COUNT).map(member).collect();
        let machines = if seed.is_multiple_of(3) { 1 } else { 3 };
        let mut world = Self {
            bugs,
            rng: Rng::new(seed, 0),
            now_ms: 0,
            store: SimulatedStore::new(
                seed,
                StoreFaults { rollback_permille: seed % 2 * 10, ..StoreFaults::UNRELIABLE },
            ),
            machines: (0..machines).map(|_| Machine::default()).collect(),
            instances: std::array::from_fn(|id| Instance { machine: id % machines, ..Instance::default() }),
            last_run_id: 0,
            membership: Membership::with_default_quorums(MembershipEpoch::new(1), members)
                .expect("two in each zone"),
            sealed_epochs: Default::default(),
            last_write_epoch: VolumeEpoch::default(),
            leaders_by_term: BTreeMap::new(),
        };
        (0..machines).for_each(|machine| world.restart_machine(machine));
        world
    }

    fn clock_ms(&self, machine: usize) -> u64 {
        self.now_ms * self.machines[machine].clock_rate_percent / 100
    }

    fn is_heartbeat_due(&self) -> bool {
        self.now_ms.is_multiple_of(heartbeat_interval_ms(LEASE_MS))
    }

    fn restart_machine(&mut self, at: usize) {
        self.last_run_id += 1;
        let (election, clock_rate_percent) =
            (Election::new(at as u16, LEASE_MS), self.rng.next_between(98, 102));
        self.machines[at] =
            Machine { election, run_id: self.last_run_id, clock_rate_percent, ..Machine::default() };
        #[cfg(feature = "injected-bugs")]
        self.machines[at].election.inject_bug(self.bugs.protocol);
        for id in (at..self.instances.len()).step_by(self.machines.len()) {
            self.restart_instance(id);
        }
    }

    fn restart_instance(&mut self, id: usize) {
        let Instance { machine, run_id: before, .. } = self.instances[id];
        let (own_ms, run_id) = (self.clock_ms(machine), self.rng.next());
        self.machines[machine].election.on_instance_stopped(before);
        self.machines[machine].election.on_instance_started(run_id, id as u16, own_ms);
        self.instances[id] = Instance { machine, run_id, ..Instance::default() };
        #[cfg(feature = "injected-bugs")]
        self.instances[id].read_lease.inject_bug(self.bugs.protocol);
    }

    fn inject_fault(&mut self) {
        let id = self.rng.next_below(self.instances.len());
        let (at, until_ms) =
            (self.instances[id].machine, self.now_ms + self.rng.next_between(1, 5 * LEASE_MS));
        let machine = &mut self.machines[at];
        match self.rng.next_below(2000) {
            0 => self.restart_machine(at),
            1..4 => self.restart_instance(id),
            4..9 => self.instances[id].paused_until_ms = self.now_ms + self.rng.next_between(1, 2 * LEASE_MS),
            9 => machine.paused_until_ms = until_ms,
            10 => machine.peers_unreachable_until_ms = until_ms,
            11 => machine.store_unreachable_until_ms = until_ms,
            12..16 => {
                (machine.peers_unreachable_until_ms, machine.store_unreachable_until_ms) =
                    (until_ms, until_ms)
            }
            16..24 => machine.segment_unreachable_until_ms[self.rng.next_below(SEGMENT_COUNT)] = until_ms,
            24 => machine.election.set_preferred_successor(self.instances[self.rng.next_below(3)].run_id),
            _ => {}
        }
    }

    fn step_metadata_store(&mut self, at: usize) {
        let (own_ms, machine) = (self.clock_ms(at), &mut self.machines[at]);
        match machine.store_response.take() {
            Some((_, StoreResponse::Read(stored))) => machine.election.on_stored_record(stored, own_ms),
            Some((ElectionRequest::Write(_, record), StoreResponse::Written(revision))) => {
                machine.election.on_stored_record(Some((revision, record)), own_ms);
            }
            Some(_) => machine.election.on_store_failed(own_ms),
            None => {}
        }
        let Some(request) = machine.election.poll_request(own_ms) else { return };
        match request {
            _ if self.now_ms < machine.store_unreachable_until_ms => {
                machine.store_response = Some((request, StoreResponse::TimedOut))
            }
            ElectionRequest::Read => self.store.read(self.now_ms, (machine.run_id, request), ELECTION_KEY),
            ElectionRequest::Write(expected, record) => {
                self.store.compare_and_set(
                    self.now_ms,
                    (machine.run_id, request),
                    ELECTION_KEY,
                    expected,
                    record,
                );
            }
        }
    }

    fn step_router(&mut self, at: usize) -> Result<(), String> {
        self.step_metadata_store(at);
        let (own_ms, machine) = (self.clock_ms(at), &mut self.machines[at]);
        for (from, said) in machine.announcements.extract_if(.., |_| self.rng.chance_permille(400)) {
            machine.election.on_announcement(from, &said, own_ms);
        }
        for instance in self.instances.iter_mut().filter(|instance| instance.machine == at) {
            if let Some((sent_ms, epoch)) =
                instance.heartbeats.pop_front_if(|_| self.rng.chance_permille(400))
            {
                let renewal = machine.election.on_heartbeat(instance.run_id, sent_ms, 0, epoch, own_ms);
                instance.router_messages.extend(renewal.map(RouterMessage::Renewed));
            }
        }
        for change in machine.election.poll_role_changes(own_ms) {
            let (RoleChange::BecomeWriter(run) | RoleChange::StepDown(run)) = change;
            if change == RoleChange::BecomeWriter(run) && self.store.rollback_count() == 0 {
                let before = self.leaders_by_term.insert(machine.election.appointment().term, run);
                ensure(before.is_none(), "two instances lead in one term")?;
            }
            let instance = self.instances.iter_mut().find(|instance| instance.run_id == run);
            instance
                .ok_or("an instance that has ended is given a role")?
                .router_messages
                .push_back(RouterMessage::Role(change));
        }
        if self.now_ms >= machine.peers_unreachable_until_ms && self.is_heartbeat_due() {
            let said = self.machines[at].election.announcement(own_ms);
            for (to, other) in self.machines.iter_mut().enumerate() {
                if to != at && self.now_ms >= other.peers_unreachable_until_ms {
                    other.announcements.push((at as u16, said.clone()));
                }
            }
        }
        Ok(())
    }

    fn reachable_segments(&self, id: usize) -> Vec<usize> {
        let machine = &self.machines[self.instances[id].machine];
        (0..SEGMENT_COUNT)
            .filter(|segment| self.now_ms >= machine.segment_unreachable_until_ms[*segment])
            .collect()
    }

    /// Seals the segments that the instance can reach with a new volume epoch. If they form a write quorum, the
    /// instance starts taking over as the writer.
    fn try_open_volume(&mut self, id: usize, own_ms: u64) {
        let epoch = self.sealed_epochs.iter().max().copied().unwrap_or_default().next();
        let reached = self.reachable_segments(id);
        reached.iter().for_each(|segment| self.sealed_epochs[*segment] = epoch);
        if reached.len() >= WRITE_QUORUM {
            let read_lease_ms = if self.machines.len() > 1 { READ_LEASE_MS } else { 0 };
            #[cfg_attr(not(feature = "injected-bugs"), expect(unused_mut, reason = "bug only"))]
            let mut takeover = WriterTakeover::new(epoch, own_ms, read_lease_ms);
            #[cfg(feature = "injected-bugs")]
            takeover.inject_bug(self.bugs.protocol);
            (self.instances[id].epoch, self.instances[id].stage) =
                (epoch, InstanceStage::TakingOver(takeover));
        }
    }

    fn step_instance(&mut self, id: usize) {
        let own_ms = self.clock_ms(self.instances[id].machine);
        let asked = self.is_heartbeat_due().then(|| self.reachable_segments(id));
        let (instance, mut has_failed) = (&mut self.instances[id], false);
        if let Some(asked) = asked {
            let epoch =
                if matches!(instance.stage, InstanceStage::Writing) { instance.epoch.get() } else { 0 };
            instance.heartbeats.push_back((own_ms, epoch));
            if matches!(instance.stage, InstanceStage::TakingOver(_) | InstanceStage::Writing) {
                instance
                    .segment_responses
                    .extend(asked.into_iter().map(|segment| (segment, own_ms, self.sealed_epochs[segment])));
            }
        }
        if let Some((segment, asked_ms, epoch)) =
            instance.segment_responses.pop_front_if(|_| self.rng.chance_permille(800))
        {
            instance.read_lease.on_response(
                segment_id(segment),
                asked_ms,
                epoch,
                instance.epoch,
                &self.membership,
            );
            has_failed = epoch > instance.epoch;
            if instance.exits_at_ms.is_none() && self.rng.chance_permille(50) {
                // A segment that missed the recovery learns the new epoch later.
                self.sealed_epochs[segment] = self.sealed_epochs[segment].max(instance.epoch);
            }
        }
        match instance.router_messages.pop_front_if(|_| self.rng.chance_permille(400)) {
            Some(RouterMessage::Renewed(renewal)) => instance.lease_renewal = Some(renewal),
            Some(RouterMessage::Role(RoleChange::BecomeWriter(_))) => {
                instance.stage = InstanceStage::Appointed
            }
            Some(RouterMessage::Role(RoleChange::StepDown(_))) => has_failed = true,
            None => {}
        }
        if has_failed {
            instance.exits_at_ms.get_or_insert(self.now_ms + self.rng.next_between(0, 2 * LEASE_MS));
        }
        match instance.stage {
            _ if instance.exits_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms) => self.restart_instance(id),
            InstanceStage::Appointed if self.rng.chance_permille(200) => self.try_open_volume(id, own_ms),
            InstanceStage::TakingOver(takeover)
                if instance.lease_renewal.is_some_and(|renewal| takeover.is_complete(renewal)) =>
            {
                (instance.stage, self.last_write_epoch) =
                    (InstanceStage::Writing, self.last_write_epoch.max(instance.epoch));
            }
            _ => {}
        }
    }

    /// Whether the instance would respond to a client now, even if it is currently paused.
    fn would_serve_clients(&self, instance: &Instance) -> bool {
        let own_ms = self.clock_ms(instance.machine);
        let runs = |since_ms: Option<u64>, lease_ms| {
            since_ms.is_some_and(|ms| own_ms < ms + usable_lease_ms(lease_ms))
        };
        matches!(instance.stage, InstanceStage::Writing)
            && runs(instance.lease_renewal.map(|renewal| renewal.heartbeat_sent_ms), LEASE_MS)
            && (self.machines.len() == 1
                || runs(instance.read_lease.confirmed_request_sent_ms(), READ_LEASE_MS))
    }

    fn step(&mut self) -> Result<(), String> {
        while let Some(((run, request), answer)) = self.store.poll(self.now_ms) {
            if let Some(machine) = self.machines.iter_mut().find(|machine| machine.run_id == run) {
                machine.store_response = Some((request, answer));
            }
        }
        for at in 0..self.machines.len() {
            if self.now_ms >= self.machines[at].paused_until_ms {
                self.step_router(at)?;
            }
        }
        for id in 0..self.instances.len() {
            if self.now_ms >= self.instances[id].paused_until_ms {
                self.step_instance(id);
            }
        }
        let is_stale = |instance: &Instance| {
            instance.epoch < self.last_write_epoch && self.would_serve_clients(instance)
        };
        ensure(!self.instances.iter().any(is_stale), "an instance answers that is not the writer")
    }
}

/// Runs the election and lease simulation for one seed.
///
/// # Errors
/// Fails if an instance would serve clients after a newer writer has started, if no writer emerges, or if a healthy
/// writer is deposed.
pub fn run_leases(seed: u64, bugs: InjectedBugs) -> Result<(), String> {
    let (mut world, mut backup, mut settled) = (World::new(seed, bugs), StoreBackup::default(), None);
    let backup_ms = world.rng.next_between(0, FAULTS_END_MS - 1);
    for now_ms in 0..END_MS {
        world.now_ms = now_ms;
        match now_ms {
            _ if now_ms == backup_ms => backup = world.store.backup(),
            0..FAULTS_END_MS => world.inject_fault(),
            FAULTS_END_MS | STORE_FAULTS_END_MS => world.store.faults = StoreFaults::default(),
            HEALING_PHASE_END_MS => {
                // A backup from a history that was itself rolled back may contain a term that no router has retained.
                let is_one_history = world.store.rollback_count() == 0;
                world.store.restore(if is_one_history { backup.clone() } else { StoreBackup::default() });
                world.store.faults = StoreFaults::UNRELIABLE;
            }
            PARTITION_START_MS => {
                world.machines.iter_mut().for_each(|machine| machine.peers_unreachable_until_ms = END_MS)
            }
            _ => {}
        }
        world.step()?;
        if now_ms >= HEALING_PHASE_END_MS {
            let writer = world
                .instances
                .iter()
                .find(|instance| world.would_serve_clients(instance))
                .map(|writer| writer.run_id);
            ensure(*settled.get_or_insert(writer) == writer, "a sound writer is deposed")?;
            ensure(writer.is_some(), "there is no writer in the end")?;
        }
    }
    let stored = world.store.peek(ELECTION_KEY).map(|record| record.appointment.writer_run_id);
    ensure(stored == settled, "the store does not name the writer")
}
