//! Variable-length integers in canonical LEB128, least significant byte first.
//!
//! Canonical means that a number has exactly one encoding. Decoding and re-encoding thus gives the same bytes, and two
//! nodes can compare records by comparing bytes.

use alloc::vec::Vec;

/// Why bytes cannot be decoded as a record or an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end inside a field.
    #[error("the bytes end inside a field")]
    Truncated,
    /// Bytes are left over where there should be none.
    #[error("{0} bytes are left over")]
    Trailing(usize),
    /// An integer is not in its shortest form, or does not fit in 64 bits.
    #[error("an integer is not in its shortest form, or exceeds 64 bits")]
    BadInteger,
    /// A field's value is outside its allowed range.
    #[error("{field} is out of range: {value}")]
    OutOfRange {
        /// The field's name.
        field: &'static str,
        /// The value that was found.
        value: u64,
    },
    /// The tag of an operation is unknown, or has a flag which that operation does not have.
    #[error("unknown operation tag {0:#04x}")]
    UnknownOp(u8),
    /// A record has a flag which this version does not know.
    #[error("unknown record flags {0:#04x}")]
    UnknownFlags(u8),
    /// A record without an operation.
    #[error("the record has no operation")]
    NoOps,
}

/// The longest encoding of a `u64`.
pub(crate) const MAX_VARINT_BYTES: usize = 10;

/// The encoded length of `value` in bytes.
#[inline]
pub(crate) const fn varint_len(value: u64) -> usize {
    let bits = 64 - (value | 1).leading_zeros() as usize;
    // Computes `bits / 7`, rounded up, without a division. Exact for up to 64 bits.
    (bits * 9 + 64) / 64
}

/// Appends `value` to `out` as a varint.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, value: u64) {
    write_varint(value, |byte| out.push(byte));
}

/// Calls `put` with each byte of the encoding of `value`.
#[inline(always)]
pub(crate) fn write_varint(mut value: u64, mut put: impl FnMut(u8)) {
    while value >= 0x80 {
        put(value as u8 | 0x80);
        value >>= 7;
    }
    put(value as u8);
}

/// A cursor over untrusted bytes. Every method either consumes what it returns or fails; none panics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    #[inline]
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Result<u8, DecodeError> {
        let (&first, rest) = self.rest.split_first().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(first)
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        let digit = |byte: u8, place: u32| u64::from(byte & 0x7f) << (7 * place);
        let value;
        (value, self.rest) = match *self.rest {
            [a @ ..0x80, ref rest @ ..] => (u64::from(a), rest),
            [a, b @ 1..0x80, ref rest @ ..] => (digit(a, 0) | digit(b, 1), rest),
            [a, b @ 0x80..=0xff, c @ 1..0x80, ref rest @ ..] => {
                (digit(a, 0) | digit(b, 1) | digit(c, 2), rest)
            }
            _ => self.multi_byte_varint()?,
        };
        Ok(value)
    }

    /// Decodes a multi-byte varint, and returns it with the remaining bytes. Takes `self` by value so that the caller's
    /// cursor can stay in registers.
    #[inline(never)]
    fn multi_byte_varint(mut self) -> Result<(u64, &'a [u8]), DecodeError> {
        let mut value = u64::from(self.byte()? & 0x7f);
        let mut shift = 7;
        loop {
            let byte = self.byte()?;
            let digit = u64::from(byte & 0x7f);
            // The tenth byte holds the last single bit of a u64; anything above does not fit.
            if shift == 63 && byte > 1 {
                return Err(DecodeError::BadInteger);
            }
            value |= digit << shift;
            if byte < 0x80 {
                // A final zero byte is redundant, so the encoding is not canonical.
                return if byte == 0 { Err(DecodeError::BadInteger) } else { Ok((value, self.rest)) };
            }
            shift += 7;
        }
    }

    /// Reads a varint that must be at most `max`.
    #[inline(always)]
    pub(crate) fn bounded_varint(&mut self, field: &'static str, max: u64) -> Result<u64, DecodeError> {
        let value = self.varint()?;
        if value <= max { Ok(value) } else { Err(DecodeError::OutOfRange { field, value }) }
    }

    #[inline(always)]
    pub(crate) fn u16(&mut self, field: &'static str) -> Result<u16, DecodeError> {
        // The bound makes the cast lossless.
        Ok(self.bounded_varint(field, u64::from(u16::MAX))? as u16)
    }

    /// Reads a length of at most `max`, then that many bytes.
    #[inline(always)]
    pub(crate) fn length_prefixed_slice(
        &mut self,
        field: &'static str,
        max: usize,
    ) -> Result<&'a [u8], DecodeError> {
        let len = self.bounded_varint(field, max as u64)? as usize;
        self.take(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_round_trip_in_their_shortest_form() {
        for value in
            [0, 1, 127, 128, 16_383, 16_384, u64::from(u32::MAX), 1 << 62, (1 << 63) - 1, 1 << 63, u64::MAX]
        {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            assert_eq!(bytes.len(), varint_len(value), "{value}");
            let mut reader = Reader::new(&bytes);
            assert_eq!(reader.varint(), Ok(value));
            assert!(reader.is_empty());
        }
        assert!((0..64).all(|bit| varint_len(1 << bit) == bit / 7 + 1));
        assert_eq!(varint_len(u64::MAX), MAX_VARINT_BYTES);
    }

    #[test]
    fn truncated_and_non_canonical_integers_are_rejected() {
        for (bytes, error) in [
            (&[][..], DecodeError::Truncated),
            (&[0x80], DecodeError::Truncated),
            (&[0x80, 0x00], DecodeError::BadInteger),
            (&[0xff, 0x80, 0x00], DecodeError::BadInteger),
            (&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02], DecodeError::BadInteger),
            (&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x81, 0x01], DecodeError::BadInteger),
        ] {
            assert_eq!(Reader::new(bytes).varint(), Err(error), "{bytes:?}");
        }
    }
}
