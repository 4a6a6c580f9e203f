//! Builds the paths that join two sets of relations: nested loops, hash joins and merge joins.
//!
//! This follows `add_paths_to_joinrel` in PostgreSQL's src/backend/optimizer/path/joinpath.c.

mod candidates;
mod memoize;
mod merge;
mod nested_loop;

use self::candidates::Candidates;
use super::hinted::joins::JoinMethods;
use super::join_search::LegalJoin;
use super::order::DISABLE_COST;
use crate::join::JoinType;
use crate::planner::conditions::clause::Clause;
use crate::planner::estimate::cost::{self, Cost, clamp_rows};
use crate::planner::estimate::join_cost::{self, HashCosting, JoinCosting, MergeCosting};
use crate::planner::estimate::join_size::MatchFactors;
use crate::planner::level::{BaseKind, JoinRel, LevelPlanner, SpecialJoin};
use crate::planner::path::{self, JoinPath, Path, PathKey, PathKind, PathSummary, SortItem};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use std::rc::Rc;

/// One ordered pair of inputs to be joined.
struct JoinPair<'s> {
    join: JoinType,
    outer: &'s RelSet,
    inner: &'s RelSet,
    joined: &'s RelSet,
    outer_paths: Vec<Rc<Path>>,
    inner_paths: Vec<Rc<Path>>,
    /// The relations outside the join that the two inputs refer to laterally.
    outside_lateral: RelSet,
    /// For a full join, the relations that its inputs refer to laterally. A full join cannot be a nested loop, so its
    /// hash or merge join is repeated for each row of those relations.
    lateral: RelSet,
    /// Conditions tested while matching.
    clauses: Vec<Rc<Clause>>,
    /// Conditions tested after null extension.
    filter: Vec<Rc<Clause>>,
    rows: f64,
    width: i32,
    single_match: bool,
    methods: JoinMethods,
    factors: Option<MatchFactors>,
}

impl LevelPlanner<'_, '_> {
    /// Adds every way to join two sets to their join relation.
    pub(crate) fn add_join_paths(
        &mut self,
        left: &RelSet,
        right: &RelSet,
        legal: &LegalJoin,
    ) -> PgResult<()> {
        let joined = left.union(right);
        let (left, right) = if legal.reversed { (right, left) } else { (left, right) };
        let join = legal.join();
        let clauses = self.clauses_between(left, right)?;
        if !self.join_rels.contains_key(&joined) {
            let (left_rel, right_rel) = (&self.join_rels[left], &self.join_rels[right]);
            let input_rows = (left_rel.rows, right_rel.rows);
            let width = left_rel.width + right_rel.width;
            let mut rows = self.join_rows(join, input_rows, (left, right), &clauses)?;
            if let Some(hints) = &mut self.join_hints {
                rows = hints.corrected_rows(left, right, rows);
            }
            self.join_rels.insert(joined.clone(), JoinRel { rows, width, paths: Vec::new() });
        }
        self.add_both_ways(left, right, legal, &clauses)?;
        self.add_remote_join([left, right], join, &clauses)?;
        self.add_partitionwise_join([left, right], legal, &clauses)
    }

    /// Adds the join paths of two sets of relations, trying each as the outer side. For an outer, semi or anti join,
    /// `right` is its right side.
    pub(crate) fn add_both_ways(
        &mut self,
        left: &RelSet,
        right: &RelSet,
        legal: &LegalJoin,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        let join = legal.join();
        match join {
            JoinType::Inner => {
                self.add_pair(left, right, JoinType::Inner, clauses)?;
                self.add_pair(right, left, JoinType::Inner, clauses)
            }
            JoinType::Left => {
                self.add_pair(left, right, JoinType::Left, clauses)?;
                self.add_pair(right, left, JoinType::Right, clauses)
            }
            JoinType::Full => {
                self.add_pair(left, right, JoinType::Full, clauses)?;
                self.add_pair(right, left, JoinType::Full, clauses)
            }
            JoinType::Semi => {
                let special = legal.special.as_ref().expect("a semi join is special");
                self.add_semi_paths(left, right, special, clauses)
            }
            _ => self.add_pair(left, right, join, clauses),
        }
    }

