//! Memoize paths, which cache the inner side of a nested loop when the outer rows repeat its parameter values.
//!
//! Nothing on the inner side may be volatile. Cache keys are compared by their bytes. It is therefore safe if two
//! values that are equal but not identical give different rows.

use super::*;
use crate::planner::inspect;
use crate::planner::path::upper;
use redoubt_analyze::properties;

/// The highest expected miss ratio for which a Memoize cache is used. The expected gain must be large, because the
/// number of distinct keys is only an estimate.
const MAX_MISS_RATIO: f64 = 0.5;
/// The overhead of a cached row or key, in addition to its values.
const ENTRY_OVERHEAD_BYTES: f64 = 64.0;

/// The keys by which a Memoize node would cache the rows of one inner path.
#[derive(Default)]
pub(super) struct MemoizeCacheKeys {
    /// The expressions that form the Memoize cache key. Empty if the path's results cannot be cached.
    exprs: Vec<Expr>,
    /// The number of distinct keys, not limited by the number of outer rows.
    distinct_count: f64,
    /// The size in bytes of the cached rows for one key, or 0 if it does not matter whether they fit in the cache.
    result_bytes: f64,
    first_row_only: bool,
}

impl LevelPlanner<'_, '_> {
    /// Returns the inner path under a Memoize node, with the cost of an average scan. The cache keys are saved in
    /// `keys` once computed, so that calls for other outer paths can reuse them.
    pub(super) fn memoize_path(
        &self,
        pair: &JoinPair<'_>,
        outer: &Path,
        inner: &Rc<Path>,
        keys: &mut Option<MemoizeCacheKeys>,
    ) -> PgResult<Option<Rc<Path>>> {
        let settings = self.builder.ctx.settings;
        let may_recheck = self.builder.may_recheck_rows();
        let is_allowed = pair.methods.memoize_hint.unwrap_or(settings.enable_memoize);
        if !is_allowed || may_recheck || !inner.required_outer.overlaps(pair.outer) || outer.rows < 2.0 {
            return Ok(None);
        }
        if keys.is_none() {
            *keys = Some(self.cache_keys(pair, inner)?);
        }
        let Some(keys) = keys.as_ref().filter(|keys| !keys.exprs.is_empty()) else { return Ok(None) };
        let distinct = clamp_rows(keys.distinct_count.min(outer.rows));
        let misses = distinct / outer.rows;
        let pays = misses <= MAX_MISS_RATIO || pair.methods.memoize_hint.is_some();
        if !pays || distinct * keys.result_bytes > settings.work_mem_kb as f64 * 1024.0 {
            return Ok(None);
        }
        let startup = inner.startup_cost * misses + settings.cpu_tuple_cost;
        let total =
            inner.total_cost * misses + settings.cpu_tuple_cost + settings.cpu_operator_cost * inner.rows;
        let kind = |input| PathKind::Memoize {
            input,
            keys: keys.exprs.clone(),
            first_row_only: keys.first_row_only,
        };
        Ok(Some(upper::wrap_path(inner, startup, total, inner.rows, Vec::new(), kind)))
    }

    fn cache_keys(&self, pair: &JoinPair<'_>, inner: &Path) -> PgResult<MemoizeCacheKeys> {
        let mut keys = match inner.kind {
            PathKind::Subquery { rt_index, .. } => MemoizeCacheKeys {
                exprs: self.base_rels[&rt_index].memoize_keys.clone(),
                ..MemoizeCacheKeys::default()
            },
            _ => self.scan_cache_keys(pair, inner)?,
        };
        if !keys.exprs.is_empty() {
            keys.distinct_count = self.estimate_groups(&keys.exprs, f64::INFINITY)?;
        }
        Ok(keys)
    }

    /// Returns the Memoize keys for an inner table scan: the outer columns that it reads, provided that they have
    /// statistics.
    fn scan_cache_keys(&self, pair: &JoinPair<'_>, inner: &Path) -> PgResult<MemoizeCacheKeys> {
        let (true, Some(range)) = (self.is_table_scan(inner), inner.relids.only_member()) else {
            return Ok(MemoizeCacheKeys::default());
        };
        let (base, tested) = (&self.base_rels[&range], enforced_join_clauses(inner));
        // Only complete results are cached, and these joins stop the inner scan early.
        let stops_early = matches!(pair.join_type, JoinType::Semi | JoinType::Anti)
            || pair.stops_at_first_match && !non_key_clauses(&pair.clauses, &tested).is_empty();
        if stops_early
            || !inner.required_outer.is_subset_of(pair.outer)
            || !base.lateral_relids.is_empty()
            || tested.iter().chain(&base.restrictions).any(|clause| properties::is_volatile(&clause.expr))
        {
            return Ok(MemoizeCacheKeys::default());
        }
        let mut keys = Vec::new();
        for clause in &tested {
            inspect::for_each_var(&clause.expr, &mut |var| {
                if pair.outer.contains(var.rt) && !keys.contains(&Expr::Var(*var)) {
                    keys.push(Expr::Var(*var));
                }
            });
        }
        for key in &keys {
            if self
                .column_stat_data(key)?
                .is_none_or(|facts| facts.stats.is_none_or(|stats| stats.n_distinct == 0.0))
            {
                return Ok(MemoizeCacheKeys::default());
            }
        }
        let row_bytes = ENTRY_OVERHEAD_BYTES
            + f64::from(inner.width)
            + (self.builder.used_columns(range).len() * size_of::<redoubt_functions::Datum>()) as f64;
        let result_bytes = 2.0 * ENTRY_OVERHEAD_BYTES + inner.rows * row_bytes;
        Ok(MemoizeCacheKeys {
            exprs: keys,
            distinct_count: 0.0,
            result_bytes,
            first_row_only: pair.stops_at_first_match,
        })
    }
}
