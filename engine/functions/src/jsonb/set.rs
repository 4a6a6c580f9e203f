//! Changing parts of a `jsonb`: deletion, `jsonb_set`, `jsonb_insert`.

use crate::args::{FromDatum, arg, builtins};
use crate::json::get::path_index;
use crate::{ArrayValue, CallContext, Datum, Jsonb, JsonbRef, JsonbValue};
use redoubt_error::{PgError, PgResult, code};

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn delete_from_scalar_error() -> PgError {
    invalid_parameter_error("cannot delete from scalar")
}

/// Keeps the object members whose key, or the array elements whose string value, satisfies `keep`. Elements that are
/// not strings are always kept.
fn retain_keys(value: JsonbRef<'_>, keep: impl Fn(&[u8]) -> bool) -> PgResult<JsonbValue> {
    let stays = |item: &JsonbRef<'_>| item.string_bytes().is_none_or(&keep);
    reserve_for_parts(value)?;
    match value.view() {
        Jsonb::Object(object) => JsonbValue::object(object.members().filter(|(key, _)| stays(key)).collect()),
        Jsonb::Array(array) => JsonbValue::array(&Vec::from_iter(array.children().filter(stays))),
        _ => Err(delete_from_scalar_error()),
    }
}

/// Reserves memory for a list of the elements or members of a value.
pub(super) fn reserve_for_parts(value: JsonbRef<'_>) -> PgResult<()> {
    crate::memory::check_allocation(value.child_count() * 2 * size_of::<JsonbRef<'_>>())
}

fn delete_key(value: JsonbRef<'_>, key: &str) -> PgResult<JsonbValue> {
    retain_keys(value, |name| name != key.as_bytes())
}

fn delete_keys(value: JsonbRef<'_>, keys: &ArrayValue) -> PgResult<JsonbValue> {
    check_one_dimension(keys)?;
    let mut names = Vec::from_iter(keys.elems.iter().filter_map(|key| match key {
        Datum::Text(key) => Some(key.as_bytes()),
        _ => None,
    }));
    names.sort_unstable();
    retain_keys(value, |name| names.binary_search(&name).is_err())
}

fn delete_index(value: JsonbRef<'_>, index: i32) -> PgResult<JsonbValue> {
    reserve_for_parts(value)?;
    let mut items = match value.view() {
        Jsonb::Array(array) => Vec::from_iter(array.children()),
        Jsonb::Object(_) => {
            return Err(invalid_parameter_error("cannot delete from object using integer index"));
        }
        _ => return Err(delete_from_scalar_error()),
    };
    let at = if index < 0 { i64::from(index) + items.len() as i64 } else { index.into() };
    if let Ok(at) = usize::try_from(at)
        && at < items.len()
    {
        items.remove(at);
    }
    JsonbValue::array(&items)
}

fn check_one_dimension(path: &ArrayValue) -> PgResult<()> {
    if path.ndim() <= 1 {
        return Ok(());
    }
    Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts"))
}

/// What to do at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EditAction {
    Delete,
    /// Replace the existing value.
    Replace,
    /// Replace the existing value, or create it if it is missing.
    ReplaceOrCreate,
    InsertBefore,
    InsertAfter,
}

impl EditAction {
    /// Whether this change adds the key or element named by the path's last step if it does not exist.
    fn creates_missing(self) -> bool {
        !matches!(self, EditAction::Delete | EditAction::Replace)
    }
}

/// An edit of a `jsonb` value: a path, and the change to make at the end of that path (PostgreSQL's `setPath`).
struct PathEdit<'a> {
    path: &'a [Option<&'a str>],
    new_value: JsonbRef<'a>,
    edit_action: EditAction,
}

impl<'a> PathEdit<'a> {
    fn is_last_step(&self, level: usize) -> bool {
        level + 1 == self.path.len()
    }

    fn path_step(&self, level: usize) -> PgResult<&str> {
        self.path[level].ok_or_else(|| {
            let message = format!("path element at position {} is null", level + 1);
            PgError::new(code::NULL_VALUE_NOT_ALLOWED, message)
        })
    }

    fn apply(&self, value: JsonbRef<'_>, level: usize) -> PgResult<JsonbValue> {
        let step = self.path_step(level)?;
        reserve_for_parts(value)?;
        match value.view() {
            Jsonb::Object(object) => self.apply_to_object(object, step, level),
            Jsonb::Array(array) => self.apply_to_array(array, step, level),
            _ => value.to_value(),
        }
    }

    fn apply_to_object(&self, object: JsonbRef<'_>, step: &str, level: usize) -> PgResult<JsonbValue> {
        let changed;
        let mut members = Vec::from_iter(object.members());
        match object.find_key(step.as_bytes()) {
            Ok(at) if !self.is_last_step(level) => {
                changed = self.apply(members[at].1, level + 1)?;
                members[at].1 = changed.root();
            }
            Ok(at) => match self.edit_action {
                EditAction::InsertBefore | EditAction::InsertAfter => {
                    return Err(invalid_parameter_error("cannot replace existing key")
                        .hint("Try using the function jsonb_set to replace key value."));
                }
                EditAction::Delete => _ = members.remove(at),
                _ => members[at].1 = self.new_value,
            },
            Err(at) if self.is_last_step(level) && self.edit_action.creates_missing() => {
                members.insert(at, (JsonbRef::string(step), self.new_value));
            }
            Err(_) => {}
        }
        JsonbValue::object(members)
    }

