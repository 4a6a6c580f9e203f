//! Searches, which descend into every entry whose key may cover a match.
//!
//! A search holds one latch at a time, and none between nodes. A node's split LSN (PostgreSQL's NSN) shows whether it
//! was split after its parent was read, in which case its right sibling is visited too. So every entry that existed at
//! the start is visited exactly once.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use redoubt_buffer::{BlockNo, PinnedPage, ReadAhead};
use redoubt_error::PgResult;
use redoubt_page::Page;
use redoubt_txn::IndexKeySet;

use crate::cycle_detector::CycleDetector;
use crate::gist::keys::{GistColumns, GistCondition, GistTest, consistent, key_columns, leaf_key_payload};
use crate::gist::node::Node;
use crate::gist::{Gist, ROOT_BLOCK};
use crate::tuple::Tid;

/// A depth-first traversal of the tree: a stack of the nodes still to be visited, each with the LSN of its parent's
/// page when that was read.
pub(super) struct Traversal {
    pending_nodes: Vec<(BlockNo, u64)>,
    cycle_detector: CycleDetector,
    read_ahead: ReadAhead,
}

/// A pinned node that the traversal has reached.
pub(super) struct VisitedNode {
    pub(super) block: BlockNo,
    pub(super) pin: PinnedPage,
    parent_lsn: u64,
}

impl Traversal {
    pub(super) fn new() -> Self {
        Traversal {
            pending_nodes: vec![(ROOT_BLOCK, u64::MAX)],
            cycle_detector: CycleDetector::default(),
            read_ahead: ReadAhead::default(),
        }
    }

    /// Pins and returns the next node. The caller must latch it and call [`Traversal::enter_node`].
    pub(super) fn next(&mut self, tree: &Gist) -> PgResult<Option<VisitedNode>> {
        let Some((block, parent_lsn)) = self.pending_nodes.pop() else { return Ok(None) };
        let following = self.pending_nodes.iter().rev().map(|(block, _)| *block);
        let pin = tree.space.pin_and_read_ahead(&tree.main_fork, block, &mut self.read_ahead, following)?;
        self.cycle_detector.count_step(&tree.main_fork, &pin.read())?;
        Ok(Some(VisitedNode { block, pin, parent_lsn }))
    }

    /// Queues the nodes to visit after a latched node: any sibling that was split off it, and the children whose keys
    /// pass `key_filter`. Returns the node if it is a leaf, for the caller to read under the same latch.
    pub(super) fn enter_node<'n>(
        &mut self,
        visit: &VisitedNode,
        page: &'n Page,
        key_filter: &mut dyn FnMut(&[u8]) -> bool,
    ) -> PgResult<Option<Node<'n>>> {
        let node = Node::new(page)?;
        self.pending_nodes.extend(
            node.right_sibling_if_split_since(visit.parent_lsn).map(|right| (right, visit.parent_lsn)),
        );
        if node.is_deleted() {
            return Ok(None);
        }
        if node.is_leaf() {
            return Ok(Some(node));
        }
        let lsn = page.lsn().get();
        let slots = (0..node.len()).rev().filter(|&slot| key_filter(node.key(slot)));
        self.pending_nodes.extend(slots.map(|slot| (node.child(slot), lsn)));
        Ok(None)
    }
}

/// A search for the entries that satisfy all of a set of conditions. The caller must hold a snapshot for the duration
/// of the search, which prevents the blocks that it will visit from being reused.
pub struct GistSearch {
    tree: Arc<Gist>,
    columns: Arc<GistColumns>,
    conditions: Vec<GistCondition>,
    traversal: Traversal,
    /// The matching entries that have not been returned yet, in ascending order of distance.
    pending_entries: BinaryHeap<Reverse<GistEntry>>,
    /// For a nearest-neighbour search: the column, and the query value from which its distance is measured.
    order_by: Option<(usize, Vec<u8>)>,
    /// For a nearest-neighbour search: the nodes still to be visited, in ascending order of distance, with their
    /// parents' LSNs.
    pending_nodes: BinaryHeap<Reverse<(u64, BlockNo, u64)>>,
    returns_payloads: bool,
}

/// A leaf entry found by a search.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct GistEntry {
    /// A lower bound on the row's [`gist_distance_rank`].
    pub distance_rank: u64,
    /// The TID of the row.
    pub tid: Tid,
    /// The data stored after the key, if it was requested.
    pub payload: Vec<u8>,
}

