//! SQL values.

use crate::numeric::Numeric;
use crate::{
    ArrayValue, Geometry, Inet, JsonPath, JsonbValue, Oid, RangeValue, RecordValue, TsQuery, TsVector,
};
use redoubt_error::{PgError, PgResult};
use std::sync::Arc;

/// One SQL value. It is 24 bytes, and cloning it never copies a large payload.
///
/// The variant does not fully determine the SQL type: `text`, `varchar`, `bpchar`, `name` and others share
/// [`Datum::Text`]. The code that holds a datum gets its type from the plan.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Datum {
    /// SQL NULL of any type.
    Null,
    /// The value of a function that returns `void`; prints as an empty string.
    Void,
    /// A `bool` value.
    Bool(bool),
    /// `"char"`: one byte.
    Char(u8),
    /// An `int2` value.
    Int2(i16),
    /// An `int4` value.
    Int4(i32),
    /// An `int8` value.
    Int8(i64),
    /// A `float4` value.
    Float4(f32),
    /// A `float8` value.
    Float8(f64),
    /// `oid`, `xid`, `cid` and the `reg*` types.
    Oid(Oid),
    /// An `xid8` value: a 64-bit transaction ID.
    Xid8(u64),
    /// A `tid` value: the position of a heap row.
    Tid(TidValue),
    /// A `pg_lsn` value.
    Lsn(u64),
    /// `date`: days since 2000-01-01; `i32::MIN` and `i32::MAX` are the infinities.
    Date(i32),
    /// `time`: microseconds since midnight, at most 24:00:00.
    Time(i64),
    /// A `timetz` value.
    TimeTz(TimeTz),
    /// `timestamp`: microseconds since 2000-01-01 00:00; `i64::MIN` and `i64::MAX` are the infinities.
    Timestamp(i64),
    /// `timestamptz`: as `timestamp`, in UTC.
    TimestampTz(i64),
    /// An `interval` value.
    Interval(Interval),
    /// A `uuid` value.
    Uuid([u8; 16]),
    /// A `macaddr` value.
    Macaddr([u8; 6]),
    /// A `macaddr8` value.
    Macaddr8([u8; 8]),
    /// An `inet` or `cidr` value.
    Inet(Inet),
    /// A value of an enum type. It carries its sort position so that comparing needs no catalog.
    Enum(EnumValue),
    /// A `numeric` value.
    Numeric(Arc<Numeric>),
    /// A value of `text`, `varchar`, `bpchar` (blank padded), `name`, `unknown`, `cstring`, `json` or `xml`.
    Text(Arc<str>),
    /// A `bytea` value.
    Bytea(Arc<[u8]>),
    /// A `bit` or `varbit` value.
    Bit(Arc<BitString>),
    /// A `jsonb` value.
    Jsonb(JsonbValue),
    /// A `jsonpath` value.
    JsonPath(Arc<JsonPath>),
    /// `point`, `lseg`, `line`, `box`, `path`, `polygon` and `circle`
    Geometry(Arc<Geometry>),
    /// A `tsvector` value.
    TsVector(Arc<TsVector>),
    /// A `tsquery` value.
    TsQuery(Arc<TsQuery>),
    /// Any array, `oidvector` and `int2vector`.
    Array(Arc<ArrayValue>),
    /// Any composite value, `record` included.
    Record(Arc<RecordValue>),
    /// A value of any range type.
    Range(Arc<RangeValue>),
    /// A value of any multirange type.
    Multirange(Arc<RangeValue>),
    /// A value of an extension's base type.
    Extension {
        /// The number of leading bytes of the value that determine its order, equality and hash.
        key_bytes: u32,
        /// The value in its type's own layout.
        bytes: Arc<[u8]>,
    },
    /// A TOASTed value of any type that has not been fetched from its table yet. It is never NULL. Only the executor's
    /// slots hold this variant: the executor fetches the value before passing it to a function or a client.
    Toasted(ToastPointer),
    /// A trigger's transition table, passed as a query parameter. Only the executor's scan node reads its contents.
    Table(Arc<dyn TableValue>),
}

/// The contents of a [`Datum::Table`].
pub trait TableValue: std::any::Any + std::fmt::Debug + Send + Sync {
    /// Returns the number of rows.
    fn row_count(&self) -> usize;
}

