//! Insertion: finding a page with room, and putting rows there.

use redoubt_buffer::{Access, BlockNo, Latched, Mtr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{MAX_ITEM_BYTES, Op, PAGE_BYTES, SLOT_BYTES};
use redoubt_txn::{CommandId, Txn, Write, Xid};

use crate::heap::page::{SPECIAL_BYTES, free_slot, has_room};
use crate::heap::visibility_map::ChangeTarget;
use crate::heap::{Heap, MAX_TUPLE_BYTES};
use crate::tuple::{Tid, stamp_new};

/// How to insert.
#[derive(Clone, Copy, Debug)]
pub struct InsertOptions<'a> {
    /// Without it long values are not compressed.
    pub long_values: Option<&'a super::LongValues>,
    /// How full insertions make a page, in percent; the rest is kept for updates.
    pub fillfactor: u8,
    /// A row that does not fit its page begins a new one, and fills no gap in an earlier page.
    pub appends: bool,
}

impl Default for InsertOptions<'_> {
    fn default() -> Self {
        Self { fillfactor: 100, long_values: None, appends: false }
    }
}

impl InsertOptions<'_> {
    /// For new storage whose rows have to keep their order.
    #[must_use]
    pub fn appending(self) -> Self {
        Self { appends: true, ..self }
    }

    fn reserve_bytes(self, row_bytes: usize) -> usize {
        // A row that is longer than the fill factor allows is content with a page that is nearly empty.
        const NEARLY_EMPTY_BYTES: usize = MAX_TUPLE_BYTES - PAGE_BYTES / 64;
        let reserve = PAGE_BYTES * (100 - usize::from(self.fillfactor.clamp(10, 100))) / 100;
        reserve.min(NEARLY_EMPTY_BYTES.saturating_sub(row_bytes))
    }
}

/// Room for an operation's own bytes beside the tuple's.
pub(super) const OP_BYTES: usize = 16;

/// What the rows of a multi-row insertion are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    /// The transaction's own new rows.
    New,
    /// New, frozen rows, whose pages are marked all-visible.
    AllVisible,
    /// Rows for storage that replaces a table's. They conflict with no serializable transaction.
    Copied,
}

/// A latched page with room for a row.
struct Roomy<'p> {
    mtr: Mtr<'p>,
    page: Latched,
    target: ChangeTarget,
    block: BlockNo,
}

impl Roomy<'_> {
    fn put(&mut self, row: &[u8]) -> Tid {
        let slot = free_slot(self.mtr.page(self.page));
        self.mtr.change(self.page, &Op::InsertItem { slot: slot - 1, bytes: row, shift: false });
        Tid::new(self.block, slot)
    }

    fn commit(mut self) {
        self.target.changed(&mut self.mtr, self.page);
        self.mtr.commit();
    }
}

impl Heap {
    /// Inserts a row made by [`crate::form_tuple`] and returns its place. Fills in the row's header.
    ///
    /// # Errors
    /// `54000` when it is longer than a page holds, or what the volume says.
    pub fn insert(&self, txn: &Txn, tuple: &mut [u8], options: InsertOptions) -> PgResult<Tid> {
        stamp_new(tuple, self.xid_of(txn)?, txn.command_for_write(), 0);
        let tid = self.insert_stamped(txn, tuple, options)?;
        self.note_write(txn, Write::NewRow)?;
        Ok(tid)
    }

    /// Inserts a row that every snapshot sees. The storage must be new in this subtransaction, so that it goes if that fails.
    ///
    /// # Errors
    /// As [`Heap::insert`].
    pub fn insert_frozen(&self, txn: &Txn, tuple: &mut [u8], options: InsertOptions) -> PgResult<Tid> {
        stamp_new(tuple, Xid::FROZEN, CommandId::FIRST, 0);
        self.insert_stamped(txn, tuple, options)
    }

