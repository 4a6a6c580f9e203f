//! Scripted scenarios in which an absence or a copy lasts several times as long as the log, while the writer continues.

use redoubt_node::pages::damage::Structure;
use redoubt_page::{PageId, PgId};
use redoubt_protocol::Address;

use super::UP_TO_DATE_HOSTS;
use crate::party::Endpoint;
use crate::world::World;

/// How long the workload of these scripts takes to fill one of their logs.
const LOG_DURATION_US: u64 = 500_000;
/// The longest time for which a commit may wait while a write quorum is up.
const COMMIT_DEADLINE_US: u64 = 150_000;
/// How long a link takes for each message of pages.
const PAGE_MESSAGE_US: u64 = 60_000;

impl World {
    /// Keeps a full segment away for five logs, in every second seed with the tail of its zone. Commits must continue,
    /// and no tail may fetch pages.
    pub(super) fn run_long_absence_script(&mut self) {
        let full = UP_TO_DATE_HOSTS[0];
        let away = [full, full + UP_TO_DATE_HOSTS.len()];
        let away = &away[..1 + self.fault_rng.next_below(2)];
        self.network.page_message_us = PAGE_MESSAGE_US;
        self.expect_commits_for(LOG_DURATION_US);
        away.iter().for_each(|host| self.kill_host(*host));
        self.expect_commits_for(5 * LOG_DURATION_US);
        for host in 0..self.host_states.len() {
            assert_eq!(self.pages_received_by(host), 0, "host {host} fetches pages while another is away");
        }
        assert!(self.total_chunks_set_aside() > 0, "the absence is shorter than the logs");
        away.iter().for_each(|host| self.start_host(*host));
        self.expect_commits_until("the logs do not shrink", |world| world.total_chunks_set_aside() == 0);
    }

    /// Keeps a full segment away, alone, with its zone or with another full segment. One tail must fetch the pages for
    /// each, the other tails must then trim, and the full segments must count again after their return.
    pub(super) fn run_substitution_script(&mut self) {
        let [full, other_full, _] = UP_TO_DATE_HOSTS;
        let choices = [vec![full], vec![full, full + UP_TO_DATE_HOSTS.len()], vec![full, other_full]];
        let away = &choices[self.fault_rng.next_below(choices.len())];
        let original = self.metadata.memberships.clone();
        self.change_every_page();
        self.expect_commits_for(LOG_DURATION_US);
        self.network.page_message_us = PAGE_MESSAGE_US / 6;
        away.iter().for_each(|host| self.kill_host(*host));
        self.expect_commits_until("no substitute is recorded", |world| {
            !away.iter().any(|host| world.is_relied_on_for_pages(*host))
        });
        if self.fault_rng.chance_permille(500) {
            self.kill_writer();
            self.run_for_duration(200_000);
        }
        self.expect_commits_until("the tails do not trim", |world| world.total_chunks_set_aside() == 0);
        let substitute_count =
            (0..self.host_states.len()).filter(|host| self.pages_received_by(*host) > 0).count();
        let absent_count = away.iter().filter(|host| UP_TO_DATE_HOSTS.contains(host)).count();
        assert_eq!(substitute_count, absent_count, "too many or too few tails fetch pages");
        away.iter().for_each(|host| self.start_host(*host));
        self.expect_commits_until("the full segments do not count again", |world| {
            world
                .metadata
                .memberships
                .iter()
                .zip(&original)
                .all(|(now, then)| now.read_quorum() == then.read_quorum())
        });
    }

    /// Keeps records and pages from a full segment that still answers. One tail must substitute for it until it has
    /// caught up.
    pub(super) fn run_lagging_full_segment_script(&mut self) {
        let full = UP_TO_DATE_HOSTS[0];
        self.change_every_page();
        self.expect_commits_for(LOG_DURATION_US);
        let thin = self.network.new_block_rule_id();
        let others =
            (0..self.host_states.len()).map(Endpoint::Host).chain([Endpoint::Compute(self.metadata.epoch)]);
        for other in others {
            for pg in (0..self.config.group_count).map(PgId::new) {
                self.network.block_records_and_pages(thin, Endpoint::Host(full), other, pg);
            }
        }
        self.expect_commits_until("no substitute is recorded", |world| !world.is_relied_on_for_pages(full));
        self.expect_commits_until("the tails do not trim", |world| world.total_chunks_set_aside() == 0);
        let substitutes = (0..self.host_states.len()).filter(|host| self.pages_received_by(*host) > 0);
        assert_eq!(Vec::from_iter(substitutes), [full + UP_TO_DATE_HOSTS.len()]);
        assert!(!self.is_relied_on_for_pages(full), "the lagging segment counts again");
        self.network.unblock(thin);
        self.expect_commits_until("the full segment does not count again", |world| {
            world.is_relied_on_for_pages(full)
        });
    }

