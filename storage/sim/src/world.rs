//! The simulated world of one seed: hosts, compute processes, a network, virtual time and a single event queue.

mod config;
mod messages;

pub use config::WorldConfig;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::rc::Rc;

use redoubt_node::log::error::LogError;
use redoubt_node::{ShardError, ShardOptions};
use redoubt_page::{PageId, PgId, VolumeEpoch};
use redoubt_protocol::{Address, Bundler, Message, NodeId, SegmentId, VolumeGeometry, VolumeId};

use crate::compute::ComputeProcess;
use crate::disk::{FlushBug, SimDisk};
use crate::faults::{EventCoverage, Fault, FaultPlan};
use crate::host::{ExitReason, Host};
use crate::invariants::GroundTruth;
use crate::layout::Metadata;
use crate::metadata_store::StoreFaults;
use crate::network::Network;
use crate::party::Endpoint;
use crate::rng::Rng;
use crate::trace::Trace;

/// The number of storage nodes, two in each zone.
pub(crate) const NODE_COUNT: u16 = 6;
/// The number of availability zones.
pub(crate) const ZONE_COUNT: u16 = 3;

/// An event in the simulation's queue.
#[derive(Debug)]
pub(crate) enum Event {
    /// A frame arrives: one message, or those of a bundle.
    Deliver {
        from: Endpoint,
        to: Endpoint,
        sequence_number: u64,
        messages: Vec<Message>,
    },
    /// A host's pending flushes complete, unless it has been killed in the meantime.
    FlushesCompleted {
        host: usize,
        boot_number: u64,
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
    WorkloadStep {
        epoch: VolumeEpoch,
    },
    ClockStep {
        host: usize,
    },
    ProbeRecordChains,
    /// Starts a compute process unless one is already writing or recovering.
    StartWriterIfNone,
    InjectFault(Fault),
    Unblock(u64),
    EndSlowdown {
        host: usize,
    },
    FreeDiskSpace {
        host: usize,
    },
}

/// A host, with the state of the faults injected into it.
pub(crate) struct HostState {
    pub(crate) host: Host,
    pub(crate) boot_number: u64,
    pub(crate) is_flush_scheduled: bool,
    pub(crate) flush_slowdown_factor: u64,
    pub(crate) is_paused: bool,
    /// Whether part of the host's disk was corrupted, so that the host may never serve again.
    pub(crate) is_damaged: bool,
    /// Whether a bit has changed in one of the host's page stores. The host must recover from that completely.
    pub(crate) has_wrong_bit: bool,
    /// Whether the host has ever lost its disk.
    pub(crate) was_wiped: bool,
    pub(crate) is_disk_full: bool,
    /// Whether the host can no longer be started.
    pub(crate) is_dead: bool,
    pub(crate) start_count: u64,
}

/// The complete state of one simulation run.
pub struct World {
    pub(crate) now_us: u64,
    event_queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    next_event_sequence: u64,
    pub(crate) rng: Rng,
    pub(crate) fault_rng: Rng,
    pub(crate) fault_plan: FaultPlan,
    pub(crate) config: WorldConfig,
    pub(crate) geometry: VolumeGeometry,
    pub(crate) volume: VolumeId,
    pub(crate) network: Network,
    /// The bundle that the current event is filling for each sender and receiver.
    open_bundles: BTreeMap<(Endpoint, Endpoint), Bundler>,
    pub(crate) host_states: Vec<HostState>,
    pub(crate) computes: Vec<ComputeProcess>,
    pub(crate) metadata: Metadata,
    pub(crate) store_last_served_ms: u64,
    pub(crate) ground_truth: GroundTruth,
    /// How often each event has occurred.
    pub coverage: EventCoverage,
    pub(crate) trace: Trace,
    /// The number of events handled so far.
    pub events_handled: u64,
    pub(crate) is_in_fault_free_phase: bool,
    /// Whether writers have stopped appending.
    pub(crate) is_workload_stopped: bool,
    /// Whether the final check has begun to read every page. The workload sends no more reads after that.
    pub(crate) is_reading_all_pages: bool,
    /// Whether more hosts have been damaged at once than the volume promises to survive. Only safety is checked then.
    pub(crate) is_beyond_promise: bool,
    /// Whether the disks are audited around every fault that damages one, and at the end (`copies.rs`).
    pub(crate) is_audited: bool,
    /// The pages whose last good copy an injected fault has destroyed.
    pub(crate) lost_pages: BTreeSet<PageId>,
    pub(crate) flush_bug: FlushBug,
    /// The last status that each segment reported to the simulation.
    pub(crate) statuses: BTreeMap<SegmentId, redoubt_protocol::Status>,
    #[cfg(feature = "injected-bugs")]
    pub(crate) injected_bug: redoubt_protocol::InjectedBug,
}

impl World {
    /// Creates a world whose volume has not been opened yet.
    pub(crate) fn new(seed: u64, plan: FaultPlan, flush_bug: FlushBug, trace: Trace) -> World {
        let config = WorldConfig::from_seed(seed, &plan);
        let chunk_bytes = 1 << 20;
        let options = ShardOptions {
            log_bytes: config.log_chunk_count * chunk_bytes as u64,
            chunk_bytes,
            coalesce_threshold_chunks: config.coalesce_threshold_chunks,
            cached_pages: 16,
            cached_blocks: 4,
            // With the larger size, nodes treat long records as a bulk load.
            tail_cache_bytes: if seed % 7 == 6 { 128 << 10 } else { 4096 },
            prefetch_bytes: if seed.is_multiple_of(5) { 16 << 10 } else { 1 << 20 },
            cached_index_nodes: 4,
            scrub_period_ticks: 0,
            cipher: (seed % 4 == 3).then_some(redoubt_crypto::Cipher::new([3; 32])),
        };
        let hosts = Rc::new(config.nodes_by_host.clone());
        let place = move |at: usize| HostState {
            host: Host::new(SimDisk::new(flush_bug), at, Rc::clone(&hosts), options),
            boot_number: 0,
            is_flush_scheduled: false,
            flush_slowdown_factor: 1,
            is_paused: false,
            is_damaged: false,
            has_wrong_bit: false,
            was_wiped: false,
            is_disk_full: false,
            is_dead: false,
            start_count: 0,
        };
        let host_states = (0..config.nodes_by_host.len()).map(place).collect();
        let store_faults = if plan.is_scripted { StoreFaults::default() } else { StoreFaults::UNRELIABLE };
        World {
            now_us: 0,
            event_queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            next_event_sequence: 1,
            rng: Rng::new(seed, 4),
            fault_rng: Rng::new(seed, 5),
            geometry: VolumeGeometry::new(config.segment_pages).expect("segments have pages"),
            volume: VolumeId::new([7; 16]),
            network: Network::new(seed, &plan),
            open_bundles: BTreeMap::new(),
            host_states,
            computes: Vec::new(),
            metadata: Metadata::new(
                seed,
                store_faults,
                config.nodes_by_host.concat().len().min(NODE_COUNT.into()),
            ),
            store_last_served_ms: 0,
            ground_truth: GroundTruth::default(),
            coverage: EventCoverage::default(),
            trace,
            events_handled: 0,
            is_in_fault_free_phase: false,
            is_workload_stopped: false,
            is_reading_all_pages: false,
            is_beyond_promise: false,
            is_audited: false,
            lost_pages: BTreeSet::new(),
            flush_bug,
            statuses: BTreeMap::new(),
            fault_plan: plan,
            config,
            #[cfg(feature = "injected-bugs")]
            injected_bug: redoubt_protocol::InjectedBug::None,
        }
    }

