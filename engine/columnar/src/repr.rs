//! The layout of PostgreSQL values in Arrow arrays.
//!
//! SQL types are tracked by the plan; an array's Arrow type describes only its physical layout. Types on which Arrow
//! and PostgreSQL agree use Arrow's layout. A date or timestamp is the integer that PostgreSQL stores, and `numeric` is
//! described in `decimal`. Everything else (`interval`, ...) uses the heap encoding, and is decoded whenever it is
//! used. A `jsonb` is validated only once, when it enters an array.

use crate::decimal;
use crate::user_types::{decode_enum, encode_enum};
use arrow::array::*;
use arrow::datatypes::{DataType, Int16Type, Int32Type};
use redoubt_access::value::{self, ValueReader};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, JsonbValue, Oid, TypeInfo, builtin_type, types};
use std::sync::Arc;

/// The physical layout of a column in Arrow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub(crate) enum ArrowRepr {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Oid,
    Date,
    Timestamp,
    TimestampTz,
    Uuid,
    Text,
    Bytea,
    Numeric,
    Enum,
    /// Any other value, in the encoding that heap tuples use, including its tag.
    Encoded,
}

impl ArrowRepr {
    /// Returns the Arrow layout for a type, or `None` if only the row executor supports the type.
    pub(crate) fn for_type(type_oid: Oid) -> Option<ArrowRepr> {
        Some(match type_oid {
            types::BOOL => ArrowRepr::Bool,
            types::INT2 => ArrowRepr::Int2,
            types::INT4 => ArrowRepr::Int4,
            types::INT8 => ArrowRepr::Int8,
            types::FLOAT4 => ArrowRepr::Float4,
            types::FLOAT8 => ArrowRepr::Float8,
            types::OID => ArrowRepr::Oid,
            types::DATE => ArrowRepr::Date,
            types::TIMESTAMP => ArrowRepr::Timestamp,
            types::TIMESTAMPTZ => ArrowRepr::TimestampTz,
            types::UUID => ArrowRepr::Uuid,
            types::TEXT | types::VARCHAR | types::BPCHAR | types::NAME => ArrowRepr::Text,
            types::BYTEA => ArrowRepr::Bytea,
            types::NUMERIC => ArrowRepr::Numeric,
            types::INTERVAL | types::TIME | types::TIMETZ | types::CHAR => ArrowRepr::Encoded,
            types::ANYENUM => ArrowRepr::Enum,
            types::JSON => ArrowRepr::Text,
            _ if lacks_vector_kernels(type_oid) => ArrowRepr::Encoded,
            _ => return None,
        })
    }

    /// Returns the Arrow layout for a value, or `None` for NULL, which fits every layout.
    pub(crate) fn for_datum(datum: &Datum) -> Option<ArrowRepr> {
        Some(match datum {
            Datum::Null => return None,
            Datum::Bool(_) => ArrowRepr::Bool,
            Datum::Int2(_) => ArrowRepr::Int2,
            Datum::Int4(_) => ArrowRepr::Int4,
            Datum::Int8(_) => ArrowRepr::Int8,
            Datum::Float4(_) => ArrowRepr::Float4,
            Datum::Float8(_) => ArrowRepr::Float8,
            Datum::Oid(_) => ArrowRepr::Oid,
            Datum::Date(_) => ArrowRepr::Date,
            Datum::Timestamp(_) => ArrowRepr::Timestamp,
            Datum::TimestampTz(_) => ArrowRepr::TimestampTz,
            Datum::Uuid(_) => ArrowRepr::Uuid,
            Datum::Text(_) => ArrowRepr::Text,
            Datum::Bytea(_) => ArrowRepr::Bytea,
            Datum::Numeric(_) => ArrowRepr::Numeric,
            Datum::Enum(_) => ArrowRepr::Enum,
            _ => ArrowRepr::Encoded,
        })
    }

    /// Returns the Arrow type for this layout. Offsets have 64 bits, so that no concatenation of batches can overflow
    /// them.
    pub(crate) fn data_type(self) -> DataType {
        match self {
            ArrowRepr::Bool => DataType::Boolean,
            ArrowRepr::Int2 => DataType::Int16,
            ArrowRepr::Int4 | ArrowRepr::Date => DataType::Int32,
            ArrowRepr::Int8 | ArrowRepr::Timestamp | ArrowRepr::TimestampTz | ArrowRepr::Enum => {
                DataType::Int64
            }
            ArrowRepr::Float4 => DataType::Float32,
            ArrowRepr::Float8 => DataType::Float64,
            ArrowRepr::Oid => DataType::UInt32,
            ArrowRepr::Uuid => DataType::FixedSizeBinary(16),
            ArrowRepr::Text => DataType::Utf8View,
            ArrowRepr::Numeric => DataType::BinaryView,
            ArrowRepr::Bytea | ArrowRepr::Encoded => DataType::LargeBinary,
        }
    }

