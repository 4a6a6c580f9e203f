//! The way from a statement to its plan: analyze, rewrite, plan. See README.md.

use crate::env::{RelationLocking, StatementEnv};
use crate::guarded_calls::calls_needing_execute_check;
use crate::inline::{InliningInfo, inline_calls};
use crate::run::{PlannedStatement, output_columns};
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_analyze::query::{ColumnType, Query};
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement, visit};
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Datum, Oid, detect_relative_times};
use redoubt_plan::Plan;
use redoubt_plan::hints::Hints;
use redoubt_plan::hypothetical::HypotheticalIndexes;
use redoubt_plan::metadata::{ConstraintExclusion, PlannerContext, PlannerSettings};
use redoubt_sql::tree::DmlStatement;
use redoubt_version::is_built_in;
use std::sync::Arc;
use std::time::Instant;

/// How a statement is analyzed, rewritten and planned. The default is a generic plan for a client.
#[derive(Clone, Copy, Default)]
pub struct PlanOptions<'a> {
    /// Where the statement comes from.
    pub origin: StatementOrigin<'a>,
    /// The values of the parameters, for a custom plan.
    pub param_values: &'a [Datum],
    /// Whether to plan for a cursor, which may fetch only `cursor_tuple_fraction` of the rows.
    pub is_cursor: bool,
    /// Whether an earlier plan has checked USAGE on the schemas that the statement names.
    pub has_checked_schema_usage: bool,
    /// The hypothetical and hidden indexes to assume. Such a plan must be neither run nor cached.
    pub hypothetical_indexes: Option<&'a Arc<HypotheticalIndexes>>,
}

/// Where a statement comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StatementOrigin<'a> {
    /// A client. Only its statements can run in DataFusion.
    #[default]
    Client,
    /// A routine. The text, if given, is the statement's key in the hint table.
    Routine(Option<&'a str>),
    /// The server, as for a foreign key's action. **Row security does not apply**, and neither do inlining and hints.
    Server,
    /// Like `Server`, for a query that looks for rows that violate constraints. The planner does not assume that
    /// constraints hold, and the caller takes the locks.
    Validation,
}

impl<'a> PlanOptions<'a> {
    /// The options for a statement of a routine, with its text if the hint table applies to it.
    pub fn for_routine(text: Option<&'a str>) -> Self {
        PlanOptions { origin: StatementOrigin::Routine(text), ..PlanOptions::default() }
    }

    /// The options for a cursor.
    pub fn for_cursor() -> Self {
        PlanOptions { is_cursor: true, ..PlanOptions::default() }
    }

    pub(crate) fn is_from_server(&self) -> bool {
        matches!(self.origin, StatementOrigin::Server | StatementOrigin::Validation)
    }
}

/// The result of analysis.
pub struct AnalyzedQuery {
    /// The query tree, with its views expanded and its rules applied.
    pub query: Query,
    /// The types of `$1` and so on.
    pub param_types: Arc<[Oid]>,
    /// Whether analysis read the current time, as it does for a constant such as `date 'today'`.
    pub has_relative_times: bool,
}

/// The names and types of a statement's result columns.
pub type ResultColumns = Arc<[(Arc<str>, ColumnType)]>;

impl AnalyzedQuery {
    /// Returns the names and types of the columns that the statement returns.
    pub fn result_columns(&self) -> ResultColumns {
        let shown = self.query.output_columns().iter().filter(|entry| !entry.junk);
        shown.map(|entry| (entry.name.clone(), entry.expr.ty())).collect()
    }
}

/// What the rewrite step has found out about a query, which its plan must record.
#[derive(Default)]
struct RewriteInfo {
    inlined: InliningInfo,
    has_policies: bool,
    depends_on_user: bool,
    functions_needing_acl_check: Vec<Oid>,
    row_type_relations: Vec<Oid>,
}

impl<'s> Transaction<'s> {
    /// Plans a client's statement, locks its tables and checks its privileges. The session must be in a transaction.
    pub fn plan(self, statement: &DmlStatement, params: &Params) -> PgResult<PlannedStatement> {
        self.plan_with(statement, params, &PlanOptions::default())
    }

    /// Like [`Transaction::plan`], with options.
    pub fn plan_with(
        self,
        statement: &DmlStatement,
        params: &Params,
        options: &PlanOptions<'_>,
    ) -> PgResult<PlannedStatement> {
        let analyze = |scope: &StatementScope<'_>| scope.analyze(statement, params.clone(), options);
        self.run_pipeline(|| StatementScope::current(self), options, analyze)
    }

