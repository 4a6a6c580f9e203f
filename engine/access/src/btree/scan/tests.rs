//! Tests of key ranges.

use super::*;

#[test]
fn prefix_bounds_apply_to_all_keys_with_that_prefix() {
    let within = |range: &KeyRange, key: &[u8]| {
        !range.is_empty()
            && range.low.as_deref().is_none_or(|low| key >= low)
            && range.high.as_deref().is_none_or(|high| key < high)
    };
    let keys: [&[u8]; 7] = [b"a", b"ab", b"ab\xff", b"ab\xff\xff1", b"ac", b"\xff", b"\xff\xff"];
    let bounds: [&[u8]; 5] = [b"a", b"ab", b"ab\xff", b"\xff", b"b"];
    for bound in bounds {
        for key in keys {
            let (begins, less) = (key.starts_with(bound), key < bound);
            let check = |low, high, expect: bool| {
                let range = KeyRange::new(low, high);
                assert_eq!(within(&range, key), expect, "{key:?} in {range:?}");
            };
            check(Bound::Included(bound), Bound::Unbounded, !less);
            check(Bound::Excluded(bound), Bound::Unbounded, !less && !begins);
            check(Bound::Unbounded, Bound::Included(bound), less || begins);
            check(Bound::Unbounded, Bound::Excluded(bound), less);
            assert_eq!(within(&KeyRange::prefix(bound), key), begins);
        }
    }
}
