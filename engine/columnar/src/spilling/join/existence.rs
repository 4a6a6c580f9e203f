//! Semi and anti joins that stop at a row's first match. DataFusion's built-in joins examine all pairs of rows with
//! equal keys.

use super::as_join;
use super::table::join_side_keys;
use crate::repr::widen_to_int64;
use crate::run::BATCH_ROWS;
use crate::spilling::ExecPlanRef;
use crate::spilling::buckets::{BatchStream, evaluate, non_null_keys_mask};
use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cmp::eq;
use arrow::compute::{filter, filter_record_batch, take};
use datafusion_common::hash_utils::{RandomState, create_hashes};
use datafusion_common::{JoinSide, JoinType, Result};
use datafusion_physical_plan::joins::utils::ColumnIndex;
use datafusion_physical_plan::metrics::Time;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use hashbrown::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};

/// Marks the end of a hash chain.
const CHAIN_END: u32 = u32::MAX;
/// The number of batches of candidate pairs that a search for matches tests before it yields to other tasks.
const CANDIDATE_BATCHES_PER_YIELD: usize = 16;

pub(super) fn is_semi_or_anti(kind: JoinType) -> bool {
    matches!(kind, JoinType::LeftSemi | JoinType::LeftAnti | JoinType::RightSemi | JoinType::RightAnti)
}

/// The chains of a hash table: rows with the same key hash, linked in row order.
struct HashChains {
    first_row_by_hash: HashMap<u64, u32>,
    next_in_chain: Vec<AtomicU32>,
}

impl HashChains {
    fn build(hashes: impl DoubleEndedIterator<Item = (u32, u64)>, rows: usize) -> HashChains {
        let mut first_row_by_hash = HashMap::with_capacity(rows);
        let mut next_in_chain: Vec<_> = (0..rows).map(|_| AtomicU32::new(CHAIN_END)).collect();
        for (row, tag) in hashes.rev() {
            *next_in_chain[row as usize].get_mut() = first_row_by_hash.insert(tag, row).unwrap_or(CHAIN_END);
        }
        HashChains { first_row_by_hash, next_in_chain }
    }

    fn next_row(&self, row: u32) -> u32 {
        self.next_in_chain[row as usize].load(Relaxed)
    }
}

/// The rows and keys of one side of the join.
struct KeyedRows {
    rows: RecordBatch,
    keys: Vec<ArrayRef>,
}

impl KeyedRows {
    /// Whether the join key is a single integer. The key then serves as its own hash, so equal hashes imply equal keys.
    fn has_single_integer_key(&self) -> bool {
        matches!(&self.keys[..], [key] if key.data_type().is_signed_integer())
    }

    /// Returns the rows that can match (those without a NULL key), each with the hash of its keys. A single integer key
    /// is its own hash.
    fn row_hashes(&self) -> Result<impl DoubleEndedIterator<Item = (u32, u64)> + use<>> {
        let mut tags = vec![0; self.rows.num_rows()];
        if self.has_single_integer_key() {
            tags.iter_mut()
                .zip(widen_to_int64(&self.keys[0]).values())
                .for_each(|(tag, key)| *tag = key.cast_unsigned());
        } else {
            create_hashes(&self.keys, &RandomState::with_seed(CHAIN_END.into()), &mut tags)?;
        }
        let matchable = non_null_keys_mask(&self.keys);
        let can_match =
            move |(row, _): &(u32, u64)| matchable.as_ref().is_none_or(|rows| rows.is_valid(*row as usize));
        Ok((0..tags.len() as u32).zip(tags).filter(can_match))
    }
}

struct SemiAntiJoin {
    join: ExecPlanRef,
    build_side: KeyedRows,
    hash_chains: HashChains,
    /// If the join returns build-side rows, whether each of them has a match.
    build_row_matched: Option<Vec<AtomicBool>>,
    /// The number of probe inputs that have not ended.
    active_probes: AtomicUsize,
    compute_time: Time,
}

