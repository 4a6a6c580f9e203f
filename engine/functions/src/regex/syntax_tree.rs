//! The syntax tree of PostgreSQL's regular expressions, and how much its nodes like to match.

use crate::text::unicode::Letters;
use regex_syntax::hir::{ClassUnicode, Look};

pub(crate) const MAX_NODES: usize = 2_000_000;
const MAX_HEIGHT: usize = 2500;

/// Index of a node in its tree.
pub(crate) type NodeId = usize;

/// Whether a node prefers long or short matches; `None` when it has no say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preference {
    None,
    Long,
    Short,
}

/// One node.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// The empty string.
    Empty,
    /// One character out of a set.
    Class(ClassUnicode),
    /// A zero-width condition that a DFA can check.
    Look(Look),
    /// A condition on whether there is a word character before and behind, among Unicode's letters: no DFA checks it.
    Boundary(fn(bool, bool) -> bool),
    /// Lookahead or lookbehind for another expression.
    Around {
        node: NodeId,
        behind: bool,
        negated: bool,
    },
    /// The text that a group has matched.
    BackReference(usize),
    /// A capturing group; groups count from 1.
    Group {
        node: NodeId,
        index: usize,
    },
    Concat(Vec<NodeId>),
    Alternation(Vec<NodeId>),
    /// `max` is `None` for no limit.
    Repeat {
        node: NodeId,
        min: u32,
        max: Option<u32>,
        preference: Preference,
    },
}

/// What the division of each text asks of a node.
#[derive(Clone, Copy, Debug)]
struct Traits {
    preference: Preference,
    is_regular: bool,
    has_groups: bool,
    /// Nodes and levels, with each reference as large as its group.
    size: usize,
    height: usize,
}

/// A parsed expression.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    pub(crate) nodes: Vec<Node>,
    /// By node.
    traits: Vec<Traits>,
    pub(crate) root: NodeId,
    /// Node of each group, from group 1.
    pub(crate) groups: Vec<NodeId>,
    /// The letters whose case back references ignore.
    pub(crate) caseless: Option<Letters>,
    /// The letters that words are made of, where those go beyond ASCII.
    pub(crate) word_letters: Option<Letters>,
}

