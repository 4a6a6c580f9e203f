//! The parse tree of a PL/pgSQL body.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use crate::tree::{Ident, TypeName};
use redoubt_error::PgError;

/// A parsed PL/pgSQL function body.
#[derive(Clone, Debug)]
pub struct Body {
    pub options: Vec<BodyOption>,
    pub block: Block,
    /// Notices raised while lexing the body.
    pub notices: Vec<PgError>,
}

/// A compiler option, given on a `#` line at the start of a PL/pgSQL body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyOption {
    /// The `#variable_conflict` option, such as `#variable_conflict use_column`.
    VariableConflict(VariableConflict),
    /// The `#print_strict_params` option, on or off.
    PrintStrictParams(bool),
    /// The `#option dump` debugging option.
    Dump,
}

/// How to resolve a name that matches both a variable and a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariableConflict {
    Error,
    UseColumn,
    UseVariable,
}

/// A piece of SQL: an expression (anything that may follow SELECT) or a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    pub text: String,
    /// Byte offset of the fragment in the body.
    pub pos: usize,
}

/// A PL/pgSQL block: `[<<label>>] [DECLARE ...] BEGIN ... [EXCEPTION ...] END`.
#[derive(Clone, Debug)]
pub struct Block {
    pub label: Option<Ident>,
    pub line: u32,
    pub declarations: Vec<Declaration>,
    pub body: Vec<Statement>,
    /// The exception handlers, or `None` if there is no EXCEPTION clause.
    pub handlers: Option<Vec<Handler>>,
}

/// An exception handler: one `WHEN ... THEN ...` of an EXCEPTION clause.
#[derive(Clone, Debug)]
pub struct Handler {
    pub conditions: Vec<Condition>,
    pub body: Vec<Statement>,
}

/// An error condition that a handler catches or RAISE raises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Name(Ident),
    /// A condition given by its code: `SQLSTATE 'xxxxx'`.
    Code(String),
}

/// One declaration in a DECLARE section.
#[derive(Clone, Debug)]
pub struct Declaration {
    pub name: Ident,
    pub line: u32,
    pub kind: DeclarationKind,
}

/// The kinds of declaration.
#[derive(Clone, Debug)]
pub enum DeclarationKind {
    Variable {
        constant: bool,
        data_type: DeclaredType,
        collation: Option<crate::tree::ObjectName>,
        not_null_pos: Option<usize>,
        default: Option<Fragment>,
    },
    /// An alias declaration: `name ALIAS FOR other`.
    Alias(VariableRef),
    /// A cursor declaration: `name [NO SCROLL] CURSOR [(parameters)] FOR query`.
    Cursor { scroll: Option<bool>, parameters: Vec<(Ident, DeclaredType)>, query: Fragment },
}

/// A type as written in a declaration.
#[derive(Clone, Debug)]
pub enum DeclaredType {
    Named(TypeName),
    /// A table's row type: `table%ROWTYPE`.
    RowType(crate::tree::ObjectName),
    /// The type of a variable or column: `variable%TYPE` or `table.column%TYPE`.
    TypeOf(crate::tree::ObjectName),
    /// A `%ROWTYPE` or `%TYPE` followed by `[]` or ARRAY.
    ArrayOf(Box<DeclaredType>),
}

/// A variable: `name`, `block.name`, `record.field`, `$1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VariableRef {
    pub parts: Vec<Ident>,
}

impl VariableRef {
    /// The dotted name, without quotes.
    pub fn to_dotted_string(&self) -> String {
        let parts: Vec<&str> = self.parts.iter().map(Ident::as_str).collect();
        parts.join(".")
    }

    /// Byte offset of the reference in the body.
    pub fn pos(&self) -> usize {
        self.parts[0].pos
    }
}

/// An assignment target: a variable with any field selections and subscripts.
#[derive(Clone, Debug)]
pub struct Target {
    pub variable: VariableRef,
    pub path: Vec<TargetStep>,
}

/// A field selection or subscript in an assignment target.
#[derive(Clone, Debug)]
pub enum TargetStep {
    Field(Ident),
    /// `[upper]` or `[lower:upper]`; bounds of a slice may be left out.
    Subscript {
        slice: bool,
        lower: Option<Fragment>,
        upper: Option<Fragment>,
    },
}

/// The INTO clause of a PL/pgSQL statement, with the variables that receive the result.
#[derive(Clone, Debug)]
pub struct IntoClause {
    pub strict: bool,
    pub targets: Vec<VariableRef>,
}

/// A statement with its starting line.
#[derive(Clone, Debug)]
pub struct Statement {
    pub line: u32,
    pub pos: usize,
    pub kind: StatementKind,
}

/// WHEN ... THEN of a CASE statement, or a branch of IF.
#[derive(Clone, Debug)]
pub struct Branch {
    pub condition: Fragment,
    pub body: Vec<Statement>,
}

/// What a FOR loop iterates over.
#[derive(Clone, Debug)]
pub enum LoopSource {
    Integers { reverse: bool, from: Fragment, to: Fragment, by: Option<Fragment> },
    Query(Fragment),
    Cursor { cursor: VariableRef, arguments: Option<Vec<Argument>> },
    Execute { query: Fragment, using: Vec<Fragment> },
}

