//! Values that only the session can provide: the results of calls like `current_setting('a.b')`, and enum labels.
//!
//! They are fetched before the offloaded subtree starts. If fetching a value fails, the error is raised only when a row
//! uses that value.

use crate::evaluate::EvalContext;
use hashbrown::HashMap;
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Env, Oid, ScalarFn, io};
use redoubt_plan::Slot;
use redoubt_plan::program::CallSiteId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The values that an offloaded subtree needs from the session, such as settings and enum labels. They are fetched
/// before the subtree starts.
#[derive(Default)]
pub(crate) struct RequiredSessionValues {
    /// The calls of strict functions whose arguments are all constants or parameters. Each is listed with the value
    /// slots that hold those arguments.
    pub strict_function_calls: Vec<(ScalarFn, CallSiteId, Vec<Slot>)>,
    /// The enum types that are cast to or from text.
    pub enum_types: BTreeSet<Oid>,
}

#[derive(Default)]
pub(crate) struct SessionValues {
    /// The results of the function calls that the session evaluated in advance for the columnar executor, keyed by call
    /// site.
    call_results: HashMap<u32, PgResult<Datum>>,
    enums: HashMap<Oid, EnumLabels>,
}

struct EnumLabels {
    type_name: String,
    labels_by_oid: HashMap<Oid, Arc<str>>,
    /// The enum values by label. An uncommitted label maps to an error, since it cannot be used yet.
    values_by_label: HashMap<Arc<str>, PgResult<Datum>>,
}

impl RequiredSessionValues {
    pub(crate) fn evaluate(&self, env: &dyn Env, eval_context: &EvalContext) -> PgResult<SessionValues> {
        let mut values = SessionValues::default();
        for (function, site, args) in &self.strict_function_calls {
            let args: Vec<_> = args.iter().map(|slot| eval_context.frame[slot.index()].clone()).collect();
            let proc_oid = eval_context.program_metadata.call_sites[site.0 as usize].proc_oid;
            let context = CallContext { env, function_oid: proc_oid, ..eval_context.call_context(*site) };
            let result =
                if args.iter().any(Datum::is_null) { Ok(Datum::Null) } else { function(&context, &args) };
            values.call_results.insert(site.0, defer_value_error(result)?);
        }
        for &type_oid in &self.enum_types {
            let (mut labels_by_oid, mut values_by_label) = (HashMap::new(), HashMap::new());
            for member in env.enum_members(type_oid)? {
                let label: Arc<str> = io::output_string(&Datum::Enum(member), type_oid, env)?.into();
                values_by_label
                    .insert(label.clone(), defer_value_error(io::input(type_oid, -1, &label, env))?);
                labels_by_oid.insert(member.oid, label);
            }
            values.enums.insert(
                type_oid,
                EnumLabels { type_name: env.type_name(type_oid, -1)?, labels_by_oid, values_by_label },
            );
        }
        Ok(values)
    }
}

/// Defers an error about a value or a name by returning it in the inner result. Any other error ends the statement.
fn defer_value_error(result: PgResult<Datum>) -> PgResult<PgResult<Datum>> {
    match result {
        Err(error)
            if !matches!(
                error.class(),
                ErrorClass::DataException
                    | ErrorClass::SyntaxOrAccessRule
                    | ErrorClass::ObjectNotInPrerequisiteState
            ) =>
        {
            Err(error)
        }
        result => Ok(result),
    }
}

impl EvalContext {
    /// Returns the result of a call, if the session evaluated it in advance.
    pub(crate) fn precomputed_call_result(&self, site: CallSiteId) -> Option<PgResult<Datum>> {
        self.session_values.get()?.call_results.get(&site.0).cloned()
    }

    pub(crate) fn is_enum(&self, type_oid: Oid) -> bool {
        self.enum_labels(type_oid).is_some()
    }

    /// Casts a value through its text form.
    pub(crate) fn cast_via_text(
        &self,
        value: &Datum,
        from: Oid,
        (to, typmod): (Oid, i32),
    ) -> PgResult<Datum> {
        let text = match (value, self.enum_labels(from)) {
            (Datum::Null, _) => return Ok(Datum::Null),
            (Datum::Enum(member), Some(labels)) => labels.label_for_oid(member.oid)?,
            _ => &io::output_string(value, from, &self.env)?,
        };
        self.enum_labels(to)
            .map_or_else(|| io::input(to, typmod, text, &self.env), |labels| labels.value_for_label(text))
    }

    fn enum_labels(&self, type_oid: Oid) -> Option<&EnumLabels> {
        self.session_values.get()?.enums.get(&type_oid)
    }
}

impl EnumLabels {
    fn label_for_oid(&self, member: Oid) -> PgResult<&str> {
        self.labels_by_oid.get(&member).map(|label| &**label).ok_or_else(|| {
            PgError::new(
                code::INVALID_BINARY_REPRESENTATION,
                format!("invalid internal value for enum: {member}"),
            )
        })
    }

    fn value_for_label(&self, label: &str) -> PgResult<Datum> {
        self.values_by_label.get(label).cloned().unwrap_or_else(|| {
            let message = format!("invalid input value for enum {}: \"{label}\"", self.type_name);
            Err(PgError::new(code::INVALID_TEXT_REPRESENTATION, message))
        })
    }
}
