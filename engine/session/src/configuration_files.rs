//! The current contents of the server's configuration files, for `pg_hba_file_rules` and `pg_file_settings`. The
//! program that hosts the instance supplies the parser.

use crate::functions::{
    SrfTable, make_record, make_row, make_tuple_desc, project_declared_columns, rows_from_vec, session_srfs,
};
use crate::instance::Instance;
use redoubt_error::PgResult;
use redoubt_functions::{ArrayValue, CallContext, Datum, Rows, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The location of a line of `pg_hba.conf` or `pg_ident.conf`.
#[derive(Clone, Debug)]
pub struct LineLocation {
    /// The path of the included file, or `None` for the main file.
    pub included_file: Option<PathBuf>,
    /// The 1-based line number.
    pub line: i32,
    /// The line as it is written, joined with its continuations.
    pub text: String,
}

impl fmt::Display for LineLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}", self.line)?;
        self.included_file.iter().try_for_each(|path| write!(f, " of \"{}\"", path.display()))
    }
}

/// One rule of `pg_hba.conf`.
#[derive(Clone, Debug, Default)]
pub struct AccessRule {
    /// The connection type: `local`, `host` and so on.
    pub connection_type: &'static str,
    /// The databases that the rule applies to.
    pub databases: Vec<String>,
    /// The users that the rule applies to.
    pub users: Vec<String>,
    /// The client address, or `None` for a local rule.
    pub address: Option<String>,
    /// The network mask of the client address.
    pub netmask: Option<String>,
    /// The authentication method.
    pub method: &'static str,
    /// The options that follow the method.
    pub options: Vec<String>,
}

/// One assignment of `postgresql.conf`.
#[derive(Clone, Debug)]
pub struct FileSetting {
    /// The 1-based line number.
    pub line: i32,
    /// The parameter name.
    pub name: String,
    /// The parameter's value.
    pub value: String,
    /// Why the setting cannot be applied, if it cannot.
    pub error: Option<String>,
}

/// A line that cannot be parsed.
#[derive(Clone, Debug)]
pub struct InvalidLine {
    /// The 1-based line number.
    pub line: i32,
    /// The error message.
    pub error: String,
}

/// The parsed lines of the configuration files.
#[derive(Clone, Debug, Default)]
pub struct ConfigurationFiles {
    /// Settings in order, each with its file's path.
    pub settings: Vec<(String, Result<FileSetting, InvalidLine>)>,
    /// The rules of `pg_hba.conf`, in order.
    pub rules: Vec<(LineLocation, Result<AccessRule, String>)>,
    /// The entries of `pg_ident.conf`: the location, then the map name, system user name and role.
    pub mappings: Vec<(LineLocation, Result<[String; 3], String>)>,
}

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_hba_file_rules"(&Instance): pg_hba_file_rules;
    "pg_ident_file_mappings"(&Instance): pg_ident_file_mappings;
    "show_all_file_settings"(&Instance): show_all_file_settings;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

fn text_array(items: &[String]) -> Datum {
    let items = items.iter().map(|item| Datum::text(item.as_str())).collect();
    Datum::Array(Arc::new(ArrayValue::from_elems(types::TEXT, items)))
}

fn text_or_null_datum(text: Option<&String>) -> Datum {
    text.map_or(Datum::Null, |text| Datum::text(text.as_str()))
}

fn config_file_name_datum(env: &Env<'_>, place: &LineLocation, main: Parameter) -> Datum {
    let settings = env.tx.settings.borrow();
    let main = Path::new(settings.text(Parameter::DataDirectory)).join(settings.text(main));
    Datum::text(place.included_file.as_ref().unwrap_or(&main).display().to_string())
}

fn pg_hba_file_rules(
    instance: &Instance,
    env: &Env<'_>,
    context: &Context<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let mut number = 0;
    let rows = instance.configuration_files().rules.into_iter().map(|(place, rule)| {
        number += i32::from(rule.is_ok());
        let of = |field: &dyn Fn(&AccessRule) -> Datum| rule.as_ref().map_or(Datum::Null, field);
        make_record([
            ("rule_number", types::INT4, of(&|_| Datum::Int4(number))),
            ("file_name", types::TEXT, config_file_name_datum(env, &place, Parameter::HbaFile)),
            ("line_number", types::INT4, Datum::Int4(place.line)),
            ("type", types::TEXT, of(&|rule| Datum::text(rule.connection_type))),
            ("database", types::TEXT_ARRAY, of(&|rule| text_array(&rule.databases))),
            ("user_name", types::TEXT_ARRAY, of(&|rule| text_array(&rule.users))),
            ("address", types::TEXT, of(&|rule| text_or_null_datum(rule.address.as_ref()))),
            ("netmask", types::TEXT, of(&|rule| text_or_null_datum(rule.netmask.as_ref()))),
            ("auth_method", types::TEXT, of(&|rule| Datum::text(rule.method))),
            (
                "options",
                types::TEXT_ARRAY,
                of(&|rule| if rule.options.is_empty() { Datum::Null } else { text_array(&rule.options) }),
            ),
            ("error", types::TEXT, text_or_null_datum(rule.as_ref().err())),
        ])
    });
    project_declared_columns(env, context, rows.collect())
}

fn pg_ident_file_mappings(
    instance: &Instance,
    env: &Env<'_>,
    context: &Context<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let mut number = 0;
    let rows = instance.configuration_files().mappings.into_iter().map(|(place, words)| {
        number += i32::from(words.is_ok());
        let word = |at: usize| text_or_null_datum(words.as_ref().ok().map(|words| &words[at]));
        make_record([
            ("map_number", types::INT4, if words.is_ok() { Datum::Int4(number) } else { Datum::Null }),
            ("file_name", types::TEXT, config_file_name_datum(env, &place, Parameter::IdentFile)),
            ("line_number", types::INT4, Datum::Int4(place.line)),
            ("map_name", types::TEXT, word(0)),
            ("sys_name", types::TEXT, word(1)),
            ("pg_username", types::TEXT, word(2)),
            ("error", types::TEXT, text_or_null_datum(words.as_ref().err())),
        ])
    });
    project_declared_columns(env, context, rows.collect())
}

/// Returns the rows of `pg_file_settings`. If a parameter is set more than once, the last entry is applied.
fn show_all_file_settings(instance: &Instance, _: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("sourcefile", types::TEXT),
        ("sourceline", types::INT4),
        ("seqno", types::INT4),
        ("name", types::TEXT),
        ("setting", types::TEXT),
        ("applied", types::BOOL),
        ("error", types::TEXT),
    ]);
    let files = instance.configuration_files();
    let mut rows = Vec::with_capacity(files.settings.len());
    for (at, (path, setting)) in files.settings.iter().enumerate() {
        let (line, name, value, applied, error) = match setting {
            Ok(setting) => {
                let again = files.settings[at + 1..]
                    .iter()
                    .flat_map(|(_, later)| later)
                    .any(|later| later.name == setting.name);
                let applied = setting.error.is_none() && !again;
                (setting.line, Some(&setting.name), Some(&setting.value), applied, setting.error.as_ref())
            }
            Err(unreadable) => (unreadable.line, None, None, false, Some(&unreadable.error)),
        };
        let fields = vec![
            Datum::text(path.as_str()),
            Datum::Int4(line),
            Datum::Int4(at as i32 + 1),
            text_or_null_datum(name),
            text_or_null_datum(value),
            Datum::Bool(applied),
            text_or_null_datum(error),
        ];
        rows.push(make_row(&desc, fields));
    }
    Ok(rows_from_vec(rows))
}
