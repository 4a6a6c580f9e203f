//! Joins spilled buckets pair by pair. The smaller bucket of a pair becomes the build side. If neither fits in memory,
//! both are partitioned again. If that does not help, because one key has most of the rows, one bucket is read in
//! chunks and the other is scanned once per chunk.

use super::as_join;
use super::table::{BuildBuffer, BuildSideSize};
use crate::spilling::buckets::{BatchStream, SpilledBucket};
use crate::spilling::{ExecPlanRef, SpillingNodeContext};
use arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion_common::{JoinType, Result};
use datafusion_execution::memory_pool::MemoryReservation;
use datafusion_physical_plan::joins::PartitionMode;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;

/// The minimum memory that each partition of a spilled join gets, even if the pool is exhausted.
const MIN_RESERVATION_BYTES: usize = 256 << 10;
/// The maximum number of buckets that a bucket is repartitioned into.
const MAX_BUCKETS: usize = 32;

/// The spill buckets of a join's two sides for the same hash range, build side first.
struct BucketPair {
    sides: [SpilledBucket; 2],
    partition_depth: u64,
    /// Whether repartitioning is worth trying, which it is if the last partitioning made the pair much smaller.
    can_repartition: bool,
}

/// Returns which of a join's two spilled sides is smaller, and the bytes that a hash table of that side would take.
fn smaller_side(sides: &[SpilledBucket; 2]) -> (usize, usize) {
    let [table, probe] = [0, 1].map(|side| BuildSideSize::from_buckets(&sides[side..=side]).table_bytes());
    if probe < table { (1, probe) } else { (0, table) }
}

/// The worker of one DataFusion partition, which takes pairs of spilled buckets from a shared list and joins them.
struct BucketJoinWorker {
    operator: Arc<SpillingNodeContext>,
    pending_pairs: Arc<Mutex<Vec<BucketPair>>>,
    /// The memory for this worker's hash table. It stays reserved while the worker moves from one pair of spilled
    /// buckets to the next, since the plan nodes above would otherwise take it.
    reservation: MemoryReservation,
}

impl SpillingNodeContext {
    pub(super) fn join_bucket_pairs(
        self: &Arc<Self>,
        tables: Vec<SpilledBucket>,
        probes: Vec<SpilledBucket>,
    ) -> Vec<BatchStream> {
        let pair = |sides: (SpilledBucket, SpilledBucket)| BucketPair {
            sides: sides.into(),
            partition_depth: 1,
            can_repartition: true,
        };
        let pairs = Arc::new(Mutex::new(tables.into_iter().zip(probes).map(pair).collect()));
        let work = |_| {
            let worker = BucketJoinWorker {
                operator: self.clone(),
                pending_pairs: Arc::clone(&pairs),
                reservation: self.reserve_for_worker(),
            };
            let next = |worker: BucketJoinWorker| async {
                Result::<_>::Ok(worker.next().await?.map(|rows| (rows, worker)))
            };
            stream::try_unfold(worker, next).try_flatten().boxed()
        };
        (0..self.partition_count()).map(work).collect()
    }

    /// Reserves memory for one worker that joins spilled buckets. The workers of all partitions together get a quarter
    /// of the memory limit, if that much is free.
    fn reserve_for_worker(&self) -> MemoryReservation {
        let (room, mut bytes) = (self.new_reservation(), self.limit_bytes() / 4 / self.partition_count());
        while bytes > MIN_RESERVATION_BYTES && room.try_resize(bytes).is_err() {
            bytes /= 2;
        }
        room.resize(bytes.max(MIN_RESERVATION_BYTES));
        room
    }

    async fn join_with_bucket(
        &self,
        join: &ExecPlanRef,
        table: BatchStream,
        probe: SpilledBucket,
    ) -> Result<BatchStream> {
        Ok(self.join_with_table(join, table, vec![probe.read()]).await?.swap_remove(0))
    }
}

impl BucketJoinWorker {
    /// Joins the next pair of buckets and returns the joined rows, or `None` if no pairs remain.
    async fn next(&self) -> Result<Option<BatchStream>> {
        loop {
            let Some(pair) = self.pending_pairs.lock().pop() else { return Ok(None) };
            let (side, bytes) = smaller_side(&pair.sides);
            if bytes <= self.reservation.size() {
                let (join, [table, probe]) = with_build_side(&self.operator.node, pair.sides, side)?;
                return self.operator.join_with_bucket(&join, table.read(), probe).await.map(Some);
            }
            if !pair.can_repartition {
                return self.join_skewed_pair(pair.sides, side).map(Some);
            }
            self.repartition(pair, side).await?;
        }
    }

