//! The typed expressions of a query tree; see [`crate::query`].

use crate::query::{ColumnType, Query};
use redoubt_functions::{Datum, Oid, ScalarFn};
use std::sync::Arc;

/// A typed expression. `ty()` gives its type; nothing in it is resolved by name.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A constant.
    Const {
        /// The value, of exactly this type.
        value: Datum,
        /// The constant's type.
        ty: ColumnType,
    },
    /// A column of a range-table entry.
    Var(Var),
    /// `$n` of a prepared statement (1-based).
    Param {
        /// Parameter number.
        number: usize,
        /// Parameter type.
        ty: ColumnType,
    },
    /// A call of a function, operator or cast function: they differ only in how EXPLAIN and
    /// pg_get_viewdef print them.
    Call(Box<Call>),
    /// A binary-compatible cast: same datum, other type label.
    Relabel {
        /// Argument.
        arg: Box<Expr>,
        /// Result type.
        ty: ColumnType,
        /// Whether the cast was written explicitly.
        explicit: bool,
    },
    /// A cast through the types' text output and input functions.
    CoerceViaIo {
        /// Argument.
        arg: Box<Expr>,
        /// Result type.
        ty: ColumnType,
        /// Whether the cast was written explicitly.
        explicit: bool,
    },
    /// An element-wise cast of an array; `element` has a `CaseTest` in place of the element.
    ArrayCoerce {
        /// Argument.
        arg: Box<Expr>,
        /// Cast applied to each element.
        element: Box<Expr>,
        /// Result type.
        ty: ColumnType,
    },
    /// AND of two or more operands.
    And(Vec<Expr>),
    /// OR of two or more operands.
    Or(Vec<Expr>),
    /// NOT.
    Not(Box<Expr>),
    /// IS [NOT] NULL. On a composite value it tests all fields, as in PostgreSQL.
    IsNull {
        /// Argument.
        arg: Box<Expr>,
        /// IS NOT NULL.
        negated: bool,
        /// The argument is a composite value.
        row: bool,
    },
    /// IS [NOT] TRUE/FALSE/UNKNOWN.
    BooleanTest {
        /// Argument.
        arg: Box<Expr>,
        /// `None` is UNKNOWN.
        value: Option<bool>,
        /// IS NOT.
        negated: bool,
    },
    /// IS [NOT] DISTINCT FROM, by an equality operator.
    Distinct {
        /// The equality call.
        equality: Box<Call>,
        /// IS NOT DISTINCT FROM.
        negated: bool,
    },
    /// NULLIF by an equality operator.
    NullIf {
        /// The equality call.
        equality: Box<Call>,
        /// Result type (of the first argument).
        ty: ColumnType,
    },
    /// CASE. With `arg`, each WHEN compares a `CaseTest` with its value.
    Case {
        /// The argument of a simple CASE.
        arg: Option<Box<Expr>>,
        /// Condition and result.
        whens: Vec<(Expr, Expr)>,
        /// ELSE (a NULL constant if absent).
        otherwise: Box<Expr>,
        /// Result type.
        ty: ColumnType,
    },
    /// The value under test inside CASE or an array element cast.
    CaseTest(ColumnType),
    /// A computed column of a subquery below an outer join. Only the planner creates these.
    Placeholder {
        /// True where the join has a row of the subquery, else NULL.
        presence: Box<Expr>,
        /// The value when the row is present. Otherwise it must not be evaluated, and the result is NULL.
        value: Box<Expr>,
    },
    /// COALESCE.
    Coalesce {
        /// Arguments.
        args: Vec<Expr>,
        /// Result type.
        ty: ColumnType,
    },
    /// GREATEST or LEAST.
    MinMax {
        /// GREATEST.
        greatest: bool,
        /// Arguments.
        args: Vec<Expr>,
        /// Result type.
        ty: ColumnType,
    },
    /// `left op ANY|ALL (array)`; long IN lists of constants become this.
    ScalarArrayOp {
        /// The element operator; its arguments are the scalar and the array.
        call: Box<Call>,
        /// ANY (true) or ALL.
        any: bool,
    },
    /// ARRAY[...].
    Array {
        /// Elements (arrays themselves if `multidim`).
        elements: Vec<Expr>,
        /// Element type.
        element_type: Oid,
        /// Elements are sub-arrays.
        multidim: bool,
        /// Result type.
        ty: ColumnType,
    },
    /// ROW(...).
    Row {
        /// Fields.
        fields: Vec<Expr>,
        /// RECORD or a named composite.
        ty: ColumnType,
        /// The field names of a RECORD, if they are not `f1`, `f2` and so on.
        names: Vec<Arc<str>>,
    },
    /// Row-wise comparison `(a, b) < (c, d)`.
    RowCompare {
        /// Per column: the operator call over both sides (`<` family), most significant first.
        calls: Vec<Call>,
        /// Per column: the equality call.
        equalities: Vec<Call>,
        /// The comparison operator.
        op: RowCompareOp,
    },
    /// Field of a composite value.
    FieldSelect {
        /// The field's name at analysis time. The field names of a `record` are not in any catalog.
        name: Arc<str>,
        /// Composite argument.
        arg: Box<Expr>,
        /// Attribute number, 1-based.
        field: i16,
        /// Result type.
        ty: ColumnType,
    },
    /// `a[i]`, `a[i:j]`.
    Subscript {
        /// Container.
        arg: Box<Expr>,
        /// Per dimension: lower (slices only) and upper.
        indexes: Vec<(Option<Expr>, Option<Expr>)>,
        /// Whether the subscripts select a slice.
        slice: bool,
        /// Result type.
        ty: ColumnType,
    },
    /// A value with one part replaced: the result of assigning to an element or field of a column.
    Store(Box<PartialAssignment>),
    /// An aggregate call; its argument expressions see the rows below the aggregation.
    Aggregate(Box<Aggregate>),
    /// GROUPING(...).
    Grouping {
        /// Indexes into `group_by`.
        keys: Vec<usize>,
        /// Number of query levels up to the GROUP BY that the call refers to.
        levels_up: usize,
    },
    /// A window function call.
    WindowFunc(Box<WindowFunc>),
    /// A subquery as an expression.
    SubLink(Box<SubLink>),
    /// An SQL value function (CURRENT_DATE, CURRENT_USER, ...).
    SqlValue {
        /// The function.
        function: SqlValueFunction,
        /// Type and typmod.
        ty: ColumnType,
    },
    /// DEFAULT in VALUES of an INSERT, before it is replaced by the column's default.
    SetToDefault(ColumnType),
    /// `expr COLLATE x`.
    Collate {
        /// Argument.
        arg: Box<Expr>,
        /// Collation.
        collation: Oid,
        /// Source position of the COLLATE clause.
        position: Position,
    },
}

