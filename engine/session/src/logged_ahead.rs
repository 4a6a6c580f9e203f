//! Sequences that are logged ahead, so that a transaction which only takes values seldom waits for the log (decision 16).
//!
//! Every `nextval` changes the sequence's row. For a sequence that is listed in the volume, the row also reserves the next
//! `log_cnt` values: the next writer skips them. So an answer waits only for the first record of its reservation.

use parking_lot::Mutex;
use redoubt_access::sequence_list::{self, ENTRIES, Sequence};
use redoubt_access::{Engine, TableId};
use redoubt_buffer::{FreeingSpace, RelKey, RelNode, Space};
use redoubt_commands::sequence::{MAX_ROW_BYTES, ROW, SequenceRow};
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// So many of a session's commits wait before it lists a sequence. Occasional use then leaves no gap after a crash.
const WAITS_BEFORE_LISTING: u8 = 2;

/// The sequences that a session may ask to have listed.
#[derive(Default)]
pub(crate) struct Unlisted {
    /// The last one that it has taken a value of, and the `local_xid` of that transaction.
    pub(crate) last: Option<(Sequence, u32)>,
    waits: u8,
}

impl Unlisted {
    /// At a commit: which sequence to list. One that has written waits for the log anyway.
    pub(crate) fn take(&mut self, local_xid: u32, has_written: bool) -> Option<Sequence> {
        let (sequence, _) =
            self.last.take().filter(|(_, taken_in)| *taken_in == local_xid && !has_written)?;
        self.waits = self.waits.saturating_add(1);
        (self.waits > WAITS_BEFORE_LISTING).then_some(sequence)
    }
}

/// The writer's list.
#[derive(Default)]
pub(crate) struct LoggedAhead {
    is_recovered: AtomicBool,
    /// Held while the list in the volume changes.
    list: Mutex<List>,
    /// Taken under page latches. A sequence comes here after its entry is in the log, and leaves before that is overwritten.
    reservations: Mutex<Reservations>,
}

#[derive(Default)]
struct List {
    added: usize,
    is_closed: bool,
}

#[derive(Default)]
struct Reservations {
    last_number: u64,
    current: FxHashMap<RelNode, Reservation>,
}

struct Reservation {
    entry: usize,
    number: u64,
    /// A record that makes it.
    lsn: Option<Lsn>,
}

impl LoggedAhead {
    /// Skips the values that the last writer may have handed out, unless that is done. A reader leaves it for its promotion.
    pub(crate) fn recover(&self, engine: &Engine) -> PgResult<()> {
        if self.is_recovered.load(Ordering::Acquire) || engine.pool().is_replaying() {
            return Ok(());
        }
        let (_list, _even_on_a_full_disk) = (self.list.lock(), FreeingSpace::begin());
        if !self.is_recovered.load(Ordering::Acquire) {
            let listed = sequence_list::read(engine.space())?;
            for sequence in &listed {
                let TableId { database, relation } = sequence.table;
                skip_reserved(*sequence, engine).map_err(|error| {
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

    /// Lists a sequence, unless another session is busy with the list. In a full list it takes the place of the oldest.
    pub(crate) fn add(&self, space: &Space, sequence: Sequence) -> PgResult<()> {
        let Some(mut list) = self.list.try_lock() else { return Ok(()) };
        if list.is_closed
            || self.reservations.lock().current.contains_key(&sequence.node)
            || space.relation(RelKey::main(sequence.node))?.is_none()
        {
            return Ok(());
        }
        let entry = list.added % ENTRIES;
        self.reservations.lock().current.retain(|_, reservation| reservation.entry != entry);
        sequence_list::set(space, entry, sequence)?;
        list.added += 1;
        let Reservations { last_number, current } = &mut *self.reservations.lock();
        *last_number += 1;
        current.insert(sequence.node, Reservation { entry, number: *last_number, lsn: None });
        Ok(())
    }

    /// Under the row's latch: the number of the reservation that a change belongs to, if the sequence is listed.
    /// `taken_from` is the old row, unless the new one was set.
    pub(crate) fn reserve(
        &self,
        sequence: Sequence,
        taken_from: Option<SequenceRow>,
        new: SequenceRow,
    ) -> Option<u64> {
        let Reservations { last_number, current } = &mut *self.reservations.lock();
        let reservation = current.get_mut(&sequence.node)?;
        let covers = |old: SequenceRow| {
            new.log_cnt < old.log_cnt && last_reserved(sequence, old) == last_reserved(sequence, new)
        };
        if !taken_from.is_some_and(covers) {
            *last_number += 1;
            (reservation.number, reservation.lsn) = (*last_number, None);
        }
        Some(reservation.number)
    }

    /// How far the log must be durable for that change, which is at `lsn`.
    pub(crate) fn position_of(&self, node: RelNode, number: u64, lsn: Lsn) -> Lsn {
        match self.reservations.lock().current.get_mut(&node) {
            Some(reservation) if reservation.number == number => *reservation.lsn.get_or_insert(lsn),
            _ => lsn,
        }
    }

    /// Empties the list for good, so that a clean stop leaves no gaps.
    pub(crate) fn close(&self, space: &Space) -> PgResult<()> {
        let mut list = self.list.lock();
        list.is_closed = true;
        self.reservations.lock().current.clear();
        if std::mem::take(&mut list.added) > 0 {
            space.pool().wait_durable(sequence_list::clear(space)?)?;
        }
        Ok(())
    }
}

impl crate::Instance {
    /// For a new writer: skips the values of sequences that the last one may have handed out.
    ///
    /// # Errors
    /// Those of reading and writing pages. Each `nextval` then tries again.
    pub fn recover_sequences(&self) -> PgResult<()> {
        self.logged_ahead.recover(&self.shared.engine)
    }
}

/// `log_cnt` counts no value beyond the sequence's bounds, so the sum fits even if the product does not.
fn last_reserved(sequence: Sequence, row: SequenceRow) -> i64 {
    row.last_value.wrapping_add(row.log_cnt.wrapping_mul(sequence.increment))
}

fn skip_reserved(sequence: Sequence, engine: &Engine) -> PgResult<()> {
    if engine.space().relation(RelKey::main(sequence.node))?.is_some() {
        engine.heap(sequence.node, sequence.table)?.modify_in_place(ROW, MAX_ROW_BYTES, |old| {
            let row = SequenceRow::read(old)?;
            SequenceRow { last_value: last_reserved(sequence, row), log_cnt: 0, ..row }.form().map(Some)
        })?;
    }
    Ok(())
}
