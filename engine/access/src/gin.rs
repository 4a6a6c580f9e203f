//! Inverted indexes (GIN) on the B-tree: an entry for each key of each row. See `gin/README.md`.

mod search;

pub use search::{GinSearch, gin_ranges};

use redoubt_error::PgResult;
use redoubt_functions::{Datum, GinClass};

/// A longer key is cut to this length; the recheck tells those apart that begin alike.
const MAX_KEY_BYTES: usize = 256;
/// Ends a key, in which each zero byte is followed by 0xFF.
const KEY_END: [u8; 2] = [0, 0];

/// Appends the B-tree keys of a row, in order and each once, for [`gin_entries`] to take apart. NULLs have none.
///
/// # Errors
/// Those of the operator classes.
pub fn gin_keys<'v>(
    classes: &[&dyn GinClass],
    values: impl Iterator<Item = &'v Datum>,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    let mut keys = Vec::new();
    for (column, (class, value)) in classes.iter().zip(values).enumerate() {
        if value.is_null() {
            continue;
        }
        class.keys(value, &mut keys)?;
        keys.iter_mut().for_each(|key| key.truncate(MAX_KEY_BYTES));
        keys.sort_unstable();
        keys.dedup();
        for key in keys.drain(..) {
            write_prefix(column, &key, out);
            out.extend(KEY_END);
        }
    }
    Ok(())
}

/// The single keys of what [`gin_keys`] has made.
pub fn gin_entries(mut keys: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = keys.get(1..)?.windows(KEY_END.len()).position(|pair| pair == KEY_END)?;
        keys.split_off(..1 + length + KEY_END.len())
    })
}

/// Appends what the B-tree keys of all keys that begin with `key` begin with.
fn write_prefix(column: usize, key: &[u8], out: &mut Vec<u8>) {
    out.push(u8::try_from(column).expect("an index has at most 32 columns"));
    for &byte in key.iter().take(MAX_KEY_BYTES) {
        out.push(byte);
        if byte == 0 {
            out.push(0xFF);
        }
    }
}