    pub(crate) fn is_integer(self) -> bool {
        matches!(self, ArrowRepr::Int2 | ArrowRepr::Int4 | ArrowRepr::Int8)
    }

    /// Whether equal values always have equal bytes and Arrow's order is PostgreSQL's, so that Arrow can group, join
    /// and sort by itself. False for floats (zeros, NaN), `numeric` and heap encodings.
    pub(crate) fn is_natively_comparable(self) -> bool {
        !matches!(self, ArrowRepr::Float4 | ArrowRepr::Float8 | ArrowRepr::Numeric | ArrowRepr::Encoded)
    }
}

/// Whether a type has an Arrow layout but few or no vectorised kernels, so that most calls have to decode each row's value.
pub(crate) fn lacks_vector_kernels(type_oid: Oid) -> bool {
    use types::*;
    let is_array = |info: &TypeInfo| {
        info.category == 'A' && builtin_type(info.elem).is_some_and(|elem| elem.array_type == type_oid)
    };
    matches!(type_oid, JSON | JSONB | JSONPATH | INET | CIDR | MACADDR | MACADDR8 | BIT | VARBIT | PG_LSN)
        || matches!(type_oid, POINT | LSEG | PATH | BOX | POLYGON | LINE | CIRCLE | TSVECTOR | TSQUERY)
        || builtin_type(type_oid).is_some_and(|info| {
            matches!(info.typtype, 'r' | 'm') || is_array(info) && ArrowRepr::for_type(info.elem).is_some()
        })
}

/// Builds an Arrow array from datums.
pub(crate) enum ColumnBuilder {
    Bool(BooleanBuilder),
    Int2(Int16Builder),
    Int4(Int32Builder),
    Int8(Int64Builder),
    Float4(Float32Builder),
    Float8(Float64Builder),
    Oid(UInt32Builder),
    Uuid(FixedSizeBinaryBuilder),
    Text(StringViewBuilder),
    Numeric(BinaryViewBuilder),
    Bytea(LargeBinaryBuilder),
    Encoded(LargeBinaryBuilder, Vec<u8>),
}

impl ColumnBuilder {
    pub(crate) fn new(repr: ArrowRepr, rows: usize) -> ColumnBuilder {
        match repr {
            ArrowRepr::Bool => ColumnBuilder::Bool(BooleanBuilder::with_capacity(rows)),
            ArrowRepr::Int2 => ColumnBuilder::Int2(Int16Builder::with_capacity(rows)),
            ArrowRepr::Int4 | ArrowRepr::Date => ColumnBuilder::Int4(Int32Builder::with_capacity(rows)),
            ArrowRepr::Int8 | ArrowRepr::Timestamp | ArrowRepr::TimestampTz | ArrowRepr::Enum => {
                ColumnBuilder::Int8(Int64Builder::with_capacity(rows))
            }
            ArrowRepr::Float4 => ColumnBuilder::Float4(Float32Builder::with_capacity(rows)),
            ArrowRepr::Float8 => ColumnBuilder::Float8(Float64Builder::with_capacity(rows)),
            ArrowRepr::Oid => ColumnBuilder::Oid(UInt32Builder::with_capacity(rows)),
            ArrowRepr::Uuid => ColumnBuilder::Uuid(FixedSizeBinaryBuilder::with_capacity(rows, 16)),
            ArrowRepr::Text => ColumnBuilder::Text(StringViewBuilder::with_capacity(rows)),
            ArrowRepr::Numeric => ColumnBuilder::Numeric(BinaryViewBuilder::with_capacity(rows)),
            ArrowRepr::Bytea => ColumnBuilder::Bytea(LargeBinaryBuilder::with_capacity(rows, rows * 8)),
            ArrowRepr::Encoded => {
                ColumnBuilder::Encoded(LargeBinaryBuilder::with_capacity(rows, rows * 8), Vec::new())
            }
        }
    }

