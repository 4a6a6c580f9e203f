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
mod sort;
mod subqueries;
mod supplied;
mod window;

pub(crate) use group::depends_on_order;
pub(crate) use sort::only_copies;
pub(crate) use subqueries::is_independent;
pub(crate) use supplied::is_supplied;

use crate::cache::{ColumnId, STRETCH_BLOCKS};
use crate::chain::ChainExec;
use crate::distributed::{MeterExec, Team};
use crate::evaluate::Surroundings;
use crate::heap_scan::{HeapScanExec, Source};
use crate::program_exec::{Output, ProgramExec, Runner, Work, schema_of};
use crate::repr::Repr;
use crate::session_values::Questions;
use crate::supplied::Supplied;
use datafusion_common::DataFusionError;
use datafusion_physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion_physical_plan::union::UnionExec;
use datafusion_physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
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
pub(crate) struct Refusal(pub String);

pub(crate) type Translated<T> = Result<T, Refusal>;

pub(crate) fn refuse<T>(what: impl Into<String>) -> Translated<T> {
    Err(Refusal(what.into()))
}

impl From<DataFusionError> for Refusal {
    fn from(error: DataFusionError) -> Self {
        Refusal(format!("a plan that DataFusion refuses: {error}"))
    }
}

/// A callback that opens the tables of a plan that is about to run.
pub(crate) type OpenSource<'a> = &'a dyn Fn(NodeId, Oid) -> PgResult<Source>;

/// A translated subtree: its DataFusion node, and the slot that each output column belongs to.
pub(crate) struct Built {
    pub exec: Arc<dyn ExecutionPlan>,
    /// `None` for columns that no parent node reads, such as keys.
    pub columns: Vec<Option<(Slot, Repr)>>,
}

/// Translates one subtree.
pub(crate) struct Translator<'a> {
    plan: &'a Plan,
    around: Arc<Surroundings>,
    backend: Option<Arc<Backend>>,
    /// `None` during a trial translation, which only checks whether the subtree can be translated.
    open: Option<OpenSource<'a>>,
    partitions: usize,
    /// The readers that the plan may be distributed across.
    pub team: Option<&'a Team>,
    /// Whether rows must be produced in the row executor's order.
    in_order: bool,
    /// Whether the subtree computes values that the row executor might skip, so that an error in one need not fail the
    /// statement.
    pub computes_ahead: bool,
    /// The number of grouping sets translated so far.
    sets: usize,
    /// The key filters that joins have pushed down to scans that are not translated yet.
    probes: HashMap<NodeId, Vec<Work>>,
    /// The subqueries that must run before the subtree starts.
    pub subqueries: Vec<SubPlanId>,
    /// The values to fetch from the session before the subtree starts.
    pub questions: Questions,
    /// The rows that the row executor must supply before the subtree starts, by node ID.
    pub supplied: BTreeMap<u32, Arc<Supplied>>,
    /// The layouts of slots written in the subtree.
    layouts: HashMap<Slot, Repr>,
    /// The DataFusion node for each plan node.
    pub built: Vec<(NodeId, Arc<dyn ExecutionPlan>)>,
    /// An error from opening a table, to be reported instead of the translation failure.
    pub error: Option<redoubt_error::PgError>,
}

impl<'a> Translator<'a> {
    pub(crate) fn new(
        around: &'a Arc<Surroundings>,
        backend: Option<Arc<Backend>>,
        open: Option<OpenSource<'a>>,
        partitions: usize,
    ) -> Self {
        Translator {
            plan: around.plan.as_ref().expect("the statement is this instance's"),
            around: around.clone(),
            backend,
            open,
            partitions,
            team: None,
            in_order: false,
            computes_ahead: false,
            sets: 0,
            probes: HashMap::new(),
            subqueries: Vec::new(),
            questions: Questions::default(),
            supplied: BTreeMap::new(),
            layouts: HashMap::new(),
            built: Vec::new(),
            error: None,
        }
    }

    /// Translates the subtree at `root` into a plan with a single output partition.
    pub(crate) fn translate(&mut self, root: NodeId) -> Translated<Built> {
        if order::is_read_in_order(self.plan, root) {
            (self.in_order, self.partitions, self.team) = (true, 1, None);
        }
        let built = self.node(root)?;
        Ok(one_partition(built))
    }

