//! Conversion of JSON to rows: `json_populate_record`, `json_to_recordset` and related functions.

use crate::args::arg;
use crate::composite::Dimension;
use crate::json::parse::{EscapeMode, Node, NodeKind, parse};
use crate::json::text::write_string;
use crate::set_returning::{Rows, SrfTable};
use crate::{
    ArrayValue, CallContext, Datum, Env, Jsonb, JsonbRef, Oid, RecordValue, ScalarFn, TupleDesc, io, types,
};
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;

/// A borrowed `json` or `jsonb` value.
#[derive(Clone, Copy)]
enum JsonSource<'a> {
    Json(&'a Node<'a>, &'a str),
    Jsonb(JsonbRef<'a>),
}

/// The structural kind of a JSON value.
enum JsonShape<'a> {
    Null,
    Scalar,
    Array(Vec<JsonSource<'a>>),
    Object,
}

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

impl<'a> JsonSource<'a> {
    fn shape(self) -> JsonShape<'a> {
        match self {
            JsonSource::Json(node, text) => match &node.kind {
                NodeKind::Null => JsonShape::Null,
                NodeKind::Array(items) => {
                    JsonShape::Array(items.iter().map(|item| JsonSource::Json(item, text)).collect())
                }
                NodeKind::Object(_) => JsonShape::Object,
                _ => JsonShape::Scalar,
            },
            JsonSource::Jsonb(value) if value.is_null() => JsonShape::Null,
            JsonSource::Jsonb(value) if value.is_scalar() => JsonShape::Scalar,
            JsonSource::Jsonb(value) if value.is_object() => JsonShape::Object,
            JsonSource::Jsonb(value) => JsonShape::Array(value.children().map(JsonSource::Jsonb).collect()),
        }
    }

    fn is_string(self) -> bool {
        match self {
            JsonSource::Json(node, _) => matches!(node.kind, NodeKind::String(_)),
            JsonSource::Jsonb(value) => value.string_bytes().is_some(),
        }
    }

    fn is_empty_object(self) -> bool {
        match self {
            JsonSource::Json(node, _) => {
                matches!(&node.kind, NodeKind::Object(members) if members.is_empty())
            }
            JsonSource::Jsonb(value) => value.is_object() && value.child_count() == 0,
        }
    }

    fn member(self, name: &str) -> Option<JsonSource<'a>> {
        match self {
            JsonSource::Json(node, text) => {
                let NodeKind::Object(members) = &node.kind else { return None };
                let found = members.iter().rev().find(|(key, _)| key == name);
                found.map(|(_, value)| JsonSource::Json(value, text))
            }
            JsonSource::Jsonb(value) => value.member(name).map(JsonSource::Jsonb),
        }
    }

    /// Returns the text to pass to the input function of `type_oid`.
    fn input_text(self, type_oid: Oid) -> Cow<'a, str> {
        let quoted = matches!(type_oid, types::JSON | types::JSONB);
        match self {
            JsonSource::Json(node, text) => match &node.kind {
                NodeKind::String(value) if quoted => {
                    let mut out = String::new();
                    write_string(value, &mut out);
                    out.into()
                }
                NodeKind::String(value) => Cow::Borrowed(value),
                _ => node.source_text(text).into(),
            },
            JsonSource::Jsonb(value) => match value.view() {
                Jsonb::String(text) if !quoted => text.into(),
                value => value.to_text().into(),
            },
        }
    }
}

/// The target column or element: its type, and its name for error messages.
#[derive(Clone, Copy)]
struct TargetColumn<'a> {
    type_oid: Oid,
    typmod: i32,
    name: Option<&'a str>,
}

