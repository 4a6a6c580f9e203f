//! Conversions between datums and the Rust types that scalar function implementations take and return, and the macro
//! that turns plain typed functions into registry entries.

use crate::limits::reserve_for_datum;
use crate::memory::reserve_memory_for_copies;
use crate::numeric::Numeric;
use crate::{ArrayValue, Datum, Interval, Oid, RecordValue, TimeTz};
use redoubt_error::{PgError, PgResult};
use std::sync::Arc;

/// A Rust type that can be read from an argument datum.
pub trait FromDatum<'a>: Sized {
    /// Whether values of this type are always small enough not to need [`reserve_memory_for_copies`].
    const IS_SMALL: bool = false;

    /// Converts the datum. Fails with `XX000` if it is a different `Datum` variant.
    fn from_datum(datum: &'a Datum) -> PgResult<Self>;
}

/// A Rust type that can be converted to a result datum.
pub trait IntoDatum {
    /// Converts the value. Fails if it is too large or is itself an `Err`.
    fn into_datum(self) -> PgResult<Datum>;
}

/// An `oid` argument or result. The wrapper distinguishes it from other integers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OidArg(pub Oid);
/// A `"char"` argument or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CharArg(pub u8);
/// A `date` argument or result, in days since 2000-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DateArg(pub i32);
/// A `time` argument or result, in microseconds since midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimeArg(pub i64);
/// A `timestamp` argument or result, in microseconds since 2000-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimestampArg(pub i64);
/// A `timestamptz` argument or result, in microseconds since 2000-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimestampTzArg(pub i64);
/// A `pg_lsn` argument or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LsnArg(pub u64);
/// An `xid8` argument or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Xid8Arg(pub u64);
/// A `uuid` argument or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UuidArg(pub [u8; 16]);

macro_rules! by_value {
    ($($type:ty: $variant:ident, $kind:literal;)*) => {$(
        impl<'a> FromDatum<'a> for $type {
            const IS_SMALL: bool = true;

            #[inline]
            fn from_datum(datum: &'a Datum) -> PgResult<Self> {
                match datum {
                    Datum::$variant(value) => Ok(*value),
                    other => Err(other.type_mismatch_error($kind)),
                }
            }
        }
        impl IntoDatum for $type {
            #[inline]
            fn into_datum(self) -> PgResult<Datum> {
                Ok(Datum::$variant(self))
            }
        }
    )*};
}

macro_rules! by_newtype {
    ($($type:ident: $variant:ident, $kind:literal;)*) => {$(
        impl<'a> FromDatum<'a> for $type {
            const IS_SMALL: bool = true;

            #[inline]
            fn from_datum(datum: &'a Datum) -> PgResult<Self> {
                match datum {
                    Datum::$variant(value) => Ok($type(*value)),
                    other => Err(other.type_mismatch_error($kind)),
                }
            }
        }
        impl IntoDatum for $type {
            #[inline]
            fn into_datum(self) -> PgResult<Datum> {
                Ok(Datum::$variant(self.0))
            }
        }
    )*};
}

by_value! {
    bool: Bool, "bool";
    i16: Int2, "int2";
    i32: Int4, "int4";
    i64: Int8, "int8";
    f32: Float4, "float4";
    f64: Float8, "float8";
    TimeTz: TimeTz, "timetz";
    Interval: Interval, "interval";
    [u8; 6]: Macaddr, "macaddr";
    [u8; 8]: Macaddr8, "macaddr8";
    crate::Inet: Inet, "inet";
}

by_newtype! {
    OidArg: Oid, "oid";
    CharArg: Char, "\"char\"";
    DateArg: Date, "date";
    TimeArg: Time, "time";
    TimestampArg: Timestamp, "timestamp";
    TimestampTzArg: TimestampTz, "timestamptz";
    LsnArg: Lsn, "pg_lsn";
    Xid8Arg: Xid8, "xid8";
    UuidArg: Uuid, "uuid";
}

