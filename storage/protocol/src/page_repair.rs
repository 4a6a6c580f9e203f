//! The messages with which a node fetches single pages or runs of pages from a peer, to repair its own copies.
//!
//! They travel as `ReadPage` and `PageReply`. A peer of a release up to 0.6.0 sees an ordinary request for the first
//! page, and responds with that page or not at all. `storage/protocol/MESSAGES.md` describes the encoding.

use alloc::vec::Vec;
use core::ops::Range;

use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};

use crate::ids::RequestId;
use crate::message::{Address, Epochs, PageReply, ReadPage};
use crate::served_page::{DecompressFn, decode_served_page};

/// The request ID of a response that is a `RepairReply`.
pub(crate) const REPLY_ID: RequestId = RequestId::new(1 << 63);
/// The bit of a request ID with which the requester says that it understands a `RepairReply`.
const REQUEST_BIT: u64 = 1 << 62;
/// The six bits of a request ID from this one on are the base 2 logarithm of the number of pages.
const LENGTH_SHIFT: u32 = 56;
const LSN_MASK: u64 = (1 << LENGTH_SHIFT) - 1;

/// A request for pages that contain every record up to an LSN, and none that a recovery could truncate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairRequest {
    /// The pages. The peer may send fewer, or up to twice as many.
    pub pages: Range<u64>,
    /// The LSN. It is at most a VDL that the requester has persisted.
    pub min_lsn: Lsn,
}

impl RepairRequest {
    /// Encodes the request. Returns `None` if it has no page.
    pub fn to_read(&self, to: Address, epochs: Epochs) -> Option<ReadPage> {
        let last_offset = self.pages.end.checked_sub(self.pages.start)?.checked_sub(1)?;
        let length = u64::from(u64::BITS - last_offset.leading_zeros()).min(63);
        Some(ReadPage {
            to,
            request: RequestId::new(REQUEST_BIT | length << LENGTH_SHIFT | self.min_lsn.get() & LSN_MASK),
            epochs,
            page: PageId::try_new(self.pages.start)?,
            read_point: Lsn::MAX,
            pg_tail: self.min_lsn,
        })
    }

    /// Decodes a request. Returns `None` if the requester does not understand a `RepairReply`.
    pub fn from_read(read: &ReadPage) -> Option<Self> {
        let count = 1 << (read.request.get() >> LENGTH_SHIFT & 63);
        let pages = read.page.get()..read.page.get().saturating_add(count);
        (read.read_point == Lsn::MAX && read.request.get() & REQUEST_BIT != 0)
            .then_some(Self { pages, min_lsn: read.pg_tail })
    }
}

/// The response to a [`RepairRequest`]. `P` is the form of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairReply<P> {
    /// What the peer says about its segment, or `None` if the peer is of an earlier release.
    pub source: Option<RepairSource>,
    /// The pages contain every record up to this LSN.
    pub complete_lsn: Lsn,
    /// The ranges that the peer could read, in ascending order. Their pages that are not in `pages` were never written.
    pub ranges: Vec<Range<u64>>,
    /// The pages, in ascending order.
    pub pages: Vec<P>,
}

/// The state of the segment that responds to a [`RepairRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepairSource {
    /// The segment's SCL, or zero if it has no page store or does not exist.
    pub scl: Lsn,
    /// Whether the segment stores pages, and knows of none that it cannot read.
    pub has_all_pages: bool,
}

impl RepairReply<Vec<u8>> {
    /// Encodes the response. Each page is in the form that [`decode_served_page`] decodes.
    pub fn to_page_reply(&self, from: Address) -> PageReply {
        let source = self.source.unwrap_or_default();
        let head = [
            source.scl.get(),
            source.has_all_pages.into(),
            self.complete_lsn.get(),
            self.ranges.len() as u64,
        ];
        let bounds = self.ranges.iter().flat_map(|range| [range.start, range.end]);
        let mut bytes: Vec<u8> = head.into_iter().chain(bounds).flat_map(u64::to_le_bytes).collect();
        for page in &self.pages {
            assert!(page.len() <= PAGE_BYTES, "no form of a page is longer than the page");
            bytes.extend((page.len() as u16).to_le_bytes());
            bytes.extend(page);
        }
        PageReply { from, request: REPLY_ID, image: bytes.into() }
    }
}

