//! Runs a translated subtree and passes its rows to the row executor.
//!
//! DataFusion's tasks run on this crate's own thread pool, with one thread per core, so that a heavy statement does not
//! occupy the threads that sessions run on. The session's thread checks for interrupts while it waits for batches, and
//! the tasks check at every batch. Dropping the row source ends the tasks.

use crate::distributed::{ChosenReaders, DistributionOptions};
use crate::error::from_datafusion;
use crate::evaluate::EvalContext;
use crate::heap_scan::{ScanSource, SnapshotUserGuard, SnapshotUsers};
use crate::measures::{measure, with_measures};
use crate::memory::SubtreeMemoryPool;
use crate::repr::{ArrowRepr, ColumnReader};
use crate::spill::SpillFileFactory;
use crate::subquery::{SubqueryReader, SubqueryResult, can_stop_early};
use crate::tasks;
use crate::translate::{TranslateError, Translator};
use arrow::array::RecordBatch;
use datafusion_common::DataFusionError;
use datafusion_common::config::ConfigNonZeroUsize;
use datafusion_execution::TaskContext;
use datafusion_execution::config::SessionConfig;
use datafusion_execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion_execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::metrics::MetricValue;
use futures_util::StreamExt;
use redoubt_access::Pushdown;
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use redoubt_exec::{
    ExecContext, Offload, OffloadedRows, PushdownMode, RowSupplier, WorkLimits, pushdown_detail,
    pushdown_for_scan,
};
use redoubt_functions::{Datum, PlainEnv};
use redoubt_plan::explain::{NodeDetail, NodeStats};
use redoubt_plan::subplan::SubPlanId;
use redoubt_plan::{NodeId, Plan, Slot};
use redoubt_txn::Backend;
use std::cell::RefCell;
use std::collections::HashMap;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The number of rows in a batch.
pub(crate) const BATCH_ROWS: usize = 8192;
/// The number of result batches that can be queued for the session before the plan blocks.
const MAX_QUEUED_BATCHES: usize = 2;
/// How often a session that is waiting for a batch checks for interrupts.
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The stack size of pool threads. Functions can recurse as deeply here as on a session's thread.
const POOL_THREAD_STACK_BYTES: usize = 16 << 20;

/// The DataFusion executor, configured for one session.
#[derive(Clone)]
pub struct DataFusionExecutor {
    /// The memory limit for a statement's sorts, hash tables and groups, in bytes. Beyond it, operators that can spill
    /// write to disk.
    pub memory_bytes: usize,
    /// The size of the column cache.
    pub column_cache_limit_bytes: usize,
    /// Provides the temporary files to spill to.
    pub work_limits: WorkLimits,
    /// Whether falling back to the row executor is forbidden. If so, running out of memory fails the statement.
    pub forbids_row_executor_fallback: bool,
    /// The settings for distributed queries, if the cluster has read replicas.
    pub distribution: Option<DistributionOptions>,
}

/// Returns the size of the thread pool: one thread per core, at most 16.
pub(crate) fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).clamp(1, 16)
}

pub(crate) fn runtime() -> PgResult<&'static Runtime> {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    static RUNTIME_INIT_LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _turn = RUNTIME.get().is_none().then(|| RUNTIME_INIT_LOCK.lock());
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }
    tasks::install_task_context_hook();
    // Tokio panics if the system cannot create its first thread. The next statement tries again.
    let made = std::panic::catch_unwind(|| {
        Builder::new_multi_thread()
            .worker_threads(thread_count())
            .thread_name("columnar")
            .thread_stack_size(POOL_THREAD_STACK_BYTES)
            .on_thread_start(tasks::init_pool_thread)
            .enable_all()
            // Tasks run for a long time between yields, so poll for I/O often to avoid delaying other instances'
            // messages.
            .event_interval(2)
            .build()
            .map_err(|error| error.to_string())
    });
    let made = made.unwrap_or_else(|_| Err("the limit on tasks is reached".into()));
    made.map(|made| RUNTIME.get_or_init(|| made)).map_err(|error| {
        PgError::new(code::INSUFFICIENT_RESOURCES, format!("could not start threads for DataFusion: {error}"))
    })
}

