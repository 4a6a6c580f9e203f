//! Nested loop paths, which combine each outer path with each inner path.

use super::memoize::MemoizeCacheKeys;
use super::*;
use crate::planner::estimate::cost::clauses_cost;
use crate::planner::prep::pullup::scalar_function_call;

/// The row estimate below which a nested loop appears cheaper than a hash join.
const LOW_ROW_ESTIMATE: f64 = 5.0;

/// An inner path, with lazily computed data that is the same for all outer paths.
struct InnerSide<'p> {
    path: &'p Rc<Path>,
    /// The join clauses that the inner path does not test itself.
    remaining_clauses: Option<ClauseList>,
    /// The size of the join, if it is parameterized.
    parameterized_size: Option<JoinSize>,
    cache_keys: Option<MemoizeCacheKeys>,
}

impl LevelPlanner<'_, '_> {
    pub(super) fn add_nested_loop_paths(
        &self,
        pair: &JoinPair<'_>,
        found: &mut CandidatePaths,
    ) -> PgResult<()> {
        if matches!(pair.join_type, JoinType::Right | JoinType::Full) {
            return Ok(());
        }
        let settings = self.builder.ctx.settings;
        let material = path::cheapest_total(&pair.inner_paths)
            .filter(|inner| settings.enable_material && !materializes_output(inner))
            .map(|inner| material_path(settings, inner));
        let can_hash =
            pair.methods.allows_hash_join && pair.clauses.iter().any(|clause| is_hash_key(pair, clause));
        let inners = pair.inner_paths.iter().chain(&material);
        let mut sides = Vec::from_iter(inners.map(|path| InnerSide {
            path,
            remaining_clauses: None,
            parameterized_size: None,
            cache_keys: None,
        }));
        for outer in pair.outer_paths.iter().filter(|outer| !outer.required_outer.overlaps(pair.inner)) {
            let order = self.useful_join_order(pair, &outer.order);
            for side in &mut sides {
                let inner = side.path;
                // Every underestimate ends up as a single row. Hashing or materializing the inner side costs almost
                // nothing if the estimate is right, and avoids a quadratic join if it is wrong.
                let is_risky = outer.required_outer.is_empty()
                    && inner.required_outer.is_empty()
                    && (self.has_unreliable_low_estimate(outer)
                        || self.has_unreliable_low_estimate(inner)
                        || outer.rows < LOW_ROW_ESTIMATE && !self.is_table_scan(inner));
                if is_risky
                    && (can_hash
                        || material.is_some()
                            && !materializes_output(inner)
                            && !matches!(inner.kind, PathKind::Values { .. }))
                {
                    continue;
                }
                self.try_nested_loop_path(pair, (outer, order), side, found)?;
            }
        }
        Ok(())
    }

    /// Whether to keep a join path that needs parameters from relations outside the join. Those relations can usually
    /// be joined first instead, and keeping every such path makes planning many times slower.
    fn should_keep_parameterized_join(&self, pair: &JoinPair<'_>, inner: &Path, needed: &RelSet) -> bool {
        if needed.is_empty() {
            return true;
        }
        let (joined, needed) = (pair.join_relids, needed.difference(&pair.outside_lateral_rels));
        let is_partly_met = inner.required_outer.overlaps(pair.outer);
        if needed.is_empty() || inner.required_outer.overlaps(&needed) {
            return needed.is_empty() || is_partly_met;
        }
        let comes_later = |join: &SpecialJoin| {
            joined.overlaps(&join.min_right)
                && !joined.overlaps(&join.min_left)
                && !needed.overlaps(&join.min_right)
        };
        !needed.overlaps(&self.join_search_rels) || self.special_joins.iter().any(comes_later)
    }

