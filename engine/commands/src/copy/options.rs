//! Parses COPY's options and checks that they are compatible with each other.

use super::on_error::{SkippedRows, Verbosity};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::{Encoding, PlainEnv, Settings, io, types};
use redoubt_sql::tree::{DefElem, DefValue};
use redoubt_version::Behavior;

/// The data format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyFormat {
    Text,
    Csv,
    Binary,
}

/// Whether the first line contains the column names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderOption {
    No,
    Yes,
    /// The header's names must match the column names.
    Match,
}

/// The columns that an option applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ColumnSelection {
    None,
    All,
    Named(Vec<String>),
}

/// All options, with their defaults filled in.
#[derive(Clone, Debug)]
pub(super) struct CopyOptions {
    pub format: CopyFormat,
    pub delimiter: u8,
    pub null_marker: String,
    pub header: HeaderOption,
    pub quote: u8,
    pub escape: u8,
    pub freeze: bool,
    pub force_quote: ColumnSelection,
    pub force_not_null: ColumnSelection,
    pub force_null: ColumnSelection,
    /// The encoding of text and CSV data; `None` means the client encoding.
    pub encoding: Option<Encoding>,
    /// The string that represents a column's default value.
    pub default_marker: Option<String>,
    /// The state for `ON_ERROR ignore`, if that was specified.
    pub on_error: Option<SkippedRows>,
}

/// The options as given in the statement, before validation and defaults.
#[derive(Default)]
struct RawCopyOptions {
    format: Option<CopyFormat>,
    freeze: Option<bool>,
    delimiter: Option<String>,
    null_marker: Option<String>,
    header: Option<HeaderOption>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: Option<ColumnSelection>,
    force_not_null: Option<ColumnSelection>,
    force_null: Option<ColumnSelection>,
    encoding: Option<Encoding>,
    default_marker: Option<String>,
    ignores_errors: Option<bool>,
    reject_limit: Option<u64>,
    verbosity: Option<Verbosity>,
}

impl CopyOptions {
    /// Parses and validates a statement's options.
    ///
    /// # Errors
    /// The same as in PostgreSQL, in the same order, and `0A000` for encodings that cannot be converted.
    pub(super) fn read(list: &[DefElem], is_from: bool) -> PgResult<CopyOptions> {
        let mut said = RawCopyOptions::default();
        let mut seen = std::collections::HashSet::new();
        if let Some(again) = list.iter().find(|option| !seen.insert(option.name.as_str())) {
            return Err(redundant_option_error(again));
        }
        for option in list {
            said.add_option(option, is_from)?;
        }
        said.resolve(is_from)
    }
}

