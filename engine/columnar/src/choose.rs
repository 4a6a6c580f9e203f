//! Chooses the subtrees of a plan to offload to DataFusion.

use crate::evaluate::EvalContext;
use crate::repr::lacks_vector_kernels;
use crate::run::DataFusionExecutor;
use crate::subquery::can_stop_early;
use crate::transition::{has_growing_state, sort_keys};
use crate::translate::{
    TranslateError, Translator, cannot_fail_after_first_row, is_supplied_by_row_executor, is_uncorrelated,
    uses_transition_functions,
};
use crate::user_types::arrow_layout_type;
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::PlainEnv;
use redoubt_plan::aggregate::{AggCall, AggStrategy};
use redoubt_plan::node::Estimate;
use redoubt_plan::program::{Program, Step};
use redoubt_plan::range::RangeKind;
use redoubt_plan::scan::SeqScan;
use redoubt_plan::subplan::{SubPlan, SubPlanKind};
use redoubt_plan::{NodeId, NodeKind, Plan, PlanNode, children};
use std::sync::Arc;

/// The name that EXPLAIN shows for this executor.
pub const EXECUTOR_NAME: &str = "DataFusion";

/// The factor applied to a subtree's estimated cost when DataFusion runs it on columns that are in the column cache.
const CACHED_COST_FACTOR: f64 = 0.05;
const UNCACHED_COST_FACTOR: f64 = 0.5;
/// The factor applied to the estimated cost of index lookups when comparing them with scans. The estimate assumes disk
/// reads, but the pages are likely to be in memory.
pub const INDEX_LOOKUP_COST_FACTOR: f64 = 0.025;
/// The approximate column cache space needed per unit of scan cost.
const CACHE_BYTES_PER_COST_UNIT: f64 = 1000.0;
/// The cost of passing one row to the row executor.
const ROW_TRANSFER_COST: f64 = 0.02;

/// Offloads a whole plan to DataFusion.
///
/// # Errors
/// `0A000`, naming the feature that cannot be translated.
pub fn offload_whole_plan(plan: Plan) -> PgResult<Plan> {
    let plan = Arc::new(plan);
    let roots: Vec<_> = plan.ctes.iter().flatten().map(|cte| cte.root).chain([plan.root]).collect();
    for root in &roots {
        check_translatable(&plan, *root).map_err(|TranslateError(what)| unsupported_error(&what))?;
    }
    if !plan.rule_plans().is_empty() {
        return Err(unsupported_error("statements that rules rewrite"));
    }
    let mut plan = unwrap_plan_arc(plan);
    roots.into_iter().for_each(|root| plan.offload(root, EXECUTOR_NAME));
    Ok(plan)
}

/// Offloads subtrees of a plan to DataFusion, if DataFusion can run them and their estimated cost is at least
/// `min_cost`. Returns the new plan and the cost saved.
///
/// Subtrees that are expected to exceed the memory limit and cannot spill stay with the row executor. `uses_indexes`
/// says that the plan is being compared with an alternative that uses indexes; in that case, only subtrees that need no
/// row-by-row processing are offloaded.
pub fn offload_subtrees(
    plan: Plan,
    min_cost: f64,
    executor: &DataFusionExecutor,
    uses_indexes: bool,
) -> (Plan, f64) {
    let plan = Arc::new(plan);
    let mut chosen = Vec::new();
    let scans = plan.nodes.iter().filter(|node| matches!(node.kind, NodeKind::SeqScan(_)));
    let scanned_bytes = scans.map(|scan| scan.estimate.total_cost * CACHE_BYTES_PER_COST_UNIT).sum::<f64>();
    let cached = (executor.column_cache_limit_bytes as f64 / scanned_bytes.max(1.0)).min(1.0);
    let cost_factor = cached * CACHED_COST_FACTOR + (1.0 - cached) * UNCACHED_COST_FACTOR;
    let limits = OffloadCriteria {
        min_cost,
        memory_limit_bytes: executor.memory_bytes as f64,
        cost_factor,
        uses_indexes,
    };
    let saved = single_execution_roots(&plan)
        .map(|(root, is_whole)| {
            let first = chosen.len();
            choose_subtrees(&plan, root, is_whole, &limits, &mut chosen);
            let saved: f64 = chosen[first..].iter().map(|node| limits.cost_saved(&plan, *node)).sum();
            saved.min(plan.nodes[root.index()].estimate.total_cost * (1.0 - cost_factor))
        })
        .sum();
    let mut plan = unwrap_plan_arc(plan);
    for node in &chosen {
        plan.offload(*node, EXECUTOR_NAME);
    }
    (plan, saved)
}

