//! Deconstructs the join tree. Each condition is attached at the lowest point where it may be tested, and outer joins
//! are recorded with their ordering constraints.
//!
//! This follows `deconstruct_jointree`, `distribute_qual_to_rels` and `make_outerjoininfo` in PostgreSQL's
//! src/backend/optimizer/plan/initsplan.c. The identities behind `min_left` and `min_right` are explained in
//! src/backend/optimizer/README, "Valid OUTER JOIN Optimizations".

use super::clause::{Clause, as_binary_operator};
use super::equivalence::equality_info;
use crate::join::JoinType;
use crate::planner::inspect;
use crate::planner::level::{JoinTree, LevelPlanner, SpecialJoin};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Expr, LockStrength};
use redoubt_error::{PgError, PgResult, code};
use std::cell::Cell;
use std::rc::Rc;

/// An item of a join list. The items of a list may be joined in any order that the outer, semi and anti joins allow.
#[derive(Debug)]
pub(crate) enum JoinItem {
    Rel(usize),
    /// A sublist that is joined separately first.
    List(Vec<JoinItem>),
}

/// The result of deconstructing one subtree of the join tree.
struct SubtreeInfo {
    rels: RelSet,
    /// The relations of the subtree that take part in inner joins.
    inner_join_rels: RelSet,
    items: Vec<JoinItem>,
}

/// The position of a condition in the join tree.
struct QualContext<'s> {
    scope: &'s RelSet,
    /// For an outer join's own condition, the relations that are needed to perform that join.
    outer_join_scope: Option<&'s RelSet>,
    /// The side of the outer join that is preserved.
    preserved_side: Option<&'s RelSet>,
    is_below_outer_join: bool,
}

impl LevelPlanner<'_, '_> {
    /// Distributes all conditions and returns the join list.
    pub(crate) fn deconstruct_join_tree(&mut self, tree: JoinTree) -> PgResult<Vec<JoinItem>> {
        let scope = self.deconstruct_node(tree, false)?;
        for clause in self.implied_restrictions()? {
            self.attach_clause(clause);
        }
        self.propagate_constants()?;
        Ok(scope.items)
    }

    fn deconstruct_node(&mut self, tree: JoinTree, below_outer: bool) -> PgResult<SubtreeInfo> {
        match tree {
            JoinTree::Rel(range) => Ok(SubtreeInfo {
                rels: RelSet::single(range),
                inner_join_rels: RelSet::new(),
                items: vec![JoinItem::Rel(range)],
            }),
            JoinTree::From { items, quals } => self.deconstruct_from(items, quals, below_outer),
            JoinTree::Join { join, left, right, quals } => {
                self.deconstruct_join(join, *left, *right, quals, below_outer)
            }
        }
    }

    fn deconstruct_from(
        &mut self,
        items: Vec<JoinTree>,
        quals: Vec<Expr>,
        is_below_outer_join: bool,
    ) -> PgResult<SubtreeInfo> {
        let mut scope =
            SubtreeInfo { rels: RelSet::new(), inner_join_rels: RelSet::new(), items: Vec::new() };
        let single = items.len() == 1;
        for item in items {
            let inner = self.deconstruct_node(item, is_below_outer_join)?;
            scope.rels.union_with(&inner.rels);
            scope.inner_join_rels = inner.inner_join_rels;
            self.append_items(&mut scope.items, inner.items, self.builder.ctx.settings.from_collapse_limit);
        }
        if !single {
            scope.inner_join_rels = scope.rels.clone();
        }
        for qual in quals {
            let place = QualContext {
                scope: &scope.rels,
                outer_join_scope: None,
                preserved_side: None,
                is_below_outer_join,
            };
            self.distribute_qual(qual, &place)?;
        }
        Ok(scope)
    }

    /// Appends the items of a join sublist to the parent list. They stay a separate sublist if the result would be too
    /// long for an exhaustive search.
    fn append_items(&self, into: &mut Vec<JoinItem>, mut items: Vec<JoinItem>, limit: usize) {
        if items.len() <= 1 || into.len() + items.len() <= limit || self.has_hinted_order() {
            into.append(&mut items);
        } else {
            into.push(JoinItem::List(items));
        }
    }

