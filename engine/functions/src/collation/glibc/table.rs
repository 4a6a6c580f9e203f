//! A language's collation elements, with their weights encoded as bytes. The table is computed on first use.

use super::weights::{AccentWeight, HAN_CHARS, LetterWeight, WeightCalculator, Weights};
use super::{GlibcRelease, Language};
use icu_normalizer::DecomposingNormalizerBorrowed;
use regex_syntax::hir::{Class, HirKind};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// The punctuation and symbol characters, in the order in which glibc sorts them before version 2.28.
const PUNCTUATION_BEFORE_2_28: &str =
    "´`^¨~÷×<=>¬|¦°µ _¯\u{AD}-,;:!¡?¿/.·¸'‘’\"“”«»()[]{}§¶©®™@¤¢$£¥₠₡₢₣₤₥₦₧₨₩₪₫€₭₮₯*\\&#%+±←→↑↓";
/// The punctuation characters that have one-byte weights since glibc 2.28, which sorts punctuation by code point.
const PUNCTUATION_SINCE_2_28: &str = "\t\n\x0B\x0C\r !\"#%&'()*+,-./:;<=>?@[\\]^_`{|}~";
/// This constant and the following ones are the first bytes of fourth-level weights, by class of character. The
/// one-byte weights of punctuation lie between `FIRST_PUNCTUATION_WEIGHT` and `SYMBOL_WEIGHT`.
pub(super) const BLANK_WEIGHT: u8 = 0x01;
const UNKNOWN_CHAR_WEIGHT: u8 = 0x02;
const CONTROL_CHAR_WEIGHT: u8 = 0x03;
const FIRST_PUNCTUATION_WEIGHT: u8 = 0x04;
const SYMBOL_WEIGHT: u8 = 0x5C;
const COMBINING_MARK_WEIGHT: u8 = 0x5D;
const GLIBC_2_26_UNKNOWN_CHAR_WEIGHT: u8 = 0x5E;
const GLIBC_2_26_CONTROL_CHAR_WEIGHT: u8 = 0x5F;
/// The lowest byte value in a letter's weight.
const MIN_WEIGHT_BYTE: u8 = 2;
/// A placeholder for the case weight of letters that have a weight only on the first level of a sort key.
const NO_CASE_WEIGHT: u8 = 1;

/// A collation element's weight on the fourth level, which is compared after letters, accents and case.
#[derive(Clone, Default)]
pub(super) enum FourthLevelWeight {
    #[default]
    None,
    /// The default fourth-level weight, for a letter that its letter, accent and case weights already identify
    /// uniquely.
    Common,
    /// The fourth-level weight that distinguishes a letter from others with the same letter, accent and case weights.
    LetterVariant,
    /// A fourth-level weight that sorts below the default weight of letters, such as the weight of a punctuation
    /// character.
    BelowCommon(SmallVec<u8, 8>),
}

/// One or more characters that sort as a unit.
#[derive(Clone, Default)]
pub(super) struct CollationElement {
    pub letter_weights: SmallVec<u8, 8>,
    /// The sort ranks of the collation element's accents; 0 means no accent.
    pub accent_ranks: SmallVec<u16, 4>,
    pub case_weights: SmallVec<u8, 8>,
    pub fourth_level: FourthLevelWeight,
    /// Whether the collation element's accents are compared starting from the end of the string.
    pub has_backward_accents: bool,
    /// Whether the collation element's text can be reconstructed from its sort key weights.
    pub is_recoverable_from_sort_key: bool,
    /// Whether the element can be followed by more characters of a contraction (several characters that sort as a
    /// unit).
    may_continue_contraction: bool,
}

/// The weight table that defines one language's sort order.
pub(crate) struct WeightTable {
    pub(super) release: GlibcRelease,
    /// All collation elements. A character that the locale does not define is represented by element 0, repeated once
    /// for each of the character's bytes.
    elements: Vec<CollationElement>,
    /// Indexes into `elements`, by code point.
    element_index_by_char: Vec<u32>,
    /// The index in `elements` of each contraction: two to four characters that sort as a unit.
    contractions: FxHashMap<Box<str>, u32>,
    /// The length in bytes of a letter's encoded weight, indexed by the weight's first byte.
    weight_len_by_first_byte: [u8; 256],
    /// The letters that can be recovered from a sort key, keyed by their first-level (letter) weight and case weight.
    decodable_letters: FxHashMap<(u32, u8), char>,
    punctuation: Vec<char>,
}

