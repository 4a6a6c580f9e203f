//! The search operators on `ltree` and `ltree[]`, and their GiST operator classes.

use super::pattern::{Level, Lquery, TextQuery};
use super::{Path, sort_key, text_of};
use crate::calls::{push_checked, scalar, without_nulls};
use crate::definition::{COMPARISONS, Definition};
use crate::index::bounds::{BoundsClass, Search};
use crate::index::terms::{Term, TermCondition, TermsClass};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{Datum, Env, interrupts};

const ANCESTOR: i16 = 10;
const DESCENDANT: i16 = 11;
const PATTERN: i16 = 12;
const WORDS: i16 = 14;
const ANY_PATTERN: i16 = 16;

static PATHS: BoundsClass = BoundsClass {
    encode: |path| text_of(path).map(sort_key),
    search,
    stores_values: false,
    distance: None,
    terms: Some(&LABELS),
};
static LABELS: TermsClass = TermsClass { extract_value: value_terms, extract_query: query_condition };

pub(super) fn define(x: &mut Definition) {
    define_match_operators::<ANCESTOR>(
        x,
        "ltree_isparent",
        "ltree_risparent",
        ["ltree", "ltree"],
        ["@>", "<@"],
    );
    define_match_operators::<ANCESTOR>(
        x,
        "_ltree_isparent",
        "_ltree_r_isparent",
        ["ltree[]", "ltree"],
        ["@>", "<@"],
    );
    define_match_operators::<DESCENDANT>(
        x,
        "_ltree_risparent",
        "_ltree_r_risparent",
        ["ltree[]", "ltree"],
        ["<@", "@>"],
    );
    define_match_operators::<PATTERN>(x, "ltq_regex", "ltq_rregex", ["ltree", "lquery"], ["~", "~"]);
    define_match_operators::<PATTERN>(x, "_ltq_regex", "_ltq_rregex", ["ltree[]", "lquery"], ["~", "~"]);
    define_match_operators::<PATTERN>(x, "lt_q_regex", "lt_q_rregex", ["ltree", "lquery[]"], ["?", "?"]);
    define_match_operators::<PATTERN>(x, "_lt_q_regex", "_lt_q_rregex", ["ltree[]", "lquery[]"], ["?", "?"]);
    define_match_operators::<WORDS>(x, "ltxtq_exec", "ltxtq_rexec", ["ltree", "ltxtquery"], ["@", "@"]);
    define_match_operators::<WORDS>(x, "_ltxtq_exec", "_ltxtq_rexec", ["ltree[]", "ltxtquery"], ["@", "@"]);
    define_first_match_operator::<ANCESTOR>(x, "_ltree_extract_isparent", "ltree", "?@>");
    define_first_match_operator::<DESCENDANT>(x, "_ltree_extract_risparent", "ltree", "?<@");
    define_first_match_operator::<PATTERN>(x, "_ltq_extract_regex", "lquery", "?~");
    define_first_match_operator::<WORDS>(x, "_ltxtq_extract_exec", "ltxtquery", "?@");
    let both = [(DESCENDANT, "<@", "ltree"), (PATTERN, "~", "lquery")];
    x.key_type("ltree_gist");
    x.gist_class("gist_ltree_ops", "ltree", &PATHS)
        .with_key_type("ltree_gist")
        .with_numbered_operators(&COMPARISONS)
        .with_operators(&both)
        .with_operators(&[(ANCESTOR, "@>", "ltree")]);
    x.gist_class("gist__ltree_ops", "ltree[]", &LABELS)
        .with_key_type("ltree_gist")
        .with_operators(&both)
        .with_operators(&[(WORDS, "@", "ltxtquery"), (ANY_PATTERN, "?", "lquery[]")]);
}

