//! Utility statements, which are executed without planning.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::expr::*;
use super::object::*;
use super::query::*;
use super::routine::*;
use super::session::*;
use super::statement::Statement;
use super::table::*;
use std::ops::Range;

/// A utility statement: any statement other than SELECT, INSERT, UPDATE, DELETE and MERGE.
#[derive(Clone, Debug)]
pub enum UtilityStatement {
    Transaction(TransactionStatement),
    CreateTable(CreateTable),
    /// A CREATE TABLE AS, SELECT INTO or CREATE MATERIALIZED VIEW statement.
    CreateTableAs(CreateTableAs),
    AlterTable(AlterTable),
    CreateIndex(CreateIndex),
    CreateView(CreateView),
    RefreshMaterializedView {
        concurrently: bool,
        name: ObjectName,
        with_data: bool,
    },
    CreateSequence(CreateSequence),
    AlterSequence(AlterSequence),
    CreateSchema(CreateSchema),
    CreateDatabase {
        name: Ident,
        options: Vec<DefElem>,
    },
    AlterDatabase {
        name: Ident,
        options: Vec<DefElem>,
    },
    /// An `ALTER DATABASE name SET TABLESPACE` statement.
    AlterDatabaseTablespace {
        name: Ident,
        tablespace: Ident,
    },
    /// An ALTER SYSTEM SET or RESET statement.
    AlterSystem(SetStatement),
    /// An `ALTER DATABASE name SET` or `RESET` statement.
    AlterDatabaseSet {
        name: Ident,
        setting: SetStatement,
    },
    DropDatabase {
        name: Ident,
        if_exists: bool,
        force: bool,
    },
    CreateRole {
        kind: RoleKind,
        name: RoleSpec,
        options: Vec<RoleOption>,
    },
    AlterRole {
        role: RoleSpec,
        options: Vec<RoleOption>,
    },
    /// An `ALTER ROLE name [IN DATABASE db] SET` or `RESET` statement. `role` is `None` for ALL.
    AlterRoleSet {
        role: Option<RoleSpec>,
        database: Option<Ident>,
        setting: SetStatement,
    },
    /// An `ALTER GROUP name ADD USER` or `DROP USER` statement.
    AlterGroup {
        group: RoleSpec,
        is_add: bool,
        members: Vec<RoleSpec>,
    },
    DropRole {
        roles: Vec<RoleSpec>,
        if_exists: bool,
    },
    ReassignOwned {
        roles: Vec<RoleSpec>,
        new_role: RoleSpec,
    },
    DropOwned {
        roles: Vec<RoleSpec>,
        behavior: DropBehavior,
    },
    Grant(Grant),
    GrantRole(GrantRole),
    AlterDefaultPrivileges(AlterDefaultPrivileges),
    Drop(Drop),
    CreateAggregate(CreateAggregate),
    CreateOperator(CreateOperator),
    TextSearch(super::TextSearch),
    /// An `ALTER OPERATOR ... SET` statement.
    AlterOperator {
        target: ObjectRef,
        options: Vec<DefElem>,
    },
    CreateCast(CreateCast),
    CollationOrOpclass(Box<super::CollationOrOpclassStatement>),
    /// A SECURITY LABEL statement.
    SecurityLabel {
        provider: Option<String>,
        object: ObjectType,
        target: CommentTarget,
        label: Option<String>,
    },
    DropCast {
        source: TypeName,
        target: TypeName,
        if_exists: bool,
        behavior: DropBehavior,
    },
    /// An `ALTER ... RENAME` statement.
    Rename(Rename),
    /// An `ALTER ... SET SCHEMA` statement.
    AlterObjectSchema {
        object: ObjectType,
        target: ObjectRef,
        if_exists: bool,
        new_schema: Ident,
    },
    /// ALTER ... OWNER TO, for objects that ALTER TABLE's grammar does not cover.
    AlterOwner {
        object: ObjectType,
        target: ObjectRef,
        new_owner: RoleSpec,
    },
    Comment {
        object: ObjectType,
        target: CommentTarget,
        text: Option<String>,
    },
    Set(SetStatement),
    /// A SHOW statement. `name` is `None` for SHOW ALL.
    Show {
        name: Option<String>,
    },
    Explain(Explain),
    Prepare {
        name: Ident,
        types: Vec<TypeName>,
        statement: Box<Statement>,
    },
    Execute(Execute),
    /// A DEALLOCATE statement. `name` is `None` for DEALLOCATE ALL.
    Deallocate {
        name: Option<Ident>,
    },
    DeclareCursor(DeclareCursor),
    Fetch(Fetch),
    /// A CLOSE statement. `name` is `None` for CLOSE ALL.
    ClosePortal {
        name: Option<Ident>,
    },
    Copy(Copy),
    Truncate {
        relations: Vec<RelationName>,
        restart_identity: bool,
        behavior: DropBehavior,
    },
    Vacuum(Vacuum),
    Cluster {
        verbose: bool,
        relation: Option<ObjectName>,
        index: Option<Ident>,
    },
    Repack(Repack),
    Reindex {
        kind: ReindexKind,
        options: Vec<DefElem>,
        name: Option<ObjectName>,
    },
    Lock {
        relations: Vec<RelationName>,
        mode: LockMode,
        nowait: bool,
    },
    Discard(DiscardTarget),
    Checkpoint,
    /// WAIT FOR LSN. A timeout of 0 means no timeout.
    WaitForLsn {
        lsn: String,
        timeout_ms: u32,
    },
    Load {
        file: String,
    },
    Listen {
        channel: Ident,
    },
    /// An UNLISTEN statement. `channel` is `None` for `UNLISTEN *`.
    Unlisten {
        channel: Option<Ident>,
    },
    Notify {
        channel: Ident,
        payload: Option<String>,
    },
    /// A SET CONSTRAINTS statement. `names` is empty for ALL.
    SetConstraints {
        names: Vec<ObjectName>,
        deferred: bool,
    },
    Do {
        language: Option<Ident>,
        body: String,
        /// Byte offset of the body's contents, if they appear verbatim in the statement.
        body_offset: Option<usize>,
    },
    Call(Box<FuncCall>),
    CreateTrigger(Box<CreateTrigger>),
    CreatePolicy(Box<super::CreatePolicy>),
    AlterPolicy(Box<super::Policy>),
    CreateType(CreateType),
    AlterEnum(AlterEnum),
    CreateDomain(CreateDomain),
    AlterDomain {
        name: ObjectName,
        command: AlterDomainCommand,
    },
    CreateFunction(Box<CreateFunction>),
    AlterFunction(AlterFunction),
    AlterExtension {
        name: Ident,
        action: Box<AlterExtension>,
    },
    /// A CREATE EXTENSION statement.
    CreateExtension {
        name: Ident,
        if_not_exists: bool,
        options: Vec<DefElem>,
    },
    Object(Box<super::ObjectStatement>),
    /// A PostgreSQL statement that is not implemented yet. Executing it fails with 0A000.
    NotImplemented {
        /// The statement's name, such as `CREATE TRIGGER`.
        statement_name: &'static str,
    },
}

