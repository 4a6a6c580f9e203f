//! Plans: immutable trees of physical nodes. All nodes work on one array of values (the frame), whose positions are
//! called slots.
//!
//! Execution never modifies a plan, so any number of executions in any number of sessions can share it. Nodes are
//! stored in an arena and refer to their children by number. The executor keeps its per-node state separately, under
//! the same numbers.

use crate::aggregate::Aggregation;
use crate::foreign::ForeignScan;
use crate::join::{HashJoin, MergeJoin, NestedLoop};
use crate::modify::{LockRows, ModifyTable};
use crate::program::{CallSite, CallSiteId, CompiledValue, Program};
use crate::projection::Projection;
use crate::prune::Pruning;
use crate::range::PlanRange;
use crate::scan::{
    BitmapHeapScan, BitmapIndexScan, CteScan, FunctionScan, IndexScan, SeqScan, TidScan, TuplestoreScan,
    ValuesScan,
};
use crate::slot::{Slot, SlotSet};
use crate::subplan::{CtePlan, DependentCaches, SubPlan};
use crate::window::WindowAgg;
use redoubt_analyze::query::{ColumnType, CommandType, Expr, Perms, SetOp};
use redoubt_catalog::RelKind;
use redoubt_functions::collation::{Collator, ValueOrder};
use redoubt_functions::{Datum, Oid, ScalarFn, SrfFn};
use std::sync::Arc;

/// The number of a node in `Plan::nodes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeId(pub u32);

impl NodeId {
    /// The node's index in the arena.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// One statement, ready to run any number of times.
#[derive(Debug)]
pub struct Plan {
    /// The kind of statement.
    pub command: CommandType,
    /// All nodes of all query levels.
    pub nodes: Vec<PlanNode>,
    /// The top node.
    pub root: NodeId,
    /// The initial contents of the frame, the array of values that an execution works on. It holds the plan's
    /// constants, and NULL elsewhere.
    pub initial_frame_values: Vec<Datum>,
    /// The slots that take the values of `$1`, `$2`, ...; `None` for one that is not used.
    pub param_slots: Vec<Option<Slot>>,
    /// The call sites of all function calls, indexed by [`CallSiteId`].
    pub call_sites: Vec<CallSite>,
    /// The plans of the subqueries in expressions.
    pub subplans: Vec<SubPlan>,
    /// The materialized WITH queries. An entry is `None` if nothing reads it.
    pub ctes: Vec<Option<CtePlan>>,
    /// Every range-table entry of every level.
    pub ranges: Vec<PlanRange>,
    /// The slot of each column, by range-table entry and attribute number. Used by EXPLAIN.
    pub column_slots: std::collections::HashMap<(usize, i16), Slot>,
    /// The visible columns of the result; empty for DML without RETURNING.
    pub columns: Vec<OutputColumn>,
    /// The first of the consecutive slots that hold the visible columns.
    pub first_column_slot: Slot,
    /// The number of array caches that each execution allocates, for hashing the arrays of `= ANY` and `<> ALL`.
    pub array_cache_count: u32,
    /// Whether the plan joins a subquery that PostgreSQL keeps in a filter. WHERE CURRENT OF then needs another plan.
    pub has_derived_joins: bool,
    /// Privileges to check before execution.
    pub permissions: Vec<RequiredPrivileges>,
    /// Whether the statement neither changes data nor locks rows.
    pub read_only: bool,
    /// The start and end time of planning. `pg_stat_statements` consumes this value when the plan is first executed.
    pub planning_period: std::sync::Mutex<Option<std::ops::Range<std::time::Instant>>>,
    /// The number of partitions that would be subject to pruning if the parameter values were known.
    pub prunable_partition_count: usize,
    /// Whether the planner might find a much better plan if it knew the parameter values.
    pub is_parameter_sensitive: bool,
    /// Whether any of the plan's tables had pages at planning time. The planner's size estimates cannot tell, because
    /// they assume ten pages for a new table even while it is empty.
    pub has_nonempty_table: bool,
    /// Whether a cast may run a domain's constraints. The function calls in those constraints are not listed in
    /// `call_sites`.
    pub may_check_domain_constraints: bool,
    /// Whether row security policies apply to any of the plan's tables.
    pub has_policies: bool,
    /// The tables read by the SQL functions that the plan calls. They are locked with the plan's own tables, before its
    /// snapshot is taken.
    pub tables_read_by_functions: Vec<Oid>,
    /// The relations whose row types the plan uses. Before it starts, execution waits for concurrent changes to these
    /// relations to finish.
    pub row_type_source_relations: Vec<Oid>,
    /// The settings that the plan was made with, for EXPLAIN.
    pub settings: crate::metadata::PlannerSettings,
    /// Maps each domain among the column types to its base type, and each enum to `anyenum`. Only filled if part of the
    /// plan is handed to another executor.
    pub base_types: std::collections::BTreeMap<Oid, Oid>,
    /// The additional plans that rewrite rules produced from the statement.
    pub rule_generated_plans: Option<Box<redoubt_analyze::query::RuleQueries<Arc<Plan>>>>,
}

impl Plan {
    /// Returns the statement's name for messages. That of a SELECT includes its first locking clause.
    pub fn statement_name(&self) -> &'static str {
        use redoubt_analyze::query::LockStrength;
        let lock = self.nodes.iter().rev().find_map(|node| match &node.kind {
            NodeKind::LockRows(node) => node.locks.first(),
            _ => None,
        });
        match (self.command, lock.map(|lock| lock.strength)) {
            (CommandType::Insert, _) => "INSERT",
            (CommandType::Update, _) => "UPDATE",
            (CommandType::Delete, _) => "DELETE",
            (CommandType::Merge, _) => "MERGE",
            (CommandType::Select, None) => "SELECT",
            (CommandType::Select, Some(LockStrength::KeyShare)) => "SELECT FOR KEY SHARE",
            (CommandType::Select, Some(LockStrength::Share)) => "SELECT FOR SHARE",
            (CommandType::Select, Some(LockStrength::NoKeyUpdate)) => "SELECT FOR NO KEY UPDATE",
            (CommandType::Select, Some(LockStrength::Update)) => "SELECT FOR UPDATE",
        }
    }

