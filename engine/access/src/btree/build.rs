//! Builds an index from sorted entries. Leaves are filled from left to right and each is written once; inner nodes are
//! written as they fill up.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::{BlockNo, PinnedPage};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PAGE_BYTES, PAGE_HEADER_BYTES, PatchTarget, SLOT_BYTES};

use crate::btree::insert::Entry;
use crate::btree::item::{LeafItem, PostingListBuilder, first_full_key};
use crate::btree::node::{
    CHILD_BLOCK_NUMBER_BYTES, NO_SIBLING, SPECIAL_BYTES, inner_item, separator, write_node,
};
use crate::btree::{BTree, META_ROOT_OFFSET, encode_root};
use crate::tuple::Tid;

/// The default fill factor of leaves, in percent, as in PostgreSQL.
const LEAF_FILL_PERCENT: usize = 90;
/// The space on a node that is available for items, their slots, and the high key.
const NODE_CAPACITY_BYTES: usize = PAGE_BYTES - PAGE_HEADER_BYTES - SPECIAL_BYTES - SLOT_BYTES;
/// The fill factor of inner nodes, in percent.
const INNER_FILL_PERCENT: usize = 70;

/// Bulk-loads a new index. The index must not be used concurrently.
pub struct BulkBuilder {
    tree: Arc<BTree>,
    /// The node currently being filled on each level, starting with the leaf level.
    pending_nodes: Vec<PendingNode>,
    leaf_fill_percent: usize,
    /// The most recent leaf item, into which further entries with the same key may still be merged.
    pending_item: Option<PostingListBuilder>,
}

struct PendingNode {
    block: BlockNo,
    pin: PinnedPage,
    items: Vec<Vec<u8>>,
    used_bytes: usize,
}

impl PendingNode {
    fn new((block, pin): (BlockNo, PinnedPage)) -> Self {
        Self { block, pin, items: Vec::new(), used_bytes: 0 }
    }
}

