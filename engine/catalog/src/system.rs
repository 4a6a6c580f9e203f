//! The tuple descriptors and indexes of the system catalogs, available without reading a page.
//!
//! They are needed to read the catalogs in the first place, so they come from the initial data, which is the same in
//! every database.

use crate::initial_data;
use crate::rows::{CATALOGS, CatalogColumns, PgAttribute, PgClass, PgIndex};
use redoubt_functions::{Attribute, Oid, TupleDesc};
use redoubt_version::PerVersion;

/// A system catalog.
#[derive(Debug)]
pub struct SystemCatalog {
    /// The catalog's `pg_class.oid`, which is also its relfilenode.
    pub oid: Oid,
    /// The catalog's name, in schema `pg_catalog`.
    pub name: &'static str,
    /// Whether the catalog is shared by all databases (`pg_class.relisshared`).
    pub shared: bool,
    /// The catalog's tuple descriptor.
    pub desc: TupleDesc,
    /// The column names and types, and the catalog's name for error messages.
    pub columns: CatalogColumns,
    /// The catalog's indexes, sorted by OID.
    pub indexes: Vec<SystemIndex>,
}

/// An index of a system catalog. All are btrees over plain columns, ascending, NULLs last.
#[derive(Clone, Debug)]
pub struct SystemIndex {
    /// The index's `pg_class.oid`, which is also its relfilenode.
    pub oid: Oid,
    /// The index name.
    pub name: std::sync::Arc<str>,
    /// The OID of the indexed catalog.
    pub catalog: Oid,
    /// Positions of the key columns in the catalog's rows, from 0.
    pub key_columns: Vec<usize>,
    /// Whether the index is unique.
    pub unique: bool,
}

static SYSTEM_CATALOGS: PerVersion<Vec<SystemCatalog>> = PerVersion::new(build_system_catalogs);

/// Every system catalog, in order of OID.
pub fn system_catalogs() -> &'static [SystemCatalog] {
    &SYSTEM_CATALOGS
}

/// The system catalog with this OID.
pub fn system_catalog(oid: Oid) -> Option<&'static SystemCatalog> {
    let at = SYSTEM_CATALOGS.binary_search_by_key(&oid, |catalog| catalog.oid).ok()?;
    Some(&SYSTEM_CATALOGS[at])
}

/// Returns the system catalog with this name. Panics if there is none; callers pass constants.
pub(crate) fn catalog_by_name(name: &str) -> &'static SystemCatalog {
    SYSTEM_CATALOGS.iter().find(|catalog| catalog.name == name).expect("there is such a catalog")
}

/// Whether a relation of this OID is a system catalog or an index of one.
pub fn is_system_relation(oid: Oid) -> bool {
    let is_index_of = |catalog: &SystemCatalog| catalog.indexes.iter().any(|index| index.oid == oid);
    redoubt_version::is_built_in(oid)
        && (system_catalog(oid).is_some() || SYSTEM_CATALOGS.iter().any(is_index_of))
}

impl SystemCatalog {
    /// Returns this catalog's index with the given OID.
    ///
    /// # Panics
    /// If there is no such index. Callers pass constants of this crate.
    pub fn index_by_oid(&self, oid: Oid) -> &SystemIndex {
        self.indexes.iter().find(|index| index.oid == oid).expect("the catalog has the index")
    }

    /// Returns the unique index on the `oid` column, if the catalog has one.
    pub fn oid_index(&self) -> Option<&SystemIndex> {
        let has_oid = self.columns.columns[0].0 == "oid";
        self.indexes.iter().find(|index| has_oid && index.unique && index.key_columns == [0])
    }

    /// Returns the zero-based position of the named column.
    ///
    /// # Panics
    /// If there is no such column.
    pub fn column_position(&self, name: &str) -> usize {
        self.columns
            .columns
            .iter()
            .position(|(column, _)| *column == name)
            .expect("the catalog has the column")
    }
}

fn build_system_catalogs() -> Vec<SystemCatalog> {
    let classes: Vec<PgClass> = initial_data::typed_rows();
    let attributes: Vec<PgAttribute> = initial_data::typed_rows();
    let indexes: Vec<PgIndex> = initial_data::typed_rows();
    let class = |oid| {
        let at = classes.binary_search_by_key(&oid, |class: &PgClass| class.oid);
        &classes[at.expect("every catalog and index has its row in pg_class")]
    };
    let mut catalogs: Vec<SystemCatalog> = CATALOGS
        .iter()
        .map(|columns| SystemCatalog {
            oid: columns.oid,
            name: columns.name,
            shared: class(columns.oid).relisshared,
            desc: tuple_descriptor(columns.oid, &attributes),
            columns: columns.in_current_version(),
            indexes: indexes
                .iter()
                .filter(|index| index.indrelid == columns.oid)
                .map(|index| SystemIndex {
                    oid: index.indexrelid,
                    name: class(index.indexrelid).relname.clone(),
                    catalog: columns.oid,
                    key_columns: index.indkey.iter().map(|attnum| *attnum as usize - 1).collect(),
                    unique: index.indisunique,
                })
                .collect(),
        })
        .collect();
    catalogs.sort_unstable_by_key(|catalog| catalog.oid);
    catalogs
}

pub(crate) fn tuple_descriptor(relation: Oid, attributes: &[PgAttribute]) -> TupleDesc {
    let mut own: Vec<_> = attributes.iter().filter(|a| a.attrelid == relation && a.attnum > 0).collect();
    own.sort_unstable_by_key(|a| a.attnum);
    TupleDesc::new(own.into_iter().map(attribute_from_row).collect::<Vec<Attribute>>())
}

/// Converts a `pg_attribute` row to the column descriptor used by functions and executors.
pub(crate) fn attribute_from_row(row: &PgAttribute) -> Attribute {
    let flag = |c: char| u8::try_from(c).unwrap_or(0);
    Attribute {
        typmod: row.atttypmod,
        collation: row.attcollation,
        not_null: row.attnotnull,
        dropped: row.attisdropped,
        has_default: row.atthasdef,
        identity: flag(row.attidentity),
        generated: flag(row.attgenerated),
        missing_value: None,
        ..Attribute::new(row.attname.clone(), row.atttypid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalogs_have_their_indexes() {
        let class = system_catalog(1259).unwrap();
        assert_eq!(class.name, "pg_class");
        assert!(!class.shared);
        let by_name = class.index_by_oid(2663);
        assert_eq!((&*by_name.name, by_name.unique), ("pg_class_relname_nsp_index", true));
        assert_eq!(
            by_name.key_columns,
            [class.column_position("relname"), class.column_position("relnamespace")]
        );
        assert!(system_catalog(1262).unwrap().shared);
        assert!(is_system_relation(2663) && !is_system_relation(16384));
        assert_eq!(system_catalogs().len(), 64);
    }
}
