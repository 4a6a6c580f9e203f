//! Comparison of the full segments' copies of a page (decision 95): what a segment reports about its copy, and what the
//! reports prove.

use alloc::vec::Vec;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId, RecordRef, apply, page_checksum};

use crate::codec::{DecodeError, Decoder, Encoder};

/// What the response to a [`crate::ReadRange`] contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeReplyFormat {
    /// The response contains the pages themselves, as for a normal read.
    Pages,
    /// A range read is answered with a [`CopyReport`] that has the pages' checksums but not their images.
    Digests,
    /// The response is a [`CopyReport`] with page images.
    Images,
}

/// A record that could not be applied to a copy of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnappliedRecord {
    /// The record's LSN.
    pub lsn: Lsn,
    /// The page version that the record applies to.
    pub prev_page_lsn: Lsn,
}

/// A page to which records are being applied. Once a record has failed to apply, later records have no effect unless
/// they replace the whole page.
#[derive(Debug)]
pub struct PageReplay {
    /// The page after the last record that was applied.
    pub page: Page,
    /// The record at which the replay stopped, if any.
    pub unapplied_record: Option<UnappliedRecord>,
}

impl PageReplay {
    /// Starts a replay from a page image.
    pub fn new(page: Page) -> Self {
        Self { page, unapplied_record: None }
    }

    /// Applies the page's next record.
    #[inline]
    pub fn apply(&mut self, record: &RecordRef<'_>) {
        if self.unapplied_record.is_none() || record.applies_to_any_page_version() {
            let header = record.header();
            let is_refused = apply(&mut self.page, record).is_err();
            self.unapplied_record = is_refused
                .then_some(UnappliedRecord { lsn: header.lsn, prev_page_lsn: header.prev_page_lsn });
        }
    }

    /// Returns the page, or `None` if a record could not be applied.
    pub fn finish(self) -> Option<Page> {
        self.unapplied_record.is_none().then_some(self.page)
    }
}

/// One segment's copy of a page as of a read point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageCopy {
    /// The LSN of the last record applied to the copy, or zero if the segment lacks the page.
    pub lsn: Lsn,
    /// The checksum of the copy's bytes.
    pub digest: u32,
    /// The record that could not be applied, if the copy did not reach the read point.
    pub unapplied_record: Option<UnappliedRecord>,
    /// The copy's bytes, if [`RangeReplyFormat::Images`] was requested.
    pub image: Option<Page>,
}

impl PageCopy {
    /// Describes one segment's copy of a page, given the result of applying the segment's log records to it.
    pub fn new(PageReplay { page, unapplied_record }: PageReplay, form: RangeReplyFormat) -> Self {
        let (lsn, digest) = (page.lsn(), page_checksum(page.bytes()));
        Self { lsn, digest, unapplied_record, image: (form == RangeReplyFormat::Images).then_some(page) }
    }
}

/// How the copies of a page differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageCopyDifference {
    /// Some copies of the page are older than others, but there is no evidence that the writer has based a change on an
    /// outdated copy.
    Outdated,
    /// The writer has based a change on an outdated copy of the page, so each copy has changes that another copy lacks.
    Diverged,
}

impl PageCopyDifference {
    /// Classifies how the copies of a page differ. Returns `None` if they are equal and no copy has a record that
    /// failed to apply.
    pub fn classify<'a>(copies: impl Iterator<Item = &'a PageCopy> + Clone) -> Option<Self> {
        let first = copies.clone().next()?;
        let has_twin = |copy: &PageCopy| {
            copies.clone().any(|other| other.lsn == copy.lsn && other.digest != copy.digest)
        };
        // A copy that is merely outdated is older than the version that its unapplied record applies to.
        let was_passed_over =
            |copy: &PageCopy| copy.unapplied_record.is_some_and(|record| record.prev_page_lsn <= copy.lsn);
        if copies.clone().any(|copy| has_twin(copy) || was_passed_over(copy)) {
            return Some(Self::Diverged);
        }
        copies
            .clone()
            .any(|copy| copy.lsn != first.lsn || copy.unapplied_record.is_some())
            .then_some(Self::Outdated)
    }
}

/// A segment's description of its copies of a range of pages, for comparison with other segments' copies. It is sent in
/// a [`crate::RangeReply`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyReport {
    /// The first page above the compared range that the segment's page store contains for this protection group.
    pub next_stored_page: Option<PageId>,
    /// One entry per requested page, which is `None` if the page fails its checksum.
    pub copies: Vec<Option<PageCopy>>,
}

