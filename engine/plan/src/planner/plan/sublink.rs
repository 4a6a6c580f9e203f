//! Plans subqueries in expressions.
//!
//! A subquery is planned when the enclosing expression is compiled, after all rewrites of that expression, so that its
//! outer columns are the ones that the calling node provides.

use crate::builder::Builder;
use crate::metadata::operator_call;
use crate::node::{NodeId, NodeKind};
use crate::planner::path;
use crate::planner::relset::RelSet;
use crate::program::CompiledValue;
use crate::slot::{Slot, SlotSet};
use crate::subplan::{HashedKey, SubPlan, SubPlanId, SubPlanKind};
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};

impl Builder<'_> {
    /// Returns the plan of a subquery in an expression, and creates it on first use. An expression may be compiled
    /// several times: as an index condition and as its recheck, or for each partition. All copies get the same plan,
    /// and so see the same value.
    pub(crate) fn plan_sublink(&mut self, link: &SubLink) -> PgResult<SubPlanId> {
        let key = self.map_child_columns_to_parent(link);
        let mut planned = self.planned_sublinks.get(&link.identity).into_iter().flatten();
        let id = match planned.find(|(known, _)| *known == key) {
            Some((_, id)) => *id,
            None => {
                let id = self.plan_sublink_uncached(link)?;
                self.planned_sublinks.entry(link.identity).or_default().push((key, id));
                id
            }
        };
        self.compiled_subplans.last_mut().expect("there is always a level").push(id);
        Ok(id)
    }

    /// Returns a copy of the subquery in which references to columns of partitions and child tables refer to the parent
    /// table's columns instead. Parent and child share the same value slots in the plan.
    fn map_child_columns_to_parent(&self, link: &SubLink) -> SubLink {
        let mut link = link.clone();
        let mut rename = |node: &mut Expr, _: usize| {
            if let Expr::Var(var) = node
                && let Some(columns) = self.child_columns.get(&var.rt)
                && let Some(attno) = columns.parent_attno(var.attno)
            {
                (var.rt, var.attno) = (columns.parent_rt_index, attno);
            }
            true
        };
        for test in &mut link.tests {
            test.call
                .args
                .iter_mut()
                .chain([&mut test.left])
                .for_each(|arg| visit::rewrite(arg, 0, &mut rename));
        }
        visit::rewrite_query(&mut link.query, 0, &mut rename);
        link
    }

    fn plan_sublink_uncached(&mut self, link: &SubLink) -> PgResult<SubPlanId> {
        // Pull-up moves the range-table entries of this copy of the query. Restore them afterwards, because another
        // copy starts from the original positions.
        let places = self.ranges_with_local_indexes(&link.query);
        self.compiled_subplans.push(Vec::new());
        let rows = std::mem::take(&mut self.expression_eval_row_count);
        let planned = self.plan_sublink_level(link);
        self.expression_eval_row_count = rows;
        self.compiled_subplans.pop();
        self.restore_range_positions(&places);
        planned
    }

    /// Returns each range-table entry of a query and its nested queries, with its index in its own level's range table.
    pub(crate) fn ranges_with_local_indexes(&self, query: &Query) -> Vec<(usize, usize)> {
        let mut inside = RelSet::new();
        collect_query_ranges(query, &mut inside);
        inside.iter().map(|range| (range, self.local_range_indexes[range])).collect()
    }

    pub(crate) fn restore_range_positions(&mut self, places: &[(usize, usize)]) {
        places.iter().for_each(|&(range, place)| self.local_range_indexes[range] = place);
    }

    fn plan_sublink_level(&mut self, link: &SubLink) -> PgResult<SubPlanId> {
        let mut query = link.query.clone();
        let fraction = match link.kind {
            SubLinkKind::Exists => {
                simplify_exists(&mut query);
                1.0
            }
            SubLinkKind::Any | SubLinkKind::All => 0.5,
            SubLinkKind::Expr | SubLinkKind::Array | SubLinkKind::RowCompare => 0.0,
        };
        let outer_columns = outer_columns(&link.query);
        let correlated = !outer_columns.is_empty();
        let planned = self.plan_level(query, fraction)?;
        let hashed = link.kind == SubLinkKind::Any && !correlated && self.are_tests_hashable(&link.tests)?;
        let best = if hashed {
            path::cheapest_total(&planned.paths)
        } else {
            path::cheapest_fractional(&planned.paths, fraction)
        };
        let path = best.cloned().ok_or_else(|| PgError::internal("failed to find a path for a subquery"))?;
        let root = self.create_plan(&planned.level, &path)?;
        if link.kind == SubLinkKind::Exists {
            self.limit_remote_scan_to_one_row(root);
        }
        let columns = self.output_slots(root, &planned)?;
        let kind = self.build_subplan_kind(link, root, &columns, hashed)?;
        let is_read_again = matches!(kind, SubPlanKind::Quantified { .. } | SubPlanKind::RowCompare { .. });
        let is_volatile = properties::is_volatile_query(&link.query);
        if is_volatile && correlated {
            self.add_outer_sort_key_dependencies(root, &link.query)?;
        }
        let root = if is_read_again && !correlated { self.materialize_node(root, is_volatile) } else { root };
        let assigned_column_count = match link.query.target_list.first().map(|entry| &entry.expr) {
            Some(Expr::Row { fields, .. }) if link.assignment.is_some() => fields.len(),
            _ => 0,
        };
        let simple = matches!(link.kind, SubLinkKind::Exists | SubLinkKind::Expr | SubLinkKind::Array);
        let is_repeatable = correlated
            && link.kind == SubLinkKind::Expr
            && link.query.target_list.iter().any(|entry| crate::planner::inspect::has_aggregate(&entry.expr))
            && !is_volatile;
        self.subplans.push(SubPlan {
            evaluation_id: link.identity,
            root,
            kind,
            external_slots: SlotSet::new(),
            is_init_plan: simple && !correlated,
            caches_result: false,
            caches_to_reset: Default::default(),
            is_result_cacheable: is_repeatable,
            assigned_column_count,
            outer_columns,
            columns,
            tests: link.tests.iter().map(|test| Expr::Call(Box::new(test.call.clone()))).collect(),
        });
        Ok(SubPlanId(self.subplans.len() as u32 - 1))
    }

    /// Makes a subplan depend on the outer columns among its sort keys. The Sort node omits such keys, because they are
    /// constant within one run. A subquery with `ORDER BY random(), outer.id` must still run again for each outer row.
    fn add_outer_sort_key_dependencies(&mut self, root: NodeId, query: &Query) -> PgResult<()> {
        let (outside, mut read) = (outer_rt_indexes(query), Vec::new());
        visit::for_each_query(&mut query.clone(), 0, &mut |query, _| {
            for key in query.sort.iter().chain(&query.group_by) {
                crate::planner::inspect::for_each_var(&query.target_list[key.target].expr, &mut |var| {
                    if outside.contains(var.rt) {
                        read.push((Expr::Var(*var), self.new_slot()));
                    }
                });
            }
        });
        self.add_projection(root, &read)
    }

    /// Returns a node that computes the child's rows only once, adding a Material node if necessary.
    pub(crate) fn materialize_node(&mut self, child: NodeId, is_volatile: bool) -> NodeId {
        let node = self.node_mut(child);
        let estimate = node.estimate;
        let has_them = matches!(
            node.kind,
            NodeKind::Sort { .. }
                | NodeKind::FunctionScan(_)
                | NodeKind::TuplestoreScan(_)
                | NodeKind::CteScan(_)
        );
        // A node that already stores its rows would still compute a volatile projection again.
        if !is_volatile && (has_them || !self.ctx.settings.enable_material) {
            return child;
        }
        let material = self.add_node(NodeKind::Material(child));
        self.node_mut(material).estimate = estimate;
        material
    }

    fn build_subplan_kind(
        &mut self,
        link: &SubLink,
        root: NodeId,
        columns: &[Slot],
        hashed: bool,
    ) -> PgResult<SubPlanKind> {
        Ok(match link.kind {
            SubLinkKind::Exists => SubPlanKind::Exists,
            SubLinkKind::Expr => SubPlanKind::Scalar,
            SubLinkKind::Array => {
                let info = self.ctx.env.type_info(link.ty.type_oid)?;
                let element_type = info.map_or(0, |info| info.elem);
                let column = link.query.target_list.iter().find(|entry| !entry.junk);
                let multidim = column.is_some_and(|entry| entry.expr.ty().type_oid == link.ty.type_oid);
                SubPlanKind::Array { element_type, multidim }
            }
            SubLinkKind::Any | SubLinkKind::All | SubLinkKind::RowCompare => {
                self.comparison_subplan_kind(link, root, columns, hashed)?
            }
        })
    }

    fn comparison_subplan_kind(
        &mut self,
        link: &SubLink,
        root: NodeId,
        columns: &[Slot],
        hashed: bool,
    ) -> PgResult<SubPlanKind> {
        // The left sides are computed once per evaluation; the comparisons read their slots.
        let lefts: Vec<Expr> = link.tests.iter().map(|test| test.left.clone()).collect();
        let range = self.add_computed_range(lefts.clone());
        let left_slots: Vec<Slot> =
            (0..lefts.len()).map(|index| self.column_slot(range, index as i16 + 1)).collect();
        let left_program = self.compile_all_into(lefts.iter().zip(left_slots.iter().copied()))?;
        let mut conditions = Vec::with_capacity(link.tests.len());
        for (index, test) in link.tests.iter().enumerate() {
            let mut call = test.call.clone();
            call.args[0] = self.computed_var(range, index);
            conditions.push(call);
        }
        if hashed {
            let keys = self.hashed_keys(&conditions, root, &left_slots, columns)?;
            let test = self.compile_hash_key_test(conditions, &keys)?;
            return Ok(SubPlanKind::HashedAny { left_program, keys, test, unknown_is_false: false });
        }
        let test = self.compile_row_test(&conditions, columns)?;
        Ok(match link.kind {
            SubLinkKind::RowCompare => SubPlanKind::RowCompare { left_program, left_slots, test },
            kind => {
                SubPlanKind::Quantified { is_any: kind == SubLinkKind::Any, left_program, left_slots, test }
            }
        })
    }

    /// Compiles the comparison of the left operands of ANY, ALL or a row comparison with one row of the subquery.
    fn compile_row_test(&mut self, conditions: &[Call], columns: &[Slot]) -> PgResult<CompiledValue> {
        let mut calls = Vec::with_capacity(conditions.len());
        for (call, &column) in conditions.iter().zip(columns) {
            let mut expr = Expr::Call(Box::new(call.clone()));
            crate::planner::inspect::replace_case_test(&mut expr, &mut |ty| {
                let range = self.add_computed_range(vec![Expr::CaseTest(ty)]);
                self.column_slots.insert((range, 1), column);
                self.computed_var(range, 0)
            });
            calls.push(expr);
        }
        let test = match operator_symbol(&conditions[0]) {
            _ if calls.len() == 1 => calls.remove(0),
            "<>" => Expr::Or(calls),
            "<" => self.build_row_comparison(calls, RowCompareOp::Less)?,
            "<=" => self.build_row_comparison(calls, RowCompareOp::LessEqual)?,
            ">" => self.build_row_comparison(calls, RowCompareOp::Greater)?,
            ">=" => self.build_row_comparison(calls, RowCompareOp::GreaterEqual)?,
            _ => Expr::And(calls),
        };
        self.compile(&test)
    }

    /// Builds a row comparison, in which the first unequal pair of fields decides. Equality comes from each operator's
    /// family.
    fn build_row_comparison(&self, fields: Vec<Expr>, op: RowCompareOp) -> PgResult<Expr> {
        const EQUAL_STRATEGY: u8 = 3;
        let catalog = self.ctx.catalog;
        let (mut calls, mut equalities) = (Vec::new(), Vec::new());
        for field in fields {
            let Expr::Call(call) = field else { unreachable!("fields are compared by calls") };
            let CallForm::Operator { oid, .. } = call.form else { unreachable!("and these are operators") };
            let equal = match catalog.btree_members(oid)?.first() {
                Some(of) => catalog.btree_operator(of.family, EQUAL_STRATEGY, of.left_type, of.right_type)?,
                None => 0,
            };
            let (left, right) = (call.args[0].clone(), call.args[1].clone());
            let Some(Expr::Call(equality)) =
                operator_call(catalog, equal, left, right, call.input_collation)?
            else {
                return Err(redoubt_analyze::row_comparison_error(operator_symbol(&call)));
            };
            equalities.push(*equality);
            calls.push(*call);
        }
        Ok(Expr::RowCompare { calls, equalities, op })
    }

    /// Compiles the comparison of the left operands with the keys of one hash table row. The keys are the subquery's
    /// columns after the operators' casts.
    fn compile_hash_key_test(
        &mut self,
        conditions: Vec<Call>,
        keys: &[HashedKey],
    ) -> PgResult<CompiledValue> {
        let mut calls = Vec::with_capacity(conditions.len());
        for (mut call, key) in conditions.into_iter().zip(keys) {
            let range = self.add_computed_range(vec![Expr::CaseTest(call.args[1].ty())]);
            self.column_slots.insert((range, 1), key.right);
            call.args[1] = self.computed_var(range, 0);
            calls.push(Expr::Call(Box::new(call)));
        }
        let test = if calls.len() == 1 { calls.remove(0) } else { Expr::And(calls) };
        self.compile(&test)
    }

    fn hashed_keys(
        &mut self,
        conditions: &[Call],
        root: NodeId,
        lefts: &[Slot],
        columns: &[Slot],
    ) -> PgResult<Vec<HashedKey>> {
        let mut keys = Vec::with_capacity(conditions.len());
        for ((call, &left), &column) in conditions.iter().zip(lefts).zip(columns) {
            let CallForm::Operator { oid, .. } = call.form else {
                return Err(PgError::internal("a subquery comparison is an operator"));
            };
            let right = self.compile_with_case_test(&call.args[1], column)?;
            self.node_mut(root).projection_program.append(right.program);
            let (left_type, right_type) = (call.args[0].ty().type_oid, call.args[1].ty().type_oid);
            let equality = self.key_equality(oid, left_type, right_type, call.input_collation)?;
            keys.push(HashedKey { left, right: right.slot, equality });
        }
        Ok(keys)
    }

    /// Whether a hash table can evaluate the comparisons, which requires hashable and strict operators.
    pub(crate) fn are_tests_hashable(&self, tests: &[SubLinkTest]) -> PgResult<bool> {
        for test in tests {
            let CallForm::Operator { oid, .. } = test.call.form else { return Ok(false) };
            let hashable = self.resolve_equality(&test.call, oid)?.is_some_and(|equality| equality.hashable);
            if !hashable || !test.call.strict {
                return Ok(false);
            }
        }
        Ok(!tests.is_empty())
    }
}