impl RepairReply<Page> {
    /// Decodes and verifies a response of any release. Returns `None` if it is malformed or a page is damaged.
    pub fn from_page_reply(reply: &PageReply, decompress: DecompressFn) -> Option<Self> {
        if reply.request != REPLY_ID {
            let page = decode_served_page(None, &reply.image, decompress)?;
            let number = page.page_id().get();
            return Some(Self {
                source: None,
                complete_lsn: Lsn::new(reply.request.get() & LSN_MASK),
                ranges: core::iter::once(number..number + 1).collect(),
                pages: alloc::vec![page],
            });
        }
        let rest = &mut &reply.image[..];
        let source = RepairSource { scl: Lsn::new(take_u64(rest)?), has_all_pages: take_u64(rest)? == 1 };
        let complete_lsn = Lsn::new(take_u64(rest)?);
        let ranges = (0..take_u64(rest)?).map(|_| Some(take_u64(rest)?..take_u64(rest)?));
        let ranges: Vec<Range<u64>> = ranges.collect::<Option<_>>()?;
        let mut pages = Vec::new();
        while !rest.is_empty() {
            let (length, others) = rest.split_first_chunk()?;
            let (bytes, others) = others.split_at_checked(u16::from_le_bytes(*length).into())?;
            pages.push(decode_served_page(None, bytes, decompress)?);
            *rest = others;
        }
        let is_covered = |page: &Page| ranges.iter().any(|range| range.contains(&page.page_id().get()));
        pages.iter().all(is_covered).then_some(Self { source: Some(source), complete_lsn, ranges, pages })
    }
}

fn take_u64(rest: &mut &[u8]) -> Option<u64> {
    let (bytes, others) = rest.split_first_chunk()?;
    *rest = others;
    Some(u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::SharedBytes;
    use crate::ids::SegmentId;
    use crate::message::Message;
    use redoubt_page::{MembershipEpoch, PgId, VolumeEpoch};

    const PEER: Address = Address { pg: PgId::new(0), segment: SegmentId::new(1) };

    fn decode(reply: &PageReply) -> Option<RepairReply<Page>> {
        RepairReply::from_page_reply(reply, |_, _| None)
    }

    fn served(number: u64) -> Vec<u8> {
        let mut page = Page::blank(PageId::new(number), Lsn::new(3));
        page.set_checksum(PageId::new(number));
        page.bytes().to_vec()
    }

    #[test]
    fn a_request_is_understood_by_peers_of_every_release() {
        let epochs = Epochs { volume: VolumeEpoch::new(1), membership: MembershipEpoch::new(1) };
        for (pages, understood) in [(7..8, 7..8), (7..71, 7..71), (7..72, 7..135)] {
            let read = RepairRequest { pages, min_lsn: Lsn::new(9) }.to_read(PEER, epochs).expect("pages");
            assert_eq!(RepairRequest::from_read(&read).map(|request| request.pages), Some(understood));
            let old = decode(&PageReply { from: PEER, request: read.request, image: served(7).into() });
            let old = old.expect("a page");
            assert_eq!((old.source, old.complete_lsn, old.pages.len()), (None, Lsn::new(9), 1));
            assert_eq!(RepairRequest::from_read(&ReadPage { request: RequestId::new(9), ..read }), None);
        }
    }

    #[test]
    fn a_reply_round_trips_and_malformed_ones_are_rejected() {
        let source = Some(RepairSource { scl: Lsn::new(9), has_all_pages: true });
        let ranges = alloc::vec![4..6, 8..64];
        let reply = RepairReply { source, complete_lsn: Lsn::new(8), ranges, pages: alloc::vec![served(9)] };
        let encoded = reply.to_page_reply(PEER);
        let message = Message::PageReply(encoded.clone());
        let frame = SharedBytes::from(message.to_bytes());
        assert_eq!(Message::decode(&frame), Ok(message), "it is longer than a page");
        let decoded = decode(&encoded).expect("it is sound");
        assert_eq!(
            (decoded.source, &decoded.ranges, decoded.pages[0].page_id().get()),
            (source, &reply.ranges, 9)
        );
        for length in (0..64).chain([65, 66, 4000]) {
            assert!(
                decode(&PageReply { image: encoded.image.slice(0..length), ..encoded.clone() }).is_none()
            );
        }
        assert!(
            decode(&RepairReply { pages: alloc::vec![served(7)], ..reply }.to_page_reply(PEER)).is_none()
        );
    }
}