/// Starts a semi or anti join, and returns one output stream for each probe input. If the join outputs build-side rows,
/// they all come in the stream of the probe input that ends last.
pub(super) fn semi_anti_join(
    join: &ExecPlanRef,
    rows: RecordBatch,
    probes: Vec<BatchStream>,
    time: Time,
) -> Result<Vec<BatchStream>> {
    let (described, _timer) = (as_join(join), time.timer());
    let (count, kind) = (rows.num_rows(), *described.join_type());
    if count == 0 && kind != JoinType::RightAnti {
        return Ok(probes.iter().map(|_| stream::empty().boxed()).collect());
    }
    let build_side = KeyedRows { keys: evaluate(&join_side_keys(described, 0), &rows)?, rows };
    let is_left = matches!(kind, JoinType::LeftSemi | JoinType::LeftAnti);
    let shared = Arc::new(SemiAntiJoin {
        join: join.clone(),
        hash_chains: HashChains::build(build_side.row_hashes()?, count),
        build_side,
        build_row_matched: is_left.then(|| (0..count).map(|_| AtomicBool::new(false)).collect()),
        active_probes: AtomicUsize::new(probes.len()),
        compute_time: time.clone(),
    });
    let result = |probe: BatchStream| {
        let (probing, ending) = (shared.clone(), shared.clone());
        let probed = probe.try_filter_map(move |batch| probing.clone().probe(batch));
        let rest = stream::once(async { stream::iter(ending.finish_probe()) }).flatten();
        probed.chain(rest).try_filter(|batch| future::ready(batch.num_rows() > 0)).boxed()
    };
    Ok(probes.into_iter().map(result).collect())
}

impl SemiAntiJoin {
    fn finish_probe(self: Arc<Self>) -> impl Iterator<Item = Result<RecordBatch>> {
        let is_last = self.active_probes.fetch_sub(1, AcqRel) == 1;
        let count = self.build_row_matched.as_ref().filter(|_| is_last).map_or(0, Vec::len);
        (0..count).step_by(BATCH_ROWS).map(move |start| {
            let (found, rows) =
                (self.build_row_matched.as_deref().unwrap_or_default(), BATCH_ROWS.min(count - start));
            let matched = BooleanBuffer::collect_bool(rows, |row| found[start + row].load(Relaxed));
            self.output_batch(&self.build_side.rows.slice(start, rows), matched)
        })
    }

    fn output_batch(&self, rows: &RecordBatch, matched: BooleanBuffer) -> Result<RecordBatch> {
        let join = as_join(&self.join);
        let is_semi = matches!(join.join_type(), JoinType::LeftSemi | JoinType::RightSemi);
        let wanted = BooleanArray::from(if is_semi { matched } else { !&matched });
        let rows =
            join.projection.as_ref().map_or_else(|| Ok(rows.clone()), |columns| rows.project(columns))?;
        Ok(filter_record_batch(&rows, &wanted)?)
    }

    async fn probe(self: Arc<Self>, rows: RecordBatch) -> Result<Option<RecordBatch>> {
        let (join, timer) = (as_join(&self.join), self.compute_time.timer());
        let probe = KeyedRows { keys: evaluate(&join_side_keys(join, 1), &rows)?, rows };
        let hits = probe
            .row_hashes()?
            .filter_map(|(row, tag)| Some((row, *self.hash_chains.first_row_by_hash.get(&tag)?)))
            .collect();
        timer.done();
        let is_decided = probe.has_single_integer_key() && join.filter().is_none();
        let Some(found) = &self.build_row_matched else {
            let mut matched = vec![false; probe.rows.num_rows()];
            let searched = if is_decided {
                hits
            } else {
                self.find_matching_rows(&probe, 1, hits, &self.hash_chains).await?
            };
            searched.into_iter().for_each(|(row, _)| matched[row as usize] = true);
            return self.output_batch(&probe.rows, matched.into()).map(Some);
        };
        let heads = hits.iter().map(|&(row, head)| (row, u64::from(head)));
        if is_decided {
            for (_, head) in heads {
                self.for_each_unmatched_row(found, head as u32, |row| {
                    found[row as usize].store(true, Relaxed)
                });
            }
            return Ok(None);
        }
        let (candidates, mut askers) = (HashChains::build(heads, probe.rows.num_rows()), Vec::new());
        for (&head, &first) in &candidates.first_row_by_hash {
            self.for_each_unmatched_row(found, head as u32, |row| askers.push((row, first)));
        }
        for askers in askers.chunks(BATCH_ROWS) {
            for (row, _) in self.find_matching_rows(&probe, 0, askers.to_vec(), &candidates).await? {
                found[row as usize].store(true, Relaxed);
            }
        }
        Ok(None)
    }

