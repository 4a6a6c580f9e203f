//! Pruning: removing the versions of rows that nobody can see any more from one page.
//!
//! A chain of versions loses its dead front. What index entries point to stays: the root's slot becomes a redirect
//! to the first living version, or the stub of a dead row, until vacuum has removed the index entries. Heap-only
//! versions leave nothing behind. See PostgreSQL's `README.HOT`.

use redoubt_buffer::{BlockNo, Latched, Mtr};
use redoubt_page::{Op, PAGE_BYTES, Page};
use redoubt_txn::{Horizon, StatusMissing, Xid};

use crate::heap::Heap;
use crate::heap::fetch::Chain;
use crate::heap::page::{DEAD_ITEM, Item, item, items, prune_hint, redirect_item, set_prune_hint};
use crate::tuple::{Tid, TupleRef, mask};

/// What pruning a page changes; slots count from 1.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pruning {
    /// Slots that become redirects, and to where.
    redirects: Vec<(u16, u16)>,
    /// Slots that become stubs of dead rows.
    dead: Vec<u16>,
    /// Slots that become unused.
    unused: Vec<u16>,
    /// All of these.
    changed: SlotSet,
    /// The page's hint from then on: the oldest transaction that has ended one of the versions that stay.
    hint: Option<Xid>,
}

/// Slots of one page.
#[derive(Debug, Default, PartialEq, Eq)]
struct SlotSet([u64; 32]);

impl SlotSet {
    fn add(&mut self, slot: u16) {
        self.0[usize::from(slot / 64)] |= 1 << (slot % 64);
    }

    fn has(&self, slot: u16) -> bool {
        self.0.get(usize::from(slot / 64)).is_some_and(|word| word & 1 << (slot % 64) != 0)
    }
}

/// The most bytes of operations that pruning one page takes: every slot once, a few bytes each.
pub(super) const PRUNING_BYTES: usize = 4096;

/// A pruning should make room for one more version for so many slots, which all cost time to prune and to compact,
const SLOTS_PER_SPARE_VERSION: u16 = 40;
/// up to this part of the page.
pub(super) const MAX_SPARE_PERCENT: u8 = 3;
const MAX_SPARE_BYTES: usize = PAGE_BYTES * MAX_SPARE_PERCENT as usize / 100;

impl Pruning {
    /// Decides what goes. Never blocks.
    pub(super) fn plan(page: &Page, horizon: &Horizon) -> Result<Self, StatusMissing> {
        let mut plan = Self::default();
        let (mut reached, mut members) = (SlotSet::default(), Vec::new());
        // Most versions are current: nobody has ended them, and their maker has not failed. They are looked at once.
        let (mut current_heap_only, mut others, mut not_failed) =
            (SlotSet::default(), Vec::new(), Xid::FROZEN);
        let mut redirects = Vec::with_capacity(page.slot_count().into());
        for (slot, item) in items(page) {
            match item {
                Item::Tuple(tuple)
                    if tuple.xmax().is_valid()
                        || tuple.xmin() != not_failed && horizon.none_sees(tuple.xmin())? =>
                {
                    others.push((slot, tuple));
                }
                Item::Tuple(tuple) => {
                    not_failed = tuple.xmin();
                    if tuple.has(mask::HEAP_ONLY) {
                        current_heap_only.add(slot);
                    }
                }
                Item::Redirect(first) => redirects.push((slot, first)),
                Item::Dead | Item::Unused => (),
            }
        }
        for &(root, _) in redirects.iter().filter(|(_, first)| !current_heap_only.has(*first)) {
            plan.plan_chain(page, horizon, root, &mut reached, &mut members)?;
        }
        for &(root, _) in others.iter().filter(|(_, tuple)| !tuple.has(mask::HEAP_ONLY)) {
            plan.plan_chain(page, horizon, root, &mut reached, &mut members)?;
        }
        for (slot, tuple) in others {
            let xmax = tuple.xmax();
            // A heap-only version that no chain leads to was left by an update that failed.
            if !reached.has(slot) && is_dead(tuple, horizon)? {
                plan.unused.push(slot);
                plan.changed.add(slot);
            } else if xmax.is_valid() && !plan.removes(slot) && !horizon.none_sees(xmax)? {
                plan.hint = Some(plan.hint.map_or(xmax, |hint| hint.min(xmax)));
            }
        }
        Ok(plan)
    }