impl WeightTable {
    pub(crate) fn new(language: Language) -> WeightTable {
        let punctuation =
            if language.is_before_glibc_2_28() { PUNCTUATION_BEFORE_2_28 } else { PUNCTUATION_SINCE_2_28 };
        let unknown = FourthLevelWeight::BelowCommon(SmallVec::from([if language.is_before_glibc_2_28() {
            GLIBC_2_26_UNKNOWN_CHAR_WEIGHT
        } else {
            UNKNOWN_CHAR_WEIGHT
        }]));
        let mut table = WeightTable {
            release: language.release,
            elements: vec![CollationElement {
                fourth_level: unknown,
                has_backward_accents: true,
                ..CollationElement::default()
            }],
            element_index_by_char: vec![0; 128],
            contractions: FxHashMap::default(),
            weight_len_by_first_byte: [1; 256],
            decodable_letters: FxHashMap::default(),
            punctuation: punctuation.chars().collect(),
        };
        let weighed = match language.alphabet {
            "ja" => weights_in_listed_order(japanese_characters()),
            "ko" => weights_in_listed_order('\u{1}'..='\u{FFFF}'),
            _ => compute_element_weights(language),
        };
        let letters = table.encode_letter_weights(&weighed);
        let accents =
            weighed.iter().flat_map(|(_, weights)| weights.accents.iter().chain(&weights.second_accent));
        let accents: Vec<&AccentWeight> = BTreeSet::from_iter(accents).into_iter().collect();
        for (text, weights) in &weighed {
            let rank = |accent: &AccentWeight| accents.partition_point(|other| *other < accent) as u16;
            let element = CollationElement {
                letter_weights: weights
                    .letters
                    .iter()
                    .flat_map(|letter| letters[letter].iter().copied())
                    .collect(),
                accent_ranks: weights.accents.iter().map(rank).collect(),
                case_weights: weights.cases[..].into(),
                has_backward_accents: weights.has_backward_accents,
                ..CollationElement::default()
            };
            table.add_element(text, element, weights, weights.second_accent.as_ref().map(rank));
        }
        if matches!(language.alphabet, "ja" | "ko") {
            let letter = if language.alphabet == "ja" {
                SmallVec::from([MIN_WEIGHT_BYTE])
            } else {
                SmallVec::from([u8::MAX; 3])
            };
            table.elements[0] = CollationElement { letter_weights: letter, ..CollationElement::default() };
        }
        table
    }

