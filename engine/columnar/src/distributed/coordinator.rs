//! The coordinator of a distributed query is the instance that the client is connected to. It chooses read replicas,
//! sends them their tasks, and runs the top stage itself.

use super::codec::TaskCodec;
use super::peers::{PeerConnections, TASK_OPTIONS_HEADER, TaskOptions, reader_url};
use super::stages::StagePlanner;
use super::task::TaskExec;
use super::{DistributionOptions, meter};
use crate::evaluate::EvalContext;
use crate::heap_scan::SnapshotUserGuard;
use crate::run::DataFusionExecutor;
use arrow::array::RecordBatch;
use async_trait::async_trait;
use datafusion::catalog::Session;
use datafusion::execution::SessionStateBuilder;
use datafusion::execution::context::QueryPlanner;
use datafusion_common::{DataFusionError, Result, internal_err};
use datafusion_distributed::{
    BroadcastExec, ChannelResolver, CoordinatorToWorkerMsg, DistributedExt, ExecuteTaskRequest,
    GetWorkerInfoRequest, GetWorkerInfoResponse, MaybeEncoded, RouteTasksEvent, RouteTasksEventResponse,
    SessionStateBuilderExt, SetPlanRequest, WorkerChannel, WorkerToCoordinatorMsg,
};
use datafusion_execution::TaskContext;
use datafusion_expr::LogicalPlan;
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion_physical_plan::repartition::RepartitionExec;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use redoubt_exec::ExecContext;
use redoubt_plan::NodeId;
use redoubt_plan::explain::NodeStats;
use redoubt_txn::{Isolation, Snapshot};
use std::sync::Arc;
use tonic::codegen::http::{HeaderMap, HeaderValue};
use url::Url;

type ExecPlanRef = Arc<dyn ExecutionPlan>;

/// The size of the buffer for rows that have been received from one task and not yet consumed.
const CONNECTION_BUFFER_BYTES: usize = 4 << 20;

/// The readers chosen to run one query.
#[derive(Clone)]
pub(crate) struct ChosenReaders {
    peers: Arc<PeerConnections>,
    pub reader_ids: Vec<u64>,
    pub min_blocks_to_split_scan: u32,
    /// The metrics from the coordinator and from finished tasks.
    pub metrics: ExecutionPlanMetricsSet,
}

impl ChosenReaders {
    /// Chooses the read replicas that run a statement. Returns `None` unless at least two of them can see the same data
    /// as the statement. A replica cannot see state that is private to the statement's transaction.
    pub(crate) fn choose(distribution: &DistributionOptions, ctx: &ExecContext<'_>) -> Option<ChosenReaders> {
        let txn = ctx.storage.txn;
        let is_private = txn.top_xid().is_some()
            || txn.has_used_temp_objects()
            || txn.isolation() == Isolation::Serializable;
        if distribution.max_readers < 2 || is_private {
            return None;
        }
        let (peers, mut reader_ids) =
            (distribution.peers.clone(), distribution.peers.readers.available_readers());
        reader_ids.truncate(distribution.max_readers);
        (reader_ids.len() > 1).then(|| ChosenReaders {
            peers,
            reader_ids,
            min_blocks_to_split_scan: distribution.min_split_table_blocks,
            metrics: Default::default(),
        })
    }

    pub(crate) fn all_alive(&self) -> bool {
        self.reader_ids.iter().all(|reader| self.peers.readers.is_alive(*reader))
    }

    pub(crate) fn split_into_stages(&self, plan: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
        StagePlanner {
            task_count: self.reader_ids.len(),
            min_blocks_to_split_scan: self.min_blocks_to_split_scan,
        }
        .split_into_stages(plan)
    }

    pub(crate) fn node_stats(&self, node: NodeId, kind: &redoubt_plan::NodeKind) -> NodeStats {
        meter::sum_node_stats(&self.metrics.clone_inner(), node, kind)
    }

