//! Tests when a writer moves a segment, and to which node.

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::PgId;

use super::writer_tables::{connect, status, writer_start};
use super::{member, six_members};
use crate::ids::{NodeId, RequestId, VolumeId};
use crate::membership::*;
use crate::message::{Message, Status};
use crate::replacement::NewSegmentParams;
use crate::writer::WriterCore;

const PG: PgId = PgId::new(0);
const REPLACE_AFTER_MS: u64 = 60_000;

/// A test cluster with one group on nodes 1 to 6. Nodes 7 and 10 are in node 1's zone. New segments never catch up.
struct Cluster {
    writer: WriterCore,
    core: MembershipCore,
    requests: Vec<LayoutRequest>,
}

impl Cluster {
    fn new(active: &[u64], spares: &[u64]) -> Self {
        let mut start = writer_start();
        start.groups.truncate(1);
        let mut writer = WriterCore::open(start);
        (1..=6).for_each(|segment| connect(&mut writer, segment, 9));
        let new = NewSegmentParams {
            volume: VolumeId::new([1; 16]),
            segment_pages: 100,
            request: RequestId::new(1),
        };
        let mut cluster = Self {
            core: MembershipCore::new(writer.volume_epoch(), new, 10_000),
            writer,
            requests: Vec::new(),
        };
        cluster.set_pool(active, spares);
        cluster
    }

    fn set_pool(&mut self, active: &[u64], spares: &[u64]) {
        let [active_nodes, spares] = [active, spares]
            .map(|ids| ids.iter().map(|id| member(*id, 0)).map(|m| (m.node, m.zone)).collect());
        self.core.set_node_pool(Some(NodePool {
            active_nodes,
            spares,
            replace_after_ms: Some(REPLACE_AFTER_MS),
        }));
    }

    fn respond(&mut self, request: LayoutRequest) {
        self.requests.push(request.clone());
        self.core.on_response(match request {
            LayoutRequest::AllocateSegmentIds { count, min_id } => {
                LayoutResponse::SegmentIds(min_id..min_id + count)
            }
            LayoutRequest::ReadGroup(_) => LayoutResponse::Group(1, six_members(1)),
            LayoutRequest::ReadEpoch => LayoutResponse::Epoch(self.writer.volume_epoch()),
            _ => LayoutResponse::Written,
        });
    }

    /// Ticks until nothing more happens, and returns the group's nodes.
    fn tick_and_list_nodes(&mut self, now_ms: u64, away: &[u16]) -> Vec<u16> {
        let newest = |writer: &WriterCore| Arc::clone(writer.newest_membership(PG).expect("a group"));
        for _ in 0..20 {
            self.core.update_reachability(now_ms, away.iter().copied().map(NodeId::new));
            self.core.advance_membership_changes(&mut self.writer);
            while let Some(request) = self.core.poll_request() {
                self.respond(request);
            }
            while let Some(output) = self.core.poll_output() {
                if let MembershipOutput::CreateSegment(_, create) = output {
                    self.core.on_message(&Message::Status(Status { from: create.to, ..status(1, 0, 3, 1) }));
                }
            }
            let epoch = newest(&self.writer).epoch().get();
            for node in (1..=6).filter(|node| !away.contains(node)) {
                _ = self.writer.on_message(&Message::Status(status(node.into(), 9, 3, epoch)));
            }
        }
        newest(&self.writer).members().iter().map(|member| member.node.get()).collect()
    }
}

#[test]
fn a_tails_offer_relieves_a_full_segment_that_has_lagged_or_been_damaged_for_a_while() {
    for (scl, is_undamaged, is_relieved) in [(9, true, false), (5, true, true), (9, false, true)] {
        let mut start = writer_start();
        start.groups.truncate(1);
        let equals = six_members(1);
        let with_tails = crate::Membership::with_tail_segments(equals.epoch(), equals.members().to_vec());
        start.groups[0].membership = Arc::new(with_tails.expect("they overlap"));
        let Cluster { mut core, .. } = Cluster::new(&[1, 2, 3, 4, 5, 6], &[]);
        let mut writer = WriterCore::open(start);
        (1..=6).for_each(|segment| connect(&mut writer, segment, if segment == 1 { scl } else { 9 }));
        core.on_message(&Message::Status(Status { is_undamaged, ..status(1, scl, 3, 1) }));
        let begins_substitution = |now_ms| {
            core.on_message(&Message::Status(Status {
                request: SUBSTITUTION_OFFER_ID,
                ..status(4, 9, 3, 1)
            }));
            core.update_reachability(now_ms, core::iter::empty());
            core.advance_membership_changes(&mut writer);
            core::iter::from_fn(|| core.poll_output()).any(|output| {
                matches!(output, MembershipOutput::SubstitutionStarted(_, old, _) if old == member(1, 0))
            })
        };
        assert_eq!([0, 9_000, 10_000].map(begins_substitution), [false, false, is_relieved]);
    }
}