    /// Assigns byte strings to the first-level weights: one byte for ASCII letters and digits, and for other letters
    /// two bytes, or three once the two-byte values are used up.
    fn encode_letter_weights<'w>(
        &mut self,
        weighed: &'w [(String, Weights)],
    ) -> BTreeMap<&'w LetterWeight, SmallVec<u8, 8>> {
        const USABLE_BYTE_VALUES: usize = 256 - MIN_WEIGHT_BYTE as usize;
        let letters_of = |(_, weights): &'w (String, Weights)| &weights.letters;
        let short: BTreeSet<_> =
            weighed.iter().filter(|(text, _)| text.len() == 1).flat_map(letters_of).collect();
        let (mut lead, mut used) = (MIN_WEIGHT_BYTE, USABLE_BYTE_VALUES);
        let digit = |value: usize| MIN_WEIGHT_BYTE + (value % USABLE_BYTE_VALUES) as u8;
        let number = |letter: &'w LetterWeight| {
            let is_short = short.contains(letter);
            if lead < u8::MAX && (is_short || used >= USABLE_BYTE_VALUES) {
                (lead, used) = (lead + 1, 0);
            }
            let bytes: SmallVec<u8, 8> = match lead {
                u8::MAX => SmallVec::from([lead, digit(used / USABLE_BYTE_VALUES), digit(used)]),
                _ if is_short => SmallVec::from([lead]),
                _ => SmallVec::from([lead, digit(used)]),
            };
            used = if bytes.len() == 1 { USABLE_BYTE_VALUES } else { used + 1 };
            self.weight_len_by_first_byte[usize::from(lead)] = bytes.len() as u8;
            (letter, bytes)
        };
        BTreeSet::from_iter(weighed.iter().flat_map(letters_of)).into_iter().map(number).collect()
    }

    /// Adds a collation element to the table. Single characters must be added in code point order, and before any
    /// contractions (sequences of characters that sort as a unit).
    fn add_element(
        &mut self,
        text: &str,
        mut element: CollationElement,
        weights: &Weights,
        second_accent: Option<u16>,
    ) {
        let letter_count = weights.letters.len();
        let (first, position) = (text.chars().next().unwrap_or_default(), self.elements.len() as u32);
        let is_single = text.len() == first.len_utf8();
        if letter_count == 0 {
            let listed = self.punctuation.iter().position(|listed| *listed == first);
            element.is_recoverable_from_sort_key = listed.is_some();
            element.fourth_level = FourthLevelWeight::BelowCommon(match listed {
                Some(at) => SmallVec::from([FIRST_PUNCTUATION_WEIGHT + at as u8]),
                None => self.symbol_or_mark_weight(first, element.accent_ranks.first().copied()),
            });
        } else {
            let is_plain = letter_count == 1 && matches!(element.accent_ranks[..], [] | [0]);
            if is_single && is_plain && second_accent.is_none() {
                let case = element.case_weights.first().copied().unwrap_or(NO_CASE_WEIGHT);
                element.is_recoverable_from_sort_key = *self
                    .decodable_letters
                    .entry((bytes_to_u32(&element.letter_weights), case))
                    .or_insert(first)
                    == first;
            }
            element.fourth_level = match second_accent {
                Some(rank) => {
                    FourthLevelWeight::BelowCommon(weight_bytes_for_rank(CONTROL_CHAR_WEIGHT, rank))
                }
                // A space that sorts as a letter has weights only on the first and fourth levels.
                None if first == ' ' && element.case_weights.is_empty()
                    || weights.sorts_before_punctuation =>
                {
                    FourthLevelWeight::BelowCommon(SmallVec::from([BLANK_WEIGHT]))
                }
                None if self.release == GlibcRelease::V2_26
                    || element.case_weights.is_empty()
                    || weights.is_tailored =>
                {
                    FourthLevelWeight::None
                }
                None if element.is_recoverable_from_sort_key || is_plain && !is_single => {
                    FourthLevelWeight::Common
                }
                None => FourthLevelWeight::LetterVariant,
            };
        }
        self.elements.push(element);
        if is_single {
            self.element_index_by_char.resize(self.element_index_by_char.len().max(first as usize + 1), 0);
            self.element_index_by_char[first as usize] = position;
            return;
        }
        for c in text.chars().rev().skip(1) {
            let at = self.element_index(c);
            self.elements[at].may_continue_contraction = at != 0;
        }
        self.contractions.insert(text.into(), position);
    }

    fn symbol_or_mark_weight(&self, c: char, accent: Option<u16>) -> SmallVec<u8, 8> {
        let class = match (self.release, accent) {
            (GlibcRelease::V2_26, _) if c.is_control() => GLIBC_2_26_CONTROL_CHAR_WEIGHT,
            (GlibcRelease::V2_28, Some(rank)) => return weight_bytes_for_rank(COMBINING_MARK_WEIGHT, rank),
            (GlibcRelease::V2_28, None) if WeightCalculator::is_completely_ignorable(c) => {
                CONTROL_CHAR_WEIGHT
            }
            _ => SYMBOL_WEIGHT,
        };
        [class].into_iter().chain(c.to_string().bytes()).collect()
    }

    #[inline]
    fn element_index(&self, c: char) -> usize {
        self.element_index_by_char.get(c as usize).map_or(0, |at| *at as usize)
    }

    /// Whether this byte of a text always ends a collation element (a unit of sorting), regardless of what follows it.
    #[inline]
    pub(super) fn ends_collation_element(&self, byte: u8) -> bool {
        byte.is_ascii() && !self.elements[self.element_index(byte.into())].may_continue_contraction
    }

    #[inline]
    pub(super) fn elements<'t>(&'t self, text: &str) -> impl Iterator<Item = &'t CollationElement> {
        let (mut chars, mut unknown_bytes) = (text.chars(), 0);
        std::iter::from_fn(move || {
            if unknown_bytes > 0 {
                unknown_bytes -= 1;
                return Some(&self.elements[0]);
            }
            let rest = chars.as_str();
            let c = chars.next()?;
            let mut at = self.element_index(c);
            if at == 0 {
                unknown_bytes = c.len_utf8() - 1;
            } else if self.elements[at].may_continue_contraction
                && let Some((position, bytes)) = self.longest_contraction(rest)
            {
                (at, chars) = (position, rest[bytes..].chars());
            }
            Some(&self.elements[at])
        })
    }

    /// Finds the longest contraction (a sequence of characters that sorts as a unit) at the start of `text`. Returns
    /// its index among the collation elements and its length in bytes.
    fn longest_contraction(&self, text: &str) -> Option<(usize, usize)> {
        let ends = text.char_indices().skip(1).take(3).map(|(at, c)| at + c.len_utf8());
        ends.filter_map(|end| Some((*self.contractions.get(&text[..end])? as usize, end))).last()
    }

    /// Decodes one letter from a sort key, consuming its weights from the first level (`letters`) and the third level
    /// (`cases`).
    pub(super) fn read_letter(
        &self,
        letters: &mut &[u8],
        cases: &mut impl Iterator<Item = u8>,
    ) -> Option<char> {
        let (bytes, rest) =
            letters.split_at_checked(self.weight_len_by_first_byte[usize::from(*letters.first()?)].into())?;
        *letters = rest;
        let letter = bytes_to_u32(bytes);
        self.decodable_letters
            .get(&(letter, NO_CASE_WEIGHT))
            .or_else(|| self.decodable_letters.get(&(letter, cases.next()?)))
            .copied()
    }

    /// Returns the punctuation character that has this one-byte weight on the fourth level of a sort key.
    pub(super) fn punctuation_for_weight(&self, weight: u8) -> Option<char> {
        self.punctuation.get(usize::from(weight.checked_sub(FIRST_PUNCTUATION_WEIGHT)?)).copied()
    }
}

