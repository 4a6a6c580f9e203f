//! Partitions rows into temporary files by the hash of their keys.

use crate::views::compact_view_array;
use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use arrow::buffer::NullBuffer;
use arrow::compute::{concat_batches, take};
use arrow::datatypes::SchemaRef;
use arrow::ipc::writer::StreamWriter;
use datafusion_common::Result;
use datafusion_common::hash_utils::{RandomState, create_hashes};
use datafusion_common::utils::memory::get_record_batch_memory_size;
use datafusion_execution::memory_pool::MemoryConsumer;
use datafusion_execution::runtime_env::RuntimeEnv;
use datafusion_execution::spill_file::{SpillFile, SpillWriter};
use datafusion_physical_expr::PhysicalExprRef;
use datafusion_physical_plan::SpillManager;
use datafusion_physical_plan::metrics::{ExecutionPlanMetricsSet, SpillMetrics, Time};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::task::yield_now;

pub(crate) type BatchStream = BoxStream<'static, Result<RecordBatch>>;

/// The hash seed for assigning rows to spill buckets. It differs from the seeds of hash tables and of repartitioning,
/// so that rows which collide in one hash do not collide in the next.
const HASH_SEED: u64 = 0x6275_636b_6574_7300;

/// Describes the rows to partition into buckets, and their keys.
#[derive(Clone)]
pub(super) struct BucketSpec {
    pub env: Arc<RuntimeEnv>,
    pub schema: SchemaRef,
    pub keys: Vec<PhysicalExprRef>,
    /// Whether rows with a NULL key may go to any bucket.
    pub nulls_go_to_any_bucket: bool,
    pub compute_time: Time,
}

/// A set of buckets that any number of threads can write to.
pub(crate) struct BucketWriter {
    spec: BucketSpec,
    hash_state: RandomState,
    files: Vec<Mutex<Option<OpenBucketFile>>>,
}

struct OpenBucketFile {
    file: Arc<dyn SpillFile>,
    writer: StreamWriter<Box<dyn SpillWriter>>,
    row_count: usize,
}

#[derive(Clone)]
pub(super) struct SpilledBucket {
    manager: Arc<SpillManager>,
    /// The bucket's spill file, or `None` if the bucket has no rows.
    file: Option<Arc<dyn SpillFile>>,
    pub rows: usize,
}

pub(super) fn evaluate(exprs: &[PhysicalExprRef], batch: &RecordBatch) -> Result<Vec<ArrayRef>> {
    exprs.iter().map(|expr| expr.evaluate(batch)?.into_array(batch.num_rows())).collect()
}

/// Returns a mask of the rows in which no key is NULL, or `None` if that is true of all rows.
pub(super) fn non_null_keys_mask(keys: &[ArrayRef]) -> Option<NullBuffer> {
    keys.iter().fold(None, |nulls, key| NullBuffer::union(nulls.as_ref(), key.nulls()))
}

impl BucketWriter {
    /// Creates `count` buckets. `level` is the number of times that the rows have already been partitioned.
    pub(super) fn new(spec: BucketSpec, level: u64, count: usize) -> BucketWriter {
        let files = (0..count).map(|_| Mutex::default()).collect();
        BucketWriter { spec, hash_state: RandomState::with_seed(HASH_SEED + level), files }
    }

    /// Creates a writer with a single bucket, which preserves the order of its rows.
    pub(crate) fn with_single_bucket(
        env: Arc<RuntimeEnv>,
        schema: SchemaRef,
        compute_time: Time,
    ) -> BucketWriter {
        BucketWriter::new(
            BucketSpec { env, schema, keys: Vec::new(), nulls_go_to_any_bucket: false, compute_time },
            0,
            1,
        )
    }

    /// Writes a whole input, buffering `buffer_bytes` at a time.
    pub(crate) async fn add(
        &self,
        mut input: impl Stream<Item = Result<RecordBatch>> + Unpin,
        buffer_bytes: usize,
    ) -> Result<()> {
        let memory = MemoryConsumer::new("rows to spill").register(&self.spec.env.memory_pool);
        memory.grow(buffer_bytes);
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = input.try_next().await? {
            bytes += get_record_batch_memory_size(&batch);
            batches.push(batch);
            if bytes >= buffer_bytes {
                self.write(&concat_batches(&self.spec.schema, &std::mem::take(&mut batches))?)?;
                bytes = 0;
                yield_now().await;
            }
        }
        self.write(&concat_batches(&self.spec.schema, &batches)?)
    }

