//! The services that the planner needs from the session and from storage.

use super::{PlannerCache, SampledTable};
use crate::foreign::{RemoteStatement, RemoteTable};
use redoubt_analyze::query::Query;
use redoubt_catalog::{Index, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, ScalarFn, SrfFn};
use std::sync::Arc;

/// Supplies the planner with the information that is not in the catalogs.
pub trait PlannerHost {
    /// Whether the statement should still use a partition whose detach is pending.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    fn sees_detaching_partition(&self, partition: Oid) -> PgResult<bool>;

    /// Returns the hash function of an older on-disk data format, if hash-partitioned tables still use it. They do until
    /// the migration from that format has run.
    fn unmigrated_partition_hash(&self) -> Option<&'static str>;

    /// Returns the session's cache of catalog information for the planner.
    fn cache(&self) -> std::cell::Ref<'_, PlannerCache>;

    /// Whether the statement has privileges that it needs on a relation.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn has_privileges(&self, needed: &crate::node::RequiredPrivileges) -> PgResult<bool>;

    /// Whether a query calls a function that some roles may be unable to execute.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn calls_restricted_function(&self, query: &Query) -> PgResult<bool>;

    /// Returns sampled statistics for a table that has never been analyzed.
    ///
    /// # Errors
    /// Fails if the table cannot be read.
    fn sampled_stats(&self, relation: &Relation) -> PgResult<Option<Arc<SampledTable>>>;

    /// Opens the storage of several tables and their indexes in one batch.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn prefetch_relations(&self, tables: &[Oid]) -> PgResult<()>;

    /// Runs a statement on a foreign table's server, and returns its first value.
    ///
    /// # Errors
    /// Fails if the connection or the remote statement fails.
    fn query_remote_value(
        &self,
        table: &RemoteTable,
        user: Oid,
        statement: RemoteStatement<'_>,
    ) -> PgResult<String>;

    /// Returns the number of pages of a relation that has storage.
    ///
    /// # Errors
    /// Fails if the relation cannot be opened.
    fn relation_pages(&self, relation: &Relation) -> PgResult<u32>;

    /// Returns the number of pages of an index, and the number of levels above its leaves.
    ///
    /// # Errors
    /// Fails if the index cannot be opened.
    fn index_size(&self, index: &Index) -> PgResult<(u32, u32)>;

    /// Whether the statement may use an index. An index that was built over broken HOT chains (`indcheckxmin`) misses
    /// row versions that an older snapshot sees.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    fn is_index_valid_for_snapshot(&self, index: &Index) -> PgResult<bool>;

    /// Whether a table's constraints and partition bounds already held at the statement's snapshot. An older snapshot
    /// may see rows that violate a newer constraint.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    fn are_constraints_valid_for_snapshot(&self, table: &Relation) -> PgResult<bool>;

    /// Looks up an internal function by its C symbol, including the functions that the session layer implements.
    fn internal_function(&self, source: &str) -> Option<ScalarFn>;

    /// Looks up an internal set-returning function by its C symbol.
    fn internal_srf(&self, source: &str) -> Option<SrfFn> {
        redoubt_functions::builtin_srf(source)
    }
}
