//! Applies a reloaded configuration file to running sessions.

use super::{Context, Parameter, SettingSource, Settings, UNSET_CUSTOM_VALUE, UndoTarget, table};

/// Whether a value's source has no higher priority than the configuration file, so that a reload overrides it.
fn is_overridden_by_reload(source: SettingSource) -> bool {
    matches!(source, SettingSource::Default | SettingSource::ConfigurationFile)
}

impl Settings {
    /// Applies the values of a reloaded configuration file, except where a higher-priority source has set the
    /// parameter. Returns the names of changed parameters that need a restart.
    pub fn apply_reload(&mut self, new: &Settings) -> Vec<&'static str> {
        let mut refused = Vec::new();
        for parameter in table::ALL {
            let index = *parameter as usize;
            let ((old, old_source), (value, source)) = (&self.reset_values[index], &new.reset_values[index]);
            // Skip parameters that neither the old nor the new file sets, which includes those that reflect session
            // state.
            if [*old_source, *source].iter().all(|source| *source != SettingSource::ConfigurationFile) {
                continue;
            }
            if matches!(parameter.definition().context, Context::Internal | Context::Postmaster) {
                if old != value {
                    refused.push(parameter.definition().name);
                }
                continue;
            }
            if !is_overridden_by_reload(*old_source) {
                continue;
            }
            self.reset_values[index] = new.reset_values[index].clone();
            for entry in &mut self.undo_stack {
                if let (UndoTarget::Builtin(target), Some(previous)) = (&entry.target, &mut entry.previous)
                    && target == parameter
                    && is_overridden_by_reload(previous.1)
                {
                    *previous = new.reset_values[index].clone();
                }
            }
            if is_overridden_by_reload(self.values[index].1) && self.values[index] != new.reset_values[index]
            {
                self.values[index] = new.reset_values[index].clone();
                self.queue_report(*parameter);
            }
        }
        self.reload_custom_parameters(new);
        self.refresh_after_base_change();
        refused
    }

    /// Copies one parameter's value and source from `new`, regardless of its context.
    pub fn copy_parameter(&mut self, new: &Settings, parameter: Parameter) {
        let index = parameter as usize;
        (self.reset_values[index], self.values[index]) =
            (new.reset_values[index].clone(), new.reset_values[index].clone());
        self.refresh_after_base_change();
    }

    fn reload_custom_parameters(&mut self, new: &Settings) {
        for values in [&mut self.custom_values, &mut self.custom_reset_values] {
            for name in new.custom_reset_values.keys() {
                values.entry(name.clone()).or_insert(UNSET_CUSTOM_VALUE);
            }
            for (name, value) in values.iter_mut().filter(|(_, value)| is_overridden_by_reload(value.1)) {
                *value = new.custom_reset_values.get(name).cloned().unwrap_or(UNSET_CUSTOM_VALUE);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings_with_base_values(values: &[(&str, &str, SettingSource)]) -> Settings {
        let mut settings = Settings::default();
        for (name, value, source) in values {
            settings.set_base_value(name, value, *source).expect("a valid value");
        }
        settings
    }

    #[test]
    fn reload_applies_unless_a_higher_priority_source_is_set() {
        use SettingSource::{Client, CommandLine, ConfigurationFile};
        let mut settings = settings_with_base_values(&[
            ("work_mem", "1MB", ConfigurationFile),
            ("lock_timeout", "5s", CommandLine),
            ("statement_timeout", "7s", Client),
        ]);
        settings.set_internal(Parameter::SessionAuthorization, "bob");
        settings.set("deadlock_timeout", Some("3s"), false, 1, true).expect("set");
        let refused = settings.apply_reload(&settings_with_base_values(&[
            ("port", "1234", ConfigurationFile),
            ("lock_timeout", "6s", ConfigurationFile),
            ("statement_timeout", "6s", ConfigurationFile),
            ("deadlock_timeout", "4s", ConfigurationFile),
            ("idle_session_timeout", "9s", ConfigurationFile),
        ]));
        assert_eq!(refused, ["port"]);
        let shown = |settings: &Settings, name: &str| settings.show(name).expect(name);
        for (name, value) in [
            ("work_mem", "4MB"),
            ("lock_timeout", "5s"),
            ("statement_timeout", "7s"),
            ("deadlock_timeout", "3s"),
            ("idle_session_timeout", "9s"),
            ("port", "5432"),
            ("session_authorization", "bob"),
        ] {
            assert_eq!(shown(&settings, name), value, "{name}");
        }
        // Once the SET is undone, the file's new value applies.
        settings.end_nesting_level(1, false);
        assert_eq!(shown(&settings, "deadlock_timeout"), "4s");
    }
}
