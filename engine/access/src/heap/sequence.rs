//! A sequence's only row (decision 16).
//!
//! The page usually has the current row. While a transaction takes many values, the page has a row that is a few values
//! *ahead*, and the current row is in memory, where it advances without a record until it has caught up. So the log
//! always covers every value that was handed out.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::{DeferThrottleGuard, Lsn};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Attribute, Datum, TupleDesc, types};
use redoubt_page::{Op, Page, apply_op};

use crate::heap::Heap;
use crate::heap::in_place::PRESERVED_HEADER_BYTES;
use crate::heap::page::tuple;
use crate::tuple::{Tid, TupleRef, form_tuple};

/// The TID of a sequence's only row.
pub const SEQUENCE_ROW_TID: Tid = Tid { block: 0, slot: 1 };
/// An upper bound on the size of the encoded row.
const MAX_ROW_BYTES: usize = 96;

static SEQUENCE_ROW_DESC: LazyLock<TupleDesc> = LazyLock::new(|| {
    let column = |name: &str, type_oid| Attribute::new(name, type_oid);
    TupleDesc::new(vec![
        column("last_value", types::INT8),
        column("log_cnt", types::INT8),
        column("is_called", types::BOOL),
    ])
});

/// The contents of a sequence's data row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceRow {
    /// The sequence's `last_value` column.
    pub last_value: i64,
    /// The sequence's `log_cnt` column, which in PostgreSQL counts the values left until the next WAL record.
    pub log_cnt: i64,
    /// Whether `last_value` has already been returned by `nextval`.
    pub is_called: bool,
}

impl SequenceRow {
    /// Returns the row of a sequence whose next value is `start`.
    pub fn starting_at(start: i64) -> Self {
        SequenceRow { last_value: start, log_cnt: 0, is_called: false }
    }

    fn read(tuple: TupleRef<'_>) -> PgResult<Self> {
        let mut values = tuple.values();
        let (last, log, called) = (values.read()?, values.read()?, values.read()?);
        Ok(SequenceRow { last_value: last.as_int8()?, log_cnt: log.as_int8()?, is_called: called.as_bool()? })
    }

    /// Encodes the row as a heap tuple.
    ///
    /// # Errors
    /// Same as [`form_tuple`].
    pub fn to_tuple(self) -> PgResult<Vec<u8>> {
        let values = [Datum::Int8(self.last_value), Datum::Int8(self.log_cnt), Datum::Bool(self.is_called)];
        let mut bytes = Vec::with_capacity(MAX_ROW_BYTES);
        form_tuple(&SEQUENCE_ROW_DESC, &values, &mut bytes)?;
        Ok(bytes)
    }

    /// Returns the row after the `log_cnt` values that it has reserved. Multiplying `log_cnt` by the increment may
    /// overflow, but the sum is correct, because `log_cnt` includes no value beyond the sequence's bounds.
    #[must_use]
    pub fn after_reserved_values(self, increment: i64) -> Self {
        let last_value = self.last_value.wrapping_add(self.log_cnt.wrapping_mul(increment));
        SequenceRow { last_value, log_cnt: 0, ..self }
    }

    /// Whether the values from this row to `later` are among those that this row has reserved.
    pub fn has_reserved(self, later: Self, increment: i64) -> bool {
        later.log_cnt < self.log_cnt
            && later.after_reserved_values(increment) == self.after_reserved_values(increment)
    }
}

/// A sequence's current row while its page is ahead. It is set only under the page's write latch.
#[derive(Default)]
pub(super) struct UnloggedSequenceRow {
    /// Whether `row` is set, so that the scans of tables need not lock it.
    is_set: AtomicBool,
    /// The current row, and the LSN of the record that has put the page ahead of it. This lock is taken after the
    /// page's latch.
    row: Mutex<Option<(SequenceRow, Lsn)>>,
}

impl UnloggedSequenceRow {
    #[inline]
    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    fn get(&self) -> Option<SequenceRow> {
        self.row.lock().map(|(row, _)| row)
    }

    /// Makes a copy of the sequence's row current. The page that it was copied from must still be latched.
    #[inline]
    pub(super) fn update_copied_row(&self, copy: &mut Vec<u8>) -> PgResult<()> {
        if self.is_set()
            && let Some(row) = self.get()
        {
            copy.splice(PRESERVED_HEADER_BYTES.., row.to_tuple()?.drain(PRESERVED_HEADER_BYTES..));
        }
        Ok(())
    }

