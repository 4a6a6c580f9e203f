//! A function, compiled: names have become numbers of variables, SQL has been read.

use super::expression::Expression;
use super::linked::Activation;
use crate::routine::Shape;
use parking_lot::Mutex;
use redoubt_analyze::query::ColumnType;
use redoubt_catalog::Dependencies;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::{Oid, TupleDesc};
use redoubt_sql::plpgsql::tree::{DiagnosticsItem, Level, RaiseOption};
use redoubt_version::Leniency;
use std::sync::Arc;

/// The number of a variable.
pub(super) type Slot = usize;

/// A function, a procedure, or the block of a DO.
pub(crate) struct Function {
    /// What messages call it: `f(integer)`.
    pub(super) signature: String,
    /// Nothing for DO.
    pub(crate) row: Option<Arc<PgProc>>,
    pub(super) variables: Vec<Variable>,
    /// Those that the arguments go to.
    pub(super) inputs: Vec<Slot>,
    /// Those that make the result, if there are any.
    pub(super) outputs: Vec<Slot>,
    pub(super) shape: Shape,
    pub(super) cursors: Vec<DeclaredCursor>,
    pub(super) found: Slot,
    pub(super) body: Block,
    /// `plpgsql.print_strict_params`.
    pub(super) print_strict_params: bool,
    /// `new` and `old` of a trigger function.
    pub(super) rows: Option<(Slot, Slot)>,
    /// Whether a trigger function may ask for `new.ctid` or the like.
    pub(super) reads_system_columns: bool,
    /// Which of `TRIGGER_VARIABLES` its text names. The others get no values.
    pub(super) named_trigger_variables: Vec<usize>,
    /// How many numbers its expressions have for their programs.
    pub(super) programs: usize,
    /// The activations that no call is using.
    #[allow(clippy::vec_box, reason = "each call moves one out and in")]
    pub(super) idle: Mutex<Vec<Box<Activation>>>,
    /// Whether it has types of tables' rows or columns.
    pub(super) looks_up: bool,
    /// Those of its variables.
    pub(super) row_types: redoubt_statement::row_types::RowTypes,
    /// The lookups of its types; nothing while others were changing the catalogs.
    pub(super) made_under: Option<Dependencies>,
    /// One that it could not have been compiled without.
    pub(super) leniency: Option<Leniency>,
}

/// A variable, before it has a value.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    pub name: Arc<str>,
    pub ty: VariableType,
    pub constant: bool,
    pub not_null: bool,
    /// A cursor that was declared with its query.
    pub cursor: Option<usize>,
}

impl Variable {
    pub fn check_assignable(&self) -> PgResult<()> {
        if !self.constant {
            return Ok(());
        }
        Err(PgError::new(
            code::ERROR_IN_ASSIGNMENT,
            format!("variable \"{}\" is declared CONSTANT", self.name),
        ))
    }
}

/// What a variable holds.
#[derive(Clone, Debug)]
pub(super) enum VariableType {
    /// A value of a type.
    Value(ColumnType),
    /// A row of a composite type.
    Row(ColumnType, TupleDesc),
    /// Any row.
    Record,
    /// The value that a CASE tests, of whatever type that has.
    Tested,
}

impl VariableType {
    pub fn oid(&self) -> Oid {
        match self {
            VariableType::Value(ty) | VariableType::Row(ty, _) => ty.type_oid,
            VariableType::Record => redoubt_functions::types::RECORD,
            VariableType::Tested => redoubt_functions::types::UNKNOWN,
        }
    }

    pub fn is_row(&self) -> bool {
        matches!(self, VariableType::Row(..) | VariableType::Record)
    }
}

/// A block. Blocks and loops that can be left by name have numbers.
pub(super) struct Block {
    pub id: usize,
    /// Variables get their first values whenever the block begins: variable, line, default.
    pub initial: Vec<(Slot, u32, Option<Expression>)>,
    pub body: Vec<Statement>,
    pub handlers: Option<Handlers>,
}

/// EXCEPTION.
pub(super) struct Handlers {
    /// The variables `sqlstate` and `sqlerrm`.
    pub sqlstate: Slot,
    pub sqlerrm: Slot,
    pub list: Vec<(Vec<Caught>, Vec<Statement>)>,
}

/// What a handler catches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caught {
    Others,
    /// This code; if it ends in 000, its whole class.
    Code(SqlState),
}

/// Where a value goes: a variable, or a part of one.
pub(super) struct Target {
    pub slot: Slot,
    pub path: Vec<Step>,
}

impl Target {
    /// The type whose values, NULL aside, it takes without a cast or a check; 0 if there is none.
    pub fn plain_type(&self, variables: &[Variable]) -> Oid {
        match variables[self.slot].ty {
            // Anonymous rows may nest too deeply.
            VariableType::Value(ty) if ty.type_oid == redoubt_functions::types::RECORD_ARRAY => 0,
            VariableType::Value(ty) if ty.typmod == -1 && self.path.is_empty() => ty.type_oid,
            _ => 0,
        }
    }
}

/// One step into a value.
pub(super) enum Step {
    Field(Arc<str>),
    Subscript { slice: bool, lower: Option<Box<Expression>>, upper: Option<Box<Expression>> },
}

/// INTO.
pub(super) struct Destination {
    pub strict: bool,
    pub targets: Vec<Target>,
}

