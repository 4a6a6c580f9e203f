//! Creates the plan nodes, with compiled expressions, for the chosen path.
//!
//! Children are created before parents, and outer inputs before inner ones, so that a column has its slot by the time a
//! node above refers to it.

mod aggregate;
mod append;
mod foreign;
mod index;
mod join;
mod min_max;
mod scan;
mod window;

use crate::builder::Builder;
use crate::node::*;
use crate::planner::conditions::clause::Clause;
use crate::planner::level::Level;
use crate::planner::path::{Path, PathKind, SortItem};
use crate::program::{CallSiteId, CompiledValue};
use crate::projection::{Projection, ProjectionKind};
use crate::slot::Slot;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_functions::collation::is_pattern_ops_family;
use std::rc::Rc;

impl Builder<'_> {
    /// Creates the plan subtree for a path of a query level.
    pub(crate) fn create_plan(&mut self, level: &Level, path: &Path) -> PgResult<NodeId> {
        redoubt_functions::interrupts::check_periodically()?;
        let rows_above = std::mem::replace(&mut self.expression_eval_row_count, path.rows);
        let id = self.create_node(level, path)?;
        self.set_row_presence_column(level, path, id);
        self.expression_eval_row_count = rows_above.max(path.rows);
        // A projection is part of the node that it is computed on.
        if !matches!(path.kind, PathKind::Compute { .. }) {
            self.nodes[id.index()].estimate = Estimate {
                startup_cost: path.startup_cost,
                total_cost: path.total_cost,
                rows: path.rows,
                width: path.width,
            };
        }
        Ok(id)
    }

    fn create_node(&mut self, level: &Level, path: &Path) -> PgResult<NodeId> {
        match &path.kind {
            PathKind::Result { conditions } => {
                let one_time_filter = self.compile_filter(conditions)?;
                Ok(self.add_node(NodeKind::Result { child: None, one_time_filter }))
            }
            PathKind::OneTimeFilter { input, conditions } => {
                let child = Some(self.create_plan(level, input)?);
                let once = self.compile_filter(conditions)?;
                Ok(self.add_node(NodeKind::Result { child, one_time_filter: once }))
            }
            PathKind::SeqScan { .. }
            | PathKind::IndexScan { .. }
            | PathKind::BitmapHeap { .. }
            | PathKind::TidScan { .. }
            | PathKind::Subquery { .. }
            | PathKind::Function { .. }
            | PathKind::Values { .. }
            | PathKind::Cte { .. } => {
                self.note_if_parameter_sensitive(path);
                self.create_scan(level, path)
            }
            PathKind::Remote(remote) => self.create_remote_scan(level, remote),
            PathKind::NestLoop(_) | PathKind::Merge { .. } | PathKind::Hash { .. } => {
                self.create_join(level, path)
            }
            PathKind::Material(sub) => {
                let child = self.create_plan(level, sub)?;
                Ok(self.add_node(NodeKind::Material(child)))
            }
            PathKind::Memoize { input: sub, keys, first_row_only } => {
                self.create_memoize(level, sub, keys, *first_row_only)
            }
            PathKind::Compute { input: sub, rt_index } => self.create_projection_node(level, sub, *rt_index),
            PathKind::ProjectSet { input: sub, rt_index: range } => {
                self.create_project_set(level, sub, *range)
            }
            PathKind::Sort { input: sub, keys, presorted_key_count } => {
                let child = self.create_plan(level, sub)?;
                let mut keys = self.sort_keys(child, keys)?;
                keys[..*presorted_key_count].iter_mut().for_each(|key| key.presorted = true);
                Ok(self.add_node(NodeKind::Sort { child, keys, bound: None }))
            }
            PathKind::Unique { input: sub, keys } => {
                let child = self.create_plan(level, sub)?;
                let keys = self.group_keys(child, keys)?;
                Ok(self.add_node(NodeKind::Unique { child, keys }))
            }
            PathKind::Distinct { .. } | PathKind::Aggregate { .. } | PathKind::Group { .. } => {
                self.create_aggregate(level, path)
            }
            PathKind::MinMax { first_row_paths, spec } => {
                self.create_min_max_aggregate(level, first_row_paths, spec)
            }
            PathKind::Window { input: sub, spec } => self.create_window(level, sub, spec),
            PathKind::Limit { input: sub, offset, count, tie_keys, with_ties } => {
                self.create_limit(level, sub, (offset, count), with_ties.then_some(tie_keys))
            }
            PathKind::Append { children, parent_range, enforced_clauses } => {
                self.create_append(level, children, *parent_range, enforced_clauses)
            }
            PathKind::MergeAppend { children, parent_range: item, keys, is_disjoint } => {
                self.create_merge_append(level, children, *item, keys, *is_disjoint)
            }
            PathKind::SetOp { .. }
            | PathKind::SetOpLeaf { .. }
            | PathKind::SetOpFlag { .. }
            | PathKind::RecursiveUnion { .. } => self.create_set_operation(level, path),
            PathKind::LockRows { input: sub } => {
                let child = self.create_plan(level, sub)?;
                self.create_lock_rows(level, child)
            }
        }
    }

    fn create_memoize(
        &mut self,
        level: &Level,
        input: &Path,
        keys: &[Expr],
        first_row_only: bool,
    ) -> PgResult<NodeId> {
        let child = self.create_plan(level, input)?;
        let item =
            |expr: &Expr| SortItem { expr: expr.clone(), descending: false, nulls_first: false, operator: 0 };
        let keys = self.group_keys(child, &keys.iter().map(item).collect::<Vec<_>>())?;
        Ok(self.add_node(NodeKind::Memoize { child, keys, first_row_only }))
    }

    /// Makes a plan node compute each expression in `outputs` for every row, and store the result in the value slot
    /// paired with it.
    pub(crate) fn add_projection(&mut self, node: NodeId, outputs: &[(Expr, Slot)]) -> PgResult<()> {
        let wanted = outputs.iter().filter(|(expr, slot)| match expr {
            Expr::Var(var) => self.column_slots.get(&(var.rt, var.attno)) != Some(slot),
            _ => true,
        });
        let mut wanted: Vec<(Expr, Slot)> = wanted.cloned().collect();
        // A literal that became a parameter must fail its cast before a sequence is advanced, as a folded literal does.
        if self.writes_or_locks_rows && wanted.iter().any(|(expr, _)| properties::is_volatile(expr)) {
            wanted.sort_by_key(|(expr, _)| !depends_only_on_parameters(expr));
        }
        let program = self.compile_all_into(wanted.iter().map(|(expr, slot)| (expr, *slot)))?;
        if wanted.iter().any(|(expr, _)| !matches!(expr, Expr::Var(_))) {
            self.add_result_above_inheritance_scan(node);
        }
        self.nodes[node.index()].projection_program.append(program);
        Ok(())
    }

    /// Adds the projection that computes the output row of a query level, and records it for EXPLAIN. See
    /// [`Builder::add_projection`].
    pub(crate) fn add_output_projection(
        &mut self,
        node: NodeId,
        mut outputs: Vec<(Expr, Slot)>,
    ) -> PgResult<()> {
        let mark = self.compiled_subplan_count();
        self.add_projection(node, &outputs)?;
        self.replace_sublinks_with_subplans(outputs.iter_mut().map(|(expr, _)| expr), mark);
        self.node_mut(node).projections.push(Projection::new(ProjectionKind::Row, outputs));
        Ok(())
    }

    fn create_projection_node(&mut self, level: &Level, sub: &Path, range: usize) -> PgResult<NodeId> {
        let child = self.create_plan(level, sub)?;
        let crate::range::RangeKind::Computed(exprs) = self.ranges[range].kind.clone() else {
            return Err(PgError::internal("a projection computes a computed range"));
        };
        let outputs: Vec<(Expr, Slot)> = exprs
            .into_iter()
            .enumerate()
            .map(|(index, expr)| (expr, self.column_slot(range, index as i16 + 1)))
            .collect();
        self.add_output_projection(child, outputs)?;
        self.set_last_projection_metadata(child, ProjectionKind::Computed(range), Vec::new());
        Ok(child)
    }

    fn create_project_set(&mut self, level: &Level, sub: &Path, range: usize) -> PgResult<NodeId> {
        let child = self.create_plan(level, sub)?;
        let crate::range::RangeKind::Computed(exprs) = self.ranges[range].kind.clone() else {
            return Err(PgError::internal("a projection computes a computed range"));
        };
        let mut calls = Vec::with_capacity(exprs.len());
        for (index, expr) in exprs.iter().enumerate() {
            let out = self.column_slot(range, index as i16 + 1);
            calls.push(self.compile_srf_call(expr, out)?);
        }
        Ok(self.add_node(NodeKind::ProjectSet(ProjectSet { child, calls })))
    }

    fn create_limit(
        &mut self,
        level: &Level,
        sub: &Path,
        (offset, count): (&Option<Expr>, &Option<Expr>),
        ties: Option<&Vec<SortItem>>,
    ) -> PgResult<NodeId> {
        let child = self.create_plan(level, sub)?;
        if count.is_none()
            && matches!(offset, Some(Expr::Const { value: redoubt_functions::Datum::Int8(0), .. }))
        {
            return Ok(child);
        }
        let with_ties_keys = ties.map(|keys| self.group_keys(child, keys)).transpose()?;
        let is_volatile = offset.iter().chain(count).any(properties::is_volatile);
        let offset = offset.as_ref().map(|expr| self.compile(expr)).transpose()?;
        let count = count.as_ref().map(|expr| self.compile(expr)).transpose()?;
        // A sort directly below need not keep more rows than the limit reads.
        if let (NodeKind::Sort { bound, .. }, Some(count), None) =
            (&mut self.nodes[child.index()].kind, &count, &with_ties_keys)
        {
            // Volatile limits are computed only once, by the Limit node.
            let shared = |value: &CompiledValue| match is_volatile {
                true => CompiledValue { program: Default::default(), slot: value.slot },
                false => value.clone(),
            };
            *bound = Some(SortBound { count: shared(count), offset: offset.as_ref().map(shared) });
        }
        Ok(self.add_node(NodeKind::Limit(Limit { child, offset, count, with_ties_keys })))
    }

    /// Returns the slot (plan variable) that holds an expression's value for each row of a node. A plain column already
    /// has a slot. Any other expression is added to the node's projection.
    pub(crate) fn input_slot(&mut self, node: NodeId, expr: &Expr) -> PgResult<Slot> {
        match crate::planner::conditions::equivalence::strip_relabel(expr) {
            Expr::Var(var) => Ok(self.column_slot(var.rt, var.attno)),
            _ => {
                let value = self.compile(expr)?;
                self.nodes[node.index()].projection_program.append(value.program);
                Ok(value.slot)
            }
        }
    }

    pub(crate) fn sort_keys(&mut self, child: NodeId, items: &[SortItem]) -> PgResult<Vec<SortKey>> {
        items
            .iter()
            .map(|item| {
                let slot = self.input_slot(child, &item.expr)?;
                Ok(SortKey {
                    presorted: false,
                    slot,
                    type_oid: self.base_type(item.expr.ty().type_oid)?,
                    descending: item.descending,
                    nulls_first: item.nulls_first,
                    less_function: self.non_default_less_function(item)?,
                    collator: self.sort_collator(&item.expr, item.operator)?,
                    expr: item.expr.clone(),
                    operator: item.operator,
                })
            })
            .collect()
    }

    /// Returns the `<` function for a sort by an operator class other than the type's default.
    fn non_default_less_function(
        &mut self,
        item: &SortItem,
    ) -> PgResult<Option<(redoubt_functions::ScalarFn, CallSiteId)>> {
        let type_oid = item.expr.ty().type_oid;
        let catalog = self.ctx.catalog;
        let family = catalog.default_btree_family(type_oid)?;
        let members = catalog.btree_members(item.operator)?;
        let Some(member) = members.first() else { return Ok(None) };
        if members.iter().any(|member| member.family == family) || is_pattern_ops_family(member.family) {
            return Ok(None);
        }
        let operator = catalog.btree_operator(member.family, 1, member.left_type, member.left_type)?;
        let function = self.operator_function(operator)?;
        let site = self.add_call_site(crate::program::CallSite {
            arg_types: [type_oid, type_oid].into(),
            result_type: redoubt_functions::types::BOOL,
            result_desc: None,
            collation: item.expr.ty().collation,
            variadic: false,
            proc_oid: catalog.operator(operator)?.map_or(0, |facts| facts.proc_oid),
            name: "".into(),
        });
        Ok(Some((function, site)))
    }

    /// The implementation of an operator.
    pub(crate) fn operator_function(&mut self, operator: Oid) -> PgResult<redoubt_functions::ScalarFn> {
        let catalog = self.ctx.catalog;
        let facts = catalog
            .operator(operator)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for operator {operator}")))?;
        let proc = catalog.proc(facts.proc_oid)?.ok_or_else(|| {
            PgError::internal(format!("cache lookup failed for function {}", facts.proc_oid))
        })?;
        catalog
            .internal_function(proc.symbol())
            .ok_or_else(|| PgError::unsupported(format!("operator {}", facts.name)))
    }

    pub(crate) fn group_keys(&mut self, child: NodeId, items: &[SortItem]) -> PgResult<Vec<GroupKey>> {
        items
            .iter()
            .map(|item| {
                let slot = self.input_slot(child, &item.expr)?;
                let equality = self.equality_for_expr(&item.expr)?;
                Ok(GroupKey { slot, equality, expr: item.expr.clone() })
            })
            .collect()
    }

    /// Compiles clauses into a filter. Cheaper clauses are tested first, as by `order_qual_clauses`, and clauses of
    /// equal cost in the order written.
    pub(crate) fn compile_clause_filter(&mut self, clauses: &[Rc<Clause>]) -> PgResult<Option<Filter>> {
        let mut exprs = Vec::with_capacity(clauses.len());
        let is_secured = clauses.iter().any(|clause| clause.security_level.is_some());
        for clause in clauses {
            let cost = self.expr_cost(&clause.expr)?.total;
            let turn = if is_secured { self.security_filter_rank(clause, cost) } else { 0 };
            exprs.push(((turn, cost), clause.expr.clone()));
        }
        exprs.sort_by(|(a, _), (b, _)| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
        let mut exprs: Vec<Expr> = exprs.into_iter().map(|(_, expr)| expr).collect();
        if self.is_enabled(crate::metadata::Rewrite::BooleanFolding) {
            exprs.iter_mut().for_each(crate::planner::prep::fold::booleans::simplify_boolean_comparisons);
        }
        self.compile_filter(&exprs)
    }
}

fn depends_only_on_parameters(expr: &Expr) -> bool {
    !redoubt_analyze::visit::any_node(expr, &mut |node, _| match node {
        Expr::Call(call) => !call.properties.is_immutable(),
        _ => !matches!(node, Expr::Param { .. } | Expr::Const { .. } | Expr::Relabel { .. }),
    })
}
