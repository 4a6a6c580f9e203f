//! `ts_rewrite`, which replaces parts of a query, and `querytree`.
//!
//! `&` and `|` match regardless of the order and nesting of their operands, so chains of them are first converted to
//! sorted lists. The sort order is PostgreSQL's, because it is visible in the result.

use super::tsquery::{BinaryOperator, Node, QueryWord, TsQuery, legacy_crc};
use crate::args::builtins;
use crate::{CallContext, io, types};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::{Ordering, Reverse};

/// The maximum number of words and operators in a query that `ts_rewrite` produces. A limit is needed because each rule
/// may multiply their number.
const MAX_NODES: usize = 1 << 20;
/// The maximum tree height of a query that is rewritten.
const MAX_TREE_HEIGHT: usize = 10_000;

/// A `tsquery` tree in which an operator may have any number of operands. The operands are listed from right to left.
enum NaryQuery {
    Word(QueryWord),
    /// An operator and its operands. An operator of `None` means negation (`!`).
    Operator(Option<BinaryOperator>, Vec<NaryQuery>),
}

impl NaryQuery {
    #[recursive::recursive]
    fn from_node(node: &Node) -> NaryQuery {
        match node {
            Node::Word(word) => NaryQuery::Word(word.clone()),
            Node::Not(operand) => NaryQuery::Operator(None, vec![NaryQuery::from_node(operand)]),
            Node::Binary(join, left, right) => NaryQuery::Operator(
                Some(*join),
                vec![NaryQuery::from_node(right), NaryQuery::from_node(left)],
            ),
        }
    }

    #[recursive::recursive]
    fn into_node(self) -> Option<Node> {
        match self {
            NaryQuery::Word(word) => Some(Node::Word(word)),
            NaryQuery::Operator(None, mut operands) => Some(Node::Not(operands.pop()?.into_node()?.into())),
            NaryQuery::Operator(Some(join), mut operands) => {
                operands[2..].reverse();
                let nodes = operands.into_iter().filter_map(NaryQuery::into_node);
                nodes.reduce(|right, left| Node::Binary(join, left.into(), right.into()))
            }
        }
    }

    /// Returns an upper bound on the height of this query once it is converted back to a binary tree of [`Node`]s.
    #[recursive::recursive]
    fn height(&self) -> usize {
        let NaryQuery::Operator(_, operands) = self else { return 0 };
        operands.iter().map(NaryQuery::height).max().unwrap_or(0) + operands.len().max(2) - 1
    }

    #[recursive::recursive]
    fn flattened(self) -> NaryQuery {
        let NaryQuery::Operator(join, mut pending) = self else { return self };
        let mut operands = Vec::new();
        while let Some(operand) = pending.pop() {
            match operand {
                NaryQuery::Operator(inner, more) if inner == join && is_commutative(join) => {
                    pending.extend(more)
                }
                other => operands.push(other.flattened()),
            }
        }
        operands.reverse();
        NaryQuery::Operator(join, operands)
    }

    #[recursive::recursive]
    fn sorted(self) -> NaryQuery {
        let NaryQuery::Operator(join, operands) = self else { return self };
        let mut operands: Vec<NaryQuery> = operands.into_iter().map(NaryQuery::sorted).collect();
        if is_commutative(join) {
            operands.sort_by(NaryQuery::compare);
        }
        NaryQuery::Operator(join, operands)
    }

    /// Compares two subqueries in PostgreSQL's order, ignoring weights and prefix flags.
    #[recursive::recursive]
    fn compare(&self, other: &NaryQuery) -> Ordering {
        let rank = |join: &Option<BinaryOperator>| match join {
            Some(BinaryOperator::Phrase(distance)) => (0, Reverse(*distance)),
            Some(BinaryOperator::Or) => (1, Reverse(0)),
            Some(BinaryOperator::And) => (2, Reverse(0)),
            None => (3, Reverse(0)),
        };
        match (self, other) {
            (NaryQuery::Word(a), NaryQuery::Word(b)) => {
                (legacy_crc(&b.text) as i32, &a.text).cmp(&(legacy_crc(&a.text) as i32, &b.text))
            }
            (NaryQuery::Word(_), _) => Ordering::Greater,
            (_, NaryQuery::Word(_)) => Ordering::Less,
            (NaryQuery::Operator(x, a), NaryQuery::Operator(y, b)) => {
                (rank(x).0, b.len()).cmp(&(rank(y).0, a.len())).then_with(|| {
                    let unequal = a.iter().zip(b).map(|(a, b)| a.compare(b)).find(|order| order.is_ne());
                    unequal.unwrap_or(rank(x).cmp(&rank(y)))
                })
            }
        }
    }
}

fn is_commutative(join: Option<BinaryOperator>) -> bool {
    matches!(join, Some(BinaryOperator::And | BinaryOperator::Or))
}

struct RewriteRule<'a> {
    target: NaryQuery,
    substitute: &'a TsQuery,
    /// The number of nodes that substitutions may still add.
    node_budget: &'a mut usize,
}