fn bytes_to_u32(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

fn weight_bytes_for_rank(class: u8, rank: u16) -> SmallVec<u8, 8> {
    SmallVec::from([class, 1 + (rank / 255) as u8, 1 + (rank % 255) as u8])
}

/// Computes the sort weights of all of a language's collation elements.
fn compute_element_weights(language: Language) -> Vec<(String, Weights)> {
    let (weigher, mut known) = (
        WeightCalculator::new(language),
        BTreeSet::from_iter(chars_in_class(language.defined_chars_regex_class())),
    );
    if language.is_before_glibc_2_28() {
        known.extend(chars_in_class(r"[\p{Cc}\u05B0-\u05C3\u060C\u061B\u061F\u0640\u064B-\u0652--\x00\x01]"));
        known.extend(PUNCTUATION_BEFORE_2_28.chars());
    }
    let weigh = |c: char| match c {
        _ if language.is_before_glibc_2_28()
            && (c != ' ' || language.alphabet != "pl")
            && PUNCTUATION_BEFORE_2_28.contains(c) =>
        {
            Weights { has_backward_accents: true, ..Weights::default() }
        }
        _ => weigher.element_weights(&c.to_string()),
    };
    let mut all: Vec<_> = known.iter().map(|c| (c.to_string(), weigh(*c))).collect();
    let mut contractions = Vec::new();
    if !language.is_before_glibc_2_28() {
        // A character that the language treats as a separate letter may also be written as a base letter and a
        // combining mark.
        for (text, weights) in all.iter().filter(|(text, _)| !text.starts_with(|c| HAN_CHARS.contains(&c))) {
            let parts = DecomposingNormalizerBorrowed::new_nfd().normalize(text);
            if parts.chars().count() == 2 && weights.letters.len() == 1 && weights.accents.len() == 1 {
                contractions.push((parts.into_owned(), weights.clone()));
            }
        }
    }
    // Thai and Lao write some vowels before the consonant that they sort after.
    for (vowels, consonants) in [('เ'..='ไ', 'ก'..='ฮ'), ('ເ'..='ໄ', 'ກ'..='ຮ')] {
        for vowel in vowels.filter(|c| known.contains(c)) {
            for consonant in consonants.clone().filter(|c| known.contains(c)) {
                let (mut both, second) = (weigh(consonant), weigh(vowel));
                both.letters.extend(second.letters);
                both.accents.extend(second.accents);
                both.cases.extend(second.cases);
                contractions.push((format!("{vowel}{consonant}"), both));
            }
        }
    }
    if language.alphabet != "und" {
        contractions.extend(digraphs(&weigher).map(|text| (text.clone(), weigher.element_weights(&text))));
    }
    all.extend(contractions);
    match language.correction {
        Some(correction) => correction.apply(all, &weigher, language.release),
        None => all,
    }
}

/// Returns the sequences of Latin letters that a language treats as one letter, in lower, title and upper case.
fn digraphs(weigher: &WeightCalculator) -> impl Iterator<Item = String> {
    let pairs = ('a'..='z').flat_map(|a| ('a'..='z').map(move |b| format!("{a}{b}")));
    let hungarian = weigher.is_one_letter("dz") && weigher.is_one_letter("zs");
    let all = pairs.chain(["dž".to_owned()]).chain(hungarian.then(|| "dzs".to_owned()));
    all.filter(|text| weigher.is_one_letter(text))
        .flat_map(|text| [text[..1].to_uppercase() + &text[1..], text.to_uppercase(), text])
}

fn chars_in_class(class: &str) -> Vec<char> {
    match regex_syntax::parse(&format!("(?x){class}")).map(|hir| hir.into_kind()) {
        Ok(HirKind::Class(Class::Unicode(class))) => {
            class.iter().flat_map(|range| range.start()..=range.end()).collect()
        }
        _ => unreachable!("{class} is a set of characters"),
    }
}

/// Returns weights that sort the characters in the order in which they are listed. Only first-level weights are used.
fn weights_in_listed_order(characters: impl IntoIterator<Item = char>) -> Vec<(String, Weights)> {
    let mut positions = BTreeMap::new();
    for (at, c) in (0_u32..).zip(characters) {
        positions.entry(c).or_insert(at);
    }
    let weights = |at: u32| Weights { letters: vec![(0, at.to_be_bytes().into())], ..Weights::default() };
    positions.into_iter().map(|(c, at)| (c.to_string(), weights(at))).collect()
}

/// Returns the characters of the Japanese locale in sort order: ASCII, half-width kana, JIS X 0208 and JIS X 0212, each
/// in the order of its codes.
fn japanese_characters() -> Vec<char> {
    let pairs =
        |rows: Vec<u8>| rows.into_iter().flat_map(|row| (0xA1..=0xFE).map(move |cell| vec![row, cell]));
    let standard = pairs([0x8E].into_iter().chain(0xA1..=0xA8).chain(0xB0..=0xF4).collect());
    let supplement = pairs((0xA1..=0xFE).collect()).map(|pair| [vec![0x8F], pair].concat());
    let decoded = standard.chain(supplement).filter_map(|bytes| {
        encoding_rs::EUC_JP.decode_without_bom_handling_and_without_replacement(&bytes)?.chars().next()
    });
    // `encoding_rs` maps these six codes as Windows does, so restore the JIS mapping.
    let as_in_jis =
        |c| "￠￡￢∥～－".chars().zip("¢£¬‖〜−".chars()).find(|pair| pair.0 == c).map_or(c, |pair| pair.1);
    ('\u{1}'..='\u{9F}').chain(decoded.map(as_in_jis)).collect()
}