/// The location of a value that has not been read: a TOASTed one, or an inline one that an UPDATE leaves unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ToastPointer {
    /// The number that identifies the physical storage of the value's table, like PostgreSQL's relfilenode. It changes
    /// when the table is rewritten.
    pub storage_number: u32,
    /// The stored length of the value, after compression.
    pub stored_bytes: u32,
    /// The block that holds the value's first chunk.
    pub block: u32,
    /// The slot of the first chunk within that block.
    pub slot: u16,
    /// For an inline value, its zero-based column. `block` and `slot` then locate its row.
    pub inline_column: Option<u16>,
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
    pub offset_west_s: i32,
}

/// An `interval` value: months, days and microseconds, which are independent of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Interval {
    /// Months; a year is stored as 12 months.
    pub months: i32,
    /// Days; a week is stored as 7 days.
    pub days: i32,
    /// The time part of the interval, in microseconds.
    pub usecs: i64,
}

/// A member of an enum type.
#[derive(Clone, Copy, Debug)]
pub struct EnumValue {
    /// OID of the `pg_enum` row.
    pub oid: Oid,
    /// The member's sort position within its type (`pg_enum.enumsortorder`).
    pub sort_order: f32,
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

    /// Assigns `value`. Faster than a plain assignment, which calls the destructor even if the old value owns no
    /// memory.
    #[inline(always)]
    pub fn set(&mut self, value: Datum) {
        if !self.is_inline() {
            self.drop_payload();
        }
        std::mem::forget(std::mem::replace(self, value));
    }

    /// Like [`Datum::set`], but assigns a clone of `value`.
    #[inline(always)]
    pub fn set_to_clone(&mut self, value: &Datum) {
        match (self, value) {
            (Datum::Int4(old), Datum::Int4(new)) => *old = *new,
            (Datum::Int8(old), Datum::Int8(new)) => *old = *new,
            (old, new) => old.clone_from_slow_path(new),
        }
    }

    #[inline(never)]
    fn clone_from_slow_path(&mut self, value: &Datum) {
        match (self, value) {
            (Datum::Text(old), Datum::Text(new)) if Arc::ptr_eq(old, new) => {}
            (Datum::Text(old), Datum::Text(new)) => *old = new.clone(),
            (Datum::JsonPath(old), Datum::JsonPath(new)) if Arc::ptr_eq(old, new) => {}
            (Datum::Null, Datum::Null) => {}
            (old, new) => old.set(new.clone()),
        }
    }

    #[inline(never)]
    fn drop_payload(&mut self) {
        *self = Datum::Null;
    }

    /// Whether the datum owns no heap memory. These variants are declared first, so the test compiles to one
    /// comparison.
    #[inline(always)]
    fn is_inline(&self) -> bool {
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

    /// Returns the approximate heap memory used, in addition to the datum's own 24 bytes. A payload shared by several
    /// datums is counted for each of them.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        /// The extra bytes that each `Arc` allocation takes, for its reference counts and the allocator's bookkeeping.
        const ARC_OVERHEAD_BYTES: usize = 24;
        match self {
            Datum::Numeric(value) => ARC_OVERHEAD_BYTES + size_of::<Numeric>() + value.heap_bytes(),
            Datum::Text(value) => ARC_OVERHEAD_BYTES + value.len(),
            Datum::Bytea(value) | Datum::Extension { bytes: value, .. } => ARC_OVERHEAD_BYTES + value.len(),
            Datum::Bit(value) => ARC_OVERHEAD_BYTES + size_of::<BitString>() + value.bytes.len(),
            Datum::Array(value) => {
                ARC_OVERHEAD_BYTES + size_of::<ArrayValue>() + total_size_bytes(&value.elems)
            }
            Datum::Record(value) => {
                ARC_OVERHEAD_BYTES + size_of::<RecordValue>() + total_size_bytes(&value.fields)
            }
            Datum::Range(value) | Datum::Multirange(value) => {
                ARC_OVERHEAD_BYTES + size_of::<RangeValue>() + value.payload_bytes()
            }
            Datum::Jsonb(value) => ARC_OVERHEAD_BYTES + value.as_bytes().len(),
            Datum::Geometry(value) => ARC_OVERHEAD_BYTES + geometry_bytes(value),
            Datum::TsVector(value) => ARC_OVERHEAD_BYTES + size_of::<TsVector>() + value.heap_bytes(),
            Datum::TsQuery(value) => ARC_OVERHEAD_BYTES + value.node_count() * TREE_NODE_BYTES,
            Datum::JsonPath(value) => ARC_OVERHEAD_BYTES + jsonpath_bytes(value),
            _ => 0,
        }
    }

