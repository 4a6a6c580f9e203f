//! CREATE and ALTER TEXT SEARCH.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;

impl Cursor<'_> {
    pub(super) fn parse_create_text_search(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["text", "search"])?;
        let command = match self.expect_one_of(&["configuration", "dictionary", "parser", "template"])? {
            "configuration" => TextSearchCommand::CreateConfiguration,
            "dictionary" => TextSearchCommand::CreateDictionary,
            "parser" => TextSearchCommand::CreateParser,
            _ => TextSearchCommand::CreateTemplate,
        };
        Ok(UtilityStatement::TextSearch(TextSearch {
            name: self.parse_any_name()?,
            command: command(self.parse_definition_list()?),
        }))
    }

    /// Parses the rest of ALTER TEXT SEARCH CONFIGURATION or DICTIONARY, after the name.
    pub(super) fn parse_alter_text_search(
        &mut self,
        object: ObjectType,
        name: ObjectName,
    ) -> PgResult<UtilityStatement> {
        let command = match object {
            ObjectType::TextSearchDictionary => {
                TextSearchCommand::AlterDictionary(self.parse_definition_list()?)
            }
            _ => self.parse_mapping_change()?,
        };
        Ok(UtilityStatement::TextSearch(TextSearch { name, command }))
    }

    fn parse_mapping_change(&mut self) -> PgResult<TextSearchCommand> {
        let verb = self.expect_one_of(&["add", "alter", "drop"])?;
        self.expect("mapping")?;
        let if_exists = verb == "drop" && self.parse_if_exists()?;
        let mut token_types = Vec::new();
        if verb != "alter" || !self.at("replace") {
            self.expect("for")?;
            token_types = self.parse_comma_list(Self::parse_col_id)?;
        }
        let change = if verb == "drop" {
            MappingChange::Drop { if_exists }
        } else if verb == "alter" && self.eat("replace") {
            let old = self.parse_any_name()?;
            self.expect("with")?;
            MappingChange::Replace { old, new: self.parse_any_name()? }
        } else {
            self.expect("with")?;
            let dictionaries = self.parse_comma_list(Self::parse_any_name)?;
            if verb == "add" { MappingChange::Add(dictionaries) } else { MappingChange::Set(dictionaries) }
        };
        Ok(TextSearchCommand::Mapping { token_types, change })
    }
}
