//! Scripted failure scenarios, each the shortest way to lose data if one rule is broken. Each runs with the correct
//! state machines, which must pass, and with an injected bug, which must be detected.

use std::panic::{AssertUnwindSafe, catch_unwind};

use redoubt_page::{PageId, PgId};

use super::world::{Participant, SEGMENT_PAGES, World};
use crate::ids::SegmentId;
use crate::injected_bugs::InjectedBug;
use crate::message::Message;
use crate::replacement::{ReplacementCore, ReplacementState};
use crate::volume_recovery::RecoveryState;

/// The node index of segment A, the first of group 1's six segments A to F.
const NODE_A: usize = 6;
const NODE_B: usize = 7;
const NODE_C: usize = 8;
const NODE_D: usize = 9;
const NODE_E: usize = 10;
const NODE_F: usize = 11;

/// Creates an idle world with one writer that is connected to every segment.
fn world(bug: InjectedBug) -> World {
    let mut world = World::new(1, bug, false);
    for node in 0..world.nodes.len() {
        world.send_from_writer(0, node);
    }
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    world
}

fn is_reachable(party: Participant, nodes: &[usize]) -> bool {
    !matches!(party, Participant::Segment(at) if at >= NODE_A && !nodes.contains(&at))
}

/// Delivers and flushes all messages for group 0 and for the given nodes of group 1, until there are no more.
fn run_until_idle(world: &mut World, nodes: &[usize]) {
    loop {
        let at = world
            .messages_in_flight
            .iter()
            .position(|(from, to, _)| is_reachable(*from, nodes) && is_reachable(*to, nodes));
        let Some(at) = at else { return };
        world.deliver(at, false);
        for node in (0..world.nodes.len()).filter(|n| is_reachable(Participant::Segment(*n), nodes)) {
            world.flush(node, 100);
            world.flush_control_state(node);
            world.serve_requests(node);
        }
    }
}

/// Appends one record to group 1 and delivers it to these nodes, where it stays unflushed.
fn append_and_deliver(world: &mut World, writer: usize, nodes: &[usize]) {
    world.append_to_pages(writer, &[PageId::new(SEGMENT_PAGES)]);
    send_and_deliver(world, writer, nodes);
}

fn send_and_deliver(world: &mut World, writer: usize, nodes: &[usize]) {
    for node in nodes {
        world.send_from_writer(writer, *node);
        let arrived = |m: &(Participant, Participant, Message)| {
            (m.0, m.1) == (Participant::Writer(writer), Participant::Segment(*node))
        };
        while let Some(at) = world.messages_in_flight.iter().position(arrived) {
            world.deliver(at, false);
        }
    }
}

fn flush_nodes(world: &mut World, nodes: &[usize]) {
    nodes.iter().for_each(|n| world.flush(*n, 100));
}

/// Starts a recovery that reaches only the given nodes of protection group 1, and runs it until it has decided where
/// the log ends.
fn run_partial_recovery(world: &mut World, nodes: &[usize]) {
    world.start_recovery();
    world.blocked_network_links.clear();
    run_until_idle(world, nodes);
    tick_recoveries(world);
}

fn tick_recoveries(world: &mut World) {
    for at in 0..world.recoveries.len() {
        world.recoveries[at].core.on_tick();
        world.send_recovery_output(at);
    }
}

/// Makes everything reachable again, so that the volume opens and all segments converge.
fn heal_and_converge(world: &mut World) {
    for _ in 0..40 {
        run_until_idle(world, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F, 12]);
        tick_recoveries(world);
        let writer = world.writers.len() - 1;
        world.writers[writer].core.on_tick();
        for node in 0..world.nodes.len() {
            world.request_missing_from_peer(node);
            world.send_from_writer(writer, node);
        }
    }
    let opened = world.recoveries.iter().all(|o| *o.core.state() == RecoveryState::Open);
    let states: alloc::vec::Vec<_> = world.recoveries.iter().map(|o| o.core.state().clone()).collect();
    assert!(opened, "the volume did not open: {states:?} {:?}", world.recoveries[0].core.decision());
    world.ground_truth.check_converged(&world.nodes, &world.memberships);
}

