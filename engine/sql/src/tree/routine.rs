//! Types, domains and functions.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::expr::*;
use super::object::{ObjectRef, ObjectType};
use super::session::SetStatement;
use super::statement::Statement;
use super::table::{ColumnConstraint, ColumnDef, TableConstraint};
use super::utility::*;
use std::ops::Range;

/// A CREATE TYPE statement.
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
    /// A shell type (`CREATE TYPE name`) or a base type (`CREATE TYPE name (INPUT = ...)`).
    Base {
        name: ObjectName,
        options: Option<Vec<DefElem>>,
    },
}

/// A CREATE AGGREGATE statement.
#[derive(Clone, Debug)]
pub struct CreateAggregate {
    pub or_replace: bool,
    pub name: ObjectName,
    /// The aggregate's parameters. `None` in the old CREATE AGGREGATE syntax, which gives the input type in the
    /// `basetype` option.
    pub params: Option<Vec<FunctionParameter>>,
    /// How many arguments an ordered-set aggregate has before ORDER BY.
    pub direct_arg_count: Option<usize>,
    pub definition: Vec<DefElem>,
}

/// A CREATE OPERATOR statement.
#[derive(Clone, Debug)]
pub struct CreateOperator {
    pub name: OpName,
    pub definition: Vec<DefElem>,
    pub pos: usize,
}

/// A CREATE CAST statement.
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
    /// The types are binary-compatible (WITHOUT FUNCTION).
    Binary,
    /// The cast goes through text output and input (WITH INOUT).
    InOut,
    /// The cast calls this function (WITH FUNCTION).
    Function(ObjectRef),
}

/// The contexts in which a cast is applied automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CastContext {
    Explicit,
    /// The cast is applied automatically in assignments (AS ASSIGNMENT).
    Assignment,
    /// The cast is applied automatically in any context (AS IMPLICIT).
    Implicit,
}

/// An `ALTER TYPE ... ADD VALUE` or `RENAME VALUE` statement on an enum.
#[derive(Clone, Debug)]
pub enum AlterEnum {
    AddValue {
        name: ObjectName,
        if_not_exists: bool,
        label: String,
        /// The existing label named in BEFORE or AFTER, with a flag that is true for AFTER.
        neighbor_label_and_is_after: Option<(String, bool)>,
    },
    RenameValue {
        name: ObjectName,
        old: String,
        new: String,
    },
}

/// A CREATE DOMAIN statement.
#[derive(Clone, Debug)]
pub struct CreateDomain {
    pub name: ObjectName,
    pub type_name: TypeName,
    pub collation: Option<ObjectName>,
    pub constraints: Vec<ColumnConstraint>,
}

/// The action of an ALTER DOMAIN statement.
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

/// A CREATE FUNCTION or CREATE PROCEDURE statement.
#[derive(Clone, Debug)]
pub struct CreateFunction {
    pub or_replace: bool,
    pub is_procedure: bool,
    pub name: ObjectName,
    pub params: Vec<FunctionParameter>,
    pub returns: Option<TypeName>,
    /// Whether the function is declared with RETURNS TABLE (...). Its columns are then among the parameters, with mode
    /// `Table`.
    pub returns_table: bool,
    pub options: Vec<FunctionOption>,
    /// A SQL-standard body (RETURN or BEGIN ATOMIC).
    pub sql_body: Option<SqlBody>,
}

/// An SQL-standard routine body: `RETURN expression`, or statements between BEGIN ATOMIC and END.
#[derive(Clone, Debug)]
pub struct SqlBody {
    /// Byte range of the body in the query string.
    pub range: Range<usize>,
    /// Whether the body is written as `BEGIN ATOMIC ... END`.
    pub is_atomic: bool,
    /// The body's statements. A RETURN is represented as a SELECT of one value.
    pub statements: Vec<Statement>,
    /// For each statement, whether it was written as RETURN.
    pub is_return_statement: Vec<bool>,
}

/// An ALTER FUNCTION, PROCEDURE or ROUTINE statement that changes options.
#[derive(Clone, Debug)]
pub struct AlterFunction {
    pub object: ObjectType,
    pub target: ObjectRef,
    pub options: Vec<FunctionOption>,
}

/// A parameter in a function definition, or an argument type in a reference to an existing function.
#[derive(Clone, Debug)]
pub struct FunctionParameter {
    pub name: Option<Ident>,
    pub mode: ParameterMode,
    pub type_name: TypeName,
    pub default: Option<Expr>,
    pub pos: usize,
}

/// The mode of a function parameter, such as IN, OUT or VARIADIC.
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
    /// The `AS 'body'` or `AS 'object', 'symbol'` option. Also holds the byte offset of the first string's contents, if
    /// they appear verbatim in the query string.
    As(Vec<String>, Option<usize>),
    Language(String),
    /// The volatility: 'i' for IMMUTABLE, 's' for STABLE, 'v' for VOLATILE.
    Volatility(char),
    Strict(bool),
    SecurityDefiner(bool),
    Leakproof(bool),
    Window,
    Cost(String),
    Rows(String),
    Support(ObjectName),
    Set(SetStatement),
    /// The PARALLEL option, with the word that follows it, such as `safe`.
    Parallel(String),
    Transform(Vec<TypeName>),
}

/// A CREATE TRIGGER statement.
#[derive(Clone, Debug)]
pub struct CreateTrigger {
    pub or_replace: bool,
    /// Whether this is a constraint trigger.
    pub is_constraint: bool,
    pub name: Ident,
    pub timing: TriggerTiming,
    pub events: Vec<TriggerEvent>,
    pub relation: ObjectName,
    /// The relation in the FROM clause of a constraint trigger.
    pub referenced_relation: Option<ObjectName>,
    pub deferrable: bool,
    pub initially_deferred: bool,
    /// The transition tables named in the REFERENCING clause.
    pub transition_tables: Vec<TransitionTable>,
    /// Whether the trigger fires FOR EACH ROW rather than once per statement.
    pub for_each_row: bool,
    /// The WHEN condition, if any.
    pub condition: Option<Expr>,
    /// The WHEN condition's references to OLD and NEW. Each is a pair of a flag (true for NEW, false for OLD) and a
    /// byte offset.
    pub old_new_references: Vec<(bool, usize)>,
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
    /// Whether the item was written with TABLE rather than ROW.
    pub has_table_keyword: bool,
    pub name: Ident,
}
