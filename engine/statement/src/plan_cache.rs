//! Cached plans. A plan stays valid while the catalog objects that it uses, the search path and the settings are
//! unchanged, and its tables have not grown much.

mod dynamic;
mod eviction;
mod executions;
mod growth;
mod plan_choice;

pub use dynamic::{DynamicPlan, DynamicStatement};
pub use eviction::{EvictedPlan, NameResolutionConditions};
pub(crate) use executions::ExecutionCache;
pub use plan_choice::INITIAL_CUSTOM_PLAN_COUNT;

use crate::pipeline::AnalyzedQuery;
use crate::plan_locks::RelationLock;
use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::text_cache::TextPlanCache;
use crate::transaction::Transaction;
use executions::PlanExecutorStateCache;
use growth::TableSizeLimits;
use parking_lot::Mutex;
use plan_choice::{CustomPlanStats, GenericPlanCost, MAX_GENERIC_PLAN_PARTITIONS};
use redoubt_catalog::{CatalogDependencies, CatalogState, DependencyRecording};
use redoubt_error::{ErrorClass, PgResult, code};
use redoubt_functions::{Oid, Settings as FormatSettings};
use redoubt_page::Lsn;
use redoubt_plan::PlannerCache;
use redoubt_txn::CommandId;
use std::cell::RefCell;
use std::sync::Arc;

/// The conditions under which a plan was built. The same conditions give the same plan.
#[derive(Clone)]
pub struct PlanConditions {
    catalog_dependencies: CatalogDependencies,
    search_path: Vec<Oid>,
    /// The format settings at planning time. A change to the session's settings replaces this `Arc`, so comparing its
    /// address shows whether the settings are unchanged (`settings/derived.rs`).
    formats: Arc<FormatSettings>,
    /// The LSN of the statement's snapshot, if that is older than the catalog snapshot. Such a snapshot may be unable
    /// to use some indexes, and may see partitions that later snapshots do not. So its plans are valid for no other
    /// snapshot.
    old_snapshot_lsn: Option<Lsn>,
    /// The earliest command ID for which the plan is valid. This keeps the plan from being used with a snapshot, such
    /// as a cursor's, that predates the transaction's own catalog changes.
    first_valid_command: CommandId,
}

impl PlanConditions {
    /// Returns the conditions under which a plan built now would stay valid, assuming that it depends on all of the
    /// catalogs. Returns `None` while another transaction is committing catalog changes.
    pub fn current(scope: &StatementScope<'_>) -> Option<PlanConditions> {
        Some(PlanConditions::with_dependencies(
            scope,
            CatalogDependencies::on_all_catalogs(scope.initial_catalog().state()?),
        ))
    }

    /// Returns the conditions under which a plan built now would stay valid. Of the catalogs, they cover only the
    /// lookups that `recording` captured.
    pub fn from_recording(
        scope: &StatementScope<'_>,
        recording: DependencyRecording<'_>,
    ) -> Option<PlanConditions> {
        Some(PlanConditions::with_dependencies(scope, recording.finish()?))
    }

    fn with_dependencies(
        scope: &StatementScope<'_>,
        catalog_dependencies: CatalogDependencies,
    ) -> PlanConditions {
        PlanConditions {
            old_snapshot_lsn: snapshot_lsn_if_before_catalog_change(scope, &catalog_dependencies),
            first_valid_command: if catalog_dependencies.may_include_uncommitted_changes() {
                scope.snapshot.command()
            } else {
                CommandId::FIRST
            },
            catalog_dependencies,
            search_path: scope.search_path.clone(),
            formats: scope.tx.settings.formats(),
        }
    }

    /// Whether a plan built under these conditions is still valid in `scope`: the catalogs that it depends on, the
    /// search path and the format settings are unchanged, and the snapshot is compatible.
    pub fn are_unchanged(&self, scope: &StatementScope<'_>) -> bool {
        scope.catalog().are_dependencies_unchanged(&self.catalog_dependencies)
            && self.old_snapshot_lsn
                == snapshot_lsn_if_before_catalog_change(scope, &self.catalog_dependencies)
            && self.first_valid_command <= scope.snapshot.command()
            && self.search_path.iter().eq(&scope.search_path)
            && Arc::ptr_eq(&self.formats, scope.tx.settings.borrow().formats())
    }
}

