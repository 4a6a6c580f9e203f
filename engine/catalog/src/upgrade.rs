//! Updates catalogs created by an earlier release to match this binary's initial data.
//!
//! Missing built-in objects are added, and system views and functions get their current bodies. Nothing is removed, and
//! anything that users may have changed (privileges, owners, comments, roles, schemas, databases) is preserved.

use crate::ddl::{Ddl, class};
use crate::initial_data;
use crate::page_store::PageStore;
use crate::rows::{CatalogRow, PgAuthid, PgClass, PgDatabase, PgExtension, PgNamespace};
use crate::storage_numbers::TEMPLATE1;
use crate::store::{RowId, Store, WriteStore};
use crate::system::{SystemCatalog, SystemIndex, catalog_by_name};
use crate::view::{Catalog, MANAGE_BRANCHES_ROLE, READ_PAST_ROLE};
use redoubt_access::Engine;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, compare};
use redoubt_txn::Txn;
use rustc_hash::FxHashSet;

/// The catalogs that are compared with the initial data, ordered so that objects come before their parts. Each entry
/// also names the columns whose values are copied from the initial data into existing rows.
const COMPARED_CATALOGS: &[(&str, &[&str])] = &[
    ("pg_class", &["relnatts", "reltoastrelid"]),
    ("pg_type", &[]),
    ("pg_proc", &["prolang", "prosrc", "proallargtypes", "proargmodes", "proargnames"]),
    ("pg_operator", &[]),
    ("pg_am", &[]),
    ("pg_opfamily", &[]),
    ("pg_opclass", &[]),
    ("pg_amop", &[]),
    ("pg_amproc", &[]),
    ("pg_aggregate", &[]),
    ("pg_attribute", &[]),
    ("pg_index", &[]),
    ("pg_cast", &[]),
    ("pg_collation", &[]),
    ("pg_constraint", &[]),
    ("pg_conversion", &[]),
    ("pg_range", &[]),
    ("pg_rewrite", &["ev_qual", "ev_action"]),
    ("pg_ts_parser", &[]),
    ("pg_ts_template", &[]),
    ("pg_ts_dict", &[]),
    ("pg_ts_config", &[]),
    ("pg_ts_config_map", &[]),
];

/// `redoubt_instance_status`, which was `aurora_replica_status` up to release 0.6.0. Views refer to it by OID, so they
/// keep their columns when it is renamed.
const INSTANCE_STATUS_FUNCTION: Oid = 8901;

/// The catalogs that hold metadata about other objects. Their initial rows are added only for the objects that the
/// upgrade adds. Each entry also names the columns that give the object's class and OID.
const OBJECT_METADATA_CATALOGS: &[(&str, [&str; 2])] =
    &[("pg_depend", ["classid", "objid"]), ("pg_init_privs", ["classoid", "objoid"])];

/// Updates the built-in objects of every database to match this binary's initial data, in transaction `txn`. Requires
/// exclusive use of the volume.
pub(crate) fn upgrade(engine: &Engine, txn: &Txn) -> PgResult<()> {
    let (caches, snapshot) = (Catalog::new(), txn.latest_snapshot()?);
    let shared = caches.new_session(TEMPLATE1);
    let shared_store = PageStore::new(engine, &caches, &shared, txn, &snapshot);
    add_predefined_roles(&shared_store)?;
    let databases = shared_store.view().scan::<PgDatabase>()?;
    let rows: Vec<_> = COMPARED_CATALOGS
        .iter()
        .map(|(name, _)| initial_data::initial_rows(&catalog_by_name(name).columns))
        .collect();
    for database in databases {
        let session = caches.new_session(database.oid);
        let store = PageStore::new(engine, &caches, &session, txn, &snapshot);
        let mut upgrade = DatabaseUpgrade {
            store,
            added_objects: FxHashSet::default(),
            missing_built_in_objects: FxHashSet::default(),
        };
        upgrade.find_dropped_schemas()?;
        upgrade.find_dropped_extensions()?;
        for ((name, followed), rows) in COMPARED_CATALOGS.iter().zip(&rows) {
            let catalog = catalog_by_name(name);
            rows.iter().try_for_each(|fact| upgrade.sync_initial_row(catalog, followed, fact))?;
        }
        upgrade.add_object_metadata()?;
    }
    Ok(())
}

/// Adds the predefined roles that earlier releases lack. Their names are free, because users cannot take the prefix `pg_`.
fn add_predefined_roles(store: &PageStore<'_>) -> PgResult<()> {
    for role in initial_data::typed_rows::<PgAuthid>() {
        if [MANAGE_BRANCHES_ROLE, READ_PAST_ROLE].contains(&role.oid)
            && store.view().role_by_oid(role.oid)?.is_none()
        {
            Ddl::new(store, &[]).insert(&role)?;
        }
    }
    Ok(())
}

