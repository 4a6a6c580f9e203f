//! Errors about cursors and portals.

use redoubt_error::{PgError, code};

pub(crate) fn cursor_not_found_error(name: &str) -> PgError {
    PgError::new(code::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

pub(crate) fn portal_cannot_run_error(name: &str) -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"))
}

pub(super) fn forward_only_error() -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
        .hint("Declare it with SCROLL option to enable backward scan.")
}
