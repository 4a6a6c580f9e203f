//! Caches plans for statements that are sent as text and differ from earlier ones only in their literal values.
//!
//! A statement is identified by its shape, the text without its literals (`redoubt_sql::normalise`). The second time
//! that a shape is seen, its parse tree determines which literals become parameters
//! (`redoubt_sql::parameterize_literals`). The shape and the remaining literals form the key of a plan, which is used
//! if it suits all values. If any step fails, the statement is planned as written.

use crate::pipeline::PlanOptions;
use crate::plan_cache::{CachedPlan, PlanConditions};
use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use crate::text_map::BoundedTextMap;
use crate::transaction::Transaction;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::{Params, visit};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_exec::RowEvaluator;
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, io, types};
use redoubt_sql::tree::DmlStatement;
use redoubt_sql::{LiteralKind, LiteralParam, LiteralToken, NormalisedStatement};
use redoubt_version::is_built_in;

/// The OID of the function `interval(interval, integer)`, which casts to an interval with a type modifier.
const INTERVAL_TYPMOD_CAST_FUNCTION: Oid = 1200;

/// A plan, the scope to run it in, and the values of its parameters.
type BoundTextPlan<'s> = (PlannedStatement, StatementScope<'s>, Vec<Datum>);

#[derive(Default)]
pub(crate) struct TextPlanCache {
    /// For each normalized statement text (the text without its literals), a bit mask of the literals that become
    /// parameters. `None` if the text has been seen only once.
    parameter_masks_by_text: BoundedTextMap<Option<u128>>,
    /// The cached plans, keyed by normalized statement text and by those literals that are not turned into parameters.
    plans: BoundedTextMap<TextPlanState>,
}

enum TextPlanState {
    /// The statement has been seen only once, so no plan is cached yet. Most statements never recur.
    SeenOnce,
    Planned(Box<ParameterizedPlan>),
    /// The statement's literals cannot be replaced by parameters, so no plan is cached. This holds while the given
    /// `PlanConditions` are unchanged.
    Uncacheable(PlanConditions),
}

struct ParameterizedPlan {
    cached: CachedPlan,
    literal_params: Vec<LiteralParam>,
    /// The expressions that the planner would have constant-folded if the statement's literals had not been turned into
    /// parameters. They are evaluated before the plan runs, so that their errors are raised even if no row is
    /// processed.
    literal_expressions: Option<RowEvaluator>,
}

