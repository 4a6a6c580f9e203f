//! Names of locales: libc's (`de_DE.UTF-8`), BCP 47 (`de-u-co-phonebk`) and ICU's older form
//! (`de@collation=phonebook`).

use super::collator::CollationRules;
use super::{Collation, Collator, CollatorVersion};
use crate::text::unicode::CtypeRules;
use icu_collator::CollatorBorrowed;
use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_locale_core::Locale;
use parking_lot::RwLock;
use redoubt_error::{PgError, PgResult, code};
use rustc_hash::FxHashMap;
use std::sync::LazyLock;

const MAX_NAME_BYTES: usize = 156;

/// The name suffix of a collator that applies only to text. Without the suffix, a collator of the same collation
/// version would also order `citext` and `jsonb`.
const TEXT_ONLY_COLLATOR_SUFFIX: &str = "@text";

/// The suffix that ends the name of a row collator, which has a separate collator for each field. Before the suffix,
/// each field is written as a letter, the length of its collator's name, a colon and that name. The letter is `d` for a
/// deterministic collator, `n` for a nondeterministic one, and `c` for code point order.
const ROW_COLLATOR_SUFFIX: &str = "@fields";
/// The maximum number of per-field collator lists nested in a collator's name. It limits the recursion when a corrupted
/// name is parsed.
const MAX_NESTED_FIELD_LISTS: usize = 1000;

/// The collators created so far, by locale name. Each collator is small, holding only a few references into tables
/// compiled into the binary.
static COLLATORS: LazyLock<RwLock<FxHashMap<String, Vec<&'static Collator>>>> =
    LazyLock::new(Default::default);

impl Collation {
    /// Returns the `libc` provider's collation with the given `LC_COLLATE` and `LC_CTYPE`. The version of the sort
    /// order comes from the locale name, as in `en_US.UTF-8@glibc-2.26`, or else from `stored`, the version recorded in
    /// the catalog. An unknown version uses ICU's order.
    ///
    /// # Errors
    /// `22023` if a name is not that of a UTF-8 locale, `0A000` if that version of its order is not built.
    pub fn libc(collate: &str, ctype: &str, stored: Option<&str>) -> PgResult<Collation> {
        let ((collate, named), (ctype, _)) = (split_libc_version(collate), split_libc_version(ctype));
        let version =
            named.or(stored.and_then(CollatorVersion::from_libc_name)).unwrap_or(CollatorVersion::Icu);
        Ok(Collation {
            collator: libc_language(collate)?
                .map(|name| get_collator(name, version.for_locale(name), true))
                .transpose()?,
            letters: if matches!(ctype, "C" | "POSIX") { CtypeRules::Ascii } else { CtypeRules::Unicode },
            full_case: false,
            is_builtin: false,
            turkic: libc_language(ctype)?.is_some_and(is_turkic),
        })
    }

    /// Returns the collation of provider `icu` for a locale.
    ///
    /// # Errors
    /// `22023` for an invalid keyword value, `0A000` for a keyword that the ICU library does not support.
    pub fn icu(locale: &str, deterministic: bool, stored: Option<&str>) -> PgResult<Collation> {
        let names_version = without_icu_version(locale) != locale;
        let locale = without_icu_version(locale);
        let is_for_all =
            deterministic && (names_version || stored == Some(CollatorVersion::IcuWithCitextAndJsonb.name()));
        let version = if is_for_all { CollatorVersion::IcuWithCitextAndJsonb } else { CollatorVersion::Icu };
        let collator = Some(get_collator(locale, version, deterministic)?);
        Ok(Collation {
            collator,
            letters: CtypeRules::Unicode,
            full_case: true,
            turkic: is_turkic(locale),
            is_builtin: false,
        })
    }

    /// Returns the collation of provider `builtin` for a locale.
    ///
    /// # Errors
    /// As [`builtin_locale`].
    pub fn builtin(locale: &str) -> PgResult<Collation> {
        let letters = match builtin_locale(locale)? {
            "C" => CtypeRules::Ascii,
            "C.UTF-8" => CtypeRules::BuiltinPosix,
            _ => CtypeRules::BuiltinStandard,
        };
        Ok(Collation {
            letters,
            full_case: letters == CtypeRules::BuiltinStandard,
            is_builtin: true,
            ..Collation::C
        })
    }
}