    fn deconstruct_join(
        &mut self,
        join: JoinType,
        left: JoinTree,
        right: JoinTree,
        quals: Vec<Expr>,
        is_below_outer_join: bool,
    ) -> PgResult<SubtreeInfo> {
        let (left_below, right_below) = match join {
            JoinType::Inner | JoinType::Semi => (is_below_outer_join, is_below_outer_join),
            JoinType::Left | JoinType::Anti => (is_below_outer_join, true),
            JoinType::Full => (true, true),
            JoinType::Right => unreachable!("right joins were turned around"),
        };
        let left = self.deconstruct_node(left, left_below)?;
        let right = self.deconstruct_node(right, right_below)?;
        let rels = left.rels.union(&right.rels);
        let inner_join_rels = match join {
            JoinType::Inner => rels.clone(),
            JoinType::Full => RelSet::new(),
            _ => left.inner_join_rels.union(&right.inner_join_rels),
        };
        match join {
            JoinType::Left | JoinType::Anti => self.nullable_rels.union_with(&right.rels),
            JoinType::Full => self.nullable_rels.union_with(&rels),
            _ => {}
        }
        if join == JoinType::Inner {
            for qual in quals {
                let place = QualContext {
                    scope: &rels,
                    outer_join_scope: None,
                    preserved_side: None,
                    is_below_outer_join,
                };
                self.distribute_qual(qual, &place)?;
            }
        } else {
            self.add_special_join(
                join,
                &left.rels,
                &right.rels,
                &inner_join_rels,
                quals,
                is_below_outer_join,
            )?;
        }
        let mut items = Vec::new();
        if join == JoinType::Full {
            // Neither side of a full join can be reordered with outside relations.
            let (left, right) = (to_join_item(left.items), to_join_item(right.items));
            items.push(JoinItem::List(vec![left, right]));
        } else {
            let limit = self.builder.ctx.settings.join_collapse_limit;
            self.append_items(&mut items, left.items, limit);
            self.append_items(&mut items, right.items, limit);
        }
        Ok(SubtreeInfo { rels, inner_join_rels, items })
    }

    fn add_special_join(
        &mut self,
        join: JoinType,
        left: &RelSet,
        right: &RelSet,
        inner_joined: &RelSet,
        quals: Vec<Expr>,
        is_below_outer_join: bool,
    ) -> PgResult<()> {
        let info = self.special_join_info(join, left, right, inner_joined, &quals)?;
        let scope = left.union(right);
        let needed = info.min_left.union(&info.min_right);
        // A semi join's condition is distributed like an inner join's.
        let outer_join_scope = (join != JoinType::Semi).then_some(&needed);
        let preserved_side = match join {
            JoinType::Left | JoinType::Anti => Some(left),
            JoinType::Full => Some(&scope),
            _ => None,
        };
        for qual in quals {
            self.distribute_qual(
                qual,
                &QualContext { scope: &scope, outer_join_scope, preserved_side, is_below_outer_join },
            )?;
        }
        self.special_joins.push(info);
        Ok(())
    }

    fn special_join_info(
        &self,
        join_type: JoinType,
        left: &RelSet,
        right: &RelSet,
        inner_joined: &RelSet,
        quals: &[Expr],
    ) -> PgResult<SpecialJoin> {
        self.check_row_marks(join_type, left, right)?;
        let mut info = SpecialJoin {
            min_left: left.clone(),
            min_right: right.clone(),
            left: left.clone(),
            right: right.clone(),
            join_type,
            is_left_strict: false,
            delays_upper_joins: false,
            semi_join_keys: None,
        };
        if join_type == JoinType::Full {
            return Ok(info);
        }
        if join_type == JoinType::Semi {
            info.semi_join_keys = self.semi_join_keys(quals, right)?;
        }
        let mentioned = quals.iter().fold(RelSet::new(), |set, qual| set.union(&self.local_relids(qual)));
        let strict: RelSet = mentioned
            .iter()
            .filter(|&rel| quals.iter().any(|qual| inspect::rejects_nulls(qual, &|var| var.rt == rel)))
            .collect();
        info.is_left_strict = strict.overlaps(left);
        info.min_left = mentioned.intersection(left);
        info.min_right = mentioned.union(inner_joined).intersection(right);
        self.add_noncommuting_joins(&mut info, &mentioned, &strict);
        if info.min_left.is_empty() {
            info.min_left = left.clone();
        }
        if join_type == JoinType::Semi {
            self.add_lateral_requirements(&mut info, &mentioned);
        }
        if info.min_right.is_empty() {
            info.min_right = right.clone();
        }
        Ok(info)
    }

    /// Adds to a semi join's `min_left` the relations outside the join that its conditions refer to laterally. Those
    /// relations must be joined first. If the join's right side itself has such a reference, that side cannot be
    /// deduplicated by its join keys.
    fn add_lateral_requirements(&self, info: &mut SpecialJoin, mentioned: &RelSet) {
        let scope = info.left.union(&info.right);
        let within = |set: &&RelSet| set.overlaps(&info.right);
        let lateral: RelSet = self.lateral_qual_relids.iter().filter(within).flat_map(RelSet::iter).collect();
        let outside = |set: &RelSet| -> RelSet { set.iter().filter(|rel| !scope.contains(*rel)).collect() };
        let by_itself = outside(&lateral);
        if !by_itself.is_empty() {
            info.semi_join_keys = None;
        }
        info.min_left.union_with(&by_itself);
        info.min_left.union_with(&outside(mentioned));
    }

