//! `to_tsquery` and related functions, which build queries by passing words through a configuration's dictionaries
//! (PostgreSQL's `to_tsany.c`, `tsquery.c` and `tsquery_cleanup.c`).

use crate::args::{OidArg, builtins};
use crate::text::is_c_space;
use crate::text_search::operand::StackSafeBox;
use crate::text_search::text::DocumentTokenizer;
use crate::text_search::tsquery::{BinaryOperator, Node, QueryWord, TsQuery, checked_parent_height};
use crate::{CallContext, Oid};
use redoubt_error::{PgError, PgResult, Severity, code};

/// A query tree that may still contain stop words. A stop word is dropped later, but still occupies a position in a
/// phrase.
enum QueryWithStopWords {
    StopWord,
    Word(QueryWord),
    /// A negated subquery, and the height of this node in the query tree.
    Not(StackSafeBox<QueryWithStopWords>, usize),
    Binary(BinaryOperator, StackSafeBox<QueryWithStopWords>, StackSafeBox<QueryWithStopWords>, usize),
}

impl QueryWithStopWords {
    fn height(&self) -> usize {
        if let QueryWithStopWords::Not(_, height) | QueryWithStopWords::Binary(.., height) = self {
            *height
        } else {
            0
        }
    }
}

/// Returns the tree height of an operator whose operand has this height. Also counts the stack space needed to traverse
/// that tree against the memory limit, because the allocator does not see stack memory.
fn reserve_stack_and_get_parent_height(operand_height: usize) -> PgResult<usize> {
    const STACK_BYTES_PER_LEVEL: usize = 512;
    let height = checked_parent_height(operand_height)?;
    if height.is_multiple_of(crate::memory::MEMORY_MEASUREMENT_INTERVAL_BYTES / STACK_BYTES_PER_LEVEL) {
        crate::memory::check_allocation(height * STACK_BYTES_PER_LEVEL)?;
    }
    Ok(height)
}

fn join(
    join: BinaryOperator,
    left: QueryWithStopWords,
    right: QueryWithStopWords,
) -> PgResult<QueryWithStopWords> {
    let height = reserve_stack_and_get_parent_height(left.height().max(right.height()))?;
    Ok(QueryWithStopWords::Binary(join, left.into(), right.into(), height))
}

fn append_operand(
    made: &mut Option<QueryWithStopWords>,
    by: BinaryOperator,
    more: QueryWithStopWords,
) -> PgResult<()> {
    *made = Some(match made.take() {
        Some(left) => join(by, left, more)?,
        None => more,
    });
    Ok(())
}

fn not(operand: QueryWithStopWords) -> PgResult<QueryWithStopWords> {
    let height = reserve_stack_and_get_parent_height(operand.height())?;
    Ok(QueryWithStopWords::Not(operand.into(), height))
}

/// Converts the text of one query operand to a query, by joining its lexemes in order with the operator `by`.
fn lexize_operand(
    ctx: &CallContext<'_>,
    config: Oid,
    word: &QueryWord,
    by: BinaryOperator,
) -> PgResult<QueryWithStopWords> {
    let (mut made, mut last) = (None, 0);
    DocumentTokenizer::new(ctx, config)?.read_tokens(&word.text, |token| {
        let mut found = None;
        for reading in token.lexemes.chunk_by(|a, b| a.variant_number == b.variant_number) {
            let mut all = None;
            for form in reading {
                let part = QueryWord {
                    text: form.text.as_str().into(),
                    is_prefix: word.is_prefix || form.is_prefix,
                    ..*word
                };
                append_operand(&mut all, BinaryOperator::And, QueryWithStopWords::Word(part))?;
            }
            append_operand(&mut found, BinaryOperator::Or, all.unwrap_or(QueryWithStopWords::StopWord))?;
        }
        let Some(found) = found else { return Ok(()) };
        // Stop words between two lexemes add to the phrase distance.
        let by = if by == BinaryOperator::And { by } else { BinaryOperator::Phrase(token.position - last) };
        last = token.position;
        append_operand(&mut made, by, found)
    })?;
    Ok(made.unwrap_or(QueryWithStopWords::StopWord))
}

