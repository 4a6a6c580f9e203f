//! Changing parts of a `jsonb`: deletion, `jsonb_set`, `jsonb_insert`.

use crate::args::{FromDatum, arg, builtins};
use crate::json::get::path_index;
use crate::jsonb::key_order;
use crate::{ArrayValue, CallContext, Datum, Jsonb};
use redoubt_error::{PgError, PgResult, code};

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn delete_from_scalar_error() -> PgError {
    invalid_parameter_error("cannot delete from scalar")
}

/// Keeps the object members whose key, or the array elements whose string value, satisfies `keep`. Elements that are
/// not strings are always kept.
fn retain_keys(value: &Jsonb, keep: impl Fn(&str) -> bool) -> PgResult<Jsonb> {
    match value {
        Jsonb::Object(members) => {
            Ok(Jsonb::Object(members.iter().filter(|(key, _)| keep(key)).cloned().collect()))
        }
        Jsonb::Array(items) => {
            let stays = |item: &&Jsonb| !matches!(item, Jsonb::String(text) if !keep(text));
            Ok(Jsonb::Array(items.iter().filter(stays).cloned().collect()))
        }
        _ => Err(delete_from_scalar_error()),
    }
}

fn delete_key(value: &Jsonb, key: &str) -> PgResult<Jsonb> {
    retain_keys(value, |name| name != key)
}

fn delete_keys(value: &Jsonb, keys: &ArrayValue) -> PgResult<Jsonb> {
    check_one_dimension(keys)?;
    let mut names = Vec::from_iter(keys.elems.iter().filter_map(|key| match key {
        Datum::Text(key) => Some(&**key),
        _ => None,
    }));
    names.sort_unstable();
    retain_keys(value, |name| names.binary_search(&name).is_err())
}

fn delete_index(value: &Jsonb, index: i32) -> PgResult<Jsonb> {
    let items = match value {
        Jsonb::Array(items) => items,
        Jsonb::Object(_) => {
            return Err(invalid_parameter_error("cannot delete from object using integer index"));
        }
        _ => return Err(delete_from_scalar_error()),
    };
    let at = if index < 0 { i64::from(index) + items.len() as i64 } else { index.into() };
    let mut items = items.clone();
    if let Ok(at) = usize::try_from(at)
        && at < items.len()
    {
        items.remove(at);
    }
    Ok(Jsonb::Array(items))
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
    new_value: &'a Jsonb,
    edit_action: EditAction,
}

impl PathEdit<'_> {
    fn is_last_step(&self, level: usize) -> bool {
        level + 1 == self.path.len()
    }

    fn path_step(&self, level: usize) -> PgResult<&str> {
        self.path[level].ok_or_else(|| {
            let message = format!("path element at position {} is null", level + 1);
            PgError::new(code::NULL_VALUE_NOT_ALLOWED, message)
        })
    }

    fn apply(&self, value: &Jsonb, level: usize) -> PgResult<Jsonb> {
        let step = self.path_step(level)?;
        match value {
            Jsonb::Object(members) => self.apply_to_object(members, step, level),
            Jsonb::Array(items) => self.apply_to_array(items, step, level),
            scalar => Ok(scalar.clone()),
        }
    }

    fn apply_to_object(&self, members: &[(Box<str>, Jsonb)], step: &str, level: usize) -> PgResult<Jsonb> {
        let mut members = members.to_vec();
        match members.binary_search_by(|(key, _)| key_order(key, step)) {
            Ok(at) if !self.is_last_step(level) => members[at].1 = self.apply(&members[at].1, level + 1)?,
            Ok(at) => match self.edit_action {
                EditAction::InsertBefore | EditAction::InsertAfter => {
                    return Err(invalid_parameter_error("cannot replace existing key")
                        .hint("Try using the function jsonb_set to replace key value."));
                }
                EditAction::Delete => drop(members.remove(at)),
                _ => members[at].1 = self.new_value.clone(),
            },
            Err(at) if self.is_last_step(level) && self.edit_action.creates_missing() => {
                members.insert(at, (step.into(), self.new_value.clone()));
            }
            Err(_) => {}
        }
        Jsonb::object(members)
    }

    fn apply_to_array(&self, items: &[Jsonb], step: &str, level: usize) -> PgResult<Jsonb> {
        let position = level + 1;
        let index = path_index(step).ok_or_else(|| {
            let message = format!("path element at position {position} is not an integer: \"{step}\"");
            PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
        })?;
        // `None` means a position before the first element.
        let at = match usize::try_from(index) {
            Ok(at) => Some(at),
            Err(_) => items.len().checked_sub(index.unsigned_abs() as usize),
        };
        let mut items = items.to_vec();
        match at {
            Some(at) if at < items.len() => {
                if self.is_last_step(level) {
                    self.apply_at_index(&mut items, at);
                } else {
                    items[at] = self.apply(&items[at], level + 1)?;
                }
            }
            None if self.is_last_step(level) && self.edit_action.creates_missing() => {
                items.insert(0, self.new_value.clone())
            }
            Some(_) if self.is_last_step(level) && self.edit_action.creates_missing() => {
                items.push(self.new_value.clone())
            }
            _ => {}
        }
        Jsonb::array(items)
    }

    fn apply_at_index(&self, items: &mut Vec<Jsonb>, at: usize) {
        match self.edit_action {
            EditAction::Delete => drop(items.remove(at)),
            EditAction::InsertBefore => items.insert(at, self.new_value.clone()),
            EditAction::InsertAfter => items.insert(at + 1, self.new_value.clone()),
            _ => items[at] = self.new_value.clone(),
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
    value: &Jsonb,
    path: &ArrayValue,
    new_value: &Jsonb,
    change: EditAction,
    verb: &str,
) -> PgResult<Jsonb> {
    let path = path_steps(path)?;
    if value.is_scalar() {
        return Err(invalid_parameter_error(format!("cannot {verb} path in scalar")));
    }
    let is_empty = match value {
        Jsonb::Array(items) => items.is_empty(),
        Jsonb::Object(members) => members.is_empty(),
        _ => false,
    };
    if path.is_empty() || (is_empty && !change.creates_missing()) {
        return Ok(value.clone());
    }
    PathEdit { path: &path, new_value, edit_action: change }.apply(value, 0)
}

fn delete_path(value: &Jsonb, path: &ArrayValue) -> PgResult<Jsonb> {
    edit_at_path(value, path, &Jsonb::Null, EditAction::Delete, "delete")
}

fn set(value: &Jsonb, path: &ArrayValue, new: &Jsonb, create: bool) -> PgResult<Jsonb> {
    edit_at_path(
        value,
        path,
        new,
        if create { EditAction::ReplaceOrCreate } else { EditAction::Replace },
        "set",
    )
}

fn insert(value: &Jsonb, path: &ArrayValue, new: &Jsonb, after: bool) -> PgResult<Jsonb> {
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
        arg::<Option<&Jsonb>>(args, 0)?,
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
    let changed = match (arg::<Option<&Jsonb>>(args, 2)?, treatment) {
        (Some(new), _) => set(value, path, new, create)?,
        (None, "use_json_null") => set(value, path, &Jsonb::Null, create)?,
        (None, "delete_key") => delete_path(value, path)?,
        (None, "return_target") => value.clone(),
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
    Ok(changed.into_datum())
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
