//! The `unaccent` extension: removes diacritics from Latin letters and symbols.

use crate::Extension;
use crate::calls::{build_array, scalar};
use crate::definition::ExtensionDefinition;
use redoubt_error::{PgError, PgResult};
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

/// The replacement for each character. Each line of the file has a replacement, followed by the characters that
/// PostgreSQL 15's `unaccent` maps to it.
static REPLACEMENTS: LazyLock<FxHashMap<char, &str>> = LazyLock::new(|| {
    let lines = include_str!("unaccent/replacements.tsv").lines().filter_map(|line| line.split_once('\t'));
    lines.flat_map(|(plain, accented)| accented.chars().map(move |c| (c, plain))).collect()
});

fn define_objects(x: &mut ExtensionDefinition) {
    x.function("unaccent(text) text", scalar!(|text: &str| unaccent(text))).stable();
    x.function(
        "unaccent(regdictionary, text) text",
        scalar!(ctx, |dictionary: &Datum, text: &str| unaccent_with_dictionary(ctx.env, dictionary, text)),
    )
    .stable();
    x.function(
        "unaccent_lexize(internal, internal, internal, internal) internal",
        scalar!(|token: &str| Some(unaccent(token))
            .filter(|plain| plain != token)
            .map(|plain| build_array(types::TEXT, [plain]))),
    );
    x.dictionaries.push(("unaccent", "rules = 'unaccent'"));
}

fn unaccent(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        match REPLACEMENTS.get(&c) {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(c),
        }
    }
    plain
}

fn unaccent_with_dictionary(env: &dyn Env, dictionary: &Datum, text: &str) -> PgResult<String> {
    let name = env.reg_name(RegKind::Dictionary, dictionary.as_oid()?)?.unwrap_or_default();
    if name.rsplit('.').next() != Some("unaccent") {
        return Err(PgError::unsupported(format!("unaccent with dictionary {name}")));
    }
    Ok(unaccent(text))
}