/// Replaces each word of a query with its lexemes.
#[recursive::recursive]
fn lexize_query(ctx: &CallContext<'_>, config: Oid, node: &Node) -> PgResult<QueryWithStopWords> {
    match node {
        Node::Word(word) => lexize_operand(ctx, config, word, BinaryOperator::Phrase(1)),
        Node::Not(operand) => not(lexize_query(ctx, config, operand)?),
        Node::Binary(by, left, right) => {
            join(*by, lexize_query(ctx, config, left)?, lexize_query(ctx, config, right)?)
        }
    }
}

/// A subquery with its stop words removed, and the phrase distance that the removed words add on its left and right.
struct QueryWithoutStopWords {
    node: Option<Node>,
    left_stop_word_distance: u16,
    right_stop_word_distance: u16,
}

#[recursive::recursive]
fn remove_stop_words(draft: QueryWithStopWords) -> QueryWithoutStopWords {
    let (by, left, right) = match draft {
        QueryWithStopWords::StopWord => {
            return QueryWithoutStopWords {
                node: None,
                left_stop_word_distance: 0,
                right_stop_word_distance: 0,
            };
        }
        QueryWithStopWords::Word(word) => {
            return QueryWithoutStopWords {
                node: Some(Node::Word(word)),
                left_stop_word_distance: 0,
                right_stop_word_distance: 0,
            };
        }
        QueryWithStopWords::Not(operand, _) => {
            let inner = remove_stop_words(operand.into_inner());
            return QueryWithoutStopWords { node: inner.node.map(|node| Node::Not(node.into())), ..inner };
        }
        QueryWithStopWords::Binary(by, left, right, _) => {
            (by, remove_stop_words(left.into_inner()), remove_stop_words(right.into_inner()))
        }
    };
    let distance = if let BinaryOperator::Phrase(distance) = by { Some(distance) } else { None };
    let sum = |a: u16, b, c| a.saturating_add(b).saturating_add(c);
    match (left.node, right.node) {
        (None, None) => {
            let grown = match distance {
                Some(distance) => sum(left.left_stop_word_distance, distance, right.left_stop_word_distance),
                None => left.left_stop_word_distance.max(right.left_stop_word_distance),
            };
            QueryWithoutStopWords {
                node: None,
                left_stop_word_distance: grown,
                right_stop_word_distance: grown,
            }
        }
        (None, Some(node)) => {
            let left_gap = distance.map_or(right.left_stop_word_distance, |distance| {
                sum(left.left_stop_word_distance, distance, right.left_stop_word_distance)
            });
            QueryWithoutStopWords {
                node: Some(node),
                left_stop_word_distance: left_gap,
                right_stop_word_distance: right.right_stop_word_distance,
            }
        }
        (Some(node), None) => {
            let right_gap = distance.map_or(left.right_stop_word_distance, |distance| {
                sum(left.right_stop_word_distance, distance, right.right_stop_word_distance)
            });
            QueryWithoutStopWords {
                node: Some(node),
                left_stop_word_distance: left.left_stop_word_distance,
                right_stop_word_distance: right_gap,
            }
        }
        (Some(a), Some(b)) => match distance {
            Some(distance) => {
                let by = BinaryOperator::Phrase(sum(
                    distance,
                    left.right_stop_word_distance,
                    right.left_stop_word_distance,
                ));
                let node = Some(Node::Binary(by, a.into(), b.into()));
                QueryWithoutStopWords {
                    node,
                    left_stop_word_distance: left.left_stop_word_distance,
                    right_stop_word_distance: right.right_stop_word_distance,
                }
            }
            None => QueryWithoutStopWords {
                node: Some(Node::Binary(by, a.into(), b.into())),
                left_stop_word_distance: 0,
                right_stop_word_distance: 0,
            },
        },
    }
}

fn finish_query(ctx: &CallContext<'_>, draft: QueryWithStopWords) -> TsQuery {
    let node = remove_stop_words(draft).node;
    if node.is_none() {
        let message = "text-search query contains only stop words or doesn't contain lexemes, ignored";
        ctx.env.send_notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message));
    }
    TsQuery(node)
}

fn to_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    match crate::text_search::tsquery::parse(text, ctx.env)?.0 {
        Some(node) => Ok(finish_query(ctx, lexize_query(ctx, config.0, &node)?)),
        None => Ok(TsQuery(None)),
    }
}

fn plain_query_word(text: &str) -> QueryWord {
    QueryWord { text: text.into(), weight_mask: 0, is_prefix: false }
}

fn plainto_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    Ok(finish_query(ctx, lexize_operand(ctx, config.0, &plain_query_word(text), BinaryOperator::And)?))
}

