//! Read-ahead for B-trees. This code only chooses pages to prefetch, so concurrent changes to the tree are harmless.

use std::sync::Arc;

use redoubt_buffer::{AccessHint, BlockNo, PageId, ReadAhead};

use crate::btree::node::{FIRST_SLOT, Node};
use crate::btree::{BTree, KeyRange};
use crate::heap::{Direction, Heap};

/// A batch of upcoming index searches whose pages are to be prefetched. They descend together, using one storage round
/// trip per level and one for the heap pages.
#[derive(Default)]
pub struct IndexPrefetcher(Vec<PrefetchSearch>);

struct PrefetchSearch {
    tree: Arc<BTree>,
    range: KeyRange,
    direction: Direction,
    /// The table whose rows will be read.
    heap: Option<Arc<Heap>>,
    /// The block that the descent has reached.
    block: BlockNo,
    level: u16,
}

impl IndexPrefetcher {
    /// Adds a scan that will start at one end of `range` and read its rows from `heap`.
    pub fn add_scan(
        &mut self,
        tree: &Arc<BTree>,
        range: KeyRange,
        direction: Direction,
        heap: Option<&Arc<Heap>>,
    ) {
        let (block, level) = tree.cached_root();
        // A batch fetches from the volume, which has no pages of temporary indexes.
        if !range.is_empty() && !self.is_full() && !tree.pool().is_temporary() {
            self.0.push(PrefetchSearch {
                tree: tree.clone(),
                range,
                direction,
                heap: heap.cloned(),
                block,
                level,
            });
        }
    }

    /// Adds an upcoming lookup to the batch. Prefetching for it covers the last leaf that has entries for `key`, and
    /// the rows of those entries in `heap`.
    pub fn add_key(&mut self, tree: &Arc<BTree>, key: &[u8], heap: Option<&Arc<Heap>>) {
        self.add_scan(tree, KeyRange::prefix(key), Direction::Backward, heap);
    }

    /// Whether the batch has as many searches as should be prefetched at once. Further searches are ignored.
    pub fn is_full(&self) -> bool {
        self.0.first().is_some_and(|first| self.0.len() >= 4 * ReadAhead::max_window(first.tree.pool()))
    }

    /// Runs the queued searches down their trees, waiting for the index pages on the way. Then starts fetching the
    /// pages at which the searches end, without waiting for those. The caller must not hold a latch.
    pub fn start_prefetch(self) {
        let mut lookups = self.0;
        let Some(pool) = lookups.first().map(|first| first.tree.pool().clone()) else { return };
        let max_rows = (4 * ReadAhead::max_window(&pool) / lookups.len()).clamp(1, MAX_PREFETCH_ROWS);
        let mut pages = Vec::new();
        while !lookups.is_empty() || !pages.is_empty() {
            pages.extend(lookups.iter().filter_map(PrefetchSearch::current_page_id));
            pool.start_fetch(&std::mem::take(&mut pages), AccessHint::Normal);
            lookups.retain_mut(|lookup| lookup.descend(max_rows, &mut pages).is_some());
        }
    }
}

/// The maximum number of rows to prefetch for one search. A longer scan does its own read-ahead.
const MAX_PREFETCH_ROWS: usize = 8;

impl PrefetchSearch {
    fn current_page_id(&self) -> Option<PageId> {
        self.tree.space.block_page_ids(&self.tree.main_fork, [self.block]).next()
    }

    /// Descends one level. At a leaf, adds the heap pages of the first rows to `pages` and returns `None`.
    fn descend(&mut self, max_rows: usize, pages: &mut Vec<PageId>) -> Option<()> {
        let pin = self.tree.pool().pin_without_marking_used(
            self.current_page_id().filter(|_| self.level > 0 || self.heap.is_some())?,
        )?;
        let page = pin.read();
        let node = as_live_nonempty_node(&page, self.level)?;
        let (start, end) = (self.range.lower_bound(), self.range.upper_bound());
        if self.level > 0 {
            let is_forward = self.direction == Direction::Forward;
            self.block =
                node.child(if is_forward { node.child_slot(start) } else { node.child_slot_before_key(end) });
            self.level -= 1;
            return Some(());
        }
        let slots = node.seek(start)..node.lower_bound(end);
        let blocks_of = |slot| node.leaf_item(slot).tids().map(|tid| tid.block);
        let blocks: Vec<BlockNo> = match self.direction {
            Direction::Forward => slots.flat_map(blocks_of).take(max_rows).collect(),
            Direction::Backward => slots.rev().flat_map(blocks_of).take(max_rows).collect(),
        };
        drop(page);
        pages.extend(self.heap.as_ref()?.page_ids(blocks));
        None
    }
}

fn as_live_nonempty_node(page: &redoubt_page::Page, level: u16) -> Option<Node<'_>> {
    Node::new(page)
        .ok()
        .filter(|node| node.level() == level && !node.is_deleted() && !node.is_free() && node.len() > 0)
}

impl BTree {
    /// Returns the leaves that a scan of `range` will visit, starting with the leaf for `key` and limited to the
    /// children of that leaf's parent.
    pub(super) fn upcoming_leaves(&self, key: &[u8], range: &KeyRange, direction: Direction) -> Vec<BlockNo> {
        let Ok(parent) = self.find_node(key, 1) else { return Vec::new() };
        let page = parent.pin.read();
        let Some(node) = as_live_nonempty_node(&page, 1) else { return Vec::new() };
        let (at, child) = (node.child_slot(key), |slot| node.child(slot));
        match direction {
            Direction::Forward => (at..=node.child_slot_before_key(range.upper_bound())).map(child).collect(),
            Direction::Backward => {
                (node.child_slot(range.lower_bound()).max(FIRST_SLOT)..=at).rev().map(child).collect()
            }
        }
    }
}