    /// Whether a TOASTed value may be fetched only when a later node needs it.
    pub(crate) fn may_defer_detoasting(&self) -> bool {
        use crate::metadata::{Rewrite, RowUse};
        self.read_only && self.settings.rewrites.permit(Rewrite::DeferredDetoast, RowUse::Addressed).is_some()
    }

    /// Returns, for each node, whether it is one of the given nodes or a descendant of one.
    pub fn subtree_node_mask(&self, mut open: Vec<NodeId>) -> Vec<bool> {
        let mut is_inside = vec![false; self.nodes.len()];
        while let Some(id) = open.pop() {
            is_inside[id.index()] = true;
            open.extend(children(&self.nodes[id.index()].kind));
        }
        is_inside
    }

    /// Returns the additional plans that rewrite rules produced from the statement.
    pub fn rule_plans(&self) -> &[Arc<Plan>] {
        self.rule_generated_plans.as_ref().map_or(&[], |rewritten| &rewritten.additional_queries)
    }
}

/// A visible column of the result.
#[derive(Clone, Debug)]
pub struct OutputColumn {
    /// The column's name.
    pub name: Arc<str>,
    /// The column's type.
    pub ty: ColumnType,
    /// The OID of the table and the attribute number that the column comes from unchanged, or zeros for a computed
    /// column.
    pub source_column: (Oid, i16),
}

/// Privileges that a statement needs on a relation.
#[derive(Clone, Debug)]
pub struct RequiredPrivileges {
    /// The range-table entry that needs the privileges.
    pub rt_index: usize,
    /// The OID of the relation.
    pub relid: Oid,
    /// The relation's `relkind`, for the error message.
    pub relkind: RelKind,
    /// The role whose privileges are checked, or 0 for the current user.
    pub check_as_user: Oid,
    /// Privileges on the whole table.
    pub perms: Perms,
    /// Columns that must be readable.
    pub selected_columns: Vec<i16>,
    /// Columns that must be writable.
    pub modified_columns: Vec<i16>,
    /// The columns that the statement updates, if it also inserts. `modified_columns` then lists only the inserted
    /// columns.
    pub extra_updated_columns: Vec<i16>,
}

/// One node of a plan.
#[derive(Debug)]
pub struct PlanNode {
    /// The kind of node, with its specific data.
    pub kind: NodeKind,
    /// The filter condition. Rows that do not satisfy it are skipped.
    pub filter: Option<Filter>,
    /// The slots with TOASTed values that this node fetches, because the scans below it left them unread. The fetch
    /// happens between the node's filter and its projection.
    pub deferred_toast_slots: Vec<Slot>,
    /// The projection, which is computed for every returned row.
    pub projection_program: Program,
    /// The subplans that this node's expressions call.
    pub subplans: Vec<crate::subplan::SubPlanId>,
    /// The subplans and WITH queries whose cached results this node resets. A nested loop resets them for each outer
    /// row, and a recursive union for each iteration.
    pub caches_to_reset: DependentCaches,
    /// The slots that are written in this subtree and read above it. A node that buffers rows must save them, and an
    /// outer join sets them to NULL.
    pub live_slots: Box<[Slot]>,
    /// Slots read in this subtree but written outside it.
    pub slots_read_from_outside: SlotSet,
    /// The planner's estimate.
    pub estimate: Estimate,
    /// The projections that `projection_program` was compiled from, in order. Used by EXPLAIN.
    pub projections: Vec<Projection>,
}

