//! What makes two statements the same: their tokens, apart from constants.

use redoubt_sql::lexer::{byte_range, lex};
use sha2::{Digest, Sha256};
use std::ops::Range;

const PLANNED: [&str; 10] =
    ["return", "select", "insert", "update", "delete", "merge", "with", "values", "table", "("];

pub(super) struct Fingerprint<'a> {
    pub id: i64,
    pub is_utility: bool,
    text: &'a str,
    whole: Range<usize>,
    constants: Vec<Range<usize>>,
    /// The highest `$n` that the statement has itself.
    parameters: u32,
}

impl<'a> Fingerprint<'a> {
    /// None for a text without a statement. Utility statements keep their constants, but for passwords.
    pub(super) fn of(text: &'a str) -> Option<Self> {
        let tokens = lex(text).tokens.into_iter().map(|token| byte_range(token.span));
        let tokens: Vec<Range<usize>> =
            tokens.filter(|range| !matches!(&text[range.clone()], ";" | "")).collect();
        let whole = tokens.first()?.start..tokens.last()?.end;
        let is_utility = !PLANNED.iter().any(|word| word.eq_ignore_ascii_case(&text[tokens[0].clone()]));
        let (mut hashed, mut constants, mut parameters) = (Vec::with_capacity(text.len()), Vec::new(), 0);
        // Numbers directly after ORDER BY and GROUP BY name columns.
        let (mut before, mut in_positions) = ("", false);
        let mut tokens = tokens.into_iter().peekable();
        while let Some(mut range) = tokens.next() {
            if !is_utility
                && &text[range.clone()] == "-"
                && expects_operand(before)
                && let Some(number) = tokens.next_if(|next| is_number(&text[next.clone()]))
            {
                range.end = number.end;
            }
            let token = &text[range.clone()];
            let is = |word: &str| token.eq_ignore_ascii_case(word);
            let is_number =
                is_number(token) || (token.starts_with('-') && token.ends_with(|c: char| c.is_ascii_digit()));
            let is_string = token.ends_with('\'') || (token.starts_with('$') && token.ends_with('$'));
            // Not the words of `IS [NOT] NULL`.
            let is_word = (is("null") || is("true") || is("false"))
                && !["is", "not", ".", "as"].iter().any(|word| word.eq_ignore_ascii_case(before));
            in_positions = is("by") || (in_positions && (is_number || is(",") || is("asc") || is("desc")));
            if (is_string || is_word || (is_number && !in_positions))
                && (!is_utility || before.eq_ignore_ascii_case("password"))
            {
                constants.push(range);
            } else if is_string || token.ends_with('"') {
                hashed.extend(token.bytes());
            } else {
                hashed.extend(token.bytes().map(|byte| byte.to_ascii_lowercase()));
            }
            hashed.push(0);
            parameters =
                parameters.max(token.strip_prefix('$').and_then(|number| number.parse().ok()).unwrap_or(0));
            before = token;
        }
        let id = i64::from_le_bytes(*Sha256::digest(hashed).first_chunk()?);
        Some(Fingerprint { id, is_utility, text, whole, constants, parameters })
    }

    /// The statement with parameters in place of its constants.
    pub(super) fn query(&self) -> String {
        let (mut query, mut from) = (String::new(), self.whole.start);
        for (number, constant) in (u64::from(self.parameters) + 1..).zip(&self.constants) {
            query += &format!("{}${number}", &self.text[from..constant.start]);
            from = constant.end;
        }
        query + &self.text[from..self.whole.end]
    }
}

fn is_number(token: &str) -> bool {
    token.trim_start_matches('.').starts_with(|c: char| c.is_ascii_digit())
}

/// Whether a minus after this token is a sign.
fn expects_operand(token: &str) -> bool {
    const WORDS: [&str; 7] = ["select", "and", "or", "between", "when", "then", "else"];
    token.ends_with(|c| "([,=<>+-*/".contains(c)) || WORDS.iter().any(|word| word.eq_ignore_ascii_case(token))
}
