//! The bodies of functions that a session has called, ready to run.

use super::sql::SqlFunction;
use crate::plpgsql::{Casts, Function, KeptPlans, LoopQueries};
use redoubt_catalog::rows::PgProc;
use redoubt_functions::Oid;
use rustc_hash::{FxHashMap, FxHashSet};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// Functions that are remembered per session.
const MAX_FUNCTIONS: usize = 256;

/// So many pairs of a trigger function and a table have a compiled body of their own.
const MAX_TRIGGER_TABLES: usize = 512;

/// A function and the types that one call has for its polymorphic parameters and its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CallShape {
    pub function: Oid,
    pub arguments: Vec<Oid>,
    pub result: Oid,
    /// What parameters and variables take in the place of the default collation; 0 for none.
    pub collation: Oid,
    /// The table of a trigger, whose columns its expressions are compiled for; else 0.
    pub table: Oid,
}

/// A function in language SQL, and the row that it was made of.
type Compiled = (Arc<PgProc>, Arc<SqlFunction>);

/// What a session knows of functions.
#[derive(Default)]
pub struct Routines {
    sql: RefCell<FxHashMap<CallShape, Compiled>>,
    plpgsql: RefCell<FxHashMap<CallShape, Arc<Function>>>,
    /// Those pairs. Their bodies do not count as functions.
    trigger_tables: RefCell<FxHashSet<(Oid, Oid)>>,
    pub(crate) kept_plans: KeptPlans,
    /// Casts that functions in PL/pgSQL have needed.
    pub(crate) casts: Casts,
    /// How many cursors without a name functions have opened.
    pub(crate) unnamed_portals: Cell<u32>,
    /// How many utility statements PL/pgSQL has run. Each may have altered a type.
    pub(crate) utilities_run: Cell<u64>,
    /// The cursors that FOR loops are reading.
    pub(crate) loop_cursors: RefCell<Vec<String>>,
    /// The queries of FOR loops whose bodies may end the transaction.
    pub(crate) loop_queries: LoopQueries,
    /// Whether `set_ttdummy` has turned the keeping of history off.
    pub history_off: Cell<bool>,
    /// For `check_foreign_key`'s triggers, by table and name: whether the first event was a DELETE.
    pub(crate) refint_began_with_delete: RefCell<FxHashMap<(Oid, String), bool>>,
    /// Where each PL/pgSQL function that is running has got to, the outermost first.
    pub(crate) stack: RefCell<Vec<crate::plpgsql::Frame>>,
    /// The calls in language SQL between those.
    pub(crate) sql_stack: RefCell<Vec<super::sql::SqlFrame>>,
}

/// What moves of [`Routines`] with a session.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct MovedRoutines {
    unnamed_portals: u32,
    history_off: bool,
    refint_began_with_delete: Vec<((Oid, String), bool)>,
}

impl Routines {
    /// Describes them between two transactions. The rules are in `engine/session/src/moving.rs`.
    pub fn describe_for_move(&self) -> MovedRoutines {
        let Routines {
            unnamed_portals,
            history_off,
            refint_began_with_delete,
            // Caches.
            sql: _,
            plpgsql: _,
            trigger_tables: _,
            kept_plans: _,
            casts: _,
            utilities_run: _,
            // These end with a call.
            loop_cursors: _,
            loop_queries: _,
            stack: _,
            sql_stack: _,
        } = self;
        MovedRoutines {
            unnamed_portals: unnamed_portals.get(),
            history_off: history_off.get(),
            refint_began_with_delete: refint_began_with_delete.borrow().clone().into_iter().collect(),
        }
    }

    /// Continues from a description.
    pub fn restore_moved(&mut self, moved: MovedRoutines) {
        let MovedRoutines { unnamed_portals, history_off, refint_began_with_delete } = moved;
        self.unnamed_portals.set(unnamed_portals);
        self.history_off.set(history_off);
        self.refint_began_with_delete.get_mut().extend(refint_began_with_delete);
    }

    /// Drops the plans of functions. No function may be running.
    pub fn evict_plans(&self) {
        self.sql.take();
        self.kept_plans.evict();
    }

    /// A function in language SQL, if it is still what its row says.
    pub(crate) fn find(&self, shape: &CallShape, row: &Arc<PgProc>) -> Option<Arc<SqlFunction>> {
        let known = self.sql.borrow();
        let (made_of, function) = known.get(shape)?;
        // The catalogs' caches give out one row as long as nothing has changed it.
        Arc::ptr_eq(made_of, row).then(|| function.clone())
    }

    /// A function in PL/pgSQL, if it is still what its row says.
    pub(crate) fn find_plpgsql(&self, shape: &CallShape, row: &Arc<PgProc>) -> Option<Arc<Function>> {
        let known = self.plpgsql.borrow();
        let function = known.get(shape)?;
        function.row.as_ref().is_some_and(|made_of| Arc::ptr_eq(made_of, row)).then(|| function.clone())
    }

    /// [`CallShape::table`] for a trigger. The tables beyond the limit share one body.
    pub(crate) fn table_of_shape(&self, function: Oid, table: Oid) -> Oid {
        let mut pairs = self.trigger_tables.borrow_mut();
        let has_own = pairs.contains(&(function, table))
            || pairs.len() < MAX_TRIGGER_TABLES && pairs.insert((function, table));
        if has_own { table } else { 0 }
    }

    pub(crate) fn keep_plpgsql(&self, shape: CallShape, function: Arc<Function>) {
        let mut known = self.plpgsql.borrow_mut();
        if known.len() >= MAX_FUNCTIONS + self.trigger_tables.borrow().len() {
            known.clear();
            self.trigger_tables.borrow_mut().clear();
        }
        known.insert(shape, function);
    }

    pub(crate) fn keep(&self, shape: CallShape, row: Arc<PgProc>, function: Arc<SqlFunction>) {
        let mut known = self.sql.borrow_mut();
        if known.len() >= MAX_FUNCTIONS {
            known.clear();
        }
        known.insert(shape, (row, function));
    }
}
