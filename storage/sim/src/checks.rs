//! Polls and probes the nodes during a run, and performs the final check that the cluster converges once all faults
//! have stopped.

use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{Address, AskGaps, AskStatus, Message, RequestId, SegmentId};

use crate::party::Party;
use crate::world::{Event, World};

/// How long the cluster may take to converge after the faults stop. A run that is a hundred times slower gets ten times
/// as long.
const PATIENCE_US: u64 = 20_000_000;

impl World {
    /// Advances a host's clock by one step and requests the status of its segments. Host clocks run unevenly and about
    /// twelve times as fast as simulated time, so that their timeouts expire within a run.
    pub(crate) fn step_clock(&mut self, host: usize) {
        self.places[host].host.advance_clock();
        if self.places[host].host.is_running() && !self.places[host].is_paused {
            for to in self.addresses_on(host) {
                let ask = Message::AskStatus(AskStatus { to, request: RequestId::new(0) });
                self.places[host].host.deliver(Party::Status(host).origin(), ask);
            }
            self.places[host].host.tick();
            self.run_host(host);
        }
        let delay_us = self.rng.between(8_000, 25_000);
        self.at(delay_us, Event::Clock { host });
    }

    /// Records a segment's status response.
    pub(crate) fn on_status(&mut self, message: &Message) {
        let Message::Status(status) = message else { return };
        self.statuses.insert(status.from.segment, *status);
    }

    /// Requests all records from one segment of every host, to check that their backlinks form a valid chain.
    pub(crate) fn probe(&mut self) {
        for host in 0..self.places.len() {
            if !self.places[host].host.is_running() || self.places[host].is_paused {
                continue;
            }
            let addresses = self.addresses_on(host);
            let Some(to) = self.rng.pick(&addresses).copied() else { continue };
            let Some(status) = self.statuses.get(&to.segment).copied() else { continue };
            let epochs =
                redoubt_protocol::Epochs { volume: status.volume_epoch, membership: status.membership_epoch };
            // The request names the segment itself as its sender, so that the response identifies the segment.
            let ask = AskGaps { to, from: to.segment, epochs, scl: Lsn::ZERO, upto: Lsn::MAX };
            self.places[host].host.deliver(Party::Probe(host).origin(), Message::AskGaps(ask));
            self.run_host(host);
        }
        let delay_us = self.rng.between(10_000, 40_000);
        self.at(delay_us, Event::Probe);
    }

    /// Handles the response to a probe.
    pub(crate) fn on_probed(&mut self, host: usize, message: &Message) {
        // Only scripts send requests in another segment's name.
        if matches!(message, Message::Images(offer) if offer.from != offer.to.segment) {
            return self.send(Party::Probe(host), Party::Host(host), message.clone());
        }
        let Message::Fill(fill) = message else { return };
        self.coverage.hit("chain of a segment checked");
        self.truth.check_chain(fill.to, fill.epochs.volume, Lsn::ZERO, &fill.batch);
    }

    /// Stops all faults and checks convergence. A recovery must open the volume, its writer's records must be
    /// acknowledged, every segment must have all surviving records, and every page read from every full segment must be
    /// correct.
    pub(crate) fn heal(&mut self) {
        self.say(&"world", format_args!("heals"));
        self.is_healing = true;
        self.network.heal();
        self.metadata.store.faults = crate::metadata_store::StoreFaults::default();
        for host in 0..self.places.len() {
            self.places[host].slowness = 1;
            self.places[host].is_paused = false;
            self.make_space(host);
            // Restart the host, to clear injected faults that have not triggered yet.
            if self.places[host].host.is_up() {
                self.kill_host(host);
            }
            self.start_host(host);
        }
        self.computes.iter_mut().for_each(|c| c.is_alive = false);
        let end_us = self.now_us + PATIENCE_US * self.plan.slowdown.isqrt();
        while !self.is_open() {
            assert!(
                self.now_us < end_us,
                "the volume does not open: {:?}",
                self.computes.last().map(|c| c.opening())
            );
            self.run_until(self.now_us + 20_000);
        }
        self.append_last();
        while !self.has_settled() {
            let why = || self.unsettled();
            assert!(self.now_us < end_us, "the world does not settle: {}", why());
            self.run_until(self.now_us + 20_000);
        }
        let epoch = self.computes.last().expect("one is open").epoch;
        self.truth.check_all_acknowledged(epoch);
        let (_, history) = self.truth.newest_history().expect("one is open");
        let void = self.truth.check_survivors(&history);
        self.coverage.add("records void in the end", void);
        self.read_everything(end_us);
        if self.sound_members().is_empty() {
            self.read_from_any_copy();
        }
    }

