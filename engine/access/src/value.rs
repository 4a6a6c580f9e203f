//! The stored format of a value: a tag byte, followed by data whose format depends on the tag.
//!
//! The format is self-describing, so no type lookup is needed, whether by a reader without a catalog or for a
//! user-defined domain or enum. Integers omit redundant sign-extension bytes, and text of up to 127 bytes has its
//! length in the tag. Every value has exactly one encoding, so HOT updates can compare values by their bytes.
//!
//! ```text
//! 00          NULL                     30 float4   34 pg_lsn        38 timestamptz
//! 01 02       false, true              31 float8   35 time          39 interval
//! 03          "char"                   32 xid8     36 timetz        3a uuid
//! 04..06      int2 in 0 to 2 bytes     33 tid      37 timestamp     3b enum
//! 08..0c      int4 in 0 to 4 bytes     40 numeric  42 bytea  44 array    46 jsonb
//! 10..18      int8 in 0 to 8 bytes     41 text     43 bits   45 record   47 jsonpath   48 geometry
//! 20..24      oid in 0 to 4 bytes      49 tsvector 4a tsquery  4b range   4c multirange
//!                                      4d an extension's type: length of its key, its bytes
//! 4e          a compressed value       each of 40 to 4e: a length, then that many bytes
//! 28..2c      date in 0 to 4 bytes     3c macaddr  3d macaddr8   3e inet
//! 50          TOAST pointer, 10 bytes
//! 80..ff      text of 0 to 127 bytes
//! ```

use std::sync::Arc;

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{
    ArrayValue, Attribute, BitString, Datum, Dimension, EnumValue, Geometry, Inet, Interval, JsonPath,
    JsonbRef, JsonbValue, RecordValue, TidValue, TimeTz, TsQuery, TsVector, TupleDesc,
};

mod compound;
pub(crate) mod compressed;
mod encode;
pub(crate) mod filter;
mod in_place;
mod numeric;
mod range;
mod short;

pub use compound::StoredArray;
pub use encode::{encode, encode_if_short};
use encode::{encode_nested, put_length_prefixed, put_tagged};
use redoubt_page::put_varint;
pub use short::put_text;
use short::{put_signed, put_unsigned};

pub(crate) const TAG_NULL: u8 = 0x00;
const TAG_FALSE: u8 = 0x01;
const TAG_TRUE: u8 = 0x02;
const TAG_CHAR: u8 = 0x03;
const TAG_INT2: u8 = 0x04;
const TAG_INT4: u8 = 0x08;
const TAG_INT8: u8 = 0x10;
const TAG_OID: u8 = 0x20;
const TAG_DATE: u8 = 0x28;
const TAG_FLOAT4: u8 = 0x30;
const TAG_FLOAT8: u8 = 0x31;
const TAG_XID8: u8 = 0x32;
const TAG_TID: u8 = 0x33;
const TAG_LSN: u8 = 0x34;
const TAG_TIME: u8 = 0x35;
const TAG_TIMETZ: u8 = 0x36;
const TAG_TIMESTAMP: u8 = 0x37;
const TAG_TIMESTAMPTZ: u8 = 0x38;
const TAG_INTERVAL: u8 = 0x39;
const TAG_UUID: u8 = 0x3a;
const TAG_ENUM: u8 = 0x3b;
const TAG_MACADDR: u8 = 0x3c;
const TAG_MACADDR8: u8 = 0x3d;
const TAG_INET: u8 = 0x3e;
/// The size of a stored `inet`: an IPv6 flag, the prefix length, and the address.
const INET_BYTES: usize = 18;
const TAG_NUMERIC: u8 = 0x40;
const TAG_TEXT: u8 = 0x41;
const TAG_BYTEA: u8 = 0x42;
const TAG_BIT: u8 = 0x43;
const TAG_ARRAY: u8 = 0x44;
const TAG_RECORD: u8 = 0x45;
const TAG_JSONB: u8 = 0x46;
const TAG_JSONPATH: u8 = 0x47;
const TAG_GEOMETRY: u8 = 0x48;
const TAG_TSVECTOR: u8 = 0x49;
const TAG_TSQUERY: u8 = 0x4a;
const TAG_RANGE: u8 = 0x4b;
const TAG_MULTIRANGE: u8 = 0x4c;
const TAG_EXTENSION: u8 = 0x4d;
/// The tag of an inline compressed value. These occur only in a [`crate::MaybeToastedTuple`].
pub(crate) const TAG_COMPRESSED: u8 = 0x4e;
/// The tag of a 10-byte pointer to an out-of-line value. These occur only in a [`crate::MaybeToastedTuple`].
pub(crate) const TAG_EXTERNAL: u8 = 0x50;
const TAG_SHORT_TEXT: u8 = 0x80;