#[test]
fn a_refill_outlasts_a_restart_of_its_node() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5, 6], &[]);
    let (from, request) = (status(1, 0, 3, 1).from, RequestId::new(0));
    let reason = crate::RejectReason::UnknownSegment;
    cluster.core.on_message(&Message::Rejected(crate::Rejected { from, request, reason }));
    assert_eq!(cluster.tick_and_list_nodes(0, &[]), [1, 2, 3, 4, 5, 6, 1]);
    cluster.tick_and_list_nodes(0, &[1]);
    assert_eq!(cluster.tick_and_list_nodes(REPLACE_AFTER_MS - 1, &[1]), [1, 2, 3, 4, 5, 6, 1]);
    assert_eq!(cluster.tick_and_list_nodes(REPLACE_AFTER_MS, &[1]), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn the_newest_spare_is_chosen() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5, 6], &[7, 10]);
    assert_eq!(cluster.tick_and_list_nodes(0, &[1]), [1, 2, 3, 4, 5, 6]);
    assert_eq!(cluster.tick_and_list_nodes(REPLACE_AFTER_MS, &[1]), [1, 2, 3, 4, 5, 6, 10]);
}

#[test]
fn a_node_that_returns_keeps_its_segment() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5, 6], &[7]);
    cluster.tick_and_list_nodes(0, &[1]);
    assert_eq!(cluster.tick_and_list_nodes(REPLACE_AFTER_MS, &[1]), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(cluster.tick_and_list_nodes(REPLACE_AFTER_MS + 100, &[]), [1, 2, 3, 4, 5, 6]);
    assert!(cluster.requests.contains(&LayoutRequest::DeactivateNode(NodeId::new(7))));
}

#[test]
fn concurrent_segment_replacements_for_an_absent_node_are_limited() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5, 6], &[7]);
    (1..40).for_each(|_| _ = cluster.writer.add_group(six_members(1)));
    cluster.tick_and_list_nodes(0, &[1]);
    cluster.tick_and_list_nodes(REPLACE_AFTER_MS, &[1]);
    assert_eq!((0..40).filter_map(|pg| cluster.core.change_status(PgId::new(pg))).count(), 16);
}

#[test]
fn time_while_the_writer_is_partitioned_does_not_count_toward_replacing_a_node() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5, 6], &[7]);
    cluster.tick_and_list_nodes(0, &[1, 2, 3, 4, 5, 6, 7]);
    cluster.tick_and_list_nodes(REPLACE_AFTER_MS, &[1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(cluster.tick_and_list_nodes(REPLACE_AFTER_MS + 100, &[1]), [1, 2, 3, 4, 5, 6]);
    assert_eq!(cluster.tick_and_list_nodes(2 * REPLACE_AFTER_MS, &[1]), [1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn draining_the_destination_node_reverts_a_segment_move() {
    let mut cluster = Cluster::new(&[2, 3, 4, 5, 6, 7], &[]);
    assert_eq!(cluster.tick_and_list_nodes(0, &[]), [1, 2, 3, 4, 5, 6, 7]);
    cluster.set_pool(&[1, 2, 3, 4, 5, 6], &[]);
    assert_eq!(cluster.tick_and_list_nodes(100, &[]), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn a_move_is_reverted_or_postponed_while_two_other_nodes_are_down() {
    let (original, moving) = (&[1, 2, 3, 4, 5, 6][..], &[1, 2, 3, 4, 5, 6, 7][..]);
    let mut cluster = Cluster::new(&[2, 3, 4, 5, 6, 7], &[]);
    for (now_ms, away, nodes) in [
        (0, &[3, 6][..], original),
        (1000, &[3], moving),
        // A short absence costs no copy.
        (2000, &[3, 6], moving),
        (2400, &[3], moving),
        (2600, &[3, 6], moving),
        (3100, &[3, 6], original),
        (9100, &[], original),
        (43_000, &[], original),
        (43_100, &[], moving),
    ] {
        assert_eq!(cluster.tick_and_list_nodes(now_ms, away), nodes, "at {now_ms}");
    }
}

#[test]
fn a_move_waits_while_commits_depend_on_the_leaving_segment() {
    // Node 1 is drained, or has two segments more than node 7.
    for (active, group_count) in [(&[2, 3, 4, 5, 6, 7][..], 1), (&[1, 2, 3, 4, 5, 6, 7], 2)] {
        let mut cluster = Cluster::new(active, &[]);
        let mut start = writer_start();
        start.groups = alloc::vec![start.groups[0].clone(); group_count];
        cluster.writer = WriterCore::open(start);
        (1..=6).for_each(|segment| connect(&mut cluster.writer, segment, if segment < 5 { 9 } else { 5 }));
        for is_lagging in [true, false] {
            for _ in 0..20 {
                cluster.core.advance_membership_changes(&mut cluster.writer);
                while let Some(request) = cluster.core.poll_request() {
                    cluster.respond(request);
                }
            }
            assert_eq!(cluster.core.change_status(PG).is_none(), is_lagging, "{active:?}");
            connect(&mut cluster.writer, 5, 9);
        }
    }
}
