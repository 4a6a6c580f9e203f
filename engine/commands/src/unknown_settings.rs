//! Any name with a dot may be set, so a slip in one of Redoubt's own would go unnoticed.

use redoubt_error::{PgError, Severity, code};
use redoubt_statement::settings::{DEFINITIONS, Parameter};

const PREFIX: &str = "redoubt.";
/// No setting has a longer name.
const COMPARED_CHARS: usize = 64;

/// Whether a name begins with `redoubt.`.
pub fn has_prefix(name: &str) -> bool {
    name.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}

/// The warning for a name that begins with `redoubt.` and is no setting. It names the nearest that is.
pub fn warning(name: &str) -> Option<PgError> {
    if !has_prefix(name) || Parameter::by_name(name).is_some() {
        return None;
    }
    let typed = String::from_iter(name[PREFIX.len()..].chars().take(COMPARED_CHARS)).to_ascii_lowercase();
    // The prefix itself may be the slip, as in `redoubt.work_mem`.
    let distance = |known: &&str| {
        let own = known.strip_prefix(PREFIX);
        strsim::osa_distance(own.unwrap_or(known), &typed) * if own.is_some() { 1 } else { 3 }
    };
    let nearest = DEFINITIONS.iter().map(|definition| definition.name).min_by_key(distance)?;
    let message =
        format!("unrecognized configuration parameter \"{name}\" is ignored; the nearest is \"{nearest}\"");
    Some(PgError::report(Severity::Warning, code::UNDEFINED_OBJECT, message))
}