    /// Empties a host, and kills it and a donor once while it is refilled. The refill must end, and the hosts must not
    /// send many pages twice. If tails keep the records, the receiver stays away until the donors have dropped theirs.
    pub(super) fn run_slow_refill_script(&mut self) {
        let [emptied, donor, _] = UP_TO_DATE_HOSTS;
        let page_count = self.page_count();
        self.change_every_page();
        self.expect_commits_for(2 * LOG_DURATION_US);
        self.network.page_message_us = PAGE_MESSAGE_US;
        self.wipe_disk(emptied);
        let began_us = self.now_us;
        for (thirds, killed) in [(1, donor), (2, emptied)] {
            let is_far_enough = |world: &World| 3 * world.pages_received_by(emptied) >= thirds * page_count;
            self.expect_commits_until("the refill makes no progress", is_far_enough);
            let is_long = killed == emptied && self.fault_plan.has_tail_segments;
            let away_us = if is_long { 2 * LOG_DURATION_US } else { 5_000 };
            self.kill_host_temporarily(killed, away_us, "host killed");
            self.expect_commits_for(away_us + 10_000);
        }
        let writer = self.computes.last().and_then(|compute| compute.writer.as_ref());
        let missed_lsn = writer.expect("it has just committed").vdl();
        self.expect_commits_until("the refill does not end", |world| {
            let is_level = |to: &Address| world.segment_scl(to.segment) >= Some(missed_lsn);
            world.is_repaired(emptied) && world.segments_on_host(emptied).iter().all(is_level)
        });
        let sent = self.coverage.event_count("page sent to a host");
        assert!(5 * sent <= 6 * page_count, "the refill sends {sent} of {page_count} pages");
        assert!(self.now_us - began_us > 3 * LOG_DURATION_US, "the refill is too quick to test anything");
    }

    /// Makes a tail miss records that its peers then drop, while a full segment is away. The tail must fetch all pages. It
    /// loses some that it has saved, and must not serve them as if they had never been written.
    pub(super) fn run_damaged_substitute_script(&mut self) {
        let full = UP_TO_DATE_HOSTS[0];
        let tail = full + UP_TO_DATE_HOSTS.len();
        let page_count = self.page_count();
        self.change_every_page();
        self.expect_commits_for(LOG_DURATION_US);
        self.kill_host(tail);
        self.expect_commits_for(2 * LOG_DURATION_US);
        self.kill_host(full);
        self.network.page_message_us = PAGE_MESSAGE_US / 6;
        self.start_host(tail);
        self.expect_commits_until("the tail fetches no pages", |world| {
            2 * world.pages_received_by(tail) >= page_count
        });
        self.kill_host_temporarily(tail, 5_000, "host killed");
        self.flip_bit(tail, Some(Structure::Leaf));
        self.config.mtr_interval_us *= 20;
        self.expect_commits_for(4 * LOG_DURATION_US);
        let at = self.computes.len() - 1;
        let epoch = self.computes[at].epoch;
        let vdl = self.computes[at].writer.as_ref().expect("it has just committed").vdl();
        let compared_before = self.coverage.event_count("page read and compared");
        for to in self.segments_on_host(tail) {
            for page in self.geometry.page_range_of_group(to.pg).map(PageId::new) {
                let read = self.computes[at].build_read_request_at(to, page, vdl).expect("it is open");
                self.send(Endpoint::Compute(epoch), Endpoint::Host(tail), read);
            }
        }
        self.run_for_duration(20_000);
        let compared = self.coverage.event_count("page read and compared") - compared_before;
        assert!(2 * compared > page_count, "the tail serves only {compared} pages");
    }

    fn is_relied_on_for_pages(&self, host: usize) -> bool {
        let counts =
            |to: &Address| self.metadata.memberships[to.pg.get() as usize].counts_as_full_segment(to.segment);
        self.segments_on_host(host).iter().any(counts)
    }

    fn pages_received_by(&self, host: usize) -> u64 {
        self.host_states[host].host.counters().peer_images_received
    }

    /// Leaves out the hosts that are down, whose counters are those of the moment when they were killed.
    fn total_chunks_set_aside(&self) -> u64 {
        let running = self.host_states.iter().filter(|place| place.host.is_up());
        running.map(|place| place.host.counters().chunks_set_aside).sum()
    }

    fn expect_commits_for(&mut self, duration_us: u64) {
        let end_us = self.now_us + duration_us;
        self.expect_commits_until("time passes", |world| world.now_us >= end_us);
    }

    fn expect_commits_until(&mut self, failure: &str, is_done: impl Fn(&World) -> bool) {
        let deadline_us = self.now_us + 40 * LOG_DURATION_US;
        while !is_done(self) {
            let set_aside = self.host_states.iter().map(|place| place.host.counters().chunks_set_aside);
            assert!(
                self.now_us < deadline_us,
                "{failure}; chunks set aside: {:?}",
                Vec::from_iter(set_aside)
            );
            self.expect_commit(COMMIT_DEADLINE_US);
        }
    }
}
