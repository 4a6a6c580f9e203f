//! Objects, roles and privileges: DROP, GRANT, RENAME, COMMENT.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::expr::*;
use super::routine::FunctionParameter;
use super::utility::DropBehavior;

/// Kinds of object that DROP, ALTER and COMMENT name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ObjectType {
    AccessMethod,
    Aggregate,
    Cast,
    Collation,
    Column,
    Constraint,
    Conversion,
    Database,
    Domain,
    DomainConstraint,
    EventTrigger,
    Extension,
    ForeignDataWrapper,
    ForeignServer,
    ForeignTable,
    Function,
    Index,
    Language,
    LargeObject,
    MaterializedView,
    Operator,
    OperatorClass,
    OperatorFamily,
    Parameter,
    Policy,
    Procedure,
    Publication,
    Role,
    Routine,
    Rule,
    Schema,
    Sequence,
    Statistics,
    Subscription,
    Table,
    TableConstraint,
    Tablespace,
    Transform,
    Trigger,
    TextSearchConfiguration,
    TextSearchDictionary,
    TextSearchParser,
    TextSearchTemplate,
    Type,
    UserMapping,
    View,
}

impl ObjectType {
    /// The object type as it appears in a command tag, such as `TABLE` in `DROP TABLE`.
    pub fn tag_name(self) -> &'static str {
        use ObjectType as O;
        match self {
            O::AccessMethod => "ACCESS METHOD",
            O::Aggregate => "AGGREGATE",
            O::Cast => "CAST",
            O::Collation => "COLLATION",
            O::Column | O::Table | O::TableConstraint | O::Constraint => "TABLE",
            O::Conversion => "CONVERSION",
            O::Database => "DATABASE",
            O::Domain | O::DomainConstraint => "DOMAIN",
            O::EventTrigger => "EVENT TRIGGER",
            O::Extension => "EXTENSION",
            O::ForeignDataWrapper => "FOREIGN DATA WRAPPER",
            O::ForeignServer => "SERVER",
            O::ForeignTable => "FOREIGN TABLE",
            O::Function => "FUNCTION",
            O::Index => "INDEX",
            O::Language => "LANGUAGE",
            O::LargeObject => "LARGE OBJECT",
            O::MaterializedView => "MATERIALIZED VIEW",
            O::Operator => "OPERATOR",
            O::OperatorClass => "OPERATOR CLASS",
            O::OperatorFamily => "OPERATOR FAMILY",
            O::Policy => "POLICY",
            O::Procedure => "PROCEDURE",
            O::Publication => "PUBLICATION",
            O::Role => "ROLE",
            O::Routine => "ROUTINE",
            O::Rule => "RULE",
            O::Schema => "SCHEMA",
            O::Sequence => "SEQUENCE",
            O::Statistics => "STATISTICS",
            O::Subscription => "SUBSCRIPTION",
            O::Tablespace => "TABLESPACE",
            O::Parameter => "PARAMETER",
            O::Transform => "TRANSFORM",
            O::Trigger => "TRIGGER",
            O::TextSearchConfiguration => "TEXT SEARCH CONFIGURATION",
            O::TextSearchDictionary => "TEXT SEARCH DICTIONARY",
            O::TextSearchParser => "TEXT SEARCH PARSER",
            O::TextSearchTemplate => "TEXT SEARCH TEMPLATE",
            O::Type => "TYPE",
            O::UserMapping => "USER MAPPING",
            O::View => "VIEW",
        }
    }
}

/// A reference to a role: its name, or a keyword such as CURRENT_USER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleSpec {
    Name(Ident),
    CurrentRole,
    CurrentUser,
    SessionUser,
    Public,
}

/// Whether the statement was spelled CREATE ROLE, CREATE USER or CREATE GROUP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    Role,
    User,
    Group,
}

/// An option of CREATE ROLE and ALTER ROLE.
#[derive(Clone, Debug)]
pub struct RoleOption {
    pub kind: RoleOptionKind,
    pub pos: usize,
}

/// The kind and value of the option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleOptionKind {
    /// The PASSWORD option. `None` means PASSWORD NULL.
    Password(Option<String>),
    Superuser(bool),
    CreateDb(bool),
    CreateRole(bool),
    Inherit(bool),
    Login(bool),
    Replication(bool),
    BypassRls(bool),
    ConnectionLimit(i32),
    ValidUntil(String),
    InRole(Vec<RoleSpec>),
    RoleMembers(Vec<RoleSpec>),
    Admin(Vec<RoleSpec>),
    SysId(i32),
}

