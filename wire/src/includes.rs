//! `include`, `include_if_exists` and `include_dir` in `pg_hba.conf` and `pg_ident.conf`.

use crate::hba::fields::{Field, MAX_INCLUDE_DEPTH, join_continued_lines};
use redoubt_session::LineLocation;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Splits the text of an authentication file such as `pg_hba.conf` into records, each with its line number and fields.
type Lexer = fn(&str) -> Vec<(i32, Vec<Field>)>;
type Records = Vec<(LineLocation, Result<Vec<Field>, String>)>;

/// Returns the records of a file in `directory`, with each include line replaced by the records of the included files.
pub(crate) fn read_records(text: &str, directory: &Path, lexer: Lexer) -> Records {
    let mut reader = AuthFileReader { lexer, include_stack: Vec::new(), records: Vec::new() };
    reader.read(text, directory);
    reader.records
}

struct AuthFileReader {
    lexer: Lexer,
    /// The included files that are being read, the outermost first.
    include_stack: Vec<PathBuf>,
    records: Records,
}

impl AuthFileReader {
    fn read(&mut self, text: &str, directory: &Path) {
        let mut texts =
            BTreeMap::from_iter(join_continued_lines(text).into_iter().map(|line| (line.number, line.text)));
        for (line, fields) in (self.lexer)(text) {
            let text = texts.remove(&line).unwrap_or_default();
            let place = LineLocation { included_file: self.include_stack.last().cloned(), line, text };
            let words: Vec<&str> = fields.iter().flatten().map(|token| &*token.text).collect();
            let included = match words[..] {
                ["include_if_exists", name] if matches!(directory.join(name).try_exists(), Ok(false)) => {
                    Ok(())
                }
                ["include" | "include_if_exists", name] => self.include_file(&directory.join(name)),
                ["include_dir", name] => list_conf_files(&directory.join(name))
                    .map_err(|error| format!("could not open directory \"{name}\": {error}"))
                    .and_then(|files| files.iter().try_for_each(|file| self.include_file(file))),
                _ => {
                    self.records.push((place, Ok(fields)));
                    continue;
                }
            };
            self.records.extend(included.err().map(|error| (place, Err(error))));
        }
    }

    fn include_file(&mut self, path: &Path) -> Result<(), String> {
        let failed = |reason: String| format!("could not open file \"{}\": {reason}", path.display());
        if self.include_stack.len() == MAX_INCLUDE_DEPTH as usize
            || self.include_stack.iter().any(|open| open == path)
        {
            return Err(failed("maximum nesting depth exceeded".into()));
        }
        let text = fs::read_to_string(path).map_err(|error| failed(error.to_string()))?;
        self.include_stack.push(path.into());
        self.read(&text, &path.with_file_name(""));
        self.include_stack.pop();
        Ok(())
    }
}

/// Returns the files whose names end in `.conf` and do not begin with a dot, sorted by name.
fn list_conf_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let (path, name) = (directory.join(&name), name.as_encoded_bytes());
        if name.ends_with(b".conf") && !name.starts_with(b".") && !path.is_dir() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}
