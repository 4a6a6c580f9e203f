//! Nodes that change tables or lock rows.

use crate::facts::{IndexFacts, TableRules};
use crate::node::{Filter, NodeId, NodeKind, Plan};
use crate::partition::PartitionTable;
use crate::program::{Program, SiteId, Value};
use crate::slot::{RowSlots, Slot, SlotSet};
use redoubt_analyze::query::{CommandType, LockStrength, LockWait, MatchKind, MergeCommand, PolicyCheck};
use redoubt_functions::{Oid, ScalarFn};
use std::sync::Arc;

/// INSERT, UPDATE or DELETE.
#[derive(Debug)]
pub struct ModifyTable {
    /// The rows to insert, or the target rows to change.
    pub child: NodeId,
    /// Which.
    pub operation: CommandType,
    /// The target.
    pub relid: Oid,
    /// Its range-table entry.
    pub range: usize,
    /// UPDATE, DELETE: the target row's ctid.
    pub ctid: Option<Slot>,
    /// The new row, one slot per attribute. INSERT: the child writes it.
    pub new_row: RowSlots,
    /// UPDATE, DELETE, ON CONFLICT: the existing row, one slot per attribute.
    pub old_row: Option<RowSlots>,
    /// UPDATE: attributes assigned and where the child puts their values.
    pub assigned: Vec<(i16, Slot)>,
    /// What the rows must obey.
    pub rules: Arc<TableRules>,
    /// Of one table of several: what the table has that the statement names. Its triggers fire for the statement.
    pub named: Option<Arc<TableRules>>,
    /// Computes stored generated columns in the new row.
    pub generated: Program,
    /// The values of virtual columns that are NOT NULL, by attribute number.
    pub required: Vec<(i16, Value)>,
    /// COPY FROM ... WHERE over the new row: rows that do not satisfy it are left out.
    pub condition: Option<Value>,
    /// COPY FROM: a default or the condition may read the rows that came before.
    pub reads_earlier_rows: bool,
    /// Of a partition that is changed directly, or whose rows may have to move: whether the new row belongs to it.
    pub partition: Option<Value>,
    /// CHECK constraints over the new row: a result of false fails.
    pub checks: Vec<(Arc<str>, Value)>,
    /// WITH CHECK OPTION: what views demand of the new row once it is there. Only true passes.
    pub view_checks: Vec<(Arc<str>, Value)>,
    /// What row security demands, before any constraint.
    pub policy_checks: Vec<PolicyCheck<Value>>,
    /// Indexes.
    pub indexes: Vec<IndexMaintenance>,
    /// Per attribute: some index needs it, in a column, an expression or a predicate.
    pub indexed: Vec<bool>,
    /// Per attribute: other tables may refer to it, by a unique index that is neither partial nor on
    /// expressions.
    pub referable: Vec<bool>,
    /// UPDATE, per attribute: no expression or index reads it and nothing writes it, so a long value need not be fetched. May be empty.
    pub unread: Vec<bool>,
    /// ON CONFLICT.
    pub conflict: Option<Conflict>,
    /// MERGE: its WHEN clauses.
    pub merge: Vec<MergeWhen>,
    /// MERGE with NOT MATCHED BY SOURCE: whether the child's row has one of the source.
    pub has_source: Option<Value>,
    /// What RETURNING reads of OLD, NEW and `merge_action()`.
    pub returned: ReturnedSlots,
    /// RETURNING is present: the node delivers a row per changed row, computed by its projection.
    pub returning: bool,
    /// System columns of the changed row that RETURNING reads.
    pub returning_system: Vec<(i16, Slot)>,
    /// Counts rows for the command tag (false inside a WITH query).
    pub sets_tag: bool,
    /// How a row is checked again after a concurrent update. Empty in the tables of a tree, which use the tree's.
    pub recheck: Recheck,
    /// The target's rows are in several tables.
    pub tree: Option<Box<TargetTree>>,
    /// Of one table of several: the row's columns as the statement's target has them, with their types, for messages.
    /// Empty for a table by itself.
    pub shown: Vec<(Slot, Oid)>,
    /// The target is partitioned: new rows, and those that an UPDATE moves, go to the partitions that they belong to.
    pub routing: Option<Box<Routing>>,
}

impl ModifyTable {
    /// Whether a row is looked at again when it has been changed: by RETURNING, or by views.
    pub fn shows_rows(&self) -> bool {
        self.returning || !self.view_checks.is_empty()
    }

