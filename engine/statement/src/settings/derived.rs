//! The formats and the search path, which follow from the values.
//!
//! A plan is good while the formats are the very ones that it was made under. Equal values therefore get the same formats
//! again: plans outlive a SET LOCAL in every transaction, and a function's SET clause.

use super::value::Value;
use super::{Parameter, Settings, Source, table};
use redoubt_functions::Settings as FormatSettings;
use redoubt_functions::locale::{Locale, Locales};
use std::sync::Arc;

/// Combinations of values that are remembered.
const MAX_COMBINATIONS: usize = 32;

/// Formats and search path.
pub(super) type Derived = (Arc<FormatSettings>, Arc<[String]>);

/// Values that have been set, and what follows from them.
#[derive(Debug)]
pub(super) struct Combination {
    values: Vec<(Parameter, Value)>,
    derived: Derived,
}

/// False for parameters that applications vary from request to request and that no plan looks at.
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
    /// Brings what is derived up to the values, after a session has set or reset some.
    pub(super) fn refresh(&mut self) {
        let values: Vec<_> = self.set_values().collect();
        let is_same = |known: &Arc<Combination>| {
            known.values.iter().map(|(parameter, value)| (*parameter, value)).eq(values.iter().copied())
        };
        if let Some(at) = self.combinations.iter().position(is_same) {
            self.combinations[..=at].rotate_right(1);
            (self.formats, self.search_path) = self.combinations[0].derived.clone();
            return;
        }
        let values = values.into_iter().map(|(parameter, value)| (parameter, value.clone())).collect();
        self.derive();
        self.combinations.truncate(MAX_COMBINATIONS - 1);
        self.combinations.insert(0, Arc::new(Combination { values, derived: self.derived() }));
    }

    /// The same after a change below the session, which may be one of a default.
    pub(super) fn refresh_base(&mut self) {
        self.combinations.clear();
        self.refresh();
    }

    fn set_values(&self) -> impl Iterator<Item = (Parameter, &Value)> {
        table::ALL.iter().filter_map(|&parameter| {
            let (value, source) = &self.values[parameter as usize];
            (*source != Source::Default && may_affect_plans(parameter)).then_some((parameter, value))
        })
    }

    pub(super) fn locales(&self) -> Locales {
        let [time, numeric, monetary] =
            [Parameter::LcTime, Parameter::LcNumeric, Parameter::LcMonetary].map(|parameter| {
                Locale::named(self.text(parameter)).ok().flatten().expect("checked when it was set")
            });
        Locales { time, numeric, monetary }
    }

    pub(super) fn derived(&self) -> Derived {
        (self.formats.clone(), self.search_path.clone())
    }
}
