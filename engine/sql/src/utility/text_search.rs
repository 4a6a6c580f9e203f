//! CREATE and ALTER TEXT SEARCH.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;

impl Cursor<'_> {
    pub(super) fn create_text_search(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["text", "search"])?;
        let command = match self.expect_one(&["configuration", "dictionary", "parser", "template"])? {
            "configuration" => TextSearchCommand::CreateConfiguration,
            "dictionary" => TextSearchCommand::CreateDictionary,
            "parser" => TextSearchCommand::CreateParser,
            _ => TextSearchCommand::CreateTemplate,
        };
        Ok(UtilityStatement::TextSearch(TextSearch {
            name: self.any_name()?,
            command: command(self.definition()?),
        }))
    }

    /// Parses the rest of ALTER TEXT SEARCH CONFIGURATION or DICTIONARY, after the name.
    pub(super) fn alter_text_search(
        &mut self,
        object: ObjectType,
        name: ObjectName,
    ) -> PgResult<UtilityStatement> {
        let command = match object {
            ObjectType::TextSearchDictionary => TextSearchCommand::AlterDictionary(self.definition()?),
            _ => self.mapping()?,
        };
        Ok(UtilityStatement::TextSearch(TextSearch { name, command }))
    }

    fn mapping(&mut self) -> PgResult<TextSearchCommand> {
        let verb = self.expect_one(&["add", "alter", "drop"])?;
        self.expect("mapping")?;
        let if_exists = verb == "drop" && self.if_exists()?;
        let mut token_types = Vec::new();
        if verb != "alter" || !self.at("replace") {
            self.expect("for")?;
            token_types = self.comma_list(Self::col_id)?;
        }
        let change = if verb == "drop" {
            MappingChange::Drop { if_exists }
        } else if verb == "alter" && self.eat("replace") {
            let old = self.any_name()?;
            self.expect("with")?;
            MappingChange::Replace { old, new: self.any_name()? }
        } else {
            self.expect("with")?;
            let dictionaries = self.comma_list(Self::any_name)?;
            if verb == "add" { MappingChange::Add(dictionaries) } else { MappingChange::Set(dictionaries) }
        };
        Ok(TextSearchCommand::Mapping { token_types, change })
    }
}
