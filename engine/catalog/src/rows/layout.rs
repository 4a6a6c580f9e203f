//! Maps the fields of a row struct to column positions, according to the initial data of the cluster's PostgreSQL
//! version.

use super::{CATALOGS, CatalogColumns, Field};
use crate::initial_data::files;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_version::PerVersion;
use rustc_hash::FxHashMap;

/// The catalog columns that were renamed between PostgreSQL versions: the row struct's field name, and the column's
/// name in earlier versions.
const RENAMED_COLUMNS: [(&str, &str); 2] = [("colllocale", "colliculocale"), ("datlocale", "daticulocale")];

/// The columns of a catalog in one version.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    name: &'static str,
    /// The names and type OIDs of the catalog's columns, in order.
    pub(crate) columns: Vec<(&'static str, Oid)>,
    /// For each field of the row struct, the position of its column, or `None` if the cluster's PostgreSQL version
    /// lacks the column.
    field_positions: Vec<Option<usize>>,
}

static LAYOUTS: PerVersion<FxHashMap<Oid, Layout>> = PerVersion::new(build_layouts);

impl Layout {
    pub(crate) fn of(catalog: &CatalogColumns) -> &'static Self {
        &LAYOUTS[&catalog.oid]
    }

    /// Reads a field from a row. `default` is used for NULL, and for a column that the cluster's PostgreSQL version
    /// lacks.
    pub(crate) fn read<T: Field>(&self, row: &[Datum], field: usize, default: Option<T>) -> PgResult<T> {
        let position = self.field_positions[field];
        match (position.and_then(|at| row.get(at)).unwrap_or(&Datum::Null), default) {
            (Datum::Null, Some(default)) => Ok(default),
            (datum, _) => T::from_datum(datum).map_err(|error| {
                let column = position.map_or("?", |at| self.columns[at].0);
                PgError::internal(format!("column {}.{column}: {}", self.name, error.message()))
            }),
        }
    }

    /// Writes a field into its column of a row. Does nothing if this PostgreSQL version lacks the column.
    pub(crate) fn write<T: Field>(&self, row: &mut [Datum], field: usize, value: &T) {
        let Some(at) = self.field_positions[field] else { return };
        let (name, type_oid) = self.columns[at];
        row[at] = match value.to_datum(type_oid) {
            // In versions where statistics targets are `smallint`, the default target is stored as NULL instead of -1.
            Datum::Int2(-1) if name.ends_with("stattarget") => Datum::Null,
            datum => datum,
        };
    }
}

/// Builds each catalog's column layout from the raw text of the `pg_attribute` data file. The file cannot be read as
/// typed rows, because decoding a row needs a layout.
fn build_layouts() -> FxHashMap<Oid, Layout> {
    let (header, lines) = files::header_and_rows("pg_attribute");
    let attnum = header.split('\t').position(|name| name == "attnum").expect("columns have numbers");
    let mut columns: FxHashMap<Oid, Vec<(i16, &'static str, Oid)>> = FxHashMap::default();
    for line in lines {
        let values: Vec<&str> = line.split('\t').take(attnum + 1).collect();
        if let (Ok(relation), Ok(type_oid), Ok(number @ 1..)) =
            (values[0].parse(), values[2].parse(), values[attnum].parse::<i16>())
        {
            columns.entry(relation).or_default().push((number, values[1], type_oid));
        }
    }
    let layout = |catalog: &CatalogColumns| {
        let mut numbered = columns.remove(&catalog.oid).unwrap_or_default();
        numbered.sort_unstable();
        let columns: Vec<_> = numbered.into_iter().map(|(_, name, type_oid)| (name, type_oid)).collect();
        let position = |field| {
            columns.iter().position(|(name, _)| *name == field || RENAMED_COLUMNS.contains(&(field, *name)))
        };
        let field_positions: Vec<_> = catalog.columns.iter().map(|(field, _)| position(*field)).collect();
        assert_eq!(field_positions.iter().flatten().count(), columns.len(), "{} lacks a field", catalog.name);
        (catalog.oid, Layout { name: catalog.name, columns, field_positions })
    };
    CATALOGS.iter().map(layout).collect()
}
