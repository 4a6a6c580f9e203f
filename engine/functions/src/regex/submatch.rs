//! Finds the capture groups of a match, and checks the lookaround and back references that automata cannot evaluate.

use super::syntax_tree::{Greediness, Node, NodeId};
use super::{Regex, too_complex_error};
use crate::text::unicode::CtypeRules;
use redoubt_error::PgResult;
use std::ops::Range;

/// The maximum number of attempts at dividing one matched text among the subexpressions to find the capture groups.
/// Beyond it the expression is reported as too complex.
const MAX_CAPTURE_SPLIT_ATTEMPTS: usize = 5_000_000;

/// The state of the search for capture groups. It divides a matched text among the subexpressions, which PostgreSQL
/// calls dissecting the match.
pub(super) struct SubmatchSearch<'a> {
    pub(super) regex: &'a Regex,
    pub(super) text: &'a str,
    pub(super) groups: Vec<Option<Range<usize>>>,
    pub(super) attempts: usize,
}

impl SubmatchSearch<'_> {
    /// Divides the text from `start` to `end` among a node's subexpressions, and records the capture groups. Returns
    /// false if the node cannot match exactly that text. Groups remain set only on success.
    pub(super) fn assign_capture_groups(&mut self, id: NodeId, start: usize, end: usize) -> PgResult<bool> {
        self.attempts += 1;
        crate::interrupts::check()?;
        if self.attempts > MAX_CAPTURE_SPLIT_ATTEMPTS {
            return Err(too_complex_error());
        }
        let tree = &self.regex.tree;
        if tree.can_match_with_dfa(id) && !tree.has_groups(id) {
            return self.regex.automaton_for_node(id, 0)?.can_end_at(self.text, start, end);
        }
        match &tree.nodes[id] {
            Node::Group { node, index } => {
                let before = self.groups.clone();
                if self.assign_capture_groups(*node, start, end)? {
                    self.groups[index - 1] = Some(start..end);
                    return Ok(true);
                }
                self.groups = before;
                Ok(false)
            }
            Node::Concat(parts) => {
                let before = self.groups.clone();
                if tree.can_match_with_dfa(id) && self.dissect_regular_sequence(id, parts, start, end)? {
                    return Ok(true);
                }
                self.groups = before;
                self.split_match_among_parts(id, 0, start, end)
            }
            Node::Alternation(branches) => {
                let before = self.groups.clone();
                for branch in branches {
                    if self.regex.automaton_for_node(*branch, 0)?.can_end_at(self.text, start, end)?
                        && self.assign_capture_groups(*branch, start, end)?
                    {
                        return Ok(true);
                    }
                    self.groups.clone_from(&before);
                }
                Ok(false)
            }
            Node::Repeat { node, .. } if start == end && self.refers_to_unset_group(*node) => Ok(false),
            Node::Repeat { node, min, max, .. } => self.dissect_repetition(*node, (*min, *max), start, end),
            Node::BackReference(group) => {
                let matched = self.groups[group - 1].clone();
                Ok(matched.is_some_and(|range| self.ranges_have_same_text(range, start..end)))
            }
            Node::WordBoundary(holds) => {
                let letters = self.regex.tree.word_char_rules.unwrap_or(CtypeRules::Ascii);
                let in_word = |c| c == '_' || letters.is_alphanumeric(c);
                Ok(start == end
                    && holds(self.text[..start].ends_with(in_word), self.text[start..].starts_with(in_word)))
            }
            Node::Lookaround { node, is_lookbehind, negated } => {
                Ok(start == end && self.eval_lookaround(*node, *is_lookbehind, start)? != *negated)
            }
            _ => self.regex.automaton_for_node(id, 0)?.can_end_at(self.text, start, end),
        }
    }

    /// Whether a node is a back reference to a group that did not participate. Such a reference fails even when
    /// repeated zero times.
    fn refers_to_unset_group(&self, id: NodeId) -> bool {
        matches!(self.regex.tree.nodes[id], Node::BackReference(group) if self.groups[group - 1].is_none())
    }

    fn ranges_have_same_text(&self, a: Range<usize>, b: Range<usize>) -> bool {
        let Some(letters) = self.regex.tree.ignore_case_rules else { return self.text[a] == self.text[b] };
        let lower = |range: Range<usize>| self.text[range].chars().map(|c| letters.lower(c));
        lower(a).eq(lower(b))
    }

    /// Evaluates a lookahead or lookbehind: whether the node matches starting or ending at `at`.
    fn eval_lookaround(&mut self, node: NodeId, behind: bool, at: usize) -> PgResult<bool> {
        let automaton = self.regex.automaton_for_node(node, 0)?;
        let regular = self.regex.tree.can_match_with_dfa(node);
        if !behind {
            for end in automaton.match_end_offsets(self.text, at, self.text.len())? {
                if regular || self.assign_capture_groups(node, at, end)? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        for start in (0..=at).rev().filter(|start| self.text.is_char_boundary(*start)) {
            if automaton.can_end_at(self.text, start, at)?
                && (regular || self.assign_capture_groups(node, start, at)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds the capture groups of a sequence that has no lookaround or back references. It is a fast path tried before
    /// [`Self::split_match_among_parts`]. If a part has only one possible end, the remaining parts must match from
    /// there and need no check. Parts after the last group are skipped.
    fn dissect_regular_sequence(
        &mut self,
        id: NodeId,
        parts: &[NodeId],
        mut start: usize,
        end: usize,
    ) -> PgResult<bool> {
        let (regex, tree) = (self.regex, &self.regex.tree);
        let needed = parts.iter().rposition(|part| tree.has_groups(*part)).map_or(0, |last| last + 1);
        for (at, &part) in parts[..needed].iter().enumerate() {
            let middle = match tree.nodes[part] {
                _ if at + 1 == parts.len() => end,
                Node::Empty | Node::Assertion(_) => start,
                Node::Class(_) => self.text.ceil_char_boundary(start + 1),
                _ => {
                    let mut middles =
                        regex.automaton_for_node(part, 0)?.match_end_offsets(self.text, start, end)?;
                    if tree.greediness(part) == Greediness::NonGreedy {
                        middles.reverse();
                    }
                    loop {
                        let Some(middle) = middles.pop() else { return Ok(false) };
                        if middles.is_empty()
                            || regex.automaton_for_node(id, at + 1)?.can_end_at(self.text, middle, end)?
                        {
                            break middle;
                        }
                    }
                }
            };
            match tree.nodes[part] {
                Node::Group { node, index } if !tree.has_groups(node) => {
                    self.groups[index - 1] = Some(start..middle)
                }
                _ if tree.has_groups(part) && !self.assign_capture_groups(part, start, middle)? => {
                    return Ok(false);
                }
                _ => {}
            }
            start = middle;
        }
        Ok(true)
    }

    /// Divides a matched text among the parts of a sequence, starting at part `first`. That part takes the longest text
    /// (or the shortest, if it is non-greedy) that still lets the later parts match.
    #[recursive::recursive]
    fn split_match_among_parts(
        &mut self,
        id: NodeId,
        first: usize,
        start: usize,
        end: usize,
    ) -> PgResult<bool> {
        let regex = self.regex;
        let Node::Concat(parts) = &regex.tree.nodes[id] else { return Ok(false) };
        let part = parts[first];
        if first + 1 == parts.len() {
            return self.assign_capture_groups(part, start, end);
        }
        let mut middles = regex.automaton_for_node(part, 0)?.match_end_offsets(self.text, start, end)?;
        if regex.tree.greediness(part) != Greediness::NonGreedy {
            middles.reverse();
        }
        let rest = regex.automaton_for_node(id, first + 1)?;
        let before = self.groups.clone();
        for middle in middles {
            if rest.can_end_at(self.text, middle, end)?
                && self.assign_capture_groups(part, start, middle)?
                && self.split_match_among_parts(id, first + 1, middle, end)?
            {
                return Ok(true);
            }
            self.groups.clone_from(&before);
        }
        Ok(false)
    }

    /// Divides a matched text among the iterations of a repetition. Each iteration takes the length that the repeated
    /// part prefers, and groups keep what the last iteration matched. An iteration is empty only if the minimum count
    /// requires that. As an exception, one iteration is tried even if the minimum is zero, so that groups are set.
    fn dissect_repetition(
        &mut self,
        node: NodeId,
        (min, max): (u32, Option<u32>),
        start: usize,
        end: usize,
    ) -> PgResult<bool> {
        let least = min.max(1) as usize;
        let most = max.map_or(usize::MAX, |max| max as usize).min(end - start).max(least);
        let before = self.groups.clone();
        if max != Some(0) && self.dissect_iterations(node, (least, most), start, end)? {
            return Ok(true);
        }
        self.groups = before;
        Ok(min == 0 && start == end)
    }

    fn dissect_iterations(
        &mut self,
        node: NodeId,
        (least, most): (usize, usize),
        start: usize,
        end: usize,
    ) -> PgResult<bool> {
        let (tree, text, automaton) = (&self.regex.tree, self.text, self.regex.automaton_for_node(node, 0)?);
        // Returns an iteration's start and its untried ends, with the preferred end last.
        let begin = |start| {
            let mut ends = automaton.match_end_offsets(text, start, end)?;
            if tree.greediness(node) == Greediness::NonGreedy {
                ends.reverse();
            }
            crate::memory::check_memory_limit()?;
            PgResult::Ok((start, ends))
        };
        let mut begun = vec![begin(start)?];
        while let Some((start, ends)) = begun.last_mut() {
            let (start, Some(round_end)) = (*start, ends.pop()) else {
                begun.pop();
                continue;
            };
            let (round, is_last) = (begun.len(), round_end == end);
            let fits = if is_last { round >= least } else { round < most };
            let is_needless =
                !is_last && round_end == start && (round >= least || least - round < end - round_end);
            if !fits || is_needless {
                continue;
            }
            // Clear the groups set by earlier iterations.
            tree.for_each_group(node, &mut |group| self.groups[group - 1] = None);
            match self.assign_capture_groups(node, start, round_end)? {
                true if is_last => return Ok(true),
                true => begun.push(begin(round_end)?),
                false => {}
            }
        }
        Ok(false)
    }
}
