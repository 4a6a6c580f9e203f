//! Running a translated subtree, and handing its rows to the row executor.
//!
//! DataFusion's tasks run on a pool of threads of this crate's own, one per core, so that a heavy statement
//! takes none of the threads that sessions run on. The session's thread waits for batches; it looks at its
//! interrupts meanwhile, and what runs on the pool looks at them with every batch. Dropping the rows ends the
//! tasks.

use crate::error::from_datafusion;
use crate::evaluate::Surroundings;
use crate::heap_scan::{Hold, Holders, Source};
use crate::memory::Pool;
use crate::repr::{Reader, Repr};
use crate::spill::SpillFiles;
use crate::subquery::Answer;
use crate::translate::{Refusal, Translator};
use arrow::array::RecordBatch;
use datafusion_common::DataFusionError;
use datafusion_execution::TaskContext;
use datafusion_execution::config::SessionConfig;
use datafusion_execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion_execution::runtime_env::RuntimeEnvBuilder;
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::metrics::MetricValue;
use futures_util::StreamExt;
use redoubt_access::Pushdown;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, Offload, OffloadedRows, PushdownMode, Work, pushdown_detail, pushdown_of};
use redoubt_functions::{Datum, PlainEnv};
use redoubt_plan::explain::NodeStats;
use redoubt_plan::{NodeId, Plan, Slot};
use redoubt_txn::Backend;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Rows per batch.
pub(crate) const BATCH_ROWS: usize = 8192;
/// Batches that may wait for the session; then the plan waits.
const WAITING_BATCHES: usize = 2;
/// How often a waiting session looks at its interrupts.
const LOOK_AROUND: Duration = Duration::from_millis(20);

/// The executor as a session uses it.
#[derive(Clone, Debug)]
pub struct DataFusion {
    /// The most memory that a statement's sorts, hash tables and groups may take, in bytes; what can be
    /// spilled goes to disk beyond it.
    pub memory_bytes: usize,
    /// The size of the column cache.
    pub cache_bytes: usize,
    /// Where it spills to.
    pub work: Work,
    /// It must run what it is given: a lack of memory is the statement's error, and not the row executor's to cope with.
    pub forced: bool,
}

/// The pool's threads, one per core, at most 16.
pub(crate) fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).clamp(1, 16)
}

fn runtime() -> PgResult<&'static Runtime> {
    static RUNTIME: OnceLock<Result<Runtime, String>> = OnceLock::new();
    let made = RUNTIME.get_or_init(|| {
        Builder::new_multi_thread()
            .worker_threads(threads())
            .thread_name("columnar")
            .enable_time()
            .build()
            .map_err(|error| error.to_string())
    });
    made.as_ref().map_err(|error| {
        PgError::new(code::INSUFFICIENT_RESOURCES, format!("could not start threads for DataFusion: {error}"))
    })
}

impl DataFusion {
    fn task_context(&self) -> PgResult<TaskContext> {
        let disk = DiskManagerBuilder::default()
            .with_mode(DiskManagerMode::Custom(Arc::new(SpillFiles(self.work.clone()))));
        let env = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(Pool::new(self.memory_bytes)))
            .with_disk_manager_builder(disk)
            .build_arc()
            .map_err(|error| from_datafusion(&error))?;
        // What a sort keeps back for merging what it has spilled.
        let for_merging = (self.memory_bytes / 16).clamp(64 << 10, 10 << 20);
        let mut config = SessionConfig::new()
            .with_batch_size(BATCH_ROWS)
            .with_target_partitions(threads())
            .with_sort_spill_reservation_bytes(for_merging);
        // An array of four bytes a key is still smaller than most tables, and looked up faster.
        config.options_mut().execution.perfect_hash_join_small_build_threshold =
            (self.memory_bytes >> 10).min(1 << 18);
        let none = (HashMap::new(), HashMap::new(), HashMap::new(), HashMap::new());
        Ok(TaskContext::new(None, String::new(), config, none.0, none.1, none.2, none.3, env))
    }
}

