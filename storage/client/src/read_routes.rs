//! The writer's read routes, with which a miss chooses its segments without `VolumeCore::write_state`.

use std::sync::Arc;

use parking_lot::RwLock;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::ReadRoute;

use crate::core::WriteState;
use crate::reads::{ReadPlan, rank_and_rotate};

/// The route of each protection group. The lock is held only to get or replace one.
#[derive(Default)]
pub(crate) struct ReadRoutes(RwLock<Vec<Arc<ReadRoute>>>);

impl ReadRoutes {
    pub(crate) fn get(&self, pg: PgId) -> Option<Arc<ReadRoute>> {
        self.0.read().get(pg.get() as usize).cloned()
    }

    /// Plans a read as of `at`, which the caller must have seen to be at or below VDL. Returns `None` if the group does
    /// not exist.
    pub(crate) fn plan_read(&self, pg: PgId, at: Lsn, stripe: u64) -> Option<ReadPlan> {
        let route = self.get(pg)?;
        let pg_tail = route.pg_tail();
        // Each SCL is loaded once, because a rank must not change during the sort.
        let mut candidates: Vec<_> = route.candidates().collect();
        // Segments known to be complete come first, but the rest may still be tried. Equally good segments alternate by
        // stripe.
        let preferred_target_count = rank_and_rotate(&mut candidates, stripe, |(candidate, scl)| {
            (
                (!candidate.is_connected_and_current).then_some(candidate.is_unreachable),
                !candidate.is_full_segment,
                *scl < pg_tail.min(at),
            )
        });
        let targets =
            candidates.iter().map(|(candidate, _)| (candidate.address, candidate.node, candidate.epochs));
        Some(ReadPlan { target_segments: targets.collect(), preferred_target_count, pg_tail })
    }

    /// Adds the route of the next group, or replaces that of an existing one.
    fn set(&self, pg: PgId, route: ReadRoute) {
        // Most status reports change nothing, and the acknowledgements that arrive with them must not wait for misses.
        if self.get(pg).is_some_and(|known| *known == route) {
            return;
        }
        let (route, at) = (Arc::new(route), pg.get() as usize);
        let mut routes = self.0.write();
        if at == routes.len() {
            routes.push(route);
        } else {
            routes[at] = route;
        }
    }
}

impl WriteState {
    /// Publishes the routes that have changed. Call this before unlocking, after passing the writer a message, a
    /// connection or a membership.
    #[inline]
    pub(crate) fn publish_read_routes(&mut self) {
        while self.writer.has_changed_read_routes() {
            self.publish_next_read_route();
        }
    }

    #[cold]
    fn publish_next_read_route(&mut self) {
        let is_unreachable = |node| self.unreachable_nodes.contains(&node);
        if let Some((pg, route)) = self.writer.take_changed_read_route(is_unreachable) {
            self.read_routes.set(pg, route);
        }
    }
}

#[cfg(test)]
mod tests;