/// Builds one column or element. A `source` of `None` means a missing key, which is treated like null.
fn populate_field(
    source: Option<JsonSource<'_>>,
    column: TargetColumn<'_>,
    base_value: &Datum,
    env: &dyn Env,
) -> PgResult<Datum> {
    let Some(info) = env.type_info(column.type_oid)? else {
        return Err(PgError::internal(format!("cache lookup failed for type {}", column.type_oid)));
    };
    let source = source.filter(|source| !matches!(source.shape(), JsonShape::Null));
    let is_composite = |oid: Oid, typtype: char| typtype == 'c' || oid == types::RECORD;
    if info.typtype == 'd' {
        let value = match source {
            Some(source) => {
                let base = TargetColumn { type_oid: info.basetype, typmod: info.typmod, name: column.name };
                populate_field(Some(source), base, base_value, env)?
            }
            None => Datum::Null,
        };
        env.check_domain(column.type_oid, &value)?;
        return Ok(value);
    }
    let Some(source) = source else { return Ok(Datum::Null) };
    let is_container = info.is_array() && info.category == 'A' || is_composite(column.type_oid, info.typtype);
    if !is_container || source.is_string() {
        if let (JsonSource::Jsonb(value), types::JSONB) = (source, column.type_oid) {
            return value.to_value().map(Datum::Jsonb);
        }
        return io::input(column.type_oid, column.typmod, &source.input_text(column.type_oid), env);
    }
    if is_composite(column.type_oid, info.typtype) {
        let desc = env.composite_desc(column.type_oid)?;
        let former = match base_value {
            Datum::Record(record) => Some(&**record),
            _ => None,
        };
        return populate_row(source, column.type_oid, &desc, former, env);
    }
    populate_array(source, TargetColumn { type_oid: info.elem, ..column }, env)
}

/// Converts a whole JSON document to a value of a non-domain type. If the document is a JSON string, its quotes are
/// kept. (They are removed when the string is an object's field.)
pub(crate) fn convert_document(
    value: &Jsonb<'_>,
    type_oid: Oid,
    typmod: i32,
    env: &dyn Env,
) -> PgResult<Datum> {
    match (value, type_oid) {
        (_, types::JSONB) => return value.to_value().map(Datum::Jsonb),
        (Jsonb::Number(number), types::NUMERIC) => {
            return number.clone().apply_typmod(typmod).map(Datum::numeric);
        }
        (Jsonb::Number(number), types::INT4 | types::INT8) if number.dscale == 0 => {
            match (number.to_scaled_i64(), type_oid) {
                (Some(whole), types::INT8) => return Ok(Datum::Int8(whole)),
                (Some(whole), _) if let Ok(whole) = whole.try_into() => return Ok(Datum::Int4(whole)),
                _ => {}
            }
        }
        _ => {}
    }
    match env.type_info(type_oid)? {
        Some(info) if info.typtype == 'c' => value.with_stored(|value| {
            populate_row(JsonSource::Jsonb(value), type_oid, &env.composite_desc(type_oid)?, None, env)
        }),
        Some(info) if info.is_array() && info.category == 'A' => value.with_stored(|value| {
            populate_array(
                JsonSource::Jsonb(value),
                TargetColumn { type_oid: info.elem, typmod, name: None },
                env,
            )
        }),
        _ => io::input(type_oid, typmod, &value.to_text(), env),
    }
}

fn populate_array(source: JsonSource<'_>, element: TargetColumn<'_>, env: &dyn Env) -> PgResult<Datum> {
    let mut array =
        ArrayPopulator { element, env, dims: Vec::new(), element_counts: Vec::new(), elems: Vec::new() };
    array.read_level(source, 1)?;
    array.finish()
}

/// Collects the elements of nested JSON arrays. The nesting depth of the first element determines the number of
/// dimensions.
struct ArrayPopulator<'a> {
    element: TargetColumn<'a>,
    env: &'a dyn Env,
    /// The length of each dimension, once known. Empty until the number of dimensions is known.
    dims: Vec<Option<i32>>,
    /// For each nesting level, the number of elements seen so far in the array that is being read.
    element_counts: Vec<i32>,
    elems: Vec<Datum>,
}

