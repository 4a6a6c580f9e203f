//! Encoding of the integers, lists and shared structures in messages and control files: little endian, fixed width,
//! with lengths before contents. Decoding never panics, and never allocates space for more elements than the input
//! could contain.

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{DecodeError as RecordDecodeError, Lsn, MembershipEpoch, PgId, VolumeEpoch};

use crate::batch::BatchError;
use crate::geometry::{GroupMember, Membership, ReadWriteQuorums};
use crate::history::{HistoryError, TruncatedRange, TruncationHistory};
use crate::ids::{NodeId, RequestId, SegmentId, VolumeId, Zone};
use crate::message::Address;
use crate::quorum::{MAX_QUORUM_DEPTH, MAX_QUORUM_SEGMENTS, MAX_QUORUM_TERMS, QuorumError, QuorumSet};

/// In the place of a history's number of ranges, this says that the history equals the previous one in the frame.
const REPEATED_HISTORY: u32 = u32::MAX;

/// Why bytes cannot be decoded as a message or a stored control state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end inside a field.
    #[error("the bytes end inside a field")]
    Truncated,
    /// Bytes are left over.
    #[error("{0} bytes are left over")]
    Trailing(usize),
    /// The bytes use a protocol version that this build does not support.
    #[error("protocol version {0} is not supported")]
    Version(u8),
    /// The message kind is unknown.
    #[error("unknown message kind {0}")]
    Kind(u8),
    /// A length or count exceeds its limit.
    #[error("{field} is out of range: {value}")]
    OutOfRange {
        /// The field's name.
        field: &'static str,
        /// The value that was found.
        value: u64,
    },
    /// The records are not a valid batch.
    #[error("bad batch: {0}")]
    Batch(#[from] BatchError),
    /// The truncated ranges are not a valid history.
    #[error("bad history: {0}")]
    History(#[from] HistoryError),
    /// The quorums are not valid.
    #[error("bad quorum: {0}")]
    Quorum(#[from] QuorumError),
}

impl From<RecordDecodeError> for DecodeError {
    fn from(error: RecordDecodeError) -> DecodeError {
        DecodeError::Batch(BatchError::Record(error))
    }
}

/// Appends encoded values to a buffer.
pub(crate) struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    /// The last history that was written to the frame.
    pub(crate) last_history: Option<Arc<TruncationHistory>>,
}

impl<'a> Encoder<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Encoder<'a> {
        Encoder { out, last_history: None }
    }

    pub(crate) fn u8(&mut self, value: u8) {
        self.out.push(value);
    }

    pub(crate) fn u16(&mut self, value: u16) {
        self.out.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn u32(&mut self, value: u32) {
        self.out.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn u64(&mut self, value: u64) {
        self.out.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn bool(&mut self, value: bool) {
        self.u8(u8::from(value));
    }

    pub(crate) fn list_len(&mut self, value: usize) {
        self.u32(u32::try_from(value).expect("lists are bounded far below 2^32"));
    }

    pub(crate) fn bytes(&mut self, value: &[u8]) {
        self.out.extend_from_slice(value);
    }

    pub(crate) fn varint(&mut self, value: u64) {
        redoubt_page::put_varint(self.out, value);
    }

    pub(crate) fn lsn(&mut self, value: Lsn) {
        self.u64(value.get());
    }

    pub(crate) fn address(&mut self, address: Address) {
        self.u32(address.pg.get());
        self.u64(address.segment.get());
    }

    pub(crate) fn history(&mut self, history: &Arc<TruncationHistory>) {
        self.u64(history.epoch().get());
        if self.last_history.replace(Arc::clone(history)).as_ref() == Some(history) {
            return self.u32(REPEATED_HISTORY);
        }
        self.list_len(history.ranges().len());
        for range in history.ranges() {
            self.lsn(range.start_lsn);
            self.lsn(range.end_lsn);
            self.u64(range.epoch.get());
        }
    }

    pub(crate) fn membership(&mut self, membership: &Membership) {
        self.u64(membership.epoch().get());
        self.list_len(membership.members().len());
        for member in membership.members() {
            self.u64(member.segment.get());
            self.u16(member.node.get());
            self.u8(member.zone.get());
            self.lsn(member.join_lsn);
        }
        self.list_len(membership.quorum_alternatives().len());
        for pair in membership.quorum_alternatives() {
            self.quorum(&pair.write);
            self.quorum(&pair.read);
        }
    }

    pub(crate) fn quorum(&mut self, quorum: &QuorumSet) {
        match quorum {
            QuorumSet::AtLeast { min_count, segments } => {
                self.u8(0);
                self.u8(*min_count);
                self.list_len(segments.len());
                segments.iter().for_each(|s| self.u64(s.get()));
            }
            QuorumSet::And(terms) => self.quorum_terms(1, terms),
            QuorumSet::Or(terms) => self.quorum_terms(2, terms),
        }
    }

    fn quorum_terms(&mut self, tag: u8, terms: &[QuorumSet]) {
        self.u8(tag);
        self.list_len(terms.len());
        terms.iter().for_each(|t| self.quorum(t));
    }
}

/// A cursor over untrusted bytes.
pub(crate) struct Decoder<'a> {
    bytes: &'a [u8],
    position: usize,
    /// The last history that was read from the frame.
    last_history: Option<Arc<TruncationHistory>>,
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Decoder<'a> {
        Decoder { bytes, position: 0, last_history: None }
    }

    /// How many bytes have been read.
    pub(crate) fn position(&self) -> usize {
        self.position
    }

    pub(crate) fn remaining(&self) -> usize {
        self.bytes.len() - self.position
    }

    /// Checks that everything was read.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        if self.remaining() == 0 { Ok(()) } else { Err(DecodeError::Trailing(self.remaining())) }
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        if len > self.remaining() {
            return Err(DecodeError::Truncated);
        }
        let taken = &self.bytes[self.position..self.position + len];
        self.position += len;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.take(N)?.try_into().map_err(|_| DecodeError::Truncated)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    pub(crate) fn bool(&mut self, field: &'static str) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::OutOfRange { field, value: u64::from(other) }),
        }
    }

    /// Reads the length of a list whose elements take at least `each_bytes` each. A length that the input cannot
    /// contain is rejected before anything is allocated.
    pub(crate) fn list_len(&mut self, field: &'static str, each_bytes: usize) -> Result<usize, DecodeError> {
        let count = self.u32()?;
        let fits = usize::try_from(count).ok().filter(|c| *c <= self.remaining() / each_bytes);
        fits.ok_or(DecodeError::OutOfRange { field, value: u64::from(count) })
    }

    pub(crate) fn varint(&mut self, field: &'static str) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let digit = u64::from(byte & 0x7f);
            let wrapped = shift == 63 && byte > 1;
            let padded = shift > 0 && byte == 0;
            if wrapped || padded {
                return Err(DecodeError::OutOfRange { field, value });
            }
            value |= digit << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::OutOfRange { field, value })
    }

    pub(crate) fn lsn(&mut self) -> Result<Lsn, DecodeError> {
        Ok(Lsn::new(self.u64()?))
    }

    pub(crate) fn address(&mut self) -> Result<Address, DecodeError> {
        Ok(Address { pg: PgId::new(self.u32()?), segment: self.segment_id()? })
    }

    pub(crate) fn segment_id(&mut self) -> Result<SegmentId, DecodeError> {
        Ok(SegmentId::new(self.u64()?))
    }

    pub(crate) fn request_id(&mut self) -> Result<RequestId, DecodeError> {
        Ok(RequestId::new(self.u64()?))
    }

    pub(crate) fn volume_epoch(&mut self) -> Result<VolumeEpoch, DecodeError> {
        Ok(VolumeEpoch::new(self.u64()?))
    }

    pub(crate) fn membership_epoch(&mut self) -> Result<MembershipEpoch, DecodeError> {
        Ok(MembershipEpoch::new(self.u64()?))
    }

    pub(crate) fn volume_id(&mut self) -> Result<VolumeId, DecodeError> {
        Ok(VolumeId::new(self.array()?))
    }

    /// Reads a history. One that repeats the previous history shares its memory.
    pub(crate) fn history(&mut self) -> Result<Arc<TruncationHistory>, DecodeError> {
        let epoch = self.volume_epoch()?;
        let bad_repetition = DecodeError::OutOfRange { field: "repeated history", value: epoch.get() };
        if self.bytes[self.position..].starts_with(&REPEATED_HISTORY.to_le_bytes()) {
            self.u32()?;
            return self.last_history.clone().filter(|last| last.epoch() == epoch).ok_or(bad_repetition);
        }
        let count = self.list_len("truncated ranges", 24)?;
        let mut ranges = Vec::with_capacity(count);
        for _ in 0..count {
            ranges.push(TruncatedRange {
                start_lsn: self.lsn()?,
                end_lsn: self.lsn()?,
                epoch: self.volume_epoch()?,
            });
        }
        let history = Arc::new(TruncationHistory::from_ranges(epoch, ranges)?);
        if self.last_history.replace(Arc::clone(&history)).as_ref() == Some(&history) {
            return Err(bad_repetition);
        }
        Ok(history)
    }

    pub(crate) fn membership(&mut self) -> Result<Membership, DecodeError> {
        let epoch = self.membership_epoch()?;
        let count = self.list_len("members", 19)?;
        if count > MAX_QUORUM_SEGMENTS {
            return Err(DecodeError::OutOfRange { field: "members", value: count as u64 });
        }
        let mut members = Vec::with_capacity(count);
        for _ in 0..count {
            members.push(GroupMember {
                segment: self.segment_id()?,
                node: NodeId::new(self.u16()?),
                zone: Zone::new(self.u8()?),
                join_lsn: self.lsn()?,
            });
        }
        let count = self.list_len("quorum pairs", 12)?;
        if count > MAX_QUORUM_TERMS {
            return Err(DecodeError::OutOfRange { field: "quorum pairs", value: count as u64 });
        }
        let mut alternatives = Vec::with_capacity(count);
        for _ in 0..count {
            alternatives.push(ReadWriteQuorums {
                write: self.quorum(MAX_QUORUM_DEPTH)?,
                read: self.quorum(MAX_QUORUM_DEPTH)?,
            });
        }
        Ok(Membership::new(epoch, members, alternatives)?)
    }

    fn quorum(&mut self, depth_left: usize) -> Result<QuorumSet, DecodeError> {
        let tag = self.u8()?;
        if tag == 0 {
            let min_count = self.u8()?;
            let count = self.list_len("quorum segments", 8)?;
            if count > MAX_QUORUM_SEGMENTS {
                return Err(DecodeError::OutOfRange { field: "quorum segments", value: count as u64 });
            }
            let segments = (0..count).map(|_| self.segment_id()).collect::<Result<Vec<_>, _>>()?;
            return Ok(QuorumSet::AtLeast { min_count, segments });
        }
        let depth_left = depth_left.checked_sub(1).ok_or(QuorumError::TooDeep)?;
        let count = self.list_len("quorum terms", 5)?;
        if count > MAX_QUORUM_TERMS {
            return Err(DecodeError::OutOfRange { field: "quorum terms", value: count as u64 });
        }
        let terms = (0..count).map(|_| self.quorum(depth_left)).collect::<Result<Vec<_>, _>>()?;
        match tag {
            1 => Ok(QuorumSet::And(terms)),
            2 => Ok(QuorumSet::Or(terms)),
            other => Err(DecodeError::OutOfRange { field: "quorum tag", value: u64::from(other) }),
        }
    }
}
