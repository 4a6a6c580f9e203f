//! Helpers that build expressions from catalog information.

use super::PlanCatalog;
use redoubt_analyze::query::{BOOL_TYPE, Call, CallForm, ColumnType, Expr};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, TupleDesc};
use std::sync::Arc;

/// A relation's column type by attribute number, for the helpers that build expressions.
pub fn column_type(desc: &TupleDesc, attno: i16) -> ColumnType {
    let attr = &desc.attrs[attno as usize - 1];
    ColumnType { type_oid: attr.type_oid, typmod: attr.typmod, collation: attr.collation }
}

/// Builds a call of an operator on two expressions of its operand types. Returns `None` if the operator or its
/// implementation is not found.
///
/// # Errors
/// Fails if the catalog cannot be read.
pub fn operator_call(
    catalog: &dyn PlanCatalog,
    operator: Oid,
    left: Expr,
    right: Expr,
    collation: Oid,
) -> PgResult<Option<Expr>> {
    let Some(facts) = catalog.operator(operator)? else { return Ok(None) };
    let Some(proc) = catalog.proc(facts.proc_oid)? else { return Ok(None) };
    let Some(function) = catalog.internal_function(proc.symbol()) else { return Ok(None) };
    let arg_types = vec![left.ty().type_oid, right.ty().type_oid];
    Ok(Some(Expr::Call(Box::new(Call {
        proc_oid: facts.proc_oid,
        function: Some(function),
        name: proc.name.clone(),
        strict: proc.strict,
        properties: proc.properties,
        returns_set: false,
        variadic: false,
        args: vec![left, right],
        arg_types,
        ty: BOOL_TYPE,
        input_collation: collation,
        form: CallForm::Operator { oid: operator, symbol: Arc::clone(&facts.name) },
        position: None,
    }))))
}
