//! CREATE TABLE and ALTER TABLE.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::expr::*;
use super::object::{ObjectType, RoleSpec};
use super::query::{IndexElement, RelationName};
use super::utility::*;

/// A CREATE TABLE statement.
#[derive(Clone, Debug)]
pub struct CreateTable {
    pub name: ObjectName,
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub elements: Vec<TableElement>,
    pub inherits: Vec<ObjectName>,
    /// The parent table and partition bound of PARTITION OF.
    pub partition_of: Option<(ObjectName, PartitionBound)>,
    pub partition_by: Option<PartitionSpec>,
    /// The composite type of a typed table (`OF type`).
    pub of_type: Option<TypeName>,
    /// The table access method named in USING.
    pub access_method: Option<Ident>,
    /// WITH (...) storage parameters.
    pub options: Vec<DefElem>,
    pub on_commit: OnCommit,
    pub tablespace: Option<Ident>,
}

/// Whether a relation is logged, and how long it lives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persistence {
    /// An ordinary relation.
    #[default]
    Permanent,
    /// An UNLOGGED relation.
    Unlogged,
    /// A TEMPORARY relation.
    Temporary,
}

/// The ON COMMIT action of a temporary table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCommit {
    /// No ON COMMIT clause: the rows are preserved.
    #[default]
    None,
    PreserveRows,
    DeleteRows,
    Drop,
}

/// A column, constraint or LIKE clause between the parentheses.
#[derive(Clone, Debug)]
pub enum TableElement {
    Column(ColumnDef),
    Constraint(TableConstraint),
    Like(LikeClause),
}

/// A `LIKE source` clause of CREATE TABLE, with its INCLUDING and EXCLUDING options.
#[derive(Clone, Debug)]
pub struct LikeClause {
    pub source: ObjectName,
    /// The INCLUDING and EXCLUDING options in order. Later ones override earlier ones.
    pub options: Vec<(LikeOption, bool)>,
}

/// A property of the source table that a LIKE clause can copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LikeOption {
    Comments,
    Compression,
    Constraints,
    Defaults,
    Generated,
    Identity,
    Indexes,
    Statistics,
    Storage,
    All,
}

/// A column of CREATE TABLE or ALTER TABLE ADD COLUMN.
#[derive(Clone, Debug)]
pub struct ColumnDef {
    pub name: Ident,
    /// The column's type. `None` in a typed table or a partition (`col WITH OPTIONS ...`).
    pub type_name: Option<TypeName>,
    pub storage: Option<Ident>,
    pub compression: Option<Ident>,
    /// OPTIONS of a foreign table's column.
    pub options: Vec<super::ForeignOption>,
    pub collation: Option<ObjectName>,
    pub constraints: Vec<ColumnConstraint>,
    pub pos: usize,
}

/// A constraint in a column definition.
#[derive(Clone, Debug)]
pub struct ColumnConstraint {
    /// The name given with CONSTRAINT, if any.
    pub name: Option<Ident>,
    pub kind: ColumnConstraintKind,
    pub attributes: ConstraintAttributes,
    pub pos: usize,
}

/// The kind of a column constraint, with its details.
#[derive(Clone, Debug)]
pub enum ColumnConstraintKind {
    NotNull,
    Null,
    Default(Expr),
    Check {
        expr: Expr,
        no_inherit: bool,
    },
    /// A generated column: `GENERATED ALWAYS AS (expr) [STORED|VIRTUAL]`.
    Generated {
        expr: Expr,
        stored: bool,
    },
    /// An identity column: `GENERATED {ALWAYS|BY DEFAULT} AS IDENTITY`.
    Identity {
        always: bool,
        options: Vec<SequenceOption>,
    },
    Unique(IndexConstraint),
    PrimaryKey(IndexConstraint),
    References(References),
}

/// The attributes of a constraint: DEFERRABLE, INITIALLY DEFERRED, NOT VALID, NO INHERIT and ENFORCED.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConstraintAttributes {
    pub deferrable: Option<bool>,
    pub initially_deferred: Option<bool>,
    pub not_valid: bool,
    pub no_inherit: bool,
    pub enforced: Option<bool>,
}

