//! The Snowball stemmers, as each [`TextSearchVersion`] has them.
//!
//! Stems are stored, so they must not change with later versions of the algorithms. Two stemmer crates are used, one
//! older than PostgreSQL 15's Snowball and one newer than 18's. Each language uses the crate that agrees with PostgreSQL
//! on that language's Snowball test vocabulary. Where neither does, a function here makes up the difference.

use super::TextSearchVersion;
use super::stem_cache::cached_stem;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use rust_stemmers::{self as older, Algorithm as Older};
use snowball_stemmers_rs::{self as newer, Algorithm as Newer};

#[derive(Clone, Copy)]
pub(crate) enum Stemmer {
    OlderSnowball(Older),
    NewerSnowball(Newer),
    Adjusted(fn(&str) -> String),
}

impl Stemmer {
    pub(crate) fn for_language(language: &str, version: TextSearchVersion) -> PgResult<Stemmer> {
        let is_15 = matches!(version, TextSearchVersion::Postgres15 | TextSearchVersion::Postgres16);
        let is_18 = version == TextSearchVersion::Postgres18;
        Ok(match language.to_ascii_lowercase().as_str() {
            "english" if is_18 => Stemmer::Adjusted(english_18),
            "french" if is_18 => Stemmer::Adjusted(french_18),
            "french" if is_15 => Stemmer::Adjusted(french_15),
            "french" => Stemmer::Adjusted(french_of_redoubt_0_6),
            "german" if is_18 => Stemmer::Adjusted(german_18),
            "greek" if is_15 => Stemmer::Adjusted(greek_15),
            "italian" if is_18 => Stemmer::NewerSnowball(Newer::Italian),
            "romanian" if is_18 => Stemmer::NewerSnowball(Newer::Romanian),
            "swedish" if is_18 => Stemmer::Adjusted(swedish_18),
            "turkish" if is_18 => Stemmer::Adjusted(turkish_18),
            "arabic" => Stemmer::OlderSnowball(Older::Arabic),
            "dutch" => Stemmer::OlderSnowball(Older::Dutch),
            "english" => Stemmer::OlderSnowball(Older::English),
            "german" => Stemmer::OlderSnowball(Older::German),
            // The older crate's Greek stemmer panics on some words.
            "greek" => Stemmer::NewerSnowball(Newer::Greek),
            "hungarian" => Stemmer::OlderSnowball(Older::Hungarian),
            "italian" => Stemmer::OlderSnowball(Older::Italian),
            "norwegian" => Stemmer::OlderSnowball(Older::Norwegian),
            "portuguese" => Stemmer::OlderSnowball(Older::Portuguese),
            "romanian" => Stemmer::OlderSnowball(Older::Romanian),
            "spanish" => Stemmer::OlderSnowball(Older::Spanish),
            "swedish" => Stemmer::OlderSnowball(Older::Swedish),
            "tamil" => Stemmer::OlderSnowball(Older::Tamil),
            "turkish" => Stemmer::OlderSnowball(Older::Turkish),
            "armenian" => Stemmer::NewerSnowball(Newer::Armenian),
            "basque" => Stemmer::NewerSnowball(Newer::Basque),
            "catalan" => Stemmer::NewerSnowball(Newer::Catalan),
            "danish" => Stemmer::NewerSnowball(Newer::Danish),
            "estonian" if Behavior::EstonianStemmer.is_enabled() => Stemmer::NewerSnowball(Newer::Estonian),
            "finnish" => Stemmer::NewerSnowball(Newer::Finnish),
            "hindi" => Stemmer::NewerSnowball(Newer::Hindi),
            "indonesian" => Stemmer::NewerSnowball(Newer::Indonesian),
            "irish" => Stemmer::NewerSnowball(Newer::Irish),
            "nepali" => Stemmer::NewerSnowball(Newer::Nepali),
            "porter" => Stemmer::NewerSnowball(Newer::Porter),
            "russian" => Stemmer::NewerSnowball(Newer::Russian),
            "serbian" => Stemmer::NewerSnowball(Newer::Serbian),
            "yiddish" => Stemmer::NewerSnowball(Newer::Yiddish),
            "lithuanian" => return Err(PgError::unsupported("the Lithuanian stemmer")),
            _ => {
                let message = format!(
                    "no Snowball stemmer available for language \"{language}\" and encoding \"UTF8\""
                );
                return Err(PgError::new(code::UNDEFINED_OBJECT, message));
            }
        })
    }

