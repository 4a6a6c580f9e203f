//! Checks that must hold for arbitrary input bytes.

use redoubt_page::OpsBuf;
use redoubt_page::PageId;
use redoubt_page::{ApplyOutcome, apply};
use redoubt_page::{PAGE_BYTES, Page};
use redoubt_page::{RecordRef, encode_record, records};
use redoubt_page::{describe, describe_page};

/// Decodes `bytes` as concatenated records and applies them in order to one page, adjusting each header to match it.
/// For any input, nothing may panic, a decoded record must re-encode to the same bytes, a rejected record must leave
/// the page unchanged, and the page must stay valid.
pub fn fuzz_decode_and_apply(bytes: &[u8]) {
    let mut page = Page::never_written(PageId::new(0));
    for record in records(bytes) {
        let Ok(record) = record else { return };
        check_round_trip(&record);
        let _ = describe(&record);
        // The header is random too. Make it match the page, or almost no record would ever be applied.
        let mut aimed = *record.header();
        aimed.page_id = page.page_id();
        aimed.prev_page_lsn = page.lsn();
        let mut encoded = Vec::new();
        if aimed.prev_page_lsn >= aimed.lsn || record.ops_bytes().len() > redoubt_page::MAX_OPS_BYTES {
            continue;
        }
        encode_record(&aimed, record.ops_bytes(), &mut encoded);
        let aimed = redoubt_page::decode_record(&encoded).expect("what was encoded decodes");
        let before = page.clone();
        match apply(&mut page, &aimed) {
            Ok(ApplyOutcome::Applied) => page.validate().expect("an applied record leaves a sound page"),
            Ok(ApplyOutcome::AlreadyApplied) => unreachable!("the record was aimed above the page"),
            Err(_) => assert!(page == before, "a refused record leaves the page alone"),
        }
    }
}

/// Treats `bytes` as a possibly damaged page image, reads all of it, and applies operations decoded from the remaining
/// bytes. An operation on a damaged page may fail or succeed, but must not panic.
pub fn fuzz_damaged_page(bytes: &[u8]) {
    let (image, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES));
    let mut whole = [0; PAGE_BYTES];
    whole[..image.len()].copy_from_slice(image);
    let Ok(mut page) = Page::from_slice(&whole) else { return };
    let (sound, page_id) = (page.validate().is_ok(), page.page_id());
    let _ = (page.verify(page_id), page.free_bytes(), page.fits(100), page.first_unused_slot());
    let _ = (page.special(), page.items().count(), describe_page(&page));
    if let Ok(ops) = OpsBuf::from_encoded(rest.to_vec()) {
        for op in &ops {
            let before = page.clone();
            match redoubt_page::apply_op(&mut page, &op) {
                Ok(()) => assert!(!sound || page.validate().is_ok(), "a sound page stays sound"),
                Err(_) => assert!(page == before, "a refused operation leaves the page alone"),
            }
        }
    }
}

fn check_round_trip(record: &RecordRef<'_>) {
    let mut ops = OpsBuf::new();
    record.ops().for_each(|op| ops.push(&op));
    assert_eq!(ops.as_bytes(), record.ops_bytes());
    let mut again = Vec::new();
    encode_record(record.header(), ops.as_bytes(), &mut again);
    assert_eq!(again, record.bytes());
}
