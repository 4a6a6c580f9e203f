//! Records sort orders where a dump finds them.
//!
//! `pg_dump` writes the names of locales and collations, but not their versions. A version other than the default is
//! therefore also part of a name, as in `en_US.UTF-8@glibc-2.26`. The default is left out, so that PostgreSQL can
//! restore the dump.

use crate::RelKind;
use crate::ddl::{Ddl, PG_CATALOG};
use crate::index_oids;
use crate::page_store::PageStore;
use crate::rows::{PgCollation, PgDatabase, PgRange};
use crate::store::{Store, probe_one, scan_rows};
use crate::view::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::collation::{CollatorVersion, split_libc_version, without_icu_version};
use redoubt_functions::{Datum, Oid, types};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// A built-in `libc` collation that sorts by a language's rules. Its version is chosen for each database.
///
/// A dump refers to it by name only. With a version other than the default, it therefore exchanges names with the
/// built-in collation that has that version in every database, and its plain name becomes an alias.
struct BuiltInCollation {
    oid: Oid,
    name: &'static str,
    fixed_versions: [(Oid, CollatorVersion); 2],
}

/// The default version of the built-in collations. Their locale has only a first revision.
const BUILT_IN_DEFAULT: CollatorVersion = CollatorVersion::Glibc228;

const BUILT_IN_COLLATIONS: [BuiltInCollation; 2] = [
    BuiltInCollation {
        oid: 16010,
        name: "en_US.utf8",
        fixed_versions: [(16012, CollatorVersion::Glibc226), (16013, CollatorVersion::Icu)],
    },
    BuiltInCollation {
        oid: 16011,
        name: "en_US",
        fixed_versions: [(16014, CollatorVersion::Glibc226), (16015, CollatorVersion::Icu)],
    },
];

impl PgDatabase {
    /// Returns this row with the version of its sort order in `datcollate`, unless that version is the default.
    ///
    /// # Errors
    /// Fails if the locale name is invalid.
    pub fn with_version_in_locale(&self) -> PgResult<PgDatabase> {
        let default = match self.datlocprovider {
            'i' => CollatorVersion::IcuWithCitextAndJsonb,
            _ => CollatorVersion::LIBC_DEFAULT,
        };
        let mut row = self.without_version_in_locale()?;
        if let Some(collator) = self.collation()?.collator.filter(|collator| !collator.sorts_as(default)) {
            row.datcollate = versioned_name(&row.datcollate, collator.version);
        }
        Ok(row)
    }

    /// Returns a row with the same sort order, whose version is only in `datcollversion`.
    ///
    /// # Errors
    /// Fails if the locale name is invalid.
    pub fn without_version_in_locale(&self) -> PgResult<PgDatabase> {
        let mut row = self.clone();
        row.datcollate = split_libc_version(&self.datcollate).0.into();
        row.datctype = split_libc_version(&self.datctype).0.into();
        if row.collation()?.collator != self.collation()?.collator {
            row.datcollversion = self.collation()?.version();
        }
        Ok(row)
    }
}

impl PgCollation {
    /// Returns this row with the version of its sort order in its locale's name, unless a restore would choose that
    /// version anyway. `of_database` is the version that new collations get in the row's database.
    ///
    /// # Errors
    /// Fails if the locale name is invalid.
    pub fn with_version_in_locale(&self, of_database: CollatorVersion) -> PgResult<PgCollation> {
        let mut row = self.clone();
        let Some(collator) = self.collation()?.collator else { return Ok(row) };
        let version = collator.version;
        if let Some(locale) = &self.colllocale {
            if version != CollatorVersion::Icu {
                row.colllocale = Some(versioned_name(without_icu_version(locale), version));
            }
        } else if let Some(collate) = &self.collcollate {
            let locale = split_libc_version(collate).0;
            let is_implied = collator.sorts_as(CollatorVersion::LIBC_DEFAULT)
                && of_database == BUILT_IN_DEFAULT
                && self.collversion.as_deref() == Some(version.name());
            row.collcollate = Some(if is_implied { locale.into() } else { versioned_name(locale, version) });
            row.collctype = self.collctype.as_deref().map(|ctype| split_libc_version(ctype).0.into());
        }
        Ok(row)
    }
}

impl CatalogView<'_> {
    /// Returns the version of the database's built-in `libc` collations, which new collations get too.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn built_in_collation_version(&self) -> PgResult<CollatorVersion> {
        let row = self.collation_by_oid(BUILT_IN_COLLATIONS[0].oid)?;
        let version = row.and_then(|row| CollatorVersion::from_libc_name(row.collversion.as_deref()?));
        Ok(version.unwrap_or(BUILT_IN_DEFAULT))
    }
}