fn snapshot_lsn_if_before_catalog_change(
    scope: &StatementScope<'_>,
    catalogs: &CatalogDependencies,
) -> Option<Lsn> {
    Some(scope.snapshot.lsn()).filter(|lsn| *lsn < catalogs.catalog_version_lsn())
}

/// A plan, with the conditions under which it is valid.
pub struct CachedPlan {
    conditions: PlanConditions,
    /// The planned statement that is cached.
    pub planned: PlannedStatement,
    last_privilege_check: Mutex<Option<CachedPrivilegeCheck>>,
    execution_slot: Arc<Mutex<PlanExecutorStateCache>>,
    generic_cost: GenericPlanCost,
    size_limits: TableSizeLimits,
    /// If set, the plan is valid only in the transaction with this start time, because it contains a constant such as
    /// `'now'`.
    required_transaction_start_us: Option<i64>,
    custom_plan_stats: Mutex<CustomPlanStats>,
}

/// The cached result of a successful privilege check, with the locks that the plan needs. It is valid for the same role
/// and catalog state.
struct CachedPrivilegeCheck {
    role_and_catalog_state: (Oid, CatalogState),
    locks: Vec<RelationLock>,
}

impl CachedPlan {
    pub(crate) fn new(
        scope: &StatementScope<'_>,
        conditions: PlanConditions,
        planned: PlannedStatement,
    ) -> CachedPlan {
        CachedPlan {
            conditions,
            required_transaction_start_us: planned.constants_evaluated_at_us,
            generic_cost: GenericPlanCost::from_plan(&planned),
            size_limits: TableSizeLimits::for_plan(scope, &planned),
            planned,
            last_privilege_check: Mutex::default(),
            execution_slot: Arc::default(),
            custom_plan_stats: Mutex::default(),
        }
    }

    /// Marks the plan as a prepared statement's, so that constants such as `date 'today'` keep their values in later
    /// transactions.
    pub fn for_prepared_statement(self) -> CachedPlan {
        CachedPlan { required_transaction_start_us: None, ..self }
    }

    /// Whether the plan is still valid, because none of its conditions has changed.
    pub fn is_valid(&self, scope: &StatementScope<'_>) -> bool {
        self.conditions.are_unchanged(scope)
            && self.size_limits.are_tables_within_limits()
            && self.planned.valid_only_for_user.is_none_or(|user| user == scope.session_info().user_oid())
            && self
                .required_transaction_start_us
                .is_none_or(|at_us| at_us == scope.session_info().transaction_timestamp_us.get())
    }
}

