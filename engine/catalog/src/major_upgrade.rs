//! Upgrades a volume's catalogs to a later major version of PostgreSQL, in one transaction.
//!
//! Built-in objects have the same OIDs in all versions, so references to them from user objects stay valid. The shared
//! catalogs, and then each database, are upgraded in two steps. [`MajorUpgrade::convert_rows`] rewrites the rows in the
//! new column layout; they still describe the old version, so definitions can be deparsed.
//! [`MajorUpgrade::apply_initial_data`] then applies the differences between the two versions' initial data. The
//! process must do nothing else meanwhile, because its current version switches back and forth.

mod built_in;
mod changes;
mod conversion;
mod copy;
mod inheritance;

pub use copy::{export_catalogs, import_catalogs};

use crate::ddl::{Ddl, PG_CATALOG};
use crate::page_store::PageStore;
use crate::store::{RowId, Store};
use crate::system::SystemCatalog;
use built_in::CatalogDiff;
use changes::BuiltInObjectChanges;
use redoubt_access::Engine;
use redoubt_buffer::ControlRegister;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_txn::Txn;
use redoubt_version::{Behavior, PostgresVersion};

/// A major version upgrade in progress: the differences between two PostgreSQL versions, and the steps that apply them.
pub struct MajorUpgrade {
    old_version: PostgresVersion,
    new_version: PostgresVersion,
    catalog_diffs: Vec<CatalogDiff>,
    built_in_changes: BuiltInObjectChanges,
}

impl MajorUpgrade {
    /// Starts the upgrade and switches the process to `new_version`. The volume takes that version if `txn` commits.
    ///
    /// # Errors
    /// Fails if a page cannot be written.
    pub fn begin(engine: &Engine, txn: &Txn, new_version: PostgresVersion) -> PgResult<Self> {
        let old_version = PostgresVersion::current();
        // An earlier attempt that was killed may have left behind the storage of the new indexes.
        engine.free_dead_storage()?;
        crate::version::record_pending_upgrade(engine, new_version, txn.xid()?)?;
        new_version.make_current();
        Ok(Self {
            old_version,
            new_version,
            catalog_diffs: built_in::diff_initial_data(old_version)?,
            built_in_changes: BuiltInObjectChanges::since_version(old_version),
        })
    }

    /// Upgrades the shared catalogs: converts their rows to the new column layout, then applies the changes to the
    /// initial data. Returns descriptions of any problems that block the upgrade.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    pub fn upgrade_shared_catalogs(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        self.convert_catalogs(store, true)?;
        self.built_in_changes.renumber_columns(store, true)?;
        built_in::apply_diffs(store, &self.catalog_diffs, true)
    }

    /// Rewrites a database's catalog rows in the new version's column layout, as the first step of its upgrade. Returns
    /// descriptions of any problems that block the upgrade.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    pub fn convert_rows(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        self.convert_catalogs(store, false)?;
        if self.introduces_behavior(Behavior::MaintainPrivilege) {
            conversion::grant_maintain_privilege(store)?;
        }
        Ok([
            self.built_in_changes.describe_blocking_objects(store)?,
            self.describe_inheritance_conflicts(store)?,
        ]
        .concat())
    }

    /// Applies the differences between the two versions' initial data to a database, as the second step of its upgrade.
    /// Returns descriptions of any problems that block the upgrade.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    pub fn apply_initial_data(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        self.built_in_changes.renumber_columns(store, false)?;
        let blockers = built_in::apply_diffs(store, &self.catalog_diffs, false)?;
        built_in::refill_feature_tables(store)?;
        crate::upgrade_text_search_version(store, true)?;
        if self.introduces_behavior(Behavior::NamedNotNull) {
            Ddl::new(store, &[PG_CATALOG]).create_missing_not_null_constraints()?;
        }
        Ok(blockers)
    }

    /// Ends the upgrade by setting the PostgreSQL version that this process uses to the version stored in the volume.
    /// Call this after the transaction has committed or aborted.
    ///
    /// # Errors
    /// Fails if a page cannot be written.
    pub fn end(self, engine: &Engine) -> PgResult<()> {
        crate::version::sync_postgres_version(engine)?;
        engine
            .space()
            .set_register(ControlRegister::BootstrapChecksum, crate::initial_data::initial_data_checksum())
    }

    /// Whether `behavior` is enabled in the new PostgreSQL version but not in the old one.
    pub fn introduces_behavior(&self, behavior: Behavior) -> bool {
        self.old_version.major() < behavior.since() && behavior.since() <= self.new_version.major()
    }
}

/// Runs `work` with the process-wide PostgreSQL major version temporarily set to `version`.
fn with_version<T>(version: PostgresVersion, work: impl FnOnce() -> T) -> T {
    let current = PostgresVersion::current();
    version.make_current();
    let result = work();
    current.make_current();
    result
}

/// Returns the rows of a catalog that satisfy a predicate.
fn matching_rows(
    store: &PageStore<'_>,
    catalog: &'static SystemCatalog,
    predicate: impl Fn(&[Datum]) -> bool,
) -> PgResult<Vec<(RowId, Vec<Datum>)>> {
    let mut rows = Vec::new();
    store.scan(catalog, &mut |id, row| {
        rows.extend(predicate(row).then(|| (id, row.to_vec())));
        Ok(())
    })?;
    Ok(rows)
}
