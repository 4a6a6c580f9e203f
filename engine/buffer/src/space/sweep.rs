//! Frees the extents of relations whose creation aborted or whose drop is visible to all.
//!
//! A relation is freed incrementally, from its end. Each mini-transaction moves some extents from its map to the free
//! list, and the last one removes the directory entry together with the root. A crash in between leaves a shorter
//! relation, which the next sweep continues to free.
//!
//! Freeing needs no page of the relation other than its map. `postponed.rs` handles a map that cannot be read.

use parking_lot::{MutexGuard, RwLock};
use redoubt_error::PgResult;
use redoubt_page::{Op, PageId};

use crate::fields::u64_at;
use crate::kinds;
use crate::latch::PinnedPage;
use crate::mtr::{LatchHandle, Mtr};
use crate::pool::AccessHint;
use crate::space::control::{self, patch_u64};
use crate::space::directory::Directory;
use crate::space::extents::{Allocator, EXTENTS_PER_FREE_LIST_PAGE};
use crate::space::relation::{DIRECT_SLOT_COUNT, NEVER_WRITTEN_FLAG, SINGLE_INDIRECT_SLOTS, extent_entry};
use crate::space::{EXTENT_PAGES, Fork, RelKey, RelNode, Space};

/// The outcome of a transaction, as it affects the relations that it created or dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// The transaction is running, or has committed but is not yet visible to all snapshots.
    Pending,
    /// The transaction aborted: the relations that it created are freed, and those that it dropped are kept.
    Aborted,
    /// The transaction committed and is visible to all snapshots: the relations that it dropped are freed.
    CommittedVisibleToAll,
}

/// A relation that a transaction has dropped, and that has not been freed. The drop may still be rolled back.
#[derive(Clone, Copy, Debug)]
pub struct DroppedRelation {
    /// The relation's storage number.
    pub node: RelNode,
    /// The transaction that created it, or 0 if every snapshot sees the creation.
    pub creator: u64,
    /// The transaction that dropped it.
    pub dropper: u64,
}

impl Space {
    /// Returns the relations that are marked as dropped.
    pub fn dropped_relations(&self) -> Vec<DroppedRelation> {
        self.directory.read().dropped_relations()
    }

    /// Frees a relation whose drop has committed and that no snapshot can read. Returns the number of forks freed.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn free_dropped_relation(&self, dropped: DroppedRelation) -> PgResult<usize> {
        let key = RelKey::main(dropped.node);
        // Another thread may have freed it already.
        let is_listed = self.directory.read().is_pending(dropped.dropper, key);
        if is_listed { free_fork_and_dependents(self, key) } else { Ok(0) }
    }
}

/// The number of extents that one MTR moves to the free list. Each costs two small operations.
const EXTENTS_PER_MTR: usize = 128;

/// Frees the relations whose creation aborted or whose drop is visible to all snapshots. It examines the transactions
/// that created or dropped relations, oldest first, and stops after `max_unsettled` whose outcome is still pending.
pub(super) fn free_dead_relations(
    space: &Space,
    max_unsettled: usize,
    fate: &mut dyn FnMut(u64) -> PgResult<TransactionOutcome>,
) -> PgResult<usize> {
    sweep_directory(&space.directory, max_unsettled, fate, &|key| free_fork_and_dependents(space, key))
}

/// Does the work of [`free_dead_relations`] for the directory of permanent or of temporary relations. `free` frees a
/// fork and its dependents, and returns how many there were.
pub(super) fn sweep_directory(
    directory: &RwLock<Directory>,
    max_unsettled: usize,
    fate: &mut dyn FnMut(u64) -> PgResult<TransactionOutcome>,
    free: &dyn Fn(RelKey) -> PgResult<usize>,
) -> PgResult<usize> {
    let (mut xid, mut unsettled, mut freed) = (0, 0, 0);
    while unsettled < max_unsettled {
        let Some(next) = directory.read().next_pending_xid(xid) else { break };
        xid = next;
        let fate = fate(xid)?;
        if fate == TransactionOutcome::Pending {
            unsettled += 1;
            continue;
        }
        let keys = directory.read().uncommitted_forks(xid);
        for key in keys {
            let is_unowned = directory.write().apply_transaction_outcome(key, xid, fate);
            if is_unowned {
                freed += free(key)?;
            }
        }
    }
    Ok(freed)
}

