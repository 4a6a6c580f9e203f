//! `to_tsquery` and related functions, which build queries by passing words through a configuration's dictionaries
//! (PostgreSQL's `to_tsany.c`, `tsquery.c` and `tsquery_cleanup.c`).

use crate::args::{OidArg, builtins};
use crate::text::is_c_space;
use crate::text_search::operand::Operand;
use crate::text_search::text::Reader;
use crate::text_search::tsquery::{Join, Node, QueryWord, TsQuery, above};
use crate::{CallContext, Oid};
use redoubt_error::{PgError, PgResult, Severity, code};

/// A query tree that may still contain stop words. A stop word is dropped later, but still occupies a position in a
/// phrase.
enum Draft {
    Stop,
    Word(QueryWord),
    /// Negation. The last field of each operator variant is its height.
    Not(Operand<Draft>, usize),
    Join(Join, Operand<Draft>, Operand<Draft>, usize),
}

impl Draft {
    fn height(&self) -> usize {
        if let Draft::Not(_, height) | Draft::Join(.., height) = self { *height } else { 0 }
    }
}

/// Returns the height of an operator over an operand of this height, and reserves memory for the stack needed to
/// traverse it, which the allocator does not count.
fn claim_level_above(operand_height: usize) -> PgResult<usize> {
    const LEVEL_BYTES: usize = 512;
    let height = above(operand_height)?;
    if height.is_multiple_of(crate::memory::STEP_BYTES / LEVEL_BYTES) {
        crate::memory::claim(height * LEVEL_BYTES)?;
    }
    Ok(height)
}

fn join(join: Join, left: Draft, right: Draft) -> PgResult<Draft> {
    let height = claim_level_above(left.height().max(right.height()))?;
    Ok(Draft::Join(join, left.into(), right.into(), height))
}

fn append(made: &mut Option<Draft>, by: Join, more: Draft) -> PgResult<()> {
    *made = Some(match made.take() {
        Some(left) => join(by, left, more)?,
        None => more,
    });
    Ok(())
}

fn not(operand: Draft) -> PgResult<Draft> {
    let height = claim_level_above(operand.height())?;
    Ok(Draft::Not(operand.into(), height))
}

/// Converts a piece of text to a query: its lexemes in order, joined with the operator `by`.
fn words(ctx: &CallContext<'_>, config: Oid, word: &QueryWord, by: Join) -> PgResult<Draft> {
    let (mut made, mut last) = (None, 0);
    Reader::new(ctx, config)?.read(&word.text, |token| {
        let mut found = None;
        for reading in token.forms.chunk_by(|a, b| a.reading == b.reading) {
            let mut all = None;
            for form in reading {
                let part = QueryWord {
                    text: form.text.as_str().into(),
                    prefix: word.prefix || form.prefix,
                    ..*word
                };
                append(&mut all, Join::And, Draft::Word(part))?;
            }
            append(&mut found, Join::Or, all.unwrap_or(Draft::Stop))?;
        }
        let Some(found) = found else { return Ok(()) };
        // Stop words between two lexemes add to the phrase distance.
        let by = if by == Join::And { by } else { Join::Phrase(token.at - last) };
        last = token.at;
        append(&mut made, by, found)
    })?;
    Ok(made.unwrap_or(Draft::Stop))
}

/// Replaces each word of a query with its lexemes.
#[recursive::recursive]
fn expand(ctx: &CallContext<'_>, config: Oid, node: &Node) -> PgResult<Draft> {
    match node {
        Node::Word(word) => words(ctx, config, word, Join::Phrase(1)),
        Node::Not(operand) => not(expand(ctx, config, operand)?),
        Node::Join(by, left, right) => join(*by, expand(ctx, config, left)?, expand(ctx, config, right)?),
    }
}

/// A subquery with its stop words removed, and the phrase distance that the removed words add on its left and right.
struct Cleaned {
    node: Option<Node>,
    before: u16,
    behind: u16,
}

#[recursive::recursive]
fn cleaned(draft: Draft) -> Cleaned {
    let (by, left, right) = match draft {
        Draft::Stop => return Cleaned { node: None, before: 0, behind: 0 },
        Draft::Word(word) => return Cleaned { node: Some(Node::Word(word)), before: 0, behind: 0 },
        Draft::Not(operand, _) => {
            let inner = cleaned(operand.into_inner());
            return Cleaned { node: inner.node.map(|node| Node::Not(node.into())), ..inner };
        }
        Draft::Join(by, left, right, _) => (by, cleaned(left.into_inner()), cleaned(right.into_inner())),
    };
    let distance = if let Join::Phrase(distance) = by { Some(distance) } else { None };
    let sum = |a: u16, b, c| a.saturating_add(b).saturating_add(c);
    match (left.node, right.node) {
        (None, None) => {
            let grown = match distance {
                Some(distance) => sum(left.before, distance, right.before),
                None => left.before.max(right.before),
            };
            Cleaned { node: None, before: grown, behind: grown }
        }
        (None, Some(node)) => {
            let before = distance.map_or(right.before, |distance| sum(left.before, distance, right.before));
            Cleaned { node: Some(node), before, behind: right.behind }
        }
        (Some(node), None) => {
            let behind = distance.map_or(left.behind, |distance| sum(left.behind, distance, right.behind));
            Cleaned { node: Some(node), before: left.before, behind }
        }
        (Some(a), Some(b)) => match distance {
            Some(distance) => {
                let by = Join::Phrase(sum(distance, left.behind, right.before));
                let node = Some(Node::Join(by, a.into(), b.into()));
                Cleaned { node, before: left.before, behind: right.behind }
            }
            None => Cleaned { node: Some(Node::Join(by, a.into(), b.into())), before: 0, behind: 0 },
        },
    }
}

