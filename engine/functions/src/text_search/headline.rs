//! `ts_headline`: selects the excerpts of a text that best show why it matches a query, and highlights the query's
//! words.

mod covers;
mod excerpts;

use super::dictionary::invalid_parameter_error;
use super::matching::{MatchPositions, PhraseMatch, SearchableDocument, matches};
use super::options::TsOption;
use super::parser::Kind;
use super::text::DocumentTokenizer;
use super::tsquery::{Node, QueryWord, TsQuery};
use crate::args::{IntoDatum, OidArg, arg, builtins};
use crate::text::check_value_size;
use crate::{CallContext, Datum, Oid, io, types};
use excerpts::ExcerptSelector;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use std::ops::Range;

const MAX_MARKER_BYTES: usize = 32_767;

/// Generates the headlines of one `ts_headline` call, from its text search configuration, query and options.
pub(crate) struct HeadlineGenerator<'a> {
    ctx: &'a CallContext<'a>,
    config: Oid,
    query: Option<&'a Node>,
    /// The excerpt limits, or `None` if the whole text is shown.
    limits: Option<ExcerptLimits>,
    start_marker: String,
    stop_marker: String,
    fragment_delimiter: String,
}

#[derive(Clone, Copy)]
struct ExcerptLimits {
    min_words: usize,
    max_words: usize,
    short_word_bytes: usize,
    max_fragments: usize,
}

/// A token of the text. A token that matches several query words is listed once for each of them. Every copy counts
/// towards the headline's length limits.
#[derive(Clone, Copy)]
struct HeadlineToken<'a> {
    kind: Kind,
    text: &'a str,
    position: u16,
    matched_query_word: Option<&'a QueryWord>,
    is_repeat: bool,
}

impl HeadlineToken<'_> {
    /// Whether the token is a URL or a hyphenated word. The parser follows such a token with separate tokens for its
    /// parts, and the headline shows those instead of the whole.
    fn is_compound(&self) -> bool {
        matches!(self.kind, Kind::Url | Kind::AsciiHyphenated | Kind::Hyphenated | Kind::NumHyphenated)
    }

    fn is_word(&self) -> bool {
        !self.is_compound() && !matches!(self.kind, Kind::Blank | Kind::Tag)
    }

    fn is_query_match(&self) -> bool {
        self.matched_query_word.is_some() && !self.is_repeat
    }

    fn matches_query_word(&self, word: &QueryWord) -> bool {
        self.matched_query_word.is_some_and(|matched| std::ptr::eq(matched, word))
    }
}

impl SearchableDocument for &[HeadlineToken<'_>] {
    fn contains_word(&self, word: &QueryWord) -> bool {
        self.iter().any(|piece| piece.matches_query_word(word))
    }

    fn find_positions(&self, word: &QueryWord) -> PhraseMatch {
        let found: Vec<i32> = self
            .iter()
            .filter(|piece| piece.matches_query_word(word))
            .map(|piece| piece.position.into())
            .collect();
        if found.is_empty() { PhraseMatch::No } else { PhraseMatch::Yes(MatchPositions::for_word(found)) }
    }
}

impl<'a> HeadlineGenerator<'a> {
    /// Creates a generator from the arguments: configuration, document, query and optional options.
    pub(crate) fn from_args(ctx: &'a CallContext<'a>, args: &'a [Datum]) -> PgResult<Self> {
        let [mut start_marker, mut stop_marker, mut fragment_delimiter] =
            ["<b>", "</b>", " ... "].map(String::from);
        let (mut min_words, mut max_words, mut short_bytes, mut max_fragments, mut whole) =
            (15, 35, 3, 0, false);
        for TsOption { name, value, .. } in TsOption::parse_list(args.get(3).map_or(Ok(""), Datum::as_str)?)?
        {
            let number = || arg::<i32>(&[io::input(types::INT4, -1, &value, ctx.env)?], 0);
            match name.to_ascii_lowercase().as_str() {
                "minwords" => min_words = number()?,
                "maxwords" => max_words = number()?,
                "shortword" => short_bytes = number()?,
                "maxfragments" => max_fragments = number()?,
                "startsel" => start_marker = value,
                "stopsel" => stop_marker = value,
                "fragmentdelimiter" => fragment_delimiter = value,
                "highlightall" => {
                    whole = matches!(
                        value.to_ascii_lowercase().as_str(),
                        "1" | "on" | "t" | "true" | "y" | "yes"
                    );
                }
                _ => {
                    return Err(invalid_parameter_error(format!(
                        "unrecognized headline parameter: \"{name}\""
                    )));
                }
            }
        }
        let marks = [
            ("StartSel", &start_marker),
            ("StopSel", &stop_marker),
            ("FragmentDelimiter", &fragment_delimiter),
        ];
        if let Some((name, _)) = marks.iter().find(|(_, mark)| mark.len() > MAX_MARKER_BYTES) {
            return Err(invalid_parameter_error(format!("value for \"{name}\" is too long")));
        }
        let should = Behavior::HeadlineErrorsSayMust.select_if_enabled("must", "should");
        let count = |value: i32, name| {
            usize::try_from(value).map_err(|_| invalid_parameter_error(format!("{name} {should} be >= 0")))
        };
        let limits = match whole {
            true => None,
            false if min_words >= max_words => {
                return Err(invalid_parameter_error(format!("MinWords {should} be less than MaxWords")));
            }
            false if min_words <= 0 => {
                return Err(invalid_parameter_error(format!("MinWords {should} be positive")));
            }
            false => Some(ExcerptLimits {
                min_words: min_words as usize,
                max_words: max_words as usize,
                short_word_bytes: count(short_bytes, "ShortWord")?,
                max_fragments: count(max_fragments, "MaxFragments")?,
            }),
        };
        let (config, query) = (arg::<OidArg>(args, 0)?.0, arg::<&TsQuery>(args, 2)?.0.as_ref());
        Ok(HeadlineGenerator { ctx, config, query, limits, start_marker, stop_marker, fragment_delimiter })
    }

