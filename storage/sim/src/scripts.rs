//! Scripted scenarios that random faults produce too rarely. The rest of a run is as usual: invariants are checked
//! throughout, and at the end all faults stop and the cluster must converge.

mod damage;
mod long_copies;
mod losses;
mod stalls;

use redoubt_page::{PgId, VolumeEpoch};
use redoubt_protocol::GapFillSender;

use crate::party::Endpoint;
use crate::world::World;

/// A scripted fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// Two nodes lag, and a third loses its disk and returns with empty replacement segments. For one protection group,
    /// the next recovery can reach only these three nodes. Then the replacement segments catch up from their peers,
    /// while both sending and receiving hosts are killed.
    NodeWipedWhileTwoLag,
    /// The six nodes of a protection group are partitioned: a writer reaches three of them, and the next recovery
    /// reaches the other three.
    ThreeVsThreeNetworkSplit,
    /// A writer's quorum in one protection group depends on a node with a slow disk. The next recovery seals that node
    /// while it is still flushing records, and also seals two nodes that have none of those records. The writer is not
    /// notified.
    SealedWhileDiskIsSlow,
    /// Two nodes stop receiving a protection group's records, a third pauses, and a fourth loses its disk. The third
    /// resumes once a new segment has begun to replace the lost one. The next recovery reaches that new segment and the
    /// two lagging nodes.
    SegmentReplacedWhileNodePaused,
    /// Two of the three full segments are down while logs wrap around and writers change. Then the third loses its
    /// disk.
    FullSegmentsDown,
    /// A writer sends its batches only to the fastest write quorum of segments, peers cannot gossip, and one node after
    /// another becomes unresponsive.
    FastestSegmentsUnresponsive,
    /// Another process takes a new volume epoch while the writer is creating a replacement segment, and no segment
    /// learns of that epoch.
    DeposedWhileReplacing,
    /// All nodes of a zone and one more node lose their disks, perhaps during a segment replacement. Meanwhile two of
    /// the surviving nodes lag, and the writer changes.
    ZonePlusOneLost,
    /// Three nodes are treated as lost, and a repair replaces their segments. The metadata store is then rolled back to
    /// before the repair. The three nodes return, possibly together with the old writer.
    ThreeAbandonedNodesReturn,
    /// Four nodes are abandoned and then return.
    FourAbandonedNodesReturn,
    /// Up to three nodes stay down and spares replace them. Then the original nodes return, and segments are rebalanced
    /// onto them.
    SpareNodesReplaceFailed,
    /// Links and disks are a hundred times slower. A recovery must copy records to two nodes that were down, and then a
    /// disk is lost.
    SlowLinksAndDisks,
    /// Two nodes are down while the other nodes' logs wrap around, and most pages stay unchanged. Peers or a recovery
    /// must then send the two nodes the changed pages.
    NodesDownWhileLogsWrap,
    /// In an idle embedded cluster, one segment lags. Its request for the next pages from a neighbouring segment is
    /// lost.
    EmbeddedPageRequestLost,
    /// In an idle embedded cluster, one segment lags. A recovering process relays a neighbouring segment's pages to it,
    /// and dies during the transfer.
    PageDonorDiesInEmbeddedCluster,
    /// One bit changes in the page store of every node.
    WrongBitOnEveryNode,
    /// Two full segments and a tail segment lose their disks, and one bit changes in a leaf of the last full segment.
    WrongBitInLastCopy,
    /// Two or three nodes lose their page files, and keep their logs.
    PageFilesLost,
    /// A full segment, alone or with its zone, is away for five times as long as the logs last.
    LongAbsence,
    /// An emptied node is refilled over links so slow that the logs wrap around several times. It and a donor are
    /// killed meanwhile.
    SlowRefill,
    /// A tail fetches all pages while a full segment is away, and one bit changes in a leaf that lists some of them.
    WrongBitInSubstitute,
    /// One or two full segments are away until tails have substituted for them, and then return.
    Substitution,
    /// A full segment is replaced while it is away and the others have lost pages. It then returns.
    LastCopyLeaves,
    /// The same, but the returning host is to get a new segment of each group at once.
    LastCopyIsDisplaced,
    /// A host loses every copy of its state, so that it refuses to start. No spare replaces it.
    HostLostForGood,
    /// Two hosts lose their slots. They must serve again, and are then needed for the write quorum.
    SlotsLost,
    /// Three hosts restart with corrupt logs, and get the lost records from their peers. The next recovery needs them.
    LogsCorrupt,
    /// A full segment answers its peers, but gets no records or pages until a tail has substituted for it.
    FullSegmentLags,
    /// Two hosts go down just before or during the move of a running host's segments, whose copy cannot end.
    OutageDuringMove,
}

