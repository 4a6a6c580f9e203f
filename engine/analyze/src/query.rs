//! The typed query tree, produced by the analyzer and read by every executor.
//!
//! It closely follows PostgreSQL's `Query` (src/include/nodes/parsenodes.h, primnodes.h): names are resolved to
//! range-table indexes and attribute numbers, every expression carries its type, and every cast is a node. Execution
//! needs no name resolution.

use redoubt_error::PgError;
use redoubt_functions::{Oid, TupleDesc};
use std::sync::Arc;

pub use crate::attribute_kind::AttributeKind;
pub use crate::conflict::ConflictTarget;
pub use crate::group_by::OriginalGroupBy;
pub use crate::query_expr::*;
pub use crate::query_window::*;
pub use crate::returning::ReturningRelation;
pub use crate::rewrite::RuleProducts;
pub use crate::row_security::{CheckedRow, PolicyCheck};
pub use crate::search_cycle::OriginalCte;
pub use redoubt_sql::tree::MatchKind;

/// The type of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandType {
    /// SELECT, VALUES, TABLE.
    Select,
    /// INSERT.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
    /// MERGE.
    Merge,
}

impl CommandType {
    /// The verb phrase for error messages, as in "cannot insert into".
    pub fn verb(self) -> &'static str {
        match self {
            Self::Select => "select from",
            Self::Insert => "insert into",
            Self::Update => "update",
            Self::Delete => "delete from",
            Self::Merge => "merge into",
        }
    }
}

/// One analyzed SELECT, INSERT, UPDATE, DELETE or MERGE, or a subquery of one.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The statement type.
    pub command: CommandType,
    /// Range table. `Var::rt` and `result_relation` index it.
    pub rtable: Vec<RangeTblEntry>,
    /// FROM list and WHERE.
    pub jointree: FromExpr,
    /// The output columns, including `junk` ones such as sort keys. UPDATE's assignments have `target_attno` set.
    pub target_list: Vec<TargetEntry>,
    /// The range-table index that INSERT, UPDATE or DELETE changes.
    pub result_relation: Option<usize>,
    /// INSERT's ON CONFLICT clause.
    pub on_conflict: Option<OnConflict>,
    /// RETURNING columns; empty when there is none.
    pub returning: Vec<TargetEntry>,
    /// MERGE's WHEN clauses.
    pub merge: Vec<MergeWhenClause>,
    /// WITH CHECK OPTION conditions on new rows, in the order in which they are checked.
    pub view_checks: Vec<ViewCheck>,
    /// Row security checks on written rows, in the order in which they are applied.
    pub policy_checks: Vec<PolicyCheck<Expr>>,
    /// GROUP BY items (`SortGroupClause`s over target entries), flattened.
    pub group_by: Vec<SortGroup>,
    /// Expanded grouping sets, each a list of indexes into `group_by`; `None` for plain GROUP BY.
    pub grouping_sets: Option<Vec<Vec<usize>>>,
    /// The GROUP BY clause before expansion into grouping sets, for deparsing. Trees from earlier releases lack it.
    pub written_groups: Option<Box<OriginalGroupBy>>,
    /// HAVING.
    pub having: Option<Expr>,
    /// Whether the query aggregates (aggregates present, or GROUP BY, or HAVING).
    pub has_aggs: bool,
    /// Window definitions that `Expr::WindowFunc::window` indexes.
    pub windows: Vec<WindowClause>,
    /// Whether the target list contains a set-returning function.
    pub has_target_srfs: bool,
    /// DISTINCT (all non-junk columns) or DISTINCT ON.
    pub distinct: Option<Distinct>,
    /// ORDER BY.
    pub sort: Vec<SortGroup>,
    /// OFFSET, int8.
    pub limit_offset: Option<Expr>,
    /// LIMIT, int8; a NULL constant is LIMIT ALL.
    pub limit_count: Option<Expr>,
    /// FETCH FIRST ... WITH TIES.
    pub with_ties: bool,
    /// Row locking clauses such as FOR UPDATE.
    pub row_marks: Vec<RowMark>,
    /// WITH queries, in order of definition.
    pub ctes: Vec<Cte>,
    /// UNION, INTERSECT, EXCEPT; leaves are subqueries in the range table.
    pub set_operation: Option<SetOperation>,
    /// The primary key constraints on which ungrouped columns functionally depend. The query is valid only while they
    /// exist.
    pub constraint_deps: Vec<Oid>,
    /// INSERT's OVERRIDING SYSTEM VALUE (true) or OVERRIDING USER VALUE (false).
    pub overriding_system: Option<bool>,
    /// The additional queries that rules produced from the statement.
    pub rewritten: Option<Box<RuleProducts<Query>>>,
    /// The statement's hint comment. Subqueries and stored trees have none.
    pub hints: Option<Arc<redoubt_sql::HintComment>>,
}