macro_rules! by_reference {
    ($($target:ty: $variant:ident, $kind:literal;)*) => {$(
        impl<'a> FromDatum<'a> for &'a $target {
            #[inline]
            fn from_datum(datum: &'a Datum) -> PgResult<Self> {
                match datum {
                    Datum::$variant(value) => Ok(value),
                    other => Err(other.type_mismatch_error($kind)),
                }
            }
        }
    )*};
}

by_reference! {
    str: Text, "text";
    Arc<str>: Text, "text";
    [u8]: Bytea, "bytea";
    Numeric: Numeric, "numeric";
    Arc<Numeric>: Numeric, "numeric";
    ArrayValue: Array, "array";
    Arc<ArrayValue>: Array, "array";
    RecordValue: Record, "record";
    crate::BitString: Bit, "bit";
    crate::JsonbValue: Jsonb, "jsonb";
    crate::JsonPath: JsonPath, "jsonpath";
}

impl<'a> FromDatum<'a> for &'a crate::RangeValue {
    #[inline]
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        datum.as_range().map(|value| &**value)
    }
}

impl<'a> FromDatum<'a> for crate::JsonbRef<'a> {
    #[inline]
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        <&crate::JsonbValue>::from_datum(datum).map(crate::JsonbValue::root)
    }
}

impl<'a> FromDatum<'a> for crate::Jsonb<'a> {
    #[inline]
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        crate::JsonbRef::from_datum(datum).map(crate::JsonbRef::view)
    }
}

impl<'a> FromDatum<'a> for &'a Datum {
    #[inline]
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        Ok(datum)
    }
}

impl<'a, T: FromDatum<'a>> FromDatum<'a> for Option<T> {
    #[inline]
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        if datum.is_null() { Ok(None) } else { T::from_datum(datum).map(Some) }
    }
}

macro_rules! converted {
    ($($type:ty: $value:ident => $datum:expr;)*) => {$(
        impl IntoDatum for $type {
            #[inline]
            fn into_datum(self) -> PgResult<Datum> {
                let $value = self;
                Ok($datum)
            }
        }
    )*};
}

converted! {
    Datum: value => value;
    &str: value => reserve_for_datum(value.len()).map(|()| Datum::Text(value.into()))?;
    String: value => reserve_for_datum(value.len()).map(|()| Datum::Text(value.into()))?;
    Arc<str>: value => Datum::Text(value);
    Vec<u8>: value => reserve_for_datum(value.len()).map(|()| Datum::Bytea(value.into()))?;
    &[u8]: value => reserve_for_datum(value.len()).map(|()| Datum::Bytea(value.into()))?;
    Arc<[u8]>: value => Datum::Bytea(value);
    Numeric: value => Datum::Numeric(Arc::new(value));
    ArrayValue: value => Datum::Array(Arc::new(value));
    Arc<ArrayValue>: value => Datum::Array(value);
    crate::JsonbValue: value => Datum::Jsonb(value);
    crate::JsonbRef<'_>: value => Datum::Jsonb(value.to_value()?);
    crate::BitString: value => Datum::Bit(Arc::new(value));
    (): _value => Datum::Void;
}

impl<T: IntoDatum> IntoDatum for Option<T> {
    #[inline]
    fn into_datum(self) -> PgResult<Datum> {
        self.map_or(Ok(Datum::Null), T::into_datum)
    }
}

impl<T: IntoDatum> IntoDatum for PgResult<T> {
    #[inline]
    fn into_datum(self) -> PgResult<Datum> {
        self?.into_datum()
    }
}

/// Reads argument `index`, after reserving memory for the copies that a function may make of it.
#[inline]
pub fn arg<'a, T: FromDatum<'a>>(args: &'a [Datum], index: usize) -> PgResult<T> {
    if let Some(datum) = args.get(index).filter(|_| !T::IS_SMALL) {
        reserve_memory_for_copies(datum)?;
    }
    arg_without_reserving_memory(args, index)
}

/// Reads an argument without reserving memory for copies of it. A SQL function that reads an argument this way must
/// itself reserve memory for any copy that it makes.
#[inline]
pub(crate) fn arg_without_reserving_memory<'a, T: FromDatum<'a>>(
    args: &'a [Datum],
    index: usize,
) -> PgResult<T> {
    match args.get(index) {
        Some(datum) => T::from_datum(datum),
        None => Err(missing_argument_error(index)),
    }
}

