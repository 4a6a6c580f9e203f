//! What the files of the server's configuration say now: `pg_hba_file_rules` and `pg_file_settings`. Whoever runs the
//! server knows how to read them.

use crate::functions::{SetFamily, all_rows, columns, row, session_sets};
use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_functions::{ArrayValue, CallContext, Datum, Rows, types};
use redoubt_statement::env::StatementEnv;
use std::sync::Arc;

/// One rule of `pg_hba.conf`.
#[derive(Clone, Debug, Default)]
pub struct AccessRule {
    /// Its line, from 1.
    pub line: i32,
    /// `local`, `host` and so on.
    pub kind: &'static str,
    /// For which databases.
    pub databases: Vec<String>,
    /// For which users.
    pub users: Vec<String>,
    /// From where; none for a local rule.
    pub address: Option<String>,
    /// Which part of the address counts.
    pub netmask: Option<String>,
    /// How to authenticate.
    pub method: &'static str,
    /// The words after it.
    pub options: Vec<String>,
}

/// One assignment of `postgresql.conf`.
#[derive(Clone, Debug)]
pub struct FileSetting {
    /// Its line, from 1.
    pub line: i32,
    /// The parameter.
    pub name: String,
    /// The value.
    pub value: String,
    /// Why it cannot be taken.
    pub error: Option<String>,
}

/// A line that cannot be read, and why.
#[derive(Clone, Debug)]
pub struct Unreadable {
    /// Its line, from 1.
    pub line: i32,
    /// What is wrong with it.
    pub error: String,
}

/// The files, line by line.
#[derive(Clone, Debug, Default)]
pub struct ConfigurationFiles {
    /// Settings in order, each with its file's path.
    pub settings: Vec<(String, Result<FileSetting, Unreadable>)>,
    /// Who may connect, in order.
    pub rules: Vec<Result<AccessRule, Unreadable>>,
    /// `pg_ident.conf`: the line, then map, outside name and role.
    pub mappings: Vec<(i32, Result<[String; 3], String>)>,
}

pub(crate) const SETS: SetFamily = session_sets! {
    "pg_hba_file_rules": rules;
    "pg_ident_file_mappings": mappings;
    "show_all_file_settings": settings;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

fn texts(items: &[String]) -> Datum {
    let items = items.iter().map(|item| Datum::text(item.as_str())).collect();
    Datum::Array(Arc::new(ArrayValue::from_elems(types::TEXT, items)))
}

fn optional(text: Option<&String>) -> Datum {
    text.map_or(Datum::Null, |text| Datum::text(text.as_str()))
}

fn rules(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = columns(&[
        ("line_number", types::INT4),
        ("type", types::TEXT),
        ("database", types::TEXT_ARRAY),
        ("user_name", types::TEXT_ARRAY),
        ("address", types::TEXT),
        ("netmask", types::TEXT),
        ("auth_method", types::TEXT),
        ("options", types::TEXT_ARRAY),
        ("error", types::TEXT),
    ]);
    let fields = |rule: &Result<AccessRule, Unreadable>| match rule {
        Ok(rule) => vec![
            Datum::Int4(rule.line),
            Datum::text(rule.kind),
            texts(&rule.databases),
            texts(&rule.users),
            optional(rule.address.as_ref()),
            optional(rule.netmask.as_ref()),
            Datum::text(rule.method),
            if rule.options.is_empty() { Datum::Null } else { texts(&rule.options) },
            Datum::Null,
        ],
        Err(unreadable) => {
            let mut fields = vec![Datum::Null; 9];
            fields[0] = Datum::Int4(unreadable.line);
            fields[8] = Datum::text(unreadable.error.as_str());
            fields
        }
    };
    let files = Session::of(env.tx).instance.configuration_files();
    Ok(all_rows(files.rules.iter().map(|rule| row(&desc, fields(rule))).collect()))
}

fn mappings(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = columns(&[
        ("line_number", types::INT4),
        ("map_name", types::TEXT),
        ("sys_name", types::TEXT),
        ("pg_username", types::TEXT),
        ("error", types::TEXT),
    ]);
    let rows =
        Session::of(env.tx).instance.configuration_files().mappings.into_iter().map(|(line, words)| {
            let word = |at: usize| optional(words.as_ref().ok().map(|words| &words[at]));
            row(&desc, vec![Datum::Int4(line), word(0), word(1), word(2), optional(words.as_ref().err())])
        });
    Ok(all_rows(rows.collect()))
}

/// Of several settings of one parameter the last counts.
fn settings(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = columns(&[
        ("sourcefile", types::TEXT),
        ("sourceline", types::INT4),
        ("seqno", types::INT4),
        ("name", types::TEXT),
        ("setting", types::TEXT),
        ("applied", types::BOOL),
        ("error", types::TEXT),
    ]);
    let files = Session::of(env.tx).instance.configuration_files();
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
            optional(name),
            optional(value),
            Datum::Bool(applied),
            optional(error),
        ];
        rows.push(row(&desc, fields));
    }
    Ok(all_rows(rows))
}
