//! Pruning, which removes the row versions that no snapshot can see from one page.
//!
//! The leading dead versions of each HOT chain are removed. The root slot remains, because index entries point to it:
//! it becomes a redirect to the first live version, or a dead stub until vacuum has removed the index entries. The
//! slots of heap-only versions become unused. See PostgreSQL's `README.HOT`.

use redoubt_buffer::{BlockNo, LatchHandle, Mtr};
use redoubt_page::{Op, PAGE_BYTES, Page};
use redoubt_txn::{Horizon, StatusPageMissing, Xid};

use crate::heap::Heap;
use crate::heap::fetch::HotChain;
use crate::heap::page::{DEAD_ITEM, Item, encode_redirect_item, item, items, prune_hint, set_prune_hint};
use crate::tuple::{Tid, TupleRef, mask};

/// The changes that pruning makes to a page. Slots are one-based.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PrunePlan {
    /// The slots that become redirects, each with its target.
    redirects: Vec<(u16, u16)>,
    /// The slots that become dead line pointers (PostgreSQL's `LP_DEAD`).
    dead_slots: Vec<u16>,
    /// Slots that become unused.
    unused_slots: Vec<u16>,
    /// All slots that pruning changes: the union of `redirects`, `dead_slots` and `unused_slots`.
    changed_slots: SlotSet,
    /// The page's new prune hint: the oldest `xmax` among the remaining versions.
    new_prune_hint: Option<Xid>,
}

/// A bitmap of the slots of one page.
#[derive(Debug, Default, PartialEq, Eq)]
struct SlotSet([u64; 32]);

impl SlotSet {
    fn add(&mut self, slot: u16) {
        self.0[usize::from(slot / 64)] |= 1 << (slot % 64);
    }

    fn contains(&self, slot: u16) -> bool {
        self.0.get(usize::from(slot / 64)).is_some_and(|word| word & 1 << (slot % 64) != 0)
    }
}

/// The maximum mini-transaction (MTR) space needed to prune one page: one operation of a few bytes per slot.
pub(super) const PRUNING_MTR_BYTES: usize = 4096;

/// Determines how much space a pruned page reserves for future updates: one row version for every this many slots.
/// Pruning and compaction cost more on a page with many slots, so such a page gets a larger reserve and is pruned less
/// often.
const SLOTS_PER_SPARE_ROW_VERSION: u16 = 40;
/// The maximum space that is kept free for future HOT updates after a page is pruned, as a percentage of the page.
pub(super) const MAX_HOT_UPDATE_RESERVE_PERCENT: u8 = 3;
const MAX_HOT_RESERVE_BYTES: usize = PAGE_BYTES * MAX_HOT_UPDATE_RESERVE_PERCENT as usize / 100;

impl PrunePlan {
    /// Determines which versions to remove. Never blocks.
    pub(super) fn for_page(page: &Page, horizon: &Horizon) -> Result<Self, StatusPageMissing> {
        let mut plan = Self::default();
        let (mut reached, mut members) = (SlotSet::default(), Vec::new());
        // Most versions are current: they have no `xmax`, and their `xmin` has not aborted. These are examined only
        // once.
        let (mut current_heap_only, mut others, mut not_failed) =
            (SlotSet::default(), Vec::new(), Xid::FROZEN);
        let mut redirects = Vec::with_capacity(page.slot_count().into());
        for (slot, item) in items(page) {
            match item {
                Item::Tuple(tuple)
                    if tuple.xmax().is_valid()
                        || tuple.xmin() != not_failed && horizon.has_aborted(tuple.xmin())? =>
                {
                    others.push((slot, tuple));
                }
                Item::Tuple(tuple) => {
                    not_failed = tuple.xmin();
                    if tuple.has_flag(mask::HEAP_ONLY) {
                        current_heap_only.add(slot);
                    }
                }
                Item::Redirect(first) => redirects.push((slot, first)),
                Item::Dead | Item::Unused => (),
            }
        }
        for &(root, _) in redirects.iter().filter(|(_, first)| !current_heap_only.contains(*first)) {
            plan.plan_hot_chain(page, horizon, root, &mut reached, &mut members)?;
        }
        for &(root, _) in others.iter().filter(|(_, tuple)| !tuple.has_flag(mask::HEAP_ONLY)) {
            plan.plan_hot_chain(page, horizon, root, &mut reached, &mut members)?;
        }
        for (slot, tuple) in others {
            let xmax = tuple.xmax();
            // A heap-only version that is not part of any chain was left by an aborted update.
            if !reached.contains(slot) && is_dead(tuple, horizon)? {
                plan.unused_slots.push(slot);
                plan.changed_slots.add(slot);
            } else if xmax.is_valid() && !plan.removes_slot(slot) && !horizon.has_aborted(xmax)? {
                plan.new_prune_hint = Some(plan.new_prune_hint.map_or(xmax, |hint| hint.min(xmax)));
            }
        }
        Ok(plan)
    }

