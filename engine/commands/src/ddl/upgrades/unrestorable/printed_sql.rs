//! Searches and edits printed definitions. A match that begins inside a quoted name or a string does not count.

/// Returns the position of the first match.
pub(super) fn find_unquoted(sql: &str, pattern: &str) -> Option<usize> {
    let mut open_quote = None;
    for (at, character) in sql.char_indices() {
        match open_quote {
            None if sql[at..].starts_with(pattern) => return Some(at),
            None if matches!(character, '"' | '\'') => open_quote = Some(character),
            // A doubled quote closes the text and opens it again.
            Some(quote) if quote == character => open_quote = None,
            _ => {}
        }
    }
    None
}

/// Returns the text before and after the first match.
pub(super) fn split_unquoted<'a>(sql: &'a str, pattern: &str) -> Option<(&'a str, &'a str)> {
    find_unquoted(sql, pattern).map(|at| (&sql[..at], &sql[at + pattern.len()..]))
}

/// Replaces every match. `pattern` must not be empty, and must close the quotes that it opens.
pub(super) fn replace_unquoted(mut sql: &str, pattern: &str, replacement: &str) -> String {
    let mut result = String::new();
    while let Some((before, after)) = split_unquoted(sql, pattern) {
        result.push_str(before);
        result.push_str(replacement);
        sql = after;
    }
    result + sql
}

#[cfg(test)]
mod tests {
    use super::replace_unquoted;

    #[test]
    fn quoted_names_and_strings_are_left_alone() {
        for (sql, pattern, expected) in [
            (r#""a ON b" ON t ON u"#, " ON ", r#""a ON b"*t*u"#),
            (r#""it's "" ON é" ON t"#, " ON ", r#""it's "" ON é"*t"#),
            (r#"'"'' ON ' ON t"#, " ON ", r#"'"'' ON '*t"#),
            (r#"f("a b") || '"a b"'"#, r#""a b""#, r#"f(*) || '"a b"'"#),
        ] {
            assert_eq!(replace_unquoted(sql, pattern, "*"), expected);
        }
    }
}
