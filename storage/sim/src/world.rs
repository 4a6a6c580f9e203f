//! The simulated world of one seed: hosts, compute processes, a network, virtual time and a single event queue.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;

use redoubt_node::ShardOptions;
use redoubt_page::{PageId, PgId, VolumeEpoch};
use redoubt_protocol::{Address, Message, NodeId, Origin, Pace, SegmentId, VolumeGeometry, VolumeId};

use crate::compute::{Compute, Heard};
use crate::disk::{FlushBug, SimDisk};
use crate::faults::{Coverage, Fault, FaultPlan};
use crate::host::{Ended, Host};
use crate::layout::Metadata;
use crate::metadata_store::StoreFaults;
use crate::network::Network;
use crate::party::Party;
use crate::rng::Rng;
use crate::trace::{Brief, Trace};
use crate::truth::Truth;

/// The number of storage nodes, two in each zone.
pub(crate) const NODES: u16 = 6;
/// The number of availability zones.
pub(crate) const ZONES: u16 = 3;

/// The number of chunks in a log that is so large that no run recycles any.
const ROOMY_CHUNKS: u64 = 100;

/// The LSN allocation limit when all nodes share one small log. That log contains six copies of all records that are
/// not durable yet. A real volume limits this by letting a shard fetch only a little at a time, all six copies of a
/// batch together, whereas the simulation sends to each segment separately.
const TOGETHER_LIMIT: u64 = 60;

/// The cluster and workload parameters that a seed chooses, apart from its faults.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The nodes of each host.
    pub hosts: Vec<Vec<NodeId>>,
    /// The number of protection groups.
    pub groups: u32,
    /// The number of pages in each segment.
    pub segment_pages: u64,
    /// How many LSNs may be allocated above the allocation base.
    pub allocation_limit: u64,
    /// The number of chunks in each log.
    pub chunks: u64,
    /// The maximum number of padding bytes added to a page item.
    pub padding: usize,
    /// The mean interval between two MTRs.
    pub work_us: u64,
    /// The duration of a flush on a host that is not slowed down.
    pub flush_us: u64,
    /// How many recent read points remain readable.
    pub keep_points: usize,
    /// The number of bytes that a writer retains for slow segments.
    pub straggler_bytes: u64,
}

impl Shape {
    fn draw(seed: u64, plan: &FaultPlan) -> Shape {
        let mut rng = Rng::new(seed, 3);
        let node = NodeId::new;
        let is_apart = plan.is_scripted || plan.has_tails || plan.strength(Fault::Wipe) > 0;
        let layout = if is_apart { 0 } else { rng.below(10) };
        // Nodes that share a log have no spares, as in the real server.
        let copies = plan.copies.count() as u16;
        let hosts = match layout {
            _ if plan.is_together => vec![(0..copies).map(node).collect()],
            _ if plan.has_spares => (0..2 * NODES).map(|n| vec![node(n)]).collect(),
            0..=6 => (0..NODES).map(|n| vec![node(n)]).collect(),
            7..=8 if copies == NODES => (0..ZONES).map(|z| vec![node(z), node(z + ZONES)]).collect(),
            _ => vec![(0..copies).map(node).collect()],
        };
        let is_tight = plan.is_tight;
        let is_busy = is_tight && plan.strength(Fault::DiskFull) == 0;
        Shape {
            hosts,
            groups: rng.between(1 + u64::from(plan.is_scripted), 4) as u32,
            segment_pages: if plan.has_cold_pages { 64 } else { [3, 8, 16][rng.below(3)] },
            allocation_limit: if plan.is_together { TOGETHER_LIMIT } else { [150, 600, 5000][rng.below(3)] },
            chunks: match is_tight {
                // Every start of a host begins a new chunk, and a recovery has to copy records before any chunk is
                // freed.
                true if plan.is_together => [8, 10, 12][rng.below(3)],
                // A real log never has fewer than eight chunks. In runs where no host is killed, fewer must suffice.
                true if plan.is_scripted || plan.has_tails => [8, 10, 12][rng.below(3)],
                true => [5, 8, 12][rng.below(3)],
                false => ROOMY_CHUNKS,
            },
            padding: if is_busy { 3500 } else { [20, 400][rng.below(2)] },
            work_us: if is_busy { 400 } else { [500, 1000, 3000][rng.below(3)] },
            flush_us: [100, 300, 1000][rng.below(3)] * plan.slowdown,
            keep_points: [2, 6, 20][rng.below(3)],
            straggler_bytes: [2_000, 200_000, 64 << 20][rng.below(3)],
        }
    }
}

