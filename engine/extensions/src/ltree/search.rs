//! The search operators on `ltree` and `ltree[]`, and their GiST operator classes.

use super::pattern::{Level, Lquery, TextQuery};
use super::{Path, sort_key, text_of};
use crate::calls::{push, scalar, without_nulls};
use crate::definition::{COMPARISONS, Definition};
use crate::index::bounds::{Bounds, Search};
use crate::index::terms::{Need, Term, Terms};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{Datum, Env, interrupts};

const ANCESTOR: i16 = 10;
const DESCENDANT: i16 = 11;
const PATTERN: i16 = 12;
const WORDS: i16 = 14;
const ANY_PATTERN: i16 = 16;

static PATHS: Bounds = Bounds {
    ordered: |path| text_of(path).map(sort_key),
    search,
    keeps_values: false,
    apart: None,
    terms: Some(&LABELS),
};
static LABELS: Terms = Terms { of_value, of_query };

pub(super) fn define(x: &mut Definition) {
    define_test::<ANCESTOR>(x, "ltree_isparent", "ltree_risparent", ["ltree", "ltree"], ["@>", "<@"]);
    define_test::<ANCESTOR>(x, "_ltree_isparent", "_ltree_r_isparent", ["ltree[]", "ltree"], ["@>", "<@"]);
    define_test::<DESCENDANT>(
        x,
        "_ltree_risparent",
        "_ltree_r_risparent",
        ["ltree[]", "ltree"],
        ["<@", "@>"],
    );
    define_test::<PATTERN>(x, "ltq_regex", "ltq_rregex", ["ltree", "lquery"], ["~", "~"]);
    define_test::<PATTERN>(x, "_ltq_regex", "_ltq_rregex", ["ltree[]", "lquery"], ["~", "~"]);
    define_test::<PATTERN>(x, "lt_q_regex", "lt_q_rregex", ["ltree", "lquery[]"], ["?", "?"]);
    define_test::<PATTERN>(x, "_lt_q_regex", "_lt_q_rregex", ["ltree[]", "lquery[]"], ["?", "?"]);
    define_test::<WORDS>(x, "ltxtq_exec", "ltxtq_rexec", ["ltree", "ltxtquery"], ["@", "@"]);
    define_test::<WORDS>(x, "_ltxtq_exec", "_ltxtq_rexec", ["ltree[]", "ltxtquery"], ["@", "@"]);
    define_first::<ANCESTOR>(x, "_ltree_extract_isparent", "ltree", "?@>");
    define_first::<DESCENDANT>(x, "_ltree_extract_risparent", "ltree", "?<@");
    define_first::<PATTERN>(x, "_ltq_extract_regex", "lquery", "?~");
    define_first::<WORDS>(x, "_ltxtq_extract_exec", "ltxtquery", "?@");
    let both = [(DESCENDANT, "<@", "ltree"), (PATTERN, "~", "lquery")];
    x.key_type("ltree_gist");
    x.gist_class("gist_ltree_ops", "ltree", &PATHS)
        .storing("ltree_gist")
        .numbered(&COMPARISONS)
        .with(&both)
        .with(&[(ANCESTOR, "@>", "ltree")]);
    x.gist_class("gist__ltree_ops", "ltree[]", &LABELS)
        .storing("ltree_gist")
        .with(&both)
        .with(&[(WORDS, "@", "ltxtquery"), (ANY_PATTERN, "?", "lquery[]")]);
}

/// Declares an operator and its commutator. Each also gets a variant with the prefix `^` that does not use an index.
fn define_test<const TEST: i16>(
    x: &mut Definition,
    name: &str,
    reversed: &str,
    [left, right]: [&str; 2],
    [operator, commutator]: [&str; 2],
) {
    let twins = [format!("^{operator}"), format!("^{commutator}")];
    x.function(
        &format!("{name}({left}, {right}) bool"),
        scalar!(|paths: &Datum, queries: &Datum| first(TEST, paths, queries)?.is_some()),
    )
    .commuting(operator, commutator)
    .commuting(&twins[0], &twins[1]);
    x.function(
        &format!("{reversed}({right}, {left}) bool"),
        scalar!(|queries: &Datum, paths: &Datum| first(TEST, paths, queries)?.is_some()),
    )
    .commuting(commutator, operator)
    .commuting(&twins[1], &twins[0]);
}

fn define_first<const TEST: i16>(x: &mut Definition, name: &str, right: &str, operator: &str) {
    x.function(
        &format!("{name}(ltree[], {right}) ltree"),
        scalar!(|paths: &Datum, query: &Datum| first(TEST, paths, query)?.cloned()),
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
    fn read(test: i16, query: &'a Datum) -> PgResult<Self> {
        match test {
            ANCESTOR => Path::from_datum(query).map(Query::AncestorOf),
            DESCENDANT => Path::from_datum(query).map(Query::DescendantOf),
            WORDS => TextQuery::from_datum(query).map(Query::Words),
            _ => Lquery::from_datum(query).map(Query::Pattern),
        }
    }

    fn admits(&self, path: &Path) -> PgResult<bool> {
        match self {
            Query::AncestorOf(other) => Ok(other.0.starts_with(&path.0)),
            Query::DescendantOf(other) => Ok(path.0.starts_with(&other.0)),
            Query::Words(words) => words
                .holds(|word| interrupts::check().map(|()| path.0.iter().any(|label| word.matches(label)))),
            Query::Pattern(pattern) => pattern.matches(path),
        }
    }
}

/// Returns the first of `paths` that matches any of `queries` under the strategy `test`. Each path and each query is
/// parsed only once.
fn first<'a>(test: i16, paths: &'a Datum, queries: &Datum) -> PgResult<Option<&'a Datum>> {
    let (mut unread, paths, mut read) = (elements(queries)?.iter(), elements(paths)?, Vec::<Query>::new());
    for value in paths {
        let path = Path::from_datum(value)?;
        if interrupts::any(&read, |query| query.admits(&path))? {
            return Ok(Some(value));
        }
        for query in unread.by_ref() {
            let query = Query::read(test, query)?;
            if query.admits(&path)? {
                return Ok(Some(value));
            }
            if paths.len() > 1 {
                push(&mut read, query)?;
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
            let leading: Vec<&str> = Lquery::from_datum(query)?.0.iter().map_while(Level::exact).collect();
            (Search::StartingWith, sort_key(&leading.join(".")))
        }
    })
}

fn of_value(paths: &Datum) -> PgResult<Vec<Term>> {
    let mut labels = Vec::new();
    for path in elements(paths)? {
        labels.extend(Path::from_datum(path)?.0.into_iter().map(Term::from));
    }
    Ok(labels)
}

fn of_query(query: &Datum, strategy: i16, _: &dyn Env) -> PgResult<Need> {
    let of_pattern = |pattern| {
        Ok(Need::all(
            Lquery::from_datum(pattern)?.0.iter().filter_map(Level::exact).map(Term::from).collect(),
        ))
    };
    Ok(match strategy {
        ..=ANCESTOR => Need::all(Vec::new()),
        DESCENDANT => Need::all(of_value(query)?),
        WORDS => TextQuery::from_datum(query)?.need(|word| word.exact().map(Term::from)),
        _ => Need::either(elements(query)?.iter().map(of_pattern).collect::<PgResult<_>>()?),
    })
}