/// Returns the root nodes of the statement and of its subqueries that run only once, each with whether all its rows are
/// read.
fn single_execution_roots(plan: &Plan) -> impl Iterator<Item = (NodeId, bool)> {
    let subplans = plan
        .subplans
        .iter()
        .filter(|subplan| is_result_cached(plan, subplan))
        .map(|subplan| (subplan.root, !can_stop_early(&subplan.kind)));
    let others = subplans.chain(plan.ctes.iter().flatten().map(|cte| (cte.root, false)));
    others.filter(|(root, _)| is_uncorrelated(plan, *root)).chain([(plan.root, true)])
}

fn is_result_cached(plan: &Plan, subplan: &SubPlan) -> bool {
    subplan.is_init_plan
        || matches!(subplan.kind, SubPlanKind::HashedAny { .. })
        || matches!(plan.nodes[subplan.root.index()].kind, NodeKind::Material(_))
}

/// Returns the estimated cost of a plan, including those of its subqueries that run only once.
pub fn total_cost(plan: &Plan) -> f64 {
    single_execution_roots(plan).map(|(root, _)| plan.nodes[root.index()].estimate.total_cost).sum()
}

/// Whether every subquery of a plan runs only once. A plan that reruns a subquery needs its indexes.
pub fn runs_subqueries_once(plan: &Plan) -> bool {
    plan.subplans.iter().all(|subplan| is_result_cached(plan, subplan) && is_uncorrelated(plan, subplan.root))
}

/// A lower bound on the cost of rerunning correlated subqueries for each outer row, which the planner's estimates omit.
#[derive(Clone, Copy, Debug, Default)]
pub struct RescanCosts {
    /// The cost of a plan's subqueries that use no index.
    pub seq_scan_cost: f64,
    /// The cost of rerunning the correlated subqueries that use an index, multiplied by [`INDEX_LOOKUP_COST_FACTOR`].
    pub index_lookup_cost: f64,
}

impl RescanCosts {
    /// Estimates the rescan costs of a plan.
    pub fn for_plan(plan: &Plan) -> RescanCosts {
        let is_rescanned = |(_, subplan): &(usize, &SubPlan)| {
            matches!(subplan.kind, SubPlanKind::Scalar | SubPlanKind::Exists) && !subplan.is_init_plan
        };
        let (mut rescans, mut fetched) = (RescanCosts::default(), Vec::new());
        for (at, subplan) in plan.subplans.iter().enumerate().filter(is_rescanned) {
            if fetched.is_empty() {
                fetched = vec![1.0; plan.nodes.len()];
                single_execution_roots(plan)
                    .for_each(|(root, _)| record_fetched_fractions(plan, root, 1.0, &mut fetched));
            }
            let nodes =
                plan.nodes.iter().zip(&fetched).filter(|(node, _)| calls_or_feeds_subplan(node, at, subplan));
            let calls = nodes.map(|(node, share)| node.estimate.rows * share).reduce(f64::min).unwrap_or(1.0);
            let Estimate { startup_cost, total_cost, rows, .. } = plan.nodes[subplan.root.index()].estimate;
            let read = if can_stop_early(&subplan.kind) { 1.0 / rows.max(1.0) } else { 1.0 };
            let cost = calls * (startup_cost + (total_cost - startup_cost) * read);
            if subtree_uses_index(plan, subplan.root) {
                rescans.index_lookup_cost += cost * INDEX_LOOKUP_COST_FACTOR;
            } else {
                rescans.seq_scan_cost += cost;
            }
        }
        rescans
    }
}

/// Whether a node calls the subplan with index `at`, or produces a value that the subplan depends on.
fn calls_or_feeds_subplan(node: &PlanNode, at: usize, subplan: &SubPlan) -> bool {
    let calls = |program: &Program| {
        program.steps.iter().any(|step| matches!(step, Step::SubPlan { id, .. } if id.index() == at))
    };
    subplan
        .external_slots
        .iter()
        .any(|slot| node.live_slots.contains(&slot) && !node.slots_read_from_outside.contains(slot))
        || calls(&node.projection_program)
        || node.filter.as_ref().is_some_and(|filter| calls(&filter.program))
}

