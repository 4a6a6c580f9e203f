//! Removes the nodes that no longer have rows, concurrently with insertions and searches. See rule 4 of the README.

use super::graph::Graph;
use super::{Doomed, FINISHED, LINKS, ROW, VECTOR, entrance_key, key, level_of};
use crate::heap::Direction;
use crate::nearest::{NO_ROW, Nearest, damaged};
use redoubt_error::PgResult;
use redoubt_functions::extension::NearestMethod;
use redoubt_functions::interrupts;
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::sync::Arc;

/// Nodes are removed only if at least one in this many is unused, since removal has to read all links.
const UNUSED_PART: usize = 20;
/// The memory needed per removed node, including its neighbours.
const DOOMED_BYTES: usize = 128;

impl Nearest {
    /// Removes the graph nodes whose rows vacuum has removed, and returns how many. Only that vacuum may call this.
    ///
    /// # Errors
    /// Same as [`VectorIndex::insert`], or an interrupt.
    pub fn remove_unused_nodes(&mut self) -> PgResult<usize> {
        let NearestMethod::Hnsw { m, ef_construction } = self.method else { return Ok(0) };
        let (most, mut removed) = ((self.cache_bytes / DOOMED_BYTES).max(2), 0);
        loop {
            let unused = self.unused_nodes(most)?;
            if unused.is_empty() {
                break;
            }
            let is_all = unused.len() < most;
            let done = self.remove_nodes(unused, m, ef_construction);
            *self.tree.graph_locks.exclusive() = Arc::default();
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

    /// Returns up to `most` nodes without rows, or none if there are too few to be worth removing.
    fn unused_nodes(&self, most: usize) -> PgResult<Doomed> {
        let (mut scan, mut unused, mut last) = (self.scan(&[VECTOR]), Doomed::default(), None);
        let mut nodes = 0;
        while let Some(entry) = scan.next(Direction::Forward)?.filter(|_| unused.len() < most) {
            interrupts::check()?;
            let node = node_of(entry.key)?;
            if last.replace(node) != Some(node) {
                nodes += 1;
                unused.extend((!self.has(ROW, node)?).then_some(node));
            }
        }
        Ok(if unused.len() * UNUSED_PART < nodes { Doomed::default() } else { unused })
    }

    fn remove_nodes(&mut self, unused: Doomed, m: usize, width: usize) -> PgResult<usize> {
        // Once marked, these nodes get no new rows, but some may have gained one since they were checked.
        let mut confirmed = Doomed::default();
        for &node in self.doom(unused)?.iter() {
            interrupts::check()?;
            if !self.has(ROW, node)? {
                self.tree.remove(&key(FINISHED, node, &[]), NO_ROW)?;
                confirmed.insert(node);
            }
        }
        let doomed = self.doom(confirmed)?;
        let (mut scan, mut neighbours) = (self.scan(&[LINKS]), Vec::new());
        while let Some(entry) = scan.next(Direction::Forward)? {
            interrupts::check()?;
            let (node, level) = (node_of(entry.key)?, *entry.key.get(9).ok_or_else(damaged)?);
            let mut links = super::links_of(entry.payload);
            if doomed.contains(&node) {
                neighbours.extend(links.filter(|link| level == 0 && !doomed.contains(link)));
            } else if links.any(|link| doomed.contains(&link)) {
                self.bypass_doomed(node, level, m, width)?;
            }
        }
        neighbours.sort_unstable();
        neighbours.dedup();
        for node in neighbours {
            // This node may have been reachable only through the removed nodes.
            let Some(vector) = self.vector(node)? else { continue };
            if !self.descend(&vector, 0, m)?.iter().flatten().any(|found| found.1 == node) {
                self.link(node, &vector, m, width)?;
            }
        }
        for &node in doomed.iter() {
            interrupts::check()?;
            self.tree.remove(&entrance_key(node, level_of(node, m)), NO_ROW)?;
            for kind in [LINKS, VECTOR] {
                let mut scan = self.scan(&key(kind, node, &[]));
                while let Some(entry) = scan.next(Direction::Forward)? {
                    self.tree.remove(entry.key, NO_ROW)?;
                }
            }
        }
        Ok(doomed.len())
    }

    /// Waits for in-progress insertions, and makes later ones avoid these nodes. The entry point is never marked.
    fn doom(&mut self, mut nodes: Doomed) -> PgResult<Arc<Doomed>> {
        let mut doomed = self.tree.graph_locks.exclusive();
        if let Some((entrance, _)) = self.entrance()? {
            nodes.remove(&entrance);
        }
        *doomed = Arc::new(nodes);
        self.doomed = doomed.clone();
        Ok(doomed.clone())
    }

    /// Replaces a node's links to nodes being removed with links to the best nodes reachable through them.
    fn bypass_doomed(&mut self, node: u64, level: u8, m: usize, width: usize) -> PgResult<()> {
        let Some(vector) = self.vector(node)? else { return Ok(()) };
        let (mut open, mut seen, mut candidates) =
            (VecDeque::from([node]), FxHashSet::from_iter([node]), Vec::new());
        while let Some(through) = open.pop_front().filter(|_| candidates.len() < 2 * width) {
            interrupts::check()?;
            for link in self.links(through, level)?.into_iter().filter(|link| seen.insert(*link)) {
                match self.is_doomed(link) {
                    true => open.push_back(link),
                    false => candidates.extend(self.candidate(link, &vector)?),
                }
            }
        }
        let chosen = self.spread(candidates, level, m)?;
        self.add_links(node, level, &chosen, m, true)?;
        chosen.iter().try_for_each(|from| self.add_links(*from, level, &[node], m, false))
    }
}

fn node_of(key: &[u8]) -> PgResult<u64> {
    super::last_number(key.get(..9).ok_or_else(damaged)?)
}
