//! `fuzzystrmatch`: edit distances and phonetic codes.

mod double_metaphone;
mod metaphone;

use crate::Extension;
use crate::calls::{invalid_parameter_error, scalar};
use crate::definition::ExtensionDefinition;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::PostgresVersion;

pub(crate) const EXTENSION: Extension = Extension {
    name: "fuzzystrmatch",
    version: "1.1",
    comment: "edit distances and phonetic codes",
    trusted: true,
    define_objects,
};

const MAX_ARGUMENT_CHARS: usize = 255;

fn define_objects(x: &mut ExtensionDefinition) {
    if x.postgres_version >= PostgresVersion::V18 {
        x.unsupported_function("daitch_mokotoff(text) text[]");
    }
    x.function("levenshtein(text, text) int4", scalar!(|a: &str, b: &str| levenshtein(a, b, [1; 3], -1)));
    x.function(
        "levenshtein(text, text, int4, int4, int4) int4",
        scalar!(|a: &str, b: &str, i: i32, d: i32, s: i32| levenshtein(a, b, [i, d, s], -1)),
    );
    x.function(
        "levenshtein_less_equal(text, text, int4) int4",
        scalar!(|a: &str, b: &str, most: i32| levenshtein(a, b, [1; 3], most)),
    );
    x.function(
        "levenshtein_less_equal(text, text, int4, int4, int4, int4) int4",
        scalar!(|a: &str, b: &str, i: i32, d: i32, s: i32, most: i32| levenshtein(a, b, [i, d, s], most)),
    );
    x.function("soundex(text) text", scalar!(|text: &str| soundex(text)));
    x.function("text_soundex(text) text", scalar!(|text: &str| soundex(text)));
    x.function(
        "difference(text, text) int4",
        scalar!(|a: &str, b: &str| difference(&soundex(a), &soundex(b))),
    );
    x.function("metaphone(text, int4) text", scalar!(|text: &str, len: i32| metaphone::metaphone(text, len)));
    x.function(
        "dmetaphone(text) text",
        scalar!(|text: &str| double_metaphone::double_metaphone_codes(text).0),
    );
    x.function(
        "dmetaphone_alt(text) text",
        scalar!(|text: &str| double_metaphone::double_metaphone_codes(text).1),
    );
}

/// Returns the lowest total cost of insertions, deletions and substitutions that turn `from` into `to`. If `most` is
/// not negative, any cost above it is reported as `most + 1`.
fn levenshtein(from: &str, to: &str, costs: [i32; 3], most: i32) -> PgResult<i32> {
    let [insert, delete, substitute] = costs.map(i64::from);
    let (from_len, to_len) = (from.chars().count() as i64, to.chars().count() as i64);
    let fitted = |cost| {
        i32::try_from(cost)
            .map_err(|_| PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"))
    };
    if from.is_empty() || to.is_empty() {
        return fitted(from_len * delete + to_len * insert);
    }
    if from_len.max(to_len) > MAX_ARGUMENT_CHARS as i64 {
        return Err(invalid_parameter_error(format!(
            "levenshtein argument exceeds maximum length of {MAX_ARGUMENT_CHARS} characters"
        )));
    }
    let mut row: Vec<i64> = (0..=to_len).map(|count| count * insert).collect();
    for old in from.chars() {
        let mut diagonal = row[0];
        row[0] += delete;
        for (at, new) in to.chars().enumerate() {
            let replaced = diagonal + if old == new { 0 } else { substitute };
            diagonal = row[at + 1];
            row[at + 1] = replaced.min(diagonal + delete).min(row[at] + insert);
        }
    }
    let cost = row[to_len as usize];
    fitted(if most < 0 { cost } else { cost.min(i64::from(most) + 1) })
}

fn soundex(text: &str) -> String {
    let digit = |c: char| match c {
        'B' | 'F' | 'P' | 'V' => Some('1'),
        'C' | 'G' | 'J' | 'K' | 'Q' | 'S' | 'X' | 'Z' => Some('2'),
        'D' | 'T' => Some('3'),
        'L' => Some('4'),
        'M' | 'N' => Some('5'),
        'R' => Some('6'),
        _ => None,
    };
    let letters = text.chars().skip_while(|c| !c.is_ascii_alphabetic()).map(|c| c.to_ascii_uppercase());
    let Some(first) = letters.clone().next() else { return String::new() };
    let pairs = letters.clone().zip(letters.skip(1));
    let digits =
        pairs.filter_map(|(before, c)| digit(c).filter(|own| *own != digit(before).unwrap_or(before)));
    [first].into_iter().chain(digits).chain(['0'; 3]).take(4).collect()
}

/// Returns the number of positions in which two Soundex codes match.
fn difference(a: &str, b: &str) -> i32 {
    (0..4).filter(|at| a.as_bytes().get(*at) == b.as_bytes().get(*at)).count() as i32
}
