//! Joins buckets pair by pair. The smaller one of a pair becomes the table. If neither fits, both are divided again; if
//! that does not help, because one key has most of the rows, one is read in parts and the other once for each part.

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

/// A partition takes so much even if the memory is used up.
const MIN_ROOM_BYTES: usize = 256 << 10;
/// The most buckets that one is divided into.
const MAX_BUCKETS: usize = 32;

/// The rows of both sides whose keys hash alike; the table's first.
struct Pair {
    sides: [Bucket; 2],
    level: u64,
    /// Whether its last division has made it much smaller.
    is_divisible: bool,
}

/// The smaller side, and its size as a table.
fn smaller(sides: &[Bucket; 2]) -> (usize, usize) {
    let [table, probe] = [0, 1].map(|side| Size::of(&sides[side..=side]).table_bytes());
    if probe < table { (1, probe) } else { (0, table) }
}

/// One partition's part in the work.
struct Worker {
    run: Arc<Run>,
    pairs: Arc<Mutex<Vec<Pair>>>,
    /// What its table may take. It is kept between pairs, or the nodes above would fill it.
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

    /// All partitions together get a quarter of the memory, if it is free.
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
    /// The result of another pair; nothing at the end.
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

    /// The side whose unmatched rows count is the one that is read in parts: each of its rows meets all of the other.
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

    /// A left join, then the rows of the other side that have no match.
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

/// The same join with a certain side as its table.
fn turned(join: &Exec, [first, second]: [Bucket; 2], side: usize) -> Result<(Exec, [Bucket; 2])> {
    Ok(match side {
        0 => (join.clone(), [first, second]),
        _ => (as_join(join).swap_inputs(PartitionMode::CollectLeft)?, [second, first]),
    })
}