#[cold]
fn missing_argument_error(index: usize) -> PgError {
    PgError::internal(format!("function called without argument {}", index + 1))
}

/// Builds a module's table of [`crate::ScalarFn`]s from plain typed functions.
///
/// Each line is `"prosrc" = function(argument count)`, or `= function(ctx, argument count)` when the function takes the
/// call context first, or `= function` when it is a `ScalarFn` itself. `(in_place, 0 1)` lists the positions of
/// arguments that are read by [`arg_without_reserving_memory`].
macro_rules! builtins {
    ($($name:literal = $function:path $(: $arity:tt)?;)*) => {
        /// This module's functions by `pg_proc.prosrc`.
        pub(crate) static BUILTINS: &[(&str, crate::ScalarFn)] = &[
            $(($name, builtins!(@wrap $function $(, $arity)?)),)*
        ];
    };
    (@wrap $f:path) => { $f };
    (@wrap $f:path, 0) => { |_, _| crate::args::IntoDatum::into_datum($f()) };
    (@wrap $f:path, 1) => {
        |_, a| crate::args::IntoDatum::into_datum($f(crate::args::arg(a, 0)?))
    };
    (@wrap $f:path, 2) => {
        |_, a| crate::args::IntoDatum::into_datum($f(crate::args::arg(a, 0)?, crate::args::arg(a, 1)?))
    };
    (@wrap $f:path, 3) => {
        |_, a| crate::args::IntoDatum::into_datum($f(
            crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
        ))
    };
    (@wrap $f:path, 4) => {
        |_, a| crate::args::IntoDatum::into_datum($f(
            crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
            crate::args::arg(a, 3)?,
        ))
    };
    (@wrap $f:path, 5) => {
        |_, a| crate::args::IntoDatum::into_datum($f(
            crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
            crate::args::arg(a, 3)?, crate::args::arg(a, 4)?,
        ))
    };
    (@wrap $f:path, 6) => {
        |_, a| crate::args::IntoDatum::into_datum($f(
            crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
            crate::args::arg(a, 3)?, crate::args::arg(a, 4)?, crate::args::arg(a, 5)?,
        ))
    };
    (@wrap $f:path, (in_place, $($index:literal)+)) => {
        |_, a| crate::args::IntoDatum::into_datum($f($(crate::args::arg_without_reserving_memory(a, $index)?),+))
    };
    (@wrap $f:path, (ctx, in_place, $($index:literal)+)) => {
        |c, a| crate::args::IntoDatum::into_datum($f(c, $(crate::args::arg_without_reserving_memory(a, $index)?),+))
    };
    (@wrap $f:path, (ctx, 0)) => { |c, _| crate::args::IntoDatum::into_datum($f(c)) };
    (@wrap $f:path, (ctx, 1)) => {
        |c, a| crate::args::IntoDatum::into_datum($f(c, crate::args::arg(a, 0)?))
    };
    (@wrap $f:path, (ctx, 2)) => {
        |c, a| crate::args::IntoDatum::into_datum($f(c, crate::args::arg(a, 0)?, crate::args::arg(a, 1)?))
    };
    (@wrap $f:path, (ctx, 3)) => {
        |c, a| crate::args::IntoDatum::into_datum($f(
            c, crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
        ))
    };
    (@wrap $f:path, (ctx, 4)) => {
        |c, a| crate::args::IntoDatum::into_datum($f(
            c, crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
            crate::args::arg(a, 3)?,
        ))
    };
    (@wrap $f:path, (ctx, 5)) => {
        |c, a| crate::args::IntoDatum::into_datum($f(
            c, crate::args::arg(a, 0)?, crate::args::arg(a, 1)?, crate::args::arg(a, 2)?,
            crate::args::arg(a, 3)?, crate::args::arg(a, 4)?,
        ))
    };
}
pub(crate) use builtins;
