//! Finding parameters and their definitions.

use super::definition::{Definition, Flag};
use super::table::{ALL, Parameter};

impl Parameter {
    /// Its definition.
    pub fn definition(self) -> &'static Definition {
        self.definition_in(redoubt_version::PostgresVersion::current())
    }

    /// Whether it has a flag.
    pub fn is(self, flag: Flag) -> bool {
        self.definition().flags.contains(&flag)
    }

    /// Those that SHOW ALL and `pg_settings` list, in their order.
    pub fn listed() -> Vec<Parameter> {
        let mut listed: Vec<Parameter> = ALL
            .iter()
            .copied()
            .filter(|parameter| parameter.exists() && !parameter.is(Flag::NoShowAll))
            .collect();
        listed.sort_by_cached_key(|parameter| parameter.definition().name.to_lowercase());
        listed
    }

    /// Looks a parameter up by name, whatever the case; `TIME ZONE`-like spellings are the
    /// statement layer's business.
    pub fn by_name(name: &str) -> Option<Parameter> {
        Parameter::named_in(redoubt_version::PostgresVersion::current(), name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Kind;
    use crate::settings::table::DEFINITIONS;

    #[test]
    fn the_manual_lists_what_is_restricted_or_without_effect() {
        let page = include_str!("../../../../docs/settings.md");
        let (_, lists) = page.split_once("## Restricted").expect("a heading");
        let (restricted, inert) = lists.split_once("## Without effect").expect("a heading");
        for Definition { name, kind, flags, .. } in DEFINITIONS {
            let quoted = format!("`{name}`");
            assert_eq!(restricted.contains(&quoted), matches!(kind, Kind::Only(..)), "{name}");
            assert_eq!(inert.contains(&quoted), flags.contains(&Flag::Inert), "{name}");
        }
    }
}
