//! Text search dictionaries, which convert a token to lexemes. A dictionary is built from its options and the symbol of
//! its template's `lexize` function, and is kept in the catalog cache.

use super::TextSearchVersion;
use super::files;
use super::ispell::Ispell;
use super::options::TsOption;
use super::snowball::Stemmer;
use super::thesaurus::Thesaurus;
use crate::args::{OidArg, arg, builtins};
use crate::text::unicode::CtypeRules;
use crate::{ArrayValue, CallContext, Datum, ScalarFn, types};
use redoubt_error::{PgError, PgResult, code};
use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;

/// The built-in stop word lists, one per paragraph. The first word of each paragraph is the list's name.
const STOP_WORDS: &str = include_str!("stop_words.txt");
/// The maximum length of a token that is stemmed. Longer tokens are not words of any language.
const MAX_STEMMED_BYTES: usize = 1000;

/// A text search dictionary, ready for use.
pub struct TsDictionary {
    template: DictionaryTemplate,
    stop_words: FxHashSet<String>,
}

enum DictionaryTemplate {
    Simple {
        accept_non_stop_words: bool,
    },
    Snowball(Stemmer),
    Ispell(Box<Ispell>),
    Synonym {
        synonyms: FxHashMap<String, WordLexemes>,
        case_sensitive: bool,
    },
    Thesaurus(Box<Thesaurus>),
    /// A filtering dictionary, implemented by an extension's function. The function takes a token as `text`, and
    /// returns a `text[]` with the changed token, or NULL.
    Filter(ScalarFn),
}

/// A lexeme of a word.
#[derive(Clone)]
pub(crate) struct WordLexeme {
    pub text: String,
    /// Which alternative analysis of the word this lexeme belongs to (PostgreSQL's `nvariant`). A word may have
    /// several, each with several consecutive lexemes.
    pub variant_number: usize,
    /// Whether the lexeme matches as a prefix in a query.
    pub is_prefix: bool,
}

/// The lexemes of a word; a stop word has none.
pub(crate) type WordLexemes = SmallVec<WordLexeme, 1>;

impl WordLexeme {
    pub(super) fn single_lexeme_list(text: String, is_prefix: bool) -> WordLexemes {
        SmallVec::from([WordLexeme { text, variant_number: 0, is_prefix }])
    }
}

/// The result of looking a token up in a dictionary.
pub(super) enum LexizeResult {
    Unknown,
    Known(WordLexemes),
    /// The token is replaced by this text, which is passed on to the following dictionaries.
    Filtered(String),
    /// The token starts a phrase. These words replace the token and the given number of tokens after it.
    Phrase(Vec<WordLexemes>, usize),
}