impl Script {
    /// All scripts.
    pub const ALL: &'static [Script] = &[
        Script::NodeWipedWhileTwoLag,
        Script::ThreeVsThreeNetworkSplit,
        Script::SealedWhileDiskIsSlow,
        Script::SegmentReplacedWhileNodePaused,
        Script::FullSegmentsDown,
        Script::FastestSegmentsUnresponsive,
        Script::DeposedWhileReplacing,
        Script::ZonePlusOneLost,
        Script::ThreeAbandonedNodesReturn,
        Script::FourAbandonedNodesReturn,
        Script::SpareNodesReplaceFailed,
        Script::SlowLinksAndDisks,
        Script::NodesDownWhileLogsWrap,
        Script::EmbeddedPageRequestLost,
        Script::PageDonorDiesInEmbeddedCluster,
        Script::WrongBitOnEveryNode,
        Script::WrongBitInLastCopy,
        Script::PageFilesLost,
        Script::LongAbsence,
        Script::SlowRefill,
        Script::WrongBitInSubstitute,
        Script::Substitution,
        Script::LastCopyLeaves,
        Script::LastCopyIsDisplaced,
        Script::HostLostForGood,
        Script::SlotsLost,
        Script::LogsCorrupt,
        Script::FullSegmentLags,
        Script::OutageDuringMove,
    ];

    /// The scripts that damage page stores.
    pub const DAMAGE_SCRIPTS: [Script; 3] =
        [Script::WrongBitOnEveryNode, Script::WrongBitInLastCopy, Script::PageFilesLost];

    /// The scripts in which all nodes share one log.
    pub const EMBEDDED_SCRIPTS: [Script; 2] =
        [Script::EmbeddedPageRequestLost, Script::PageDonorDiesInEmbeddedCluster];

    /// The scripted scenarios that use twelve hosts, six of which are spares. For two thirds of the random seeds, their
    /// volume has tail (log-only) segments.
    pub const SCRIPTS_WITH_SPARES: [Script; 7] = [
        Script::OutageDuringMove,
        Script::LastCopyLeaves,
        Script::LastCopyIsDisplaced,
        Script::ZonePlusOneLost,
        Script::ThreeAbandonedNodesReturn,
        Script::FourAbandonedNodesReturn,
        Script::SpareNodesReplaceFailed,
    ];

    /// Returns the script's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Script::NodeWipedWhileTwoLag => "wiped-while-two-lag",
            Script::ThreeVsThreeNetworkSplit => "three-and-three",
            Script::SealedWhileDiskIsSlow => "sealed-while-slow",
            Script::SegmentReplacedWhileNodePaused => "replaced-while-one-pauses",
            Script::FullSegmentsDown => "full-segments-away",
            Script::FastestSegmentsUnresponsive => "leaders-fall-silent",
            Script::DeposedWhileReplacing => "deposed-while-replacing",
            Script::ZonePlusOneLost => "zone-plus-one-lost",
            Script::ThreeAbandonedNodesReturn => "given-up-come-back",
            Script::FourAbandonedNodesReturn => "too-many-given-up",
            Script::SpareNodesReplaceFailed => "spares-take-over",
            Script::SlowLinksAndDisks => "slow-links-and-disks",
            Script::NodesDownWhileLogsWrap => "away-for-a-round",
            Script::EmbeddedPageRequestLost => "embedded-request-lost",
            Script::PageDonorDiesInEmbeddedCluster => "embedded-donor-gone",
            Script::WrongBitOnEveryNode => "wrong-bit-on-every-node",
            Script::WrongBitInLastCopy => "wrong-bit-in-last-copy",
            Script::PageFilesLost => "page-files-lost",
            Script::HostLostForGood => "host-lost-for-good",
            Script::LongAbsence => "long-absence",
            Script::SlowRefill => "slow-refill",
            Script::WrongBitInSubstitute => "wrong-bit-in-substitute",
            Script::Substitution => "substitution",
            Script::LastCopyLeaves => "last-copy-leaves",
            Script::LastCopyIsDisplaced => "last-copy-displaced",
            Script::SlotsLost => "slots-lost",
            Script::LogsCorrupt => "logs-corrupt",
            Script::FullSegmentLags => "full-segment-lags",
            Script::OutageDuringMove => "outage-during-move",
        }
    }
}