impl Offload for DataFusion {
    fn start(
        &self,
        plan: &Arc<Plan>,
        node: NodeId,
        ctx: &ExecContext<'_>,
        frame: &[Datum],
    ) -> PgResult<Box<dyn OffloadedRows>> {
        let settings = (*ctx.env.settings()).clone();
        let env = PlainEnv::new(settings, ctx.env.transaction_timestamp_us());
        let around = Arc::new(Surroundings::new(plan, frame, env));
        let backend = ctx.storage.txn.backend().clone();
        let holders = Arc::new(Holders::default());
        let pushdowns = RefCell::new(HashMap::new());
        let open = |id, relid| {
            let table = ctx.storage.relations.open(relid)?;
            let snapshot = ctx.storage.snapshot.clone();
            let pushdown = pushdown_of(ctx, plan, id, frame, &table.heap);
            pushdowns.borrow_mut().extend(pushdown.clone().map(|pushdown| (id, pushdown)));
            let is_forced = pushdown.is_some() && ctx.storage.relations.pushdown_mode() == PushdownMode::On;
            Ok(Source {
                heap: table.heap,
                snapshot,
                cache_bytes: if is_forced { 0 } else { self.cache_bytes },
                pushdown,
                hold: Hold::new(&holders),
            })
        };
        let mut translator = Translator::new(&around, Some(backend.clone()), Some(&open), threads());
        let built = match translator.translate(node) {
            Ok(built) => built,
            Err(Refusal(what)) => {
                return Err(translator.error.take().unwrap_or_else(|| crate::choose::unsupported(&what)));
            }
        };
        let mut of_subqueries = Vec::new();
        for id in translator.subqueries.iter().filter(|id| around.answers[id.index()].get().is_none()) {
            let subplan = &plan.subplans[id.index()];
            let mut rows = self.start(plan, subplan.root, ctx, frame)?;
            match Answer::of(subplan, &mut *rows, &mut frame.to_vec(), self.memory_bytes) {
                // What is not about the rows, or the room for them, ends the statement in any case.
                Err(error) if !matches!(&error.code().as_str()[..2], "21" | "22" | "53") => {
                    return Err(error);
                }
                answer => around.answers[id.index()].get_or_init(|| answer),
            };
            rows.measured(&mut |node, stats| of_subqueries.push((node, stats)));
        }
        let (sender, batches) = mpsc::channel(WAITING_BATCHES);
        let task = runtime()?.spawn(run(built.exec, Arc::new(self.task_context()?), sender));
        metrics::counter!("redoubt_datafusion_subtrees_total").increment(1);
        Ok(Box::new(Running {
            pushdowns: pushdowns.take(),
            columns: built.columns,
            nodes: std::mem::take(&mut translator.built),
            of_subqueries,
            backend,
            batches,
            task,
            holders: holders.clone(),
            batch: None,
            row: 0,
        }))
    }

    /// Joins and groups that do not fit in memory here go to files there. Their sizes were estimates.
    fn may_run_by_rows(&self, error: &PgError) -> bool {
        !self.forced && error.code() == code::OUT_OF_MEMORY
    }
}

/// Runs a plan to its end. It is started here, too, because nodes start tasks where they are started.
async fn run(
    exec: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
    sender: mpsc::Sender<Result<RecordBatch, DataFusionError>>,
) {
    let mut stream = match exec.execute(0, context) {
        Ok(stream) => stream,
        Err(error) => {
            // Nobody listens when the statement has ended already.
            let _told = sender.send(Err(error)).await;
            return;
        }
    };
    while let Some(batch) = stream.next().await {
        let ends = batch.is_err();
        if sender.send(batch).await.is_err() || ends {
            return;
        }
    }
}

