//! Graph search and neighbour selection, shared by stored graphs and graphs being built in memory.

use crate::nearest::SortableDistance;
use redoubt_buffer::ColdReadCount;
use redoubt_error::PgResult;
use redoubt_functions::extension::VectorOperatorClass;
use redoubt_functions::interrupts;
use rustc_hash::{FxBuildHasher, FxHashSet};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Deref;

/// The number of upcoming candidates whose links are prefetched when a search reads uncached pages.
const LINK_PREFETCH_COUNT: usize = 7;

pub(super) type Candidate = (SortableDistance, u64);

pub(super) trait Graph {
    type Vector: Deref<Target = [u8]>;
    type Links: Deref<Target = [u64]>;

    fn class(&self) -> &'static VectorOperatorClass;

    /// Returns a node's vector, or `None` if vacuum has removed the node.
    fn vector(&mut self, node: u64) -> PgResult<Option<Self::Vector>>;

    fn links(&self, node: u64, level: u8) -> PgResult<Self::Links>;

    /// Returns the node at which searches start, and its level.
    fn entry_point(&self) -> PgResult<Option<(u64, u8)>>;

    /// Whether vacuum is removing the node. Searches pass through such a node but do not return it.
    fn is_being_removed(&self, _node: u64) -> bool {
        false
    }

    /// Prefetches the vectors of the nodes in `_vectors`, which the search needs next, and the neighbour lists of the
    /// nodes in `_links`, which it needs soon.
    fn read_ahead(&self, _vectors: impl Iterator<Item = u64>, _links: impl Iterator<Item = u64>, _level: u8) {
    }

    fn make_candidate(&mut self, node: u64, query: &[u8]) -> PgResult<Option<Candidate>> {
        self.vector(node)?
            .map(|vector| Ok((SortableDistance::between(self.class(), &vector, query)?, node)))
            .transpose()
    }

    /// Returns, for each level from 0 to `top`, the `width` nodes nearest to `query`. Stops at the graph's highest
    /// level if that is below `top`.
    fn nearest_nodes_per_level(
        &mut self,
        query: &[u8],
        top: u8,
        width: usize,
    ) -> PgResult<Vec<Vec<Candidate>>> {
        let Some((entrance, highest)) = self.entry_point()? else { return Ok(Vec::new()) };
        let (mut nearest, mut levels) = (Vec::from_iter(self.make_candidate(entrance, query)?), Vec::new());
        for level in (0..=highest).rev() {
            nearest = self.search_level(query, nearest, level, if level > top { 1 } else { width })?;
            levels.extend((level <= top).then(|| nearest.clone()));
        }
        levels.reverse();
        Ok(levels)
    }

    fn search_level(
        &mut self,
        query: &[u8],
        starts: Vec<Candidate>,
        level: u8,
        width: usize,
    ) -> PgResult<Vec<Candidate>> {
        let mut seen = FxHashSet::with_capacity_and_hasher(16 * width, FxBuildHasher);
        seen.extend(starts.iter().map(|start| start.1));
        let mut open: BinaryHeap<_> = starts.iter().copied().map(Reverse).collect();
        let mut best = BinaryHeap::from(starts);
        let mut cold_reads = ColdReadCount::current();
        while let Some(Reverse(next)) =
            open.pop().filter(|next| best.len() < width || Some(&next.0) <= best.peek())
        {
            interrupts::check()?;
            let links = self.links(next.1, level)?;
            if std::mem::replace(&mut cold_reads, ColdReadCount::current()).has_increased() {
                // The first elements of a binary heap are among its best.
                let likely_next = open.iter().take(LINK_PREFETCH_COUNT).map(|candidate| candidate.0.1);
                self.read_ahead(
                    links.iter().copied().filter(|node| !seen.contains(node)),
                    likely_next,
                    level,
                );
            }
            for &node in links.iter().filter(|node| seen.insert(**node)) {
                let Some(candidate) = self.make_candidate(node, query)? else { continue };
                if best.len() < width || Some(&candidate) < best.peek() {
                    open.push(Reverse(candidate));
                    if !self.is_being_removed(node) {
                        best.push(candidate);
                    }
                }
                if best.len() > width {
                    best.pop();
                }
            }
        }
        Ok(best.into_vec())
    }

    /// Selects a node's neighbours from `candidates`, nearest first. To spread the links in different directions, it
    /// skips a candidate that is nearer to an already selected neighbour than to the node.
    ///
    /// The list is then filled to three quarters of its capacity with the nearest skipped candidates. That improves
    /// recall, and leaves space for links added by later nodes.
    fn select_neighbors(
        &mut self,
        mut candidates: Vec<Candidate>,
        level: u8,
        m: usize,
    ) -> PgResult<Vec<u64>> {
        let most = max_links(level, m);
        candidates.sort_unstable();
        let (mut chosen, mut others) = (Vec::<(u64, Self::Vector)>::new(), Vec::new());
        'candidates: for (distance, node) in candidates {
            let Some(vector) = self.vector(node)? else { continue };
            for (_, other) in &chosen {
                if SortableDistance::between(self.class(), &vector, other)? < distance {
                    others.push(node);
                    continue 'candidates;
                }
            }
            chosen.push((node, vector));
            if chosen.len() == most {
                break;
            }
        }
        others.truncate((most * 3 / 4).saturating_sub(chosen.len()));
        Ok(chosen.into_iter().map(|(node, _)| node).chain(others).collect())
    }

    /// Returns the links that a node keeps on a level, pruning `links` if there are too many.
    fn prune_links(&mut self, node: u64, level: u8, links: Vec<u64>, m: usize) -> PgResult<Vec<u64>> {
        if links.len() <= max_links(level, m) {
            return Ok(links);
        }
        let own = self.vector(node)?.ok_or_else(crate::nearest::corrupt_entry_error)?;
        let candidates = links
            .iter()
            .filter_map(|link| self.make_candidate(*link, &own).transpose())
            .collect::<PgResult<_>>()?;
        self.select_neighbors(candidates, level, m)
    }
}

fn max_links(level: u8, m: usize) -> usize {
    if level == 0 { 2 * m } else { m }
}
