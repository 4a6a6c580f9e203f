//! The typed query tree, produced by the analyzer and read by every executor.
//!
//! It closely follows PostgreSQL's `Query` (src/include/nodes/parsenodes.h, primnodes.h): names are resolved to
//! range-table indexes and attribute numbers, every expression carries its type, and every cast is a node. Execution
//! needs no name resolution.

use redoubt_catalog::RelKind;
use redoubt_functions::{Oid, TupleDesc};
use std::sync::Arc;

pub use crate::clauses::conflict::ConflictTarget;
pub use crate::clauses::group_by::OriginalGroupBy;
pub use crate::clauses::returning::ReturningRelation;
pub use crate::clauses::search_cycle::UnexpandedCte;
pub use crate::names::attribute_kind::AttributeKind;
pub use crate::query_expr::*;
pub use crate::query_window::*;
pub use crate::relations::past::{PastColumn, PastEquality, PastTable, PastTableRequest};
pub use crate::relations::row_security::{CheckedRow, PolicyCheck};
pub use crate::rewrite::RuleQueries;
pub use redoubt_sql::tree::MatchKind;

/// The type of a statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommandType {
    /// A SELECT, VALUES or TABLE statement.
    #[default]
    Select,
    /// An INSERT statement.
    Insert,
    /// An UPDATE statement.
    Update,
    /// A DELETE statement.
    Delete,
    /// A MERGE statement.
    Merge,
}

impl CommandType {
    /// The verb phrase for error messages, as in "cannot insert into".
    pub fn error_verb(self) -> &'static str {
        match self {
            Self::Select => "select from",
            Self::Insert => "insert into",
            Self::Update => "update",
            Self::Delete => "delete from",
            Self::Merge => "merge into",
        }
    }
}

/// One analyzed SELECT, INSERT, UPDATE, DELETE or MERGE, or a subquery of one. The default is an empty SELECT.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    /// The statement type.
    pub command: CommandType,
    /// The range table. `Var::rt` and `result_relation` are indexes into it.
    pub rtable: Vec<RangeTblEntry>,
    /// The FROM list and the WHERE condition.
    pub jointree: FromExpr,
    /// The output columns, including `junk` ones such as sort keys. UPDATE's assignments have `target_attno` set.
    pub target_list: Vec<TargetEntry>,
    /// The range-table index of the table that INSERT, UPDATE or DELETE modifies.
    pub result_relation: Option<usize>,
    /// INSERT's ON CONFLICT clause.
    pub on_conflict: Option<OnConflict>,
    /// The RETURNING list, or empty if there is none.
    pub returning: Vec<TargetEntry>,
    /// MERGE's WHEN clauses.
    pub merge: Vec<MergeWhenClause>,
    /// WITH CHECK OPTION conditions on new rows, in the order in which they are checked.
    pub view_check_options: Vec<ViewCheck>,
    /// Row security checks on written rows, in the order in which they are applied.
    pub policy_checks: Vec<PolicyCheck<Expr>>,
    /// The GROUP BY keys, each of which refers to a target entry. Grouping sets are flattened into this one list.
    pub group_by: Vec<SortGroup>,
    /// Expanded grouping sets, each a list of indexes into `group_by`; `None` for plain GROUP BY.
    pub grouping_sets: Option<Vec<Vec<usize>>>,
    /// The GROUP BY clause before expansion into grouping sets, for deparsing. It is absent from trees stored by
    /// earlier releases.
    pub written_groups: Option<Box<OriginalGroupBy>>,
    /// The HAVING condition.
    pub having: Option<Expr>,
    /// Whether this is an aggregate query: it has aggregate calls, GROUP BY or HAVING.
    pub has_aggs: bool,
    /// Window definitions that `Expr::WindowFunc::window` indexes.
    pub windows: Vec<WindowClause>,
    /// Whether the target list contains a set-returning function.
    pub has_target_srfs: bool,
    /// DISTINCT (all non-junk columns) or DISTINCT ON.
    pub distinct: Option<Distinct>,
    /// The ORDER BY keys.
    pub sort: Vec<SortGroup>,
    /// The OFFSET expression, of type `int8`.
    pub limit_offset: Option<Expr>,
    /// The LIMIT expression, of type `int8`. A NULL constant means LIMIT ALL.
    pub limit_count: Option<Expr>,
    /// Whether FETCH FIRST ... WITH TIES was specified.
    pub with_ties: bool,
    /// Row locking clauses such as FOR UPDATE.
    pub row_marks: Vec<RowMark>,
    /// WITH queries, in order of definition.
    pub ctes: Vec<Cte>,
    /// The tree of UNION, INTERSECT and EXCEPT operations, if any. Its leaves are subqueries in the range table.
    pub set_operation: Option<SetOperation>,
    /// The primary key constraints on which ungrouped columns functionally depend. The query is valid only while they
    /// exist.
    pub constraint_deps: Vec<Oid>,
    /// INSERT's OVERRIDING SYSTEM VALUE (true) or OVERRIDING USER VALUE (false).
    pub overriding_system: Option<bool>,
    /// The additional queries that rewrite rules (CREATE RULE) produced from the statement.
    pub rule_queries: Option<Box<RuleQueries<Query>>>,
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
    /// The column assignments of this WHEN clause's INSERT or UPDATE action.
    pub assigned: Vec<TargetEntry>,
    /// The OVERRIDING clause of an INSERT action: true for SYSTEM VALUE, false for USER VALUE.
    pub overriding_system: Option<bool>,
}

