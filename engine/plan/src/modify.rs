//! Nodes that change tables or lock rows.

use crate::metadata::{IndexInfo, TableWriteInfo};
use crate::node::{Filter, NodeId, NodeKind, Plan};
use crate::partition::PartitionLookup;
use crate::program::{CallSiteId, CompiledValue, Program};
use crate::slot::{RowSlots, Slot, SlotSet};
use redoubt_analyze::query::{CommandType, LockStrength, LockWait, MatchKind, MergeCommand, PolicyCheck};
use redoubt_functions::{Oid, ScalarFn};
use std::sync::Arc;

/// The plan node that performs INSERT, UPDATE, DELETE or MERGE.
#[derive(Debug)]
pub struct ModifyTable {
    /// The input node, which returns the rows to insert or the target rows to change.
    pub child: NodeId,
    /// The kind of modification.
    pub operation: CommandType,
    /// The target table.
    pub relid: Oid,
    /// The target table's range-table entry.
    pub rt_index: usize,
    /// For UPDATE and DELETE, the slot with the target row's ctid.
    pub ctid: Option<Slot>,
    /// The new row, with one slot per attribute. For INSERT, the child node writes these slots.
    pub new_row: RowSlots,
    /// For UPDATE, DELETE and ON CONFLICT, the existing row, with one slot per attribute.
    pub old_row: Option<RowSlots>,
    /// For UPDATE, the assigned attributes, each with the slot in which the child node stores its value.
    pub assigned_columns: Vec<(i16, Slot)>,
    /// The constraints, indexes and triggers of the target table.
    pub write_info: Arc<TableWriteInfo>,
    /// For a member of an inheritance tree, the `TableWriteInfo` of the table that the statement names. The statement
    /// triggers that fire are those of the named table.
    pub root_write_info: Option<Arc<TableWriteInfo>>,
    /// The generated columns, which are computed in the new row.
    pub generated_columns: Vec<GeneratedColumn>,
    /// The values of virtual columns that are NOT NULL, by attribute number.
    pub not_null_virtual_columns: Vec<(i16, CompiledValue)>,
    /// The WHERE condition of COPY FROM, evaluated on the new row. Rows that do not satisfy it are skipped.
    pub copy_where_condition: Option<CompiledValue>,
    /// For COPY FROM, whether a column default or the WHERE condition may read the rows that were inserted earlier.
    pub may_read_copied_rows: bool,
    /// Whether the input runs to its end before the first row is changed, because it would see the changes.
    pub reads_whole_input_first: bool,
    /// Tests the partition constraint on the new row. Set for a partition that is modified directly or whose rows may
    /// have to move.
    pub partition_check: Option<CompiledValue>,
    /// The CHECK constraints with their names, compiled over the new row. The row is rejected if one returns false.
    pub check_constraints: Vec<(Arc<str>, CompiledValue)>,
    /// The WITH CHECK OPTION conditions of views, tested after the new row is stored. The row is rejected unless each
    /// returns true.
    pub view_check_options: Vec<(Arc<str>, CompiledValue)>,
    /// The row security checks, which are tested before any constraint.
    pub policy_checks: Vec<PolicyCheck<CompiledValue>>,
    /// The indexes to maintain.
    pub indexes: Vec<IndexMaintenance>,
    /// For each attribute, whether an index uses it in a column, an expression or a predicate.
    pub is_column_indexed: Vec<bool>,
    /// For each attribute, whether a foreign key could reference it, because it is in a unique index that is neither
    /// partial nor on expressions.
    pub may_be_fk_target_by_column: Vec<bool>,
    /// For each attribute in an UPDATE, whether it is neither written, nor read by any expression, index or foreign key.
    /// The value of such an attribute need not be fetched or decoded. The list may be empty.
    pub is_column_unread: Vec<bool>,
    /// The ON CONFLICT clause, if there is one.
    pub on_conflict: Option<OnConflictPlan>,
    /// The WHEN clauses of MERGE.
    pub merge_clauses: Vec<MergeWhen>,
    /// For MERGE with NOT MATCHED BY SOURCE, tests whether the input row includes a source row.
    pub source_row_test: Option<CompiledValue>,
    /// The slots through which RETURNING reads OLD, NEW and `merge_action()`.
    pub returning_slots: ReturningSlots,
    /// Whether there is a RETURNING clause. If so, the node's projection computes an output row for each modified row.
    pub has_returning: bool,
    /// System columns of the changed row that RETURNING reads.
    pub returning_system_columns: Vec<(i16, Slot)>,
    /// Whether the modified rows are counted for the command tag. False inside a WITH query.
    pub sets_command_tag: bool,
    /// How a row is rechecked after a concurrent update. Empty for a child table of an inheritance tree, which uses the
    /// recheck of its parent's node.
    pub recheck: RowRecheckPlan,
    /// The partitions or inheritance children to modify, if the target is a partitioned table or an inheritance tree.
    pub target_tree: Option<Box<InheritanceTargets>>,
    /// For a member table of an inheritance tree, the slot and type of each column of the row, for error messages. They
    /// are in the column order of the table that the statement names. Empty for a standalone table.
    pub error_message_columns: Vec<(Slot, Oid)>,
    /// For a partitioned target, routes new rows, and rows that an UPDATE moves, to their partitions.
    pub routing: Option<Box<Routing>>,
}

