//! Renumbers the range-table entries of all query levels, so that each has a statement-wide number.
//!
//! After this pass a `Var` identifies its column without regard to the level it appears in. `levels_up` is 0
//! everywhere, and expressions can be moved between levels freely. (PostgreSQL's planner adjusts `varlevelsup` and
//! range-table offsets at each such move.) Aggregates and GROUPING keep their `levels_up`, relative to the level they
//! appear in. Subqueries, window functions and volatile aggregates get an [`EvaluationId`], so that two of them compare
//! equal only if they have the same value. WITH queries that are referenced once are inlined here, as by PostgreSQL's
//! `inline_cte` (src/backend/optimizer/plan/subselect.c).

use crate::builder::{Builder, CteState};
use crate::node::RequiredPrivileges;
use crate::planner::plan::sublink::outer_columns;
use crate::planner::prep::row_use::conjunct_sublinks;
use crate::range::{PlanRange, RangeKind};
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::types;

/// The information about a query level that its nested levels need.
pub(crate) struct EnclosingLevel {
    /// The number of the level's first range-table entry.
    first_range: usize,
    /// For each WITH query of this query level, what references to it are replaced with.
    ctes: Vec<CteReplacement>,
    /// The `EvaluationId` that all window functions of this query level share.
    evaluation_id: EvaluationId,
    /// The subqueries in the keys of the level's grouping sets, before and after their range-table entries are
    /// renumbered. With this record, another occurrence of the same subquery still compares equal to the key after
    /// renumbering.
    grouping_key_subqueries: Vec<(SubLink, Option<SubLink>)>,
}

/// How a reference to a WITH query is replaced.
#[derive(Clone)]
enum CteReplacement {
    /// The reference is replaced by a copy of this query, which is not yet renumbered.
    Inline(Box<Query>),
    /// The reference is replaced by a scan of the materialized WITH query with this number.
    Materialized(usize),
}

