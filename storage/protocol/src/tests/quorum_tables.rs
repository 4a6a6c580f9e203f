//! Tests quorum expressions over every subset of their segments, and membership changes.

use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch};

use super::rng::Rng;
use super::{lsn, member, six_members};
use crate::geometry::{Membership, ReadWriteQuorums, VolumeGeometry};
use crate::ids::SegmentId;
use crate::quorum::{QuorumError, QuorumSet, quorums_always_intersect};

fn segment_ids(numbers: &[u64]) -> Vec<SegmentId> {
    numbers.iter().map(|n| SegmentId::new(*n)).collect()
}

fn at_least(k: u8, numbers: &[u64]) -> QuorumSet {
    QuorumSet::at_least(k, &segment_ids(numbers))
}

/// Whether the segments whose bits are set meet an expression. Segment n is bit n - 1.
fn is_met_by(quorum: &QuorumSet, subset: u32) -> bool {
    quorum.is_satisfied(|s| subset & 1 << (s.get() - 1) != 0)
}

#[test]
fn malformed_quorum_expressions_are_rejected() {
    let mut deep = at_least(1, &[1]);
    for _ in 0..8 {
        deep = QuorumSet::And(vec![deep]);
    }
    let many: Vec<u64> = (1..=17).collect();
    let table = [
        (at_least(0, &[1, 2]), Err(QuorumError::ImpossibleCount)),
        (at_least(3, &[1, 2]), Err(QuorumError::ImpossibleCount)),
        (at_least(1, &[]), Err(QuorumError::ImpossibleCount)),
        (at_least(2, &[1, 1, 2]), Err(QuorumError::DuplicateSegment)),
        (QuorumSet::And(vec![]), Err(QuorumError::NoTerms)),
        (QuorumSet::Or(vec![at_least(1, &[1]), QuorumSet::Or(vec![])]), Err(QuorumError::NoTerms)),
        (deep, Err(QuorumError::TooDeep)),
        (at_least(9, &many), Err(QuorumError::TooLarge)),
        (QuorumSet::Or(vec![at_least(1, &[1]); 200]), Err(QuorumError::TooLarge)),
        (QuorumSet::And(vec![at_least(4, &[1, 2, 3, 4, 5, 6]), at_least(1, &[7])]), Ok(())),
    ];
    for (quorum, expected) in table {
        assert_eq!(quorum.check(), expected, "{quorum:?}");
    }
}

#[test]
fn every_subset_meets_the_expected_quorums() {
    let all = [1, 2, 3, 4, 5, 6];
    let tail_write = QuorumSet::Or(vec![at_least(4, &all), at_least(3, &[1, 2, 3])]);
    let tail_read = QuorumSet::And(vec![at_least(3, &all), at_least(1, &[1, 2, 3])]);
    for subset in 0_u32..64 {
        let count = subset.count_ones();
        let full = (subset & 0b111).count_ones();
        assert_eq!(is_met_by(&at_least(4, &all), subset), count >= 4);
        assert_eq!(is_met_by(&tail_write, subset), count >= 4 || full == 3);
        assert_eq!(is_met_by(&tail_read, subset), count >= 3 && full >= 1);
    }
}

/// A brute-force version of `overlaps`: checks that every two sets that meet the two expressions share a segment.
fn overlaps_brute_force(first: &QuorumSet, second: &QuorumSet, segments: u32) -> bool {
    let meeting = |q: &QuorumSet| (0_u32..1 << segments).filter(|s| is_met_by(q, *s)).collect::<Vec<_>>();
    let (firsts, seconds) = (meeting(first), meeting(second));
    firsts.iter().all(|a| seconds.iter().all(|b| a & b != 0))
}

#[test]
fn quorum_intersection_check_agrees_with_brute_force() {
    let all = [1, 2, 3, 4, 5, 6];
    let replaced = [1, 2, 3, 4, 5, 7];
    let nested_write =
        QuorumSet::And(vec![at_least(4, &all), at_least(4, &replaced), at_least(4, &[1, 2, 3, 4, 8, 7])]);
    let nested_read =
        QuorumSet::Or(vec![at_least(3, &all), at_least(3, &replaced), at_least(3, &[1, 2, 3, 4, 8, 7])]);
    let expressions = [
        at_least(4, &all),
        at_least(3, &all),
        at_least(2, &all),
        at_least(3, &replaced),
        QuorumSet::Or(vec![at_least(4, &all), at_least(3, &[1, 2, 3])]),
        QuorumSet::And(vec![at_least(3, &all), at_least(1, &[1, 2, 3])]),
        nested_write,
        nested_read,
    ];
    for first in &expressions {
        for second in &expressions {
            let expected = overlaps_brute_force(first, second, 8);
            assert_eq!(quorums_always_intersect(first, second, &[]), Ok(expected), "{first:?} {second:?}");
        }
    }
}

