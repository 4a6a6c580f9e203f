//! Plans that are used again. One is good while what it uses of the catalogs, the search path and the settings are as they
//! were when it was made, and its tables have not grown much.

mod eviction;
mod executions;
mod growth;
mod weighing;

pub use eviction::{EvictedPlan, ResolvedNames};
pub(crate) use executions::KeptExecutions;
pub use weighing::FIRST_CUSTOM_PLANS;
pub(crate) use weighing::MAX_PARTITIONS;

use crate::run::{Planned, RelationLock};
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::text_cache::TextCache;
use crate::transaction::Transaction;
use executions::ExecutionSlot;
use growth::SizeLimits;
use parking_lot::Mutex;
use redoubt_catalog::{CatalogState, Dependencies, Recording};
use redoubt_error::{ErrorClass, PgResult, code};
use redoubt_functions::{Oid, Settings as FormatSettings};
use redoubt_page::Lsn;
use redoubt_plan::FactsCache;
use redoubt_txn::CommandId;
use std::cell::RefCell;
use std::sync::Arc;
use weighing::{CustomPlans, Weight};

/// What a plan was made under. Equal circumstances make equal plans.
#[derive(Clone)]
pub struct Circumstances {
    catalogs: Dependencies,
    path: Vec<Oid>,
    /// They stand for all settings (`settings/derived.rs`).
    formats: Arc<FormatSettings>,
    /// A snapshot that is older than the catalogs may lack indexes, and have partitions that later ones lack. What is made
    /// for it is good for no other.
    old_snapshot: Option<Lsn>,
    /// The same goes for snapshots from before the transaction's own changes of the catalogs, such as a cursor's.
    first_command: CommandId,
}

impl Circumstances {
    /// Those of now, with all of the catalogs; `None` while others are changing them.
    pub fn now(scope: &StatementScope<'_>) -> Option<Circumstances> {
        Some(Circumstances::with(scope, Dependencies::on_all(scope.first_catalog().state()?)))
    }

    /// The same with only those lookups that were recorded.
    pub fn recorded(scope: &StatementScope<'_>, recording: Recording<'_>) -> Option<Circumstances> {
        Some(Circumstances::with(scope, recording.finish()?))
    }