    /// Checks that at least one copy still serves each page. This is for runs in which a log shared by all nodes was
    /// corrupted, so that any segment may be damaged.
    fn read_from_any_copy(&mut self) {
        let at = self.computes.len() - 1;
        let (epoch, geometry) = (self.computes[at].epoch, self.geometry);
        let vdl = self.computes[at].writer.as_ref().expect("it is open").vdl();
        for page in Vec::from_iter(self.truth.pages()) {
            for to in self.addresses_on(0).into_iter().filter(|to| to.pg == geometry.pg_of(page)) {
                let read = self.computes[at].read_at(to, page, vdl).expect("it is open");
                self.send(Party::Compute(epoch), Party::Host(0), read);
            }
            let end_us = self.now_us + 100_000;
            while !self.computes[at].compared.contains(&(page, vdl)) {
                assert!(self.now_us < end_us, "no copy gives page {page}");
                self.run_until(self.now_us + 1_000);
            }
        }
    }

    fn is_open(&self) -> bool {
        self.computes.last().is_some_and(|c| c.is_alive && c.writer.is_some())
    }

    /// Makes the last writer change one page in every protection group.
    pub(crate) fn append_last(&mut self) {
        let at = self.computes.len() - 1;
        for pg in 0..u64::from(self.shape.groups) {
            let pages = [PageId::new(pg * self.shape.segment_pages)];
            let appended = self.computes[at].append(&pages, 10, &mut self.truth);
            assert!(appended, "a writer that has just opened has no room");
        }
        let epoch = self.computes[at].epoch;
        self.pump(epoch);
    }

    /// Returns the member segments whose disks were never damaged.
    pub(crate) fn sound_members(&self) -> Vec<Address> {
        let groups = (0_u32..).map(PgId::new).zip(&self.metadata.memberships);
        let all =
            groups.flat_map(|(pg, m)| m.members().iter().map(move |m| Address { pg, segment: m.segment }));
        all.filter(|a| !self.truth.is_damaged(a.segment)).collect()
    }

    fn scl_of(&self, segment: SegmentId) -> Option<Lsn> {
        self.statuses.get(&segment).map(|s| s.scl)
    }

    fn has_settled(&self) -> bool {
        let Some(writer) = self.computes.last().and_then(|c| c.writer.as_ref()) else { return false };
        let is_acknowledged = writer.vdl().next() >= writer.next_lsn() && writer.unacked_bytes() == 0;
        let is_at_tail = |a: &Address| self.scl_of(a.segment) == writer.pg_tail(a.pg);
        let is_whole = (0..self.places.len()).all(|host| self.is_whole(host));
        // A published membership may not have reached all segments yet, and they reject reads under the previous one.
        let is_installed = |a: &Address| {
            let named = self.metadata.memberships[a.pg.get() as usize].epoch();
            writer.epochs(*a).is_some_and(|epochs| epochs.membership == named)
        };
        is_acknowledged
            && is_whole
            && (!self.plan.has_spares || self.is_balanced())
            && self.sound_members().iter().all(is_installed)
            && self.sound_members().iter().all(is_at_tail)
    }

    fn unsettled(&self) -> String {
        let Some(writer) = self.computes.last().and_then(|c| c.writer.as_ref()) else {
            return "no writer".into();
        };
        let behind =
            self.sound_members().into_iter().filter(|a| self.scl_of(a.segment) != writer.pg_tail(a.pg));
        let behind: Vec<String> = behind
            .map(|a| {
                format!("g{}/s{} {:?} of {:?}", a.pg, a.segment, self.scl_of(a.segment), writer.pg_tail(a.pg))
            })
            .collect();
        let down: Vec<usize> =
            (0..self.places.len()).filter(|h| !self.places[*h].host.is_running()).collect();
        let torn: Vec<usize> = (0..self.places.len()).filter(|h| !self.is_whole(*h)).collect();
        format!(
            "VDL {} of {}, behind {behind:?}, down {down:?}, not replaced {torn:?}",
            writer.vdl(),
            writer.next_lsn()
        )
    }

    fn read_everything(&mut self, end_us: u64) {
        let at = self.computes.len() - 1;
        let epoch = self.computes[at].epoch;
        let vdl = self.computes[at].writer.as_ref().expect("it is open").vdl();
        self.computes[at].forget_reads();
        let before = self.coverage.count("page read and compared");
        let mut asked = 0;
        let pages: Vec<PageId> = self.truth.pages().collect();
        let geometry = self.geometry;
        let mut full = self.sound_members();
        full.retain(|a| self.metadata.memberships[a.pg.get() as usize].is_full(a.segment));
        for to in full {
            for page in pages.iter().filter(|page| geometry.pg_of(**page) == to.pg) {
                let Some(host) = self.host_of_segment(to) else { continue };
                let read = self.computes[at].read_at(to, *page, vdl).expect("it is open");
                asked += 1;
                self.send(Party::Compute(epoch), Party::Host(host), read);
            }
        }
        while self.computes[at].open_reads() > 0 {
            assert!(self.now_us < end_us + 5_000_000, "reads are not answered");
            self.run_until(self.now_us + 10_000);
        }
        let compared = self.coverage.count("page read and compared") - before;
        assert!(compared >= asked, "{} of {asked} reads were refused at the end", asked - compared);
    }
}
