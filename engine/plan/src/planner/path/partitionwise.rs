//! Partitionwise joins and groupings.
//!
//! A *part* is a relation restricted to some partitions of its tables. A partition's scan writes to the value slots of
//! the partitioned FROM item. A part's paths therefore have the same `relids` as the whole relation, and can use its
//! conditions, equivalence classes and sort orders unchanged.

mod grouping;
mod join;

use crate::builder::Builder;
use crate::metadata::{MemberTable, PartitionInfo};
use crate::partition::PartitionStrategy;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::level::{BaseRelKind, JoinRel, LevelPlanner};
use crate::planner::path::{self, Path};
use crate::planner::prep::expand::stored_expr_for_range;
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::query::Expr;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_version::is_built_in;
use rustc_hash::FxHashMap;
use std::rc::Rc;
use std::sync::Arc;

/// A relation divided into two or more parts for a partitionwise join or grouping. Each part covers some partitions,
/// and each row is in exactly one part.
pub(crate) struct PartitionwiseRel {
    /// The partition keys, ordered by FROM item.
    keys: Vec<FromItemPartitionKey>,
    parts: Vec<PartitionRel>,
}

/// The partition key of one FROM item, within a relation that is split into parts for a partitionwise join or grouping.
/// The key determines which part a row is in, unless an outer join has null-extended the item in that row.
#[derive(Clone)]
struct FromItemPartitionKey {
    rt_index: usize,
    info: Arc<PartitionInfo>,
    /// The partition key's columns, as expressions over the FROM item.
    key_exprs: Vec<Expr>,
    /// For each partition, in the order of the bounds, the index of the part of the partitionwise relation that
    /// contains it. `None` for a partition that contributes no rows.
    rel_part_index_by_partition: Vec<Option<usize>>,
}

struct PartitionRel {
    rel: JoinRel,
    /// The partitions that this part of a partitionwise relation scans. Empty if the part is a join of partitions.
    member_tables: Vec<usize>,
}

impl LevelPlanner<'_, '_> {
    /// Divides a partitioned FROM item into parts for partitionwise planning. There is one part for each partition that
    /// contains some of the tables in `live`.
    pub(crate) fn split_for_partitionwise_planning(&mut self, item: usize, live: &[usize]) -> PgResult<()> {
        let settings = self.builder.ctx.settings;
        let is_wanted = match self.from_rels.len() {
            1 => settings.enable_partitionwise_aggregate && !self.query.group_by.is_empty(),
            _ => settings.enable_partitionwise_join,
        };
        if !is_wanted || live.len() < 2 || !self.base_rels[&item].lateral_relids.is_empty() {
            return Ok(());
        }
        let Some(mut key) = self.partition_key(item)? else { return Ok(()) };
        let by_table =
            FxHashMap::from_iter(live.iter().filter_map(|member| match self.base_rels[member].kind {
                BaseRelKind::Table { relid, .. } => Some((relid, *member)),
                _ => None,
            }));
        let mut parts = Vec::new();
        for at in key.info.lookup.ordered_partitions() {
            let mut member_tables = Vec::new();
            for_each_leaf_partition(self.builder, &key.info.partitions[*at], &mut |relid| {
                member_tables.extend(by_table.get(&relid))
            })?;
            key.rel_part_index_by_partition.push((!member_tables.is_empty()).then_some(parts.len()));
            if !member_tables.is_empty() {
                parts.push(PartitionRel {
                    rel: self.rel_for_member_tables(item, &member_tables)?,
                    member_tables,
                });
            }
        }
        if parts.len() > 1 {
            self.partitioned_rels
                .insert(RelSet::single(item), Rc::new(PartitionwiseRel { keys: vec![key], parts }));
        }
        Ok(())
    }

    /// Returns a FROM item's partition key, but only if equal keys are certain to be in the same partition. Equality is
    /// that of the key's operator families.
    fn partition_key(&self, rt_index: usize) -> PgResult<Option<FromItemPartitionKey>> {
        let RangeKind::Relation { relid, relkind: RelKind::PartitionedTable, desc } =
            &self.builder.ranges[rt_index].kind
        else {
            return Ok(None);
        };
        let ctx = self.builder.ctx;
        let (info, mut exprs) = (ctx.catalog.partition_info(*relid)?, Vec::new());
        for column in &info.key.columns {
            let mut expr = column.expr.clone();
            crate::planner::map_columns_by_name(&mut expr, &info.desc, desc);
            let mut expr = stored_expr_for_range(&expr, rt_index, ctx)?;
            self.builder.fold(&mut expr)?;
            // Bounds are compared in the type's own order.
            let has_its_order = info.key.strategy == PartitionStrategy::Hash
                || is_built_in(column.family)
                || column.family == ctx.catalog.default_btree_family(column.type_oid)?;
            // A key such as `coalesce(a, 0)` is not NULL in a null-extended row, which may be in any part.
            let outlives_row = self.nullable_rels.contains(rt_index)
                && !inspect::is_null_on_null_input(&expr, &|leaf| matches!(leaf, Expr::Var(_)));
            if !has_its_order || outlives_row || !column.can_infer_partition(ctx.env)? {
                return Ok(None);
            }
            exprs.push(strip_relabel(&expr).clone());
        }
        Ok(Some(FromItemPartitionKey {
            rt_index,
            info,
            key_exprs: exprs,
            rel_part_index_by_partition: Vec::new(),
        }))
    }

    fn rel_for_member_tables(&mut self, item: usize, members: &[usize]) -> PgResult<JoinRel> {
        let rows = members.iter().map(|member| self.base_rels[member].rows).sum();
        Ok(JoinRel {
            rows,
            width: self.base_rels[&item].width,
            paths: self.inheritance_tree_paths(item, members)?,
        })
    }

    /// Returns the Append paths over all these parts of a partitionwise relation. A Merge Append is not possible. It
    /// would alternate between the parts, which share their value slots, and a join or grouping needs its input slots
    /// to stay unchanged between rows.
    fn append_paths_over_parts(&self, parts: &[&[Rc<Path>]], rows: f64) -> Vec<Path> {
        let appended = |children: Vec<Rc<Path>>| {
            let (relids, width) = (children[0].relids.clone(), children[0].width);
            let items = relids.intersection(&self.from_rels);
            let item = items.iter().chain(self.from_rels.iter()).next().expect("parts are made of tables");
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

fn for_each_leaf_partition(
    builder: &Builder<'_>,
    table: &MemberTable,
    visit: &mut dyn FnMut(Oid),
) -> PgResult<()> {
    if table.relkind != RelKind::PartitionedTable {
        visit(table.relid);
        return Ok(());
    }
    let facts = builder.ctx.catalog.partition_info(table.relid)?;
    facts
        .lookup
        .ordered_partitions()
        .iter()
        .try_for_each(|at| for_each_leaf_partition(builder, &facts.partitions[*at], visit))
}

/// Whether an operator and collation test the same equality as a column of the partition key.
fn matches_key_equality(
    builder: &Builder<'_>,
    key: &FromItemPartitionKey,
    column: usize,
    operator: Oid,
    collation: Oid,
) -> PgResult<bool> {
    let column = &key.info.key.columns[column];
    Ok(builder.collations_have_same_equality(column.collation, collation)
        && builder.ctx.catalog.operator_strategy(operator, column.family)?.is_some())
}
