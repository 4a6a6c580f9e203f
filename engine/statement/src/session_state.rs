//! What a session keeps between its statements.

use crate::audit::AuditState;
use crate::change_log::TableDescriptionCache;
use crate::current_role::ResolvedRoles;
use crate::domain_check::DomainConstraintCache;
use crate::hints::ClientQueryText;
use crate::in_use::StatementRegistry;
use crate::internal_plan::InternalPlanCache;
use crate::modes::Modes;
use crate::open::OpenTables;
use crate::plan_cache::{ExecutionCache, PlanningCaches};
use crate::scope::CachedSearchPath;
use crate::settings::Settings;
use crate::statistics::transaction_stats::TransactionStats;
use crate::temporary::TemporaryState;
use crate::triggers::TriggerState;
use redoubt_exec::WorkSpace;
use redoubt_functions::Oid;
use redoubt_functions::random::Prng;
use redoubt_plan::hypothetical::HypotheticalIndexes;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// The part of a session's state that its statements use.
pub struct SessionState {
    pub(crate) caches: SessionCaches,
    /// The modes that enclosing calls have entered.
    pub modes: Modes,
    /// The state of the built-in libraries.
    pub libraries: LibraryState,
    pub(crate) resolved_roles: RefCell<ResolvedRoles>,
    /// The statements that have been started and have not ended.
    pub(crate) running_statements: StatementRegistry,
    /// The temporary file space to which statements spill data.
    pub work_space: WorkSpace,
    /// The generator behind `random()`.
    pub random: RefCell<Prng>,
    /// The session's temporary schema and ON COMMIT actions.
    pub temporary_objects: TemporaryState,
    /// Compiled trigger conditions and deferred trigger events.
    pub triggers: TriggerState,
    /// The transaction's row change counts and other statistics.
    pub transaction_stats: RefCell<TransactionStats>,
}

/// What a session has derived from the catalogs. A session that moves leaves it behind.
#[derive(Default)]
pub(crate) struct SessionCaches {
    pub planning: RefCell<PlanningCaches>,
    pub executions: RefCell<ExecutionCache>,
    pub open_tables: RefCell<OpenTables>,
    /// The plans of foreign key actions.
    pub internal_plans: RefCell<InternalPlanCache>,
    pub domain_constraints: RefCell<DomainConstraintCache>,
    pub table_descriptions: RefCell<TableDescriptionCache>,
    pub search_path: RefCell<Option<CachedSearchPath>>,
    /// The relations whose row types the session has used.
    pub used_row_types: RefCell<rustc_hash::FxHashSet<Oid>>,
}

/// The state that PostgreSQL's loadable libraries keep in a backend.
#[derive(Default)]
pub struct LibraryState {
    /// `None` unless `pgaudit` is preloaded.
    pub(crate) audit: Option<RefCell<AuditState>>,
    /// Whether `LOAD 'auto_explain'` has run.
    pub has_loaded_auto_explain: Cell<bool>,
    /// Whether `LOAD 'pg_hint_plan'` has run.
    pub(crate) has_loaded_hint_plan: Cell<bool>,
    /// The text of the client's statement. Recorded only while the hint table is in use.
    pub(crate) hinted_text: RefCell<Option<ClientQueryText>>,
    /// Whether the session has loaded or compiled PL/pgSQL.
    pub(crate) has_loaded_plpgsql: Cell<bool>,
    /// The pages that `pg_buffercache` last listed, in `bufferid` order.
    pub buffercache_pages: RefCell<Vec<redoubt_page::PageId>>,
    /// The indexes that `hypopg` has added and hidden.
    pub hypothetical_indexes: RefCell<Arc<HypotheticalIndexes>>,
}

impl SessionState {
    /// Creates the state of a new session.
    pub fn new(settings: &Settings, process_id: i32) -> SessionState {
        let audit = settings.preloads_library("pgaudit").then(RefCell::default);
        SessionState {
            caches: SessionCaches::default(),
            modes: Modes::default(),
            libraries: LibraryState { audit, ..LibraryState::default() },
            resolved_roles: RefCell::default(),
            running_statements: StatementRegistry::default(),
            work_space: crate::work_limits::new_work_space(settings, process_id),
            random: RefCell::new(Prng::from_entropy()),
            temporary_objects: TemporaryState::default(),
            triggers: TriggerState::default(),
            transaction_stats: RefCell::default(),
        }
    }

    /// Discards the cached plans of statements sent as text.
    pub fn discard_plans(&self) {
        self.caches.planning.take();
    }

    /// Drops the session's cached plans for statement texts and for foreign key actions, and its cache of open tables.
    /// No statement may be running.
    pub fn evict_caches(&self) {
        self.discard_plans();
        self.caches.internal_plans.take();
        self.caches.open_tables.take();
        self.triggers.last_table.take();
    }
}