    /// Appends a value.
    ///
    /// # Errors
    /// `XX000` if the value does not match the column's layout.
    pub(crate) fn push(&mut self, datum: &Datum) -> PgResult<()> {
        match (&mut *self, datum) {
            (_, Datum::Null) => self.push_null(),
            (ColumnBuilder::Bool(to), Datum::Bool(value)) => to.append_value(*value),
            (ColumnBuilder::Int2(to), Datum::Int2(value)) => to.append_value(*value),
            (ColumnBuilder::Int4(to), Datum::Int4(value) | Datum::Date(value)) => to.append_value(*value),
            (ColumnBuilder::Int8(to), Datum::Int8(value)) => to.append_value(*value),
            (ColumnBuilder::Int8(to), Datum::Timestamp(value) | Datum::TimestampTz(value)) => {
                to.append_value(*value)
            }
            (ColumnBuilder::Int8(to), Datum::Enum(member)) => to.append_value(encode_enum(*member)),
            (ColumnBuilder::Float4(to), Datum::Float4(value)) => to.append_value(*value),
            (ColumnBuilder::Float8(to), Datum::Float8(value)) => to.append_value(*value),
            (ColumnBuilder::Oid(to), Datum::Oid(value)) => to.append_value(*value),
            (ColumnBuilder::Uuid(to), Datum::Uuid(value)) => {
                to.append_value(value).map_err(|error| PgError::internal(error.to_string()))?
            }
            (ColumnBuilder::Text(to), Datum::Text(value)) => to.append_value(value),
            (ColumnBuilder::Bytea(to), Datum::Bytea(value)) => to.append_value(value),
            (ColumnBuilder::Numeric(to), number) => decimal::push_datum(to, number)?,
            (ColumnBuilder::Encoded(to, scratch), datum) => {
                scratch.clear();
                value::encode(datum, scratch)?;
                to.append_value(&scratch);
            }
            (_, other) => return Err(other.type_mismatch_error("its column's type")),
        }
        Ok(())
    }

    pub(crate) fn push_null(&mut self) {
        match self {
            ColumnBuilder::Bool(to) => to.append_null(),
            ColumnBuilder::Int2(to) => to.append_null(),
            ColumnBuilder::Int4(to) => to.append_null(),
            ColumnBuilder::Int8(to) => to.append_null(),
            ColumnBuilder::Float4(to) => to.append_null(),
            ColumnBuilder::Float8(to) => to.append_null(),
            ColumnBuilder::Oid(to) => to.append_null(),
            ColumnBuilder::Uuid(to) => to.append_null(),
            ColumnBuilder::Text(to) => to.append_null(),
            ColumnBuilder::Numeric(to) => to.append_null(),
            ColumnBuilder::Bytea(to) | ColumnBuilder::Encoded(to, _) => to.append_null(),
        }
    }

