//! The values that a `jsonpath` evaluation passes from step to step.
//!
//! `.keyvalue()` reports an identifier for each object. It combines the ID of the containing top-level value (the root,
//! the variables, or an object that the path created) with the object's offset in PostgreSQL's stored form of that
//! value. So if a path calls that method, each item carries its offset, which [`stored_end_offset`] computes.

use crate::jsonb::JsonbBuilder;
use crate::jsonpath::datetime::DateTime;
use crate::{Jsonb, JsonbRef, JsonbValue};
use redoubt_error::PgResult;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::Arc;

/// The multiplier in the object IDs that `.keyvalue()` reports. An object's ID is `base * BASE_OBJECT_ID_STRIDE +
/// offset`, where `base` identifies the containing top-level value and `offset` is the object's offset in that value.
const BASE_OBJECT_ID_STRIDE: i64 = 10_000_000_000;

/// A JSON value during path evaluation, and its position within the top-level value that contains it (PostgreSQL's
/// "base object").
#[derive(Clone, Debug)]
pub(crate) struct Item<'a> {
    value: ItemValue<'a>,
    /// The ID of the top-level value that contains this item. That value is the root document, the variables object, or
    /// an object that the `jsonpath` expression created.
    base_object_id: i64,
    /// The item's byte offset in the stored form of the top-level value that contains it, if offsets are computed.
    offset: Option<usize>,
    /// The date or time that the item represents, if any. In that case `value` holds the same date or time as a JSON
    /// string.
    datetime: Option<Arc<DateTime>>,
}

#[derive(Clone, Debug)]
enum ItemValue<'a> {
    /// A part of the document or of the path, or a computed number or boolean.
    Borrowed(Jsonb<'a>),
    /// A string or container that the evaluation created.
    Owned(JsonbValue),
}

/// The items that a path or an operand yields. Most yield one.
pub(crate) type Items<'a> = SmallVec<Item<'a>, 1>;

impl<'a> Item<'a> {
    /// Returns the item for a whole top-level value, whose ID is `base_object_id`.
    #[inline]
    pub(crate) fn root(value: Jsonb<'a>, base_object_id: i64) -> Self {
        Item { value: ItemValue::Borrowed(value), base_object_id, offset: None, datetime: None }
    }

    /// Returns an item for a value that the `jsonpath` expression computed, rather than found in the document.
    #[inline]
    pub(crate) fn from_computed_value(value: Jsonb<'a>) -> Self {
        Self::root(value, 0)
    }

    /// Returns an item for a value that the path created. It is a new top-level value, whose ID is `base_object_id`.
    pub(crate) fn from_new_base_object(value: JsonbValue, base_object_id: i64) -> Self {
        Item { value: ItemValue::Owned(value), base_object_id, offset: None, datetime: None }
    }

    /// Returns an item for a string that the path created.
    pub(crate) fn from_string(text: &str) -> PgResult<Self> {
        Ok(Self::from_new_base_object(JsonbRef::string(text).to_value()?, 0))
    }

    /// Returns an item for a date or time.
    pub(crate) fn from_datetime(datetime: DateTime) -> PgResult<Self> {
        let text = Self::from_string(&datetime.to_text()?)?;
        Ok(Item { datetime: Some(Arc::new(datetime)), ..text })
    }

    /// Chooses whether the offsets of the items inside this top-level value are computed.
    #[inline]
    pub(crate) fn with_offsets(self, are_computed: bool) -> Self {
        Item { offset: are_computed.then_some(0), ..self }
    }

    /// Returns the date or time, if the item is one rather than a plain string.
    pub(crate) fn datetime(&self) -> Option<&DateTime> {
        self.datetime.as_deref()
    }

