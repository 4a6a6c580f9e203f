//! The session settings that affect the planner.

use super::RewriteSet;

/// The settings that steer planning, with PostgreSQL's names and defaults.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct PlannerSettings {
    pub seq_page_cost: f64,
    pub random_page_cost: f64,
    pub cpu_tuple_cost: f64,
    pub cpu_index_tuple_cost: f64,
    pub cpu_operator_cost: f64,
    /// `effective_cache_size`, in pages.
    pub effective_cache_size_pages: f64,
    /// `work_mem`, in kilobytes.
    pub work_mem_kb: i64,
    pub hash_mem_multiplier: f64,
    pub cursor_tuple_fraction: f64,
    pub from_collapse_limit: usize,
    pub join_collapse_limit: usize,
    /// Planning fails if [`crate::Plan::prunable_partition_count`] exceeds this limit. This is not a user setting.
    pub max_prunable_partitions: usize,
    pub enable_seqscan: bool,
    pub enable_indexscan: bool,
    pub enable_indexonlyscan: bool,
    pub enable_bitmapscan: bool,
    pub enable_tidscan: bool,
    pub enable_sort: bool,
    pub enable_hashagg: bool,
    pub enable_nestloop: bool,
    pub enable_material: bool,
    /// Whether the planner may use Memoize nodes (`enable_memoize`).
    pub enable_memoize: bool,
    /// Whether the planner may use incremental sorts (`enable_incremental_sort`).
    pub enable_incremental_sort: bool,
    pub enable_mergejoin: bool,
    pub enable_hashjoin: bool,
    /// Whether partitions that cannot contain matching rows are skipped.
    pub enable_partition_pruning: bool,
    pub enable_partitionwise_join: bool,
    pub enable_partitionwise_aggregate: bool,
    pub constraint_exclusion: ConstraintExclusion,
    /// Whether correlated aggregate subqueries are converted to joins with a grouped subquery where possible.
    pub decorrelates_aggregates: bool,
    /// Whether scans discard the rows that have no match in a join's hash table. The cost model then assumes that a
    /// probe costs the same for any number of keys.
    pub has_runtime_join_filters: bool,
    /// Whether semi and anti joins build their hash table from the smaller side.
    pub semi_joins_hash_smaller_side: bool,
    pub rewrites: RewriteSet,
    /// Whether a WITH query over tables is inlined at each of several references, unless it is declared MATERIALIZED.
    pub inlines_shared_ctes: bool,
    /// Whether each plan is checked for the columns, row marks and orders that its nodes need (`redoubt.verify_plans`).
    pub verifies_plans: bool,
    /// Whether every row is rechecked before it is changed or locked, as after a concurrent update
    /// (`redoubt.recheck_all_rows`).
    pub rechecks_all_rows: bool,
    /// Whether nested loops and data changes always compute rows in advance (`redoubt.always_look_ahead`). Normally
    /// they do so only when pages are not cached.
    pub always_computes_rows_ahead: bool,
    /// The maximum batch size of an index scan (`redoubt.batch_rows`). It limits both the first batch of index entries
    /// that the scan copies, and the rows that it fetches in one visit to a page.
    pub index_scan_batch_rows: usize,
    /// The statement's hints. This is not a user setting.
    pub hints: Option<std::sync::Arc<crate::hints::Hints>>,
    /// The indexes to assume and to ignore, for a plan that will only be explained. This is not a user setting.
    pub hypothetical_indexes: Option<std::sync::Arc<crate::hypothetical::HypotheticalIndexes>>,
}

/// The setting `constraint_exclusion`: which tables' constraints are compared with a query's conditions in order to
/// skip their scans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConstraintExclusion {
    /// Constraint exclusion is not used for any table.
    Off,
    /// Constraint exclusion is used for tables in inheritance trees and in branches of UNION ALL.
    Partition,
    /// Constraint exclusion is used for all tables.
    On,
}

impl Default for PlannerSettings {
    fn default() -> Self {
        PlannerSettings {
            seq_page_cost: 1.0,
            random_page_cost: 4.0,
            cpu_tuple_cost: 0.01,
            cpu_index_tuple_cost: 0.005,
            cpu_operator_cost: 0.0025,
            effective_cache_size_pages: 524_288.0,
            work_mem_kb: 4096,
            hash_mem_multiplier: 2.0,
            cursor_tuple_fraction: 0.1,
            from_collapse_limit: 8,
            join_collapse_limit: 8,
            max_prunable_partitions: usize::MAX,
            enable_seqscan: true,
            enable_indexscan: true,
            enable_indexonlyscan: true,
            enable_bitmapscan: true,
            enable_tidscan: true,
            enable_sort: true,
            enable_hashagg: true,
            enable_nestloop: true,
            enable_material: true,
            enable_memoize: true,
            enable_incremental_sort: true,
            enable_mergejoin: true,
            enable_hashjoin: true,
            enable_partition_pruning: true,
            enable_partitionwise_join: false,
            enable_partitionwise_aggregate: false,
            constraint_exclusion: ConstraintExclusion::Partition,
            decorrelates_aggregates: false,
            has_runtime_join_filters: false,
            semi_joins_hash_smaller_side: false,
            rewrites: RewriteSet::ALL,
            inlines_shared_ctes: false,
            verifies_plans: false,
            rechecks_all_rows: false,
            always_computes_rows_ahead: false,
            index_scan_batch_rows: 1024,
            hints: None,
            hypothetical_indexes: None,
        }
    }
}
