//! `jsonb` values: order, hash, index key and stored form.

pub(crate) mod assign;
pub(crate) mod ops;
pub(crate) mod set;
mod stored;

pub use stored::JsonbValue;

use crate::Datum;
use crate::collation::Collator;
use crate::hash::{HashWidth, hash_bytes, hash_numeric, hash_u32};
use crate::json::parse::{EscapeMode, MAX_DEPTH, Node, NodeKind, parse, stack_depth_error};
use crate::numeric::Numeric;
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

/// A `jsonb` value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Jsonb {
    /// The JSON value `null`.
    Null,
    /// The JSON value `true` or `false`.
    Bool(bool),
    /// A finite number; it keeps its trailing zeros.
    Number(Numeric),
    /// A string.
    String(Box<str>),
    /// An array.
    Array(Vec<Jsonb>),
    /// An object. Members are sorted by key length and then by key bytes, and keys are unique.
    Object(Vec<(Box<str>, Jsonb)>),
}

/// The maximum length or offset of an element in the stored form, and therefore of a string (PostgreSQL's
/// `JENTRY_OFFLENMASK`).
const MAX_ELEMENT_BYTES: usize = 0x0FFF_FFFF;
/// The maximum number of elements or members (PostgreSQL's `JB_CMASK`).
const MAX_CONTAINER_ITEMS: usize = 0x0FFF_FFFF;

/// Compares two object keys in their stored order: by length, then by bytes.
pub(crate) fn key_order(a: &str, b: &str) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.as_bytes().cmp(b.as_bytes()))
}

fn limit_error(message: &str) -> PgError {
    PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message)
}

impl Jsonb {
    /// Parses JSON text.
    ///
    /// # Errors
    /// `22P02` and `22P05` for malformed text, `54000` for a value that is too large.
    pub(crate) fn from_text(text: &str) -> PgResult<Self> {
        Self::from_node(parse(text, EscapeMode::Decode)?, text)
    }

    /// Converts a parse tree to a `jsonb` value.
    pub(crate) fn from_node(node: Node, text: &str) -> PgResult<Self> {
        Ok(match node.kind {
            NodeKind::Null => Jsonb::Null,
            NodeKind::Bool(value) => Jsonb::Bool(value),
            NodeKind::Number => Jsonb::Number(crate::numeric::io::parse(&text[node.span])?),
            NodeKind::String(value) => Jsonb::string(value)?,
            NodeKind::Array(items) => {
                let items: PgResult<Vec<_>> =
                    items.into_iter().map(|item| Self::from_node(item, text)).collect();
                Self::array(items?)?
            }
            NodeKind::Object(members) => {
                let mut converted = Vec::with_capacity(members.len());
                for (key, value) in members {
                    check_string_length(&key)?;
                    converted.push((key.into_boxed_str(), Self::from_node(value, text)?));
                }
                Self::object(converted)?
            }
        })
    }

    /// Builds a `jsonb` string.
    ///
    /// # Errors
    /// `54000` when it is too long.
    pub(crate) fn string(value: impl Into<Box<str>>) -> PgResult<Self> {
        let value = value.into();
        check_string_length(&value)?;
        Ok(Jsonb::String(value))
    }

    /// Builds a `jsonb` array.
    ///
    /// # Errors
    /// `54000` for too many elements.
    pub(crate) fn array(items: Vec<Jsonb>) -> PgResult<Self> {
        if items.len() > MAX_CONTAINER_ITEMS {
            let message =
                format!("number of jsonb array elements exceeds the maximum allowed ({MAX_CONTAINER_ITEMS})");
            return Err(limit_error(&message));
        }
        Ok(Jsonb::Array(items))
    }

    /// Builds an object from members in any order. If keys are duplicated, the last one wins.
    ///
    /// # Errors
    /// `54000` for too many members.
    pub(crate) fn object(mut members: Vec<(Box<str>, Jsonb)>) -> PgResult<Self> {
        if members.len() > MAX_CONTAINER_ITEMS {
            let message =
                format!("number of jsonb object pairs exceeds the maximum allowed ({MAX_CONTAINER_ITEMS})");
            return Err(limit_error(&message));
        }
        // The sort is stable, so after reversing the list, the first of several equal keys is the one that was given
        // last.
        members.reverse();
        members.sort_by(|a, b| key_order(&a.0, &b.0));
        members.dedup_by(|later, first| later.0 == first.0);
        Ok(Jsonb::Object(members))
    }

