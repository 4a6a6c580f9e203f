//! Parse tree nodes for SELECT, INSERT, UPDATE, DELETE and MERGE.
#![allow(missing_docs)] // Fields bear the grammar's own names; types are documented.

use super::expr::*;
use super::utility::IntoClause;
use crate::HintComment;
use std::sync::Arc;

/// A statement that can be analyzed and planned. These are the statements that PREPARE accepts.
#[derive(Clone, Debug)]
pub enum DmlStatement {
    Select(Box<Query>),
    Insert(Box<Insert>),
    Update(Box<Update>),
    Delete(Box<Delete>),
    Merge(Box<Merge>),
    /// An analyzed statement from the catalogs, in its stored form. The parser never produces this from SQL text.
    Stored(Arc<str>),
}

/// A query expression: a SELECT, VALUES or set operation with its WITH, ORDER BY, LIMIT and locking clauses.
#[derive(Clone, Debug)]
pub struct Query {
    pub with: Option<With>,
    pub body: QueryBody,
    pub order_by: Vec<SortBy>,
    pub limit: Limit,
    pub locking: Vec<Locking>,
    pub hints: Option<Arc<HintComment>>,
    pub pos: usize,
}

/// The body of a query, without its WITH, ORDER BY, LIMIT and locking clauses.
#[derive(Clone, Debug)]
pub enum QueryBody {
    Select(Box<Select>),
    /// A VALUES list of one or more rows.
    Values {
        rows: Vec<Vec<Expr>>,
        pos: usize,
    },
    SetOp(Box<SetOperation>),
}

/// A UNION, INTERSECT or EXCEPT of two queries.
#[derive(Clone, Debug)]
pub struct SetOperation {
    pub op: SetOperator,
    pub all: bool,
    pub left: Query,
    pub right: Query,
}

/// The kind of set operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOperator {
    Union,
    Intersect,
    Except,
}

impl SetOperator {
    /// Returns the operator's SQL keyword.
    pub fn as_str(self) -> &'static str {
        match self {
            SetOperator::Union => "UNION",
            SetOperator::Intersect => "INTERSECT",
            SetOperator::Except => "EXCEPT",
        }
    }
}

/// The OFFSET and LIMIT (or FETCH FIRST) clauses of a query.
#[derive(Clone, Debug, Default)]
pub struct Limit {
    pub offset: Option<Expr>,
    /// The maximum number of rows. LIMIT ALL is represented as a NULL literal.
    pub count: Option<Expr>,
    pub with_ties: bool,
}

impl Limit {
    /// Whether neither OFFSET nor LIMIT was given.
    pub fn is_empty(&self) -> bool {
        self.offset.is_none() && self.count.is_none()
    }
}

/// A simple SELECT, without WITH, ORDER BY, LIMIT or locking clauses.
#[derive(Clone, Debug, Default)]
pub struct Select {
    pub distinct: Option<Distinct>,
    pub targets: Vec<Target>,
    pub into: Option<IntoClause>,
    pub from: Vec<TableRef>,
    pub where_clause: Option<Expr>,
    pub group_by: Vec<GroupBy>,
    pub group_distinct: bool,
    pub having: Option<Expr>,
    pub windows: Vec<WindowSpec>,
    pub pos: usize,
}

/// The DISTINCT or DISTINCT ON (...) clause of a SELECT.
#[derive(Clone, Debug)]
pub enum Distinct {
    All,
    On(Vec<Expr>),
}

/// One output column, or `*`.
#[derive(Clone, Debug)]
pub struct Target {
    pub expr: Expr,
    pub alias: Option<Ident>,
    pub pos: usize,
}

/// An item of GROUP BY.
#[derive(Clone, Debug)]
pub enum GroupBy {
    Expr(Expr),
    /// The empty grouping set, `()`.
    Empty {
        pos: usize,
    },
    Rollup {
        items: Vec<Expr>,
        pos: usize,
    },
    Cube {
        items: Vec<Expr>,
        pos: usize,
    },
    Sets {
        items: Vec<GroupBy>,
        pos: usize,
    },
}

/// A WITH clause.
#[derive(Clone, Debug)]
pub struct With {
    pub recursive: bool,
    pub ctes: Vec<Cte>,
    pub pos: usize,
}

/// One WITH query.
#[derive(Clone, Debug)]
pub struct Cte {
    pub name: Ident,
    pub columns: Vec<Ident>,
    pub materialized: Option<bool>,
    pub query: DmlStatement,
    /// The SEARCH clause, if any.
    pub search: Option<CteSearch>,
    /// The CYCLE clause, if any.
    pub cycle: Option<CteCycle>,
    pub pos: usize,
}

