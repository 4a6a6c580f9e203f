//! Rules, event triggers, publications, foreign data, statistics objects and tablespaces.

#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::*;

/// A statement on a rule, event trigger, publication, subscription, foreign data object, statistics object, tablespace
/// or similar object. DROP, RENAME, OWNER TO and COMMENT use the generic nodes instead.
#[derive(Clone, Debug)]
pub enum ObjectStatement {
    CreateRule(Box<CreateRule>),
    CreateEventTrigger {
        name: Ident,
        event: Ident,
        filters: Vec<(Ident, Vec<String>)>,
        function: ObjectName,
    },
    AlterEventTrigger {
        name: Ident,
        state: TriggerState,
    },
    CreatePublication {
        name: Ident,
        all_tables: bool,
        members: Vec<PublicationObject>,
        options: Vec<DefElem>,
    },
    AlterPublicationOptions {
        name: Ident,
        options: Vec<DefElem>,
    },
    AlterPublication {
        name: Ident,
        action: ListAction,
        members: Vec<PublicationObject>,
    },
    CreateWrapper(ForeignDataWrapper),
    AlterWrapper(ForeignDataWrapper),
    CreateServer {
        if_not_exists: bool,
        kind: Option<String>,
        wrapper: Ident,
        server: ForeignServer,
    },
    AlterServer(ForeignServer),
    /// A CREATE, ALTER or DROP USER MAPPING statement.
    UserMapping(UserMapping),
    CreateForeignTable {
        table: Box<CreateTable>,
        server: Ident,
        options: Vec<ForeignOption>,
    },
    ImportForeignSchema(ImportForeignSchema),
    Subscription {
        name: Ident,
        action: SubscriptionAction,
        options: Vec<DefElem>,
    },
    CreateStatistics(CreateStatistics),
    /// An `ALTER TYPE ... SET (...)` statement.
    AlterBaseType {
        name: ObjectName,
        options: Vec<DefElem>,
    },
    /// A CREATE ACCESS METHOD statement.
    CreateAccessMethod {
        name: Ident,
        for_tables: bool,
        handler: ObjectName,
    },
    /// A CREATE CONVERSION statement.
    CreateConversion {
        name: ObjectName,
        default: bool,
        source_and_target_encodings: [String; 2],
        function: ObjectName,
    },
    /// CREATE LANGUAGE with a handler, and optionally an inline handler and a validator.
    CreateLanguage {
        name: Ident,
        or_replace: bool,
        trusted: bool,
        functions: [Option<ObjectName>; 3],
    },
    AlterStatistics {
        name: ObjectName,
        if_exists: bool,
        target: i32,
    },
    CreateTablespace {
        name: Ident,
        owner: Option<RoleSpec>,
        location: String,
        options: Vec<DefElem>,
    },
    AlterTablespace {
        name: Ident,
        options: Vec<DefElem>,
        reset: bool,
    },
    DropTablespace {
        name: Ident,
        if_exists: bool,
    },
    CreateTransform {
        name: TransformName,
        or_replace: bool,
        /// The transform's FROM SQL and TO SQL functions, in that order.
        functions: Box<[Option<ObjectRef>; 2]>,
    },
    DropTransform {
        name: TransformName,
        if_exists: bool,
        behavior: DropBehavior,
    },
    /// An ALTER TABLE ALL IN TABLESPACE statement.
    MoveAllInTablespace {
        object: ObjectType,
        from: Ident,
        owners: Vec<RoleSpec>,
        to: Ident,
        nowait: bool,
    },
}

/// A CREATE RULE statement.
#[derive(Clone, Debug)]
pub struct CreateRule {
    pub or_replace: bool,
    pub name: Ident,
    /// The event, encoded as in `pg_rewrite.ev_type`.
    pub event: char,
    pub relation: ObjectName,
    pub condition: Option<Expr>,
    pub instead: bool,
    pub actions: Vec<Statement>,
}

/// A table or schema named in a publication.
#[derive(Clone, Debug)]
pub enum PublicationObject {
    Table {
        name: RelationName,
        columns: Vec<Ident>,
        filter: Option<Box<Expr>>,
    },
    /// All tables of a schema. `None` means CURRENT_SCHEMA.
    Schema(Option<Ident>),
}

/// The action of CREATE, ALTER or DROP SUBSCRIPTION.
#[derive(Clone, Debug)]
pub enum SubscriptionAction {
    Create { connection: String, publications: Vec<Ident> },
    Connection(String),
    Publications(ListAction, Vec<Ident>),
    Refresh,
    Enable(bool),
    Set,
    Skip,
    Drop { if_exists: bool },
}

