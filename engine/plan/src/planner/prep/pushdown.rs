//! Pushes conditions on a subquery's columns into the subquery, where they can use indexes and keep rows out of joins,
//! groups and sorts. A condition is pushed only if removing rows early cannot change the remaining rows.
//!
//! The condition must not be volatile. Apart from that, a WHERE condition follows PostgreSQL's rules. A join condition
//! has further requirements (`join_pushdown.rs`).

use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::planner::conditions::clause::split_conjuncts;
use crate::planner::inspect;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, builtin_type, collation};
use redoubt_version::Behavior;

/// How far a condition was pushed into a subquery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushdownResult {
    NotPushed,
    /// Only some branches of a UNION ALL test the condition.
    PushedToSomeBranches,
    FullyPushed,
}

/// The origin of a condition that is pushed down.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConditionSource {
    /// A condition on the subquery alone.
    Restriction,
    /// A join condition between the subquery and other relations.
    Join,
}

/// Copies a condition over `range` into `query`, the subquery at that range-table entry.
pub(crate) fn push_down(
    builder: &Builder<'_>,
    query: &mut Query,
    range: usize,
    condition: &Expr,
    source: ConditionSource,
) -> PgResult<PushdownResult> {
    let mut columns = Vec::new();
    inspect::for_each_var(condition, &mut |var| columns.extend((var.rt == range).then_some(var.attno)));
    // DataFusion cannot run a subquery in every position that it could end up in, and has no index to benefit from the
    // pushdown.
    let has_subquery = || visit::any_node(condition, &mut |node, _| matches!(node, Expr::SubLink(_)));
    let moves = builder.is_enabled(Rewrite::SubqueryPushdown)
        && is_safe_to_evaluate_twice(condition)
        && !(builder.ctx.settings.decorrelates_aggregates && has_subquery())
        && !super::pullup::has_outer_aggregate(condition);
    if moves {
        push_into_query(builder, query, range, &columns, condition, source)
    } else {
        Ok(PushdownResult::NotPushed)
    }
}

fn push_into_query(
    builder: &Builder<'_>,
    query: &mut Query,
    range: usize,
    columns: &[i16],
    condition: &Expr,
    source: ConditionSource,
) -> PgResult<PushdownResult> {
    redoubt_functions::interrupts::check_periodically()?;
    if !would_grow_too_large(query, range, condition)
        && accepts_pushdown(query, columns)
        && !(merges_equal_rows(query) && may_distinguish_equal_keys(builder, condition)?)
        && (source == ConditionSource::Restriction
            || builder.may_push_condition_into_subquery(query, range, condition)?)
    {
        push_condition_into_query(query, range, condition);
        return Ok(PushdownResult::FullyPushed);
    }
    let mut pushed = PushdownResult::NotPushed;
    if is_plain_union_all(query) {
        let types = column_types(query, columns);
        for entry in &mut query.rtable {
            if let RteKind::Subquery(branch) = &mut entry.kind
                && column_types(branch, columns) == types
                && push_into_query(builder, branch, range, columns, condition, source)?
                    != PushdownResult::NotPushed
            {
                pushed = PushdownResult::PushedToSomeBranches;
            }
        }
    }
    Ok(pushed)
}

/// Whether the condition would become too large in the query, or in a leaf of its set operation.
fn would_grow_too_large(query: &Query, range: usize, condition: &Expr) -> bool {
    if query.set_operation.is_none() {
        return super::copies::substitution_would_be_too_large(condition, range, &query.target_list);
    }
    query.rtable.iter().any(
        |entry| matches!(&entry.kind, RteKind::Subquery(leaf) if would_grow_too_large(leaf, range, condition)),
    )
}

/// Whether the query is a UNION ALL that returns all rows of its branches.
pub(crate) fn is_plain_union_all(query: &Query) -> bool {
    query.set_operation.as_ref().is_some_and(crate::planner::path::cte::is_union_all)
        && query.limit_count.is_none()
        && query.limit_offset.is_none()
}

