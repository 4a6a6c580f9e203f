//! SQL values.

use crate::numeric::Numeric;
use crate::{
    ArrayValue, Geometry, Inet, JsonPath, JsonbValue, Oid, RangeValue, RecordValue, TsQuery, TsVector,
};
use redoubt_error::{PgError, PgResult};
use std::sync::Arc;

/// One SQL value. 24 bytes; cloning never copies a long payload.
///
/// The variant does not name the SQL type completely: `text`, `varchar`, `bpchar`, `name` and
/// others share [`Datum::Text`]. Whoever holds a datum knows its type from its plan.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Datum {
    /// SQL NULL of any type.
    Null,
    /// The value of a function that returns `void`; prints as an empty string.
    Void,
    /// `bool`
    Bool(bool),
    /// `"char"`: one byte.
    Char(u8),
    /// `int2`
    Int2(i16),
    /// `int4`
    Int4(i32),
    /// `int8`
    Int8(i64),
    /// `float4`
    Float4(f32),
    /// `float8`
    Float8(f64),
    /// `oid`, `xid`, `cid` and the `reg*` types.
    Oid(Oid),
    /// `xid8`
    Xid8(u64),
    /// `tid`
    Tid(TidValue),
    /// `pg_lsn`
    Lsn(u64),
    /// `date`: days since 2000-01-01; `i32::MIN` and `i32::MAX` are the infinities.
    Date(i32),
    /// `time`: microseconds since midnight, at most 24:00:00.
    Time(i64),
    /// `timetz`
    TimeTz(TimeTz),
    /// `timestamp`: microseconds since 2000-01-01 00:00; `i64::MIN` and `i64::MAX` are the infinities.
    Timestamp(i64),
    /// `timestamptz`: as `timestamp`, in UTC.
    TimestampTz(i64),
    /// `interval`
    Interval(Interval),
    /// `uuid`
    Uuid([u8; 16]),
    /// `macaddr`
    Macaddr([u8; 6]),
    /// `macaddr8`
    Macaddr8([u8; 8]),
    /// `inet` and `cidr`
    Inet(Inet),
    /// A value of an enum type. It carries its sort position so that comparing needs no catalog.
    Enum(EnumValue),
    /// `numeric`
    Numeric(Arc<Numeric>),
    /// `text`, `varchar`, `bpchar` (blank padded), `name`, `unknown`, `cstring`, `json`, `xml`.
    Text(Arc<str>),
    /// `bytea`
    Bytea(Arc<[u8]>),
    /// `bit` and `varbit`
    Bit(Arc<BitString>),
    /// `jsonb`
    Jsonb(Arc<JsonbValue>),
    /// `jsonpath`
    JsonPath(Arc<JsonPath>),
    /// `point`, `lseg`, `line`, `box`, `path`, `polygon` and `circle`
    Geometry(Arc<Geometry>),
    /// `tsvector`
    TsVector(Arc<TsVector>),
    /// `tsquery`
    TsQuery(Arc<TsQuery>),
    /// Any array, `oidvector` and `int2vector`.
    Array(Arc<ArrayValue>),
    /// Any composite value, `record` included.
    Record(Arc<RecordValue>),
    /// Any range.
    Range(Arc<RangeValue>),
    /// Any multirange.
    Multirange(Arc<RangeValue>),
    /// A value of an extension's base type.
    Extension {
        /// How many leading bytes decide order, equality and hash.
        key_bytes: u32,
        /// The value as its type lays it out.
        bytes: Arc<[u8]>,
    },
    /// A long value of any type that is still in its table. It is not NULL, and nothing else can be said of it: the executor
    /// only carries it in its slots, and reads it before any function or client sees it.
    Unread(UnreadValue),
    /// A trigger's transition table, as the parameter of a query. Only the executor's scan of it looks inside.
    Table(Arc<dyn TableValue>),
}

/// What a [`Datum::Table`] holds.
pub trait TableValue: std::any::Any + std::fmt::Debug + Send + Sync {
    /// How many rows it has.
    fn row_count(&self) -> usize;
}

/// Where a long value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadValue {
    /// The number of its table's storage. A rewrite gives the table another.
    pub storage: u32,
    /// Its length there, after compression.
    pub stored_bytes: u32,
    /// The block of its first piece.
    pub block: u32,
    /// That piece's slot.
    pub slot: u16,
}

/// `tid`: a heap position. The slot counts from 1; (0,0) is invalid but representable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TidValue {
    /// Block number.
    pub block: u32,
    /// Line pointer in the block.
    pub slot: u16,
}

/// `timetz`: local time of day and zone displacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeTz {
    /// Microseconds since local midnight.
    pub time_us: i64,
    /// Seconds WEST of UTC, as PostgreSQL stores it (the opposite of ISO 8601's sign).
    pub zone_s: i32,
}

/// `interval`: three independent fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Interval {
    /// Months (years are 12 of them).
    pub months: i32,
    /// Days (weeks are 7 of them).
    pub days: i32,
    /// Microseconds.
    pub usecs: i64,
}

