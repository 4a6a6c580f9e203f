//! Decides when a join condition may be tested inside a subquery.
//!
//! As written, the condition sees only the rows that the subquery returns. Inside, it also sees rows that are later
//! filtered out or superseded. It must therefore be unable to raise an error. It must also give the same result for all
//! values that the subquery groups as equal.

use super::pullup::{from_list_rt_indexes, is_plain_select};
use super::pushdown::{ConditionSource, PushdownResult, is_plain_union_all, push_down, substitute_targets};
use crate::builder::Builder;
use crate::metadata::IndexColumn;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::path::cte::is_union_all;
use crate::planner::path::index_paths::matches_column;
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::query::*;
use redoubt_analyze::{properties, visit};
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_version::is_built_in;

/// A condition that joins a subquery with other relations.
pub(crate) struct JoinCondition<'a> {
    pub expr: &'a Expr,
    /// Whether a hash or merge join could use the condition as a key.
    pub is_equality: bool,
}

/// Returns a copy of the subquery at `range` with some of these conditions pushed into it, or `None` if none can be
/// pushed.
pub(crate) fn with_join_conditions<'a>(
    builder: &Builder<'_>,
    written: &Query,
    range: usize,
    joins: impl IntoIterator<Item = JoinCondition<'a>>,
) -> PgResult<Option<Query>> {
    // The part of a condition that is computed from the outer row may also fail, for a row without a match. That is
    // acceptable for an equality, whose operand a hash join would compute for such a row too, and for the search value
    // in a plain subquery.
    let is_simple = is_plain_union_all(written)
        || is_plain_select(written) && written.distinct.is_none() && written.sort.is_empty();
    let (mut query, mut has_moved) = (written.clone(), false);
    for JoinCondition { expr, is_equality } in joins {
        if is_simple && uses_only_bare_columns(expr, &RelSet::single(range))
            || is_equality
            || builder.is_leakproof(expr)
        {
            has_moved |= push_down(builder, &mut query, range, expr, ConditionSource::Join)?
                != PushdownResult::NotPushed;
        }
    }
    Ok(has_moved.then_some(query))
}