/// Scenario: a record is durable on segments D, E and F, and is still being flushed on A. A recovery that reaches only
/// A, B and C then makes A reject older epochs. If A's flush still counted, the old writer would have a write quorum
/// for a record that the recovery never saw.
fn flush_completes_after_seal(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_A, NODE_D, NODE_E, NODE_F]);
    flush_nodes(&mut world, &[NODE_D, NODE_E, NODE_F]);
    world.start_recovery();
    world.blocked_network_links.clear();
    for node in [NODE_A, NODE_B, NODE_C] {
        let seal = |m: &(Participant, Participant, Message)| {
            m.1 == Participant::Segment(node) && m.0 == Participant::Recovery(0)
        };
        let at = world.messages_in_flight.iter().position(seal).expect("a seal is under way");
        world.deliver(at, false);
        world.flush_control_state(node);
    }
    run_until_idle(&mut world, &[NODE_B, NODE_C]);
    let report = |m: &(Participant, Participant, Message)| {
        m.0 == Participant::Segment(NODE_A) && m.1 == Participant::Recovery(0)
    };
    let at = world.messages_in_flight.iter().position(report).expect("A has reported");
    world.deliver(at, false);
    tick_recoveries(&mut world);
    flush_nodes(&mut world, &[NODE_A]);
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    heal_and_converge(&mut world);
}

/// Scenario: segments A, B and C have promised to reject the old writer's epoch. A restarts, and then the old writer
/// reaches A, D, E and F.
fn epoch_fence_survives_restart(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_D, NODE_E, NODE_F]);
    flush_nodes(&mut world, &[NODE_D, NODE_E, NODE_F]);
    run_partial_recovery(&mut world, &[NODE_A, NODE_B, NODE_C]);
    world.kill(NODE_A);
    world.restart(NODE_A);
    // The writer reconnects, queries A's positions, and sends the records that A lacks.
    for _ in 0..3 {
        send_and_deliver(&mut world, 0, &[NODE_A]);
        flush_nodes(&mut world, &[NODE_A]);
        let answer = |m: &(Participant, Participant, Message)| {
            m.0 == Participant::Segment(NODE_A) && m.1 == Participant::Writer(0)
        };
        while let Some(at) = world.messages_in_flight.iter().position(answer) {
            world.deliver(at, false);
        }
    }
    run_until_idle(&mut world, &[NODE_D, NODE_E, NODE_F]);
    heal_and_converge(&mut world);
}

/// Scenario: like `flush_completes_after_seal`, but segment A flushes its log before its new epoch. The state that A
/// reports to the recovery must be as of the moment the epoch became durable. A must not acknowledge a record that this
/// report omits.
fn segment_reports_after_epoch_is_durable(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_A, NODE_D, NODE_E, NODE_F]);
    flush_nodes(&mut world, &[NODE_D, NODE_E, NODE_F]);
    world.start_recovery();
    world.blocked_network_links.clear();
    let seal = |m: &(Participant, Participant, Message)| {
        m.1 == Participant::Segment(NODE_A) && m.0 == Participant::Recovery(0)
    };
    let at = world.messages_in_flight.iter().position(seal).expect("a seal is under way");
    world.deliver(at, false);
    flush_nodes(&mut world, &[NODE_A]);
    world.flush_control_state(NODE_A);
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C]);
    tick_recoveries(&mut world);
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    heal_and_converge(&mut world);
}

/// Scenario: a recovery that reaches segment B truncates a record that only segment A had. Then B receives a delayed
/// copy of that record, which A had sent earlier in response to B's gossip request.
fn late_gossip_restores_no_truncated_record(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_A]);
    flush_nodes(&mut world, &[NODE_A]);
    let question = world.nodes[NODE_B].core.as_ref().and_then(|c| c.gap_request(world.nodes[NODE_A].address));
    let question = question.expect("B may ask");
    world.with_node(NODE_A, |core| {
        core.on_message(Participant::Segment(NODE_B).sender_handle(), Message::GapRequest(question))
    });
    world.serve_requests(NODE_A);
    let fill = |m: &(Participant, Participant, Message)| matches!(m.2, Message::GapFill(_));
    let at = world.messages_in_flight.iter().position(fill).expect("A answers");
    let late = world.messages_in_flight.remove(at);
    run_partial_recovery(&mut world, &[NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    for _ in 0..3 {
        run_until_idle(&mut world, &[NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
        tick_recoveries(&mut world);
    }
    assert_eq!(*world.recoveries[0].core.state(), RecoveryState::Open);
    world.messages_in_flight.insert(0, late);
    world.deliver(0, false);
    flush_nodes(&mut world, &[NODE_B]);
    world.append_to_pages(1, &[PageId::new(SEGMENT_PAGES)]);
    heal_and_converge(&mut world);
}

/// Scenario: segments A, B, C and F acknowledge a record. Then the empty G starts to replace F, and the next recovery
/// reaches only D, E and G.
fn joining_segment_scenario(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_A, NODE_B, NODE_C, NODE_F]);
    flush_nodes(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_F]);
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_F]);
    let mut machine = world.begin_replacement(0, PgId::new(1), SegmentId::new(1 + NODE_F as u64));
    advance_replacement(&mut world, &mut machine);
    let g = world.nodes.len() - 1;
    run_partial_recovery(&mut world, &[NODE_D, NODE_E, g]);
    heal_and_converge(&mut world);
}

