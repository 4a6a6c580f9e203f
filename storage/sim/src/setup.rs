//! Creates the cluster, and drives the compute processes and their workload.

use std::sync::Arc;

use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{
    Address, CreateSegment, DecisionError, GroupMember, Membership, MembershipCore, Message,
    NewSegmentParams, NodeId, RecoveryState, RequestId, SegmentId, TruncationHistory, Zone,
};

use crate::compute::ComputeProcess;
use crate::faults::Fault;
use crate::layout::MEMBERSHIP_TIMEOUT_MS;
use crate::party::Endpoint;
use crate::world::{Event, NODE_COUNT, World, ZONE_COUNT};

/// The number of frequently changed pages in each protection group, in runs where the other pages rarely change.
const HOT_PAGES_PER_GROUP: u64 = 4;
/// The share of changes, per thousand, that may go to any page rather than only to a hot one.
const COLD_PAGE_PERMILLE: u64 = 50;

impl World {
    /// Starts the hosts and creates the segments of all groups, without faults.
    pub(crate) fn create_cluster(&mut self) {
        (0..self.host_states.len()).for_each(|host| self.start_host(host));
        let history = Arc::new(TruncationHistory::new(VolumeEpoch::ZERO));
        for pg in (0..self.config.group_count).map(PgId::new) {
            let first = self.metadata.next_segment_id;
            self.metadata.next_segment_id += u64::from(NODE_COUNT);
            let members = (0..NODE_COUNT).zip(first..).map(|(node, segment)| GroupMember {
                segment: SegmentId::new(segment),
                node: NodeId::new(node),
                zone: Zone::new((node % ZONE_COUNT) as u8),
                join_lsn: Lsn::ZERO,
            });
            let make = if self.fault_plan.has_tail_segments {
                Membership::with_tail_segments
            } else {
                Membership::with_default_quorums
            };
            let mut members = Vec::from_iter(members.take(self.fault_plan.copy_count.count()));
            // Alternate which node of a zone has the full segment, except in scripts, which rely on fixed nodes.
            if self.fault_plan.has_tail_segments && !self.fault_plan.is_scripted && pg.get() % 2 == 1 {
                members.reverse();
            }
            let membership = make(MembershipEpoch::new(1), members);
            let membership = Arc::new(membership.expect("equal members"));
            for member in membership.members() {
                let create = CreateSegment {
                    to: Address { pg, segment: member.segment },
                    request: RequestId::new(0),
                    volume: self.volume,
                    segment_pages: self.config.segment_pages,
                    volume_epoch: VolumeEpoch::new(1),
                    history: Arc::clone(&history),
                    membership: Arc::clone(&membership),
                };
                let host = self.host_of_node(member.node);
                let from = Endpoint::RecordChecker(host).to_sender_id();
                self.host_states[host].host.deliver(from, Message::CreateSegment(Box::new(create)));
                self.run_host(host);
            }
            self.metadata.add_group(pg, membership);
        }
        for state in &self.host_states {
            // From now on, flushes take simulated time.
            state.host.storage.pause_flushes();
        }
    }

    /// Schedules the first occurrence of all recurring events.
    pub(crate) fn schedule_initial_events(&mut self) {
        for host in 0..self.host_states.len() {
            let delay_us = self.rng.next_between(1_000, 15_000);
            self.schedule(delay_us, Event::ClockStep { host });
        }
        self.schedule(0, Event::StartWriterIfNone);
        self.schedule(10_000, Event::ProbeRecordChains);
        if self.fault_plan.has_large_volume {
            self.fill_volume();
        }
        for fault in Fault::ALL {
            if let Some(mean_us) = self.fault_plan.mean_interval_us(*fault) {
                let delay_us = self.fault_rng.next_interval(mean_us);
                self.schedule(delay_us, Event::InjectFault(*fault));
            }
        }
    }