impl RawCopyOptions {
    fn add_option(&mut self, option: &DefElem, is_from: bool) -> PgResult<()> {
        let name = option.name.as_str();
        let takes_star = Behavior::CopyForceAllColumns.is_enabled();
        match name {
            "format" => {
                let format = match string_option(option)?.as_str() {
                    "text" => CopyFormat::Text,
                    "csv" => CopyFormat::Csv,
                    "binary" => CopyFormat::Binary,
                    "parquet" => {
                        return Err(PgError::unsupported("COPY format \"parquet\"").at(Some(option.pos)));
                    }
                    other => {
                        let message = format!("COPY format \"{other}\" not recognized");
                        if self.format.is_some() {
                            return Err(redundant_option_error(option));
                        }
                        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(option.pos)));
                    }
                };
                set_once(&mut self.format, option, format)
            }
            "freeze" => set_once(&mut self.freeze, option, boolean_option(option)?),
            "delimiter" => set_once(&mut self.delimiter, option, string_option(option)?),
            "null" => set_once(&mut self.null_marker, option, string_option(option)?),
            "header" => {
                if self.header.is_some() {
                    return Err(redundant_option_error(option));
                }
                set_once(&mut self.header, option, parse_header_option(option, is_from)?)
            }
            "quote" => set_once(&mut self.quote, option, string_option(option)?),
            "escape" => set_once(&mut self.escape, option, string_option(option)?),
            "force_quote" => set_once(&mut self.force_quote, option, parse_column_selection(option, true)?),
            "force_not_null" => {
                set_once(&mut self.force_not_null, option, parse_column_selection(option, takes_star)?)
            }
            "force_null" => {
                set_once(&mut self.force_null, option, parse_column_selection(option, takes_star)?)
            }
            "encoding" => set_once(&mut self.encoding, option, parse_encoding(option)?),
            "default" if Behavior::CopyDefault.is_enabled() => {
                set_once(&mut self.default_marker, option, string_option(option)?)
            }
            "on_error" if Behavior::CopyOnError.is_enabled() && !is_from => {
                let message = "COPY ON_ERROR cannot be used with COPY TO";
                Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(option.pos)))
            }
            "on_error" if Behavior::CopyOnError.is_enabled() => set_once(
                &mut self.ignores_errors,
                option,
                parse_enum_option(option, &[("stop", false), ("ignore", true)])?,
            ),
            "reject_limit" if Behavior::CopyRejectLimit.is_enabled() => {
                set_once(&mut self.reject_limit, option, parse_reject_limit(option)?)
            }
            "log_verbosity" if Behavior::CopyLogVerbosity.is_enabled() => {
                set_once(&mut self.verbosity, option, parse_enum_option(option, Verbosity::keywords())?)
            }
            other => {
                let message = format!("option \"{other}\" not recognized");
                Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)))
            }
        }
    }

    fn resolve(self, is_from: bool) -> PgResult<CopyOptions> {
        let format = self.format.unwrap_or(CopyFormat::Text);
        let csv = format == CopyFormat::Csv;
        if format == CopyFormat::Binary {
            self.check_no_text_options()?;
        }
        let delimiter = self.delimiter.clone().unwrap_or_else(|| if csv { "," } else { "\t" }.into());
        let null_marker = self.null_marker.clone().unwrap_or_else(|| if csv { "" } else { "\\N" }.into());
        let quote = self.quote.clone().unwrap_or_else(|| "\"".into());
        let escape = self.escape.clone().unwrap_or_else(|| quote.clone());
        let refuse = |message: &str| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        let invalid = |message: &str| Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        let &[delimiter] = delimiter.as_bytes() else {
            return refuse("COPY delimiter must be a single one-byte character");
        };
        if matches!(delimiter, b'\r' | b'\n') {
            return invalid("COPY delimiter cannot be newline or carriage return");
        }
        if null_marker.contains(['\r', '\n']) {
            return invalid("COPY null representation cannot use newline or carriage return");
        }
        if !csv && b"\\.abcdefghijklmnopqrstuvwxyz0123456789".contains(&delimiter) {
            return invalid(&format!("COPY delimiter cannot be \"{}\"", delimiter as char));
        }
        let header = self.header.unwrap_or(HeaderOption::No);
        if format == CopyFormat::Binary && header != HeaderOption::No {
            return refuse("cannot specify HEADER in BINARY mode");
        }
        if !csv && self.quote.is_some() {
            return Err(requires_csv_error("quote"));
        }
        let &[quote] = quote.as_bytes() else {
            return refuse("COPY quote must be a single one-byte character");
        };
        if csv && delimiter == quote {
            return invalid("COPY delimiter and quote must be different");
        }
        if !csv && self.escape.is_some() {
            return Err(requires_csv_error("escape"));
        }
        let &[escape] = escape.as_bytes() else {
            return refuse("COPY escape must be a single one-byte character");
        };
        self.check_force_options(csv, is_from)?;
        let special = (delimiter, csv.then_some(quote));
        check_null_or_default_string(
            &null_marker,
            "NULL",
            special,
            Behavior::UniformCopyOptionErrors
                .select_if_enabled(code::INVALID_PARAMETER_VALUE, code::FEATURE_NOT_SUPPORTED),
        )?;
        if self.freeze == Some(true) && !is_from && Behavior::NoFreezeInCopyTo.is_enabled() {
            return invalid("COPY FREEZE cannot be used with COPY TO");
        }
        self.check_default_marker(&null_marker, special, is_from)?;
        let on_error = self.resolve_on_error_option(format)?;
        Ok(CopyOptions {
            format,
            delimiter,
            null_marker,
            header,
            quote,
            escape,
            freeze: self.freeze == Some(true),
            force_quote: self.force_quote.unwrap_or(ColumnSelection::None),
            force_not_null: self.force_not_null.unwrap_or(ColumnSelection::None),
            force_null: self.force_null.unwrap_or(ColumnSelection::None),
            encoding: self.encoding,
            default_marker: self.default_marker,
            on_error,
        })
    }

    /// Rejects DELIMITER, NULL and DEFAULT, which the binary format does not have.
    fn check_no_text_options(&self) -> PgResult<()> {
        for (said, name) in
            [(&self.delimiter, "DELIMITER"), (&self.null_marker, "NULL"), (&self.default_marker, "DEFAULT")]
        {
            if said.is_some() {
                let message = format!("cannot specify {name} in BINARY mode");
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
        }
        Ok(())
    }

    fn check_force_options(&self, csv: bool, is_from: bool) -> PgResult<()> {
        let forced = [
            (&self.force_quote, "force quote", !is_from),
            (&self.force_not_null, "force not null", is_from),
            (&self.force_null, "force null", is_from),
        ];
        let Some((_, name, _)) = forced.iter().find(|(said, _, fits)| said.is_some() && !(csv && *fits))
        else {
            return Ok(());
        };
        let (this, other) = if is_from { ("FROM", "TO") } else { ("TO", "FROM") };
        Err(if !csv {
            requires_csv_error(name)
        } else if Behavior::UniformCopyOptionErrors.is_enabled() {
            let code = if is_from { code::FEATURE_NOT_SUPPORTED } else { code::INVALID_PARAMETER_VALUE };
            PgError::new(code, format!("COPY {} cannot be used with COPY {this}", to_option_keyword(name)))
        } else {
            PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                format!("COPY {name} only available using COPY {other}"),
            )
        })
    }

    fn check_default_marker(&self, null: &str, special: (u8, Option<u8>), is_from: bool) -> PgResult<()> {
        let (code, message) = match &self.default_marker {
            None => return Ok(()),
            Some(marker) if marker.contains(['\r', '\n']) => (
                code::INVALID_PARAMETER_VALUE,
                "COPY default representation cannot use newline or carriage return",
            ),
            Some(_) if !is_from => (code::FEATURE_NOT_SUPPORTED, "COPY DEFAULT cannot be used with COPY TO"),
            Some(marker) if marker == null => (
                code::FEATURE_NOT_SUPPORTED,
                "NULL specification and DEFAULT specification cannot be the same",
            ),
            Some(marker) => {
                return check_null_or_default_string(marker, "DEFAULT", special, code::FEATURE_NOT_SUPPORTED);
            }
        };
        Err(PgError::new(code, message))
    }

    fn resolve_on_error_option(&self, format: CopyFormat) -> PgResult<Option<SkippedRows>> {
        match (self.ignores_errors, self.reject_limit) {
            (Some(true), _) if format == CopyFormat::Binary => {
                Err(PgError::new(code::SYNTAX_ERROR, "only ON_ERROR STOP is allowed in BINARY mode"))
            }
            (Some(true), limit) => {
                Ok(Some(SkippedRows::new(limit, self.verbosity.unwrap_or(Verbosity::Default))))
            }
            (_, None) => Ok(None),
            (_, Some(_)) => Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                "COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE",
            )),
        }
    }
}