/// Scenario: segment G is about to replace F, and must catch up to the current PGCL. Before the change is installed, A,
/// B, C and F accept another record. G catches up to the old PGCL from D and E, and so counts in quorums. The next
/// recovery reaches only D, E and G.
fn write_record_during_replacement(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    flush_nodes(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_D, NODE_E, NODE_F]);
    let mut machine = world.begin_replacement(0, PgId::new(1), SegmentId::new(1 + NODE_F as u64));
    append_and_deliver(&mut world, 0, &[NODE_A, NODE_B, NODE_C, NODE_F]);
    flush_nodes(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_F]);
    run_until_idle(&mut world, &[NODE_A, NODE_B, NODE_C, NODE_F]);
    assert_eq!(advance_replacement(&mut world, &mut machine), ReplacementState::WaitingForQuorum);
    let g = world.nodes.len() - 1;
    for _ in 0..10 {
        for node in [NODE_D, NODE_E, g] {
            world.send_from_writer(0, node);
        }
        // They receive the membership, but not the record.
        world.messages_in_flight.retain(|(_, to, m)| {
            !matches!((to, m), (Participant::Segment(at), Message::Append(_)) if [NODE_D, NODE_E, g].contains(at))
        });
        world.request_missing_from_peer(g);
        world.messages_in_flight.retain(|(_, to, _)| is_reachable(*to, &[NODE_D, NODE_E, g]));
        run_until_idle(&mut world, &[NODE_D, NODE_E, g]);
        world.writers[0].core.on_tick();
    }
    let joined = world.nodes[g].core.as_ref().is_some_and(|core| core.control_state().has_caught_up_once);
    assert!(joined, "it did not get to its join point");
    world.messages_in_flight.clear();
    run_partial_recovery(&mut world, &[NODE_D, NODE_E, g]);
    heal_and_converge(&mut world);
}

/// Advances a replacement as far as it can go without any messages being sent.
fn advance_replacement(world: &mut World, machine: &mut ReplacementCore) -> ReplacementState {
    loop {
        let step = machine.next_step(&mut world.writers[0].core).expect("quorums overlap");
        let is_over = world.execute_replacement_step(0, machine, step.clone());
        if is_over || matches!(step, ReplacementState::WaitingForQuorum | ReplacementState::CatchingUp) {
            return step;
        }
    }
}