impl ArrayPopulator<'_> {
    fn expected_array_error(&self, level: usize) -> PgError {
        let error = PgError::new(code::INVALID_TEXT_REPRESENTATION, "expected JSON array");
        let place: String =
            self.element_counts.iter().take(level).map(|count| format!("[{count}]")).collect();
        match (place.is_empty(), self.element.name) {
            (true, None) => error,
            (true, Some(name)) => error.hint(format!("See the value of key \"{name}\".")),
            (false, None) => error.hint(format!("See the array element {place}.")),
            (false, Some(name)) => error.hint(format!("See the array element {place} of key \"{name}\".")),
        }
    }

    /// Reads the array at a one-based nesting level.
    fn read_level(&mut self, source: JsonSource<'_>, level: usize) -> PgResult<()> {
        let JsonShape::Array(items) = source.shape() else {
            return Err(self.expected_array_error(level - 1));
        };
        let is_innermost = !items.first().is_some_and(|item| matches!(item.shape(), JsonShape::Array(_)));
        if self.dims.is_empty() && is_innermost {
            self.dims = vec![None; level];
            self.element_counts = vec![0; level];
        }
        for item in items {
            if !self.dims.is_empty() && level >= self.dims.len() {
                let column = TargetColumn { name: None, ..self.element };
                let value = populate_field(Some(item), column, &Datum::Null, self.env)?;
                self.elems.push(value);
                self.element_counts[level - 1] += 1;
            } else {
                self.read_level(item, level + 1)?;
                self.finish_sub_array(level)?;
            }
        }
        Ok(())
    }

    /// Finishes one sub-array at this nesting level, and checks that it has the same length as its siblings.
    fn finish_sub_array(&mut self, level: usize) -> PgResult<()> {
        let count = std::mem::take(&mut self.element_counts[level]);
        if *self.dims[level].get_or_insert(count) != count {
            let error = PgError::new(code::INVALID_TEXT_REPRESENTATION, "malformed JSON array");
            return Err(
                error.detail("Multidimensional arrays must have sub-arrays with matching dimensions.")
            );
        }
        self.element_counts[level - 1] += 1;
        Ok(())
    }

    fn finish(mut self) -> PgResult<Datum> {
        self.dims[0] = Some(self.element_counts[0]);
        let dims: Vec<_> =
            self.dims.iter().map(|len| Dimension { len: len.unwrap_or(0), lower_bound: 1 }).collect();
        crate::composite::element_count(&dims)?;
        let array = ArrayValue::with_dims(self.element.type_oid, &dims, self.elems)?;
        Ok(Datum::Array(array.into()))
    }
}

/// Builds a row from a JSON object. Columns without a matching key keep their value from `base_row`.
fn populate_row(
    source: JsonSource<'_>,
    type_oid: Oid,
    desc: &TupleDesc,
    base_row: Option<&RecordValue>,
    env: &dyn Env,
) -> PgResult<Datum> {
    match source.shape() {
        JsonShape::Object => {}
        JsonShape::Array(_) => {
            return Err(invalid_parameter_error("cannot call populate_composite on an array"));
        }
        _ => return Err(invalid_parameter_error("cannot call populate_composite on a scalar")),
    }
    let former = base_row.map(|former| former.convert_to(desc, env)).transpose()?;
    let mut fields = Vec::with_capacity(desc.len());
    for (at, attr) in desc.attrs.iter().enumerate() {
        let before = former.as_ref().and_then(|former| former.fields.get(at)).cloned().unwrap_or(Datum::Null);
        let found = source.member(&attr.name);
        if attr.dropped {
            fields.push(Datum::Null);
        } else if former.is_some() && (found.is_none() || source.is_empty_object()) {
            fields.push(before);
        } else {
            let column =
                TargetColumn { type_oid: attr.type_oid, typmod: attr.typmod, name: Some(&attr.name) };
            fields.push(populate_field(found, column, &before, env)?);
        }
    }
    let value = RecordValue { type_oid, desc: desc.clone(), fields: fields.into() };
    Ok(Datum::Record(value.into()))
}

