//! The GIN operator class `array_ops`. It indexes one key per element, and an empty key for an array without elements.

use super::{GinClass, GinQuery, unknown_strategy_error};
use crate::{Datum, Env, key};
use redoubt_error::PgResult;

const OVERLAPS_STRATEGY: i16 = 1;
const CONTAINS_STRATEGY: i16 = 2;
const CONTAINED_STRATEGY: i16 = 3;
const EQUALS_STRATEGY: i16 = 4;

#[derive(Debug)]
pub(super) struct ArrayOps;

impl GinClass for ArrayOps {
    fn extract_keys(&self, value: &Datum, keys: &mut Vec<Vec<u8>>) -> PgResult<()> {
        let elements = element_keys(value)?;
        if elements.is_empty() {
            keys.push(Vec::new());
        }
        keys.extend(elements);
        Ok(())
    }

    fn extract_query(&self, value: &Datum, strategy: i16, _: &dyn Env) -> PgResult<GinQuery> {
        let elements = element_keys(value)?.into_iter().map(GinQuery::Key);
        let empty = GinQuery::Key(Vec::new());
        Ok(match strategy {
            OVERLAPS_STRATEGY => GinQuery::or(elements),
            CONTAINED_STRATEGY => GinQuery::or(elements.chain([empty])),
            EQUALS_STRATEGY if elements.len() == 0 => empty,
            CONTAINS_STRATEGY | EQUALS_STRATEGY => GinQuery::and(elements),
            other => return Err(unknown_strategy_error(other)),
        })
    }

    /// Equal keys mean equal elements, except that NULL has a key and equals nothing.
    fn needs_no_recheck(&self, value: &Datum, strategy: i16) -> bool {
        matches!(strategy, OVERLAPS_STRATEGY | CONTAINS_STRATEGY)
            && matches!(value, Datum::Array(array) if !array.elems.iter().any(Datum::is_null))
    }
}

fn element_keys(value: &Datum) -> PgResult<Vec<Vec<u8>>> {
    let Datum::Array(array) = value else { return Err(value.type_mismatch_error("an array")) };
    let key_of = |element| {
        let mut bytes = Vec::new();
        key::encode(array.elem_type, element, false, false, &mut bytes).map(|()| bytes)
    };
    array.elems.iter().map(key_of).collect()
}
