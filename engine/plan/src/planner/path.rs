//! Paths: the alternative ways to compute a relation, with their costs. One of them is chosen and turned into a plan.
//!
//! Like PostgreSQL's `Path` (src/include/nodes/pathnodes.h), they are cheap to create, are shared by the larger paths
//! built on them, and are compared by cost, order and parameterization.

pub(crate) mod base;
pub(crate) mod bitmap;
pub(crate) mod cte;
pub(crate) mod demand;
pub(crate) mod empty;
pub(crate) mod grouping;
pub(crate) mod grouping_sets;
pub(crate) mod hinted;
pub(crate) mod index_bounds;
pub(crate) mod index_paths;
pub(crate) mod inheritance;
pub(crate) mod join_paths;
pub(crate) mod join_search;
pub(crate) mod min_max;
pub(crate) mod nearest;
pub(crate) mod order;
pub(crate) mod parameterization;
pub(crate) mod parameterized_subquery;
pub(crate) mod partial_index;
pub(crate) mod partitionwise;
pub(crate) mod remote;
pub(crate) mod row_bounds;
pub(crate) mod run_condition;
pub(crate) mod select;
pub(crate) mod setop;
pub(crate) mod skip_scan;
pub(crate) mod support;
pub(crate) mod tid_paths;
pub(crate) mod upper;
pub(crate) mod windows;

use super::level::Level;
use super::relset::RelSet;
use crate::join::JoinType;
use crate::metadata::IndexInfo;
use crate::planner::conditions::clause::Clause;
use redoubt_analyze::query::{Expr, SetOp};
use redoubt_functions::Oid;
use std::rc::Rc;
use std::sync::Arc;

/// One way to compute a relation.
#[derive(Debug)]
pub(crate) struct Path {
    pub kind: PathKind,
    /// The base relations that the path covers.
    pub relids: RelSet,
    /// The relations whose current row the path needs as parameters. If there are any, the path can only be used on the
    /// inner side of a nested loop that has them on its outer side.
    pub required_outer: RelSet,
    pub rows: f64,
    pub startup_cost: f64,
    pub total_cost: f64,
    pub width: i32,
    /// The sort order of the path's output.
    pub order: Vec<PathKey>,
}

/// One key of a sort order, in canonical form. Keys that are known to be equal have the same equivalence class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PathKey {
    /// Number of the equivalence class of the sorted expression.
    pub equivalence_class: usize,
    /// B-tree operator family.
    pub family: Oid,
    pub descending: bool,
    pub nulls_first: bool,
}

/// A key to sort by: an expression, with its direction and ordering operator.
#[derive(Clone, Debug)]
pub(crate) struct SortItem {
    pub expr: Expr,
    pub descending: bool,
    pub nulls_first: bool,
    pub operator: Oid,
}

/// The order of an index scan that returns the nearest rows first.
#[derive(Clone, Debug)]
pub(crate) struct DistanceOrder {
    pub distance: Expr,
    /// The value that distances are measured from, which is the operand that is not the index's column.
    pub query_point: Expr,
    pub column: usize,
    /// The strategy number of the distance operator in the column's operator class.
    pub strategy: i16,
}

/// One index condition: the clause that it comes from, and the test that the index performs.
#[derive(Clone, Debug)]
pub(crate) struct IndexClause {
    pub column: usize,
    pub clause: Rc<Clause>,
    pub test: IndexClauseTest,
    /// For a row comparison, the bound's values for the index columns after `column`.
    pub later_column_values: Vec<Expr>,
    /// Whether the clause is only implied by a query condition, which must still be tested as a filter.
    pub is_implied_by_condition: bool,
}

impl IndexClause {
    pub(crate) fn new(column: usize, clause: Rc<Clause>, test: IndexClauseTest) -> Self {
        IndexClause { column, clause, test, later_column_values: Vec::new(), is_implied_by_condition: false }
    }
}

/// The test of an index condition, with its value not yet compiled.
#[derive(Clone, Debug)]
pub(crate) enum IndexClauseTest {
    Compare { strategy: u8, value: Expr },
    AnyOf { strategy: u8, array: Expr },
    IsNull,
    NotNull,
}