impl BulkBuilder {
    /// Starts loading a newly created tree. `fillfactor` applies to the leaves, in percent.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn new(tree: Arc<BTree>, fillfactor: Option<u8>) -> PgResult<Self> {
        let (root, level) = tree.cached_root();
        assert_eq!(level, 0, "only a new index is filled");
        let leaf = PendingNode::new((root, tree.pin(root)?));
        assert_eq!(leaf.pin.read().slot_count(), 1, "only an empty index is filled");
        let leaf_fill_percent =
            fillfactor.map_or(LEAF_FILL_PERCENT, |percent| usize::from(percent.clamp(10, 100)));
        Ok(Self { tree, pending_nodes: vec![leaf], leaf_fill_percent, pending_item: None })
    }

    /// Adds an entry. Entries must be added in ascending order of key and then TID. The caller must split a
    /// [`crate::LongKey`] into its entries before sorting.
    ///
    /// # Errors
    /// `54000` if the entry is too long, or an error from the volume.
    ///
    /// # Panics
    /// If the entries are out of order.
    pub fn add(&mut self, key: &[u8], tid: Tid, payload: &[u8]) -> PgResult<()> {
        Entry::check_size(key, payload)?;
        let entry = LeafItem::single_entry(key, tid, payload);
        if let Some(open) = &mut self.pending_item {
            let order = open.item().key.cmp(key);
            assert!(order.then(open.last_tid.cmp(&tid)).is_lt(), "entries are added in order");
            if order.is_eq() && self.tree.is_deduplication_on.load(Ordering::Relaxed) && open.try_merge(entry)
            {
                return Ok(());
            }
        }
        self.pending_item
            .replace(PostingListBuilder::new(entry))
            .map_or(Ok(()), |done| self.add_item(done.bytes))
    }

    fn add_item(&mut self, item: Vec<u8>) -> PgResult<()> {
        if let Some(last) = self.pending_nodes[0].items.last().filter(|_| self.is_full(0, item.len())) {
            self.finish_node(0, &separator_between_items(last, &item))?;
        }
        self.push(0, item);
        Ok(())
    }

    /// Writes the remaining nodes and makes the tree usable.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn finish(mut self) -> PgResult<()> {
        if let Some(last) = self.pending_item.take() {
            self.add_item(last.bytes)?;
        }
        let top = self.pending_nodes.len() - 1;
        for level in 0..=top {
            self.write_pending_node(level, NO_SIBLING, &[])?;
        }
        let level = u16::try_from(top).map_err(|_| PgError::new(code::INTERNAL_ERROR, "too many levels"))?;
        let root = self.pending_nodes[top].block;
        let meta_pin = self.tree.pin_meta()?;
        let mut mtr = self.tree.pool().begin_mtr(1, 64)?;
        let meta = mtr.latch(&meta_pin);
        let bytes = encode_root(root, level);
        let target = PatchTarget::Special;
        mtr.change(meta, &Op::PatchBytes { target, offset: META_ROOT_OFFSET as u16, bytes: &bytes });
        mtr.commit();
        self.tree.set_cached_root(root, level);
        for filling in &self.pending_nodes {
            self.tree.mark_block_used(filling.block);
        }
        Ok(())
    }

    fn push(&mut self, level: usize, item: Vec<u8>) {
        let filling = &mut self.pending_nodes[level];
        filling.used_bytes += item.len() + SLOT_BYTES;
        filling.items.push(item);
    }

    fn is_full(&self, level: usize, item_len: usize) -> bool {
        let fill =
            NODE_CAPACITY_BYTES * if level == 0 { self.leaf_fill_percent } else { INNER_FILL_PERCENT } / 100;
        let filling = &self.pending_nodes[level];
        filling.used_bytes + item_len + SLOT_BYTES > fill && filling.items.len() >= 2
    }

    /// Writes the node being filled on `level` and starts its right sibling, whose lower bound is `bound`.
    fn finish_node(&mut self, level: usize, bound: &[u8]) -> PgResult<()> {
        let mut bound = bound.to_vec();
        let mut next = PendingNode::new(self.tree.allocate_block()?);
        // The high key has to fit as well. Two entries and the longest high key always do.
        while self.pending_nodes[level].used_bytes + bound.len() > NODE_CAPACITY_BYTES {
            let filling = &mut self.pending_nodes[level];
            let moved = filling.items.pop().expect("two entries fit with any high key");
            filling.used_bytes -= moved.len() + SLOT_BYTES;
            bound = match (level, filling.items.last()) {
                (0, Some(last)) => separator_between_items(last, &moved),
                _ => moved[CHILD_BLOCK_NUMBER_BYTES..].to_vec(),
            };
            next.used_bytes += moved.len() + SLOT_BYTES;
            next.items.insert(0, moved);
        }
        self.write_pending_node(level, next.block, &bound)?;
        let child = next.block;
        let closed = std::mem::replace(&mut self.pending_nodes[level], next);
        self.tree.mark_block_used(closed.block);
        if self.pending_nodes.len() == level + 1 {
            self.pending_nodes.push(PendingNode::new(self.tree.allocate_block()?));
            self.push(level + 1, inner_item(closed.block, &[]));
        }
        let item = inner_item(child, &bound);
        if self.is_full(level + 1, item.len()) {
            self.finish_node(level + 1, &bound)?;
        }
        self.push(level + 1, item);
        Ok(())
    }

    fn write_pending_node(&self, level: usize, right: BlockNo, high: &[u8]) -> PgResult<()> {
        self.tree.pool().throttle()?;
        let filling = &self.pending_nodes[level];
        let mut mtr = self.tree.pool().begin_mtr(1, 2 * PAGE_BYTES)?;
        let page = mtr.latch(&filling.pin);
        let level = u16::try_from(level).expect("a tree has few levels");
        write_node(&mut mtr, page, right, level, high, &filling.items);
        mtr.log_as_compressed_image(page);
        mtr.commit();
        Ok(())
    }
}

fn separator_between_items(left_item: &[u8], right_item: &[u8]) -> Vec<u8> {
    separator(&LeafItem::new(left_item).last_full_key(), first_full_key(right_item)).to_vec()
}
