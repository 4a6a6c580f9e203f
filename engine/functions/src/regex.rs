//! Matching of PostgreSQL's regular expressions: the leftmost match, of the length that the whole expression prefers,
//! with groups assigned from the left.
//!
//! An expression is compiled to automata (crate `regex-automata`): one for the whole and, on demand, one for each
//! subexpression. A search finds where the leftmost match starts, and an automaton run from there finds all its
//! possible ends. Groups are found by *dissecting* the matched text among the subexpressions: each takes as much (or as
//! little) as it prefers while still allowing the rest to match, earlier ones first. Automata cannot evaluate
//! lookaround and back references, so they treat them as always satisfied, and dissection checks them.

pub(crate) mod basic;
pub(crate) mod bracket;
pub(crate) mod functions;
mod greedy;
mod interruptible;
mod long_patterns;
pub(crate) mod parse;
pub(crate) mod required_literals;
mod submatch;
pub(crate) mod syntax_tree;

use crate::regex::greedy::GreedyMatcher;
use crate::regex::interruptible::{BYTES_PER_INTERRUPT_CHECK, InterruptibleSearch};
use crate::regex::parse::{Flags, invalid_regex_error, parse};
use crate::regex::submatch::SubmatchSearch;
use crate::regex::syntax_tree::{Greediness, Node, NodeId, SyntaxTree};
use redoubt_error::PgResult;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::prefilter::Prefilter;
use regex_automata::{Anchored, Input, MatchKind, meta};
use regex_syntax::hir::{Class, Hir, Look, Repetition};
use rustc_hash::FxHashMap;
use std::cell::{OnceCell, RefCell};
use std::ops::Range;
use std::rc::Rc;

/// Automata larger than this are rejected.
const MAX_AUTOMATON_BYTES: usize = 20 << 20;

/// The maximum number of compiled expressions cached per thread.
const MAX_CACHED_REGEXES: usize = 64;

/// The maximum total size of a thread's cached expressions. A thread outlives its statements, so no statement's memory
/// limit could reclaim this memory.
const MAX_CACHED_BYTES: usize = 8 << 20;

/// The approximate memory needed to compile one byte of a pattern.
const COMPILE_BYTES_PER_PATTERN_BYTE: usize = 200;

/// The threshold for using the `regex-automata` search, which cannot be interrupted. That search is used if the text's
/// size times the automata's size is at most this value. It then takes some tens of milliseconds at worst.
const MAX_UNINTERRUPTIBLE_WORK: usize = 1 << 28;

/// A match: the range of the whole match, and of each group that participated.
#[derive(Clone, Debug)]
pub(crate) struct Match {
    pub(crate) whole_match_range: Range<usize>,
    pub(crate) groups: Vec<Option<Range<usize>>>,
}

/// A compiled expression. It belongs to one thread.
pub(crate) struct Regex {
    tree: SyntaxTree,
    /// The approximate memory used by the expression and its pattern, before any search.
    memory_bytes: usize,
    /// The `regex-automata` matcher that finds whether and where a match starts. It cannot be interrupted, and it
    /// treats lookahead and lookbehind constraints as always satisfied.
    prefilter_matcher: meta::Regex,
    /// The maximum length of a text that is searched with the uninterruptible `prefilter_matcher`. Longer texts use the
    /// interruptible search.
    max_fast_search_text_bytes: usize,
    /// The interruptible search used for long texts, built on first use. It is `None` if the pattern is a list of words
    /// that is too large for an automaton. `prefilter_matcher` matches such a list in one pass.
    interruptible_search: OnceCell<Option<RefCell<InterruptibleSearch>>>,
    is_dfa_match_exact: bool,
    /// Whether every match ends at the end of the text.
    is_anchored_at_end: bool,
    /// A fast path for finding capture groups without backtracking. It is tried first if the expression is a simple
    /// sequence of parts.
    greedy_matcher: Option<GreedyMatcher>,
    automata: RefCell<FxHashMap<(NodeId, usize), Rc<Automaton>>>,
}

