//! Row versions that may not have been detoasted.
//!
//! Outside this crate, a [`TupleRef`] always has plain values. A row that may still contain TOAST pointers is a
//! [`PartialTuple`], which the functions that decode a whole row do not accept.

use std::borrow::Cow;

use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, TupleDesc, UnreadValue};
use redoubt_txn::{Stamps, Xid};

use crate::compression;
use crate::heap::overflow::Reference;
use crate::heap::{FetchBuf, Heap};
use crate::tuple::{Tid, TupleRef, append_value, begin_tuple, mask, set_external};
use crate::value::{self, Values, compressed};

/// A row version in which some values may still be TOAST pointers or compressed.
#[derive(Clone, Copy, Debug)]
pub struct PartialTuple<'a>(TupleRef<'a>);

/// The stored form of one column of a [`PartialTuple`].
#[derive(Clone, Copy, Debug)]
pub enum StoredValue<'a> {
    /// A plain value, which [`ValueReader`] can decode.
    Inline(&'a [u8]),
    /// An inline compressed value.
    Compressed(&'a [u8]),
    /// A pointer to an out-of-line value that has not been read.
    Unread(UnreadValue),
}

impl<'a> From<TupleRef<'a>> for PartialTuple<'a> {
    #[inline]
    fn from(tuple: TupleRef<'a>) -> Self {
        Self(tuple)
    }
}

impl<'a> PartialTuple<'a> {
    /// Returns the row as a plain tuple if it has no TOASTed values.
    #[inline]
    pub fn whole(self) -> Option<TupleRef<'a>> {
        (!self.0.has(mask::EXTERNAL)).then_some(self.0)
    }

    /// See [`TupleRef::mvcc_header`].
    #[inline]
    pub fn stamps(self) -> Stamps {
        self.0.stamps()
    }

    /// See [`TupleRef::reported_xmax`].
    pub fn shown_xmax(self) -> Xid {
        self.0.shown_xmax()
    }

    /// Whether `new` has the same value as this version, byte for byte, in every column marked in `columns`. This
    /// version may predate a column, or a change of its type. An out-of-line value equals only the same TOAST pointer.
    ///
    /// # Errors
    /// `XX001` if the data is corrupt.
    pub fn same_columns(self, new: PartialTuple<'_>, desc: &TupleDesc, columns: &[bool]) -> PgResult<bool> {
        let (mut old_values, mut new_values) = (self.0.values(), new.0.values());
        for (at, (attr, &is_marked)) in desc.attrs.iter().zip(columns).enumerate() {
            let (stored, bytes) =
                ((at < self.0.natts()).then(|| old_values.raw()).transpose()?, new_values.raw()?);
            if !is_marked || stored == Some(bytes) {
                continue;
            }
            if let Some(form) = stored.and_then(compressed::decode) {
                if !compression::holds(form, bytes)? {
                    return Ok(false);
                }
                continue;
            }
            let old = match stored {
                None => attr.missing.clone().unwrap_or(Datum::Null),
                // A value stored before the column's type was changed has a different tag.
                Some(stored)
                    if attr.read_as.is_some()
                        && stored.first() != bytes.first()
                        && Reference::decode(stored).is_none() =>
                {
                    let mut old = Values::new(stored).read()?;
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
    pub fn stored_values<'a>(&self, row: PartialTuple<'a>) -> PgResult<Vec<StoredValue<'a>>> {
        let (mut values, storage) = (row.0.values(), self.node().0);
        let classify = |bytes| match Reference::decode(bytes) {
            Some(Reference { len, first: Tid { block, slot } }) => {
                StoredValue::Unread(UnreadValue { storage, stored_bytes: len as u32, block, slot })
            }
            None => compressed::decode(bytes).map_or(StoredValue::Inline(bytes), StoredValue::Compressed),
        };
        (0..row.0.natts()).map(|_| values.raw().map(classify)).collect()
    }

    /// Detoasts a value into bytes that [`ValueReader`] can decode. The snapshot that found its row must still be held.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn bytes_of<'a>(&self, value: StoredValue<'a>) -> PgResult<Cow<'a, [u8]>> {
        match value {
            StoredValue::Inline(bytes) => Ok(bytes.into()),
            StoredValue::Compressed(form) => Ok(compression::expand(form.into())?.into()),
            StoredValue::Unread(unread) => {
                Ok(compression::expand(self.load(self.reference_to(unread)?)?.into())?.into())
            }
        }
    }

    fn reference_to(&self, value: UnreadValue) -> PgResult<Reference> {
        if value.storage != self.node().0 {
            return Err(PgError::internal("a long value is in another table's storage"));
        }
        Ok(Reference { len: value.stored_bytes as usize, first: Tid::new(value.block, value.slot) })
    }

    /// Like [`Heap::fetch_any`], but detoasts only the zero-based columns for which `is_wanted` returns true.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn fetch_partial(
        &self,
        tid: Tid,
        is_wanted: impl Fn(usize) -> bool,
        buf: &mut FetchBuf<Partial>,
    ) -> PgResult<bool> {
        let found = self.fetch_short(tid, buf)?;
        if found && buf.tuple().whole().is_none() {
            let row = buf.bytes_mut();
            *row = compression::unremembered(|| self.resolve(row, &is_wanted))?;
        }
        Ok(found)
    }

    /// Like [`crate::form_tuple`], for a new version of one of this table's rows. The new version reuses the TOAST
    /// pointers of unread values.
    ///
    /// # Errors
    /// Same as [`crate::form_tuple`].
    pub fn form_successor<'a>(
        &self,
        desc: &TupleDesc,
        values: impl Iterator<Item = &'a Datum>,
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        begin_tuple(desc.len(), out)?;
        for (attr, value) in desc.attrs.iter().zip(values) {
            if let Datum::Unread(unread) = value {
                out.extend(self.reference_to(*unread)?.encode());
                set_external(out, true);
            } else {
                append_value(attr, value, out)?;
            }
        }
        Ok(())
    }
}

/// Marks a [`FetchBuf`] whose row is fully detoasted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Whole;

/// Marks a [`FetchBuf`] whose row may contain TOASTed values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partial;
