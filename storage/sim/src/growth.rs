//! Growth and the survey under one seed. The metadata store fails and goes back in time, nodes go down, messages are lost
//! and late, and deposed writers run on. Nodes are a model: what each holds of each group.

use std::collections::BTreeMap;
use std::sync::Arc;

use redoubt_page::{PgId, VolumeEpoch};
use redoubt_protocol::{
    Address, AskHeld, CreateSegment, GrowthCore, GrowthError, GrowthStep, Held, HeldSegment, History,
    Membership, NodeId, RequestId, SegmentId, StoredLayout, SurveyCore, VolumeCounters, VolumeId, Zone,
};

use crate::metadata_store::{SimulatedStore, StoreAnswer, StoreBackup, StoreFaults};
use crate::readers::ensure;
use crate::rng::Rng;
use crate::run::Wrong;

const NODES: u16 = 6;
const FAULTY_TICKS: u64 = 6000;
const SOUND_TICKS: u64 = 2000;
/// The growth machine's clock runs faster than the store's, so that its timeouts pass within a run.
const GROWTH_MS_PER_TICK: u64 = 50;
const VOLUME_KEY: &str = "volume";

#[derive(Clone)]
enum Value {
    Volume(VolumeCounters),
    Group(Arc<Membership>),
}

enum Packet {
    Create(NodeId, CreateSegment),
    Created(VolumeEpoch, SegmentId),
    Ask(AskHeld),
    Held(Held),
}

#[derive(Default)]
struct Writer {
    groups: Vec<Arc<Membership>>,
    growth: Option<GrowthCore>,
    is_waiting: bool,
    /// A survey has counted the group that it was adding.
    is_overtaken: bool,
    volume_revision: Option<u64>,
    group_revision: Option<u64>,
}

struct World {
    now: u64,
    rng: Rng,
    #[cfg_attr(not(feature = "planted-bugs"), expect(dead_code, reason = "planted only"))]
    wrong: Wrong,
    store: SimulatedStore<(VolumeEpoch, GrowthStep), Value>,
    /// Each with whether a group was being added.
    backups: Vec<(StoreBackup<Value>, bool)>,
    held: BTreeMap<(usize, NodeId), HeldSegment>,
    down_until: [u64; NODES as usize],
    network: Vec<(u64, Packet)>,
    writers: BTreeMap<VolumeEpoch, Writer>,
    /// With the record that it began from.
    survey: Option<(SurveyCore, VolumeCounters)>,
    newest: VolumeEpoch,
    /// The groups that hold an acknowledged record.
    acknowledged: BTreeMap<usize, Arc<Membership>>,
    grown_at: u64,
    opened_at: u64,
}

/// Runs a seed.
///
/// # Errors
/// When a writer opens with a wrong layout or a used epoch, a group is made wrongly, or the volume stops growing.
pub fn run_growth(seed: u64, wrong: Wrong) -> Result<(), String> {
    let first = VolumeEpoch::new(1);
    let mut world = World {
        now: 0,
        rng: Rng::new(seed, 0),
        wrong,
        store: SimulatedStore::new(seed, StoreFaults::UNRELIABLE),
        backups: vec![Default::default()],
        held: BTreeMap::new(),
        down_until: Default::default(),
        network: Vec::new(),
        writers: BTreeMap::from([(first, Writer::default())]),
        survey: None,
        newest: first,
        acknowledged: BTreeMap::new(),
        grown_at: 0,
        opened_at: 0,
    };
    world
        .store
        .put(VOLUME_KEY, Value::Volume(VolumeCounters { volume_epoch: first, next_segment: 1, groups: 0 }));
    for now in 0..FAULTY_TICKS + SOUND_TICKS {
        world.now = now;
        if now == FAULTY_TICKS {
            world.store.faults = StoreFaults::default();
            world.begin_survey();
        } else if now < FAULTY_TICKS && !world.acknowledged.is_empty() {
            world.strike();
        }
        world.deliver()?;
        world.take_store_answers();
        for epoch in Vec::from_iter(world.writers.keys().copied()) {
            world.grow(epoch)?;
        }
        world.write();
        world.survey()?;
    }
    ensure(world.opened_at >= FAULTY_TICKS, "the volume does not open in the end")?;
    ensure(world.grown_at > world.opened_at, "the volume does not grow in the end")
}

fn nodes() -> Vec<(NodeId, Zone)> {
    (0..NODES).map(|node| (NodeId::new(node), Zone::new(node as u8 / 2))).collect()
}

