//! Sort orders: converts ORDER BY and grouping lists to canonical path keys, and sorts paths by them.

use crate::builder::Builder;
use crate::join::JoinType;
use crate::planner::conditions::equivalence::EquivalenceMember;
use crate::planner::estimate::cost;
use crate::planner::level::{LevelPlanner, SpecialJoin};
use crate::planner::path::{self, Path, PathKey, PathKind, SortItem, order_satisfies};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult};
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Returns the canonical order for a list of keys over these targets, without redundant keys. Returns `None` if a
    /// key is not sortable.
    pub(crate) fn path_keys(
        &mut self,
        keys: &[SortGroup],
        targets: &[TargetEntry],
    ) -> PgResult<Option<Vec<PathKey>>> {
        let mut order = Vec::with_capacity(keys.len());
        for key in keys {
            let expr = targets[key.target].expr.clone();
            match self.path_key(&expr, key)? {
                Some(path_key) => self.push_key_unless_redundant(&mut order, path_key),
                None => return Ok(None),
            }
        }
        Ok(Some(order))
    }

    /// Adds a key unless it is redundant, because its class is constant or already in the order.
    pub(crate) fn push_key_unless_redundant(&self, order: &mut Vec<PathKey>, key: PathKey) {
        let redundant = self.class_is_constant(key.equivalence_class)
            || order.iter().any(|known| known.equivalence_class == key.equivalence_class);
        if !redundant {
            order.push(key);
        }
    }

    /// The canonical key of one sort item; `None` if its type has no B-tree order.
    pub(crate) fn path_key(&mut self, expr: &Expr, key: &SortGroup) -> PgResult<Option<PathKey>> {
        if key.sort_operator == 0 {
            return Ok(None);
        }
        let members = self.builder.ctx.catalog.btree_members(key.sort_operator)?;
        let Some(member) = members.iter().find(|member| matches!(member.strategy, 1 | 5)) else {
            return Err(PgError::internal(format!(
                "operator {} is not a valid ordering operator",
                key.sort_operator
            )));
        };
        let class =
            self.equivalence_class_for_sort(expr, (member.family, member.left_type), expr.ty().collation)?;
        let equivalence_class = self.canonical_class(class);
        Ok(Some(PathKey {
            equivalence_class,
            family: member.family,
            descending: key.descending,
            nulls_first: key.nulls_first,
        }))
    }

    /// Converts path keys to sort expressions that can be computed from these relations.
    pub(crate) fn sort_items(&self, order: &[PathKey], relids: &RelSet) -> PgResult<Vec<SortItem>> {
        order
            .iter()
            .map(|key| {
                let class = &self.equivalence_classes[self.canonical_class(key.equivalence_class)];
                // The member added last is the one computed nearest to the sort.
                let member = class
                    .members
                    .iter()
                    .rev()
                    .find(|member| {
                        member.relids.is_subset_of(relids) && is_computed_column(self.builder, &member.expr)
                    })
                    .or_else(|| class.members.iter().find(|member| self.is_member_available(member, relids)))
                    .or_else(|| class.member_computable_from_rels(relids))
                    .ok_or_else(|| PgError::internal("could not find pathkey item to sort"))?;
                let strategy = if key.descending { 5 } else { 1 };
                let catalog = self.builder.ctx.catalog;
                let operator =
                    catalog.btree_operator(key.family, strategy, member.type_oid, member.type_oid)?;
                Ok(SortItem {
                    expr: self
                        .builder
                        .cast_key_operand(member.expr.clone(), member.type_oid)?
                        .with_collation(class.collation),
                    descending: key.descending,
                    nulls_first: key.nulls_first,
                    operator,
                })
            })
            .collect()
    }

    /// Whether an equivalence class member can be computed from the output of a join of these relations. A semi join
    /// does not output the columns of its right side.
    fn is_member_available(&self, member: &EquivalenceMember, relids: &RelSet) -> bool {
        let hides = |join: &SpecialJoin| {
            join.join_type == JoinType::Semi
                && join.right.overlaps(&member.relids)
                && !relids.is_subset_of(&join.right)
        };
        !member.is_constant && member.relids.is_subset_of(relids) && !self.special_joins.iter().any(hides)
    }

    /// Returns the path itself if it has this order, or else with a sort on top. `limit` is the number of rows needed,
    /// or 0 for all.
    pub(crate) fn sort_path(&self, sub: &Rc<Path>, order: &[PathKey], limit: f64) -> PgResult<Rc<Path>> {
        if order_satisfies(&sub.order, order) {
            return Ok(sub.clone());
        }
        let settings = self.builder.ctx.settings;
        let mut cost = cost::sort_cost(settings, sub.rows, sub.width, limit);
        if !settings.enable_sort {
            cost.startup += DISABLE_COST;
            cost.total += DISABLE_COST;
        }
        Ok(Rc::new(Path {
            kind: PathKind::Sort {
                input: sub.clone(),
                keys: self.sort_items(order, &sub.relids)?,
                presorted_key_count: 0,
            },
            relids: sub.relids.clone(),
            required_outer: sub.required_outer.clone(),
            rows: sub.rows,
            startup_cost: sub.total_cost + cost.startup,
            total_cost: sub.total_cost + cost.total,
            width: sub.width,
            order: order.to_vec(),
        }))
    }

    /// Returns the paths that produce a relation's rows in an order: those that already have it, a sort of the cheapest
    /// one, and incremental sorts of those that have its leading keys.
    pub(crate) fn ordered_paths(
        &self,
        paths: &[Rc<Path>],
        order: &[PathKey],
        limit: f64,
    ) -> PgResult<Vec<Rc<Path>>> {
        let (cheapest, mut found) = (path::cheapest_total(paths), Vec::new());
        for path in paths {
            if order_satisfies(&path.order, order)
                || cheapest.is_some_and(|cheapest| Rc::ptr_eq(path, cheapest))
            {
                found.push(self.sort_path(path, order, limit)?);
            }
            found.extend(self.incremental_sort_path(path, order, limit)?);
        }
        Ok(found)
    }

    /// Returns an incremental sort of a path that is already sorted by some, but not all, of the leading keys.
    pub(crate) fn incremental_sort_path(
        &self,
        sub: &Rc<Path>,
        order: &[PathKey],
        limit: f64,
    ) -> PgResult<Option<Rc<Path>>> {
        /// The factor by which an incremental sort's average group size is increased to allow for uneven groups. The
        /// extra cost of sorting large groups outweighs the saving on small ones.
        const UNEVEN_GROUP_SIZE_FACTOR: f64 = 1.5;
        let settings = self.builder.ctx.settings;
        let presorted_key_count = sub.order.iter().zip(order).take_while(|(have, want)| have == want).count();
        if presorted_key_count == 0 || presorted_key_count == order.len() || !settings.enable_incremental_sort
        {
            return Ok(None);
        }
        let (keys, rows) = (self.sort_items(order, &sub.relids)?, sub.rows.max(2.0));
        let leading = Vec::from_iter(keys[..presorted_key_count].iter().map(|key| key.expr.clone()));
        let groups = self.estimate_groups(&leading, rows)?;
        let group = cost::sort_cost(settings, UNEVEN_GROUP_SIZE_FACTOR * rows / groups, sub.width, limit);
        let startup = sub.startup_cost + (sub.total_cost - sub.startup_cost) / groups + group.startup;
        let total = sub.total_cost + groups * group.total + settings.cpu_tuple_cost * (rows + 2.0 * groups);
        let kind = |input| PathKind::Sort { input, keys, presorted_key_count };
        Ok(Some(super::upper::wrap_path(sub, startup, total, sub.rows, order.to_vec(), kind)))
    }

    /// Adds a range-table entry for values that a lower node computes. Each new column joins the equivalence classes of
    /// its expression.
    pub(crate) fn new_computed_rte(&mut self, values: Vec<Expr>) -> PgResult<usize> {
        let range = self.new_range_without_equivalences(values.clone());
        for (index, value) in values.iter().enumerate() {
            let var = self.builder.computed_var(range, index);
            self.add_alias_member(value, var);
        }
        Ok(range)
    }

    /// Adds a range-table entry for values that a lower node computes, without adding its columns to any equivalence
    /// class.
    pub(crate) fn new_range_without_equivalences(&mut self, values: Vec<Expr>) -> usize {
        let range = self.builder.add_computed_range(values);
        self.local_rt_indexes.insert(range);
        range
    }

    /// Adds `alias` to every equivalence class that has `expr` as a member.
    fn add_alias_member(&mut self, expr: &Expr, alias: Expr) {
        let stripped = crate::planner::conditions::equivalence::strip_relabel(expr);
        let relids = self.local_relids(&alias);
        for class in &mut self.equivalence_classes {
            let Some(member) = class.find_member(stripped) else { continue };
            let type_oid = member.type_oid;
            class.relids.union_with(&relids);
            class.members.push(crate::planner::conditions::equivalence::EquivalenceMember {
                expr: alias.clone(),
                relids: relids.clone(),
                is_constant: false,
                type_oid,
            });
        }
    }
}

fn is_computed_column(builder: &Builder<'_>, expr: &Expr) -> bool {
    use crate::range::RangeKind;
    matches!(expr, Expr::Var(var) if matches!(builder.ranges[var.rt].kind, RangeKind::Computed(_)))
}

/// The cost penalty of a disabled method (PostgreSQL's `disable_cost`).
pub const DISABLE_COST: f64 = 1.0e10;