/// Records, for each node of a subtree, the fraction of its rows that will be fetched.
fn record_fetched_fractions(plan: &Plan, id: NodeId, share: f64, fetched: &mut [f64]) {
    fetched[id.index()] = share;
    let node = &plan.nodes[id.index()];
    for child in children(&node.kind) {
        let share = match &node.kind {
            NodeKind::Limit(_) => {
                share * node.estimate.rows / plan.nodes[child.index()].estimate.rows.max(1.0)
            }
            kind if is_blocking(kind) => 1.0,
            _ => share,
        };
        record_fetched_fractions(plan, child, share, fetched);
    }
}

/// Returns how much cheaper a plan's index scans are if their pages are in memory. DataFusion's cost likewise assumes
/// that its columns are in memory.
pub fn index_savings_if_cached(plan: &Plan) -> f64 {
    single_execution_roots(plan).map(|(root, _)| subtree_savings_from_cached_indexes(plan, root)).sum()
}

fn subtree_savings_from_cached_indexes(plan: &Plan, id: NodeId) -> f64 {
    /// The cost of an index descent when the pages are in memory.
    const CACHED_INDEX_DESCENT_COST: f64 = 0.5;
    const CACHED_ROW_FETCH_COST: f64 = 0.2;
    let estimate = |id: &NodeId| plan.nodes[id.index()].estimate;
    let (total, kind) = (estimate(&id).total_cost, &plan.nodes[id.index()].kind);
    let saved = match kind {
        NodeKind::IndexScan(scan) => {
            total - CACHED_INDEX_DESCENT_COST - scan.estimated_index_rows * CACHED_ROW_FETCH_COST
        }
        NodeKind::BitmapHeapScan(scan) => {
            total - CACHED_INDEX_DESCENT_COST - estimate(&scan.bitmap).rows * CACHED_ROW_FETCH_COST
        }
        NodeKind::NestedLoop(join) if !join.params.is_empty() => {
            subtree_savings_from_cached_indexes(plan, join.outer)
                + estimate(&join.outer).rows * subtree_savings_from_cached_indexes(plan, join.inner)
        }
        // This node's estimate includes its init plans. Those that run once are also counted separately.
        NodeKind::Result { child: None, .. } => init_plans(plan, id)
            .map(|root| {
                if is_uncorrelated(plan, root) {
                    estimate(&root).total_cost
                } else {
                    subtree_savings_from_cached_indexes(plan, root)
                }
            })
            .sum::<f64>(),
        _ => {
            // A limit, a cache or a merge join incurs only part of its inputs' cost.
            let inputs = children(kind);
            let paid = (total / inputs.iter().map(|input| estimate(input).total_cost).sum::<f64>().max(1.0))
                .min(1.0);
            paid * inputs.iter().map(|input| subtree_savings_from_cached_indexes(plan, *input)).sum::<f64>()
        }
    };
    saved.min(total * (1.0 - CACHED_COST_FACTOR)).max(0.0)
}

/// Whether a plan contains an index, bitmap or TID scan.
pub fn uses_indexes(plan: &Plan) -> bool {
    single_execution_roots(plan).any(|(root, _)| subtree_uses_index(plan, root))
}

fn subtree_uses_index(plan: &Plan, node: NodeId) -> bool {
    let kind = &plan.nodes[node.index()].kind;
    matches!(kind, NodeKind::IndexScan(_) | NodeKind::BitmapHeapScan(_) | NodeKind::TidScan(_))
        || children(kind)
            .into_iter()
            .chain(init_plans(plan, node))
            .any(|child| subtree_uses_index(plan, child))
}

/// Returns the roots of the init plans from which a childless Result node computes its row, as for `min` and `max`.
fn init_plans(plan: &Plan, node: NodeId) -> impl Iterator<Item = NodeId> {
    let node = &plan.nodes[node.index()];
    let is_bare = matches!(node.kind, NodeKind::Result { child: None, .. });
    let called = node.subplans.iter().map(move |id| &plan.subplans[id.index()]);
    called.filter(move |subplan| is_bare && subplan.is_init_plan).map(|subplan| subplan.root)
}

/// Takes the plan back out of its `Arc`. No other reference may remain.
fn unwrap_plan_arc(plan: Arc<Plan>) -> Plan {
    Arc::try_unwrap(plan).expect("what examined the plan is gone")
}

pub(crate) fn unsupported_error(what: &str) -> PgError {
    PgError::unsupported(format!("{what} in DataFusion"))
        .hint("With redoubt.executor = auto, the row executor runs whatever DataFusion cannot.")
}

