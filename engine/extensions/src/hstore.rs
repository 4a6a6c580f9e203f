//! The `hstore` extension: sets of key/value pairs, where both are text.

mod convert;
mod value;

use crate::Extension;
use crate::calls::{build_array, build_rows, key_value_rows, scalar};
use crate::definition::ExtensionDefinition;
use crate::index::terms::{GinKey, GinKeyCondition, GinKeyOperatorClass};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{ExtensionType, FromDatum, IntoDatum, TextSubscriptHandler, arg};
use redoubt_functions::{ArrayValue, Datum, Env, ScalarFn, types};
use rustc_hash::FxHashSet;
use value::Hstore;

pub(crate) const EXTENSION: Extension = Extension {
    name: "hstore",
    version: "1.8",
    comment: "sets of keys with values",
    trusted: true,
    define_objects,
};

static HSTORE: ExtensionType = ExtensionType {
    name: "hstore",
    io: value::IO_FUNCTIONS,
    to_json: Some(|value, env| convert::to_json(&Hstore::from_datum(value)?, false, env)),
    subscript_handler: Some(TextSubscriptHandler {
        fetch: |value, key| Hstore::from_datum(value)?.get(key).into_datum(),
        assign: assign_subscript,
    }),
};

static INDEX_GIN_KEY_CLASS: GinKeyOperatorClass =
    GinKeyOperatorClass { extract_value: hstore_gin_keys, extract_query: query_condition };

const CONTAINS_STRATEGY: i16 = 7;
const HAS_KEY_STRATEGY: i16 = 9;
const HAS_ANY_KEY_STRATEGY: i16 = 10;
const HAS_ALL_KEYS_STRATEGY: i16 = 11;
const INDEXED_OPERATORS: &[(i16, &str, &str)] = &[
    (CONTAINS_STRATEGY, "@>", "hstore"),
    (HAS_KEY_STRATEGY, "?", "text"),
    (HAS_ANY_KEY_STRATEGY, "?|", "text[]"),
    (HAS_ALL_KEYS_STRATEGY, "?&", "text[]"),
];

fn define_objects(x: &mut ExtensionDefinition) {
    x.base_type(&HSTORE);
    x.placeholder_key_type("ghstore");
    x.define_equality_operators("hstore");
    x.define_btree_opclass("btree_hstore_ops", "hstore", "hstore", ["#<#", "#<=#", "=", "#>=#", "#>#"]);
    x.define_hash_opclass("hash_hstore_ops", "hstore", "hstore_hash");
    x.gin_class("gin_hstore_ops", "hstore", &INDEX_GIN_KEY_CLASS)
        .with_key_type("text")
        .with_operators(INDEXED_OPERATORS);
    x.gist_class("gist_hstore_ops", "hstore", &INDEX_GIN_KEY_CLASS)
        .with_key_type("ghstore")
        .with_operators(INDEXED_OPERATORS);
    define_predicates(x);
    define_accessors(x);
    convert::define_objects(x);
}

fn define_predicates(x: &mut ExtensionDefinition) {
    let exists: ScalarFn = scalar!(|h: Hstore, key: &str| h.get(key).is_some());
    x.function("exist(hstore, text) bool", exists).define_operator("?");
    x.function("isexists(hstore, text) bool", exists);
    let defined: ScalarFn = scalar!(|h: Hstore, key: &str| h.get(key).flatten().is_some());
    x.function("defined(hstore, text) bool", defined);
    x.function("isdefined(hstore, text) bool", defined);
    x.function(
        "exists_any(hstore, text[]) bool",
        scalar!(|h: Hstore, list: &ArrayValue| keys_in_array(list).any(|key| h.get(key).is_some())),
    )
    .define_operator("?|");
    x.function(
        "exists_all(hstore, text[]) bool",
        scalar!(|h: Hstore, list: &ArrayValue| keys_in_array(list).all(|key| h.get(key).is_some())),
    )
    .define_operator("?&");
    x.function(
        "hs_contains(hstore, hstore) bool",
        scalar!(|a: Hstore, b: Hstore| b.pairs().all(|pair| a.contains_pair(pair))),
    )
    .operator_with_commutator("@>", "<@");
    x.function(
        "hs_contained(hstore, hstore) bool",
        scalar!(|a: Hstore, b: Hstore| a.pairs().all(|pair| b.contains_pair(pair))),
    )
    .operator_with_commutator("<@", "@>");
}