/// The action of a WHEN clause of MERGE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeCommand {
    /// Leaves the row unchanged (DO NOTHING).
    Nothing,
    /// Inserts a row into the target.
    Insert,
    /// Updates the target row.
    Update,
    /// Deletes the target row.
    Delete,
}

/// One entry of the range table.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeTblEntry {
    /// The kind of entry, with its kind-specific data.
    pub kind: RteKind,
    /// The alias, or the relation's name. Used in error messages and EXPLAIN.
    pub alias: Arc<str>,
    /// Whether the query gave the relation an alias that equals its name.
    pub repeats_name: bool,
    /// Whether the query specified column aliases, and each one equals its column's own name.
    pub repeats_columns: bool,
    /// Column names after aliasing; dropped columns are present with an empty name.
    pub column_names: Vec<Arc<str>>,
    /// Column types, typmods and collations, parallel to `column_names`.
    pub columns: Vec<ColumnType>,
    /// Whether the entry is LATERAL, and so may refer to earlier FROM items.
    pub lateral: bool,
    /// Whether this is a `security_barrier` view: outer conditions must not be evaluated on rows that it hides.
    pub security_barrier: bool,
    /// The conditions that row security policies and `security_barrier` views impose on the table's rows. They are
    /// evaluated in order, and before any condition of the query that could leak a value.
    pub security_quals: Vec<Expr>,
    /// Whether the entry is named in FROM or is the target of DML, as opposed to being added by the analyzer.
    pub in_from_clause: bool,
    /// Privileges that the statement requires on the entry; for relations only.
    pub required_perms: Perms,
    /// The 1-based attribute numbers of the columns read, for column privileges.
    pub selected_columns: Vec<i16>,
    /// The attribute numbers of the columns that are inserted or updated.
    pub modified_columns: Vec<i16>,
    /// For a statement that both inserts and updates, the updated columns. `modified_columns` then holds the inserted
    /// ones.
    pub also_updated: Vec<i16>,
    /// The OID of the relation on which privileges are checked. It is the entry's own relation or, for a subquery
    /// expanded from a view, that view. 0 means no check.
    pub perms_relid: Oid,
    /// The role whose privileges are checked: 0 for the current user, or the view's owner inside a view.
    pub check_as_user: Oid,
    /// Whether the entry is inside a `security_invoker` view. If so, the current user's privileges apply to it, even if
    /// that view is nested in another view.
    pub is_in_security_invoker_view: bool,
    /// The table's TABLESAMPLE clause.
    pub sample: Option<Box<TableSample>>,
    /// Whether ONLY was specified, which excludes the rows of child tables.
    pub only: bool,
}