    /// Adds the paths of a semi join: as a semi join, and as an inner join with the right side deduplicated.
    fn add_semi_paths(
        &mut self,
        left: &RelSet,
        right: &RelSet,
        special: &SpecialJoin,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        /// The factor by which a number of distinct values that was estimated from a sample may be wrong.
        const DISTINCT_ERROR: f64 = 10.0;
        let is_direct = special.min_left.is_subset_of(left) && special.min_right.is_subset_of(right);
        if is_direct {
            self.add_pair(left, right, JoinType::Semi, clauses)?;
        }
        if special.right != *right {
            return Ok(());
        }
        let Some(unique) = self.unique_path(right, special)? else { return Ok(()) };
        // Hashing the smaller left side avoids deduplicating the right side.
        let max_rows = self.join_rels[right].rows.min(unique.rows * DISTINCT_ERROR);
        if is_direct && self.builder.ctx.settings.hashes_smaller_side && self.join_rels[left].rows < max_rows
        {
            return Ok(());
        }
        let left_paths = self.join_rels[left].paths.clone();
        let unique = vec![unique];
        self.add_pair_of(left, right, JoinType::Inner, clauses, left_paths.clone(), unique.clone())?;
        self.add_pair_of(right, left, JoinType::Inner, clauses, unique, left_paths)
    }

    /// Returns a path for the right side of a semi join with duplicates removed (`create_unique_path`).
    fn unique_path(&mut self, right: &RelSet, special: &SpecialJoin) -> PgResult<Option<Rc<Path>>> {
        let Some(keys) = &special.semi_keys else { return Ok(None) };
        let Some(sub) = path::cheapest_total(&self.join_rels[right].paths).cloned() else { return Ok(None) };
        for (operator, _) in keys {
            let hashable = self.builder.ctx.catalog.operator(*operator)?.is_some_and(|facts| facts.can_hash);
            if !hashable {
                return Ok(None);
            }
        }
        let exprs: Vec<Expr> = keys.iter().map(|(_, expr)| expr.clone()).collect();
        let groups = self.estimate_groups(&exprs, sub.rows)?;
        let items: Vec<SortItem> = keys
            .iter()
            .map(|(operator, expr)| SortItem {
                expr: expr.clone(),
                descending: false,
                nulls_first: false,
                operator: *operator,
            })
            .collect();
        let settings = self.builder.ctx.settings;
        let costs = cost::AggregateCosts { transition: Cost::default(), finals: Cost::default() };
        let input = (&*sub, f64::from(sub.width));
        let strategy = crate::aggregate::AggStrategy::Hashed;
        let cost = cost::aggregate_cost(settings, strategy, &costs, items.len(), groups, input);
        let disabled = if settings.enable_hashagg { 0.0 } else { DISABLE_COST };
        Ok(Some(Rc::new(Path {
            relids: sub.relids.clone(),
            required_outer: sub.required_outer.clone(),
            rows: groups,
            startup: cost.startup + disabled,
            total: cost.total + disabled,
            width: sub.width,
            order: Vec::new(),
            kind: PathKind::Distinct { sub, keys: items },
        })))
    }

    /// The clauses that become testable when these two sets are joined.
    fn clauses_between(&mut self, left: &RelSet, right: &RelSet) -> PgResult<Vec<Rc<Clause>>> {
        let joined = left.union(right);
        let mut clauses: Vec<Rc<Clause>> = Vec::new();
        for clause in self.outward_clauses(left).chain(self.outward_clauses(right)) {
            if clause.required.is_subset_of(&joined)
                && !clauses.iter().any(|known| known.serial == clause.serial)
            {
                clauses.push(clause.clone());
            }
        }
        clauses.extend(self.implied_join_clauses(left, right)?);
        Ok(clauses)
    }

    fn add_pair(
        &mut self,
        outer: &RelSet,
        inner: &RelSet,
        join: JoinType,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        let outer_paths = self.join_rels[outer].paths.clone();
        let inner_paths = self.join_rels[inner].paths.clone();
        self.add_pair_of(outer, inner, join, clauses, outer_paths, inner_paths)
    }