/// A condition that a new row has to satisfy (WITH CHECK OPTION).
#[derive(Clone, Debug, PartialEq)]
pub struct ViewCheck {
    /// The view's name.
    pub view: Arc<str>,
    /// The view's condition, expressed over the table being modified.
    pub condition: Expr,
}

/// `WHEN [NOT] MATCHED [AND condition] THEN ...`.
#[derive(Clone, Debug, PartialEq)]
pub struct MergeWhenClause {
    /// The kind of match that the clause applies to.
    pub kind: MatchKind,
    /// The optional AND condition.
    pub condition: Option<Expr>,
    /// The action to take.
    pub command: MergeCommand,
    /// The values that are written.
    pub assigned: Vec<TargetEntry>,
    /// As [`Query::overriding_system`].
    pub overriding_system: Option<bool>,
}

/// The action of a WHEN clause of MERGE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeCommand {
    /// DO NOTHING.
    Nothing,
    /// INSERT.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
}

/// One entry of the range table.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeTblEntry {
    /// The kind of entry, with its kind-specific data.
    pub kind: RteKind,
    /// The alias, or the relation's name. Used in error messages and EXPLAIN.
    pub alias: Arc<str>,
    /// An alias was written that equals the relation's name.
    pub repeats_name: bool,
    /// Column aliases were written that all equal the columns' names.
    pub repeats_columns: bool,
    /// Column names after aliasing; dropped columns are present with an empty name.
    pub column_names: Vec<Arc<str>>,
    /// Column types, typmods and collations, parallel to `column_names`.
    pub columns: Vec<ColumnType>,
    /// May refer to earlier FROM items.
    pub lateral: bool,
    /// Whether this is a `security_barrier` view: outer conditions must not be evaluated on rows that it hides.
    pub security_barrier: bool,
    /// Conditions of policies and barrier views on a table's rows. Each is tested before those after it, and before any
    /// condition of the query that could leak a value.
    pub security_quals: Vec<Expr>,
    /// Whether the entry is named in FROM or is the target of DML, as opposed to being added by the analyzer.
    pub in_from_clause: bool,
    /// Privileges that the statement requires on the entry; for relations only.
    pub required_perms: Perms,
    /// The 1-based attribute numbers of the columns read, for column privileges.
    pub selected_columns: Vec<i16>,
    /// Attribute numbers inserted or updated.
    pub modified_columns: Vec<i16>,
    /// For a statement that both inserts and updates, the updated columns. `modified_columns` then holds the inserted
    /// ones.
    pub also_updated: Vec<i16>,
    /// The relation on which privileges are checked: the relation itself, the view that a subquery was expanded from,
    /// or 0 for no check.
    pub perms_relid: Oid,
    /// The role whose privileges are checked: 0 for the current user, or the view's owner inside a view.
    pub check_as_user: Oid,
    /// Whether the entry is read by a `security_invoker` view, so that the current user's privileges apply regardless
    /// of any enclosing view.
    pub for_invoker: bool,
    /// The table's TABLESAMPLE clause.
    pub sample: Option<Box<TableSample>>,
    /// ONLY: exclude the rows of child tables.
    pub only: bool,
}

/// `TABLESAMPLE method (percent) [REPEATABLE (seed)]`. Its expressions read no columns.
#[derive(Clone, Debug, PartialEq)]
pub struct TableSample {
    /// How rows are chosen.
    pub method: SampleMethod,
    /// The percentage, `float4`, or the number of rows, `int8`; with REPEATABLE the seed, `float8`.
    pub args: Vec<Expr>,
}

/// The sampling methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleMethod {
    /// Samples individual rows.
    Bernoulli,
    /// Samples whole blocks.
    System,
    /// Samples whole blocks, up to a number of rows. Holds the OID of the extension's handler function.
    SystemRows(Oid),
}

impl SampleMethod {
    /// The method's SQL name.
    pub fn name(self) -> &'static str {
        match self {
            SampleMethod::Bernoulli => "bernoulli",
            SampleMethod::System => "system",
            SampleMethod::SystemRows(_) => "system_rows",
        }
    }
}

