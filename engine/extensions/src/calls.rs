//! Helpers for writing SQL functions as typed closures, and for building their arguments, results and errors.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{
    ArrayValue, Attribute, CallContext, Datum, Oid, RecordValue, Rows, TupleDesc, find_builtin_by_prosrc,
    interrupts, memory, types,
};
use std::sync::Arc;

/// Builds a `ScalarFn` from a closure with typed arguments: `scalar!(|a: &str| ...)`, or `scalar!(ctx, |a: &str| ...)`.
#[macro_export]
macro_rules! scalar {
    (|| $body:expr) => { |_, _| redoubt_functions::extension::IntoDatum::into_datum($body) };
    (|$($name:ident: $type:ty),+| $body:expr) => { $crate::scalar!(_ctx, |$($name: $type),+| $body) };
    ($ctx:ident, |$($name:ident: $type:ty),+| $body:expr) => {
        |$ctx, args| {
            let mut positions = 0..;
            $(let $name: $type = redoubt_functions::extension::arg(args, positions.next().unwrap_or(0))?;)+
            redoubt_functions::extension::IntoDatum::into_datum($body)
        }
    };
}
pub(crate) use crate::scalar;

/// Calls a built-in function by its symbol.
pub fn call_built_in(ctx: &CallContext<'_>, symbol: &str, args: &[Datum]) -> PgResult<Datum> {
    let function =
        find_builtin_by_prosrc(symbol).ok_or_else(|| PgError::unsupported(format!("function {symbol}")))?;
    function(ctx, args)
}

/// Builds a one-dimensional array.
pub fn build_array(elem_type: Oid, elems: impl IntoIterator<Item = impl IntoDatum>) -> PgResult<ArrayValue> {
    Ok(ArrayValue::from_elems(elem_type, collect_datums(elems)?))
}

/// Builds the result of a set-returning function from `values`.
pub fn build_rows(values: impl IntoIterator<Item = impl IntoDatum>) -> PgResult<Rows> {
    Ok(Box::new(collect_datums(values)?.into_iter().map(Ok)))
}

/// Builds a result set with the text columns `key` and `value`.
pub fn key_value_rows<'a>(pairs: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> PgResult<Rows> {
    let desc = TupleDesc::new(["key", "value"].map(|name| Attribute::new(name, types::TEXT)));
    let row =
        |(key, value): (&str, Option<&str>)| vec![Datum::text(key), value.map_or(Datum::Null, Datum::text)];
    build_rows(pairs.into_iter().map(|pair| build_record(types::RECORD, &desc, row(pair))))
}

/// Builds a record datum of the given row type.
pub fn build_record(type_oid: Oid, desc: &TupleDesc, fields: Vec<Datum>) -> Datum {
    Datum::Record(Arc::new(RecordValue { type_oid, desc: desc.clone(), fields: fields.into() }))
}

/// Returns the elements of an array, or an error if it contains a NULL.
pub fn non_null_elements(array: &ArrayValue) -> PgResult<&[Datum]> {
    if array.has_nulls() {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"));
    }
    Ok(&array.elems)
}

/// Decodes text that is embedded in a stored value. Invalid UTF-8 is reported as corruption.
pub fn decode_stored_text(bytes: &[u8]) -> PgResult<&str> {
    std::str::from_utf8(bytes).map_err(|_| corrupt_value_error())
}

/// Returns error `XX001`, for stored bytes that no valid input could have produced.
pub fn corrupt_value_error() -> PgError {
    PgError::data_corrupted("a value of an extension's type is damaged")
}

/// Returns error `22023` (invalid parameter value).
pub fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// Returns error `42601` (syntax error).
pub fn syntax_error(message: impl Into<String>) -> PgError {
    PgError::new(code::SYNTAX_ERROR, message)
}

/// Returns bytes from the operating system's random number generator.
pub fn random_bytes<const N: usize>() -> PgResult<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|_| PgError::internal("could not generate random values"))?;
    Ok(bytes)
}

/// Appends `item`, checking for interrupts and reserving memory as the vector grows. Use it for lists that can be many
/// times larger than the argument they are built from.
#[inline]
pub(crate) fn push_checked<T>(items: &mut Vec<T>, item: T) -> PgResult<()> {
    interrupts::check_interrupts_if_memory_use_is_high()?;
    if items.len() == items.capacity() {
        memory::check_allocation(2 * size_of_val(items.as_slice()))?;
    }
    items.push(item);
    Ok(())
}

fn collect_datums(values: impl IntoIterator<Item = impl IntoDatum>) -> PgResult<Vec<Datum>> {
    let mut datums = Vec::new();
    for value in values {
        push_checked(&mut datums, value.into_datum()?)?;
    }
    Ok(datums)
}