impl TsDictionary {
    /// Creates a dictionary. `lexize` identifies its template, by the `prosrc` of the template's `tmpllexize` function.
    /// `other` loads another dictionary by name.
    ///
    /// # Errors
    /// `22023` for invalid options, `F0000` for missing or malformed files.
    pub fn new(
        lexize: &str,
        options: &[TsOption],
        version: TextSearchVersion,
        other: &dyn Fn(&str) -> PgResult<Self>,
    ) -> PgResult<Self> {
        let (template, stop_list) = match lexize {
            "dsimple_lexize" => {
                let [accept, stop_list] =
                    option_values(options, "simple dictionary", ["Accept", "StopWords"])?;
                (
                    DictionaryTemplate::Simple {
                        accept_non_stop_words: parse_bool_option(accept.unwrap_or("true"), "accept")?,
                    },
                    stop_list,
                )
            }
            "dispell_lexize" => {
                let [words, affixes, stop_list] =
                    option_values(options, "Ispell", ["DictFile", "AffFile", "StopWords"])?;
                let affixes =
                    files::read_dictionary_file(required_option(affixes, "AffFile")?, "affix", "affix")?;
                let words =
                    files::read_dictionary_file(required_option(words, "DictFile")?, "dict", "dictionary")?;
                (DictionaryTemplate::Ispell(Ispell::parse(&words, &affixes)?.into()), stop_list)
            }
            "dsynonym_lexize" => {
                let [file, case] = option_values(options, "synonym", ["Synonyms", "CaseSensitive"])?;
                let case_sensitive = parse_bool_option(case.unwrap_or("false"), "casesensitive")?;
                let text = files::read_dictionary_file(required_option(file, "Synonyms")?, "syn", "synonym")?;
                let text = if case_sensitive { text } else { CtypeRules::Unicode.lower_text(&text) };
                (
                    DictionaryTemplate::Synonym {
                        synonyms: text.lines().filter_map(parse_synonym_line).collect(),
                        case_sensitive,
                    },
                    None,
                )
            }
            "thesaurus_lexize" => {
                let [file, name] = option_values(options, "Thesaurus", ["DictFile", "Dictionary"])?;
                let text =
                    files::read_dictionary_file(required_option(file, "DictFile")?, "ths", "thesaurus")?;
                (
                    DictionaryTemplate::Thesaurus(
                        Thesaurus::parse(&text, other(required_option(name, "Dictionary")?)?)?.into(),
                    ),
                    None,
                )
            }
            "dsnowball_lexize" => {
                let [language, stop_list] = option_values(options, "Snowball", ["Language", "StopWords"])?;
                let language = required_option(language, "Language")?;
                (DictionaryTemplate::Snowball(Stemmer::for_language(language, version)?), stop_list)
            }
            _ => {
                let missing =
                    || PgError::unsupported(format!("a text search template with the function {lexize}"));
                let filter = crate::find_builtin_by_prosrc(lexize).ok_or_else(missing)?;
                // A filter's rules are built in, and are named after its extension.
                let name = lexize.split_once(':').map_or(lexize, |(extension, _)| extension);
                if option_values(options, name, ["Rules"])? != [Some(name)] {
                    return Err(PgError::unsupported(format!(
                        "a dictionary with other rules than \"{name}\""
                    )));
                }
                (DictionaryTemplate::Filter(filter), None)
            }
        };
        Ok(TsDictionary { template, stop_words: load_stop_words(stop_list.unwrap_or(""))? })
    }

    /// Looks up a token in the dictionary. `following` yields the later words that could form a phrase with the token,
    /// each with its distance from it in tokens.
    pub(super) fn lexize<'t>(
        &self,
        ctx: &CallContext<'_>,
        letters: CtypeRules,
        token: &str,
        following: impl Iterator<Item = (usize, &'t str)>,
    ) -> PgResult<LexizeResult> {
        Ok(match &self.template {
            DictionaryTemplate::Filter(filter) => match filter(ctx, &[Datum::text(token)])? {
                Datum::Array(changed) => LexizeResult::Filtered(arg::<&str>(&changed.elems, 0)?.into()),
                _ => LexizeResult::Unknown,
            },
            DictionaryTemplate::Thesaurus(thesaurus) => {
                let words = std::iter::once((0, token))
                    .chain(following.map(|(distance, word)| (distance, word as &str)));
                thesaurus
                    .find_longest_phrase(letters, words)
                    .map_or(LexizeResult::Unknown, |(more, words)| LexizeResult::Phrase(words.to_vec(), more))
            }
            _ => self.lexize_word(letters, token).map_or(LexizeResult::Unknown, LexizeResult::Known),
        })
    }