/// The action of ALTER EXTENSION.
#[derive(Clone, Debug)]
pub enum AlterExtension {
    /// ALTER EXTENSION ... UPDATE, to the given version or, if `None`, to the default version.
    Update(Option<String>),
    SetSchema(Ident),
    /// Adds an object to the extension or removes it (ADD or DROP).
    Member {
        is_add: bool,
        object: ObjectType,
        target: CommentTarget,
    },
}

/// CASCADE or RESTRICT (the default).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DropBehavior {
    #[default]
    Restrict,
    Cascade,
}

/// A generic `name = value` option, as used by WITH (...), COPY, EXPLAIN and other statements.
#[derive(Clone, Debug)]
pub struct DefElem {
    /// The qualifier of the option's name, such as `toast` in `toast.autovacuum_enabled`.
    pub namespace: Option<Ident>,
    pub name: Ident,
    pub value: Option<DefValue>,
    pub pos: usize,
}

/// The value of an option.
#[derive(Clone, Debug)]
pub enum DefValue {
    Integer(i32),
    Number(String),
    String(String),
    /// A bare word or a type name.
    Type(TypeName),
    Operator(OpName),
    List(Vec<DefValue>),
    Star,
    None,
}

impl DefElem {
    /// The option's value as text, as PostgreSQL's `defGetString` gives it.
    pub fn value_text(&self) -> Option<String> {
        self.value.as_ref().map(DefValue::text)
    }
}