/// The maximum nesting depth of arrays and records, so that a corrupt page cannot overflow the stack.
const MAX_NESTING_DEPTH: u32 = 64;

/// Decodes a stored `numeric` (tag included) as an integer multiple of `10^-scale`, and that scale. Returns `None` if
/// it is not finite, or is too large or too precise for sums to fit in 128 bits (`10^20`, 18 decimals).
pub fn decode_scaled_numeric(stored: &[u8]) -> Option<(i128, u32)> {
    let mut values = ValueReader::new(stored);
    match values.read_byte() {
        Ok(TAG_NUMERIC) => numeric::decode_scaled(values.read_length_prefixed().ok()?),
        _ => None,
    }
}

/// Appends `units * 10^-scale` as a stored `numeric` (tag included) with display scale `scale`. The scale must be at
/// most 36.
pub fn put_scaled_numeric(units: i128, scale: u32, out: &mut Vec<u8>) {
    assert!(scale <= 36, "{scale} decimals are more than a product has");
    let start = begin_length_prefixed(out);
    numeric::encode_scaled(units, scale, out);
    end_length_prefixed(out, start, TAG_NUMERIC);
}

/// Returns the bytes of a stored `jsonb` (tag included) without validating them, or `None` for any other value.
#[inline]
pub fn stored_jsonb(stored: &[u8]) -> Option<&[u8]> {
    ValueReader::new(stored.strip_prefix(&[TAG_JSONB])?).read_length_prefixed().ok()
}

/// Validates bytes that [`stored_jsonb`] has returned.
///
/// # Errors
/// `XX001` if the data is corrupt.
pub fn check_jsonb(bytes: &[u8]) -> PgResult<()> {
    if JsonbValue::is_valid(bytes) { Ok(()) } else { Err(corrupt_value_error("a jsonb")) }
}

/// Appends a part of a `jsonb` document as a stored value (tag included).
#[inline]
pub fn put_jsonb(value: JsonbRef<'_>, out: &mut Vec<u8>) {
    let start = begin_length_prefixed(out);
    value.write_stored(out);
    end_length_prefixed(out, start, TAG_JSONB);
}

/// Leaves room for a tag and a short length, and returns the offset of the body that follows them.
#[inline]
fn begin_length_prefixed(out: &mut Vec<u8>) -> usize {
    out.extend([0, 0]);
    out.len()
}

/// Fills in the tag and the length of the body that has been appended from `start` on.
#[inline]
fn end_length_prefixed(out: &mut Vec<u8>, start: usize, tag: u8) {
    let (end, len) = (out.len(), out.len() - start);
    out[start - 2] = tag;
    if len < 0x80 {
        out[start - 1] = len as u8;
        return;
    }
    put_varint(out, len as u64);
    let (mut length, length_bytes) = ([0; 10], out.len() - end);
    length[..length_bytes].copy_from_slice(&out[end..]);
    out.pop();
    out.copy_within(start..end, start - 1 + length_bytes);
    out[start - 1..][..length_bytes].copy_from_slice(&length[..length_bytes]);
}

/// A cursor over stored values. Corrupt data causes an `XX001` error, never a panic.
#[derive(Clone, Copy, Debug)]
pub struct ValueReader<'a> {
    rest: &'a [u8],
    depth: u32,
}

