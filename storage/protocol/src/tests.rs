//! Tests that involve several state machines, and table-driven tests.

mod batch_tables;
mod bundle_tables;
mod catch_up_tables;
mod changes;
mod checkers;
mod codec_tables;
mod early_read_tables;
mod encoding_tables;
mod fuzz_targets;
mod history_tables;
mod hostile;
mod image_tables;
mod loss_tables;
mod membership_tables;
mod quorum_tables;
mod read_route_tables;
mod recovery_tables;
mod rng;
mod scenarios;
mod schedule;
mod segment_harness;
mod segment_tables;
mod world;
mod writer_tables;

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader};

use crate::batch::{BatchBuilder, RecordBatch};
use crate::geometry::{GroupMember, Membership};
use crate::ids::{NodeId, SegmentId, Zone};

/// A small encoded operation.
fn sample_ops() -> OpsBuf {
    let mut ops = OpsBuf::new();
    ops.push(&redoubt_page::Op::Initialise { kind: PageKind::new(1), special: &[] });
    ops
}

fn lsn(raw: u64) -> Lsn {
    Lsn::new(raw)
}

/// Builds a batch from records given as (LSN, previous LSN in the volume, whether it ends a mini-transaction). The
/// first record follows `prev_pg` in its protection group.
fn batch_from_records(pg: u32, prev_pg: u64, records: &[(u64, u64, bool)]) -> RecordBatch {
    let mut builder = BatchBuilder::default();
    let mut prev = prev_pg;
    for &(number, prev_volume, cpl) in records {
        let header = RecordHeader {
            lsn: lsn(number),
            page_id: PageId::new(u64::from(pg) * 100 + number % 7),
            pg: PgId::new(pg),
            prev_pg_lsn: lsn(prev),
            prev_page_lsn: Lsn::ZERO,
            prev_volume_lsn: lsn(prev_volume),
            flags: if cpl { RecordFlags::CPL } else { RecordFlags::NONE },
        };
        builder.push(&header, sample_ops().as_bytes());
        prev = number;
    }
    builder.take().expect("a batch has records")
}

/// Builds a batch of the consecutive records `first..=last`. The last is a consistency point.
fn consecutive_batch(prev_pg: u64, first: u64, last: u64) -> RecordBatch {
    let records: Vec<(u64, u64, bool)> =
        (first..=last).map(|n| (n, if n == first { prev_pg } else { n - 1 }, n == last)).collect();
    batch_from_records(0, prev_pg, &records)
}

fn member(segment: u64, join_point: u64) -> GroupMember {
    GroupMember {
        segment: SegmentId::new(segment),
        node: NodeId::new(segment as u16),
        zone: Zone::new((segment % 3) as u8),
        join_lsn: lsn(join_point),
    }
}

fn six_members(first_segment: u64) -> Arc<Membership> {
    let members = (first_segment..first_segment + 6).map(|s| member(s, 0)).collect();
    Arc::new(Membership::with_default_quorums(MembershipEpoch::new(1), members).expect("six equal members"))
}
