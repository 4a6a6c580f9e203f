//! The lists of libraries to preload. Listing a library enables the corresponding built-in part of the server.

use super::value::{Value, show_without_unit};
use super::{Parameter, Settings};
use redoubt_error::{PgError, PgResult};

impl Settings {
    /// Whether `shared_preload_libraries` or `session_preload_libraries` names a library.
    pub fn preloads_library(&self, library: &str) -> bool {
        let lists = [Parameter::SharedPreloadLibraries, Parameter::SessionPreloadLibraries];
        lists.into_iter().any(|list| self.text(list).split(',').any(|name| name == library))
    }

    /// Validates the values that were assigned to a library's parameters before the library was preloaded.
    pub(super) fn check_placeholder_values(&self) -> PgResult<()> {
        for (name, (value, _)) in &self.custom_reset_values {
            if let Some(parameter) = self.assignable_parameter(name) {
                self.check_value(parameter, &show_without_unit(value))?;
            }
        }
        Ok(())
    }
}

/// Validates a list of libraries, and normalizes it to plain, comma-separated names.
pub(super) fn check_library_list(list: Parameter, text: &str) -> PgResult<Value> {
    let known: &[&str] = match list {
        Parameter::SharedPreloadLibraries => {
            &["auto_explain", "pg_cron", "pg_hint_plan", "pg_stat_statements", "pgaudit"]
        }
        _ => &["auto_explain", "pg_hint_plan"],
    };
    let plain =
        |name: &str| name.trim().to_ascii_lowercase().replace(['-', '_', '"'], "").replace("$libdir/", "");
    let names = text.split(',').map(plain).filter(|name| !name.is_empty());
    let found: Option<Vec<&str>> =
        names.map(|name| known.iter().copied().find(|known| plain(known) == name)).collect();
    found
        .map(|names| Value::Text(names.join(",")))
        .ok_or_else(|| PgError::unsupported(format!("setting {} to \"{text}\"", list.definition().name)))
}
