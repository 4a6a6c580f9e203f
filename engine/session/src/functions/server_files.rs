//! Functions that read files on the instance's machine: `pg_read_file`, `pg_stat_file`, `pg_ls_dir` and related
//! functions.

use super::{FunctionTable, SrfTable, make_record, rows_from_vec, session_functions, session_srfs};
use redoubt_commands::copy::file_error;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{BOOL, INT8, TEXT, TIMESTAMPTZ};
use redoubt_functions::{CallContext, Datum, Encoding, Oid, Rows, memory};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::settings::Parameter;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_read_file": read_text_as_superuser;
    "pg_read_file_v2": read_text;
    "pg_read_file_off_len": read_text;
    "pg_read_file_all": read_text;
    "pg_read_binary_file": read_bytes;
    "pg_read_binary_file_off_len": read_bytes;
    "pg_read_binary_file_all": read_bytes;
    "pg_read_file_all_missing": read_text;
    "pg_read_file_off_len_missing": read_text;
    "pg_read_binary_file_all_missing": read_bytes;
    "pg_read_binary_file_off_len_missing": read_bytes;
    "pg_stat_file": pg_stat_file;
    "pg_stat_file_1arg": pg_stat_file;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_ls_dir": pg_ls_dir;
    "pg_ls_dir_1arg": pg_ls_dir;
    "pg_ls_logdir": pg_ls_logdir;
};

const ROLE_PG_READ_SERVER_FILES: Oid = 4569;
const MAX_VALUE_BYTES: usize = (1 << 30) - 5;
const CHUNK_BYTES: u64 = 1 << 20;

fn data_directory(env: &Env<'_>) -> PathBuf {
    PathBuf::from(&*env.tx.settings.text(Parameter::DataDirectory))
}

fn log_directory(env: &Env<'_>) -> PathBuf {
    data_directory(env).join(&*env.tx.settings.text(Parameter::LogDirectory))
}

/// Resolves a path. Without `pg_read_server_files`, it must be inside the data directory or the log directory.
fn permitted_path(env: &Env<'_>, name: &str) -> PgResult<PathBuf> {
    BranchMode::check_file_access()?;
    let (given, data) = (Path::new(name), data_directory(env));
    let path = data.join(given);
    let is_inside = given.components().all(|part| part != Component::ParentDir)
        && (given.is_relative()
            || [data, log_directory(env)].iter().any(|top| top.is_absolute() && given.starts_with(top)));
    if is_inside || env.catalog.has_privileges_of(env.session_info.user_oid(), ROLE_PG_READ_SERVER_FILES)? {
        return Ok(path);
    }
    let message = if given.is_absolute() {
        "absolute path not allowed"
    } else {
        "path must be in or below the current directory"
    };
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

fn apply_missing_ok<T>(result: io::Result<T>, missing_ok: Option<&Datum>, what: &str) -> PgResult<Option<T>> {
    match (result, missing_ok) {
        (Err(error), Some(Datum::Bool(true))) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        (result, _) => result.map(Some).map_err(|error| file_error(what, &error)),
    }
}

fn timestamp_from_unix(unix_s: i64) -> Datum {
    const POSTGRES_EPOCH_UNIX_S: i64 = 946_684_800;
    Datum::TimestampTz(unix_s.saturating_sub(POSTGRES_EPOCH_UNIX_S).saturating_mul(1_000_000))
}

fn read_bytes(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let invalid = |message| PgError::new(code::INVALID_PARAMETER_VALUE, message);
    let missing_ok = args.last().filter(|last| matches!(last, Datum::Bool(_)));
    let args = &args[..args.len() - usize::from(missing_ok.is_some())];
    let (name, offset) = (args[0].as_str()?, args.get(1).map_or(Ok(0), Datum::as_int8)?);
    let length = u64::try_from(args.get(2).map_or(Ok(i64::MAX), Datum::as_int8)?)
        .map_err(|_| invalid("requested length cannot be negative"))?;
    let path = permitted_path(env, name)?;
    redoubt_buffer::run_blocking(|| {
        let opened =
            apply_missing_ok(File::open(path), missing_ok, &format!("open file \"{name}\" for reading"))?;
        let Some(mut file) = opened else { return Ok(Datum::Null) };
        file.seek(u64::try_from(offset).map_or(SeekFrom::End(offset), SeekFrom::Start))
            .map_err(|error| file_error(&format!("seek in file \"{name}\""), &error))?;
        let (mut rest, mut bytes) = (file.take(length), Vec::new());
        let failed = |error| file_error(&format!("read file \"{name}\""), &error);
        while rest.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes).map_err(failed)? > 0 {
            env.session_info.backend.check_for_interrupts()?;
            if bytes.len() > MAX_VALUE_BYTES {
                return Err(invalid("requested length too large"));
            }
        }
        memory::check_allocation(bytes.len()).map(|()| Datum::Bytea(bytes.into()))
    })
}

