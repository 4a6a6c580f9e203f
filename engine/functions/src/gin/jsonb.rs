//! The GIN operator classes `jsonb_ops` and `jsonb_path_ops`.

use super::{GinClass, GinQuery, MAX_QUERY_DEPTH, unknown_strategy_error};
use crate::hash::{HashWidth, hash_bytes};
use crate::jsonb::Jsonb;
use crate::jsonpath::{BinaryOp, Step, StepChain, UnaryOp};
use crate::{Datum, Env};
use redoubt_error::PgResult;

const CONTAINS_STRATEGY: i16 = 7;
const EXISTS_STRATEGY: i16 = 9;
const EXISTS_ANY_STRATEGY: i16 = 10;
const EXISTS_ALL_STRATEGY: i16 = 11;
const PATH_EXISTS_STRATEGY: i16 = 15;
const PATH_MATCHES_STRATEGY: i16 = 16;

/// The tag byte that starts the index key of an object member's name.
const MEMBER_NAME_TAG: u8 = b'k';
const STRING_VALUE_TAG: u8 = b's';

/// The hash of the member names on the path to a value. Arrays along the path are ignored, so lax mode's array
/// unwrapping needs no special handling.
type PathHash = u64;
const ROOT_PATH_HASH: PathHash = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonbOps {
    /// `jsonb_ops`, which indexes a key for each member name and each scalar, at any depth.
    KeysAndValues,
    /// `jsonb_path_ops`, which indexes a key for each scalar: the hash of the scalar and its path.
    Paths,
}

impl GinClass for JsonbOps {
    fn extract_keys(&self, value: &Datum, keys: &mut Vec<Vec<u8>>) -> PgResult<()> {
        let Datum::Jsonb(document) = value else { return Err(value.type_mismatch_error("jsonb")) };
        let mut pending = vec![(document.root(), ROOT_PATH_HASH)];
        while let Some((value, path)) = pending.pop() {
            match value.view() {
                Jsonb::Array(items) => pending.extend(items.children().map(|item| (item, path))),
                Jsonb::Object(members) => {
                    for (name, member) in members.members() {
                        let name = name.as_str().unwrap_or_default();
                        keys.extend(self.member_name_key(name));
                        let is_hashed = *self == JsonbOps::Paths;
                        pending.push((
                            member,
                            if is_hashed { extend_path_hash(path, name.as_bytes()) } else { path },
                        ));
                    }
                }
                scalar => keys.extend(self.scalar_key(&scalar, Some(path))),
            }
        }
        Ok(())
    }

    fn extract_query(&self, value: &Datum, strategy: i16, _: &dyn Env) -> PgResult<GinQuery> {
        Ok(match (strategy, value) {
            (CONTAINS_STRATEGY, _) => {
                let mut keys = Vec::new();
                self.extract_keys(value, &mut keys)?;
                GinQuery::and(keys.into_iter().map(GinQuery::Key))
            }
            (EXISTS_STRATEGY, _) => exists_query(value)?,
            (EXISTS_ANY_STRATEGY | EXISTS_ALL_STRATEGY, Datum::Array(names)) => {
                let names = names.elems.iter().filter(|name| !name.is_null());
                let parts = names.map(exists_query).collect::<PgResult<Vec<_>>>()?;
                if strategy == EXISTS_ANY_STRATEGY { GinQuery::or(parts) } else { GinQuery::and(parts) }
            }
            (PATH_EXISTS_STRATEGY, Datum::JsonPath(path)) => {
                self.accessor_query(&path.expr, None, Some(ROOT_PATH_HASH), 0)
            }
            (PATH_MATCHES_STRATEGY, Datum::JsonPath(path)) => {
                self.predicate_query(&path.expr, Some(ROOT_PATH_HASH), 0)
            }
            (other, _) => return Err(unknown_strategy_error(other)),
        })
    }
}

impl JsonbOps {
    fn member_name_key(self, name: &str) -> Option<Vec<u8>> {
        (self == JsonbOps::KeysAndValues).then(|| tagged_key(MEMBER_NAME_TAG, name))
    }