fn free_fork_and_dependents(space: &Space, key: RelKey) -> PgResult<usize> {
    let mut freed = 0;
    for key in fork_and_dependents(key) {
        match free_relation(space, key) {
            // The later forks wait too, but other relations do not.
            _ if space.postponed.contains(key) => break,
            outcome => freed += usize::from(outcome?),
        }
    }
    Ok(freed)
}

/// Returns the forks that are freed with `key`. Freeing the main fork also frees the others, because they have no
/// creating transaction of their own. The main fork comes last, so that a crash in between does not leak the others.
pub(super) fn fork_and_dependents(key: RelKey) -> impl Iterator<Item = RelKey> {
    let forks = Fork::ALL.into_iter().rev().filter(move |fork| key.fork == Fork::Main || *fork == key.fork);
    forks.map(move |fork| RelKey { fork, ..key })
}

/// Frees a relation fork, if it exists and is not postponed.
fn free_relation(space: &Space, key: RelKey) -> PgResult<bool> {
    let _deferred = crate::DeferThrottleGuard::begin();
    // Each step looks the relation up again under the lock. Otherwise, if two threads free it, the second could shorten
    // a root that already has a new owner.
    let mut allocator = space.allocator.lock();
    let root = loop {
        let Some(root) = space.directory.read().find(key).map(|entry| entry.root) else { return Ok(false) };
        if space.postponed.contains(key) {
            return Ok(false);
        }
        if !free_last_extents(space, &mut allocator, key, root)? {
            break root;
        }
        // Let threads that are waiting to allocate an extent run first.
        MutexGuard::bump(&mut allocator);
    };
    let (page, slot) = {
        let directory = space.directory.read();
        let entry = directory.find(key).expect("entries go under the allocator's lock, which is ours");
        (entry.directory_page, entry.slot)
    };
    let entry_pin = space.pool.pin(page)?;
    let first_extent = root.get() / EXTENT_PAGES;
    let freeing = PlannedExtentRelease::plan(space, &allocator, vec![first_extent])?;
    let mut mtr = space.pool.begin_mtr(LOG_RECORDS_TO_FREE_EXTENTS + 1, 256)?;
    let head = freeing.apply(&mut mtr, space);
    let page = mtr.latch(&entry_pin);
    mtr.change(page, &Op::DeleteItem { slot, shifts_slots: false });
    mtr.commit();
    allocator.record_freed_extents(head);
    space.directory.write().remove(key);
    space.postponed.remove(key);
    Ok(true)
}

/// Moves up to [`EXTENTS_PER_MTR`] extents from the end of a relation to the free list. Returns false if only the
/// extent with the root page was left.
fn free_last_extents(space: &Space, allocator: &mut Allocator, key: RelKey, root: PageId) -> PgResult<bool> {
    let Some(root_pin) = space.postponed.pin_map_page(&space.pool, key, root)? else { return Ok(false) };
    let Some((holder, empty_map)) = last_extent_map_page(space, key, &root_pin)? else { return Ok(false) };
    let (extents, left) = {
        let page = holder.read();
        // The root's first entry is the extent that contains the root. It is freed last, with the directory entry.
        let keep = u16::from(holder.is_same_page(&root_pin));
        let first = page.slot_count().saturating_sub(EXTENTS_PER_MTR as u16).max(keep);
        // A map page is emptied completely before its parent's pointer to it is removed, so a batch has only the root's
        // direct extents or one map page's own entries.
        let first = if empty_map { page.slot_count() - 1 } else { first };
        let entries = (first..page.slot_count()).map(|slot| extent_entry(&page, slot));
        (entries.map(|entry| Ok(entry? & !NEVER_WRITTEN_FLAG)).collect::<PgResult<Vec<_>>>()?, first)
    };
    let freeing = PlannedExtentRelease::plan(space, allocator, extents)?;
    let mut mtr = space.pool.begin_mtr(LOG_RECORDS_TO_FREE_EXTENTS + 1, 256 + EXTENTS_PER_MTR * 32)?;
    let head = freeing.apply(&mut mtr, space);
    let page = mtr.latch(&holder);
    mtr.change(page, &Op::TruncateItems { from_slot: left });
    mtr.commit();
    allocator.record_freed_extents(head);
    Ok(true)
}

