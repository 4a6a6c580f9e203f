//! Looks up which segment of a protection group a node stores. This is the only request that needs no metadata.

use alloc::boxed::Box;
use alloc::sync::Arc;
use redoubt_page::{Lsn, VolumeEpoch};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::geometry::Membership;
use crate::ids::{NodeId, RequestId, SegmentId, VolumeId};
use crate::message::{Address, CreateSegment, Message};
use crate::segment::SegmentCore;

/// A query of which segment of a protection group a node stores. It changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentLookup {
    /// The protection group to look up, as an address whose segment ID is zero.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The node to query. Several nodes may share a shard.
    pub node: NodeId,
}

/// The response to a [`SegmentLookup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentLookupReply {
    /// The request that this responds to.
    pub lookup: SegmentLookup,
    /// The node's segment of the requested group, if it has one.
    pub segment: Option<SegmentLayoutInfo>,
}

/// A segment's durable information about the volume's layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentLayoutInfo {
    /// The segment's ID.
    pub id: SegmentId,
    /// The volume that the segment belongs to.
    pub volume: VolumeId,
    /// The number of pages in each segment.
    pub segment_pages: u64,
    /// The newest volume epoch that the segment has promised.
    pub volume_epoch: VolumeEpoch,
    /// The epoch of the segment's truncation history.
    pub history_epoch: VolumeEpoch,
    /// Whether the segment has caught up since it was added to its group.
    pub has_caught_up_once: bool,
    /// Whether the segment has received any record.
    pub has_records: bool,
    /// The membership of the segment's group.
    pub membership: Arc<Membership>,
}

impl SegmentLayoutInfo {
    /// Describes a segment.
    pub fn from_segment(core: &SegmentCore) -> Self {
        let (control, status) = (core.control_state(), core.status(RequestId::new(0)));
        Self {
            id: control.address.segment,
            volume: control.volume,
            segment_pages: control.geometry.segment_pages(),
            volume_epoch: control.volume_epoch,
            history_epoch: status.history_epoch,
            has_caught_up_once: control.has_caught_up_once,
            has_records: status.highest_received_lsn.max(status.scl) > Lsn::ZERO,
            membership: Arc::clone(&control.membership),
        }
    }

    /// Whether this existing segment makes the node reject `create`, a request for a new protection group with the same
    /// number. Such a request may only replace an empty segment left by an earlier attempt to add the group. Any other
    /// is delayed or based on stale metadata.
    pub fn blocks_creation(&self, create: &CreateSegment) -> bool {
        let is_later = (create.volume_epoch, create.to.segment) > (self.volume_epoch, self.id);
        create.membership.epoch().get() == 1 && (self.has_records || !is_later)
    }
}

impl SegmentLookup {
    pub(crate) fn encode(&self, w: &mut Encoder<'_>) {
        w.u64(self.request.get());
        w.u16(self.node.get());
    }

    pub(crate) fn decode(to: Address, r: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self { to, request: r.request_id()?, node: NodeId::new(r.u16()?) })
    }
}

impl SegmentLookupReply {
    pub(crate) fn encode(&self, w: &mut Encoder<'_>) {
        self.lookup.encode(w);
        w.bool(self.segment.is_some());
        let Some(segment) = &self.segment else { return };
        w.u64(segment.id.get());
        w.bytes(&segment.volume.get());
        w.u64(segment.segment_pages);
        w.u64(segment.volume_epoch.get());
        w.u64(segment.history_epoch.get());
        w.bool(segment.has_caught_up_once);
        w.bool(segment.has_records);
        w.membership(&segment.membership);
    }

    pub(crate) fn decode(to: Address, r: &mut Decoder<'_>) -> Result<Message, DecodeError> {
        let lookup = SegmentLookup::decode(to, r)?;
        let segment = match r.bool("has a segment")? {
            false => None,
            true => Some(SegmentLayoutInfo {
                id: r.segment_id()?,
                volume: r.volume_id()?,
                segment_pages: r.u64()?,
                volume_epoch: r.volume_epoch()?,
                history_epoch: r.volume_epoch()?,
                has_caught_up_once: r.bool("joined")?,
                has_records: r.bool("has records")?,
                membership: Arc::new(r.membership()?),
            }),
        };
        Ok(Message::SegmentLookupReply(Box::new(Self { lookup, segment })))
    }
}
