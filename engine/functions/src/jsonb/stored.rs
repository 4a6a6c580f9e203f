//! Reading the stored form of `jsonb`, which is PostgreSQL's `JsonbContainer`: a header with flags and a count, a
//! four-byte entry for each key and value, and then their data. An object has all keys before all values, sorted by
//! length and then by bytes. A top-level scalar is a flagged array of one element. The format is little-endian and
//! unaligned, and numbers are in their binary form.
//!
//! Bytes from disk are validated once, by [`JsonbValue::is_valid`]. After that, reading cannot fail. It does not panic
//! on other bytes either.

use super::*;
use crate::json::get::path_index;
use crate::json::parse::MAX_DEPTH;
use std::cmp::Ordering;

/// A value or key inside a stored `jsonb`.
#[derive(Clone, Copy, Debug)]
pub struct JsonbRef<'a> {
    pub(super) kind: u32,
    pub(super) bytes: &'a [u8],
}

/// The parts of a stored array or object.
#[derive(Clone, Copy, Default)]
struct Container<'a> {
    header: u32,
    entries: &'a [[u8; 4]],
    data: &'a [u8],
}

/// An iterator over consecutive keys or values of an array or object.
#[derive(Clone)]
pub struct Entries<'a> {
    entries: std::slice::Iter<'a, [u8; 4]>,
    data: &'a [u8],
    start: usize,
}

impl<'a> Iterator for Entries<'a> {
    type Item = JsonbRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<JsonbRef<'a>> {
        let entry = u32::from_le_bytes(*self.entries.next()?);
        let end = entry_end(entry, self.start);
        let bytes = self.data.get(std::mem::replace(&mut self.start, end)..end).unwrap_or_default();
        Some(JsonbRef { kind: entry & ENTRY_KIND_MASK, bytes })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.entries.size_hint()
    }
}

impl ExactSizeIterator for Entries<'_> {}

impl JsonbValue {
    /// Whether bytes are the stored form of a value.
    pub fn is_valid(bytes: &[u8]) -> bool {
        Container::parse(bytes).is_some_and(|root| root.is_valid(0))
    }

    /// Copies a stored form that [`JsonbValue::is_valid`] has accepted.
    ///
    /// # Errors
    /// Fails if the memory limit does not allow the copy.
    #[inline]
    pub fn from_valid_bytes(bytes: &[u8]) -> PgResult<Self> {
        crate::memory::check_allocation(bytes.len()).map(|()| JsonbValue(bytes.into()))
    }
}

impl<'a> JsonbRef<'a> {
    pub(crate) const NULL: JsonbRef<'static> = JsonbRef { kind: ENTRY_NULL, bytes: &[] };

    /// Returns the top-level value of a stored form that [`JsonbValue::is_valid`] has accepted.
    #[inline]
    pub fn from_valid_bytes(bytes: &'a [u8]) -> Self {
        let whole = JsonbRef { kind: ENTRY_CONTAINER, bytes };
        if whole.header() & SCALAR_FLAG == 0 { whole } else { whole.child(0).unwrap_or(JsonbRef::NULL) }
    }

    /// Returns a JSON string.
    pub fn string(text: &'a str) -> Self {
        JsonbRef { kind: ENTRY_STRING, bytes: text.as_bytes() }
    }

    pub(crate) fn bool(value: bool) -> Self {
        JsonbRef { kind: if value { ENTRY_TRUE } else { ENTRY_FALSE }, bytes: &[] }
    }

