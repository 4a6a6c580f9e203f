//! Plans the statements of PL/pgSQL's EXECUTE, and caches the plans of texts that recur.
//!
//! EXECUTE promises a new plan for each run. So a plan is kept only if planning again would give one that does the
//! same, and if it suits all values of its parameters.

use super::{CachedPlan, PlanConditions, ignore_parameter_value_errors};
use crate::pipeline::{PlanOptions, ResultColumns};
use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use crate::text_map::BoundedTextMap;
use crate::transaction::Transaction;
use redoubt_analyze::Params;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree::{DmlStatement, StatementKind};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// A statement of an EXECUTE. It must not be a utility statement.
pub struct DynamicStatement<'a> {
    /// The whole string that is executed.
    pub text: &'a str,
    /// The parsed statement.
    pub kind: &'a StatementKind,
    /// The types of the parameters, and the names of transition tables.
    pub params: &'a Params,
    /// The values of the parameters.
    pub values: &'a [Datum],
    /// Whether the text and the parameters' types say all that there is to know about the statement.
    pub is_cacheable: bool,
}

impl DynamicStatement<'_> {
    fn dml(&self) -> DmlStatement {
        self.kind.as_dml().expect("utility statements are not planned")
    }

    fn plan_options<'o>(&'o self, param_values: &'o [Datum]) -> PlanOptions<'o> {
        PlanOptions { param_values, ..PlanOptions::for_routine(Some(self.text)) }
    }
}

/// A plan whose tables are locked and whose privileges are checked.
pub struct DynamicPlan<'s> {
    /// The plan.
    pub planned: PlannedStatement,
    /// Its result columns.
    pub columns: ResultColumns,
    /// The scope in which a cached plan was validated, and in which it must run.
    pub scope: Option<StatementScope<'s>>,
}

/// What a session knows about the texts that it has executed. `None` for a text that it has seen only once.
pub(crate) type DynamicPlanCache = BoundedTextMap<Option<Arc<KnownText>>>;

pub(crate) struct KnownText {
    /// The role whose USAGE privilege on the schemas was checked.
    user: Oid,
    param_types: Vec<Oid>,
    reuse: Reuse,
}

enum Reuse {
    Plan(Box<CachedPlan>, ResultColumns),
    /// The statement is planned for each run, as long as these conditions hold.
    Nothing(PlanConditions),
}

