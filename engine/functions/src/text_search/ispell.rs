//! Ispell dictionaries, which reduce inflected words to their stems and split compound words.

mod affixes;

use crate::text::unicode::CtypeRules;
use affixes::{
    Affix, AffixFlag, Affixes, COMPOUND_FIRST, COMPOUND_LAST, COMPOUND_MIDDLE, CompoundPositions,
    STANDALONE_WORD,
};
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;

const MAX_WORD_BYTES: usize = 256;
const MAX_COMPOUND_SPLITS: usize = 100;

pub(super) struct Ispell {
    affixes: Affixes,
    words: FxHashMap<String, (Vec<AffixFlag>, CompoundPositions)>,
}

impl Ispell {
    pub(super) fn parse(word_file: &str, affix_file: &str) -> PgResult<Ispell> {
        let (affixes, mut entries) = (Affixes::parse(affix_file)?, Vec::new());
        for entry in word_file.lines().filter_map(|line| line.split_ascii_whitespace().next()) {
            let (word, flags) = entry.split_once('/').unwrap_or((entry, ""));
            entries.push((CtypeRules::Unicode.lower_text(word), affixes.resolve_flag_alias(flags)?));
        }
        entries.sort_unstable();
        let mut words = FxHashMap::default();
        for homonyms in entries.chunk_by(|a, b| a.0 == b.0) {
            let flags = homonyms
                .iter()
                .map(|(_, written)| affixes.parse_flags(written))
                .collect::<PgResult<Vec<_>>>()?;
            let places = flags.iter().fold(0, |all, flags| all | affixes.allowed_compound_positions(flags));
            words.insert(homonyms[0].0.clone(), (flags.concat(), places));
        }
        Ok(Ispell { affixes, words })
    }

    /// Returns every analysis of a lower-case word, each as the list of stems that it consists of.
    pub(super) fn analyze_word(&self, word: &str) -> Vec<Vec<&str>> {
        if word.len() > MAX_WORD_BYTES {
            return Vec::new();
        }
        let mut readings =
            Vec::from_iter(self.stems(word, STANDALONE_WORD).into_iter().map(|stem| vec![stem]));
        if !self.affixes.compound_flags.is_empty() {
            readings.extend(self.compound_splits(word, COMPOUND_FIRST, &mut FxHashMap::default()));
        }
        readings
    }

    fn lookup_stem(&self, word: &str, flag: Option<AffixFlag>, place: CompoundPositions) -> Option<&str> {
        let (word, (flags, places)) = self.words.get_key_value(word)?;
        (places & place != 0 && flag.is_none_or(|flag| flags.contains(&flag))).then_some(word)
    }

    fn stems(&self, word: &str, place: CompoundPositions) -> Vec<&str> {
        let mut stems = Vec::from_iter(self.lookup_stem(word, None, place));
        self.collect_unprefixed_stems(word, false, place, &mut stems);
        for (head, tail) in split_points(word).rev() {
            for suffix in usable_affixes(self.affixes.suffixes.get(tail), place) {
                let stem = [head, &suffix.stripped_text].concat();
                let mut found = Vec::from_iter(self.lookup_stem(&stem, Some(suffix.flag), place));
                self.collect_unprefixed_stems(&stem, suffix.is_cross_product, place, &mut found);
                stems.extend(found.into_iter().filter(|_| suffix.applies_to(&stem)));
            }
        }
        stems.dedup();
        stems
    }

    fn collect_unprefixed_stems<'s>(
        &'s self,
        word: &str,
        crosses: bool,
        place: CompoundPositions,
        stems: &mut Vec<&'s str>,
    ) {
        for (head, tail) in split_points(word) {
            for prefix in usable_affixes(self.affixes.prefixes.get(head), place) {
                // As in PostgreSQL, a cross product of a prefix and a suffix does not require the stem to have the
                // prefix's flag.
                let flag = (!(crosses && prefix.is_cross_product)).then_some(prefix.flag);
                stems.extend(
                    self.lookup_stem(&[&prefix.stripped_text, tail].concat(), flag, place)
                        .filter(|stem| prefix.applies_to(stem)),
                );
            }
        }
    }

    /// Returns the ways to split `rest`, the remaining part of a compound word, into stems. `done` memoizes the results
    /// for shorter remainders, keyed by their length.
    #[recursive::recursive]
    fn compound_splits<'s>(
        &'s self,
        rest: &str,
        place: CompoundPositions,
        done: &mut FxHashMap<usize, Vec<Vec<&'s str>>>,
    ) -> Vec<Vec<&'s str>> {
        if let Some(found) = done.get(&rest.len()) {
            return found.clone();
        }
        let mut found = Vec::new();
        for (head, tail) in split_points(rest).filter(|(head, tail)| !head.is_empty() && !tail.is_empty()) {
            for stem in self.stems(head, place) {
                let tails = self
                    .compound_splits(tail, COMPOUND_MIDDLE, done)
                    .into_iter()
                    .take(MAX_COMPOUND_SPLITS - found.len());
                found.extend(tails.map(|tail| [vec![stem], tail].concat()));
            }
        }
        if place != COMPOUND_FIRST {
            found.extend(self.stems(rest, COMPOUND_LAST).into_iter().map(|stem| vec![stem]));
        }
        done.insert(rest.len(), found.clone());
        found
    }
}

fn split_points(word: &str) -> impl DoubleEndedIterator<Item = (&str, &str)> {
    (0..=word.len()).filter_map(|at| word.split_at_checked(at))
}

fn usable_affixes(affixes: Option<&Vec<Affix>>, place: CompoundPositions) -> impl Iterator<Item = &Affix> {
    affixes.into_iter().flatten().filter(move |affix| affix.compound_positions & place != 0)
}
