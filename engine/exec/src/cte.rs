//! Materialised WITH queries. Each is computed once, and only as far as its scans read.

use crate::exec::Exec;
use crate::node::PlanState;
use crate::spill::tuple_store::TupleStore;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult};

/// The state of a WITH query that is being computed.
pub(crate) struct CteState {
    root: PlanState,
    pub store: TupleStore,
    is_complete: bool,
}

impl Exec<'_> {
    /// Runs a WITH query until its store has a row at `position`. Returns false if there is no such row.
    pub(crate) fn fetch_cte(&mut self, cte: usize, position: usize) -> PgResult<bool> {
        let plan = self.plan.ctes[cte]
            .as_ref()
            .ok_or_else(|| PgError::internal("a WITH query that is read has a plan"))?;
        let mut state = self.ctes[cte].take().unwrap_or_else(|| {
            Box::new(CteState {
                root: PlanState::new(self.plan, plan.root),
                store: TupleStore::new(&self.ctx.storage.work_limits, plan.columns.len()),
                is_complete: false,
            })
        });
        let mut result = Ok(());
        while !state.is_complete && state.store.len() <= position {
            let found = state.root.next(self).and_then(|found| {
                if found { state.store.push(self, &plan.columns).map(|()| true) } else { Ok(false) }
            });
            match found {
                Ok(found) => state.is_complete = !found,
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        let found = position < state.store.len();
        self.ctes[cte] = Some(state);
        result.map(|()| found)
    }

    /// Empties a WITH query's store and rescans it, because its outer values have changed.
    pub(crate) fn restart_cte(&mut self, cte: usize) -> PgResult<()> {
        let Some(mut state) = self.ctes[cte].take() else { return Ok(()) };
        let changed = &self.plan.nodes[state.root.id().index()].slots_read_from_outside;
        state.root.rescan(self, changed)?;
        state.store.clear();
        state.is_complete = false;
        self.ctes[cte] = Some(state);
        Ok(())
    }

    /// Runs the data-modifying WITH queries to completion, whether or not they were read. They run in reverse order, as
    /// in PostgreSQL.
    pub(crate) fn finish_ctes(&mut self) -> PgResult<()> {
        for cte in (0..self.plan.ctes.len()).rev() {
            let changes =
                self.plan.ctes[cte].as_ref().is_some_and(|plan| plan.command != CommandType::Select);
            if changes {
                self.fetch_cte(cte, usize::MAX)?;
            }
        }
        Ok(())
    }
}
