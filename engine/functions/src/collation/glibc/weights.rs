//! The glibc sort weights of single characters, derived from ICU's sort keys for those characters.

use super::{COMMON_WEIGHT, Language};
use icu_collator::CollatorBorrowed;
use icu_collator::options::{AlternateHandling, CollatorOptions, MaxVariable, Strength};
use icu_locale_core::Locale;
use icu_normalizer::DecomposingNormalizerBorrowed;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

/// The Chinese characters that glibc's locales define.
pub(super) const HAN_CHARS: RangeInclusive<char> = '\u{4E00}'..='\u{9FA5}';
/// On the second (accent) level of ICU's sort keys, bytes up to this value encode runs of the default ("common")
/// weight.
const ICU_MAX_ACCENT_RUN_BYTE: u8 = 0x45;
/// On the third (case) level of ICU's sort keys, bytes up to this value encode runs of the default ("common") weight. A
/// single common weight is [`ICU_COMMON_WEIGHT`].
const ICU_MAX_CASE_RUN_BYTE: u8 = 0xC5;
const ICU_COMMON_WEIGHT: u8 = 0x05;
/// The accent weight of the horn diacritic before glibc 2.28. The next two constants are the weights of a letter's
/// special form (also only before 2.28) and of a ligature. All three sort after every other accent.
const HORN_ACCENT_WEIGHT: [u8; 2] = [0xFF, 0];
const SPECIAL_FORM_WEIGHT: [u8; 2] = [0xFF, 1];
const LIGATURE_WEIGHT: [u8; 2] = [0xFF, 2];
/// Marks that repeat or lengthen a syllable. ICU treats them as symbols, and glibc as letters that sort before the
/// digits.
const EXTENDER_CHARS: &str = "ːˑๆໆ々〻〱〳〵ゝーヽ";
const LAST_SCRIPT_RANK: u8 = u8::MAX;

/// A letter's weight on the first level of a sort key: the rank of its script, and bytes that order the letters within
/// that script.
pub(super) type LetterWeight = (u8, Vec<u8>);
/// A second-level weight; empty for no accent.
pub(super) type AccentWeight = Vec<u8>;

/// A collation element's weights, before they are encoded as sort key bytes.
#[derive(Clone, Default)]
pub(super) struct Weights {
    pub letters: Vec<LetterWeight>,
    pub accents: Vec<AccentWeight>,
    pub cases: Vec<u8>,
    /// A letter's second accent. Before glibc 2.28, it is compared on the fourth level of the sort key.
    pub second_accent: Option<AccentWeight>,
    pub has_backward_accents: bool,
    /// Whether this is a Latin letter that the language's own rules move to a different place in the alphabet. Such a
    /// letter has no fourth-level weight.
    pub is_tailored: bool,
    /// Whether this letter has the lowest weight on the fourth level.
    pub sorts_before_punctuation: bool,
}

/// Computes the weights of elements for one language.
pub(super) struct WeightCalculator {
    language: Language,
    language_collator: CollatorBorrowed<'static>,
    root_collator: CollatorBorrowed<'static>,
    /// The first-level (letter) weights that ICU's sort keys give to the ASCII digits and letters.
    ascii_primary_weights: Vec<Vec<u8>>,
    /// The first-level sort weights of the first letter of the Latin, Greek, Cyrillic and Georgian scripts, under ICU's
    /// language-neutral (root) collation.
    script_start_keys: [Vec<u8>; 4],
    pub(super) upper_case_weight: u8,
}

impl WeightCalculator {
    pub(super) fn new(language: Language) -> WeightCalculator {
        let root_collator = icu_collator("und");
        let mut weigher = WeightCalculator {
            language,
            // Use the root order for Russian: ICU's Russian orders scripts differently from glibc, and the language has
            // no additional letters.
            language_collator: icu_collator(if language.alphabet == "ru" {
                "und"
            } else {
                language.alphabet
            }),
            ascii_primary_weights: Vec::new(),
            script_start_keys: ["a", "α", "а", "ა"].map(|first| first_level_key(&root_collator, first)),
            upper_case_weight: sort_key_levels(&root_collator, "A")[2][0],
            root_collator,
        };
        weigher.ascii_primary_weights =
            ('0'..='9').chain('a'..='z').map(|c| weigher.first_level_key(&c.to_string())).collect();
        weigher
    }

