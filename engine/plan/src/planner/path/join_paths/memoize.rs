//! A cache over the inner side of a nested loop, where the outer rows repeat the values that it depends on.
//!
//! Nothing on that side may be volatile. Keys are compared by their bytes, so equal values need not give equal rows.

use super::*;
use crate::planner::inspect;
use crate::planner::path::finish;
use redoubt_analyze::properties;

/// The number of distinct keys is a guess, so a cache has to promise a clear gain.
const MAX_MISS_RATIO: f64 = 0.5;
/// What a cached row or key takes besides its values.
const ENTRY_BYTES: f64 = 64.0;

impl LevelPlanner<'_, '_> {
    /// The inner path under a cache, at the cost of an average scan.
    pub(super) fn memoized(
        &self,
        pair: &Pair<'_>,
        outer: &Path,
        inner: &Rc<Path>,
    ) -> PgResult<Option<Rc<Path>>> {
        let settings = self.builder.ctx.settings;
        let may_recheck = self.builder.rechecks || !self.query.row_marks.is_empty();
        if !settings.enable_memoize || may_recheck || !inner.outer.overlaps(pair.outer) || outer.rows < 2.0 {
            return Ok(None);
        }
        let (keys, first_row_only) = match inner.kind {
            PathKind::Subquery { range, .. } => (self.bases[&range].cache_keys.clone(), false),
            _ => (self.scan_cache_keys(pair, outer, inner)?, pair.single_match),
        };
        if keys.is_empty() {
            return Ok(None);
        }
        let misses = self.estimate_groups(&keys, outer.rows)? / outer.rows;
        let startup = inner.startup * misses + settings.cpu_tuple_cost;
        let total = inner.total * misses + settings.cpu_tuple_cost + settings.cpu_operator_cost * inner.rows;
        let kind = |sub| PathKind::Memoize { sub, keys, first_row_only };
        Ok((misses <= MAX_MISS_RATIO)
            .then(|| finish::over(inner, startup, total, inner.rows, Vec::new(), kind)))
    }

    /// The outer columns that a table's scan reads; none unless statistics say that all its results fit in the cache.
    fn scan_cache_keys(&self, pair: &Pair<'_>, outer: &Path, inner: &Path) -> PgResult<Vec<Expr>> {
        let (true, Some(range)) = (self.is_table(inner), inner.relids.singleton()) else {
            return Ok(Vec::new());
        };
        let (base, tested) = (&self.bases[&range], tested_inside(inner));
        // Only complete results are kept, and these joins leave a scan at some row.
        let stops_early = matches!(pair.join, JoinType::Semi | JoinType::Anti)
            || pair.single_match && !without(&pair.clauses, &tested).is_empty();
        if stops_early
            || !inner.outer.is_subset_of(pair.outer)
            || !base.lateral.is_empty()
            || tested.iter().chain(&base.restrictions).any(|clause| properties::is_volatile(&clause.expr))
        {
            return Ok(Vec::new());
        }
        let mut keys = Vec::new();
        for clause in &tested {
            inspect::each_var(&clause.expr, &mut |var| {
                if pair.outer.contains(var.rt) && !keys.contains(&Expr::Var(*var)) {
                    keys.push(Expr::Var(*var));
                }
            });
        }
        for key in &keys {
            if self
                .column_facts(key)?
                .is_none_or(|facts| facts.stats.is_none_or(|stats| stats.distinct == 0.0))
            {
                return Ok(Vec::new());
            }
        }
        let row_bytes = ENTRY_BYTES
            + f64::from(inner.width)
            + (self.builder.used_columns(range).len() * size_of::<redoubt_functions::Datum>()) as f64;
        let bytes = self.estimate_groups(&keys, outer.rows)? * (2.0 * ENTRY_BYTES + inner.rows * row_bytes);
        Ok(if bytes <= self.builder.ctx.settings.work_mem_kb as f64 * 1024.0 { keys } else { Vec::new() })
    }
}
