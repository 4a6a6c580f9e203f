//! Bitmap scan paths, which combine several indexes or the arms of an OR (`generate_bitmap_or_paths` and
//! `choose_bitmap_and` in PostgreSQL's indxpath.c, with costs from costsize.c).

use super::index_paths::is_index_predicate_implied;
use super::order::DISABLE_COST;
use super::parameterized_subquery::enclosing_loop_count;
use super::partial_index::unimplied_predicate_parts;
use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::hints::HintMethodSet;
use crate::metadata::{IndexForm, IndexInfo};
use crate::planner::conditions::clause::{Clause, split_conjuncts};
use crate::planner::conditions::implication::implies;
use crate::planner::estimate::cost::{clamp_rows, exprs_cost};
use crate::planner::estimate::index_cost::{brin_correlation, pages_fetched};
use crate::planner::level::LevelPlanner;
use crate::planner::path::{BitmapKind, BitmapPath, IndexClause, Path, PathKind};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use std::rc::Rc;
use std::sync::Arc;

/// The share of a table that a BRIN scan is expected to read if its block ranges have stray values. One such value can
/// make a range match most searches, and the statistics do not show whether it does.
const BRIN_STRAY_TABLE_SHARE: f64 = 0.125;

/// The cost of a union or intersection of two bitmaps, in operator calls.
const COMBINE_COST_IN_OPERATORS: f64 = 100.0;
/// The number of cheapest bitmaps considered for an intersection. It is limited because the search tries every pair.
const MAX_INTERSECTION_CANDIDATES: usize = 20;

impl LevelPlanner<'_, '_> {
    /// Adds the best bitmap scan for a table's own restrictions, if an index applies, and its parameterized bitmap
    /// scans.
    pub(crate) fn add_bitmap_paths(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let loops = enclosing_loop_count(self.builder, clauses.iter());
        if let Some(bitmap) = self.best_bitmap(range, clauses, clauses, loops)? {
            self.add_path(paths, self.bitmap_heap_path(range, &bitmap, clauses, loops)?);
        }
        if self.builder.ranges[range].parent.is_some() || !self.has_bitmap_only_join_clause(range)? {
            return Ok(());
        }
        for outer in self.joinable_rel_sets(range) {
            let joins = self.parameterized_clauses(range, &outer)?;
            if let Some(path) = self.parameterized_bitmap_path(range, &joins, &outer)? {
                self.add_path(paths, path);
            }
        }
        Ok(())
    }

