//! Translates a subtree of a row plan into a DataFusion physical plan.
//!
//! Our planner has already chosen the scans, join order and join methods. Each of its nodes becomes the DataFusion node
//! of the same kind, between nodes that run the plan's compiled programs. DataFusion's planner and optimiser are not
//! used, since their rules follow generic SQL semantics rather than PostgreSQL's. Anything without an exact equivalent
//! is rejected with a message that names it, and stays with the row executor.

mod group;
mod join;
mod layout;
mod order;
mod session_values;
mod set_returning;
mod sort;
mod subqueries;
mod supplied;
mod window;

pub(crate) use group::uses_transition_functions;
pub(crate) use sort::cannot_fail_after_first_row;
pub(crate) use subqueries::is_uncorrelated;
pub(crate) use supplied::is_supplied_by_row_executor;

use crate::cache::{ColumnId, ROW_GROUP_BLOCKS};
use crate::chain::ConcatPartitionsExec;
use crate::distributed::{ChosenReaders, NodeStatsExec};
use crate::evaluate::EvalContext;
use crate::heap_scan::{HeapScanExec, ScanSource};
use crate::program_exec::{BatchOp, BatchProcessor, OutputColumn, ProgramExec, output_schema};
use crate::repr::ArrowRepr;
use crate::session_values::RequiredSessionValues;
use crate::supplied::RowExecutorInput;
use datafusion_common::DataFusionError;
use datafusion_physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion_physical_plan::union::UnionExec;
use datafusion_physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_plan::RelKind;
use redoubt_plan::join::JoinType;
use redoubt_plan::program::Program;
use redoubt_plan::range::RangeKind;
use redoubt_plan::scan::{ScanColumns, SeqScan};
use redoubt_plan::subplan::SubPlanId;
use redoubt_plan::{NodeId, NodeKind, Plan, PlanNode, Slot};
use redoubt_txn::Backend;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The reason why a subtree stays with the row executor: the feature that cannot be translated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TranslateError(pub String);

pub(crate) type TranslateResult<T> = Result<T, TranslateError>;

pub(crate) fn untranslatable<T>(what: impl Into<String>) -> TranslateResult<T> {
    Err(TranslateError(what.into()))
}

impl From<DataFusionError> for TranslateError {
    fn from(error: DataFusionError) -> Self {
        TranslateError(format!("a plan that DataFusion refuses: {error}"))
    }
}

/// A callback that opens the tables of a plan that is about to run.
pub(crate) type OpenScanSourceFn<'a> = &'a dyn Fn(NodeId, Oid) -> PgResult<ScanSource>;

/// A subtree of the row executor's plan, translated to DataFusion: the resulting node, and the slot (plan variable)
/// that each of its output columns stands for.
pub(crate) struct TranslatedNode {
    pub exec: Arc<dyn ExecutionPlan>,
    /// The slot and layout of each output column, or `None` for a column that no parent node reads, such as a key.
    pub columns: Vec<Option<(Slot, ArrowRepr)>>,
}

/// Translates one subtree of a query plan for execution in DataFusion.
pub(crate) struct Translator<'a> {
    plan: &'a Plan,
    eval_context: Arc<EvalContext>,
    backend: Option<Arc<Backend>>,
    /// The callback that opens tables, or `None` during a trial translation, which only checks whether the subtree can
    /// be translated.
    open_source: Option<OpenScanSourceFn<'a>>,
    partition_count: usize,
    /// The read replicas that the plan may be distributed across.
    pub reader_set: Option<&'a ChosenReaders>,
    /// Whether rows must be produced in the row executor's order.
    preserves_order: bool,
    /// Whether the offloaded part of the plan computes values that the row executor might skip. If so, an error in
    /// computing such a value need not fail the statement.
    pub may_compute_unneeded_values: bool,
    /// The number of grouping sets translated so far.
    grouping_set_count: usize,
    /// The key filters that joins have pushed down to scans that are not translated yet.
    pending_key_filters: HashMap<NodeId, Vec<BatchOp>>,
    /// The subqueries that must run before the subtree starts.
    pub subqueries: Vec<SubPlanId>,
    /// The values to fetch from the session before the subtree starts.
    pub values_needed_from_session: RequiredSessionValues,
    /// The rows that the row executor must produce before DataFusion starts running its part of the plan, by plan node
    /// ID.
    pub row_executor_inputs: BTreeMap<u32, Arc<RowExecutorInput>>,
    /// The Arrow representation of each value slot that the offloaded subtree writes.
    slot_layouts: HashMap<Slot, ArrowRepr>,
    /// The DataFusion node for each plan node.
    pub translated_nodes: Vec<(NodeId, Arc<dyn ExecutionPlan>)>,
    /// An error from opening a table, to be reported instead of the translation failure.
    pub open_error: Option<redoubt_error::PgError>,
}

