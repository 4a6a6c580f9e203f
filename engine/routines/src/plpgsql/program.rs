//! The compiled form of a PL/pgSQL function, in which names have been resolved to variable slots and SQL has been
//! parsed.

use super::activation::Activation;
use super::expression::Expression;
use crate::routine::ResultShape;
use parking_lot::Mutex;
use redoubt_analyze::query::ColumnType;
use redoubt_catalog::CatalogDependencies;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::{Oid, TupleDesc};
use redoubt_sql::plpgsql::tree::{DiagnosticsItem, RaiseLevel, RaiseOption};
use std::sync::Arc;

/// The index of a variable.
pub(super) type Slot = usize;

/// A compiled function, procedure or DO block.
pub(crate) struct CompiledFunction {
    /// The function's signature as it appears in messages, such as `f(integer)`.
    pub(super) signature: String,
    /// The function's `pg_proc` row. `None` for a DO block.
    pub(crate) proc_row: Option<Arc<PgProc>>,
    pub(super) variables: Vec<Variable>,
    /// The variables that receive the arguments.
    pub(super) input_slots: Vec<Slot>,
    /// The slots of the variables for the output parameters, if there are any.
    pub(super) output_slots: Vec<Slot>,
    pub(super) result_shape: ResultShape,
    pub(super) cursors: Vec<DeclaredCursor>,
    pub(super) found_slot: Slot,
    pub(super) body: Block,
    /// The value of `plpgsql.print_strict_params` for this function.
    pub(super) print_strict_params: bool,
    /// For a trigger function, the slots of `new` and `old`.
    pub(super) trigger_row_slots: Option<(Slot, Slot)>,
    /// Whether a trigger function may refer to system columns, such as `new.ctid`.
    pub(super) reads_system_columns: bool,
    /// The indexes of the `TRIGGER_VARIABLES` that the body mentions. The others are not assigned values.
    pub(super) used_trigger_variables: Vec<usize>,
    /// The number of compiled expression programs that an activation record (per-call storage) of this function must
    /// hold.
    pub(super) program_count: usize,
    /// The cached activation records (variable storage and compiled expressions) that no call is using.
    #[allow(clippy::vec_box, reason = "each call moves one out and in")]
    pub(super) idle_activations: Mutex<Vec<Box<Activation>>>,
    /// Whether the function uses the types of table rows or columns, so that catalog changes can invalidate it.
    pub(super) depends_on_catalog: bool,
    /// The row types of the function's variables.
    pub(super) variable_row_types: redoubt_statement::row_types::RowTypeRelations,
    /// The catalog lookups made to resolve the function's types. `None` if other sessions were changing the catalogs at
    /// the time.
    pub(super) catalog_dependencies: Option<CatalogDependencies>,
}

/// The declaration of a variable.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    pub name: Arc<str>,
    pub ty: VariableType,
    pub constant: bool,
    pub not_null: bool,
    /// For a bound cursor, its index in `CompiledFunction::cursors`.
    pub cursor_index: Option<usize>,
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

/// The type of a variable.
#[derive(Clone, Debug)]
pub(super) enum VariableType {
    /// A value of a non-composite type.
    Scalar(ColumnType),
    /// A row of a composite type.
    Row(ColumnType, TupleDesc),
    /// A `record`, which can contain a row of any type.
    Record,
    /// The hidden variable for the value that a CASE statement tests. It has whatever type that value has.
    CaseValue,
}

impl VariableType {
    pub fn oid(&self) -> Oid {
        match self {
            VariableType::Scalar(ty) | VariableType::Row(ty, _) => ty.type_oid,
            VariableType::Record => redoubt_functions::types::RECORD,
            VariableType::CaseValue => redoubt_functions::types::UNKNOWN,
        }
    }

    pub fn is_row(&self) -> bool {
        matches!(self, VariableType::Row(..) | VariableType::Record)
    }
}