/// Scenario: segments A, B, C and D acknowledge records while E and F lag. A's disk is wiped, and it returns as the
/// empty G. Its peers' logs do not go back far enough, so G needs pages. A recovery that reaches only E, F and G must
/// wait while G is empty, and must find everything once G is complete.
fn wipe_segment_while_two_lag(is_filled: bool) {
    let mut world = world(InjectedBug::None);
    let up = [NODE_A, NODE_B, NODE_C, NODE_D];
    for node in [NODE_E, NODE_F] {
        // The writer retains nothing for disconnected segments, so they must get the missing records from their peers.
        let address = world.nodes[node].address;
        world.writers[0].core.on_disconnected(address);
    }
    for _ in 0..3 {
        append_and_deliver(&mut world, 0, &up);
        flush_nodes(&mut world, &up);
        run_until_idle(&mut world, &up);
    }
    // The next batch carries the VDL to the segments, which then have records to coalesce into images.
    append_and_deliver(&mut world, 0, &up);
    flush_nodes(&mut world, &up);
    run_until_idle(&mut world, &up);
    let acknowledged = world.writers[0].core.vdl();
    up.iter().for_each(|n| world.coalesce_log(*n));
    world.nodes[NODE_A].core = None;
    world.nodes[NODE_A].has_log_failed = true;
    let mut machine = world.begin_replacement(0, PgId::new(1), SegmentId::new(1 + NODE_A as u64));
    assert_eq!(advance_replacement(&mut world, &mut machine), ReplacementState::WaitingForQuorum);
    let g = world.nodes.len() - 1;
    if is_filled {
        for _ in 0..40 {
            // E and F receive the membership, but no records.
            for node in [NODE_B, NODE_C, NODE_D, NODE_E, NODE_F, g] {
                world.send_from_writer(0, node);
            }
            world.messages_in_flight.retain(|(_, to, m)| {
                !matches!(
                    (to, m),
                    (Participant::Segment(NODE_E | NODE_F), Message::Append(_) | Message::GapFill(_))
                )
            });
            world.request_missing_from_peer(g);
            run_until_idle(&mut world, &[NODE_B, NODE_C, NODE_D, NODE_E, NODE_F, g]);
            world.writers[0].core.on_tick();
        }
        assert!(world.page_transfer_count > 0, "the peers' logs do not reach back");
        let step = advance_replacement(&mut world, &mut machine);
        assert_eq!(
            step,
            ReplacementState::WaitingForQuorum,
            "{:?}",
            world.writers[0].core.segments(PgId::new(1)).collect::<alloc::vec::Vec<_>>()
        );
    }
    world.messages_in_flight.clear();
    run_partial_recovery(&mut world, &[NODE_E, NODE_F, g]);
    tick_recoveries(&mut world);
    let decision = world.recoveries[0].core.decision().cloned();
    assert_eq!(decision.is_some(), is_filled, "an empty voter counted, or a full one did not");
    assert!(decision.is_none_or(|d| d.vdl >= acknowledged));
    heal_and_converge(&mut world);
}

/// Scenario: a record is only on segments D, E and F, and the next recovery reaches only A, B and C.
fn three_acks_are_not_a_write_quorum(bug: InjectedBug) {
    let mut world = world(bug);
    append_and_deliver(&mut world, 0, &[NODE_D, NODE_E, NODE_F]);
    flush_nodes(&mut world, &[NODE_D, NODE_E, NODE_F]);
    run_until_idle(&mut world, &[NODE_D, NODE_E, NODE_F]);
    run_partial_recovery(&mut world, &[NODE_A, NODE_B, NODE_C]);
    heal_and_converge(&mut world);
}

fn check_scenario_detects_bug(bug: InjectedBug, script: fn(InjectedBug)) {
    script(InjectedBug::None);
    let noticed = catch_unwind(AssertUnwindSafe(|| script(bug))).is_err();
    assert!(noticed, "{bug:?} was not noticed");
}

#[test]
fn treating_a_read_quorum_as_a_write_quorum_is_detected() {
    check_scenario_detects_bug(
        InjectedBug::ReadQuorumTreatedAsWriteQuorum,
        three_acks_are_not_a_write_quorum,
    );
}

#[test]
fn counting_a_flush_that_completes_after_a_seal_is_detected() {
    check_scenario_detects_bug(InjectedBug::EpochCheckedOnlyAtReceipt, flush_completes_after_seal);
}

#[test]
fn the_epoch_fence_is_persisted_across_restarts() {
    check_scenario_detects_bug(InjectedBug::EpochNotPersisted, epoch_fence_survives_restart);
}

#[test]
fn a_segment_reports_its_state_to_recovery_only_after_it_is_sealed() {
    check_scenario_detects_bug(InjectedBug::ReportBeforeSeal, segment_reports_after_epoch_is_durable);
}

#[test]
fn late_gossip_does_not_restore_truncated_records() {
    check_scenario_detects_bug(InjectedBug::StaleGossipAccepted, late_gossip_restores_no_truncated_record);
}

#[test]
fn a_joining_segment_counts_toward_quorums_only_after_catching_up() {
    check_scenario_detects_bug(InjectedBug::JoiningSegmentCountsEarly, joining_segment_scenario);
}

#[test]
fn records_past_the_join_point_need_the_new_write_quorum() {
    check_scenario_detects_bug(InjectedBug::PgclPassesJoinLsn, write_record_during_replacement);
}

#[test]
fn wiping_one_segment_while_two_lag_loses_nothing() {
    wipe_segment_while_two_lag(false);
    wipe_segment_while_two_lag(true);
}
