//! The typed expressions of a query tree; see [`crate::query`].

use crate::query::{ColumnType, Query};
use redoubt_functions::{Datum, Oid, ScalarFn};
use std::sync::Arc;

/// An analyzed expression, in which all names have been resolved. `ty()` returns its type.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A constant.
    Const {
        /// The constant's value, which has exactly the type `ty`.
        value: Datum,
        /// The constant's type.
        ty: ColumnType,
    },
    /// A column of a range-table entry.
    Var(Var),
    /// A parameter `$n` of a prepared statement.
    Param {
        /// The 1-based parameter number.
        number: usize,
        /// The parameter's type.
        ty: ColumnType,
    },
    /// A call of a function, an operator or a cast function. The three differ only in how EXPLAIN and `pg_get_viewdef`
    /// print them.
    Call(Box<Call>),
    /// A cast between binary-compatible types, which changes the type but not the datum.
    Relabel {
        /// The expression being cast.
        arg: Box<Expr>,
        /// The type being cast to.
        ty: ColumnType,
        /// Whether the cast was written explicitly.
        explicit: bool,
    },
    /// A cast through the types' text output and input functions.
    CoerceViaIo {
        /// The expression being cast.
        arg: Box<Expr>,
        /// The type being cast to.
        ty: ColumnType,
        /// Whether the cast was written explicitly.
        explicit: bool,
    },
    /// An element-wise cast of an array; `element` has a `CaseTest` in place of the element.
    ArrayCoerce {
        /// The array being cast.
        arg: Box<Expr>,
        /// The cast applied to each element.
        element: Box<Expr>,
        /// The array type being cast to.
        ty: ColumnType,
    },
    /// AND of two or more operands.
    And(Vec<Expr>),
    /// OR of two or more operands.
    Or(Vec<Expr>),
    /// The logical negation (NOT) of the operand.
    Not(Box<Expr>),
    /// `IS [NOT] NULL`. On a composite value it tests all fields, as in PostgreSQL.
    IsNull {
        /// The expression being tested.
        arg: Box<Expr>,
        /// Whether the test is IS NOT NULL rather than IS NULL.
        negated: bool,
        /// Whether the argument is a composite value, in which case each of its fields is tested for NULL.
        row: bool,
    },
    /// An `IS [NOT] TRUE`, FALSE or UNKNOWN test.
    BooleanTest {
        /// The expression being tested.
        arg: Box<Expr>,
        /// The truth value tested for, or `None` for UNKNOWN.
        value: Option<bool>,
        /// Whether the test is IS NOT rather than IS.
        negated: bool,
    },
    /// An `IS [NOT] DISTINCT FROM` test, implemented with an equality operator.
    Distinct {
        /// The call of the equality operator on the two operands.
        equality: Box<Call>,
        /// Whether the test is IS NOT DISTINCT FROM rather than IS DISTINCT FROM.
        negated: bool,
    },
    /// A NULLIF expression, implemented with an equality operator.
    NullIf {
        /// The call of the equality operator on the two operands.
        equality: Box<Call>,
        /// The result type, which is that of the first argument.
        ty: ColumnType,
    },
    /// A CASE expression. In a simple CASE, which has an `arg`, each WHEN condition compares a value with a `CaseTest`
    /// placeholder that stands for `arg`.
    Case {
        /// The argument of a simple CASE.
        arg: Option<Box<Expr>>,
        /// The condition and result of each WHEN clause.
        whens: Vec<(Expr, Expr)>,
        /// The ELSE result, or a NULL constant if there is no ELSE.
        otherwise: Box<Expr>,
        /// The type of the result.
        ty: ColumnType,
    },
    /// A placeholder for the value being tested in a simple CASE, or for the current element in an array cast.
    CaseTest(ColumnType),
    /// A computed column of a subquery on the nullable side of an outer join. It is NULL where the join found no row.
    /// Only the planner creates such nodes.
    Placeholder {
        /// An expression that is true if the outer join found a row of the subquery, and NULL otherwise.
        presence: Box<Expr>,
        /// The column's value if the outer join found a row of the subquery. Otherwise this expression must not be
        /// evaluated, and the result is NULL.
        value: Box<Expr>,
    },
    /// A COALESCE expression.
    Coalesce {
        /// The arguments, of which the first non-NULL one is the result.
        args: Vec<Expr>,
        /// The type of the result.
        ty: ColumnType,
    },
    /// A GREATEST or LEAST expression.
    MinMax {
        /// Whether this is GREATEST rather than LEAST.
        greatest: bool,
        /// The values to compare.
        args: Vec<Expr>,
        /// The type of the result.
        ty: ColumnType,
    },
    /// A `left op ANY|ALL (array)` comparison. Long IN lists of constants are converted to this form.
    ScalarArrayOp {
        /// The call of the operator that is applied to each element. Its arguments are the scalar and the whole array.
        call: Box<Call>,
        /// Whether this is ANY rather than ALL.
        any: bool,
    },
    /// An `ARRAY[...]` constructor.
    Array {
        /// The array's elements. If `multidim` is set, they are arrays themselves.
        elements: Vec<Expr>,
        /// The OID of the element type.
        element_type: Oid,
        /// Whether the elements are sub-arrays.
        multidim: bool,
        /// The type of the constructed array.
        ty: ColumnType,
    },
    /// A `ROW(...)` constructor.
    Row {
        /// The values of the row's fields.
        fields: Vec<Expr>,
        /// The row's type: RECORD or a named composite type.
        ty: ColumnType,
        /// The field names of a RECORD, if they are not `f1`, `f2` and so on.
        names: Vec<Arc<str>>,
    },
    /// Row-wise comparison `(a, b) < (c, d)`.
    RowCompare {
        /// For each pair of fields, most significant first, the call of the ordering operator that compares them.
        calls: Vec<Call>,
        /// The equality comparison of each pair of fields.
        equalities: Vec<Call>,
        /// The comparison operator.
        op: RowCompareOp,
    },
    /// The selection of one field from a composite value.
    FieldSelect {
        /// The field's name at analysis time. It is kept here because the field names of a `record` are not in any
        /// catalog.
        name: Arc<str>,
        /// The composite value.
        arg: Box<Expr>,
        /// The field's 1-based attribute number.
        field: i16,
        /// The field's type.
        ty: ColumnType,
    },
    /// A subscript `a[i]` or a slice `a[i:j]`.
    Subscript {
        /// The array or other container being subscripted.
        arg: Box<Expr>,
        /// The lower and upper subscript of each dimension. The lower subscript is present only for a slice.
        indexes: Vec<(Option<Expr>, Option<Expr>)>,
        /// Whether the subscripts select a slice.
        slice: bool,
        /// The type of the result.
        ty: ColumnType,
    },
    /// A value with one part replaced: the result of assigning to an element or field of a column.
    Store(Box<FieldOrElementAssignment>),
    /// An aggregate call. Its argument expressions are evaluated on the input rows, before they are grouped.
    Aggregate(Box<Aggregate>),
    /// A `GROUPING(...)` call.
    Grouping {
        /// The arguments of the GROUPING call, as indexes into the query's `group_by`.
        keys: Vec<usize>,
        /// The number of query levels above the current one at which the GROUP BY clause that this GROUPING call refers
        /// to appears.
        levels_up: usize,
    },
    /// A window function call.
    WindowFunc(Box<WindowFunc>),
    /// A subquery as an expression.
    SubLink(Box<SubLink>),
    /// An SQL value function (CURRENT_DATE, CURRENT_USER, ...).
    SqlValue {
        /// Which SQL value function this is.
        function: SqlValueFunction,
        /// The result type and its modifier.
        ty: ColumnType,
    },
    /// DEFAULT in VALUES of an INSERT, before it is replaced by the column's default.
    SetToDefault(ColumnType),
    /// An `expr COLLATE collation` clause.
    Collate {
        /// The expression that the collation applies to.
        arg: Box<Expr>,
        /// The OID of the collation.
        collation: Oid,
        /// Source position of the COLLATE clause.
        position: Position,
    },
}

