//! Approximate nearest-neighbour indexes on the B-tree: HNSW and IVFFlat. See `nearest/README.md`.

mod hnsw;
mod ivfflat;

pub use hnsw::GraphBuilder;
pub(crate) use hnsw::GraphLocks;

use crate::btree::{BTree, BTreeScan, Hints, KeyRange};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{NearestMethod, VectorClass};
use redoubt_functions::{Datum, interrupts};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The place in entries that belong to no row, which vacuum therefore leaves alone.
const NO_ROW: Tid = Tid { block: u32::MAX, slot: 0 };
/// A vector is stored in pieces of this size, four to a page.
const PIECE_BYTES: usize = 1960;
/// Each round of a search is so many times wider than the one before.
const WIDENING: usize = 4;
/// The least and the most rows that a round may deliver.
const ROUND_ROWS: (usize, usize) = (40, 1 << 18);

/// An open index.
pub struct Nearest {
    tree: Arc<BTree>,
    method: NearestMethod,
    class: &'static VectorClass,
    /// Vectors of graph nodes, which never change.
    nodes: FxHashMap<u64, Arc<[u8]>>,
    cache_bytes: usize,
    /// Where those vectors are, and the last one that was read.
    hints: Option<Hints>,
    buffer: Vec<u8>,
    /// As of the last change of the graph through this handle.
    doomed: Arc<hnsw::Doomed>,
    /// The centres of the lists, once read.
    centres: Option<Vec<Vec<u8>>>,
}

/// A distance in the order of `float8`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance(i64);

impl Distance {
    /// Everything is equally far from NULL, which is an empty `query` here.
    fn between(class: &VectorClass, vector: &[u8], query: &[u8]) -> PgResult<Distance> {
        let distance = if query.is_empty() { f64::NAN } else { (class.distance)(query, vector)? };
        let size = distance.abs().to_bits().cast_signed();
        Ok(Distance(if distance < 0.0 { -size } else { size }))
    }
}

impl Nearest {
    /// It keeps up to `cache_bytes` of the vectors that it has read.
    pub fn new(
        tree: Arc<BTree>,
        method: NearestMethod,
        class: &'static VectorClass,
        cache_bytes: usize,
    ) -> Self {
        Nearest {
            tree,
            method,
            class,
            nodes: FxHashMap::default(),
            cache_bytes,
            hints: None,
            buffer: Vec::new(),
            doomed: Arc::default(),
            centres: None,
        }
    }

    /// Appends a value's key. False if it has no distance to anything, and so no entry.
    ///
    /// # Errors
    /// `XX000` for a value of another type, `54000` for one that is too large.
    pub fn key(class: &VectorClass, value: &Datum, out: &mut Vec<u8>) -> PgResult<bool> {
        if value.is_null() {
            return Ok(false);
        }
        let vector = (class.format.encode)(value)?;
        (class.format.check_size)(&vector)?;
        out.extend_from_slice(&vector);
        Ok(!(class.distance)(&vector, &vector)?.is_nan())
    }

    /// Adds a row, unless it is there.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn insert(&mut self, key: &[u8], row: Tid) -> PgResult<()> {
        match self.method {
            NearestMethod::Hnsw { m, ef_construction } => self.add_to_graph(key, row, m, ef_construction),
            NearestMethod::IvfFlat { .. } => self.add_to_list(key, row),
        }
    }

    /// Shows each row with the key that it is indexed under, also beside writers.
    ///
    /// # Errors
    /// As [`Nearest::insert`], and those of `visit`.
    pub fn visit_rows(&mut self, visit: &mut impl FnMut(&[u8], Tid) -> PgResult<()>) -> PgResult<()> {
        match self.method {
            NearestMethod::Hnsw { .. } => self.visit_graph_rows(visit),
            NearestMethod::IvfFlat { .. } => {
                self.read_vectors(&[ivfflat::MEMBER], |_, row, key| visit(key, row))
            }
        }
    }

    fn scan(&self, prefix: &[u8]) -> BTreeScan {
        BTreeScan::new(self.tree.clone(), KeyRange::prefix(prefix))
    }

    fn insert_once(&self, key: &[u8], row: Tid, payload: &[u8]) -> PgResult<()> {
        if self.tree.contains(key, row)? { Ok(()) } else { self.tree.insert(key, row, payload) }
    }

    fn write_vector(&self, name: &[u8], row: Tid, bytes: &[u8]) -> PgResult<()> {
        pieces_of(name, bytes).try_for_each(|(key, piece)| self.insert_once(&key, row, piece))
    }

    /// The vectors whose names begin with `prefix`. One that lacks a piece is being written or vacuumed, and is left out.
    fn read_vectors(
        &self,
        prefix: &[u8],
        mut each: impl FnMut(&[u8], Tid, &[u8]) -> PgResult<()>,
    ) -> PgResult<()> {
        let (mut scan, mut current, mut pieces, mut vector) = (self.scan(prefix), Vec::new(), 0, Vec::new());
        while let Some(entry) = scan.next(Direction::Forward)? {
            let (name, [_, count]) = entry.key.split_last_chunk().ok_or_else(damaged)?;
            if name != current {
                interrupts::check()?;
                name.clone_into(&mut current);
                vector.clear();
                pieces = 0;
            }
            vector.extend_from_slice(entry.payload);
            pieces += 1;
            if pieces == usize::from(*count) {
                each(name, entry.tid, &vector)?;
            }
        }
        Ok(())
    }
}