/// A generated column of the new row.
#[derive(Debug)]
pub struct GeneratedColumn {
    /// The column's attribute number.
    pub attno: i16,
    /// The attribute numbers of the columns that it is computed from.
    pub inputs: Vec<i16>,
    /// The program that computes it into the new row.
    pub program: Program,
}

impl ModifyTable {
    /// Returns this node, and those for the partitions and children whose rows it may change.
    pub fn with_member_tables(&self) -> impl Iterator<Item = &ModifyTable> {
        let children = self.target_tree.iter().flat_map(|tree| &tree.tables).map(|table| &table.modify_node);
        let leaves = self.routing.iter().flat_map(|routing| &routing.leaves).map(|leaf| &leaf.node);
        children.chain(leaves).chain([self])
    }

    /// Whether RETURNING or a view's check option reads a row after it is modified.
    pub fn reads_modified_rows(&self) -> bool {
        self.has_returning || !self.view_check_options.is_empty()
    }

    /// Whether the target, or the table that the statement names, has triggers.
    pub fn has_triggers(&self) -> bool {
        let named = self.root_write_info.as_ref().is_some_and(|rules| !rules.triggers.is_empty());
        named || !self.write_info.triggers.is_empty()
    }
}

/// The value slots from which RETURNING reads OLD, NEW and `merge_action()`.
#[derive(Debug, Default)]
pub struct ReturningSlots {
    /// The slots from which RETURNING reads OLD, by attribute number in the table that this node modifies.
    pub old_slots_by_attno: Vec<(i16, Slot)>,
    /// The slot copies that fill RETURNING's NEW, as (slot of the modified row, slot of NEW).
    pub new_slot_copies: Vec<(Slot, Slot)>,
    /// The slot for the result of `merge_action()`.
    pub merge_action: Option<Slot>,
}

/// Tuple routing: directs the new rows of a partitioned table to their partitions.
#[derive(Debug)]
pub struct Routing {
    /// The router that finds a row's partition.
    pub router: PartitionRouter,
    /// The leaf partitions.
    pub leaves: Vec<RoutingTargetPartition>,
}

/// One partition that new rows may go to.
#[derive(Debug)]
pub struct RoutingTargetPartition {
    /// An INSERT into the partition.
    pub node: ModifyTable,
    /// The slot copies that pass a row to the partition, as (partitioned table's slot, partition's slot).
    pub input_slots: Vec<(Slot, Slot)>,
    /// The slot copies that return the row's columns to the partitioned table's slots, for RETURNING.
    pub returning_slot_copies: Vec<(Slot, Slot)>,
}

/// Finds the partition of a row of one partitioned table.
#[derive(Debug)]
pub struct PartitionRouter {
    /// The OID of the partitioned table.
    pub relid: Oid,
    /// The table's name.
    pub name: Arc<str>,
    /// The name of the table's schema.
    pub schema: Arc<str>,
    /// The program that computes a row's partition key.
    pub partition_key_program: Program,
    /// The key's columns.
    pub keys: Vec<PartitionKeyColumn>,
    /// The partition bounds, organized for looking up a row's partition.
    pub lookup: PartitionLookup,
    /// The partitions, in the numbering of `lookup`.
    pub targets: Vec<RouterTarget>,
}

