//! Maps a relation's database and relfilenode to its storage number (`RelNode`).
//!
//! Storage numbers are unique across the volume, not per database. A user relation's relfilenode is unique in the
//! volume and is its storage number. System relations have the same relfilenodes in every database, and must be located
//! before any catalog can be read, so their numbers are computed: `template1` and the shared catalogs use the
//! relfilenodes directly, and every other database has its own block of numbers.

use crate::feature_tables::SQL_CONFORMANCE_TABLES;
use crate::index_oids;
use crate::rows::PgClass;
use crate::system::system_catalogs;
use redoubt_buffer::{FIRST_DYNAMIC_REL_NODE, RelNode};
use redoubt_functions::Oid;
use redoubt_version::PerVersion;
use std::ops::Range;

/// `pg_database.oid` of `template1`.
pub const TEMPLATE1: Oid = 1;
/// `pg_database.oid` of `template0`.
pub const TEMPLATE0: Oid = 4;
/// `pg_database.oid` of `postgres`.
pub const POSTGRES: Oid = 5;

/// The size of the range of storage numbers (`RelNode`s) reserved for each database's system relations. It exceeds the
/// number of system relations, to allow for future ones.
pub(crate) const STORAGE_NUMBERS_PER_DATABASE: u32 = 512;
/// The storage numbers (`RelNode`s) reserved for the system relations of `template0` and `postgres`. They lie in a gap
/// between the OIDs of system relations.
const BOOTSTRAP_STORAGE_NUMBERS: Range<u32> = 8192..8192 + 2 * STORAGE_NUMBERS_PER_DATABASE;
/// The shared relations that later PostgreSQL versions added. They are not given a position in a database's range of
/// storage numbers, so that an upgrade does not renumber other relations.
const SHARED_RELATIONS_ADDED_LATER: [Oid; 2] =
    [index_oids::AUTH_MEMBERS_GRANTOR, index_oids::AUTH_MEMBERS_OID];

/// The sorted OIDs of the system catalogs, their indexes and the prepopulated `information_schema` tables. A relation's
/// position in this list determines its offset in the range of storage numbers reserved for each database.
static SYSTEM_RELATIONS: PerVersion<Vec<Oid>> = PerVersion::new(|| {
    let mut oids: Vec<Oid> = Vec::new();
    for catalog in system_catalogs() {
        oids.push(catalog.oid);
        oids.extend(catalog.indexes.iter().map(|index| index.oid));
    }
    oids.extend(SQL_CONFORMANCE_TABLES.iter().map(|table| table.oid));
    oids.sort_unstable();
    assert!(oids.len() <= STORAGE_NUMBERS_PER_DATABASE as usize, "a block has room for the system relations");
    assert!(
        !oids.iter().any(|oid| BOOTSTRAP_STORAGE_NUMBERS.contains(oid)),
        "blocks lie between the system relations"
    );
    oids
});

/// Returns the storage number (`RelNode`) of a system relation in a database. `database` is 0 for a shared relation.
///
/// # Panics
/// If there is no such system relation.
pub(crate) fn system_rel_node(database: Oid, relation: Oid) -> RelNode {
    let at = SYSTEM_RELATIONS.binary_search(&relation).expect("a system relation");
    let place = at
        - SHARED_RELATIONS_ADDED_LATER
            .iter()
            .filter(|oid| **oid < relation && is_system_filenode(**oid))
            .count();
    let block = match database {
        0 | TEMPLATE1 => return RelNode(relation),
        TEMPLATE0 => BOOTSTRAP_STORAGE_NUMBERS.start,
        POSTGRES => BOOTSTRAP_STORAGE_NUMBERS.start + STORAGE_NUMBERS_PER_DATABASE,
        // An ordinary database's block starts at the database's OID.
        ordinary => ordinary,
    };
    RelNode(block + place as u32)
}

/// Returns the storage number of a relation, given its `pg_class` row and its database.
pub(crate) fn rel_node_for_class(class: &PgClass, database: Oid) -> RelNode {
    let number = filenode(class);
    if is_system_filenode(number) {
        system_rel_node(if class.relisshared { 0 } else { database }, number)
    } else {
        RelNode(number)
    }
}

/// Whether a relation still uses the storage that bootstrap created. This is false for a prepopulated
/// `information_schema` table that got new storage by being truncated or rewritten.
pub(crate) fn has_bootstrap_storage(class: &PgClass) -> bool {
    is_system_filenode(filenode(class))
}

fn filenode(class: &PgClass) -> u32 {
    if class.relfilenode == 0 { class.oid } else { class.relfilenode }
}

fn is_system_filenode(number: u32) -> bool {
    number < FIRST_DYNAMIC_REL_NODE && SYSTEM_RELATIONS.binary_search(&number).is_ok()
}

/// Returns the OIDs of the system relations that are not shared. Each database has its own copy of them.
pub(crate) fn unshared_system_relations() -> impl Iterator<Item = Oid> {
    let unshared = system_catalogs().iter().filter(|catalog| !catalog.shared);
    unshared
        .flat_map(|catalog| std::iter::once(catalog.oid).chain(catalog.indexes.iter().map(|index| index.oid)))
        .chain(SQL_CONFORMANCE_TABLES.iter().map(|table| table.oid))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn no_two_system_relations_share_a_number() {
        let mut seen = HashSet::new();
        for database in [TEMPLATE1, TEMPLATE0, POSTGRES, 20_000, 20_512] {
            for relation in SYSTEM_RELATIONS.iter() {
                assert!(seen.insert(system_rel_node(database, *relation)), "{database} {relation}");
            }
        }
        assert_eq!(system_rel_node(TEMPLATE1, 1259), RelNode(1259));
        assert_eq!(system_rel_node(0, 1260), RelNode(1260));
        assert!(seen.iter().all(|RelNode(n)| *n < FIRST_DYNAMIC_REL_NODE || (20_000..21_024).contains(n)));
    }
}
