//! Extraction from `json` and `jsonb` values: the operators `->`, `->>`, `#>` and `#>>`, and `json_each` and related
//! functions.
//!
//! For `json`, the result is a slice of the original text. If an object has duplicate keys, the last one is used.

use crate::args::{IntoDatum, arg, builtins};
use crate::json::parse::{EscapeMode, Node, NodeKind, parse};
use crate::set_returning::{Rows, SrfTable};
use crate::{ArrayValue, Attribute, CallContext, Datum, Jsonb, JsonbRef, Oid, RecordValue, TupleDesc, types};
use redoubt_error::{PgError, PgResult, code};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::LazyLock;

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// Parses a path step as an array index, like C's `strtol` applied to the whole string.
pub(crate) fn path_index(text: &str) -> Option<i32> {
    let text = text.trim_start_matches(crate::text::is_c_space);
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.starts_with(['+', '-']) { None } else { text.parse().ok() }
}

/// Returns the steps of a path that is given as a text array, or `None` if any step is NULL.
fn path_steps(array: &ArrayValue) -> PgResult<Option<SmallVec<&str, 8>>> {
    if array.has_nulls() {
        return Ok(None);
    }
    array.elems.iter().map(Datum::as_str).collect::<PgResult<_>>().map(Some)
}

impl Node<'_> {
    fn member(&self, key: &str) -> Option<&Self> {
        let NodeKind::Object(members) = &self.kind else { return None };
        members.iter().rev().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    fn element(&self, index: i64) -> Option<&Self> {
        let NodeKind::Array(items) = &self.kind else { return None };
        let at = if index < 0 { index + items.len() as i64 } else { index };
        items.get(usize::try_from(at).ok()?)
    }

    /// Returns the value's original text.
    pub(crate) fn source_text<'t>(&self, text: &'t str) -> &'t str {
        &text[self.span.clone()]
    }

    /// Returns the decoded text of a string, `None` for `null`, and the original text of any other value.
    pub(crate) fn as_text<'t>(&'t self, text: &'t str) -> Option<&'t str> {
        match &self.kind {
            NodeKind::Null => None,
            NodeKind::String(value) => Some(value),
            _ => Some(self.source_text(text)),
        }
    }

    fn at_path(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |node, step| match node.kind {
            NodeKind::Object(_) => node.member(step),
            NodeKind::Array(_) => node.element(path_index(step)?.into()),
            _ => None,
        })
    }
}

fn parse_and_unescape(text: &str) -> PgResult<Node<'_>> {
    parse(text, EscapeMode::Decode)
}

fn json_field<'t>(text: &'t str, key: &str) -> PgResult<Option<&'t str>> {
    Ok(parse_and_unescape(text)?.member(key).map(|node| node.source_text(text)))
}

fn json_field_text(text: &str, key: &str) -> PgResult<Datum> {
    parse_and_unescape(text)?.member(key).and_then(|node| node.as_text(text)).into_datum()
}

fn json_element(text: &str, index: i32) -> PgResult<Option<&str>> {
    Ok(parse_and_unescape(text)?.element(index.into()).map(|node| node.source_text(text)))
}

fn json_element_text(text: &str, index: i32) -> PgResult<Datum> {
    parse_and_unescape(text)?.element(index.into()).and_then(|node| node.as_text(text)).into_datum()
}

fn json_text_at_path<'t>(text: &'t str, steps: &ArrayValue) -> PgResult<Option<&'t str>> {
    let Some(steps) = path_steps(steps)? else { return Ok(None) };
    Ok(parse_and_unescape(text)?.at_path(&steps).map(|node| node.source_text(text)))
}

fn json_path_text(text: &str, steps: &ArrayValue) -> PgResult<Datum> {
    let Some(steps) = path_steps(steps)? else { return Ok(Datum::Null) };
    parse_and_unescape(text)?.at_path(&steps).and_then(|node| node.as_text(text)).into_datum()
}

fn jsonb_text(value: Option<JsonbRef<'_>>) -> PgResult<Datum> {
    let mut buffer = Vec::new();
    value.and_then(|value| value.text_in(&mut buffer)).into_datum()
}

fn jsonb_field_text(value: JsonbRef<'_>, key: &str) -> PgResult<Datum> {
    jsonb_text(value.member(key))
}

fn jsonb_element_text(value: JsonbRef<'_>, index: i32) -> PgResult<Datum> {
    jsonb_text(value.element(index))
}

impl<'a> JsonbRef<'a> {
    /// Returns the value at a path of keys and indexes: the operator `#>`. A path with a NULL leads nowhere.
    #[inline]
    pub fn at_path(self, steps: &ArrayValue) -> Option<JsonbRef<'a>> {
        steps.elems.iter().try_fold(self, |value, step| match step {
            Datum::Text(step) => value.follow_path_step(step),
            _ => None,
        })
    }
}

