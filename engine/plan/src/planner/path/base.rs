//! Base relations: their size estimates and scan paths.

use super::order::DISABLE_COST;
use super::parameterized_subquery::{condition_source, save_for_parameterization, save_subquery};
use crate::builder::Builder;
use crate::hints::HintMethodSet;
use crate::planner::conditions::clause::Clause;
use crate::planner::estimate::cost::{self, Cost, clamp_rows, exprs_cost};
use crate::planner::inspect::may_have_side_effects;
use crate::planner::level::{BaseRel, BaseRelKind, LevelPlanner, PlannedLevel};
use crate::planner::path::{self, Path, PathKey, PathKind};
use crate::planner::prep::pushdown::{PushdownResult, is_plain_union_all, push_down};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::*;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Registers a range-table entry of the join tree as a base relation.
    pub(crate) fn add_base_rel(&mut self, range: usize) -> PgResult<()> {
        let local = self.builder.local_range_indexes[range];
        // This must be done before planning a subquery removes it from the range table.
        let lateral =
            if self.query.rtable[local].lateral { self.lateral_references(local) } else { RelSet::new() };
        if let Some(mut sample) = self.query.rtable[local].sample.clone() {
            sample.args.iter_mut().try_for_each(|arg| self.builder.fold(arg))?;
            self.builder.ranges[range].sample = Some(sample);
        }
        let mut base = BaseRel::new(range, BaseRelKind::Undetermined);
        base.width = range_width(self.builder, range)?;
        base.lateral_relids = lateral;
        self.base_rels.insert(range, base);
        Ok(())
    }

    /// Determines the kind and size of a base relation. If it is a subquery, its conditions are pushed into it. If it
    /// is partitioned, they are used to prune partitions.
    pub(crate) fn classify_and_size_base_rel(&mut self, range: usize) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        let local = self.builder.local_range_indexes[range];
        let mut base = self.base_rels.remove(&range).expect("registered");
        base.kind = self.determine_base_rel_kind(&mut base, local)?;
        self.estimate_base_rel_size(&mut base, local)?;
        self.base_rels.insert(range, base);
        Ok(())
    }

    fn determine_base_rel_kind(&mut self, base: &mut BaseRel, local: usize) -> PgResult<BaseRelKind> {
        let range = base.rt_index;
        let entry = &mut self.query.rtable[local];
        Ok(match &mut entry.kind {
            RteKind::Relation { relkind, .. } => {
                match *relkind {
                    RelKind::Table
                    | RelKind::MatView
                    | RelKind::ToastTable
                    | RelKind::Sequence
                    | RelKind::PartitionedTable
                    | RelKind::ForeignTable => {}
                    kind => {
                        return Err(PgError::internal(format!(
                            "relation \"{}\" of kind {kind:?} cannot be scanned",
                            entry.alias
                        )));
                    }
                }
                self.table_kind(range, local, &base.restrictions)?
            }
            RteKind::Subquery(query) => {
                let (query, is_barrier) = (std::mem::take(&mut **query), entry.security_barrier);
                BaseRelKind::Subquery(Rc::new(self.push_down_and_plan_subquery(base, query, is_barrier)?))
            }
            RteKind::Past(table) => BaseRelKind::Past(table.estimated_rows),
            RteKind::Function { .. } => BaseRelKind::Function,
            RteKind::Values(rows) => BaseRelKind::Values { row_count: rows.len() },
            RteKind::Cte { index, self_reference, outer_references: outer, .. } => {
                let (mut cte_index, is_work_table) = (*index, *self_reference);
                if !is_work_table {
                    cte_index = self.builder.cte_plan_for_inputs(cte_index, outer.clone())?;
                    self.builder.ranges[range].kind = crate::range::RangeKind::Cte(cte_index);
                }
                BaseRelKind::Cte { cte_index, is_work_table }
            }
            RteKind::Join | RteKind::Excluded | RteKind::Returned(_) => {
                return Err(PgError::internal("a join or EXCLUDED is no base relation"));
            }
        })
    }

    /// Plans a subquery, after pushing as many of its conditions into it as possible.
    fn push_down_and_plan_subquery(
        &mut self,
        base: &mut BaseRel,
        mut query: Query,
        is_barrier: bool,
    ) -> PgResult<PlannedLevel> {
        let range = base.rt_index;
        for clause in std::mem::take(&mut base.restrictions) {
            if !is_barrier || self.builder.is_leakproof(&clause.expr) {
                let source = condition_source(self.builder, &clause);
                match push_down(self.builder, &mut query, range, &clause.expr, source)? {
                    PushdownResult::FullyPushed => continue,
                    // The branches that received the condition already include it in their estimates.
                    PushdownResult::PushedToSomeBranches => clause.selectivity.set(1.0),
                    PushdownResult::NotPushed => {}
                }
            }
            base.restrictions.push(clause);
        }
        self.push_down_or_restrictions(base, &mut query)?;
        for clause in std::mem::take(&mut base.restrictions) {
            if !self.builder.push_run_condition(&mut query, range, &clause.expr)? {
                base.restrictions.push(clause);
            }
        }
        base.unique_column = unique_column(&query);
        if self.is_subquery_safe_to_rerun(base, &mut query) {
            if is_plain_union_all(&query) && query.sort.is_empty() {
                self.builder.repeatable_union_all_rels.insert(range);
            }
            if base.lateral_relids.is_empty() || is_plain_union_all(&query) {
                base.saved_subquery = save_for_parameterization(self.builder, &query).filter(|_| !is_barrier);
            }
            if !base.lateral_relids.is_empty() {
                base.memoize_keys = crate::planner::plan::sublink::outer_columns(&query);
            }
        }
        if !self.min_max_aggs.is_empty() && may_have_side_effects(&mut query) {
            self.min_max_aggs.clear();
        }
        if !self.min_max_aggs.is_empty() && !is_barrier && is_plain_union_all(&query) {
            base.saved_subquery = save_subquery(self.builder, &query);
        }
        let demand = if base.lateral_relids.is_empty() {
            self.output_requested_from_subquery(base, &query)?
        } else {
            Default::default()
        };
        self.builder.plan_subquery(query, &self.builder.used_columns(range), &demand)
    }

    /// Returns the relations of this query level that a FROM item's expressions refer to.
    fn lateral_references(&self, local: usize) -> RelSet {
        let mut set = RelSet::new();
        let mut note = |expr: &Expr, _: usize| {
            if let Expr::Var(var) = expr
                && self.local_rt_indexes.contains(var.rt)
            {
                set.insert(var.rt);
            }
            true
        };
        match &self.query.rtable[local].kind {
            RteKind::Function { functions, .. } => {
                functions
                    .iter()
                    .for_each(|function| redoubt_analyze::visit::visit(&function.call, 0, &mut note));
            }
            RteKind::Values(rows) => {
                rows.iter().flatten().for_each(|value| redoubt_analyze::visit::visit(value, 0, &mut note));
            }
            RteKind::Subquery(query) => redoubt_analyze::visit::visit_query(query, 1, &mut note),
            _ => {}
        }
        let sample = self.query.rtable[local].sample.iter().flat_map(|sample| &sample.args);
        sample.for_each(|arg| redoubt_analyze::visit::visit(arg, 0, &mut note));
        set
    }

    pub(crate) fn estimate_base_rel_size(&self, base: &mut BaseRel, local: usize) -> PgResult<()> {
        match &base.kind {
            BaseRelKind::Table { relid, size } => {
                let columns = &self.builder.ranges[base.rt_index].column_types;
                let row_width =
                    columns.iter().filter(|ty| ty.type_oid != 0).map(|ty| cost::type_width(*ty)).sum();
                (base.pages, base.tuples) = cost::table_size(size, row_width);
                if size.pages > 0 {
                    self.builder.has_nonempty_table.set(true);
                    let visible = f64::from(size.all_visible_pages.max(0)) / f64::from(size.pages);
                    base.all_visible_fraction = visible.min(1.0);
                }
                if let Some(sample) = &self.builder.ranges[base.rt_index].sample {
                    let fraction = sampled_fraction(sample, base.tuples);
                    base.tuples = clamp_rows(base.tuples * fraction);
                    if sample.method != SampleMethod::Bernoulli {
                        base.pages = clamp_rows(base.pages * fraction);
                    }
                    return Ok(());
                }
                base.indexes = self.builder.indexes_with_folded_exprs(*relid)?;
                // Among indexes of equal cost, prefer the newest.
                base.indexes.reverse();
            }
            BaseRelKind::InheritanceTree { members } => {
                base.tuples = members.iter().map(|member| self.base_rels[member].tuples).sum();
            }
            BaseRelKind::Subquery(planned) => {
                let best = path::cheapest_total(&planned.paths)
                    .ok_or_else(|| PgError::internal("failed to find a path for a subquery"))?;
                base.tuples = best.rows;
                base.width = best.width;
            }
            BaseRelKind::Function => {
                let RteKind::Function { functions, .. } = &self.query.rtable[local].kind else {
                    unreachable!()
                };
                for function in functions {
                    base.tuples = base.tuples.max(function_rows(self.builder, &function.call)?);
                }
            }
            BaseRelKind::Undetermined => {}
            BaseRelKind::Past(rows) => base.tuples = clamp_rows(*rows),
            BaseRelKind::Values { row_count } => base.tuples = *row_count as f64,
            BaseRelKind::Cte { cte_index, is_work_table } => {
                let state = &self.builder.ctes[*cte_index];
                base.tuples = clamp_rows(if *is_work_table { state.rows * 10.0 } else { state.rows });
            }
        }
        base.rows = base.tuples;
        Ok(())
    }

    /// Estimates a base relation's rows under its restrictions and makes its scan paths.
    pub(crate) fn plan_base_rel(&mut self, range: usize) -> PgResult<()> {
        self.add_or_restrictions(range)?;
        if let BaseRelKind::InheritanceTree { members } = &self.base_rels[&range].kind {
            let members = members.clone();
            return self.plan_inheritance_tree(range, &members);
        }
        let clauses = self.base_rels[&range].restrictions.clone();
        let by_itself = self.builder.ranges[range].parent.is_none();
        if by_itself && self.applies_exclusion_to_standalone_tables() && self.is_excluded(range, &clauses)? {
            let nothing = self.empty_path(range);
            self.base_rels.get_mut(&range).expect("registered").paths = vec![nothing];
            return Ok(());
        }
        let selectivity = self.clauses_selectivity(&clauses)?;
        let base = self.base_rels.get_mut(&range).expect("registered");
        base.rows = clamp_rows(base.tuples * selectivity);
        let paths = match self.builder.ctx.settings.hints {
            Some(_) => self.hinted_scan_paths(range, &clauses)?,
            None => self.scan_paths(range, &clauses)?,
        };
        self.record_scans_safe_for_generic_plan(range, &paths)?;
        self.base_rels.get_mut(&range).expect("registered").paths = paths;
        Ok(())
    }

    pub(crate) fn scan_paths(&mut self, rt_index: usize, clauses: &[Rc<Clause>]) -> PgResult<Vec<Rc<Path>>> {
        if let Some(paths) = self.remote_scan_paths(rt_index, clauses)? {
            return Ok(paths);
        }
        let mut paths = Vec::new();
        let base = &self.base_rels[&rt_index];
        match &base.kind {
            BaseRelKind::Table { .. } => {
                self.add_path(&mut paths, self.seq_scan_path(rt_index, clauses)?);
                // TABLESAMPLE samples the table's blocks, so it cannot use an index.
                if self.builder.ranges[rt_index].sample.is_some() {
                    return Ok(paths);
                }
                self.add_index_paths(rt_index, clauses, &mut paths)?;
                self.add_bitmap_paths(rt_index, clauses, &mut paths)?;
                self.add_tid_paths(rt_index, clauses, &mut paths)?;
            }
            BaseRelKind::Undetermined => {
                return Err(PgError::internal("a relation is opened before it is scanned"));
            }
            BaseRelKind::Past(_) => return Err(PgError::internal("the past has only remote paths")),
            BaseRelKind::InheritanceTree { .. } => {
                return Err(PgError::internal("a tree is scanned table by table"));
            }
            BaseRelKind::Subquery(planned) => {
                let planned = planned.clone();
                for sub in &planned.paths {
                    let order = self.convert_subquery_order(rt_index, &planned.level, &sub.order)?;
                    let path = self.subquery_scan_path(rt_index, &planned.level, sub, clauses, order)?;
                    self.add_path(&mut paths, path);
                }
                self.add_parameterized_subquery(rt_index, clauses, &mut paths)?;
            }
            BaseRelKind::Function => {
                let kind = PathKind::Function { rt_index, clauses: clauses.to_vec() };
                let local = self.builder.local_range_indexes[rt_index];
                let RteKind::Function { functions, .. } = &self.query.rtable[local].kind else {
                    unreachable!()
                };
                let calls: Vec<Expr> = functions.iter().map(|function| function.call.clone()).collect();
                let call_cost = exprs_cost(self.builder, &calls)?;
                let startup = call_cost.startup + call_cost.total;
                paths.push(self.simple_scan_path(rt_index, kind, clauses, startup, 0.0)?);
            }
            BaseRelKind::Values { .. } => {
                let kind = PathKind::Values { rt_index, clauses: clauses.to_vec() };
                let operator = self.builder.ctx.settings.cpu_operator_cost;
                paths.push(self.simple_scan_path(rt_index, kind, clauses, 0.0, operator)?);
            }
            BaseRelKind::Cte { .. } => {
                let kind = PathKind::Cte { rt_index, clauses: clauses.to_vec() };
                let tuple = self.builder.ctx.settings.cpu_tuple_cost;
                paths.push(self.simple_scan_path(rt_index, kind, clauses, 0.0, tuple)?);
            }
        }
        Ok(paths)
    }

    /// Adds a path to a list unless another path dominates it. Startup cost is considered if this level does not fetch
    /// all rows.
    pub(crate) fn add_path(&self, paths: &mut Vec<Rc<Path>>, path: Path) {
        path::add_path(paths, Rc::new(path), self.tuple_fraction > 0.0);
    }

    pub(crate) fn seq_scan_path(&self, rt_index: usize, clauses: &[Rc<Clause>]) -> PgResult<Path> {
        let settings = self.builder.ctx.settings;
        let base = &self.base_rels[&rt_index];
        let quals = exprs_cost(self.builder, clauses.iter().map(|clause| &clause.expr))?;
        let mut startup_cost = quals.startup;
        if !base.allows_method(HintMethodSet::SEQ_SCAN, settings.enable_seqscan) {
            startup_cost += DISABLE_COST;
        }
        let run = base.pages * settings.seq_page_cost + (settings.cpu_tuple_cost + quals.total) * base.tuples;
        Ok(Path {
            kind: PathKind::SeqScan { rt_index, clauses: clauses.to_vec() },
            relids: RelSet::single(rt_index),
            required_outer: base.lateral_relids.clone(),
            rows: base.rows,
            startup_cost,
            total_cost: startup_cost + run,
            width: base.width,
            order: Vec::new(),
        })
    }

    /// Builds a scan path that returns the relation's tuples at a fixed cost each.
    fn simple_scan_path(
        &self,
        range: usize,
        kind: PathKind,
        clauses: &[Rc<Clause>],
        startup: f64,
        per_tuple: f64,
    ) -> PgResult<Rc<Path>> {
        let settings = self.builder.ctx.settings;
        let base = &self.base_rels[&range];
        let quals = exprs_cost(self.builder, clauses.iter().map(|clause| &clause.expr))?;
        let startup_cost = startup + quals.startup;
        let run = (per_tuple + settings.cpu_tuple_cost + quals.total) * base.tuples;
        Ok(Rc::new(Path {
            kind,
            relids: RelSet::single(range),
            required_outer: base.lateral_relids.clone(),
            rows: base.rows,
            startup_cost,
            total_cost: startup_cost + run,
            width: base.width,
            order: Vec::new(),
        }))
    }

    pub(crate) fn subquery_scan_path(
        &self,
        rt_index: usize,
        level: &Rc<crate::planner::level::Level>,
        sub: &Rc<Path>,
        clauses: &[Rc<Clause>],
        order: Vec<PathKey>,
    ) -> PgResult<Path> {
        let settings = self.builder.ctx.settings;
        let base = &self.base_rels[&rt_index];
        let quals = exprs_cost(self.builder, clauses.iter().map(|clause| &clause.expr))?;
        let mut cost =
            Cost { startup: sub.startup_cost + quals.startup, total: sub.total_cost + quals.startup };
        // Without conditions the node is not there at run time.
        if !clauses.is_empty() {
            cost.total += (settings.cpu_tuple_cost + quals.total) * sub.rows;
        }
        Ok(Path {
            kind: PathKind::Subquery {
                rt_index,
                level: level.clone(),
                input: sub.clone(),
                clauses: clauses.to_vec(),
            },
            relids: RelSet::single(rt_index),
            required_outer: base.lateral_relids.clone(),
            rows: base.rows,
            startup_cost: cost.startup,
            total_cost: cost.total,
            width: base.width,
            order,
        })
    }

    /// Translates a subquery's sort order to the columns that the outer query sees (`convert_subquery_pathkeys`).
    pub(crate) fn convert_subquery_order(
        &mut self,
        range: usize,
        level: &crate::planner::level::Level,
        order: &[PathKey],
    ) -> PgResult<Vec<PathKey>> {
        let used = self.builder.used_columns(range);
        let mut result = Vec::new();
        for key in order {
            if let Some(wanted) = self.matching_outer_path_key(range, level, key) {
                self.push_key_unless_redundant(&mut result, wanted);
                continue;
            }
            let class = &level.equivalence_classes[key.equivalence_class];
            let column =
                level.targets.iter().filter(|entry| !entry.junk).enumerate().find_map(|(column, entry)| {
                    let value = crate::planner::conditions::equivalence::strip_relabel(&entry.expr);
                    let member = class
                        .members
                        .iter()
                        .find(|member| !member.is_constant && crate::equal::exprs_equal(&member.expr, value));
                    Some((column, member?))
                });
            let Some((column, member)) = column.filter(|&(column, _)| used.contains(&(column as i16 + 1)))
            else {
                break;
            };
            let ty = self.builder.ranges[range].column_types[column];
            let var = crate::builder::column_var(range, column as i16 + 1, ty);
            let class =
                self.equivalence_class_for_sort(&var, (key.family, member.type_oid), class.collation)?;
            let equivalence_class = self.canonical_class(class);
            self.push_key_unless_redundant(&mut result, PathKey { equivalence_class, ..*key });
        }
        Ok(result)
    }
}

