//! Access to dictionary files. They are all in one directory, and a file name cannot refer to anything outside it.

use super::dictionary::invalid_parameter_error;
use redoubt_error::{PgError, PgResult, code};
use std::path::PathBuf;
use std::sync::OnceLock;

static DICTIONARY_DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// Sets the directory of the dictionary files. Calls after the first have no effect.
pub fn set_dictionary_directory(path: &str) {
    DICTIONARY_DIRECTORY.get_or_init(|| path.into());
}

pub(super) fn read_dictionary_file(name: &str, extension: &str, kind: &str) -> PgResult<String> {
    if !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
        return Err(invalid_parameter_error(format!(
            "invalid text search configuration file name \"{name}\""
        )));
    }
    let directory = DICTIONARY_DIRECTORY
        .get()
        .ok_or_else(|| PgError::internal("a dictionary was read outside a server"))?;
    let path = directory.join(format!("{name}.{extension}"));
    std::fs::read_to_string(&path).map_err(|error| {
        malformed_file_error(format!("could not open {kind} file \"{}\": {error}", path.display()))
    })
}

pub(super) fn malformed_file_error(message: String) -> PgError {
    PgError::new(code::CONFIG_FILE_ERROR, message)
}