impl ConstraintAttributes {
    /// Whether the constraint is enforced, which it is unless NOT ENFORCED was specified.
    pub fn is_enforced(self) -> bool {
        self.enforced != Some(false)
    }
}

/// The index parameters of a UNIQUE or PRIMARY KEY constraint.
#[derive(Clone, Debug, Default)]
pub struct IndexConstraint {
    /// Whether NULLS NOT DISTINCT was specified, so that NULLs count as equal.
    pub nulls_not_distinct: bool,
    /// Whether the last key column is marked WITHOUT OVERLAPS.
    pub without_overlaps: bool,
    pub include: Vec<Ident>,
    pub options: Vec<DefElem>,
    pub tablespace: Option<Ident>,
    /// The existing index named in USING INDEX.
    pub existing_index: Option<Ident>,
}

/// The REFERENCES clause of a foreign key.
#[derive(Clone, Debug)]
pub struct References {
    pub table: ObjectName,
    pub columns: Vec<Ident>,
    /// Whether the last referencing column is marked PERIOD.
    pub from_period: bool,
    /// Whether the last referenced column is marked PERIOD.
    pub references_period: bool,
    pub match_type: MatchType,
    pub on_update: ReferentialAction,
    pub on_delete: ReferentialAction,
    /// The columns listed in `ON DELETE SET NULL (columns)` or `SET DEFAULT (columns)`.
    pub on_delete_columns: Vec<Ident>,
}

/// The MATCH type of a foreign key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MatchType {
    #[default]
    Simple,
    Full,
}

/// The ON DELETE or ON UPDATE action of a foreign key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReferentialAction {
    #[default]
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

/// A constraint of the table.
#[derive(Clone, Debug)]
pub struct TableConstraint {
    pub name: Option<Ident>,
    pub kind: TableConstraintKind,
    pub attributes: ConstraintAttributes,
    pub pos: usize,
}

/// The kind of a table constraint, with its details.
#[derive(Clone, Debug)]
pub enum TableConstraintKind {
    NotNull {
        column: Ident,
    },
    Check {
        expr: Expr,
    },
    Unique {
        columns: Vec<Ident>,
        index: IndexConstraint,
    },
    PrimaryKey {
        columns: Vec<Ident>,
        index: IndexConstraint,
    },
    ForeignKey {
        columns: Vec<Ident>,
        references: References,
    },
    Exclude {
        method: Option<Ident>,
        /// The index elements of the exclusion constraint, each with its operator.
        elements: Vec<(IndexElement, OpName)>,
        index: IndexConstraint,
        where_clause: Option<Expr>,
    },
}

/// The PARTITION BY clause of a table.
#[derive(Clone, Debug)]
pub struct PartitionSpec {
    pub strategy: Ident,
    pub keys: Vec<IndexElement>,
    pub pos: usize,
}

/// The bound of a partition.
#[derive(Clone, Debug)]
pub struct PartitionBound {
    pub kind: PartitionBoundKind,
    pub pos: usize,
}

/// The kind of a partition bound: DEFAULT, or a form of FOR VALUES.
#[derive(Clone, Debug)]
pub enum PartitionBoundKind {
    Default,
    In(Vec<Expr>),
    Range { from: Vec<Expr>, to: Vec<Expr> },
    Hash { modulus: i32, remainder: i32 },
}

/// An ALTER TABLE statement, or the same syntax applied to a view, index, sequence or type.
#[derive(Clone, Debug)]
pub struct AlterTable {
    pub object: ObjectType,
    pub if_exists: bool,
    pub relation: RelationName,
    pub commands: Vec<AlterTableCommand>,
    /// Whether ALTER TYPE has CASCADE, so that tables created with `OF type` are altered as well.
    pub cascade: bool,
    /// Whether this is ALTER TABLE CONCURRENTLY.
    pub concurrently: bool,
}

