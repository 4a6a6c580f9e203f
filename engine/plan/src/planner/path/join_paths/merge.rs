//! Merge join paths: the choice of sort orders for the inputs, and their costs.

use super::*;
use crate::builder::Builder;
use crate::planner::conditions::equivalence::key::{EQUAL_STRATEGY, LESS_STRATEGY, are_directly_comparable};
use crate::planner::conditions::equivalence::{EquivalenceClass, strip_relabel};
use crate::planner::estimate::cost::clauses_cost;
use redoubt_functions::Oid;
use redoubt_version::is_built_in;
use smallvec::SmallVec;

/// The clauses that a merge join merges by, each with its sort key.
type MergeKeys = SmallVec<(PathKey, Rc<Clause>), 4>;

impl LevelPlanner<'_, '_> {
    /// Returns the leading keys of a join's order that a later merge join or the steps above the joins could use. Each
    /// other order would keep a path of its own, and multiply the candidates of all joins above it.
    pub(super) fn useful_join_order<'o>(&self, pair: &JoinPair<'_>, order: &'o [PathKey]) -> &'o [PathKey] {
        let is_useful = |key: &&PathKey| {
            let class = &self.equivalence_classes[key.equivalence_class];
            self.query_order.iter().any(|wanted| wanted.equivalence_class == key.equivalence_class)
                || !class
                    .merge_partners
                    .get_or_init(|| self.merge_partners(class))
                    .is_subset_of(pair.join_relids)
        };
        &order[..order.iter().take_while(is_useful).count()]
    }

    /// Returns the relations of a class, and those that are joined to one of its members by an equality outside the
    /// class, such as an outer join's.
    fn merge_partners(&self, class: &EquivalenceClass) -> RelSet {
        let mut partners = class.relids.clone();
        let bases = class.relids.iter().filter_map(|range| self.base_rels.get(&range));
        for clause in bases.flat_map(|base| &base.join_clauses).filter(|clause| clause.equality.is_some()) {
            let is_member = |side| class.find_member(strip_relabel(side)).is_some();
            if clause.operands().is_some_and(|(left, right)| is_member(left) || is_member(right)) {
                partners.union_with(&clause.required_relids);
            }
        }
        partners
    }

    /// Creates an equivalence class for each operand of an outer join's equalities, which otherwise belong to no class.
    /// Index scans then keep their sort order for a merge join. This is done only in two cases that have no good
    /// alternative. One is that hash joins are disabled. The other is fetching the first rows of a full join, which
    /// cannot be a nested loop.
    pub(crate) fn add_outer_join_merge_classes(&mut self) -> PgResult<()> {
        let may_hash = self.builder.ctx.settings.enable_hashjoin;
        let merged = self
            .special_joins
            .iter()
            .filter(|join| !may_hash || join.join_type == JoinType::Full && self.tuple_fraction > 0.0);
        let clauses = merged
            .flat_map(|join| self.external_join_clauses(&join.left))
            .filter(|clause| !clause.is_pushed_down);
        for clause in Vec::from_iter(clauses.cloned()) {
            let (Some(equality), Some((left, right))) = (&clause.equality, clause.operands()) else {
                continue;
            };
            for (side, type_oid) in [left, right].into_iter().zip(equality.outer_and_inner_types(true)) {
                if let (Expr::Var(_), Some(&family)) = (strip_relabel(side), equality.families.first()) {
                    let class =
                        self.equivalence_class_for_sort(side, (family, type_oid), clause.collation())?;
                    self.equivalence_classes[class].is_outer_join_key = true;
                }
            }
        }
        Ok(())
    }

