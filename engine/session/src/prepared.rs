//! PREPARE, EXECUTE and DEALLOCATE. They share their prepared statements with the extended protocol.

use crate::extended::PreparedStatement;
use crate::functions::{SrfTable, make_row, make_tuple_desc, project_declared_columns, session_srfs};
use crate::session::Session;
use redoubt_analyze::query::{Expr, TargetEntry};
use redoubt_analyze::{
    ParseExprKind, analyze_default, analyze_expression, analyze_statement, is_moment_unknown_error,
    resolve_type_name, without_position,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, Attribute, CallContext, Datum, Env, Oid, Rows, types};
use redoubt_sql::tree::{self as ast, Execute, Ident, Statement, TypeName};
use redoubt_statement::client::{Client, OutputColumn};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::plan_cache::{CachedPlan, INITIAL_CUSTOM_PLAN_COUNT, ignore_parameter_value_errors};
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::scope::{StatementScope, analyze_context};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A statement's parameter types and result columns.
type StatementDescription = (Arc<[Oid]>, Arc<[OutputColumn]>);

impl Session {
    pub(crate) fn describe_unplanned(
        &self,
        dml: &ast::DmlStatement,
        params: redoubt_analyze::Params,
    ) -> PgResult<StatementDescription> {
        let (types, columns) = self.analyzed_columns(dml, params)?;
        let attrs =
            columns.iter().map(|(name, ty)| Attribute::new(name.clone(), ty.type_oid).with_typmod(ty.typmod));
        let desc = redoubt_functions::TupleDesc::new(Vec::from_iter(attrs));
        Ok((types, redoubt_routines::routine::output_columns(&StatementScope::current(self.tx())?, &desc)?))
    }

    /// Analyzes a statement, and returns its parameter types and result columns.
    pub(crate) fn analyzed_columns(
        &self,
        dml: &ast::DmlStatement,
        params: redoubt_analyze::Params,
    ) -> PgResult<(Arc<[Oid]>, redoubt_routines::caller::ResultColumns)> {
        let scope = StatementScope::current(self.tx())?;
        let env = scope.env();
        let (query, params) = analyze_statement(
            dml,
            redoubt_analyze::AnalyzeContext { params, ..analyze_context(&scope, &env) },
        )?;
        let shown = query.output_columns().iter().filter(|target| !target.junk);
        Ok((params.types().into(), shown.map(|target| (target.name.clone(), target.expr.ty())).collect()))
    }

    /// Executes PREPARE.
    pub(crate) fn prepare_named(
        &self,
        name: &Ident,
        types: &[TypeName],
        statement: &Statement,
        text: &str,
    ) -> PgResult<()> {
        if name.as_str().is_empty() {
            let message = "invalid statement name: must not be empty";
            return Err(PgError::new(code::INVALID_PSTATEMENT_DEFINITION, message));
        }
        if self.prepared.borrow().contains_key(name.as_str()) {
            let message = format!("prepared statement \"{}\" already exists", name.as_str());
            return Err(PgError::new(code::DUPLICATE_PSTATEMENT, message));
        }
        self.tx().ensure_transaction()?;
        let mut declared = Vec::with_capacity(types.len());
        {
            let scope = StatementScope::current(self.tx())?;
            let env = scope.env();
            for name in types {
                declared.push(resolve_type_name(name, analyze_context(&scope, &env))?.0);
            }
        }
        self.store_prepared(name.as_str(), text, Some(statement.clone()), &declared, true)
    }

    /// Executes DEALLOCATE, or DEALLOCATE ALL if `name` is `None`.
    pub(crate) fn deallocate(&self, name: Option<&Ident>) -> PgResult<()> {
        match name {
            None => self.prepared.borrow_mut().retain(|name, _| name.is_empty()),
            Some(name) => {
                if self.prepared.borrow_mut().remove(name.as_str()).is_none() {
                    return Err(statement_not_found_error(name.as_str()));
                }
            }
        }
        Ok(())
    }

