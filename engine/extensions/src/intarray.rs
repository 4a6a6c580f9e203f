//! The `intarray` extension: integer arrays without NULLs, treated as lists or as sets. A `query_int` is stored as
//! text.

use crate::Extension;
use crate::boolean_query::BooleanQuery;
use crate::calls::{
    build_array, decode_stored_text, invalid_parameter_error, non_null_elements, scalar, syntax_error,
};
use crate::definition::ExtensionDefinition;
use crate::index::terms::{GinKey, GinKeyCondition, GinKeyOperatorClass};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{ExtensionType, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{ArrayValue, Datum, Env, types};

pub(crate) const EXTENSION: Extension = Extension {
    name: "intarray",
    version: "1.5",
    comment: "arrays of integers as sets",
    trusted: true,
    define_objects,
};

static QUERY_INT: ExtensionType = ExtensionType {
    name: "query_int",
    io: TypeIo {
        input: |text, _, _| Datum::from_extension_bytes(parse_query(text)?.to_string().as_bytes(), &[]),
        output: |value, _, out| value.as_extension().map(|(text, _)| out.extend(text)),
        recv: |_, _, _| Err(PgError::unsupported("the binary form of query_int")),
        send: |_, _, _| Err(PgError::unsupported("the binary form of query_int")),
    },
    subscript_handler: None,
    to_json: None,
};

static INDEX_GIN_KEY_CLASS: GinKeyOperatorClass =
    GinKeyOperatorClass { extract_value: value_gin_keys, extract_query: query_condition };

const OVERLAPS_STRATEGY: i16 = 3;
const MATCHES_STRATEGY: i16 = 20;
const INDEXED_OPERATORS: &[(i16, &str, &str)] = &[
    (OVERLAPS_STRATEGY, "&&", "int4[]"),
    (6, "=", "anyarray"),
    (7, "@>", "int4[]"),
    (MATCHES_STRATEGY, "@@", "query_int"),
];

type QueryInt = BooleanQuery<i32>;

/// An array's elements in their original order.
struct IntList(Vec<i32>);

/// An array's elements, sorted and without duplicates.
struct Set(Vec<i32>);

fn define_objects(x: &mut ExtensionDefinition) {
    x.base_type(&QUERY_INT).storage = 'p';
    x.placeholder_key_type("intbig_gkey");
    x.function(
        "boolop(int4[], query_int) bool",
        scalar!(|set: Set, query: QueryInt| query.evaluate(|n| Ok(set.contains(n)))),
    )
    .operator_with_commutator("@@", "~~");
    x.function(
        "rboolop(query_int, int4[]) bool",
        scalar!(|query: QueryInt, set: Set| query.evaluate(|n| Ok(set.contains(n)))),
    )
    .operator_with_commutator("~~", "@@");
    define_set_operators(x);
    define_array_functions(x);
    x.gin_class("gin__int_ops", "int4[]", &INDEX_GIN_KEY_CLASS)
        .with_key_type("int4")
        .mark_non_default()
        .with_operators(INDEXED_OPERATORS);
    x.gist_class("gist__int_ops", "int4[]", &INDEX_GIN_KEY_CLASS).with_operators(INDEXED_OPERATORS);
    x.gist_class("gist__intbig_ops", "int4[]", &INDEX_GIN_KEY_CLASS)
        .with_key_type("intbig_gkey")
        .mark_non_default()
        .with_operators(INDEXED_OPERATORS);
}

fn define_set_operators(x: &mut ExtensionDefinition) {
    x.function(
        "_int_contains(int4[], int4[]) bool",
        scalar!(|a: Set, b: IntList| b.0.iter().all(|n| a.contains(n))),
    )
    .operator_with_commutator("@>", "<@");
    x.function(
        "_int_contained(int4[], int4[]) bool",
        scalar!(|a: IntList, b: Set| a.0.iter().all(|n| b.contains(n))),
    )
    .operator_with_commutator("<@", "@>");
    x.function(
        "_int_overlap(int4[], int4[]) bool",
        scalar!(|a: IntList, b: Set| a.0.iter().any(|n| b.contains(n))),
    )
    .operator_with_commutator("&&", "&&");
    x.function(
        "_int_same(int4[], int4[]) bool",
        scalar!(|a: IntList, b: IntList| sorted(a.0) == sorted(b.0)),
    );
    x.function(
        "_int_different(int4[], int4[]) bool",
        scalar!(|a: IntList, b: IntList| sorted(a.0) != sorted(b.0)),
    );
    x.function(
        "_int_union(int4[], int4[]) int4[]",
        scalar!(|a: IntList, b: IntList| uniq(sorted([a.0, b.0].concat()))),
    )
    .operator_with_commutator("|", "|");
    x.function(
        "intset_union_elem(int4[], int4) int4[]",
        scalar!(|a: IntList, n: i32| uniq(sorted([a.0, vec![n]].concat()))),
    )
    .define_operator("|");
    x.function(
        "_int_inter(int4[], int4[]) int4[]",
        scalar!(|a: Set, b: Set| retain_matching(a.0, |n| b.contains(n))),
    )
    .operator_with_commutator("&", "&");
    x.function(
        "intset_subtract(int4[], int4[]) int4[]",
        scalar!(|a: Set, b: Set| retain_matching(a.0, |n| !b.contains(n))),
    )
    .define_operator("-");
    x.function("intset(int4) int4[]", scalar!(|n: i32| IntList(vec![n])));
}

fn define_array_functions(x: &mut ExtensionDefinition) {
    x.function("icount(int4[]) int4", scalar!(|a: &ArrayValue| a.elems.len() as i32)).define_operator("#");
    x.function("sort(int4[], text) int4[]", scalar!(|a: &Datum, direction: &str| sort(a, direction)));
    x.function("sort(int4[]) int4[]", scalar!(|a: &Datum| sort(a, "asc")));
    x.function("sort_asc(int4[]) int4[]", scalar!(|a: &Datum| sort(a, "asc")));
    x.function("sort_desc(int4[]) int4[]", scalar!(|a: &Datum| sort(a, "desc")));
    x.function(
        "uniq(int4[]) int4[]",
        scalar!(|a: &Datum| array_with_same_bounds(a, uniq(IntList::from_datum(a)?.0))),
    );
    x.function(
        "idx(int4[], int4) int4",
        scalar!(|a: IntList, n: i32| a.0.iter().position(|m| *m == n).map_or(0, |at| at as i32 + 1)),
    )
    .define_operator("#");
    x.function(
        "subarray(int4[], int4, int4) int4[]",
        scalar!(|a: IntList, start: i32, len: i32| subarray(&a.0, start.into(), len.into())),
    );
    x.function(
        "subarray(int4[], int4) int4[]",
        scalar!(|a: IntList, start: i32| subarray(&a.0, start.into(), 0)),
    );
    x.function(
        "intarray_push_elem(int4[], int4) int4[]",
        scalar!(|a: IntList, n: i32| IntList([a.0, vec![n]].concat())),
    )
    .define_operator("+");
    x.function(
        "intarray_push_array(int4[], int4[]) int4[]",
        scalar!(|a: IntList, b: IntList| IntList([a.0, b.0].concat())),
    )
    .define_operator("+");
    x.function(
        "intarray_del_elem(int4[], int4) int4[]",
        scalar!(|a: &Datum, n: i32| array_with_same_bounds(
            a,
            retain_matching(IntList::from_datum(a)?.0, |m| *m != n)
        )),
    )
    .define_operator("-");
}

impl FromDatum<'_> for IntList {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        non_null_elements(&*datum.as_array()?)?
            .iter()
            .map(Datum::as_int4)
            .collect::<PgResult<_>>()
            .map(IntList)
    }
}