/// The cost and memory thresholds for running part of a plan in DataFusion instead of the row executor.
struct OffloadCriteria {
    min_cost: f64,
    memory_limit_bytes: f64,
    cost_factor: f64,
    uses_indexes: bool,
}

impl OffloadCriteria {
    fn cost_saved(&self, plan: &Plan, node: NodeId) -> f64 {
        let estimate = plan.nodes[node.index()].estimate;
        estimate.total_cost * (1.0 - self.cost_factor)
            - estimate.rows * ROW_TRANSFER_COST
            - row_executor_input_cost(plan, node)
    }
}

/// Returns the cost of the plan nodes that the row executor must still run to feed rows into a subtree that DataFusion
/// executes.
fn row_executor_input_cost(plan: &Plan, node: NodeId) -> f64 {
    let PlanNode { kind, estimate, .. } = &plan.nodes[node.index()];
    let own = if is_supplied_by_row_executor(kind) {
        estimate.total_cost + estimate.rows * ROW_TRANSFER_COST
    } else {
        0.0
    };
    own + children(kind).into_iter().map(|child| row_executor_input_cost(plan, child)).sum::<f64>()
}

/// Whether a subtree takes rows from the row executor, calls set-returning functions, or reads columns of a type that
/// lacks vectorised kernels.
fn needs_row_processing(plan: &Plan, node: NodeId) -> bool {
    let kind = &plan.nodes[node.index()].kind;
    if let NodeKind::SeqScan(SeqScan { scan, .. }) = kind
        && let RangeKind::Relation { desc, .. } = &plan.ranges[scan.rt_index].kind
    {
        let mut types = scan.columns.iter().map(|(attno, _)| desc.attrs[*attno as usize - 1].type_oid);
        return types.any(|type_oid| lacks_vector_kernels(arrow_layout_type(&plan.base_types, type_oid)));
    }
    is_supplied_by_row_executor(kind)
        || matches!(kind, NodeKind::ProjectSet(_))
        || children(kind).into_iter().any(|child| needs_row_processing(plan, child))
}

/// Collects, top-down, the largest subtrees worth offloading. `reads_all_rows` says whether the parent reads all of the
/// node's rows; if not, the row executor would compute only the rows that are fetched.
fn choose_subtrees(
    plan: &Arc<Plan>,
    node: NodeId,
    reads_all_rows: bool,
    limits: &OffloadCriteria,
    chosen: &mut Vec<NodeId>,
) {
    let here = &plan.nodes[node.index()];
    if here.estimate.total_cost < limits.min_cost {
        return;
    }
    let fits = unspillable_bytes(plan, node) <= limits.memory_limit_bytes;
    // These nodes cannot be the root of an offloaded subtree: a hash join expects its input directly below its Hash
    // node.
    let is_part = matches!(here.kind, NodeKind::Hash(_) | NodeKind::Material(_));
    if fits
        && (reads_all_rows || cannot_fail_after_first_row(plan, node))
        && !is_part
        && !prefers_row_executor(plan, node)
        && !(limits.uses_indexes && needs_row_processing(plan, node))
        && benefits_from_offload(plan, node)
        && limits.cost_saved(plan, node) > 0.0
        && check_translatable(plan, node).is_ok()
    {
        chosen.push(node);
        return;
    }
    let (children, is_whole) = match &here.kind {
        // Do not offload inputs that are rescanned: DataFusion would have to start anew each time.
        NodeKind::NestedLoop(join) => (vec![join.outer], reads_all_rows),
        NodeKind::RecursiveUnion(union) => (vec![union.non_recursive_term], reads_all_rows),
        NodeKind::Limit(limit) => (vec![limit.child], false),
        // A hashed SetOp needs one input after the other, and DataFusion would interleave them.
        NodeKind::SetOp(operation) if operation.hashed => {
            (children(&plan.nodes[operation.child.index()].kind), true)
        }
        kind => (children(kind), reads_all_rows || is_blocking(kind)),
    };
    children.into_iter().for_each(|child| choose_subtrees(plan, child, is_whole, limits, chosen));
}

