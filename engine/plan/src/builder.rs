//! What is built up while one statement is planned: frame, ranges, nodes, call sites.

use crate::facts::ColumnStats;
use crate::facts::{PlannerContext, Rewrite};
use crate::node::{NodeId, NodeKind, Permission, PlanNode};
use crate::planner::path::Path;
use crate::planner::relset::RelSet;
use crate::program::{CallSite, SiteId};
use crate::range::{PlanRange, RangeKind};
use crate::slot::{Slot, SlotSet};
use crate::subplan::{CtePlan, SubPlan, SubPlanId};
use redoubt_analyze::query::{ColumnType, CommandType, Cte, Expr, Identity, SubLink, Var};
use redoubt_functions::{Datum, TupleDesc};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// By range-table entry and attribute number.
type StatisticsByColumn = BTreeMap<(usize, i16), Option<Arc<ColumnStats>>>;

/// The state of planning one statement.
pub(crate) struct Builder<'a> {
    /// Catalog, session, settings.
    pub ctx: &'a PlannerContext<'a>,
    /// The frame as an execution starts with it.
    pub frame: Vec<Datum>,
    /// Slots that hold constants or parameters: nothing writes them.
    pub fixed: SlotSet,
    /// Slots of `$n`.
    pub params: Vec<Option<Slot>>,
    /// Range-table entries of all levels.
    pub ranges: Vec<PlanRange>,
    /// For each of them, its index in its own query's range table.
    pub local_index: Vec<usize>,
    /// Slots of columns, by range-table entry and attribute number.
    pub columns: HashMap<(usize, i16), Slot>,
    /// Types of whole rows that something refers to.
    pub row_types: HashMap<usize, redoubt_functions::Oid>,
    /// Columns that something in the statement refers to.
    pub used: HashMap<usize, BTreeSet<i16>>,
    /// Tables of inheritance trees, by their range-table entry: whose columns theirs are.
    pub inherited: HashMap<usize, ChildColumns>,
    /// The tables of `postgres_fdw`, by their range-table entries.
    pub remote_tables: BTreeMap<usize, std::rc::Rc<crate::foreign::RemoteTable>>,
    /// The range-table entries that an UPDATE, DELETE or MERGE changes, with that command.
    pub scanned_targets: Vec<(usize, CommandType)>,
    /// Scans that stand for a whole inheritance tree, all other tables being left out.
    pub alone: Vec<NodeId>,
    /// Nodes.
    pub nodes: Vec<PlanNode>,
    /// Call sites.
    pub call_sites: Vec<CallSite>,
    /// Subqueries in expressions.
    pub subplans: Vec<SubPlan>,
    /// The FROM lists of those that have become joins with their groups.
    pub grouped_subqueries: Vec<Vec<redoubt_analyze::query::FromItem>>,
    /// WITH queries that are stored: filled in when their query is planned.
    pub ctes: Vec<CteState>,
    /// Array caches given out.
    pub array_caches: u32,
    /// Privileges.
    pub permissions: Vec<Permission>,
    /// Subqueries compiled into the expressions of each level under construction, innermost last.
    pub trails: Vec<Vec<SubPlanId>>,
    /// For about how many rows the node under construction computes its expressions: its own, or an input's if more.
    pub expression_rows: f64,
    /// About how often nested loops start that node.
    pub expression_loops: f64,
    /// The last one that was given out.
    pub last_identity: Identity,
    /// The plans of each written subquery: one, unless rewrites have put its copies over different columns.
    pub planned_sublinks: BTreeMap<Identity, Vec<(SubLink, SubPlanId)>>,
    /// Rows may be checked again after a concurrent update, so that every FROM item must have a node.
    pub rechecks: bool,
    /// The subqueries that are a bare UNION ALL and give the same rows when they run again.
    pub repeatable_unions: RelSet,
    /// The unions whose entries in `used` have been narrowed.
    pub narrowed_unions: RelSet,
    /// Something changes data or locks rows.
    pub writes: bool,
    /// The subqueries around this place that are being planned once more, with join conditions in them.
    pub replanning: Vec<crate::planner::path::driven_subquery::Replanning>,
    /// As [`crate::Plan::prunable_partitions`].
    pub prunable_partitions: Cell<usize>,
    /// As [`crate::Plan::has_pages`].
    pub has_pages: Cell<bool>,
    /// As [`crate::Plan::checks_domains`].
    pub checks_domains: bool,
    /// As [`crate::Plan::guesses_values`].
    pub guesses_values: bool,
    /// The tables that have conditions with parameters, and those of their scans that suit any values.
    pub scans_for_any_values: BTreeMap<usize, Vec<std::rc::Rc<Path>>>,
    /// Tables with policies, and views with `security_barrier`.
    pub hiding: RelSet,
    /// An expression is being folded for an estimate.
    pub folds_stable: Cell<bool>,
    /// COPY FROM ... WHERE, over the target's row as range-table entry 0.
    pub copy_condition: Option<Expr>,
    /// Costs of functions that were looked up: the join search asks for them again and again.
    pub proc_costs: RefCell<BTreeMap<redoubt_functions::Oid, f64>>,
    /// Statistics that were looked up.
    pub statistics: RefCell<StatisticsByColumn>,
    /// Statistics objects that were looked up, by range.
    pub joint_stats: RefCell<BTreeMap<usize, std::rc::Rc<[crate::joint_stats::JointStats]>>>,
}

