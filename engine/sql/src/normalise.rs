//! Separates a statement's literals from its other tokens, so that the plan cache can recognize the same statement with
//! different values.
//!
//! This module does not interpret literals. `parameterize.rs` uses the parse tree to decide which of them can become
//! parameters.

use crate::hint_comment::HintComment;
use crate::lexer::{byte_range, lex, unquoted_word};
use sqlparser::tokenizer::Token;

/// A statement split into its literals and its remaining text. The remaining text is the key of the plan cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NormalisedStatement {
    /// The statement's tokens and hints, with each literal replaced by a marker of its kind. Two statements with the
    /// same normalised text have the same parse tree, except for literal values.
    pub normalised_text: String,
    /// The literals, in the order of the text.
    pub literals: Vec<LiteralToken>,
}

/// A literal in a statement's text: a number without its sign, or a plain string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiteralToken {
    /// The literal's kind, which determines its type.
    pub kind: LiteralKind,
    /// The digits, or the string's value.
    pub text: String,
    pub(crate) pos: usize,
    /// Position of a minus sign directly before the literal.
    pub(crate) minus_pos: Option<usize>,
}

/// The type of a literal, regardless of context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteralKind {
    /// An integer that fits in `int4`.
    Int4(i32),
    /// An integer that needs `int8`.
    Int8(i64),
    /// A number of type `numeric`.
    Numeric,
    /// A string, whose type depends on the context.
    String,
}

/// The maximum number of literals extracted from a statement. Any further literals remain in its normalised text.
const MAX_LITERALS: usize = u128::BITS as usize;
/// The maximum length of a statement that is normalised for the plan cache. Longer statements are not worth caching.
const MAX_CACHED_TEXT_BYTES: usize = 64 * 1024;

/// Extracts the literals from a single SELECT, INSERT, UPDATE or DELETE. Returns `None` for any other text, and for a
/// statement that already has `$n` parameters.
pub fn normalise(text: &str) -> Option<NormalisedStatement> {
    if text.len() > MAX_CACHED_TEXT_BYTES {
        return None;
    }
    let lexed = lex(text);
    if lexed.error.is_some() || !lexed.notices.is_empty() {
        return None;
    }
    let mut tokens = lexed.tokens;
    while tokens.pop_if(|last| last.token == Token::SemiColon).is_some() {}
    if !matches!(unquoted_word(&tokens.first()?.token)?, "select" | "insert" | "update" | "delete") {
        return None;
    }
    let mut normalised_text = String::with_capacity(text.len() + 2 * tokens.len());
    let is_literal = |token: &Token| matches!(token, Token::Number(..) | Token::SingleQuotedString(_));
    let count = tokens.iter().filter(|token| is_literal(&token.token)).take(MAX_LITERALS).count();
    let (mut literals, mut last_minus) = (Vec::with_capacity(count), None);
    for token in tokens {
        let range = byte_range(token.span);
        let minus_pos =
            std::mem::replace(&mut last_minus, (token.token == Token::Minus).then_some(range.start));
        match (literal_kind(&token.token).filter(|_| literals.len() < MAX_LITERALS), token.token) {
            (_, Token::Placeholder(_) | Token::SemiColon) => return None,
            (Some(kind), Token::Number(text, _) | Token::SingleQuotedString(text)) => {
                normalised_text.push_str(match kind {
                    LiteralKind::Int4(_) => "$1",
                    LiteralKind::Int8(_) => "$2",
                    LiteralKind::Numeric => "$3",
                    LiteralKind::String => "$4",
                });
                literals.push(LiteralToken { kind, text, pos: range.start, minus_pos });
            }
            (_, other) => normalised_text.push_str(unquoted_word(&other).unwrap_or(&text[range])),
        }
        normalised_text.push(' ');
    }
    if let Some(comment) = lexed.hint_ranges.first() {
        // This encoding is unambiguous: no statement contains a zero byte, and no token contains a comment.
        let HintComment { text, is_leading } = HintComment::new(text, 0, comment);
        normalised_text.extend([if is_leading { "\0/*+" } else { "\0 /*+" }, text.as_str(), "*/"]);
    }
    Some(NormalisedStatement { normalised_text, literals })
}

fn literal_kind(token: &Token) -> Option<LiteralKind> {
    let digits = match token {
        Token::SingleQuotedString(_) => return Some(LiteralKind::String),
        Token::Number(digits, _) => digits,
        _ => return None,
    };
    match digits.parse::<u64>() {
        // These two values change type when negated, so they stay in the shape.
        Ok(0x8000_0000 | 0x8000_0000_0000_0000) => None,
        Ok(value @ ..0x8000_0000) => Some(LiteralKind::Int4(value as i32)),
        Ok(value @ ..0x8000_0000_0000_0000) => Some(LiteralKind::Int8(value as i64)),
        _ => Some(LiteralKind::Numeric),
    }
}
