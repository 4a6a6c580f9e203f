//! Plans: immutable trees of physical nodes over one frame of slots.
//!
//! A plan holds nothing that an execution changes, so one plan serves any number of executions in
//! any number of sessions at once. Nodes live in an arena and name their children by number; the
//! executor keeps its per-node state beside it under the same numbers.

use crate::aggregate::Aggregation;
use crate::foreign::ForeignScan;
use crate::join::{HashJoin, MergeJoin, NestedLoop};
use crate::modify::{LockRows, ModifyTable};
use crate::program::{CallSite, Program, SiteId, Value};
use crate::projection::Projection;
use crate::prune::Pruning;
use crate::range::PlanRange;
use crate::scan::{
    BitmapHeapScan, BitmapIndexScan, CteScan, FunctionScan, IndexScan, SeqScan, TidScan, TuplestoreScan,
    ValuesScan,
};
use crate::slot::{Slot, SlotSet};
use crate::subplan::{CtePlan, Dependents, SubPlan};
use crate::window::Windowing;
use redoubt_analyze::query::{ColumnType, CommandType, Expr, Perms, SetOp};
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
    /// What the statement does.
    pub command: CommandType,
    /// All nodes of all query levels.
    pub nodes: Vec<PlanNode>,
    /// The top node.
    pub root: NodeId,
    /// What the frame holds when an execution starts: constants, and NULL elsewhere.
    pub frame: Vec<Datum>,
    /// The slots that take the values of `$1`, `$2`, ...; `None` for one that is not used.
    pub params: Vec<Option<Slot>>,
    /// Call sites by [`SiteId`].
    pub call_sites: Vec<CallSite>,
    /// Subqueries in expressions.
    pub subplans: Vec<SubPlan>,
    /// WITH queries that are kept in a store of their own; `None` for one that nobody reads.
    pub ctes: Vec<Option<CtePlan>>,
    /// Every range-table entry of every level.
    pub ranges: Vec<PlanRange>,
    /// Where their columns lie, by entry and attribute number; for EXPLAIN.
    pub column_slots: std::collections::HashMap<(usize, i16), Slot>,
    /// The visible columns of the result; empty for DML without RETURNING.
    pub columns: Vec<OutputColumn>,
    /// Visible columns lie in consecutive slots from here.
    pub first_column: Slot,
    /// Number of array caches that executions must keep.
    pub array_caches: u32,
    /// Privileges to check before execution.
    pub permissions: Vec<Permission>,
    /// Whether the statement changes anything or locks rows.
    pub read_only: bool,
    /// When it was planned, until `pg_stat_statements` takes that for its first execution.
    pub planning: std::sync::Mutex<Option<std::ops::Range<std::time::Instant>>>,
    /// How many partitions the values of parameters would choose among, if they were known.
    pub prunable_partitions: usize,
    /// Knowing the values of its parameters, the planner might find a much better plan.
    pub guesses_values: bool,
    /// Some table of it had pages. The estimates take a new table for one of ten pages even while it has none.
    pub has_pages: bool,
    /// One of its casts may run a domain's constraints, whose calls are not among its call sites.
    pub checks_domains: bool,
    /// Whether its calls may change something or see changes. The first PL/pgSQL loop over it works that out.
    pub has_effects: std::sync::OnceLock<bool>,
    /// Policies hide rows of its tables.
    pub has_policies: bool,
    /// What the SQL functions that it calls read. These are locked with its own tables, before its snapshot is taken.
    pub tables_of_functions: Vec<Oid>,
    /// Relations of which it uses the row type. It waits for changes of them before it runs.
    pub row_types: Vec<Oid>,
    /// What it was planned under, for EXPLAIN.
    pub settings: crate::facts::PlannerSettings,
    /// For each domain among its columns' types the type below, and `anyenum` for each enum. Only filled for another executor.
    pub base_types: std::collections::BTreeMap<Oid, Oid>,
    /// The other plans that rules have made of the statement.
    pub rewritten: Option<Box<redoubt_analyze::query::Rewritten<Arc<Plan>>>>,
}

