//! Extracts from a regular expression the sequences of literal characters that a matching text must contain, for index
//! searches.

use crate::regex::long_patterns::LONG_PATTERN_BYTES;
use crate::regex::parse::{Flags, parse};
use crate::regex::syntax_tree::{Node, NodeId, SyntaxTree};
use crate::text::unicode::CtypeRules;
use regex_syntax::hir::{ClassUnicode, Look};

/// The maximum number of combinations that consecutive alternations, as in `(a|b)(c|d)`, are expanded into. Each
/// combination costs an index search.
const MAX_ALTERNATIVE_COMBINATIONS: usize = 16;
/// When literal strings are extracted from a regular expression, a character class larger than this is treated as a
/// wildcard. The limit is below the size of `\s`, `\d` and `\w`, whose members depend on the locale.
const MAX_CLASS_CHARS: usize = 4;
/// The work limit for extracting literal strings from a regular expression. The extraction is abandoned after it has
/// copied this many characters.
const MAX_COPIED_CHARS: usize = 1 << 20;

/// A simplified, case-insensitive pattern of literal characters and wildcards, derived from a regular expression.
/// `None` matches any number of any characters, and a space also matches the start or end of a line.
pub type LiteralWildcardPattern = Vec<Option<char>>;

/// Simplifies a regular expression to patterns of literal characters and wildcards. Under any collation, every text
/// that matches the expression fits at least one of the patterns. They constrain only ASCII characters. A malformed
/// expression gives a pattern that fits everything.
pub fn required_literal_patterns(pattern: &str, ignore_case: bool) -> Vec<LiteralWildcardPattern> {
    if pattern.len() > LONG_PATTERN_BYTES {
        return match_anything();
    }
    let locales =
        [CtypeRules::Ascii, CtypeRules::Unicode, CtypeRules::BuiltinPosix, CtypeRules::BuiltinStandard];
    // Only named and negated classes can be small in one locale and larger in another.
    let depends_on_locale = pattern.contains("[:") || pattern.contains("[^");
    let mut all = Vec::new();
    for &ctype_rules in if depends_on_locale { &locales[..] } else { &locales[..1] } {
        let tree = parse(pattern, Flags { ignore_case, ctype_rules, ..Flags::DEFAULT }).ok();
        let found = tree.and_then(|tree| {
            LiteralExtractor { tree: &tree, remaining_copy_budget: MAX_COPIED_CHARS }.node_patterns(tree.root)
        });
        let Some(found) = found else { return match_anything() };
        all.extend(found.iter().map(|outline| [&[None], &outline[..], &[None]].concat()));
    }
    all.sort_unstable();
    all.dedup();
    all
}

struct LiteralExtractor<'t> {
    tree: &'t SyntaxTree,
    remaining_copy_budget: usize,
}

impl LiteralExtractor<'_> {
    /// Returns the literal patterns for the whole text that a syntax tree node matches, with no wildcards added before
    /// or after it. Returns `None` if the work limit is exceeded.
    fn node_patterns(&mut self, id: NodeId) -> Option<Vec<LiteralWildcardPattern>> {
        let tree = self.tree;
        match &tree.nodes[id] {
            Node::Class(class) => Some(class_patterns(class)),
            Node::Assertion(Look::Start | Look::End | Look::StartLF | Look::EndLF) => {
                Some(vec![vec![Some(' ')]])
            }
            Node::Empty | Node::Assertion(_) | Node::WordBoundary(_) | Node::Lookaround { .. } => {
                Some(vec![Vec::new()])
            }
            Node::BackReference(_) | Node::Repeat { min: 0, .. } => Some(match_anything()),
            Node::Group { node, .. } => self.node_patterns(*node),
            Node::Repeat { node, .. } => {
                self.node_patterns(*node).and_then(|first| self.cross_product(first, match_anything()))
            }
            Node::Concat(parts) => parts.iter().try_fold(vec![Vec::new()], |heads, part| {
                self.node_patterns(*part).and_then(|tails| self.cross_product(heads, tails))
            }),
            Node::Alternation(branches) => branches.iter().try_fold(Vec::new(), |mut all, branch| {
                all.extend(self.node_patterns(*branch)?);
                Some(all)
            }),
        }
    }

    /// Concatenates each head with each tail.
    fn cross_product(
        &mut self,
        mut heads: Vec<LiteralWildcardPattern>,
        mut tails: Vec<LiteralWildcardPattern>,
    ) -> Option<Vec<LiteralWildcardPattern>> {
        if heads.len() > 1 && tails.len() > 1 && heads.len() * tails.len() > MAX_ALTERNATIVE_COMBINATIONS {
            tails = match_anything();
        }
        let size = |outlines: &[LiteralWildcardPattern]| {
            outlines.iter().map(|outline| 1 + outline.len()).sum::<usize>()
        };
        self.remaining_copy_budget = self.remaining_copy_budget.checked_sub(heads.len() * size(&tails))?;
        if let [tail] = &tails[..] {
            heads.iter_mut().for_each(|head| head.extend(tail));
            return Some(heads);
        }
        self.remaining_copy_budget = self.remaining_copy_budget.checked_sub(tails.len() * size(&heads))?;
        Some(heads.iter().flat_map(|head| tails.iter().map(|tail| [&head[..], &tail[..]].concat())).collect())
    }
}

fn match_anything() -> Vec<LiteralWildcardPattern> {
    vec![vec![None]]
}

fn class_patterns(class: &ClassUnicode) -> Vec<LiteralWildcardPattern> {
    if !class.is_ascii() {
        return match_anything();
    }
    let members = class.iter().flat_map(|range| range.start()..=range.end());
    let mut chars = Vec::from_iter(members.map(|c| c.to_ascii_lowercase()));
    chars.sort_unstable();
    chars.dedup();
    match chars.len() {
        1..=MAX_CLASS_CHARS => chars.into_iter().map(|c| vec![Some(c)]).collect(),
        _ => match_anything(),
    }
}