/// A block. Blocks and loops have IDs, which EXIT and CONTINUE refer to.
pub(super) struct Block {
    pub id: usize,
    /// The variables to initialize each time the block is entered, as (variable slot, source line, default expression).
    pub initializers: Vec<(Slot, u32, Option<Expression>)>,
    pub body: Vec<Statement>,
    pub handlers: Option<ExceptionSection>,
}

/// The EXCEPTION section of a block.
pub(super) struct ExceptionSection {
    /// The slots of the variables `sqlstate` and `sqlerrm`.
    pub sqlstate: Slot,
    pub sqlerrm: Slot,
    pub clauses: Vec<(Vec<HandlerCondition>, Vec<Statement>)>,
}

/// A condition that an exception handler catches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandlerCondition {
    Others,
    /// A specific SQLSTATE, or its whole class if it ends in 000.
    Code(SqlState),
}

/// The target of an assignment: a variable, or a part of one.
pub(super) struct Target {
    pub slot: Slot,
    pub path: Vec<AssignmentPathStep>,
}

impl Target {
    /// Returns the type whose non-NULL values can be stored in the target without a cast or a check, or 0 if there is
    /// none.
    pub fn directly_assignable_type(&self, variables: &[Variable]) -> Oid {
        match variables[self.slot].ty {
            // Arrays of anonymous records must be checked, because they may be nested too deeply.
            VariableType::Scalar(ty) if ty.type_oid == redoubt_functions::types::RECORD_ARRAY => 0,
            VariableType::Scalar(ty) if ty.typmod == -1 && self.path.is_empty() => ty.type_oid,
            _ => 0,
        }
    }
}

/// A field selection or subscript in an assignment target.
pub(super) enum AssignmentPathStep {
    Field(Arc<str>),
    Subscript { slice: bool, lower: Option<Box<Expression>>, upper: Option<Box<Expression>> },
}

/// An INTO clause.
pub(super) struct IntoClause {
    pub strict: bool,
    pub targets: Vec<Target>,
}

pub(super) struct Statement {
    pub line: u32,
    /// The statement's name for error messages; see [`StatementOp::name`].
    pub name: &'static str,
    pub kind: StatementOp,
}

/// A bound cursor, which is declared together with its query.
pub(super) struct DeclaredCursor {
    pub scroll: Option<bool>,
    pub parameters: Vec<Slot>,
    pub query: Expression,
}

pub(super) struct Loop {
    pub id: usize,
    pub body: Vec<Statement>,
    /// Whether the loop's body may end the transaction.
    pub may_end_transaction: bool,
}

pub(super) enum StatementOp {
    Block(Block),
    Assign {
        target: Target,
        value: Expression,
        /// The type whose non-NULL values can be stored in the target without a cast or a check, or 0. This caches
        /// [`Target::directly_assignable_type`].
        directly_assignable_type: Oid,
    },
    If {
        branches: Vec<(Expression, Vec<Statement>)>,
        otherwise: Vec<Statement>,
    },
    Case {
        /// For a simple CASE, the variable that stores the tested value, and the expression that computes it.
        test_slot_and_expr: Option<(Slot, Expression)>,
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
        rows: QuerySource,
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
        slice_dimensions: i32,
        array: Expression,
        body: Loop,
    },
    Exit {
        target_id: usize,
        is_continue: bool,
        condition: Option<Expression>,
    },
    Return(Option<Expression>),
    ReturnNext(Option<Expression>),
    ReturnRows(QuerySource),
    Raise(Raise),
    Assert(Expression, Option<Expression>),
    Perform(Expression),
    Sql {
        query: Expression,
        into: Option<IntoClause>,
    },
    Execute {
        query: Expression,
        using: Vec<Expression>,
        into: Option<IntoClause>,
    },
    GetDiagnostics {
        is_stacked: bool,
        items: Vec<(Target, DiagnosticsItem)>,
    },
    OpenBoundCursor {
        cursor: Slot,
        arguments: Vec<Expression>,
    },
    OpenUnboundCursor {
        cursor: Slot,
        scroll: Option<bool>,
        query_source: QuerySource,
    },
    Fetch {
        cursor: Slot,
        direction: Direction,
        is_move: bool,
        into: Vec<Target>,
    },
    Close(Slot),
    EndTransaction {
        is_commit: bool,
        chain: bool,
    },
    Null,
}

