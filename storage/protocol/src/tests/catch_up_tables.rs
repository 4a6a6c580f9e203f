//! Table-driven tests of `CatchUp`. Each row has a time, an event and the expected actions.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::cell::RefCell;
use redoubt_page::{Lsn, PageId, PgId};

use super::segment_harness::{
    OTHER_SENDER, address, append, complete_flush, create_request, describe_outputs, segment,
};
use super::{lsn, six_members};
use crate::catch_up::{CatchUp, CatchUpAction, CatchUpEvent, LocalSegments, MessageRoute, TransferId};
use crate::control::ControlState;
use crate::ids::{ControlToken, NodeId, SegmentId, SenderId};
use crate::message::*;
use crate::segment::{SegmentCore, SegmentStartLsns};

const PG: PgId = PgId::new(0);
const LOCAL_SENDER: SenderId = SenderId::new(9);

/// A mock shard with some of the six segments of a group. Segment n is on node n, and the first is segment 1.
struct Shard {
    segments: RefCell<Vec<SegmentCore>>,
    is_connected: bool,
}

impl LocalSegments for Shard {
    fn visit_group(&self, _: PgId, visit: &mut dyn FnMut(&mut SegmentCore)) {
        self.segments.borrow_mut().iter_mut().for_each(visit);
    }

    fn groups_starting_at(&self, _: PgId, _: usize) -> Vec<PgId> {
        vec![PG]
    }

    fn route(&self, node: NodeId, _: PgId) -> Option<MessageRoute> {
        match node.get() {
            _ if self.is_connected => Some(MessageRoute::Remote(SenderId::new(node.get().into()))),
            1..=3 => Some(MessageRoute::Local(LOCAL_SENDER)),
            _ => None,
        }
    }
}

/// Creates the catch-up state and the shard of a storage node that runs as its own process and stores segment 1.
fn networked_shard() -> (CatchUp, Shard) {
    (CatchUp::new(1, true), Shard { segments: vec![segment()].into(), is_connected: true })
}

/// Returns a mock shard of an embedded cluster, with its catch-up state machine. Segment 1 is empty, and segment 3
/// holds records up to LSN 30.
fn embedded_shard() -> (CatchUp, Shard) {
    let to = Address { segment: SegmentId::new(3), ..address() };
    let control = ControlState::for_new_segment(&CreateSegment { to, ..create_request(3, six_members(1)) });
    let mut ahead = SegmentCore::restore(control.expect("a member"), SegmentStartLsns::default());
    append(&mut ahead, 0, 1, 30);
    complete_flush(&mut ahead, 1);
    describe_outputs(&mut ahead);
    (CatchUp::new(3, false), Shard { segments: vec![segment(), ahead].into(), is_connected: false })
}

enum Step {
    Event(CatchUpEvent),
    /// Segment 1 receives this message, and `CatchUp` gets the events that a real node would report for it.
    Pages(TransferredPages),
    /// Segment 1 receives and flushes the records above the first LSN, up to the second.
    ReceiveRecords(u64, u64),
    /// Like `ReceiveRecords`, but the flush does not end.
    BeginFlush(u64, u64),
}

const TICK: Step = Step::Event(CatchUpEvent::Tick);

/// Builds a message with pages from the segment `donor` to segment 1.
fn pages_message(donor: u64, at: u64, first_page: u64, next_page: Option<u64>) -> TransferredPages {
    TransferredPages {
        to: address(),
        from: SegmentId::new(donor),
        epochs: segment().control_state().epochs(),
        source: GapFillSender::Peer,
        read_point: lsn(at),
        last_group_record_lsn: lsn(30),
        changed_after_lsn: Lsn::ZERO,
        first_page: PageId::new(first_page),
        next_page: next_page.map(PageId::new),
        images: Vec::new(),
    }
}

