//! Statement fingerprints. Two statements count as the same if their tokens are equal apart from constants.

use super::tokens::{TokenRole, Tokens};
use redoubt_sql::lexer::{byte_range, lex};
use redoubt_version::Behavior;
use sha2::{Digest, Sha256};
use std::ops::Range;

const PLANNABLE_START_KEYWORDS: [&str; 10] =
    ["return", "select", "insert", "update", "delete", "merge", "with", "values", "table", "("];

pub(super) struct Fingerprint<'a> {
    pub query_id: i64,
    pub is_utility: bool,
    text: &'a str,
    /// The byte range of the statement, including the comments that are displayed with it.
    text_range: Range<usize>,
    tokens: Tokens<'a>,
}

impl<'a> Fingerprint<'a> {
    /// Computes the fingerprint of `text`, or `None` if it contains no statement. A comment that is separated from the
    /// statement by a semicolon is not part of it.
    pub(super) fn from_text(text: &'a str) -> Option<Self> {
        let lexed = lex(text);
        let mut ranges = Vec::from_iter(lexed.tokens.iter().map(|token| byte_range(token.span)));
        let is_word = |range: &Range<usize>| !matches!(&text[range.clone()], ";" | "");
        let (first, last) = (ranges.iter().position(is_word)?, ranges.iter().rposition(is_word)?);
        let after_previous = first.checked_sub(1).map_or(0, |semicolon| ranges[semicolon].end);
        let start = Behavior::LeadingCommentsDropped.select_if_enabled(ranges[first].start, after_previous);
        let end = match ranges.get(last + 1) {
            Some(semicolon) => semicolon.start,
            None if lexed.error.is_some() => ranges[last].end,
            None => text.len(),
        };
        ranges.retain(is_word);
        let mut tokens = Tokens::new(text, ranges);
        let is_utility = !tokens.is_any_word(0, &PLANNABLE_START_KEYWORDS);
        if is_utility {
            tokens.mark_utility_constants();
        } else {
            tokens.mark_query_constants(0);
        }
        let query_id =
            i64::from_le_bytes(*Sha256::digest(fingerprint_input_bytes(&tokens, text.len())).first_chunk()?);
        Some(Fingerprint { query_id, is_utility, text, text_range: start..end, tokens })
    }

    /// Returns the statement's text with its constants replaced by parameters.
    pub(super) fn normalized_text(mut self) -> String {
        self.tokens.keep_constants_in_repeated_keys();
        let all = &self.tokens.tokens;
        // A collapsed list may have contained parameters, so the remaining parameters are renumbered.
        let has_list = all.iter().any(|token| token.role == TokenRole::ConstantList);
        let own = all.iter().filter_map(|token| token.text.strip_prefix('$')?.parse::<u32>().ok());
        let mut number = u64::from(own.max().filter(|_| !has_list).unwrap_or(0));
        let (mut query, mut from) = (String::new(), self.text_range.start);
        for token in all {
            match token.role {
                TokenRole::Parameter if !has_list => continue,
                TokenRole::Constant | TokenRole::Parameter | TokenRole::ConstantList => {
                    number += 1;
                    let more = if token.role == TokenRole::ConstantList { " /*, ... */" } else { "" };
                    query += &format!("{}${number}{more}", &self.text[from..token.start]);
                }
                TokenRole::ConstantContinuation => {}
                TokenRole::Plain | TokenRole::RetainedLiteral | TokenRole::IgnoredInFingerprint => continue,
            }
            from = token.start + token.text.len();
        }
        (query + &self.text[from..self.text_range.end]).trim_ascii().to_string()
    }
}

fn fingerprint_input_bytes(tokens: &Tokens<'_>, capacity: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(capacity);
    for token in &tokens.tokens {
        match token.role {
            TokenRole::IgnoredInFingerprint | TokenRole::ConstantContinuation => continue,
            TokenRole::Constant => {}
            TokenRole::ConstantList => bytes.push(1),
            _ if token.text.ends_with(['\'', '"', '$']) => bytes.extend(token.text.bytes()),
            _ => bytes.extend(token.text.bytes().map(|byte| byte.to_ascii_lowercase())),
        }
        bytes.push(0);
    }
    bytes
}
