//! Approximate nearest-neighbour indexes (HNSW and IVFFlat), stored in a B-tree. See `nearest/README.md`.

mod hnsw;
mod ivfflat;

pub use hnsw::GraphBuilder;
pub(crate) use hnsw::GraphLocks;

use crate::btree::{BTree, BTreeScan, EntryPositionHints, KeyRange};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{VectorIndexMethod, VectorOperatorClass};
use redoubt_functions::{Datum, interrupts};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The TID stored in index entries that belong to no row. It matches no row, so vacuum never removes these entries.
const DUMMY_TID: Tid = Tid { block: u32::MAX, slot: 0 };
/// The size of the chunks in which a vector is stored. Four chunks fit on a page.
const VECTOR_CHUNK_BYTES: usize = 1960;
/// The factor by which the number of HNSW candidates or IVFFlat lists to examine grows each time that a search is
/// repeated to find more rows.
const SEARCH_WIDTH_GROWTH_FACTOR: usize = 4;
/// The minimum and maximum for the number of rows that one round of a nearest-neighbour search may keep. The search
/// runs another round whenever it needs more rows.
const ROWS_PER_SEARCH_ROUND_RANGE: (usize, usize) = (40, 1 << 18);

/// An open HNSW or IVFFlat index.
pub struct VectorIndex {
    tree: Arc<BTree>,
    method: VectorIndexMethod,
    class: &'static VectorOperatorClass,
    /// A cache of the vectors of graph nodes. A node's vector never changes.
    vector_cache: FxHashMap<u64, Arc<[u8]>>,
    cache_bytes: usize,
    /// Hints for the positions of the vectors in the B-tree.
    lookup_hints: Option<EntryPositionHints>,
    buffer: Vec<u8>,
    /// The HNSW nodes that vacuum was removing when this handle last modified the graph.
    nodes_being_removed: Arc<hnsw::NodesToRemove>,
    /// The centres of the IVFFlat lists, cached after the first read.
    list_centres: Option<Vec<Vec<u8>>>,
}

/// A distance, encoded so that it sorts like a `float8`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SortableDistance(i64);

impl SortableDistance {
    /// Computes the distance between `vector` and `query`. An empty `query` represents NULL, which is equally far from
    /// everything.
    fn between(class: &VectorOperatorClass, vector: &[u8], query: &[u8]) -> PgResult<SortableDistance> {
        let distance = if query.is_empty() { f64::NAN } else { (class.distance)(query, vector)? };
        let size = distance.abs().to_bits().cast_signed();
        Ok(SortableDistance(if distance < 0.0 { -size } else { size }))
    }
}

impl VectorIndex {
    /// Creates a handle that caches up to `cache_bytes` of the vectors that it reads.
    pub fn new(
        tree: Arc<BTree>,
        method: VectorIndexMethod,
        class: &'static VectorOperatorClass,
        cache_bytes: usize,
    ) -> Self {
        VectorIndex {
            tree,
            method,
            class,
            vector_cache: FxHashMap::default(),
            cache_bytes,
            lookup_hints: None,
            buffer: Vec::new(),
            nodes_being_removed: Arc::default(),
            list_centres: None,
        }
    }

    /// Appends a value's index key to `out`. Returns false if the value has no defined distance to anything, and so is
    /// not indexed.
    ///
    /// # Errors
    /// `XX000` for a value of the wrong type, `54000` for one that is too large.
    pub fn encode_key(class: &VectorOperatorClass, value: &Datum, out: &mut Vec<u8>) -> PgResult<bool> {
        if value.is_null() {
            return Ok(false);
        }
        let vector = (class.format.encode)(value)?;
        (class.format.check_size)(&vector)?;
        out.extend_from_slice(&vector);
        Ok(!(class.distance)(&vector, &vector)?.is_nan())
    }

    /// Adds a row to the index, unless it is already there.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn insert(&mut self, key: &[u8], row: Tid) -> PgResult<()> {
        match self.method {
            VectorIndexMethod::Hnsw { m, ef_construction } => self.add_to_graph(key, row, m, ef_construction),
            VectorIndexMethod::IvfFlat { .. } => self.add_to_nearest_list(key, row),
        }
    }

    /// Calls `visit` with the key and TID of each indexed row. May run concurrently with writers.
    ///
    /// # Errors
    /// Same as [`VectorIndex::insert`], or an error from `visit`.
    pub fn visit_rows(&mut self, visit: &mut impl FnMut(&[u8], Tid) -> PgResult<()>) -> PgResult<()> {
        match self.method {
            VectorIndexMethod::Hnsw { .. } => self.visit_graph_rows(visit),
            VectorIndexMethod::IvfFlat { .. } => {
                self.read_vectors(&[ivfflat::LIST_MEMBER_KEY_TAG], |_, row, key| visit(key, row))
            }
        }
    }

    fn scan_prefix(&self, prefix: &[u8]) -> BTreeScan {
        BTreeScan::new(self.tree.clone(), KeyRange::prefix(prefix))
    }

    fn insert_if_absent(&self, key: &[u8], row: Tid, payload: &[u8]) -> PgResult<()> {
        if self.tree.contains(key, row)? { Ok(()) } else { self.tree.insert(key, row, payload) }
    }

    fn write_vector(&self, key_prefix: &[u8], row: Tid, bytes: &[u8]) -> PgResult<()> {
        vector_chunks(key_prefix, bytes).try_for_each(|(key, piece)| self.insert_if_absent(&key, row, piece))
    }

    /// Calls `visit` for every vector whose key starts with `prefix`. Skips a vector with a missing chunk, which is
    /// being written or vacuumed.
    fn read_vectors(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], Tid, &[u8]) -> PgResult<()>,
    ) -> PgResult<()> {
        let (mut scan, mut current, mut pieces, mut vector) =
            (self.scan_prefix(prefix), Vec::new(), 0, Vec::new());
        while let Some(entry) = scan.next(Direction::Forward)? {
            let (name, [_, count]) = entry.key.split_last_chunk().ok_or_else(corrupt_entry_error)?;
            if name != current {
                interrupts::check()?;
                name.clone_into(&mut current);
                vector.clear();
                pieces = 0;
            }
            vector.extend_from_slice(entry.payload);
            pieces += 1;
            if pieces == usize::from(*count) {
                visit(name, entry.tid, &vector)?;
            }
        }
        Ok(())
    }
}