    fn plan_node(&self, id: NodeId) -> &'a PlanNode {
        &self.plan.nodes[id.index()]
    }

    fn node(&mut self, id: NodeId) -> Translated<Built> {
        let node = self.plan_node(id);
        let built = match &node.kind {
            // The pattern lists every field, so that adding one causes a compile error here.
            NodeKind::SeqScan(SeqScan { scan, sample: None }) => self.scan(id, scan)?,
            NodeKind::SeqScan(SeqScan { scan: _, sample: Some(_) }) => return refuse("TABLESAMPLE"),
            NodeKind::SubqueryScan { child, .. }
            | NodeKind::Offload { child, .. }
            | NodeKind::Hash(child)
            | NodeKind::Material(child) => self.node(*child)?,
            NodeKind::Result { child: Some(child), once: None } => self.node(*child)?,
            NodeKind::Result { child: Some(child), once: Some(once) } => self.gated(*child, &once.program)?,
            kind if is_supplied(kind) => self.supplied(id)?,
            NodeKind::HashJoin(join) => self.hash_join(id, join)?,
            NodeKind::NestedLoop(join) => self.nested_loop(id, join)?,
            NodeKind::Aggregate(aggregation) => self.aggregate(id, aggregation)?,
            NodeKind::Unique { child, keys } | NodeKind::Group { child, keys } => {
                self.unique(*child, keys)?
            }
            NodeKind::Sort { child, keys, bound } => self.sort(*child, keys, bound.as_ref())?,
            NodeKind::Window(windowing) => self.window(id, windowing)?,
            NodeKind::Limit(limit) => self.limit(limit)?,
            NodeKind::SetOp(operation) => self.set_operation(operation)?,
            NodeKind::Append { children, pruning, .. } => {
                self.computes_ahead |= pruning.is_some();
                self.append(children)?
            }
            other => return refuse(name_of(other)),
        };
        let built = if matches!(node.kind, NodeKind::SeqScan(_)) { built } else { self.finish(node, built)? };
        self.built.push((id, built.exec.clone()));
        let Some(team) = self.team else { return Ok(built) };
        let exec = Arc::new(MeterExec { node: id, input: built.exec, meters: team.meters.clone() });
        Ok(Built { exec, columns: built.columns })
    }

    /// Translates a child whose rows are returned only if a one-time filter is true.
    fn gated(&mut self, child: NodeId, condition: &Program) -> Translated<Built> {
        // Supplied rows are computed in advance, and might raise an error that the condition is meant to prevent.
        if has_supplied(self.plan, child) {
            return refuse("a condition that is tested once before other rows than tables'");
        }
        self.learn(condition)?;
        let (built, wanted) = (self.node(child)?, self.live(self.plan_node(child)));
        let outputs = wanted.iter().map(|&(slot, repr)| Output::Slot(slot, repr)).collect();
        let exec = self.program(built, vec![Work::Once(condition.clone())], outputs);
        Ok(Built { exec, columns: wanted.into_iter().map(Some).collect() })
    }

    /// Translates a scan, including the node's filter and projection.
    fn scan(&mut self, id: NodeId, scan: &ScanColumns) -> Translated<Built> {
        if !scan.system.is_empty() {
            return refuse("system columns");
        }
        if scan.whole_row.is_some() {
            return refuse("whole-row references");
        }
        let RangeKind::Relation { relid, desc, relkind: 'r' | 'm' | 'S' | 't' } =
            &self.plan.ranges[scan.range].kind
        else {
            return refuse("a scan of something else than a table");
        };
        let mut columns = Vec::with_capacity(scan.columns.len());
        let mut slots = Vec::with_capacity(scan.columns.len());
        for &(attno, slot) in &scan.columns {
            let attribute = attno as usize - 1;
            let Some(column) = ColumnId::of(desc, attribute, &self.plan.base_types) else {
                return refuse(format!("columns of {}", layout::type_name(desc.attrs[attribute].type_oid)));
            };
            self.set_layout(slot, column.repr)?;
            columns.push(column);
            slots.push(slot);
        }
        let source = match self.open {
            None => None,
            Some(open) => match open(id, *relid) {
                Ok(source) => Some(source),
                Err(error) => {
                    self.error = Some(error);
                    return refuse("a table that cannot be opened");
                }
            },
        };
        let blocks = source.as_ref().map_or(0, |source| source.heap.nblocks());
        let partitions = match self.team {
            Some(team) if blocks >= team.min_blocks => self.partitions,
            _ => self.partitions.min((blocks / STRETCH_BLOCKS) as usize).max(1),
        };
        let (node, probes) = (self.plan_node(id), self.probes.remove(&id).unwrap_or_default());
        let (work, wanted) = (self.work_of(node, probes)?, self.live(node));
        let outputs: Vec<_> = wanted.iter().map(|&(slot, repr)| Output::Slot(slot, repr)).collect();
        let schema = schema_of(&outputs, &work);
        let runner =
            Runner { around: self.around.clone(), backend: self.backend.clone(), work, outputs, schema };
        let exec = HeapScanExec::new(source, columns, slots, runner, partitions, self.in_order);
        Ok(Built { exec: Arc::new(exec), columns: wanted.into_iter().map(Some).collect() })
    }

    /// Returns a node's filter, then the operations in `between`, then its projection.
    fn work_of(&mut self, node: &PlanNode, mut between: Vec<Work>) -> Translated<Vec<Work>> {
        if let Some(filter) = &node.filter {
            self.learn(&filter.program)?;
            between.insert(0, Work::Filter(filter.program.clone()));
        }
        if !node.project.steps.is_empty() {
            self.learn(&node.project)?;
            between.push(Work::Compute(node.project.clone()));
        }
        Ok(between)
    }

    /// Returns the slots that a node's parents need, with their layouts.
    fn live(&self, node: &PlanNode) -> Vec<(Slot, Repr)> {
        node.live.iter().map(|slot| (*slot, self.layout_or_any(*slot))).collect()
    }

    /// Applies a node's filter and projection to its output, keeping only the columns that its parents need.
    fn finish(&mut self, node: &PlanNode, built: Built) -> Translated<Built> {
        let (work, wanted) = (self.work_of(node, Vec::new())?, self.live(node));
        // A nested loop can return many batches without reading any. The program node above it checks for interrupts.
        let needs_check = matches!(node.kind, NodeKind::NestedLoop(_));
        if work.is_empty()
            && !needs_check
            && built.columns.iter().copied().eq(wanted.iter().copied().map(Some))
        {
            return Ok(built);
        }
        let outputs = wanted.iter().map(|&(slot, repr)| Output::Slot(slot, repr)).collect();
        Ok(Built {
            exec: self.program(built, work, outputs),
            columns: wanted.into_iter().map(Some).collect(),
        })
    }

    fn program(&self, input: Built, work: Vec<Work>, outputs: Vec<Output>) -> Arc<dyn ExecutionPlan> {
        let (around, backend) = (self.around.clone(), self.backend.clone());
        Arc::new(ProgramExec::new(around, backend, input.exec, input.columns, work, outputs))
    }

    fn union(&self, inputs: Vec<Arc<dyn ExecutionPlan>>) -> Translated<Arc<dyn ExecutionPlan>> {
        let union = UnionExec::try_new(inputs)?;
        Ok(if self.in_order { ChainExec::over(union) } else { union })
    }

    /// Translates an Append: all rows of each child in turn. Every child writes the same slots.
    fn append(&mut self, children: &[NodeId]) -> Translated<Built> {
        let mut inputs: Vec<Arc<dyn ExecutionPlan>> = Vec::with_capacity(children.len());
        let mut columns: Option<Vec<Option<(Slot, Repr)>>> = None;
        for child in children {
            let built = self.node(*child)?;
            let wanted = self.live(self.plan_node(*child));
            let outputs = wanted.iter().map(|&(slot, repr)| Output::Slot(slot, repr)).collect();
            let these: Vec<Option<(Slot, Repr)>> = wanted.into_iter().map(Some).collect();
            if columns.as_ref().is_some_and(|columns| *columns != these) {
                return refuse("UNION ALL of columns that lie differently");
            }
            inputs.push(self.program(built, Vec::new(), outputs));
            columns = Some(these);
        }
        match columns {
            Some(columns) if inputs.len() > 1 => Ok(Built { exec: self.union(inputs)?, columns }),
            Some(columns) => Ok(Built { exec: inputs.swap_remove(0), columns }),
            None => refuse("a query without tables"),
        }
    }
}

