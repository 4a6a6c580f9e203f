//! Functions that describe the server itself: addresses, its log file, and snapshots as values.
//!
//! PostgreSQL's listings of things that Redoubt does not have (shared memory segments, memory contexts, SLRU caches,
//! WAL files, relation files, named temporary files) are empty.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use crate::log::files::{self, Format};
use redoubt_catalog::rows::PgDatabase;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{CallContext, Datum, Inet, Oid, Rows, SnapshotValue, types};
use redoubt_sql::keywords::{self, KeywordCategory};
use redoubt_statement::env::StatementEnv;
use std::net::IpAddr;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "inet_client_addr": client_address;
    "inet_client_port": client_port;
    "inet_server_addr": server_address;
    "inet_server_port": server_port;
    "pg_current_snapshot": current_snapshot;
    "mxid_age": multixact_age;
    "pg_relation_filepath": |_, _, _| Ok(Datum::Null);
    "pg_numa_available": |_, _, _| Ok(Datum::Bool(false));
    "pg_current_logfile": pg_current_logfile;
    "pg_current_logfile_1arg": pg_current_logfile;
    "pg_rotate_logfile": rotate_log_file;
    "pg_rotate_logfile_v2": rotate_log_file;
    "pg_collation_actual_version": collation_version;
    "pg_database_collation_actual_version": database_collation_version;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_config": pg_config;
    "pg_get_keywords": pg_get_keywords;
    "pg_get_shmem_allocations": no_rows;
    "pg_get_backend_memory_contexts": no_rows;
    "pg_get_shmem_allocations_numa": no_rows;
    "pg_get_aios": no_rows;
    "pg_get_loaded_modules": no_rows;
    "pg_available_wal_summaries": no_rows;
    "pg_ls_summariesdir": no_rows;
    "pg_stat_get_slru": no_rows;
    "pg_ls_waldir": no_rows;
    "pg_ls_archive_statusdir": no_rows;
    "pg_ls_replslotdir": no_rows;
    "pg_ls_logicalmapdir": no_rows;
    "pg_ls_logicalsnapdir": no_rows;
    "pg_ls_tmpdir_noargs": no_rows;
    "pg_ls_tmpdir_1arg": no_rows;
    "pg_tablespace_databases": databases_of_tablespace;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// Converts a host address to an `inet` value.
pub(super) fn host_to_inet(address: IpAddr) -> Datum {
    let mut bytes = [0; 16];
    let (is_v6, mask_bits) = match address.to_canonical() {
        IpAddr::V4(address) => {
            bytes[..4].copy_from_slice(&address.octets());
            (false, 32)
        }
        IpAddr::V6(address) => {
            bytes = address.octets();
            (true, 128)
        }
    };
    Datum::Inet(Inet { is_v6, mask_bits, address: bytes })
}

/// Returns the client's address. Like the other functions for the client's and the server's address and port, it
/// returns NULL for a Unix-domain socket.
fn client_address(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(env.session_info.client_address.map_or(Datum::Null, |(address, _)| host_to_inet(address)))
}

fn client_port(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(env.session_info.client_address.map_or(Datum::Null, |(_, port)| Datum::Int4(port.into())))
}

fn server_address(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(env.session_info.server_address.map_or(Datum::Null, |(address, _)| host_to_inet(address)))
}

fn server_port(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(env.session_info.server_address.map_or(Datum::Null, |(_, port)| Datum::Int4(port.into())))
}

/// Returns the statement's snapshot. It also implements `txid_current_snapshot`.
fn current_snapshot(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    let snapshot = &env.scope.snapshot;
    let own = env.tx.txn().top_xid();
    let others = snapshot.in_progress_xids().into_iter().filter(|xid| Some(*xid) != own);
    let in_progress_xids: Vec<u64> = others.map(|xid| xid.get()).collect();
    // The snapshot's own xmin depends on when old transactions are cleaned up. Report the oldest running XID, as
    // PostgreSQL does.
    let xmax = snapshot.xmax().get();
    let xmin = in_progress_xids.iter().copied().chain(own.map(|xid| xid.get())).fold(xmax, u64::min);
    Ok(Datum::text(SnapshotValue { xmin, xmax, in_progress_xids }.to_text()))
}

