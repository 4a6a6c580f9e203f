//! `normalize` and `IS NORMALIZED`: Unicode's normal forms (Unicode Standard Annex #15).
//!
//! Characters newer than the cluster's Unicode version are left unchanged. The normal forms of older characters never
//! change, so the library may implement a newer version.

mod letters;

pub use letters::CtypeRules;
pub(crate) use letters::build_class;

use crate::args::builtins;
use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use unicode_normalization::UNICODE_VERSION;

const _: () = assert!(UNICODE_VERSION.0 == 14 && UNICODE_VERSION.1 == 0, "PostgreSQL 15 has Unicode 14.0");

#[derive(Clone, Copy)]
enum NormalForm {
    Nfc,
    Nfd,
    Nfkc,
    Nfkd,
}

impl NormalForm {
    fn from_name(name: &str) -> PgResult<NormalForm> {
        match name.to_ascii_uppercase().as_str() {
            "NFC" => Ok(NormalForm::Nfc),
            "NFD" => Ok(NormalForm::Nfd),
            "NFKC" => Ok(NormalForm::Nfkc),
            "NFKD" => Ok(NormalForm::Nfkd),
            _ => {
                let message = format!("invalid normalization form: {name}");
                Err(PgError::new(code::INVALID_PARAMETER_VALUE, message))
            }
        }
    }

    fn normalize(self, text: &str) -> String {
        let letters =
            Behavior::NewerUnicode.select_if_enabled(CtypeRules::BuiltinStandard, CtypeRules::Unicode);
        let is_newer = |c: char| !letters.is_assigned(c);
        let mut out = String::with_capacity(text.len());
        for run in text.split_inclusive(is_newer) {
            let known = run.trim_end_matches(is_newer);
            out.push_str(&match self {
                NormalForm::Nfc => ComposingNormalizerBorrowed::new_nfc().normalize(known),
                NormalForm::Nfd => DecomposingNormalizerBorrowed::new_nfd().normalize(known),
                NormalForm::Nfkc => ComposingNormalizerBorrowed::new_nfkc().normalize(known),
                NormalForm::Nfkd => DecomposingNormalizerBorrowed::new_nfkd().normalize(known),
            });
            out.push_str(&run[known.len()..]);
        }
        out
    }
}

fn normalize(text: &str, form: &str) -> PgResult<String> {
    Ok(NormalForm::from_name(form)?.normalize(text))
}

fn is_normalized(text: &str, form: &str) -> PgResult<bool> {
    let form = NormalForm::from_name(form)?;
    // ASCII text is normalized in every form.
    Ok(text.is_ascii() || form.normalize(text) == text)
}

fn is_assigned(text: &str) -> bool {
    text.chars().all(|c| CtypeRules::BuiltinStandard.is_assigned(c))
}

fn unicode_version() -> &'static str {
    letters::BUILTIN_UNICODE_VERSION
}

fn icu_version() -> &'static str {
    crate::collation::ICU_UNICODE_VERSION
}

builtins! {
    "unicode_assigned" = is_assigned: 1;
    "unicode_version" = unicode_version: 0;
    "icu_unicode_version" = icu_version: 0;
    "unicode_normalize_func" = normalize: 2;
    "unicode_is_normalized" = is_normalized: 2;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms() {
        let check = |text: &str, form: &str, expect: &str| {
            assert_eq!(normalize(text, form).expect("a form"), expect, "{text} {form}");
            assert_eq!(is_normalized(text, form).expect("a form"), text == expect, "{text} {form}");
        };
        check("a\u{308}\u{24D1}c", "nfc", "\u{E4}\u{24D1}c");
        check("\u{E4}\u{24D1}c", "NFD", "a\u{308}\u{24D1}c");
        check("a\u{308}\u{24D1}c", "NFKC", "\u{E4}bc");
        check("\u{E4}\u{24D1}c", "NFKD", "a\u{308}bc");
        check("plain", "NFC", "plain");
        // Hangul syllables are composed algorithmically.
        check("\u{1112}\u{1161}\u{11AB}", "NFC", "\u{D55C}");
        // Added in Unicode 16.0, with a decomposition that PostgreSQL 15 does not have.
        check("\u{11383}", "NFD", "\u{11383}");
        assert_eq!(
            normalize("abc", "def").map_err(|error| error.message().to_owned()),
            Err("invalid normalization form: def".to_owned())
        );
    }
}