/// Declares an operator and its commutator. Each also gets a variant with the prefix `^` that does not use an index.
fn define_match_operators<const TEST: i16>(
    x: &mut Definition,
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

fn define_first_match_operator<const TEST: i16>(x: &mut Definition, name: &str, right: &str, operator: &str) {
    x.function(
        &format!("{name}(ltree[], {right}) ltree"),
        scalar!(|paths: &Datum, query: &Datum| first_match(TEST, paths, query)?.cloned()),
    )
    .operator(operator);
}

/// Returns the elements of an array, or a scalar value as a slice of one element.
pub(super) fn elements(value: &Datum) -> PgResult<&[Datum]> {
    match value {
        Datum::Array(array) if array.ndim() > 1 => {
            Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional"))
        }
        Datum::Array(array) => without_nulls(array),
        single => Ok(std::slice::from_ref(single)),
    }
}

/// A condition that a path is tested against.
enum Query<'a> {
    AncestorOf(Path<'a>),
    DescendantOf(Path<'a>),
    Words(TextQuery<'a>),
    Pattern(Lquery<'a>),
}

impl<'a> Query<'a> {
    fn parse(test: i16, query: &'a Datum) -> PgResult<Self> {
        match test {
            ANCESTOR => Path::from_datum(query).map(Query::AncestorOf),
            DESCENDANT => Path::from_datum(query).map(Query::DescendantOf),
            WORDS => TextQuery::from_datum(query).map(Query::Words),
            _ => Lquery::from_datum(query).map(Query::Pattern),
        }
    }

    fn matches(&self, path: &Path) -> PgResult<bool> {
        match self {
            Query::AncestorOf(other) => Ok(other.0.starts_with(&path.0)),
            Query::DescendantOf(other) => Ok(path.0.starts_with(&other.0)),
            Query::Words(words) => words.evaluate(|word| {
                interrupts::check().map(|()| path.0.iter().any(|label| word.matches(label)))
            }),
            Query::Pattern(pattern) => pattern.matches(path),
        }
    }
}

/// Returns the first of `paths` that matches any of `queries` under the strategy `test`. Each path and each query is
/// parsed only once.
fn first_match<'a>(test: i16, paths: &'a Datum, queries: &Datum) -> PgResult<Option<&'a Datum>> {
    let (mut unread, paths, mut read) = (elements(queries)?.iter(), elements(paths)?, Vec::<Query>::new());
    for value in paths {
        let path = Path::from_datum(value)?;
        if interrupts::any(&read, |query| query.matches(&path))? {
            return Ok(Some(value));
        }
        for query in unread.by_ref() {
            let query = Query::parse(test, query)?;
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

fn search(query: &Datum, strategy: i16) -> PgResult<(Search, Vec<u8>)> {
    Ok(match strategy {
        ANCESTOR => (Search::PrefixOf, sort_key(text_of(query)?)),
        DESCENDANT => (Search::StartingWith, sort_key(text_of(query)?)),
        _ => {
            let leading: Vec<&str> =
                Lquery::from_datum(query)?.0.iter().map_while(Level::exact_label).collect();
            (Search::StartingWith, sort_key(&leading.join(".")))
        }
    })
}

fn value_terms(paths: &Datum) -> PgResult<Vec<Term>> {
    let mut labels = Vec::new();
    for path in elements(paths)? {
        labels.extend(Path::from_datum(path)?.0.into_iter().map(Term::from));
    }
    Ok(labels)
}

fn query_condition(query: &Datum, strategy: i16, _: &dyn Env) -> PgResult<TermCondition> {
    let of_pattern = |pattern| {
        Ok(TermCondition::all(
            Lquery::from_datum(pattern)?.0.iter().filter_map(Level::exact_label).map(Term::from).collect(),
        ))
    };
    Ok(match strategy {
        ..=ANCESTOR => TermCondition::all(Vec::new()),
        DESCENDANT => TermCondition::all(value_terms(query)?),
        WORDS => TextQuery::from_datum(query)?.index_condition(|word| word.exact_label().map(Term::from)),
        _ => TermCondition::any_of(elements(query)?.iter().map(of_pattern).collect::<PgResult<_>>()?),
    })
}
