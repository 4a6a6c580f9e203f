//! The `pg_trgm` extension: text similarity based on shared trigrams, which are groups of three consecutive characters
//! in a word.

mod gist;
mod search;

use crate::Extension;
use crate::calls::{build_array, scalar};
use crate::definition::ExtensionDefinition;
use redoubt_error::PgResult;
use redoubt_functions::extension::CtypeRules;
use redoubt_functions::{CallContext, Datum, interrupts, memory, types};

pub(crate) const EXTENSION: Extension = Extension {
    name: "pg_trgm",
    version: "1.6",
    comment: "similarity of texts, and indexes for it, by trigrams",
    trusted: true,
    define_objects,
};

const THRESHOLD_SETTING: &str = "pg_trgm.similarity_threshold";
const WORD_THRESHOLD_SETTING: &str = "pg_trgm.word_similarity_threshold";
const STRICT_THRESHOLD_SETTING: &str = "pg_trgm.strict_word_similarity_threshold";

/// The approximate memory needed to split a word into trigrams, per byte of the word.
const MEMORY_BYTES_PER_INPUT_BYTE: usize = 16;

/// Three ASCII characters, or the hash of three characters that are not all ASCII.
type Trigram = [u8; 3];

fn define_objects(x: &mut ExtensionDefinition) {
    x.function("set_limit(float4) float4", scalar!(ctx, |limit: f32| set_limit(ctx, limit))).volatile();
    x.function("show_limit() float4", |ctx, _| {
        ctx.env.real_parameter(THRESHOLD_SETTING).map(|limit| Datum::Float4(limit as f32))
    })
    .stable();
    x.function(
        "show_trgm(text) text[]",
        scalar!(ctx, |text: &str| build_array(types::TEXT, show_trigrams(ctx, text)?)),
    );
    x.function("similarity(text, text) float4", scalar!(ctx, |a: &str, b: &str| similarity(ctx, a, b)));
    x.function(
        "similarity_op(text, text) bool",
        scalar!(ctx, |a: &str, b: &str| meets_threshold(ctx, similarity(ctx, a, b)?, THRESHOLD_SETTING)),
    )
    .stable()
    .operator_with_commutator("%", "%");
    x.function(
        "similarity_dist(text, text) float4",
        scalar!(ctx, |a: &str, b: &str| 1.0 - similarity(ctx, a, b)?),
    )
    .operator_with_commutator("<->", "<->");
    define_word_similarity::<false>(x, "word_similarity", ["<%", "%>"], ["<<->", "<->>"]);
    define_word_similarity::<true>(x, "strict_word_similarity", ["<<%", "%>>"], ["<<<->", "<->>>"]);
    x.placeholder_key_type("gtrgm");
    x.gin_class("gin_trgm_ops", "text", &search::TRIGRAM_GIN_KEY_CLASS)
        .with_key_type("int4")
        .mark_non_default()
        .with_operators(search::OPERATORS);
    x.gist_class("gist_trgm_ops", "text", &gist::TRIGRAM_GIST_CLASS)
        .with_key_type("gtrgm")
        .mark_non_default()
        .with_operators(search::OPERATORS);
}

fn define_word_similarity<const STRICT: bool>(
    x: &mut ExtensionDefinition,
    name: &str,
    test: [&str; 2],
    distance: [&str; 2],
) {
    x.function(
        &format!("{name}(text, text) float4"),
        scalar!(ctx, |a: &str, b: &str| word_similarity(ctx, a, b, STRICT)),
    );
    x.function(
        &format!("{name}_op(text, text) bool"),
        scalar!(ctx, |a: &str, b: &str| has_similar_word(ctx, a, b, STRICT)),
    )
    .stable()
    .operator_with_commutator(test[0], test[1]);
    x.function(
        &format!("{name}_commutator_op(text, text) bool"),
        scalar!(ctx, |a: &str, b: &str| has_similar_word(ctx, b, a, STRICT)),
    )
    .stable()
    .operator_with_commutator(test[1], test[0]);
    x.function(
        &format!("{name}_dist_op(text, text) float4"),
        scalar!(ctx, |a: &str, b: &str| 1.0 - word_similarity(ctx, a, b, STRICT)?),
    )
    .operator_with_commutator(distance[0], distance[1]);
    x.function(
        &format!("{name}_dist_commutator_op(text, text) float4"),
        scalar!(ctx, |a: &str, b: &str| 1.0 - word_similarity(ctx, b, a, STRICT)?),
    )
    .operator_with_commutator(distance[1], distance[0]);
}

fn set_limit(ctx: &CallContext<'_>, limit: f32) -> PgResult<f32> {
    ctx.env
        .run_select(ctx, &format!("SELECT pg_catalog.set_config('{THRESHOLD_SETTING}', '{limit}', false)"))
        .map(|_| limit)
}

fn meets_threshold(ctx: &CallContext<'_>, similarity: f32, threshold: &str) -> PgResult<bool> {
    Ok(f64::from(similarity) >= ctx.env.real_parameter(threshold)?)
}

fn split_words(text: &str, letters: CtypeRules) -> impl Iterator<Item = &str> {
    text.split(move |c| !letters.is_alphanumeric(c)).filter(|word| !word.is_empty())
}

/// Returns the trigrams of part of a word, in order. A word is padded with two spaces before it and one after it.
fn trigrams_of_part(part: &str, starts_word: bool, ends_word: bool) -> Vec<Trigram> {
    let (before, after) = (if starts_word { "  " } else { "" }, if ends_word { " " } else { "" });
    let padded = [before, &CtypeRules::Unicode.lower_text(part), after].concat();
    let starts: Vec<usize> = padded.char_indices().map(|(at, _)| at).chain([padded.len()]).collect();
    let groups = starts.windows(4).map(|group| &padded.as_bytes()[group[0]..group[3]]);
    groups.map(|bytes| bytes.try_into().unwrap_or_else(|_| hash_trigram(bytes))).collect()
}

