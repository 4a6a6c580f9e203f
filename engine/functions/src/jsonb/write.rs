//! Writing the stored form of `jsonb`, which `stored` describes.

use super::*;
use crate::json::parse::{EscapeMode, MAX_DEPTH, Node, NodeKind, parse, stack_depth_error};
use crate::memory::{check_allocation, reserve_for_growth};
use redoubt_error::{PgError, code};

/// The maximum length or offset of an entry, and the maximum number of elements or members (PostgreSQL's
/// `JENTRY_OFFLENMASK` and `JB_CMASK`).
const MAX_ENTRY_VALUE: usize = COUNT_MASK as usize;
/// One entry in this many holds an offset. All others hold a length.
const OFFSET_STRIDE: usize = 32;
/// The size of the header and the entry that precede a top-level scalar.
const SCALAR_PREFIX_BYTES: usize = 8;

/// The key and the value of an object's member.
pub(crate) type Member<'a> = (JsonbRef<'a>, JsonbRef<'a>);

impl JsonbValue {
    /// Parses JSON text.
    ///
    /// # Errors
    /// `22P02` and `22P05` for malformed text, `54000` for a value that is too large.
    pub(crate) fn from_text(text: &str) -> PgResult<Self> {
        let node = parse(text, EscapeMode::Decode)?;
        check_allocation(2 * text.len())?;
        let mut out = Vec::with_capacity(text.len() + text.len() / 2 + SCALAR_PREFIX_BYTES);
        let kind = write_node(node, text, &mut out)?;
        JsonbRef { kind, bytes: &out }.to_value()
    }

    /// Builds an array.
    ///
    /// # Errors
    /// `54000` for an array beyond 256 MB, `54001` if it is nested more deeply than input may be.
    pub(crate) fn array(items: &[JsonbRef<'_>]) -> PgResult<Self> {
        JsonbRef { kind: ENTRY_CONTAINER, bytes: &array_bytes(items.iter().copied())? }.to_value()
    }

    /// Builds an object from members in any order. If keys are duplicated, the last one wins.
    ///
    /// # Errors
    /// As [`JsonbValue::array`].
    pub(crate) fn object(members: Vec<Member<'_>>) -> PgResult<Self> {
        JsonbRef { kind: ENTRY_CONTAINER, bytes: &object_bytes(members)? }.to_value()
    }
}

impl JsonbRef<'_> {
    /// Copies the value out of the document that contains it.
    ///
    /// # Errors
    /// `54000` for a string that is too long. Also fails if the memory limit does not allow the copy.
    pub fn to_value(self) -> PgResult<JsonbValue> {
        if !self.is_scalar() {
            return JsonbValue::from_valid_bytes(self.bytes);
        }
        check_string_length(self.bytes.len())?;
        check_allocation(self.bytes.len())?;
        let mut stored: Arc<[u8]> = std::iter::repeat_n(0, SCALAR_PREFIX_BYTES + self.bytes.len()).collect();
        let (prefix, data) = Arc::get_mut(&mut stored).expect("it is new").split_at_mut(SCALAR_PREFIX_BYTES);
        prefix.copy_from_slice(&self.scalar_prefix());
        data.copy_from_slice(self.bytes);
        Ok(JsonbValue(stored))
    }

    /// Copies the value without the members that are `null`, and with `in_arrays` also without such elements.
    ///
    /// # Errors
    /// Fails if the memory limit does not allow the copy.
    pub(super) fn without_nulls(self, in_arrays: bool) -> PgResult<JsonbValue> {
        check_allocation(self.bytes.len())?;
        let mut out = Vec::with_capacity(self.bytes.len());
        self.write_without_nulls(in_arrays, &mut out)?;
        JsonbRef { kind: self.kind, bytes: &out }.to_value()
    }

    fn write_without_nulls(self, in_arrays: bool, out: &mut Vec<u8>) -> PgResult<()> {
        if self.is_scalar() {
            out.extend_from_slice(self.bytes);
            return Ok(());
        }
        crate::interrupts::check()?;
        let is_object = self.is_object();
        let kept = self.children().filter(|child| !(child.is_null() && (is_object || in_arrays)));
        let flag = if is_object { OBJECT_FLAG } else { ARRAY_FLAG };
        let mut container = ContainerWriter::begin(flag, kept.clone().count(), out);
        let keys = self.members().filter(|(_, value)| !value.is_null()).map(|(key, _)| key);
        for entry in keys.chain(kept) {
            entry.write_without_nulls(in_arrays, out)?;
            container.end_entry(entry.kind, out)?;
        }
        Ok(())
    }

