//! A session's portals.

use crate::extended::Prepared;
use crate::held_rows::HeldRows;
use crate::portal::changes_nothing;
use redoubt_exec::Execution;
use redoubt_functions::Datum;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::run::{Bound, Planned};
use redoubt_txn::Snapshot;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// A bound statement, running or about to. A query that is bound to a name becomes a cursor instead.
pub(crate) struct Portal {
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) planned: Option<Planned>,
    pub(crate) params: Vec<Datum>,
    pub(crate) columns: Arc<[OutputColumn]>,
    /// Formats that Bind asked for, if it is a utility statement.
    pub(crate) formats: Box<[i16]>,
    /// The snapshot of Bind, until the first Execute, and only while the locks of Bind are sure to be held.
    pub(crate) bound_under: Option<Snapshot>,
    /// Made by the first Execute, kept while rows are left.
    pub(crate) running: Option<(Box<Execution>, Snapshot)>,
    pub(crate) finished: bool,
    pub(crate) held: Option<Box<HeldRows>>,
    /// Its statement's name and its parameters, if they may be logged.
    pub(crate) for_log: Option<(String, Option<String>)>,
}

impl Portal {
    pub(crate) fn bound(&self) -> Bound<'_> {
        Bound::numbered(&self.prepared.param_types, &self.params)
    }

    /// Its plan, if that has rows still to read.
    pub(crate) fn suspended_plan(&self) -> Option<&Arc<redoubt_plan::Plan>> {
        self.running.as_ref().map(|(execution, _)| execution.plan()).filter(|plan| changes_nothing(plan))
    }
}

/// Portals by name. Nearly all have none.
#[derive(Default)]
pub(crate) struct Portals {
    unnamed: Option<Box<Portal>>,
    named: FxHashMap<String, Box<Portal>>,
    /// An empty list that the last unnamed portal has left.
    spare_params: Vec<Datum>,
}

impl Portals {
    pub(crate) fn get(&self, name: &str) -> Option<&Portal> {
        if name.is_empty() { self.unnamed.as_deref() } else { self.named.get(name).map(Box::as_ref) }
    }

    #[inline]
    pub(crate) fn insert(&mut self, name: &str, portal: Box<Portal>) {
        if name.is_empty() {
            self.close_unnamed();
            self.unnamed = Some(portal);
        } else {
            self.named.insert(name.to_string(), portal);
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, name: &str) -> Option<Box<Portal>> {
        if name.is_empty() { self.unnamed.take() } else { self.named.remove(name) }
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Portal> {
        self.unnamed.iter().chain(self.named.values()).map(Box::as_ref)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unnamed.is_none() && self.named.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.close_unnamed();
        self.named.clear();
    }

    pub(crate) fn take_spare_params(&mut self) -> Vec<Datum> {
        std::mem::take(&mut self.spare_params)
    }

    fn close_unnamed(&mut self) {
        const MAX_KEPT_PARAMS: usize = 64;
        if let Some(mut portal) = self.unnamed.take()
            && portal.params.capacity() <= MAX_KEPT_PARAMS
        {
            portal.params.clear();
            std::mem::swap(&mut self.spare_params, &mut portal.params);
        }
    }

    /// A command may release what Bind has locked: a rollback to a savepoint, or a procedure's commit.
    pub(crate) fn forget_locks(&mut self) {
        self.unnamed.iter_mut().chain(self.named.values_mut()).for_each(|portal| portal.bound_under = None);
    }
}
