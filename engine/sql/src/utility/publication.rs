//! CREATE and ALTER PUBLICATION.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create_publication(&mut self) -> PgResult<UtilityStatement> {
        self.expect("publication")?;
        let name = self.parse_col_id()?;
        let all_tables = self.eat_seq(&["for", "all", "tables"]);
        let members =
            if !all_tables && self.eat("for") { self.parse_publication_objects()? } else { Vec::new() };
        let options = if self.eat("with") { self.parse_definition_list()? } else { Vec::new() };
        Ok(ObjectStatement::CreatePublication { name, all_tables, members, options }.into())
    }

    pub(super) fn parse_alter_publication(&mut self, name: Ident) -> PgResult<ObjectStatement> {
        let action = self.parse_add_set_or_drop()?;
        if action == ListAction::Set && *self.peek() == Token::LParen {
            return Ok(ObjectStatement::AlterPublicationOptions {
                name,
                options: self.parse_definition_list()?,
            });
        }
        Ok(ObjectStatement::AlterPublication { name, action, members: self.parse_publication_objects()? })
    }

    /// Parses a publication's object list. A name without a leading keyword has the same kind as the previous item.
    fn parse_publication_objects(&mut self) -> PgResult<Vec<PublicationObject>> {
        let mut are_tables = None;
        self.parse_comma_list(|c| {
            if c.eat_seq(&["tables", "in", "schema"]) {
                are_tables = Some(false);
                return Ok(PublicationObject::Schema(if c.eat("current_schema") { None } else { Some(c.parse_col_id()?) }));
            }
            let pos = c.pos();
            let wrong = |message: &str| PgError::new(code::SYNTAX_ERROR, message).at(Some(pos));
            let is_announced = c.eat("table");
            are_tables = if is_announced { Some(true) } else { are_tables };
            let Some(is_table) = are_tables else {
                let detail = "One of TABLE or TABLES IN SCHEMA must be specified before a standalone table or schema name.";
                return Err(wrong("invalid publication object list").detail(detail));
            };
            if !is_announced && c.eat("current_schema") {
                return if is_table { Err(wrong("invalid table name")) } else { Ok(PublicationObject::Schema(None)) };
            }
            let (name, columns) = (c.parse_relation_expr()?, c.parse_optional_column_list()?);
            let filter = c.parse_policy_condition(&["where"])?.map(Box::new);
            match name.name.parts.as_slice() {
                _ if is_table => Ok(PublicationObject::Table { name, columns, filter }),
                _ if filter.is_some() => Err(wrong("WHERE clause not allowed for schema")),
                _ if !columns.is_empty() => Err(wrong("column specification not allowed for schema")),
                [schema] if name.inherit => Ok(PublicationObject::Schema(Some(schema.clone()))),
                _ => Err(wrong("invalid schema name")),
            }
        })
    }
}
