//! Golden test vectors.
//!
//! These bytes must never change, so that pages and records written by any earlier version stay readable.

use expect_test::{Expect, expect};
use redoubt_page::{
    Lsn, Op, OpsBuf, Page, PageId, PageKind, PatchTarget, PgId, RecordFlags, RecordHeader, apply_op,
    decode_record, describe, describe_page, encode_record, encoded_len, set_lsn_after_record,
};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn header() -> RecordHeader {
    RecordHeader {
        lsn: Lsn::new(1000),
        page_id: PageId::new(70_000),
        pg: PgId::new(3),
        prev_pg_lsn: Lsn::new(998),
        prev_page_lsn: Lsn::new(700),
        prev_volume_lsn: Lsn::new(999),
        flags: RecordFlags::CPL,
    }
}

#[test]
fn operation_encoding_is_stable() {
    let check = |op: Op<'_>, expected: Expect| {
        let mut ops = OpsBuf::new();
        ops.push(&op);
        expected.assert_eq(&hex(ops.as_bytes()));
        assert_eq!(ops.iter().collect::<Vec<_>>(), [op]);
    };
    check(Op::Initialise { kind: PageKind::new(7), special: b"\x01\x02" }, expect!["0107020102"]);
    check(Op::InsertItem { slot: 1, bytes: b"abc", shifts_slots: false }, expect!["020103616263"]);
    check(Op::InsertItem { slot: 300, bytes: b"", shifts_slots: true }, expect!["12ac0200"]);
    check(Op::ReplaceItem { slot: 2, bytes: b"xyz" }, expect!["03020378797a"]);
    check(Op::DeleteItem { slot: 4, shifts_slots: false }, expect!["0404"]);
    check(Op::DeleteItem { slot: 4, shifts_slots: true }, expect!["1404"]);
    check(Op::PatchBytes { target: PatchTarget::Slot(5), offset: 200, bytes: b"p" }, expect!["0505c8010170"]);
    check(Op::PatchBytes { target: PatchTarget::Special, offset: 8, bytes: b"q" }, expect!["15080171"]);
    check(Op::TruncateItems { from_slot: 9 }, expect!["0609"]);
    check(Op::Compact, expect!["07"]);
    check(Op::Discard, expect!["09"]);
    let mut delta = Vec::new();
    redoubt_page::encode_delta(b"a12345678", b"bc12345678", &mut delta);
    check(Op::CopyItem { slot: 3, source_slot: 1, delta: &delta }, expect!["0a0301050262630108"]);
}

#[test]
fn record_encoding_is_stable() {
    let mut ops = OpsBuf::new();
    ops.push(&Op::InsertItem { slot: 1, bytes: b"abc", shifts_slots: false });
    ops.push(&Op::PatchBytes { target: PatchTarget::Special, offset: 8, bytes: b"q" });
    let mut bytes = Vec::new();
    encode_record(&header(), ops.as_bytes(), &mut bytes);
    assert_eq!(bytes.len(), encoded_len(&header(), ops.len_bytes()));
    expect!["1501e807f0a2040302ac020102010361626315080171"].assert_eq(&hex(&bytes));
    let record = decode_record(&bytes).expect("what was encoded decodes");
    assert_eq!(*record.header(), header());
    expect![[r#"
        record 1000 page 70000 pg 3 after pg 998 page 700 volume 999 CPL (22 bytes)
          insert item slot 1 3 bytes 616263
          patch special at 8 1 bytes 71"#]]
    .assert_eq(&describe(&record));
}

#[test]
fn page_encoding_is_stable() {
    let mut page = Page::never_written(PageId::new(70_000));
    for op in [
        Op::Initialise { kind: PageKind::new(7), special: b"SPECIAL!" },
        Op::InsertItem { slot: 0, bytes: b"first", shifts_slots: false },
        Op::InsertItem { slot: 0, bytes: b"before it", shifts_slots: true },
        Op::InsertItem { slot: 2, bytes: b"last", shifts_slots: false },
        Op::DeleteItem { slot: 1, shifts_slots: false },
        Op::ReplaceItem { slot: 0, bytes: b"be" },
    ] {
        apply_op(&mut page, &op).expect("the operation fits");
    }
    set_lsn_after_record(&mut page, Lsn::new(700));
    page.set_checksum(PageId::new(70_000));
    expect![[r#"
        49fc7fdc01070000bc02000000000000701101000000000003003400e61ff81f0c00010000000000ea1f020000000000e61f040000000000
        6c6173746265666f726520697466697273745350454349414c21"#]].assert_eq(&format!("{}\n{}", hex(&page.bytes()[..56]), hex(&page.bytes()[8166..])));
    expect![[r#"
        page 70000 lsn 700 kind 7 slots 3 unused 1 free 8114 reclaimable 8126
          special 8 bytes 5350454349414c21
          slot 0 2 bytes 6265
          slot 1 unused
          slot 2 4 bytes 6c617374"#]]
    .assert_eq(&describe_page(&page));
    assert_eq!(page.verify(PageId::new(70_000)), Ok(()));
}

/// The frame is fixed here, because another version of zstd may compress the page differently.
#[test]
fn compressed_images_are_stable() {
    const FRAME: &[u8] = &[
        0x28, 0xb5, 0x2f, 0xfd, 0x60, 0xf0, 0x1e, 0x65, 0x01, 0x00, 0x24, 0x02, 0x70, 0x11, 0x01, 0x00, 0x00,
        0x00, 0x00, 0x00, 0x01, 0x00, 0x2c, 0x00, 0xf3, 0x1f, 0xf8, 0x1f, 0x00, 0xf3, 0x1f, 0x05, 0x00, 0x66,
        0x69, 0x72, 0x73, 0x74, 0x53, 0x50, 0x45, 0x43, 0x49, 0x41, 0x4c, 0x21, 0x02, 0x00, 0xc4, 0x0f, 0x3a,
        0xe9, 0x82, 0x25,
    ];
    let mut expected = Page::never_written(PageId::new(70_000));
    let mut page = expected.clone();
    for op in [
        Op::Initialise { kind: PageKind::new(7), special: b"SPECIAL!" },
        Op::InsertItem { slot: 0, bytes: b"first", shifts_slots: false },
    ] {
        apply_op(&mut expected, &op).expect("the operation fits");
    }
    let (checksum, mut ops) = (redoubt_page::page_checksum(expected.bytes()), OpsBuf::new());
    ops.push(&Op::CompressedImage { kind: PageKind::new(7), checksum, frame: FRAME });
    expect!["0b07ec88d8e236"].assert_eq(&hex(&ops.as_bytes()[..ops.len_bytes() - FRAME.len()]));
    let mut bytes = Vec::new();
    encode_record(&RecordHeader { prev_page_lsn: Lsn::ZERO, ..header() }, ops.as_bytes(), &mut bytes);
    let record = decode_record(&bytes).expect("what was encoded decodes");
    expect![[r#"
        record 1000 page 70000 pg 3 after pg 998 page 0 volume 999 CPL (73 bytes)
          compressed image kind 7 checksum e2d888ec 54 bytes"#]]
    .assert_eq(&describe(&record));
    let stored = record.to_stored_image().expect("an image");
    expect!["28b52ffda0100000008100002d8c7b5801070000e803000000000000"]
        .assert_eq(&hex(stored.strip_suffix(FRAME).expect("the frame is unchanged")));
    redoubt_page::apply(&mut page, &record).expect("it applies");
    set_lsn_after_record(&mut expected, Lsn::new(1000));
    assert!(page == expected);
}
