//! Stores the version of a database's stemmers and of its `unaccent`.
//!
//! It is a row of `pg_seclabel` for the text search template `simple`, which cannot be dropped. So a copy of the
//! database has it, and a dump does not. A database without that row is from release 0.6.0 or earlier.

use crate::cache::{KeyRef, LookupKind};
use crate::ddl::Ddl;
use crate::index_oids as index;
use crate::page_store::PageStore;
use crate::rows::{CatalogRow, PgSeclabel, PgTsDict, PgTsTemplate};
use crate::store::{Store, probe_one, scan_rows};
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::text_search::TextSearchVersion;
use redoubt_functions::{Datum, Oid};

pub(crate) const SIMPLE_TEMPLATE: Oid = 3727;
const PROVIDER: &str = "text search version";

impl CatalogView<'_> {
    /// Returns the version of the database's stemmers and of its `unaccent`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn text_search_version(&self) -> PgResult<TextSearchVersion> {
        let key = KeyRef::by_oid(LookupKind::TextSearchVersion, SIMPLE_TEMPLATE);
        Ok(self.cached_object(key, stored_version)?.map_or(TextSearchVersion::Redoubt06, |version| *version))
    }
}

/// Gives a database a text search version. It must have no data that depend on another.
///
/// # Errors
/// Fails if a catalog page cannot be read or written.
pub fn set_text_search_version(
    store: &PageStore<'_>,
    database: Oid,
    version: TextSearchVersion,
) -> PgResult<()> {
    crate::sort_orders::in_database(store, database, |target| store_version(target, version))
}

/// Gives the session's database the cluster's text search version if it has no tables, and otherwise records the one
/// that it has. Unless `replaces` is set, a version that is already recorded stays.
///
/// # Errors
/// Fails if a catalog page cannot be read or written.
pub fn upgrade_text_search_version(store: &PageStore<'_>, replaces: bool) -> PgResult<()> {
    let is_empty = crate::database_storage::is_empty_database(store, store.session().database())?;
    match stored_version(store)? {
        Some(_) if !is_empty || !replaces => Ok(()),
        None if !is_empty => store_version(store, TextSearchVersion::Redoubt06),
        _ => store_version(store, TextSearchVersion::of_cluster()),
    }
}

pub(crate) fn stored_version(store: &dyn Store) -> PgResult<Option<TextSearchVersion>> {
    let row: Option<PgSeclabel> = probe_one(store, index::SECLABEL_OBJECT, &row_key())?;
    let unknown = || PgError::data_corrupted("the database has an unknown text search version");
    row.map(|row| TextSearchVersion::from_name(&row.label).ok_or_else(unknown)).transpose()
}

fn store_version(store: &PageStore<'_>, version: TextSearchVersion) -> PgResult<()> {
    if stored_version(store)? == Some(version) {
        return Ok(());
    }
    let ddl = Ddl::new(store, &[]);
    ddl.remove_all::<PgSeclabel>(index::SECLABEL_OBJECT, &row_key())?;
    ddl.insert(&PgSeclabel {
        objoid: SIMPLE_TEMPLATE,
        classoid: PgTsTemplate::CATALOG.oid,
        objsubid: 0,
        provider: PROVIDER.into(),
        label: version.name().into(),
    })?;
    // Rewrite the dictionaries' rows, so that no instance keeps a cached stemmer of the old version.
    scan_rows::<PgTsDict>(store)?.iter().try_for_each(|(id, row)| ddl.update(*id, row, row))
}

fn row_key() -> [Datum; 2] {
    [SIMPLE_TEMPLATE, PgTsTemplate::CATALOG.oid].map(Datum::Oid)
}
