//! Text and binary formats of every type: PostgreSQL's input, output, receive and send functions.

pub(crate) mod binary;
pub(crate) mod functions;
pub(crate) mod record;

use crate::array::io::ElementType;
use crate::{Datum, Env, Oid, TypeRef, types};
use crate::{
    array, bit, boolean, bytea, catalog_types, datetime::date, datetime::interval, datetime::timestamp,
    float, geometry, integer, json, jsonpath, money, network::inet, network::macaddr, numeric, range, reg,
    snapshot_values, system_types, text, text_search::tsquery, text_search::tsvector,
};
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use std::borrow::Cow;

/// The four I/O functions of a base type. A typmod of -1 means no length coercion.
pub struct TypeIo {
    /// Parses the text format.
    pub input: fn(&str, i32, &dyn Env) -> PgResult<Datum>,
    /// Appends the text format of a value.
    pub output: fn(&Datum, &dyn Env, &mut Vec<u8>) -> PgResult<()>,
    /// Parses the binary format.
    pub recv: fn(&[u8], i32, &dyn Env) -> PgResult<Datum>,
    /// Appends the binary format of a value.
    pub send: fn(&Datum, &dyn Env, &mut Vec<u8>) -> PgResult<()>,
}

/// Returns the I/O functions of a built-in base type. Returns `None` for arrays, composites and user-defined types,
/// which are handled generically, and for unimplemented types.
#[inline(always)]
pub(crate) fn base_io(type_oid: Oid) -> Option<&'static TypeIo> {
    Some(match type_oid {
        types::BOOL => &boolean::BOOL_IO,
        types::CHAR => &boolean::CHAR_IO,
        types::INT2 => &integer::INT2_IO,
        types::INT4 => &integer::INT4_IO,
        types::INT8 => &integer::INT8_IO,
        types::BYTEA => &bytea::BYTEA_IO,
        types::UUID => &system_types::UUID_IO,
        types::PG_LSN => &system_types::LSN_IO,
        types::TID => &system_types::TID_IO,
        types::FLOAT4 => &float::FLOAT4_IO,
        types::FLOAT8 => &float::FLOAT8_IO,
        types::OIDVECTOR => &array::io::OIDVECTOR_IO,
        types::INT2VECTOR => &array::io::INT2VECTOR_IO,
        types::DATE => &date::DATE_IO,
        types::TIME => &date::TIME_IO,
        types::TIMETZ => &date::TIMETZ_IO,
        types::TIMESTAMP => &timestamp::TIMESTAMP_IO,
        types::TIMESTAMPTZ => &timestamp::TIMESTAMPTZ_IO,
        types::INTERVAL => &interval::INTERVAL_IO,
        types::BIT => &bit::BIT_IO,
        types::VARBIT => &bit::VARBIT_IO,
        types::MONEY => &money::MONEY_IO,
        types::MACADDR => &macaddr::MACADDR_IO,
        types::MACADDR8 => &macaddr::MACADDR8_IO,
        types::INET => &inet::INET_IO,
        types::CIDR => &inet::CIDR_IO,
        types::JSON => &json::io::JSON_IO,
        types::JSONB => &json::io::JSONB_IO,
        types::TSVECTOR => &tsvector::TSVECTOR_IO,
        types::TSQUERY => &tsquery::TSQUERY_IO,
        types::POINT => &geometry::POINT_IO,
        types::LSEG => &geometry::LSEG_IO,
        types::LINE => &geometry::LINE_IO,
        types::BOX => &geometry::BOX_IO,
        types::PATH => &geometry::PATH_IO,
        types::POLYGON => &geometry::POLYGON_IO,
        types::CIRCLE => &geometry::CIRCLE_IO,
        types::JSONPATH => &jsonpath::JSONPATH_IO,
        types::NUMERIC => &numeric::io::NUMERIC_IO,
        types::OID => &integer::OID_IO,
        types::XID => &integer::XID_IO,
        types::CID => &integer::CID_IO,
        types::XID8 => &integer::XID8_IO,
        types::ACLITEM => &catalog_types::ACLITEM_IO,
        types::PG_NODE_TREE => &catalog_types::NODE_TREE_IO,
        types::PG_MCV_LIST => &catalog_types::MCV_LIST_IO,
        types::PG_NDISTINCT => &catalog_types::NDISTINCT_IO,
        types::PG_DEPENDENCIES => &catalog_types::DEPENDENCIES_IO,
        types::PG_SNAPSHOT | types::TXID_SNAPSHOT => &snapshot_values::SNAPSHOT_IO,
        types::REGPROC => &reg::REGPROC_IO,
        types::REGPROCEDURE => &reg::REGPROCEDURE_IO,
        types::REGOPER => &reg::REGOPER_IO,
        types::REGOPERATOR => &reg::REGOPERATOR_IO,
        types::REGCLASS => &reg::REGCLASS_IO,
        types::REGTYPE => &reg::REGTYPE_IO,
        types::REGROLE => &reg::REGROLE_IO,
        types::REGNAMESPACE => &reg::REGNAMESPACE_IO,
        types::REGCONFIG => &reg::REGCONFIG_IO,
        types::REGDICTIONARY => &reg::REGDICTIONARY_IO,
        types::XML => &crate::xml::XML_IO,
        types::REGCOLLATION => &reg::REGCOLLATION_IO,
        types::TEXT | types::UNKNOWN | types::CSTRING | types::REFCURSOR => &text::TEXT_IO,
        types::VARCHAR => &text::VARCHAR_IO,
        types::BPCHAR => &text::BPCHAR_IO,
        types::NAME => &text::NAME_IO,
        _ => return None,
    })
}