    pub(crate) fn headline(&self, text: &str) -> PgResult<String> {
        let pieces = self.tokenize(text)?;
        let shown = match self.limits {
            Some(limits) => {
                ExcerptSelector::new(&pieces, limits).choose_shown_tokens(&self.find_covers(&pieces, limits)?)
            }
            None => vec![true; pieces.len()],
        };
        let (mut out, mut has_begun, mut after_gap) = (String::new(), false, false);
        for (piece, is_shown) in pieces.iter().zip(shown).filter(|(piece, _)| !piece.is_repeat) {
            if !is_shown {
                after_gap = has_begun;
                continue;
            }
            has_begun = true;
            if std::mem::take(&mut after_gap) {
                out.push_str(&self.fragment_delimiter);
            }
            match piece.kind {
                Kind::Tag if self.limits.is_some() => out.push(' '),
                _ if piece.is_compound() || piece.text.is_empty() => {}
                _ if piece.is_query_match() => {
                    out.extend([&self.start_marker, piece.text, &self.stop_marker])
                }
                _ => out.push_str(piece.text),
            }
            check_value_size(out.len())?;
        }
        Ok(out)
    }

    fn tokenize<'t>(&'t self, text: &'t str) -> PgResult<Vec<HeadlineToken<'t>>> {
        let (mut words, mut pending) = (Vec::new(), Vec::from_iter(self.query));
        while let Some(node) = pending.pop() {
            match node {
                Node::Word(word) => words.push(word),
                Node::Not(operand) => pending.push(operand),
                Node::Binary(_, left, right) => pending.extend([&**left, right]),
            }
        }
        let mut pieces = Vec::new();
        DocumentTokenizer::new(self.ctx, self.config)?.read_tokens(text, |token| {
            let fits = |word: &&QueryWord| {
                token.lexemes.iter().any(|form| {
                    if word.is_prefix { form.text.starts_with(&*word.text) } else { *form.text == *word.text }
                })
            };
            let mut matched = words.iter().copied().filter(fits);
            let piece = HeadlineToken {
                kind: token.kind,
                text: token.text,
                position: token.position,
                matched_query_word: matched.next(),
                is_repeat: false,
            };
            pieces.push(piece);
            pieces.extend(matched.map(|word| HeadlineToken {
                matched_query_word: Some(word),
                is_repeat: true,
                ..piece
            }));
            check_value_size(size_of_val(pieces.as_slice()))
        })?;
        Ok(pieces)
    }

    /// Finds the covers. A cover is the shortest range of tokens that starts at a given matched token and satisfies the
    /// query. Covers that are far too long to be shown are left out.
    fn find_covers(
        &self,
        pieces: &[HeadlineToken<'_>],
        limits: ExcerptLimits,
    ) -> PgResult<Vec<Range<usize>>> {
        let Some(query) = self.query else { return Ok(Vec::new()) };
        let reach = (limits.max_words * 10).max(100).saturating_mul(limits.max_fragments.max(1));
        let (places, matched): (Vec<usize>, Vec<HeadlineToken<'_>>) = pieces
            .iter()
            .copied()
            .enumerate()
            .filter(|(_, piece)| piece.matched_query_word.is_some())
            .unzip();
        if Behavior::MinimalCovers.is_enabled() {
            return covers::minimal_covers(&matched, &places, query);
        }
        let mut covers = Vec::new();
        for (first, &start) in places.iter().enumerate() {
            for last in (first..places.len()).take_while(|last| places[*last] - start < reach) {
                self.ctx.env.check_interrupts()?;
                if matches(&&matched[first..=last], query) {
                    covers.push(start..places[last] + 1);
                    break;
                }
            }
        }
        Ok(covers)
    }
}

fn ts_headline(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    HeadlineGenerator::from_args(ctx, args)?.headline(arg(args, 1)?).into_datum()
}

builtins! {
    "ts_headline_byid" = ts_headline;
    "ts_headline_byid_opt" = ts_headline;
}
