//! Handles settings whose values are names. Validating them needs the catalogs or a way to send notices, which
//! `Settings` does not have.

use crate::current_role::NO_ROLE_VALUE;
use crate::scope::StatementScope;
use crate::settings::{Parameter, ParameterKind, SavedSetting, check_hint_value, invalid_value_error};
use crate::transaction::Transaction;
use redoubt_catalog::ddl::truncate_name;
use redoubt_catalog::regnames::split_name;
use redoubt_error::{PgResult, code};
use redoubt_functions::RegKind;
use std::borrow::Cow;

impl Transaction<'_> {
    /// Returns the canonical form in which a parameter's value is stored.
    pub fn canonical_setting(self, parameter: Option<Parameter>, text: &str) -> PgResult<Cow<'_, str>> {
        match parameter {
            Some(Parameter::ApplicationName) => {
                let cut = truncate_name(text);
                if cut != text {
                    self.send_notice(
                        code::NAME_TOO_LONG,
                        format!("identifier \"{text}\" will be truncated to \"{cut}\""),
                    );
                }
                Ok(cut.into())
            }
            Some(parameter @ Parameter::DefaultTextSearchConfig) => {
                let name = self.qualified_ts_config_name(text)?;
                name.map(Cow::Owned).ok_or_else(|| invalid_value_error(parameter.definition(), text))
            }
            Some(parameter @ Parameter::ClientMinMessages) => {
                let is_fatal = ["fatal", "panic"].iter().any(|level| text.eq_ignore_ascii_case(level));
                match parameter.definition().kind {
                    ParameterKind::Enum(levels) if is_fatal => {
                        Err(invalid_value_error(parameter.definition(), text)
                            .hint(format!("Available values: {}.", levels.join(", "))))
                    }
                    _ => Ok(text.into()),
                }
            }
            Some(parameter) if parameter.is_hint_plan_parameter() => {
                check_hint_value(parameter, text).map(|_| Cow::Borrowed(text))
            }
            _ => Ok(text.into()),
        }
    }

    /// The qualified name of a text search configuration, if it exists.
    fn qualified_ts_config_name(self, name: &str) -> PgResult<Option<String>> {
        if split_name(name).is_err() {
            return Ok(None);
        }
        self.ensure_transaction()?;
        let scope = StatementScope::with_latest_snapshot(self)?;
        let catalog = scope.catalog();
        let oid = catalog.resolve_reg_name(RegKind::Config, name, &scope.search_path)?;
        let row = catalog.ts_config_by_oid(oid.unwrap_or(0))?;
        row.map(|row| catalog.quote_in_schema(Some(row.cfgnamespace), &row.cfgname)).transpose()
    }

    /// Checks a value that is being stored for a role, database or function, and sends any notices about it.
    pub fn check_setting_to_store(self, parameter: Parameter, text: &str) -> PgResult<()> {
        match parameter {
            Parameter::Role | Parameter::SessionAuthorization => {
                self.notify_if_role_unusable(parameter, text)
            }
            Parameter::ApplicationName | Parameter::ClientMinMessages => {
                self.canonical_setting(Some(parameter), text).map(drop)
            }
            Parameter::DefaultTextSearchConfig if matches!(self.qualified_ts_config_name(text), Ok(None)) => {
                self.send_notice(
                    code::UNDEFINED_OBJECT,
                    format!("text search configuration \"{text}\" does not exist"),
                );
                Ok(())
            }
            _ if parameter.is_hint_plan_parameter() => check_hint_value(parameter, text).map(drop),
            _ => Ok(()),
        }
    }

    /// Calls `run` with a function's SET clauses applied. They are given as `name=value` strings.
    pub fn with_set_clauses<T>(
        self,
        clauses: &[std::sync::Arc<str>],
        run: impl FnOnce() -> PgResult<T>,
    ) -> PgResult<T> {
        let (mut before, mut sets_role) = (Vec::<SavedSetting>::new(), false);
        let set = clauses.iter().try_for_each(|clause| -> PgResult<()> {
            let (name, text) = clause.split_once('=').unwrap_or((clause, ""));
            let parameter = Parameter::by_name(name);
            let Some(parameter @ (Parameter::Role | Parameter::SessionAuthorization)) = parameter else {
                // The other values were checked when they were stored.
                let looked_up = parameter.filter(|parameter| {
                    matches!(parameter, Parameter::ApplicationName | Parameter::DefaultTextSearchConfig)
                });
                let text = self.canonical_setting(looked_up, text)?;
                let is_privileged = self.is_superuser_for_parameter(name)?;
                before.push(self.settings.set_for_function_call(name, &text, is_privileged)?);
                return Ok(());
            };
            self.authorize_role_change_for_call(parameter, text)?;
            sets_role = true;
            before.push(self.settings.set_for_function_call(name, text, true)?);
            if parameter == Parameter::SessionAuthorization {
                before.push(self.settings.set_for_function_call("role", NO_ROLE_VALUE, true)?);
            }
            self.apply_role_settings();
            Ok(())
        });
        if before.is_empty() {
            return set.and_then(|()| run());
        }
        self.host.apply_timeouts();
        let result = set.and_then(|()| run());
        before.into_iter().rev().for_each(|saved| self.settings.restore_after_function_call(saved));
        if sets_role {
            self.apply_role_settings();
        }
        self.host.apply_timeouts();
        result
    }
}