/// Simplifies an EXISTS subquery by removing its targets and order, since only the existence of a row matters
/// (`simplify_EXISTS_query`).
pub(crate) fn simplify_exists(query: &mut Query) {
    let plain = query.command == CommandType::Select
        && query.set_operation.is_none()
        && !query.has_aggs
        && query.grouping_sets.is_none()
        && query.windows.is_empty()
        && !query.has_target_srfs
        && query.having.is_none()
        && query.limit_offset.is_none()
        && query.row_marks.is_empty();
    if !plain {
        return;
    }
    if !query.limit_count.as_ref().is_none_or(is_nonzero_limit) {
        return;
    }
    query.limit_count = None;
    query.target_list.clear();
    query.group_by.clear();
    query.distinct = None;
    query.sort.clear();
}

/// Whether a LIMIT expression is known not to be zero. The expression may still contain a cast, because it has not been
/// folded yet.
fn is_nonzero_limit(limit: &Expr) -> bool {
    const INT4_TO_INT8_FUNCTION: Oid = 481;
    match limit {
        Expr::Const { value, .. } => matches!(value, Datum::Null | Datum::Int4(1..) | Datum::Int8(1..)),
        Expr::Call(cast) if cast.proc_oid == INT4_TO_INT8_FUNCTION => is_nonzero_limit(&cast.args[0]),
        _ => false,
    }
}