/// The row type that a call returns.
struct RowType {
    oid: Oid,
    desc: TupleDesc,
    /// The domain over the row type, if the call's type is a domain.
    domain: Option<Oid>,
}

fn row_type_from_column_defs(ctx: &CallContext<'_>, function: &str) -> PgResult<RowType> {
    match ctx.result_desc {
        Some(desc) => Ok(RowType { oid: types::RECORD, desc: desc.clone(), domain: None }),
        None => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("could not determine row type for result of {function}"),
        )
        .hint(
            "Provide a non-null record argument, or call the function in the FROM clause using a column \
             definition list.",
        )),
    }
}

/// Checks that a row's columns match the query's column definition list.
fn check_column_definitions(desc: &TupleDesc, ctx: &CallContext<'_>) -> PgResult<()> {
    let Some(expected) = ctx.result_desc else { return Ok(()) };
    let mismatch = |detail: String| {
        let message = "function return row and query-specified return row do not match";
        Err(PgError::new(code::DATATYPE_MISMATCH, message).detail(detail))
    };
    if desc.len() != expected.len() {
        let noun = if desc.len() == 1 { "attribute" } else { "attributes" };
        let (found, expected) = (desc.len(), expected.len());
        return mismatch(format!("Returned row contains {found} {noun}, but query expects {expected}."));
    }
    for (at, (found, expected)) in desc.attrs.iter().zip(expected.attrs.iter()).enumerate() {
        if found.type_oid != expected.type_oid {
            let name = |oid| ctx.env.type_name(oid, -1);
            return mismatch(format!(
                "Returned type {} at ordinal position {}, but query expects {}.",
                name(found.type_oid)?,
                at + 1,
                name(expected.type_oid)?
            ));
        }
    }
    Ok(())
}

