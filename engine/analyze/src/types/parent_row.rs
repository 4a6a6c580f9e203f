//! Conversion of a table's row to the row type of a parent table, or to the type of a typed table.

use crate::analyzer::Analyzer;
use crate::properties::is_volatile;
use crate::query::Expr;
use crate::statements::assign::column_type;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, types};

impl Analyzer<'_> {
    /// Whether the table with row type `child` inherits from the table with row type `parent`, or is a typed table of
    /// type `parent`.
    pub(crate) fn row_type_descends_from(&self, child: Oid, parent: Oid) -> PgResult<bool> {
        let mut tables = vec![self.catalog.require_type(child)?.typrelid];
        let mut seen = std::collections::HashSet::new();
        while let Some(oid) = tables.pop() {
            let Some(table) = self.catalog.relation_by_oid(oid)?.filter(|_| seen.insert(oid)) else {
                continue;
            };
            if [table.class.reltype, table.class.reloftype].contains(&parent) {
                return Ok(true);
            }
            tables.extend(&table.parents);
        }
        Ok(false)
    }

    /// Converts a row to the parent's type by selecting columns by name. The row expression is evaluated once per
    /// column.
    pub(crate) fn convert_to_parent_row(&self, row: Expr, parent: Oid) -> PgResult<Expr> {
        if is_volatile(&row) {
            return Err(PgError::unsupported("converting a volatile row to the type of its parent"));
        }
        let (own, ty) = (self.catalog.composite_desc(row.ty().type_oid)?, self.default_column_type(parent)?);
        let (arg, parent_desc) = (Box::new(row), self.catalog.composite_desc(parent)?);
        let fields = parent_desc.attrs.iter().map(|column| {
            match own.position(&column.name).filter(|_| !column.dropped) {
                Some(at) => Expr::FieldSelect {
                    name: column.name.clone(),
                    arg: arg.clone(),
                    field: at as i16 + 1,
                    ty: column_type(column),
                },
                None => crate::types::coerce::make_const(Datum::Null, types::INT4),
            }
        });
        let names = parent_desc.attrs.iter().map(|column| column.name.clone()).collect();
        let otherwise = Box::new(Expr::Row { fields: fields.collect(), ty, names });
        let absent =
            (Expr::IsNull { arg, negated: false, row: false }, Expr::Const { value: Datum::Null, ty });
        Ok(Expr::Case { arg: None, whens: vec![absent], otherwise, ty })
    }
}

/// If `expr` converts a child table's row to a parent table's row type, returns the child's row. The conversion is
/// recognized by its ROW node, because only here does a ROW node have both a named type and field names.
pub fn child_row_of_parent_cast(expr: &Expr) -> Option<&Expr> {
    let Expr::Case { whens, otherwise, .. } = expr else { return None };
    match (&whens[..], &**otherwise) {
        ([(Expr::IsNull { arg, .. }, _)], Expr::Row { ty, names, .. })
            if ty.type_oid != types::RECORD && !names.is_empty() =>
        {
            Some(arg)
        }
        _ => None,
    }
}
