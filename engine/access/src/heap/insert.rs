//! Insertion: finds a page with enough free space, and stores rows on it.

use redoubt_buffer::{AccessHint, BlockNo, LatchHandle, Mtr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{MAX_ITEM_BYTES, Op, PAGE_BYTES, SLOT_BYTES};
use redoubt_txn::{CommandId, PredicateCheckTarget, Txn, Xid};

use crate::heap::page::{SPECIAL_BYTES, first_free_slot, has_free_space};
use crate::heap::visibility_map::BlockToModify;
use crate::heap::{Heap, MAX_TUPLE_BYTES};
use crate::tuple::{Tid, TupleRef, init_header};

/// Options for inserting rows into a table.
#[derive(Clone, Copy, Debug)]
pub struct InsertOptions<'a> {
    /// The table's TOAST options. If they are `None`, large values are not compressed.
    pub toast: Option<&'a super::ToastOptions>,
    /// How full insertions may make a page, in percent. The rest is reserved for updates.
    pub fillfactor: u8,
    /// Whether a row that does not fit on the current page starts a new page, rather than using free space on an
    /// earlier one.
    pub append_only: bool,
}

impl Default for InsertOptions<'_> {
    fn default() -> Self {
        Self { fillfactor: 100, toast: None, append_only: false }
    }
}

impl InsertOptions<'_> {
    /// Returns these options in append-only mode, for new storage whose rows must stay in order.
    #[must_use]
    pub fn with_append_only(self) -> Self {
        Self { append_only: true, ..self }
    }

    fn fillfactor_reserve_bytes(self, row_bytes: usize) -> usize {
        // A row that is larger than the fill factor allows may use a nearly empty page.
        const NEARLY_EMPTY_PAGE_FREE_BYTES: usize = MAX_TUPLE_BYTES - PAGE_BYTES / 64;
        let reserve = PAGE_BYTES * (100 - usize::from(self.fillfactor.clamp(10, 100))) / 100;
        reserve.min(NEARLY_EMPTY_PAGE_FREE_BYTES.saturating_sub(row_bytes))
    }
}

/// The size of a redo operation, excluding the tuple that it carries.
pub(super) const REDO_OP_OVERHEAD_BYTES: usize = 16;

/// The kind of rows that a multi-row insertion stores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MultiInsertKind {
    /// The transaction's own new rows.
    New,
    /// New, frozen rows, whose pages are marked all-visible.
    AllVisible,
    /// Rows that a table rewrite copies into the table's new storage. They cause no conflicts with serializable
    /// transactions.
    Copied,
}

/// A latched page with enough free space for a row.
struct InsertionPage<'p> {
    mtr: Mtr<'p>,
    page: LatchHandle,
    target: BlockToModify,
    block: BlockNo,
}

impl InsertionPage<'_> {
    fn add_row(&mut self, row: &[u8]) -> Tid {
        let slot = first_free_slot(self.mtr.page(self.page));
        self.mtr.change(self.page, &Op::InsertItem { slot: slot - 1, bytes: row, shifts_slots: false });
        Tid::new(self.block, slot)
    }

    fn is_empty(&self) -> bool {
        self.mtr.page(self.page).slot_count() == 0
    }

    fn has_room_for(&self, row: &[u8], options: InsertOptions) -> bool {
        has_free_space(self.mtr.page(self.page), row.len(), options.fillfactor_reserve_bytes(row.len()))
    }

    /// Whether the page's first row has the same `xmin` as `row`.
    fn was_begun_by_writer_of(&self, row: &[u8]) -> bool {
        let xmin = |row| TupleRef::new(row).map(TupleRef::xmin);
        self.mtr.page(self.page).item(0).is_some_and(|first| xmin(first) == xmin(row))
    }

    fn record_change(&mut self, heap: &Heap) {
        self.target.record_change(heap, &mut self.mtr, self.page);
    }

    /// `is_loaded` means that this insertion has filled the page, and that all its rows are new.
    fn commit(mut self, is_loaded: bool) {
        if is_loaded {
            self.mtr.log_as_compressed_image(self.page);
        }
        self.mtr.commit();
    }
}

impl Heap {
    /// Inserts a row built by [`crate::form_tuple`], and returns its TID. Fills in the row's header.
    ///
    /// # Errors
    /// `54000` if the row does not fit on a page, or an error from the volume.
    pub fn insert(&self, txn: &Txn, tuple: &mut [u8], options: InsertOptions) -> PgResult<Tid> {
        init_header(tuple, self.xid_for_write(txn)?, txn.command_id_for_write(), 0);
        let tid = self.insert_with_header(txn, tuple, options)?;
        self.record_serializable_write(txn, PredicateCheckTarget::NewRow)?;
        Ok(tid)
    }

    /// Inserts a row that is visible to every snapshot. The storage must have been created in this subtransaction, so
    /// that a rollback removes the row.
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn insert_frozen(&self, txn: &Txn, tuple: &mut [u8], options: InsertOptions) -> PgResult<Tid> {
        init_header(tuple, Xid::FROZEN, CommandId::FIRST, 0);
        self.insert_with_header(txn, tuple, options)
    }

