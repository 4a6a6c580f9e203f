//! The stemmers of Snowball 2.2, the version in PostgreSQL 15.
//!
//! Stems are stored, so they must not change with later versions of the algorithms. Two stemmer crates are used, one
//! older than Snowball 2.2 and one newer. Each language uses the crate that agrees with PostgreSQL on that language's
//! Snowball test vocabulary.

use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use rust_stemmers::{self as older, Algorithm as Older};
use snowball_stemmers_rs::{self as newer, Algorithm as Newer};

#[derive(Clone, Copy)]
pub(crate) enum Stemmer {
    OlderSnowball(Older),
    NewerSnowball(Newer),
}

impl Stemmer {
    pub(crate) fn for_language(language: &str) -> PgResult<Stemmer> {
        Ok(match language.to_ascii_lowercase().as_str() {
            "arabic" => Stemmer::OlderSnowball(Older::Arabic),
            "dutch" => Stemmer::OlderSnowball(Older::Dutch),
            "english" => Stemmer::OlderSnowball(Older::English),
            "french" => Stemmer::OlderSnowball(Older::French),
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
        let stem = match self {
            // The rules for the diaeresis are the only difference between 2.2 and the older French stemmer.
            Stemmer::OlderSnowball(Older::French) if word.contains(['ë', 'ï']) => {
                newer::Stemmer::create(Newer::French).stem(&word)
            }
            Stemmer::OlderSnowball(language) => older::Stemmer::create(language).stem(&word),
            Stemmer::NewerSnowball(language) => newer::Stemmer::create(language).stem(&word),
        };
        if stem.is_empty() || stem == word { word } else { stem.into_owned() }
    }
}