/// The columns of a table in an inheritance tree, seen from the item of FROM that reads the tree.
#[derive(Debug)]
pub(crate) struct ChildColumns {
    /// The item.
    pub parent: usize,
    /// Per column of the item's table: the attribute number here.
    pub attnos: Vec<i16>,
    /// The item's columns.
    pub desc: TupleDesc,
}

impl ChildColumns {
    /// The number here of a column of the item. System columns and the whole row are called the same.
    pub(crate) fn child_attno(&self, attno: i16) -> Option<i16> {
        if attno <= 0 {
            return Some(attno);
        }
        self.attnos.get(attno as usize - 1).copied().filter(|attno| *attno > 0)
    }

    /// The item's number of a column here; none for a column of the table's own.
    pub(crate) fn parent_attno(&self, attno: i16) -> Option<i16> {
        if attno <= 0 {
            return Some(attno);
        }
        self.attnos.iter().position(|own| *own == attno).map(|at| at as i16 + 1)
    }
}

/// A stored WITH query while the statement is planned.
#[derive(Default)]
pub(crate) struct CteState {
    /// Its definition, with ranges numbered; taken when it is planned.
    pub definition: Option<Cte>,
    /// Of one that reads outer columns, once planned.
    pub correlated: Option<Box<CorrelatedCte>>,
    /// The plan.
    pub plan: Option<CtePlan>,
    /// Estimated rows, once planned.
    pub rows: f64,
    /// Estimated width, once planned.
    pub width: i32,
    /// Total cost, once planned.
    pub total_cost: f64,
    /// Of a recursive one: the slot that stands for its working table's contents.
    pub work: Option<Slot>,
}

