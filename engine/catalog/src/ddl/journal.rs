//! A record of a statement's catalog changes, kept for event triggers.

use super::{Identity, ObjectAddress};

/// The objects that one statement has created, altered and dropped.
#[derive(Debug, Default)]
pub struct Journal {
    /// The statement's command tag.
    pub tag: String,
    /// The objects whose catalog rows were written, in order, each with whether it was newly created.
    pub written: Vec<(ObjectAddress, bool)>,
    /// The dropped objects, each listed before its dependents.
    pub dropped: Vec<DroppedObject>,
    /// The indexes that REINDEX has rebuilt.
    pub reindexed: Vec<ObjectAddress>,
    /// The objects affected by the subcommands of CREATE SCHEMA, each with its command tag.
    pub elements: Vec<(String, ObjectAddress)>,
}

/// A dropped object, as reported to event triggers.
#[derive(Debug)]
pub struct DroppedObject {
    /// The object's address.
    pub address: ObjectAddress,
    /// The object's identity, captured before the drop.
    pub identity: Identity,
    /// Whether the statement named the object directly.
    pub original: bool,
    /// Whether the object was reached through a normal dependency.
    pub normal: bool,
}