    /// Returns the result columns of an EXECUTE, or `None` if it returns no rows.
    pub(crate) fn execute_result_columns(&self, execute: &Execute) -> PgResult<Option<Arc<[OutputColumn]>>> {
        let prepared = self.find_prepared(execute.name.as_str())?;
        Ok(prepared.returns_rows().then(|| prepared.columns.clone()))
    }

    /// Executes EXECUTE, and returns the command tag of the prepared statement.
    pub(crate) fn execute_named(&self, execute: &Execute, client: &mut dyn Client) -> PgResult<String> {
        let prepared = self.find_prepared(execute.name.as_str())?;
        // The only utility statement that PREPARE accepts is SELECT INTO.
        if let Some(Statement { kind: ast::StatementKind::Utility(utility), .. }) =
            prepared.utility.as_deref()
            && prepared.is_from_sql_prepare
        {
            self.tx().ensure_transaction()?;
            let params = self.evaluate_execute_params(execute.name.as_str(), &prepared, &execute.params)?;
            let bound = BoundParams::from_numbered(&prepared.param_types, &params);
            return self.run_bound_utility(utility, &prepared.text, bound, client);
        }
        let (prepared, planned, params) = self.plan_execute_statement(execute, PlanOptions::default())?;
        self.report_executed_plan(&planned.plan);
        self.count_planning_time(&planned.plan);
        let columns = if prepared.returns_rows() {
            self.begin_result_rows(&planned.columns, client)?
        } else {
            Arc::from([])
        };

        let bound = BoundParams::from_numbered(&prepared.param_types, &params);
        let mut audit =
            self.tx().audit_plan(&planned.plan, Some(self.audited_text(&prepared.text)), bound)?;
        let (tx, scope) = (self.tx(), StatementScope::current(self.tx())?);
        let is_simple_query = self.portal_formats.is_none() && self.state.modes.call_depth.get() == 0;
        let tag = match planned.plan.rule_generated_plans.is_some() && columns.is_empty() && is_simple_query {
            true => tx.run_rule_actions(&scope, &planned.plan, &params, client)?,
            false => tx.run_plan(&scope, &planned, &params, &columns, client)?,
        };
        drop(scope);
        audit.finish_with_tag(&tag);
        Ok(tag)
    }

    /// Returns the prepared statement that an EXECUTE names, its plan, and the values of its parameters. With
    /// hypothetical indexes in `options`, the plan is new and is not kept.
    pub(crate) fn plan_execute_statement(
        &self,
        execute: &Execute,
        options: PlanOptions<'_>,
    ) -> PgResult<(Arc<PreparedStatement>, PlannedStatement, Vec<Datum>)> {
        let name = execute.name.as_str();
        let prepared = self.find_prepared(name)?;
        if prepared.plannable_tree.is_none() {
            return Err(PgError::unsupported("EXECUTE of a statement that is not planned"));
        }
        self.tx().ensure_transaction()?;
        let params = self.evaluate_execute_params(name, &prepared, &execute.params)?;
        let planned = if options.hypothetical_indexes.is_some() {
            let (dml, bound) =
                (prepared.syntax_tree()?, BoundParams::from_numbered(&prepared.param_types, &params));
            match self.tx().should_use_custom_plan(true) {
                true => self.plan_with_values(dml, bound, options),
                false => self.tx().plan_with(dml, &bound.to_analyzer_params(), &options),
            }
        } else {
            self.plan_for_execution(&mut StatementScope::current(self.tx())?, &prepared, &params)
        };
        // Drop the error position, because it refers to the prepared statement's text and not to this one.
        let planned = planned.map_err(|error| match error.fields().position {
            Some(_) => without_position(error),
            None => error,
        })?;
        Ok((prepared, planned, params))
    }

