//! What a statement has done to the catalogs, noted while event triggers may ask.

use super::{Identity, ObjectAddress};

/// The objects that one statement has made, changed and dropped.
#[derive(Debug, Default)]
pub struct Journal {
    /// The statement's command tag.
    pub tag: String,
    /// Objects whose own rows were written, in order, and whether they are new.
    pub written: Vec<(ObjectAddress, bool)>,
    /// Each object before those that depended on it.
    pub dropped: Vec<DroppedObject>,
    /// The indexes that REINDEX has rebuilt.
    pub reindexed: Vec<ObjectAddress>,
    /// What the elements of CREATE SCHEMA have done, with the command tags.
    pub elements: Vec<(String, ObjectAddress)>,
}

/// An object that is gone.
#[derive(Debug)]
pub struct DroppedObject {
    /// Which it was.
    pub address: ObjectAddress,
    /// What it was called.
    pub identity: Identity,
    /// The statement named it.
    pub original: bool,
    /// A normal dependency led to it.
    pub normal: bool,
}