impl DefValue {
    /// The value as text.
    pub fn text(&self) -> String {
        match self {
            DefValue::Integer(i) => i.to_string(),
            DefValue::Number(s) | DefValue::String(s) => s.clone(),
            DefValue::Type(t) => t.name.to_dotted_string(),
            DefValue::Operator(o) => o.symbol.to_string(),
            DefValue::List(items) => items.iter().map(DefValue::text).collect::<Vec<_>>().join(", "),
            DefValue::Star => "*".into(),
            DefValue::None => "none".into(),
        }
    }
}

/// The target table of SELECT INTO or CREATE TABLE AS.
#[derive(Clone, Debug)]
pub struct IntoClause {
    pub name: ObjectName,
    pub columns: Vec<Ident>,
    pub persistence: Persistence,
    pub access_method: Option<Ident>,
    pub options: Vec<DefElem>,
    pub on_commit: OnCommit,
    pub tablespace: Option<Ident>,
}

/// A CREATE TABLE AS, SELECT INTO or CREATE MATERIALIZED VIEW statement.
#[derive(Clone, Debug)]
pub struct CreateTableAs {
    pub into: IntoClause,
    pub source: CreateTableAsSource,
    /// Whether the table is populated. False for WITH NO DATA.
    pub with_data: bool,
    pub if_not_exists: bool,
    /// Whether the statement is CREATE MATERIALIZED VIEW.
    pub materialized_view: bool,
    /// Whether the statement was written as SELECT INTO.
    pub select_into: bool,
    /// Byte range of the query in the query string.
    pub query_range: Range<usize>,
}

/// The source of the new table's rows.
#[derive(Clone, Debug)]
pub enum CreateTableAsSource {
    Query(Box<Query>),
    Execute(Execute),
}

/// A CREATE INDEX statement.
#[derive(Clone, Debug)]
pub struct CreateIndex {
    pub unique: bool,
    pub concurrently: bool,
    pub if_not_exists: bool,
    pub name: Option<Ident>,
    pub relation: RelationName,
    /// The index access method named in USING. `None` means `btree`.
    pub method: Option<Ident>,
    pub columns: Vec<IndexElement>,
    pub include: Vec<IndexElement>,
    pub nulls_not_distinct: bool,
    pub options: Vec<DefElem>,
    pub tablespace: Option<Ident>,
    pub where_clause: Option<Expr>,
}

/// A CREATE VIEW statement.
#[derive(Clone, Debug)]
pub struct CreateView {
    pub or_replace: bool,
    pub persistence: Persistence,
    pub recursive: bool,
    pub name: ObjectName,
    pub columns: Vec<Ident>,
    pub options: Vec<DefElem>,
    pub query: Box<Query>,
    /// Byte range of the query in the query string.
    pub query_range: Range<usize>,
    pub check_option: Option<CheckOption>,
}

/// The level of a view's WITH CHECK OPTION.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    Local,
    Cascaded,
}

/// A CREATE SEQUENCE statement.
#[derive(Clone, Debug)]
pub struct CreateSequence {
    pub name: ObjectName,
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub options: Vec<SequenceOption>,
}

/// An ALTER SEQUENCE statement.
#[derive(Clone, Debug)]
pub struct AlterSequence {
    pub name: ObjectName,
    pub if_exists: bool,
    pub options: Vec<SequenceOption>,
}

/// One option of a sequence.
#[derive(Clone, Debug)]
pub struct SequenceOption {
    pub kind: SequenceOptionKind,
    pub pos: usize,
}

/// The kind and value of a sequence option. Numbers are kept as text, so that a number too large for `int8` can be
/// rejected later.
#[derive(Clone, Debug)]
pub enum SequenceOptionKind {
    As(TypeName),
    Cache(String),
    Cycle(bool),
    Increment(String),
    /// The MAXVALUE option. `None` means NO MAXVALUE.
    MaxValue(Option<String>),
    /// The MINVALUE option. `None` means NO MINVALUE.
    MinValue(Option<String>),
    /// The column named in OWNED BY. `OWNED BY NONE` is represented as the unqualified name `none`.
    OwnedBy(ObjectName),
    SequenceName(ObjectName),
    Start(String),
    /// The RESTART option. `None` means RESTART without a value.
    Restart(Option<String>),
}

