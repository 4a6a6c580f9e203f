//! Updates, which store a new version of a row, on the same page if it fits, and mark the old version as replaced.
//!
//! If no indexed column changes and the page has enough free space, the new version is heap-only (HOT): index entries
//! keep pointing to the root of the chain, and none is added. The page is pruned if that is needed to free space.

use redoubt_buffer::{LatchHandle, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Op, Page, PatchTarget};
use redoubt_txn::progress::Command;
use redoubt_txn::{LockWait, PredicateCheckTarget, RowAction, RowLockMode, Txn, Xid, XidState};

use crate::heap::Heap;
use crate::heap::fetch::FetchBuf;
use crate::heap::insert::{InsertOptions, REDO_OP_OVERHEAD_BYTES, check_size};
use crate::heap::modify::{AttemptFailure, RowLockQueueEntry, TmResult, no_such_row_error, satisfies_update};
use crate::heap::page::{Item, first_free_slot, has_free_space, items, mark_prunable, prune_hint, tuple};
use crate::heap::prune::{
    MAX_HOT_UPDATE_RESERVE_PERCENT, PRUNING_MTR_BYTES, PrunePlan, hot_update_reserve_bytes, is_worth_pruning,
};
use crate::heap::toast::TOAST_THRESHOLD_BYTES;
use crate::heap::visibility_map::BlockToModify;
use crate::tuple::{Tid, XMAX_OFFSET, encode_xmax_fields, init_header, mask};

/// Information about an update that the caller provides.
#[derive(Clone, Copy, Debug)]
pub struct UpdateOptions<'a> {
    /// Whether the update changes a column that a foreign key may reference, that is, a column of a unique index that
    /// is neither partial nor on expressions. Such an update conflicts with FOR KEY SHARE.
    pub key_changed: bool,
    /// Whether a column used by any index changes, so that the new version needs index entries.
    pub indexed_column_changed: bool,
    /// The options for inserting the new version, used if it has to be stored on another page.
    pub insert_options: InsertOptions<'a>,
}

/// The result of a heap update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeapUpdateResult {
    /// [`TmResult::Ok`], or the reason why nothing was updated.
    pub result: TmResult,
    /// The TID of the new version.
    pub tid: Tid,
    /// Whether this was a HOT update. If not, the caller must insert entries for `tid` into all indexes.
    pub is_hot: bool,
}

/// The state of the old version's page, read before log space is reserved and the page is latched for the update.
#[derive(Clone, Copy)]
struct PagePrecheck {
    /// Whether the new version fits without pruning.
    new_version_fits: bool,
    prune_hint: Option<Xid>,
    /// Whether the old version has TOASTed values.
    has_toasted_values: bool,
    /// Whether the old version has no `xmax`.
    has_no_xmax: bool,
}

impl PagePrecheck {
    fn read(page: &Page, slot: u16, new_bytes: usize) -> Self {
        let old = tuple(page, slot);
        PagePrecheck {
            new_version_fits: has_free_space(page, new_bytes, 0),
            prune_hint: prune_hint(page),
            has_toasted_values: old.is_some_and(|old| old.has_flag(mask::HAS_EXTERNAL)),
            has_no_xmax: old.is_some_and(|old| !old.xmax().is_valid()),
        }
    }
}

impl UpdateOptions<'_> {
    /// Returns the row lock mode that this update takes.
    pub fn lock_mode(&self) -> RowLockMode {
        if self.key_changed { RowLockMode::Update } else { RowLockMode::NoKeyUpdate }
    }
}

impl Heap {
    /// Replaces the row version at `tid` with `row`, built by [`crate::form_tuple`], and fills in the new row's header.
    /// `wait` controls whether to wait for transactions that are modifying the version or have locked it.
    ///
    /// # Errors
    /// `54000` if the row does not fit on a page; a deadlock, `lock_timeout` or an interrupt while waiting; or an error
    /// from the volume.
    pub fn update(
        &self,
        txn: &Txn,
        tid: Tid,
        row: &mut [u8],
        options: UpdateOptions,
        wait: LockWait,
    ) -> PgResult<HeapUpdateResult> {
        self.update_with_queue_entry(
            &mut RowLockQueueEntry::for_version(self, txn, tid, options.lock_mode()),
            row,
            options,
            wait,
        )
    }

