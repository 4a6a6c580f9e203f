//! Settings that a client supplies in its startup packet.

use crate::login_settings::LoginRoleSettings;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_statement::settings::{SettingSource, Settings};

/// Applies the settings in the startup packet, given by name or as `-c name=value` in `options`.
pub(crate) fn apply_startup_settings(
    settings: &mut Settings,
    parameters: &[(String, String)],
    is_privileged: &dyn Fn(&str) -> PgResult<bool>,
    roles: &mut LoginRoleSettings,
) -> PgResult<()> {
    let mut set =
        |name: &str, value: &str| match roles.store_if_role_setting(name, value, SettingSource::Client) {
            true => Ok(()),
            false if crate::branch_access::is_destination_option(name) => Ok(()),
            false => settings.set_from_startup_packet(name, value, is_privileged),
        };
    for (name, value) in parameters {
        match name.as_str() {
            "user" | "database" | "replication" => {}
            "options" => {
                for (name, value) in split_options(value)? {
                    set(&name, &value)?;
                }
            }
            // Ignore protocol extensions, which the server declines during negotiation.
            name if name.starts_with("_pq_.") => {}
            name => set(name, value)?,
        }
    }
    Ok(())
}

/// Parses `-c name=value` and `--name=value` options, in which spaces are escaped with a backslash.
pub(crate) fn split_options(text: &str) -> PgResult<Vec<(String, String)>> {
    let invalid = |word: &str| {
        PgError::report(
            Severity::Fatal,
            code::SYNTAX_ERROR,
            format!("invalid command-line argument for server process: {word}"),
        )
    };
    let mut words = vec![String::new()];
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let word = words.last_mut().expect("there is always one");
        match c {
            '\\' => word.extend(chars.next()),
            c if c.is_whitespace() => {
                if !word.is_empty() {
                    words.push(String::new());
                }
            }
            c => word.push(c),
        }
    }
    let mut settings = Vec::new();
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    while let Some(word) = words.next() {
        let assignment = match word.as_str() {
            "-c" => words.next().ok_or_else(|| invalid(&word))?,
            other => match other.strip_prefix("-c").or_else(|| other.strip_prefix("--")) {
                Some(rest) => rest.to_string(),
                None => return Err(invalid(&word)),
            },
        };
        let (name, value) = assignment.split_once('=').ok_or_else(|| invalid(&assignment))?;
        settings.push((name.replace('-', "_"), value.to_string()));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_options_have_the_same_restrictions_as_set() {
        let check = |name: &str, superuser: bool, expect: &str| {
            let parameters = [("options".to_string(), format!("-c {name}"))];
            let got = match apply_startup_settings(
                &mut Settings::default(),
                &parameters,
                &|_| Ok(superuser),
                &mut LoginRoleSettings::default(),
            ) {
                Ok(()) => "taken".to_string(),
                Err(error) => format!("{} {}", error.code(), error.message()),
            };
            assert_eq!(got, expect, "{name}");
        };
        check("work_mem=1MB", false, "taken");
        check("deadlock_timeout=5s", true, "taken");
        check("deadlock_timeout=5s", false, "42501 permission denied to set parameter \"deadlock_timeout\"");
        let restart = "55P02 parameter \"shared_buffers\" cannot be changed without restarting the server";
        check("shared_buffers=1GB", true, restart);
        check("server_version=16", true, "55P02 parameter \"server_version\" cannot be changed");
        check("role=postgres", true, "taken");
    }

    #[test]
    fn startup_options() {
        let check = |text: &str, expect: &[(&str, &str)]| {
            let got = split_options(text).expect(text);
            let got: Vec<(&str, &str)> =
                got.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            assert_eq!(got, expect, "{text}");
        };
        check("", &[]);
        check("-c geqo=off", &[("geqo", "off")]);
        check(" -cwork_mem=1MB  --search-path=a\\ b", &[("work_mem", "1MB"), ("search_path", "a b")]);
        assert!(split_options("-x").is_err());
        assert!(split_options("-c").is_err());
    }
}
