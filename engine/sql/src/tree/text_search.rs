//! CREATE and ALTER TEXT SEARCH.

#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::{DefElem, Ident, ObjectName};

/// A statement about a configuration or a dictionary.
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
    /// CREATE TEXT SEARCH PARSER
    CreateParser(Vec<DefElem>),
    /// CREATE TEXT SEARCH TEMPLATE
    CreateTemplate(Vec<DefElem>),
    AlterDictionary(Vec<DefElem>),
    /// A mapping change. Empty `token_types` means all token types.
    Mapping {
        token_types: Vec<Ident>,
        change: MappingChange,
    },
}

/// ADD, ALTER or DROP MAPPING.
#[derive(Clone, Debug)]
pub enum MappingChange {
    Add(Vec<ObjectName>),
    Set(Vec<ObjectName>),
    Replace { old: ObjectName, new: ObjectName },
    Drop { if_exists: bool },
}

impl TextSearch {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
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