/// An automaton that finds all possible ends of a match from a given start.
struct Automaton {
    dfa: DFA,
    cache: RefCell<Cache>,
}

pub(crate) fn too_complex_error() -> redoubt_error::PgError {
    invalid_regex_error("regular expression is too complex")
}

/// Evaluates the operator `~` under the collation `"C"`.
///
/// # Errors
/// Fails if the expression is malformed or too complex.
pub fn regex_is_match(pattern: &str, text: &str) -> PgResult<bool> {
    compile(pattern, Flags::DEFAULT, None)?.is_match(text)
}

/// Compiles a regular expression, or reuses a compiled one from this thread's cache or from the current statement's
/// cache in `env`.
///
/// # Errors
/// `2201B` for malformed or too large expressions, `0A000` for syntax that is not supported.
pub(crate) fn compile(pattern: &str, flags: Flags, env: Option<&dyn crate::Env>) -> PgResult<Rc<Regex>> {
    thread_local! {
        static CACHE: RefCell<Vec<(String, Flags, Rc<Regex>)>> = const { RefCell::new(Vec::new()) };
    }
    CACHE.with_borrow_mut(|cache| {
        if let Some(at) = cache.iter().position(|(known, with, _)| known == pattern && *with == flags) {
            // The most recently used comes first.
            cache[..=at].rotate_right(1);
            return Ok(cache[0].2.clone());
        }
        let regex = match env {
            Some(env) => long_patterns::compile(pattern, flags, env)?,
            None => Rc::new(Regex::new(pattern, flags)?),
        };
        // DataFusion's threads have no statement cache to hold a larger expression, and would recompile it for every
        // row.
        if regex.memory_bytes <= MAX_CACHED_BYTES || env.is_some_and(|env| env.statement_cache().is_none()) {
            let mut bytes = regex.memory_bytes;
            cache.truncate(MAX_CACHED_REGEXES - 1);
            cache.retain(|(.., known)| {
                bytes += known.memory_bytes;
                bytes <= MAX_CACHED_BYTES
            });
            cache.insert(0, (pattern.to_owned(), flags, regex.clone()));
        }
        Ok(regex)
    })
}

impl Regex {
    fn new(pattern: &str, flags: Flags) -> PgResult<Self> {
        crate::memory::check_allocation(
            pattern.len().min(syntax_tree::MAX_NODES) * COMPILE_BYTES_PER_PATTERN_BYTE,
        )?;
        let tree = parse(pattern, flags)?;
        let hir = to_regex_hir(&tree, tree.root, false);
        crate::interrupts::check_interrupts_if_memory_use_is_high()?;
        // The library builds an automaton for each direction without checking memory, so reserve for both now.
        crate::memory::check_allocation(
            2 * (tree.nodes.len() * COMPILE_BYTES_PER_PATTERN_BYTE).min(2 * MAX_AUTOMATON_BYTES),
        )?;
        let config = meta::Config::new().nfa_size_limit(Some(MAX_AUTOMATON_BYTES));
        let fast_search =
            meta::Builder::new().configure(config).build_from_hir(&hir).map_err(|_| too_complex_error())?;
        let is_exact_as_dfa = tree.can_match_with_dfa(tree.root);
        let is_anchored_at_end = hir.properties().look_set_suffix().contains(Look::End);
        let max_fast_search_bytes = MAX_UNINTERRUPTIBLE_WORK / fast_search.memory_usage().max(1);
        let (interruptible_search, automata) = Default::default();
        let greedy_matcher = if tree.groups.is_empty() { None } else { GreedyMatcher::new(&tree) };
        Ok(Regex {
            memory_bytes: pattern.len() + 2 * size_of_val(tree.nodes.as_slice()) + fast_search.memory_usage(),
            tree,
            prefilter_matcher: fast_search,
            max_fast_search_text_bytes: max_fast_search_bytes,
            interruptible_search,
            is_dfa_match_exact: is_exact_as_dfa,
            is_anchored_at_end,
            greedy_matcher,
            automata,
        })
    }

