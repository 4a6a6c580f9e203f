//! Evaluates `scalar op ANY|ALL (array)` for both executors. A long array that stays the same from row to row is
//! hashed.

use crate::keys::hash_keys;
use redoubt_error::PgResult;
use redoubt_functions::{ArrayValue, CallContext, Datum, Oid};
use redoubt_plan::program::ArrayOp;
use std::sync::Arc;

/// Arrays with fewer elements than this are searched linearly.
const MIN_ELEMENTS_TO_HASH: usize = 9;
/// The number of searches of the same array after which it is hashed.
const MIN_SEARCHES_TO_HASH: u32 = 8;

/// An index of an array's elements by hash.
#[derive(Debug)]
pub struct ElementSet {
    type_oid: Oid,
    /// The hash and index of each non-NULL element, sorted.
    hashes: Vec<(u64, usize)>,
    /// Where each bucket starts in `hashes`, and where the last ends. A bucket has the hashes with the same top bits.
    bucket_starts: Vec<u32>,
    /// The number of a hash's bits below those that choose its bucket.
    bucket_shift: u32,
}

impl ElementSet {
    /// Hashes the elements as values of this type. Returns `None` for a short array.
    pub fn new(type_oid: Oid, array: &ArrayValue) -> Option<ElementSet> {
        if array.elems.len() < MIN_ELEMENTS_TO_HASH {
            return None;
        }
        let present = array.elems.iter().enumerate().filter(|(_, element)| !element.is_null());
        let mut hashes: Vec<_> = present.map(|(at, element)| (hash_element(type_oid, element), at)).collect();
        hashes.sort_unstable();
        let bucket_bits = array.elems.len().ilog2() + 1;
        let bucket_shift = u64::BITS - bucket_bits;
        let mut bucket_starts = Vec::with_capacity((1 << bucket_bits) + 1);
        for ((hash, _), at) in hashes.iter().zip(0..) {
            bucket_starts.resize((hash >> bucket_shift) as usize + 1, at);
        }
        bucket_starts.resize((1 << bucket_bits) + 1, hashes.len() as u32);
        Some(ElementSet { type_oid, hashes, bucket_starts, bucket_shift })
    }

    /// Returns the indices of the elements that may equal a value.
    fn candidate_indices(&self, value: &Datum) -> impl Iterator<Item = usize> {
        let wanted = hash_element(self.type_oid, value);
        let at = (wanted >> self.bucket_shift) as usize;
        let bucket = &self.hashes[self.bucket_starts[at] as usize..self.bucket_starts[at + 1] as usize];
        let first = bucket.partition_point(|(hash, _)| *hash < wanted);
        bucket[first..].iter().take_while(move |(hash, _)| *hash == wanted).map(|(_, at)| *at)
    }
}

fn hash_element(type_oid: Oid, value: &Datum) -> u64 {
    hash_keys(std::iter::once((type_oid, value)))
}

/// The array that an expression searched most recently, with its hash set once that is built.
#[derive(Debug)]
pub(crate) struct ArrayCache {
    array: Arc<ArrayValue>,
    search_count: u32,
    element_set: Option<ElementSet>,
}

impl ArrayCache {
    /// Records a search of `array`, and returns the hash set of its elements if the same array has been searched often
    /// enough in succession.
    pub(super) fn cached_set_for_search<'c>(
        cache: &'c mut Option<Self>,
        type_oid: Oid,
        array: &Datum,
    ) -> Option<&'c ElementSet> {
        let Datum::Array(array) = array else { return None };
        cache.take_if(|known| !Arc::ptr_eq(&known.array, array));
        let known = cache.get_or_insert_with(|| ArrayCache {
            array: array.clone(),
            search_count: 0,
            element_set: None,
        });
        known.search_count = known.search_count.saturating_add(1);
        if known.search_count == MIN_SEARCHES_TO_HASH {
            known.element_set = ElementSet::new(type_oid, array);
        }
        known.element_set.as_ref()
    }
}

/// Compares a scalar with an array's elements, using SQL's three-valued logic. `set` is the hash set of `array`, if the
/// operator is hashable.
///
/// # Errors
/// Returns any error from the operator.
pub fn compare_with_elements(
    op: &ArrayOp,
    context: &CallContext<'_>,
    scalar: &Datum,
    array: &Datum,
    set: Option<&ElementSet>,
) -> PgResult<Datum> {
    let elements = match array {
        Datum::Null => return Ok(Datum::Null),
        Datum::Array(array) => &array.elems,
        other => return Err(other.type_mismatch_error("array")),
    };
    if op.strict && scalar.is_null() && !elements.is_empty() {
        return Ok(Datum::Null);
    }
    let mut unknown = set.is_some_and(|set| set.hashes.len() < elements.len());
    let places: &mut dyn Iterator<Item = usize> = match set {
        Some(set) => &mut set.candidate_indices(scalar),
        None => &mut (0..elements.len()),
    };
    let mut pair = [scalar.clone(), Datum::Null];
    for at in places {
        pair[1].set_to_clone(&elements[at]);
        match if op.strict && pair[1].is_null() { Datum::Null } else { (op.function)(context, &pair)? } {
            Datum::Bool(answer) if answer == op.any => return Ok(Datum::Bool(answer)),
            Datum::Bool(_) => {}
            _ => unknown = true,
        }
    }
    Ok(if unknown { Datum::Null } else { Datum::Bool(!op.any) })
}