/// The protection group that the scripts partition.
const TARGET_GROUP: PgId = PgId::new(1);
/// The hosts that have all acknowledged records.
const UP_TO_DATE_HOSTS: [usize; 3] = [0, 1, 2];
/// The hosts that lag or receive fewer records.
const LAGGING_HOSTS: [usize; 2] = [3, 4];
/// The host that loses its disk.
const WIPED_HOST: usize = 5;

impl World {
    /// Runs a script.
    pub(crate) fn run_script(&mut self, script: Script) {
        if script == Script::FastestSegmentsUnresponsive {
            // Only the writer can bring a lagging segment up to date, so it must retain all records.
            self.config.slow_segment_buffer_bytes = u64::MAX;
        }
        self.run_until(100_000);
        while self.writer_epoch().is_none() && self.now_us < 100_000 * self.fault_plan.slowdown_factor {
            self.run_for_duration(100_000);
        }
        assert!(self.writer_epoch().is_some(), "nothing is wrong, and the volume does not open");
        match script {
            Script::NodeWipedWhileTwoLag => self.wipe_node_while_two_lag(),
            Script::ThreeVsThreeNetworkSplit => self.partition_hosts_into_halves(),
            Script::SealedWhileDiskIsSlow => self.seal_while_disk_is_slow(),
            Script::SegmentReplacedWhileNodePaused => self.replace_segment_while_node_pauses(),
            Script::FullSegmentsDown => self.run_full_segments_down_script(),
            Script::FastestSegmentsUnresponsive => self.make_fastest_segments_unresponsive(),
            Script::DeposedWhileReplacing => self.depose_writer_during_replacement(),
            Script::ZonePlusOneLost => self.lose_zone_plus_one_node(),
            Script::ThreeAbandonedNodesReturn => self.run_three_abandoned_nodes_return_script(),
            Script::FourAbandonedNodesReturn => self.run_four_abandoned_nodes_return_script(),
            Script::SpareNodesReplaceFailed => self.run_spare_takeover_script(),
            Script::SlowLinksAndDisks => self.run_slow_links_and_disks_script(),
            Script::NodesDownWhileLogsWrap => self.kill_hosts_while_logs_wrap(),
            Script::EmbeddedPageRequestLost => self.stall_transfer(GapFillSender::Peer),
            Script::PageDonorDiesInEmbeddedCluster => self.stall_transfer(GapFillSender::Recovery),
            Script::WrongBitOnEveryNode => self.flip_a_bit_on_every_host(),
            Script::WrongBitInLastCopy => self.flip_a_bit_in_the_last_copy(),
            Script::PageFilesLost => self.lose_page_files(),
            Script::LongAbsence => self.run_long_absence_script(),
            Script::SlowRefill => self.run_slow_refill_script(),
            Script::WrongBitInSubstitute => self.run_damaged_substitute_script(),
            Script::Substitution => self.run_substitution_script(),
            Script::LastCopyLeaves => self.replace_last_copy(),
            Script::LastCopyIsDisplaced => self.displace_last_copy(),
            Script::SlotsLost => self.lose_slots(),
            Script::LogsCorrupt => self.corrupt_logs(),
            Script::FullSegmentLags => self.run_lagging_full_segment_script(),
            Script::OutageDuringMove => self.kill_two_hosts_during_move(),
            Script::HostLostForGood => self.lose_host_for_good(),
        }
    }

