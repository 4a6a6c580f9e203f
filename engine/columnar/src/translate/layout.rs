//! Infers the Arrow layout of each value slot of a plan, and checks that every step of a compiled expression can be
//! translated for the columnar executor.

use super::{TranslateError, TranslateResult, Translator, untranslatable};
use crate::repr::ArrowRepr;
use crate::steps;
use crate::user_types::arrow_layout_type;
use crate::verified::{ENUM_COMPARISON_OIDS, SESSION_EVALUATED_FUNCTION_OIDS, can_run_without_session};
use redoubt_functions::{Oid, builtin_type_name, types};
use redoubt_plan::program::{CallSite, CallSiteId, CompiledValue, FastOp, Program, Step};
use redoubt_plan::{Slot, can_relabel};

/// Returns a type's name for an error message.
pub(crate) fn type_name(type_oid: Oid) -> String {
    match builtin_type_name(type_oid, None) {
        Ok(Some(name)) => format!("type {name}"),
        _ => format!("the type with OID {type_oid}"),
    }
}

impl Translator<'_> {
    /// Records a slot's Arrow layout, which must be the same throughout the offloaded subtree.
    pub(super) fn set_layout(&mut self, slot: Slot, repr: ArrowRepr) -> TranslateResult<()> {
        match self.slot_layouts.insert(slot, repr) {
            Some(known) if known != repr => {
                untranslatable("a value that has one type here and another there")
            }
            _ => Ok(()),
        }
    }

    /// Returns the Arrow representation of a value slot: the one recorded when an expression or scan wrote the slot, or
    /// else that of its initial value.
    pub(super) fn slot_arrow_repr(&self, slot: Slot) -> Option<ArrowRepr> {
        self.slot_layouts
            .get(&slot)
            .copied()
            .or_else(|| ArrowRepr::for_datum(&self.eval_context.frame[slot.index()]))
    }

    /// Like [`Translator::slot_arrow_repr`], but with a default for a value slot that is always NULL and so has no
    /// Arrow layout. The default is the layout of heap-encoded values.
    pub(super) fn arrow_repr_or_default(&self, slot: Slot) -> ArrowRepr {
        self.slot_arrow_repr(slot).unwrap_or(ArrowRepr::Encoded)
    }

    /// Gives the value slot `to` the same Arrow representation as the slot `from`. A slot that is always NULL gets
    /// none; the code that reads it chooses one from its SQL type.
    pub(super) fn copy_layout(&mut self, from: Slot, to: Slot) -> TranslateResult<ArrowRepr> {
        if let Some(repr) = self.slot_arrow_repr(from) {
            self.set_layout(to, repr)?;
        }
        Ok(self.arrow_repr_or_default(to))
    }

    /// Like [`type_layout`], but also accepts domain and enum types. Used for values that are only compared and passed
    /// on.
    pub(super) fn base_type_layout(&self, type_oid: Oid) -> TranslateResult<ArrowRepr> {
        type_layout(arrow_layout_type(&self.plan.base_types, type_oid))
    }

    /// Returns the Arrow layout of an array constructed in the offloaded subtree. Arrays of a domain over `character`
    /// are rejected: without access to the catalog, their comparison keys would wrongly include trailing spaces.
    pub(super) fn array_layout(&self, element: Oid) -> TranslateResult<ArrowRepr> {
        if element != types::BPCHAR && arrow_layout_type(&self.plan.base_types, element) == types::BPCHAR {
            return untranslatable("arrays of a domain over character");
        }
        self.base_type_layout(element).map(|_| ArrowRepr::Encoded)
    }

    /// Checks that a compiled expression can be translated, and returns the Arrow layout of its result.
    pub(super) fn check_value_and_get_repr(&mut self, value: &CompiledValue) -> TranslateResult<ArrowRepr> {
        self.check_program(&value.program)?;
        Ok(self.arrow_repr_or_default(value.slot))
    }

    /// Checks that a program's steps can be translated, and records the layouts of the slots that it computes.
    pub(super) fn check_program(&mut self, program: &Program) -> TranslateResult<()> {
        program.steps.iter().try_for_each(|step| self.check_step(step, program))
    }

    fn check_step(&mut self, step: &Step, program: &Program) -> TranslateResult<()> {
        let boolean = |out: &Slot| Some((*out, ArrowRepr::Bool));
        let written = match step {
            Step::Copy { from, to } => self.slot_arrow_repr(*from).map(|repr| (*to, repr)),
            Step::Fast { op, out, .. } => Some((*out, fast_op_result_layout(*op))),
            Step::Call { function, out, site, .. }
                if SESSION_EVALUATED_FUNCTION_OIDS
                    .contains(&self.plan.call_sites[site.0 as usize].proc_oid) =>
            {
                let (args, _) = steps::input_output_slots(&self.eval_context.program_metadata, step);
                Some((*out, self.request_session_call((*function, *site), args, program)?))
            }
            Step::Call { out, site, .. } => Some((*out, self.call_result_layout(*site)?)),
            Step::And { out, .. } | Step::Or { out, .. } | Step::Not { out, .. } => boolean(out),
            Step::IsNull { out, .. } | Step::BooleanTest { out, .. } => boolean(out),
            Step::Distinct { site, out, .. } => {
                self.check_call_is_translatable(*site)?;
                boolean(out)
            }
            Step::NullIf { args, site, out, .. } => {
                self.check_call_is_translatable(*site)?;
                self.slot_arrow_repr(*args).map(|repr| (*out, repr))
            }
            Step::MinMax { type_oid, out, .. } => Some((*out, type_layout(*type_oid)?)),
            Step::ViaText { from, to, out, .. } => {
                self.check_text_cast(*from)?;
                Some((*out, self.check_text_cast(*to)?))
            }
            Step::ArrayOp(op) => {
                let site = &self.plan.call_sites[op.site.0 as usize];
                if !can_run_without_session(site.proc_oid)
                    || !redoubt_functions::collation::is_known_without_catalog(site.collation)
                {
                    return untranslatable(format!("function {}", site.name));
                }
                boolean(&op.out)
            }
            Step::Jump(_) | Step::JumpUnless { .. } | Step::JumpIfNotNull { .. } | Step::Require(_) => None,
            Step::SubPlan { id, out } => self.check_subquery_translatable(*id)?.map(|repr| (*out, repr)),
            Step::MakeArray { element_type, out, .. } => Some((*out, self.array_layout(*element_type)?)),
            Step::Subscript(op) => {
                type_layout(op.container_type)?;
                Some((op.out, type_layout(op.result_type)?))
            }
            Step::ArrayCast(_) | Step::Store(_) => {
                return untranslatable("casts of arrays and assignments to their parts");
            }
            Step::MakeRow(_) | Step::Field { .. } | Step::RowIsNull { .. } => {
                return untranslatable("row values");
            }
            Step::CheckDomain { .. } => return untranslatable("casts to domains with constraints"),
            Step::Unsupported(what) => return untranslatable(what.to_string()),
        };
        match written {
            Some((slot, repr)) => self.set_layout(slot, repr),
            None => Ok(()),
        }
    }

    fn check_call_is_translatable(&self, site: CallSiteId) -> TranslateResult<()> {
        let site = &self.eval_context.program_metadata.call_sites[site.0 as usize];
        if !can_run_without_session(site.proc_oid)
            || !redoubt_functions::collation::is_known_without_catalog(site.collation)
        {
            return untranslatable(match &*site.name {
                "" => format!("a cast to {}", type_name(site.result_type)),
                name => format!("function {name}"),
            });
        }
        // A literal passed for "any" has type unknown, and is stored as text.
        site.arg_types
            .iter()
            .filter(|type_oid| **type_oid != types::UNKNOWN && !ENUM_COMPARISON_OIDS.contains(&site.proc_oid))
            .try_for_each(|type_oid| type_layout(*type_oid).map(drop))
    }

    fn call_result_layout(&mut self, site: CallSiteId) -> TranslateResult<ArrowRepr> {
        if let Some(repr) = binary_cast_layout(&self.plan.call_sites[site.0 as usize]) {
            // The function has no name by which readers could look it up, so the query cannot be distributed.
            self.reader_set = None;
            return Ok(repr);
        }
        self.check_call_is_translatable(site)?;
        type_layout(self.plan.call_sites[site.0 as usize].result_type)
    }
}

/// Returns the Arrow layout of a call's result, if the call is a binary-compatible cast, such as from `integer` to
/// `oid`.
fn binary_cast_layout(site: &CallSite) -> Option<ArrowRepr> {
    let (0, "", &[from]) = (site.proc_oid, &*site.name, &*site.arg_types) else { return None };
    ArrowRepr::for_type(from)
        .and(ArrowRepr::for_type(site.result_type))
        .filter(|_| can_relabel(from, site.result_type))
}

/// Returns the Arrow layout of a type's values, or fails if the type has none.
pub(super) fn type_layout(type_oid: Oid) -> TranslateResult<ArrowRepr> {
    ArrowRepr::for_type(type_oid).ok_or_else(|| TranslateError(format!("values of {}", type_name(type_oid))))
}

fn fast_op_result_layout(op: FastOp) -> ArrowRepr {
    match op {
        FastOp::Int4Add | FastOp::Int4Sub | FastOp::Int4Mul => ArrowRepr::Int4,
        FastOp::Int8Add | FastOp::Int8Sub | FastOp::Int8Mul => ArrowRepr::Int8,
        _ => ArrowRepr::Bool,
    }
}
