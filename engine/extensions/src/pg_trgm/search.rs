//! Index conditions for `pg_trgm`: the trigrams that a text must contain to be similar to another text or to match a
//! pattern.

use super::{
    STRICT_THRESHOLD_SETTING, THRESHOLD_SETTING, Trigram, WORD_THRESHOLD_SETTING, jaccard_similarity,
    trigrams, trigrams_of_part,
};
use crate::index::terms::{GinKey, GinKeyCondition, GinKeyOperatorClass};
use redoubt_error::PgResult;
use redoubt_functions::extension::{CtypeRules, LiteralWildcardPattern, required_literal_patterns};
use redoubt_functions::{Datum, Env};

pub(super) static TRIGRAM_GIN_KEY_CLASS: GinKeyOperatorClass =
    GinKeyOperatorClass { extract_value: value_gin_keys, extract_query: query_condition };

const SIMILARITY_STRATEGY: i16 = 1;
const LIKE_STRATEGY: i16 = 3;
const ILIKE_STRATEGY: i16 = 4;
const REGEX_STRATEGY: i16 = 5;
const IREGEX_STRATEGY: i16 = 6;
const WORD_SIMILARITY_STRATEGY: i16 = 7;
const STRICT_WORD_SIMILARITY_STRATEGY: i16 = 9;
const EQUAL_STRATEGY: i16 = 11;

pub(super) const OPERATORS: &[(i16, &str, &str)] = &[
    (SIMILARITY_STRATEGY, "%", "text"),
    (LIKE_STRATEGY, "~~", "text"),
    (ILIKE_STRATEGY, "~~*", "text"),
    (REGEX_STRATEGY, "~", "text"),
    (IREGEX_STRATEGY, "~*", "text"),
    (WORD_SIMILARITY_STRATEGY, "%>", "text"),
    (STRICT_WORD_SIMILARITY_STRATEGY, "%>>", "text"),
    (EQUAL_STRATEGY, "=", "text"),
];

/// Returns the index terms of a text. Index keys are built without a session, so the locale is unknown and the terms
/// include the trigrams for both ASCII and Unicode locales.
fn value_gin_keys(value: &Datum) -> PgResult<Vec<GinKey>> {
    let text = value.as_str()?;
    let mut all = trigrams(text, CtypeRules::Ascii)?;
    if !text.is_ascii() {
        all.extend(trigrams(text, CtypeRules::Unicode)?);
    }
    Ok(trigrams_to_gin_keys(all))
}

fn query_condition(value: &Datum, strategy: i16, env: &dyn Env) -> PgResult<GinKeyCondition> {
    let (text, letters) = (value.as_str()?, CtypeRules::for_database(env));
    let threshold = env.real_parameter(match strategy {
        SIMILARITY_STRATEGY => THRESHOLD_SETTING,
        WORD_SIMILARITY_STRATEGY => WORD_THRESHOLD_SETTING,
        STRICT_WORD_SIMILARITY_STRATEGY => STRICT_THRESHOLD_SETTING,
        LIKE_STRATEGY | ILIKE_STRATEGY => return Ok(pattern_condition(&parse_like_pattern(text), letters)),
        REGEX_STRATEGY | IREGEX_STRATEGY => {
            let branches = required_literal_patterns(text, strategy == IREGEX_STRATEGY);
            return Ok(GinKeyCondition::any_of(
                branches.iter().map(|branch| pattern_condition(branch, letters)).collect(),
            ));
        }
        _ => return Ok(GinKeyCondition::all(trigrams_to_gin_keys(trigrams(text, letters)?))),
    })?;
    // Find the minimum number of shared trigrams by assuming the best case, in which a text has no other trigrams.
    let all = trigrams(text, letters)?;
    let too_few =
        (0..=all.len()).take_while(|shared| f64::from(jaccard_similarity(*shared, all.len())) < threshold);
    Ok(GinKeyCondition::at_least(too_few.count(), trigrams_to_gin_keys(all)))
}

fn trigrams_to_gin_keys(trigrams: Vec<Trigram>) -> Vec<GinKey> {
    trigrams.into_iter().map(Vec::from).collect()
}

fn pattern_condition(pattern: &LiteralWildcardPattern, letters: CtypeRules) -> GinKeyCondition {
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
    GinKeyCondition::all(trigrams_to_gin_keys(all))
}

fn parse_like_pattern(text: &str) -> LiteralWildcardPattern {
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
