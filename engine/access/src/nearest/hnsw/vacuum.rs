//! Removes the HNSW nodes that no longer have rows, concurrently with insertions and searches. See rule 4 in
//! `nearest/README.md`.

use super::graph::Graph;
use super::{
    FULLY_LINKED_KEY_TAG, LINKS_KEY_TAG, NodesToRemove, ROW_KEY_TAG, VECTOR_KEY_TAG, entry_point_key,
    node_key, node_level,
};
use crate::heap::Direction;
use crate::nearest::{DUMMY_TID, VectorIndex, corrupt_entry_error};
use redoubt_error::PgResult;
use redoubt_functions::extension::VectorIndexMethod;
use redoubt_functions::interrupts;
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::sync::Arc;

/// Unused HNSW nodes are removed only if at least one node in this many is unused, because removal has to read all
/// links of the graph.
const UNUSED_NODE_THRESHOLD_DIVISOR: usize = 20;
/// The memory that vacuum needs for each graph node that it removes, including that node's neighbours.
const BYTES_PER_REMOVED_NODE: usize = 128;

impl VectorIndex {
    /// Removes the HNSW nodes that have no rows left, and returns how many. Only the vacuum that has just removed the
    /// dead rows from this index may call this.
    ///
    /// # Errors
    /// Same as [`VectorIndex::insert`], or an interrupt.
    pub fn remove_unused_nodes(&mut self) -> PgResult<usize> {
        let VectorIndexMethod::Hnsw { m, ef_construction } = self.method else { return Ok(0) };
        let (most, mut removed) = ((self.cache_bytes / BYTES_PER_REMOVED_NODE).max(2), 0);
        loop {
            let unused = self.find_unused_nodes(most)?;
            if unused.is_empty() {
                break;
            }
            let is_all = unused.len() < most;
            let done = self.remove_nodes(unused, m, ef_construction);
            *self.tree.hnsw_graph_locks.lock_exclusive() = Arc::default();
            removed += done?;
            if is_all {
                break;
            }
        }
        if removed > 0 {
            self.tree.delete_empty_leaves()?;
        }
        Ok(removed)
    }

    /// Returns up to `max_nodes` graph nodes that no longer have any rows. Returns none if there are too few to be
    /// worth removing.
    fn find_unused_nodes(&self, max_nodes: usize) -> PgResult<NodesToRemove> {
        let (mut scan, mut unused, mut last) =
            (self.scan_prefix(&[VECTOR_KEY_TAG]), NodesToRemove::default(), None);
        let mut nodes = 0;
        while let Some(entry) = scan.next(Direction::Forward)?.filter(|_| unused.len() < max_nodes) {
            interrupts::check()?;
            let node = node_from_key(entry.key)?;
            if last.replace(node) != Some(node) {
                nodes += 1;
                unused.extend((!self.has_entry(ROW_KEY_TAG, node)?).then_some(node));
            }
        }
        Ok(if unused.len() * UNUSED_NODE_THRESHOLD_DIVISOR < nodes {
            NodesToRemove::default()
        } else {
            unused
        })
    }

    fn remove_nodes(&mut self, unused: NodesToRemove, m: usize, width: usize) -> PgResult<usize> {
        // Once marked, these nodes get no new rows, but some may have gained one since they were checked.
        let mut confirmed = NodesToRemove::default();
        for &node in self.mark_for_removal(unused)?.iter() {
            interrupts::check()?;
            if !self.has_entry(ROW_KEY_TAG, node)? {
                self.tree.remove(&node_key(FULLY_LINKED_KEY_TAG, node, &[]), DUMMY_TID)?;
                confirmed.insert(node);
            }
        }
        let doomed = self.mark_for_removal(confirmed)?;
        let (mut scan, mut neighbours) = (self.scan_prefix(&[LINKS_KEY_TAG]), Vec::new());
        while let Some(entry) = scan.next(Direction::Forward)? {
            interrupts::check()?;
            let (node, level) =
                (node_from_key(entry.key)?, *entry.key.get(9).ok_or_else(corrupt_entry_error)?);
            let mut links = super::decode_links(entry.payload);
            if doomed.contains(&node) {
                neighbours.extend(links.filter(|link| level == 0 && !doomed.contains(link)));
            } else if links.any(|link| doomed.contains(&link)) {
                self.relink_around_removed_nodes(node, level, m, width)?;
            }
        }
        neighbours.sort_unstable();
        neighbours.dedup();
        for node in neighbours {
            // This node may have been reachable only through the removed nodes.
            let Some(vector) = self.vector(node)? else { continue };
            if !self.nearest_nodes_per_level(&vector, 0, m)?.iter().flatten().any(|found| found.1 == node) {
                self.link_node(node, &vector, m, width)?;
            }
        }
        for &node in doomed.iter() {
            interrupts::check()?;
            self.tree.remove(&entry_point_key(node, node_level(node, m)), DUMMY_TID)?;
            for kind in [LINKS_KEY_TAG, VECTOR_KEY_TAG] {
                let mut scan = self.scan_prefix(&node_key(kind, node, &[]));
                while let Some(entry) = scan.next(Direction::Forward)? {
                    self.tree.remove(entry.key, DUMMY_TID)?;
                }
            }
        }
        Ok(doomed.len())
    }

    /// Marks `nodes` for removal: waits for in-progress insertions, and makes later insertions avoid these nodes. The
    /// graph's entry point is never marked.
    fn mark_for_removal(&mut self, mut nodes: NodesToRemove) -> PgResult<Arc<NodesToRemove>> {
        let mut doomed = self.tree.hnsw_graph_locks.lock_exclusive();
        if let Some((entrance, _)) = self.entry_point()? {
            nodes.remove(&entrance);
        }
        *doomed = Arc::new(nodes);
        self.nodes_being_removed = doomed.clone();
        Ok(doomed.clone())
    }

    /// Replaces those links of a node that point to nodes being removed. The new links go to the best nodes that are
    /// reachable through the removed ones.
    fn relink_around_removed_nodes(&mut self, node: u64, level: u8, m: usize, width: usize) -> PgResult<()> {
        let Some(vector) = self.vector(node)? else { return Ok(()) };
        let (mut open, mut seen, mut candidates) =
            (VecDeque::from([node]), FxHashSet::from_iter([node]), Vec::new());
        while let Some(through) = open.pop_front().filter(|_| candidates.len() < 2 * width) {
            interrupts::check()?;
            for link in self.links(through, level)?.into_iter().filter(|link| seen.insert(*link)) {
                match self.is_being_removed(link) {
                    true => open.push_back(link),
                    false => candidates.extend(self.make_candidate(link, &vector)?),
                }
            }
        }
        let chosen = self.select_neighbors(candidates, level, m)?;
        self.add_links(node, level, &chosen, m, true)?;
        chosen.iter().try_for_each(|from| self.add_links(*from, level, &[node], m, false))
    }
}

fn node_from_key(key: &[u8]) -> PgResult<u64> {
    super::trailing_u64(key.get(..9).ok_or_else(corrupt_entry_error)?)
}
