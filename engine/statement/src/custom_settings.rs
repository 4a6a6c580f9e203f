//! The rules for the names of custom settings.

use crate::transaction::Transaction;
use redoubt_error::{PgError, PgResult, Severity, code};

const PLPGSQL_PREFIX: &str = "plpgsql.";

impl Transaction<'_> {
    /// Checks that `name` is a valid name for a custom setting, which is one that the server does not define.
    pub fn check_custom_setting_name(self, name: &str) -> PgResult<()> {
        if !name.contains('.') {
            return Ok(());
        }
        let detail = if !name.split('.').all(is_identifier) {
            "Custom parameter names must be two or more simple identifiers separated by dots."
        } else if name.starts_with(PLPGSQL_PREFIX) && self.state.libraries.has_loaded_plpgsql.get() {
            "\"plpgsql\" is a reserved prefix."
        } else {
            return Ok(());
        };
        Err(PgError::new(code::INVALID_NAME, invalid_name_message(name)).detail(detail))
    }

    /// Records a use of PL/pgSQL. The first use reserves the prefix `plpgsql.`, so that it cannot be used for
    /// custom settings.
    pub fn record_plpgsql_use(self) {
        if self.state.libraries.has_loaded_plpgsql.replace(true) {
            return;
        }
        let names: Vec<String> = self.settings.borrow().custom_names().map(String::from).collect();
        for name in names.iter().filter(|name| name.starts_with(PLPGSQL_PREFIX)) {
            self.settings.remove_custom(name);
            let message = format!("{}, removing it", invalid_name_message(name));
            let warning = PgError::report(Severity::Warning, code::INVALID_NAME, message);
            self.notice(warning.detail("\"plpgsql\" is now a reserved prefix."));
        }
    }
}

fn invalid_name_message(name: &str) -> String {
    format!("invalid configuration parameter name \"{name}\"")
}

fn is_identifier(word: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
    word.starts_with(is_letter) && word.chars().all(|c| is_letter(c) || c.is_ascii_digit() || c == '$')
}