/// Rows by ascending distance from a value. Some may be missed; none comes twice or out of order.
pub struct NearestSearch {
    index: Nearest,
    query: Vec<u8>,
    /// Candidates of a graph, or lists, in the next round.
    width: usize,
    max_width: usize,
    round: Round,
    is_last_round: bool,
}

/// The nearest rows that a round has met beyond those delivered before.
struct Round {
    delivered: Option<(Distance, Tid)>,
    limit: usize,
    rows: Vec<(Distance, Tid)>,
}

impl Round {
    fn offer(&mut self, distance: Distance, row: Tid) {
        if Some((distance, row)) > self.delivered {
            self.rows.push((distance, row));
            if self.rows.len() >= 2 * self.limit {
                self.trim();
            }
        }
    }

    fn trim(&mut self) {
        self.rows.sort_unstable();
        self.rows.dedup();
        self.rows.truncate(self.limit);
    }
}

impl NearestSearch {
    /// `width` is `hnsw.ef_search` or `ivfflat.probes`; while rows are asked for, it grows up to `max_width`.
    ///
    /// # Errors
    /// `XX000` for a value of another type.
    pub fn new(index: Nearest, value: &Datum, width: usize, max_width: usize) -> PgResult<Self> {
        let query = if value.is_null() { Vec::new() } else { (index.class.format.encode)(value)? };
        let round = Round { delivered: None, limit: width.max(ROUND_ROWS.0), rows: Vec::new() };
        Ok(NearestSearch {
            index,
            query,
            width,
            max_width: max_width.max(width),
            round,
            is_last_round: false,
        })
    }

    /// The root of the next row.
    ///
    /// # Errors
    /// Those of the distance, and of [`Nearest::insert`].
    pub fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        let round = &mut self.round;
        while round.rows.is_empty() && !self.is_last_round {
            let saw_all = match self.index.method {
                NearestMethod::Hnsw { .. } => self.index.search_graph(&self.query, self.width, round)?,
                NearestMethod::IvfFlat { .. } => self.index.search_lists(&self.query, self.width, round)?,
            };
            round.trim();
            round.rows.reverse();
            self.is_last_round = (saw_all || self.width >= self.max_width) && round.rows.len() < round.limit;
            self.width = if saw_all { usize::MAX } else { self.max_width.min(self.width * WIDENING) };
            round.limit = (round.limit * WIDENING).min(ROUND_ROWS.1);
        }
        round.delivered = round.rows.pop();
        Ok(round.delivered.map(|(_, row)| row))
    }
}

/// The keys and payloads of a vector.
fn pieces_of<'a>(name: &[u8], bytes: &'a [u8]) -> impl Iterator<Item = (Vec<u8>, &'a [u8])> {
    let count = bytes.len().div_ceil(PIECE_BYTES) as u8;
    (1..=count).map(move |number| [name, &[number, count]].concat()).zip(bytes.chunks(PIECE_BYTES))
}

fn damaged() -> PgError {
    PgError::damaged_index("an entry of a vector index is damaged")
}