/// Range-table entries outside of the query that it refers to.
pub(crate) fn outer_rt_indexes(query: &Query) -> RelSet {
    let mut inside = RelSet::new();
    collect_query_ranges(query, &mut inside);
    let mut outside = RelSet::new();
    visit::visit_query(query, 0, &mut |expr, _| {
        if let Expr::Var(var) = expr
            && !inside.contains(var.rt)
        {
            outside.insert(var.rt);
        }
        true
    });
    outside
}

/// The columns from outside that the query refers to, each once.
pub(crate) fn outer_columns(query: &Query) -> Vec<Expr> {
    let outside = outer_rt_indexes(query);
    let mut known: Vec<(usize, i16)> = Vec::new();
    let mut columns = Vec::new();
    visit::visit_query(query, 0, &mut |expr, _| {
        if let Expr::Var(var) = expr {
            let column = (var.rt, var.attno);
            if outside.contains(var.rt) && !known.contains(&column) {
                known.push(column);
                columns.push(expr.clone());
            }
        }
        true
    });
    columns
}

/// Collects the range-table entries of a query and of the queries nested in it.
fn collect_query_ranges(query: &Query, into: &mut RelSet) {
    fn collect_from_item_ranges(item: &FromItem, into: &mut RelSet) {
        match item {
            FromItem::Rte(range) => into.insert(*range),
            FromItem::Join { left, right, rt, .. } => {
                into.insert(*rt);
                collect_from_item_ranges(left, into);
                collect_from_item_ranges(right, into);
            }
        }
    }
    fn collect_set_operation_leaves(tree: &SetOperation, into: &mut RelSet) {
        match tree {
            SetOperation::Leaf(range) => into.insert(*range),
            SetOperation::Node { left, right, .. } => {
                collect_set_operation_leaves(left, into);
                collect_set_operation_leaves(right, into);
            }
        }
    }
    query.jointree.items.iter().for_each(|item| collect_from_item_ranges(item, into));
    query.result_relation.iter().for_each(|range| into.insert(*range));
    if let Some(tree) = &query.set_operation {
        collect_set_operation_leaves(tree, into);
    }
    for entry in &query.rtable {
        if let RteKind::Subquery(inner) = &entry.kind {
            collect_query_ranges(inner, into);
        }
    }
    visit::visit_query(query, 0, &mut |expr, depth| {
        if let Expr::SubLink(link) = expr
            && depth == 0
        {
            collect_query_ranges(&link.query, into);
        }
        depth == 0
    });
}

pub(crate) fn operator_symbol(call: &Call) -> &str {
    match &call.form {
        CallForm::Operator { symbol, .. } => symbol,
        _ => "",
    }
}
