//! A document as a list of nodes in document order. An element is followed by its namespace declarations and
//! attributes.

use super::values::{escape_attribute, escape_text};
use std::collections::HashSet;
use std::iter::successors;

pub(super) const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";
/// The index of the node that declares the built-in namespace prefix `xml`. It follows the root, node 0. The root's
/// value serves as the namespace URI of names that have no namespace.
const XML_PREFIX_NODE_INDEX: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Root,
    Element,
    Namespace,
    Attribute,
    Text,
    CData,
    Comment,
    ProcessingInstruction,
}

pub(super) struct Node {
    pub kind: Kind,
    /// The node's name, including its prefix.
    pub name: String,
    pub value: String,
    pub parent: usize,
    /// The index of the first node after this node's subtree.
    pub subtree_end: usize,
    /// The index of the node whose value is the namespace URI of this node's name.
    pub namespace_node_index: usize,
}

impl Node {
    pub(super) fn is_child_node(&self) -> bool {
        !matches!(self.kind, Kind::Namespace | Kind::Attribute)
    }

    pub(super) fn local_name(&self) -> &str {
        self.name.split_once(':').map_or(&self.name, |(_, local)| local)
    }
}

/// A node in XPath's data model, where every element has its own namespace node for each declaration in scope.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct XPathNode {
    pub node_index: usize,
    pub namespace_declaration: Option<usize>,
}

impl From<usize> for XPathNode {
    fn from(node_index: usize) -> XPathNode {
        XPathNode { node_index, namespace_declaration: None }
    }
}

pub(super) struct Document {
    pub nodes: Vec<Node>,
}

impl Document {
    pub(super) fn node(&self, item: XPathNode) -> &Node {
        &self.nodes[item.namespace_declaration.unwrap_or(item.node_index)]
    }

    pub(super) fn namespace_uri(&self, node: &Node) -> &str {
        &self.nodes[node.namespace_node_index].value
    }

    /// Returns a node and its ancestors.
    pub(super) fn self_and_ancestors(&self, at: usize) -> impl Iterator<Item = usize> {
        successors(Some(at), |at| (*at > 0).then(|| self.nodes[*at].parent))
    }

    /// Returns an element's attributes or namespace declarations, depending on `kind`.
    pub(super) fn attributes_or_namespaces(&self, at: usize, kind: Kind) -> impl Iterator<Item = usize> {
        let all = (at + 1..self.nodes[at].subtree_end).take_while(|own| !self.nodes[*own].is_child_node());
        all.filter(move |own| self.nodes[*own].kind == kind)
    }

    /// Iterates over the children of `parent`, starting at the child whose node index is `first`.
    pub(super) fn children(&self, parent: usize, first: usize) -> impl Iterator<Item = usize> {
        let all = successors(Some(first), |at| self.nodes.get(*at).map(|node| node.subtree_end));
        all.take_while(move |at| *at < self.nodes[parent].subtree_end)
            .filter(|at| self.nodes[*at].is_child_node())
    }

    pub(super) fn string_value(&self, item: XPathNode) -> String {
        let node = self.node(item);
        if !matches!(node.kind, Kind::Root | Kind::Element) {
            return node.value.clone();
        }
        let texts = self.nodes[item.node_index..node.subtree_end]
            .iter()
            .filter(|node| matches!(node.kind, Kind::Text | Kind::CData));
        texts.map(|node| node.value.as_str()).collect()
    }

    /// Serializes a node as a value of type `xml`. An element includes the inherited namespace declarations that it
    /// uses.
    pub(super) fn to_xml(&self, item: XPathNode) -> String {
        let (at, mut seen, mut out) =
            (item.namespace_declaration.unwrap_or(item.node_index), HashSet::new(), String::new());
        let used = self.nodes[at..self.nodes[at].subtree_end].iter().map(|node| node.namespace_node_index);
        let outside = used.filter(|used| {
            (XML_PREFIX_NODE_INDEX + 1..at).contains(used) && !self.nodes[*used].value.is_empty()
        });
        self.write_node(at, &Vec::from_iter(outside.filter(|used| seen.insert(*used))), &mut out);
        out
    }

    /// Writes an element's start tag without the closing angle bracket.
    pub(super) fn write_start_tag(&self, at: usize, inherited: &[usize], out: &mut String) {
        out.extend(["<", &self.nodes[at].name]);
        let declarations =
            self.attributes_or_namespaces(at, Kind::Namespace).chain(inherited.iter().copied());
        for own in
            declarations.chain(self.attributes_or_namespaces(at, Kind::Attribute)).map(|own| &self.nodes[own])
        {
            let head = match own.kind {
                Kind::Attribute => " ",
                _ if own.name.is_empty() => " xmlns",
                _ => " xmlns:",
            };
            out.extend([head, &own.name, "=\"", &escape_attribute(&own.value), "\""]);
        }
    }

    #[recursive::recursive]
    fn write_node(&self, at: usize, inherited: &[usize], out: &mut String) {
        let Node { kind, name, value, .. } = &self.nodes[at];
        match kind {
            Kind::Root => {
                for child in self.children(at, at + 1) {
                    self.write_node(child, &[], out);
                    out.push('\n');
                }
            }
            Kind::Element => {
                self.write_start_tag(at, inherited, out);
                if self.children(at, at + 1).next().is_none() {
                    return out.push_str("/>");
                }
                out.push('>');
                self.children(at, at + 1).for_each(|child| self.write_node(child, &[], out));
                out.extend(["</", name, ">"]);
            }
            Kind::Text | Kind::Attribute | Kind::Namespace => out.push_str(&escape_text(value)),
            Kind::CData => out.extend(["<![CDATA[", &value.replace("]]>", "]]]]><![CDATA[>"), "]]>"]),
            Kind::Comment => out.extend(["<!--", value, "-->"]),
            Kind::ProcessingInstruction => {
                out.extend(["<?", name, if value.is_empty() { "" } else { " " }, value, "?>"])
            }
        }
    }
}
