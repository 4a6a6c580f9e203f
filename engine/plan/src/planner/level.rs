//! The state of one query level during planning, and the part of it that is kept for creating the plan.

use super::path::Path;
use super::relset::RelSet;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::metadata::{IndexInfo, RelationSize};
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::equivalence::EquivalenceClass;
use redoubt_analyze::query::*;
use rustc_hash::FxHashMap;
use std::rc::Rc;
use std::sync::Arc;

/// A planned query level: its candidate paths, and the data needed to turn any of them into a plan.
#[derive(Debug)]
pub(crate) struct PlannedLevel {
    pub level: Rc<Level>,
    /// The candidate paths. None of them is worse than another in every respect.
    pub paths: Vec<Rc<Path>>,
}

/// The data of a query level that is kept after its paths are built.
#[derive(Debug)]
pub(crate) struct Level {
    /// The range table of the query level. Creating scans of functions and VALUES lists needs their entries.
    pub rtable: Vec<RangeTblEntry>,
    /// The output columns, rewritten to refer to the output of this query level's paths.
    pub targets: Vec<TargetEntry>,
    /// The RETURNING columns, rewritten to refer to the output of this query level's paths.
    pub returning: Vec<TargetEntry>,
    /// The WHEN clauses of MERGE, rewritten to refer to the output of this query level's paths.
    pub merge_clauses: Vec<redoubt_analyze::query::MergeWhenClause>,
    /// Equivalence classes, for finding a sort key's expression.
    pub equivalence_classes: Vec<EquivalenceClass>,
    /// Rows to lock.
    pub row_marks: Vec<RowMark>,
    /// All base relations in FROM, for rechecking rows.
    pub from_rels: RelSet,
    /// The range-table entries of this level.
    pub local_rt_indexes: RelSet,
    /// The relations that have a hidden presence column, which is true unless an outer join has null-extended the
    /// relation. Placeholders (computed columns of pulled-up subqueries) read it to decide whether they are NULL.
    pub placeholder_rels: RelSet,
    /// The restrictions of each FROM item that is an inheritance tree or a partitioned table.
    pub inheritance_restrictions: Vec<(usize, Vec<Rc<Clause>>)>,
}

/// The join tree as written in FROM and WHERE, after subqueries are pulled up.
#[derive(Clone, Debug)]
pub(crate) enum JoinTree {
    /// One range-table entry.
    Rel(usize),
    /// An inner join of all items under these conditions.
    From { items: Vec<JoinTree>, quals: Vec<Expr> },
    /// A join of two subtrees.
    Join { join: JoinType, left: Box<JoinTree>, right: Box<JoinTree>, quals: Vec<Expr> },
}

impl JoinTree {
    /// Returns all range-table entries of the tree.
    pub(crate) fn relids(&self) -> RelSet {
        match self {
            JoinTree::Rel(range) => RelSet::single(*range),
            JoinTree::From { items, .. } => {
                items.iter().fold(RelSet::new(), |set, item| set.union(&item.relids()))
            }
            JoinTree::Join { left, right, .. } => left.relids().union(&right.relids()),
        }
    }
}

/// An outer, semi or anti join that restricts the order of joining (`SpecialJoinInfo`).
#[derive(Clone, Debug)]
pub(crate) struct SpecialJoin {
    /// The relations that must be on the left side before this join can be performed.
    pub min_left: RelSet,
    pub min_right: RelSet,
    /// All relations that are syntactically on the left side of the join.
    pub left: RelSet,
    pub right: RelSet,
    pub join_type: JoinType,
    /// Whether the join's condition rejects rows whose left side is all NULL.
    pub is_left_strict: bool,
    /// Whether a pushed-down condition above this join reads the join's nullable side. If so, the join cannot commute
    /// with upper joins (PostgreSQL's `delay_upper_joins`).
    pub delays_upper_joins: bool,
    /// For a semi join whose conditions are equalities and whose right side can be deduplicated: the operator and the
    /// right-side expression of each equality.
    pub semi_join_keys: Option<Vec<(redoubt_functions::Oid, Expr)>>,
}

/// A base relation of the level.
#[derive(Debug)]
pub(crate) struct BaseRel {
    pub rt_index: usize,
    pub kind: BaseRelKind,
    /// The conditions that refer only to this relation.
    pub restrictions: Vec<Rc<Clause>>,
    /// The conditions that join this relation with others, except those in equivalence classes.
    pub join_clauses: Vec<Rc<Clause>>,
    /// The estimated number of rows before any conditions are applied.
    pub tuples: f64,
    pub pages: f64,
    pub all_visible_fraction: f64,
    /// Rows that satisfy the restrictions.
    pub rows: f64,
    pub width: i32,
    pub indexes: Vec<Arc<IndexInfo>>,
    /// The scan methods and indexes that a hint allows.
    pub scan_hint: Option<Box<crate::planner::path::hinted::scans::ResolvedScanHint>>,
    /// The indexes that a `DisableIndex` hint excludes.
    pub disabled_indexes: Vec<redoubt_functions::Oid>,
    /// For a subquery, the output column that is its only grouping key.
    pub unique_column: Option<i16>,
    /// For a LATERAL subquery whose result may be cached, the outer columns that the result depends on.
    pub memoize_keys: Vec<Expr>,
    /// For a subquery, a copy made before it was planned. The copy is kept if the subquery may be planned again, either
    /// with join conditions pushed into it or for the MIN/MAX optimization.
    pub saved_subquery: Option<Box<crate::planner::path::parameterized_subquery::SubqueryBeforePullUp>>,
    /// For a subquery, the serial numbers of the OR clauses whose implied restrictions were pushed into it.
    pub pushed_down_or_clause_ids: Vec<usize>,
    /// The relations of this query level that this relation refers to laterally.
    pub lateral_relids: RelSet,
    /// Whether the relation's scan must set a hidden column to true. Computed columns of pulled-up subqueries
    /// (placeholders) read that column to detect null extension by an outer join.
    pub has_null_extension_marker: bool,
    pub paths: Vec<Rc<Path>>,
}

