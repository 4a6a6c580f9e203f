//! Equivalence classes: sets of expressions that are known to be equal.
//!
//! `a = b` and `b = 5` put a, b and 5 into one class. From the class, the planner derives `a = 5` for the scan of a. It
//! derives a single join clause per join, however many were written. It also concludes that rows sorted by a are sorted
//! by b. Every sort key belongs to a class too, and gets its own class if necessary. This follows PostgreSQL's
//! src/backend/optimizer/path/equivclass.c and the section on it in src/backend/optimizer/README.

pub(crate) mod key;

use super::clause::{Clause, Equality};
use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::metadata::operator_call;
use crate::planner::level::LevelPlanner;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

/// An equivalence class: a set of expressions that are known to be equal.
#[derive(Debug)]
pub(crate) struct EquivalenceClass {
    /// The B-tree families whose equality holds between the members.
    pub families: Vec<Oid>,
    pub collation: Oid,
    pub members: Vec<EquivalenceMember>,
    /// The clauses that the class was built from.
    pub source_clauses: Vec<Rc<Clause>>,
    /// The join clauses derived from the class, each with the indexes of its two members.
    pub derived_clauses: RefCell<Vec<(usize, usize, Rc<Clause>)>>,
    pub relids: RelSet,
    pub has_constant: bool,
    /// Whether the equality holds only on the nullable side of an outer join. Above that join, members may be NULL
    /// instead.
    pub is_below_outer_join: bool,
    /// Whether an outer join could use the class as a merge key.
    pub is_outer_join_key: bool,
    /// The relations that must all be joined before no merge join can use the class any more. The join search computes
    /// them when it first needs them.
    pub merge_partners: OnceCell<RelSet>,
    /// Whether the class consists of a single volatile sort expression.
    pub is_volatile: bool,
    /// Whether some pair of members has no equality operator. The source clauses are then used instead of derived ones.
    pub lacks_equality_operator: Cell<bool>,
    /// The class that this one was merged into, if any.
    pub merged_into: Option<usize>,
}

/// A member of an equivalence class.
#[derive(Clone, Debug)]
pub(crate) struct EquivalenceMember {
    pub expr: Expr,
    pub relids: RelSet,
    pub is_constant: bool,
    /// The type that the equality operators for this member are declared for, such as `anyenum`.
    pub type_oid: Oid,
}

impl EquivalenceClass {
    fn new(families: Vec<Oid>, collation: Oid) -> Self {
        EquivalenceClass {
            families,
            collation,
            members: Vec::new(),
            source_clauses: Vec::new(),
            derived_clauses: RefCell::default(),
            relids: RelSet::new(),
            has_constant: false,
            is_below_outer_join: false,
            is_volatile: false,
            is_outer_join_key: false,
            merge_partners: OnceCell::new(),
            lacks_equality_operator: Cell::new(false),
            merged_into: None,
        }
    }

    fn add_member(&mut self, member: EquivalenceMember) {
        self.relids.union_with(&member.relids);
        self.has_constant |= member.is_constant;
        self.members.push(member);
    }

    /// Returns the member of the class that equals this expression. A constant member is ignored if the class is below
    /// an outer join. In a null-extended row the other members are NULL, so they no longer equal the constant.
    pub(crate) fn find_member(&self, expr: &Expr) -> Option<&EquivalenceMember> {
        self.members.iter().find(|member| {
            !(member.is_constant && self.is_below_outer_join) && exprs_equal(&member.expr, expr)
        })
    }

    /// Returns a member that can be computed from these relations alone, for sorting a path by the class.
    pub(crate) fn member_computable_from_rels(&self, relids: &RelSet) -> Option<&EquivalenceMember> {
        self.members.iter().find(|member| !member.is_constant && member.relids.is_subset_of(relids))
    }
}

impl LevelPlanner<'_, '_> {
    /// Follows the chain of merges to the class that now represents this one.
    pub(crate) fn canonical_class(&self, mut class: usize) -> usize {
        while let Some(into) = self.equivalence_classes[class].merged_into {
            class = into;
        }
        class
    }