/// Builds the error for a CSV-only option used with another format. `name` is in lowercase words, such as `force
/// quote`.
pub(super) fn requires_csv_error(name: &str) -> PgError {
    let message = match Behavior::UniformCopyOptionErrors.is_enabled() {
        true => format!("COPY {} requires CSV mode", to_option_keyword(name)),
        false => format!("COPY {name} available only in CSV mode"),
    };
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
}

fn to_option_keyword(name: &str) -> String {
    name.to_uppercase().replace(' ', "_")
}

/// Checks that COPY's NULL or DEFAULT string contains neither the delimiter nor the CSV quote character.
fn check_null_or_default_string(
    marker: &str,
    name: &str,
    (delimiter, quote): (u8, Option<u8>),
    code: SqlState,
) -> PgResult<()> {
    let what = if marker.as_bytes().contains(&delimiter) {
        Behavior::UniformCopyOptionErrors.select_if_enabled("COPY delimiter character", "COPY delimiter")
    } else if quote.is_some_and(|quote| marker.as_bytes().contains(&quote)) {
        "CSV quote character"
    } else {
        return Ok(());
    };
    Err(PgError::new(code, format!("{what} must not appear in the {name} specification")))
}

fn parse_enum_option<T: Copy>(option: &DefElem, words: &[(&str, T)]) -> PgResult<T> {
    let given = string_option(option)?;
    words.iter().find(|(word, _)| given.eq_ignore_ascii_case(word)).map(|(_, value)| *value).ok_or_else(
        || {
            let message =
                format!("COPY {} \"{given}\" not recognized", to_option_keyword(option.name.as_str()));
            PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(option.pos))
        },
    )
}

fn parse_reject_limit(option: &DefElem) -> PgResult<u64> {
    let given = option
        .value_text()
        .ok_or_else(|| invalid_option_error(code::SYNTAX_ERROR, option, "requires a numeric value"))?;
    let limit = io::input(types::INT8, -1, &given, &PlainEnv::new(Settings::default(), 0))?.as_int8()?;
    if limit <= 0 {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("REJECT_LIMIT ({limit}) must be greater than zero"),
        ));
    }
    Ok(limit as u64)
}

fn set_once<T>(slot: &mut Option<T>, option: &DefElem, value: T) -> PgResult<()> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(redundant_option_error(option)),
    }
}

fn redundant_option_error(option: &DefElem) -> PgError {
    PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options").at(Some(option.pos))
}

fn invalid_option_error(code: SqlState, option: &DefElem, rest: &str) -> PgError {
    PgError::new(code, format!("{} {rest}", option.name.as_str()))
}

