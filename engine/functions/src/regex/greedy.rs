//! A fast path for finding the capture groups of a regular expression that is a simple sequence: each part matches as
//! much as it can, without backtracking.
//!
//! The extent of the whole match is already known. If the parts end exactly there, no part could have matched more, so
//! the groups are the ones that PostgreSQL finds. Otherwise the result is inconclusive, and the general algorithm is
//! used.

use crate::regex::Match;
use crate::regex::syntax_tree::{Greediness, Node, NodeId, SyntaxTree};
use regex_syntax::hir::{ClassUnicode, Look};
use std::ops::Range;

/// The maximum number of steps in a greedy matcher. Longer expressions use the general, automaton-based algorithm.
const MAX_STEPS: usize = 256;

/// An expression compiled to a list of steps.
pub(super) struct GreedyMatcher {
    steps: Vec<Step>,
    group_count: usize,
}

enum Step {
    StartAnchor,
    EndAnchor,
    /// Matches between `min` and `max` characters of a set.
    CharRun {
        set: Box<CharSet>,
        min: usize,
        max: usize,
    },
    /// Makes the next steps optional as a group: they are skipped if they do not match. The field is the number of
    /// those steps.
    OptionalGroup(usize),
    OpenGroup(usize),
    CloseGroup(usize),
}

struct CharSet {
    /// Whether each ASCII character is in the set, indexed by its byte. The entries for non-ASCII bytes are false.
    ascii_members: [bool; 256],
    class: ClassUnicode,
}

impl CharSet {
    fn new(class: &ClassUnicode) -> Box<CharSet> {
        let mut set = Box::new(CharSet { ascii_members: [false; 256], class: class.clone() });
        (0..128).for_each(|byte| set.ascii_members[usize::from(byte)] = set.contains(char::from(byte)));
        set
    }

    fn contains(&self, c: char) -> bool {
        let ranges = self.class.ranges();
        ranges.get(ranges.partition_point(|range| range.end() < c)).is_some_and(|range| range.start() <= c)
    }

    /// Returns the byte length of the longest prefix of `text` that consists of at most `max` characters from this set,
    /// or `None` if it has fewer than `min` characters.
    fn longest_matching_prefix_bytes(&self, text: &str, min: usize, max: usize) -> Option<usize> {
        let (mut bytes, mut count) = (0, 0);
        loop {
            let rest = text.as_bytes()[bytes..].iter().take(max - count);
            let ascii = rest.take_while(|byte| self.ascii_members[usize::from(**byte)]).count();
            (bytes, count) = (bytes + ascii, count + ascii);
            match text[bytes..].chars().next() {
                Some(c) if count < max && !c.is_ascii() && self.contains(c) => {
                    (bytes, count) = (bytes + c.len_utf8(), count + 1);
                }
                _ => return (count >= min).then_some(bytes),
            }
        }
    }
}

impl GreedyMatcher {
    /// Compiles a regular expression for the greedy fast path. Returns `None` unless it is a sequence of simple, greedy
    /// parts, each with at most one step of variable length.
    pub(super) fn new(tree: &SyntaxTree) -> Option<GreedyMatcher> {
        let mut greedy = GreedyMatcher { steps: Vec::new(), group_count: tree.groups.len() };
        let parts = match &tree.nodes[tree.root] {
            Node::Concat(parts) => parts,
            _ => std::slice::from_ref(&tree.root),
        };
        // If a part has two variable-length steps, maximizing the first does not necessarily make the part longest.
        parts.iter().all(|part| matches!(greedy.add_steps(tree, *part), Some(0 | 1))).then_some(greedy)
    }

    /// Adds the matcher steps for a syntax tree node, and returns how many of them match a variable number of
    /// characters. Returns `None` if the greedy matcher cannot handle the node.
    fn add_steps(&mut self, tree: &SyntaxTree, id: NodeId) -> Option<usize> {
        if self.steps.len() > MAX_STEPS || tree.greediness(id) == Greediness::NonGreedy {
            return None;
        }
        let (step, choices) = match &tree.nodes[id] {
            Node::Empty => return Some(0),
            Node::Concat(parts) => return parts.iter().map(|part| self.add_steps(tree, *part)).sum(),
            Node::Assertion(Look::Start) => (Step::StartAnchor, 0),
            Node::Assertion(Look::End) => (Step::EndAnchor, 0),
            Node::Class(class) => (Step::CharRun { set: CharSet::new(class), min: 1, max: 1 }, 0),
            Node::Group { node, index } => {
                self.steps.push(Step::OpenGroup(index - 1));
                (Step::CloseGroup(index - 1), self.add_steps(tree, *node)?)
            }
            Node::Repeat { node, min, max, .. } => match &tree.nodes[*node] {
                Node::Class(class) => {
                    let (min, max) = (*min as usize, max.map_or(usize::MAX, |max| max as usize));
                    (Step::CharRun { set: CharSet::new(class), min, max }, usize::from(min < max))
                }
                _ if (*min, *max) == (0, Some(1)) => return self.add_optional(tree, *node),
                _ => return None,
            },
            _ => return None,
        };
        self.steps.push(step);
        Some(choices)
    }

