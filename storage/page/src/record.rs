//! Redo records. Each has a header and the operations on one page, in a self-delimiting encoding.
//!
//! ```text
//! length  varint   bytes that follow
//! flags   u8       bit 0: CPL
//! lsn     varint
//! page    varint
//! pg      varint
//! three distances varint each: lsn - previous LSN in the PG, of the page, in the volume
//! ops     to the end
//! ```

use alloc::vec::Vec;

use crate::ids::{Lsn, PageId, PgId};
use crate::op::{Op, Ops, TAG_COMPRESSED_IMAGE};
use crate::varint::{DecodeError, MAX_VARINT_BYTES, Reader, put_varint, varint_len, write_varint};

/// The maximum size of an encoded record, including the length field.
pub const MAX_RECORD_BYTES: usize = 64 * 1024;
/// The maximum size of an encoded record header: three bytes of length, the flags, and six varints (the LSN, page,
/// protection group and three previous LSNs).
pub const MAX_RECORD_HEADER_BYTES: usize = 3 + 1 + MAX_VARINT_BYTES + 7 + 5 + 3 * MAX_VARINT_BYTES;
/// The maximum size of a record's encoded operations, such that the record stays within its size limit with any header.
pub const MAX_OPS_BYTES: usize = MAX_RECORD_BYTES - MAX_RECORD_HEADER_BYTES;
/// The maximum number of pages that one mini-transaction changes. Larger work is split into several.
pub const MAX_MTR_PAGES: usize = 64;
/// The maximum encoded size of one mini-transaction.
pub const MAX_MTR_BYTES: usize = 1024 * 1024;

/// A record's flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RecordFlags(u8);

impl RecordFlags {
    /// The empty set of flags.
    pub const NONE: Self = Self(0);
    /// Marks the last record of a mini-transaction. The volume is consistent at its LSN.
    pub const CPL: Self = Self(1);

    /// Whether this is a consistency point.
    #[inline]
    pub const fn is_cpl(self) -> bool {
        self.0 & Self::CPL.0 != 0
    }

    /// The flags as an encoded byte.
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// Decodes the flags. Returns `None` if an unknown bit is set.
    pub const fn from_bits(bits: u8) -> Option<Self> {
        if bits & !Self::CPL.0 == 0 { Some(Self(bits)) } else { None }
    }
}

/// A record's position in the volume, in its protection group, and in its page's history.
///
/// Every previous LSN is below `lsn`. [`Lsn::ZERO`] means that there is no previous record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordHeader {
    /// The record's LSN, at least 1.
    pub lsn: Lsn,
    /// The page that the record changes.
    pub page_id: PageId,
    /// The protection group of the record's page.
    pub pg: PgId,
    /// The previous record in the same protection group. A segment uses it to detect gaps.
    pub prev_pg_lsn: Lsn,
    /// The previous record for the same page, which is the page version that this change applies to.
    pub prev_page_lsn: Lsn,
    /// The previous record in the volume. Recovery follows this chain. It is not always `lsn - 1`, because of truncated
    /// ranges.
    pub prev_volume_lsn: Lsn,
    /// The record's flags.
    pub flags: RecordFlags,
}

impl RecordHeader {
    #[inline]
    fn body_bytes(&self) -> usize {
        1 + varint_len(self.lsn.get())
            + varint_len(self.page_id.get())
            + varint_len(u64::from(self.pg.get()))
            + self.previous_lsns().iter().map(|&prev| varint_len(self.lsn.records_since(prev))).sum::<usize>()
    }

    const fn previous_lsns(&self) -> [Lsn; 3] {
        [self.prev_pg_lsn, self.prev_page_lsn, self.prev_volume_lsn]
    }
}

/// The number of bytes that [`encode_record`] will append.
pub fn encoded_len(header: &RecordHeader, ops_bytes: usize) -> usize {
    let body = header.body_bytes() + ops_bytes;
    varint_len(body as u64) + body
}