/// A CREATE SCHEMA statement.
#[derive(Clone, Debug)]
pub struct CreateSchema {
    pub name: Option<Ident>,
    pub if_not_exists: bool,
    pub authorization: Option<RoleSpec>,
    /// The statements nested in CREATE SCHEMA.
    pub elements: Vec<Statement>,
}

/// An EXPLAIN statement.
#[derive(Clone, Debug)]
pub struct Explain {
    pub options: Vec<DefElem>,
    pub statement: Box<Statement>,
}

/// An EXECUTE statement.
#[derive(Clone, Debug)]
pub struct Execute {
    pub name: Ident,
    pub params: Vec<Expr>,
}

/// A DECLARE CURSOR statement.
#[derive(Clone, Debug)]
pub struct DeclareCursor {
    pub name: Ident,
    pub binary: bool,
    /// SCROLL (true), NO SCROLL (false), or unspecified.
    pub scroll: Option<bool>,
    /// INSENSITIVE (true), ASENSITIVE (false), or unspecified.
    pub insensitive: Option<bool>,
    pub hold: bool,
    pub query: Box<Query>,
    /// Byte range of the query in the query string.
    pub query_range: Range<usize>,
}

/// A FETCH or MOVE statement.
#[derive(Clone, Debug)]
pub struct Fetch {
    pub is_move: bool,
    pub direction: FetchDirection,
    pub cursor: Ident,
}

/// The direction and count of FETCH or MOVE. Each count is kept as it was written, and ALL is represented as
/// `i64::MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchDirection {
    Forward(i64),
    Backward(i64),
    Absolute(i64),
    Relative(i64),
}

/// A COPY statement.
#[derive(Clone, Debug)]
pub struct Copy {
    pub source: CopySource,
    pub is_from: bool,
    /// Whether `filename` is a command to run (PROGRAM) rather than a file.
    pub is_program: bool,
    /// The file name or command. `None` means STDIN or STDOUT.
    pub filename: Option<String>,
    pub options: Vec<DefElem>,
    pub where_clause: Option<Expr>,
}

/// The relation or query that COPY reads or writes.
#[derive(Clone, Debug)]
pub enum CopySource {
    Relation {
        name: ObjectName,
        columns: Vec<Ident>,
    },
    /// A `COPY (query) TO` source. `statement` also holds the query's byte range in the query string.
    Query {
        statement: Box<Statement>,
    },
}

/// A VACUUM or ANALYZE statement.
#[derive(Clone, Debug)]
pub struct Vacuum {
    /// True for VACUUM, false for a standalone ANALYZE.
    pub is_vacuum: bool,
    pub options: Vec<DefElem>,
    pub relations: Vec<VacuumRelation>,
}

/// A relation to vacuum or analyze.
#[derive(Clone, Debug)]
pub struct VacuumRelation {
    pub only: bool,
    pub name: ObjectName,
    pub columns: Vec<Ident>,
}

/// A REPACK statement.
#[derive(Clone, Debug)]
pub struct Repack {
    pub options: Vec<DefElem>,
    /// The table, with the columns to analyze. `None` stands for all tables.
    pub relation: Option<VacuumRelation>,
    /// Whether the statement has USING INDEX. Without `index`, it means the one that each table is clustered on.
    pub using_index: bool,
    pub index: Option<Ident>,
}

/// The kind of object that REINDEX targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReindexKind {
    Index,
    Table,
    Schema,
    System,
    Database,
}

/// PostgreSQL's table lock modes, weakest first (lockdefs.h numbers them from 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockMode {
    AccessShare = 1,
    RowShare = 2,
    RowExclusive = 3,
    ShareUpdateExclusive = 4,
    Share = 5,
    ShareRowExclusive = 6,
    Exclusive = 7,
    AccessExclusive = 8,
}

/// The session state that a DISCARD statement releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardTarget {
    All,
    Plans,
    Sequences,
    Temp,
}
