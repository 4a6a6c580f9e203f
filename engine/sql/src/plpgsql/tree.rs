//! What a body of PL/pgSQL says.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use crate::tree::{Ident, TypeName};
use redoubt_error::PgError;

/// A whole body.
#[derive(Clone, Debug)]
pub struct Body {
    pub options: Vec<BodyOption>,
    pub block: Block,
    /// Notices raised while lexing it.
    pub notices: Vec<PgError>,
}

/// `#option` lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyOption {
    /// `#variable_conflict use_column` and so on.
    VariableConflict(Conflict),
    /// `#print_strict_params on`.
    PrintStrictParams(bool),
    /// `#option dump`, which is for developers.
    Dump,
}

/// What a name means that is a variable's and a column's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    Error,
    UseColumn,
    UseVariable,
}

/// A piece of SQL: an expression (what may stand behind SELECT) or a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    pub text: String,
    /// Where it begins in the body.
    pub pos: usize,
}

/// `[<<label>>] [DECLARE ...] BEGIN ... [EXCEPTION ...] END`.
#[derive(Clone, Debug)]
pub struct Block {
    pub label: Option<Ident>,
    pub line: u32,
    pub declarations: Vec<Declaration>,
    pub body: Vec<Statement>,
    /// `None` without EXCEPTION.
    pub handlers: Option<Vec<Handler>>,
}

/// WHEN ... THEN of an EXCEPTION clause.
#[derive(Clone, Debug)]
pub struct Handler {
    pub conditions: Vec<Condition>,
    pub body: Vec<Statement>,
}

/// An error that a handler is for, or that RAISE makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Name(Ident),
    /// SQLSTATE 'xxxxx'.
    Code(String),
}

/// What stands in DECLARE.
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
        not_null: Option<usize>,
        default: Option<Fragment>,
    },
    /// `name ALIAS FOR other`.
    Alias(VariableRef),
    /// `name [NO SCROLL] CURSOR [(parameters)] FOR query`.
    Cursor { scroll: Option<bool>, parameters: Vec<(Ident, DeclaredType)>, query: Fragment },
}

/// A type as a declaration names it.
#[derive(Clone, Debug)]
pub enum DeclaredType {
    Named(TypeName),
    /// `table%ROWTYPE`.
    RowType(crate::tree::ObjectName),
    /// `variable%TYPE`, `table.column%TYPE`.
    TypeOf(crate::tree::ObjectName),
    /// One of those two with `[]` or ARRAY behind it.
    ArrayOf(Box<DeclaredType>),
}

/// A variable: `name`, `block.name`, `record.field`, `$1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VariableRef {
    pub parts: Vec<Ident>,
}

impl VariableRef {
    /// As it was written, without quotes.
    pub fn dotted(&self) -> String {
        let parts: Vec<&str> = self.parts.iter().map(Ident::as_str).collect();
        parts.join(".")
    }

    /// Where it stands.
    pub fn pos(&self) -> usize {
        self.parts[0].pos
    }
}

/// What an assignment is to: a variable, and the way from it to a part.
#[derive(Clone, Debug)]
pub struct Target {
    pub variable: VariableRef,
    pub path: Vec<Step>,
}

/// One step into a value.
#[derive(Clone, Debug)]
pub enum Step {
    Field(Ident),
    /// `[upper]` or `[lower:upper]`; bounds of a slice may be left out.
    Subscript {
        slice: bool,
        lower: Option<Fragment>,
        upper: Option<Fragment>,
    },
}

/// INTO.
#[derive(Clone, Debug)]
pub struct IntoClause {
    pub strict: bool,
    pub targets: Vec<VariableRef>,
}

/// A statement and the line that it begins in.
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

/// What a loop goes over.
#[derive(Clone, Debug)]
pub enum Over {
    Integers { reverse: bool, from: Fragment, to: Fragment, by: Option<Fragment> },
    Query(Fragment),
    Cursor { cursor: VariableRef, arguments: Option<Vec<Argument>> },
    Execute { query: Fragment, using: Vec<Fragment> },
}

/// The kinds of statement.
#[derive(Clone, Debug)]
pub enum StatementKind {
    Block(Block),
    /// The fragment is all of it, the value begins at `value` in it.
    Assign {
        target: Target,
        whole: Fragment,
        value: usize,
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
        over: Over,
        body: Vec<Statement>,
    },
    Foreach {
        label: Option<Ident>,
        targets: Vec<VariableRef>,
        slice: i32,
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
    /// The fragment is what stands behind PERFORM.
    Perform(Fragment),
    /// A statement of SQL, CALL and DO among them.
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
        what: Opened,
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
    /// Where the comma or parenthesis behind it is.
    pub end: usize,
}

/// What OPEN opens.
#[derive(Clone, Debug)]
pub enum Opened {
    /// A cursor that was declared with its query.
    Declared {
        arguments: Option<Vec<Argument>>,
    },
    Query {
        scroll: Option<bool>,
        query: Fragment,
    },
    Execute {
        scroll: Option<bool>,
        query: Fragment,
        using: Vec<Fragment>,
    },
}

/// Where FETCH and MOVE go.
#[derive(Clone, Debug)]
pub enum Direction {
    /// So many rows; the sign says which way.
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

/// RAISE.
#[derive(Clone, Debug, Default)]
pub struct Raise {
    /// `None` is EXCEPTION.
    pub level: Option<Level>,
    pub condition: Option<Condition>,
    pub message: Option<String>,
    pub arguments: Vec<Fragment>,
    pub options: Vec<(RaiseOption, Fragment)>,
}

impl Raise {
    /// RAISE alone: the error that is being handled, again.
    pub fn is_again(&self) -> bool {
        self.condition.is_none() && self.message.is_none() && self.options.is_empty()
    }
}

/// How loud a RAISE is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Exception,
    Warning,
    Notice,
    Info,
    Log,
    Debug,
}

/// What USING gives.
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
    /// The word for it.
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

/// What GET DIAGNOSTICS asks for.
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
