//! What FROM items are called in an explanation: their aliases, made different from each other.

use super::ExplainContext;
use crate::node::{NodeId, NodeKind, Plan, children};
use crate::range::RangeKind;
use redoubt_error::PgResult;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Names of the plan's range-table entries.
pub(super) struct Names {
    /// Per entry; empty for one that does not occur.
    pub aliases: Vec<String>,
    /// Columns are shown with their relation's name, except in a scan's own conditions.
    pub prefix: bool,
    /// The ranges that some node reads.
    pub used: HashSet<usize>,
    /// For the items of which the node that is being explained reads one table: that table.
    members: RefCell<HashMap<usize, Option<usize>>>,
}

/// What a scan of a table is of.
pub(super) struct ObjectName {
    pub schema: Arc<str>,
    pub name: Arc<str>,
}

impl Names {
    pub(super) fn new(plan: &Plan, _: &ExplainContext<'_>) -> PgResult<Names> {
        let mut used: HashSet<usize> = HashSet::new();
        for node in &plan.nodes {
            used.extend(range_of(&node.kind));
        }
        // Above a partitionwise join, an item needs its name though no Append reads it.
        let (mut seen, items) = (HashSet::new(), used.iter().filter_map(|range| plan.ranges[*range].parent));
        used.extend(Vec::from_iter(items.filter(|item| !seen.insert(*item))));
        let mut taken: HashSet<String> = HashSet::new();
        let mut aliases = Vec::with_capacity(plan.ranges.len());
        let mut entries = 0;
        for (index, range) in plan.ranges.iter().enumerate() {
            let shown =
                !matches!(range.kind, RangeKind::Computed(_) | RangeKind::NewRow | RangeKind::SubPlan(_));
            entries += usize::from(shown);
            let mut name = range.alias.to_string();
            if used.contains(&index) {
                let mut number = 0;
                while !taken.insert(name.clone()) {
                    number += 1;
                    name = format!("{}_{number}", range.alias);
                }
            }
            aliases.push(name);
        }
        Ok(Names { aliases, used, prefix: entries > 1, members: RefCell::default() })
    }

    /// What qualifies an entry's columns.
    pub(super) fn qualifier(&self, range: usize) -> &str {
        &self.aliases[self.members.borrow().get(&range).copied().flatten().unwrap_or(range)]
    }

    /// Explains an input of an Append, where an item's columns are those of its only table in that input.
    pub(super) fn within<T>(&self, plan: &Plan, input: NodeId, explain: impl FnOnce() -> T) -> T {
        let (mut members, mut open) = (HashMap::new(), vec![input]);
        while let Some(id) = open.pop() {
            let kind = &plan.nodes[id.index()].kind;
            if let Some(item) = kind.scanned_range().and_then(|range| plan.ranges[range].parent) {
                members.entry(item).and_modify(|only| *only = None).or_insert(kind.scanned_range());
            }
            open.extend(children(kind));
        }
        let around = self.members.borrow().clone();
        self.members.borrow_mut().extend(members);
        let explained = explain();
        self.members.replace(around);
        explained
    }
}

/// The range-table entry that a node reads or changes.
pub(crate) fn range_of(kind: &NodeKind) -> Option<usize> {
    match kind {
        NodeKind::ModifyTable(node) => Some(node.range),
        NodeKind::Append { range, .. } => *range,
        NodeKind::MergeAppend(node) => Some(node.range),
        _ => kind.scanned_range(),
    }
}

/// The table behind a range-table entry.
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
