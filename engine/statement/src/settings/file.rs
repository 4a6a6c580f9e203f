//! Parses the syntax of `postgresql.conf`, which extension control files also use.

/// One `name = value` assignment in the file.
#[derive(Debug, PartialEq, Eq)]
pub struct Assignment {
    /// Parameter name.
    pub name: String,
    /// Value, unquoted.
    pub value: String,
}

/// Parses each line that is not blank or a comment, and returns it with its line number, starting at 1.
pub fn parse_lines(text: &str) -> impl Iterator<Item = (i32, Result<Assignment, String>)> {
    let numbered = text.lines().enumerate();
    numbered.filter_map(|(index, line)| Some((index as i32 + 1, parse_line(line).transpose()?)))
}

/// Parses one line. Returns `None` for a blank line or a comment.
///
/// # Errors
/// Returns a description of the syntax error.
pub fn parse_line(line: &str) -> Result<Option<Assignment>, String> {
    let line = line.trim_start();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let end = line.find(|c: char| !(c.is_alphanumeric() || c == '_' || c == '.')).unwrap_or(line.len());
    let name = &line[..end];
    if name.is_empty() {
        return Err("syntax error".into());
    }
    let rest = line[end..].trim_start();
    let rest = rest.strip_prefix('=').unwrap_or(rest).trim_start();
    let (value, after) = match rest.strip_prefix('\'') {
        Some(quoted) => unquote(quoted)?,
        None => {
            let end = rest.find(|c: char| c.is_whitespace() || c == '#').unwrap_or(rest.len());
            (rest[..end].to_string(), &rest[end..])
        }
    };
    let after = after.trim_start();
    if (value.is_empty() && !rest.starts_with('\'')) || !(after.is_empty() || after.starts_with('#')) {
        return Err("syntax error".into());
    }
    Ok(Some(Assignment { name: name.to_string(), value }))
}

/// Parses a quoted value, starting after its opening quote. Returns the content and the text after the closing quote. A
/// quote is escaped by doubling it or with a backslash.
fn unquote(text: &str) -> Result<(String, &str), String> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\'' if text[at + 1..].starts_with('\'') => {
                value.push('\'');
                chars.next();
            }
            '\'' => return Ok((value, &text[at + 1..])),
            '\\' => match chars.next() {
                Some((_, 'n')) => value.push('\n'),
                Some((_, 't')) => value.push('\t'),
                Some((_, other)) => value.push(other),
                None => break,
            },
            other => value.push(other),
        }
    }
    Err("unterminated quoted string".into())
}