fn column_types(query: &Query, columns: &[i16]) -> Vec<Option<Oid>> {
    let type_of =
        |attno: &i16| target_index(query, *attno).map(|at| query.target_list[at].expr.ty().type_oid);
    columns.iter().map(type_of).collect()
}

/// Whether a query merges equal rows into one by other means than GROUP BY, such as DISTINCT. GROUP BY is handled by
/// [`move_having_to_where`].
fn merges_equal_rows(query: &Query) -> bool {
    let in_leaves = || {
        query
            .rtable
            .iter()
            .any(|entry| matches!(&entry.kind, RteKind::Subquery(leaf) if merges_equal_rows(leaf)))
    };
    query.distinct.is_some()
        || !query.windows.is_empty()
        || query
            .set_operation
            .as_ref()
            .is_some_and(|operation| !crate::planner::path::cte::is_union_all(operation) || in_leaves())
}

/// Moves the HAVING conditions that refer only to grouping keys to WHERE.
pub(crate) fn move_having_to_where(builder: &Builder<'_>, query: &mut Query) -> PgResult<()> {
    if query.group_by.is_empty() || query.grouping_sets.is_some() {
        return Ok(());
    }
    let Some(having) = query.having.take() else { return Ok(()) };
    let mut conditions = Vec::new();
    split_conjuncts(having, &mut conditions);
    for condition in conditions {
        let of_groups = visit::any_node(&condition, &mut |node, depth| match node {
            Expr::Aggregate(call) => depth == 0 || call.levels_up >= depth,
            other => matches!(other, Expr::Grouping { .. }),
        });
        let stays = of_groups
            || !is_safe_to_evaluate_twice(&condition)
            || may_distinguish_equal_keys(builder, &condition)?;
        add_conjunct(if stays { &mut query.having } else { &mut query.jointree.quals }, condition);
    }
    Ok(())
}

/// Whether a condition may give different results for two values of a column that the grouping considers equal.
fn may_distinguish_equal_keys(builder: &Builder<'_>, condition: &Expr) -> PgResult<bool> {
    let mut failure = None;
    let found = visit::any_node(condition, &mut |node, _| {
        collation::may_be_nondeterministic(node.ty().collation)
            || visit::calls_made_by_node(node).any(|call| {
                uses_non_default_equality(builder, node, call).unwrap_or_else(|error| {
                    failure = Some(error);
                    true
                })
            })
    });
    failure.map_or(Ok(found), Err)
}

