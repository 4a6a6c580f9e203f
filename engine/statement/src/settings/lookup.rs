//! Looks up parameters and their definitions.

use super::Settings;
use super::definition::{Definition, Flag};
use super::table::{ALL, Parameter};

impl Parameter {
    /// Returns the parameter's definition in the current PostgreSQL version.
    pub fn definition(self) -> &'static Definition {
        self.definition_in_version(redoubt_version::PostgresVersion::current())
    }

    /// Whether the parameter has this flag.
    pub fn has_flag(self, flag: Flag) -> bool {
        self.definition().flags.contains(&flag)
    }

    /// Whether the parameter belongs to `pg_hint_plan`.
    pub fn is_hint_plan_parameter(self) -> bool {
        self.definition().name.starts_with("pg_hint_plan.")
    }

    /// Returns the library that defines the parameter, if the parameter exists only when that library is preloaded.
    fn defining_library(self) -> Option<&'static str> {
        self.definition().name.starts_with("pgaudit.").then_some("pgaudit")
    }

    /// Looks up a parameter by name, case-insensitively. The caller must handle special syntax such as `TIME ZONE`.
    pub fn by_name(name: &str) -> Option<Parameter> {
        Parameter::by_name_in_version(redoubt_version::PostgresVersion::current(), name)
    }
}

impl Settings {
    /// Returns the parameters that SHOW ALL and `pg_settings` list, sorted by name.
    pub fn listed_parameters(&self) -> Vec<Parameter> {
        let mut listed = ALL.to_vec();
        listed.retain(|parameter| {
            parameter.exists()
                && self.is_parameter_defined(*parameter)
                && !parameter.has_flag(Flag::NoShowAll)
        });
        listed.sort_by_cached_key(|parameter| parameter.definition().name.to_lowercase());
        listed
    }

    /// Like [`Parameter::by_name`], but treats a library's parameters as custom ones unless the library is preloaded.
    pub(super) fn defined_parameter(&self, name: &str) -> Option<Parameter> {
        Parameter::by_name(name).filter(|parameter| self.is_parameter_defined(*parameter))
    }

    fn is_parameter_defined(&self, parameter: Parameter) -> bool {
        parameter.defining_library().is_none_or(|library| self.preloads_library(library))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::ParameterKind;
    use crate::settings::table::DEFINITIONS;

    #[test]
    fn the_settings_docs_list_the_restricted_and_no_effect_parameters() {
        let page = include_str!("../../../../docs/settings.md");
        let (_, lists) = page.split_once("## Restricted").expect("a heading");
        let (restricted, inert) = lists.split_once("## Without effect").expect("a heading");
        for Definition { name, kind, flags, .. } in DEFINITIONS {
            let quoted = format!("`{name}`");
            assert_eq!(
                restricted.contains(&quoted),
                matches!(kind, ParameterKind::RestrictedTo(..)),
                "{name}"
            );
            assert_eq!(inert.contains(&quoted), flags.contains(&Flag::NoEffect), "{name}");
        }
    }
}