    /// Adds merge joins of the cheapest inputs, with sorts where needed.
    pub(super) fn add_sorted_merge_join_paths(
        &mut self,
        pair: &JoinPair<'_>,
        found: &mut CandidatePaths,
    ) -> PgResult<()> {
        let mergeable: ClauseList = pair
            .clauses
            .iter()
            .filter(|clause| {
                clause.left_is_outer(pair.outer, pair.inner).is_some()
                    && clause.equality.as_ref().is_some_and(|equality| !equality.families.is_empty())
            })
            .cloned()
            .collect();
        // A right or full merge join can test only its keys, and conditions that are constant for all rows.
        let rest = non_key_clauses(&pair.clauses, &mergeable);
        let constant = rest.iter().all(|clause| clause.relids.is_empty());
        // A full join without keys compares all pairs of rows. Only a merge join can then find the unmatched ones.
        let everything = pair.join_type == JoinType::Full && mergeable.is_empty();
        if mergeable.is_empty() && !everything
            || matches!(pair.join_type, JoinType::Right | JoinType::Full) && !constant
        {
            return Ok(());
        }
        let (Some(outer), Some(inner)) = (
            path::cheapest_for_outer_rels(&pair.outer_paths, &pair.full_join_lateral_rels).cloned(),
            path::cheapest_for_outer_rels(&pair.inner_paths, &pair.full_join_lateral_rels).cloned(),
        ) else {
            return Ok(());
        };
        if everything {
            return self.try_merge_join_path(pair, &outer, &inner, &[], found);
        }
        let mut keys = MergeKeys::new();
        for clause in &mergeable {
            if let Some(key) = self.merge_key(pair, clause)? {
                keys.push((key, clause.clone()));
            }
        }
        if keys.is_empty() {
            return Ok(());
        }
        self.try_merge_join_path(pair, &outer, &inner, &keys, found)?;
        for leading in 1..keys.len() {
            let mut rotated = keys.clone();
            let key = rotated.remove(leading);
            rotated.insert(0, key);
            self.try_merge_join_path(pair, &outer, &inner, &rotated, found)?;
        }
        // Inputs that are in a useful order already.
        for outer in
            pair.outer_paths.iter().filter(|path| path.required_outer.is_empty() && !path.order.is_empty())
        {
            let usable = keys_in_order(&keys, &outer.order);
            if !usable.is_empty() {
                for inner in pair.inner_paths.iter().filter(|path| path.required_outer.is_empty()) {
                    self.try_merge_join_path(pair, outer, inner, &usable, found)?;
                }
            }
        }
        for inner in
            pair.inner_paths.iter().filter(|path| path.required_outer.is_empty() && !path.order.is_empty())
        {
            let usable = keys_in_order(&keys, &inner.order);
            if !usable.is_empty() {
                self.try_merge_join_path(pair, &outer, inner, &usable, found)?;
            }
        }
        Ok(())
    }

    /// Returns the sort key that a mergeable clause requires of both inputs.
    fn merge_key(&mut self, pair: &JoinPair<'_>, clause: &Rc<Clause>) -> PgResult<Option<PathKey>> {
        let Some((left, right)) = clause.operands() else { return Ok(None) };
        let Some(equality) = &clause.equality else { return Ok(None) };
        let collation = clause.collation();
        let family = equality.families[0];
        let left_is_outer = clause.left_is_outer(pair.outer, pair.inner) == Some(true);
        let (outer, types) =
            (if left_is_outer { left } else { right }, equality.outer_and_inner_types(left_is_outer));
        if !are_directly_comparable(types)
            && (equality.hashable || !can_merge_cross_type(self.builder, pair, clause, family, types)?)
        {
            return Ok(None);
        }
        let class = match clause.equivalence_class {
            Some(class) => class,
            None => self.equivalence_class_for_sort(outer, (family, types[0]), collation)?,
        };
        let equivalence_class = self.canonical_class(class);
        let wanted = self.query_order.iter().find(|key| key.equivalence_class == equivalence_class);
        let (descending, nulls_first) =
            wanted.map_or((false, false), |key| (key.descending, key.nulls_first));
        Ok(Some(PathKey { equivalence_class, family, descending, nulls_first }))
    }

