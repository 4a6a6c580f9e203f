//! Statements on collations, operator classes and operator families.

#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::{DefElem, Ident, ObjectName, ObjectRef, TypeName};

/// A statement on a collation, operator class or operator family. An operator class or family is identified by its name
/// together with its access method.
#[derive(Clone, Debug)]
pub enum CollationOrOpclassStatement {
    /// A CREATE COLLATION statement. `FROM other` is represented as an option.
    CreateCollation {
        name: ObjectName,
        if_not_exists: bool,
        options: Vec<DefElem>,
    },
    RefreshCollation(ObjectName),
    RefreshDatabase(Ident),
    CreateClass(Box<CreateOperatorClass>),
    CreateFamily(ObjectRef),
    AddToFamily(ObjectRef, Vec<FamilyMember>),
    DropFromFamily(ObjectRef, Vec<FamilyMember>),
}

/// A CREATE OPERATOR CLASS statement.
#[derive(Clone, Debug)]
pub struct CreateOperatorClass {
    pub class: ObjectRef,
    pub is_default: bool,
    pub input: TypeName,
    pub family: Option<ObjectName>,
    pub members: Vec<FamilyMember>,
    pub storage: Option<TypeName>,
}

/// An `OPERATOR n ...` or `FUNCTION n ...` item of an operator class or family.
#[derive(Clone, Debug)]
pub struct FamilyMember {
    pub is_operator: bool,
    pub number: i32,
    /// The operand types, if specified.
    pub types: Vec<TypeName>,
    /// The operator or function. `None` for DROP.
    pub object: Option<ObjectRef>,
    /// The operator family named in FOR ORDER BY, for an ordering operator.
    pub sort_family: Option<ObjectName>,
}

impl CollationOrOpclassStatement {
    /// Returns the statement's command tag.
    pub fn command_tag(&self) -> &'static str {
        match self {
            Self::CreateCollation { .. } => "CREATE COLLATION",
            Self::RefreshCollation(_) => "ALTER COLLATION",
            Self::RefreshDatabase(_) => "ALTER DATABASE",
            Self::CreateClass(_) => "CREATE OPERATOR CLASS",
            Self::CreateFamily(_) => "CREATE OPERATOR FAMILY",
            Self::AddToFamily(..) | Self::DropFromFamily(..) => "ALTER OPERATOR FAMILY",
        }
    }
}
