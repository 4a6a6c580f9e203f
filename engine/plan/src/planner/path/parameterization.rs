//! Shared code for parameterized paths: which outer relations may parameterize a scan, and which conditions the scan
//! can then test.

use crate::planner::conditions::clause::Clause;
use crate::planner::level::LevelPlanner;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_error::PgResult;
use std::rc::Rc;

/// The maximum number of sets of outer relations by which one relation's scans are parameterized. A query with many
/// joins would otherwise have many nearly identical combinations.
const MAX_PARAMETERIZATIONS: usize = 10;

impl LevelPlanner<'_, '_> {
    /// Returns the sets of other relations that a single join condition or equivalence class joins to this relation.
    pub(crate) fn joinable_rel_sets(&self, range: usize) -> Vec<RelSet> {
        let own = RelSet::single(range);
        let clauses = self.base_rels[&range].join_clauses.iter();
        let usable =
            clauses.filter(|clause| is_movable_to_scan(clause, range) && clause.relids.contains(range));
        let by_clause = usable.map(|clause| clause.relids.difference(&own));
        let classes = self.equivalence_classes.iter().filter(|class| {
            class.merged_into.is_none()
                && !class.has_constant
                && !class.lacks_equality_operator.get()
                && class.members.iter().any(|member| member.relids == own)
        });
        let by_class = classes.flat_map(|class| &class.members).map(|member| member.relids.clone());
        let is_elsewhere =
            |set: &RelSet| !set.is_empty() && !set.contains(range) && set.is_subset_of(&self.from_rels);
        first_distinct_sets(by_clause.chain(by_class).filter(is_elsewhere))
    }

    /// Returns the join conditions that a relation's scan can test when it is parameterized by `outer`.
    pub(crate) fn parameterized_clauses(
        &mut self,
        range: usize,
        outer: &RelSet,
    ) -> PgResult<Vec<Rc<Clause>>> {
        let own = RelSet::single(range);
        let allowed = outer.union(&own);
        // An outer join's condition requires all of its nullable side. A part of that side may test it early as well.
        let is_known = |clause: &Clause| {
            clause.required_relids.is_subset_of(&allowed)
                || clause.relids.contains(range)
                    && clause.relids.is_subset_of(&allowed)
                    && !properties::is_volatile(&clause.expr)
        };
        let clauses = self.base_rels[&range].join_clauses.iter();
        let mut tested: Vec<Rc<Clause>> =
            clauses.filter(|clause| is_movable_to_scan(clause, range) && is_known(clause)).cloned().collect();
        tested.extend(self.implied_join_clauses(outer, &own)?);
        Ok(tested)
    }
}

/// Returns each set of outer relations in `singles`, followed by its unions with the later sets. The result has at most
/// `MAX_PARAMETERIZATIONS` entries. If many relations share a join key, this limit drops most of `singles`. That is
/// intended, because a path for each would make the join search several times slower.
pub(crate) fn outer_rel_sets_with_pairwise_unions(singles: &[RelSet]) -> Vec<RelSet> {
    let with_later = |at: usize| singles[at..].iter().map(move |second| singles[at].union(second));
    first_distinct_sets((0..singles.len()).flat_map(with_later))
}

fn first_distinct_sets(all: impl Iterator<Item = RelSet>) -> Vec<RelSet> {
    let mut sets = Vec::new();
    for set in all {
        if sets.len() < MAX_PARAMETERIZATIONS && !sets.contains(&set) {
            sets.push(set);
        }
    }
    sets
}

/// Whether a join condition may be tested in the scan of this relation, with the other relations' rows as parameters.
fn is_movable_to_scan(clause: &Clause, range: usize) -> bool {
    !clause.outer_relids.contains(range) && !clause.is_outer_join_delayed
}
