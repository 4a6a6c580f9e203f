//! Comparing and hashing key values.

use crate::exec::Exec;
use crate::interpret::is_true;
use redoubt_error::PgResult;
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::key::{PrefixBuilder, SortKeyPrefix};
use redoubt_functions::{Datum, compare, types};
use redoubt_plan::node::{KeyEquality, SortKey};
use rustc_hash::FxHasher;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// Whether two key values belong to the same group. Two NULLs count as equal.
#[inline]
pub(crate) fn is_same_group_key(
    x: &Exec<'_>,
    equality: &KeyEquality,
    left: &Datum,
    right: &Datum,
) -> PgResult<bool> {
    match (left, right) {
        (Datum::Null, Datum::Null) => Ok(true),
        (Datum::Null, _) | (_, Datum::Null) => Ok(false),
        _ => equal_values(x, equality, left, right),
    }
}

/// Whether two non-NULL values are equal.
#[inline]
pub(crate) fn equal_values(
    x: &Exec<'_>,
    equality: &KeyEquality,
    left: &Datum,
    right: &Datum,
) -> PgResult<bool> {
    if equality.function.is_none()
        && let Some(left) = NormalizedKey::from_datum(equality.built_in_order(), left)
        && let Some(right) = NormalizedKey::from_datum(equality.built_in_order(), right)
    {
        return Ok(left == right);
    }
    equal_slow_path(x, equality, left, right)
}

/// A key in a normalised form in which equal values are identical. Its hash equals [`compare::hash`] of the value.
#[derive(PartialEq, Eq)]
enum NormalizedKey<'d> {
    Integer(i64),
    Text(&'d str),
    Uuid(&'d [u8; 16]),
}

impl<'d> NormalizedKey<'d> {
    /// Returns a value's normalised form if it can be read directly from the datum, or `None` if it would have to be
    /// computed.
    #[inline(always)]
    fn from_datum(order: ValueOrder, value: &'d Datum) -> Option<Self> {
        Some(match value {
            Datum::Int2(value) => Self::Integer((*value).into()),
            Datum::Int4(value) => Self::Integer((*value).into()),
            Datum::Int8(value) | Datum::Timestamp(value) | Datum::TimestampTz(value) => Self::Integer(*value),
            Datum::Date(value) => Self::Integer(value.cast_unsigned().into()),
            Datum::Uuid(value) => Self::Uuid(value),
            Datum::Text(text) if order.collator.is_none() && order.type_oid != types::BPCHAR => {
                Self::Text(text)
            }
            _ => return None,
        })
    }

    #[inline(always)]
    fn hash_into(self, hasher: &mut FxHasher) {
        match self {
            Self::Integer(value) => hasher.write_i64(value),
            Self::Text(text) => text.hash(hasher),
            Self::Uuid(bytes) => hasher.write(bytes),
        }
    }
}

#[inline(never)]
fn equal_slow_path(x: &Exec<'_>, equality: &KeyEquality, left: &Datum, right: &Datum) -> PgResult<bool> {
    match &equality.function {
        None => equality.built_in_order().equal_with_env(x.ctx.env, left, right),
        Some((function, site)) => {
            Ok(is_true(&function(&x.call_context(*site), &[left.clone(), right.clone()])?))
        }
    }
}

/// Whether two key lists are indistinguishable by any operator. Also returns false if that cannot be determined
/// cheaply.
pub(crate) fn are_identical(left: &[Datum], right: &[Datum]) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_identical(left, right))
}

/// Like [`are_identical`], for single values. It is false for NULLs.
#[inline(always)]
fn is_identical(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Int2(left), Datum::Int2(right)) => left == right,
        (Datum::Int4(left), Datum::Int4(right)) | (Datum::Date(left), Datum::Date(right)) => left == right,
        (Datum::Int8(left), Datum::Int8(right))
        | (Datum::Timestamp(left), Datum::Timestamp(right))
        | (Datum::TimestampTz(left), Datum::TimestampTz(right)) => left == right,
        (Datum::Bool(left), Datum::Bool(right)) => left == right,
        (Datum::Text(left), Datum::Text(right)) => compare::eq_bytes(left.as_bytes(), right.as_bytes()),
        (Datum::Uuid(left), Datum::Uuid(right)) => left == right,
        _ => false,
    }
}

/// A fast test for keys that are probably equal, because their hashes are. If it returns false, the keys may still be
/// equal, and the caller must compare them in full.
#[inline(always)]
pub(crate) fn is_certainly_equal(equality: &KeyEquality, left: &Datum, right: &Datum) -> bool {
    equality.function.is_none() && is_identical(left, right)
}