    /// The name that `.type()` returns.
    pub(crate) fn type_name(&self) -> &'static str {
        self.datetime().map_or_else(|| self.value().type_name(), DateTime::type_name)
    }

    #[inline]
    pub(crate) fn value(&self) -> Cow<'_, Jsonb<'_>> {
        match &self.value {
            ItemValue::Borrowed(value) => Cow::Borrowed(value),
            ItemValue::Owned(value) => Cow::Owned(value.root().view()),
        }
    }

    #[inline]
    pub(crate) fn container(&self) -> Option<JsonbRef<'_>> {
        match &self.value {
            ItemValue::Borrowed(value) => value.container(),
            ItemValue::Owned(value) => Some(value.root()).filter(|root| !root.is_scalar()),
        }
    }

    #[inline]
    pub(crate) fn is_array(&self) -> bool {
        self.container().is_some_and(JsonbRef::is_array)
    }

    pub(crate) fn is_object(&self) -> bool {
        self.container().is_some_and(JsonbRef::is_object)
    }

    pub(crate) fn is_container(&self) -> bool {
        self.container().is_some()
    }

    pub(crate) fn array_len(&self) -> Option<usize> {
        self.container().filter(|container| container.is_array()).map(JsonbRef::child_count)
    }

    pub(crate) fn object_id(&self) -> i64 {
        self.base_object_id * BASE_OBJECT_ID_STRIDE + self.offset.unwrap_or(0) as i64
    }

    /// Returns the children of a container: its elements, or its members' values.
    pub(crate) fn children(&self) -> impl Iterator<Item = PgResult<Item<'a>>> {
        let container = self.container().unwrap_or(JsonbRef::NULL);
        let mut end = self.offset.map(|start| first_value_offset(container, start));
        let mut borrowed = match &self.value {
            ItemValue::Borrowed(value) => value.container().map(JsonbRef::children),
            ItemValue::Owned(_) => None,
        };
        container.children().map(move |child| {
            let offset = end.map(align_to_4);
            end = end.map(|start| stored_end_offset(child, start));
            let value = match borrowed.as_mut().and_then(Iterator::next) {
                Some(child) => ItemValue::Borrowed(child.view()),
                None => ItemValue::Owned(child.to_value()?),
            };
            Ok(Item { value, base_object_id: self.base_object_id, offset, datetime: None })
        })
    }

    #[inline]
    pub(crate) fn member(&self, key: &str) -> PgResult<Option<Item<'a>>> {
        self.container()
            .and_then(|object| object.find_key(key.as_bytes()).ok())
            .map_or(Ok(None), |at| self.child(at))
    }

    /// Returns the child at an index of [`Item::children`].
    #[inline]
    pub(crate) fn child(&self, at: usize) -> PgResult<Option<Item<'a>>> {
        let value = match &self.value {
            ItemValue::Borrowed(value) => value
                .container()
                .and_then(|parent| parent.child(at))
                .map(|child| ItemValue::Borrowed(child.view())),
            ItemValue::Owned(value) => {
                value.root().child(at).map(JsonbRef::to_value).transpose()?.map(ItemValue::Owned)
            }
        };
        let offset = self.offset.and_then(|start| child_offset(self.container()?, start, at));
        Ok(value.map(|value| Item { value, base_object_id: self.base_object_id, offset, datetime: None }))
    }
}

/// Returns an array of the items' values, checking for interrupts. One item can be nested in another, so copying them
/// all can produce far more data than the document holds.
pub(crate) fn items_to_array(items: &[Item<'_>]) -> PgResult<JsonbValue> {
    let mut out = JsonbBuilder::new();
    for item in items {
        crate::interrupts::check_interrupts_if_memory_use_is_high()?;
        item.value().with_stored(|value| out.push(value))?;
    }
    out.to_array()
}

/// Returns the offset of the first value in a stored `jsonb` array or object that begins at `start`. The values follow
/// the header, the entry table and any keys.
fn first_value_offset(value: JsonbRef<'_>, start: usize) -> usize {
    let keys = value.members().map(|(key, _)| 4 + key.string_bytes().map_or(0, <[u8]>::len));
    start + 4 + 4 * value.child_count() + keys.sum::<usize>()
}

fn align_to_4(at: usize) -> usize {
    at.next_multiple_of(4)
}

/// Returns the offset of the child at index `part` within the stored form of a `jsonb` array or object that begins at
/// `start`. Returns `None` for a scalar, whose offset is never visible.
fn child_offset(container: JsonbRef<'_>, start: usize, part: usize) -> Option<usize> {
    container.child(part).filter(|child| !child.is_scalar())?;
    let before = container.children().take(part);
    Some(align_to_4(
        before.fold(first_value_offset(container, start), |at, value| stored_end_offset(value, at)),
    ))
}

/// Returns the end offset of a value stored at `at`, including any alignment padding before it.
fn stored_end_offset(value: JsonbRef<'_>, at: usize) -> usize {
    if let Some((weight, _, scale, digits)) = value.numeric_fields() {
        // A number has a length word, a header of two or four bytes, and its digits.
        let is_short = scale <= 63 && (-64..=63).contains(&weight);
        align_to_4(at) + 4 + if is_short { 2 } else { 4 } + digits.len()
    } else if value.is_scalar() {
        at + value.string_bytes().map_or(0, <[u8]>::len)
    } else {
        value
            .children()
            .fold(first_value_offset(value, align_to_4(at)), |at, value| stored_end_offset(value, at))
    }
}