/// An event in the simulation's queue.
#[derive(Debug)]
pub(crate) enum Event {
    Deliver {
        from: Party,
        to: Party,
        number: u64,
        message: Box<Message>,
    },
    /// A host's pending flushes complete, unless it has been killed in the meantime.
    Flushed {
        host: usize,
        boot: u64,
    },
    StartHost {
        host: usize,
    },
    Resume {
        host: usize,
    },
    Tick {
        epoch: VolumeEpoch,
    },
    Work {
        epoch: VolumeEpoch,
    },
    Clock {
        host: usize,
    },
    Probe,
    /// Starts a compute process unless one is already writing or recovering.
    Watch,
    Strike(Fault),
    Unblock(u64),
    Quicken {
        host: usize,
    },
    MakeSpace {
        host: usize,
    },
}

/// A host, with the state of the faults injected into it.
pub(crate) struct Place {
    pub(crate) host: Host,
    pub(crate) boot: u64,
    pub(crate) flush_scheduled: bool,
    pub(crate) slowness: u64,
    pub(crate) is_paused: bool,
    /// Whether part of the host's disk was corrupted, so that the host may never serve again.
    pub(crate) is_damaged: bool,
    /// The next segment ID at the time when the host's disk was wiped. Its segments with lower IDs are lost.
    pub(crate) wiped_before: u64,
    pub(crate) is_full: bool,
    /// Whether the host can no longer be started.
    pub(crate) is_dead: bool,
    pub(crate) starts: u64,
}

/// The complete state of one simulation run.
pub struct World {
    pub(crate) now_us: u64,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    next_number: u64,
    pub(crate) rng: Rng,
    pub(crate) strikes: Rng,
    pub(crate) plan: FaultPlan,
    pub(crate) shape: Shape,
    pub(crate) geometry: VolumeGeometry,
    pub(crate) volume: VolumeId,
    pub(crate) network: Network,
    pub(crate) places: Vec<Place>,
    pub(crate) computes: Vec<Compute>,
    pub(crate) metadata: Metadata,
    pub(crate) store_served_ms: u64,
    pub(crate) truth: Truth,
    /// How often each event has occurred.
    pub coverage: Coverage,
    pub(crate) trace: Trace,
    /// The number of events handled so far.
    pub handled: u64,
    pub(crate) is_healing: bool,
    pub(crate) flush_bug: FlushBug,
    /// The last status that each segment reported to the simulation.
    pub(crate) statuses: BTreeMap<SegmentId, redoubt_protocol::Status>,
    #[cfg(feature = "planted-bugs")]
    pub(crate) planted: redoubt_protocol::Planted,
}

