//! Parses the accessors of a `jsonpath`: keys, subscripts, filters and methods.

use super::Parser;
use crate::jsonpath::convert::Conversion;
use crate::jsonpath::lex::{Token, invalid_input_error};
use crate::jsonpath::{Method, Step};
use redoubt_error::{PgResult, code};

impl Parser<'_> {
    pub(super) fn parse_accessor(&mut self) -> PgResult<Step> {
        if self.take_symbol("?")? {
            self.expect_symbol("(")?;
            let filter = self.parse_next_level()?;
            self.check_operand_kind(&filter, true)?;
            self.expect_symbol(")")?;
            return Ok(Step::Filter(filter.chain));
        }
        if self.take_symbol("[")? {
            return self.parse_subscripts();
        }
        self.expect_symbol(".")?;
        if self.take_symbol("*")? {
            return Ok(Step::AnyKey);
        }
        if self.take_symbol("**")? {
            return self.parse_depth_range();
        }
        let keyword = self.peek_keyword();
        let name = match &self.lookahead.token {
            Token::Word(name) | Token::String(name) => name.clone(),
            _ => return Err(self.unexpected_token_error()),
        };
        let is_word = matches!(self.advance()?, Token::Word(_));
        if !self.next_is_symbol("(") {
            return Ok(Step::Key(name));
        }
        if is_word && let Some(method) = Conversion::from_name(&name) {
            return self.parse_conversion_method(method);
        }
        let method = match keyword {
            Some("abs") => Method::Abs,
            Some("size") => Method::Size,
            Some("type") => Method::Type,
            Some("floor") => Method::Floor,
            Some("ceiling") => Method::Ceiling,
            Some("keyvalue") => {
                self.has_keyvalue = true;
                Method::KeyValue
            }
            Some("datetime") => {
                self.advance()?;
                let template = if matches!(self.lookahead.token, Token::String(_)) {
                    Some(self.parse_string()?)
                } else {
                    None
                };
                self.expect_symbol(")")?;
                return Ok(Step::Datetime(template));
            }
            _ => return Err(self.unexpected_token_error()),
        };
        self.advance()?;
        self.expect_symbol(")")?;
        Ok(Step::Method(method))
    }

    fn parse_conversion_method(&mut self, method: Conversion) -> PgResult<Step> {
        self.expect_symbol("(")?;
        let (is_decimal, mut modifiers) = (method.max_modifiers == 2, Vec::new());
        let mut has_more = method.max_modifiers > 0 && !self.next_is_symbol(")");
        while has_more {
            let is_negative = is_decimal && !self.take_symbol("+")? && self.take_symbol("-")?;
            let Token::Integer(digits) = &self.lookahead.token else {
                return Err(self.unexpected_token_error());
            };
            let number = crate::numeric::io::parse(digits)?;
            modifiers.push(if is_negative { number.negated() } else { number });
            self.advance()?;
            has_more = is_decimal && self.take_symbol(",")?;
        }
        self.expect_symbol(")")?;
        if modifiers.len() > method.max_modifiers {
            return Err(invalid_input_error(
                code::SYNTAX_ERROR,
                ".decimal() can only have an optional precision[,scale].",
            ));
        }
        Ok(Step::Convert(method, modifiers))
    }

    fn parse_subscripts(&mut self) -> PgResult<Step> {
        if self.take_symbol("*")? {
            self.expect_symbol("]")?;
            return Ok(Step::AnyElement);
        }
        let mut subscripts = Vec::new();
        loop {
            let from = self.parse_next_level()?;
            self.check_operand_kind(&from, false)?;
            let to = if self.peek_keyword() == Some("to") {
                self.advance()?;
                let to = self.parse_next_level()?;
                self.check_operand_kind(&to, false)?;
                Some(to.chain)
            } else {
                None
            };
            subscripts.push((from.chain, to));
            if !self.take_symbol(",")? {
                break;
            }
        }
        self.expect_symbol("]")?;
        Ok(Step::Subscripts(subscripts))
    }

    fn parse_depth_range(&mut self) -> PgResult<Step> {
        if !self.take_symbol("{")? {
            return Ok(Step::AnyDescendant { first_level: 0, last_level: u32::MAX });
        }
        let first_level = self.parse_nesting_level()?;
        let last_level = if self.peek_keyword() == Some("to") {
            self.advance()?;
            self.parse_nesting_level()?
        } else {
            first_level
        };
        self.expect_symbol("}")?;
        Ok(Step::AnyDescendant { first_level, last_level })
    }

    fn parse_nesting_level(&mut self) -> PgResult<u32> {
        let level = match &self.lookahead.token {
            Token::Integer(digits) => crate::numeric::io::parse(digits)?
                .to_string()
                .parse::<i32>()
                .map_err(|_| crate::integer::value_out_of_range(digits, "integer"))?
                .unsigned_abs(),
            _ if self.peek_keyword() == Some("last") => u32::MAX,
            _ => return Err(self.unexpected_token_error()),
        };
        self.advance()?;
        Ok(level)
    }
}