    /// Rejects row locks on the nullable side of an outer join.
    fn check_row_marks(&self, join: JoinType, left: &RelSet, right: &RelSet) -> PgResult<()> {
        let outer = matches!(join, JoinType::Left | JoinType::Full);
        for mark in &self.query.row_marks {
            let nullable = right.contains(mark.rt) || join == JoinType::Full && left.contains(mark.rt);
            if outer && nullable {
                let words = match mark.strength {
                    LockStrength::KeyShare => "FOR KEY SHARE",
                    LockStrength::Share => "FOR SHARE",
                    LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
                    LockStrength::Update => "FOR UPDATE",
                };
                let message = format!("{words} cannot be applied to the nullable side of an outer join");
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            }
        }
        Ok(())
    }

    /// Adds to a join's minimum left and right sides the relations of the lower outer joins that it does not commute
    /// with.
    fn add_noncommuting_joins(&self, info: &mut SpecialJoin, mentioned: &RelSet, strict: &RelSet) {
        let semi_or_anti = |join| matches!(join, JoinType::Semi | JoinType::Anti);
        for other in &self.special_joins {
            let all = other.left.union(&other.right);
            if other.join_type == JoinType::Full {
                if info.left.overlaps(&all) {
                    info.min_left.union_with(&all);
                }
                if info.right.overlaps(&all) {
                    info.min_right.union_with(&all);
                }
                continue;
            }
            if info.left.overlaps(&other.right)
                && mentioned.overlaps(&other.right)
                && (semi_or_anti(info.join_type) || !strict.overlaps(&other.min_right))
            {
                info.min_left.union_with(&all);
            }
            if info.right.overlaps(&other.right)
                && (mentioned.overlaps(&other.right)
                    || !mentioned.overlaps(&other.min_left)
                    || semi_or_anti(info.join_type)
                    || semi_or_anti(other.join_type)
                    || !other.is_left_strict
                    || other.delays_upper_joins)
            {
                info.min_right.union_with(&all);
            }
        }
    }

    /// Returns the right-side expressions of a semi join whose conditions are all equalities. If the right side is
    /// deduplicated on these expressions, an inner join can replace the semi join.
    fn semi_join_keys(
        &self,
        quals: &[Expr],
        right: &RelSet,
    ) -> PgResult<Option<Vec<(redoubt_functions::Oid, Expr)>>> {
        let mut keys = Vec::new();
        for qual in quals {
            let relids = self.local_relids(qual);
            if !relids.overlaps(right) || relids.is_subset_of(right) {
                continue;
            }
            let Some((call, operator)) = as_binary_operator(qual) else { return Ok(None) };
            let (a, b) = (self.local_relids(&call.args[0]), self.local_relids(&call.args[1]));
            let (expr, operator) = if b.is_subset_of(right) && !b.is_empty() && !a.overlaps(right) {
                (&call.args[1], operator)
            } else if a.is_subset_of(right) && !a.is_empty() && !b.overlaps(right) {
                let commuted = self.builder.ctx.catalog.operator(operator)?.map_or(0, |op| op.commutator);
                (&call.args[0], commuted)
            } else {
                return Ok(None);
            };
            if operator == 0
                || equality_info(self.builder, call, operator)?.is_none()
                || properties::is_volatile(qual)
            {
                return Ok(None);
            }
            if !self.builder.collations_have_same_equality(expr.ty().collation, call.input_collation) {
                return Ok(None);
            }
            keys.push((operator, expr.clone()));
        }
        Ok((!keys.is_empty()).then_some(keys))
    }