    async fn repartition(&self, pair: BucketPair, side: usize) -> Result<()> {
        let size = BuildSideSize::from_buckets(&pair.sides[side..=side]);
        let count = (2 * size.table_bytes() / self.reservation.size()).clamp(4, MAX_BUCKETS);
        let [tables, probes] =
            [0, 1].map(|side| self.operator.new_buckets(side, pair.partition_depth, count));
        for (buckets, bucket) in [&tables, &probes].into_iter().zip(pair.sides) {
            buckets.add(bucket.read(), self.operator.buffer_bytes()).await?;
        }
        let pairs = tables.finish()?.into_iter().zip(probes.finish()?).map(|sides| {
            let sides: [SpilledBucket; 2] = sides.into();
            BucketPair {
                can_repartition: sides[side].rows * 4 < size.rows * 3,
                sides,
                partition_depth: pair.partition_depth + 1,
            }
        });
        self.pending_pairs.lock().extend(pairs);
        Ok(())
    }

    /// Joins a pair of spilled buckets that cannot be repartitioned. One side is read in chunks, and the other is
    /// scanned once per chunk. For an outer, semi or anti join, the chunked side is the one whose rows are preserved,
    /// so each such row meets the whole other side in one scan.
    fn join_skewed_pair(&self, sides: [SpilledBucket; 2], smaller: usize) -> Result<BatchStream> {
        let join = &self.operator.node;
        let side = match as_join(join).join_type() {
            JoinType::Inner => smaller,
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => 1,
            JoinType::Full => return self.full_join_in_chunks(sides),
            _ => 0,
        };
        self.join_in_chunks(join, sides, side)
    }

    /// Computes a full join as a left join, followed by the unmatched rows of the other side.
    fn full_join_in_chunks(&self, sides: [SpilledBucket; 2]) -> Result<BatchStream> {
        let (join, schema) = (as_join(&self.operator.node), self.operator.node.schema());
        let left = join.builder().with_type(JoinType::Left).build_exec()?;
        let anti = join.builder().with_type(JoinType::RightAnti).with_projection(None).build_exec()?;
        let (width, projection) = (join.left().schema().fields().len(), join.projection.clone());
        let pad = move |batch: Result<RecordBatch>| {
            let batch = batch?;
            let columns = schema.fields().iter().enumerate().map(|(at, field)| {
                match projection.as_ref().map_or(at, |columns| columns[at]).checked_sub(width) {
                    Some(own) => batch.column(own).clone(),
                    None => new_null_array(field.data_type(), batch.num_rows()),
                }
            });
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            Ok(RecordBatch::try_new_with_options(schema.clone(), columns.collect(), &options)?)
        };
        Ok(self
            .join_in_chunks(&left, sides.clone(), 0)?
            .chain(self.join_in_chunks(&anti, sides, 1)?.map(pad))
            .boxed())
    }

    fn join_in_chunks(
        &self,
        join: &ExecPlanRef,
        sides: [SpilledBucket; 2],
        side: usize,
    ) -> Result<BatchStream> {
        let (join, [table, probe]) = with_build_side(join, sides, side)?;
        let (run, room_bytes) = (self.operator.clone(), self.reservation.size());
        let next = move |mut rest: stream::Fuse<BatchStream>| {
            let (run, join, probe) = (run.clone(), join.clone(), probe.clone());
            async move {
                let mut part = BuildBuffer::new(as_join(&join));
                while part.size.table_bytes() < room_bytes / 2
                    && let Some(batch) = rest.try_next().await?
                {
                    part.push(batch)?;
                }
                if part.size.rows == 0 {
                    return Result::<_>::Ok(None);
                }
                Ok(Some((run.join_with_bucket(&join, part.into_batches(), probe).await?, rest)))
            }
        };
        Ok(stream::try_unfold(table.read().fuse(), next).try_flatten().boxed())
    }
}

/// Returns the equivalent join that has `side` as its build side, with the buckets in matching order.
fn with_build_side(
    join: &ExecPlanRef,
    [first, second]: [SpilledBucket; 2],
    side: usize,
) -> Result<(ExecPlanRef, [SpilledBucket; 2])> {
    Ok(match side {
        0 => (join.clone(), [first, second]),
        _ => (as_join(join).swap_inputs(PartitionMode::CollectLeft)?, [second, first]),
    })
}
