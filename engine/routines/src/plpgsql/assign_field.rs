//! The common case of assigning to a part of a variable: `record.field := scalar`. The field is changed in place.

use super::expression::TypedValue;
use super::machine::Machine;
use super::program::{AssignmentPathStep, Target, VariableType};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, types};
use std::sync::Arc;

impl Machine<'_> {
    /// Like [`Machine::assign`], but faster for a field of a `record` variable.
    #[inline(always)]
    pub fn assign_with_field_fast_path(&mut self, target: &Target, value: TypedValue) -> PgResult<()> {
        // A row or an array needs a check of its nesting depth.
        let is_scalar = !matches!(value.datum, Datum::Record(_) | Datum::Array(_));
        let Some((at, ty)) = self.record_field(target).filter(|_| is_scalar) else {
            return self.assign(target, value);
        };
        let new = self.cast(value.datum, value.ty, ty)?;
        let Datum::Record(record) = &mut self.values[target.slot] else {
            unreachable!("casts assign nothing")
        };
        Arc::make_mut(record).fields[at].set(new);
        Ok(())
    }

    /// If the target is a field of a record whose columns cannot be out of date, returns the field's position, type and
    /// type modifier.
    #[inline(always)]
    fn record_field(&self, target: &Target) -> Option<(usize, (Oid, i32))> {
        let [AssignmentPathStep::Field(name)] = &target.path[..] else { return None };
        let (VariableType::Record, Datum::Record(record)) =
            (&self.function.variables[target.slot].ty, &self.values[target.slot])
        else {
            return None;
        };
        if record.type_oid != types::RECORD && !self.has_trigger_table_columns(record) {
            return None;
        }
        let at = record.desc.position(name)?;
        Some((at, (record.desc.attrs[at].type_oid, record.desc.attrs[at].typmod)))
    }
}