impl<'a> ValueReader<'a> {
    /// Creates a reader positioned at the first value in `bytes`.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, depth: 0 }
    }

    /// Reads the next value.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    #[inline]
    pub fn read(&mut self) -> PgResult<Datum> {
        let mut value = Datum::Null;
        self.read_into(&mut value).map(|()| value)
    }

    #[inline(never)]
    fn read_uncommon_type(&mut self, tag: u8) -> PgResult<Datum> {
        Ok(match tag {
            TAG_CHAR => Datum::Char(self.read_byte()?),
            TAG_INT2..=0x06 => Datum::Int2(self.read_signed(tag - TAG_INT2)? as i16),
            TAG_OID..=0x24 => Datum::Oid(self.read_unsigned(tag - TAG_OID)?),
            TAG_FLOAT4 => Datum::Float4(f32::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_XID8 => Datum::Xid8(u64::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_LSN => Datum::Lsn(u64::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_TIME => Datum::Time(i64::from_le_bytes(self.read_fixed_bytes()?)),
            TAG_TID => Datum::Tid(TidValue {
                block: u32::from_le_bytes(self.read_fixed_bytes()?),
                slot: u16::from_le_bytes(self.read_fixed_bytes()?),
            }),
            TAG_TIMETZ => Datum::TimeTz(TimeTz {
                time_us: i64::from_le_bytes(self.read_fixed_bytes()?),
                offset_west_s: i32::from_le_bytes(self.read_fixed_bytes()?),
            }),
            TAG_INTERVAL => Datum::Interval(Interval {
                months: i32::from_le_bytes(self.read_fixed_bytes()?),
                days: i32::from_le_bytes(self.read_fixed_bytes()?),
                usecs: i64::from_le_bytes(self.read_fixed_bytes()?),
            }),
            TAG_ENUM => Datum::Enum(EnumValue {
                oid: u32::from_le_bytes(self.read_fixed_bytes()?),
                sort_order: f32::from_le_bytes(self.read_fixed_bytes()?),
            }),
            TAG_MACADDR => Datum::Macaddr(self.read_fixed_bytes()?),
            TAG_MACADDR8 => Datum::Macaddr8(self.read_fixed_bytes()?),
            TAG_INET => self.read_inet()?,
            TAG_TEXT => Datum::Text(decode_text(self.read_length_prefixed()?)?),
            TAG_BYTEA => Datum::Bytea(self.read_length_prefixed()?.into()),
            TAG_BIT => self.nested_reader()?.read_bit_string()?,
            TAG_JSONB => {
                let bytes = self.read_length_prefixed()?;
                check_jsonb(bytes)?;
                Datum::Jsonb(JsonbValue::from_valid_bytes(bytes)?)
            }
            TAG_JSONPATH => {
                let text = std::str::from_utf8(self.read_length_prefixed()?)
                    .map_err(|_| corrupt_value_error("a jsonpath"))?;
                let path = redoubt_error::propagate_transient_error(JsonPath::parse(text))?;
                Datum::JsonPath(Arc::new(path.map_err(|_| corrupt_value_error("a jsonpath"))?))
            }
            TAG_GEOMETRY => decode_geometry(self.read_length_prefixed()?)?,
            TAG_TSVECTOR => match TsVector::from_bytes(self.read_length_prefixed()?) {
                Ok(value) => Datum::TsVector(Arc::new(value)),
                Err(_) => return Err(corrupt_value_error("a tsvector")),
            },
            TAG_TSQUERY => match TsQuery::from_bytes(self.read_length_prefixed()?) {
                Ok(value) => Datum::TsQuery(Arc::new(value)),
                Err(_) => return Err(corrupt_value_error("a tsquery")),
            },
            TAG_EXTENSION => self
                .nested_reader()
                .and_then(|mut body| Datum::from_extension_bytes(body.read_length_prefixed()?, body.rest))?,
            TAG_RECORD => self.nested_reader()?.read_record()?,
            TAG_RANGE => Datum::Range(Arc::new(range::decode(self.nested_reader()?)?)),
            TAG_MULTIRANGE => Datum::Multirange(Arc::new(range::decode(self.nested_reader()?)?)),
            _ => return Err(corrupt_value_error("unknown tag")),
        })
    }

    /// Skips the next value.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    #[inline]
    pub fn skip(&mut self) -> PgResult<()> {
        self.skip_many(1)
    }

    /// Returns the stored bytes of the next value, including its tag.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    #[inline]
    pub fn next_stored_bytes(&mut self) -> PgResult<&'a [u8]> {
        let before = self.rest;
        self.skip()?;
        Ok(&before[..before.len() - self.rest.len()])
    }

    /// Reads the next value, which must be text or NULL, without copying it.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt or the value has another type.
    #[inline]
    pub fn read_text(&mut self) -> PgResult<Option<&'a str>> {
        let bytes = match self.read_byte()? {
            TAG_NULL => return Ok(None),
            tag @ TAG_SHORT_TEXT.. => self.take_bytes(usize::from(tag & 0x7f))?,
            TAG_TEXT => self.read_length_prefixed()?,
            _ => return Err(corrupt_value_error("a value that is no text")),
        };
        std::str::from_utf8(bytes).map(Some).map_err(|_| corrupt_value_error("a text that is not UTF-8"))
    }

    /// Like [`ValueReader::next_stored_bytes`], but returns `None` for NULL.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    #[inline]
    pub fn next_non_null_bytes(&mut self) -> PgResult<Option<&'a [u8]>> {
        let raw = self.next_stored_bytes()?;
        Ok(if raw == [TAG_NULL] { None } else { Some(raw) })
    }

    /// Whether all values have been read.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    #[inline]
    fn take_bytes(&mut self, len: usize) -> PgResult<&'a [u8]> {
        let (taken, rest) =
            self.rest.split_at_checked(len).ok_or_else(|| corrupt_value_error("it ends too early"))?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn read_byte(&mut self) -> PgResult<u8> {
        let (&first, rest) =
            self.rest.split_first().ok_or_else(|| corrupt_value_error("it ends too early"))?;
        self.rest = rest;
        Ok(first)
    }

    #[inline]
    fn read_fixed_bytes<const N: usize>(&mut self) -> PgResult<[u8; N]> {
        let (taken, rest) =
            self.rest.split_first_chunk().ok_or_else(|| corrupt_value_error("it ends too early"))?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline(always)]
    fn read_signed(&mut self, len: u8) -> PgResult<i64> {
        Ok(self.read_into_high_bytes(len)?.cast_signed().wrapping_shr(unused_word_bits(len)))
    }

    #[inline]
    fn read_unsigned(&mut self, len: u8) -> PgResult<u32> {
        Ok(self.read_into_high_bytes(len)?.wrapping_shr(unused_word_bits(len)) as u32)
    }

    /// Reads up to eight bytes into the most significant bytes of a word, with a single load if enough input remains.
    #[inline(always)]
    fn read_into_high_bytes(&mut self, len: u8) -> PgResult<u64> {
        let bytewise = || redoubt_functions::key::leading_u64(self.rest).swap_bytes();
        let word = self.rest.first_chunk().map_or_else(bytewise, |bytes| u64::from_le_bytes(*bytes));
        self.take_bytes(usize::from(len))
            .map(|_| if len == 0 { 0 } else { word.wrapping_shl(unused_word_bits(len)) })
    }

    #[inline]
    fn read_varint(&mut self) -> PgResult<u64> {
        let mut value = 0;
        for shift in (0..63).step_by(7) {
            let byte = self.read_byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(corrupt_value_error("a length without end"))
    }

    fn read_len(&mut self) -> PgResult<usize> {
        usize::try_from(self.read_varint()?).map_err(|_| corrupt_value_error("a length beyond memory"))
    }

    #[inline]
    fn read_oid(&mut self) -> PgResult<u32> {
        u32::try_from(self.read_varint()?).map_err(|_| corrupt_value_error("an OID beyond 32 bits"))
    }

    #[inline]
    fn read_length_prefixed(&mut self) -> PgResult<&'a [u8]> {
        if let [len @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return self.take_bytes(usize::from(*len));
        }
        let len = self.read_len()?;
        self.take_bytes(len)
    }

    #[inline]
    fn nested_reader(&mut self) -> PgResult<Self> {
        if self.depth == MAX_NESTING_DEPTH {
            return Err(corrupt_value_error("it is nested too deeply"));
        }
        Ok(Self { rest: self.read_length_prefixed()?, depth: self.depth + 1 })
    }

    fn read_inet(&mut self) -> PgResult<Datum> {
        let is_v6 = match self.read_byte()? {
            0 => false,
            1 => true,
            _ => return Err(corrupt_value_error("an address family")),
        };
        let value = Inet { is_v6, mask_bits: self.read_byte()?, address: self.read_fixed_bytes()? };
        if value.mask_bits > if is_v6 { 128 } else { 32 } {
            return Err(corrupt_value_error("a network part too long"));
        }
        Ok(Datum::Inet(value))
    }

    fn read_bit_string(&mut self) -> PgResult<Datum> {
        let len_bits =
            u32::try_from(self.read_varint()?).map_err(|_| corrupt_value_error("a bit string too long"))?;
        if self.rest.len() != (len_bits as usize).div_ceil(8) {
            return Err(corrupt_value_error("a bit string of the wrong length"));
        }
        Ok(Datum::Bit(Arc::new(BitString { len_bits, bytes: self.rest.into() })))
    }
}

/// Returns the number of bits in a word that `len` bytes leave unused, modulo 64.
#[inline(always)]
fn unused_word_bits(len: u8) -> u32 {
    (8 * u32::from(len)).wrapping_neg()
}

fn decode_geometry(bytes: &[u8]) -> PgResult<Datum> {
    let (kind, rest) = bytes.split_first().ok_or_else(|| corrupt_value_error("a geometric value"))?;
    let (numbers, left) = rest.as_chunks::<8>();
    let numbers: Vec<f64> = numbers.iter().map(|number| f64::from_le_bytes(*number)).collect();
    let value = Geometry::from_kind_and_coordinates(*kind, &numbers).filter(|_| left.is_empty());
    value
        .map(|value| Datum::Geometry(Arc::new(value)))
        .ok_or_else(|| corrupt_value_error("a geometric value"))
}

fn decode_text(bytes: &[u8]) -> PgResult<Arc<str>> {
    std::str::from_utf8(bytes).map(Arc::from).map_err(|_| corrupt_value_error("text that is not UTF-8"))
}

#[cold]
pub(crate) fn corrupt_value_error(what: &str) -> PgError {
    PgError::data_corrupted(format!("a stored value is damaged: {what}"))
}
