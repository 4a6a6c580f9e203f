//! The costs of joins (`cost_nestloop`, `cost_hashjoin` and `cost_mergejoin` in PostgreSQL's costsize.c).

use super::cost::{Cost, clamp_rows, rescan_cost, sort_cost, spill_pages};
use super::join_size::SemiJoinMatchFactors;
use crate::metadata::PlannerSettings;
use crate::planner::path::Path;

/// The overhead of a hash table entry in addition to its row, as PostgreSQL counts it.
const HASH_OVERHEAD_BYTES: f64 = 16.0 + 16.0;

/// The inputs of the join cost formulas, other than the two paths.
pub(crate) struct JoinCostInputs<'c> {
    pub settings: &'c PlannerSettings,
    /// The cost of the conditions that are not join keys.
    pub qual_cost: Cost,
    /// The estimates of how outer rows match the inner side. Set only if the inner scan stops at the first match.
    pub match_factors: Option<SemiJoinMatchFactors>,
    /// Whether the inner path finds its rows through an index on the join's columns.
    pub inner_uses_index: bool,
}

/// The cost of a nested loop.
pub(crate) fn nested_loop_cost(costing: &JoinCostInputs<'_>, outer: &Path, inner: &Path) -> Cost {
    let settings = costing.settings;
    let rescan = rescan_cost(settings, inner);
    let (outer_rows, inner_rows) = (outer.rows.max(1.0), inner.rows.max(1.0));
    let startup = outer.startup_cost + inner.startup_cost;
    let mut run = outer.total_cost - outer.startup_cost;
    if outer_rows > 1.0 {
        run += (outer_rows - 1.0) * rescan.startup;
    }
    let inner_run = inner.total_cost - inner.startup_cost;
    let rescan_run = rescan.total - rescan.startup;
    let tuples = match costing.match_factors {
        None => {
            run += inner_run;
            if outer_rows > 1.0 {
                run += (outer_rows - 1.0) * rescan_run;
            }
            outer_rows * inner_rows
        }
        Some(factors) => {
            let mut matched = (outer_rows * factors.matched_outer_fraction).round_ties_even();
            let mut unmatched = outer_rows - matched;
            let fraction = 2.0 / (factors.average_matches + 1.0);
            let mut tuples = matched * inner_rows * fraction;
            if costing.inner_uses_index {
                run += inner_run * fraction;
                if matched > 1.0 {
                    run += (matched - 1.0) * rescan_run * fraction;
                }
                run += unmatched * rescan_run / inner_rows;
            } else {
                tuples += unmatched * inner_rows;
                run += inner_run;
                if unmatched >= 1.0 {
                    unmatched -= 1.0;
                } else {
                    matched -= 1.0;
                }
                if matched > 0.0 {
                    run += matched * rescan_run * fraction;
                }
                if unmatched > 0.0 {
                    run += unmatched * rescan_run;
                }
            }
            tuples
        }
    };
    let startup = startup + costing.qual_cost.startup;
    run += (settings.cpu_tuple_cost + costing.qual_cost.total) * tuples;
    Cost { startup, total: startup + run }
}

/// The numbers of buckets and batches of a hash table (`ExecChooseHashTableSize`).
fn hash_bucket_and_batch_counts(settings: &PlannerSettings, rows: f64, width: i32) -> (f64, f64) {
    let row_bytes = HASH_OVERHEAD_BYTES + f64::from((width + 7) & !7);
    let memory = settings.work_mem_kb as f64 * 1024.0 * settings.hash_mem_multiplier;
    let inner_bytes = rows * row_bytes;
    let power = |n: f64| 2f64.powf(n.max(1.0).log2().ceil());
    let buckets = power(rows.max(1024.0));
    if inner_bytes + buckets * 8.0 > memory {
        let buckets = power((memory / (row_bytes + 8.0)).floor()).min(power(memory / 16.0)).max(1024.0);
        let batches = power((inner_bytes / (memory - buckets * 8.0).max(1.0)).ceil()).max(2.0);
        (buckets, batches)
    } else {
        (buckets, 1.0)
    }
}

/// The inputs of the hash join cost formula, in addition to [`JoinCostInputs`].
pub(crate) struct HashJoinCostInputs {
    pub key_count: f64,
    /// Cost of comparing the keys of one candidate pair.
    pub key_cost: f64,
    /// Distinct key values of the inner side; `None` if unknown.
    pub inner_distinct_keys: Option<f64>,
    /// The number of row pairs with equal keys.
    pub matching_pairs: f64,
    pub is_anti_join: bool,
}

