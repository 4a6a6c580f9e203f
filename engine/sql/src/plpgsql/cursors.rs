//! Parsing of PL/pgSQL's OPEN, FETCH and MOVE.

use super::fragment::Terminator;
use super::tree::*;
use crate::cursor::Cursor;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses a cursor's parenthesized arguments, if present.
    pub(super) fn parse_cursor_arguments(&mut self) -> PgResult<Option<Vec<Argument>>> {
        if !self.eat_token(&Token::LParen) {
            return Ok(None);
        }
        let arguments = self.parse_comma_list(|c| {
            let named = matches!(c.peek_nth(1), Token::Assignment | Token::RArrow);
            let name = if named { Some(c.parse_any_word()?) } else { None };
            if named {
                c.advance();
            }
            Ok(Argument {
                name,
                value: c.read_expr_fragment(&[Terminator::Comma, Terminator::Rparen], ",\" or \")")?,
                end_pos: c.pos(),
            })
        })?;
        self.expect_rparen()?;
        Ok(Some(arguments))
    }

    pub(super) fn parse_open_statement(&mut self) -> PgResult<StatementKind> {
        self.expect("open")?;
        let cursor = self.parse_variable()?;
        let scroll = self.parse_scroll_option()?;
        let source = if self.eat("for") {
            if self.eat("execute") {
                let query = self
                    .read_expr_fragment(&[Terminator::Word("using"), Terminator::Semicolon], "USING or ;")?;
                OpenSource::DynamicQuery { scroll, query, using: self.parse_using_clause()? }
            } else {
                OpenSource::Query { scroll, query: self.read_sql_fragment(&[Terminator::Semicolon], ";")? }
            }
        } else if scroll.is_some() {
            return self.fail_unexpected();
        } else {
            OpenSource::Declared { arguments: self.parse_cursor_arguments()? }
        };
        Ok(StatementKind::Open { cursor, source })
    }

    pub(super) fn parse_fetch_statement(&mut self) -> PgResult<StatementKind> {
        let is_move = self.expect_one_of(&["fetch", "move"])? == "move";
        let direction = self.parse_cursor_direction()?;
        let cursor = self.parse_variable()?;
        let mut into = Vec::new();
        if !is_move {
            self.expect("into")?;
            into = self.parse_target_variables()?;
            if let Direction::All
            | Direction::BackwardAll
            | Direction::ForwardBy(_)
            | Direction::BackwardBy(_) = direction
            {
                let message = "FETCH statement cannot return multiple rows";
                return Err(redoubt_error::PgError::new(redoubt_error::code::FEATURE_NOT_SUPPORTED, message));
            }
        }
        Ok(StatementKind::Fetch { cursor, direction, is_move, into })
    }

    /// Parses the direction of FETCH or MOVE, stopping before the cursor name.
    fn parse_cursor_direction(&mut self) -> PgResult<Direction> {
        let ends = [Terminator::Word("from"), Terminator::Word("in")];
        let single = matches!(self.peek_nth(1), Token::SemiColon) || self.at_nth(1, "into");
        if single || *self.peek_nth(1) == Token::Period {
            return Ok(Direction::Forward(1));
        }
        let direction = match self.peek_word() {
            Some("next") => Direction::Forward(1),
            Some("prior") => Direction::Forward(-1),
            Some("first") => Direction::First,
            Some("last") => Direction::Last,
            Some("all") => Direction::All,
            Some("from" | "in") => {
                self.advance();
                return Ok(Direction::Forward(1));
            }
            Some(word @ ("absolute" | "relative" | "forward" | "backward")) => {
                let word = word.to_string();
                self.advance();
                let one_row = match word.as_str() {
                    "forward" => Some(Direction::Forward(1)),
                    "backward" => Some(Direction::Forward(-1)),
                    _ => None,
                };
                if let Some(direction) = one_row {
                    if self.at_any(&["from", "in"]) {
                        self.advance();
                        return Ok(direction);
                    }
                    if self.at("all") {
                        self.advance();
                        self.expect_one_of(&["from", "in"])?;
                        let forward = word == "forward";
                        return Ok(if forward { Direction::All } else { Direction::BackwardAll });
                    }
                    // `FETCH FORWARD c`.
                    let next = self.peek_nth(1);
                    if matches!(self.peek(), Token::Word(_))
                        && (*next == Token::SemiColon || self.at_nth(1, "into"))
                    {
                        return Ok(direction);
                    }
                }
                let count = self.read_expr_fragment(&ends, "FROM or IN")?;
                self.advance();
                return Ok(match word.as_str() {
                    "absolute" => Direction::Absolute(count),
                    "relative" => Direction::Relative(count),
                    "forward" => Direction::ForwardBy(count),
                    _ => Direction::BackwardBy(count),
                });
            }
            _ => {
                let count = self.read_expr_fragment(&ends, "FROM or IN")?;
                self.advance();
                return Ok(Direction::ForwardBy(count));
            }
        };
        self.advance();
        if self.at_any(&["from", "in"]) {
            self.advance();
        }
        Ok(direction)
    }
}