    /// Prepares a plan that has been split into stages for execution, by having `datafusion-distributed` number the
    /// stages. Returns the executable plan and its task context.
    pub(crate) fn prepare_staged_plan(
        &self,
        (plan, context): (ExecPlanRef, &TaskContext),
        executor: &DataFusionExecutor,
        eval_context: &Arc<EvalContext>,
        snapshot: (Snapshot, SnapshotUserGuard),
    ) -> impl Future<Output = Result<(ExecPlanRef, Arc<TaskContext>)>> + use<> {
        let (memory_bytes, file_bytes) = (executor.memory_bytes, executor.work_limits.temp_file_limit_bytes);
        let options = TaskOptions { build: self.peers.build_id.clone(), memory_bytes, file_bytes };
        let query = Arc::new(DistributedQuery { reader_set: self.clone(), options, snapshot });
        // A reader gets the same part of a table every time, so it finds the data in its caches.
        let urls: Vec<Url> = self.reader_ids.iter().copied().map(reader_url).collect();
        let route = move |stage: RouteTasksEvent<'_>| {
            Some(Ok(RouteTasksEventResponse::new(urls.iter().take(stage.task_count).cloned().collect())))
        };
        let config = (context.session_config().clone())
            .with_distributed_user_codec(TaskCodec::Sending(eval_context.clone()))
            .with_distributed_channel_resolver(CoordinatorChannelResolver(query))
            .with_distributed_route_tasks_handler(route);
        let builder = SessionStateBuilder::new().with_config(config).with_runtime_env(context.runtime_env());
        async move {
            let builder =
                builder.with_query_planner(Arc::new(PrebuiltPlanPlanner(plan))).with_distributed_planner();
            let builder =
                builder.with_distributed_worker_connection_buffer_budget_bytes(CONNECTION_BUFFER_BYTES)?;
            let state = builder.with_distributed_compression(None)?.build();
            let plan = state.query_planner().create_physical_plan(&LogicalPlan::default(), &state).await?;
            Ok((plan, state.task_ctx()))
        }
    }
}

/// A planner that returns a ready-made plan. `datafusion-distributed` accepts plans only from a planner.
#[derive(Debug)]
struct PrebuiltPlanPlanner(ExecPlanRef);

#[async_trait]
impl QueryPlanner for PrebuiltPlanPlanner {
    async fn create_physical_plan(&self, _: &LogicalPlan, _: &dyn Session) -> Result<ExecPlanRef> {
        Ok(self.0.clone())
    }
}

struct DistributedQuery {
    reader_set: ChosenReaders,
    options: TaskOptions,
    snapshot: (Snapshot, SnapshotUserGuard),
}

struct CoordinatorChannelResolver(Arc<DistributedQuery>);

#[async_trait]
impl ChannelResolver for CoordinatorChannelResolver {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        Ok(Box::new(TaskChannel { inner: self.0.reader_set.peers.channel(url)?, query: self.0.clone() }))
    }
}

/// A channel to a worker on a read replica. It wraps the plans that it sends in [`TaskExec`]s, and collects their
/// metrics.
struct TaskChannel {
    inner: Box<dyn WorkerChannel>,
    query: Arc<DistributedQuery>,
}

#[async_trait]
impl WorkerChannel for TaskChannel {
    async fn coordinator_channel(
        &mut self,
        mut headers: HeaderMap,
        mut request: SetPlanRequest,
        messages: BoxStream<'static, CoordinatorToWorkerMsg>,
        metrics: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<WorkerToCoordinatorMsg>>> {
        let MaybeEncoded::Decoded(mut plan) = request.plan else {
            return internal_err!("a plan comes encoded");
        };
        // The reader adds this top node back, as its consumers request.
        if plan.is::<RepartitionExec>() || plan.is::<BroadcastExec>() {
            plan = plan.children()[0].clone();
        }
        let task = TaskExec::new(plan, self.query.snapshot.0.clone(), Default::default());
        request.plan = MaybeEncoded::Decoded(Arc::new(task));
        let terms = serde_json::to_vec(&self.query.options).expect("terms are JSON");
        let terms =
            HeaderValue::from_bytes(&terms).map_err(|error| DataFusionError::External(error.into()))?;
        headers.insert(TASK_OPTIONS_HEADER, terms);
        let meters = self.query.reader_set.metrics.clone();
        let keep = move |message: &WorkerToCoordinatorMsg| {
            if let WorkerToCoordinatorMsg::TaskMetrics(task) = message {
                let counted = task.pre_order_plan_metrics.iter().flat_map(|metrics| metrics.iter());
                counted.for_each(|metric| meters.register(metric.clone()));
            }
        };
        let answers = self.inner.coordinator_channel(headers, request, messages, metrics, context).await?;
        Ok(answers.inspect_ok(keep).boxed())
    }

    async fn execute_task(
        &mut self,
        headers: HeaderMap,
        request: ExecuteTaskRequest,
        metrics: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<Vec<BoxStream<'static, Result<RecordBatch>>>> {
        self.inner.execute_task(headers, request, metrics, context).await
    }

    async fn get_worker_info(&mut self, request: GetWorkerInfoRequest) -> Result<GetWorkerInfoResponse> {
        self.inner.get_worker_info(request).await
    }
}
