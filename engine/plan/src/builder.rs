//! The state that accumulates while one statement is planned: range-table entries, nodes, call sites, and the frame
//! (the array of values that an execution works on).

use crate::metadata::ColumnStats;
use crate::metadata::{PlannerContext, Rewrite, RewritePermit, RowUse};
use crate::node::{NodeId, NodeKind, PlanNode, RequiredPrivileges};
use crate::planner::path::Path;
use crate::planner::relset::RelSet;
use crate::program::{CallSite, CallSiteId};
use crate::range::{PlanRange, RangeKind};
use crate::slot::{Slot, SlotSet};
use crate::subplan::{CtePlan, SubPlan, SubPlanId};
use redoubt_analyze::query::{ColumnType, CommandType, Cte, EvaluationId, Expr, SubLink, Var};
use redoubt_functions::{Datum, TupleDesc};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Column statistics, keyed by range-table entry and attribute number.
type StatisticsByColumn = BTreeMap<(usize, i16), Option<Arc<ColumnStats>>>;

/// The state of planning one statement.
pub(crate) struct Builder<'a> {
    /// The catalog, the session and the planner settings.
    pub ctx: &'a PlannerContext<'a>,
    /// The initial contents of the frame for each execution.
    pub initial_frame: Vec<Datum>,
    /// Slots that hold constants or parameters and are never written during execution.
    pub read_only_slots: SlotSet,
    /// The slot of each parameter `$n`, or `None` for a parameter that is not used.
    pub param_slots: Vec<Option<Slot>>,
    /// The range-table entries of all query levels.
    pub ranges: Vec<PlanRange>,
    /// For each entry of `ranges`, its index in its own query's range table.
    pub local_range_indexes: Vec<usize>,
    /// Slots of columns, by range-table entry and attribute number.
    pub column_slots: HashMap<(usize, i16), Slot>,
    /// The row type of each range-table entry that has a whole-row reference.
    pub row_types: HashMap<usize, redoubt_functions::Oid>,
    /// The columns that the statement refers to, by range-table entry.
    pub referenced_columns: HashMap<usize, BTreeSet<i16>>,
    /// For each partition or inheritance child, by range-table entry, the mapping of its columns to the parent's.
    pub child_columns: HashMap<usize, ChildColumns>,
    /// The tables of `postgres_fdw`, by their range-table entries.
    pub remote_tables: BTreeMap<usize, std::rc::Rc<crate::foreign::RemoteTable>>,
    /// The range-table entries that an UPDATE, DELETE or MERGE changes, with that command.
    pub target_rt_indexes_and_commands: Vec<(usize, CommandType)>,
    /// The scans that stand for a whole inheritance tree without an Append node. This happens when all but one of the
    /// tree's tables were excluded.
    pub single_child_scans: Vec<NodeId>,
    /// The plan nodes created so far.
    pub nodes: Vec<PlanNode>,
    /// The call sites of the function calls compiled so far.
    pub call_sites: Vec<CallSite>,
    /// The plans of the subqueries in expressions.
    pub subplans: Vec<SubPlan>,
    /// The FROM lists of the correlated aggregate subqueries that were converted to joins with a grouped subquery.
    pub grouped_subqueries: Vec<Vec<redoubt_analyze::query::FromItem>>,
    /// The materialized WITH queries. An entry is filled in when its query is planned.
    pub ctes: Vec<CteState>,
    /// The number of array caches allocated so far.
    pub array_cache_count: u32,
    /// The privileges to check before execution.
    pub permissions: Vec<RequiredPrivileges>,
    /// How many of the first `permissions` the statement is known to have. Only estimates ask.
    pub verified_permission_count: Cell<usize>,
    /// For each query level under construction, innermost last, the subplans compiled into its expressions, in order of
    /// compilation.
    pub compiled_subplans: Vec<Vec<SubPlanId>>,
    /// The estimated number of rows for which the node under construction evaluates its expressions. This is the node's
    /// own row count, or the row count of one of its inputs if that is larger.
    pub expression_eval_row_count: f64,
    /// The estimated number of times that nested loops start the node under construction.
    pub node_loop_count: f64,
    /// The most recently assigned `EvaluationId`.
    pub evaluation_id_counter: EvaluationId,
    /// The subplans of each subquery in the statement. A subquery has a single subplan, unless rewrites have made
    /// copies of it that refer to different columns.
    pub planned_sublinks: BTreeMap<EvaluationId, Vec<(SubLink, SubPlanId)>>,
    /// What the statement does with its rows. This decides which rewrites are safe.
    pub row_use: RowUse,
    /// The subqueries that PostgreSQL would try to join.
    pub written_join_sublinks: BTreeSet<EvaluationId>,
    /// Whether any other subquery has become a join.
    pub has_derived_joins: bool,
    /// The subqueries that are a plain UNION ALL and return the same rows each time they run.
    pub repeatable_union_all_rels: RelSet,
    /// The UNION ALL subqueries whose entries in `referenced_columns` have already been reduced to the columns that the
    /// statement needs.
    pub unions_with_pruned_columns: RelSet,
    /// Whether the statement changes data or locks rows.
    pub writes_or_locks_rows: bool,
    /// The enclosing subqueries that are currently being planned again with join conditions pushed into them.
    pub replanned_subqueries: Vec<crate::planner::path::parameterized_subquery::SubqueryReplanState>,
    /// The number of partitions that would be subject to pruning if the parameter values were known.
    pub prunable_partition_count: Cell<usize>,
    /// Whether any of the statement's tables has pages at planning time. See [`crate::Plan::has_nonempty_table`].
    pub has_nonempty_table: Cell<bool>,
    /// Whether a cast may run a domain's constraints. See [`crate::Plan::may_check_domain_constraints`].
    pub checks_domains: bool,
    /// Whether the planner might find a much better plan if it knew the parameter values.
    pub is_parameter_sensitive: bool,
    /// For each table that has conditions with parameters, the scan paths that perform well for any parameter values.
    pub parameter_insensitive_scans: BTreeMap<usize, Vec<std::rc::Rc<Path>>>,
    /// The relations that hide rows from the user: tables with row security policies, and views with
    /// `security_barrier`.
    pub security_barrier_rels: RelSet,
    /// Whether constant folding also evaluates stable functions. True while an expression is folded for an estimate.
    pub folds_stable_functions: Cell<bool>,
    /// The WHERE condition of COPY FROM. It refers to the target table as range-table entry 0.
    pub copy_where_condition: Option<Expr>,
    /// A cache of function costs, which the join search reads repeatedly.
    pub proc_costs: RefCell<BTreeMap<redoubt_functions::Oid, f64>>,
    /// A cache of column statistics.
    pub statistics: RefCell<StatisticsByColumn>,
    /// A cache of extended statistics objects, by range-table entry.
    pub extended_stats: RefCell<BTreeMap<usize, std::rc::Rc<[crate::extended_stats::ExtendedStats]>>>,
}