    /// Appends the bytes that [`JsonbRef::to_value`] would have. The value must be part of a document.
    #[inline]
    pub fn write_stored(self, out: &mut Vec<u8>) {
        if self.is_scalar() {
            out.extend_from_slice(&self.scalar_prefix());
        }
        out.extend_from_slice(self.bytes);
    }

    #[inline]
    fn scalar_prefix(self) -> [u8; SCALAR_PREFIX_BYTES] {
        let entry = self.kind | ENTRY_HAS_OFFSET | self.bytes.len() as u32;
        (u64::from(entry) << 32 | u64::from(ARRAY_FLAG | SCALAR_FLAG | 1)).to_le_bytes()
    }
}

impl Jsonb<'_> {
    /// Converts the value to its stored form. Fails like [`JsonbRef::to_value`].
    pub(crate) fn to_value(&self) -> PgResult<JsonbValue> {
        self.with_stored(|value| value.to_value())
    }

    /// Calls a function with the value in its stored form.
    pub(crate) fn with_stored<T>(&self, read: impl FnOnce(JsonbRef<'_>) -> T) -> T {
        match self {
            Jsonb::Null => read(JsonbRef::NULL),
            Jsonb::Bool(value) => read(JsonbRef::bool(*value)),
            Jsonb::String(text) => read(JsonbRef::string(text)),
            Jsonb::Array(container) | Jsonb::Object(container) => read(*container),
            Jsonb::Number(number) => {
                let mut bytes = Vec::with_capacity(32);
                crate::numeric::io::write_binary(number, &mut bytes);
                read(JsonbRef { kind: ENTRY_NUMBER, bytes: &bytes })
            }
        }
    }
}

/// A stack of values, whose topmost ones can be replaced by an array or object that contains them.
#[derive(Clone)]
pub(crate) struct JsonbBuilder {
    data: Vec<u8>,
    /// The kind of each value, and the offset of its data. Offsets fit, because the data is limited to 1 GB.
    entries: Vec<(u32, u32)>,
}

impl JsonbBuilder {
    pub(crate) fn new() -> Self {
        JsonbBuilder { data: Vec::with_capacity(128), entries: Vec::with_capacity(16) }
    }

    /// Returns the number of values on the stack.
    pub(crate) fn height(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.data.capacity() + self.entries.capacity() * size_of::<(u32, u32)>()
    }

    /// Pushes a value or a key.
    ///
    /// # Errors
    /// `54000` if the values are too large. Also fails if the memory limit does not allow it.
    pub(crate) fn push(&mut self, value: JsonbRef<'_>) -> PgResult<()> {
        check_string_length(value.string_bytes().map_or(0, <[u8]>::len))?;
        self.push_entry(value.kind, value.bytes.len()).map(|()| self.data.extend_from_slice(value.bytes))
    }

    /// Pushes a string or a key. Fails like [`JsonbBuilder::push`].
    pub(crate) fn push_string(&mut self, text: &str) -> PgResult<()> {
        self.push(JsonbRef::string(text))
    }

    /// Pushes a finite number. Fails like [`JsonbBuilder::push`].
    pub(crate) fn push_number(&mut self, number: &Numeric) -> PgResult<()> {
        self.push_entry(ENTRY_NUMBER, 8 + 2 * number.digits.len())?;
        crate::numeric::io::write_binary(number, &mut self.data);
        Ok(())
    }

    fn push_entry(&mut self, kind: u32, bytes: usize) -> PgResult<()> {
        crate::limits::check_jsonb_size(self.data.len() + bytes)?;
        reserve_for_growth(&self.data, self.data.capacity(), bytes)?;
        reserve_for_growth(&self.entries, self.entries.capacity(), 1)?;
        self.entries.push((kind, self.data.len() as u32));
        Ok(())
    }

    /// Whether the topmost value is JSON's `null`.
    pub(crate) fn has_null_on_top(&self) -> bool {
        matches!(self.entries.last(), Some((ENTRY_NULL, _)))
    }