    /// Starts a compute process unless one is already writing or recovering.
    pub(crate) fn ensure_writer(&mut self) {
        let is_busy = self.computes.last().is_some_and(|c| {
            c.is_alive && (c.writer.is_some() || !matches!(c.recovery_state(), RecoveryState::Fenced(_)))
        });
        if !is_busy {
            self.start_compute();
        }
        let delay_us = self.rng.next_between(10_000, 40_000);
        self.schedule(delay_us, Event::StartWriterIfNone);
    }

    /// Starts a compute process, which takes the next epoch by compare-and-set and begins to recover the volume.
    pub(crate) fn start_compute(&mut self) {
        self.metadata.epoch = self.metadata.epoch.next();
        let epoch = self.metadata.epoch;
        let tick_us = self.rng.next_between(3_000, 12_000);
        let memberships = self.metadata.memberships.clone();
        let limit = self.config.lsn_allocation_limit;
        (0_u32..)
            .map(PgId::new)
            .zip(&memberships)
            .for_each(|(pg, stored)| self.mark_retired_segments(pg, stored));
        let new = NewSegmentParams {
            volume: self.volume,
            segment_pages: self.config.segment_pages,
            request: RequestId::new(0),
        };
        let members = MembershipCore::new(epoch, new, MEMBERSHIP_TIMEOUT_MS);
        let mut compute = ComputeProcess::start(epoch, tick_us, limit, self.geometry, memberships, members);
        compute.has_page_discards = self.fault_plan.has_page_discards;
        compute.has_compressed_images = self.fault_plan.has_compressed_images;
        (compute.started_us, compute.may_have_stale_metadata) =
            (self.now_us, self.metadata.store.rollback_count() > 0);
        #[cfg(feature = "injected-bugs")]
        compute.inject_bug(self.injected_bug);
        self.trace_major_event(&Endpoint::Compute(epoch), format_args!("begins to open the volume"));
        self.computes.iter_mut().filter(|c| !c.is_alive).for_each(ComputeProcess::forget_pages);
        self.computes.push(compute);
        self.partition_recovery(epoch);
        self.schedule(tick_us, Event::Tick { epoch });
        self.poll_compute(self.computes.len() - 1);
    }

    /// Connects the writer of a newly opened volume to all running hosts and starts its workload.
    pub(crate) fn on_volume_opened(&mut self, at: usize) {
        let epoch = self.computes[at].epoch;
        self.trace_major_event(&Endpoint::Compute(epoch), format_args!("has opened the volume"));
        #[cfg(feature = "injected-bugs")]
        if let Some(writer) = &mut self.computes[at].writer {
            writer.inject_bug(self.injected_bug);
        }
        let running: Vec<bool> = self.host_states.iter().map(|place| place.host.is_running()).collect();
        self.connect_writer(at, |host| running[host]);
        self.schedule(100, Event::WorkloadStep { epoch });
    }

    /// Connects a writer to its segments on the hosts for which `is_up` is true.
    pub(crate) fn connect_writer(&mut self, at: usize, is_up: impl Fn(usize) -> bool) {
        let Some(mut writer) = self.computes[at].writer.take() else { return };
        for pg in (0..self.config.group_count).map(PgId::new) {
            let all: Vec<Address> =
                writer.segments(pg).map(|view| Address { pg, segment: view.segment }).collect();
            let up = all.into_iter().filter(|to| self.host_of_segment(*to).is_some_and(&is_up));
            up.for_each(|to| writer.on_connected(to));
        }
        self.computes[at].writer = Some(writer);
    }

    /// Handles a compute process's periodic tick, which comes every few round trips.
    pub(crate) fn tick_compute(&mut self, epoch: VolumeEpoch) {
        let Some(at) = self.computes.iter().position(|c| c.epoch == epoch && c.is_alive) else { return };
        self.computes[at].tick();
        self.tick_membership(at);
        if let RecoveryState::Undecidable(why @ DecisionError::Contradiction(_)) =
            self.computes[at].recovery_state()
        {
            panic!("the recovery of epoch {epoch} is stuck: {why}");
        }
        let keep = self.config.retained_read_points;
        self.computes[at].advance_read_floor(keep);
        if self.rng.chance_permille(300) {
            self.computes[at].writer.iter_mut().for_each(|w| w.announce_lsns());
        }
        self.poll_compute(at);
        let tick_us = self.computes[at].tick_us;
        self.schedule(tick_us, Event::Tick { epoch });
    }