fn jsonb_path_text(value: JsonbRef<'_>, steps: &ArrayValue) -> PgResult<Datum> {
    jsonb_text(value.at_path(steps))
}

fn jsonb_typeof(value: Jsonb<'_>) -> &'static str {
    value.type_name()
}

fn json_array_length(text: &str) -> PgResult<i32> {
    match parse(text, EscapeMode::ValidateOnly)?.kind {
        NodeKind::Array(items) => Ok(items.len() as i32),
        NodeKind::Object(_) => Err(invalid_parameter_error("cannot get array length of a non-array")),
        _ => Err(invalid_parameter_error("cannot get array length of a scalar")),
    }
}

fn jsonb_array_length(value: Jsonb<'_>) -> PgResult<i32> {
    match value {
        Jsonb::Array(items) => Ok(items.child_count() as i32),
        Jsonb::Object(_) => Err(invalid_parameter_error("cannot get array length of a non-array")),
        _ => Err(invalid_parameter_error("cannot get array length of a scalar")),
    }
}

fn json_typeof(text: &str) -> PgResult<&'static str> {
    Ok(match parse(text, EscapeMode::ValidateOnly)?.kind {
        NodeKind::Null => "null",
        NodeKind::Bool(_) => "boolean",
        NodeKind::Number => "number",
        NodeKind::String(_) => "string",
        NodeKind::Array(_) => "array",
        NodeKind::Object(_) => "object",
    })
}

fn json_strip_nulls(_: &crate::CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    fn write_without_nulls(node: &Node<'_>, text: &str, in_arrays: bool, out: &mut String) {
        match &node.kind {
            NodeKind::Array(items) => {
                out.push('[');
                let kept = items.iter().filter(|item| !(in_arrays && matches!(item.kind, NodeKind::Null)));
                for (at, item) in kept.enumerate() {
                    if at > 0 {
                        out.push(',');
                    }
                    write_without_nulls(item, text, in_arrays, out);
                }
                out.push(']');
            }
            NodeKind::Object(members) => {
                out.push('{');
                let kept = members.iter().filter(|(_, value)| !matches!(value.kind, NodeKind::Null));
                for (at, (key, value)) in kept.enumerate() {
                    if at > 0 {
                        out.push(',');
                    }
                    crate::json::text::write_string(key, out);
                    out.push(':');
                    write_without_nulls(value, text, in_arrays, out);
                }
                out.push('}');
            }
            NodeKind::String(value) => crate::json::text::write_string(value, out),
            _ => out.push_str(node.source_text(text)),
        }
    }
    let (text, mut out) = (args[0].as_str()?, String::new());
    write_without_nulls(&parse_and_unescape(text)?, text, matches!(args, [_, Datum::Bool(true)]), &mut out);
    Ok(Datum::text(out))
}

/// Builds the `(key, value)` rows of `json_each` and related functions.
fn key_value_rows<'k>(
    members: impl Iterator<Item = (&'k str, PgResult<Datum>)>,
    value_type: Oid,
) -> PgResult<Rows> {
    static DESCS: LazyLock<[TupleDesc; 3]> = LazyLock::new(|| {
        let desc =
            |value| TupleDesc::new(vec![Attribute::new("key", types::TEXT), Attribute::new("value", value)]);
        [types::TEXT, types::JSON, types::JSONB].map(desc)
    });
    let desc = DESCS.iter().find(|desc| desc.attrs[1].type_oid == value_type).expect("it is one of them");
    collect_rows(members.map(|(key, value)| {
        let fields = [Datum::text(key), value?].into();
        Ok(Datum::Record(RecordValue { type_oid: types::RECORD, desc: desc.clone(), fields }.into()))
    }))
}

fn collect_rows(values: impl Iterator<Item = impl IntoDatum>) -> PgResult<Rows> {
    let mut all = Vec::new();
    for value in values {
        crate::memory::push_value_checked(&mut all, value.into_datum()?)?;
    }
    Ok(Box::new(all.into_iter().map(Ok)))
}

fn json_members(text: &str) -> PgResult<Vec<(Cow<'_, str>, Node<'_>)>> {
    match parse_and_unescape(text)?.kind {
        NodeKind::Object(members) => Ok(members),
        NodeKind::Array(_) => Err(invalid_parameter_error("cannot deconstruct an array as an object")),
        _ => Err(invalid_parameter_error("cannot deconstruct a scalar")),
    }
}

fn json_each(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let members = json_members(text)?;
    key_value_rows(
        members.iter().map(|(key, node)| (&**key, node.source_text(text).into_datum())),
        types::JSON,
    )
}