/// A value with one part of it replaced (PostgreSQL's FieldStore and assigning SubscriptingRef).
#[derive(Clone, Debug, PartialEq)]
pub struct FieldOrElementAssignment {
    /// The value before the assignment.
    pub old: Expr,
    /// The part being replaced.
    pub part: AssignedPart,
    /// The new value of the assigned field, element or slice. If this is a nested partial assignment, a `CaseTest` in
    /// it represents the old value of that part.
    pub new: Expr,
    /// Type of the whole value.
    pub ty: ColumnType,
}

/// The field, element or slice of a value that an assignment replaces.
#[derive(Clone, Debug, PartialEq)]
pub enum AssignedPart {
    /// A field, by attribute number.
    Field(i16),
    /// An element or a slice, as in [`Expr::Subscript`].
    Subscript {
        /// The lower and upper subscript of each dimension. The lower subscript is present only for a slice.
        indexes: Vec<(Option<Expr>, Option<Expr>)>,
        /// Whether the subscripts select a slice.
        slice: bool,
    },
}

/// The operator of an ordered row comparison. Row `=` and `<>` are expanded to per-field comparisons instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCompareOp {
    /// The `<` operator.
    Less,
    /// The `<=` operator.
    LessEqual,
    /// The `>=` operator.
    GreaterEqual,
    /// The `>` operator.
    Greater,
}

