//! Toasts an oversized row: its values are compressed and then moved to the overflow fork, largest first.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use redoubt_error::PgResult;
use redoubt_txn::Txn;

use crate::compression;
use crate::heap::overflow::{
    StoredToastPointer, TOAST_POINTER_BYTES, is_toasted, stored_column_values, toast_pointers_by_column,
};
use crate::heap::{Heap, MAX_TUPLE_BYTES};
use crate::tuple::{HEADER_BYTES, TupleRef, mask, set_external_flag};
use crate::value::compressed;

/// The row length above which values are compressed or moved out of line. Four rows of this length fit on a page, as in
/// PostgreSQL.
pub(super) const TOAST_THRESHOLD_BYTES: usize = 2032;
/// The target row size for catalogs and other tables without [`ToastOptions`]. Catalog rows may be overwritten in
/// place, so they are toasted only at a larger size than other rows.
const CATALOG_TOAST_TARGET_BYTES: usize = 4000;
/// The minimum size of a value that is compressed or moved out of line, since that saves little on a smaller one.
/// Smaller values are moved only if the row would otherwise not fit on a page.
const MIN_TOASTABLE_BYTES: usize = 64;
/// The largest uncompressed size of a value that may stay inline. A larger value is moved out of line however well it
/// compresses, so that scans and updates need not read it.
const MAX_INLINE_UNCOMPRESSED_BYTES: usize = 4000;

/// A table's settings for storing large values.
#[derive(Clone, Debug)]
pub struct ToastOptions {
    /// `attstorage` and `attcompression` of each column.
    pub storage_and_compression: Arc<[(char, char)]>,
    /// The compression method for columns that do not specify one.
    pub default_compression: char,
    /// `toast_tuple_target`: the size to which an oversized row is reduced.
    pub target_bytes: Option<usize>,
}

impl ToastOptions {
    /// Returns a column's TOAST strategy: whether its values should stay inline as long as the row fits on a page, and
    /// their compression method, if any.
    fn column_strategy(&self, column: usize) -> (bool, Option<char>) {
        let (storage, method) = self.storage_and_compression.get(column).copied().unwrap_or(('x', '\0'));
        let method = if method == '\0' { self.default_compression } else { method };
        (matches!(storage, 'p' | 'm'), matches!(storage, 'x' | 'm').then_some(method))
    }
}

/// The result of toasting a row. If the row is then stored, the caller deletes `unreferenced_values`; if not, it
/// deletes `created_values`.
#[derive(Default)]
pub(super) struct ToastResult {
    /// The row with TOAST pointers and compressed values, or `None` if it is stored unchanged.
    pub(super) toasted_row: Option<Vec<u8>>,
    /// The out-of-line values that were stored for the row.
    pub(super) created_values: Vec<StoredToastPointer>,
    /// The out-of-line values of the replaced version that the new row does not point to.
    pub(super) unreferenced_values: Vec<StoredToastPointer>,
}

impl Heap {
    /// Toasts `toasted_row` if necessary. `old` is the version that `toasted_row` replaces. Its stored values are
    /// reused for the columns that are unchanged.
    #[inline]
    pub(super) fn toast_row(
        &self,
        txn: &Txn,
        row: &[u8],
        old: Option<&[u8]>,
        options: Option<&ToastOptions>,
    ) -> PgResult<ToastResult> {
        let is_plain = old.is_none()
            && row.len() <= TOAST_THRESHOLD_BYTES
            && TupleRef::new(row).is_some_and(|row| !row.has_flag(mask::HAS_EXTERNAL));
        if is_plain || self.is_overflow_fork {
            return Ok(ToastResult::default());
        }
        self.toast_row_slow(txn, row, old, options)
    }

    #[inline(never)]
    fn toast_row_slow(
        &self,
        txn: &Txn,
        row: &[u8],
        old: Option<&[u8]>,
        options: Option<&ToastOptions>,
    ) -> PgResult<ToastResult> {
        let old_references = old.map(toast_pointers_by_column).transpose()?.unwrap_or_default();
        let is_passed_on =
            toast_pointers_by_column(row)?.iter().all(|passed| old_references.contains(passed));
        assert!(is_passed_on, "a new row has only references of the version that it replaces");
        let mut result = ToastResult::default();
        if row.len() > TOAST_THRESHOLD_BYTES {
            let stored_values = stored_column_values(row)?.into_iter().map(Cow::Borrowed).collect();
            let old_values = old.map(stored_column_values).transpose()?.unwrap_or_default();
            let mut draft = RowToaster {
                heap: self,
                txn,
                stored_values,
                old_values,
                row_bytes: row.len(),
                created_toast_pointers: Vec::new(),
            };
            draft.shrink_to_target(options)?;
            result.toasted_row = (draft.row_bytes < row.len()).then(|| draft.to_row(&row[..HEADER_BYTES]));
            result.created_values = draft.created_toast_pointers;
        }
        let kept = toast_pointers_by_column(result.toasted_row.as_deref().unwrap_or(row))?;
        result.unreferenced_values =
            old_references.into_iter().filter(|old| !kept.contains(old)).map(|(_, old)| old).collect();
        Ok(result)
    }
}

