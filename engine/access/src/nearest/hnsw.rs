//! Hierarchical navigable small world graphs, after Malkov and Yashunin.

mod build;
mod graph;
mod vacuum;

pub use build::GraphBuilder;

use super::{DUMMY_TID, NearestSearchRound, SortableDistance, VectorIndex, corrupt_entry_error};
use crate::heap::Direction;
use crate::tuple::Tid;
use graph::{Candidate, Graph};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockWriteGuard};
use redoubt_buffer::run_blocking;
use redoubt_error::PgResult;
use redoubt_functions::extension::VectorOperatorClass;
use rustc_hash::FxHashSet;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

// The first byte of a key, which gives the kind of entry.
const ENTRY_POINT_KEY_TAG: u8 = b'E';
const FULLY_LINKED_KEY_TAG: u8 = b'F';
const LINKS_KEY_TAG: u8 = b'N';
const ROW_KEY_TAG: u8 = b'R';
const VECTOR_KEY_TAG: u8 = b'V';

/// The maximum number of candidates that an HNSW graph search tracks. A search that needs more scans all vectors
/// instead.
const MAX_SEARCH_WIDTH: usize = 20_000;
/// The memory overhead of a cached vector, in addition to its coordinates.
const CACHE_ENTRY_OVERHEAD_BYTES: usize = 64;

/// A set of nodes that vacuum is removing.
pub(super) type NodesToRemove = FxHashSet<u64>;

/// The locks for modifying a graph. They are taken in field order, with no page latched. The mutexes are striped by
/// node.
#[derive(Default)]
pub(crate) struct GraphLocks {
    /// The nodes that vacuum is removing. Insertions hold this lock in shared mode. It is held exclusively to add an
    /// entry point (a node at which searches start) or to change this set of nodes.
    nodes_being_removed: RwLock<Arc<NodesToRemove>>,
    /// Held while a node is created or a row is added to it.
    node_locks: [Mutex<()>; 32],
    /// Held while a node's links are replaced.
    link_locks: [Mutex<()>; 32],
}

impl GraphLocks {
    fn lock_exclusive(&self) -> RwLockWriteGuard<'_, Arc<NodesToRemove>> {
        self.nodes_being_removed
            .try_write()
            .unwrap_or_else(|| run_blocking(|| self.nodes_being_removed.write()))
    }
}

impl VectorIndex {
    pub(super) fn add_to_graph(&mut self, bytes: &[u8], row: Tid, m: usize, width: usize) -> PgResult<()> {
        let (tree, mut node) = (self.tree.clone(), hash_vector(bytes));
        let _deferred = tree.pool().throttle_and_begin_exemption()?;
        let locks = &tree.hnsw_graph_locks;
        let (shared, exclusive);
        self.nodes_being_removed =
            if self.entry_point()?.is_some_and(|(_, level)| level >= node_level(node, m)) {
                shared = locks
                    .nodes_being_removed
                    .try_read()
                    .unwrap_or_else(|| run_blocking(|| locks.nodes_being_removed.read()));
                shared.clone()
            } else {
                exclusive = locks.lock_exclusive();
                exclusive.clone()
            };
        let _making = loop {
            let held = lock_node_stripe(&locks.node_locks, node);
            if !self.is_being_removed(node) {
                if !self.has_entry(VECTOR_KEY_TAG, node)? {
                    break held;
                }
                // Rows with equal vectors share a node, unless a crash or cancellation has left that node partly
                // linked.
                self.vector_cache.remove(&node);
                if self.has_entry(FULLY_LINKED_KEY_TAG, node)?
                    && self.vector(node)?.is_some_and(|other| *other == *bytes)
                {
                    return self.insert_if_absent(&node_key(ROW_KEY_TAG, node, &[]), row, &[]);
                }
            }
            node = node.wrapping_add(1);
        };
        self.write_vector(&node_key(VECTOR_KEY_TAG, node, &[]), DUMMY_TID, bytes)?;
        let top = node_level(node, m);
        if self.link_node(node, bytes, m, width)? <= usize::from(top) {
            tree.insert(&entry_point_key(node, top), DUMMY_TID, &[])?;
        }
        tree.insert(&node_key(FULLY_LINKED_KEY_TAG, node, &[]), DUMMY_TID, &[])?;
        tree.insert(&node_key(ROW_KEY_TAG, node, &[]), row, &[])
    }