    /// Makes a custom plan for specific parameter values, and locks its tables.
    pub(crate) fn plan_with_values(
        &self,
        dml: &ast::DmlStatement,
        bound: BoundParams<'_>,
        options: PlanOptions<'_>,
    ) -> PgResult<PlannedStatement> {
        let params = bound.to_analyzer_params().with_values(bound.values);
        self.tx().plan_with(dml, &params, &PlanOptions { param_values: bound.values, ..options })
    }

    fn evaluate_execute_params(
        &self,
        name: &str,
        prepared: &PreparedStatement,
        raw: &[ast::Expr],
    ) -> PgResult<Vec<Datum>> {
        let types = &prepared.param_types;
        // As in PostgreSQL, extra parameters are not an error if the statement expects none.
        if types.is_empty() {
            return Ok(Vec::new());
        }
        if raw.len() != types.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            return Err(PgError::new(code::SYNTAX_ERROR, message).detail(format!(
                "Expected {} parameters but got {}.",
                types.len(),
                raw.len()
            )));
        }
        let scope = StatementScope::current(self.tx())?;
        let env = scope.env();
        let mut targets = Vec::with_capacity(raw.len());
        for (index, (raw, type_oid)) in raw.iter().zip(types.iter()).enumerate() {
            targets.push(TargetEntry {
                expr: analyze_parameter(&scope, &env, raw, *type_oid, index)?,
                name: "".into(),
                junk: false,
                target_attno: 0,
                origin: (0, 0),
            });
        }
        self.evaluate_expressions(&scope, targets)
    }

    /// Evaluates expressions that refer to no table, by running them as a one-row SELECT.
    fn evaluate_expressions(
        &self,
        scope: &StatementScope<'_>,
        targets: Vec<TargetEntry>,
    ) -> PgResult<Vec<Datum>> {
        scope.check_may_evaluate(targets.iter().map(|target| &target.expr))?;
        let env = scope.env();
        let select = redoubt_sql::parse("SELECT 1")?.pop().and_then(|statement| statement.kind.as_dml());
        let select = select.ok_or_else(|| PgError::internal("SELECT is a query"))?;
        let (mut query, _) = analyze_statement(&select, analyze_context(scope, &env))?;
        query.target_list = targets;
        let settings = self.tx().planner_settings();
        let plan =
            Arc::new(self.tx().with_planner(scope, &settings, |context| redoubt_plan::plan(query, context))?);
        let mut values = None;
        scope.run_plan_with_callback(&plan, &[], StatementCallerKind::Nested, 1, &mut |row| {
            values = Some(row.to_vec());
            Ok(())
        })?;
        values.ok_or_else(|| PgError::internal("a SELECT without FROM has one row"))
    }

    /// Plans a prepared statement, for the given parameter values if there are any, and locks its tables.
    pub(crate) fn plan_prepared(
        &self,
        prepared: &PreparedStatement,
        params: &redoubt_analyze::Params,
        values: &[Datum],
    ) -> PgResult<PlannedStatement> {
        let dml = prepared.syntax_tree()?;
        self.tx().record_statement_text(
            &prepared.text,
            prepared.text_range.as_ref().map_or(0, |range| range.start),
        );
        let tx = self.tx();
        let analysis = match &prepared.analysis {
            Some(analysis) => analysis,
            None if values.is_empty() => return tx.plan(dml, params),
            None => {
                return self.plan_with_values(
                    dml,
                    BoundParams::from_numbered(&prepared.param_types, values),
                    PlanOptions::default(),
                );
            }
        };
        let options = PlanOptions { param_values: values, ..PlanOptions::default() };
        tx.run_pipeline(
            || StatementScope::current(tx),
            &options,
            |scope| analysis.analyzed_query(scope, dml, params),
        )
        .inspect(|planned| analysis.record_plan(planned))
    }

    /// Returns the plan for running a prepared statement with these values: its generic plan or a custom plan.
    pub(crate) fn plan_for_execution<'s>(
        &'s self,
        scope: &mut StatementScope<'s>,
        prepared: &PreparedStatement,
        values: &[Datum],
    ) -> PgResult<PlannedStatement> {
        if prepared.has_evicted_plan.load(Ordering::Relaxed) {
            prepared.rebuild_plan(scope)?;
            // Inlining or a policy may have waited for a lock.
            *scope = StatementScope::current(self.tx())?;
        }
        self.generic_or_custom_plan(scope, prepared, values).or_else(|error| match &prepared.plannable_tree {
            // The predicate of ON CONFLICT or a moment has parameters, so even the analysis depends on their values.
            Some(_)
                if (error.code() == code::INVALID_COLUMN_REFERENCE || is_moment_unknown_error(&error))
                    && !values.is_empty() =>
            {
                let (dml, bound) =
                    (prepared.syntax_tree()?, BoundParams::from_numbered(&prepared.param_types, values));
                let planned = self.plan_with_values(dml, bound, PlanOptions::default())?;
                prepared.check_columns(&planned).map(|()| planned)
            }
            _ => Err(error),
        })
    }

    fn generic_or_custom_plan<'s>(
        &'s self,
        scope: &mut StatementScope<'s>,
        prepared: &PreparedStatement,
        values: &[Datum],
    ) -> PgResult<PlannedStatement> {
        let is_new = prepared.is_from_sql_prepare
            && !values.is_empty()
            && self.tx().should_use_custom_plan(
                prepared.custom_plans.load(Ordering::Relaxed) < INITIAL_CUSTOM_PLAN_COUNT,
            );
        let pays = |generic: &CachedPlan| match prepared.analysis {
            Some(_) => generic.prefers_custom_plan(),
            // The unnamed statement.
            None => generic.planned.requires_custom_plan() || generic.is_custom_plan_trial_due(),
        };
        let needs_values = is_new
            || match &*prepared.cached_plan.lock() {
                Some(cached) if !values.is_empty() && self.tx().should_use_custom_plan(pays(cached)) => {
                    cached.is_valid(scope)
                }
                _ => false,
            };
        if needs_values {
            let planned = self.plan_prepared(
                prepared,
                &BoundParams::from_numbered(&prepared.param_types, values).to_analyzer_params(),
                values,
            );
            let planned = if is_new { Some(planned?) } else { ignore_parameter_value_errors(planned)? };
            if let Some(planned) =
                planned.filter(|planned| prepared.matches_described_columns(&planned.columns))
            {
                prepared.cached_plan.lock().iter().for_each(|generic| generic.record_custom_plan(&planned));
                prepared.custom_plans.fetch_add(1, Ordering::Relaxed);
                return Ok(planned);
            }
        }
        prepared.generic_plans.fetch_add(1, Ordering::Relaxed);
        self.revalidate_or_replan(scope, prepared)
    }

    /// Like [`Session::plan_execute_statement`], but fails unless the prepared statement is a query.
    pub(crate) fn bind_query(
        &self,
        execute: &Execute,
        options: PlanOptions<'_>,
    ) -> PgResult<(PlannedStatement, Vec<Datum>)> {
        let (prepared, planned, values) = self.plan_execute_statement(execute, options)?;
        match prepared.is_query() {
            true => Ok((planned, values)),
            false => Err(PgError::new(code::WRONG_OBJECT_TYPE, "prepared statement is not a SELECT")),
        }
    }
}