/// The kinds of statement.
#[derive(Clone, Debug)]
pub enum StatementKind {
    Block(Block),
    /// An assignment. `statement` is the entire statement, and `value_offset` is the offset of the right-hand side
    /// within it.
    Assign {
        target: Target,
        statement: Fragment,
        value_offset: usize,
    },
    If {
        branches: Vec<Branch>,
        otherwise: Vec<Statement>,
    },
    Case {
        subject: Option<Fragment>,
        branches: Vec<Branch>,
        otherwise: Option<Vec<Statement>>,
    },
    Loop {
        label: Option<Ident>,
        body: Vec<Statement>,
    },
    While {
        label: Option<Ident>,
        condition: Fragment,
        body: Vec<Statement>,
    },
    For {
        label: Option<Ident>,
        targets: Vec<VariableRef>,
        source: LoopSource,
        body: Vec<Statement>,
    },
    Foreach {
        label: Option<Ident>,
        targets: Vec<VariableRef>,
        slice_dimensions: i32,
        array: Fragment,
        body: Vec<Statement>,
    },
    Exit {
        is_continue: bool,
        label: Option<Ident>,
        condition: Option<Fragment>,
    },
    Return(Option<Fragment>),
    ReturnNext(Option<Fragment>),
    ReturnQuery(Fragment),
    ReturnQueryExecute {
        query: Fragment,
        using: Vec<Fragment>,
    },
    Raise(Raise),
    Assert {
        condition: Fragment,
        message: Option<Fragment>,
    },
    /// PERFORM, with the text that follows the keyword.
    Perform(Fragment),
    /// An SQL statement, including CALL and DO.
    Sql {
        query: Fragment,
        into: Option<IntoClause>,
    },
    Execute {
        query: Fragment,
        into: Option<IntoClause>,
        using: Vec<Fragment>,
    },
    GetDiagnostics {
        stacked: bool,
        items: Vec<(VariableRef, DiagnosticsItem)>,
    },
    Open {
        cursor: VariableRef,
        source: OpenSource,
    },
    Fetch {
        cursor: VariableRef,
        direction: Direction,
        is_move: bool,
        into: Vec<VariableRef>,
    },
    Close(VariableRef),
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
    Null,
}

/// A value for a cursor's parameter, which may be named.
#[derive(Clone, Debug)]
pub struct Argument {
    pub name: Option<Ident>,
    pub value: Fragment,
    /// Position of the comma or parenthesis after the argument.
    pub end_pos: usize,
}

/// The query source of an OPEN statement.
#[derive(Clone, Debug)]
pub enum OpenSource {
    /// A cursor that was declared with its query.
    Declared {
        arguments: Option<Vec<Argument>>,
    },
    Query {
        scroll: Option<bool>,
        query: Fragment,
    },
    DynamicQuery {
        scroll: Option<bool>,
        query: Fragment,
        using: Vec<Fragment>,
    },
}

/// The direction of FETCH or MOVE.
#[derive(Clone, Debug)]
pub enum Direction {
    /// Moves forward by a constant number of rows, or backward if the number is negative.
    Forward(i64),
    All,
    BackwardAll,
    ForwardBy(Fragment),
    BackwardBy(Fragment),
    Absolute(Fragment),
    Relative(Fragment),
    First,
    Last,
}

/// A RAISE statement.
#[derive(Clone, Debug, Default)]
pub struct Raise {
    /// The severity level. `None` means EXCEPTION.
    pub level: Option<RaiseLevel>,
    pub condition: Option<Condition>,
    pub message: Option<String>,
    pub arguments: Vec<Fragment>,
    pub options: Vec<(RaiseOption, Fragment)>,
}

impl Raise {
    /// Whether this is RAISE without parameters, which rethrows the error being handled.
    pub fn is_reraise(&self) -> bool {
        self.condition.is_none() && self.message.is_none() && self.options.is_empty()
    }
}

/// The severity level of a RAISE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseLevel {
    Exception,
    Warning,
    Notice,
    Info,
    Log,
    Debug,
}

/// An option in the USING clause of RAISE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseOption {
    Errcode,
    Message,
    Detail,
    Hint,
    Column,
    Constraint,
    Datatype,
    Table,
    Schema,
}

impl RaiseOption {
    /// The option's keyword.
    pub fn as_str(self) -> &'static str {
        match self {
            RaiseOption::Errcode => "ERRCODE",
            RaiseOption::Message => "MESSAGE",
            RaiseOption::Detail => "DETAIL",
            RaiseOption::Hint => "HINT",
            RaiseOption::Column => "COLUMN",
            RaiseOption::Constraint => "CONSTRAINT",
            RaiseOption::Datatype => "DATATYPE",
            RaiseOption::Table => "TABLE",
            RaiseOption::Schema => "SCHEMA",
        }
    }
}

/// An item of GET DIAGNOSTICS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiagnosticsItem {
    RowCount,
    RoutineOid,
    Context,
    ErrorContext,
    ErrorDetail,
    ErrorHint,
    ReturnedSqlstate,
    ColumnName,
    ConstraintName,
    DatatypeName,
    MessageText,
    TableName,
    SchemaName,
}