    fn try_merge_join_path(
        &self,
        pair: &JoinPair<'_>,
        outer: &Rc<Path>,
        inner: &Rc<Path>,
        keys: &[(PathKey, Rc<Clause>)],
        found: &mut CandidatePaths,
    ) -> PgResult<()> {
        let settings = self.builder.ctx.settings;
        let clauses = || keys.iter().map(|(_, clause)| clause);
        let order = outer_sort_order(keys);
        let rest = || pair.clauses.iter().filter(|clause| !clauses().any(|key| Rc::ptr_eq(key, clause)));
        if matches!(pair.join_type, JoinType::Right | JoinType::Full)
            && rest().any(|clause| !clause.relids.is_empty())
        {
            return Ok(());
        }
        let sort_outer = !path::order_satisfies(&outer.order, &order);
        let needed = outer.required_outer.union(&inner.required_outer);
        let matching_pairs = self.matching_pair_count(outer, inner, clauses())?;
        let least = PathSummary {
            startup_cost: inner.startup_cost + if sort_outer { outer.total_cost } else { outer.startup_cost },
            total_cost: outer.total_cost + inner.total_cost + settings.cpu_tuple_cost * matching_pairs,
            rows: pair.rows,
            required_outer: &needed,
            order: match pair.join_type {
                JoinType::Full | JoinType::Right => &[],
                _ => self.useful_join_order(pair, if sort_outer { &order } else { &outer.order }),
            },
        };
        if found.would_reject(&least) {
            return Ok(());
        }
        let sort_inner = !self.has_inner_order(pair, inner, keys);
        let qual_cost = clauses_cost(self.builder, rest().chain(&pair.filter))?;
        let key_cost = clauses_cost(self.builder, clauses())?.total;
        let merge = MergeJoinCostInputs {
            sort_outer,
            sort_inner,
            key_cost,
            matching_pairs,
            skip_mark_restore: (pair.stops_at_first_match
                || matches!(pair.join_type, JoinType::Semi | JoinType::Anti))
                && rest().next().is_none(),
        };
        let costing = JoinCostInputs {
            settings,
            qual_cost,
            match_factors: pair.match_factors,
            inner_uses_index: false,
        };
        let (mut cost, materialize_inner) = join_cost::merge_join_cost(&costing, &merge, outer, inner);
        let sorts = f64::from(u8::from(sort_outer) + u8::from(sort_inner));
        if !settings.enable_sort && sorts > 0.0 {
            cost.startup += DISABLE_COST * sorts;
            cost.total += DISABLE_COST * sorts;
        }
        if !pair.methods.allows_merge_join {
            cost.startup += DISABLE_COST;
            cost.total += DISABLE_COST;
        }
        found.add_unless_dominated(
            pair,
            &PathSummary { startup_cost: cost.startup, total_cost: cost.total, ..least },
            || PathKind::Merge {
                join: self.join_path(pair, outer, inner, rest().cloned().collect()),
                merge_clauses: clauses().cloned().collect(),
                order: keys.iter().map(|(key, _)| *key).collect(),
                sort_outer,
                sort_inner,
                materialize_inner,
            },
        );
        Ok(())
    }

    /// Whether the inner path is sorted by the merge keys. For a clause that is in no equivalence class, such as an
    /// outer join's, the path key describes only the outer operand.
    fn has_inner_order(&self, pair: &JoinPair<'_>, inner: &Path, keys: &[(PathKey, Rc<Clause>)]) -> bool {
        let mut order: SmallVec<PathKey, 4> = SmallVec::new();
        for (key, clause) in keys {
            let Some((left, right)) = clause.operands() else { return false };
            let side = strip_relabel(if clause.left_is_outer(pair.outer, pair.inner) == Some(true) {
                right
            } else {
                left
            });
            let class = match self.equivalence_classes[key.equivalence_class].find_member(side) {
                Some(_) => Some(key.equivalence_class),
                None => self
                    .find_class(side, &[key.family], clause.collation())
                    .filter(|class| self.equivalence_classes[*class].is_outer_join_key),
            };
            let Some(equivalence_class) = class else { return false };
            if !order.iter().any(|known| known.equivalence_class == equivalence_class) {
                order.push(PathKey { equivalence_class, ..*key });
            }
        }
        path::order_satisfies(&inner.order, &order)
    }
}

/// Whether a merge join can compare keys of two different types by calling the operator family's operators. Operators
/// that depend on the time zone are not monotonic at daylight saving transitions. They are therefore used only for a
/// full join, which has no alternative.
fn can_merge_cross_type(
    builder: &Builder<'_>,
    pair: &JoinPair<'_>,
    clause: &Clause,
    family: Oid,
    [outer, inner]: [Oid; 2],
) -> PgResult<bool> {
    let is_immutable = clause.operator_call().is_some_and(|(call, _)| call.properties.is_immutable());
    let operator = |strategy| builder.ctx.catalog.btree_operator(family, strategy, outer, inner);
    Ok((is_immutable || pair.join_type == JoinType::Full)
        && is_built_in(family)
        && operator(LESS_STRATEGY)? != 0
        && operator(EQUAL_STRATEGY)? != 0)
}

/// Returns the order that the outer input needs: the merge keys, with each equivalence class only once.
#[inline]
fn outer_sort_order(keys: &[(PathKey, Rc<Clause>)]) -> SmallVec<PathKey, 4> {
    let mut order: SmallVec<PathKey, 4> = SmallVec::new();
    for (key, _) in keys {
        if !order.iter().any(|known| known.equivalence_class == key.equivalence_class) {
            order.push(*key);
        }
    }
    order
}

/// Returns the merge keys that match a prefix of `order`, in that order.
fn keys_in_order(keys: &[(PathKey, Rc<Clause>)], order: &[PathKey]) -> MergeKeys {
    let mut result = MergeKeys::new();
    for have in order {
        let known = result.len();
        let matching = keys
            .iter()
            .filter(|(key, _)| key.equivalence_class == have.equivalence_class && key.family == have.family);
        result.extend(matching.map(|(_, clause)| (*have, clause.clone())));
        if result.len() == known {
            break;
        }
    }
    result
}
