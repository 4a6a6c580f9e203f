//! Equivalence classes: sets of expressions that are known to be equal.
//!
//! `a = b` and `b = 5` put a, b and 5 into one class. From it the planner derives `a = 5` for the scan of a, and a
//! single join clause per join however many were written. It also concludes that rows sorted by a are sorted by b.
//! Every sort key is a member of a class too, if necessary of its own. This follows PostgreSQL's
//! src/backend/optimizer/path/equivclass.c and the section on it in src/backend/optimizer/README.

pub(crate) mod key;

use super::clause::{Clause, Equality};
use crate::equal::same;
use crate::metadata::operator_call;
use crate::planner::level::LevelPlanner;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// An equivalence class: a set of expressions that are known to be equal.
#[derive(Debug)]
pub(crate) struct EquivalenceClass {
    /// The B-tree families whose equality holds between the members.
    pub families: Vec<Oid>,
    pub collation: Oid,
    pub members: Vec<EquivalenceMember>,
    /// The clauses that the class was built from.
    pub sources: Vec<Rc<Clause>>,
    /// The join clauses derived from the class, each with the indexes of its two members.
    pub derived: RefCell<Vec<(usize, usize, Rc<Clause>)>>,
    pub relids: RelSet,
    pub has_constant: bool,
    /// Whether the equality holds only on the nullable side of an outer join. Above that join, members may be NULL
    /// instead.
    pub below_outer: bool,
    /// Whether an outer join could use the class as a merge key.
    pub is_outer_join_key: bool,
    /// Whether the class consists of a single volatile sort expression.
    pub volatile: bool,
    /// Whether some pair of members has no equality operator. The source clauses are then used instead of derived ones.
    pub broken: Cell<bool>,
    /// The class that this one was merged into, if any.
    pub merged_into: Option<usize>,
}

/// A member of an equivalence class.
#[derive(Clone, Debug)]
pub(crate) struct EquivalenceMember {
    pub expr: Expr,
    pub relids: RelSet,
    pub constant: bool,
    /// The type that the equality operators for this member are declared for, such as `anyenum`.
    pub type_oid: Oid,
}

impl EquivalenceClass {
    fn new(families: Vec<Oid>, collation: Oid) -> Self {
        EquivalenceClass {
            families,
            collation,
            members: Vec::new(),
            sources: Vec::new(),
            derived: RefCell::default(),
            relids: RelSet::new(),
            has_constant: false,
            below_outer: false,
            volatile: false,
            is_outer_join_key: false,
            broken: Cell::new(false),
            merged_into: None,
        }
    }

    fn add_member(&mut self, member: EquivalenceMember) {
        self.relids.add(&member.relids);
        self.has_constant |= member.constant;
        self.members.push(member);
    }

    /// Returns the member that equals this expression. A constant below an outer join is ignored, because above the
    /// join it keeps its value where the other members are NULL.
    pub(crate) fn member_for(&self, expr: &Expr) -> Option<&EquivalenceMember> {
        self.members.iter().find(|member| !(member.constant && self.below_outer) && same(&member.expr, expr))
    }

    /// Returns a member that can be computed from these relations alone, for sorting a path by the class.
    pub(crate) fn member_within(&self, relids: &RelSet) -> Option<&EquivalenceMember> {
        self.members.iter().find(|member| !member.constant && member.relids.is_subset_of(relids))
    }
}

impl LevelPlanner<'_, '_> {
    /// Follows the chain of merges to the class that now represents this one.
    pub(crate) fn canonical_class(&self, mut class: usize) -> usize {
        while let Some(into) = self.classes[class].merged_into {
            class = into;
        }
        class
    }

    /// Returns the class of a sort expression under an operator family and type, creating it if necessary.
    pub(crate) fn class_for_sort(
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
        class.volatile = volatile;
        let relids = self.local_relids(expr);
        // Columns of outer query levels count as constants here, because they do not change while this level runs.
        let constant = relids.is_empty() && !volatile;
        class.add_member(EquivalenceMember { expr: expr.clone(), relids, constant, type_oid });
        self.classes.push(class);
        Ok(self.classes.len() - 1)
    }

