//! The trigrams that a text must have to be similar to another, or to match a pattern.

use super::{STRICT_THRESHOLD, THRESHOLD, Trigram, WORD_THRESHOLD, ratio, trigrams, trigrams_of_part};
use crate::index::terms::{Need, Term, Terms};
use redoubt_error::PgResult;
use redoubt_functions::extension::Letters;
use redoubt_functions::{Datum, Env};

pub(super) static TRIGRAMS: Terms = Terms { of_value, of_query };

const SIMILAR: i16 = 1;
const LIKE: i16 = 3;
const ILIKE: i16 = 4;
const REGEX: i16 = 5;
const IREGEX: i16 = 6;
const WORD: i16 = 7;
const STRICT_WORD: i16 = 9;
const EQUAL: i16 = 11;

pub(super) const OPERATORS: &[(i16, &str, &str)] = &[
    (SIMILAR, "%", "text"),
    (LIKE, "~~", "text"),
    (ILIKE, "~~*", "text"),
    (REGEX, "~", "text"),
    (IREGEX, "~*", "text"),
    (WORD, "%>", "text"),
    (STRICT_WORD, "%>>", "text"),
    (EQUAL, "=", "text"),
];

/// Keys are made without a session, so they hold the trigrams by the letters of either kind of locale.
fn of_value(value: &Datum) -> PgResult<Vec<Term>> {
    let text = value.as_str()?;
    let mut all = trigrams(text, Letters::Ascii);
    if !text.is_ascii() {
        all.extend(trigrams(text, Letters::Unicode));
    }
    Ok(terms(all))
}

fn of_query(value: &Datum, strategy: i16, env: &dyn Env) -> PgResult<Need> {
    let (text, letters) = (value.as_str()?, Letters::of_database(env));
    let threshold = env.real_parameter(match strategy {
        SIMILAR => THRESHOLD,
        WORD => WORD_THRESHOLD,
        STRICT_WORD => STRICT_THRESHOLD,
        LIKE | ILIKE => return Ok(need_of_pattern(&like_pattern(text), letters)),
        REGEX | IREGEX => {
            let branches = regex_branches(text).unwrap_or_else(|| vec![Vec::new()]);
            return Ok(Need::either(
                branches.iter().map(|branch| need_of_pattern(branch, letters)).collect(),
            ));
        }
        _ => return Ok(Need::all(terms(trigrams(text, letters)))),
    })?;
    // A text is most similar when it has no trigrams but the shared ones.
    let all = trigrams(text, letters);
    let too_few = (0..=all.len()).take_while(|shared| f64::from(ratio(*shared, all.len())) < threshold);
    Ok(Need::at_least(too_few.count(), terms(all)))
}

fn terms(trigrams: Vec<Trigram>) -> Vec<Term> {
    trigrams.into_iter().map(Vec::from).collect()
}

/// The characters of all texts that match; `None` stands for any number of any.
type Pattern = Vec<Option<char>>;

fn need_of_pattern(pattern: &Pattern, letters: Letters) -> Need {
    let (mut all, mut part, mut starts_word) = (Vec::new(), String::new(), true);
    for next in pattern.iter().chain([&Some(' ')]) {
        if let Some(letter) = next.filter(|c| letters.is_alphanumeric(*c)) {
            part.push(letter);
            continue;
        }
        if !part.is_empty() {
            all.extend(trigrams_of_part(&std::mem::take(&mut part), starts_word, next.is_some()));
        }
        starts_word = next.is_some();
    }
    Need::all(terms(all))
}

fn like_pattern(text: &str) -> Pattern {
    let mut rest = text.chars();
    std::iter::from_fn(|| {
        Some(match rest.next()? {
            '%' | '_' => None,
            '\\' => rest.next(),
            other => Some(other),
        })
    })
    .collect()
}

/// The alternatives of a regular expression; nothing if it has groups, brackets, bounds or options.
fn regex_branches(text: &str) -> Option<Vec<Pattern>> {
    let (mut branches, mut branch, mut rest) = (Vec::new(), vec![None], text.chars().chain(['|']));
    if text.starts_with('*') || text.ends_with('\\') {
        return None;
    }
    while let Some(next) = rest.next() {
        match next {
            '(' | ')' | '[' | '{' => return None,
            '|' => {
                branch.push(None);
                branches.push(std::mem::replace(&mut branch, vec![None]));
            }
            '*' | '?' => *branch.last_mut()? = None,
            '\\' => {
                // Other escapes may go on for several characters.
                rest.next().filter(|c| c.is_ascii_punctuation() || "dDsSwWmMyY".contains(*c))?;
                branch.push(None);
            }
            '^' | '$' => branch.push(Some(' ')),
            '.' | '+' => branch.push(None),
            other => branch.push(other.is_ascii().then_some(other)),
        }
    }
    Some(branches)
}