/// Appends a record made of `header` and encoded operations ([`crate::OpsBuf::as_bytes`]).
///
/// # Panics
/// Panics if a previous LSN is not below the record's own, there is no operation, or the record exceeds
/// [`MAX_RECORD_BYTES`]. The writer's invariants are then broken, and nothing that it sends can be trusted.
pub fn encode_record(header: &RecordHeader, ops: &[u8], out: &mut Vec<u8>) {
    assert!(!ops.is_empty(), "record {} has no operation", header.lsn);
    assert!(
        header.previous_lsns().iter().all(|&prev| prev < header.lsn),
        "record {} follows itself or a later one: {header:?}",
        header.lsn
    );
    let mut fields = [0; MAX_RECORD_HEADER_BYTES];
    fields[0] = header.flags.bits();
    let mut end = 1;
    let [in_pg, in_page, in_volume] = header.previous_lsns().map(|prev| header.lsn.records_since(prev));
    for value in [header.lsn.get(), header.page_id.get(), header.pg.get().into(), in_pg, in_page, in_volume] {
        write_varint(value, |byte| {
            fields[end] = byte;
            end += 1;
        });
    }
    let body_bytes = end + ops.len();
    let record_bytes = varint_len(body_bytes as u64) + body_bytes;
    assert!(record_bytes <= MAX_RECORD_BYTES, "record {} has {record_bytes} bytes", header.lsn);
    out.reserve(record_bytes);
    put_varint(out, body_bytes as u64);
    out.extend_from_slice(&fields[..end]);
    out.extend_from_slice(ops);
}

/// A decoded view of one encoded record. All its operations have been validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    header: RecordHeader,
    ops: &'a [u8],
    bytes: &'a [u8],
}

impl<'a> RecordRef<'a> {
    /// The record's header.
    #[inline]
    pub const fn header(&self) -> &RecordHeader {
        &self.header
    }

    /// The record's LSN.
    #[inline]
    pub const fn lsn(&self) -> Lsn {
        self.header.lsn
    }

    /// The page that the record changes.
    #[inline]
    pub const fn page_id(&self) -> PageId {
        self.header.page_id
    }

    /// The record's operations, in order. There is at least one.
    #[inline]
    pub fn ops(&self) -> Ops<'a> {
        Ops::from_validated(self.ops)
    }

    /// Whether the record can be applied to any older version of its page. This is true of a page discard, and of an
    /// image that follows no record, such as the one that a clone logs when it first changes an inherited page.
    #[inline]
    pub fn applies_to_any_page_version(&self) -> bool {
        self.header.prev_page_lsn == Lsn::ZERO
            && matches!(
                self.ops().next(),
                Some(Op::FullImage { .. } | Op::CompressedImage { .. } | Op::Discard)
            )
    }

    /// Whether the record does nothing but discard its page.
    #[inline]
    pub fn is_discard(&self) -> bool {
        self.ops.len() == 1 && self.applies_to_any_page_version()
    }

    /// The record's operations in encoded form.
    #[inline]
    pub const fn ops_bytes(&self) -> &'a [u8] {
        self.ops
    }

    /// The whole encoded record.
    #[inline]
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }
}

/// Decodes exactly one record.
///
/// # Errors
/// Fails if the encoding is invalid, or with [`DecodeError::Trailing`] if bytes follow the record.
pub fn decode_record(bytes: &[u8]) -> Result<RecordRef<'_>, DecodeError> {
    let (record, rest) = decode_record_prefix(bytes)?;
    if rest.is_empty() { Ok(record) } else { Err(DecodeError::Trailing(rest.len())) }
}

/// Decodes the first record in `bytes`, and returns it with the remaining bytes.
///
/// # Errors
/// Fails if the encoding is invalid.
pub fn decode_record_prefix(bytes: &[u8]) -> Result<(RecordRef<'_>, &[u8]), DecodeError> {
    let (record, rest) = split_first_record(bytes)?;
    Ops::from_untrusted(record.ops)?;
    Ok((record, rest))
}