/// `mxid_age`. Redoubt shares row locks without multixacts, so none is ever created and the next multixact ID is
/// always 1.
fn multixact_age(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Int4(match args[0].as_oid()? {
        0 => i32::MAX,
        number => 1_u32.wrapping_sub(number) as i32,
    }))
}

/// `pg_current_logfile`: returns the current log file of the requested format, or NULL if the server only logs to
/// standard error.
fn pg_current_logfile(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args.first().filter(|name| !name.is_null()).map(Datum::as_str).transpose()?;
    let is_meant = |format: &Format| name.is_none_or(|name| name == format.name());
    if !Format::ALL.iter().any(is_meant) {
        let message = format!("log format \"{}\" is not supported", name.unwrap_or_default());
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message)
            .hint("The supported log formats are \"stderr\", \"csvlog\", and \"jsonlog\"."));
    }
    Ok(Format::ALL
        .into_iter()
        .filter(is_meant)
        .find_map(files::current_file_path)
        .map_or(Datum::Null, Datum::text))
}

fn rotate_log_file(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    if files::rotate() {
        return Ok(Datum::Bool(true));
    }
    let message = "rotation not possible because log collection not active";
    env.tx.notice(PgError::report(Severity::Warning, code::WARNING, message));
    Ok(Datum::Bool(false))
}

fn collation_version(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(env.catalog.collation(args[0].as_oid()?)?.version().map_or(Datum::Null, Datum::Text))
}

fn database_collation_version(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    let missing = || PgError::new(code::UNDEFINED_OBJECT, format!("database with OID {oid} does not exist"));
    Ok(env
        .catalog
        .database_by_oid(oid)?
        .ok_or_else(missing)?
        .collation()?
        .version()
        .map_or(Datum::Null, Datum::Text))
}

/// `pg_config`: returns the directory and the version of this program.
fn pg_config(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[("name", types::TEXT), ("setting", types::TEXT)]);
    let program = std::env::current_exe().ok();
    let directory = program.as_deref().and_then(|program| program.parent());
    let directory = directory.map(|directory| ("BINDIR", directory.display().to_string()));
    let version = ("VERSION", version_string_prefix());
    let rows = directory.into_iter().chain([version]);
    Ok(rows_from_vec(
        rows.map(|(name, setting)| make_row(&desc, vec![Datum::text(name), Datum::text(setting)])).collect(),
    ))
}

fn pg_get_keywords(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("word", types::TEXT),
        ("catcode", types::CHAR),
        ("barelabel", types::BOOL),
        ("catdesc", types::TEXT),
        ("baredesc", types::TEXT),
    ]);
    Ok(Box::new(keywords::all_keywords().map(move |(word, category, bare)| {
        let (letter, meaning) = match category {
            KeywordCategory::Unreserved => (b'U', "unreserved"),
            KeywordCategory::ColumnName => (b'C', "unreserved (cannot be function or type name)"),
            KeywordCategory::TypeOrFunction => (b'T', "reserved (can be function or type name)"),
            KeywordCategory::Reserved => (b'R', "reserved"),
        };
        let label = if bare { "can be bare label" } else { "requires AS" };
        let fields = vec![
            Datum::text(word),
            Datum::Char(letter),
            Datum::Bool(bare),
            Datum::text(meaning),
            Datum::text(label),
        ];
        Ok(make_row(&desc, fields))
    })))
}

fn no_rows(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    Ok(Box::new(std::iter::empty()))
}

fn databases_of_tablespace(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Rows> {
    const GLOBAL_TABLESPACE_OID: Oid = 1664;
    let tablespace = args[0].as_oid()?;
    if tablespace == GLOBAL_TABLESPACE_OID {
        let message = "global tablespace never has databases";
        env.tx.notice(PgError::report(Severity::Warning, code::WARNING, message));
    }
    let databases = env.catalog.scan::<PgDatabase>()?;
    let inside = databases.into_iter().filter(move |row| row.dattablespace == tablespace);
    Ok(Box::new(inside.map(|row| Ok(Datum::Oid(row.oid)))))
}

/// Returns the first part of the `version()` string.
pub(super) fn version_string_prefix() -> String {
    let release = redoubt_version::PostgresVersion::current().version_string();
    format!("PostgreSQL {release} (Redoubt {})", env!("CARGO_PKG_VERSION"))
}