    /// The class that has this expression as a member.
    pub(crate) fn find_class(&self, expr: &Expr, families: &[Oid], collation: Oid) -> Option<usize> {
        (0..self.classes.len()).find(|&at| {
            let class = &self.classes[at];
            class.merged_into.is_none()
                && !class.volatile
                && class.collation == collation
                && class.families.iter().any(|family| families.contains(family))
                && class.member_for(expr).is_some()
        })
    }

    /// Whether all rows have the same value for this class, which makes it redundant as a sort key.
    pub(crate) fn class_is_constant(&self, class: usize) -> bool {
        self.classes[class].has_constant && !self.classes[class].below_outer
    }

    /// Adds an equality from WHERE or an inner join to the equivalence classes. Returns false if it must be treated as
    /// an ordinary clause instead.
    pub(crate) fn absorb_equality(&mut self, clause: &Rc<Clause>, below_outer: bool) -> PgResult<bool> {
        let Some(equality) = &clause.equality else { return Ok(false) };
        if equality.families.is_empty() || properties::is_volatile(&clause.expr) {
            return Ok(false);
        }
        let Some((call, _)) = clause.operator() else { return Ok(false) };
        let collation = call.input_collation;
        let (left, right) = (strip_relabel(&call.args[0]), strip_relabel(&call.args[1]));
        if same(left, right) {
            return Ok(false);
        }
        // In a class, an operand that can fail would be compared with the outer row in a scan, before the conditions
        // that guard it.
        if !self.builder.replanning.is_empty() && self.builder.can_fail_on(&clause.expr, &clause.relids)? {
            return Ok(false);
        }
        let families = equality.families.clone();
        let left_member = self.make_member(left, equality.left_type);
        let right_member = self.make_member(right, equality.right_type);
        if below_outer && (self.may_stay_non_null(&left_member) || self.may_stay_non_null(&right_member)) {
            return Ok(false);
        }
        // A shared constant does not make columns equal across an outer join.
        let find = |member: &EquivalenceMember| match below_outer && member.constant {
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
                self.classes[a].add_member(right_member);
                a
            }
            (None, Some(b)) => {
                self.classes[b].add_member(left_member);
                b
            }
            (None, None) => {
                let mut class = EquivalenceClass::new(families, collation);
                class.add_member(left_member);
                class.add_member(right_member);
                self.classes.push(class);
                self.classes.len() - 1
            }
        };
        self.classes[class].sources.push(clause.clone());
        self.classes[class].below_outer |= below_outer;
        Ok(true)
    }

    /// Whether a member can be non-NULL after an outer join has set its columns to NULL, as `coalesce(x, 0)` can. Rows
    /// sorted by such a member are not necessarily sorted by the other members of its class.
    fn may_stay_non_null(&self, member: &EquivalenceMember) -> bool {
        let is_local = |leaf: &Expr| matches!(leaf, Expr::Var(var) if self.locals.contains(var.rt));
        !member.constant && !crate::planner::inspect::yields_null(&member.expr, &is_local)
    }

    fn make_member(&self, expr: &Expr, type_oid: Oid) -> EquivalenceMember {
        let relids = self.local_relids(expr);
        let constant = relids.is_empty();
        EquivalenceMember { expr: expr.clone(), relids, constant, type_oid }
    }

    fn merge_classes(&mut self, into: usize, from: usize) {
        let members = std::mem::take(&mut self.classes[from].members);
        let sources = std::mem::take(&mut self.classes[from].sources);
        self.classes[from].merged_into = Some(into);
        self.classes[into].below_outer |= self.classes[from].below_outer;
        let target = &mut self.classes[into];
        members.into_iter().for_each(|member| target.add_member(member));
        target.sources.extend(sources);
    }

    /// Restrictions that follow from the classes: `member = constant`, and equality of two
    /// members over the same relation.
    pub(crate) fn implied_restrictions(&mut self) -> PgResult<Vec<Rc<Clause>>> {
        let mut implied = Vec::new();
        for class in 0..self.classes.len() {
            if self.classes[class].merged_into.is_some() || self.classes[class].members.len() < 2 {
                continue;
            }
            if self.classes[class].has_constant {
                self.constant_restrictions(class, &mut implied)?;
            } else {
                self.same_relation_restrictions(class, &mut implied)?;
            }
        }
        Ok(implied)
    }

    fn constant_restrictions(&mut self, class: usize, implied: &mut Vec<Rc<Clause>>) -> PgResult<()> {
        // If the class came from a single equality with a constant, reuse that clause.
        if self.classes[class].members.len() == 2 && self.classes[class].sources.len() == 1 {
            implied.push(self.classes[class].sources[0].clone());
            return Ok(());
        }
        let members = &self.classes[class].members;
        let constant = members
            .iter()
            .position(|member| matches!(member.expr, Expr::Const { .. }))
            .or_else(|| members.iter().position(|member| member.constant))
            .expect("the class has a constant");
        let variable = members.iter().position(|member| !member.constant);
        for index in 0..self.classes[class].members.len() {
            if index == constant {
                continue;
            }
            // An equality between two constants is also a condition. Below outer joins it must remove only that side's
            // rows, so a column is compared with both constants instead.
            let are_constants = self.classes[class].members[index].constant;
            let is_gate = are_constants && self.special_joins.is_empty();
            let other = variable.filter(|_| are_constants && !is_gate).unwrap_or(constant);
            let Some(clause) = self.equality_clause(class, index, other)? else {
                self.classes[class].broken.set(true);
                implied.extend(self.classes[class].sources.iter().cloned());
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

    fn same_relation_restrictions(&mut self, class: usize, implied: &mut Vec<Rc<Clause>>) -> PgResult<()> {
        let mut previous: Vec<(usize, usize)> = Vec::new();
        for index in 0..self.classes[class].members.len() {
            let Some(rel) = self.classes[class].members[index].relids.singleton() else { continue };
            let before = previous.iter().find(|(other, _)| *other == rel).map(|(_, at)| *at);
            if let Some(before) = before {
                match self.equality_clause(class, before, index)? {
                    Some(clause) => implied.push(clause),
                    None => self.classes[class].broken.set(true),
                }
            }
            previous.retain(|(other, _)| *other != rel);
            previous.push((rel, index));
        }
        if self.classes[class].broken.get() {
            let sources = self.classes[class].sources.iter();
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
        for class in 0..self.classes.len() {
            let info = &self.classes[class];
            if info.merged_into.is_some() || info.has_constant || info.members.len() < 2 {
                continue;
            }
            if !info.relids.overlaps(outer) || !info.relids.overlaps(inner) {
                continue;
            }
            let known = clauses.len();
            if info.broken.get() || !self.class_join_clauses(class, outer, inner, &mut clauses)? {
                self.classes[class].broken.set(true);
                let fits = |clause: &&Rc<Clause>| {
                    clause.relids.is_subset_of(&joined)
                        && clause.relids.overlaps(outer)
                        && clause.relids.overlaps(inner)
                };
                clauses.truncate(known);
                clauses.extend(self.classes[class].sources.iter().filter(fits).cloned());
            }
        }
        Ok(clauses)
    }

    /// Adds the join clauses of one class. Returns false if two members have no equality operator.
    fn class_join_clauses(
        &mut self,
        class: usize,
        outer: &RelSet,
        inner: &RelSet,
        clauses: &mut Vec<Rc<Clause>>,
    ) -> PgResult<bool> {
        let joined = outer.union(inner);
        let (mut outers, mut inners, mut new) = (Vec::new(), Vec::new(), Vec::new());
        for (index, member) in self.classes[class].members.iter().enumerate() {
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
        for (left, right) in self.best_pair(class, &outers, &inners)?.into_iter().chain(links) {
            let Some(clause) = self.equality_clause(class, left, right)? else { return Ok(false) };
            clauses.push(clause);
        }
        Ok(true)
    }

    /// Chooses the pair of members to join by, preferring plain columns and hashable operators.
    fn best_pair(
        &self,
        class: usize,
        outers: &[usize],
        inners: &[usize],
    ) -> PgResult<Option<(usize, usize)>> {
        const BEST_SCORE: usize = 3;
        let members = &self.classes[class].members;
        let mut best: Option<(usize, (usize, usize))> = None;
        for &left in outers {
            for &right in inners {
                let Some(operator) = self.class_operator(class, left, right)? else { continue };
                let plain = |at: usize| usize::from(matches!(strip_relabel(&members[at].expr), Expr::Var(_)));
                let hashable = self.builder.ctx.catalog.operator(operator)?.is_some_and(|op| op.can_hash);
                let score = plain(left) + plain(right) + usize::from(hashable);
                if score == BEST_SCORE {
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
    fn class_operator(&self, class: usize, left: usize, right: usize) -> PgResult<Option<Oid>> {
        let info = &self.classes[class];
        let (left, right) = (info.members[left].type_oid, info.members[right].type_oid);
        for &family in &info.families {
            let operator = self.builder.ctx.catalog.btree_operator(family, 3, left, right)?;
            if operator != 0 {
                return Ok(Some(operator));
            }
        }
        Ok(None)
    }

    /// Returns the clause `left = right`: a source clause if there is one, or else a derived clause, which is cached.
    pub(crate) fn equality_clause(
        &mut self,
        class: usize,
        left: usize,
        right: usize,
    ) -> PgResult<Option<Rc<Clause>>> {
        let info = &self.classes[class];
        for (a, b, clause) in info.derived.borrow().iter() {
            if (*a, *b) == (left, right) || (*a, *b) == (right, left) {
                return Ok(Some(clause.clone()));
            }
        }
        let (a, b) = (info.members[left].clone(), info.members[right].clone());
        let source = info.sources.iter().find(|clause| {
            clause.sides().is_some_and(|(x, y)| {
                let (x, y) = (strip_relabel(x), strip_relabel(y));
                (same(x, &a.expr) && same(y, &b.expr)) || (same(x, &b.expr) && same(y, &a.expr))
            })
        });
        let clause = match source {
            Some(clause) => clause.clone(),
            None => {
                let Some(operator) = self.class_operator(class, left, right)? else { return Ok(None) };
                let collation = info.collation;
                let (a, b) = (
                    self.builder.key_operand(a.expr, a.type_oid)?,
                    self.builder.key_operand(b.expr, b.type_oid)?,
                );
                let Some(expr) = self.operator_expr(operator, a, b, collation)? else {
                    return Ok(None);
                };
                self.make_derived_clause(expr, class)?
            }
        };
        self.classes[class].derived.borrow_mut().push((left, right, clause.clone()));
        Ok(Some(clause))
    }

    /// Builds a call of an operator on two expressions of its operand types.
    pub(crate) fn operator_expr(
        &self,
        operator: Oid,
        left: Expr,
        right: Expr,
        collation: Oid,
    ) -> PgResult<Option<Expr>> {
        operator_call(self.builder.ctx.catalog, operator, left, right, collation)
    }

    fn make_derived_clause(&mut self, expr: Expr, class: usize) -> PgResult<Rc<Clause>> {
        let mut clause = self.make_clause(expr, true, false, None, RelSet::new())?;
        clause.class = Some(class);
        Ok(Rc::new(clause))
    }

    /// Returns the equality information of an operator call, if it can be used as a join key.
    pub(crate) fn equality_of(&self, call: &Call, operator: Oid) -> PgResult<Option<Equality>> {
        self.builder.resolve_equality(call, operator)
    }
}

/// Strips COLLATE and the casts that do not change the datum. A cast from an integer to `oid` does change it.
pub(crate) fn strip_relabel(mut expr: &Expr) -> &Expr {
    loop {
        expr = match expr {
            Expr::Relabel { arg, ty, .. }
                if crate::relabel::conversion(arg.ty().type_oid, ty.type_oid).is_none() =>
            {
                arg
            }
            Expr::Collate { arg, .. } => arg,
            _ => return expr,
        };
    }
}
