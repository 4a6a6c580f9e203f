//! Moving the catalogs of a volume to a later version of PostgreSQL, in one transaction.
//!
//! Built-in objects have the same OIDs in all versions, so users' rows go on referring to the right ones. Each database,
//! and the shared catalogs before them, takes two steps. [`MajorUpgrade::convert_rows`] stores the rows in the new
//! columns; they still describe the old version, so definitions can be printed. [`MajorUpgrade::apply_facts`] then changes
//! what differs between the two versions' facts. The process must do nothing else meanwhile: its version changes to and fro.

mod built_in;
mod changes;
mod conversion;
mod copy;
mod inheritance;

pub use copy::{export_catalogs, import_catalogs};

use crate::ddl::{Ddl, PG_CATALOG};
use crate::pages::PageStore;
use crate::store::{RowId, Store};
use crate::system::SystemCatalog;
use built_in::Difference;
use changes::Changes;
use redoubt_access::Engine;
use redoubt_buffer::Register;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_txn::Txn;
use redoubt_version::{Behavior, PostgresVersion};

/// The difference between two versions, and how to apply it.
pub struct MajorUpgrade {
    from: PostgresVersion,
    to: PostgresVersion,
    differences: Vec<Difference>,
    changes: Changes,
}

impl MajorUpgrade {
    /// Gives the process the version `to`. The volume gets it if `txn` commits.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn begin(engine: &Engine, txn: &Txn, to: PostgresVersion) -> PgResult<Self> {
        let from = PostgresVersion::current();
        // An attempt that was killed has left the new indexes' storage.
        engine.sweep_storage()?;
        crate::version::announce_upgrade(engine, to, txn.xid()?)?;
        to.make_current();
        Ok(Self { from, to, differences: built_in::differences(from)?, changes: Changes::since(from) })
    }

    /// Takes both steps for the catalogs that all databases share. Returns what is in the way.
    ///
    /// # Errors
    /// Those of reading and writing pages.
    pub fn upgrade_shared(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        self.convert(store, true)?;
        self.changes.renumber_columns(store, true)?;
        built_in::apply(store, &self.differences, true)
    }

    /// The first step for a database. Returns what is in the way.
    ///
    /// # Errors
    /// Those of reading and writing pages.
    pub fn convert_rows(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        self.convert(store, false)?;
        if self.gains(Behavior::MaintainPrivilege) {
            conversion::add_maintain(store)?;
        }
        Ok([self.changes.blockers(store)?, self.inheritance_blockers(store)?].concat())
    }

    /// The second step for a database. Returns what is in the way.
    ///
    /// # Errors
    /// Those of reading and writing pages.
    pub fn apply_facts(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        self.changes.renumber_columns(store, false)?;
        let blockers = built_in::apply(store, &self.differences, false)?;
        built_in::refill_feature_tables(store)?;
        if self.gains(Behavior::NamedNotNull) {
            Ddl::new(store, &[PG_CATALOG]).name_not_null_constraints()?;
        }
        Ok(blockers)
    }

    /// For when the transaction has ended, either way: the process gets the version that the volume has now.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn end(self, engine: &Engine) -> PgResult<()> {
        crate::version::settle(engine)?;
        engine.space().set_register(Register::CatalogFacts, crate::facts::checksum())
    }

    /// Whether the new version has it and the old one does not.
    pub fn gains(&self, behavior: Behavior) -> bool {
        self.from.major() < behavior.since() && behavior.since() <= self.to.major()
    }
}

/// Runs `work` as a process of another version would.
fn under<T>(version: PostgresVersion, work: impl FnOnce() -> T) -> T {
    let current = PostgresVersion::current();
    version.make_current();
    let result = work();
    current.make_current();
    result
}

/// The rows of a catalog that pass a test.
fn rows_where(
    store: &PageStore<'_>,
    catalog: &'static SystemCatalog,
    is_wanted: impl Fn(&[Datum]) -> bool,
) -> PgResult<Vec<(RowId, Vec<Datum>)>> {
    let mut rows = Vec::new();
    store.scan(catalog, &mut |id, row| {
        rows.extend(is_wanted(row).then(|| (id, row.to_vec())));
        Ok(())
    })?;
    Ok(rows)
}