/// The planner's estimate for a node, in PostgreSQL's cost units.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// The estimated cost before the first row is returned.
    pub startup_cost: f64,
    /// The estimated cost of returning all rows.
    pub total_cost: f64,
    /// The estimated number of rows.
    pub rows: f64,
    /// The estimated average row width in bytes.
    pub width: i32,
}

/// A compiled condition and, for EXPLAIN, what it was compiled from.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Evaluates the conjuncts, and rejects the row at the first one that is not true.
    pub program: Program,
    /// The conjuncts.
    pub exprs: Vec<Expr>,
}

/// How two keys are compared for equality.
#[derive(Clone, Debug)]
pub struct KeyEquality {
    /// The type whose default operator class compares and hashes the keys.
    pub type_oid: Oid,
    /// The equality function, if the query requires one other than the type's default.
    pub function: Option<(ScalarFn, CallSiteId)>,
    /// The collator, if the collation is nondeterministic.
    pub collator: Option<&'static Collator>,
}

impl KeyEquality {
    /// Returns the built-in comparison for the keys, which is used if `function` is `None`.
    pub fn built_in_order(&self) -> ValueOrder {
        ValueOrder { type_oid: self.type_oid, collator: self.collator }
    }
}

/// One key of a sort order.
#[derive(Clone, Debug)]
pub struct SortKey {
    /// Whether the input is already sorted by this key and those before it.
    pub presorted: bool,
    /// The slot that holds the value.
    pub slot: Slot,
    /// Its type.
    pub type_oid: Oid,
    /// Whether the order is descending.
    pub descending: bool,
    /// Whether NULLs sort first.
    pub nulls_first: bool,
    /// A `<` function other than the type's own (`ORDER BY ... USING`).
    pub less_function: Option<(ScalarFn, CallSiteId)>,
    /// The collator for strings, or `None` for code point order.
    pub collator: Option<&'static Collator>,
    /// The key's expression, for EXPLAIN.
    pub expr: Expr,
    /// The ordering operator, for EXPLAIN's USING.
    pub operator: Oid,
}

/// One key of a grouping.
#[derive(Clone, Debug)]
pub struct GroupKey {
    /// The slot that holds the key in the input row.
    pub slot: Slot,
    /// How key values are compared.
    pub equality: KeyEquality,
    /// The key's expression, for EXPLAIN.
    pub expr: Expr,
}

