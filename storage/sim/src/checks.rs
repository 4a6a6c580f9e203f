//! Polls and probes the nodes during a run, and performs the final check that the cluster converges once all faults
//! have stopped.

use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{Address, GapRequest, Message, RequestId, SegmentId, StatusRequest};

use crate::party::Endpoint;
use crate::world::{Event, World};

/// How long the cluster may take to converge after the faults stop. A run whose links and disks are a hundred times
/// slower gets ten times as long.
const CONVERGENCE_TIMEOUT_US: u64 = 20_000_000;
/// How long a run continues after the faults stop, if it need not converge.
const SAFETY_ONLY_US: u64 = 1_000_000;

impl World {
    /// Advances a host's clock by one step and requests the status of its segments. Host clocks run unevenly and about
    /// twelve times as fast as simulated time, so that their timeouts expire within a run.
    pub(crate) fn advance_host_clock(&mut self, host: usize) {
        self.host_states[host].host.advance_clock();
        if self.host_states[host].host.is_running() && !self.host_states[host].is_paused {
            for to in self.segments_on_host(host) {
                let ask = Message::StatusRequest(StatusRequest { to, request: RequestId::new(0) });
                self.host_states[host].host.deliver(Endpoint::StatusPoller(host).to_sender_id(), ask);
            }
            self.host_states[host].host.tick();
            self.run_host(host);
        }
        let delay_us = self.rng.next_between(8_000, 25_000);
        self.schedule(delay_us, Event::ClockStep { host });
    }

    /// Records a segment's status response.
    pub(crate) fn on_segment_status(&mut self, message: &Message) {
        let Message::Status(status) = message else { return };
        self.statuses.insert(status.from.segment, *status);
    }

    /// Requests all records from one segment of every host, to check that their backlinks form a valid chain.
    pub(crate) fn check_record_backlinks(&mut self) {
        for host in 0..self.host_states.len() {
            if !self.host_states[host].host.is_running() || self.host_states[host].is_paused {
                continue;
            }
            let addresses = self.segments_on_host(host);
            let Some(to) = self.rng.pick(&addresses).copied() else { continue };
            let Some(status) = self.statuses.get(&to.segment).copied() else { continue };
            let epochs =
                redoubt_protocol::Epochs { volume: status.volume_epoch, membership: status.membership_epoch };
            // The request names the segment itself as its sender, so that the response identifies the segment.
            let ask =
                GapRequest { to, requesting_segment: to.segment, epochs, scl: Lsn::ZERO, gap_end: Lsn::MAX };
            self.host_states[host]
                .host
                .deliver(Endpoint::RecordChecker(host).to_sender_id(), Message::GapRequest(ask));
            self.run_host(host);
        }
        let delay_us = self.rng.next_between(10_000, 40_000);
        self.schedule(delay_us, Event::ProbeRecordChains);
    }

    /// Checks the records that a segment returned to the simulation's request for its whole log.
    pub(crate) fn on_probe_response(&mut self, host: usize, message: &Message) {
        // Only scripts send requests in another segment's name.
        if matches!(message, Message::TransferredPages(offer) if offer.from != offer.to.segment) {
            return self.send(Endpoint::RecordChecker(host), Endpoint::Host(host), message.clone());
        }
        let Message::GapFill(fill) = message else { return };
        self.coverage.count_event("chain of a segment checked");
        self.ground_truth.check_record_chain(fill.to, fill.epochs.volume, Lsn::ZERO, &fill.batch);
    }