/// Analyzes a parameter of EXECUTE, applying an assignment cast to its declared type.
fn analyze_parameter(
    scope: &StatementScope<'_>,
    env: &dyn Env,
    raw: &ast::Expr,
    type_oid: Oid,
    index: usize,
) -> PgResult<Expr> {
    let given = analyze_expression(raw, ParseExprKind::ExecuteParameter, None, analyze_context(scope, env))?;
    let column = Attribute::new("", type_oid);
    analyze_default(raw, &column, analyze_context(scope, env)).map_err(|error| {
        if error.code() != code::DATATYPE_MISMATCH {
            return error;
        }
        let names = env
            .type_name(given.ty().type_oid, -1)
            .and_then(|given| Ok((given, env.type_name(type_oid, -1)?)));
        let Ok((given, wanted)) = names else { return error };
        let message = format!(
            "parameter ${} of type {given} cannot be coerced to the expected type {wanted}",
            index + 1
        );
        PgError::new(code::DATATYPE_MISMATCH, message)
            .hint("You will need to rewrite or cast the expression.")
            .at(Some(raw.location()))
    })
}

/// Returns the `26000` error for a prepared statement that does not exist.
pub(crate) fn statement_not_found_error(name: &str) -> PgError {
    let message = if name.is_empty() {
        "unnamed prepared statement does not exist".to_string()
    } else {
        format!("prepared statement \"{name}\" does not exist")
    };
    PgError::new(code::INVALID_SQL_STATEMENT_NAME, message).routine("FetchPreparedStatement")
}

