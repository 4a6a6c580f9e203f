//! Tables and indexes over the page engine.
//!
//! What upper crates use:
//!
//! | to | call |
//! |---|---|
//! | open everything | [`Engine::open`] over a volume, [`Engine::in_memory`] in tests; keep the `Arc<Engine>` |
//! | make a row's bytes | [`form_tuple`] from a `TupleDesc` and `Datum`s |
//! | read a row's bytes | [`TupleRef::new`], then [`deform`] or [`deform_needed`]; system columns from [`TupleRef`] |
//! | tables | [`Engine::create_heap`], [`Engine::heap`] → [`Heap`]: `insert`, `multi_insert`, `fetch`, `update`, `delete`, `lock_tuple`, `lock_latest` |
//! | scan | [`HeapScan::new`], [`HeapScan::next`] in either [`Direction`]; for index builds [`RowVersions`] |
//! | indexes | [`Engine::create_btree`], [`Engine::btree`] → [`BTree`]: `insert_row`, `insert_unique`, `find_conflict`; [`BulkBuilder`] |
//! | other indexes | [`Engine::create_gist`], [`Engine::gist`] → [`Gist`]: `insert`; [`GistSearch`] under [`GistCondition`]s |
//! | look up | [`BTreeScan::new`] over a [`KeyRange`] of `redoubt_functions::key` bytes; each entry's row: [`Heap::fetch_from_index`] |
//! | drop | [`Engine::drop_storage`], then [`Engine::sweep_oldest_storage`] after the transaction, and [`Engine::sweep_storage`] now and then |
//!
//! Index entries point to the root of a row's chain of versions. After an [`Heap::update`] that answers `hot`, indexes
//! stay as they are; after any other, each gets an entry for the new place. A statement holds its snapshot for as long
//! as it works with places that it has found.
//!
//! Transactions, snapshots and locks are `redoubt_txn`'s; everything here takes its `Txn` and `Snapshot`.

mod access_method;
mod brin;
mod btree;
mod census;
pub mod compression;
mod engine;
mod free_blocks;
mod gin;
mod gist;
mod heap;
mod link_steps;
mod nearest;
mod saved_counters;
pub mod sequence_list;
mod tuple;
pub mod value;
mod workers;

pub use access_method::{AccessMethod, IndexKind};
pub use brin::{Brin, BrinSummaries};
pub use btree::check::TreeCheck;
pub use btree::{
    BTree, BTreeScan, BulkBuilder, ColumnEnd, ColumnFilter, IndexEntry, IndexVacuum, Inserted, KeyRange,
    LeafHint, LongKey, Lookups, MAX_ENTRY_BYTES, NewEntry, ScanMark, Skip, Unique,
};
pub use census::{Census, Items, visit_blocks};
pub use engine::Engine;
pub use gin::{GinSearch, gin_entries, gin_keys, gin_ranges};
pub use gist::{
    Gist, GistBuilder, GistColumns, GistCondition, GistEntry, GistSearch, GistTest, MAX_GIST_ENTRY_BYTES,
    gist_distance_rank, gist_key, gist_position, is_coarser_gist_key,
};
pub use heap::block_rows::BlockRows;
pub use heap::partial::{Partial, PartialTuple, StoredValue, Whole};
pub use heap::{
    Condition, Damage, Direction, FetchBuf, Heap, HeapCheck, HeapScan, InsertBuffer, InsertOptions, Liveness,
    LockedRow, Locker, LongValues, MAX_TUPLE_BYTES, MapPin, Pushdown, Rewrite, RowChain, RowQueue,
    RowVersions, TableId, TmResult, UpdateOptions, Updated, VacuumOptions, VacuumStats,
};
pub use nearest::{GraphBuilder, Nearest, NearestSearch};
pub use saved_counters::{CounterRecord, SavedCounters};
pub use tuple::{HEADER_BYTES, MAX_COLUMNS, Tid, TupleRef, begin_tuple, deform, deform_needed, form_tuple};
pub use workers::Workers;