/// A position in the statement's text. All positions compare equal, so they do not affect node equality.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position(Option<u32>);

impl Position {
    /// Creates a position from a byte offset in the statement's text.
    pub fn from_offset(offset: usize) -> Position {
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

/// An ID that distinguishes subqueries and calls that are written identically but must be evaluated separately. The
/// planner assigns the ID, and copies of a node keep it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvaluationId(pub u32);

/// A column reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Var {
    /// The index of the column's relation in the range table of the query level that `levels_up` selects.
    pub rt: usize,
    /// The attribute number: 1-based for a user column, 0 for the whole row, and negative for a system column (-1 ctid,
    /// -2 xmin, -3 cmin, -4 xmax, -5 cmax, -6 tableoid) or for the planner's pseudo-column that shows whether an outer
    /// join found a row. [`Var::kind`] classifies it.
    pub attno: i16,
    /// The OID of the column's type.
    pub type_oid: Oid,
    /// The column's type modifier.
    pub typmod: i32,
    /// The OID of the column's collation.
    pub collation: Oid,
    /// The number of query levels above the current one at which the relation appears; 0 for the current query.
    pub levels_up: usize,
    /// Source position, for errors that are detected later.
    pub position: Position,
}

/// A function call, with everything needed to execute it.
#[derive(Clone, Debug)]
pub struct Call {
    /// The function's OID in `pg_proc`.
    pub proc_oid: Oid,
    /// The built-in implementation of the function. If `None`, the executor runs the handler of the function's
    /// language, or fails with SQLSTATE 0A000.
    pub function: Option<ScalarFn>,
    /// The function's name, for messages and EXPLAIN.
    pub name: Arc<str>,
    /// Whether any NULL argument makes the result NULL.
    pub strict: bool,
    /// The function's properties, such as volatility and side effects.
    pub properties: crate::properties::FunctionProperties,
    /// Whether the function returns a set.
    pub returns_set: bool,
    /// Whether the last argument is the array of a VARIADIC parameter, either passed with the VARIADIC keyword or built
    /// from separate arguments. Functions declared with `VARIADIC "any"` need this flag.
    pub variadic: bool,
    /// Arguments, coerced to the declared types; defaults and VARIADIC arrays filled in.
    pub args: Vec<Expr>,
    /// The types of the actual arguments.
    pub arg_types: Vec<Oid>,
    /// The call's result type.
    pub ty: ColumnType,
    /// The collation that the function should use.
    pub input_collation: Oid,
    /// The syntax in which the call was written.
    pub form: CallForm,
    /// The byte offset of the call in the statement's text, for run-time errors and other messages.
    pub position: Option<usize>,
}

/// How a call was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallForm {
    /// Ordinary function-call syntax, such as `f(x)`.
    Function,
    /// Special SQL syntax, such as EXTRACT, OVERLAY or AT TIME ZONE.
    SqlSyntax,
    /// A call with named or defaulted arguments, such as `f(1, b => 2)`. For each argument written in the call, holds
    /// its index in `args` and its name, if it has one.
    Named(Arc<[(usize, Option<Arc<str>>)]>),
    /// `a op b` or `op a`, with the operator's oid and name.
    Operator {
        /// The operator's OID in `pg_operator`.
        oid: Oid,
        /// The operator's symbol, such as `+`.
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
    /// If the call has a volatile argument, a unique ID that keeps it from being merged with an identically written
    /// call.
    pub identity: EvaluationId,
    /// `pg_proc.oid` of the aggregate.
    pub proc_oid: Oid,
    /// The aggregate function's name.
    pub name: Arc<str>,
    /// Arguments (direct arguments of ordered-set aggregates first).
    pub args: Vec<Expr>,
    /// The number of direct arguments of an ordered-set aggregate.
    pub direct_args: usize,
    /// The types of the actual arguments.
    pub arg_types: Vec<Oid>,
    /// Whether the argument list is `*`, as in `count(*)`.
    pub star: bool,
    /// Whether DISTINCT was specified.
    pub distinct: bool,
    /// The ORDER BY keys inside the call.
    pub order_by: Vec<OrderKey>,
    /// The FILTER condition.
    pub filter: Option<Expr>,
    /// The type of the result.
    pub ty: ColumnType,
    /// The collation that the aggregate's transition function should use.
    pub input_collation: Oid,
    /// The number of query levels above the current one at which the aggregation happens.
    pub levels_up: usize,
    /// Byte offset of the call in the statement.
    pub position: Option<usize>,
}

/// A sort key that holds its expression directly, instead of referring to a target entry.
#[derive(Clone, Debug)]
pub struct OrderKey {
    /// The expression to sort by.
    pub expr: Expr,
    /// Whether the sort order is descending.
    pub descending: bool,
    /// Whether NULLs sort before all other values.
    pub nulls_first: bool,
    /// The OID of the ordering operator.
    pub sort_operator: Oid,
    /// The OID of the equality operator.
    pub eq_operator: Oid,
}

/// A window function call.
#[derive(Clone, Debug)]
pub struct WindowFunc {
    /// An ID that decides whether identical window calls share one evaluation, which they do if their IDs are equal. A
    /// call with a volatile argument has a unique ID. All other window calls of a query level have the same ID.
    pub identity: EvaluationId,
    /// The function's OID in `pg_proc`.
    pub proc_oid: Oid,
    /// The window function's name.
    pub name: Arc<str>,
    /// The window function's arguments.
    pub args: Vec<Expr>,
    /// The types of the actual arguments.
    pub arg_types: Vec<Oid>,
    /// The FILTER condition, which only an aggregate can have.
    pub filter: Option<Expr>,
    /// Whether the function is an aggregate used as a window function.
    pub is_aggregate: bool,
    /// Whether the argument list is `*`, as in `count(*)`.
    pub star: bool,
    /// Index into `Query::windows`.
    pub window: usize,
    /// The type of the result.
    pub ty: ColumnType,
    /// The collation that the function should use.
    pub input_collation: Oid,
    /// Byte offset of the call in the statement.
    pub position: Option<usize>,
}

/// A subquery in an expression.
#[derive(Clone, Debug, PartialEq)]
pub struct SubLink {
    /// Identifies the subquery within its statement. Copies of this node keep the same ID.
    pub identity: EvaluationId,
    /// The kind of subquery expression.
    pub kind: SubLinkKind,
    /// The subquery; `Var`s with `levels_up` > 0 make it correlated.
    pub query: Query,
    /// For ANY and ALL, the comparison of the left-hand expression with each of the subquery's output columns; see
    /// [`SubLinkTest`].
    pub tests: Vec<SubLinkTest>,
    /// The result type: boolean for a test, and otherwise the type of the scalar or array result.
    pub ty: ColumnType,
    /// Identifies the `SET (a, b) = (SELECT ...)` assignment that this subquery belongs to, if any. Each assigned
    /// column has a copy of the subquery. Copies that have the same value in this field share one execution.
    pub assignment: Option<usize>,
}

/// One column comparison of `x op ANY (SELECT ...)`.
#[derive(Clone, Debug, PartialEq)]
pub struct SubLinkTest {
    /// The left-hand expression, coerced to the operator's input type.
    pub left: Expr,
    /// The call of the comparison operator. Its first argument is `left`. Its second is a `CaseTest` placeholder for
    /// the subquery's column, wrapped in a cast if necessary.
    pub call: Call,
}

/// The kind of subquery expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubLinkKind {
    /// An `EXISTS (...)` test.
    Exists,
    /// An `x op ANY (...)` or IN test.
    Any,
    /// An `x op ALL (...)` or NOT IN test.
    All,
    /// A scalar subquery.
    Expr,
    /// An `ARRAY(SELECT ...)` constructor.
    Array,
    /// A comparison with a single-row subquery, such as `(a, b) = (SELECT ...)`.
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
    /// Wraps the expression in a `Relabel` if `ty` has a different type modifier or collation than the expression's
    /// type.
    #[must_use]
    pub fn relabel_if_needed(self, ty: ColumnType) -> Expr {
        if self.ty() == ty { self } else { Expr::Relabel { arg: Box::new(self), ty, explicit: false } }
    }
}
