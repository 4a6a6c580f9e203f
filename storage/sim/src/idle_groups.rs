//! Checks idle protection groups. After the faults stop, all groups but the first become idle. They must learn that
//! their records are durable even though messages that carry only the VDL and read floor are lost. After that they must
//! receive nothing from a writer that keeps committing.

use redoubt_page::{PageId, PgId};

use crate::party::Endpoint;
use crate::world::World;

/// A time that is long enough for the read floor to reach the VDL, and for the segments to confirm the new floor.
const READ_FLOOR_SETTLE_US: u64 = 1_000_000;

impl World {
    pub(crate) fn check_idle_groups(&mut self) {
        let at = self.computes.len() - 1;
        let epoch = self.computes[at].epoch;
        self.config.retained_read_points = 1;
        self.network.drops_recordless_appends = true;
        self.append_to_every_group();
        self.run_until(self.now_us + READ_FLOOR_SETTLE_US);
        self.network.drops_recordless_appends = false;
        self.run_until(self.now_us + READ_FLOOR_SETTLE_US);
        let mut idle = self.undamaged_members();
        idle.retain(|member| member.pg > PgId::new(0));
        for status in idle.iter().map(|member| self.statuses[&member.segment]) {
            assert!(
                status.persisted_vdl.min(status.read_floor) >= status.scl,
                "an idle segment cannot free its log: {status:?}"
            );
        }
        self.network.traffic_log = Some(Vec::new());
        for _ in 0..20 {
            assert!(
                self.computes[at].append_mtr(&[PageId::new(0)], 10, &mut self.ground_truth),
                "there is room"
            );
            self.send_writer_messages(epoch);
            self.run_until(self.now_us + 10_000);
        }
        for (from, to) in self.network.traffic_log.take().unwrap_or_default() {
            assert!(
                from != Endpoint::Compute(epoch) || !idle.contains(&to),
                "an idle segment is sent messages: {to:?}"
            );
        }
    }
}