/// Compares two values by one key of a sort order.
#[inline]
pub(crate) fn compare_key(x: &Exec<'_>, key: &SortKey, left: &Datum, right: &Datum) -> PgResult<Ordering> {
    let order = match (left.is_null(), right.is_null()) {
        (true, true) => return Ok(Ordering::Equal),
        (true, false) => return Ok(if key.nulls_first { Ordering::Less } else { Ordering::Greater }),
        (false, true) => return Ok(if key.nulls_first { Ordering::Greater } else { Ordering::Less }),
        (false, false) => match &key.less_function {
            None => ValueOrder { type_oid: key.type_oid, collator: key.collator }
                .compare_with_env(x.ctx.env, left, right)?,
            Some((less, site)) => {
                let context = x.call_context(*site);
                if is_true(&less(&context, &[left.clone(), right.clone()])?) {
                    Ordering::Less
                } else if is_true(&less(&context, &[right.clone(), left.clone()])?) {
                    Ordering::Greater
                } else {
                    Ordering::Equal
                }
            }
        },
    };
    Ok(if key.descending { order.reverse() } else { order })
}

/// Returns a prefix of the normalised sort key of the row in the slots.
pub(crate) fn sort_prefix(x: &Exec<'_>, keys: &[SortKey]) -> SortKeyPrefix {
    let mut prefix = PrefixBuilder::default();
    let is_whole = keys.iter().all(|key| match (&key.less_function, key.collator) {
        (Some(_), _) => false,
        (None, None) => prefix.push(key.type_oid, x.get(key.slot), key.descending, key.nulls_first),
        (None, collator) => {
            let order = ValueOrder { type_oid: key.type_oid, collator };
            prefix.push_collated(order, x.get(key.slot), key.descending, key.nulls_first);
            false
        }
    });
    prefix.finish(is_whole)
}

/// Hashes key values, each given with its type. Equal integers of different widths get the same hash.
pub(crate) fn hash_keys<'d>(keys: impl Iterator<Item = (u32, &'d Datum)>) -> u64 {
    let mut hasher = FxHasher::default();
    for (type_oid, value) in keys {
        compare::hash(type_oid, value, &mut hasher);
    }
    finish_hash(&hasher)
}

/// Like [`hash_keys`], for keys that are compared under collations.
#[inline(always)]
pub(crate) fn hash_collated<'d>(
    x: &Exec<'_>,
    keys: impl Iterator<Item = (ValueOrder, &'d Datum)>,
) -> PgResult<u64> {
    let mut hasher = FxHasher::default();
    for (order, value) in keys {
        match NormalizedKey::from_datum(order, value) {
            Some(key) => key.hash_into(&mut hasher),
            None => hasher = hash_slow_path(x, order, value, hasher)?,
        }
    }
    Ok(finish_hash(&hasher))
}

/// Takes and returns the hasher by value, so that the caller can keep it in a register.
#[inline(never)]
fn hash_slow_path(
    x: &Exec<'_>,
    order: ValueOrder,
    value: &Datum,
    mut hasher: FxHasher,
) -> PgResult<FxHasher> {
    compare::hash(order.type_oid, &*order.hashable_form(x.ctx.env, value)?, &mut hasher);
    Ok(hasher)
}

#[inline(always)]
fn finish_hash(hasher: &FxHasher) -> u64 {
    // The hash table uses the top bits, which a multiplicative hash mixes poorly for small numbers.
    let hash = hasher.finish();
    hash ^ (hash >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalized_keys_hash_and_compare_like_their_values() {
        let check = |type_oid, values: [Datum; 2]| {
            let key = |value| {
                NormalizedKey::from_datum(ValueOrder::by_code_point(type_oid), value).expect("it has one")
            };
            assert!(key(&values[0]) != key(&values[1]));
            for value in &values {
                let mut hasher = FxHasher::default();
                key(value).hash_into(&mut hasher);
                assert_eq!(finish_hash(&hasher), hash_keys([(type_oid, value)].into_iter()));
            }
        };
        check(types::INT2, [-1, 1].map(Datum::Int2));
        check(types::INT4, [-1, 1].map(Datum::Int4));
        check(types::DATE, [-1, 1].map(Datum::Date));
        check(types::TIMESTAMP, [-1, 1].map(Datum::Timestamp));
        check(types::UUID, [[0; 16], [1; 16]].map(Datum::Uuid));
        check(types::TEXT, ["a", "a "].map(Datum::text));
        assert!(
            NormalizedKey::from_datum(ValueOrder::by_code_point(types::BPCHAR), &Datum::text("a ")).is_none()
        );
    }
}
