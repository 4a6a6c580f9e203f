//! Expressions and type names.
#![allow(missing_docs)] // Fields bear the grammar's own names; variants are documented.

use super::query::Query;
use std::sync::Arc;

/// An identifier, already folded to lower case unless it was quoted, and cut to 63 bytes.
#[derive(Clone, Debug)]
pub struct Ident {
    pub name: Arc<str>,
    /// Byte offset in the statement's text.
    pub pos: usize,
}

impl Ident {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.name
    }
}

impl PartialEq for Ident {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}
impl Eq for Ident {}

/// A possibly qualified name: `a`, `a.b`, `a.b.c`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectName {
    /// The parts of the name, qualifiers first. Never empty.
    pub parts: Vec<Ident>,
}

impl ObjectName {
    /// The unqualified name.
    pub fn last_part(&self) -> &Ident {
        self.parts.last().expect("a name has at least one part")
    }
    /// The byte offset of the name in the query string.
    pub fn pos(&self) -> usize {
        self.parts[0].pos
    }
    /// The schema, if one was given.
    pub fn schema(&self) -> Option<&Ident> {
        self.parts.len().checked_sub(2).map(|i| &self.parts[i])
    }
    /// The database, if one was given.
    pub fn catalog(&self) -> Option<&Ident> {
        self.parts.len().checked_sub(3).map(|i| &self.parts[i])
    }
    /// The parts joined by dots, as PostgreSQL's messages print a name list.
    pub fn to_dotted_string(&self) -> String {
        self.parts.iter().map(|p| p.as_str()).collect::<Vec<_>>().join(".")
    }
}

/// An operator's name, possibly from `OPERATOR(schema.op)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpName {
    /// Schema qualifiers; empty for a bare operator.
    pub schema: Vec<Ident>,
    pub symbol: Arc<str>,
}

impl OpName {
    /// Creates an operator name with no schema.
    pub fn unqualified(symbol: &str) -> Self {
        OpName { schema: Vec::new(), symbol: symbol.into() }
    }
}

/// A literal, as read by the lexer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Literal {
    /// An integer that fits in int4.
    Integer(i32),
    /// A number that is not an `int4`. Its value decides whether it is `int8` or `numeric`.
    Number(Arc<str>),
    /// A string of unknown type.
    String(Arc<str>),
    /// A bit string, `B'...'` or `X'...'`. The text starts with `b` or `x` to show which.
    BitString(Arc<str>),
    Boolean(bool),
    Null,
}

