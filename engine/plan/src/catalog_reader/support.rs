//! Derives the conditions that a function call implies, using the function's planner support function.

use super::CatalogReader;
use crate::metadata::{PlanCatalog, operator_call};
use redoubt_analyze::query::{BOOL_TYPE, Call, CallForm, ColumnType, Expr};
use redoubt_catalog::rows::PgProc;
use redoubt_error::PgResult;
use redoubt_functions::extension::{self, ExtensionSymbol};
use redoubt_functions::{Datum, types};

impl CatalogReader<'_> {
    pub(super) fn support_function_conditions(&self, call: &Call, side: usize) -> PgResult<Vec<Expr>> {
        let mut found = Vec::new();
        let Some(proc) = self.view.proc_by_oid(call.proc_oid)? else { return Ok(found) };
        let code =
            self.estimator_symbol(proc.prosupport)?.and_then(|symbol| extension::lookup_symbol(&symbol));
        let (Some(ExtensionSymbol::Support(support)), &[left, right, ..]) = (code, &proc.proargtypes[..])
        else {
            return Ok(found);
        };
        for implied in support(&proc.prosrc) {
            let named = self.view.operators_by_name(implied.operator)?;
            let operator = named.iter().find(|row| {
                (row.oprnamespace, row.oprleft, row.oprright) == (proc.pronamespace, left, right)
            });
            let value = match implied.expand_function {
                Some(name) => self.expand_by_distance_call(name, &proc, call, 1 - side)?,
                None => Some(call.args[1 - side].clone()),
            };
            if let (Some(operator), Some(value)) = (operator, value) {
                let oid = [operator.oid, operator.oprcom][side];
                found.extend(operator_call(self, oid, call.args[side].clone(), value, 0)?);
            }
        }
        Ok(found)
    }

    fn expand_by_distance_call(
        &self,
        name: &str,
        called: &PgProc,
        call: &Call,
        side: usize,
    ) -> PgResult<Option<Expr>> {
        let (named, arg_types) =
            (self.view.procs_by_name(name)?, vec![called.proargtypes[side], types::FLOAT8]);
        let fits =
            |row: &PgProc| row.pronamespace == called.pronamespace && row.proargtypes[..] == arg_types[..];
        let Some(proc) = named.iter().find(|row| fits(row)) else { return Ok(None) };
        let of_type = |type_oid| ColumnType { type_oid, ..BOOL_TYPE };
        let zero = Expr::Const { value: Datum::Float8(0.0), ty: of_type(types::FLOAT8) };
        Ok(self.internal_function(&proc.prosrc).map(|function| {
            Expr::Call(Box::new(Call {
                proc_oid: proc.oid,
                function: Some(function),
                name: proc.proname.clone(),
                strict: proc.proisstrict,
                properties: proc.properties(),
                returns_set: false,
                variadic: false,
                args: vec![call.args[side].clone(), call.args.get(2).cloned().unwrap_or(zero)],
                arg_types,
                ty: of_type(proc.prorettype),
                input_collation: 0,
                form: CallForm::Function,
                position: None,
            }))
        }))
    }
}