/// A value with one part of it replaced (PostgreSQL's FieldStore and assigning SubscriptingRef).
#[derive(Clone, Debug, PartialEq)]
pub struct PartialAssignment {
    /// The value before the assignment.
    pub old: Expr,
    /// The part being replaced.
    pub part: AssignedPart,
    /// The new value of the part. If this is itself a store, a `CaseTest` in it represents the part's old value.
    pub new: Expr,
    /// Type of the whole value.
    pub ty: ColumnType,
}

/// A part of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum AssignedPart {
    /// A field, by attribute number.
    Field(i16),
    /// An element or a slice, as in [`Expr::Subscript`].
    Subscript {
        /// Per dimension: lower (slices only) and upper.
        indexes: Vec<(Option<Expr>, Option<Expr>)>,
        /// Whether the subscripts select a slice.
        slice: bool,
    },
}

/// Row comparison operators that are not plain conjunctions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCompareOp {
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// `>=`
    GreaterEqual,
    /// `>`
    Greater,
}

/// A position in the statement's text. All positions compare equal, so they do not affect node equality.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position(Option<u32>);

impl Position {
    /// A byte offset.
    pub fn at(offset: usize) -> Position {
        Position(u32::try_from(offset).ok())
    }

    /// The byte offset, if it is known.
    pub fn offset(self) -> Option<usize> {
        self.0.map(|offset| offset as usize)
    }
}

impl PartialEq for Position {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for Position {}

impl std::hash::Hash for Position {
    fn hash<H: std::hash::Hasher>(&self, _state: &mut H) {}
}

/// Distinguishes subqueries and calls that are written identically but must be evaluated separately. The planner
/// assigns it, and preserves it in copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvaluationId(pub u32);

/// A column reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Var {
    /// Index into the range table of the query `levels_up` levels up.
    pub rt: usize,
    /// 1-based column; 0 is the whole row; negative are system columns (-1 ctid, -2 xmin,
    /// -3 cmin, -4 xmax, -5 cmax, -6 tableoid) and the planner's presence. [`Var::kind`] tells them apart.
    pub attno: i16,
    /// `pg_type.oid`.
    pub type_oid: Oid,
    /// Type modifier.
    pub typmod: i32,
    /// Collation.
    pub collation: Oid,
    /// 0 for this query.
    pub levels_up: usize,
    /// Source position, for errors that are detected later.
    pub position: Position,
}

