//! Tests with random operation sequences, compared with the model and with their own replay from records.

use expect_test::expect;
use redoubt_page::{
    ApplyError, ApplyOutcome, Lsn, Op, OpsBuf, PAGE_BYTES, Page, PageId, PageKind, PatchTarget, PgId,
    RecordFlags, RecordHeader, apply, apply_op, decode_record, encode_record, page_checksum, records,
    set_lsn_after_record,
};

use crate::model::{Model, ModelError};
use crate::seeded::SeededRng;

const PAGE_ID: PageId = PageId::new(12);

/// Generates operations that are mostly valid for a given page. Its parameters vary with the seed, because uniform
/// weights would never fill a page with tiny items or leave it almost empty.
pub struct OpGenerator {
    pub random: SeededRng,
    item_bytes_max: usize,
    delete_odds: usize,
    shifts_slots: bool,
}

impl OpGenerator {
    pub fn new(seed: u64) -> Self {
        let mut random = SeededRng::new(seed);
        Self {
            item_bytes_max: [1, 8, 60, 400, 3000][random.random_below(5)],
            delete_odds: [2, 4, 9][random.random_below(3)],
            shifts_slots: random.one_in(2),
            random,
        }
    }

    /// Encodes one random operation. It is valid for `page`, except in about one case in twenty.
    pub fn push_op(&mut self, page: &Page, ops: &mut OpsBuf) {
        let random = &mut self.random;
        let slot_count = usize::from(page.slot_count());
        let beyond = usize::from(random.one_in(20));
        let any_slot = random.random_below(slot_count + beyond) as u16;
        let len = random.random_below(self.item_bytes_max + 1);
        let item = random.random_bytes(len);
        if !page.is_initialised() || random.one_in(400) {
            let len = [0, 16, 24, 300][random.random_below(4)];
            let special = random.random_bytes(len);
            return ops.push(&Op::Initialise { kind: PageKind::new(random.next() as u8), special: &special });
        }
        let shifts_slots = self.shifts_slots ^ random.one_in(30);
        if random.one_in(self.delete_odds) {
            return ops.push(&Op::DeleteItem { slot: any_slot, shifts_slots });
        }
        match random.random_below(24) {
            0..12 => {
                let slot = match page.first_unused_slot() {
                    Some(unused) if !shifts_slots && !random.one_in(3) => unused,
                    _ if shifts_slots => random.random_below(slot_count + 1) as u16,
                    _ => slot_count as u16 + u16::from(random.one_in(50)),
                };
                ops.push(&Op::InsertItem { slot, bytes: &item, shifts_slots });
            }
            12..18 => ops.push(&Op::ReplaceItem { slot: any_slot, bytes: &item }),
            18..21 => {
                let target =
                    if random.one_in(3) { PatchTarget::Special } else { PatchTarget::Slot(any_slot) };
                let len = match target {
                    PatchTarget::Special => page.special().len(),
                    PatchTarget::Slot(slot) => page.item(slot).map_or(4, <[u8]>::len),
                };
                let offset = random.random_below(len + 1);
                let beyond = usize::from(random.one_in(20));
                let patch_len = random.random_below(len - offset + 1 + beyond);
                let patch = random.random_bytes(patch_len);
                ops.push(&Op::PatchBytes { target, offset: offset as u16, bytes: &patch });
            }
            21 if random.one_in(10) => {
                ops.push(&Op::TruncateItems { from_slot: random.random_below(slot_count + 2) as u16 });
            }
            22 if random.one_in(20) => ops.push(&Op::FullImage { bytes: page.bytes() }),
            _ => ops.push(&Op::Compact),
        }
    }
}

fn apply_and_compare_with_model(page: &mut Page, model: &mut Model, op: &Op<'_>) -> Result<(), ModelError> {
    let before = page.clone();
    let expected = model.apply(op);
    let outcome = apply_op(page, op).map_err(|error| ModelError::from_apply_error(&error));
    assert_eq!(outcome, expected, "{}", redoubt_page::describe_op(op));
    if outcome.is_err() {
        assert!(*page == before, "a refused operation changes nothing");
    }
    assert_eq!(Model::from_page(page), *model, "{}", redoubt_page::describe_op(op));
    assert_eq!(page.validate(), Ok(()), "{}", redoubt_page::describe_op(op));
    if page.is_initialised() {
        assert_eq!(page.reclaimable_free_bytes(), model.free_bytes());
        assert_eq!(
            page.first_unused_slot(),
            model.slots.iter().position(Option::is_none).map(|at| at as u16)
        );
    }
    outcome
}

#[test]
fn pages_match_the_model() {
    let (mut refused, mut full) = (0, 0);
    for seed in 0..150 {
        let mut generator = OpGenerator::new(seed);
        let (mut page, mut model) = (Page::never_written(PAGE_ID), Model::default());
        for _ in 0..400 {
            let mut ops = OpsBuf::new();
            generator.push_op(&page, &mut ops);
            for op in &ops {
                match apply_and_compare_with_model(&mut page, &mut model, &op) {
                    Ok(()) => {}
                    Err(ModelError::NoSpace) => full += 1,
                    Err(_) => refused += 1,
                }
            }
        }
    }
    assert!(full > 500 && refused > 500, "the sequences reach full pages ({full}) and refusals ({refused})");
}