impl<'a> Translator<'a> {
    pub(crate) fn new(
        eval_context: &'a Arc<EvalContext>,
        backend: Option<Arc<Backend>>,
        open_source: Option<OpenScanSourceFn<'a>>,
        partition_count: usize,
    ) -> Self {
        Translator {
            plan: eval_context.plan.as_ref().expect("the statement is this instance's"),
            eval_context: eval_context.clone(),
            backend,
            open_source,
            partition_count,
            reader_set: None,
            preserves_order: false,
            may_compute_unneeded_values: false,
            grouping_set_count: 0,
            pending_key_filters: HashMap::new(),
            subqueries: Vec::new(),
            values_needed_from_session: RequiredSessionValues::default(),
            row_executor_inputs: BTreeMap::new(),
            slot_layouts: HashMap::new(),
            translated_nodes: Vec::new(),
            open_error: None,
        }
    }

    /// Translates the subtree at `root` into a plan with a single output partition.
    pub(crate) fn translate(&mut self, root: NodeId) -> TranslateResult<TranslatedNode> {
        if order::must_run_in_order(self.plan, root) {
            (self.preserves_order, self.partition_count, self.reader_set) = (true, 1, None);
        }
        let built = self.translate_node(root)?;
        Ok(coalesce_partitions(built))
    }

