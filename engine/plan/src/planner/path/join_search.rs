//! The join search: dynamic programming over sets of relations.
//!
//! This follows `standard_join_search`, `join_search_one_level` and `join_is_legal` (PostgreSQL's
//! src/backend/optimizer/path/allpaths.c and joinrels.c).

use crate::join::JoinType;
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::deconstruct::JoinItem;
use crate::planner::level::{JoinRel, LevelPlanner, SpecialJoin};
use crate::planner::path::Path;
use crate::planner::relset::RelSet;
use redoubt_error::{PgError, PgResult, code};
use std::collections::HashSet;
use std::rc::Rc;

/// The number of relations from which the join search is greedy instead of exhaustive (`geqo_threshold`).
const MIN_RELS_FOR_GREEDY_SEARCH: usize = 12;

/// Describes a legal join of two sets of relations: its kind, and which set is on which side.
pub(crate) struct LegalJoin {
    /// The outer, semi or anti join that is performed, or `None` for an inner join.
    pub special_join: Option<SpecialJoin>,
    /// Whether the first set of relations is the right side of the outer, semi or anti join.
    pub is_reversed: bool,
}

impl LegalJoin {
    pub(crate) fn join_type(&self) -> JoinType {
        self.special_join.as_ref().map_or(JoinType::Inner, |special| special.join_type)
    }
}

impl LevelPlanner<'_, '_> {
    /// Plans all base relations and joins them.
    pub(crate) fn plan_joins(&mut self, items: Vec<JoinItem>) -> PgResult<Vec<Rc<Path>>> {
        // The members of an inheritance tree are planned together with their parent.
        let mut ranges = Vec::from_iter(self.from_rels.iter());
        // Plan parameterized subqueries last, because their cost depends on the row counts of the other relations.
        ranges.sort_by_key(|range| self.base_rels[range].saved_subquery.is_some());
        for range in ranges {
            self.plan_base_rel(range)?;
            let base = &self.base_rels[&range];
            let rel = JoinRel { rows: base.rows, width: base.width, paths: base.paths.clone() };
            self.join_rels.insert(RelSet::single(range), rel);
        }
        let set = match self.builder.ctx.settings.hints {
            Some(_) => self.join_with_hints(&items)?,
            None => self.plan_join_list(&items)?,
        };
        Ok(self.join_rels[&set].paths.clone())
    }

    pub(crate) fn plan_join_list(&mut self, items: &[JoinItem]) -> PgResult<RelSet> {
        let mut sets = Vec::with_capacity(items.len());
        for item in items {
            sets.push(match item {
                JoinItem::Rel(range) => RelSet::single(*range),
                JoinItem::List(list) => self.plan_join_list(list)?,
            });
        }
        if self.join_hints.is_some() {
            self.make_leading_joins(&mut sets)?;
        }
        self.join_search_rels = sets.iter().fold(RelSet::new(), |all, set| all.union(set));
        match sets.len() {
            1 => Ok(sets.remove(0)),
            count if count >= MIN_RELS_FOR_GREEDY_SEARCH => self.greedy_search(sets),
            _ => self.exhaustive_search(sets),
        }
    }

    fn exhaustive_search(&mut self, initial: Vec<RelSet>) -> PgResult<RelSet> {
        let count = initial.len();
        let mut levels: Vec<Vec<RelSet>> = vec![Vec::new(), initial];
        for level in 2..=count {
            let mut made: Vec<RelSet> = Vec::new();
            self.search_one_join_level(&levels, level, &mut made)?;
            if made.is_empty() && level == count {
                if self.special_joins.iter().any(|special| special.join_type == JoinType::Full) {
                    return Err(PgError::new(
                        code::FEATURE_NOT_SUPPORTED,
                        "FULL JOIN is only supported with merge-joinable or hash-joinable join conditions",
                    ));
                }
                return Err(PgError::internal(format!("failed to build any {count}-way joins")));
            }
            levels.push(made);
        }
        Ok(levels[count].remove(0))
    }

