//! Tests of the reads of a volume with one group, whose segments are mocks.

use std::sync::mpsc::channel;
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_page::{MembershipEpoch, Op, OpsBuf, Page, PageId, VolumeEpoch};
use redoubt_protocol::{
    Address, AppendAck, GroupMember, InitialGroupState, MIN_UNACKED_LIMIT_BYTES, Membership, Message, NodeId,
    PageReply, ReadPage, RequestId, SegmentId, Status, TruncationHistory, VolumeGeometry, VolumeId,
    WriterCore, WriterStart, Zone,
};

use super::*;
use crate::core::VolumeCore;
use crate::membership::MembershipDriver;
use crate::metadata::{MemoryMetadata, VolumeRecord};
use crate::reads::PageSource;
use crate::{PendingRecord, Transport, Volume};

const EPOCH: VolumeEpoch = VolumeEpoch::new(1);
const PAGE: PageId = PageId::new(0);

/// Serves every read at once with an empty page. Segment `n` is on node `n`.
#[derive(Default)]
struct MockSegments {
    core: std::sync::OnceLock<std::sync::Weak<VolumeCore>>,
    reads: Mutex<Vec<ReadPage>>,
}

impl Transport for MockSegments {
    fn send(&self, _: NodeId, message: Message) {
        let Message::ReadPage(read) = message else { return };
        self.reads.lock().push(read);
        let mut image = Page::never_written(read.page);
        image.set_checksum(read.page);
        let reply = PageReply { from: read.to, request: read.request, image: image.bytes().to_vec().into() };
        let core = self.core.get().and_then(std::sync::Weak::upgrade).expect("the volume is open");
        core.handle_messages(&mut vec![Message::PageReply(reply)]);
    }

    fn notify_outgoing(&self) {}
}

fn address(node: u16) -> Address {
    Address { pg: PgId::new(0), segment: SegmentId::new(node.into()) }
}

fn status(node: u16) -> Message {
    Message::Status(Status {
        from: address(node),
        request: RequestId::new(0),
        volume_epoch: EPOCH,
        history_epoch: EPOCH,
        membership_epoch: MembershipEpoch::new(1),
        scl: Lsn::ZERO,
        highest_received_lsn: Lsn::ZERO,
        persisted_vdl: Lsn::ZERO,
        coalesced_lsn: Lsn::ZERO,
        read_floor: Lsn::ZERO,
        has_caught_up_once: true,
        is_undamaged: true,
    })
}

/// An empty volume whose six segments have reported their status.
fn open_volume() -> (Volume, Arc<MockSegments>) {
    let members = (1..=6).map(|node| GroupMember {
        segment: address(node).segment,
        node: NodeId::new(node),
        zone: Zone::new(node as u8 % 3),
        join_lsn: Lsn::ZERO,
    });
    let membership = Membership::with_default_quorums(MembershipEpoch::new(1), members.collect());
    let record = VolumeRecord {
        volume: VolumeId::new([7; 16]),
        segment_pages: 64,
        lsn_allocation_limit: 100_000,
        volume_epoch: EPOCH,
        next_segment_id: 7,
        group_count: 1,
        nodes: Vec::new(),
    };
    let writer = WriterCore::open(WriterStart {
        volume_epoch: EPOCH,
        geometry: VolumeGeometry::new(record.segment_pages).expect("a geometry"),
        history: Arc::new(TruncationHistory::new(EPOCH)),
        vdl: Lsn::ZERO,
        read_floor: Lsn::ZERO,
        groups: vec![InitialGroupState {
            membership: Arc::new(membership.expect("valid")),
            tail_lsn: Lsn::ZERO,
        }],
        lsn_allocation_limit: record.lsn_allocation_limit,
        max_unacked_bytes: MIN_UNACKED_LIMIT_BYTES,
        max_straggler_bytes: 0,
    });
    let (segments, metadata) = (Arc::new(MockSegments::default()), Arc::new(MemoryMetadata::default()));
    let core = Arc::new(VolumeCore::new(
        writer,
        &record,
        segments.clone(),
        metadata,
        MembershipDriver::new(&record),
    ));
    segments.core.set(Arc::downgrade(&core)).expect("set once");
    core.handle_messages(&mut (1..=6).map(status).collect());
    (Volume::new(core), segments)
}

/// Appends a record, which the segments on nodes 3 to 6 acknowledge.
fn commit(volume: &Volume) -> Lsn {
    let mut ops = OpsBuf::new();
    ops.push(&Op::Discard);
    let reservation = volume.reserve(1, 100).expect("there is room");
    let record = PendingRecord { page: PAGE, prev_page_lsn: Lsn::ZERO, ops };
    let scl = volume.append(reservation, &mut [record], |_, _| {}).cpl;
    let ack = |node| Message::AppendAck(AppendAck { from: address(node), volume_epoch: EPOCH, scl });
    volume.core.handle_messages(&mut (3..=6).map(ack).collect());
    assert_eq!(volume.vdl(), scl);
    scl
}

#[test]
fn a_miss_does_not_wait_for_an_append() {
    let (volume, segments) = open_volume();
    let (lsn, (done, results)) = (commit(&volume), channel());
    std::thread::scope(|scope| {
        let _appending = volume.core.write_state.lock();
        scope.spawn(|| done.send(volume.read_page(PAGE, lsn).is_ok()));
        assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok(true));
    });
    let read = segments.reads.lock()[0];
    assert_eq!((read.to, read.read_point, read.pg_tail), (address(3), lsn, lsn));
}

#[test]
fn a_commit_does_not_wait_for_a_miss() {
    let (volume, _) = open_volume();
    let (done, results) = channel();
    std::thread::scope(|scope| {
        let routes = volume.core.read_routes.0.read();
        scope.spawn(|| {
            volume.core.handle_messages(&mut vec![status(1)]);
            done.send(commit(&volume))
        });
        assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok(routes[0].pg_tail()));
    });
}

#[test]
fn plans_follow_acknowledgements_and_connections() {
    let (volume, _) = open_volume();
    let check = |at: Lsn, preferred: &[u16], others: &[u16]| {
        let plan = volume.core.plan_read(PAGE, at, 0).expect("the group exists");
        let nodes = Vec::from_iter(plan.target_segments.iter().map(|(_, node, _)| node.get()));
        assert_eq!(nodes.split_at(plan.preferred_target_count), (preferred, others));
        assert_eq!(plan.pg_tail, volume.vdl());
    };
    check(Lsn::ZERO, &[1, 2, 3, 4, 5, 6], &[]);
    let lsn = commit(&volume);
    check(Lsn::ZERO, &[1, 2, 3, 4, 5, 6], &[]);
    check(lsn, &[3, 4, 5, 6], &[1, 2]);
    [3, 4].into_iter().for_each(|node| volume.core.set_reachable(NodeId::new(node), false));
    check(lsn, &[5, 6], &[1, 2, 3, 4]);
    volume.core.set_reachable(NodeId::new(4), true);
    check(lsn, &[5, 6], &[1, 2, 4, 3]);
    volume.core.handle_messages(&mut vec![status(4)]);
    check(lsn, &[4, 5, 6], &[1, 2, 3]);
    assert!(volume.core.plan_read(PageId::new(64), lsn, 0).is_err());
}
