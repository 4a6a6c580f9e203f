//! The differences between individual glibc locales and their common base order.

use super::{Correction, GlibcRelease};

/// The languages whose alphabets have additional letters. The sort position of those letters is taken from ICU's rules
/// for the language.
const LANGUAGES_WITH_EXTRA_LETTERS: [&str; 30] = [
    "az", "be", "br", "cs", "cy", "da", "dsb", "es", "et", "fa", "fi", "fil", "ha", "hr", "hsb", "hu", "ig",
    "is", "kk", "lt", "lv", "no", "pl", "ro", "se", "sl", "sq", "sv", "tr", "uk",
];

/// The properties of a locale's language that determine its sort order. Most locales have the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Language {
    pub(super) release: GlibcRelease,
    /// The code of the language whose alphabet the locale uses, or `und` (undetermined) for the default alphabet.
    pub(super) alphabet: &'static str,
    /// Whether the accents of a Latin word are compared from the last to the first.
    pub(super) has_backward_accents: bool,
    pub(super) sorts_uppercase_first: bool,
    pub(super) correction: Option<Correction>,
}

impl Language {
    /// Returns the properties of a locale such as `de_DE`.
    pub(in crate::collation) fn for_locale(locale: &str, release: GlibcRelease) -> Language {
        let (language, is_old) = (locale.split('_').next().unwrap_or(locale), release == GlibcRelease::V2_26);
        let alphabet = match language {
            "es" if is_old && !matches!(locale, "es_US" | "es_EC") => "und",
            "an" | "ast" | "ca" | "gl" | "oc" if !is_old => "es",
            "sk" => "cs",
            "bs" | "sr" => "hr",
            "fo" | "kl" => "da",
            "nb" | "nn" => "no",
            "ja" => "ja",
            "ko" => "ko",
            "vi" => "vi",
            "th" | "lo" | "km" if is_old => "th",
            "ru" if is_old => "ru",
            "zh" if matches!(locale, "zh_CN" | "zh_SG") => "zh",
            _ => LANGUAGES_WITH_EXTRA_LETTERS.into_iter().find(|known| *known == language).unwrap_or("und"),
        };
        let has_backward_accents = locale == "fr_CA" || is_old && !matches!(language, "de" | "lb" | "tr");
        let has_upper_case_first = matches!(locale, "en_CA" | "fr_CA" | "iu_CA")
            || matches!(alphabet, "da" | "et" | "no" | "tr" | "uk");
        Language {
            release,
            alphabet,
            has_backward_accents,
            sorts_uppercase_first: has_upper_case_first,
            correction: None,
        }
    }

    /// Returns the language in its second revision.
    pub(in crate::collation) fn corrected(self, correction: Correction) -> Language {
        Language {
            alphabet: correction.argument("alphabet:").unwrap_or("und"),
            sorts_uppercase_first: correction.has("upper-first"),
            has_backward_accents: self.has_backward_accents || correction.has("backward"),
            correction: Some(correction),
            ..self
        }
    }

    pub(super) fn is_before_glibc_2_28(self) -> bool {
        self.release == GlibcRelease::V2_26
    }

    /// Returns the characters that the locale defines, as a regular expression class. All other characters are ignored
    /// in comparisons.
    pub(super) fn defined_chars_regex_class(self) -> &'static str {
        if self.is_before_glibc_2_28() && self.alphabet != "th" {
            r"[[\p{L}\p{N}\p{M}&&\p{Age=5.1}&&[
                0-z\xAA-\xFF\u0100-\u017F\u01C4-\u021F\u0224-\u0233\u1E00-\u1E9B\u1EA0-\u1EF9
                ƁƆƇƈƊƎƏƐƓƕƘƙƟƠơƢƣƯưƳƴƵƶƷƿɓɔɖɗəɛɠɵʒ
                \u0386-\u03F3\u0400-\u045F\u048A-\u04F9\u0500-\u050F\u0531-\u0586\u05D0-\u05EA
                \u0621-\u063A\u0641-\u064A\u0660-\u0669\u06F0-\u06F9ٹپچڈڑژکگںۀےۓ
                \u0900-\u0AFF\u0B80-\u0DFF\u0F20-\u0FBC\u1000-\u10F6\u2070\u2074-\u2079
                \u2D00-\u2D6F\u4E00-\u9FA5\uFE80-\uFEFC]]\xA0]"
        } else {
            r"[\p{Age=9.0}--[\p{Co}\p{Cn}\p{Tangut}\x00\x01\uAC00-\uD7A3\u3400-\u4DBF\u9FA6-\u9FFF\x{20000}-\x{2F7FF}]]"
        }
    }

    /// Returns the rank of a letter's script in the order before glibc 2.28. Digits and Latin letters have rank 0.
    pub(super) fn script_rank_before_2_28(letter: char) -> u8 {
        match letter {
            '\u{2D30}'..='\u{2D7F}' => 1,                           // Tifinagh
            '\u{600}'..='\u{6FF}' | '\u{FE70}'..='\u{FEFF}' => 2,   // Arabic
            '\u{590}'..='\u{5FF}' => 3,                             // Hebrew
            '\u{370}'..='\u{3FF}' => 4,                             // Greek
            '\u{400}'..='\u{52F}' => 5,                             // Cyrillic
            '\u{F00}'..='\u{FFF}' => 6,                             // Tibetan
            '\u{530}'..='\u{58F}' => 7,                             // Armenian
            '\u{10A0}'..='\u{10FF}' | '\u{2D00}'..='\u{2D2F}' => 8, // Georgian
            '\u{900}'..='\u{97F}' => 9,                             // Devanagari
            '\u{A80}'..='\u{AFF}' => 10,                            // Gujarati
            '\u{C00}'..='\u{C7F}' => 11,                            // Telugu
            '\u{A00}'..='\u{A7F}' => 12,                            // Gurmukhi
            '\u{C80}'..='\u{CFF}' => 13,                            // Kannada
            '\u{B80}'..='\u{BFF}' => 14,                            // Tamil
            '\u{D00}'..='\u{D7F}' => 15,                            // Malayalam
            '\u{980}'..='\u{9FF}' => 16,                            // Bengali
            '\u{1000}'..='\u{109F}' => 17,                          // Myanmar
            '\u{A0}' => 18,
            '\u{D80}'..='\u{EFF}' | '\u{1780}'..='\u{17FF}' => 19, // Sinhala, Thai, Lao, Khmer
            _ => 0,
        }
    }
}