    /// Returns the class of a sort expression under an operator family and type, creating it if necessary.
    pub(crate) fn equivalence_class_for_sort(
        &mut self,
        expr: &Expr,
        (family, type_oid): (Oid, Oid),
        collation: Oid,
    ) -> PgResult<usize> {
        let expr = strip_relabel(expr);
        let volatile = properties::is_volatile(expr);
        if !volatile && let Some(found) = self.find_class(expr, &[family], collation) {
            return Ok(found);
        }
        let mut class = EquivalenceClass::new(vec![family], collation);
        class.is_volatile = volatile;
        let relids = self.local_relids(expr);
        // Columns of outer query levels count as constants here, because they do not change while this level runs.
        let is_constant = relids.is_empty() && !volatile;
        class.add_member(EquivalenceMember { expr: expr.clone(), relids, is_constant, type_oid });
        self.equivalence_classes.push(class);
        Ok(self.equivalence_classes.len() - 1)
    }

    /// The class that has this expression as a member.
    pub(crate) fn find_class(&self, expr: &Expr, families: &[Oid], collation: Oid) -> Option<usize> {
        (0..self.equivalence_classes.len()).find(|&at| {
            let class = &self.equivalence_classes[at];
            class.merged_into.is_none()
                && !class.is_volatile
                && class.collation == collation
                && class.families.iter().any(|family| families.contains(family))
                && class.find_member(expr).is_some()
        })
    }

    /// Whether all rows have the same value for this class, which makes it redundant as a sort key.
    pub(crate) fn class_is_constant(&self, class: usize) -> bool {
        self.equivalence_classes[class].has_constant && !self.equivalence_classes[class].is_below_outer_join
    }

    /// Adds an equality from WHERE or an inner join to the equivalence classes. Returns false if it must be treated as
    /// an ordinary clause instead.
    pub(crate) fn add_equality_to_classes(
        &mut self,
        clause: &Rc<Clause>,
        below_outer: bool,
    ) -> PgResult<bool> {
        let Some(equality) = &clause.equality else { return Ok(false) };
        if equality.families.is_empty() || properties::is_volatile(&clause.expr) {
            return Ok(false);
        }
        let Some((call, _)) = clause.operator_call() else { return Ok(false) };
        let collation = call.input_collation;
        let (left, right) = (strip_relabel(&call.args[0]), strip_relabel(&call.args[1]));
        if exprs_equal(left, right) {
            return Ok(false);
        }
        // In a class, an operand that can fail would be compared with the outer row in a scan, before the conditions
        // that guard it.
        if !self.builder.replanned_subqueries.is_empty()
            && self.builder.can_fail_on_rows(&clause.expr, &clause.relids)?
        {
            return Ok(false);
        }
        let families = equality.families.clone();
        let left_member = self.make_member(left, equality.left_type);
        let right_member = self.make_member(right, equality.right_type);
        if below_outer
            && (self.may_be_non_null_after_outer_join(&left_member)
                || self.may_be_non_null_after_outer_join(&right_member))
        {
            return Ok(false);
        }
        // A shared constant does not make columns equal across an outer join.
        let find = |member: &EquivalenceMember| match below_outer && member.is_constant {
            true => None,
            false => self.find_class(&member.expr, &families, collation),
        };
        let (found_left, found_right) = (find(&left_member), find(&right_member));
        let class = match (found_left, found_right) {
            (Some(a), Some(b)) if a == b => a,
            (Some(a), Some(b)) => {
                self.merge_classes(a, b);
                a
            }
            (Some(a), None) => {
                self.equivalence_classes[a].add_member(right_member);
                a
            }
            (None, Some(b)) => {
                self.equivalence_classes[b].add_member(left_member);
                b
            }
            (None, None) => {
                let mut class = EquivalenceClass::new(families, collation);
                class.add_member(left_member);
                class.add_member(right_member);
                self.equivalence_classes.push(class);
                self.equivalence_classes.len() - 1
            }
        };
        self.equivalence_classes[class].source_clauses.push(clause.clone());
        self.equivalence_classes[class].is_below_outer_join |= below_outer;
        Ok(true)
    }

