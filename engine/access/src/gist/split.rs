//! Insertions that modify a leaf together with its ancestors, by widening keys, splitting nodes or adding a level below
//! the root.
//!
//! The changes are planned first, with all nodes on the path latched, and then applied in one mini-transaction. If they
//! need more new blocks than have been allocated, the latches are released, the blocks are allocated, and the plan is
//! redone. Only leaves can have changed in the meantime.

use redoubt_buffer::{BlockNo, LatchHandle, Mtr, PinnedPage, kinds};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PAGE_BYTES, PAGE_HEADER_BYTES, PatchTarget, SLOT_BYTES};

use crate::gist::Gist;
use crate::gist::insert::PathStep;
use crate::gist::keys::{GistColumns, pick_split, union_of_keys, union_of_two_keys};
use crate::gist::node::{Node, NodeHeader, SPECIAL_BYTES, inner_item, item_key};

/// The space on a node that is available for items and their slots.
pub(super) const NODE_CAPACITY_BYTES: usize = PAGE_BYTES - PAGE_HEADER_BYTES - SPECIAL_BYTES;

/// An upper bound on the height of any valid index.
const MAX_LEVELS: usize = 24;

pub(super) type NodeItems = Vec<Vec<u8>>;

/// The entry being inserted: its key, its leaf item, and the number of bytes to leave free on the leaf.
type NewEntry<'e> = (&'e [u8], &'e [u8], usize);

/// The planned change to one node on the path.
enum NodeChange {
    /// Replace an entry's key, append an item, or both.
    Edit { replace: Option<(u16, Vec<u8>)>, append: Option<Vec<u8>> },
    /// Split the node in two. The right half goes to a new block.
    Split { left: NodeItems, right: NodeItems },
    /// Split the root, moving its entries to two new nodes.
    SplitRoot { left: NodeItems, right: NodeItems },
}

impl NodeChange {
    fn new_block_count(&self) -> usize {
        match self {
            NodeChange::Edit { .. } => 0,
            NodeChange::Split { .. } => 1,
            NodeChange::SplitRoot { .. } => 2,
        }
    }
}

impl Gist {
    /// Inserts an item, widening keys and splitting nodes as needed. The caller must hold the tree's `structure_lock`,
    /// which serializes changes to inner nodes.
    pub(super) fn insert_with_structure_lock(
        &self,
        columns: &GistColumns,
        path: &[PathStep],
        entry: NewEntry<'_>,
    ) -> PgResult<()> {
        if path.len() > MAX_LEVELS {
            return Err(PgError::index_corrupted("an index has too many levels"));
        }
        let mut blocks: Vec<(BlockNo, PinnedPage)> = Vec::new();
        let done = self.insert_with_block_allocation(columns, path, entry, &mut blocks);
        let used = *done.as_ref().unwrap_or(&0);
        for (at, (block, _)) in blocks.iter().enumerate() {
            if at < used {
                self.free_blocks.mark_linked_into_tree(*block)
            } else {
                self.free_blocks.release(*block)
            }
        }
        done.map(|_| ())
    }

    /// Retries the insertion, adding to `blocks` until there are enough new blocks. Returns how many of them were used.
    fn insert_with_block_allocation(
        &self,
        columns: &GistColumns,
        path: &[PathStep],
        entry: NewEntry<'_>,
        blocks: &mut Vec<(BlockNo, PinnedPage)>,
    ) -> PgResult<usize> {
        loop {
            let needed = self.try_insert_with_blocks(columns, path, entry, blocks)?;
            if needed <= blocks.len() {
                return Ok(needed);
            }
            while blocks.len() < needed {
                blocks.push(self.allocate_block()?);
            }
        }
    }

