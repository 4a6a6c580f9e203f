//! The sort orders of glibc's locales, before and since version 2.28. Decision 97 describes how they were derived.
//!
//! A string is a sequence of collation *elements*, mostly single characters. Strings are compared by four levels of
//! element weights: letters, accents, case, and the positions of punctuation. Code points break ties.
//!
//! A sort key is the four levels concatenated. From the second level on, a run of the most common weight is encoded in
//! one byte. Most strings can be reconstructed from their levels. The others are appended to the key, after a zero
//! byte.
//!
//! Indexes store these keys and constraints rely on the order, so neither may ever change.

mod language;
mod table;
mod weights;

pub(super) use language::Language;
pub(super) use table::Table;

use smallvec::SmallVec;
use std::cmp::Ordering;
use table::{BLANK, Element, FourthLevelWeight};

/// The glibc release whose order is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Release {
    V2_26,
    V2_28,
}

/// The byte that ends a sort key's first level, which holds the weights of the letters.
const END_OF_LETTERS: u8 = 0x01;
/// The most common weight in a sort key: that of an unaccented letter on the accent level, and of lower case on the
/// case level.
const COMMON: u8 = 0;
/// The longest run of common weights that one byte can encode.
const MAX_RUN: u8 = 32;
/// The base byte for run-length encoding in sort keys. A run of common weights that is followed by a lower weight, or
/// by the end of the level, is written as this value plus its length. Lower weights start with a byte below this value.
const RUN_BEFORE_LOWER: u8 = 0x60;
/// The sort key byte that stands for [`MAX_RUN_LENGTH`] common weights, when more common weights follow.
const RUN_CONTINUED: u8 = RUN_BEFORE_LOWER + MAX_RUN + 1;
/// The base byte for run-length encoding in sort keys. A run of common weights that is followed by a higher weight is
/// written as this value minus its length. Higher weights start with a byte above this value.
const RUN_BEFORE_HIGHER: u8 = RUN_CONTINUED + MAX_RUN + 1;
const FIRST_ACCENT: u8 = 0xB0;
/// The fourth-level weight of a letter that the first three levels do not identify.
const VARIANT: u8 = 0xFE;
/// The fourth-level placeholder for an element that has no weight at that level but still occupies a position.
const UNWEIGHTED: u8 = 0xFF;

/// Writes one level of a sort key, run-length encoding the most common weight.
struct LevelWriter<'a> {
    key: &'a mut Vec<u8>,
    /// The number of common weights that have not been written yet.
    run: usize,
}

impl LevelWriter<'_> {
    fn take_run(&mut self) -> u8 {
        while self.run > usize::from(MAX_RUN) {
            self.key.push(RUN_CONTINUED);
            self.run -= usize::from(MAX_RUN);
        }
        std::mem::take(&mut self.run) as u8
    }

    fn push_lower(&mut self, weight: &[u8]) {
        if let run @ 1.. = self.take_run() {
            self.key.push(RUN_BEFORE_LOWER + run);
        }
        self.key.extend_from_slice(weight);
    }

    fn push_higher(&mut self, weight: &[u8]) {
        if let run @ 1.. = self.take_run() {
            self.key.push(RUN_BEFORE_HIGHER - run);
        }
        self.key.extend_from_slice(weight);
    }

    #[inline]
    fn push_accents(&mut self, element: &Element) {
        for &rank in &element.accents {
            match rank {
                0 => self.run += 1,
                _ => self.push_higher(&[FIRST_ACCENT + (rank / 255) as u8, 1 + (rank % 255) as u8]),
            }
        }
    }

    /// Writes the pending run of common weights to end a level. The level must contain no weight below the common one.
    fn end(&mut self) {
        let run = self.take_run();
        self.key.push(RUN_BEFORE_LOWER + run);
    }
}

impl Table {
    /// Compares two strings. The result is the same as comparing their sort keys.
    pub(crate) fn compare(&self, a: &str, b: &str) -> Ordering {
        let mut same = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
        if same == a.len() && same == b.len() {
            return Ordering::Equal;
        }
        while same > 0 && !self.ends_element(a.as_bytes()[same - 1]) {
            same -= 1;
        }
        self.primary_weights(&a[same..])
            .cmp(self.primary_weights(&b[same..]))
            .then_with(|| self.sort_key(a).cmp(&self.sort_key(b)))
    }

    /// Returns the first level of a string's sort key, which contains no zero bytes.
    #[inline]
    pub(crate) fn primary_weights(&self, text: &str) -> impl Iterator<Item = u8> {
        self.elements(text).flat_map(|element| element.letters.iter().copied())
    }

