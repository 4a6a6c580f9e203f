//! The path list of a join during the search. Nearly all candidates are rejected, so they are compared before they are
//! built.

use super::*;

/// The paths that no other path dominates, by ascending total cost.
pub(super) struct CandidatePaths {
    pub paths: Vec<Rc<Path>>,
    pub considers_startup_cost: bool,
}

impl CandidatePaths {
    /// Whether the existing paths dominate every path that has the sort order and parameterization of `least`, and
    /// costs at least as much.
    pub(super) fn would_reject(&self, least: &PathSummary<'_>) -> bool {
        let order = if least.required_outer.is_empty() { least.order } else { &[] };
        let mut cheaper =
            self.paths.iter().take_while(|old| least.total_cost > old.total_cost * path::COST_FUZZ_FACTOR);
        cheaper.any(|old| {
            let starts_later =
                self.considers_startup_cost && old.startup_cost > least.startup_cost * path::COST_FUZZ_FACTOR;
            !starts_later
                && old.rows <= least.rows
                && old.required_outer.is_subset_of(least.required_outer)
                && path::order_satisfies(&old.order, order)
        })
    }

    /// Builds and adds a join path, unless an existing path dominates it.
    pub(super) fn add_unless_dominated(
        &mut self,
        pair: &JoinPair<'_>,
        new: &PathSummary<'_>,
        kind: impl FnOnce() -> PathKind,
    ) {
        let mut outcomes = self
            .paths
            .iter()
            .map(|old| path::compare_paths(new, &old.summary(), self.considers_startup_cost));
        if outcomes.find(|kept| *kept != (true, true)) == Some((true, false)) {
            return;
        }
        let built = Path {
            kind: kind(),
            relids: pair.join_relids.clone(),
            required_outer: new.required_outer.clone(),
            rows: new.rows,
            startup_cost: new.startup_cost,
            total_cost: new.total_cost,
            width: pair.width,
            order: new.order.to_vec(),
        };
        path::add_path(&mut self.paths, Rc::new(built), self.considers_startup_cost);
    }
}