    /// Whether a member can be non-NULL after an outer join has set its columns to NULL, as `coalesce(x, 0)` can. Rows
    /// sorted by such a member are not necessarily sorted by the other members of its class.
    fn may_be_non_null_after_outer_join(&self, member: &EquivalenceMember) -> bool {
        let is_local = |leaf: &Expr| matches!(leaf, Expr::Var(var) if self.local_rt_indexes.contains(var.rt));
        !member.is_constant && !crate::planner::inspect::is_null_on_null_input(&member.expr, &is_local)
    }

    fn make_member(&self, expr: &Expr, type_oid: Oid) -> EquivalenceMember {
        let relids = self.local_relids(expr);
        let is_constant = relids.is_empty();
        EquivalenceMember { expr: expr.clone(), relids, is_constant, type_oid }
    }

    fn merge_classes(&mut self, into: usize, from: usize) {
        let members = std::mem::take(&mut self.equivalence_classes[from].members);
        let sources = std::mem::take(&mut self.equivalence_classes[from].source_clauses);
        self.equivalence_classes[from].merged_into = Some(into);
        self.equivalence_classes[into].is_below_outer_join |=
            self.equivalence_classes[from].is_below_outer_join;
        let target = &mut self.equivalence_classes[into];
        members.into_iter().for_each(|member| target.add_member(member));
        target.source_clauses.extend(sources);
    }

    /// Restrictions that follow from the classes: `member = constant`, and equality of two
    /// members over the same relation.
    pub(crate) fn implied_restrictions(&mut self) -> PgResult<Vec<Rc<Clause>>> {
        let mut implied = Vec::new();
        for class in 0..self.equivalence_classes.len() {
            if self.equivalence_classes[class].merged_into.is_some()
                || self.equivalence_classes[class].members.len() < 2
            {
                continue;
            }
            if self.equivalence_classes[class].has_constant {
                self.add_constant_restrictions(class, &mut implied)?;
            } else {
                self.add_same_relation_restrictions(class, &mut implied)?;
            }
        }
        Ok(implied)
    }

    fn add_constant_restrictions(&mut self, class: usize, implied: &mut Vec<Rc<Clause>>) -> PgResult<()> {
        // If the class came from a single equality with a constant, reuse that clause.
        if self.equivalence_classes[class].members.len() == 2
            && self.equivalence_classes[class].source_clauses.len() == 1
        {
            implied.push(self.equivalence_classes[class].source_clauses[0].clone());
            return Ok(());
        }
        let members = &self.equivalence_classes[class].members;
        let constant = members
            .iter()
            .position(|member| matches!(member.expr, Expr::Const { .. }))
            .or_else(|| members.iter().position(|member| member.is_constant))
            .expect("the class has a constant");
        let variable = members.iter().position(|member| !member.is_constant);
        for index in 0..self.equivalence_classes[class].members.len() {
            if index == constant {
                continue;
            }
            // An equality between two constants is also a condition. Below outer joins it must remove only that side's
            // rows, so a column is compared with both constants instead.
            let are_constants = self.equivalence_classes[class].members[index].is_constant;
            let is_gate = are_constants && self.special_joins.is_empty();
            let other = variable.filter(|_| are_constants && !is_gate).unwrap_or(constant);
            let Some(clause) = self.equality_clause(class, index, other)? else {
                self.equivalence_classes[class].lacks_equality_operator.set(true);
                implied.extend(self.equivalence_classes[class].source_clauses.iter().cloned());
                return Ok(());
            };
            if is_gate {
                let mut condition = clause.expr.clone();
                self.builder.fold(&mut condition)?;
                self.constant_quals.push(condition);
            } else {
                implied.push(clause);
            }
        }
        Ok(())
    }