/// Merges a node's output into a single partition.
pub(crate) fn one_partition(built: Built) -> Built {
    if built.exec.output_partitioning().partition_count() <= 1 {
        return built;
    }
    Built { exec: Arc::new(CoalescePartitionsExec::new(built.exec)), columns: built.columns }
}

fn has_supplied(plan: &Plan, root: NodeId) -> bool {
    let kind = &plan.nodes[root.index()].kind;
    is_supplied(kind) || redoubt_plan::children(kind).into_iter().any(|child| has_supplied(plan, child))
}

/// Returns the description of an untranslatable node for the error message.
fn name_of(kind: &NodeKind) -> &'static str {
    match kind {
        NodeKind::ProjectSet(_) => "set-returning functions",
        NodeKind::IndexScan(_) | NodeKind::BitmapHeapScan(_) | NodeKind::TidScan(_) => "an index scan",
        NodeKind::BitmapIndexScan(_) | NodeKind::BitmapAnd(_) | NodeKind::BitmapOr(_) => "an index scan",
        NodeKind::WorkTableScan(_) | NodeKind::RecursiveUnion(_) => "recursive WITH queries",
        NodeKind::MergeJoin(join) if join.join == JoinType::Full => "a full join by merging",
        NodeKind::MergeJoin(_) => "a merge join",
        NodeKind::ForeignScan(_) => "a foreign scan",
        NodeKind::LockRows(_) => "row locks",
        NodeKind::ModifyTable(_) => "statements that change rows",
        NodeKind::MergeAppend(_) => "tables merged in their order",
        _ => "this kind of plan node",
    }
}