    /// Whether a character is completely ignorable, that is, has no weight even when punctuation is significant.
    pub(super) fn is_completely_ignorable(c: char) -> bool {
        static IGNORABLE_TEST_COLLATOR: LazyLock<CollatorBorrowed<'static>> = LazyLock::new(|| {
            CollatorBorrowed::try_new(Default::default(), Default::default())
                .expect("the root order is compiled in")
        });
        IGNORABLE_TEST_COLLATOR.compare(c.encode_utf8(&mut [0; 4]), "").is_eq()
    }

    /// Whether the language treats `text` as a single letter, as Czech treats `ch`.
    pub(super) fn is_one_letter(&self, text: &str) -> bool {
        let apart: Vec<u8> = text.chars().flat_map(|c| self.first_level_key(&c.to_string())).collect();
        self.first_level_key(text) != apart
    }

    /// Returns the weights of one element.
    pub(super) fn element_weights(&self, text: &str) -> Weights {
        let first = text.chars().next().unwrap_or_default();
        if HAN_CHARS.contains(&first) {
            return Weights { letters: vec![self.han_weight(first)], ..Weights::default() };
        }
        let mut weights = match first {
            // In these languages a space sorts before all letters and digits.
            ' ' if self.language.alphabet == "pl"
                || self.language.alphabet == "es" && !self.language.is_before_glibc_2_28() =>
            {
                return Weights { letters: vec![(0, Vec::new())], ..Weights::default() };
            }
            _ if self.language.is_before_glibc_2_28() => self.weights_before_2_28(text, first),
            _ => self.decomposed_weights(text),
        };
        let script = weights.letters.first().map_or(0, |letter| letter.0);
        weights.has_backward_accents = match script {
            _ if weights.letters.is_empty() => true,
            0 | 1 if self.language.is_before_glibc_2_28() => {
                script == 1 || self.language.has_backward_accents
            }
            _ if self.language.is_before_glibc_2_28() => script == 4,
            0 => true,
            2 => self.language.has_backward_accents,
            _ => false,
        };
        let is_moved = |text| self.first_level_key(text) != first_level_key(&self.root_collator, text);
        weights.is_tailored =
            script == 2 && self.language.alphabet != "und" && !is_moved("a") && is_moved(text);
        if self.language.sorts_uppercase_first || self.language.is_before_glibc_2_28() && script == 4 {
            // Upper case comes first.
            match weights.cases.first_mut() {
                Some(case) if first.is_uppercase() => *case = COMMON_WEIGHT,
                Some(case) if first.is_lowercase() && *case == COMMON_WEIGHT => {
                    *case = self.upper_case_weight
                }
                _ => {}
            }
        }
        weights.letters.iter_mut().for_each(|letter| self.apply_script_reordering(letter));
        weights
    }

    /// Applies language-specific reordering: Czech sorts digits after the Latin letters, and Ukrainian sorts Cyrillic
    /// before them.
    fn apply_script_reordering(&self, (script, bytes): &mut LetterWeight) {
        let is_old = self.language.is_before_glibc_2_28();
        match self.language.alphabet {
            "cs" if self.ascii_primary_weights[..10].contains(bytes) => {
                *script = if is_old { 0 } else { 2 };
                bytes.insert(0, u8::MAX);
            }
            "uk" if !is_old && *script == 4 => *script = 1,
            _ => {}
        }
    }

    fn han_weight(&self, c: char) -> LetterWeight {
        match self.language.alphabet {
            "zh" => (
                if self.language.is_before_glibc_2_28() { LAST_SCRIPT_RANK } else { 1 },
                self.first_level_key(&c.to_string()),
            ),
            _ => (LAST_SCRIPT_RANK, c.to_string().into_bytes()),
        }
    }

    fn first_level_key(&self, text: &str) -> Vec<u8> {
        first_level_key(&self.language_collator, text)
    }

    /// Returns the position of a letter's script in the sort order. Since glibc 2.28, digits have rank 0, Latin 2,
    /// Greek 3 and Cyrillic 4. ICU puts a language's own script first, but glibc does not.
    fn script_rank(&self, text: &str) -> u8 {
        self.script_rank_from_key(text, &first_level_key(&self.root_collator, text))
    }

    fn script_rank_from_key(&self, text: &str, root_key: &[u8]) -> u8 {
        match self.script_start_keys.iter().filter(|start| start[..] <= *root_key).count() as u8 {
            0 => 0,
            _ if self.language.is_before_glibc_2_28() => {
                text.chars().next().map_or(0, Language::script_rank_before_2_28)
            }
            started => started + 1,
        }
    }

    /// Returns the sort weights of a character, taken from the characters that it decomposes into (NFKD). If the
    /// language treats the character as a separate letter, it is not decomposed.
    fn decomposed_weights(&self, text: &str) -> Weights {
        let parts = DecomposingNormalizerBorrowed::new_nfkd().normalize(text);
        let mut whole = self.undecomposed_weights(text);
        if matches!(text, "ſ" | "ŀ" | "Ŀ") || matches!(text, "ð" | "Ð" | "ґ" | "Ґ") && whole.accents.len() > 1
        {
            whole.accents = vec![AccentWeight::new(), LIGATURE_WEIGHT.into()];
            whole.cases.resize(2, COMMON_WEIGHT);
            return whole;
        }
        let is_extender = parts.starts_with(|c| EXTENDER_CHARS.contains(c));
        if parts == text || whole.accents.is_empty() && !is_extender {
            return whole;
        }
        let mut joined = Weights::default();
        for part in parts.chars().map(|part| self.undecomposed_weights(&part.to_string())) {
            joined.letters.extend(part.letters);
            joined.accents.extend(part.accents);
            joined.cases.extend(part.cases);
        }
        if is_extender {
            return joined;
        }
        if DecomposingNormalizerBorrowed::new_nfd().normalize(text) == parts {
            return if joined.letters == whole.letters { joined } else { whole };
        }
        let is_expansion =
            joined.letters.len() > 1 && self.first_level_key(&parts) == self.first_level_key(text);
        if !is_expansion && joined.letters != whole.letters {
            return whole;
        }
        joined.cases.fill(whole.cases[0]);
        joined
    }

    fn undecomposed_weights(&self, text: &str) -> Weights {
        if let Some(at) = EXTENDER_CHARS.find(text) {
            return letter_weights((0, vec![1, at as u8]), COMMON_WEIGHT);
        }
        let [first, second, third] = sort_key_levels(&self.language_collator, text);
        let case = match third.first() {
            Some(&case) if case > ICU_MAX_CASE_RUN_BYTE => case,
            // Small hiragana have a weight below ICU's common one, which this key format cannot represent.
            Some(&case) if case >= ICU_COMMON_WEIGHT && text.starts_with(|c| ('ぁ'..='ゖ').contains(&c)) => {
                ICU_MAX_CASE_RUN_BYTE
            }
            _ => COMMON_WEIGHT,
        };
        let accent = second
            .iter()
            .copied()
            .skip_while(|byte| *byte <= ICU_MAX_ACCENT_RUN_BYTE)
            .collect::<AccentWeight>();
        let is_root = first.is_empty() || self.language.alphabet == "und";
        let script = if is_root { self.script_rank_from_key(text, &first) } else { self.script_rank(text) };
        let letters: Vec<LetterWeight> =
            self.split_into_ascii_keys(&first).into_iter().map(|bytes| (script, bytes.to_vec())).collect();
        let (mut accents, mut cases) = (vec![AccentWeight::new(); letters.len()], vec![case; letters.len()]);
        if !accent.is_empty() {
            let at = letters.len().min(1);
            accents.insert(at, if letters.len() > 1 { LIGATURE_WEIGHT.into() } else { accent });
            cases.insert(at, if letters.len() == 1 { COMMON_WEIGHT } else { case });
        }
        Weights { letters, accents, cases, ..Weights::default() }
    }

    /// Splits a character's first-level sort weights into those of the ASCII letters that it sorts as, such as `a` and
    /// `e` for `æ`. A key that cannot be split this way is returned whole.
    fn split_into_ascii_keys<'k>(&self, key: &'k [u8]) -> Vec<&'k [u8]> {
        let (mut letters, mut rest) = (Vec::new(), key);
        while !rest.is_empty() {
            let Some(known) = self.ascii_primary_weights.iter().find(|known| rest.starts_with(known)) else {
                return vec![key];
            };
            letters.push(&rest[..known.len()]);
            rest = &rest[known.len()..];
        }
        letters
    }

    pub(super) fn accent_weight(&self, mark: char) -> AccentWeight {
        let [_, second, _] = sort_key_levels(&self.root_collator, &mark.to_string());
        second
    }

    /// Returns a collation element's weights under glibc versions before 2.28. In those, each letter had one weight per
    /// level, and some letters sorted in different positions.
    fn weights_before_2_28(&self, text: &str, first: char) -> Weights {
        let case = if first.is_uppercase() { self.upper_case_weight } else { COMMON_WEIGHT };
        let after = |other: &str| {
            letter_weights(
                (self.script_rank(other), [self.first_level_key(other), vec![0xFF]].concat()),
                case,
            )
        };
        let variant = |base: &str, accent: &[u8]| Weights {
            accents: vec![accent.to_vec()],
            ..letter_weights((self.script_rank(base), self.first_level_key(base)), case)
        };
        let stroke = |base| variant(base, &self.accent_weight('\u{338}'));
        match (&*text.to_lowercase(), self.language.alphabet) {
            ("\u{A0}", _) => {
                return letter_weights((Language::script_rank_before_2_28(first), Vec::new()), COMMON_WEIGHT);
            }
            ("ё", _) => return after("є"),
            ("ї", _) => return after("і"),
            ("ѓ", "ru") => return after("д"),
            ("ѓ", _) => return after("ԁ"),
            ("ќ", _) => return after("ҭ"),
            ("ў", _) => return after("ұ"),
            ("ؤ", _) => return after("ه"),
            ("ى", _) => return variant("ي", &SPECIAL_FORM_WEIGHT),
            ("ئ", _) => return after("ے"),
            _ if ('א'..='ת').contains(&first) => {
                return letter_weights((self.script_rank(text), text.into()), COMMON_WEIGHT);
            }
            ("ŀ", _) => return variant("l", &self.accent_weight('\u{307}')),
            ("ș", "und") => return variant("s", &self.accent_weight('\u{327}')),
            ("ț", "und") => return variant("t", &self.accent_weight('\u{327}')),
            ("ґ", "ru") => return after("ԁ"),
            ("w", "sv" | "fi") => {
                return Weights { second_accent: Some(LIGATURE_WEIGHT.into()), ..variant("v", &[]) };
            }
            (_, "tr" | "az") if matches!(first, 'ı' | 'İ') => {}
            ("ı" | "i\u{307}", _) => return variant("i", &SPECIAL_FORM_WEIGHT),
            ("ª", _) => return variant("a", &SPECIAL_FORM_WEIGHT),
            ("º", _) => return variant("o", &SPECIAL_FORM_WEIGHT),
            ("ς", _) => return variant("σ", &SPECIAL_FORM_WEIGHT),
            ("ſ", _) => return variant("s", &SPECIAL_FORM_WEIGHT),
            ("ð", "und") => return variant("d", &SPECIAL_FORM_WEIGHT),
            ("đ", "und") => return stroke("d"),
            ("ł", "und") => return stroke("l"),
            ("ŧ", "und") => return stroke("t"),
            _ => {}
        }
        let mut weights = self.decomposed_weights(text);
        let mut marks: Vec<AccentWeight> =
            weights.accents.iter().filter(|mark| !mark.is_empty()).cloned().collect();
        marks.sort_by_key(|mark| *mark == self.accent_weight('\u{323}'));
        marks
            .iter_mut()
            .filter(|mark| **mark == self.accent_weight('\u{31B}'))
            .for_each(|mark| *mark = HORN_ACCENT_WEIGHT.into());
        let (count, mut marks) = (weights.letters.len(), marks.into_iter());
        weights.accents = vec![AccentWeight::new(); count];
        weights.cases = vec![
            if count > 1 || first.is_uppercase() || first.is_lowercase() {
                case
            } else {
                weights.cases.first().copied().unwrap_or(COMMON_WEIGHT)
            };
            count
        ];
        match (marks.next(), weights.accents.last_mut()) {
            (Some(_), _) if count > 1 && !matches!(first, 'Ǆ'..='ǆ') => {
                weights.accents.fill(LIGATURE_WEIGHT.into())
            }
            (Some(mark), Some(last)) => *last = mark,
            _ => {}
        }
        weights.second_accent = marks.next().filter(|_| count > 0);
        weights
    }
}