impl World {
    fn strike(&mut self) {
        if self.rng.permille(12) {
            self.down_until[self.rng.below(NODES.into())] = self.now + self.rng.between(1, 300);
        }
        if self.rng.permille(3) {
            self.backups
                .push((self.store.backup(), self.writers.values().any(|writer| writer.growth.is_some())));
        }
        if self.rng.permille(2) {
            let chosen = self.rng.below(self.backups.len());
            let (backup, was_growing) = self.backups[chosen].clone();
            self.store.restore(backup);
            // A restore takes longer than a request or a survey lives, and than a deposed writer needs to notice.
            self.store.drop_requests(self.now);
            self.survey = None;
            // In a backup from the middle of a growth, a group that is still empty looks like a failed attempt. No survey can
            // know that a running writer has it, or that a later backup counts it.
            if was_growing {
                self.backups.truncate(chosen + 1);
            }
            self.writers.retain(|epoch, _| *epoch == self.newest && !was_growing && self.rng.permille(500));
        }
        if self.survey.is_none() && (self.writers.is_empty() || self.rng.permille(3)) {
            self.begin_survey();
        }
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.now >= self.down_until[usize::from(node.get())]
    }

    fn send(&mut self, packet: Packet) {
        let longest = if self.rng.permille(30) { 400 } else { 4 };
        if !self.rng.permille(30) {
            self.network.push((self.now + self.rng.between(1, longest), packet));
        }
    }

    fn deliver(&mut self) -> Result<(), String> {
        let due: Vec<_> = self.network.extract_if(.., |(at, _)| *at <= self.now).collect();
        for (_, packet) in due {
            match packet {
                Packet::Create(node, _) | Packet::Ask(AskHeld { node, .. }) if !self.is_up(node) => {}
                Packet::Create(node, create) => self.create(node, create)?,
                Packet::Created(epoch, segment) => {
                    if let Some(growth) =
                        self.writers.get_mut(&epoch).and_then(|writer| writer.growth.as_mut())
                    {
                        growth.on_created(segment);
                    }
                }
                Packet::Ask(ask) => {
                    let segment = self.held.get(&(ask.to.pg.get() as usize, ask.node)).cloned();
                    self.send(Packet::Held(Held { ask, segment }));
                }
                Packet::Held(held) => {
                    if let Some((survey, _)) = &mut self.survey {
                        survey.on_held(held);
                    }
                }
            }
        }
        Ok(())
    }

    fn create(&mut self, node: NodeId, create: CreateSegment) -> Result<(), String> {
        let (pg, id) = (create.to.pg.get() as usize, create.to.segment);
        let is_taken = self.acknowledged.range(..pg).any(|(_, group)| group.member(id).is_some());
        ensure(!is_taken || create.volume_epoch < self.newest, "a segment number is used twice")?;
        match self.held.get(&(pg, node)) {
            Some(held) if held.id == id && held.volume_epoch == create.volume_epoch => {}
            Some(held) if held.id == id || held.blocks(&create) => return Ok(()),
            _ => {
                let CreateSegment { volume, segment_pages, volume_epoch, membership, .. } = create;
                let (history_epoch, joined, has_records) = (volume_epoch, true, false);
                self.held.insert(
                    (pg, node),
                    HeldSegment {
                        id,
                        volume,
                        segment_pages,
                        volume_epoch,
                        history_epoch,
                        joined,
                        has_records,
                        membership,
                    },
                );
            }
        }
        self.send(Packet::Created(create.volume_epoch, id));
        Ok(())
    }

    fn take_store_answers(&mut self) {
        while let Some(((epoch, step), answer)) = self.store.poll(self.now) {
            let Some(writer) = self.writers.get_mut(&epoch) else { continue };
            let Some(growth) = &mut writer.growth else { continue };
            writer.is_waiting = false;
            match (step, answer) {
                (GrowthStep::ReadVolume, StoreAnswer::Read(found)) => {
                    writer.volume_revision = found.as_ref().map(|(revision, _)| *revision);
                    growth.on_volume(counters_in(found.as_ref().map(|(_, value)| value)));
                }
                (GrowthStep::ReadGroup, StoreAnswer::Read(found)) => {
                    writer.group_revision = found.as_ref().map(|(revision, _)| *revision);
                    growth.on_group(membership_in(found.as_ref().map(|(_, value)| value)).as_deref());
                }
                (GrowthStep::ReadVolume | GrowthStep::ReadGroup, _) => {}
                (_, answer) => growth.on_written(matches!(answer, StoreAnswer::Written(_))),
            }
        }
    }

