//! Parsing of PL/pgSQL loops.

use super::fragment::Terminator;
use super::tree::*;
use crate::cursor::Cursor;
use crate::tree::Ident;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_loop_statement(&mut self, label: Option<Ident>) -> PgResult<StatementKind> {
        use StatementKind as K;
        match self.expect_one_of(&["loop", "while", "for", "foreach"])? {
            "loop" => {
                self.step_back();
                let body = self.parse_loop_body(label.as_ref())?;
                Ok(K::Loop { label, body })
            }
            "while" => {
                let condition = self.read_expr_fragment(&[Terminator::Word("loop")], "LOOP")?;
                let body = self.parse_loop_body(label.as_ref())?;
                Ok(K::While { label, condition, body })
            }
            "for" => {
                let targets = self.parse_target_variables()?;
                self.expect("in")?;
                let source = self.parse_for_loop_source(&targets)?;
                let body = self.parse_loop_body(label.as_ref())?;
                Ok(K::For { label, targets, source, body })
            }
            _ => {
                let targets = self.parse_target_variables()?;
                let slice_dimensions = if self.eat("slice") { self.parse_integer()? } else { 0 };
                self.expect_seq(&["in", "array"])?;
                let array = self.read_expr_fragment(&[Terminator::Word("loop")], "LOOP")?;
                let body = self.parse_loop_body(label.as_ref())?;
                Ok(K::Foreach { label, targets, slice_dimensions, array, body })
            }
        }
    }

    /// Parses `LOOP ... END LOOP [label]`.
    fn parse_loop_body(&mut self, label: Option<&Ident>) -> PgResult<Vec<Statement>> {
        self.expect("loop")?;
        let body = self.parse_plpgsql_statements()?;
        self.expect_seq(&["end", "loop"])?;
        self.parse_end_label(label)?;
        Ok(body)
    }

    /// Parses what a FOR loop iterates over, between IN and LOOP.
    fn parse_for_loop_source(&mut self, targets: &[VariableRef]) -> PgResult<LoopSource> {
        if self.eat("execute") {
            let query = self.read_expr_fragment(
                &[Terminator::Word("using"), Terminator::Word("loop")],
                "LOOP or USING",
            )?;
            return Ok(LoopSource::Execute { query, using: self.parse_using_clause()? });
        }
        if let Some(cursor) = self.parse_for_loop_cursor()? {
            return Ok(cursor);
        }
        let reverse_at = self.pos();
        let reverse = self.eat("reverse");
        let first = self.read_sql_fragment(&[Terminator::DotDot, Terminator::Word("loop")], "LOOP")?;
        if self.at("loop") {
            if reverse {
                let message = "cannot specify REVERSE in query FOR loop";
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reverse_at)));
            }
            return Ok(LoopSource::Query(first));
        }
        self.advance();
        let to = self.read_expr_fragment(&[Terminator::Word("by"), Terminator::Word("loop")], "LOOP")?;
        let by = match self.eat("by") {
            true => Some(self.read_expr_fragment(&[Terminator::Word("loop")], "LOOP")?),
            false => None,
        };
        if let Some(second) = targets.get(1) {
            let message = "integer FOR loop must have only one target variable";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(second.pos())));
        }
        Ok(LoopSource::Integers { reverse, from: first, to, by })
    }

    /// Parses the source of a FOR loop over a cursor, `cursor` or `cursor(arguments)`, if it comes next and is followed
    /// by LOOP. No query has that form, so the two cannot be confused.
    fn parse_for_loop_cursor(&mut self) -> PgResult<Option<LoopSource>> {
        let mut next = 1;
        if !matches!(self.peek(), Token::Word(_)) || self.at_any(&["select", "values", "with", "table"]) {
            return Ok(None);
        }
        while *self.peek_nth(next) == Token::Period {
            next += 2;
        }
        if *self.peek_nth(next) == Token::LParen {
            let mut depth = 0usize;
            loop {
                match self.peek_nth(next) {
                    Token::LParen => depth += 1,
                    Token::RParen => depth -= 1,
                    Token::EOF | Token::SemiColon => return Ok(None),
                    _ => {}
                }
                next += 1;
                if depth == 0 {
                    break;
                }
            }
        }
        if !self.at_nth(next, "loop") {
            return Ok(None);
        }
        let cursor = self.parse_variable()?;
        Ok(Some(LoopSource::Cursor { cursor, arguments: self.parse_cursor_arguments()? }))
    }
}
