//! The values that a `jsonpath` evaluation passes from step to step.
//!
//! `.keyvalue()` reports an identifier for each object. It combines the ID of the containing top-level value (the root,
//! the variables, or an object that the path created) with the object's offset in PostgreSQL's stored form of that
//! value. So each item carries its offset, which [`stored_end_offset`] computes by the rules of `jsonb_util.c`.

use crate::Jsonb;
use crate::jsonpath::datetime::DateTime;
use crate::numeric::Numeric;
use redoubt_error::PgResult;
use std::borrow::Cow;
use std::sync::Arc;

/// The multiplier in the object IDs that `.keyvalue()` reports. An object's ID is `base * BASE_OBJECT_ID_STRIDE +
/// offset`, where `base` identifies the containing top-level value and `offset` is the object's offset in that value.
const BASE_OBJECT_ID_STRIDE: i64 = 10_000_000_000;

/// A JSON value during path evaluation, and its position within the top-level value that contains it (PostgreSQL's
/// "base object").
#[derive(Clone, Debug)]
pub(crate) struct Item<'a> {
    value: Cow<'a, Jsonb>,
    /// The ID of the top-level value that contains this item. That value is the root document, the variables object, or
    /// an object that the `jsonpath` expression created.
    base_object_id: i64,
    /// The item's byte offset in the stored form of the top-level value that contains it.
    offset: usize,
    /// The date or time that the item represents, if any. In that case `value` holds the same date or time as a JSON
    /// string.
    datetime: Option<Arc<DateTime>>,
}

impl<'a> Item<'a> {
    /// Returns the item for a whole top-level value, whose ID is `base_object_id`.
    pub(crate) fn root(value: &'a Jsonb, base_object_id: i64) -> Self {
        Item { value: Cow::Borrowed(value), base_object_id, offset: 0, datetime: None }
    }

    /// Returns an item for a value that the `jsonpath` expression computed, rather than found in the document.
    pub(crate) fn from_computed_value(value: Jsonb) -> Self {
        Self::from_new_base_object(value, 0)
    }

    /// Returns an item for an object that the path created. It is a new top-level value, whose ID is `base_object_id`.
    pub(crate) fn from_new_base_object(value: Jsonb, base_object_id: i64) -> Self {
        Item { value: Cow::Owned(value), base_object_id, offset: 0, datetime: None }
    }

    /// Returns an item for a date or time.
    pub(crate) fn from_datetime(datetime: DateTime) -> PgResult<Self> {
        let text = Jsonb::string(datetime.to_text()?)?;
        Ok(Item { datetime: Some(Arc::new(datetime)), ..Self::from_computed_value(text) })
    }

    /// Returns the date or time, if the item is one rather than a plain string.
    pub(crate) fn datetime(&self) -> Option<&DateTime> {
        self.datetime.as_deref()
    }

    /// The name that `.type()` returns.
    pub(crate) fn type_name(&self) -> &'static str {
        self.datetime().map_or_else(|| self.value.type_name(), DateTime::type_name)
    }

    pub(crate) fn value(&self) -> &Jsonb {
        &self.value
    }

    pub(crate) fn into_value(self) -> Jsonb {
        self.value.into_owned()
    }

    pub(crate) fn is_array(&self) -> bool {
        matches!(*self.value, Jsonb::Array(_))
    }

    pub(crate) fn is_object(&self) -> bool {
        matches!(*self.value, Jsonb::Object(_))
    }

    pub(crate) fn is_container(&self) -> bool {
        !self.value.is_scalar()
    }

    pub(crate) fn array_len(&self) -> Option<usize> {
        match &*self.value {
            Jsonb::Array(items) => Some(items.len()),
            _ => None,
        }
    }

    pub(crate) fn object_id(&self) -> i64 {
        self.base_object_id * BASE_OBJECT_ID_STRIDE + self.offset as i64
    }

    /// Returns the children of a container: its elements, or its members' values.
    pub(crate) fn children(&self) -> Vec<Item<'a>> {
        let mut end = first_value_offset(&self.value, self.offset);
        let placed = |at| {
            let part = self.child_with_offset(at, || align_to_4(end))?;
            end = stored_end_offset(&part.value, end);
            Some(part)
        };
        (0..child_count(&self.value)).filter_map(placed).collect()
    }

    pub(crate) fn element(&self, at: usize) -> Option<Item<'a>> {
        if self.is_array() { self.child(at) } else { None }
    }

    pub(crate) fn member(&self, key: &str) -> Option<Item<'a>> {
        let Jsonb::Object(members) = &*self.value else { return None };
        let at = members.binary_search_by(|(name, _)| crate::jsonb::key_order(name, key)).ok()?;
        self.child(at)
    }

    fn child(&self, at: usize) -> Option<Item<'a>> {
        self.child_with_offset(at, || child_offset(&self.value, self.offset, at))
    }

    fn child_with_offset(&self, at: usize, offset: impl FnOnce() -> usize) -> Option<Item<'a>> {
        let value = match &self.value {
            Cow::Borrowed(value) => Cow::Borrowed(child_value(value, at)?),
            Cow::Owned(value) => Cow::Owned(child_value(value, at)?.clone()),
        };
        // Only the offsets of containers are ever visible.
        let offset = if value.is_scalar() { 0 } else { offset() };
        Some(Item { value, base_object_id: self.base_object_id, offset, datetime: None })
    }
}

fn child_count(value: &Jsonb) -> usize {
    match value {
        Jsonb::Array(items) => items.len(),
        Jsonb::Object(members) => members.len(),
        _ => 0,
    }
}

fn child_value(value: &Jsonb, at: usize) -> Option<&Jsonb> {
    match value {
        Jsonb::Array(items) => items.get(at),
        Jsonb::Object(members) => members.get(at).map(|(_, value)| value),
        _ => None,
    }
}

/// Returns the offset of the first value in a stored `jsonb` array or object that begins at `start`. The values follow
/// the header, the entry table and any keys.
fn first_value_offset(value: &Jsonb, start: usize) -> usize {
    match value {
        Jsonb::Object(members) => {
            start + 4 + 8 * members.len() + members.iter().map(|(key, _)| key.len()).sum::<usize>()
        }
        other => start + 4 + 4 * child_count(other),
    }
}

fn align_to_4(at: usize) -> usize {
    at.next_multiple_of(4)
}

/// Returns the offset of the child at index `part` within the stored form of a `jsonb` array or object that begins at
/// `start`.
fn child_offset(container: &Jsonb, start: usize, part: usize) -> usize {
    let before = (0..part).filter_map(|at| child_value(container, at));
    align_to_4(before.fold(first_value_offset(container, start), |at, value| stored_end_offset(value, at)))
}

/// Returns the end offset of a value stored at `at`, including any alignment padding before it.
fn stored_end_offset(value: &Jsonb, at: usize) -> usize {
    match value {
        Jsonb::Null | Jsonb::Bool(_) => at,
        Jsonb::String(text) => at + text.len(),
        Jsonb::Number(number) => align_to_4(at) + stored_numeric_bytes(number),
        container => {
            let start = align_to_4(at);
            let parts = (0..child_count(container)).filter_map(|at| child_value(container, at));
            parts.fold(first_value_offset(container, start), |at, value| stored_end_offset(value, at))
        }
    }
}

/// Returns the size that a `numeric` has when PostgreSQL stores it: the length word, a header of two or four bytes, and
/// the digits.
fn stored_numeric_bytes(number: &Numeric) -> usize {
    let is_short = number.dscale <= 63 && (-64..=63).contains(&number.weight);
    4 + if is_short { 2 } else { 4 } + 2 * number.digits.len()
}