impl Ddl<'_> {
    /// Gives the database's built-in `libc` collations a version, and writes the versions of all its collations into
    /// their names or locales. Only a database without data may get another version than it has.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    pub fn record_collation_versions(&self, built_in: CollatorVersion) -> PgResult<()> {
        let mut changes = Vec::new();
        for (id, old) in scan_rows::<PgCollation>(self.store)? {
            let new = match is_built_in(old.oid) {
                true => built_in_row(&old, built_in),
                false => old.with_version_in_locale(built_in)?,
            };
            let names = |row: &PgCollation| {
                [&row.collcollate, &row.collctype, &row.colllocale, &row.collversion].map(Option::clone)
            };
            if new.collname != old.collname || names(&new) != names(&old) {
                // All rows are removed first, because two of them may exchange their names.
                self.remove(id, &old)?;
                changes.push(new);
            }
        }
        changes.iter().try_for_each(|row| self.insert(row).map(drop))
    }
}

/// Sets the version of the built-in `libc` collations in a newly copied database that has no user data.
///
/// # Errors
/// Fails if a catalog page cannot be read or written.
pub fn set_collation_version(store: &PageStore<'_>, database: Oid, version: CollatorVersion) -> PgResult<()> {
    in_database(store, database, |target| {
        let key = [Datum::Oid(BUILT_IN_COLLATIONS[0].oid)];
        let row: Option<PgCollation> = probe_one(target, index_oids::COLLATION_OID, &key)?;
        if row.is_some_and(|row| row.collversion.as_deref() == Some(version.name())) {
            return Ok(());
        }
        Ddl::new(target, &[PG_CATALOG]).record_collation_versions(version)
    })
}

/// Whether a database may hold something that depends on its sort order: a relation with storage, the bounds of
/// partitions, or a range of strings, whose constants name their order.
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn depends_on_sort_order(store: &PageStore<'_>, database: Oid) -> PgResult<bool> {
    if !crate::database_storage::is_empty_database(store, database)? {
        return Ok(true);
    }
    let may_hold_strings = |range: &PgRange| {
        range.rngcollation != 0
            || !is_built_in(range.rngsubtype)
            || [types::JSONB, types::JSONB_ARRAY].contains(&range.rngsubtype)
    };
    Ok(crate::database_relations(store, database)?
        .iter()
        .any(|(row, _)| row.relkind == RelKind::PartitionedTable)
        || in_database(store, database, |target| {
            Ok(scan_rows::<PgRange>(target)?.iter().any(|(_, range)| may_hold_strings(range)))
        })?)
}

/// Returns the collation that a row's name stands for. That is the row itself, unless the name is an alias (see
/// [`BuiltInCollation`]).
pub(crate) fn resolve_alias(store: &dyn Store, row: PgCollation) -> PgResult<PgCollation> {
    let aliased = BUILT_IN_COLLATIONS.iter().find(|built_in| {
        built_in.name == &*row.collname && built_in.fixed_versions.iter().any(|(oid, _)| *oid == row.oid)
    });
    let Some(built_in) = aliased else { return Ok(row) };
    Ok(probe_one(store, index_oids::COLLATION_OID, &[Datum::Oid(built_in.oid)])?.unwrap_or(row))
}

/// Returns the row of a built-in collation in a database whose built-in `libc` collations have the given version.
fn built_in_row(old: &PgCollation, version: CollatorVersion) -> PgCollation {
    let mut row = old.clone();
    for built_in in &BUILT_IN_COLLATIONS {
        let name = |version, is_plain| match is_plain {
            true => Arc::from(built_in.name),
            false => versioned_name(built_in.name, version),
        };
        if row.oid == built_in.oid {
            row.collname = name(version, version == BUILT_IN_DEFAULT);
            row.collversion = Some(version.name().into());
        } else if let Some((_, fixed)) = built_in.fixed_versions.iter().find(|(oid, _)| *oid == row.oid) {
            row.collname = name(*fixed, *fixed == version);
        }
    }
    row
}

fn versioned_name(name: &str, version: CollatorVersion) -> Arc<str> {
    format!("{name}@{}", version.name()).into()
}

/// Runs `work` on the catalogs of another database.
pub(crate) fn in_database<T>(
    store: &PageStore<'_>,
    database: Oid,
    work: impl FnOnce(&PageStore<'_>) -> PgResult<T>,
) -> PgResult<T> {
    let session = store.catalog().new_session(database);
    let store = store.across_databases();
    work(&PageStore::new(store.engine(), store.catalog(), &session, store.txn(), &store.snapshot()))
}
