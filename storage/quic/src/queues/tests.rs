//! Tests that work which arrives for borrowed connections is neither lost nor unbounded.

use bytes::BytesMut;
use quinn_udp::RecvMeta;
use redoubt_client::NodeMessageReceiver;
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};
use redoubt_protocol::{Address, Append, CompressedAppend, Epochs, SegmentId};

use super::*;
use crate::addresses::Resolver;
use crate::socket::{OutgoingDatagrams, Socket};
use crate::{AddressDirectory, Identity, MemberName, NodeAddress, tls};

const PACE: SendPacing = SendPacing::FastestQuorum;

/// Nodes 0 and 1 have the same address. No test sends anything there.
struct Addresses;

impl AddressDirectory for Addresses {
    fn address(&self, node: NodeId) -> Option<NodeAddress> {
        NodeAddress::parse(&format!("7 1 127.0.0.1:{}", 4000 + node.get().max(1)))
    }
}

/// Queues for three nodes that are being dialled and have nothing to do until the returned time.
fn idle_queues() -> (Queues, Instant) {
    idle_queues_for_cores(2)
}

fn idle_queues_for_cores(cores: usize) -> (Queues, Instant) {
    let home = tempfile::tempdir().expect("a temporary directory");
    tls::issue_certificates(home.path(), &[MemberName::Writer]).expect("certificates");
    let identity = Identity::load(home.path(), MemberName::Writer).expect("issued");
    let socket = Socket::bind(([127, 0, 0, 1], 0).into()).expect("a socket");
    let template = Endpoint::new(&identity, &socket, None).expect("an endpoint");
    let mut queues = Queues::new(template, &[0, 1, 2].map(NodeId::new), ThreadCounts::for_cores(cores));
    let (resolver, receiver) =
        (Resolver::start(Arc::new(Addresses)).expect("a thread"), NodeMessageReceiver::new());
    let (timeout, later) =
        (Instant::now() + Duration::from_secs(60), Instant::now() + Duration::from_secs(3600));
    for at in 0..3 {
        let mut connections = queues.borrow_to_receive(at, None).expect("available");
        while connections.has_route(&queues.routes[at]) {
            assert!(Instant::now() < timeout, "node {at} is not dialled");
            connections.receive(
                Instant::now(),
                &receiver,
                &resolver,
                &mut OutgoingDatagrams::default(),
                &mut Vec::new(),
            );
        }
        queues.give_back(at, connections, None, PACE);
        let connections = queues.borrow_to_transmit(at).expect("a transmission follows a reception");
        queues.give_back(at, connections, Some(later), PACE);
    }
    assert_eq!(queues.drains.pop_front(), Some(PACE), "the routes have changed");
    assert_eq!(queues.deadline(0, later), later);
    (queues, later)
}

fn records(bytes: usize) -> Message {
    let header = Append {
        to: Address { pg: PgId::new(0), segment: SegmentId::new(1) },
        epochs: Epochs { volume: VolumeEpoch::new(1), membership: MembershipEpoch::new(1) },
        vdl: Lsn::ZERO,
        pg_tail: Lsn::ZERO,
        read_floor: Lsn::ZERO,
        batch: None,
    };
    Message::CompressedAppend(Box::new(CompressedAppend { header, compressed_blocks: vec![0; bytes].into() }))
}

fn datagram(port: u16, bytes: usize) -> Datagram {
    let mut meta = RecvMeta::default();
    meta.addr = ([127, 0, 0, 1], port).into();
    (meta, BytesMut::zeroed(bytes))
}

/// Borrows a node's connections as a sender does, and empties their outbox.
fn borrow(queues: &mut Queues, at: u16) -> Box<NodeConnections> {
    queues.queue_message(NodeId::new(at), records(1));
    let mut connections = queues.borrow_to_transmit(at.into()).expect("available");
    connections.outbox.clear();
    connections
}

#[test]
fn messages_for_borrowed_connections_wait_in_order_and_do_not_delay_other_nodes() {
    let (mut queues, later) = idle_queues();
    let borrowed = borrow(&mut queues, 0);
    [2, 3].into_iter().for_each(|bytes| queues.queue_message(NodeId::new(0), records(bytes)));
    assert!(queues.borrow_to_transmit(0).is_none());
    assert_eq!(queues.deadline(0, later), later, "waking the receive thread would not help");
    let other = borrow(&mut queues, 1);
    queues.give_back(1, other, None, PACE);
    queues.give_back(0, borrowed, None, PACE);
    assert!(queues.can_send() && queues.deadline(0, later) < later);
    assert_eq!(queues.borrow_to_transmit(0).expect("available").outbox, [records(2), records(3)]);
}

#[test]
fn datagrams_for_borrowed_connections_are_bounded_and_go_before_messages() {
    let (mut queues, later) = idle_queues();
    let borrowed = borrow(&mut queues, 2);
    (0..10).for_each(|_| queues.queue_datagram(0, datagram(4002, MAX_QUEUED_DATAGRAM_BYTES / 8)));
    queues.queue_message(NodeId::new(2), records(1));
    assert!(queues.borrow_to_receive(2, None).is_none());
    assert_eq!(queues.deadline(0, later), later);
    queues.give_back(2, borrowed, None, PACE);
    assert!(queues.deadline(0, later) < later && queues.borrow_to_transmit(2).is_none());
    let connections = queues.borrow_to_receive(2, Some(Instant::now())).expect("available");
    assert_eq!(connections.inbox.len(), 8);
    queues.give_back(2, connections, None, PACE);
    assert!(queues.borrow_to_transmit(2).is_some());
}

#[test]
fn a_datagram_goes_to_every_node_that_has_its_address() {
    let (mut queues, _) = idle_queues();
    [4001, 4009].into_iter().for_each(|port| queues.queue_datagram(0, datagram(port, 100)));
    let received =
        [0, 1, 2].map(|at| queues.borrow_to_receive(at, Some(Instant::now())).map(|node| node.inbox.len()));
    assert_eq!(received, [Some(1), Some(1), None]);
}

#[test]
fn no_batches_are_fetched_while_many_wait_for_borrowed_connections() {
    let (mut queues, _) = idle_queues();
    let borrowed = borrow(&mut queues, 0);
    queues.schedule_drain(PACE);
    queues.queue_message(NodeId::new(0), records(MAX_QUEUED_RECORD_BYTES - 1));
    assert!(queues.can_drain());
    queues.queue_message(NodeId::new(0), records(1));
    assert!(!queues.can_drain());
    queues.give_back(0, borrowed, None, PACE);
    assert!(queues.borrow_to_transmit(0).is_some() && queues.can_drain());
}

#[test]
fn only_the_thread_that_has_work_is_woken() {
    let (mut queues, later) = idle_queues_for_cores(12);
    let mut check = |change: &dyn Fn(&mut Queues), expect: &[usize]| {
        queues.receive_thread_wake_times.fill(Some(later));
        change(&mut queues);
        assert_eq!(Vec::from_iter(queues.take_threads_to_wake()), expect);
        assert_eq!(queues.take_threads_to_wake().count(), 0, "a thread is woken once");
    };
    check(&|_| {}, &[]);
    // Node 0 has the same address, and another socket.
    check(&|queues| queues.queue_datagram(1, datagram(4001, 100)), &[1]);
    check(&|queues| queues.queue_message(NodeId::new(2), records(1)), &[1, 2]);
    check(&|queues| queues.schedule_drain(PACE), &[MAIN_RECEIVE_THREAD, 1, 2]);
}
