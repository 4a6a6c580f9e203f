//! Serialisation of tasks: one line of JSON with the state shared by all nodes, then the plan in `datafusion-proto`
//! format, in which this crate's nodes, predicates and aggregates are embedded as JSON.

use super::NodeStatsExec;
use super::peers::PeerConnections;
use super::task::TaskExec;
use crate::aggregate::{AggregateKind, PgAggregate};
use crate::cache::ColumnId;
use crate::error::{SerializedError, to_datafusion};
use crate::evaluate::{EvalContext, ProgramPlanInfo};
use crate::heap_scan::{HeapScanExec, ScanSource, SnapshotUserGuard, TaskTableShare};
use crate::key_filter::JoinKeyFilter;
use crate::predicate::Predicate;
use crate::program_exec::{BatchOp, BatchProcessor, OutputColumn, ProgramExec, output_schema};
use crate::repeat::RepeatExec;
use crate::repr::ArrowRepr;
use crate::rerun::RerunExec;
use crate::spilling::SpillingExec;
use crate::subquery::SubqueryResult;
use datafusion_common::{DataFusionError, Result, internal_datafusion_err, internal_err};
use datafusion_distributed::{DistributedCodec, DistributedTaskContext};
use datafusion_execution::TaskContext;
use datafusion_expr::AggregateUDF;
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr_common::physical_expr::proto_decode::PhysicalExprDecodeCtx;
use datafusion_physical_expr_common::physical_expr::proto_encode::PhysicalExprEncodeCtx;
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_extension_codec, physical_plan_to_bytes_with_extension_codec,
};
use datafusion_proto::physical_plan::{PhysicalExtensionCodec, PhysicalProtoConverterExtension};
use parking_lot::Mutex;
use redoubt_access::TableId;
use redoubt_buffer::{Lsn, RelNode};
use redoubt_functions::{Datum, PlainEnv, Settings};
use redoubt_plan::program::Program;
use redoubt_plan::{NodeId, Slot};
use redoubt_txn::{Snapshot, Xid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

type ExecPlanRef = Arc<dyn ExecutionPlan>;
type ColumnSlots = Vec<Option<(Slot, ArrowRepr)>>;

#[derive(Serialize, Deserialize)]
struct TaskHeader<'a> {
    snapshot: (u64, Xid),
    /// The snapshot's database. Release 0.6.0 does not send it.
    #[serde(default)]
    database: u32,
    code: Cow<'a, ProgramPlanInfo>,
    frame: Vec<SerializedDatum>,
    settings: Settings,
    now_us: i64,
    answers: Vec<Option<Result<Cow<'a, SubqueryResult>, SerializedError>>>,
}

#[derive(Serialize, Deserialize)]
struct SerializedDatum(#[serde(with = "stored")] Datum);

#[derive(Serialize, Deserialize)]
enum SerializedNode {
    Scan(SerializedScan),
    Program {
        columns: ColumnSlots,
        work: Vec<BatchOp>,
        outputs: Vec<OutputColumn>,
    },
    Meter(u32),
    Rerun,
    Spilling,
    Repeat {
        intersects: bool,
    },
    /// A `datafusion-distributed` network node, in that library's encoding.
    Network(Vec<u8>),
}

#[derive(Serialize, Deserialize)]
struct SerializedScan {
    storage: u32,
    table: TableId,
    blocks: u32,
    tasks: usize,
    partitions: usize,
    columns: Vec<(usize, ArrowRepr, Vec<u8>)>,
    slots: Vec<Slot>,
    work: Vec<BatchOp>,
    outputs: Vec<OutputColumn>,
}

/// For `#[serde(with)]`: serialises a datum in its heap encoding.
pub(crate) mod stored {
    use redoubt_access::value::{ValueReader, encode};
    use redoubt_functions::Datum;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

    pub(crate) fn serialize<S: Serializer>(datum: &Datum, output: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        encode(datum, &mut bytes).map_err(ser::Error::custom)?;
        bytes.serialize(output)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Datum, D::Error> {
        ValueReader::new(&Vec::deserialize(input)?).read().map_err(de::Error::custom)
    }
}

fn write_json(value: &impl Serialize, out: &mut Vec<u8>) -> Result<()> {
    serde_json::to_writer(out, value).map_err(|error| DataFusionError::External(error.into()))
}

fn read_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|error| DataFusionError::External(error.into()))
}

