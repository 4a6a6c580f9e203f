//! The columns that a function's last statement must return, and their conversion to the function's result
//! (PostgreSQL's `check_sql_fn_retval`).

use redoubt_catalog::CatalogView;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, RecordValue, TupleDesc, types};
use std::sync::Arc;

/// The shape of a function's result.
#[derive(Clone, Debug)]
pub(crate) enum ResultShape {
    /// No result.
    Void,
    /// A single value of the given type.
    Scalar(Oid),
    /// A row of a composite type, or a row made of the output parameters.
    Row { type_oid: Oid, desc: TupleDesc },
    /// A `record` whose columns are defined by the caller.
    CallerDefinedRow,
}

/// Returns the shape of a function's result, for a call whose result type is `result`.
pub(crate) fn shape_of_result(
    catalog: &CatalogView<'_>,
    row: &PgProc,
    result: Oid,
    outputs: Option<Vec<Oid>>,
) -> PgResult<ResultShape> {
    if result == types::VOID {
        return Ok(ResultShape::Void);
    }
    if result == types::RECORD {
        // If a function has only one output parameter, that parameter is itself the result.
        let fewest = if row.prokind == 'p' { 1 } else { 2 };
        let Some(outputs) = outputs.filter(|outputs| outputs.len() >= fewest) else {
            return Ok(ResultShape::CallerDefinedRow);
        };
        let names = output_names(row);
        let attributes = outputs.iter().zip(names).map(|(oid, name)| Attribute::new(name, *oid));
        let mut attributes: Vec<Attribute> = attributes.collect();
        for attribute in &mut attributes {
            attribute.collation = catalog.require_type_info(attribute.type_oid)?.collation;
        }
        return Ok(ResultShape::Row { type_oid: types::RECORD, desc: TupleDesc::new(attributes) });
    }
    let base = catalog.require_type_info(catalog.base_type(result, -1)?.0)?;
    if base.typtype == 'c' && base.oid == result {
        let desc = catalog.composite_desc(result)?;
        return Ok(ResultShape::Row { type_oid: result, desc });
    }
    Ok(ResultShape::Scalar(result))
}

/// Returns the names of a function's output parameters.
fn output_names(row: &PgProc) -> Vec<Arc<str>> {
    let (Some(modes), names) = (&row.proargmodes, &row.proargnames) else { return Vec::new() };
    let mut found = Vec::new();
    for (at, mode) in modes.iter().enumerate() {
        if matches!(mode, 'o' | 'b' | 't') {
            let name = names.as_ref().and_then(|names| names.get(at)).filter(|name| !name.is_empty());
            let name = name.cloned().unwrap_or_else(|| format!("column{}", found.len() + 1).into());
            found.push(name);
        }
    }
    found
}

impl ResultShape {
    /// Whether the composite type that this result shape was built for still has the same columns.
    pub(crate) fn is_current(&self, catalog: &CatalogView<'_>) -> PgResult<bool> {
        match self {
            ResultShape::Row { type_oid, desc } if *type_oid != types::RECORD => {
                Ok(have_same_columns(&catalog.composite_desc(*type_oid)?, desc))
            }
            _ => Ok(true),
        }
    }

    /// Returns this description of a function's result, updated to the current columns of its composite type.
    pub(crate) fn with_current_columns(&self, catalog: &CatalogView<'_>) -> PgResult<ResultShape> {
        match *self {
            ResultShape::Row { type_oid, .. } if type_oid != types::RECORD => {
                Ok(ResultShape::Row { type_oid, desc: catalog.composite_desc(type_oid)? })
            }
            _ => Ok(self.clone()),
        }
    }

    /// Whether an SQL function's last statement, if it returns a single column of type `column`, returns the function's
    /// whole result row rather than one field of it. Never true for a procedure with one output parameter.
    fn column_is_whole_row(&self, column: Oid) -> bool {
        matches!(self, ResultShape::Row { type_oid, desc } if column == *type_oid && (column != types::RECORD || desc.len() > 1))
    }

    /// Returns the column types that the last statement of an SQL function must return, given the types `found` that it
    /// actually returns. Returns `None` if any columns are acceptable.
    pub(crate) fn required_column_types(&self, found: &[Oid]) -> Option<Vec<Oid>> {
        match self {
            ResultShape::Void => None,
            ResultShape::Scalar(oid) => Some(vec![*oid]),
            ResultShape::CallerDefinedRow => None,
            // A single column of the composite type itself is the whole row.
            _ if matches!(found, [only] if self.column_is_whole_row(*only)) => Some(found.to_vec()),
            ResultShape::Row { desc, .. } => {
                Some(desc.attrs.iter().filter(|attr| !attr.dropped).map(|attr| attr.type_oid).collect())
            }
        }
    }

    /// Builds an SQL function's result from a row returned by the last statement of its body. `columns` has the names
    /// and types of that row's columns.
    pub(crate) fn result_from_row(&self, row: &[Datum], columns: &[(Arc<str>, Oid)]) -> Datum {
        match self {
            ResultShape::Void => Datum::Void,
            ResultShape::Scalar(_) => row[0].clone(),
            _ if row.len() == 1 && self.column_is_whole_row(columns[0].1) => row[0].clone(),
            ResultShape::Row { type_oid, desc } => {
                let mut values = row.iter();
                let field = |attribute: &Attribute| match attribute.dropped {
                    true => Datum::Null,
                    false => values.next().cloned().unwrap_or(Datum::Null),
                };
                let fields: Box<[Datum]> = desc.attrs.iter().map(field).collect();
                Datum::Record(Arc::new(RecordValue { type_oid: *type_oid, desc: desc.clone(), fields }))
            }
            ResultShape::CallerDefinedRow if row.len() == 1 && matches!(row[0], Datum::Record(_)) => {
                row[0].clone()
            }
            ResultShape::CallerDefinedRow => {
                let attributes: Vec<Attribute> =
                    columns.iter().map(|(name, oid)| Attribute::new(name.clone(), *oid)).collect();
                Datum::Record(Arc::new(RecordValue {
                    type_oid: types::RECORD,
                    desc: TupleDesc::new(attributes),
                    fields: row.into(),
                }))
            }
        }
    }
}

/// Whether two tuple descriptors have the same columns, so that code compiled for one is valid for the other.
pub(crate) fn have_same_columns(one: &TupleDesc, other: &TupleDesc) -> bool {
    fn column_identity(column: &Attribute) -> (&str, Oid, i32, Oid, bool) {
        (&column.name, column.type_oid, column.typmod, column.collation, column.dropped)
    }
    Arc::ptr_eq(&one.attrs, &other.attrs)
        || one.attrs.iter().map(column_identity).eq(other.attrs.iter().map(column_identity))
}

/// Returns the error for a body that does not return the function's declared type.
pub(crate) fn return_type_mismatch_error(declared: &str, detail: impl Into<String>) -> PgError {
    let message = format!("return type mismatch in function declared to return {declared}");
    PgError::new(code::INVALID_FUNCTION_DEFINITION, message).detail(detail)
}
