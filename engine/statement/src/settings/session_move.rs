//! Transfers a session's settings when the session moves to another instance.
//!
//! Values that came from the login or from SET are transferred, with their source and their reset value. All other
//! values come from the server's configuration. The new instance has its own values for those, which the session adopts
//! as it would in a reload.

use super::checks::{check_context_allows_set, unrecognized_parameter_error};
use super::value::{Value, show_without_unit};
use super::{Context, Flag, Parameter, SettingSource, Settings, UNSET_CUSTOM_VALUE, is_custom_name, table};
use redoubt_error::{PgError, PgResult};
use serde::{Deserialize, Serialize};

/// The session-specific settings that are transferred when a session moves to another instance.
#[derive(Serialize, Deserialize)]
pub struct MovedSettings {
    parameters: Vec<MovedSetting>,
    /// All custom parameters, including those without a value, because SHOW accepts them too.
    custom: Vec<MovedSetting>,
    /// The role that RESET ROLE restores.
    pub login_role: String,
    /// The parameters that are reported through ParameterStatus and whose current values the client has already
    /// received.
    known_to_client: Vec<(String, String)>,
    reported_path: Option<String>,
}

/// One setting of a session that moves to another instance. The current value (`value`) and the value that RESET
/// restores (`reset`) are each `None` if they come from the server's configuration.
#[derive(Serialize, Deserialize)]
struct MovedSetting {
    name: String,
    value: Option<(String, SettingSource)>,
    reset: Option<(String, SettingSource)>,
}

impl Settings {
    /// Exports the settings so that the session can move to another instance. Must be called between transactions.
    pub fn export_for_move(&self) -> MovedSettings {
        let Settings {
            values,
            reset_values,
            custom_values,
            custom_reset_values,
            pending_reports,
            reported_search_path,
            // This does not outlive a transaction.
            undo_stack: _,
            // These are derived from the values.
            formats: _,
            search_path: _,
            derived_settings_cache: _,
            // This concerns the server's configuration files.
            ignored_assignments: _,
        } = self;
        let parameters =
            table::ALL.iter().filter(|parameter| self.is_transferred_in_move(**parameter)).map(|parameter| {
                let (name, index) = (parameter.definition().name.to_owned(), *parameter as usize);
                MovedSetting {
                    name,
                    value: session_value_text(&values[index]),
                    reset: session_value_text(&reset_values[index]),
                }
            });
        let custom = custom_values.iter().filter(|(name, _)| self.assignable_parameter(name).is_none()).map(
            |(name, value)| {
                let reset = custom_reset_values.get(name).and_then(session_value_text);
                MovedSetting { name: name.clone(), value: session_value_text(value), reset }
            },
        );
        let is_pending =
            |name: &str| pending_reports.iter().any(|parameter| parameter.definition().name == name);
        let known_to_client = self.all_reported_settings().into_iter().filter(|(name, _)| !is_pending(name));
        MovedSettings {
            parameters: parameters
                .filter(|setting| setting.value.is_some() || setting.reset.is_some())
                .collect(),
            custom: custom.collect(),
            login_role: show_without_unit(&reset_values[Parameter::Role as usize].0),
            known_to_client: known_to_client.map(|(name, value)| (name.to_owned(), value)).collect(),
            reported_path: reported_search_path.clone(),
        }
    }

    /// Replaces the settings of a new login with those of a session that moved here from another instance. `server`
    /// holds the server's settings that the new login was initialized from.
    ///
    /// # Errors
    /// Fails if this instance does not know a parameter or rejects its value.
    pub fn restore_after_session_move(
        &mut self,
        moved: &MovedSettings,
        server: &Settings,
        superuser: bool,
    ) -> PgResult<()> {
        // Undo this login's values, because ALTER ROLE and ALTER DATABASE apply only to later logins. The parameters of
        // a newly loaded library are an exception.
        for &parameter in table::ALL {
            let (name, index) = (parameter.definition().name, parameter as usize);
            if is_session_source(self.reset_values[index].1)
                && self.is_transferred_in_move(parameter)
                && moved.custom.iter().all(|setting| setting.name != name)
            {
                self.reset_values[index] = server.reset_values[index].clone();
                self.values[index] = server.reset_values[index].clone();
            }
        }
        self.custom_values.clone_from(&server.custom_values);
        self.custom_reset_values.clone_from(&server.custom_reset_values);
        for setting in &moved.parameters {
            match self.assignable_parameter(&setting.name) {
                Some(parameter) => self.restore_parameter(parameter, setting)?,
                None => self.restore_custom_parameter(setting)?,
            }
        }
        for setting in &moved.custom {
            match (self.assignable_parameter(&setting.name), &setting.value) {
                (None, _) => self.restore_custom_parameter(setting)?,
                // As in PostgreSQL when a library is loaded, a value that the session may not set is dropped.
                (Some(parameter), Some((text, SettingSource::Session))) => {
                    if let Ok(value) = check_context_allows_set(parameter, superuser)
                        .and_then(|()| self.check_value(parameter, text))
                    {
                        self.values[parameter as usize] = (value, SettingSource::Session);
                    }
                }
                (Some(_), _) => {}
            }
        }
        self.refresh_after_base_change();
        Ok(())
    }

