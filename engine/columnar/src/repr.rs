//! The layout of PostgreSQL values in Arrow arrays.
//!
//! SQL types are tracked by the plan; an array's Arrow type describes only its physical layout. Types on which Arrow
//! and PostgreSQL agree use Arrow's layout. A date or timestamp is the integer that PostgreSQL stores, and `numeric` is
//! described in `decimal`. Everything else (`interval`, ...) uses the heap encoding, and is decoded whenever it is
//! used.

use crate::decimal;
use crate::user_types::{enum_member, enum_number};
use arrow::array::*;
use arrow::datatypes::{DataType, Int16Type, Int32Type};
use redoubt_access::value::{self, Values};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, TypeInfo, builtin_type, types};
use std::sync::Arc;

/// The physical layout of a column in Arrow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub(crate) enum Repr {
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
    /// Any other value, in its heap encoding including the tag.
    Encoded,
}

impl Repr {
    /// Returns the layout for a type, or `None` if only the row executor supports the type.
    pub(crate) fn of_type(type_oid: Oid) -> Option<Repr> {
        Some(match type_oid {
            types::BOOL => Repr::Bool,
            types::INT2 => Repr::Int2,
            types::INT4 => Repr::Int4,
            types::INT8 => Repr::Int8,
            types::FLOAT4 => Repr::Float4,
            types::FLOAT8 => Repr::Float8,
            types::OID => Repr::Oid,
            types::DATE => Repr::Date,
            types::TIMESTAMP => Repr::Timestamp,
            types::TIMESTAMPTZ => Repr::TimestampTz,
            types::UUID => Repr::Uuid,
            types::TEXT | types::VARCHAR | types::BPCHAR | types::NAME => Repr::Text,
            types::BYTEA => Repr::Bytea,
            types::NUMERIC => Repr::Numeric,
            types::INTERVAL | types::TIME | types::TIMETZ | types::CHAR => Repr::Encoded,
            types::ANYENUM => Repr::Enum,
            types::JSON => Repr::Text,
            _ if is_opaque(type_oid) => Repr::Encoded,
            _ => return None,
        })
    }

    /// Returns the layout for a value, or `None` for NULL, which fits every layout.
    pub(crate) fn of_datum(datum: &Datum) -> Option<Repr> {
        Some(match datum {
            Datum::Null => return None,
            Datum::Bool(_) => Repr::Bool,
            Datum::Int2(_) => Repr::Int2,
            Datum::Int4(_) => Repr::Int4,
            Datum::Int8(_) => Repr::Int8,
            Datum::Float4(_) => Repr::Float4,
            Datum::Float8(_) => Repr::Float8,
            Datum::Oid(_) => Repr::Oid,
            Datum::Date(_) => Repr::Date,
            Datum::Timestamp(_) => Repr::Timestamp,
            Datum::TimestampTz(_) => Repr::TimestampTz,
            Datum::Uuid(_) => Repr::Uuid,
            Datum::Text(_) => Repr::Text,
            Datum::Bytea(_) => Repr::Bytea,
            Datum::Numeric(_) => Repr::Numeric,
            Datum::Enum(_) => Repr::Enum,
            _ => Repr::Encoded,
        })
    }

    /// The Arrow type. Offsets have 64 bits, so that no concatenation of batches can overflow them.
    pub(crate) fn data_type(self) -> DataType {
        match self {
            Repr::Bool => DataType::Boolean,
            Repr::Int2 => DataType::Int16,
            Repr::Int4 | Repr::Date => DataType::Int32,
            Repr::Int8 | Repr::Timestamp | Repr::TimestampTz | Repr::Enum => DataType::Int64,
            Repr::Float4 => DataType::Float32,
            Repr::Float8 => DataType::Float64,
            Repr::Oid => DataType::UInt32,
            Repr::Uuid => DataType::FixedSizeBinary(16),
            Repr::Text => DataType::Utf8View,
            Repr::Numeric => DataType::BinaryView,
            Repr::Bytea | Repr::Encoded => DataType::LargeBinary,
        }
    }

    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Repr::Int2 | Repr::Int4 | Repr::Int8)
    }

    /// Whether equal values always have equal bytes and Arrow's order is PostgreSQL's, so that Arrow can group, join
    /// and sort by itself. False for floats (zeros, NaN), `numeric` and heap encodings.
    pub(crate) fn is_identity(self) -> bool {
        !matches!(self, Repr::Float4 | Repr::Float8 | Repr::Numeric | Repr::Encoded)
    }
}

/// Whether a type has a layout but no vectorised kernels, so that every call has to decode each row's value.
pub(crate) fn is_opaque(type_oid: Oid) -> bool {
    use types::*;
    let is_array = |info: &TypeInfo| {
        info.category == 'A' && builtin_type(info.elem).is_some_and(|elem| elem.array == type_oid)
    };
    matches!(type_oid, JSON | JSONB | JSONPATH | INET | CIDR | MACADDR | MACADDR8 | BIT | VARBIT | PG_LSN)
        || matches!(type_oid, POINT | LSEG | PATH | BOX | POLYGON | LINE | CIRCLE)
        || builtin_type(type_oid).is_some_and(|info| {
            matches!(info.typtype, 'r' | 'm') || is_array(info) && Repr::of_type(info.elem).is_some()
        })
}

