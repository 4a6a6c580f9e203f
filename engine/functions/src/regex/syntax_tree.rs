//! The syntax tree of PostgreSQL's regular expressions, and the greediness of its nodes.

use crate::text::unicode::CtypeRules;
use regex_syntax::hir::{ClassUnicode, Look};

pub(crate) const MAX_NODES: usize = 2_000_000;
const MAX_HEIGHT: usize = 2500;

/// Index of a node in its tree.
pub(crate) type NodeId = usize;

/// Whether a node prefers long matches (greedy) or short ones (non-greedy). `None` means that it has no preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Greediness {
    None,
    Greedy,
    NonGreedy,
}

/// A node of the syntax tree.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// The empty string.
    Empty,
    /// One character out of a set.
    Class(ClassUnicode),
    /// A zero-width condition that a DFA can check.
    Assertion(Look),
    /// A word boundary assertion that recognizes Unicode letters. The function is told whether a word character
    /// precedes and whether one follows the position, and returns whether the assertion holds. A DFA cannot check it.
    WordBoundary(fn(bool, bool) -> bool),
    /// Lookahead or lookbehind for another expression.
    Lookaround {
        node: NodeId,
        is_lookbehind: bool,
        negated: bool,
    },
    /// A back reference, which matches the text that a group has matched.
    BackReference(usize),
    /// A capturing group; groups count from 1.
    Group {
        node: NodeId,
        index: usize,
    },
    Concat(Vec<NodeId>),
    Alternation(Vec<NodeId>),
    /// A repetition. `max` is `None` for no limit.
    Repeat {
        node: NodeId,
        min: u32,
        max: Option<u32>,
        greediness: Greediness,
    },
}

/// Properties of a syntax tree node. They are precomputed because every search for a match's capture groups needs them.
#[derive(Clone, Copy, Debug)]
struct NodeProperties {
    greediness: Greediness,
    is_exact_as_dfa: bool,
    has_groups: bool,
    /// The number of nodes in the subtree. Here and in `height`, the subtree's depth, a back reference counts as a copy
    /// of the group that it refers to.
    node_count: usize,
    height: usize,
}

/// A parsed expression.
#[derive(Debug, Default)]
pub(crate) struct SyntaxTree {
    pub(crate) nodes: Vec<Node>,
    /// The properties of each node, by node index.
    properties: Vec<NodeProperties>,
    pub(crate) root: NodeId,
    /// The node of each group, starting with group 1.
    pub(crate) groups: Vec<NodeId>,
    /// The case mapping rules with which back references are compared. `None` unless the expression ignores case.
    pub(crate) ignore_case_rules: Option<CtypeRules>,
    /// The locale rules that decide which characters are word characters. `None` if only ASCII letters count.
    pub(crate) word_char_rules: Option<CtypeRules>,
}