impl CopyReport {
    /// Encodes the report as described in `storage/protocol/MESSAGES.md`.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut w = Encoder::new(&mut bytes);
        w.u64(self.next_stored_page.map_or(u64::MAX, |page| page.get()));
        w.list_len(self.copies.len());
        for copy in &self.copies {
            w.bool(copy.is_some());
            let Some(copy) = copy else { continue };
            w.lsn(copy.lsn);
            w.u32(copy.digest);
            w.bool(copy.unapplied_record.is_some());
            if let Some(record) = copy.unapplied_record {
                w.lsn(record.lsn);
                w.lsn(record.prev_page_lsn);
            }
            w.bool(copy.image.is_some());
            if let Some(image) = &copy.image {
                w.bytes(image.bytes());
            }
        }
        bytes
    }

    /// Decodes the output of [`CopyReport::encode`].
    ///
    /// # Errors
    /// Fails if the bytes are malformed, or an image does not match its digest.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Decoder::new(bytes);
        let mut report = Self { next_stored_page: PageId::try_new(r.u64()?), copies: Vec::new() };
        let count = r.list_len("copies", 1)?;
        if count > u64::BITS as usize {
            return Err(DecodeError::OutOfRange { field: "copies", value: count as u64 });
        }
        for _ in 0..count {
            report.copies.push(if r.bool("is readable")? { Some(decode_copy(&mut r)?) } else { None });
        }
        r.finish().map(|()| report)
    }
}

fn decode_copy(r: &mut Decoder<'_>) -> Result<PageCopy, DecodeError> {
    let mut copy = PageCopy { lsn: r.lsn()?, digest: r.u32()?, unapplied_record: None, image: None };
    if r.bool("has an unapplied record")? {
        copy.unapplied_record = Some(UnappliedRecord { lsn: r.lsn()?, prev_page_lsn: r.lsn()? });
    }
    if r.bool("has an image")? {
        let image = Page::from_slice(r.take(PAGE_BYTES)?).map_err(|_| DecodeError::Truncated)?;
        if page_checksum(image.bytes()) != copy.digest {
            return Err(DecodeError::OutOfRange { field: "digest", value: copy.digest.into() });
        }
        copy.image = Some(image);
    }
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use redoubt_page::{Op, OpsBuf, PgId, RecordFlags, RecordHeader, decode_record, encode_record};

    const PAGE: PageId = PageId::new(7);

    /// Replays records on a page copy that is at `lsn`. Each record is given as its LSN, the page version that it
    /// applies to, and its operation.
    fn replayed_copy(lsn: u64, records: &[(u64, u64, Op<'_>)]) -> PageCopy {
        let image = if lsn == 0 { Page::never_written(PAGE) } else { Page::blank(PAGE, Lsn::new(lsn)) };
        let mut replay = PageReplay::new(image);
        for (lsn, follows, op) in records {
            let header = RecordHeader {
                lsn: Lsn::new(*lsn),
                page_id: PAGE,
                pg: PgId::new(0),
                prev_pg_lsn: Lsn::ZERO,
                prev_page_lsn: Lsn::new(*follows),
                prev_volume_lsn: Lsn::ZERO,
                flags: RecordFlags::NONE,
            };
            let (mut ops, mut bytes) = (OpsBuf::new(), Vec::new());
            ops.push(op);
            encode_record(&header, ops.as_bytes(), &mut bytes);
            replay.apply(&decode_record(&bytes).expect("a record"));
        }
        PageCopy::new(replay, RangeReplyFormat::Images)
    }

    #[test]
    fn records_distinguish_outdated_copies_from_diverged_ones() {
        let check =
            |images: [u64; 3], records: &[(u64, u64, Op<'_>)], expected: Option<PageCopyDifference>| {
                let copies = images.map(|lsn| replayed_copy(lsn, records));
                assert_eq!(PageCopyDifference::classify(copies.iter()), expected, "{images:?} {records:?}");
            };
        check([5, 5, 5], &[(9, 5, Op::Compact)], None);
        check([0, 0, 0], &[], None);
        check([5, 5, 3], &[], Some(PageCopyDifference::Outdated));
        check([5, 0, 5], &[], Some(PageCopyDifference::Outdated));
        check([5, 5, 3], &[(9, 5, Op::Compact)], Some(PageCopyDifference::Outdated));
        check([3, 3, 3], &[(9, 5, Op::Compact)], Some(PageCopyDifference::Outdated));
        check([5, 3, 3], &[(9, 3, Op::Compact), (10, 9, Op::Compact)], Some(PageCopyDifference::Diverged));
        // A repair record makes the copies equal, whatever their earlier state.
        let image = Page::blank(PAGE, Lsn::new(5));
        let repair = Op::FullImage { bytes: image.bytes() };
        check([5, 0, 3], &[(9, 3, Op::Compact), (10, 0, repair), (11, 10, Op::Compact)], None);

        let twins = [replayed_copy(5, &[]), PageCopy { digest: 1, ..replayed_copy(5, &[]) }];
        assert_eq!(PageCopyDifference::classify(twins.iter()), Some(PageCopyDifference::Diverged));
    }

    #[test]
    fn a_page_copy_report_round_trips() {
        let stopped = PageCopy { image: None, ..replayed_copy(5, &[(9, 3, Op::Compact)]) };
        let report = CopyReport {
            next_stored_page: Some(PAGE),
            copies: vec![None, Some(stopped), Some(replayed_copy(5, &[]))],
        };
        let mut bytes = report.encode();
        assert_eq!(CopyReport::decode(&bytes), Ok(report));
        assert_eq!(CopyReport::decode(&CopyReport::default().encode()), Ok(CopyReport::default()));
        assert!((0..bytes.len()).all(|length| CopyReport::decode(&bytes[..length]).is_err()));
        *bytes.last_mut().expect("an image") ^= 1;
        assert!(CopyReport::decode(&bytes).is_err());
    }
}
