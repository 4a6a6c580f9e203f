//! The names of FROM items in EXPLAIN's output: their aliases, made unique.

use super::ExplainContext;
use super::layout::ExplainLayout;
use crate::node::{NodeKind, Plan};
use crate::range::RangeKind;
use redoubt_analyze::query::Expr;
use redoubt_catalog::ddl::MAX_NAME_BYTES;
use redoubt_error::PgResult;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Names of the plan's range-table entries.
pub(super) struct RelationNames {
    /// The unique alias of each range-table entry.
    pub aliases: Vec<String>,
    /// Whether columns are qualified with their relation's name, except in a scan's own conditions.
    pub qualifies_columns: bool,
    /// The entries for OLD, NEW and EXCLUDED. Only the qualifier distinguishes their columns from the table's.
    pub pseudo_relation_rt_indexes: Vec<usize>,
}

/// The schema-qualified name of a scanned table or function.
pub(super) struct ObjectName {
    pub schema: Arc<str>,
    pub name: Arc<str>,
}

impl RelationNames {
    pub(super) fn new(layout: &ExplainLayout<'_>) -> RelationNames {
        let plan = layout.plan;
        let mut aliases = Vec::from_iter(plan.ranges.iter().map(|range| range.alias.to_string()));
        let (mut taken, mut counts) = (HashSet::new(), HashMap::new());
        for range in layout.ranges_shown_by_name() {
            let alias = &plan.ranges[range].alias;
            while !taken.insert(aliases[range].clone()) {
                let count = counts.entry(alias).or_insert(0);
                *count += 1;
                let suffix = format!("_{count}");
                let stem = &alias[..alias.floor_char_boundary(MAX_NAME_BYTES - suffix.len())];
                aliases[range] = format!("{stem}{suffix}");
            }
        }
        let pseudo_relations = alias_new_row_entries(plan, &mut aliases);
        let items = plan.ranges.iter().filter(|range| {
            !matches!(range.kind, RangeKind::Computed(_) | RangeKind::NewRow | RangeKind::SubPlan(_))
        });
        let without_from = plan.nodes.iter().filter(|node| is_empty_from_clause(&node.kind));
        RelationNames {
            aliases,
            pseudo_relation_rt_indexes: pseudo_relations,
            qualifies_columns: items.count() + without_from.count() > 1,
        }
    }
}

/// Gives the target table's alias to each range-table entry that represents the new row of a ModifyTable node. Returns
/// those new-row entries that have another alias, such as EXCLUDED.
fn alias_new_row_entries(plan: &Plan, aliases: &mut [String]) -> Vec<usize> {
    let mut rows = Vec::from_iter(
        (0..plan.ranges.len()).filter(|at| matches!(plan.ranges[*at].kind, RangeKind::NewRow)),
    );
    for node in &plan.nodes {
        let NodeKind::ModifyTable(modify) = &node.kind else { continue };
        for &row in &rows {
            if plan.ranges[row].alias == plan.ranges[modify.rt_index].alias
                && plan.column_slots.get(&(row, 1)) == Some(&modify.new_row.column_slot(0))
            {
                aliases[row] = aliases[modify.rt_index].clone();
            }
        }
    }
    let tables = plan.ranges.iter().filter(|range| !matches!(range.kind, RangeKind::NewRow));
    let tables: HashSet<_> = tables.map(|range| &range.alias).collect();
    rows.retain(|row| !tables.contains(&plan.ranges[*row].alias));
    rows
}

/// Whether a node produces the single row of a query without FROM. Such a node counts as a FROM item in EXPLAIN. A
/// Result node that replaces provably empty FROM items does not.
fn is_empty_from_clause(kind: &NodeKind) -> bool {
    let NodeKind::Result { child: None, one_time_filter } = kind else { return false };
    !one_time_filter
        .iter()
        .flat_map(|once| &once.exprs)
        .any(|condition| matches!(condition, Expr::Const { .. }))
}

/// The range-table entry that a node reads or changes.
pub(crate) fn node_rt_index(kind: &NodeKind) -> Option<usize> {
    match kind {
        NodeKind::ModifyTable(node) => Some(node.rt_index),
        NodeKind::Append { parent_rt_index, .. } => *parent_rt_index,
        NodeKind::MergeAppend(node) => Some(node.parent_rt_index),
        _ => kind.scanned_rt_index(),
    }
}

/// Returns the name of the table that a range-table entry refers to.
pub(super) fn table_name(
    plan: &Plan,
    range: usize,
    context: &ExplainContext<'_>,
) -> PgResult<Option<ObjectName>> {
    let RangeKind::Relation { relid, .. } = plan.ranges[range].kind else { return Ok(None) };
    let Some(relation) = context.catalog.relation_by_oid(relid)? else { return Ok(None) };
    ObjectName::new(relation.namespace, &relation.name, context).map(Some)
}

impl ObjectName {
    pub(super) fn new(
        namespace: redoubt_functions::Oid,
        name: &Arc<str>,
        context: &ExplainContext<'_>,
    ) -> PgResult<Self> {
        let schema = context
            .catalog
            .namespace_by_oid(namespace)?
            .map(|schema| schema.nspname.clone())
            .unwrap_or_default();
        Ok(ObjectName {
            schema: if schema.starts_with("pg_temp_") { "pg_temp".into() } else { schema },
            name: name.clone(),
        })
    }
}
