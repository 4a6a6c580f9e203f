//! Builds the paths that join two sets of relations: nested loops, hash joins and merge joins.
//!
//! This follows `add_paths_to_joinrel` in PostgreSQL's src/backend/optimizer/path/joinpath.c.

mod candidates;
mod memoize;
mod merge;
mod nested_loop;

use self::candidates::CandidatePaths;
use super::hinted::joins::JoinMethods;
use super::join_search::LegalJoin;
use super::order::DISABLE_COST;
use crate::join::JoinType;
use crate::planner::conditions::clause::{Clause, ClauseList};
use crate::planner::estimate::cost::{self, Cost, clamp_rows, clauses_cost};
use crate::planner::estimate::join_cost::{self, HashJoinCostInputs, JoinCostInputs, MergeJoinCostInputs};
use crate::planner::estimate::join_size::{JoinSize, SemiJoinMatchFactors, own_and_filter_clauses};
use crate::planner::level::{BaseRelKind, JoinRel, LevelPlanner, SpecialJoin};
use crate::planner::path::{self, JoinPath, Path, PathKey, PathKind, PathSummary, SortItem};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use std::rc::Rc;

/// One ordered pair of inputs to be joined.
struct JoinPair<'s> {
    join_type: JoinType,
    outer: &'s RelSet,
    inner: &'s RelSet,
    join_relids: &'s RelSet,
    outer_paths: Vec<Rc<Path>>,
    inner_paths: Vec<Rc<Path>>,
    /// The relations outside the join that the two inputs refer to laterally.
    outside_lateral_rels: RelSet,
    /// For a full join, the relations that its inputs refer to laterally. A full join cannot be a nested loop, so its
    /// hash or merge join is repeated for each row of those relations.
    full_join_lateral_rels: RelSet,
    /// Conditions tested while matching.
    clauses: ClauseList,
    /// Conditions tested after null extension.
    filter: ClauseList,
    rows: f64,
    width: i32,
    stops_at_first_match: bool,
    methods: JoinMethods,
    match_factors: Option<SemiJoinMatchFactors>,
}

impl LevelPlanner<'_, '_> {
    /// Adds a path for every way to join two sets of relations to the relation that represents their join.
    pub(crate) fn add_join_paths(
        &mut self,
        left: &RelSet,
        right: &RelSet,
        legal: &LegalJoin,
    ) -> PgResult<()> {
        let joined = left.union(right);
        let (left, right) = if legal.is_reversed { (right, left) } else { (left, right) };
        let join = legal.join_type();
        let clauses = self.clauses_between(left, right)?;
        if !self.join_rels.contains_key(&joined) {
            let (left_rel, right_rel) = (&self.join_rels[left], &self.join_rels[right]);
            let width = left_rel.width + right_rel.width;
            let mut rows = self.join_size(join, right_rel.rows, (left, right), &clauses)?.rows(left_rel.rows);
            if let Some(hints) = &mut self.join_hints {
                rows = hints.corrected_rows(left, right, rows);
            }
            self.join_rels.insert(joined.clone(), JoinRel { rows, width, paths: Vec::new() });
        }
        self.add_paths_in_both_directions(left, right, legal, &clauses)?;
        self.add_remote_join([left, right], join, &clauses)?;
        self.add_partitionwise_join([left, right], legal, &clauses)
    }

    /// Adds the join paths of two sets of relations, trying each as the outer side. For an outer, semi or anti join,
    /// `right` is its right side.
    pub(crate) fn add_paths_in_both_directions(
        &mut self,
        left: &RelSet,
        right: &RelSet,
        legal: &LegalJoin,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        let join = legal.join_type();
        match join {
            JoinType::Inner => {
                self.add_paths_for_pair(left, right, JoinType::Inner, clauses)?;
                self.add_paths_for_pair(right, left, JoinType::Inner, clauses)
            }
            JoinType::Left => {
                self.add_paths_for_pair(left, right, JoinType::Left, clauses)?;
                self.add_paths_for_pair(right, left, JoinType::Right, clauses)
            }
            JoinType::Full => {
                self.add_paths_for_pair(left, right, JoinType::Full, clauses)?;
                self.add_paths_for_pair(right, left, JoinType::Full, clauses)
            }
            JoinType::Semi => {
                let special = legal.special_join.as_ref().expect("a semi join is special");
                self.add_semi_join_paths(left, right, special, clauses)
            }
            _ => self.add_paths_for_pair(left, right, join, clauses),
        }
    }