/// What it takes to plan a WITH query again over other outer columns.
pub(crate) struct CorrelatedCte {
    /// As it was numbered.
    pub definition: Cte,
    /// Where its range-table entries were before any was pulled up.
    pub places: Vec<(usize, usize)>,
    /// What stands for its outer columns, and the store that was planned over that.
    pub stores: Vec<(Vec<Expr>, usize)>,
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
            frame: Vec::new(),
            fixed: SlotSet::new(),
            params: Vec::new(),
            ranges: Vec::new(),
            local_index: Vec::new(),
            columns: HashMap::new(),
            row_types: HashMap::new(),
            used: HashMap::new(),
            inherited: HashMap::new(),
            remote_tables: BTreeMap::new(),
            scanned_targets: Vec::new(),
            alone: Vec::new(),
            nodes: Vec::new(),
            call_sites: Vec::new(),
            subplans: Vec::new(),
            grouped_subqueries: Vec::new(),
            ctes: Vec::new(),
            array_caches: 0,
            permissions: Vec::new(),
            trails: vec![Vec::new()],
            rechecks: false,
            repeatable_unions: RelSet::new(),
            narrowed_unions: RelSet::new(),
            writes: false,
            replanning: Vec::new(),
            prunable_partitions: Cell::new(0),
            has_pages: Cell::new(false),
            checks_domains: false,
            guesses_values: false,
            scans_for_any_values: BTreeMap::new(),
            hiding: RelSet::new(),
            folds_stable: Cell::new(false),
            copy_condition: None,
            expression_rows: 0.0,
            expression_loops: 1.0,
            last_identity: Identity::default(),
            planned_sublinks: BTreeMap::new(),
            proc_costs: RefCell::default(),
            statistics: RefCell::default(),
            joint_stats: RefCell::default(),
        }
    }

    /// Whether a rewrite is switched on.
    pub(crate) fn allows(&self, rewrite: Rewrite) -> bool {
        self.ctx.settings.rewrites.contains(rewrite)
    }

    /// A fresh slot, NULL at first.
    pub(crate) fn new_slot(&mut self) -> Slot {
        self.new_slots(1)
    }

    /// The slot that stands for the contents of a recursive query's working table.
    pub(crate) fn work_slot(&mut self, cte: usize) -> Slot {
        if let Some(slot) = self.ctes[cte].work {
            return slot;
        }
        let slot = self.new_slot();
        self.ctes[cte].work = Some(slot);
        slot
    }

    /// `count` consecutive fresh slots.
    pub(crate) fn new_slots(&mut self, count: usize) -> Slot {
        let first = Slot(self.frame.len() as u32);
        self.frame.resize(self.frame.len() + count, Datum::Null);
        first
    }

    /// A slot with a constant in it.
    pub(crate) fn constant(&mut self, value: Datum) -> Slot {
        let slot = Slot(self.frame.len() as u32);
        self.frame.push(value);
        self.fixed.insert(slot);
        slot
    }

    /// The slot of `$number`.
    pub(crate) fn param(&mut self, number: usize) -> Slot {
        if self.params.len() < number {
            self.params.resize(number, None);
        }
        if let Some(slot) = self.params[number - 1] {
            return slot;
        }
        let slot = self.constant(Datum::Null);
        self.params[number - 1] = Some(slot);
        slot
    }

    /// The slot of a column, which whoever scans the range-table entry fills. The tables of an inheritance tree
    /// write the columns of the item that reads it.
    pub(crate) fn column(&mut self, mut range: usize, mut attno: i16) -> Slot {
        if let Some(columns) = self.inherited.get(&range)
            && let Some(shared) = columns.parent_attno(attno)
        {
            (range, attno) = (columns.parent, shared);
        }
        if let Some(&slot) = self.columns.get(&(range, attno)) {
            return slot;
        }
        let slot = self.new_slot();
        self.columns.insert((range, attno), slot);
        slot
    }

    /// A new range-table entry for values that an inner node computes, and the `Var`s that stand
    /// for them from then on.
    pub(crate) fn computed_range(&mut self, exprs: Vec<Expr>) -> usize {
        let range = self.ranges.len();
        self.ranges.push(PlanRange {
            sample: None,
            alias: Arc::from(""),
            column_names: Vec::new(),
            columns: exprs.iter().map(Expr::ty).collect(),
            kind: RangeKind::Computed(exprs),
            parent: None,
        });
        self.local_index.push(usize::MAX);
        range
    }

    /// A `Var` for one value of a computed range; `index` counts from 0.
    pub(crate) fn computed_var(&self, range: usize, index: usize) -> Expr {
        column_var(range, index as i16 + 1, self.ranges[range].columns[index])
    }

    /// Where the trail of the current level's subqueries ends.
    pub(crate) fn trail_mark(&self) -> usize {
        self.trails.last().map_or(0, Vec::len)
    }

    /// Puts references to the subqueries that were compiled since the mark in their places in these
    /// expressions, which are kept for EXPLAIN. Compiling met them in the same order.
    pub(crate) fn name_subplans<'e>(&mut self, exprs: impl IntoIterator<Item = &'e mut Expr>, mark: usize) {
        let trail = self.trails.last_mut().expect("there is always a level");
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
                        columns: vec![ty],
                        kind: RangeKind::SubPlan(id),
                        parent: None,
                    });
                    self.local_index.push(usize::MAX);
                    *node = column_var(range, 1, ty);
                }
                false
            });
        }
    }

    /// Registers a call site.
    pub(crate) fn site(&mut self, site: CallSite) -> SiteId {
        self.call_sites.push(site);
        SiteId(self.call_sites.len() as u32 - 1)
    }

    /// Adds a node without filter and projection.
    pub(crate) fn node(&mut self, kind: NodeKind) -> NodeId {
        self.nodes.push(PlanNode {
            kind,
            filter: None,
            completes: Vec::new(),
            project: Default::default(),
            subplans: Vec::new(),
            dependents: Default::default(),
            live: Box::default(),
            external: SlotSet::new(),
            estimate: Default::default(),
            output: Vec::new(),
        });
        NodeId(self.nodes.len() as u32 - 1)
    }

    /// A node to change.
    pub(crate) fn node_mut(&mut self, id: NodeId) -> &mut PlanNode {
        &mut self.nodes[id.index()]
    }

    /// The columns of a range-table entry that something refers to, ascending.
    pub(crate) fn used_columns(&self, range: usize) -> Vec<i16> {
        self.used.get(&range).map(|set| set.iter().copied().collect()).unwrap_or_default()
    }
}
