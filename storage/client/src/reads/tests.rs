//! Tests which segments a read retries, using mock segments with scripted responses.

use redoubt_page::{MembershipEpoch, PgId, VolumeEpoch};
use redoubt_protocol::{GroupMember, PageReply, Rejected, Zone};

use super::*;

const BEHIND_REJECTION: RejectReason = RejectReason::Behind { scl: Lsn::ZERO };
const TOO_OLD_REJECTION: RejectReason = RejectReason::BelowReadFloor { read_floor: Lsn::MAX };
/// A special rejection reason that makes the mock segment drop the request without responding.
const NO_RESPONSE: RejectReason = RejectReason::LogDead;

/// Mock segments. Each serves the page once it has sent all its scripted rejections.
struct MockSegments {
    reads: ReadTracker,
    rejections: Mutex<Vec<Vec<RejectReason>>>,
}

impl Transport for MockSegments {
    fn send(&self, node: NodeId, message: Message) {
        let Message::ReadPage(ReadPage { to: from, request, page, .. }) = message else { return };
        let mut image = Page::never_written(page);
        image.set_checksum(page);
        let answer = match self.rejections.lock()[usize::from(node.get())].pop() {
            Some(NO_RESPONSE) => return,
            Some(reason) => Message::Rejected(Rejected { from, request, reason }),
            None => Message::PageReply(PageReply { from, request, image: image.bytes().to_vec().into() }),
        };
        self.reads.on_response(request, &answer);
    }

    fn notify_outgoing(&self) {}
}

impl PageSource for MockSegments {
    fn read_tracker(&self) -> &ReadTracker {
        &self.reads
    }

    fn transport(&self) -> &dyn Transport {
        self
    }

    fn segment_pages(&self) -> u64 {
        64
    }

    fn terminal_error(&self) -> Option<VolumeError> {
        None
    }

    fn membership_of(&self, _: PageId) -> Option<Arc<Membership>> {
        let members = (0..self.rejections.lock().len() as u16).map(|node| GroupMember {
            segment: SegmentId::new(node.into()),
            node: NodeId::new(node),
            zone: Zone::new(0),
            join_lsn: Lsn::ZERO,
        });
        Membership::with_default_quorums(MembershipEpoch::new(1), members.collect()).ok().map(Arc::new)
    }

    fn plan_read(&self, _: PageId, _: Lsn, _: u64) -> Result<ReadPlan, VolumeError> {
        let epochs = Epochs { volume: VolumeEpoch::ZERO, membership: MembershipEpoch::new(1) };
        let address = |node: u16| Address { pg: PgId::new(0), segment: SegmentId::new(node.into()) };
        let nodes = 0..self.rejections.lock().len() as u16;
        let targets = nodes.map(|node| (address(node), NodeId::new(node), epochs)).collect();
        Ok(ReadPlan { target_segments: targets, preferred_target_count: 1, pg_tail: Lsn::ZERO })
    }
}

#[test]
fn lagging_or_unresponsive_segments_are_retried() {
    let (page, read_point) = (PageId::new(1), Lsn::ZERO);
    let check = |refusals: &[&[RejectReason]], expect: Result<(), VolumeError>| {
        let lists = refusals.iter().map(|list| list.iter().rev().copied().collect()).collect();
        let segments = MockSegments { reads: ReadTracker::default(), rejections: Mutex::new(lists) };
        assert_eq!(segments.read_page(page, read_point).map(drop), expect, "{refusals:?}");
    };
    let newer_epoch = VolumeEpoch::new(9);
    check(&[&[BEHIND_REJECTION, BEHIND_REJECTION], &[RejectReason::NoPages]], Ok(()));
    check(&[&[NO_RESPONSE], &[RejectReason::NoPages], &[NO_RESPONSE]], Ok(()));
    // A node's page images may be newer than the read point even though the read floor is not.
    check(&[&[TOO_OLD_REJECTION], &[BEHIND_REJECTION, BEHIND_REJECTION]], Ok(()));
    check(
        &[&[TOO_OLD_REJECTION], &[BEHIND_REJECTION, TOO_OLD_REJECTION]],
        Err(VolumeError::ReadPointTooOld { page, read_point, read_floor: Lsn::MAX }),
    );
    check(
        &[&[RejectReason::Fenced { current: newer_epoch }], &[BEHIND_REJECTION]],
        Err(VolumeError::Fenced { newer_epoch }),
    );
    let (damaged, corrupt) = (&[RejectReason::Damaged][..], VolumeError::Corrupt { page, read_point });
    check(&[damaged, &[RejectReason::UnknownSegment], damaged], Err(corrupt));
    let lacks_history = RejectReason::NeedHistory { installed: VolumeEpoch::ZERO };
    check(&[damaged, &[lacks_history], damaged], Err(VolumeError::DamagedOrUnavailable { page }));
}