/// The average total width of the referenced columns, in bytes.
pub(crate) fn range_width(builder: &Builder<'_>, range: usize) -> PgResult<i32> {
    let columns = &builder.ranges[range].column_types;
    let of_column = |attno: i16| match columns.get(attno as usize - 1) {
        Some(ty) => builder.value_width(&crate::builder::column_var(range, attno, *ty)),
        None => Ok(4),
    };
    let widths = builder.used_columns(range).into_iter().map(|attno| match attno {
        1.. => of_column(attno),
        0 => (1..=columns.len() as i16).map(of_column).sum(),
        -1 => Ok(6),
        _ => Ok(4),
    });
    widths.sum()
}

/// How many rows a FROM function is expected to return.
pub(crate) fn function_rows(builder: &Builder<'_>, call: &Expr) -> PgResult<f64> {
    let Expr::Call(call) = call else { return Ok(1.0) };
    if !call.returns_set {
        return Ok(1.0);
    }
    let Some(facts) = builder.ctx.catalog.proc(call.proc_oid)? else { return Ok(1000.0) };
    if facts.native_function_name().starts_with("generate_series")
        && let Some(rows) = generate_series_rows(&call.args)
    {
        return Ok(clamp_rows(rows));
    }
    // This is a transition table in a custom plan, whose row count is known.
    if let ("", [_, Expr::Const { value: redoubt_functions::Datum::Int8(rows), .. }]) =
        (&*call.name, &call.args[..])
    {
        return Ok(clamp_rows(*rows as f64));
    }
    if facts.native_function_name().ends_with("_unnest") && call.args.len() == 1 {
        return Ok(clamp_rows(cost::estimate_array_length(&call.args[0])));
    }
    Ok(clamp_rows(facts.rows))
}

