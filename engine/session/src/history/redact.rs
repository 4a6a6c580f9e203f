//! Removes constants from statements and plans.
//!
//! `pg_stat_statements` keeps comments and the constants of utility statements, as PostgreSQL does. The history keeps
//! neither. Text that the lexer cannot read, such as a truncated string, is dropped.

use redoubt_extensions::query_id;
use redoubt_sql::lexer::{byte_range, lex};

/// The text that starts the cost estimates after a node's title in a line of EXPLAIN output.
const ESTIMATES_PREFIX: &str = "  (cost=";

/// Returns the query ID of a query string, and its text with constants replaced by parameters.
pub(super) fn redact_statement(text: &str) -> (i64, String) {
    let mut tokens = tokens(text);
    while tokens.pop_if(|(_, token)| *token == ";").is_some() {}
    let parameters = tokens.iter().filter_map(|(_, token)| token.strip_prefix('$')?.parse::<u32>().ok());
    let (mut number, mut redacted) = (u64::from(parameters.max().unwrap_or(0)), String::new());
    for statement in tokens.split_inclusive(|(_, token)| *token == ";") {
        let (mut values, mut before) = (UnquotedValueDetector::for_statement(statement), "");
        for &(gap, token) in statement {
            redacted += if redacted.is_empty() { "" } else { gap };
            if values.is_value(before, token) || is_constant(before, token) {
                number += 1;
                redacted += &format!("${number}");
            } else {
                redacted += token;
            }
            before = token;
        }
    }
    // Other texts are hashed after redaction. Otherwise the ID would be a hash of the constants, which could be guessed
    // from it.
    let is_planned = |(_, first): &(_, &str)| {
        is_any_keyword(
            first,
            &["select", "insert", "update", "delete", "merge", "with", "values", "table", "("],
        )
    };
    let is_plain = tokens.first().is_some_and(is_planned) && tokens.iter().all(|(_, token)| *token != ";");
    (query_id(if is_plain { text } else { &redacted }).unwrap_or(0), redacted)
}

/// Returns a line of EXPLAIN output with constants replaced by `?`.
pub(super) fn redact_plan_line(line: &str) -> String {
    let (body, estimates) = split_estimates(line);
    let (mut redacted, mut before) = (String::new(), "");
    for (gap, token) in tokens(body) {
        redacted += gap;
        let is_label = matches!(before, "SubPlan" | "InitPlan") && token.parse::<u32>().is_ok();
        redacted += if is_constant(before, token) && !is_label { "?" } else { token };
        before = token;
    }
    redacted + estimates
}

/// Splits a line of EXPLAIN output into its body and the trailing planner estimates.
pub(super) fn split_estimates(line: &str) -> (&str, &str) {
    line.split_at(
        line.rfind(ESTIMATES_PREFIX).filter(|at| !line[*at..].contains(['\'', '"'])).unwrap_or(line.len()),
    )
}

/// Returns each token together with the white space that precedes it. A comment is replaced by a space.
fn tokens(text: &str) -> Vec<(&str, &str)> {
    let mut end = 0;
    let ranges = lex(text).tokens.into_iter().map(|token| byte_range(token.span));
    Vec::from_iter(ranges.filter(|range| !range.is_empty()).map(|range| {
        let gap = text.get(std::mem::replace(&mut end, range.end)..range.start);
        (gap.filter(|gap| gap.trim().is_empty()).unwrap_or(" "), &text[range])
    }))
}

fn is_any_keyword(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}

fn is_constant(before: &str, token: &str) -> bool {
    token.ends_with('\'')
        || (token.starts_with('$') && token.ends_with('$'))
        || token.trim_start_matches('.').starts_with(|first: char| first.is_ascii_digit())
        || (is_any_keyword(token, &["true", "false", "null"])
            && !is_any_keyword(before, &["is", "not", ".", "as", "set"]))
}

/// Detects values that are written as identifiers: the value of a setting, and a password in the wrong kind of quotes.
struct UnquotedValueDetector {
    may_change_setting: bool,
    is_role_statement: bool,
    is_in_setting: bool,
    is_in_value: bool,
}

impl UnquotedValueDetector {
    fn for_statement(statement: &[(&str, &str)]) -> Self {
        let has = |at: usize, words| statement.get(at).is_some_and(|(_, token)| is_any_keyword(token, words));
        Self {
            may_change_setting: has(0, &["set", "alter"]) || (has(0, &["create"]) && !has(1, &["rule"])),
            is_role_statement: has(0, &["create", "alter"]) && has(1, &["role", "user", "group"]),
            is_in_setting: false,
            is_in_value: false,
        }
    }

    /// Whether `token` is a setting's value or a password that is written as an identifier. Must be called for every
    /// token, in order.
    fn is_value(&mut self, before: &str, token: &str) -> bool {
        self.is_in_setting = self.may_change_setting
            && (self.is_in_setting || is_any_keyword(before, &["set"]))
            && token != "(";
        let begins = self.is_in_setting && is_any_keyword(before, &["=", "to"]);
        self.is_in_value = begins || (self.is_in_value && (before == "," || token == ","));
        (self.is_in_value || (self.is_role_statement && is_any_keyword(before, &["password"])))
            && !is_any_keyword(token, &[",", ";"])
    }
}
