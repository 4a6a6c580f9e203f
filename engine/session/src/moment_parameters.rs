//! Describes a prepared statement in which the moment of FOR SYSTEM_TIME AS OF is a parameter.
//!
//! The types of its columns and of its other parameters depend on the moment, which arrives only with Bind. So the first
//! Bind describes it. If the client asks earlier, it gets a description with today's tables. Either description is final,
//! because clients remember it.

use crate::extended::PreparedStatement;
use crate::portal::{check_bind_counts, check_types_known, plannable_statement};
use crate::session::Session;
use redoubt_analyze::{AnalyzeContext, Params, parameter_types_up_to_unknown_moment};
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_plan::Plan;
use redoubt_plan::range::RangeKind;
use redoubt_sql::tree::DmlStatement;
use redoubt_statement::scope::{StatementScope, analyze_context};
use std::sync::Arc;
use std::sync::atomic::Ordering;

const REMEDY: &str = "Write the moment in the statement's text.";

/// Adds the remedy to the error for a plan whose columns are not the described ones, if the plan reads the past.
pub(crate) fn explain_changed_columns(error: PgError, plan: &Plan) -> PgError {
    if !plan.ranges.iter().any(|range| matches!(range.kind, RangeKind::Past(_))) {
        return error;
    }
    error.hint(format!(
        "A table had other columns at this moment than the statement was described with. {REMEDY}"
    ))
}

impl PreparedStatement {
    /// Makes the description final, before it is sent to the client.
    pub(crate) fn fix_description(&self) -> PgResult<()> {
        if let Some(error) = &self.describe_error {
            return Err(error.clone());
        }
        self.awaits_moment.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the statement itself, or the query in a utility statement such as CREATE TABLE AS.
    fn query(&self) -> PgResult<DmlStatement> {
        match &self.utility {
            None => self.syntax_tree().cloned(),
            Some(statement) => plannable_statement(&statement.kind)
                .ok_or_else(|| PgError::internal("a statement with a moment has no query")),
        }
    }
}

impl Session {
    /// Describes a new statement with today's tables. If they do not fit it, those of its moment still may.
    pub(crate) fn describe_without_moment(&self, prepared: &mut PreparedStatement) -> PgResult<()> {
        let awaits_moment = !prepared.is_from_sql_prepare;
        prepared.awaits_moment = awaits_moment.into();
        let params = Params::with_inferred_types(prepared.declared_types.clone());
        let described = self.set_description(prepared, params).map_err(|error| match error.code() {
            code::UNDEFINED_TABLE | code::UNDEFINED_COLUMN => error.hint(format!(
                "Until its moment has a value, a statement is described with today's tables. {REMEDY}"
            )),
            _ => error,
        });
        match described {
            Err(error) if awaits_moment && error.class() == ErrorClass::SyntaxOrAccessRule => {
                // The position would refer to the text of another message.
                prepared.describe_error = Some(redoubt_analyze::without_position(error));
                Ok(())
            }
            described => described,
        }
    }

    /// Replaces a statement that awaits its moment with one that is described as of the moment in a Bind message.
    pub(crate) fn describe_as_of_moment(
        &self,
        prepared: &PreparedStatement,
        name: &str,
        formats: &[i16],
        values: &[Option<&[u8]>],
    ) -> PgResult<Arc<PreparedStatement>> {
        self.transaction_block.check_not_failed()?;
        self.tx().ensure_transaction()?;
        let (scope, query) = (StatementScope::current(self.tx())?, prepared.query()?);
        let (env, mut types) = (scope.env(), prepared.declared_types.clone());
        // A value can be read only once its type is known, so each round gets one moment further.
        let params = loop {
            let params = self.params_with_typed_values(&scope, &types, formats, values)?;
            let context = AnalyzeContext { params: params.clone(), ..analyze_context(&scope, &env) };
            match parameter_types_up_to_unknown_moment(&query, context) {
                Some(inferred) if inferred != types => types = inferred,
                Some(_) => {
                    check_bind_counts(name, formats.len(), values.len(), types.len())?;
                    check_types_known(&types)?;
                    break params;
                }
                None => break params,
            }
        };
        let mut described = PreparedStatement {
            declared_types: prepared.declared_types.clone(),
            prepared_at_us: prepared.prepared_at_us,
            ..PreparedStatement::new(name, &prepared.text, redoubt_sql::parse(&prepared.text)?.pop(), true)
        };
        self.set_description(&mut described, params)?;
        let described = Arc::new(described);
        self.prepared.borrow_mut().insert(name.to_string(), described.clone());
        Ok(described)
    }

    /// Returns a Bind message's parameters, with the values of those whose types are known.
    fn params_with_typed_values(
        &self,
        scope: &StatementScope<'_>,
        known_types: &[Oid],
        formats: &[i16],
        values: &[Option<&[u8]>],
    ) -> PgResult<Params> {
        let (types, values): (Vec<_>, Vec<_>) = (known_types.iter().zip(values))
            .map(|(oid, value)| match *oid {
                0 | types::UNKNOWN => (types::TEXT, None),
                oid => (oid, *value),
            })
            .unzip();
        let mut read = Vec::new();
        self.read_params(scope, &types, formats, &mut values.into_iter(), &mut read)?;
        Ok(Params::with_inferred_types(known_types.to_vec()).with_bound_values(&read))
    }

    fn set_description(&self, prepared: &mut PreparedStatement, params: Params) -> PgResult<()> {
        let (types, columns) = self.describe_unplanned(&prepared.query()?, params.for_describe_only())?;
        check_types_known(&types)?;
        prepared.param_types = types;
        if prepared.utility.is_none() {
            prepared.columns = columns;
        }
        Ok(())
    }
}
