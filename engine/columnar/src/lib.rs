//! DataFusion as a second executor, for aggregates and joins over many rows.
//!
//! This is the only crate that depends on DataFusion and Arrow. The planner's plan still defines what a statement
//! computes. [`offload_subtrees`] and [`offload_whole_plan`] insert a node above the subtrees that run here, and
//! [`DataFusionExecutor`] runs them when the row executor reaches that node. See `README.md`.

mod accumulate;
mod accumulate_distinct;
mod accumulate_numeric;
mod aggregate;
mod batch_sums;
mod cache;
mod cache_file;
mod chain;
mod choose;
mod decimal;
mod decode;
mod distributed;
mod error;
mod evaluate;
mod flow;
mod heap_scan;
mod integer_kernels;
mod kernels;
mod key_filter;
mod memory;
mod numeric_kernels;
mod ordered_input;
mod packed;
mod predicate;
mod program_exec;
mod repeat;
mod repr;
mod rerun;
mod row_group_reader;
mod row_group_version;
mod run;
mod session_values;
mod spill;
mod spilling;
mod splice;
mod steps;
mod subquery;
mod supplied;
mod tasks;
mod text_kernels;
mod time_kernels;
mod transition;
mod translate;
mod user_types;
mod verified;
mod views;
mod window;
mod work_stealing;

pub use cache::{CachedTable, cached_tables, recently_scanned_tables};
pub use cache_file::enable_cache_file;
pub use choose::{
    EXECUTOR_NAME, INDEX_LOOKUP_COST_FACTOR, RescanCosts, index_savings_if_cached, offload_subtrees,
    offload_whole_plan, runs_subqueries_once, total_cost, uses_indexes,
};
pub use distributed::{DistributionOptions, PeerConnections, ReadReplicaDirectory};
pub use row_group_reader::{prewarm, refresh_cached_columns};
pub use run::DataFusionExecutor;
pub use user_types::with_base_types;
