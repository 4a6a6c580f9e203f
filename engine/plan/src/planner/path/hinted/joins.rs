//! Hints for the joins of one query level: methods, order and row counts.

use crate::hints::{Hint, HintKind, HintMethodSet, RowEstimateCorrection};
use crate::metadata::PlannerSettings;
use crate::planner::conditions::deconstruct::JoinItem;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{self, JoinPath, Path, PathKind};
use crate::planner::relset::RelSet;
use redoubt_error::{PgResult, propagate_transient_error};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The join hints whose tables all belong to this query level.
#[derive(Default)]
pub(crate) struct JoinHints {
    /// The join method hints, keyed by the tables of the join.
    method_hints: FxHashMap<RelSet, Arc<Hint>>,
    memoize_hints: FxHashMap<RelSet, Arc<Hint>>,
    order: Option<HintedJoinOrder>,
    row_corrections: Vec<ResolvedRowsHint>,
}

/// The join order that a `Leading` hint requests.
struct HintedJoinOrder {
    hint: Arc<Hint>,
    joins: Vec<[RelSet; 2]>,
    fixes_outer_side: bool,
    /// The hinted joins that are only possible with their sides swapped, each given as its set of tables.
    joins_with_swapped_sides: Vec<RelSet>,
}

struct ResolvedRowsHint {
    hint: Arc<Hint>,
    tables: RelSet,
    correction: RowEstimateCorrection,
    /// The factor by which the `Rows` hint changed the row estimate of the join that consists of exactly the hint's
    /// tables.
    applied_row_factor: Option<f64>,
}

/// The join methods that settings and hints allow for one pair of inputs. The others get a cost penalty.
#[derive(Clone, Copy)]
pub(crate) struct JoinMethods {
    pub allows_nested_loop: bool,
    pub allows_hash_join: bool,
    pub allows_merge_join: bool,
    /// `Some(true)` if a hint forces Memoize on the inner side, `Some(false)` if one forbids it, and `None` without a
    /// hint.
    pub memoize_hint: Option<bool>,
}

impl JoinMethods {
    fn from_settings(settings: &PlannerSettings) -> JoinMethods {
        JoinMethods {
            allows_nested_loop: settings.enable_nestloop,
            allows_hash_join: settings.enable_hashjoin,
            allows_merge_join: settings.enable_mergejoin,
            memoize_hint: None,
        }
    }
}

impl HintedJoinOrder {
    /// Whether the `Leading` hint forbids this choice of outer and inner side, because it requests the opposite one.
    fn forbids(&self, outer: &RelSet, inner: &RelSet) -> bool {
        self.fixes_outer_side
            && self.joins.iter().any(|[first, second]| first == inner && second == outer)
            && !self.joins_with_swapped_sides.contains(&outer.union(inner))
    }
}

impl JoinHints {
    #[cold]
    fn restrict_methods(&self, mut allowed: JoinMethods, outer: &RelSet, inner: &RelSet) -> JoinMethods {
        let joined = outer.union(inner);
        if let Some(&HintKind::Join { methods, forces_methods, .. }) =
            self.method_hints.get(&joined).map(|hint| &hint.kind)
        {
            allowed.allows_nested_loop =
                methods.allows_method(forces_methods, HintMethodSet::NESTED_LOOP, allowed.allows_nested_loop);
            allowed.allows_hash_join =
                methods.allows_method(forces_methods, HintMethodSet::HASH_JOIN, allowed.allows_hash_join);
            allowed.allows_merge_join =
                methods.allows_method(forces_methods, HintMethodSet::MERGE_JOIN, allowed.allows_merge_join);
        }
        if let Some(&HintKind::Memoize { is_allowed, .. }) =
            self.memoize_hints.get(&joined).map(|hint| &hint.kind)
        {
            allowed.memoize_hint = Some(is_allowed);
        }
        if self.order.as_ref().is_some_and(|order| order.forbids(outer, inner)) {
            (allowed.allows_nested_loop, allowed.allows_hash_join, allowed.allows_merge_join) =
                (false, false, false);
        }
        allowed
    }

    /// Applies `Rows` hints to the row estimate for a new join of two sets of relations. A hint's correction also
    /// applies to every larger join that contains the hinted tables. It applies exactly once, regardless of the join
    /// order.
    #[cold]
    pub(crate) fn corrected_rows(&mut self, left: &RelSet, right: &RelSet, estimate: f64) -> f64 {
        let (joined, mut rows) = (left.union(right), estimate);
        for rule in self
            .row_corrections
            .iter()
            .filter(|rule| rule.tables != joined && rule.tables.is_subset_of(&joined))
        {
            if !rule.tables.is_subset_of(left) && !rule.tables.is_subset_of(right) {
                rows *= rule.applied_row_factor.unwrap_or(1.0);
            }
        }
        rows = clamp_rows(rows);
        let Some(rule) = self.row_corrections.iter_mut().find(|rule| rule.tables == joined) else {
            return rows;
        };
        let corrected = clamp_rows(rule.correction.apply(rows));
        rule.applied_row_factor = Some(corrected / rows);
        rule.hint.mark_used();
        corrected
    }