    /// Whether a path has a low row estimate that is unreliable, such as that of a join or subquery.
    fn has_unreliable_low_estimate(&self, path: &Path) -> bool {
        let is_scalar_function = |range: usize| {
            scalar_function_call(&self.query.rtable[self.builder.local_range_indexes[range]]).is_some()
        };
        path.rows < LOW_ROW_ESTIMATE
            && !self.is_table_scan(path)
            && !matches!(path.kind, PathKind::Function { rt_index, .. } if is_scalar_function(rt_index))
    }

    fn try_nested_loop_path(
        &self,
        pair: &JoinPair<'_>,
        (outer, order): (&Rc<Path>, &[PathKey]),
        side: &mut InnerSide<'_>,
        found: &mut CandidatePaths,
    ) -> PgResult<()> {
        let plain = side.path;
        let needed = outer.required_outer.union(&plain.required_outer.difference(pair.outer));
        if !self.should_keep_parameterized_join(pair, plain, &needed) {
            return Ok(());
        }
        let rows =
            if needed.is_empty() { pair.rows } else { self.parameterized_join_rows(pair, outer, side)? };
        let settings = self.builder.ctx.settings;
        // Each outer row after the first costs at least this much, for any inner side and even with a cache.
        let per_row = settings.cpu_tuple_cost.min(cost::rescan_cost(settings, plain).startup);
        let least = PathSummary {
            startup_cost: outer.startup_cost,
            total_cost: outer.total_cost + per_row * (outer.rows - 1.0).max(0.0),
            rows,
            required_outer: &needed,
            order,
        };
        if found.would_reject(&least) {
            return Ok(());
        }
        let memoized = self.memoize_path(pair, outer, plain, &mut side.cache_keys)?;
        let inner = memoized.as_ref().unwrap_or(plain);
        let clauses = &*side
            .remaining_clauses
            .get_or_insert_with(|| non_key_clauses(&pair.clauses, &enforced_join_clauses(plain)));
        let qual_cost = clauses_cost(self.builder, clauses.iter().chain(&pair.filter))?;
        let inner_uses_index = clauses.is_empty()
            && !inner.required_outer.is_empty()
            && !matches!(inner.kind, PathKind::Memoize { .. });
        let costing =
            JoinCostInputs { settings, qual_cost, match_factors: pair.match_factors, inner_uses_index };
        let mut cost = join_cost::nested_loop_cost(&costing, outer, inner);
        if !pair.methods.allows_nested_loop {
            cost.startup += DISABLE_COST;
            cost.total += DISABLE_COST;
        }
        found.add_unless_dominated(
            pair,
            &PathSummary { startup_cost: cost.startup, total_cost: cost.total, ..least },
            || PathKind::NestLoop(self.join_path(pair, outer, inner, clauses.to_vec())),
        );
        Ok(())
    }

    /// Estimates the rows of a join whose inputs are parameterized.
    fn parameterized_join_rows(
        &self,
        pair: &JoinPair<'_>,
        outer: &Path,
        side: &mut InnerSide<'_>,
    ) -> PgResult<f64> {
        let size = match side.parameterized_size {
            Some(known) => known,
            None => {
                let tested = enforced_join_clauses(side.path);
                let mut clauses = non_key_clauses(&pair.clauses, &tested);
                clauses.extend(non_key_clauses(&pair.filter, &tested));
                self.join_size(pair.join_type, side.path.rows, (pair.outer, pair.inner), &clauses)?
            }
        };
        side.parameterized_size = Some(size);
        Ok(size.rows(outer.rows).min(pair.rows))
    }
}

/// Whether a path stores its rows, so that a rescan costs no more than reading them.
fn materializes_output(path: &Path) -> bool {
    matches!(
        path.kind,
        PathKind::Material(_) | PathKind::Cte { .. } | PathKind::Sort { .. } | PathKind::Function { .. }
    )
}

fn material_path(settings: &crate::metadata::PlannerSettings, sub: &Rc<Path>) -> Rc<Path> {
    let cost = cost::material_cost(settings, sub);
    path::upper::wrap_path(sub, cost.startup, cost.total, sub.rows, sub.order.clone(), PathKind::Material)
}
