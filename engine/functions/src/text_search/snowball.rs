//! The stemmers of Snowball 2.2, the version in PostgreSQL 15.
//!
//! Stems are stored, so they must not change with later versions of the algorithms. One of the two crates used here is
//! older than 2.2 and one is newer. Each language uses the one that agrees with PostgreSQL on Snowball's test
//! vocabulary for it.

use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use rust_stemmers::{self as older, Algorithm as Older};
use snowball_stemmers_rs::{self as newer, Algorithm as Newer};

#[derive(Clone, Copy)]
pub(crate) enum Stemmer {
    Older(Older),
    Newer(Newer),
}

impl Stemmer {
    pub(crate) fn for_language(language: &str) -> PgResult<Stemmer> {
        Ok(match language.to_ascii_lowercase().as_str() {
            "arabic" => Stemmer::Older(Older::Arabic),
            "dutch" => Stemmer::Older(Older::Dutch),
            "english" => Stemmer::Older(Older::English),
            "french" => Stemmer::Older(Older::French),
            "german" => Stemmer::Older(Older::German),
            // The older crate's Greek stemmer panics on some words.
            "greek" => Stemmer::Newer(Newer::Greek),
            "hungarian" => Stemmer::Older(Older::Hungarian),
            "italian" => Stemmer::Older(Older::Italian),
            "norwegian" => Stemmer::Older(Older::Norwegian),
            "portuguese" => Stemmer::Older(Older::Portuguese),
            "romanian" => Stemmer::Older(Older::Romanian),
            "spanish" => Stemmer::Older(Older::Spanish),
            "swedish" => Stemmer::Older(Older::Swedish),
            "tamil" => Stemmer::Older(Older::Tamil),
            "turkish" => Stemmer::Older(Older::Turkish),
            "armenian" => Stemmer::Newer(Newer::Armenian),
            "basque" => Stemmer::Newer(Newer::Basque),
            "catalan" => Stemmer::Newer(Newer::Catalan),
            "danish" => Stemmer::Newer(Newer::Danish),
            "estonian" if Behavior::EstonianStemmer.is_on() => Stemmer::Newer(Newer::Estonian),
            "finnish" => Stemmer::Newer(Newer::Finnish),
            "hindi" => Stemmer::Newer(Newer::Hindi),
            "indonesian" => Stemmer::Newer(Newer::Indonesian),
            "irish" => Stemmer::Newer(Newer::Irish),
            "nepali" => Stemmer::Newer(Newer::Nepali),
            "porter" => Stemmer::Newer(Newer::Porter),
            "russian" => Stemmer::Newer(Newer::Russian),
            "serbian" => Stemmer::Newer(Newer::Serbian),
            "yiddish" => Stemmer::Newer(Newer::Yiddish),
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
            Stemmer::Older(Older::French) if word.contains(['ë', 'ï']) => {
                newer::Stemmer::create(Newer::French).stem(&word)
            }
            Stemmer::Older(language) => older::Stemmer::create(language).stem(&word),
            Stemmer::Newer(language) => newer::Stemmer::create(language).stem(&word),
        };
        if stem.is_empty() || stem == word { word } else { stem.into_owned() }
    }
}