    /// Like [`Heap::update`], but uses the caller's position in the row's wait queue, whose lock mode must be
    /// [`UpdateOptions::lock_mode`].
    ///
    /// # Errors
    /// Same as [`Heap::update`].
    pub fn update_with_queue_entry(
        &self,
        queue: &mut RowLockQueueEntry<'_>,
        row: &mut [u8],
        mut options: UpdateOptions,
        wait: LockWait,
    ) -> PgResult<HeapUpdateResult> {
        let RowLockQueueEntry { txn, tid, .. } = *queue;
        self.throttle(txn)?;
        let xid = self.xid_for_write(txn)?;
        let held = self.txns.row_locks().strongest_mode_held_by(txn, self.row_key(tid));
        // FOR KEY SHARE has to wait for a lock FOR UPDATE, and must then see what was changed under it.
        options.key_changed |= held == Some(RowLockMode::Update);
        let infomask = mask::UPDATED | if held.is_some() { mask::PRIOR_VERSION_LOCKED_BY_UPDATER } else { 0 };
        // Fill in the header of the caller's row too, since a toasted copy may be stored instead.
        init_header(row, xid, txn.command_id_for_write(), infomask);
        let mut target =
            BlockToModify { pin: self.pin(tid.block)?, block: tid.block, visibility_map_page: None };
        let look = |target: &mut BlockToModify, len| {
            self.inspect_block_and_pin_vm_page(target, |page| PagePrecheck::read(page, tid.slot, len))
        };
        let preview = look(&mut target, row.len())?;
        let shortened = if row.len() > TOAST_THRESHOLD_BYTES || preview.has_toasted_values {
            // A version's values never change, so the old values can be read before the row is locked.
            let mut old = FetchBuf::default();
            let has_old = self.fetch_without_detoasting(tid, &mut old)?;
            self.toast_row(txn, row, has_old.then(|| old.bytes()), options.insert_options.toast)?
        } else {
            self.toast_row(txn, row, None, options.insert_options.toast)?
        };
        let mut preview = shortened.toasted_row.is_none().then_some(preview);
        let mut short = shortened.toasted_row;
        let row = short.as_deref_mut().unwrap_or(row);
        check_size(row)?;
        let mode = options.lock_mode();
        let mut update = UpdateState { heap: self, txn, tid, xid, mode, options, infomask };
        let mut leaves_page = false;
        let outcome = self.retry_with_waits(queue, wait, RowAction::Update, || {
            let preview = preview.take().map_or_else(|| look(&mut target, row.len()), Ok)?;
            if !leaves_page && let Some(done) = update.try_on_same_page(&target, preview, row)? {
                return Ok(done);
            }
            leaves_page = true;
            update.try_update_on_other_page(&target, row)
        })?;
        match outcome {
            Ok(updated) => {
                self.record_serializable_write(txn, PredicateCheckTarget::Row(self.row_key(tid)))?;
                self.delete_toast_values(txn, &shortened.unreferenced_values)?;
                Ok(updated)
            }
            Err(result) => {
                self.delete_toast_values(txn, &shortened.created_values)?;
                Ok(HeapUpdateResult { result, tid: Tid::INVALID, is_hot: false })
            }
        }
    }
}

/// The state of one in-progress update.
struct UpdateState<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    tid: Tid,
    xid: Xid,
    mode: RowLockMode,
    options: UpdateOptions<'a>,
    infomask: u16,
}

