//! The second revision of glibc's orders, for the locales whose ordinary words the first sorts differently from glibc.
//!
//! A line of `corrections.txt` has languages or locales, the release of glibc, and the differences from the common
//! order. Indexes depend on these lines, so a released one never changes.
//!
//! | rule | meaning |
//! |---|---|
//! | `a<ą<ã` | `ą` is a letter of its own after `a`, and `ã` the next |
//! | `i>y` | `y` follows `i`, with all its accented forms |
//! | `å~aa` | `aa` sorts as an accented `å` |
//! | `i^y` | `y` sorts as an `i` after all accented ones |
//! | `t+h=þ` | `þ` sorts as `th` |
//! | `a<ă*` | `ă` sorts before punctuation on the fourth level |
//! | `accents:…` | these marks sort first, in this order |
//! | `ignore:…` | these characters sort as punctuation |
//! | `alphabet:uk` | the rules begin with that language's first revision |
//! | `upper-first` | upper case sorts first |
//! | `forward`, `backward` | no accents are compared backwards, or those of Latin letters too |
//! | `forward:…` | the accents of these letters and of all contractions are not compared backwards |
//! | `cyrillic-first` | Cyrillic sorts before Latin |
//! | `pinyin` | Chinese characters sort as in `pinyin.txt` |
//! | `unmatched` | we cannot match the locale, and refuse it |

use super::weights::{AccentWeight, LetterWeight, WeightCalculator, Weights};
use super::{COMMON_WEIGHT, GlibcRelease};
use std::collections::BTreeMap;

const CORRECTIONS: &str = include_str!("corrections.txt");
/// The Chinese characters in the order in which `strcoll` sorts them under `zh_CN`.
const PINYIN_ORDER: &str = include_str!("pinyin.txt");
/// The rank of Cyrillic since glibc 2.28. Rank 1 lies between the digits and Latin.
const CYRILLIC_SCRIPT_RANK: u8 = 4;
const RELATIONS: [char; 5] = ['<', '>', '~', '^', '='];

/// The rules of one line of `corrections.txt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Correction(&'static str);

impl Correction {
    /// Returns the correction for a locale such as `lt_LT`, if it needs one.
    pub(in crate::collation) fn for_locale(locale: &str, release: GlibcRelease) -> Option<Correction> {
        let language = locale.split('_').next().unwrap_or(locale);
        let release = if release == GlibcRelease::V2_26 { "2.26" } else { "2.28" };
        CORRECTIONS.lines().find_map(|line| {
            let (names, rest) = line.split_once('\t')?;
            let (releases, rules) = rest.split_once('\t')?;
            let is_named = names.split(',').any(|name| name == language || name == locale);
            (is_named && [release, "both"].contains(&releases)).then_some(Correction(rules))
        })
    }

    pub(in crate::collation) fn is_unmatched(self) -> bool {
        self.has("unmatched")
    }

    pub(super) fn has(self, word: &str) -> bool {
        self.0.split(' ').any(|rule| rule == word)
    }

    /// Returns what follows `prefix` in the rule that begins with it.
    pub(super) fn argument(self, prefix: &str) -> Option<&'static str> {
        self.0.split(' ').find_map(|rule| rule.strip_prefix(prefix))
    }

    /// Applies the rules to the weights of all elements. Single characters stay in order, and before contractions.
    pub(super) fn apply(
        self,
        elements: Vec<(String, Weights)>,
        weigher: &WeightCalculator,
        release: GlibcRelease,
    ) -> Vec<(String, Weights)> {
        let mut order =
            CorrectedOrder { elements: BTreeMap::from_iter(elements), weigher, correction: self, release };
        for rule in self.0.split(' ').filter(|rule| rule.contains(RELATIONS)) {
            order.apply_chain(rule);
        }
        if self.has("pinyin") {
            order.sort_by_pinyin();
        }
        let mut elements = order.elements;
        if self.has("cyrillic-first") {
            let letters = elements.values_mut().flat_map(|weights| &mut weights.letters);
            letters.filter(|letter| letter.0 == CYRILLIC_SCRIPT_RANK).for_each(|letter| letter.0 = 1);
        }
        for c in self.argument("ignore:").unwrap_or_default().chars() {
            elements.insert(c.into(), Weights { has_backward_accents: true, ..Weights::default() });
        }
        let marks = self.argument("accents:").unwrap_or_default().chars();
        let marks = Vec::from_iter(marks.map(|mark| weigher.accent_weight(mark)));
        let (is_all_forward, forward_letters) = (self.has("forward"), self.argument("forward:"));
        for (text, weights) in &mut elements {
            let is_among =
                |letters: &str| text.chars().nth(1).is_some() || letters.contains(&text.to_lowercase());
            weights.has_backward_accents &= !is_all_forward && !forward_letters.is_some_and(is_among);
            for accent in &mut weights.accents {
                if let Some(at) = marks.iter().position(|mark| mark == accent) {
                    *accent = vec![0, at as u8];
                }
            }
        }
        let mut elements = Vec::from_iter(elements);
        elements.sort_by_key(|(text, _)| text.chars().nth(1).is_some());
        elements
    }
}