/// A row in the process of being toasted. Every step makes it smaller.
struct RowToaster<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    stored_values: Vec<Cow<'a, [u8]>>,
    /// The stored values of the version that the row replaces.
    old_values: Vec<&'a [u8]>,
    row_bytes: usize,
    created_toast_pointers: Vec<StoredToastPointer>,
}

impl<'a> RowToaster<'a> {
    fn shrink_to_target(&mut self, options: Option<&ToastOptions>) -> PgResult<()> {
        let rule = |at: usize| options.map_or((false, None), |wanted| wanted.column_strategy(at));
        let target = options.map_or(CATALOG_TOAST_TARGET_BYTES, |wanted| {
            wanted.target_bytes.unwrap_or(TOAST_THRESHOLD_BYTES)
        });
        let target = target.min(MAX_TUPLE_BYTES);
        for (stays, limit) in [(false, target), (true, MAX_TUPLE_BYTES)] {
            let mut columns = Vec::from_iter(0..self.stored_values.len());
            columns.retain(|&at| self.stored_values[at].len() >= MIN_TOASTABLE_BYTES && rule(at).0 == stays);
            columns.sort_by_key(|&at| Reverse(self.stored_values[at].len()));
            for &at in &columns {
                if self.row_bytes <= target {
                    return Ok(());
                }
                let is_huge = !stays && self.stored_values[at].len() > MAX_INLINE_UNCOMPRESSED_BYTES;
                self.compress(at, rule(at).1)?;
                // This value must move out of line anyway, and then the others may not need compressing.
                if is_huge || self.stored_values[at].len() > limit {
                    self.move_out_of_line(at)?;
                }
            }
            columns.sort_by_key(|&at| Reverse(self.stored_values[at].len()));
            for at in columns {
                if self.row_bytes > limit {
                    self.move_out_of_line(at)?;
                }
            }
        }
        if self.row_bytes > MAX_TUPLE_BYTES {
            self.move_short_values_out_of_line(&|at| rule(at).0)
        } else {
            Ok(())
        }
    }

    /// Moves small values out of line until the row fits on a page. The values of columns that prefer inline storage
    /// are moved last.
    fn move_short_values_out_of_line(&mut self, prefers_inline: &dyn Fn(usize) -> bool) -> PgResult<()> {
        let mut columns = Vec::from_iter(0..self.stored_values.len());
        columns.retain(|&at| self.stored_values[at].len() > TOAST_POINTER_BYTES);
        columns.sort_by_key(|&at| (prefers_inline(at), Reverse(self.stored_values[at].len())));
        for at in columns {
            if self.row_bytes > MAX_TUPLE_BYTES {
                // An update keeps the stored value of a column that it has not changed.
                self.compress(at, None)?;
                self.move_out_of_line(at)?;
            }
        }
        Ok(())
    }

    /// Compresses the value at index `at`, reusing earlier work where possible. If an update leaves the value
    /// unchanged, this reuses its stored form from the old row version. Otherwise it looks in the thread's cache of
    /// compressed values that were read recently.
    fn compress(&mut self, at: usize, method: Option<char>) -> PgResult<()> {
        let (value, old) = (&*self.stored_values[at], self.old_values.get(at).copied().unwrap_or_default());
        let is_longer = StoredToastPointer::decode(old).is_some_and(|reference| reference.len > value.len());
        let own = if is_longer { None } else { self.heap.fetch_without_decompressing(old)? };
        let read = method.map_or(Ok(None), |method| {
            compression::find_cached_compressed_value(value, own.as_deref(), method)
        })?;
        let is_unchanged = match (own.as_deref(), read.as_deref()) {
            (Some(own), Some(read)) => own == read,
            (Some(own), None) => compression::decompressed_equals(own, value)?,
            (None, _) => false,
        };
        if is_unchanged {
            self.replace_value(at, old.into());
        } else if let Some(form) = read.or_else(|| compression::compress(value, method?)) {
            self.replace_value(at, compressed::encode_compressed_value(&form).into());
        }
        Ok(())
    }

    fn move_out_of_line(&mut self, at: usize) -> PgResult<()> {
        let value = &*self.stored_values[at];
        if value.len() > TOAST_POINTER_BYTES {
            let reference =
                self.heap.store_toast_value(self.txn, compressed::decode(value).unwrap_or(value))?;
            self.created_toast_pointers.push(reference);
            self.replace_value(at, reference.encode().to_vec().into());
        }
        Ok(())
    }

    fn replace_value(&mut self, at: usize, value: Cow<'a, [u8]>) {
        self.row_bytes = self.row_bytes - self.stored_values[at].len() + value.len();
        self.stored_values[at] = value;
    }

    fn to_row(&self, header: &[u8]) -> Vec<u8> {
        let mut row = Vec::with_capacity(self.row_bytes);
        row.extend_from_slice(header);
        self.stored_values.iter().for_each(|value| row.extend_from_slice(value));
        set_external_flag(&mut row, self.stored_values.iter().any(|value| is_toasted(value)));
        row
    }
}