fn describe(action: CatchUpAction, shard: &Shard) -> String {
    match action {
        CatchUpAction::Send(to, Message::GapRequest(ask)) => format!("records@{to} above {}", ask.scl),
        CatchUpAction::Send(to, Message::ImageRequest(ask)) if ask.read_point == Lsn::ZERO => {
            format!("invite@{to}")
        }
        CatchUpAction::Send(to, Message::ImageRequest(ask)) => format!("pages@{to} from {}", ask.first_page),
        CatchUpAction::RequestFromLocalPeer(ask) => format!("neighbour {} above {}", ask.to.segment, ask.scl),
        CatchUpAction::ServePages { response, .. } => {
            format!("serve {} at {}", response.first_page, response.read_point)
        }
        CatchUpAction::DropReadAhead(_) => "drop".to_string(),
        CatchUpAction::PollSegment(_) => describe_outputs(&mut shard.segments.borrow_mut()[0]),
        CatchUpAction::GossipRound(_) => String::new(),
        CatchUpAction::WakeBackgroundWorker => "wake".to_string(),
        other => format!("{other:?}"),
    }
}

/// Runs a table of test steps. Each row has a time, a step, and a string that lists the expected actions and then the
/// LSN that stays pinned after the step.
fn run_table((machine, shard): &mut (CatchUp, Shard), table: Vec<(u64, Step, &str)>) {
    for (row, (now_ms, step, expected)) in table.into_iter().enumerate() {
        let events = match step {
            Step::Event(event) => vec![event],
            Step::Pages(message) => {
                shard.segments.borrow_mut()[0].on_message(OTHER_SENDER, Message::TransferredPages(message));
                vec![CatchUpEvent::PagesReceived(PG), CatchUpEvent::GroupChanged(PG)]
            }
            Step::ReceiveRecords(after, last) => {
                let core = &mut shard.segments.borrow_mut()[0];
                append(core, after, after + 1, last);
                complete_flush(core, u64::MAX);
                describe_outputs(core);
                vec![CatchUpEvent::RecordsReceived, CatchUpEvent::GroupChanged(PG)]
            }
            Step::BeginFlush(after, last) => {
                let core = &mut shard.segments.borrow_mut()[0];
                append(core, after, after + 1, last);
                describe_outputs(core);
                vec![CatchUpEvent::GroupChanged(PG)]
            }
        };
        let mut words = vec![describe_outputs(&mut shard.segments.borrow_mut()[0])];
        for event in events {
            let actions = machine.handle(now_ms, event, &*shard);
            words.extend(actions.into_iter().map(|action| describe(action, shard)));
        }
        words.extend(machine.min_transfer_lsn(PG).map(|pin| format!("pin {pin}")));
        words.retain(|word| !word.is_empty());
        assert_eq!(words.join(", "), expected, "row {row}, at {now_ms} ms");
    }
}

#[test]
fn a_gap_is_requested_from_peers_round_robin_with_backoff() {
    let table = vec![
        (0, Step::ReceiveRecords(20, 25), ""),
        (200, TICK, "wake, records@4 above 0"),
        (400, TICK, ""),
        (600, TICK, "records@5 above 0"),
        (800, Step::ReceiveRecords(0, 10), ""),
        (800, TICK, "wake, records@5 above 10"),
        // A response between two rounds triggers the next request at once, and the next round does not repeat it.
        (800, Step::ReceiveRecords(10, 15), ""),
        (800, TICK, "wake, records@5 above 15"),
        (1_000, TICK, ""),
        // The process was stopped for a minute.
        (60_000, TICK, "records@6 above 15"),
        (60_400, TICK, "records@2 above 15"),
    ];
    run_table(&mut networked_shard(), table);
}

#[test]
fn an_idle_node_process_probes_and_an_idle_embedded_shard_sleeps() {
    let mut process = networked_shard();
    run_table(
        &mut process,
        vec![(200, TICK, "records@4 above 0"), (1_600, TICK, ""), (1_800, TICK, "records@5 above 0")],
    );
    assert_eq!(process.0.next_deadline(), Some(2_000));
    let mut shard = embedded_shard();
    run_table(&mut shard, vec![(200, TICK, ""), (60_000, TICK, "")]);
    assert_eq!(shard.0.next_deadline(), None);
}

#[test]
fn local_peers_are_queried_until_the_group_is_in_sync() {
    let mut shard = embedded_shard();
    let table = vec![
        (0, Step::Event(CatchUpEvent::GroupChanged(PG)), ""),
        (0, Step::Event(CatchUpEvent::BackgroundPassFinished), "neighbour 3 above 0"),
        (1_000, TICK, ""),
        (2_000, TICK, "neighbour 3 above 0"),
        (2_000, Step::ReceiveRecords(0, 30), ""),
        (4_000, TICK, "wake"),
    ];
    run_table(&mut shard, table);
    assert_eq!(shard.0.next_deadline(), None);
}

