//! Extraction from `json` and `jsonb` values: the operators `->`, `->>`, `#>` and `#>>`, and `json_each` and related
//! functions.
//!
//! For `json`, the result is a slice of the original text. If an object has duplicate keys, the last one is used.

use crate::JsonbValue;
use crate::args::{arg, builtins};
use crate::json::parse::{EscapeMode, Node, NodeKind, parse};
use crate::set_returning::{Rows, SrfTable};
use crate::{ArrayValue, Attribute, CallContext, Datum, Jsonb, Oid, RecordValue, TupleDesc, types};
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;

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
fn path_steps(array: &ArrayValue) -> PgResult<Option<Vec<&str>>> {
    if array.has_nulls() {
        return Ok(None);
    }
    array.elems.iter().map(Datum::as_str).collect::<PgResult<_>>().map(Some)
}

impl Node {
    fn member(&self, key: &str) -> Option<&Node> {
        let NodeKind::Object(members) = &self.kind else { return None };
        members.iter().rev().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    fn element(&self, index: i64) -> Option<&Node> {
        let NodeKind::Array(items) = &self.kind else { return None };
        let at = if index < 0 { index + items.len() as i64 } else { index };
        items.get(usize::try_from(at).ok()?)
    }

    /// Returns the value's original text.
    pub(crate) fn source_text<'t>(&self, text: &'t str) -> &'t str {
        &text[self.span.clone()]
    }

    /// Returns the decoded text of a string, `None` for `null`, and the original text of any other value.
    pub(crate) fn as_text(&self, text: &str) -> Option<String> {
        match &self.kind {
            NodeKind::Null => None,
            NodeKind::String(value) => Some(value.clone()),
            _ => Some(self.source_text(text).to_owned()),
        }
    }

    fn at_path(&self, path: &[&str]) -> Option<&Node> {
        path.iter().try_fold(self, |node, step| match node.kind {
            NodeKind::Object(_) => node.member(step),
            NodeKind::Array(_) => node.element(path_index(step)?.into()),
            _ => None,
        })
    }
}

fn parse_and_unescape(text: &str) -> PgResult<Node> {
    parse(text, EscapeMode::Decode)
}

fn json_field(text: &str, key: &str) -> PgResult<Option<String>> {
    Ok(parse_and_unescape(text)?.member(key).map(|node| node.source_text(text).to_owned()))
}

fn json_field_text(text: &str, key: &str) -> PgResult<Option<String>> {
    Ok(parse_and_unescape(text)?.member(key).and_then(|node| node.as_text(text)))
}

fn json_element(text: &str, index: i32) -> PgResult<Option<String>> {
    Ok(parse_and_unescape(text)?.element(index.into()).map(|node| node.source_text(text).to_owned()))
}

fn json_element_text(text: &str, index: i32) -> PgResult<Option<String>> {
    Ok(parse_and_unescape(text)?.element(index.into()).and_then(|node| node.as_text(text)))
}

fn json_text_at_path(text: &str, steps: &ArrayValue) -> PgResult<Option<String>> {
    let Some(steps) = path_steps(steps)? else { return Ok(None) };
    Ok(parse_and_unescape(text)?.at_path(&steps).map(|node| node.source_text(text).to_owned()))
}

fn json_path_text(text: &str, steps: &ArrayValue) -> PgResult<Option<String>> {
    let Some(steps) = path_steps(steps)? else { return Ok(None) };
    Ok(parse_and_unescape(text)?.at_path(&steps).and_then(|node| node.as_text(text)))
}

fn jsonb_field(value: &JsonbValue, key: &str) -> Option<Jsonb> {
    value.field(key).map(Cow::into_owned)
}

fn jsonb_field_text(value: &JsonbValue, key: &str) -> Option<String> {
    value.field(key)?.as_text()
}