    /// Returns a sort key, whose byte order is the collation order.
    pub(crate) fn sort_key(&self, text: &str) -> Vec<u8> {
        let mut key = Vec::with_capacity(text.len() + 24);
        let (mut elements, mut is_readable) = (SmallVec::<[&Element; 64]>::new(), true);
        for element in self.elements(text) {
            match element.letters[..] {
                [byte] => key.push(byte),
                ref bytes => key.extend_from_slice(bytes),
            }
            is_readable &= element.is_decodable;
            elements.push(element);
        }
        key.push(END_OF_LETTERS);
        let mut level = LevelWriter { key: &mut key, run: 0 };
        write_accents(&elements, &mut level);
        for &case in elements.iter().flat_map(|element| &element.cases) {
            if case == COMMON { level.run += 1 } else { level.push_higher(&[case]) }
        }
        level.end();
        self.write_positions(&elements, &mut level);
        if !is_readable {
            key.push(0);
            key.extend_from_slice(text.as_bytes());
        }
        key
    }

    fn write_positions(&self, elements: &[&Element], level: &mut LevelWriter<'_>) {
        let weighted =
            elements.iter().rposition(|element| !matches!(element.fourth, FourthLevelWeight::None));
        for element in &elements[..weighted.map_or(0, |last| last + 1)] {
            match &element.fourth {
                FourthLevelWeight::Common => level.run += 1,
                // Before 2.28 no letter has a fourth-level weight, so this is the common case.
                FourthLevelWeight::None if self.release == Release::V2_26 => level.run += 1,
                FourthLevelWeight::None => level.push_higher(&[UNWEIGHTED]),
                FourthLevelWeight::Variant => level.push_higher(&[VARIANT]),
                FourthLevelWeight::Lower(weight) => level.push_lower(weight),
            }
        }
        level.push_lower(&[]);
    }

    /// Reconstructs the string from a sort key that contains no zero byte. Returns `None` if the key is corrupted.
    pub(crate) fn read_key(&self, key: &[u8]) -> Option<String> {
        let (mut letters, rest) = key.split_at(key.iter().position(|byte| *byte == END_OF_LETTERS)?);
        let is_end = |byte: &u8| (RUN_BEFORE_LOWER..RUN_CONTINUED).contains(byte);
        let rest = &rest[rest.iter().position(is_end)? + 1..];
        let (cases, positions) = rest.split_at(rest.iter().position(is_end)? + 1);
        let (mut cases, mut text) = (expand_runs(cases), String::with_capacity(key.len()));
        for weight in expand_runs(positions) {
            text.push(match weight {
                COMMON | UNWEIGHTED | BLANK => self.read_letter(&mut letters, &mut cases)?,
                _ => self.punctuation(weight)?,
            });
        }
        while !letters.is_empty() {
            text.push(self.read_letter(&mut letters, &mut cases)?);
        }
        Some(text)
    }
}

/// Writes the second level of a sort key, which holds the accents. Where consecutive elements have their accents
/// compared backwards, glibc reads them from last to first. It has two bugs there, reproduced here because they decide
/// the order of ordinary strings such as `1-2a` and `12a`.
fn write_accents(elements: &[&Element], level: &mut LevelWriter<'_>) {
    // The start of the run as glibc tracks it. glibc does not advance it past forward elements without accents.
    let (mut believed_start, mut start) = (0, 0);
    while let Some(first) = elements.get(start) {
        if !first.is_backward {
            level.push_accents(first);
            start += 1;
            if !first.accents.is_empty() {
                believed_start = start;
            }
            continue;
        }
        let length = elements[start..].iter().take_while(|element| element.is_backward).count();
        let next = elements.get(start + length);
        level.push_accents(elements[start + length - 1]);
        // If a forward element follows, glibc skips the second to last element of the run.
        let others = length.saturating_sub(1 + usize::from(next.is_some()));
        elements[believed_start..][..others].iter().rev().for_each(|element| level.push_accents(element));
        next.into_iter().for_each(|element| level.push_accents(element));
        start += length + 1;
        believed_start = start;
    }
    level.end();
}

/// Decodes the run-length encoding of a level in which each weight takes one byte.
fn expand_runs(level: &[u8]) -> impl Iterator<Item = u8> {
    level.iter().flat_map(|&byte| {
        let (weight, count) = match byte {
            RUN_BEFORE_LOWER..RUN_CONTINUED => (COMMON, byte - RUN_BEFORE_LOWER),
            RUN_CONTINUED => (COMMON, MAX_RUN),
            _ if (RUN_CONTINUED..RUN_BEFORE_HIGHER).contains(&byte) => (COMMON, RUN_BEFORE_HIGHER - byte),
            _ => (byte, 1),
        };
        std::iter::repeat_n(weight, count.into())
    })
}