    /// Wraps this value in a datum.
    pub fn into_datum(self) -> Datum {
        Datum::Jsonb(JsonbValue::from(self).into())
    }

    /// Returns the approximate memory used, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        /// The allocator's overhead per allocation.
        const ALLOCATION_OVERHEAD: usize = 16;
        size_of::<Jsonb>()
            + match self {
                Jsonb::String(text) => ALLOCATION_OVERHEAD + text.len(),
                Jsonb::Array(items) => items.iter().map(Jsonb::memory_bytes).sum(),
                Jsonb::Object(members) => members
                    .iter()
                    .map(|(key, value)| 2 * ALLOCATION_OVERHEAD + key.len() + value.memory_bytes())
                    .sum(),
                Jsonb::Null | Jsonb::Bool(_) | Jsonb::Number(_) => 0,
            }
    }

    /// Rejects a value that is nested too deeply or is too large.
    pub(crate) fn check_limits(&self) -> PgResult<()> {
        check_depth(self)?;
        crate::limits::check_jsonb_size(self.memory_bytes())
    }

    /// Whether the value is neither an array nor an object.
    pub(crate) fn is_scalar(&self) -> bool {
        !matches!(self, Jsonb::Array(_) | Jsonb::Object(_))
    }

    /// The member of an object with this key.
    pub(crate) fn member(&self, key: &str) -> Option<&Jsonb> {
        let Jsonb::Object(members) = self else { return None };
        let at = members.binary_search_by(|(name, _)| key_order(name, key)).ok()?;
        Some(&members[at].1)
    }

    /// The element of an array at an index from 0, or from the end when negative.
    pub(crate) fn element(&self, index: i64) -> Option<&Jsonb> {
        let Jsonb::Array(items) = self else { return None };
        let at = if index < 0 { index + items.len() as i64 } else { index };
        items.get(usize::try_from(at).ok()?)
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
    pub(crate) fn as_text(&self) -> Option<String> {
        match self {
            Jsonb::Null => None,
            Jsonb::String(value) => Some(value.to_string()),
            other => Some(other.to_text()),
        }
    }

    /// The text form on one line.
    pub(crate) fn to_text(&self) -> String {
        let mut out = Vec::new();
        crate::json::text::write_jsonb(self, &mut out);
        String::from_utf8(out).expect("JSON is made of text")
    }

    /// Returns the rank of the value's kind in the sort order.
    fn type_sort_rank(&self) -> u8 {
        match self {
            Jsonb::Null => 0,
            Jsonb::String(_) => 1,
            Jsonb::Number(_) => 2,
            Jsonb::Bool(_) => 3,
            Jsonb::Array(_) => 4,
            Jsonb::Object(_) => 5,
        }
    }

    /// Compares top-level values as PostgreSQL does. A top-level scalar counts as a one-element array, and sorts before
    /// real one-element arrays. Shorter arrays sort first, so the empty array sorts before every scalar.
    pub fn compare(&self, other: &Self) -> Ordering {
        self.compare_collated(other, None)
    }

    /// As [`Jsonb::compare`], with strings and keys in a collator's order.
    pub(crate) fn compare_collated(&self, other: &Self, collator: Option<&Collator>) -> Ordering {
        match (self, other) {
            (Jsonb::Array(items), scalar) if scalar.is_scalar() => {
                if items.is_empty() {
                    Ordering::Less
                } else {
                    Ordering::Greater
                }
            }
            (scalar, Jsonb::Array(items)) if scalar.is_scalar() => {
                if items.is_empty() {
                    Ordering::Greater
                } else {
                    Ordering::Less
                }
            }
            _ => self.compare_nested(other, collator),
        }
    }

    fn compare_nested(&self, other: &Self, collator: Option<&Collator>) -> Ordering {
        let strings = |a: &str, b: &str| collator.map_or_else(|| a.cmp(b), |collator| collator.compare(a, b));
        match (self, other) {
            (Jsonb::Bool(a), Jsonb::Bool(b)) => a.cmp(b),
            (Jsonb::Number(a), Jsonb::Number(b)) => a.cmp(b),
            (Jsonb::String(a), Jsonb::String(b)) => strings(a, b),
            (Jsonb::Array(a), Jsonb::Array(b)) => a.len().cmp(&b.len()).then_with(|| {
                let orders = a.iter().zip(b).map(|(a, b)| a.compare_nested(b, collator));
                orders.into_iter().find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
            }),
            (Jsonb::Object(a), Jsonb::Object(b)) => a.len().cmp(&b.len()).then_with(|| {
                let orders = a
                    .iter()
                    .zip(b)
                    .map(|(a, b)| strings(&a.0, &b.0).then_with(|| a.1.compare_nested(&b.1, collator)));
                orders.into_iter().find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
            }),
            _ => self.type_sort_rank().cmp(&other.type_sort_rank()),
        }
    }

    /// Appends a memory-comparable key that sorts like [`Jsonb::compare_collated`].
    pub(crate) fn encode_key(&self, collator: Option<&Collator>, out: &mut Vec<u8>) {
        if self.is_scalar() {
            // An array of one element, marked as smaller than a real one.
            out.push(4);
            out.extend_from_slice(&1_u32.to_be_bytes());
            out.push(0);
        }
        self.encode_nested_key(collator, out);
    }

    fn encode_nested_key(&self, collator: Option<&Collator>, out: &mut Vec<u8>) {
        let string = |text: &str, out: &mut Vec<u8>| match collator {
            Some(collator) => crate::key::encode_bytes(&collator.sort_key(text), out),
            None => {
                out.extend_from_slice(text.as_bytes());
                out.push(0);
            }
        };
        out.push(self.type_sort_rank());
        match self {
            Jsonb::Null => {}
            Jsonb::Bool(value) => out.push(u8::from(*value)),
            Jsonb::Number(value) => value.encode_key(out),
            Jsonb::String(value) => string(value, out),
            Jsonb::Array(items) => {
                out.extend_from_slice(&(items.len() as u32).to_be_bytes());
                out.push(1);
                items.iter().for_each(|item| item.encode_nested_key(collator, out));
            }
            Jsonb::Object(members) => {
                out.extend_from_slice(&(members.len() as u32).to_be_bytes());
                for (key, value) in members {
                    string(key, out);
                    value.encode_nested_key(collator, out);
                }
            }
        }
    }

    /// PostgreSQL's hash, `jsonb_hash` and `jsonb_hash_extended`.
    pub(crate) fn hash(&self, width: HashWidth) -> u64 {
        match self {
            Jsonb::Array(items) if items.is_empty() => width.seed(),
            Jsonb::Object(members) if members.is_empty() => width.seed(),
            _ => self.hash_with_initial_state(0, width),
        }
    }

    /// Computes the older `jsonb` hash that Redoubt used up to storage format 4. Tables that were hash-partitioned
    /// under those formats still use it.
    pub(crate) fn legacy_hash(&self, width: HashWidth) -> u64 {
        self.hash_with_initial_state(width.seed(), width)
    }

    fn hash_with_initial_state(&self, mut state: u64, width: HashWidth) -> u64 {
        if self.is_scalar() {
            hash_container_start(&mut state, ARRAY_FLAG, width);
        }
        self.update_hash(&mut state, width);
        if matches!(width, HashWidth::Bits32) { u64::from(state as u32) } else { state }
    }

    fn update_hash(&self, state: &mut u64, width: HashWidth) {
        let seed = width.seed();
        let scalar = match self {
            Jsonb::Array(items) => {
                hash_container_start(state, ARRAY_FLAG, width);
                items.iter().for_each(|item| item.update_hash(state, width));
                return;
            }
            Jsonb::Object(members) => {
                hash_container_start(state, OBJECT_FLAG, width);
                for (key, value) in members {
                    hash_combine_scalar(state, hash_bytes(key.as_bytes(), width), width);
                    value.update_hash(state, width);
                }
                return;
            }
            Jsonb::Null => seed.wrapping_add(1),
            Jsonb::Bool(value) if seed != 0 => hash_u32(u32::from(*value), width),
            Jsonb::Bool(value) => {
                if *value {
                    2
                } else {
                    4
                }
            }
            Jsonb::Number(value) => hash_numeric(value, width),
            Jsonb::String(value) => hash_bytes(value.as_bytes(), width),
        };
        hash_combine_scalar(state, scalar, width);
    }
}