#[derive(Debug)]
pub(crate) enum PathKind {
    /// A path without a scan. It returns one row without columns if the conditions are true.
    Result {
        conditions: Vec<Expr>,
    },
    /// Returns the rows of a path if some conditions without variables are true. They are tested only once.
    OneTimeFilter {
        input: Rc<Path>,
        conditions: Vec<Expr>,
    },
    SeqScan {
        rt_index: usize,
        clauses: Vec<Rc<Clause>>,
    },
    IndexScan {
        rt_index: usize,
        index: Arc<IndexInfo>,
        conditions: Vec<IndexClause>,
        filter: Vec<Rc<Clause>>,
        backward: bool,
        fetched_rows: f64,
        index_only: bool,
        distance_order: Option<Box<DistanceOrder>>,
        unneeded_columns: Vec<i16>,
    },
    BitmapHeap {
        rt_index: usize,
        bitmap: Rc<BitmapPath>,
        filter: Vec<Rc<Clause>>,
        /// The clauses that need no filter because the bitmap's index conditions imply them, including ORs.
        implied_clauses: Vec<Rc<Clause>>,
    },
    TidScan {
        range: usize,
        tids: Vec<(Expr, crate::scan::TidTest)>,
        conditions: Vec<Rc<Clause>>,
        filter: Vec<Rc<Clause>>,
    },
    /// A query that `postgres_fdw` sends to the remote server.
    Remote(Box<remote::RemotePath>),
    Subquery {
        rt_index: usize,
        level: Rc<Level>,
        input: Rc<Path>,
        clauses: Vec<Rc<Clause>>,
    },
    Function {
        rt_index: usize,
        clauses: Vec<Rc<Clause>>,
    },
    Values {
        rt_index: usize,
        clauses: Vec<Rc<Clause>>,
    },
    Cte {
        rt_index: usize,
        clauses: Vec<Rc<Clause>>,
    },
    NestLoop(JoinPath),
    Merge {
        join: JoinPath,
        merge_clauses: Vec<Rc<Clause>>,
        /// The sort order of the merge keys.
        order: Vec<PathKey>,
        sort_outer: bool,
        sort_inner: bool,
        materialize_inner: bool,
    },
    Hash {
        join: JoinPath,
        hash_clauses: Vec<Rc<Clause>>,
    },
    Material(Rc<Path>),
    Memoize {
        input: Rc<Path>,
        keys: Vec<Expr>,
        first_row_only: bool,
    },
    /// Removes duplicates: returns one row for each distinct key.
    Distinct {
        input: Rc<Path>,
        keys: Vec<SortItem>,
    },
    Sort {
        input: Rc<Path>,
        keys: Vec<SortItem>,
        presorted_key_count: usize,
    },
    /// Computes values from a path's rows. Nodes above refer to them as `Var`s of a synthetic range-table entry.
    Compute {
        input: Rc<Path>,
        rt_index: usize,
    },
    /// Expands set-returning calls over a path's rows. `Var`s of the computed range-table entry refer to their results.
    ProjectSet {
        input: Rc<Path>,
        rt_index: usize,
    },
    Aggregate {
        input: Rc<Path>,
        spec: Rc<AggregateSpec>,
        strategy: crate::aggregate::AggStrategy,
    },
    /// An aggregation with only `min` and `max` calls. Each call has a path that returns the one row with its result.
    MinMax {
        first_row_paths: Vec<Rc<Path>>,
        spec: Rc<AggregateSpec>,
    },
    Group {
        input: Rc<Path>,
        spec: Rc<AggregateSpec>,
    },
    Window {
        input: Rc<Path>,
        spec: Rc<WindowSpec>,
    },
    Unique {
        input: Rc<Path>,
        keys: Vec<SortItem>,
    },
    Limit {
        input: Rc<Path>,
        offset: Option<Expr>,
        count: Option<Expr>,
        tie_keys: Vec<SortItem>,
        with_ties: bool,
    },
    Append {
        children: Vec<Rc<Path>>,
        /// The FROM item whose partitions or inheritance children are appended, or `None` for a set operation.
        parent_range: Option<usize>,
        /// Join clauses that every child tests itself.
        enforced_clauses: Vec<Rc<Clause>>,
    },
    /// Merges the sorted paths of the partitions or child tables of a FROM item.
    MergeAppend {
        children: Vec<Rc<Path>>,
        parent_range: usize,
        keys: Vec<SortItem>,
        is_disjoint: bool,
    },
    SetOp {
        input: Rc<Path>,
        op: SetOp,
        all: bool,
        hashed: bool,
        keys: Vec<SortItem>,
        flag_rt_index: usize,
    },
    /// A leaf of a set operation. Its columns are copied to those of `result_range`, the range-table entry that holds
    /// the operation's output.
    SetOpLeaf {
        level: Rc<Level>,
        input: Rc<Path>,
        rt_index: usize,
        result_rt_index: usize,
    },
    /// Adds a constant flag column that distinguishes the inputs of a set operation. The column belongs to a synthetic
    /// range-table entry.
    SetOpFlag {
        input: Rc<Path>,
        rt_index: usize,
        input_side_flag: i32,
    },
    RecursiveUnion {
        non_recursive_term: Rc<Path>,
        recursive_term: Rc<Path>,
        cte_index: usize,
        result_range: usize,
        column_count: usize,
        distinct_keys: Option<Vec<SortItem>>,
    },
    LockRows {
        input: Rc<Path>,
    },
}

