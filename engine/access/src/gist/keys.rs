//! Multi-column keys. Each column is stored as a length and the bytes from its operator class, or as a NULL marker.
//!
//! A NULL in an inner key means that the column is NULL in the whole subtree. A subtree may contain NULLs even if its
//! inner key is not NULL.

use redoubt_error::PgResult;
use redoubt_functions::{Datum, GistClass, InsertPenalty};

/// The operator classes of an index's columns.
pub type GistColumns = [&'static dyn GistClass];

/// The length value that marks a NULL column.
const NULL_LENGTH_MARKER: u16 = u16::MAX;

/// A search condition on one index column.
#[derive(Clone, Debug)]
pub struct GistCondition {
    /// The zero-based column number.
    pub column: usize,
    /// The test that the column must pass.
    pub test: GistTest,
}

/// A test on an index column.
#[derive(Clone, Debug)]
pub enum GistTest {
    /// Tests `column operator query`.
    Operator {
        /// The operator's strategy number in the operator family.
        strategy: i16,
        /// The query value, encoded by the operator class.
        query: Vec<u8>,
    },
    /// Tests that the column IS NULL.
    IsNull,
    /// Tests that the column IS NOT NULL.
    NotNull,
}

/// Builds a row's key from its column values, replacing the contents of `out`.
///
/// # Errors
/// `XX000` if a value's type does not match its operator class.
pub fn build_gist_key<'v>(
    columns: &GistColumns,
    values: impl Iterator<Item = &'v Datum>,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    out.clear();
    let mut key = Vec::new();
    for (class, value) in columns.iter().zip(values) {
        key.clear();
        match value {
            Datum::Null => push_column(None, out),
            value => {
                class.compress(value, &mut key)?;
                push_column(Some(&key), out);
            }
        }
    }
    Ok(())
}

/// Appends the positions of a key's leading columns on their operator classes' space-filling curves, up to the first
/// class that has none. NULL sorts last.
pub fn write_gist_curve_position(columns: &GistColumns, key: &[u8], out: &mut Vec<u8>) {
    let with_curves = columns.iter().take_while(|class| class.has_space_filling_curve());
    for (class, part) in with_curves.zip(key_columns(key)) {
        out.push(u8::from(part.is_none()));
        part.inspect(|part| class.write_curve_position(part, out));
    }
}

fn push_column(part: Option<&[u8]>, out: &mut Vec<u8>) {
    // Keys are shorter than a page. A longer one from an operator class is rejected by the entry size limit.
    let len =
        part.map_or(NULL_LENGTH_MARKER, |part| u16::try_from(part.len()).unwrap_or(NULL_LENGTH_MARKER - 1));
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(part.unwrap_or(&[]));
}

/// Iterates over the columns of a key. Columns that are missing from a corrupt key count as NULL.
pub(super) fn key_columns(mut key: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (len, rest) = key.split_first_chunk::<2>()?;
        let len = u16::from_le_bytes(*len);
        if len == NULL_LENGTH_MARKER {
            key = rest;
            return Some(None);
        }
        let (part, rest) = rest.split_at_checked(usize::from(len)).unwrap_or((rest, &[]));
        key = rest;
        Some(Some(part))
    })
}

/// Returns the union of two keys, which covers everything that either covers.
pub(super) fn union_of_two_keys(columns: &GistColumns, a: &[u8], b: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(a.len().max(b.len()));
    let mut both = Vec::new();
    for (class, (a, b)) in columns.iter().zip(key_columns(a).zip(key_columns(b))) {
        match (a, b) {
            (Some(a), Some(b)) => {
                both.clear();
                both.extend_from_slice(a);
                class.union_with(&mut both, b);
                push_column(Some(&both), &mut out);
            }
            (one, other) => push_column(one.or(other), &mut out),
        }
    }
    out
}

/// Whether `stored` is a shorter, less precise form of a row's `key`. Older releases wrote such forms. Any search that
/// matches `key` also matches the less precise form.
pub fn is_coarser_gist_key(columns: &GistColumns, stored: &[u8], key: &[u8]) -> bool {
    let widens = |class: &dyn GistClass, stored: Option<&[u8]>, own: Option<&[u8]>| match (stored, own) {
        (Some(stored), Some(own)) if stored.len() < own.len() && own.starts_with(stored) => {
            let mut both = own.to_vec();
            class.union_with(&mut both, stored);
            both == stored
        }
        _ => stored == own,
    };
    let pairs = columns.iter().zip(key_columns(stored)).zip(key_columns(key));
    pairs.filter(|((class, stored), own)| widens(**class, *stored, *own)).count() == columns.len()
}