/// The state of the update of one database.
struct DatabaseUpgrade<'a> {
    store: PageStore<'a>,
    /// The built-in objects that this update has added, each as its catalog's OID and its own OID.
    added_objects: FxHashSet<(Oid, Oid)>,
    /// The built-in objects that this database will still lack after the update. Objects that refer to them are not
    /// added either.
    missing_built_in_objects: FxHashSet<Oid>,
}

impl DatabaseUpgrade<'_> {
    fn find_dropped_schemas(&mut self) -> PgResult<()> {
        for schema in initial_data::typed_rows::<PgNamespace>() {
            if self.store.view().namespace_by_oid(schema.oid)?.is_none() {
                self.missing_built_in_objects.insert(schema.oid);
            }
        }
        Ok(())
    }

    fn find_dropped_extensions(&mut self) -> PgResult<()> {
        let present = self.store.view().scan::<PgExtension>()?;
        for extension in initial_data::typed_rows::<PgExtension>() {
            if present.iter().all(|row| row.oid != extension.oid) {
                self.missing_built_in_objects.extend(initial_data::extension_member_oids(extension.oid));
            }
        }
        Ok(())
    }

    fn sync_initial_row(
        &mut self,
        catalog: &'static SystemCatalog,
        followed: &[&str],
        fact: &[Datum],
    ) -> PgResult<()> {
        // For `pg_attribute`, this picks the index by attribute number, which is its last unique index.
        let key = catalog.oid_index().or_else(|| catalog.indexes.iter().rfind(|index| index.unique));
        if let Some((id, old)) = self.find_existing_row(key.expect("a compared catalog has a key"), fact)? {
            let (mut new, mut differs) = (old.clone(), false);
            let is_renamed = catalog.oid == class::PROC && fact[0].as_oid()? == INSTANCE_STATUS_FUNCTION;
            for at in followed
                .iter()
                .chain(is_renamed.then_some(&"proname"))
                .map(|name| catalog.column_position(name))
            {
                differs |= !compare::eq(catalog.desc.attrs[at].type_oid, &old[at], &fact[at]);
                new[at] = fact[at].clone();
            }
            return if differs { self.store.update(catalog, id, &old, &new).map(drop) } else { Ok(()) };
        }
        let oid = fact[0].as_oid()?;
        if self.can_add_row(catalog, fact)? {
            self.store.insert(catalog, fact)?;
            self.added_objects.insert((catalog.oid, oid));
        } else if catalog.oid_index().is_some()
            && !matches!(catalog.oid, class::CAST | class::AMOP | class::AMPROC)
        {
            // Casts and operator family members are excluded: nothing refers to them by OID, and other objects may have
            // the same OIDs.
            self.missing_built_in_objects.insert(oid);
        }
        Ok(())
    }

    /// Whether a row of the initial data can be added. It cannot if it conflicts with a user's object, refers to a
    /// dropped schema or other absent object, or describes a dropped table, whose storage no longer exists.
    fn can_add_row(&self, catalog: &'static SystemCatalog, fact: &[Datum]) -> PgResult<bool> {
        if fact
            .iter()
            .any(|value| matches!(value, Datum::Oid(oid) if self.missing_built_in_objects.contains(oid)))
            || catalog.oid == class::RELATION && PgClass::from_datums(fact)?.has_storage()
        {
            return Ok(false);
        }
        for index in catalog.indexes.iter().filter(|index| index.unique) {
            if self.find_existing_row(index, fact)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Finds the existing row that has the same key in a unique index as a row of the initial data.
    fn find_existing_row(
        &self,
        index: &'static SystemIndex,
        fact: &[Datum],
    ) -> PgResult<Option<(RowId, Vec<Datum>)>> {
        let key: Vec<Datum> = index.key_columns.iter().map(|at| fact[*at].clone()).collect();
        let mut found = None;
        self.store.probe(index, &key, &mut |id, row| {
            found = Some((id, row.to_vec()));
            Ok(())
        })?;
        Ok(found)
    }

    fn add_object_metadata(&self) -> PgResult<()> {
        for (name, columns) in OBJECT_METADATA_CATALOGS {
            let catalog = catalog_by_name(name);
            let [class, object] = columns.map(|name| catalog.column_position(name));
            for fact in initial_data::initial_rows(&catalog.columns) {
                if self.added_objects.contains(&(fact[class].as_oid()?, fact[object].as_oid()?))
                    && self.can_add_row(catalog, &fact)?
                {
                    self.store.insert(catalog, &fact)?;
                }
            }
        }
        Ok(())
    }
}