    /// Visits the unmatched rows of a hash chain, and unlinks the matched ones. Several threads may do this at once,
    /// because every next-row pointer that they write skips only matched rows.
    fn for_each_unmatched_row(&self, found: &[AtomicBool], head: u32, mut visit: impl FnMut(u32)) {
        let (mut kept, mut row) = (head, head);
        while row != CHAIN_END {
            let next = self.hash_chains.next_row(row);
            if !found[row as usize].load(Relaxed) {
                visit(row);
                kept = row;
            } else if row != head {
                self.hash_chains.next_in_chain[kept as usize].store(next, Relaxed);
            }
            row = next;
        }
    }

    /// Takes rows of one side of the join, each with its first candidate match on the other side, and returns the rows
    /// that have a match. Candidates are tested in rounds, and each round tries twice as many as the previous one.
    async fn find_matching_rows(
        &self,
        probe: &KeyedRows,
        side: usize,
        mut pending: Vec<(u32, u32)>,
        candidates: &HashChains,
    ) -> Result<Vec<(u32, u32)>> {
        let (mut matched, mut step, mut rounds) = (Vec::new(), 1, 0);
        while !pending.is_empty() {
            let timer = self.compute_time.timer();
            let (mut places, mut pairs) = (Vec::new(), [Vec::new(), Vec::new()]);
            for (place, (row, candidate)) in pending.iter_mut().enumerate() {
                let end = places.len() + step;
                while places.len() < end && *candidate != CHAIN_END {
                    places.push(place as u32);
                    pairs[side].push(*row);
                    pairs[1 - side].push(*candidate);
                    *candidate = candidates.next_row(*candidate);
                }
            }
            let [of_table, of_probe] = pairs;
            let passing =
                self.ids_of_matching_pairs(probe, [of_table, of_probe, places].map(UInt32Array::from))?;
            for place in passing.values().chunk_by(PartialEq::eq).map(|same| same[0] as usize) {
                matched.push(pending[place]);
                pending[place].1 = CHAIN_END;
            }
            pending.retain(|(_, candidate)| *candidate != CHAIN_END);
            step = (step * 2).min(BATCH_ROWS / pending.len().max(1)).max(1);
            timer.done();
            rounds += 1;
            if rounds % CANDIDATE_BATCHES_PER_YIELD == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(matched)
    }

    /// Takes three parallel arrays that describe candidate pairs: the build row, the probe row, and an ID chosen by the
    /// caller. Returns the IDs of the pairs that match.
    fn ids_of_matching_pairs(&self, probe: &KeyedRows, mut pairs: [UInt32Array; 3]) -> Result<UInt32Array> {
        let those = |rows: &UInt32Array, wanted: &BooleanArray| -> Result<UInt32Array> {
            Ok(filter(rows, wanted)?.as_primitive().clone())
        };
        for (left, right) in
            self.build_side.keys.iter().zip(&probe.keys).filter(|_| !probe.has_single_integer_key())
        {
            let equal = eq(&take(left, &pairs[0], None)?, &take(right, &pairs[1], None)?)?;
            for rows in &mut pairs {
                *rows = those(rows, &equal)?;
            }
        }
        let [of_table, of_probe, labels] = pairs;
        let Some(condition) = as_join(&self.join).filter().filter(|_| !labels.is_empty()) else {
            return Ok(labels);
        };
        let column = |&ColumnIndex { index, side }| match side {
            JoinSide::Left => take(self.build_side.rows.column(index), &of_table, None),
            _ => take(probe.rows.column(index), &of_probe, None),
        };
        let columns = condition.column_indices().iter().map(column).collect::<Result<_, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(labels.len()));
        let batch = RecordBatch::try_new_with_options(condition.schema().clone(), columns, &options)?;
        those(&labels, condition.expression().evaluate(&batch)?.into_array(labels.len())?.as_boolean())
    }
}