#[test]
fn only_a_flush_that_may_close_the_gap_delays_the_request_to_a_local_peer() {
    let pass = || Step::Event(CatchUpEvent::BackgroundPassFinished);
    let table = vec![
        (0, Step::BeginFlush(20, 25), ""),
        (0, pass(), "neighbour 3 above 0"),
        (0, Step::BeginFlush(0, 10), ""),
        (0, pass(), ""),
        (0, Step::ReceiveRecords(25, 27), ""),
        (0, Step::BeginFlush(27, 30), ""),
        (0, pass(), "neighbour 3 above 10"),
    ];
    run_table(&mut embedded_shard(), table);
}

#[test]
fn a_stalled_page_transfer_is_retried_and_then_falls_back_to_a_local_peer() {
    let table = vec![
        (0, Step::Pages(pages_message(3, 40, 0, Some(50))), "stage anew 0, ask@2 0..50 at 40"),
        (0, Step::Event(CatchUpEvent::BackgroundPassFinished), ""),
        (1_000, TICK, ""),
        (2_000, TICK, "pages@9 from 50"),
        (4_000, TICK, "pages@9 from 50"),
        (6_000, TICK, "pages@9 from 50"),
        (8_000, TICK, "pages@9 from 50"),
        (10_000, TICK, "wake, neighbour 3 above 0"),
    ];
    run_table(&mut embedded_shard(), table);
}

#[test]
fn a_transfer_whose_pages_cannot_be_stored_restarts_only_after_a_pause() {
    let pass = || Step::Event(CatchUpEvent::BackgroundPassFinished);
    let table = vec![
        (0, Step::Pages(pages_message(3, 40, 0, Some(50))), "stage anew 0, ask@2 0..50 at 40"),
        (0, Step::Event(CatchUpEvent::StagingFailed(address())), ""),
        (0, pass(), ""),
        (2_000, TICK, "neighbour 3 above 0"),
        (2_000, pass(), "neighbour 3 above 0"),
    ];
    run_table(&mut embedded_shard(), table);
}

#[test]
fn a_donor_without_a_connection_is_abandoned_at_once() {
    let table = vec![
        (0, Step::Pages(pages_message(4, 40, 0, Some(50))), "stage anew 0, ask@2 0..50 at 40"),
        (2_000, TICK, "wake, neighbour 3 above 0"),
    ];
    run_table(&mut embedded_shard(), table);
}

#[test]
fn a_page_transfer_takes_effect_only_once_its_commit_is_durable() {
    let committed = |token| Step::Event(CatchUpEvent::PagesCommitted(address(), ControlToken::new(token)));
    let mut process = networked_shard();
    let table = vec![
        (0, Step::Pages(pages_message(3, 40, 0, Some(50))), "stage anew 0, ask@2 0..50 at 40"),
        (0, Step::Event(CatchUpEvent::StagingFailed(address())), ""),
        (0, Step::Pages(pages_message(3, 40, 50, None)), ""),
        (0, Step::Pages(pages_message(3, 40, 0, Some(50))), "stage anew 0, ask@2 0..50 at 40"),
        (200, TICK, "invite@2, invite@4, invite@5, invite@6"),
        (400, TICK, ""),
        (400, Step::Pages(pages_message(3, 40, 50, None)), "stage 0, commit 1: 30 at 40"),
        // A commit does not time out.
        (60_000, TICK, ""),
        (60_000, committed(2), ""),
        (60_000, committed(1), "ack@2 30"),
    ];
    run_table(&mut process, table);
    assert!(!process.1.segments.borrow()[0].is_receiving_pages());
}

fn pages_requested_step(at: u64, first_page: u64) -> Step {
    Step::Event(CatchUpEvent::PagesRequested {
        to: OTHER_SENDER,
        response: pages_message(3, at, first_page, None),
    })
}

fn pages_sent_step() -> Step {
    Step::Event(CatchUpEvent::PagesSent(TransferId::from_message(&pages_message(3, 0, 0, None))))
}

