//! Built-in functions that need the session: the current user and database, settings, type names.
//!
//! Like all built-ins they are registered by C symbol. Each entry of [`session_functions`] or [`session_srfs`] states
//! whether its function also takes the session or the instance, besides the statement's environment.

use redoubt_error::{PgError, PgResult};
use redoubt_functions::{
    Attribute, CallContext, Datum, Oid, RecordValue, Rows, ScalarFn, SrfFn, TupleDesc, builtin_srf,
    find_builtin_by_prosrc, types,
};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::session_info::SessionInfo;
use rustc_hash::FxHashMap;
use std::sync::{Arc, LazyLock};

mod acl;
mod activity;
mod archive;
mod aurora;
mod branches;
mod clock;
mod column_cache;
mod commit_timestamps;
mod control;
mod currtid;
mod definitions;
mod extensions;
mod hypopg;
mod index_properties;
mod inspection;
mod io_statistics;
mod languages;
pub(crate) mod large_objects;
mod objects;
mod opclass_validation;
mod parameters;
mod partitions;
mod privileges;
mod publications;
mod remote;
mod replication;
mod routines;
mod server;
mod server_files;
mod sizes;
mod sslinfo;
mod statistics;
mod stream_processes;
mod text_search;
mod type_info;
mod type_input;
mod visibility;
mod xml_mapping;

pub(crate) use activity::{check_may_signal, may_see_sessions};
pub(crate) use replication::make_record;

/// Wraps session functions as entries of the table of built-ins. An entry has one of three forms:
///
/// ```text
/// "pg_sleep": sleep;                        // fn(&StatementEnv, &CallContext, &[Datum])
/// "pg_reload_conf"(&Instance): reload;      // fn(&Instance, &StatementEnv, &CallContext, &[Datum])
/// "nextval_oid"(&Session): nextval;         // fn(&Session, &StatementEnv, &CallContext, &[Datum])
/// ```
macro_rules! session_functions {
    ($($symbol:literal $((&$first:ident))?: $function:expr;)*) => {
        &[$((
            $symbol,
            |context: &redoubt_functions::CallContext<'_>, args: &[redoubt_functions::Datum]| {
                const FUNCTION: redoubt_statement::env::SessionFn =
                    $crate::functions::supply_first_argument!($function $(, $first, redoubt_functions::Datum)?);
                context.env.call_session_function(&FUNCTION, context, args)
            },
        )),*]
    };
}
pub(crate) use session_functions;

/// Like [`session_functions`], for set-returning functions.
macro_rules! session_srfs {
    ($($symbol:literal $((&$first:ident))?: $function:expr;)*) => {
        &[$((
            $symbol,
            |context: &redoubt_functions::CallContext<'_>, args: &[redoubt_functions::Datum]| {
                const FUNCTION: redoubt_statement::env::SessionSetFn =
                    $crate::functions::supply_first_argument!($function $(, $first, redoubt_functions::Rows)?);
                context.env.call_session_srf(&FUNCTION, context, args)
            },
        )),*]
    };
}
pub(crate) use session_srfs;

/// Adapts a function whose first argument is `&Session` or `&Instance` to the signature with which a statement calls
/// built-ins. The function is bound to a constant, so the adapter calls it directly rather than through a pointer.
macro_rules! supply_first_argument {
    ($function:expr) => {
        $function
    };
    ($function:expr, Session, $output:ty) => {
        |env, context, args| {
            const WITH_SESSION: $crate::functions::BuiltinWithFirstArg<$crate::Session, $output> = $function;
            WITH_SESSION($crate::Session::from_tx(env.tx), env, context, args)
        }
    };
    ($function:expr, Instance, $output:ty) => {
        $crate::functions::supply_first_argument!(
            |session, env, context, args| {
                const WITH_INSTANCE: $crate::functions::BuiltinWithFirstArg<$crate::Instance, $output> =
                    $function;
                WITH_INSTANCE(&session.instance, env, context, args)
            },
            Session,
            $output
        )
    };
}
pub(crate) use supply_first_argument;

/// A built-in function that takes the session or the instance as its first argument.
pub(crate) type BuiltinWithFirstArg<First, Output> =
    fn(&First, &StatementEnv<'_>, &CallContext<'_>, &[Datum]) -> PgResult<Output>;