impl World {
    /// Creates a world whose volume has not been opened yet.
    pub(crate) fn new(seed: u64, plan: FaultPlan, flush_bug: FlushBug, trace: Trace) -> World {
        let shape = Shape::draw(seed, &plan);
        let chunk_bytes = 1 << 20;
        let options = ShardOptions {
            log_bytes: shape.chunks * chunk_bytes as u64,
            chunk_bytes,
            lazy_chunks: if plan.is_tight { 1 } else { ROOMY_CHUNKS as usize },
            cached_pages: 16,
            cached_blocks: 4,
            // With the larger size, nodes treat long records as a bulk load.
            fresh_bytes: if seed % 7 == 6 { 128 << 10 } else { 4096 },
            prefetch_bytes: if seed.is_multiple_of(5) { 16 << 10 } else { 1 << 20 },
            cached_index_nodes: 4,
            scrub_nudges: 0,
            cipher: (seed % 4 == 3).then_some(redoubt_crypto::Cipher::new([3; 32])),
        };
        let hosts = Rc::new(shape.hosts.clone());
        let place = move |at: usize| Place {
            host: Host::new(SimDisk::new(flush_bug), at, Rc::clone(&hosts), options),
            boot: 0,
            flush_scheduled: false,
            slowness: 1,
            is_paused: false,
            is_damaged: false,
            wiped_before: 0,
            is_full: false,
            is_dead: false,
            starts: 0,
        };
        let places = (0..shape.hosts.len()).map(place).collect();
        let store_faults = if plan.is_scripted { StoreFaults::default() } else { StoreFaults::UNRELIABLE };
        World {
            now_us: 0,
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            next_number: 1,
            rng: Rng::new(seed, 4),
            strikes: Rng::new(seed, 5),
            geometry: VolumeGeometry::new(shape.segment_pages).expect("segments have pages"),
            volume: VolumeId::new([7; 16]),
            network: Network::new(seed, &plan),
            places,
            computes: Vec::new(),
            metadata: Metadata::new(seed, store_faults, shape.hosts.concat().len().min(NODES.into())),
            store_served_ms: 0,
            truth: Truth::default(),
            coverage: Coverage::default(),
            trace,
            handled: 0,
            is_healing: false,
            flush_bug,
            statuses: BTreeMap::new(),
            plan,
            shape,
            #[cfg(feature = "planted-bugs")]
            planted: redoubt_protocol::Planted::None,
        }
    }