    /// Inserts the item if the new blocks in `blocks` are enough for it. Returns the number of new blocks that the
    /// insertion needs.
    fn try_insert_with_blocks(
        &self,
        columns: &GistColumns,
        path: &[PathStep],
        entry: NewEntry<'_>,
        blocks: &[(BlockNo, PinnedPage)],
    ) -> PgResult<usize> {
        let pages = 2 * path.len() + 1;
        let mut mtr = self.pool().begin_mtr(pages, pages * 2 * PAGE_BYTES)?;
        // Latch children before parents, as everywhere else.
        let latched: Vec<LatchHandle> = path.iter().rev().map(|step| mtr.latch(&step.pin)).collect();
        let numbers: Vec<BlockNo> = blocks.iter().map(|(block, _)| *block).collect();
        let changes = plan_changes(columns, &mtr, &latched, path, entry, &numbers)?;
        let needed = changes.iter().map(NodeChange::new_block_count).sum();
        if needed > blocks.len() {
            return Ok(needed);
        }
        let mut blocks = blocks.iter();
        for (height, change) in changes.iter().enumerate() {
            let page = latched[height];
            let mut next = || &blocks.next().expect("as many as were counted").1;
            match change {
                NodeChange::Edit { replace, append } => {
                    edit_node(&mut mtr, page, replace.as_ref(), append.as_deref())?
                }
                NodeChange::Split { left, right } => {
                    let new = (next(), numbers[new_block_count_below_level(&changes, height)]);
                    // The mark is above the parent's current LSN, and at most the LSN that it gets from this change.
                    let mark = mtr.page(latched[height + 1]).lsn().get() + 1;
                    split_node(&mut mtr, page, new, mark, (left, right))?;
                }
                NodeChange::SplitRoot { left, right } => {
                    let at = new_block_count_below_level(&changes, height);
                    let halves = [(next(), numbers[at], left), (next(), numbers[at + 1], right)];
                    split_root(columns, &mut mtr, page, halves)?;
                }
            }
        }
        mtr.commit();
        Ok(needed)
    }
}

/// Returns the number of new blocks that the first `height` changes, counted from the leaf upward, need.
fn new_block_count_below_level(changes: &[NodeChange], height: usize) -> usize {
    changes[..height].iter().map(NodeChange::new_block_count).sum()
}

/// Plans the changes needed to insert an item: one per node on the path, from the leaf up to the highest node that
/// changes. `numbers` has the block numbers for new nodes. If there are too few, placeholders are used, and the plan is
/// good only for counting the blocks needed.
fn plan_changes(
    columns: &GistColumns,
    mtr: &Mtr<'_>,
    latched: &[LatchHandle],
    path: &[PathStep],
    (key, item, spare_bytes): NewEntry<'_>,
    numbers: &[BlockNo],
) -> PgResult<Vec<NodeChange>> {
    let mut changes: Vec<NodeChange> = Vec::with_capacity(path.len());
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
            changes.push(NodeChange::Edit { replace: replace.take(), append: append.take() });
            let Some(parent) = parent.filter(|parent| !parent.covers_new_key) else { break };
            let above = Node::new(mtr.page(latched[height + 1]))?;
            let wider = union_of_two_keys(columns, above.key(parent.slot), key);
            replace = Some((parent.slot, inner_item(step.block, &wider)));
            continue;
        }
        let mut items: NodeItems = node.items().map(<[u8]>::to_vec).collect();
        if let Some((slot, item)) = replace.take() {
            items[usize::from(slot)] = item;
        }
        items.extend(append.take());
        let (left, right) = split_items(columns, items);
        check_items_fit(&left)?;
        check_items_fit(&right)?;
        if is_root {
            check_items_fit(&[&left, &right].map(|items| inner_item(0, &covering_key(columns, items))))?;
            changes.push(NodeChange::SplitRoot { left, right });
            break;
        }
        let parent = parent.expect("all but the root have one");
        let new = numbers.get(new_block_count_below_level(&changes, height)).copied().unwrap_or_default();
        replace = Some((parent.slot, inner_item(step.block, &covering_key(columns, &left))));
        append = Some(inner_item(new, &covering_key(columns, &right)));
        changes.push(NodeChange::Split { left, right });
    }
    Ok(changes)
}

fn total_item_bytes(items: &[Vec<u8>]) -> usize {
    items.iter().map(|item| item.len() + SLOT_BYTES).sum()
}

/// Fails if `items` do not fit on a node. Inner keys can exceed the size limit of an entry, because each column of an
/// inner key is as long as that column's longest value in the subtree.
pub(super) fn check_items_fit(items: &[Vec<u8>]) -> PgResult<()> {
    if total_item_bytes(items) > NODE_CAPACITY_BYTES {
        return Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            "keys are too large for a page of a GiST index",
        ));
    }
    Ok(())
}

