//! Tests that copying an item gives the same page as inserting it, and that a discard needs no earlier page version.

use redoubt_page::{
    ApplyError, Lsn, Op, OpsBuf, Page, PageId, PageKind, PgId, RecordFlags, RecordHeader, apply, apply_op,
    decode_record, encode_delta, encode_record, set_lsn_after_record,
};

use crate::seeded::SeededRng;

const PAGE_ID: PageId = PageId::new(5);

fn page_with_item(item: &[u8]) -> Page {
    let mut page = Page::never_written(PAGE_ID);
    for op in [
        Op::Initialise { kind: PageKind::new(1), special: b"special" },
        Op::InsertItem { slot: 0, bytes: &[1; 3000], shifts_slots: false },
        Op::InsertItem { slot: 1, bytes: item, shifts_slots: false },
        // A long copy then has to compact the page, which moves its source.
        Op::DeleteItem { slot: 0, shifts_slots: false },
    ] {
        apply_op(&mut page, &op).expect("it fits");
    }
    page
}

#[test]
fn copying_an_item_gives_the_same_page_as_inserting_it() {
    for seed in 0..2000 {
        let mut random = SeededRng::new(seed);
        let len = random.random_below([20, 300, 5000][seed as usize % 3]);
        let source = random.random_bytes(len);
        let (mut item, mut delta, edits) = (source.clone(), Vec::new(), random.random_below(4));
        for _ in 0..edits {
            let (start, added) = (random.random_below(item.len() + 1), random.random_below(5));
            item.splice(start..item.len().min(start + random.random_below(5)), random.random_bytes(added));
        }
        encode_delta(&source, &item, &mut delta);
        assert!(edits > 1 || delta.len() < 30, "seed {seed}: {} bytes", delta.len());
        let (mut copied, mut inserted) = (page_with_item(&source), page_with_item(&source));
        let slot = random.random_below(4) as u16;
        assert_eq!(
            apply_op(&mut copied, &Op::CopyItem { slot, source_slot: 1, delta: &delta }),
            apply_op(&mut inserted, &Op::InsertItem { slot, bytes: &item, shifts_slots: false })
        );
        assert!(copied == inserted, "seed {seed}");
    }
}

#[test]
fn a_bad_delta_changes_nothing() {
    let mut page = page_with_item(&[7; 100]);
    for delta in [&[5, 1][..], &[0, 0], &[0, 1, 100], &[0, 0xff, 0xff, 0x7f, 0], &[0, 0, 100].repeat(82)] {
        assert_eq!(
            apply_op(&mut page, &Op::CopyItem { slot: 2, source_slot: 1, delta }),
            Err(ApplyError::BadDelta(1))
        );
    }
    assert_eq!(
        apply_op(&mut page, &Op::CopyItem { slot: 2, source_slot: 0, delta: &[] }),
        Err(ApplyError::SlotUnused(0))
    );
    assert!(page == page_with_item(&[7; 100]));
}

#[test]
fn a_discard_applies_to_any_older_version() {
    let (mut ops, mut bytes, lsn) = (OpsBuf::new(), Vec::new(), Lsn::new(9));
    ops.push(&Op::Discard);
    let header = RecordHeader {
        lsn,
        page_id: PAGE_ID,
        pg: PgId::new(0),
        prev_pg_lsn: Lsn::ZERO,
        prev_page_lsn: Lsn::ZERO,
        prev_volume_lsn: Lsn::ZERO,
        flags: RecordFlags::CPL,
    };
    encode_record(&header, ops.as_bytes(), &mut bytes);
    let record = decode_record(&bytes).expect("it was encoded");
    assert!(record.is_discard());
    let at = |lsn| {
        let mut page = page_with_item(b"row");
        set_lsn_after_record(&mut page, Lsn::new(lsn));
        page
    };
    for (mut page, is_older) in [(Page::never_written(PAGE_ID), true), (at(8), true), (at(10), false)] {
        assert!(!page.is_blank());
        apply(&mut page, &record).expect("it applies");
        assert_eq!((page.is_blank(), page == Page::blank(PAGE_ID, lsn)), (is_older, is_older));
        assert_eq!(page.validate(), Ok(()));
    }
}
