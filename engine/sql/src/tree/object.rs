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
    /// The words in the statement's command tag: `DROP TABLE`, `ALTER TABLE`.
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

/// A role as a statement names it.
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
    /// `None` is PASSWORD NULL.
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

/// GRANT and REVOKE on objects.
#[derive(Clone, Debug)]
pub struct Grant {
    pub is_grant: bool,
    /// The privileges. An empty list means ALL PRIVILEGES.
    pub privileges: Vec<Privilege>,
    pub object: ObjectType,
    pub target: GrantTarget,
    pub grantees: Vec<RoleSpec>,
    /// WITH GRANT OPTION, or REVOKE GRANT OPTION FOR.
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
    /// ALL TABLES IN SCHEMA.
    AllInSchema(Vec<Ident>),
}

/// GRANT role TO role.
#[derive(Clone, Debug)]
pub struct GrantRole {
    pub is_grant: bool,
    pub roles: Vec<Ident>,
    pub grantees: Vec<RoleSpec>,
    /// REVOKE ... OPTION FOR sets one of the three membership options to `Some(false)`.
    pub admin_option: Option<bool>,
    pub inherit_option: Option<bool>,
    pub set_option: Option<bool>,
    pub granted_by: Option<RoleSpec>,
    pub behavior: DropBehavior,
}

/// ALTER DEFAULT PRIVILEGES.
#[derive(Clone, Debug)]
pub struct AlterDefaultPrivileges {
    pub schemas: Vec<Ident>,
    pub roles: Vec<RoleSpec>,
    pub action: Grant,
}

/// DROP of anything but roles and databases.
#[derive(Clone, Debug)]
pub struct Drop {
    pub object: ObjectType,
    pub targets: Vec<ObjectRef>,
    pub if_exists: bool,
    pub behavior: DropBehavior,
    pub concurrently: bool,
}

/// An object, with arguments where a name is not enough.
#[derive(Clone, Debug)]
pub struct ObjectRef {
    pub name: ObjectName,
    /// Argument types of a function or operator; `None` when they were left out.
    pub args: Option<Vec<FunctionParameter>>,
    /// The relation of a trigger, rule or policy; the method of an operator class.
    pub parent: Option<ObjectName>,
}

impl ObjectRef {
    /// Builds a reference to an object that is identified by its name alone.
    pub fn named(name: ObjectName) -> Self {
        ObjectRef { name, args: None, parent: None }
    }
}

/// ALTER ... RENAME.
#[derive(Clone, Debug)]
pub struct Rename {
    /// The type of the object being renamed.
    pub object: ObjectType,
    /// For columns and constraints, the kind of relation named in the statement.
    pub relation_kind: ObjectType,
    pub target: ObjectRef,
    /// The column, attribute or constraint.
    pub subname: Option<Ident>,
    pub new_name: Ident,
    pub if_exists: bool,
    /// ONLY: do not recurse to child tables.
    pub only: bool,
    pub behavior: DropBehavior,
}

/// The object of a COMMENT statement.
#[derive(Clone, Debug)]
pub enum CommentTarget {
    Object(ObjectRef),
    /// COMMENT ON TYPE and DOMAIN.
    Type(TypeName),
    /// COMMENT ON CONSTRAINT c ON DOMAIN d.
    DomainConstraint {
        constraint: Ident,
        domain: TypeName,
    },
    /// COMMENT ON CAST.
    Cast {
        source: TypeName,
        target: TypeName,
    },
    LargeObject(String),
    Transform(TransformName),
}

/// `FOR type LANGUAGE language`.
#[derive(Clone, Debug)]
pub struct TransformName {
    pub type_name: TypeName,
    pub language: Ident,
}
