//! The built-in relations and functions that change in ways that users' objects notice.

use super::{MajorUpgrade, rows_where, under};
use crate::ddl::{Ddl, ObjectAddress, PG_CATALOG, class};
use crate::pages::PageStore;
use crate::rows::{PgAttribute, PgProc, PgStatistic, PgType};
use crate::store::WriteStore;
use crate::system::named;
use crate::{facts, index_oids};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_version::{PostgresVersion, is_built_in};
use rustc_hash::{FxHashMap, FxHashSet};

/// Catalogs that name columns by number: the columns for the class, the relation and the number.
const COLUMN_ADDRESSES: &[(&str, [&str; 3])] = &[
    ("pg_depend", ["refclassid", "refobjid", "refobjsubid"]),
    ("pg_description", ["classoid", "objoid", "objsubid"]),
    ("pg_shdepend", ["classid", "objid", "objsubid"]),
];

/// What cannot follow a change: a catalog, the class of its first column, the class that it refers to, and by which columns.
const FIXED_REFERENCES: &[(&str, Oid, Oid, &str)] = &[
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

pub(super) struct Changes {
    /// Relations whose columns differ, their row types, and functions whose name, arguments or results differ.
    objects: FxHashSet<ObjectAddress>,
    /// Of those functions, the ones whose result columns have moved.
    reordered: FxHashSet<Oid>,
    /// By relation and old number: the new number of a column that moves, or none if it goes.
    numbers: FxHashMap<(Oid, i32), Option<i32>>,
}

impl MajorUpgrade {
    /// Whether a definition that names this relation, type or function has to be analyzed again.
    pub fn changes(&self, object: ObjectAddress) -> bool {
        self.changes.objects.contains(&object)
    }

    /// Whether a function's result columns have moved. SQL names them by position, so it would read others.
    pub fn reorders_results(&self, function: Oid) -> bool {
        self.changes.reordered.contains(&function)
    }
}

impl Changes {
    pub(super) fn since(from: PostgresVersion) -> Self {
        let mut changes =
            Self { objects: Default::default(), reordered: Default::default(), numbers: Default::default() };
        let columns = facts::typed::<PgAttribute>().into_iter();
        let mut columns: FxHashMap<_, _> =
            columns.map(|row| ((row.attrelid, row.attname), (row.attnum, row.atttypid))).collect();
        for old in under(from, facts::typed::<PgAttribute>) {
            let new = columns.remove(&(old.attrelid, old.attname));
            if new != Some((old.attnum, old.atttypid)) {
                changes.objects.insert(ObjectAddress::relation(old.attrelid));
                changes
                    .numbers
                    .insert((old.attrelid, old.attnum.into()), new.map(|(number, _)| number.into()));
            }
        }
        changes.objects.extend(columns.keys().map(|(relation, _)| ObjectAddress::relation(*relation)));
        for row in facts::typed::<PgType>() {
            if changes.objects.contains(&ObjectAddress::relation(row.typrelid)) {
                changes.objects.extend([row.oid, row.typarray].map(ObjectAddress::type_));
            }
        }
        let functions: FxHashMap<_, _> =
            facts::typed::<PgProc>().into_iter().map(|row| (row.oid, row)).collect();
        let signature = |row: &PgProc| (row.proargtypes.clone(), row.prorettype, row.proallargtypes.clone());
        for old in under(from, facts::typed::<PgProc>) {
            let new = functions.get(&old.oid).filter(|new| new.proname == old.proname);
            if new.map(signature) != Some(signature(&old)) {
                changes.objects.insert(ObjectAddress::new(class::PROC, old.oid));
                changes
                    .reordered
                    .extend(new.filter(|new| !results(new).starts_with(&results(&old))).map(|new| new.oid));
            }
        }
        changes
    }

    /// The objects of a database that are built on something that changes.
    pub(super) fn blockers(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        let (mut blockers, describe) =
            (Vec::new(), |object| store.view().describe_object(object, &[PG_CATALOG]));
        for (name, own_class, used_class, columns) in FIXED_REFERENCES {
            let catalog = named(name);
            let columns: Vec<usize> = columns.split(' ').map(|name| catalog.column(name)).collect();
            let changed = |row: &[Datum]| {
                let used = columns.iter().flat_map(|at| row[*at].as_oid());
                used.map(|oid| ObjectAddress::new(*used_class, oid)).find(|used| self.objects.contains(used))
            };
            for (_, row) in rows_where(store, catalog, |row| changed(row).is_some())? {
                let own = ObjectAddress::new(*own_class, row[0].as_oid()?);
                let is_view = own.class == class::RELATION
                    && store.view().relation_by_oid(own.object)?.is_some_and(|found| found.kind == 'v');
                if let Some(used) = changed(&row).filter(|_| !is_built_in(own.object) && !is_view) {
                    blockers.push(format!("{}: it uses {}, which changes", describe(own)?, describe(used)?));
                }
            }
        }
        Ok(blockers)
    }

    /// Makes dependencies and comments follow the columns that move, and drops those columns' statistics.
    pub(super) fn renumber_columns(&self, store: &PageStore<'_>, shared: bool) -> PgResult<()> {
        for (name, columns) in COLUMN_ADDRESSES.iter().filter(|(name, _)| named(name).shared == shared) {
            let catalog = named(name);
            let [kind, relation, number] = columns.map(|name| catalog.column(name));
            let moved = |row: &[Datum]| match (&row[kind], &row[relation], &row[number]) {
                (Datum::Oid(class::RELATION), Datum::Oid(oid), Datum::Int4(old)) => {
                    self.numbers.get(&(*oid, *old)).copied()
                }
                _ => None,
            };
            let rows = rows_where(store, catalog, |row| moved(row).is_some())?;
            rows.iter().try_for_each(|(id, row)| store.delete(catalog, *id, row))?;
            for (_, mut row) in rows {
                if let Some(new) = moved(&row).flatten() {
                    row[number] = Datum::Int4(new);
                    store.insert(catalog, &row)?;
                }
            }
        }
        for (relation, number) in self.numbers.keys().filter(|_| !shared) {
            let key = [Datum::Oid(*relation), Datum::Int2(*number as i16)];
            Ddl::new(store, &[]).remove_all::<PgStatistic>(index_oids::STATISTIC_RELID, &key)?;
        }
        Ok(())
    }
}

/// The names of a function's OUT parameters.
fn results(function: &PgProc) -> Vec<&str> {
    let all = function.proargnames.iter().flatten().zip(function.proargmodes.iter().flatten());
    all.filter(|(_, mode)| **mode == 'o').map(|(name, _)| &**name).collect()
}