    /// Adds the paths of a semi join: as a semi join, and as an inner join with the right side deduplicated.
    fn add_semi_join_paths(
        &mut self,
        left: &RelSet,
        right: &RelSet,
        special: &SpecialJoin,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        /// The factor by which a number of distinct values that was estimated from a sample may be wrong.
        const N_DISTINCT_ERROR_FACTOR: f64 = 10.0;
        let is_direct = special.min_left.is_subset_of(left) && special.min_right.is_subset_of(right);
        if is_direct {
            self.add_paths_for_pair(left, right, JoinType::Semi, clauses)?;
        }
        if special.right != *right {
            return Ok(());
        }
        let Some(unique) = self.unique_path(right, special)? else { return Ok(()) };
        // Hashing the smaller left side avoids deduplicating the right side.
        let max_rows = self.join_rels[right].rows.min(unique.rows * N_DISTINCT_ERROR_FACTOR);
        if is_direct
            && self.builder.ctx.settings.semi_joins_hash_smaller_side
            && self.join_rels[left].rows < max_rows
        {
            return Ok(());
        }
        let left_paths = self.join_rels[left].paths.clone();
        let unique = vec![unique];
        self.add_join_paths_for_inputs(
            left,
            right,
            JoinType::Inner,
            clauses,
            left_paths.clone(),
            unique.clone(),
        )?;
        self.add_join_paths_for_inputs(right, left, JoinType::Inner, clauses, unique, left_paths)
    }

    /// Returns a path for the right side of a semi join with duplicates removed (`create_unique_path`).
    fn unique_path(&mut self, right: &RelSet, special: &SpecialJoin) -> PgResult<Option<Rc<Path>>> {
        let Some(keys) = &special.semi_join_keys else { return Ok(None) };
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
        let costs = cost::AggregateCosts { transition: Cost::default(), final_functions: Cost::default() };
        let input = (&*sub, f64::from(sub.width));
        let strategy = crate::aggregate::AggStrategy::Hashed;
        let cost = cost::aggregate_cost(settings, strategy, &costs, items.len(), groups, input);
        let disabled = if settings.enable_hashagg { 0.0 } else { DISABLE_COST };
        Ok(Some(Rc::new(Path {
            relids: sub.relids.clone(),
            required_outer: sub.required_outer.clone(),
            rows: groups,
            startup_cost: cost.startup + disabled,
            total_cost: cost.total + disabled,
            width: sub.width,
            order: Vec::new(),
            kind: PathKind::Distinct { input: sub, keys: items },
        })))
    }

    /// The clauses that become testable when these two sets are joined.
    fn clauses_between(&mut self, left: &RelSet, right: &RelSet) -> PgResult<Vec<Rc<Clause>>> {
        let joined = left.union(right);
        let mut clauses: Vec<Rc<Clause>> = Vec::new();
        for clause in self.external_join_clauses(left).chain(self.external_join_clauses(right)) {
            if clause.required_relids.is_subset_of(&joined)
                && !clauses.iter().any(|known| known.serial_number == clause.serial_number)
            {
                clauses.push(clause.clone());
            }
        }
        clauses.extend(self.implied_join_clauses(left, right)?);
        Ok(clauses)
    }

    fn add_paths_for_pair(
        &mut self,
        outer: &RelSet,
        inner: &RelSet,
        join: JoinType,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        let outer_paths = self.join_rels[outer].paths.clone();
        let inner_paths = self.join_rels[inner].paths.clone();
        self.add_join_paths_for_inputs(outer, inner, join, clauses, outer_paths, inner_paths)
    }

