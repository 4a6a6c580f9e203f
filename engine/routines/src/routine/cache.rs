//! A session's cache of compiled function bodies, and its other state for running routines.

use super::sql::SqlFunction;
use crate::plpgsql::{CastCache, CompiledFunction, ForLoopQueryStack, PlanRegistry};
use redoubt_catalog::rows::PgProc;
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// The maximum number of compiled functions that a session caches.
const MAX_CACHED_FUNCTIONS: usize = 256;

/// The maximum number of (trigger function, table) pairs for which a separately compiled body is cached.
const MAX_TRIGGER_TABLES: usize = 512;

/// The cache key of a compiled body: a function, and the actual types of its polymorphic parameters and its result in
/// one call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CallSignature {
    pub function: Oid,
    pub argument_types: Vec<Oid>,
    pub result_type: Oid,
    /// The collation that parameters and variables use instead of the default one, or 0 for none.
    pub collation: Oid,
    /// For a trigger, the table whose columns the function's expressions are compiled for. Otherwise 0.
    pub trigger_table: Oid,
}

/// The `pg_proc` row that an SQL-language function was compiled from, and the compiled function.
type CachedSqlFunction = (Arc<PgProc>, Arc<SqlFunction>);

/// A compiled trigger function, and the catalog version under which it was last found valid.
type ValidatedTrigger = (Lsn, Arc<CompiledFunction>);

/// A session's caches and run-time state for user-defined routines.
#[derive(Default)]
pub struct RoutineState {
    sql_functions: RefCell<FxHashMap<CallSignature, CachedSqlFunction>>,
    plpgsql_functions: RefCell<FxHashMap<CallSignature, Arc<CompiledFunction>>>,
    /// The (trigger function, table) pairs that have their own compiled body. These do not count towards
    /// `MAX_CACHED_FUNCTIONS`.
    compiled_trigger_table_pairs: RefCell<FxHashMap<(Oid, Oid), Option<ValidatedTrigger>>>,
    pub(crate) plan_registry: PlanRegistry,
    /// The casts that have been compiled for PL/pgSQL functions.
    pub(crate) casts: CastCache,
    /// The number of unnamed cursors that functions have opened.
    pub(crate) unnamed_portal_count: Cell<u32>,
    /// The number of utility statements that PL/pgSQL has run. Any of them may have altered a type.
    pub(crate) utility_statement_count: Cell<u64>,
    /// The cursors that FOR loops are reading.
    pub(crate) loop_cursor_names: RefCell<Vec<String>>,
    /// The queries of FOR loops whose bodies may end the transaction.
    pub(crate) loop_queries: ForLoopQueryStack,
    /// Whether `set_ttdummy` has disabled the `ttdummy` trigger's history recording.
    pub is_ttdummy_disabled: Cell<bool>,
    /// For each of the `refint` library's `check_foreign_key` triggers, keyed by table and trigger name, whether it
    /// first fired for a DELETE.
    pub(crate) refint_first_fired_for_delete: RefCell<FxHashMap<(Oid, String), bool>>,
    /// The current positions of the running PL/pgSQL functions, with the outermost first.
    pub(crate) plpgsql_stack: RefCell<Vec<crate::plpgsql::CallFrame>>,
    /// The running SQL-language functions. Their calls may be interleaved with the PL/pgSQL calls in `plpgsql_stack`.
    pub(crate) sql_stack: RefCell<Vec<super::sql::SqlFrame>>,
}

/// The part of [`RoutineState`] that is transferred when a session moves to another instance.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct MovedRoutineState {
    unnamed_portals: u32,
    history_off: bool,
    refint_began_with_delete: Vec<((Oid, String), bool)>,
}

impl RoutineState {
    /// Exports the state that is transferred when the session moves to another instance. It must be called between
    /// transactions. The rules for moving are in `engine/session/src/session_move.rs`.
    pub fn export_for_move(&self) -> MovedRoutineState {
        let RoutineState {
            unnamed_portal_count,
            is_ttdummy_disabled,
            refint_first_fired_for_delete: refint_began_with_delete,
            // These are caches, and are not transferred.
            sql_functions: _,
            plpgsql_functions: _,
            compiled_trigger_table_pairs: _,
            plan_registry: _,
            casts: _,
            utility_statement_count: _,
            // These are only used during a call.
            loop_cursor_names: _,
            loop_queries: _,
            plpgsql_stack: _,
            sql_stack: _,
        } = self;
        MovedRoutineState {
            unnamed_portals: unnamed_portal_count.get(),
            history_off: is_ttdummy_disabled.get(),
            refint_began_with_delete: refint_began_with_delete.borrow().clone().into_iter().collect(),
        }
    }