    /// Like [`UnloggedSequenceRow::update_copied_row`], for a copy of the whole page.
    #[cold]
    pub(super) fn update_copied_page(&self, copy: &mut Page) -> PgResult<()> {
        let Some(stored) = tuple(copy, SEQUENCE_ROW_TID.slot) else { return Ok(()) };
        let mut row = stored.bytes().to_vec();
        self.update_copied_row(&mut row)?;
        apply_op(copy, &Op::ReplaceItem { slot: SEQUENCE_ROW_TID.slot - 1, bytes: &row })
            .map_err(|error| PgError::data_corrupted(format!("a sequence's page is damaged: {error}")))
    }
}

impl Heap {
    /// Returns a sequence's current row, or `None` if it has none.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn read_sequence_row(&self) -> PgResult<Option<SequenceRow>> {
        let mut found = super::FetchBuf::default();
        let exists = self.fetch_ignoring_visibility(SEQUENCE_ROW_TID, &mut found)?;
        exists.then(|| SequenceRow::read(found.tuple())).transpose()
    }

    /// Replaces a sequence's row with the result of `change`, as [`Heap::modify_in_place`] does, and returns the LSN of
    /// the record.
    ///
    /// With `ahead_by_increment`, the record also covers the values that the new row has reserved, which
    /// [`Heap::advance_sequence_unlogged`] can then hand out. A crash skips those that are left, so the caller should
    /// call [`Heap::log_current_sequence_row`] when it needs no more.
    ///
    /// # Errors
    /// Same as [`Heap::modify_in_place`].
    pub fn change_sequence_row(
        &self,
        ahead_by_increment: Option<i64>,
        change: impl FnOnce(SequenceRow) -> PgResult<SequenceRow>,
    ) -> PgResult<Lsn> {
        let unlogged = &self.unlogged_sequence_row;
        // The lock is taken under the latch and kept until the record has its LSN.
        let mut locked = None;
        let lsn = self.modify_in_place(SEQUENCE_ROW_TID, MAX_ROW_BYTES, |stored| {
            let mut current = unlogged.row.lock();
            let new = change(current.map_or_else(|| SequenceRow::read(stored), |(row, _)| Ok(row))?)?;
            let logged = ahead_by_increment.map_or(new, |increment| new.after_reserved_values(increment));
            let bytes = logged.to_tuple()?;
            *current = None;
            unlogged.is_set.store(logged != new, Ordering::Release);
            locked = (logged != new).then_some((current, new));
            Ok(Some(bytes))
        })?;
        let lsn = lsn.expect("the row is always written");
        if let Some((mut current, new)) = locked {
            *current = Some((new, lsn));
        }
        Ok(lsn)
    }

    /// Advances a sequence without a record, if the log covers the row that `advance` returns. Returns the LSN of the
    /// record that does, or `None` if the sequence is unchanged.
    #[inline]
    pub fn advance_sequence_unlogged(
        &self,
        increment: i64,
        advance: impl FnOnce(SequenceRow) -> Option<SequenceRow>,
    ) -> Option<Lsn> {
        if !self.unlogged_sequence_row.is_set() {
            return None;
        }
        let mut current = self.unlogged_sequence_row.row.lock();
        let (row, lsn) = current.as_mut()?;
        *row = advance(*row).filter(|new| row.has_reserved(*new, increment))?;
        Some(*lsn)
    }

    /// Logs a sequence's current row if its page is ahead, and returns the LSN of the record. The caller must still
    /// have its lock on the sequence.
    ///
    /// If the row cannot be logged, or not at once without `may_wait`, the sequence skips to the row of its page.
    pub fn log_current_sequence_row(&self, may_wait: bool) -> Option<Lsn> {
        if !self.unlogged_sequence_row.is_set() || self.is_freed() {
            return None;
        }
        let _deferred = DeferThrottleGuard::begin();
        let can_log = may_wait
            || !self.space.must_fetch(&self.main_fork, SEQUENCE_ROW_TID.block)
                && matches!(self.pool().volume().try_reserve(1, 2 * MAX_ROW_BYTES as u32), Ok(Some(_)));
        let lsn = can_log.then(|| self.change_sequence_row(None, Ok).ok()).flatten();
        if lsn.is_none() {
            // This needs no latch, because the row of the page is always safe to continue from.
            let mut current = self.unlogged_sequence_row.row.lock();
            *current = None;
            self.unlogged_sequence_row.is_set.store(false, Ordering::Release);
        }
        lsn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_round_trips_through_its_encoding() {
        for row in [
            SequenceRow { last_value: i64::MIN, log_cnt: 0, is_called: false },
            SequenceRow { last_value: i64::MAX, log_cnt: 32, is_called: true },
        ] {
            let bytes = row.to_tuple().unwrap();
            assert!(bytes.len() <= MAX_ROW_BYTES);
            assert_eq!(SequenceRow::read(TupleRef::new(&bytes).unwrap()).unwrap(), row);
        }
    }
}
