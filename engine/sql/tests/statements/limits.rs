//! Input that nests too deeply is rejected, but long flat input is accepted. All tests run on the default test stack of
//! 2 MiB.

use super::parse_and_format_expr;
use redoubt_sql::{MAX_EXPRESSION_DEPTH, MAX_NESTING_DEPTH, MAX_QUERY_CHAIN_LENGTH, parse};

const STACK_DEPTH_MESSAGE: &str = "stack depth limit exceeded";

fn parse_outcome(text: &str) -> String {
    match parse(text) {
        Ok(_) => "ok".into(),
        Err(error) => error.message().to_string(),
    }
}

#[test]
fn long_lists_and_flat_chains_are_accepted() {
    let list = vec!["1"; 30_000].join(", ");
    assert_eq!(parse_outcome(&format!("SELECT x IN ({list})")), "ok");
    assert_eq!(parse_outcome(&format!("SELECT ARRAY[{list}]")), "ok");
    assert_eq!(parse_outcome(&format!("VALUES ({})", vec!["1"; 20_000].join("), ("))), "ok");
    let equalities: Vec<String> = (0..5_000).map(|i| format!("a = {i}")).collect();
    assert_eq!(parse_outcome(&format!("SELECT {}", equalities.join(" OR "))), "ok");
    assert_eq!(parse_outcome(&format!("SELECT {}", equalities.join(" AND "))), "ok");
}

#[test]
fn deep_expression_trees_are_rejected() {
    let chain = |n: usize| format!("SELECT {}", vec!["1"; n].join(" + "));
    assert_eq!(parse_outcome(&chain(MAX_EXPRESSION_DEPTH)), "ok");
    assert_eq!(parse_outcome(&chain(MAX_EXPRESSION_DEPTH + 2)), STACK_DEPTH_MESSAGE);
    assert_eq!(parse_outcome(&chain(200_000)), STACK_DEPTH_MESSAGE);
    assert_eq!(
        parse_and_format_expr(&format!("a{}", "::int".repeat(10_000))),
        format!("ERROR: {STACK_DEPTH_MESSAGE}")
    );
    // The heights of operator chains nested in parentheses add up.
    let mut text = "1".to_string();
    for _ in 0..50 {
        text = format!("({text}{})", " + 1".repeat(100));
    }
    assert_eq!(parse_and_format_expr(&text), format!("ERROR: {STACK_DEPTH_MESSAGE}"));
    let error = parse(&chain(10_000)).unwrap_err();
    assert_eq!(error.code().as_str(), "54001");
    assert!(error.fields().hint.is_some());
}

#[test]
fn deep_nesting_is_rejected() {
    let parens = |n: usize| format!("SELECT {}1{}", "(".repeat(n), ")".repeat(n));
    assert_eq!(parse_outcome(&parens(MAX_NESTING_DEPTH / 2 - 1)), "ok");
    for n in [MAX_NESTING_DEPTH + 1, 100_000] {
        assert_eq!(parse_outcome(&parens(n)), STACK_DEPTH_MESSAGE);
        assert_eq!(
            parse_outcome(&format!("SELECT {}1{}", "f(".repeat(n), ")".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(parse_outcome(&format!("SELECT {}1", "- ".repeat(n))), STACK_DEPTH_MESSAGE);
        assert_eq!(parse_outcome(&format!("SELECT {}a", "NOT ".repeat(n))), STACK_DEPTH_MESSAGE);
        assert_eq!(
            parse_outcome(&format!("SELECT {}1{}", "ARRAY[".repeat(n), "]".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(
            parse_outcome(&format!("SELECT ARRAY{}1{}", "[".repeat(n), "]".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(
            parse_outcome(&format!("SELECT {}a{}", "CASE WHEN ".repeat(n), " THEN 1 END".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(
            parse_outcome(&format!("{}SELECT 1{}", "(".repeat(n), ")".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(
            parse_outcome(&format!("SELECT {}SELECT 1{}", "(".repeat(n), ")".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(
            parse_outcome(&format!("SELECT 1 FROM {}a CROSS JOIN b{}", "(".repeat(n), ")".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(parse_outcome(&format!("SELECT 1{}", " FROM (SELECT 1".repeat(n))), STACK_DEPTH_MESSAGE);
        assert_eq!(parse_outcome(&format!("SELECT 1 FROM a{}", " JOIN b".repeat(n))), STACK_DEPTH_MESSAGE);
        assert_eq!(
            parse_outcome(&format!("SELECT 1 GROUP BY {}a", "GROUPING SETS (".repeat(n))),
            STACK_DEPTH_MESSAGE
        );
        assert_eq!(parse_outcome(&format!("{}SELECT 1", "WITH a AS (".repeat(n))), STACK_DEPTH_MESSAGE);
    }
    let unions = |n: usize| vec!["SELECT 1"; n].join(" UNION ");
    assert_eq!(parse_outcome(&unions(MAX_QUERY_CHAIN_LENGTH)), "ok");
    assert_eq!(parse_outcome(&unions(MAX_QUERY_CHAIN_LENGTH + 2)), STACK_DEPTH_MESSAGE);
    assert_eq!(
        parse_outcome(&format!("SELECT 1 FROM a{}", " CROSS JOIN b".repeat(MAX_QUERY_CHAIN_LENGTH + 1))),
        STACK_DEPTH_MESSAGE
    );
}

/// Any input must produce either a tree or an error.
#[test]
fn scrambled_statements_never_panic() {
    let pieces = [
        "SELECT",
        "FROM",
        "(",
        ")",
        "[",
        "]",
        ",",
        ";",
        ".",
        "*",
        "'a'",
        "E'\\",
        "U&'\\00",
        "$$",
        "$1",
        "\"x\"",
        "a",
        "1",
        "1.",
        "::",
        ":=",
        "=>",
        "=",
        "<",
        "+",
        "-",
        "--",
        "/*",
        "*/",
        "NOT",
        "IN",
        "BETWEEN",
        "AND",
        "OR",
        "LIKE",
        "IS",
        "NULL",
        "CASE",
        "WHEN",
        "THEN",
        "END",
        "CREATE",
        "TABLE",
        "ALTER",
        "DROP",
        "VALUES",
        "INSERT",
        "INTO",
        "UPDATE",
        "SET",
        "DELETE",
        "WITH",
        "AS",
        "JOIN",
        "ON",
        "USING",
        "GROUP",
        "BY",
        "ORDER",
        "LIMIT",
        "FOR",
        "GRANT",
        "COPY",
        "é",
        "int",
        "interval",
        "OVER",
        "ROWS",
        "ANY",
        "ARRAY",
        "ROW",
        "UNION",
        "\0",
        "\\",
        "{",
        "\u{feff}",
        "PARTITION",
        "OF",
    ];
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    let mut next = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as usize
    };
    for _ in 0..30_000 {
        let words: Vec<&str> = (0..1 + next() % 14).map(|_| pieces[next() % pieces.len()]).collect();
        let separator = if next() % 4 == 0 { "" } else { " " };
        let text = words.join(separator);
        if let Err(error) = parse(&text) {
            let at = error.fields().position.unwrap_or(0);
            assert!(at <= text.len() && text.is_char_boundary(at), "{text:?}: position {at}");
        }
    }
}
