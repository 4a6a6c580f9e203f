//! The character classification that `LC_CTYPE` determines: which characters are letters, and their upper and lower
//! case.
//!
//! Characters newer than Unicode 14.0, or 16.0 for the provider `builtin`, belong to no class and have no case mapping.
//! This ensures that a newer compiler or library does not change the contents of an index on `lower(name)`.

use crate::Env;
use regex_syntax::hir::{Class, ClassUnicode, HirKind};
use std::sync::OnceLock;

static CHARS_IN_UNICODE_VERSION: CharSet = CharSet::new(r"\p{Any}");
static ASSIGNED_CODE_POINTS: CharSet = CharSet::new(r"\p{Assigned}");
static ALPHABETIC_CHARS: CharSet = CharSet::new(r"\p{Alphabetic}");
static ALPHANUMERIC_CHARS: CharSet = CharSet::new(r"\p{Alphabetic}\p{Nd}");
static CASED_CHARS: CharSet = CharSet::new(r"\p{Changes_When_Casemapped}");

/// The Unicode version of the provider `builtin`.
pub(super) const BUILTIN_UNICODE_VERSION: &str = "16.0";

/// A set of characters, computed lazily for each supported Unicode version: 14.0, and 16.0 for the provider `builtin`.
struct CharSet {
    definition: &'static str,
    classes: [OnceLock<ClassUnicode>; 2],
}

impl CharSet {
    const fn new(definition: &'static str) -> Self {
        CharSet { definition, classes: [OnceLock::new(), OnceLock::new()] }
    }

    fn class_for(&self, letters: CtypeRules) -> &ClassUnicode {
        self.classes[usize::from(letters.is_builtin())].get_or_init(|| build_class(self.definition, letters))
    }
}

/// The character classification and case mapping rules of a locale (`LC_CTYPE`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum CtypeRules {
    /// Only ASCII characters are letters: the locales `C` and `POSIX`.
    Ascii,
    /// The locale `C.UTF-8`: case mapping converts each character to exactly one character, regardless of its
    /// neighbours.
    Unicode,
    /// The `C.UTF-8` locale of the `builtin` collation provider: only 0 to 9 are digits, and symbols count as
    /// punctuation.
    BuiltinPosix,
    /// The `PG_UNICODE_FAST` locale of the `builtin` collation provider, which uses Unicode's standard character
    /// classes.
    BuiltinStandard,
}

impl CtypeRules {
    /// Returns the rules of the current database.
    pub fn for_database(env: &dyn Env) -> CtypeRules {
        env.settings().collation.letters
    }

    pub(crate) fn is_builtin(self) -> bool {
        matches!(self, CtypeRules::BuiltinPosix | CtypeRules::BuiltinStandard)
    }

    pub(crate) fn is_assigned(self, c: char) -> bool {
        c.is_ascii() || contains(ASSIGNED_CODE_POINTS.class_for(self), c)
    }

    /// Applies a case mapping to a text, skipping characters whose upper or lower case is not in the supported Unicode
    /// version.
    pub(crate) fn map_case(self, text: &str, map: fn(&str) -> String) -> String {
        let is_newer = |c: char| {
            !c.is_ascii()
                && !c
                    .to_lowercase()
                    .chain(c.to_uppercase())
                    .all(|c| contains(CHARS_IN_UNICODE_VERSION.class_for(self), c))
        };
        let runs = text.split_inclusive(is_newer).map(|run| {
            let known = run.trim_end_matches(is_newer);
            map(known) + &run[known.len()..]
        });
        runs.collect()
    }

    pub(crate) fn lower(self, c: char) -> char {
        if self == CtypeRules::Ascii || c.is_ascii() {
            return c.to_ascii_lowercase();
        }
        // Only the dotted capital I maps to more than one character: an i, and a combining dot that is dropped.
        case_mapping_if_supported(self, c, c.to_lowercase().next())
    }

    pub(crate) fn upper(self, c: char) -> char {
        if self == CtypeRules::Ascii || c.is_ascii() {
            return c.to_ascii_uppercase();
        }
        let mut full = c.to_uppercase();
        let single = match u32::from(c) {
            // Greek letters with an iota subscript have a single-character capital in addition to the two-character
            // one.
            code @ (0x1F80..=0x1F87 | 0x1F90..=0x1F97 | 0x1FA0..=0x1FA7) => char::from_u32(code + 8),
            code @ (0x1FB3 | 0x1FC3 | 0x1FF3) => char::from_u32(code + 9),
            _ if full.len() == 1 => full.next(),
            _ => None,
        };
        case_mapping_if_supported(self, c, single)
    }

    /// Converts a text to lower case, as SQL's `lower` does.
    pub fn lower_text(self, text: &str) -> String {
        match self {
            CtypeRules::Ascii => text.to_ascii_lowercase(),
            _ => text.chars().map(|c| self.lower(c)).collect(),
        }
    }

    pub(crate) fn upper_text(self, text: &str) -> String {
        match self {
            CtypeRules::Ascii => text.to_ascii_uppercase(),
            _ => text.chars().map(|c| self.upper(c)).collect(),
        }
    }

    /// Whether a character is a letter or a digit.
    pub fn is_alphanumeric(self, c: char) -> bool {
        let set = if self == CtypeRules::BuiltinPosix { &ALPHABETIC_CHARS } else { &ALPHANUMERIC_CHARS };
        c.is_ascii_alphanumeric() || self != CtypeRules::Ascii && contains(set.class_for(self), c)
    }

    /// Returns the characters in a class that may have a different upper or lower case form.
    pub(crate) fn cased_chars_in_class(self, class: &ClassUnicode) -> Vec<char> {
        if self == CtypeRules::Ascii {
            return class.iter().flat_map(|range| range.start().max('A')..=range.end().min('z')).collect();
        }
        let mut cased = class.clone();
        cased.intersect(CASED_CHARS.class_for(self));
        cased.iter().flat_map(|range| range.start()..=range.end()).collect()
    }
}

/// Builds a character class from the contents of a bracket expression, keeping only characters that exist in the
/// supported Unicode version.
pub(crate) fn build_class(set: &'static str, letters: CtypeRules) -> ClassUnicode {
    if letters.is_builtin() {
        return build_class_for_version(set, BUILTIN_UNICODE_VERSION);
    }
    // Later Unicode versions gave these properties to some older characters, so exclude those.
    let set = set
        .replace(
            r"\p{Alphabetic}",
            r"[\p{Alphabetic}--\u0363-\u036F\u0C04\u0F82\u0F83\u1DD3-\u1DE6\x{11080}\x{11081}]",
        )
        .replace(r"\p{Lowercase}", r"[\p{Lowercase}--\u10FC\uA7F2-\uA7F4\uAB69]");
    build_class_for_version(&set, "14.0")
}

fn build_class_for_version(set: &str, version: &str) -> ClassUnicode {
    match regex_syntax::parse(&format!(r"[[{set}]&&\p{{Age={version}}}]")).map(|hir| hir.into_kind()) {
        Ok(HirKind::Class(Class::Unicode(class))) => class,
        _ => unreachable!("{set} is a set of characters"),
    }
}

fn contains(class: &ClassUnicode, c: char) -> bool {
    let ranges = class.ranges();
    ranges.get(ranges.partition_point(|range| range.end() < c)).is_some_and(|range| range.start() <= c)
}

fn case_mapping_if_supported(letters: CtypeRules, c: char, other: Option<char>) -> char {
    let known = CHARS_IN_UNICODE_VERSION.class_for(letters);
    other.filter(|other| *other != c && contains(known, c) && contains(known, *other)).unwrap_or(c)
}