    pub(super) fn insert_with_header(
        &self,
        txn: &Txn,
        tuple: &mut [u8],
        options: InsertOptions,
    ) -> PgResult<Tid> {
        let shortened = self.toast_row(txn, tuple, None, options.toast)?;
        let stored = shortened.toasted_row.as_deref().unwrap_or(tuple);
        check_size(stored)?;
        let mut roomy = self.latch_page_for_insert(txn, stored.len(), options, 1, false)?;
        let is_loaded = stored.len() > PAGE_BYTES / 2 && roomy.is_empty();
        let tid = roomy.add_row(stored);
        roomy.record_change(self);
        roomy.commit(is_loaded);
        Ok(tid)
    }

    /// Inserts many rows, with one mini-transaction per page, and appends their TIDs to `tids`.
    ///
    /// # Errors
    /// Same as [`Heap::insert`]. Rows inserted before the error remain, as rows of a transaction that will abort.
    pub fn multi_insert(
        &self,
        txn: &Txn,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        self.multi_insert_new(txn, MultiInsertKind::New, tuples, options, tids)
    }

    /// Like [`Heap::multi_insert`], for COPY FREEZE: the rows are visible to every snapshot, and vacuum need not visit
    /// the pages that they fill. Rows are frozen only if the storage was created in this subtransaction, so that a
    /// rollback removes them.
    ///
    /// # Errors
    /// Same as [`Heap::multi_insert`].
    pub fn multi_insert_frozen(
        &self,
        txn: &Txn,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        let xid = self.xid_for_write(txn)?;
        let is_new = self.space.creating_xid(self.main_fork.key()) == xid.get();
        let rows = if is_new { MultiInsertKind::AllVisible } else { MultiInsertKind::New };
        self.multi_insert_new(txn, rows, tuples, options, tids)
    }

    fn multi_insert_new(
        &self,
        txn: &Txn,
        rows: MultiInsertKind,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        let xid = self.xid_for_write(txn)?;
        let command = txn.command_id_for_write();
        let infomask = if rows == MultiInsertKind::AllVisible { crate::tuple::mask::FROZEN } else { 0 };
        tuples.iter_mut().for_each(|tuple| init_header(tuple, xid, command, infomask));
        self.multi_insert_with_headers(txn, rows, tuples, options, tids)
    }

    /// Inserts rows whose headers are already filled in.
    pub(super) fn multi_insert_with_headers(
        &self,
        txn: &Txn,
        rows: MultiInsertKind,
        tuples: &mut [Vec<u8>],
        options: InsertOptions,
        tids: &mut Vec<Tid>,
    ) -> PgResult<()> {
        let is_frozen = rows == MultiInsertKind::AllVisible;
        let mut whole = Vec::new();
        for (at, tuple) in tuples.iter_mut().enumerate() {
            if let Some(short) = self.toast_row(txn, tuple, None, options.toast)?.toasted_row {
                whole.push((at, std::mem::replace(tuple, short)));
            }
            check_size(tuple)?;
        }
        let is_bulk_load =
            tuples.iter().map(|tuple| tuple.len() + SLOT_BYTES).sum::<usize>() >= PAGE_BYTES / 2;
        let mut rest = &*tuples;
        while let Some(first) = rest.first() {
            let mut roomy = self.latch_page_for_insert(txn, first.len(), options, rest.len(), is_frozen)?;
            let was_empty = roomy.is_empty();
            // A batch usually ends within a page, which the next batch fills.
            let has_only_new_rows =
                was_empty || rows == MultiInsertKind::Copied || roomy.was_begun_by_writer_of(first);
            let mut bytes_left = MULTI_INSERT_MTR_BYTES;
            while let Some((tuple, behind)) = rest.split_first() {
                if !roomy.has_room_for(tuple, options) || bytes_left < tuple.len() + REDO_OP_OVERHEAD_BYTES {
                    break;
                }
                bytes_left -= tuple.len() + REDO_OP_OVERHEAD_BYTES;
                tids.push(roomy.add_row(tuple));
                rest = behind;
            }
            if is_frozen {
                if let Some(map) = roomy.target.visibility_map_page.as_ref().filter(|_| was_empty) {
                    self.mark_all_visible(&mut roomy.mtr, roomy.page, map, roomy.block);
                }
            } else {
                roomy.record_change(self);
            }
            let is_full = !roomy.has_room_for(rest.first().unwrap_or(first), options);
            roomy.commit(is_bulk_load && has_only_new_rows && is_full);
            if rows != MultiInsertKind::Copied {
                self.record_serializable_write(txn, PredicateCheckTarget::NewRow)?;
            }
        }
        // Restore the untoasted rows, because the caller may read them again and cannot decode TOAST pointers.
        whole.into_iter().for_each(|(at, tuple)| tuples[at] = tuple);
        Ok(())
    }

