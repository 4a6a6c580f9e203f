//! Encodes values for storage.

use super::*;

/// Appends the stored form of a value to `out`.
///
/// # Errors
/// Fails if the value cannot be stored: `void`, or arrays and records nested too deeply. A value of several megabytes
/// can also exceed the memory limit.
pub fn encode(datum: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
    encode_nested(datum, out, 0)
}

/// Returns the stored form of a value, or `None` if it cannot be stored or is longer than `max_bytes`. Running out of
/// memory also gives `None`. Keep `max_bytes` to a few thousand, so that this hides no error: a value large enough to
/// exhaust memory is then too long anyway.
pub fn encode_if_short(datum: &Datum, max_bytes: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    redoubt_functions::interrupts::hold_interrupts(|| encode(datum, &mut bytes)).ok()?;
    (bytes.len() <= max_bytes).then_some(bytes)
}

pub(super) fn encode_nested(datum: &Datum, out: &mut Vec<u8>, depth: u32) -> PgResult<()> {
    match datum {
        Datum::Null => out.push(TAG_NULL),
        Datum::Bool(value) => out.push(if *value { TAG_TRUE } else { TAG_FALSE }),
        Datum::Char(value) => out.extend([TAG_CHAR, *value]),
        Datum::Int2(value) => put_signed(out, TAG_INT2, i64::from(*value)),
        Datum::Int4(value) => put_signed(out, TAG_INT4, i64::from(*value)),
        Datum::Int8(value) => put_signed(out, TAG_INT8, *value),
        Datum::Oid(value) => put_unsigned(out, TAG_OID, *value),
        Datum::Date(value) => put_signed(out, TAG_DATE, i64::from(*value)),
        Datum::Float4(value) => put_tagged(out, TAG_FLOAT4, &value.to_le_bytes()),
        Datum::Float8(value) => put_tagged(out, TAG_FLOAT8, &value.to_le_bytes()),
        Datum::Xid8(value) => put_tagged(out, TAG_XID8, &value.to_le_bytes()),
        Datum::Lsn(value) => put_tagged(out, TAG_LSN, &value.to_le_bytes()),
        Datum::Time(value) => put_tagged(out, TAG_TIME, &value.to_le_bytes()),
        Datum::Timestamp(value) => put_tagged(out, TAG_TIMESTAMP, &value.to_le_bytes()),
        Datum::TimestampTz(value) => put_tagged(out, TAG_TIMESTAMPTZ, &value.to_le_bytes()),
        Datum::Uuid(value) => put_tagged(out, TAG_UUID, value),
        Datum::Macaddr(value) => put_tagged(out, TAG_MACADDR, value),
        Datum::Macaddr8(value) => put_tagged(out, TAG_MACADDR8, value),
        Datum::Inet(value) => {
            put_tagged(out, TAG_INET, &[u8::from(value.is_v6), value.mask_bits]);
            out.extend(value.address);
        }
        Datum::Tid(value) => {
            put_tagged(out, TAG_TID, &value.block.to_le_bytes());
            out.extend(value.slot.to_le_bytes());
        }
        Datum::TimeTz(value) => {
            put_tagged(out, TAG_TIMETZ, &value.time_us.to_le_bytes());
            out.extend(value.offset_west_s.to_le_bytes());
        }
        Datum::Interval(value) => {
            put_tagged(out, TAG_INTERVAL, &value.months.to_le_bytes());
            out.extend(value.days.to_le_bytes());
            out.extend(value.usecs.to_le_bytes());
        }
        Datum::Enum(value) => {
            put_tagged(out, TAG_ENUM, &value.oid.to_le_bytes());
            out.extend(value.sort_order.to_le_bytes());
        }
        Datum::Text(value) => reserve_output(out, value.len()).map(|()| put_text(value, 0, out))?,
        Datum::Bytea(value) => put_bytes(out, TAG_BYTEA, value)?,
        Datum::Jsonb(value) => put_bytes(out, TAG_JSONB, value.as_bytes())?,
        Datum::TsVector(value) => put_bytes(out, TAG_TSVECTOR, value.as_bytes())?,
        Datum::Numeric(value) => {
            let start = begin_length_prefixed(out);
            numeric::encode(value, out)?;
            end_length_prefixed(out, start, TAG_NUMERIC);
        }
        other => {
            if depth == MAX_NESTING_DEPTH {
                let message =
                    format!("values nested more than {MAX_NESTING_DEPTH} levels deep cannot be stored");
                return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
            }
            let start = begin_length_prefixed(out);
            let tag = encode_body(other, out, depth).inspect_err(|_| out.truncate(start - 2))?;
            reserve_output(out, 0)?;
            end_length_prefixed(out, start, tag);
        }
    }
    Ok(())
}

