//! Tests that a group that holds the oldest chunk does not keep the other groups from being coalesced.

use std::sync::Arc;

use redoubt_page::{
    Lsn, MembershipEpoch, Op, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader, VolumeEpoch,
};
use redoubt_protocol::{
    Address, Append, BatchBuilder, CreateSegment, Epochs, GroupMember, Membership, Message, NodeId,
    RequestId, SegmentId, TruncationHistory, VolumeId, WriteHistory, Zone,
};

use crate::log_recycling::LONG_ITEM_BYTES;
use crate::nodes::ShardHarness;

const HELD: Address = Address { pg: PgId::new(1), segment: SegmentId::new(101) };
const EPOCHS: Epochs = Epochs { volume: VolumeEpoch::new(2), membership: MembershipEpoch::new(1) };

fn create_held_group(nodes: &mut ShardHarness) {
    let members = (0..6).map(|node| GroupMember {
        segment: SegmentId::new(HELD.segment.get() + u64::from(node)),
        node: NodeId::new(node),
        zone: Zone::new((node % 3) as u8),
        join_lsn: Lsn::ZERO,
    });
    let membership = Membership::with_default_quorums(EPOCHS.membership, members.collect());
    nodes.send(Message::CreateSegment(Box::new(CreateSegment {
        to: HELD,
        request: RequestId::new(0),
        volume: VolumeId::new([3; 16]),
        segment_pages: 8,
        volume_epoch: EPOCHS.volume,
        history: Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
        membership: Arc::new(membership.expect("six equal members")),
    })));
    nodes.send(Message::WriteHistory(WriteHistory {
        to: HELD,
        request: RequestId::new(0),
        volume_epoch: EPOCHS.volume,
        history: Arc::new(TruncationHistory::new(EPOCHS.volume)),
    }));
}

/// Sends the held group its record with this LSN, and `vdl` as the VDL and read floor.
fn append_to_held_group(nodes: &mut ShardHarness, lsn: u64, vdl: u64) {
    let header = RecordHeader {
        lsn: Lsn::new(lsn),
        page_id: PageId::new(8),
        pg: HELD.pg,
        prev_pg_lsn: Lsn::new(lsn - 1),
        prev_page_lsn: Lsn::new(lsn - 1),
        prev_volume_lsn: Lsn::new(lsn - 1),
        flags: RecordFlags::CPL,
    };
    let mut ops = OpsBuf::new();
    ops.push(&Op::Initialise { kind: PageKind::new(7), special: &[] });
    let mut batch = BatchBuilder::default();
    batch.push(&header, ops.as_bytes());
    let vdl = Lsn::new(vdl);
    let append = Append { to: HELD, epochs: EPOCHS, vdl, pg_tail: vdl, read_floor: vdl, batch: batch.take() };
    nodes.send(Message::Append(append));
}

#[test]
fn other_groups_are_coalesced_while_one_has_a_gap() {
    for is_in_every_chunk in [false, true] {
        let mut nodes = ShardHarness::with_local_nodes(6, 1);
        create_held_group(&mut nodes);
        // The held group lacks its first record.
        let mut held_lsn = 1;
        for n in 0..3000 {
            if n == 0 || is_in_every_chunk && n % 100 == 0 {
                held_lsn += 1;
                append_to_held_group(&mut nodes, held_lsn, 0);
            }
            // Page 7 changes only in the held chunk.
            nodes.append_record(if n == 0 { 7 } else { n % 3 }, LONG_ITEM_BYTES, &[0], true);
            if n == 1500 {
                nodes.restart(0);
            }
        }
        let status = nodes.status(0);
        assert!(status.coalesced_lsn.get() > 2400, "{status:?}");
        let counters = nodes.counters();
        assert_eq!(counters.chunks_in_use > 10, is_in_every_chunk, "{counters:?}");
        [0, 1, 2, 7].into_iter().for_each(|page| nodes.check_page(0, page));
        append_to_held_group(&mut nodes, 1, held_lsn);
        (0..300).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
        assert!(nodes.counters().chunks_in_use <= 3, "{:?}", nodes.counters());
        nodes.restart(1);
        [0, 1, 2, 7].into_iter().for_each(|page| nodes.check_page(0, page));
    }
}
