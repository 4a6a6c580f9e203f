//! Memory accounting and temporary files for the rows that an execution buffers.
//!
//! Every node that stores rows counts their bytes. Those that do not need all rows at once spill the rest when they
//! reach `work_mem`: [`external_sort`], [`tuple_store`], hash joins and hash aggregates. The others are subject to the
//! statement's memory limit, and fail with `53200` instead of letting the process run out of memory. The README lists
//! which is which.

mod binary_heap;
pub(crate) mod block_file;
pub(crate) mod external_sort;
mod hash_file;
pub(crate) mod row_format;
pub(crate) mod row_set;
pub(crate) mod sorted_row;
mod store_file;
pub(crate) mod tuple_store;
mod work;

pub use external_sort::{ExternalSort, Sortable};
pub use tuple_store::{StoreWriter, TupleStore};
pub(crate) use work::{Reservation, row_bytes};
pub use work::{TempFile, WorkLimits, WorkMemoryAccount, WorkSpace};