    fn run_for_duration(&mut self, for_us: u64) {
        self.run_until(self.now_us + for_us);
    }

    /// Returns the epoch of the newest writer, if it has opened the volume.
    fn writer_epoch(&self) -> Option<VolumeEpoch> {
        let newest = self.computes.last().filter(|c| c.is_alive && c.writer.is_some());
        newest.map(|compute| compute.epoch)
    }

    /// Blocks messages between `hosts` and `others` for the protection group that the script targets.
    fn block_target_group_messages(&mut self, id: u64, hosts: &[usize], others: &[Endpoint]) {
        for host in hosts {
            let apart = others.iter().filter(|other| **other != Endpoint::Host(*host));
            apart.for_each(|other| {
                self.network.block_messages_between(id, Endpoint::Host(*host), *other, Some(TARGET_GROUP))
            });
        }
    }

    fn wipe_node_while_two_lag(&mut self) {
        let writer = Endpoint::Compute(self.writer_epoch().expect("it was looked at"));
        let all: Vec<Endpoint> = (0..self.host_states.len()).map(Endpoint::Host).collect();
        let lag = self.network.new_block_rule_id();
        self.block_target_group_messages(lag, &LAGGING_HOSTS, &all);
        self.block_target_group_messages(lag, &LAGGING_HOSTS, &[writer]);
        self.run_for_duration(150_000);
        let empty = self.network.new_block_rule_id();
        self.block_target_group_messages(empty, &[WIPED_HOST], &all);
        self.wipe_disk_if_tolerable(WIPED_HOST);
        let is_named =
            |world: &World| world.metadata.memberships.iter().all(|m| m.quorum_alternatives().len() > 1);
        for _ in 0..100 {
            if is_named(self) {
                break;
            }
            self.run_for_duration(10_000);
        }
        assert!(is_named(self), "the lost segments are not replaced");
        // The next recovery can reach the up-to-date hosts only in the other groups.
        let next = Endpoint::Compute(self.metadata.epoch.next());
        let hidden = self.network.new_block_rule_id();
        self.block_target_group_messages(hidden, &UP_TO_DATE_HOSTS, &[next]);
        self.start_compute();
        self.run_for_duration(200_000);
        [lag, empty, hidden].into_iter().for_each(|id| self.network.unblock(id));
        for _ in 0..6 {
            let delay_us = self.fault_rng.next_between(3_000, 60_000);
            self.run_for_duration(delay_us);
            let host = [WIPED_HOST, WIPED_HOST, UP_TO_DATE_HOSTS[0], UP_TO_DATE_HOSTS[1]]
                [self.fault_rng.next_below(4)];
            self.kill_host_temporarily(host, 5_000, "host killed");
        }
        self.run_for_duration(100_000);
    }