    /// Attaches one condition at the lowest point where it may be tested.
    fn distribute_qual(&mut self, qual: Expr, place: &QualContext<'_>) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        let mentioned = self.local_relids(&qual);
        if !mentioned.is_subset_of(place.scope) {
            self.lateral_qual_relids.push(mentioned.clone());
        }
        let mut required = mentioned.clone();
        let volatile = properties::is_volatile(&qual);
        let mut constant = false;
        if mentioned.is_empty() {
            if let Some(outer_scope) = place.outer_join_scope {
                required = outer_scope.clone();
            } else if volatile && !place.scope.is_empty() || place.is_below_outer_join {
                required = place.scope.clone();
            } else {
                self.constant_quals.push(qual);
                return Ok(());
            }
            constant = !volatile;
        }
        let own = match (place.outer_join_scope, place.preserved_side) {
            (Some(scope), Some(preserved)) if mentioned.overlaps(preserved) || mentioned.is_empty() => {
                Some(scope)
            }
            _ => None,
        };
        let (delayed, maybe_equivalence) = match own {
            Some(scope) => {
                // An outer join's own condition is tested at that join, even if the join is performed before a lower
                // one. Only outer joins within the nullable side keep the condition out of that side's scans.
                required = scope.clone();
                let mut nullable =
                    place.preserved_side.map(|preserved| mentioned.difference(preserved)).unwrap_or_default();
                (self.check_outer_join_delay(&mut nullable, false), false)
            }
            None => {
                let delayed = self.check_outer_join_delay(&mut required, true);
                (delayed, !delayed && !constant)
            }
        };
        let preserved = own.and(place.preserved_side).cloned().unwrap_or_default();
        let mut clause = self.make_clause(qual, own.is_none(), delayed, Some(required), preserved)?;
        clause.is_pseudoconstant = constant;
        let clause = Rc::new(clause);
        if maybe_equivalence
            && self.add_equality_to_classes(
                &clause,
                place.is_below_outer_join || place.outer_join_scope.is_some(),
            )?
        {
            return Ok(());
        }
        self.attach_clause(clause);
        Ok(())
    }

    /// Finds the lower outer joins that must be performed before a condition can be tested. `required` holds the
    /// relations that the condition needs, and the relations of those joins are added to it. Returns whether there are
    /// any such joins.
    fn check_outer_join_delay(&mut self, required: &mut RelSet, pushed_down: bool) -> bool {
        let mut delayed = false;
        loop {
            let mut grown = false;
            for join in &mut self.special_joins {
                let needs = required.overlaps(&join.min_right)
                    || (join.join_type == JoinType::Full && required.overlaps(&join.min_left));
                if !needs || join.join_type == JoinType::Semi {
                    continue;
                }
                let all = join.min_left.union(&join.min_right);
                delayed = true;
                if !all.is_subset_of(required) {
                    required.union_with(&all);
                    grown = true;
                }
                if pushed_down && join.join_type != JoinType::Full && required.overlaps(&join.min_left) {
                    join.delays_upper_joins = true;
                }
            }
            if !grown {
                return delayed;
            }
        }
    }

    /// Attaches a clause to its relation, or to all relations that it joins.
    pub(crate) fn attach_clause(&mut self, clause: Rc<Clause>) {
        match clause.required_relids.only_member() {
            Some(rel) => {
                if let Some(base) = self.base_rels.get_mut(&rel)
                    && (Rc::strong_count(&clause) == 1
                        || !base.restrictions.iter().any(|known| Rc::ptr_eq(known, &clause)))
                {
                    base.restrictions.push(clause);
                }
            }
            None => {
                for rel in clause.required_relids.iter() {
                    if let Some(base) = self.base_rels.get_mut(&rel) {
                        base.join_clauses.push(clause.clone());
                    }
                }
            }
        }
    }

    /// Builds a clause with all the information that the join search needs.
    pub(crate) fn make_clause(
        &mut self,
        expr: Expr,
        is_pushed_down: bool,
        is_outer_join_delayed: bool,
        required: Option<RelSet>,
        outer_relids: RelSet,
    ) -> PgResult<Clause> {
        let relids = self.local_relids(&expr);
        let (mut left_relids, mut right_relids, mut equality) = (RelSet::new(), RelSet::new(), None);
        if let Some((call, operator)) = as_binary_operator(&expr) {
            left_relids = self.local_relids(&call.args[0]);
            right_relids = self.local_relids(&call.args[1]);
            if !properties::is_volatile(&expr) {
                equality = equality_info(self.builder, call, operator)?;
            }
        }
        self.clause_count += 1;
        Ok(Clause {
            required_relids: required.unwrap_or_else(|| relids.clone()),
            relids,
            left_relids,
            right_relids,
            is_pushed_down,
            is_outer_join_delayed,
            outer_relids,
            is_pseudoconstant: false,
            security_level: None,
            equality,
            equivalence_class: None,
            selectivity: Cell::new(-1.0),
            cost: Cell::new(None),
            serial_number: self.clause_count,
            expr,
        })
    }

    /// Returns the relations of this query level that an expression refers to, including from within its subqueries.
    pub(crate) fn local_relids(&self, expr: &Expr) -> RelSet {
        let mut set = RelSet::new();
        inspect::for_each_var(expr, &mut |var| {
            if self.local_rt_indexes.contains(var.rt) {
                set.insert(var.rt);
            }
        });
        set
    }
}

fn to_join_item(mut items: Vec<JoinItem>) -> JoinItem {
    if items.len() == 1 { items.remove(0) } else { JoinItem::List(items) }
}