    /// Finds and latches a page on which a row of `len` bytes fits, in a mini-transaction with space for `rows` such
    /// rows.
    fn latch_page_for_insert(
        &self,
        txn: &Txn,
        len: usize,
        options: InsertOptions,
        rows: usize,
        needs_visibility_map: bool,
    ) -> PgResult<InsertionPage<'_>> {
        self.throttle(txn)?;
        let reserve = options.fillfactor_reserve_bytes(len);
        let mut tried = None;
        loop {
            let block = self.next_candidate_block(txn, len, options, tried)?;
            let mut target = self.pin_for_change(block)?;
            if needs_visibility_map {
                target.visibility_map_page = Some(self.pin_visibility_map(block)?);
            }
            let mut mtr = self.pool().begin_mtr(2, insert_mtr_bytes(len, rows))?;
            let page = match target.latch(&mut mtr) {
                Ok(page) => page,
                Err(_) => continue,
            };
            if has_free_space(mtr.page(page), len, reserve) {
                return Ok(InsertionPage { mtr, page, target, block });
            }
            tried = Some((block, mtr.page(page).reclaimable_free_bytes()));
        }
    }

    /// Returns a pinned block other than `except` that had space for a row of `len` bytes when it was checked.
    pub(super) fn pin_block_with_free_space(
        &self,
        txn: &Txn,
        len: usize,
        options: InsertOptions,
        except: BlockNo,
    ) -> PgResult<BlockToModify> {
        let mut tried = None;
        loop {
            let block = self.next_candidate_block(txn, len, options, tried)?;
            let mut target = BlockToModify { pin: self.pin(block)?, block, visibility_map_page: None };
            let (fits, free) = self.inspect_block_and_pin_vm_page(&mut target, |page| {
                (
                    has_free_space(page, len, options.fillfactor_reserve_bytes(len)),
                    page.reclaimable_free_bytes(),
                )
            })?;
            if block != except && fits {
                return Ok(target);
            }
            // The old version's block is known to be full.
            let free = if block == except { 0 } else { free };
            tried = Some((block, free));
        }
    }

    /// Returns the next block to try. `tried` is the previous block, which was too full, with its free space. The order
    /// is: this connection's last block, a block from the free-space map, the last block, a new block. This matches
    /// PostgreSQL, and so gives the same physical row order.
    fn next_candidate_block(
        &self,
        txn: &Txn,
        len: usize,
        options: InsertOptions,
        tried: Option<(BlockNo, usize)>,
    ) -> PgResult<BlockNo> {
        let backend = txn.backend().id().get();
        let wanted = len + SLOT_BYTES + options.fillfactor_reserve_bytes(len);
        let known = match tried {
            None => {
                let target = match self.insert_target(backend) {
                    Some(block) => Some(block),
                    None => {
                        self.load_free_space()?;
                        self.free_space.find(wanted)
                    }
                };
                target.filter(|&block| block < self.nblocks()).or_else(|| self.nblocks().checked_sub(1))
            }
            Some(_) if options.append_only => None,
            Some((block, free)) => {
                let neighbour = self.free_space.record_and_find(block, free, wanted);
                let found = neighbour.or_else(|| self.free_space.find(wanted));
                found.filter(|&other| other != block && other < self.nblocks()).inspect(|&other| {
                    // The next insertions, from any connection, will use the following blocks with free space, so
                    // prefetch them.
                    if self.space.must_fetch(&self.main_fork, other) {
                        self.read_ahead(
                            self.free_space.find_several_in_group(
                                other,
                                wanted,
                                self.max_read_ahead_blocks() / 2,
                            ),
                            AccessHint::Normal,
                        );
                    }
                })
            }
        };
        let block = match known {
            Some(block) => block,
            None => self.extend()?.0,
        };
        self.set_insert_target(backend, block);
        Ok(block)
    }
}

/// The mini-transaction (MTR) space needed to clear a block's all-visible flag and its visibility map bit.
const CLEAR_VISIBLE_MTR_BYTES: usize = 32;
/// The mini-transaction (MTR) space needed for a page full of small rows. Their redo operations take more space than
/// the rows themselves.
const MULTI_INSERT_MTR_BYTES: usize = 2 * PAGE_BYTES;

fn insert_mtr_bytes(len: usize, rows: usize) -> usize {
    if rows == 1 {
        len + REDO_OP_OVERHEAD_BYTES + CLEAR_VISIBLE_MTR_BYTES
    } else {
        MULTI_INSERT_MTR_BYTES + CLEAR_VISIBLE_MTR_BYTES
    }
}

/// Fails with `54000` if the row does not fit on a page.
pub(super) fn check_size(tuple: &[u8]) -> PgResult<()> {
    const { assert!(MAX_TUPLE_BYTES + SPECIAL_BYTES == MAX_ITEM_BYTES) };
    if tuple.len() <= MAX_TUPLE_BYTES {
        return Ok(());
    }
    let message = format!("row is too big: size {}, maximum size {MAX_TUPLE_BYTES}", tuple.len());
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message))
}
