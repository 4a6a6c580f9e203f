//! Builds an HNSW graph in memory, and then writes it once.
//!
//! Nodes are added in batches that are small relative to the graph. Workers first search the graph, which is read-only
//! during that phase, and then compute the back links. So no locks are needed, and the graph is the same for any number
//! of workers.

use super::graph::Graph;
use super::{
    FULLY_LINKED_KEY_TAG, ROW_KEY_TAG, VECTOR_KEY_TAG, entry_point_key, hash_vector, links_key, node_key,
    node_level,
};
use crate::btree::BulkBuilder;
use crate::nearest::{DUMMY_TID, VectorIndex, vector_chunks};
use crate::tuple::Tid;
use crate::workers::WorkerCount;
use redoubt_error::PgResult;
use redoubt_functions::extension::VectorOperatorClass;
use redoubt_functions::interrupts;
use std::collections::BTreeMap;

/// The minimum ratio of the graph's size to the size of a batch of new nodes. Batches must be small because the nodes
/// in one batch cannot find each other as neighbours.
const MIN_GRAPH_TO_BATCH_RATIO: usize = 50;
/// The maximum number of nodes in a batch.
const MAX_BATCH_NODES: usize = 1024;
/// The minimum number of nodes in a batch for which it is worth starting threads.
const MIN_PARALLEL_BATCH_NODES: usize = 16;
/// The memory overhead of a node, in addition to its coordinates, links and rows.
const NODE_OVERHEAD_BYTES: usize = 256;

/// Bulk-loads a new HNSW index. The index must not be used concurrently.
pub struct GraphBuilder<'a> {
    index: &'a VectorIndex,
    m: usize,
    ef_construction: usize,
    nodes: BTreeMap<u64, Node>,
    used_bytes: usize,
}

struct Node {
    vector: Vec<u8>,
    rows: Vec<Tid>,
}

/// A graph under construction, whose nodes are identified by their indexes in these slices. The nodes are sorted by
/// node number, which determines a node's level, so the first has the highest level.
#[derive(Clone, Copy)]
struct InMemoryGraph<'a> {
    class: &'static VectorOperatorClass,
    vectors: &'a [&'a [u8]],
    /// The neighbour lists, indexed by node and then level.
    links: &'a [Vec<Vec<u64>>],
}

impl<'a> Graph for InMemoryGraph<'a> {
    type Vector = &'a [u8];
    type Links = &'a [u64];

    fn class(&self) -> &'static VectorOperatorClass {
        self.class
    }

    fn vector(&mut self, node: u64) -> PgResult<Option<&'a [u8]>> {
        Ok(Some(self.vectors[node as usize]))
    }

    fn links(&self, node: u64, level: u8) -> PgResult<&'a [u64]> {
        Ok(&self.links[node as usize][usize::from(level)])
    }

    fn entry_point(&self) -> PgResult<Option<(u64, u8)>> {
        Ok(Some((0, self.links[0].len() as u8 - 1)))
    }
}

impl<'a> GraphBuilder<'a> {
    /// Creates a builder whose memory limit is the size limit of the index's vector cache.
    pub fn new(index: &'a VectorIndex, m: usize, ef_construction: usize) -> Self {
        Self { index, m, ef_construction, nodes: BTreeMap::new(), used_bytes: 0 }
    }

    /// Whether the memory limit is reached. Further rows must be inserted normally, after [`GraphBuilder::finish`].
    pub fn is_full(&self) -> bool {
        self.used_bytes >= self.index.cache_bytes
    }

    /// Adds a row. Rows with equal keys must be added in TID order.
    pub fn add(&mut self, key: &[u8], row: Tid) {
        let mut number = hash_vector(key);
        while self.nodes.get(&number).is_some_and(|node| node.vector != key) {
            number = number.wrapping_add(1);
        }
        let node = self.nodes.entry(number).or_insert_with(|| {
            self.used_bytes += NODE_OVERHEAD_BYTES + key.len() + 2 * self.m * size_of::<u64>();
            Node { vector: key.to_vec(), rows: Vec::new() }
        });
        node.rows.push(row);
        self.used_bytes += size_of::<Tid>();
    }