/// Whether a node's call compares by a B-tree operator family that is not the default of its operands, as `*=` does.
fn uses_non_default_equality(builder: &Builder<'_>, node: &Expr, call: &Call) -> PgResult<bool> {
    let CallForm::Operator { oid, .. } = call.form else { return Ok(false) };
    let catalog = builder.ctx.catalog;
    let mut families = catalog.btree_families_of_operator(oid)?;
    if families.is_empty()
        && let Some(facts) = catalog.operator(oid)?.filter(|facts| facts.negator != 0)
    {
        families = catalog.btree_families_of_operator(facts.negator)?;
    }
    if families.is_empty() {
        return Ok(false);
    }
    // Pattern operator families have the same equality as the built-in string types.
    let is_pattern = families.iter().copied().all(collation::is_pattern_ops_family);
    for (at, operand) in call.args.iter().enumerate() {
        if !visit::any_node(operand, &mut |part, _| matches!(part, Expr::Var(_))) {
            continue;
        }
        let mut type_oid = type_before_relabel(builder, operand)?;
        if at == 1
            && matches!(node, Expr::ScalarArrayOp { .. })
            && let Some(array) = builder.ctx.env.type_info(type_oid)?
        {
            type_oid = builder.base_type(array.elem)?;
        }
        let family = catalog.default_btree_family(type_oid)?;
        if !(families.contains(&family) || is_pattern && builtin_type(type_oid).is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the base type of an operand before it was relabelled. PostgreSQL relabels `citext` as `text`, whereas here
/// that cast is a function call.
fn type_before_relabel(builder: &Builder<'_>, operand: &Expr) -> PgResult<Oid> {
    match operand {
        Expr::Relabel { arg, .. } | Expr::Collate { arg, .. } => return type_before_relabel(builder, arg),
        Expr::Call(call) if Behavior::CastKeysKeepGroups.is_enabled() => {
            if let (CallForm::ExplicitCast | CallForm::ImplicitCast, [arg]) = (&call.form, &call.args[..]) {
                let source = type_before_relabel(builder, arg)?;
                if builtin_type(source).is_none() {
                    return Ok(source);
                }
            }
        }
        _ => {}
    }
    builder.base_type(operand.ty().type_oid)
}

/// Whether an expression can be evaluated twice: the second evaluation gives the same value and costs little.
fn is_safe_to_evaluate_twice(expr: &Expr) -> bool {
    !properties::is_volatile(expr)
        && !inspect::returns_set(expr)
        && !visit::any_node(expr, &mut |node, depth| {
            depth == 0
                && matches!(node, Expr::SubLink(link) if !inspect::is_uncorrelated_scalar_or_array_sublink(link))
        })
}

/// Returns the index of an output column in the target list, or `None` for the whole row.
pub(crate) fn target_index(query: &Query, attno: i16) -> Option<usize> {
    let mut shown = (0..query.target_list.len()).filter(|at| !query.target_list[*at].junk);
    shown.nth(usize::try_from(attno - 1).ok()?)
}

/// Whether the query can test a condition over these output columns itself.
fn accepts_pushdown(query: &Query, columns: &[i16]) -> bool {
    if query.limit_count.is_some() || query.limit_offset.is_some() || query.grouping_sets.is_some() {
        return false;
    }
    let Some(operation) = &query.set_operation else {
        return columns.iter().all(|attno| {
            target_index(query, *attno).is_some_and(|at| accepts_condition_on_target(query, at))
        });
    };
    !has_except(operation)
        && query.rtable.iter().all(|entry| match &entry.kind {
            RteKind::Subquery(leaf) => {
                accepts_pushdown(leaf, columns) && column_types(leaf, columns) == column_types(query, columns)
            }
            _ => true,
        })
}

/// Whether a condition on this target can be pushed down. Windows and DISTINCT ON depend on neighbouring rows, so only
/// whole partitions may be removed.
fn accepts_condition_on_target(query: &Query, target: usize) -> bool {
    let is_in = |keys: &[SortGroup]| keys.iter().any(|key| key.target == target);
    is_safe_to_evaluate_twice(&query.target_list[target].expr)
        && query.windows.iter().all(|window| is_in(&window.partition_by))
        && !matches!(&query.distinct, Some(Distinct::On(keys)) if !is_in(keys))
}

/// Whether a set operation contains EXCEPT. That prevents pushdown, because a condition may distinguish values that
/// EXCEPT considers equal, such as 1.0 and 1.00.
fn has_except(operation: &SetOperation) -> bool {
    match operation {
        SetOperation::Leaf(_) => false,
        SetOperation::Node { op, left, right, .. } => {
            *op == SetOp::Except || has_except(left) || has_except(right)
        }
    }
}

fn push_condition_into_query(query: &mut Query, range: usize, condition: &Expr) {
    if query.set_operation.is_some() {
        for entry in &mut query.rtable {
            if let RteKind::Subquery(leaf) = &mut entry.kind {
                push_condition_into_query(leaf, range, condition);
            }
        }
        return;
    }
    let condition = substitute_targets(condition, range, query);
    add_conjunct(if query.has_aggs { &mut query.having } else { &mut query.jointree.quals }, condition);
}

/// Rewrites a condition over `range` in terms of the query's target expressions.
pub(super) fn substitute_targets(condition: &Expr, range: usize, query: &Query) -> Expr {
    let mut condition = condition.clone();
    inspect::replace_vars(&mut condition, &mut |var| {
        let target = target_index(query, var.attno).filter(|_| var.rt == range)?;
        Some(query.target_list[target].expr.clone())
    });
    condition
}

fn add_conjunct(conditions: &mut Option<Expr>, condition: Expr) {
    *conditions = Some(match conditions.take() {
        Some(known) => Expr::And(vec![known, condition]),
        None => condition,
    });
}

#[cfg(test)]
mod tests;