    fn add_same_relation_restrictions(
        &mut self,
        class: usize,
        implied: &mut Vec<Rc<Clause>>,
    ) -> PgResult<()> {
        let mut previous: Vec<(usize, usize)> = Vec::new();
        for index in 0..self.equivalence_classes[class].members.len() {
            let Some(rel) = self.equivalence_classes[class].members[index].relids.only_member() else {
                continue;
            };
            let before = previous.iter().find(|(other, _)| *other == rel).map(|(_, at)| *at);
            if let Some(before) = before {
                match self.equality_clause(class, before, index)? {
                    Some(clause) => implied.push(clause),
                    None => self.equivalence_classes[class].lacks_equality_operator.set(true),
                }
            }
            previous.retain(|(other, _)| *other != rel);
            previous.push((rel, index));
        }
        if self.equivalence_classes[class].lacks_equality_operator.get() {
            let sources = self.equivalence_classes[class].source_clauses.iter();
            implied.extend(sources.filter(|clause| clause.relids.len() <= 1).cloned());
        }
        Ok(())
    }

    /// Returns the clauses that the equivalence classes imply for a join of two disjoint sets of relations.
    pub(crate) fn implied_join_clauses(
        &mut self,
        outer: &RelSet,
        inner: &RelSet,
    ) -> PgResult<Vec<Rc<Clause>>> {
        let joined = outer.union(inner);
        let mut clauses = Vec::new();
        for class in 0..self.equivalence_classes.len() {
            let info = &self.equivalence_classes[class];
            if info.merged_into.is_some() || info.has_constant || info.members.len() < 2 {
                continue;
            }
            if !info.relids.overlaps(outer) || !info.relids.overlaps(inner) {
                continue;
            }
            let known = clauses.len();
            if info.lacks_equality_operator.get()
                || !self.add_class_join_clauses(class, outer, inner, &mut clauses)?
            {
                self.equivalence_classes[class].lacks_equality_operator.set(true);
                let fits = |clause: &&Rc<Clause>| {
                    clause.relids.is_subset_of(&joined)
                        && clause.relids.overlaps(outer)
                        && clause.relids.overlaps(inner)
                };
                clauses.truncate(known);
                clauses.extend(self.equivalence_classes[class].source_clauses.iter().filter(fits).cloned());
            }
        }
        Ok(clauses)
    }

    /// Adds the join clauses of one equivalence class. Returns false if two of its members have no equality operator.
    fn add_class_join_clauses(
        &mut self,
        class: usize,
        outer: &RelSet,
        inner: &RelSet,
        clauses: &mut Vec<Rc<Clause>>,
    ) -> PgResult<bool> {
        let joined = outer.union(inner);
        let [mut outers, mut inners, mut new] = <[SmallVec<usize, 8>; 3]>::default();
        for (index, member) in self.equivalence_classes[class].members.iter().enumerate() {
            if !member.relids.is_subset_of(&joined) {
                continue;
            }
            if member.relids.is_subset_of(outer) {
                outers.push(index);
            } else if member.relids.is_subset_of(inner) {
                inners.push(index);
            } else {
                new.push(index);
            }
        }
        // Members that refer to both sides must also be equated with another member.
        let chain = outers.first().or(inners.first()).into_iter().chain(&new).copied();
        let links = chain.clone().zip(chain.skip(1));
        for (left, right) in self.best_member_pair(class, &outers, &inners)?.into_iter().chain(links) {
            let Some(clause) = self.equality_clause(class, left, right)? else { return Ok(false) };
            clauses.push(clause);
        }
        Ok(true)
    }

    /// Chooses the pair of members to join by, preferring plain columns and hashable operators.
    fn best_member_pair(
        &self,
        class: usize,
        outers: &[usize],
        inners: &[usize],
    ) -> PgResult<Option<(usize, usize)>> {
        const BEST_MEMBER_PAIR_SCORE: usize = 3;
        if let ([left], [right]) = (outers, inners) {
            return Ok(Some((*left, *right)));
        }
        let members = &self.equivalence_classes[class].members;
        let mut best: Option<(usize, (usize, usize))> = None;
        for &left in outers {
            for &right in inners {
                let Some(operator) = self.member_equality_operator(class, left, right)? else { continue };
                let plain = |at: usize| usize::from(matches!(strip_relabel(&members[at].expr), Expr::Var(_)));
                let hashable = self.builder.ctx.catalog.operator(operator)?.is_some_and(|op| op.can_hash);
                let score = plain(left) + plain(right) + usize::from(hashable);
                if score == BEST_MEMBER_PAIR_SCORE {
                    return Ok(Some((left, right)));
                }
                if best.is_none_or(|(other, _)| score > other) {
                    best = Some((score, (left, right)));
                }
            }
        }
        // No pair has an operator. Return the first pair, for which the caller will detect that.
        Ok(best.map(|(_, pair)| pair).or_else(|| Some((*outers.first()?, *inners.first()?))))
    }