impl IntoDatum for IntList {
    fn into_datum(self) -> PgResult<Datum> {
        build_array(types::INT4, self.0).into_datum()
    }
}

impl FromDatum<'_> for Set {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        Ok(Set(uniq(sorted(IntList::from_datum(datum)?.0)).0))
    }
}

impl Set {
    fn contains(&self, number: &i32) -> bool {
        self.0.binary_search(number).is_ok()
    }
}

impl FromDatum<'_> for QueryInt {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        parse_query(decode_stored_text(datum.as_extension()?.0)?)
    }
}

fn parse_query(text: &str) -> PgResult<QueryInt> {
    BooleanQuery::parse(text, |rest| {
        let (number, rest) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(rest.len()));
        // As in PostgreSQL, numbers are parsed as in C: a leading 0 means octal.
        let radix = if number.trim_start_matches('-').starts_with('0') { 8 } else { 10 };
        Ok((i32::from_str_radix(number, radix).map_err(|_| syntax_error("syntax error"))?, rest))
    })
}

fn sorted(mut numbers: Vec<i32>) -> Vec<i32> {
    numbers.sort_unstable();
    numbers
}

fn uniq(mut numbers: Vec<i32>) -> IntList {
    numbers.dedup();
    IntList(numbers)
}

fn retain_matching(mut numbers: Vec<i32>, keep: impl Fn(&i32) -> bool) -> IntList {
    numbers.retain(keep);
    IntList(numbers)
}

