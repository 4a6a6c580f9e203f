//! Finds data that scans need not read: most columns of rows that fail the filter, columns needed only for a recheck,
//! and index entries beyond a LIMIT.

use super::{LivenessPass, SlotEffects};
use crate::node::{MergeAppend, NodeId, NodeKind, Plan};
use crate::scan::{ColumnsSplitByFilter, ScanColumns};
use redoubt_functions::{builtin_type, io};

/// The minimum number of fixed-length columns that make it worthwhile to postpone decoding until a row has passed the
/// filter. Postponing costs a second pass over the row, which is cheaper than decoding this many columns. A single
/// variable-length column also makes it worthwhile.
const MIN_COLUMNS_TO_POSTPONE_DECODING: usize = 4;

impl LivenessPass<'_> {
    /// Reduces the data that scans read. For each scan, it records which columns can be decoded after the filter, and
    /// which are needed if the index recheck is skipped. It also records how many index entries the scan is expected to
    /// read.
    pub(super) fn minimize_scan_reads(&mut self) {
        for at in 0..self.plan.nodes.len() {
            self.split_columns_at_filter(at);
            match &self.plan.nodes[at].kind {
                NodeKind::IndexScan(_) | NodeKind::BitmapHeapScan(_) => self.choose_exact_search_columns(at),
                NodeKind::Limit(limit) if limit.offset.is_none() => {
                    let (child, nodes) = (limit.child, &self.plan.nodes);
                    let fraction = nodes[at].estimate.rows / nodes[child.index()].estimate.rows;
                    if fraction < 1.0 {
                        record_expected_row_fraction(self.plan, child, fraction);
                    }
                }
                _ => {}
            }
        }
    }

    /// Finds the columns that go directly from the scan to the result, and records them in the scan's
    /// `output_only_slots`.
    pub(super) fn find_output_only_columns(&mut self) {
        let plan = &mut *self.plan;
        if !plan.may_defer_detoasting() {
            return;
        }
        let (Some(all), Some((id, _))) =
            (&self.subtree_effects[plan.root.index()], plan.scan_producing_result_rows())
        else {
            return;
        };
        let Some(scan) = plan.nodes[id.index()].kind.table_scan_mut() else { return };
        let types = &plan.ranges[scan.rt_index].column_types;
        let result = plan.first_column_slot.index()..plan.first_column_slot.index() + plan.columns.len();
        for &(attno, slot) in &scan.columns {
            let is_text = types.get(attno as usize - 1).is_some_and(|ty| io::is_raw_string_type(ty.type_oid));
            if is_text && result.contains(&slot.index()) && !all.reads.contains(slot) {
                scan.output_only_slots.insert(slot);
            }
        }
    }

    fn split_columns_at_filter(&mut self, at: usize) {
        let Some(SlotEffects { reads_before_projection: Some(tested), .. }) = &self.node_effects[at] else {
            return;
        };
        let scan = match &mut self.plan.nodes[at].kind {
            NodeKind::SeqScan(node) if node.sample.is_none() => &mut node.scan,
            NodeKind::IndexScan(node) if node.index.is_ordered() && !node.index_only => &mut node.scan,
            NodeKind::BitmapHeapScan(node) => &mut node.scan,
            _ => return,
        };
        let (tested, rest): (Vec<_>, Vec<_>) =
            scan.columns.iter().copied().partition(|(_, slot)| tested.contains(*slot));
        let types = &self.plan.ranges[scan.rt_index].column_types;
        let is_fixed = |attno: i16| {
            types
                .get(attno as usize - 1)
                .and_then(|ty| builtin_type(ty.type_oid))
                .is_some_and(|info| info.len > 0)
        };
        if rest.len() >= MIN_COLUMNS_TO_POSTPONE_DECODING || !rest.iter().all(|(attno, _)| is_fixed(*attno)) {
            scan.split_columns = Some(Box::new(ColumnsSplitByFilter {
                before_filter: tested.into(),
                after_filter: rest.into(),
            }));
        }
    }

    fn choose_exact_search_columns(&mut self, at: usize) {
        let node = &mut self.plan.nodes[at];
        let mut kind = std::mem::replace(&mut node.kind, NodeKind::BitmapAnd(Vec::new()));
        let (filter, project) = (node.filter.take(), std::mem::take(&mut node.projection_program));
        let (scan, recheck, exact) = match &mut kind {
            NodeKind::IndexScan(node) => (&node.scan, &node.recheck, &mut node.search_without_recheck),
            NodeKind::BitmapHeapScan(node) => (&node.scan, &node.recheck, &mut node.search_without_recheck),
            _ => unreachable!("only these have a recheck"),
        };
        if let Some(exact) = exact {
            let (mut tested, mut used) = (SlotEffects::default(), SlotEffects::default());
            if self.plan.read_only && self.node_effects[at].is_some() {
                self.add_program_effects(&recheck.program, &mut tested);
                self.add_filter_effects(&filter, &mut used);
                self.add_program_effects(&project, &mut used);
                used.reads.extend(self.plan.nodes[at].live_slots.iter().copied());
                tested.reads.subtract(&used.reads);
            }
            exact.columns = scan
                .columns_before_filter()
                .iter()
                .filter(|(_, slot)| !tested.reads.contains(*slot))
                .copied()
                .collect();
        }
        let node = &mut self.plan.nodes[at];
        (node.kind, node.filter, node.projection_program) = (kind, filter, project);
    }
}

impl Plan {
    /// Returns the table scan that produces the plan's result rows, if each of those rows is returned immediately after
    /// the scan reads it.
    #[inline]
    fn scan_producing_result_rows(&self) -> Option<(NodeId, &ScanColumns)> {
        let mut id = self.root;
        loop {
            match &self.nodes[id.index()].kind {
                NodeKind::Limit(limit) if limit.with_ties_keys.is_none() => id = limit.child,
                NodeKind::SeqScan(node) if node.sample.is_none() => return Some((id, &node.scan)),
                NodeKind::IndexScan(node) if node.index.is_ordered() && !node.index_only => {
                    return Some((id, &node.scan));
                }
                NodeKind::BitmapHeapScan(node) => return Some((id, &node.scan)),
                _ => return None,
            }
        }
    }

    /// Whether some result columns go [directly from the scan to the result](ScanColumns::output_only_slots). The
    /// answer stays correct after nodes have been added to the plan.
    #[inline]
    pub fn has_output_only_columns(&self) -> bool {
        self.scan_producing_result_rows().is_some_and(|(_, scan)| !scan.output_only_slots.is_empty())
    }
}

/// Records, in the index scans below a node, that only `fraction` of the node's rows is expected to be read.
fn record_expected_row_fraction(plan: &mut Plan, id: NodeId, fraction: f64) {
    let inputs = match &mut plan.nodes[id.index()].kind {
        NodeKind::IndexScan(scan) => {
            scan.expected_entries_before_limit =
                Some((scan.estimated_index_rows * fraction).round() as usize);
            return;
        }
        NodeKind::NestedLoop(join) => vec![join.outer],
        NodeKind::LockRows(node) => vec![node.child],
        NodeKind::SubqueryScan { child, .. } | NodeKind::Result { child: Some(child), .. } => vec![*child],
        NodeKind::MergeAppend(MergeAppend { children, .. }) => children.to_vec(),
        _ => return,
    };
    inputs.into_iter().for_each(|input| record_expected_row_fraction(plan, input, fraction));
}
