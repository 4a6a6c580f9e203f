//! Parsing of option lists, such as those of WITH (...), EXPLAIN (...) and COPY.

use crate::cursor::Cursor;
use crate::keywords::{self, KeywordCategory};
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses a list of storage parameters: `(name = value, ns.name = value, name)` (gram.y's reloptions).
    pub(crate) fn parse_reloptions(&mut self) -> PgResult<Vec<DefElem>> {
        self.expect_lparen()?;
        let list = self.parse_comma_list(|c| {
            let pos = c.pos();
            let mut name = c.parse_col_label()?;
            let mut namespace = None;
            if c.eat_token(&Token::Period) {
                namespace = Some(name);
                name = c.parse_col_label()?;
            }
            let value = if c.eat_token(&Token::Eq) { Some(c.parse_def_arg()?) } else { None };
            Ok(DefElem { namespace, name, value, pos })
        })?;
        self.expect_rparen()?;
        Ok(list)
    }

    /// Parses `WITH (...)`, if present. As in PostgreSQL, the obsolete `WITH OIDS` is rejected and `WITHOUT OIDS` is
    /// ignored.
    pub(super) fn parse_with_reloptions(&mut self) -> PgResult<Vec<DefElem>> {
        if self.eat("with") {
            return self.parse_reloptions();
        }
        self.eat_phrase_if_started(&["without", "oids"])?;
        Ok(Vec::new())
    }

    /// Parses an option list of the form `(name = value, ...)` (gram.y's definition).
    pub(super) fn parse_definition_list(&mut self) -> PgResult<Vec<DefElem>> {
        self.expect_lparen()?;
        let list = self.parse_comma_list(|c| {
            let pos = c.pos();
            let name = c.parse_col_label()?;
            let value = if c.eat_token(&Token::Eq) { Some(c.parse_def_arg()?) } else { None };
            Ok(DefElem { namespace: None, name, value, pos })
        })?;
        self.expect_rparen()?;
        Ok(list)
    }

    /// Parses an option's value (gram.y's def_arg).
    fn parse_def_arg(&mut self) -> PgResult<DefValue> {
        match self.peek() {
            Token::Number(..) => self.parse_numeric_value(),
            Token::Plus | Token::Minus if matches!(self.peek_nth(1), Token::Number(..)) => {
                self.parse_numeric_value()
            }
            Token::Word(_) if !(self.at("operator") && *self.peek_nth(1) == Token::LParen) => {
                if self.eat("none") {
                    return Ok(DefValue::None);
                }
                let reserved = self
                    .peek_word()
                    .is_some_and(|w| keywords::category(w) == Some(KeywordCategory::Reserved));
                if reserved {
                    return Ok(DefValue::String(self.parse_col_label()?.name.to_string()));
                }
                Ok(DefValue::Type(self.parse_function_type()?))
            }
            _ if self.peek_string().is_some() => Ok(DefValue::String(self.parse_string()?)),
            _ => Ok(DefValue::Operator(self.parse_operator_name()?)),
        }
    }

    fn parse_numeric_value(&mut self) -> PgResult<DefValue> {
        let text = self.parse_numeric_only()?;
        Ok(match text.parse() {
            Ok(i) => DefValue::Integer(i),
            Err(_) => DefValue::Number(text),
        })
    }

    /// Parses TRUE, FALSE, ON, a word or a string (gram.y's opt_boolean_or_string).
    pub(super) fn parse_boolean_or_string(&mut self) -> PgResult<String> {
        if self.at_any(&["true", "false", "on"]) {
            return Ok(self.parse_col_label()?.name.to_string());
        }
        match self.peek_string() {
            Some(_) => self.parse_string(),
            None => Ok(self.parse_non_reserved_word()?.name.to_string()),
        }
    }

    /// Parses the `(name [value], ...)` options of EXPLAIN, VACUUM, ANALYZE or REINDEX (gram.y's utility_option_list).
    pub(super) fn parse_utility_options(&mut self) -> PgResult<Vec<DefElem>> {
        self.expect_lparen()?;
        let list = self.parse_comma_list(|c| {
            let pos = c.pos();
            let name = match c.at_any(&["analyze", "analyse"]) {
                true => {
                    c.advance();
                    Ident { name: "analyze".into(), pos }
                }
                false => c.parse_non_reserved_word()?,
            };
            let value = match c.peek() {
                Token::Comma | Token::RParen => None,
                Token::Number(..) | Token::Plus | Token::Minus => Some(c.parse_numeric_value()?),
                _ => Some(DefValue::String(c.parse_boolean_or_string()?)),
            };
            Ok(DefElem { namespace: None, name, value, pos })
        })?;
        self.expect_rparen()?;
        Ok(list)
    }

    /// Parses the `(name [value | * | (list)], ...)` options of COPY (gram.y's copy_generic_opt_list).
    pub(super) fn parse_copy_options(&mut self) -> PgResult<Vec<DefElem>> {
        self.expect_lparen()?;
        let list = self.parse_comma_list(|c| {
            let pos = c.pos();
            let name = c.parse_col_label()?;
            let value = match c.peek() {
                Token::Comma | Token::RParen => None,
                Token::Number(..) | Token::Plus | Token::Minus => Some(c.parse_numeric_value()?),
                Token::Mul => {
                    c.advance();
                    Some(DefValue::Star)
                }
                Token::LParen => {
                    c.advance();
                    let items = c.parse_comma_list(|c| Ok(DefValue::String(c.parse_boolean_or_string()?)))?;
                    c.expect_rparen()?;
                    Some(DefValue::List(items))
                }
                _ if redoubt_version::Behavior::CopyLogVerbosity.is_enabled() && c.at("default") => {
                    c.advance();
                    Some(DefValue::String("default".into()))
                }
                _ => Some(DefValue::String(c.parse_boolean_or_string()?)),
            };
            Ok(DefElem { namespace: None, name, value, pos })
        })?;
        self.expect_rparen()?;
        Ok(list)
    }

    /// Builds an option for a keyword-style clause.
    pub(super) fn make_option(name: &str, value: Option<DefValue>, pos: usize) -> DefElem {
        DefElem { namespace: None, name: Ident { name: name.into(), pos }, value, pos }
    }

    /// Consumes the keywords of one of the listed object types. Returns `None` if no type's keywords start at the
    /// cursor. A partial match is a syntax error at the first word that differs.
    pub(super) fn parse_object_type_keywords<T: std::marker::Copy>(
        &mut self,
        objects: &[(&[&str], T)],
    ) -> PgResult<Option<T>> {
        if let Some((words, object)) = objects.iter().find(|(words, _)| self.at_seq(words)) {
            words.iter().for_each(|_| self.advance());
            return Ok(Some(*object));
        }
        let matching =
            |words: &[&str]| words.iter().enumerate().take_while(|(n, word)| self.at_nth(*n, word)).count();
        match objects.iter().map(|(words, _)| matching(words)).max() {
            None | Some(0) => Ok(None),
            Some(words) => self.fail_unexpected_nth(words),
        }
    }

    /// Parses an optional CASCADE or RESTRICT.
    pub(super) fn parse_drop_behavior(&mut self) -> DropBehavior {
        if self.eat("cascade") {
            return DropBehavior::Cascade;
        }
        self.eat("restrict");
        DropBehavior::Restrict
    }

    /// Consumes IF EXISTS if it is next, and returns whether it was.
    pub(super) fn parse_if_exists(&mut self) -> PgResult<bool> {
        if !self.eat("if") {
            return Ok(false);
        }
        self.expect("exists")?;
        Ok(true)
    }

    /// Consumes IF NOT EXISTS if it is next, and returns whether it was.
    pub(super) fn parse_if_not_exists(&mut self) -> PgResult<bool> {
        if !self.eat("if") {
            return Ok(false);
        }
        self.expect_seq(&["not", "exists"])?;
        Ok(true)
    }
}
