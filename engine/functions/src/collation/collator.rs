//! Collators, which order strings by the rules of a language, and their versions.

use super::glibc::{Correction, GlibcRelease, Language, WeightTable};
use icu_collator::CollatorBorrowed;
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult};
use rustc_hash::FxHashMap;
use std::cmp::Ordering;
use std::sync::{LazyLock, OnceLock};

/// Identifies a sort order and its sort key format, as recorded in `collversion` and `datcollversion`. See
/// `docs/settings.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CollatorVersion {
    /// ICU's sort order. Up to storage format 6, every collation that sorts by language rules used it.
    Icu,
    /// ICU's sort order, applied to `citext` and `jsonb` as well as to text. New databases with the ICU provider use
    /// it.
    IcuWithCitextAndJsonb,
    /// The order of glibc before 2.28.
    Glibc226,
    /// The order of glibc 2.28 and later.
    Glibc228,
    /// The second revision of [`CollatorVersion::Glibc226`]. Only a locale that it corrects has this version.
    Glibc226R2,
    /// The second revision of [`CollatorVersion::Glibc228`]. Only a locale that it corrects has this version.
    Glibc228R2,
}

impl CollatorVersion {
    /// The version of a `libc` locale for which nothing asks for another.
    pub const LIBC_DEFAULT: CollatorVersion = CollatorVersion::Glibc228R2;
    /// The versions that a `libc` locale can have.
    pub const OF_LIBC: [CollatorVersion; 5] = [
        CollatorVersion::Glibc228R2,
        CollatorVersion::Glibc226R2,
        CollatorVersion::Glibc228,
        CollatorVersion::Glibc226,
        CollatorVersion::Icu,
    ];

    /// Returns the version string that the catalogs store.
    pub const fn name(self) -> &'static str {
        match self {
            CollatorVersion::Icu => "icu4x-2.4",
            CollatorVersion::IcuWithCitextAndJsonb => "icu4x-2.4-all",
            CollatorVersion::Glibc226 => "glibc-2.26",
            CollatorVersion::Glibc228 => "glibc-2.28",
            CollatorVersion::Glibc226R2 => "glibc-2.26-r2",
            CollatorVersion::Glibc228R2 => "glibc-2.28-r2",
        }
    }

    /// Returns the first revision of this order.
    #[must_use]
    pub fn first_revision(self) -> CollatorVersion {
        match self {
            CollatorVersion::Glibc226R2 => CollatorVersion::Glibc226,
            CollatorVersion::Glibc228R2 => CollatorVersion::Glibc228,
            other => other,
        }
    }

    /// Returns the revision of this order that is closest to glibc's.
    #[must_use]
    pub fn latest_revision(self) -> CollatorVersion {
        match self {
            CollatorVersion::Glibc226 => CollatorVersion::Glibc226R2,
            CollatorVersion::Glibc228 => CollatorVersion::Glibc228R2,
            other => other,
        }
    }

    /// Returns the version that a locale such as `de_DE` gets when this one is requested: the first revision, unless
    /// the second corrects the locale.
    pub(super) fn for_locale(self, locale: &str) -> CollatorVersion {
        if self.correction(locale).is_some() { self } else { self.first_revision() }
    }

    fn glibc_release(self) -> Option<GlibcRelease> {
        match self {
            CollatorVersion::Glibc226 | CollatorVersion::Glibc226R2 => Some(GlibcRelease::V2_26),
            CollatorVersion::Glibc228 | CollatorVersion::Glibc228R2 => Some(GlibcRelease::V2_28),
            CollatorVersion::Icu | CollatorVersion::IcuWithCitextAndJsonb => None,
        }
    }

    fn correction(self, locale: &str) -> Option<Correction> {
        Correction::for_locale(locale, self.glibc_release().filter(|_| self != self.first_revision())?)
    }

    /// Parses a version string, accepting only the versions that the provider `libc` can have.
    pub fn from_libc_name(name: &str) -> Option<CollatorVersion> {
        Self::OF_LIBC.into_iter().find(|version| version.name() == name)
    }

    /// Parses the version string of a `libc` collation on another server. That server may be Redoubt, or PostgreSQL,
    /// which reports a glibc version such as `2.26-59.amzn2`.
    pub fn from_remote_version(name: &str) -> Option<CollatorVersion> {
        let Some(minor) = name.strip_prefix("2.") else { return CollatorVersion::from_libc_name(name) };
        let minor: u32 = minor.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
        Some(if minor < 28 { CollatorVersion::Glibc226R2 } else { CollatorVersion::Glibc228R2 })
    }
}