/// A function call, with everything needed to execute it.
#[derive(Clone, Debug)]
pub struct Call {
    /// `pg_proc.oid`.
    pub proc_oid: Oid,
    /// The built-in implementation. If `None`, the executor runs a language handler or reports 0A000.
    pub function: Option<ScalarFn>,
    /// `pg_proc.proname`, for messages and EXPLAIN.
    pub name: Arc<str>,
    /// Whether any NULL argument makes the result NULL.
    pub strict: bool,
    /// The function's properties, such as volatility and side effects.
    pub properties: crate::properties::Properties,
    /// Returns a set.
    pub returns_set: bool,
    /// Whether the last argument is the array of a VARIADIC parameter, either written with the keyword or built from
    /// the arguments. Functions with VARIADIC "any" need this flag.
    pub variadic: bool,
    /// Arguments, coerced to the declared types; defaults and VARIADIC arrays filled in.
    pub args: Vec<Expr>,
    /// Actual argument types.
    pub arg_types: Vec<Oid>,
    /// Result type.
    pub ty: ColumnType,
    /// Collation the function should use.
    pub input_collation: Oid,
    /// The syntax in which the call was written.
    pub form: CallForm,
    /// Byte offset in the statement, for run-time errors and other messages.
    pub position: Option<usize>,
}

/// How a call was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallForm {
    /// `f(x)`.
    Function,
    /// SQL's own syntax: EXTRACT, OVERLAY, AT TIME ZONE and the like.
    SqlSyntax,
    /// `f(1, b => 2)`: for each argument as written, its index in `args` and its name.
    Named(Arc<[(usize, Option<Arc<str>>)]>),
    /// `a op b` or `op a`, with the operator's oid and name.
    Operator {
        /// `pg_operator.oid`.
        oid: Oid,
        /// Symbol.
        symbol: Arc<str>,
    },
    /// An explicit cast.
    ExplicitCast,
    /// An implicit cast.
    ImplicitCast,
}

/// An aggregate call.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// A unique ID if the call has a volatile argument.
    pub identity: EvaluationId,
    /// `pg_proc.oid` of the aggregate.
    pub proc_oid: Oid,
    /// Name.
    pub name: Arc<str>,
    /// Arguments (direct arguments of ordered-set aggregates first).
    pub args: Vec<Expr>,
    /// Number of direct arguments.
    pub direct_args: usize,
    /// Actual argument types.
    pub arg_types: Vec<Oid>,
    /// `count(*)`.
    pub star: bool,
    /// DISTINCT.
    pub distinct: bool,
    /// ORDER BY inside the call.
    pub order_by: Vec<OrderKey>,
    /// FILTER.
    pub filter: Option<Expr>,
    /// Result type.
    pub ty: ColumnType,
    /// Collation for its transition function.
    pub input_collation: Oid,
    /// The query level it aggregates at.
    pub levels_up: usize,
    /// Byte offset of the call in the statement.
    pub position: Option<usize>,
}

/// A sort key that is an expression by itself.
#[derive(Clone, Debug)]
pub struct OrderKey {
    /// Value.
    pub expr: Expr,
    /// Descending.
    pub descending: bool,
    /// NULLs first.
    pub nulls_first: bool,
    /// Ordering operator.
    pub sort_operator: Oid,
    /// Equality operator.
    pub eq_operator: Oid,
}

/// A window function call.
#[derive(Clone, Debug)]
pub struct WindowFunc {
    /// A unique ID if the call has a volatile argument, and otherwise the ID of its query level.
    pub identity: EvaluationId,
    /// `pg_proc.oid`.
    pub proc_oid: Oid,
    /// Name.
    pub name: Arc<str>,
    /// Arguments.
    pub args: Vec<Expr>,
    /// Actual argument types.
    pub arg_types: Vec<Oid>,
    /// FILTER (aggregates only).
    pub filter: Option<Expr>,
    /// An aggregate used as a window function.
    pub is_aggregate: bool,
    /// `count(*)`.
    pub star: bool,
    /// Index into `Query::windows`.
    pub window: usize,
    /// Result type.
    pub ty: ColumnType,
    /// Collation.
    pub input_collation: Oid,
    /// Byte offset of the call in the statement.
    pub position: Option<usize>,
}

