//! What the planner needs from the session and from storage.

use super::{FactsCache, SampledTable};
use crate::foreign::RemoteStatement;
use redoubt_catalog::{Index, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, ScalarFn, SrfFn};
use std::sync::Arc;

/// What the planner asks that the catalogs do not know.
pub trait FactsHost {
    /// Whether the statement is to use a partition whose detach is pending.
    ///
    /// # Errors
    /// Those of reading pages.
    fn still_has_partition(&self, partition: Oid) -> PgResult<bool>;

    /// Whether all tables are still partitioned by the hash of format 4.
    fn partitions_as_format_4(&self) -> bool;

    /// The session's cache.
    fn cache(&self) -> std::cell::Ref<'_, FactsCache>;

    /// What stands in for the statistics of a table that was never analyzed.
    ///
    /// # Errors
    /// Those of reading it.
    fn sampled(&self, relation: &Relation) -> PgResult<Option<Arc<SampledTable>>>;

    /// Opens the storage of tables and of their indexes together.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    fn open_ahead(&self, tables: &[Oid]) -> PgResult<()>;

    /// Runs a statement on a foreign table's server, and returns its first value.
    ///
    /// # Errors
    /// Those of the connection and of the statement.
    fn remote_value(&self, relid: Oid, user: Oid, statement: RemoteStatement<'_>) -> PgResult<String>;

    /// How many pages a relation with storage has.
    ///
    /// # Errors
    /// Those of opening it.
    fn relation_pages(&self, relation: &Relation) -> PgResult<u32>;

    /// How many pages an index has, and how many levels above its leaves.
    ///
    /// # Errors
    /// Those of opening it.
    fn index_size(&self, index: &Index) -> PgResult<(u32, u32)>;

    /// Whether the statement may read through an index: one that was built over chains of versions with several
    /// keys (`indcheckxmin`) does not lead to what an older snapshot sees.
    ///
    /// # Errors
    /// Those of reading pages.
    fn index_serves_snapshot(&self, index: &Index) -> PgResult<bool>;

    /// Whether a table's constraints and bounds held as of the statement's snapshot, which may see rows that a later one forbids.
    ///
    /// # Errors
    /// Those of reading pages.
    fn constraints_serve_snapshot(&self, table: &Relation) -> PgResult<bool>;

    /// The implementation of an internal function by C symbol, those of upper layers included.
    fn function(&self, source: &str) -> Option<ScalarFn>;

    /// The implementation of an internal set-returning function, likewise.
    fn set_function(&self, source: &str) -> Option<SrfFn> {
        redoubt_functions::set_returning(source)
    }
}