/// Creates the memory pool and temporary files for an offloaded subtree, or for a task on a read replica.
pub(crate) fn new_runtime_env(memory_bytes: usize, work: WorkLimits) -> PgResult<Arc<RuntimeEnv>> {
    let disk = DiskManagerBuilder::default()
        .with_mode(DiskManagerMode::Custom(Arc::new(SpillFileFactory::new(work))));
    RuntimeEnvBuilder::new()
        .with_memory_pool(Arc::new(SubtreeMemoryPool::new(memory_bytes)))
        .with_disk_manager_builder(disk)
        .build_arc()
        .map_err(|error| from_datafusion(&error))
}

pub(crate) fn configure_session(config: SessionConfig, memory_bytes: usize) -> SessionConfig {
    let mut config = config.with_batch_size(BATCH_ROWS).with_target_partitions(thread_count());
    // Repartitioning threads deadlock if a batch is spilled to an open file other than the one being read.
    config.options_mut().execution.max_spill_file_size_bytes =
        ConfigNonZeroUsize::try_new(1).expect("not zero");
    // An array with four bytes per key is still smaller than most hash tables, and faster to look up.
    config.options_mut().execution.perfect_hash_join_small_build_threshold =
        (memory_bytes >> 10).min(1 << 18);
    config
}

impl DataFusionExecutor {
    fn task_context(&self) -> PgResult<TaskContext> {
        let env = new_runtime_env(self.memory_bytes, self.work_limits.clone())?;
        let config = configure_session(SessionConfig::new(), self.memory_bytes);
        let none = (HashMap::new(), HashMap::new(), HashMap::new(), HashMap::new());
        Ok(TaskContext::new(None, String::new(), config, none.0, none.1, none.2, none.3, env))
    }

    /// Translates a subtree, runs its subqueries, and starts it.
    fn start_subtree(
        &self,
        (plan, node): (&Arc<Plan>, NodeId),
        ctx: &ExecContext<'_>,
        eval_context: &Arc<EvalContext>,
        reader_set: Option<&ChosenReaders>,
        supplier: RowSupplier<'_>,
    ) -> PgResult<RunningSubtree> {
        let backend = ctx.storage.txn.backend().clone();
        let snapshot_users = Arc::new(SnapshotUsers::default());
        let pushdowns = RefCell::new(HashMap::new());
        let open = |id, relid| {
            let table = ctx.storage.session_interface.open(relid)?;
            let snapshot = ctx.storage.snapshot.clone();
            let pushdown = pushdown_for_scan(ctx, plan, id, &eval_context.frame, &table.heap);
            pushdowns.borrow_mut().extend(pushdown.clone().map(|pushdown| (id, pushdown)));
            let is_forced =
                pushdown.is_some() && ctx.storage.session_interface.pushdown_mode() == PushdownMode::On;
            Ok(ScanSource {
                heap: table.heap,
                snapshot,
                cache_limit_bytes: if is_forced { 0 } else { self.column_cache_limit_bytes },
                pushdown,
                snapshot_guard: SnapshotUserGuard::new(&snapshot_users),
            })
        };
        // A plan shows where rows must be merged only if it has several partitions.
        let partitions = thread_count().max(1 + usize::from(reader_set.is_some()));
        let mut translator = Translator::new(eval_context, Some(backend.clone()), Some(&open), partitions);
        translator.reader_set = reader_set;
        let built = match translator.translate(node) {
            Ok(built) => built,
            Err(TranslateError(what)) => {
                return Err(translator
                    .open_error
                    .take()
                    .unwrap_or_else(|| crate::choose::unsupported_error(&what)));
            }
        };
        let of_session = translator.values_needed_from_session.evaluate(ctx.env, eval_context)?;
        eval_context.session_values.get_or_init(|| of_session);
        let subquery_stats = self.run_subqueries(plan, &translator.subqueries, ctx, eval_context)?;
        let cut = translator.reader_set.map_or(Ok(None), |team| team.split_into_stages(&built.exec));
        let cut = reader_set.zip(cut.map_err(|error| from_datafusion(&error))?);
        let ((sender, batches), context) = (mpsc::channel(MAX_QUEUED_BATCHES), self.task_context()?);
        translator.row_executor_inputs.values().try_for_each(|rows| rows.fetch_rows(supplier, &context))?;
        let interrupts = tasks::SubtreeInterrupts::new(backend.clone());
        let delegation = redoubt_functions::interrupts::WorkerContext::new(interrupts.clone());
        let task = match &cut {
            None => runtime()?.spawn(
                delegation.wrap_future(execute_plan(ready(Ok((built.exec, Arc::new(context)))), sender)),
            ),
            Some((team, exec)) => {
                let snapshot = (ctx.storage.snapshot.clone(), SnapshotUserGuard::new(&snapshot_users));
                let prepared =
                    team.prepare_staged_plan((exec.clone(), &context), self, eval_context, snapshot);
                runtime()?.spawn(delegation.wrap_future(execute_plan(prepared, sender)))
            }
        };
        metrics::counter!("redoubt_datafusion_subtrees_total").increment(1);
        Ok(RunningSubtree {
            plan: plan.clone(),
            pushdowns: pushdowns.take(),
            columns: built.columns,
            nodes: std::mem::take(&mut translator.translated_nodes),
            subquery_stats,
            reader_set: cut.map(|(team, _)| team.clone()),
            backend,
            interrupts,
            batches,
            task: Some(task),
            snapshot_users: snapshot_users.clone(),
            batch: None,
            next_row_index: 0,
            pending_error: None,
            may_compute_unneeded_values: translator.may_compute_unneeded_values,
        })
    }

