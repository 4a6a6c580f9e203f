//! COPY, in its present and its two older syntaxes.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_copy(&mut self) -> PgResult<UtilityStatement> {
        self.expect("copy")?;
        let mut options = Vec::new();
        if *self.peek() == Token::LParen {
            return self.parse_copy_query();
        }
        let pos = self.pos();
        if self.eat("binary") {
            options.push(Self::make_option("format", Some(DefValue::String("binary".into())), pos));
        }
        let name = self.parse_qualified_name()?;
        let columns = self.parse_optional_column_list()?;
        let is_from = self.expect_one_of(&["from", "to"])? == "from";
        let (filename, is_program) = self.parse_copy_file()?;
        self.parse_legacy_delimiters(&mut options)?;
        self.parse_copy_option_list(&mut options)?;
        let where_pos = self.pos();
        let where_clause = if self.eat("where") { Some(self.parse_expr()?) } else { None };
        if where_clause.is_some() && !is_from {
            let error = PgError::new(code::SYNTAX_ERROR, "WHERE clause not allowed with COPY TO");
            return Err(error.at(Some(where_pos)));
        }
        let source = CopySource::Relation { name, columns };
        Ok(UtilityStatement::Copy(Copy { source, is_from, is_program, filename, options, where_clause }))
    }

    fn parse_copy_query(&mut self) -> PgResult<UtilityStatement> {
        self.expect_lparen()?;
        let start = self.pos();
        let kind = self.parse_dml_statement()?.into();
        let statement =
            Box::new(Statement { text_range: start..self.last_token_end(), kind, notices: Vec::new() });
        self.expect_rparen()?;
        self.expect("to")?;
        let (filename, is_program) = self.parse_copy_file()?;
        let mut options = Vec::new();
        self.parse_copy_option_list(&mut options)?;
        Ok(UtilityStatement::Copy(Copy {
            source: CopySource::Query { statement },
            is_from: false,
            is_program,
            filename,
            options,
            where_clause: None,
        }))
    }

    /// Parses COPY's file name, PROGRAM command, or STDIN or STDOUT. Both COPY FROM and COPY TO accept either STDIN or
    /// STDOUT.
    fn parse_copy_file(&mut self) -> PgResult<(Option<String>, bool)> {
        let pos = self.pos();
        let is_program = self.eat("program");
        if self.at_any(&["stdin", "stdout"]) {
            if is_program {
                let error = PgError::new(code::SYNTAX_ERROR, "STDIN/STDOUT not allowed with PROGRAM");
                return Err(error.at(Some(pos)));
            }
            self.advance();
            return Ok((None, false));
        }
        Ok((Some(self.parse_string()?), is_program))
    }

    /// Parses COPY's `[USING] DELIMITERS '...'` clause, from before PostgreSQL 7.3.
    fn parse_legacy_delimiters(&mut self, options: &mut Vec<DefElem>) -> PgResult<()> {
        let pos = self.pos();
        if self.at_seq(&["using", "delimiters"]) || self.at("delimiters") {
            self.eat("using");
            self.advance();
            options.push(Self::make_option("delimiter", Some(DefValue::String(self.parse_string()?)), pos));
        }
        Ok(())
    }

    fn parse_copy_option_list(&mut self, options: &mut Vec<DefElem>) -> PgResult<()> {
        self.eat("with");
        if *self.peek() == Token::LParen {
            options.extend(self.parse_copy_options()?);
            return Ok(());
        }
        while let Some(option) = self.parse_legacy_copy_option()? {
            options.push(option);
        }
        Ok(())
    }

    /// Parses one COPY option in the syntax from before PostgreSQL 9.0.
    fn parse_legacy_copy_option(&mut self) -> PgResult<Option<DefElem>> {
        let pos = self.pos();
        let text = |s: &str| Some(DefValue::String(s.into()));
        let (name, value) = match self.peek_word() {
            Some("binary") => ("format", text("binary")),
            Some("csv") => ("format", text("csv")),
            Some("freeze") => ("freeze", text("true")),
            Some("header") => ("header", text("true")),
            Some(word @ ("delimiter" | "null" | "quote" | "escape" | "encoding")) => {
                let name = match word {
                    "delimiter" => "delimiter",
                    "null" => "null",
                    "quote" => "quote",
                    "escape" => "escape",
                    _ => "encoding",
                };
                self.advance();
                if name != "encoding" {
                    self.eat("as");
                }
                let value = DefValue::String(self.parse_string()?);
                return Ok(Some(Self::make_option(name, Some(value), pos)));
            }
            Some("force") => return self.parse_force_option(pos).map(Some),
            _ => return Ok(None),
        };
        self.advance();
        Ok(Some(Self::make_option(name, value, pos)))
    }

    fn parse_force_option(&mut self, pos: usize) -> PgResult<DefElem> {
        self.expect("force")?;
        let name = match self.expect_one_of(&["quote", "not", "null"])? {
            "quote" => "force_quote",
            "null" => "force_null",
            _ => {
                self.expect("null")?;
                "force_not_null"
            }
        };
        if (name == "force_quote" || Behavior::CopyForceAllColumns.is_enabled())
            && self.eat_token(&Token::Mul)
        {
            return Ok(Self::make_option(name, Some(DefValue::Star), pos));
        }
        let columns = self.parse_comma_list(Self::parse_col_id)?;
        let list = columns.into_iter().map(|c| DefValue::String(c.name.to_string())).collect();
        Ok(Self::make_option(name, Some(DefValue::List(list)), pos))
    }
}
