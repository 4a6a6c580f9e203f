//! A record of a statement's catalog changes, kept for event triggers.

use super::{ObjectAddress, ObjectIdentity};

/// The objects that one statement has created, altered and dropped.
#[derive(Debug, Default)]
pub struct DdlJournal {
    /// The statement's command tag.
    pub command_tag: String,
    /// The objects whose catalog rows were written, in order, each with whether it was newly created.
    pub written_objects: Vec<(ObjectAddress, bool)>,
    /// The dropped objects, each listed before its dependents.
    pub dropped_objects: Vec<DroppedObject>,
    /// The indexes that REINDEX has rebuilt.
    pub rebuilt_indexes: Vec<ObjectAddress>,
    /// The objects affected by the subcommands of CREATE SCHEMA, each with its command tag.
    pub schema_elements: Vec<(String, ObjectAddress)>,
}

/// A dropped object, as reported to event triggers.
#[derive(Debug)]
pub struct DroppedObject {
    /// The object's address.
    pub address: ObjectAddress,
    /// The object's identity, captured before the drop.
    pub identity: ObjectIdentity,
    /// Whether the statement named the object directly.
    pub is_named_in_statement: bool,
    /// Whether the object was dropped because of a normal dependency on another dropped object.
    pub normal: bool,
}
