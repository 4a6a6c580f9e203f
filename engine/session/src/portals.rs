//! A session's portals.

use crate::extended::PreparedStatement;
use crate::held_rows::BufferedResultRows;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::RunningStatement;
use redoubt_statement::table_definitions::TableDefinitions;
use redoubt_txn::Snapshot;
use rustc_hash::FxHashMap;
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// A bound statement that is running or ready to run. A query that is bound to a named portal becomes a cursor instead.
pub(crate) struct Portal {
    pub(crate) prepared: Arc<PreparedStatement>,
    pub(crate) planned_statement: Option<PlannedStatement>,
    pub(crate) params: Vec<Datum>,
    pub(crate) columns: Arc<[OutputColumn]>,
    /// The result formats requested by Bind, for a utility statement.
    pub(crate) formats: Box<[i16]>,
    /// The number of open savepoints when the portal was bound. Rolling back to one of those savepoints closes the
    /// portal.
    pub(crate) savepoint_level: usize,
    pub(crate) state: PortalState,
    pub(crate) bound_at_us: i64,
    /// The number of rows that the plan has returned.
    pub(crate) sent_row_count: u64,
    /// The snapshot taken at Bind. After the first Execute, the snapshot that the statement runs with.
    pub(crate) snapshot: Option<Snapshot>,
    /// The definitions that the statement's tables had at Bind. Set only if another statement has run between the Bind
    /// and the first Execute.
    pub(crate) table_definitions_at_bind: Option<TableDefinitions>,
    /// The running statement, while the portal is suspended. A bound query is also started early, before any other
    /// statement runs, and is kept here until its Execute.
    pub(crate) statement: Option<RunningStatement>,
    pub(crate) held_rows: Option<Box<BufferedResultRows>>,
    /// The statement's name and formatted parameters, if they may be logged.
    pub(crate) name_and_params_for_log: Option<(String, Option<String>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortalState {
    /// The portal has not been executed yet.
    Bound,
    /// An Execute has stopped at its row limit.
    Suspended,
    Finished,
    /// An Execute of this portal has failed. The portal survives that failure if it was created before the current
    /// savepoint.
    Failed,
}

impl Portal {
    pub(crate) fn bound_params(&self) -> BoundParams<'_> {
        BoundParams::from_numbered(&self.prepared.param_types, &self.params)
    }

    /// Closes the portal's statement. No work is lost: a data-modifying statement has either made all its changes at
    /// the first Execute, or never started.
    #[inline]
    pub(crate) fn close(&mut self) {
        if let Some(statement) = self.statement.take() {
            statement.close();
        }
    }

    pub(crate) fn fail(&mut self) {
        if let Some(statement) = self.statement.take() {
            statement.abort();
        }
        (self.state, self.snapshot, self.held_rows) = (PortalState::Failed, None, None);
    }
}

/// A session's portals by name, except the one that is being executed. A routine that is running may close these
/// portals, with CLOSE or by ending the transaction.
#[derive(Default)]
pub(crate) struct Portals(RefCell<PortalTable>);

#[derive(Default)]
struct PortalTable {
    /// The unnamed portal. It is stored separately because nearly all portals are unnamed.
    unnamed: Option<Box<Portal>>,
    named: FxHashMap<String, Box<Portal>>,
    /// The names of the named portals that have been bound since the last [`Portals::visit_newly_bound_portals`].
    newly_bound_names: Vec<String>,
    /// An empty parameter vector left by the last unnamed portal, kept to reuse its allocation.
    spare_params: Vec<Datum>,
}

impl Portals {
    pub(crate) fn get(&self, name: &str) -> Option<Ref<'_, Portal>> {
        let found = Ref::filter_map(self.0.borrow(), |all| match name {
            "" => all.unnamed.as_deref(),
            _ => all.named.get(name).map(Box::as_ref),
        });
        found.ok()
    }

    /// Adds a portal. The name must not be in use.
    #[inline]
    pub(crate) fn insert(&mut self, name: &str, portal: Box<Portal>) {
        let all = self.0.get_mut();
        if name.is_empty() {
            all.unnamed = Some(portal);
        } else {
            if portal.state == PortalState::Bound {
                all.newly_bound_names.push(name.to_string());
            }
            all.named.insert(name.to_string(), portal);
        }
    }