    /// Drops the hinted methods and directions that the best path does not follow. Returns whether there were any.
    fn drop_unfollowed_hints(&mut self, best: &Path) -> bool {
        let mut has_dropped = false;
        for (method, join) in joins_in_path(best) {
            let joined = join.outer.relids.union(&join.inner.relids);
            if let Some(&HintKind::Join { methods, .. }) =
                self.method_hints.get(&joined).map(|hint| &hint.kind)
                && !methods.contains(method)
            {
                self.method_hints.remove(&joined);
                has_dropped = true;
            }
            if let Some(order) = &mut self.order
                && order.forbids(&join.outer.relids, &join.inner.relids)
            {
                order.joins_with_swapped_sides.push(joined);
                has_dropped = true;
            }
        }
        has_dropped
    }

    /// Marks the hints that a path follows as used.
    fn mark_used_hints(&self, best: &Path) {
        let joins = joins_in_path(best);
        for (method, join) in &joins {
            let joined = join.outer.relids.union(&join.inner.relids);
            if let Some(hint) = self.method_hints.get(&joined)
                && matches!(hint.kind, HintKind::Join { methods, .. } if methods.contains(*method))
            {
                hint.mark_used();
            }
            let is_cached = matches!(join.inner.kind, PathKind::Memoize { .. });
            if let Some(hint) = self.memoize_hints.get(&joined)
                && matches!(hint.kind, HintKind::Memoize { is_allowed, .. } if is_allowed == is_cached)
            {
                hint.mark_used();
            }
        }
        let Some(order) = &self.order else { return };
        let is_made = |outer: &RelSet, inner: &RelSet| {
            joins.iter().any(|(_, join)| join.outer.relids == *outer && join.inner.relids == *inner)
        };
        if order.joins.iter().all(|[a, b]| is_made(a, b) || !order.fixes_outer_side && is_made(b, a)) {
            order.hint.mark_used();
        }
    }
}

/// Returns the joins in a path, each with its method. Joins of other query levels are left out.
fn joins_in_path(top: &Path) -> Vec<(HintMethodSet, &JoinPath)> {
    let (mut open, mut joins) = (vec![top], Vec::new());
    while let Some(path) = open.pop() {
        let (method, join) = match &path.kind {
            PathKind::NestLoop(join) => (HintMethodSet::NESTED_LOOP, join),
            PathKind::Hash { join, .. } => (HintMethodSet::HASH_JOIN, join),
            PathKind::Merge { join, .. } => (HintMethodSet::MERGE_JOIN, join),
            PathKind::Material(input)
            | PathKind::Memoize { input, .. }
            | PathKind::Distinct { input, .. } => {
                open.push(&**input);
                continue;
            }
            PathKind::Append { children, .. } => {
                open.extend(children.iter().map(|child| &**child));
                continue;
            }
            _ => continue,
        };
        open.extend([&*join.outer, &*join.inner]);
        joins.push((method, join));
    }
    joins
}

impl LevelPlanner<'_, '_> {
    /// Returns the join methods that settings and hints allow for a pair of inputs.
    #[inline]
    pub(crate) fn join_methods(&self, outer: &RelSet, inner: &RelSet) -> JoinMethods {
        let enabled = JoinMethods::from_settings(self.builder.ctx.settings);
        self.join_hints.as_ref().map_or(enabled, |hints| hints.restrict_methods(enabled, outer, inner))
    }

    /// Whether a `Leading` hint names tables of this query level. The hint may then join any of them, regardless of the
    /// collapse limits.
    pub(crate) fn has_hinted_order(&self) -> bool {
        self.builder.ctx.settings.hints.iter().flat_map(|hints| hints.active_hints()).any(|hint| {
            matches!(&hint.kind, HintKind::Leading { tables, .. } if self.resolve_hint_relation_names(hint, tables).is_some())
        })
    }

    /// Runs the join search for a statement that has hints.
    #[cold]
    pub(crate) fn join_with_hints(&mut self, items: &[JoinItem]) -> PgResult<RelSet> {
        self.join_hints = Some(Box::new(self.resolve_join_hints()));
        let before = (self.join_rels.clone(), self.remote_rels.clone(), self.partitioned_rels.clone());
        loop {
            let has_order = self.join_hints.as_ref().is_some_and(|hints| hints.order.is_some());
            let set =
                if has_order { self.join_with_leading_hint(items)? } else { self.plan_join_list(items)? };
            let best = path::cheapest_fractional(&self.join_rels[&set].paths, self.tuple_fraction).cloned();
            let (Some(hints), Some(best)) = (&mut self.join_hints, best) else { return Ok(set) };
            if !hints.drop_unfollowed_hints(&best) {
                hints.mark_used_hints(&best);
                return Ok(set);
            }
            // All paths of a join had the penalty, which masked the cost differences of the joins above it. Search
            // again.
            (self.join_rels, self.remote_rels, self.partitioned_rels) = before.clone();
        }
    }

