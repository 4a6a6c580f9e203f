//! Smoke tests of the fuzz targets, with random bytes and with slightly mutated valid inputs.

use crate::fuzz_targets::{fuzz_damaged_page, fuzz_decode_and_apply};
use redoubt_page::{
    Lsn, OpsBuf, Page, PageId, PgId, RecordFlags, RecordHeader, apply_op, encode_record, set_lsn_after_record,
};

use crate::random_ops::OpGenerator;
use crate::seeded::SeededRng;

/// Generates a valid log for one page, and the page that results from it.
fn valid_input(seed: u64, records: u64) -> (Vec<u8>, Page) {
    let mut generator = OpGenerator::new(seed);
    let (mut page, mut log) = (Page::never_written(PageId::new(0)), Vec::new());
    for lsn in (1..=records).map(Lsn::new) {
        let mut ops = OpsBuf::new();
        generator.push_op(&page, &mut ops);
        let op = ops.iter().next().expect("one was pushed");
        let prev_page_lsn = page.lsn();
        if apply_op(&mut page, &op).is_err() {
            continue;
        }
        set_lsn_after_record(&mut page, lsn);
        let header = RecordHeader {
            lsn,
            page_id: page.page_id(),
            pg: PgId::new(0),
            prev_pg_lsn: prev_page_lsn,
            prev_page_lsn,
            prev_volume_lsn: prev_page_lsn,
            flags: RecordFlags::NONE,
        };
        encode_record(&header, ops.as_bytes(), &mut log);
    }
    (log, page)
}

fn mutate_bytes(random: &mut SeededRng, bytes: &mut Vec<u8>, within: usize) {
    for _ in 0..=random.random_below(4) {
        let at = random.random_below(within.min(bytes.len()));
        match random.random_below(8) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.next() as u8),
            2 => {
                bytes.remove(at);
            }
            3 => bytes[at] ^= 1 << random.random_below(8),
            _ => bytes[at] = [0, 1, 0x7f, 0x80, 0xff, random.next() as u8][random.random_below(6)],
        }
        if bytes.is_empty() {
            return;
        }
    }
}

#[test]
fn random_bytes_never_panic() {
    let mut random = SeededRng::new(1);
    for _ in 0..20_000 {
        let len = random.random_below(60);
        let mut bytes = random.random_bytes(len);
        // Use small values, because most random bytes fail at the first length or tag.
        bytes.iter_mut().for_each(|byte| *byte %= [10, 32, 255][len % 3]);
        fuzz_decode_and_apply(&bytes);
    }
}

#[test]
fn mutated_logs_never_panic() {
    let mut random = SeededRng::new(2);
    for seed in 0..40 {
        let (log, _) = valid_input(seed, 60);
        fuzz_decode_and_apply(&log);
        for _ in 0..40 {
            let mut mutated = log.clone();
            mutate_bytes(&mut random, &mut mutated, usize::MAX);
            fuzz_decode_and_apply(&mutated);
        }
    }
}

#[test]
fn mutated_pages_never_panic() {
    let mut random = SeededRng::new(3);
    for seed in 0..60 {
        let (_, page) = valid_input(seed, 80);
        for _ in 0..60 {
            // The input is an image with a damaged header or slot array, followed by operations that suit the original
            // page.
            let mut generator = OpGenerator::new(random.next());
            let mut ops = OpsBuf::new();
            (0..20).for_each(|_| generator.push_op(&page, &mut ops));
            let mut image = page.bytes().to_vec();
            for _ in 0..random.random_below(4) {
                let within = if random.one_in(3) { 8192 } else { 60 };
                let at = random.random_below(within);
                image[at] = random.next() as u8;
            }
            image.extend_from_slice(ops.as_bytes());
            fuzz_damaged_page(&image);
        }
    }
}