    /// Returns a scalar's GIN key. Returns `None` for an array or object, or if the key must include the scalar's path
    /// (as in `jsonb_path_ops`) and the path is unknown.
    fn scalar_key(self, scalar: &Jsonb<'_>, path: Option<PathHash>) -> Option<Vec<u8>> {
        let key = match scalar {
            Jsonb::Null => vec![b'z'],
            Jsonb::Bool(value) => vec![if *value { b't' } else { b'f' }],
            Jsonb::String(text) => tagged_key(STRING_VALUE_TAG, text),
            Jsonb::Number(number) => {
                let mut key = Vec::with_capacity(16);
                key.push(b'n');
                number.encode_key(&mut key);
                key
            }
            Jsonb::Array(_) | Jsonb::Object(_) => return None,
        };
        match self {
            JsonbOps::KeysAndValues => Some(key),
            JsonbOps::Paths => Some(extend_path_hash(path?, &key).to_be_bytes().to_vec()),
        }
    }

    /// Returns the GIN keys that a document must have for a `jsonpath` predicate to be true. `current` is the hash of
    /// the path to the current item (`@`), or `None` after a wildcard, when that path is unknown.
    fn predicate_query(self, predicate: &StepChain, current: Option<PathHash>, depth: usize) -> GinQuery {
        let part = |chain| self.predicate_query(chain, current, depth + 1);
        let yields = |chain, scalar| self.accessor_query(chain, scalar, current, depth + 1);
        match &predicate.0[..] {
            _ if depth >= MAX_QUERY_DEPTH => GinQuery::All,
            [Step::Binary(BinaryOp::And, left, right)] => GinQuery::and([part(left), part(right)]),
            [Step::Binary(BinaryOp::Or, left, right)] => GinQuery::or([part(left), part(right)]),
            [Step::Binary(BinaryOp::Equal, left, right)] => {
                GinQuery::and([yields(left, literal_value(right)), yields(right, literal_value(left))])
            }
            [Step::Unary(UnaryOp::Exists, chain)] => yields(chain, None),
            _ => GinQuery::All,
        }
    }

    /// Returns the index keys that a document must have for a chain of `jsonpath` accessors to yield an item. If
    /// `scalar` is given, that item must equal it.
    fn accessor_query(
        self,
        chain: &StepChain,
        scalar: Option<Jsonb<'_>>,
        current: Option<PathHash>,
        depth: usize,
    ) -> GinQuery {
        let (mut path, steps) = match &chain.0[..] {
            [Step::Root, steps @ ..] => (Some(ROOT_PATH_HASH), steps),
            [Step::CurrentItem, steps @ ..] => (current, steps),
            _ => return GinQuery::All,
        };
        let mut needed = Vec::new();
        for step in steps {
            match step {
                Step::Key(name) => {
                    needed.extend(self.member_name_key(name).map(GinQuery::Key));
                    path = path.map(|path| extend_path_hash(path, name.as_bytes()));
                }
                Step::AnyElement | Step::Subscripts(_) => {}
                Step::AnyKey | Step::AnyDescendant { .. } => path = None,
                Step::Filter(predicate) => needed.push(self.predicate_query(predicate, path, depth + 1)),
                // An item method produces items that are not in the document.
                _ => return GinQuery::and(needed),
            }
        }
        needed.extend(scalar.and_then(|scalar| self.scalar_key(&scalar, path)).map(GinQuery::Key));
        GinQuery::and(needed)
    }
}

/// Returns the query for the `?` operator, which matches strings in an array as well as member names in an object.
fn exists_query(name: &Datum) -> PgResult<GinQuery> {
    let name = name.as_str()?;
    Ok(GinQuery::or([MEMBER_NAME_TAG, STRING_VALUE_TAG].map(|tag| GinQuery::Key(tagged_key(tag, name)))))
}

fn literal_value(chain: &StepChain) -> Option<Jsonb<'_>> {
    match &chain.0[..] {
        [Step::Null] => Some(Jsonb::Null),
        [Step::Bool(value)] => Some(Jsonb::Bool(*value)),
        [Step::Number(value)] => Some(Jsonb::Number(value.clone())),
        [Step::String(value)] => Some(Jsonb::String(value)),
        _ => None,
    }
}

fn tagged_key(tag: u8, text: &str) -> Vec<u8> {
    [&[tag], text.as_bytes()].concat()
}

fn extend_path_hash(path: PathHash, bytes: &[u8]) -> PathHash {
    hash_bytes(bytes, HashWidth::Bits64(path))
}