impl RangeTblEntry {
    /// Builds an entry that is not in a FROM clause and needs no privileges.
    pub fn new(
        kind: RteKind,
        alias: Arc<str>,
        column_names: Vec<Arc<str>>,
        columns: Vec<ColumnType>,
    ) -> Self {
        RangeTblEntry {
            kind,
            alias,
            column_names,
            columns,
            lateral: false,
            security_barrier: false,
            security_quals: Vec::new(),
            in_from_clause: false,
            required_perms: Perms::default(),
            selected_columns: Vec::new(),
            modified_columns: Vec::new(),
            also_updated: Vec::new(),
            perms_relid: 0,
            check_as_user: 0,
            is_in_security_invoker_view: false,
            repeats_name: false,
            repeats_columns: false,
            sample: None,
            only: false,
        }
    }
}

/// A `TABLESAMPLE method (percent) [REPEATABLE (seed)]` clause. Its expressions cannot refer to columns.
#[derive(Clone, Debug, PartialEq)]
pub struct TableSample {
    /// The sampling method.
    pub method: SampleMethod,
    /// The method's argument, which is a percentage (`float4`), a row count (`int8`) or a time (`float8`), followed by
    /// the REPEATABLE seed (`float8`) if there is one.
    pub args: Vec<Expr>,
}

/// The sampling methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleMethod {
    /// Samples individual rows.
    Bernoulli,
    /// Samples whole blocks.
    System,
    /// Samples whole blocks, up to a number of rows (the `tsm_system_rows` extension). Holds the OID of the extension's
    /// handler function.
    SystemRows(Oid),
    /// Samples whole blocks, for a number of milliseconds (the `tsm_system_time` extension). Holds the handler's OID.
    SystemTime(Oid),
}

impl SampleMethod {
    /// The OID of the handler function, if the method belongs to an extension.
    pub fn handler(self) -> Option<Oid> {
        match self {
            SampleMethod::Bernoulli | SampleMethod::System => None,
            SampleMethod::SystemRows(handler) | SampleMethod::SystemTime(handler) => Some(handler),
        }
    }

    /// The method's SQL name.
    pub fn name(self) -> &'static str {
        match self {
            SampleMethod::Bernoulli => "bernoulli",
            SampleMethod::System => "system",
            SampleMethod::SystemRows(_) => "system_rows",
            SampleMethod::SystemTime(_) => "system_time",
        }
    }
}

/// A column's type, type modifier and collation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnType {
    /// The OID of the column's type.
    pub type_oid: Oid,
    /// The type modifier, or -1 if there is none.
    pub typmod: i32,
    /// The OID of the collation, or 0 if the type is not collatable.
    pub collation: Oid,
}

/// The kind of a range-table entry.
#[derive(Clone, Debug)]
pub enum RteKind {
    /// A table, catalog or sequence. The column at index n has attribute number n+1.
    Relation {
        /// The relation's OID.
        relid: Oid,
        /// The kind of relation, as in `pg_class.relkind`.
        relkind: RelKind,
        /// The relation's tuple descriptor at analysis time.
        desc: TupleDesc,
    },
    /// A table as of a moment of the past. It has no dropped columns and no system columns.
    Past(Arc<PastTable>),
    /// A subquery in FROM, a view, or a leaf of a set operation.
    Subquery(Box<Query>),
    /// A JOIN. Its columns are expressions over its two inputs, and a merged USING column of a full join is a COALESCE.
    /// A `Var` never refers to a join's entry, because the analyzer substitutes those expressions.
    Join,
    /// A function call in FROM, or several calls for ROWS FROM.
    Function {
        /// The function calls, each with its result columns.
        functions: Vec<RangeFunction>,
        /// Whether WITH ORDINALITY adds an `int8` column at the end.
        with_ordinality: bool,
    },
    /// The rows of a VALUES list.
    Values(Vec<Vec<Expr>>),
    /// A reference to a WITH query.
    Cte {
        /// The CTE's name.
        name: Arc<str>,
        /// The number of query levels above this one at which the CTE is defined.
        levels_up: usize,
        /// The CTE's index in the `ctes` of the query that defines it.
        index: usize,
        /// Whether this is the CTE's reference to itself in its recursive term, which reads the working table.
        self_reference: bool,
        /// The values of outer queries that the CTE's query refers to. The planner fills this in when it removes the
        /// CTE's definition from the query tree. The CTE reference then still shows that it depends on the outer row.
        outer_references: Vec<Expr>,
    },
    /// The `excluded` row of ON CONFLICT DO UPDATE.
    Excluded,
    /// A pseudo-relation that only RETURNING can read.
    Returned(ReturningRelation),
}