/// Finds the page that holds the last entries of a relation's extent map. Also returns whether its last entry points to
/// a lower map page that is now empty. Returns `None` if the relation has only its first extent left.
fn last_extent_map_page(
    space: &Space,
    key: RelKey,
    root: &PinnedPage,
) -> PgResult<Option<(PinnedPage, bool)>> {
    let mut holder = root.clone();
    // How many levels of map pages are below the holder's last entry.
    let mut levels = {
        let page = root.read();
        match u64::from(page.slot_count()) {
            0 | 1 => return Ok(None),
            count if count <= DIRECT_SLOT_COUNT => return Ok(Some((root.clone(), false))),
            count if count <= DIRECT_SLOT_COUNT + SINGLE_INDIRECT_SLOTS => 1,
            _ => 2,
        }
    };
    loop {
        let child = {
            let page = holder.read();
            extent_entry(&page, page.slot_count() - 1)? & !NEVER_WRITTEN_FLAG
        };
        let child = space.postponed.pin_map_page(&space.pool, key, Space::extent_first_page(child))?;
        let Some(child) = child.filter(|child| child.read().slot_count() > 0) else {
            return Ok(Some((holder, true)));
        };
        holder = child;
        levels -= 1;
        if levels == 0 {
            return Ok(Some((holder, false)));
        }
    }
}

/// The planned changes to the free list that will add a set of freed extents to it.
struct PlannedExtentRelease {
    /// The current head page of the free list, which receives as many extents as fit.
    head_page: Option<PinnedPage>,
    /// The freed extents that are added to the current first page of the free list.
    extents_for_head_page: Vec<u64>,
    /// A new first page for the free list, and the extents to list on it. Needed only if the freed extents do not all
    /// fit on the list's current first page. The new page is taken from one of the freed extents.
    new_free_list_head: Option<(PageId, Vec<u64>)>,
    old_free_list_head: u64,
}

/// The number of log records needed to free extents: one each for the control page and for the old and new head pages
/// of the free list.
const LOG_RECORDS_TO_FREE_EXTENTS: usize = 3;

impl PlannedExtentRelease {
    fn plan(space: &Space, allocator: &Allocator, mut extents: Vec<u64>) -> PgResult<Self> {
        let old_head = allocator.free_list_head;
        let head_page = match old_head {
            0 => None,
            id => Some(space.pool.pin(PageId::new(id))?),
        };
        let room = head_page.as_ref().map_or(0, |pin| EXTENTS_PER_FREE_LIST_PAGE - pin.read().slot_count());
        let rest = extents.split_off(extents.len().min(usize::from(room)));
        let new_head =
            rest.split_first().map(|(first, rest)| (Space::extent_first_page(*first), rest.to_vec()));
        Ok(Self {
            head_page,
            extents_for_head_page: extents,
            new_free_list_head: new_head,
            old_free_list_head: old_head,
        })
    }

    /// Applies the change to the free list, and returns the list's new head.
    fn apply(&self, mtr: &mut Mtr<'_>, space: &Space) -> u64 {
        let put = |mtr: &mut Mtr<'_>, page: LatchHandle, extents: &[u64]| {
            for extent in extents {
                let slot = mtr.page(page).slot_count();
                mtr.change(page, &Op::InsertItem { slot, bytes: &extent.to_le_bytes(), shifts_slots: false });
            }
        };
        let mut head_number = self.old_free_list_head;
        let new_head = self.new_free_list_head.as_ref();
        let new_head =
            new_head.map(|(id, rest)| (space.pool.pin_without_fetch(mtr, *id, AccessHint::Normal), rest));
        if let Some((pin, _)) = &new_head {
            head_number = pin.id().get();
            let page = mtr.latch(space.control.page());
            assert_eq!(
                u64_at(mtr.page(page).special(), control::FREE_LIST_HEAD_OFFSET),
                self.old_free_list_head
            );
            mtr.change(page, &patch_u64(control::FREE_LIST_HEAD_OFFSET, &head_number.to_le_bytes()));
        }
        if let (Some(pin), false) = (&self.head_page, self.extents_for_head_page.is_empty()) {
            let page = mtr.latch(pin);
            put(mtr, page, &self.extents_for_head_page);
        }
        if let Some((pin, rest)) = &new_head {
            let page = mtr.discard(pin);
            let special = self.old_free_list_head.to_le_bytes();
            mtr.change(page, &Op::Initialise { kind: kinds::FREE_EXTENTS, special: &special });
            put(mtr, page, rest);
        }
        head_number
    }
}
