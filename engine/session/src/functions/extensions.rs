//! Which extensions there are, and the functions of `pg_stat_statements`.

use super::{Family, SetFamily, all_rows, columns, row, session_functions, session_sets, text_or_null};
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::{EXTENSIONS, StatementStatistics};
use redoubt_functions::types::{BOOL, NAME, NAME_ARRAY, TEXT};
use redoubt_functions::{CallContext, Datum, Oid, Rows};
use redoubt_statement::env::StatementEnv;

const PG_READ_ALL_STATS: Oid = 3375;
const PLPGSQL: &str = "plpgsql";

pub(super) const BUILTINS: Family = session_functions! {
    "pg_stat_statements:pg_stat_statements_info()": |env, _, _| Ok(statistics(env)?.info());
    "pg_stat_statements:pg_stat_statements_reset(oid,oid,int8)": reset_statements;
};

pub(super) const SETS: SetFamily = session_sets! {
    "pg_available_extensions": |_, _, _| Ok(available_extensions());
    "pg_available_extension_versions": |_, _, _| Ok(available_versions());
    "pg_stat_statements:pg_stat_statements(bool)": statements;
};

/// Name, version, comment; and whether it is trusted.
fn available() -> impl Iterator<Item = ([&'static str; 3], bool)> {
    let others = EXTENSIONS.iter().map(|one| ([one.name, one.version, one.comment], one.trusted));
    others.chain([([PLPGSQL, "1.0", "the language PL/pgSQL"], true)])
}

fn available_extensions() -> Rows {
    let desc = columns(&[("name", NAME), ("default_version", TEXT), ("comment", TEXT)]);
    all_rows(available().map(|(texts, _)| row(&desc, texts.map(Datum::text).into())).collect())
}

fn available_versions() -> Rows {
    let desc = columns(&[
        ("name", NAME),
        ("version", TEXT),
        ("superuser", BOOL),
        ("trusted", BOOL),
        ("relocatable", BOOL),
        ("schema", NAME),
        ("requires", NAME_ARRAY),
        ("comment", TEXT),
    ]);
    let one = |(texts, trusted): ([&str; 3], bool)| {
        let schema = (texts[0] == PLPGSQL).then_some("pg_catalog");
        let [name, version, comment] = texts.map(Datum::text);
        let [superuser, trusted, relocatable] = [true, trusted, schema.is_none()].map(Datum::Bool);
        row(
            &desc,
            vec![name, version, superuser, trusted, relocatable, text_or_null(schema), Datum::Null, comment],
        )
    };
    all_rows(available().map(one).collect())
}

fn statistics<'a>(env: &StatementEnv<'a>) -> PgResult<&'a StatementStatistics> {
    Session::of(env.tx).instance.statement_statistics.as_ref().ok_or_else(|| {
        let message = "pg_stat_statements must be loaded via shared_preload_libraries";
        PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    })
}

fn statements(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let reader = env.facts.user_oid();
    let reads_all = env.facts.superuser() || env.catalog.has_privileges_of(reader, PG_READ_ALL_STATS)?;
    Ok(all_rows(statistics(env)?.rows(args[0].as_bool()?, |user| reads_all || user == reader)))
}

fn reset_statements(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    statistics(env)?.reset(args[0].as_oid()?, args[1].as_oid()?, args[2].as_int8()?);
    Ok(Datum::Void)
}