/// Maps a distance to an integer that sorts in SQL order: numbers, then NaN, then NULL.
pub fn gist_distance_rank(distance: Option<f64>) -> u64 {
    const DISTANCE_RANK_OF_ZERO: u64 = 1 << 63;
    match distance {
        None => u64::MAX,
        Some(distance) if distance.is_nan() => u64::MAX - 1,
        Some(distance) if distance < 0.0 => DISTANCE_RANK_OF_ZERO - distance.abs().to_bits(),
        Some(distance) => DISTANCE_RANK_OF_ZERO + distance.abs().to_bits(),
    }
}

impl GistSearch {
    /// Starts a search.
    pub fn new(tree: Arc<Gist>, columns: Arc<GistColumns>, conditions: Vec<GistCondition>) -> Self {
        GistSearch {
            tree,
            columns,
            conditions,
            traversal: Traversal::new(),
            pending_entries: BinaryHeap::new(),
            order_by: None,
            pending_nodes: BinaryHeap::new(),
            returns_payloads: false,
        }
    }

    /// Configures the search for an index scan. If `order_by` (a column and a query value of its operator class) is
    /// given, results are ordered by their distance from that value.
    pub fn with_scan_options(self, order_by: Option<(usize, Vec<u8>)>, returns_payloads: bool) -> Self {
        GistSearch { order_by, returns_payloads, ..self }
    }

    /// Returns the set of keys that a search with these conditions matches, for a predicate lock.
    pub fn predicate_lock_keys(
        columns: Arc<GistColumns>,
        conditions: Vec<GistCondition>,
    ) -> IndexKeySet<'static> {
        let query_bytes = conditions.iter().map(|condition| match &condition.test {
            GistTest::Operator { query, .. } => query.len(),
            GistTest::IsNull | GistTest::NotNull => 0,
        });
        let bytes = size_of_val(&*conditions) + query_bytes.sum::<usize>();
        IndexKeySet::Matching(Box::new(move |key| consistent(&columns, key, &conditions, true)), bytes)
    }

    /// Returns the TID of the next row that may satisfy the conditions. The caller must recheck them on the row.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        Ok(self.next_entry()?.map(|entry| entry.tid))
    }

    /// Returns the next matching entry. In a nearest-neighbour search, no later row is closer than this entry's
    /// `distance_rank`.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn next_entry(&mut self) -> PgResult<Option<GistEntry>> {
        let GistSearch {
            tree,
            columns,
            conditions,
            traversal,
            pending_entries,
            order_by,
            pending_nodes,
            returns_payloads,
        } = self;
        let rank_of = |key: &[u8]| {
            order_by.as_ref().map_or(0, |(at, query)| {
                gist_distance_rank(
                    key_columns(key).nth(*at).flatten().map(|part| columns[*at].min_distance(part, query)),
                )
            })
        };
        loop {
            // In a nearest-neighbour search the traversal stack holds only right siblings, which have the rank of the
            // node that they were split from.
            if order_by.is_none() || traversal.pending_nodes.is_empty() {
                if pending_entries.peek().is_some_and(|entry| {
                    pending_nodes.peek().is_none_or(|node| entry.0.distance_rank <= node.0.0)
                }) {
                    return Ok(pending_entries.pop().map(|entry| entry.0));
                }
                traversal
                    .pending_nodes
                    .extend(pending_nodes.pop().map(|Reverse((_, block, lsn))| (block, lsn)));
            }
            let Some(visit) = traversal.next(tree)? else { return Ok(None) };
            let (page, mut ranks) = (visit.pin.read(), Vec::new());
            let leaf = traversal.enter_node(&visit, &page, &mut |key| {
                let fits = consistent(columns, key, conditions, false);
                ranks.extend((fits && order_by.is_some()).then(|| rank_of(key)));
                fits
            })?;
            let children = traversal.pending_nodes.drain(traversal.pending_nodes.len() - ranks.len()..);
            pending_nodes.extend(children.zip(ranks).map(|((block, lsn), rank)| Reverse((rank, block, lsn))));
            let Some(leaf) = leaf else { continue };
            for slot in (0..leaf.len()).filter(|&slot| consistent(columns, leaf.key(slot), conditions, true))
            {
                let payload = if *returns_payloads {
                    leaf_key_payload(columns, leaf.key(slot)).to_vec()
                } else {
                    Vec::new()
                };
                pending_entries.push(Reverse(GistEntry {
                    distance_rank: rank_of(leaf.key(slot)),
                    tid: leaf.tid(slot),
                    payload,
                }));
            }
        }
    }
}
