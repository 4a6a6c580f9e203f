//! SQL fragments inside PL/pgSQL bodies. The body parser only finds where each one ends; it is parsed later, once its
//! role is known.

use super::tree::{Fragment, VariableRef};
use crate::cursor::Cursor;
use crate::lexer::{bare_word, byte_range, lex, lex_to_parse, nothing_at};
use crate::tree::{Ident, Statement};
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::{Token, Word};

/// Parses an expression, or anything else that may follow SELECT, starting at byte `from` of the text.
///
/// # Errors
/// Returns syntax errors, with positions in the text.
pub fn parse_value(text: &str, from: usize) -> PgResult<Statement> {
    let mut lexed = lex_to_parse(text);
    lexed.tokens.retain(|token| byte_range(token.span).start >= from);
    lexed.tokens.insert(0, nothing_at(from, crate::lexer::word("select".into(), None)));
    let hints = std::mem::take(&mut lexed.hints);
    let mut cursor = Cursor::from_lexed(text, lexed);
    let mut statement = cursor.statement()?;
    if !hints.is_empty() {
        crate::hint_comment::attach(std::slice::from_mut(&mut statement), text, from, &hints);
    }
    cursor.expect_end().map(|()| statement)
}

/// The distinct names and parameters in a text, case-folded by the lexer. Parameters appear as `$1`.
pub fn words(text: &str) -> Vec<String> {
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

/// A token that terminates a fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Semicolon,
    Comma,
    /// `..`
    Dots,
    Word(&'static str),
    Rparen,
    Rbracket,
    Colon,
}

impl End {
    fn is(self, token: &Token) -> bool {
        match self {
            End::Semicolon => *token == Token::SemiColon,
            End::Comma => *token == Token::Comma,
            End::Dots => matches!(token, Token::CustomBinaryOperator(op) if op == ".."),
            End::Word(word) => bare_word(token) == Some(word),
            End::Rparen => *token == Token::RParen,
            End::Rbracket => *token == Token::RBracket,
            End::Colon => *token == Token::Colon,
        }
    }
}

impl Cursor<'_> {
    /// Reads an expression fragment up to one of `ends`, which is not consumed. `expected` names the terminators for
    /// error messages.
    pub(super) fn fragment(&mut self, ends: &[End], expected: &str) -> PgResult<Fragment> {
        self.fragment_of(ends, expected, "expression")
    }

    /// Reads a statement fragment up to one of `ends`, which is not consumed.
    pub(super) fn sql_fragment(&mut self, ends: &[End], expected: &str) -> PgResult<Fragment> {
        self.fragment_of(ends, expected, "statement")
    }

    /// Reads the fragment after PERFORM, including any leading hint comment.
    pub(super) fn performed(&mut self) -> PgResult<Fragment> {
        let start = self.end_of_last();
        let fragment = self.sql_fragment(&[End::Semicolon], ";")?;
        let before = self.text[start..fragment.pos].trim_start();
        Ok(if before.starts_with("/*+") {
            self.cut(fragment.pos - before.len(), self.end_of_last())
        } else {
            fragment
        })
    }

    fn fragment_of(&mut self, ends: &[End], expected: &str, what: &str) -> PgResult<Fragment> {
        let start = self.pos();
        let mut depth = 0usize;
        loop {
            if depth == 0 && ends.iter().any(|end| end.is(self.peek())) {
                break;
            }
            match self.peek() {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket if depth == 0 => {
                    return Err(self.error_near("mismatched parentheses"));
                }
                Token::RParen | Token::RBracket => depth -= 1,
                Token::SemiColon | Token::EOF => {
                    if depth > 0 {
                        return Err(self.error_near("mismatched parentheses"));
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
            return Err(self.error_near(missing));
        }
        Ok(self.cut(start, self.end_of_last()))
    }

    /// Returns the given byte range of the body as a fragment.
    pub(super) fn cut(&self, start: usize, end: usize) -> Fragment {
        Fragment { text: self.text[start..end].to_string(), pos: start }
    }

    /// Reads comma-separated expression fragments up to one of `ends`.
    pub(super) fn fragments(&mut self, ends: &[End], expected: &str) -> PgResult<Vec<Fragment>> {
        let each = [&[End::Comma], ends].concat();
        let mut found = vec![self.fragment(&each, expected)?];
        while self.eat_token(&Token::Comma) {
            found.push(self.fragment(&each, expected)?);
        }
        Ok(found)
    }

    /// Parses a variable reference: a parameter or a dotted name.
    pub(super) fn variable(&mut self) -> PgResult<VariableRef> {
        if let Token::Placeholder(name) = self.peek() {
            let part = Ident { name: name.as_str().into(), pos: self.pos() };
            self.advance();
            return Ok(VariableRef { parts: vec![part] });
        }
        let mut parts = vec![self.any_word()?];
        while *self.peek() == Token::Period {
            self.advance();
            parts.push(self.any_word()?);
        }
        Ok(VariableRef { parts })
    }

    /// Parses any word, even a reserved SQL keyword.
    pub(super) fn any_word(&mut self) -> PgResult<Ident> {
        let pos = self.pos();
        let Token::Word(Word { value, .. }) = self.peek() else { return self.unexpected() };
        let name = value.as_str().into();
        self.advance();
        Ok(Ident { name, pos })
    }
}