impl Builder<'_> {
    /// Renumbers the range-table entries of all query levels of a statement into one flat range table, and records
    /// which columns the statement uses.
    pub(crate) fn flatten_statement(&mut self, query: &mut Query) -> PgResult<()> {
        self.flatten(query, &mut Vec::new())?;
        self.record_referenced_columns(query);
        Ok(())
    }

    /// Records the columns that the query's expressions refer to.
    pub(crate) fn record_referenced_columns(&mut self, query: &Query) {
        visit::visit_query(query, 0, &mut |expr, _| {
            if let Expr::Var(var) = expr {
                self.referenced_columns.entry(var.rt).or_default().insert(var.attno);
                // A test for a row's presence does not know its type, and must not replace a named one.
                if var.attno == 0 && (var.type_oid != types::RECORD || !self.row_types.contains_key(&var.rt))
                {
                    self.row_types.insert(var.rt, var.type_oid);
                }
            }
            true
        });
    }

    fn flatten(&mut self, query: &mut Query, outer: &mut Vec<EnclosingLevel>) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        let first_range = self.ranges.len();
        for (index, entry) in query.rtable.iter().enumerate() {
            self.add_range(entry, index);
        }
        outer.push(EnclosingLevel {
            first_range,
            ctes: Vec::new(),
            evaluation_id: self.new_evaluation_id(),
            grouping_key_subqueries: grouping_key_subqueries(query),
        });
        let result = self.flatten_level(query, outer, first_range);
        outer.pop();
        result
    }

    fn flatten_level(
        &mut self,
        query: &mut Query,
        outer: &mut Vec<EnclosingLevel>,
        base: usize,
    ) -> PgResult<()> {
        for cte in std::mem::take(&mut query.ctes) {
            let usage = self.flatten_cte(cte, outer)?;
            outer.last_mut().expect("the level was pushed").ctes.push(usage);
        }
        for index in 0..query.rtable.len() {
            self.flatten_entry(&mut query.rtable[index], outer, base + index)?;
        }
        for item in &mut query.jointree.items {
            offset_rt_indexes(item, base);
        }
        if let Some(result) = &mut query.result_relation {
            *result += base;
        }
        if let Some(excluded) = query.on_conflict.as_mut().and_then(|conflict| conflict.excluded_rt.as_mut())
        {
            *excluded += base;
        }
        for mark in &mut query.row_marks {
            mark.rt += base;
        }
        if let Some(operation) = &mut query.set_operation {
            offset_set_op_rt_indexes(operation, base);
        }
        // PostgreSQL does not join an EXISTS that has a WITH clause. Renumbering removes those clauses.
        let is_joined = |link: &SubLink| link.kind == SubLinkKind::Any || link.query.ctes.is_empty();
        let joined = Vec::from_iter(conjunct_sublinks(&query.jointree).into_iter().map(is_joined));
        self.flatten_level_exprs(query, outer)?;
        self.guard_nullable_join_rows(query);
        let links = conjunct_sublinks(&query.jointree).into_iter().zip(joined);
        self.written_join_sublinks.extend(links.filter(|(_, joined)| *joined).map(|(link, _)| link.identity));
        Ok(())
    }

    /// Renumbers the range-table references in a query level's expressions. Expressions inside its range table are left
    /// to `flatten_entry`.
    fn flatten_level_exprs(&mut self, query: &mut Query, outer: &mut Vec<EnclosingLevel>) -> PgResult<()> {
        let rtable = std::mem::take(&mut query.rtable);
        let mut failure = None;
        visit::rewrite_query(query, 0, &mut |expr, _| match self.flatten_node(expr, outer) {
            Ok(descend) => descend && failure.is_none(),
            Err(error) => {
                failure.get_or_insert(error);
                false
            }
        });
        query.rtable = rtable;
        failure.map_or(Ok(()), Err)
    }

    fn flatten_expr(&mut self, expr: &mut Expr, outer: &mut Vec<EnclosingLevel>) -> PgResult<()> {
        let mut failure = None;
        visit::rewrite(expr, 0, &mut |expr, _| match self.flatten_node(expr, outer) {
            Ok(descend) => descend && failure.is_none(),
            Err(error) => {
                failure.get_or_insert(error);
                false
            }
        });
        failure.map_or(Ok(()), Err)
    }

    /// Renumbers the range-table references in one expression node. Returns whether the walker should descend into its
    /// children.
    fn flatten_node(&mut self, expr: &mut Expr, outer: &mut Vec<EnclosingLevel>) -> PgResult<bool> {
        redoubt_functions::interrupts::check_periodically()?;
        match expr {
            Expr::Var(var) => {
                let level = outer
                    .len()
                    .checked_sub(1 + var.levels_up)
                    .ok_or_else(|| PgError::internal("bogus varlevelsup in a column reference"))?;
                var.rt += outer[level].first_range;
                var.levels_up = 0;
                Ok(true)
            }
            Expr::SubLink(link) => self.flatten_sublink(link, outer).map(|()| false),
            // Each field is written once in the query, but appears in both calls.
            Expr::RowCompare { calls, equalities, .. } => {
                for (call, equality) in calls.iter_mut().zip(equalities) {
                    call.args.iter_mut().try_for_each(|arg| self.flatten_expr(arg, outer))?;
                    equality.args.clone_from(&call.args);
                }
                Ok(false)
            }
            Expr::Aggregate(_) | Expr::WindowFunc(_) => {
                let own = properties::is_volatile(expr).then(|| self.new_evaluation_id());
                match (expr, outer.last()) {
                    (Expr::Aggregate(call), _) => call.identity = own.unwrap_or_default(),
                    (Expr::WindowFunc(call), Some(level)) => {
                        call.identity = own.unwrap_or(level.evaluation_id)
                    }
                    _ => {}
                }
                Ok(true)
            }
            _ => Ok(true),
        }
    }

    pub(crate) fn new_evaluation_id(&mut self) -> EvaluationId {
        self.evaluation_id_counter.0 += 1;
        self.evaluation_id_counter
    }

    fn flatten_sublink(&mut self, link: &mut SubLink, outer: &mut Vec<EnclosingLevel>) -> PgResult<()> {
        let level = outer.len() - 1;
        let keys = &outer[level].grouping_key_subqueries;
        let key = keys.iter().position(|(written, _)| written == link);
        if let Some(numbered) = key.and_then(|at| keys[at].1.as_ref()) {
            *link = numbered.clone();
            return Ok(());
        }
        link.identity = self.new_evaluation_id();
        for test in &mut link.tests {
            self.flatten_expr(&mut test.left, outer)?;
            test.call.args[0] = test.left.clone();
            test.call.args[1..].iter_mut().try_for_each(|arg| self.flatten_expr(arg, outer))?;
        }
        self.flatten(&mut link.query, outer)?;
        if let Some(at) = key {
            outer[level].grouping_key_subqueries[at].1 = Some(link.clone());
        }
        Ok(())
    }

    fn flatten_entry(
        &mut self,
        entry: &mut RangeTblEntry,
        outer: &mut Vec<EnclosingLevel>,
        range: usize,
    ) -> PgResult<()> {
        match &mut entry.kind {
            RteKind::Subquery(inner) => self.flatten(inner, outer),
            RteKind::Function { functions, .. } => {
                functions.iter_mut().try_for_each(|function| self.flatten_expr(&mut function.call, outer))
            }
            RteKind::Values(rows) => {
                rows.iter_mut().flatten().try_for_each(|value| self.flatten_expr(value, outer))
            }
            RteKind::Cte { levels_up, index, self_reference, outer_references: reads, .. } => {
                let level = outer
                    .len()
                    .checked_sub(1 + *levels_up)
                    .ok_or_else(|| PgError::internal("bad levelsup for a CTE"))?;
                match outer[level].ctes.get(*index).cloned() {
                    Some(CteReplacement::Materialized(number)) => {
                        (*levels_up, *index) = (0, number);
                        // List the definition's dependencies here, because code that inspects the enclosing query can
                        // no longer see the definition.
                        let definition = self.ctes[number].definition.as_ref();
                        *reads = definition.map_or_else(Vec::new, |cte| cte_dependencies(&cte.query));
                        self.ranges[range].kind = if *self_reference {
                            RangeKind::WorkTable(number)
                        } else {
                            RangeKind::Cte(number)
                        };
                        Ok(())
                    }
                    Some(CteReplacement::Inline(mut query)) => {
                        let inner_levels = outer.split_off(level + 1);
                        let result = self.flatten(&mut query, outer);
                        shift_levels_up(&mut query, inner_levels.len());
                        outer.extend(inner_levels);
                        entry.kind = RteKind::Subquery(query);
                        self.ranges[range].kind = RangeKind::Subquery;
                        result
                    }
                    // The recursive term refers to the query that is currently being renumbered.
                    None => Err(PgError::internal("reference to an unknown WITH query")),
                }
            }
            RteKind::Relation { .. } => {
                let sample = entry.sample.iter_mut().flat_map(|sample| &mut sample.args);
                sample.chain(&mut entry.security_quals).try_for_each(|expr| self.flatten_expr(expr, outer))
            }
            RteKind::Past(_) | RteKind::Join | RteKind::Excluded | RteKind::Returned(_) => Ok(()),
        }
    }

    fn flatten_cte(&mut self, mut cte: Cte, outer: &mut Vec<EnclosingLevel>) -> PgResult<CteReplacement> {
        if may_inline_cte(&mut cte, self.ctx.settings.inlines_shared_ctes)? {
            return Ok(CteReplacement::Inline(cte.query));
        }
        let number = self.ctes.len();
        self.ctes.push(CteState::default());
        if cte.recursive {
            // A recursive query must be able to find itself while it is renumbered.
            outer.last_mut().expect("the level was pushed").ctes.push(CteReplacement::Materialized(number));
        }
        let result = self.flatten(&mut cte.query, outer);
        if cte.recursive {
            outer.last_mut().expect("the level was pushed").ctes.pop();
        }
        result?;
        self.record_referenced_columns(&cte.query);
        self.ctes[number].definition = Some(cte);
        Ok(CteReplacement::Materialized(number))
    }

    fn add_range(&mut self, entry: &RangeTblEntry, local: usize) {
        if entry.security_barrier || !entry.security_quals.is_empty() {
            self.security_barrier_rels.insert(self.ranges.len());
        }
        if entry.perms_relid != 0 {
            let relkind = match &entry.kind {
                RteKind::Relation { relkind, .. } => *relkind,
                RteKind::Past(_) => RelKind::Table,
                _ => RelKind::View,
            };
            self.permissions.push(RequiredPrivileges {
                rt_index: self.ranges.len(),
                relid: entry.perms_relid,
                relkind,
                check_as_user: entry.check_as_user,
                perms: entry.required_perms,
                selected_columns: entry.selected_columns.clone(),
                modified_columns: entry.modified_columns.clone(),
                extra_updated_columns: entry.also_updated.clone(),
            });
        }
        let kind = match &entry.kind {
            RteKind::Relation { relid, relkind, desc } => {
                RangeKind::Relation { relid: *relid, relkind: *relkind, desc: desc.clone() }
            }
            RteKind::Past(table) => RangeKind::Past(table.clone()),
            RteKind::Subquery(_) => RangeKind::Subquery,
            RteKind::Join => RangeKind::Join,
            RteKind::Function { .. } => RangeKind::Function,
            RteKind::Values(_) => RangeKind::Values,
            RteKind::Cte { .. } => RangeKind::Cte(usize::MAX),
            RteKind::Excluded | RteKind::Returned(_) => RangeKind::NewRow,
        };
        self.ranges.push(PlanRange {
            alias: entry.alias.clone(),
            column_names: entry.column_names.clone(),
            column_types: entry.columns.clone(),
            kind,
            sample: entry.sample.clone(),
            parent: None,
        });
        self.local_range_indexes.push(local);
    }
}