impl Collator {
    /// Returns the name by which [`Collator::named`] finds this collator. Stored ranges and other processes refer to it
    /// by this name.
    pub fn name(&self) -> String {
        match self.version {
            CollatorVersion::Icu => self.locale.to_string(),
            version if self.orders_citext_and_jsonb => format!("{}@{}", self.locale, version.name()),
            version => format!("{}@{}{TEXT_ONLY_COLLATOR_SUFFIX}", self.locale, version.name()),
        }
    }

    /// Returns the collator whose [`Collator::name`] is `name`.
    ///
    /// # Errors
    /// `22023` if the name is invalid.
    pub fn named(name: &str, deterministic: bool) -> PgResult<&'static Collator> {
        if let Some(list) = name.strip_suffix(ROW_COLLATOR_SUFFIX) {
            return parse_field_collators(list)
                .and_then(Collator::for_fields)
                .ok_or_else(|| invalid_locale_error(name));
        }
        if let Some(name) = name.strip_suffix(TEXT_ONLY_COLLATOR_SUFFIX) {
            let (locale, version) = split_locale_and_version(name);
            return get_or_create_collator(locale, version, deterministic, false);
        }
        let (locale, version) = split_locale_and_version(name);
        get_collator(locale, version, deterministic)
    }

    /// Returns a collator with the same order for text, but which leaves `citext` and `jsonb` in code point order.
    ///
    /// # Errors
    /// Fails only in ways in which creating `self` could have failed.
    pub fn text_only_variant(&self) -> PgResult<&'static Collator> {
        get_or_create_collator(&self.locale, self.version, self.deterministic, false)
    }

    /// Returns the collator for rows whose fields have the given collators, or `None` if all fields compare by code
    /// point.
    pub fn for_fields(fields: Vec<Option<&'static Collator>>) -> Option<&'static Collator> {
        if fields.iter().all(Option::is_none) {
            return None;
        }
        let entry = |field: &Option<&'static Collator>| {
            let letter = field.map_or('c', |collator| if collator.deterministic { 'd' } else { 'n' });
            let name = field.map(Collator::name).unwrap_or_default();
            format!("{letter}{}:{name}", name.len())
        };
        let mut name: String = fields.iter().map(entry).collect();
        name.push_str(ROW_COLLATOR_SUFFIX);
        let mut all = COLLATORS.write();
        let known = all.entry(name.clone()).or_default();
        if known.is_empty() {
            let deterministic = fields.iter().flatten().all(|collator| collator.deterministic);
            let collator: &'static Collator = Box::leak(Box::new(Collator {
                rules: CollationRules::PerField(fields.into_boxed_slice()),
                locale: name.into(),
                version: CollatorVersion::Icu,
                deterministic,
                orders_citext_and_jsonb: false,
            }));
            known.push(collator);
        }
        known.first().copied()
    }
}

/// Parses the list of per-field collators in a row collator's name, which is the part before [`ROW_COLLATOR_SUFFIX`].
fn parse_field_collators(mut list: &str) -> Option<Vec<Option<&'static Collator>>> {
    if list.matches(ROW_COLLATOR_SUFFIX).count() > MAX_NESTED_FIELD_LISTS {
        return None;
    }
    let mut fields = Vec::new();
    while !list.is_empty() {
        let (letter, rest) = list.split_at_checked(1)?;
        let (length, rest) = rest.split_once(':')?;
        let (name, rest) = rest.split_at_checked(length.parse::<usize>().ok()?)?;
        fields.push(if letter == "c" { None } else { Some(Collator::named(name, letter == "d").ok()?) });
        list = rest;
    }
    Some(fields)
}

