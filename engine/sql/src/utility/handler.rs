//! CREATE ACCESS METHOD, CONVERSION and LANGUAGE.

use crate::cursor::Cursor;
use crate::tree::{ObjectStatement, UtilityStatement};
use redoubt_error::PgResult;

impl Cursor<'_> {
    pub(super) fn parse_create_access_method(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["access", "method"])?;
        let name = self.parse_col_id()?;
        self.expect("type")?;
        let for_tables = self.expect_one_of(&["table", "index"])? == "table";
        self.expect("handler")?;
        Ok(UtilityStatement::Object(
            ObjectStatement::CreateAccessMethod { name, for_tables, handler: self.parse_any_name()? }.into(),
        ))
    }

    pub(super) fn parse_create_conversion(&mut self) -> PgResult<UtilityStatement> {
        let default = self.eat("default");
        self.expect("conversion")?;
        let name = self.parse_any_name()?;
        self.expect("for")?;
        let source = self.parse_string()?;
        self.expect("to")?;
        let encodings = [source, self.parse_string()?];
        self.expect("from")?;
        Ok(UtilityStatement::Object(
            ObjectStatement::CreateConversion {
                name,
                default,
                source_and_target_encodings: encodings,
                function: self.parse_any_name()?,
            }
            .into(),
        ))
    }

    /// Parses CREATE LANGUAGE. Without a handler, as in old dumps, it means CREATE EXTENSION.
    pub(super) fn parse_create_language(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        let trusted = self.eat("trusted");
        self.eat("procedural");
        self.expect("language")?;
        let name = self.parse_col_id()?;
        if !self.at("handler") {
            return Ok(UtilityStatement::CreateExtension {
                name,
                if_not_exists: or_replace,
                options: Vec::new(),
            });
        }
        let mut function = |word| self.eat(word).then(|| self.parse_any_name()).transpose();
        let functions = [function("handler")?, function("inline")?, function("validator")?];
        self.eat_seq(&["no", "validator"]);
        Ok(UtilityStatement::Object(
            ObjectStatement::CreateLanguage { name, or_replace, trusted, functions }.into(),
        ))
    }
}