fn read_text(env: &Env<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Datum::Bytea(bytes) = read_bytes(env, context, args)? else { return Ok(Datum::Null) };
    Encoding::UTF8.decode(&bytes).map(Datum::text)
}

/// `pg_read_file_old`. It checks for a superuser itself, because every role has EXECUTE on it.
fn read_text_as_superuser(env: &Env<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    if !env.session_info.is_superuser() {
        return Err(PgError::new(
            code::INSUFFICIENT_PRIVILEGE,
            "must be superuser to read files with adminpack 1.0",
        ));
    }
    read_text(env, context, args)
}

fn pg_stat_file(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    let found = apply_missing_ok(
        fs::metadata(permitted_path(env, name)?),
        args.get(1),
        &format!("stat file \"{name}\""),
    )?;
    Ok(found.map_or(Datum::Null, |file| {
        make_record([
            ("size", INT8, Datum::Int8(file.len().cast_signed())),
            ("access", TIMESTAMPTZ, timestamp_from_unix(file.atime())),
            ("modification", TIMESTAMPTZ, timestamp_from_unix(file.mtime())),
            ("change", TIMESTAMPTZ, timestamp_from_unix(file.ctime())),
            ("creation", TIMESTAMPTZ, Datum::Null),
            ("isdir", BOOL, Datum::Bool(file.is_dir())),
        ])
    }))
}

fn file_names_in_directory(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn pg_ls_dir(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let name = args[0].as_str()?;
    let mut names = apply_missing_ok(
        file_names_in_directory(&permitted_path(env, name)?),
        args.get(1),
        &format!("open directory \"{name}\""),
    )?;
    if let (Some(names), Some(Datum::Bool(true))) = (&mut names, args.get(2)) {
        names.extend([".", ".."].map(String::from));
    }
    Ok(rows_from_vec(names.into_iter().flatten().map(Datum::text).collect()))
}

/// `pg_ls_logdir`. Only this instance's `logging_collector` files are listed.
fn pg_ls_logdir(env: &Env<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    BranchMode::check_file_access()?;
    let directory = log_directory(env);
    let names = apply_missing_ok(
        file_names_in_directory(&directory),
        Some(&Datum::Bool(true)),
        "open the log directory",
    )?;
    let prefix = crate::log::files::log_file_name_prefix(&env.tx.settings.borrow());
    let names =
        names.into_iter().flatten().filter(|name| !name.starts_with('.') && name.starts_with(&prefix));
    let rows = names.filter_map(|name| {
        let file = fs::metadata(directory.join(&name)).ok().filter(fs::Metadata::is_file)?;
        Some(make_record([
            ("name", TEXT, Datum::text(name)),
            ("size", INT8, Datum::Int8(file.len().cast_signed())),
            ("modification", TIMESTAMPTZ, timestamp_from_unix(file.mtime())),
        ]))
    });
    Ok(rows_from_vec(rows.collect()))
}