/// One action of ALTER TABLE.
#[derive(Clone, Debug)]
pub enum AlterTableCommand {
    AddColumn {
        if_not_exists: bool,
        column: ColumnDef,
    },
    DropColumn {
        if_exists: bool,
        name: Ident,
        behavior: DropBehavior,
    },
    /// Changes a column's type (ALTER COLUMN ... TYPE).
    AlterType {
        name: Ident,
        type_name: TypeName,
        collation: Option<ObjectName>,
        using: Option<Expr>,
    },
    SetDefault {
        name: Ident,
        expr: Expr,
    },
    DropDefault {
        name: Ident,
    },
    SetNotNull {
        name: Ident,
    },
    DropNotNull {
        name: Ident,
    },
    SetExpression {
        name: Ident,
        expr: Expr,
    },
    DropExpression {
        name: Ident,
        if_exists: bool,
    },
    /// Sets a column's statistics target (SET STATISTICS). The column is given by name or, for an index, by number.
    SetStatistics {
        name: Option<Ident>,
        number: Option<i32>,
        target: i32,
    },
    SetStorage {
        name: Ident,
        storage: Ident,
    },
    SetCompression {
        name: Ident,
        method: Ident,
    },
    SetColumnOptions {
        name: Ident,
        options: Vec<DefElem>,
    },
    ResetColumnOptions {
        name: Ident,
        options: Vec<DefElem>,
    },
    AddIdentity {
        name: Ident,
        always: bool,
        options: Vec<SequenceOption>,
    },
    SetIdentity {
        name: Ident,
        always: Option<bool>,
        options: Vec<SequenceOption>,
    },
    DropIdentity {
        name: Ident,
        if_exists: bool,
    },
    AddConstraint(TableConstraint),
    AlterConstraint {
        name: Ident,
        inherit: bool,
        attributes: ConstraintAttributes,
    },
    ValidateConstraint {
        name: Ident,
    },
    DropConstraint {
        name: Ident,
        if_exists: bool,
        behavior: DropBehavior,
    },
    OwnerTo(RoleSpec),
    ClusterOn {
        index: Ident,
    },
    SetWithoutCluster,
    SetLogged,
    SetUnlogged,
    SetWithoutOids,
    /// Changes the table's access method (SET ACCESS METHOD). `None` means DEFAULT.
    SetAccessMethod(Option<Ident>),
    SetTablespace(Ident),
    SetOptions(Vec<DefElem>),
    ResetOptions(Vec<DefElem>),
    Inherit(ObjectName),
    NoInherit(ObjectName),
    OfType(TypeName),
    NotOf,
    /// Changes the OPTIONS of a foreign table, or of one of its columns.
    ForeignOptions {
        column: Option<Ident>,
        options: Vec<super::ForeignOption>,
    },
    ReplicaIdentity(ReplicaIdentity),
    /// Enables or disables triggers.
    SetTriggerState {
        name: TriggerTarget,
        state: TriggerState,
    },
    /// Enables or disables a rule.
    SetRuleState {
        name: Ident,
        state: TriggerState,
    },
    RowSecurity {
        enable: bool,
    },
    ForceRowSecurity {
        force: bool,
    },
    AttachPartition {
        partition: ObjectName,
        bound: Option<PartitionBound>,
    },
    DetachPartition {
        partition: ObjectName,
        concurrently: bool,
        finalize: bool,
    },
}

/// The REPLICA IDENTITY setting of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaIdentity {
    Default,
    Full,
    Nothing,
    Index(Ident),
}

/// The triggers that ENABLE or DISABLE TRIGGER applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerTarget {
    Named(Ident),
    All,
    User,
}

/// The firing state of a trigger or rule, as set by ENABLE, DISABLE, ENABLE ALWAYS or ENABLE REPLICA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerState {
    Enabled,
    Disabled,
    Always,
    Replica,
}

impl TriggerState {
    /// The state's one-letter code in the catalogs.
    pub fn catalog_code(self) -> char {
        match self {
            TriggerState::Enabled => 'O',
            TriggerState::Disabled => 'D',
            TriggerState::Always => 'A',
            TriggerState::Replica => 'R',
        }
    }
}
