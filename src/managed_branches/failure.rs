//! Errors as SQL clients see them, and their form between processes.

use crate::error::{Error, ErrorClass};
use redoubt_archive::ArchiveError;
use redoubt_error::{PgError, SqlState, code};
use serde::{Deserialize, Serialize};

/// An error that keeps its SQLSTATE and its hint on the way to another process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Failure {
    code: String,
    message: String,
    detail: Option<String>,
    hint: Option<String>,
    context: Option<String>,
}

/// Converts an error for a SQL client.
pub(super) fn to_sql_error(error: Error) -> PgError {
    let code = match (error.cause(), error.class()) {
        (Error::Engine(error), _) => return error.clone(),
        (Error::Archive(ArchiveError::Unsatisfiable(_)), _) => code::INVALID_PARAMETER_VALUE,
        (Error::Io(error), _) if error.kind() == std::io::ErrorKind::StorageFull => code::DISK_FULL,
        (_, ErrorClass::Unavailable) => code::IO_ERROR,
        (_, ErrorClass::Damaged) => code::DATA_CORRUPTED,
        _ => code::SYSTEM_ERROR,
    };
    PgError::new(code, error.to_string())
}

/// Converts an error for the command line, which shows only one text.
pub(crate) fn to_command_error(error: Error) -> Error {
    let Error::Engine(error) = &error else { return error };
    let report = error.fields();
    let more = [&report.detail, &report.context, &report.hint].into_iter().flatten();
    more.fold(report.message.clone(), |text, line| format!("{text}\n{line}")).into()
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let report = to_sql_error(error).fields().clone();
        Self {
            code: report.code.to_string(),
            message: report.message,
            detail: report.detail,
            hint: report.hint,
            context: report.context,
        }
    }
}

impl From<Failure> for Error {
    fn from(Failure { code, message, detail, hint, context }: Failure) -> Self {
        let is_valid = code.len() == 5 && code.is_ascii();
        let error = PgError::new(if is_valid { SqlState::new(&code) } else { code::SYSTEM_ERROR }, message);
        let error = detail.into_iter().fold(error, PgError::detail);
        let error = hint.into_iter().fold(error, PgError::hint);
        context.into_iter().fold(error, PgError::context).into()
    }
}