    /// Restores the state of a session that has moved.
    pub fn restore_after_session_move(&mut self, moved: MovedRoutineState) {
        let MovedRoutineState { unnamed_portals, history_off, refint_began_with_delete } = moved;
        self.unnamed_portal_count.set(unnamed_portals);
        self.is_ttdummy_disabled.set(history_off);
        self.refint_first_fired_for_delete.get_mut().extend(refint_began_with_delete);
    }

    /// Evicts the cached plans of all functions. No function may be running.
    pub fn evict_plans(&self) {
        self.sql_functions.take();
        self.plan_registry.evict_plans();
    }

    /// Returns a cached SQL-language function, if its `pg_proc` row has not changed.
    pub(crate) fn find_sql_function(
        &self,
        shape: &CallSignature,
        row: &Arc<PgProc>,
    ) -> Option<Arc<SqlFunction>> {
        let known = self.sql_functions.borrow();
        let (made_of, function) = known.get(shape)?;
        // The catalog cache returns the same `Arc` for as long as the row is unchanged.
        Arc::ptr_eq(made_of, row).then(|| function.clone())
    }

    /// Returns a cached PL/pgSQL function, if its `pg_proc` row has not changed.
    pub(crate) fn find_plpgsql_function(
        &self,
        shape: &CallSignature,
        row: &Arc<PgProc>,
    ) -> Option<Arc<CompiledFunction>> {
        let known = self.plpgsql_functions.borrow();
        let function = known.get(shape)?;
        function.proc_row.as_ref().is_some_and(|made_of| Arc::ptr_eq(made_of, row)).then(|| function.clone())
    }

    /// Returns the table OID to use in the cache key of a trigger function's compiled body. Once `MAX_TRIGGER_TABLES`
    /// tables have a compiled body of their own, returns 0 for any further table. Those tables then share one compiled
    /// body.
    pub(crate) fn table_oid_for_cache_key(&self, key @ (_, table): (Oid, Oid)) -> Oid {
        let mut pairs = self.compiled_trigger_table_pairs.borrow_mut();
        if pairs.len() < MAX_TRIGGER_TABLES {
            pairs.entry(key).or_default();
        }
        if pairs.contains_key(&key) { table } else { 0 }
    }

    /// Returns the compiled body for a (trigger function, table) pair, if it was found valid under this catalog
    /// version.
    pub(crate) fn find_trigger_function(
        &self,
        key: (Oid, Oid),
        version: Lsn,
    ) -> Option<Arc<CompiledFunction>> {
        let pairs = self.compiled_trigger_table_pairs.borrow();
        let (validated_version, function) = pairs.get(&key)?.as_ref()?;
        (*validated_version == version).then(|| function.clone())
    }

    /// Records that a trigger function's compiled body is valid under this catalog version. Does nothing if the
    /// trigger's table shares a compiled body with other tables, instead of having its own.
    pub(crate) fn record_trigger_function(
        &self,
        key: (Oid, Oid),
        version: Lsn,
        function: &Arc<CompiledFunction>,
    ) {
        if let Some(entry) = self.compiled_trigger_table_pairs.borrow_mut().get_mut(&key) {
            *entry = Some((version, function.clone()));
        }
    }

    pub(crate) fn insert_plpgsql_function(&self, shape: CallSignature, function: Arc<CompiledFunction>) {
        let mut known = self.plpgsql_functions.borrow_mut();
        if known.len() >= MAX_CACHED_FUNCTIONS + self.compiled_trigger_table_pairs.borrow().len() {
            known.clear();
            self.compiled_trigger_table_pairs.borrow_mut().clear();
        }
        known.insert(shape, function);
    }

    pub(crate) fn insert_sql_function(
        &self,
        shape: CallSignature,
        row: Arc<PgProc>,
        function: Arc<SqlFunction>,
    ) {
        let mut known = self.sql_functions.borrow_mut();
        if known.len() >= MAX_CACHED_FUNCTIONS {
            known.clear();
        }
        known.insert(shape, (row, function));
    }
}
