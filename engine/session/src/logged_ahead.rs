//! Sequences that are logged ahead, so that a transaction which only takes values seldom waits for the log (decision 16).
//!
//! Every `nextval` changes the sequence's row. For a sequence that is listed in the volume, the row also reserves the next
//! `log_cnt` values: the next writer skips them. So an answer waits only for the first record of its reservation.

use parking_lot::Mutex;
use redoubt_access::{Engine, TableId};
use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{FreeingSpace, LOGGED_AHEAD_NODE, RelKey, RelNode, Space, kinds};
use redoubt_commands::sequence::{MAX_ROW_BYTES, ROW, SequenceRow};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Op, PatchTarget};
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicBool, Ordering};

const KEY: RelKey = RelKey::main(LOGGED_AHEAD_NODE);
/// A failover reads so many sequences at most. A further one takes the place of the oldest.
const ENTRIES: usize = 64;
const ENTRY_BYTES: usize = 32;
const EMPTY_LIST: [u8; ENTRIES * ENTRY_BYTES] = [0; ENTRIES * ENTRY_BYTES];
/// So many of a session's commits wait before it lists a sequence. Occasional use then leaves no gap after a crash.
const WAITS_BEFORE_LISTING: u8 = 2;

/// An entry of the list. A sequence gets other storage when its increment changes.
#[derive(Clone, Copy)]
pub(crate) struct Sequence {
    pub(crate) node: RelNode,
    pub(crate) table: TableId,
    pub(crate) increment: i64,
}

impl Sequence {
    fn encode(self) -> [[u8; 8]; 4] {
        [self.node.0.into(), self.table.database.into(), self.table.relation.into(), self.increment]
            .map(i64::to_le_bytes)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let [node, database, relation] = [0, 8, 16].map(|at| u64_at(bytes, at) as u32);
        let (table, increment) = (TableId { database, relation }, u64_at(bytes, 24) as i64);
        (node != 0).then_some(Self { node: RelNode(node), table, increment })
    }

    /// `log_cnt` counts no value beyond the sequence's bounds, so the sum fits even if the product does not.
    fn last_reserved(self, row: SequenceRow) -> i64 {
        row.last_value.wrapping_add(row.log_cnt.wrapping_mul(self.increment))
    }

    fn skip_reserved(self, engine: &Engine) -> PgResult<()> {
        if engine.space().relation(RelKey::main(self.node))?.is_some() {
            engine.heap(self.node, self.table)?.modify_in_place(ROW, MAX_ROW_BYTES, |old| {
                let row = SequenceRow::read(old)?;
                SequenceRow { last_value: self.last_reserved(row), log_cnt: 0, ..row }.form().map(Some)
            })?;
        }
        Ok(())
    }
}

/// The sequences that a session may ask to have listed.
#[derive(Default)]
pub(crate) struct Unlisted {
    /// The last one that it has taken a value of since its last commit.
    pub(crate) last: Option<Sequence>,
    waits: u8,
}

impl Unlisted {
    /// At a commit: which sequence to list. One that has written waits for the log anyway.
    pub(crate) fn take(&mut self, has_written: bool) -> Option<Sequence> {
        let sequence = self.last.take().filter(|_| !has_written)?;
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
    /// Skips the values that the last writer may have handed out, unless that is done.
    pub(crate) fn recover(&self, engine: &Engine) -> PgResult<()> {
        if self.is_recovered.load(Ordering::Acquire) {
            return Ok(());
        }
        let (_list, _even_on_a_full_disk) = (self.list.lock(), FreeingSpace::begin());
        if !self.is_recovered.load(Ordering::Acquire) {
            let listed = read_list(engine.space())?;
            listed.iter().try_for_each(|sequence| sequence.skip_reserved(engine))?;
            if !listed.is_empty() {
                write_list(engine.space(), 0, &EMPTY_LIST)?;
            }
            self.is_recovered.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Lists a sequence, unless another session is busy with the list.
    pub(crate) fn add(&self, space: &Space, sequence: Sequence) -> PgResult<()> {
        let Some(mut list) = self.list.try_lock() else { return Ok(()) };
        if list.is_closed || self.reservations.lock().current.contains_key(&sequence.node) {
            return Ok(());
        }
        let entry = list.added % ENTRIES;
        self.reservations.lock().current.retain(|_, reservation| reservation.entry != entry);
        write_list(space, entry, sequence.encode().as_flattened())?;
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
            new.log_cnt < old.log_cnt && sequence.last_reserved(old) == sequence.last_reserved(new)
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
            space.pool().wait_durable(write_list(space, 0, &EMPTY_LIST)?)?;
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

fn read_list(space: &Space) -> PgResult<Vec<Sequence>> {
    let Some(relation) = space.relation(KEY)?.filter(|relation| relation.nblocks() > 0) else {
        return Ok(Vec::new());
    };
    let pin = space.pin(&relation, 0)?;
    let page = pin.read();
    if page.kind() != kinds::LOGGED_AHEAD || page.special().len() != EMPTY_LIST.len() {
        return Err(PgError::new(
            code::DATA_CORRUPTED,
            "the list of sequences that are logged ahead is damaged",
        ));
    }
    Ok(page.special().chunks(ENTRY_BYTES).filter_map(Sequence::decode).collect())
}

fn write_list(space: &Space, first_entry: usize, bytes: &[u8]) -> PgResult<Lsn> {
    let relation = space.relation(KEY)?.map_or_else(|| space.create_relation(KEY, 0), Ok)?;
    if relation.nblocks() == 0 {
        space.extend(&relation, kinds::LOGGED_AHEAD, &EMPTY_LIST)?;
    }
    let pin = space.pin(&relation, 0)?;
    let mut mtr = space.pool().begin_mtr(1, bytes.len() + 32)?;
    let (page, offset) = (mtr.latch(&pin), (first_entry * ENTRY_BYTES) as u16);
    mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes });
    Ok(mtr.commit())
}