#[test]
fn creating_a_membership_checks_that_its_quorums_overlap() {
    let members = |n: u64| (1..=n).map(|s| member(s, 0)).collect::<Vec<_>>();
    let make = |n: u64, write: QuorumSet, read: QuorumSet| {
        Membership::new(MembershipEpoch::new(1), members(n), vec![ReadWriteQuorums { write, read }])
            .map(|_| ())
    };
    let all = [1, 2, 3, 4, 5, 6];
    let table = [
        (6, at_least(4, &all), at_least(3, &all), Ok(())),
        (6, at_least(4, &all), at_least(2, &all), Err(QuorumError::ReadMissesWrite)),
        (6, at_least(3, &all), at_least(4, &all), Err(QuorumError::WritesDisjoint)),
        (7, at_least(4, &all), at_least(3, &all), Err(QuorumError::MembersMismatch)),
        (5, at_least(4, &all), at_least(3, &all), Err(QuorumError::MembersMismatch)),
        (1, at_least(1, &[1]), at_least(1, &[1]), Ok(())),
    ];
    for (n, write, read, expected) in table {
        assert_eq!(make(n, write.clone(), read.clone()), expected, "{n} {write:?} {read:?}");
    }
    let none = Membership::new(MembershipEpoch::new(1), members(1), vec![]);
    assert_eq!(none, Err(QuorumError::NoQuorumLeft));
}

#[test]
fn default_write_quorum_is_a_majority_and_overlaps_the_read_quorum() {
    for n in 1_u64..=12 {
        let members = (1..=n).map(|s| member(s, 0)).collect();
        let membership =
            Membership::with_default_quorums(MembershipEpoch::new(1), members).expect("a majority overlaps");
        let QuorumSet::AtLeast { min_count: write, .. } = membership.write_quorum() else {
            panic!("one term")
        };
        let QuorumSet::AtLeast { min_count: read, .. } = membership.read_quorum() else { panic!("one term") };
        assert_eq!(u64::from(*write) + u64::from(*read), n + 1, "{n} members");
        assert!(u64::from(*write) * 2 > n, "{n} members");
    }
}

#[test]
fn tail_segments_count_for_writes_but_cannot_form_a_read_quorum_alone() {
    let members = (1..=6).map(|s| crate::GroupMember { zone: crate::Zone::new(s as u8 % 3), ..member(s, 0) });
    let membership =
        Membership::with_tail_segments(MembershipEpoch::new(1), members.collect()).expect("overlaps");
    assert_eq!(membership.write_quorum(), six_members(1).write_quorum(), "a commit has four copies");
    assert!(!is_met_by(membership.read_quorum(), 0b111_000), "three tails cannot be read from");
    for (failed, is_full) in [(2, true), (5, false)] {
        let next =
            membership.with_replacement(SegmentId::new(failed), member(7, 50)).expect("it is replaced");
        assert_eq!([failed, 7].map(|s| next.is_full_segment(SegmentId::new(s))), [is_full; 2]);
    }
    assert!(membership.has_tail_segments() && !six_members(1).has_tail_segments());
}

/// A joining segment must not count in read quorums. Suppose that a record is written to segments A, B, C and F, and
/// then the empty G starts to replace F. A read from D, E and G would miss the record.
#[test]
fn counting_a_joining_segment_would_make_reads_miss_writes() {
    let old = six_members(1);
    let next = old.with_replacement(SegmentId::new(6), member(7, 100)).expect("one replacement");
    assert_eq!(next.epoch(), MembershipEpoch::new(2));
    let joiner = [SegmentId::new(7)];
    assert_eq!(
        quorums_always_intersect(next.read_quorum(), old.write_quorum(), &[]),
        Ok(false),
        "with G, DEG misses ABCF"
    );
    assert_eq!(quorums_always_intersect(next.read_quorum(), old.write_quorum(), &joiner), Ok(true));
    // Writes must reach a quorum of both outcomes, for each of the 128 subsets.
    for subset in 0_u32..128 {
        let (common, f, g) = ((subset & 0b11111).count_ones(), subset >> 5 & 1, subset >> 6 & 1);
        assert_eq!(is_met_by(next.write_quorum(), subset), common + f >= 4 && common + g >= 4, "{subset:b}");
        assert_eq!(is_met_by(next.read_quorum(), subset), common + f >= 3 || common + g >= 3, "{subset:b}");
    }
}

