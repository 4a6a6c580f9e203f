//! A session's portals.

use crate::extended::Prepared;
use crate::held_rows::HeldRows;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::definitions::TableDefinitions;
use redoubt_statement::run::{Bound, Planned};
use redoubt_statement::running::RunningStatement;
use redoubt_txn::Snapshot;
use rustc_hash::FxHashMap;
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// A bound statement, running or about to. A query that is bound to a name becomes a cursor instead.
pub(crate) struct Portal {
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) planned: Option<Planned>,
    pub(crate) params: Vec<Datum>,
    pub(crate) columns: Arc<[OutputColumn]>,
    /// Formats that Bind asked for, if it is a utility statement.
    pub(crate) formats: Box<[i16]>,
    /// How many savepoints there were at Bind. A rollback to one of them closes the portal.
    pub(crate) level: usize,
    pub(crate) state: PortalState,
    /// The snapshot of Bind, and after the first Execute the one that the statement runs with.
    pub(crate) snapshot: Option<Snapshot>,
    /// Its tables as they were at Bind, if another statement has come before its first Execute.
    pub(crate) definitions: Option<TableDefinitions>,
    /// Its statement while that is suspended. Under `redoubt.strict`, a query has one whenever other statements run.
    pub(crate) statement: Option<RunningStatement>,
    pub(crate) held: Option<Box<HeldRows>>,
    /// Its statement's name and its parameters, if they may be logged.
    pub(crate) for_log: Option<(String, Option<String>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortalState {
    /// No Execute has come yet.
    Bound,
    /// An Execute has stopped at its row limit.
    Suspended,
    Finished,
    /// An Execute has failed. The portal outlives that if it is older than the savepoint.
    Failed,
}

impl Portal {
    pub(crate) fn bound(&self) -> Bound<'_> {
        Bound::numbered(&self.prepared.param_types, &self.params)
    }

    /// Ends its statement. One that changes rows has made its changes at the first Execute, or was never started.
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
        (self.state, self.snapshot, self.held) = (PortalState::Failed, None, None);
    }
}

/// The portals by name, except the one that is being executed. A routine may close them, by CLOSE or by ending the transaction.
#[derive(Default)]
pub(crate) struct Portals(RefCell<ByName>);

#[derive(Default)]
struct ByName {
    /// Nearly all portals have no name.
    unnamed: Option<Box<Portal>>,
    named: FxHashMap<String, Box<Portal>>,
    /// The named portals that have been bound since the last [`Portals::visit`].
    unvisited: Vec<String>,
    /// An empty list that the last unnamed portal has left.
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

    /// Adds a portal under a name that is free.
    #[inline]
    pub(crate) fn insert(&mut self, name: &str, portal: Box<Portal>) {
        let all = self.0.get_mut();
        if name.is_empty() {
            all.unnamed = Some(portal);
        } else {
            if portal.state == PortalState::Bound {
                all.unvisited.push(name.to_string());
            }
            all.named.insert(name.to_string(), portal);
        }
    }

    /// Takes a portal out, so that it can be executed.
    #[inline]
    pub(crate) fn take(&mut self, name: &str) -> Option<Box<Portal>> {
        let all = self.0.get_mut();
        if name.is_empty() { all.unnamed.take() } else { all.named.remove(name) }
    }

    /// Closes a portal, and says whether there was one.
    pub(crate) fn close(&self, name: &str) -> bool {
        let all = &mut *self.0.borrow_mut();
        let portal = if name.is_empty() { all.unnamed.take() } else { all.named.remove(name) };
        portal.map(|mut portal| portal.close()).is_some()
    }

    #[inline]
    pub(crate) fn close_unnamed(&self) {
        const MAX_KEPT_PARAMS: usize = 64;
        let all = &mut *self.0.borrow_mut();
        let Some(mut portal) = all.unnamed.take() else { return };
        portal.close();
        if portal.params.capacity() <= MAX_KEPT_PARAMS {
            portal.params.clear();
            std::mem::swap(&mut all.spare_params, &mut portal.params);
        }
    }

    /// Closes all of them.
    #[inline]
    pub(crate) fn clear(&self) {
        self.close_unnamed();
        let ByName { named, unvisited, .. } = &mut *self.0.borrow_mut();
        unvisited.clear();
        if !named.is_empty() {
            named.drain().for_each(|(_, mut portal)| portal.close());
        }
    }

    /// The names of those that were bound after the savepoint of this level.
    pub(crate) fn names_from(&self, level: usize) -> Vec<String> {
        let all = self.0.borrow();
        let named = all.named.iter().map(|(name, portal)| (name.as_str(), portal));
        let portals = named.chain(all.unnamed.iter().map(|portal| ("", portal)));
        portals.filter(|(_, portal)| portal.level >= level).map(|(name, _)| name.to_string()).collect()
    }

    /// Closes those that were bound after the savepoint of this level, which is rolled back to.
    pub(crate) fn close_from(&mut self, level: usize) {
        let all = self.0.get_mut();
        let unnamed = all.unnamed.take_if(|portal| portal.level >= level);
        let named = all.named.extract_if(|_, portal| portal.level >= level).map(|(_, portal)| portal);
        named.chain(unnamed).for_each(|mut portal| portal.close());
    }

    /// Hands those of released savepoints to the last of the `savepoints` that are left.
    pub(crate) fn release(&mut self, savepoints: usize) {
        let all = self.0.get_mut();
        for portal in all.unnamed.iter_mut().chain(all.named.values_mut()) {
            portal.level = portal.level.min(savepoints);
        }
    }

    /// Calls `visit` for the unnamed portal, and once for each named one before its first Execute. It must not run a user's code.
    pub(crate) fn visit(&self, mut visit: impl FnMut(&mut Portal) -> PgResult<()>) -> PgResult<()> {
        let all = &mut *self.0.borrow_mut();
        while let Some(name) = all.unvisited.last() {
            all.named.get_mut(name).map_or(Ok(()), |portal| visit(portal))?;
            all.unvisited.pop();
        }
        all.unnamed.as_deref_mut().map_or(Ok(()), visit)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        let all = self.0.borrow();
        all.unnamed.is_none() && all.named.is_empty()
    }

    pub(crate) fn take_spare_params(&mut self) -> Vec<Datum> {
        std::mem::take(&mut self.0.get_mut().spare_params)
    }
}