/// Returns an array element for `->` and `->>`. A scalar counts as a one-element array, because PostgreSQL stores it
/// that way. This makes `->> 0` a common idiom for getting a scalar's text.
fn element_or_scalar(value: &Jsonb, index: i32) -> Option<&Jsonb> {
    match value {
        Jsonb::Array(_) | Jsonb::Object(_) => value.element(index.into()),
        scalar => matches!(index, 0 | -1).then_some(scalar),
    }
}

fn jsonb_element(value: &Jsonb, index: i32) -> Option<Jsonb> {
    element_or_scalar(value, index).cloned()
}

fn jsonb_element_text(value: &Jsonb, index: i32) -> Option<String> {
    element_or_scalar(value, index)?.as_text()
}

impl Jsonb {
    /// Follows one step of a path: to the member of an object, or to the element of an array if the step is an integer.
    pub fn follow_path_step(&self, step: &str) -> Option<&Jsonb> {
        match self {
            Jsonb::Object(_) => self.member(step),
            Jsonb::Array(_) => self.element(path_index(step)?.into()),
            _ => None,
        }
    }
}

fn jsonb_path(value: &JsonbValue, steps: &ArrayValue) -> PgResult<Option<Jsonb>> {
    Ok(path_steps(steps)?.and_then(|steps| value.at_path(&steps).map(Cow::into_owned)))
}

fn jsonb_path_text(value: &JsonbValue, steps: &ArrayValue) -> PgResult<Option<String>> {
    Ok(path_steps(steps)?.and_then(|steps| value.at_path(&steps)?.as_text()))
}

fn json_array_length(text: &str) -> PgResult<i32> {
    match parse(text, EscapeMode::ValidateOnly)?.kind {
        NodeKind::Array(items) => Ok(items.len() as i32),
        NodeKind::Object(_) => Err(invalid_parameter_error("cannot get array length of a non-array")),
        _ => Err(invalid_parameter_error("cannot get array length of a scalar")),
    }
}

fn jsonb_array_length(value: &Jsonb) -> PgResult<i32> {
    match value {
        Jsonb::Array(items) => Ok(items.len() as i32),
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
    fn write_without_nulls(node: &Node, text: &str, in_arrays: bool, out: &mut String) {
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
fn key_value_rows(members: impl Iterator<Item = [Datum; 2]>, value_type: Oid) -> PgResult<Rows> {
    let desc = TupleDesc::new(vec![Attribute::new("key", types::TEXT), Attribute::new("value", value_type)]);
    collect_rows(members.map(|fields| {
        Datum::Record(
            RecordValue { type_oid: types::RECORD, desc: desc.clone(), fields: fields.into() }.into(),
        )
    }))
}

fn collect_rows(values: impl Iterator<Item = Datum>) -> PgResult<Rows> {
    let mut all = Vec::new();
    for value in values {
        crate::memory::push_value_checked(&mut all, value)?;
    }
    Ok(Box::new(all.into_iter().map(Ok)))
}

fn text_datum(text: Option<String>) -> Datum {
    text.map_or(Datum::Null, Datum::text)
}

fn json_members(text: &str) -> PgResult<Vec<(String, Node)>> {
    match parse_and_unescape(text)?.kind {
        NodeKind::Object(members) => Ok(members),
        NodeKind::Array(_) => Err(invalid_parameter_error("cannot deconstruct an array as an object")),
        _ => Err(invalid_parameter_error("cannot deconstruct a scalar")),
    }
}

fn json_each(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let members = json_members(text)?.into_iter();
    key_value_rows(
        members.map(|(key, node)| [Datum::text(key), Datum::text(node.source_text(text))]),
        types::JSON,
    )
}

fn json_each_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let members = json_members(text)?.into_iter();
    key_value_rows(members.map(|(key, node)| [Datum::text(key), text_datum(node.as_text(text))]), types::TEXT)
}

fn jsonb_object_arg<'a>(args: &'a [Datum], function: &str) -> PgResult<&'a [(Box<str>, Jsonb)]> {
    match arg::<&Jsonb>(args, 0)? {
        Jsonb::Object(members) => Ok(members),
        _ => Err(invalid_parameter_error(format!("cannot call {function} on a non-object"))),
    }
}

