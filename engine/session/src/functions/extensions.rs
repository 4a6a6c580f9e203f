//! Functions that list the available extensions, and the functions of `pg_stat_statements`.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
    text_or_null,
};
use crate::instance::Instance;
use redoubt_commands::ddl::{ExtensionPackage, mark_configuration_table};
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::StatementStatistics;
use redoubt_functions::types::{BOOL, NAME, NAME_ARRAY, TEXT};
use redoubt_functions::{ArrayValue, CallContext, Datum, Oid, Rows};
use redoubt_statement::env::StatementEnv;

const PG_READ_ALL_STATS: Oid = 3375;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_extension_config_dump": |env, _, args| {
        mark_configuration_table(env.tx, args[0].as_oid()?, args[1].as_str()?).map(|()| Datum::Void)
    };
    "pg_stat_statements:pg_stat_statements_info()"(&Instance): |instance, _, _, _| Ok(require_statement_statistics(instance)?.info_row());
    "pg_stat_statements:pg_stat_statements_reset(oid,oid,int8)"(&Instance): |instance, _, _, args| reset_statements(instance, args, false).map(|_| Datum::Void);
    "pg_stat_statements:pg_stat_statements_reset(oid,oid,int8,bool)"(&Instance): |instance, _, _, args| reset_statements(instance, args, args[3].as_bool()?);
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_available_extensions": |env, _, _| Ok(available_extensions(env));
    "pg_available_extension_versions": |env, _, _| available_versions(env);
    "pg_extension_update_paths": |env, _, args| update_paths(env, args[0].as_str()?);
    "pg_stat_statements:pg_stat_statements(bool)"(&Instance): pg_stat_statements;
};

fn available_extensions(env: &StatementEnv<'_>) -> Rows {
    let desc = make_tuple_desc(&[("name", NAME), ("default_version", TEXT), ("comment", TEXT)]);
    let one = |ExtensionPackage { name, control, .. }| {
        make_row(&desc, [Some(name), control.default_version, control.comment].map(text_or_null).into())
    };
    rows_from_vec(ExtensionPackage::list_available(env.tx).into_iter().map(one).collect())
}

fn available_versions(env: &StatementEnv<'_>) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("name", NAME),
        ("version", TEXT),
        ("superuser", BOOL),
        ("trusted", BOOL),
        ("relocatable", BOOL),
        ("schema", NAME),
        ("requires", NAME_ARRAY),
        ("comment", TEXT),
    ]);
    let mut rows = Vec::new();
    for package in ExtensionPackage::list_available(env.tx) {
        for version in package.versions.all() {
            let Some(path) = package.versions.install_path(version) else { continue };
            // An update changes neither the schema nor the comment.
            let (first, own) = (package.control_for_version(path[0])?, package.control_for_version(version)?);
            let requires = match Vec::from_iter(own.requires.into_iter().map(Datum::text)) {
                names if names.is_empty() => Datum::Null,
                names => Datum::Array(ArrayValue::from_elems(NAME, names).into()),
            };
            let mut fields = vec![Datum::text(&*package.name), Datum::text(version)];
            fields.extend([own.requires_superuser, own.trusted, own.relocatable].map(Datum::Bool));
            fields.extend([text_or_null(first.schema), requires, text_or_null(first.comment)]);
            rows.push(make_row(&desc, fields));
        }
    }
    Ok(rows_from_vec(rows))
}

fn update_paths(env: &StatementEnv<'_>, name: &str) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[("source", TEXT), ("target", TEXT), ("path", TEXT)]);
    let (versions, mut rows) = (ExtensionPackage::find(env.tx, name)?.versions, Vec::new());
    for from in versions.all() {
        let paths = versions.update_paths_from(from);
        for to in versions.all().filter(|to| *to != from) {
            let path = text_or_null(paths.get(to).map(|path| path.join("--")));
            rows.push(make_row(&desc, vec![Datum::text(from), Datum::text(to), path]));
        }
    }
    Ok(rows_from_vec(rows))
}

fn require_statement_statistics(instance: &Instance) -> PgResult<&StatementStatistics> {
    instance.statement_statistics.as_ref().ok_or_else(|| {
        let message = "pg_stat_statements must be loaded via shared_preload_libraries";
        PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    })
}

pub(super) fn pg_stat_statements(
    instance: &Instance,
    env: &StatementEnv<'_>,
    call: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let reader = env.session_info.user_oid();
    let reads_all =
        env.session_info.is_superuser() || env.catalog.has_privileges_of(reader, PG_READ_ALL_STATS)?;
    let desc = super::objects::output_tuple_desc(env, call)?;
    Ok(rows_from_vec(
        require_statement_statistics(instance)?
            .view_rows(&desc, args[0].as_bool()?, |user| reads_all || user == reader),
    ))
}

fn reset_statements(instance: &Instance, args: &[Datum], only_extremes: bool) -> PgResult<Datum> {
    let (user, database, id) = (args[0].as_oid()?, args[1].as_oid()?, args[2].as_int8()?);
    Ok(Datum::TimestampTz(require_statement_statistics(instance)?.reset(user, database, id, only_extremes)))
}
