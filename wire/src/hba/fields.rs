//! The lexical form of `pg_hba.conf`: continued lines, comments, quotes, lists and `@file`.

use regex_automata::meta::Regex;
use std::path::Path;

/// The nesting limit of included files, which stops a file that includes itself.
pub(crate) const MAX_INCLUDE_DEPTH: u32 = 10;

/// One name or keyword.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Token {
    pub text: String,
    pub is_quoted: bool,
}

/// A comma-separated list of tokens. Never empty.
pub(crate) type Field = Vec<Token>;

impl Token {
    /// Compiles the token as a regular expression if it begins with a slash.
    pub(crate) fn compile_regex(&self) -> Result<Option<Regex>, String> {
        let compile =
            |pattern| Regex::new(pattern).map_err(|_| format!("invalid regular expression \"{pattern}\""));
        self.text.strip_prefix('/').map(compile).transpose()
    }

    pub(crate) fn as_keyword(&self) -> Option<&str> {
        (!self.is_quoted).then_some(&self.text)
    }
}

/// Splits a file's text into records (logical lines). Returns each record's first line number and its fields.
pub(super) fn tokenize_records(text: &str) -> Vec<(i32, Vec<Field>)> {
    let (mut records, mut lines) = (Vec::new(), (1..).zip(text.lines()));
    while let Some((number, first)) = lines.next() {
        let mut line = first.to_owned();
        while without_comment(&line).len() == line.len() && line.ends_with('\\') {
            line.pop();
            line.extend(lines.next().map(|(_, next)| next));
        }
        records.push((number, split_fields(without_comment(&line))));
    }
    records.retain(|(_, fields)| !fields.is_empty());
    records
}

/// Replaces each `@file` by the tokens in that file.
pub(super) fn expand_file_references(
    tokens: Vec<Token>,
    directory: &Path,
    depth: u32,
) -> Result<Vec<Token>, String> {
    let mut expanded = Vec::new();
    for token in tokens {
        let Some(name) = token.as_keyword().and_then(|text| text.strip_prefix('@')) else {
            expanded.push(token);
            continue;
        };
        if depth == MAX_INCLUDE_DEPTH {
            return Err(format!("secondary authentication file \"@{name}\" is nested too deeply"));
        }
        let path = directory.join(name);
        let text = std::fs::read_to_string(&path)
            .map_err(|error| format!("could not open secondary authentication file \"@{name}\": {error}"))?;
        let inner = tokenize_records(&text).into_iter().flat_map(|(_, fields)| fields.concat()).collect();
        expanded.extend(expand_file_references(inner, path.parent().unwrap_or(directory), depth + 1)?);
    }
    Ok(expanded)
}

fn without_comment(line: &str) -> &str {
    let mut in_quotes = false;
    let start = line.find(|c| {
        in_quotes ^= c == '"';
        c == '#' && !in_quotes
    });
    &line[..start.unwrap_or(line.len())]
}

fn split_fields(line: &str) -> Vec<Field> {
    let is_separator = |c: &char| c.is_whitespace() || *c == ',';
    let (mut fields, mut field, mut rest) = (Vec::new(), Field::new(), line.chars().peekable());
    while let Some(&first) = rest.peek() {
        if rest.next_if(is_separator).is_some() {
            continue;
        }
        let (mut text, mut in_quotes) = (String::new(), false);
        while let Some(c) = rest.next_if(|c| in_quotes || !is_separator(c)) {
            if c != '"' || in_quotes && rest.next_if_eq(&'"').is_some() {
                text.push(c);
            } else {
                in_quotes = !in_quotes;
            }
        }
        field.push(Token { text, is_quoted: first == '"' });
        if rest.peek() != Some(&',') {
            fields.push(std::mem::take(&mut field));
        }
    }
    fields.extend((!field.is_empty()).then_some(field));
    fields
}