pub(super) struct Statement {
    pub line: u32,
    /// [`Kind::name`].
    pub name: &'static str,
    pub kind: Kind,
}

/// A declared cursor.
pub(super) struct DeclaredCursor {
    pub scroll: Option<bool>,
    pub parameters: Vec<Slot>,
    pub query: Expression,
}

pub(super) struct Loop {
    pub id: usize,
    pub body: Vec<Statement>,
    /// The body may end transactions.
    pub commits: bool,
}

pub(super) enum Kind {
    Block(Block),
    Assign {
        target: Target,
        value: Expression,
        /// [`Target::plain_type`].
        plain_type: Oid,
    },
    If {
        branches: Vec<(Expression, Vec<Statement>)>,
        otherwise: Vec<Statement>,
    },
    Case {
        /// The value under test: where it is kept, and what it is.
        subject: Option<(Slot, Expression)>,
        branches: Vec<(Expression, Vec<Statement>)>,
        otherwise: Option<Vec<Statement>>,
    },
    Loop(Loop),
    While(Expression, Loop),
    ForIntegers {
        target: Slot,
        reverse: bool,
        from: Expression,
        to: Expression,
        by: Option<Box<Expression>>,
        body: Loop,
    },
    ForRows {
        targets: Vec<Target>,
        rows: Rows,
        body: Loop,
    },
    ForCursor {
        target: Slot,
        cursor: Slot,
        arguments: Vec<Expression>,
        body: Loop,
    },
    Foreach {
        target: Vec<Target>,
        slice: i32,
        array: Expression,
        body: Loop,
    },
    Exit {
        to: usize,
        is_continue: bool,
        condition: Option<Expression>,
    },
    Return(Option<Expression>),
    ReturnNext(Option<Expression>),
    ReturnRows(Rows),
    Raise(Raise),
    Assert(Expression, Option<Expression>),
    Perform(Expression),
    Sql {
        query: Expression,
        into: Option<Destination>,
    },
    Execute {
        query: Expression,
        using: Vec<Expression>,
        into: Option<Destination>,
    },
    GetDiagnostics {
        stacked: bool,
        items: Vec<(Target, DiagnosticsItem)>,
    },
    OpenDeclared {
        cursor: Slot,
        arguments: Vec<Expression>,
    },
    OpenRows {
        cursor: Slot,
        scroll: Option<bool>,
        rows: Rows,
    },
    Fetch {
        cursor: Slot,
        direction: Direction,
        is_move: bool,
        into: Vec<Target>,
    },
    Close(Slot),
    EndTransaction {
        commit: bool,
        chain: bool,
    },
    Null,
}

/// A query, known or made.
pub enum Rows {
    Query(Expression),
    Execute(Expression, Vec<Expression>),
}

/// Where FETCH and MOVE go.
pub(super) enum Direction {
    Forward(i64),
    ForwardBy(Expression, i64),
    Absolute(i64),
    AbsoluteTo(Expression),
    RelativeBy(Expression),
}

/// RAISE.
pub(super) struct Raise {
    pub level: Level,
    /// It raises the error that is being handled again.
    pub again: bool,
    pub condition: Option<(SqlState, String)>,
    pub message: Option<String>,
    pub arguments: Vec<Expression>,
    pub options: Vec<(RaiseOption, Expression)>,
}

impl Kind {
    /// What error messages call it (PostgreSQL's `plpgsql_stmt_typename`).
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Block(_) => "statement block",
            Kind::Assign { .. } => "assignment",
            Kind::If { .. } => "IF",
            Kind::Case { .. } => "CASE",
            Kind::Loop(_) => "LOOP",
            Kind::While(..) => "WHILE",
            Kind::ForIntegers { .. } => "FOR with integer loop variable",
            Kind::ForRows { rows: Rows::Query(_), .. } => "FOR over SELECT rows",
            Kind::ForRows { rows: Rows::Execute(..), .. } => "FOR over EXECUTE statement",
            Kind::ForCursor { .. } => "FOR over cursor",
            Kind::Foreach { .. } => "FOREACH over array",
            Kind::Exit { is_continue, .. } => {
                if *is_continue {
                    "CONTINUE"
                } else {
                    "EXIT"
                }
            }
            Kind::Return(_) => "RETURN",
            Kind::ReturnNext(_) => "RETURN NEXT",
            Kind::ReturnRows(_) => "RETURN QUERY",
            Kind::Raise(_) => "RAISE",
            Kind::Assert(..) => "ASSERT",
            Kind::Perform(_) => "PERFORM",
            Kind::Sql { query, .. } if query.is_call() => "CALL",
            Kind::Sql { query, .. } if query.is_do() => "DO",
            Kind::Sql { .. } => "SQL statement",
            Kind::Execute { .. } => "EXECUTE",
            Kind::GetDiagnostics { stacked: true, .. } => "GET STACKED DIAGNOSTICS",
            Kind::GetDiagnostics { .. } => "GET DIAGNOSTICS",
            Kind::OpenDeclared { .. } | Kind::OpenRows { .. } => "OPEN",
            Kind::Fetch { is_move, .. } => {
                if *is_move {
                    "MOVE"
                } else {
                    "FETCH"
                }
            }
            Kind::Close(_) => "CLOSE",
            Kind::EndTransaction { commit, .. } => {
                if *commit {
                    "COMMIT"
                } else {
                    "ROLLBACK"
                }
            }
            Kind::Null => "NULL",
        }
    }
}
