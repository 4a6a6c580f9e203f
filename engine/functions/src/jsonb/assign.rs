//! Subscript assignment, `SET j['a'][0] = value` (PostgreSQL's `jsonb_set_element`). Missing containers along the path
//! are created: objects for keys, and arrays padded with nulls for indexes.

use super::set::reserve_for_parts;
use crate::json::get::path_index;
use crate::{Jsonb, JsonbRef, JsonbValue};
use redoubt_error::{PgError, PgResult, code};

/// Returns `old` with `new` assigned at `path`. A missing `old` counts as an empty array if `starts_with_index` is set,
/// and otherwise as an empty object. A missing `new` is JSON's `null`.
///
/// # Errors
/// `22023` when the path goes through a scalar or before the start of an array, `22P02` for a key used on an array.
pub fn assign_jsonb(
    old: Option<JsonbRef<'_>>,
    path: &[String],
    starts_with_index: bool,
    new: Option<JsonbRef<'_>>,
) -> PgResult<JsonbValue> {
    if path.len() > crate::json::parse::MAX_DEPTH {
        return Err(crate::json::parse::stack_depth_error());
    }
    let new = new.unwrap_or(JsonbRef::NULL);
    match old {
        Some(old) => set_at_path(old, path, 0, new),
        None if starts_with_index => set_at_path(JsonbValue::array(&[])?.root(), path, 0, new),
        None => set_at_path(JsonbValue::object(Vec::new())?.root(), path, 0, new),
    }
}

fn set_at_path(
    value: JsonbRef<'_>,
    path: &[String],
    level: usize,
    new: JsonbRef<'_>,
) -> PgResult<JsonbValue> {
    let Some(step) = path.get(level) else { return new.to_value() };
    let change = |child: Option<JsonbRef<'_>>| match child {
        Some(child) => set_at_path(child, path, level + 1, new),
        None => build_missing_path(&path[level + 1..], new),
    };
    reserve_for_parts(value)?;
    match value.view() {
        Jsonb::Object(object) => {
            let changed = change(object.member(step))?;
            JsonbValue::object(object.members().chain([(JsonbRef::string(step), changed.root())]).collect())
        }
        Jsonb::Array(array) => {
            let at = element_index(step, level, array.child_count())?;
            with_element(Vec::from_iter(array.children()), at, change(array.child(at))?.root())
        }
        _ => Err(PgError::new(code::INVALID_PARAMETER_VALUE, "cannot replace existing key")
            .detail("The path assumes key is a composite object, but it is a scalar value.")),
    }
}

/// The maximum number of JSON nulls that one assignment past the end of an array may add as padding. It matches
/// PostgreSQL's memory limit for an array under construction.
const MAX_PADDED_ELEMENTS: usize = 1 << 25;

/// Returns an array of `items` with `new` at an index, padded with nulls if that is past the end.
fn with_element<'a>(mut items: Vec<JsonbRef<'a>>, at: usize, new: JsonbRef<'a>) -> PgResult<JsonbValue> {
    if at >= items.len() {
        if at > MAX_PADDED_ELEMENTS {
            let message =
                format!("number of jsonb array elements exceeds the maximum allowed ({MAX_PADDED_ELEMENTS})");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        crate::memory::check_allocation(at * size_of::<JsonbRef<'_>>())?;
        items.resize(at + 1, JsonbRef::NULL);
    }
    items[at] = new;
    JsonbValue::array(&items)
}

/// Returns the array index that a path step refers to. Negative indexes count from the end.
fn element_index(step: &str, level: usize, len: usize) -> PgResult<usize> {
    let position = level + 1;
    let index = path_index(step).ok_or_else(|| {
        let message = format!("path element at position {position} is not an integer: \"{step}\"");
        PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
    })?;
    let at = if index < 0 { len as i64 + i64::from(index) } else { i64::from(index) };
    usize::try_from(at).map_err(|_| {
        let message = format!("path element at position {position} is out of range: {index}");
        PgError::new(code::INVALID_PARAMETER_VALUE, message)
    })
}

/// Wraps `new` in the containers that the remaining path steps require.
fn build_missing_path(path: &[String], new: JsonbRef<'_>) -> PgResult<JsonbValue> {
    path.iter().rev().try_fold(new.to_value()?, |inner, step| {
        crate::interrupts::check()?;
        match path_index(step) {
            Some(index) => with_element(Vec::new(), usize::try_from(index).unwrap_or(0), inner.root()),
            None => JsonbValue::object(vec![(JsonbRef::string(step), inner.root())]),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_containers_are_created() {
        let check = |old: Option<&str>, path: &[&str], expect: Result<&str, &str>| {
            let path: Vec<String> = path.iter().map(|step| (*step).to_string()).collect();
            let index = path_index(&path[0]).is_some();
            let [before, new] =
                [old, Some("7")].map(|text| text.map(|text| JsonbValue::from_text(text).unwrap()));
            let [before, new] = [&before, &new].map(|value| value.as_ref().map(JsonbValue::root));
            let text = assign_jsonb(before, &path, index, new).map(|value| value.root().view().to_text());
            assert_eq!(text.as_deref().map_err(PgError::message), expect, "{old:?} {path:?}");
        };
        check(None, &["a"], Ok(r#"{"a": 7}"#));
        check(None, &["2"], Ok("[null, null, 7]"));
        check(Some("{}"), &["a", "1", "b"], Ok(r#"{"a": [null, {"b": 7}]}"#));
        check(Some("[1, 2]"), &["-1"], Ok("[1, 7]"));
        check(Some("[1]"), &["3"], Ok("[1, null, null, 7]"));
        check(Some(r#"{"a": {"b": 1}}"#), &["a", "b"], Ok(r#"{"a": {"b": 7}}"#));
        check(Some("[1]"), &["-2"], Err("path element at position 1 is out of range: -2"));
        check(Some("[1]"), &["a"], Err("path element at position 1 is not an integer: \"a\""));
        check(Some("1"), &["a"], Err("cannot replace existing key"));
        check(Some(r#"{"a": 1}"#), &["a", "b"], Err("cannot replace existing key"));
    }
}