/// A subquery in an expression.
#[derive(Clone, Debug, PartialEq)]
pub struct SubLink {
    /// Identifies the subquery in the statement that this node is, or is a copy of.
    pub identity: EvaluationId,
    /// The kind of subquery expression.
    pub kind: SubLinkKind,
    /// The subquery; `Var`s with `levels_up` > 0 make it correlated.
    pub query: Query,
    /// For ANY and ALL, one comparison per output column, between the left expression and a placeholder for the column.
    /// The placeholder is not an `Expr::Param`; see [`SubLinkTest`].
    pub tests: Vec<SubLinkTest>,
    /// Result type: bool, or the scalar's, or the array's.
    pub ty: ColumnType,
    /// In `SET (a, b) = (SELECT ...)`, each column has its own copy of the subquery, and the copies are executed as
    /// one. Copies that belong together have the same value here.
    pub assignment: Option<usize>,
}

/// One column comparison of `x op ANY (SELECT ...)`.
#[derive(Clone, Debug, PartialEq)]
pub struct SubLinkTest {
    /// The left expression, coerced.
    pub left: Expr,
    /// The comparison; its second argument is a `CaseTest` that stands for the subquery's column
    /// (coerced inside the call's argument if need be), its first is `left`.
    pub call: Call,
}

/// The kind of subquery expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubLinkKind {
    /// EXISTS (...).
    Exists,
    /// `x op ANY (...)`, IN.
    Any,
    /// `x op ALL (...)`, NOT IN.
    All,
    /// A scalar subquery.
    Expr,
    /// ARRAY(...).
    Array,
    /// `(a, b) = (SELECT ...)`: one row, compared by `tests`.
    RowCompare,
}

/// SQL value functions such as CURRENT_DATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum SqlValueFunction {
    CurrentDate,
    CurrentTime,
    CurrentTimestamp,
    LocalTime,
    LocalTimestamp,
    CurrentRole,
    CurrentUser,
    User,
    SessionUser,
    CurrentCatalog,
    CurrentSchema,
}

/// The `boolean` column type.
pub const BOOL_TYPE: ColumnType = ColumnType { type_oid: 16, typmod: -1, collation: 0 };

impl Expr {
    /// The type of the expression.
    pub fn ty(&self) -> ColumnType {
        match self {
            Expr::Const { ty, .. }
            | Expr::Param { ty, .. }
            | Expr::Relabel { ty, .. }
            | Expr::CoerceViaIo { ty, .. }
            | Expr::ArrayCoerce { ty, .. }
            | Expr::NullIf { ty, .. }
            | Expr::Case { ty, .. }
            | Expr::CaseTest(ty)
            | Expr::Coalesce { ty, .. }
            | Expr::MinMax { ty, .. }
            | Expr::Array { ty, .. }
            | Expr::Row { ty, .. }
            | Expr::FieldSelect { ty, .. }
            | Expr::Subscript { ty, .. }
            | Expr::SqlValue { ty, .. }
            | Expr::SetToDefault(ty) => *ty,
            Expr::Var(v) => ColumnType { type_oid: v.type_oid, typmod: v.typmod, collation: v.collation },
            Expr::Call(c) => c.ty,
            Expr::Placeholder { value, .. } => value.ty(),
            Expr::Store(store) => store.ty,
            Expr::Aggregate(a) => a.ty,
            Expr::WindowFunc(w) => w.ty,
            Expr::SubLink(s) => s.ty,
            Expr::Collate { arg, collation, .. } => ColumnType { collation: *collation, ..arg.ty() },
            Expr::Grouping { .. } => ColumnType { type_oid: 23, typmod: -1, collation: 0 },
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::BooleanTest { .. }
            | Expr::Distinct { .. }
            | Expr::ScalarArrayOp { .. }
            | Expr::RowCompare { .. } => BOOL_TYPE,
        }
    }
}

impl Expr {
    /// Relabels the value with another modifier or collation of its type, if they differ.
    #[must_use]
    pub fn relabeled(self, ty: ColumnType) -> Expr {
        if self.ty() == ty { self } else { Expr::Relabel { arg: Box::new(self), ty, explicit: false } }
    }
}