    pub(super) fn write(&self, all: &RecordBatch) -> Result<()> {
        let _timer = self.spec.compute_time.timer();
        for (rows, file) in
            self.partition_rows(all)?.into_iter().zip(&self.files).filter(|(rows, _)| !rows.is_empty())
        {
            let rows = UInt32Array::from(rows);
            let columns =
                all.columns().iter().map(|column| Ok(compact_view_array(take(column, &rows, None)?)));
            let batch = RecordBatch::try_new(self.spec.schema.clone(), columns.collect::<Result<_>>()?)?;
            let mut file = file.lock();
            let writing = match &mut *file {
                Some(writing) => writing,
                none => none.insert(self.create_bucket_file()?),
            };
            writing.writer.write(&batch)?;
            writing.row_count += rows.len();
        }
        Ok(())
    }

    /// Returns the row indices that belong to each bucket.
    fn partition_rows(&self, batch: &RecordBatch) -> Result<Vec<Vec<u32>>> {
        let (keys, count) = (evaluate(&self.spec.keys, batch)?, self.files.len());
        let (mut hashes, hashed) = (
            vec![0; batch.num_rows()],
            non_null_keys_mask(&keys).filter(|_| self.spec.nulls_go_to_any_bucket),
        );
        create_hashes(&keys, &self.hash_state, &mut hashes)?;
        let mut buckets: Vec<_> =
            (0..count).map(|_| Vec::with_capacity(hashes.len() * 5 / 4 / count)).collect();
        for (row, hash) in hashes.into_iter().enumerate() {
            let is_free = hashed.as_ref().is_some_and(|rows| rows.is_null(row));
            let bucket = if is_free { row % count } else { (((hash >> 32) * count as u64) >> 32) as usize };
            buckets[bucket].push(row as u32);
        }
        Ok(buckets)
    }

    fn create_bucket_file(&self) -> Result<OpenBucketFile> {
        let file = self.spec.env.disk_manager.create_tmp_file("a bucket")?;
        Ok(OpenBucketFile {
            writer: StreamWriter::try_new(file.open_writer()?, &self.spec.schema)?,
            file,
            row_count: 0,
        })
    }

    /// Finishes writing and returns the buckets.
    pub(super) fn finish(&self) -> Result<Vec<SpilledBucket>> {
        let BucketSpec { env, schema, .. } = &self.spec;
        let unread = SpillMetrics::new(&ExecutionPlanMetricsSet::new(), 0);
        let manager = Arc::new(SpillManager::new(env.clone(), unread, schema.clone()));
        let finish = |file: &Mutex<Option<OpenBucketFile>>| {
            let mut bucket = SpilledBucket { manager: manager.clone(), file: None, rows: 0 };
            if let Some(OpenBucketFile { file, writer, row_count: rows }) = file.lock().take() {
                writer.into_inner()?.finish()?;
                (bucket.rows, bucket.file) = (rows, Some(file));
            }
            Ok(bucket)
        };
        self.files.iter().map(finish).collect()
    }

    /// Finishes writing and reads the buckets one after the other.
    pub(crate) fn into_batches(self) -> Result<BatchStream> {
        Ok(stream::iter(self.finish()?).flat_map(SpilledBucket::read).boxed())
    }
}

impl SpilledBucket {
    pub(super) fn bytes(&self) -> usize {
        self.file.as_ref().and_then(|file| file.size()).unwrap_or(0) as usize
    }

    /// Reads the bucket. Yields before each batch, so that a join that produces no rows can still be cancelled.
    pub(super) fn read(self) -> BatchStream {
        let batches = self.file.map(|file| self.manager.read_spill_as_stream_unbuffered(file, None));
        let after_yield = |batch| async {
            yield_now().await;
            batch
        };
        stream::iter(batches).try_flatten().then(after_yield).boxed()
    }
}