    fn seal_while_disk_is_slow(&mut self) {
        let writer = Endpoint::Compute(self.writer_epoch().expect("it was looked at"));
        let [slow, without @ ..] = UP_TO_DATE_HOSTS;
        let all: Vec<Endpoint> = (0..self.host_states.len()).map(Endpoint::Host).collect();
        let apart = self.network.new_block_rule_id();
        self.block_target_group_messages(apart, &without, &all);
        self.block_target_group_messages(apart, &without, &[writer]);
        self.host_states[slow].flush_slowdown_factor = self.fault_rng.next_between(50, 300);
        self.run_for_duration(200_000);
        // From now on, the writer sends nothing and receives only the responses for the target group, such as the slow
        // host's.
        for host in &all {
            self.network.block_one_way(apart, writer, *host, None);
            for pg in (0..self.config.group_count).map(PgId::new).filter(|pg| *pg != TARGET_GROUP) {
                self.network.block_one_way(apart, *host, writer, Some(pg));
            }
        }
        let next = Endpoint::Compute(self.metadata.epoch.next());
        let hidden = self.network.new_block_rule_id();
        self.block_target_group_messages(hidden, &LAGGING_HOSTS, &[next]);
        self.block_target_group_messages(hidden, &[WIPED_HOST], &[next]);
        self.start_compute();
        self.run_for_duration(400_000);
        self.host_states[slow].flush_slowdown_factor = 1;
        self.network.unblock(hidden);
        self.run_for_duration(200_000);
        self.network.unblock(apart);
    }

    fn replace_segment_while_node_pauses(&mut self) {
        let writer = Endpoint::Compute(self.writer_epoch().expect("it was looked at"));
        let [.., paused] = UP_TO_DATE_HOSTS;
        let ahead: Vec<Endpoint> = UP_TO_DATE_HOSTS.into_iter().map(Endpoint::Host).chain([writer]).collect();
        let thin = self.network.new_block_rule_id();
        for host in LAGGING_HOSTS {
            ahead.iter().for_each(|other| {
                self.network.block_records_and_pages(thin, Endpoint::Host(host), *other, TARGET_GROUP)
            });
            self.network.block_records_and_pages(
                thin,
                Endpoint::Host(host),
                Endpoint::Host(WIPED_HOST),
                TARGET_GROUP,
            );
        }
        self.host_states[paused].is_paused = true;
        self.run_for_duration(20_000);
        self.wipe_disk_if_tolerable(WIPED_HOST);
        self.network.unblock(thin);
        for host in LAGGING_HOSTS.into_iter().chain([WIPED_HOST]) {
            ahead.iter().for_each(|other| {
                self.network.block_records_and_pages(thin, Endpoint::Host(host), *other, TARGET_GROUP)
            });
        }
        let has_begun = |world: &World| {
            world
                .computes
                .last()
                .is_some_and(|compute| compute.membership_core.change_status(TARGET_GROUP).is_some())
        };
        for _ in 0..500 {
            if has_begun(self) {
                break;
            }
            self.run_for_duration(1_000);
        }
        assert!(has_begun(self), "the lost segment is not replaced");
        self.host_states[paused].is_paused = false;
        self.run_host(paused);
        // The VDL is stalled. The other groups must not fill the small logs, or the recovery would have no space for
        // its copies.
        self.run_for_duration(300_000);
        let next = Endpoint::Compute(self.metadata.epoch.next());
        let hidden = self.network.new_block_rule_id();
        self.block_target_group_messages(hidden, &UP_TO_DATE_HOSTS, &[next]);
        self.start_compute();
        self.run_for_duration(200_000);
        [thin, hidden].into_iter().for_each(|id| self.network.unblock(id));
        self.run_for_duration(100_000);
    }

    /// Runs the simulation until some newly appended record is acknowledged. Records appended before this call do not
    /// count. Panics if that takes longer than `within_us`.
    fn expect_commit(&mut self, within_us: u64) {
        let (end_us, mut next) = (self.now_us + within_us, None);
        loop {
            let writer = self.computes.last().and_then(|compute| compute.writer.as_ref());
            if writer.is_some_and(|writer| writer.vdl() >= *next.get_or_insert(writer.next_lsn())) {
                return;
            }
            assert!(self.now_us < end_us, "four nodes are there, and commits wait");
            self.run_for_duration(5_000);
        }
    }

