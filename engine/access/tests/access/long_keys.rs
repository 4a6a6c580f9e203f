//! Tests keys that are too long for one entry, mixed with short keys, against a model.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::btree::{create_index, scan_entries, tid, vacuum};
use crate::common::TestRng;
use redoubt_access::{BTreeScan, Direction, KeyRange, MAX_ENTRY_BYTES};

/// Returns a random key. Many of the keys share a long prefix, are close to the length limit of ordinary keys, or are
/// stored in several chunks.
fn random_key(rng: &mut TestRng) -> Vec<u8> {
    let lengths = [1, MAX_ENTRY_BYTES - 11 + rng.next_below(14) as usize, 4000];
    let mut key = vec![b'a' + rng.next_below(3) as u8; lengths[rng.next_below(3) as usize]];
    let (more, letters) = if rng.next_below(8) == 0 { (5000, 150) } else { (2, 3) };
    key.extend((0..more).map(|_| b'a' + rng.next_below(letters) as u8));
    key.push(0);
    key
}

#[test]
fn btree_scans_over_long_keys_match_a_sorted_set() {
    let ((engine, volume, tree), mut dice, mut model) = (create_index(), TestRng(5), BTreeSet::new());
    for round in 0..3 {
        // Later rounds reuse the TIDs that vacuum has freed.
        for place in (0..240).map(|n| tid(n * 7 % 240)).filter(|place| round == 0 || place.slot % 2 == 0) {
            let key = random_key(&mut dice);
            tree.insert(&key, place, &[]).unwrap();
            assert!(tree.contains(&key, place).unwrap());
            model.insert((key, place));
        }
        for _ in 0..20 {
            let (low, high) = (random_key(&mut dice), random_key(&mut dice));
            let between = KeyRange::new(Bound::Excluded(&low), Bound::Included(&high));
            for (range, is_point) in [(between, false), (KeyRange::prefix(&low), true)] {
                let mut expect = Vec::from_iter(model.clone());
                expect.retain(|(key, _)| if is_point { *key == low } else { low < *key && *key <= high });
                assert!(scan_entries(&tree, range.clone(), Direction::Forward) == expect);
                expect.reverse();
                assert!(scan_entries(&tree, range, Direction::Backward) == expect);
            }
        }
        let all = Vec::from_iter(&model);
        let (mut scan, mut at) = (BTreeScan::new(tree.clone(), KeyRange::all()), 0);
        while at < all.len() {
            let is_back = at > 1 && dice.next_below(10) == 0;
            at = if is_back { at - 1 } else { at + 1 };
            let entry =
                scan.next(if is_back { Direction::Backward } else { Direction::Forward }).unwrap().unwrap();
            assert!((entry.key, entry.tid) == (&all[at - 1].0[..], all[at - 1].1));
            if dice.next_below(20) == 0 {
                scan.restore_position(&scan.mark_position());
            }
        }
        assert!(scan.next(Direction::Forward).unwrap().is_none());
        let stats = vacuum(&engine, &tree, |place| place.slot % 2 == 0);
        assert_eq!((stats.entries_remaining, stats.entries_removed), (120, 120));
        model.retain(|(_, place)| place.slot % 2 == 1);
        tree.check_and_list_entries().unwrap();
    }
    vacuum(&engine, &tree, |_| true);
    assert!(tree.check_and_list_entries().unwrap().is_empty());
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn the_longest_separator_keys_keep_the_height_logarithmic() {
    for (length, step) in
        [MAX_ENTRY_BYTES - 6, 5000].into_iter().flat_map(|length| [1, 255, 77].map(|step| (length, step)))
    {
        let (_engine, _volume, tree) = create_index();
        for n in 1..256 {
            tree.insert(&vec![b'k'; length], tid(n * step % 256), &[]).unwrap();
            assert!(tree.height() <= 12, "{n} keys of {length} bytes in steps of {step}");
        }
        tree.check_and_list_entries().unwrap();
    }
}