/// A search that returns rows by ascending distance from a value. It may miss rows, but never returns one twice or out
/// of order.
pub struct NearestSearch {
    index: VectorIndex,
    query: Vec<u8>,
    /// The number of HNSW candidates or IVFFlat lists that the next round of the search examines.
    search_width: usize,
    max_search_width: usize,
    round: NearestSearchRound,
    is_last_round: bool,
}

/// The nearest rows found by one round of a nearest-neighbour search. Includes only rows that sort after the last row
/// returned by earlier rounds.
struct NearestSearchRound {
    last_returned_neighbor: Option<(SortableDistance, Tid)>,
    max_rows: usize,
    nearest_rows: Vec<(SortableDistance, Tid)>,
}

impl NearestSearchRound {
    fn add_candidate(&mut self, distance: SortableDistance, row: Tid) {
        if Some((distance, row)) > self.last_returned_neighbor {
            self.nearest_rows.push((distance, row));
            if self.nearest_rows.len() >= 2 * self.max_rows {
                self.truncate_to_nearest_rows();
            }
        }
    }

    fn truncate_to_nearest_rows(&mut self) {
        self.nearest_rows.sort_unstable();
        self.nearest_rows.dedup();
        self.nearest_rows.truncate(self.max_rows);
    }
}

impl NearestSearch {
    /// Starts a search. `search_width` is the value of `hnsw.ef_search` or `ivfflat.probes`. The width grows up to
    /// `max_search_width` as more rows are requested.
    ///
    /// # Errors
    /// `XX000` for a value of the wrong type.
    pub fn new(
        index: VectorIndex,
        value: &Datum,
        search_width: usize,
        max_search_width: usize,
    ) -> PgResult<Self> {
        let query = if value.is_null() { Vec::new() } else { (index.class.format.encode)(value)? };
        let round = NearestSearchRound {
            last_returned_neighbor: None,
            max_rows: search_width.max(ROWS_PER_SEARCH_ROUND_RANGE.0),
            nearest_rows: Vec::new(),
        };
        Ok(NearestSearch {
            index,
            query,
            search_width,
            max_search_width: max_search_width.max(search_width),
            round,
            is_last_round: false,
        })
    }

    /// Returns the root TID of the next row.
    ///
    /// # Errors
    /// Same as [`VectorIndex::insert`], or an error from the distance function.
    pub fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        let round = &mut self.round;
        while round.nearest_rows.is_empty() && !self.is_last_round {
            let saw_all = match self.index.method {
                VectorIndexMethod::Hnsw { .. } => {
                    self.index.search_graph(&self.query, self.search_width, round)?
                }
                VectorIndexMethod::IvfFlat { .. } => {
                    self.index.scan_nearest_lists(&self.query, self.search_width, round)?
                }
            };
            round.truncate_to_nearest_rows();
            round.nearest_rows.reverse();
            self.is_last_round = (saw_all || self.search_width >= self.max_search_width)
                && round.nearest_rows.len() < round.max_rows;
            self.search_width = if saw_all {
                usize::MAX
            } else {
                self.max_search_width.min(self.search_width * SEARCH_WIDTH_GROWTH_FACTOR)
            };
            round.max_rows = (round.max_rows * SEARCH_WIDTH_GROWTH_FACTOR).min(ROWS_PER_SEARCH_ROUND_RANGE.1);
        }
        round.last_returned_neighbor = round.nearest_rows.pop();
        Ok(round.last_returned_neighbor.map(|(_, row)| row))
    }
}

/// Splits a vector into chunks, and returns the key and payload of each.
fn vector_chunks<'a>(key_prefix: &[u8], bytes: &'a [u8]) -> impl Iterator<Item = (Vec<u8>, &'a [u8])> {
    let count = bytes.len().div_ceil(VECTOR_CHUNK_BYTES) as u8;
    (1..=count)
        .map(move |number| [key_prefix, &[number, count]].concat())
        .zip(bytes.chunks(VECTOR_CHUNK_BYTES))
}

fn corrupt_entry_error() -> PgError {
    PgError::index_corrupted("an entry of a vector index is damaged")
}
