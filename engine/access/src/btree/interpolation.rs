//! Narrows the search of a leaf by estimating a key's slot from the leaf's first and last keys.
//!
//! A leaf of a large index is rarely in the processor's cache, so each step of a binary search waits for memory. Keys
//! from a sequence are evenly spaced, and the estimate then replaces most steps. A wrong estimate costs four more key
//! reads, and never changes the result.

use redoubt_functions::key::leading_u64;
use std::ops::Range;

/// The minimum number of slots for which an estimate is worth its cost.
const MIN_SLOTS: usize = 64;
/// The distance in slots between the estimate and the second key that is compared.
const PROBE_DISTANCE: u16 = 2;

/// Returns the part of `slots` that a binary search for the first key at or above `key` must still examine. The result
/// of that search is the part's end if all its keys are lower. `is_below` says whether a slot's key is below `key`.
#[inline(always)]
pub(super) fn narrow_search<'a>(
    slots: Range<u16>,
    key: &[u8],
    key_at: impl Fn(u16) -> &'a [u8],
    is_below: impl Fn(u16) -> bool,
) -> Range<u16> {
    if slots.len() < MIN_SLOTS {
        return slots;
    }
    let last = slots.end - 1;
    let Some(fraction) = fraction_between(key_at(slots.start), key, key_at(last)) else { return slots };
    let estimate = slots.start + (fraction * f32::from(last - slots.start)) as u16;
    if is_below(estimate) {
        let probe = estimate.saturating_add(PROBE_DISTANCE).min(last);
        if probe == estimate || is_below(probe) { probe + 1..slots.end } else { estimate + 1..probe }
    } else {
        let probe = estimate.saturating_sub(PROBE_DISTANCE).max(slots.start);
        if probe < estimate && is_below(probe) { probe + 1..estimate } else { slots.start..probe }
    }
}

/// Estimates where `key` lies between `first` and `last`, from 0 to 1, by the bytes after their common prefix.
#[inline(always)]
fn fraction_between(first: &[u8], key: &[u8], last: &[u8]) -> Option<f32> {
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let [first, key, last] = [first, key, last].map(|bytes| leading_u64(bytes.get(common..).unwrap_or(&[])));
    (first < last).then(|| (key.clamp(first, last) - first) as f32 / (last - first) as f32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that the narrowed search finds the right slot, and returns the number of slots that were left to it.
    fn check(keys: &[Vec<u8>], key: &[u8]) -> usize {
        let key_at = |slot: u16| keys[usize::from(slot) - 1].as_slice();
        let part = narrow_search(1..keys.len() as u16 + 1, key, key_at, |slot| key_at(slot) < key);
        let found = part.clone().find(|slot| key_at(*slot) >= key).unwrap_or(part.end);
        assert_eq!(usize::from(found) - 1, keys.partition_point(|other| other.as_slice() < key), "{key:?}");
        part.len()
    }

    fn bigint_key(number: u64) -> Vec<u8> {
        [&[1][..], &number.to_be_bytes()].concat()
    }

    #[test]
    fn the_result_is_right_for_any_distribution_of_keys() {
        let distributions: [fn(u64) -> Vec<u8>; 6] = [
            |n| bigint_key(n * n * n),
            |n| bigint_key(n / 50),
            |_| bigint_key(7),
            |n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().to_vec(),
            |n| n.to_string().into_bytes(),
            |n| vec![0; n as usize],
        ];
        for key_for in distributions {
            for count in [0, 1, 63, 64, 65, 400] {
                let mut keys = Vec::from_iter((1..=count).map(|n| key_for(2 * n)));
                keys.sort();
                for key in (0..2 * count + 3).map(key_for).chain([vec![], vec![255; 12]]) {
                    check(&keys, &key);
                }
            }
        }
    }

    #[test]
    fn keys_from_a_sequence_leave_at_most_one_slot_to_search() {
        let keys = Vec::from_iter((65_400..65_800).map(bigint_key));
        assert!(keys.iter().all(|key| check(&keys, key) <= 1));
    }
}
