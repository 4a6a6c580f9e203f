//! An aggregate subquery that only equalities link with the outer row is computed for all keys at once, and joined.
//!
//! That computes groups which nobody asks for, so nothing in the subquery may be able to fail.

use super::clause::{conjuncts, operator_of};
use super::equivalence::strip_relabel;
use super::inspect;
use super::level::{JoinTree, LevelPlanner};
use super::relset::RelSet;
use super::sublink::outer_ranges;
use crate::builder::{Builder, column_var};
use crate::join::JoinType;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::memory::FIRST_NORMAL_OID;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, types};

/// Strategy numbers.
const LESS: u8 = 1;
const EQUAL: u8 = 3;

/// A subquery taken apart.
struct Grouped {
    /// Its columns are the keys, then the aggregates.
    query: Query,
    /// For each key: its equality with an outer column, and which argument the key is.
    links: Vec<(Call, usize)>,
    /// The subquery's value, over those aggregates.
    value: Expr,
}

impl LevelPlanner<'_, '_> {
    /// Joins the subqueries in conditions and in the select list.
    pub(super) fn join_grouped_subqueries(&mut self, tree: &mut JoinTree) -> PgResult<()> {
        let query = &self.query;
        if query.command != CommandType::Select || !query.row_marks.is_empty() {
            return Ok(());
        }
        let is_grouped = query.has_aggs || !query.group_by.is_empty() || query.grouping_sets.is_some();
        let mut targets = std::mem::take(&mut self.query.target_list);
        let (mut known, mut done) = (Vec::new(), Ok(()));
        self.join_in_conditions(tree, &mut known)?;
        for target in &mut targets {
            visit::rewrite(&mut target.expr, 0, &mut |node, depth| {
                let is_of_rows =
                    !is_grouped || matches!(node, Expr::Aggregate(own) if own.levels_up == depth);
                if is_of_rows && done.is_ok() {
                    done = self.join_in(node, tree, &mut known);
                }
                !is_of_rows && !matches!(node, Expr::SubLink(_))
            });
        }
        self.query.target_list = targets;
        if !matches!(tree, JoinTree::From { .. }) {
            *tree = JoinTree::From { items: vec![take(tree)], quals: Vec::new() };
        }
        super::prepare::reduce_outer_joins(tree);
        done
    }

    fn join_in_conditions(&mut self, tree: &mut JoinTree, known: &mut Vec<Joined>) -> PgResult<()> {
        let mut quals = match tree {
            JoinTree::Rel(_) => return Ok(()),
            JoinTree::From { items, quals } => {
                items.iter_mut().try_for_each(|item| self.join_in_conditions(item, &mut Vec::new()))?;
                std::mem::take(quals)
            }
            JoinTree::Join { left, right, .. } => {
                self.join_in_conditions(left, &mut Vec::new())?;
                return self.join_in_conditions(right, &mut Vec::new());
            }
        };
        quals.iter_mut().try_for_each(|qual| self.join_in(qual, tree, known))?;
        match tree {
            JoinTree::From { quals: own, .. } => *own = quals,
            joined => *joined = JoinTree::From { items: vec![take(joined)], quals },
        }
        Ok(())
    }

    /// Replaces the subqueries of an expression over `tree` by columns of what is joined to it.
    fn join_in(&mut self, expr: &mut Expr, tree: &mut JoinTree, known: &mut Vec<Joined>) -> PgResult<()> {
        let mut done = Ok(());
        visit::rewrite(expr, 0, &mut |node, _| {
            let Expr::SubLink(link) = node else { return done.is_ok() };
            if !known.iter().any(|(known, _)| known == &**link) {
                match self.builder.grouped(link, &tree.relids()) {
                    Ok(grouped) => known.extend(grouped.map(|it| ((**link).clone(), self.join(it, tree)))),
                    Err(error) => done = Err(error),
                }
            }
            if let Some((_, value)) = known.iter().find(|(known, _)| known == &**link) {
                *node = value.clone();
            }
            false
        });
        done
    }