/// The information about a record that is needed to index it.
#[derive(Clone, Copy, Debug)]
pub struct RecordSummary {
    /// The record's header.
    pub header: RecordHeader,
    /// The record's encoded length.
    pub len_bytes: usize,
    /// Whether the record does nothing but discard its page.
    pub is_discard: bool,
    /// Whether the record's first operation is a compressed image.
    pub is_compressed_image: bool,
}

/// Iterates over summaries of concatenated records, and stops at the first with an invalid length or header. Operations
/// are not validated.
pub fn record_summaries(mut bytes: &[u8]) -> impl Iterator<Item = RecordSummary> {
    core::iter::from_fn(move || {
        let record;
        (record, bytes) = split_first_record(bytes).ok()?;
        let is_discard =
            record.ops.len() == 1 && Ops::from_untrusted(record.ops).is_ok() && record.is_discard();
        Some(RecordSummary {
            header: record.header,
            len_bytes: record.bytes.len(),
            is_discard,
            is_compressed_image: record.ops[0] == TAG_COMPRESSED_IMAGE,
        })
    })
}

/// Splits off the first record without validating its operations.
#[inline]
fn split_first_record(bytes: &[u8]) -> Result<(RecordRef<'_>, &[u8]), DecodeError> {
    let mut outer = Reader::new(bytes);
    let body = outer.length_prefixed_slice("record length", MAX_RECORD_BYTES)?;
    let record_bytes = bytes.len() - outer.rest().len();
    if record_bytes > MAX_RECORD_BYTES {
        return Err(DecodeError::OutOfRange { field: "record length", value: record_bytes as u64 });
    }
    let mut reader = Reader::new(body);
    let header = decode_header(&mut reader)?;
    let ops = reader.rest();
    if ops.is_empty() {
        return Err(DecodeError::NoOps);
    }
    Ok((RecordRef { header, ops, bytes: &bytes[..record_bytes] }, outer.rest()))
}

#[inline(always)]
fn decode_header(reader: &mut Reader<'_>) -> Result<RecordHeader, DecodeError> {
    let bits = reader.byte()?;
    let flags = RecordFlags::from_bits(bits).ok_or(DecodeError::UnknownFlags(bits))?;
    let lsn = Lsn::new(reader.varint()?);
    if lsn == Lsn::ZERO {
        return Err(DecodeError::OutOfRange { field: "LSN", value: 0 });
    }
    let page = reader.varint()?;
    let page_id = PageId::try_new(page).ok_or(DecodeError::OutOfRange { field: "page id", value: page })?;
    // The bound makes the cast lossless.
    let pg = PgId::new(reader.bounded_varint("protection group", u64::from(u32::MAX))? as u32);
    Ok(RecordHeader {
        lsn,
        page_id,
        pg,
        prev_pg_lsn: decode_previous_lsn(reader, lsn, "distance in the protection group")?,
        prev_page_lsn: decode_previous_lsn(reader, lsn, "distance in the page")?,
        prev_volume_lsn: decode_previous_lsn(reader, lsn, "distance in the volume")?,
        flags,
    })
}

#[inline(always)]
fn decode_previous_lsn(reader: &mut Reader<'_>, lsn: Lsn, field: &'static str) -> Result<Lsn, DecodeError> {
    let distance = reader.varint()?;
    let prev = if distance == 0 { None } else { lsn.checked_sub(distance) };
    prev.ok_or(DecodeError::OutOfRange { field, value: distance })
}

/// Iterates over concatenated encoded records. Iteration ends after an error, because the remaining bytes cannot be
/// delimited or trusted.
pub fn records(bytes: &[u8]) -> Records<'_> {
    Records { rest: bytes }
}

/// The iterator returned by [`records`].
#[derive(Clone, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    /// The bytes not yet decoded.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordRef<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        match decode_record_prefix(self.rest) {
            Ok((record, rest)) => {
                self.rest = rest;
                Some(Ok(record))
            }
            Err(error) => {
                self.rest = &[];
                Some(Err(error))
            }
        }
    }
}
