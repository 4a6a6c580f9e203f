//! Row versions whose long values may not have been read.
//!
//! Outside this crate a [`TupleRef`] has all its values. A row that may still have references is a [`PartialTuple`], which
//! nothing that decodes a whole row accepts.

use std::borrow::Cow;

use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, TupleDesc, UnreadValue};
use redoubt_txn::{Stamps, Xid};

use crate::compression;
use crate::heap::overflow::Reference;
use crate::heap::{FetchBuf, Heap};
use crate::tuple::{Tid, TupleRef, append_value, begin_tuple, mask, set_external};
use crate::value::{self, Values, compressed};

/// A row version with references or compressed bytes in the places of some long values.
#[derive(Clone, Copy, Debug)]
pub struct PartialTuple<'a>(TupleRef<'a>);

/// One column of such a row.
#[derive(Clone, Copy, Debug)]
pub enum StoredValue<'a> {
    /// Its bytes, for [`Values`].
    Inline(&'a [u8]),
    /// Its bytes, compressed.
    Compressed(&'a [u8]),
    /// Where they are.
    Unread(UnreadValue),
}

impl<'a> From<TupleRef<'a>> for PartialTuple<'a> {
    #[inline]
    fn from(tuple: TupleRef<'a>) -> Self {
        Self(tuple)
    }
}

impl<'a> PartialTuple<'a> {
    /// The row, if it has all its values.
    #[inline]
    pub fn whole(self) -> Option<TupleRef<'a>> {
        (!self.0.has(mask::EXTERNAL)).then_some(self.0)
    }

    /// See [`TupleRef::stamps`].
    #[inline]
    pub fn stamps(self) -> Stamps {
        self.0.stamps()
    }

    /// See [`TupleRef::shown_xmax`].
    pub fn shown_xmax(self) -> Xid {
        self.0.shown_xmax()
    }

    /// Whether a new version has this one's value, byte for byte, in every column that `columns` marks. This one may be
    /// older than a column, or than its type. An unread value is the same as its own reference only.
    ///
    /// # Errors
    /// `XX001` when the bytes are damaged.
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
                // A value of an earlier type has another tag.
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
    /// The stored columns of one of its rows.
    ///
    /// # Errors
    /// `XX001` for a damaged row.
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

    /// The bytes of a value, for [`Values`]. The snapshot that found its row must still be held.
    ///
    /// # Errors
    /// Those of reading pages.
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

    /// As [`Heap::fetch_any`], but only with the long values of the wanted columns, counted from 0.
    ///
    /// # Errors
    /// Those of reading pages.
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

    /// As [`crate::form_tuple`], for the next version of one of its rows. That takes over the unread values.
    ///
    /// # Errors
    /// The same.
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

/// Marks a [`FetchBuf`] whose row has all its values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Whole;

/// Marks a [`FetchBuf`] whose row may have references.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partial;