/// Hashes a multibyte trigram. `show_trgm` prints the hash, so it must match PostgreSQL's: a CRC-32 with a reflected
/// table but non-reflected shifts.
fn hash_trigram(bytes: &[u8]) -> Trigram {
    let entry = |index: u32| (0..8).fold(index, |crc, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320));
    let crc = bytes.iter().fold(u32::MAX, |crc, byte| entry((crc >> 24) ^ u32::from(*byte)) ^ (crc << 8));
    let [trigram @ .., _] = (!crc).to_le_bytes();
    trigram
}

/// Returns the trigrams of `text`, sorted and without duplicates.
fn trigrams(text: &str, letters: CtypeRules) -> PgResult<Vec<Trigram>> {
    /// The approximate number of trigrams that are collected before the list is sorted and deduplicated. This keeps the
    /// list short, because even a long text has few distinct trigrams.
    const MAX_UNSORTED_TRIGRAMS: usize = 1 << 16;
    let (mut all, mut sorted) = (Vec::new(), 0);
    for word in split_words(text, letters) {
        memory::check_allocation(word.len() * MEMORY_BYTES_PER_INPUT_BYTE)?;
        for piece in trigrams_of_part(word, true, true).chunks(MAX_UNSORTED_TRIGRAMS) {
            all.extend_from_slice(piece);
            if all.len() >= 2 * sorted + MAX_UNSORTED_TRIGRAMS {
                interrupts::check()?;
                all.sort_unstable();
                all.dedup();
                sorted = all.len();
            }
        }
    }
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

fn show_trigrams(ctx: &CallContext<'_>, text: &str) -> PgResult<Vec<String>> {
    let mut all = trigrams(text, CtypeRules::for_database(ctx.env))?;
    all.sort_by_key(|trigram| trigram.map(u8::cast_signed));
    let shown = |trigram @ [a, b, c]: Trigram| match trigram
        .iter()
        .all(|c| c.is_ascii_alphanumeric() || *c == b' ')
    {
        true => trigram.into_iter().map(char::from).collect(),
        false => format!("0x{a:02x}{b:02x}{c:02x}"),
    };
    Ok(all.into_iter().map(shown).collect())
}

fn jaccard_similarity(shared: usize, in_either: usize) -> f32 {
    if shared == 0 { 0.0 } else { shared as f32 / in_either as f32 }
}

fn similarity(ctx: &CallContext<'_>, a: &str, b: &str) -> PgResult<f32> {
    let letters = CtypeRules::for_database(ctx.env);
    let (a, b) = (trigrams(a, letters)?, trigrams(b, letters)?);
    let shared = a.iter().filter(|trigram| b.binary_search(trigram).is_ok()).count();
    Ok(jaccard_similarity(shared, a.len() + b.len() - shared))
}

fn has_similar_word(ctx: &CallContext<'_>, sought: &str, text: &str, strict: bool) -> PgResult<bool> {
    meets_threshold(
        ctx,
        word_similarity(ctx, sought, text, strict)?,
        if strict { STRICT_THRESHOLD_SETTING } else { WORD_THRESHOLD_SETTING },
    )
}

/// One occurrence of a trigram in a text.
struct TrigramOccurrence {
    /// The trigram's index among the text's distinct trigrams.
    trigram_index: usize,
    is_in_query: bool,
    may_start_range: bool,
    may_end_range: bool,
}

/// Returns the greatest similarity between `sought` and a contiguous range of the text's trigrams. If `strict`, the
/// range must consist of whole words. As in PostgreSQL, the search is greedy: the start of the range never moves back.
fn word_similarity(ctx: &CallContext<'_>, sought: &str, text: &str, strict: bool) -> PgResult<f32> {
    let letters = CtypeRules::for_database(ctx.env);
    let (sought, distinct) = (trigrams(sought, letters)?, trigrams(text, letters)?);
    memory::check_allocation(text.len() * size_of::<TrigramOccurrence>())?;
    let mut sequence = Vec::new();
    for word in split_words(text, letters).map(|word| trigrams_of_part(word, true, true)) {
        for (at, trigram) in word.iter().enumerate() {
            if sequence.len() % 4096 == 4095 {
                interrupts::check()?;
            }
            let (trigram_index, is_in_query) =
                (distinct.partition_point(|other| other < trigram), sought.binary_search(trigram).is_ok());
            let (may_start_range, may_end_range) =
                if strict { (at == 0, at + 1 == word.len()) } else { (true, is_in_query) };
            sequence.push(TrigramOccurrence { trigram_index, is_in_query, may_start_range, may_end_range });
        }
    }
    let Some(first_sought) = sequence.iter().position(|one| one.is_in_query) else { return Ok(0.0) };
    let (mut start, mut best) = (if strict { 0 } else { first_sought }, 0.0_f32);
    let mut counted_for = vec![usize::MAX; distinct.len()];
    for end in (first_sought..sequence.len()).filter(|end| sequence[*end].may_end_range) {
        interrupts::check()?;
        let (mut shared, mut others, mut best_here) = (0, 0, 0.0);
        for (at, one) in sequence[..=end].iter().enumerate().skip(start).rev() {
            if std::mem::replace(&mut counted_for[one.trigram_index], end) != end {
                *(if one.is_in_query { &mut shared } else { &mut others }) += 1;
            }
            let similarity = jaccard_similarity(shared, sought.len() + others);
            if one.may_start_range && similarity >= best_here {
                (best_here, start) = (similarity, at);
            }
        }
        best = best.max(best_here);
    }
    Ok(best)
}
