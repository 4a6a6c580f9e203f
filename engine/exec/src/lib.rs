//! The row executor, which runs plans to produce rows.
//!
//! It is a synchronous, demand-pulled tree of nodes over one frame of slots. An [`Execution`] runs one plan, and can
//! run it again after a reset. It can be suspended between rows and resumed, as cursors require. Its resources are
//! passed in an [`ExecContext`] on every call.

mod aggregates;
mod bitmap;
mod bloom;
mod brin_key;
mod constraints;
mod context;
mod cte;
mod exclusion;
mod exec;
mod foreign;
mod index_key;
mod instrument;
mod interpret;
mod keys;
mod late_values;
mod look_ahead;
mod node;
mod nodes;
mod offload;
mod position;
mod predicate_locks;
mod pushdown;
mod quicksort;
mod recheck;
mod referential;
mod removed_scans;
mod row_evaluator;
mod rows;
mod sent_texts;
mod set_call;
mod spill;
mod subplan;
mod table;
mod tally;
mod transition_table;
mod triggers;

pub use bloom::is_bloom_key_of;
pub use context::{ExecContext, OpenTable, Relations, Storage};
pub use exclusion::{Rival, RivalSearch, excludes, find_rival, value_type};
pub use exec::{EachRow, EachSentRow, Execution, Selected};
pub use foreign::{ForeignChange, ForeignProgress, ForeignRead};
pub use index_key::{encode_key, encode_payload};
pub use instrument::shown_usage;
pub use interpret::store::store_in_jsonb;
pub use interpret::{ElementSet, apply_fast, compare_with_elements, make_array, subscript};
pub use look_ahead::is_self_contained;
pub use nodes::modify::{Feed, RowSource};
pub use offload::{Offload, OffloadedRows, Supplier};
pub use position::Updatable;
pub use pushdown::{PushdownMode, pushdown_detail, pushdown_of};
pub use quicksort::sort as quicksort;
pub use referential::{DeferredEvents, Event};
pub use removed_scans::removed_scans;
pub use row_evaluator::{LinkedProgram, RowEvaluator};
pub use sent_texts::SentTexts;
pub use spill::{Account, ExternalSort, Sortable, StoreWriter, TempFile, TupleStore, Work, WorkSpace};
pub use tally::{Changes, Scanned, TransactionScans};
pub use transition_table::TransitionTable;
pub use triggers::{ChangedRows, Fired, RowPlaces, system_columns_at};
