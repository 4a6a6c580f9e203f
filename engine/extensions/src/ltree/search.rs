//! The search operators on `ltree` and `ltree[]`, and their GiST operator classes.

use super::pattern::{Lquery, LqueryLevel, TextQuery};
use super::{Path, sort_key, value_text};
use crate::calls::{non_null_elements, push_checked, scalar};
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use crate::index::bounds::{ByteBoundsGistClass, StringSearchKind};
use crate::index::terms::{GinKey, GinKeyCondition, GinKeyOperatorClass};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{Datum, Env, interrupts};

const ANCESTOR_STRATEGY: i16 = 10;
const DESCENDANT_STRATEGY: i16 = 11;
const LQUERY_STRATEGY: i16 = 12;
const LTXTQUERY_STRATEGY: i16 = 14;
const ANY_LQUERY_STRATEGY: i16 = 16;

static PATH_BOUNDS_CLASS: ByteBoundsGistClass = ByteBoundsGistClass {
    encode: |path| value_text(path).map(sort_key),
    search_for_strategy: index_search_key,
    stores_original_values: false,
    distance: None,
    signature_gin_keys: Some(&LABEL_GIN_KEY_CLASS),
};
static LABEL_GIN_KEY_CLASS: GinKeyOperatorClass =
    GinKeyOperatorClass { extract_value: value_gin_keys, extract_query: query_condition };

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    define_match_operators::<ANCESTOR_STRATEGY>(
        x,
        "ltree_isparent",
        "ltree_risparent",
        ["ltree", "ltree"],
        ["@>", "<@"],
    );
    define_match_operators::<ANCESTOR_STRATEGY>(
        x,
        "_ltree_isparent",
        "_ltree_r_isparent",
        ["ltree[]", "ltree"],
        ["@>", "<@"],
    );
    define_match_operators::<DESCENDANT_STRATEGY>(
        x,
        "_ltree_risparent",
        "_ltree_r_risparent",
        ["ltree[]", "ltree"],
        ["<@", "@>"],
    );
    define_match_operators::<LQUERY_STRATEGY>(x, "ltq_regex", "ltq_rregex", ["ltree", "lquery"], ["~", "~"]);
    define_match_operators::<LQUERY_STRATEGY>(
        x,
        "_ltq_regex",
        "_ltq_rregex",
        ["ltree[]", "lquery"],
        ["~", "~"],
    );
    define_match_operators::<LQUERY_STRATEGY>(
        x,
        "lt_q_regex",
        "lt_q_rregex",
        ["ltree", "lquery[]"],
        ["?", "?"],
    );
    define_match_operators::<LQUERY_STRATEGY>(
        x,
        "_lt_q_regex",
        "_lt_q_rregex",
        ["ltree[]", "lquery[]"],
        ["?", "?"],
    );
    define_match_operators::<LTXTQUERY_STRATEGY>(
        x,
        "ltxtq_exec",
        "ltxtq_rexec",
        ["ltree", "ltxtquery"],
        ["@", "@"],
    );
    define_match_operators::<LTXTQUERY_STRATEGY>(
        x,
        "_ltxtq_exec",
        "_ltxtq_rexec",
        ["ltree[]", "ltxtquery"],
        ["@", "@"],
    );
    define_first_match_operator::<ANCESTOR_STRATEGY>(x, "_ltree_extract_isparent", "ltree", "?@>");
    define_first_match_operator::<DESCENDANT_STRATEGY>(x, "_ltree_extract_risparent", "ltree", "?<@");
    define_first_match_operator::<LQUERY_STRATEGY>(x, "_ltq_extract_regex", "lquery", "?~");
    define_first_match_operator::<LTXTQUERY_STRATEGY>(x, "_ltxtq_extract_exec", "ltxtquery", "?@");
    let both = [(DESCENDANT_STRATEGY, "<@", "ltree"), (LQUERY_STRATEGY, "~", "lquery")];
    x.placeholder_key_type("ltree_gist");
    x.gist_class("gist_ltree_ops", "ltree", &PATH_BOUNDS_CLASS)
        .with_key_type("ltree_gist")
        .with_strategy_operators(&COMPARISON_OPERATORS)
        .with_operators(&both)
        .with_operators(&[(ANCESTOR_STRATEGY, "@>", "ltree")]);
    x.gist_class("gist__ltree_ops", "ltree[]", &LABEL_GIN_KEY_CLASS)
        .with_key_type("ltree_gist")
        .with_operators(&both)
        .with_operators(&[(LTXTQUERY_STRATEGY, "@", "ltxtquery"), (ANY_LQUERY_STRATEGY, "?", "lquery[]")]);
}

/// Declares an operator and its commutator. Each also gets a variant with the prefix `^` that does not use an index.
fn define_match_operators<const TEST: i16>(
    x: &mut ExtensionDefinition,
    name: &str,
    reversed: &str,
    [left, right]: [&str; 2],
    [operator, commutator]: [&str; 2],
) {
    let twins = [format!("^{operator}"), format!("^{commutator}")];
    x.function(
        &format!("{name}({left}, {right}) bool"),
        scalar!(|paths: &Datum, queries: &Datum| first_match(TEST, paths, queries)?.is_some()),
    )
    .operator_with_commutator(operator, commutator)
    .operator_with_commutator(&twins[0], &twins[1]);
    x.function(
        &format!("{reversed}({right}, {left}) bool"),
        scalar!(|queries: &Datum, paths: &Datum| first_match(TEST, paths, queries)?.is_some()),
    )
    .operator_with_commutator(commutator, operator)
    .operator_with_commutator(&twins[1], &twins[0]);
}

