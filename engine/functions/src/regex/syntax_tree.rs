//! The syntax tree of PostgreSQL's regular expressions, and the greediness of its nodes.

use crate::text::unicode::CtypeRules;
use regex_syntax::hir::{ClassUnicode, Look};

pub(crate) const MAX_NODES: usize = 2_000_000;
const MAX_HEIGHT: usize = 2500;

/// Index of a node in its tree.
pub(crate) type NodeId = usize;

/// Whether a node prefers long matches (greedy) or short ones (non-greedy). `None` means that it has no preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preference {
    None,
    Long,
    Short,
}

/// A node of the syntax tree.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// The empty string.
    Empty,
    /// One character out of a set.
    Class(ClassUnicode),
    /// A zero-width condition that a DFA can check.
    Look(Look),
    /// A word boundary test that recognizes Unicode letters, given whether there is a word character before and after
    /// the position. A DFA cannot check it.
    Boundary(fn(bool, bool) -> bool),
    /// Lookahead or lookbehind for another expression.
    Around {
        node: NodeId,
        behind: bool,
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
        preference: Preference,
    },
}

/// Precomputed properties of a node. They are needed each time the capture groups of a match are searched for.
#[derive(Clone, Copy, Debug)]
struct NodeProperties {
    preference: Preference,
    is_regular: bool,
    has_groups: bool,
    /// The number of nodes in the subtree; `height` is its depth. A back reference counts as a copy of its group.
    size: usize,
    height: usize,
}

/// A parsed expression.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    pub(crate) nodes: Vec<Node>,
    /// The properties of each node, by node index.
    properties: Vec<NodeProperties>,
    pub(crate) root: NodeId,
    /// The node of each group, starting with group 1.
    pub(crate) groups: Vec<NodeId>,
    /// The case rules that back references use, if the expression ignores case.
    pub(crate) caseless: Option<CtypeRules>,
    /// The rules for word characters, if they include non-ASCII letters.
    pub(crate) word_letters: Option<CtypeRules>,
}

impl Tree {
    /// Adds a node.
    pub(crate) fn push(&mut self, node: Node) -> NodeId {
        self.properties.push(self.compute_properties(&node));
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Replaces the ASCII word boundary assertions with ones that recognize non-ASCII letters.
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
            self.properties[id] = self.compute_properties(&self.nodes[id]);
        }
    }

    /// Returns a node's greediness. A sequence has that of its first part with a preference, and an alternation is
    /// always greedy.
    pub(crate) fn preference(&self, id: NodeId) -> Preference {
        self.properties[id].preference
    }

    /// True when a DFA decides exactly what the node matches: no lookaround, no back references.
    pub(crate) fn is_regular(&self, id: NodeId) -> bool {
        self.properties[id].is_regular
    }

    /// Whether the node is small enough to compile within the memory and stack limits.
    pub(crate) fn is_within_limits(&self, id: NodeId) -> bool {
        self.properties[id].size <= MAX_NODES && self.properties[id].height <= MAX_HEIGHT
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
            Node::Alternation(branches) if branches.len() > 1 => Some(Preference::Long),
            Node::Repeat { preference, .. } if *preference != Preference::None => Some(*preference),
            _ => parts().map(|part| part.preference).find(|preference| *preference != Preference::None),
        };
        let referred = match node {
            Node::BackReference(group) => Some(self.properties[self.groups[group - 1]]),
            _ => None,
        };
        NodeProperties {
            size: parts().chain(referred).fold(1, |size, part| size.saturating_add(part.size)),
            height: 1 + parts().chain(referred).map(|part| part.height).max().unwrap_or(0),
            preference: preference.unwrap_or(Preference::None),
            is_regular: !matches!(node, Node::Around { .. } | Node::Boundary(_) | Node::BackReference(_))
                && parts().all(|part| part.is_regular),
            has_groups: matches!(node, Node::Group { .. }) || parts().any(|part| part.has_groups),
        }
    }

    /// Calls `found` with the number of every group in a node.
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

    /// Builds a repetition of a node. If only the last iteration's groups matter, the earlier iterations become a
    /// separate non-capturing part, which matches what it can and leaves the rest to the last iteration.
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
        self.properties[id].has_groups
    }
}
