//! Modes that a call enters for everything that it calls. Each must reach through the executor and users' functions, so
//! it cannot be an argument.

use redoubt_analyze::query::Expr;
use redoubt_functions::{Oid, TupleDesc};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The modes of a session. None outlives the call that entered it.
#[derive(Default)]
pub struct Modes {
    /// The nesting depth of running function calls.
    pub call_depth: Scoped<u32>,
    /// The number of running functions that execute with their owner's privileges.
    pub(crate) security_definer_depth: Scoped<u32>,
    /// Whether an object's stored definition is being recreated from its SQL, in which case some privilege checks are
    /// skipped, and it may contain what only an earlier release accepted.
    pub is_recreating_definition: Scoped<bool>,
    /// The schema that a CREATE SCHEMA with subcommands is creating. It comes first in the search path and receives new
    /// objects.
    pub schema_being_created: Scoped<Option<Oid>>,
    /// The call depth at which plans are being built that will not be run. Such plans may contain writes even in a READ
    /// ONLY transaction.
    pub(crate) plan_only_call_depth: Scoped<Option<u32>>,
    /// Whether notices are suppressed, as they are while a plan is built as a trial or rebuilt after eviction.
    pub(crate) suppresses_notices: Scoped<bool>,
    /// The tables that commands are indexing, rewriting or populating, each with the command's call depth.
    pub(crate) tables_in_maintenance: RefCell<Vec<(Oid, u32)>>,
    /// The checks of existing rows that a running ALTER TABLE has put off until its end.
    pub deferred_row_checks: RefCell<Option<DeferredRowChecks>>,
    /// The work on rows that a running online rewrite has put off until it has changed the catalogs.
    pub online_work: RefCell<Option<OnlineWork>>,
    /// Counts the suppressed notices.
    pub(crate) suppressed_notices: EventCounter,
    /// Counts the times that a function has read more of the session than its format settings. A query tree whose
    /// analysis did so cannot be rebuilt identically ([`crate::cached_analysis`]).
    pub(crate) session_reads: EventCounter,
    /// Counts the tables of the past that analysis has opened. Their query trees and plans must not be cached.
    pub(crate) past_reads: EventCounter,
    /// Counts the calls of users' functions. One that is called during planning may be less immutable than it claims.
    pub routine_calls: EventCounter,
}

/// The constraints that one ALTER TABLE will verify, with one scan of each table.
pub struct DeferredRowChecks {
    /// The command's call depth. Commands in the functions that it calls do their own checks.
    pub call_depth: u32,
    /// Each check with its table.
    pub checks: Vec<(Oid, RowCheck)>,
}

/// What an online rewrite has to do after it has changed the catalogs.
#[derive(Default)]
pub struct OnlineWork {
    /// The work on each table's rows.
    pub tables: BTreeMap<Oid, OnlineTableWork>,
    /// The columns whose type changes, each as its table and attribute number.
    pub retyped_columns: Vec<(Oid, i16)>,
    /// The identity sequences whose type changes, each with its new type.
    pub sequences: Vec<(Oid, Oid)>,
}

/// What an online rewrite has to do with one table's rows.
#[derive(Default)]
pub struct OnlineTableWork {
    /// Whether the rows go to new storage. Otherwise they are only checked.
    pub needs_copy: bool,
    /// The index in whose order they are copied.
    pub order: Option<Oid>,
    /// The conversions of each row, in order.
    pub conversions: Vec<RowConversion>,
    /// The new constraints.
    pub checks: Vec<RowCheck>,
}

/// What one rewrite of ALTER TABLE does to each row.
pub struct RowConversion {
    /// The columns before the conversion.
    pub desc: TupleDesc,
    /// Each stage has expressions for columns, by attribute number. They read the row as the earlier stages left it.
    pub stages: Vec<Vec<(i16, Expr)>>,
}

/// A constraint that a table's existing rows must satisfy.
#[derive(Clone, PartialEq, Eq)]
pub enum RowCheck {
    /// The column of this name has no NULL.
    NotNull(String),
    /// The CHECK constraint of this name holds.
    Constraint(String),
}

/// A value that changes only for the lifetime of a guard.
#[derive(Default)]
pub struct Scoped<T>(Cell<T>);

/// Restores the outer value of a [`Scoped`] when it is dropped.
#[must_use]
pub struct ModeGuard<'a, T: Copy> {
    mode: &'a Cell<T>,
    outer: T,
}

impl<T: Copy> Scoped<T> {
    /// Returns the current value.
    #[inline]
    pub fn get(&self) -> T {
        self.0.get()
    }

    /// Sets the value until the guard is dropped.
    #[inline]
    pub fn enter(&self, value: T) -> ModeGuard<'_, T> {
        ModeGuard { mode: &self.0, outer: self.0.replace(value) }
    }

    /// Sets the value that holds outside all guards.
    pub fn set_outermost(&mut self, value: T) {
        self.0.set(value);
    }
}

impl Scoped<u32> {
    /// Adds one to the depth until the guard is dropped.
    #[inline]
    pub fn descend(&self) -> ModeGuard<'_, u32> {
        self.enter(self.get() + 1)
    }
}

impl<T: Copy> Drop for ModeGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        self.mode.set(self.outer);
    }
}

/// Lets a caller find out whether something happened during a call.
#[derive(Default)]
pub struct EventCounter(Cell<u64>);

impl EventCounter {
    /// Counts an event.
    #[inline]
    pub fn record(&self) {
        self.0.update(|count| count + 1);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.get()
    }

    /// Calls `run`, and also returns whether an event was recorded meanwhile.
    pub fn watch<T>(&self, run: impl FnOnce() -> T) -> (T, bool) {
        let before = self.0.get();
        let result = run();
        (result, self.0.get() != before)
    }
}
