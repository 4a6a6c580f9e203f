//! Functions for settings, the search path and encodings: `current_setting`, `set_config`, and the rows of
//! `pg_settings`.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
    text_or_null,
};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, CallContext, Datum, Encoding, Rows, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::value::{show_real, unit_name};
use redoubt_statement::settings::{DEFINITIONS, Parameter, ParameterKind, SettingSource};
use std::sync::Arc;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_reload_conf"(&Instance): reload_configuration;
    "show_config_by_name": current_setting;
    "show_config_by_name_missing_ok": current_setting;
    "set_config_by_name"(&Session): set_config;
    "current_schema": current_schema;
    "current_schemas": current_schemas;
    "current_query"(&Session): current_query;
    "getdatabaseencoding": database_encoding;
    "pg_client_encoding": client_encoding;
    "PG_encoding_to_char": encoding_name;
    "PG_char_to_encoding": encoding_number;
    "pg_encoding_max_length_sql": encoding_max_length;
    "pg_settings_get_flags": setting_flags;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "show_all_settings"(&Instance): all_settings;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// `pg_reload_conf`: reloads the configuration. The outcome is reported in the server log.
fn reload_configuration(instance: &Instance, _: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    instance.reload();
    Ok(Datum::Bool(true))
}

fn current_setting(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    let missing_ok = matches!(args.get(1), Some(Datum::Bool(true)));
    env.scope.check_may_read_parameter(name)?;
    match env.tx.settings.show(name) {
        Ok(text) => Ok(Datum::text(text)),
        Err(error) if missing_ok && error.code() == code::UNDEFINED_OBJECT => Ok(Datum::Null),
        Err(error) => Err(error),
    }
}

/// `set_config(name, value, is_local)`. A NULL value resets the setting to its default, and a NULL `is_local` means
/// false.
fn set_config(session: &Session, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    if args[0].is_null() {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"));
    }
    let name = args[0].as_str()?;
    let value = if args[1].is_null() { None } else { Some(args[1].as_str()?) };
    let local = !args[2].is_null() && args[2].as_bool()?;
    session.assign_setting(name, value, local)?;
    Ok(Datum::text(session.settings.show(name)?))
}

/// Returns the schema in which new objects with unqualified names are created.
fn current_schema(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    // Objects cannot be created in `pg_catalog`, but it still counts as the current schema.
    if let Some(first) = env.tx.settings.search_path().first().filter(|name| *name == "pg_catalog") {
        return Ok(Datum::text(first.as_str()));
    }
    let Ok(oid) = env.scope.creation_namespace() else { return Ok(Datum::Null) };
    let oid = match oid.or_else(|| env.scope.session_temp_schema()) {
        Some(oid) => oid,
        None if env.tx.settings.bool(redoubt_statement::settings::Parameter::TransactionReadOnly) => {
            return Ok(Datum::Null);
        }
        None => env.tx.get_or_create_temp_schema(env.scope)?,
    };
    Ok(env.catalog.namespace_by_oid(oid)?.map_or(Datum::Null, |schema| Datum::Text(schema.nspname.clone())))
}

/// Returns the schemas in the search path. Implicitly searched schemas are only included if the argument is true.
fn current_schemas(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let implicit = args[0].as_bool()?;
    let (named, user) = (env.tx.settings.search_path(), env.session_info.current_user());
    let mut names = Vec::new();
    for oid in env.search_path {
        let Some(schema) = env.catalog.namespace_by_oid(*oid)? else { continue };
        let is_named = named
            .iter()
            .any(|name| *name == *schema.nspname || (name == "$user" && *user == *schema.nspname));
        if implicit || is_named {
            names.push(Datum::Text(schema.nspname.clone()));
        }
    }
    Ok(Datum::Array(Arc::new(ArrayValue::from_elems(types::NAME, names))))
}

/// Returns the query string that the client sent.
fn current_query(session: &Session, _: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text(session.last_query_text()))
}

fn database_encoding(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text("UTF8"))
}

fn client_encoding(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text(env.tx.client_encoding().name()))
}

fn encoding_argument(args: &[Datum]) -> PgResult<Option<Encoding>> {
    Ok(Encoding::from_number(args[0].as_int4()?))
}