    fn search_one_join_level(
        &mut self,
        levels: &[Vec<RelSet>],
        level: usize,
        made: &mut Vec<RelSet>,
    ) -> PgResult<()> {
        for (at, old) in levels[level - 1].iter().enumerate() {
            // At the second level each pair would be visited twice, so try only later sets.
            let others = if level == 2 { &levels[1][at + 1..] } else { &levels[1][..] };
            let connected = self.has_join_clauses(old) || self.has_join_restriction(old);
            for other in others {
                if old.overlaps(other) {
                    continue;
                }
                if !connected || self.has_join_clause_or_order_restriction(old, other)? {
                    self.try_join(old, other, made)?;
                }
            }
        }
        for small in 2..=level / 2 {
            let large = level - small;
            for (at, old) in levels[small].iter().enumerate() {
                if !self.has_join_clauses(old) && !self.has_join_restriction(old) {
                    continue;
                }
                let others = if small == large { &levels[large][at + 1..] } else { &levels[large][..] };
                for other in others {
                    if !old.overlaps(other) && self.has_join_clause_or_order_restriction(old, other)? {
                        self.try_join(old, other, made)?;
                    }
                }
            }
        }
        if made.is_empty() {
            for old in &levels[level - 1] {
                for other in &levels[1] {
                    if !old.overlaps(other) {
                        self.try_join(old, other, made)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Repeatedly joins the pair of sets whose join has the fewest rows.
    fn greedy_search(&mut self, mut sets: Vec<RelSet>) -> PgResult<RelSet> {
        // Each iteration changes only one set, so the results for the other pairs stay valid.
        let (mut tried, mut connected) = (HashSet::new(), HashSet::new());
        while sets.len() > 1 {
            let mut best: Option<(f64, usize, usize, RelSet)> = None;
            for connected_only in [true, false] {
                for left in 0..sets.len() {
                    for right in left + 1..sets.len() {
                        let joined = sets[left].union(&sets[right]);
                        if tried.insert((joined.clone(), connected_only))
                            && (!connected_only
                                || self.has_join_clause_or_order_restriction(&sets[left], &sets[right])?)
                        {
                            self.try_join(&sets[left], &sets[right], &mut Vec::new())?;
                            if connected_only {
                                connected.insert(joined.clone());
                            }
                        }
                        let rel = self.join_rels.get(&joined).filter(|rel| {
                            !rel.paths.is_empty() && (!connected_only || connected.contains(&joined))
                        });
                        let Some(rel) = rel else { continue };
                        if best.as_ref().is_none_or(|(rows, ..)| rel.rows < *rows) {
                            best = Some((rel.rows, left, right, joined));
                        }
                    }
                }
                if best.is_some() {
                    break;
                }
            }
            let (_, left, right, joined) =
                best.ok_or_else(|| PgError::internal("failed to join all relations together"))?;
            sets.remove(right);
            sets[left] = joined;
        }
        Ok(sets.remove(0))
    }

    /// Makes the join of two sets, in every way that is legal.
    pub(crate) fn try_join(&mut self, left: &RelSet, right: &RelSet, made: &mut Vec<RelSet>) -> PgResult<()> {
        self.builder.ctx.env.check_interrupts()?;
        let Some(legal) = self.join_is_legal(left, right) else { return Ok(()) };
        let joined = left.union(right);
        self.add_join_paths(left, right, &legal)?;
        if self.join_rels.get(&joined).is_some_and(|rel| !rel.paths.is_empty()) && !made.contains(&joined) {
            made.push(joined);
        }
        Ok(())
    }

    /// Returns the join clauses between a set and relations outside it. A clause may appear several times.
    pub(crate) fn external_join_clauses(&self, set: &RelSet) -> impl Iterator<Item = &Rc<Clause>> {
        let clauses =
            set.iter().filter_map(|range| self.base_rels.get(&range)).flat_map(|base| &base.join_clauses);
        clauses.filter(|clause| !clause.required_relids.is_subset_of(set))
    }

    fn has_join_clauses(&self, set: &RelSet) -> bool {
        let by_class = |class: &crate::planner::conditions::equivalence::EquivalenceClass| {
            class.merged_into.is_none()
                && !class.has_constant
                && class.members.len() > 1
                && class.relids.overlaps(set)
                && !class.relids.intersection(&self.from_rels).is_subset_of(set)
        };
        self.external_join_clauses(set).next().is_some() || self.equivalence_classes.iter().any(by_class)
    }

    /// Whether a clause joins the two sets, or an outer join or lateral reference forces them together.
    fn has_join_clause_or_order_restriction(&self, left: &RelSet, right: &RelSet) -> PgResult<bool> {
        let by_clause = self.external_join_clauses(left).any(|clause| clause.required_relids.overlaps(right));
        let by_class = self.equivalence_classes.iter().any(|class| {
            class.merged_into.is_none()
                && !class.has_constant
                && class.members.len() > 1
                && class.relids.overlaps(left)
                && class.relids.overlaps(right)
        });
        Ok(by_clause || by_class || self.has_join_order_restriction(left, right))
    }

    /// Whether two sets of relations must be joined in order to perform an outer, semi or anti join, or to satisfy a
    /// lateral reference (`have_join_order_restriction`).
    fn has_join_order_restriction(&self, left: &RelSet, right: &RelSet) -> bool {
        if self.outside_lateral_rels(left).overlaps(right) || self.outside_lateral_rels(right).overlaps(left)
        {
            return true;
        }
        let joins = |join: &SpecialJoin| {
            if join.join_type == JoinType::Full {
                return false;
            }
            let completes =
                |a: &RelSet, b: &RelSet| join.min_left.is_subset_of(a) && join.min_right.is_subset_of(b);
            let grows_right = join.min_right.overlaps(left) && join.min_right.overlaps(right);
            let grows_left = join.min_left.overlaps(left) && join.min_left.overlaps(right);
            completes(left, right) || completes(right, left) || grows_right || grows_left
        };
        self.special_joins.iter().any(joins)
            && !self.has_usable_join_clause(left)
            && !self.has_usable_join_clause(right)
    }

    /// Whether some join clause allows a legal join of this set of relations with another relation. If so, the search
    /// need not force a join that has no join clause.
    fn has_usable_join_clause(&self, set: &RelSet) -> bool {
        self.from_rels.iter().filter(|&range| !set.contains(range)).any(|range| {
            let other = RelSet::single(range);
            self.external_join_clauses(set).any(|clause| clause.required_relids.overlaps(&other))
                && self.join_is_legal(set, &other).is_some()
        })
    }

    fn has_join_restriction(&self, set: &RelSet) -> bool {
        let lateral = self.outside_lateral_rels(set);
        if !lateral.is_subset_of(set) {
            return true;
        }
        if self
            .from_rels
            .iter()
            .any(|range| !set.contains(range) && self.base_rels[&range].lateral_relids.overlaps(set))
        {
            return true;
        }
        self.special_joins.iter().any(|join| {
            if join.join_type == JoinType::Full {
                return false;
            }
            let all = join.min_left.union(&join.min_right);
            !all.is_subset_of(set) && (join.min_left.overlaps(set) || join.min_right.overlaps(set))
        })
    }

    /// Returns the relations outside `set` that members of `set` refer to laterally.
    pub(crate) fn outside_lateral_rels(&self, set: &RelSet) -> RelSet {
        let mut all = RelSet::new();
        set.iter()
            .filter_map(|range| self.base_rels.get(&range))
            .for_each(|base| all.union_with(&base.lateral_relids));
        all.difference(set)
    }

    /// Whether two sets may be joined, and as what kind of join.
    pub(crate) fn join_is_legal(&self, left: &RelSet, right: &RelSet) -> Option<LegalJoin> {
        let joined = left.union(right);
        let mut found: Option<(&SpecialJoin, bool)> = None;
        let mut must_be_left = false;
        for join in &self.special_joins {
            let within = |set: &RelSet| join.min_left.is_subset_of(set) && join.min_right.is_subset_of(set);
            if !join.min_right.overlaps(&joined)
                || joined.is_subset_of(&join.min_right)
                || within(left)
                || within(right)
            {
                continue;
            }
            let semi = join.join_type == JoinType::Semi;
            // The right side was made unique and joined inside one of the sets already.
            let unique_inside = |set: &RelSet| semi && join.right.is_subset_of(set) && join.right != *set;
            if unique_inside(left) || unique_inside(right) {
                continue;
            }
            if join.min_left.is_subset_of(left) && join.min_right.is_subset_of(right) {
                if found.is_some() {
                    return None;
                }
                found = Some((join, false));
            } else if join.min_left.is_subset_of(right) && join.min_right.is_subset_of(left) {
                if found.is_some() {
                    return None;
                }
                found = Some((join, true));
            } else if semi && join.semi_join_keys.is_some() && (join.right == *right || join.right == *left) {
                if found.is_some() {
                    return None;
                }
                found = Some((join, join.right == *left));
            } else {
                if left.overlaps(&join.min_right) && right.overlaps(&join.min_right) {
                    continue;
                }
                if join.join_type != JoinType::Left || joined.overlaps(&join.min_left) {
                    return None;
                }
                must_be_left = true;
            }
        }
        if must_be_left
            && !found.is_some_and(|(join, _)| join.join_type == JoinType::Left && join.is_left_strict)
        {
            return None;
        }
        if !self.lateral_is_legal(left, right, found) || self.has_unsatisfiable_lateral_ref(&joined) {
            return None;
        }
        Some(LegalJoin {
            special_join: found.map(|(join, _)| join.clone()),
            is_reversed: found.is_some_and(|(_, reversed)| reversed),
        })
    }

    /// Whether a set of relations has a lateral reference that cannot be satisfied. A referenced relation must supply
    /// its row before the set is scanned. That is impossible if the relation can only be joined to the set as the inner
    /// side of an outer, semi or anti join.
    fn has_unsatisfiable_lateral_ref(&self, set: &RelSet) -> bool {
        let lateral = self.outside_lateral_rels(set);
        let mut reached = set.clone();
        while !lateral.is_empty()
            && let Some(join) = self.special_joins.iter().find(|join| {
                join.join_type != JoinType::Full
                    && join.min_left.overlaps(&reached)
                    && !join.min_right.is_subset_of(&reached)
            })
        {
            reached.union_with(&join.min_right);
        }
        reached.overlaps(&lateral)
    }

    /// Whether the lateral references allow this join. A referenced relation must be on the outer side, which must not
    /// be null-extended.
    fn lateral_is_legal(&self, left: &RelSet, right: &RelSet, found: Option<(&SpecialJoin, bool)>) -> bool {
        let forward = self.outside_lateral_rels(right).overlaps(left);
        let backward = self.outside_lateral_rels(left).overlaps(right);
        match (forward, backward) {
            (true, true) => false,
            (true, false) => {
                !found.is_some_and(|(join, reversed)| reversed || join.join_type == JoinType::Full)
            }
            (false, true) => {
                !found.is_some_and(|(join, reversed)| !reversed || join.join_type == JoinType::Full)
            }
            (false, false) => true,
        }
    }
}