/// One column of the partition key by which rows are routed.
#[derive(Debug)]
pub struct PartitionKeyColumn {
    /// The attribute number of the table's column, or 0 for an expression.
    pub attno: i16,
    /// The slot that holds its value.
    pub slot: Slot,
    /// Its type.
    pub type_oid: Oid,
    /// Its name or expression text, for error messages.
    pub display_text: Arc<str>,
    /// Its hash function, for hash partitioning.
    pub hash_function: Option<(ScalarFn, CallSiteId)>,
}

/// The destination of a routed row: a leaf partition, or a partition that is itself partitioned.
#[derive(Debug)]
pub enum RouterTarget {
    /// A leaf partition, by its index in [`Routing::leaves`].
    Leaf(usize),
    /// A partition that is itself partitioned.
    Subpartitioned(Box<PartitionRouter>),
}

/// The tables that an UPDATE or DELETE of an inheritance tree changes.
#[derive(Debug)]
pub struct InheritanceTargets {
    /// The slot with the OID of the table that contains the current row.
    pub tableoid: Slot,
    /// The modification of each member table.
    pub tables: Vec<InheritanceTarget>,
}

/// One table of an inheritance tree that an UPDATE or DELETE changes.
#[derive(Debug)]
pub struct InheritanceTarget {
    /// The ModifyTable node for this table. It is the same as for a standalone table, except that its `child` returns
    /// the rows of the whole tree.
    pub modify_node: ModifyTable,
    /// The slot copies that pass the row's columns to RETURNING, as (slot of the partition or inheritance child, slot
    /// of the parent).
    pub returning_slot_copies: Vec<(Slot, Slot)>,
}

/// The partitions or inheritance children that one FROM item reads. A row's `tableoid` identifies its table.
#[derive(Clone, Debug)]
pub struct ChildTables {
    /// The row's tableoid.
    pub tableoid: Slot,
    /// The range-table entry and OID of each table.
    pub tables: Vec<(usize, Oid)>,
}

/// One WHEN clause of MERGE.
#[derive(Debug)]
pub struct MergeWhen {
    /// The rows that the clause applies to: matched or not matched.
    pub kind: MatchKind,
    /// The clause's AND condition, if it has one.
    pub condition: Option<CompiledValue>,
    /// The action to perform.
    pub command: MergeCommand,
    /// The program that computes the values of the written attributes. For UPDATE they go to the slots in
    /// [`ModifyTable::assigned_columns`].
    pub assignment_program: Program,
    /// For INSERT, the assigned attributes and the slots of their values.
    pub assigned_columns: Vec<(i16, Slot)>,
}

/// Describes how one index of the target table is maintained.
#[derive(Debug)]
pub struct IndexMaintenance {
    /// The index to maintain.
    pub index: Arc<IndexInfo>,
    /// Computes expression columns over the new row.
    pub expression_program: Program,
    /// The slots that hold the values of the index columns for the new row.
    pub column_slots: Vec<Slot>,
    /// A partial index's predicate over the new row.
    pub predicate: Option<CompiledValue>,
}

/// The compiled ON CONFLICT clause of an INSERT.
#[derive(Debug)]
pub struct OnConflictPlan {
    /// The arbiter indexes, as positions in `ModifyTable::indexes`. If the list is empty, every unique index is an
    /// arbiter.
    pub arbiters: Vec<usize>,
    /// The DO UPDATE action, or `None` for DO NOTHING.
    pub update: Option<ConflictUpdate>,
}

/// The compiled DO UPDATE action of ON CONFLICT.
#[derive(Debug)]
pub struct ConflictUpdate {
    /// The `excluded_row_slots` row, with one slot per attribute.
    pub excluded_row_slots: RowSlots,
    /// The existing row's system columns that the clauses read.
    pub system_columns: Vec<(i16, Slot)>,
    /// The WHERE condition of DO UPDATE.
    pub condition: Option<Filter>,
    /// Computes the assigned columns.
    pub assignment_program: Program,
    /// Assigned attributes and the slots of their values.
    pub assigned_columns: Vec<(i16, Slot)>,
}

/// The information that a node needs to rerun its input for a single row after a concurrent update, like PostgreSQL's
/// EvalPlanQual.
#[derive(Debug, Default)]
pub struct RowRecheckPlan {
    /// One row mark for each FROM item that the input scans.
    pub marks: Vec<FromItemRowMark>,
    /// The slots that the input writes.
    pub written_slots: SlotSet,
    /// Whether every row is rechecked even without a concurrent update (`redoubt.recheck_all_rows`).
    pub rechecks_all_rows: bool,
}

