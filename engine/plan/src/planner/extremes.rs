//! `min` or `max` of an indexed column needs only the first row in the index's order.

use super::equivalence::strip_relabel;
use super::level::{JoinTree, LevelPlanner};
use super::path::{Path, PathKey, PathKind, order_satisfies};
use crate::range::RangeKind;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, types};
use std::rc::Rc;

/// A level's only aggregate, whose result is the first value in some order.
pub(crate) struct Extreme {
    value: Expr,
    sort_operator: Oid,
}

impl LevelPlanner<'_, '_> {
    /// Looks for such an aggregate over one table, and keeps NULLs out of the scan.
    pub(super) fn find_extreme(&mut self, tree: &mut JoinTree) -> PgResult<()> {
        let query = &self.query;
        if !query.has_aggs || !query.group_by.is_empty() || query.grouping_sets.is_some() {
            return Ok(());
        }
        let mut calls = Vec::new();
        self.each_upper_expr(&mut |expr| super::grouping::collect_calls(expr, &mut calls, &mut Vec::new()));
        let [call @ Aggregate { filter: None, .. }] = &calls[..] else { return Ok(()) };
        let ([value], []) = (&call.args[..], &call.order_by[..]) else { return Ok(()) };
        let (Expr::Var(var), JoinTree::From { quals, .. }) = (strip_relabel(value), tree) else {
            return Ok(());
        };
        let RangeKind::Relation { relid, .. } = self.builder.ranges[var.rt].kind else { return Ok(()) };
        let catalog = self.builder.ctx.catalog;
        let sort_operator = catalog.aggregate(call.proc_oid)?.map_or(0, |facts| facts.sort_operator);
        if sort_operator == 0 || self.locals.singleton() != Some(var.rt) {
            return Ok(());
        }
        let indexes = catalog.indexes(relid)?;
        if indexes.iter().flat_map(|index| &index.columns).any(|column| column.attno == var.attno) {
            quals.push(Expr::IsNull { arg: Box::new(Expr::Var(*var)), negated: true, row: false });
            self.extreme = Some(Extreme { value: value.clone(), sort_operator });
        }
        Ok(())
    }

    /// The order in which the extreme comes first; none if the level has no such aggregate.
    pub(super) fn order_of_extreme(&mut self) -> PgResult<Option<PathKey>> {
        /// Strategy numbers of `<` and `>`.
        const LESS: u8 = 1;
        const GREATER: u8 = 5;
        let Some(Extreme { value, sort_operator }) = &self.extreme else { return Ok(None) };
        let descending = match self
            .builder
            .ctx
            .catalog
            .btree_members(*sort_operator)?
            .first()
            .map(|member| member.strategy)
        {
            Some(LESS) => false,
            Some(GREATER) => true,
            _ => return Ok(None),
        };
        let key = SortGroup {
            target: 0,
            descending,
            nulls_first: descending,
            sort_operator: *sort_operator,
            eq_operator: 0,
        };
        self.path_key(&value.clone(), &key)
    }

    /// Cuts the paths that have that order down to their first row.
    pub(super) fn stop_at_extreme(&mut self, paths: &mut [Rc<Path>]) -> PgResult<()> {
        let Some(key) = self.order_of_extreme()? else { return Ok(()) };
        for path in paths.iter_mut().filter(|path| order_satisfies(&path.order, &[key])) {
            let ty = ColumnType { type_oid: types::INT8, typmod: -1, collation: 0 };
            let count = Some(Expr::Const { value: Datum::Int8(1), ty });
            let total = path.startup + (path.total - path.startup) / path.rows.max(1.0);
            *path = super::finish::over(path, path.startup, total, 1.0, Vec::new(), |sub| PathKind::Limit {
                sub,
                offset: None,
                count,
                ties: Vec::new(),
                with_ties: false,
            });
        }
        Ok(())
    }
}
