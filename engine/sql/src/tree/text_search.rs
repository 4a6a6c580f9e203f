//! CREATE and ALTER TEXT SEARCH.

#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::{DefElem, Ident, ObjectName};

/// A CREATE or ALTER TEXT SEARCH statement.
#[derive(Clone, Debug)]
pub struct TextSearch {
    pub name: ObjectName,
    pub command: TextSearchCommand,
}

/// The action of a text search statement.
#[derive(Clone, Debug)]
pub enum TextSearchCommand {
    CreateConfiguration(Vec<DefElem>),
    CreateDictionary(Vec<DefElem>),
    /// A CREATE TEXT SEARCH PARSER statement, with its options.
    CreateParser(Vec<DefElem>),
    /// A CREATE TEXT SEARCH TEMPLATE statement, with its options.
    CreateTemplate(Vec<DefElem>),
    AlterDictionary(Vec<DefElem>),
    /// A change to a configuration's mapping from token types to dictionaries. Empty `token_types` means all token
    /// types.
    Mapping {
        token_types: Vec<Ident>,
        change: MappingChange,
    },
}

/// The change made by ADD, ALTER or DROP MAPPING on a text search configuration.
#[derive(Clone, Debug)]
pub enum MappingChange {
    Add(Vec<ObjectName>),
    Set(Vec<ObjectName>),
    Replace { old: ObjectName, new: ObjectName },
    Drop { if_exists: bool },
}

impl TextSearch {
    /// Returns the statement's command tag.
    pub fn command_tag(&self) -> &'static str {
        match self.command {
            TextSearchCommand::CreateConfiguration(_) => "CREATE TEXT SEARCH CONFIGURATION",
            TextSearchCommand::CreateDictionary(_) => "CREATE TEXT SEARCH DICTIONARY",
            TextSearchCommand::CreateParser(_) => "CREATE TEXT SEARCH PARSER",
            TextSearchCommand::CreateTemplate(_) => "CREATE TEXT SEARCH TEMPLATE",
            TextSearchCommand::AlterDictionary(_) => "ALTER TEXT SEARCH DICTIONARY",
            TextSearchCommand::Mapping { .. } => "ALTER TEXT SEARCH CONFIGURATION",
        }
    }
}
