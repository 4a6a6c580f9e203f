//! The sort orders of glibc's locales, before and since version 2.28. `docs/decisions/0097-glibc-orders.md` describes
//! how they were derived.
//!
//! A string is a sequence of collation *elements*, mostly single characters. Strings are compared by four levels of
//! element weights: letters, accents, case, and the positions of punctuation. Code points break ties.
//!
//! A sort key is the four levels concatenated. From the second level on, a run of the most common weight is encoded in
//! one byte. Most strings can be reconstructed from their levels. Any other string is appended to its key, after a zero
//! byte.
//!
//! Indexes store these keys and constraints rely on the order, so neither may ever change.

mod corrections;
mod language;
mod table;
mod weights;

pub(super) use corrections::Correction;
pub(super) use language::Language;
pub(super) use table::WeightTable;

use smallvec::SmallVec;
use std::cmp::Ordering;
use table::{BLANK_WEIGHT, CollationElement, FourthLevelWeight};

/// The glibc release whose order is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum GlibcRelease {
    V2_26,
    V2_28,
}

/// The byte that ends a sort key's first level, which holds the weights of the letters.
const END_OF_LETTER_WEIGHTS: u8 = 0x01;
/// The default weight, which is the most frequent one in a sort key. On the accent level it means an unaccented letter,
/// and on the case level it means lower case.
const COMMON_WEIGHT: u8 = 0;
/// The longest run of default ("common") weights that one sort key byte can encode.
const MAX_RUN_LENGTH: u8 = 32;
/// The base byte for run-length encoding in sort keys. A run of common weights that is followed by a lower weight, or
/// by the end of the level, is written as this value plus its length. Lower weights start with a byte below this value.
const RUN_BEFORE_LOWER_WEIGHT_BASE: u8 = 0x60;
/// The sort key byte that stands for a run of [`MAX_RUN_LENGTH`] default ("common") weights, when the run continues
/// after them.
const RUN_CONTINUATION_BYTE: u8 = RUN_BEFORE_LOWER_WEIGHT_BASE + MAX_RUN_LENGTH + 1;
/// The base byte for run-length encoding in sort keys. A run of common weights that is followed by a higher weight is
/// written as this value minus its length. Higher weights start with a byte above this value.
const RUN_BEFORE_HIGHER_WEIGHT_BASE: u8 = RUN_CONTINUATION_BYTE + MAX_RUN_LENGTH + 1;
const FIRST_ACCENT_BYTE: u8 = 0xB0;
/// The weight on a sort key's fourth level for a letter that its letter, accent and case weights do not identify
/// uniquely.
const VARIANT_LETTER_WEIGHT: u8 = 0xFE;
/// A placeholder on the fourth level of a sort key, for a collation element that has no weight at that level but still
/// occupies a position.
const PLACEHOLDER_WEIGHT: u8 = 0xFF;

/// Writes one level of a sort key, run-length encoding the most common weight.
struct SortKeyLevelWriter<'a> {
    key: &'a mut Vec<u8>,
    /// The length of the current run of default ("common") weights, which has not been written to the sort key yet.
    pending_run_length: usize,
}

impl SortKeyLevelWriter<'_> {
    fn take_run_length(&mut self) -> u8 {
        while self.pending_run_length > usize::from(MAX_RUN_LENGTH) {
            self.key.push(RUN_CONTINUATION_BYTE);
            self.pending_run_length -= usize::from(MAX_RUN_LENGTH);
        }
        std::mem::take(&mut self.pending_run_length) as u8
    }

    fn push_low_weight(&mut self, weight: &[u8]) {
        if let run @ 1.. = self.take_run_length() {
            self.key.push(RUN_BEFORE_LOWER_WEIGHT_BASE + run);
        }
        self.key.extend_from_slice(weight);
    }

    fn push_high_weight(&mut self, weight: &[u8]) {
        if let run @ 1.. = self.take_run_length() {
            self.key.push(RUN_BEFORE_HIGHER_WEIGHT_BASE - run);
        }
        self.key.extend_from_slice(weight);
    }

    #[inline]
    fn push_accents(&mut self, element: &CollationElement) {
        for &rank in &element.accent_ranks {
            match rank {
                0 => self.pending_run_length += 1,
                _ => self.push_high_weight(&[FIRST_ACCENT_BYTE + (rank / 255) as u8, 1 + (rank % 255) as u8]),
            }
        }
    }

    /// Ends a level of the sort key by writing the pending run of default ("common") weights. The level must contain no
    /// weight lower than the common weight.
    fn end_level(&mut self) {
        let run = self.take_run_length();
        self.key.push(RUN_BEFORE_LOWER_WEIGHT_BASE + run);
    }
}

impl WeightTable {
    /// Compares two strings. The result is the same as comparing their sort keys.
    pub(crate) fn compare(&self, a: &str, b: &str) -> Ordering {
        let mut same = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
        if same == a.len() && same == b.len() {
            return Ordering::Equal;
        }
        while same > 0 && !self.ends_collation_element(a.as_bytes()[same - 1]) {
            same -= 1;
        }
        self.primary_weights(&a[same..])
            .cmp(self.primary_weights(&b[same..]))
            .then_with(|| self.sort_key(a).cmp(&self.sort_key(b)))
    }

    /// Returns the first level of a string's sort key, which contains no zero bytes.
    #[inline]
    pub(crate) fn primary_weights(&self, text: &str) -> impl Iterator<Item = u8> {
        self.elements(text).flat_map(|element| element.letter_weights.iter().copied())
    }