    /// Decodes a scalar, or tells an array from an object.
    #[inline]
    pub fn view(self) -> Jsonb<'a> {
        match self.kind {
            ENTRY_STRING => Jsonb::String(self.as_str().unwrap_or_default()),
            ENTRY_NUMBER => Jsonb::Number(self.number()),
            ENTRY_FALSE | ENTRY_TRUE => Jsonb::Bool(self.kind == ENTRY_TRUE),
            ENTRY_CONTAINER if self.is_object() => Jsonb::Object(self),
            ENTRY_CONTAINER => Jsonb::Array(self),
            _ => Jsonb::Null,
        }
    }

    #[inline]
    pub(crate) fn is_null(self) -> bool {
        self.kind == ENTRY_NULL
    }

    /// Whether the value is neither an array nor an object.
    #[inline]
    pub(crate) fn is_scalar(self) -> bool {
        self.kind != ENTRY_CONTAINER
    }

    #[inline]
    pub(crate) fn is_object(self) -> bool {
        self.header() & OBJECT_FLAG != 0
    }

    /// Whether the value is an array.
    #[inline]
    pub fn is_array(self) -> bool {
        !self.is_scalar() && !self.is_object()
    }

    /// Returns the UTF-8 bytes of a string.
    #[inline]
    pub(crate) fn string_bytes(self) -> Option<&'a [u8]> {
        (self.kind == ENTRY_STRING).then_some(self.bytes)
    }

    /// Returns the contents of a string or key.
    #[inline]
    pub fn as_str(self) -> Option<&'a str> {
        str::from_utf8(self.string_bytes()?).ok()
    }

    /// Returns the weight, sign, scale and digits of a number.
    #[inline]
    pub(crate) fn numeric_fields(self) -> Option<(i16, u16, u16, &'a [u8])> {
        let (header, digits) = self.bytes.split_first_chunk::<8>().filter(|_| self.kind == ENTRY_NUMBER)?;
        let field = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        (digits.len() == 2 * usize::from(field(0)))
            .then(|| (field(2).cast_signed(), field(4), field(6), digits))
    }

    pub(super) fn number(self) -> Numeric {
        self.numeric_fields()
            .and_then(|(weight, sign, scale, digits)| {
                Numeric::from_binary_fields(weight, sign, scale, digits).ok()
            })
            .unwrap_or_else(Numeric::zero)
    }

    /// Returns the number of elements or members, which is 0 for a scalar.
    #[inline]
    pub(crate) fn child_count(self) -> usize {
        (self.header() & COUNT_MASK) as usize
    }

    /// Returns the elements of an array, or the values of an object's members.
    #[inline]
    pub(crate) fn children(self) -> Entries<'a> {
        let container = self.container();
        container.entries_from(container.key_count())
    }

    /// Returns the child at an index of [`JsonbRef::children`].
    #[inline]
    pub(crate) fn child(self, at: usize) -> Option<JsonbRef<'a>> {
        let container = self.container();
        container.entries_from(container.key_count().saturating_add(at)).next()
    }

    /// Returns the keys and values of an object. Any other value has none.
    #[inline]
    pub fn members(self) -> impl ExactSizeIterator<Item = (JsonbRef<'a>, JsonbRef<'a>)> + Clone {
        self.container().keys().zip(self.children())
    }

    /// Returns the index of an object's member with this key, or else the index at which it would be inserted.
    #[inline]
    pub(crate) fn find_key(self, key: &[u8]) -> Result<usize, usize> {
        /// Up to this many keys, comparing their lengths in turn is faster than computing offsets for a binary search.
        const MAX_KEYS_TO_SCAN: usize = 16;
        let container = self.container();
        let (mut low, mut high) = (0, container.key_count());
        while high - low > MAX_KEYS_TO_SCAN {
            let middle = usize::midpoint(low, high);
            match container.entries_from(middle).next() {
                Some(found) if key_order(found.bytes, key).is_le() => low = middle,
                _ => high = middle,
            }
        }
        for (at, found) in (low..high).zip(container.entries_from(low)) {
            match key_order(found.bytes, key) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(at),
                Ordering::Greater => return Err(at),
            }
        }
        Err(high)
    }

    /// Returns the value of an object's member: the operator `->` with a key.
    #[inline]
    pub fn member(self, key: &str) -> Option<JsonbRef<'a>> {
        self.child(self.find_key(key.as_bytes()).ok()?)
    }

    /// Returns an array's element, counted from the end if the index is negative: the operator `->` with an integer. A
    /// scalar counts as a one-element array, because PostgreSQL stores it that way. This makes `->> 0` a common idiom
    /// for getting a scalar's text.
    #[inline]
    pub fn element(self, index: i32) -> Option<JsonbRef<'a>> {
        if !self.is_array() {
            return (self.is_scalar() && matches!(index, 0 | -1)).then_some(self);
        }
        self.child(if index < 0 {
            self.child_count().checked_add_signed(index as isize)?
        } else {
            index as usize
        })
    }

    /// Follows one step of a path: to the member of an object, or to the element of an array if the step is an integer.
    #[inline]
    pub fn follow_path_step(self, step: &str) -> Option<JsonbRef<'a>> {
        if self.is_array() { self.element(path_index(step)?) } else { self.member(step) }
    }

    /// Whether the value has at most `levels` levels of arrays and objects.
    pub(super) fn is_within_depth(self, levels: usize) -> bool {
        /// Each level takes at least a header and an entry.
        const MIN_LEVEL_BYTES: usize = 8;
        self.is_scalar()
            || self.bytes.len() < MIN_LEVEL_BYTES * levels
            || levels > 0 && self.children().all(|child| child.is_within_depth(levels - 1))
    }

    #[inline]
    fn header(self) -> u32 {
        self.bytes.first_chunk().filter(|_| !self.is_scalar()).map_or(0, |header| u32::from_le_bytes(*header))
    }

    #[inline]
    fn container(self) -> Container<'a> {
        if self.is_scalar() { Container::default() } else { Container::parse(self.bytes).unwrap_or_default() }
    }
}