/// SEARCH clause of a recursive query.
#[derive(Clone, Debug)]
pub struct CteSearch {
    pub breadth_first: bool,
    pub columns: Vec<Ident>,
    pub sequence_column: Ident,
    pub pos: usize,
}

/// CYCLE clause of a recursive query.
#[derive(Clone, Debug)]
pub struct CteCycle {
    pub columns: Vec<Ident>,
    pub mark_column: Ident,
    /// The TO and DEFAULT values of the cycle mark column, if given.
    pub mark_values: Option<(Expr, Expr)>,
    pub path_column: Ident,
    pub pos: usize,
}

/// A named relation.
#[derive(Clone, Debug)]
pub struct RelationName {
    pub name: ObjectName,
    /// Whether child tables are included; false for ONLY.
    pub inherit: bool,
    pub alias: Option<Alias>,
}

/// An alias with optional column names.
#[derive(Clone, Debug)]
pub struct Alias {
    pub name: Ident,
    pub columns: Vec<Ident>,
}

/// A column definition list entry of a function in FROM.
#[derive(Clone, Debug)]
pub struct ColumnDefinition {
    pub name: Ident,
    pub type_name: TypeName,
    pub collation: Option<ObjectName>,
}

/// One item of FROM.
#[derive(Clone, Debug)]
pub enum TableRef {
    Relation { relation: RelationName, sample: Option<Box<TableSample>> },
    Past(Box<PastRelation>),
    Subquery { lateral: bool, query: Box<Query>, alias: Option<Alias>, pos: usize },
    Function(Box<TableFunction>),
    Join(Box<Join>),
}

/// `relation FOR SYSTEM_TIME AS OF moment [alias]`.
#[derive(Clone, Debug)]
pub struct PastRelation {
    pub relation: RelationName,
    pub moment: Expr,
    /// The position of FOR.
    pub pos: usize,
}

/// Functions in FROM.
#[derive(Clone, Debug)]
pub struct TableFunction {
    pub lateral: bool,
    /// The function calls. In ROWS FROM, each may have a column definition list.
    pub calls: Vec<(Expr, Vec<ColumnDefinition>)>,
    pub rows_from: bool,
    pub ordinality: bool,
    pub alias: Option<Alias>,
    /// The column definition list after the FROM item, such as `AS (a int, b text)`.
    pub columns: Vec<ColumnDefinition>,
    pub pos: usize,
}

/// A TABLESAMPLE clause.
#[derive(Clone, Debug)]
pub struct TableSample {
    pub method: ObjectName,
    pub args: Vec<Expr>,
    pub repeatable: Option<Expr>,
    pub pos: usize,
}

/// A join.
#[derive(Clone, Debug)]
pub struct Join {
    pub kind: JoinKind,
    pub natural: bool,
    pub left: TableRef,
    pub right: TableRef,
    pub using: Vec<Ident>,
    /// The alias in `USING (...) AS alias`.
    pub using_alias: Option<Ident>,
    pub on: Option<Expr>,
    pub alias: Option<Alias>,
    pub pos: usize,
}

/// Kinds of join; CROSS is an inner join without a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

/// A row locking clause such as FOR UPDATE.
#[derive(Clone, Debug)]
pub struct Locking {
    pub strength: LockStrength,
    pub locked_relations: Vec<ObjectName>,
    pub wait: LockWait,
    pub pos: usize,
}

/// Row lock strengths, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    KeyShare,
    Share,
    NoKeyUpdate,
    Update,
}

impl LockStrength {
    /// Returns the locking clause's name for error messages, such as `FOR UPDATE`.
    pub fn as_str(self) -> &'static str {
        match self {
            LockStrength::KeyShare => "FOR KEY SHARE",
            LockStrength::Share => "FOR SHARE",
            LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
            LockStrength::Update => "FOR UPDATE",
        }
    }
}

/// What a locking clause does about an already locked row: wait, skip it (SKIP LOCKED) or fail (NOWAIT).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockWait {
    Block,
    Skip,
    Error,
}

/// An INSERT statement.
#[derive(Clone, Debug)]
pub struct Insert {
    pub with: Option<With>,
    pub relation: RelationName,
    /// The target columns, or empty for all columns.
    pub columns: Vec<AssignTarget>,
    /// The query or VALUES list that supplies the rows. `None` means DEFAULT VALUES.
    pub source: Option<Query>,
    /// The OVERRIDING clause, if any: true for SYSTEM VALUE, false for USER VALUE.
    pub overriding_system: Option<bool>,
    pub on_conflict: Option<OnConflict>,
    pub returning: Returning,
    pub hints: Option<Arc<HintComment>>,
    pub pos: usize,
}

/// An assignment target: a column with any subscripts and field selections.
#[derive(Clone, Debug)]
pub struct AssignTarget {
    pub column: Ident,
    pub path: Vec<Indirection>,
}

