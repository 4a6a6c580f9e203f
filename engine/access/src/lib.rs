//! Tables and indexes, built on the buffer pool.
//!
//! Entry points for upper crates:
//!
//! | to | call |
//! |---|---|
//! | open the engine | [`Engine::open`] on a volume, or [`Engine::in_memory`] in tests; keep the `Arc<Engine>` |
//! | encode a row | [`form_tuple`] from a `TupleDesc` and `Datum`s |
//! | decode a row | [`TupleRef::new`], then [`deform`] or [`deform_needed_columns`]; system columns from [`TupleRef`] |
//! | use tables | [`Engine::create_heap`], [`Engine::heap`] → [`Heap`]: `insert`, `multi_insert`, `fetch`, `update`, `delete`, `lock_tuple`, `lock_latest_version` |
//! | scan a table | [`HeapScan::new`], [`HeapScan::next`] in either [`Direction`]; for index builds [`RowVersionScan`] |
//! | use B-trees | [`Engine::create_btree`], [`Engine::btree`] → [`BTree`]: `insert_row`, `insert_unique`, `find_conflict`; [`BulkBuilder`] |
//! | use GiST indexes | [`Engine::create_gist`], [`Engine::gist`] → [`Gist`]: `insert`; [`GistSearch`] with [`GistCondition`]s |
//! | search a B-tree | [`BTreeScan::new`] over a [`KeyRange`] of `redoubt_functions::key` bytes; [`Heap::fetch_from_index`] for each entry's row |
//! | drop a relation | [`Engine::drop_storage`], then [`Engine::free_oldest_dead_storage`] after the transaction, and [`Engine::free_dead_storage`] periodically |
//!
//! Index entries point to the root of a row's HOT chain. If [`Heap::update`] returns `is_hot`, the indexes need no
//! change; otherwise each needs an entry for the new TID. A statement must hold its snapshot for as long as it uses
//! TIDs that it found with it.
//!
//! Transactions, snapshots and locks are implemented in `redoubt_txn`, whose `Txn` and `Snapshot` this crate takes as
//! arguments.

mod access_method;
mod brin;
mod btree;
pub mod compression;
mod cycle_detector;
mod engine;
mod free_blocks;
mod gin;
mod gist;
mod heap;
mod nearest;
mod page_stats;
mod saved_counters;
pub mod sequence_list;
mod tuple;
pub mod value;
mod workers;

pub use access_method::{AccessMethod, IndexKind};
pub use brin::{Brin, BrinSummaries};
pub use btree::check::TreeCheckOptions;
pub use btree::{
    BTree, BTreeScan, BulkBuilder, ColumnFilter, ColumnLengthSource, IndexEntry, IndexInsertResult,
    IndexPrefetcher, IndexVacuumStats, KeyRange, LeafHint, LongKey, MAX_ENTRY_BYTES, NewEntry, ScanMark,
    SkipAction, UniqueCheckMode,
};
pub use engine::Engine;
pub use gin::{GinSearch, encode_gin_keys, split_gin_keys, visit_gin_key_ranges};
pub use gist::{
    Gist, GistBuilder, GistColumns, GistCondition, GistEntry, GistSearch, GistTest, MAX_GIST_ENTRY_BYTES,
    build_gist_key, gist_distance_rank, is_coarser_gist_key, write_gist_curve_position,
};
pub use heap::block_rows::BlockRows;
pub use heap::partial::{DetoastedRow, MaybeToastedRow, MaybeToastedTuple, StoredValue};
pub use heap::{
    ChangeTracker, CopiedVersions, Direction, FetchBuf, Heap, HeapCheckOptions, HeapCorruption, HeapRewrite,
    HeapScan, HeapUpdateResult, InsertBuffer, InsertOptions, Liveness, Locker, MAX_TUPLE_BYTES, Pushdown,
    PushdownCondition, RowLockQueueEntry, RowLockResult, RowVersionScan, RowWithVersions, SEQUENCE_ROW_TID,
    SequenceRow, TableId, TmResult, ToastOptions, UpdateOptions, VacuumOptions, VacuumStats, VersionChange,
    VisibilityMapPin,
};
pub use nearest::{GraphBuilder, NearestSearch, VectorIndex};
pub use page_stats::{ItemTotals, RelationPageStats, visit_blocks};
pub use saved_counters::{CounterRecord, SavedCounters};
pub use tuple::{
    HEADER_BYTES, MAX_COLUMNS, Tid, TupleRef, begin_tuple, deform, deform_needed_columns, form_tuple,
};
pub use workers::WorkerCount;