fn check_string_length(value: &str) -> PgResult<()> {
    if value.len() <= MAX_ELEMENT_BYTES {
        return Ok(());
    }
    let detail = "Due to an implementation restriction, jsonb strings cannot exceed 268435455 bytes.";
    Err(limit_error("string too long to represent as jsonb string").detail(detail))
}

const ARRAY_FLAG: u32 = 0x4000_0000;
const OBJECT_FLAG: u32 = 0x2000_0000;
const SCALAR_FLAG: u32 = 0x1000_0000;

/// Mixes the start of a container into a hash.
fn hash_container_start(state: &mut u64, flag: u32, width: HashWidth) {
    let high = if matches!(width, HashWidth::Bits32) { 0 } else { u64::from(flag) << 32 };
    *state ^= high | u64::from(flag);
}

/// Mixes a scalar's hash into the running hash `state`, after rotating each 32-bit half of `state` left by one bit.
fn hash_combine_scalar(state: &mut u64, hash: u64, width: HashWidth) {
    let low = u64::from((*state as u32).rotate_left(1));
    let high = u64::from(((*state >> 32) as u32).rotate_left(1)) << 32;
    *state = if matches!(width, HashWidth::Bits32) { low ^ hash } else { (high | low) ^ hash };
}

const ENTRY_STRING: u32 = 0x0000_0000;
const ENTRY_NUMBER: u32 = 0x1000_0000;
const ENTRY_FALSE: u32 = 0x2000_0000;
const ENTRY_TRUE: u32 = 0x3000_0000;
const ENTRY_NULL: u32 = 0x4000_0000;
const ENTRY_CONTAINER: u32 = 0x5000_0000;
const ENTRY_KIND_MASK: u32 = 0x7000_0000;
const ENTRY_HAS_OFFSET: u32 = 0x8000_0000;
const COUNT_MASK: u32 = 0x0FFF_FFFF;
/// In a stored `jsonb` array or object, one entry in this many holds an offset. All other entries hold a length.
const OFFSET_STRIDE: usize = 32;

