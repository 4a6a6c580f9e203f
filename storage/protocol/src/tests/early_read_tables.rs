//! Tests which reads a segment serves before it has a recovery's new history.

use redoubt_page::PageId;

use super::lsn;
use super::segment_tables::*;
use crate::injected_bugs::InjectedBug;
use crate::message::ReadPage;
use crate::segment::SegmentCore;

fn serves(core: &SegmentCore, read_point: u64, pg_tail: u64) -> bool {
    let (epochs, read_point, pg_tail) = (core.control().epochs(), lsn(read_point), lsn(pg_tail));
    core.admit_read(&ReadPage {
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
fn a_base_history_serves_no_record_above_the_tail() {
    let mut core = segment();
    append(&mut core, 0, 1, 9);
    complete_flush(&mut core, 1);
    seal(&mut core, 4);
    complete_control_flush(&mut core, 1);
    assert!(!serves(&core, 5, 5), "it may have missed a recovery");
    let base = core.control().history.clone();
    write_history(&mut core, 4, &base);
    complete_control_flush(&mut core, 2);
    assert!(serves(&core, 5, 5) && serves(&core, 200, 9));
    assert!(!serves(&core, 200, 5), "6 to 9 were voided");
    core.inject_bug(InjectedBug::EarlyReadOfTruncated);
    assert!(serves(&core, 200, 5));
}