/// Builds an array of the `new` elements with the same lower bounds as `old`. If the number of elements has changed,
/// they are all placed along the first dimension.
fn array_with_same_bounds(old: &Datum, new: IntList) -> PgResult<ArrayValue> {
    let old = old.as_array()?;
    let mut dims = old.dims.clone();
    if new.0.len() != old.elems.len() {
        dims.iter_mut().for_each(|dim| dim.len = 1);
        dims[0].len = new.0.len() as i32;
    }
    ArrayValue::with_dims(types::INT4, &dims, new.0.into_iter().map(Datum::Int4).collect())
}

fn sort(value: &Datum, direction: &str) -> PgResult<ArrayValue> {
    let mut numbers = sorted(IntList::from_datum(value)?.0);
    if direction.eq_ignore_ascii_case("desc") {
        numbers.reverse();
    } else if !direction.eq_ignore_ascii_case("asc") && numbers.len() > 1 {
        return Err(invalid_parameter_error("second parameter must be \"ASC\" or \"DESC\""));
    }
    array_with_same_bounds(value, IntList(numbers))
}

/// Implements `subarray`. A negative `start` counts from the end. If `len` is zero or negative, `-len` elements are
/// omitted from the end.
fn subarray(numbers: &[i32], start: i64, len: i64) -> IntList {
    let count = numbers.len() as i64;
    let start = if start < 0 { count + start } else { (start - 1).max(0) };
    let end = if len > 0 { start + len } else { count + len };
    IntList(numbers.get(start.max(0) as usize..end.clamp(0, count) as usize).unwrap_or_default().to_vec())
}

fn to_gin_key(number: &i32) -> GinKey {
    number.to_be_bytes().into()
}

fn value_gin_keys(value: &Datum) -> PgResult<Vec<GinKey>> {
    Ok(value
        .as_array()?
        .elems
        .iter()
        .filter_map(|elem| elem.as_int4().ok())
        .map(|n| to_gin_key(&n))
        .collect())
}

fn query_condition(value: &Datum, strategy: i16, _: &dyn Env) -> PgResult<GinKeyCondition> {
    Ok(match strategy {
        MATCHES_STRATEGY => QueryInt::from_datum(value)?.index_condition(|number| Some(to_gin_key(number))),
        OVERLAPS_STRATEGY => GinKeyCondition::any(value_gin_keys(value)?),
        _ => GinKeyCondition::all(value_gin_keys(value)?),
    })
}
