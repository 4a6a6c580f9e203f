//! Warns about misspelled Redoubt settings. Any name with a dot may be set, so such typos would otherwise go unnoticed.

use redoubt_error::{PgError, Severity, code};
use redoubt_statement::settings::{DEFINITIONS, Parameter};

/// A setting of release 0.6.0, which files, catalogs and dumps may still contain.
pub const REMOVED_STRICT_SETTING: &str = "redoubt.strict";

const SETTING_PREFIX: &str = "redoubt.";
/// The number of characters compared when searching for the setting name most similar to an unknown one. No setting's
/// name is longer.
const MAX_COMPARED_CHARS: usize = 64;

/// Whether a name begins with `redoubt.`.
pub fn has_redoubt_prefix(name: &str) -> bool {
    name.get(..SETTING_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(SETTING_PREFIX))
}

/// Returns a warning if the name begins with `redoubt.` but is not a known setting. The warning suggests the nearest
/// known name.
pub fn unknown_setting_warning(name: &str) -> Option<PgError> {
    if !has_redoubt_prefix(name) || Parameter::by_name(name).is_some() {
        return None;
    }
    if name.eq_ignore_ascii_case(REMOVED_STRICT_SETTING) {
        let message =
            format!("configuration parameter \"{name}\" is ignored; it was removed in release 0.7.0");
        return Some(PgError::report(Severity::Warning, code::UNDEFINED_OBJECT, message));
    }
    let typed =
        String::from_iter(name[SETTING_PREFIX.len()..].chars().take(MAX_COMPARED_CHARS)).to_ascii_lowercase();
    // The prefix itself may be the mistake, as in `redoubt.work_mem`.
    let distance = |known: &&str| {
        let own = known.strip_prefix(SETTING_PREFIX);
        strsim::osa_distance(own.unwrap_or(known), &typed) * if own.is_some() { 1 } else { 3 }
    };
    let nearest = DEFINITIONS.iter().map(|definition| definition.name).min_by_key(distance)?;
    let message =
        format!("unrecognized configuration parameter \"{name}\" is ignored; the nearest is \"{nearest}\"");
    Some(PgError::report(Severity::Warning, code::UNDEFINED_OBJECT, message))
}
