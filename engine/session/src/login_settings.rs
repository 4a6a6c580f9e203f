//! Login settings that can only be validated once the session exists.

use crate::session::Session;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_statement::settings::{Parameter, SettingSource};

/// The values of `role` and `session_authorization` supplied at login, lowest precedence first.
#[derive(Default)]
pub(crate) struct LoginRoleSettings(Vec<(Parameter, String, SettingSource)>);

impl LoginRoleSettings {
    /// Stores a setting if it is `role` or `session_authorization`, and returns whether it was.
    pub(crate) fn store_if_role_setting(&mut self, name: &str, value: &str, source: SettingSource) -> bool {
        let parameter = [Parameter::Role, Parameter::SessionAuthorization]
            .into_iter()
            .find(|parameter| parameter.definition().name.eq_ignore_ascii_case(name));
        self.0.extend(parameter.map(|parameter| (parameter, value.to_owned(), source)));
        parameter.is_some()
    }
}

impl Session {
    /// Applies the highest-precedence `role` setting that the user is permitted to assume, which becomes the value that
    /// RESET restores. As in PostgreSQL, `session_authorization` is only validated.
    pub(crate) fn finish_login_settings(
        &mut self,
        LoginRoleSettings(roles): LoginRoleSettings,
    ) -> PgResult<()> {
        self.warn_about_unknown_login_settings();
        let tx = self.tx();
        let (config, _, source) =
            self.settings.borrow().pg_settings_values(Parameter::DefaultTextSearchConfig);
        let needs_schema = !config.contains('.')
            && !matches!(source, SettingSource::ConfigurationFile | SettingSource::CommandLine);
        if needs_schema || !roles.is_empty() {
            // A reader may reject the default isolation level.
            tx.start_transaction("read committed")?;
        }
        self.settings.set_internal(Parameter::Role, "none");
        for (parameter, name, source) in roles {
            match tx.authorize_role_change(parameter, Some(&name)) {
                Ok(()) if parameter == Parameter::Role => self.settings.set_internal(parameter, &name),
                Err(error)
                    if source != SettingSource::Client
                        && [code::INSUFFICIENT_PRIVILEGE, code::INVALID_PARAMETER_VALUE]
                            .contains(&error.code()) =>
                {
                    self.emit_notice(PgError::report(
                        Severity::Warning,
                        error.code(),
                        error.message().to_owned(),
                    ));
                }
                other => other?,
            }
        }
        tx.apply_role_settings();
        for parameter in [Parameter::ApplicationName]
            .into_iter()
            .chain(needs_schema.then_some(Parameter::DefaultTextSearchConfig))
        {
            let text = self.settings.text(parameter).to_owned();
            match tx.canonical_setting(Some(parameter), &text) {
                // A stored value that is invalid by now must not prevent the role from logging in.
                Err(error) if error.code() == code::INVALID_PARAMETER_VALUE => {
                    tx.warn(error.code(), error.message().to_owned())
                }
                canonical => self.settings.set_internal(parameter, &canonical?),
            }
        }
        self.commit().map(drop)
    }

    /// Warns about unknown settings given at login. Mistakes in the server's own configuration are left to the server
    /// log rather than sent to every client.
    fn warn_about_unknown_login_settings(&self) {
        for name in self.settings.borrow().custom_names() {
            if !self.instance.settings().custom_names().any(|configured| configured == name) {
                self.warn_about_unknown_setting(name);
            }
        }
    }
}
