//! Scripted scenarios in which a page transfer between segments stalls. The embedded cluster is idle, so neither gossip
//! nor new records restart the transfer.

use std::time::Duration;

use redoubt_page::{Lsn, PageId};
use redoubt_protocol::{Address, Epochs, GapFillSender, ImageRequest, Message};

use super::TARGET_GROUP;
use crate::party::Endpoint;
use crate::world::World;

/// The time that a lagging segment is allowed for catching up, by its host's clock. It covers the timeout of a page
/// transfer and one more attempt.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);

impl World {
    /// Stalls a page transfer and checks that the lagging segment still catches up. The simulation relays the first
    /// pages from a neighbouring segment to the lagging one, and then drops the requests for more.
    pub(super) fn stall_transfer(&mut self, source: GapFillSender) {
        // Stop the writer's workload.
        self.config.mtr_interval_us = 1_000_000_000;
        self.run_for_duration(100_000);
        let group = Vec::from_iter(self.segments_on_host(0).into_iter().filter(|to| to.pg == TARGET_GROUP));
        let (donor, lagging) = (group[0], group[1 + self.fault_rng.next_below(group.len() - 1)]);
        self.network.segment_cut_off_from_writer = Some(lagging.segment);
        // Retry, because the neighbours may fill the gap before the pages arrive.
        let last = (0..20).find_map(|_| self.begin_page_transfer(donor, lagging, source));
        let last = last.expect("no transfer begins");
        let deadline = self.host_states[0].host.clock() + CATCH_UP_TIMEOUT;
        while self.statuses[&lagging.segment].scl < last {
            assert!(
                self.host_states[0].host.clock() < deadline,
                "{lagging:?} still lags behind its neighbours"
            );
            self.run_for_duration(10_000);
        }
        self.network.segment_cut_off_from_writer = None;
    }

    /// Commits records that the `lagging` segment does not receive, and has `donor` offer that segment page images
    /// instead. Returns the LSN of the last record if the offer was accepted.
    fn begin_page_transfer(
        &mut self,
        donor: Address,
        lagging: Address,
        source: GapFillSender,
    ) -> Option<Lsn> {
        let (at, epoch) = (self.computes.len() - 1, self.writer_epoch().expect("the volume is open"));
        // Change more pages than fit in one message.
        let first = self.geometry.page_range_of_group(TARGET_GROUP).start;
        let pages = [0, 1, 2].map(|page| PageId::new(first + page));
        assert!(
            self.computes[at].append_mtr(&pages, 10, &mut self.ground_truth),
            "an idle writer has no room"
        );
        let last = Lsn::new(self.computes[at].writer.as_ref()?.next_lsn().get() - 1);
        self.send_writer_messages(epoch);
        let end_us = self.now_us + 1_000_000;
        while self.statuses[&donor.segment].persisted_vdl < last {
            assert!(self.now_us < end_us, "{donor:?} does not learn that {last} is durable");
            self.run_for_duration(1_000);
        }
        let status = self.statuses[&donor.segment];
        let ask = ImageRequest {
            to: donor,
            from: lagging.segment,
            epochs: Epochs { volume: status.volume_epoch, membership: status.membership_epoch },
            source,
            read_point: Lsn::ZERO,
            pg_tail: Lsn::ZERO,
            changed_after_lsn: Lsn::ZERO,
            first_page: pages[0],
        };
        let received = self.host_states[0].host.counters().peer_images_received;
        self.send(Endpoint::RecordChecker(0), Endpoint::Host(0), Message::ImageRequest(ask));
        self.run_for_duration(30_000);
        if self.host_states[0].host.counters().peer_images_received > received {
            return Some(last);
        }
        // Let the donor's pin expire. Moving it wakes the background loop, which would fill the next gap too.
        self.run_for_duration(CATCH_UP_TIMEOUT.as_secs() * 1_000_000);
        None
    }
}