    /// Removes the values above a height.
    pub(crate) fn truncate(&mut self, height: usize) {
        if let Some(&(_, start)) = self.entries.get(height) {
            self.data.truncate(start as usize);
            self.entries.truncate(height);
        }
    }

    /// Replaces the values above a height by an array of them. Fails like [`JsonbValue::array`].
    pub(crate) fn close_array(&mut self, height: usize) -> PgResult<()> {
        let bytes = array_bytes(self.values_above(height))?;
        self.replace_by_container(height, &bytes)
    }

    /// Replaces the values above a height, which are keys and values in turn, by an object. Fails like
    /// [`JsonbValue::array`].
    pub(crate) fn close_object(&mut self, height: usize) -> PgResult<()> {
        let bytes = object_bytes(self.members_above(height)?)?;
        self.replace_by_container(height, &bytes)
    }

    /// Returns the only value on the stack.
    pub(crate) fn to_value(&self) -> PgResult<JsonbValue> {
        self.value_at(0).to_value()
    }

    /// Returns an array of all values. Fails like [`JsonbValue::array`].
    pub(crate) fn to_array(&self) -> PgResult<JsonbValue> {
        JsonbValue::from_valid_bytes(&array_bytes(self.values_above(0))?)
    }

    /// Returns an object of all values, which are keys and values in turn. Fails like [`JsonbValue::array`].
    pub(crate) fn to_object(&self) -> PgResult<JsonbValue> {
        JsonbValue::object(self.members_above(0)?)
    }

    fn replace_by_container(&mut self, height: usize, bytes: &[u8]) -> PgResult<()> {
        crate::interrupts::check_interrupts_if_memory_use_is_high()?;
        self.truncate(height);
        self.push(JsonbRef { kind: ENTRY_CONTAINER, bytes })
    }

    fn value_at(&self, at: usize) -> JsonbRef<'_> {
        let (kind, start) = self.entries[at];
        let end = self.entries.get(at + 1).map_or(self.data.len(), |next| next.1 as usize);
        JsonbRef { kind, bytes: &self.data[start as usize..end] }
    }

    fn values_above(&self, height: usize) -> impl ExactSizeIterator<Item = JsonbRef<'_>> + Clone {
        (height..self.height()).map(|at| self.value_at(at))
    }

    fn members_above(&self, height: usize) -> PgResult<Vec<Member<'_>>> {
        check_allocation((self.height() - height) * size_of::<JsonbRef<'_>>())?;
        Ok((height..self.height()).step_by(2).map(|at| (self.value_at(at), self.value_at(at + 1))).collect())
    }
}

fn array_bytes<'a>(items: impl ExactSizeIterator<Item = JsonbRef<'a>> + Clone) -> PgResult<Vec<u8>> {
    container_bytes(ARRAY_FLAG, items.len(), items)
}

fn object_bytes(mut members: Vec<Member<'_>>) -> PgResult<Vec<u8>> {
    members.sort_by(|a, b| key_order(a.0.bytes, b.0.bytes));
    members.dedup_by(|later, first| {
        let is_duplicate = key_order(later.0.bytes, first.0.bytes).is_eq();
        if is_duplicate {
            first.1 = later.1;
        }
        is_duplicate
    });
    let entries = members.iter().map(|member| member.0).chain(members.iter().map(|member| member.1));
    container_bytes(OBJECT_FLAG, members.len(), entries)
}

fn container_bytes<'a>(
    flag: u32,
    count: usize,
    entries: impl Iterator<Item = JsonbRef<'a>> + Clone,
) -> PgResult<Vec<u8>> {
    let size = 4 + entries.clone().map(|entry| 4 + entry.bytes.len()).sum::<usize>();
    check_container_size(flag, size)?;
    check_allocation(size)?;
    // A nested value is copied once for each level around it, which can take long.
    crate::interrupts::check()?;
    let mut out = Vec::with_capacity(size);
    let mut container = ContainerWriter::begin(flag, count, &mut out);
    for entry in entries {
        out.extend_from_slice(entry.bytes);
        container.end_entry(entry.kind, &mut out)?;
    }
    // A value that is nested more deeply than input allows could not be read back.
    let is_readable = JsonbRef { kind: ENTRY_CONTAINER, bytes: &out }.is_within_depth(MAX_DEPTH + 1);
    if is_readable { Ok(out) } else { Err(stack_depth_error()) }
}