/// The codec through which `datafusion-distributed` sends a [`TaskExec`].
pub(super) enum TaskCodec {
    Sending(Arc<EvalContext>),
    Receiving(Arc<PeerConnections>),
}

impl PhysicalExtensionCodec for TaskCodec {
    fn try_encode(
        &self,
        node: ExecPlanRef,
        out: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let (TaskCodec::Sending(eval_context), Some(task)) = (self, node.downcast_ref::<TaskExec>()) else {
            return internal_err!("{} is no task to send", node.name());
        };
        let answers = eval_context.subquery_results.iter().map(|answer| {
            answer.get().map(|answer| answer.as_ref().map(Cow::Borrowed).map_err(SerializedError::from_error))
        });
        let head = TaskHeader {
            snapshot: (task.snapshot().lsn().get(), task.snapshot().xmin()),
            database: task.snapshot().database(),
            code: Cow::Borrowed(&eval_context.program_metadata),
            frame: Vec::from_iter(eval_context.frame.iter().map(|value| match value {
                // Only the session's own executor reads a transition table.
                Datum::Table(_) => SerializedDatum(Datum::Null),
                value => SerializedDatum(value.clone()),
            })),
            settings: (*eval_context.env.settings).clone(),
            now_us: eval_context.env.now_us,
            answers: answers.collect(),
        };
        write_json(&head, out)?;
        out.push(b'\n');
        out.extend(physical_plan_to_bytes_with_extension_codec(task.take_plan(0)?, &NodeCodec(None))?);
        Ok(())
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        _: &[ExecPlanRef],
        context: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<ExecPlanRef> {
        let (TaskCodec::Receiving(peers), Some(end)) = (self, memchr::memchr(b'\n', bytes)) else {
            return internal_err!("no task has been received");
        };
        // This blocks on log replay, and on reading the pages that locate the tables.
        tokio::task::block_in_place(|| {
            let receiver = Arc::new(ReceivedTaskState::new(peers, read_json(&bytes[..end])?)?);
            let codec = NodeCodec(Some(receiver.clone()));
            let plan = physical_plan_from_bytes_with_extension_codec(&bytes[end + 1..], context, &codec)?;
            metrics::counter!("redoubt_datafusion_tasks_total").increment(1);
            Ok(Arc::new(TaskExec::new(plan, receiver.snapshot.clone(), receiver.metrics.clone()))
                as ExecPlanRef)
        })
    }
}

/// The state that a read replica needs to build the plan nodes of a task that it has received.
struct ReceivedTaskState {
    peers: Arc<PeerConnections>,
    eval_context: Arc<EvalContext>,
    snapshot: Snapshot,
    metrics: ExecutionPlanMetricsSet,
    /// The runtime join filters of the task, keyed by their IDs. If another task collects a filter's keys, the filter
    /// stays empty here and passes all rows.
    key_filters: Mutex<HashMap<u64, Arc<JoinKeyFilter>>>,
}

impl ReceivedTaskState {
    fn new(peers: &Arc<PeerConnections>, head: TaskHeader<'_>) -> Result<ReceivedTaskState> {
        let (lsn, xmin) = (Lsn::new(head.snapshot.0), head.snapshot.1);
        peers.readers.wait_for_lsn(lsn);
        let snapshot =
            peers.engine.txns().borrow_remote_snapshot(lsn, xmin, head.database).map_err(to_datafusion)?;
        let frame = head.frame.into_iter().map(|value| value.0).collect();
        let around = EvalContext::without_plan(
            head.code.into_owned(),
            frame,
            PlainEnv::new(head.settings, head.now_us),
        );
        for (known, answer) in around.subquery_results.iter().zip(head.answers) {
            if let Some(answer) = answer {
                known.get_or_init(|| answer.map(Cow::into_owned).map_err(SerializedError::into_error));
            }
        }
        let (peers, eval_context) = (peers.clone(), Arc::new(around));
        Ok(ReceivedTaskState {
            peers,
            eval_context,
            snapshot,
            metrics: Default::default(),
            key_filters: Mutex::default(),
        })
    }

