//! Row marks, which identify the source rows of a joined row so that it can be rechecked.

use super::modify_tree::TABLEOID;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::modify::{FromItemRowMark, MarkedRowIdentity, RowRecheckPlan};
use crate::node::{NodeId, NodeKind};
use crate::planner::children;
use crate::planner::level::Level;
use crate::planner::relset::RelSet;
use crate::program::{Program, Step};
use crate::range::RangeKind;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::Expr;
use redoubt_catalog::RelKind;
use redoubt_functions::{Datum, Oid};
use std::collections::BTreeMap;

const CTID: i16 = -1;

/// A scan node and its range-table entry.
type ScanAndRtIndex = (NodeId, usize);

/// The position of a node relative to the outer and anti joins above it.
#[derive(Clone, Copy, PartialEq)]
enum JoinSide {
    Preserved,
    Nullable,
    /// The node is on the preserved side of a join, and that join is on the nullable side of another join. A recheck
    /// after a concurrent update must use only the node's marked row, because the recheck cannot see the matches of any
    /// other row.
    PreservedWithinNullable,
}

impl JoinSide {
    fn for_input(self, kind: &NodeKind, place: usize) -> JoinSide {
        let join = match kind {
            NodeKind::NestedLoop(node) => node.join_type,
            NodeKind::HashJoin(node) => node.join_type,
            NodeKind::MergeJoin(node) => node.join_type,
            _ => return self,
        };
        match (self, join, place) {
            (_, JoinType::Inner | JoinType::Semi, _) => self,
            (JoinSide::PreservedWithinNullable, ..) | (_, JoinType::Full, _) => {
                JoinSide::PreservedWithinNullable
            }
            (_, JoinType::Left | JoinType::Anti, 1) | (_, JoinType::Right, 0) => JoinSide::Nullable,
            (JoinSide::Nullable, ..) => JoinSide::PreservedWithinNullable,
            (JoinSide::Preserved, ..) => JoinSide::Preserved,
        }
    }
}

impl Builder<'_> {
    /// Creates a row mark for every FROM item that `input` scans.
    pub(crate) fn add_row_marks(&mut self, level: &Level, input: NodeId) -> RowRecheckPlan {
        let mut items: BTreeMap<usize, Vec<ScanAndRtIndex>> = BTreeMap::new();
        let mut searchable = RelSet::new();
        // MERGE acts once for each row of its source, so the marked rows must not be replaced.
        let mut open = vec![(
            input,
            if level.merge_clauses.is_empty() {
                JoinSide::Preserved
            } else {
                JoinSide::PreservedWithinNullable
            },
        )];
        while let Some((id, side)) = open.pop() {
            let kind = &self.nodes[id.index()].kind;
            let Some(range) = kind.scanned_rt_index().filter(|_| !self.is_rerun_by_recheck(level, kind))
            else {
                let inputs = children(kind).into_iter().enumerate();
                open.extend(inputs.map(|(place, input)| (input, side.for_input(kind, place))));
                continue;
            };
            items.entry(self.ranges[range].parent.unwrap_or(range)).or_default().push((id, range));
            if side != JoinSide::PreservedWithinNullable && self.repeatable_union_all_rels.contains(range) {
                searchable.insert(range);
            }
        }
        let marks = items
            .iter()
            .map(|(&item, scans)| self.create_row_mark(item, scans, searchable.contains(item)))
            .collect();
        RowRecheckPlan {
            marks,
            written_slots: Default::default(),
            rechecks_all_rows: self.ctx.settings.rechecks_all_rows,
        }
    }

    /// Whether a node scans a subquery that is run again when a row is rechecked after a concurrent update. This
    /// applies to a subquery without FROM, and to a LATERAL subquery that only joins and filters. PostgreSQL pulls such
    /// subqueries up even below an outer join. The row marks go on the subquery's FROM items instead of on the
    /// subquery.
    fn is_rerun_by_recheck(&self, level: &Level, kind: &NodeKind) -> bool {
        let &NodeKind::SubqueryScan { child, range_table_index: range } = kind else { return false };
        let top = &self.nodes[child.index()];
        let may_be_volatile = |expr: &Expr| match expr {
            Expr::Var(var) => matches!(self.ranges[var.rt].kind, RangeKind::Computed(_)),
            _ => is_volatile(expr),
        };
        if !level.from_rels.contains(range)
            || !matches!(self.ranges[range].kind, RangeKind::Subquery)
            || top.last_projection_exprs().any(may_be_volatile)
        {
            return false;
        }
        matches!(top.kind, NodeKind::Result { child: None, one_time_filter: None })
            || level.rtable[self.local_range_indexes[range]].lateral && self.has_only_joins_and_scans(child)
    }

    fn has_only_joins_and_scans(&self, id: NodeId) -> bool {
        let kind = &self.nodes[id.index()].kind;
        match kind {
            NodeKind::Result { .. }
            | NodeKind::NestedLoop(_)
            | NodeKind::HashJoin(_)
            | NodeKind::MergeJoin(_)
            | NodeKind::Hash(_)
            | NodeKind::Sort { .. }
            | NodeKind::Material(_)
            | NodeKind::Memoize { .. }
            | NodeKind::MergeAppend(_)
            | NodeKind::Append { parent_rt_index: Some(_), .. } => {
                children(kind).into_iter().all(|child| self.has_only_joins_and_scans(child))
            }
            NodeKind::ForeignScan(scan)
                if scan.remote_query.as_ref().is_some_and(|query| query.has_limit) =>
            {
                false
            }
            _ => kind.scanned_rt_index().is_some(),
        }
    }

    fn create_row_mark(
        &mut self,
        item: usize,
        scans: &[ScanAndRtIndex],
        may_search_other_rows: bool,
    ) -> FromItemRowMark {
        let has_heap = |(_, range): &ScanAndRtIndex| matches!(self.ranges[*range].kind, RangeKind::Relation { relkind, .. } if relkind != RelKind::ForeignTable);
        if scans.iter().all(has_heap) {
            let tableoid_slot = match scans {
                [(_, only)] => self.constant_slot(Datum::Oid(self.scanned_table(*only))),
                _ => self.column_slot(item, TABLEOID),
            };
            return FromItemRowMark {
                rt_index: item,
                tableoid_slot,
                row_identity: MarkedRowIdentity::Ctid(self.column_slot(item, CTID)),
                recheck_may_search_other_rows: may_search_other_rows,
            };
        }
        // The columns alone cannot distinguish a row of NULLs from a missing row.
        let table = self.new_slot();
        for &(scan, range) in scans {
            let from = self.constant_slot(Datum::Oid(self.scanned_table(range)));
            self.node_mut(scan)
                .projection_program
                .append(Program { steps: [Step::Copy { from, to: table }].into() });
        }
        let own = self.column_slots.iter().filter(|((range, _), _)| *range == item);
        let mut slots = Vec::from_iter(own.map(|(_, slot)| *slot));
        slots.sort_unstable();
        FromItemRowMark {
            rt_index: item,
            tableoid_slot: table,
            row_identity: MarkedRowIdentity::Values(slots),
            recheck_may_search_other_rows: may_search_other_rows,
        }
    }

    pub(super) fn scanned_table(&self, range: usize) -> Oid {
        match self.ranges[range].kind {
            RangeKind::Relation { relid, .. } => relid,
            _ => 0,
        }
    }
}