/// Maps the columns of an inheritance parent, as named in FROM, to those of one partition or inheritance child.
#[derive(Debug)]
pub(crate) struct ChildColumns {
    /// The parent's range-table entry.
    pub parent_rt_index: usize,
    /// For each column of the parent, its attribute number in the partition or inheritance child.
    pub attnos: Vec<i16>,
    /// The parent's columns.
    pub desc: TupleDesc,
}

impl ChildColumns {
    /// Translates a parent's attribute number to the child table's. System columns and the whole row have the same
    /// number in both.
    pub(crate) fn child_attno(&self, attno: i16) -> Option<i16> {
        if attno <= 0 {
            return Some(attno);
        }
        self.attnos.get(attno as usize - 1).copied().filter(|attno| *attno > 0)
    }

    /// Translates the child table's attribute number to the parent's. Returns `None` for a column that the parent
    /// lacks.
    pub(crate) fn parent_attno(&self, attno: i16) -> Option<i16> {
        if attno <= 0 {
            return Some(attno);
        }
        self.attnos.iter().position(|own| *own == attno).map(|at| at as i16 + 1)
    }
}

/// The planning state of a materialized WITH query.
#[derive(Default)]
pub(crate) struct CteState {
    /// The definition, with its range-table entries renumbered. It is taken out when the query is planned.
    pub definition: Option<Cte>,
    /// For a correlated WITH query, the data needed to plan it again with different expressions for its outer columns.
    /// It is set when the query is first planned.
    pub correlated_replan_info: Option<Box<CorrelatedCte>>,
    /// The plan of the WITH query, once it has been planned.
    pub plan: Option<CtePlan>,
    /// The estimated number of rows, once the query has been planned.
    pub rows: f64,
    /// The estimated row width in bytes, once the query has been planned.
    pub width: i32,
    /// The estimated total cost, once the query has been planned.
    pub total_cost: f64,
    /// For a recursive query, the slot that represents the contents of its working table.
    pub work_table_slot: Option<Slot>,
}

