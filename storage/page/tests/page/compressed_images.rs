//! Compressed page images: applying them, storing them without decompression, and damage.

use redoubt_page::compression::{decompress, decompress_page, uncompressed_frame};
use redoubt_page::{
    Lsn, MAX_IMAGE_FRAME_BYTES, Op, OpsBuf, PAGE_BYTES, Page, PageId, PageKind, PgId, RecordFlags,
    RecordHeader, apply, apply_op, are_mostly_compressed_images, compress_image, decode_record,
    encode_record, page_checksum, set_lsn_after_record,
};

use crate::seeded::SeededRng;

const ID: PageId = PageId::new(70_000);
const KIND: PageKind = PageKind::new(7);
const BEFORE: Lsn = Lsn::new(5);

fn page_with(items: impl IntoIterator<Item = Vec<u8>>) -> Page {
    let mut page = Page::never_written(ID);
    apply_op(&mut page, &Op::Initialise { kind: KIND, special: b"special" }).expect("a new page");
    for (slot, bytes) in (0..).zip(items) {
        apply_op(&mut page, &Op::InsertItem { slot, bytes: &bytes, shifts_slots: false }).expect("it fits");
    }
    set_lsn_after_record(&mut page, BEFORE);
    page
}

fn loaded_page(random: &mut SeededRng) -> Page {
    page_with((0..60).map(|_| random.random_bytes(100).iter().map(|byte| b'a' + byte % 16).collect()))
}

fn record(lsn: Lsn, ops: &[Op<'_>]) -> Vec<u8> {
    let header = RecordHeader {
        lsn,
        page_id: ID,
        pg: PgId::new(0),
        prev_pg_lsn: BEFORE,
        prev_page_lsn: BEFORE,
        prev_volume_lsn: BEFORE,
        flags: RecordFlags::CPL,
    };
    let (mut encoded, mut record) = (OpsBuf::new(), Vec::new());
    ops.iter().for_each(|op| encoded.push(op));
    encode_record(&header, encoded.as_bytes(), &mut record);
    record
}

fn image_record(page: &Page, lsn: Lsn) -> Vec<u8> {
    record(lsn, &[compress_image(page, &mut [0; MAX_IMAGE_FRAME_BYTES]).expect("it shrinks")])
}

/// Reads a stored image as a node or a reader does.
fn read_stored(stored: &[u8]) -> Option<Page> {
    let mut bytes = Box::new([0; PAGE_BYTES]);
    decompress_page(stored, &mut bytes).filter(|len_bytes| *len_bytes == PAGE_BYTES)?;
    let mut page = Page::from_box(bytes);
    page.verify_and_clear_checksum(ID).ok().map(|()| page)
}

#[test]
fn applying_and_storing_an_image_give_the_page_at_any_lsn() {
    let mut random = SeededRng::new(1);
    for shift in 0..60 {
        let (mut expected, lsn) = (loaded_page(&mut random), Lsn::new(random.next() >> shift | 8));
        let bytes = image_record(&expected, lsn);
        let (record, mut applied) = (decode_record(&bytes).expect("a record"), page_with([]));
        set_lsn_after_record(&mut expected, lsn);
        apply(&mut applied, &record).expect("it applies");
        assert!(applied == expected, "{lsn}");
        assert!(read_stored(&record.to_stored_image().expect("an image")) == Some(expected), "{lsn}");
    }
}

#[test]
fn a_damaged_image_never_gives_another_page() {
    let (mut expected, lsn) = (loaded_page(&mut SeededRng::new(2)), Lsn::new(9));
    let good = image_record(&expected, lsn);
    let ops_at = good.len() - decode_record(&good).expect("a record").ops_bytes().len();
    set_lsn_after_record(&mut expected, lsn);
    for at in ops_at + 1..good.len() {
        let mut damaged = good.clone();
        damaged[at] ^= 1 << (at % 8);
        let Ok(record) = decode_record(&damaged) else { continue };
        let mut page = page_with([]);
        // A frame has a few bits that do not affect its content.
        let right = if apply(&mut page, &record).is_ok() { expected.clone() } else { page_with([]) };
        assert!(page == right, "byte {at}");
        let stored = record.to_stored_image().and_then(|stored| read_stored(&stored));
        assert!(stored.is_none_or(|page| page == expected), "byte {at}");
    }
}

#[test]
fn an_image_with_a_valid_checksum_must_still_be_this_page_and_sound() {
    let check = |change: fn(&mut Vec<u8>), expected: &str| {
        let mut bytes = page_with([b"first".to_vec(), b"second".to_vec()]).bytes().to_vec();
        bytes[8..16].fill(0);
        change(&mut bytes);
        let checksum = bytes[..].try_into().map_or(0, page_checksum);
        let frame = &mut [0; MAX_IMAGE_FRAME_BYTES];
        let len_bytes = zstd_safe::compress(&mut frame[..], &bytes[16..], 1).expect("it fits");
        let mut page = page_with([]);
        let op = Op::CompressedImage { kind: KIND, checksum, frame: &frame[..len_bytes] };
        let error = apply_op(&mut page, &op).expect_err("it is refused").to_string();
        assert!(error.contains(expected) && page == page_with([]), "{error}");
    };
    check(|bytes| bytes[16] ^= 1, "page 70001 found");
    check(|bytes| bytes[44] += 1, "two items overlap");
    check(|bytes| bytes.push(0), "does not decompress to a page");
    check(|bytes| bytes.truncate(PAGE_BYTES - 1), "does not decompress to a page");
}

#[test]
fn only_initialised_pages_that_shrink_become_images() {
    let buffer = &mut [0; MAX_IMAGE_FRAME_BYTES];
    assert_eq!(compress_image(&Page::never_written(ID), buffer), None);
    assert_eq!(compress_image(&page_with([SeededRng::new(3).random_bytes(7500)]), buffer), None);
}

#[test]
fn an_image_with_other_operations_has_no_stored_form() {
    let (page, buffer) = (loaded_page(&mut SeededRng::new(4)), &mut [0; MAX_IMAGE_FRAME_BYTES]);
    let image = compress_image(&page, buffer).expect("it shrinks");
    for ops in [[image, Op::Compact], [Op::Compact, image]] {
        assert_eq!(decode_record(&record(Lsn::new(9), &ops)).expect("a record").to_stored_image(), None);
    }
}

#[test]
fn records_are_compressed_unless_they_are_mostly_images() {
    let image = image_record(&loaded_page(&mut SeededRng::new(5)), Lsn::new(9));
    let row = record(Lsn::new(9), &[Op::InsertItem { slot: 0, bytes: &[1; 1000], shifts_slots: true }]);
    let check =
        |images, rows| are_mostly_compressed_images(&[row.repeat(rows), image.repeat(images)].concat());
    assert!(check(1, 0) && check(8, 16));
    assert!(!check(0, 0) && !check(0, 1) && !check(8, 17));
}

#[test]
fn zstd_reads_an_uncompressed_frame_of_any_length() {
    for len_bytes in [1, 16, (128 << 10) - 1, 128 << 10, (128 << 10) + 1, 9 << 20] {
        let contents = SeededRng::new(6).random_bytes(len_bytes);
        let (frame, mut read) = (uncompressed_frame(&contents), vec![0; len_bytes]);
        assert_eq!(zstd_safe::get_frame_content_size(&frame).ok().flatten(), Some(len_bytes as u64));
        assert!(decompress(&frame, &mut read) == Some(len_bytes) && read == contents, "{len_bytes}");
    }
}
