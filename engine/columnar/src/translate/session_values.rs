//! Finds the steps of compiled expressions whose values the session can provide in advance (`crate::session_values`).
//! These values are not sent to read replicas, so queries that need them are not distributed.

use super::layout::type_layout;
use super::{TranslateResult, Translator, untranslatable};
use crate::repr::ArrowRepr;
use crate::steps;
use redoubt_functions::{Oid, ScalarFn, types};
use redoubt_plan::Slot;
use redoubt_plan::program::{CallSiteId, Program, Step};

/// The OID of `set_config`, which could change a setting or the role between two rows.
const SET_CONFIG_OID: Oid = 2078;

impl Translator<'_> {
    /// Checks and registers a function call that the session must evaluate in advance, and returns the Arrow layout of
    /// its result.
    pub(super) fn request_session_call(
        &mut self,
        (function, id): (ScalarFn, CallSiteId),
        args: Vec<Slot>,
        program: &Program,
    ) -> TranslateResult<ArrowRepr> {
        let site = &self.plan.call_sites[id.0 as usize];
        let Some(args) = args.into_iter().map(|arg| self.constant_slot(arg, program)).collect() else {
            return untranslatable(format!("function {} with computed arguments", site.name));
        };
        if self.plan.call_sites.iter().any(|site| site.proc_oid == SET_CONFIG_OID) {
            return untranslatable(format!("function {} together with set_config", site.name));
        }
        self.reader_set = None;
        self.values_needed_from_session.strict_function_calls.push((function, id, args));
        type_layout(site.result_type)
    }

    /// Checks that a cast of this type to or from text can be translated, and returns the type's Arrow layout. For an
    /// enum, requests its labels from the session.
    pub(super) fn check_text_cast(&mut self, type_oid: Oid) -> TranslateResult<ArrowRepr> {
        if self.plan.base_types.get(&type_oid) != Some(&types::ANYENUM) {
            return type_layout(type_oid);
        }
        self.reader_set = None;
        self.values_needed_from_session.enum_types.insert(type_oid);
        Ok(ArrowRepr::Enum)
    }

    /// Returns the value slot of the constant or parameter that a function argument refers to, or `None` if the
    /// argument is computed.
    fn constant_slot(&self, arg: Slot, program: &Program) -> Option<Slot> {
        let mut writers = program.steps.iter().filter(|step| {
            steps::input_output_slots(&self.eval_context.program_metadata, step).1 == Some(arg)
        });
        match (writers.next(), writers.next()) {
            (None, _) => Some(arg),
            (Some(&Step::Copy { from, .. }), None) => {
                self.plan.param_slots.contains(&Some(from)).then_some(from)
            }
            _ => None,
        }
    }
}