impl<'a> Container<'a> {
    #[inline]
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<4>()?;
        let header = u32::from_le_bytes(*header);
        let count = (header & COUNT_MASK) as usize;
        let (entries, data) = rest.split_at_checked(count * if header & OBJECT_FLAG != 0 { 8 } else { 4 })?;
        Some(Container { header, entries: entries.as_chunks().0, data })
    }

    #[inline]
    fn key_count(self) -> usize {
        if self.header & OBJECT_FLAG != 0 { self.entries.len() / 2 } else { 0 }
    }

    #[inline]
    fn keys(self) -> Entries<'a> {
        Entries { entries: self.entries[..self.key_count()].iter(), data: self.data, start: 0 }
    }

    #[inline]
    fn entries_from(self, first: usize) -> Entries<'a> {
        let (before, entries) = self.entries.split_at(first.min(self.entries.len()));
        let mut start = 0;
        for entry in before.iter().rev().map(|entry| u32::from_le_bytes(*entry)) {
            start += (entry & COUNT_MASK) as usize;
            if entry & ENTRY_HAS_OFFSET != 0 {
                break;
            }
        }
        Entries { entries: entries.iter(), data: self.data, start }
    }

    fn is_valid(self, depth: usize) -> bool {
        let (keys, values) = self.entries.split_at(self.key_count());
        let is_misflagged = self.header & SCALAR_FLAG != 0 && (depth > 0 || self.entries.len() != 1);
        let Some(mut start) = self.validate_keys(keys).filter(|_| depth <= MAX_DEPTH && !is_misflagged)
        else {
            return false;
        };
        for entry in values.iter().map(|entry| u32::from_le_bytes(*entry)) {
            let (kind, end) = (entry & ENTRY_KIND_MASK, entry_end(entry, start));
            let Some(bytes) = self.data.get(start..end) else { return false };
            let is_valid = match kind {
                ENTRY_STRING => bytes.is_ascii() || str::from_utf8(bytes).is_ok(),
                ENTRY_NUMBER => {
                    JsonbRef { kind, bytes }.numeric_fields().is_some_and(|(_, sign, scale, digits)| {
                        Numeric::invalid_field_name(sign, scale, digits).is_none()
                    })
                }
                ENTRY_FALSE | ENTRY_TRUE | ENTRY_NULL => bytes.is_empty(),
                ENTRY_CONTAINER => Container::parse(bytes).is_some_and(|inner| inner.is_valid(depth + 1)),
                _ => false,
            };
            if !is_valid {
                return false;
            }
            start = end;
        }
        start == self.data.len()
    }

    /// Validates an object's keys and returns their total length. Since keys are short, their UTF-8 is checked in one
    /// pass over all of them.
    #[inline]
    fn validate_keys(self, entries: &[[u8; 4]]) -> Option<usize> {
        let (mut last, mut start): (Option<&[u8]>, _) = (None, 0);
        for entry in entries.iter().map(|entry| u32::from_le_bytes(*entry)) {
            let end = entry_end(entry, start);
            let key = self.data.get(start..end).filter(|_| entry & ENTRY_KIND_MASK == ENTRY_STRING)?;
            let splits_character = key.first().is_some_and(|byte| byte & 0xc0 == 0x80);
            if splits_character || last.is_some_and(|last| key_order(last, key).is_ge()) {
                return None;
            }
            (last, start) = (Some(key), end);
        }
        let all = &self.data[..start];
        (all.is_ascii() || str::from_utf8(all).is_ok()).then_some(start)
    }
}

