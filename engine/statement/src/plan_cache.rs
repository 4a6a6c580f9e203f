//! Cached plans. A plan stays valid while the catalog objects that it uses, the search path and the settings are
//! unchanged, and its tables have not grown much.

mod eviction;
mod executions;
mod growth;
mod plan_choice;

pub use eviction::{EvictedPlan, ResolvedNames};
pub(crate) use executions::ExecutionCache;
pub use plan_choice::FIRST_CUSTOM_PLANS;
pub(crate) use plan_choice::MAX_PARTITIONS;

use crate::run::{PlannedStatement, RelationLock};
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::text_cache::TextCache;
use crate::transaction::Transaction;
use executions::ExecutionSlot;
use growth::SizeLimits;
use parking_lot::Mutex;
use plan_choice::{CustomPlanStats, GenericPlanCost};
use redoubt_catalog::{CatalogState, Dependencies, Recording};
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
    catalogs: Dependencies,
    path: Vec<Oid>,
    /// The format settings at planning time. A change to the session's settings replaces this `Arc`, so comparing its
    /// address shows whether the settings are unchanged (`settings/derived.rs`).
    formats: Arc<FormatSettings>,
    /// The snapshot's LSN, if it is older than the catalogs. Such a snapshot may be unable to use some indexes, and may
    /// see partitions that later ones do not, so its plans are valid for no other snapshot.
    old_snapshot: Option<Lsn>,
    /// The earliest command ID for which the plan is valid. This excludes snapshots, such as a cursor's, that predate
    /// the transaction's own catalog changes.
    first_command: CommandId,
}

impl PlanConditions {
    /// Returns the current conditions, with a dependency on all of the catalogs. Returns `None` while another
    /// transaction is committing catalog changes.
    pub fn current(scope: &StatementScope<'_>) -> Option<PlanConditions> {
        Some(PlanConditions::with_dependencies(scope, Dependencies::on_all(scope.initial_catalog().state()?)))
    }

    /// Returns the current conditions, with a dependency on only those catalog lookups that `recording` captured.
    pub fn recorded(scope: &StatementScope<'_>, recording: Recording<'_>) -> Option<PlanConditions> {
        Some(PlanConditions::with_dependencies(scope, recording.finish()?))
    }

    fn with_dependencies(scope: &StatementScope<'_>, catalogs: Dependencies) -> PlanConditions {
        PlanConditions {
            old_snapshot: snapshot_before(scope, &catalogs),
            first_command: if catalogs.include_own_changes() {
                scope.snapshot.command()
            } else {
                CommandId::FIRST
            },
            catalogs,
            path: scope.path.clone(),
            formats: scope.tx.settings.formats(),
        }
    }

    /// Whether the conditions are unchanged in `scope`.
    pub fn are_unchanged(&self, scope: &StatementScope<'_>) -> bool {
        scope.catalog().satisfies(&self.catalogs)
            && self.old_snapshot == snapshot_before(scope, &self.catalogs)
            && self.first_command <= scope.snapshot.command()
            && self.path.iter().eq(&scope.path)
            && Arc::ptr_eq(&self.formats, scope.tx.settings.borrow().formats())
    }
}

fn snapshot_before(scope: &StatementScope<'_>, catalogs: &Dependencies) -> Option<Lsn> {
    Some(scope.snapshot.lsn()).filter(|lsn| *lsn < catalogs.version())
}

/// A plan, with the conditions under which it is valid.
pub struct CachedPlan {
    conditions: PlanConditions,
    /// The planned statement that is cached.
    pub planned: PlannedStatement,
    checked: Mutex<Option<CheckedAccess>>,
    execution: Arc<Mutex<ExecutionSlot>>,
    generic_cost: GenericPlanCost,
    sizes: SizeLimits,
    /// If set, the plan is valid only in the transaction with this start time.
    only_for_transaction_us: Option<i64>,
    custom: Mutex<CustomPlanStats>,
}

/// The cached result of a successful privilege check, with the locks that the plan needs. It is valid for the same role
/// and catalog state.
struct CheckedAccess {
    role_and_state: (Oid, CatalogState),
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
            only_for_transaction_us: planned.evaluated_at_us,
            generic_cost: GenericPlanCost::from_plan(&planned),
            sizes: SizeLimits::for_plan(scope, &planned),
            planned,
            checked: Mutex::default(),
            execution: Arc::default(),
            custom: Mutex::default(),
        }
    }

    /// Marks the plan as a prepared statement's, so that constants such as `date 'today'` keep their values in later
    /// transactions.
    pub fn prepared(self) -> CachedPlan {
        CachedPlan { only_for_transaction_us: None, ..self }
    }

    /// Whether the plan is still valid, because none of its conditions has changed.
    pub fn is_valid(&self, scope: &StatementScope<'_>) -> bool {
        self.conditions.are_unchanged(scope)
            && self.sizes.are_respected()
            && self.planned.only_for_user.is_none_or(|user| user == scope.session_info().user_oid())
            && self
                .only_for_transaction_us
                .is_none_or(|at_us| at_us == scope.session_info().transaction_timestamp_us.get())
    }
}