/// An expression.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A column reference, such as `a`, `a.b` or `a.*`.
    Column(ColumnRef),
    /// A parameter reference, `$n`.
    Param {
        number: u32,
        pos: usize,
    },
    Literal {
        value: Literal,
        pos: usize,
    },
    /// A binary operator, or a prefix operator when `left` is absent.
    Op(Box<Op>),
    /// An `x op ANY (array)` or `x op ALL (array)` comparison.
    ScalarArrayOp(Box<ScalarArrayOp>),
    /// An AND of two or more operands, flattened into one list.
    And {
        args: Vec<Expr>,
        pos: usize,
    },
    /// An OR of two or more operands, flattened into one list.
    Or {
        args: Vec<Expr>,
        pos: usize,
    },
    Not {
        arg: Box<Expr>,
        pos: usize,
    },
    /// An `IS [NOT] DISTINCT FROM` test.
    Distinct {
        left: Box<Expr>,
        right: Box<Expr>,
        negated: bool,
        pos: usize,
    },
    NullIf {
        left: Box<Expr>,
        right: Box<Expr>,
        pos: usize,
    },
    /// An `x [NOT] IN (a, b)` test against a list of values.
    In {
        arg: Box<Expr>,
        list: Vec<Expr>,
        negated: bool,
        pos: usize,
    },
    /// `x [NOT] LIKE y [ESCAPE z]`, ILIKE and SIMILAR TO.
    Like(Box<Like>),
    Between(Box<Between>),
    IsNull {
        arg: Box<Expr>,
        negated: bool,
        pos: usize,
    },
    /// An `IS [NOT] TRUE`, FALSE or UNKNOWN test. `value` is `None` for UNKNOWN.
    BooleanTest {
        arg: Box<Expr>,
        value: Option<bool>,
        negated: bool,
        pos: usize,
    },
    SubLink(Box<SubLink>),
    Call(Box<FuncCall>),
    /// An SQL/JSON expression.
    Json(Box<super::JsonExpr>),
    /// A cast, written as `CAST(x AS t)`, `x::type_or_func_keyword` or `t 'literal'`.
    Cast {
        arg: Box<Expr>,
        type_name: Box<TypeName>,
        pos: usize,
    },
    Collate {
        arg: Box<Expr>,
        collation: ObjectName,
        pos: usize,
    },
    Case(Box<Case>),
    Coalesce {
        args: Vec<Expr>,
        pos: usize,
    },
    MinMax {
        greatest: bool,
        args: Vec<Expr>,
        pos: usize,
    },
    /// A row constructor: `ROW(...)` or `(a, b)`.
    Row {
        fields: Vec<Expr>,
        explicit: bool,
        pos: usize,
    },
    /// An `ARRAY[...]` constructor.
    Array {
        elements: Vec<Expr>,
        pos: usize,
    },
    /// An expression followed by field selections and subscripts.
    Indirection {
        arg: Box<Expr>,
        path: Vec<Indirection>,
    },
    /// An SQL value function such as CURRENT_DATE.
    SqlValue {
        function: SqlValue,
        /// The precision, if one was given in parentheses.
        precision: Option<i32>,
        pos: usize,
    },
    /// A `GROUPING(...)` call.
    Grouping {
        args: Vec<Expr>,
        pos: usize,
    },
    /// The keyword DEFAULT, used as a value.
    Default {
        pos: usize,
    },
    /// An analyzed expression from the catalogs. The parser never produces this from SQL text.
    Stored(Box<StoredExpr>),
    /// The condition of `WHERE CURRENT OF cursor`.
    CurrentOf {
        cursor: Ident,
        pos: usize,
    },
}

/// A column reference such as `a.b.c`. The last part may be a star.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnRef {
    pub parts: Vec<Ident>,
    /// Whether the reference ends in `.*` or is a bare `*`.
    pub star: bool,
    pub pos: usize,
}

/// An operator expression.
#[derive(Clone, Debug)]
pub struct Op {
    pub name: OpName,
    pub left: Option<Expr>,
    pub right: Expr,
    /// Byte offset of the operator.
    pub pos: usize,
}

/// An `x op ANY (array)` or `x op ALL (array)` comparison.
#[derive(Clone, Debug)]
pub struct ScalarArrayOp {
    pub name: OpName,
    pub left: Expr,
    pub right: Expr,
    pub any: bool,
    pub pos: usize,
}

/// The kind of pattern match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LikeKind {
    Like,
    ILike,
    Similar,
}

/// A LIKE, ILIKE or SIMILAR TO expression.
#[derive(Clone, Debug)]
pub struct Like {
    pub kind: LikeKind,
    pub negated: bool,
    pub arg: Expr,
    pub pattern: Expr,
    pub escape: Option<Expr>,
    pub pos: usize,
}

/// An `x [NOT] BETWEEN [SYMMETRIC] a AND b` expression.
#[derive(Clone, Debug)]
pub struct Between {
    pub arg: Expr,
    pub low: Expr,
    pub high: Expr,
    pub negated: bool,
    pub symmetric: bool,
    pub pos: usize,
}

/// A subquery in an expression.
#[derive(Clone, Debug)]
pub struct SubLink {
    pub kind: SubLinkKind,
    pub query: Query,
    pub pos: usize,
}

/// The kind of subquery expression.
#[derive(Clone, Debug)]
pub enum SubLinkKind {
    Exists,
    /// An `x op ANY (subquery)` test. IN is represented with the operator `=` and `is_in` set.
    Any {
        test: Expr,
        op: OpName,
        is_in: bool,
    },
    /// An `x op ALL (subquery)` test.
    All {
        test: Expr,
        op: OpName,
    },
    Scalar,
    Array,
}

