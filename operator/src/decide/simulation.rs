//! A seeded simulation of the operator's decision logic and catch-up tracking against a model cluster. Pods die,
//! volumes are lost, the spec changes, reports go missing, and the operator restarts between any two of its writes.
//! Then the faults stop, and the cluster must converge.
//!
//! A tick is one second, and a reconcile pass completes within one tick. The model has no disruption budget, so the
//! decisions must be safe on their own.

use super::*;
use crate::report::{Group, ReportHistory, Segment, Writer};
use fastrand::Rng;
use std::time::Duration;

const FAULTY_TICKS: u64 = 500;
const HEALING_TICKS: u64 = 1500;
/// How long the writer still considers a dead node to be connected.
const FAILURE_DETECTION_TICKS: u64 = 4;
const MAX_INSTANCES: usize = 4;

/// An injected bug that either falsifies the operator's observations or alters its decisions.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    RunningCountsAsCaughtUp,
    UnknownCountsAsCaughtUp,
    TerminatingCountsAsServing,
    HistoryDoesNotAge,
    EvictsTheWriter,
    ScalesDownAtOnce,
    RemovesTheMemberBeforeItsClaim,
    NeverDrains,
}

type CheckResult = Result<(), &'static str>;

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Absent,
    Starting,
    Running,
    Serving,
    Terminating,
}

/// The true state of one StatefulSet ordinal in the model.
struct ModelSlot {
    name: String,
    kind: MemberKind,
    ordinal: usize,
    claim: ClaimState,
    /// The ID of the member whose data directory is on the volume.
    member_id: Option<u16>,
    phase: Phase,
    template_version: u32,
    container_id: u64,
    served_at: Option<u64>,
}

struct World {
    rng: Rng,
    bug: Option<Bug>,
    now_tick: u64,
    desired: DesiredState,
    /// The pod template version in the spec, and the version that the StatefulSets currently have.
    template_versions: (u32, u32),
    instance_replicas: usize,
    model_slots: Vec<ModelSlot>,
    members: Vec<Member>,
    last_member_id: u16,
    writer_index: Option<usize>,
    report_history: ReportHistory,
}