    /// Returns the stem of a lower-case word, or the word itself if the stem would be empty.
    pub(crate) fn stem(self, word: String) -> String {
        // No function has an address as low as the languages' numbers.
        let id = match self {
            Stemmer::OlderSnowball(language) => 2 * language as usize + 1,
            Stemmer::NewerSnowball(language) => 2 * language as usize + 2,
            Stemmer::Adjusted(stem) => stem as usize,
        };
        cached_stem(id, word, |word| self.compute_stem(word))
    }

    fn compute_stem(self, word: String) -> String {
        let stem = match self {
            Stemmer::Adjusted(stem) => stem(&word).into(),
            Stemmer::OlderSnowball(language) => older::Stemmer::create(language).stem(&word),
            Stemmer::NewerSnowball(language) => newer::Stemmer::create(language).stem(&word),
        };
        if stem.is_empty() || stem == word { word } else { stem.into_owned() }
    }
}

fn older_stem(language: Older, word: &str) -> String {
    older::Stemmer::create(language).stem(word).into_owned()
}

fn newer_stem(language: Newer, word: &str) -> String {
    newer::Stemmer::create(language).stem(word).into_owned()
}

/// Keeps the double consonant after an initial `a`, `e` or `o`, as in "added".
fn english_18(word: &str) -> String {
    let mut stem = older_stem(Older::English, word);
    if let [vowel @ (b'a' | b'e' | b'o'), consonant] = *stem.as_bytes()
        && b"bdfgmnprt".contains(&consonant)
        && word.strip_prefix('\'').unwrap_or(word).as_bytes().starts_with(&[vowel, consonant, consonant])
    {
        stem.push(char::from(consonant));
    }
    stem
}

/// The older crate lacks only the rules for the diaeresis.
fn french_of_redoubt_0_6(word: &str) -> String {
    if word.contains(['ë', 'ï']) {
        newer_stem(Newer::French, word)
    } else {
        older_stem(Older::French, word)
    }
}

/// Takes the rules for the diaeresis from the newer crate, without its rules for elisions, "-aise" and "-oux".
fn french_15(word: &str) -> String {
    if !word.contains(['ë', 'ï']) {
        return older_stem(Older::French, word);
    }
    if let Some(start) = word.strip_suffix("aise").or_else(|| word.strip_suffix("aises")) {
        return format!("{start}ais");
    }
    if word.ends_with("oux") {
        return word.into();
    }
    // No text contains a NUL, and no rule does either.
    newer_stem(Newer::French, &word.replace('\'', "\0")).replace('\0', "'")
}

/// Removes an elided word first, as in "l'eau".
fn french_18(word: &str) -> String {
    match word.split_once('\'') {
        Some(("c" | "d" | "j" | "l" | "m" | "n" | "s" | "t" | "qu", rest)) if !rest.is_empty() => {
            french_15(rest)
        }
        _ => french_15(word),
    }
}

/// Hides the suffix "-et" from the newer crate, as "-ed", which every other rule treats alike.
fn german_18(word: &str) -> String {
    const ENDINGS: [&str; 10] = ["", "e", "em", "en", "er", "erin", "erinnen", "ern", "es", "s"];
    let split = word.rsplit_once("et").filter(|(_, ending)| ENDINGS.contains(ending));
    let Some((start, ending)) = split else { return newer_stem(Newer::German, word) };
    let stem = newer_stem(Newer::German, &format!("{start}ed{ending}"));
    stem.rsplit_once('d').map_or_else(|| stem.clone(), |(start, ending)| format!("{start}t{ending}"))
}

fn greek_15(word: &str) -> String {
    // PostgreSQL 15 reduces this word to nothing, and therefore keeps it whole.
    if matches!(word, "ισα" | "ίσα" | "ισά") { word.into() } else { newer_stem(Newer::Greek, word) }
}

/// Uses the newer crate, except where it would remove "-et" or "-ets".
fn swedish_18(word: &str) -> String {
    if word.ends_with("et") || word.ends_with("ets") {
        let stem = older_stem(Older::Swedish, word);
        if stem == word || word.ends_with("ets") {
            return stem;
        }
    }
    newer_stem(Newer::Swedish, word)
}

/// Removes the suffix of a proper noun first, which follows an apostrophe.
fn turkish_18(word: &str) -> String {
    older_stem(Older::Turkish, word.split('\'').next().unwrap_or(word))
}