    fn add_pair_of(
        &mut self,
        outer: &RelSet,
        inner: &RelSet,
        join: JoinType,
        clauses: &[Rc<Clause>],
        outer_paths: Vec<Rc<Path>>,
        inner_paths: Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let joined = outer.union(inner);
        let rel = &self.join_rels[&joined];
        let (rows, width) = (rel.rows, rel.width);
        let outer_join = !matches!(join, JoinType::Inner | JoinType::Semi);
        // An outer join's own conditions decide which rows match. The other conditions filter its result.
        let (own, filter): (Vec<_>, Vec<_>) =
            clauses.iter().cloned().partition(|clause| !outer_join || !clause.pushed_down);
        let unique = matches!(join, JoinType::Inner | JoinType::Left | JoinType::Full | JoinType::Right)
            && self.is_unique_for(inner, outer, &own)?;
        let single_match = unique && join != JoinType::Right && join != JoinType::Full;
        let factors = if single_match || matches!(join, JoinType::Semi | JoinType::Anti) {
            let inner_rows = self.join_rels[inner].rows;
            Some(self.match_factors(join, (outer, inner), inner_rows, clauses)?)
        } else {
            None
        };
        let outside_lateral = self.lateral_of(&joined);
        let pair = JoinPair {
            join,
            outer,
            inner,
            joined: &joined,
            outer_paths,
            inner_paths,
            lateral: if join == JoinType::Full { outside_lateral.clone() } else { RelSet::new() },
            outside_lateral,
            clauses: own,
            filter,
            rows,
            width,
            single_match,
            methods: self.join_methods(outer, inner),
            factors,
        };
        let paths =
            std::mem::take(&mut self.join_rels.get_mut(&joined).expect("made before its paths").paths);
        let mut found = Candidates { paths, startup_counts: self.tuple_fraction > 0.0 };
        self.merge_with_sorts(&pair, &mut found)?;
        self.nested_loops(&pair, &mut found)?;
        self.hash_joins(&pair, &mut found)?;
        self.join_rels.get_mut(&joined).expect("made before its paths").paths = found.paths;
        Ok(())
    }

    /// Whether at most one row of `inner` can match: it is a table with a unique index all of whose
    /// columns are compared (`innerrel_is_unique`).
    fn is_unique_for(&self, inner: &RelSet, outer: &RelSet, clauses: &[Rc<Clause>]) -> PgResult<bool> {
        let Some(range) = inner.singleton() else { return Ok(false) };
        let base = &self.bases[&range];
        if !matches!(base.kind, BaseKind::Table { .. }) {
            return Ok(false);
        }
        let compared = |attno: i16, family, collation| {
            clauses.iter().chain(&base.restrictions).any(|clause| {
                let Some(equality) = &clause.equality else { return false };
                let Some((left, right)) = clause.sides() else { return false };
                let is_column = |expr: &Expr| {
                    matches!(crate::planner::conditions::equivalence::strip_relabel(expr), Expr::Var(var) if var.rt == range && var.attno == attno)
                };
                equality.families.contains(&family)
                    && self.builder.same_equality(collation, clause.collation())
                    && ((is_column(left) && clause.right.is_subset_of(outer))
                        || (is_column(right) && clause.left.is_subset_of(outer)))
            })
        };
        Ok(base.indexes.iter().any(|index| {
            index.unique
                && index.immediate
                && index.valid
                && index.predicate.is_none()
                && index.columns[..index.key_columns].iter().all(|column| {
                    column.attno != 0 && compared(column.attno, column.family, column.collation)
                })
        }))
    }

    fn join_path(
        &self,
        pair: &JoinPair<'_>,
        outer: &Rc<Path>,
        inner: &Rc<Path>,
        clauses: Vec<Rc<Clause>>,
    ) -> JoinPath {
        JoinPath {
            outer: outer.clone(),
            inner: inner.clone(),
            join: pair.join,
            clauses,
            filter: pair.filter.clone(),
            single_match: pair.single_match,
        }
    }

    fn is_table(&self, path: &Path) -> bool {
        let base = path.relids.singleton().and_then(|range| self.bases.get(&range));
        base.is_some_and(|base| matches!(base.kind, BaseKind::Table { .. } | BaseKind::Tree { .. }))
    }

    fn hash_joins(&self, pair: &JoinPair<'_>, found: &mut Candidates) -> PgResult<()> {
        let keys: Vec<Rc<Clause>> =
            pair.clauses.iter().filter(|clause| is_hash_key(pair, clause)).cloned().collect();
        if keys.is_empty() {
            return Ok(());
        }
        let Some(inner) = path::cheapest_under(&pair.inner_paths, &pair.lateral) else { return Ok(()) };
        let mut outers: Vec<&Rc<Path>> = Vec::new();
        outers.extend(path::cheapest_under(&pair.outer_paths, &pair.lateral));
        if self.tuple_fraction > 0.0 {
            outers.extend(path::cheapest_startup(&pair.outer_paths));
        }
        outers.dedup_by(|a, b| Rc::ptr_eq(a, b));
        for outer in outers {
            self.hash_join(pair, outer, inner, &keys, found)?;
        }
        Ok(())
    }