/// A function call.
#[derive(Clone, Debug)]
pub struct FuncCall {
    pub name: ObjectName,
    pub args: Vec<FuncArg>,
    /// Whether the argument list is `*`, as in `count(*)`.
    pub star: bool,
    pub distinct: bool,
    /// Whether the last argument is marked VARIADIC.
    pub variadic: bool,
    pub order_by: Vec<SortBy>,
    /// Whether `order_by` was written in a WITHIN GROUP clause.
    pub within_group: bool,
    pub filter: Option<Expr>,
    pub over: Option<WindowSpec>,
    /// Whether the call was written in SQL's special syntax (EXTRACT, OVERLAY, ...), and so is printed that way.
    pub sql_syntax: bool,
    pub pos: usize,
}

impl FuncCall {
    /// Builds the call of a `pg_catalog` function that implements a special syntax.
    pub fn in_pg_catalog(name: &str, args: Vec<Expr>, pos: usize) -> Self {
        let part = |n: &str| Ident { name: n.into(), pos };
        FuncCall {
            name: ObjectName { parts: vec![part("pg_catalog"), part(name)] },
            args: args.into_iter().map(|value| FuncArg { name: None, value }).collect(),
            star: false,
            distinct: false,
            variadic: false,
            order_by: Vec::new(),
            within_group: false,
            filter: None,
            over: None,
            sql_syntax: true,
            pos,
        }
    }
}

/// An argument of a function call, either positional or named.
#[derive(Clone, Debug)]
pub struct FuncArg {
    /// The parameter name, if the argument was written as `name => value`.
    pub name: Option<Ident>,
    pub value: Expr,
}

/// A CASE expression.
#[derive(Clone, Debug)]
pub struct Case {
    pub arg: Option<Expr>,
    pub whens: Vec<CaseWhen>,
    pub otherwise: Option<Expr>,
    pub pos: usize,
}

/// One `WHEN ... THEN ...` clause of a CASE expression.
#[derive(Clone, Debug)]
pub struct CaseWhen {
    pub condition: Expr,
    pub result: Expr,
    pub pos: usize,
}

/// A field selection or subscript applied to an expression.
#[derive(Clone, Debug)]
pub enum Indirection {
    /// A field selection: `.name`.
    Field(Ident),
    /// A selection of all fields: `.*`.
    Star,
    /// A subscript: `[i]`.
    Index(Expr),
    /// A slice: `[i:j]`.
    Slice(Option<Expr>, Option<Expr>),
}

/// Functions that are called without parentheses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlValue {
    /// The `MERGE_ACTION()` function, which unlike the other SQL value functions is written with parentheses.
    MergeAction,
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

/// A key of ORDER BY, or of an index.
#[derive(Clone, Debug)]
pub struct SortBy {
    pub expr: Expr,
    pub direction: SortDirection,
    /// True for NULLS FIRST, false for NULLS LAST, and `None` if neither was given.
    pub nulls_first: Option<bool>,
    /// Byte offset of the USING operator, if any.
    pub pos: Option<usize>,
}

/// The direction of a sort key: ASC, DESC or USING an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SortDirection {
    Default,
    Asc,
    Desc,
    Using(OpName),
}

/// OVER (...), OVER name, or one definition of the WINDOW clause.
#[derive(Clone, Debug)]
pub struct WindowSpec {
    /// The window's name, from `OVER name` or from its definition in the WINDOW clause.
    pub name: Option<Ident>,
    /// The name of the existing window that this definition extends, as in `OVER (name ...)`.
    pub refname: Option<Ident>,
    pub partition_by: Vec<Expr>,
    pub order_by: Vec<SortBy>,
    pub frame: Option<Frame>,
    pub pos: usize,
}

/// The frame clause of a window definition.
#[derive(Clone, Debug)]
pub struct Frame {
    pub mode: FrameMode,
    pub start: FrameBound,
    /// The frame's end bound, or `None` if the frame was written without BETWEEN.
    pub end: Option<FrameBound>,
    pub exclude: FrameExclude,
    pub pos: usize,
}

/// The mode of a window frame: ROWS, RANGE or GROUPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameMode {
    Rows,
    Range,
    Groups,
}