    /// Runs the subqueries that have no result yet, and returns their node statistics.
    fn run_subqueries(
        &self,
        plan: &Arc<Plan>,
        subqueries: &[SubPlanId],
        ctx: &ExecContext<'_>,
        eval_context: &EvalContext,
    ) -> PgResult<Vec<(NodeId, NodeStats)>> {
        let mut measured = Vec::new();
        for id in subqueries.iter().filter(|id| eval_context.subquery_results[id.index()].get().is_none()) {
            let subplan = &plan.subplans[id.index()];
            // The only input that a subquery takes from the row executor is the single row of a SELECT without FROM.
            let mut rows =
                self.start(plan, subplan.root, ctx, &eval_context.frame, &mut |_, take| take(&[]))?;
            let reading = SubqueryReader {
                rows: &mut *rows,
                frame: eval_context.frame.clone(),
                memory_left_bytes: self.memory_bytes,
            };
            match SubqueryResult::from_rows(subplan, reading) {
                Err(error) if can_stop_early(&subplan.kind) && is_data_dependent_error(&error) => {
                    return Err(crate::choose::unsupported_error(
                        "a subquery that fails in a row that may not be needed",
                    )
                    .detail(error.message()));
                }
                Err(error) if !is_data_dependent_error(&error) => return Err(error),
                answer => eval_context.subquery_results[id.index()].get_or_init(|| answer),
            };
            rows.report_stats(&mut |node, stats| measured.push((node, stats)));
        }
        Ok(measured)
    }
}

/// Whether an error depends on which rows were processed. Such errors come from the rows' values, from names in the
/// rows that are looked up in the session, or from running out of memory. Any other error always ends the statement.
fn is_data_dependent_error(error: &PgError) -> bool {
    matches!(
        error.class(),
        ErrorClass::CardinalityViolation
            | ErrorClass::DataException
            | ErrorClass::SyntaxOrAccessRule
            | ErrorClass::InsufficientResources
    )
}

impl Offload for DataFusionExecutor {
    fn start(
        &self,
        plan: &Arc<Plan>,
        node: NodeId,
        ctx: &ExecContext<'_>,
        frame: &[Datum],
        supplier: RowSupplier<'_>,
    ) -> PgResult<Box<dyn OffloadedRows>> {
        let settings = (*ctx.env.settings()).clone();
        let env = PlainEnv::new(settings, ctx.env.transaction_timestamp_us());
        let eval_context = Arc::new(EvalContext::new(plan, frame, env));
        let reader_set =
            self.distribution.as_ref().and_then(|distribution| ChosenReaders::choose(distribution, ctx));
        let mut running =
            self.start_subtree((plan, node), ctx, &eval_context, reader_set.as_ref(), supplier)?;
        if let Some(error) = running.wait_for_first_distributed_row() {
            tracing::warn!(cause = error.fields().detail, "retrying a query without the readers");
            metrics::counter!("redoubt_datafusion_retries_total").increment(1);
            drop(running);
            running = self.start_subtree((plan, node), ctx, &eval_context, None, supplier)?;
        }
        if running.may_compute_unneeded_values && !self.forbids_row_executor_fallback {
            running.pending_error = running.ensure_row_available().err();
            if let Some(error) =
                running.pending_error.take_if(|error| error.class() == ErrorClass::DataException)
            {
                return Err(crate::choose::unsupported_error("an error in a value that may not be needed")
                    .detail(error.message()));
            }
        }
        Ok(Box::new(running))
    }