#[test]
fn replacements_can_nest_and_complete_or_revert() {
    let old = six_members(1);
    let one = old.with_replacement(SegmentId::new(6), member(7, 100)).expect("F by G");
    let two = one.with_replacement(SegmentId::new(5), member(8, 100)).expect("E by H, nested");
    assert_eq!(two.quorum_alternatives().len(), 4, "a four-way and");
    assert_eq!(quorums_always_intersect(two.read_quorum(), two.write_quorum(), &[]), Ok(true));
    assert!(overlaps_brute_force(two.read_quorum(), two.write_quorum(), 8));
    assert!(overlaps_brute_force(two.write_quorum(), two.write_quorum(), 8));
    let three = two.with_replacement(SegmentId::new(4), member(9, 100)).expect("and a third");
    assert_eq!(three.quorum_alternatives().len(), 8);
    let table: [(&[u64], &[u64]); 3] =
        [(&[6, 5], &[1, 2, 3, 4, 7, 8]), (&[7, 8], &[1, 2, 3, 4, 5, 6]), (&[6, 8], &[1, 2, 3, 4, 5, 7])];
    for (leaving, left) in table {
        let mut membership = two.clone();
        for segment in leaving {
            membership = membership.without_segment(SegmentId::new(*segment)).expect("an outcome");
        }
        assert_eq!(membership.quorum_alternatives().len(), 1);
        assert_eq!(
            *membership.write_quorum(),
            at_least_quorum_ordered_like(4, membership.write_quorum(), left)
        );
        assert_eq!(membership.epoch(), MembershipEpoch::new(5), "every step is a new epoch");
    }
}

/// Builds the quorum expression "at least `min_count` of the segments in `expected`", listing the segments in the same
/// order as `found` does.
fn at_least_quorum_ordered_like(min_count: u8, found: &QuorumSet, expected: &[u64]) -> QuorumSet {
    let QuorumSet::AtLeast { segments, .. } = found else { panic!("one term, not {found:?}") };
    let mut sorted = segments.clone();
    sorted.sort_unstable();
    assert_eq!(sorted, segment_ids(expected));
    QuorumSet::AtLeast { min_count, segments: segments.clone() }
}

#[test]
fn impossible_membership_changes_are_rejected() {
    let old = six_members(1);
    let table = [(9, 10), (6, 3)];
    for (failed, joining) in table {
        let changed = old.with_replacement(SegmentId::new(failed), member(joining, 0));
        assert_eq!(changed, Err(QuorumError::NotReplaceable), "{failed} by {joining}");
    }
    assert_eq!(old.without_segment(SegmentId::new(1)), Err(QuorumError::NoQuorumLeft));
}

/// Checks `quorum_lsn` against its definition: the highest LSN such that the segments that reached it meet the
/// expression.
#[test]
fn quorum_lsn_is_the_highest_lsn_that_meets_the_quorum() {
    let all = [1, 2, 3, 4, 5, 6];
    let old = six_members(1);
    let change = old.with_replacement(SegmentId::new(6), member(7, 0)).expect("a change");
    let nested = change.with_replacement(SegmentId::new(5), member(8, 0)).expect("a nested change");
    let expressions = [
        at_least(1, &all),
        at_least(4, &all),
        at_least(6, &all),
        QuorumSet::Or(vec![at_least(4, &all), at_least(3, &[1, 2, 3])]),
        change.write_quorum().clone(),
        change.read_quorum().clone(),
        nested.write_quorum().clone(),
        nested.read_quorum().clone(),
    ];
    let mut rng = Rng::new(11);
    for _ in 0..2_000 {
        let scls: Vec<u64> = (0..8).map(|_| rng.random_below(6) as u64).collect();
        let scl = |s: SegmentId| lsn(scls[s.get() as usize - 1]);
        for quorum in &expressions {
            let is_met = |l: u64| quorum.is_satisfied(|s| scl(s) >= lsn(l));
            let expected = (0..6).rev().find(|l| is_met(*l)).map_or(Lsn::ZERO, lsn);
            assert_eq!(quorum.quorum_lsn(scl), expected, "{scls:?} {quorum:?}");
            let enough = scls.iter().filter(|scl| lsn(**scl) >= expected).count();
            assert!(quorum.min_segments() <= enough, "{scls:?} {quorum:?}");
        }
    }
}

#[test]
fn pages_map_to_groups() {
    assert_eq!(VolumeGeometry::new(0), None);
    let geometry = VolumeGeometry::new(100).expect("a geometry");
    let page = redoubt_page::PageId::new;
    for (number, group) in [(0, 0), (99, 0), (100, 1), (12_345, 123)] {
        let pg = geometry.pg_of(page(number));
        assert_eq!(pg.get(), group);
        assert!(geometry.page_range_of_group(pg).contains(&number));
    }
    assert!(geometry.page_range_of_group(redoubt_page::PgId::new(u32::MAX)).end <= 1 << 48);
    let huge = VolumeGeometry::new(u64::MAX).expect("one group for everything");
    assert_eq!(huge.page_range_of_group(redoubt_page::PgId::new(0)), 0..1 << 48);
    assert!(huge.page_range_of_group(redoubt_page::PgId::new(7)).is_empty());
}