    fn apply_to_array(&self, array: JsonbRef<'_>, step: &str, level: usize) -> PgResult<JsonbValue> {
        let position = level + 1;
        let index = path_index(step).ok_or_else(|| {
            let message = format!("path element at position {position} is not an integer: \"{step}\"");
            PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
        })?;
        // `None` means a position before the first element.
        let at = match usize::try_from(index) {
            Ok(at) => Some(at),
            Err(_) => array.child_count().checked_sub(index.unsigned_abs() as usize),
        };
        let changed;
        let mut items = Vec::from_iter(array.children());
        match at {
            Some(at) if at < items.len() => {
                if self.is_last_step(level) {
                    self.apply_at_index(&mut items, at);
                } else {
                    changed = self.apply(items[at], level + 1)?;
                    items[at] = changed.root();
                }
            }
            None if self.is_last_step(level) && self.edit_action.creates_missing() => {
                items.insert(0, self.new_value)
            }
            Some(_) if self.is_last_step(level) && self.edit_action.creates_missing() => {
                items.push(self.new_value)
            }
            _ => {}
        }
        JsonbValue::array(&items)
    }

    fn apply_at_index<'i>(&self, items: &mut Vec<JsonbRef<'i>>, at: usize)
    where
        'a: 'i,
    {
        match self.edit_action {
            EditAction::Delete => _ = items.remove(at),
            EditAction::InsertBefore => items.insert(at, self.new_value),
            EditAction::InsertAfter => items.insert(at + 1, self.new_value),
            _ => items[at] = self.new_value,
        }
    }
}

fn path_steps(path: &ArrayValue) -> PgResult<Vec<Option<&str>>> {
    check_one_dimension(path)?;
    path.elems.iter().map(Option::<&str>::from_datum).collect()
}

/// Applies a change. The value is returned unchanged if the path is empty, or if the container is empty and the change
/// does not create anything.
fn edit_at_path(
    value: JsonbRef<'_>,
    path: &ArrayValue,
    new_value: JsonbRef<'_>,
    change: EditAction,
    verb: &str,
) -> PgResult<JsonbValue> {
    let path = path_steps(path)?;
    if value.is_scalar() {
        return Err(invalid_parameter_error(format!("cannot {verb} path in scalar")));
    }
    if path.is_empty() || (value.child_count() == 0 && !change.creates_missing()) {
        return value.to_value();
    }
    PathEdit { path: &path, new_value, edit_action: change }.apply(value, 0)
}

fn delete_path(value: JsonbRef<'_>, path: &ArrayValue) -> PgResult<JsonbValue> {
    edit_at_path(value, path, JsonbRef::NULL, EditAction::Delete, "delete")
}

fn set(value: JsonbRef<'_>, path: &ArrayValue, new: JsonbRef<'_>, create: bool) -> PgResult<JsonbValue> {
    edit_at_path(
        value,
        path,
        new,
        if create { EditAction::ReplaceOrCreate } else { EditAction::Replace },
        "set",
    )
}

fn insert(value: JsonbRef<'_>, path: &ArrayValue, new: JsonbRef<'_>, after: bool) -> PgResult<JsonbValue> {
    edit_at_path(
        value,
        path,
        new,
        if after { EditAction::InsertAfter } else { EditAction::InsertBefore },
        "set",
    )
}

/// `jsonb_set_lax`, whose last argument says how to treat a NULL new value. It is not strict.
fn set_lax(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (Some(value), Some(path), Some(create)) = (
        arg::<Option<JsonbRef<'_>>>(args, 0)?,
        arg::<Option<&ArrayValue>>(args, 1)?,
        arg::<Option<bool>>(args, 3)?,
    ) else {
        return Ok(Datum::Null);
    };
    let treatments = "null_value_treatment must be \"delete_key\", \"return_target\", \
                      \"use_json_null\", or \"raise_exception\"";
    let Some(treatment) = arg::<Option<&str>>(args, 4)? else {
        return Err(invalid_parameter_error(treatments));
    };
    let changed = match (arg::<Option<JsonbRef<'_>>>(args, 2)?, treatment) {
        (Some(new), _) => set(value, path, new, create)?,
        (None, "use_json_null") => set(value, path, JsonbRef::NULL, create)?,
        (None, "delete_key") => delete_path(value, path)?,
        (None, "return_target") => value.to_value()?,
        (None, "raise_exception") => {
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null")
                .detail("Exception was raised because null_value_treatment is \"raise_exception\".")
                .hint(
                    "To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is \
                     not passed.",
                ));
        }
        _ => return Err(invalid_parameter_error(treatments)),
    };
    Ok(Datum::Jsonb(changed))
}

builtins! {
    "jsonb_delete" = delete_key: 2;
    "jsonb_delete_array" = delete_keys: 2;
    "jsonb_delete_idx" = delete_index: 2;
    "jsonb_delete_path" = delete_path: 2;
    "jsonb_set" = set: 4;
    "jsonb_set_lax" = set_lax;
    "jsonb_insert" = insert: 4;
}
