//! Reading the stored form of `jsonb`. A value from a table stays in that form until a function needs all of it, so
//! fetching one field of a large document costs a binary search rather than a tree of allocations.

use super::*;
use crate::json::get::path_index;
use crate::json::text::{write_jsonb, write_utf8};
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::OnceLock;

/// A `jsonb` datum; it dereferences to the decoded value.
pub struct JsonbValue {
    /// The stored form, validated when it was read. `None` for a computed value.
    stored_bytes: Option<Box<[u8]>>,
    decoded: OnceLock<Jsonb>,
}

impl std::fmt::Debug for JsonbValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(&**self, f)
    }
}

impl From<Jsonb> for JsonbValue {
    fn from(value: Jsonb) -> Self {
        JsonbValue { stored_bytes: None, decoded: value.into() }
    }
}

impl Deref for JsonbValue {
    type Target = Jsonb;

    fn deref(&self) -> &Jsonb {
        self.decoded
            .get_or_init(|| self.root().and_then(StoredEntry::decode).expect("the stored form was checked"))
    }
}

impl JsonbValue {
    /// Validates and copies the stored form. Returns `None` if the bytes are corrupted.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        StoredEntry { kind: ENTRY_CONTAINER, bytes }.validate(0)?;
        Some(JsonbValue { stored_bytes: Some(bytes.into()), decoded: OnceLock::new() })
    }

    /// Reserves the memory needed to decode a value that was just read from a table. This is done in advance because
    /// the decoding happens lazily, at a point where it cannot return an error.
    ///
    /// # Errors
    /// Fails if the memory limit does not allow it.
    #[inline]
    pub fn reserve_for_decoding(&self) -> PgResult<()> {
        const MAX_BYTES_DECODED_WITHOUT_RESERVING: usize = 256 << 10;
        match self.root().filter(|root| root.bytes.len() > MAX_BYTES_DECODED_WITHOUT_RESERVING) {
            Some(root) => {
                crate::memory::check_allocation(root.bytes.len() + root.count_entries() * size_of::<Jsonb>())
            }
            None => Ok(()),
        }
    }

    /// Returns the value in its on-disk format, serializing it if it was not read from a table.
    ///
    /// # Errors
    /// As [`Jsonb::to_bytes`].
    pub fn stored_form(&self) -> PgResult<Cow<'_, [u8]>> {
        match &self.stored_bytes {
            Some(bytes) => Ok(Cow::Borrowed(bytes)),
            None => self.to_bytes().map(Cow::Owned),
        }
    }

    /// Appends the text form. A value that was read from a table is printed directly from its stored bytes, without
    /// decoding it.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self.root() {
            Some(root) => root.write_container(out).expect("the stored form was checked"),
            None => write_jsonb(self, out),
        }
    }

    /// Returns the memory used by the value as it was created: its on-disk bytes if it was read from a table, and
    /// otherwise its decoded tree.
    pub(crate) fn original_form_bytes(&self) -> usize {
        size_of::<Self>()
            + self.stored_bytes.as_ref().map_or_else(|| self.memory_bytes(), |bytes| bytes.len())
    }

    fn root(&self) -> Option<StoredEntry<'_>> {
        Some(StoredEntry { kind: ENTRY_CONTAINER, bytes: self.stored_bytes.as_ref()? })
    }

    /// Returns the value of the member with this key, if the value is an object that has one.
    pub(crate) fn field(&self, key: &str) -> Option<Cow<'_, Jsonb>> {
        match self.root().filter(|_| self.decoded.get().is_none()) {
            Some(root) => root.container()?.member(key)?.decode().map(Cow::Owned),
            None => self.member(key).map(Cow::Borrowed),
        }
    }

    /// Whether the value is an object. This does not decode it.
    pub(crate) fn is_object(&self) -> bool {
        match self.root() {
            Some(root) => root.container().is_some_and(|root| root.is_object()),
            None => matches!(**self, Jsonb::Object(_)),
        }
    }

    /// Whether the value is an object with this key.
    pub(crate) fn has_field(&self, key: &str) -> bool {
        match self.root() {
            Some(root) => root.container().and_then(|root| root.member(key)).is_some(),
            None => self.member(key).is_some(),
        }
    }

    /// Returns the value at a path of keys and indexes.
    pub(crate) fn at_path(&self, path: &[&str]) -> Option<Cow<'_, Jsonb>> {
        match self.root() {
            Some(root) => path
                .iter()
                .try_fold(root, |value, step| value.container()?.follow_path_step(step))?
                .decode()
                .map(Cow::Owned),
            None => {
                path.iter().try_fold(&**self, |value, step| value.follow_path_step(step)).map(Cow::Borrowed)
            }
        }
    }
}

/// A value or a key in the stored form.
#[derive(Clone, Copy)]
struct StoredEntry<'a> {
    kind: u32,
    bytes: &'a [u8],
}