    /// Searches the HNSW graph and adds the rows of the `width` nearest nodes to `round`. If it finds fewer nodes than
    /// that, adds all rows of the index instead. Returns whether it added all rows.
    pub(super) fn search_graph(
        &mut self,
        query: &[u8],
        width: usize,
        round: &mut NearestSearchRound,
    ) -> PgResult<bool> {
        let found = if width > MAX_SEARCH_WIDTH {
            None
        } else {
            self.nearest_nodes_per_level(query, 0, width)?.pop()
        };
        let mut offer = |(distance, node): Candidate| {
            let mut scan = self.scan_prefix(&node_key(ROW_KEY_TAG, node, &[]));
            while let Some(entry) = scan.next(Direction::Forward)? {
                round.add_candidate(distance, entry.tid);
            }
            Ok(())
        };
        if let Some(found) = found.filter(|found| found.len() == width) {
            return found.into_iter().try_for_each(offer).map(|()| false);
        }
        self.read_vectors(&[VECTOR_KEY_TAG], |name, _, vector| {
            offer((SortableDistance::between(self.class, vector, query)?, trailing_u64(name)?))
        })?;
        Ok(true)
    }

    /// Calls `visit` for each row in the graph. Like a search, it skips the rows of a node without a vector.
    pub(super) fn visit_graph_rows(
        &mut self,
        visit: &mut impl FnMut(&[u8], Tid) -> PgResult<()>,
    ) -> PgResult<()> {
        let mut scan = self.scan_prefix(&[ROW_KEY_TAG]);
        while let Some(entry) = scan.next(Direction::Forward)? {
            if let Some(vector) = self.read_node_vector(trailing_u64(entry.key)?)? {
                visit(vector, entry.tid)?;
            }
        }
        Ok(())
    }

    /// Links a node to its neighbours, and then links the neighbours back to the node. Returns the number of levels on
    /// which it was linked.
    fn link_node(&mut self, node: u64, vector: &[u8], m: usize, width: usize) -> PgResult<usize> {
        let mut levels = Vec::new();
        for (level, mut candidates) in
            (0..).zip(self.nearest_nodes_per_level(vector, node_level(node, m), width)?)
        {
            candidates.retain(|candidate| candidate.1 != node);
            let neighbours = self.select_neighbors(candidates, level, m)?;
            self.add_links(node, level, &neighbours, m, false)?;
            levels.push((level, neighbours));
        }
        for (level, neighbours) in &levels {
            neighbours.iter().try_for_each(|from| self.add_links(*from, *level, &[node], m, false))?;
        }
        Ok(levels.len())
    }

    fn add_links(
        &mut self,
        from: u64,
        level: u8,
        to: &[u64],
        m: usize,
        drop_removed_links: bool,
    ) -> PgResult<()> {
        let tree = self.tree.clone();
        let _deferred = tree.pool().throttle_and_begin_exemption()?;
        let _alone = lock_node_stripe(&tree.hnsw_graph_locks.link_locks, from);
        let (version, old) = self.newest_links(from, level)?;
        let kept = old.iter().filter(|link| !(drop_removed_links && self.is_being_removed(**link)));
        let links = kept.chain(to.iter().filter(|link| !old.contains(link))).copied().collect();
        let links = self.prune_links(from, level, links, m)?;
        if links == old {
            return Ok(());
        }
        let payload: Vec<u8> = links.iter().flat_map(|link| link.to_be_bytes()).collect();
        tree.insert(
            &links_key(from, level, version.map_or(0, |old| old.wrapping_add(1))),
            DUMMY_TID,
            &payload,
        )?;
        version.map_or(Ok(()), |old| tree.remove(&links_key(from, level, old), DUMMY_TID))
    }

    /// Returns the newest version number of a node's links on a level, and those links.
    fn newest_links(&self, node: u64, level: u8) -> PgResult<(Option<u64>, Vec<u64>)> {
        let (mut scan, mut newest) =
            (self.scan_prefix(&node_key(LINKS_KEY_TAG, node, &[level])), (None, Vec::new()));
        while let Some(entry) = scan.next(Direction::Forward)? {
            newest = (Some(trailing_u64(entry.key)?), decode_links(entry.payload).collect());
        }
        Ok(newest)
    }

    /// Reads a node's vector. Returns `None` if a chunk is missing, because the vector is being written or vacuumed.
    fn read_node_vector(&mut self, node: u64) -> PgResult<Option<&[u8]>> {
        let Self { tree, lookup_hints, buffer, .. } = self;
        let (hints, mut prefix) =
            (&*lookup_hints.get_or_insert_with(|| tree.lookup_hints()), [VECTOR_KEY_TAG; 10]);
        prefix[1..9].copy_from_slice(&node.to_be_bytes());
        buffer.clear();
        for piece in 1..=u8::MAX {
            prefix[9] = piece;
            let is_last = tree.read_with_hint(hints, &prefix, |key, payload| {
                buffer.extend_from_slice(payload);
                key.last() == Some(&piece)
            })?;
            match is_last {
                None => return Ok(None),
                Some(true) => return Ok(Some(&buffer[..])),
                Some(false) => {}
            }
        }
        Err(corrupt_entry_error())
    }