/// Returns where the data of an entry ends, given where it starts.
#[inline]
fn entry_end(entry: u32, start: usize) -> usize {
    (entry & COUNT_MASK) as usize + if entry & ENTRY_HAS_OFFSET != 0 { 0 } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupted_keys_are_rejected() {
        let sound = JsonbValue::from_text(r#"{"ab": null, "cd": null}"#).unwrap();
        let sound = sound.as_bytes();
        let check = |keys: &[u8; 4], expect: bool| {
            let bytes = [&sound[..sound.len() - keys.len()], keys].concat();
            assert_eq!(JsonbValue::is_valid(&bytes), expect, "{keys:?}");
        };
        check(b"ab\xc3\xa4", true);
        check(b"a\xc3\xa4b", false);
        check(b"ab\xffb", false);
        check(b"abab", false);
        check(b"cdab", false);
    }

    #[test]
    fn every_member_and_element_is_found_at_every_size() {
        for count in 0..100 {
            let members =
                Vec::from_iter((0..count).map(|at| format!("\"k{}\": [{at}, {{\"x\": 1}}]", 2 * at)));
            let value = JsonbValue::from_text(&format!("{{{}}}", members.join(","))).unwrap();
            for at in 0..2 * count + 2 {
                let (key, is_present) = (format!("k{at}"), at % 2 == 0 && at < 2 * count);
                let place = if is_present { Ok(at / 2) } else { Err(count.min(at / 2 + at % 2)) };
                assert_eq!(value.root().find_key(key.as_bytes()), place, "{key} of {count}");
                let text_at =
                    |index| Some(value.root().member(&key)?.follow_path_step(index)?.view().to_text());
                assert_eq!(text_at("-2"), is_present.then(|| (at / 2).to_string()));
                assert_eq!(["2", "-3", "x"].map(text_at), [None, None, None]);
            }
        }
    }

    #[test]
    fn damaged_bytes_never_cause_a_panic() {
        let wide = format!("[{}]", Vec::from_iter((0..100).map(|at| at.to_string())).join(", "));
        for text in [&wide, "[1.00, [{\"x\": [\"ä\", null]}], false]", "{\"a\": 1, \"bb\": {}}", "\"a\"", "1"]
        {
            let value = JsonbValue::from_text(text).unwrap();
            let stored = value.as_bytes();
            assert!(JsonbValue::is_valid(stored) && value.root().view().to_text() == text);
            for at in 0..stored.len() {
                assert!(!JsonbValue::is_valid(&stored[..at]));
                for bits in [0x01, 0x10, 0x20, 0x55, 0x80] {
                    let mut bent = stored.to_vec();
                    bent[at] ^= bits;
                    let root = JsonbRef::from_valid_bytes(&bent);
                    let _ = (
                        JsonbValue::is_valid(&bent),
                        root.member("a"),
                        root.element(-1),
                        root.view().to_text(),
                    );
                    let _ = (root.compare(value.root(), None), root.hash(crate::hash::HashWidth::Bits32));
                }
            }
        }
    }
}