/// Returns `None` if building a custom plan failed because of the parameter values. A custom plan evaluates them even
/// in branches that no row takes, so the generic plan may still succeed.
pub fn unless_data_exception<T>(custom: PgResult<T>) -> PgResult<Option<T>> {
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
pub(crate) struct StatementCache {
    /// The plans of statements sent as text, keyed by their normalized form.
    pub(crate) texts: RefCell<TextCache>,
    pub(crate) planner_cache: PlannerCache,
}

impl StatementScope<'_> {
    /// Checks a plan's privileges and takes its locks. Returns whether any lock is new, like
    /// [`Transaction::lock_tables`].
    fn check_and_lock(&self, cached: &CachedPlan) -> PgResult<bool> {
        let (tx, plan) = (&self.tx, &cached.planned.plan);
        let under = self.catalog().state().map(|state| (tx.session_info.user_oid(), state));
        if let Some(checked) =
            cached.checked.lock().as_ref().filter(|checked| Some(checked.role_and_state) == under)
        {
            tx.check_read_only(plan)?;
            tx.state.executions.borrow_mut().admit(plan, &cached.execution);
            let mut any_new = false;
            for lock in &checked.locks {
                any_new |= lock.acquire(tx.txn())?;
            }
            for plan in plan.rule_plans().iter().chain([plan]).filter(|plan| !plan.row_types.is_empty()) {
                any_new |= self.await_row_types(&plan.row_types)?;
            }
            return Ok(any_new);
        }
        tx.check_privileges(self, &cached.planned)?;
        tx.check_read_only(plan)?;
        let mut locks = Vec::new();
        let any_new = tx.lock_and_list_tables(self, plan, &mut locks)?;
        *cached.checked.lock() = under.map(|role_and_state| CheckedAccess { role_and_state, locks });
        Ok(any_new)
    }
}

impl<'s> Transaction<'s> {
    /// Returns the cached plan, with its tables locked, if it is still valid.
    pub fn reuse(self, cached: &CachedPlan) -> PgResult<Option<PlannedStatement>> {
        let look = || StatementScope::current(self);
        Ok(self.revalidate_in(cached, &mut look()?, look)?.then(|| cached.planned.clone()))
    }

    /// Validates a cached plan in `scope` and locks its tables. Returns whether it is still valid. If a lock is newly
    /// acquired and the log has advanced, the scope is replaced with a fresh one, since the previous lock holder may
    /// have changed the table.
    pub fn revalidate_in(
        self,
        cached: &CachedPlan,
        scope: &mut StatementScope<'s>,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
    ) -> PgResult<bool> {
        if !cached.is_valid(scope) {
            return Ok(false);
        }
        if !scope.check_and_lock(cached)? {
            return Ok(true);
        }
        if !self.txn().is_latest(&scope.snapshot) {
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

    /// Plans a statement and builds a cache entry for it. The entry is `None` if the catalogs are being changed, so
    /// that nothing can be cached.
    pub fn plan_for_cache(
        self,
        plan: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<(PlannedStatement, Option<CachedPlan>)> {
        let (planned, cached) = self.plan_for_cache_in(|| StatementScope::current(self), plan)?;
        Ok((planned, cached.map(CachedPlan::prepared)))
    }

    /// Like [`Transaction::plan_for_cache`], in a scope with a different search path or snapshot from the session's.
    /// The entry is not marked as a prepared statement's (see [`CachedPlan::for_prepared_statement`]).
    pub fn plan_for_cache_in(
        self,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
        plan: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<(PlannedStatement, Option<CachedPlan>)> {
        // Use the catalog state from before planning, because the plan's locks do not block CONCURRENTLY commands.
        let recording = self.catalog.record(look()?.catalog().state());
        let planned = plan()?;
        let scope = look()?;
        let made_under = PlanConditions::recorded(&scope, recording);
        let cached = made_under.map(|made_under| CachedPlan::new(&scope, made_under, planned.clone()));
        Ok((planned, cached))
    }
}