    pub(super) fn insert_stamped(
        &self,
        txn: &Txn,
        tuple: &mut [u8],
        options: InsertOptions,
    ) -> PgResult<Tid> {
        let shortened = self.shorten(txn, tuple, None, options.long_values)?;
        let stored = shortened.row.as_deref().unwrap_or(tuple);
        check_size(stored)?;
        let mut roomy = self.page_with_room(txn, stored.len(), options, 1, false)?;
        let tid = roomy.put(stored);
        roomy.commit();
        Ok(tid)
    }

    /// Inserts many rows, as many per mini-transaction as a page takes, and appends their places to `tids`.
    ///
    /// # Errors
    /// As [`Heap::insert`]; the rows inserted before stay, as rows of a transaction that will fail.
    pub fn multi_insert(
        &self,
        txn: &Txn,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        self.insert_all(txn, self.xid_of(txn)?, tuples, options, tids)
    }

    /// The same for COPY FREEZE: every snapshot sees the rows, and vacuum need not visit the pages that they fill. They are
    /// ordinary rows unless the storage is new in this subtransaction, so that it goes if that fails.
    ///
    /// # Errors
    /// As [`Heap::multi_insert`].
    pub fn multi_insert_frozen(
        &self,
        txn: &Txn,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        let xid = self.xid_of(txn)?;
        let is_new = self.space.creator(self.main.key()) == xid.get();
        self.insert_all(txn, if is_new { Xid::FROZEN } else { xid }, tuples, options, tids)
    }

    fn insert_all(
        &self,
        txn: &Txn,
        xid: Xid,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        let command = txn.command_for_write();
        tuples.iter_mut().for_each(|tuple| stamp_new(tuple, xid, command, 0));
        let rows = if xid == Xid::FROZEN { Rows::AllVisible } else { Rows::New };
        self.multi_insert_stamped(txn, rows, tuples, options, tids)
    }

    /// Inserts rows whose headers are filled in.
    pub(super) fn multi_insert_stamped(
        &self,
        txn: &Txn,
        rows: Rows,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        let is_frozen = rows == Rows::AllVisible;
        let mut whole = Vec::new();
        for (at, tuple) in tuples.iter_mut().enumerate() {
            if let Some(short) = self.shorten(txn, tuple, None, options.long_values)?.row {
                whole.push((at, std::mem::replace(tuple, short)));
            }
            check_size(tuple)?;
        }
        let mut rest = &*tuples;
        while let Some(first) = rest.first() {
            let mut roomy = self.page_with_room(txn, first.len(), options, rest.len(), is_frozen)?;
            let was_empty = roomy.mtr.page(roomy.page).slot_count() == 0;
            let mut bytes_left = MULTI_INSERT_BYTES;
            while let Some((tuple, behind)) = rest.split_first() {
                let page = roomy.mtr.page(roomy.page);
                if !has_room(page, tuple.len(), options.reserve_bytes(tuple.len()))
                    || bytes_left < tuple.len() + OP_BYTES
                {
                    break;
                }
                bytes_left -= tuple.len() + OP_BYTES;
                tids.push(roomy.put(tuple));
                rest = behind;
            }
            if is_frozen {
                if let Some(map) = roomy.target.map.as_ref().filter(|_| was_empty) {
                    self.mark_all_visible(&mut roomy.mtr, roomy.page, map, roomy.block);
                }
                roomy.mtr.commit();
            } else {
                roomy.commit();
            }
            if rows != Rows::Copied {
                self.note_write(txn, Write::NewRow)?;
            }
        }
        // The caller may read the rows again, which it could not with references in them.
        whole.into_iter().for_each(|(at, tuple)| tuples[at] = tuple);
        Ok(())
    }