    /// The variant's name, for internal error messages.
    pub fn variant_name(&self) -> &'static str {
        match self {
            Datum::Null => "null",
            Datum::Void => "void",
            Datum::Toasted(_) => "unread",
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

    /// Returns the internal error for a datum whose variant does not match its declared type.
    #[cold]
    pub fn type_mismatch_error(&self, expected: &'static str) -> PgError {
        PgError::internal(format!("expected a datum of kind {expected}, found {}", self.variant_name()))
    }
}

/// The approximate size of one node of a `tsquery` or a `jsonpath`.
const TREE_NODE_BYTES: usize = 64;

/// Estimates the memory used by a `jsonpath` from its text, assuming one node per four characters.
#[inline(never)]
fn jsonpath_bytes(value: &JsonPath) -> usize {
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

fn total_size_bytes(values: &[Datum]) -> usize {
    values.iter().map(|value| size_of::<Datum>() + value.payload_bytes()).sum()
}

macro_rules! accessors {
    ($($(#[$doc:meta])* $name:ident: $variant:ident -> $type:ty;)*) => {
        impl Datum {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// `XX000` if the datum is a different variant, which only an incorrect plan can cause.
                #[inline]
                pub fn $name(&self) -> PgResult<$type> {
                    match self {
                        Datum::$variant(value) => Ok(value.clone()),
                        other => Err(other.type_mismatch_error(stringify!($name))),
                    }
                }
            )*
        }
    };
}

accessors! {
    /// Returns the value of a `bool` datum.
    as_bool: Bool -> bool;
    /// Returns the byte of a `"char"` datum.
    as_char: Char -> u8;
    /// Returns the value of an `int2` datum.
    as_int2: Int2 -> i16;
    /// Returns the value of an `int4` datum.
    as_int4: Int4 -> i32;
    /// Returns the value of an `int8` datum.
    as_int8: Int8 -> i64;
    /// Returns the value of a `float4` datum.
    as_float4: Float4 -> f32;
    /// Returns the value of a `float8` datum.
    as_float8: Float8 -> f64;
    /// Returns the value of an `oid` (or `xid`, `cid`, `reg*`) datum.
    as_oid: Oid -> Oid;
    /// Returns a shared reference to the value of an array datum.
    as_array: Array -> Arc<ArrayValue>;
    /// Returns a shared reference to the value of a record datum.
    as_record: Record -> Arc<RecordValue>;
}

impl Datum {
    /// Returns the string of a text datum.
    ///
    /// # Errors
    /// `XX000` if the datum is not a string.
    #[inline]
    pub fn as_str(&self) -> PgResult<&str> {
        match self {
            Datum::Text(value) => Ok(value),
            other => Err(other.type_mismatch_error("text")),
        }
    }

    /// Returns the value of a range or multirange datum.
    ///
    /// # Errors
    /// `XX000` if the datum is neither.
    #[inline]
    pub fn as_range(&self) -> PgResult<&Arc<RangeValue>> {
        match self {
            Datum::Range(value) | Datum::Multirange(value) => Ok(value),
            other => Err(other.type_mismatch_error("range")),
        }
    }

    /// Returns the bytes of a `bytea` datum.
    ///
    /// # Errors
    /// `XX000` if the datum is not a `bytea`.
    #[inline]
    pub fn as_bytes(&self) -> PgResult<&[u8]> {
        match self {
            Datum::Bytea(value) => Ok(value),
            other => Err(other.type_mismatch_error("bytea")),
        }
    }

    /// Returns the value of a `numeric` datum.
    ///
    /// # Errors
    /// `XX000` if the datum is not a `numeric`.
    #[inline]
    pub fn as_numeric(&self) -> PgResult<&Numeric> {
        match self {
            Datum::Numeric(value) => Ok(value),
            other => Err(other.type_mismatch_error("numeric")),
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