impl<'s> Transaction<'s> {
    /// Returns the plan for one run of a dynamic statement.
    ///
    /// # Errors
    /// Any error of analysis or planning, a missing privilege, or a lock that cannot be acquired.
    pub fn plan_dynamic_statement(
        self,
        statement: &DynamicStatement<'_>,
        new_scope: impl Fn() -> PgResult<StatementScope<'s>> + Copy,
    ) -> PgResult<DynamicPlan<'s>> {
        if statement.is_cacheable
            && !self.uses_hint_table()
            && let Some(plan) = self.cached_dynamic_plan(statement, new_scope)?
        {
            return Ok(plan);
        }
        // A row value may still have the columns that its type had earlier, and is converted only when the plan starts.
        let is_plain = |oid: &Oid| is_built_in(*oid) && ![types::RECORD, types::RECORD_ARRAY].contains(oid);
        let has_values = statement.is_cacheable && !statement.values.is_empty();
        if has_values
            && statement.params.types().iter().all(is_plain)
            && let Some(custom) = ignore_parameter_value_errors(self.build_dynamic_plan(
                statement,
                statement.values,
                new_scope,
            ))?
        {
            return Ok(custom);
        }
        self.build_dynamic_plan(statement, &[], new_scope)
    }

    fn cached_dynamic_plan(
        self,
        statement: &DynamicStatement<'_>,
        new_scope: impl Fn() -> PgResult<StatementScope<'s>> + Copy,
    ) -> PgResult<Option<DynamicPlan<'s>>> {
        // Planning may call a function that executes other texts, so the cache is never borrowed for long.
        let remember = |known| {
            self.state
                .caches
                .planning
                .borrow()
                .dynamic_plans
                .borrow_mut()
                .insert(statement.text.into(), known)
        };
        let known =
            self.state.caches.planning.borrow().dynamic_plans.borrow_mut().get_mut(statement.text).cloned();
        let user = self.session_info.user_oid();
        match known {
            None => {}
            Some(None) => {
                let (plan, reuse) = self.try_generic_plan(statement, new_scope)?;
                let param_types = statement.params.types().to_vec();
                remember(reuse.map(|reuse| Arc::new(KnownText { user, param_types, reuse })));
                return Ok(plan);
            }
            Some(Some(known)) if known.user == user && known.param_types == statement.params.types() => {
                let mut scope = new_scope()?;
                match &known.reuse {
                    Reuse::Plan(cached, columns)
                        if self.revalidate_in_scope(cached, &mut scope, new_scope)? =>
                    {
                        let (planned, columns) = (cached.planned.clone(), columns.clone());
                        return Ok(Some(DynamicPlan { planned, columns, scope: Some(scope) }));
                    }
                    Reuse::Nothing(conditions) if conditions.are_unchanged(&scope) => return Ok(None),
                    _ => {}
                }
            }
            Some(Some(_)) => {}
        }
        remember(None);
        Ok(None)
    }

    /// Builds the generic plan. Returns it if it can serve this run, and what later runs can reuse.
    fn try_generic_plan(
        self,
        statement: &DynamicStatement<'_>,
        new_scope: impl Fn() -> PgResult<StatementScope<'s>> + Copy,
    ) -> PgResult<(Option<DynamicPlan<'s>>, Option<Reuse>)> {
        let (modes, mut columns) = (&self.state.modes, ResultColumns::default());
        let events = || [&modes.session_reads, &modes.routine_calls].map(|counter| counter.count());
        let before = events();
        let trial = || {
            if !statement.values.is_empty() {
                let (scope, options) = (new_scope()?, statement.plan_options(&[]));
                scope.check_few_prunable_partitions(|| {
                    scope.analyze(&statement.dml(), statement.params.clone(), &options)
                })?;
            }
            self.plan_for_cache_in_scope(new_scope, || {
                let plan = self.build_dynamic_plan(statement, &[], new_scope)?;
                columns = plan.columns;
                Ok(plan.planned)
            })
        };
        let (built, has_notices) = modes.suppressed_notices.watch(|| self.without_notices(trial));
        // The custom plan may succeed, and otherwise reports the error after its notices.
        let Ok((planned, cached)) = propagate_transient_error(built)? else {
            return Ok((None, PlanConditions::current(&new_scope()?).map(Reuse::Nothing)));
        };
        let is_usable = !has_notices && (statement.values.is_empty() || planned.suits_all_values_untried());
        let is_repeatable = events() == before && planned.constants_evaluated_at_us.is_none();
        let reuse =
            cached.map(|cached| match is_usable && is_repeatable && planned.suits_all_values_untried() {
                true => Reuse::Plan(Box::new(cached), columns.clone()),
                false => Reuse::Nothing(cached.conditions),
            });
        Ok((is_usable.then_some(DynamicPlan { planned, columns, scope: None }), reuse))
    }

    /// Builds a custom plan, or the generic one if `param_values` is empty.
    fn build_dynamic_plan(
        self,
        statement: &DynamicStatement<'_>,
        param_values: &[Datum],
        new_scope: impl Fn() -> PgResult<StatementScope<'s>>,
    ) -> PgResult<DynamicPlan<'s>> {
        let (dml, options) = (statement.dml(), statement.plan_options(param_values));
        let mut columns = None;
        let planned = self.run_pipeline(new_scope, &options, |scope| {
            let analyzed = scope.analyze(
                &dml,
                statement.params.clone().with_bound_values(statement.values),
                &options,
            )?;
            columns = Some(analyzed.result_columns());
            Ok(analyzed)
        })?;
        Ok(DynamicPlan { planned, columns: columns.unwrap_or_default(), scope: None })
    }
}