impl BaseRel {
    /// Creates a base relation without conditions, estimates or paths.
    pub(crate) fn new(rt_index: usize, kind: BaseRelKind) -> Self {
        BaseRel {
            rt_index,
            kind,
            restrictions: Vec::new(),
            join_clauses: Vec::new(),
            tuples: 0.0,
            pages: 0.0,
            all_visible_fraction: 0.0,
            rows: 0.0,
            width: 0,
            indexes: Vec::new(),
            scan_hint: None,
            disabled_indexes: Vec::new(),
            unique_column: None,
            saved_subquery: None,
            pushed_down_or_clause_ids: Vec::new(),
            memoize_keys: Vec::new(),
            lateral_relids: RelSet::new(),
            has_null_extension_marker: false,
            paths: Vec::new(),
        }
    }
}

/// The kind of a base relation.
#[derive(Debug)]
pub(crate) enum BaseRelKind {
    /// The kind of the relation is not known yet. It is determined once the relation's conditions are known.
    Undetermined,
    Table {
        relid: redoubt_functions::Oid,
        size: RelationSize,
    },
    /// An inheritance parent or partitioned table, with the base relations of all tables in its tree.
    InheritanceTree {
        members: Vec<usize>,
    },
    /// A table of the past, with its estimated number of rows.
    Past(f64),
    Subquery(Rc<PlannedLevel>),
    Function,
    Values {
        row_count: usize,
    },
    Cte {
        cte_index: usize,
        is_work_table: bool,
    },
}

/// A join relation under construction.
#[derive(Clone, Debug, Default)]
pub(crate) struct JoinRel {
    pub rows: f64,
    pub width: i32,
    pub paths: Vec<Rc<Path>>,
}

/// The state of planning one query level.
pub(crate) struct LevelPlanner<'p, 'a> {
    pub builder: &'p mut Builder<'a>,
    pub query: Query,
    /// How many rows are expected to be fetched: 0 for all, a fraction if below 1, or a count if 1 or more.
    pub tuple_fraction: f64,
    /// The base relations, by range-table index.
    pub base_rels: FxHashMap<usize, BaseRel>,
    /// The range-table entries of this level, including those of pulled-up subqueries.
    pub local_rt_indexes: RelSet,
    /// The range-table entries in the join tree.
    pub from_rels: RelSet,
    /// The range-table entries that some outer join may null-extend.
    pub nullable_rels: RelSet,
    pub special_joins: Vec<SpecialJoin>,
    pub equivalence_classes: Vec<EquivalenceClass>,
    /// The conditions that refer to no relation, and so are tested only once.
    pub constant_quals: Vec<Expr>,
    /// For each condition that refers to relations outside its own part of FROM (through LATERAL), the relations that
    /// it mentions.
    pub lateral_qual_relids: Vec<RelSet>,
    /// The sort order that would benefit the steps above the joins most.
    pub query_order: Vec<super::path::PathKey>,
    /// The number of clauses created so far, which is used to number them.
    pub clause_count: usize,
    /// The relations whose join order is being searched.
    pub join_search_rels: RelSet,
    /// The join hints of this level, or `None` if the statement has no hints.
    pub join_hints: Option<Box<crate::planner::path::hinted::joins::JoinHints>>,
    /// The level's aggregates, if all are `min` or `max`.
    pub min_max_aggs: Vec<crate::planner::path::min_max::MinMaxAgg>,
    /// For each of `min_max_aggs`, a scan whose first row holds its result.
    pub min_max_scans: Vec<Rc<Path>>,
    /// The row count and order that the enclosing query requests from this level.
    pub requested_output: crate::planner::path::demand::RequestedRowsAndOrder,
    /// The relations built by the join search, keyed by the set of base relations that they cover.
    pub join_rels: FxHashMap<RelSet, JoinRel>,
    /// The relations that a remote server can compute, each with its unsorted path.
    pub remote_rels: FxHashMap<RelSet, Rc<Path>>,
    /// The relations that can be computed partition by partition, if partitionwise joins or aggregates are enabled.
    pub partitioned_rels: FxHashMap<RelSet, Rc<crate::planner::path::partitionwise::PartitionwiseRel>>,
}