fn json_each_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let members = json_members(text)?;
    key_value_rows(members.iter().map(|(key, node)| (&**key, node.as_text(text).into_datum())), types::TEXT)
}

fn jsonb_members<'a>(
    args: &'a [Datum],
    function: &str,
) -> PgResult<impl Iterator<Item = (&'a str, JsonbRef<'a>)>> {
    match arg(args, 0)? {
        Jsonb::Object(object) => {
            Ok(object.members().map(|(key, value)| (key.as_str().unwrap_or_default(), value)))
        }
        _ => Err(invalid_parameter_error(format!("cannot call {function} on a non-object"))),
    }
}

fn jsonb_each(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    key_value_rows(
        jsonb_members(args, "jsonb_each")?.map(|(key, value)| (key, value.into_datum())),
        types::JSONB,
    )
}

fn jsonb_each_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let members = jsonb_members(args, "jsonb_each_text")?;
    key_value_rows(members.map(|(key, value)| (key, jsonb_text(Some(value)))), types::TEXT)
}

fn json_object_keys(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    match parse_and_unescape(arg(args, 0)?)?.kind {
        NodeKind::Object(members) => collect_rows(members.iter().map(|(key, _)| &**key)),
        NodeKind::Array(_) => Err(invalid_parameter_error("cannot call json_object_keys on an array")),
        _ => Err(invalid_parameter_error("cannot call json_object_keys on a scalar")),
    }
}

fn jsonb_object_keys(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    match arg(args, 0)? {
        Jsonb::Object(object) => collect_rows(object.members().map(|(key, _)| key.as_str())),
        Jsonb::Array(_) => Err(invalid_parameter_error("cannot call jsonb_object_keys on an array")),
        _ => Err(invalid_parameter_error("cannot call jsonb_object_keys on a scalar")),
    }
}

fn json_items<'t>(text: &'t str, function: &str) -> PgResult<Vec<Node<'t>>> {
    match parse_and_unescape(text)?.kind {
        NodeKind::Array(items) => Ok(items),
        NodeKind::Object(_) => Err(invalid_parameter_error(format!("cannot call {function} on a non-array"))),
        _ => Err(invalid_parameter_error(format!("cannot call {function} on a scalar"))),
    }
}

fn json_array_elements(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let items = json_items(text, "json_array_elements")?;
    collect_rows(items.iter().map(|node| node.source_text(text)))
}

fn json_array_elements_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let items = json_items(text, "json_array_elements_text")?;
    collect_rows(items.iter().map(|node| node.as_text(text)))
}

fn jsonb_array_arg(args: &[Datum]) -> PgResult<JsonbRef<'_>> {
    match arg(args, 0)? {
        Jsonb::Array(items) => Ok(items),
        Jsonb::Object(_) => Err(invalid_parameter_error("cannot extract elements from an object")),
        _ => Err(invalid_parameter_error("cannot extract elements from a scalar")),
    }
}

fn jsonb_array_elements(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    collect_rows(jsonb_array_arg(args)?.children())
}

fn jsonb_array_elements_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    collect_rows(jsonb_array_arg(args)?.children().map(|item| jsonb_text(Some(item))))
}

builtins! {
    "json_object_field" = json_field: 2;
    "json_object_field_text" = json_field_text: 2;
    "json_array_element" = json_element: 2;
    "json_array_element_text" = json_element_text: 2;
    "json_extract_path" = json_text_at_path: 2;
    "json_extract_path_text" = json_path_text: 2;
    "jsonb_object_field" = JsonbRef::member: 2;
    "jsonb_object_field_text" = jsonb_field_text: 2;
    "jsonb_array_element" = JsonbRef::element: 2;
    "jsonb_array_element_text" = jsonb_element_text: 2;
    "jsonb_extract_path" = JsonbRef::at_path: 2;
    "jsonb_extract_path_text" = jsonb_path_text: 2;
    "json_array_length" = json_array_length: 1;
    "jsonb_array_length" = jsonb_array_length: 1;
    "json_typeof" = json_typeof: 1;
    "jsonb_typeof" = jsonb_typeof: 1;
    "json_strip_nulls" = json_strip_nulls;
}

pub(crate) static SET_RETURNING: SrfTable = &[
    ("json_each", json_each),
    ("json_each_text", json_each_text),
    ("jsonb_each", jsonb_each),
    ("jsonb_each_text", jsonb_each_text),
    ("json_object_keys", json_object_keys),
    ("jsonb_object_keys", jsonb_object_keys),
    ("json_array_elements", json_array_elements),
    ("json_array_elements_text", json_array_elements_text),
    ("jsonb_array_elements", jsonb_array_elements),
    ("jsonb_array_elements_text", jsonb_array_elements_text),
];