    fn plan_hot_chain(
        &mut self,
        page: &Page,
        horizon: &Horizon,
        root: u16,
        reached: &mut SlotSet,
        members: &mut Vec<u16>,
    ) -> Result<(), StatusPageMissing> {
        members.clear();
        let mut dead_front = 0;
        for (slot, tuple) in HotChain::new(page, root) {
            members.push(slot);
            reached.add(slot);
            if is_dead(tuple, horizon)? {
                dead_front = members.len();
            } else if !(tuple.xmax().is_valid() && horizon.has_committed(tuple.xmax())?) {
                // This is the row's latest version for some snapshot. Any later version comes from a running or aborted
                // update.
                break;
            }
        }
        let is_redirect = matches!(item(page, root), Item::Redirect(_));
        if dead_front == 0 && !(is_redirect && members.is_empty()) {
            return Ok(());
        }
        self.changed_slots.add(root);
        members[..dead_front].iter().for_each(|&slot| self.changed_slots.add(slot));
        match members.get(dead_front) {
            Some(&first_living) => self.redirects.push((root, first_living)),
            None => self.dead_slots.push(root),
        }
        self.unused_slots.extend(members[..dead_front].iter().filter(|&&slot| slot != root));
        Ok(())
    }

    /// Returns the number of versions that the plan removes.
    pub(super) fn removed_version_count(&self, page: &Page) -> usize {
        let roots = self.redirects.iter().map(|(root, _)| root).chain(&self.dead_slots);
        roots.filter(|root| matches!(item(page, **root), Item::Tuple(_))).count() + self.unused_slots.len()
    }

    /// Returns the number of versions that the plan removes, minus the number of dead line pointers that it leaves for
    /// vacuum.
    pub(super) fn fully_removed_count(&self, page: &Page) -> u32 {
        self.removed_version_count(page).saturating_sub(self.dead_slots.len()) as u32
    }

    /// Whether the version in this slot is removed.
    pub(super) fn removes_slot(&self, slot: u16) -> bool {
        self.changed_slots.contains(slot)
    }

    /// Applies the plan to a block of `heap`, using at most [`PRUNING_MTR_BYTES`] of MTR space. Also clears the row
    /// locks on the removed versions.
    pub(super) fn apply(&self, heap: &Heap, block: BlockNo, mtr: &mut Mtr<'_>, page: LatchHandle) {
        // TOAST chunks have no locks, and their TIDs overlap with those of the table's rows.
        if !heap.is_overflow_fork {
            let slots =
                self.redirects.iter().map(|(root, _)| root).chain(&self.dead_slots).chain(&self.unused_slots);
            heap.txns.row_locks().clear_locks(slots.map(|&slot| heap.row_key(Tid::new(block, slot))));
        }
        for &(slot, target) in &self.redirects {
            mtr.change(page, &Op::ReplaceItem { slot: slot - 1, bytes: &encode_redirect_item(target) });
        }
        for &slot in &self.dead_slots {
            mtr.change(page, &Op::ReplaceItem { slot: slot - 1, bytes: DEAD_ITEM });
        }
        for &slot in &self.unused_slots {
            mtr.change(page, &Op::DeleteItem { slot: slot - 1, shifts_slots: false });
        }
        set_prune_hint(mtr, page, self.new_prune_hint);
    }
}

/// Returns the space that should stay free on a page after it was pruned to fit a new row version of `len` bytes. This
/// reserve saves the next updates from pruning again.
pub(super) fn hot_update_reserve_bytes(page: &Page, len: usize) -> usize {
    let most_versions = MAX_HOT_RESERVE_BYTES / len;
    len * usize::from(page.slot_count() / SLOTS_PER_SPARE_ROW_VERSION).min(most_versions)
}

/// Returns the free space that vacuum records for a page in the free-space map. Returns zero if the page has little
/// more than the space reserved for its HOT updates. If new rows filled that space, updated rows would have to move to
/// other pages.
pub(super) fn free_bytes_for_map(page: &Page) -> usize {
    let free = page.reclaimable_free_bytes();
    let is_spare = free < 2 * MAX_HOT_RESERVE_BYTES
        && page.slot_count() >= SLOTS_PER_SPARE_ROW_VERSION
        && items(page).any(|(_, item)| matches!(item, Item::Redirect(_)));
    if is_spare { 0 } else { free }
}

/// Whether the page's prune hint indicates that pruning may remove something.
pub(super) fn is_worth_pruning(page: &Page, horizon: &Horizon) -> Result<bool, StatusPageMissing> {
    match prune_hint(page) {
        None => Ok(false),
        Some(hint) => Ok(horizon.is_visible_to_all(hint)? || horizon.has_aborted(hint)?),
    }
}

/// Whether a version is invisible to all current and future snapshots.
#[inline]
pub(super) fn is_dead(tuple: TupleRef<'_>, horizon: &Horizon) -> Result<bool, StatusPageMissing> {
    Ok(horizon.is_visible_to_all(tuple.xmax())? || horizon.has_aborted(tuple.xmin())?)
}