/// Collects the subqueries in the keys of a query's grouping sets, for [`EnclosingLevel::grouping_key_subqueries`].
fn grouping_key_subqueries(query: &Query) -> Vec<(SubLink, Option<SubLink>)> {
    let mut found = Vec::new();
    for key in query.group_by.iter().filter(|_| query.grouping_sets.is_some()) {
        visit::visit(&query.target_list[key.target].expr, 0, &mut |node, _| {
            let Expr::SubLink(link) = node else { return true };
            found.push(((**link).clone(), None));
            false
        });
    }
    found
}

/// Returns the expressions that the result of a materialized WITH query depends on: its outer columns and its volatile
/// function calls. A query without outer columns runs only once, so the volatile calls of such a query are left out.
fn cte_dependencies(query: &Query) -> Vec<Expr> {
    let mut inputs = outer_columns(query);
    if !inputs.is_empty() {
        visit::visit_query(query, 0, &mut |node, _| {
            let volatile = visit::calls_made_by_node(node).filter(|call| call.properties.is_volatile());
            let bare =
                volatile.map(|call| Call { args: Vec::new(), form: CallForm::Function, ..call.clone() });
            inputs.extend(bare.map(|call| Expr::Call(Box::new(call))));
            true
        });
    }
    inputs
}

/// Whether a WITH query may be inlined at its references, by PostgreSQL's conditions.
fn may_inline_cte(cte: &mut Cte, inlines_shared: bool) -> PgResult<bool> {
    let wanted = match cte.materialized {
        Some(true) => false,
        Some(false) => cte.references > 0,
        None => cte.references == 1 || (inlines_shared && cte.references > 1 && !reads_ctes(&mut cte.query)),
    };
    // Row locks and volatile calls must run exactly once.
    let simple = !cte.recursive
        && cte.query.command == CommandType::Select
        && !any_query_level(&mut cte.query, |query| !query.row_marks.is_empty())
        && !properties::is_volatile_query(&cte.query);
    // A query level finds its aggregates by walking its tree, which does not include materialized WITH queries.
    let computed_outside =
        visit::any_node_in_query(&cte.query, &mut |expr, depth| aggregate_levels_up(expr) > depth);
    if computed_outside && !(simple && cte.references == 1) {
        return Err(PgError::unsupported("an aggregate of an outer query in a materialized WITH query"));
    }
    Ok(simple && (wanted || computed_outside))
}