/// A column's type, type modifier and collation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnType {
    /// `pg_type.oid`.
    pub type_oid: Oid,
    /// Type modifier, -1 if none.
    pub typmod: i32,
    /// Collation, 0 if the type has none.
    pub collation: Oid,
}

/// The kind of a range-table entry.
#[derive(Clone, Debug)]
pub enum RteKind {
    /// A table, catalog or sequence; column n is attribute n+1.
    Relation {
        /// `pg_class.oid`.
        relid: Oid,
        /// `pg_class.relkind`.
        relkind: char,
        /// The descriptor at analysis time.
        desc: TupleDesc,
    },
    /// A subquery in FROM, a view, or a leaf of a set operation.
    Subquery(Box<Query>),
    /// A JOIN; its columns are expressions over the two sides (merged USING columns are
    /// COALESCEs for full joins). Vars never point at joins: the analyzer expands them.
    Join,
    /// Functions in FROM; several for ROWS FROM.
    Function {
        /// The calls, each with the columns it yields.
        functions: Vec<RangeFunction>,
        /// WITH ORDINALITY adds an int8 column at the end.
        with_ordinality: bool,
    },
    /// VALUES lists.
    Values(Vec<Vec<Expr>>),
    /// A reference to a WITH query.
    Cte {
        /// The CTE's name.
        name: Arc<str>,
        /// How many query levels up it is defined.
        levels_up: usize,
        /// Index in that level's `ctes`.
        index: usize,
        /// Inside its own recursive term: reads the working table.
        self_reference: bool,
        /// The outer references of the CTE's query. Empty until the planner moves the definition out of the tree; after
        /// that, only this field shows that the reference depends on an outer row.
        outer: Vec<Expr>,
    },
    /// The `excluded` row of ON CONFLICT DO UPDATE.
    Excluded,
    /// A pseudo-relation that only RETURNING can read.
    Returned(ReturningRelation),
}

/// One function of a FROM item.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeFunction {
    /// The call.
    pub call: Expr,
    /// The columns it contributes.
    pub columns: Vec<ColumnType>,
}

/// Privilege bits, as `ACL_*` in PostgreSQL's parsenodes.h.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Perms(pub u32);

impl Perms {
    /// INSERT.
    pub const INSERT: Perms = Perms(1);
    /// SELECT.
    pub const SELECT: Perms = Perms(1 << 1);
    /// UPDATE (also needed by FOR UPDATE).
    pub const UPDATE: Perms = Perms(1 << 2);
    /// DELETE.
    pub const DELETE: Perms = Perms(1 << 3);
    /// The union of both privilege sets.
    pub fn union(self, other: Perms) -> Perms {
        Perms(self.0 | other.0)
    }
    /// Whether this set contains all of `other`.
    pub fn contains(self, other: Perms) -> bool {
        self.0 & other.0 == other.0
    }
}

/// FROM list plus WHERE.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FromExpr {
    /// Comma-separated items; an inner join of them all.
    pub items: Vec<FromItem>,
    /// WHERE.
    pub quals: Option<Expr>,
}

/// One item of FROM.
#[derive(Clone, Debug, PartialEq)]
pub enum FromItem {
    /// A range-table entry by itself.
    Rte(usize),
    /// A join of two items.
    Join {
        /// The join type.
        kind: JoinKind,
        /// Left side.
        left: Box<FromItem>,
        /// Right side.
        right: Box<FromItem>,
        /// ON (USING and NATURAL are turned into it).
        quals: Option<Expr>,
        /// The join's own range-table entry, for its alias.
        rt: usize,
        /// The columns that USING or NATURAL compared, for printing the join; `quals` compares them.
        using: Vec<Arc<str>>,
    },
}

/// Join types in the query tree. Semi and anti joins exist only in the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// INNER (CROSS too).
    Inner,
    /// LEFT OUTER.
    Left,
    /// RIGHT OUTER.
    Right,
    /// FULL OUTER.
    Full,
}

/// An output column.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetEntry {
    /// The value.
    pub expr: Expr,
    /// Column name shown to the client.
    pub name: Arc<str>,
    /// Whether the entry is omitted from the output, being only a sort or grouping key.
    pub junk: bool,
    /// INSERT, UPDATE, ON CONFLICT: the attribute number assigned (1-based); 0 otherwise.
    pub target_attno: i16,
    /// Origin for RowDescription: table oid and attribute number, 0 if not a plain column.
    pub origin: (Oid, i16),
}

