//! Converts text to lexemes using a text search configuration, which lists the dictionaries for each kind of token.

use super::TextSearchVersion;
use super::dictionary::{LexizeResult, TsDictionary, WordLexemes};
use super::parser::{Kind, TOKEN_TYPES, Tokenizer};
use super::tsvector::{MAX_LEXEME_BYTES, MAX_POSITION, Position, Positions, TsVector};
use crate::args::{OidArg, arg, builtins};
use crate::set_returning::{Rows, SrfTable};
use crate::text::unicode::CtypeRules;
use crate::{Attribute, CallContext, Datum, Oid, RecordValue, TupleDesc, types};
use redoubt_error::{PgError, PgResult, Severity, code};
use rustc_hash::FxHashMap;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Arc;

/// `pg_ts_parser.oid` of `default`, the only parser.
pub const DEFAULT_PARSER_OID: Oid = 3722;
/// The maximum number of positions recorded per lexeme: one less than a `tsvector` can hold, as in PostgreSQL.
const MAX_POSITIONS: usize = 255;
/// The length of a word with its space, by which the number of a text's lexemes is estimated.
const TYPICAL_WORD_BYTES: usize = 6;
/// The highest such estimate. Long texts repeat their words.
const MAX_EXPECTED_LEXEMES: usize = 400;

/// A configuration's rows of `pg_ts_config_map`, in their order: token type and dictionary.
pub type TsMapping = Vec<(i32, Oid)>;

/// A token with the lexemes that the dictionaries produced for it.
pub(crate) struct AnalyzedToken<'t> {
    pub(crate) kind: Kind,
    pub(crate) text: &'t str,
    pub(crate) lexemes: WordLexemes,
    pub(crate) position: u16,
}

/// Tokenizes the texts of one document and looks the tokens up in dictionaries.
pub(crate) struct DocumentTokenizer<'c> {
    ctx: &'c CallContext<'c>,
    ctype_rules: CtypeRules,
    version: TextSearchVersion,
    mapping: Arc<TsMapping>,
    dictionaries: FxHashMap<Oid, Arc<TsDictionary>>,
    /// The last position assigned. Stop words take a position, but tokens that no dictionary recognizes do not.
    last_position: u16,
}

impl<'c> DocumentTokenizer<'c> {
    pub(crate) fn new(ctx: &'c CallContext<'c>, config: Oid) -> PgResult<Self> {
        let (ctype_rules, mapping) = (CtypeRules::for_database(ctx.env), ctx.env.ts_mapping(config)?);
        Ok(DocumentTokenizer {
            ctx,
            ctype_rules,
            version: ctx.env.text_search_version()?,
            mapping,
            dictionaries: FxHashMap::default(),
            last_position: 0,
        })
    }

    pub(crate) fn read_tokens<'t>(
        &mut self,
        text: &'t str,
        mut each: impl FnMut(AnalyzedToken<'t>) -> PgResult<()>,
    ) -> PgResult<()> {
        let (mut tokens, mut ahead) =
            (Tokenizer::new(text, self.ctype_rules, self.version).fuse(), VecDeque::new());
        while let Some((kind, text)) = ahead.pop_front().or_else(|| tokens.next()) {
            self.ctx.env.check_interrupts()?;
            if !self.accept_word_length(text) {
                continue;
            }
            let mut peek = |distance: usize| {
                ahead.extend(tokens.by_ref().take(distance.saturating_sub(ahead.len())));
                ahead.get(distance - 1).copied()
            };
            match self.lexize_token(kind, text, &mut peek)? {
                LexizeResult::Known(forms) => each(self.assign_position(kind, text, forms))?,
                LexizeResult::Phrase(words, more) => {
                    // The first substitute gets the text of the phrase's first token. The others have no text.
                    for (forms, text) in
                        words.into_iter().zip(std::iter::once(text).chain(std::iter::repeat("")))
                    {
                        each(self.assign_position(kind, text, forms))?;
                    }
                    for (kind, text) in ahead.drain(..more) {
                        each(AnalyzedToken {
                            kind,
                            text,
                            lexemes: WordLexemes::new(),
                            position: self.last_position,
                        })?;
                    }
                }
                _ => each(AnalyzedToken {
                    kind,
                    text,
                    lexemes: WordLexemes::new(),
                    position: self.last_position,
                })?,
            }
        }
        Ok(())
    }