/// A stored array or object, or a top-level scalar.
struct Container<'a> {
    header: u32,
    /// The number of elements or members.
    item_count: usize,
    entries: &'a [[u8; 4]],
    data: &'a [u8],
}

impl<'a> StoredEntry<'a> {
    #[inline]
    fn container(self) -> Option<Container<'a>> {
        let (header, rest) = self.bytes.split_first_chunk::<4>().filter(|_| self.kind == ENTRY_CONTAINER)?;
        let header = u32::from_le_bytes(*header);
        let count = (header & COUNT_MASK) as usize;
        let parts = if header & OBJECT_FLAG != 0 { count * 2 } else { count };
        let (entries, data) = rest.split_at_checked(parts * 4)?;
        Some(Container { header, item_count: count, entries: entries.as_chunks().0, data })
    }

    /// Returns the weight, sign, scale and digits of a number.
    #[inline]
    fn numeric_fields(self) -> Option<(i16, u16, u16, &'a [u8])> {
        let (header, digits) = self.bytes.split_first_chunk::<8>()?;
        let field = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        (digits.len() == 2 * usize::from(field(0)))
            .then(|| (field(2).cast_signed(), field(4), field(6), digits))
    }

    fn number(self) -> Option<Numeric> {
        let (weight, sign, scale, digits) = self.numeric_fields()?;
        Numeric::from_binary_fields(weight, sign, scale, digits).ok()
    }

    /// Validates a stored `jsonb` entry, so that [`StoredEntry::decode`] will succeed and object keys can be
    /// binary-searched.
    #[inline]
    fn validate(self, depth: usize) -> Option<()> {
        let is_sound = match self.kind {
            ENTRY_STRING => self.bytes.is_ascii() || std::str::from_utf8(self.bytes).is_ok(),
            ENTRY_NUMBER => {
                let (_, sign, scale, digits) = self.numeric_fields()?;
                Numeric::invalid_field_name(sign, scale, digits).is_none()
            }
            ENTRY_FALSE | ENTRY_TRUE | ENTRY_NULL => true,
            _ => depth <= MAX_DEPTH && self.container()?.validate(depth).is_some(),
        };
        is_sound.then_some(())
    }

    #[inline(always)]
    fn write(self, out: &mut Vec<u8>) -> Option<()> {
        match self.kind {
            ENTRY_STRING => write_utf8(self.bytes, out),
            ENTRY_NUMBER => {
                let (weight, sign, scale, digits) = self.numeric_fields()?;
                Numeric::write_text_from_fields(weight, sign, scale, digits, out);
            }
            ENTRY_FALSE => out.extend_from_slice(b"false"),
            ENTRY_TRUE => out.extend_from_slice(b"true"),
            ENTRY_NULL => out.extend_from_slice(b"null"),
            _ => self.write_container(out)?,
        }
        Some(())
    }

    fn write_container(self, out: &mut Vec<u8>) -> Option<()> {
        let container = self.container()?;
        let mut parts = container.entries_from(0);
        if container.is_object() {
            out.push(b'{');
            for (at, value) in container.entries_from(container.item_count).enumerate() {
                if at > 0 {
                    out.extend_from_slice(b", ");
                }
                write_utf8(parts.next()??.bytes, out);
                out.extend_from_slice(b": ");
                value?.write(out)?;
            }
            out.push(b'}');
        } else if container.is_scalar() {
            parts.next()??.write(out)?;
        } else {
            out.push(b'[');
            for (at, element) in parts.enumerate() {
                if at > 0 {
                    out.extend_from_slice(b", ");
                }
                element?.write(out)?;
            }
            out.push(b']');
        }
        Some(())
    }

    /// Counts this entry and all keys and values nested in it.
    fn count_entries(self) -> usize {
        let below = |container: Container<'_>| {
            container.entries_from(0).flatten().map(StoredEntry::count_entries).sum()
        };
        1 + self.container().map_or(0, below)
    }

    fn decode(self) -> Option<Jsonb> {
        Some(match self.kind {
            ENTRY_STRING => Jsonb::String(std::str::from_utf8(self.bytes).ok()?.into()),
            ENTRY_NUMBER => Jsonb::Number(self.number()?),
            ENTRY_FALSE => Jsonb::Bool(false),
            ENTRY_TRUE => Jsonb::Bool(true),
            ENTRY_NULL => Jsonb::Null,
            _ => self.container()?.decode()?,
        })
    }
}

impl<'a> Container<'a> {
    fn is_object(&self) -> bool {
        self.header & OBJECT_FLAG != 0
    }

    fn is_scalar(&self) -> bool {
        self.header & SCALAR_FLAG != 0 && self.item_count == 1
    }