fn split_locale_and_version(name: &str) -> (&str, CollatorVersion) {
    match name.rsplit_once('@') {
        Some((locale, version)) if version == CollatorVersion::IcuWithCitextAndJsonb.name() => {
            (locale, CollatorVersion::IcuWithCitextAndJsonb)
        }
        _ => {
            let (locale, version) = split_libc_version(name);
            (locale, version.unwrap_or(CollatorVersion::Icu))
        }
    }
}

/// Splits the version off a name such as `en_US.UTF-8@glibc-2.26`.
pub fn split_libc_version(name: &str) -> (&str, Option<CollatorVersion>) {
    let split = name
        .rsplit_once('@')
        .and_then(|(locale, version)| Some((locale, CollatorVersion::from_libc_name(version)?)));
    split.map_or((name, None), |(locale, version)| (locale, Some(version)))
}

/// Removes the version from an ICU locale's name such as `sv@icu4x-2.4-all`.
pub fn without_icu_version(name: &str) -> &str {
    match split_locale_and_version(name) {
        (locale, CollatorVersion::IcuWithCitextAndJsonb) => locale,
        _ => name,
    }
}

/// Returns the canonical spelling of a locale name of provider `builtin`.
///
/// # Errors
/// `42809` if the provider has no such locale.
pub fn builtin_locale(name: &str) -> PgResult<&str> {
    match name {
        "C" | "C.UTF-8" | "PG_UNICODE_FAST" => Ok(name),
        "C.UTF8" => Ok("C.UTF-8"),
        _ => Err(PgError::new(
            code::WRONG_OBJECT_TYPE,
            format!("invalid locale name \"{name}\" for builtin provider"),
        )),
    }
}

/// Returns the BCP 47 language tag of an ICU locale name, if it has one.
pub fn language_tag(name: &str) -> Option<String> {
    let tag = parse(name)?.to_string();
    // A language of five letters or more is well-formed, though none exists.
    let language = name.split(['-', '_', '@', '.']).next().filter(|language| language.len() > 4);
    Some(match language {
        Some(language) => tag.replacen("und", &language.to_ascii_lowercase(), 1),
        None => tag,
    })
}

/// Strips the encoding from a libc locale name: `de_DE.UTF-8` gives `de_DE`. Returns `None` for locales that sort by
/// code point.
fn libc_language(name: &str) -> PgResult<Option<&str>> {
    let (base, encoding) = name.split_once('.').unwrap_or((name, "utf8"));
    let is_language = base.split_once('_').is_some_and(|(language, region)| {
        matches!(language.as_bytes(), [b'a'..=b'z', b'a'..=b'z'] | [b'a'..=b'z', b'a'..=b'z', b'a'..=b'z'])
            && matches!(region.as_bytes(), [b'A'..=b'Z', b'A'..=b'Z'])
    });
    let is_utf8 = ["utf8", "utf-8"].iter().any(|known| encoding.eq_ignore_ascii_case(known));
    if is_utf8 && (is_language || matches!(base, "C" | "c" | "POSIX")) {
        return Ok(is_language.then_some(base));
    }
    Err(PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid locale name: \"{name}\"")))
}

fn is_turkic(name: &str) -> bool {
    matches!(name.split(['-', '_', '@']).next(), Some("tr" | "az"))
}

fn get_collator(name: &str, version: CollatorVersion, deterministic: bool) -> PgResult<&'static Collator> {
    get_or_create_collator(name, version, deterministic, version != CollatorVersion::Icu)
}

fn get_or_create_collator(
    name: &str,
    version: CollatorVersion,
    deterministic: bool,
    orders_citext_and_jsonb: bool,
) -> PgResult<&'static Collator> {
    let wanted = (version, deterministic, orders_citext_and_jsonb);
    let find = |known: &[&'static Collator]| {
        known
            .iter()
            .copied()
            .find(|known| (known.version, known.deterministic, known.orders_citext_and_jsonb) == wanted)
    };
    if let Some(collator) = COLLATORS.read().get(name).and_then(|known| find(known)) {
        return Ok(collator);
    }
    let locale = parse(name).ok_or_else(|| invalid_locale_error(name))?;
    let rules = match CollationRules::glibc(name, version)? {
        Some(rules) => rules,
        None => {
            let rules = CollatorBorrowed::try_new((&locale).into(), collator_options(&locale, name)?);
            CollationRules::Icu(Box::new(rules.map_err(|_| invalid_locale_error(name))?))
        }
    };
    let mut all = COLLATORS.write();
    let known = all.entry(name.into()).or_default();
    if let Some(collator) = find(known) {
        return Ok(collator);
    }
    let collator: &'static Collator = Box::leak(Box::new(Collator {
        rules,
        locale: name.into(),
        version,
        deterministic,
        orders_citext_and_jsonb,
    }));
    known.push(collator);
    Ok(collator)
}

