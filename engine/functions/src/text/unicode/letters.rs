//! What `LC_CTYPE` decides: which characters are letters, and their upper and lower case.
//!
//! Characters newer than Unicode 14.0 are in no class and have one case, so that a newer compiler or library does not
//! change what an index on `lower(name)` holds.

use crate::Env;
use regex_syntax::hir::{Class, ClassUnicode, HirKind};
use std::sync::LazyLock;

static KNOWN: LazyLock<ClassUnicode> = LazyLock::new(|| class_of(r"\p{Any}"));
static ALPHANUMERIC: LazyLock<ClassUnicode> = LazyLock::new(|| class_of(r"\p{Alphabetic}\p{Nd}"));
static CASED: LazyLock<ClassUnicode> = LazyLock::new(|| class_of(r"\p{Changes_When_Casemapped}"));

/// The letters of a locale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Letters {
    /// `C`, `POSIX`.
    Ascii,
    /// `C.UTF-8`: each character maps to one character, whatever stands beside it.
    Unicode,
}

impl Letters {
    /// Those of the database.
    pub fn of_database(env: &dyn Env) -> Letters {
        env.settings().collation.letters
    }

    /// Changes the case of the runs of characters that Unicode 14.0 has in both cases, or in none.
    pub(crate) fn map_known(text: &str, map: fn(&str) -> String) -> String {
        let is_newer =
            |c: char| !c.is_ascii() && !c.to_lowercase().chain(c.to_uppercase()).all(|c| contains(&KNOWN, c));
        let runs = text.split_inclusive(is_newer).map(|run| {
            let known = run.trim_end_matches(is_newer);
            map(known) + &run[known.len()..]
        });
        runs.collect()
    }

    pub(crate) fn lower(self, c: char) -> char {
        if self == Letters::Ascii || c.is_ascii() {
            return c.to_ascii_lowercase();
        }
        // Only the dotted capital I gives more than one character: an i, and a dot to be left out.
        if_known(c, c.to_lowercase().next())
    }

    pub(crate) fn upper(self, c: char) -> char {
        if self == Letters::Ascii || c.is_ascii() {
            return c.to_ascii_uppercase();
        }
        let mut full = c.to_uppercase();
        let single = match u32::from(c) {
            // Greek letters with a iota below have a capital of one character beside that of two.
            code @ (0x1F80..=0x1F87 | 0x1F90..=0x1F97 | 0x1FA0..=0x1FA7) => char::from_u32(code + 8),
            code @ (0x1FB3 | 0x1FC3 | 0x1FF3) => char::from_u32(code + 9),
            _ if full.len() == 1 => full.next(),
            _ => None,
        };
        if_known(c, single)
    }

    /// As SQL's `lower`.
    pub fn lower_text(self, text: &str) -> String {
        match self {
            Letters::Ascii => text.to_ascii_lowercase(),
            Letters::Unicode => text.chars().map(|c| self.lower(c)).collect(),
        }
    }

    pub(crate) fn upper_text(self, text: &str) -> String {
        match self {
            Letters::Ascii => text.to_ascii_uppercase(),
            Letters::Unicode => text.chars().map(|c| self.upper(c)).collect(),
        }
    }

    /// Whether it is a letter or a digit.
    pub fn is_alphanumeric(self, c: char) -> bool {
        c.is_ascii_alphanumeric() || self == Letters::Unicode && contains(&ALPHANUMERIC, c)
    }

    /// The characters of a class that may have another case.
    pub(crate) fn cased_in(self, class: &ClassUnicode) -> Vec<char> {
        if self == Letters::Ascii {
            return class.iter().flat_map(|range| range.start().max('A')..=range.end().min('z')).collect();
        }
        let mut cased = class.clone();
        cased.intersect(&CASED);
        cased.iter().flat_map(|range| range.start()..=range.end()).collect()
    }
}

/// The characters of Unicode 14.0 in a set, written as between brackets.
pub(crate) fn class_of(set: &'static str) -> ClassUnicode {
    // Later versions have given these properties to some older characters.
    let set = set
        .replace(
            r"\p{Alphabetic}",
            r"[\p{Alphabetic}--\u0363-\u036F\u0C04\u0F82\u0F83\u1DD3-\u1DE6\x{11080}\x{11081}]",
        )
        .replace(r"\p{Lowercase}", r"[\p{Lowercase}--\u10FC\uA7F2-\uA7F4\uAB69]");
    match regex_syntax::parse(&format!(r"[[{set}]&&\p{{Age=14.0}}]")).map(|hir| hir.into_kind()) {
        Ok(HirKind::Class(Class::Unicode(class))) => class,
        _ => unreachable!("{set} is a set of characters"),
    }
}

fn contains(class: &ClassUnicode, c: char) -> bool {
    let ranges = class.ranges();
    ranges.get(ranges.partition_point(|range| range.end() < c)).is_some_and(|range| range.start() <= c)
}

fn if_known(c: char, other: Option<char>) -> char {
    other.filter(|other| *other != c && contains(&KNOWN, c) && contains(&KNOWN, *other)).unwrap_or(c)
}