impl Plan {
    /// For each node, whether it is one of these or below one.
    pub fn subtrees(&self, mut open: Vec<NodeId>) -> Vec<bool> {
        let mut is_inside = vec![false; self.nodes.len()];
        while let Some(id) = open.pop() {
            is_inside[id.index()] = true;
            open.extend(children(&self.nodes[id.index()].kind));
        }
        is_inside
    }

    /// The other plans of the statement.
    pub fn others(&self) -> &[Arc<Plan>] {
        self.rewritten.as_ref().map_or(&[], |rewritten| &rewritten.others)
    }
}

/// A visible column of the result.
#[derive(Clone, Debug)]
pub struct OutputColumn {
    /// Name.
    pub name: Arc<str>,
    /// Type.
    pub ty: ColumnType,
    /// Table and attribute it comes from unchanged, or zeros.
    pub origin: (Oid, i16),
}

/// Privileges that a statement needs on a relation.
#[derive(Clone, Debug)]
pub struct Permission {
    /// The range-table entry that needs it.
    pub range: usize,
    /// The relation.
    pub relid: Oid,
    /// Its kind, for the message.
    pub relkind: char,
    /// The role whose privileges count; 0 for the current user.
    pub check_as_user: Oid,
    /// Privileges on the whole table.
    pub perms: Perms,
    /// Columns that must be readable.
    pub selected: Vec<i16>,
    /// Columns that must be writable.
    pub modified: Vec<i16>,
    /// Columns updated by a statement that inserts the `modified` ones.
    pub also_updated: Vec<i16>,
}

/// One node.
#[derive(Debug)]
pub struct PlanNode {
    /// What it does.
    pub kind: NodeKind,
    /// Rows that do not satisfy it are skipped.
    pub filter: Option<Filter>,
    /// Late slots of the scans below, whose long values are read between its filter and its projection.
    pub completes: Vec<Slot>,
    /// Computed for every row that is delivered.
    pub project: Program,
    /// The subqueries that its own expressions call.
    pub subplans: Vec<crate::subplan::SubPlanId>,
    /// What a nested loop resets for each outer row, and a recursive union for each round.
    pub dependents: Dependents,
    /// Slots written in this subtree and read above it: what a node that holds rows back must save,
    /// and what an outer join sets to NULL.
    pub live: Box<[Slot]>,
    /// Slots read in this subtree but written outside it.
    pub external: SlotSet,
    /// The planner's estimate.
    pub estimate: Estimate,
    /// What `project` was compiled from, in order; for EXPLAIN.
    pub output: Vec<Projection>,
}

/// The planner's estimate for a node, in PostgreSQL's cost units.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// Cost before the first row.
    pub startup: f64,
    /// Cost of all rows.
    pub total: f64,
    /// Rows.
    pub rows: f64,
    /// Bytes per row.
    pub width: i32,
}

/// A compiled condition and, for EXPLAIN, what it was compiled from.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Ends with "no" at the first conjunct that is not true.
    pub program: Program,
    /// The conjuncts.
    pub exprs: Vec<Expr>,
}

/// How two keys are compared for equality.
#[derive(Clone, Debug)]
pub struct KeyEquality {
    /// The type whose default operator class decides (and hashes).
    pub type_oid: Oid,
    /// Another equality function, if the query asks for one.
    pub function: Option<(ScalarFn, SiteId)>,
    /// That of a nondeterministic collation.
    pub collator: Option<&'static Collator>,
}

impl KeyEquality {
    /// What decides where there is no function.
    pub fn order(&self) -> ValueOrder {
        ValueOrder { type_oid: self.type_oid, collator: self.collator }
    }
}

/// One key of a sort order.
#[derive(Clone, Debug)]
pub struct SortKey {
    /// The input is in order by this key and those before it.
    pub presorted: bool,
    /// Where the value is.
    pub slot: Slot,
    /// Its type.
    pub type_oid: Oid,
    /// Descending.
    pub descending: bool,
    /// NULLs before all others.
    pub nulls_first: bool,
    /// A `<` function other than the type's own (`ORDER BY ... USING`).
    pub less: Option<(ScalarFn, SiteId)>,
    /// The order of strings, unless it is that of code points.
    pub collator: Option<&'static Collator>,
    /// The key, for EXPLAIN.
    pub expr: Expr,
    /// The ordering operator, for EXPLAIN's USING.
    pub operator: Oid,
}

