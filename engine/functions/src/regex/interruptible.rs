//! A regular expression search that can be cancelled. The search in the `regex-automata` crate cannot be, and at worst
//! takes time proportional to the text's length times the expression's size.

use super::{MAX_AUTOMATON_BYTES, too_complex_error};
use redoubt_error::PgResult;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::hir::Hir;

/// Interrupts are checked once per this many bytes of text. The number is small because one byte may require a pass
/// over the whole automaton.
pub(super) const BYTES_PER_INTERRUPT_CHECK: usize = 64;

/// An interruptible search for the leftmost match. It scans byte by byte, forward to find the match's end, and then
/// backward from there to find its start.
pub(super) struct InterruptibleSearch {
    forward: DfaScanner,
    backward: DfaScanner,
}

struct DfaScanner {
    dfa: DFA,
    cache: Cache,
}

impl InterruptibleSearch {
    pub(super) fn new(hir: &Hir) -> PgResult<Self> {
        Ok(Self { forward: DfaScanner::new(hir, false)?, backward: DfaScanner::new(hir, true)? })
    }

    /// Where the leftmost match at or after a byte offset starts.
    pub(super) fn leftmost_match_start(&mut self, text: &str, from: usize) -> PgResult<Option<usize>> {
        let Self { forward, backward } = self;
        let input = Input::new(text).span(from..text.len());
        let state =
            forward.dfa.start_state_forward(&mut forward.cache, &input).map_err(|_| too_complex_error())?;
        let Some(length) = forward.longest_match_len(state, text.as_bytes()[from..].iter(), None)? else {
            return Ok(None);
        };
        let (before, matched) = text.as_bytes()[..from + length].split_at(from);
        let input = Input::new(text).span(from..from + length).anchored(Anchored::Yes);
        let state =
            backward.dfa.start_state_reverse(&mut backward.cache, &input).map_err(|_| too_complex_error())?;
        let back = backward.longest_match_len(state, matched.iter().rev(), before.last().copied())?;
        Ok(Some(from + length - back.ok_or_else(too_complex_error)?))
    }
}

impl DfaScanner {
    fn new(hir: &Hir, is_reverse: bool) -> PgResult<Self> {
        let config = thompson::Config::new()
            .nfa_size_limit(Some(MAX_AUTOMATON_BYTES))
            .which_captures(WhichCaptures::None)
            .reverse(is_reverse);
        let nfa = thompson::Compiler::new()
            .configure(config)
            .build_from_hir(hir)
            .map_err(|_| too_complex_error())?;
        let kind = if is_reverse { MatchKind::All } else { MatchKind::LeftmostFirst };
        let config = DFA::config().match_kind(kind).skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(|_| too_complex_error())?;
        Ok(Self { cache: dfa.create_cache(), dfa })
    }

    /// Runs the DFA over `bytes`, and returns the number of bytes up to the end of the last match found. `beyond` is
    /// the byte that follows `bytes`, or `None` at the end of the text.
    fn longest_match_len<'a>(
        &mut self,
        mut state: LazyStateID,
        bytes: impl ExactSizeIterator<Item = &'a u8>,
        beyond: Option<u8>,
    ) -> PgResult<Option<usize>> {
        let (Self { dfa, cache }, count, mut longest) = (self, bytes.len(), None);
        for (at, &byte) in bytes.enumerate() {
            if at.is_multiple_of(BYTES_PER_INTERRUPT_CHECK) {
                crate::interrupts::check()?;
            }
            // The DFA reports a match one byte late.
            state = dfa.next_state(cache, state, byte).map_err(|_| too_complex_error())?;
            if state.is_match() {
                longest = Some(at);
            } else if state.is_dead() {
                return Ok(longest);
            }
        }
        let last = match beyond {
            Some(byte) => dfa.next_state(cache, state, byte),
            None => dfa.next_eoi_state(cache, state),
        };
        Ok(if last.map_err(|_| too_complex_error())?.is_match() { Some(count) } else { longest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regex_automata::meta;

    #[test]
    fn interruptible_search_matches_the_regex_library() {
        let patterns =
            ["", "a", "^a", "b$", "(?m)^b", "(?m)a$", "a|ab|b+c", "é*", "[^a]+é", "a*?b", "$", "(a|b)*c"];
        let texts = ["", "a", "ab", "cab\nba\nb", "ééabé", "bbbc", "xyz", "a\n"];
        for (pattern, text) in patterns.iter().flat_map(|pattern| texts.map(|text| (pattern, text))) {
            let hir = regex_syntax::parse(pattern).unwrap();
            let library = meta::Builder::new().build_from_hir(&hir).unwrap();
            let mut search = InterruptibleSearch::new(&hir).unwrap();
            for from in (0..=text.len()).filter(|from| text.is_char_boundary(*from)) {
                let expect =
                    library.search(&Input::new(text).span(from..text.len())).map(|found| found.start());
                assert_eq!(
                    search.leftmost_match_start(text, from).unwrap(),
                    expect,
                    "{pattern:?} in {text:?} from {from}"
                );
            }
        }
    }
}
