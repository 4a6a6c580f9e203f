//! Tests that a node with segments of many protection groups recovers their control state after a crash.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_node::{Shard, ShardHandle, ShardIdentity, ShardOptions};
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};
use redoubt_protocol::{
    Address, CreateSegment, GroupMember, Membership, Message, NodeId, RequestId, SegmentId, SenderId,
    StatusRequest, TruncationHistory, VolumeId, WriteHistory, Zone,
};

use crate::nodes::CollectingOutbound;
use crate::poll::{expect_ready, poll_once};

/// Starts the node, sends it the batches of messages so that each batch results in one log write, and kills it. Returns
/// the node's responses.
fn run_and_kill(storage: &CrashSimStorage, batches: Vec<Vec<Message>>) -> Vec<Message> {
    let (handle, said, chunk_bytes) = (ShardHandle::new(), CollectingOutbound::default(), 1 << 20);
    let (files, outbound) = (Rc::new(storage.clone()), Box::new(said.clone()));
    let options = ShardOptions { chunk_bytes, ..ShardOptions::default() };
    let identity = ShardIdentity {
        log_id: 5,
        store_count: 1,
        log_chunk_bytes: chunk_bytes,
        nodes: vec![(NodeId::new(0), 1)],
    };
    let shard = match storage.used_bytes() {
        0 => expect_ready(Shard::create(files, identity, options, handle.clone(), outbound)),
        _ => expect_ready(Shard::open(files, options, handle.clone(), outbound)),
    };
    let mut running = pin!(shard.expect("it starts").run());
    for batch in batches {
        batch.into_iter().for_each(|message| handle.send(SenderId::new(1), message));
        assert!((0..300).all(|_| poll_once(running.as_mut()).is_pending()));
    }
    storage.kill(0);
    said.0.take()
}

fn address(pg: u32) -> Address {
    Address { pg: PgId::new(pg), segment: SegmentId::new(u64::from(pg) + 1) }
}

fn create_segment_message(pg: u32) -> Message {
    let to = address(pg);
    let member =
        GroupMember { segment: to.segment, node: NodeId::new(0), zone: Zone::new(0), join_lsn: Lsn::ZERO };
    Message::CreateSegment(Box::new(CreateSegment {
        to,
        request: RequestId::new(0),
        volume: VolumeId::new([3; 16]),
        segment_pages: 8,
        volume_epoch: VolumeEpoch::new(1),
        history: Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
        membership: Arc::new(
            Membership::with_default_quorums(MembershipEpoch::new(1), vec![member]).expect("one member"),
        ),
    }))
}

fn history_message(pg: u32, epoch: u64) -> Message {
    let volume_epoch = VolumeEpoch::new(epoch);
    let history = Arc::new(TruncationHistory::new(volume_epoch));
    Message::WriteHistory(WriteHistory { to: address(pg), request: RequestId::new(0), volume_epoch, history })
}

#[track_caller]
fn check_history(storage: &CrashSimStorage, pg: u32, epoch: u64) {
    let ask = Message::StatusRequest(StatusRequest { to: address(pg), request: RequestId::new(0) });
    let said = run_and_kill(storage, vec![vec![ask]]);
    assert!(
        matches!(&said[..], [Message::Status(s)] if s.is_undamaged && s.history_epoch.get() == epoch),
        "{said:?}"
    );
}

#[test]
fn a_torn_write_that_loses_a_history_is_not_treated_as_damage() {
    let (storage, chunk) = (CrashSimStorage::new(), "log/chunk-00000");
    run_and_kill(
        &storage,
        vec![
            vec![create_segment_message(0), create_segment_message(1)],
            vec![history_message(0, 2), history_message(1, 2)],
        ],
    );
    let end =
        storage.durable_contents(chunk).expect("there").iter().rposition(|byte| *byte != 0).expect("written");
    storage.damage(chunk, (end - end % 4096) as u64, &[0; 512]);
    check_history(&storage, 1, 0);
}

#[test]
fn a_control_write_deferred_to_the_next_generation_keeps_its_history() {
    let storage = CrashSimStorage::new();
    let overlong = [history_message(0, 3)]
        .into_iter()
        .chain((2..2100).map(create_segment_message))
        .chain([history_message(1, 2)]);
    run_and_kill(
        &storage,
        vec![
            vec![create_segment_message(0), create_segment_message(1)],
            vec![history_message(0, 2)],
            overlong.collect(),
        ],
    );
    check_history(&storage, 1, 2);
}