/// One key of a grouping.
#[derive(Clone, Debug)]
pub struct GroupKey {
    /// Where the input row has it.
    pub slot: Slot,
    /// How groups are told apart.
    pub equality: KeyEquality,
    /// The key, for EXPLAIN.
    pub expr: Expr,
}

/// The kinds of nodes.
#[derive(Debug)]
pub enum NodeKind {
    /// Delivers one row, or its child's rows, if the condition (evaluated once) is true.
    Result {
        /// Input.
        child: Option<NodeId>,
        /// The condition.
        once: Option<Filter>,
    },
    /// Expands set-returning functions in the target list.
    ProjectSet(ProjectSet),
    /// Reads a table from end to end.
    SeqScan(SeqScan),
    /// Reads a table by an index.
    IndexScan(IndexScan),
    /// Reads the pages of a table that a bitmap names.
    BitmapHeapScan(BitmapHeapScan),
    /// Makes a bitmap from an index.
    BitmapIndexScan(BitmapIndexScan),
    /// Intersects bitmaps.
    BitmapAnd(Vec<NodeId>),
    /// Unites bitmaps.
    BitmapOr(Vec<NodeId>),
    /// Reads rows by ctid.
    TidScan(TidScan),
    /// Gets rows from a foreign data wrapper.
    ForeignScan(Box<ForeignScan>),
    /// A subquery in FROM that was not pulled up. It only names the subquery: its columns are
    /// the subquery's slots.
    SubqueryScan {
        /// The subquery.
        child: NodeId,
        /// Its range-table entry.
        range: usize,
    },
    /// Functions in FROM.
    FunctionScan(FunctionScan),
    /// Reads a trigger's transition table.
    TuplestoreScan(TuplestoreScan),
    /// VALUES lists.
    ValuesScan(ValuesScan),
    /// Reads a WITH query's store.
    CteScan(CteScan),
    /// Reads the working table of a recursive WITH query.
    WorkTableScan(CteScan),
    /// For each outer row, the matching inner rows.
    NestedLoop(NestedLoop),
    /// Joins two sorted inputs.
    MergeJoin(MergeJoin),
    /// Probes a hash table of the inner input.
    HashJoin(HashJoin),
    /// The hash table's input, as EXPLAIN shows it.
    Hash(NodeId),
    /// Keeps its input's rows for reading again.
    Material(NodeId),
    /// Caches its input's rows by the outer values that they depend on.
    Memoize {
        /// Input.
        child: NodeId,
        /// The outer values.
        keys: Vec<GroupKey>,
        /// The join asks for no second row, so the first completes a result.
        first_row_only: bool,
    },
    /// Sorts.
    Sort {
        /// Input.
        child: NodeId,
        /// Keys, most significant first.
        keys: Vec<SortKey>,
        /// The parent limit's slots, if only that many rows are wanted: (count, offset).
        bound: Option<Bound>,
    },
    /// LIMIT and OFFSET.
    Limit(Limit),
    /// Drops adjacent duplicates.
    Unique {
        /// Sorted input.
        child: NodeId,
        /// What makes two rows equal.
        keys: Vec<GroupKey>,
    },
    /// GROUP BY over sorted input without aggregates.
    Group {
        /// Sorted input.
        child: NodeId,
        /// Keys.
        keys: Vec<GroupKey>,
    },
    /// Aggregates.
    Aggregate(Aggregation),
    /// Window functions.
    Window(Windowing),
    /// All rows of each child in turn.
    Append {
        /// Inputs.
        children: Vec<NodeId>,
        /// The range-table entry whose tables they read; none for a set operation.
        range: Option<usize>,
        /// Leaves partitions out by values that planning does not know.
        pruning: Option<Box<Pruning>>,
    },
    /// The rows of sorted inputs in their order.
    MergeAppend(MergeAppend),
    /// INTERSECT and EXCEPT over an Append of both inputs.
    SetOp(SetOperationNode),
    /// Repeats the recursive term until it yields nothing new.
    RecursiveUnion(RecursiveUnion),
    /// FOR UPDATE and its kin.
    LockRows(LockRows),
    /// INSERT, UPDATE, DELETE.
    ModifyTable(Box<ModifyTable>),
    /// A subtree that another executor runs as a whole; this node hands its rows on.
    Offload {
        /// The subtree's top node, which says what is computed.
        child: NodeId,
        /// The executor's name, for EXPLAIN.
        executor: &'static str,
    },
}