    /// Links the nodes and writes them to the index.
    ///
    /// # Errors
    /// An interrupt, or an error from the distance function or the volume.
    pub fn finish(self, workers: WorkerCount) -> PgResult<()> {
        let numbers: Vec<u64> = self.nodes.keys().copied().collect();
        let Some(&entrance) = numbers.first() else { return Ok(()) };
        let links = self.compute_links(&numbers, workers)?;
        let mut tree = BulkBuilder::new(self.index.tree.clone(), Some(100))?;
        let mut add =
            |key: &[u8], row, payload: &[u8]| interrupts::check().and_then(|()| tree.add(key, row, payload));
        add(&entry_point_key(entrance, node_level(entrance, self.m)), DUMMY_TID, &[])?;
        numbers
            .iter()
            .try_for_each(|number| add(&node_key(FULLY_LINKED_KEY_TAG, *number, &[]), DUMMY_TID, &[]))?;
        for (number, levels) in numbers.iter().zip(&links) {
            for (level, links) in (0..).zip(levels) {
                let payload =
                    Vec::from_iter(links.iter().flat_map(|link| numbers[*link as usize].to_be_bytes()));
                add(&links_key(*number, level, 0), DUMMY_TID, &payload)?;
            }
        }
        for (number, node) in &self.nodes {
            node.rows.iter().try_for_each(|row| add(&node_key(ROW_KEY_TAG, *number, &[]), *row, &[]))?;
        }
        for (number, node) in &self.nodes {
            let name = node_key(VECTOR_KEY_TAG, *number, &[]);
            vector_chunks(&name, &node.vector).try_for_each(|(key, piece)| add(&key, DUMMY_TID, piece))?;
        }
        tree.finish()
    }

    fn compute_links(&self, numbers: &[u64], workers: WorkerCount) -> PgResult<Vec<Vec<Vec<u64>>>> {
        let (class, m, width) = (self.index.class, self.m, self.ef_construction);
        let vectors: Vec<&[u8]> = self.nodes.values().map(|node| &node.vector[..]).collect();
        let mut links = vec![vec![Vec::new(); usize::from(node_level(numbers[0], m)) + 1]];
        while links.len() < numbers.len() {
            let batch = links.len()
                ..numbers
                    .len()
                    .min(links.len() + (links.len() / MIN_GRAPH_TO_BATCH_RATIO).clamp(1, MAX_BATCH_NODES));
            let workers = if batch.len() < MIN_PARALLEL_BATCH_NODES { WorkerCount(0) } else { workers };
            let graph = InMemoryGraph { class, vectors: &vectors, links: &links };
            let own: Vec<Vec<Vec<u64>>> = workers.parallel_map(batch.clone(), |node| {
                let mut graph = graph;
                let levels =
                    graph.nearest_nodes_per_level(vectors[node], node_level(numbers[node], m), width)?;
                (0..)
                    .zip(levels)
                    .map(|(level, candidates)| graph.select_neighbors(candidates, level, m))
                    .collect()
            })?;
            let mut back: BTreeMap<(u64, u8), Vec<u64>> = BTreeMap::new();
            for (node, levels) in batch.zip(&own) {
                for (level, neighbours) in (0..).zip(levels) {
                    neighbours
                        .iter()
                        .for_each(|from| back.entry((*from, level)).or_default().push(node as u64));
                }
            }
            let changed = workers.parallel_map(back.iter(), |(&(from, level), new)| {
                let mut graph = graph;
                graph.prune_links(from, level, [graph.links(from, level)?, new].concat(), m)
            })?;
            for ((from, level), new) in back.into_keys().zip(changed) {
                links[from as usize][usize::from(level)] = new;
            }
            links.extend(own);
        }
        Ok(links)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::extension::VectorFormat;

    static ONE_DIMENSIONAL_CLASS: VectorOperatorClass = VectorOperatorClass {
        format: &VectorFormat {
            encode: |_| Ok(Vec::new()),
            max_dimensions: 1,
            check_size: |_| Ok(()),
            coordinates: None,
        },
        distance: |a, b| Ok(a[0].abs_diff(b[0]).into()),
        clusters_by_direction: false,
    };

    #[test]
    fn link_pruning_prefers_diverse_neighbors_and_fills_up_with_the_nearest() {
        let vectors = Vec::from_iter([50, 51, 52, 53, 54, 55, 56, 57, 58, 0].chunks(1));
        let mut graph = InMemoryGraph { class: &ONE_DIMENSIONAL_CLASS, vectors: &vectors, links: &[] };
        let mut kept = |level| graph.prune_links(0, level, (1..10).collect(), 4).expect("no error");
        assert_eq!(kept(0), [1, 9, 2, 3, 4, 5]);
        assert_eq!(kept(1), [1, 9, 2]);
    }
}