/// The cost of a hash join.
pub(crate) fn hash_join_cost(
    costing: &JoinCostInputs<'_>,
    hash: &HashJoinCostInputs,
    outer: &Path,
    inner: &Path,
) -> Cost {
    let settings = costing.settings;
    let (outer_rows, inner_rows) = (outer.rows.max(1.0), inner.rows.max(1.0));
    let mut startup = outer.startup_cost + inner.total_cost;
    let mut run = outer.total_cost - outer.startup_cost;
    startup += (settings.cpu_operator_cost * hash.key_count + settings.cpu_tuple_cost) * inner_rows;
    run += settings.cpu_operator_cost * hash.key_count * outer_rows;
    let (buckets, batches) = hash_bucket_and_batch_counts(settings, inner_rows, inner.width);
    if batches > 1.0 {
        let (outer_pages, inner_pages) =
            (spill_pages(outer_rows, outer.width), spill_pages(inner_rows, inner.width));
        startup += settings.seq_page_cost * inner_pages;
        run += settings.seq_page_cost * (inner_pages + 2.0 * outer_pages);
    }
    let virtual_buckets = buckets * batches;
    let bucket_share = match hash.inner_distinct_keys {
        None => 0.1,
        Some(distinct) => (1.0 / distinct.max(1.0).min(virtual_buckets)).clamp(1.0e-6, 1.0),
    };
    let tuples = match costing.match_factors {
        None => {
            run += hash.key_cost * outer_rows * clamp_rows(inner_rows * bucket_share) * 0.5;
            hash.matching_pairs
        }
        Some(factors) => {
            let matched = (outer_rows * factors.matched_outer_fraction).round_ties_even();
            let fraction = 2.0 / (factors.average_matches + 1.0);
            run += hash.key_cost * matched * clamp_rows(inner_rows * bucket_share * fraction) * 0.5;
            run += hash.key_cost * (outer_rows - matched) * clamp_rows(inner_rows / virtual_buckets) * 0.05;
            if hash.is_anti_join { outer_rows - matched } else { matched }
        }
    };
    startup += costing.qual_cost.startup;
    run += (settings.cpu_tuple_cost + costing.qual_cost.total) * tuples;
    Cost { startup, total: startup + run }
}

/// The inputs of the merge join cost formula, in addition to [`JoinCostInputs`].
pub(crate) struct MergeJoinCostInputs {
    pub sort_outer: bool,
    pub sort_inner: bool,
    /// Cost of comparing the keys of one pair.
    pub key_cost: f64,
    /// The number of row pairs with equal keys.
    pub matching_pairs: f64,
    /// Whether each outer row needs only one match, so that the merge join need not rescan inner rows for outer rows
    /// with equal keys.
    pub skip_mark_restore: bool,
}

/// Returns the cost of a merge join, and whether its inner side should be materialized.
pub(crate) fn merge_join_cost(
    costing: &JoinCostInputs<'_>,
    merge: &MergeJoinCostInputs,
    outer: &Path,
    inner: &Path,
) -> (Cost, bool) {
    let settings = costing.settings;
    let (outer_rows, inner_rows) = (outer.rows.max(1.0), inner.rows.max(1.0));
    let sorted = |path: &Path, sort: bool| {
        if !sort {
            return Cost { startup: path.startup_cost, total: path.total_cost };
        }
        let cost = sort_cost(settings, path.rows, path.width, 0.0);
        Cost { startup: path.total_cost + cost.startup, total: path.total_cost + cost.total }
    };
    let outer_cost = sorted(outer, merge.sort_outer);
    let inner_cost = sorted(inner, merge.sort_inner);
    let mut startup = outer_cost.startup + inner_cost.startup;
    let mut run = outer_cost.total - outer_cost.startup;
    let inner_run = inner_cost.total - inner_cost.startup;
    let rescanned = if merge.skip_mark_restore { 0.0 } else { (merge.matching_pairs - inner_rows).max(0.0) };
    let ratio = 1.0 + rescanned / inner_rows;
    let bare = inner_run * ratio;
    let materialised = inner_run + settings.cpu_operator_cost * inner_rows * ratio;
    let needs_marks = !merge.skip_mark_restore;
    let material = if !needs_marks {
        false
    } else if settings.enable_material && materialised < bare {
        true
    } else {
        // Without a sort in between, the input may not support mark and restore.
        !merge.sort_inner && !supports_mark_restore(inner)
    };
    run += if material { materialised } else { bare };
    let comparisons = merge.key_cost * (outer_rows + inner_rows * ratio);
    run += comparisons;
    startup += costing.qual_cost.startup;
    run += (settings.cpu_tuple_cost + costing.qual_cost.total) * merge.matching_pairs;
    (Cost { startup, total: startup + run }, material)
}

/// Whether the PostgreSQL node that corresponds to a path supports mark and restore.
fn supports_mark_restore(path: &Path) -> bool {
    use crate::planner::path::PathKind;
    matches!(path.kind, PathKind::IndexScan { .. } | PathKind::Material(_) | PathKind::Sort { .. })
}
