//! The order, index keys and hashes of `jsonb`.

use super::*;
use crate::collation::Collator;
use crate::hash::{HashWidth, hash_bytes, hash_numeric, hash_u32};
use std::cmp::Ordering;

impl JsonbRef<'_> {
    /// Returns the rank of the value's kind in the sort order.
    fn type_sort_rank(self) -> u8 {
        match self.kind {
            ENTRY_STRING => 1,
            ENTRY_NUMBER => 2,
            ENTRY_FALSE | ENTRY_TRUE => 3,
            ENTRY_CONTAINER => 4 + u8::from(self.is_object()),
            _ => 0,
        }
    }

    /// Compares top-level values as PostgreSQL does, with strings and keys in a collator's order. A top-level scalar
    /// counts as a one-element array, and sorts before real one-element arrays. Shorter arrays sort first, so the empty
    /// array sorts before every scalar.
    pub(crate) fn compare(self, other: JsonbRef<'_>, collator: Option<&Collator>) -> Ordering {
        if (self.kind, self.bytes) == (other.kind, other.bytes) {
            return Ordering::Equal;
        }
        let is_empty_array = |value: JsonbRef<'_>| value.is_array() && value.child_count() == 0;
        is_empty_array(other).cmp(&is_empty_array(self)).then_with(|| self.compare_nested(other, collator))
    }

    fn compare_nested(self, other: JsonbRef<'_>, collator: Option<&Collator>) -> Ordering {
        let order = self.type_sort_rank().cmp(&other.type_sort_rank());
        order.then(self.child_count().cmp(&other.child_count())).then_with(|| match (self.kind, collator) {
            (ENTRY_FALSE | ENTRY_TRUE, _) => self.kind.cmp(&other.kind),
            // Comparing the bytes of containers would read them again at every level.
            _ if self.is_scalar() && self.bytes == other.bytes => Ordering::Equal,
            (ENTRY_STRING, None) => self.bytes.cmp(other.bytes),
            (ENTRY_STRING, Some(collator)) => {
                collator.compare(self.as_str().unwrap_or_default(), other.as_str().unwrap_or_default())
            }
            (ENTRY_NUMBER, _) => self.number().cmp(&other.number()),
            _ if self.is_object() => first_difference(self.members().zip(other.members()).map(|(a, b)| {
                a.0.compare_nested(b.0, collator).then_with(|| a.1.compare_nested(b.1, collator))
            })),
            _ => first_difference(
                self.children().zip(other.children()).map(|(a, b)| a.compare_nested(b, collator)),
            ),
        })
    }

    /// Whether both values are scalars, and equal. Equal numbers differ at most in their scale.
    #[inline]
    pub(super) fn is_same_scalar(self, other: JsonbRef<'_>) -> bool {
        match (self.numeric_fields(), other.numeric_fields()) {
            (Some(a), Some(b)) => {
                crate::compare::eq_bytes(a.3, b.3) && (a.3.is_empty() || (a.0, a.1) == (b.0, b.1))
            }
            _ => {
                self.kind == other.kind
                    && self.is_scalar()
                    && crate::compare::eq_bytes(self.bytes, other.bytes)
            }
        }
    }

    /// Appends a memory-comparable key that sorts like [`JsonbRef::compare`].
    pub(crate) fn encode_key(self, collator: Option<&Collator>, out: &mut Vec<u8>) {
        if self.is_scalar() {
            // An array of one element, marked as smaller than a real one.
            out.push(4);
            out.extend_from_slice(&1_u32.to_be_bytes());
            out.push(0);
        }
        self.encode_nested_key(collator, out);
    }

    fn encode_nested_key(self, collator: Option<&Collator>, out: &mut Vec<u8>) {
        let string = |text: JsonbRef<'_>, out: &mut Vec<u8>| match collator {
            Some(collator) => {
                crate::key::encode_bytes(&collator.sort_key(text.as_str().unwrap_or_default()), out)
            }
            None => {
                out.extend_from_slice(text.bytes);
                out.push(0);
            }
        };
        out.push(self.type_sort_rank());
        match self.kind {
            ENTRY_FALSE | ENTRY_TRUE => out.push(u8::from(self.kind == ENTRY_TRUE)),
            ENTRY_NUMBER => self.number().encode_key(out),
            ENTRY_STRING => string(self, out),
            ENTRY_CONTAINER if self.is_object() => {
                out.extend_from_slice(&(self.child_count() as u32).to_be_bytes());
                for (key, value) in self.members() {
                    string(key, out);
                    value.encode_nested_key(collator, out);
                }
            }
            ENTRY_CONTAINER => {
                out.extend_from_slice(&(self.child_count() as u32).to_be_bytes());
                out.push(1);
                self.children().for_each(|item| item.encode_nested_key(collator, out));
            }
            _ => {}
        }
    }

    /// PostgreSQL's hash, `jsonb_hash` and `jsonb_hash_extended`.
    pub(crate) fn hash(self, width: HashWidth) -> u64 {
        if self.is_scalar() || self.child_count() > 0 {
            self.hash_with_initial_state(0, width)
        } else {
            width.seed()
        }
    }

    /// Computes the older `jsonb` hash that Redoubt used up to storage format 4. Tables that were hash-partitioned
    /// under those formats still use it.
    pub(crate) fn legacy_hash(self, width: HashWidth) -> u64 {
        self.hash_with_initial_state(width.seed(), width)
    }

    fn hash_with_initial_state(self, mut state: u64, width: HashWidth) -> u64 {
        if self.is_scalar() {
            hash_container_start(&mut state, ARRAY_FLAG, width);
        }
        self.update_hash(&mut state, width);
        if matches!(width, HashWidth::Bits32) { u64::from(state as u32) } else { state }
    }

    fn update_hash(self, state: &mut u64, width: HashWidth) {
        let seed = width.seed();
        let scalar = match self.kind {
            ENTRY_CONTAINER if self.is_object() => {
                hash_container_start(state, OBJECT_FLAG, width);
                return self
                    .members()
                    .flat_map(<[_; 2]>::from)
                    .for_each(|part| part.update_hash(state, width));
            }
            ENTRY_CONTAINER => {
                hash_container_start(state, ARRAY_FLAG, width);
                return self.children().for_each(|item| item.update_hash(state, width));
            }
            ENTRY_FALSE | ENTRY_TRUE if seed != 0 => hash_u32(u32::from(self.kind == ENTRY_TRUE), width),
            ENTRY_TRUE => 2,
            ENTRY_FALSE => 4,
            ENTRY_NUMBER => hash_numeric(&self.number(), width),
            ENTRY_STRING => hash_bytes(self.bytes, width),
            _ => seed.wrapping_add(1),
        };
        hash_combine_scalar(state, scalar, width);
    }
}

fn first_difference(mut orders: impl Iterator<Item = Ordering>) -> Ordering {
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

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

    #[test]
    fn order_and_keys_agree() {
        let values = Vec::from_iter(SORTED_VALUES.iter().map(|text| JsonbValue::from_text(text).unwrap()));
        let key = |value: &JsonbValue| {
            let mut key = Vec::new();
            value.root().encode_key(None, &mut key);
            key
        };
        for (at, a) in values.iter().enumerate() {
            assert_eq!(a.root().view().to_text(), SORTED_VALUES[at]);
            for (other, b) in values.iter().enumerate() {
                assert_eq!(a.root().compare(b.root(), None), at.cmp(&other), "{a:?} {b:?}");
                assert_eq!(key(a).cmp(&key(b)), at.cmp(&other), "keys of {a:?} {b:?}");
            }
        }
    }
}
