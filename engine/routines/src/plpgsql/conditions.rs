//! The names of exception conditions.

use redoubt_error::{SqlState, code};

/// Returns the SQLSTATE codes that have the given condition name.
pub(super) fn codes_for_name(name: &str) -> impl Iterator<Item = SqlState> {
    code::ALL_CONDITIONS.iter().filter(move |(_, known)| *known == name).map(|(state, _)| *state)
}