impl<'s> Transaction<'s> {
    /// Returns a cached plan for a statement sent as text, or `None` if the statement must be planned with its literals
    /// as written. The session must be in a transaction.
    pub fn cached_plan_for_text(
        self,
        text: &str,
        normalised: NormalisedStatement,
    ) -> PgResult<Option<BoundTextPlan<'s>>> {
        if self.requires_datafusion() {
            // DataFusion might be unable to run a generic plan, and few of its queries are cheap enough to benefit.
            return Ok(None);
        }
        let mut cache = self.state.caches.planning.borrow().plans_by_text.take();
        let found = self.find_or_plan(&mut cache, text, normalised);
        self.state.caches.planning.borrow().plans_by_text.replace(cache);
        found
    }

    fn find_or_plan(
        self,
        cache: &mut TextPlanCache,
        text: &str,
        normalised: NormalisedStatement,
    ) -> PgResult<Option<BoundTextPlan<'s>>> {
        let NormalisedStatement { normalised_text: mut key, literals } = normalised;
        let Some(known) = cache.parameter_masks_by_text.get_mut(&key) else {
            cache.parameter_masks_by_text.insert(key, None);
            return Ok(None);
        };
        let mut parsed = None;
        if known.is_none() {
            parsed = self.parse_and_parameterize(text, &literals);
            *known = parsed.as_ref().map(|(_, lifted)| parameterized_literal_mask(lifted));
        }
        let Some(bits) = *known else { return Ok(None) };
        for (_, literal) in literals.iter().enumerate().filter(|(at, _)| bits & (1 << at) == 0) {
            // A zero byte is a safe separator, since no statement contains one.
            key.extend(["\0", &literal.text]);
        }
        if parsed.is_some() {
            cache.plans.insert(key.clone(), TextPlanState::SeenOnce);
        }
        let Some(state) = cache.plans.get_mut(&key) else {
            cache.plans.insert(key, TextPlanState::SeenOnce);
            return Ok(None);
        };
        let look = || StatementScope::current(self);
        let mut scope = look()?;
        match state {
            TextPlanState::Planned(plan) if plan.cached.is_valid(&scope) => {}
            TextPlanState::Uncacheable(circumstances) if circumstances.are_unchanged(&scope) => {
                return Ok(None);
            }
            _ => {
                let Some(made_under) = PlanConditions::current(&scope) else { return Ok(None) };
                let parsed = parsed.or_else(|| self.parse_and_parameterize(text, &literals));
                let Some((statement, lifted)) =
                    parsed.filter(|(_, lifted)| parameterized_literal_mask(lifted) == bits)
                else {
                    return Ok(None);
                };
                // Do not cache a statement whose analysis emits a notice, because it must do so on every execution.
                let trial =
                    || self.without_notices(|| plan_parameterized(&scope, &statement, lifted, &literals));
                let (plan, has_notices) = self.state.modes.suppressed_notices.watch(trial);
                let plan = propagate_transient_error(plan)?.ok().flatten().filter(|_| !has_notices);
                *state = plan.map_or(TextPlanState::Uncacheable(made_under), TextPlanState::Planned);
                scope = look()?;
            }
        }
        let TextPlanState::Planned(plan) = state else { return Ok(None) };
        if plan.cached.is_custom_plan_trial_due() {
            drop(scope);
            let Some(statement) = self.parse_single_statement(text) else { return Ok(None) };
            let custom = self.plan(&statement, &Params::default())?;
            plan.cached.record_custom_plan(&custom);
            return Ok(Some((custom, look()?, Vec::new())));
        }
        if !self.revalidate_in_scope(&plan.cached, &mut scope, look)? {
            return Ok(None);
        }
        let params = propagate_transient_error(plan.bind_literals(&scope, &literals))?.ok();
        Ok(params.map(|params| (plan.cached.planned.clone(), scope, params)))
    }

    fn parse_single_statement(self, text: &str) -> Option<DmlStatement> {
        self.session_info.shared.metrics.count_parse();
        redoubt_sql::parse(text).ok()?.pop()?.kind.as_dml()
    }

    fn parse_and_parameterize(
        self,
        text: &str,
        literals: &[LiteralToken],
    ) -> Option<(DmlStatement, Vec<LiteralParam>)> {
        let mut statement = self.parse_single_statement(text)?;
        let lifted = redoubt_sql::parameterize_literals(&mut statement, literals);
        Some((statement, lifted))
    }
}

impl ParameterizedPlan {
    fn bind_literals(
        &mut self,
        scope: &StatementScope<'_>,
        literals: &[LiteralToken],
    ) -> PgResult<Vec<Datum>> {
        let params = literals_to_param_values(
            scope,
            &self.cached.planned.param_types,
            &self.literal_params,
            literals,
        )?;
        if let Some(folded) = &mut self.literal_expressions {
            let computed = scope.with_executor(|context| folded.evaluate(context, &params));
            folded.clear_row();
            computed?;
        }
        Ok(params)
    }
}

fn parameterized_literal_mask(lifted: &[LiteralParam]) -> u128 {
    lifted.iter().fold(0, |bits, lifted| bits | (1 << lifted.literal_index))
}