/// The kinds of nodes.
#[derive(Debug)]
pub enum NodeKind {
    /// Returns one row, or its child's rows, if a condition that is evaluated once is true.
    Result {
        /// The input node, if there is one.
        child: Option<NodeId>,
        /// The condition that is evaluated only once, if there is one.
        one_time_filter: Option<Filter>,
    },
    /// Expands set-returning functions in the target list.
    ProjectSet(ProjectSet),
    /// Reads a table from end to end.
    SeqScan(SeqScan),
    /// Reads a table by an index.
    IndexScan(IndexScan),
    /// Reads the table pages that a bitmap lists.
    BitmapHeapScan(BitmapHeapScan),
    /// Makes a bitmap from an index.
    BitmapIndexScan(BitmapIndexScan),
    /// Intersects bitmaps.
    BitmapAnd(Vec<NodeId>),
    /// Computes the union of bitmaps.
    BitmapOr(Vec<NodeId>),
    /// Reads rows by ctid.
    TidScan(TidScan),
    /// Gets rows from a foreign data wrapper.
    ForeignScan(Box<ForeignScan>),
    /// A subquery in FROM that was not pulled up. The node only labels the subquery, and its columns are the subquery's
    /// own slots.
    SubqueryScan {
        /// The top node of the subquery's plan.
        child: NodeId,
        /// Its range-table entry.
        range_table_index: usize,
    },
    /// Scans the results of functions in FROM.
    FunctionScan(FunctionScan),
    /// Reads a trigger's transition table.
    TuplestoreScan(TuplestoreScan),
    /// Scans the rows of a VALUES list.
    ValuesScan(ValuesScan),
    /// Reads a materialized WITH query.
    CteScan(CteScan),
    /// Reads the working table of a recursive WITH query.
    WorkTableScan(CteScan),
    /// Scans the inner input for each outer row.
    NestedLoop(NestedLoop),
    /// Joins two sorted inputs.
    MergeJoin(MergeJoin),
    /// Probes a hash table of the inner input.
    HashJoin(HashJoin),
    /// The Hash node that EXPLAIN shows between a hash join and its inner input.
    Hash(NodeId),
    /// Buffers its input's rows so that they can be read again.
    Material(NodeId),
    /// Caches its input's rows by the outer values that they depend on.
    Memoize {
        /// The input node, whose rows are cached.
        child: NodeId,
        /// The cache keys, which are the outer values that the input depends on.
        keys: Vec<GroupKey>,
        /// Whether the join reads only the first row for each key, so that a cache entry is complete after one row.
        first_row_only: bool,
    },
    /// Sorts its input.
    Sort {
        /// The input node.
        child: NodeId,
        /// Keys, most significant first.
        keys: Vec<SortKey>,
        /// The LIMIT and OFFSET of the parent node, if only that many rows are needed.
        bound: Option<SortBound>,
    },
    /// Applies LIMIT and OFFSET.
    Limit(Limit),
    /// Drops adjacent duplicates.
    Unique {
        /// Sorted input.
        child: NodeId,
        /// The keys by which rows are compared.
        keys: Vec<GroupKey>,
    },
    /// GROUP BY over sorted input without aggregates.
    Group {
        /// Sorted input.
        child: NodeId,
        /// The grouping keys.
        keys: Vec<GroupKey>,
    },
    /// Groups rows and computes aggregates.
    Aggregate(Aggregation),
    /// Computes window functions.
    Window(WindowAgg),
    /// Returns all rows of each child in turn.
    Append {
        /// The input nodes.
        children: Vec<NodeId>,
        /// The range-table entry of the parent table whose partitions or children the inputs read, or `None` for a set
        /// operation.
        parent_rt_index: Option<usize>,
        /// Run-time partition pruning, by values that are not known at planning time.
        pruning: Option<Box<Pruning>>,
    },
    /// Merges sorted inputs, preserving their order.
    MergeAppend(MergeAppend),
    /// INTERSECT and EXCEPT over an Append of both inputs.
    SetOp(SetOperationNode),
    /// Repeats the recursive term until it yields nothing new.
    RecursiveUnion(RecursiveUnion),
    /// Locks rows for FOR UPDATE and the other row-locking clauses.
    LockRows(LockRows),
    /// Performs INSERT, UPDATE, DELETE or MERGE.
    ModifyTable(Box<ModifyTable>),
    /// Returns the rows of a subtree that another executor runs as a whole.
    Offload {
        /// The top node of the offloaded subtree.
        child: NodeId,
        /// The executor's name, for EXPLAIN.
        executor: &'static str,
    },
}

impl NodeKind {
    /// Returns the columns of a sequential, index or bitmap heap scan.
    pub(crate) fn table_scan_mut(&mut self) -> Option<&mut crate::scan::ScanColumns> {
        match self {
            NodeKind::SeqScan(SeqScan { scan, .. })
            | NodeKind::IndexScan(IndexScan { scan, .. })
            | NodeKind::BitmapHeapScan(BitmapHeapScan { scan, .. }) => Some(scan),
            _ => None,
        }
    }
}

/// Merges sorted inputs. All inputs write their rows to the same value slots, so the node buffers one row of each
/// input.
#[derive(Debug)]
pub struct MergeAppend {
    /// The input nodes.
    pub children: Vec<NodeId>,
    /// The range-table entry of the parent table whose partitions or inheritance children the inputs read.
    pub parent_rt_index: usize,
    /// The sort keys, most significant first. Their slots are those of the first input.
    pub keys: Vec<SortKey>,
    /// The key slots of each input.
    pub key_slots: Vec<Box<[Slot]>>,
    /// Whether all rows of each input sort before those of the next. The node then runs, and is shown, as an Append.
    pub are_inputs_in_sequence: bool,
    /// Run-time partition pruning, as for an Append.
    pub pruning: Option<Box<Pruning>>,
}

/// The bound of a top-N sort: how many sorted rows are needed.
#[derive(Clone, Debug)]
pub struct SortBound {
    /// The value of LIMIT.
    pub count: CompiledValue,
    /// The value of OFFSET, if there is one.
    pub offset: Option<CompiledValue>,
}

/// The plan node that applies LIMIT and OFFSET.
#[derive(Debug)]
pub struct Limit {
    /// The input node.
    pub child: NodeId,
    /// The value of OFFSET, as an `int8`.
    pub offset: Option<CompiledValue>,
    /// The value of LIMIT, as an `int8`. NULL means no limit.
    pub count: Option<CompiledValue>,
    /// For WITH TIES, the sort keys. Further rows that equal the last row in these keys are returned as well.
    pub with_ties_keys: Option<Vec<GroupKey>>,
}