fn define_accessors(x: &mut ExtensionDefinition) {
    x.function("fetchval(hstore, text) text", scalar!(|h: Hstore, key: &str| h.get(key)))
        .define_operator("->");
    x.function(
        "slice_array(hstore, text[]) text[]",
        scalar!(|h: Hstore, list: &ArrayValue| values_for_keys(&h, list)),
    )
    .define_operator("->");
    x.function(
        "slice(hstore, text[]) hstore",
        scalar!(|h: Hstore, list: &ArrayValue| filter_by_keys(&h, list, true)),
    );
    x.function(
        "delete(hstore, text) hstore",
        scalar!(|h: Hstore, key: &str| Hstore::new(h.pairs().filter(|pair| pair.0 != key))),
    )
    .define_operator("-");
    x.function(
        "delete(hstore, text[]) hstore",
        scalar!(|h: Hstore, list: &ArrayValue| filter_by_keys(&h, list, false)),
    )
    .define_operator("-");
    x.function(
        "delete(hstore, hstore) hstore",
        scalar!(|a: Hstore, b: Hstore| Hstore::new(a.pairs().filter(|pair| !b.contains_pair(*pair)))),
    )
    .define_operator("-");
    x.function(
        "hs_concat(hstore, hstore) hstore",
        scalar!(|a: Hstore, b: Hstore| Hstore::new(b.pairs().chain(a.pairs()))),
    )
    .define_operator("||");
    x.function(
        "akeys(hstore) text[]",
        scalar!(|h: Hstore| build_array(types::TEXT, h.pairs().map(|pair| pair.0))),
    );
    x.function(
        "avals(hstore) text[]",
        scalar!(|h: Hstore| build_array(types::TEXT, h.pairs().map(|pair| pair.1))),
    );
    x.set_returning_function("skeys(hstore) setof text", |_, args| {
        build_rows(arg::<Hstore>(args, 0)?.pairs().map(|pair| pair.0))
    });
    x.set_returning_function("svals(hstore) setof text", |_, args| {
        build_rows(arg::<Hstore>(args, 0)?.pairs().map(|pair| pair.1))
    });
    x.set_returning_function("each(hs hstore, out key text, out value text) setof record", |_, args| {
        key_value_rows(arg::<Hstore>(args, 0)?.pairs())
    });
}

/// Returns the keys listed in an array, skipping NULLs.
fn keys_in_array(list: &ArrayValue) -> impl Iterator<Item = &str> {
    list.elems.iter().filter_map(|key| key.as_str().ok())
}

/// Returns the pairs whose keys are in `list` if `listed` is true, and the other pairs if it is false.
fn filter_by_keys<'a>(hstore: &Hstore<'a>, list: &ArrayValue, listed: bool) -> Hstore<'a> {
    let keys: FxHashSet<&str> = keys_in_array(list).collect();
    Hstore::new(hstore.pairs().filter(|pair| keys.contains(pair.0) == listed))
}

fn values_for_keys(hstore: &Hstore, list: &ArrayValue) -> PgResult<ArrayValue> {
    let values = build_array(types::TEXT, list.elems.iter().map(|key| hstore.get(key.as_str().ok()?)))?;
    Ok(ArrayValue { dims: list.dims.clone(), ..values })
}

fn assign_subscript(old: &Datum, key: &Datum, value: &Datum) -> PgResult<Datum> {
    if key.is_null() {
        return Err(PgError::new(
            code::NULL_VALUE_NOT_ALLOWED,
            "hstore subscript in assignment must not be null",
        ));
    }
    let old = Option::<Hstore>::from_datum(old)?.unwrap_or_default();
    Hstore::new([(key.as_str()?, FromDatum::from_datum(value)?)].into_iter().chain(old.pairs())).into_datum()
}

/// Returns the index terms of an `hstore`. Each pair yields two: the key alone, and the key and value separated by a
/// zero byte.
fn hstore_gin_keys(value: &Datum) -> PgResult<Vec<GinKey>> {
    let gin_keys =
        |(key, value): (&str, Option<&str>)| [key.into(), [key, value.unwrap_or("")].join("\0").into()];
    Ok(Hstore::from_datum(value)?.pairs().flat_map(gin_keys).collect())
}

fn query_condition(value: &Datum, strategy: i16, _: &dyn Env) -> PgResult<GinKeyCondition> {
    let listed = || value.as_array().map(|list| keys_in_array(&list).map(GinKey::from).collect());
    Ok(match strategy {
        HAS_KEY_STRATEGY => GinKeyCondition::all(vec![value.as_str()?.into()]),
        HAS_ANY_KEY_STRATEGY => GinKeyCondition::any(listed()?),
        HAS_ALL_KEYS_STRATEGY => GinKeyCondition::all(listed()?),
        _ => GinKeyCondition::all(hstore_gin_keys(value)?.into_iter().skip(1).step_by(2).collect()),
    })
}