    /// Removes and returns a portal, so that it can be executed.
    #[inline]
    pub(crate) fn take(&mut self, name: &str) -> Option<Box<Portal>> {
        let all = self.0.get_mut();
        if name.is_empty() { all.unnamed.take() } else { all.named.remove(name) }
    }

    /// Removes and returns a named portal while another statement runs.
    pub(crate) fn take_named(&self, name: &str) -> Option<Box<Portal>> {
        self.0.borrow_mut().named.remove(name)
    }

    /// Returns the results of `describe` for all named portals.
    pub(crate) fn describe_named<T>(&self, describe: impl Fn(&str, &Portal) -> T) -> Vec<T> {
        self.0.borrow().named.iter().map(|(name, portal)| describe(name, portal)).collect()
    }

    /// Closes a portal, and returns whether it existed.
    pub(crate) fn close(&self, name: &str) -> bool {
        let all = &mut *self.0.borrow_mut();
        let portal = if name.is_empty() { all.unnamed.take() } else { all.named.remove(name) };
        portal.map(|mut portal| portal.close()).is_some()
    }

    #[inline]
    pub(crate) fn close_unnamed(&self) {
        const MAX_SPARE_PARAMS: usize = 64;
        let all = &mut *self.0.borrow_mut();
        let Some(mut portal) = all.unnamed.take() else { return };
        portal.close();
        if portal.params.capacity() <= MAX_SPARE_PARAMS {
            portal.params.clear();
            std::mem::swap(&mut all.spare_params, &mut portal.params);
        }
    }

    /// Closes all portals.
    #[inline]
    pub(crate) fn clear(&self) {
        self.close_unnamed();
        let PortalTable { named, newly_bound_names, .. } = &mut *self.0.borrow_mut();
        newly_bound_names.clear();
        if !named.is_empty() {
            named.drain().for_each(|(_, mut portal)| portal.close());
        }
    }

    /// Returns the names of the portals that were bound after the savepoint at `level`.
    pub(crate) fn names_since_savepoint(&self, level: usize) -> Vec<String> {
        let all = self.0.borrow();
        let named = all.named.iter().map(|(name, portal)| (name.as_str(), portal));
        let portals = named.chain(all.unnamed.iter().map(|portal| ("", portal)));
        portals
            .filter(|(_, portal)| portal.savepoint_level >= level)
            .map(|(name, _)| name.to_string())
            .collect()
    }

    /// Closes the portals that were bound after the savepoint at `level`, when rolling back to it.
    pub(crate) fn close_since_savepoint(&mut self, level: usize) {
        let all = self.0.get_mut();
        let unnamed = all.unnamed.take_if(|portal| portal.savepoint_level >= level);
        let named =
            all.named.extract_if(|_, portal| portal.savepoint_level >= level).map(|(_, portal)| portal);
        named.chain(unnamed).for_each(|mut portal| portal.close());
    }

    /// Reassigns the portals of released savepoints to the innermost of the remaining `savepoints`.
    pub(crate) fn release_savepoints(&mut self, savepoints: usize) {
        let all = self.0.get_mut();
        for portal in all.unnamed.iter_mut().chain(all.named.values_mut()) {
            portal.savepoint_level = portal.savepoint_level.min(savepoints);
        }
    }

    /// Calls `visit` for the unnamed portal, and for each named portal that has been bound since the last call. Each
    /// named portal is thus visited once, before its first Execute. `visit` must not run user code.
    pub(crate) fn visit_newly_bound_portals(
        &self,
        mut visit: impl FnMut(&mut Portal) -> PgResult<()>,
    ) -> PgResult<()> {
        let all = &mut *self.0.borrow_mut();
        while let Some(name) = all.newly_bound_names.last() {
            all.named.get_mut(name).map_or(Ok(()), |portal| visit(portal))?;
            all.newly_bound_names.pop();
        }
        all.unnamed.as_deref_mut().map_or(Ok(()), visit)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        let all = self.0.borrow();
        all.unnamed.is_none() && all.named.is_empty()
    }

    /// Whether no portal will run its statement any further.
    pub(crate) fn are_all_finished(&self) -> bool {
        let all = self.0.borrow();
        let mut portals = all.unnamed.iter().chain(all.named.values());
        portals.all(|portal| matches!(portal.state, PortalState::Finished | PortalState::Failed))
    }

    pub(crate) fn take_spare_params(&mut self) -> Vec<Datum> {
        std::mem::take(&mut self.0.get_mut().spare_params)
    }
}
