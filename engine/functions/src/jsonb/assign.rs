//! Subscript assignment, `SET j['a'][0] = value` (PostgreSQL's `jsonb_set_element`). Missing containers along the path
//! are created: objects for keys, and arrays padded with nulls for indexes.

use crate::Jsonb;
use crate::json::get::path_index;
use crate::jsonb::key_order;
use redoubt_error::{PgError, PgResult, code};

/// Returns `old` with `new` assigned at `path`. A missing `old` counts as an empty array if `starts_with_index` is set,
/// and otherwise as an empty object.
///
/// # Errors
/// `22023` when the path goes through a scalar or before the start of an array, `22P02` for a key used on an array.
pub fn assign_jsonb(
    old: Option<&Jsonb>,
    path: &[String],
    starts_with_index: bool,
    new: Jsonb,
) -> PgResult<Jsonb> {
    if path.len() > crate::json::parse::MAX_DEPTH {
        return Err(crate::json::parse::stack_depth_error());
    }
    new.check_limits()?;
    match old {
        Some(old) => set_at_path(old, path, 0, new),
        None if starts_with_index => set_at_path(&Jsonb::Array(Vec::new()), path, 0, new),
        None => set_at_path(&Jsonb::Object(Vec::new()), path, 0, new),
    }
}

fn set_at_path(value: &Jsonb, path: &[String], level: usize, new: Jsonb) -> PgResult<Jsonb> {
    let Some(step) = path.get(level) else { return Ok(new) };
    match value {
        Jsonb::Object(members) => {
            let mut members = members.clone();
            match members.binary_search_by(|(key, _)| key_order(key, step)) {
                Ok(at) => members[at].1 = set_at_path(&members[at].1, path, level + 1, new)?,
                Err(at) => {
                    members.insert(at, (step.as_str().into(), build_missing_path(&path[level + 1..], new)?))
                }
            }
            Jsonb::object(members)
        }
        Jsonb::Array(items) => {
            let at = element_index(step, level, items.len())?;
            let mut items = items.clone();
            if at < items.len() {
                items[at] = set_at_path(&items[at], path, level + 1, new)?;
            } else {
                check_array_padding_limit(at)?;
                items.resize(at, Jsonb::Null);
                items.push(build_missing_path(&path[level + 1..], new)?);
            }
            Jsonb::array(items)
        }
        _ => Err(PgError::new(code::INVALID_PARAMETER_VALUE, "cannot replace existing key")
            .detail("The path assumes key is a composite object, but it is a scalar value.")),
    }
}

/// The maximum number of JSON nulls that one assignment past the end of an array may add as padding. It matches
/// PostgreSQL's memory limit for an array under construction.
const MAX_PADDED_ELEMENTS: usize = 1 << 25;

fn check_array_padding_limit(elements: usize) -> PgResult<()> {
    if elements <= MAX_PADDED_ELEMENTS {
        return Ok(());
    }
    let message =
        format!("number of jsonb array elements exceeds the maximum allowed ({MAX_PADDED_ELEMENTS})");
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message))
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
fn build_missing_path(path: &[String], new: Jsonb) -> PgResult<Jsonb> {
    path.iter().rev().try_fold(new, |inner, step| match path_index(step) {
        Some(index) => {
            let before = usize::try_from(index).unwrap_or(0);
            check_array_padding_limit(before)?;
            crate::limits::check_jsonb_size(inner.memory_bytes() + before * size_of::<Jsonb>())?;
            let mut items = vec![Jsonb::Null; before];
            items.push(inner);
            Jsonb::array(items)
        }
        None => Jsonb::object(vec![(step.as_str().into(), inner)]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Datum, PlainEnv, io, types};

    fn parse_jsonb(text: &str) -> Jsonb {
        match io::input(types::JSONB, -1, text, &PlainEnv::default()) {
            Ok(Datum::Jsonb(value)) => Jsonb::clone(&value),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn missing_containers_are_created() {
        let check = |old: Option<&str>, path: &[&str], expect: Result<&str, &str>| {
            let path: Vec<String> = path.iter().map(|step| (*step).to_string()).collect();
            let index = path_index(&path[0]).is_some();
            let result = assign_jsonb(old.map(parse_jsonb).as_ref(), &path, index, parse_jsonb("7"));
            let text = result.map(|value| {
                let datum = value.into_datum();
                io::output_string(&datum, types::JSONB, &PlainEnv::default()).expect("it prints")
            });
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
