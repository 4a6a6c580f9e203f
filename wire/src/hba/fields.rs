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

/// One or more lines of a file, each but the last of which ends in a backslash.
#[derive(Default)]
pub(crate) struct JoinedLine {
    /// The number of the first line.
    pub number: i32,
    pub text: String,
    /// The numbers of the lines that continue a comment, and would not be a comment or blank by themselves.
    pub commented_lines: Vec<i32>,
}

/// Joins each line that ends in a backslash with the next, also within quotes or a comment.
pub(crate) fn join_continued_lines(text: &str) -> Vec<JoinedLine> {
    let mut joined = Vec::new();
    let mut unfinished = None;
    for (number, line) in (1..).zip(text.lines()) {
        let mut whole = unfinished.take().unwrap_or(JoinedLine { number, ..JoinedLine::default() });
        let line = line.trim_end_matches('\r');
        let continued = line.strip_suffix('\\');
        let line = continued.unwrap_or(line);
        if without_comment(&whole.text) != whole.text && !without_comment(line).chars().all(is_blank) {
            whole.commented_lines.push(number);
        }
        whole.text += line;
        match continued {
            Some(_) => unfinished = Some(whole),
            None => joined.push(whole),
        }
    }
    joined.extend(unfinished);
    joined
}

/// Splits a file's text into records (logical lines). Returns each record's first line number and its fields.
pub(crate) fn tokenize_records(text: &str) -> Vec<(i32, Vec<Field>)> {
    let lines = join_continued_lines(text).into_iter();
    let records = lines.map(|line| (line.number, split_fields(without_comment(&line.text))));
    records.filter(|(_, fields)| !fields.is_empty()).collect()
}

pub(super) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r')
}

/// Replaces each `@file` by the tokens in that file. `inspect_file` gets the name and the text of each file.
pub(super) fn expand_file_references(
    tokens: Vec<Token>,
    directory: &Path,
    depth: u32,
    inspect_file: &mut dyn FnMut(&str, &str),
) -> Result<Vec<Token>, String> {
    let mut expanded = Vec::new();
    for token in tokens {
        let name = token.as_keyword().and_then(|text| text.strip_prefix('@'));
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            expanded.push(token);
            continue;
        };
        if depth == MAX_INCLUDE_DEPTH {
            return Err(format!("secondary authentication file \"@{name}\" is nested too deeply"));
        }
        let path = directory.join(name);
        let text = std::fs::read_to_string(&path)
            .map_err(|error| format!("could not open secondary authentication file \"@{name}\": {error}"))?;
        inspect_file(name, &text);
        let inner = tokenize_records(&text).into_iter().flat_map(|(_, fields)| fields.concat()).collect();
        expanded.extend(expand_file_references(
            inner,
            path.parent().unwrap_or(directory),
            depth + 1,
            inspect_file,
        )?);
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
    let is_separator = |c: &char| is_blank(*c) || *c == ',';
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
