//! Tests of the truncation history.

use alloc::vec::Vec;
use redoubt_page::VolumeEpoch;

use super::lsn;
use super::rng::Rng;
use crate::history::{HistoryError, TruncatedRange, TruncationHistory};

fn epoch(raw: u64) -> VolumeEpoch {
    VolumeEpoch::new(raw)
}

fn range(after: u64, upto: u64, by: u64) -> TruncatedRange {
    TruncatedRange { start_lsn: lsn(after), end_lsn: lsn(upto), epoch: epoch(by) }
}

#[test]
fn truncation_history_rejects_empty_and_out_of_order_ranges() {
    let table = [
        (5, alloc::vec![], Ok(())),
        (5, alloc::vec![range(10, 20, 2), range(30, 40, 5)], Ok(())),
        (5, alloc::vec![range(10, 10, 2)], Err(HistoryError::EmptyRange)),
        (5, alloc::vec![range(20, 10, 2)], Err(HistoryError::EmptyRange)),
        (5, alloc::vec![range(10, 20, 6)], Err(HistoryError::EpochOutOfOrder)),
        (5, alloc::vec![range(10, 20, 3), range(30, 40, 3)], Err(HistoryError::EpochOutOfOrder)),
        (5, alloc::vec![range(10, 20, 2), range(20, 40, 3)], Err(HistoryError::OutOfOrder)),
        (5, alloc::vec![range(30, 40, 2), range(10, 20, 3)], Err(HistoryError::OutOfOrder)),
    ];
    for (by, ranges, expected) in table {
        assert_eq!(
            TruncationHistory::from_ranges(epoch(by), ranges.clone()).map(|_| ()),
            expected,
            "{ranges:?}"
        );
    }
}

#[test]
fn truncated_lsns_are_identified() {
    let history = TruncationHistory::from_ranges(epoch(5), alloc::vec![range(10, 20, 2), range(30, 40, 5)])
        .expect("a history");
    assert_eq!(history.end_lsn(), lsn(40));
    // Each case has an LSN, whether it is truncated, and the highest live LSN at or below it.
    let table = [
        (0, false, 0),
        (10, false, 10),
        (11, true, 10),
        (20, true, 10),
        (21, false, 21),
        (30, false, 30),
        (31, true, 30),
        (40, true, 30),
        (41, false, 41),
    ];
    for (number, voided, clipped) in table {
        assert_eq!(history.is_truncated(lsn(number)), voided, "{number}");
        assert_eq!(history.clamp_to_untruncated(lsn(number)), lsn(clipped), "{number}");
    }
}

#[test]
fn extending_a_truncation_history_appends_or_replaces_ranges() {
    let history = TruncationHistory::from_ranges(epoch(3), alloc::vec![range(10, 20, 2), range(30, 40, 3)])
        .expect("a history");
    let table = [
        (4, 45, 60, Ok(alloc::vec![range(10, 20, 2), range(30, 40, 3), range(45, 60, 4)])),
        // Nothing was written since the last recovery, so the new range replaces the previous one.
        (4, 30, 60, Ok(alloc::vec![range(10, 20, 2), range(30, 60, 4)])),
        // Truncating to an older LSN replaces all later ranges.
        (9, 5, 60, Ok(alloc::vec![range(5, 60, 9)])),
        (4, 25, 60, Ok(alloc::vec![range(10, 20, 2), range(25, 60, 4)])),
        (3, 45, 60, Err(HistoryError::NotAnExtension)),
        (4, 25, 39, Err(HistoryError::NotAnExtension)),
        (4, 60, 60, Err(HistoryError::EmptyRange)),
        (4, 35, 60, Err(HistoryError::StartsInTruncatedRange)),
        (4, 40, 60, Err(HistoryError::StartsInTruncatedRange)),
    ];
    for (by, after, upto, expected) in table {
        let extended = history.with_truncation(epoch(by), lsn(after), lsn(upto));
        assert_eq!(extended.map(|h| h.ranges().to_vec()), expected, "{by} {after} {upto}");
    }
}

/// Adds random truncated ranges to a truncation history, and compares it with a model that is a plain set of truncated
/// LSNs.
#[test]
fn truncation_history_matches_a_model() {
    let mut rng = Rng::new(3);
    for _ in 0..300 {
        let mut history = TruncationHistory::new(epoch(1));
        let mut dead = [false; 400];
        for by in 2..12 {
            let end = history.end_lsn().get();
            let live: Vec<u64> = (0..=end + 20).filter(|n| !dead[*n as usize]).collect();
            let after = live[rng.random_below(live.len())];
            let upto = end.max(after) + 1 + rng.random_below(20) as u64;
            history = history.with_truncation(epoch(by), lsn(after), lsn(upto)).expect("an extension");
            (after + 1..=upto).for_each(|n| dead[n as usize] = true);
            for number in 0..=upto + 5 {
                assert_eq!(history.is_truncated(lsn(number)), dead[number as usize], "{number} {history:?}");
                let first = rng.random_below(400) as u64;
                let found = (first..=number).find(|n| dead[*n as usize]).map(lsn);
                assert_eq!(history.first_truncated_lsn(lsn(first), lsn(number)), found, "{first}..{number}");
                assert_eq!(history.truncates_any(lsn(first), lsn(number)), found.is_some());
            }
        }
    }
}