    /// Injects a bug into all hosts and compute processes.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn plant(&mut self, planted: redoubt_protocol::Planted) {
        self.planted = planted;
    }

    /// Adds the hosts' own counters to the coverage.
    pub(crate) fn count_hosts(&mut self) {
        for place in &self.places {
            let failures = place.host.disk().failures();
            self.coverage.add("flush failed", failures.flushes);
            self.coverage.add("write failed", failures.writes);
            self.coverage.add("read failed", failures.reads);
            self.coverage.add("disk full", failures.full);
            self.coverage.add("image read for a peer", place.host.disk().shipped_pages());
            let counters = place.host.counters();
            self.coverage.add("delta written", counters.deltas_written);
            self.coverage.add("retired page removed", counters.pages_removed);
            self.coverage.add("log recycled", counters.chunks_recycled);
            self.coverage.add("damage repaired", counters.damage_repaired);
        }
    }

    pub(crate) fn at(&mut self, delay_us: u64, event: Event) {
        let number = self.take_number();
        self.queue.push(Reverse((self.now_us + delay_us, number)));
        self.events.insert(number, event);
    }

    fn take_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Handles events until the given time.
    pub(crate) fn run_until(&mut self, end_us: u64) {
        while let Some(Reverse((at_us, number))) = self.queue.peek().copied() {
            if at_us > end_us {
                break;
            }
            self.queue.pop();
            self.now_us = at_us;
            self.handled += 1;
            let event = self.events.remove(&number).expect("a queued event exists");
            self.serve_store();
            self.handle(event);
        }
        self.now_us = end_us;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, number, message } => self.deliver(from, to, number, *message),
            Event::Flushed { host, boot } => self.finish_flushes(host, boot),
            Event::StartHost { host } => self.start_host(host),
            Event::Resume { host } => {
                self.places[host].is_paused = false;
                self.run_host(host);
            }
            Event::Tick { epoch } => self.tick(epoch),
            Event::Work { epoch } => self.work(epoch),
            Event::Clock { host } => self.step_clock(host),
            Event::Probe => self.probe(),
            Event::Watch => self.watch(),
            Event::Strike(fault) => self.strike(fault),
            Event::Unblock(id) => self.network.unblock(id),
            Event::Quicken { host } => self.places[host].slowness = 1,
            Event::MakeSpace { host } => self.make_space(host),
        }
    }

    // Hosts.

    /// Traces a major event, one that a reader of the trace should see first.
    pub(crate) fn say(&self, who: &dyn std::fmt::Display, what: std::fmt::Arguments<'_>) {
        self.trace.line(self.now_us, true, who, what);
    }

    /// Traces a minor event, such as a message or a flush.
    pub(crate) fn note(&self, who: &dyn std::fmt::Display, what: std::fmt::Arguments<'_>) {
        self.trace.line(self.now_us, false, who, what);
    }

    pub(crate) fn start_host(&mut self, host: usize) {
        let log_id = self.rng.next();
        let place = &mut self.places[host];
        if place.host.is_up() || place.is_dead {
            return;
        }
        #[cfg(feature = "planted-bugs")]
        place.host.plant(self.planted);
        place.starts += 1;
        place.host.start(log_id, self.plan.shares_work);
        self.say(&Party::Host(host), format_args!("starts"));
        self.run_host(host);
    }

    /// Runs a host until it blocks, and sends its outgoing messages.
    pub(crate) fn run_host(&mut self, host: usize) {
        if self.places[host].is_paused {
            return;
        }
        let was_running = self.places[host].host.is_running();
        let (messages, result) = self.places[host].host.run();
        if let Err(ended) = result {
            self.host_ended(host, &ended);
        } else if !was_running && self.places[host].host.is_running() {
            self.say(&Party::Host(host), format_args!("serves"));
            self.connect_host(host);
        }
        self.truth.heard(messages.iter().map(|(_, message)| message));
        for (to, message) in messages {
            self.host_said(host, to, message);
        }
        let place = &mut self.places[host];
        if place.host.is_waiting() && !place.flush_scheduled {
            place.flush_scheduled = true;
            let (boot, slowness) = (place.boot, place.slowness);
            let usual = self.rng.between(self.shape.flush_us / 2, self.shape.flush_us * 2);
            if slowness > 1 {
                self.coverage.hit("slow host flushed");
            }
            self.at(usual * slowness, Event::Flushed { host, boot });
        }
    }

    fn finish_flushes(&mut self, host: usize, boot: u64) {
        let place = &mut self.places[host];
        if place.boot != boot {
            return;
        }
        place.flush_scheduled = false;
        if place.is_paused {
            // The device has finished, but the paused process will only notice later.
            place.flush_scheduled = true;
            return self.at(2_000, Event::Flushed { host, boot });
        }
        let count = place.host.held_flushes();
        place.host.release_flushes();
        self.note(&Party::Host(host), format_args!("has {count} flushes done"));
        self.run_host(host);
    }

    /// Handles a process that exited on its own. Its machine restarts, losing all unflushed state.
    fn host_ended(&mut self, host: usize, ended: &Ended) {
        self.say(&Party::Host(host), format_args!("ended: {ended:?}"));
        let place = &self.places[host];
        let has_failed_often = place.starts > 400;
        let is_unusable = matches!(ended, Ended::Failed(redoubt_node::ShardError::Unusable(_)));
        assert!(place.is_damaged || !is_unusable, "host {host} cannot be opened: {ended:?}");
        self.coverage.hit("host process ended by a failure");
        self.kill_host(host);
        if self.places[host].is_damaged && (is_unusable || has_failed_often) {
            self.coverage.hit("host lost for good by rot");
            self.places[host].is_dead = true;
        } else {
            let delay_us = self.rng.between(5_000, 50_000);
            self.at(delay_us, Event::StartHost { host });
        }
    }

    /// Kills a host's process and machine.
    pub(crate) fn kill_host(&mut self, host: usize) {
        let seed = self.strikes.next();
        if self.places[host].host.held_flushes() > 0 {
            self.coverage.hit("host killed with writes in flight");
        }
        let place = &mut self.places[host];
        place.host.kill(seed);
        place.boot += 1;
        place.flush_scheduled = false;
        place.is_paused = false;
        let is_noticed = self.rng.permille(500);
        let addresses = self.addresses_on(host);
        for compute in self.computes.iter_mut().filter(|c| c.is_alive && is_noticed) {
            let Some(writer) = &mut compute.writer else { continue };
            addresses.iter().for_each(|to| writer.on_disconnected(*to));
        }
    }

    fn connect_host(&mut self, host: usize) {
        (0..self.computes.len()).for_each(|at| self.connect_writer(at, |other| other == host));
        let epochs: Vec<VolumeEpoch> = self.computes.iter().filter(|c| c.is_alive).map(|c| c.epoch).collect();
        epochs.into_iter().for_each(|epoch| self.pump(epoch));
    }

    /// Returns the segments that the metadata places on a host.
    pub(crate) fn addresses_on(&self, host: usize) -> Vec<Address> {
        let nodes = &self.places[host].host.nodes;
        let mut found = Vec::new();
        for (pg, membership) in (0_u32..).map(PgId::new).zip(&self.metadata.memberships) {
            let here = membership.members().iter().filter(|m| nodes.contains(&m.node));
            found.extend(here.map(|m| Address { pg, segment: m.segment }));
        }
        found
    }

    /// Returns the index of a node's host.
    pub(crate) fn host_of(&self, node: NodeId) -> usize {
        let found = self.places.iter().position(|p| p.host.nodes.contains(&node));
        found.expect("every node has a host")
    }

    // Messages.

    /// Routes a message that one of a host's nodes has sent.
    fn host_said(&mut self, host: usize, to: Origin, message: Message) {
        let is_damage = match &message {
            Message::SealReport(report) => !report.clean,
            Message::Refused(refused) => refused.reason == redoubt_protocol::Refusal::Damaged,
            Message::Status(status) => !status.clean,
            _ => false,
        };
        if is_damage {
            assert!(self.places[host].is_damaged, "host {host} has a sound disk, and says {message:?}");
            self.coverage.hit("segment found damaged");
        }
        let to = Party::of(to);
        match to {
            Party::Status(_) => self.on_status(&message),
            Party::Probe(_) => self.on_probed(host, &message),
            Party::Host(_) | Party::Compute(_) => self.send(Party::Host(host), to, message),
        }
    }

    pub(crate) fn send(&mut self, from: Party, to: Party, message: Message) {
        let (first, again) = self.network.send(&mut self.coverage);
        if first.is_none() && self.trace.is_on() {
            self.note(&from, format_args!("-> {to}: {} LOST", Brief(&message)));
        }
        let queue_us = self.network.queue_us(from, to, &message, self.now_us);
        for delay_us in [first, again].into_iter().flatten() {
            let number = self.take_number();
            let message = Box::new(message.clone());
            self.at(queue_us + delay_us, Event::Deliver { from, to, number, message });
        }
    }

    fn deliver(&mut self, from: Party, to: Party, number: u64, message: Message) {
        if !self.network.passes(from, to, &message, &mut self.coverage) {
            return;
        }
        self.network.arrived(from, to, number, &mut self.coverage);
        if self.trace.is_on() {
            self.note(&to, format_args!("<- {from}: {}", Brief(&message)));
        }
        match to {
            Party::Host(host) => {
                if self.places[host].host.is_up() {
                    if matches!(message, Message::Fill(_)) && matches!(from, Party::Host(_)) {
                        self.coverage.hit("gap filled by a peer");
                    }
                    if matches!(message, Message::Images(_)) {
                        self.coverage.hit("pages given in the place of records");
                    }
                    self.places[host].host.deliver(from.origin(), message);
                    self.run_host(host);
                }
            }
            Party::Compute(epoch) => self.deliver_to_compute(epoch, &message),
            Party::Status(_) | Party::Probe(_) => {}
        }
    }

    fn deliver_to_compute(&mut self, epoch: VolumeEpoch, message: &Message) {
        let Some(at) = self.computes.iter().position(|c| c.epoch == epoch && c.is_alive) else { return };
        let before = self.computes[at].writer.as_ref().map(|w| w.vdl());
        match self.computes[at].on_message(message, &mut self.truth) {
            Heard::Nothing => {}
            Heard::Advanced(over_groups) => {
                self.coverage.add("mini-transaction over several groups acknowledged", over_groups);
                if let (true, Some(writer)) = (self.trace.is_on(), &self.computes[at].writer) {
                    let (vdl, vcl) = (writer.vdl(), writer.vcl());
                    self.note(&Party::Compute(epoch), format_args!("VDL {before:?} -> {vdl}, VCL {vcl}"));
                }
            }
            Heard::Fenced => {
                self.coverage.hit("writer fenced");
                self.say(&Party::Compute(epoch), format_args!("is fenced, and ends"));
                self.computes[at].is_alive = false;
            }
            Heard::Compared => self.coverage.hit("page read and compared"),
            Heard::ReadRefused(why) => self.coverage.hit(why),
        }
        self.after_compute(at);
    }

    /// Checks a compute process's progress and sends its outgoing messages.
    pub(crate) fn after_compute(&mut self, at: usize) {
        let epoch = self.computes[at].epoch;
        while let Some((to, message)) = self.computes[at].poll_opening() {
            if let Some(host) = self.host_of_segment(to) {
                self.send(Party::Compute(epoch), Party::Host(host), message);
            }
        }
        if self.computes[at].is_alive && self.computes[at].look(&mut self.truth, self.shape.straggler_bytes) {
            self.coverage.hit("volume opened");
            self.opened(at);
        }
        self.pump(epoch);
    }

    /// Sends a writer's pending messages, as far as its connections have capacity.
    pub(crate) fn pump(&mut self, epoch: VolumeEpoch) {
        let now_us = self.now_us;
        let Some(at) = self.computes.iter().position(|c| c.epoch == epoch && c.is_alive) else { return };
        let Compute { writer, rooms, is_paced, has_ticked, .. } = &mut self.computes[at];
        let Some(writer) = writer else { return };
        let pace = if *is_paced && !std::mem::take(has_ticked) { Pace::Leading } else { Pace::All };
        let pace = if self.plan.pipelines { Pace::Pipelined(3) } else { pace };
        let mut out = Vec::new();
        for pg in (0..writer.group_count() as u32).map(PgId::new) {
            let segments: Vec<SegmentId> = writer.segments(pg).map(|s| s.segment).collect();
            for segment in segments {
                let to = Address { pg, segment };
                let room = rooms.entry(to).or_default();
                while writer.is_due(to, pace) && room.take(now_us) {
                    let Some(message) = writer.poll_send(to) else { break };
                    out.push((to, message));
                }
            }
        }
        for (to, message) in out {
            if let Some(host) = self.host_of_segment(to) {
                self.send(Party::Compute(epoch), Party::Host(host), message);
            }
        }
    }

    /// Returns the host of a segment that has been in any published membership.
    pub(crate) fn host_of_segment(&self, address: Address) -> Option<usize> {
        self.metadata.nodes.get(&address.segment).map(|node| self.host_of(*node))
    }

    /// Chooses random pages for an MTR.
    pub(crate) fn some_pages(&mut self) -> Vec<PageId> {
        let all = u64::from(self.shape.groups) * self.shape.segment_pages;
        let count = 1 + self.rng.below(4);
        let mut pages: Vec<PageId> = Vec::new();
        for _ in 0..count {
            let page = PageId::new(self.rng.next() % all);
            if !pages.contains(&page) {
                pages.push(page);
            }
        }
        pages
    }
}