/// One end of a frame.
#[derive(Clone, Debug)]
pub enum FrameBound {
    UnboundedPreceding,
    Preceding(Expr),
    CurrentRow,
    Following(Expr),
    UnboundedFollowing,
}

/// The EXCLUDE option of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclude {
    NoOthers,
    CurrentRow,
    Group,
    Ties,
}

/// A type name as written in a statement, before it is resolved.
#[derive(Clone, Debug)]
pub struct TypeName {
    /// The possibly qualified type name. A type that is written with special syntax appears under its catalog name,
    /// qualified with `pg_catalog`.
    pub name: ObjectName,
    /// The type modifiers in parentheses, such as 10 and 2 in `numeric(10, 2)`.
    pub typmods: Vec<Expr>,
    /// The type modifier of an interval type that has a field restriction, such as `YEAR TO MONTH`, but no precision.
    /// If set, `typmods` is empty.
    pub interval_typmod: Option<i32>,
    /// Array bounds, one per dimension, `None` for `[]`.
    pub array_bounds: Vec<Option<i32>>,
    pub setof: bool,
    /// Whether the type was written as `table.column%TYPE`.
    pub pct_type: bool,
    pub pos: usize,
}

/// An already analyzed expression in the serialized form that the catalogs store. The analyzer deserializes it.
#[derive(Clone, Debug)]
pub struct StoredExpr {
    pub text: Arc<str>,
    /// The OID of the table that the stored expression was defined on. It is set only if the expression is being copied
    /// to another table, whose columns are then matched by name.
    pub source_table_oid: Option<u32>,
    /// The name of the index column that the expression computes.
    pub column_name: Option<Arc<str>>,
}

impl Expr {
    /// Builds an unqualified column reference.
    pub fn column(name: Ident) -> Expr {
        let pos = name.pos;
        Expr::Column(ColumnRef { parts: vec![name], star: false, pos })
    }

    /// Where the expression starts, by PostgreSQL's `exprLocation` rules: the leftmost of the
    /// node's own position and its first argument's.
    pub fn location(&self) -> usize {
        match self {
            Expr::Column(c) => c.pos,
            Expr::Stored(_) => 0,
            Expr::Param { pos, .. }
            | Expr::Literal { pos, .. }
            | Expr::Not { pos, .. }
            | Expr::NullIf { pos, .. }
            | Expr::Coalesce { pos, .. }
            | Expr::MinMax { pos, .. }
            | Expr::Row { pos, .. }
            | Expr::Array { pos, .. }
            | Expr::SqlValue { pos, .. }
            | Expr::Grouping { pos, .. }
            | Expr::Default { pos }
            | Expr::CurrentOf { pos, .. } => *pos,
            Expr::Op(op) => match &op.left {
                Some(left) => op.pos.min(left.location()),
                None => op.pos,
            },
            Expr::ScalarArrayOp(op) => op.pos.min(op.left.location()),
            Expr::And { args, pos } | Expr::Or { args, pos } => args[0].location().min(*pos),
            Expr::Distinct { left, pos, .. } => left.location().min(*pos),
            Expr::In { arg, pos, .. }
            | Expr::IsNull { arg, pos, .. }
            | Expr::BooleanTest { arg, pos, .. }
            | Expr::Collate { arg, pos, .. } => arg.location().min(*pos),
            Expr::Like(l) => l.arg.location().min(l.pos),
            Expr::Between(b) => b.arg.location().min(b.pos),
            Expr::SubLink(s) => match &s.kind {
                SubLinkKind::Any { test, .. } | SubLinkKind::All { test, .. } => test.location().min(s.pos),
                _ => s.pos,
            },
            Expr::Call(c) => match c.args.first() {
                Some(arg) => c.pos.min(arg.value.location()),
                None => c.pos,
            },
            Expr::Cast { arg, type_name, pos } => arg.location().min(type_name.pos).min(*pos),
            Expr::Case(c) => c.pos,
            Expr::Json(json) => json.pos,
            Expr::Indirection { arg, .. } => arg.location(),
        }
    }
}