/// Builds records as the writer does: it applies each operation to its own page, then sets the LSN.
fn write_records(seed: u64, count: u64) -> (Page, Vec<u8>) {
    let mut generator = OpGenerator::new(seed);
    let mut page = Page::never_written(PAGE_ID);
    let mut log = Vec::new();
    let mut ops = OpsBuf::new();
    let mut lsn = Lsn::ZERO;
    for _ in 0..count {
        ops.clear();
        let prev_page_lsn = page.lsn();
        for _ in 0..=generator.random.random_below(4) {
            let mut next = OpsBuf::new();
            generator.push_op(&page, &mut next);
            for op in &next {
                if apply_op(&mut page, &op).is_ok() {
                    ops.push(&op);
                }
            }
        }
        if ops.is_empty() {
            continue;
        }
        lsn = lsn.checked_add(1 + generator.random.random_below(300) as u64).expect("far from the end");
        set_lsn_after_record(&mut page, lsn);
        encode_record(&header(lsn, prev_page_lsn), ops.as_bytes(), &mut log);
    }
    (page, log)
}

fn header(lsn: Lsn, prev_page_lsn: Lsn) -> RecordHeader {
    RecordHeader {
        lsn,
        page_id: PAGE_ID,
        pg: PgId::new(0),
        prev_pg_lsn: prev_page_lsn,
        prev_page_lsn,
        prev_volume_lsn: lsn.checked_sub(1).expect("an LSN is at least 1"),
        flags: if lsn.get().is_multiple_of(2) { RecordFlags::CPL } else { RecordFlags::NONE },
    }
}

#[test]
fn replaying_records_reproduces_the_written_page() {
    for seed in 0..60 {
        let (written, log) = write_records(seed, 200);
        let mut redone = Page::never_written(PAGE_ID);
        let mut lsn = Lsn::ZERO;
        for record in records(&log) {
            let record = record.expect("what was encoded decodes");
            assert_eq!(record.header(), &header(record.lsn(), lsn), "the header round trips");
            assert_eq!(decode_record(record.bytes()), Ok(record));
            lsn = record.lsn();
            assert_eq!(apply(&mut redone, &record), Ok(ApplyOutcome::Applied));
            assert_eq!(redone.lsn(), lsn);
            // A duplicate record, as from gossip or after a reconnection, has no effect.
            let before = redone.clone();
            assert_eq!(apply(&mut redone, &record), Ok(ApplyOutcome::AlreadyApplied));
            assert!(redone == before);
        }
        assert!(redone == written, "seed {seed}: the page redone is the page written, to the byte");
    }
}

#[test]
fn a_missing_record_is_detected() {
    let (_, log) = write_records(3, 50);
    let all: Vec<_> = records(&log).map(|record| record.expect("what was encoded decodes")).collect();
    for left_out in 0..all.len() - 1 {
        let mut page = Page::never_written(PAGE_ID);
        for record in &all[..left_out] {
            assert_eq!(apply(&mut page, record), Ok(ApplyOutcome::Applied));
        }
        let before = page.clone();
        let refused = apply(&mut page, &all[left_out + 1]);
        assert!(matches!(refused, Err(ApplyError::WrongPageVersion { .. })), "{refused:?}");
        assert!(page == before);
    }
}

#[test]
fn a_record_that_fails_midway_changes_nothing() {
    let (page, _) = write_records(5, 100);
    let mut ops = OpsBuf::new();
    ops.push(&Op::Compact);
    ops.push(&Op::TruncateItems { from_slot: 0 });
    ops.push(&Op::DeleteItem { slot: 9, shifts_slots: false });
    let mut bytes = Vec::new();
    encode_record(&header(page.lsn().next(), page.lsn()), ops.as_bytes(), &mut bytes);
    let mut changed = page.clone();
    let refused = apply(&mut changed, &decode_record(&bytes).expect("what was encoded decodes"));
    assert_eq!(refused, Err(ApplyError::NoSuchSlot { slot: 9, slot_count: 0 }));
    assert!(changed == page);
}

#[test]
fn a_record_whose_last_patch_fails_changes_nothing() {
    let mut page = Page::never_written(PAGE_ID);
    let insert = |slot, bytes: &'static [u8], shifts_slots| Op::InsertItem { slot, bytes, shifts_slots };
    let patch = |bytes: &'static [u8]| Op::PatchBytes { target: PatchTarget::Slot(0), offset: 0, bytes };
    for op in [Op::Discard, insert(0, b"four", false)] {
        apply_op(&mut page, &op).expect("it fits");
    }
    for pair in [
        [patch(b"x"), patch(b"too long")],
        [insert(1, b"x", false), patch(b"too long")],
        [insert(0, b"x", true), patch(b"FOUR")],
        [Op::ReplaceItem { slot: 0, bytes: b"x" }, patch(b"FOUR")],
    ] {
        let (mut ops, mut bytes, mut changed) = (OpsBuf::new(), Vec::new(), page.clone());
        pair.iter().for_each(|op| ops.push(op));
        encode_record(&header(page.lsn().next(), page.lsn()), ops.as_bytes(), &mut bytes);
        let refused = apply(&mut changed, &decode_record(&bytes).expect("what was encoded decodes"));
        assert!(matches!(refused, Err(ApplyError::PatchOutOfBounds { .. })) && changed == page, "{pair:?}");
    }
}

/// Item placement is part of the format, because nodes running different versions must produce identical bytes. This
/// checksum over many pages changes if placement, packing or zeroing does.
#[test]
fn item_placement_and_compaction_are_stable() {
    let mut sums = Vec::new();
    for seed in 1000..1040 {
        let (page, log) = write_records(seed, 300);
        sums.extend_from_slice(&page_checksum(page.bytes()).to_le_bytes());
        sums.extend_from_slice(&(log.len() as u32).to_le_bytes());
    }
    sums.resize(PAGE_BYTES, 0);
    let image = sums.try_into().expect("resized");
    expect!["ac8fdeb0"].assert_eq(&format!("{:08x}", page_checksum(&image)));
}