/// Turns an error that the parameter values caused while building a custom plan into `None`. Custom planning evaluates
/// expressions on those values even in branches that no row takes, so the generic plan may still succeed.
pub fn ignore_parameter_value_errors<T>(custom: PgResult<T>) -> PgResult<Option<T>> {
    match custom {
        Err(error)
            if matches!(
                error.class(),
                ErrorClass::DataException
                    | ErrorClass::ProgramLimitExceeded
                    | ErrorClass::FeatureNotSupported
            ) || error.code() == code::SYNTAX_ERROR =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// A session's planning caches.
#[derive(Default)]
pub(crate) struct PlanningCaches {
    /// The plans of statements sent as text, keyed by their normalized form.
    pub(crate) plans_by_text: RefCell<TextPlanCache>,
    /// The plans of the texts that PL/pgSQL executes.
    dynamic_plans: RefCell<dynamic::DynamicPlanCache>,
    pub(crate) planner_cache: PlannerCache,
}

impl StatementScope<'_> {
    /// Fails if a statement's parameters choose among too many partitions for a generic plan. This is a trial planning
    /// pass that stops early, to avoid opening thousands of partitions for a plan that would not be cached.
    pub(crate) fn check_few_prunable_partitions(
        &self,
        analyze: impl FnOnce() -> PgResult<AnalyzedQuery>,
    ) -> PgResult<()> {
        if self.tx.state.caches.planning.borrow().planner_cache.partitions.is_empty() {
            return Ok(());
        }
        let mut query = analyze()?.query;
        self.apply_past_privileges(&mut query)?;
        self.check_past_tables(&mut query)?;
        let mut settings = self.tx.planner_settings();
        settings.max_prunable_partitions = MAX_GENERIC_PLAN_PARTITIONS;
        self.tx.with_planner(self, &settings, |context| redoubt_plan::plan(query, context)).map(drop)
    }

    /// Checks a plan's privileges and takes its locks. Returns whether any lock is new, like
    /// [`Transaction::lock_tables`].
    fn check_privileges_and_lock(&self, cached: &CachedPlan) -> PgResult<bool> {
        let (tx, plan) = (&self.tx, &cached.planned.plan);
        let under = self.catalog().state().map(|state| (tx.session_info.user_oid(), state));
        if let Some(checked) = cached
            .last_privilege_check
            .lock()
            .as_ref()
            .filter(|checked| Some(checked.role_and_catalog_state) == under)
        {
            tx.check_read_only(plan)?;
            tx.state.caches.executions.borrow_mut().admit_plan(plan, &cached.execution_slot);
            let mut any_new = false;
            for lock in &checked.locks {
                any_new |= lock.acquire(tx.txn())?;
            }
            for plan in plan
                .rule_plans()
                .iter()
                .chain([plan])
                .filter(|plan| !plan.row_type_source_relations.is_empty())
            {
                any_new |= self.wait_for_row_type_changes(&plan.row_type_source_relations)?;
            }
            return Ok(any_new);
        }
        tx.check_privileges(self, &cached.planned)?;
        tx.check_read_only(plan)?;
        let mut locks = Vec::new();
        let any_new = tx.lock_and_list_tables(self, plan, &mut locks)?;
        *cached.last_privilege_check.lock() =
            under.map(|role_and_catalog_state| CachedPrivilegeCheck { role_and_catalog_state, locks });
        Ok(any_new)
    }
}

impl<'s> Transaction<'s> {
    /// Returns the cached plan, with its tables locked, if it is still valid.
    pub fn reuse_cached_plan(self, cached: &CachedPlan) -> PgResult<Option<PlannedStatement>> {
        let look = || StatementScope::current(self);
        Ok(self.revalidate_in_scope(cached, &mut look()?, look)?.then(|| cached.planned.clone()))
    }

    /// Validates a cached plan in `scope` and locks its tables. Returns whether it is still valid. If a lock is newly
    /// acquired and the scope's snapshot is no longer current, the scope is replaced with a fresh one, since the
    /// previous lock holder may have changed the table.
    pub fn revalidate_in_scope(
        self,
        cached: &CachedPlan,
        scope: &mut StatementScope<'s>,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
    ) -> PgResult<bool> {
        if !cached.is_valid(scope) {
            return Ok(false);
        }
        if !scope.check_privileges_and_lock(cached)? {
            return Ok(true);
        }
        if !self.txn().is_snapshot_current(&scope.snapshot) {
            *scope = look()?;
        } else if scope.initial_catalog().state().is_some() {
            // No transaction has changed the catalogs since the check above, and none is about to.
            return Ok(true);
        }
        Ok(cached.is_valid(scope))
    }

    /// Whether to build a custom plan. `is_worthwhile` is the cost-based choice, which `plan_cache_mode` may override.
    #[inline]
    pub fn should_use_custom_plan(self, is_worthwhile: bool) -> bool {
        match self.settings.borrow().text(Parameter::PlanCacheMode) {
            "auto" => is_worthwhile,
            mode => mode == "force_custom_plan",
        }
    }

    /// Plans a statement and builds a cache entry for it. The entry is `None` if the catalogs are being changed,
    /// because nothing can be cached then, and if the statement reads the past.
    pub fn plan_for_cache(
        self,
        plan: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<(PlannedStatement, Option<CachedPlan>)> {
        let (planned, cached) = self.plan_for_cache_in_scope(|| StatementScope::current(self), plan)?;
        Ok((planned, cached.map(CachedPlan::for_prepared_statement)))
    }

    /// Like [`Transaction::plan_for_cache`], in a scope with a different search path or snapshot from the session's.
    /// The cache entry is not marked as belonging to a prepared statement (see [`CachedPlan::for_prepared_statement`]).
    pub fn plan_for_cache_in_scope(
        self,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
        plan: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<(PlannedStatement, Option<CachedPlan>)> {
        // Use the catalog state from before planning, because the plan's locks do not block CONCURRENTLY commands.
        let recording = self.catalog.start_recording(look()?.catalog().state());
        let (planned, reads_past) = self.state.modes.past_reads.watch(plan);
        let (planned, scope) = (planned?, look()?);
        let made_under = PlanConditions::from_recording(&scope, recording).filter(|_| !reads_past);
        let cached = made_under.map(|made_under| CachedPlan::new(&scope, made_under, planned.clone()));
        Ok((planned, cached))
    }
}
