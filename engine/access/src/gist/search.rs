//! Searches: down into every entry whose key may stand for what is looked for.
//!
//! One latch at a time, and none between nodes. A node that was split after its parent was read says so by its split
//! mark, and its right sibling is looked at as well: so an entry that was there at the start is met exactly once.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use redoubt_buffer::{BlockNo, PinnedPage, ReadAhead};
use redoubt_error::PgResult;
use redoubt_page::Page;
use redoubt_txn::Keys;

use crate::gist::keys::{GistColumns, GistCondition, GistTest, consistent, parts, payload};
use crate::gist::node::Node;
use crate::gist::{Gist, ROOT};
use crate::link_steps::LinkSteps;
use crate::tuple::Tid;

/// The way through a tree: nodes that are still to be looked at, the next one last, each with the LSN that its parent's
/// page had.
pub(super) struct Walk {
    nodes: Vec<(BlockNo, u64)>,
    steps: LinkSteps,
    ahead: ReadAhead,
}

/// A node that the walk has come to.
pub(super) struct Visit {
    pub(super) block: BlockNo,
    pub(super) pin: PinnedPage,
    parent_lsn: u64,
}

impl Walk {
    pub(super) fn new() -> Self {
        Walk { nodes: vec![(ROOT, u64::MAX)], steps: LinkSteps::default(), ahead: ReadAhead::default() }
    }

    /// The next node. It has to be entered under a latch.
    pub(super) fn next(&mut self, tree: &Gist) -> PgResult<Option<Visit>> {
        let Some((block, parent_lsn)) = self.nodes.pop() else { return Ok(None) };
        let following = self.nodes.iter().rev().map(|(block, _)| *block);
        let pin = tree.space.pin_and_read_ahead(&tree.main, block, &mut self.ahead, following)?;
        self.steps.count(&tree.main, &pin.read())?;
        Ok(Some(Visit { block, pin, parent_lsn }))
    }

    /// Decides where to go from a latched node: to what was split off it, and to those of its children whose keys pass
    /// `wanted`. Gives a leaf back, to be looked at under the same latch.
    pub(super) fn enter<'n>(
        &mut self,
        visit: &Visit,
        page: &'n Page,
        wanted: &mut dyn FnMut(&[u8]) -> bool,
    ) -> PgResult<Option<Node<'n>>> {
        let node = Node::new(page)?;
        self.nodes.extend(node.split_since(visit.parent_lsn).map(|right| (right, visit.parent_lsn)));
        if node.is_deleted() {
            return Ok(None);
        }
        if node.is_leaf() {
            return Ok(Some(node));
        }
        let lsn = page.lsn().get();
        let slots = (0..node.len()).rev().filter(|&slot| wanted(node.key(slot)));
        self.nodes.extend(slots.map(|slot| (node.child(slot), lsn)));
        Ok(None)
    }
}

/// A search under conditions that must all hold. It takes no snapshot; whoever runs it holds one while it lasts, which
/// keeps the blocks it will go to from being used for something else.
pub struct GistSearch {
    tree: Arc<Gist>,
    columns: Arc<GistColumns>,
    conditions: Vec<GistCondition>,
    walk: Walk,
    /// Rows found on the leaf looked at last, the next one last.
    found: BinaryHeap<Reverse<GistEntry>>,
    /// A column, and the query that its values are ordered by their distance from.
    origin: Option<(usize, Vec<u8>)>,
    /// With an origin, the nodes to come: by rank, and with their parents' LSNs.
    waiting: BinaryHeap<Reverse<(u64, BlockNo, u64)>>,
    wants_payloads: bool,
}

/// What a search has found on a leaf.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct GistEntry {
    /// At most the [`gist_distance_rank`] of the row.
    pub rank: u64,
    /// The row.
    pub tid: Tid,
    /// What was inserted behind the key, if it was asked for.
    pub payload: Vec<u8>,
}