    /// Stops all faults and checks convergence. A recovery must open the volume, its writer's records must be
    /// acknowledged, every segment must have all surviving records, and every page read from every full segment must be
    /// correct.
    pub(crate) fn stop_faults_and_check(&mut self) {
        self.assert_no_last_copy_deleted();
        self.trace_major_event(&"world", format_args!("heals"));
        self.is_in_fault_free_phase = true;
        self.is_workload_stopped = true;
        self.network.heal();
        self.metadata.store.faults = crate::metadata_store::StoreFaults::default();
        for host in 0..self.host_states.len() {
            self.host_states[host].flush_slowdown_factor = 1;
            self.host_states[host].is_paused = false;
            self.free_disk_space(host);
            // Restart the host, to clear injected faults that have not triggered yet.
            if self.host_states[host].host.is_up() {
                self.kill_host(host);
            } else {
                // Faults are also injected while a host is down. Its disk has no unflushed writes, so any seed will do.
                self.host_states[host].host.kill(0);
            }
            self.start_host(host);
        }
        self.computes.iter_mut().for_each(|c| c.is_alive = false);
        if self.is_beyond_promise {
            return self.check_safety_only();
        }
        let end_us = self.now_us + CONVERGENCE_TIMEOUT_US * self.fault_plan.slowdown_factor.isqrt();
        while !self.is_volume_open() {
            assert!(
                self.now_us < end_us,
                "the volume does not open: {:?}",
                self.computes.last().map(|c| c.recovery_state())
            );
            self.run_until(self.now_us + 20_000);
        }
        self.append_to_every_group();
        while !self.has_converged() {
            let why = || self.describe_lagging_segments();
            assert!(self.now_us < end_us, "the world does not settle: {}", why());
            self.run_until(self.now_us + 20_000);
        }
        let epoch = self.computes.last().expect("one is open").epoch;
        self.ground_truth.check_all_acknowledged(epoch);
        let (_, history) = self.ground_truth.newest_history().expect("one is open");
        let void = self.ground_truth.assert_no_acknowledged_mtr_truncated(&history);
        self.coverage.add("records void in the end", void);
        // Reading a page with a wrong bit is what starts its repair.
        let has_wrong_bits = self.host_states.iter().any(|place| place.has_wrong_bit);
        while let refused @ 1.. = self.read_all_pages(end_us) {
            assert!(has_wrong_bits && self.now_us < end_us, "{refused} reads were refused at the end");
            self.run_until(self.now_us + 100_000);
        }
        if self.undamaged_members().is_empty() {
            self.check_pages_readable_from_any_copy();
        }
        self.assert_no_last_copy_deleted();
    }

    /// Ends a run with more damage than the volume promises to survive. The volume need not open, but whatever it
    /// decides and serves must be right, and the nodes must not add to the loss.
    fn check_safety_only(&mut self) {
        self.coverage.count_event("only safety checked");
        self.run_until(self.now_us + SAFETY_ONLY_US);
        self.assert_no_last_copy_deleted();
    }

    /// Checks that at least one copy still serves each page. This is for runs in which a log shared by all nodes was
    /// corrupted, so that any segment may be damaged.
    fn check_pages_readable_from_any_copy(&mut self) {
        let at = self.computes.len() - 1;
        let (epoch, geometry) = (self.computes[at].epoch, self.geometry);
        let vdl = self.computes[at].writer.as_ref().expect("it is open").vdl();
        for page in Vec::from_iter(self.ground_truth.pages()) {
            for to in self.segments_on_host(0).into_iter().filter(|to| to.pg == geometry.pg_of(page)) {
                let read = self.computes[at].build_read_request_at(to, page, vdl).expect("it is open");
                self.send(Endpoint::Compute(epoch), Endpoint::Host(0), read);
            }
            let end_us = self.now_us + 100_000;
            while !self.computes[at].verified_reads.contains(&(page, vdl)) {
                assert!(self.now_us < end_us, "no copy gives page {page}");
                self.run_until(self.now_us + 1_000);
            }
        }
    }

    fn is_volume_open(&self) -> bool {
        self.computes.last().is_some_and(|c| c.is_alive && c.writer.is_some())
    }

    /// Makes the last writer change one page in every protection group.
    pub(crate) fn append_to_every_group(&mut self) {
        let at = self.computes.len() - 1;
        for pg in 0..u64::from(self.config.group_count) {
            let pages = [PageId::new(pg * self.config.segment_pages)];
            let appended = self.computes[at].append_mtr(&pages, 10, &mut self.ground_truth);
            assert!(appended, "a writer that has just opened has no room");
        }
        let epoch = self.computes[at].epoch;
        self.send_writer_messages(epoch);
    }