/// The data needed to plan a correlated WITH query again with different outer columns.
pub(crate) struct CorrelatedCte {
    /// The definition of the WITH query, as it was just after its range-table entries were renumbered.
    pub definition: Cte,
    /// Each of the query's range-table entries, with the index that it had in its own level's range table before any
    /// subquery was pulled up.
    pub original_rt_indexes: Vec<(usize, usize)>,
    /// One entry per plan made so far: the expressions substituted for the outer columns, and the number of the
    /// resulting CTE plan.
    pub plans_by_outer_exprs: Vec<(Vec<Expr>, usize)>,
}

/// A reference to a column of a range-table entry.
pub(crate) fn column_var(range: usize, attno: i16, ty: ColumnType) -> Expr {
    Expr::Var(Var {
        rt: range,
        attno,
        type_oid: ty.type_oid,
        typmod: ty.typmod,
        collation: ty.collation,
        levels_up: 0,
        position: Default::default(),
    })
}

impl<'a> Builder<'a> {
    pub(crate) fn new(ctx: &'a PlannerContext<'a>) -> Self {
        Builder {
            ctx,
            initial_frame: Vec::new(),
            read_only_slots: SlotSet::new(),
            param_slots: Vec::new(),
            ranges: Vec::new(),
            local_range_indexes: Vec::new(),
            column_slots: HashMap::new(),
            row_types: HashMap::new(),
            referenced_columns: HashMap::new(),
            child_columns: HashMap::new(),
            remote_tables: BTreeMap::new(),
            target_rt_indexes_and_commands: Vec::new(),
            single_child_scans: Vec::new(),
            nodes: Vec::new(),
            call_sites: Vec::new(),
            subplans: Vec::new(),
            grouped_subqueries: Vec::new(),
            ctes: Vec::new(),
            array_cache_count: 0,
            permissions: Vec::new(),
            verified_permission_count: Cell::new(0),
            compiled_subplans: vec![Vec::new()],
            row_use: RowUse::Read,
            written_join_sublinks: BTreeSet::new(),
            has_derived_joins: false,
            repeatable_union_all_rels: RelSet::new(),
            unions_with_pruned_columns: RelSet::new(),
            writes_or_locks_rows: false,
            replanned_subqueries: Vec::new(),
            prunable_partition_count: Cell::new(0),
            has_nonempty_table: Cell::new(false),
            checks_domains: false,
            is_parameter_sensitive: false,
            parameter_insensitive_scans: BTreeMap::new(),
            security_barrier_rels: RelSet::new(),
            folds_stable_functions: Cell::new(false),
            copy_where_condition: None,
            expression_eval_row_count: 0.0,
            node_loop_count: 1.0,
            evaluation_id_counter: EvaluationId::default(),
            planned_sublinks: BTreeMap::new(),
            proc_costs: RefCell::default(),
            statistics: RefCell::default(),
            extended_stats: RefCell::default(),
        }
    }

    /// Returns a permit if a rewrite is enabled, and safe in this statement.
    pub(crate) fn permit(&self, rewrite: Rewrite) -> Option<RewritePermit> {
        self.ctx.settings.rewrites.permit(rewrite, self.row_use)
    }

    /// Whether a rewrite is enabled, and safe in this statement.
    pub(crate) fn is_enabled(&self, rewrite: Rewrite) -> bool {
        self.permit(rewrite).is_some()
    }

    /// Whether rows may be rechecked after a concurrent update. If so, every FROM item must have its own node.
    pub(crate) fn may_recheck_rows(&self) -> bool {
        self.row_use == RowUse::Rechecked
    }

    /// Allocates a slot, initially NULL.
    pub(crate) fn new_slot(&mut self) -> Slot {
        self.new_slots(1)
    }

    /// Returns the slot that represents the contents of a recursive query's working table.
    pub(crate) fn work_table_slot(&mut self, cte: usize) -> Slot {
        if let Some(slot) = self.ctes[cte].work_table_slot {
            return slot;
        }
        let slot = self.new_slot();
        self.ctes[cte].work_table_slot = Some(slot);
        slot
    }

    /// Allocates `count` consecutive slots and returns the first.
    pub(crate) fn new_slots(&mut self, count: usize) -> Slot {
        let first = Slot(self.initial_frame.len() as u32);
        self.initial_frame.resize(self.initial_frame.len() + count, Datum::Null);
        first
    }

    /// Allocates a slot that holds a constant.
    pub(crate) fn constant_slot(&mut self, value: Datum) -> Slot {
        let slot = Slot(self.initial_frame.len() as u32);
        self.initial_frame.push(value);
        self.read_only_slots.insert(slot);
        slot
    }