    /// Queues a ParameterStatus report for each parameter whose current value the client has not been told. Called
    /// after a session has moved here from another instance.
    pub fn queue_status_reports_after_move(&mut self, moved: &MovedSettings) {
        let is_known = |parameter: Parameter| {
            let (name, value) = (parameter.definition().name, self.show_parameter(parameter));
            moved.known_to_client.iter().any(|known| known.0 == name && known.1 == value)
        };
        let all = table::ALL
            .iter()
            .copied()
            .filter(|parameter| parameter.has_flag(Flag::Report) && parameter.exists());
        self.pending_reports = all.filter(|parameter| !is_known(*parameter)).collect();
        self.reported_search_path.clone_from(&moved.reported_path);
    }

    /// Whether a parameter is transferred when its session moves to another instance. The role settings are not, since
    /// they need their own checks. Neither are the transaction modes, which end with the transaction.
    fn is_transferred_in_move(&self, parameter: Parameter) -> bool {
        let definition = parameter.definition();
        !matches!(definition.context, Context::Internal | Context::Postmaster | Context::Sighup)
            && (!parameter.has_flag(Flag::NoResetAll) || parameter == Parameter::Seed)
            && self.assignable_parameter(definition.name) == Some(parameter)
    }

    fn restore_parameter(&mut self, parameter: Parameter, setting: &MovedSetting) -> PgResult<()> {
        if !self.is_transferred_in_move(parameter) {
            return Err(PgError::unsupported(format!("moving \"{}\"", setting.name)));
        }
        let index = parameter as usize;
        if let Some((text, source)) = &setting.reset {
            self.reset_values[index] = (self.check_value(parameter, text)?, *source);
        }
        self.values[index] = match &setting.value {
            Some((text, source)) => (self.check_value(parameter, text)?, *source),
            None => self.reset_values[index].clone(),
        };
        Ok(())
    }

    fn restore_custom_parameter(
        &mut self,
        MovedSetting { name, value, reset }: &MovedSetting,
    ) -> PgResult<()> {
        if !is_custom_name(name) {
            return Err(unrecognized_parameter_error(name));
        }
        let as_value = |(text, source): (String, SettingSource)| (Value::Text(text), source);
        self.custom_reset_values.extend(reset.clone().map(|reset| (name.clone(), as_value(reset))));
        let value = value.clone().map(as_value).or_else(|| self.custom_reset_values.get(name).cloned());
        self.custom_values.insert(name.clone(), value.unwrap_or(UNSET_CUSTOM_VALUE));
        Ok(())
    }
}

/// Whether a setting value from this source was chosen for this session, rather than by the server's configuration.
fn is_session_source(source: SettingSource) -> bool {
    !matches!(source, SettingSource::Default | SettingSource::ConfigurationFile | SettingSource::CommandLine)
}

fn session_value_text((value, source): &(Value, SettingSource)) -> Option<(String, SettingSource)> {
    is_session_source(*source).then(|| match value {
        // SHOW rounds to six digits.
        Value::Real(number) => (number.to_string(), *source),
        other => (show_without_unit(other), *source),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use SettingSource::{ConfigurationFile, User};

    fn with_base_values(mut settings: Settings, values: &[(&str, &str, SettingSource)]) -> Settings {
        for (name, value, source) in values {
            settings.set_base_value(name, value, *source).expect("a valid value");
        }
        settings
    }

    fn describe_setting(settings: &Settings, name: &str) -> String {
        let (value, reset, source) = settings.pg_settings_values(Parameter::by_name(name).expect(name));
        format!("{value}, {reset}, {}", source.as_str())
    }

    #[test]
    fn a_moved_session_keeps_its_own_settings_and_takes_the_rest_from_the_new_server() {
        let mut old = with_base_values(
            Settings::default(),
            &[
                ("synchronous_commit", "off", ConfigurationFile),
                ("work_mem", "1MB", User),
                ("my.a", "1", User),
            ],
        );
        for (name, value) in [("work_mem", "2MB"), ("my.a", "2"), ("random_page_cost", "1.23456789")] {
            old.set(name, Some(value), false, 0, false).expect(name);
        }
        old.set("my.named", None, false, 0, false).expect("custom");
        old.end_nesting_level(0, true);
        let server = with_base_values(Settings::default(), &[("DateStyle", "German", ConfigurationFile)]);
        let mut new =
            with_base_values(server.clone(), &[("lock_timeout", "1s", User), ("my.later", "1", User)]);
        let moved = old.export_for_move();
        new.restore_after_session_move(&moved, &server, false).expect("restored");
        new.queue_status_reports_after_move(&moved);
        assert_eq!(describe_setting(&new, "synchronous_commit"), "on, on, default");
        assert_eq!(describe_setting(&new, "work_mem"), "2048, 1024, session");
        assert_eq!(describe_setting(&new, "lock_timeout"), "0, 0, default");
        assert_eq!(new.real(Parameter::by_name("random_page_cost").expect("known")), 1.23456789);
        assert_eq!(new.take_changed_reported_settings(), [("DateStyle", "German, DMY".to_owned())]);
        new.reset_all(0, &[]);
        assert_eq!(
            ["my.a", "my.named", "my.later"].map(|name| new.show(name).ok()),
            [Some("1".to_owned()), Some(String::new()), None]
        );
    }
}