/// The fields that all join paths have.
#[derive(Debug)]
pub(crate) struct JoinPath {
    pub outer: Rc<Path>,
    pub inner: Rc<Path>,
    pub join_type: JoinType,
    /// The join conditions, excluding the keys of a hash or merge join.
    pub clauses: Vec<Rc<Clause>>,
    /// Conditions tested after null extension.
    pub filter: Vec<Rc<Clause>>,
    pub stops_at_first_match: bool,
}

/// A bitmap over one table's rows.
#[derive(Debug)]
pub(crate) struct BitmapPath {
    pub kind: BitmapKind,
    pub total_cost: f64,
    pub selectivity: f64,
    pub rows: f64,
    /// The conditions that the bitmap's rows satisfy, except on lossy pages.
    pub exprs: Vec<Expr>,
}

#[derive(Debug)]
pub(crate) enum BitmapKind {
    Index { index: Arc<IndexInfo>, conditions: Vec<IndexClause> },
    And(Vec<Rc<BitmapPath>>),
    Or(Vec<Rc<BitmapPath>>),
}

/// Describes an aggregation. Upper nodes read its outputs as the columns of an added range-table entry. These columns
/// are the keys, the functionally dependent columns, the aggregate calls and the GROUPING() masks, in that order.
#[derive(Clone, Debug)]
pub(crate) struct AggregateSpec {
    pub output_rt_index: usize,
    pub keys: Vec<SortItem>,
    /// Columns that are functionally dependent on the keys, so that any row of the group can supply them.
    pub dependent_columns: Vec<Expr>,
    pub calls: Vec<redoubt_analyze::query::Aggregate>,
    pub grouping_set_keys: Option<Vec<Vec<usize>>>,
    /// How the grouping sets are divided into sorted and hashed passes.
    pub passes: grouping_sets::GroupingPasses,
    pub grouping_calls: Vec<Vec<usize>>,
    pub having: Vec<Expr>,
    pub estimated_groups: f64,
}

/// Describes a window node. Nodes above it refer to its results as the columns of a synthetic ("computed") range-table
/// entry.
#[derive(Debug)]
pub(crate) struct WindowSpec {
    pub name: std::sync::Arc<str>,
    /// Whether this is the topmost window, so that no other window needs its rows.
    pub is_topmost: bool,
    pub run_conditions: Vec<Expr>,
    /// For the topmost window, the run conditions of the windows below it, which it applies as a filter.
    pub lower_window_run_conditions: Vec<Expr>,
    pub output_rt_index: usize,
    pub partition: Vec<SortItem>,
    pub estimated_partitions: f64,
    pub order: Vec<SortItem>,
    pub frame: redoubt_analyze::query::WindowFrame,
    pub calls: Vec<redoubt_analyze::query::WindowFunc>,
}

impl BitmapPath {
    /// Whether `expr`, one of `exprs`, was derived from a condition of the query instead of being written in it.
    pub(crate) fn is_derived_condition(&self, expr: &Expr) -> bool {
        match &self.kind {
            BitmapKind::Index { conditions, .. } => {
                conditions.iter().any(|known| known.is_implied_by_condition && known.clause.expr == *expr)
            }
            BitmapKind::And(parts) => parts.iter().any(|part| part.is_derived_condition(expr)),
            BitmapKind::Or(_) => false,
        }
    }

