//! Encodes system index keys as byte strings that sort in key order.

use crate::system::{SystemCatalog, SystemIndex};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, key};

/// Returns the encoded key of a catalog row in one of the catalog's indexes.
pub(crate) fn index_key(catalog: &SystemCatalog, index: &SystemIndex, row: &[Datum]) -> PgResult<Vec<u8>> {
    let values = index.key_columns.iter().map(|column| (*column, &row[*column]));
    encode_key_columns(catalog, values)
}

/// Returns the common prefix of all keys whose leading columns equal `values`.
pub(crate) fn index_prefix(
    catalog: &SystemCatalog,
    index: &SystemIndex,
    values: &[Datum],
) -> PgResult<Vec<u8>> {
    encode_key_columns(catalog, index.key_columns.iter().copied().zip(values))
}

fn encode_key_columns<'a>(
    catalog: &SystemCatalog,
    columns: impl Iterator<Item = (usize, &'a Datum)>,
) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::with_capacity(32);
    for (column, value) in columns {
        key::encode(catalog.columns.columns[column].1, value, false, false, &mut bytes)?;
    }
    Ok(bytes)
}