fn jsonb_each(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let members = jsonb_object_arg(args, "jsonb_each")?.iter();
    key_value_rows(
        members.map(|(key, value)| [Datum::text(&**key), value.clone().into_datum()]),
        types::JSONB,
    )
}

fn jsonb_each_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let members = jsonb_object_arg(args, "jsonb_each_text")?.iter();
    key_value_rows(
        members.map(|(key, value)| [Datum::text(&**key), text_datum(value.as_text())]),
        types::TEXT,
    )
}

fn json_object_keys(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    match parse_and_unescape(arg(args, 0)?)?.kind {
        NodeKind::Object(members) => collect_rows(members.into_iter().map(|(key, _)| Datum::text(key))),
        NodeKind::Array(_) => Err(invalid_parameter_error("cannot call json_object_keys on an array")),
        _ => Err(invalid_parameter_error("cannot call json_object_keys on a scalar")),
    }
}

fn jsonb_object_keys(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    match arg::<&Jsonb>(args, 0)? {
        Jsonb::Object(members) => collect_rows(members.iter().map(|(key, _)| Datum::text(&**key))),
        Jsonb::Array(_) => Err(invalid_parameter_error("cannot call jsonb_object_keys on an array")),
        _ => Err(invalid_parameter_error("cannot call jsonb_object_keys on a scalar")),
    }
}

fn json_items(text: &str, function: &str) -> PgResult<Vec<Node>> {
    match parse_and_unescape(text)?.kind {
        NodeKind::Array(items) => Ok(items),
        NodeKind::Object(_) => Err(invalid_parameter_error(format!("cannot call {function} on a non-array"))),
        _ => Err(invalid_parameter_error(format!("cannot call {function} on a scalar"))),
    }
}

fn json_array_elements(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let items = json_items(text, "json_array_elements")?;
    collect_rows(items.iter().map(|node| Datum::text(node.source_text(text))))
}

fn json_array_elements_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let text: &str = arg(args, 0)?;
    let items = json_items(text, "json_array_elements_text")?;
    collect_rows(items.iter().map(|node| text_datum(node.as_text(text))))
}

fn jsonb_array_arg(args: &[Datum]) -> PgResult<&[Jsonb]> {
    match arg::<&Jsonb>(args, 0)? {
        Jsonb::Array(items) => Ok(items),
        Jsonb::Object(_) => Err(invalid_parameter_error("cannot extract elements from an object")),
        _ => Err(invalid_parameter_error("cannot extract elements from a scalar")),
    }
}

fn jsonb_array_elements(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    collect_rows(jsonb_array_arg(args)?.iter().map(|item| item.clone().into_datum()))
}

fn jsonb_array_elements_text(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    collect_rows(jsonb_array_arg(args)?.iter().map(|item| text_datum(item.as_text())))
}

builtins! {
    "json_object_field" = json_field: 2;
    "json_object_field_text" = json_field_text: 2;
    "json_array_element" = json_element: 2;
    "json_array_element_text" = json_element_text: 2;
    "json_extract_path" = json_text_at_path: 2;
    "json_extract_path_text" = json_path_text: 2;
    "jsonb_object_field" = jsonb_field: 2;
    "jsonb_object_field_text" = jsonb_field_text: 2;
    "jsonb_array_element" = jsonb_element: 2;
    "jsonb_array_element_text" = jsonb_element_text: 2;
    "jsonb_extract_path" = jsonb_path: 2;
    "jsonb_extract_path_text" = jsonb_path_text: 2;
    "json_array_length" = json_array_length: 1;
    "jsonb_array_length" = jsonb_array_length: 1;
    "json_typeof" = json_typeof: 1;
    "jsonb_typeof" = Jsonb::type_name: 1;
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
