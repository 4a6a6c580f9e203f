//! Passes the fields of `record` variables to a query as separate parameters, as PostgreSQL does. The query then does
//! not select the field again for every row, and a scan can test `column = r.field` on stored bytes.

use super::InputVariable;
use crate::plpgsql::machine::Machine;
use crate::plpgsql::program::{Slot, VariableType};
use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::visit;
use redoubt_functions::{Datum, types};

/// The record fields that a plan takes as extra parameters, after its other ones. Each is given as a variable and the
/// field's position in it. The list is valid while the records have the columns that the plan was built for.
#[derive(Default)]
pub(super) struct FieldParams(Vec<(Slot, usize)>);

impl FieldParams {
    /// Replaces the field selections in `query` with new parameters, numbered after the `param_count` existing ones.
    pub fn extract(
        query: &mut Query,
        inputs: &[InputVariable],
        param_count: usize,
        machine: &Machine<'_>,
    ) -> FieldParams {
        let mut fields = Vec::new();
        visit::rewrite_query(query, 0, &mut |node, _| {
            if let Some(field) = selected_field(node, inputs, machine) {
                let at = fields.iter().position(|known| *known == field).unwrap_or_else(|| {
                    fields.push(field);
                    fields.len() - 1
                });
                *node = Expr::Param { number: param_count + at + 1, ty: node.ty() };
            }
            true
        });
        FieldParams(fields)
    }

    /// Returns the current values of the fields. A trigger's OLD or NEW may be NULL, and then so are its fields.
    pub fn values(&self, machine: &Machine<'_>) -> impl ExactSizeIterator<Item = Datum> {
        self.0.iter().map(|&(slot, at)| match &machine.values[slot] {
            Datum::Record(record) => record.fields.get(at).cloned().unwrap_or(Datum::Null),
            _ => Datum::Null,
        })
    }
}

/// Returns the variable and position of the field that `node` selects, if its value needs no conversion. It may need
/// one if the record's type was altered after the record was assigned.
fn selected_field(node: &Expr, inputs: &[InputVariable], machine: &Machine<'_>) -> Option<(Slot, usize)> {
    let Expr::FieldSelect { arg, name, field, ty } = node else { return None };
    let Expr::Param { number, .. } = **arg else { return None };
    let (slot, at) =
        (inputs.get(number.checked_sub(1)?)?.slot, usize::try_from(*field).ok()?.checked_sub(1)?);
    let column = machine.record_columns(slot)?.1.attrs.get(at)?;
    let is_unchanged = !column.dropped
        && column.name == *name
        && (column.type_oid, column.typmod) == (ty.type_oid, ty.typmod);
    let is_anonymous = matches!(ty.type_oid, types::RECORD | types::RECORD_ARRAY);
    (matches!(machine.function.variables[slot].ty, VariableType::Record) && is_unchanged && !is_anonymous)
        .then_some((slot, at))
}