    /// Appends the clauses that the bitmap evaluates.
    pub(crate) fn collect_clauses(&self, into: &mut Vec<Rc<Clause>>) {
        match &self.kind {
            BitmapKind::Index { conditions, .. } => {
                into.extend(conditions.iter().map(|condition| condition.clause.clone()));
            }
            BitmapKind::And(parts) => parts.iter().for_each(|part| part.collect_clauses(into)),
            // An OR of scans corresponds to one clause, which is tested again as a filter.
            BitmapKind::Or(_) => {}
        }
    }
}

/// How two costs compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CostComparison {
    Equal,
    Better,
    Worse,
    Different,
}

/// How two sort orders compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathKeysComparison {
    Equal,
    /// The first order starts with the second, and has more keys.
    FirstIsLonger,
    SecondIsLonger,
    Different,
}

/// The factor within which two costs count as equal (PostgreSQL's `STD_FUZZ_FACTOR`).
const COST_FUZZ_FACTOR: f64 = 1.01;

pub(crate) fn compare_orders(a: &[PathKey], b: &[PathKey]) -> PathKeysComparison {
    let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    match (common == a.len(), common == b.len()) {
        (true, true) => PathKeysComparison::Equal,
        (false, true) => PathKeysComparison::FirstIsLonger,
        (true, false) => PathKeysComparison::SecondIsLonger,
        (false, false) => PathKeysComparison::Different,
    }
}

/// Whether rows that are sorted in order `have` are also sorted in order `want`.
pub(crate) fn order_satisfies(have: &[PathKey], want: &[PathKey]) -> bool {
    matches!(compare_orders(want, have), PathKeysComparison::Equal | PathKeysComparison::SecondIsLonger)
}

/// The properties by which paths are compared. They are known before a path is built.
#[derive(Clone, Copy)]
pub(crate) struct PathSummary<'p> {
    pub startup_cost: f64,
    pub total_cost: f64,
    pub rows: f64,
    pub required_outer: &'p RelSet,
    pub order: &'p [PathKey],
}

impl Path {
    fn summary(&self) -> PathSummary<'_> {
        let (startup_cost, total_cost, rows) = (self.startup_cost, self.total_cost, self.rows);
        PathSummary {
            startup_cost,
            total_cost,
            rows,
            required_outer: &self.required_outer,
            order: &self.order,
        }
    }
}

fn compare_costs(
    a: &PathSummary<'_>,
    b: &PathSummary<'_>,
    fuzz: f64,
    startup_counts: bool,
) -> CostComparison {
    if a.total_cost > b.total_cost * fuzz {
        let trade = startup_counts && b.startup_cost > a.startup_cost * fuzz;
        if trade { CostComparison::Different } else { CostComparison::Worse }
    } else if b.total_cost > a.total_cost * fuzz {
        let trade = startup_counts && a.startup_cost > b.startup_cost * fuzz;
        if trade { CostComparison::Different } else { CostComparison::Better }
    } else if a.startup_cost > b.startup_cost * fuzz {
        CostComparison::Worse
    } else if b.startup_cost > a.startup_cost * fuzz {
        CostComparison::Better
    } else {
        CostComparison::Equal
    }
}

/// Adds a path to a list, keeping only paths that are not worse than another in every respect, like PostgreSQL's
/// `add_path` (src/backend/optimizer/util/pathnode.c). `startup_counts` says whether startup cost matters, which it
/// does if not all rows will be fetched.
pub(crate) fn add_path(paths: &mut Vec<Rc<Path>>, new: Rc<Path>, startup_counts: bool) {
    let mut accept = true;
    let mut insert_at = 0;
    let mut index = 0;
    while index < paths.len() {
        let old = &paths[index];
        let (keep_old, keep_new) = compare_paths(&new.summary(), &old.summary(), startup_counts);
        if !keep_old {
            paths.remove(index);
        } else {
            if new.total_cost >= old.total_cost {
                insert_at = index + 1;
            }
            index += 1;
        }
        if !keep_new {
            accept = false;
            break;
        }
    }
    if accept {
        paths.insert(insert_at.min(paths.len()), new);
    }
}