    fn plan_node(&self, id: NodeId) -> &'a PlanNode {
        &self.plan.nodes[id.index()]
    }

    fn translate_node(&mut self, id: NodeId) -> TranslateResult<TranslatedNode> {
        let node = self.plan_node(id);
        let built = match &node.kind {
            // The pattern lists every field, so that adding one causes a compile error here.
            NodeKind::SeqScan(SeqScan { scan, sample: None }) => self.translate_scan(id, scan)?,
            NodeKind::SeqScan(SeqScan { scan: _, sample: Some(_) }) => return untranslatable("TABLESAMPLE"),
            NodeKind::SubqueryScan { child, .. }
            | NodeKind::Offload { child, .. }
            | NodeKind::Hash(child)
            | NodeKind::Material(child) => self.translate_node(*child)?,
            NodeKind::Result { child: Some(child), one_time_filter: None } => self.translate_node(*child)?,
            NodeKind::Result { child: Some(child), one_time_filter: Some(once) } => {
                self.translate_one_time_filter(*child, &once.program)?
            }
            kind if is_supplied_by_row_executor(kind) => self.translate_row_executor_input(id)?,
            NodeKind::HashJoin(join) => self.translate_hash_join(id, join)?,
            NodeKind::NestedLoop(join) => self.translate_nested_loop(id, join)?,
            NodeKind::ProjectSet(node) => self.translate_project_set(id, node)?,
            NodeKind::Aggregate(aggregation) => self.translate_aggregate(id, aggregation)?,
            NodeKind::Unique { child, keys } | NodeKind::Group { child, keys } => {
                self.translate_unique(*child, keys)?
            }
            NodeKind::Sort { child, keys, bound } => self.translate_sort(*child, keys, bound.as_ref())?,
            NodeKind::Window(windowing) => self.translate_window(id, windowing)?,
            NodeKind::Limit(limit) => self.translate_limit(limit)?,
            NodeKind::SetOp(operation) => self.translate_set_op(operation)?,
            NodeKind::Append { children, pruning, .. } => {
                self.may_compute_unneeded_values |= pruning.is_some();
                self.translate_append(children)?
            }
            other => return untranslatable(describe_node(other)),
        };
        let built = if matches!(node.kind, NodeKind::SeqScan(_)) {
            built
        } else {
            self.filter_and_project(node, built)?
        };
        self.translated_nodes.push((id, built.exec.clone()));
        let Some(reader_set) = self.reader_set else { return Ok(built) };
        let exec = Arc::new(NodeStatsExec::new(id, built.exec, reader_set.metrics.clone()));
        Ok(TranslatedNode { exec, columns: built.columns })
    }

    /// Translates a child whose rows are returned only if a one-time filter is true.
    fn translate_one_time_filter(
        &mut self,
        child: NodeId,
        condition: &Program,
    ) -> TranslateResult<TranslatedNode> {
        // Supplied rows are computed in advance, and might raise an error that the condition is meant to prevent.
        if has_row_executor_input(self.plan, child) {
            return untranslatable("a one-time filter over rows that do not come from tables");
        }
        self.check_program(condition)?;
        let (built, wanted) = (self.translate_node(child)?, self.live_columns(self.plan_node(child)));
        let outputs = wanted.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        let exec = self.program_exec(built, vec![BatchOp::Once(condition.clone())], outputs);
        Ok(TranslatedNode { exec, columns: wanted.into_iter().map(Some).collect() })
    }

    /// Translates a scan, including the node's filter and projection.
    fn translate_scan(&mut self, id: NodeId, scan: &ScanColumns) -> TranslateResult<TranslatedNode> {
        if !scan.system_columns.is_empty() {
            return untranslatable("system columns");
        }
        if scan.whole_row_slot.is_some() {
            return untranslatable("whole-row references");
        }
        let RangeKind::Relation {
            relid,
            desc,
            relkind: RelKind::Table | RelKind::MatView | RelKind::Sequence | RelKind::ToastTable,
        } = &self.plan.ranges[scan.rt_index].kind
        else {
            return untranslatable("a scan of something other than a table");
        };
        let mut columns = Vec::with_capacity(scan.columns.len());
        let mut slots = Vec::with_capacity(scan.columns.len());
        for &(attno, slot) in &scan.columns {
            let attribute = attno as usize - 1;
            let Some(column) = ColumnId::for_attribute(desc, attribute, &self.plan.base_types) else {
                return untranslatable(format!(
                    "columns of {}",
                    layout::type_name(desc.attrs[attribute].type_oid)
                ));
            };
            self.set_layout(slot, column.repr)?;
            columns.push(column);
            slots.push(slot);
        }
        let source = match self.open_source {
            None => None,
            Some(open) => match open(id, *relid) {
                Ok(source) => Some(source),
                Err(error) => {
                    self.open_error = Some(error);
                    return untranslatable("a table that cannot be opened");
                }
            },
        };
        let blocks = source.as_ref().map_or(0, |source| source.heap.nblocks());
        let partitions = match self.reader_set {
            Some(reader_set) if blocks >= reader_set.min_blocks_to_split_scan => self.partition_count,
            _ => self.partition_count.min((blocks / ROW_GROUP_BLOCKS) as usize).max(1),
        };
        let (node, probes) = (self.plan_node(id), self.pending_key_filters.remove(&id).unwrap_or_default());
        let (ops, wanted) = (self.filter_and_projection_ops(node, probes)?, self.live_columns(node));
        let outputs: Vec<_> = wanted.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        let schema = output_schema(&outputs, &ops);
        let runner = BatchProcessor {
            eval_context: self.eval_context.clone(),
            backend: self.backend.clone(),
            ops,
            outputs,
            schema,
            removed_rows: Default::default(),
        };
        let exec = HeapScanExec::new(source, columns, slots, runner, partitions, self.preserves_order);
        Ok(TranslatedNode { exec: Arc::new(exec), columns: wanted.into_iter().map(Some).collect() })
    }

    /// Returns the batch operations for a plan node, in order: its filter, the operations in `between`, and its
    /// projection.
    fn filter_and_projection_ops(
        &mut self,
        node: &PlanNode,
        mut between: Vec<BatchOp>,
    ) -> TranslateResult<Vec<BatchOp>> {
        if let Some(filter) = &node.filter {
            self.check_program(&filter.program)?;
            between.insert(0, BatchOp::Filter(filter.program.clone()));
        }
        if !node.projection_program.steps.is_empty() {
            self.check_program(&node.projection_program)?;
            between.push(BatchOp::Compute(node.projection_program.clone()));
        }
        Ok(between)
    }

    /// Returns the slots (variables of the compiled plan) that the nodes above this plan node need, each with its Arrow
    /// layout.
    fn live_columns(&self, node: &PlanNode) -> Vec<(Slot, ArrowRepr)> {
        node.live_slots.iter().map(|slot| (*slot, self.arrow_repr_or_default(*slot))).collect()
    }

    /// Applies a node's filter and projection to its output, keeping only the columns that its parents need.
    fn filter_and_project(
        &mut self,
        node: &PlanNode,
        input: TranslatedNode,
    ) -> TranslateResult<TranslatedNode> {
        let (work, wanted) = (self.filter_and_projection_ops(node, Vec::new())?, self.live_columns(node));
        // These nodes can return many batches without reading any. The program node above them checks for interrupts.
        let needs_check = matches!(node.kind, NodeKind::NestedLoop(_) | NodeKind::ProjectSet(_));
        if work.is_empty()
            && !needs_check
            && input.columns.iter().copied().eq(wanted.iter().copied().map(Some))
        {
            return Ok(input);
        }
        let outputs = wanted.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        Ok(TranslatedNode {
            exec: self.program_exec(input, work, outputs),
            columns: wanted.into_iter().map(Some).collect(),
        })
    }

    fn program_exec(
        &self,
        input: TranslatedNode,
        work: Vec<BatchOp>,
        outputs: Vec<OutputColumn>,
    ) -> Arc<dyn ExecutionPlan> {
        let (eval_context, backend) = (self.eval_context.clone(), self.backend.clone());
        Arc::new(ProgramExec::new(eval_context, backend, input.exec, input.columns, work, outputs))
    }

    fn build_union(&self, inputs: Vec<Arc<dyn ExecutionPlan>>) -> TranslateResult<Arc<dyn ExecutionPlan>> {
        let union = UnionExec::try_new(inputs)?;
        Ok(if self.preserves_order { ConcatPartitionsExec::wrap(union) } else { union })
    }

    /// Translates an Append node, which returns all rows of each child in turn. All children put their output in the
    /// same slots (plan variables).
    fn translate_append(&mut self, children: &[NodeId]) -> TranslateResult<TranslatedNode> {
        let mut inputs: Vec<Arc<dyn ExecutionPlan>> = Vec::with_capacity(children.len());
        let mut columns: Option<Vec<Option<(Slot, ArrowRepr)>>> = None;
        for child in children {
            let built = self.translate_node(*child)?;
            let wanted = self.live_columns(self.plan_node(*child));
            let outputs = wanted.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
            let these: Vec<Option<(Slot, ArrowRepr)>> = wanted.into_iter().map(Some).collect();
            if columns.as_ref().is_some_and(|columns| *columns != these) {
                return untranslatable("UNION ALL of columns that lie differently");
            }
            inputs.push(self.program_exec(built, Vec::new(), outputs));
            columns = Some(these);
        }
        match columns {
            Some(columns) if inputs.len() > 1 => {
                Ok(TranslatedNode { exec: self.build_union(inputs)?, columns })
            }
            Some(columns) => Ok(TranslatedNode { exec: inputs.swap_remove(0), columns }),
            None => untranslatable("a query without tables"),
        }
    }
}

