//! `jsonb` values. A value is always in its stored form, so reading one field of a large document costs a search and no
//! decoding, and a changed document copies the bytes of its unchanged parts.

pub(crate) mod assign;
pub(crate) mod ops;
mod order;
pub(crate) mod set;
mod stored;
mod write;

pub use stored::JsonbRef;
pub(crate) use write::JsonbBuilder;

use crate::numeric::Numeric;
use redoubt_error::PgResult;
use std::borrow::Cow;
use std::sync::Arc;

const ARRAY_FLAG: u32 = 0x4000_0000;
const OBJECT_FLAG: u32 = 0x2000_0000;
const SCALAR_FLAG: u32 = 0x1000_0000;

const ENTRY_STRING: u32 = 0x0000_0000;
const ENTRY_NUMBER: u32 = 0x1000_0000;
const ENTRY_FALSE: u32 = 0x2000_0000;
const ENTRY_TRUE: u32 = 0x3000_0000;
const ENTRY_NULL: u32 = 0x4000_0000;
const ENTRY_CONTAINER: u32 = 0x5000_0000;
const ENTRY_KIND_MASK: u32 = 0x7000_0000;
const ENTRY_HAS_OFFSET: u32 = 0x8000_0000;
const COUNT_MASK: u32 = 0x0FFF_FFFF;

/// A `jsonb` datum, in its stored form.
#[derive(Clone)]
pub struct JsonbValue(Arc<[u8]>);

/// A decoded scalar, or an array or object that is still in its stored form.
#[derive(Clone, Debug)]
pub enum Jsonb<'a> {
    /// The JSON value `null`.
    Null,
    /// The JSON value `true` or `false`.
    Bool(bool),
    /// A finite number; it keeps its trailing zeros.
    Number(Numeric),
    /// A string.
    String(&'a str),
    /// An array.
    Array(JsonbRef<'a>),
    /// An object.
    Object(JsonbRef<'a>),
}

impl JsonbValue {
    /// Returns the top-level value.
    #[inline]
    pub fn root(&self) -> JsonbRef<'_> {
        JsonbRef::from_valid_bytes(&self.0)
    }

    /// Returns the stored form.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl std::fmt::Debug for JsonbValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.root().view().to_text())
    }
}

impl<'a> Jsonb<'a> {
    /// Returns the stored form of an array or object.
    pub(crate) fn container(&self) -> Option<JsonbRef<'a>> {
        if let Jsonb::Array(container) | Jsonb::Object(container) = self { Some(*container) } else { None }
    }

    /// Whether the value is neither an array nor an object.
    pub(crate) fn is_scalar(&self) -> bool {
        self.container().is_none()
    }

    /// The name that `jsonb_typeof` returns.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Jsonb::Null => "null",
            Jsonb::Bool(_) => "boolean",
            Jsonb::Number(_) => "number",
            Jsonb::String(_) => "string",
            Jsonb::Array(_) => "array",
            Jsonb::Object(_) => "object",
        }
    }

    /// Returns the contents of a string, `None` for `null`, and the text form of any other value.
    pub(crate) fn as_text(&self) -> Option<Cow<'a, str>> {
        match self {
            Jsonb::Null => None,
            Jsonb::String(text) => Some(Cow::Borrowed(text)),
            other => Some(other.to_text().into()),
        }
    }

    /// The text form on one line.
    pub(crate) fn to_text(&self) -> String {
        let mut out = Vec::with_capacity(self.container().map_or(16, |container| container.bytes.len()));
        match self {
            Jsonb::Number(number) => number.write(&mut out),
            other => other.with_stored(|value| crate::json::text::write_jsonb(value, &mut out)),
        }
        String::from_utf8(out).unwrap_or_default()
    }
}

impl<'a> JsonbRef<'a> {
    /// Returns what the operator `->>` makes of a value: the contents of a string, `None` for `null`, and the text form
    /// of any other value, which is written to `buffer`.
    #[inline]
    pub fn text_in<'b>(self, buffer: &'b mut Vec<u8>) -> Option<&'b str>
    where
        'a: 'b,
    {
        if matches!(self.kind, ENTRY_STRING | ENTRY_NULL) {
            return self.as_str();
        }
        buffer.clear();
        crate::json::text::write_jsonb(self, buffer);
        str::from_utf8(buffer).ok()
    }
}

/// Compares two object keys in their stored order: by length, then by bytes. Keys are too short for `memcmp` to pay.
#[inline]
fn key_order(a: &[u8], b: &[u8]) -> std::cmp::Ordering {
    a.len().cmp(&b.len()).then_with(|| a.iter().cmp(b))
}