impl RewriteRule<'_> {
    fn instantiate_substitute(&mut self) -> PgResult<Option<NaryQuery>> {
        let left = self.node_budget.checked_sub(self.substitute.node_count());
        *self.node_budget =
            left.ok_or_else(|| PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "tsquery is too large"))?;
        Ok(self.substitute.0.as_ref().map(NaryQuery::from_node))
    }

    /// Applies the rewrite rule to a subquery. Substituted parts are not searched again. An operator is removed if all
    /// of its operands are removed.
    #[recursive::recursive]
    fn apply(&mut self, term: NaryQuery) -> PgResult<Option<NaryQuery>> {
        if term.compare(&self.target).is_eq() {
            return self.instantiate_substitute();
        }
        let NaryQuery::Operator(join, mut operands) = term else { return Ok(Some(term)) };
        let new = if self.remove_target_operands(join, &mut operands) {
            self.instantiate_substitute()?.map(NaryQuery::sorted)
        } else {
            None
        };
        let place =
            new.as_ref().map_or(0, |new| operands.partition_point(|operand| operand.compare(new).is_le()));
        let mut results =
            operands.into_iter().map(|operand| self.apply(operand)).collect::<PgResult<Vec<_>>>()?;
        results.insert(place, new);
        let mut operands: Vec<NaryQuery> = results.into_iter().flatten().collect();
        Ok(if operands.len() > usize::from(join.is_some()) {
            Some(NaryQuery::Operator(join, operands))
        } else {
            operands.pop()
        })
    }

    /// Removes the operands of the rewrite rule's target (the subquery to replace) from a longer operand list. Does so
    /// only if the list has the same operator as the target and contains all of the target's operands.
    fn remove_target_operands(&self, join: Option<BinaryOperator>, operands: &mut Vec<NaryQuery>) -> bool {
        let NaryQuery::Operator(own, wanted) = &self.target else { return false };
        let mut rest = operands.iter();
        if *own != join || !wanted.iter().all(|wanted| rest.any(|operand| operand.compare(wanted).is_eq())) {
            return false;
        }
        let mut wanted = wanted.iter().peekable();
        operands.retain(|operand| wanted.next_if(|wanted| operand.compare(wanted).is_eq()).is_none());
        true
    }
}

/// Applies rules, each a target and its substitute, one after the other.
///
/// # Errors
/// `54000` and `54001` when the query grows too large or too deep.
pub fn rewrite_by_rules<'r>(
    ctx: &CallContext<'_>,
    query: &TsQuery,
    rules: impl IntoIterator<Item = (&'r TsQuery, &'r TsQuery)>,
) -> PgResult<TsQuery> {
    check_query_tree_heights(&[query])?;
    let (mut term, mut room) = (query.0.as_ref().map(normalized_query), MAX_NODES);
    for (target, substitute) in rules {
        ctx.env.check_interrupts()?;
        check_query_tree_heights(&[target, substitute])?;
        let Some(target) = target.0.as_ref().map(normalized_query) else { continue };
        let Some(before) = term.take() else { break };
        term = RewriteRule { target, substitute, node_budget: &mut room }
            .apply(before)?
            .map(|term| term.flattened().sorted());
        check_nary_query_height(term.as_ref())?;
    }
    check_nary_query_height(term.as_ref())?;
    Ok(TsQuery(term.and_then(NaryQuery::into_node)))
}

fn normalized_query(node: &Node) -> NaryQuery {
    NaryQuery::from_node(node).flattened().sorted()
}

fn check_nary_query_height(term: Option<&NaryQuery>) -> PgResult<()> {
    check_tree_height(term.map_or(0, NaryQuery::height))
}

fn check_query_tree_heights(queries: &[&TsQuery]) -> PgResult<()> {
    queries.iter().try_for_each(|query| check_tree_height(query.0.as_ref().map_or(0, Node::height)))
}

fn check_tree_height(height: usize) -> PgResult<()> {
    if height <= MAX_TREE_HEIGHT { Ok(()) } else { Err(crate::json::parse::stack_depth_error()) }
}

fn ts_rewrite(query: &TsQuery, target: &TsQuery, substitute: &TsQuery) -> PgResult<TsQuery> {
    check_query_tree_heights(&[query, target, substitute])?;
    let (Some(node), Some(target)) = (&query.0, &target.0) else { return Ok(query.clone()) };
    let mut room = MAX_NODES;
    let term = RewriteRule { target: normalized_query(target), substitute, node_budget: &mut room }
        .apply(normalized_query(node))?;
    check_nary_query_height(term.as_ref())?;
    Ok(TsQuery(term.and_then(NaryQuery::into_node)))
}

/// Returns the part of a query that consists of words that must be present, as `querytree` shows it.
#[recursive::recursive]
fn indexable_part(node: &Node) -> Option<Node> {
    match node {
        Node::Word(_) => Some(node.clone()),
        Node::Not(_) => None,
        Node::Binary(join, left, right) => match (indexable_part(left), indexable_part(right)) {
            (Some(left), Some(right)) => Some(Node::Binary(*join, left.into(), right.into())),
            (left, right) => left.or(right).filter(|_| *join != BinaryOperator::Or),
        },
    }
}

fn querytree(ctx: &CallContext<'_>, query: &TsQuery) -> PgResult<String> {
    match query.0.as_ref().map(indexable_part) {
        Some(None) => Ok("T".into()),
        node => io::output_string(&TsQuery(node.flatten()).into_datum(), types::TSQUERY, ctx.env),
    }
}

builtins! {
    "tsquery_rewrite" = ts_rewrite: 3;
    "tsquerytree" = querytree: (ctx, 1);
}