/// Parses a value's text form, applying the type modifier as an assignment would.
///
/// # Errors
/// `22P02` and the type's own errors, with PostgreSQL's messages; `0A000` for unimplemented types.
pub fn input(type_oid: Oid, typmod: i32, text: &str, env: &dyn Env) -> PgResult<Datum> {
    reserve_for_input(type_oid, text.len())?;
    match base_io(type_oid) {
        Some(io) => (io.input)(text, typmod, env),
        None => generic_input(type_oid, typmod, text, env),
    }
}

/// Appends a value's text form. `datum` must not be NULL.
///
/// # Errors
/// `0A000` for unimplemented types. Also fails if a catalog lookup fails.
pub fn output(datum: &Datum, type_oid: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    match base_io(type_oid) {
        Some(io) => (io.output)(datum, env, out),
        None => generic_output(datum, type_oid, env, out),
    }
}

/// Parses a value's binary form.
///
/// # Errors
/// `08P01` and `22P03` for malformed bytes, and the type's own errors.
pub fn recv(type_oid: Oid, typmod: i32, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    check_binary_encoding_support(type_oid, env)?;
    reserve_for_input(type_oid, bytes.len())?;
    match base_io(type_oid) {
        Some(io) if is_sent_as_text(type_oid) && !bytes.is_ascii() => {
            (io.recv)(env.settings().client_encoding.decode(bytes)?.as_bytes(), typmod, env)
        }
        Some(io) => (io.recv)(bytes, typmod, env),
        None => generic_recv(type_oid, typmod, bytes, env),
    }
}

/// Appends a value's binary form. `datum` must not be NULL.
///
/// # Errors
/// `42883` when the type has no binary output; errors of catalog look-ups.
pub fn send(datum: &Datum, type_oid: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    check_binary_encoding_support(type_oid, env)?;
    let start = out.len();
    match base_io(type_oid) {
        Some(io) => (io.send)(datum, env, out)?,
        None => send_binary_by_type(datum, type_oid, env, out)?,
    }
    if (is_sent_as_text(type_oid) || matches!(datum, Datum::Enum(_))) && !out[start..].is_ascii() {
        env.settings().client_encoding.encode_tail_in_place(out, start)?;
    }
    Ok(())
}

/// Reserves memory for parsing a value's input. A string type needs room for one copy of the input, and other types for
/// several.
#[inline]
fn reserve_for_input(type_oid: Oid, bytes: usize) -> PgResult<()> {
    match type_oid {
        _ if bytes < crate::memory::MEMORY_MEASUREMENT_INTERVAL_BYTES => Ok(()),
        types::TEXT | types::VARCHAR | types::BPCHAR | types::UNKNOWN | types::BYTEA | types::JSON => {
            crate::memory::check_allocation(bytes)
        }
        _ => crate::memory::reserve_memory_for_copying(bytes),
    }
}