/// The source of a statement's rows: a static query, or a dynamic one that is run with EXECUTE.
pub enum QuerySource {
    Query(Expression),
    Execute(Expression, Vec<Expression>),
}

/// The direction and count of a FETCH or MOVE.
pub(super) enum Direction {
    Forward(i64),
    ForwardByExpression(Expression, i64),
    Absolute(i64),
    AbsoluteByExpression(Expression),
    RelativeByExpression(Expression),
}

/// A RAISE statement.
pub(super) struct Raise {
    pub level: RaiseLevel,
    /// Whether this is a RAISE without arguments, which re-raises the error being handled.
    pub is_reraise: bool,
    pub condition: Option<(SqlState, String)>,
    pub message: Option<String>,
    pub arguments: Vec<Expression>,
    pub options: Vec<(RaiseOption, Expression)>,
}

impl StatementOp {
    /// Whether the statement only evaluates expressions, sets variables and runs other statements.
    pub fn is_control_flow(&self) -> bool {
        matches!(
            self,
            StatementOp::Block(_)
                | StatementOp::If { .. }
                | StatementOp::Case { .. }
                | StatementOp::Loop(_)
                | StatementOp::While(..)
                | StatementOp::ForIntegers { .. }
                | StatementOp::Foreach { .. }
                | StatementOp::Exit { .. }
                | StatementOp::Return(_)
                | StatementOp::Null
        )
    }

    /// Returns the statement's name for error messages (PostgreSQL's `plpgsql_stmt_typename`).
    pub fn name(&self) -> &'static str {
        match self {
            StatementOp::Block(_) => "statement block",
            StatementOp::Assign { .. } => "assignment",
            StatementOp::If { .. } => "IF",
            StatementOp::Case { .. } => "CASE",
            StatementOp::Loop(_) => "LOOP",
            StatementOp::While(..) => "WHILE",
            StatementOp::ForIntegers { .. } => "FOR with integer loop variable",
            StatementOp::ForRows { rows: QuerySource::Query(_), .. } => "FOR over SELECT rows",
            StatementOp::ForRows { rows: QuerySource::Execute(..), .. } => "FOR over EXECUTE statement",
            StatementOp::ForCursor { .. } => "FOR over cursor",
            StatementOp::Foreach { .. } => "FOREACH over array",
            StatementOp::Exit { is_continue, .. } => {
                if *is_continue {
                    "CONTINUE"
                } else {
                    "EXIT"
                }
            }
            StatementOp::Return(_) => "RETURN",
            StatementOp::ReturnNext(_) => "RETURN NEXT",
            StatementOp::ReturnRows(_) => "RETURN QUERY",
            StatementOp::Raise(_) => "RAISE",
            StatementOp::Assert(..) => "ASSERT",
            StatementOp::Perform(_) => "PERFORM",
            StatementOp::Sql { query, .. } if query.is_call() => "CALL",
            StatementOp::Sql { query, .. } if query.is_do_statement() => "DO",
            StatementOp::Sql { .. } => "SQL statement",
            StatementOp::Execute { .. } => "EXECUTE",
            StatementOp::GetDiagnostics { is_stacked: true, .. } => "GET STACKED DIAGNOSTICS",
            StatementOp::GetDiagnostics { .. } => "GET DIAGNOSTICS",
            StatementOp::OpenBoundCursor { .. } | StatementOp::OpenUnboundCursor { .. } => "OPEN",
            StatementOp::Fetch { is_move, .. } => {
                if *is_move {
                    "MOVE"
                } else {
                    "FETCH"
                }
            }
            StatementOp::Close(_) => "CLOSE",
            StatementOp::EndTransaction { is_commit, .. } => {
                if *is_commit {
                    "COMMIT"
                } else {
                    "ROLLBACK"
                }
            }
            StatementOp::Null => "NULL",
        }
    }
}
