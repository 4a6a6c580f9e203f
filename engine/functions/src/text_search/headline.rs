//! `ts_headline`: selects the excerpts of a text that best show why it matches a query, and highlights the query's
//! words.

mod covers;
mod excerpts;

use super::dictionary::invalid;
use super::matching::{Document, MatchPositions, PhraseMatch, matches};
use super::options::TsOption;
use super::parser::Kind;
use super::text::DocumentReader;
use super::tsquery::{Node, QueryWord, TsQuery};
use crate::args::{IntoDatum, OidArg, arg, builtins};
use crate::text::check_value_size;
use crate::{CallContext, Datum, Oid, io, types};
use excerpts::Excerpts;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use std::ops::Range;

const MAX_MARK_BYTES: usize = 32_767;

/// Generates the headlines of one `ts_headline` call, from its text search configuration, query and options.
pub(crate) struct HeadlineGenerator<'a> {
    ctx: &'a CallContext<'a>,
    config: Oid,
    query: Option<&'a Node>,
    /// The excerpt limits, or `None` if the whole text is shown.
    limits: Option<Limits>,
    start_mark: String,
    stop_mark: String,
    delimiter: String,
}

#[derive(Clone, Copy)]
struct Limits {
    min_words: usize,
    max_words: usize,
    short_bytes: usize,
    max_fragments: usize,
}

/// A token of the text. A token that matches several query words appears once for each, and counts that many times
/// towards the limits.
#[derive(Clone, Copy)]
struct HeadlineToken<'a> {
    kind: Kind,
    text: &'a str,
    at: u16,
    matched: Option<&'a QueryWord>,
    is_repeat: bool,
}

impl HeadlineToken<'_> {
    /// Whether the token is a URL or a hyphenated word. The parts of such a token follow it, and are shown instead of
    /// it.
    fn is_compound(&self) -> bool {
        matches!(self.kind, Kind::Url | Kind::AsciiHyphenated | Kind::Hyphenated | Kind::NumHyphenated)
    }

    fn is_word(&self) -> bool {
        !self.is_compound() && !matches!(self.kind, Kind::Blank | Kind::Tag)
    }

    fn is_hit(&self) -> bool {
        self.matched.is_some() && !self.is_repeat
    }

    fn is_match_of(&self, word: &QueryWord) -> bool {
        self.matched.is_some_and(|matched| std::ptr::eq(matched, word))
    }
}

impl Document for &[HeadlineToken<'_>] {
    fn contains_word(&self, word: &QueryWord) -> bool {
        self.iter().any(|piece| piece.is_match_of(word))
    }

    fn find(&self, word: &QueryWord) -> PhraseMatch {
        let found: Vec<i32> =
            self.iter().filter(|piece| piece.is_match_of(word)).map(|piece| piece.at.into()).collect();
        if found.is_empty() { PhraseMatch::No } else { PhraseMatch::Yes(MatchPositions::for_word(found)) }
    }
}

impl<'a> HeadlineGenerator<'a> {
    /// Creates a generator from the arguments: configuration, document, query and optional options.
    pub(crate) fn from_args(ctx: &'a CallContext<'a>, args: &'a [Datum]) -> PgResult<Self> {
        let [mut start_mark, mut stop_mark, mut delimiter] = ["<b>", "</b>", " ... "].map(String::from);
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
                "startsel" => start_mark = value,
                "stopsel" => stop_mark = value,
                "fragmentdelimiter" => delimiter = value,
                "highlightall" => {
                    whole = matches!(
                        value.to_ascii_lowercase().as_str(),
                        "1" | "on" | "t" | "true" | "y" | "yes"
                    );
                }
                _ => return Err(invalid(format!("unrecognized headline parameter: \"{name}\""))),
            }
        }
        let marks = [("StartSel", &start_mark), ("StopSel", &stop_mark), ("FragmentDelimiter", &delimiter)];
        if let Some((name, _)) = marks.iter().find(|(_, mark)| mark.len() > MAX_MARK_BYTES) {
            return Err(invalid(format!("value for \"{name}\" is too long")));
        }
        let should = Behavior::HeadlineErrorsSayMust.choose("must", "should");
        let count = |value: i32, name| {
            usize::try_from(value).map_err(|_| invalid(format!("{name} {should} be >= 0")))
        };
        let limits = match whole {
            true => None,
            false if min_words >= max_words => {
                return Err(invalid(format!("MinWords {should} be less than MaxWords")));
            }
            false if min_words <= 0 => return Err(invalid(format!("MinWords {should} be positive"))),
            false => Some(Limits {
                min_words: min_words as usize,
                max_words: max_words as usize,
                short_bytes: count(short_bytes, "ShortWord")?,
                max_fragments: count(max_fragments, "MaxFragments")?,
            }),
        };
        let (config, query) = (arg::<OidArg>(args, 0)?.0, arg::<&TsQuery>(args, 2)?.0.as_ref());
        Ok(HeadlineGenerator { ctx, config, query, limits, start_mark, stop_mark, delimiter })
    }

    pub(crate) fn headline(&self, text: &str) -> PgResult<String> {
        let pieces = self.pieces(text)?;
        let shown = match self.limits {
            Some(limits) => Excerpts::new(&pieces, limits).choose(&self.covers(&pieces, limits)?),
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
                out.push_str(&self.delimiter);
            }
            match piece.kind {
                Kind::Tag if self.limits.is_some() => out.push(' '),
                _ if piece.is_compound() || piece.text.is_empty() => {}
                _ if piece.is_hit() => out.extend([&self.start_mark, piece.text, &self.stop_mark]),
                _ => out.push_str(piece.text),
            }
            check_value_size(out.len())?;
        }
        Ok(out)
    }

    fn pieces<'t>(&'t self, text: &'t str) -> PgResult<Vec<HeadlineToken<'t>>> {
        let (mut words, mut pending) = (Vec::new(), Vec::from_iter(self.query));
        while let Some(node) = pending.pop() {
            match node {
                Node::Word(word) => words.push(word),
                Node::Not(operand) => pending.push(operand),
                Node::Join(_, left, right) => pending.extend([&**left, right]),
            }
        }
        let mut pieces = Vec::new();
        DocumentReader::new(self.ctx, self.config)?.read(text, |token| {
            let fits = |word: &&QueryWord| {
                token.forms.iter().any(|form| {
                    if word.prefix { form.text.starts_with(&*word.text) } else { *form.text == *word.text }
                })
            };
            let mut matched = words.iter().copied().filter(fits);
            let piece = HeadlineToken {
                kind: token.kind,
                text: token.text,
                at: token.at,
                matched: matched.next(),
                is_repeat: false,
            };
            pieces.push(piece);
            pieces.extend(matched.map(|word| HeadlineToken {
                matched: Some(word),
                is_repeat: true,
                ..piece
            }));
            check_value_size(size_of_val(pieces.as_slice()))
        })?;
        Ok(pieces)
    }

    /// Finds the covers: from each matched token, the shortest range of tokens that satisfies the query, unless it is
    /// far too long to be shown.
    fn covers(&self, pieces: &[HeadlineToken<'_>], limits: Limits) -> PgResult<Vec<Range<usize>>> {
        let Some(query) = self.query else { return Ok(Vec::new()) };
        let reach = (limits.max_words * 10).max(100).saturating_mul(limits.max_fragments.max(1));
        let (places, matched): (Vec<usize>, Vec<HeadlineToken<'_>>) =
            pieces.iter().copied().enumerate().filter(|(_, piece)| piece.matched.is_some()).unzip();
        if Behavior::MinimalCovers.is_on() {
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