fn run(seed: u64, bug: Option<Bug>) -> CheckResult {
    let mut world = World::new(seed, bug);
    while world.now_tick < FAULTY_TICKS + HEALING_TICKS {
        world.now_tick += 1;
        if world.now_tick < FAULTY_TICKS {
            world.inject_fault();
        }
        for index in 0..world.model_slots.len() {
            world.advance_pod(index)?;
        }
        if world.run_reconcile_pass()? == Step::Settled
            && world.now_tick > FAULTY_TICKS + FAILURE_DETECTION_TICKS
            && world.is_in_desired_state()
        {
            return Ok(());
        }
    }
    Err("it does not settle")
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let copies = if seed.is_multiple_of(3) { 3 } else { 6 };
        let seats = (0..copies)
            .map(|n| (MemberKind::Node, n))
            .chain((0..MAX_INSTANCES).map(|n| (MemberKind::Instance, n)));
        let place = |(kind, ordinal): (MemberKind, usize)| ModelSlot {
            name: format!("{}-{ordinal}", kind.label()),
            kind,
            ordinal,
            claim: ClaimState::Absent,
            member_id: None,
            phase: Phase::Absent,
            template_version: 0,
            container_id: 0,
            served_at: None,
        };
        Self {
            rng: Rng::with_seed(seed),
            bug,
            now_tick: 0,
            desired: DesiredState { copies, readers: 1, is_restoring: false },
            template_versions: (0, 0),
            instance_replicas: 0,
            model_slots: seats.map(place).collect(),
            members: Vec::new(),
            last_member_id: 0,
            writer_index: None,
            report_history: ReportHistory::default(),
        }
    }

    fn should_inject_fault(&mut self, one_in: u32) -> bool {
        self.now_tick < FAULTY_TICKS && self.rng.u32(..one_in) == 0
    }

    fn serving_nodes(&self) -> usize {
        self.model_slots
            .iter()
            .filter(|place| place.kind == MemberKind::Node && place.phase == Phase::Serving)
            .count()
    }

    fn has_quorum(&self) -> bool {
        self.serving_nodes() > self.desired.copies / 2
    }

    fn stop_pod(&mut self, index: usize, phase: Phase) {
        self.writer_index.take_if(|writer| *writer == index);
        if ![Phase::Absent, Phase::Terminating].contains(&self.model_slots[index].phase) {
            self.model_slots[index].phase = phase;
        }
    }

    fn inject_fault(&mut self) {
        let index = self.rng.usize(..self.model_slots.len());
        let may_lose = self.serving_nodes() == self.desired.copies
            && self.model_slots[index].claim == ClaimState::Present;
        match self.rng.u32(..250) {
            0..2 => self.template_versions.0 += 1,
            2..7 => self.desired.readers = self.rng.usize(..MAX_INSTANCES),
            7..10 => self.stop_pod(index, Phase::Starting),
            10..13 => self.stop_pod(index, Phase::Terminating),
            13..15
                if may_lose
                    && self.model_slots.iter().all(|place| place.claim != ClaimState::Terminating) =>
            {
                (self.model_slots[index].claim, self.model_slots[index].member_id) = (ClaimState::Lost, None);
                self.stop_pod(index, Phase::Starting);
            }
            15 if may_lose => self.model_slots[index].claim = ClaimState::Terminating,
            16 if self.rng.bool() => {
                (0..self.model_slots.len()).for_each(|index| self.stop_pod(index, Phase::Starting))
            }
            _ => {}
        }
    }

    /// Simulates one tick of what Kubernetes and the server do to a pod without the operator.
    fn advance_pod(&mut self, index: usize) -> CheckResult {
        let is_wanted = self.model_slots[index].kind == MemberKind::Node
            || self.model_slots[index].ordinal < self.instance_replicas;
        if !is_wanted {
            self.stop_pod(index, Phase::Terminating);
        }
        let (has_quorum, place) = (self.has_quorum(), &mut self.model_slots[index]);
        let is_namesake = |member: &Member| member.name.as_ref() == Some(&place.name);
        match place.phase {
            Phase::Serving => place.served_at = Some(self.now_tick),
            _ if self.rng.u32(..3) == 0 => {}
            Phase::Terminating => place.phase = Phase::Absent,
            Phase::Absent if place.claim == ClaimState::Terminating => {
                (place.claim, place.member_id) = (ClaimState::Absent, None)
            }
            Phase::Absent if is_wanted => {
                (place.phase, place.template_version) = (Phase::Starting, self.template_versions.1);
                place.claim =
                    if place.claim == ClaimState::Lost { ClaimState::Lost } else { ClaimState::Present };
            }
            Phase::Starting if place.claim == ClaimState::Present && place.member_id.is_none() => {
                self.last_member_id += 1;
                let state =
                    if self.members.iter().any(is_namesake) { NodeState::Spare } else { NodeState::Active };
                let state = (place.kind == MemberKind::Node).then_some(state);
                self.members.push(Member {
                    kind: place.kind,
                    id: self.last_member_id,
                    name: Some(place.name.clone()),
                    state,
                });
                (place.member_id, place.served_at) = (Some(self.last_member_id), None);
            }
            Phase::Starting if place.member_id.is_some() => {
                self.members
                    .iter()
                    .find(|member| Some(member.id) == place.member_id)
                    .ok_or("a removed member's directory is started")?;
                (place.phase, place.container_id) = (Phase::Running, self.rng.u64(..));
            }
            Phase::Running if self.rng.u32(..4) == 0 => {
                let mut namesakes =
                    Vec::from_iter(self.members.iter_mut().filter(|member| is_namesake(member)));
                let is_placed = namesakes
                    .iter()
                    .all(|one| (one.state == Some(NodeState::Active)) == (Some(one.id) == place.member_id));
                if is_placed || (place.kind == MemberKind::Instance && has_quorum) {
                    namesakes.retain(|member| member.state == Some(NodeState::Draining));
                    namesakes.into_iter().for_each(|drained| drained.state = Some(NodeState::Spare));
                    place.phase = Phase::Serving;
                }
            }
            _ => {}
        }
        if place.kind == MemberKind::Instance && place.phase == Phase::Serving && self.rng.bool() {
            self.writer_index.get_or_insert(index);
        }
        Ok(())
    }

    /// Returns the writer's status report. The volume is idle, so only the connection state shows whether a node is
    /// serving.
    fn writer_report(&self) -> Writer {
        let segment = |place: &ModelSlot| {
            let ready = place.served_at.is_some_and(|at| self.now_tick <= at + FAILURE_DETECTION_TICKS);
            Some(Segment { node: place.member_id?, segment: 0, scl: 1, ready })
        };
        let segments = self.model_slots[..self.desired.copies].iter().filter_map(segment).collect();
        Writer {
            postgres_version: None,
            archiver: None,
            groups: vec![Group { pg: 0, tail: 1, change: None, segments }],
        }
    }

    fn observe(&mut self) -> ObservedState {
        let has_report = !self.should_inject_fault(10);
        let report = self.writer_index.filter(|_| has_report).map(|_| self.writer_report());
        if let Some(report) = &report {
            let running = self
                .model_slots
                .iter()
                .filter(|place| matches!(place.phase, Phase::Running | Phase::Serving));
            let at = Duration::from_secs(
                self.now_tick * if self.bug == Some(Bug::HistoryDoesNotAge) { 100 } else { 1 },
            );
            self.report_history.record_sample(
                at,
                running.map(|place| place.container_id.to_string()).collect(),
                report,
            );
        }
        let seat = |(index, place): (usize, &ModelSlot)| {
            let health = match (place.phase, place.kind, &report) {
                (Phase::Terminating, ..) => Health::Terminating,
                (Phase::Starting, ..) => Health::Down,
                (_, MemberKind::Node, Some(report)) => {
                    self.report_history.health(&place.container_id.to_string(), place.member_id, report)
                }
                (Phase::Serving, MemberKind::Instance, _) if has_report => Health::Serving,
                (_, MemberKind::Instance, _) if has_report => Health::Behind,
                _ => Health::Unknown,
            };
            let health = match (self.bug, health) {
                (Some(Bug::RunningCountsAsCaughtUp), Health::Behind)
                | (Some(Bug::UnknownCountsAsCaughtUp), Health::Unknown)
                | (Some(Bug::TerminatingCountsAsServing), Health::Terminating) => Health::Serving,
                _ => health,
            };
            let revision = if place.template_version == self.template_versions.0 {
                PodRevision::Current
            } else {
                PodRevision::Outdated
            };
            let pod = (place.phase != Phase::Absent).then_some(Pod {
                health,
                revision,
                is_writer: has_report && self.writer_index == Some(index),
            });
            let is_seen = pod.is_some()
                || place.claim != ClaimState::Absent
                || member_for_pod(&self.members, &place.name).is_some();
            is_seen.then(|| PodSlot {
                name: place.name.clone(),
                kind: place.kind,
                ordinal: place.ordinal,
                pod,
                claim_state: place.claim,
            })
        };
        let slots = self.model_slots.iter().enumerate().filter_map(seat).collect();
        ObservedState {
            instance_replicas: self.instance_replicas,
            slots,
            members: has_report.then(|| self.members.clone()),
        }
    }

    fn maybe_restart_operator(&mut self) -> bool {
        self.should_inject_fault(60).then(|| self.report_history = ReportHistory::default()).is_some()
    }

    fn run_reconcile_pass(&mut self) -> Result<Step, &'static str> {
        let Decision { instance_replicas, step, .. } = decide(self.desired, &self.observe());
        if self.maybe_restart_operator() {
            return Ok(step);
        }
        self.template_versions.1 = self.template_versions.0;
        self.instance_replicas = if self.bug == Some(Bug::ScalesDownAtOnce) {
            self.desired.readers + 1
        } else {
            instance_replicas
        };
        if self.writer_index.is_some_and(|writer| self.model_slots[writer].ordinal >= self.instance_replicas)
        {
            return Err("the writer is scaled away");
        }
        let step = match (self.bug, step) {
            (Some(Bug::EvictsTheWriter), Step::SwitchOver(_)) => {
                Step::Evict(self.model_slots[self.writer_index.unwrap()].name.clone())
            }
            (Some(Bug::NeverDrains), Step::DrainNode(_)) => Step::Settled,
            (Some(Bug::RemovesTheMemberBeforeItsClaim), Step::DeleteClaim(name)) => {
                let member =
                    member_for_pod(&self.members, &name).filter(|member| member.kind == MemberKind::Instance);
                member.map_or(Step::DeleteClaim(name), |member| Step::RemoveInstance(member.id))
            }
            (_, step) => step,
        };
        if !self.maybe_restart_operator() {
            self.execute_step(&step)?;
        }
        Ok(step)
    }

    fn execute_step(&mut self, step: &Step) -> CheckResult {
        let named = |name: &str| self.model_slots.iter().position(|place| place.name == name).unwrap();
        let holder = |id: &u16| self.model_slots.iter().position(|place| place.member_id == Some(*id));
        match step {
            Step::Settled | Step::Wait(_) => {}
            Step::Evict(name) | Step::DeletePod(name) => {
                let (index, had_quorum) = (named(name), self.has_quorum());
                if self.writer_index == Some(index) {
                    return Err("the writer goes without a switchover");
                }
                self.stop_pod(index, Phase::Terminating);
                if had_quorum && !self.has_quorum() {
                    return Err("the write quorum is given up");
                }
            }
            Step::DeleteClaim(name) => {
                let index = named(name);
                if self.model_slots[index].kind == MemberKind::Node
                    && self.model_slots[index].member_id.is_some()
                {
                    return Err("a copy is deleted");
                }
                self.model_slots[index].claim = ClaimState::Terminating;
            }
            Step::SwitchOver(id) => self.writer_index = holder(id),
            Step::DrainNode(id) | Step::RemoveNode(id) if holder(id).is_some() => {
                return Err("a copy is deleted");
            }
            Step::AddNode(id) | Step::DrainNode(id) => {
                let state = if *step == Step::AddNode(*id) { NodeState::Active } else { NodeState::Draining };
                self.members.iter_mut().find(|member| member.id == *id).unwrap().state = Some(state);
            }
            Step::RemoveNode(id) | Step::RemoveInstance(id) => self.members.retain(|member| member.id != *id),
        }
        Ok(())
    }

    fn is_in_desired_state(&self) -> bool {
        let (used, unused) = self.model_slots.split_at(self.desired.copies + self.desired.readers + 1);
        used.iter().all(|place| {
            (place.phase, place.template_version, place.claim)
                == (Phase::Serving, self.template_versions.0, ClaimState::Present)
        }) && unused.iter().all(|place| (place.phase, place.claim) == (Phase::Absent, ClaimState::Absent))
            && self.members.len() == used.len()
    }
}

#[test]
fn the_write_quorum_is_kept_and_the_cluster_settles() {
    for seed in 0..std::env::var("OPERATOR_SEEDS").map_or(100, |count| count.parse().expect("a number")) {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn injected_bugs_are_caught() {
    for (bug, verdict) in [
        (Bug::RunningCountsAsCaughtUp, "the write quorum is given up"),
        (Bug::UnknownCountsAsCaughtUp, "the write quorum is given up"),
        (Bug::TerminatingCountsAsServing, "the write quorum is given up"),
        (Bug::HistoryDoesNotAge, "the write quorum is given up"),
        (Bug::EvictsTheWriter, "the writer goes without a switchover"),
        (Bug::ScalesDownAtOnce, "the writer is scaled away"),
        (Bug::RemovesTheMemberBeforeItsClaim, "a removed member's directory is started"),
        (Bug::NeverDrains, "it does not settle"),
    ] {
        assert!((0..500).any(|seed| run(seed, Some(bug)) == Err(verdict)), "{bug:?}");
    }
}
