//! The conditions under which look-ahead may compute input rows before they are needed.

use crate::context::SessionInterface;
use crate::exec::Exec;
use redoubt_analyze::properties::FunctionEffect;
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_plan::RelKind;
use redoubt_plan::aggregate::AggStrategy;
use redoubt_plan::join::JoinType;
use redoubt_plan::metadata::TriggerTiming;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::program::{CallSite, Program, Step};
use redoubt_plan::range::RangeKind;
use redoubt_plan::{NodeId, NodeKind, Plan, children};
use redoubt_txn::Isolation;
use redoubt_version::is_built_in;

/// Whether the input of a nested loop or a ModifyTable node may compute rows before that node needs them, in order to
/// prefetch pages.
pub(super) fn may_compute_input_ahead(x: &Exec<'_>, consumer: NodeId) -> PgResult<bool> {
    let plan = x.plan;
    let kind = &plan.nodes[consumer.index()].kind;
    let input = children(kind)[0];
    let is_writing = |kind: &NodeKind| matches!(kind, NodeKind::LockRows(_) | NodeKind::ModifyTable(_));
    // Only the root node is certain to be above the input.
    let writes_below =
        (0..).zip(&plan.nodes).any(|(at, node)| NodeId(at) != plan.root && is_writing(&node.kind));
    let is_foreign = plan
        .ranges
        .iter()
        .any(|range| matches!(range.kind, RangeKind::Relation { relkind: RelKind::ForeignTable, .. }));
    if writes_below || is_foreign || x.recheck_rows.is_some() {
        return Ok(false);
    }
    if let NodeKind::ModifyTable(node) = kind {
        let mut is_sole_caller = true;
        for program in per_row_programs(node).chain([&plan.nodes[consumer.index()].projection_program]) {
            is_sole_caller &= has_no_subquery(program) && !calls_value_generator(x, program)?;
        }
        // Commands other than INSERT recompute a row after a concurrent update.
        let allows_generators = is_sole_caller && node.operation == CommandType::Insert;
        return are_calls_order_independent(plan, x.ctx.storage.session_interface, allows_generators);
    }
    // Not all of a loop's rows may be fetched. The extra rows must be cheap, and must not leave a lock or a partly
    // filled CTE store behind.
    Ok(matches!(kind, NodeKind::NestedLoop(join) if !join.params.is_empty())
        && x.ctx.storage.txn.isolation() != Isolation::Serializable
        && plan.ctes.iter().all(Option::is_none)
        && (will_fetch_all_rows(x, consumer) || x.fetches_all_rows && discards_no_rows(plan, input))
        && is_evaluation_order_independent(x)?)
}

/// Whether the result is independent of when and how often the plan's expressions are evaluated.
pub(crate) fn is_evaluation_order_independent(x: &Exec<'_>) -> PgResult<bool> {
    are_calls_order_independent(x.plan, x.ctx.storage.session_interface, false)
}

/// Whether the plan modifies a single target, and none of its expressions can run SQL that would see the changes.
pub(crate) fn are_changes_invisible_to_expressions(x: &Exec<'_>) -> PgResult<bool> {
    let changes = x.plan.nodes.iter().filter(|node| matches!(node.kind, NodeKind::ModifyTable(_)));
    Ok(changes.count() == 1 && are_calls_order_independent(x.plan, x.ctx.storage.session_interface, true)?)
}

/// Whether a query whose result is inserted into a table is read-only, and has no expression that can see that table.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn cannot_see_inserted_rows(plan: &Plan, relations: &dyn SessionInterface) -> PgResult<bool> {
    Ok(plan.read_only && are_calls_order_independent(plan, relations, true)?)
}

fn are_calls_order_independent(
    plan: &Plan,
    relations: &dyn SessionInterface,
    allows_generators: bool,
) -> PgResult<bool> {
    // A trigger may change a setting, or read a sequence's last value.
    let has_triggers = plan.nodes.iter().any(|node| match &node.kind {
        NodeKind::ModifyTable(node) => target_tables(node).any(|table| {
            table
                .write_info
                .triggers
                .iter()
                .any(|trigger| trigger.timing() != TriggerTiming::After || trigger.tgqual.is_some())
        }),
        _ => false,
    });
    for site in plan.call_sites.iter().filter(|site| site.proc_oid != 0) {
        let Some(function) = relations.function_properties(site.proc_oid)? else {
            return Ok(false);
        };
        let is_free = match function.effect {
            FunctionEffect::RunsQueries => false,
            _ if function.is_immutable() => true,
            // `json_populate_record` and similar functions check the domain constraints of their result.
            _ if returns_user_defined_type(site) => false,
            FunctionEffect::Independent => true,
            FunctionEffect::GeneratesNextValue => !has_triggers && allows_generators,
            FunctionEffect::Unknown | FunctionEffect::ReadsSettings => {
                !has_triggers && !function.is_volatile()
            }
        };
        if !is_free {
            return Ok(false);
        }
    }
    Ok(!plan.may_check_domain_constraints)
}

