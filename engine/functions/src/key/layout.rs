//! Finds where one column of a key ends, without decoding its value.

use super::NOT_NULL_MARKER;
use crate::{Oid, types};

/// How the values of a type are delimited in keys.
#[derive(Clone, Copy, Debug)]
pub enum KeyLayout {
    /// A fixed number of bytes.
    Fixed(usize),
    /// Terminated by a zero byte.
    Text,
    /// Terminated by two zero bytes.
    Bytes,
    /// The layout of a `numeric`. It starts with a byte for the sign or special value. For a finite nonzero number, a
    /// weight and the digits follow, terminated by a zero digit.
    Numeric,
}

impl KeyLayout {
    /// Returns the key layout for an operator class's input type, or `None` if no layout is known for it. Text with a
    /// collator is indexed by its sort keys, which use [`KeyLayout::Bytes`].
    pub fn for_type(class_type: Oid, has_collator: bool) -> Option<KeyLayout> {
        Some(match class_type {
            types::BOOL | types::CHAR => KeyLayout::Fixed(1),
            types::INT2 => KeyLayout::Fixed(2),
            types::INT4 | types::DATE | types::OID => KeyLayout::Fixed(4),
            types::INT8 | types::FLOAT4 | types::FLOAT8 => KeyLayout::Fixed(8),
            types::TIME | types::TIMESTAMP | types::TIMESTAMPTZ => KeyLayout::Fixed(8),
            types::TIMETZ | types::ANYENUM => KeyLayout::Fixed(12),
            types::UUID | types::INTERVAL => KeyLayout::Fixed(16),
            types::TEXT | types::BPCHAR | types::NAME if !has_collator => KeyLayout::Text,
            types::TEXT | types::BPCHAR | types::NAME | types::BYTEA => KeyLayout::Bytes,
            types::NUMERIC => KeyLayout::Numeric,
            _ => return None,
        })
    }

    /// Returns the length of the first column of `key`, or `None` if the key is truncated.
    pub fn first_column_len(self, descending: bool, key: &[u8]) -> Option<usize> {
        let (&NOT_NULL_MARKER, value) = key.split_first()? else { return Some(1) };
        let zero = if descending { 0xff } else { 0 };
        let len = match self {
            KeyLayout::Fixed(len) => len,
            KeyLayout::Text => memchr::memchr(zero, value)? + 1,
            KeyLayout::Bytes => value.windows(2).position(|pair| pair == [zero; 2])? + 2,
            KeyLayout::Numeric => match value.first()? ^ zero {
                class @ (2 | 4) => {
                    let end = [if class == 2 { !zero } else { zero }; 2];
                    7 + 2 * value.get(5..)?.chunks(2).position(|digit| digit == end)?
                }
                _ => 1,
            },
        };
        (len <= value.len()).then_some(1 + len)
    }
}