fn put_bytes(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) -> PgResult<()> {
    reserve_output(out, bytes.len()).map(|()| put_length_prefixed(out, tag, bytes))
}

/// Reserves `more_bytes` in `out`, and fails if that would exceed the memory limit. The output can be far larger than
/// the input, because array elements and columns may share one large value in memory but are each stored in full.
#[inline]
pub(super) fn reserve_output(out: &mut Vec<u8>, more_bytes: usize) -> PgResult<()> {
    #[cold]
    pub(super) fn grow_output(out: &mut Vec<u8>, more_bytes: usize) -> PgResult<()> {
        redoubt_functions::memory::reserve_for_growth(out, out.capacity(), more_bytes)?;
        out.reserve(more_bytes);
        Ok(())
    }
    /// The maximum size of a tag and a length.
    pub(super) const MAX_VALUE_HEADER_BYTES: usize = 16;
    if out.len() + more_bytes < redoubt_functions::memory::MEMORY_MEASUREMENT_INTERVAL_BYTES {
        Ok(())
    } else {
        grow_output(out, more_bytes + MAX_VALUE_HEADER_BYTES)
    }
}

/// Appends the body of a compound value to `body`, and returns its tag.
pub(super) fn encode_body(datum: &Datum, body: &mut Vec<u8>, depth: u32) -> PgResult<u8> {
    match datum {
        Datum::Bit(value) => {
            put_varint(body, u64::from(value.len_bits));
            reserve_output(body, value.bytes.len())?;
            body.extend_from_slice(&value.bytes);
            Ok(TAG_BIT)
        }
        Datum::Extension { key_bytes, bytes } => {
            put_varint(body, u64::from(*key_bytes));
            reserve_output(body, bytes.len())?;
            body.extend_from_slice(bytes);
            Ok(TAG_EXTENSION)
        }
        Datum::TsQuery(value) => {
            body.extend(value.to_bytes());
            Ok(TAG_TSQUERY)
        }
        Datum::JsonPath(path) => {
            body.extend(path.to_exact_text().into_bytes());
            Ok(TAG_JSONPATH)
        }
        Datum::Geometry(value) => {
            let (kind, numbers) = value.to_kind_and_coordinates();
            body.push(kind);
            numbers.iter().for_each(|number| body.extend(number.to_le_bytes()));
            Ok(TAG_GEOMETRY)
        }
        Datum::Array(array) => {
            put_varint(body, u64::from(array.elem_type));
            put_varint(body, array.dims.len() as u64);
            for dim in &array.dims {
                body.extend(dim.len.to_le_bytes());
                body.extend(dim.lower_bound.to_le_bytes());
            }
            array.elems.iter().try_for_each(|elem| encode_nested(elem, body, depth + 1))?;
            Ok(TAG_ARRAY)
        }
        Datum::Record(record) => {
            put_varint(body, u64::from(record.type_oid));
            put_varint(body, record.fields.len() as u64);
            for (attr, field) in record.desc.attrs.iter().zip(&record.fields) {
                put_varint(body, if attr.dropped { 0 } else { u64::from(attr.type_oid) });
                body.extend(attr.typmod.to_le_bytes());
                encode_nested(field, body, depth + 1)?;
            }
            Ok(TAG_RECORD)
        }
        Datum::Range(value) => {
            range::encode(value, body, depth)?;
            Ok(TAG_RANGE)
        }
        Datum::Multirange(value) => {
            range::encode(value, body, depth)?;
            Ok(TAG_MULTIRANGE)
        }
        other => Err(PgError::internal(format!("a value of kind {} cannot be stored", other.variant_name()))),
    }
}

pub(super) fn put_tagged(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    out.extend_from_slice(bytes);
}

pub(super) fn put_length_prefixed(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
