//! The planner, which turns an analyzed query into a tree of physical nodes.
//!
//! [`plan()`] turns a typed query tree into a [`Plan`]. A plan is immutable and shareable. All its references are
//! resolved to positions (slots) in one array of values (the frame), so execution needs no lookups. Costs and choices
//! follow PostgreSQL's planner, so that EXPLAIN shows plans of the same shape.

pub mod aggregate;
pub mod bloom;
mod builder;
mod catalog_reader;
mod compile;
pub mod explain;
pub mod extended_stats;
mod flatten;
pub mod foreign;
pub mod hints;
pub mod hypothetical;
pub mod join;
pub mod metadata;
pub mod modify;
pub mod node;
mod offload;
pub mod partition;
mod planner;
pub mod program;
pub mod projection;
pub mod prune;
pub mod range;
mod relabel;
mod row_program;
pub mod scan;
pub mod slot;
pub mod subplan;
pub mod window;

use redoubt_analyze::equal;

pub use catalog_reader::{CatalogReader, Partitions, PlannerCache, PlannerHost, SampledTable};
pub use metadata::{PlanCatalog, PlannerContext, PlannerSettings};
pub use node::{NodeId, NodeKind, Plan, PlanNode};
pub use planner::{
    DISABLE_COST, children, is_null_on_null_input, is_predicate_implied, plan, plan_copy_from,
    prefers_skip_scan_for_array,
};
pub use redoubt_catalog::RelKind;
pub use relabel::{can_relabel, relabel, relabel_keeps_datum};
pub use row_program::{RowProgram, compile_row_program};
pub use slot::{Slot, SlotSet};
