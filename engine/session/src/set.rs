//! Helpers for SET and RESET, and the ALTER SYSTEM statement.

use crate::session::Session;
use redoubt_commands::options;
use redoubt_commands::unknown_settings;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::random::Prng;
use redoubt_sql::tree::TransactionModes;
use redoubt_sql::tree::{SetAction, SetStatement};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::settings::{Context, Flag, Parameter, SettingSource};
use redoubt_version::Behavior;

/// A change that ALTER SYSTEM makes to `postgresql.auto.conf`.
#[derive(Debug)]
pub enum AlterSystemChange<'a> {
    /// Sets a parameter to a value.
    Set(&'a str, &'a str),
    /// Removes a parameter.
    Reset(&'a str),
    /// Removes all parameters.
    ResetAll,
}

impl Session {
    pub(crate) fn warn_about_unknown_setting(&self, name: &str) {
        if let Some(warning) = unknown_settings::unknown_setting_warning(name) {
            self.emit_notice(warning);
        }
    }

    /// Warns about an unknown setting only the first time that the session sets it, because a function may set it for
    /// every row.
    pub(crate) fn warn_once_about_unknown_setting(&self, name: &str) {
        if unknown_settings::has_redoubt_prefix(name) && self.settings.show(name).is_err() {
            self.warn_about_unknown_setting(name);
        }
    }

    pub(crate) fn set_characteristics(&self, modes: &TransactionModes) -> PgResult<()> {
        let on_off = |on: bool| if on { "on" } else { "off" };
        if let Some(level) = modes.isolation {
            self.change_setting("default_transaction_isolation", Some(level.as_str()), false)?;
        }
        if let Some(read_only) = modes.read_only {
            self.change_setting("default_transaction_read_only", Some(on_off(read_only)), false)?;
        }
        if let Some(deferrable) = modes.deferrable {
            self.change_setting("default_transaction_deferrable", Some(on_off(deferrable)), false)?;
        }
        Ok(())
    }

    /// Whether the current role may set a parameter even if it requires a privilege.
    pub(crate) fn may_set_privileged_parameter(&self, name: &str) -> PgResult<bool> {
        // Until a library is loaded its settings have no effect, and any user may set them.
        let is_unloaded = name.starts_with("auto_explain.")
            && !self.state.libraries.has_loaded_auto_explain.get()
            && !self.settings.borrow().preloads_library("auto_explain");
        Ok(is_unloaded || self.tx().is_superuser_for_parameter(name)?)
    }

    /// Executes RESET ALL. It skips the audit settings that the session could not reset by name, because a login
    /// trigger may have set them.
    pub(crate) fn reset_all_settings(&self) -> PgResult<()> {
        // A session that logged in as a superuser could switch back to its login role and reset anything.
        let may_reset_any = self.info.is_login_superuser && self.tx().security_definer_nesting_depth() == 0;
        let changed = self.settings.borrow().changed_superuser_parameters();
        let mut kept = Vec::new();
        for parameter in changed.into_iter().filter(|parameter| is_audit_setting(*parameter)) {
            if !may_reset_any && !self.may_set_privileged_parameter(parameter.definition().name)? {
                kept.push(parameter);
            }
        }
        let level = self.tx().setting_nesting_level();
        self.settings.reset_all(level, &kept);
        self.apply_timeouts();
        Ok(())
    }

    /// Seeds the session's random generator after SET seed.
    pub(crate) fn seed_random(&self) {
        self.state.random.replace(Prng::from_double(self.settings.real(Parameter::Seed)));
    }

    /// Executes ALTER SYSTEM. The change takes effect when the configuration is reloaded.
    pub(crate) fn alter_system(&self, set: &SetStatement) -> PgResult<()> {
        BranchMode::forbid("execute ALTER SYSTEM")?;
        self.tx().check_outside_block("ALTER SYSTEM")?;
        if !self.settings.bool(Parameter::AllowAlterSystem) {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "ALTER SYSTEM is not allowed in this environment",
            ));
        }
        let denied = |what: &str| {
            Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied to {what}")))
        };
        let instance = &self.instance;
        let (name, value) = match &set.action {
            SetAction::Value { name, values } => {
                (name, Some(options::setting_text(self.tx(), name, values)?))
            }
            SetAction::Default { name } | SetAction::Reset { name } => (name, None),
            SetAction::ResetAll if self.info.is_superuser() => {
                return instance.alter_system(&AlterSystemChange::ResetAll);
            }
            SetAction::ResetAll => return denied("perform ALTER SYSTEM RESET ALL"),
            _ => return Err(PgError::new(code::SYNTAX_ERROR, "ALTER SYSTEM takes a parameter and a value")),
        };
        if !self.tx().has_parameter_privilege(name, redoubt_catalog::acl::Privileges::ALTER_SYSTEM)? {
            return denied(&format!("set parameter \"{name}\""));
        }
        if value.is_some() {
            self.warn_about_unknown_setting(name);
        }
        // In PostgreSQL 15, a custom parameter must be known to the session. Parameters left over from an upgrade can
        // be reset.
        let is_word = |part: &str| {
            part.starts_with(|c: char| !c.is_ascii_digit())
                && part.chars().all(|c| c.is_alphanumeric() || c == '_')
        };
        let is_custom = name.contains('.') && name.split('.').all(is_word);
        if !(Behavior::AlterSystemUnknownParameters.is_enabled() && (is_custom || value.is_none())) {
            self.settings.show(name)?;
        }
        if Parameter::by_name(name).is_some_and(|parameter| {
            parameter.definition().context == Context::Internal || parameter.has_flag(Flag::NoResetAll)
        }) {
            let message = format!("parameter \"{name}\" cannot be changed");
            return Err(PgError::new(code::CANT_CHANGE_RUNTIME_PARAM, message));
        }
        let Some(value) = value else { return instance.alter_system(&AlterSystemChange::Reset(name)) };
        // Validation for configuration files accepts values of other versions, so use it only for parameters that a
        // session would not validate at all.
        let source = match Parameter::by_name(name) {
            Some(parameter) if parameter.is_server_config_only() => SettingSource::ConfigurationFile,
            _ => SettingSource::Global,
        };
        self.settings.borrow().clone().set_base_value(name, &value, source)?;
        if value.contains('\n') {
            let message = "parameter value for ALTER SYSTEM must not contain a newline";
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        instance.alter_system(&AlterSystemChange::Set(name, &value))
    }
}

/// Whether a parameter decides which of a session's statements the log records.
fn is_audit_setting(parameter: Parameter) -> bool {
    parameter == Parameter::LogStatement || parameter.definition().name.starts_with("pgaudit.")
}