/// Distances in SQL's order: numbers, NaN, NULL.
pub fn gist_distance_rank(distance: Option<f64>) -> u64 {
    const ZERO: u64 = 1 << 63;
    match distance {
        None => u64::MAX,
        Some(distance) if distance.is_nan() => u64::MAX - 1,
        Some(distance) if distance < 0.0 => ZERO - distance.abs().to_bits(),
        Some(distance) => ZERO + distance.abs().to_bits(),
    }
}

impl GistSearch {
    /// Starts a search.
    pub fn new(tree: Arc<Gist>, columns: Arc<GistColumns>, conditions: Vec<GistCondition>) -> Self {
        GistSearch {
            tree,
            columns,
            conditions,
            walk: Walk::new(),
            found: BinaryHeap::new(),
            origin: None,
            waiting: BinaryHeap::new(),
            wants_payloads: false,
        }
    }

    /// The same search, nearest first if there is an origin: a column and a query of its class.
    pub fn for_scan(self, origin: Option<(usize, Vec<u8>)>, wants_payloads: bool) -> Self {
        GistSearch { origin, wants_payloads, ..self }
    }

    /// The keys that such a search finds, for a predicate lock.
    pub fn keys(columns: Arc<GistColumns>, conditions: Vec<GistCondition>) -> Keys<'static> {
        let query_bytes = conditions.iter().map(|condition| match &condition.test {
            GistTest::Operator { query, .. } => query.len(),
            GistTest::IsNull | GistTest::NotNull => 0,
        });
        let bytes = size_of_val(&*conditions) + query_bytes.sum::<usize>();
        Keys::Passing(Box::new(move |key| consistent(&columns, key, &conditions, true)), bytes)
    }

    /// The place of the next row that may satisfy the conditions; whether it does has to be tested on the row.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        Ok(self.next_entry()?.map(|entry| entry.tid))
    }

    /// The next entry. No row that comes later has a lower rank than it.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn next_entry(&mut self) -> PgResult<Option<GistEntry>> {
        let GistSearch { tree, columns, conditions, walk, found, origin, waiting, wants_payloads } = self;
        let rank_of = |key: &[u8]| {
            origin.as_ref().map_or(0, |(at, query)| {
                gist_distance_rank(
                    parts(key).nth(*at).flatten().map(|part| columns[*at].least_distance(part, query)),
                )
            })
        };
        loop {
            // With an origin the walk holds only right siblings, which are as near as the node that they were split from.
            if origin.is_none() || walk.nodes.is_empty() {
                if found
                    .peek()
                    .is_some_and(|entry| waiting.peek().is_none_or(|node| entry.0.rank <= node.0.0))
                {
                    return Ok(found.pop().map(|entry| entry.0));
                }
                walk.nodes.extend(waiting.pop().map(|Reverse((_, block, lsn))| (block, lsn)));
            }
            let Some(visit) = walk.next(tree)? else { return Ok(None) };
            let (page, mut ranks) = (visit.pin.read(), Vec::new());
            let leaf = walk.enter(&visit, &page, &mut |key| {
                let fits = consistent(columns, key, conditions, false);
                ranks.extend((fits && origin.is_some()).then(|| rank_of(key)));
                fits
            })?;
            let children = walk.nodes.drain(walk.nodes.len() - ranks.len()..);
            waiting.extend(children.zip(ranks).map(|((block, lsn), rank)| Reverse((rank, block, lsn))));
            let Some(leaf) = leaf else { continue };
            for slot in (0..leaf.len()).filter(|&slot| consistent(columns, leaf.key(slot), conditions, true))
            {
                let payload =
                    if *wants_payloads { payload(columns, leaf.key(slot)).to_vec() } else { Vec::new() };
                found.push(Reverse(GistEntry {
                    rank: rank_of(leaf.key(slot)),
                    tid: leaf.tid(slot),
                    payload,
                }));
            }
        }
    }
}
