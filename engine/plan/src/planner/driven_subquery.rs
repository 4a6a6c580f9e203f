//! A subquery that cannot be pulled up, as the inner side of a nested loop: it is planned once more with the join's
//! conditions inside, so that a few outer rows find theirs by index. Views over UNION ALL are the common case.

use super::clause::Clause;
use super::inspect;
use super::level::{BaseRel, LevelPlanner};
use super::path::{self, Path};
use super::pushdown::push_down;
use redoubt_analyze::query::Query;
use redoubt_error::PgResult;
use std::rc::Rc;

/// A subquery that costs less is not worth planning again.
const MIN_COST: f64 = 40.0;
/// How many sets of outer relations are tried.
const MAX_DRIVERS: usize = 2;
/// How many times cheaper the join's conditions have to make it, since the number of outer rows is a guess.
const MIN_GAIN: f64 = 3.0;

/// A subquery before pulling up has moved its range-table entries.
#[derive(Debug)]
pub(crate) struct Unplanned {
    query: Query,
    places: Vec<(usize, usize)>,
}

impl LevelPlanner<'_, '_> {
    /// Whether a joined subquery may run more often, or less often, than the statement says.
    pub(super) fn is_repeatable(&self, base: &BaseRel, query: &mut Query) -> bool {
        self.from.len() > 1
            && !base.restrictions.iter().any(|clause| inspect::is_volatile(&clause.expr))
            && !inspect::may_have_effects(query)
    }

    pub(super) fn keep_unplanned(&self, query: &Query) -> Option<Box<Unplanned>> {
        // Copies of copies would be exponentially many.
        let is_kept =
            !self.builder.replanning && !query.has_aggs && self.builder.ctx.settings.enable_nestloop;
        is_kept.then(|| Box::new(Unplanned { query: query.clone(), places: self.builder.places_of(query) }))
    }

    /// Adds scans of a subquery under other relations' rows. The join still tests its conditions.
    pub(super) fn add_driven_subquery(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let Some(unplanned) = self.bases.get_mut(&range).expect("registered").unplanned.take() else {
            return Ok(());
        };
        let whole = path::cheapest_total(paths).map_or(0.0, |path| path.total);
        if whole < MIN_COST {
            return Ok(());
        }
        let places = self.builder.places_of(&unplanned.query);
        for outer in self.drivers(range)?.into_iter().take(MAX_DRIVERS) {
            let mut query = unplanned.query.clone();
            let joins = self.clauses_under(range, &outer)?;
            let mut has_moved = false;
            for clause in
                joins.iter().filter(|clause| clause.equality.is_some() && clause.relids.contains(range))
            {
                has_moved |= push_down(self.builder, &mut query, range, &clause.expr)?;
            }
            if !has_moved {
                continue;
            }
            self.builder.restore_places(&unplanned.places);
            self.builder.replanning = true;
            let planned =
                self.builder.plan_subquery(query, &self.builder.used_columns(range), &Default::default())?;
            self.builder.replanning = false;
            // Whichever plan is chosen must find its entries where it has put them.
            let is_alike = self.builder.places_of(&unplanned.query) == places;
            self.builder.restore_places(&places);
            if let Some(sub) = path::cheapest_total(&planned.paths)
                && is_alike
                && sub.total * MIN_GAIN < whole
            {
                let scan = self.subquery_scan(range, &planned.level, sub, clauses, Vec::new())?;
                self.add(paths, Path { outer, rows: sub.rows.min(scan.rows), ..scan });
            }
        }
        Ok(())
    }
}