impl PreparedStatement {
    /// Rejects a new plan whose result columns differ from those described to the client.
    pub(crate) fn check_columns(&self, planned: &PlannedStatement) -> PgResult<()> {
        if self.matches_described_columns(&planned.columns) {
            return Ok(());
        }
        let message = "cached plan must not change result type";
        let error = PgError::new(code::FEATURE_NOT_SUPPORTED, message).routine("RevalidateCachedQuery");
        Err(crate::moment_parameters::explain_changed_columns(error, &planned.plan))
    }

    /// Whether the statement returns rows.
    pub(crate) fn returns_rows(&self) -> bool {
        self.is_query() || !self.columns.is_empty()
    }

    /// Whether the statement is SELECT, VALUES or TABLE.
    pub(crate) fn is_query(&self) -> bool {
        self.plannable_tree.as_ref().is_some_and(|dml| dml.is_query)
    }

    /// Returns the part of the query string that contains this statement.
    pub(crate) fn statement_text(&self) -> Option<&str> {
        self.text.get(self.text_range.clone()?)
    }
}

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_prepared_statement"(&Session): prepared_statements;
};

const COLUMNS: [(&str, Oid); 8] = [
    ("name", types::TEXT),
    ("statement", types::TEXT),
    ("prepare_time", types::TIMESTAMPTZ),
    ("parameter_types", types::REGTYPE_ARRAY),
    ("result_types", types::REGTYPE_ARRAY),
    ("from_sql", types::BOOL),
    ("generic_plans", types::INT8),
    ("custom_plans", types::INT8),
];

fn prepared_statements(
    session: &Session,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let desc = make_tuple_desc(&COLUMNS);
    // The unnamed statement is internal to the protocol and is not listed.
    let prepared = session.prepared.borrow();
    let mut named: Vec<_> = prepared.iter().filter(|(name, _)| !name.is_empty()).collect();
    named.sort_by_key(|(name, _)| *name);
    let rows = named.into_iter().map(|(name, prepared)| {
        let params = prepared.param_types.iter().map(|oid| Datum::Oid(*oid)).collect();
        let results = prepared.columns.iter().map(|column| Datum::Oid(column.type_oid)).collect();
        let results = Datum::Array(Arc::new(ArrayValue::from_elems(types::REGTYPE, results)));
        let fields = vec![
            Datum::text(name.as_str()),
            Datum::Text(prepared.text.clone()),
            Datum::TimestampTz(prepared.prepared_at_us),
            Datum::Array(Arc::new(ArrayValue::from_elems(types::REGTYPE, params))),
            if prepared.returns_rows() { results } else { Datum::Null },
            Datum::Bool(prepared.is_from_sql_prepare),
            Datum::Int8(prepared.generic_plans.load(Ordering::Relaxed) as i64),
            Datum::Int8(prepared.custom_plans.load(Ordering::Relaxed) as i64),
        ];
        make_row(&desc, fields)
    });
    project_declared_columns(env, context, rows.collect())
}
