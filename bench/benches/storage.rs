//! Microbenchmarks of the per-record work in storage: a node applying a record to a page, and the writer tracking the
//! quorum.

use divan::Bencher;
use redoubt_page::{
    Lsn, MembershipEpoch, Op, OpsBuf, Page, PageId, PageKind, PatchTarget, PgId, RecordFlags, RecordHeader,
    RecordRef, VolumeEpoch, apply, decode_record, encode_record,
};
use redoubt_protocol::{
    Address, AppendAck, GroupMember, InitialGroupState, LSN_ALLOCATION_LIMIT, MIN_UNACKED_LIMIT_BYTES,
    Membership, Message, NewRecord, NodeId, RequestId, SegmentId, Status, TruncationHistory, VolumeGeometry,
    WriterCore, WriterEvent, WriterStart, Zone,
};
use std::sync::Arc;

const EPOCH: VolumeEpoch = VolumeEpoch::new(1);
const GROUP: PgId = PgId::new(0);

fn main() {
    divan::main();
}

fn record_header(lsn: u64, page: PageId) -> RecordHeader {
    RecordHeader {
        lsn: Lsn::new(lsn),
        page_id: page,
        pg: GROUP,
        prev_pg_lsn: Lsn::new(lsn - 1),
        prev_page_lsn: Lsn::new(lsn - 1),
        prev_volume_lsn: Lsn::new(lsn - 1),
        flags: RecordFlags::CPL,
    }
}

fn encoded_record(lsn: u64, page: PageId, ops: &[Op<'_>]) -> Vec<u8> {
    let (mut buffer, mut out) = (OpsBuf::new(), Vec::new());
    ops.iter().for_each(|op| buffer.push(op));
    encode_record(&record_header(lsn, page), buffer.as_bytes(), &mut out);
    out
}

/// Returns a heap page with 60 rows of 100 bytes.
fn heap_page() -> Page {
    let mut page = Page::never_written(PageId::new(7));
    let row = [7; 100];
    let mut ops = vec![Op::Initialise { kind: PageKind::new(1), special: &[] }];
    ops.extend((0..60).map(|slot| Op::InsertItem { slot, bytes: &row, shifts_slots: false }));
    let record = encoded_record(1, page.page_id(), &ops);
    apply(&mut page, &decode(&record)).expect("a good record");
    page
}

fn decode(bytes: &[u8]) -> RecordRef<'_> {
    decode_record(bytes).expect("a whole record")
}

/// Measures a node applying an in-place change to a row: checking the record, applying it and advancing the page LSN.
#[divan::bench]
fn apply_patch(bencher: Bencher<'_, '_>) {
    let page = heap_page();
    let record = encoded_record(
        2,
        page.page_id(),
        &[Op::PatchBytes { target: PatchTarget::Slot(30), offset: 16, bytes: &[1; 8] }],
    );
    bencher.with_inputs(|| page.clone()).bench_refs(|page| apply(page, &decode(&record)).expect("applied"));
}

/// Measures a node applying the record of a HOT update.
#[divan::bench]
fn apply_hot_update(bencher: Bencher<'_, '_>) {
    let page = heap_page();
    let row = [8; 100];
    let ops = [
        Op::PatchBytes { target: PatchTarget::Slot(30), offset: 4, bytes: &[1; 12] },
        Op::InsertItem { slot: 60, bytes: &row, shifts_slots: false },
    ];
    let record = encoded_record(2, page.page_id(), &ops);
    bencher.with_inputs(|| page.clone()).bench_refs(|page| apply(page, &decode(&record)).expect("applied"));
}

fn segment_address(segment: u64) -> Address {
    Address { pg: GROUP, segment: SegmentId::new(segment) }
}

/// Returns a writer with one protection group whose six segments are connected and empty.
fn connected_writer() -> WriterCore {
    let member = |segment: u64| GroupMember {
        segment: SegmentId::new(segment),
        node: NodeId::new(segment as u16),
        zone: Zone::new((segment % 3) as u8),
        join_lsn: Lsn::ZERO,
    };
    let members = (1..=6).map(member).collect();
    let membership =
        Membership::with_default_quorums(MembershipEpoch::new(1), members).expect("six equal members");
    let mut core = WriterCore::open(WriterStart {
        volume_epoch: EPOCH,
        geometry: VolumeGeometry::new(1 << 20).expect("a geometry"),
        history: Arc::new(TruncationHistory::new(EPOCH)),
        vdl: Lsn::ZERO,
        read_floor: Lsn::ZERO,
        groups: vec![InitialGroupState { membership: Arc::new(membership), tail_lsn: Lsn::ZERO }],
        lsn_allocation_limit: LSN_ALLOCATION_LIMIT,
        max_unacked_bytes: MIN_UNACKED_LIMIT_BYTES,
        max_straggler_bytes: 1 << 20,
    });
    for segment in 1..=6 {
        core.on_connected(segment_address(segment));
        assert!(matches!(core.poll_send(segment_address(segment)), Some(Message::StatusRequest(_))));
        core.on_message(&Message::Status(Status {
            from: segment_address(segment),
            request: RequestId::new(1),
            volume_epoch: EPOCH,
            history_epoch: EPOCH,
            membership_epoch: MembershipEpoch::new(1),
            scl: Lsn::ZERO,
            highest_received_lsn: Lsn::ZERO,
            persisted_vdl: Lsn::ZERO,
            coalesced_lsn: Lsn::ZERO,
            read_floor: Lsn::ZERO,
            has_caught_up_once: true,
            is_undamaged: true,
        }));
    }
    core
}

/// Measures one commit in the writer: assigning the LSN, building a batch for each of six segments, and handling six
/// acknowledgements, the fourth of which advances the VDL.
#[divan::bench]
fn quorum_step(bencher: Bencher<'_, '_>) {
    let mut core = connected_writer();
    let mut ops = OpsBuf::new();
    ops.push(&Op::PatchBytes { target: PatchTarget::Slot(1), offset: 0, bytes: &[7; 100] });
    bencher.bench_local(move || {
        let budget =
            core.reserve_append_budget(1, ops.as_bytes().len() as u64).expect("everything is acknowledged");
        let record = NewRecord { page: PageId::new(9), prev_page_lsn: Lsn::ZERO, ops: ops.as_bytes() };
        let cpl = core.append(budget, [record].into_iter(), |_, _| {}).cpl;
        let mut moved = 0;
        for segment in 1..=6 {
            while let Some(message) = core.poll_send(segment_address(segment)) {
                divan::black_box(message);
            }
            let ack = AppendAck { from: segment_address(segment), volume_epoch: EPOCH, scl: cpl };
            moved += u32::from(core.on_ack(&ack) == WriterEvent::VdlAdvanced);
        }
        assert_eq!((moved, core.vdl()), (1, cpl));
    });
}