fn string_option(option: &DefElem) -> PgResult<String> {
    option
        .value_text()
        .ok_or_else(|| invalid_option_error(code::SYNTAX_ERROR, option, "requires a parameter"))
}

fn boolean_option(option: &DefElem) -> PgResult<bool> {
    read_boolean(option)
        .ok_or_else(|| invalid_option_error(code::SYNTAX_ERROR, option, "requires a Boolean value"))
}

fn read_boolean(option: &DefElem) -> Option<bool> {
    match &option.value {
        None => Some(true),
        Some(DefValue::Integer(0)) => Some(false),
        Some(DefValue::Integer(1)) => Some(true),
        Some(DefValue::Integer(_)) => None,
        Some(value) => match value.text().to_ascii_lowercase().as_str() {
            "true" | "on" => Some(true),
            "false" | "off" => Some(false),
            _ => None,
        },
    }
}

fn parse_header_option(option: &DefElem, is_from: bool) -> PgResult<HeaderOption> {
    if let Some(on) = read_boolean(option) {
        return Ok(if on { HeaderOption::Yes } else { HeaderOption::No });
    }
    if !string_option(option)?.eq_ignore_ascii_case("match") {
        return Err(invalid_option_error(
            code::SYNTAX_ERROR,
            option,
            "requires a Boolean value or \"match\"",
        ));
    }
    if !is_from {
        let message = "cannot use \"match\" with HEADER in COPY TO";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(HeaderOption::Match)
}

fn parse_column_selection(option: &DefElem, may_be_all: bool) -> PgResult<ColumnSelection> {
    match &option.value {
        Some(DefValue::Star) if may_be_all => Ok(ColumnSelection::All),
        Some(DefValue::List(items)) => Ok(ColumnSelection::Named(items.iter().map(DefValue::text).collect())),
        _ => {
            let message =
                format!("argument to option \"{}\" must be a list of column names", option.name.as_str());
            Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(option.pos)))
        }
    }
}

fn parse_encoding(option: &DefElem) -> PgResult<Encoding> {
    let given = string_option(option)?;
    match Encoding::from_name(&given) {
        Some(encoding) => encoding.check_supported(),
        None => {
            let message = "argument to option \"encoding\" must be a valid encoding name";
            Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(option.pos)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_sql::tree::{StatementKind, UtilityStatement};

    /// Checks that invalid options are rejected with the same errors as in PostgreSQL 15.18.
    #[test]
    fn rejects_invalid_options() {
        let check = |sql: &str, expect: &str| {
            let statement = redoubt_sql::parse(sql).expect(sql).pop().expect("one statement");
            let StatementKind::Utility(utility) = statement.kind else { panic!("{sql}") };
            let UtilityStatement::Copy(copy) = *utility else { panic!("{sql}") };
            let got = match CopyOptions::read(&copy.options, copy.is_from) {
                Ok(_) => "fine".to_string(),
                Err(error) => format!("{} {}", error.code(), error.message()),
            };
            assert_eq!(got, expect, "{sql}");
        };
        check("copy t from stdin (format 'x')", "22023 COPY format \"x\" not recognized");
        check("copy t from stdin (format csv, format csv)", "42601 conflicting or redundant options");
        check("copy t from stdin (bogus 1)", "42601 option \"bogus\" not recognized");
        check("copy t from stdin (header 3)", "42601 header requires a Boolean value or \"match\"");
        check("copy t to stdout (header match)", "0A000 cannot use \"match\" with HEADER in COPY TO");
        check("copy t from stdin (format binary, header)", "0A000 cannot specify HEADER in BINARY mode");
        check("copy t from stdin (format binary, null 'x')", "42601 cannot specify NULL in BINARY mode");
        check("copy t from stdin (quote 'x')", "0A000 COPY quote available only in CSV mode");
        check(
            "copy t from stdin (format csv, quote 'xy')",
            "0A000 COPY quote must be a single one-byte character",
        );
        check(
            "copy t from stdin (format csv, force_quote (a))",
            "0A000 COPY force quote only available using COPY TO",
        );
        check("copy t from stdin (delimiter 'a')", "22023 COPY delimiter cannot be \"a\"");
        check(
            "copy t from stdin (null 'a\"', format csv)",
            "0A000 CSV quote character must not appear in the NULL specification",
        );
        check("copy t from stdin (freeze 7)", "42601 freeze requires a Boolean value");
        check("copy t from stdin (delimiter)", "42601 delimiter requires a parameter");
        check("copy t from stdin csv header", "fine");
        check("copy t to stdout (format csv, force_quote *, encoding 'UTF-8', header true)", "fine");
        check(
            "copy t from stdin (encoding johab)",
            "0A000 conversion between JOHAB and UTF8 is not supported yet",
        );
    }
}
