//! From typed closures to SQL functions, and the values that pass between them.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{
    ArrayValue, Attribute, CallContext, Datum, Oid, RecordValue, Rows, TupleDesc, builtin, interrupts,
    memory, types,
};
use std::sync::Arc;

/// A `ScalarFn` of a closure with typed arguments: `scalar!(|a: &str| ...)`, or `scalar!(ctx, |a: &str| ...)`.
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
pub fn call(ctx: &CallContext<'_>, symbol: &str, args: &[Datum]) -> PgResult<Datum> {
    let function = builtin(symbol).ok_or_else(|| PgError::unsupported(format!("function {symbol}")))?;
    function(ctx, args)
}

/// An array of one dimension.
pub fn array(elem_type: Oid, elems: impl IntoIterator<Item = impl IntoDatum>) -> PgResult<ArrayValue> {
    Ok(ArrayValue::from_elems(elem_type, datums(elems)?))
}

/// The result of a set-returning function.
pub fn rows(values: impl IntoIterator<Item = impl IntoDatum>) -> PgResult<Rows> {
    Ok(Box::new(datums(values)?.into_iter().map(Ok)))
}

/// Rows of the text columns `key` and `value`.
pub fn key_value_rows<'a>(pairs: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> PgResult<Rows> {
    let desc = TupleDesc::new(["key", "value"].map(|name| Attribute::new(name, types::TEXT)));
    let row =
        |(key, value): (&str, Option<&str>)| vec![Datum::text(key), value.map_or(Datum::Null, Datum::text)];
    rows(pairs.into_iter().map(|pair| record(types::RECORD, &desc, row(pair))))
}

/// A row of a type.
pub fn record(type_oid: Oid, desc: &TupleDesc, fields: Vec<Datum>) -> Datum {
    Datum::Record(Arc::new(RecordValue { type_oid, desc: desc.clone(), fields: fields.into() }))
}

/// The elements of an array that may have no NULLs.
pub fn without_nulls(array: &ArrayValue) -> PgResult<&[Datum]> {
    if array.has_nulls() {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"));
    }
    Ok(&array.elems)
}

/// Text inside a stored value.
pub fn stored_text(bytes: &[u8]) -> PgResult<&str> {
    std::str::from_utf8(bytes).map_err(|_| damaged())
}

/// `XX001`, for stored bytes that no input makes.
pub fn damaged() -> PgError {
    PgError::damaged_data("a value of an extension's type is damaged")
}

/// `22023`.
pub fn invalid_parameter(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// `42601`.
pub fn syntax_error(message: impl Into<String>) -> PgError {
    PgError::new(code::SYNTAX_ERROR, message)
}

/// Bytes from the operating system's generator.
pub fn random_bytes<const N: usize>() -> PgResult<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|_| PgError::internal("could not generate random values"))?;
    Ok(bytes)
}

/// Adds to a list that can be many times as large as the argument that it is made of.
#[inline]
pub(crate) fn push<T>(items: &mut Vec<T>, item: T) -> PgResult<()> {
    interrupts::check_if_large()?;
    if items.len() == items.capacity() {
        memory::claim(2 * size_of_val(items.as_slice()))?;
    }
    items.push(item);
    Ok(())
}

fn datums(values: impl IntoIterator<Item = impl IntoDatum>) -> PgResult<Vec<Datum>> {
    let mut datums = Vec::new();
    for value in values {
        push(&mut datums, value.into_datum()?)?;
    }
    Ok(datums)
}
