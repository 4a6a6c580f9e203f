//! The row executor, which runs plans to produce rows.
//!
//! It is a synchronous, demand-pulled tree of nodes. The nodes pass rows through one shared array of values, the
//! *frame*, whose elements are called *slots*. An [`Execution`] runs one plan, and can run it again after a reset. It
//! can be suspended between rows and resumed, as cursors require. Its resources are passed in an [`ExecContext`] on
//! every call.

mod aggregates;
mod bitmap;
mod bloom;
mod brin_key;
pub mod columnar;
mod constraints;
mod context;
mod counters;
mod cte;
mod exclusion;
mod exec;
mod foreign;
mod index_insert;
mod index_key;
mod instrument;
mod interpret;
mod keys;
mod lazy_detoast;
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
mod runtime_state;
mod sent_texts;
mod set_call;
mod spill;
mod subplan;
mod table;
mod transition_table;
mod triggers;

pub use bloom::bloom_key_matches;
pub use context::{ExecContext, OpenIndex, OpenTable, SessionInterface, StorageContext};
pub use counters::{ChangeCounts, ScanCounts, TransactionScans};
pub use exclusion::{ConflictSearch, ConflictingRow, find_conflicting_row, rows_conflict, value_type};
pub use exec::{ClientRowCallback, Execution, RowCallback, RuleSelectOutput};
pub use foreign::{ForeignChange, ForeignScanProgress, ForeignScanRequest, PastScan, RemoteCursor};
pub use index_key::{encode_key, encode_payload};
pub use instrument::usage_for_explain;
pub use interpret::store::store_in_jsonb;
pub use interpret::{ElementSet, apply_fast, compare_with_elements, eval_subscript, make_array};
pub use look_ahead::cannot_see_inserted_rows;
pub use nodes::modify::{BulkInsert, RowSource};
pub use offload::{Offload, OffloadedRows, RowSupplier};
pub use position::CursorRowMapping;
pub use pushdown::{PushdownMode, pushdown_detail, pushdown_for_scan};
pub use quicksort::sort as quicksort;
pub use referential::{DeferredEvents, RowEvent};
pub use removed_scans::initially_pruned_node_flags;
pub use row_evaluator::{RowEvaluator, SharedFrameProgram};
pub use sent_texts::RawTextColumns;
pub use spill::{
    ExternalSort, Sortable, StoreWriter, TempFile, TupleStore, WorkLimits, WorkMemoryAccount, WorkSpace,
};
pub use transition_table::TransitionTable;
pub use triggers::{PendingRows, RowTids, TransitionTables, TriggerFiring, system_columns_at};