/// Rows of `generate_series` over integer constants.
fn generate_series_rows(args: &[Expr]) -> Option<f64> {
    let number = |expr: &Expr| match expr {
        Expr::Const { value: Datum::Int4(value), .. } => Some(f64::from(*value)),
        Expr::Const { value: Datum::Int8(value), .. } => Some(*value as f64),
        _ => None,
    };
    let (start, stop) = (number(args.first()?)?, number(args.get(1)?)?);
    let step = args.get(2).map_or(Some(1.0), number)?;
    (step != 0.0).then(|| ((stop - start + step) / step).floor())
}

/// The expected fraction of a table that a sample returns, or a tenth if that is not known before execution.
fn sampled_fraction(sample: &TableSample, tuples: f64) -> f64 {
    let percent = match &sample.args[0] {
        Expr::Const { value: Datum::Float4(percent), .. } => f64::from(*percent),
        Expr::Const { value: Datum::Int8(rows), .. } => (100.0 * *rows as f64 / tuples).min(100.0),
        // Time is the limit, and is assumed to suffice.
        Expr::Const { value: Datum::Float8(_), .. } => 100.0,
        _ => 10.0,
    };
    if (0.0..=100.0).contains(&percent) { percent / 100.0 } else { 0.1 }
}

/// Returns the output column that is the only key of a query's DISTINCT or GROUP BY. It may be used only for estimates.
fn unique_column(query: &Query) -> Option<i16> {
    let keys = match &query.distinct {
        Some(Distinct::All(keys) | Distinct::On(keys)) => keys,
        None => &query.group_by,
    };
    let [key] = keys[..] else { return None };
    Some(key.target as i16 + 1)
}