/// Returns the result row type of `json_populate_record` or `json_populate_recordset`, which is the type of the first
/// argument.
fn row_type_from_argument(ctx: &CallContext<'_>, former: &Datum, function: &str) -> PgResult<RowType> {
    let mut oid = ctx.arg_type(0)?;
    let mut domain = None;
    while let Some(info) = ctx.env.type_info(oid)?.filter(|info| info.typtype == 'd') {
        domain.get_or_insert(oid);
        oid = info.basetype;
    }
    if oid == types::RECORD {
        return match former {
            Datum::Record(record) => {
                check_column_definitions(&record.desc, ctx)?;
                Ok(RowType { oid: record.type_oid, desc: record.desc.clone(), domain })
            }
            _ => row_type_from_column_defs(ctx, function),
        };
    }
    if ctx.env.type_info(oid)?.is_none_or(|info| info.typtype != 'c') {
        let message = format!("first argument of {function} must be a row type");
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    Ok(RowType { oid, desc: ctx.env.composite_desc(oid)?, domain })
}

impl RowType {
    fn build_row(&self, source: JsonSource<'_>, former: &Datum, env: &dyn Env) -> PgResult<Datum> {
        let former = match former {
            Datum::Record(record) => Some(&**record),
            _ => None,
        };
        let value = populate_row(source, self.oid, &self.desc, former, env)?;
        if let Some(domain) = self.domain {
            env.check_domain(domain, &value)?;
        }
        Ok(value)
    }
}

/// Calls `body` with the JSON argument as a [`JsonSource`].
fn with_json_source<T>(datum: &Datum, body: impl FnOnce(JsonSource<'_>) -> PgResult<T>) -> PgResult<T> {
    match datum {
        Datum::Text(text) => body(JsonSource::Json(&parse(text, EscapeMode::Decode)?, text)),
        Datum::Jsonb(value) => body(JsonSource::Jsonb(value.root())),
        other => Err(other.type_mismatch_error("json")),
    }
}

fn populate_record(ctx: &CallContext<'_>, args: &[Datum], function: &str) -> PgResult<Datum> {
    let (former, value) = (arg::<&Datum>(args, 0)?, arg::<&Datum>(args, 1)?);
    let row = row_type_from_argument(ctx, former, function)?;
    if value.is_null() {
        return Ok(former.clone());
    }
    with_json_source(value, |source| row.build_row(source, former, ctx.env))
}

fn to_record(ctx: &CallContext<'_>, args: &[Datum], function: &str) -> PgResult<Datum> {
    let row = row_type_from_column_defs(ctx, function)?;
    with_json_source(arg(args, 0)?, |source| row.build_row(source, &Datum::Null, ctx.env))
}

/// Converts a JSON array of objects to rows.
fn rows_from_json_array(
    ctx: &CallContext<'_>,
    row: &RowType,
    former: &Datum,
    value: &Datum,
    function: &str,
) -> PgResult<Rows> {
    let values = with_json_source(value, |source| {
        let items = match source.shape() {
            JsonShape::Array(items) => items,
            JsonShape::Object if matches!(source, JsonSource::Json(..)) => {
                return Err(invalid_parameter_error(format!("cannot call {function} on an object")));
            }
            _ if matches!(source, JsonSource::Json(..)) => {
                return Err(invalid_parameter_error(format!("cannot call {function} on a scalar")));
            }
            _ => return Err(invalid_parameter_error(format!("cannot call {function} on a non-array"))),
        };
        let make = |item: JsonSource<'_>| match item.shape() {
            JsonShape::Object => row.build_row(item, former, ctx.env),
            _ => Err(invalid_parameter_error(format!("argument of {function} must be an array of objects"))),
        };
        items.into_iter().map(make).collect::<PgResult<Vec<_>>>()
    })?;
    Ok(Box::new(values.into_iter().map(Ok)))
}

fn populate_recordset(ctx: &CallContext<'_>, args: &[Datum], function: &str) -> PgResult<Rows> {
    let (former, value) = (arg::<&Datum>(args, 0)?, arg::<&Datum>(args, 1)?);
    let row = row_type_from_argument(ctx, former, function)?;
    if value.is_null() {
        return Ok(Box::new(std::iter::empty()));
    }
    rows_from_json_array(ctx, &row, former, value, function)
}

fn to_recordset(ctx: &CallContext<'_>, args: &[Datum], function: &str) -> PgResult<Rows> {
    let row = row_type_from_column_defs(ctx, function)?;
    rows_from_json_array(ctx, &row, &Datum::Null, arg(args, 0)?, function)
}

/// This module's functions by `pg_proc.prosrc`.
pub(crate) static BUILTINS: &[(&str, ScalarFn)] = &[
    ("json_populate_record", |ctx, args| populate_record(ctx, args, "json_populate_record")),
    ("jsonb_populate_record", |ctx, args| populate_record(ctx, args, "jsonb_populate_record")),
    ("jsonb_populate_record_valid", |ctx, args| match populate_record(ctx, args, "jsonb_populate_record") {
        Err(error) if !io::is_soft_error(&error) || error.code() == code::DATATYPE_MISMATCH => Err(error),
        outcome => Ok(Datum::Bool(outcome.is_ok())),
    }),
    ("json_to_record", |ctx, args| to_record(ctx, args, "json_to_record")),
    ("jsonb_to_record", |ctx, args| to_record(ctx, args, "jsonb_to_record")),
];

pub(crate) static SET_RETURNING: SrfTable = &[
    ("json_populate_recordset", |ctx, args| populate_recordset(ctx, args, "json_populate_recordset")),
    ("jsonb_populate_recordset", |ctx, args| populate_recordset(ctx, args, "jsonb_populate_recordset")),
    ("json_to_recordset", |ctx, args| to_recordset(ctx, args, "json_to_recordset")),
    ("jsonb_to_recordset", |ctx, args| to_recordset(ctx, args, "jsonb_to_recordset")),
];
