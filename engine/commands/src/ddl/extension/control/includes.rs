//! `include`, `include_if_exists` and `include_dir` in control files.

use redoubt_error::{PgError, PgResult, code};
use redoubt_statement::settings::file::{Assignment, parse_lines};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The maximum nesting depth of includes, as in PostgreSQL. It also stops include cycles.
const MAX_INCLUDE_DEPTH: usize = 10;

/// Parses the assignments in a file's text, expanding includes in place.
pub(super) fn parse_assignments(text: &str, file: &Path, depth: usize) -> PgResult<Vec<Assignment>> {
    if depth > MAX_INCLUDE_DEPTH {
        let message = format!(
            "could not open configuration file \"{}\": maximum nesting depth exceeded",
            file.display()
        );
        return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let mut all = Vec::new();
    for (number, line) in parse_lines(text) {
        let line = line.map_err(|what| {
            PgError::new(code::SYNTAX_ERROR, format!("{what} in file \"{}\" line {number}", file.display()))
        })?;
        let named = file.with_file_name(&line.value);
        let included = match &*line.name.to_ascii_lowercase() {
            "include_if_exists" if !named.exists() => continue,
            "include" | "include_if_exists" => vec![named],
            "include_dir" => {
                conf_files_in_directory(&named).map_err(|error| open_error("directory", &named, &error))?
            }
            _ => {
                all.push(line);
                continue;
            }
        };
        for path in included {
            let bytes = fs::read(&path).map_err(|error| open_error("file", &path, &error))?;
            all.extend(parse_assignments(&String::from_utf8_lossy(&bytes), &path, depth + 1)?);
        }
    }
    Ok(all)
}

fn conf_files_in_directory(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| {
        name.as_encoded_bytes().ends_with(b".conf") && !name.as_encoded_bytes().starts_with(b".")
    });
    names.sort();
    Ok(names.iter().map(|name| directory.join(name)).filter(|path| !path.is_dir()).collect())
}

fn open_error(kind: &str, path: &Path, error: &io::Error) -> PgError {
    let code = if error.kind() == io::ErrorKind::NotFound { code::UNDEFINED_FILE } else { code::IO_ERROR };
    PgError::new(code, format!("could not open configuration {kind} \"{}\": {error}", path.display()))
}
