//! Finds the built-in relations and functions whose changes between two versions affect user objects.

use super::{MajorUpgrade, matching_rows, with_version};
use crate::ddl::{Ddl, ObjectAddress, PG_CATALOG, class};
use crate::page_store::PageStore;
use crate::rows::{PgAttribute, PgProc, PgStatistic, PgType};
use crate::store::WriteStore;
use crate::system::catalog_by_name;
use crate::{RelKind, index_oids, initial_data};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_version::{PostgresVersion, is_built_in};
use rustc_hash::{FxHashMap, FxHashSet};

/// The catalogs that refer to columns by number, each with the names of its class, relation and attribute number
/// columns.
const COLUMN_REFERENCING_CATALOGS: &[(&str, [&str; 3])] = &[
    ("pg_depend", ["refclassid", "refobjid", "refobjsubid"]),
    ("pg_description", ["classoid", "objoid", "objsubid"]),
    ("pg_shdepend", ["classid", "objid", "objsubid"]),
];

/// The references from user objects that block a major upgrade if the referenced built-in object changes. Each entry
/// gives a catalog, the class of the object in that catalog's first column, the referenced class, and the referencing
/// columns.
const UPGRADE_BLOCKING_REFERENCES: &[(&str, Oid, Oid, &str)] = &[
    ("pg_attribute", class::RELATION, class::TYPE, "atttypid"),
    ("pg_type", class::TYPE, class::TYPE, "typbasetype"),
    ("pg_range", class::TYPE, class::TYPE, "rngsubtype"),
    ("pg_inherits", class::RELATION, class::RELATION, "inhparent"),
    ("pg_cast", class::CAST, class::PROC, "castfunc"),
    ("pg_operator", class::OPERATOR, class::PROC, "oprcode"),
    (
        "pg_aggregate",
        class::PROC,
        class::PROC,
        "aggtransfn aggfinalfn aggcombinefn aggmtransfn aggminvtransfn aggmfinalfn",
    ),
];

pub(super) struct BuiltInObjectChanges {
    /// The changed objects: relations whose columns differ, their row types, and functions whose name, arguments or
    /// results differ.
    changed_objects: FxHashSet<ObjectAddress>,
    /// The built-in functions whose result columns the upgrade reorders.
    reordered_functions: FxHashSet<Oid>,
    /// Maps a relation and old attribute number to the column's new number, or to `None` if the column is removed.
    new_attnums: FxHashMap<(Oid, i32), Option<i32>>,
}

impl MajorUpgrade {
    /// Whether the upgrade changes this built-in relation, type or function, so that definitions that refer to it must
    /// be analyzed again.
    pub fn changes_object(&self, object: ObjectAddress) -> bool {
        self.built_in_changes.changed_objects.contains(&object)
    }

    /// Whether the upgrade reorders a function's result columns. Deparsed SQL aliases those columns by position, so it
    /// would read the wrong ones.
    pub fn has_reordered_result_columns(&self, function: Oid) -> bool {
        self.built_in_changes.reordered_functions.contains(&function)
    }
}

impl BuiltInObjectChanges {
    pub(super) fn since_version(from: PostgresVersion) -> Self {
        let mut changes = Self {
            changed_objects: Default::default(),
            reordered_functions: Default::default(),
            new_attnums: Default::default(),
        };
        let columns = initial_data::typed_rows::<PgAttribute>().into_iter();
        let mut columns: FxHashMap<_, _> =
            columns.map(|row| ((row.attrelid, row.attname), (row.attnum, row.atttypid))).collect();
        for old in with_version(from, initial_data::typed_rows::<PgAttribute>) {
            let new = columns.remove(&(old.attrelid, old.attname));
            if new != Some((old.attnum, old.atttypid)) {
                changes.changed_objects.insert(ObjectAddress::relation(old.attrelid));
                changes
                    .new_attnums
                    .insert((old.attrelid, old.attnum.into()), new.map(|(number, _)| number.into()));
            }
        }
        changes
            .changed_objects
            .extend(columns.keys().map(|(relation, _)| ObjectAddress::relation(*relation)));
        for row in initial_data::typed_rows::<PgType>() {
            if changes.changed_objects.contains(&ObjectAddress::relation(row.typrelid)) {
                changes.changed_objects.extend([row.oid, row.typarray].map(ObjectAddress::type_));
            }
        }
        let functions: FxHashMap<_, _> =
            initial_data::typed_rows::<PgProc>().into_iter().map(|row| (row.oid, row)).collect();
        let signature = |row: &PgProc| (row.proargtypes.clone(), row.prorettype, row.proallargtypes.clone());
        for old in with_version(from, initial_data::typed_rows::<PgProc>) {
            let new = functions.get(&old.oid).filter(|new| new.proname == old.proname);
            if new.map(signature) != Some(signature(&old)) {
                changes.changed_objects.insert(ObjectAddress::new(class::PROC, old.oid));
                changes.reordered_functions.extend(
                    new.filter(|new| !out_parameter_names(new).starts_with(&out_parameter_names(&old)))
                        .map(|new| new.oid),
                );
            }
        }
        changes
    }

