//! DataFusion as a second executor, for aggregates and joins over many rows.
//!
//! This is the only crate that depends on DataFusion and Arrow. The planner's plan still defines what a statement
//! computes. [`offload_subtrees`] and [`offload_all`] insert a node above the subtrees that run here, and
//! [`DataFusion`] runs them when the row executor reaches that node. See `README.md`.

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
mod edition;
mod error;
mod evaluate;
mod flow;
mod heap_scan;
mod integer_kernels;
mod kernels;
mod key_filter;
mod memory;
mod numeric_kernels;
mod packed;
mod predicate;
mod program_exec;
mod repeat;
mod repr;
mod rerun;
mod run;
mod session_values;
mod shares;
mod spill;
mod spilling;
mod splice;
mod steps;
mod stretches;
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
mod waiting;
mod window;

pub use cache::{CachedTable, cached_tables, tables_in_use};
pub use cache_file::cache_columns_in_file;
pub use choose::{
    INDEX_FACTOR, NAME, Rescans, offload_all, offload_parts, runs_subqueries_once, saved_in_memory,
    total_cost, uses_indexes,
};
pub use distributed::{Peers, Readers, Sharing};
pub use run::DataFusion;
pub use stretches::{prewarm, renew};
pub use user_types::with_base_types;