    /// Returns where the automaton's leftmost match starts, searching from the byte offset `from`.
    fn leftmost_match_start(&self, text: &str, from: usize) -> PgResult<Option<usize>> {
        let make = || {
            InterruptibleSearch::new(&to_regex_hir(&self.tree, self.tree.root, false)).ok().map(RefCell::new)
        };
        if text.len() - from > self.max_fast_search_text_bytes
            && let Some(stepping) = self.interruptible_search.get_or_init(make)
        {
            return stepping.borrow_mut().leftmost_match_start(text, from);
        }
        Ok(self.prefilter_matcher.search(&Input::new(text).span(from..text.len())).map(|found| found.start()))
    }

    /// Number of capturing groups.
    pub(crate) fn group_count(&self) -> usize {
        self.tree.groups.len()
    }

    /// True when the expression matches anywhere in the text.
    ///
    /// # Errors
    /// `2201B` when the expression is too complex.
    pub(crate) fn is_match(&self, text: &str) -> PgResult<bool> {
        if self.is_dfa_match_exact && text.len() <= self.max_fast_search_text_bytes {
            return Ok(self.prefilter_matcher.is_match(text));
        }
        if self.is_dfa_match_exact {
            return Ok(self.leftmost_match_start(text, 0)?.is_some());
        }
        Ok(self.find(text, 0, false)?.is_some())
    }

    /// Finds the leftmost match at or after a byte offset. Groups are found only if `with_groups` is set.
    ///
    /// # Errors
    /// `2201B` when the expression is too complex.
    pub(crate) fn find(&self, text: &str, from: usize, with_groups: bool) -> PgResult<Option<Match>> {
        let greedily =
            |whole| self.greedy_matcher.as_ref().filter(|_| with_groups)?.find_capture_groups(text, whole);
        // Try matching the whole remaining text: no match could start earlier or be longer.
        if self.is_anchored_at_end
            && from <= text.len()
            && let Some(found) = greedily(from..text.len())
        {
            return Ok(Some(found));
        }
        let mut from = from;
        while from <= text.len() {
            let Some(start) = self.leftmost_match_start(text, from)? else { return Ok(None) };
            let mut ends = if self.is_anchored_at_end {
                vec![text.len()]
            } else {
                self.automaton_for_node(self.tree.root, 0)?.match_end_offsets(text, start, text.len())?
            };
            if self.tree.greediness(self.tree.root) != Greediness::NonGreedy {
                ends.reverse();
            }
            let groups = vec![None; self.group_count()];
            if self.is_dfa_match_exact {
                let Some(&end) = ends.first() else { return Err(too_complex_error()) };
                if let Some(found) = greedily(start..end) {
                    return Ok(Some(found));
                }
                let mut found = Match { whole_match_range: start..end, groups };
                if with_groups && self.group_count() > 0 {
                    let mut division =
                        SubmatchSearch { regex: self, text, groups: found.groups, attempts: 0 };
                    if !division.assign_capture_groups(self.tree.root, start, end)? {
                        return Err(too_complex_error());
                    }
                    found.groups = division.groups;
                }
                return Ok(Some(found));
            }
            for end in ends {
                let mut division = SubmatchSearch { regex: self, text, groups: groups.clone(), attempts: 0 };
                if division.assign_capture_groups(self.tree.root, start, end)? {
                    return Ok(Some(Match { whole_match_range: start..end, groups: division.groups }));
                }
            }
            from = start + text[start..].chars().next().map_or(1, char::len_utf8);
        }
        Ok(None)
    }

    /// Returns the automaton for a syntax tree node. If the node is a concatenation, its first `skip` parts are left
    /// out.
    fn automaton_for_node(&self, id: NodeId, skip: usize) -> PgResult<Rc<Automaton>> {
        if let Some(known) = self.automata.borrow().get(&(id, skip)) {
            return Ok(known.clone());
        }
        let hir = match &self.tree.nodes[id] {
            Node::Concat(parts) if skip > 0 => {
                Hir::concat(parts[skip..].iter().map(|part| to_regex_hir(&self.tree, *part, false)).collect())
            }
            _ => to_regex_hir(&self.tree, id, false),
        };
        let automaton = Rc::new(Automaton::new(&hir)?);
        self.automata.borrow_mut().insert((id, skip), automaton.clone());
        Ok(automaton)
    }
}

