//! XPath 1.0 over a [`Document`].

mod library;
pub(super) mod syntax;

use super::tree::{Document, Kind, XML_NAMESPACE, XPathNode};
use crate::interrupts;
use redoubt_error::{PgError, PgResult, code};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::iter::{empty, once, successors};
use syntax::{Axis, Expr, Step};

pub(super) enum Value {
    /// A node set, in document order.
    Nodes(Vec<XPathNode>),
    Bool(bool),
    Number(f64),
    Text(String),
}

impl Value {
    fn is_true(&self) -> bool {
        match self {
            Value::Nodes(items) => !items.is_empty(),
            Value::Bool(value) => *value,
            Value::Number(number) => number.abs() > 0.0,
            Value::Text(text) => !text.is_empty(),
        }
    }

    fn nodes(&self) -> PgResult<&[XPathNode]> {
        if let Value::Nodes(items) = self { Ok(items) } else { Err(xpath_error("Invalid type")) }
    }
}

pub(super) struct Evaluator<'a> {
    pub document: Document,
    /// The namespace URIs, by prefix.
    pub namespaces: HashMap<&'a str, &'a str>,
}

#[derive(Clone, Copy)]
struct EvalContext {
    item: XPathNode,
    position: usize,
    size: usize,
}

impl Evaluator<'_> {
    pub(super) fn evaluate(&self, expr: &Expr, item: XPathNode) -> PgResult<Value> {
        self.evaluate_in_context(expr, EvalContext { item, position: 1, size: 1 })
    }

    #[recursive::recursive]
    fn evaluate_in_context(&self, expr: &Expr, focus: EvalContext) -> PgResult<Value> {
        interrupts::check()?;
        Ok(match expr {
            Expr::Root => Value::Nodes(vec![0.into()]),
            Expr::ContextNode => Value::Nodes(vec![focus.item]),
            Expr::Number(number) => Value::Number(*number),
            Expr::Text(text) => Value::Text(text.clone()),
            Expr::Call(name, args) => self.call_function(
                name,
                &args.iter().map(|arg| self.evaluate_in_context(arg, focus)).collect::<PgResult<Vec<_>>>()?,
                focus,
            )?,
            Expr::Chain(first, rest) => {
                let mut left = self.evaluate_in_context(first, focus)?;
                for (operator, right) in rest {
                    left = match *operator {
                        "or" => {
                            Value::Bool(left.is_true() || self.evaluate_in_context(right, focus)?.is_true())
                        }
                        "and" => {
                            Value::Bool(left.is_true() && self.evaluate_in_context(right, focus)?.is_true())
                        }
                        _ => {
                            self.apply_operator(operator, &left, &self.evaluate_in_context(right, focus)?)?
                        }
                    };
                }
                left
            }
            Expr::Path(start, predicates, steps) => {
                let items =
                    self.filter(self.evaluate_in_context(start, focus)?.nodes()?.to_vec(), predicates)?;
                Value::Nodes(steps.iter().try_fold(items, |items, step| self.evaluate_step(&items, step))?)
            }
        })
    }

    fn apply_operator(&self, operator: &str, a: &Value, b: &Value) -> PgResult<Value> {
        Ok(match operator {
            "|" => Value::Nodes(BTreeSet::from_iter([a.nodes()?, b.nodes()?].concat()).into_iter().collect()),
            "+" => Value::Number(self.to_number(a) + self.to_number(b)),
            "-" => Value::Number(self.to_number(a) - self.to_number(b)),
            "*" => Value::Number(self.to_number(a) * self.to_number(b)),
            "div" => Value::Number(self.to_number(a) / self.to_number(b)),
            "mod" => Value::Number(self.to_number(a) % self.to_number(b)),
            _ => Value::Bool(self.compare(operator, a, b)),
        })
    }

    /// Evaluates a comparison: whether it holds between any member of one side and any member of the other.
    fn compare(&self, operator: &str, a: &Value, b: &Value) -> bool {
        let has_bool = [a, b].iter().any(|side| matches!(side, Value::Bool(_)));
        let has_number = [a, b].iter().any(|side| matches!(side, Value::Number(_)));
        let is_equality = matches!(operator, "=" | "!=");
        if is_equality && !has_bool && !has_number {
            let (a, b) = (self.string_values(a), self.string_values(b));
            return if operator == "=" {
                !a.is_disjoint(&b)
            } else {
                a.iter().any(|a| b.iter().any(|b| a != b))
            };
        }
        let [a, b] = [a, b].map(|side| match side {
            _ if has_bool && (is_equality || matches!(side, Value::Nodes(_))) => vec![side.is_true().into()],
            Value::Nodes(_) => {
                self.string_values(side).iter().map(|text| library::string_to_number(text)).collect()
            }
            _ => vec![self.to_number(side)],
        });
        let least = |side: &[f64]| side.iter().copied().fold(f64::NAN, f64::min);
        let greatest = |side: &[f64]| side.iter().copied().fold(f64::NAN, f64::max);
        match operator {
            "<" => least(&a) < greatest(&b),
            "<=" => least(&a) <= greatest(&b),
            ">" => greatest(&a) > least(&b),
            ">=" => greatest(&a) >= least(&b),
            _ => a.iter().any(|a| b.iter().any(|b| (a == b) == (operator == "="))),
        }
    }

    fn string_values(&self, value: &Value) -> HashSet<String> {
        match value {
            Value::Nodes(items) => items.iter().map(|item| self.document.string_value(*item)).collect(),
            _ => HashSet::from([self.to_xpath_string(value)]),
        }
    }

    fn filter(&self, mut items: Vec<XPathNode>, predicates: &[Expr]) -> PgResult<Vec<XPathNode>> {
        for predicate in predicates {
            let size = items.len();
            for (item, position) in std::mem::take(&mut items).into_iter().zip(1..) {
                let holds = match self.evaluate_in_context(predicate, EvalContext { item, position, size })? {
                    Value::Number(wanted) => wanted == position as f64,
                    other => other.is_true(),
                };
                items.extend(holds.then_some(item));
            }
        }
        Ok(items)
    }

    fn evaluate_step(&self, from: &[XPathNode], step: &Step) -> PgResult<Vec<XPathNode>> {
        let namespace = match step.prefix.as_deref() {
            plain @ (None | Some("")) => plain,
            Some("xml") => Some(XML_NAMESPACE),
            Some(prefix) => {
                Some(*self.namespaces.get(prefix).ok_or_else(|| xpath_error("Undefined namespace prefix"))?)
            }
        };
        let fits = |item: &XPathNode| {
            let node = self.document.node(*item);
            step.kind.is_none_or(|kind| kind == node.kind || (kind, node.kind) == (Kind::Text, Kind::CData))
                && step.name.as_ref().is_none_or(|name| name == node.local_name())
                && namespace.is_none_or(|uri| uri == self.document.namespace_uri(node))
        };
        let needed =
            if let Some(Expr::Number(last)) = step.predicates.first() { *last as usize } else { usize::MAX };
        let mut found = BTreeSet::new();
        for item in from {
            interrupts::check()?;
            let reached = self.axis_nodes(step.axis, *item).filter(fits).take(needed);
            found.extend(self.filter(reached.collect(), &step.predicates)?);
        }
        Ok(found.into_iter().collect())
    }

    /// Returns the nodes on an axis, nearest first.
    fn axis_nodes(&self, axis: Axis, item: XPathNode) -> Box<dyn Iterator<Item = XPathNode> + '_> {
        let (document, node_index, node) = (&self.document, item.node_index, self.document.node(item));
        let nodes = &document.nodes;
        let is_child = move |at: &usize| nodes[*at].is_child_node();
        let ancestors = document
            .self_and_ancestors(node_index)
            .skip(item.namespace_declaration.is_none().into())
            .map(XPathNode::from);
        let end = if node.is_child_node() { node.subtree_end } else { node_index + 1 };
        let descendants = (node_index + 1..end).filter(is_child).map(XPathNode::from);
        match axis {
            Axis::Itself => Box::new(once(item)),
            Axis::Parent => Box::new(ancestors.take(1)),
            Axis::Ancestor => Box::new(ancestors),
            Axis::AncestorOrSelf => Box::new(once(item).chain(ancestors)),
            Axis::Descendant => Box::new(descendants),
            Axis::DescendantOrSelf => Box::new(once(item).chain(descendants)),
            Axis::Following => Box::new((end..nodes.len()).filter(is_child).map(XPathNode::from)),
            Axis::Preceding => Box::new(
                (0..node_index)
                    .rev()
                    .filter(is_child)
                    .filter(move |other| nodes[*other].subtree_end <= node_index)
                    .map(XPathNode::from),
            ),
            _ if !node.is_child_node() => Box::new(empty()),
            Axis::Child => Box::new(document.children(node_index, node_index + 1).map(XPathNode::from)),
            Axis::Attribute => {
                Box::new(document.attributes_or_namespaces(node_index, Kind::Attribute).map(XPathNode::from))
            }
            Axis::FollowingSibling => Box::new(document.children(node.parent, end).map(XPathNode::from)),
            Axis::PrecedingSibling => {
                let is_sibling = move |other: &usize| *other > 0 && nodes[*other].parent == node.parent;
                let previous =
                    move |at: &usize| document.self_and_ancestors(at.checked_sub(1)?).find(is_sibling);
                Box::new(
                    successors(Some(node_index), previous).skip(1).take_while(is_child).map(XPathNode::from),
                )
            }
            Axis::Namespace => {
                let mut seen = HashSet::new();
                let declared = document
                    .self_and_ancestors(node_index)
                    .flat_map(move |at| document.attributes_or_namespaces(at, Kind::Namespace));
                let in_force =
                    declared.filter(move |at| node.kind == Kind::Element && seen.insert(&nodes[*at].name));
                Box::new(in_force.map(move |declaration| XPathNode {
                    node_index,
                    namespace_declaration: Some(declaration),
                }))
            }
        }
    }
}

fn xpath_error(detail: &str) -> PgError {
    PgError::new(code::DATA_EXCEPTION, "could not create XPath object").detail(detail)
}
