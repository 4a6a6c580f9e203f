//! Insertions that modify a leaf together with its ancestors, by widening keys, splitting nodes or adding a level below
//! the root.
//!
//! The changes are planned first, with all nodes on the path latched, and then applied in one mini-transaction. If they
//! need more new blocks than have been allocated, the latches are released, the blocks are allocated, and the plan is
//! redone. Only leaves can have changed in the meantime.

use redoubt_buffer::{BlockNo, Latched, Mtr, PinnedPage, kinds};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PAGE_BYTES, PAGE_HEADER_BYTES, PatchTarget, SLOT_BYTES};

use crate::gist::Gist;
use crate::gist::insert::Step;
use crate::gist::keys::{GistColumns, pick_split, union_of, united};
use crate::gist::node::{Links, Node, SPECIAL_BYTES, inner_item, key_of};

/// The space on a node that is available for items and their slots.
pub(super) const CAPACITY: usize = PAGE_BYTES - PAGE_HEADER_BYTES - SPECIAL_BYTES;

/// An upper bound on the height of any valid index.
const MAX_LEVELS: usize = 24;

pub(super) type Items = Vec<Vec<u8>>;

/// The entry being inserted: its key, its leaf item, and the number of bytes to leave free on the leaf.
type Entry<'e> = (&'e [u8], &'e [u8], usize);

/// The planned change to one node on the path.
enum Change {
    /// Replace an entry's key, append an item, or both.
    Edit { replace: Option<(u16, Vec<u8>)>, append: Option<Vec<u8>> },
    /// Split the node in two. The right half goes to a new block.
    Split { left: Items, right: Items },
    /// Split the root, moving its entries to two new nodes.
    Grow { left: Items, right: Items },
}

impl Change {
    fn new_blocks(&self) -> usize {
        match self {
            Change::Edit { .. } => 0,
            Change::Split { .. } => 1,
            Change::Grow { .. } => 2,
        }
    }
}

impl Gist {
    /// Inserts an item, widening keys and splitting nodes as needed. The caller must hold the structure lock.
    pub(super) fn insert_with_structure(
        &self,
        columns: &GistColumns,
        key: &[u8],
        item: &[u8],
        spare_bytes: usize,
    ) -> PgResult<()> {
        let mut blocks: Vec<(BlockNo, PinnedPage)> = Vec::new();
        let done = self.insert_with(columns, (key, item, spare_bytes), &mut blocks);
        let used = *done.as_ref().unwrap_or(&0);
        for (at, (block, _)) in blocks.iter().enumerate() {
            if at < used { self.free.was_used(*block) } else { self.free.give_back(*block) }
        }
        done.map(|_| ())
    }

    /// Retries the insertion, adding to `blocks` until there are enough new blocks. Returns how many of them were used.
    fn insert_with(
        &self,
        columns: &GistColumns,
        entry: Entry<'_>,
        blocks: &mut Vec<(BlockNo, PinnedPage)>,
    ) -> PgResult<usize> {
        loop {
            let needed = self.try_insert(columns, entry, blocks)?;
            if needed <= blocks.len() {
                return Ok(needed);
            }
            while blocks.len() < needed {
                blocks.push(self.allocate()?);
            }
        }
    }

