//! Plans statements, locks their tables and runs the plans.

use crate::client::{Client, Format, OutputColumn};
use crate::executor_choice::StatementOrigin;
use crate::guarded_calls::calls_needing_execute_check;
use crate::hints::StatementTextSource;
use crate::in_use::StatementCallerKind;
use crate::inline::{InliningInfo, inline_calls};
use crate::running::ALL_ROWS;
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_analyze::query::{CommandType, Perms, Query};
use redoubt_analyze::{AnalyzeContext, Params, RowSecurity, analyze_statement};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::RuleSelectOutput;
use redoubt_functions::{Datum, Oid};
use redoubt_plan::hints::Hints;
use redoubt_plan::metadata::{PlannerContext, PlannerSettings};
use redoubt_plan::node::{NodeKind, Plan};
use redoubt_plan::range::RangeKind;
use redoubt_sql::tree::DmlStatement;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait, Txn};
use redoubt_version::is_built_in;
use std::sync::Arc;
use std::time::Instant;

/// An analyzed and planned statement, with the conditions that limit its reuse.
#[derive(Clone)]
pub struct PlannedStatement {
    /// The plan that the executor runs.
    pub plan: Arc<Plan>,
    /// The types of `$1` and so on.
    pub param_types: Arc<[Oid]>,
    /// The result columns, as described to clients.
    pub columns: Arc<[OutputColumn]>,
    /// The functions that the statement calls and that not every role may execute.
    pub functions_needing_acl_check: Arc<[Oid]>,
    /// The only user for whom the plan is valid. It is set if the plan involves a table with row security.
    pub valid_only_for_user: Option<Oid>,
    /// The start time of the transaction that built the plan, if the statement has a relative constant such as `date
    /// 'today'`.
    pub constants_evaluated_at_us: Option<i64>,
}

/// A relation lock to acquire, with all the catalog information needed to acquire it.
#[derive(Clone, Copy)]
pub(crate) struct RelationLock {
    tag: LockTag,
    mode: LockMode,
    is_temporary: bool,
}

impl RelationLock {
    fn new(scope: &StatementScope<'_>, relid: Oid, mode: LockMode) -> PgResult<RelationLock> {
        let relation = scope.catalog().relation_by_oid(relid)?;
        Ok(RelationLock::for_relation(scope, relid, relation.as_deref(), mode))
    }

    pub(crate) fn for_relation(
        scope: &StatementScope<'_>,
        relid: Oid,
        relation: Option<&Relation>,
        mode: LockMode,
    ) -> RelationLock {
        let is_temporary = relation.is_some_and(|relation| relation.persistence.is_temporary());
        let shared = relation.is_some_and(|relation| relation.class.relisshared);
        let database = if shared { 0 } else { scope.session_info().database };
        RelationLock { tag: LockTag::Relation { database, relation: relid }, mode, is_temporary }
    }

    /// Acquires the lock until the transaction ends. Returns whether it was newly acquired.
    pub(crate) fn acquire(&self, txn: &Txn) -> PgResult<bool> {
        if self.is_temporary {
            txn.mark_used_temp_objects();
        }
        match txn.lock(self.tag, self.mode, LockWait::Block)? {
            LockOutcome::NotAvailable => Err(PgError::internal("a lock that is waited for was not granted")),
            LockOutcome::Acquired => Ok(true),
            LockOutcome::AlreadyHeld => Ok(false),
        }
    }
}

/// The maximum number of times that a statement is planned again because its plan became stale while its locks were
/// being acquired.
const MAX_REPLANS: usize = 100;

impl<'s> Transaction<'s> {
    /// Plans a client statement and locks its tables. The session must be in a transaction.
    pub fn plan(self, statement: &DmlStatement, params: &Params) -> PgResult<PlannedStatement> {
        self.plan_client_or_internal_statement(statement, params, StatementOrigin::Client)
    }

    /// Like [`Transaction::plan`], but `origin` says whether the client sent the statement or the server generated it.
    pub(crate) fn plan_client_or_internal_statement(
        self,
        statement: &DmlStatement,
        params: &Params,
        origin: StatementOrigin,
    ) -> PgResult<PlannedStatement> {
        self.plan_and_lock(
            || {
                let mut scope = StatementScope::current(self)?;
                scope.is_for_constraint_query = matches!(origin, StatementOrigin::ServerGenerated);
                Ok(scope)
            },
            |scope| self.plan_in_scope(scope, statement, params, origin),
        )
    }