/// Whether a type's binary form is text in the client's encoding, optionally preceded by a version byte.
fn is_sent_as_text(type_oid: Oid) -> bool {
    use types::{BPCHAR, CSTRING, JSON, JSONB, JSONPATH, NAME, REFCURSOR, TEXT, UNKNOWN, VARCHAR};
    matches!(
        type_oid,
        TEXT | VARCHAR | BPCHAR | NAME | UNKNOWN | CSTRING | REFCURSOR | JSON | JSONB | JSONPATH
    )
}

/// Rejects the binary forms of `tsvector` and `tsquery` if the client encoding needs conversion. Those forms mix text
/// with binary numbers, so they cannot be converted as a whole.
#[inline]
fn check_binary_encoding_support(type_oid: Oid, env: &dyn Env) -> PgResult<()> {
    if matches!(type_oid, types::TSVECTOR | types::TSQUERY)
        && env.settings().client_encoding.needs_conversion()
    {
        return Err(PgError::unsupported("the binary form of text search types in this client encoding"));
    }
    Ok(())
}

/// A value's text form as a string.
///
/// # Errors
/// As [`output`].
pub fn output_string(datum: &Datum, type_oid: Oid, env: &dyn Env) -> PgResult<String> {
    let mut out = Vec::new();
    output(datum, type_oid, env, &mut out)?;
    into_string(out)
}

/// Like [`output_string`], but borrows the text of a string value instead of copying it.
///
/// # Errors
/// As [`output`].
pub fn output_text<'a>(datum: &'a Datum, type_oid: Oid, env: &dyn Env) -> PgResult<Cow<'a, str>> {
    if is_raw_string_type(type_oid) {
        return datum.as_str().map(Cow::Borrowed);
    }
    // The text of a document is about as long as its stored form.
    let document_bytes = if let Datum::Jsonb(value) = datum { value.as_bytes().len().min(4096) } else { 0 };
    let mut out = Vec::with_capacity(64 + document_bytes);
    output(datum, type_oid, env, &mut out)?;
    into_string(out).map(Cow::Owned)
}

/// Whether both the text form and the binary form of a type are simply the bytes of its string value, in the client's
/// encoding.
#[inline]
pub fn is_raw_string_type(type_oid: Oid) -> bool {
    matches!(type_oid, types::TEXT | types::VARCHAR | types::BPCHAR | types::NAME | types::JSON)
}

/// Converts an output function's bytes to a string. Invalid UTF-8 is a bug, and is reported as an internal error rather
/// than a panic.
pub(crate) fn into_string(bytes: Vec<u8>) -> PgResult<String> {
    String::from_utf8(bytes).map_err(|_| PgError::internal("output function produced invalid UTF-8"))
}