    /// Describes the user objects in a database that block the upgrade because they depend on a built-in object that
    /// changes.
    pub(super) fn describe_blocking_objects(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        let (mut blockers, describe) =
            (Vec::new(), |object| store.view().describe_object(object, &[PG_CATALOG]));
        for (name, own_class, used_class, columns) in UPGRADE_BLOCKING_REFERENCES {
            let catalog = catalog_by_name(name);
            let columns: Vec<usize> = columns.split(' ').map(|name| catalog.column_position(name)).collect();
            let changed = |row: &[Datum]| {
                let used = columns.iter().flat_map(|at| row[*at].as_oid());
                used.map(|oid| ObjectAddress::new(*used_class, oid))
                    .find(|used| self.changed_objects.contains(used))
            };
            for (_, row) in matching_rows(store, catalog, |row| changed(row).is_some())? {
                let own = ObjectAddress::new(*own_class, row[0].as_oid()?);
                let is_view = own.class == class::RELATION
                    && store
                        .view()
                        .relation_by_oid(own.object)?
                        .is_some_and(|found| found.kind == RelKind::View);
                if let Some(used) = changed(&row).filter(|_| !is_built_in(own.object) && !is_view) {
                    blockers.push(format!("{}: it uses {}, which changes", describe(own)?, describe(used)?));
                }
            }
        }
        Ok(blockers)
    }

    /// Updates dependencies and comments for renumbered columns, and drops the statistics of those columns.
    pub(super) fn renumber_columns(&self, store: &PageStore<'_>, shared: bool) -> PgResult<()> {
        for (name, columns) in
            COLUMN_REFERENCING_CATALOGS.iter().filter(|(name, _)| catalog_by_name(name).shared == shared)
        {
            let catalog = catalog_by_name(name);
            let [kind, relation, number] = columns.map(|name| catalog.column_position(name));
            let moved = |row: &[Datum]| match (&row[kind], &row[relation], &row[number]) {
                (Datum::Oid(class::RELATION), Datum::Oid(oid), Datum::Int4(old)) => {
                    self.new_attnums.get(&(*oid, *old)).copied()
                }
                _ => None,
            };
            let rows = matching_rows(store, catalog, |row| moved(row).is_some())?;
            rows.iter().try_for_each(|(id, row)| store.delete(catalog, *id, row))?;
            for (_, mut row) in rows {
                if let Some(new) = moved(&row).flatten() {
                    row[number] = Datum::Int4(new);
                    store.insert(catalog, &row)?;
                }
            }
        }
        for (relation, number) in self.new_attnums.keys().filter(|_| !shared) {
            let key = [Datum::Oid(*relation), Datum::Int2(*number as i16)];
            Ddl::new(store, &[]).remove_all::<PgStatistic>(index_oids::STATISTIC_RELID, &key)?;
        }
        Ok(())
    }
}

/// Returns the names of a function's OUT parameters.
fn out_parameter_names(function: &PgProc) -> Vec<&str> {
    let all = function.proargnames.iter().flatten().zip(function.proargmodes.iter().flatten());
    all.filter(|(_, mode)| **mode == 'o').map(|(name, _)| &**name).collect()
}