/// Appends the data of a parsed value, and returns the kind of its entry.
fn write_node(node: Node<'_>, text: &str, out: &mut Vec<u8>) -> PgResult<u32> {
    match node.kind {
        NodeKind::Null => Ok(ENTRY_NULL),
        NodeKind::Bool(value) => Ok(JsonbRef::bool(value).kind),
        NodeKind::Number => {
            crate::numeric::io::write_binary(&crate::numeric::io::parse(&text[node.span])?, out);
            Ok(ENTRY_NUMBER)
        }
        NodeKind::String(value) => write_string(&value, out),
        NodeKind::Array(items) => {
            let mut container = ContainerWriter::begin(ARRAY_FLAG, items.len(), out);
            for item in items {
                container.end_entry(write_node(item, text, out)?, out)?;
            }
            Ok(ENTRY_CONTAINER)
        }
        NodeKind::Object(mut members) => {
            members.sort_by(|a, b| key_order(a.0.as_bytes(), b.0.as_bytes()));
            let same_keys = || members.chunk_by(|a, b| a.0 == b.0);
            let mut container = ContainerWriter::begin(OBJECT_FLAG, same_keys().count(), out);
            for same in same_keys() {
                container.end_entry(write_string(&same[0].0, out)?, out)?;
            }
            let mut members = members.into_iter().peekable();
            while let Some((key, value)) = members.next() {
                // A value that a later one replaces is converted too, since that may fail.
                let (start, kind) = (out.len(), write_node(value, text, out)?);
                if members.peek().is_some_and(|next| next.0 == key) {
                    out.truncate(start);
                } else {
                    container.end_entry(kind, out)?;
                }
            }
            Ok(ENTRY_CONTAINER)
        }
    }
}

fn write_string(text: &str, out: &mut Vec<u8>) -> PgResult<u32> {
    check_string_length(text.len())?;
    out.extend_from_slice(text.as_bytes());
    Ok(ENTRY_STRING)
}

/// Fills in the entries of an array or object whose data is being appended to a buffer.
struct ContainerWriter {
    flag: u32,
    entries_offset: usize,
    data_offset: usize,
    entry_count: usize,
    data_bytes: usize,
}

impl ContainerWriter {
    fn begin(flag: u32, count: usize, out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(&(flag | count as u32).to_le_bytes());
        let entries_offset = out.len();
        out.resize(entries_offset + count * if flag == OBJECT_FLAG { 8 } else { 4 }, 0);
        ContainerWriter { flag, entries_offset, data_offset: out.len(), entry_count: 0, data_bytes: 0 }
    }

    /// Writes the entry for the data that has been appended since the last call.
    #[inline]
    fn end_entry(&mut self, kind: u32, out: &mut [u8]) -> PgResult<()> {
        check_container_size(self.flag, out.len() - self.entries_offset)?;
        let end = out.len() - self.data_offset;
        let start = std::mem::replace(&mut self.data_bytes, end);
        let has_offset = self.entry_count.is_multiple_of(OFFSET_STRIDE);
        let entry = kind | if has_offset { ENTRY_HAS_OFFSET | end as u32 } else { (end - start) as u32 };
        out[self.entries_offset + 4 * self.entry_count..][..4].copy_from_slice(&entry.to_le_bytes());
        self.entry_count += 1;
        Ok(())
    }
}

#[inline]
fn check_container_size(flag: u32, bytes: usize) -> PgResult<()> {
    if bytes <= MAX_ENTRY_VALUE {
        return Ok(());
    }
    let what = if flag == OBJECT_FLAG { "object" } else { "array" };
    let message =
        format!("total size of jsonb {what} elements exceeds the maximum of {MAX_ENTRY_VALUE} bytes");
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message))
}

#[inline]
fn check_string_length(bytes: usize) -> PgResult<()> {
    if bytes <= MAX_ENTRY_VALUE {
        return Ok(());
    }
    let detail = "Due to an implementation restriction, jsonb strings cannot exceed 268435455 bytes.";
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "string too long to represent as jsonb string")
        .detail(detail))
}
