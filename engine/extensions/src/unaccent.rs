//! The `unaccent` extension: removes diacritics from Latin letters and symbols.

use crate::Extension;
use crate::calls::{build_array, scalar};
use crate::definition::ExtensionDefinition;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::text_search::TextSearchVersion;
use redoubt_functions::{Datum, Env, RegKind, types};
use rustc_hash::FxHashMap;
use std::sync::LazyLock;

pub(crate) const EXTENSION: Extension = Extension {
    name: "unaccent",
    version: "1.1",
    comment: "text without diacritics",
    trusted: true,
    define_objects,
};

type Replacements = FxHashMap<char, &'static str>;

/// Each line has a replacement, followed by the characters that PostgreSQL 15's `unaccent` maps to it.
const RULES_OF_15: &str = include_str!("unaccent/replacements.tsv");
/// The rules that PostgreSQL 18 adds or changes.
const CHANGES_IN_18: &str = include_str!("unaccent/replacements_18.tsv");

static REPLACEMENTS_OF_15: LazyLock<Replacements> = LazyLock::new(|| parse_rules(&[RULES_OF_15]));
static REPLACEMENTS_OF_18: LazyLock<Replacements> =
    LazyLock::new(|| parse_rules(&[RULES_OF_15, CHANGES_IN_18]));

fn parse_rules(files: &[&'static str]) -> Replacements {
    let lines = files.iter().flat_map(|file| file.lines()).filter_map(|line| line.split_once('\t'));
    lines.flat_map(|(plain, accented)| accented.chars().map(move |c| (c, plain))).collect()
}

fn define_objects(x: &mut ExtensionDefinition) {
    x.function("unaccent(text) text", scalar!(ctx, |text: &str| unaccent(ctx.env, text))).stable();
    x.function(
        "unaccent(regdictionary, text) text",
        scalar!(ctx, |dictionary: &Datum, text: &str| unaccent_with_dictionary(ctx.env, dictionary, text)),
    )
    .stable();
    x.function(
        "unaccent_lexize(internal, internal, internal, internal) internal",
        scalar!(ctx, |token: &str| unaccent(ctx.env, token)
            .map(|plain| (plain != token).then(|| build_array(types::TEXT, [plain])))),
    );
    x.dictionaries.push(("unaccent", "rules = 'unaccent'"));
}

fn unaccent(env: &dyn Env, text: &str) -> PgResult<String> {
    let replacements = match env.text_search_version()? {
        TextSearchVersion::Redoubt06 | TextSearchVersion::Postgres15 | TextSearchVersion::Postgres16 => {
            &REPLACEMENTS_OF_15
        }
        TextSearchVersion::Postgres18 => &REPLACEMENTS_OF_18,
    };
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        match replacements.get(&c) {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(c),
        }
    }
    Ok(plain)
}

fn unaccent_with_dictionary(env: &dyn Env, dictionary: &Datum, text: &str) -> PgResult<String> {
    let name = env.reg_name(RegKind::Dictionary, dictionary.as_oid()?)?.unwrap_or_default();
    if name.rsplit('.').next() != Some("unaccent") {
        return Err(PgError::unsupported(format!("unaccent with dictionary {name}")));
    }
    unaccent(env, text)
}