/// A member of an enum type.
#[derive(Clone, Copy, Debug)]
pub struct EnumValue {
    /// OID of the `pg_enum` row.
    pub oid: Oid,
    /// `enumsortorder`.
    pub sort: f32,
}

/// `bit` and `varbit`: bits in big-endian order, unused low bits of the last byte zero.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BitString {
    /// Number of bits.
    pub len_bits: u32,
    /// The bits, most significant first.
    pub bytes: Box<[u8]>,
}

impl Datum {
    /// True for SQL NULL.
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// As an assignment, which would call the destructor even of an old value that owns nothing.
    #[inline(always)]
    pub fn set(&mut self, value: Datum) {
        if !self.owns_nothing() {
            self.release();
        }
        std::mem::forget(std::mem::replace(self, value));
    }

    /// As [`Datum::set`] with a clone.
    #[inline(always)]
    pub fn set_copy(&mut self, value: &Datum) {
        match (self, value) {
            (Datum::Int4(old), Datum::Int4(new)) => *old = *new,
            (Datum::Int8(old), Datum::Int8(new)) => *old = *new,
            (old, new) => old.set_clone(new),
        }
    }

    #[inline(never)]
    fn set_clone(&mut self, value: &Datum) {
        match (self, value) {
            (Datum::Text(old), Datum::Text(new)) if Arc::ptr_eq(old, new) => {}
            (Datum::Text(old), Datum::Text(new)) => *old = new.clone(),
            (old, new) => old.set(new.clone()),
        }
    }

    #[inline(never)]
    fn release(&mut self) {
        *self = Datum::Null;
    }

    /// These variants come first, so that this is one comparison.
    #[inline(always)]
    fn owns_nothing(&self) -> bool {
        matches!(
            self,
            Datum::Null
                | Datum::Void
                | Datum::Bool(_)
                | Datum::Char(_)
                | Datum::Int2(_)
                | Datum::Int4(_)
                | Datum::Int8(_)
                | Datum::Float4(_)
                | Datum::Float8(_)
                | Datum::Oid(_)
                | Datum::Xid8(_)
                | Datum::Tid(_)
                | Datum::Lsn(_)
                | Datum::Date(_)
                | Datum::Time(_)
                | Datum::TimeTz(_)
                | Datum::Timestamp(_)
                | Datum::TimestampTz(_)
                | Datum::Interval(_)
                | Datum::Uuid(_)
                | Datum::Macaddr(_)
                | Datum::Macaddr8(_)
                | Datum::Inet(_)
                | Datum::Enum(_)
        )
    }

    /// A text datum.
    pub fn text(value: impl Into<Arc<str>>) -> Self {
        Datum::Text(value.into())
    }

    /// A numeric datum.
    pub fn numeric(value: Numeric) -> Self {
        Datum::Numeric(Arc::new(value))
    }

    /// Bytes of memory besides the datum's own 24, roughly: a payload that several datums share counts with each.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        /// Reference counts and what the allocator needs.
        const SHARED: usize = 24;
        match self {
            Datum::Numeric(value) => SHARED + size_of::<Numeric>() + value.heap_bytes(),
            Datum::Text(value) => SHARED + value.len(),
            Datum::Bytea(value) | Datum::Extension { bytes: value, .. } => SHARED + value.len(),
            Datum::Bit(value) => SHARED + size_of::<BitString>() + value.bytes.len(),
            Datum::Array(value) => SHARED + size_of::<ArrayValue>() + nested_bytes(&value.elems),
            Datum::Record(value) => SHARED + size_of::<RecordValue>() + nested_bytes(&value.fields),
            Datum::Range(value) | Datum::Multirange(value) => {
                SHARED + size_of::<RangeValue>() + value.payload_bytes()
            }
            Datum::Jsonb(value) => SHARED + value.held_bytes(),
            Datum::Geometry(value) => SHARED + geometry_bytes(value),
            Datum::TsVector(value) => SHARED + vector_bytes(value),
            Datum::TsQuery(value) => SHARED + value.count() * TREE_NODE_BYTES,
            Datum::JsonPath(value) => SHARED + path_bytes(value),
            _ => 0,
        }
    }

    /// The variant's name, for internal error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Datum::Null => "null",
            Datum::Void => "void",
            Datum::Unread(_) => "unread",
            Datum::Table(_) => "table",
            Datum::Bool(_) => "bool",
            Datum::Char(_) => "\"char\"",
            Datum::Int2(_) => "int2",
            Datum::Int4(_) => "int4",
            Datum::Int8(_) => "int8",
            Datum::Float4(_) => "float4",
            Datum::Float8(_) => "float8",
            Datum::Oid(_) => "oid",
            Datum::Xid8(_) => "xid8",
            Datum::Tid(_) => "tid",
            Datum::Lsn(_) => "pg_lsn",
            Datum::Date(_) => "date",
            Datum::Time(_) => "time",
            Datum::TimeTz(_) => "timetz",
            Datum::Timestamp(_) => "timestamp",
            Datum::TimestampTz(_) => "timestamptz",
            Datum::Interval(_) => "interval",
            Datum::Uuid(_) => "uuid",
            Datum::Macaddr(_) => "macaddr",
            Datum::Macaddr8(_) => "macaddr8",
            Datum::Inet(_) => "inet",
            Datum::Enum(_) => "enum",
            Datum::Numeric(_) => "numeric",
            Datum::Text(_) => "text",
            Datum::Bytea(_) => "bytea",
            Datum::Bit(_) => "bit",
            Datum::Jsonb(_) => "jsonb",
            Datum::JsonPath(_) => "jsonpath",
            Datum::Geometry(_) => "geometry",
            Datum::TsVector(_) => "tsvector",
            Datum::TsQuery(_) => "tsquery",
            Datum::Array(_) => "array",
            Datum::Record(_) => "record",
            Datum::Range(_) => "range",
            Datum::Multirange(_) => "multirange",
            Datum::Extension { .. } => "extension",
        }
    }

    /// The error for a datum whose variant is not what its type promises.
    #[cold]
    pub fn mismatch(&self, expected: &'static str) -> PgError {
        PgError::internal(format!("expected a datum of kind {expected}, found {}", self.kind()))
    }
}