    /// Finds and latches a page where a row of `len` bytes fits, in an MTR with a budget for `rows` of them.
    fn page_with_room(
        &self,
        txn: &Txn,
        len: usize,
        options: InsertOptions,
        rows: usize,
        needs_map: bool,
    ) -> PgResult<Roomy<'_>> {
        self.pool().throttle()?;
        let reserve = options.reserve_bytes(len);
        let mut tried = None;
        loop {
            let block = self.candidate(txn, len, options, tried)?;
            let mut target = self.pin_for_change(block)?;
            if needs_map {
                target.map = Some(self.pin_map(block)?);
            }
            let mut mtr = self.pool().begin_mtr(2, budget_bytes(len, rows))?;
            let page = match target.latch(&mut mtr) {
                Ok(page) => page,
                Err(_) => continue,
            };
            if has_room(mtr.page(page), len, reserve) {
                return Ok(Roomy { mtr, page, target, block });
            }
            tried = Some((block, mtr.page(page).reclaimable_free_bytes()));
        }
    }

    /// A block other than `except` with room for a row of `len` bytes, as far as anybody knows.
    pub(super) fn block_with_room(
        &self,
        txn: &Txn,
        len: usize,
        options: InsertOptions,
        except: BlockNo,
    ) -> PgResult<ChangeTarget> {
        let mut tried = None;
        loop {
            let block = self.candidate(txn, len, options, tried)?;
            let mut target = ChangeTarget { pin: self.pin(block)?, block, map: None };
            let (fits, free) = self.look_before_change(&mut target, |page| {
                (has_room(page, len, options.reserve_bytes(len)), page.reclaimable_free_bytes())
            })?;
            if block != except && fits {
                return Ok(target);
            }
            // The old version's own block is known to be full.
            let free = if block == except { 0 } else { free };
            tried = Some((block, free));
        }
    }

    /// The next block to try, after one that had too little room (with what it had): what this connection used
    /// last; what the free-space map knows; the last block; a new one. The order is PostgreSQL's, and so is the
    /// order of rows that follows from it.
    fn candidate(
        &self,
        txn: &Txn,
        len: usize,
        options: InsertOptions,
        tried: Option<(BlockNo, usize)>,
    ) -> PgResult<BlockNo> {
        let backend = txn.backend().id().get();
        let wanted = len + SLOT_BYTES + options.reserve_bytes(len);
        let known = match tried {
            None => {
                let target = match self.target(backend) {
                    Some(block) => Some(block),
                    None => {
                        self.load_free_space()?;
                        self.free.find(wanted)
                    }
                };
                target.filter(|&block| block < self.nblocks()).or_else(|| self.nblocks().checked_sub(1))
            }
            Some(_) if options.appends => None,
            Some((block, free)) => {
                let neighbour = self.free.record_and_find(block, free, wanted);
                neighbour.filter(|&other| other != block && other < self.nblocks()).inspect(|&other| {
                    // The next insertions will go to the next scraps of free space, whoever makes them.
                    if self.space.must_fetch(&self.main, other) {
                        self.read_ahead(
                            self.free.neighbours_with(other, wanted, self.most_ahead() / 2),
                            Access::Normal,
                        );
                    }
                })
            }
        };
        let block = match known {
            Some(block) => block,
            None => self.extend()?.0,
        };
        self.set_target(backend, block);
        Ok(block)
    }
}

/// Clearing the block's flag and its bit in the map.
const FLAG_BYTES: usize = 32;
/// A page's worth of small rows, whose operations take more than the rows alone.
const MULTI_INSERT_BYTES: usize = 2 * PAGE_BYTES;

fn budget_bytes(len: usize, rows: usize) -> usize {
    if rows == 1 { len + OP_BYTES + FLAG_BYTES } else { MULTI_INSERT_BYTES + FLAG_BYTES }
}

/// `54000` for a row that no page holds.
pub(super) fn check_size(tuple: &[u8]) -> PgResult<()> {
    const { assert!(MAX_TUPLE_BYTES + SPECIAL_BYTES == MAX_ITEM_BYTES) };
    if tuple.len() <= MAX_TUPLE_BYTES {
        return Ok(());
    }
    let message = format!("row is too big: size {}, maximum size {MAX_TUPLE_BYTES}", tuple.len());
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message))
}