impl SyntaxTree {
    /// Adds a node.
    pub(crate) fn push(&mut self, node: Node) -> NodeId {
        self.properties.push(self.compute_properties(&node));
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Replaces the ASCII word boundary assertions with ones that recognize non-ASCII letters.
    pub(crate) fn use_unicode_word_boundaries(&mut self) {
        for node in &mut self.nodes {
            *node = Node::WordBoundary(match node {
                Node::Assertion(Look::WordStartAscii) => |before, behind| !before && behind,
                Node::Assertion(Look::WordEndAscii) => |before, behind| before && !behind,
                Node::Assertion(Look::WordAscii) => |before, behind| before != behind,
                Node::Assertion(Look::WordAsciiNegate) => |before, behind| before == behind,
                _ => continue,
            });
        }
        for id in 0..self.nodes.len() {
            self.properties[id] = self.compute_properties(&self.nodes[id]);
        }
    }

    /// Returns a node's greediness. A concatenation takes it from the first of its parts that is either greedy or
    /// non-greedy, and an alternation is always greedy.
    pub(crate) fn greediness(&self, id: NodeId) -> Greediness {
        self.properties[id].greediness
    }

    /// True when a DFA decides exactly what the node matches: no lookaround, no back references.
    pub(crate) fn can_match_with_dfa(&self, id: NodeId) -> bool {
        self.properties[id].is_exact_as_dfa
    }

    /// Whether the node is small enough to compile within the memory and stack limits.
    pub(crate) fn is_within_limits(&self, id: NodeId) -> bool {
        self.properties[id].node_count <= MAX_NODES && self.properties[id].height <= MAX_HEIGHT
    }

    /// Computes a node's properties from those of its children, which were added to the tree before it.
    fn compute_properties(&self, node: &Node) -> NodeProperties {
        let parts = match node {
            Node::Group { node, .. } | Node::Repeat { node, .. } => std::slice::from_ref(node),
            Node::Concat(parts) | Node::Alternation(parts) => parts,
            _ => &[],
        };
        let parts = || parts.iter().map(|part| self.properties[*part]);
        let preference = match node {
            Node::Alternation(branches) if branches.len() > 1 => Some(Greediness::Greedy),
            Node::Repeat { greediness, .. } if *greediness != Greediness::None => Some(*greediness),
            _ => parts().map(|part| part.greediness).find(|preference| *preference != Greediness::None),
        };
        let referred = match node {
            Node::BackReference(group) => Some(self.properties[self.groups[group - 1]]),
            _ => None,
        };
        NodeProperties {
            node_count: parts().chain(referred).fold(1, |size, part| size.saturating_add(part.node_count)),
            height: 1 + parts().chain(referred).map(|part| part.height).max().unwrap_or(0),
            greediness: preference.unwrap_or(Greediness::None),
            is_exact_as_dfa: !matches!(
                node,
                Node::Lookaround { .. } | Node::WordBoundary(_) | Node::BackReference(_)
            ) && parts().all(|part| part.is_exact_as_dfa),
            has_groups: matches!(node, Node::Group { .. }) || parts().any(|part| part.has_groups),
        }
    }

    /// Calls `found` with the number of every group in a node.
    pub(crate) fn for_each_group(&self, id: NodeId, found: &mut impl FnMut(usize)) {
        match &self.nodes[id] {
            Node::Group { node, index } => {
                found(*index);
                self.for_each_group(*node, found);
            }
            Node::Repeat { node, .. } => self.for_each_group(*node, found),
            Node::Concat(parts) | Node::Alternation(parts) => {
                for part in parts {
                    self.for_each_group(*part, found);
                }
            }
            _ => {}
        }
    }

    /// True when the node refers back to groups.
    pub(crate) fn has_back_references(&self, id: NodeId) -> bool {
        match &self.nodes[id] {
            Node::BackReference(_) => true,
            Node::Group { node, .. } | Node::Repeat { node, .. } => self.has_back_references(*node),
            Node::Concat(parts) | Node::Alternation(parts) => {
                parts.iter().any(|part| self.has_back_references(*part))
            }
            _ => false,
        }
    }

    /// A copy of a node whose parentheses do not capture.
    pub(crate) fn without_groups(&mut self, id: NodeId) -> NodeId {
        let copy = match self.nodes[id].clone() {
            Node::Group { node, .. } => return self.without_groups(node),
            Node::Repeat { node, min, max, greediness } => {
                Node::Repeat { node: self.without_groups(node), min, max, greediness }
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

    /// Builds a repetition of a node. If only the last iteration's groups matter, the repetition is split in two. A
    /// non-capturing part covers the earlier iterations and matches what it can. The last iteration matches the rest.
    pub(crate) fn repeat(
        &mut self,
        node: NodeId,
        min: u32,
        max: Option<u32>,
        greediness: Greediness,
    ) -> NodeId {
        if !self.has_groups(node) || min == 0 || self.has_back_references(node) {
            return self.push(Node::Repeat { node, min, max, greediness });
        }
        let own = self.greediness(node);
        let combined = if greediness == Greediness::None { own } else { greediness };
        if (min, max) == (1, Some(1)) && (own == Greediness::None || own == combined) {
            return node;
        }
        let earlier = self.without_groups(node);
        let earlier = self.push(Node::Repeat {
            node: earlier,
            min: min - 1,
            max: max.map(|max| max - 1),
            greediness: combined,
        });
        self.push(Node::Concat(vec![earlier, node]))
    }

    /// True when the node holds capturing groups.
    pub(crate) fn has_groups(&self, id: NodeId) -> bool {
        self.properties[id].has_groups
    }
}
