//! Pre-logs sequence values, that is, reserves them in the log in advance, so that a transaction that only calls
//! `nextval` rarely waits for the log (decision 16).
//!
//! A `nextval` usually changes the sequence's row. If the sequence is in the volume's list of pre-logged sequences, the row
//! also reserves the next `log_cnt` values, which the next writer skips. A response to the client then waits only for
//! the first log record of the reservation that its value belongs to.

use parking_lot::Mutex;
use redoubt_access::sequence_list::{self, ListedSequence, MAX_ENTRIES};
use redoubt_access::{Engine, SequenceRow, TableId};
use redoubt_buffer::{RelKey, RelNode, Space, SpaceReclaimGuard};
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// A sequence is pre-logged (its values are reserved in the log in advance) once `nextval` has made this many of a
/// session's commits wait for the log. A pre-logged sequence skips values after a crash, so a rarely used sequence is
/// not pre-logged.
const WAITS_BEFORE_PRELOGGING: u8 = 2;

/// Tracks a session's use of sequences that are not pre-logged, to decide when to start pre-logging one. Pre-logging
/// reserves values in the log in advance, so that `nextval` need not wait for the log.
#[derive(Default)]
pub(crate) struct SequenceWaitTracker {
    /// The last sequence without pre-logging from which the session took a value, and the `local_xid` of the
    /// transaction that took it.
    pub(crate) last_used_sequence: Option<(ListedSequence, u32)>,
    commit_wait_count: u8,
}

impl SequenceWaitTracker {
    /// Called at commit. Returns the sequence, if any, whose values should from now on be reserved in the log in
    /// advance. A transaction that has written data is ignored, because it waits for the log anyway.
    pub(crate) fn take_sequence_to_prelog(
        &mut self,
        local_xid: u32,
        has_written: bool,
    ) -> Option<ListedSequence> {
        let (sequence, _) =
            self.last_used_sequence.take().filter(|(_, taken_in)| *taken_in == local_xid && !has_written)?;
        self.commit_wait_count = self.commit_wait_count.saturating_add(1);
        (self.commit_wait_count > WAITS_BEFORE_PRELOGGING).then_some(sequence)
    }
}

/// The writer's list of pre-logged sequences. Their values are reserved in the log in advance, so that `nextval` rarely
/// waits for the log.
#[derive(Default)]
pub(crate) struct PreloggedSequences {
    is_recovered: AtomicBool,
    /// The state of the list of pre-logged sequences (those whose values are reserved in the log in advance). This lock
    /// is held while the volume's copy of the list is changed.
    list_state: Mutex<PreloggedListState>,
    /// The values currently reserved for each pre-logged sequence (one whose values are logged ahead of use). This lock
    /// is taken while page latches are held. A sequence is added here only after it is logged in the volume's list of
    /// such sequences, and is removed before that list entry is overwritten.
    reservations: Mutex<SequenceReservations>,
}

#[derive(Default)]
struct PreloggedListState {
    added_count: usize,
    is_closed: bool,
}

#[derive(Default)]
struct SequenceReservations {
    last_reservation_id: u64,
    by_sequence: FxHashMap<RelNode, ValueReservation>,
}

struct ValueReservation {
    sequence_list_index: usize,
    id: u64,
    /// The LSN of a log record that reserves this range of sequence values.
    lsn: Option<Lsn>,
}

