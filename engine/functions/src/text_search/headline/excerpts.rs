//! Chooses the tokens that a headline shows. The ranges of tokens that satisfy the query (covers) are shortened or
//! extended to fit the length limits, and those with the most query matches are picked.

use super::{ExcerptLimits, HeadlineToken, Kind};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) struct ExcerptSelector<'a> {
    tokens: &'a [HeadlineToken<'a>],
    limits: ExcerptLimits,
    /// Prefix sums: for each token, and for the end of the text, the number of words before it. The next field,
    /// `hit_count_before_token`, counts query matches in the same way.
    word_count_before_token: Vec<usize>,
    hit_count_before_token: Vec<usize>,
}

impl<'a> ExcerptSelector<'a> {
    pub(super) fn new(tokens: &'a [HeadlineToken<'a>], limits: ExcerptLimits) -> Self {
        let sums = |counts: fn(&HeadlineToken<'a>) -> bool| {
            let mut sums = vec![0];
            tokens.iter().for_each(|piece| sums.push(sums[sums.len() - 1] + usize::from(counts(piece))));
            sums
        };
        ExcerptSelector {
            tokens,
            limits,
            word_count_before_token: sums(HeadlineToken::is_word),
            hit_count_before_token: sums(HeadlineToken::is_query_match),
        }
    }

    /// Returns, for each token, whether it is shown.
    pub(super) fn choose_shown_tokens(&self, covers: &[Range<usize>]) -> Vec<bool> {
        let mut shown = vec![false; self.tokens.len()];
        if self.limits.max_fragments > 0 && !covers.is_empty() {
            self.mark_fragments_shown(covers, &mut shown);
            return shown;
        }
        let best = covers.iter().map(|cover| (self.fit_cover_to_word_limits(cover), cover)).min_by_key(
            |(excerpt, cover)| {
                Reverse((
                    excerpt.end >= cover.end,
                    self.hit_count(excerpt),
                    self.is_good_endpoint(excerpt.end - 1),
                ))
            },
        );
        shown[best.map_or(0..self.skip_words_forward(0, self.limits.min_words), |(excerpt, _)| excerpt)]
            .fill(true);
        shown
    }

    /// Fits `cover`, a range of tokens that satisfies the query, to the length limits of a headline that has a single
    /// excerpt. A short range is extended at its end, and also at its start if the text ends too soon.
    fn fit_cover_to_word_limits(&self, cover: &Range<usize>) -> Range<usize> {
        let ExcerptLimits { min_words, max_words, .. } = self.limits;
        let (least, most) = (
            self.skip_words_forward(cover.start, min_words),
            self.skip_words_forward(cover.start, max_words),
        );
        if self.word_count(cover) >= max_words {
            // As in PostgreSQL, a cut point is judged by the token after it.
            let (mut end, mut judged, mut words) = (most, most.min(cover.end - 1), max_words);
            while words > min_words && !self.is_good_endpoint(judged) {
                words -= usize::from(self.tokens[judged].is_word());
                (end, judged) = (judged, judged - 1);
            }
            return cover.start..end;
        }
        let end = (least.max(cover.end)..most).find(|end| self.is_good_endpoint(end - 1)).unwrap_or(most);
        if self.word_count(&(cover.start..end)) >= min_words {
            return cover.start..end;
        }
        let earliest = self.skip_words_backward(end, max_words);
        (earliest..=self.skip_words_backward(end, min_words))
            .rfind(|at| self.is_good_endpoint(*at))
            .unwrap_or(earliest)..end
    }

    fn mark_fragments_shown(&self, covers: &[Range<usize>], shown: &mut [bool]) {
        let (mut fragments, mut seen) = (Vec::new(), BTreeSet::new());
        for cover in covers {
            let mut start = cover.start;
            while start < cover.end && seen.insert((start, cover.end)) {
                let fragment = self.first_fragment(start..cover.end);
                start = fragment.range.end;
                fragments.push(fragment);
            }
        }
        fragments.sort_by_key(|fragment| Reverse((fragment.hit_count, fragment.remaining_word_budget)));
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
        let is_hit = |at: &usize| self.tokens[*at].is_query_match();
        let start = rest.clone().find(is_hit).unwrap_or(rest.end - 1);
        let counted = start..self.skip_words_forward(start, self.limits.max_words).min(rest.end);
        let (hit_count, remaining_word_budget) =
            (self.hit_count(&counted), self.limits.max_words - self.word_count(&counted));
        if counted.end + 1 >= rest.end {
            return Fragment { range: start..rest.end, hit_count, remaining_word_budget };
        }
        let end = (start..=counted.end).rfind(is_hit).unwrap_or(start) + 1;
        Fragment {
            range: start..end,
            hit_count,
            remaining_word_budget: remaining_word_budget + self.word_count(&(end..counted.end + 1)),
        }
    }

    /// Extends a headline fragment with surrounding words, as far as the word limit allows. Up to half of the added
    /// words come before it, and the others after it.
    fn extend_fragment(&self, fragment: &Fragment, shown: &[bool]) -> Range<usize> {
        let (Range { start, end }, spare) = (fragment.range.clone(), fragment.remaining_word_budget);
        let is_free = |at: &usize| !shown[*at] || self.tokens[*at].is_repeat;
        let farthest = |outwards: &mut dyn Iterator<Item = usize>| {
            outwards.take_while(is_free).filter(|at| self.is_good_endpoint(*at)).last()
        };
        let first = farthest(&mut (self.skip_words_backward(start, spare / 2)..start).rev()).unwrap_or(start);
        let last =
            farthest(&mut (end..self.skip_words_forward(end, spare - self.word_count(&(first..start)))));
        first..last.map_or(end, |last| last + 1)
    }

    /// Whether an excerpt may begin or end with this token. Short words, numbers and punctuation are avoided, unless
    /// they match the query.
    fn is_good_endpoint(&self, at: usize) -> bool {
        use Kind::*;
        let piece = &self.tokens[at];
        let says_little =
            matches!(piece.kind, Scientific | Version | Decimal | Signed | Unsigned | Protocol | Entity);
        piece.is_query_match()
            || piece.is_word() && !says_little && piece.text.len() > self.limits.short_word_bytes
    }

    fn word_count(&self, range: &Range<usize>) -> usize {
        self.word_count_before_token[range.end] - self.word_count_before_token[range.start]
    }

    fn hit_count(&self, range: &Range<usize>) -> usize {
        self.hit_count_before_token[range.end] - self.hit_count_before_token[range.start]
    }

    /// Returns the index just past `words` words from `start`, or the end of the text.
    fn skip_words_forward(&self, start: usize, words: usize) -> usize {
        let wanted = self.word_count_before_token[start] + words;
        self.word_count_before_token
            .partition_point(|before| *before < wanted)
            .clamp(start, self.tokens.len())
    }

    /// Returns the token index that lies `words` words before the token `end`, or 0 if the text has too few words
    /// before it.
    fn skip_words_backward(&self, end: usize, words: usize) -> usize {
        self.word_count_before_token[..=end]
            .partition_point(|before| before + words <= self.word_count_before_token[end])
            .saturating_sub(1)
    }
}

struct Fragment {
    range: Range<usize>,
    hit_count: usize,
    remaining_word_budget: usize,
}