    /// Whether the row executor may take over after this error. Two errors allow it. One is running out of memory,
    /// because sizes were only estimated and the row executor can spill. The other is an unsupported subquery, because
    /// that may become apparent only from the subquery's rows.
    fn allows_fallback(&self, error: &PgError) -> bool {
        !self.forbids_row_executor_fallback
            && [code::OUT_OF_MEMORY, code::FEATURE_NOT_SUPPORTED].contains(&error.code())
    }
}

/// Starts a DataFusion plan and runs it to completion. The plan must be started inside this future, because its nodes
/// spawn their tasks on the async runtime that starts them.
async fn execute_plan(
    prepared: impl Future<Output = Result<(Arc<dyn ExecutionPlan>, Arc<TaskContext>), DataFusionError>>,
    sender: mpsc::Sender<Result<RecordBatch, DataFusionError>>,
) {
    let started = prepared.await.and_then(|(exec, context)| Ok((exec.execute(0, context)?, exec)));
    let (mut stream, _exec) = match started {
        Ok(started) => started,
        Err(error) => {
            // The receiver is gone if the statement has already ended.
            let _sent = sender.send(Err(error)).await;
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

/// An offloaded subtree that is running.
struct RunningSubtree {
    plan: Arc<Plan>,
    columns: Vec<Option<(Slot, ArrowRepr)>>,
    /// The DataFusion node for each plan node, for collecting statistics.
    nodes: Vec<(NodeId, Arc<dyn ExecutionPlan>)>,
    subquery_stats: Vec<(NodeId, NodeStats)>,
    pushdowns: HashMap<NodeId, Pushdown>,
    /// The read replicas that run the subtree, if it is distributed.
    reader_set: Option<ChosenReaders>,
    backend: Arc<Backend>,
    interrupts: Arc<tasks::SubtreeInterrupts>,
    batches: mpsc::Receiver<Result<RecordBatch, DataFusionError>>,
    /// The task that runs the plan. `None` once it has ended.
    task: Option<JoinHandle<()>>,
    snapshot_users: Arc<SnapshotUsers>,
    batch: Option<RecordBatch>,
    next_row_index: usize,
    /// An error that occurred before a row was requested. The next fetch reports it.
    pending_error: Option<PgError>,
    /// Whether the plan subtree that runs in DataFusion computes values that the row executor might skip. If so, an
    /// error in computing such a value need not fail the statement.
    may_compute_unneeded_values: bool,
}

impl Drop for RunningSubtree {
    fn drop(&mut self) {
        self.interrupts.stop_tasks();
        self.task.iter().for_each(JoinHandle::abort);
        // Queued batches and the plan itself also hold the snapshot.
        self.batches.close();
        self.nodes.clear();
        redoubt_buffer::run_blocking(|| self.snapshot_users.wait_until_released());
    }
}

/// Returns the error for a distributed query that failed because of the read replicas that ran it.
fn reader_failure_error(cause: &str) -> PgError {
    PgError::new(code::T_R_SERIALIZATION_FAILURE, "could not finish the query on the readers").detail(cause)
}

impl RunningSubtree {
    /// Waits for the first row of a distributed subtree. Returns the error if the read replicas fail before producing
    /// it.
    fn wait_for_first_distributed_row(&mut self) -> Option<PgError> {
        self.reader_set.as_ref()?;
        self.pending_error = self.ensure_row_available().err();
        self.pending_error.take_if(|error| error.code() == code::T_R_SERIALIZATION_FAILURE)
    }

    fn ensure_row_available(&mut self) -> PgResult<bool> {
        while self.batch.as_ref().is_none_or(|batch| self.next_row_index >= batch.num_rows()) {
            self.next_row_index = 0;
            self.batch = self.pending_error.take().map_or_else(|| self.next_batch(), Err)?;
            if self.batch.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits for the next batch. Returns `None` at the end.
    fn next_batch(&mut self) -> PgResult<Option<RecordBatch>> {
        loop {
            self.backend.check_for_interrupts()?;
            let (batches, handle) = (&mut self.batches, runtime()?.handle());
            let waited = redoubt_buffer::run_blocking(|| {
                handle
                    .block_on(async { tokio::time::timeout(INTERRUPT_CHECK_INTERVAL, batches.recv()).await })
            });
            self.snapshot_users.collect_resource_usage();
            match waited {
                Err(_) if self.reader_set.as_ref().is_none_or(ChosenReaders::all_alive) => continue,
                Err(_) => return Err(reader_failure_error("A reader has stopped or does not answer.")),
                Ok(Some(Ok(batch))) => return Ok(Some(batch)),
                Ok(Some(Err(error))) => {
                    // Prefer the session's own interrupt, which gives the cause: a cancel, a timeout or a closed
                    // connection.
                    self.backend.check_for_interrupts()?;
                    let error = from_datafusion(&error);
                    // Errors about values, statement limits and unsupported features would also occur without readers.
                    let is_own = matches!(
                        error.class(),
                        ErrorClass::FeatureNotSupported
                            | ErrorClass::CardinalityViolation
                            | ErrorClass::DataException
                            | ErrorClass::SyntaxOrAccessRule
                            | ErrorClass::InsufficientResources
                            | ErrorClass::ProgramLimitExceeded
                    );
                    return Err(if is_own || self.reader_set.is_none() {
                        error
                    } else {
                        reader_failure_error(error.message())
                    });
                }
                Ok(None) => return self.join_task(),
            }
        }
    }

    /// Joins the task after its channel has closed, which means that the plan has finished or the task has panicked.
    fn join_task(&mut self) -> PgResult<Option<RecordBatch>> {
        let (Some(task), handle) = (self.task.take(), runtime()?.handle()) else { return Ok(None) };
        match redoubt_buffer::run_blocking(|| handle.block_on(task)) {
            Ok(()) => Ok(None),
            Err(error) => Err(PgError::internal(format!("DataFusion stopped: {error}"))),
        }
    }
}

impl OffloadedRows for RunningSubtree {
    fn next(&mut self, frame: &mut [Datum]) -> PgResult<bool> {
        if !self.ensure_row_available()? {
            return Ok(false);
        }
        let batch = self.batch.as_ref().expect("a batch with a row left");
        for (column, array) in self.columns.iter().zip(batch.columns()) {
            if let Some((slot, repr)) = column {
                frame[slot.index()] = ColumnReader::new(*repr, array).get(self.next_row_index)?;
            }
        }
        self.next_row_index += 1;
        Ok(true)
    }

    fn report_stats(&self, tell: &mut dyn FnMut(NodeId, NodeStats)) {
        self.subquery_stats.iter().for_each(|(id, stats)| tell(*id, *stats));
        if let Some(reader_set) = &self.reader_set {
            for (at, (id, _)) in self.nodes.iter().rev().enumerate() {
                let detail =
                    (at == 0).then_some(NodeDetail::ParallelReaders(reader_set.reader_ids.len() as u64));
                let stats = reader_set.node_stats(*id, &self.plan.nodes[id.index()].kind);
                tell(*id, NodeStats { detail: detail.or(stats.detail), ..stats });
            }
            return;
        }
        for (id, exec) in &self.nodes {
            let rows = exec.metrics().and_then(|metrics| metrics.output_rows()).unwrap_or(0) as u64;
            let total_ms = total_compute_time_ms(exec);
            let detail = self.pushdowns.get(id).and_then(pushdown_detail);
            let stats =
                NodeStats { startup_ms: 0.0, detail, total_ms, rows, loops: 1, ..NodeStats::default() };
            tell(*id, with_measures(stats, &self.plan.nodes[id.index()].kind, measure(exec)));
        }
    }
}

/// Returns the compute time of a node and its descendants in milliseconds, summed over all threads.
fn total_compute_time_ms(exec: &Arc<dyn ExecutionPlan>) -> f64 {
    let own: usize = exec.metrics().map_or(0, |metrics| {
        let times = metrics.iter().filter_map(|metric| match metric.value() {
            MetricValue::ElapsedCompute(time) => Some(time.value()),
            _ => None,
        });
        times.sum()
    });
    own as f64 / 1e6 + exec.children().into_iter().map(total_compute_time_ms).sum::<f64>()
}