impl PreloggedSequences {
    /// Advances sequences past the values that the previous writer logged in advance and may have handed out. This is
    /// done only once, and a reader defers it until its promotion.
    pub(crate) fn recover(&self, engine: &Engine) -> PgResult<()> {
        if self.is_recovered.load(Ordering::Acquire) || engine.pool().is_replaying() {
            return Ok(());
        }
        let (_list, _even_on_a_full_disk) = (self.list_state.lock(), SpaceReclaimGuard::begin());
        if !self.is_recovered.load(Ordering::Acquire) {
            let listed = sequence_list::read(engine.space())?;
            for sequence in &listed {
                let TableId { database, relation } = sequence.table;
                skip_reserved_values(*sequence, engine).map_err(|error| {
                    error
                        .detail(format!("Sequence {relation} of database {database} could not be recovered."))
                })?;
            }
            if !listed.is_empty() {
                sequence_list::clear(engine.space())?;
            }
            self.is_recovered.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Starts pre-logging a sequence, unless another session is changing the list of pre-logged sequences. If the list
    /// is full, the oldest entry is replaced.
    pub(crate) fn add(&self, space: &Space, sequence: ListedSequence) -> PgResult<()> {
        let Some(mut list) = self.list_state.try_lock() else { return Ok(()) };
        if list.is_closed
            || self.reservations.lock().by_sequence.contains_key(&sequence.node)
            || space.relation(RelKey::main(sequence.node))?.is_none()
        {
            return Ok(());
        }
        let list_index = list.added_count % MAX_ENTRIES;
        self.reservations
            .lock()
            .by_sequence
            .retain(|_, reservation| reservation.sequence_list_index != list_index);
        sequence_list::set_entry(space, list_index, sequence)?;
        list.added_count += 1;
        let SequenceReservations { last_reservation_id, by_sequence } = &mut *self.reservations.lock();
        *last_reservation_id += 1;
        by_sequence.insert(
            sequence.node,
            ValueReservation { sequence_list_index: list_index, id: *last_reservation_id, lsn: None },
        );
        Ok(())
    }

    /// Returns the ID of the range of values, reserved in the log in advance, that a change to a sequence falls in.
    /// Returns `None` if the sequence has no such ranges. Called with the row's page latched. `taken_from` is the old
    /// row, or `None` if the new row was set explicitly.
    pub(crate) fn reservation_for_change(
        &self,
        sequence: ListedSequence,
        taken_from: Option<SequenceRow>,
        new: SequenceRow,
    ) -> Option<u64> {
        let SequenceReservations { last_reservation_id, by_sequence } = &mut *self.reservations.lock();
        let reservation = by_sequence.get_mut(&sequence.node)?;
        if !taken_from.is_some_and(|old| old.has_reserved(new, sequence.increment)) {
            *last_reservation_id += 1;
            (reservation.id, reservation.lsn) = (*last_reservation_id, None);
        }
        Some(reservation.id)
    }

    /// Returns the LSN that must be durable before a sequence value can be sent to the client. `lsn` is the LSN of the
    /// change to the sequence. `number` identifies the range of values, logged in advance, that the value comes from.
    pub(crate) fn required_durable_lsn(&self, node: RelNode, number: u64, lsn: Lsn) -> Lsn {
        match self.reservations.lock().by_sequence.get_mut(&node) {
            Some(reservation) if reservation.id == number => *reservation.lsn.get_or_insert(lsn),
            _ => lsn,
        }
    }

    /// Stops pre-logging all sequences permanently, so that a clean shutdown leaves no gaps in their values.
    pub(crate) fn close(&self, space: &Space) -> PgResult<()> {
        let mut list = self.list_state.lock();
        list.is_closed = true;
        self.reservations.lock().by_sequence.clear();
        if std::mem::take(&mut list.added_count) > 0 {
            space.pool().wait_durable(sequence_list::clear(space)?)?;
        }
        Ok(())
    }
}

impl crate::Instance {
    /// On a new writer, skips the sequence values that the previous writer may have handed out.
    ///
    /// # Errors
    /// Fails if a page cannot be read or written. Each `nextval` then retries the recovery.
    pub fn recover_sequences(&self) -> PgResult<()> {
        self.prelogged_sequences.recover(&self.shared.engine)
    }
}

fn skip_reserved_values(sequence: ListedSequence, engine: &Engine) -> PgResult<()> {
    if engine.space().relation(RelKey::main(sequence.node))?.is_some() {
        let heap = engine.heap(sequence.node, sequence.table)?;
        heap.change_sequence_row(None, |row| Ok(row.after_reserved_values(sequence.increment)))?;
    }
    Ok(())
}