/// One key of GROUP BY, ORDER BY or DISTINCT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortGroup {
    /// Index into the target list.
    pub target: usize,
    /// Descending.
    pub descending: bool,
    /// NULLs before all other values.
    pub nulls_first: bool,
    /// The ordering operator (`<` or `>` of the type's default btree opclass, or USING's).
    pub sort_operator: Oid,
    /// The equality operator that matches `sort_operator`.
    pub eq_operator: Oid,
}

/// DISTINCT.
#[derive(Clone, Debug, PartialEq)]
pub enum Distinct {
    /// SELECT DISTINCT: over these keys (all visible columns).
    All(Vec<SortGroup>),
    /// SELECT DISTINCT ON (...).
    On(Vec<SortGroup>),
}

/// One FOR UPDATE/SHARE clause applied to one relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowMark {
    /// Range-table index.
    pub rt: usize,
    /// The lock strength.
    pub strength: LockStrength,
    /// What to do when the row is locked.
    pub wait: LockWait,
}

/// Row lock strengths, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    /// FOR KEY SHARE.
    KeyShare,
    /// FOR SHARE.
    Share,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR UPDATE.
    Update,
}

/// The wait policy for a row that is already locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// Waits for the lock.
    Block,
    /// NOWAIT: fails with 55P03.
    Error,
    /// SKIP LOCKED.
    Skip,
}

/// A WITH query.
#[derive(Clone, Debug, PartialEq)]
pub struct Cte {
    /// The CTE's name.
    pub name: Arc<str>,
    /// The CTE's query. For a recursive CTE, the set operation of both terms.
    pub query: Box<Query>,
    /// Whether the CTE refers to itself.
    pub recursive: bool,
    /// MATERIALIZED (Some(true)), NOT MATERIALIZED (Some(false)), or unspecified.
    pub materialized: Option<bool>,
    /// Number of references to the CTE.
    pub references: usize,
    /// Column names.
    pub column_names: Vec<Arc<str>>,
    /// Column types, parallel to `column_names`.
    pub columns: Vec<ColumnType>,
    /// The CTE as written, if it has SEARCH or CYCLE. `query` holds the expanded form.
    pub written: Option<Box<OriginalCte>>,
    /// Whether a column list was written after the CTE's name.
    pub has_column_list: bool,
}

/// A tree of UNION, INTERSECT and EXCEPT.
#[derive(Clone, Debug, PartialEq)]
pub enum SetOperation {
    /// A subquery in the range table.
    Leaf(usize),
    /// An operation of two trees.
    Node {
        /// The set operator.
        op: SetOp,
        /// ALL.
        all: bool,
        /// Left input.
        left: Box<SetOperation>,
        /// Right input.
        right: Box<SetOperation>,
        /// Result columns.
        columns: Vec<ColumnType>,
        /// Grouping keys over the result columns (`target` is the column's index); empty for ALL unions.
        keys: Vec<SortGroup>,
    },
}

/// Set operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOp {
    /// UNION.
    Union,
    /// INTERSECT.
    Intersect,
    /// EXCEPT.
    Except,
}

/// ON CONFLICT.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The conflict target, kept until the rewriter has chosen the arbiter indexes.
    pub target: Option<Box<ConflictTarget>>,
    /// The arbiter indexes, as inferred by the analyzer. If empty, a conflict in any unique index counts.
    pub arbiter_indexes: Vec<Oid>,
    /// DO UPDATE's assignments (`target_attno` set); empty for DO NOTHING.
    pub set: Vec<TargetEntry>,
    /// DO UPDATE (true) or DO NOTHING (false).
    pub do_update: bool,
    /// DO UPDATE's WHERE.
    pub where_clause: Option<Expr>,
    /// The range-table index of `excluded`.
    pub excluded_rt: Option<usize>,
}

/// The result of analyzing one statement.
pub type AnalyzeResult = Result<Query, PgError>;

impl Query {
    /// Whether the query is just `SELECT expression`, with no other clauses.
    pub fn is_expression(&self) -> bool {
        self.rtable.is_empty()
            && self.jointree.quals.is_none()
            && !self.has_aggs
            && !self.has_target_srfs
            && self.windows.is_empty()
            && self.group_by.is_empty()
            && self.grouping_sets.is_none()
            && self.having.is_none()
            && self.distinct.is_none()
            && self.sort.is_empty()
            && self.limit_count.is_none()
            && self.limit_offset.is_none()
            && self.ctes.is_empty()
            && self.target_list.len() == 1
    }
}