/// A subtree that runs.
struct Running {
    columns: Vec<Option<(Slot, Repr)>>,
    /// What each node of the plan has become, for measurements.
    nodes: Vec<(NodeId, Arc<dyn ExecutionPlan>)>,
    of_subqueries: Vec<(NodeId, NodeStats)>,
    pushdowns: HashMap<NodeId, Pushdown>,
    backend: Arc<Backend>,
    batches: mpsc::Receiver<Result<RecordBatch, DataFusionError>>,
    task: JoinHandle<()>,
    holders: Arc<Holders>,
    batch: Option<RecordBatch>,
    row: usize,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        // What has been sent, and the plan itself, hold the snapshot too.
        self.batches.close();
        self.nodes.clear();
        redoubt_buffer::blocking(|| self.holders.wait());
    }
}

impl Running {
    /// Waits for the next batch; nothing at the end.
    fn next_batch(&mut self) -> PgResult<Option<RecordBatch>> {
        loop {
            self.backend.check_for_interrupts()?;
            let (batches, handle) = (&mut self.batches, runtime()?.handle());
            let waited = redoubt_buffer::blocking(|| {
                handle.block_on(async { tokio::time::timeout(LOOK_AROUND, batches.recv()).await })
            });
            self.holders.take_over_usage();
            match waited {
                Err(_) => continue,
                Ok(Some(Ok(batch))) => return Ok(Some(batch)),
                Ok(Some(Err(error))) => {
                    // Our own interrupt says what it was: a cancel, a timeout, the end of the connection.
                    self.backend.check_for_interrupts()?;
                    return Err(from_datafusion(&error));
                }
                Ok(None) => return self.end(),
            }
        }
    }

    /// The channel is closed: the plan has come to its end, or its task has panicked.
    fn end(&mut self) -> PgResult<Option<RecordBatch>> {
        let (task, handle) = (&mut self.task, runtime()?.handle());
        match redoubt_buffer::blocking(|| handle.block_on(task)) {
            Ok(()) => Ok(None),
            Err(error) => Err(PgError::internal(format!("DataFusion stopped: {error}"))),
        }
    }
}

impl OffloadedRows for Running {
    fn next(&mut self, frame: &mut [Datum]) -> PgResult<bool> {
        while self.batch.as_ref().is_none_or(|batch| self.row >= batch.num_rows()) {
            self.row = 0;
            self.batch = self.next_batch()?;
            if self.batch.is_none() {
                return Ok(false);
            }
        }
        let batch = self.batch.as_ref().expect("a batch with a row left");
        for (column, array) in self.columns.iter().zip(batch.columns()) {
            if let Some((slot, repr)) = column {
                frame[slot.index()] = Reader::new(*repr, array).get(self.row)?;
            }
        }
        self.row += 1;
        Ok(true)
    }

    fn measured(&self, tell: &mut dyn FnMut(NodeId, NodeStats)) {
        self.of_subqueries.iter().for_each(|(id, stats)| tell(*id, *stats));
        for (id, exec) in &self.nodes {
            let rows = exec.metrics().and_then(|metrics| metrics.output_rows()).unwrap_or(0) as u64;
            let total_ms = compute_ms(exec);
            let detail = self.pushdowns.get(id).and_then(pushdown_detail);
            tell(
                *id,
                NodeStats { startup_ms: 0.0, detail, total_ms, rows, loops: 1, ..NodeStats::default() },
            );
        }
    }
}

/// Milliseconds that a node and what is below it have computed, on all threads together.
fn compute_ms(exec: &Arc<dyn ExecutionPlan>) -> f64 {
    let own: usize = exec.metrics().map_or(0, |metrics| {
        let times = metrics.iter().filter_map(|metric| match metric.value() {
            MetricValue::ElapsedCompute(time) => Some(time.value()),
            _ => None,
        });
        times.sum()
    });
    own as f64 / 1e6 + exec.children().into_iter().map(compute_ms).sum::<f64>()
}