/// An IMPORT FOREIGN SCHEMA statement.
#[derive(Clone, Debug)]
pub struct ImportForeignSchema {
    pub schema: Ident,
    /// Whether `tables` comes from LIMIT TO rather than EXCEPT.
    pub is_limit_to: bool,
    pub tables: Vec<Ident>,
    pub server: Ident,
    pub into: Ident,
    pub options: Vec<ForeignOption>,
}

/// An ADD, SET or DROP action on a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListAction {
    Add,
    Set,
    Drop,
}

/// An entry of OPTIONS (...).
#[derive(Clone, Debug, PartialEq)]
pub struct ForeignOption {
    pub action: ListAction,
    pub name: Ident,
    pub value: String,
}

/// The clauses of CREATE or ALTER FOREIGN DATA WRAPPER. A handler or validator of `Some(None)` means NO HANDLER or NO
/// VALIDATOR.
#[derive(Clone, Debug)]
pub struct ForeignDataWrapper {
    pub name: Ident,
    pub handler: Option<Option<ObjectName>>,
    pub validator: Option<Option<ObjectName>>,
    pub options: Vec<ForeignOption>,
}

/// The clauses common to CREATE SERVER and ALTER SERVER.
#[derive(Clone, Debug)]
pub struct ForeignServer {
    pub name: Ident,
    pub version: Option<Option<String>>,
    pub options: Vec<ForeignOption>,
}

/// A user mapping to add, change or drop.
#[derive(Clone, Debug)]
pub struct UserMapping {
    pub action: ListAction,
    /// Whether IF EXISTS or IF NOT EXISTS was specified.
    pub has_if_exists_or_not_exists: bool,
    pub user: RoleSpec,
    pub server: Ident,
    pub options: Vec<ForeignOption>,
}

/// A CREATE STATISTICS statement.
#[derive(Clone, Debug)]
pub struct CreateStatistics {
    pub name: Option<ObjectName>,
    pub if_not_exists: bool,
    pub kinds: Vec<Ident>,
    pub keys: Vec<Expr>,
    pub table: ObjectName,
}

impl ObjectStatement {
    /// Returns the statement's command tag.
    pub fn command_tag(&self) -> String {
        use ObjectType as O;
        let (verb, object) = match self {
            Self::CreateRule(_) => ("CREATE", O::Rule),
            Self::CreateEventTrigger { .. } => ("CREATE", O::EventTrigger),
            Self::AlterEventTrigger { .. } => ("ALTER", O::EventTrigger),
            Self::CreatePublication { .. } => ("CREATE", O::Publication),
            Self::AlterPublicationOptions { .. } | Self::AlterPublication { .. } => ("ALTER", O::Publication),
            Self::Subscription { action: SubscriptionAction::Create { .. }, .. } => {
                ("CREATE", O::Subscription)
            }
            Self::Subscription { action: SubscriptionAction::Drop { .. }, .. } => ("DROP", O::Subscription),
            Self::Subscription { .. } => ("ALTER", O::Subscription),
            Self::CreateWrapper(_) => ("CREATE", O::ForeignDataWrapper),
            Self::AlterWrapper(_) => ("ALTER", O::ForeignDataWrapper),
            Self::CreateServer { .. } => ("CREATE", O::ForeignServer),
            Self::AlterServer(_) => ("ALTER", O::ForeignServer),
            Self::UserMapping(mapping) => {
                (["CREATE", "ALTER", "DROP"][mapping.action as usize], O::UserMapping)
            }
            Self::CreateForeignTable { .. } => ("CREATE", O::ForeignTable),
            Self::ImportForeignSchema { .. } => ("IMPORT FOREIGN", O::Schema),
            Self::CreateAccessMethod { .. } => ("CREATE", O::AccessMethod),
            Self::CreateConversion { .. } => ("CREATE", O::Conversion),
            Self::CreateLanguage { .. } => ("CREATE", O::Language),
            Self::AlterBaseType { .. } => ("ALTER", O::Type),
            Self::CreateStatistics(_) => ("CREATE", O::Statistics),
            Self::AlterStatistics { .. } => ("ALTER", O::Statistics),
            Self::CreateTablespace { .. } => ("CREATE", O::Tablespace),
            Self::AlterTablespace { .. } => ("ALTER", O::Tablespace),
            Self::DropTablespace { .. } => ("DROP", O::Tablespace),
            Self::CreateTransform { .. } => ("CREATE", O::Transform),
            Self::DropTransform { .. } => ("DROP", O::Transform),
            Self::MoveAllInTablespace { object, .. } => ("ALTER", *object),
        };
        format!("{verb} {}", object.tag_name())
    }
}

impl From<ObjectStatement> for UtilityStatement {
    fn from(statement: ObjectStatement) -> Self {
        UtilityStatement::Object(Box::new(statement))
    }
}
