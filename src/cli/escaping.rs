//! Escapes control characters in output. Names and messages come from database users, so a terminal must display them
//! and not interpret them.

use std::fmt::{self, Write};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Formats a log line's message and fields as usual, but with control characters escaped.
pub(super) struct EscapingFieldFormatter;

impl<'writer> FormatFields<'writer> for EscapingFieldFormatter {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut plain = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut plain), fields)?;
        writer.write_str(&escape_multiline(&plain))
    }
}

/// Escapes control characters other than line feeds and tabs. It uses JSON's escapes, so a JSON document keeps its
/// meaning.
pub(super) fn escape_multiline(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\r' => out += "\\r",
            c if is_control(c) && c != '\n' && c != '\t' => push_unicode_escape(&mut out, "\\u", c),
            c => out.push(c),
        }
    }
    out
}

/// Escapes all control characters, including line feeds, so that the text cannot forge a line of the program's own
/// output.
pub(super) fn escape_single_line(text: &str) -> String {
    escape_multiline(text).replace('\n', "\\n").replace('\t', "\\t")
}

/// Escapes text that may span lines, and indents every line after the first so that none can be mistaken for the
/// program's own output.
pub(super) fn escape_and_indent(text: &str) -> String {
    escape_multiline(text).replace('\n', "\n  ")
}

/// Rewrites quoted identifiers that contain control characters in the equivalent `U&"..."` form. The server has already
/// escaped the literals.
pub(super) fn escape_sql(statement: &str) -> String {
    let (mut out, mut chars, mut is_in_literal) = (String::new(), statement.chars().peekable(), false);
    while let Some(c) = chars.next() {
        is_in_literal ^= c == '\'';
        if is_in_literal || c != '"' {
            out.push(c);
            continue;
        }
        let (mut plain, mut escaped) = (String::new(), String::new());
        while let Some(c) = chars.next() {
            if c == '"' && chars.next_if_eq(&'"').is_none() {
                break;
            }
            plain.extend(std::iter::repeat_n(c, if c == '"' { 2 } else { 1 }));
            match c {
                '"' | '\\' => escaped.extend([c, c]),
                c if is_control(c) => push_unicode_escape(&mut escaped, "\\", c),
                c => escaped.push(c),
            }
        }
        out.extend(if plain.contains(is_control) { ["U&\"", &escaped, "\""] } else { ["\"", &plain, "\""] });
    }
    out
}

/// Returns whether `c` is a control character, including the Unicode characters that break a line or change the text
/// direction.
fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61C}' | '\u{200E}' | '\u{200F}' | '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

fn push_unicode_escape(out: &mut String, prefix: &str, c: char) {
    write!(out, "{prefix}{:04X}", u32::from(c)).expect("a string takes any text");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_without_changing_json_values() {
        let name = "ä\r\u{1b}[2K\u{9b}\u{7f}\u{202e}\n";
        assert_eq!(escape_single_line(name), r"ä\r\u001B[2K\u009B\u007F\u202E\n");
        let document = escape_multiline(&serde_json::json!(name).to_string());
        assert!(!document.contains(is_control));
        assert_eq!(serde_json::from_str::<String>(&document).expect("JSON"), name);
    }

    #[test]
    fn escape_sql_changes_only_identifiers_with_control_characters() {
        let same = r#"DELETE FROM "a""\'b" WHERE c = ANY ('{"1","it''s"}');"#;
        assert_eq!(escape_sql(same), same);
        assert_eq!(
            escape_sql("'\"' \"s\".\"a\"\"\\\r\n'\";\n"),
            "'\"' \"s\".U&\"a\"\"\\\\\\000D\\000A'\";\n"
        );
    }
}
