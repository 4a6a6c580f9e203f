//! Tells the calls of `substring` in a function's source apart, because clients wait while an index is rebuilt.

use redoubt_sql::lexer::{byte_range, lex};

/// Whether a source may call `substring(text, text, text)`, in any of its spellings. In doubt, it may.
pub(super) fn may_call_similar_substring(source: &str) -> bool {
    let source = source.to_ascii_lowercase();
    if !source.contains("substring") {
        return false;
    }
    let lexed = lex(&source);
    let tokens = Vec::from_iter(lexed.tokens.iter().map(|token| &source[byte_range(token.span)]));
    lexed.error.is_some()
        || tokens.iter().enumerate().any(|(at, token)| match (token.trim_matches('"'), &tokens[at + 1..]) {
            ("substring", ["(", rest @ ..]) => may_be_three_texts(rest),
            // A string may be executed.
            _ => token.contains("substring") && token.ends_with(['\'', '$']),
        })
}

/// Examines the arguments of a call, given the tokens after its opening parenthesis.
fn may_be_three_texts(tokens: &[&str]) -> bool {
    let mut depth = 0;
    let outermost = tokens.iter().map_while(|token| {
        depth += i32::from(matches!(*token, "(" | "[")) - i32::from(matches!(*token, ")" | "]"));
        (depth >= 0).then_some(if depth == 0 { *token } else { "(" })
    });
    let outermost = Vec::from_iter(outermost);
    let is_separator = |token: &&str| matches!(*token, "," | "from" | "for" | "similar" | "escape");
    let is_integer =
        |argument: &[&str]| matches!(argument, [only] if only.bytes().all(|byte| byte.is_ascii_digit()));
    match Vec::from_iter(outermost.split(is_separator))[..] {
        [_] | [_, _] => false,
        [_, second, third] => !is_integer(second) && !is_integer(third),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_with_three_texts_counts() {
        for (expression, expected) in [
            ("SUBSTRING(s SIMILAR p ESCAPE '#')", true),
            ("substring(s FROM p FOR e)", true),
            ("pg_catalog.\"substring\" (s, p, e)", true),
            ("substring(s, f(1, 2), a[1])", true),
            ("substring(s, 1::text, e)", true),
            ("substring(s, ')', escape)", true),
            ("substring(substring(s SIMILAR p ESCAPE e) FROM 2)", true),
            ("substring(s, 2) || substring(s, p, e)", true),
            ("run('substring(s, p, e)')", true),
            ("run($q$substring(s, p, e)$q$)", true),
            ("substring(s, 2) || 'unterminated", true),
            ("lower(s)", false),
            ("substring(s FROM '@(.*)$')", false),
            ("substring(s, similar_to_escape(p, e))", false),
            ("substring(s FROM 1 FOR position(',' IN s) - 1)", false),
            ("f(substring(concat(a, b), start + 1, 3), c, d)", false),
            ("substring_length /* substring(s, p, e) */", false),
        ] {
            let source = format!("<<main>> BEGIN FOR i IN 1..2 LOOP r := {expression}; END LOOP; END");
            assert_eq!(may_call_similar_substring(&source), expected, "{expression}");
        }
    }
}