/// The ON CONFLICT clause of an INSERT.
#[derive(Clone, Debug)]
pub struct OnConflict {
    pub target: Option<ConflictTarget>,
    /// The DO UPDATE action. `None` means DO NOTHING.
    pub update: Option<ConflictUpdate>,
    pub pos: usize,
}

/// The conflict target of ON CONFLICT.
#[derive(Clone, Debug)]
pub enum ConflictTarget {
    Columns { elements: Vec<IndexElement>, where_clause: Option<Expr>, pos: usize },
    Constraint { name: Ident, pos: usize },
}

/// One column or expression of an index or of ON CONFLICT.
#[derive(Clone, Debug)]
pub struct IndexElement {
    pub expr: Expr,
    pub collation: Option<ObjectName>,
    pub opclass: Option<ObjectName>,
    pub opclass_options: Vec<super::utility::DefElem>,
    pub direction: SortDirection,
    pub nulls_first: Option<bool>,
    pub pos: usize,
}

/// The `DO UPDATE SET ... WHERE ...` action of ON CONFLICT.
#[derive(Clone, Debug)]
pub struct ConflictUpdate {
    pub set: Vec<Assignment>,
    pub where_clause: Option<Expr>,
}

/// One item of SET.
#[derive(Clone, Debug)]
pub enum Assignment {
    /// An assignment to one column: `a = x`.
    Single { target: AssignTarget, value: Expr },
    /// An assignment to several columns from a row or a subquery: `(a, b) = ROW(x, y)`.
    Multiple { targets: Vec<AssignTarget>, source: Expr },
}

/// An UPDATE statement.
#[derive(Clone, Debug)]
pub struct Update {
    pub with: Option<With>,
    pub relation: RelationName,
    pub set: Vec<Assignment>,
    pub from: Vec<TableRef>,
    pub where_clause: Option<Expr>,
    pub returning: Returning,
    pub hints: Option<Arc<HintComment>>,
    pub pos: usize,
}

/// A MERGE statement.
#[derive(Clone, Debug)]
pub struct Merge {
    pub with: Option<With>,
    pub relation: RelationName,
    pub source: TableRef,
    /// The ON condition that joins the source to the target.
    pub condition: Expr,
    pub whens: Vec<MergeWhen>,
    pub returning: Returning,
    pub hints: Option<Arc<HintComment>>,
    pub pos: usize,
}

/// A `RETURNING [WITH (OLD AS o, NEW AS n)] targets` clause. If `targets` is empty, the statement has no RETURNING
/// clause.
#[derive(Clone, Debug, Default)]
pub struct Returning {
    pub aliases: Vec<ReturningAlias>,
    pub targets: Vec<Target>,
}

/// An `OLD AS name` or `NEW AS name` alias in a RETURNING clause.
#[derive(Clone, Debug)]
pub struct ReturningAlias {
    pub is_old: bool,
    pub name: Ident,
    pub pos: usize,
}

/// The rows that a WHEN clause of MERGE applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchKind {
    /// A source row that matches a target row.
    Matched,
    /// A target row with no matching source row.
    NotMatchedBySource,
    /// A source row with no matching target row.
    NotMatchedByTarget,
}

/// A clause of MERGE: `WHEN [NOT] MATCHED [AND condition] THEN action`.
#[derive(Clone, Debug)]
pub struct MergeWhen {
    pub kind: MatchKind,
    pub condition: Option<Expr>,
    pub action: MergeAction,
    pub pos: usize,
}

/// The action of a WHEN clause of MERGE.
#[derive(Clone, Debug)]
pub enum MergeAction {
    Nothing,
    Update {
        set: Vec<Assignment>,
    },
    Delete,
    Insert {
        /// The target columns, or empty for all columns.
        columns: Vec<AssignTarget>,
        /// The OVERRIDING clause, if any: true for SYSTEM VALUE, false for USER VALUE.
        overriding_system: Option<bool>,
        /// The values to insert. `None` means DEFAULT VALUES.
        values: Option<Vec<Expr>>,
    },
}

/// A DELETE statement.
#[derive(Clone, Debug)]
pub struct Delete {
    pub with: Option<With>,
    pub relation: RelationName,
    pub using: Vec<TableRef>,
    pub where_clause: Option<Expr>,
    pub returning: Returning,
    pub hints: Option<Arc<HintComment>>,
    pub pos: usize,
}

impl Query {
    /// Whether the query's leftmost SELECT has an INTO clause.
    pub fn has_into(&self) -> bool {
        match &self.body {
            QueryBody::Select(select) => select.into.is_some(),
            QueryBody::SetOp(op) => op.left.has_into(),
            QueryBody::Values { .. } => false,
        }
    }
}
