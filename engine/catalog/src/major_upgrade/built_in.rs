//! Upgrades the built-in objects: applies the differences between two versions' initial data, and preserves changes
//! made by users.

use super::conversion::{catalog_in_version, convert_row};
use super::{matching_rows, with_version};
use crate::acl::Acl;
use crate::ddl::{Ddl, FIRST_UNPINNED_OID, ObjectAddress, PG_CATALOG, class};
use crate::feature_tables::feature_tables;
use crate::initial_data::{self, files::key_column_count};
use crate::page_store::PageStore;
use crate::rows::{Field, PgDescription};
use crate::storage_numbers::has_bootstrap_storage;
use crate::store::{Store, WriteStore};
use crate::system::{SystemCatalog, system_catalogs};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, compare, types};
use redoubt_version::{PostgresVersion, is_built_in};
use rustc_hash::{FxHashMap, FxHashSet};

type Row = Vec<Datum>;
type RowKey = Vec<u8>;

/// The initial rows of one catalog that differ between the old and the new PostgreSQL version, all in the new column
/// layout.
pub(super) struct CatalogDiff {
    catalog: &'static SystemCatalog,
    /// The old version's initial rows that the new version changes or removes.
    old_rows: FxHashMap<RowKey, Row>,
    /// The new version's initial rows that are changed or added compared with the old version, in order.
    new_rows: Vec<(RowKey, Row)>,
    /// The OIDs of those built-in objects of the old version that a user is able to drop.
    droppable_oids: Vec<Oid>,
}

pub(super) fn diff_initial_data(from: PostgresVersion) -> PgResult<Vec<CatalogDiff>> {
    let mut all = Vec::new();
    // Skip memberships: they get their initial-data OIDs during row conversion.
    for catalog in system_catalogs().iter().filter(|catalog| catalog.oid != class::MEMBERSHIP) {
        let (mut old_rows, mut new_rows, mut droppable_oids) = (FxHashMap::default(), Vec::new(), Vec::new());
        for row in
            with_version(from, || initial_data::initial_rows(&catalog_in_version(from, catalog).columns))
        {
            let row = convert_row(from, catalog, &row)?;
            droppable_oids.extend(row_oid(catalog, &row).filter(|oid| *oid >= FIRST_UNPINNED_OID));
            old_rows.insert(identifying_key(catalog, &row)?, row);
        }
        for row in initial_data::initial_rows(&catalog.columns) {
            let key = identifying_key(catalog, &row)?;
            if old_rows
                .get(&key)
                .is_some_and(|old| (0..row.len()).all(|at| is_same_column_value(catalog, at, old, &row)))
            {
                old_rows.remove(&key);
            } else {
                new_rows.push((key, row));
            }
        }
        all.push(CatalogDiff { catalog, old_rows, new_rows, droppable_oids });
    }
    Ok(all)
}

/// Applies the differences between two versions' initial catalog data, to either a database's catalogs or the shared
/// catalogs. Returns descriptions of the user objects that conflict with new built-in objects.
pub(super) fn apply_diffs(store: &PageStore<'_>, all: &[CatalogDiff], shared: bool) -> PgResult<Vec<String>> {
    let all: Vec<&CatalogDiff> = all.iter().filter(|one| one.catalog.shared == shared).collect();
    let (absent, mut in_the_way) = (objects_to_skip(store, &all)?, Vec::new());
    for CatalogDiff { catalog, old_rows, new_rows, .. } in
        all.into_iter().filter(|one| one.old_rows.len() + one.new_rows.len() > 0)
    {
        // Delete all old rows first, because a column may take over another column's number.
        let mut present = FxHashMap::default();
        for (id, row) in matching_rows(store, catalog, |row| {
            identifying_key(catalog, row).is_ok_and(|key| old_rows.contains_key(&key))
        })? {
            store.delete(catalog, id, &row)?;
            present.insert(identifying_key(catalog, &row)?, row);
        }
        for (key, fact) in new_rows {
            let row = match (old_rows.get(key), present.remove(key)) {
                (Some(old), Some(present)) => merge_row(catalog, present, old, fact)?,
                (None, _) if !refers_to_any_object(fact, &absent) => fact.clone(),
                _ => continue,
            };
            match conflicting_user_object(store, catalog, &row)? {
                Some(other) => in_the_way.push(ObjectAddress::new(catalog.oid, other)),
                None => store.insert(catalog, &row).map(drop)?,
            }
        }
        for oid in present.values().filter_map(|removed| row_oid(catalog, removed)) {
            let (ddl, key) = (Ddl::new(store, &[]), [oid, catalog.oid].map(Datum::Oid));
            ddl.delete_shared_dependencies(ObjectAddress::new(catalog.oid, oid), None)?;
            ddl.remove_all::<PgDescription>(crate::index_oids::DESCRIPTION_OBJECT, &key)?;
        }
    }
    let describe = |object| store.view().describe_object(object, &[PG_CATALOG]);
    in_the_way
        .into_iter()
        .map(|object| Ok(format!("{}: the new version has it built in", describe(object)?)))
        .collect()
}

