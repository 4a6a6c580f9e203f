//! Partitionwise joins and groupings.
//!
//! A *part* is a relation restricted to some partitions of its tables. Partitions write to the slots of their FROM
//! item, so a part's paths have the same `relids` as the whole relation, and can use its conditions, classes and orders
//! unchanged.

mod grouping;
mod join;

use super::index_paths::map_to_range;
use crate::metadata::{MemberTable, PartitionInfo};
use crate::partition::PartitionStrategy;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::level::{BaseKind, JoinRel, LevelPlanner};
use crate::planner::path::{self, Path};
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_version::is_built_in;
use rustc_hash::FxHashMap;
use std::rc::Rc;
use std::sync::Arc;

/// A relation divided into two or more parts for a partitionwise join or grouping. Each part covers some partitions,
/// and each row is in exactly one part.
pub(crate) struct PartitionedRel {
    /// The partition keys, ordered by FROM item.
    keys: Vec<PartKey>,
    parts: Vec<Part>,
}

/// The partition key of one FROM item in a partitionwise relation. This key determines which part of the relation a row
/// is in, unless an outer join has null-extended the item in that row.
#[derive(Clone)]
struct PartKey {
    item: usize,
    info: Arc<PartitionInfo>,
    /// The key's columns, as expressions over the FROM item.
    exprs: Vec<Expr>,
    /// For each partition, in the order of the bounds, the index of the relation's part that contains it. `None` for a
    /// partition that contributes no rows.
    part_of: Vec<Option<usize>>,
}

struct Part {
    rel: JoinRel,
    /// The partitions that this part of the relation scans. Empty if the part is a join.
    members: Vec<usize>,
}

impl LevelPlanner<'_, '_> {
    /// Divides a partitioned FROM item into parts: one for each partition that contains some of the `live` tables.
    pub(crate) fn divide_table(&mut self, item: usize, live: &[usize]) -> PgResult<()> {
        let settings = self.builder.ctx.settings;
        let is_wanted = match self.from.len() {
            1 => settings.enable_partitionwise_aggregate && !self.query.group_by.is_empty(),
            _ => settings.enable_partitionwise_join,
        };
        if !is_wanted || live.len() < 2 || !self.bases[&item].lateral.is_empty() {
            return Ok(());
        }
        let Some(mut key) = self.partition_key(item)? else { return Ok(()) };
        let by_table = FxHashMap::from_iter(live.iter().filter_map(|member| match self.bases[member].kind {
            BaseKind::Table { relid, .. } => Some((relid, *member)),
            _ => None,
        }));
        let mut parts = Vec::new();
        for at in key.info.lookup.in_order() {
            let mut members = Vec::new();
            self.each_leaf(&key.info.partitions[*at], &mut |relid| members.extend(by_table.get(&relid)))?;
            key.part_of.push((!members.is_empty()).then_some(parts.len()));
            if !members.is_empty() {
                parts.push(Part { rel: self.rel_of_members(item, &members)?, members });
            }
        }
        if parts.len() > 1 {
            self.partitioned.insert(RelSet::single(item), Rc::new(PartitionedRel { keys: vec![key], parts }));
        }
        Ok(())
    }

    /// Returns a FROM item's partition key, if rows whose keys are equal under its operator families are certain to be
    /// in the same partition.
    fn partition_key(&self, item: usize) -> PgResult<Option<PartKey>> {
        let RangeKind::Relation { relid, relkind: 'p', desc } = &self.builder.ranges[item].kind else {
            return Ok(None);
        };
        let ctx = self.builder.ctx;
        let (info, mut exprs) = (ctx.catalog.partition_info(*relid)?, Vec::new());
        for column in &info.key.columns {
            let mut expr = column.expr.clone();
            crate::planner::map_columns_by_name(&mut expr, &info.desc, desc);
            let mut expr = map_to_range(&expr, item);
            self.builder.fold(&mut expr)?;
            // Bounds are compared in the type's own order.
            let has_its_order = info.key.strategy == PartitionStrategy::Hash
                || is_built_in(column.family)
                || column.family == ctx.catalog.default_btree_family(column.type_oid)?;
            // A key such as `coalesce(a, 0)` is not NULL in a null-extended row, which may be in any part.
            let outlives_row = self.nullable.contains(item)
                && !inspect::yields_null(&expr, &|leaf| matches!(leaf, Expr::Var(_)));
            if !has_its_order || outlives_row || !column.determines_partition(ctx.env)? {
                return Ok(None);
            }
            exprs.push(strip_relabel(&expr).clone());
        }
        Ok(Some(PartKey { item, info, exprs, part_of: Vec::new() }))
    }

    fn each_leaf(&self, table: &MemberTable, visit: &mut dyn FnMut(Oid)) -> PgResult<()> {
        if table.relkind != 'p' {
            visit(table.relid);
            return Ok(());
        }
        let facts = self.builder.ctx.catalog.partition_info(table.relid)?;
        facts.lookup.in_order().iter().try_for_each(|at| self.each_leaf(&facts.partitions[*at], visit))
    }

    fn rel_of_members(&mut self, item: usize, members: &[usize]) -> PgResult<JoinRel> {
        let rows = members.iter().map(|member| self.bases[member].rows).sum();
        Ok(JoinRel { rows, width: self.bases[&item].width, paths: self.tree_paths(item, members)? })
    }

    /// Whether an operator and collation test the same equality as a column of the partition key.
    fn is_equality_of(&self, key: &PartKey, column: usize, operator: Oid, collation: Oid) -> PgResult<bool> {
        let column = &key.info.key.columns[column];
        Ok(self.builder.same_equality(column.collation, collation)
            && self.builder.ctx.catalog.strategy(operator, column.family)?.is_some())
    }

    /// Returns the Append paths over all these parts of a partitionwise relation. A Merge Append is not possible,
    /// because a join or grouping expects its input slots not to be overwritten between rows.
    fn append_parts(&self, parts: &[&[Rc<Path>]], rows: f64) -> Vec<Path> {
        let appended = |children: Vec<Rc<Path>>| {
            let (relids, width) = (children[0].relids.clone(), children[0].width);
            let items = relids.intersection(&self.from);
            let item = items.iter().chain(self.from.iter()).next().expect("parts are made of tables");
            Path {
                relids,
                rows,
                width,
                ..self.append_path(item, children, RelSet::new(), Vec::new(), Vec::new())
            }
        };
        let choices = [path::cheapest_total, path::cheapest_startup];
        let choices = choices[..if self.tuple_fraction > 0.0 { 2 } else { 1 }].iter();
        choices
            .filter_map(|choose| parts.iter().map(|paths| choose(paths).cloned()).collect())
            .map(appended)
            .collect()
    }
}