/// Builds an Arrow array from datums.
pub(crate) enum Collector {
    Bool(BooleanBuilder),
    Int2(Int16Builder),
    Int4(Int32Builder),
    Int8(Int64Builder),
    Float4(Float32Builder),
    Float8(Float64Builder),
    Oid(UInt32Builder),
    Uuid(FixedSizeBinaryBuilder),
    Text(StringViewBuilder),
    Numeric(BinaryViewBuilder, Vec<u8>),
    Bytea(LargeBinaryBuilder),
    Encoded(LargeBinaryBuilder, Vec<u8>),
}

impl Collector {
    pub(crate) fn new(repr: Repr, rows: usize) -> Collector {
        match repr {
            Repr::Bool => Collector::Bool(BooleanBuilder::with_capacity(rows)),
            Repr::Int2 => Collector::Int2(Int16Builder::with_capacity(rows)),
            Repr::Int4 | Repr::Date => Collector::Int4(Int32Builder::with_capacity(rows)),
            Repr::Int8 | Repr::Timestamp | Repr::TimestampTz | Repr::Enum => {
                Collector::Int8(Int64Builder::with_capacity(rows))
            }
            Repr::Float4 => Collector::Float4(Float32Builder::with_capacity(rows)),
            Repr::Float8 => Collector::Float8(Float64Builder::with_capacity(rows)),
            Repr::Oid => Collector::Oid(UInt32Builder::with_capacity(rows)),
            Repr::Uuid => Collector::Uuid(FixedSizeBinaryBuilder::with_capacity(rows, 16)),
            Repr::Text => Collector::Text(StringViewBuilder::with_capacity(rows)),
            Repr::Numeric => Collector::Numeric(BinaryViewBuilder::with_capacity(rows), Vec::new()),
            Repr::Bytea => Collector::Bytea(LargeBinaryBuilder::with_capacity(rows, rows * 8)),
            Repr::Encoded => {
                Collector::Encoded(LargeBinaryBuilder::with_capacity(rows, rows * 8), Vec::new())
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
            (Collector::Bool(to), Datum::Bool(value)) => to.append_value(*value),
            (Collector::Int2(to), Datum::Int2(value)) => to.append_value(*value),
            (Collector::Int4(to), Datum::Int4(value) | Datum::Date(value)) => to.append_value(*value),
            (Collector::Int8(to), Datum::Int8(value)) => to.append_value(*value),
            (Collector::Int8(to), Datum::Timestamp(value) | Datum::TimestampTz(value)) => {
                to.append_value(*value)
            }
            (Collector::Int8(to), Datum::Enum(member)) => to.append_value(enum_number(*member)),
            (Collector::Float4(to), Datum::Float4(value)) => to.append_value(*value),
            (Collector::Float8(to), Datum::Float8(value)) => to.append_value(*value),
            (Collector::Oid(to), Datum::Oid(value)) => to.append_value(*value),
            (Collector::Uuid(to), Datum::Uuid(value)) => {
                to.append_value(value).map_err(|error| PgError::internal(error.to_string()))?
            }
            (Collector::Text(to), Datum::Text(value)) => to.append_value(value),
            (Collector::Bytea(to), Datum::Bytea(value)) => to.append_value(value),
            (Collector::Numeric(to, scratch), Datum::Numeric(_)) => {
                scratch.clear();
                value::encode(datum, scratch)?;
                decimal::push_stored(to, scratch);
            }
            (Collector::Encoded(to, scratch), datum) => {
                scratch.clear();
                value::encode(datum, scratch)?;
                to.append_value(&scratch);
            }
            (_, other) => return Err(other.mismatch("its column's type")),
        }
        Ok(())
    }

    pub(crate) fn push_null(&mut self) {
        match self {
            Collector::Bool(to) => to.append_null(),
            Collector::Int2(to) => to.append_null(),
            Collector::Int4(to) => to.append_null(),
            Collector::Int8(to) => to.append_null(),
            Collector::Float4(to) => to.append_null(),
            Collector::Float8(to) => to.append_null(),
            Collector::Oid(to) => to.append_null(),
            Collector::Uuid(to) => to.append_null(),
            Collector::Text(to) => to.append_null(),
            Collector::Numeric(to, _) => to.append_null(),
            Collector::Bytea(to) | Collector::Encoded(to, _) => to.append_null(),
        }
    }

    /// Appends the next encoded value of a row, without building a datum for variable-length values.
    ///
    /// # Errors
    /// `XX001` if the bytes are corrupt.
    #[inline]
    pub(crate) fn push_stored(&mut self, values: &mut Values<'_>) -> PgResult<()> {
        match self {
            Collector::Text(to) => to.append_option(values.read_text()?),
            Collector::Encoded(to, _) => to.append_option(values.read_raw()?),
            Collector::Numeric(to, _) => match values.read_raw()? {
                Some(stored) => decimal::push_stored(to, stored),
                None => to.append_null(),
            },
            _ => self.push(&values.read()?)?,
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> ArrayRef {
        match self {
            Collector::Bool(mut to) => Arc::new(to.finish()),
            Collector::Int2(mut to) => Arc::new(to.finish()),
            Collector::Int4(mut to) => Arc::new(to.finish()),
            Collector::Int8(mut to) => Arc::new(to.finish()),
            Collector::Float4(mut to) => Arc::new(to.finish()),
            Collector::Float8(mut to) => Arc::new(to.finish()),
            Collector::Oid(mut to) => Arc::new(to.finish()),
            Collector::Uuid(mut to) => Arc::new(to.finish()),
            Collector::Text(mut to) => Arc::new(to.finish()),
            Collector::Numeric(mut to, _) => Arc::new(to.finish()),
            Collector::Bytea(mut to) | Collector::Encoded(mut to, _) => Arc::new(to.finish()),
        }
    }
}

/// Reads datums from an Arrow array.
pub(crate) enum Reader<'a> {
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

fn typed<A: Array + 'static>(array: &dyn Array) -> &A {
    array.as_any().downcast_ref().expect("a column's array is laid out as its plan says")
}

impl<'a> Reader<'a> {
    pub(crate) fn new(repr: Repr, array: &'a dyn Array) -> Reader<'a> {
        match repr {
            Repr::Bool => Reader::Bool(typed(array)),
            Repr::Int2 => Reader::Int2(typed(array)),
            Repr::Int4 => Reader::Int4(typed(array)),
            Repr::Int8 => Reader::Int8(typed(array)),
            Repr::Float4 => Reader::Float4(typed(array)),
            Repr::Float8 => Reader::Float8(typed(array)),
            Repr::Oid => Reader::Oid(typed(array)),
            Repr::Date => Reader::Date(typed(array)),
            Repr::Timestamp => Reader::Timestamp(typed(array)),
            Repr::TimestampTz => Reader::TimestampTz(typed(array)),
            Repr::Enum => Reader::Enum(typed(array)),
            Repr::Uuid => Reader::Uuid(typed(array)),
            Repr::Text => Reader::Text(typed(array)),
            Repr::Numeric => Reader::Numeric(typed(array)),
            Repr::Bytea => Reader::Bytea(typed(array)),
            Repr::Encoded => Reader::Encoded(typed(array)),
        }
    }

    /// Returns the value in a row.
    ///
    /// # Errors
    /// `XX001` if a heap-encoded value is corrupt.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> PgResult<Datum> {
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
        Ok(match self {
            Reader::Bool(array) => read!(array, value => Datum::Bool(value)),
            Reader::Int2(array) => read!(array, value => Datum::Int2(value)),
            Reader::Int4(array) => read!(array, value => Datum::Int4(value)),
            Reader::Int8(array) => read!(array, value => Datum::Int8(value)),
            Reader::Float4(array) => read!(array, value => Datum::Float4(value)),
            Reader::Float8(array) => read!(array, value => Datum::Float8(value)),
            Reader::Oid(array) => read!(array, value => Datum::Oid(value)),
            Reader::Date(array) => read!(array, value => Datum::Date(value)),
            Reader::Timestamp(array) => read!(array, value => Datum::Timestamp(value)),
            Reader::TimestampTz(array) => read!(array, value => Datum::TimestampTz(value)),
            Reader::Enum(array) => read!(array, value => Datum::Enum(enum_member(value))),
            Reader::Uuid(array) => read!(array, value => {
                Datum::Uuid(value.try_into().expect("a uuid has 16 bytes"))
            }),
            Reader::Text(array) => read!(array, value => Datum::text(value)),
            Reader::Numeric(array) if array.is_null(row) => Datum::Null,
            Reader::Numeric(array) => decimal::datum_at(array, row)?,
            Reader::Bytea(array) => read!(array, value => Datum::Bytea(value.into())),
            Reader::Encoded(array) => read!(array, value => Values::new(value).read()?),
        })
    }
}

/// Returns an array that repeats one value `rows` times.
pub(crate) fn repeat(repr: Repr, datum: &Datum, rows: usize) -> PgResult<ArrayRef> {
    if datum.is_null() {
        return Ok(new_null_array(&repr.data_type(), rows));
    }
    let mut collector = Collector::new(repr, 1);
    collector.push(datum)?;
    let one = collector.finish();
    if rows == 1 {
        return Ok(one);
    }
    arrow::compute::take(&one, &UInt32Array::from(vec![0; rows]), None)
        .map_err(|error| PgError::internal(error.to_string()))
}

/// Widens an array of signed integers to 64 bits.
pub(crate) fn widen(array: &ArrayRef) -> Int64Array {
    match array.data_type() {
        DataType::Int16 => array.as_primitive::<Int16Type>().unary(i64::from),
        DataType::Int32 => array.as_primitive::<Int32Type>().unary(i64::from),
        _ => array.as_primitive().clone(),
    }
}