fn encoding_name(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text(encoding_argument(args)?.map_or("", Encoding::name)))
}

fn encoding_max_length(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(encoding_argument(args)?.map_or(Datum::Null, |encoding| Datum::Int4(encoding.max_char_bytes())))
}

/// Returns the number of an encoding, or -1 if it is unknown.
fn encoding_number(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Int4(encoding_by_name(args[0].as_str()?).unwrap_or(-1)))
}

/// Returns the number of an encoding. Case and punctuation in the name are ignored.
fn encoding_by_name(name: &str) -> Option<i32> {
    Encoding::from_name(name).map(Encoding::number)
}

/// `pg_settings_get_flags`: returns the flags of a setting.
fn setting_flags(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match Parameter::by_name(args[0].as_str()?) {
        Some(parameter) => {
            let flags =
                parameter.definition().flags.iter().filter_map(|flag| flag.display_name()).map(Datum::text);
            Ok(Datum::Array(Arc::new(ArrayValue::from_elems(types::TEXT, flags.collect()))))
        }
        None => Ok(Datum::Null),
    }
}

fn all_settings(instance: &Instance, env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("name", types::TEXT),
        ("setting", types::TEXT),
        ("unit", types::TEXT),
        ("category", types::TEXT),
        ("short_desc", types::TEXT),
        ("extra_desc", types::TEXT),
        ("context", types::TEXT),
        ("vartype", types::TEXT),
        ("source", types::TEXT),
        ("min_val", types::TEXT),
        ("max_val", types::TEXT),
        ("enumvals", types::TEXT_ARRAY),
        ("boot_val", types::TEXT),
        ("reset_val", types::TEXT),
        ("sourcefile", types::TEXT),
        ("sourceline", types::INT4),
        ("pending_restart", types::BOOL),
    ]);
    let settings = env.tx.settings.borrow();
    let files = env.scope.may_read_parameter(Parameter::ConfigFile)?.then(|| instance.configuration_files());
    let in_files: Vec<_> = files
        .iter()
        .flat_map(|files| &files.settings)
        .filter_map(|(path, line)| Some((path, line.as_ref().ok()?)))
        .collect();
    let mut rows = Vec::with_capacity(DEFINITIONS.len());
    for parameter in settings.listed_parameters() {
        if !env.scope.may_read_parameter(parameter)? {
            continue;
        }
        let definition = parameter.definition();
        let (setting, reset, source) = settings.pg_settings_values(parameter);
        let (unit, vartype, limits, words) = match definition.kind.without_value_restriction() {
            ParameterKind::Bool => (None, "bool", None, None),
            ParameterKind::Int(least, most, unit) => {
                (unit_name(unit), "integer", Some((least.to_string(), most.to_string())), None)
            }
            ParameterKind::Real(least, most, unit) => {
                (unit_name(unit), "real", Some((show_real(least), show_real(most))), None)
            }
            ParameterKind::Enum(words) => (None, "enum", None, Some(words)),
            ParameterKind::Text | ParameterKind::RestrictedTo(..) => (None, "string", None, None),
        };
        let (least, most) = limits.unzip();
        let words = words.map(|words| {
            let words = words.iter().map(|word| Datum::text(*word)).collect();
            Datum::Array(Arc::new(ArrayValue::from_elems(types::TEXT, words)))
        });
        let place = in_files.iter().rfind(|(_, line)| {
            source == SettingSource::ConfigurationFile && line.name.eq_ignore_ascii_case(definition.name)
        });
        rows.push(make_row(
            &desc,
            vec![
                Datum::text(definition.name),
                Datum::text(setting),
                text_or_null(unit),
                Datum::text(definition.category),
                Datum::text(definition.description),
                Datum::Null,
                Datum::text(definition.context.as_str()),
                Datum::text(vartype),
                Datum::text(source.as_str()),
                text_or_null(least),
                text_or_null(most),
                words.unwrap_or(Datum::Null),
                Datum::text(definition.default),
                Datum::text(reset),
                text_or_null(place.map(|(path, _)| path.as_str())),
                place.map_or(Datum::Null, |(_, setting)| Datum::Int4(setting.line)),
                Datum::Bool(instance.is_pending_restart(definition.name)),
            ],
        ));
    }
    Ok(rows_from_vec(rows))
}