fn phraseto_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    Ok(finish_query(ctx, lexize_operand(ctx, config.0, &plain_query_word(text), BinaryOperator::Phrase(1))?))
}

/// `websearch_to_tsquery`: parses web search syntax, with words, `"phrases"`, `or`, and `-` for negation. It never
/// raises a syntax error.
fn websearch_to_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    let mut search = WebSearchParser { ctx, config: config.0, rest: text };
    Ok(match search.parse_or()? {
        Some(draft) => finish_query(ctx, draft),
        None => finish_query(ctx, QueryWithStopWords::StopWord),
    })
}

struct WebSearchParser<'a, 'c> {
    ctx: &'c CallContext<'c>,
    config: Oid,
    rest: &'a str,
}

fn is_ignored_char(c: char) -> bool {
    is_c_space(c) || matches!(c, '!' | '&' | '|' | '(' | ')' | '<')
}

impl WebSearchParser<'_, '_> {
    fn parse_or(&mut self) -> PgResult<Option<QueryWithStopWords>> {
        let Some(mut left) = self.parse_and()? else { return Ok(None) };
        while self.consume_or() {
            // Some text follows the `or`, although it may contain no lexemes.
            let right = self.parse_and()?.unwrap_or(QueryWithStopWords::StopWord);
            left = join(BinaryOperator::Or, left, right)?;
        }
        Ok(Some(left))
    }

    fn parse_and(&mut self) -> PgResult<Option<QueryWithStopWords>> {
        let Some(mut left) = self.parse_operand()? else { return Ok(None) };
        while !self.next_word_is_or() {
            let Some(right) = self.parse_operand()? else { break };
            left = join(BinaryOperator::And, left, right)?;
        }
        Ok(Some(left))
    }

    /// Parses an optionally negated word or phrase. Returns `None` at the end of the input.
    fn parse_operand(&mut self) -> PgResult<Option<QueryWithStopWords>> {
        let rest = self.rest.trim_start_matches(|c: char| is_ignored_char(c) || c == '-');
        let negations = self.rest[..self.rest.len() - rest.len()].matches('-').count();
        self.rest = rest;
        (0..negations).try_fold(self.parse_word_or_phrase()?, |operand, _| {
            not(operand.unwrap_or(QueryWithStopWords::StopWord)).map(Some)
        })
    }

    fn parse_word_or_phrase(&mut self) -> PgResult<Option<QueryWithStopWords>> {
        let text;
        if let Some(rest) = self.rest.strip_prefix('"') {
            let end = rest.find('"');
            text = &rest[..end.unwrap_or(rest.len())];
            self.rest = end.map_or("", |end| &rest[end + 1..]);
        } else {
            let ends = |c: char| is_ignored_char(c) || c == '"';
            // A colon also ends a word, unless it is the first character.
            let end = self.rest.char_indices().find(|(at, c)| ends(*c) || (*c == ':' && *at > 0));
            let end = end.map_or(self.rest.len(), |(at, _)| at);
            if end == 0 {
                return Ok(None);
            }
            (text, self.rest) = self.rest.split_at(end);
        }
        lexize_operand(self.ctx, self.config, &plain_query_word(text), BinaryOperator::Phrase(1)).map(Some)
    }

    /// Whether the next word is `or`, with more text after it.
    fn next_word_is_or(&self) -> bool {
        let rest = self.rest.trim_start_matches(is_ignored_char);
        let Some(behind) = rest.get(..2).filter(|word| word.eq_ignore_ascii_case("or")).map(|_| &rest[2..])
        else {
            return false;
        };
        let continues = |c: char| c == '-' || c == '_' || c.is_alphanumeric() || !c.is_ascii();
        !behind.starts_with(continues) && behind.chars().skip(1).any(|c| !is_c_space(c))
    }

    fn consume_or(&mut self) -> bool {
        let is_or = self.next_word_is_or();
        if is_or {
            self.rest = &self.rest.trim_start_matches(is_ignored_char)[2..];
        }
        is_or
    }
}

builtins! {
    "to_tsquery_byid" = to_tsquery: (ctx, 2);
    "plainto_tsquery_byid" = plainto_tsquery: (ctx, 2);
    "phraseto_tsquery_byid" = phraseto_tsquery: (ctx, 2);
    "websearch_to_tsquery_byid" = websearch_to_tsquery: (ctx, 2);
}