/// The plan node that expands the set-returning functions in a target list. All functions advance together, and the
/// shorter ones yield NULL until the longest is done.
#[derive(Debug)]
pub struct ProjectSet {
    /// The input node.
    pub child: NodeId,
    /// The calls of set-returning functions.
    pub calls: Vec<SrfCall>,
}

/// A call of a set-returning function.
#[derive(Debug)]
pub struct SrfCall {
    /// The function, or `None` if it is not implemented. Calling it then raises `0A000`.
    pub function: Option<SrfFn>,
    /// Computes the arguments.
    pub program: Program,
    /// The slot of the first argument.
    pub first_arg: Slot,
    /// Number of arguments.
    pub arg_count: u16,
    /// Whether the function is strict, and so returns no rows if an argument is NULL.
    pub strict: bool,
    /// The call site of the function.
    pub site: CallSiteId,
    /// The slot for each returned value.
    pub out: Slot,
    /// The expression of the call, for EXPLAIN.
    pub expr: Expr,
}

/// The plan node for INTERSECT or EXCEPT.
#[derive(Debug)]
pub struct SetOperationNode {
    /// An Append of both inputs. Left rows come first, and `input_side_slot` identifies the side.
    pub child: NodeId,
    /// The operation, INTERSECT or EXCEPT.
    pub op: SetOp,
    /// Whether ALL was specified.
    pub is_all: bool,
    /// Whether the node uses a hash table instead of sorted input.
    pub hashed: bool,
    /// The slot that holds 0 for a row of the left input and 1 for a row of the right input.
    pub input_side_slot: Slot,
    /// The columns by which rows are compared.
    pub keys: Vec<GroupKey>,
}

/// A recursive WITH query.
#[derive(Debug)]
pub struct RecursiveUnion {
    /// The non-recursive term.
    pub non_recursive_term: NodeId,
    /// The recursive term.
    pub recursive_term: NodeId,
    /// The working table's number among `Plan::ctes`.
    pub cte_index: usize,
    /// The slot that represents the contents of the working table.
    pub work_table_slot: Slot,
    /// Result columns, which both terms write.
    pub columns: Vec<Slot>,
    /// For UNION, the keys by which duplicates are detected. `None` for UNION ALL.
    pub distinct_keys: Option<Vec<GroupKey>>,
}

/// A node's inputs, outer before inner.
pub fn children(kind: &NodeKind) -> Vec<NodeId> {
    match kind {
        NodeKind::Result { child, .. } => child.iter().copied().collect(),
        NodeKind::ProjectSet(node) => vec![node.child],
        NodeKind::BitmapHeapScan(node) => vec![node.bitmap],
        NodeKind::BitmapAnd(children)
        | NodeKind::BitmapOr(children)
        | NodeKind::Append { children, .. }
        | NodeKind::MergeAppend(MergeAppend { children, .. }) => children.clone(),
        NodeKind::NestedLoop(node) => vec![node.outer, node.inner],
        NodeKind::MergeJoin(node) => vec![node.outer, node.inner],
        NodeKind::HashJoin(node) => vec![node.outer, node.inner],
        NodeKind::Hash(child) | NodeKind::Material(child) => vec![*child],
        NodeKind::SubqueryScan { child, .. }
        | NodeKind::Sort { child, .. }
        | NodeKind::Unique { child, .. }
        | NodeKind::Memoize { child, .. }
        | NodeKind::Group { child, .. }
        | NodeKind::Offload { child, .. } => vec![*child],
        NodeKind::Limit(node) => vec![node.child],
        NodeKind::Aggregate(node) => vec![node.child],
        NodeKind::Window(node) => vec![node.child],
        NodeKind::SetOp(node) => vec![node.child],
        NodeKind::RecursiveUnion(node) => vec![node.non_recursive_term, node.recursive_term],
        NodeKind::LockRows(node) => vec![node.child],
        NodeKind::ModifyTable(node) => vec![node.child],
        NodeKind::SeqScan(_)
        | NodeKind::IndexScan(_)
        | NodeKind::BitmapIndexScan(_)
        | NodeKind::TidScan(_)
        | NodeKind::ForeignScan(_)
        | NodeKind::FunctionScan(_)
        | NodeKind::TuplestoreScan(_)
        | NodeKind::ValuesScan(_)
        | NodeKind::CteScan(_)
        | NodeKind::WorkTableScan(_) => Vec::new(),
    }
}
