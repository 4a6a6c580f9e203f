//! Joins spilled buckets pair by pair. The smaller bucket of a pair becomes the build side. If neither fits in memory,
//! both are partitioned again. If that does not help, because one key has most of the rows, one bucket is read in
//! chunks and the other is scanned once per chunk.

use super::as_join;
use super::table::{Size, Table};
use crate::spilling::buckets::{Batches, Bucket};
use crate::spilling::{Exec, Run};
use arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion_common::{JoinType, Result};
use datafusion_execution::memory_pool::MemoryReservation;
use datafusion_physical_plan::joins::PartitionMode;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;

/// Each partition gets at least this much memory, even if the pool is exhausted.
const MIN_ROOM_BYTES: usize = 256 << 10;
/// The maximum number of buckets that a bucket is repartitioned into.
const MAX_BUCKETS: usize = 32;

/// The buckets of both sides for the same hash range, build side first.
struct Pair {
    sides: [Bucket; 2],
    level: u64,
    /// Whether repartitioning is worth trying: the last partitioning made the pair much smaller.
    is_divisible: bool,
}

/// Returns the index of the smaller side, and its size as a hash table.
fn smaller(sides: &[Bucket; 2]) -> (usize, usize) {
    let [table, probe] = [0, 1].map(|side| Size::of(&sides[side..=side]).table_bytes());
    if probe < table { (1, probe) } else { (0, table) }
}

/// The state of one partition, which takes bucket pairs from a shared list and joins them.
struct Worker {
    run: Arc<Run>,
    pairs: Arc<Mutex<Vec<Pair>>>,
    /// The memory for this worker's hash table. It stays reserved between pairs, since the nodes above would otherwise
    /// take it.
    room: MemoryReservation,
}

impl Run {
    pub(super) fn in_pairs(self: &Arc<Self>, tables: Vec<Bucket>, probes: Vec<Bucket>) -> Vec<Batches> {
        let pair = |sides: (Bucket, Bucket)| Pair { sides: sides.into(), level: 1, is_divisible: true };
        let pairs = Arc::new(Mutex::new(tables.into_iter().zip(probes).map(pair).collect()));
        let work = |_| {
            let worker = Worker { run: self.clone(), pairs: Arc::clone(&pairs), room: self.room() };
            let next =
                |worker: Worker| async { Result::<_>::Ok(worker.next().await?.map(|rows| (rows, worker))) };
            stream::try_unfold(worker, next).try_flatten().boxed()
        };
        (0..self.partitions()).map(work).collect()
    }

    /// Reserves memory for one worker. All partitions together get a quarter of the limit, if that much is free.
    fn room(&self) -> MemoryReservation {
        let (room, mut bytes) = (self.reservation(), self.limit_bytes() / 4 / self.partitions());
        while bytes > MIN_ROOM_BYTES && room.try_resize(bytes).is_err() {
            bytes /= 2;
        }
        room.resize(bytes.max(MIN_ROOM_BYTES));
        room
    }

    async fn joined_with(&self, join: &Exec, table: Batches, probe: Bucket) -> Result<Batches> {
        Ok(self.joined(join, table, vec![probe.read()]).await?.swap_remove(0))
    }
}

impl Worker {
    /// Joins the next pair and returns its rows, or `None` if no pairs remain.
    async fn next(&self) -> Result<Option<Batches>> {
        loop {
            let Some(pair) = self.pairs.lock().pop() else { return Ok(None) };
            let (side, bytes) = smaller(&pair.sides);
            if bytes <= self.room.size() {
                let (join, [table, probe]) = turned(&self.run.node, pair.sides, side)?;
                return self.run.joined_with(&join, table.read(), probe).await.map(Some);
            }
            if !pair.is_divisible {
                return self.undivided(pair.sides, side).map(Some);
            }
            self.divide(pair, side).await?;
        }
    }

    async fn divide(&self, pair: Pair, side: usize) -> Result<()> {
        let size = Size::of(&pair.sides[side..=side]);
        let count = (2 * size.table_bytes() / self.room.size()).clamp(4, MAX_BUCKETS);
        let [tables, probes] = [0, 1].map(|side| self.run.buckets(side, pair.level, count));
        for (buckets, bucket) in [&tables, &probes].into_iter().zip(pair.sides) {
            buckets.add(bucket.read(), self.run.buffer_bytes()).await?;
        }
        let pairs = tables.finish()?.into_iter().zip(probes.finish()?).map(|sides| {
            let sides: [Bucket; 2] = sides.into();
            Pair { is_divisible: sides[side].rows * 4 < size.rows * 3, sides, level: pair.level + 1 }
        });
        self.pairs.lock().extend(pairs);
        Ok(())
    }

    /// Joins a pair that cannot be repartitioned. The side whose unmatched rows matter is read in chunks, so that each
    /// of its rows is compared with the whole other side.
    fn undivided(&self, sides: [Bucket; 2], smaller: usize) -> Result<Batches> {
        let join = &self.run.node;
        let side = match as_join(join).join_type() {
            JoinType::Inner => smaller,
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => 1,
            JoinType::Full => return self.full(sides),
            _ => 0,
        };
        self.in_parts(join, sides, side)
    }

    /// Computes a full join as a left join, followed by the unmatched rows of the other side.
    fn full(&self, sides: [Bucket; 2]) -> Result<Batches> {
        let (join, schema) = (as_join(&self.run.node), self.run.node.schema());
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
        Ok(self.in_parts(&left, sides.clone(), 0)?.chain(self.in_parts(&anti, sides, 1)?.map(pad)).boxed())
    }

    fn in_parts(&self, join: &Exec, sides: [Bucket; 2], side: usize) -> Result<Batches> {
        let (join, [table, probe]) = turned(join, sides, side)?;
        let (run, room_bytes) = (self.run.clone(), self.room.size());
        let next = move |mut rest: stream::Fuse<Batches>| {
            let (run, join, probe) = (run.clone(), join.clone(), probe.clone());
            async move {
                let mut part = Table::new(as_join(&join));
                while part.size.table_bytes() < room_bytes / 2
                    && let Some(batch) = rest.try_next().await?
                {
                    part.push(batch)?;
                }
                if part.size.rows == 0 {
                    return Result::<_>::Ok(None);
                }
                Ok(Some((run.joined_with(&join, part.into_batches(), probe).await?, rest)))
            }
        };
        Ok(stream::try_unfold(table.read().fuse(), next).try_flatten().boxed())
    }
}

/// Returns the equivalent join that has `side` as its build side, with the buckets in matching order.
fn turned(join: &Exec, [first, second]: [Bucket; 2], side: usize) -> Result<(Exec, [Bucket; 2])> {
    Ok(match side {
        0 => (join.clone(), [first, second]),
        _ => (as_join(join).swap_inputs(PartitionMode::CollectLeft)?, [second, first]),
    })
}
