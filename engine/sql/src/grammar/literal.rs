//! Parsing of literals, with or without a preceding type name (gram.y's AexprConst).

use super::types::interval_type_with_precision;
use crate::cursor::Cursor;
use crate::keywords::{self, KeywordCategory};
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses a number, string or bit string, if one is next.
    pub(super) fn parse_literal(&mut self) -> PgResult<Option<Expr>> {
        let pos = self.pos();
        let value = match self.peek() {
            Token::Number(digits, _) => match digits.parse::<i32>() {
                Ok(i) => Literal::Integer(i),
                Err(_) => Literal::Number(digits.as_str().into()),
            },
            Token::SingleQuotedByteStringLiteral(s) => Literal::BitString(format!("b{s}").into()),
            Token::HexStringLiteral(s) => Literal::BitString(format!("x{s}").into()),
            Token::NationalStringLiteral(s) => {
                // N'...' is NCHAR '...', a character string of no particular length.
                let value = Literal::String(s.as_str().into());
                self.advance();
                let arg = Box::new(Expr::Literal { value, pos: pos + 1 });
                let type_name = Box::new(TypeName::in_pg_catalog("bpchar", Vec::new(), pos));
                return Ok(Some(Expr::Cast { arg, type_name, pos }));
            }
            _ => match self.peek_string() {
                Some(s) => Literal::String(s.into()),
                None => return Ok(None),
            },
        };
        self.advance();
        Ok(Some(Expr::Literal { value, pos }))
    }

    /// Parses `type 'string'` if it comes next.
    pub(crate) fn parse_typed_literal(&mut self) -> PgResult<Option<Expr>> {
        if !self.at_typed_literal() {
            return Ok(None);
        }
        if self.at("interval") {
            return self.parse_interval_literal().map(Some);
        }
        let type_name = self.parse_const_type_name()?;
        self.parse_typed_literal_rest(type_name).map(Some)
    }

    /// Parses the string of a typed literal, after its type name.
    pub(super) fn parse_typed_literal_rest(&mut self, type_name: TypeName) -> PgResult<Expr> {
        let pos = self.pos();
        let value = Literal::String(self.parse_string()?.into());
        let arg = Box::new(Expr::Literal { value, pos });
        let pos = type_name.pos;
        Ok(Expr::Cast { arg, type_name: Box::new(type_name), pos })
    }

    /// Parses `INTERVAL '...' fields` or `INTERVAL(p) '...'`. The fields follow the string.
    fn parse_interval_literal(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect("interval")?;
        let precision = self.parse_optional_precision()?;
        let literal_pos = self.pos();
        let value = Literal::String(self.parse_string()?.into());
        let type_name = match precision {
            Some(precision) => interval_type_with_precision(precision, pos),
            None => self.parse_interval_fields(pos)?,
        };
        let arg = Box::new(Expr::Literal { value, pos: literal_pos });
        Ok(Expr::Cast { arg, type_name: Box::new(type_name), pos })
    }

    /// Whether a type name followed by a string comes next.
    fn at_typed_literal(&self) -> bool {
        let Some(word) = self.peek_word() else {
            return false;
        };
        match keywords::category(word) {
            Some(KeywordCategory::ColumnName) => self.at_keyword_type_literal(word),
            None | Some(KeywordCategory::Unreserved) => match word {
                "double" => self.at_nth(1, "precision") && self.at_string_nth(2),
                _ => false,
            },
            _ => false,
        }
    }

    fn at_keyword_type_literal(&self, word: &str) -> bool {
        let string_or_paren = |n| self.at_string_nth(n) || *self.peek_nth(n) == Token::LParen;
        match word {
            "int" | "integer" | "smallint" | "bigint" | "real" | "boolean" | "json" => self.at_string_nth(1),
            "float" | "decimal" | "dec" | "numeric" | "varchar" | "interval" => string_or_paren(1),
            "bit" | "char" | "character" | "nchar" => {
                string_or_paren(1) || (self.at_nth(1, "varying") && string_or_paren(2))
            }
            "national" => matches!(self.peek_word_nth(1), Some("char" | "character")),
            "time" | "timestamp" => {
                string_or_paren(1)
                    || self.at_nth(1, "without")
                    || (self.at_nth(1, "with") && self.at_nth(2, "time"))
            }
            _ => false,
        }
    }
}