    fn add_join_paths_for_inputs(
        &mut self,
        outer: &RelSet,
        inner: &RelSet,
        join_type: JoinType,
        clauses: &[Rc<Clause>],
        outer_paths: Vec<Rc<Path>>,
        inner_paths: Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let joined = outer.union(inner);
        let rel = &self.join_rels[&joined];
        let (rows, width) = (rel.rows, rel.width);
        let (own, filter) = own_and_filter_clauses(join_type, clauses);
        let unique = matches!(join_type, JoinType::Inner | JoinType::Left | JoinType::Full | JoinType::Right)
            && self.is_inner_unique(inner, outer, &own)?;
        let stops_at_first_match = unique && join_type != JoinType::Right && join_type != JoinType::Full;
        let match_factors = if stops_at_first_match || matches!(join_type, JoinType::Semi | JoinType::Anti) {
            let inner_rows = self.join_rels[inner].rows;
            Some(self.match_factors((outer, inner), inner_rows, &own)?)
        } else {
            None
        };
        let outside_lateral_rels = self.outside_lateral_rels(&joined);
        let pair = JoinPair {
            join_type,
            outer,
            inner,
            join_relids: &joined,
            outer_paths,
            inner_paths,
            full_join_lateral_rels: if join_type == JoinType::Full {
                outside_lateral_rels.clone()
            } else {
                RelSet::new()
            },
            outside_lateral_rels,
            clauses: own,
            filter,
            rows,
            width,
            stops_at_first_match,
            methods: self.join_methods(outer, inner),
            match_factors,
        };
        let paths =
            std::mem::take(&mut self.join_rels.get_mut(&joined).expect("made before its paths").paths);
        let mut found = CandidatePaths { paths, considers_startup_cost: self.tuple_fraction > 0.0 };
        self.add_sorted_merge_join_paths(&pair, &mut found)?;
        self.add_nested_loop_paths(&pair, &mut found)?;
        self.add_hash_join_paths(&pair, &mut found)?;
        self.join_rels.get_mut(&joined).expect("made before its paths").paths = found.paths;
        Ok(())
    }