impl Tree {
    /// Adds a node.
    pub(crate) fn push(&mut self, node: Node) -> NodeId {
        self.traits.push(self.traits_of(&node));
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Lets the conditions on words know letters beyond ASCII.
    pub(crate) fn widen_word_boundaries(&mut self) {
        for node in &mut self.nodes {
            *node = Node::Boundary(match node {
                Node::Look(Look::WordStartAscii) => |before, behind| !before && behind,
                Node::Look(Look::WordEndAscii) => |before, behind| before && !behind,
                Node::Look(Look::WordAscii) => |before, behind| before != behind,
                Node::Look(Look::WordAsciiNegate) => |before, behind| before == behind,
                _ => continue,
            });
        }
        for id in 0..self.nodes.len() {
            self.traits[id] = self.traits_of(&self.nodes[id]);
        }
    }

    /// Long or short: the first part of a sequence that has a preference decides, several
    /// branches always prefer long matches.
    pub(crate) fn preference(&self, id: NodeId) -> Preference {
        self.traits[id].preference
    }

    /// True when a DFA decides exactly what the node matches: no lookaround, no back references.
    pub(crate) fn is_regular(&self, id: NodeId) -> bool {
        self.traits[id].is_regular
    }

    /// Whether the node is small enough for the memory and the stack that it takes to compile.
    pub(crate) fn is_within_limits(&self, id: NodeId) -> bool {
        self.traits[id].size <= MAX_NODES && self.traits[id].height <= MAX_HEIGHT
    }

    /// From those of its parts, which come before it.
    fn traits_of(&self, node: &Node) -> Traits {
        let parts = match node {
            Node::Group { node, .. } | Node::Repeat { node, .. } => std::slice::from_ref(node),
            Node::Concat(parts) | Node::Alternation(parts) => parts,
            _ => &[],
        };
        let parts = || parts.iter().map(|part| self.traits[*part]);
        let preference = match node {
            Node::Alternation(branches) if branches.len() > 1 => Some(Preference::Long),
            Node::Repeat { preference, .. } if *preference != Preference::None => Some(*preference),
            _ => parts().map(|part| part.preference).find(|preference| *preference != Preference::None),
        };
        let referred = match node {
            Node::BackReference(group) => Some(self.traits[self.groups[group - 1]]),
            _ => None,
        };
        Traits {
            size: parts().chain(referred).fold(1, |size, part| size.saturating_add(part.size)),
            height: 1 + parts().chain(referred).map(|part| part.height).max().unwrap_or(0),
            preference: preference.unwrap_or(Preference::None),
            is_regular: !matches!(node, Node::Around { .. } | Node::Boundary(_) | Node::BackReference(_))
                && parts().all(|part| part.is_regular),
            has_groups: matches!(node, Node::Group { .. }) || parts().any(|part| part.has_groups),
        }
    }

    /// Calls back for every group in a node.
    pub(crate) fn groups_in(&self, id: NodeId, found: &mut impl FnMut(usize)) {
        match &self.nodes[id] {
            Node::Group { node, index } => {
                found(*index);
                self.groups_in(*node, found);
            }
            Node::Repeat { node, .. } => self.groups_in(*node, found),
            Node::Concat(parts) | Node::Alternation(parts) => {
                for part in parts {
                    self.groups_in(*part, found);
                }
            }
            _ => {}
        }
    }

    /// True when the node refers back to groups.
    pub(crate) fn has_references(&self, id: NodeId) -> bool {
        match &self.nodes[id] {
            Node::BackReference(_) => true,
            Node::Group { node, .. } | Node::Repeat { node, .. } => self.has_references(*node),
            Node::Concat(parts) | Node::Alternation(parts) => {
                parts.iter().any(|part| self.has_references(*part))
            }
            _ => false,
        }
    }

    /// A copy of a node whose parentheses do not capture.
    pub(crate) fn without_groups(&mut self, id: NodeId) -> NodeId {
        let copy = match self.nodes[id].clone() {
            Node::Group { node, .. } => return self.without_groups(node),
            Node::Repeat { node, min, max, preference } => {
                Node::Repeat { node: self.without_groups(node), min, max, preference }
            }
            Node::Concat(parts) => {
                Node::Concat(parts.into_iter().map(|part| self.without_groups(part)).collect())
            }
            Node::Alternation(parts) => {
                Node::Alternation(parts.into_iter().map(|part| self.without_groups(part)).collect())
            }
            other => other,
        };
        self.push(copy)
    }

    /// Repeats a node. Where only the last round's groups count, the rounds before it become a
    /// part of their own, which takes what it can and leaves the rest to the last one.
    pub(crate) fn repeat(
        &mut self,
        node: NodeId,
        min: u32,
        max: Option<u32>,
        preference: Preference,
    ) -> NodeId {
        if !self.has_groups(node) || min == 0 || self.has_references(node) {
            return self.push(Node::Repeat { node, min, max, preference });
        }
        let own = self.preference(node);
        let combined = if preference == Preference::None { own } else { preference };
        if (min, max) == (1, Some(1)) && (own == Preference::None || own == combined) {
            return node;
        }
        let earlier = self.without_groups(node);
        let earlier = self.push(Node::Repeat {
            node: earlier,
            min: min - 1,
            max: max.map(|max| max - 1),
            preference: combined,
        });
        self.push(Node::Concat(vec![earlier, node]))
    }

    /// True when the node holds capturing groups.
    pub(crate) fn has_groups(&self, id: NodeId) -> bool {
        self.traits[id].has_groups
    }
}