    fn join(&mut self, Grouped { query, links, mut value }: Grouped, tree: &mut JoinTree) -> Expr {
        let columns: Vec<ColumnType> = query.target_list.iter().map(|entry| entry.expr.ty()).collect();
        let range = self.add_subquery(query, &columns, "EXPR_subquery");
        self.builder.used.insert(range, (1..=columns.len() as i16).collect());
        let mut next = (1..).zip(columns).map(|(attno, ty)| column_var(range, attno, ty));
        let linked = links.into_iter().zip(next.by_ref()).map(|((mut call, side), key)| {
            call.args[side] = key;
            Expr::Call(Box::new(call))
        });
        let (quals, right) = (linked.collect(), Box::new(JoinTree::Rel(range)));
        *tree = JoinTree::Join { join: JoinType::Left, left: Box::new(take(tree)), right, quals };
        visit::rewrite(&mut value, 0, &mut |node, _| {
            let Expr::Aggregate(aggregate) = node else { return true };
            let (column, ty) = (next.next().expect("each aggregate has a column"), aggregate.ty);
            *node = match &*aggregate.name {
                "count" => {
                    Expr::Coalesce { args: vec![column, Expr::Const { value: Datum::Int8(0), ty }], ty }
                }
                _ => column,
            };
            false
        });
        value
    }
}

/// A subquery, and what stands for it.
type Joined = (SubLink, Expr);

fn take(tree: &mut JoinTree) -> JoinTree {
    std::mem::replace(tree, JoinTree::Rel(0))
}

