//! Row versions that may not have been detoasted.
//!
//! Outside this crate, a [`TupleRef`] always has plain values. A row that may still contain TOAST pointers is a
//! [`MaybeToastedTuple`], which the functions that decode a whole row do not accept.

use std::borrow::Cow;

use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, ToastPointer, TupleDesc};
use redoubt_txn::{MvccHeader, Xid};

use crate::compression;
use crate::heap::overflow::StoredToastPointer;
use crate::heap::{FetchBuf, Heap};
use crate::tuple::{Tid, TupleRef, append_value, begin_tuple, mask, set_external_flag};
use crate::value::{self, ValueReader, compressed};

/// A row version in which some values may still be TOAST pointers or compressed.
#[derive(Clone, Copy, Debug)]
pub struct MaybeToastedTuple<'a>(TupleRef<'a>);

/// The stored form of one column of a [`MaybeToastedTuple`].
#[derive(Clone, Copy, Debug)]
pub enum StoredValue<'a> {
    /// A plain value, which [`ValueReader`] can decode.
    Inline(&'a [u8]),
    /// An inline compressed value.
    Compressed(&'a [u8]),
    /// A pointer to an out-of-line value that has not been read.
    OutOfLine(ToastPointer),
}

impl<'a> From<TupleRef<'a>> for MaybeToastedTuple<'a> {
    #[inline]
    fn from(tuple: TupleRef<'a>) -> Self {
        Self(tuple)
    }
}