/// A row mark, which identifies the current row of a FROM item so that it can be fetched again.
#[derive(Debug)]
pub struct FromItemRowMark {
    /// The FROM item's range-table entry.
    pub rt_index: usize,
    /// The slot with the OID of the row's table. The OID is 0 if the marked FROM item is not a table.
    pub tableoid_slot: Slot,
    /// The identity of the marked row: its ctid or its column values.
    pub row_identity: MarkedRowIdentity,
    /// Whether the recheck after a concurrent update may search the FROM item for another row, if the marked row no
    /// longer joins. This is the case for a UNION ALL.
    pub recheck_may_search_other_rows: bool,
}

/// The identity of the row that a row mark refers to. If an outer join has null-extended the marked FROM item, the ctid
/// or the table OID is NULL.
#[derive(Debug)]
pub enum MarkedRowIdentity {
    /// The slot with the row's ctid.
    Ctid(Slot),
    /// The slots with the row's column values, for a row that cannot be fetched again.
    Values(Vec<Slot>),
}

impl RowRecheckPlan {
    /// Returns the range-table entry that a node scans, if that entry has a row mark.
    pub fn scanned_rte_with_row_mark(&self, plan: &Plan, id: NodeId) -> Option<usize> {
        let range = plan.nodes[id.index()].kind.scanned_rt_index()?;
        let item = plan.ranges[range].parent.unwrap_or(range);
        self.marks.iter().any(|mark| mark.rt_index == item).then_some(range)
    }

    /// Returns the node at or below `id` that scans `range`, a range-table entry with a row mark.
    pub fn find_marked_scan(&self, plan: &Plan, id: NodeId, range: usize) -> Option<NodeId> {
        if self.scanned_rte_with_row_mark(plan, id) == Some(range) {
            return Some(id);
        }
        let children = crate::planner::children(&plan.nodes[id.index()].kind);
        children.into_iter().find_map(|child| self.find_marked_scan(plan, child, range))
    }

    /// Returns the slots that the row marks read.
    pub(crate) fn row_mark_slots(&self) -> impl Iterator<Item = Slot> + '_ {
        self.marks.iter().flat_map(|mark| {
            let row = match &mark.row_identity {
                MarkedRowIdentity::Ctid(ctid) => std::slice::from_ref(ctid),
                MarkedRowIdentity::Values(slots) => slots,
            };
            row.iter().copied().chain([mark.tableoid_slot])
        })
    }
}

impl NodeKind {
    /// The range-table entry that a scan reads.
    pub fn scanned_rt_index(&self) -> Option<usize> {
        match self {
            NodeKind::SeqScan(node) => Some(node.scan.rt_index),
            NodeKind::IndexScan(node) => Some(node.scan.rt_index),
            NodeKind::BitmapHeapScan(node) => Some(node.scan.rt_index),
            NodeKind::TidScan(node) => Some(node.scan.rt_index),
            NodeKind::ForeignScan(node) => node.table_columns.as_ref().map(|table| table.rt_index),
            NodeKind::SubqueryScan { range_table_index: range, .. } => Some(*range),
            NodeKind::FunctionScan(node) => Some(node.rt_index),
            NodeKind::TuplestoreScan(node) => Some(node.rt_index),
            NodeKind::ValuesScan(node) => Some(node.rt_index),
            NodeKind::CteScan(node) | NodeKind::WorkTableScan(node) => Some(node.range_table_index),
            _ => None,
        }
    }
}

/// The node for FOR UPDATE and the other row-locking clauses.
#[derive(Debug)]
pub struct LockRows {
    /// The input node.
    pub child: NodeId,
    /// The relations whose rows are locked.
    pub locks: Vec<RowLock>,
    /// How a row is checked again after a concurrent update.
    pub recheck: RowRecheckPlan,
}

/// Describes how the rows of one relation are locked.
#[derive(Debug)]
pub struct RowLock {
    /// The range-table entry of the locked relation.
    pub rt_index: usize,
    /// The OID of the table whose rows are locked.
    pub relid: Oid,
    /// The slot with the row's ctid. It is NULL if an outer join has null-extended the relation.
    pub ctid: Slot,
    /// The lock strength.
    pub strength: LockStrength,
    /// What to do if another transaction holds a conflicting lock.
    pub wait: LockWait,
    /// The partitions or inheritance children that may contain the row, if the relation has several.
    pub child_tables: Option<ChildTables>,
}