    /// Runs one step of a writer's workload: an MTR, and sometimes a read.
    pub(crate) fn run_workload_step(&mut self, epoch: VolumeEpoch) {
        let Some(at) = self.computes.iter().position(|c| c.epoch == epoch && c.is_alive) else { return };
        let pages = self.pages_to_change();
        let padding = self.rng.next_below(self.config.max_padding_bytes + 1);
        if !self.is_workload_stopped && self.computes[at].append_mtr(&pages, padding, &mut self.ground_truth)
        {
            self.coverage.count_event("mini-transaction appended");
            let newest = self.computes.iter().filter(|c| c.writer.is_some()).map(|c| c.epoch).max();
            if newest > Some(epoch) {
                self.coverage.count_event("zombie appended after being overtaken");
            }
            if self.trace.is_on() {
                let next = self.computes[at].writer.as_ref().map(|w| w.next_lsn());
                self.trace_minor_event(
                    &Endpoint::Compute(epoch),
                    format_args!("appends to {pages:?}, next LSN {next:?}"),
                );
            }
        }
        if !self.is_reading_all_pages && self.rng.chance_permille(300) {
            self.read_random_page(at);
        }
        self.send_writer_messages(epoch);
        let delay_us = self.rng.next_interval(self.config.mtr_interval_us);
        self.schedule(delay_us, Event::WorkloadStep { epoch });
    }

    /// Makes the newest writer change every page of the volume.
    pub(crate) fn change_every_page(&mut self) {
        let at = self.computes.len() - 1;
        for page in (0..self.page_count()).map(PageId::new) {
            while !self.computes[at].append_mtr(&[page], 10, &mut self.ground_truth) {
                self.run_until(self.now_us + 1_000);
            }
        }
    }

    pub(crate) fn page_count(&self) -> u64 {
        u64::from(self.config.group_count) * self.config.segment_pages
    }

    /// Opens the volume and writes all its pages, before any fault.
    fn fill_volume(&mut self) {
        self.is_in_fault_free_phase = true;
        while self.computes.last().is_none_or(|compute| compute.writer.is_none()) {
            self.run_until(self.now_us + 10_000);
        }
        self.change_every_page();
        self.is_in_fault_free_phase = false;
    }

    fn pages_to_change(&mut self) -> Vec<PageId> {
        let mut pages = self.random_pages();
        if self.fault_plan.has_cold_pages {
            for page in pages.iter_mut().filter(|_| !self.rng.chance_permille(COLD_PAGE_PERMILLE)) {
                let within = page.get() % self.config.segment_pages;
                *page = PageId::new(page.get() - within + within % HOT_PAGES_PER_GROUP);
            }
            pages.sort();
            pages.dedup();
        }
        pages
    }

    fn read_random_page(&mut self, at: usize) {
        let page = self.random_pages()[0];
        let pg = self.geometry.pg_of(page);
        let epoch = self.computes[at].epoch;
        let Some(writer) = &self.computes[at].writer else { return };
        let all: Vec<SegmentId> = if self.rng.chance_permille(500) {
            writer.segments(pg).map(|s| s.segment).collect()
        } else {
            writer.up_to_date_segments(pg, writer.vdl()).collect()
        };
        let Some(segment) = self.rng.pick(&all).copied() else { return };
        let to = Address { pg, segment };
        let Some(host) = self.host_of_segment(to) else { return };
        if let Some(message) = self.computes[at].build_read_request(to, page, &mut self.rng) {
            self.send(Endpoint::Compute(epoch), Endpoint::Host(host), message);
        }
    }
}
