//! The `information_schema` tables that describe SQL standard conformance. They are ordinary tables, populated at
//! bootstrap.

use crate::initial_data;
use crate::rows::{CatalogColumns, PgAttribute};
use crate::system::{SystemCatalog, tuple_descriptor};
use redoubt_functions::types::{INT4, TEXT};
use std::sync::LazyLock;

/// The names and columns of the `information_schema` tables that describe SQL conformance. A column is listed with the
/// base type of its domain.
pub(crate) static SQL_CONFORMANCE_TABLES: [CatalogColumns; 4] = [
    CatalogColumns {
        oid: 13391,
        name: "sql_features",
        columns: &[
            ("feature_id", TEXT),
            ("feature_name", TEXT),
            ("sub_feature_id", TEXT),
            ("sub_feature_name", TEXT),
            ("is_supported", TEXT),
            ("is_verified_by", TEXT),
            ("comments", TEXT),
        ],
    },
    CatalogColumns {
        oid: 13396,
        name: "sql_implementation_info",
        columns: &[
            ("implementation_info_id", TEXT),
            ("implementation_info_name", TEXT),
            ("integer_value", INT4),
            ("character_value", TEXT),
            ("comments", TEXT),
        ],
    },
    CatalogColumns {
        oid: 13401,
        name: "sql_parts",
        columns: &[
            ("feature_id", TEXT),
            ("feature_name", TEXT),
            ("is_supported", TEXT),
            ("is_verified_by", TEXT),
            ("comments", TEXT),
        ],
    },
    CatalogColumns {
        oid: 13406,
        name: "sql_sizing",
        columns: &[("sizing_id", INT4), ("sizing_name", TEXT), ("supported_value", INT4), ("comments", TEXT)],
    },
];

/// Returns the `information_schema` tables that describe SQL conformance, with their tuple descriptors, as bootstrap
/// creates them.
pub(crate) fn feature_tables() -> &'static [SystemCatalog] {
    static FEATURE_TABLES: LazyLock<Vec<SystemCatalog>> = LazyLock::new(|| {
        let attributes: Vec<PgAttribute> = initial_data::typed_rows();
        let table = |columns: &'static CatalogColumns| SystemCatalog {
            oid: columns.oid,
            name: columns.name,
            shared: false,
            desc: tuple_descriptor(columns.oid, &attributes),
            columns: *columns,
            indexes: Vec::new(),
        };
        SQL_CONFORMANCE_TABLES.iter().map(table).collect()
    });
    &FEATURE_TABLES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_match_the_initial_data() {
        for table in feature_tables() {
            let names: Vec<&str> = table.desc.attrs.iter().map(|column| &*column.name).collect();
            let expected: Vec<&str> = table.columns.columns.iter().map(|(name, _)| *name).collect();
            assert_eq!(names, expected, "{}", table.name);
            assert!(!initial_data::initial_rows(&table.columns).is_empty(), "{}", table.name);
        }
    }
}