    /// Returns the equality operator between two members of an equivalence class, if there is one.
    fn member_equality_operator(&self, class: usize, left: usize, right: usize) -> PgResult<Option<Oid>> {
        let info = &self.equivalence_classes[class];
        let (left, right) = (info.members[left].type_oid, info.members[right].type_oid);
        for &family in &info.families {
            let operator = self.builder.ctx.catalog.btree_operator(family, 3, left, right)?;
            if operator != 0 {
                return Ok(Some(operator));
            }
        }
        Ok(None)
    }

    /// Returns the clause `left = right` for two members of an equivalence class. A clause that the class was built
    /// from is used if there is one. Otherwise a clause is derived and cached.
    pub(crate) fn equality_clause(
        &mut self,
        class: usize,
        left: usize,
        right: usize,
    ) -> PgResult<Option<Rc<Clause>>> {
        let info = &self.equivalence_classes[class];
        for (a, b, clause) in info.derived_clauses.borrow().iter() {
            if (*a, *b) == (left, right) || (*a, *b) == (right, left) {
                return Ok(Some(clause.clone()));
            }
        }
        let (a, b) = (info.members[left].clone(), info.members[right].clone());
        let source = info.source_clauses.iter().find(|clause| {
            clause.operands().is_some_and(|(x, y)| {
                let (x, y) = (strip_relabel(x), strip_relabel(y));
                (exprs_equal(x, &a.expr) && exprs_equal(y, &b.expr))
                    || (exprs_equal(x, &b.expr) && exprs_equal(y, &a.expr))
            })
        });
        let clause = match source {
            Some(clause) => clause.clone(),
            None => {
                let Some(operator) = self.member_equality_operator(class, left, right)? else {
                    return Ok(None);
                };
                let collation = info.collation;
                let (a, b) = (
                    self.builder.cast_key_operand(a.expr, a.type_oid)?,
                    self.builder.cast_key_operand(b.expr, b.type_oid)?,
                );
                let Some(expr) = operator_expr(self.builder, operator, a, b, collation)? else {
                    return Ok(None);
                };
                self.make_derived_clause(expr, class)?
            }
        };
        self.equivalence_classes[class].derived_clauses.borrow_mut().push((left, right, clause.clone()));
        Ok(Some(clause))
    }

    fn make_derived_clause(&mut self, expr: Expr, class: usize) -> PgResult<Rc<Clause>> {
        let mut clause = self.make_clause(expr, true, false, None, RelSet::new())?;
        clause.equivalence_class = Some(class);
        Ok(Rc::new(clause))
    }
}

/// Builds a call of an operator on two expressions of its operand types.
pub(crate) fn operator_expr(
    builder: &Builder<'_>,
    operator: Oid,
    left: Expr,
    right: Expr,
    collation: Oid,
) -> PgResult<Option<Expr>> {
    operator_call(builder.ctx.catalog, operator, left, right, collation)
}

/// Returns the equality information of an operator call, if it can be used as a join key.
pub(crate) fn equality_info(builder: &Builder<'_>, call: &Call, operator: Oid) -> PgResult<Option<Equality>> {
    builder.resolve_equality(call, operator)
}

/// Strips COLLATE and the casts that do not change the datum. A cast from an integer to `oid` does change it.
pub(crate) fn strip_relabel(mut expr: &Expr) -> &Expr {
    loop {
        expr = match expr {
            Expr::Relabel { arg, ty, .. }
                if crate::relabel::conversion_function(arg.ty().type_oid, ty.type_oid).is_none() =>
            {
                arg
            }
            Expr::Collate { arg, .. } => arg,
            _ => return expr,
        };
    }
}