    fn run_full_segments_down_script(&mut self) {
        let [away @ .., last] = UP_TO_DATE_HOSTS;
        self.run_for_duration(150_000);
        away.into_iter().for_each(|host| self.kill_host(host));
        for _ in 0..4 {
            let delay_us = self.fault_rng.next_between(50_000, 250_000);
            self.run_for_duration(delay_us);
            match self.fault_rng.next_below(6) {
                0..3 => self.start_compute(),
                tail => self.kill_host_temporarily(tail, 5_000, "host killed"),
            }
            self.expect_commit(3_000_000);
        }
        self.wipe_disk_if_tolerable(last);
    }

    fn kill_hosts_while_logs_wrap(&mut self) {
        let [away @ .., _] = UP_TO_DATE_HOSTS;
        for host in away {
            let delay_us = self.fault_rng.next_between(50_000, 300_000);
            self.run_for_duration(delay_us);
            self.kill_host(host);
        }
        self.run_for_duration(800_000);
        if self.fault_rng.chance_permille(500) {
            self.computes.iter_mut().for_each(|compute| compute.is_alive = false);
            LAGGING_HOSTS.into_iter().for_each(|host| self.kill_host(host));
            self.start_compute();
        }
        away.into_iter().for_each(|host| self.start_host(host));
        let delay_us = self.fault_rng.next_between(5_000, 100_000);
        self.run_for_duration(delay_us);
        self.kill_host_temporarily(away[0], 5_000, "host killed");
        self.expect_commit(3_000_000);
        self.run_for_duration(200_000);
    }

    fn run_slow_links_and_disks_script(&mut self) {
        const DEADLINE_US: u64 = 60_000_000;
        self.config.mtr_interval_us *= 4;
        self.expect_commit(DEADLINE_US);
        LAGGING_HOSTS.into_iter().for_each(|host| self.kill_host(host));
        for _ in 0..self.fault_rng.next_between(2, 12) {
            self.expect_commit(DEADLINE_US);
        }
        self.computes.iter_mut().for_each(|compute| compute.is_alive = false);
        let [lost @ .., _] = UP_TO_DATE_HOSTS;
        lost.into_iter().for_each(|host| self.kill_host(host));
        LAGGING_HOSTS.into_iter().for_each(|host| self.start_host(host));
        self.start_compute();
        self.expect_commit(DEADLINE_US);
        self.wipe_disk_if_tolerable(WIPED_HOST);
        // Slow down the workload, because the final check waits for a time without pending reads.
        self.config.mtr_interval_us = 200_000;
    }

    fn make_fastest_segments_unresponsive(&mut self) {
        self.computes.iter_mut().for_each(|compute| compute.sends_to_quorum_first = true);
        let hosts: Vec<usize> = (0..self.host_states.len()).collect();
        let apart = self.network.new_block_rule_id();
        self.block_target_group_messages(
            apart,
            &hosts,
            &Vec::from_iter(hosts.iter().copied().map(Endpoint::Host)),
        );
        for host in hosts {
            self.host_states[host].is_paused = true;
            self.expect_commit(200_000);
            self.host_states[host].is_paused = false;
            self.run_host(host);
            self.run_for_duration(20_000);
        }
    }

    fn partition_hosts_into_halves(&mut self) {
        let writer = Endpoint::Compute(self.writer_epoch().expect("it was looked at"));
        let far: Vec<usize> = LAGGING_HOSTS.into_iter().chain([WIPED_HOST]).collect();
        let others: Vec<Endpoint> = far.iter().copied().map(Endpoint::Host).collect();
        let apart = self.network.new_block_rule_id();
        self.block_target_group_messages(apart, &UP_TO_DATE_HOSTS, &others);
        self.block_target_group_messages(apart, &UP_TO_DATE_HOSTS, &[writer]);
        self.run_for_duration(100_000);
        let next = Endpoint::Compute(self.metadata.epoch.next());
        self.block_target_group_messages(apart, &far, &[next]);
        self.start_compute();
        self.run_for_duration(200_000);
        self.network.unblock(apart);
        self.run_for_duration(100_000);
    }
}