    /// The slot of `$number`.
    pub(crate) fn param_slot(&mut self, number: usize) -> Slot {
        if self.param_slots.len() < number {
            self.param_slots.resize(number, None);
        }
        if let Some(slot) = self.param_slots[number - 1] {
            return slot;
        }
        let slot = self.constant_slot(Datum::Null);
        self.param_slots[number - 1] = Some(slot);
        slot
    }

    /// Returns the slot of a column, which the scan of the range-table entry fills. Partitions and inheritance children
    /// share their parent's slots.
    pub(crate) fn column_slot(&mut self, mut range: usize, mut attno: i16) -> Slot {
        if let Some(columns) = self.child_columns.get(&range)
            && let Some(shared) = columns.parent_attno(attno)
        {
            (range, attno) = (columns.parent_rt_index, shared);
        }
        if let Some(&slot) = self.column_slots.get(&(range, attno)) {
            return slot;
        }
        let slot = self.new_slot();
        self.column_slots.insert((range, attno), slot);
        slot
    }

    /// Adds a computed range-table entry. Its columns are values that a lower node computes, so that upper nodes can
    /// refer to them as `Var`s.
    pub(crate) fn add_computed_range(&mut self, exprs: Vec<Expr>) -> usize {
        let range = self.ranges.len();
        self.ranges.push(PlanRange {
            sample: None,
            alias: Arc::from(""),
            column_names: Vec::new(),
            column_types: exprs.iter().map(Expr::ty).collect(),
            kind: RangeKind::Computed(exprs),
            parent: None,
        });
        self.local_range_indexes.push(usize::MAX);
        range
    }

    /// Returns a `Var` for one column of a synthetic range-table entry that holds values computed by a lower node.
    /// `index` counts from 0.
    pub(crate) fn computed_var(&self, range: usize, index: usize) -> Expr {
        column_var(range, index as i16 + 1, self.ranges[range].column_types[index])
    }

    /// Returns the number of subplans compiled so far at the current query level. Callers pass this number to
    /// `replace_sublinks_with_subplans` as `mark`.
    pub(crate) fn compiled_subplan_count(&self) -> usize {
        self.compiled_subplans.last().map_or(0, Vec::len)
    }

    /// Replaces the subqueries in `exprs` by references to their subplans, for EXPLAIN. `mark` is the number of
    /// subplans that this query level had before `exprs` were compiled. The later subplans are in the same order as the
    /// subqueries.
    pub(crate) fn replace_sublinks_with_subplans<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e mut Expr>,
        mark: usize,
    ) {
        let trail = self.compiled_subplans.last_mut().expect("there is always a level");
        let mut ids = trail.split_off(mark.min(trail.len())).into_iter();
        for expr in exprs {
            redoubt_analyze::visit::rewrite(expr, 0, &mut |node, _| {
                let Expr::SubLink(link) = node else { return true };
                if let Some(id) = ids.next() {
                    let ty = link.ty;
                    let range = self.ranges.len();
                    self.ranges.push(PlanRange {
                        sample: None,
                        alias: Arc::from(""),
                        column_names: Vec::new(),
                        column_types: vec![ty],
                        kind: RangeKind::SubPlan(id),
                        parent: None,
                    });
                    self.local_range_indexes.push(usize::MAX);
                    *node = column_var(range, 1, ty);
                }
                false
            });
        }
    }

    /// Registers a call site.
    pub(crate) fn add_call_site(&mut self, site: CallSite) -> CallSiteId {
        self.call_sites.push(site);
        CallSiteId(self.call_sites.len() as u32 - 1)
    }

    /// Adds a node without filter and projection.
    pub(crate) fn add_node(&mut self, kind: NodeKind) -> NodeId {
        self.nodes.push(PlanNode {
            kind,
            filter: None,
            deferred_toast_slots: Vec::new(),
            projection_program: Default::default(),
            subplans: Vec::new(),
            caches_to_reset: Default::default(),
            live_slots: Box::default(),
            slots_read_from_outside: SlotSet::new(),
            estimate: Default::default(),
            projections: Vec::new(),
        });
        NodeId(self.nodes.len() as u32 - 1)
    }

    /// Returns a mutable reference to a node.
    pub(crate) fn node_mut(&mut self, id: NodeId) -> &mut PlanNode {
        &mut self.nodes[id.index()]
    }

    /// Returns the columns of a range-table entry that the statement refers to, in ascending order.
    pub(crate) fn used_columns(&self, range: usize) -> Vec<i16> {
        self.referenced_columns.get(&range).map(|set| set.iter().copied().collect()).unwrap_or_default()
    }
}
