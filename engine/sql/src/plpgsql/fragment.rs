//! SQL fragments inside PL/pgSQL bodies. The body parser only finds where each fragment ends. The fragment itself is
//! parsed later, once its role is known.

use super::tree::{Fragment, VariableRef};
use crate::cursor::Cursor;
use crate::lexer::{byte_range, lex, lex_for_parser, synthetic_token, unquoted_word};
use crate::tree::{Ident, Statement};
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::{Token, Word};

/// Parses an expression, or anything else that may follow SELECT, starting at byte `from` of the text.
///
/// # Errors
/// Returns syntax errors, with positions in the text.
pub fn parse_as_select(text: &str, from: usize) -> PgResult<Statement> {
    let mut lexed = lex_for_parser(text);
    lexed.tokens.retain(|token| byte_range(token.span).start >= from);
    lexed.tokens.insert(0, synthetic_token(from, crate::lexer::word_token("select".into(), None)));
    let hints = std::mem::take(&mut lexed.hint_ranges);
    let mut cursor = Cursor::from_lexed(text, lexed);
    let mut statement = cursor.parse_statement()?;
    if !hints.is_empty() {
        crate::hint_comment::attach_to_statements(std::slice::from_mut(&mut statement), text, from, &hints);
    }
    cursor.expect_end().map(|()| statement)
}

/// The distinct names and parameters in a text, case-folded by the lexer. Parameters appear as `$1`.
pub fn distinct_identifiers(text: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for token in lex(text).tokens {
        let word = match token.token {
            Token::Word(Word { value, .. }) | Token::Placeholder(value) => value,
            _ => continue,
        };
        if !found.contains(&word) {
            found.push(word);
        }
    }
    found
}

/// A token that ends a piece of SQL embedded in a PL/pgSQL body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Terminator {
    Semicolon,
    Comma,
    /// The `..` between the bounds of an integer FOR loop.
    DotDot,
    Word(&'static str),
    Rparen,
    Rbracket,
    Colon,
}

impl Terminator {
    fn matches(self, token: &Token) -> bool {
        match self {
            Terminator::Semicolon => *token == Token::SemiColon,
            Terminator::Comma => *token == Token::Comma,
            Terminator::DotDot => matches!(token, Token::CustomBinaryOperator(op) if op == ".."),
            Terminator::Word(word) => unquoted_word(token) == Some(word),
            Terminator::Rparen => *token == Token::RParen,
            Terminator::Rbracket => *token == Token::RBracket,
            Terminator::Colon => *token == Token::Colon,
        }
    }
}

impl Cursor<'_> {
    /// Reads an expression fragment up to one of `ends`, which is not consumed. `expected` names the terminators for
    /// error messages.
    pub(super) fn read_expr_fragment(&mut self, ends: &[Terminator], expected: &str) -> PgResult<Fragment> {
        self.read_fragment(ends, expected, "expression")
    }

    /// Reads a statement fragment up to one of `ends`, which is not consumed.
    pub(super) fn read_sql_fragment(&mut self, ends: &[Terminator], expected: &str) -> PgResult<Fragment> {
        self.read_fragment(ends, expected, "statement")
    }

    /// Reads the SQL fragment after PERFORM, including any leading hint comment.
    pub(super) fn read_perform_fragment(&mut self) -> PgResult<Fragment> {
        let start = self.last_token_end();
        // The select list may be empty.
        if Terminator::Semicolon.matches(self.peek()) {
            return Ok(self.fragment_from_range(start, start));
        }
        let fragment = self.read_sql_fragment(&[Terminator::Semicolon], ";")?;
        let before = self.text[start..fragment.pos].trim_start();
        Ok(if before.starts_with("/*+") {
            self.fragment_from_range(fragment.pos - before.len(), self.last_token_end())
        } else {
            fragment
        })
    }

    fn read_fragment(&mut self, ends: &[Terminator], expected: &str, what: &str) -> PgResult<Fragment> {
        let start = self.pos();
        let mut depth = 0usize;
        loop {
            if depth == 0 && ends.iter().any(|end| end.matches(self.peek())) {
                break;
            }
            match self.peek() {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket if depth == 0 => {
                    return Err(self.error_near_next_token("mismatched parentheses"));
                }
                Token::RParen | Token::RBracket => depth -= 1,
                Token::SemiColon | Token::EOF => {
                    if depth > 0 {
                        return Err(self.error_near_next_token("mismatched parentheses"));
                    }
                    if self.at_end() {
                        // Report a pending lexical error first.
                        self.expect_end()?;
                    }
                    let message = format!("missing \"{expected}\" at end of SQL {what}");
                    return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(self.pos())));
                }
                _ => {}
            }
            self.advance();
        }
        if self.pos() == start {
            let missing = if what == "expression" { "missing expression" } else { "missing SQL statement" };
            return Err(self.error_near_next_token(missing));
        }
        Ok(self.fragment_from_range(start, self.last_token_end()))
    }

    /// Returns the given byte range of the body as a fragment.
    pub(super) fn fragment_from_range(&self, start: usize, end: usize) -> Fragment {
        Fragment { text: self.text[start..end].to_string(), pos: start }
    }

    /// Reads comma-separated expression fragments up to one of `ends`.
    pub(super) fn read_expr_fragments(
        &mut self,
        ends: &[Terminator],
        expected: &str,
    ) -> PgResult<Vec<Fragment>> {
        let each = [&[Terminator::Comma], ends].concat();
        let mut found = vec![self.read_expr_fragment(&each, expected)?];
        while self.eat_token(&Token::Comma) {
            found.push(self.read_expr_fragment(&each, expected)?);
        }
        Ok(found)
    }

    /// Parses a variable reference: a parameter or a dotted name.
    pub(super) fn parse_variable(&mut self) -> PgResult<VariableRef> {
        if let Token::Placeholder(name) = self.peek() {
            let part = Ident { name: name.as_str().into(), pos: self.pos() };
            self.advance();
            return Ok(VariableRef { parts: vec![part] });
        }
        let mut parts = vec![self.parse_any_word()?];
        while *self.peek() == Token::Period {
            self.advance();
            parts.push(self.parse_any_word()?);
        }
        Ok(VariableRef { parts })
    }

    /// Parses any word, even a reserved SQL keyword.
    pub(super) fn parse_any_word(&mut self) -> PgResult<Ident> {
        let pos = self.pos();
        let Token::Word(Word { value, .. }) = self.peek() else { return self.fail_unexpected() };
        let name = value.as_str().into();
        self.advance();
        Ok(Ident { name, pos })
    }
}