fn finished(ctx: &CallContext<'_>, draft: Draft) -> TsQuery {
    let node = cleaned(draft).node;
    if node.is_none() {
        let message = "text-search query contains only stop words or doesn't contain lexemes, ignored";
        ctx.env.notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message));
    }
    TsQuery(node)
}

fn to_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    match crate::text_search::tsquery::parse(text, ctx.env)?.0 {
        Some(node) => Ok(finished(ctx, expand(ctx, config.0, &node)?)),
        None => Ok(TsQuery(None)),
    }
}

fn plain(text: &str) -> QueryWord {
    QueryWord { text: text.into(), weights: 0, prefix: false }
}

fn plainto_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    Ok(finished(ctx, words(ctx, config.0, &plain(text), Join::And)?))
}

fn phraseto_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    Ok(finished(ctx, words(ctx, config.0, &plain(text), Join::Phrase(1))?))
}

/// `websearch_to_tsquery`: parses web search syntax, with words, `"phrases"`, `or`, and `-` for negation. It never
/// raises a syntax error.
fn websearch_to_tsquery(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsQuery> {
    let mut search = WebSearch { ctx, config: config.0, rest: text };
    Ok(match search.alternatives()? {
        Some(draft) => finished(ctx, draft),
        None => finished(ctx, Draft::Stop),
    })
}

struct WebSearch<'a, 'c> {
    ctx: &'c CallContext<'c>,
    config: Oid,
    rest: &'a str,
}

fn is_skipped(c: char) -> bool {
    is_c_space(c) || matches!(c, '!' | '&' | '|' | '(' | ')' | '<')
}

impl WebSearch<'_, '_> {
    fn alternatives(&mut self) -> PgResult<Option<Draft>> {
        let Some(mut left) = self.conjunction()? else { return Ok(None) };
        while self.takes_or() {
            // Some text follows the `or`, although it may contain no lexemes.
            let right = self.conjunction()?.unwrap_or(Draft::Stop);
            left = join(Join::Or, left, right)?;
        }
        Ok(Some(left))
    }

    fn conjunction(&mut self) -> PgResult<Option<Draft>> {
        let Some(mut left) = self.operand()? else { return Ok(None) };
        while !self.is_at_or() {
            let Some(right) = self.operand()? else { break };
            left = join(Join::And, left, right)?;
        }
        Ok(Some(left))
    }

    /// Parses an optionally negated word or phrase. Returns `None` at the end of the input.
    fn operand(&mut self) -> PgResult<Option<Draft>> {
        let rest = self.rest.trim_start_matches(|c: char| is_skipped(c) || c == '-');
        let negations = self.rest[..self.rest.len() - rest.len()].matches('-').count();
        self.rest = rest;
        (0..negations).try_fold(self.positive()?, |operand, _| not(operand.unwrap_or(Draft::Stop)).map(Some))
    }

    fn positive(&mut self) -> PgResult<Option<Draft>> {
        let text;
        if let Some(rest) = self.rest.strip_prefix('"') {
            let end = rest.find('"');
            text = &rest[..end.unwrap_or(rest.len())];
            self.rest = end.map_or("", |end| &rest[end + 1..]);
        } else {
            let ends = |c: char| is_skipped(c) || c == '"';
            // A colon also ends a word, unless it is the first character.
            let end = self.rest.char_indices().find(|(at, c)| ends(*c) || (*c == ':' && *at > 0));
            let end = end.map_or(self.rest.len(), |(at, _)| at);
            if end == 0 {
                return Ok(None);
            }
            (text, self.rest) = self.rest.split_at(end);
        }
        words(self.ctx, self.config, &plain(text), Join::Phrase(1)).map(Some)
    }

    /// Whether the next word is `or`, with more text after it.
    fn is_at_or(&self) -> bool {
        let rest = self.rest.trim_start_matches(is_skipped);
        let Some(behind) = rest.get(..2).filter(|word| word.eq_ignore_ascii_case("or")).map(|_| &rest[2..])
        else {
            return false;
        };
        let continues = |c: char| c == '-' || c == '_' || c.is_alphanumeric() || !c.is_ascii();
        !behind.starts_with(continues) && behind.chars().skip(1).any(|c| !is_c_space(c))
    }

    fn takes_or(&mut self) -> bool {
        let is_or = self.is_at_or();
        if is_or {
            self.rest = &self.rest.trim_start_matches(is_skipped)[2..];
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