    fn assign_position<'t>(
        &mut self,
        kind: Kind,
        text: &'t str,
        mut lexemes: WordLexemes,
    ) -> AnalyzedToken<'t> {
        // Check the length again, because lower-casing may add bytes.
        lexemes.retain(|form| self.accept_word_length(&form.text));
        self.last_position = (self.last_position + 1).min(MAX_POSITION);
        AnalyzedToken { kind, text, lexemes, position: self.last_position }
    }

    fn accept_word_length(&self, word: &str) -> bool {
        if word.len() >= MAX_LEXEME_BYTES {
            let detail = format!("Words longer than {MAX_LEXEME_BYTES} characters are ignored.");
            let message = "word is too long to be indexed";
            let notice = PgError::report(Severity::Notice, code::PROGRAM_LIMIT_EXCEEDED, message);
            self.ctx.env.send_notice(notice.detail(detail));
        }
        word.len() < MAX_LEXEME_BYTES
    }

    fn lexize_token<'t>(
        &mut self,
        kind: Kind,
        token: &str,
        peek: &mut impl FnMut(usize) -> Option<(Kind, &'t str)>,
    ) -> PgResult<LexizeResult> {
        let mut token = Cow::Borrowed(token);
        for (_, oid) in self.mapping.iter().filter(|(mapped, _)| *mapped == kind as i32) {
            let dictionary = match self.dictionaries.entry(*oid) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(self.ctx.env.ts_dictionary(*oid)?),
            };
            let following = (1..)
                .map_while(|distance| Some((distance, peek(distance)?)))
                .filter(|(_, (kind, _))| self.mapping.iter().any(|(mapped, _)| *mapped == *kind as i32))
                .map_while(|(distance, (kind, word))| {
                    self.mapping.contains(&(kind as i32, *oid)).then_some((distance, word))
                });
            match dictionary.lexize(self.ctx, self.ctype_rules, &token, following)? {
                LexizeResult::Unknown => {}
                LexizeResult::Filtered(changed) => token = changed.into(),
                known => return Ok(known),
            }
        }
        Ok(LexizeResult::Unknown)
    }
}

/// Builds the `tsvector` of several texts. With `leave_gaps`, one position is skipped after each text, so that no
/// phrase spans two.
///
/// # Errors
/// `54000` for too many lexemes. Also fails if the configuration cannot be read.
pub fn texts_to_tsvector(
    ctx: &CallContext<'_>,
    config: Oid,
    texts: &[impl AsRef<str>],
    leave_gaps: bool,
) -> PgResult<TsVector> {
    let mut reader = DocumentTokenizer::new(ctx, config)?;
    let text_bytes: usize = texts.iter().map(|text| text.as_ref().len()).sum();
    let expected = (text_bytes / TYPICAL_WORD_BYTES).min(MAX_EXPECTED_LEXEMES);
    let mut found = std::collections::HashMap::<String, Positions>::with_capacity(expected);
    for text in texts {
        let mut has_lexemes = false;
        reader.read_tokens(text.as_ref(), |token| {
            for form in token.lexemes {
                has_lexemes = true;
                let positions = found.entry(form.text).or_default();
                if positions.len() < MAX_POSITIONS {
                    positions.push(Position { word_number: token.position, weight: 0 });
                }
            }
            Ok(())
        })?;
        reader.last_position += u16::from(leave_gaps && has_lexemes);
    }
    TsVector::from_lexemes(found.into_iter().collect())
}

fn to_tsvector(ctx: &CallContext<'_>, config: OidArg, text: &str) -> PgResult<TsVector> {
    texts_to_tsvector(ctx, config.0, &[text], false)
}

/// Checks that a parser's OID or name refers to the default parser.
fn check_is_default_parser(parser: &Datum) -> PgResult<()> {
    let name = match parser {
        Datum::Oid(DEFAULT_PARSER_OID) => return Ok(()),
        Datum::Oid(other) => format!("with OID {other}"),
        name => {
            let fold =
                |part: &str| match part.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
                    Some(quoted) => quoted.to_string(),
                    None => part.trim().to_ascii_lowercase(),
                };
            let parts: Vec<String> = name.as_str()?.split('.').map(fold).collect();
            if parts == ["default"] || parts == ["pg_catalog", "default"] {
                return Ok(());
            }
            format!("\"{}\"", parts.join("."))
        }
    };
    Err(PgError::new(code::UNDEFINED_OBJECT, format!("text search parser {name} does not exist")))
}

/// Builds result rows of a token type's number and `N` text columns.
fn token_rows<'t, const N: usize>(
    names: [&str; N],
    rows: impl Iterator<Item = (i32, [&'t str; N])>,
) -> PgResult<Rows> {
    let columns = names.map(|name| Attribute::new(name, types::TEXT));
    let desc =
        TupleDesc::new([Attribute::new("tokid", types::INT4)].into_iter().chain(columns).collect::<Vec<_>>());
    let rows =
        rows.map(|(number, texts)| crate::interrupts::check().map(|()| (number, texts.map(Datum::text))));
    let rows: Vec<_> = rows.collect::<PgResult<_>>()?;
    Ok(Box::new(rows.into_iter().map(move |(number, texts)| {
        let fields = [Datum::Int4(number)].into_iter().chain(texts).collect();
        Ok(Datum::Record(RecordValue { type_oid: types::RECORD, desc: desc.clone(), fields }.into()))
    })))
}

fn ts_parse(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    check_is_default_parser(arg(args, 0)?)?;
    let tokens =
        Tokenizer::new(arg(args, 1)?, CtypeRules::for_database(ctx.env), ctx.env.text_search_version()?);
    token_rows(["token"], tokens.map(|(kind, text)| (kind as i32, [text])))
}

fn ts_token_type(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    check_is_default_parser(arg(args, 0)?)?;
    let rows = TOKEN_TYPES.iter().map(|&(number, alias, description)| (number, [alias, description]));
    token_rows(["alias", "description"], rows)
}

builtins! {
    "to_tsvector_byid" = to_tsvector: (ctx, 2);
}

pub(crate) static SET_RETURNING: SrfTable = &[
    ("ts_parse_byid", ts_parse),
    ("ts_parse_byname", ts_parse),
    ("ts_token_type_byid", ts_token_type),
    ("ts_token_type_byname", ts_token_type),
];
