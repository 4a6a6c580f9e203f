//! Opens the server files that COPY reads and writes. Only superusers may use them.

use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::Copy;
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::transaction::Transaction;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Opens the file named by a COPY FROM. Returns `None` if it reads from the client.
pub(super) fn open_to_read(tx: Transaction<'_>, copy: &Copy) -> PgResult<Option<File>> {
    let Some(name) = &copy.filename else { return Ok(None) };
    check_permission(tx, copy)?;
    let file = File::open(name).map_err(|error| {
        could_not_open_error(name, "reading", &error).hint(
            "COPY FROM instructs the PostgreSQL server process to read a file. You may want a client-side \
             facility such as psql's \\copy.",
        )
    })?;
    reject_directory(name)?;
    Ok(Some(file))
}

/// Creates or truncates the file named by a COPY TO. Returns `None` if it writes to the client.
pub(super) fn open_to_write(tx: Transaction<'_>, copy: &Copy) -> PgResult<Option<File>> {
    let Some(name) = &copy.filename else { return Ok(None) };
    check_permission(tx, copy)?;
    if !Path::new(name).is_absolute() {
        let message = "relative path not allowed for COPY to file";
        return Err(PgError::new(code::INVALID_NAME, message));
    }
    tx.txn().wait_for_observed_commits()?;
    create_export_file(name).map(Some).map_err(|error| {
        could_not_open_error(name, "writing", &error).hint(
            "COPY TO instructs the PostgreSQL server process to write a file. You may want a client-side \
             facility such as psql's \\copy.",
        )
    })
}

/// Creates or truncates a file for an export. As in PostgreSQL, a new file is world-readable regardless of the server's
/// umask.
///
/// # Errors
/// Returns the operating system's error.
pub fn create_export_file(name: &str) -> io::Result<File> {
    let Ok(file) = File::create_new(name) else { return File::create(name) };
    let _file_system_has_no_modes = file.set_permissions(Permissions::from_mode(0o644));
    Ok(file)
}

fn check_permission(tx: Transaction<'_>, copy: &Copy) -> PgResult<()> {
    if copy.is_program {
        let direction = if copy.is_from { "FROM" } else { "TO" };
        return Err(PgError::unsupported(format!("COPY {direction} PROGRAM")));
    }
    BranchMode::check_file_access()?;
    if tx.session_info.is_superuser() {
        return Ok(());
    }
    let (role, direction) =
        if copy.is_from { ("pg_read_server_files", "from") } else { ("pg_write_server_files", "to") };
    let message =
        format!("must be superuser or have privileges of the {role} role to COPY {direction} a file");
    let action = format!("COPY {direction} a file");
    Err(redoubt_statement::privileges::versioned_permission_error(
        message,
        &action,
        &format!("privileges of the \"{role}\" role may {action}"),
    )
    .hint("Anyone can COPY to stdout or from stdin. psql's \\copy command also works for anyone."))
}

fn reject_directory(name: &str) -> PgResult<()> {
    if Path::new(name).is_dir() {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{name}\" is a directory")));
    }
    Ok(())
}

pub(super) fn could_not_open_error(name: &str, purpose: &str, error: &io::Error) -> PgError {
    file_error(&format!("open file \"{name}\" for {purpose}"), error)
}

/// Builds the error for a failed operation on a server file.
pub fn file_error(what: &str, error: &io::Error) -> PgError {
    let code = match error.kind() {
        io::ErrorKind::NotFound => code::UNDEFINED_FILE,
        io::ErrorKind::AlreadyExists => code::DUPLICATE_FILE,
        io::ErrorKind::PermissionDenied => code::INSUFFICIENT_PRIVILEGE,
        io::ErrorKind::IsADirectory | io::ErrorKind::NotADirectory => code::WRONG_OBJECT_TYPE,
        io::ErrorKind::StorageFull => code::DISK_FULL,
        _ => code::IO_ERROR,
    };
    let reason = super::os_error_message(error);
    PgError::new(code, format!("could not {what}: {reason}"))
}