impl Builder<'_> {
    fn grouped(&mut self, link: &SubLink, available: &RelSet) -> PgResult<Option<Grouped>> {
        let outer = outer_ranges(&link.query);
        if link.kind != SubLinkKind::Expr
            || !is_one_row_of_tables(&link.query)
            || outer.is_empty()
            || !outer.is_subset_of(available)
        {
            return Ok(None);
        }
        let mut query = link.query.clone();
        self.fold_query(&mut query)?;
        let value = query.target_list.remove(0).expr;
        let (mut conditions, mut rest, mut links) = (Vec::new(), Vec::new(), Vec::new());
        query.jointree.quals.take().into_iter().for_each(|all| conjuncts(all, &mut conditions));
        for condition in conditions {
            match self.key_of(&condition, &outer, links.len())? {
                Some((call, side, key)) => {
                    query.target_list.push(column(call.args[side].clone()));
                    query.group_by.push(key);
                    links.push((call.clone(), side));
                }
                None => rest.push(condition),
            }
        }
        query.jointree.quals = (!rest.is_empty()).then_some(Expr::And(rest));
        visit::visit(&value, 0, &mut |node, _| {
            let is_aggregate = matches!(node, Expr::Aggregate(_));
            query.target_list.extend(is_aggregate.then(|| column(node.clone())));
            !is_aggregate
        });
        let has_subquery = visit::any(&value, &mut |node, _| matches!(node, Expr::SubLink(_)));
        if links.is_empty()
            || has_subquery
            || inspect::is_volatile(&value)
            || !outer_ranges(&query).is_empty()
            || visit::any_in_query(&query, &mut |node, _| !self.cannot_fail(node))
            // Two copies of one subquery would share the slots of its tables.
            || self.grouped_subqueries.contains(&link.query.jointree.items)
        {
            return Ok(None);
        }
        self.grouped_subqueries.push(link.query.jointree.items.clone());
        Ok(Some(Grouped { query, links, value }))
    }

    /// An equality of an own column with an outer one: which side is the own, and how to group by it as that target.
    fn key_of<'e>(
        &self,
        condition: &'e Expr,
        outer: &RelSet,
        target: usize,
    ) -> PgResult<Option<(&'e Call, usize, SortGroup)>> {
        let Some((call, operator)) = operator_of(condition) else { return Ok(None) };
        let is_outer = |side: usize| match strip_relabel(&call.args[side]) {
            Expr::Var(var) => Some(outer.contains(var.rt)),
            _ => None,
        };
        let side = match (is_outer(0), is_outer(1)) {
            (Some(false), Some(true)) => 0,
            (Some(true), Some(false)) => 1,
            _ => return Ok(None),
        };
        let (catalog, own) = (self.ctx.catalog, call.args[side].ty());
        let family = catalog.default_btree_family(own.type_oid)?;
        let members = catalog.btree_members(operator)?;
        let Some(member) = members.iter().find(|member| (member.family, member.strategy) == (family, EQUAL))
        else {
            return Ok(None);
        };
        let compared = [member.left_type, member.right_type][side];
        let is_hashed = catalog.operator(operator)?.is_some_and(|facts| facts.can_hash);
        if !is_hashed || call.input_collation != own.collation || inspect::is_polymorphic(compared) {
            return Ok(None);
        }
        let of = |strategy| catalog.btree_operator(family, strategy, compared, compared);
        let (sort_operator, eq_operator) = (of(LESS)?, of(EQUAL)?);
        let key = SortGroup { target, descending: false, nulls_first: false, sort_operator, eq_operator };
        Ok((call.proc_oid < FIRST_NORMAL_OID).then_some((call, side, key)))
    }

    /// Whether a node, its arguments aside, gives a value for every row.
    fn cannot_fail(&self, node: &Expr) -> bool {
        match node {
            Expr::Var(_) | Expr::Const { .. } | Expr::Param { .. } | Expr::Coalesce { .. } => true,
            Expr::And(_) | Expr::Or(_) | Expr::Not(_) | Expr::IsNull { .. } | Expr::BooleanTest { .. } => {
                true
            }
            Expr::Relabel { ty, .. } => {
                ty.type_oid < FIRST_NORMAL_OID && !std::ptr::eq(strip_relabel(node), node)
            }
            Expr::Call(call) | Expr::ScalarArrayOp { call, .. } => {
                let is_plain = call.proc_oid < FIRST_NORMAL_OID && !call.arg_types.contains(&types::RECORD);
                matches!(call.form, CallForm::Operator { oid, .. } if is_plain && self.compares(oid))
            }
            Expr::Aggregate(aggregate) => {
                let is_exact = matches!(aggregate.ty.type_oid, types::INT8 | types::NUMERIC);
                let is_known = match &*aggregate.name {
                    "sum" | "avg" => is_exact,
                    name => matches!(name, "count" | "min" | "max" | "bool_and" | "bool_or"),
                };
                is_known && aggregate.proc_oid < FIRST_NORMAL_OID && aggregate.levels_up == 0
            }
            _ => false,
        }
    }

    fn compares(&self, operator: Oid) -> bool {
        let catalog = self.ctx.catalog;
        let negator = catalog.operator(operator).ok().flatten().map_or(operator, |facts| facts.negator);
        [operator, negator].into_iter().any(|oid| catalog.btree_members(oid).is_ok_and(|all| !all.is_empty()))
    }
}

/// Whether a query is one value from aggregates over tables, whatever these hold.
fn is_one_row_of_tables(query: &Query) -> bool {
    let is_table = |entry: &RangeTblEntry| {
        let is_own = matches!(entry.kind, RteKind::Relation { relkind: 'r' | 'p' | 'm', .. } | RteKind::Join);
        is_own && entry.sample.is_none()
    };
    query.has_aggs
        && super::pullup::is_plain(&Query { has_aggs: false, ..query.clone() })
        && query.target_list.len() == 1
        && query.limit_count.is_none()
        && query.distinct.is_none()
        && query.sort.is_empty()
        && query.ctes.is_empty()
        && query.rtable.iter().all(is_table)
}

fn column(expr: Expr) -> TargetEntry {
    let name = match &expr {
        Expr::Aggregate(aggregate) => aggregate.name.clone(),
        _ => "key".into(),
    };
    TargetEntry { expr, name, junk: false, target_attno: 0, origin: (0, 0) }
}
