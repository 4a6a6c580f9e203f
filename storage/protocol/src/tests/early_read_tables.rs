//! Tests which reads a segment serves before it has a recovery's new history.

use redoubt_page::PageId;

use super::lsn;
use super::segment_harness::*;
use crate::injected_bugs::InjectedBug;
use crate::message::ReadPage;
use crate::segment::SegmentCore;

fn is_read_served(core: &SegmentCore, read_point: u64, pg_tail: u64) -> bool {
    let (epochs, read_point, pg_tail) = (core.control_state().epochs(), lsn(read_point), lsn(pg_tail));
    core.check_page_read(&ReadPage {
        to: address(),
        request: REQUEST,
        epochs,
        page: PageId::new(0),
        read_point,
        pg_tail,
    })
    .is_ok()
}

#[test]
fn reads_during_recovery_see_no_record_above_the_group_tail() {
    let mut core = segment();
    append(&mut core, 0, 1, 9);
    complete_flush(&mut core, 1);
    seal(&mut core, 4);
    complete_control_flush(&mut core, 1);
    assert!(!is_read_served(&core, 5, 5), "it may have missed a recovery");
    let base = core.control_state().history.clone();
    write_history(&mut core, 4, &base);
    complete_control_flush(&mut core, 2);
    assert!(is_read_served(&core, 5, 5) && is_read_served(&core, 200, 9));
    assert!(!is_read_served(&core, 200, 5), "6 to 9 were voided");
    core.inject_bug(InjectedBug::EarlyReadSeesTruncatedRecords);
    assert!(is_read_served(&core, 200, 5));
}
