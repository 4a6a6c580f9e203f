//! Inverted indexes (GIN), stored in a B-tree with one entry for each key of each row. See `gin/README.md`.

mod search;

pub use search::{GinSearch, visit_gin_key_ranges};

use redoubt_error::PgResult;
use redoubt_functions::{Datum, GinClass};

/// The maximum length of a stored GIN key. Longer keys are truncated, and rechecking the row distinguishes keys with
/// the same prefix.
const MAX_KEY_BYTES: usize = 256;
/// The terminator of an encoded key. Within the key, each zero byte is escaped by a following 0xFF.
const KEY_TERMINATOR: [u8; 2] = [0, 0];

/// Appends the B-tree keys of a row to `out`, sorted and without duplicates. [`split_gin_keys`] splits them again.
/// NULLs have no keys.
///
/// # Errors
/// Returns any error from an operator class.
pub fn encode_gin_keys<'v>(
    classes: &[&dyn GinClass],
    values: impl Iterator<Item = &'v Datum>,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    let mut keys = Vec::new();
    for (column, (class, value)) in classes.iter().zip(values).enumerate() {
        if value.is_null() {
            continue;
        }
        class.extract_keys(value, &mut keys)?;
        keys.iter_mut().for_each(|key| key.truncate(MAX_KEY_BYTES));
        keys.sort_unstable();
        keys.dedup();
        for key in keys.drain(..) {
            write_prefix(column, &key, out);
            out.extend(KEY_TERMINATOR);
        }
    }
    Ok(())
}

/// Splits the output of [`encode_gin_keys`] into individual keys.
pub fn split_gin_keys(mut keys: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = keys.get(1..)?.windows(KEY_TERMINATOR.len()).position(|pair| pair == KEY_TERMINATOR)?;
        keys.split_off(..1 + length + KEY_TERMINATOR.len())
    })
}

/// Appends the B-tree key prefix that is shared by all GIN keys of `column` that start with `key`.
fn write_prefix(column: usize, key: &[u8], out: &mut Vec<u8>) {
    out.push(u8::try_from(column).expect("an index has at most 32 columns"));
    for &byte in key.iter().take(MAX_KEY_BYTES) {
        out.push(byte);
        if byte == 0 {
            out.push(0xFF);
        }
    }
}
