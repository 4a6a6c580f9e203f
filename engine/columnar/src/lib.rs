//! DataFusion as a second executor, for aggregates and joins over many rows.
//!
//! This is the only crate that depends on DataFusion and Arrow. The planner's plan still defines what a statement
//! computes. [`DataFusion`] inserts a node above the subtrees that run here, and runs them when the row executor
//! reaches that node. Only the binary imports this crate. See `README.md`.

mod accumulate;
mod accumulate_distinct;
mod accumulate_numeric;
mod aggregate;
mod array_kernels;
mod batch_sums;
mod cache;
mod cache_file;
mod chain;
mod choose;
mod decimal;
mod decode;
mod distributed;
mod engine;
mod error;
mod evaluate;
mod expand;
mod flow;
mod heap_scan;
mod integer_kernels;
mod jsonb_kernels;
mod kernels;
mod key_filter;
mod measures;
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

pub use engine::DataFusion;
