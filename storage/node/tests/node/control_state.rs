//! Tests that a node with segments of many protection groups recovers their control state after a crash.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_io::Storage;
use redoubt_node::log::block::BlockKind;
use redoubt_node::log::position::LogId;
use redoubt_node::log::ring::{Log, LogConfig, WriteGroup};
use redoubt_node::{SLOTS_FILE_NAME, Shard, ShardHandle, ShardIdentity, ShardOptions};
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};
use redoubt_protocol::{
    Address, ControlState, CreateSegment, GroupMember, Membership, Message, NodeId, RequestId, SegmentId,
    SenderId, StatusRequest, TruncationHistory, VolumeId, WriteHistory, Zone,
};

use crate::nodes::CollectingOutbound;
use crate::poll::{expect_ready, poll_once};

/// Starts the node, sends it the batches of messages so that each batch results in one write, and kills it. Returns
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

fn item(tag: u8, contents: &[u8]) -> Vec<u8> {
    [&[tag][..], &(contents.len() as u32).to_le_bytes(), contents].concat()
}

fn history_item(epoch: u64) -> Vec<u8> {
    item(1, &epoch.to_le_bytes())
}

fn segment_item(pg: u32, epoch: u64) -> Vec<u8> {
    let Message::CreateSegment(create) = create_segment_message(pg) else { panic!("another message") };
    let mut control = ControlState::for_new_segment(&create).expect("it is valid");
    control.volume_epoch = VolumeEpoch::new(epoch.max(1));
    control.history_writer_epoch = control.volume_epoch;
    control.history = Arc::new(TruncationHistory::new(VolumeEpoch::new(epoch)));
    let mut contents = [&epoch.to_le_bytes()[..], &[0; 48]].concat();
    control.encode(&mut contents);
    item(2, &contents)
}

/// Returns a shard as release 0.6.0 left it: without slots, and with the history of epoch 2 in the log's last write.
fn shard_with_promises_in_the_log() -> CrashSimStorage {
    let storage = CrashSimStorage::new();
    run_and_kill(&storage, Vec::new());
    let config = LogConfig {
        log_id: LogId::new(5),
        chunk_bytes: 1 << 20,
        max_chunks: 6,
        nodes: vec![NodeId::new(0)],
        max_cached_blocks: 0,
        tail_cache_bytes: 0,
        cipher: None,
    };
    let state = [
        item(3, &[1_u64, 0].map(u64::to_le_bytes).concat()),
        history_item(0),
        segment_item(0, 0),
        segment_item(1, 0),
    ];
    let changes = [[history_item(2), segment_item(0, 2)].concat(), segment_item(1, 2)];
    expect_ready(async {
        let mut identity = storage.read_control("shard").await.expect("readable").expect("it exists");
        identity[4] = 2;
        storage.write_control("shard", &identity).await.expect("written");
        storage.remove(SLOTS_FILE_NAME).await.expect("removed");
        storage.remove("log/chunk-00000").await.expect("removed");
        let (log, _) = Log::open(Rc::new(storage.clone()), config).await.expect("opened");
        log.begin_generation(&[vec![state.concat()]]).await.expect("begun");
        let groups = changes.map(|items| WriteGroup::of_items(BlockKind::StateChanges, 0, items));
        assert_eq!(log.append(&groups).await.expect("written"), 2);
    });
    storage
}

#[test]
fn promises_in_an_old_log_move_to_the_slots_even_on_a_full_disk() {
    let storage = shard_with_promises_in_the_log();
    storage.set_capacity_bytes(Some(storage.used_bytes()));
    check_history(&storage, 1, 2);
    for number in 0..3 {
        expect_ready(storage.remove(&format!("log/chunk-{number:05}"))).expect("removed");
    }
    check_history(&storage, 1, 2);
}

#[test]
fn promises_in_an_old_log_do_not_undo_newer_ones_on_a_full_disk() {
    let storage = shard_with_promises_in_the_log();
    storage.set_capacity_bytes(Some(storage.used_bytes()));
    // The first start is killed before it writes the old chunk's index.
    run_and_kill(&storage, Vec::new());
    run_and_kill(&storage, vec![vec![history_message(1, 3)]]);
    check_history(&storage, 1, 3);
}

#[test]
fn a_torn_write_that_loses_a_history_of_an_old_log_is_not_treated_as_damage() {
    let storage = shard_with_promises_in_the_log();
    let last_byte = |name: &String| storage.durable_contents(name)?.iter().rposition(|byte| *byte != 0);
    let mut chunks = (0..3).map(|number| format!("log/chunk-{number:05}"));
    let (end, chunk) = chunks.find_map(|name| Some((last_byte(&name)?, name))).expect("one was written");
    storage.damage(&chunk, (end - end % 4096) as u64, &[0; 512]);
    check_history(&storage, 1, 0);
}

#[test]
fn changes_that_are_too_many_for_a_slot_go_to_the_checkpoint() {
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