    /// Adds the matcher steps for a syntax tree node that may match once or not at all. Returns `None` unless the node
    /// has a fixed, nonzero length.
    fn add_optional(&mut self, tree: &SyntaxTree, id: NodeId) -> Option<usize> {
        let at = self.steps.len();
        self.steps.push(Step::OptionalGroup(0));
        let has_one_length = self.add_steps(tree, id)? == 0;
        self.steps[at] = Step::OptionalGroup(self.steps.len() - at - 1);
        let takes_any = self.steps[at..].iter().any(|step| matches!(step, Step::CharRun { min: 1.., .. }));
        (has_one_length && takes_any).then_some(1)
    }

    /// Finds the capture groups of a match that covers exactly the range `whole`. Returns `None` if this greedy matcher
    /// does not find such a match.
    pub(super) fn find_capture_groups(&self, text: &str, whole: Range<usize>) -> Option<Match> {
        let mut groups = vec![None; self.group_count];
        (run_steps(&self.steps, text, whole.clone(), &mut groups)? == whole.end)
            .then_some(Match { whole_match_range: whole, groups })
    }
}

/// Runs the greedy matcher's steps over a range of the text. Returns the offset at which the match ends, or `None` if
/// they do not match.
fn run_steps(
    mut steps: &[Step],
    text: &str,
    Range { start: mut at, end }: Range<usize>,
    groups: &mut [Option<Range<usize>>],
) -> Option<usize> {
    while let Some(step) = steps.split_off_first() {
        match step {
            Step::StartAnchor if at > 0 => return None,
            Step::EndAnchor if at < text.len() => return None,
            Step::StartAnchor | Step::EndAnchor => {}
            Step::CharRun { set, min, max } => {
                at += set.longest_matching_prefix_bytes(&text[at..end], *min, *max)?
            }
            Step::OpenGroup(group) => groups[*group] = Some(at..at),
            Step::CloseGroup(group) => groups[*group].as_mut()?.end = at,
            Step::OptionalGroup(count) => {
                let inner = steps.split_off(..*count)?;
                match run_steps(inner, text, at..end, groups) {
                    Some(behind) => at = behind,
                    None => inner.iter().for_each(|step| {
                        if let Step::OpenGroup(group) = step {
                            groups[*group] = None;
                        }
                    }),
                }
            }
        }
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use crate::regex::Regex;
    use crate::regex::parse::Flags;

    const PATTERN_PARTS: [&str; 14] = [
        "a",
        "a*",
        "(a?)",
        "(.*)",
        "([^b]+)",
        "(ab)?",
        "(?:é(b))?",
        "(a+b)",
        "(a?(?:ab)?)",
        "(.{1,2})",
        "(b*?)",
        "(a)+",
        "^",
        "$",
    ];
    const SAMPLE_TEXTS: [&str; 11] = ["", "a", "b", "ab", "aab", "abab", "éb", "éa", "aébb", "baaé", "abéba"];

    #[test]
    fn fast_path_agrees_with_the_automata() {
        let mut walked = 0;
        for pattern in PATTERN_PARTS
            .iter()
            .flat_map(|a| PATTERN_PARTS.iter().flat_map(move |b| PATTERN_PARTS.map(|c| [a, b, c].concat())))
        {
            let compiled = || Regex::new(&pattern, Flags::DEFAULT).expect("valid");
            let (short, long) = (compiled(), Regex { greedy_matcher: None, ..compiled() });
            for (text, from) in
                SAMPLE_TEXTS.iter().flat_map(|text| [(text, 0), (text, text.ceil_char_boundary(1))])
            {
                let find = |regex: &Regex| {
                    regex
                        .find(text, from, true)
                        .expect("simple")
                        .map(|found| (found.whole_match_range, found.groups))
                };
                let expected = find(&long);
                assert_eq!(find(&short), expected, "{pattern} in {text} from {from}");
                let both = short.greedy_matcher.as_ref().zip(expected);
                walked += both
                    .and_then(|(greedy, (whole, _))| greedy.find_capture_groups(text, whole))
                    .iter()
                    .count();
            }
        }
        assert!(walked > 5000, "{walked}");
    }
}
