//! Infers the layout of each slot, and checks that all steps of a program can be translated.

use super::{Refusal, Translated, Translator, refuse};
use crate::repr::Repr;
use crate::steps;
use crate::user_types::base_type;
use crate::verified::{OF_ENUMS, OF_SESSION, is_verified};
use redoubt_functions::{Oid, builtin_type_name, types};
use redoubt_plan::program::{CallSite, FastOp, Program, SiteId, Step, Value};
use redoubt_plan::{Slot, can_relabel};

/// Returns a type's name for an error message.
pub(crate) fn type_name(type_oid: Oid) -> String {
    match builtin_type_name(type_oid, None) {
        Ok(Some(name)) => format!("type {name}"),
        _ => format!("the type with OID {type_oid}"),
    }
}

impl Translator<'_> {
    /// Records a slot's layout, which must be the same throughout the subtree.
    pub(super) fn set_layout(&mut self, slot: Slot, repr: Repr) -> Translated<()> {
        match self.layouts.insert(slot, repr) {
            Some(known) if known != repr => refuse("a value that has one type here and another there"),
            _ => Ok(()),
        }
    }

    /// Returns a slot's layout, as recorded for a program or scan, or else that of its initial value.
    pub(super) fn layout(&self, slot: Slot) -> Option<Repr> {
        self.layouts.get(&slot).copied().or_else(|| Repr::of_datum(&self.around.frame[slot.index()]))
    }

    /// Like [`Translator::layout`], but returns the heap-encoded layout for a slot that is always NULL.
    pub(super) fn layout_or_any(&self, slot: Slot) -> Repr {
        self.layout(slot).unwrap_or(Repr::Encoded)
    }

    /// Copies one slot's layout to another. A slot that is always NULL gets none; its consumers choose one by its type.
    pub(super) fn copy_layout(&mut self, from: Slot, to: Slot) -> Translated<Repr> {
        if let Some(repr) = self.layout(from) {
            self.set_layout(to, repr)?;
        }
        Ok(self.layout_or_any(to))
    }

    /// Like [`repr_of`], for values that are only compared and passed on, which may be of a domain or enum type.
    pub(super) fn base_repr(&self, type_oid: Oid) -> Translated<Repr> {
        repr_of(base_type(&self.plan.base_types, type_oid))
    }

    /// Returns the layout of an array constructed in the subtree. Arrays of a domain over `character` are rejected:
    /// without the catalog, their keys would include trailing spaces.
    pub(super) fn array_repr(&self, element: Oid) -> Translated<Repr> {
        if element != types::BPCHAR && base_type(&self.plan.base_types, element) == types::BPCHAR {
            return refuse("arrays of a domain over character");
        }
        self.base_repr(element).map(|_| Repr::Encoded)
    }

    /// Checks a value's program and returns its layout.
    pub(super) fn learn_value(&mut self, value: &Value) -> Translated<Repr> {
        self.learn(&value.program)?;
        Ok(self.layout_or_any(value.slot))
    }

    /// Checks that a program's steps can be translated, and records the layouts of the slots that it computes.
    pub(super) fn learn(&mut self, program: &Program) -> Translated<()> {
        program.steps.iter().try_for_each(|step| self.learn_step(step, program))
    }

    fn learn_step(&mut self, step: &Step, program: &Program) -> Translated<()> {
        let boolean = |out: &Slot| Some((*out, Repr::Bool));
        let written = match step {
            Step::Copy { from, to } => self.layout(*from).map(|repr| (*to, repr)),
            Step::Fast { op, out, .. } => Some((*out, fast_repr(*op))),
            Step::Call { function, out, site, .. }
                if OF_SESSION.contains(&self.plan.call_sites[site.0 as usize].proc_oid) =>
            {
                let (args, _) = steps::slots(&self.around.code, step);
                Some((*out, self.ask_call((*function, *site), args, program)?))
            }
            Step::Call { out, site, .. } => Some((*out, self.call_repr(*site)?)),
            Step::And { out, .. } | Step::Or { out, .. } | Step::Not { out, .. } => boolean(out),
            Step::IsNull { out, .. } | Step::BooleanTest { out, .. } => boolean(out),
            Step::Distinct { site, out, .. } => {
                self.check_call(*site)?;
                boolean(out)
            }
            Step::NullIf { args, site, out, .. } => {
                self.check_call(*site)?;
                self.layout(*args).map(|repr| (*out, repr))
            }
            Step::MinMax { type_oid, out, .. } => Some((*out, repr_of(*type_oid)?)),
            Step::ViaText { from, to, out, .. } => {
                self.ask_text_form(*from)?;
                Some((*out, self.ask_text_form(*to)?))
            }
            Step::ArrayOp(op) => {
                let site = &self.plan.call_sites[op.site.0 as usize];
                if !is_verified(site.proc_oid) || !redoubt_functions::collation::is_basic(site.collation) {
                    return refuse(format!("function {}", site.name));
                }
                boolean(&op.out)
            }
            Step::Jump(_) | Step::JumpUnless { .. } | Step::JumpIfNotNull { .. } | Step::Require(_) => None,
            Step::SubPlan { id, out } => self.learn_subquery(*id)?.map(|repr| (*out, repr)),
            Step::MakeArray { element_type, out, .. } => Some((*out, self.array_repr(*element_type)?)),
            Step::Subscript(op) => {
                repr_of(op.container_type)?;
                Some((op.out, repr_of(op.result_type)?))
            }
            Step::ArrayCast(_) | Step::Store(_) => {
                return refuse("casts of arrays and assignments to their parts");
            }
            Step::MakeRow(_) | Step::Field { .. } | Step::RowIsNull { .. } => return refuse("row values"),
            Step::CheckDomain { .. } => return refuse("casts to domains with constraints"),
            Step::Unsupported(what) => return refuse(what.to_string()),
        };
        match written {
            Some((slot, repr)) => self.set_layout(slot, repr),
            None => Ok(()),
        }
    }

    fn check_call(&self, site: SiteId) -> Translated<()> {
        let site = &self.around.code.call_sites[site.0 as usize];
        if !is_verified(site.proc_oid) || !redoubt_functions::collation::is_basic(site.collation) {
            return refuse(match &*site.name {
                "" => format!("a cast to {}", type_name(site.result_type)),
                name => format!("function {name}"),
            });
        }
        // A literal passed for "any" has type unknown, and is stored as text.
        site.arg_types
            .iter()
            .filter(|type_oid| **type_oid != types::UNKNOWN && !OF_ENUMS.contains(&site.proc_oid))
            .try_for_each(|type_oid| repr_of(*type_oid).map(drop))
    }

    fn call_repr(&mut self, site: SiteId) -> Translated<Repr> {
        if let Some(repr) = relabelled(&self.plan.call_sites[site.0 as usize]) {
            // The function has no name by which readers could look it up, so the query cannot be distributed.
            self.team = None;
            return Ok(repr);
        }
        self.check_call(site)?;
        repr_of(self.plan.call_sites[site.0 as usize].result_type)
    }
}

/// Returns the result layout if a call is a binary-compatible cast, such as from `integer` to `oid`.
fn relabelled(site: &CallSite) -> Option<Repr> {
    let (0, "", &[from]) = (site.proc_oid, &*site.name, &*site.arg_types) else { return None };
    Repr::of_type(from).and(Repr::of_type(site.result_type)).filter(|_| can_relabel(from, site.result_type))
}

/// The layout of a type's values.
pub(super) fn repr_of(type_oid: Oid) -> Translated<Repr> {
    Repr::of_type(type_oid).ok_or_else(|| Refusal(format!("values of {}", type_name(type_oid))))
}

fn fast_repr(op: FastOp) -> Repr {
    match op {
        FastOp::Int4Add | FastOp::Int4Sub | FastOp::Int4Mul => Repr::Int4,
        FastOp::Int8Add | FastOp::Int8Sub | FastOp::Int8Mul => Repr::Int8,
        _ => Repr::Bool,
    }
}