impl Builder<'_> {
    /// Whether a join condition over `range` may be tested inside `query`, which is the subquery at `range`.
    pub(super) fn may_push_condition_into_subquery(
        &self,
        query: &Query,
        range: usize,
        condition: &Expr,
    ) -> PgResult<bool> {
        if let Some(operation) = &query.set_operation {
            let mut columns = Vec::new();
            if !is_union_all(operation) {
                inspect::for_each_var(condition, &mut |var| {
                    columns.extend((var.rt == range).then_some(*var))
                });
            }
            for column in columns {
                let family = self.ctx.catalog.default_btree_family(column.type_oid)?;
                if !self.is_constant_within_groups(condition, &Expr::Var(column), &[family]) {
                    return Ok(false);
                }
            }
            for entry in &query.rtable {
                if let RteKind::Subquery(leaf) = &entry.kind
                    && !self.may_push_condition_into_subquery(leaf, range, condition)?
                {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        // A call on a constant column is evaluated immediately, whether or not the query has rows.
        let from = from_list_rt_indexes(query);
        let is_constant = |node: &Expr| {
            matches!(node, Expr::Var(var) if var.rt == range)
                && !inspect::references_any_range(&substitute_targets(node, range, query), &from)
        };
        if visit::any_node(condition, &mut |node, _| is_constant(node))
            && visit::any_node(condition, &mut |node, _| properties::node_can_fail(node))
        {
            return Ok(false);
        }
        let condition = substitute_targets(condition, range, query);
        let distinct = query.distinct.iter().flat_map(|(Distinct::All(keys) | Distinct::On(keys))| keys);
        let partitions = query.windows.iter().flat_map(|window| &window.partition_by);
        for key in distinct.chain(partitions).chain(&query.group_by) {
            let families = self.ctx.catalog.btree_families_of_operator(key.eq_operator)?;
            if !self.is_constant_within_groups(&condition, &query.target_list[key.target].expr, &families) {
                return Ok(false);
            }
        }
        Ok(!self.can_fail_on_rows(&condition, &from)?)
    }

    /// Whether a condition has the same result for all key values that these operator families consider equal.
    fn is_constant_within_groups(&self, condition: &Expr, key: &Expr, families: &[Oid]) -> bool {
        let compares_alike = |call: &Call| {
            self.operator_btree_families(call)
                .is_ok_and(|own| own.iter().any(|family| families.contains(family)))
                && self.collations_have_same_equality(call.input_collation, key.ty().collation)
        };
        families.iter().copied().any(is_built_in)
            && properties::equal_values_are_identical(key.ty(), self.ctx.env)
            || properties::is_same_for_equal_keys(condition, key, &compares_alike)
    }

    fn operator_btree_families(&self, call: &Call) -> PgResult<Vec<Oid>> {
        match call.form {
            CallForm::Operator { oid, .. } => self.ctx.catalog.btree_families_of_operator(oid),
            _ => Ok(Vec::new()),
        }
    }

    /// Whether an expression may fail for some row of these relations. An indexed expression is safe, because it has
    /// been computed for all rows.
    pub(crate) fn can_fail_on_rows(&self, expr: &Expr, relations: &RelSet) -> PgResult<bool> {
        let mut found = Ok(false);
        visit::visit(expr, 0, &mut |node, _| {
            let is_suspect = |part: &Expr| {
                properties::node_can_fail(part) && inspect::references_any_range(part, relations)
            };
            if !matches!(found, Ok(false)) || !visit::any_node(node, &mut |part, _| is_suspect(part)) {
                return false;
            }
            found = match self.is_index_key_column(node, &|_| Ok(true)) {
                Ok(true) => return false,
                Ok(false) if is_suspect(node) => {
                    self.is_comparison_or_index_test(node).map(|is_search| !is_search)
                }
                other => other,
            };
            true
        });
        found
    }

    /// Whether an expression node is a comparison, or a test that an index on its operand supports. Such operators do
    /// not fail on any stored value.
    fn is_comparison_or_index_test(&self, node: &Expr) -> PgResult<bool> {
        let (Expr::Call(call) | Expr::ScalarArrayOp { call, .. }) = node else { return Ok(false) };
        if !call.properties.is_native || call.args.len() < 2 {
            return Ok(false);
        }
        let (catalog, mut is_search) = (self.ctx.catalog, !self.operator_btree_families(call)?.is_empty());
        for (side, operand) in call.args[..2].iter().enumerate() {
            let answers = |column: &IndexColumn| {
                let CallForm::Operator { oid, .. } = call.form else {
                    return Ok(!catalog.implied_conditions(call, side)?.is_empty());
                };
                let commutator = catalog.operator(oid)?.map_or(0, |facts| facts.commutator);
                Ok(catalog.operator_strategy([oid, commutator][side], column.family)?.is_some())
            };
            is_search = is_search || self.is_index_key_column(operand, &answers)?;
        }
        Ok(is_search)
    }

    /// Whether an expression over one table is a key column of a non-partial index for which `fits` returns true. For a
    /// partitioned table, each partition must have such an index.
    fn is_index_key_column(
        &self,
        expr: &Expr,
        fits: &dyn Fn(&IndexColumn) -> PgResult<bool>,
    ) -> PgResult<bool> {
        let mut ranges = RelSet::new();
        inspect::for_each_var(expr, &mut |var| {
            ranges.insert(var.rt);
        });
        let Some(range) = ranges.only_member() else { return Ok(false) };
        let RangeKind::Relation { relid, desc, .. } = &self.ranges[range].kind else { return Ok(false) };
        let mut expr = expr.clone();
        self.fold_key_expr(&mut expr)?;
        let has_index = |relid: Oid, expr: &Expr| {
            let indexes = self.indexes_with_folded_exprs(relid)?;
            let complete = indexes.iter().filter(|index| index.valid && index.predicate.is_none());
            for column in complete.flat_map(|index| &index.columns[..index.key_column_count]) {
                if matches_column(range, column, expr) && fits(column)? {
                    return Ok(true);
                }
            }
            PgResult::Ok(false)
        };
        let Some(tree) = self.ctx.catalog.inheritance_tree(*relid)? else { return has_index(*relid, &expr) };
        for table in tree.iter().filter(|table| table.relkind != RelKind::PartitionedTable) {
            let mut own = expr.clone();
            inspect::replace_vars(&mut own, &mut |var| {
                let column = desc.attrs.get(usize::try_from(var.attno - 1).ok()?)?;
                Some(Expr::Var(Var { attno: table.desc.position(&column.name)? as i16 + 1, ..*var }))
            });
            if !has_index(table.relid, &own)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether a condition tests the columns of the relations in `of` directly, without computing anything from them first.
fn uses_only_bare_columns(condition: &Expr, of: &RelSet) -> bool {
    let is_bare =
        |arg: &Expr| matches!(strip_relabel(arg), Expr::Var(_)) || !inspect::references_any_range(arg, of);
    match condition {
        Expr::And(parts) | Expr::Or(parts) => parts.iter().all(|part| uses_only_bare_columns(part, of)),
        Expr::Call(call) => call.args.iter().all(is_bare),
        Expr::ScalarArrayOp { call, .. } => call.args.iter().all(is_bare),
        Expr::IsNull { arg, .. } => is_bare(arg),
        other => is_bare(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::fixture::with_analyzed_query;

    fn is_pushed_down(select: &str, operator: &str, value: &str) -> bool {
        const TEST_ROWS_SQL: &str = "(VALUES (1), (2))";
        let sql = format!(
            "SELECT FROM ({select} i FROM {TEST_ROWS_SQL} t(i)) s, {TEST_ROWS_SQL} o(i) WHERE s.i {operator} {value}"
        );
        with_analyzed_query(&sql, |builder, query| {
            let (&FromItem::Rte(range), RteKind::Subquery(inner), Some(expr)) =
                (&query.jointree.items[0], &query.rtable[0].kind, &query.jointree.quals)
            else {
                unreachable!("the statement is written so")
            };
            Ok(with_join_conditions(
                builder,
                inner,
                range,
                [JoinCondition { expr, is_equality: operator == "=" }],
            )?
            .is_some())
        })
    }

    #[test]
    fn fallible_outer_value_is_pushed_only_if_a_join_would_compute_it() {
        assert!(is_pushed_down("SELECT", "<", "1 / o.i"));
        assert!(is_pushed_down("SELECT DISTINCT", "=", "1 / o.i"));
        assert!(is_pushed_down("SELECT DISTINCT", "<", "o.i"));
        assert!(!is_pushed_down("SELECT DISTINCT", "<", "1 / o.i"));
    }
}