/// The I/O category of a type that is not a built-in base type.
enum IoCategory {
    Array(ElementType),
    /// A user-defined base type.
    Base(TypeRef),
    Extension(&'static TypeIo),
    Domain(TypeRef),
    Enum,
    Composite,
    Range,
    Multirange,
}

fn classify(type_oid: Oid, env: &dyn Env) -> PgResult<IoCategory> {
    let Some(info) = env.type_info(type_oid)? else {
        return Err(PgError::internal(format!("cache lookup failed for type {type_oid}")));
    };
    if info.is_array() {
        let delim = env.type_info(info.elem)?.map_or(',', |elem| elem.delim);
        return Ok(IoCategory::Array(ElementType { oid: info.elem, delim }));
    }
    if let Some(extension) = info.extension {
        return Ok(IoCategory::Extension(&extension.io));
    }
    match info.typtype {
        'd' => Ok(IoCategory::Domain(info)),
        'e' => Ok(IoCategory::Enum),
        'c' => Ok(IoCategory::Composite),
        'r' => Ok(IoCategory::Range),
        'm' => Ok(IoCategory::Multirange),
        _ if type_oid == types::RECORD => Ok(IoCategory::Composite),
        _ if info.representation_type != 0 => Ok(IoCategory::Base(info)),
        _ => Err(PgError::unsupported(format!("type {}", info.name))),
    }
}

/// Whether a type is a polymorphic pseudo-type, whose values carry their own actual type.
fn is_polymorphic(type_oid: Oid) -> bool {
    matches!(
        type_oid,
        types::ANY
            | types::ANYELEMENT
            | types::ANYARRAY
            | types::ANYNONARRAY
            | types::ANYENUM
            | types::ANYCOMPATIBLE
            | types::ANYCOMPATIBLEARRAY
            | types::ANYCOMPATIBLENONARRAY
            | types::ANYRANGE
            | types::ANYCOMPATIBLERANGE
            | types::ANYMULTIRANGE
            | types::ANYCOMPATIBLEMULTIRANGE
    )
}

/// Returns NULL as a value of a type, after checking the constraints if the type is a domain.
///
/// # Errors
/// `23502` or `23514` if a domain constraint rejects NULL.
#[inline]
pub fn domain_checked_null(type_oid: Oid, env: &dyn Env) -> PgResult<Datum> {
    // No built-in type is a domain with constraints.
    if crate::builtin_type(type_oid).is_none()
        && env.type_info(type_oid)?.is_some_and(|info| info.typtype == 'd')
    {
        env.check_domain(type_oid, &Datum::Null)?;
    }
    Ok(Datum::Null)
}

fn no_input_error(type_oid: Oid, env: &dyn Env) -> PgResult<PgError> {
    let name = env.type_name(type_oid, -1)?;
    Ok(PgError::new(code::FEATURE_NOT_SUPPORTED, format!("cannot accept a value of type {name}")))
}

fn parse_enum_label(type_oid: Oid, label: &str, env: &dyn Env) -> PgResult<Datum> {
    if let Some(member) = env.enum_by_label(type_oid, label)? {
        return Ok(Datum::Enum(member));
    }
    let name = env.type_name(type_oid, -1)?;
    Err(PgError::new(
        code::INVALID_TEXT_REPRESENTATION,
        format!("invalid input value for enum {name}: \"{label}\""),
    ))
}

fn write_enum(datum: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let Datum::Enum(member) = datum else { return Err(datum.type_mismatch_error("enum")) };
    let label = env.enum_label(member.oid)?.ok_or_else(|| {
        PgError::new(
            code::INVALID_BINARY_REPRESENTATION,
            format!("invalid internal value for enum: {}", member.oid),
        )
    })?;
    out.extend_from_slice(label.as_bytes());
    Ok(())
}

#[inline(never)]
fn generic_input(type_oid: Oid, typmod: i32, text: &str, env: &dyn Env) -> PgResult<Datum> {
    if type_oid == types::VOID {
        return Ok(Datum::Void);
    }
    if is_polymorphic(type_oid) {
        return Err(no_input_error(type_oid, env)?);
    }
    match classify(type_oid, env)? {
        IoCategory::Array(elem) => crate::array::io::input(&elem, typmod, text, env),
        IoCategory::Extension(io) => (io.input)(text, typmod, env),
        IoCategory::Base(info) => input(info.representation_type, typmod, text, env),
        IoCategory::Domain(info) => {
            let value = input(info.basetype, info.typmod, text, env)?;
            env.check_domain(type_oid, &value)?;
            Ok(value)
        }
        IoCategory::Enum => parse_enum_label(type_oid, text, env),
        IoCategory::Composite => crate::io::record::input(type_oid, text, env),
        IoCategory::Range => range::io::input(type_oid, text, env),
        IoCategory::Multirange => range::io::multirange_input(type_oid, text, env),
    }
}

#[inline(never)]
fn generic_output(datum: &Datum, type_oid: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    match datum {
        Datum::Void => return Ok(()),
        Datum::Record(record) => return crate::io::record::output(record, env, out),
        Datum::Range(value) => return range::io::output(value, env, out),
        Datum::Multirange(value) => return range::io::multirange_output(value, env, out),
        Datum::Enum(_) => return write_enum(datum, env, out),
        // A domain over `oidvector` or `int2vector` is not written as an array.
        Datum::Array(array)
            if matches!(array.elem_type, types::OID | types::INT2)
                && env.type_info(type_oid)?.is_some_and(|info| info.typtype == 'd') => {}
        Datum::Array(array) => {
            let delim = match crate::builtin_type(array.elem_type) {
                Some(elem) => elem.delim,
                None => env.type_info(array.elem_type)?.map_or(',', |elem| elem.delim),
            };
            let elem = ElementType { oid: array.elem_type, delim };
            return crate::array::io::output(array, &elem, env, out);
        }
        _ => {}
    }
    match classify(type_oid, env)? {
        IoCategory::Domain(info) => output(datum, info.basetype, env, out),
        IoCategory::Extension(io) => (io.output)(datum, env, out),
        IoCategory::Base(info) => output(datum, info.representation_type, env, out),
        _ => Err(datum.type_mismatch_error("array or composite")),
    }
}

#[inline(never)]
fn generic_recv(type_oid: Oid, typmod: i32, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    if type_oid == types::VOID {
        return Ok(Datum::Void);
    }
    if is_polymorphic(type_oid) {
        return Err(no_input_error(type_oid, env)?);
    }
    match classify(type_oid, env)? {
        IoCategory::Array(elem) => crate::array::io::recv(elem.oid, typmod, bytes, env),
        IoCategory::Base(info) if info.receive == 0 => Err(no_binary_io_error(type_oid, "input", env)?),
        IoCategory::Extension(io) => (io.recv)(bytes, typmod, env),
        IoCategory::Base(info) => recv(info.representation_type, typmod, bytes, env),
        IoCategory::Domain(info) => {
            let value = recv(info.basetype, info.typmod, bytes, env)?;
            env.check_domain(type_oid, &value)?;
            Ok(value)
        }
        IoCategory::Enum => parse_enum_label(type_oid, &env.settings().client_encoding.decode(bytes)?, env),
        IoCategory::Composite => crate::io::record::recv(type_oid, bytes, env),
        IoCategory::Range => range::io::recv(type_oid, bytes, env),
        IoCategory::Multirange => range::io::multirange_recv(type_oid, bytes, env),
    }
}

#[inline(never)]
fn send_binary_by_type(datum: &Datum, type_oid: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    match datum {
        Datum::Void => return Ok(()),
        Datum::Record(record) => return crate::io::record::send(record, env, out),
        Datum::Range(value) => return range::io::send(value, env, out),
        Datum::Multirange(value) => return range::io::multirange_send(value, env, out),
        Datum::Enum(_) => return write_enum(datum, env, out),
        Datum::Array(array) => return crate::array::io::send(array, env, out),
        _ => {}
    }
    match classify(type_oid, env)? {
        IoCategory::Domain(info) => send(datum, info.basetype, env, out),
        IoCategory::Base(info) if info.send == 0 => Err(no_binary_io_error(type_oid, "output", env)?),
        IoCategory::Extension(io) => (io.send)(datum, env, out),
        IoCategory::Base(info) => send(datum, info.representation_type, env, out),
        _ => Err(datum.type_mismatch_error("array or composite")),
    }
}

/// Returns the `42883` error for a type that has no binary form.
fn no_binary_io_error(type_oid: Oid, direction: &str, env: &dyn Env) -> PgResult<PgError> {
    let name = env.type_name(type_oid, -1)?;
    let message = format!("no binary {direction} function available for type {name}");
    Ok(PgError::new(code::UNDEFINED_FUNCTION, message))
}

/// The `22P02` error in the wording that most input functions use.
pub(crate) fn invalid_syntax_error(type_name: &str, text: &str) -> PgError {
    PgError::new(
        code::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {type_name}: \"{text}\""),
    )
}

/// Whether an error from [`input`] is a soft error, meaning only that the text is not a valid value of the type, so
/// that the caller may continue.
pub fn is_soft_error(error: &PgError) -> bool {
    let is_about_value = match error.class() {
        ErrorClass::DataException
        | ErrorClass::IntegrityConstraintViolation
        | ErrorClass::InvalidSchemaName => true,
        ErrorClass::SyntaxOrAccessRule => error.code() != code::INSUFFICIENT_PRIVILEGE,
        _ => error.code() == code::PROGRAM_LIMIT_EXCEEDED,
    };
    is_about_value && !error.fields().is_hard_error
}
