//! Types, domains and functions.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::expr::*;
use super::object::{ObjectRef, ObjectType};
use super::session::SetStatement;
use super::statement::Statement;
use super::table::{ColumnConstraint, ColumnDef, TableConstraint};
use super::utility::*;
use std::ops::Range;

/// CREATE TYPE.
#[derive(Clone, Debug)]
pub enum CreateType {
    Composite {
        name: ObjectName,
        columns: Vec<ColumnDef>,
    },
    Enum {
        name: ObjectName,
        labels: Vec<String>,
    },
    Range {
        name: ObjectName,
        options: Vec<DefElem>,
    },
    /// `CREATE TYPE name` or `CREATE TYPE name (INPUT = ...)`.
    Base {
        name: ObjectName,
        options: Option<Vec<DefElem>>,
    },
}

/// CREATE AGGREGATE.
#[derive(Clone, Debug)]
pub struct CreateAggregate {
    pub or_replace: bool,
    pub name: ObjectName,
    /// The parameters. `None` in the old syntax, whose definition has `basetype`.
    pub params: Option<Vec<FunctionParameter>>,
    /// How many arguments an ordered-set aggregate has before ORDER BY.
    pub direct_arg_count: Option<usize>,
    pub definition: Vec<DefElem>,
}

/// CREATE OPERATOR.
#[derive(Clone, Debug)]
pub struct CreateOperator {
    pub name: OpName,
    pub definition: Vec<DefElem>,
    pub pos: usize,
}

/// CREATE CAST.
#[derive(Clone, Debug)]
pub struct CreateCast {
    pub source: TypeName,
    pub target: TypeName,
    pub method: CastMethod,
    pub context: CastContext,
}

/// How a cast is implemented.
#[derive(Clone, Debug)]
pub enum CastMethod {
    /// WITHOUT FUNCTION.
    Binary,
    /// WITH INOUT.
    InOut,
    /// WITH FUNCTION.
    Function(ObjectRef),
}

/// The contexts in which a cast is applied automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CastContext {
    Explicit,
    /// AS ASSIGNMENT.
    Assignment,
    /// AS IMPLICIT.
    Implicit,
}

/// ALTER TYPE ... ADD VALUE / RENAME VALUE.
#[derive(Clone, Debug)]
pub enum AlterEnum {
    AddValue {
        name: ObjectName,
        if_not_exists: bool,
        label: String,
        /// The existing label next to which the new one goes, and whether it goes after it.
        neighbour: Option<(String, bool)>,
    },
    RenameValue {
        name: ObjectName,
        old: String,
        new: String,
    },
}

/// CREATE DOMAIN.
#[derive(Clone, Debug)]
pub struct CreateDomain {
    pub name: ObjectName,
    pub type_name: TypeName,
    pub collation: Option<ObjectName>,
    pub constraints: Vec<ColumnConstraint>,
}

/// ALTER DOMAIN.
#[derive(Clone, Debug)]
pub enum AlterDomainCommand {
    SetDefault(Expr),
    DropDefault,
    SetNotNull,
    /// ADD NOT NULL, with the name of the constraint.
    AddNotNull(Option<Ident>),
    DropNotNull,
    AddConstraint(TableConstraint),
    DropConstraint {
        name: Ident,
        if_exists: bool,
        behavior: DropBehavior,
    },
    ValidateConstraint {
        name: Ident,
    },
}

/// CREATE FUNCTION and CREATE PROCEDURE.
#[derive(Clone, Debug)]
pub struct CreateFunction {
    pub or_replace: bool,
    pub is_procedure: bool,
    pub name: ObjectName,
    pub params: Vec<FunctionParameter>,
    pub returns: Option<TypeName>,
    /// RETURNS TABLE (...): columns come as parameters of mode `Table`.
    pub returns_table: bool,
    pub options: Vec<FunctionOption>,
    /// A SQL-standard body (RETURN or BEGIN ATOMIC).
    pub sql_body: Option<SqlBody>,
}

/// RETURN expression, or the statements between BEGIN ATOMIC and END.
#[derive(Clone, Debug)]
pub struct SqlBody {
    /// Byte range of the body in the query string.
    pub range: Range<usize>,
    /// BEGIN ATOMIC ... END.
    pub is_atomic: bool,
    /// Statements; RETURN is a SELECT of one value.
    pub statements: Vec<Statement>,
    /// For each statement, whether it was written as RETURN.
    pub returns: Vec<bool>,
}

/// ALTER FUNCTION, PROCEDURE and ROUTINE with options.
#[derive(Clone, Debug)]
pub struct AlterFunction {
    pub object: ObjectType,
    pub target: ObjectRef,
    pub options: Vec<FunctionOption>,
}

/// A parameter, or an argument type of a reference to a function.
#[derive(Clone, Debug)]
pub struct FunctionParameter {
    pub name: Option<Ident>,
    pub mode: ParameterMode,
    pub type_name: TypeName,
    pub default: Option<Expr>,
    pub pos: usize,
}

/// IN, OUT, INOUT, VARIADIC, TABLE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterMode {
    /// No mode was specified.
    Default,
    In,
    Out,
    InOut,
    Variadic,
    Table,
}

/// An option of CREATE FUNCTION.
#[derive(Clone, Debug)]
pub struct FunctionOption {
    pub kind: FunctionOptionKind,
    pub pos: usize,
}

/// The kind and value of the option.
#[derive(Clone, Debug)]
pub enum FunctionOptionKind {
    /// AS 'body' or AS 'object', 'symbol', with the offset of the first string's contents if they appear verbatim in
    /// the query string.
    As(Vec<String>, Option<usize>),
    Language(String),
    /// IMMUTABLE, STABLE, VOLATILE: 'i', 's', 'v'.
    Volatility(char),
    Strict(bool),
    SecurityDefiner(bool),
    Leakproof(bool),
    Window,
    Cost(String),
    Rows(String),
    Support(ObjectName),
    Set(SetStatement),
    /// PARALLEL word.
    Parallel(String),
    Transform(Vec<TypeName>),
}

/// CREATE TRIGGER.
#[derive(Clone, Debug)]
pub struct CreateTrigger {
    pub or_replace: bool,
    /// CONSTRAINT TRIGGER.
    pub is_constraint: bool,
    pub name: Ident,
    pub timing: TriggerTiming,
    pub events: Vec<TriggerEvent>,
    pub relation: ObjectName,
    /// FROM: the relation that a constraint trigger refers to.
    pub referenced: Option<ObjectName>,
    pub deferrable: bool,
    pub initially_deferred: bool,
    /// REFERENCING.
    pub transitions: Vec<TransitionTable>,
    /// FOR EACH ROW.
    pub for_each_row: bool,
    /// WHEN.
    pub condition: Option<Expr>,
    /// Byte offsets of the WHEN condition's references to NEW (true) and OLD (false).
    pub row_references: Vec<(bool, usize)>,
    pub function: ObjectName,
    pub args: Vec<String>,
}

/// When a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerTiming {
    Before,
    After,
    InsteadOf,
}

/// The event that fires a trigger.
#[derive(Clone, Debug)]
pub enum TriggerEvent {
    Insert,
    Delete,
    /// UPDATE, with the columns of UPDATE OF.
    Update(Vec<Ident>),
    Truncate,
}

/// An item of REFERENCING, such as `OLD TABLE AS name`.
#[derive(Clone, Debug)]
pub struct TransitionTable {
    pub is_new: bool,
    /// TABLE, not ROW.
    pub is_table: bool,
    pub name: Ident,
}