impl Automaton {
    fn new(hir: &Hir) -> PgResult<Self> {
        let nfa = thompson::Compiler::new()
            .configure(thompson::Config::new().nfa_size_limit(Some(MAX_AUTOMATON_BYTES)))
            .build_from_hir(hir)
            .map_err(|_| too_complex_error())?;
        let config = DFA::config()
            .match_kind(MatchKind::All)
            .prefilter(None::<Prefilter>)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(|_| too_complex_error())?;
        let cache = RefCell::new(dfa.create_cache());
        Ok(Automaton { dfa, cache })
    }

    /// Returns all offsets up to `limit` at which a match from `start` may end, in ascending order.
    fn match_end_offsets(&self, text: &str, start: usize, limit: usize) -> PgResult<Vec<usize>> {
        let cache = &mut *self.cache.borrow_mut();
        let input = Input::new(text).span(start..text.len()).anchored(Anchored::Yes);
        let mut state = self.dfa.start_state_forward(cache, &input).map_err(|_| too_complex_error())?;
        let mut ends = Vec::new();
        for (at, &byte) in text.as_bytes().iter().enumerate().skip(start) {
            if (at - start).is_multiple_of(BYTES_PER_INTERRUPT_CHECK) {
                crate::interrupts::check()?;
            }
            // The DFA reports a match one byte late, so that it can check assertions about the following character.
            state = self.dfa.next_state(cache, state, byte).map_err(|_| too_complex_error())?;
            if !state.is_tagged() && at < limit {
                continue;
            }
            if state.is_match() {
                ends.push(at);
            }
            if state.is_dead() || at >= limit {
                return Ok(ends);
            }
            if state.is_quit() {
                return Err(too_complex_error());
            }
        }
        if limit == text.len() {
            state = self.dfa.next_eoi_state(cache, state).map_err(|_| too_complex_error())?;
            if state.is_match() {
                ends.push(limit);
            }
        }
        Ok(ends)
    }

    /// True when a match from `start` may end exactly at `end`.
    fn can_end_at(&self, text: &str, start: usize, end: usize) -> PgResult<bool> {
        Ok(self.match_end_offsets(text, start, end)?.last() == Some(&end))
    }
}

/// Translates a node to the syntax tree of `regex-syntax`. Constructs that an automaton cannot evaluate are
/// over-approximated: lookaround is always satisfied, and a back reference becomes a copy of its group. `relaxed` is
/// set inside such a copy, and drops anchors, because they apply only at the group's own position.
fn to_regex_hir(tree: &SyntaxTree, id: NodeId, relaxed: bool) -> Hir {
    match &tree.nodes[id] {
        Node::Empty | Node::WordBoundary(_) | Node::Lookaround { .. } => Hir::empty(),
        Node::Class(class) => Hir::class(Class::Unicode(class.clone())),
        Node::Assertion(_) if relaxed => Hir::empty(),
        Node::Assertion(look) => Hir::look(*look),
        Node::BackReference(group) => {
            // A group that did not participate matches nothing, but may still be referred to.
            to_regex_hir(tree, tree.groups[group - 1], true)
        }
        Node::Group { node, .. } => to_regex_hir(tree, *node, relaxed),
        Node::Concat(parts) => {
            Hir::concat(parts.iter().map(|part| to_regex_hir(tree, *part, relaxed)).collect())
        }
        Node::Alternation(branches) => {
            Hir::alternation(branches.iter().map(|branch| to_regex_hir(tree, *branch, relaxed)).collect())
        }
        Node::Repeat { node, min, max, .. } => Hir::repetition(Repetition {
            min: *min,
            max: *max,
            greedy: true,
            sub: Box::new(to_regex_hir(tree, *node, relaxed)),
        }),
    }
}
