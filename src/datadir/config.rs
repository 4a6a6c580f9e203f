//! `postgresql.conf`: one `name = value` per line, values quoted or plain, `#` starts a comment
//! (documentation, "Parameter Interaction via the Configuration File").

use crate::datadir::directory::write_durably;
use redoubt_session::AlterSystemChange;
pub use redoubt_session::settings::file::Assignment;
use redoubt_session::settings::file::{self, parse_line};
use std::fs;
use std::path::Path;

/// The file that ALTER SYSTEM writes. It is optional, and is read after `postgresql.conf`.
pub const AUTO_FILE: &str = "postgresql.auto.conf";
/// The file with one instance's overrides of the cluster's settings. It is read last, and is neither shared nor
/// archived.
pub const LOCAL_FILE: &str = "postgresql.local.conf";

/// Parses each line, and returns it with its line number. Include directives are rejected, because an included file
/// would be neither shared nor archived.
pub fn parse_lines(text: &str) -> impl Iterator<Item = (i32, Result<Assignment, String>)> {
    let refuse_include = |line: Assignment| match &*line.name.to_ascii_lowercase() {
        "include" | "include_dir" | "include_if_exists" => Err(format!("{} is not supported yet", line.name)),
        _ => Ok(line),
    };
    file::parse_lines(text).map(move |(number, line)| (number, line.and_then(refuse_include)))
}

/// Parses a whole file. An error includes the line number.
pub fn parse(text: &str) -> Result<Vec<Assignment>, String> {
    parse_lines(text).map(|(number, line)| line.map_err(|error| format!("line {number}: {error}"))).collect()
}

/// Parses the `name=value` of a `-c` argument.
pub fn parse_argument(argument: &str) -> Result<Assignment, String> {
    match argument.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => {
            Ok(Assignment { name: name.trim().replace('-', "_"), value: value.to_string() })
        }
        _ => Err(format!("-c {argument} requires a value")),
    }
}

/// Rewrites [`AUTO_FILE`] with a change applied. A crash leaves either the old file or the new one.
pub fn alter_system(directory: &Path, change: &AlterSystemChange<'_>) -> Result<(), String> {
    let path = directory.join(AUTO_FILE);
    let failed = |error: String| format!("could not change \"{}\": {error}", path.display());
    let mut text = "# ALTER SYSTEM writes this file.\n".to_string();
    if path.exists() && !matches!(change, AlterSystemChange::ResetAll) {
        text = fs::read_to_string(&path).map_err(|error| failed(error.to_string()))?;
        parse(&text).map_err(failed)?;
    }
    let changed = match *change {
        AlterSystemChange::Set(name, value) => text_with_setting(&text, name, Some(value)),
        AlterSystemChange::Reset(name) => text_with_setting(&text, name, None),
        AlterSystemChange::ResetAll => Ok(text),
    };
    write_durably(&path, &changed.map_err(failed)?).map_err(|error| failed(error.to_string()))
}

/// Returns a file's text with all lines for a parameter removed, and with a new line appended if `value` is given.
pub fn text_with_setting(text: &str, name: &str, value: Option<&str>) -> Result<String, String> {
    let sets_it =
        |line: &str| matches!(parse_line(line), Ok(Some(found)) if found.name.eq_ignore_ascii_case(name));
    let kept: String = text.lines().filter(|line| !sets_it(line)).flat_map(|line| [line, "\n"]).collect();
    let Some(value) = value else { return Ok(kept) };
    let line =
        format!("{name} = '{}'\n", value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n"));
    // A custom parameter may have a name that is invalid in a file, which would prevent the server from restarting.
    if parse(&line) != Ok(vec![Assignment { name: name.into(), value: value.into() }]) {
        return Err("invalid parameter name".into());
    }
    Ok(kept + &line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_parses_to(text: &str, expect: Result<&[(&str, &str)], &str>) {
        let got = parse(text);
        match expect {
            Ok(pairs) => {
                let got: Vec<(String, String)> =
                    got.expect(text).into_iter().map(|a| (a.name, a.value)).collect();
                let pairs: Vec<(String, String)> =
                    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
                assert_eq!(got, pairs, "{text}");
            }
            Err(error) => assert_eq!(got.expect_err(text), error, "{text}"),
        }
    }

    #[test]
    fn parses_configuration_files() {
        assert_parses_to("", Ok(&[]));
        assert_parses_to("# nothing\n\n  # here", Ok(&[]));
        assert_parses_to("port = 5433 # taken\nwork_mem 64MB", Ok(&[("port", "5433"), ("work_mem", "64MB")]));
        assert_parses_to("search_path='\"$user\", public'", Ok(&[("search_path", "\"$user\", public")]));
        assert_parses_to("a.b = 'it''s \\'so\\''", Ok(&[("a.b", "it's 'so'")]));
        assert_parses_to("application_name = ''", Ok(&[("application_name", "")]));
        assert_parses_to("\nport", Err("line 2: syntax error"));
        assert_parses_to("port = 1 2", Err("line 1: syntax error"));
        assert_parses_to("port = 'x", Err("line 1: unterminated quoted string"));
        assert_parses_to("include_if_exists 'x'", Err("line 1: include_if_exists is not supported yet"));
        assert_parses_to("include 'x'", Err("line 1: include is not supported yet"));
    }
}