/// A table of related scalar functions, each with its C symbol.
pub(crate) type FunctionTable = &'static [(&'static str, ScalarFn)];
/// A table of related set-returning functions, each with its C symbol.
pub(crate) type SrfTable = &'static [(&'static str, SrfFn)];

/// Builds the tuple descriptor of a set-returning function's rows.
pub(crate) fn make_tuple_desc(names_and_types: &[(&str, Oid)]) -> TupleDesc {
    TupleDesc::new(names_and_types.iter().map(|(name, oid)| Attribute::new(*name, *oid)).collect::<Vec<_>>())
}

/// Builds one row of a set-returning function.
pub(crate) fn make_row(desc: &TupleDesc, fields: Vec<Datum>) -> Datum {
    assert_eq!(desc.len(), fields.len(), "a row has a value for each column");
    Datum::Record(Arc::new(RecordValue {
        type_oid: types::RECORD,
        desc: desc.clone(),
        fields: fields.into_boxed_slice(),
    }))
}

/// Reduces records to the output columns that `pg_proc` declares for the called function. The records have the columns
/// of all supported PostgreSQL versions, and each version declares a subset.
pub(crate) fn project_declared_columns(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    records: Vec<Datum>,
) -> PgResult<Rows> {
    let Some(Datum::Record(first)) = records.first() else { return Ok(rows_from_vec(records)) };
    let lost = || {
        PgError::internal(format!("function {} does not return its declared columns", context.function_oid))
    };
    let function = env.catalog.proc_by_oid(context.function_oid)?.ok_or_else(lost)?;
    let parameters = function.proargnames.iter().flatten().zip(function.proargmodes.iter().flatten());
    let places: Option<Vec<usize>> =
        parameters.filter(|(_, mode)| **mode == 'o').map(|(name, _)| first.desc.position(name)).collect();
    let places = places.ok_or_else(lost)?;
    let desc = TupleDesc::new(places.iter().map(|at| first.desc.attrs[*at].clone()).collect::<Vec<_>>());
    Ok(Box::new(records.into_iter().map(move |record| match record {
        Datum::Record(record) => {
            Ok(make_row(&desc, places.iter().map(|at| record.fields[*at].clone()).collect()))
        }
        other => Ok(other),
    })))
}

/// Like [`project_declared_columns`], for one record.
pub(crate) fn project_declared_row(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    record: Datum,
) -> PgResult<Datum> {
    project_declared_columns(env, context, vec![record])?.next().unwrap_or(Ok(Datum::Null))
}

/// Returns an iterator over rows that have already been computed.
pub(crate) fn rows_from_vec(rows: Vec<Datum>) -> Rows {
    Box::new(rows.into_iter().map(Ok))
}

/// Converts an optional string to a text value or NULL.
fn text_or_null(text: Option<impl Into<Arc<str>>>) -> Datum {
    text.map_or(Datum::Null, Datum::text)
}

/// All tables of scalar session functions.
static FUNCTION_TABLES: &[FunctionTable] = &[
    SESSION_FUNCTIONS,
    acl::BUILTINS,
    activity::BUILTINS,
    archive::BUILTINS,
    branches::BUILTINS,
    clock::BUILTINS,
    column_cache::BUILTINS,
    commit_timestamps::BUILTINS,
    control::BUILTINS,
    definitions::BUILTINS,
    extensions::BUILTINS,
    opclass_validation::BUILTINS,
    hypopg::BUILTINS,
    index_properties::BUILTINS,
    inspection::BUILTINS,
    io_statistics::BUILTINS,
    large_objects::BUILTINS,
    objects::BUILTINS,
    parameters::BUILTINS,
    partitions::BUILTINS,
    privileges::BUILTINS,
    remote::BUILTINS,
    replication::BUILTINS,
    routines::BUILTINS,
    currtid::BUILTINS,
    server::BUILTINS,
    server_files::BUILTINS,
    sizes::BUILTINS,
    sslinfo::BUILTINS,
    statistics::BUILTINS,
    statistics::COUNTER_FUNCTIONS,
    text_search::BUILTINS,
    type_info::BUILTINS,
    type_input::BUILTINS,
    visibility::BUILTINS,
    xml_mapping::BUILTINS,
    crate::advisory::BUILTINS,
    crate::audit::BUILTINS,
    crate::cron::functions::BUILTINS,
    crate::notify::BUILTINS,
    crate::replication_origins::BUILTINS,
    crate::subscriber::BUILTINS,
    crate::replication::functions::BUILTINS,
    crate::sequence_functions::BUILTINS,
    crate::blocking_pids::BUILTINS,
    crate::cursor::current_of::BUILTINS,
    languages::LANGUAGE_HANDLERS,
];