    /// Inserts the item if that needs no more new blocks than `blocks`. Returns the number of blocks needed.
    fn try_insert(
        &self,
        columns: &GistColumns,
        entry: Entry<'_>,
        blocks: &[(BlockNo, PinnedPage)],
    ) -> PgResult<usize> {
        let damaged = |what: &str| PgError::damaged_index(format!("an index {what}"));
        // The structure lock prevents concurrent changes to inner nodes.
        let path = self.descend(columns, entry.0)?;
        let path = path.ok_or_else(|| damaged("leads to a node that is not in it"))?;
        if path.len() > MAX_LEVELS {
            return Err(damaged("has too many levels"));
        }
        let pages = 2 * path.len() + 1;
        let mut mtr = self.pool().begin_mtr(pages, pages * 2 * PAGE_BYTES)?;
        // Latch children before parents, as everywhere else.
        let latched: Vec<Latched> = path.iter().rev().map(|step| mtr.latch(&step.pin)).collect();
        let numbers: Vec<BlockNo> = blocks.iter().map(|(block, _)| *block).collect();
        let changes = plan(columns, &mtr, &latched, &path, entry, &numbers)?;
        let needed = changes.iter().map(Change::new_blocks).sum();
        if needed > blocks.len() {
            return Ok(needed);
        }
        let mut blocks = blocks.iter();
        for (height, change) in changes.iter().enumerate() {
            let page = latched[height];
            let mut next = || &blocks.next().expect("as many as were counted").1;
            match change {
                Change::Edit { replace, append } => {
                    edit(&mut mtr, page, replace.as_ref(), append.as_deref())?
                }
                Change::Split { left, right } => {
                    let new = (next(), numbers[blocks_before(&changes, height)]);
                    // The mark is above the parent's current LSN, and at most the LSN that it gets from this change.
                    let mark = mtr.page(latched[height + 1]).lsn().get() + 1;
                    split(&mut mtr, page, new, mark, (left, right))?;
                }
                Change::Grow { left, right } => {
                    let at = blocks_before(&changes, height);
                    let halves = [(next(), numbers[at], left), (next(), numbers[at + 1], right)];
                    grow(columns, &mut mtr, page, halves)?;
                }
            }
        }
        mtr.commit();
        Ok(needed)
    }
}

/// Returns the number of new blocks that the changes below `height` use.
fn blocks_before(changes: &[Change], height: usize) -> usize {
    changes[..height].iter().map(Change::new_blocks).sum()
}

/// Plans the changes needed to insert an item: one per node on the path, from the leaf up to the highest node that
/// changes. If `numbers` has too few block numbers, placeholders are used, and the plan is good only for counting
/// blocks.
fn plan(
    columns: &GistColumns,
    mtr: &Mtr<'_>,
    latched: &[Latched],
    path: &[Step],
    (key, item, spare_bytes): Entry<'_>,
    numbers: &[BlockNo],
) -> PgResult<Vec<Change>> {
    let mut changes: Vec<Change> = Vec::with_capacity(path.len());
    let mut replace: Option<(u16, Vec<u8>)> = None;
    let mut append = Some(item.to_vec());
    for (height, step) in path.iter().rev().enumerate() {
        let page = mtr.page(latched[height]);
        let node = Node::new(page)?;
        let is_root = height + 1 == path.len();
        let growth = append.as_ref().map_or(0, |item| item.len() + SLOT_BYTES)
            + replace.as_ref().map_or(0, |(slot, item)| item.len().saturating_sub(node.item(*slot).len()));
        // An empty node cannot be split.
        let spare = if height == 0 && node.len() > 0 { spare_bytes } else { 0 };
        let fits = growth + spare <= page.reclaimable_free_bytes();
        let parent = path.len().checked_sub(height + 2).map(|at| &path[at]);
        if fits {
            changes.push(Change::Edit { replace: replace.take(), append: append.take() });
            let Some(parent) = parent.filter(|parent| !parent.covers) else { break };
            let above = Node::new(mtr.page(latched[height + 1]))?;
            let wider = united(columns, above.key(parent.slot), key);
            replace = Some((parent.slot, inner_item(step.block, &wider)));
            continue;
        }
        let mut items: Items = node.items().map(<[u8]>::to_vec).collect();
        if let Some((slot, item)) = replace.take() {
            items[usize::from(slot)] = item;
        }
        items.extend(append.take());
        let (left, right) = halves(columns, items);
        check_room(&left)?;
        check_room(&right)?;
        if is_root {
            check_room(&[&left, &right].map(|items| inner_item(0, &key_over(columns, items))))?;
            changes.push(Change::Grow { left, right });
            break;
        }
        let parent = parent.expect("all but the root have one");
        let new = numbers.get(blocks_before(&changes, height)).copied().unwrap_or_default();
        replace = Some((parent.slot, inner_item(step.block, &key_over(columns, &left))));
        append = Some(inner_item(new, &key_over(columns, &right)));
        changes.push(Change::Split { left, right });
    }
    Ok(changes)
}

