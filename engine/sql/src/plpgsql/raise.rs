//! Parsing of PL/pgSQL's RAISE.

use super::fragment::Terminator;
use super::tree::*;
use crate::cursor::Cursor;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_raise_statement(&mut self) -> PgResult<StatementKind> {
        self.expect("raise")?;
        let mut raise = Raise::default();
        if *self.peek() == Token::SemiColon {
            return Ok(StatementKind::Raise(raise));
        }
        raise.level = match self.peek_word() {
            Some("exception") => Some(RaiseLevel::Exception),
            Some("warning") => Some(RaiseLevel::Warning),
            Some("notice") => Some(RaiseLevel::Notice),
            Some("info") => Some(RaiseLevel::Info),
            Some("log") => Some(RaiseLevel::Log),
            Some("debug") => Some(RaiseLevel::Debug),
            _ => None,
        };
        if raise.level.is_some() {
            self.advance();
        }
        let ends = [Terminator::Semicolon, Terminator::Word("using")];
        if self.peek_string().is_some() {
            let message = self.parse_string()?;
            while self.eat_token(&Token::Comma) {
                raise.arguments.push(
                    self.read_expr_fragment(&[&[Terminator::Comma], &ends[..]].concat(), ", or ; or USING")?,
                );
            }
            check_placeholders(&message, raise.arguments.len())?;
            raise.message = Some(message);
        } else if !self.at("using") && *self.peek() != Token::SemiColon {
            raise.condition = Some(self.parse_error_condition()?);
        }
        if self.eat("using") {
            loop {
                let pos = self.pos();
                let Some(option) = self.peek_word().and_then(lookup_raise_option) else {
                    let message = "unrecognized RAISE statement option";
                    return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
                };
                self.advance();
                if !self.eat_token(&Token::Assignment) {
                    self.expect_token(&Token::Eq)?;
                }
                let value = self.read_expr_fragment(&[Terminator::Comma, Terminator::Semicolon], ", or ;")?;
                raise.options.push((option, value));
                if !self.eat_token(&Token::Comma) {
                    break;
                }
            }
        }
        if *self.peek() != Token::SemiColon {
            return self.fail_unexpected();
        }
        Ok(StatementKind::Raise(raise))
    }
}

/// Checks the number of RAISE arguments against the message. Each `%` takes an argument, and `%%` is a percent sign.
fn check_placeholders(message: &str, arguments: usize) -> PgResult<()> {
    let expected = message.replace("%%", "").matches('%').count();
    let wrong = |few: &str| {
        let message = format!("too {few} parameters specified for RAISE");
        Err(PgError::new(code::SYNTAX_ERROR, message))
    };
    match expected.cmp(&arguments) {
        std::cmp::Ordering::Greater => wrong("few"),
        std::cmp::Ordering::Less => wrong("many"),
        std::cmp::Ordering::Equal => Ok(()),
    }
}

fn lookup_raise_option(word: &str) -> Option<RaiseOption> {
    Some(match word {
        "errcode" => RaiseOption::Errcode,
        "message" => RaiseOption::Message,
        "detail" => RaiseOption::Detail,
        "hint" => RaiseOption::Hint,
        "column" => RaiseOption::Column,
        "constraint" => RaiseOption::Constraint,
        "datatype" => RaiseOption::Datatype,
        "table" => RaiseOption::Table,
        "schema" => RaiseOption::Schema,
        _ => return None,
    })
}
