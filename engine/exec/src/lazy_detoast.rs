//! Lazy detoasting: TOASTed values are read after the rest of their row, or never. Until then the slot contains a
//! [`Datum::Toasted`], and the statement's snapshot keeps the value from being removed.

use crate::exec::Exec;
use crate::table::deform_into;
use redoubt_access::value::ValueReader;
use redoubt_access::{Heap, MaybeToastedTuple, StoredValue, Tid, TupleRef};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Attribute, Datum, ToastPointer, TupleDesc};
use redoubt_plan::Slot;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::slot::RowSlots;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The tables from which an execution may still have to fetch TOASTed values, by relation file number.
pub(crate) type ToastSources = BTreeMap<u32, Arc<Heap>>;

/// Decodes a column's stored value. `stored` is `None` if the row was written before the column was added.
pub(crate) fn read_column(
    heap: &Heap,
    attr: &Attribute,
    stored: Option<&StoredValue<'_>>,
) -> PgResult<Datum> {
    match stored {
        _ if attr.dropped => Ok(Datum::Null),
        None => Ok(attr.missing_value.clone().unwrap_or(Datum::Null)),
        Some(stored) => {
            let mut value = ValueReader::new(&heap.read_stored_value(*stored)?).read()?;
            attr.convert_stored(&mut value).map(|()| value)
        }
    }
}

impl Exec<'_> {
    /// Reads columns of a row into their slots. TOASTed values are not fetched for slots where `is_deferred` returns
    /// true.
    #[inline]
    pub(crate) fn deform_partial(
        &mut self,
        (heap, desc): (&Arc<Heap>, &TupleDesc),
        row: MaybeToastedTuple<'_>,
        columns: &[(i16, Slot)],
        is_deferred: &dyn Fn(Slot) -> bool,
    ) -> PgResult<()> {
        match row.as_plain() {
            Some(row) => deform_into(row, desc, columns, &mut self.frame),
            None => self.deform_with_toast_pointers((heap, desc), row, columns, is_deferred),
        }
    }

    #[inline(never)]
    fn deform_with_toast_pointers(
        &mut self,
        (heap, desc): (&Arc<Heap>, &TupleDesc),
        row: MaybeToastedTuple<'_>,
        columns: &[(i16, Slot)],
        is_deferred: &dyn Fn(Slot) -> bool,
    ) -> PgResult<()> {
        let values = heap.stored_column_values(row)?;
        for &(attno, slot) in columns {
            let attr = &desc.attrs[attno as usize - 1];
            let value = match values.get(attno as usize - 1) {
                // A value stored under the column's previous type can be converted only here, where the column is
                // known.
                Some(StoredValue::OutOfLine(unread))
                    if is_deferred(slot) && !attr.dropped && attr.conversion_on_read.is_none() =>
                {
                    self.toast_sources.entry(unread.storage_number).or_insert_with(|| heap.clone());
                    Datum::Toasted(*unread)
                }
                stored => read_column(heap, attr, stored)?,
            };
            self.set(slot, value);
        }
        Ok(())
    }

    /// Reads the row that an UPDATE replaces into its slots. The columns for which `is_unread` returns true get pointers.
    pub(crate) fn deform_for_update(
        &mut self,
        (heap, desc): (&Arc<Heap>, &TupleDesc),
        version: (Tid, TupleRef<'_>),
        row: RowSlots,
        is_unread: impl Fn(usize) -> bool,
    ) -> PgResult<()> {
        self.toast_sources.entry(heap.rel_node().0).or_insert_with(|| heap.clone());
        // A value of a user-defined type may contain a row that has to be converted to its altered type.
        let is_unread = |at: usize| is_unread(at) && redoubt_version::is_built_in(desc.attrs[at].type_oid);
        heap.deform_for_update(version, desc, is_unread, &mut self.frame[row.column_slot(0).index()..])
    }

    fn detoast(&self, pointer: ToastPointer) -> PgResult<Datum> {
        let heap = self.toast_sources.get(&pointer.storage_number);
        let heap = heap.ok_or_else(|| PgError::internal("an unread value has left its statement"))?;
        ValueReader::new(&heap.read_stored_value(StoredValue::OutOfLine(pointer))?).read()
    }

    /// Returns the value in a slot, detoasting it if necessary.
    pub(crate) fn detoasted_value(&self, slot: Slot) -> PgResult<Cow<'_, Datum>> {
        match self.get(slot) {
            Datum::Toasted(unread) => self.detoast(*unread).map(Cow::Owned),
            value => Ok(Cow::Borrowed(value)),
        }
    }

    /// Detoasts the values in these slots.
    pub(crate) fn detoast_slots(&mut self, slots: &[Slot]) -> PgResult<()> {
        for &slot in slots {
            if let Cow::Owned(value) = self.detoasted_value(slot)? {
                self.set(slot, value);
            }
        }
        Ok(())
    }

    /// Returns a node's old or new row, with all values detoasted.
    #[inline]
    pub(crate) fn detoasted_row(&self, node: &ModifyTable, row: RowSlots) -> PgResult<Cow<'_, [Datum]>> {
        self.partly_detoasted_row(node, row, &|_| true)
    }

    /// Returns a node's old or new row with the attributes that `is_wanted` selects detoasted. The others may stay
    /// TOASTed.
    #[inline]
    pub(crate) fn partly_detoasted_row(
        &self,
        node: &ModifyTable,
        row: RowSlots,
        is_wanted: &dyn Fn(i16) -> bool,
    ) -> PgResult<Cow<'_, [Datum]>> {
        let values = &self.frame[row.column_slot(0).index()..][..node.write_info.desc.len()];
        let mut found = Cow::Borrowed(values);
        if !self.toast_sources.is_empty() {
            for (at, value) in values.iter().enumerate() {
                if let Datum::Toasted(unread) = value
                    && is_wanted(at as i16 + 1)
                {
                    found.to_mut()[at] = self.detoast(*unread)?;
                }
            }
        }
        Ok(found)
    }

    /// Writes all values of a row to its slots.
    pub(crate) fn set_row(&mut self, row: RowSlots, values: &[Datum]) {
        self.frame[row.column_slot(0).index()..][..values.len()].clone_from_slice(values);
    }
}