    fn grow(&mut self, epoch: VolumeEpoch) -> Result<(), String> {
        let writer = self.writers.get_mut(&epoch).expect("it runs");
        let (now, pg) = (self.now, writer.groups.len());
        if writer.is_waiting || writer.growth.is_none() && !self.rng.permille(12) {
            return Ok(());
        }
        let next_segment = writer.groups.iter().map(|group| group.last_segment()).max().unwrap_or(0) + 1;
        let known = VolumeCounters { volume_epoch: epoch, next_segment, groups: pg as u32 };
        let growth = writer.growth.get_or_insert_with(|| GrowthCore::new(known, nodes(), false));
        #[cfg(feature = "planted-bugs")]
        growth.plant(self.wrong.planted);
        let step = growth.next_step(now * GROWTH_MS_PER_TICK);
        let (tag, key, store) = ((epoch, step.clone()), pg.to_string(), &mut self.store);
        match step {
            GrowthStep::ReadVolume => store.read(now, tag, VOLUME_KEY),
            GrowthStep::ReadGroup => store.read(now, tag, &key),
            GrowthStep::WriteVolume(counters) => {
                store.compare_and_set(now, tag, VOLUME_KEY, writer.volume_revision, Value::Volume(counters));
            }
            GrowthStep::WriteGroup(group) => {
                store.compare_and_set(now, tag, &key, writer.group_revision, Value::Group(group));
            }
            GrowthStep::Wait(_) => return Ok(()),
            GrowthStep::Create(group) => {
                self.send_creates(epoch, pg, &group);
                return Ok(());
            }
            GrowthStep::RestoreLayout => {
                let (known, groups) = (growth.known(), writer.groups.clone());
                self.restore(known, &groups);
                return Ok(());
            }
            GrowthStep::Done(result) => return self.end_growth(epoch, pg, result),
        }
        writer.is_waiting = true;
        Ok(())
    }

    fn send_creates(&mut self, volume_epoch: VolumeEpoch, pg: usize, group: &Arc<Membership>) {
        for member in group.members() {
            let create = CreateSegment {
                to: Address { pg: PgId::new(pg as u32), segment: member.segment },
                request: RequestId::new(0),
                volume: VolumeId::new([1; 16]),
                segment_pages: 8,
                volume_epoch,
                history: Arc::new(History::new(volume_epoch)),
                membership: Arc::clone(group),
            };
            self.send(Packet::Create(member.node, create));
        }
    }

    fn end_growth(
        &mut self,
        epoch: VolumeEpoch,
        pg: usize,
        result: Result<Arc<Membership>, GrowthError>,
    ) -> Result<(), String> {
        let writer = self.writers.get_mut(&epoch).expect("it runs");
        writer.growth = None;
        match result {
            Ok(group) => {
                writer.groups.push(Arc::clone(&group));
                self.grown_at = self.now;
                let exists = self.has_quorum(pg, &group, |_| true);
                ensure(exists || epoch < self.newest, "a group is counted that has no write quorum")
            }
            Err(GrowthError::TooFewNodes) => Ok(()),
            Err(_) => {
                let is_overtaken = self.writers.remove(&epoch).is_some_and(|writer| writer.is_overtaken);
                ensure(epoch < self.newest || is_overtaken, "the newest writer cannot grow")
            }
        }
    }

    fn has_quorum(&self, pg: usize, group: &Membership, counts: impl Fn(NodeId) -> bool) -> bool {
        group.write().is_met(|segment| {
            let node = group.member(segment).expect("a member").node;
            counts(node) && self.held.get(&(pg, node)).is_some_and(|held| held.id == segment)
        })
    }

    /// Changes the members of a group that are up.
    fn change(&mut self, pg: usize, group: &Membership, change: impl Fn(&mut HeldSegment)) {
        for member in group.members() {
            let is_up = self.is_up(member.node);
            if let Some(held) =
                self.held.get_mut(&(pg, member.node)).filter(|held| is_up && held.id == member.segment)
            {
                change(held);
            }
        }
    }

    /// The newest writer sends a record to its last group.
    fn write(&mut self) {
        let Some(writer) = self.writers.get(&self.newest).filter(|_| self.rng.permille(20)) else { return };
        let Some((pg, group)) = writer.groups.iter().cloned().enumerate().next_back() else { return };
        let epoch = self.newest;
        self.change(pg, &group, |held| {
            (held.has_records, held.volume_epoch, held.history_epoch) = (true, epoch, epoch)
        });
        if self.has_quorum(pg, &group, |node| self.is_up(node)) {
            self.acknowledged.insert(pg, group);
        }
    }

    fn stored(&self) -> StoredLayout {
        let counters = counters_in(self.store.peek(VOLUME_KEY));
        let groups = (0..counters.groups).map(|pg| membership_in(self.store.peek(&pg.to_string())));
        StoredLayout { counters, active: nodes(), groups: groups.collect() }
    }