/// Whether a WITH query reads another WITH query. This is checked because inlining nested WITH queries would grow the
/// statement exponentially.
pub(crate) fn reads_ctes(query: &mut Query) -> bool {
    any_query_level(query, |query| query.rtable.iter().any(|entry| matches!(entry.kind, RteKind::Cte { .. })))
}

pub(crate) fn any_query_level(query: &mut Query, test: impl Fn(&Query) -> bool) -> bool {
    let mut found = false;
    visit::for_each_query(query, 0, &mut |query, _| found |= test(query));
    found
}

/// Returns how many query levels up an aggregate or GROUPING belongs, or 0 for any other expression.
fn aggregate_levels_up(expr: &Expr) -> usize {
    match expr {
        Expr::Aggregate(aggregate) => aggregate.levels_up,
        Expr::Grouping { levels_up, .. } => *levels_up,
        _ => 0,
    }
}

/// Adjusts the references to outer levels in a query that is moved `by` levels deeper.
fn shift_levels_up(query: &mut Query, by: usize) {
    visit::rewrite_query(query, 0, &mut |expr, depth| {
        match expr {
            Expr::Aggregate(aggregate) if aggregate.levels_up > depth => aggregate.levels_up += by,
            Expr::Grouping { levels_up, .. } if *levels_up > depth => *levels_up += by,
            _ => {}
        }
        true
    });
}

fn offset_rt_indexes(item: &mut FromItem, base: usize) {
    match item {
        FromItem::Rte(range) => *range += base,
        FromItem::Join { left, right, rt, .. } => {
            *rt += base;
            offset_rt_indexes(left, base);
            offset_rt_indexes(right, base);
        }
    }
}

fn offset_set_op_rt_indexes(operation: &mut SetOperation, base: usize) {
    match operation {
        SetOperation::Leaf(range) => *range += base,
        SetOperation::Node { left, right, .. } => {
            offset_set_op_rt_indexes(left, base);
            offset_set_op_rt_indexes(right, base);
        }
    }
}
