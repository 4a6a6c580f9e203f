//! Index conditions for `pg_trgm`: the trigrams that a text must contain to be similar to another text or to match a
//! pattern.

use super::{STRICT_THRESHOLD, THRESHOLD, Trigram, WORD_THRESHOLD, ratio, trigrams, trigrams_of_part};
use crate::index::terms::{Term, TermCondition, TermsClass};
use redoubt_error::PgResult;
use redoubt_functions::extension::{CtypeRules, Outline, regex_outlines};
use redoubt_functions::{Datum, Env};

pub(super) static TRIGRAMS: TermsClass =
    TermsClass { extract_value: value_terms, extract_query: query_condition };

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

/// Returns the index terms of a text. Keys are built without a session, so they include the trigrams for both ASCII and
/// Unicode locales.
fn value_terms(value: &Datum) -> PgResult<Vec<Term>> {
    let text = value.as_str()?;
    let mut all = trigrams(text, CtypeRules::Ascii)?;
    if !text.is_ascii() {
        all.extend(trigrams(text, CtypeRules::Unicode)?);
    }
    Ok(terms(all))
}

fn query_condition(value: &Datum, strategy: i16, env: &dyn Env) -> PgResult<TermCondition> {
    let (text, letters) = (value.as_str()?, CtypeRules::for_database(env));
    let threshold = env.real_parameter(match strategy {
        SIMILAR => THRESHOLD,
        WORD => WORD_THRESHOLD,
        STRICT_WORD => STRICT_THRESHOLD,
        LIKE | ILIKE => return Ok(pattern_condition(&like_pattern(text), letters)),
        REGEX | IREGEX => {
            let branches = regex_outlines(text, strategy == IREGEX);
            return Ok(TermCondition::any_of(
                branches.iter().map(|branch| pattern_condition(branch, letters)).collect(),
            ));
        }
        _ => return Ok(TermCondition::all(terms(trigrams(text, letters)?))),
    })?;
    // Find the minimum number of shared trigrams by assuming the best case, in which a text has no other trigrams.
    let all = trigrams(text, letters)?;
    let too_few = (0..=all.len()).take_while(|shared| f64::from(ratio(*shared, all.len())) < threshold);
    Ok(TermCondition::at_least(too_few.count(), terms(all)))
}

fn terms(trigrams: Vec<Trigram>) -> Vec<Term> {
    trigrams.into_iter().map(Vec::from).collect()
}

fn pattern_condition(pattern: &Outline, letters: CtypeRules) -> TermCondition {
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
    TermCondition::all(terms(all))
}

fn like_pattern(text: &str) -> Outline {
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