    /// Returns a sort key, whose byte order is the collation order.
    pub(crate) fn sort_key(&self, text: &str) -> Vec<u8> {
        let mut key = Vec::with_capacity(text.len() + 24);
        let (mut elements, mut is_readable) = (SmallVec::<&CollationElement, 64>::new(), true);
        for element in self.elements(text) {
            match element.letter_weights[..] {
                [byte] => key.push(byte),
                ref bytes => key.extend_from_slice(bytes),
            }
            is_readable &= element.is_recoverable_from_sort_key;
            elements.push(element);
        }
        key.push(END_OF_LETTER_WEIGHTS);
        let mut level = SortKeyLevelWriter { key: &mut key, pending_run_length: 0 };
        write_accents(&elements, &mut level);
        for &case in elements.iter().flat_map(|element| &element.case_weights) {
            if case == COMMON_WEIGHT {
                level.pending_run_length += 1
            } else {
                level.push_high_weight(&[case])
            }
        }
        level.end_level();
        self.write_fourth_level(&elements, &mut level);
        if !is_readable {
            key.push(0);
            key.extend_from_slice(text.as_bytes());
        }
        key
    }

    fn write_fourth_level(&self, elements: &[&CollationElement], level: &mut SortKeyLevelWriter<'_>) {
        let weighted =
            elements.iter().rposition(|element| !matches!(element.fourth_level, FourthLevelWeight::None));
        for element in &elements[..weighted.map_or(0, |last| last + 1)] {
            match &element.fourth_level {
                FourthLevelWeight::Common => level.pending_run_length += 1,
                // Before 2.28 no letter has a fourth-level weight, so this is the common case.
                FourthLevelWeight::None if self.release == GlibcRelease::V2_26 => {
                    level.pending_run_length += 1
                }
                FourthLevelWeight::None => level.push_high_weight(&[PLACEHOLDER_WEIGHT]),
                FourthLevelWeight::LetterVariant => level.push_high_weight(&[VARIANT_LETTER_WEIGHT]),
                FourthLevelWeight::BelowCommon(weight) => level.push_low_weight(weight),
            }
        }
        level.push_low_weight(&[]);
    }

    /// Reconstructs the string from a sort key that contains no zero byte. Returns `None` if the key is corrupted.
    pub(crate) fn decode_sort_key(&self, key: &[u8]) -> Option<String> {
        let (mut letters, rest) = key.split_at(key.iter().position(|byte| *byte == END_OF_LETTER_WEIGHTS)?);
        let is_end = |byte: &u8| (RUN_BEFORE_LOWER_WEIGHT_BASE..RUN_CONTINUATION_BYTE).contains(byte);
        let rest = &rest[rest.iter().position(is_end)? + 1..];
        let (cases, positions) = rest.split_at(rest.iter().position(is_end)? + 1);
        let (mut cases, mut text) = (decode_run_lengths(cases), String::with_capacity(key.len()));
        for weight in decode_run_lengths(positions) {
            text.push(match weight {
                COMMON_WEIGHT | PLACEHOLDER_WEIGHT | BLANK_WEIGHT => {
                    self.read_letter(&mut letters, &mut cases)?
                }
                _ => self.punctuation_for_weight(weight)?,
            });
        }
        while !letters.is_empty() {
            text.push(self.read_letter(&mut letters, &mut cases)?);
        }
        Some(text)
    }
}

/// Writes the second level of a sort key, which holds the accents. Some characters have their accents compared
/// backwards, and glibc reads a run of them from last to first. glibc has two bugs in that step. They are reproduced
/// here because they decide the order of ordinary strings such as `1-2a` and `12a`.
fn write_accents(elements: &[&CollationElement], level: &mut SortKeyLevelWriter<'_>) {
    // The start of the run as glibc tracks it. glibc does not advance it past forward elements without accents.
    let (mut believed_start, mut start) = (0, 0);
    while let Some(first) = elements.get(start) {
        if !first.has_backward_accents {
            level.push_accents(first);
            start += 1;
            if !first.accent_ranks.is_empty() {
                believed_start = start;
            }
            continue;
        }
        let length = elements[start..].iter().take_while(|element| element.has_backward_accents).count();
        let next = elements.get(start + length);
        level.push_accents(elements[start + length - 1]);
        // If a forward element follows, glibc skips the second to last element of the run.
        let others = length.saturating_sub(1 + usize::from(next.is_some()));
        elements[believed_start..][..others].iter().rev().for_each(|element| level.push_accents(element));
        next.into_iter().for_each(|element| level.push_accents(element));
        start += length + 1;
        believed_start = start;
    }
    level.end_level();
}

/// Decodes the run-length encoding of one level of a sort key. Each weight on that level must take one byte.
fn decode_run_lengths(level: &[u8]) -> impl Iterator<Item = u8> {
    level.iter().flat_map(|&byte| {
        let (weight, count) = match byte {
            RUN_BEFORE_LOWER_WEIGHT_BASE..RUN_CONTINUATION_BYTE => {
                (COMMON_WEIGHT, byte - RUN_BEFORE_LOWER_WEIGHT_BASE)
            }
            RUN_CONTINUATION_BYTE => (COMMON_WEIGHT, MAX_RUN_LENGTH),
            _ if (RUN_CONTINUATION_BYTE..RUN_BEFORE_HIGHER_WEIGHT_BASE).contains(&byte) => {
                (COMMON_WEIGHT, RUN_BEFORE_HIGHER_WEIGHT_BASE - byte)
            }
            _ => (byte, 1),
        };
        std::iter::repeat_n(weight, count.into())
    })
}
