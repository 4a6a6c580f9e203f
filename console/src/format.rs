//! Pretty-printing of SQL statements for display.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, Tokenizer, Whitespace};

/// Statements longer than this are not reformatted.
const MAX_SQL_BYTES: usize = 4096;
/// The parser's recursion limit. sqlparser backtracks on some nested constructs, so its time can double with each
/// level.
const MAX_DEPTH: usize = 12;

/// Formats the statements with one line per clause. Returns the text unchanged if sqlparser cannot parse it, or would
/// change more than white space and letter case (for example, it drops comments).
pub(crate) fn format_sql(sql: &str) -> String {
    let attempt = || {
        let parser = Parser::new(&PostgreSqlDialect {}).with_recursion_limit(MAX_DEPTH);
        let statements = parser.try_with_sql(sql).ok()?.parse_statements().ok()?;
        let text = Vec::from_iter(statements.iter().map(|statement| format!("{statement:#}"))).join(";\n");
        (tokenize(&text)? == tokenize(sql)?).then_some(text)
    };
    (sql.len() <= MAX_SQL_BYTES).then(attempt).flatten().unwrap_or_else(|| sql.to_owned())
}

fn tokenize(sql: &str) -> Option<Vec<Token>> {
    let significant = |token| match token {
        Token::Whitespace(Whitespace::Space | Whitespace::Newline | Whitespace::Tab) | Token::SemiColon => {
            None
        }
        Token::Word(word) if word.quote_style.is_none() => {
            Some(Token::make_word(&word.value.to_ascii_lowercase(), None))
        }
        other => Some(other),
    };
    Some(
        Tokenizer::new(&PostgreSqlDialect {}, sql)
            .tokenize()
            .ok()?
            .into_iter()
            .filter_map(significant)
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::format_sql;

    #[test]
    fn formatting_changes_only_the_layout() {
        assert_eq!(
            format_sql("select a, 'B' from t where a = $1;"),
            "SELECT\n  a,\n  'B'\nFROM\n  t\nWHERE\n  a = $1"
        );
        assert_eq!(format_sql("select 'a\nb'"), "SELECT\n  'a\nb'");
        let deep = format!("select {}1{}", "(".repeat(500), ")".repeat(500));
        for typed in ["", "<insufficient privilege>", "select 'cut o", "select 1 /* job 7 */", &deep] {
            assert_eq!(format_sql(typed), typed);
        }
        assert_eq!(format_sql(&format!("select 1{}", "+1".repeat(2000))).matches('+').count(), 2000);
    }
}