    /// Runs the join search with the `Leading` hint. The hinted joins may each be legal, yet leave no way to join the
    /// remaining relations. The search then restarts without the hint.
    fn join_with_leading_hint(&mut self, items: &[JoinItem]) -> PgResult<RelSet> {
        let before = (self.join_rels.clone(), self.remote_rels.clone(), self.partitioned_rels.clone());
        if let Ok(set) = propagate_transient_error(self.plan_join_list(items))?
            && path::cheapest_total(&self.join_rels[&set].paths).is_some()
        {
            return Ok(set);
        }
        (self.join_rels, self.remote_rels, self.partitioned_rels) = before;
        self.join_hints = Some(Box::new(JoinHints { order: None, ..self.resolve_join_hints() }));
        self.plan_join_list(items)
    }

    /// Builds those joins of a `Leading` hint that can be formed from the relation sets in `sets`. In `sets`, each join
    /// replaces its two sides.
    #[cold]
    pub(crate) fn make_leading_joins(&mut self, sets: &mut Vec<RelSet>) -> PgResult<()> {
        let order = self.join_hints.as_ref().and_then(|hints| hints.order.as_ref());
        let joins = order.map(|order| order.joins.clone()).unwrap_or_default();
        for [left, right] in joins {
            if !sets.contains(&left) || !sets.contains(&right) {
                continue;
            }
            // No other relation can be joined first, so paths parameterized by other relations are worth keeping.
            self.join_search_rels = left.union(&right);
            let mut made = Vec::new();
            self.try_join(&left, &right, &mut made)?;
            if let Some(joined) = made.pop() {
                sets.retain(|set| !set.overlaps(&joined));
                sets.push(joined);
            }
        }
        Ok(())
    }

    fn resolve_join_hints(&self) -> JoinHints {
        let mut found = JoinHints::default();
        for hint in self.builder.ctx.settings.hints.iter().flat_map(|hints| hints.active_hints()) {
            let (HintKind::Join { tables, .. }
            | HintKind::Memoize { tables, .. }
            | HintKind::Leading { tables, .. }
            | HintKind::Rows { tables, .. }) = &hint.kind
            else {
                continue;
            };
            let Some(ranges) = self.resolve_hint_relation_names(hint, tables) else { continue };
            let set_of =
                |places: &std::ops::Range<usize>| RelSet::from_iter(ranges[places.clone()].iter().copied());
            let tables = set_of(&(0..ranges.len()));
            match &hint.kind {
                HintKind::Leading { joins, fixes_outer_side, .. } => {
                    let joins = joins.iter().map(|[left, right]| [set_of(left), set_of(right)]).collect();
                    let (hint, is_directed) = (hint.clone(), *fixes_outer_side);
                    found.order = Some(HintedJoinOrder {
                        hint,
                        joins,
                        fixes_outer_side: is_directed,
                        joins_with_swapped_sides: Vec::new(),
                    });
                }
                HintKind::Rows { correction, .. } => {
                    let applied_row_factor = if let RowEstimateCorrection::Multiply(factor) = correction {
                        Some(*factor)
                    } else {
                        None
                    };
                    found.row_corrections.push(ResolvedRowsHint {
                        hint: hint.clone(),
                        tables,
                        correction: *correction,
                        applied_row_factor,
                    });
                }
                HintKind::Memoize { .. } => {
                    found.memoize_hints.insert(tables, hint.clone());
                }
                _ => {
                    found.method_hints.insert(tables, hint.clone());
                }
            }
        }
        found
    }

    /// Resolves each name in a hint to a relation of this query level. Returns `None` if a name is missing, ambiguous
    /// or repeated.
    fn resolve_hint_relation_names(&self, hint: &Hint, names: &[String]) -> Option<Vec<usize>> {
        let mut ranges = Vec::new();
        for name in names {
            let mut named =
                self.from_rels.iter().filter(|range| *self.builder.ranges[*range].alias == **name);
            let range = named.next()?;
            let fault = if named.next().is_some() {
                "ambiguous"
            } else if ranges.contains(&range) {
                "duplicated"
            } else {
                ranges.push(range);
                continue;
            };
            hint.record_error(format!("Relation name \"{name}\" is {fault}."));
            return None;
        }
        Some(ranges)
    }
}