/// One function of a FROM item.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeFunction {
    /// The function call expression.
    pub call: Expr,
    /// The function's result columns.
    pub columns: Vec<ColumnType>,
    /// Whether records that do not match `columns` are converted instead of rejected. This is set only in definitions
    /// from volume format 7 or earlier, whose `unnest` did so.
    pub converts_fields: bool,
}

/// Privilege bits, as `ACL_*` in PostgreSQL's parsenodes.h.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Perms(pub u32);

impl Perms {
    /// The INSERT privilege.
    pub const INSERT: Perms = Perms(1);
    /// The SELECT privilege.
    pub const SELECT: Perms = Perms(1 << 1);
    /// The UPDATE privilege, which FOR UPDATE also requires.
    pub const UPDATE: Perms = Perms(1 << 2);
    /// The DELETE privilege.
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

/// A query's FROM list and WHERE condition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FromExpr {
    /// The comma-separated FROM items, which are combined as an inner join.
    pub items: Vec<FromItem>,
    /// The WHERE condition.
    pub quals: Option<Expr>,
}

/// One item of FROM.
#[derive(Clone, Debug, PartialEq)]
pub enum FromItem {
    /// A single range-table entry, by index.
    Rte(usize),
    /// A join of two items.
    Join {
        /// The join type.
        kind: JoinKind,
        /// The left input of the join.
        left: Box<FromItem>,
        /// The right input of the join.
        right: Box<FromItem>,
        /// The join condition. USING and NATURAL are converted to such a condition.
        quals: Option<Expr>,
        /// The index of the join's range-table entry, which holds its alias.
        rt: usize,
        /// The columns that USING or NATURAL compared, for printing the join; `quals` compares them.
        using: Vec<Arc<str>>,
    },
}

/// Join types in the query tree. Semi and anti joins exist only in the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// An inner join or a cross join.
    Inner,
    /// A left outer join.
    Left,
    /// A right outer join.
    Right,
    /// A full outer join.
    Full,
}

/// An output column.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetEntry {
    /// The expression that computes the column.
    pub expr: Expr,
    /// Column name shown to the client.
    pub name: Arc<str>,
    /// Whether the entry is omitted from the output, being only a sort or grouping key.
    pub junk: bool,
    /// The 1-based attribute number of the column that INSERT, UPDATE or ON CONFLICT assigns to, or 0 if this is not an
    /// assignment.
    pub target_attno: i16,
    /// The OID and attribute number of the source table column, as reported in RowDescription. Both are 0 if the value
    /// is not a plain column.
    pub origin: (Oid, i16),
}

/// One key of GROUP BY, ORDER BY or DISTINCT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortGroup {
    /// Index into the target list.
    pub target: usize,
    /// Whether the sort order is descending.
    pub descending: bool,
    /// Whether NULLs sort before all other values.
    pub nulls_first: bool,
    /// The ordering operator: the one given with USING, or else `<` or `>` of the type's default B-tree operator class.
    pub sort_operator: Oid,
    /// The equality operator that matches `sort_operator`.
    pub eq_operator: Oid,
}