fn letter_weights(letter: LetterWeight, case: u8) -> Weights {
    Weights {
        letters: vec![letter],
        accents: vec![AccentWeight::new()],
        cases: vec![case],
        ..Weights::default()
    }
}

/// Returns ICU's collator for a language, with lower case first and with punctuation and symbols ignored.
fn icu_collator(language: &str) -> CollatorBorrowed<'static> {
    let locale =
        Locale::try_from_str(&format!("{language}-u-kf-false")).expect("our languages are well-formed");
    let mut options = CollatorOptions::default();
    options.strength = Some(Strength::Tertiary);
    options.alternate_handling = Some(AlternateHandling::Shifted);
    options.max_variable = Some(MaxVariable::Symbol);
    CollatorBorrowed::try_new((&locale).into(), options).expect("the orders are compiled in")
}

fn sort_key_levels(collator: &CollatorBorrowed<'static>, text: &str) -> [Vec<u8>; 3] {
    let mut key = Vec::with_capacity(16);
    let Ok(()) = collator.write_sort_key_to(text, &mut key);
    let mut levels = key.split(|byte| *byte == 1);
    std::array::from_fn(|_| levels.next().unwrap_or_default().to_vec())
}

fn first_level_key(collator: &CollatorBorrowed<'static>, text: &str) -> Vec<u8> {
    let [first, ..] = sort_key_levels(collator, text);
    first
}