impl Jsonb {
    /// Serializes the value to its stored form, PostgreSQL's `JsonbContainer` (`src/include/utils/jsonb.h`): a header
    /// with flags and a count, a four-byte entry for each key and value, and then their data. An object has all keys
    /// before all values. The format is little-endian and unaligned, and numbers are in their binary form.
    ///
    /// # Errors
    /// `54000` for a container beyond 256 MB, `54001` for values nested more deeply than input may be.
    pub fn to_bytes(&self) -> PgResult<Vec<u8>> {
        check_depth(self)?;
        let mut out = Vec::with_capacity(128);
        match self {
            Jsonb::Array(_) | Jsonb::Object(_) => write_container(self, &mut out)?,
            scalar => write_container_items(
                ARRAY_FLAG | SCALAR_FLAG,
                1,
                &[ContainerItem::Value(scalar)],
                "array elements",
                &mut out,
            )?,
        }
        Ok(out)
    }
}

/// A key or value of a container that is being serialized.
enum ContainerItem<'a> {
    Key(&'a str),
    Value(&'a Jsonb),
}

fn write_container(value: &Jsonb, out: &mut Vec<u8>) -> PgResult<()> {
    match value {
        Jsonb::Array(items) => {
            let parts: Vec<_> = items.iter().map(ContainerItem::Value).collect();
            write_container_items(ARRAY_FLAG, items.len(), &parts, "array elements", out)
        }
        Jsonb::Object(members) => {
            let keys = members.iter().map(|(key, _)| ContainerItem::Key(key));
            let parts: Vec<_> =
                keys.chain(members.iter().map(|(_, value)| ContainerItem::Value(value))).collect();
            write_container_items(OBJECT_FLAG, members.len(), &parts, "object elements", out)
        }
        _ => unreachable!("a scalar is no container"),
    }
}

fn write_container_items(
    flags: u32,
    count: usize,
    parts: &[ContainerItem<'_>],
    what: &str,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    out.extend_from_slice(&(flags | count as u32).to_le_bytes());
    let entries = out.len();
    out.resize(entries + 4 * parts.len(), 0);
    let data = out.len();
    for (at, part) in parts.iter().enumerate() {
        let start = out.len();
        let kind = write_container_item(part, out)?;
        let end = out.len() - data;
        if end > MAX_ELEMENT_BYTES {
            let message =
                format!("total size of jsonb {what} exceeds the maximum of {MAX_ELEMENT_BYTES} bytes");
            return Err(limit_error(&message));
        }
        let entry = if at % OFFSET_STRIDE == 0 {
            kind | ENTRY_HAS_OFFSET | end as u32
        } else {
            kind | (out.len() - start) as u32
        };
        out[entries + 4 * at..entries + 4 * at + 4].copy_from_slice(&entry.to_le_bytes());
    }
    Ok(())
}

fn write_container_item(part: &ContainerItem<'_>, out: &mut Vec<u8>) -> PgResult<u32> {
    let value = match part {
        ContainerItem::Key(key) => {
            out.extend_from_slice(key.as_bytes());
            return Ok(ENTRY_STRING);
        }
        ContainerItem::Value(value) => value,
    };
    Ok(match value {
        Jsonb::Null => ENTRY_NULL,
        Jsonb::Bool(false) => ENTRY_FALSE,
        Jsonb::Bool(true) => ENTRY_TRUE,
        Jsonb::Number(number) => {
            crate::numeric::io::write_binary(number, out);
            ENTRY_NUMBER
        }
        Jsonb::String(text) => {
            out.extend_from_slice(text.as_bytes());
            ENTRY_STRING
        }
        container => {
            write_container(container, out)?;
            ENTRY_CONTAINER
        }
    })
}

/// Rejects values that are nested more deeply than input allows, because they could not be read back.
fn check_depth(value: &Jsonb) -> PgResult<()> {
    fn is_within_depth(value: &Jsonb, left: usize) -> bool {
        match value {
            Jsonb::Array(items) => left > 0 && items.iter().all(|item| is_within_depth(item, left - 1)),
            Jsonb::Object(members) => {
                left > 0 && members.iter().all(|(_, item)| is_within_depth(item, left - 1))
            }
            _ => true,
        }
    }
    if is_within_depth(value, MAX_DEPTH + 1) { Ok(()) } else { Err(stack_depth_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test values as JSON text, in ascending `jsonb` order.
    const SORTED_VALUES: &[&str] = &[
        "[]",
        "null",
        "\"\"",
        "\"a\"",
        "\"ab\"",
        "\"b\"",
        "-1.50",
        "0",
        "10",
        "false",
        "true",
        "[null]",
        "[1]",
        "[true]",
        "[[]]",
        "[{}]",
        "[1, 2]",
        "[1, 3]",
        "{}",
        "{\"a\": 1}",
        "{\"a\": 2}",
        "{\"aa\": 0}",
        "{\"b\": 0}",
        "{\"a\": 1, \"b\": 2}",
    ];

    fn parse_jsonb(text: &str) -> Jsonb {
        Jsonb::from_text(text).unwrap()
    }

    #[test]
    fn order_and_keys_agree() {
        let key = |text: &str| {
            let mut key = Vec::new();
            parse_jsonb(text).encode_key(None, &mut key);
            key
        };
        for (at, a) in SORTED_VALUES.iter().enumerate() {
            for (other, b) in SORTED_VALUES.iter().enumerate() {
                assert_eq!(parse_jsonb(a).compare(&parse_jsonb(b)), at.cmp(&other), "{a} {b}");
                assert_eq!(key(a).cmp(&key(b)), at.cmp(&other), "keys of {a} {b}");
            }
        }
    }

    #[test]
    fn stored_form_round_trips() {
        let wide = format!("[{}]", (0..100).map(|at| at.to_string()).collect::<Vec<_>>().join(", "));
        for text in
            SORTED_VALUES.iter().copied().chain([wide.as_str(), "[1.00, [{\"x\": [\"ä\", null]}], false]"])
        {
            let stored = parse_jsonb(text).to_bytes().unwrap();
            assert_eq!(JsonbValue::from_bytes(&stored).unwrap().to_text(), text);
            for end in 0..stored.len() {
                let _ = JsonbValue::from_bytes(&stored[..end]);
            }
            for at in 0..stored.len() {
                let mut bent = stored.clone();
                bent[at] ^= 0x55;
                // Any result is acceptable, as long as it does not panic.
                let _ = JsonbValue::from_bytes(&bent)
                    .map(|value| (value.at_path(&["a"]).is_some(), value.to_text()));
            }
        }
    }

    #[test]
    fn last_duplicate_key_wins() {
        assert_eq!(
            parse_jsonb("{\"bb\": 1, \"a\": 1, \"a\": 2, \"bb\": 3}").to_text(),
            "{\"a\": 2, \"bb\": 3}"
        );
    }
}