impl UpdateState<'_> {
    /// Tries to store the new version on the old version's page. Returns `None` if it does not fit.
    fn try_on_same_page(
        &mut self,
        target: &BlockToModify,
        precheck: PagePrecheck,
        row: &mut [u8],
    ) -> Result<Option<HeapUpdateResult>, AttemptFailure> {
        let (heap, fits) = (self.heap, precheck.new_version_fits);
        let has_ended = |xid| xid != self.xid && !matches!(self.txn.xid_state(xid), Ok(XidState::Running(_)));
        let may_prune = !fits && precheck.prune_hint.is_some_and(has_ended);
        if !fits && !may_prune && precheck.has_no_xmax {
            return Ok(None);
        }
        // Reserve log space for pruning only if the page is full. It is not worth reserving every time.
        let horizon = may_prune.then(|| heap.horizon());
        let pruning_bytes = if horizon.is_some() { PRUNING_MTR_BYTES } else { 0 };
        let mut mtr = heap.pool().begin_mtr(2, row.len() + pruning_bytes + 256)?;
        let page = target.latch(&mut mtr)?;
        self.check_can_update(&mtr, page)?;
        if !has_free_space(mtr.page(page), row.len(), 0) {
            let Some(horizon) = horizon else {
                // The page was full at the precheck, or has been filled since.
                return if fits { Err(AttemptFailure::Retry) } else { Ok(None) };
            };
            if !is_worth_pruning(mtr.page(page), &horizon)? || self.is_being_loaded_by_copy(mtr.page(page)) {
                return Ok(None);
            }
            let pruning = PrunePlan::for_page(mtr.page(page), &horizon)?;
            heap.pruned_version_count
                .fetch_add(pruning.fully_removed_count(mtr.page(page)), std::sync::atomic::Ordering::Relaxed);
            pruning.apply(heap, self.tid.block, &mut mtr, page);
            if !has_free_space(mtr.page(page), row.len(), hot_update_reserve_bytes(mtr.page(page), row.len()))
            {
                if has_free_space(mtr.page(page), row.len(), 0) {
                    // The row moves in order to leave spare space on this page, so it must not use up another page's
                    // spare space.
                    let fillfactor = &mut self.options.insert_options.fillfactor;
                    *fillfactor = (100 - MAX_HOT_UPDATE_RESERVE_PERCENT).min(*fillfactor);
                }
                if mtr.is_changed() {
                    target.record_change(heap, &mut mtr, page);
                    mtr.commit();
                }
                return Ok(None);
            }
        }
        let is_hot = !self.options.indexed_column_changed;
        let infomask = self.infomask | if is_hot { mask::HEAP_ONLY } else { 0 };
        init_header(row, self.xid, self.txn.command_id_for_write(), infomask);
        let slot = first_free_slot(mtr.page(page));
        mtr.insert_with_delta(page, slot - 1, self.tid.slot - 1, row);
        let tid = Tid::new(self.tid.block, slot);
        self.mark_old_version_updated(&mut mtr, page, tid, is_hot);
        target.record_change(heap, &mut mtr, page);
        mtr.commit();
        Ok(Some(HeapUpdateResult { result: TmResult::Ok, tid, is_hot }))
    }

    /// Whether a COPY that is running in this backend has inserted rows on this page. If so, the current update comes
    /// from one of the COPY's triggers, and must not free slots on the page. COPY would reuse them, and so store later
    /// input lines before earlier ones.
    fn is_being_loaded_by_copy(&self, page: &Page) -> bool {
        let copy = self.txn.backend().progress.read_if_running(Command::Copy);
        copy.is_some_and(|(table, _)| table == self.heap.table_id().relation)
            && items(page).any(|(_, item)| matches!(item, Item::Tuple(tuple) if tuple.xmin() == self.xid))
    }

    /// Tries to store the new version on another page.
    fn try_update_on_other_page(
        &self,
        old: &BlockToModify,
        row: &mut [u8],
    ) -> Result<HeapUpdateResult, AttemptFailure> {
        let heap = self.heap;
        let new =
            heap.pin_block_with_free_space(self.txn, row.len(), self.options.insert_options, old.block)?;
        let block = new.block;
        let mut mtr = heap.pool().begin_mtr(4, row.len() + REDO_OP_OVERHEAD_BYTES + 256)?;
        // Latch in ascending block order, so that two updates in opposite directions cannot deadlock.
        let (old_page, new_page) = if self.tid.block < block {
            let old_page = old.latch(&mut mtr)?;
            (old_page, new.latch(&mut mtr)?)
        } else {
            let new_page = new.latch(&mut mtr)?;
            (old.latch(&mut mtr)?, new_page)
        };
        self.check_can_update(&mtr, old_page)?;
        if !has_free_space(mtr.page(new_page), row.len(), 0) {
            return Err(AttemptFailure::Retry);
        }
        init_header(row, self.xid, self.txn.command_id_for_write(), self.infomask);
        let slot = first_free_slot(mtr.page(new_page));
        mtr.change(new_page, &Op::InsertItem { slot: slot - 1, bytes: row, shifts_slots: false });
        let tid = Tid::new(block, slot);
        self.mark_old_version_updated(&mut mtr, old_page, tid, false);
        // The visibility map pages are latched in ascending order too.
        if self.tid.block < block {
            old.record_change(heap, &mut mtr, old_page);
            new.record_change(heap, &mut mtr, new_page);
        } else {
            new.record_change(heap, &mut mtr, new_page);
            old.record_change(heap, &mut mtr, old_page);
        }
        mtr.commit();
        Ok(HeapUpdateResult { result: TmResult::Ok, tid, is_hot: false })
    }

    /// Checks that no other transaction prevents replacing the old version.
    fn check_can_update(&self, mtr: &Mtr<'_>, page: LatchHandle) -> Result<(), AttemptFailure> {
        let old = tuple(mtr.page(page), self.tid.slot).ok_or_else(|| no_such_row_error(self.tid))?;
        satisfies_update(self.txn, old, self.txn.command(), |_| false)?;
        let key = self.heap.row_key(self.tid);
        let busy = self.heap.txns.row_locks().conflicting_lockers(self.txn, key, self.mode);
        if busy.is_empty() { Ok(()) } else { Err(AttemptFailure::MustWaitFor(busy)) }
    }

    /// Sets the old version's `xmax` and points its `ctid` to the new version.
    fn mark_old_version_updated(&self, mtr: &mut Mtr<'_>, page: LatchHandle, new: Tid, hot: bool) {
        let old = tuple(mtr.page(page), self.tid.slot).expect("the row was checked under this latch");
        let mut infomask = old.infomask() & !(mask::HOT_UPDATED | mask::KEYS_UPDATED);
        if hot {
            infomask |= mask::HOT_UPDATED;
        }
        if self.options.key_changed {
            infomask |= mask::KEYS_UPDATED;
        }
        let command = self.txn.command_id_for_delete(old.xmin(), old.mvcc_header().command);
        let end = encode_xmax_fields(self.xid, command, new, infomask);
        let slot = PatchTarget::Slot(self.tid.slot - 1);
        mtr.change(page, &Op::PatchBytes { target: slot, offset: XMAX_OFFSET, bytes: &end });
        mark_prunable(mtr, page, self.xid);
        let heap = self.heap;
        heap.txns.row_locks().copy_locks_to_new_version(self.txn, heap.row_key(self.tid), heap.row_key(new));
    }
}