fn size(items: &[Vec<u8>]) -> usize {
    items.iter().map(|item| item.len() + SLOT_BYTES).sum()
}

/// Fails if `items` do not fit on a node. The entry size limit does not bound inner keys, because each of their columns
/// is as long as the longest in the subtree.
pub(super) fn check_room(items: &[Vec<u8>]) -> PgResult<()> {
    if size(items) > CAPACITY {
        return Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            "keys are too large for a page of a GiST index",
        ));
    }
    Ok(())
}

pub(super) fn key_over(columns: &GistColumns, items: &Items) -> Vec<u8> {
    union_of(columns, items.iter().map(|item| key_of(item)))
}

/// Splits a node's items as the operator classes propose, provided that both halves fit on a node. Otherwise splits
/// them in the middle.
fn halves(columns: &GistColumns, items: Items) -> (Items, Items) {
    let keys: Vec<&[u8]> = items.iter().map(|item| key_of(item)).collect();
    let sides = pick_split(columns, &keys);
    let part = |wanted: bool| {
        let of_side = items.iter().zip(&sides).filter(|(_, side)| **side == wanted);
        of_side.map(|(item, _)| item.clone()).collect::<Items>()
    };
    let (left, right) = (part(false), part(true));
    if !left.is_empty() && !right.is_empty() && size(&left).max(size(&right)) <= CAPACITY {
        return (left, right);
    }
    let (all, mut left, mut bytes) = (size(&items), items, 0);
    let middle = left.iter().position(|item| {
        bytes += item.len() + SLOT_BYTES;
        2 * bytes > all
    });
    let right = left.split_off(middle.unwrap_or(1).max(1));
    (left, right)
}

fn edit(
    mtr: &mut Mtr<'_>,
    page: Latched,
    replace: Option<&(u16, Vec<u8>)>,
    append: Option<&[u8]>,
) -> PgResult<()> {
    if let Some((slot, item)) = replace {
        mtr.change(page, &Op::ReplaceItem { slot: *slot, bytes: item });
    }
    if let Some(item) = append {
        let slot = Node::new(mtr.page(page))?.len();
        mtr.change(page, &Op::InsertItem { slot, bytes: item, shift: true });
    }
    Ok(())
}

/// Moves the right half of a node to a new node.
fn split(
    mtr: &mut Mtr<'_>,
    page: Latched,
    (new_pin, new_block): (&PinnedPage, BlockNo),
    split_mark: u64,
    (left, right): (&Items, &Items),
) -> PgResult<()> {
    let links = Node::new(mtr.page(page))?.links();
    let new = mtr.latch(new_pin);
    // The new node inherits the right link and split mark, so a search that had to move right from the old node
    // continues past the new one.
    write(mtr, new, links, right);
    fill(mtr, page, left);
    let special = Links { right: new_block, split_mark, ..links }.encode();
    mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &special });
    Ok(())
}

/// Splits the root by moving its items to two new nodes below it.
fn grow(
    columns: &GistColumns,
    mtr: &mut Mtr<'_>,
    root: Latched,
    halves: [(&PinnedPage, BlockNo, &Items); 2],
) -> PgResult<()> {
    let level = Node::new(mtr.page(root))?.links().level;
    let mut entries = Vec::with_capacity(halves.len());
    for (pin, block, items) in halves {
        let page = mtr.latch(pin);
        // No search can have seen a link to the new nodes, so they need no right link.
        write(mtr, page, Links::at_level(level), items);
        entries.push(inner_item(block, &key_over(columns, items)));
    }
    write(mtr, root, Links::at_level(level + 1), &entries);
    Ok(())
}

pub(super) fn write(mtr: &mut Mtr<'_>, page: Latched, links: Links, items: &Items) {
    mtr.change(page, &Op::Initialise { kind: kinds::GIST_NODE, special: &links.encode() });
    fill(mtr, page, items);
}

fn fill(mtr: &mut Mtr<'_>, page: Latched, items: &Items) {
    mtr.change(page, &Op::TruncateItems { from_slot: 0 });
    for (slot, item) in (0..).zip(items) {
        mtr.change(page, &Op::InsertItem { slot, bytes: item, shift: false });
    }
}