fn plan_parameterized(
    scope: &StatementScope<'_>,
    statement: &DmlStatement,
    literal_params: Vec<LiteralParam>,
    literals: &[LiteralToken],
) -> PgResult<Option<Box<ParameterizedPlan>>> {
    if scope.tx.uses_hint_table() {
        return Ok(None);
    }
    let recording = scope.catalog().start_recording();
    let params = Params::with_inferred_types(
        literal_params.iter().map(|lifted| declared_type(literals[lifted.literal_index].kind)).collect(),
    );
    let options = PlanOptions::default();
    let analyze = |params| scope.analyze(statement, params, &options);
    scope.check_few_prunable_partitions(|| analyze(params.clone()))?;
    let (planned, reads_past) =
        scope.tx.state.modes.past_reads.watch(|| scope.rewrite_and_plan(analyze(params)?, &options));
    let planned = planned?;
    if reads_past || planned.requires_custom_plan() || planned.constants_evaluated_at_us.is_some() {
        return Ok(None);
    }
    let mut literal_expressions = None;
    if !literal_params.is_empty() {
        let query = analyze(Params::with_fixed_types(planned.param_types.to_vec()))?.query;
        // `'7'` is seven days as an `interval day`, but seven seconds as a parameter that is cast to one.
        if planned.param_types.contains(&types::INTERVAL)
            && visit::any_node_in_query(
                &query,
                &mut |expr, _| matches!(expr, Expr::Call(call) if call.proc_oid == INTERVAL_TYPMOD_CAST_FUNCTION),
            )
        {
            return Ok(None);
        }
        literal_expressions = compile_literal_expressions(scope, &query, &planned.param_types)?;
    }
    let Some(made_under) = PlanConditions::from_recording(scope, recording) else { return Ok(None) };
    Ok(Some(Box::new(ParameterizedPlan {
        cached: CachedPlan::new(scope, made_under, planned),
        literal_params,
        literal_expressions,
    })))
}

/// Compiles the statement's function calls that depend only on its parameters and may fail. The result evaluates them
/// for one set of parameter values.
fn compile_literal_expressions(
    scope: &StatementScope<'_>,
    query: &Query,
    param_types: &[Oid],
) -> PgResult<Option<RowEvaluator>> {
    let mut is_variable = |expr: &Expr, _| match expr {
        Expr::Call(call) => {
            !call.properties.is_immutable() || call.returns_set || !is_built_in(call.proc_oid)
        }
        other => !matches!(
            other,
            Expr::Const { .. } | Expr::Param { .. } | Expr::Relabel { .. } | Expr::CoerceViaIo { .. }
        ),
    };
    let mut calls = Vec::new();
    visit::visit_query(query, 0, &mut |expr, _| {
        if !matches!(expr, Expr::Call(_)) {
            return true;
        }
        if !properties::node_can_fail(expr) || visit::any_node(expr, &mut is_variable) {
            return true;
        }
        if visit::any_node(expr, &mut |node, _| matches!(node, Expr::Param { .. })) {
            calls.push(expr.clone());
        }
        false
    });
    if calls.is_empty() {
        return Ok(None);
    }
    calls.iter_mut().for_each(visit::params_to_columns);
    let row = TupleDesc::new(param_types.iter().map(|oid| Attribute::new("", *oid)).collect::<Vec<_>>());
    let program = scope.tx.with_planner(scope, &scope.tx.planner_settings(), |context| {
        redoubt_plan::compile_row_program(&calls, &row, context)
    })?;
    Ok(Some(RowEvaluator::new(program)))
}

/// Converts the literals that the plan cache replaced with parameters into values of those parameters' types.
fn literals_to_param_values(
    scope: &StatementScope<'_>,
    types: &[Oid],
    lifted: &[LiteralParam],
    literals: &[LiteralToken],
) -> PgResult<Vec<Datum>> {
    let mut values = Vec::with_capacity(lifted.len());
    for (&LiteralParam { literal_index, is_negative }, type_oid) in lifted.iter().zip(types) {
        let LiteralToken { kind, text, .. } = &literals[literal_index];
        values.push(match *kind {
            LiteralKind::Int4(value) => Datum::Int4(if is_negative { -value } else { value }),
            LiteralKind::Int8(value) => Datum::Int8(if is_negative { -value } else { value }),
            LiteralKind::Numeric if is_negative => {
                io::input(*type_oid, -1, &format!("-{text}"), &scope.env())?
            }
            LiteralKind::Numeric | LiteralKind::String => io::input(*type_oid, -1, text, &scope.env())?,
        });
    }
    Ok(values)
}

fn declared_type(kind: LiteralKind) -> Oid {
    match kind {
        LiteralKind::Int4(_) => types::INT4,
        LiteralKind::Int8(_) => types::INT8,
        LiteralKind::Numeric => types::NUMERIC,
        LiteralKind::String => 0,
    }
}