    /// Whether somebody wants to know what happens to the rows.
    pub fn has_triggers(&self) -> bool {
        let named = self.named.as_ref().is_some_and(|rules| !rules.triggers.is_empty());
        named || !self.rules.triggers.is_empty()
    }
}

/// Where RETURNING finds what is not a column of the statement's tables.
#[derive(Debug, Default)]
pub struct ReturnedSlots {
    /// OLD, by the attribute numbers of the node's own table.
    pub old: Vec<(i16, Slot)>,
    /// NEW: from the changed row's slots to its own.
    pub new: Vec<(Slot, Slot)>,
    /// `merge_action()`.
    pub action: Option<Slot>,
}

/// The way of a partitioned table's new rows.
#[derive(Debug)]
pub struct Routing {
    /// Finds the partition.
    pub router: Router,
    /// Partitions that have rows.
    pub leaves: Vec<RoutedTable>,
}

/// One partition that new rows may go to.
#[derive(Debug)]
pub struct RoutedTable {
    /// An INSERT into the partition.
    pub node: ModifyTable,
    /// The row's columns: from the partitioned table's slots to the partition's.
    pub given: Vec<(Slot, Slot)>,
    /// The way back, for RETURNING.
    pub returned: Vec<(Slot, Slot)>,
}

/// Finds the partition of a row of one partitioned table.
#[derive(Debug)]
pub struct Router {
    /// The table.
    pub relid: Oid,
    /// The table's name.
    pub name: Arc<str>,
    /// Computes the key.
    pub program: Program,
    /// The key's columns.
    pub keys: Vec<RouterKey>,
    /// The bounds.
    pub table: PartitionTable,
    /// The partitions, as `table` numbers them.
    pub places: Vec<RouterPlace>,
}

/// One column of the key that a row is placed by.
#[derive(Debug)]
pub struct RouterKey {
    /// The attribute number of the table's column, or 0 for an expression.
    pub attno: i16,
    /// Where its value is.
    pub slot: Slot,
    /// Its type.
    pub type_oid: Oid,
    /// What messages call it.
    pub text: Arc<str>,
    /// The function that makes its hash code, where rows are placed by that.
    pub hash: Option<(ScalarFn, SiteId)>,
}

/// A partition: a table with rows, or one that is partitioned in its turn.
#[derive(Debug)]
pub enum RouterPlace {
    /// By its place in [`Routing::leaves`].
    Leaf(usize),
    /// Cut further.
    Further(Box<Router>),
}

/// The tables that an UPDATE or DELETE of an inheritance tree changes.
#[derive(Debug)]
pub struct TargetTree {
    /// Which of them the row is in.
    pub tableoid: Slot,
    /// What is done in each.
    pub tables: Vec<TreeTarget>,
}

/// One table of a [`TargetTree`].
#[derive(Debug)]
pub struct TreeTarget {
    /// As for a table by itself; its `child` is the tree's.
    pub node: ModifyTable,
    /// Where RETURNING looks for the row's columns: from the table's own slots to the tree's.
    pub returned: Vec<(Slot, Slot)>,
}

/// The tables that one item of FROM reads. Whose row it is, its tableoid says.
#[derive(Clone, Debug)]
pub struct TreeMembers {
    /// The row's tableoid.
    pub tableoid: Slot,
    /// Range-table entries and tables.
    pub tables: Vec<(usize, Oid)>,
}

/// One WHEN clause of MERGE.
#[derive(Debug)]
pub struct MergeWhen {
    /// Which rows it is about.
    pub kind: MatchKind,
    /// Its condition.
    pub condition: Option<Value>,
    /// What is done.
    pub command: MergeCommand,
    /// Computes the values of the attributes that are written; UPDATE's go to where [`ModifyTable::assigned`] says.
    pub set: Program,
    /// INSERT: these attributes, and where their values are.
    pub assigned: Vec<(i16, Slot)>,
}

/// How one index of the target is kept.
#[derive(Debug)]
pub struct IndexMaintenance {
    /// The index.
    pub index: Arc<IndexFacts>,
    /// Computes expression columns over the new row.
    pub program: Program,
    /// Column values over the new row.
    pub columns: Vec<Slot>,
    /// A partial index's predicate over the new row.
    pub predicate: Option<Value>,
}

/// ON CONFLICT.
#[derive(Debug)]
pub struct Conflict {
    /// Arbitrating indexes as positions in `ModifyTable::indexes`; empty for any unique index.
    pub arbiters: Vec<usize>,
    /// DO UPDATE.
    pub update: Option<ConflictUpdate>,
}

