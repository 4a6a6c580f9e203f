//! Chooses the tokens that a headline shows. The ranges of tokens that satisfy the query (covers) are shortened or
//! extended to fit the length limits, and those with the most query matches are picked.

use super::{HeadlineToken, Kind, Limits};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) struct Excerpts<'a> {
    pieces: &'a [HeadlineToken<'a>],
    limits: Limits,
    /// Prefix sums: the number of words before each token and before the end. `hits_before` does the same for query
    /// matches.
    words_before: Vec<usize>,
    hits_before: Vec<usize>,
}

impl<'a> Excerpts<'a> {
    pub(super) fn new(pieces: &'a [HeadlineToken<'a>], limits: Limits) -> Self {
        let sums = |counts: fn(&HeadlineToken<'a>) -> bool| {
            let mut sums = vec![0];
            pieces.iter().for_each(|piece| sums.push(sums[sums.len() - 1] + usize::from(counts(piece))));
            sums
        };
        Excerpts {
            pieces,
            limits,
            words_before: sums(HeadlineToken::is_word),
            hits_before: sums(HeadlineToken::is_hit),
        }
    }

    /// Returns, for each token, whether it is shown.
    pub(super) fn choose(&self, covers: &[Range<usize>]) -> Vec<bool> {
        let mut shown = vec![false; self.pieces.len()];
        if self.limits.max_fragments > 0 && !covers.is_empty() {
            self.show_fragments(covers, &mut shown);
            return shown;
        }
        let best =
            covers.iter().map(|cover| (self.fit_cover(cover), cover)).min_by_key(|(excerpt, cover)| {
                Reverse((excerpt.end >= cover.end, self.hits(excerpt), self.is_good_edge(excerpt.end - 1)))
            });
        shown[best.map_or(0..self.forward(0, self.limits.min_words), |(excerpt, _)| excerpt)].fill(true);
        shown
    }

    /// Adjusts a range of tokens that satisfies the query to the headline's length limits, when it is the only excerpt.
    /// The range is extended at its end, and at its start only if the text ends too soon.
    fn fit_cover(&self, cover: &Range<usize>) -> Range<usize> {
        let Limits { min_words, max_words, .. } = self.limits;
        let (least, most) = (self.forward(cover.start, min_words), self.forward(cover.start, max_words));
        if self.words(cover) >= max_words {
            // As in PostgreSQL, a cut point is judged by the token after it.
            let (mut end, mut judged, mut words) = (most, most.min(cover.end - 1), max_words);
            while words > min_words && !self.is_good_edge(judged) {
                words -= usize::from(self.pieces[judged].is_word());
                (end, judged) = (judged, judged - 1);
            }
            return cover.start..end;
        }
        let end = (least.max(cover.end)..most).find(|end| self.is_good_edge(end - 1)).unwrap_or(most);
        if self.words(&(cover.start..end)) >= min_words {
            return cover.start..end;
        }
        let earliest = self.backward(end, max_words);
        (earliest..=self.backward(end, min_words)).rfind(|at| self.is_good_edge(*at)).unwrap_or(earliest)..end
    }

    fn show_fragments(&self, covers: &[Range<usize>], shown: &mut [bool]) {
        let (mut fragments, mut seen) = (Vec::new(), BTreeSet::new());
        for cover in covers {
            let mut start = cover.start;
            while start < cover.end && seen.insert((start, cover.end)) {
                let fragment = self.first_fragment(start..cover.end);
                start = fragment.range.end;
                fragments.push(fragment);
            }
        }
        fragments.sort_by_key(|fragment| Reverse((fragment.hits, fragment.spare_words)));
        let mut left = self.limits.max_fragments;
        for fragment in fragments {
            if left > 0 && !shown[fragment.range.clone()].contains(&true) {
                let widened = self.extend_fragment(&fragment, shown);
                shown[widened].fill(true);
                left -= 1;
            }
        }
    }

    /// Returns the longest leading part of the token range `rest` that fits in one headline fragment, and that starts
    /// and ends at a query match.
    fn first_fragment(&self, rest: Range<usize>) -> Fragment {
        let is_hit = |at: &usize| self.pieces[*at].is_hit();
        let start = rest.clone().find(is_hit).unwrap_or(rest.end - 1);
        let counted = start..self.forward(start, self.limits.max_words).min(rest.end);
        let (hits, spare_words) = (self.hits(&counted), self.limits.max_words - self.words(&counted));
        if counted.end + 1 >= rest.end {
            return Fragment { range: start..rest.end, hits, spare_words };
        }
        let end = (start..=counted.end).rfind(is_hit).unwrap_or(start) + 1;
        Fragment { range: start..end, hits, spare_words: spare_words + self.words(&(end..counted.end + 1)) }
    }

    /// Extends a headline fragment with surrounding words, as far as the word limit allows. Up to half of the added
    /// words come before it, and the others after it.
    fn extend_fragment(&self, fragment: &Fragment, shown: &[bool]) -> Range<usize> {
        let (Range { start, end }, spare) = (fragment.range.clone(), fragment.spare_words);
        let is_free = |at: &usize| !shown[*at] || self.pieces[*at].is_repeat;
        let farthest = |outwards: &mut dyn Iterator<Item = usize>| {
            outwards.take_while(is_free).filter(|at| self.is_good_edge(*at)).last()
        };
        let first = farthest(&mut (self.backward(start, spare / 2)..start).rev()).unwrap_or(start);
        let last = farthest(&mut (end..self.forward(end, spare - self.words(&(first..start)))));
        first..last.map_or(end, |last| last + 1)
    }

    /// Whether an excerpt may begin or end with this token. Short words, numbers and punctuation are avoided, unless
    /// they match the query.
    fn is_good_edge(&self, at: usize) -> bool {
        use Kind::*;
        let piece = &self.pieces[at];
        let says_little =
            matches!(piece.kind, Scientific | Version | Decimal | Signed | Unsigned | Protocol | Entity);
        piece.is_hit() || piece.is_word() && !says_little && piece.text.len() > self.limits.short_bytes
    }

    fn words(&self, range: &Range<usize>) -> usize {
        self.words_before[range.end] - self.words_before[range.start]
    }

    fn hits(&self, range: &Range<usize>) -> usize {
        self.hits_before[range.end] - self.hits_before[range.start]
    }

    /// Returns the index just past `words` words from `start`, or the end of the text.
    fn forward(&self, start: usize, words: usize) -> usize {
        let wanted = self.words_before[start] + words;
        self.words_before.partition_point(|before| *before < wanted).clamp(start, self.pieces.len())
    }

    /// Returns the index `words` words before `end`, or the start of the text.
    fn backward(&self, end: usize, words: usize) -> usize {
        self.words_before[..=end]
            .partition_point(|before| before + words <= self.words_before[end])
            .saturating_sub(1)
    }
}

struct Fragment {
    range: Range<usize>,
    hits: usize,
    spare_words: usize,
}