    fn hash_join(
        &self,
        pair: &JoinPair<'_>,
        outer: &Rc<Path>,
        inner: &Rc<Path>,
        keys: &[Rc<Clause>],
        found: &mut Candidates,
    ) -> PgResult<()> {
        let settings = self.builder.ctx.settings;
        let needed = outer.required_outer.union(&inner.required_outer);
        let least = PathSummary {
            startup: outer.startup + inner.total,
            total: outer.total + inner.total,
            rows: pair.rows,
            outer: &needed,
            order: &[],
        };
        if found.rules_out(&least) {
            return Ok(());
        }
        let rest = clauses_except(&pair.clauses, keys);
        let quals = self.clauses_cost(rest.iter().chain(&pair.filter))?;
        let charged = if settings.has_runtime_join_filters { &keys[..1] } else { keys };
        let key_cost = self.clauses_cost(charged)?.total;
        let hash = HashCosting {
            keys: charged.len() as f64,
            key_cost,
            inner_distinct: self.inner_distinct(pair, keys)?,
            key_matches: self.key_matches(outer, inner, keys)?,
            anti: pair.join == JoinType::Anti,
        };
        let costing = JoinCosting { settings, quals, single_match: pair.factors, indexed: false };
        let mut cost = if settings.hashes_smaller_side && pair.join.hashes_outer(outer.rows, inner.rows) {
            let hash = HashCosting { key_cost: 0.0, key_matches: outer.rows, ..hash };
            let turned =
                join_cost::hash_join(&JoinCosting { single_match: None, ..costing }, &hash, inner, outer);
            Cost { startup: turned.total, ..turned }
        } else {
            join_cost::hash_join(&costing, &hash, outer, inner)
        };
        if !pair.methods.hash {
            cost.startup += DISABLE_COST;
            cost.total += DISABLE_COST;
        }
        found.consider(pair, &PathSummary { startup: cost.startup, total: cost.total, ..least }, || {
            PathKind::Hash { join: self.join_path(pair, outer, inner, rest), keys: keys.to_vec() }
        });
        Ok(())
    }

    /// Returns the highest known number of distinct values among the inner keys.
    fn inner_distinct(&self, pair: &JoinPair<'_>, keys: &[Rc<Clause>]) -> PgResult<Option<f64>> {
        let mut best: Option<f64> = None;
        for clause in keys {
            let Some((left, right)) = clause.sides() else { continue };
            let inner = if clause.left_is_outer(pair.outer, pair.inner) == Some(true) { right } else { left };
            let known = self.column_stat_data(inner)?.is_some_and(|facts| {
                facts.unique || facts.is_bool || facts.stats.is_some() || facts.tuples < 200.0
            });
            if known {
                let distinct = self.distinct_values(inner)?.0;
                best = Some(best.map_or(distinct, |known: f64| known.max(distinct)));
            }
        }
        Ok(best)
    }

    fn key_matches<'c>(
        &self,
        outer: &Path,
        inner: &Path,
        keys: impl IntoIterator<Item = &'c Rc<Clause>>,
    ) -> PgResult<f64> {
        let mut matches = outer.rows * inner.rows;
        for clause in keys {
            matches *= self.clause_selectivity(clause)?;
        }
        Ok(clamp_rows(matches))
    }
}

fn clauses_except(clauses: &[Rc<Clause>], keys: &[Rc<Clause>]) -> Vec<Rc<Clause>> {
    clauses.iter().filter(|clause| !keys.iter().any(|key| Rc::ptr_eq(key, clause))).cloned().collect()
}

/// Returns the join clauses that a parameterized path tests itself.
fn enforced_clauses(path: &Path) -> Vec<Rc<Clause>> {
    match &path.kind {
        PathKind::IndexScan { conditions, filter, .. } => conditions
            .iter()
            .map(|condition| condition.clause.clone())
            .chain(filter.iter().cloned())
            .collect(),
        PathKind::BitmapHeap { filter, bitmap, tested, .. } => {
            let mut all = [&filter[..], tested].concat();
            bitmap.clauses(&mut all);
            all
        }
        PathKind::SeqScan { clauses, .. }
        | PathKind::Subquery { clauses, .. }
        | PathKind::Function { clauses, .. }
        | PathKind::Values { clauses, .. }
        | PathKind::Cte { clauses, .. } => clauses.clone(),
        PathKind::Remote(remote) => [&remote.pushed_clauses[..], &remote.filter[..]].concat(),
        PathKind::Append { tested, .. } | PathKind::TidScan { conditions: tested, .. } => tested.clone(),
        PathKind::Material(sub) | PathKind::Memoize { sub, .. } => enforced_clauses(sub),
        _ => Vec::new(),
    }
}

fn is_hash_key(pair: &JoinPair<'_>, clause: &Clause) -> bool {
    clause.left_is_outer(pair.outer, pair.inner).is_some()
        && clause.equality.as_ref().is_some_and(|equality| equality.hashable)
}
