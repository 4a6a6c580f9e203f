//! Maps SQL types to the types of PL/pgSQL variables.

use super::program::VariableType;
use redoubt_analyze::query::ColumnType;
use redoubt_catalog::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, types};

/// Returns the `VariableType` for a variable of the given SQL type.
///
/// # Errors
/// `XX000` if the type does not exist. Also fails if the catalogs cannot be read.
pub(super) fn variable_type_for(
    catalog: &CatalogView<'_>,
    type_oid: Oid,
    typmod: i32,
) -> PgResult<VariableType> {
    if type_oid == types::RECORD {
        return Ok(VariableType::Record);
    }
    let info = catalog.require_type_info(type_oid)?;
    let ty = ColumnType { type_oid, typmod, collation: info.collation };
    Ok(match info.typtype {
        'c' => VariableType::Row(ty, catalog.composite_desc(type_oid)?),
        _ => VariableType::Scalar(ty),
    })
}