/// Returns the union of all `keys`.
pub(super) fn union_of_keys<'k>(columns: &GistColumns, keys: impl Iterator<Item = &'k [u8]>) -> Vec<u8> {
    let mut unions: Vec<Option<Vec<u8>>> = vec![None; columns.len()];
    for key in keys {
        for ((class, union), part) in columns.iter().zip(&mut unions).zip(key_columns(key)) {
            match (union, part) {
                (Some(union), Some(part)) => class.union_with(union, part),
                (union, Some(part)) => *union = Some(part.to_vec()),
                (_, None) => {}
            }
        }
    }
    let mut out = Vec::new();
    unions.iter().for_each(|union| push_column(union.as_deref(), &mut out));
    out
}

/// Returns the index of the first subtree key with the lowest penalty for inserting the key `added`. The penalties are
/// compared column by column, in order.
pub(super) fn index_of_lowest_penalty<'k>(
    columns: &GistColumns,
    keys: impl Iterator<Item = &'k [u8]>,
    added: &[u8],
) -> Option<usize> {
    // For each column, the added value and the best key's penalty.
    let mut lowest: Vec<(Option<&[u8]>, InsertPenalty)> =
        key_columns(added).take(columns.len()).map(|part| (part, (0.0, 0.0))).collect();
    let mut best = None;
    for (at, key) in keys.enumerate() {
        let mut is_better = best.is_none();
        for ((class, (added, lowest)), part) in columns.iter().zip(&mut lowest).zip(key_columns(key)) {
            let penalty = match (part, *added) {
                (Some(part), Some(added)) => class.penalty(part, added),
                (None, None) => (0.0, 0.0),
                // Keep NULLs separate from other values.
                _ => (f64::INFINITY, 0.0),
            };
            let order = penalty.0.total_cmp(&lowest.0).then(penalty.1.total_cmp(&lowest.1));
            if !is_better && order.is_gt() {
                break;
            }
            is_better |= order.is_lt();
            *lowest = penalty;
        }
        if is_better {
            best = Some(at);
        }
    }
    best
}

/// Splits keys into two groups by the first column in which they differ. Returns true for each key in the second group.
pub(super) fn pick_split(columns: &GistColumns, keys: &[&[u8]]) -> Vec<bool> {
    for (at, class) in columns.iter().enumerate() {
        let of_column: Vec<Option<&[u8]>> =
            keys.iter().map(|key| key_columns(key).nth(at).flatten()).collect();
        if of_column.windows(2).all(|pair| pair[0] == pair[1]) {
            continue;
        }
        if of_column.iter().any(Option::is_none) {
            return of_column.iter().map(Option::is_none).collect();
        }
        let of_column: Vec<&[u8]> = of_column.into_iter().flatten().collect();
        return class.pick_split(&of_column);
    }
    // All keys are equal.
    (0..keys.len()).map(|at| at >= keys.len() / 2).collect()
}

/// Whether an entry covered by `key` may satisfy all conditions.
pub(super) fn consistent(
    columns: &GistColumns,
    key: &[u8],
    conditions: &[GistCondition],
    is_leaf: bool,
) -> bool {
    conditions.iter().all(|condition| {
        let Some(class) = columns.get(condition.column) else { return true };
        match (&condition.test, key_columns(key).nth(condition.column).flatten()) {
            (GistTest::Operator { strategy, query }, Some(part)) => {
                class.consistent(part, *strategy, query, is_leaf)
            }
            (GistTest::Operator { .. } | GistTest::NotNull, None) => false,
            (GistTest::NotNull, Some(_)) => true,
            (GistTest::IsNull, part) => part.is_none() || !is_leaf,
        }
    })
}

/// Returns the payload that follows the columns in a leaf's key.
pub(super) fn leaf_key_payload<'k>(columns: &GistColumns, key: &'k [u8]) -> &'k [u8] {
    &key[key_columns(key).take(columns.len()).map(|part| 2 + part.map_or(0, <[u8]>::len)).sum()..]
}
