//! A document as a list of nodes in document order. An element is followed by its namespace declarations and
//! attributes.

use super::values::{escape_attribute, escape_text};
use std::collections::HashSet;
use std::iter::successors;

pub(super) const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";
/// The index of the node that declares the built-in namespace prefix `xml`. Node 0 is the root, whose value serves as
/// the URI of names that have no namespace.
const XML_DECLARATION: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Root,
    Element,
    Namespace,
    Attribute,
    Text,
    CData,
    Comment,
    Instruction,
}

pub(super) struct Node {
    pub kind: Kind,
    /// The node's name, including its prefix.
    pub name: String,
    pub value: String,
    pub parent: usize,
    /// The index of the first node after this node's subtree.
    pub end: usize,
    /// The index of the node whose value is the namespace URI of this node's name.
    pub namespace: usize,
}

impl Node {
    pub(super) fn is_child(&self) -> bool {
        !matches!(self.kind, Kind::Namespace | Kind::Attribute)
    }

    pub(super) fn local_name(&self) -> &str {
        self.name.split_once(':').map_or(&self.name, |(_, local)| local)
    }
}

/// A node in XPath's data model, where every element has its own namespace node for each declaration in scope.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Item {
    pub at: usize,
    pub declaration: Option<usize>,
}

impl From<usize> for Item {
    fn from(at: usize) -> Item {
        Item { at, declaration: None }
    }
}

pub(super) struct Document {
    pub nodes: Vec<Node>,
}

impl Document {
    pub(super) fn node(&self, item: Item) -> &Node {
        &self.nodes[item.declaration.unwrap_or(item.at)]
    }

    pub(super) fn namespace(&self, node: &Node) -> &str {
        &self.nodes[node.namespace].value
    }

    /// Returns a node and its ancestors.
    pub(super) fn self_and_ancestors(&self, at: usize) -> impl Iterator<Item = usize> {
        successors(Some(at), |at| (*at > 0).then(|| self.nodes[*at].parent))
    }

    /// Returns an element's attributes or namespace declarations, depending on `kind`.
    pub(super) fn attached_nodes(&self, at: usize, kind: Kind) -> impl Iterator<Item = usize> {
        let all = (at + 1..self.nodes[at].end).take_while(|own| !self.nodes[*own].is_child());
        all.filter(move |own| self.nodes[*own].kind == kind)
    }

    /// The children of `parent`, beginning at the node `first`.
    pub(super) fn children(&self, parent: usize, first: usize) -> impl Iterator<Item = usize> {
        let all = successors(Some(first), |at| self.nodes.get(*at).map(|node| node.end));
        all.take_while(move |at| *at < self.nodes[parent].end).filter(|at| self.nodes[*at].is_child())
    }

    pub(super) fn string(&self, item: Item) -> String {
        let node = self.node(item);
        if !matches!(node.kind, Kind::Root | Kind::Element) {
            return node.value.clone();
        }
        let texts =
            self.nodes[item.at..node.end].iter().filter(|node| matches!(node.kind, Kind::Text | Kind::CData));
        texts.map(|node| node.value.as_str()).collect()
    }

    /// Serializes a node as a value of type `xml`. An element includes the inherited namespace declarations that it
    /// uses.
    pub(super) fn markup(&self, item: Item) -> String {
        let (at, mut seen, mut out) = (item.declaration.unwrap_or(item.at), HashSet::new(), String::new());
        let used = self.nodes[at..self.nodes[at].end].iter().map(|node| node.namespace);
        let outside = used
            .filter(|used| (XML_DECLARATION + 1..at).contains(used) && !self.nodes[*used].value.is_empty());
        self.write(at, &Vec::from_iter(outside.filter(|used| seen.insert(*used))), &mut out);
        out
    }

    /// Writes an element's start tag without the closing angle bracket.
    pub(super) fn open_tag(&self, at: usize, inherited: &[usize], out: &mut String) {
        out.extend(["<", &self.nodes[at].name]);
        let declarations = self.attached_nodes(at, Kind::Namespace).chain(inherited.iter().copied());
        for own in declarations.chain(self.attached_nodes(at, Kind::Attribute)).map(|own| &self.nodes[own]) {
            let head = match own.kind {
                Kind::Attribute => " ",
                _ if own.name.is_empty() => " xmlns",
                _ => " xmlns:",
            };
            out.extend([head, &own.name, "=\"", &escape_attribute(&own.value), "\""]);
        }
    }

    #[recursive::recursive]
    fn write(&self, at: usize, inherited: &[usize], out: &mut String) {
        let Node { kind, name, value, .. } = &self.nodes[at];
        match kind {
            Kind::Root => {
                for child in self.children(at, at + 1) {
                    self.write(child, &[], out);
                    out.push('\n');
                }
            }
            Kind::Element => {
                self.open_tag(at, inherited, out);
                if self.children(at, at + 1).next().is_none() {
                    return out.push_str("/>");
                }
                out.push('>');
                self.children(at, at + 1).for_each(|child| self.write(child, &[], out));
                out.extend(["</", name, ">"]);
            }
            Kind::Text | Kind::Attribute | Kind::Namespace => out.push_str(&escape_text(value)),
            Kind::CData => out.extend(["<![CDATA[", &value.replace("]]>", "]]]]><![CDATA[>"), "]]>"]),
            Kind::Comment => out.extend(["<!--", value, "-->"]),
            Kind::Instruction => {
                out.extend(["<?", name, if value.is_empty() { "" } else { " " }, value, "?>"])
            }
        }
    }
}