struct CorrectedOrder<'a> {
    elements: BTreeMap<String, Weights>,
    weigher: &'a WeightCalculator,
    correction: Correction,
    release: GlibcRelease,
}

impl CorrectedOrder<'_> {
    /// Applies a rule such as `z<æ~ä<ø`.
    fn apply_chain(&mut self, rule: &str) {
        let mut items = rule.split(RELATIONS);
        let anchor = items.next().unwrap_or_default().split('+');
        let anchor = Vec::from_iter(anchor.filter_map(|text| self.elements.get(text).cloned()));
        let Some(first) = anchor.first() else { return };
        let Some((script, bytes)) = first.letters.first() else { return };
        let mut letters = Vec::from_iter(anchor.iter().flat_map(|part| part.letters.clone()));
        for ((place, relation), item) in (1_u8..).zip(rule.matches(RELATIONS)).zip(items) {
            if matches!(relation, "<" | ">") {
                letters = vec![(*script, [&bytes[..], &[u8::MAX, place]].concat())];
            }
            if relation == ">" {
                self.move_letter(item, &letters[0]);
                continue;
            }
            let mut accents = vec![AccentWeight::new(); letters.len()];
            let variant = vec![u8::MAX, u8::MAX, place];
            if relation == "^" {
                accents.fill(variant);
            } else if relation == "~" {
                // Before 2.28 a letter has only one weight on each level.
                accents.truncate(usize::from(self.release == GlibcRelease::V2_28));
                accents.push(variant);
            }
            let text = item.trim_end_matches('*');
            let weights = Weights {
                letters: letters.clone(),
                accents,
                has_backward_accents: first.has_backward_accents,
                is_tailored: true,
                sorts_before_punctuation: text != item && self.release == GlibcRelease::V2_28,
                ..Weights::default()
            };
            for (spelling, cases) in self.spellings(text) {
                self.elements.insert(spelling, Weights { cases, ..weights.clone() });
            }
        }
    }

    fn move_letter(&mut self, text: &str, to: &LetterWeight) {
        let Some(from) = self.elements.get(text).and_then(|weights| weights.letters.first().cloned()) else {
            return;
        };
        let letters = self.elements.values_mut().flat_map(|weights| &mut weights.letters);
        letters.filter(|letter| **letter == from).for_each(|letter| letter.clone_from(to));
    }

    /// Returns a text in every combination of lower and upper case, with its case weights.
    fn spellings(&self, text: &str) -> Vec<(String, Vec<u8>)> {
        let mut case_weights = [COMMON_WEIGHT, self.weigher.upper_case_weight];
        if self.correction.has("upper-first") {
            case_weights.reverse();
        }
        let mut all = vec![(String::new(), Vec::new())];
        for lower in text.chars() {
            let upper = match lower {
                'i' if self.correction.0.contains('ı') => Some('İ'),
                _ => lower.to_uppercase().next().filter(|upper| *upper != lower),
            };
            let forms = match upper {
                Some(upper) => vec![(lower, case_weights[0]), (upper, case_weights[1])],
                None => vec![(lower, COMMON_WEIGHT)],
            };
            all = all
                .iter()
                .flat_map(|(start, cases)| {
                    forms
                        .iter()
                        .map(move |(c, case)| (format!("{start}{c}"), [&cases[..], &[*case]].concat()))
                })
                .collect();
        }
        all
    }

    fn sort_by_pinyin(&mut self) {
        for (c, rank) in PINYIN_ORDER.lines().flat_map(str::chars).zip(0_u16..) {
            if let Some(letter) =
                self.elements.get_mut(&c.to_string()).and_then(|weights| weights.letters.first_mut())
            {
                letter.1 = rank.to_be_bytes().into();
            }
        }
    }
}