/// Compares a new path with an old one. Returns (keep the old one, keep the new one).
fn compare_paths(new: &PathSummary<'_>, old: &PathSummary<'_>, startup_counts: bool) -> (bool, bool) {
    let costs = compare_costs(new, old, COST_FUZZ_FACTOR, startup_counts);
    if costs == CostComparison::Different {
        return (true, true);
    }
    // A parameterised path has no useful order.
    let [new_order, old_order] =
        [new, old].map(|path| if path.required_outer.is_empty() { path.order } else { &[] });
    let orders = compare_orders(new_order, old_order);
    if orders == PathKeysComparison::Different {
        return (true, true);
    }
    let new_needs_less = new.required_outer.is_subset_of(old.required_outer);
    let old_needs_less = old.required_outer.is_subset_of(new.required_outer);
    match costs {
        CostComparison::Equal => compare_equal_cost_paths(new, old, orders, new_needs_less, old_needs_less),
        CostComparison::Better if orders != PathKeysComparison::SecondIsLonger => {
            (!(new_needs_less && new.rows <= old.rows), true)
        }
        CostComparison::Worse if orders != PathKeysComparison::FirstIsLonger => {
            (true, !(old_needs_less && new.rows >= old.rows))
        }
        _ => (true, true),
    }
}

fn compare_equal_cost_paths(
    new: &PathSummary<'_>,
    old: &PathSummary<'_>,
    orders: PathKeysComparison,
    new_needs_less: bool,
    old_needs_less: bool,
) -> (bool, bool) {
    match orders {
        PathKeysComparison::FirstIsLonger => (!(new_needs_less && new.rows <= old.rows), true),
        PathKeysComparison::SecondIsLonger => (true, !(old_needs_less && new.rows >= old.rows)),
        _ => match (new_needs_less, old_needs_less) {
            (true, true) if new.rows < old.rows => (false, true),
            (true, true) if new.rows > old.rows => (true, false),
            // The paths are equal within the fuzz factor. Keep the old one unless the new one is slightly cheaper.
            (true, true) => match compare_costs(new, old, 1.000_000_000_1, true) {
                CostComparison::Better => (false, true),
                _ => (true, false),
            },
            (true, false) => (new.rows > old.rows, true),
            (false, true) => (true, new.rows < old.rows),
            (false, false) => (true, true),
        },
    }
}

/// Returns the unparameterized path with the lowest total cost.
pub(crate) fn cheapest_total(paths: &[Rc<Path>]) -> Option<&Rc<Path>> {
    cheapest_for_outer_rels(paths, &RelSet::new())
}

/// Returns the path with the lowest total cost among those that need parameters from no relations other than the given
/// ones.
pub(crate) fn cheapest_for_outer_rels<'p>(paths: &'p [Rc<Path>], outer: &RelSet) -> Option<&'p Rc<Path>> {
    let free = paths.iter().filter(|path| path.required_outer.is_subset_of(outer));
    free.min_by(|a, b| a.total_cost.total_cmp(&b.total_cost).then(a.startup_cost.total_cmp(&b.startup_cost)))
}

/// Returns the unparameterized path with the lowest startup cost.
pub(crate) fn cheapest_startup(paths: &[Rc<Path>]) -> Option<&Rc<Path>> {
    let free = paths.iter().filter(|path| path.required_outer.is_empty());
    free.min_by(|a, b| a.startup_cost.total_cmp(&b.startup_cost).then(a.total_cost.total_cmp(&b.total_cost)))
}

/// Returns the cheapest path for fetching `fraction` of the rows: 0 for all, a fraction if below 1, or a count if 1 or
/// more.
pub(crate) fn cheapest_fractional(paths: &[Rc<Path>], fraction: f64) -> Option<&Rc<Path>> {
    let best = cheapest_total(paths)?;
    if fraction <= 0.0 {
        return Some(best);
    }
    let share = if fraction >= 1.0 && best.rows > 0.0 { fraction / best.rows } else { fraction };
    let cost = |path: &Path| path.startup_cost + share.min(1.0) * (path.total_cost - path.startup_cost);
    paths.iter().filter(|path| path.required_outer.is_empty()).fold(None, |best: Option<&Rc<Path>>, path| {
        match best {
            Some(best) if cost(best) <= cost(path) => Some(best),
            _ => Some(path),
        }
    })
}
