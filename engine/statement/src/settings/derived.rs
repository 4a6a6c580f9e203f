//! The format settings and the search path, which are derived from the parameter values.
//!
//! A plan is valid only while the session has the same format settings object (by `Arc` identity) that the plan was
//! built with. When the parameters return to earlier values, the earlier object is therefore reused. This lets plans
//! survive a SET LOCAL in every transaction, or a function's SET clause.

use super::value::Value;
use super::{Parameter, SettingSource, Settings, table};
use redoubt_functions::Settings as FormatSettings;
use redoubt_functions::locale::{Locale, Locales};
use std::sync::Arc;

/// The maximum number of combinations of parameter values for which the derived format settings and search path are
/// cached.
const MAX_CACHED_COMBINATIONS: usize = 32;

/// The derived settings: format settings and search path.
pub(super) type DerivedSettings = (Arc<FormatSettings>, Arc<[String]>);

/// A cache entry: one combination of non-default parameter values, and the settings that are computed from it.
#[derive(Debug)]
pub(super) struct DerivedSettingsEntry {
    values: Vec<(Parameter, Value)>,
    derived: DerivedSettings,
}

/// Whether a parameter may affect plans. False for parameters that applications change between requests and that no
/// plan uses.
pub(super) fn may_affect_plans(parameter: Parameter) -> bool {
    use Parameter as P;
    !matches!(
        parameter,
        P::ApplicationName
            | P::ClientMinMessages
            | P::IdleInTransactionSessionTimeout
            | P::IdleSessionTimeout
            | P::LockTimeout
            | P::StatementTimeout
            | P::SynchronousCommit
            | P::TransactionTimeout
    )
}

impl Settings {
    /// Updates the format settings and the search path after the session has set or reset parameters.
    pub(super) fn refresh_derived(&mut self) {
        let values: Vec<_> = self.non_default_values().collect();
        let is_same = |known: &Arc<DerivedSettingsEntry>| {
            known.values.iter().map(|(parameter, value)| (*parameter, value)).eq(values.iter().copied())
        };
        if let Some(at) = self.derived_settings_cache.iter().position(is_same) {
            self.derived_settings_cache[..=at].rotate_right(1);
            (self.formats, self.search_path) = self.derived_settings_cache[0].derived.clone();
            return;
        }
        let values = values.into_iter().map(|(parameter, value)| (parameter, value.clone())).collect();
        self.recompute_derived();
        self.derived_settings_cache.truncate(MAX_CACHED_COMBINATIONS - 1);
        self.derived_settings_cache
            .insert(0, Arc::new(DerivedSettingsEntry { values, derived: self.derived_settings() }));
    }

    /// Recomputes the format settings and the search path after a parameter's base value (the one that RESET restores)
    /// has changed. Also clears `derived_settings_cache`, whose entries may rest on the old defaults.
    pub(super) fn refresh_after_base_change(&mut self) {
        self.derived_settings_cache.clear();
        self.refresh_derived();
    }

    fn non_default_values(&self) -> impl Iterator<Item = (Parameter, &Value)> {
        table::ALL.iter().filter_map(|&parameter| {
            let (value, source) = &self.values[parameter as usize];
            (*source != SettingSource::Default && may_affect_plans(parameter)).then_some((parameter, value))
        })
    }

    pub(super) fn locales(&self) -> Locales {
        let [time, numeric, monetary] =
            [Parameter::LcTime, Parameter::LcNumeric, Parameter::LcMonetary].map(|parameter| {
                Locale::from_name(self.text(parameter)).ok().flatten().expect("checked when it was set")
            });
        Locales { time, numeric, monetary }
    }

    pub(super) fn derived_settings(&self) -> DerivedSettings {
        (self.formats.clone(), self.search_path.clone())
    }
}