fn returns_user_defined_type(site: &CallSite) -> bool {
    let columns = site.result_desc.iter().flat_map(|desc| desc.attrs.iter().map(|column| column.type_oid));
    columns.chain([site.result_type]).any(|type_oid| !is_built_in(type_oid))
}

/// Whether the plan is certain to fetch all rows of a node once it has fetched the first.
fn will_fetch_all_rows(x: &Exec<'_>, id: NodeId) -> bool {
    let Some((at, parent)) = (0..).zip(&x.plan.nodes).find(|(_, node)| children(&node.kind).contains(&id))
    else {
        return id == x.plan.root && x.fetches_all_rows;
    };
    match &parent.kind {
        NodeKind::Hash(_) | NodeKind::ModifyTable(_) => true,
        NodeKind::Sort { keys, .. } if !keys.iter().any(|key| key.presorted) => true,
        NodeKind::Aggregate(node) if matches!(node.strategy, AggStrategy::Plain | AggStrategy::Hashed) => {
            true
        }
        NodeKind::Limit(_) | NodeKind::MergeJoin(_) | NodeKind::Window(_) | NodeKind::Offload { .. } => false,
        NodeKind::NestedLoop(join) if join.inner == id => false,
        _ => will_fetch_all_rows(x, NodeId(at)),
    }
}

/// Whether no scan or join in a subtree discards rows, so that each of its rows takes little work to produce.
fn discards_no_rows(plan: &Plan, id: NodeId) -> bool {
    let node = &plan.nodes[id.index()];
    match &node.kind {
        NodeKind::Sort { keys, .. } if !keys.iter().any(|key| key.presorted) => true,
        _ if node.filter.is_some() => false,
        NodeKind::IndexScan(scan)
            if scan.conditions.iter().any(|own| own.column >= scan.conditions.len()) =>
        {
            false
        }
        // Any other join drops the rows that have no match.
        NodeKind::NestedLoop(join) => join.join_type == JoinType::Left && discards_no_rows(plan, join.outer),
        NodeKind::SeqScan(_)
        | NodeKind::IndexScan(_)
        | NodeKind::BitmapHeapScan(_)
        | NodeKind::TuplestoreScan(_)
        | NodeKind::ValuesScan(_)
        | NodeKind::FunctionScan(_) => true,
        NodeKind::Limit(_)
        | NodeKind::Result { .. }
        | NodeKind::SubqueryScan { .. }
        | NodeKind::Append { .. }
        | NodeKind::MergeAppend(_) => {
            children(&node.kind).into_iter().all(|child| discards_no_rows(plan, child))
        }
        _ => false,
    }
}

/// Whether a program has no subquery. Look-ahead cannot run a program with a subquery for a later row, because the
/// subquery's state belongs to the current row.
pub(crate) fn has_no_subquery(program: &Program) -> bool {
    !program.steps.iter().any(|step| matches!(step, Step::SubPlan { .. }))
}

fn calls_value_generator(x: &Exec<'_>, program: &Program) -> PgResult<bool> {
    for step in &program.steps {
        if let Step::Call { site, .. } = step
            && let function @ 1.. = x.plan.call_sites[site.0 as usize].proc_oid
            && x.ctx
                .storage
                .session_interface
                .function_properties(function)?
                .is_some_and(|it| it.effect == FunctionEffect::GeneratesNextValue)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the target table and its partitions or children.
fn target_tables(node: &ModifyTable) -> impl Iterator<Item = &ModifyTable> {
    let leaves = node.routing.iter().flat_map(|routing| &routing.leaves).map(|leaf| &leaf.node);
    leaves
        .chain(node.target_tree.iter().flat_map(|tree| &tree.tables).map(|table| &table.modify_node))
        .chain([node])
}

/// Returns those of a ModifyTable node's per-row programs that may be volatile.
fn per_row_programs(node: &ModifyTable) -> impl Iterator<Item = &Program> {
    target_tables(node).flat_map(|table| {
        let update = table.on_conflict.iter().flat_map(|conflict| &conflict.update);
        let conditions =
            (table.check_constraints.iter().chain(&table.view_check_options).map(|(_, check)| check))
                .chain(table.policy_checks.iter().map(|check| &check.condition))
                .chain(table.merge_clauses.iter().flat_map(|when| &when.condition));
        (conditions.map(|condition| &condition.program))
            .chain(table.merge_clauses.iter().map(|when| &when.assignment_program))
            .chain(update.flat_map(|update| {
                update.condition.iter().map(|filter| &filter.program).chain([&update.assignment_program])
            }))
    })
}
