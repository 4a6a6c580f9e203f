//! The path list of a join during the search. Nearly all candidates are rejected, so they are compared before they are
//! built.

use super::*;

/// The paths that no other path dominates, by ascending total cost.
pub(super) struct Candidates {
    pub paths: Vec<Rc<Path>>,
    pub startup_counts: bool,
}

impl Candidates {
    /// Whether the existing paths dominate every path that has these properties and at least these costs.
    pub(super) fn rules_out(&self, least: &PathSummary<'_>) -> bool {
        let order = if least.outer.is_empty() { least.order } else { &[] };
        let mut cheaper = self.paths.iter().take_while(|old| least.total > old.total * path::FUZZ);
        cheaper.any(|old| {
            let starts_later = self.startup_counts && old.startup > least.startup * path::FUZZ;
            !starts_later
                && old.rows <= least.rows
                && old.required_outer.is_subset_of(least.outer)
                && path::order_satisfies(&old.order, order)
        })
    }

    /// Builds and adds a join path, unless an existing path dominates it.
    pub(super) fn consider(
        &mut self,
        pair: &JoinPair<'_>,
        new: &PathSummary<'_>,
        kind: impl FnOnce() -> PathKind,
    ) {
        let mut outcomes =
            self.paths.iter().map(|old| path::compare_paths(new, &old.summary(), self.startup_counts));
        if outcomes.find(|kept| *kept != (true, true)) == Some((true, false)) {
            return;
        }
        let built = Path {
            kind: kind(),
            relids: pair.joined.clone(),
            required_outer: new.outer.clone(),
            rows: new.rows,
            startup: new.startup,
            total: new.total,
            width: pair.width,
            order: new.order.to_vec(),
        };
        path::add_path(&mut self.paths, Rc::new(built), self.startup_counts);
    }
}