fn define_first_match_operator<const TEST: i16>(
    x: &mut ExtensionDefinition,
    name: &str,
    right: &str,
    operator: &str,
) {
    x.function(
        &format!("{name}(ltree[], {right}) ltree"),
        scalar!(|paths: &Datum, query: &Datum| first_match(TEST, paths, query)?.cloned()),
    )
    .define_operator(operator);
}

/// Returns the elements of an array, or a scalar value as a slice of one element.
pub(super) fn elements_or_scalar(value: &Datum) -> PgResult<&[Datum]> {
    match value {
        Datum::Array(array) if array.ndim() > 1 => {
            Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional"))
        }
        Datum::Array(array) => non_null_elements(array),
        single => Ok(std::slice::from_ref(single)),
    }
}

/// A condition that a path is tested against.
enum LtreeQuery<'a> {
    AncestorOf(Path<'a>),
    DescendantOf(Path<'a>),
    Ltxtquery(TextQuery<'a>),
    Lquery(Lquery<'a>),
}

impl<'a> LtreeQuery<'a> {
    fn parse(test: i16, query: &'a Datum) -> PgResult<Self> {
        match test {
            ANCESTOR_STRATEGY => Path::from_datum(query).map(LtreeQuery::AncestorOf),
            DESCENDANT_STRATEGY => Path::from_datum(query).map(LtreeQuery::DescendantOf),
            LTXTQUERY_STRATEGY => TextQuery::from_datum(query).map(LtreeQuery::Ltxtquery),
            _ => Lquery::from_datum(query).map(LtreeQuery::Lquery),
        }
    }

    fn matches(&self, path: &Path) -> PgResult<bool> {
        match self {
            LtreeQuery::AncestorOf(other) => Ok(other.0.starts_with(&path.0)),
            LtreeQuery::DescendantOf(other) => Ok(path.0.starts_with(&other.0)),
            LtreeQuery::Ltxtquery(words) => words.evaluate(|word| {
                interrupts::check().map(|()| path.0.iter().any(|label| word.matches(label)))
            }),
            LtreeQuery::Lquery(pattern) => pattern.matches(path),
        }
    }
}

/// Returns the first of `paths` that matches any of `queries` under the strategy `test`. Each path and each query is
/// parsed only once.
fn first_match<'a>(test: i16, paths: &'a Datum, queries: &Datum) -> PgResult<Option<&'a Datum>> {
    let (mut unread, paths, mut read) =
        (elements_or_scalar(queries)?.iter(), elements_or_scalar(paths)?, Vec::<LtreeQuery>::new());
    for value in paths {
        let path = Path::from_datum(value)?;
        if interrupts::any_interruptibly(&read, |query| query.matches(&path))? {
            return Ok(Some(value));
        }
        for query in unread.by_ref() {
            let query = LtreeQuery::parse(test, query)?;
            if query.matches(&path)? {
                return Ok(Some(value));
            }
            if paths.len() > 1 {
                push_checked(&mut read, query)?;
            }
        }
        interrupts::check()?;
    }
    Ok(None)
}

fn index_search_key(query: &Datum, strategy: i16) -> PgResult<(StringSearchKind, Vec<u8>)> {
    Ok(match strategy {
        ANCESTOR_STRATEGY => (StringSearchKind::PrefixOf, sort_key(value_text(query)?)),
        DESCENDANT_STRATEGY => (StringSearchKind::StartingWith, sort_key(value_text(query)?)),
        _ => {
            let leading: Vec<&str> =
                Lquery::from_datum(query)?.0.iter().map_while(LqueryLevel::exact_label).collect();
            (StringSearchKind::StartingWith, sort_key(&leading.join(".")))
        }
    })
}

fn value_gin_keys(paths: &Datum) -> PgResult<Vec<GinKey>> {
    let mut labels = Vec::new();
    for path in elements_or_scalar(paths)? {
        labels.extend(Path::from_datum(path)?.0.into_iter().map(GinKey::from));
    }
    Ok(labels)
}

fn query_condition(query: &Datum, strategy: i16, _: &dyn Env) -> PgResult<GinKeyCondition> {
    let of_pattern = |pattern| {
        Ok(GinKeyCondition::all(
            Lquery::from_datum(pattern)?
                .0
                .iter()
                .filter_map(LqueryLevel::exact_label)
                .map(GinKey::from)
                .collect(),
        ))
    };
    Ok(match strategy {
        ..=ANCESTOR_STRATEGY => GinKeyCondition::all(Vec::new()),
        DESCENDANT_STRATEGY => GinKeyCondition::all(value_gin_keys(query)?),
        LTXTQUERY_STRATEGY => {
            TextQuery::from_datum(query)?.index_condition(|word| word.exact_label().map(GinKey::from))
        }
        _ => GinKeyCondition::any_of(
            elements_or_scalar(query)?.iter().map(of_pattern).collect::<PgResult<_>>()?,
        ),
    })
}