    /// Returns the lexemes of a single word, or `None` if the dictionary does not recognize it.
    pub(super) fn lexize_word(&self, letters: CtypeRules, token: &str) -> Option<WordLexemes> {
        let lower = letters.lower_text(token);
        match &self.template {
            DictionaryTemplate::Synonym { synonyms, case_sensitive } => {
                synonyms.get(if *case_sensitive { token } else { &lower }).cloned()
            }
            DictionaryTemplate::Ispell(ispell) => {
                let readings = ispell.analyze_word(&lower);
                let forms = readings.iter().enumerate().flat_map(|(variant_number, stems)| {
                    stems.iter().map(move |stem| WordLexeme {
                        text: (*stem).into(),
                        variant_number,
                        is_prefix: false,
                    })
                });
                (!readings.is_empty())
                    .then(|| forms.filter(|form| !self.stop_words.contains(&form.text)).collect())
            }
            _ if lower.is_empty() || self.stop_words.contains(&lower) => Some(WordLexemes::new()),
            DictionaryTemplate::Simple { accept_non_stop_words: false }
            | DictionaryTemplate::Filter(_)
            | DictionaryTemplate::Thesaurus(_) => None,
            DictionaryTemplate::Snowball(stemmer) if token.len() <= MAX_STEMMED_BYTES => {
                Some(WordLexeme::single_lexeme_list(stemmer.stem(lower), false))
            }
            _ => Some(WordLexeme::single_lexeme_list(lower, false)),
        }
    }
}

fn parse_synonym_line(line: &str) -> Option<(String, WordLexemes)> {
    let mut words = line.split_whitespace();
    let (word, synonym) = (words.next()?, words.next()?);
    let prefix = synonym.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    Some((word.into(), WordLexeme::single_lexeme_list(prefix.unwrap_or(synonym).into(), prefix.is_some())))
}

fn required_option<'o>(value: Option<&'o str>, name: &str) -> PgResult<&'o str> {
    value.ok_or_else(|| invalid_parameter_error(format!("missing {name} parameter")))
}

fn parse_bool_option(value: &str, name: &str) -> PgResult<bool> {
    crate::boolean::parse_bool(value)
        .ok_or_else(|| PgError::new(code::SYNTAX_ERROR, format!("{name} requires a Boolean value")))
}

pub(super) fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message.into())
}

/// Returns the values of a dictionary template's options, in the order of `names`. Fails if an option is unknown or is
/// given more than once.
fn option_values<'o, const N: usize>(
    options: &'o [TsOption],
    template: &str,
    names: [&str; N],
) -> PgResult<[Option<&'o str>; N]> {
    let mut values = [None; N];
    for TsOption { name, value, .. } in options {
        let at = names.iter().position(|known| known.to_ascii_lowercase() == *name);
        let at = at.ok_or_else(|| {
            invalid_parameter_error(format!("unrecognized {template} parameter: \"{name}\""))
        })?;
        if values[at].replace(value.as_str()).is_some() {
            return Err(invalid_parameter_error(format!("multiple {} parameters", names[at])));
        }
    }
    Ok(values)
}

fn load_stop_words(list: &str) -> PgResult<FxHashSet<String>> {
    if list.is_empty() {
        return Ok(FxHashSet::default());
    }
    let found =
        STOP_WORDS.split("\n\n").find_map(|paragraph| paragraph.strip_prefix(list)?.strip_prefix(":\n"));
    if let Some(words) = found {
        return Ok(words.split_ascii_whitespace().map(String::from).collect());
    }
    let text = CtypeRules::Unicode.lower_text(&files::read_dictionary_file(list, "stop", "stop-word")?);
    Ok(text.lines().filter_map(|line| line.split(char::is_whitespace).next()).map(String::from).collect())
}

fn ts_lexize(ctx: &CallContext<'_>, dictionary: OidArg, token: &str) -> PgResult<Option<ArrayValue>> {
    let dictionary = ctx.env.ts_dictionary(dictionary.0)?;
    let forms = match dictionary.lexize(ctx, CtypeRules::for_database(ctx.env), token, std::iter::empty())? {
        LexizeResult::Unknown => return Ok(None),
        LexizeResult::Known(forms) => forms,
        LexizeResult::Filtered(text) => WordLexeme::single_lexeme_list(text, false),
        LexizeResult::Phrase(words, _) => words.into_iter().flatten().collect(),
    };
    let lexemes = forms.into_iter().map(|form| Datum::text(form.text)).collect();
    Ok(Some(ArrayValue::from_elems(types::TEXT, lexemes)))
}

builtins! {
    "ts_lexize" = ts_lexize: (ctx, 2);
}