    /// Returns the member segments whose disks were never damaged.
    pub(crate) fn undamaged_members(&self) -> Vec<Address> {
        let groups = (0_u32..).map(PgId::new).zip(&self.metadata.memberships);
        let all =
            groups.flat_map(|(pg, m)| m.members().iter().map(move |m| Address { pg, segment: m.segment }));
        all.filter(|a| !self.ground_truth.is_damaged(a.segment)).collect()
    }

    pub(crate) fn segment_scl(&self, segment: SegmentId) -> Option<Lsn> {
        self.statuses.get(&segment).map(|s| s.scl)
    }

    fn has_converged(&self) -> bool {
        let Some(writer) = self.computes.last().and_then(|c| c.writer.as_ref()) else { return false };
        let is_acknowledged = writer.vdl().next() >= writer.next_lsn() && writer.unacked_bytes() == 0;
        let is_at_tail = |a: &Address| self.segment_scl(a.segment) == writer.pg_tail(a.pg);
        let is_whole = (0..self.host_states.len()).all(|host| self.is_repaired(host));
        // A published membership may not have reached all segments yet, and they reject reads under the previous one.
        let is_installed = |a: &Address| {
            let named = self.metadata.memberships[a.pg.get() as usize].epoch();
            writer.epochs(*a).is_some_and(|epochs| epochs.membership == named)
        };
        is_acknowledged
            && is_whole
            && (!self.fault_plan.has_spare_hosts || self.are_segments_balanced())
            && self.undamaged_members().iter().all(is_installed)
            && self.undamaged_members().iter().all(is_at_tail)
    }

    pub(crate) fn describe_lagging_segments(&self) -> String {
        let Some(writer) = self.computes.last().and_then(|c| c.writer.as_ref()) else {
            return "no writer".into();
        };
        let behind = self
            .undamaged_members()
            .into_iter()
            .filter(|a| self.segment_scl(a.segment) != writer.pg_tail(a.pg));
        let behind: Vec<String> = behind
            .map(|a| {
                format!(
                    "g{}/s{} {:?} of {:?}",
                    a.pg,
                    a.segment,
                    self.segment_scl(a.segment),
                    writer.pg_tail(a.pg)
                )
            })
            .collect();
        let down: Vec<usize> =
            (0..self.host_states.len()).filter(|h| !self.host_states[*h].host.is_running()).collect();
        let torn: Vec<usize> = (0..self.host_states.len()).filter(|h| !self.is_repaired(*h)).collect();
        format!(
            "VDL {} of {}, behind {behind:?}, down {down:?}, not replaced {torn:?}",
            writer.vdl(),
            writer.next_lsn()
        )
    }

    /// Reads every page that has a good copy from every undamaged full segment. Returns the number of refused reads.
    fn read_all_pages(&mut self, end_us: u64) -> u64 {
        let at = self.computes.len() - 1;
        let epoch = self.computes[at].epoch;
        let vdl = self.computes[at].writer.as_ref().expect("it is open").vdl();
        // The workload also reads from hosts that are lost, which never respond. Its reads must not be awaited, and
        // their responses must not make up for a refused read.
        self.is_reading_all_pages = true;
        self.computes[at].abandon_reads();
        let before = self.coverage.event_count("page read and compared");
        let mut asked = 0;
        let pages: Vec<PageId> =
            self.ground_truth.pages().filter(|page| !self.lost_pages.contains(page)).collect();
        let geometry = self.geometry;
        let mut full = self.undamaged_members();
        full.retain(|a| self.metadata.memberships[a.pg.get() as usize].is_full_segment(a.segment));
        for to in full {
            for page in pages.iter().filter(|page| geometry.pg_of(**page) == to.pg) {
                let Some(host) = self.host_of_segment(to) else { continue };
                let read = self.computes[at].build_read_request_at(to, *page, vdl).expect("it is open");
                asked += 1;
                self.send(Endpoint::Compute(epoch), Endpoint::Host(host), read);
            }
        }
        while self.computes[at].pending_read_count() > 0 {
            assert!(self.now_us < end_us + 5_000_000, "reads are not answered");
            self.run_until(self.now_us + 10_000);
        }
        let compared = self.coverage.event_count("page read and compared") - before;
        asked - compared
    }
}