/// Merges a node's output into a single partition.
pub(crate) fn coalesce_partitions(input: TranslatedNode) -> TranslatedNode {
    if input.exec.output_partitioning().partition_count() <= 1 {
        return input;
    }
    TranslatedNode { exec: Arc::new(CoalescePartitionsExec::new(input.exec)), columns: input.columns }
}

fn has_row_executor_input(plan: &Plan, root: NodeId) -> bool {
    let kind = &plan.nodes[root.index()].kind;
    is_supplied_by_row_executor(kind)
        || redoubt_plan::children(kind).into_iter().any(|child| has_row_executor_input(plan, child))
}

/// Returns the description of an untranslatable node for the error message.
fn describe_node(kind: &NodeKind) -> &'static str {
    match kind {
        NodeKind::IndexScan(_) | NodeKind::BitmapHeapScan(_) | NodeKind::TidScan(_) => "an index scan",
        NodeKind::BitmapIndexScan(_) | NodeKind::BitmapAnd(_) | NodeKind::BitmapOr(_) => "an index scan",
        NodeKind::WorkTableScan(_) | NodeKind::RecursiveUnion(_) => "recursive WITH queries",
        NodeKind::MergeJoin(join) if join.join_type == JoinType::Full => "a full merge join",
        NodeKind::MergeJoin(_) => "a merge join",
        NodeKind::ForeignScan(_) => "a foreign scan",
        NodeKind::LockRows(_) => "row locks",
        NodeKind::ModifyTable(_) => "statements that change rows",
        NodeKind::MergeAppend(_) => "tables merged in their order",
        _ => "this kind of plan node",
    }
}