    /// Takes a statement through all steps, locks the rest of its tables and checks its privileges. `analyze` is the
    /// first step, which a caller may take from a cache or add to.
    pub fn run_pipeline(
        self,
        new_scope: impl Fn() -> PgResult<StatementScope<'s>>,
        options: &PlanOptions<'_>,
        mut analyze: impl FnMut(&StatementScope<'s>) -> PgResult<AnalyzedQuery>,
    ) -> PgResult<PlannedStatement> {
        loop {
            let mut scope = new_scope()?;
            let first_lsn = scope.catalog_lsn();
            let mut analyzed = analyze(&scope);
            if scope.catalog_lsn() != first_lsn {
                // Analysis has followed its locks to newer catalogs. The planner needs a snapshot to match.
                let renewed = new_scope()?;
                if scope.has_outdated_analysis(&renewed, analyzed.as_mut().ok())? {
                    continue;
                }
                scope = renewed;
            }
            scope.has_new_lock.set(false);
            let planned = scope.rewrite_and_plan(analyzed?, options)?;
            self.check_privileges(&scope, &planned)?;
            self.check_read_only(&planned.plan)?;
            // Only the planner knows which partitions it needs. If they changed before their locks were granted, its
            // choice of them may be wrong too.
            let has_late_lock = self.lock_tables(&scope, &planned.plan)? || scope.has_new_lock.get();
            if !(has_late_lock && scope.has_stale_catalogs()) {
                return Ok(planned);
            }
            self.session_info.backend.check_for_interrupts()?;
        }
    }
}

impl StatementScope<'_> {
    /// The first step: resolves names and types, expands views and applies rules. Each relation is locked when its name
    /// is resolved.
    pub fn analyze(
        &self,
        statement: &DmlStatement,
        params: Params,
        options: &PlanOptions<'_>,
    ) -> PgResult<AnalyzedQuery> {
        let env = match options.origin {
            StatementOrigin::Validation => self.env(),
            _ => self.locking_env(RelationLocking::All),
        };
        // USAGE is checked only for names that are looked up through the scope's own search path, not through a copy.
        let unchecked_path = options.has_checked_schema_usage.then(|| self.search_path.clone());
        env.analyze(statement, params, unchecked_path.as_ref().unwrap_or(&self.search_path))
    }

    /// Whether something that no lock protects has changed during analysis: the schemas of the search path, or a row
    /// type that the query uses.
    #[cold]
    fn has_outdated_analysis(
        &self,
        renewed: &StatementScope<'_>,
        analyzed: Option<&mut AnalyzedQuery>,
    ) -> PgResult<bool> {
        let row_types = analyzed.map(|analyzed| self.query_row_types(&mut analyzed.query)).transpose()?;
        Ok(self.search_path != renewed.search_path
            || self.wait_for_row_type_changes(&row_types.unwrap_or_default())?)
    }

    /// The second and third steps, under the statement's hints. Partitions are not locked, and privileges not checked.
    pub fn rewrite_and_plan(
        &self,
        analyzed: AnalyzedQuery,
        options: &PlanOptions<'_>,
    ) -> PgResult<PlannedStatement> {
        let AnalyzedQuery { mut query, param_types, has_relative_times } = analyzed;
        let began = Instant::now();
        self.tx.with_hints(self, query.hints.take(), options, |hints| {
            let (planned, has_later_relative_times) = detect_relative_times(|| {
                let info = self.rewrite(&mut query, options)?;
                PgResult::Ok((self.plan(query, &info, hints, options)?, info))
            });
            let (mut plan, info) = planned?;
            self.check_non_system_views_allowed(&plan)?;
            let session = self.session_info();
            session.shared.metrics.count_plan();
            plan.planning_period = Some(began..Instant::now()).into();
            let is_dated = has_relative_times || has_later_relative_times;
            Ok(PlannedStatement {
                columns: output_columns(self, &plan)?.into(),
                plan: Arc::new(plan),
                param_types,
                functions_needing_acl_check: info.functions_needing_acl_check.into(),
                valid_only_for_user: info.depends_on_user.then(|| session.user_oid()),
                constants_evaluated_at_us: is_dated.then(|| session.transaction_timestamp_us.get()),
            })
        })
    }