pub(super) fn covering_key(columns: &GistColumns, items: &NodeItems) -> Vec<u8> {
    union_of_keys(columns, items.iter().map(|item| item_key(item)))
}

/// Splits a node's items as the operator classes propose, provided that both halves fit on a node. Otherwise splits
/// them in the middle.
fn split_items(columns: &GistColumns, items: NodeItems) -> (NodeItems, NodeItems) {
    let keys: Vec<&[u8]> = items.iter().map(|item| item_key(item)).collect();
    let sides = pick_split(columns, &keys);
    let part = |wanted: bool| {
        let of_side = items.iter().zip(&sides).filter(|(_, side)| **side == wanted);
        of_side.map(|(item, _)| item.clone()).collect::<NodeItems>()
    };
    let (left, right) = (part(false), part(true));
    if !left.is_empty()
        && !right.is_empty()
        && total_item_bytes(&left).max(total_item_bytes(&right)) <= NODE_CAPACITY_BYTES
    {
        return (left, right);
    }
    let (all, mut left, mut bytes) = (total_item_bytes(&items), items, 0);
    let middle = left.iter().position(|item| {
        bytes += item.len() + SLOT_BYTES;
        2 * bytes > all
    });
    let right = left.split_off(middle.unwrap_or(1).max(1));
    (left, right)
}

fn edit_node(
    mtr: &mut Mtr<'_>,
    page: LatchHandle,
    replace: Option<&(u16, Vec<u8>)>,
    append: Option<&[u8]>,
) -> PgResult<()> {
    if let Some((slot, item)) = replace {
        mtr.change(page, &Op::ReplaceItem { slot: *slot, bytes: item });
    }
    if let Some(item) = append {
        let slot = Node::new(mtr.page(page))?.len();
        mtr.change(page, &Op::InsertItem { slot, bytes: item, shifts_slots: true });
    }
    Ok(())
}

/// Moves the right half of a node to a new node.
fn split_node(
    mtr: &mut Mtr<'_>,
    page: LatchHandle,
    (new_pin, new_block): (&PinnedPage, BlockNo),
    split_lsn: u64,
    (left, right): (&NodeItems, &NodeItems),
) -> PgResult<()> {
    let links = Node::new(mtr.page(page))?.header();
    let new = mtr.latch(new_pin);
    // The new node inherits the right link and split mark, so a search that had to move right from the old node
    // continues past the new one.
    init_node(mtr, new, links, right);
    replace_items(mtr, page, left);
    let special = NodeHeader { right: new_block, split_lsn, ..links }.encode();
    mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &special });
    Ok(())
}

/// Splits the root by moving its items to two new nodes below it.
fn split_root(
    columns: &GistColumns,
    mtr: &mut Mtr<'_>,
    root: LatchHandle,
    halves: [(&PinnedPage, BlockNo, &NodeItems); 2],
) -> PgResult<()> {
    let level = Node::new(mtr.page(root))?.header().level;
    let mut entries = Vec::with_capacity(halves.len());
    for (pin, block, items) in halves {
        let page = mtr.latch(pin);
        // No search can have seen a link to the new nodes, so they need no right link.
        init_node(mtr, page, NodeHeader::for_level(level), items);
        entries.push(inner_item(block, &covering_key(columns, items)));
    }
    init_node(mtr, root, NodeHeader::for_level(level + 1), &entries);
    Ok(())
}

pub(super) fn init_node(mtr: &mut Mtr<'_>, page: LatchHandle, links: NodeHeader, items: &NodeItems) {
    mtr.change(page, &Op::Initialise { kind: kinds::GIST_NODE, special: &links.encode() });
    replace_items(mtr, page, items);
}

fn replace_items(mtr: &mut Mtr<'_>, page: LatchHandle, items: &NodeItems) {
    mtr.change(page, &Op::TruncateItems { from_slot: 0 });
    for (slot, item) in (0..).zip(items) {
        mtr.change(page, &Op::InsertItem { slot, bytes: item, shifts_slots: false });
    }
}