fn parse(name: &str) -> Option<Locale> {
    if name.len() > MAX_NAME_BYTES {
        return None;
    }
    let name = name.to_ascii_lowercase().replace('_', "-");
    let (base, keywords) = name.split_once('@').unwrap_or((&name, ""));
    let base = base.split('.').next()?;
    let (language, rest) = base.split_at(base.find('-').unwrap_or(base.len()));
    // ICU uses the root order if the name does not start with a language code.
    let mut tag = format!("{}{rest}", if matches!(language.len(), 2 | 3) { language } else { "und" });
    for keyword in keywords.split_terminator(';') {
        let (key, value) = keyword.split_once('=')?;
        let extension = if tag.contains("-u-") { "" } else { "-u" };
        tag = format!("{tag}{extension}-{}-{}", to_bcp47_keyword(key.trim()), to_bcp47_keyword(value.trim()));
    }
    Locale::try_from_str(&tag).ok()
}

/// Translates a keyword or value from ICU's older locale syntax to BCP 47.
fn to_bcp47_keyword(word: &str) -> &str {
    match word {
        "collation" => "co",
        "colalternate" => "ka",
        "colbackwards" => "kb",
        "colcaselevel" => "kc",
        "colcasefirst" => "kf",
        "colnormalization" => "kk",
        "colnumeric" => "kn",
        "colreorder" => "kr",
        "colstrength" => "ks",
        "maxvariable" => "kv",
        "primary" => "level1",
        "secondary" => "level2",
        "tertiary" => "level3",
        "quaternary" => "level4",
        "identical" => "identic",
        "non-ignorable" => "noignore",
        "phonebook" => "phonebk",
        "traditional" => "trad",
        "dictionary" => "dict",
        "yes" => "true",
        "no" => "false",
        other => other,
    }
}

fn collator_options(locale: &Locale, name: &str) -> PgResult<CollatorOptions> {
    let mut options = CollatorOptions::default();
    for (key, value) in locale.extensions.unicode.keywords.iter() {
        match (key.as_str(), value.to_string().as_str()) {
            ("ks", "level1") => options.strength = Some(Strength::Primary),
            ("ks", "level2") => options.strength = Some(Strength::Secondary),
            ("ks", "level3") => options.strength = Some(Strength::Tertiary),
            ("ks", "level4") => options.strength = Some(Strength::Quaternary),
            ("ks", "identic") => options.strength = Some(Strength::Identical),
            ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
            ("ka", "noignore") => options.alternate_handling = Some(AlternateHandling::NonIgnorable),
            ("kc", "" | "true") => options.case_level = Some(CaseLevel::On),
            ("kc", "false") => options.case_level = Some(CaseLevel::Off),
            ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
            ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
            ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
            ("kv", "currency") => options.max_variable = Some(MaxVariable::Currency),
            ("kb" | "kr", _) | ("co", "search" | "searchjl") => {
                return Err(PgError::unsupported(format!("keyword \"{key}\" of locale \"{name}\"")));
            }
            // The library reads these from the locale itself, and always normalizes.
            ("co", _) | ("kn" | "kk", "" | "true" | "false") | ("kf", "upper" | "lower" | "false") => {}
            _ => return Err(invalid_locale_error(name)),
        }
    }
    Ok(options)
}

fn invalid_locale_error(name: &str) -> PgError {
    let message = format!("could not open collator for locale \"{name}\": U_ILLEGAL_ARGUMENT_ERROR");
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}