fn serving_ended_step() -> Step {
    Step::Event(CatchUpEvent::ServePagesFinished(TransferId::from_message(&pages_message(3, 0, 0, None))))
}

#[test]
fn a_donor_serves_one_message_at_a_time_and_resends_with_backoff() {
    let table = vec![
        (0, pages_requested_step(40, 0), "serve 0 at 40, pin 40"),
        (0, pages_requested_step(40, 0), "pin 40"),
        (0, pages_sent_step(), "pin 40"),
        (0, serving_ended_step(), "pin 40"),
        // The first message is always resent.
        (0, pages_requested_step(40, 0), "serve 0 at 40, pin 40"),
        (0, pages_sent_step(), "pin 40"),
        (0, pages_requested_step(40, 10), "pin 40"),
        (0, serving_ended_step(), "serve 10 at 40, pin 40"),
        (0, pages_sent_step(), "pin 40"),
        (0, serving_ended_step(), "pin 40"),
        // The response may still be on its way.
        (1_000, pages_requested_step(40, 10), "pin 40"),
        (2_000, pages_requested_step(40, 10), "serve 10 at 40, pin 40"),
        (2_000, pages_sent_step(), "pin 40"),
        (2_000, serving_ended_step(), "pin 40"),
        (4_000, pages_requested_step(40, 10), "pin 40"),
        (6_000, pages_requested_step(40, 10), "serve 10 at 40, pin 40"),
    ];
    run_table(&mut embedded_shard(), table);
}

#[test]
fn a_donor_keeps_its_lsn_pinned_while_pages_are_requested_or_read() {
    let out_of_space = || Step::Event(CatchUpEvent::SpaceNeeded);
    let mut shard = embedded_shard();
    let table = vec![
        (0, pages_requested_step(40, 0), "serve 0 at 40, pin 40"),
        (0, pages_sent_step(), "pin 40"),
        // The transfer restarts while pages as of the old LSN are being read.
        (0, pages_requested_step(50, 0), "pin 40"),
        (0, serving_ended_step(), "serve 0 at 50, wake, pin 50"),
        (9_000, TICK, "pin 50"),
        (9_000, out_of_space(), "pin 50"),
        (9_000, serving_ended_step(), "wake"),
        (9_000, pages_requested_step(55, 0), "serve 0 at 55, pin 55"),
        (9_000, serving_ended_step(), "pin 55"),
        (9_000, out_of_space(), "drop, wake"),
        (9_000, pages_requested_step(60, 0), "serve 0 at 60, pin 60"),
        (9_000, serving_ended_step(), "pin 60"),
        (14_800, TICK, "pin 60"),
    ];
    run_table(&mut shard, table);
    assert_eq!(shard.0.next_deadline(), Some(15_000));
    run_table(&mut shard, vec![(15_000, TICK, "drop, wake")]);
}

#[test]
fn a_local_donor_keeps_its_lsn_pinned_while_pages_are_staged() {
    let table = vec![
        (0, pages_requested_step(40, 0), "serve 0 at 40, pin 40"),
        (0, pages_sent_step(), "pin 40"),
        (0, serving_ended_step(), "pin 40"),
        (0, Step::Pages(pages_message(3, 40, 0, Some(10))), "stage anew 0, ask@2 0..10 at 40, pin 40"),
        (0, Step::Pages(pages_message(3, 40, 10, Some(20))), "stage 0, ask@2 0..20 at 40, pin 40"),
        (0, Step::Pages(pages_message(3, 40, 20, Some(30))), "stage 0, ask@2 0..30 at 40, pin 40"),
        (0, Step::Pages(pages_message(3, 40, 30, Some(40))), "stage 0, pin 40"),
        (6_000, TICK, "pin 40"),
        (60_000, TICK, "pin 40"),
        (60_000, Step::Event(CatchUpEvent::PagesStaged(address())), "ask@2 0..40 at 40, pin 40"),
        // Requests that never reach the donor do not keep its pin alive.
        (62_000, TICK, "pages@9 from 40, pin 40"),
        (64_000, TICK, "pages@9 from 40, pin 40"),
        (68_000, TICK, "pages@9 from 40, drop, wake"),
    ];
    run_table(&mut embedded_shard(), table);
}