/// ON CONFLICT DO UPDATE.
#[derive(Debug)]
pub struct ConflictUpdate {
    /// `excluded.*`, one slot per attribute.
    pub excluded: RowSlots,
    /// The existing row's system columns that the clauses read.
    pub system: Vec<(i16, Slot)>,
    /// WHERE.
    pub condition: Option<Filter>,
    /// Computes the assigned columns.
    pub set: Program,
    /// Assigned attributes and the slots of their values.
    pub assigned: Vec<(i16, Slot)>,
}

/// What a node needs to run its input again for a single row.
#[derive(Debug, Default)]
pub struct Recheck {
    /// One for each FROM item that the input scans.
    pub marks: Vec<SourceMark>,
    /// The slots that the input writes.
    pub written: SlotSet,
    /// `redoubt.recheck_all_rows`.
    pub is_forced: bool,
}

/// How to find a FROM item's current row again.
#[derive(Debug)]
pub struct SourceMark {
    /// The item's range-table entry.
    pub range: usize,
    /// The OID of the table that the row is in, 0 if the item is no table.
    pub table: Slot,
    /// The row.
    pub row: MarkedRow,
    /// The item is a UNION ALL, which is searched for another row if the marked one no longer joins.
    pub is_searchable: bool,
}

/// What identifies a row. Where an outer join has no row of the item, the ctid or the mark's table is NULL.
#[derive(Debug)]
pub enum MarkedRow {
    /// Its ctid.
    Place(Slot),
    /// Its columns, if it cannot be read again.
    Values(Vec<Slot>),
}

impl Recheck {
    /// The range-table entry that a node scans, if its rows are marked.
    pub fn marked_range(&self, plan: &Plan, id: NodeId) -> Option<usize> {
        let range = plan.nodes[id.index()].kind.scanned_range()?;
        let item = plan.ranges[range].parent.unwrap_or(range);
        self.marks.iter().any(|mark| mark.range == item).then_some(range)
    }

    /// The node at or below `id` that scans a marked range-table entry.
    pub fn scan_of(&self, plan: &Plan, id: NodeId, range: usize) -> Option<NodeId> {
        if self.marked_range(plan, id) == Some(range) {
            return Some(id);
        }
        let children = crate::planner::children(&plan.nodes[id.index()].kind);
        children.into_iter().find_map(|child| self.scan_of(plan, child, range))
    }

    /// The slots that the marks read.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> + '_ {
        self.marks.iter().flat_map(|mark| {
            let row = match &mark.row {
                MarkedRow::Place(ctid) => std::slice::from_ref(ctid),
                MarkedRow::Values(slots) => slots,
            };
            row.iter().copied().chain([mark.table])
        })
    }
}

impl NodeKind {
    /// The range-table entry that a scan reads.
    pub fn scanned_range(&self) -> Option<usize> {
        match self {
            NodeKind::SeqScan(node) => Some(node.scan.range),
            NodeKind::IndexScan(node) => Some(node.scan.range),
            NodeKind::BitmapHeapScan(node) => Some(node.scan.range),
            NodeKind::TidScan(node) => Some(node.scan.range),
            NodeKind::ForeignScan(node) => node.table.as_ref().map(|table| table.range),
            NodeKind::SubqueryScan { range, .. } => Some(*range),
            NodeKind::FunctionScan(node) => Some(node.range),
            NodeKind::TuplestoreScan(node) => Some(node.range),
            NodeKind::ValuesScan(node) => Some(node.range),
            NodeKind::CteScan(node) | NodeKind::WorkTableScan(node) => Some(node.range),
            _ => None,
        }
    }
}

/// FOR UPDATE and its kin.
#[derive(Debug)]
pub struct LockRows {
    /// Input.
    pub child: NodeId,
    /// Which rows to lock.
    pub locks: Vec<RowLock>,
    /// How a row is checked again after a concurrent update.
    pub recheck: Recheck,
}

/// One relation's rows to lock.
#[derive(Debug)]
pub struct RowLock {
    /// The range-table entry.
    pub range: usize,
    /// The table.
    pub relid: Oid,
    /// The row's ctid; NULL if null-extended.
    pub ctid: Slot,
    /// Strength.
    pub strength: LockStrength,
    /// What to do when it is locked.
    pub wait: LockWait,
    /// The tables that it may be in, if they are several.
    pub tree: Option<TreeMembers>,
}