pub(super) enum CollationRules {
    Icu(Box<CollatorBorrowed<'static>>),
    Glibc(Language, OnceLock<&'static WeightTable>),
    /// One collator per non-dropped field, for rows whose fields have different collations. This variant defines no
    /// string order of its own.
    PerField(Box<[Option<&'static Collator>]>),
}

impl CollationRules {
    /// Returns the glibc rules of a locale such as `de_DE`, or `None` if `version` is not a glibc version.
    pub(super) fn glibc(locale: &str, version: CollatorVersion) -> PgResult<Option<CollationRules>> {
        let Some(release) = version.glibc_release() else { return Ok(None) };
        let language = Language::for_locale(locale, release);
        let language = match version.correction(locale) {
            Some(correction) if correction.is_unmatched() => {
                let first = version.first_revision().name();
                return Err(PgError::unsupported(format!("the sort order of locale \"{locale}\" in {first}")).hint(
                    format!("Use the provider icu, or the locale \"{locale}.UTF-8@{first}\", whose order is only similar."),
                ));
            }
            Some(correction) => language.corrected(correction),
            None => language,
        };
        Ok(Some(CollationRules::Glibc(language, OnceLock::new())))
    }
}

/// Orders strings by the rules of a language. The process has one instance for each locale and version that it has
/// used.
pub struct Collator {
    pub(super) rules: CollationRules,
    pub(super) locale: Box<str>,
    /// The version of the sort order.
    pub version: CollatorVersion,
    /// Whether the collator is deterministic: strings that the collation rules consider equal are then ordered by code
    /// point.
    pub deterministic: bool,
    /// Whether the collator also applies to `citext` and to the strings in `jsonb`.
    pub orders_citext_and_jsonb: bool,
}

impl std::fmt::Debug for Collator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Collator").field("deterministic", &self.deterministic).finish_non_exhaustive()
    }
}

impl PartialEq for Collator {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Collator {}

impl Collator {
    /// Whether a request for `version` gives this collator's locale the order that it has.
    pub fn sorts_as(&self, version: CollatorVersion) -> bool {
        version.for_locale(&self.locale) == self.version
    }

    /// Returns the collator of a row's field, by its position among the non-dropped fields.
    pub(super) fn for_field(&'static self, at: usize) -> Option<&'static Collator> {
        match &self.rules {
            CollationRules::PerField(fields) => fields.get(at).copied().flatten(),
            CollationRules::Icu(_) | CollationRules::Glibc(..) => Some(self),
        }
    }

    /// Compares two strings.
    pub fn compare(&self, a: &str, b: &str) -> Ordering {
        match &self.rules {
            CollationRules::Icu(rules) => {
                rules.compare(a, b).then_with(|| if self.deterministic { a.cmp(b) } else { Ordering::Equal })
            }
            CollationRules::Glibc(language, cell) => weight_table(*language, cell).compare(a, b),
            CollationRules::PerField(_) => a.cmp(b),
        }
    }

    /// Returns a sort key, whose byte order is the collation order. ICU's key contains no zero byte, so a deterministic
    /// collator appends a zero and the string itself to break ties.
    pub fn sort_key(&self, text: &str) -> Vec<u8> {
        let rules = match &self.rules {
            CollationRules::Icu(rules) => rules,
            CollationRules::Glibc(language, cell) => return weight_table(*language, cell).sort_key(text),
            CollationRules::PerField(_) => return text.as_bytes().to_vec(),
        };
        let mut key = Vec::with_capacity(2 * text.len() + 8);
        let Ok(()) = rules.write_sort_key_to(text, &mut key);
        if self.deterministic {
            key.push(0);
            key.extend_from_slice(text.as_bytes());
        }
        key
    }

    /// Recovers the string from a deterministic collator's sort key. Returns `None` if the key is corrupted.
    pub fn decode_sort_key(&self, key: &[u8]) -> Option<String> {
        match (memchr::memrchr(0, key), &self.rules) {
            (Some(at), _) => str::from_utf8(&key[at + 1..]).ok().map(String::from),
            (None, CollationRules::Glibc(language, cell)) => {
                weight_table(*language, cell).decode_sort_key(key)
            }
            (None, CollationRules::Icu(_) | CollationRules::PerField(_)) => None,
        }
    }

    /// Returns an abbreviated sort key: if two strings' abbreviated keys differ, they determine the order. Returns
    /// `None` for ICU, where computing one costs more than it saves.
    pub(crate) fn abbreviated_key(&self, text: &str) -> Option<u128> {
        let CollationRules::Glibc(language, cell) = &self.rules else { return None };
        let mut bytes = [0; 16];
        bytes
            .iter_mut()
            .zip(weight_table(*language, cell).primary_weights(text))
            .for_each(|(place, byte)| *place = byte);
        Some(u128::from_be_bytes(bytes))
    }
}

/// Returns the weight table of a language, building it on first use. Locales with the same order share a table, which
/// takes a few megabytes.
#[inline]
fn weight_table(language: Language, cell: &OnceLock<&'static WeightTable>) -> &'static WeightTable {
    static WEIGHT_TABLES: LazyLock<Mutex<FxHashMap<Language, &'static OnceLock<WeightTable>>>> =
        LazyLock::new(Default::default);
    cell.get_or_init(|| {
        crate::memory::without_memory_accounting(|| {
            let shared =
                *WEIGHT_TABLES.lock().entry(language).or_insert_with(|| Box::leak(Box::new(OnceLock::new())));
            shared.get_or_init(|| WeightTable::new(language))
        })
    })
}