    /// Injects a bug into all hosts and compute processes.
    #[cfg(feature = "injected-bugs")]
    pub(crate) fn inject_bug(&mut self, bug: redoubt_protocol::InjectedBug) {
        self.injected_bug = bug;
    }

    /// Adds the hosts' own counters to the run's counts of the events that occurred.
    pub(crate) fn collect_host_counters(&mut self) {
        for place in &self.host_states {
            let failures = place.host.disk().failures();
            self.coverage.add("flush failed", failures.failed_flushes);
            self.coverage.add("write failed", failures.failed_writes);
            self.coverage.add("read failed", failures.failed_reads);
            self.coverage.add("disk full", failures.disk_full_errors);
            self.coverage.add("image read for a peer", place.host.disk().pages_read_for_peers());
            let counters = place.host.counters();
            self.coverage.add("delta written", counters.deltas_written);
            self.coverage.add("logged image stored", counters.images_from_log);
            self.coverage.add("retired page removed", counters.pages_removed);
            self.coverage.add("log recycled", counters.chunks_recycled);
            self.coverage.add("damage repaired", counters.damage_repaired);
        }
    }

    pub(crate) fn schedule(&mut self, delay_us: u64, event: Event) {
        let number = self.next_sequence_number();
        self.event_queue.push(Reverse((self.now_us + delay_us, number)));
        self.events.insert(number, event);
    }