    /// Whether at most one row of `inner` can match: it is a table with a unique index all of whose
    /// columns are compared (`innerrel_is_unique`).
    fn is_inner_unique(&self, inner: &RelSet, outer: &RelSet, clauses: &[Rc<Clause>]) -> PgResult<bool> {
        let Some(range) = inner.only_member() else { return Ok(false) };
        let base = &self.base_rels[&range];
        if !matches!(base.kind, BaseRelKind::Table { .. }) {
            return Ok(false);
        }
        let compared = |attno: i16, family, collation| {
            clauses.iter().chain(&base.restrictions).any(|clause| {
                let Some(equality) = &clause.equality else { return false };
                let Some((left, right)) = clause.operands() else { return false };
                let is_column = |expr: &Expr| {
                    matches!(crate::planner::conditions::equivalence::strip_relabel(expr), Expr::Var(var) if var.rt == range && var.attno == attno)
                };
                equality.families.contains(&family)
                    && self.builder.collations_have_same_equality(collation, clause.collation())
                    && ((is_column(left) && clause.right_relids.is_subset_of(outer))
                        || (is_column(right) && clause.left_relids.is_subset_of(outer)))
            })
        };
        Ok(base.indexes.iter().any(|index| {
            index.unique
                && index.immediate
                && index.valid
                && index.predicate.is_none()
                && index.columns[..index.key_column_count].iter().all(|column| {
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
            join_type: pair.join_type,
            clauses,
            filter: pair.filter.to_vec(),
            stops_at_first_match: pair.stops_at_first_match,
        }
    }

    fn is_table_scan(&self, path: &Path) -> bool {
        let base = path.relids.only_member().and_then(|range| self.base_rels.get(&range));
        base.is_some_and(|base| {
            matches!(base.kind, BaseRelKind::Table { .. } | BaseRelKind::InheritanceTree { .. })
        })
    }

    fn add_hash_join_paths(&self, pair: &JoinPair<'_>, found: &mut CandidatePaths) -> PgResult<()> {
        let keys: ClauseList =
            pair.clauses.iter().filter(|clause| is_hash_key(pair, clause)).cloned().collect();
        if keys.is_empty() {
            return Ok(());
        }
        let Some(inner) = path::cheapest_for_outer_rels(&pair.inner_paths, &pair.full_join_lateral_rels)
        else {
            return Ok(());
        };
        let cheapest = path::cheapest_for_outer_rels(&pair.outer_paths, &pair.full_join_lateral_rels);
        let quickest = (self.tuple_fraction > 0.0)
            .then(|| path::cheapest_startup(&pair.outer_paths))
            .flatten()
            .filter(|quickest| !cheapest.is_some_and(|cheapest| Rc::ptr_eq(cheapest, quickest)));
        for outer in cheapest.into_iter().chain(quickest) {
            self.try_hash_join_path(pair, outer, inner, &keys, found)?;
        }
        Ok(())
    }

    fn try_hash_join_path(
        &self,
        pair: &JoinPair<'_>,
        outer: &Rc<Path>,
        inner: &Rc<Path>,
        keys: &[Rc<Clause>],
        found: &mut CandidatePaths,
    ) -> PgResult<()> {
        let settings = self.builder.ctx.settings;
        let needed = outer.required_outer.union(&inner.required_outer);
        let least = PathSummary {
            startup_cost: outer.startup_cost + inner.total_cost,
            total_cost: outer.total_cost + inner.total_cost,
            rows: pair.rows,
            required_outer: &needed,
            order: &[],
        };
        if found.would_reject(&least) {
            return Ok(());
        }
        let rest = non_key_clauses(&pair.clauses, keys);
        let qual_cost = clauses_cost(self.builder, rest.iter().chain(&pair.filter))?;
        let charged = if settings.has_runtime_join_filters { &keys[..1] } else { keys };
        let key_cost = clauses_cost(self.builder, charged)?.total;
        let hash = HashJoinCostInputs {
            key_count: charged.len() as f64,
            key_cost,
            inner_distinct_keys: self.max_inner_key_distinct_count(pair, keys)?,
            matching_pairs: self.matching_pair_count(outer, inner, keys)?,
            is_anti_join: pair.join_type == JoinType::Anti,
        };
        let costing = JoinCostInputs {
            settings,
            qual_cost,
            match_factors: pair.match_factors,
            inner_uses_index: false,
        };
        let mut cost = if settings.semi_joins_hash_smaller_side
            && pair.join_type.hashes_outer_side(outer.rows, inner.rows)
        {
            let hash = HashJoinCostInputs { key_cost: 0.0, matching_pairs: outer.rows, ..hash };
            let turned = join_cost::hash_join_cost(
                &JoinCostInputs { match_factors: None, ..costing },
                &hash,
                inner,
                outer,
            );
            Cost { startup: turned.total, ..turned }
        } else {
            join_cost::hash_join_cost(&costing, &hash, outer, inner)
        };
        if !pair.methods.allows_hash_join {
            cost.startup += DISABLE_COST;
            cost.total += DISABLE_COST;
        }
        found.add_unless_dominated(
            pair,
            &PathSummary { startup_cost: cost.startup, total_cost: cost.total, ..least },
            || PathKind::Hash {
                join: self.join_path(pair, outer, inner, rest.to_vec()),
                hash_clauses: keys.to_vec(),
            },
        );
        Ok(())
    }

    /// Returns the largest number of distinct values that any of the inner side's join keys is known to have.
    fn max_inner_key_distinct_count(
        &self,
        pair: &JoinPair<'_>,
        keys: &[Rc<Clause>],
    ) -> PgResult<Option<f64>> {
        let mut best: Option<f64> = None;
        for clause in keys {
            let Some((left, right)) = clause.operands() else { continue };
            let inner = if clause.left_is_outer(pair.outer, pair.inner) == Some(true) { right } else { left };
            let known = self.column_stat_data(inner)?.is_some_and(|facts| {
                facts.is_unique || facts.is_bool || facts.stats.is_some() || facts.tuples < 200.0
            });
            if known {
                let distinct = self.distinct_values(inner)?.0;
                best = Some(best.map_or(distinct, |known: f64| known.max(distinct)));
            }
        }
        Ok(best)
    }

    fn matching_pair_count<'c>(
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

fn non_key_clauses(clauses: &[Rc<Clause>], keys: &[Rc<Clause>]) -> ClauseList {
    clauses.iter().filter(|clause| !keys.iter().any(|key| Rc::ptr_eq(key, clause))).cloned().collect()
}

/// Returns the join clauses that a parameterized path tests itself.
fn enforced_join_clauses(path: &Path) -> Vec<Rc<Clause>> {
    match &path.kind {
        PathKind::IndexScan { conditions, filter, .. } => conditions
            .iter()
            .map(|condition| condition.clause.clone())
            .chain(filter.iter().cloned())
            .collect(),
        PathKind::BitmapHeap { filter, bitmap, implied_clauses, .. } => {
            let mut all = [&filter[..], implied_clauses].concat();
            bitmap.collect_clauses(&mut all);
            all
        }
        PathKind::SeqScan { clauses, .. }
        | PathKind::Subquery { clauses, .. }
        | PathKind::Function { clauses, .. }
        | PathKind::Values { clauses, .. }
        | PathKind::Cte { clauses, .. } => clauses.clone(),
        PathKind::Remote(remote) => [&remote.pushed_clauses[..], &remote.filter[..]].concat(),
        PathKind::Append { enforced_clauses: tested, .. } | PathKind::TidScan { conditions: tested, .. } => {
            tested.clone()
        }
        PathKind::Material(input) | PathKind::Memoize { input, .. } => enforced_join_clauses(input),
        _ => Vec::new(),
    }
}

fn is_hash_key(pair: &JoinPair<'_>, clause: &Clause) -> bool {
    clause.left_is_outer(pair.outer, pair.inner).is_some()
        && clause.equality.as_ref().is_some_and(|equality| equality.hashable)
}