impl NodeKind {
    /// The columns of a scan that may deliver many rows of a table.
    pub(crate) fn table_scan_mut(&mut self) -> Option<&mut crate::scan::ScanColumns> {
        match self {
            NodeKind::SeqScan(SeqScan { scan, .. })
            | NodeKind::IndexScan(IndexScan { scan, .. })
            | NodeKind::BitmapHeapScan(BitmapHeapScan { scan, .. }) => Some(scan),
            _ => None,
        }
    }
}

/// Sorted inputs merged. They write the same columns: one row of each is kept back.
#[derive(Debug)]
pub struct MergeAppend {
    /// Inputs.
    pub children: Vec<NodeId>,
    /// The range-table entry whose tables they read.
    pub range: usize,
    /// The order, most significant key first; the slots are the first input's.
    pub keys: Vec<SortKey>,
    /// Where each input has its keys.
    pub slots: Vec<Box<[Slot]>>,
    /// All rows of an input come before those of the next, so it runs and is shown as an Append.
    pub is_disjoint: bool,
    /// As that of an Append.
    pub pruning: Option<Box<Pruning>>,
}

/// How many sorted rows are wanted.
#[derive(Clone, Debug)]
pub struct Bound {
    /// LIMIT.
    pub count: Value,
    /// OFFSET.
    pub offset: Option<Value>,
}

/// LIMIT and OFFSET.
#[derive(Debug)]
pub struct Limit {
    /// Input.
    pub child: NodeId,
    /// OFFSET, int8.
    pub offset: Option<Value>,
    /// LIMIT, int8; NULL is no limit.
    pub count: Option<Value>,
    /// WITH TIES: rows equal to the last one by these keys come too.
    pub ties: Option<Vec<GroupKey>>,
}

/// Set-returning functions in a target list: all advance in lock step, and the shorter ones
/// yield NULL until the longest is done.
#[derive(Debug)]
pub struct ProjectSet {
    /// Input.
    pub child: NodeId,
    /// The calls.
    pub calls: Vec<SetCall>,
}

/// A call of a set-returning function.
#[derive(Debug)]
pub struct SetCall {
    /// The function; `None` where it has no implementation: `0A000` when called.
    pub function: Option<SrfFn>,
    /// Computes the arguments.
    pub program: Program,
    /// First argument.
    pub args: Slot,
    /// Number of arguments.
    pub count: u16,
    /// No rows if an argument is NULL.
    pub strict: bool,
    /// Call site.
    pub site: SiteId,
    /// Where each row's value goes.
    pub out: Slot,
    /// The call, for EXPLAIN.
    pub expr: Expr,
}

/// INTERSECT or EXCEPT.
#[derive(Debug)]
pub struct SetOperationNode {
    /// Both inputs, appended: left rows first, told apart by `flag`.
    pub child: NodeId,
    /// INTERSECT or EXCEPT.
    pub op: SetOp,
    /// ALL.
    pub all: bool,
    /// Hashed, as opposed to over sorted input.
    pub hashed: bool,
    /// 0 for a row of the left input, 1 for the right.
    pub flag: Slot,
    /// The columns that make rows equal.
    pub keys: Vec<GroupKey>,
}

/// A recursive WITH query.
#[derive(Debug)]
pub struct RecursiveUnion {
    /// The non-recursive term.
    pub start: NodeId,
    /// The recursive term.
    pub step: NodeId,
    /// The working table's number among `Plan::ctes`.
    pub cte: usize,
    /// The slot that stands for the working table's contents.
    pub work: Slot,
    /// Result columns, which both terms write.
    pub columns: Vec<Slot>,
    /// UNION: what makes two rows equal; `None` for UNION ALL.
    pub distinct: Option<Vec<GroupKey>>,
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
        NodeKind::RecursiveUnion(node) => vec![node.start, node.step],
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
