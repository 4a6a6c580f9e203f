//! Helpers for `#[serde(with)]` that serialize process-local pointers (functions, time zones, encodings, collators) by
//! name, so that another process can resolve them.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

fn deserialize_by_name<'de, D: Deserializer<'de>, T>(
    input: D,
    find: impl Fn(&str) -> Option<T>,
) -> Result<T, D::Error> {
    let name = String::deserialize(input)?;
    find(&name).ok_or_else(|| de::Error::custom(format!("\"{name}\" is not known")))
}

/// Serializes a built-in function as its `pg_proc.prosrc`.
pub mod function {
    use super::*;
    use crate::{ScalarFn, find_builtin_by_prosrc};

    /// Writes the function's name.
    ///
    /// # Errors
    /// Fails if the function is not built in.
    pub fn serialize<S: Serializer>(function: &ScalarFn, output: S) -> Result<S::Ok, S::Error> {
        let name = crate::registry::builtin_symbol(*function);
        name.ok_or_else(|| ser::Error::custom("a function that is not built in"))?.serialize(output)
    }

    /// Looks the function up by name.
    ///
    /// # Errors
    /// Fails if the name is unknown.
    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<ScalarFn, D::Error> {
        deserialize_by_name(input, find_builtin_by_prosrc)
    }
}

pub(crate) mod zone {
    use super::*;
    use crate::timezone::Zone;
    use std::sync::Arc;

    pub(crate) fn serialize<S: Serializer>(zone: &Zone, output: S) -> Result<S::Ok, S::Error> {
        zone.name().serialize(output)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Arc<Zone>, D::Error> {
        deserialize_by_name(input, Zone::load)
    }
}

pub(crate) mod encoding {
    use super::*;
    use crate::Encoding;

    pub(crate) fn serialize<S: Serializer>(encoding: &Encoding, output: S) -> Result<S::Ok, S::Error> {
        encoding.name().serialize(output)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Encoding, D::Error> {
        deserialize_by_name(input, Encoding::from_name)
    }
}

pub(crate) mod collator {
    use super::*;
    use crate::collation::Collator;

    type OptionalCollator = Option<&'static Collator>;

    pub(crate) fn serialize<S: Serializer>(order: &OptionalCollator, output: S) -> Result<S::Ok, S::Error> {
        order.map(|collator| (collator.name(), collator.deterministic)).serialize(output)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<OptionalCollator, D::Error> {
        let named = Option::<(String, bool)>::deserialize(input)?;
        let order = named.map(|(locale, deterministic)| Collator::named(&locale, deterministic));
        order.transpose().map_err(de::Error::custom)
    }
}