/// The DISTINCT clause of a SELECT.
#[derive(Clone, Debug, PartialEq)]
pub enum Distinct {
    /// Plain SELECT DISTINCT. The keys are all non-junk output columns.
    All(Vec<SortGroup>),
    /// SELECT DISTINCT ON (...), with its keys.
    On(Vec<SortGroup>),
}

/// One FOR UPDATE/SHARE clause applied to one relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowMark {
    /// The range-table index of the relation whose rows are locked.
    pub rt: usize,
    /// The lock strength.
    pub strength: LockStrength,
    /// What to do when the row is locked.
    pub wait: LockWait,
}

/// Row lock strengths, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    /// The lock taken by FOR KEY SHARE.
    KeyShare,
    /// The lock taken by FOR SHARE.
    Share,
    /// The lock taken by FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// The lock taken by FOR UPDATE.
    Update,
}

/// The wait policy for a row that is already locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// Waits for the lock.
    Block,
    /// Fails with SQLSTATE 55P03 instead of waiting (NOWAIT).
    Error,
    /// Skips the row (SKIP LOCKED).
    Skip,
}

/// A WITH query.
#[derive(Clone, Debug, PartialEq)]
pub struct Cte {
    /// The CTE's name.
    pub name: Arc<str>,
    /// The CTE's query. For a recursive CTE, this is the UNION of its non-recursive and recursive terms.
    pub query: Box<Query>,
    /// Whether the CTE refers to itself.
    pub recursive: bool,
    /// MATERIALIZED (Some(true)), NOT MATERIALIZED (Some(false)), or unspecified.
    pub materialized: Option<bool>,
    /// Number of references to the CTE.
    pub references: usize,
    /// The names of the CTE's output columns.
    pub column_names: Vec<Arc<str>>,
    /// Column types, parallel to `column_names`.
    pub columns: Vec<ColumnType>,
    /// The CTE as written, if it has SEARCH or CYCLE. `query` holds the expanded form.
    pub written: Option<Box<UnexpandedCte>>,
    /// Whether a column list was written after the CTE's name.
    pub has_column_list: bool,
}

/// A tree of UNION, INTERSECT and EXCEPT.
#[derive(Clone, Debug, PartialEq)]
pub enum SetOperation {
    /// A subquery in the range table.
    Leaf(usize),
    /// A set operation on two subtrees.
    Node {
        /// The set operator.
        op: SetOp,
        /// Whether ALL was specified, so that duplicates are kept.
        all: bool,
        /// The left operand.
        left: Box<SetOperation>,
        /// The right operand.
        right: Box<SetOperation>,
        /// The types of the result columns.
        columns: Vec<ColumnType>,
        /// The grouping keys over the result columns; each key's `target` is a column index. Empty for UNION ALL.
        keys: Vec<SortGroup>,
    },
}

/// A set operator: UNION, INTERSECT or EXCEPT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOp {
    /// The UNION operator.
    Union,
    /// The INTERSECT operator.
    Intersect,
    /// The EXCEPT operator.
    Except,
}

/// The ON CONFLICT clause of an INSERT.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The conflict target, kept until the rewriter has chosen the arbiter indexes.
    pub target: Option<Box<ConflictTarget>>,
    /// The arbiter indexes, as inferred by the analyzer. If empty, a conflict in any unique index counts.
    pub arbiter_indexes: Vec<Oid>,
    /// The assignments of DO UPDATE, each with its column in `target_attno`. Empty for DO NOTHING.
    pub set: Vec<TargetEntry>,
    /// Whether the action is DO UPDATE rather than DO NOTHING.
    pub do_update: bool,
    /// The WHERE condition of DO UPDATE.
    pub where_clause: Option<Expr>,
    /// The range-table index of the `excluded` pseudo-relation.
    pub excluded_rt: Option<usize>,
}

impl Query {
    /// Whether the query is just `SELECT expression`, with no other clauses.
    pub fn is_single_expression(&self) -> bool {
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