static SET_FUNCTION_TABLES: &[SrfTable] = &[
    acl::SET_RETURNING_FUNCTIONS,
    activity::SET_RETURNING_FUNCTIONS,
    aurora::SET_RETURNING_FUNCTIONS,
    branches::SET_RETURNING_FUNCTIONS,
    column_cache::SET_RETURNING_FUNCTIONS,
    definitions::SET_RETURNING_FUNCTIONS,
    extensions::SET_RETURNING_FUNCTIONS,
    hypopg::SET_RETURNING_FUNCTIONS,
    inspection::SET_RETURNING_FUNCTIONS,
    io_statistics::SET_RETURNING_FUNCTIONS,
    objects::SET_RETURNING_FUNCTIONS,
    parameters::SET_RETURNING_FUNCTIONS,
    partitions::SET_RETURNING_FUNCTIONS,
    remote::SET_RETURNING_FUNCTIONS,
    replication::SET_RETURNING_FUNCTIONS,
    server::SET_RETURNING_FUNCTIONS,
    server_files::SET_RETURNING_FUNCTIONS,
    sslinfo::SET_RETURNING_FUNCTIONS,
    statistics::SET_RETURNING_FUNCTIONS,
    text_search::SET_RETURNING_FUNCTIONS,
    type_info::SET_RETURNING_FUNCTIONS,
    languages::SET_RETURNING_HANDLERS,
    crate::configuration_files::SET_RETURNING_FUNCTIONS,
    crate::cursor::view::SET_RETURNING_FUNCTIONS,
    crate::history::SET_RETURNING_FUNCTIONS,
    crate::two_phase::SET_RETURNING_FUNCTIONS,
    crate::notify::SET_RETURNING_FUNCTIONS,
    crate::subscriber::SET_RETURNING_FUNCTIONS,
    crate::replication::functions::SET_RETURNING_FUNCTIONS,
    crate::prepared::SET_RETURNING_FUNCTIONS,
];

static FUNCTIONS_BY_NAME: LazyLock<FxHashMap<&'static str, ScalarFn>> =
    LazyLock::new(|| FUNCTION_TABLES.iter().copied().flatten().copied().collect());

static SRFS_BY_NAME: LazyLock<FxHashMap<&'static str, SrfFn>> =
    LazyLock::new(|| SET_FUNCTION_TABLES.iter().copied().flatten().copied().collect());

/// Looks up a built-in function of any crate by its C symbol.
pub(crate) fn find_function(source: &str) -> Option<ScalarFn> {
    FUNCTIONS_BY_NAME.get(source).copied().or_else(|| find_builtin_by_prosrc(source))
}

/// Looks up a built-in set-returning function of any crate by its C symbol.
pub(crate) fn find_set_function(source: &str) -> Option<SrfFn> {
    SRFS_BY_NAME.get(source).copied().or_else(|| builtin_srf(source))
}

const SESSION_FUNCTIONS: FunctionTable = &[
    ("pgsql_version", version),
    ("current_database", current_database),
    ("current_user", current_user),
    ("session_user", session_user),
    ("system_user", |context, _| Ok(text_or_null(session_info(context)?.system_user.as_deref()))),
    ("pg_backend_pid", backend_pid),
];

pub(crate) fn session_info<'a>(context: &CallContext<'a>) -> PgResult<&'a SessionInfo> {
    context
        .env
        .as_any()
        .downcast_ref()
        .ok_or_else(|| PgError::internal("a session function was called outside a session"))
}

fn version(_: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    let compiler = server::version_string_prefix();
    Ok(Datum::text(format!("{compiler} on {}-{}", std::env::consts::ARCH, std::env::consts::OS)))
}

fn current_database(context: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Text(session_info(context)?.database_name.clone()))
}

fn current_user(context: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Text(session_info(context)?.current_user()))
}

fn session_user(context: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Text(session_info(context)?.session_user()))
}

fn backend_pid(context: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Int4(session_info(context)?.backend.pid()))
}