    /// The second step: substitutes the parameters' values, inlines functions, applies row security, and finds the
    /// calls that need an EXECUTE check. Policies and checks come last, so that they cover the inlined bodies.
    fn rewrite(&self, query: &mut Query, options: &PlanOptions<'_>) -> PgResult<RewriteInfo> {
        let mut info = RewriteInfo::default();
        if !options.param_values.is_empty() {
            visit::params_to_constants(query, options.param_values);
        }
        if !options.is_from_server() {
            let env = self.locking_env(RelationLocking::All);
            info.inlined = inline_calls(&env, query)?;
            self.apply_past_privileges(query)?;
            let security = env.apply_policies(query)?;
            info.has_policies = security.has_applied_policies;
            info.depends_on_user =
                security.depends_on_user || !info.inlined.functions_needing_acl_check.is_empty();
        }
        self.check_past_tables(query)?;
        info.functions_needing_acl_check = calls_needing_execute_check(self, query)?;
        info.functions_needing_acl_check.extend(&info.inlined.functions_needing_acl_check);
        info.row_type_relations = self.query_row_types(query)?;
        Ok(info)
    }

    /// The third step: plans for the row executor, and from a copy of the query for DataFusion if that may be better.
    fn plan(
        &self,
        query: Query,
        info: &RewriteInfo,
        hints: Option<&Arc<Hints>>,
        options: &PlanOptions<'_>,
    ) -> PgResult<Plan> {
        let tx = self.tx;
        let mut settings = PlannerSettings { hints: hints.cloned(), ..tx.planner_settings() };
        if options.origin == StatementOrigin::Validation {
            settings.constraint_exclusion = ConstraintExclusion::Off;
        }
        let tuple_fraction =
            if options.is_cursor { clamp_tuple_fraction(settings.cursor_tuple_fraction) } else { 0.0 };
        let run_planner = |query, settings: &PlannerSettings| {
            let assuming = options.hypothetical_indexes.map(|assumed| PlannerSettings {
                hypothetical_indexes: Some(assumed.clone()),
                ..settings.clone()
            });
            tx.with_planner(self, assuming.as_ref().unwrap_or(settings), |context| {
                Ok(Plan {
                    has_policies: info.has_policies,
                    tables_read_by_functions: info.inlined.tables_read.clone(),
                    row_type_source_relations: info.row_type_relations.clone(),
                    ..redoubt_plan::plan(query, &PlannerContext { tuple_fraction, ..*context })?
                })
            })
        };
        let Some(columnar) = tx.columnar_candidate(&query, hints.is_some(), options) else {
            return run_planner(query, &settings);
        };
        let row_plan = run_planner(query.clone(), &settings)?;
        self.choose_executor(columnar, row_plan, |settings| run_planner(query, settings))
    }

    /// Enforces `restrict_nonsystem_relation_kind`, which pg_dump uses to prevent user-defined views from running with
    /// its privileges.
    fn check_non_system_views_allowed(&self, plan: &Plan) -> PgResult<()> {
        if !self.tx.settings.text(Parameter::RestrictNonsystemRelationKind).contains("view") {
            return Ok(());
        }
        for used in
            plan.permissions.iter().filter(|used| used.relkind == RelKind::View && !is_built_in(used.relid))
        {
            let relation = self.relation(used.relid)?;
            if relation.class.relkind == RelKind::View {
                let message = format!("access to non-system view \"{}\" is restricted", relation.name);
                return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
        }
        Ok(())
    }
}

impl StatementEnv<'_> {
    /// Analyzes a statement in this environment.
    pub(crate) fn analyze(
        &self,
        statement: &DmlStatement,
        params: Params,
        search_path: &[Oid],
    ) -> PgResult<AnalyzedQuery> {
        let context = AnalyzeContext { catalog: self.catalog, env: self, search_path, params };
        let (analyzed, has_relative_times) = detect_relative_times(|| analyze_statement(statement, context));
        let (query, params) = analyzed?;
        Ok(AnalyzedQuery { query, param_types: params.types().into(), has_relative_times })
    }
}

/// Clamps `cursor_tuple_fraction` to the open interval (0, 1), because the planner takes 0 to mean all rows and 1 to
/// mean one row.
fn clamp_tuple_fraction(fraction: f64) -> f64 {
    const TUPLE_FRACTION_MARGIN: f64 = 1e-10;
    fraction.clamp(TUPLE_FRACTION_MARGIN, 1.0 - TUPLE_FRACTION_MARGIN)
}