impl<'a> MaybeToastedTuple<'a> {
    /// Returns the row as a plain tuple if it has no TOASTed values.
    #[inline]
    pub fn as_plain(self) -> Option<TupleRef<'a>> {
        (!self.0.has_flag(mask::HAS_EXTERNAL)).then_some(self.0)
    }

    /// Returns the header fields that determine visibility.
    #[inline]
    pub fn mvcc_header(self) -> MvccHeader {
        self.0.mvcc_header()
    }

    /// Returns the value of the system column `xmin`; see [`TupleRef::reported_xmin`].
    pub fn reported_xmin(self) -> Xid {
        self.0.reported_xmin()
    }

    /// Returns the value of the system column `xmax`; see [`TupleRef::reported_xmax`].
    pub fn reported_xmax(self) -> Xid {
        self.0.reported_xmax()
    }

    /// Whether `new` has the same value as this version, byte for byte, in every column marked in `columns`. This
    /// version may have been stored before a column was added or had its type changed. Out-of-line values are equal
    /// only if their TOAST pointers are.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    pub fn has_same_column_values(
        self,
        new: MaybeToastedTuple<'_>,
        desc: &TupleDesc,
        columns: &[bool],
    ) -> PgResult<bool> {
        let (mut old_values, mut new_values) = (self.0.values(), new.0.values());
        for (at, (attr, &is_marked)) in desc.attrs.iter().zip(columns).enumerate() {
            let (stored, bytes) = (
                (at < self.0.natts()).then(|| old_values.next_stored_bytes()).transpose()?,
                new_values.next_stored_bytes()?,
            );
            if !is_marked || stored == Some(bytes) {
                continue;
            }
            if let Some(form) = stored.and_then(compressed::decode) {
                if !compression::decompressed_equals(form, bytes)? {
                    return Ok(false);
                }
                continue;
            }
            let old = match stored {
                None => attr.missing_value.clone().unwrap_or(Datum::Null),
                // A value stored before the column's type was changed has a different tag.
                Some(stored)
                    if attr.conversion_on_read.is_some()
                        && stored.first() != bytes.first()
                        && StoredToastPointer::decode(stored).is_none() =>
                {
                    let mut old = ValueReader::new(stored).read()?;
                    attr.convert_stored(&mut old)?;
                    old
                }
                Some(_) => return Ok(false),
            };
            let mut anew = Vec::new();
            value::encode(&old, &mut anew)?;
            if anew != bytes {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Heap {
    /// Returns the stored form of each column of one of this table's rows.
    ///
    /// # Errors
    /// `XX001` if the row is corrupt.
    pub fn stored_column_values<'a>(&self, row: MaybeToastedTuple<'a>) -> PgResult<Vec<StoredValue<'a>>> {
        let (mut values, storage_number) = (row.0.values(), self.rel_node().0);
        let classify = |bytes| match StoredToastPointer::decode(bytes) {
            Some(StoredToastPointer { len, first_chunk: Tid { block, slot } }) => {
                StoredValue::OutOfLine(ToastPointer {
                    storage_number,
                    stored_bytes: len as u32,
                    block,
                    slot,
                    inline_column: None,
                })
            }
            None => compressed::decode(bytes).map_or(StoredValue::Inline(bytes), StoredValue::Compressed),
        };
        (0..row.0.natts()).map(|_| values.next_stored_bytes().map(classify)).collect()
    }

    /// Detoasts a value into bytes that [`ValueReader`] can decode. The snapshot that found its row must still be held.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn read_stored_value<'a>(&self, value: StoredValue<'a>) -> PgResult<Cow<'a, [u8]>> {
        match value {
            StoredValue::Inline(bytes) => Ok(bytes.into()),
            StoredValue::Compressed(form) => Ok(compression::decompress_if_needed(form.into())?.into()),
            StoredValue::OutOfLine(ToastPointer { block, slot, inline_column: Some(column), .. }) => {
                let (tid, mut row) =
                    (Tid::new(block, slot), FetchBuf::<MaybeToastedRow>::without_detoasting());
                if !self.fetch_without_detoasting(tid, &mut row)? {
                    return Err(PgError::data_corrupted(format!("there is no row at {tid}")));
                }
                let mut values = row.tuple().0.values();
                values.skip_many(column.into())?;
                Ok(values.next_stored_bytes()?.to_vec().into())
            }
            StoredValue::OutOfLine(unread) => Ok(compression::decompress_if_needed(
                self.load_toast_value(self.stored_toast_pointer(unread)?)?.into(),
            )?
            .into()),
        }
    }

    /// Decodes the row at `tid` into `out`, except the values in the zero-based columns for which `is_unread` returns true.
    /// Unless they are NULL, those become pointers, which [`Heap::form_updated_tuple`] copies without decoding them.
    ///
    /// # Errors
    /// `XX001` if the row is corrupt.
    pub fn deform_for_update(
        &self,
        (tid, row): (Tid, TupleRef<'_>),
        desc: &TupleDesc,
        is_unread: impl Fn(usize) -> bool,
        out: &mut [Datum],
    ) -> PgResult<()> {
        let (mut values, storage_number, Tid { block, slot }) = (row.values(), self.rel_node().0, tid);
        for (at, (attr, value)) in desc.attrs.iter().zip(out).enumerate() {
            if at >= row.natts() {
                value.set_to_clone(
                    attr.missing_value.as_ref().filter(|_| !attr.dropped).unwrap_or(&Datum::Null),
                );
            } else if attr.dropped {
                values.skip()?;
                value.set(Datum::Null);
            } else if is_unread(at) && attr.conversion_on_read.is_none() {
                let (stored, inline_column) = (values.next_stored_bytes()?, Some(at as u16));
                let pointer = ToastPointer {
                    storage_number,
                    stored_bytes: stored.len() as u32,
                    block,
                    slot,
                    inline_column,
                };
                value.set(if stored == [value::TAG_NULL] { Datum::Null } else { Datum::Toasted(pointer) });
            } else {
                values.read_into(value)?;
                attr.convert_stored(value)?;
            }
        }
        Ok(())
    }

    fn stored_toast_pointer(&self, value: ToastPointer) -> PgResult<StoredToastPointer> {
        if value.storage_number != self.rel_node().0 {
            return Err(PgError::internal("a TOASTed value is in another table's storage"));
        }
        Ok(StoredToastPointer {
            len: value.stored_bytes as usize,
            first_chunk: Tid::new(value.block, value.slot),
        })
    }

    /// Like [`Heap::fetch_ignoring_visibility`], but detoasts only the zero-based columns for which `is_wanted` returns
    /// true.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn fetch_partially_detoasted(
        &self,
        tid: Tid,
        is_wanted: impl Fn(usize) -> bool,
        buf: &mut FetchBuf<MaybeToastedRow>,
    ) -> PgResult<bool> {
        let found = self.fetch_without_detoasting(tid, buf)?;
        if found && buf.tuple().as_plain().is_none() {
            let row = buf.bytes_mut();
            *row = compression::without_caching(|| self.detoast_columns(row, &is_wanted))?;
        }
        Ok(found)
    }

    /// Like [`crate::form_tuple`], for the successor of the row version `old`. For values that were never read, the new
    /// version takes over the stored bytes or the TOAST pointers.
    ///
    /// # Errors
    /// Same as [`crate::form_tuple`].
    pub fn form_updated_tuple<'a>(
        &self,
        desc: &TupleDesc,
        old: MaybeToastedTuple<'_>,
        values: impl Iterator<Item = &'a Datum>,
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        begin_tuple(desc.len(), out)?;
        let (mut old_values, mut next_old_column) = (old.0.values(), 0);
        for (at, (attr, value)) in desc.attrs.iter().zip(values).enumerate() {
            match value {
                Datum::Toasted(ToastPointer { inline_column: Some(column), .. }) => {
                    assert_eq!(usize::from(*column), at, "an unread value stays in its column");
                    old_values.skip_many(at - std::mem::replace(&mut next_old_column, at + 1))?;
                    out.extend_from_slice(old_values.next_stored_bytes()?);
                }
                Datum::Toasted(unread) => {
                    out.extend(self.stored_toast_pointer(*unread)?.encode());
                    set_external_flag(out, true);
                }
                _ => append_value(attr, value, out)?,
            }
        }
        Ok(())
    }
}

/// Marks a [`FetchBuf`] whose row is fully detoasted.
#[derive(Clone, Copy, Debug, Default)]
pub struct DetoastedRow;

/// Marks a [`FetchBuf`] whose row may contain TOASTed values.
#[derive(Clone, Copy, Debug, Default)]
pub struct MaybeToastedRow;