    fn has_entry(&self, kind: u8, node: u64) -> PgResult<bool> {
        self.scan_prefix(&node_key(kind, node, &[])).advance(Direction::Forward)
    }
}

impl Graph for VectorIndex {
    type Vector = Arc<[u8]>;
    type Links = Vec<u64>;

    fn class(&self) -> &'static VectorOperatorClass {
        self.class
    }

    fn vector(&mut self, node: u64) -> PgResult<Option<Arc<[u8]>>> {
        if let Some(known) = self.vector_cache.get(&node) {
            return Ok(Some(known.clone()));
        }
        let Some(vector) = self.read_node_vector(node)?.map(Arc::<[u8]>::from) else { return Ok(None) };
        if self.vector_cache.len() * (size_of_val(&*vector) + CACHE_ENTRY_OVERHEAD_BYTES) > self.cache_bytes {
            self.vector_cache.clear();
        }
        self.vector_cache.insert(node, vector.clone());
        Ok(Some(vector))
    }

    fn read_ahead(&self, vectors: impl Iterator<Item = u64>, links: impl Iterator<Item = u64>, level: u8) {
        let mut lookups = crate::IndexPrefetcher::default();
        // The first and last chunk of a large vector may be on different leaves.
        let vectors = vectors
            .flat_map(|node| [node_key(VECTOR_KEY_TAG, node, &[1]), node_key(VECTOR_KEY_TAG, node, &[])]);
        vectors
            .chain(links.map(|node| node_key(LINKS_KEY_TAG, node, &[level])))
            .for_each(|key| lookups.add_key(&self.tree, &key, None));
        lookups.start_prefetch();
    }

    /// Returns a node with its distance from `query`. Most candidates are examined only once, so their vectors are not
    /// added to the cache.
    fn make_candidate(&mut self, node: u64, query: &[u8]) -> PgResult<Option<Candidate>> {
        let class = self.class;
        let measure =
            |vector: &[u8]| SortableDistance::between(class, vector, query).map(|distance| (distance, node));
        if let Some(known) = self.vector_cache.get(&node) {
            return measure(known).map(Some);
        }
        self.read_node_vector(node)?.map(measure).transpose()
    }

    fn links(&self, node: u64, level: u8) -> PgResult<Vec<u64>> {
        Ok(self.newest_links(node, level)?.1)
    }

    fn entry_point(&self) -> PgResult<Option<(u64, u8)>> {
        let mut scan = self.scan_prefix(&[ENTRY_POINT_KEY_TAG]);
        scan.next(Direction::Forward)?.map(|entry| Ok((trailing_u64(entry.key)?, !entry.key[1]))).transpose()
    }

    fn is_being_removed(&self, node: u64) -> bool {
        self.nodes_being_removed.contains(&node)
    }
}

fn lock_node_stripe(locks: &[Mutex<()>], node: u64) -> MutexGuard<'_, ()> {
    let lock = &locks[node as usize % locks.len()];
    lock.try_lock().unwrap_or_else(|| run_blocking(|| lock.lock()))
}

fn hash_vector(vector: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(vector);
    hasher.finish()
}

/// Returns the highest HNSW level on which a node appears. Of the nodes on each level, one in `m` also appears on the
/// level above.
fn node_level(node: u64, m: usize) -> u8 {
    (u64::MAX / node.max(1)).ilog(m as u64) as u8
}

fn decode_links(payload: &[u8]) -> impl Iterator<Item = u64> {
    payload.as_chunks().0.iter().copied().map(u64::from_be_bytes)
}

fn entry_point_key(node: u64, level: u8) -> Vec<u8> {
    [&[ENTRY_POINT_KEY_TAG, !level][..], &node.to_be_bytes()].concat()
}

fn links_key(node: u64, level: u8, version: u64) -> Vec<u8> {
    [&node_key(LINKS_KEY_TAG, node, &[level])[..], &version.to_be_bytes()].concat()
}

fn node_key(kind: u8, node: u64, rest: &[u8]) -> Vec<u8> {
    [&[kind][..], &node.to_be_bytes(), rest].concat()
}

fn trailing_u64(key: &[u8]) -> PgResult<u64> {
    key.last_chunk().copied().map(u64::from_be_bytes).ok_or_else(corrupt_entry_error)
}