/// A GRANT or REVOKE of privileges on objects.
#[derive(Clone, Debug)]
pub struct Grant {
    pub is_grant: bool,
    /// The privileges. An empty list means ALL PRIVILEGES.
    pub privileges: Vec<Privilege>,
    pub object: ObjectType,
    pub target: GrantTarget,
    pub grantees: Vec<RoleSpec>,
    /// Whether WITH GRANT OPTION was specified, or GRANT OPTION FOR in a REVOKE.
    pub grant_option: bool,
    pub granted_by: Option<RoleSpec>,
    pub behavior: DropBehavior,
}

/// A privilege, optionally restricted to columns.
#[derive(Clone, Debug)]
pub struct Privilege {
    /// The privilege name. `None` means ALL on the listed columns.
    pub name: Option<Ident>,
    pub columns: Vec<Ident>,
}

/// The objects that GRANT or REVOKE applies to.
#[derive(Clone, Debug)]
pub enum GrantTarget {
    Objects(Vec<ObjectRef>),
    /// All objects of the given type in these schemas, as in ALL TABLES IN SCHEMA.
    AllInSchema(Vec<Ident>),
}

/// A GRANT or REVOKE of role membership.
#[derive(Clone, Debug)]
pub struct GrantRole {
    pub is_grant: bool,
    pub roles: Vec<Ident>,
    pub grantees: Vec<RoleSpec>,
    /// The ADMIN option of the membership, if specified. `REVOKE ADMIN OPTION FOR` sets it to `Some(false)`.
    pub admin_option: Option<bool>,
    pub inherit_option: Option<bool>,
    pub set_option: Option<bool>,
    pub granted_by: Option<RoleSpec>,
    pub behavior: DropBehavior,
}

/// An ALTER DEFAULT PRIVILEGES statement.
#[derive(Clone, Debug)]
pub struct AlterDefaultPrivileges {
    pub schemas: Vec<Ident>,
    pub roles: Vec<RoleSpec>,
    pub action: Grant,
}

/// A DROP statement, for any object other than a role or a database.
#[derive(Clone, Debug)]
pub struct Drop {
    pub object: ObjectType,
    pub targets: Vec<ObjectRef>,
    pub if_exists: bool,
    pub behavior: DropBehavior,
    pub concurrently: bool,
}

/// A reference to a database object: its name, plus argument types or a parent object where the name alone does not
/// identify it.
#[derive(Clone, Debug)]
pub struct ObjectRef {
    pub name: ObjectName,
    /// Argument types of a function or operator; `None` when they were left out.
    pub args: Option<Vec<FunctionParameter>>,
    /// The table that a trigger, rule or policy belongs to, or the access method that an operator class belongs to.
    pub parent: Option<ObjectName>,
}

impl ObjectRef {
    /// Builds a reference to an object that is identified by its name alone.
    pub fn from_name(name: ObjectName) -> Self {
        ObjectRef { name, args: None, parent: None }
    }
}

/// An `ALTER ... RENAME` statement.
#[derive(Clone, Debug)]
pub struct Rename {
    /// The type of the object being renamed.
    pub object: ObjectType,
    /// For columns and constraints, the kind of relation named in the statement.
    pub relation_kind: ObjectType,
    pub target: ObjectRef,
    /// The current name of the column, attribute or constraint being renamed.
    pub subname: Option<Ident>,
    pub new_name: Ident,
    pub if_exists: bool,
    /// Whether ONLY was specified, so that child tables are not affected.
    pub only: bool,
    pub behavior: DropBehavior,
}

/// The object of a COMMENT statement.
#[derive(Clone, Debug)]
pub enum CommentTarget {
    Object(ObjectRef),
    /// The type or domain of COMMENT ON TYPE or COMMENT ON DOMAIN.
    Type(TypeName),
    /// A domain's constraint, as in `COMMENT ON CONSTRAINT c ON DOMAIN d`.
    DomainConstraint {
        constraint: Ident,
        domain: TypeName,
    },
    /// A cast, identified by its source and target types.
    Cast {
        source: TypeName,
        target: TypeName,
    },
    LargeObject(String),
    Transform(TransformName),
}

/// Identifies a transform: `FOR type LANGUAGE language`.
#[derive(Clone, Debug)]
pub struct TransformName {
    pub type_name: TypeName,
    pub language: Ident,
}
