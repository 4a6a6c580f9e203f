//! Join nodes.

use crate::builder::Builder;
use crate::join::*;
use crate::node::{Estimate, NodeId, NodeKind, SortKey};
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::equivalence::key::{EQUAL_STRATEGY, LESS_STRATEGY, are_directly_comparable};
use crate::planner::estimate::cost::sort_cost;
use crate::planner::level::Level;
use crate::planner::path::{JoinPath, Path, PathKey, PathKind};
use crate::program::CallSiteId;
use crate::slot::SlotSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Expr, RteKind};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::collation;
use redoubt_functions::{Oid, ScalarFn};
use std::rc::Rc;

impl Builder<'_> {
    pub(super) fn create_join(&mut self, level: &Level, path: &Path) -> PgResult<NodeId> {
        match &path.kind {
            PathKind::NestLoop(join) => self.create_nested_loop(level, join),
            PathKind::Hash { join, hash_clauses } => self.create_hash_join(level, join, hash_clauses),
            PathKind::Merge { join, merge_clauses, order, sort_outer, sort_inner, materialize_inner } => self
                .create_merge_join(
                    level,
                    join,
                    merge_clauses,
                    order,
                    (*sort_outer, *sort_inner, *materialize_inner),
                ),
            other => Err(PgError::internal(format!("not a join: {other:?}"))),
        }
    }

    fn create_nested_loop(&mut self, level: &Level, join: &JoinPath) -> PgResult<NodeId> {
        let outer = self.create_plan(level, &join.outer)?;
        let loops = self.node_loop_count;
        if !matches!(join.inner.kind, PathKind::Material(_)) {
            self.node_loop_count *= join.outer.rows;
        }
        let mut inner = self.create_plan(level, &join.inner)?;
        self.node_loop_count = loops;
        // VALUES is evaluated at each scan, but every outer row must see the same rows.
        if let PathKind::Values { rt_index, .. } = join.inner.kind
            && join.inner.required_outer.is_empty()
            && let RteKind::Values(rows) = &level.rtable[self.local_range_indexes[rt_index]].kind
            && rows.iter().flatten().any(properties::is_volatile)
        {
            inner = self.materialize_node(inner, true);
        }
        let condition = self.compile_clause_filter(&join.clauses)?;
        let id = self.add_node(NodeKind::NestedLoop(NestedLoop {
            outer,
            inner,
            join_type: join.join_type,
            condition,
            stops_at_first_match: join.stops_at_first_match,
            params: SlotSet::new(),
        }));
        self.node_mut(id).filter = self.compile_clause_filter(&join.filter)?;
        Ok(id)
    }

    fn create_hash_join(&mut self, level: &Level, join: &JoinPath, keys: &[Rc<Clause>]) -> PgResult<NodeId> {
        let outer = self.create_plan(level, &join.outer)?;
        let inner = self.create_plan(level, &join.inner)?;
        let hash = self.add_node(NodeKind::Hash(inner));
        let estimate = self.nodes[inner.index()].estimate;
        self.nodes[hash.index()].estimate = Estimate { startup_cost: estimate.total_cost, ..estimate };
        let mut hash_keys = Vec::with_capacity(keys.len());
        for clause in keys {
            let (outer_expr, inner_expr) = outer_and_inner_operands(clause, join)?;
            let equality = clause.equality.as_ref().expect("hash keys are equalities");
            let left_is_outer = clause.left_is_outer(&join.outer.relids, &join.inner.relids) == Some(true);
            let declared = equality.outer_and_inner_types(left_is_outer);
            let outer_type = self.compared_type(declared[0], outer_expr.ty().type_oid)?;
            let inner_type = self.compared_type(declared[1], inner_expr.ty().type_oid)?;
            // The outer operand comes first here, so use the commutator if the clause was written the other way round.
            let operator = match left_is_outer || declared[0] == declared[1] {
                true => equality.operator,
                false => self.ctx.catalog.operator(equality.operator)?.map_or(0, |facts| facts.commutator),
            };
            hash_keys.push(HashKey {
                outer: self.compile(outer_expr)?,
                inner: self.compile(inner_expr)?,
                equality: self.key_equality(operator, outer_type, inner_type, clause.collation())?,
                outer_type,
                inner_type,
            });
        }
        let condition = self.compile_clause_filter(&join.clauses)?;
        let id = self.add_node(NodeKind::HashJoin(HashJoin {
            outer,
            inner: hash,
            join_type: join.join_type,
            keys: hash_keys,
            inner_key_input_slots: crate::SlotSet::new(),
            key_exprs: keys.iter().map(|clause| with_outer_operand_first(clause, join)).collect(),
            condition,
            stops_at_first_match: join.stops_at_first_match,
        }));
        self.node_mut(id).filter = self.compile_clause_filter(&join.filter)?;
        Ok(id)
    }

    fn create_merge_join(
        &mut self,
        level: &Level,
        join: &JoinPath,
        keys: &[Rc<Clause>],
        order: &[PathKey],
        (sort_outer, sort_inner, materialize): (bool, bool, bool),
    ) -> PgResult<NodeId> {
        let mut outer = self.create_plan(level, &join.outer)?;
        let mut inner_keys = Vec::with_capacity(keys.len());
        let mut outer_keys = Vec::with_capacity(keys.len());
        for (clause, key) in keys.iter().zip(order) {
            let (outer_expr, inner_expr) = outer_and_inner_operands(clause, join)?;
            let collation = if self.ctx.catalog.is_pattern_ops_family(key.family)? {
                collation::C_OID
            } else {
                clause.collation()
            };
            outer_keys.push(outer_expr.clone().with_collation(collation));
            inner_keys.push(inner_expr.clone().with_collation(collation));
        }
        if sort_outer {
            outer = self.create_sort_node(outer, &outer_keys, order)?;
        }
        let mut inner = self.create_plan(level, &join.inner)?;
        if sort_inner {
            inner = self.create_sort_node(inner, &inner_keys, order)?;
        }
        if materialize {
            let child = inner;
            inner = self.add_node(NodeKind::Material(child));
            self.nodes[inner.index()].estimate = self.nodes[child.index()].estimate;
        }
        let mut merge_keys = Vec::with_capacity(keys.len());
        for (((outer_expr, inner_expr), key), clause) in
            outer_keys.iter().zip(&inner_keys).zip(order).zip(keys)
        {
            merge_keys.push(MergeKey {
                operators: self.merge_operators(clause, join, key.family)?,
                outer: self.compile(&self.merge_join_key(outer_expr)?)?,
                inner: self.compile(&self.merge_join_key(inner_expr)?)?,
                outer_type: self.base_type(outer_expr.ty().type_oid)?,
                inner_type: self.base_type(inner_expr.ty().type_oid)?,
                descending: key.descending,
                nulls_first: key.nulls_first,
            });
        }
        let condition = self.compile_clause_filter(&join.clauses)?;
        let id = self.add_node(NodeKind::MergeJoin(MergeJoin {
            outer,
            inner,
            join_type: join.join_type,
            keys: merge_keys,
            key_exprs: keys.iter().map(|clause| with_outer_operand_first(clause, join)).collect(),
            condition,
            stops_at_first_match: join.stops_at_first_match,
        }));
        self.node_mut(id).filter = self.compile_clause_filter(&join.filter)?;
        Ok(id)
    }

    fn create_sort_node(&mut self, child: NodeId, exprs: &[Expr], order: &[PathKey]) -> PgResult<NodeId> {
        let mut keys: Vec<SortKey> = Vec::with_capacity(exprs.len());
        for (expr, key) in exprs.iter().zip(order) {
            let slot = self.input_slot(child, expr)?;
            let (type_oid, collator) = (self.base_type(expr.ty().type_oid)?, self.sort_collator(expr, 0)?);
            if keys
                .iter()
                .any(|known| (known.slot, known.type_oid, known.collator) == (slot, type_oid, collator))
            {
                continue;
            }
            keys.push(SortKey {
                presorted: false,
                slot,
                type_oid,
                descending: key.descending,
                nulls_first: key.nulls_first,
                less_function: None,
                collator,
                expr: expr.clone(),
                operator: 0,
            });
        }
        let id = self.add_node(NodeKind::Sort { child, keys, bound: None });
        let input = self.nodes[child.index()].estimate;
        let cost = sort_cost(self.ctx.settings, input.rows, input.width, 0.0);
        self.nodes[id.index()].estimate = Estimate {
            startup_cost: input.total_cost + cost.startup,
            total_cost: input.total_cost + cost.total,
            ..input
        };
        Ok(id)
    }

    /// Returns the comparison functions for [`MergeKey::operators`].
    fn merge_operators(
        &mut self,
        clause: &Clause,
        join: &JoinPath,
        family: Oid,
    ) -> PgResult<Option<[(ScalarFn, CallSiteId); 2]>> {
        let equality = clause.equality.as_ref().expect("merge keys are equalities");
        let types = equality.outer_and_inner_types(
            clause.left_is_outer(&join.outer.relids, &join.inner.relids) == Some(true),
        );
        if are_directly_comparable(types) {
            return Ok(None);
        }
        let mut test = |strategy| {
            let operator = self.ctx.catalog.btree_operator(family, strategy, types[0], types[1])?;
            self.key_comparison_call(operator, types, clause.collation())
        };
        Ok(Some([test(LESS_STRATEGY)?, test(EQUAL_STRATEGY)?]))
    }
}

/// A join key with its outer operand on the left, as EXPLAIN shows it.
fn with_outer_operand_first(clause: &Clause, join: &JoinPath) -> Expr {
    let mut expr = clause.expr.clone();
    if clause.left_is_outer(&join.outer.relids, &join.inner.relids) == Some(false)
        && let Expr::Call(call) = &mut expr
    {
        call.args.swap(0, 1);
    }
    expr
}

/// The outer and the inner operand of a join key.
fn outer_and_inner_operands<'c>(clause: &'c Clause, join: &JoinPath) -> PgResult<(&'c Expr, &'c Expr)> {
    let (left, right) =
        clause.operands().ok_or_else(|| PgError::internal("a join key is not a binary operator"))?;
    match clause.left_is_outer(&join.outer.relids, &join.inner.relids) {
        Some(true) => Ok((left, right)),
        Some(false) => Ok((right, left)),
        None => Err(PgError::internal("a join key does not join its inputs")),
    }
}