/// Reloads the SQL conformance tables of `information_schema`, except those that a user has truncated, added columns to
/// or indexed.
pub(super) fn refill_feature_tables(store: &PageStore<'_>) -> PgResult<()> {
    for table in feature_tables() {
        let Some(found) = store.view().relation_by_oid(table.oid)? else { continue };
        if has_bootstrap_storage(&found.class)
            && !found.class.relhasindex
            && found.desc.len() == table.desc.len()
        {
            matching_rows(store, table, |_| true)?
                .iter()
                .try_for_each(|(id, row)| store.delete(table, *id, row))?;
            initial_data::initial_rows(&table.columns)
                .iter()
                .try_for_each(|row| store.insert(table, row).map(drop))?;
        }
    }
    Ok(())
}

/// Returns the built-in objects to leave out of the upgrade: those that users have dropped, and any that the new
/// version adds and that would depend on a dropped one.
fn objects_to_skip(store: &PageStore<'_>, all: &[&CatalogDiff]) -> PgResult<FxHashSet<Oid>> {
    let mut absent = FxHashSet::default();
    for CatalogDiff { catalog, droppable_oids, .. } in all.iter().filter(|one| !one.droppable_oids.is_empty())
    {
        absent.extend(droppable_oids);
        store.scan(catalog, &mut |_, row| row[0].as_oid().map(|oid| _ = absent.remove(&oid)))?;
    }
    let added = || {
        let rows = all.iter().flat_map(|one| one.new_rows.iter().map(move |(key, row)| (one, key, row)));
        rows.filter(|(one, key, _)| !one.old_rows.contains_key(*key))
            .filter_map(|(one, _, row)| Some((row_oid(one.catalog, row)?, row)))
    };
    while let Some((oid, _)) =
        added().find(|(oid, row)| !absent.contains(oid) && refers_to_any_object(row, &absent))
    {
        absent.insert(oid);
    }
    Ok(absent)
}

fn refers_to_any_object(row: &[Datum], objects: &FxHashSet<Oid>) -> bool {
    row.iter().any(|value| matches!(value, Datum::Oid(oid) if objects.contains(oid)))
}

fn row_oid(catalog: &SystemCatalog, row: &[Datum]) -> Option<Oid> {
    catalog.oid_index().and_then(|_| row[0].as_oid().ok())
}

/// Returns the key that identifies an initial row across versions. For a function it includes the name, because
/// PostgreSQL reuses the OIDs of removed functions.
fn identifying_key(catalog: &SystemCatalog, row: &[Datum]) -> PgResult<RowKey> {
    let (columns, mut key) =
        (if catalog.oid == class::PROC { 2 } else { key_column_count(catalog.name) }, RowKey::new());
    row[..columns].iter().try_for_each(|value| redoubt_access::value::encode(value, &mut key)).map(|()| key)
}

fn is_same_column_value(catalog: &SystemCatalog, at: usize, a: &[Datum], b: &[Datum]) -> bool {
    compare::eq(catalog.desc.attrs[at].type_oid, &a[at], &b[at])
}

/// Upgrades the stored catalog row of a built-in object. `old` and `new` are the row's initial data in the two
/// PostgreSQL versions. Each column in which they differ takes its value from `new`. An ACL that a user has modified is
/// kept instead, and gains only the grantees that the new version adds.
fn merge_row(catalog: &SystemCatalog, mut row: Row, old: &[Datum], new: &[Datum]) -> PgResult<Row> {
    for at in (0..new.len()).filter(|at| !is_same_column_value(catalog, *at, old, new)) {
        if catalog.desc.attrs[at].type_oid != types::ACLITEM_ARRAY
            || is_same_column_value(catalog, at, &row, old)
        {
            row[at] = new[at].clone();
            continue;
        }
        let acl = |row: &[Datum]| Option::<Acl>::from_datum(&row[at]).map(|acl| acl.unwrap_or_default().0);
        let (present, before, after) = (acl(&row)?, acl(old)?, acl(new)?);
        let added = after
            .iter()
            .filter(|item| before.iter().chain(&*present).all(|known| known.grantee != item.grantee));
        row[at] = Acl(present.iter().chain(added).copied().collect()).to_datum(types::ACLITEM_ARRAY);
    }
    Ok(row)
}

/// Returns the user object, if any, whose key in a unique index conflicts with `row`.
fn conflicting_user_object(
    store: &PageStore<'_>,
    catalog: &'static SystemCatalog,
    row: &[Datum],
) -> PgResult<Option<Oid>> {
    let mut found = None;
    for index in catalog.indexes.iter().filter(|index| index.unique && catalog.oid_index().is_some()) {
        let key: Row = index.key_columns.iter().map(|at| row[*at].clone()).collect();
        store.probe(index, &key, &mut |_, other| other[0].as_oid().map(|oid| found = Some(oid)))?;
    }
    Ok(found.filter(|oid| !is_built_in(*oid)))
}
