//! Row marks, which identify the source rows of a joined row so that it can be rechecked.

use super::modify_tree::TABLEOID;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::modify::{MarkedRow, Recheck, SourceMark};
use crate::node::{NodeId, NodeKind};
use crate::planner::children;
use crate::planner::level::Level;
use crate::planner::relset::RelSet;
use crate::program::{Program, Step};
use crate::range::RangeKind;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::Expr;
use redoubt_functions::{Datum, Oid};
use std::collections::BTreeMap;

const CTID: i16 = -1;

/// A scan node and its range-table entry.
type Scan = (NodeId, usize);

/// The position of a node relative to the outer and anti joins above it.
#[derive(Clone, Copy, PartialEq)]
enum JoinSide {
    Preserved,
    Nullable,
    /// The node is on the preserved side of a join that is itself within a nullable side. A recheck must use only the
    /// marked row, because it cannot see the matches of any other row.
    Fixed,
}

impl JoinSide {
    fn for_input(self, kind: &NodeKind, place: usize) -> JoinSide {
        let join = match kind {
            NodeKind::NestedLoop(node) => node.join,
            NodeKind::HashJoin(node) => node.join,
            NodeKind::MergeJoin(node) => node.join,
            _ => return self,
        };
        match (self, join, place) {
            (_, JoinType::Inner | JoinType::Semi, _) => self,
            (JoinSide::Fixed, ..) | (_, JoinType::Full, _) => JoinSide::Fixed,
            (_, JoinType::Left | JoinType::Anti, 1) | (_, JoinType::Right, 0) => JoinSide::Nullable,
            (JoinSide::Nullable, ..) => JoinSide::Fixed,
            (JoinSide::Preserved, ..) => JoinSide::Preserved,
        }
    }
}

impl Builder<'_> {
    /// Creates a row mark for every FROM item that `input` scans.
    pub(crate) fn mark_rows(&mut self, level: &Level, input: NodeId) -> Recheck {
        let mut items: BTreeMap<usize, Vec<Scan>> = BTreeMap::new();
        let mut searchable = RelSet::new();
        // MERGE acts once for each row of its source, so the marked rows must not be replaced.
        let mut open =
            vec![(input, if level.merge.is_empty() { JoinSide::Preserved } else { JoinSide::Fixed })];
        while let Some((id, side)) = open.pop() {
            let kind = &self.nodes[id.index()].kind;
            let Some(range) = kind.scanned_range().filter(|_| !self.is_rerun_by_recheck(level, kind)) else {
                let inputs = children(kind).into_iter().enumerate();
                open.extend(inputs.map(|(place, input)| (input, side.for_input(kind, place))));
                continue;
            };
            items.entry(self.ranges[range].parent.unwrap_or(range)).or_default().push((id, range));
            if side != JoinSide::Fixed && self.repeatable_unions.contains(range) {
                searchable.insert(range);
            }
        }
        let marks = items
            .iter()
            .map(|(&item, scans)| self.mark_item(item, scans, searchable.contains(item)))
            .collect();
        Recheck { marks, written: Default::default(), is_forced: self.ctx.settings.rechecks_all_rows }
    }

    /// Whether a node scans a subquery that a recheck runs again: one without FROM, or a LATERAL one that only joins
    /// and filters. PostgreSQL pulls such subqueries up even below an outer join. The row marks go on the subquery's
    /// FROM items instead of on the subquery.
    fn is_rerun_by_recheck(&self, level: &Level, kind: &NodeKind) -> bool {
        let &NodeKind::SubqueryScan { child, range } = kind else { return false };
        let top = &self.nodes[child.index()];
        let may_be_volatile = |expr: &Expr| match expr {
            Expr::Var(var) => matches!(self.ranges[var.rt].kind, RangeKind::Computed(_)),
            _ => is_volatile(expr),
        };
        if !level.from.contains(range)
            || !matches!(self.ranges[range].kind, RangeKind::Subquery)
            || top.last_values().any(may_be_volatile)
        {
            return false;
        }
        matches!(top.kind, NodeKind::Result { child: None, one_time_filter: None })
            || level.rtable[self.local_index[range]].lateral && self.only_joins(child)
    }

    fn only_joins(&self, id: NodeId) -> bool {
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
            | NodeKind::Append { range: Some(_), .. } => {
                children(kind).into_iter().all(|child| self.only_joins(child))
            }
            NodeKind::ForeignScan(scan) if scan.remote.as_ref().is_some_and(|query| query.is_limited) => {
                false
            }
            _ => kind.scanned_range().is_some(),
        }
    }

    fn mark_item(&mut self, item: usize, scans: &[Scan], is_searchable: bool) -> SourceMark {
        let has_heap = |(_, range): &Scan| matches!(self.ranges[*range].kind, RangeKind::Relation { relkind, .. } if relkind != 'f');
        if scans.iter().all(has_heap) {
            let table = match scans {
                [(_, only)] => self.constant(Datum::Oid(self.scanned_table(*only))),
                _ => self.column(item, TABLEOID),
            };
            return SourceMark {
                range: item,
                table,
                row: MarkedRow::Ctid(self.column(item, CTID)),
                is_searchable,
            };
        }
        // The columns alone cannot distinguish a row of NULLs from a missing row.
        let table = self.new_slot();
        for &(scan, range) in scans {
            let from = self.constant(Datum::Oid(self.scanned_table(range)));
            self.node_mut(scan).project.append(Program { steps: [Step::Copy { from, to: table }].into() });
        }
        let own = self.columns.iter().filter(|((range, _), _)| *range == item);
        let mut slots = Vec::from_iter(own.map(|(_, slot)| *slot));
        slots.sort_unstable();
        SourceMark { range: item, table, row: MarkedRow::Values(slots), is_searchable }
    }

    pub(super) fn scanned_table(&self, range: usize) -> Oid {
        match self.ranges[range].kind {
            RangeKind::Relation { relid, .. } => relid,
            _ => 0,
        }
    }
}