/// Whether the row executor is faster than DataFusion for a subtree. That is so if the subtree:
///
/// - prunes partitions at run time, which only the row executor does;
/// - aggregates documents or arrays, which DataFusion would have to decode an extra time; or
/// - has a top-N sort under a collator, for which DataFusion would build a sort key for each string, although one
///   comparison would do.
fn prefers_row_executor(plan: &Plan, node: NodeId) -> bool {
    let nests = |call: &AggCall| {
        let Expr::Aggregate(aggregate) = &call.expr else { return false };
        // Direct arguments, such as an array of percentiles, are not read from the rows.
        let mut aggregated = aggregate.arg_types.iter().skip(aggregate.direct_args).copied();
        lacks_vector_kernels(call.result_type) && aggregated.any(lacks_vector_kernels)
    };
    match &plan.nodes[node.index()].kind {
        NodeKind::Append { pruning: Some(_), .. } => true,
        NodeKind::Sort { keys, bound: Some(_), .. } if keys.iter().any(|key| key.collator.is_some()) => true,
        NodeKind::Aggregate(groups) if groups.calls.iter().any(nests) => true,
        kind => children(kind).into_iter().any(|child| prefers_row_executor(plan, child)),
    }
}

/// Whether a node consumes all of its input before returning its first row.
fn is_blocking(kind: &NodeKind) -> bool {
    match kind {
        NodeKind::Aggregate(groups) => matches!(groups.strategy, AggStrategy::Hashed | AggStrategy::Plain),
        kind => matches!(kind, NodeKind::Sort { .. } | NodeKind::Hash(_)),
    }
}

/// Whether a subtree aggregates, joins, filters or does a top-N sort. A plain scan gains nothing from going through
/// Arrow.
fn benefits_from_offload(plan: &Plan, node: NodeId) -> bool {
    let kind = &plan.nodes[node.index()].kind;
    matches!(
        kind,
        NodeKind::Aggregate(_)
            | NodeKind::HashJoin(_)
            | NodeKind::SetOp(_)
            | NodeKind::Window(_)
            | NodeKind::Unique { .. }
            | NodeKind::Sort { bound: Some(_), .. }
    ) || plan.nodes[node.index()].filter.is_some()
        || children(kind).into_iter().any(|child| benefits_from_offload(plan, child))
}

/// Estimates the memory that a subtree needs at once and cannot spill: the inner sides of nested loops, one partition
/// of each window, and aggregate states that grow.
fn unspillable_bytes(plan: &Plan, node: NodeId) -> f64 {
    /// The overhead per buffered row, in addition to its columns.
    const ROW_OVERHEAD_BYTES: f64 = 32.0;
    /// The assumed ratio of a window's largest partition to its mean partition size.
    const LARGEST_TO_MEAN_PARTITION_RATIO: f64 = 8.0;
    /// The assumed size of an aggregate state, per group and call.
    const AGGREGATE_STATE_BYTES: f64 = 240.0;
    let table = |inner: NodeId| {
        let estimate = plan.nodes[inner.index()].estimate;
        estimate.rows * (f64::from(estimate.width) + ROW_OVERHEAD_BYTES)
    };
    let kind = &plan.nodes[node.index()].kind;
    let own = match kind {
        NodeKind::NestedLoop(join) => table(join.inner),
        NodeKind::Window(window) => {
            let all = 2.0 * table(window.child) + plan.nodes[node.index()].estimate.rows * ROW_OVERHEAD_BYTES;
            all * (LARGEST_TO_MEAN_PARTITION_RATIO / window.estimated_partitions).min(1.0)
        }
        NodeKind::Aggregate(aggregation) if uses_transition_functions(plan, node, aggregation) => {
            let sorting = aggregation.calls.iter().filter(|call| !sort_keys(call).is_empty()).count();
            let growing = aggregation
                .calls
                .iter()
                .filter(|call| has_growing_state(call) || call.distinct_equalities.is_some());
            aggregation.estimated_groups.max(1.0) * growing.count() as f64 * AGGREGATE_STATE_BYTES
                + 2.0 * sorting as f64 * table(aggregation.child)
        }
        kind if is_supplied_by_row_executor(kind) => table(node),
        _ => 0.0,
    };
    own + children(kind).into_iter().map(|child| unspillable_bytes(plan, child)).sum::<f64>()
}

/// Checks whether a subtree can be translated, by a trial translation without open tables and with the values known at
/// plan time.
fn check_translatable(plan: &Arc<Plan>, node: NodeId) -> Result<(), TranslateError> {
    let env = PlainEnv::default();
    let eval_context = Arc::new(EvalContext::new(plan, &plan.initial_frame_values, env));
    let mut translator = Translator::new(&eval_context, None, None, 1);
    match translator.translate(node) {
        Ok(_) => Ok(()),
        // An invalid LIMIT is reported when it is evaluated at run time.
        Err(_) if translator.open_error.is_some() => Ok(()),
        Err(refusal) => Err(refusal),
    }
}