    /// Whether a join condition of a table can use its indexes only through a bitmap scan.
    fn has_bitmap_only_join_clause(&mut self, range: usize) -> PgResult<bool> {
        for index in Vec::from_iter(self.bitmap_indexes(range).cloned()) {
            if !self.indexable_join_clauses(range, &index)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(self.movable_join_clauses(range).any(|join| needs_bitmap(&join)))
    }

    fn bitmap_indexes(&self, range: usize) -> impl Iterator<Item = &Arc<IndexInfo>> {
        let base = &self.base_rels[&range];
        base.indexes
            .iter()
            .filter(move |index| index.valid && (index.is_bitmap_only() || base.allows_only_bitmap_scans()))
    }

    /// Returns a bitmap scan parameterized by other relations, if the join conditions can use indexes only through a
    /// bitmap.
    pub(crate) fn parameterized_bitmap_path(
        &mut self,
        range: usize,
        joins: &[Rc<Clause>],
        outer: &RelSet,
    ) -> PgResult<Option<Path>> {
        let mut is_needed = joins.iter().any(|join| needs_bitmap(join));
        for index in self.bitmap_indexes(range) {
            is_needed |= !self.match_clauses(range, index, joins)?.is_empty();
        }
        if !is_needed {
            return Ok(None);
        }
        let all = [&self.base_rels[&range].restrictions[..], joins].concat();
        let loops = self.loop_count(outer);
        let bitmap = self.best_bitmap(range, &all, &all, loops)?;
        let is_driven = |expr: &Expr| self.local_relids(expr).overlaps(outer);
        let Some(bitmap) = bitmap.filter(|bitmap| bitmap.exprs.iter().any(is_driven)) else {
            return Ok(None);
        };
        let path = self.bitmap_heap_path(range, &bitmap, &all, loops)?;
        let rows = clamp_rows(path.rows * self.clauses_selectivity(joins)?);
        Ok(Some(Path { required_outer: outer.union(&path.required_outer), rows, ..path }))
    }

    /// Returns the best bitmap for a conjunction. `all` lists every condition that is known to hold at that point.
    fn best_bitmap(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
        all: &[Rc<Clause>],
        loops: f64,
    ) -> PgResult<Option<Rc<BitmapPath>>> {
        let mut candidates = self.index_bitmaps(range, clauses, all, loops)?;
        for clause in clauses {
            if let Expr::Or(arms) = &clause.expr {
                candidates.extend(self.bitmap_or_path(range, arms, all, loops)?);
            }
        }
        self.best_intersection(range, candidates, clauses, loops)
    }

    /// Returns a bitmap for each index that some of these clauses restrict. Any condition in `all` may make a partial
    /// index usable.
    fn index_bitmaps(
        &self,
        range: usize,
        clauses: &[Rc<Clause>],
        all: &[Rc<Clause>],
        loops: f64,
    ) -> PgResult<Vec<Rc<BitmapPath>>> {
        let mut found = Vec::new();
        let base = &self.base_rels[&range];
        for index in base.indexes.iter().filter(|index| index.valid && base.may_scan_index(index)) {
            let mut conditions = self.match_clauses(range, index, clauses)?;
            if !conditions.is_empty() && index.key_column_count > 1 && clauses.len() < all.len() {
                // In an arm of an OR, the enclosing conditions may restrict the index's other columns.
                conditions = self.match_clauses(range, index, all)?;
            }
            // Without a condition the whole index is read.
            let is_whole_of_use = || {
                clauses.len() == all.len()
                    && matches!(index.form, IndexForm::Btree | IndexForm::Gist(_))
                    && (index.predicate.is_some()
                        || !self.builder.ctx.settings.enable_indexscan
                            && self.query_order.is_empty()
                            && self.is_covering_index(range, index, all, &[]))
            };
            if (!conditions.is_empty() || is_whole_of_use())
                && is_index_predicate_implied(self.builder, range, index, all)?
            {
                found.push(Rc::new(self.index_bitmap(range, index, conditions, loops)?));
            }
        }
        Ok(found)
    }

    fn index_bitmap(
        &self,
        range: usize,
        index: &Arc<IndexInfo>,
        conditions: Vec<IndexClause>,
        loops: f64,
    ) -> PgResult<BitmapPath> {
        let base = &self.base_rels[&range];
        let cost = self.index_cost(base, index, &conditions, loops)?;
        let mut exprs: Vec<Expr> = Vec::with_capacity(conditions.len());
        for condition in &conditions {
            if !exprs.iter().any(|known| exprs_equal(known, &condition.clause.expr)) {
                exprs.push(condition.clause.expr.clone());
            }
        }
        // Lossy pages also contain rows outside the index's predicate, so it must be rechecked.
        if base.restrictions.iter().all(|clause| clause.security_level.is_none()) {
            exprs.extend(unimplied_predicate_parts(self.builder, range, index, &conditions)?);
        }
        Ok(BitmapPath {
            total_cost: cost.total_cost,
            selectivity: cost.selectivity,
            rows: clamp_rows(cost.selectivity * base.tuples),
            exprs,
            kind: BitmapKind::Index { index: index.clone(), conditions },
        })
    }

    /// Returns the union of one bitmap per arm of an OR, or `None` if an arm cannot use an index.
    fn bitmap_or_path(
        &mut self,
        range: usize,
        arms: &[Expr],
        all: &[Rc<Clause>],
        loops: f64,
    ) -> PgResult<Option<Rc<BitmapPath>>> {
        let mut parts = Vec::with_capacity(arms.len());
        for arm in arms {
            let mut conditions = Vec::new();
            split_conjuncts(arm.clone(), &mut conditions);
            let mut clauses = Vec::with_capacity(conditions.len());
            for condition in conditions {
                clauses.push(Rc::new(self.make_clause(condition, true, false, None, RelSet::new())?));
            }
            let mut usable = clauses.clone();
            usable.extend(all.iter().cloned());
            match self.best_bitmap(range, &clauses, &usable, loops)? {
                Some(part) => parts.push(part),
                None => return Ok(None),
            }
        }
        let tuples = self.base_rels[&range].tuples;
        let selectivity = parts.iter().map(|part| part.selectivity).sum::<f64>().min(1.0);
        let total_cost = combined_cost(self.builder, &parts, true);
        let exprs = vec![Expr::Or(parts.iter().map(|part| conjunction(&part.exprs)).collect())];
        let rows = clamp_rows(selectivity * tuples);
        Ok(Some(Rc::new(BitmapPath { kind: BitmapKind::Or(parts), total_cost, selectivity, rows, exprs })))
    }

    /// Returns the intersection of bitmaps that gives the cheapest scan. This is often a single bitmap.
    fn best_intersection(
        &self,
        range: usize,
        mut candidates: Vec<Rc<BitmapPath>>,
        clauses: &[Rc<Clause>],
        loops: f64,
    ) -> PgResult<Option<Rc<BitmapPath>>> {
        candidates.sort_by(|a, b| {
            let cost = bitmap_cost(self.builder, a).total_cmp(&bitmap_cost(self.builder, b));
            cost.then(a.selectivity.total_cmp(&b.selectivity))
        });
        candidates.truncate(MAX_INTERSECTION_CANDIDATES);
        let mut best: Option<(f64, Rc<BitmapPath>)> = None;
        for (at, first) in candidates.iter().enumerate() {
            let mut chosen = first.clone();
            let mut cost = self.bitmap_heap_cost(range, &chosen, clauses, loops)?.1;
            let mut parts = vec![first.clone()];
            for other in &candidates[at + 1..] {
                let overlaps = parts.iter().any(|part| {
                    part.exprs.iter().any(|expr| other.exprs.iter().any(|known| exprs_equal(known, expr)))
                });
                if overlaps {
                    continue;
                }
                parts.push(other.clone());
                let both = Rc::new(self.intersect_bitmaps(range, &parts));
                let new_cost = self.bitmap_heap_cost(range, &both, clauses, loops)?.1;
                if new_cost < cost {
                    (cost, chosen) = (new_cost, both);
                } else {
                    parts.pop();
                }
            }
            if best.as_ref().is_none_or(|(known, _)| cost < *known) {
                best = Some((cost, chosen));
            }
        }
        Ok(best.map(|(_, bitmap)| bitmap))
    }

    fn intersect_bitmaps(&self, range: usize, parts: &[Rc<BitmapPath>]) -> BitmapPath {
        let selectivity: f64 = parts.iter().map(|part| part.selectivity).product();
        BitmapPath {
            total_cost: combined_cost(self.builder, parts, false),
            selectivity,
            rows: clamp_rows(selectivity * self.base_rels[&range].tuples),
            exprs: parts.iter().flat_map(|part| part.exprs.iter().cloned()).collect(),
            kind: BitmapKind::And(parts.to_vec()),
        }
    }

    /// The startup and the total cost of reading the rows of a bitmap (`cost_bitmap_heap_scan`).
    fn bitmap_heap_cost(
        &self,
        range: usize,
        bitmap: &BitmapPath,
        clauses: &[Rc<Clause>],
        loops: f64,
    ) -> PgResult<(f64, f64)> {
        let settings = self.builder.ctx.settings;
        let base = &self.base_rels[&range];
        let tuples = clamp_rows(bitmap.selectivity * base.tuples);
        let table = base.pages.max(1.0);
        // A single scan reads each page at most once. Repeated scans find some pages in the cache.
        let mut pages = match loops > 1.0 {
            true => (pages_fetched(settings, tuples * loops, table, 0.0, self.total_table_pages()) / loops)
                .min(table),
            false => ((2.0 * table * tuples) / (2.0 * table + tuples)).min(table).ceil(),
        };
        // The rows that BRIN finds fill whole pages, as far as the column follows the table's order.
        if let BitmapKind::Index { index, conditions } = &bitmap.kind
            && let IndexForm::Brin(layout) = &index.form
        {
            let correlation = brin_correlation(self.builder, base, index, conditions)?.min(1.0);
            let range_rows = base.tuples * (f64::from(layout.pages_per_range) / table).min(1.0);
            let stray_chance = 1.0 - correlation.powf(range_rows);
            let fewest = (table * bitmap.selectivity.max(stray_chance * BRIN_STRAY_TABLE_SHARE)).ceil();
            pages -= correlation * correlation * (pages - fewest).max(0.0);
        }
        let (random, sequential) = (settings.random_page_cost, settings.seq_page_cost);
        let per_page =
            if pages >= 2.0 { random - (random - sequential) * (pages / table).sqrt() } else { random };
        let quals = exprs_cost(self.builder, clauses.iter().map(|clause| &clause.expr))?;
        let mut startup = bitmap_cost(self.builder, bitmap) + quals.startup;
        if !base.allows_method(HintMethodSet::BITMAP_SCAN, settings.enable_bitmapscan) {
            startup += DISABLE_COST;
        }
        let run = pages * per_page + (settings.cpu_tuple_cost + quals.total) * tuples;
        Ok((startup, startup + run))
    }

    /// Builds the bitmap heap scan path for a bitmap.
    fn bitmap_heap_path(
        &self,
        rt_index: usize,
        bitmap: &Rc<BitmapPath>,
        clauses: &[Rc<Clause>],
        loops: f64,
    ) -> PgResult<Path> {
        let (base, (startup_cost, total_cost)) =
            (&self.base_rels[&rt_index], self.bitmap_heap_cost(rt_index, bitmap, clauses, loops)?);
        let mut guaranteed = Vec::new();
        bitmap.collect_clauses(&mut guaranteed);
        for clause in clauses.iter().filter(|clause| matches!(clause.expr, Expr::Or(_))) {
            let certain =
                Vec::from_iter(bitmap.exprs.iter().filter(|expr| !bitmap.is_derived_condition(expr)));
            if implies(self.builder, &certain, &clause.expr)? {
                guaranteed.push(clause.clone());
            }
        }
        let tested = |clause: &&Rc<Clause>| {
            guaranteed.iter().any(|known| Rc::ptr_eq(known, clause))
                || bitmap
                    .exprs
                    .iter()
                    .any(|expr| exprs_equal(expr, &clause.expr) && !bitmap.is_derived_condition(expr))
        };
        Ok(Path {
            kind: PathKind::BitmapHeap {
                rt_index,
                bitmap: bitmap.clone(),
                filter: clauses.iter().filter(|clause| !tested(clause)).cloned().collect(),
                implied_clauses: guaranteed,
            },
            relids: RelSet::single(rt_index),
            required_outer: base.lateral_relids.clone(),
            rows: base.rows,
            startup_cost,
            total_cost,
            width: base.width,
            order: Vec::new(),
        })
    }
}

fn combined_cost(builder: &Builder<'_>, parts: &[Rc<BitmapPath>], union: bool) -> f64 {
    let operator = builder.ctx.settings.cpu_operator_cost;
    let mut total = 0.0;
    for (at, part) in parts.iter().enumerate() {
        total += bitmap_cost(builder, part);
        // An index scan adds its rows to a union as it finds them.
        if at > 0 && !(union && matches!(part.kind, BitmapKind::Index { .. })) {
            total += COMBINE_COST_IN_OPERATORS * operator;
        }
    }
    total
}

/// The cost of making a bitmap (`cost_bitmap_tree_node`).
fn bitmap_cost(builder: &Builder<'_>, bitmap: &BitmapPath) -> f64 {
    match &bitmap.kind {
        BitmapKind::Index { .. } => {
            bitmap.total_cost + 0.1 * builder.ctx.settings.cpu_operator_cost * bitmap.rows
        }
        _ => bitmap.total_cost,
    }
}

/// Whether a condition may need several index searches, which a plain index scan cannot combine.
fn needs_bitmap(clause: &Clause) -> bool {
    matches!(clause.expr, Expr::Or(_) | Expr::ScalarArrayOp { any: true, .. })
}

/// Combines several conditions with AND.
fn conjunction(exprs: &[Expr]) -> Expr {
    match exprs {
        [single] => single.clone(),
        several => Expr::And(several.to_vec()),
    }
}
