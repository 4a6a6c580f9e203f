//! The stems of recently seen words, shared by all sessions. Stemming is most of the work of indexing or highlighting
//! a text, and a few thousand words make up nearly all of any text.

use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use std::hash::BuildHasher;

/// The number of cells, of 64 bytes each. A word has one cell, and replaces the word that was there.
const CELL_COUNT: usize = 1 << 14;
/// Longer words and stems are not cached.
const MAX_WORD_BYTES: usize = 23;

static CELLS: [Mutex<Cell>; CELL_COUNT] =
    [const { Mutex::new(Cell { stemmer_id: 0, word: ShortText::EMPTY, stem: ShortText::EMPTY }) };
        CELL_COUNT];

struct Cell {
    stemmer_id: usize,
    word: ShortText,
    stem: ShortText,
}

#[derive(Clone, Copy, PartialEq)]
struct ShortText {
    len: u8,
    bytes: [u8; MAX_WORD_BYTES],
}

/// Returns `stem(word)`, from the cache if possible. Stemmers with the same `stemmer_id` must give the same stems.
pub(super) fn cached_stem(
    stemmer_id: usize,
    mut word: String,
    stem: impl FnOnce(String) -> String,
) -> String {
    let Some(key) = ShortText::new(&word).filter(|key| key.len > 0) else { return stem(word) };
    let cell = &CELLS[FxBuildHasher.hash_one((stemmer_id, &word)) as usize % CELL_COUNT];
    // Stemming is cheaper than waiting for a cell.
    let known = cell
        .try_lock()
        .filter(|cell| cell.stemmer_id == stemmer_id && cell.word == key)
        .map(|cell| cell.stem);
    if let Some(known) = known.as_ref().and_then(ShortText::as_str) {
        known.clone_into(&mut word);
        return word;
    }
    let found = stem(word);
    if let (Some(stem), Some(mut cell)) = (ShortText::new(&found), cell.try_lock()) {
        *cell = Cell { stemmer_id, word: key, stem };
    }
    found
}

impl ShortText {
    const EMPTY: ShortText = ShortText { len: 0, bytes: [0; MAX_WORD_BYTES] };

    fn new(text: &str) -> Option<Self> {
        let mut bytes = [0; MAX_WORD_BYTES];
        bytes.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        Some(ShortText { len: text.len() as u8, bytes })
    }

    fn as_str(&self) -> Option<&str> {
        str::from_utf8(&self.bytes[..usize::from(self.len)]).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_stemmers_that_share_cells_keep_their_own_stems() {
        let stem = |id: usize, word: &str| format!("{}{id}", &word[word.len() / 2..]);
        for _ in 0..2 {
            for (number, id) in (0..CELL_COUNT).flat_map(|number| [(number, usize::MAX), (number, 0)]) {
                let word = format!("{number:0width$}", width = number % (2 * MAX_WORD_BYTES));
                let found = cached_stem(id, word.clone(), |word| stem(id % 10, &word));
                assert_eq!(found, stem(id % 10, &word));
            }
        }
    }
}
