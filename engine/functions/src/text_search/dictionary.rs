//! Dictionaries: a token to its lexeme. One is made of its template's symbol and its options, and kept with the catalogs.

use super::options::TsOption;
use super::snowball::Stemmer;
use crate::args::{OidArg, arg, builtins};
use crate::text::unicode::Letters;
use crate::{ArrayValue, CallContext, Datum, ScalarFn, types};
use redoubt_error::{PgError, PgResult, code};
use rustc_hash::FxHashSet;

/// Paragraphs of words; the first of each is the list's name.
const STOP_WORDS: &str = include_str!("stop_words.txt");
/// What is longer is no word of any language, and is not stemmed.
const MAX_STEMMED_BYTES: usize = 1000;

/// A text search dictionary, ready for use.
pub struct TsDictionary {
    template: Template,
    stop_words: FxHashSet<&'static str>,
}

enum Template {
    Simple {
        accept: bool,
    },
    Snowball(Stemmer),
    /// An extension's function from `text` to a `text[]` with the changed token, or to NULL.
    Filter(ScalarFn),
}

/// What a dictionary says of a token.
pub(crate) enum Verdict {
    Unknown,
    Stop,
    Lexeme(String),
    /// The dictionaries that follow get this in the token's place.
    Changed(String),
}

impl TsDictionary {
    /// `lexize` is the `prosrc` of the template's `tmpllexize`.
    ///
    /// # Errors
    /// `22023` for wrong options, `0A000` for what needs files of the server's.
    pub fn new(lexize: &str, options: &[TsOption]) -> PgResult<Self> {
        let (template, stop_list) = match lexize {
            "dsimple_lexize" => {
                let [accept, stop_list] = values(options, "simple dictionary", ["Accept", "StopWords"])?;
                let accept = accept.map_or(Some(true), crate::boolean::parse_bool);
                let wrong = || PgError::new(code::SYNTAX_ERROR, "accept requires a Boolean value");
                (Template::Simple { accept: accept.ok_or_else(wrong)? }, stop_list)
            }
            "dsnowball_lexize" => {
                let [language, stop_list] = values(options, "Snowball", ["Language", "StopWords"])?;
                let language = language.ok_or_else(|| invalid("missing Language parameter"))?;
                (Template::Snowball(Stemmer::of(language)?), stop_list)
            }
            _ => {
                let missing = || PgError::unsupported("an Ispell, synonym or thesaurus dictionary");
                let filter = crate::builtin(lexize).ok_or_else(missing)?;
                // A filter has its rules built in, under its extension's name.
                let name = lexize.split_once(':').map_or(lexize, |(extension, _)| extension);
                if values(options, name, ["Rules"])? != [Some(name)] {
                    return Err(PgError::unsupported(format!(
                        "a dictionary with other rules than \"{name}\""
                    )));
                }
                (Template::Filter(filter), None)
            }
        };
        Ok(TsDictionary { template, stop_words: stop_words(stop_list.unwrap_or(""))? })
    }

    pub(crate) fn lexize(&self, ctx: &CallContext<'_>, letters: Letters, token: &str) -> PgResult<Verdict> {
        let lower = letters.lower_text(token);
        Ok(match &self.template {
            Template::Filter(filter) => match filter(ctx, &[Datum::text(token)])? {
                Datum::Array(changed) => Verdict::Changed(arg::<&str>(&changed.elems, 0)?.into()),
                _ => Verdict::Unknown,
            },
            _ if lower.is_empty() || self.stop_words.contains(lower.as_str()) => Verdict::Stop,
            Template::Simple { accept: false } => Verdict::Unknown,
            Template::Snowball(stemmer) if token.len() <= MAX_STEMMED_BYTES => {
                Verdict::Lexeme(stemmer.stem(lower))
            }
            _ => Verdict::Lexeme(lower),
        })
    }
}

pub(super) fn invalid(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message.into())
}

/// The values of a template's options, each of which may be given once.
fn values<'o, const N: usize>(
    options: &'o [TsOption],
    template: &str,
    names: [&str; N],
) -> PgResult<[Option<&'o str>; N]> {
    let mut values = [None; N];
    for TsOption { name, value, .. } in options {
        let at = names.iter().position(|known| known.to_ascii_lowercase() == *name);
        let at = at.ok_or_else(|| invalid(format!("unrecognized {template} parameter: \"{name}\"")))?;
        if values[at].replace(value.as_str()).is_some() {
            return Err(invalid(format!("multiple {} parameters", names[at])));
        }
    }
    Ok(values)
}

fn stop_words(list: &str) -> PgResult<FxHashSet<&'static str>> {
    if list.is_empty() {
        return Ok(FxHashSet::default());
    }
    let found =
        STOP_WORDS.split("\n\n").find_map(|paragraph| paragraph.strip_prefix(list)?.strip_prefix(":\n"));
    let words = found.ok_or_else(|| PgError::unsupported(format!("the stop-word file \"{list}\"")))?;
    Ok(words.split_ascii_whitespace().collect())
}

fn ts_lexize(ctx: &CallContext<'_>, dictionary: OidArg, token: &str) -> PgResult<Option<ArrayValue>> {
    let lexemes =
        match ctx.env.ts_dictionary(dictionary.0)?.lexize(ctx, Letters::of_database(ctx.env), token)? {
            Verdict::Unknown => return Ok(None),
            Verdict::Stop => Vec::new(),
            Verdict::Lexeme(text) | Verdict::Changed(text) => vec![Datum::text(text)],
        };
    Ok(Some(ArrayValue::from_elems(types::TEXT, lexemes)))
}

builtins! {
    "ts_lexize" = ts_lexize: (ctx, 2);
}