    fn next_sequence_number(&mut self) -> u64 {
        self.next_event_sequence += 1;
        self.next_event_sequence
    }

    /// Handles events until the given time.
    pub(crate) fn run_until(&mut self, end_us: u64) {
        self.send_open_bundles();
        while let Some(Reverse((at_us, number))) = self.event_queue.peek().copied() {
            if at_us > end_us {
                break;
            }
            self.event_queue.pop();
            self.now_us = at_us;
            self.events_handled += 1;
            let event = self.events.remove(&number).expect("a queued event exists");
            self.poll_metadata_store();
            self.handle(event);
            self.send_open_bundles();
        }
        self.now_us = end_us;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, sequence_number, messages } => {
                self.deliver(from, to, sequence_number, messages)
            }
            Event::FlushesCompleted { host, boot_number } => self.finish_flushes(host, boot_number),
            Event::StartHost { host } => self.start_host(host),
            Event::Resume { host } => {
                self.host_states[host].is_paused = false;
                self.run_host(host);
            }
            Event::Tick { epoch } => self.tick_compute(epoch),
            Event::WorkloadStep { epoch } => self.run_workload_step(epoch),
            Event::ClockStep { host } => self.advance_host_clock(host),
            Event::ProbeRecordChains => self.check_record_backlinks(),
            Event::StartWriterIfNone => self.ensure_writer(),
            Event::InjectFault(fault) => self.inject_fault(fault),
            Event::Unblock(id) => self.network.unblock(id),
            Event::EndSlowdown { host } => self.host_states[host].flush_slowdown_factor = 1,
            Event::FreeDiskSpace { host } => self.free_disk_space(host),
        }
    }

    // Hosts.

    /// Traces a major event, one that a reader of the trace should see first.
    pub(crate) fn trace_major_event(&self, who: &dyn std::fmt::Display, what: std::fmt::Arguments<'_>) {
        self.trace.record(self.now_us, true, who, what);
    }

    /// Traces a minor event, such as a message or a flush.
    pub(crate) fn trace_minor_event(&self, who: &dyn std::fmt::Display, what: std::fmt::Arguments<'_>) {
        self.trace.record(self.now_us, false, who, what);
    }

    pub(crate) fn start_host(&mut self, host: usize) {
        let log_id = self.rng.next();
        let place = &mut self.host_states[host];
        if place.host.is_up() || place.is_dead {
            return;
        }
        #[cfg(feature = "injected-bugs")]
        place.host.inject_bug(self.injected_bug);
        place.start_count += 1;
        if place.is_disk_full {
            self.coverage.count_event("host started on a full disk");
        }
        place.host.start(log_id, self.fault_plan.offloads_page_work);
        self.trace_major_event(&Endpoint::Host(host), format_args!("starts"));
        self.run_host(host);
    }

    /// Runs a host until it blocks, and sends its outgoing messages.
    pub(crate) fn run_host(&mut self, host: usize) {
        if self.host_states[host].is_paused {
            return;
        }
        let was_running = self.host_states[host].host.is_running();
        let (messages, result) = self.host_states[host].host.run_until_blocked();
        if let Err(ended) = result {
            self.on_host_exited(host, &ended);
        } else if !was_running && self.host_states[host].host.is_running() {
            self.trace_major_event(&Endpoint::Host(host), format_args!("serves"));
            self.connect_host(host);
        }
        self.ground_truth.check_segment_messages(messages.iter().map(|(_, message)| message));
        for (to, message) in messages {
            self.route_host_message(host, to, message);
        }
        let place = &mut self.host_states[host];
        if place.host.has_pending_work() && !place.is_flush_scheduled {
            place.is_flush_scheduled = true;
            let (boot_number, slowness) = (place.boot_number, place.flush_slowdown_factor);
            let usual = self.rng.next_between(self.config.flush_us / 2, self.config.flush_us * 2);
            if slowness > 1 {
                self.coverage.count_event("slow host flushed");
            }
            self.schedule(usual * slowness, Event::FlushesCompleted { host, boot_number });
        }
    }

    fn finish_flushes(&mut self, host: usize, boot_number: u64) {
        let place = &mut self.host_states[host];
        if place.boot_number != boot_number {
            return;
        }
        place.is_flush_scheduled = false;
        if place.is_paused {
            // The device has finished, but the paused process will only notice later.
            place.is_flush_scheduled = true;
            return self.schedule(2_000, Event::FlushesCompleted { host, boot_number });
        }
        let count = place.host.pending_flushes();
        place.host.complete_pending_work();
        self.trace_minor_event(&Endpoint::Host(host), format_args!("has {count} flushes done"));
        self.run_host(host);
    }

    /// Handles a process that exited on its own. Its machine restarts, losing all unflushed state.
    fn on_host_exited(&mut self, host: usize, ended: &ExitReason) {
        self.trace_major_event(&Endpoint::Host(host), format_args!("ended: {ended:?}"));
        let place = &self.host_states[host];
        let has_failed_often = place.start_count > 400;
        let is_unusable = matches!(ended, ExitReason::Failed(ShardError::Unusable(_)));
        let is_allowed = match ended {
            ExitReason::Failed(ShardError::Unusable(_)) => place.is_damaged,
            ExitReason::NoSpaceForNewShard => place.is_disk_full,
            // Any other start needs no space.
            ExitReason::Failed(ShardError::DiskFull | ShardError::Log(LogError::Full)) => false,
            _ => true,
        };
        assert!(is_allowed, "host {host} must not exit with {ended:?}");
        self.coverage.count_event("host process ended by a failure");
        self.kill_host(host);
        if self.host_states[host].is_damaged && (is_unusable || has_failed_often) {
            self.coverage.count_event("host lost for good by rot");
            self.host_states[host].is_dead = true;
        } else {
            let delay_us = self.rng.next_between(5_000, 50_000);
            self.schedule(delay_us, Event::StartHost { host });
        }
    }

    /// Kills a host's process and machine.
    pub(crate) fn kill_host(&mut self, host: usize) {
        let seed = self.fault_rng.next();
        if self.host_states[host].host.pending_flushes() > 0 {
            self.coverage.count_event("host killed with writes in flight");
        }
        let place = &mut self.host_states[host];
        place.host.kill(seed);
        place.boot_number += 1;
        place.is_flush_scheduled = false;
        place.is_paused = false;
        let is_noticed = self.rng.chance_permille(500);
        let addresses = self.segments_on_host(host);
        for compute in self.computes.iter_mut().filter(|c| c.is_alive && is_noticed) {
            let Some(writer) = &mut compute.writer else { continue };
            addresses.iter().for_each(|to| writer.on_disconnected(*to));
        }
    }

    /// Kills a host, and makes its peers notice that they have no connection to it until it serves again.
    pub(crate) fn kill_and_disconnect_host(&mut self, host: usize) {
        self.trace_major_event(&Endpoint::Host(host), format_args!("is killed, and stays away"));
        self.kill_host(host);
        self.host_states.iter().for_each(|place| place.host.set_connected(host, false));
    }

    fn connect_host(&mut self, host: usize) {
        self.host_states.iter().for_each(|place| place.host.set_connected(host, true));
        (0..self.computes.len()).for_each(|at| self.connect_writer(at, |other| other == host));
        let epochs: Vec<VolumeEpoch> = self.computes.iter().filter(|c| c.is_alive).map(|c| c.epoch).collect();
        epochs.into_iter().for_each(|epoch| self.send_writer_messages(epoch));
    }

    /// Returns the segments that the metadata places on a host.
    pub(crate) fn segments_on_host(&self, host: usize) -> Vec<Address> {
        let nodes = &self.host_states[host].host.nodes;
        let mut found = Vec::new();
        for (pg, membership) in (0_u32..).map(PgId::new).zip(&self.metadata.memberships) {
            let here = membership.members().iter().filter(|m| nodes.contains(&m.node));
            found.extend(here.map(|m| Address { pg, segment: m.segment }));
        }
        found
    }

    /// Returns the index of a node's host.
    pub(crate) fn host_of_node(&self, node: NodeId) -> usize {
        let found = self.host_states.iter().position(|p| p.host.nodes.contains(&node));
        found.expect("every node has a host")
    }

    /// Returns the host of a segment that has been in any published membership.
    pub(crate) fn host_of_segment(&self, address: Address) -> Option<usize> {
        self.metadata.node_by_segment.get(&address.segment).map(|node| self.host_of_node(*node))
    }

    /// Chooses random pages for an MTR.
    pub(crate) fn random_pages(&mut self) -> Vec<PageId> {
        let all = u64::from(self.config.group_count) * self.config.segment_pages;
        let count = 1 + self.rng.next_below(4);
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
