//! Tests which segments a read retries, using mock segments with scripted responses.

use redoubt_page::{MembershipEpoch, PgId, VolumeEpoch};
use redoubt_protocol::{PageReply, Refused, SegmentId};

use super::*;

const BEHIND: Refusal = Refusal::Behind { scl: Lsn::ZERO };
const TOO_OLD: Refusal = Refusal::BelowReadFloor { floor: Lsn::MAX };
/// A placeholder that makes the mock drop the request.
const SILENCE: Refusal = Refusal::LogDead;

/// Mock segments. Each serves the page once it has sent all its scripted rejections.
struct Segments {
    reads: Reads,
    refusals: Mutex<Vec<Vec<Refusal>>>,
}

impl Transport for Segments {
    fn send(&self, node: NodeId, message: Message) {
        let Message::ReadPage(ReadPage { to: from, request, page, .. }) = message else { return };
        let mut image = Page::absent(page);
        image.seal(page);
        let answer = match self.refusals.lock()[usize::from(node.get())].pop() {
            Some(SILENCE) => return,
            Some(reason) => Message::Refused(Refused { from, request, reason }),
            None => Message::PageReply(PageReply { from, request, image: image.bytes().to_vec().into() }),
        };
        self.reads.answer(request, &answer);
    }

    fn ring(&self) {}
}

impl Source for Segments {
    fn reads(&self) -> &Reads {
        &self.reads
    }

    fn transport(&self) -> &dyn Transport {
        self
    }

    fn segment_pages(&self) -> u64 {
        64
    }

    fn ended(&self) -> Option<VolumeError> {
        None
    }

    fn question(&self, _: PageId, _: Lsn, _: u64) -> Result<Question, VolumeError> {
        let epochs = Epochs { volume: VolumeEpoch::ZERO, membership: MembershipEpoch::new(1) };
        let address = |node: u16| Address { pg: PgId::new(0), segment: SegmentId::new(node.into()) };
        let nodes = 0..self.refusals.lock().len() as u16;
        let targets = nodes.map(|node| (address(node), NodeId::new(node), epochs)).collect();
        Ok(Question { targets, equals: 1, pg_tail: Lsn::ZERO })
    }
}

#[test]
fn segments_that_are_behind_or_silent_are_asked_again() {
    let (page, at) = (PageId::new(1), Lsn::ZERO);
    let check = |refusals: &[&[Refusal]], expect: Result<(), VolumeError>| {
        let lists = refusals.iter().map(|list| list.iter().rev().copied().collect()).collect();
        let segments = Segments { reads: Reads::default(), refusals: Mutex::new(lists) };
        assert_eq!(segments.read_page(page, at).map(drop), expect, "{refusals:?}");
    };
    let by = VolumeEpoch::new(9);
    check(&[&[BEHIND, BEHIND], &[Refusal::NoPages]], Ok(()));
    check(&[&[SILENCE], &[Refusal::NoPages], &[SILENCE]], Ok(()));
    // A node's page images may be newer than the read point even though the read floor is not.
    check(&[&[TOO_OLD], &[BEHIND, BEHIND]], Ok(()));
    check(&[&[TOO_OLD], &[BEHIND, TOO_OLD]], Err(VolumeError::ReadPointTooOld { page, at, floor: Lsn::MAX }));
    check(&[&[Refusal::Fenced { current: by }], &[BEHIND]], Err(VolumeError::Fenced { by }));
}
