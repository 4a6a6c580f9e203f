//! Identifies the table row that an execution returned last, for WHERE CURRENT OF.

use redoubt_functions::Oid;
use redoubt_plan::modify::RowLock;
use redoubt_plan::{NodeKind, Plan};

/// How a plan's output rows map to the rows of one table.
pub enum CursorRowMapping<'p> {
    /// The plan locks rows, so the table's current row is identified through these row locks on the table.
    FromRowLocks(Vec<&'p RowLock>),
    /// A single scan of the table passes its rows straight to the output.
    FromSingleScan,
    /// The output rows cannot be mapped to the table's rows.
    NotUpdatable,
}

impl<'p> CursorRowMapping<'p> {
    /// Determines how a plan's rows map to those of `table`.
    pub fn for_plan(plan: &'p Plan, table: Oid) -> Self {
        let (mut scans, mut open, mut has_branched) = (0, vec![plan.root], false);
        while let Some(id) = open.pop() {
            match &plan.nodes[id.index()].kind {
                NodeKind::LockRows(node) if !has_branched => {
                    let in_tree = |lock: &RowLock| {
                        lock.child_tables.iter().flat_map(|tree| &tree.tables).any(|(_, oid)| *oid == table)
                    };
                    return Self::FromRowLocks(
                        node.locks.iter().filter(|lock| lock.relid == table || in_tree(lock)).collect(),
                    );
                }
                NodeKind::SeqScan(node) => scans += usize::from(node.scan.relid == table),
                NodeKind::IndexScan(node) => scans += usize::from(node.scan.relid == table),
                NodeKind::BitmapHeapScan(node) => scans += usize::from(node.scan.relid == table),
                NodeKind::TidScan(node) => scans += usize::from(node.scan.relid == table),
                NodeKind::Result { child, .. } => open.extend(child),
                NodeKind::SubqueryScan { child, .. } => open.push(*child),
                NodeKind::Limit(node) => open.push(node.child),
                NodeKind::Append { children, .. } => {
                    has_branched = true;
                    open.extend(children);
                }
                _ => {}
            }
        }
        if scans == 1 { Self::FromSingleScan } else { Self::NotUpdatable }
    }
}