    fn restore(&mut self, known: VolumeCounters, groups: &[Arc<Membership>]) {
        for (pg, group) in groups.iter().enumerate() {
            if membership_in(self.store.peek(&pg.to_string())).is_none_or(|stored| group.supersedes(&stored))
            {
                self.store.put(&pg.to_string(), Value::Group(Arc::clone(group)));
            }
        }
        let stored = counters_in(self.store.peek(VOLUME_KEY));
        if stored.is_behind(known) {
            self.store.put(VOLUME_KEY, Value::Volume(stored.raised_to(known)));
        }
    }

    fn begin_survey(&mut self) {
        let stored = self.stored();
        let counters = stored.counters;
        self.survey = Some((SurveyCore::new(RequestId::new(self.rng.next()), &nodes(), stored), counters));
    }

    fn survey(&mut self) -> Result<(), String> {
        let Some((survey, began_from)) = self.survey.as_mut().filter(|_| self.now.is_multiple_of(3)) else {
            return Ok(());
        };
        #[cfg(feature = "planted-bugs")]
        survey.plant(self.wrong.planted);
        if self.now.is_multiple_of(30) {
            survey.on_tick();
        }
        let (questions, outcome, began_from) = (survey.questions(), survey.outcome(), *began_from);
        questions.into_iter().for_each(|ask| self.send(Packet::Ask(ask)));
        // Tentative results are taken at once: no disk is lost here, so waiting must not be needed for safety.
        let Some(outcome) = outcome else { return Ok(()) };
        self.survey = None;
        if self.stored().counters != began_from {
            self.begin_survey();
            return Ok(());
        }
        if let Some(layout) = outcome.layout {
            self.restore(layout.counters, &layout.groups);
            for (pg, group) in layout.groups.iter().enumerate().skip(began_from.groups as usize) {
                self.writers.values_mut().for_each(|writer| writer.is_overtaken |= writer.groups.len() <= pg);
                self.repair(pg, group);
            }
        }
        self.open()
    }

    /// Stands for the repair of a group that has only a read quorum.
    fn repair(&mut self, pg: usize, group: &Arc<Membership>) {
        let source = self
            .held
            .iter()
            .filter(|((of, _), held)| *of == pg && held.membership == *group)
            .max_by_key(|(_, held)| held.volume_epoch);
        if let Some(source) = source.map(|(_, held)| held.clone())
            && !self.has_quorum(pg, group, |node| {
                self.held.get(&(pg, node)).is_some_and(|held| held.volume_epoch == source.volume_epoch)
            })
        {
            for member in group.members() {
                self.held.insert((pg, member.node), HeldSegment { id: member.segment, ..source.clone() });
            }
        }
    }

    /// Takes the next epoch, seals and writes the history in one step, if every group has a write quorum.
    fn open(&mut self) -> Result<(), String> {
        let StoredLayout { counters, groups, .. } = self.stored();
        let groups: Vec<_> = groups.into_iter().map_while(|group| group).collect();
        let is_whole = self.acknowledged.iter().all(|(pg, group)| groups.get(*pg) == Some(group));
        ensure(is_whole, "the volume opens without a group that was written")?;
        let epoch = counters.volume_epoch.next();
        ensure(epoch > self.newest, "two writers have one epoch")?;
        if !groups.iter().enumerate().all(|(pg, group)| self.has_quorum(pg, group, |node| self.is_up(node))) {
            self.begin_survey();
            return Ok(());
        }
        for (pg, group) in groups.iter().enumerate() {
            let is_current =
                |node| self.held.get(&(pg, node)).is_some_and(|held| held.history_epoch == self.newest);
            ensure(
                self.has_quorum(pg, group, is_current),
                "the volume opens with a group that missed a recovery",
            )?;
            self.change(pg, group, |held| (held.volume_epoch, held.history_epoch) = (epoch, epoch));
        }
        self.store.put(VOLUME_KEY, Value::Volume(VolumeCounters { volume_epoch: epoch, ..counters }));
        self.writers.insert(epoch, Writer { groups, ..Writer::default() });
        (self.newest, self.opened_at) = (epoch, self.now);
        Ok(())
    }
}

fn counters_in(value: Option<&Value>) -> VolumeCounters {
    if let Some(Value::Volume(counters)) = value { *counters } else { VolumeCounters::NONE }
}

fn membership_in(value: Option<&Value>) -> Option<Arc<Membership>> {
    if let Some(Value::Group(group)) = value { Some(Arc::clone(group)) } else { None }
}