    /// Iterates over the entries starting at index `first`. Yields `None` for an entry that extends past the data.
    #[inline]
    fn entries_from(&self, first: usize) -> impl Iterator<Item = Option<StoredEntry<'a>>> {
        let mut start = 0;
        for entry in self.entries[..first].iter().rev().map(|entry| u32::from_le_bytes(*entry)) {
            start += (entry & COUNT_MASK) as usize;
            if entry & ENTRY_HAS_OFFSET != 0 {
                break;
            }
        }
        self.entries[first..].iter().map(move |entry| {
            let entry = u32::from_le_bytes(*entry);
            let number = (entry & COUNT_MASK) as usize;
            let end = if entry & ENTRY_HAS_OFFSET != 0 { number } else { start + number };
            Some(StoredEntry {
                kind: entry & ENTRY_KIND_MASK,
                bytes: self.data.get(std::mem::replace(&mut start, end)..end)?,
            })
        })
    }

    fn member(&self, key: &str) -> Option<StoredEntry<'a>> {
        let (mut low, mut high) = (0, if self.is_object() { self.item_count } else { 0 });
        while low < high {
            let middle = usize::midpoint(low, high);
            let found = self.entries_from(middle).next()??.bytes;
            match (found.len(), found).cmp(&(key.len(), key.as_bytes())) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return self.entries_from(self.item_count + middle).next()?,
            }
        }
        None
    }

    fn follow_path_step(&self, step: &str) -> Option<StoredEntry<'a>> {
        if self.is_object() || self.is_scalar() {
            return self.member(step);
        }
        let index = path_index(step)? as isize;
        let at = if index < 0 { self.item_count.checked_add_signed(index)? } else { index as usize };
        self.entries_from(at.min(self.item_count)).next()?
    }

    fn validate(&self, depth: usize) -> Option<()> {
        let keys = if self.is_object() { self.item_count } else { 0 };
        let mut bytes = self.validate_keys(keys)?;
        for part in self.entries_from(keys) {
            let part = part?;
            part.validate(depth + 1)?;
            bytes += part.bytes.len();
        }
        (bytes == self.data.len()).then_some(())
    }

    /// Validates an object's keys and returns their total length. For speed, since keys are short, their UTF-8 is
    /// checked in one pass over all of them, and their order is checked without calling `memcmp`.
    fn validate_keys(&self, count: usize) -> Option<usize> {
        let (mut last, mut bytes): (Option<&[u8]>, _) = (None, 0);
        for key in self.entries_from(0).take(count) {
            let key = key.filter(|key| key.kind == ENTRY_STRING)?.bytes;
            let is_next = |last: &[u8]| last.len().cmp(&key.len()).then_with(|| last.iter().cmp(key)).is_lt();
            let splits_character = key.first().is_some_and(|byte| byte & 0xc0 == 0x80);
            if splits_character || !last.is_none_or(is_next) {
                return None;
            }
            (last, bytes) = (Some(key), bytes + key.len());
        }
        std::str::from_utf8(&self.data[..bytes]).is_ok().then_some(bytes)
    }

    fn decode(&self) -> Option<Jsonb> {
        if self.is_object() {
            let members = self.entries_from(0).zip(self.entries_from(self.item_count));
            let members = members
                .map(|(key, value)| Some((std::str::from_utf8(key?.bytes).ok()?.into(), value?.decode()?)));
            return members.collect::<Option<_>>().map(Jsonb::Object);
        }
        let mut items = self.entries_from(0).map(|part| part?.decode());
        if self.is_scalar() { items.next()? } else { items.collect::<Option<_>>().map(Jsonb::Array) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupted_keys_are_rejected() {
        let sound = Jsonb::from_text(r#"{"ab": null, "cd": null}"#).unwrap().to_bytes().unwrap();
        let check = |keys: &[u8; 4], expect: bool| {
            let bytes = [&sound[..sound.len() - keys.len()], keys].concat();
            assert_eq!(JsonbValue::from_bytes(&bytes).is_some(), expect, "{keys:?}");
        };
        check(b"ab\xc3\xa4", true);
        check(b"a\xc3\xa4b", false);
        check(b"ab\xffb", false);
        check(b"abab", false);
        check(b"cdab", false);
    }

    #[test]
    fn jsonb_fields_and_paths_are_read_without_decoding_the_whole_value() {
        let members: Vec<String> =
            (0..100).map(|at| format!("\"k{at}\": [{at}, {{\"x\": \"{at}\"}}]")).collect();
        let computed = JsonbValue::from(Jsonb::from_text(&format!("{{{}}}", members.join(","))).unwrap());
        let stored = JsonbValue::from_bytes(&computed.stored_form().unwrap()).unwrap();
        for at in 0..102 {
            let key = format!("k{at}");
            assert_eq!(stored.field(&key).is_some(), at < 100);
            assert_eq!(stored.is_object() && stored.has_field(&key), at < 100);
            for index in ["0", "1", "2", "-1", "-2", "-3", "x"] {
                for path in [&[&key, index][..], &[&key, index, "x"]] {
                    assert_eq!(stored.at_path(path), computed.at_path(path), "{path:?}");
                }
            }
        }
        assert!(stored.decoded.get().is_none());
        assert_eq!(*stored, *computed);
    }
}