/// About what a node of a `tsquery` or a `jsonpath` takes.
const TREE_NODE_BYTES: usize = 64;

/// Estimated from its text, in which a node takes about four characters.
#[inline(never)]
fn path_bytes(value: &JsonPath) -> usize {
    size_of::<JsonPath>() + value.to_string().len() * TREE_NODE_BYTES / 4
}

#[inline(never)]
fn geometry_bytes(value: &Geometry) -> usize {
    match value {
        Geometry::Path { points, .. } | Geometry::Polygon(points) => {
            size_of::<Geometry>() + size_of_val(&points[..])
        }
        _ => size_of::<Geometry>(),
    }
}

#[inline(never)]
fn vector_bytes(value: &TsVector) -> usize {
    let lexemes = value.lexemes.iter();
    let bytes =
        lexemes.map(|lexeme| size_of_val(lexeme) + lexeme.text.len() + size_of_val(&lexeme.positions[..]));
    size_of::<TsVector>() + bytes.sum::<usize>()
}

fn nested_bytes(values: &[Datum]) -> usize {
    values.iter().map(|value| size_of::<Datum>() + value.payload_bytes()).sum()
}

macro_rules! accessors {
    ($($(#[$doc:meta])* $name:ident: $variant:ident -> $type:ty;)*) => {
        impl Datum {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// `XX000` when the variant is another one, which only a wrong plan can cause.
                #[inline]
                pub fn $name(&self) -> PgResult<$type> {
                    match self {
                        Datum::$variant(value) => Ok(value.clone()),
                        other => Err(other.mismatch(stringify!($name))),
                    }
                }
            )*
        }
    };
}

accessors! {
    /// The boolean inside.
    as_bool: Bool -> bool;
    /// The byte inside a `"char"`.
    as_char: Char -> u8;
    /// The `int2` inside.
    as_int2: Int2 -> i16;
    /// The `int4` inside.
    as_int4: Int4 -> i32;
    /// The `int8` inside.
    as_int8: Int8 -> i64;
    /// The `float4` inside.
    as_float4: Float4 -> f32;
    /// The `float8` inside.
    as_float8: Float8 -> f64;
    /// The `oid` (or `xid`, `cid`, `reg*`) inside.
    as_oid: Oid -> Oid;
    /// The shared array inside.
    as_array: Array -> Arc<ArrayValue>;
    /// The shared record inside.
    as_record: Record -> Arc<RecordValue>;
}

impl Datum {
    /// The string inside.
    ///
    /// # Errors
    /// `XX000` when the datum is not a string.
    #[inline]
    pub fn as_str(&self) -> PgResult<&str> {
        match self {
            Datum::Text(value) => Ok(value),
            other => Err(other.mismatch("text")),
        }
    }

    /// The shared range or multirange inside.
    ///
    /// # Errors
    /// `XX000` when the datum is neither.
    #[inline]
    pub fn as_range(&self) -> PgResult<&Arc<RangeValue>> {
        match self {
            Datum::Range(value) | Datum::Multirange(value) => Ok(value),
            other => Err(other.mismatch("range")),
        }
    }

    /// The bytes inside a `bytea`.
    ///
    /// # Errors
    /// `XX000` when the datum is not a `bytea`.
    #[inline]
    pub fn as_bytes(&self) -> PgResult<&[u8]> {
        match self {
            Datum::Bytea(value) => Ok(value),
            other => Err(other.mismatch("bytea")),
        }
    }

    /// The number inside a `numeric`.
    ///
    /// # Errors
    /// `XX000` when the datum is not a `numeric`.
    #[inline]
    pub fn as_numeric(&self) -> PgResult<&Numeric> {
        match self {
            Datum::Numeric(value) => Ok(value),
            other => Err(other.mismatch("numeric")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datum_is_24_bytes() {
        assert_eq!(size_of::<Datum>(), 24);
        assert_eq!(size_of::<Option<Datum>>(), 24);
    }
}
