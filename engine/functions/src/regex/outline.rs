//! The characters that a text must have to match an expression, for indexes.

use crate::regex::long_patterns::LONG_PATTERN_BYTES;
use crate::regex::parse::{Flags, parse};
use crate::regex::syntax_tree::{Node, NodeId, Tree};
use crate::text::unicode::Letters;
use regex_syntax::hir::{ClassUnicode, Look};

/// Alternatives that follow each other are multiplied out up to so many. Each costs a search.
const MAX_PRODUCT: usize = 16;
/// A larger class stands for any character. It is below the size of `\s`, `\d` and `\w`, which depend on the locale.
const MAX_CLASS_CHARS: usize = 4;
/// Characters that are copied before the attempt is given up.
const MAX_WORK: usize = 1 << 20;

/// A text, whatever its case. `None` stands for any number of any characters, and a space also for either end of a line.
pub type Outline = Vec<Option<char>>;

/// Outlines of which each text that matches has one, under any collation. They tell only of ASCII characters, and
/// nothing of a malformed expression.
pub fn regex_outlines(pattern: &str, ignore_case: bool) -> Vec<Outline> {
    if pattern.len() > LONG_PATTERN_BYTES {
        return anything();
    }
    let locales = [Letters::Ascii, Letters::Unicode, Letters::BuiltinPosix, Letters::BuiltinStandard];
    // Only these can make a class that is small in one locale and larger in another.
    let depends_on_locale = pattern.contains("[:") || pattern.contains("[^");
    let mut all = Vec::new();
    for &letters in if depends_on_locale { &locales[..] } else { &locales[..1] } {
        let tree = parse(pattern, Flags { ignore_case, letters, ..Flags::DEFAULT }).ok();
        let found = tree.and_then(|tree| Outliner { tree: &tree, work_left: MAX_WORK }.of(tree.root));
        let Some(found) = found else { return anything() };
        all.extend(found.iter().map(|outline| [&[None], &outline[..], &[None]].concat()));
    }
    all.sort_unstable();
    all.dedup();
    all
}

struct Outliner<'t> {
    tree: &'t Tree,
    work_left: usize,
}

impl Outliner<'_> {
    /// Of exactly the text that a node matches; nothing if that is too much work.
    fn of(&mut self, id: NodeId) -> Option<Vec<Outline>> {
        let tree = self.tree;
        match &tree.nodes[id] {
            Node::Class(class) => Some(of_class(class)),
            Node::Look(Look::Start | Look::End | Look::StartLF | Look::EndLF) => Some(vec![vec![Some(' ')]]),
            Node::Empty | Node::Look(_) | Node::Boundary(_) | Node::Around { .. } => Some(vec![Vec::new()]),
            Node::BackReference(_) | Node::Repeat { min: 0, .. } => Some(anything()),
            Node::Group { node, .. } => self.of(*node),
            Node::Repeat { node, .. } => self.of(*node).and_then(|first| self.joined(first, anything())),
            Node::Concat(parts) => parts.iter().try_fold(vec![Vec::new()], |heads, part| {
                self.of(*part).and_then(|tails| self.joined(heads, tails))
            }),
            Node::Alternation(branches) => branches.iter().try_fold(Vec::new(), |mut all, branch| {
                all.extend(self.of(*branch)?);
                Some(all)
            }),
        }
    }

    /// Each head followed by each tail.
    fn joined(&mut self, mut heads: Vec<Outline>, mut tails: Vec<Outline>) -> Option<Vec<Outline>> {
        if heads.len() > 1 && tails.len() > 1 && heads.len() * tails.len() > MAX_PRODUCT {
            tails = anything();
        }
        let size = |outlines: &[Outline]| outlines.iter().map(|outline| 1 + outline.len()).sum::<usize>();
        self.work_left = self.work_left.checked_sub(heads.len() * size(&tails))?;
        if let [tail] = &tails[..] {
            heads.iter_mut().for_each(|head| head.extend(tail));
            return Some(heads);
        }
        self.work_left = self.work_left.checked_sub(tails.len() * size(&heads))?;
        Some(heads.iter().flat_map(|head| tails.iter().map(|tail| [&head[..], &tail[..]].concat())).collect())
    }
}

fn anything() -> Vec<Outline> {
    vec![vec![None]]
}

fn of_class(class: &ClassUnicode) -> Vec<Outline> {
    if !class.is_ascii() {
        return anything();
    }
    let members = class.iter().flat_map(|range| range.start()..=range.end());
    let mut chars = Vec::from_iter(members.map(|c| c.to_ascii_lowercase()));
    chars.sort_unstable();
    chars.dedup();
    match chars.len() {
        1..=MAX_CLASS_CHARS => chars.into_iter().map(|c| vec![Some(c)]).collect(),
        _ => anything(),
    }
}