    fn plan_chain(
        &mut self,
        page: &Page,
        horizon: &Horizon,
        root: u16,
        reached: &mut SlotSet,
        members: &mut Vec<u16>,
    ) -> Result<(), StatusMissing> {
        members.clear();
        let mut dead_front = 0;
        for (slot, tuple) in Chain::new(page, root) {
            members.push(slot);
            reached.add(slot);
            if is_dead(tuple, horizon)? {
                dead_front = members.len();
            } else if !(tuple.xmax().is_valid() && horizon.has_committed(tuple.xmax())?) {
                // The row's latest version for somebody; what follows it comes from an update that runs or failed.
                break;
            }
        }
        let is_redirect = matches!(item(page, root), Item::Redirect(_));
        if dead_front == 0 && !(is_redirect && members.is_empty()) {
            return Ok(());
        }
        self.changed.add(root);
        members[..dead_front].iter().for_each(|&slot| self.changed.add(slot));
        match members.get(dead_front) {
            Some(&first_living) => self.redirects.push((root, first_living)),
            None => self.dead.push(root),
        }
        self.unused.extend(members[..dead_front].iter().filter(|&&slot| slot != root));
        Ok(())
    }

    /// How many versions go.
    pub(super) fn removed(&self, page: &Page) -> usize {
        let roots = self.redirects.iter().map(|(root, _)| root).chain(&self.dead);
        roots.filter(|root| matches!(item(page, **root), Item::Tuple(_))).count() + self.unused.len()
    }

    /// The same, less the stubs that are made.
    pub(super) fn reclaimed(&self, page: &Page) -> u32 {
        self.removed(page).saturating_sub(self.dead.len()) as u32
    }

    /// Whether the version in this slot goes.
    pub(super) fn removes(&self, slot: u16) -> bool {
        self.changed.has(slot)
    }

    /// Carries it out on a block of `heap`, within [`PRUNING_BYTES`]. The row locks on the removed versions go with them.
    pub(super) fn apply(&self, heap: &Heap, block: BlockNo, mtr: &mut Mtr<'_>, page: Latched) {
        // Pieces of long values have no locks, and their blocks and slots are numbered like those of the table's rows.
        if !heap.is_overflow {
            let slots = self.redirects.iter().map(|(root, _)| root).chain(&self.dead).chain(&self.unused);
            heap.txns.row_locks().forget(slots.map(|&slot| heap.row_key(Tid::new(block, slot))));
        }
        for &(slot, target) in &self.redirects {
            mtr.change(page, &Op::ReplaceItem { slot: slot - 1, bytes: &redirect_item(target) });
        }
        for &slot in &self.dead {
            mtr.change(page, &Op::ReplaceItem { slot: slot - 1, bytes: DEAD_ITEM });
        }
        for &slot in &self.unused {
            mtr.change(page, &Op::DeleteItem { slot: slot - 1, shift: false });
        }
        set_prune_hint(mtr, page, self.hint);
    }
}

/// What should stay free on a page that was pruned for a version of `len` bytes, so that the next updates need not prune.
pub(super) fn spare_bytes(page: &Page, len: usize) -> usize {
    let most_versions = MAX_SPARE_BYTES / len;
    len * usize::from(page.slot_count() / SLOTS_PER_SPARE_VERSION).min(most_versions)
}

/// The room that vacuum offers to other pages' rows. It is none where heap-only updates have little more than their spare
/// room: rows would have to leave again to win that back.
pub(super) fn offered_bytes(page: &Page) -> usize {
    let free = page.reclaimable_free_bytes();
    let is_spare = free < 2 * MAX_SPARE_BYTES
        && page.slot_count() >= SLOTS_PER_SPARE_VERSION
        && items(page).any(|(_, item)| matches!(item, Item::Redirect(_)));
    if is_spare { 0 } else { free }
}

/// Whether the page's hint says that pruning may find something.
pub(super) fn is_worthwhile(page: &Page, horizon: &Horizon) -> Result<bool, StatusMissing> {
    match prune_hint(page) {
        None => Ok(false),
        Some(hint) => Ok(horizon.all_see(hint)? || horizon.none_sees(hint)?),
    }
}

/// Whether no snapshot, now or later, sees a version.
#[inline]
pub(super) fn is_dead(tuple: TupleRef<'_>, horizon: &Horizon) -> Result<bool, StatusMissing> {
    Ok(horizon.all_see(tuple.xmax())? || horizon.none_sees(tuple.xmin())?)
}
