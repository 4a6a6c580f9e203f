//! A model storage node: the protocol's segment state machines on a disk that flushes instantly and retains every
//! record.

use std::collections::BTreeMap;

use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{
    Address, ControlState, CreateSegment, GapFill, Message, NodeId, ReadPage, RecordBatch, RecordRequester,
    Records, RejectReason, Rejected, RequestId, SegmentCore, SegmentLayoutInfo, SegmentLookupReply,
    SegmentOutput, SegmentStartLsns, SenderId,
};

use crate::rng::Rng;
use crate::run::InjectedBugs;

pub(super) struct Segment {
    pub(super) core: SegmentCore,
    /// The stored records, each as its own batch.
    records: BTreeMap<Lsn, RecordBatch>,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) segments: BTreeMap<PgId, Segment>,
    pub(super) down_until_tick: u64,
}

impl Node {
    /// Handles a message and returns the responses.
    pub(super) fn handle_message(
        &mut self,
        from: SenderId,
        message: Message,
        bugs: InjectedBugs,
    ) -> Vec<(SenderId, Message)> {
        let to = message.address();
        match &message {
            Message::SegmentLookup(ask) => {
                let segment =
                    self.segments.get(&to.pg).map(|segment| SegmentLayoutInfo::from_segment(&segment.core));
                return vec![(
                    from,
                    Message::SegmentLookupReply(Box::new(SegmentLookupReply { lookup: *ask, segment })),
                )];
            }
            Message::CreateSegment(create) => self.create_segment(create, bugs),
            message if !message.is_to_segment() => return Vec::new(),
            _ => {}
        }
        let Some(segment) =
            self.segments.get_mut(&to.pg).filter(|held| held.core.control_state().address == to)
        else {
            let refused =
                Rejected { from: to, request: RequestId::new(0), reason: RejectReason::UnknownSegment };
            return vec![(from, Message::Rejected(refused))];
        };
        segment.core.on_message(from, message);
        segment.process_outputs()
    }

    /// Returns each segment's gossip request to a random peer.
    pub(super) fn gossip(&self, rng: &mut Rng) -> Vec<(NodeId, Message)> {
        let ask = |(pg, Segment { core, .. }): (&PgId, &Segment)| {
            let peer = rng.pick(core.control_state().membership.members())?;
            let to = Address { pg: *pg, segment: peer.segment };
            Some((
                peer.node,
                Message::GapRequest(core.gap_request(to).or_else(|| core.membership_probe(to))?),
            ))
        };
        self.segments.iter().filter_map(ask).collect()
    }

    fn create_segment(&mut self, create: &CreateSegment, bugs: InjectedBugs) {
        let stays = |segment: &Segment| {
            let held = SegmentLayoutInfo::from_segment(&segment.core);
            let is_member =
                !segment.core.is_removed_from_group() && create.membership.member(held.id).is_some();
            held.blocks_creation(create)
                || is_member
                || held.id >= create.to.segment
                || held.volume_epoch > create.volume_epoch
        };
        if !self.segments.get(&create.to.pg).is_some_and(stays) {
            let control = ControlState::for_new_segment(create).expect("a sound request");
            let core = with_injected_bug!(SegmentCore::restore(control, SegmentStartLsns::default()), bugs);
            self.segments.insert(create.to.pg, Segment { core, records: BTreeMap::new() });
        }
    }
}

impl Segment {
    /// Returns the LSN of the last record in the page version that this segment would serve, or `None` if the segment
    /// rejects the read.
    pub(super) fn served_page_lsn(&self, read: &ReadPage) -> Option<Lsn> {
        self.core.check_page_read(read).ok()?;
        Some(self.records.range(..=read.read_point).next_back().map_or(Lsn::ZERO, |(lsn, _)| *lsn))
    }

    fn process_outputs(&mut self) -> Vec<(SenderId, Message)> {
        let mut sent = Vec::new();
        while let Some(output) = self.core.poll_output() {
            match output {
                SegmentOutput::PersistRecords { token, batch: None, .. } => {
                    self.core.on_vdl_and_read_floor_persisted(token)
                }
                SegmentOutput::PersistRecords { token, batch: Some(batch), .. } => {
                    for lsn in batch.summary().runs().iter().flat_map(|run| run.first.get()..=run.last.get())
                    {
                        self.records.extend(
                            batch.slice(Lsn::new(lsn - 1), Lsn::new(lsn)).map(|one| (Lsn::new(lsn), one)),
                        );
                    }
                    self.core.on_persisted(token);
                }
                SegmentOutput::PersistControl { token, .. } => self.core.on_control_persisted(token),
                SegmentOutput::TruncationHistoryInstalled { history, .. } => {
                    self.records.retain(|lsn, _| !history.is_truncated(*lsn))
                }
                SegmentOutput::ServeRecords { reply_to, requester, epochs, after_lsn, upto_lsn, .. } => {
                    let wanted = self.records.range(after_lsn.next()..=upto_lsn);
                    let bytes: Vec<u8> = wanted.flat_map(|(_, one)| one.bytes().iter().copied()).collect();
                    let batch = RecordBatch::parse(bytes.into()).expect("linked records");
                    let from = self.core.control_state().address;
                    let message = match requester {
                        RecordRequester::Recovery(request) => {
                            Message::Records(Records { from, request, batch: Some(batch) })
                        }
                        RecordRequester::Peer(peer) => {
                            Message::GapFill(GapFill::from_peer(peer, epochs, batch))
                        }
                    };
                    sent.push((reply_to, message));
                }
                SegmentOutput::Send { to, message } => sent.push((to, message)),
                _ => {}
            }
        }
        sent
    }
}