    /// Like [`Transaction::plan`], for a client that is expected to fetch only this fraction of the rows.
    pub fn plan_for_row_fraction(
        self,
        statement: &DmlStatement,
        params: &Params,
        fraction: f64,
    ) -> PgResult<PlannedStatement> {
        self.plan_and_lock(
            || StatementScope::current(self),
            |scope| {
                self.plan_with_tuple_fraction(
                    scope,
                    statement,
                    params,
                    clamp_tuple_fraction(fraction),
                    StatementOrigin::Client,
                )
            },
        )
    }

    /// Plans a statement and locks its tables, repeating until the plan is still valid once its locks are granted.
    pub fn plan_and_lock(
        self,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
        mut make: impl FnMut(&StatementScope<'s>) -> PgResult<PlannedStatement>,
    ) -> PgResult<PlannedStatement> {
        for _ in 0..MAX_REPLANS {
            let scope = look()?;
            let version = scope.catalog().version();
            let allowed = || {
                let planned = self.plan_tracking_clock_reads(|| make(&scope))?;
                self.check_privileges(&scope, &planned).map(|()| planned)
            };
            let Some(planned) = scope.analyze_before_locking(allowed)? else { continue };
            self.check_read_only(&planned.plan)?;
            self.check_non_system_views_allowed(&scope, &planned.plan)?;
            let some_new = self.lock_tables(&scope, &planned.plan)?;
            // Any change made before the locks were granted is visible in the catalogs now. If there is no version to
            // compare, because this transaction has changed catalogs, only a plan built while already holding its locks
            // is known to be valid.
            let unchanged =
                version.is_some() && StatementScope::current(self)?.catalog().version() == version;
            if unchanged || !some_new {
                return Ok(planned);
            }
        }
        Err(PgError::internal("the catalogs change faster than the statement can be planned"))
    }

    /// Calls `make` to analyze and plan a statement, and records in the result whether analysis read the current time,
    /// as it does for a constant such as `date 'today'`.
    pub(crate) fn plan_tracking_clock_reads(
        self,
        make: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<PlannedStatement> {
        let (planned, is_dated) = redoubt_functions::detect_relative_times(make);
        Ok(PlannedStatement {
            constants_evaluated_at_us: is_dated.then(|| self.session_info.transaction_timestamp_us.get()),
            ..planned?
        })
    }

    /// Enforces `restrict_nonsystem_relation_kind`, which pg_dump uses to prevent user-defined views from running with
    /// its privileges.
    pub(crate) fn check_non_system_views_allowed(
        self,
        scope: &StatementScope<'_>,
        plan: &Plan,
    ) -> PgResult<()> {
        if !self.settings.text(Parameter::RestrictNonsystemRelationKind).contains("view") {
            return Ok(());
        }
        for used in plan.permissions.iter().filter(|used| !is_built_in(used.relid)) {
            let relation = scope.relation(used.relid)?;
            if relation.class.relkind == RelKind::View {
                let message = format!("access to non-system view \"{}\" is restricted", relation.name);
                return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
        }
        Ok(())
    }

    /// Plans a statement in `scope`, without taking locks or checking privileges.
    pub fn plan_in_scope(
        self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
        origin: StatementOrigin,
    ) -> PgResult<PlannedStatement> {
        self.plan_with_tuple_fraction(scope, statement, params, 0.0, origin)
    }

    fn plan_with_tuple_fraction(
        self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
        fraction: f64,
        origin: StatementOrigin,
    ) -> PgResult<PlannedStatement> {
        let env = scope.env();
        let analyzed = || {
            let context = AnalyzeContext {
                catalog: scope.catalog(),
                env: &env,
                search_path: &scope.search_path,
                params: params.clone(),
            };
            analyze_statement(statement, context)
        };
        let (query, params) = analyzed()?;
        match origin {
            StatementOrigin::Client => self.plan_query(scope, query, &params, fraction, || Ok(analyzed()?.0)),
            StatementOrigin::ServerGenerated => {
                self.plan_without_policies(scope, query, &params, InliningInfo::default(), None)
            }
        }
    }

    /// Plans a client query and chooses its executor (the row executor or DataFusion). `fraction` is the expected
    /// fraction of rows to be fetched, or 0 for all. `again` returns another copy of the query, so that it can also be
    /// planned for the other executor.
    pub fn plan_query(
        self,
        scope: &StatementScope<'_>,
        mut query: Query,
        params: &Params,
        fraction: f64,
        again: impl Fn() -> PgResult<Query>,
    ) -> PgResult<PlannedStatement> {
        let began = Instant::now();
        self.with_hints(scope, query.hints.take(), StatementTextSource::Client, |hints| {
            // Only a cursor has a fraction, and a `Set` hint may have changed it.
            let fraction = match hints {
                Some(_) if fraction > 0.0 => {
                    clamp_tuple_fraction(self.settings.real(Parameter::CursorTupleFraction))
                }
                _ => fraction,
            };
            let inlined = inline_calls(&scope.env(), &mut query)?;
            self.plan_for_best_executor(scope, (query, inlined, hints), params, fraction, began, &again)
        })
    }

    fn plan_for_best_executor(
        self,
        scope: &StatementScope<'_>,
        (mut query, inlined, hints): (Query, InliningInfo, Option<&Arc<Hints>>),
        params: &Params,
        fraction: f64,
        began: Instant,
        again: &dyn Fn() -> PgResult<Query>,
    ) -> PgResult<PlannedStatement> {
        let RowSecurity { depends_on_user, has_applied_policies, .. } =
            scope.env().apply_policies(&mut query)?;
        let only_for_user = (depends_on_user || !inlined.functions_needing_acl_check.is_empty())
            .then(|| self.session_info.user_oid());
        let mut guarded_functions = calls_needing_execute_check(scope, &mut query)?;
        guarded_functions.extend(&inlined.functions_needing_acl_check);
        let row_types = scope.query_row_types(&mut query)?;
        let plan = |query, settings: &PlannerSettings| {
            self.with_planner(scope, settings, |context| {
                let plan =
                    redoubt_plan::plan(query, &PlannerContext { tuple_fraction: fraction, ..*context })?;
                Ok(Plan {
                    has_policies: has_applied_policies,
                    tables_read_by_functions: inlined.tables_read.clone(),
                    row_type_source_relations: row_types.clone(),
                    ..plan
                })
            })
        };
        let by_rows = plan(query, &PlannerSettings { hints: hints.cloned(), ..self.planner_settings() })?;
        let chosen = self.choose_executor(by_rows, fraction, &scope.env(), |settings| {
            let mut query = again()?;
            inline_calls(&scope.env(), &mut query)?;
            scope.env().apply_policies(&mut query)?;
            calls_needing_execute_check(scope, &mut query)?;
            plan(query, settings)
        })?;
        Ok(PlannedStatement {
            valid_only_for_user: only_for_user,
            ..self.finish_planning(scope, chosen, params, guarded_functions, began)?
        })
    }

    /// Plans a routine's analyzed statement for the row executor.
    pub fn plan_for_row_executor(
        self,
        scope: &StatementScope<'_>,
        query: Query,
        params: &Params,
    ) -> PgResult<PlannedStatement> {
        self.plan_routine_query(scope, query, params, None)
    }

    /// Like [`Transaction::plan_for_row_executor`], but also looks up the statement's text in `pg_hint_plan`'s hint
    /// table.
    pub fn plan_routine_query(
        self,
        scope: &StatementScope<'_>,
        mut query: Query,
        params: &Params,
        text: Option<&str>,
    ) -> PgResult<PlannedStatement> {
        let text = text.map_or(StatementTextSource::Unknown, StatementTextSource::Routine);
        self.with_hints(scope, query.hints.take(), text, |hints| {
            let inlined = inline_calls(&scope.env(), &mut query)?;
            let RowSecurity { depends_on_user, .. } = scope.env().apply_policies(&mut query)?;
            let only_for_user = (depends_on_user || !inlined.functions_needing_acl_check.is_empty())
                .then(|| self.session_info.user_oid());
            Ok(PlannedStatement {
                valid_only_for_user: only_for_user,
                ..self.plan_without_policies(scope, query, params, inlined, hints)?
            })
        })
    }

    /// Plans a query for the row executor without applying row security. Constraints apply to all rows, regardless of
    /// who may see them.
    fn plan_without_policies(
        self,
        scope: &StatementScope<'_>,
        mut query: Query,
        params: &Params,
        inlined: InliningInfo,
        hints: Option<&Arc<Hints>>,
    ) -> PgResult<PlannedStatement> {
        let mut guarded_functions = calls_needing_execute_check(scope, &mut query)?;
        guarded_functions.extend(&inlined.functions_needing_acl_check);
        let row_type_relations = scope.query_row_types(&mut query)?;
        let (mut settings, began) = (self.planner_settings(), Instant::now());
        settings.hints = hints.cloned();
        if scope.is_validating_constraints {
            settings.constraint_exclusion = redoubt_plan::metadata::ConstraintExclusion::Off;
        }
        let plan = self.with_planner(scope, &settings, |context| redoubt_plan::plan(query, context))?;
        self.finish_planning(
            scope,
            Plan {
                tables_read_by_functions: inlined.tables_read,
                row_type_source_relations: row_type_relations,
                ..plan
            },
            params,
            guarded_functions,
            began,
        )
    }

    /// Adds to a finished plan the descriptions of its parameters and result columns, which are sent to clients.
    fn finish_planning(
        self,
        scope: &StatementScope<'_>,
        mut plan: Plan,
        params: &Params,
        guarded_functions: Vec<Oid>,
        began: Instant,
    ) -> PgResult<PlannedStatement> {
        self.session_info.shared.metrics.count_plan();
        plan.planning_period = Some(began..Instant::now()).into();
        let columns = output_columns(scope, &plan)?;
        let (plan, param_types) = (Arc::new(plan), params.types().into());
        Ok(PlannedStatement {
            plan,
            param_types,
            columns: columns.into(),
            functions_needing_acl_check: guarded_functions.into(),
            valid_only_for_user: None,
            constants_evaluated_at_us: None,
        })
    }

    /// Locks every table of a plan in the mode that its use requires. Returns whether any lock is new or a row type may
    /// have changed.
    pub fn lock_tables(self, scope: &StatementScope<'_>, plan: &Plan) -> PgResult<bool> {
        self.lock_and_list_tables(scope, plan, &mut Vec::new())
    }

    /// Like [`Transaction::lock_tables`], and also appends the locks to `locks` in acquisition order.
    pub(crate) fn lock_and_list_tables(
        self,
        scope: &StatementScope<'_>,
        plan: &Plan,
        locks: &mut Vec<RelationLock>,
    ) -> PgResult<bool> {
        let mut any_new = false;
        for other in plan.rule_plans() {
            any_new |= self.lock_and_list_tables(scope, other, locks)?;
        }
        let mut lock = |relid, mode| {
            let lock = RelationLock::new(scope, relid, mode)?;
            locks.push(lock);
            lock.acquire(self.txn())
        };
        let mut views = plan.permissions.iter().filter(|used| used.relkind == RelKind::View).peekable();
        for (at, range) in plan.ranges.iter().enumerate() {
            // Lock a view before its tables. Otherwise this could deadlock with a transaction that drops the view in
            // order to alter them.
            while let Some(view) = views.next_if(|view| view.rt_index <= at) {
                let writes = view.perms.0 & (Perms::INSERT.0 | Perms::DELETE.0) != 0
                    || !view.modified_columns.is_empty();
                let mode = if writes { LockMode::RowExclusive } else { LockMode::AccessShare };
                any_new |= lock(view.relid, mode)?;
            }
            let RangeKind::Relation { relid, .. } = range.kind else { continue };
            // An inheritance child is locked in the same mode as its parent.
            let of = match range.parent.map(|parent| &plan.ranges[parent].kind) {
                Some(RangeKind::Relation { relid, .. }) => *relid,
                _ => relid,
            };
            let perms = plan.permissions.iter().filter(|p| p.relid == of).fold(0, |all, p| all | p.perms.0);
            let writes = perms & (Perms::INSERT.0 | Perms::UPDATE.0 | Perms::DELETE.0) != 0;
            let mode = match writes {
                true if only_locks_rows(plan, of) => LockMode::RowShare,
                true => LockMode::RowExclusive,
                false => LockMode::AccessShare,
            };
            any_new |= lock(relid, mode)?;
            if let Some(relation) = scope.catalog().relation_by_oid(relid)? {
                self.check_not_other_session_temp(scope, &relation)?;
                check_populated(&relation)?;
            }
        }
        for table in &plan.tables_read_by_functions {
            any_new |= lock(*table, LockMode::AccessShare)?;
        }
        Ok(scope.wait_for_row_type_changes(&plan.row_type_source_relations)? || any_new)
    }

    /// Locks one relation until the transaction ends. Returns whether the lock is new.
    pub fn lock_relation(self, scope: &StatementScope<'_>, relid: Oid, mode: LockMode) -> PgResult<bool> {
        RelationLock::new(scope, relid, mode)?.acquire(self.txn())
    }

    /// Runs a statement that has no RETURNING and that rules have rewritten. Each SELECT among the rule actions sends
    /// its own result set, which only the simple query protocol supports.
    pub fn run_rule_actions(
        self,
        scope: &StatementScope<'_>,
        plan: &Arc<Plan>,
        params: &[Datum],
        client: &mut dyn Client,
    ) -> PgResult<String> {
        let (mut statement, mut columns) =
            (scope.start_plan(plan, params, StatementCallerKind::Client), Vec::new());
        statement.run_executor(scope, |execution, context| {
            execution.run_rule_plans(context, &mut |selected| match selected {
                RuleSelectOutput::Start(action) => {
                    columns = output_columns(scope, action)?;
                    client.row_description(&columns);
                    Ok(())
                }
                RuleSelectOutput::Row(row) => client.data_row(&columns, row, context.env),
            })
        })?;
        Ok(command_tag(plan, statement.finish(scope)?))
    }

    /// Runs a plan to completion, sends its rows, and returns the command tag.
    pub fn run_plan(
        self,
        scope: &StatementScope<'_>,
        planned: &PlannedStatement,
        params: &[Datum],
        columns: &[OutputColumn],
        client: &mut dyn Client,
    ) -> PgResult<String> {
        let mut statement = scope.start_plan(&planned.plan, params, StatementCallerKind::Client);
        statement.begin_auto_explain(self);
        statement.send_rows(scope, columns, ALL_ROWS, client)?;
        Ok(command_tag(&planned.plan, statement.finish(scope)?))
    }
}

/// Whether a plan that needs a write privilege on a table only locks its rows, without changing them.
fn only_locks_rows(plan: &Plan, relid: Oid) -> bool {
    let changes = |node: &NodeKind| matches!(node, NodeKind::ModifyTable(modify) if modify.relid == relid);
    !plan.nodes.iter().any(|node| changes(&node.kind))
}

/// The command tag of a planned statement that has returned or changed `count` rows.
pub fn command_tag(plan: &Plan, count: u64) -> String {
    let words = match plan.command {
        CommandType::Select => "SELECT ",
        CommandType::Insert => "INSERT 0 ",
        CommandType::Update => "UPDATE ",
        CommandType::Delete => "DELETE ",
        CommandType::Merge => "MERGE ",
    };
    let mut tag = String::with_capacity(16);
    tag.push_str(words);
    push_decimal_number(&mut tag, count);
    tag
}

fn push_decimal_number(text: &mut String, number: u64) {
    if number >= 10 {
        push_decimal_number(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}

/// A statement's bound parameters: their types and values.
#[derive(Clone, Copy, Default)]
pub struct BoundParams<'a> {
    /// The types of `$1` and so on.
    pub types: &'a [Oid],
    /// One value for each type.
    pub values: &'a [Datum],
    /// For a statement in a routine: the bound parameters, with the names of the variables that they stand for.
    named_params: Option<&'a Params>,
}

impl<'a> BoundParams<'a> {
    /// Binds parameters that are referenced only by number.
    pub fn from_numbered(types: &'a [Oid], values: &'a [Datum]) -> Self {
        BoundParams { types, values, named_params: None }
    }

    /// Binds a routine's variables as named parameters.
    pub fn from_named(params: &'a Params, values: &'a [Datum]) -> Self {
        BoundParams { types: params.types(), values, named_params: Some(params) }
    }

    /// Returns the parameters in the form that the analyzer takes.
    pub fn to_analyzer_params(self) -> Params {
        self.named_params.cloned().unwrap_or_else(|| Params::with_fixed_types(self.types.to_vec()))
    }
}

/// Rejects reading a materialized view that has not been populated.
///
/// # Errors
/// `55000` if it is unpopulated.
fn check_populated(relation: &Relation) -> PgResult<()> {
    if relation.class.relispopulated || relation.kind != RelKind::MatView {
        return Ok(());
    }
    let message = format!("materialized view \"{}\" has not been populated", relation.name);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Use the REFRESH MATERIALIZED VIEW command."))
}

/// Returns a plan's result columns as described to clients. Domains are replaced by their base types.
fn output_columns(scope: &StatementScope<'_>, plan: &Plan) -> PgResult<Vec<OutputColumn>> {
    let mut columns = Vec::with_capacity(plan.columns.len());
    for column in &plan.columns {
        let (type_oid, typmod) = scope.catalog().base_type(column.ty.type_oid, column.ty.typmod)?;
        columns.push(OutputColumn {
            name: column.name.clone(),
            table_oid: column.source_column.0,
            attribute_number: column.source_column.1,
            type_oid,
            type_length: scope.catalog().require_type_info(type_oid)?.len,
            typmod,
            format: Format::Text,
        });
    }
    Ok(columns)
}

/// Clamps `cursor_tuple_fraction` to the open interval (0, 1), because the planner takes 0 to mean all rows and 1 to
/// mean one row.
fn clamp_tuple_fraction(fraction: f64) -> f64 {
    const TUPLE_FRACTION_MARGIN: f64 = 1e-10;
    fraction.clamp(TUPLE_FRACTION_MARGIN, 1.0 - TUPLE_FRACTION_MARGIN)
}