    /// Appends the next encoded value of a row, without building a datum for variable-length values.
    ///
    /// # Errors
    /// `XX001` if the bytes are corrupt.
    #[inline]
    pub(crate) fn push_heap_encoded(&mut self, values: &mut ValueReader<'_>) -> PgResult<()> {
        match self {
            ColumnBuilder::Text(to) => to.append_option(values.read_text()?),
            ColumnBuilder::Encoded(to, _) => {
                let stored = values.next_non_null_bytes()?;
                stored.and_then(value::stored_jsonb).map_or(Ok(()), value::check_jsonb)?;
                to.append_option(stored);
            }
            ColumnBuilder::Numeric(to) => match values.next_non_null_bytes()? {
                Some(stored) => decimal::push_heap_encoded(to, stored)?,
                None => to.append_null(),
            },
            _ => self.push(&values.read()?)?,
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> ArrayRef {
        match self {
            ColumnBuilder::Bool(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Int2(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Int4(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Int8(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Float4(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Float8(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Oid(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Uuid(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Text(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Numeric(mut to) => Arc::new(to.finish()),
            ColumnBuilder::Bytea(mut to) | ColumnBuilder::Encoded(mut to, _) => Arc::new(to.finish()),
        }
    }
}

/// Reads datums from an Arrow array.
pub(crate) enum ColumnReader<'a> {
    Bool(&'a BooleanArray),
    Int2(&'a Int16Array),
    Int4(&'a Int32Array),
    Int8(&'a Int64Array),
    Float4(&'a Float32Array),
    Float8(&'a Float64Array),
    Oid(&'a UInt32Array),
    Date(&'a Int32Array),
    Timestamp(&'a Int64Array),
    TimestampTz(&'a Int64Array),
    Enum(&'a Int64Array),
    Uuid(&'a FixedSizeBinaryArray),
    Text(&'a StringViewArray),
    Numeric(&'a BinaryViewArray),
    Bytea(&'a LargeBinaryArray),
    Encoded(&'a LargeBinaryArray),
}

fn downcast_array<A: Array + 'static>(array: &dyn Array) -> &A {
    array.as_any().downcast_ref().expect("a column's array is laid out as its plan says")
}

impl<'a> ColumnReader<'a> {
    pub(crate) fn new(repr: ArrowRepr, array: &'a dyn Array) -> ColumnReader<'a> {
        match repr {
            ArrowRepr::Bool => ColumnReader::Bool(downcast_array(array)),
            ArrowRepr::Int2 => ColumnReader::Int2(downcast_array(array)),
            ArrowRepr::Int4 => ColumnReader::Int4(downcast_array(array)),
            ArrowRepr::Int8 => ColumnReader::Int8(downcast_array(array)),
            ArrowRepr::Float4 => ColumnReader::Float4(downcast_array(array)),
            ArrowRepr::Float8 => ColumnReader::Float8(downcast_array(array)),
            ArrowRepr::Oid => ColumnReader::Oid(downcast_array(array)),
            ArrowRepr::Date => ColumnReader::Date(downcast_array(array)),
            ArrowRepr::Timestamp => ColumnReader::Timestamp(downcast_array(array)),
            ArrowRepr::TimestampTz => ColumnReader::TimestampTz(downcast_array(array)),
            ArrowRepr::Enum => ColumnReader::Enum(downcast_array(array)),
            ArrowRepr::Uuid => ColumnReader::Uuid(downcast_array(array)),
            ArrowRepr::Text => ColumnReader::Text(downcast_array(array)),
            ArrowRepr::Numeric => ColumnReader::Numeric(downcast_array(array)),
            ArrowRepr::Bytea => ColumnReader::Bytea(downcast_array(array)),
            ArrowRepr::Encoded => ColumnReader::Encoded(downcast_array(array)),
        }
    }

    /// Returns the value in a row.
    ///
    /// # Errors
    /// `XX001` if a heap-encoded value is corrupt.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> PgResult<Datum> {
        let mut value = Datum::Null;
        self.read_into(row, &mut value).map(|()| value)
    }

    /// Like [`ColumnReader::get`], but overwrites `to`, whose memory can often be used again.
    #[inline]
    pub(crate) fn read_into(&self, row: usize, to: &mut Datum) -> PgResult<()> {
        macro_rules! read {
            ($array:expr, $value:ident => $made:expr) => {
                if $array.is_null(row) {
                    Datum::Null
                } else {
                    let $value = $array.value(row);
                    $made
                }
            };
        }
        let value = match self {
            ColumnReader::Bool(array) => read!(array, value => Datum::Bool(value)),
            ColumnReader::Int2(array) => read!(array, value => Datum::Int2(value)),
            ColumnReader::Int4(array) => read!(array, value => Datum::Int4(value)),
            ColumnReader::Int8(array) => read!(array, value => Datum::Int8(value)),
            ColumnReader::Float4(array) => read!(array, value => Datum::Float4(value)),
            ColumnReader::Float8(array) => read!(array, value => Datum::Float8(value)),
            ColumnReader::Oid(array) => read!(array, value => Datum::Oid(value)),
            ColumnReader::Date(array) => read!(array, value => Datum::Date(value)),
            ColumnReader::Timestamp(array) => read!(array, value => Datum::Timestamp(value)),
            ColumnReader::TimestampTz(array) => read!(array, value => Datum::TimestampTz(value)),
            ColumnReader::Enum(array) => read!(array, value => Datum::Enum(decode_enum(value))),
            ColumnReader::Uuid(array) => read!(array, value => {
                Datum::Uuid(value.try_into().expect("a uuid has 16 bytes"))
            }),
            ColumnReader::Text(array) => read!(array, value => Datum::text(value)),
            ColumnReader::Numeric(array) if array.is_null(row) => Datum::Null,
            ColumnReader::Numeric(array) => return decimal::read_into(array, row, to),
            ColumnReader::Bytea(array) => read!(array, value => Datum::Bytea(value.into())),
            ColumnReader::Encoded(array) => read!(array, stored => match value::stored_jsonb(stored) {
                Some(bytes) => Datum::Jsonb(JsonbValue::from_valid_bytes(bytes)?),
                None => return ValueReader::new(stored).read_into(to),
            }),
        };
        to.set(value);
        Ok(())
    }
}

/// Returns an array that repeats one value `rows` times.
pub(crate) fn repeat_value(repr: ArrowRepr, datum: &Datum, rows: usize) -> PgResult<ArrayRef> {
    if datum.is_null() {
        return Ok(new_null_array(&repr.data_type(), rows));
    }
    let mut builder = ColumnBuilder::new(repr, 1);
    builder.push(datum)?;
    let one = builder.finish();
    if rows == 1 {
        return Ok(one);
    }
    arrow::compute::take(&one, &UInt32Array::from(vec![0; rows]), None)
        .map_err(|error| PgError::internal(error.to_string()))
}

/// Widens an array of signed integers to 64 bits.
pub(crate) fn widen_to_int64(array: &ArrayRef) -> Int64Array {
    match array.data_type() {
        DataType::Int16 => array.as_primitive::<Int16Type>().unary(i64::from),
        DataType::Int32 => array.as_primitive::<Int32Type>().unary(i64::from),
        _ => array.as_primitive().clone(),
    }
}