    fn share_join_key_filters(&self, mut work: Vec<BatchOp>) -> Vec<BatchOp> {
        for work in &mut work {
            if let BatchOp::Probe(_, filter) | BatchOp::Collect(_, filter) = work {
                *filter = self.key_filters.lock().entry(filter.id).or_insert(filter.clone()).clone();
            }
        }
        work
    }

    fn build_scan(&self, scan: SerializedScan, context: &TaskContext) -> Result<HeapScanExec> {
        let task = context.session_config().get_extension::<DistributedTaskContext>();
        let share = match task {
            _ if scan.tasks == 1 => TaskTableShare::WHOLE_TABLE,
            Some(task) if task.task_count == scan.tasks => {
                TaskTableShare { task_index: task.task_index, task_count: scan.tasks }
            }
            _ => return internal_err!("a scan is divided among other tasks than its stage"),
        };
        let source = ScanSource {
            heap: self.peers.engine.heap(RelNode(scan.storage), scan.table).map_err(to_datafusion)?,
            snapshot: self.snapshot.clone(),
            cache_limit_bytes: self.peers.cache_bytes,
            pushdown: None,
            snapshot_guard: SnapshotUserGuard::new(&Arc::default()),
        };
        let (ops, outputs) = (self.share_join_key_filters(scan.work), scan.outputs);
        let schema = output_schema(&outputs, &ops);
        let runner = BatchProcessor {
            eval_context: self.eval_context.clone(),
            backend: None,
            ops,
            outputs,
            schema,
            removed_rows: Default::default(),
        };
        let column = |(attribute, repr, missing): (_, _, Vec<u8>)| ColumnId {
            attribute,
            repr,
            missing_value: missing.into(),
        };
        let columns = scan.columns.into_iter().map(column).collect();
        let mut exec = HeapScanExec::new(Some(source), columns, scan.slots, runner, scan.partitions, false);
        (exec.table_blocks, exec.table_share) = (scan.blocks, share);
        Ok(exec)
    }
}

/// The codec for the plan nodes inside a task.
struct NodeCodec(Option<Arc<ReceivedTaskState>>);

impl NodeCodec {
    fn task_state(&self) -> Result<&ReceivedTaskState> {
        self.0.as_deref().ok_or_else(|| internal_datafusion_err!("the sender of a task decodes it"))
    }
}

fn serialize_scan(scan: &HeapScanExec) -> Result<SerializedScan> {
    let Some(ScanSource { heap, .. }) = &scan.source else { return internal_err!("a scan has no table") };
    Ok(SerializedScan {
        storage: heap.rel_node().0,
        table: heap.table_id(),
        blocks: scan.table_blocks,
        tasks: scan.table_share.task_count,
        partitions: scan.partition_count,
        columns: scan.columns.iter().map(|id| (id.attribute, id.repr, id.missing_value.to_vec())).collect(),
        slots: scan.slots.clone(),
        work: scan.processor.ops.clone(),
        outputs: scan.processor.outputs.clone(),
    })
}

impl PhysicalExtensionCodec for NodeCodec {
    fn try_encode(
        &self,
        node: ExecPlanRef,
        out: &mut Vec<u8>,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let described = if let Some(scan) = node.downcast_ref::<HeapScanExec>() {
            SerializedNode::Scan(serialize_scan(scan)?)
        } else if let Some(ProgramExec { input_slots, ops, outputs, .. }) = node.downcast_ref() {
            SerializedNode::Program {
                columns: input_slots.clone(),
                work: ops.clone(),
                outputs: outputs.clone(),
            }
        } else if let Some(meter) = node.downcast_ref::<NodeStatsExec>() {
            SerializedNode::Meter(meter.node.0)
        } else if node.is::<RerunExec>() {
            SerializedNode::Rerun
        } else if node.is::<SpillingExec>() {
            SerializedNode::Spilling
        } else if let Some(&RepeatExec { is_intersect, .. }) = node.downcast_ref() {
            SerializedNode::Repeat { intersects: is_intersect }
        } else {
            let mut bytes = Vec::new();
            DistributedCodec.try_encode(node, &mut bytes, converter)?;
            SerializedNode::Network(bytes)
        };
        write_json(&described, out)
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[ExecPlanRef],
        context: &TaskContext,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<ExecPlanRef> {
        let receiver = self.task_state()?;
        Ok(match (read_json(bytes)?, inputs) {
            (SerializedNode::Scan(scan), []) => Arc::new(receiver.build_scan(scan, context)?),
            (SerializedNode::Program { columns, work, outputs }, [input]) => {
                let (eval_context, work) =
                    (receiver.eval_context.clone(), receiver.share_join_key_filters(work));
                Arc::new(ProgramExec::new(eval_context, None, input.clone(), columns, work, outputs))
            }
            (SerializedNode::Meter(node), [input]) => {
                Arc::new(NodeStatsExec::new(NodeId(node), input.clone(), receiver.metrics.clone()))
            }
            (SerializedNode::Rerun, [input]) => RerunExec::wrap(input.clone()),
            (SerializedNode::Spilling, [node]) => SpillingExec::wrap(node.clone()),
            (SerializedNode::Repeat { intersects: is_intersect }, [input]) => {
                Arc::new(RepeatExec { input: input.clone(), is_intersect })
            }
            (SerializedNode::Network(bytes), _) => {
                DistributedCodec.try_decode(&bytes, inputs, context, converter)?
            }
            _ => return internal_err!("a node has {} inputs", inputs.len()),
        })
    }

    fn try_encode_expr(
        &self,
        node: &Arc<dyn PhysicalExpr>,
        out: &mut Vec<u8>,
        _: &PhysicalExprEncodeCtx<'_>,
    ) -> Result<()> {
        let Some(predicate) = node.downcast_ref::<Predicate>() else {
            return internal_err!("{node} is not ours");
        };
        write_json(&(&predicate.program, &predicate.column_slots), out)
    }

    fn try_decode_expr(
        &self,
        bytes: &[u8],
        _: &[Arc<dyn PhysicalExpr>],
        _: &PhysicalExprDecodeCtx<'_>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        let (program, column_slots): (Program, ColumnSlots) = read_json(bytes)?;
        Ok(Arc::new(Predicate {
            eval_context: self.task_state()?.eval_context.clone(),
            backend: None,
            program,
            column_slots,
            removed_rows: Default::default(),
        }))
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, out: &mut Vec<u8>) -> Result<()> {
        let Some(ours) = function.inner().downcast_ref::<PgAggregate>() else {
            return internal_err!("{} is not ours", function.name());
        };
        write_json(&(ours.kind, &ours.arg_reprs, ours.result_repr), out)
    }

    fn try_decode_udaf(&self, _: &str, bytes: &[u8]) -> Result<Arc<AggregateUDF>> {
        let (kind, args, result): (AggregateKind, Vec<ArrowRepr>, ArrowRepr) = read_json(bytes)?;
        let function = PgAggregate::new(kind, args, result, self.task_state()?.eval_context.clone());
        Ok(Arc::new(AggregateUDF::new_from_impl(function)))
    }
}

impl fmt::Debug for TaskCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskCodec")
    }
}

impl fmt::Debug for NodeCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCodec")
    }
}