    fn with(scope: &StatementScope<'_>, catalogs: Dependencies) -> Circumstances {
        Circumstances {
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

    /// Whether they are still what they were.
    pub fn hold(&self, scope: &StatementScope<'_>) -> bool {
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

/// A plan and when it is good.
pub struct CachedPlan {
    made_under: Circumstances,
    /// The plan.
    pub planned: Planned,
    checked: Mutex<Option<Checked>>,
    execution: Arc<Mutex<ExecutionSlot>>,
    weight: Weight,
    sizes: SizeLimits,
    /// The start of the one transaction that it is good in.
    only_at_us: Option<i64>,
    custom: Mutex<CustomPlans>,
}

/// A plan was found fit to run, with these locks. That holds for the same role under the same state of the catalogs.
struct Checked {
    under: (Oid, CatalogState),
    locks: Vec<RelationLock>,
}

impl CachedPlan {
    pub(crate) fn new(scope: &StatementScope<'_>, made_under: Circumstances, planned: Planned) -> CachedPlan {
        CachedPlan {
            made_under,
            only_at_us: planned.dated_us,
            weight: Weight::of(&planned),
            sizes: SizeLimits::of(scope, &planned),
            planned,
            checked: Mutex::default(),
            execution: Arc::default(),
            custom: Mutex::default(),
        }
    }

    /// For a statement that is prepared once: constants such as `date 'today'` keep their values in later transactions.
    pub fn prepared(self) -> CachedPlan {
        CachedPlan { only_at_us: None, ..self }
    }

    /// Whether nothing that it was made under has changed.
    pub fn is_good(&self, scope: &StatementScope<'_>) -> bool {
        self.made_under.hold(scope)
            && self.sizes.hold()
            && self.planned.only_for.is_none_or(|user| user == scope.facts().user_oid())
            && self.only_at_us.is_none_or(|at_us| at_us == scope.facts().transaction_timestamp_us.get())
    }
}

/// A custom plan computes with its values even in branches that no row takes. If that fails, the generic plan may not.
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

/// What a session caches for planning.
#[derive(Default)]
pub(crate) struct StatementCache {
    /// Statements that came as text, by their normalised form.
    pub(crate) texts: RefCell<TextCache>,
    pub(crate) facts: FactsCache,
}

impl StatementScope<'_> {
    /// Asks for a plan's privileges and takes its locks. The answer is that of [`Transaction::lock_tables`].
    fn check_and_lock(&self, cached: &CachedPlan) -> PgResult<bool> {
        let (tx, plan) = (&self.tx, &cached.planned.plan);
        let under = self.catalog().state().map(|state| (tx.facts.user_oid(), state));
        if let Some(checked) = cached.checked.lock().as_ref().filter(|checked| Some(checked.under) == under) {
            tx.check_read_only(plan)?;
            tx.state.executions.borrow_mut().admit(plan, &cached.execution);
            let mut any_new = false;
            for lock in &checked.locks {
                any_new |= lock.acquire(tx.txn())?;
            }
            for plan in plan.others().iter().chain([plan]).filter(|plan| !plan.row_types.is_empty()) {
                any_new |= self.await_row_types(&plan.row_types)?;
            }
            return Ok(any_new);
        }
        tx.check_privileges(self, &cached.planned)?;
        tx.check_read_only(plan)?;
        let mut locks = Vec::new();
        let any_new = tx.lock_and_list_tables(self, plan, &mut locks)?;
        *cached.checked.lock() = under.map(|under| Checked { under, locks });
        Ok(any_new)
    }
}

impl<'s> Transaction<'s> {
    /// The plan if it is still good, its tables locked.
    pub fn reuse(self, cached: &CachedPlan) -> PgResult<Option<Planned>> {
        let look = || StatementScope::current(self);
        Ok(self.revalidate_in(cached, &mut look()?, look)?.then(|| cached.planned.clone()))
    }

    /// Checks a plan under `scope` and locks its tables; says whether it is still good. The scope is replaced if a lock is
    /// new and the log has gone on: whoever held the lock may have changed the table.
    pub fn revalidate_in(
        self,
        cached: &CachedPlan,
        scope: &mut StatementScope<'s>,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
    ) -> PgResult<bool> {
        if !cached.is_good(scope) {
            return Ok(false);
        }
        if !scope.check_and_lock(cached)? {
            return Ok(true);
        }
        if !self.txn().is_latest(&scope.snapshot) {
            *scope = look()?;
        } else if scope.first_catalog().state().is_some() {
            // Nobody has changed the catalogs since the check above, or is about to.
            return Ok(true);
        }
        Ok(cached.is_good(scope))
    }

    /// Whether to make a custom plan: `plan_cache_mode` may overrule what seems to pay.
    #[inline]
    pub fn plans_for_values(self, pays: bool) -> bool {
        match self.settings.borrow().text(Parameter::PlanCacheMode) {
            "auto" => pays,
            mode => mode == "force_custom_plan",
        }
    }

    /// Plans a statement to be kept; `None` when the catalogs are being changed, and nothing can be kept.
    pub fn plan_to_keep(
        self,
        plan: impl FnOnce() -> PgResult<Planned>,
    ) -> PgResult<(Planned, Option<CachedPlan>)> {
        let (planned, cached) = self.plan_to_keep_under(|| StatementScope::current(self), plan)?;
        Ok((planned, cached.map(CachedPlan::prepared)))
    }

    /// The same under another search path or snapshot than the session's own, and not yet [`CachedPlan::prepared`].
    pub fn plan_to_keep_under(
        self,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
        plan: impl FnOnce() -> PgResult<Planned>,
    ) -> PgResult<(Planned, Option<CachedPlan>)> {
        // The state from before: what is changed CONCURRENTLY meanwhile is not kept out by the plan's locks.
        let recording = self.catalog.record(look()?.catalog().state());
        let planned = plan()?;
        let scope = look()?;
        let made_under = Circumstances::recorded(&scope, recording);
        let cached = made_under.map(|made_under| CachedPlan::new(&scope, made_under, planned.clone()));
        Ok((planned, cached))
    }
}
